//! Knowledge about the cluster: its nodes' addresses, its leader, and the connections to them.
//!
//! Every kind of client is built on this module, so methods such as [`Cluster::producer`] are defined beside the types
//! that they return.

use crate::connector::{Connect, TcpConnector};
use crate::credentials::{Bearer, Credentials};
use crate::dialer::{Dialed, Dialer, Transport};
use crate::error::{ConnectError, Refusal};
use crate::fence::{Fence, Fenced};
use crate::operator::Operator;
use crate::unary::Call;
use ordo_wire::lease::BootClock;
use ordo_wire::token::Secret;
use ordo_wire::unary::Frame;
use ordo_wire::v1::{GetClusterStatusRequest, GetClusterStatusResponse, Reason};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

mod token_file;

/// Time limit for asking a leader for its members, which happens beside its other calls.
const LEARN_MAX: Duration = Duration::from_secs(2);
/// Most addresses remembered, given and learned ones together.
const ADDRESSES_MAX: usize = 64;
/// Shortest time between two warnings about nodes that cannot be used.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// A cluster of Ordo nodes. Cheap to clone; all clones share what they learn about the leader.
#[derive(Clone)]
pub struct Cluster {
    shared: Arc<ClusterShared>,
    /// Replaces the token of the credentials.
    token: Option<Bearer>,
}

struct ClusterShared {
    dialer: Dialer,
    clock: BootClock,
    known: Mutex<Known>,
}

struct Known {
    /// The given addresses first, then the learned ones.
    addresses: Vec<String>,
    leader: Option<String>,
    /// The leader that a node has last named.
    hinted: Option<String>,
    /// Why the last try there got no response.
    hinted_failure: Option<String>,
    /// The leader that was last asked for the members.
    asked: Option<String>,
    /// Channels of the calls that share a connection; streams have connections of their own.
    channels: BTreeMap<String, (Fenced, Dialed)>,
    /// Time of the last warning about a node that cannot be used.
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

    /// Creates a builder, to change settings.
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

