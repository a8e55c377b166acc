//! The proposer batches commands into numbered Raft log entries. Every change of the state goes through it.
//!
//! Two queues feed one task. Urgent commands (reports, answers, grants, losses, administration) go before ingest,
//! because they finish work while ingest adds more; `ingest_gate.rs` extends that rule to entries in flight. Commands
//! accumulate while earlier entries are in flight, that is, submitted to consensus but not yet applied. An idle proposer
//! submits a proposal at once.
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
mod ingest_gate;
mod leadership;
mod pace;
mod tag;
mod task;
#[cfg(test)]
mod tests;
mod wall_steps;

pub use clock::ClusterClock;
pub use leadership::{LeadershipStatus, QuorumAge, QuorumLease, RunId};
pub use tag::{ProposalTag, TimedHold};
pub use task::{LeaderId, LoopsLink, ProposerTask, Replicate, SubmitError, SubmittedEntry};
pub(crate) use wall_steps::WallTimes;

use crate::level::ClusterLevel;
use crate::metrics::Metrics;
use crate::resources::admission::AdmissionPermit;
use ordo_core::{
    Command, Decision, Edit, FeatureLevel, Outcome, RedriveDeadLetter, RepairPart, RepairStep,
    Reply, Resolve, ResolveKey, WallTime,
};
use ordo_wire::lease::BootClock;
use parking_lot::{Mutex, MutexGuard};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use tokio::sync::{mpsc, oneshot, watch};
use wall_steps::WallSteps;

/// A source of wall-clock time, in milliseconds since 1970. Simulations inject their own.
pub type WallClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Result of a proposal: one reply per command, in order.
pub type ProposalResult = Result<Vec<Reply>, ProposeError>;

/// Why a proposal got no replies.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was submitted, because this node is not the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader's public address, if known.
        leader: Option<String>,
    },
    /// Nothing was submitted, because the run (series of consecutively numbered log entries) that the ingest stream
    /// belongs to has ended.
    #[error("the run that this stream belongs to has ended")]
    RunEnded,
    /// Nothing was submitted, because the ingest queue is over its limit.
    #[error("{bytes} bytes wait to be proposed, which is more than {limit}")]
    Full {
        /// Bytes of ingest that are already queued.
        bytes: usize,
        /// The queue's limit, in bytes.
        limit: usize,
    },
    /// Nothing was submitted, because the node is shutting down.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// The proposal was submitted, but may or may not be committed.
    #[error("it is not known whether the change was made")]
    OutcomeUnknown,
}

/// The queue that a proposal waits in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposalClass {
    /// Submitted before any queued ingest.
    Urgent,
    /// Ingest from a stream that belongs to this run (series of consecutively numbered log entries). The proposal is
    /// submitted in that run or not at all.
    Ingest(RunId),
}

/// Recipient of a proposal's result.
pub(crate) enum Listener {
    /// A caller, which may have stopped waiting. The permits keep the messages' capacity reserved until the proposal
    /// has a result.
    Caller(oneshot::Sender<ProposalResult>, Vec<AdmissionPermit>),
    /// The leader's loops (the dispatcher and the releaser in `leader.rs`), which identify the proposal by its tag.
    Loops(ProposalTag),
}

/// Commands that must go into the same log entry.
pub(crate) struct Proposal {
    pub(crate) commands: Vec<Command>,
    pub(crate) bytes: usize,
    pub(crate) class: ProposalClass,
    pub(crate) listener: Listener,
}

/// A future that resolves to a proposal's replies.
pub struct PendingProposal(oneshot::Receiver<ProposalResult>);

impl Future for PendingProposal {
    type Output = ProposalResult;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<ProposalResult> {
        // The task drops a sender only if it ends while entries are in flight, whose outcome is then unknown.
        Pin::new(&mut self.0)
            .poll(context)
            .map(|result| result.unwrap_or(Err(ProposeError::OutcomeUnknown)))
    }
}

/// The handle through which the services and the leader's tasks propose commands. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    shared: Arc<SharedProposer>,
}

pub(crate) struct SharedProposer {
    urgent: mpsc::UnboundedSender<Proposal>,
    ingest: mpsc::UnboundedSender<Proposal>,
    /// Bytes of ingest that are queued and not yet submitted. The task counts the bytes in flight separately.
    pub(crate) ingest_bytes: AtomicUsize,
    ingest_bytes_max: usize,
    pub(crate) leadership: watch::Sender<LeadershipStatus>,
    pub(crate) clock: ClusterClock,
    pub(crate) quorum: QuorumLease,
    pub(crate) level: Arc<ClusterLevel>,
    pub(crate) needs_cluster_time: AtomicBool,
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
        self.wall_steps.lock()
    }

    /// Reads the wall clock to timestamp an entry, and records whether the clock has stepped.
    fn wall_time(&self) -> WallTime {
        WallTime(self.wall_steps().read(&*self.wall))
    }
}

