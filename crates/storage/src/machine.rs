//! The interface of the machine thread: the observer that runs on the thread, and the handles that send jobs to the
//! thread.
//!
//! ```text
//! openraft ── apply, install ──► Machine ──┐
//! services, peers ── send, query ► MachineHandle ── queue ──► MachineLoop (one thread): State, StateStore, Observer
//! ```
//! One thread owns the state and handles jobs in arrival order: batches of committed entries to apply, events for the
//! observer, and queries. A query is therefore answered at exactly one applied index, and the observer always sees a
//! consistent state when it handles an event.

pub(crate) mod job_loop;
pub(crate) mod raft;
pub(crate) mod requested_hash;

use crate::error::StoreError;
use crate::store::StateStore;
use crate::store::hash::StateHash;
use crate::types::LogId;
use job_loop::{MachineJob, MachineLoop, Query};
use ordo_core::{Effect, Production, Rules, State};
use requested_hash::RequestedHash;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::sync::oneshot;

/// The maximum number of incremental save steps before a save. The changes that remain after that are written to the
/// store in one step.
const SAVE_STEPS_MAX: u32 = 1_000;

/// Receives notifications from the state machine. The leader loops are driven through this trait. All methods run on
/// the machine thread, so they must be short and never block.
pub trait Observer: Send + 'static {
    /// The type of the events that other threads send to the observer through [`MachineHandle::send`].
    type Event: Send + 'static;

    /// Called once after the state has been loaded from the disk, before any other method.
    fn loaded(&mut self, _view: StateView<'_>) {}

    /// Called after a batch of entries has been applied, and before the proposers get their replies. The batch's rows
    /// are already readable from the store, but not synced, since the Raft log provides durability.
    fn applied(&mut self, view: StateView<'_>, batch: &ApplyBatch);

    /// Handles an event that was sent through [`MachineHandle::send`].
    fn event(&mut self, view: StateView<'_>, event: Self::Event);

    /// Called after a snapshot has replaced the state. Anything derived from the old state is now stale.
    fn installed(&mut self, view: StateView<'_>);

    /// Called when the job queue has drained. The observer should now send any output that it has buffered.
    fn idle(&mut self, view: StateView<'_>);
}

/// An observer that ignores everything.
impl Observer for () {
    type Event = std::convert::Infallible;

    fn applied(&mut self, _: StateView<'_>, _: &ApplyBatch) {}

    fn event(&mut self, _: StateView<'_>, event: Self::Event) {
        match event {}
    }

    fn installed(&mut self, _: StateView<'_>) {}

    fn idle(&mut self, _: StateView<'_>) {}
}

/// A read-only view of the state and the store at one applied index.
#[derive(Clone, Copy)]
pub struct StateView<'a> {
    /// The state in memory.
    pub state: &'a State,
    /// The store, for the data that is not kept in memory: payloads, headers, and the records and events of messages.
    pub store: &'a StateStore,
    /// The last applied log index, or 0 if no entry has been applied.
    pub applied_index: u64,
}

/// The outcome of a batch of log entries that were applied together.
#[derive(Debug)]
pub struct ApplyBatch {
    /// The id of the batch's last entry.
    pub last_log_id: LogId,
    /// The effects, which point to the parts of the state where apply left work for the leader, in the order of the
    /// entries.
    pub effects: Vec<Effect>,
}

/// The kinds of work that the machine thread does, as timed for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MachineStep {
    /// Applying a batch of entries, including the write to the store and the replies.
    Apply,
    /// The part of [`MachineStep::Apply`] that writes the batch's changes to the store.
    Write,
    /// Writing all or some of the in-memory state's unsaved changes to the store, in preparation for a flush.
    Save,
    /// Replacing the state with a snapshot.
    Install,
    /// Passing an event to the observer.
    Event,
    /// Answering a query.
    Query,
    /// Notifying the observer that the job queue has drained.
    Idle,
}

impl MachineStep {
    /// Returns the step's label in metrics.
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

/// A callback that receives the kind and duration of every step of the machine thread. Runs on that thread.
#[derive(Clone)]
pub struct StepWatch(pub Arc<dyn Fn(MachineStep, Duration) + Send + Sync>);

impl fmt::Debug for StepWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StepWatch")
    }
}

/// Options of the state machine.
#[derive(Debug, Clone)]
pub struct MachineOptions {
    /// The maximum number of log entries that are applied in one batch.
    pub batch_entries_max: usize,
    /// The total size of entries, in bytes, at which an apply batch ends. The last entry may exceed the limit.
    pub batch_bytes_max: usize,
    /// Whether to check all invariants after every apply batch. This is slow, because the check visits every unfinished
    /// message.
    pub check_invariants: bool,
    /// Whether to accept gaps between the indexes of applied entries. Only openraft's storage test suite needs this;
    /// otherwise a gap is a fatal error.
    pub allow_gaps: bool,
    /// The threshold for the first save of the state after a start or a snapshot, as a percentage of the normal amount
    /// of unsaved changes. All nodes apply the same entries, so giving them different values keeps them from writing to
    /// disk at the same time.
    pub first_save_percent: usize,
    /// A callback that receives the duration of each step of the machine thread. Used only for metrics.
    pub steps: Option<StepWatch>,
    /// The rules that apply follows. Always [`Production`], except in simulations.
    pub rules: &'static dyn Rules,
    /// Returns freed memory to the operating system. Called during snapshot installation, after the old state is
    /// dropped and before the new state is loaded.
    pub release_memory: fn(),
    /// An artificial delay for installing a snapshot, which would otherwise be instantaneous on simulated storage.
    pub install_time: Duration,
}

impl Default for MachineOptions {
    fn default() -> Self {
        Self {
            batch_entries_max: 256,
            batch_bytes_max: 4 << 20,
            check_invariants: false,
            allow_gaps: false,
            first_save_percent: 100,
            steps: None,
            rules: &Production,
            release_memory: || (),
            install_time: Duration::ZERO,
        }
    }
}

/// The error for a job that can't run because the machine thread has exited, either normally or after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the state machine has stopped")]
pub struct MachineStopped;

/// Sends jobs to the machine thread from any other thread. Cheap to clone.
pub struct MachineHandle<E> {
    jobs: mpsc::UnboundedSender<MachineJob<E>>,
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
    /// Queues an event for the observer. Events from one sender arrive in order, and are dropped if the machine thread
    /// has exited.
    ///
    /// The queue is unbounded, so the sender must limit its events in flight, for example with credits, a window, or
    /// one event per stream.
    pub fn send(&self, event: E) {
        let _ = self.jobs.send(MachineJob::Event(event));
    }

    /// Runs `question` on the machine thread, after all jobs that are already queued, and returns the result.
    ///
    /// # Errors
    /// If the machine thread has exited.
    pub async fn query<T: Send + 'static>(
        &self,
        question: impl FnOnce(StateView<'_>) -> T + Send + 'static,
    ) -> Result<T, MachineStopped> {
        let (answer, answered) = oneshot::channel();
        let query: Query = Box::new(move |view| {
            let _ = answer.send(question(view));
        });
        self.jobs
            .send(MachineJob::Query(query))
            .map_err(|_| MachineStopped)?;
        answered.await.map_err(|_| MachineStopped)
    }

    /// Sends a job to the machine thread and awaits the result. `job` builds the job from the sender of the reply
    /// channel.
    pub(crate) async fn run_job<T>(
        &self,
        job: impl FnOnce(oneshot::Sender<Result<T, StoreError>>) -> MachineJob<E>,
    ) -> Result<T, StoreError> {
        let (answer, answered) = oneshot::channel();
        self.jobs
            .send(job(answer))
            .map_err(|_| StoreError::Stopped)?;
        answered.await.unwrap_or(Err(StoreError::Stopped))
    }

    /// Hashes the whole state as of the moment when the machine thread reaches the request. The store is scanned on
    /// another thread.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails; [`StoreError::Stopped`] if the machine thread has
    /// exited.
    pub async fn state_hash(&self) -> Result<StateHash, StoreError> {
        self.save_incrementally().await?;
        self.run_job(MachineJob::Hash).await
    }

    /// Subscribes to the hash of the state as of the next log entry with a `HashState` command. The hash is computed on
    /// a throttled thread while apply continues. Replaces an earlier subscription whose hash has not started. The
    /// channels close if the machine thread exits.
    #[must_use]
    pub fn next_requested_hash(&self) -> RequestedHash {
        let (waiter, requested) = requested_hash::channel();
        let _ = self.jobs.send(MachineJob::AwaitHash(waiter));
        requested
    }

    /// Writes the in-memory state's unsaved changes to the store, so that a following flush or snapshot includes all
    /// entries applied so far.
    ///
    /// # Errors
    /// If the store has failed; [`StoreError::Stopped`] if the machine thread has exited.
    pub async fn save(&self) -> Result<(), StoreError> {
        self.save_incrementally().await?;
        self.run_job(MachineJob::Save).await
    }

    /// Writes most of the unsaved changes to the store in small steps, between which the machine thread handles other
    /// jobs. The number of steps is capped, because under heavy load new changes may arrive faster than they are saved.
    async fn save_incrementally(&self) -> Result<(), StoreError> {
        for _ in 0..SAVE_STEPS_MAX {
            if !self.run_job(MachineJob::SaveIncrement).await? {
                break;
            }
        }
        Ok(())
    }

    /// Stops the machine thread after the jobs that are already queued, and flushes the store. Later jobs are refused.
    /// Has no effect if the thread has already exited.
    ///
    /// # Errors
    /// If the flush fails. No data is lost, because the next start replays more of the log.
    pub async fn stop(&self) -> Result<(), StoreError> {
        let (answer, answered) = oneshot::channel();
        if self.jobs.send(MachineJob::Stop(answer)).is_err() {
            return Ok(());
        }
        answered.await.unwrap_or(Ok(()))
    }
}

/// The state machine that is passed to openraft; `machine/raft.rs` implements openraft's trait. `E` is the observer's
/// event type.
pub struct Machine<E> {
    pub(crate) jobs: mpsc::UnboundedSender<MachineJob<E>>,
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
    /// Loads the state from `store`. The returned loop must be driven by [`MachineLoop::spawn`], or in a simulation by
    /// [`MachineLoop::run`].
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

    /// Returns a handle for sending jobs to the machine thread.
    #[must_use]
    pub fn handle(&self) -> MachineHandle<E> {
        MachineHandle {
            jobs: self.jobs.clone(),
        }
    }
}
