//! Channels to the other nodes: one for each purpose, kept over changes of term.

use super::batching::Batching;
use super::candidacy::Candidacy;
use super::confirmations::Confirmations;
use super::convert;
use super::deadlines::{Deadline, Deadlines, within};
use super::fence::Fences;
use super::handshake::NodeName;
use super::histories::Histories;
use super::levels::Levels;
use super::liveness::Liveness;
use super::marks::Marks;
use crate::checks::Checks;
use crate::config::PeerConfig;
use crate::divergence::{Divergence, Rebuilding};
use crate::identity::Identity;
use crate::identity::markers::RebuildRecord;
use crate::level::{BASE, ClusterLevel};
use crate::limits::PEER_MESSAGE_BYTES_MAX;
use crate::transport::keep_alive::{Arrivals, KeptAlive, PING_AFTER, PING_TIMEOUT};
use crate::transport::net::Io;
use crate::transport::peer_dialer::PeerDialer;
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use openraft::raft::AppendEntriesRequest;
use ordo_storage::{Member, TypeConfig};
use ordo_wire::internal::v1 as proto;
use ordo_wire::v1::GetClusterStatusRequest;
use ordo_wire::v1::admin_service_client::AdminServiceClient;
use proto::peer_service_client::PeerServiceClient;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use uuid::Uuid;

/// HTTP/2 windows between nodes, in bytes.
pub(crate) const WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Base of the deadline for a connection, with its DNS lookup and TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Calls of one purpose have a connection of their own, so that a snapshot, a full append window or a large packet that
/// is lost can't hold up a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    Log,
    /// Also votes, transfers of leadership and small probes.
    Heartbeat,
    Snapshot,
    Poll,
    LargeProbe,
}

/// A node, its address and the purpose. Another node may get that address: see [`channel`].
type ChannelKey = (u64, String, Purpose);

/// Channels to the other nodes.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) dialer: Arc<PeerDialer>,
    pub(crate) identity: Arc<Identity>,
    /// Log positions that the other nodes have shown.
    pub(crate) fences: Fences,
    pub(crate) histories: Arc<Histories>,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) confirmations: Confirmations,
    pub(crate) batching: Batching,
    pub(crate) levels: Levels,
    pub(crate) divergence: Arc<Divergence>,
    pub(crate) rebuilding: Arc<Rebuilding>,
    pub(crate) checks: Arc<Checks>,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) marks: Arc<Marks>,
    pub(crate) cut: LogCut,
    /// The connections that this node's port for clients has accepted: see `membership/public_address.rs`.
    pub(crate) public_connections: Arc<AtomicU64>,
    pub(super) deadlines: Arc<Deadlines>,
    channels: Arc<Mutex<BTreeMap<ChannelKey, Channel>>>,
    /// Current addresses of the nodes, from the membership.
    places: Arc<Mutex<BTreeMap<(u64, Uuid), String>>>,
    /// Their addresses in this node's configuration. Without a leader the membership can't say that a node has moved.
    pub(super) configured: Arc<BTreeMap<u64, String>>,
}

impl Peers {
    pub(crate) fn new(
        dialer: Arc<PeerDialer>,
        identity: Arc<Identity>,
        configured: &[PeerConfig],
        batching: Batching,
    ) -> Self {
        let configured = configured
            .iter()
            .map(|peer| (peer.node_id, peer.peer.clone()));
        let fences = Fences::default();
        Self {
            configured: Arc::new(configured.collect()),
            dialer,
            levels: Levels::new(Arc::new(ClusterLevel::new(Arc::clone(&identity)))),
            divergence: Arc::new(Divergence::new(Arc::clone(&identity))),
            rebuilding: Arc::new(Rebuilding::new(Arc::clone(&identity))),
            checks: Arc::new(Checks::new(identity.node_id())),
            liveness: Arc::new(Liveness::new(identity.node_id())),
            candidacy: Arc::new(Candidacy::new(NodeName::of(&identity))),
            histories: Arc::new(Histories::new(Arc::clone(&identity), fences.clone())),
            identity,
            fences,
            confirmations: Confirmations::default(),
            batching,
            marks: Arc::default(),
            cut: LogCut::default(),
            public_connections: Arc::default(),
            deadlines: Arc::default(),
            channels: Arc::default(),
            places: Arc::default(),
        }
    }

