//! The worker, which processes messages in stages. The leader pushes assignments, one handler per stage processes them,
//! and the worker reports the outcomes.

mod chain;
mod in_flight;
mod outcome;
mod run;

use crate::cluster::Cluster;
use crate::error::{ConfigError, WorkError};
use crate::uuid_of;
use bytes::Bytes;
use chain::ChainChanges;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ordo_wire::limits::{BATCH_MAX, CREDITS_MAX, NAME_BYTES_MAX};
use ordo_wire::v1::{Header, WorkAssignment, WorkChainedStage};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::fmt;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, RefUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use uuid::Uuid;

pub use outcome::Outcome;

/// Minimum interval between two automatic extensions of a lease.
const EXTEND_EVERY_MIN: Duration = Duration::from_millis(10);

/// A message handed to this worker for one stage.
///
/// A stage may run twice for the same message, even concurrently, for example after a lost worker, a redrive or a
/// leader change. To make an external side effect such as booking a shipment happen only once, pass
/// [`Assignment::idempotency_key`] to the external system.
///
/// A chained stage may get the previous stage's result before that result is committed. Its input can then differ
/// between runs with the same idempotency key.
pub struct Assignment {
    frame: Arc<AssignmentFrame>,
    /// Index of this assignment in `frame.assignments`.
    index: usize,
    /// A number that identifies this handler call within the worker, for extending the lease.
    token: u64,
    /// Index of the current stage in the assignment's list of chained stages; `None` for the stage that was assigned.
    link: Option<usize>,
    changes: Option<Arc<ChainChanges>>,
}

/// The assignments that arrived in one frame. The protocol's assignments are large, so a handler gets an [`Assignment`]
/// that only indexes into this shared list, and nothing is copied. The payloads share the frame's memory anyway.
struct AssignmentFrame {
    assignments: Vec<WorkAssignment>,
    extensions: Arc<LeaseExtensionRequests>,
    /// Tokens of the assignments whose handlers have extended the lease explicitly since the worker last checked. An
    /// explicit extension restarts the `extend_max` timer.
    extended: Mutex<BTreeSet<u64>>,
}

// Handlers may pass an `Assignment` or an `Extender` to `catch_unwind`. The frame's locks guard only sets of tokens,
// which a panic cannot leave inconsistent.
impl RefUnwindSafe for AssignmentFrame {}

impl AssignmentFrame {
    fn extended(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.extended.lock()
    }
}

/// Returns the interval between automatic extensions: a third of the lease, so that a late extension or a search for a
/// new leader does not lose the lease.
fn extend_every(assignment: &WorkAssignment) -> Duration {
    (Duration::from_millis(assignment.lease_ms.into()) / 3).max(EXTEND_EVERY_MIN)
}

impl Assignment {
    /// Creates an assignment for a handler's unit test. The assignment belongs to no worker, so [`Assignment::extend`]
    /// does nothing.
    #[must_use]
    pub fn for_test(fields: WorkAssignment) -> Self {
        Self {
            frame: Arc::new(AssignmentFrame {
                assignments: vec![fields],
                extensions: Arc::default(),
                extended: Mutex::default(),
            }),
            index: 0,
            token: 0,
            link: None,
            changes: None,
        }
    }

    fn wire(&self) -> &WorkAssignment {
        &self.frame.assignments[self.index]
    }

    fn chained(&self) -> Option<&WorkChainedStage> {
        self.link.map(|link| &self.wire().chain[link])
    }

    /// Name of the interface.
    #[must_use]
    pub fn interface(&self) -> &str {
        &self.wire().interface
    }

    /// UUID of the interface.
    #[must_use]
    pub fn interface_id(&self) -> Uuid {
        uuid_of(&self.wire().interface_id)
    }

    /// Returns the incarnation in which the message's origin was accepted, or in which its contents were edited. A
    /// restore does not change this value.
    #[must_use]
    pub fn incarnation(&self) -> u32 {
        self.wire().incarnation
    }

