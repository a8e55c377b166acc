//! Processes messages in stages: a handler per stage works on the assignments that are pushed, and reports go back.

mod chain;
mod in_flight;
mod outcome;
mod run;

use crate::cluster::Cluster;
use crate::error::{ConfigError, WorkError};
use crate::uuid_of;
use bytes::Bytes;
use chain::Changes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ordo_wire::incarnation::KeyParts;
use ordo_wire::limits::{BATCH_MAX, CREDITS_MAX, NAME_BYTES_MAX};
use ordo_wire::v1::{Header, WorkAssignment, WorkChainedStage};
use std::collections::BTreeSet;
use std::fmt;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use uuid::Uuid;

pub use outcome::Outcome;

/// Shortest pause between two extensions of a lease.
const EXTEND_EVERY_MIN: Duration = Duration::from_millis(10);

/// A message handed to this worker for one stage.
///
/// A stage may run twice for the same message, even at once: after a lost worker, a redrive, a leader change. What it does
/// outside (book a shipment, say) must be done once all the same, so it names [`Assignment::idempotency_key`] there.
///
/// A chained stage may get the result of the stage before it while that is not yet committed. Its input under one
/// idempotency key can then differ between runs.
pub struct Assignment {
    frame: Arc<Frame>,
    /// Its place in the frame.
    index: usize,
    /// Identifies it among those of this worker.
    token: u64,
    /// Place of its stage in the chain; `None` for the stage that was assigned.
    link: Option<usize>,
    changes: Option<Arc<Changes>>,
}

/// Assignments that came together. They are large, and a handler takes its own by value: so that refers to its place
/// here, and nothing is copied on the way. Their payloads share the memory of one frame in any case.
struct Frame {
    assignments: Vec<WorkAssignment>,
    extensions: Arc<Extensions>,
    /// Tokens of those whose handlers have extended the lease themselves since the worker last looked.
    extended: Mutex<BTreeSet<u64>>,
}

