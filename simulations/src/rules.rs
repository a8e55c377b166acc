//! The state machine's rules for simulations, of which a planted bug may break one.

use crate::bugs::{Bug, has};
use ordo_core::{
    ClusterTime, DestinationNumber, Digest, Epoch, MessageKey, OrderItem, Production, Rules,
    RunPosition, Sequence, Slot, StageNumber, Status, Turn,
};
use std::cell::Cell;

thread_local! {
    /// The wall time of the node that is applying entries, for planted bugs that read the clock.
    static CLOCK: Cell<u64> = const { Cell::new(0) };
    /// The number of answers that carried a stale epoch.
    static FENCED: Cell<u64> = const { Cell::new(0) };
    /// This run's work budgets, as (steps per entry, steps per command), or `None` for the production budgets.
    static STEPS: Cell<Option<(u64, u64)>> = const { Cell::new(None) };
}

/// Sets the work budgets of all nodes to (steps per entry, steps per command). Low budgets make even small runs carry
/// work over to later entries.
pub fn limit_steps(steps: Option<(u64, u64)>) {
    STEPS.set(steps);
}

/// Sets the wall time that is seen by planted bugs which read the clock.
pub fn set_clock(ms: u64) {
    CLOCK.set(ms);
}

/// Returns the number of answers in this run that carried a stale epoch, whether detected before proposing or in apply.
#[must_use]
pub fn fenced() -> u64 {
    FENCED.get()
}

/// The production rules, altered by this process's planted bug if the bug concerns a rule.
#[derive(Clone, Copy, Debug)]
pub struct FaultyRules;

impl Rules for FaultyRules {
    fn steps_per_entry(&self) -> u64 {
        STEPS
            .get()
            .map_or(Production.steps_per_entry(), |(entry, _)| entry)
    }

    fn steps_per_command(&self) -> u64 {
        STEPS
            .get()
            .map_or(Production.steps_per_command(), |(_, command)| command)
    }

    fn next_cluster_time(&self, state: ClusterTime, entry: ClusterTime) -> ClusterTime {
        if has(Bug::ApplyReadsTheClock) {
            ClusterTime(CLOCK.get())
        } else {
            Production.next_cluster_time(state, entry)
        }
    }

    fn is_next_in_run(&self, last: RunPosition, new: RunPosition) -> bool {
        let same_run = (new.term, new.run) == (last.term, last.run);
        Production.is_next_in_run(last, new)
            || (has(Bug::GapSteppedOver) && same_run && new.n > last.n)
            || (has(Bug::VoidRunAccepted) && (new.term, new.run) < (last.term, last.run))
    }

    fn next_sequence(&self, last: Sequence) -> Sequence {
        if has(Bug::SequenceLeftOut) && last.0 % 3 == 2 {
            last.next().next()
        } else {
            Production.next_sequence(last)
        }
    }

    fn duplicate_of(&self, sequence: Option<Sequence>) -> Option<Sequence> {
        if has(Bug::DuplicateTakenAsNew) {
            None
        } else {
            sequence
        }
    }

    fn is_same_payload(&self, known: Option<Digest>, given: Digest) -> bool {
        has(Bug::ConflictTakenAsDuplicate) || Production.is_same_payload(known, given)
    }

    fn names_refusal(&self, latest: u64, given: u64) -> bool {
        has(Bug::WindowRefusalReorders) || Production.names_refusal(latest, given)
    }

    fn keeps_oldest_finished(&self, finished: usize, kept_max: usize, young: bool) -> bool {
        !has(Bug::FinishedForgotten) && Production.keeps_oldest_finished(finished, kept_max, young)
    }

    fn is_unreceived(&self, received: Sequence, finished: Sequence) -> bool {
        !has(Bug::FinishedForgotten) && Production.is_unreceived(received, finished)
    }

