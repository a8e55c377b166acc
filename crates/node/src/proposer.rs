//! The proposer batches commands into numbered Raft log entries. Every change of the state goes through it.
//!
//! Two queues feed one task. Urgent commands (reports, answers, grants, losses, administration) go before ingest,
//! because they finish work while ingest adds more. Commands accumulate while earlier entries are in flight, that is,
//! submitted to consensus but not yet applied. An idle proposer submits a proposal at once.
//!
//! A *run* is a series of entries that one leader numbers consecutively, as (term, run, n). When an entry fails or its
//! outcome is unknown, the proposer begins a new run, and every ingest stream of the old run ends. This keeps a
//! producer's later messages from overtaking the lost ones.
//!
//! For example, entries n = 4, 5 and 6 of a run are in flight, and consensus refuses 5 but appends 6. The state machine
//! executes no ingest of entry 6, because 6 does not follow 4. The proposer starts the next run at n = 1, and fails the
//! old run's queued ingest with `RunEnded`. The producers reconnect and resend their messages in order.

mod alarm;
mod clock;
mod leadership;
mod pace;
mod tag;
mod task;
#[cfg(test)]
mod tests;
mod wall_steps;

pub use clock::ClusterClock;
pub use leadership::{LeadershipStatus, QuorumAge, QuorumLease, RunId};
pub use tag::{Period, Tag};
pub use task::{LeaderId, LoopsLink, ProposerTask, Replicate, SubmitError, Submitted};
pub(crate) use wall_steps::WallTimes;

use crate::level::ClusterLevel;
use crate::metrics::Metrics;
use crate::resources::admission::AdmissionPermit;
use ordo_core::{
    Command, Decision, Edit, FeatureLevel, Outcome, RedriveDeadLetter, RepairPart, RepairStep,
    Reply, Resolve, ResolveKey, WallTime,
};
use ordo_wire::lease::BootClock;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use tokio::sync::{mpsc, oneshot, watch};
use wall_steps::WallSteps;

/// Returns milliseconds since 1970; simulations bring their own clock.
pub type WallClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Result of a proposal: one reply per command, in order.
pub type Proposed = Result<Vec<Reply>, ProposeError>;

/// Error that left a proposal without replies.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was sent: another node leads, or none.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader's public address, where known.
        leader: Option<String>,
    },
    /// Nothing was sent: the run that the ingest stream belongs to has ended.
    #[error("the run that this stream belongs to has ended")]
    RunEnded,
    /// Nothing was sent: too much is waiting already.
    #[error("{bytes} bytes wait to be proposed, which is more than {limit}")]
    Full {
        /// Bytes that are waiting.
        bytes: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// Nothing was sent: the node is stopping.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// It was sent, but it is unknown if it will stay in the log.
    #[error("it is not known whether the change was made")]
    OutcomeUnknown,
}

/// The queue that a proposal waits in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Goes before ingest.
    Urgent,
    /// Ingest of a stream that belongs to this run: it is proposed in that run or not at all.
    Ingest(RunId),
}

/// Recipient of a proposal's result.
pub(crate) enum Listener {
    /// The caller, who may have left since. The capacity reserved for the messages is kept until there is an answer.
    Caller(oneshot::Sender<Proposed>, Vec<AdmissionPermit>),
    /// The leader's loops (the dispatcher and the releaser in `leader.rs`), which identify the proposal by its tag.
    Loops(Tag),
}

/// Commands that go into one entry together.
pub(crate) struct Proposal {
    pub(crate) commands: Vec<Command>,
    pub(crate) bytes: usize,
    pub(crate) class: Class,
    pub(crate) listener: Listener,
}

/// Future of a proposal's replies.
pub struct Pending(oneshot::Receiver<Proposed>);

impl Future for Pending {
    type Output = Proposed;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Proposed> {
        // The task drops a listener only when it ends with entries on their way.
        Pin::new(&mut self.0)
            .poll(context)
            .map(|result| result.unwrap_or(Err(ProposeError::OutcomeUnknown)))
    }
}

/// The handle that services and loops propose through. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    shared: Arc<SharedProposer>,
}