    /// Updates the addresses of the nodes: openraft keeps a connection as it was made when a member moves.
    pub(crate) fn set_places<'a>(&self, members: impl Iterator<Item = (&'a u64, &'a Member)>) {
        let places = members.map(|(node_id, member)| {
            let name = (*node_id, member.storage_id);
            (name, member.peer.clone())
        });
        *self.places() = places.collect();
    }

    /// A node's current address according to the membership, or else `address`.
    pub(crate) fn place_of(&self, node: NodeName, address: &str) -> String {
        let places = self.places();
        let place = places.get(&(node.node_id, node.storage_id));
        place.map_or_else(|| address.to_owned(), String::clone)
    }

    /// Returns true if the membership names this node with this very storage.
    pub(crate) fn is_member(&self) -> bool {
        let own = (self.identity.node_id(), self.identity.storage_id());
        self.places().contains_key(&own)
    }

    fn places(&self) -> MutexGuard<'_, BTreeMap<(u64, Uuid), String>> {
        self.places
            .lock()
            .expect("no code panics while it holds this lock")
    }

    /// A client for a node, at `address` or, if it is not there, where this node's configuration has it. Connects on
    /// first use, and again whenever the connection was lost.
    pub(crate) fn client(
        &self,
        node_id: u64,
        address: &str,
        purpose: Purpose,
    ) -> Result<PeerServiceClient<Channel>, Status> {
        let mut channels = self
            .channels
            .lock()
            .expect("no code panics while it holds this lock");
        let key = (node_id, address.to_owned(), purpose);
        let channel = match channels.get(&key) {
            Some(channel) => channel.clone(),
            None => {
                let configured = self.configured.get(&node_id);
                let elsewhere = configured.filter(|configured| *configured != address);
                let channel = channel(&self.dialer, node_id, address, elsewhere)?;
                channels.insert(key, channel.clone());
                channel
            }
        };
        Ok(over(channel))
    }

    /// Connects afresh if a node refuses a call: its name may have stood for an address that another node has by now.
    pub(super) fn reconnect_if_refused(&self, node_id: u64, status: &Status) {
        if status.code() == Code::FailedPrecondition {
            let mut channels = self
                .channels
                .lock()
                .expect("no code panics while it holds this lock");
            channels.retain(|(id, address, _), _| {
                *id != node_id || address.parse::<std::net::SocketAddr>().is_ok()
            });
        }
    }

    /// Identifies the node at `address`. With TLS it must have the certificate of `node_id`.
    pub(crate) async fn identify(&self, node_id: u64, address: &str) -> Result<Identified, Status> {
        identify(&self.dialer, node_id, address).await
    }

    /// Storage id of the node that serves clients at `address`, in plaintext and without credentials.
    pub(crate) async fn storage_at(&self, address: &str) -> Result<Uuid, Status> {
        let plain = Arc::clone(&self.dialer.plain);
        let first_address = address.to_owned();
        let mut client =
            AdminServiceClient::new(lazy(address, move |_| plain.dial(&first_address))?);
        let call = client.get_cluster_status(Request::new(GetClusterStatusRequest::default()));
        let response = within(CALL_TIMEOUT, call).await?.into_inner();
        Ok(convert::uuid(&response.storage_id)?)
    }

    /// Checks that something accepts connections at `address`. Nothing is sent.
    pub(crate) async fn probe(&self, address: &str) -> Result<(), Status> {
        let dialed = self.dialer.plain.dial(address);
        let dialed = async {
            dialed
                .await
                .map_err(|error| Status::unavailable(error.to_string()))
        };
        within(CONNECT_TIMEOUT, dialed).await.map(drop)
    }

    /// Tells the node at `address` which cluster it belongs to.
    pub(crate) async fn adopt(
        &self,
        address: &str,
        name: NodeName,
        cluster_id: Uuid,
    ) -> Result<(), Status> {
        let mut client = over(channel(&self.dialer, name.node_id, address, None)?);
        let call = client.adopt(Request::new(proto::AdoptRequest {
            cluster_id: convert::bytes_of(cluster_id),
            node_id: name.node_id,
            storage_id: convert::bytes_of(name.storage_id),
        }));
        within(CALL_TIMEOUT, call).await.map(|_| ())
    }
}

