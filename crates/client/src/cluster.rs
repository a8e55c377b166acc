//! The [`Cluster`] handle, which tracks the nodes' addresses, the current leader, and the connections to the nodes.
//!
//! Every kind of client is built on this module, so methods such as [`Cluster::producer`] are defined beside the types
//! that they return.

use crate::connector::{Connect, TcpConnector};
use crate::credentials::{Bearer, Credentials};
use crate::dialer::{ChannelContext, Dialer, Transport};
use crate::error::{ConnectError, Refusal};
use crate::fence::{ClientIncarnationFence, FencedChannel};
use crate::operator::Operator;
use crate::unary::EncodedCall;
use ordo_wire::lease::BootClock;
use ordo_wire::token::Secret;
use ordo_wire::unary::Frame;
use ordo_wire::v1::{GetClusterStatusRequest, GetClusterStatusResponse, Reason};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

mod token_file;

/// Timeout of the background call that asks a leader for the cluster's members.
const LEARN_MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of node addresses that a client remembers, counting both configured and learned ones.
const ADDRESSES_MAX: usize = 64;
/// Minimum interval between two warnings about unusable nodes.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// A handle to a cluster of Ordo nodes, from which all other clients are created. Cheap to clone; all clones share what
/// they learn about the leader.
#[derive(Clone)]
pub struct Cluster {
    shared: Arc<ClusterShared>,
    /// The token set by [`Cluster::with_token`], which is sent instead of the token in the credentials.
    token: Option<Bearer>,
}

struct ClusterShared {
    dialer: Dialer,
    clock: BootClock,
    known: Mutex<ClusterKnowledge>,
}

/// The mutable state that all clones of a [`Cluster`] share: known addresses, the presumed leader and cached channels.
struct ClusterKnowledge {
    /// The nodes' addresses: the configured ones first, then those learned from the cluster.
    addresses: Vec<String>,
    leader: Option<String>,
    /// The leader's address according to the most recent redirect from a node.
    hinted_leader: Option<String>,
    /// Why the last attempt to reach `hinted_leader` got no response; `None` if it got one, or none was made yet.
    hinted_failure: Option<String>,
    /// The address of the leader that was last asked for the member list, so that each leader is asked only once.
    members_source: Option<String>,
    /// The channels that unary calls share, by node address. Streams have their own connections.
    channels: BTreeMap<String, (FencedChannel, ChannelContext)>,
    /// Time of the last warning about an unusable node, for rate limiting.
    warned_at: Option<Instant>,
    random: StdRng,
}

impl Cluster {
    /// Creates a client from the addresses ("host:port") of any of the cluster's nodes. Connects on first use.
    ///
    /// # Errors
    /// No address is given, or one is invalid.
    pub fn connect<A>(addresses: impl IntoIterator<Item = A>) -> Result<Self, ConnectError>
    where
        A: Into<String>,
    {
        Self::builder().addresses(addresses).build()
    }

    /// Returns a builder, for a client with non-default settings.
    #[must_use]
    pub fn builder() -> ClusterBuilder {
        ClusterBuilder {
            addresses: Vec::new(),
            connector: None,
            credentials: Credentials::default(),
            clock: BootClock::default(),
            seed: None,
            min_incarnation: ordo_wire::incarnation::FIRST,
        }
    }

