//! The thread that owns the state: its observer, and the handles that reach it.
//!
//! ```text
//! openraft ── apply, install ──► Machine ──┐
//! services, peers ── send, query ► MachineHandle ── queue ──► MachineLoop (one thread): State, StateStore, Observer
//! ```
//! One thread owns the state. It handles jobs in the order in which they arrived: apply batches of committed entries,
//! events for the observer, and queries. So a query is answered at exactly one applied index, and an observer never
//! sees a state and an event that don't belong together.

pub(crate) mod job_loop;
pub(crate) mod raft;
pub(crate) mod requested_hash;

use crate::error::StoreError;
use crate::store::StateStore;
use crate::store::hash::StateHash;
use crate::types::LogId;
use job_loop::{Job, MachineLoop, Query};
use ordo_core::{Effect, Production, Rules, State};
use requested_hash::RequestedHash;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::sync::oneshot;

/// Parts in which the state is handed over, at most; the rest follows at once.
const PARTS_MAX: u32 = 1_000;

/// Watches the state machine: the leader's loops do. All methods run on the machine thread, so they must be short and
/// never block.
pub trait Observer: Send + 'static {
    /// Events that others may send to it through [`MachineHandle::send`].
    type Event: Send + 'static;

    /// The state was loaded from the disk, before anything else happens.
    fn loaded(&mut self, _view: View<'_>) {}

    /// A batch of entries was applied, and what is read from the store is there (not synced: the log provides
    /// durability). The proposers have not been answered yet.
    fn applied(&mut self, view: View<'_>, batch: &ApplyBatch);

    /// An event has arrived.
    fn event(&mut self, view: View<'_>, event: Self::Event);

    /// A snapshot replaced the state: nothing known about the old one holds any more.
    fn installed(&mut self, view: View<'_>);

    /// The queue is empty, which ends a burst. Everything gathered should be sent now.
    fn idle(&mut self, view: View<'_>);
}

/// An observer that ignores everything.
impl Observer for () {
    type Event = std::convert::Infallible;

    fn applied(&mut self, _: View<'_>, _: &ApplyBatch) {}

    fn event(&mut self, _: View<'_>, event: Self::Event) {
        match event {}
    }

    fn installed(&mut self, _: View<'_>) {}

    fn idle(&mut self, _: View<'_>) {}
}

/// The state at one applied index.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The state in memory.
    pub state: &'a State,
    /// Payloads, headers, records and events.
    pub store: &'a StateStore,
    /// The last applied log index; 0 before the first.
    pub applied_index: u64,
}

/// An apply batch: entries that were applied together.
#[derive(Debug)]
pub struct ApplyBatch {
    /// Id of the last entry.
    pub last_log_id: LogId,
    /// Effects that a leader has to act on, in the order of the entries.
    pub effects: Vec<Effect>,
}

/// A kind of step on the machine thread, which takes one step at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A batch of entries is applied, from the first entry to the replies, including its write to the store.
    Apply,
    /// The part of [`Step::Apply`] that waits for the store to accept the batch's changes.
    Write,
    /// What is only in memory is handed over to the store, before a flush, or a part of it.
    Save,
    /// A snapshot replaces the state.
    Install,
    /// The observer handles an event.
    Event,
    /// A query is answered.
    Query,
    /// The observer handles the end of a burst.
    Idle,
}

impl Step {
    /// The step's name in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Apply => "apply",
            Self::Write => "write",
            Self::Save => "save",
            Self::Install => "install",
            Self::Event => "event",
            Self::Query => "query",
            Self::Idle => "idle",
        }
    }
}

/// Callback for every step and the time that it took, on the machine thread.
#[derive(Clone)]
pub struct StepWatch(pub Arc<dyn Fn(Step, Duration) + Send + Sync>);

impl fmt::Debug for StepWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StepWatch")
    }
}

/// Options of the state machine.
#[derive(Debug, Clone)]
pub struct MachineOptions {
    /// Most entries in one apply batch.
    pub batch_entries_max: usize,
    /// Most bytes of entries in one apply batch; a single entry may be larger.
    pub batch_bytes_max: usize,
    /// Checks every invariant after every apply batch, which walks over all unfinished messages.
    pub check_invariants: bool,
    /// Accepts gaps between log indexes. Only openraft's own storage suite needs this; anywhere else a gap is damage.
    pub allow_gaps: bool,
    /// Percentage of the usual work after which the state is written to the disk for the first time after a start or a
    /// snapshot. Nodes of a cluster apply the same entries: where they begin apart they do not all write at once.
    pub first_saved_at: usize,
    /// Callback for the duration of steps, for metrics only: no decision depends on it.
    pub steps: Option<StepWatch>,
    /// The rules of apply: only simulations have others than those of [`Production`].
    pub rules: &'static dyn Rules,
    /// Returns freed memory to the system. Called after the state was dropped, before a snapshot's is loaded.
    pub release_memory: fn(),
    /// Time that is added to the installation of a snapshot. Simulated storage would otherwise take none.
    pub install_time: Duration,
}

impl Default for MachineOptions {
    fn default() -> Self {
        Self {
            batch_entries_max: 256,
            batch_bytes_max: 4 << 20,
            check_invariants: false,
            allow_gaps: false,
            first_saved_at: 100,
            steps: None,
            rules: &Production,
            release_memory: || (),
            install_time: Duration::ZERO,
        }
    }
}

/// The machine has ended, or stopped after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the state machine has stopped")]
pub struct Stopped;

/// Sends jobs to the machine thread from any other thread. Cheap to clone.
pub struct MachineHandle<E> {
    jobs: mpsc::UnboundedSender<Job<E>>,
}

impl<E> Clone for MachineHandle<E> {
    fn clone(&self) -> Self {
        Self {
            jobs: self.jobs.clone(),
        }
    }
}

impl<E> fmt::Debug for MachineHandle<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MachineHandle")
    }
}