    /// Sequence of the message on its interface.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.wire().sequence
    }

    /// Returns the message's origin, which is the first sequence that it had. A redrive, re-entry or resend gets a new
    /// sequence but keeps the origin.
    #[must_use]
    pub fn origin(&self) -> u64 {
        self.wire().origin
    }

    /// Number of times that an operator has edited the message's contents.
    #[must_use]
    pub fn edits(&self) -> u32 {
        self.wire().edits
    }

    /// Returns a key to pass to external systems, so that they perform this work only once however often the stage
    /// runs.
    ///
    /// The key is derived from the interface id, incarnation, origin, stage and number of edits. It stays the same
    /// after a redrive under a new sequence and after a restore, and differs for edited contents or another stage.
    #[must_use]
    pub fn idempotency_key(&self) -> Uuid {
        let assigned = &self.wire().idempotency_key;
        let key = self
            .chained()
            .map_or(assigned, |chained| &chained.idempotency_key);
        uuid_of(key)
    }

    /// Returns the message's key, a value shared by related messages such as a patient or order id; empty if there is
    /// none.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        let changed = self
            .changes
            .as_ref()
            .and_then(|changes| changes.key.as_ref());
        changed.unwrap_or(&self.wire().key)
    }

    /// Name of the stage to run.
    #[must_use]
    pub fn stage(&self) -> &str {
        self.chained()
            .map_or(self.wire().stage.as_str(), |chained| &chained.stage)
    }

    /// Returns the message's turn, which changes with every decision about the message and with a restore. All stages
    /// of one chain have the same turn.
    #[must_use]
    pub fn turn(&self) -> u32 {
        self.wire().turn
    }

    /// Number of failed attempts at this stage so far.
    #[must_use]
    pub fn attempts(&self) -> u32 {
        self.link.map_or(self.wire().attempts, |_| 0)
    }

    /// Returns true if retries fail the message only once another has passed the stage. False below feature level 10,
    /// and without the circuit breaker.
    #[must_use]
    pub fn needs_evidence(&self) -> bool {
        self.wire().needs_evidence
    }

    /// Number of times that this stage has deferred the message.
    #[must_use]
    pub fn deferrals(&self) -> u32 {
        self.link.map_or(self.wire().deferrals, |_| 0)
    }

    /// Returns the state saved by the last deferral in this stage ([`Outcome::defer`]); empty if there was none.
    #[must_use]
    pub fn defer_state(&self) -> &Bytes {
        static NONE: Bytes = Bytes::new();
        self.link.map_or(&self.wire().defer_state, |_| &NONE)
    }

    /// Returns the id that the producer gave the message. A redrive at the tail has a new id, so deduplicate side
    /// effects by [`Assignment::idempotency_key`] instead.
    #[must_use]
    pub fn message_id(&self) -> Uuid {
        uuid_of(&self.wire().message_id)
    }

    /// Headers of the message.
    #[must_use]
    pub fn headers(&self) -> &[Header] {
        let changed = self
            .changes
            .as_ref()
            .and_then(|changes| changes.headers.as_ref());
        changed.unwrap_or(&self.wire().headers)
    }

    /// Returns the value of the header `name`, if the message has one.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers()
            .iter()
            .find(|header| header.name == name)
            .map(|header| header.value.as_str())
    }

    /// Payload of the message.
    #[must_use]
    pub fn payload(&self) -> &Bytes {
        let changed = self
            .changes
            .as_ref()
            .and_then(|changes| changes.payload.as_ref());
        changed.unwrap_or(&self.wire().payload)
    }

    /// Returns the duration of the lease: the time within which the worker must report, counted from when the
    /// assignment was sent or last extended. All stages of one chain share the lease.
    #[must_use]
    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.wire().lease_ms.into())
    }

    /// Renews the lease, and restarts the period for which the worker extends it automatically
    /// ([`WorkerBuilder::extend_max`]). Use this in a handler that needs longer and knows that it is making progress.
    pub fn extend(&self) {
        self.extender().extend();
    }

    /// Returns a handle that extends the lease from another task or thread.
    #[must_use]
    pub fn extender(&self) -> Extender {
        Extender {
            frame: Arc::clone(&self.frame),
            token: self.token,
        }
    }
}