pub(crate) struct SharedProposer {
    urgent: mpsc::UnboundedSender<Proposal>,
    ingest: mpsc::UnboundedSender<Proposal>,
    /// Bytes of ingest that wait in the queue; the task counts those on their way.
    pub(crate) ingest_bytes: AtomicUsize,
    ingest_bytes_max: usize,
    pub(crate) leadership: watch::Sender<LeadershipStatus>,
    pub(crate) clock: ClusterClock,
    pub(crate) quorum: QuorumLease,
    pub(crate) level: Arc<ClusterLevel>,
    pub(crate) period_runs: AtomicBool,
    /// True if a quorum still follows this leader, but a saturated network link delays its acknowledgments.
    is_link_full: AtomicBool,
    /// The last log index that this node has applied.
    applied_index: AtomicU64,
    pub(crate) wall: WallClock,
    wall_steps: Mutex<WallSteps>,
    pub(crate) metrics: Arc<Metrics>,
}

impl SharedProposer {
    fn wall_steps(&self) -> MutexGuard<'_, WallSteps> {
        let steps = self.wall_steps.lock();
        steps.unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the wall clock for an entry.
    fn wall_time(&self) -> WallTime {
        WallTime(self.wall_steps().read(&*self.wall))
    }
}

impl Proposer {
    /// Creates a proposer and the task that does its work. Until [`ProposerTask::run`] runs, proposals wait.
    ///
    /// `ingest_bytes_max` bounds the ingest that waits, in bytes; `boot` tells when the machine was suspended.
    #[must_use]
    pub fn new(
        ingest_bytes_max: usize,
        wall: WallClock,
        boot: BootClock,
        level: Arc<ClusterLevel>,
        metrics: Arc<Metrics>,
    ) -> (Self, ProposerTask) {
        let (urgent, urgent_rx) = mpsc::unbounded_channel();
        let (ingest, ingest_rx) = mpsc::unbounded_channel();
        let shared = Arc::new(SharedProposer {
            urgent,
            ingest,
            ingest_bytes: AtomicUsize::new(0),
            ingest_bytes_max,
            leadership: watch::Sender::new(LeadershipStatus::Following),
            clock: ClusterClock::default(),
            quorum: QuorumLease::new(boot),
            level,
            period_runs: AtomicBool::new(false),
            is_link_full: AtomicBool::new(false),
            applied_index: AtomicU64::new(0),
            wall,
            wall_steps: Mutex::default(),
            metrics,
        });
        let task = ProposerTask::new(Arc::clone(&shared), urgent_rx, ingest_rx);
        (Self { shared }, task)
    }

    /// Proposes `commands`, which go into one entry together, before any ingest.
    #[must_use]
    pub fn propose(&self, commands: Vec<Command>) -> Pending {
        let (sender, receiver) = oneshot::channel();
        self.urgent(commands, Listener::Caller(sender, Vec::new()));
        Pending(receiver)
    }

    /// Proposes ingest from a stream that belongs to `run`. The proposal fails if that run ends before it is submitted.
    /// The proposer holds `permits` until the proposal has a result, even if the caller has stopped waiting.
    ///
    /// # Errors
    /// Returns [`ProposeError::Full`] if the queue is over its limit. This error is returned directly and not through
    /// the future, so that the stream can end before it reads a later frame, which would overtake the refused one.
    pub fn propose_ingest(
        &self,
        commands: Vec<Command>,
        permits: Vec<AdmissionPermit>,
        run: RunId,
    ) -> Result<Pending, ProposeError> {
        let (sender, receiver) = oneshot::channel();
        let listener = Listener::Caller(sender, permits);
        let proposal = Proposal::new(commands, Class::Ingest(run), listener);
        let waiting_bytes = &self.shared.ingest_bytes;
        let bytes = proposal.bytes;
        let waiting = waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        let limit = self.shared.ingest_bytes_max;
        if waiting > limit {
            waiting_bytes.fetch_sub(bytes, Ordering::Relaxed);
            return Err(ProposeError::Full {
                bytes: waiting,
                limit,
            });
        }
        send(&self.shared.ingest, proposal);
        Ok(Pending(receiver))
    }