    /// Returns a client that sends this token and no other, for a server that acts for many callers. It is cheap: both
    /// clients share their connections and what they know about the leader.
    ///
    /// Nodes judge its calls by the token alone, whatever certificate the connection has. Without TLS the token is sent
    /// only to loopback addresses, and calls to others fail.
    #[must_use]
    pub fn with_token(&self, secret: Secret) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            token: Some(Bearer::of(&secret)),
        }
    }

    /// The highest incarnation that this client has seen, or its [minimum](ClusterBuilder::min_incarnation). It is 1 until
    /// the cluster is restored. No part of this client uses a node with a lower one.
    #[must_use]
    pub fn incarnation(&self) -> u32 {
        self.shared.dialer.fence.incarnation()
    }

    /// Draws a random UUID (version 4) from the cluster's own generator, so that a seeded program repeats.
    #[must_use]
    pub fn random_uuid(&self) -> Uuid {
        let mut bytes = [0; 16];
        self.known().random.fill_bytes(&mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    /// Draws a random number other than 0 from the same generator.
    pub(crate) fn random_number(&self) -> u64 {
        self.known().random.random_range(1..=u64::MAX)
    }

    /// Clock that measures a consumer's lease.
    pub(crate) fn clock(&self) -> BootClock {
        self.shared.clock.clone()
    }

    /// Draws a time between half of `duration` and all of it, so that clients do not all come back at once.
    pub(crate) fn jittered(&self, duration: Duration) -> Duration {
        duration.mul_f64(self.known().random.random_range(0.5..=1.0))
    }

    /// Draws a number below `bound`; 0 if `bound` is 0.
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

    /// Records the end of a try at `address`: a refusal, or `None` for success.
    pub(crate) fn tried(&self, address: &str, refusal: Option<&Refusal>) {
        let mut known = self.known();
        let hint = refusal.and_then(|refusal| refusal.leader.clone());
        if hint.is_some() && hint != known.hinted {
            known.hinted = hint;
            known.hinted_failure = None;
        } else if refusal.is_none() || known.hinted.as_deref() == Some(address) {
            let unanswered = refusal.filter(|refusal| refusal.reason == Reason::Unspecified);
            known.hinted_failure = unanswered.map(|refusal| refusal.text.clone());
        }
    }

    /// The address of the leader that this client was sent to and did not reach, and the cause.
    pub(crate) fn unreachable_leader(&self) -> Option<(String, String)> {
        let known = self.known();
        let cause = known.hinted_failure.clone()?;
        Some((known.hinted.clone()?, cause))
    }

    /// Asks a new leader, in the background, for the other members' addresses: a client that was given one address
    /// survives the loss of that node. If this fails, the next leader is asked.
    pub(crate) fn learn_members(&self, leader: &str) {
        {
            let mut known = self.known();
            if known.asked.as_deref() == Some(leader) {
                return;
            }
            known.asked = Some(leader.to_owned());
        }
        let Ok((channel, _)) = self.shared_channel(leader) else {
            return;
        };
        let cluster = self.clone();
        tokio::spawn(async move {
            let request = Call::of(&GetClusterStatusRequest::default());
            let status = request.send(channel, Operator::default());
            if let Ok(Ok(status)) = tokio::time::timeout(LEARN_MAX, status).await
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

    /// Handles a call to `address` that got no answer in time: the next call does not take it for the leader, and uses
    /// a new connection, since this one may have died silently.
    pub(crate) fn gave_no_answer(&self, address: &str) {
        self.known().channels.remove(address);
        self.forget_leader(address);
    }

    /// Opens a connection for a single stream, so that another stream which is not read can't fill its flow-control
    /// window.
    pub(crate) fn channel(&self, address: &str) -> Result<(Transport, Dialed), ConnectError> {
        self.authorize(address, self.shared.dialer.dial(address)?)
    }

    /// Returns the connection that calls share. It is replaced once newer credentials have been read.
    pub(crate) fn shared_channel(
        &self,
        address: &str,
    ) -> Result<(Transport, Dialed), ConnectError> {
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

    /// Adds this client's token to the calls on a channel.
    fn authorize(
        &self,
        address: &str,
        (channel, mut dialed): (Fenced, Dialed),
    ) -> Result<(Transport, Dialed), ConnectError> {
        if self.token.is_some() {
            self.shared.dialer.check_token(address)?;
            dialed.sends_own_token = false;
        }
        let unreachable = self.unreachable_leader().map(|(leader, _)| leader);
        let transport = dialed.transport(channel, self.token.as_ref(), unreachable);
        Ok((transport, dialed))
    }

    /// Logs a failure that will be retried, unless one was logged recently.
    pub(crate) fn warn(&self, what: &str, refusal: &Refusal) {
        let mut known = self.known();
        if known.warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            known.warned_at = Some(Instant::now());
            drop(known);
            tracing::warn!("{what}: {}", refusal.text);
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        // Nothing in there can be left half changed by a panic.
        self.shared
            .known
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Known {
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
    /// `None` for TCP.
    connector: Option<Box<dyn Connect>>,
    credentials: Credentials,
    clock: BootClock,
    seed: Option<u64>,
    min_incarnation: u32,
}

impl ClusterBuilder {
    /// Adds addresses of nodes; any node of the cluster will do.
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

    /// Replaces TCP by another way to connect. It is responsible for encryption: a token is sent over every channel
    /// that it returns, and a CA cannot be given.
    #[must_use]
    pub fn connector(mut self, connector: impl Connect) -> Self {
        let is_default = (&connector as &dyn Any).is::<TcpConnector>();
        self.connector = (!is_default).then(|| Box::new(connector) as Box<dyn Connect>);
        self
    }

    /// Uses no node with a lower incarnation. A client that starts after a restore otherwise cannot tell the restored
    /// cluster from nodes of the old one that have come back. See [`Cluster::incarnation`].
    #[must_use]
    pub fn min_incarnation(mut self, incarnation: u32) -> Self {
        self.min_incarnation = incarnation;
        self
    }

    /// Measures leases by another clock than the machine's.
    #[must_use]
    pub fn clock(mut self, clock: BootClock) -> Self {
        self.clock = clock;
        self
    }

    /// Seeds the generator for jitter and new ids, so that a simulation repeats. Two programs with the same seed choose
    /// the same message ids: never do this outside tests.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Creates the client. It does not connect yet.
    ///
    /// # Errors
    /// No address was given, one is invalid or does not fit the credentials, or a credential file cannot be used.
    pub fn build(self) -> Result<Cluster, ConnectError> {
        if self.addresses.is_empty() {
            return Err(ConnectError::NoAddress);
        }
        let fence = Fence::new(self.min_incarnation);
        let dialer = Dialer::new(self.connector, self.credentials, fence)?;
        for address in &self.addresses {
            dialer.endpoint(address)?;
        }
        let random = self.seed.map_or_else(rand::make_rng, StdRng::seed_from_u64);
        let known = Known {
            addresses: self.addresses,
            leader: None,
            hinted: None,
            hinted_failure: None,
            asked: None,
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
