//! State shared by the services of a node.

mod readiness;
mod slices;

pub(crate) use slices::TimeSlice;

use crate::access::Gate;
use crate::backup_status::BackupStatus;
use crate::config::Config;
use crate::identity::NodeIdentity;
use crate::ids::draw_uuid;
use crate::leader::{self, LeaderView};
use crate::membership::MembershipManager;
use crate::metrics::Metrics;
use crate::overview::Overview;
use crate::proposer::{Proposer, WallClock};
use crate::raft::{Forwarder, Peers, Raft};
use crate::resources::admission::Admission;
use crate::resources::cluster::ClusterResources;
use crate::transport::security::TransportSecurity;
use ordo_core::Rules;
use ordo_storage::{MachineHandle, StateStore, WorkDriver};
use ordo_wire::lease::BEGIN_WITHIN;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// Maximum number of concurrent store reads for client queries, of which there may be thousands. The limit keeps them
/// from exhausting the blocking pool's 512 threads, on which consensus also reads its log.
pub(crate) const READERS_MAX: usize = 64;

/// State shared by the services of a node.
pub struct Context {
    /// The node's configuration.
    pub config: Arc<Config>,
    /// This node's identity and data directory.
    pub identity: Arc<NodeIdentity>,
    /// The handle to this node's Raft instance.
    pub raft: Raft,
    /// The rules for the checks that the leader makes before proposing. Only simulations override the defaults.
    pub rules: &'static dyn Rules,
    /// The handle to the machine thread, which applies log entries, answers queries and receives the events for the
    /// leader loops.
    pub machine: MachineHandle<leader::Event>,
    /// The state store with the messages' bodies and records, readable from any thread.
    pub store: StateStore,
    /// Limits the number of concurrent store reads for client queries; see [`Self::read_store`].
    pub(crate) readers: Arc<Semaphore>,
    /// Limits the number of concurrent store reads for the id lookups of ingest. They have their own semaphore so that
    /// they never wait behind client queries.
    pub(crate) id_readers: Arc<Semaphore>,
    /// Batches commands into log entries and proposes them to Raft.
    pub proposer: Proposer,
    /// Admission control for ingest.
    pub admission: Arc<Admission>,
    /// The last known memory and disk usage of every node.
    pub(crate) resources: Arc<ClusterResources>,
    /// The status of backups and of the log archive; `None` without a `[backup]` section.
    pub(crate) backups: Option<Arc<BackupStatus>>,
    /// The cluster's membership.
    pub cluster: Arc<MembershipManager>,
    /// Counters and gauges.
    pub metrics: Arc<Metrics>,
    /// Data for the status pages: the cached survey of all interfaces, the open streams and recent activity.
    pub(crate) overview: Overview,
    /// The ids of the repairs that calls to this node are running for their clients.
    pub(crate) repair_calls: Mutex<BTreeSet<String>>,
    /// The wall clock, which returns milliseconds since the Unix epoch.
    pub wall: WallClock,
    /// The node's random number generator, which simulations seed.
    pub rng: Arc<Mutex<StdRng>>,
    /// Channels to the other nodes.
    pub(crate) peers: Peers,
    /// Authenticates callers.
    pub(crate) gate: Arc<Gate>,
    /// The TLS state of the node's ports.
    pub(crate) security: Arc<TransportSecurity>,
    /// Cancelled when the node begins to shut down, which ends all client streams.
    pub stop: CancellationToken,
    /// Cancelled together with `stop`, or earlier if the node first hands over its leadership. From then on the node
    /// reports that it is not ready.
    pub(crate) stopping: CancellationToken,
    /// When the node started. [`Self::tick`] aligns its periods to this instant.
    pub(crate) started: Instant,
    /// True once the node has caught up with the leader for the first time since startup.
    pub(crate) has_caught_up: AtomicBool,
}

/// A type-erased query result. Erasing the type means that the channel or task which carries the result is compiled
/// once, and not once per query.
struct ErasedQueryResult(Box<dyn Any + Send>);

impl ErasedQueryResult {
    fn new(result: impl Any + Send) -> Self {
        Self(Box::new(result))
    }

    fn take<T: Any>(self) -> T {
        *self.0.downcast().expect("a query returns its own result")
    }
}