fn over(channel: Channel) -> PeerServiceClient<Channel> {
    PeerServiceClient::new(channel)
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
}

/// Connects to whoever is at `address`; or, if a node may also be `elsewhere`, to that one only: another one would refuse
/// its calls, on a connection that stays.
fn channel(
    dialer: &Arc<PeerDialer>,
    node_id: u64,
    address: &str,
    elsewhere: Option<&String>,
) -> Result<Channel, Status> {
    let dialer = Arc::clone(dialer);
    let first = address.to_owned();
    let elsewhere = elsewhere.cloned();
    lazy(address, move |limit| {
        let dialer = Arc::clone(&dialer);
        let first = first.clone();
        let elsewhere = elsewhere.clone();
        Box::pin(async move {
            let place = match elsewhere {
                Some(second) => find(&dialer, node_id, [first, second], limit * 2 / 5).await?,
                None => first,
            };
            // A handshake fails first, so that it is reported as the cause.
            dialer.dial(node_id, &place, limit * 9 / 10).await
        })
    })
}

/// A channel that calls `connect` with its time limit on first use, and whenever the connection was lost.
fn lazy(
    address: &str,
    connect: impl Fn(Duration) -> BoxFuture<'static, io::Result<Box<dyn Io>>> + Send + 'static,
) -> Result<Channel, Status> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| {
            Status::invalid_argument(format!("{address:?} is not an address: {error}"))
        })?
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .http2_keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true);
    let deadline = Deadline::new(CONNECT_TIMEOUT);
    let connector = tower::service_fn(move |_| {
        let deadline = deadline.clone();
        let connecting = connect(deadline.limit());
        async move {
            let connected = deadline.run(async { Ok(connecting.await) }).await;
            let io = connected
                .map_err(|missed| io::Error::new(io::ErrorKind::TimedOut, missed.message()))??;
            io::Result::Ok(TokioIo::new(KeptAlive::new(io, Arrivals::default())))
        }
    });
    Ok(endpoint.connect_with_connector_lazy(connector))
}

/// The first of these addresses at which the node is.
async fn find(
    dialer: &Arc<PeerDialer>,
    node_id: u64,
    places: [String; 2],
    each_within: Duration,
) -> io::Result<String> {
    for place in places {
        let found = within(each_within, identify(dialer, node_id, &place)).await;
        if found.is_ok_and(|found| found.name.node_id == node_id) {
            return Ok(place);
        }
    }
    Err(io::ErrorKind::HostUnreachable.into())
}

/// Identifies the node at `address`, as [`Peers::identify`] does, for a caller that is not a running node.
pub(crate) async fn identify(
    dialer: &Arc<PeerDialer>,
    node_id: u64,
    address: &str,
) -> Result<Identified, Status> {
    // Uses a connection of its own: that node may be no member, now or ever.
    let mut client = over(channel(dialer, node_id, address, None)?);
    let call = client.identify(Request::new(proto::IdentifyRequest {}));
    let response = within(CALL_TIMEOUT, call).await?.into_inner();
    let cluster_id = if response.cluster_id.is_empty() {
        None
    } else {
        Some(convert::uuid(&response.cluster_id)?)
    };
    Ok(Identified {
        name: NodeName {
            node_id: response.node_id,
            storage_id: convert::uuid(&response.storage_id)?,
        },
        cluster_id,
        initialized: response.initialized,
        rebuild: response.rebuild.map(convert::rebuild_record).transpose()?,
        public: response.public_address,
        public_connections: response.public_connections,
        level_max: response.feature_level_max.max(BASE),
        process_id: response.process_id,
        predecessors: response.predecessors,
    })
}