    /// Returns a client that sends this token and no other, for a server that acts on behalf of many callers. This is
    /// cheap, because both clients share their connections and their knowledge of the leader.
    ///
    /// Nodes authorize the new client's calls by the token alone, regardless of the connection's certificate. Without
    /// TLS the token is sent only to loopback addresses, and calls to other addresses fail.
    #[must_use]
    pub fn with_token(&self, secret: Secret) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            token: Some(Bearer::of(&secret)),
        }
    }

    /// Returns the highest incarnation that this client has seen, or the configured
    /// [minimum](ClusterBuilder::min_incarnation) if that is higher. The incarnation is 1 until the cluster is
    /// restored. The client never uses a node with a lower incarnation.
    #[must_use]
    pub fn incarnation(&self) -> u32 {
        self.shared.dialer.fence.incarnation()
    }

    /// Returns a random UUID (version 4) from this client's generator, so that a seeded program is reproducible.
    #[must_use]
    pub fn random_uuid(&self) -> Uuid {
        let mut bytes = [0; 16];
        self.known().random.fill_bytes(&mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    /// Returns a nonzero random number from this client's seedable generator.
    pub(crate) fn random_number(&self) -> u64 {
        self.known().random.random_range(1..=u64::MAX)
    }

    /// Returns the clock that measures a consumer's lease.
    pub(crate) fn clock(&self) -> BootClock {
        self.shared.clock.clone()
    }

    /// Returns a random time between half of `duration` and all of it, so that clients do not all retry at once.
    pub(crate) fn jittered(&self, duration: Duration) -> Duration {
        duration.mul_f64(self.known().random.random_range(0.5..=1.0))
    }

    /// Returns a random number below `bound`, or 0 if `bound` is 0.
    pub(crate) fn random_below(&self, bound: usize) -> usize {
        if bound == 0 {
            0
        } else {
            self.known().random.random_range(0..bound)
        }
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.known().addresses.clone()
    }

    pub(crate) fn leader(&self) -> Option<String> {
        self.known().leader.clone()
    }

    pub(crate) fn set_leader(&self, address: &str) {
        let mut known = self.known();
        if known.leader.as_deref() != Some(address) {
            known.leader = Some(address.to_owned());
        }
        known.learn(address);
    }

    /// Records the result of an attempt to use the node at `address` (`None` for success), to track whether the leader
    /// that nodes redirect to is reachable.
    pub(crate) fn record_attempt(&self, address: &str, refusal: Option<&Refusal>) {
        let mut known = self.known();
        let hint = refusal.and_then(|refusal| refusal.leader.clone());
        if hint.is_some() && hint != known.hinted_leader {
            known.hinted_leader = hint;
            known.hinted_failure = None;
        } else if refusal.is_none() || known.hinted_leader.as_deref() == Some(address) {
            let unanswered = refusal.filter(|refusal| refusal.reason == Reason::Unspecified);
            known.hinted_failure = unanswered.map(|refusal| refusal.text.clone());
        }
    }

    /// Returns the address of the leader and the error text, if a node redirected this client to a leader that it then
    /// could not reach.
    pub(crate) fn unreachable_leader(&self) -> Option<(String, String)> {
        let known = self.known();
        let cause = known.hinted_failure.clone()?;
        Some((known.hinted_leader.clone()?, cause))
    }

    /// Asks a newly found leader, in the background, for the other members' addresses, so that a client configured with
    /// one address survives the loss of that node. Each leader is asked once; after a failure, the next leader is
    /// asked.
    pub(crate) fn learn_members(&self, leader: &str) {
        {
            let mut known = self.known();
            if known.members_source.as_deref() == Some(leader) {
                return;
            }
            known.members_source = Some(leader.to_owned());
        }
        let Ok((channel, _)) = self.shared_channel(leader) else {
            return;
        };
        let cluster = self.clone();
        tokio::spawn(async move {
            let request = EncodedCall::of(&GetClusterStatusRequest::default());
            let status = request.send(channel, Operator::default());
            if let Ok(Ok(status)) = tokio::time::timeout(LEARN_MEMBERS_TIMEOUT, status).await
                && let Ok(status) = GetClusterStatusResponse::from_frame(status)
                && !status.is_at_new_address
            {
                let mut known = cluster.known();
                for node in status.nodes {
                    known.learn(&node.public_address);
                }
                drop(known);
                for address in cluster.addresses() {
                    cluster.shared.dialer.prefetch(&address);
                }
            }
        });
    }

    /// Forgets the leader if it was thought to be at `address`.
    pub(crate) fn forget_leader(&self, address: &str) {
        let mut known = self.known();
        if known.leader.as_deref() == Some(address) {
            known.leader = None;
        }
    }

    /// Handles a call to `address` that timed out. Forgets that the node is the leader, and drops the shared
    /// connection, which may have died silently.
    pub(crate) fn record_timeout(&self, address: &str) {
        self.known().channels.remove(address);
        self.forget_leader(address);
    }

    /// Opens a dedicated connection for one stream, so that another stream that is not being read cannot exhaust the
    /// connection's flow-control window.
    pub(crate) fn channel(
        &self,
        address: &str,
    ) -> Result<(Transport, ChannelContext), ConnectError> {
        self.authorize(address, self.shared.dialer.dial(address)?)
    }

    /// Returns the connection to `address` that unary calls share. A new one is opened if newer credentials have been
    /// loaded, or if the node has refused too many callers on the old one.
    pub(crate) fn shared_channel(
        &self,
        address: &str,
    ) -> Result<(Transport, ChannelContext), ConnectError> {
        let shared = self.known().channels.get(address).cloned();
        if let Some(channel) = shared.filter(|(_, dialed)| dialed.is_current()) {
            return self.authorize(address, channel);
        }
        let channel = self.shared.dialer.dial(address)?;
        let mut known = self.known();
        if known.channels.len() >= ADDRESSES_MAX {
            known.channels.clear();
        }
        known.channels.insert(address.to_owned(), channel.clone());
        drop(known);
        self.authorize(address, channel)
    }

    /// Wraps a channel so that its calls carry this client's token. Fails if the token would be sent in plaintext to a
    /// remote address.
    fn authorize(
        &self,
        address: &str,
        (channel, mut dialed): (FencedChannel, ChannelContext),
    ) -> Result<(Transport, ChannelContext), ConnectError> {
        if self.token.is_some() {
            self.shared.dialer.check_token(address)?;
            dialed.sends_own_token = false;
        }
        let unreachable = self.unreachable_leader().map(|(leader, _)| leader);
        let transport = dialed.transport(channel, self.token.as_ref(), unreachable);
        Ok((transport, dialed))
    }

    /// Logs a warning about a failure that will be retried, at most once per `WARN_EVERY`.
    pub(crate) fn warn(&self, what: &str, refusal: &Refusal) {
        let mut known = self.known();
        if known.warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            known.warned_at = Some(Instant::now());
            drop(known);
            tracing::warn!("{what}: {}", refusal.text);
        }
    }

    fn known(&self) -> MutexGuard<'_, ClusterKnowledge> {
        self.shared.known.lock()
    }
}