    fn is_in_stage(&self, slot: &Slot, stage: StageNumber) -> bool {
        if has(Bug::OtherStageAccepted) {
            slot.status == Status::Pending
        } else {
            let cancelled = slot.status == Status::Cancelled && slot.stage == stage;
            Production.is_in_stage(slot, stage) || (has(Bug::CancelledCompleted) && cancelled)
        }
    }

    fn accepts_complete(&self, entered: Turn, given: Turn) -> bool {
        has(Bug::StaleTurnAccepted) || Production.accepts_complete(entered, given)
    }

    fn is_current_turn(&self, current: Turn, given: Turn) -> bool {
        has(Bug::StaleTurnAccepted) || Production.is_current_turn(current, given)
    }

    fn continues_chain(&self, accepted: bool) -> bool {
        has(Bug::ChainOnAnotherRun) || Production.continues_chain(accepted)
    }

    fn is_probe_result(&self, probe: Option<Turn>, given: Turn, resumes: bool) -> bool {
        let any = if resumes {
            has(Bug::ResumedWithoutProbe)
        } else {
            has(Bug::LateReportProlongsPause)
        };
        any || Production.is_probe_result(probe, given, resumes)
    }

    fn stops_deadlines(&self) -> bool {
        !has(Bug::DeadlineRunsInOutage)
    }

    fn idempotency_sequence(&self, origin: Sequence, sequence: Sequence) -> Sequence {
        if has(Bug::WorkKnownBySequence) {
            sequence
        } else {
            origin
        }
    }

    fn is_exhausted(&self, count: u32, max: u32) -> bool {
        if has(Bug::NeverExhausted) {
            return false;
        }
        has(Bug::FailsAtFirstAttempt) || Production.is_exhausted(count, max)
    }

    fn may_release(&self, status: Status, dead_letters_full: bool) -> bool {
        match status {
            Status::Pending => has(Bug::ReleasedBeforeItsTurn),
            Status::Failed(_) if has(Bug::FailedNotReleased) => false,
            Status::Failed(_) if has(Bug::HeldReleased) => true,
            status => Production.may_release(status, dead_letters_full),
        }
    }

    fn accepts_decision(&self, current: Turn, given: Turn) -> bool {
        has(Bug::StaleDecisionAccepted) || Production.accepts_decision(current, given)
    }

    fn has_hold_expired(&self, until_ms: u64, time_ms: u64) -> bool {
        // Nodes apply the same entry at different times, so a planted bug that depends on whether the clock is even
        // makes them disagree.
        let misses = has(Bug::HoldEndsOnOneReplica) && CLOCK.get().is_multiple_of(2);
        !misses && Production.has_hold_expired(until_ms, time_ms)
    }

    fn destination_of_edit(&self, destination: DestinationNumber) -> DestinationNumber {
        if has(Bug::EditForAnotherDestination) {
            DestinationNumber(0)
        } else {
            destination
        }
    }

    fn drops_repeat(&self, is_needless: bool) -> bool {
        is_needless || has(Bug::NeededRepeatDropped)
    }

    fn moves_behind_repair(&self) -> bool {
        !has(Bug::LaterMessagesNotMoved)
    }

    fn parks(&self, is_held: bool) -> bool {
        is_held && !has(Bug::HeldKeyOvertaken)
    }

    fn is_free_dead_letter(&self, held: Option<&MessageKey>) -> bool {
        has(Bug::HeldDeadLetterRedriven) || Production.is_free_dead_letter(held)
    }

    fn is_of_key(&self, slot: &Slot, key: &MessageKey) -> bool {
        if has(Bug::StrangerInBlock) {
            slot.key().is_some()
        } else {
            Production.is_of_key(slot, key)
        }
    }

    fn block_sort_key(&self, origin: Sequence, sequence: Sequence) -> (Sequence, Sequence) {
        if has(Bug::BlockBackwards) {
            (Sequence(u64::MAX - origin.0), sequence)
        } else {
            Production.block_sort_key(origin, sequence)
        }
    }

    fn is_current_hold(&self, current: u64, given: u64) -> bool {
        has(Bug::StaleHoldAccepted) || Production.is_current_hold(current, given)
    }