impl Proposer {
    /// Creates a proposer and the task that does its work. Proposals stay queued until [`ProposerTask::run`] is called.
    ///
    /// `ingest_bytes_max` limits the queued ingest, in bytes. `boot` detects suspensions of the machine.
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
            needs_cluster_time: AtomicBool::new(false),
            is_link_full: AtomicBool::new(false),
            applied_index: AtomicU64::new(0),
            wall,
            wall_steps: Mutex::default(),
            metrics,
        });
        let task = ProposerTask::new(Arc::clone(&shared), urgent_rx, ingest_rx);
        (Self { shared }, task)
    }

    /// Proposes `commands` as urgent: they go into one entry together, ahead of any queued ingest.
    #[must_use]
    pub fn propose(&self, commands: Vec<Command>) -> PendingProposal {
        let (sender, receiver) = oneshot::channel();
        self.urgent(commands, Listener::Caller(sender, Vec::new()));
        PendingProposal(receiver)
    }

    /// Proposes ingest from a stream that belongs to `run`, a series of consecutively numbered log entries. The
    /// proposal fails if that run ends before it is submitted. The proposer holds `permits` until the proposal has a
    /// result, even if the caller has stopped waiting.
    ///
    /// # Errors
    /// Returns [`ProposeError::Full`] if the queue is over its limit. This error is returned directly and not through
    /// the future, so that the stream can end before it reads a later frame, which would overtake the refused one.
    pub fn propose_ingest(
        &self,
        commands: Vec<Command>,
        permits: Vec<AdmissionPermit>,
        run: RunId,
    ) -> Result<PendingProposal, ProposeError> {
        let (sender, receiver) = oneshot::channel();
        let listener = Listener::Caller(sender, permits);
        let proposal = Proposal::new(commands, ProposalClass::Ingest(run), listener);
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
        Ok(PendingProposal(receiver))
    }

    /// Proposes one urgent command and waits for its reply.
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
        let replies = PendingProposal(receiver).await?;
        replies
            .into_iter()
            .next()
            .ok_or(ProposeError::OutcomeUnknown)
    }

    /// Proposes on behalf of the leader's dispatcher and releaser; the result goes to them as
    /// [`Event::Proposed`](crate::leader::Event::Proposed).
    pub(crate) fn propose_for_loops(&self, commands: Vec<Command>, tag: ProposalTag) {
        self.urgent(commands, Listener::Loops(tag));
    }

    fn urgent(&self, commands: Vec<Command>, listener: Listener) {
        send(
            &self.shared.urgent,
            Proposal::new(commands, ProposalClass::Urgent, listener),
        );
    }

    /// Watches whether this node leads, and in which run (series of consecutively numbered log entries).
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<LeadershipStatus> {
        self.shared.leadership.subscribe()
    }

    /// Returns the current run (series of consecutively numbered log entries); `None` unless this node is the leader
    /// and is open to client streams.
    #[must_use]
    pub fn run(&self) -> Option<RunId> {
        self.shared.leadership.borrow().run()
    }

    /// Returns the clock that counts cluster time.
    #[must_use]
    pub fn clock(&self) -> &ClusterClock {
        &self.shared.clock
    }

    /// Returns the cluster's feature level.
    pub(crate) fn level(&self) -> FeatureLevel {
        self.shared.level.get()
    }

    /// Records the feature level of this node's state. New entries are stamped with that level.
    pub(crate) fn level_applied(&self, level: FeatureLevel) {
        self.shared.level.set_applied(level);
        let gauges = &self.shared.metrics.raft;
        gauges.feature_level.set(level.0.into());
    }

    /// Records the last log index that this node has applied.
    pub(crate) fn index_applied(&self, index: u64) {
        self.shared.applied_index.store(index, Ordering::Relaxed);
    }

    /// Returns the last applied log index. Streams use it to record when a try of a message began.
    pub(crate) fn applied_index(&self) -> u64 {
        self.shared.applied_index.load(Ordering::Relaxed)
    }

    /// Sets whether a saturated network link is delaying the quorum's acknowledgments. While this is set, an expired
    /// quorum lease closes no streams, because their clients would resend everything over the same link.
    pub(crate) fn set_link_full(&self, is_full: bool) {
        self.shared.is_link_full.store(is_full, Ordering::Relaxed);
    }

    /// Returns true if a quorum acknowledged this leader so recently that its quorum lease is valid.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        self.shared.quorum.is_valid()
    }

    /// Sets whether the leader's dispatcher and releaser are waiting for a deadline in cluster time, such as the end of
    /// a failure hold. While they are, an idle proposer writes empty entries, so that the next leader knows how much
    /// time has passed.
    pub(crate) fn set_needs_cluster_time(&self, runs: bool) {
        self.shared
            .needs_cluster_time
            .store(runs, Ordering::Relaxed);
    }

    /// Returns the wall-clock time, in milliseconds since 1970.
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
        let mut steps = self.shared.wall_steps();
        let now = WallTime(steps.read(&*self.shared.wall));
        (now, steps.times())
    }
}

impl Proposal {
    fn new(commands: Vec<Command>, class: ProposalClass, listener: Listener) -> Self {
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
    /// Reports an error to a waiting caller. The leader's dispatcher and releaser are not notified, because they expect
    /// results only for proposals that reached the task.
    fn notify_error(self, error: ProposeError) {
        if let Self::Caller(sender, permits) = self {
            notify_caller(sender, permits, Err(error));
        }
    }
}

/// Sends a proposal's result to its caller. The permits are released first, so that the caller can reserve that
/// capacity again as soon as the result arrives.
fn notify_caller(
    sender: oneshot::Sender<ProposalResult>,
    permits: Vec<AdmissionPermit>,
    result: ProposalResult,
) {
    drop(permits);
    // The caller may have stopped waiting.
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

/// Approximate size of the data in a worker's outcome, in bytes.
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
