//! Decides whether the loss of an assignment counts against its message.
//!
//! A worker that a message has crashed, and a worker whose network drops large packets, look the same at first. The
//! evidence comes seconds later, if the same process reconnects without the assignment. Waiting for that evidence would
//! delay the recovery from every crash, so only the loss that would fail a message waits. An earlier loss is recorded
//! at once, and is *refunded* if the evidence comes: the message's next loss is then not counted. The losses of a
//! process that has recently missed an assignment are not counted either. A process crashes only once, so this allows
//! no crash loop.
//!
//! All of this is in the leader's memory. A new leader knows of no refunds, but still waits before a loss that would
//! fail a message.

use super::dispatcher::{Dispatcher, PendingLoss, current_turn, locate_message};
use super::frames::{HeldAssignment, WorkerId};
use super::now::Now;
use super::workers::AssignmentRecord;
use crate::ids::{MessageRef, SessionId};
use crate::log_throttle::LogThrottle;
use ordo_core::{ClusterTime, StageNumber, State, Turn};
use std::collections::{BTreeMap, VecDeque};

/// How long the leader waits for a worker to reconnect before recording a loss that would fail the message.
pub(super) const LAST_LOSS_WAIT_MS: u64 = 10_000;
/// If a lease expires on an open stream, a loss that would fail the message also waits until the assignment is this
/// old. A client library's pings take up to 30 s to detect a stalled connection.
pub(super) const STALL_NOTICED_MS: u64 = 35_000;
/// How long a worker's losses are excused after an assignment has failed to arrive there.
pub(super) const BAD_LINK_MS: u64 = 120_000;
/// Maximum number of losses that are remembered for refunds.
const REMEMBERED_MAX: usize = 65_536;

/// Recent losses of assignments that may never have reached their workers.
#[derive(Debug, Default)]
pub(super) struct RecentLosses {
    /// For each worker, the lost assignments that may or may not have arrived. The value is the stage if the loss was
    /// counted against the message, and `None` otherwise.
    in_doubt: BTreeMap<WorkerId, BTreeMap<(MessageRef, Turn), Option<StageNumber>>>,
    /// Losses that were counted although the assignment never arrived, each with its stage. Each excuses one later loss
    /// of the message in that stage.
    refunds: BTreeMap<(MessageRef, Turn), StageNumber>,
    oldest_first: VecDeque<(WorkerId, MessageRef, Turn)>,
    full_log: LogThrottle,
    missed_log: LogThrottle,
}

impl RecentLosses {
    fn add(&mut self, message: MessageRef, held: &AssignmentRecord, is_charged: bool) {
        if self.oldest_first.len() == REMEMBERED_MAX
            && let Some((worker, message, turn)) = self.oldest_first.pop_front()
        {
            self.confirm_loss(worker, message, turn);
            self.refunds.remove(&(message, turn));
            if self.full_log.may_log() {
                tracing::info!("only the last {REMEMBERED_MAX} losses can be refunded");
            }
        }
        self.oldest_first
            .push_back((held.worker, message, held.turn));
        let of_worker = self.in_doubt.entry(held.worker).or_default();
        of_worker.insert((message, held.turn), is_charged.then_some(held.stage));
    }

    /// Stops tracking a loss as possibly miscounted, as when a late report proves that the assignment arrived.
    pub(super) fn confirm_loss(&mut self, worker: WorkerId, message: MessageRef, turn: Turn) {
        if let Some(of_worker) = self.in_doubt.get_mut(&worker) {
            of_worker.remove(&(message, turn));
            if of_worker.is_empty() {
                self.in_doubt.remove(&worker);
            }
        }
    }

    /// Consumes a refund: a wrongly counted loss from an earlier turn, which excuses this loss. Returns false if the
    /// message has none in this stage.
    fn take_refund(&mut self, message: MessageRef, held: &AssignmentRecord) -> bool {
        let mut earlier = self.refunds.range((message, Turn(0))..(message, held.turn));
        let found = earlier.find_map(|(key, stage)| (*stage == held.stage).then_some(*key));
        found.and_then(|key| self.refunds.remove(&key)).is_some()
    }
}

