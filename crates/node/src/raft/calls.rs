//! gRPC channels to the other nodes. Each node has one channel per purpose, which outlives changes of term.

use super::batching::AppendBatching;
use super::candidacy::Candidacy;
use super::confirmations::Confirmations;
use super::convert;
use super::deadlines::{AdaptiveDeadline, PeerDeadlines, within};
use super::fence::PeerFences;
use super::handshake::NodeName;
use super::histories::Histories;
use super::levels::PeerLevels;
use super::liveness::Liveness;
use super::marks::Marks;
use crate::checks::NodeHealthChecks;
use crate::config::PeerConfig;
use crate::divergence::{Divergence, LocalRebuild};
use crate::identity::NodeIdentity;
use crate::identity::markers::RebuildRecord;
use crate::level::ClusterLevel;
use crate::limits::PEER_MESSAGE_BYTES_MAX;
use crate::transport::keep_alive::{KeepAliveIo, PING_AFTER, PING_TIMEOUT, ReceivedBytes};
use crate::transport::net::Io;
use crate::transport::peer_dialer::PeerDialer;
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use openraft::raft::AppendEntriesRequest;
use ordo_storage::{Member, TypeConfig};
use ordo_wire::internal::v1 as proto;
use ordo_wire::v1::GetClusterStatusRequest;
use ordo_wire::v1::admin_service_client::AdminServiceClient;
use parking_lot::Mutex;
use proto::peer_service_client::PeerServiceClient;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use uuid::Uuid;

/// Size of the HTTP/2 stream and connection windows between nodes, in bytes.
pub(crate) const WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Initial value of the adaptive timeout for connecting to a node, including the DNS lookup and TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The kind of traffic on a channel to a peer. Each kind has its own connection, so that a snapshot, a full append
/// window or a lost large packet cannot delay a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChannelPurpose {
    Log,
    /// Heartbeats and other small calls, such as votes, leadership transfers and small probes.
    Heartbeat,
    Snapshot,
    Poll,
    LargeProbe,
}

/// Key of a cached channel: node id, address and purpose. The node id is included because an address may pass to
/// another node: see [`channel`].
type ChannelKey = (u64, String, ChannelPurpose);

/// The channels to the other nodes, and the shared state that this node keeps about those nodes.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) dialer: Arc<PeerDialer>,
    pub(crate) identity: Arc<NodeIdentity>,
    /// The highest vote and log index that each peer is known to have stored, used to detect a peer that lost data.
    pub(crate) fences: PeerFences,
    pub(crate) histories: Arc<Histories>,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) confirmations: Confirmations,
    pub(crate) batching: AppendBatching,
    pub(crate) levels: PeerLevels,
    pub(crate) divergence: Arc<Divergence>,
    pub(crate) rebuilding: Arc<LocalRebuild>,
    pub(crate) checks: Arc<NodeHealthChecks>,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) marks: Arc<Marks>,
    pub(crate) replication_cutoff: ReplicationCutoff,
    /// Number of connections that this node's public port has accepted. The leader uses the count to verify the public
    /// address: see `membership/public_address.rs`.
    pub(crate) public_connections: Arc<AtomicU64>,
    pub(super) deadlines: Arc<PeerDeadlines>,
    channels: Arc<Mutex<BTreeMap<ChannelKey, Channel>>>,
    /// Peer addresses from the current membership, by node id and storage id.
    member_addresses: Arc<Mutex<BTreeMap<(u64, Uuid), String>>>,
    /// Peer addresses from this node's `[[peers]]` configuration, by node id. They are a fallback for a node that has
    /// moved, because the membership cannot be updated without a leader.
    pub(super) configured: Arc<BTreeMap<u64, String>>,
}

impl Peers {
    pub(crate) fn new(
        dialer: Arc<PeerDialer>,
        identity: Arc<NodeIdentity>,
        configured: &[PeerConfig],
        batching: AppendBatching,
    ) -> Self {
        let configured = configured
            .iter()
            .map(|peer| (peer.node_id, peer.peer.clone()));
        let fences = PeerFences::default();
        Self {
            configured: Arc::new(configured.collect()),
            dialer,
            levels: PeerLevels::new(Arc::new(ClusterLevel::new(Arc::clone(&identity)))),
            divergence: Arc::new(Divergence::new(Arc::clone(&identity))),
            rebuilding: Arc::new(LocalRebuild::new(Arc::clone(&identity))),
            checks: Arc::new(NodeHealthChecks::new(identity.node_id())),
            liveness: Arc::new(Liveness::new(identity.node_id())),
            candidacy: Arc::new(Candidacy::new(NodeName::of(&identity))),
            histories: Arc::new(Histories::new(Arc::clone(&identity), fences.clone())),
            identity,
            fences,
            confirmations: Confirmations::default(),
            batching,
            marks: Arc::default(),
            replication_cutoff: ReplicationCutoff::default(),
            public_connections: Arc::default(),
            deadlines: Arc::default(),
            channels: Arc::default(),
            member_addresses: Arc::default(),
        }
    }

