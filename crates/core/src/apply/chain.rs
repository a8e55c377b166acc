//! Applies a report that carries the outcomes of several chained stages, and the loss of a chained assignment.
//!
//! Each outcome is applied as if it had been reported alone. The outcomes share one command because each builds on the
//! previous one. As separate commands, a later outcome could be accepted on top of a different run of the earlier stage
//! (guarantee 11).

use super::InterfaceContext;
use super::report::AssignmentRef;
use crate::command::{ChainedOutcome, Outcome};
use crate::ids::WallTime;
use crate::interface::Status;
use crate::mutation::{EventKind, Key, Mutation, Row};
use crate::reply::{Refusal, Reply};

/// Extra context for applying a stage's outcome that was reported as part of a chain.
#[derive(Clone, Copy)]
pub(super) struct ChainContext {
    /// When the stage that produced this outcome finished.
    pub(super) ended_at: WallTime,
    /// Index in `InterfaceContext::mutations` of the first mutation that the chain wrote.
    first_mutation: usize,
}

impl InterfaceContext<'_> {
    /// Applies the first outcome of a chained report, and then the outcomes in `chain`. Stops when an outcome is
    /// refused or is not `complete`, or when the next outcome is not for the message's next chained stage.
    pub(super) fn report_chain(
        &mut self,
        mut assigned: AssignmentRef,
        outcome: &mut Outcome,
        chain: &mut [ChainedOutcome],
    ) -> Result<Reply, Refusal> {
        let now = self.clock.wall_time;
        let first_mutation = self.mutations.len();
        let in_chain = |later_ms: u64| ChainContext {
            ended_at: WallTime(now.0.saturating_sub(later_ms)),
            first_mutation,
        };
        let mut later_ms: u64 = chain.iter().map(|next| u64::from(next.took_ms)).sum();
        let mut completed = outcome.is_complete();
        let first = self.record_outcome(assigned, outcome, Some(in_chain(later_ms)));
        completed &= self.rules.continues_chain(first.is_ok());
        let mut recorded = 0;
        for next in chain {
            let Some(slot) = self.interface.slot(assigned.sequence) else {
                break;
            };
            if !completed
                || next.stage != self.interface.stage_after(slot, assigned.stage)
                || !self.interface.chains_to(next.stage)
            {
                break;
            }
            (assigned.stage, assigned.turn) = (next.stage, slot.turn);
            later_ms -= u64::from(next.took_ms);
            let completes = next.outcome.is_complete();
            let result = self.record_outcome(assigned, &mut next.outcome, Some(in_chain(later_ms)));
            if result.is_err() {
                break;
            }
            completed = completes;
            recorded += 1;
        }
        let slot = self.interface.slot(assigned.sequence);
        if completed && slot.is_some_and(|slot| slot.status == Status::Pending) {
            self.emit_work(assigned.sequence);
        }
        first.map(|()| Reply::Chained { recorded })
    }

    /// Stores the payload that a stage produced. If an earlier stage of the same chain has queued a write of this
    /// payload, that write is replaced, so that only the last payload is stored.
    pub(super) fn put_payload(&mut self, key: Key, row: Row, in_chain: Option<ChainContext>) {
        if let Some(in_chain) = in_chain {
            for mutation in &mut self.mutations[in_chain.first_mutation..] {
                if let Mutation::Put(written_key, earlier) = mutation
                    && *written_key == key
                {
                    *earlier = row;
                    return;
                }
            }
        }
        self.put(key, row);
    }

    /// Handles the loss of a chained assignment: the message is assigned again, and runs one stage at a time from now
    /// on. No loss is counted, because any stage of the chain may have been the cause.
    pub(super) fn lose_chain(
        &mut self,
        assigned: AssignmentRef,
        reason: String,
        timed_out: bool,
    ) -> Result<(), Refusal> {
        self.current_mut(assigned)?.unchain();
        let kind = if timed_out {
            EventKind::TimedOut
        } else {
            EventKind::Lost
        };
        let reason =
            format!("{reason}; a chain counts no loss, and the message now runs stage by stage");
        self.reassign_without_counting(assigned, kind, reason)
    }
}
