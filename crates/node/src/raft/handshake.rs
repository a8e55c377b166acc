//! The gRPC metadata of every call between nodes, and the checks on it. The metadata names the caller, the addressee,
//! their cluster, and the highest feature level that the caller supports.

use super::handle::Raft;
use super::levels::{PeerLevels, check_level};
use crate::config::TlsConfig;
use crate::identity::NodeIdentity;
use crate::level::SUPPORTED;
use ordo_storage::{Member, Membership, StoredMembership, Vote};
use ordo_tls::{Certificate, Mode};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::{Request, Response, Status};
use uuid::Uuid;

const CLUSTER: &str = "ordo-cluster";
const FROM: &str = "ordo-from";
const TO: &str = "ordo-to";
/// Metadata key for the highest feature level that the caller supports.
const LEVEL_MAX: &str = "ordo-level-max";
/// Metadata key for the process id of the sender of a call or response.
const PROCESS: &str = "ordo-process";
/// Metadata flag on a vote request: the candidate's own membership, by which the votes are counted, lists the candidate
/// with its current storage id.
const MEMBER: &str = "ordo-member";
/// Metadata flag on an append stream that carries a single heartbeat, whose response need not wait for the disk.
pub(super) const HEARTBEAT: &str = "ordo-heartbeat";
/// Metadata flag on an append stream: the leader understands the `Arriving` responses with which a follower reports
/// progress on a long request.
pub(super) const ARRIVALS: &str = "ordo-arrivals";

/// Identifies a member by its node id and the storage id of its data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct NodeName {
    pub(crate) node_id: u64,
    pub(crate) storage_id: Uuid,
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.node_id, self.storage_id)
    }
}

impl FromStr for NodeName {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (node_id, storage_id) = text.split_once('/').ok_or(())?;
        Ok(Self {
            node_id: node_id.parse().map_err(|_| ())?,
            storage_id: Uuid::parse_str(storage_id).map_err(|_| ())?,
        })
    }
}

impl NodeName {
    pub(crate) fn of(identity: &NodeIdentity) -> Self {
        Self {
            node_id: identity.node_id(),
            storage_id: identity.storage_id(),
        }
    }

    pub(crate) fn of_member(node_id: u64, member: &Member) -> Self {
        Self {
            node_id,
            storage_id: member.storage_id,
        }
    }

    /// Returns true if `membership` lists this node id with this storage id.
    pub(crate) fn is_in(self, membership: &Membership) -> bool {
        let member = membership.get_node(&self.node_id);
        member.is_some_and(|member| member.storage_id == self.storage_id)
    }
}

/// Wraps `message` in a request to the node `to`, with the metadata that every peer call needs. Fails if this node does
/// not belong to a cluster yet.
pub(crate) fn addressed_request<T>(
    message: T,
    identity: &NodeIdentity,
    to: NodeName,
) -> Result<Request<T>, Status> {
    let no_cluster = || Status::failed_precondition("this node is not a member of a cluster yet");
    let cluster = identity.cluster_id().ok_or_else(no_cluster)?;
    let mut request = Request::new(message);
    let metadata = request.metadata_mut();
    for (key, text) in [
        (CLUSTER, cluster.to_string()),
        (FROM, NodeName::of(identity).to_string()),
        (TO, to.to_string()),
        (LEVEL_MAX, SUPPORTED.to_string()),
        (PROCESS, identity.process_id.to_string()),
    ] {
        let value: MetadataValue<Ascii> =
            text.parse().expect("numbers, UUIDs and a slash are ASCII");
        metadata.insert(key, value);
    }
    Ok(request)
}

/// Wraps `message` in a response that carries this node's process id. Used for responses that acknowledge a vote or log
/// entries, which the caller records per process (`fence.rs`).
pub(super) fn response_with_process_id<T>(message: T, identity: &NodeIdentity) -> Response<T> {
    let mut response = Response::new(message);
    response
        .metadata_mut()
        .insert(PROCESS, identity.process_id.into());
    response
}

/// Returns the process id of the sender of a call or response, or 0 if the metadata has none.
pub(super) fn process_of(metadata: &MetadataMap) -> u64 {
    let value = metadata.get(PROCESS);
    value
        .and_then(|value| value.to_str().ok()?.parse().ok())
        .unwrap_or(0)
}

/// Flags a vote request to say that the candidate's own membership lists the candidate with its current storage id.
pub(crate) fn as_member<T>(request: Request<T>) -> Request<T> {
    with_flag(request, MEMBER)
}