    fn known_item<'a>(&self, item: Option<&'a OrderItem>) -> Option<&'a OrderItem> {
        if has(Bug::ItemCountedTwice) {
            None
        } else {
            item
        }
    }

    fn is_order_complete(&self, given: u64, there: u64) -> bool {
        has(Bug::PartOfOrderReleased) || Production.is_order_complete(given, there)
    }

    fn is_current_epoch(&self, current: Epoch, given: Epoch) -> bool {
        if given < current {
            FENCED.set(FENCED.get() + 1);
        }
        has(Bug::StaleEpochAccepted) || Production.is_current_epoch(current, given)
    }

    fn is_released(&self, up_to: Sequence, given: Sequence) -> bool {
        has(Bug::AnswerBeyondReleased) || Production.is_released(up_to, given)
    }

    fn is_head(&self, head: Sequence, given: Sequence) -> bool {
        has(Bug::NotHeadAccepted) || Production.is_head(head, given)
    }

    fn next_epoch(&self, last: Epoch) -> Epoch {
        if has(Bug::EpochNotRaised) {
            last.max(Epoch(1))
        } else {
            Production.next_epoch(last)
        }
    }

    fn checkpoint_after_ack(&self, checkpoint: Sequence, through: Sequence) -> Sequence {
        if has(Bug::CheckpointMovesBack) {
            return through;
        }
        if has(Bug::CheckpointOneTooFar) && through > checkpoint {
            return through.next();
        }
        Production.checkpoint_after_ack(checkpoint, through)
    }

    fn watch_resume_index(&self, cursor: u64, behind: u64) -> u64 {
        // Do not apply the planted bug to a new watch (cursor 0), so that only a resumed watch shows it.
        if has(Bug::WatchSkipsAhead) && cursor > 0 {
            behind.max(cursor)
        } else {
            Production.watch_resume_index(cursor, behind)
        }
    }

    fn limit_old_position(&self, branch_point: Sequence, position: Sequence) -> Sequence {
        if has(Bug::PositionBeyondBranchCounts) {
            position
        } else {
            Production.limit_old_position(branch_point, position)
        }
    }

    fn archive_resume_index(&self, archive_next: u64, committed: u64) -> u64 {
        // Do not apply the planted bug to the first leader, so that only a leader change exposes it.
        if has(Bug::ArchiveSkipsAhead) && archive_next > 0 {
            archive_next.max(committed)
        } else {
            Production.archive_resume_index(archive_next, committed)
        }
    }

    fn index_of_pass(&self, began_index: u64, reported_index: u64) -> u64 {
        if has(Bug::StaleAcceptanceCounts) {
            reported_index
        } else {
            Production.index_of_pass(began_index, reported_index)
        }
    }

    fn has_too_few_passes(&self, listed: usize, breaker_failures: usize) -> bool {
        !has(Bug::PartialOutageIgnored) && Production.has_too_few_passes(listed, breaker_failures)
    }

    fn clears_failures(&self, enough_have_passed: bool) -> bool {
        !has(Bug::FailuresNeverCleared) && Production.clears_failures(enough_have_passed)
    }

    fn has_evidence(&self, has_evidence: bool) -> bool {
        has(Bug::FailsWithoutEvidence) || Production.has_evidence(has_evidence)
    }

    fn fails_stepped_over(&self) -> bool {
        !has(Bug::SteppedOverDelivered)
    }

    fn rereads_position(&self) -> bool {
        !has(Bug::PositionNotReread)
    }

    fn steps_down(&self) -> bool {
        !has(Bug::NeverGivesWay)
    }

    fn is_sender_told(&self, awaits_verdict: bool) -> bool {
        has(Bug::UntoldRejectionSilent) || Production.is_sender_told(awaits_verdict)
    }

    fn writes_audit_row(&self, index: u64) -> bool {
        !(has(Bug::AuditRowLost) && index.is_multiple_of(3)) && Production.writes_audit_row(index)
    }
}