/// A handle that extends the lease of one assignment. Extending has no effect once the assignment has been reported.
#[derive(Clone)]
pub struct Extender {
    frame: Arc<AssignmentFrame>,
    token: u64,
}

impl Extender {
    /// See [`Assignment::extend`].
    pub fn extend(&self) {
        self.frame.extended().insert(self.token);
        self.frame.extensions.request(self.token);
    }
}

impl fmt::Debug for Extender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Extender")
            .field("token", &self.token)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Assignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Assignment")
            .field("interface", &self.wire().interface)
            .field("sequence", &self.wire().sequence)
            .field("stage", &self.stage())
            .field("turn", &self.wire().turn)
            .field("attempts", &self.attempts())
            .field("payload_bytes", &self.payload().len())
            .finish_non_exhaustive()
    }
}

/// Pending requests to extend leases: the tokens of the assignments, and a notification for the worker's task.
#[derive(Default)]
struct LeaseExtensionRequests {
    wanted: Mutex<BTreeSet<u64>>,
    arrived: Notify,
}

impl LeaseExtensionRequests {
    /// Requests an extension of the lease for the assignment `token`. The request is ignored if the handler finishes
    /// before it is sent.
    fn request(&self, token: u64) {
        self.wanted.lock().insert(token);
        self.arrived.notify_one();
    }
}

/// The future of a running handler.
type HandlerFuture = BoxFuture<'static, Outcome>;

/// A stage's handler.
enum StageHandler {
    /// An async handler, whose future the worker's task polls.
    Future(Box<dyn Fn(Assignment) -> HandlerFuture + Send + Sync>),
    /// A synchronous handler, which is called directly on the worker's task.
    Call(Box<dyn Fn(Assignment) -> Outcome + Send + Sync>),
}

struct RegisteredStage {
    name: String,
    handler: StageHandler,
}

/// Settings of a [`Worker`].
pub struct WorkerBuilder {
    cluster: Cluster,
    name: String,
    interface_prefix: String,
    stages: Vec<RegisteredStage>,
    concurrency: u32,
    batch: u32,
    extend_max: Duration,
    drain_max: Duration,
}

impl Cluster {
    /// Returns a builder for a worker. At least one stage must be added before the worker is started.
    #[must_use]
    pub fn worker(&self) -> WorkerBuilder {
        WorkerBuilder {
            cluster: self.clone(),
            name: "worker".to_owned(),
            interface_prefix: String::new(),
            stages: Vec::new(),
            concurrency: 64,
            batch: BATCH_MAX,
            extend_max: Duration::from_secs(10 * 60),
            drain_max: Duration::from_secs(30),
        }
    }
}