impl ClusterKnowledge {
    fn learn(&mut self, address: &str) {
        let new = !address.is_empty() && !self.addresses.iter().any(|known| known == address);
        if new && self.addresses.len() < ADDRESSES_MAX {
            self.addresses.push(address.to_owned());
        }
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = self.known();
        f.debug_struct("Cluster")
            .field("addresses", &known.addresses)
            .field("leader", &known.leader)
            .finish()
    }
}

/// Settings of a [`Cluster`].
pub struct ClusterBuilder {
    addresses: Vec<String>,
    /// A custom way to connect; `None` for the default, TCP.
    connector: Option<Box<dyn Connect>>,
    credentials: Credentials,
    clock: BootClock,
    seed: Option<u64>,
    min_incarnation: u32,
}

impl ClusterBuilder {
    /// Adds node addresses. Any node of the cluster is enough, because the client discovers the others.
    #[must_use]
    pub fn addresses<A>(mut self, addresses: impl IntoIterator<Item = A>) -> Self
    where
        A: Into<String>,
    {
        self.addresses.extend(addresses.into_iter().map(Into::into));
        self
    }

    /// Sets the trusted CAs, and the certificate or token. Default: plaintext, and no identity.
    #[must_use]
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = credentials;
        self
    }

    /// Replaces TCP with a custom way to connect. The connector is responsible for encryption: the client sends its
    /// token over every channel that the connector returns, and a CA cannot be configured.
    #[must_use]
    pub fn connector(mut self, connector: impl Connect) -> Self {
        let is_default = (&connector as &dyn Any).is::<TcpConnector>();
        self.connector = (!is_default).then(|| Box::new(connector) as Box<dyn Connect>);
        self
    }

    /// Makes the client avoid nodes whose incarnation is lower than this. Otherwise, a client that starts after a
    /// restore cannot tell the restored cluster from old nodes that have come back. See [`Cluster::incarnation`].
    #[must_use]
    pub fn min_incarnation(mut self, incarnation: u32) -> Self {
        self.min_incarnation = incarnation;
        self
    }

    /// Sets the clock that measures consumer leases, in place of the machine's clock.
    #[must_use]
    pub fn clock(mut self, clock: BootClock) -> Self {
        self.clock = clock;
        self
    }

    /// Seeds the generator for jitter and new ids, so that a simulation is reproducible. Never use this outside tests,
    /// because two programs with the same seed choose the same message ids.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Creates the client, without connecting yet.
    ///
    /// # Errors
    /// No address was given, an address is invalid or incompatible with the credentials, or a credential file cannot be
    /// used.
    pub fn build(self) -> Result<Cluster, ConnectError> {
        if self.addresses.is_empty() {
            return Err(ConnectError::NoAddress);
        }
        let fence = ClientIncarnationFence::new(self.min_incarnation);
        let dialer = Dialer::new(self.connector, self.credentials, fence)?;
        for address in &self.addresses {
            dialer.endpoint(address)?;
        }
        let random = self.seed.map_or_else(rand::make_rng, StdRng::seed_from_u64);
        let known = ClusterKnowledge {
            addresses: self.addresses,
            leader: None,
            hinted_leader: None,
            hinted_failure: None,
            members_source: None,
            channels: BTreeMap::new(),
            warned_at: None,
            random,
        };
        Ok(Cluster {
            shared: Arc::new(ClusterShared {
                dialer,
                clock: self.clock,
                known: Mutex::new(known),
            }),
            token: None,
        })
    }
}

impl fmt::Debug for ClusterBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterBuilder")
            .field("addresses", &self.addresses)
            .field("credentials", &self.credentials)
            .field("seed", &self.seed)
            .field("min_incarnation", &self.min_incarnation)
            .finish()
    }
}