pub(super) fn with_flag<T>(mut request: Request<T>, key: &'static str) -> Request<T> {
    let value = MetadataValue::from_static("true");
    request.metadata_mut().insert(key, value);
    request
}

/// Checks that a call is for this cluster and addressed to this node and storage id. Returns the caller's name.
pub(crate) fn check(metadata: &MetadataMap, identity: &NodeIdentity) -> Result<NodeName, Status> {
    let text = |key: &'static str| {
        let value = metadata.get(key).and_then(|value| value.to_str().ok());
        value.ok_or_else(|| Status::unauthenticated(format!("the call lacks the metadata {key}")))
    };
    let name = |key: &'static str| {
        let malformed =
            || Status::unauthenticated(format!("the metadata {key} is not node/storage id"));
        text(key)?.parse::<NodeName>().map_err(|()| malformed())
    };
    let from = name(FROM)?;
    let to = name(TO)?;
    let own = NodeName::of(identity);
    let Some(cluster) = identity.cluster_id() else {
        return Err(refused(format!(
            "node {own} is not a member of a cluster yet"
        )));
    };
    if text(CLUSTER)? != cluster.to_string() {
        return Err(refused(format!(
            "node {own} belongs to cluster {cluster}, not to {}, the cluster of node {}. A restore or a recovery \
             creates a new cluster: stop the old cluster's nodes, empty their data directories, and add them with \
             `ordo cluster add`. Otherwise an address is wrong",
            text(CLUSTER)?,
            from.node_id
        )));
    }
    if to != own {
        return Err(refused(format!(
            "this is node {own}, not node {to}: its data directory was replaced, or the address is wrong"
        )));
    }
    Ok(from)
}

/// Fails if the caller's certificate does not belong to the node that the caller claims to be. A plaintext caller has
/// no certificate, and passes unless TLS is required.
pub(super) fn check_certificate(
    from: NodeName,
    certificate: Option<&Certificate>,
    tls: &TlsConfig,
) -> Result<(), Status> {
    if certificate.is_none() && tls.peer.mode != Mode::Required {
        return Ok(());
    }
    let name = tls.name_of(from.node_id);
    if certificate.is_some_and(|certificate| certificate.has_name(&name)) {
        return Ok(());
    }
    Err(Status::unauthenticated(format!(
        "the caller claims to be node {}, but its certificate is for {:?}, not for {name:?}",
        from.node_id,
        certificate.map_or(&[][..], Certificate::names_shown)
    )))
}

/// Fails if `vote` names a leader or candidate other than the caller.
pub(super) fn check_vote(from: NodeName, vote: &Vote) -> Result<(), Status> {
    match vote.leader_id.node_id {
        node_id if node_id == from.node_id => Ok(()),
        node_id => Err(Status::unauthenticated(format!(
            "node {} sent a message with the vote of node {node_id}",
            from.node_id
        ))),
    }
}

/// Records the highest feature level that the caller supports, and fails if that is below the cluster's level or
/// the floor.
pub(super) fn check_caller_level(
    from: NodeName,
    metadata: &MetadataMap,
    levels: &PeerLevels,
) -> Result<(), Status> {
    let said = metadata.get(LEVEL_MAX);
    let said = said.and_then(|value| value.to_str().ok()?.parse().ok());
    let supported = said.unwrap_or(0);
    levels.record_supported(from.node_id, supported);
    check_level(from.node_id, supported, levels.cluster.get().0)
        .map_err(|error| refused(error.to_string()))
}

/// Refuses a candidate that this node's membership lists with another storage id, because such a candidate has lost its
/// earlier votes with its data directory.
///
/// The exception is a candidate whose own membership lists its new storage id (the `MEMBER` flag): that node was added
/// again while this node was away. Without the flag, the candidate is still replaying old memberships that refer to its
/// predecessor, and must not lead under those.
pub(crate) fn check_candidate(
    from: NodeName,
    metadata: &MetadataMap,
    membership: &StoredMembership,
) -> Result<(), Status> {
    match membership.get_node(&from.node_id) {
        Some(member) if member.storage_id != from.storage_id && !metadata.contains_key(MEMBER) => {
            Err(refused(format!(
                "node {} has storage {}, but the membership says {}: its data directory was replaced. Remove it and \
                 add it again",
                from.node_id, from.storage_id, member.storage_id
            )))
        }
        _ => Ok(()),
    }
}

fn refused(text: String) -> Status {
    Status::failed_precondition(text)
}