impl<E: Send + 'static> MachineHandle<E> {
    /// Queues an event for the observer. Events from one sender arrive in order; after the machine has ended they are
    /// dropped.
    ///
    /// The queue has no limit of its own: the sender must have one (credits, a window, one event for each stream).
    pub fn send(&self, event: E) {
        let _ = self.jobs.send(Job::Event(event));
    }

    /// Runs `question` on the machine thread, after everything that is in the queue.
    ///
    /// # Errors
    /// When the machine has ended.
    pub async fn query<T: Send + 'static>(
        &self,
        question: impl FnOnce(View<'_>) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        let (answer, answered) = oneshot::channel();
        let query: Query = Box::new(move |view| {
            let _ = answer.send(question(view));
        });
        self.jobs.send(Job::Query(query)).map_err(|_| Stopped)?;
        answered.await.map_err(|_| Stopped)
    }

    /// Sends a job that is answered, and waits for that.
    pub(crate) async fn ask<T>(
        &self,
        job: impl FnOnce(oneshot::Sender<Result<T, StoreError>>) -> Job<E>,
    ) -> Result<T, StoreError> {
        let (answer, answered) = oneshot::channel();
        self.jobs
            .send(job(answer))
            .map_err(|_| StoreError::Stopped)?;
        answered.await.unwrap_or(Err(StoreError::Stopped))
    }

    /// Hashes the whole state at the index that is applied when the job's turn comes. Reads the whole store, on another
    /// thread.
    ///
    /// # Errors
    /// Damage, or a disk that refuses; [`StoreError::Stopped`] if the machine has ended.
    pub async fn state_hash(&self) -> Result<StateHash, StoreError> {
        self.save_ahead().await?;
        self.ask(Job::Hash).await
    }

    /// Has the state hashed as of the next entry that requests it, on a throttled thread while apply goes on. Replaces an
    /// earlier call whose hash has not begun. The channels close if the machine ends.
    #[must_use]
    pub fn next_requested_hash(&self) -> RequestedHash {
        let (waiter, requested) = requested_hash::channel();
        let _ = self.jobs.send(Job::AwaitHash(waiter));
        requested
    }

    /// Hands the state over to the store as it is when the job's turn comes, for a flush or a snapshot.
    ///
    /// # Errors
    /// If the store has failed; [`StoreError::Stopped`] if the machine has ended.
    pub async fn save(&self) -> Result<(), StoreError> {
        self.save_ahead().await?;
        self.ask(Job::Save).await
    }

    /// Has most of the state handed over in parts, between which the machine does its other work. In a flood more may
    /// change meanwhile than is in a part, so there is an end to it.
    async fn save_ahead(&self) -> Result<(), StoreError> {
        for _ in 0..PARTS_MAX {
            if !self.ask(Job::SaveAhead).await? {
                break;
            }
        }
        Ok(())
    }

    /// Stops the machine after everything in its queue, and flushes the store. Later jobs are refused. Has no effect if
    /// the machine has ended already.
    ///
    /// # Errors
    /// If the flush fails. Nothing is lost then: the next start replays more of the log.
    pub async fn stop(&self) -> Result<(), StoreError> {
        let (answer, answered) = oneshot::channel();
        if self.jobs.send(Job::Stop(answer)).is_err() {
            return Ok(());
        }
        answered.await.unwrap_or(Ok(()))
    }
}

/// The state machine as openraft drives it: see `machine/raft.rs`. `E` is the type of its observer's events.
pub struct Machine<E> {
    pub(crate) jobs: mpsc::UnboundedSender<Job<E>>,
    pub(crate) store: StateStore,
    pub(crate) options: MachineOptions,
}

impl<E> fmt::Debug for Machine<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine")
            .field("store", &self.store)
            .finish_non_exhaustive()
    }
}

impl<E: Send + 'static> Machine<E> {
    /// Loads the state from its store. The returned loop must be driven: by [`MachineLoop::spawn`], or in a simulation
    /// by [`MachineLoop::run`].
    ///
    /// # Errors
    /// If the stored data is damaged.
    pub fn new<O: Observer<Event = E>>(
        store: StateStore,
        observer: O,
        options: MachineOptions,
    ) -> Result<(Self, MachineLoop<O>), StoreError> {
        let (jobs, queue) = mpsc::unbounded_channel();
        let machine_loop = MachineLoop::new(store.clone(), observer, queue, options.clone())?;
        Ok((
            Self {
                jobs,
                store,
                options,
            },
            machine_loop,
        ))
    }

    /// A handle to the machine thread.
    #[must_use]
    pub fn handle(&self) -> MachineHandle<E> {
        MachineHandle {
            jobs: self.jobs.clone(),
        }
    }
}