impl Frame {
    fn extended(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.extended.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Pause between two extensions of a lease: so short that a late one, or a look for another leader, does not cost it.
fn extend_every(assignment: &WorkAssignment) -> Duration {
    (Duration::from_millis(assignment.lease_ms.into()) / 3).max(EXTEND_EVERY_MIN)
}

impl Assignment {
    /// Creates an assignment for a handler's unit test. No worker has it, so [`Assignment::extend`] does nothing.
    #[must_use]
    pub fn for_test(fields: WorkAssignment) -> Self {
        Self {
            frame: Arc::new(Frame {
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

    /// Incarnation in which the message's origin was accepted, or its contents were edited. A restore does not change it.
    #[must_use]
    pub fn incarnation(&self) -> u32 {
        self.wire().incarnation
    }

    /// Sequence of the message on its interface.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.wire().sequence
    }

    /// First sequence of the message and of everything made from it: a redrive, a re-entry or a resend has a sequence of
    /// its own and the same origin.
    #[must_use]
    pub fn origin(&self) -> u64 {
        self.wire().origin
    }

    /// Number of times that an operator has edited the message's contents.
    #[must_use]
    pub fn edits(&self) -> u32 {
        self.wire().edits
    }

    /// What this work is called toward other systems, so that they do it once however often the stage runs: derived from
    /// interface id, incarnation, origin, stage and edits. It stays the same after a redrive under a new sequence and
    /// after a restore; other contents and another stage have another.
    #[must_use]
    pub fn idempotency_key(&self) -> Uuid {
        let assigned = &self.wire().idempotency_key;
        let key = self
            .chained()
            .map_or(assigned, |chained| &chained.idempotency_key);
        // Nodes of version 0.1 send none.
        Uuid::from_slice(key).unwrap_or_else(|_| {
            let parts = KeyParts {
                interface_id: self.interface_id(),
                incarnation: self.incarnation(),
                origin: self.origin(),
                stage: self.stage(),
                edits: self.edits(),
            };
            parts.key()
        })
    }

    /// What the message shares with others of one patient or one order; empty for nothing.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        let changed = self
            .changes
            .as_ref()
            .and_then(|changes| changes.key.as_ref());
        changed.unwrap_or(&self.wire().key)
    }

    /// Stage to work on.
    #[must_use]
    pub fn stage(&self) -> &str {
        self.chained()
            .map_or(self.wire().stage.as_str(), |chained| &chained.stage)
    }

    /// Turn of the message; changed by every decision about it, and by a restore. The stages of one chain share it.
    #[must_use]
    pub fn turn(&self) -> u32 {
        self.wire().turn
    }

    /// Number of failed attempts at this stage so far.
    #[must_use]
    pub fn attempts(&self) -> u32 {
        self.link.map_or(self.wire().attempts, |_| 0)
    }

    /// Number of times that this stage has deferred the message.
    #[must_use]
    pub fn deferrals(&self) -> u32 {
        self.link.map_or(self.wire().deferrals, |_| 0)
    }

    /// What the last deferral in this stage left ([`Outcome::defer`]); empty where there was none.
    #[must_use]
    pub fn defer_state(&self) -> &Bytes {
        static NONE: Bytes = Bytes::new();
        self.link.map_or(&self.wire().defer_state, |_| &NONE)
    }

    /// Identity of the message, as its producer chose it. A redrive at the tail has a new id, so deduplicate side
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

    /// Value of a header.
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

    /// Time in which the worker must report, counted from the sending of the assignment or its last extension. The
    /// stages of one chain share it.
    #[must_use]
    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.wire().lease_ms.into())
    }

    /// Restarts the lease, and the time for which the worker extends it by itself ([`WorkerBuilder::extend_max`]):
    /// for a handler that takes longer, and knows that it gets on.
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

/// Extends the lease of one assignment. It has no effect once the assignment is reported.
#[derive(Clone)]
pub struct Extender {
    frame: Arc<Frame>,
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

/// Assignments whose lease is to be extended.
#[derive(Default)]
struct Extensions {
    wanted: Mutex<BTreeSet<u64>>,
    arrived: Notify,
}

impl Extensions {
    /// Has the lease of an assignment extended, unless that is reported by then.
    fn request(&self, token: u64) {
        self.wanted
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(token);
        self.arrived.notify_one();
    }
}

/// Work in progress.
type Working = BoxFuture<'static, Outcome>;

/// A stage's handler.
enum Handler {
    /// Polled by the worker's task.
    Future(Box<dyn Fn(Assignment) -> Working + Send + Sync>),
    /// Called on the worker's task.
    Call(Box<dyn Fn(Assignment) -> Outcome + Send + Sync>),
}

struct Stage {
    name: String,
    handler: Handler,
}

/// Settings of a [`Worker`].
pub struct WorkerBuilder {
    cluster: Cluster,
    name: String,
    interface_prefix: String,
    stages: Vec<Stage>,
    concurrency: u32,
    batch: u32,
    extend_max: Duration,
    drain_max: Duration,
}

impl Cluster {
    /// Creates a worker, to be given its stages.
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
    /// Sets the name under which people see the worker.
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

    /// Works on a stage. The handler's futures run on the worker's own task, many at once; long computations belong in
    /// [`WorkerBuilder::stage_spawned`], since no lease is extended while they block that task. A handler that panics
    /// counts as a retry.
    #[must_use]
    pub fn stage<H, F>(self, name: impl Into<String>, handler: H) -> Self
    where
        H: Fn(Assignment) -> F + Send + Sync + 'static,
        F: Future<Output = Outcome> + Send + 'static,
    {
        let handler = Arc::new(handler);
        let work = move |assignment| -> Working {
            let handler = Arc::clone(&handler);
            // The call is inside, too: it may panic before there is a future.
            let work = AssertUnwindSafe(async move { handler(assignment).await }).catch_unwind();
            Box::pin(work.map(|result| result.unwrap_or_else(|_| Outcome::panicked())))
        };
        self.with_stage(name, Handler::Future(Box::new(work)))
    }

    /// Like [`WorkerBuilder::stage`], with a task of its own for each assignment, on any of the runtime's threads. Such work
    /// may take long, so that it is spread evenly: others get many assignments at once, where there are many.
    #[must_use]
    pub fn stage_spawned<H, F>(mut self, name: impl Into<String>, handler: H) -> Self
    where
        H: Fn(Assignment) -> F + Send + Sync + 'static,
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.batch = 1;
        let handler = Arc::new(handler);
        let work = move |assignment| -> Working {
            let handler = Arc::clone(&handler);
            let mut task = AbortOnDrop(tokio::spawn(async move { handler(assignment).await }));
            Box::pin(async move {
                let result = poll_fn(|context| Pin::new(&mut task.0).poll(context)).await;
                result.unwrap_or_else(|_| Outcome::panicked())
            })
        };
        self.with_stage(name, Handler::Future(Box::new(work)))
    }

    /// Works on a stage with a plain function, called on the worker's task: the cheapest way, for functions that
    /// neither wait nor compute for long.
    #[must_use]
    pub fn stage_sync<H>(self, name: impl Into<String>, handler: H) -> Self
    where
        H: Fn(Assignment) -> Outcome + Send + Sync + 'static,
    {
        let work = move |assignment| {
            catch_unwind(AssertUnwindSafe(|| handler(assignment)))
                .unwrap_or_else(|_| Outcome::panicked())
        };
        self.with_stage(name, Handler::Call(Box::new(work)))
    }

    /// Sets the number of assignments it holds at once: its credits. Default 64; some thousands suit handlers that take
    /// microseconds.
    #[must_use]
    pub fn concurrency(mut self, concurrency: u32) -> Self {
        self.concurrency = concurrency;
        self
    }

    /// Limits the time for which the worker extends the lease of an assignment while its handler runs. Default 10 min.
    ///
    /// A handler that takes longer is dropped, and the attempt counts as failed, so that one which hangs does not hold
    /// up the interface for ever. The time begins again whenever the handler extends the lease itself
    /// ([`Assignment::extend`]). A stage's `work_ms_max` may end it earlier. With zero nothing is dropped, and a lease
    /// ends unless the handler extends it.
    #[must_use]
    pub fn extend_max(mut self, time: Duration) -> Self {
        self.extend_max = time;
        self
    }

    /// Limits the time in which the last reports may look for a leader when the worker leaves. Default 30 s.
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

    /// Works until `shutdown` resolves, then drains.
    ///
    /// # Errors
    /// A setting is invalid, the cluster refuses the worker, or its last reports found no leader.
    pub async fn run_until(self, shutdown: impl Future) -> Result<(), WorkError> {
        let mut worker = self.start()?;
        tokio::select! {
            biased;
            ended = worker.ended() => return ended,
            _ = shutdown => {}
        }
        worker.drain().await
    }

    fn with_stage(mut self, name: impl Into<String>, handler: Handler) -> Self {
        self.stages.push(Stage {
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

/// A running worker. Dropping it ends its work at once; the assignments it holds then count as lost.
#[derive(Debug)]
pub struct Worker {
    drainer: Drainer,
    task: JoinHandle<Result<(), WorkError>>,
    /// Result of the task, once it has ended.
    result: Option<Result<(), WorkError>>,
    stats: Arc<Counters>,
}

impl Worker {
    /// Takes no more work, finishes and reports the assignments in hand, and leaves.
    ///
    /// # Errors
    /// The cluster refused the worker, or its last reports found no leader.
    pub async fn drain(mut self) -> Result<(), WorkError> {
        self.drainer.drain();
        self.ended().await
    }

    /// Waits until the worker has stopped because it was drained through its [`Drainer`], or refused.
    ///
    /// # Errors
    /// See [`Worker::drain`].
    pub async fn ended(&mut self) -> Result<(), WorkError> {
        if self.result.is_none() {
            self.result = Some((&mut self.task).await.unwrap_or(Err(WorkError::Aborted)));
        }
        self.result.clone().unwrap_or(Ok(()))
    }

    /// Creates a handle that can start the drain from elsewhere.
    #[must_use]
    pub fn drainer(&self) -> Drainer {
        self.drainer.clone()
    }

    /// Counts of the worker so far.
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

/// Starts a worker's drain.
#[derive(Clone, Debug)]
pub struct Drainer {
    drain: Arc<watch::Sender<bool>>,
}

impl Drainer {
    /// Makes the worker take no more work, finish and report the assignments in hand, and leave.
    pub fn drain(&self) {
        self.drain.send_replace(true);
    }
}

/// Counts of a worker. Each stage of a chain counts as an assignment, and its outcome as a report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkerStats {
    /// Assignments taken.
    pub assigned: u64,
    /// Reports recorded.
    pub recorded: u64,
    /// Reports that came too late and changed nothing, and outcomes of chained stages that were not recorded.
    pub stale: u64,
    /// Reports refused for another reason.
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