impl WorkerBuilder {
    /// Sets the human-readable name under which operators see the worker.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Restricts the worker to interfaces whose names begin with `prefix`.
    #[must_use]
    pub fn interface_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.interface_prefix = prefix.into();
        self
    }

    /// Registers an async handler for the stage `name`. The handler's futures run concurrently on the worker's own
    /// task. Use [`WorkerBuilder::stage_spawned`] for long computations, because no lease is extended while that task
    /// is blocked. A panic in the handler is reported as a retry.
    #[must_use]
    pub fn stage<H, F>(self, name: impl Into<String>, handler: H) -> Self
    where
        H: Fn(Assignment) -> F + Send + Sync + 'static,
        F: Future<Output = Outcome> + Send + 'static,
    {
        let handler = Arc::new(handler);
        let work = move |assignment| -> HandlerFuture {
            let handler = Arc::clone(&handler);
            // The handler is called inside `catch_unwind` too, because it may panic before returning a future.
            let work = AssertUnwindSafe(async move { handler(assignment).await }).catch_unwind();
            Box::pin(work.map(|result| result.unwrap_or_else(|_| Outcome::panicked())))
        };
        self.with_stage(name, StageHandler::Future(Box::new(work)))
    }

    /// Like [`WorkerBuilder::stage`], but spawns a task for each assignment, which can run on any of the runtime's
    /// threads. Because such work may be slow, the worker also asks for assignments singly instead of in batches, which
    /// spreads them evenly over the workers.
    #[must_use]
    pub fn stage_spawned<H, F>(mut self, name: impl Into<String>, handler: H) -> Self
    where
        H: Fn(Assignment) -> F + Send + Sync + 'static,
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.batch = 1;
        let handler = Arc::new(handler);
        let work = move |assignment| -> HandlerFuture {
            let handler = Arc::clone(&handler);
            let mut task = AbortOnDrop(tokio::spawn(async move { handler(assignment).await }));
            Box::pin(async move {
                let result = poll_fn(|context| Pin::new(&mut task.0).poll(context)).await;
                result.unwrap_or_else(|_| Outcome::panicked())
            })
        };
        self.with_stage(name, StageHandler::Future(Box::new(work)))
    }

    /// Registers a synchronous handler for the stage `name`, which is called on the worker's task. This is the cheapest
    /// kind of handler, for functions that neither block nor compute for long.
    #[must_use]
    pub fn stage_sync<H>(self, name: impl Into<String>, handler: H) -> Self
    where
        H: Fn(Assignment) -> Outcome + Send + Sync + 'static,
    {
        let work = move |assignment| {
            catch_unwind(AssertUnwindSafe(|| handler(assignment)))
                .unwrap_or_else(|_| Outcome::panicked())
        };
        self.with_stage(name, StageHandler::Call(Box::new(work)))
    }

    /// Sets the maximum number of assignments that the worker holds at once (its credits). The default is 64; a few
    /// thousand suit handlers that take microseconds.
    #[must_use]
    pub fn concurrency(mut self, concurrency: u32) -> Self {
        self.concurrency = concurrency;
        self
    }

    /// Sets how long the worker automatically extends an assignment's lease while the handler runs. The default is 10
    /// min.
    ///
    /// A handler that takes longer is dropped, and the attempt counts as failed, so that a hung handler does not block
    /// the interface forever. The time restarts whenever the handler calls [`Assignment::extend`]. A stage's
    /// `work_ms_max` may end the attempt earlier. With zero, no handler is dropped, and a lease expires unless the
    /// handler extends it.
    #[must_use]
    pub fn extend_max(mut self, time: Duration) -> Self {
        self.extend_max = time;
        self
    }

    /// Sets how long a draining worker keeps searching for a leader to take its last reports. The default is 30 s.
    #[must_use]
    pub fn drain_max(mut self, time: Duration) -> Self {
        self.drain_max = time;
        self
    }

    /// Starts the worker. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// A setting has an invalid value.
    pub fn start(self) -> Result<Worker, ConfigError> {
        self.check()?;
        let (drain, drained) = watch::channel(false);
        let stats = Arc::new(Counters::default());
        let task = tokio::spawn(run::WorkerTask::new(self, Arc::clone(&stats)).run(drained));
        Ok(Worker {
            drainer: Drainer {
                drain: Arc::new(drain),
            },
            task,
            result: None,
            stats,
        })
    }

    /// Starts the worker, runs it until `shutdown` resolves, and then drains it.
    ///
    /// # Errors
    /// A setting is invalid, the cluster refuses the worker, or no leader was found for the last reports.
    pub async fn run_until(self, shutdown: impl Future) -> Result<(), WorkError> {
        let mut worker = self.start()?;
        tokio::select! {
            biased;
            ended = worker.ended() => return ended,
            _ = shutdown => {}
        }
        worker.drain().await
    }

    fn with_stage(mut self, name: impl Into<String>, handler: StageHandler) -> Self {
        self.stages.push(RegisteredStage {
            name: name.into(),
            handler,
        });
        self
    }

    fn check(&self) -> Result<(), ConfigError> {
        let fail = |field, text: String| Err(ConfigError::Field { field, text });
        if self.stages.is_empty() {
            return fail("stages", "a worker needs at least one stage".to_owned());
        }
        for (index, stage) in self.stages.iter().enumerate() {
            if stage.name.is_empty() || stage.name.len() > NAME_BYTES_MAX {
                return fail(
                    "stages",
                    format!(
                        "{:?}: a name must have 1 to {NAME_BYTES_MAX} bytes",
                        stage.name
                    ),
                );
            }
            if self.stages[..index]
                .iter()
                .any(|other| other.name == stage.name)
            {
                return fail("stages", format!("{:?} is registered twice", stage.name));
            }
        }
        if self.name.len() > NAME_BYTES_MAX {
            return fail(
                "name",
                format!(
                    "has {} bytes; at most {NAME_BYTES_MAX} are allowed",
                    self.name.len()
                ),
            );
        }
        if !(1..=CREDITS_MAX).contains(&self.concurrency) {
            return fail(
                "concurrency",
                format!(
                    "{} is out of range; allowed: 1 to {CREDITS_MAX}",
                    self.concurrency
                ),
            );
        }
        Ok(())
    }
}