    /// Proposes and waits.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose_one(&self, command: Command) -> Result<Reply, ProposeError> {
        self.propose_with(command, Vec::new()).await
    }

    /// Proposes one urgent command and waits for its reply. The proposer holds `permits` until the proposal has a
    /// result, even if the caller has stopped waiting.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose_with(
        &self,
        command: Command,
        permits: Vec<AdmissionPermit>,
    ) -> Result<Reply, ProposeError> {
        let (sender, receiver) = oneshot::channel();
        self.urgent(vec![command], Listener::Caller(sender, permits));
        let replies = Pending(receiver).await?;
        replies
            .into_iter()
            .next()
            .ok_or(ProposeError::OutcomeUnknown)
    }

    /// Proposes on behalf of the leader's loops; the result goes to them as
    /// [`Event::Proposed`](crate::leader::Event::Proposed).
    pub(crate) fn propose_for_loops(&self, commands: Vec<Command>, tag: Tag) {
        self.urgent(commands, Listener::Loops(tag));
    }

    fn urgent(&self, commands: Vec<Command>, listener: Listener) {
        send(
            &self.shared.urgent,
            Proposal::new(commands, Class::Urgent, listener),
        );
    }

    /// Watches whether this node leads, and in which run.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<LeadershipStatus> {
        self.shared.leadership.subscribe()
    }

    /// The run, while this node leads and streams may open.
    #[must_use]
    pub fn run(&self) -> Option<RunId> {
        self.shared.leadership.borrow().run()
    }

    /// The cluster's time.
    #[must_use]
    pub fn clock(&self) -> &ClusterClock {
        &self.shared.clock
    }

    /// Notes the feature level of this node's state, with which entries are stamped.
    pub(crate) fn level_applied(&self, level: FeatureLevel) {
        self.shared.level.applied(level);
        let gauges = &self.shared.metrics.raft;
        gauges.feature_level.set(level.0.into());
    }

    /// Notes how far this node has applied the log.
    pub(crate) fn index_applied(&self, index: u64) {
        self.shared.applied_index.store(index, Ordering::Relaxed);
    }

    /// The last applied log index, by which streams record when a try begins.
    pub(crate) fn applied_index(&self) -> u64 {
        self.shared.applied_index.load(Ordering::Relaxed)
    }

    /// While this is set, a lapsed lease closes no streams: their clients would send everything again over the same link.
    pub(crate) fn set_link_full(&self, is_full: bool) {
        self.shared.is_link_full.store(is_full, Ordering::Relaxed);
    }

    /// Returns true if a quorum acknowledged this leader so recently that its quorum lease is valid.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        self.shared.quorum.is_valid()
    }

    /// Sets whether the leader's loops are waiting for a deadline in cluster time, such as the end of a failure hold.
    /// While they are, an idle proposer writes empty entries, so that the next leader knows how much time has passed.
    pub(crate) fn set_period_runs(&self, runs: bool) {
        self.shared.period_runs.store(runs, Ordering::Relaxed);
    }

    /// The wall clock, in milliseconds since 1970.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        (self.shared.wall)()
    }

    /// Returns the current wall time, and a mapping that corrects the wall times recorded in the state for later jumps
    /// of the wall clock. Only a leader tracks such jumps; on other nodes the mapping changes nothing.
    pub(crate) fn wall_times(&self) -> (WallTime, WallTimes) {
        if self.run().is_none() {
            return (WallTime(self.wall_ms()), WallTimes::default());
        }
        let follows_back = self.shared.level.get() >= FeatureLevel::V4;
        let mut steps = self.shared.wall_steps();
        let now = WallTime(steps.read(&*self.shared.wall));
        (now, steps.times(follows_back))
    }
}

impl Proposal {
    fn new(commands: Vec<Command>, class: Class, listener: Listener) -> Self {
        debug_assert!(
            !commands.is_empty(),
            "an entry without commands is the task's own affair"
        );
        let bytes = commands.iter().map(encoded_bytes).sum();
        Self {
            commands,
            bytes,
            class,
            listener,
        }
    }
}