impl Context {
    /// Runs `question` on the machine thread, with a consistent view of the state and of the leader's work in flight.
    /// The thread does nothing else meanwhile. Returns `None` if this node is shutting down.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(LeaderView<'_>) -> T + Send + 'static,
    ) -> Option<T> {
        let question = Box::new(move |view: LeaderView<'_>| ErasedQueryResult::new(question(view)));
        Some(self.ask_erased(question).await?.take())
    }

    async fn ask_erased(
        &self,
        question: Box<dyn FnOnce(LeaderView<'_>) -> ErasedQueryResult + Send>,
    ) -> Option<ErasedQueryResult> {
        let (answer, answered) = oneshot::channel();
        self.machine.send(leader::Event::Ask(Box::new(move |view| {
            // The caller may have been cancelled, in which case the result is dropped.
            let _ = answer.send(question(view));
        })));
        answered.await.ok()
    }

    /// Runs `read` on a blocking thread, which may wait for the disk. The async threads must not block, because on a
    /// machine with few cores they also run consensus. Returns `None` if this node is shutting down.
    pub(crate) async fn read_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StateStore) -> T + Send + 'static,
    ) -> Option<T> {
        self.read_store_as(&self.readers, read).await
    }

    /// Like [`Self::read_store`], but limited by the semaphore `readers`, for reads that must not wait behind client
    /// queries.
    pub(crate) async fn read_store_as<T: Send + 'static>(
        &self,
        readers: &Arc<Semaphore>,
        read: impl FnOnce(&StateStore) -> T + Send + 'static,
    ) -> Option<T> {
        let read = Box::new(move |store: &StateStore| ErasedQueryResult::new(read(store)));
        Some(self.read_erased(readers, read).await?.take())
    }

    async fn read_erased(
        &self,
        readers: &Arc<Semaphore>,
        read: Box<dyn FnOnce(&StateStore) -> ErasedQueryResult + Send>,
    ) -> Option<ErasedQueryResult> {
        let store = self.store.clone();
        if store.driver() == WorkDriver::Tasks {
            return Some(read(&store));
        }
        let permit = Arc::clone(readers).acquire_owned().await.ok()?;
        let read = move || {
            let answer = read(&store);
            // Release the permit only when the read is done, even if the caller was cancelled earlier.
            drop(permit);
            answer
        };
        tokio::task::spawn_blocking(read).await.ok()
    }

    /// Waits for the next multiple of `period` since the node started. This aligns the wakeups of all polling loops,
    /// which matters at low load, where a wakeup costs more than the loops' work.
    pub(crate) async fn tick(&self, period: Duration) {
        let now = Instant::now();
        let passed = (now - self.started).as_nanos() % period.as_nanos();
        let passed = Duration::from_nanos(u64::try_from(passed).unwrap_or_default());
        sleep_until(now + (period - passed)).await;
    }

    /// Waits until a quorum has confirmed that no other leader was elected before `at`. Never returns on a node that is
    /// no longer the leader.
    pub(crate) async fn confirmed_since(&self, at: Instant) {
        self.peers.confirmations.wait(&self.raft, at).await;
    }

    /// Returns true if deliveries may be sent now, which requires that a quorum has confirmed this leader within
    /// `BEGIN_WITHIN`. That limit applies however long the quorum lease is, because a consumer would not start a later
    /// delivery anyway.
    pub(crate) fn may_deliver(&self) -> bool {
        let since = Instant::now().checked_sub(BEGIN_WITHIN);
        self.proposer.has_quorum()
            && since.is_none_or(|since| {
                self.peers
                    .confirmations
                    .is_confirmed_since(&self.raft, since)
            })
    }

    /// Returns true if this node's state was found to differ from the state on which a majority agrees. A diverged
    /// state must not be served to clients or other nodes.
    #[must_use]
    pub fn is_diverged(&self) -> bool {
        self.peers.divergence.is_diverged()
    }

    /// Returns a handle that forwards commands to the current leader, whether that is this node or another one.
    pub(crate) fn forwarder(&self) -> Forwarder {
        Forwarder {
            raft: self.raft.clone(),
            peers: self.peers.clone(),
            proposer: self.proposer.clone(),
        }
    }

    /// Generates a random UUID from the node's random number generator.
    #[must_use]
    pub fn draw_uuid(&self) -> Uuid {
        draw_uuid(&self.rng)
    }
}