impl fmt::Debug for WorkerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stages: Vec<_> = self.stages.iter().map(|stage| &stage.name).collect();
        f.debug_struct("WorkerBuilder")
            .field("name", &self.name)
            .field("interface_prefix", &self.interface_prefix)
            .field("stages", &stages)
            .field("concurrency", &self.concurrency)
            .finish_non_exhaustive()
    }
}

struct AbortOnDrop(JoinHandle<Outcome>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A running worker. Dropping it aborts all work at once, and the assignments that it holds then count as losses.
#[derive(Debug)]
pub struct Worker {
    drainer: Drainer,
    task: JoinHandle<Result<(), WorkError>>,
    /// The result of the worker's task, once that has ended.
    result: Option<Result<(), WorkError>>,
    stats: Arc<Counters>,
}

impl Worker {
    /// Stops taking new work, finishes and reports the assignments in flight, and disconnects.
    ///
    /// # Errors
    /// The cluster refused the worker, or no leader was found for the last reports.
    pub async fn drain(mut self) -> Result<(), WorkError> {
        self.drainer.drain();
        self.ended().await
    }

    /// Waits until the worker has stopped because it was drained through a [`Drainer`], or was refused by the cluster.
    ///
    /// # Errors
    /// See [`Worker::drain`].
    pub async fn ended(&mut self) -> Result<(), WorkError> {
        if self.result.is_none() {
            self.result = Some((&mut self.task).await.unwrap_or(Err(WorkError::Aborted)));
        }
        self.result.clone().unwrap_or(Ok(()))
    }

    /// Returns a handle with which another task can start draining this worker.
    #[must_use]
    pub fn drainer(&self) -> Drainer {
        self.drainer.clone()
    }

    /// Returns the worker's counts of assignments and reports so far.
    #[must_use]
    pub fn stats(&self) -> WorkerStats {
        self.stats.read()
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A cloneable handle that starts draining a worker.
#[derive(Clone, Debug)]
pub struct Drainer {
    drain: Arc<watch::Sender<bool>>,
}

impl Drainer {
    /// Tells the worker to stop taking new work, finish and report the assignments in flight, and disconnect. Does not
    /// wait for that.
    pub fn drain(&self) {
        self.drain.send_replace(true);
    }
}

/// A worker's counts of assignments and reports. Each stage of a chain counts as one assignment, and its outcome as one
/// report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkerStats {
    /// Number of assignments received.
    pub assigned: u64,
    /// Number of reports that the cluster has recorded.
    pub recorded: u64,
    /// Number of reports that came too late and changed nothing, plus outcomes of chained stages that were not
    /// recorded.
    pub stale: u64,
    /// Number of reports that were refused for a reason other than being stale.
    pub refused: u64,
}

#[derive(Debug, Default)]
struct Counters {
    assigned: AtomicU64,
    recorded: AtomicU64,
    stale: AtomicU64,
    refused: AtomicU64,
}

impl Counters {
    fn read(&self) -> WorkerStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        WorkerStats {
            assigned: read(&self.assigned),
            recorded: read(&self.recorded),
            stale: read(&self.stale),
            refused: read(&self.refused),
        }
    }

    fn count(counter: &AtomicU64) {
        Self::add(counter, 1);
    }

    fn add(counter: &AtomicU64, count: usize) {
        if count > 0 {
            counter.fetch_add(count as u64, Ordering::Relaxed);
        }
    }
}