fn send(queue: &mpsc::UnboundedSender<Proposal>, proposal: Proposal) {
    if let Err(unsent) = queue.send(proposal) {
        unsent.0.listener.notify_error(ProposeError::ShuttingDown);
    }
}

impl Listener {
    /// Reports an error to a caller. The loops get none here: they only expect results of proposals that the task took.
    fn notify_error(self, error: ProposeError) {
        if let Self::Caller(sender, permits) = self {
            notify_caller(sender, permits, Err(error));
        }
    }
}

/// Capacity is released first, so that a caller who receives the result can reserve it again.
fn notify_caller(
    sender: oneshot::Sender<Proposed>,
    permits: Vec<AdmissionPermit>,
    result: Proposed,
) {
    drop(permits);
    // The caller may have left.
    let _ = sender.send(result);
}

/// Approximate size of a command in an entry, in bytes.
fn encoded_bytes(command: &Command) -> usize {
    const FIXED: usize = 64;
    FIXED
        + match command {
            Command::Ingest(ingest) => ingest.payload.len() + headers_bytes(&ingest.headers),
            Command::Report(report) => {
                report.chain.len() * FIXED + report.outcomes().map(outcome_bytes).sum::<usize>()
            }
            Command::Loss(loss) => loss.reason.len(),
            Command::ForgetIds(forget) => size_of_val(forget.ids.as_slice()),
            Command::Resolve(Resolve {
                decision: Decision::Edit(edit),
                ..
            })
            | Command::ResolveKey(ResolveKey {
                decision: Decision::Edit(edit),
                ..
            }) => edit_bytes(edit),
            Command::RedriveDeadLetter(RedriveDeadLetter {
                edit: Some(edit), ..
            }) => edit_bytes(edit),
            Command::AddItems(add) => {
                let items = add.items.iter();
                items
                    .map(|item| FIXED + item.key.len() + item.payload.len())
                    .sum()
            }
            Command::FinishOrder(order) => order.payload.len() + headers_bytes(&order.headers),
            Command::RedriveDeadLetters(redrive) => redrive.keys.len() * FIXED,
            Command::DiscardDeadLetters(discard) => discard.keys.len() * FIXED,
            Command::Operate(operated) => {
                operated.actor.len() + operated.why.len() + encoded_bytes(&operated.command)
            }
            Command::Resend(resend) => resend.messages.len() * 2 * FIXED,
            Command::Reprocess(reprocess) => reprocess
                .messages
                .iter()
                .map(|(_, edit)| 2 * FIXED + edit_bytes(edit))
                .sum(),
            Command::ManageRepair(command) => match &command.step {
                RepairStep::Store { request, .. } => FIXED + request.len(),
                RepairStep::Checked(_, verdict) => FIXED + verdict.differences.len(),
                RepairStep::Postpone(_) | RepairStep::Abandon(_) | RepairStep::Accept(_) => FIXED,
            },
            Command::RepairMessages(repair) => {
                if let RepairPart::Begin(request) = &repair.part {
                    return FIXED + request.len();
                }
                let edits = repair
                    .changes
                    .iter()
                    .filter_map(|(_, change)| change.edit());
                repair.changes.len() * 2 * FIXED + edits.map(edit_bytes).sum::<usize>()
            }
            _ => FIXED,
        }
}

fn edit_bytes(edit: &Edit) -> usize {
    edit.payload.len() + headers_bytes(&edit.headers)
}

/// Approximate size of what an outcome carries, in bytes.
fn outcome_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Complete {
            payload, headers, ..
        } => payload.as_ref().map_or(0, bytes::Bytes::len) + headers_bytes(headers),
        Outcome::Retry { reason, .. }
        | Outcome::Reject { reason }
        | Outcome::Filter { reason }
        | Outcome::Unavailable { reason, .. } => reason.len(),
        Outcome::Defer { state, .. } => state.len(),
    }
}

/// Approximate size of headers in an entry, in bytes.
pub(crate) fn headers_bytes(headers: &[ordo_core::Header]) -> usize {
    headers
        .iter()
        .map(|h| h.name.len() + h.value.len() + 6)
        .sum()
}