    /// Updates the peer addresses from the membership. Connections look their address up here, because openraft keeps
    /// using the old address when a member moves.
    pub(crate) fn set_member_addresses<'a>(
        &self,
        members: impl Iterator<Item = (&'a u64, &'a Member)>,
    ) {
        let places = members.map(|(node_id, member)| {
            let name = (*node_id, member.storage_id);
            (name, member.peer.clone())
        });
        *self.member_addresses.lock() = places.collect();
    }

    /// Returns the node's peer address in the current membership, or `address` if the node is not a member.
    pub(crate) fn address_of(&self, node: NodeName, address: &str) -> String {
        let places = self.member_addresses.lock();
        let place = places.get(&(node.node_id, node.storage_id));
        place.map_or_else(|| address.to_owned(), String::clone)
    }

    /// Returns true if the membership lists this node with its current storage id.
    pub(crate) fn is_member(&self) -> bool {
        let own = (self.identity.node_id(), self.identity.storage_id());
        self.member_addresses.lock().contains_key(&own)
    }

    /// Returns a client for a node, which connects to `address` or, if the node is not found there, to the node's
    /// address in `[[peers]]`. The client connects on first use, and reconnects whenever the connection is lost.
    pub(crate) fn client(
        &self,
        node_id: u64,
        address: &str,
        purpose: ChannelPurpose,
    ) -> Result<PeerServiceClient<Channel>, Status> {
        let mut channels = self.channels.lock();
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
        Ok(peer_client(channel))
    }

    /// Drops the cached channels to `node_id` that use a host name, if `status` shows that the callee refused the call.
    /// The name may have resolved to an IP address that now belongs to another node.
    pub(super) fn reconnect_if_refused(&self, node_id: u64, status: &Status) {
        if status.code() == Code::FailedPrecondition {
            let mut channels = self.channels.lock();
            channels.retain(|(id, address, _), _| {
                *id != node_id || address.parse::<std::net::SocketAddr>().is_ok()
            });
        }
    }

    /// Asks the node at `address` for its identity. With TLS, that node must present the certificate of `node_id`.
    pub(crate) async fn identify(
        &self,
        node_id: u64,
        address: &str,
    ) -> Result<PeerIdentity, Status> {
        identify(&self.dialer, node_id, address).await
    }

    /// Returns the storage id of the node that serves clients at `address`. The call uses plaintext and no credentials.
    pub(crate) async fn storage_at(&self, address: &str) -> Result<Uuid, Status> {
        let plain = Arc::clone(&self.dialer.plain);
        let first_address = address.to_owned();
        let mut client =
            AdminServiceClient::new(lazy_channel(address, move |_| plain.dial(&first_address))?);
        let call = client.get_cluster_status(Request::new(GetClusterStatusRequest::default()));
        let response = within(CALL_TIMEOUT, call).await?.into_inner();
        Ok(convert::uuid(&response.storage_id)?)
    }

    /// Checks that something accepts TCP connections at `address`, without sending any data.
    pub(crate) async fn probe(&self, address: &str) -> Result<(), Status> {
        let dialed = self.dialer.plain.dial(address);
        let dialed = async {
            dialed
                .await
                .map_err(|error| Status::unavailable(error.to_string()))
        };
        within(CONNECT_TIMEOUT, dialed).await.map(drop)
    }

    /// Tells the node `name` at `address` to durably record that it belongs to `cluster_id`.
    pub(crate) async fn adopt(
        &self,
        address: &str,
        name: NodeName,
        cluster_id: Uuid,
    ) -> Result<(), Status> {
        let mut client = peer_client(channel(&self.dialer, name.node_id, address, None)?);
        let call = client.adopt(Request::new(proto::AdoptRequest {
            cluster_id: convert::bytes_of(cluster_id),
            node_id: name.node_id,
            storage_id: convert::bytes_of(name.storage_id),
        }));
        within(CALL_TIMEOUT, call).await.map(|_| ())
    }
}

fn peer_client(channel: Channel) -> PeerServiceClient<Channel> {
    PeerServiceClient::new(channel)
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
}

/// Creates a lazily connected channel to `address`. If `elsewhere` gives a second possible address, each connection
/// first finds out at which of the two `node_id` answers. Otherwise the channel could stay connected to another node
/// that refuses every call.
fn channel(
    dialer: &Arc<PeerDialer>,
    node_id: u64,
    address: &str,
    elsewhere: Option<&String>,
) -> Result<Channel, Status> {
    let dialer = Arc::clone(dialer);
    let first = address.to_owned();
    let elsewhere = elsewhere.cloned();
    lazy_channel(address, move |limit| {
        let dialer = Arc::clone(&dialer);
        let first = first.clone();
        let elsewhere = elsewhere.clone();
        Box::pin(async move {
            let place = match elsewhere {
                Some(second) => {
                    find_address(&dialer, node_id, [first, second], limit * 2 / 5).await?
                }
                None => first,
            };
            // The handshake's timeout is shorter than the overall limit, so that a stalled handshake is reported as the
            // cause.
            dialer.dial(node_id, &place, limit * 9 / 10).await
        })
    })
}