impl Dispatcher {
    /// Queues the loss of an assignment for proposal, and decides whether the loss is excused. If the loss would fail
    /// the message and must first wait for the worker to reconnect, returns the end of that wait instead.
    pub(super) fn record_loss(
        &mut self,
        state: &State,
        message: MessageRef,
        mut reason: String,
        timed_out: bool,
        now: Now,
    ) -> Option<ClusterTime> {
        let held = self
            .assignments
            .get_mut(&message)
            .filter(|held| !held.losing)?;
        if current_turn(state, message) != Some(held.turn) {
            self.free_assignment(message);
            return None;
        }
        let worker = self.workers.get(&held.session)?;
        let is_in_doubt = held.extensions == 0 && !worker.excused;
        let is_last = is_last_loss(state, message);
        let mut excused = worker.excused;
        let mut is_charged = !excused && !held.chain;
        if is_charged && is_in_doubt && now.cluster < worker.bad_link_until {
            reason += "; not counted, because assignments do not reach this worker";
            excused = true;
            is_charged = false;
        } else if is_charged && self.recent_losses.take_refund(message, held) {
            reason += "; not counted, in place of an earlier assignment that never arrived";
            excused = true;
        } else if is_charged && is_in_doubt && is_last {
            let until = schedule_last_loss(held, timed_out, now);
            if now.cluster < until {
                return Some(until);
            }
        }
        held.losing = true;
        if is_in_doubt {
            self.recent_losses.add(message, held, is_charged);
        }
        self.losses.push(PendingLoss {
            message,
            stage: held.stage,
            turn: held.turn,
            reason,
            timed_out,
            excused,
            chain: held.chain,
            prefix_bytes: u8::try_from(worker.prefix.len()).unwrap_or(0),
        });
        None
    }

    /// Finds the assignments that never reached a worker that has just reconnected, and for each one already counted as
    /// a loss, excuses a later loss of that message. An assignment was missed if it was never extended, was recently
    /// lost or is `left` over from the previous stream, and is not among the `holds` in the worker's hello.
    pub(super) fn note_missed(
        &mut self,
        state: &State,
        session: SessionId,
        holds: &[HeldAssignment],
        left: &[(MessageRef, AssignmentRecord)],
        now: Now,
    ) {
        let Some(worker) = self.workers.get_mut(&session) else {
            return;
        };
        let recent = &mut self.recent_losses;
        let mut missed = recent.in_doubt.remove(&worker.id).unwrap_or_default();
        for (message, held) in left {
            if held.extensions == 0 && current_turn(state, *message) == Some(held.turn) {
                missed.entry((*message, held.turn)).or_default();
            }
        }
        for hold in holds {
            missed.remove(&(hold.message, hold.turn));
        }
        if missed.is_empty() {
            return;
        }
        // It is normal for assignments to miss a worker once when its connection breaks, so warn only if that happens
        // again.
        if now.cluster < worker.bad_link_until && recent.missed_log.may_log() {
            tracing::warn!(
                worker = ?worker.name,
                "assignments do not reach a worker; check whether its network loses large packets (MTU)"
            );
        }
        worker.bad_link_until = now.cluster.after_ms(BAD_LINK_MS);
        let charged = missed
            .into_iter()
            .filter_map(|(key, stage)| Some((key, stage?)));
        recent.refunds.extend(charged);
    }
}

/// Returns true if one more counted loss would fail `message` in its current stage.
fn is_last_loss(state: &State, message: MessageRef) -> bool {
    locate_message(state, message)
        .is_some_and(|(_, slot, stage)| u32::from(slot.losses) + 1 >= stage.max_losses)
}

/// Returns the time until which a loss that would fail the message waits for the worker to reconnect. The first call
/// stores that time in `held`, so later calls do not prolong the wait.
fn schedule_last_loss(held: &mut AssignmentRecord, timed_out: bool, now: Now) -> ClusterTime {
    let mut wait_ms = LAST_LOSS_WAIT_MS;
    if timed_out {
        let age_ms = (now.instant - held.since).as_millis() as u64;
        wait_ms = wait_ms.max(STALL_NOTICED_MS.saturating_sub(age_ms));
    }
    let until = now.cluster.after_ms(wait_ms);
    *held.loss_waits_until.get_or_insert(until)
}
