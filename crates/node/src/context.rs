//! State shared by the services of a node.

mod readiness;
mod slices;

pub(crate) use slices::Slice;

use crate::access::Gate;
use crate::backup_status::BackupStatus;
use crate::config::Config;
use crate::identity::Identity;
use crate::ids::draw_uuid;
use crate::leader::{self, LeaderView};
use crate::membership::Membership;
use crate::metrics::Metrics;
use crate::overview::Overview;
use crate::proposer::{Proposer, WallClock};
use crate::raft::{Forwarder, Peers, Raft};
use crate::resources::admission::Admission;
use crate::resources::cluster::ClusterResources;
use crate::transport::security::Security;
use ordo_core::Rules;
use ordo_storage::{Driver, MachineHandle, StateStore};
use ordo_wire::lease::BEGIN_WITHIN;
use rand::rngs::StdRng;
use std::any::Any;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// Most reads of the store at once for clients' questions, of which there may be thousands. Consensus reads its log on
/// threads of the same pool, which has 512.
pub(crate) const READERS_MAX: usize = 64;

/// State shared by the services of a node.
pub struct Context {
    /// The configuration.
    pub config: Arc<Config>,
    /// This node's identity and data directory.
    pub identity: Arc<Identity>,
    /// Consensus.
    pub raft: Raft,
    /// The rules of the checks before a proposal.
    pub rules: &'static dyn Rules,
    /// The thread that applies entries: queries and events for the leader's loops go there.
    pub machine: MachineHandle<leader::Event>,
    /// Bodies and records, readable from any thread.
    pub store: StateStore,
    /// Limits the reads of the store at once: see [`Self::read_store`].
    pub(crate) readers: Arc<Semaphore>,
    /// The same for the lookups of ingest, which must not wait behind clients' questions.
    pub(crate) id_readers: Arc<Semaphore>,
    /// The way into the log.
    pub proposer: Proposer,
    /// Admission control for ingest.
    pub admission: Arc<Admission>,
    /// Memory and disk of all nodes, as far as they are known.
    pub(crate) resources: Arc<ClusterResources>,
    /// Backups and the log archive; `None` without a `[backup]` section.
    pub(crate) backups: Option<Arc<BackupStatus>>,
    /// The cluster's membership.
    pub cluster: Arc<Membership>,
    /// Counters and gauges.
    pub metrics: Arc<Metrics>,
    /// The last survey of the interfaces, the open streams and recent activity.
    pub(crate) overview: Overview,
    /// Milliseconds since 1970.
    pub wall: WallClock,
    /// Source of randomness; a simulation seeds it.
    pub rng: Arc<Mutex<StdRng>>,
    /// Channels to the other nodes.
    pub(crate) peers: Peers,
    /// Authenticates callers.
    pub(crate) gate: Arc<Gate>,
    /// TLS on the ports.
    pub(crate) security: Arc<Security>,
    /// Cancelled when the node begins to stop: streams end then.
    pub stop: CancellationToken,
    /// Cancelled with `stop`, or before it while leadership is handed over: the node is not ready from then on.
    pub(crate) stopping: CancellationToken,
    /// The origin of [`Self::tick`].
    pub(crate) started: Instant,
    /// Set once the node has caught up after its start.
    pub(crate) has_caught_up: AtomicBool,
}

/// The result of a query. Without its type, the channel or task that carries it is compiled once for all queries.
struct Erased(Box<dyn Any + Send>);

impl Erased {
    fn new(result: impl Any + Send) -> Self {
        Self(Box::new(result))
    }

    fn take<T: Any>(self) -> T {
        *self.0.downcast().expect("a query returns its own result")
    }
}

impl Context {
    /// Asks the machine thread about the state and the leader's work in flight, at one applied index; `None` where this
    /// node is stopping. The thread does nothing else meanwhile.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(LeaderView<'_>) -> T + Send + 'static,
    ) -> Option<T> {
        let question = Box::new(move |view: LeaderView<'_>| Erased::new(question(view)));
        Some(self.ask_erased(question).await?.take())
    }

    async fn ask_erased(
        &self,
        question: Box<dyn FnOnce(LeaderView<'_>) -> Erased + Send>,
    ) -> Option<Erased> {
        let (answer, answered) = oneshot::channel();
        self.machine.send(leader::Event::Ask(Box::new(move |view| {
            // The caller may have left.
            let _ = answer.send(question(view));
        })));
        answered.await.ok()
    }

    /// Reads the store on a thread that may wait for the disk; `None` where this node is stopping. An async thread must
    /// not: with few cores consensus runs there, too.
    pub(crate) async fn read_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StateStore) -> T + Send + 'static,
    ) -> Option<T> {
        self.read_store_as(&self.readers, read).await
    }

    /// The same for reads that must not wait behind clients' questions: `readers` limits them instead.
    pub(crate) async fn read_store_as<T: Send + 'static>(
        &self,
        readers: &Arc<Semaphore>,
        read: impl FnOnce(&StateStore) -> T + Send + 'static,
    ) -> Option<T> {
        let read = Box::new(move |store: &StateStore| Erased::new(read(store)));
        Some(self.read_erased(readers, read).await?.take())
    }

    async fn read_erased(
        &self,
        readers: &Arc<Semaphore>,
        read: Box<dyn FnOnce(&StateStore) -> Erased + Send>,
    ) -> Option<Erased> {
        let store = self.store.clone();
        if store.driver() == Driver::Tasks {
            return Some(read(&store));
        }
        let permit = Arc::clone(readers).acquire_owned().await.ok()?;
        let read = move || {
            let answer = read(&store);
            // Not before, even if the caller has left.
            drop(permit);
            answer
        };
        tokio::task::spawn_blocking(read).await.ok()
    }

    /// Waits for the next multiple of `period` since the node's start. Loops that poll wake the node together this way,
    /// and at a low load a wake-up costs more than what they do.
    pub(crate) async fn tick(&self, period: Duration) {
        let now = Instant::now();
        let passed = (now - self.started).as_nanos() % period.as_nanos();
        let passed = Duration::from_nanos(u64::try_from(passed).unwrap_or_default());
        sleep_until(now + (period - passed)).await;
    }

    /// Waits until a quorum has confirmed that no other leader was elected before `at`. Never returns on a node that
    /// no longer leads.
    pub(crate) async fn confirmed_since(&self, at: Instant) {
        self.peers.confirmations.wait(&self.raft, at).await;
    }

    /// Returns true if deliveries may be sent now. However long the quorum lease is, they stop when a consumer would
    /// begin none of them any more.
    pub(crate) fn may_deliver(&self) -> bool {
        let since = Instant::now().checked_sub(BEGIN_WITHIN);
        self.proposer.has_quorum()
            && since.is_none_or(|since| self.peers.confirmations.reach(&self.raft, since))
    }

    /// Returns true if this node's state has differed from that of an agreeing majority. Such a state must not be given to
    /// anyone.
    #[must_use]
    pub fn is_diverged(&self) -> bool {
        self.peers.divergence.is_diverged()
    }

    /// The way to the leader, whichever node that is.
    pub(crate) fn forwarder(&self) -> Forwarder {
        Forwarder {
            raft: self.raft.clone(),
            peers: self.peers.clone(),
            proposer: self.proposer.clone(),
        }
    }

    /// A random id.
    #[must_use]
    pub fn draw_uuid(&self) -> Uuid {
        draw_uuid(&self.rng)
    }
}