/// Entries that are not sent any more, so that the log can be cut there: a follower that lacks one gets a snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogCut(Arc<AtomicU64>);

impl LogCut {
    /// Has no entry through `index` sent any more.
    pub(crate) fn through(&self, index: u64) {
        self.0.fetch_max(index + 1, Ordering::AcqRel);
    }

    /// Returns true if a request has such an entry.
    pub(crate) fn has(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let first = request.entries.first();
        first.is_some_and(|first| first.log_id.index < self.0.load(Ordering::Acquire))
    }
}

/// Identity of a node that answered.
#[derive(Clone, Debug)]
pub(crate) struct Identified {
    pub(crate) name: NodeName,
    pub(crate) cluster_id: Option<Uuid>,
    pub(crate) initialized: bool,
    /// Present while it is being rebuilt.
    pub(crate) rebuild: Option<RebuildRecord>,
    pub(crate) public: String,
    pub(crate) public_connections: Option<u64>,
    /// The highest feature level that it supports. The first release is taken for level 2: it can't be distinguished
    /// here.
    pub(crate) level_max: u32,
    pub(crate) process_id: u64,
    /// The marks of the clusters that its own has superseded.
    pub(crate) predecessors: Vec<proto::ClusterMark>,
}

#[cfg(test)]
mod tests {

    use super::{Batching, Duration, PeerDialer, Peers, Purpose};
    use crate::config::{Config, PeerConfig};
    use crate::identity::Identity;
    use crate::transport::net::{Dial, Io};
    use futures_util::future::BoxFuture;
    use ordo_wire::internal::v1 as proto;
    use std::future::ready;
    use std::io;
    use std::sync::{Arc, Mutex};
    use uuid::Uuid;

    /// Notes the addresses, at which nobody is.
    #[derive(Clone, Default)]
    struct Nobody(Arc<Mutex<Vec<String>>>);

    impl Dial for Nobody {
        fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
            self.0.lock().unwrap().push(address.to_owned());
            let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
            Box::pin(ready(Err(refused)))
        }
    }

    #[tokio::test]
    async fn a_node_is_sought_where_the_membership_has_it_and_then_where_the_configuration_does() {
        let directory = tempfile::tempdir().unwrap();
        let config = Config::local(1, directory.path().to_owned());
        let identity = Identity::open(&config, || Uuid::from_u128(1)).unwrap();
        let configured = PeerConfig {
            node_id: 2,
            peer: "configured:1".to_owned(),
            public: String::new(),
        };
        let nobody = Nobody::default();
        let dialer = PeerDialer::new(
            Arc::new(nobody.clone()),
            config.tls,
            None,
            Default::default(),
        );
        let peers = Peers::new(
            dialer,
            Arc::new(identity),
            &[configured],
            Batching::new(Duration::ZERO),
        );
        let mut client = peers.client(2, "member:1", Purpose::Log).unwrap();
        let call = client.identify(proto::IdentifyRequest {});
        assert!(call.await.is_err());
        assert_eq!(*nobody.0.lock().unwrap(), ["member:1", "configured:1"]);
        // Another node may be at that address by now.
        let mut client = peers.client(3, "member:1", Purpose::Log).unwrap();
        assert!(client.identify(proto::IdentifyRequest {}).await.is_err());
        assert_eq!(nobody.0.lock().unwrap()[2..], ["member:1"]);
    }
}