/// Returns this node's effective membership, which may not be committed yet.
pub(crate) fn membership(raft: &Raft) -> StoredMembership {
    use openraft::async_runtime::WatchReceiver;
    raft.metrics()
        .borrow_watched()
        .membership_config
        .as_ref()
        .clone()
}

#[cfg(test)]
mod tests {

    use super::{LEVEL_MAX, NodeName, PeerLevels, addressed_request, as_member};
    use super::{check, check_caller_level, check_candidate};
    use crate::config::Config;
    use crate::identity::NodeIdentity;
    use ordo_storage::{Member, Membership, StoredMembership};
    use std::collections::{BTreeMap, BTreeSet};
    use tonic::Request;
    use uuid::Uuid;

    fn node(
        node_id: u64,
        storage_id: u128,
        cluster_id: Option<u128>,
    ) -> (tempfile::TempDir, NodeIdentity) {
        let directory = tempfile::tempdir().unwrap();
        let config = Config::local(node_id, directory.path().to_owned());
        let identity = NodeIdentity::open(&config, || Uuid::from_u128(storage_id)).unwrap();
        if let Some(cluster_id) = cluster_id {
            identity.adopt(Uuid::from_u128(cluster_id)).unwrap();
        }
        (directory, identity)
    }

    #[test]
    fn a_call_is_taken_from_the_cluster_and_for_oneself_only() {
        let (_a, one) = node(1, 11, Some(9));
        let (_b, two) = node(2, 22, Some(9));
        let request = addressed_request((), &one, NodeName::of(&two)).unwrap();
        assert_eq!(check(request.metadata(), &two).unwrap(), NodeName::of(&one));

        let (_c, wiped) = node(2, 23, None);
        let error = check(request.metadata(), &wiped).unwrap_err();
        assert!(
            error.message().contains("not a member of a cluster yet"),
            "{error}"
        );
        wiped.adopt(Uuid::from_u128(9)).unwrap();
        let error = check(request.metadata(), &wiped).unwrap_err();
        assert!(
            error.message().contains("directory was replaced"),
            "{error}"
        );
        let (_d, stranger) = node(2, 22, Some(8));
        let error = check(request.metadata(), &stranger).unwrap_err();
        assert!(error.message().contains("belongs to cluster"), "{error}");
        assert!(
            error.message().contains("A restore or a recovery"),
            "{error}"
        );
        assert_eq!(
            check(tonic::Request::new(()).metadata(), &two)
                .unwrap_err()
                .code(),
            tonic::Code::Unauthenticated
        );
        let (_e, pristine) = node(3, 33, None);
        assert!(addressed_request((), &pristine, NodeName::of(&two)).is_err());
    }

    #[test]
    fn a_caller_of_the_previous_version_is_refused_once_the_level_is_raised() {
        let (_directory, one) = node(1, 11, Some(9));
        let from = NodeName::of(&one);
        let current = addressed_request((), &one, from).unwrap();
        let mut earlier = current.metadata().clone();
        earlier.insert(LEVEL_MAX, crate::level::FLOOR.into());
        let levels = PeerLevels::new(std::sync::Arc::default());
        assert!(check_caller_level(from, &earlier, &levels).is_ok());
        levels.cluster.set_applied(ordo_core::FeatureLevel::LATEST);
        let error = check_caller_level(from, &earlier, &levels).unwrap_err();
        assert!(error.message().contains("upgrade node 1"), "{error}");
        assert!(check_caller_level(from, current.metadata(), &levels).is_ok());
    }

    #[test]
    fn a_candidate_with_another_storage_gets_no_vote() {
        let member = Member {
            peer: String::new(),
            public: String::new(),
            storage_id: Uuid::from_u128(11),
        };
        let membership =
            Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, member)])).unwrap();
        let membership = StoredMembership::new(None, membership);
        let name = |node_id, storage_id| NodeName {
            node_id,
            storage_id: Uuid::from_u128(storage_id),
        };
        let check =
            |from, request: &Request<()>| check_candidate(from, request.metadata(), &membership);
        let stranger = Request::new(());
        let member = as_member(Request::new(()));
        assert!(check(name(1, 11), &stranger).is_ok());
        assert!(check(name(1, 12), &stranger).is_err());
        assert!(
            check(name(1, 12), &member).is_ok(),
            "it has taken the other one's place"
        );
        assert!(
            check(name(2, 12), &stranger).is_ok(),
            "one that it does not know may be a member by now"
        );
    }
}