/// Creates a channel that calls `connect` on first use and whenever the connection is lost. `connect` receives the
/// current connect timeout.
fn lazy_channel(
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
    let deadline = AdaptiveDeadline::new(CONNECT_TIMEOUT);
    let connector = tower::service_fn(move |_| {
        let deadline = deadline.clone();
        let connecting = connect(deadline.limit());
        async move {
            let connected = deadline.run(async { Ok(connecting.await) }).await;
            let io = connected
                .map_err(|missed| io::Error::new(io::ErrorKind::TimedOut, missed.message()))??;
            io::Result::Ok(TokioIo::new(KeepAliveIo::new(io, ReceivedBytes::default())))
        }
    });
    Ok(endpoint.connect_with_connector_lazy(connector))
}

/// Returns the first of two addresses at which `node_id` answers. `each_within` is the timeout per address.
async fn find_address(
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

/// Asks the node at `address` for its identity, as [`Peers::identify`] does, but through the given dialer.
pub(crate) async fn identify(
    dialer: &Arc<PeerDialer>,
    node_id: u64,
    address: &str,
) -> Result<PeerIdentity, Status> {
    // The channel is not cached, because the node at this address may never become a member.
    let mut client = peer_client(channel(dialer, node_id, address, None)?);
    let call = client.identify(Request::new(proto::IdentifyRequest {}));
    let response = within(CALL_TIMEOUT, call).await?.into_inner();
    let cluster_id = if response.cluster_id.is_empty() {
        None
    } else {
        Some(convert::uuid(&response.cluster_id)?)
    };
    Ok(PeerIdentity {
        name: NodeName {
            node_id: response.node_id,
            storage_id: convert::uuid(&response.storage_id)?,
        },
        cluster_id,
        initialized: response.initialized,
        rebuild: response.rebuild.map(convert::rebuild_record).transpose()?,
        public: response.public_address,
        public_connections: response.public_connections.unwrap_or(0),

        level_max: response.feature_level_max,
        process_id: response.process_id,
        predecessors: response.predecessors,
    })
}

/// A log index below which this leader no longer replicates entries, so that slow followers cannot keep the log from
/// being purged. A follower that needs such an entry gets a snapshot instead.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplicationCutoff(Arc<AtomicU64>);

impl ReplicationCutoff {
    /// Stops the replication of all entries up to and including `index`.
    pub(crate) fn cut_off_through(&self, index: u64) {
        self.0.fetch_max(index + 1, Ordering::AcqRel);
    }

    /// Returns true if `request` contains an entry that must no longer be replicated.
    pub(crate) fn blocks(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let first = request.entries.first();
        first.is_some_and(|first| first.log_id.index < self.0.load(Ordering::Acquire))
    }
}

/// A node's response to the `Identify` call.
#[derive(Clone, Debug)]
pub(crate) struct PeerIdentity {
    pub(crate) name: NodeName,
    pub(crate) cluster_id: Option<Uuid>,
    pub(crate) initialized: bool,
    /// The node's rebuild record, present while the node is being rebuilt.
    pub(crate) rebuild: Option<RebuildRecord>,
    pub(crate) public: String,
    pub(crate) public_connections: u64,
    /// The highest feature level that the node supports.
    pub(crate) level_max: u32,
    pub(crate) process_id: u64,
    /// The marks of the clusters that the node's cluster has superseded.
    pub(crate) predecessors: Vec<proto::ClusterMark>,
}

#[cfg(test)]
mod tests {

    use super::{AppendBatching, ChannelPurpose, Duration, PeerDialer, Peers};
    use crate::config::{Config, PeerConfig};
    use crate::identity::NodeIdentity;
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
        let identity = NodeIdentity::open(&config, || Uuid::from_u128(1)).unwrap();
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
            AppendBatching::new(Duration::ZERO),
        );
        let mut client = peers.client(2, "member:1", ChannelPurpose::Log).unwrap();
        let call = client.identify(proto::IdentifyRequest {});
        assert!(call.await.is_err());
        assert_eq!(*nobody.0.lock().unwrap(), ["member:1", "configured:1"]);
        // Another node may be at that address by now.
        let mut client = peers.client(3, "member:1", ChannelPurpose::Log).unwrap();
        assert!(client.identify(proto::IdentifyRequest {}).await.is_err());
        assert_eq!(nobody.0.lock().unwrap()[2..], ["member:1"]);
    }
}
