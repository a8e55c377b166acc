//! Moves a destination's checkpoint, counts and reports the outcomes that it passes, and finishes the messages that
//! every destination is done with.
//!
//! One acknowledgment may cover millions of messages. The checkpoint therefore moves at once, while the work for each
//! message draws on the step budget (`steps.rs`) and may continue in later entries.

use super::InterfaceContext;
use crate::ids::{BodyId, DeadLetterKey, DestinationNumber, Sequence};
use crate::interface::{
    Decider, ImpliedSettlement, Slot, SlotRowState, Status, destination_number,
};
use crate::invariants::SLOTS_ARE_THE_UNFINISHED;
use crate::level::FeatureLevel;
use crate::limits::PASSED_AT_ONCE;
use crate::mutation::{EventKind, Key, Record, Row};
use crate::watch::{WatchEvent, WatchKind};
use smallvec::SmallVec;
use std::collections::BTreeSet;

impl InterfaceContext<'_> {
    /// Moves a destination's checkpoint to the released sequence `through`. The checkpoint moves immediately, however
    /// far. Reporting and finishing the messages that it passes may continue in later log entries.
    pub(super) fn advance_checkpoint(
        &mut self,
        number: DestinationNumber,
        through: Sequence,
        by: Decider,
    ) {
        if !self.report_outcomes(number, through, Some(by)) {
            return;
        }
        self.record_unanswered_attempts(number);
        let now = self.clock.cluster_time;
        let destination = self.destination(number);
        destination.checkpoint = through;
        destination.end_suspension(now);
        destination.reset_head();
        self.pass_over_up_to(number, PASSED_AT_ONCE);
        self.pass_over(number);
        self.destination_changed(number);
        self.finish_messages();
        self.release();
    }

    /// Counts a destination's unreported outcomes up to `checkpoint`, and reports them to watchers. If the step budget
    /// runs out first, `reported_through` records where to continue.
    ///
    /// `by` says who settled the messages if the caller is about to move the checkpoint to `checkpoint`, and `None` if
    /// the caller only continues earlier work. Returns false if a slot is missing, which is a broken invariant.
    pub(super) fn report_outcomes(
        &mut self,
        number: DestinationNumber,
        checkpoint: Sequence,
        by: Option<Decider>,
    ) -> bool {
        let from = self.destination(number).reported_through();
        let wanted = checkpoint.0.saturating_sub(from.0);
        let count = self.take_steps(wanted);
        let mut outcomes: SmallVec<WatchEvent, 4> = SmallVec::new();
        let mut ended_redrives = Vec::new();
        for sequence in (from.0 + 1..=from.0 + count).map(Sequence) {
            let Some(slot) = self.interface.slot(sequence) else {
                self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
                return false;
            };
            let outcome = self.outcome_of(sequence, slot, number);
            if outcome.is_some_and(|outcome| {
                outcome.kind == WatchKind::Delivered && outcome.origin == sequence
            }) {
                let took_ms = self.clock.wall_time.0.saturating_sub(slot.accepted_at.0);
                self.timings.delivery.record(took_ms);
            }
            outcomes.extend(outcome);
            if let Some(redriven) = slot.redrive_of()
                && self.level >= FeatureLevel::REDRIVES_END_AT_DESTINATIONS
                && self.is_last_to_pass(number, sequence, slot)
            {
                ended_redrives.push((*redriven, sequence));
            }
            if slot.destinations.contains(number)
                && let Some(entry) = self.interface.destination_redrive_entry(sequence, slot)
            {
                self.interface.extras.destination_redrives.remove(&entry);
            }
        }
        self.settle_reported(number, (from, Sequence(from.0 + count), checkpoint), by);
        let delivered = outcomes
            .iter()
            .filter(|outcome| outcome.kind == WatchKind::Delivered);
        let delivered = delivered.count() as u64;
        if delivered > 0 && self.level >= FeatureLevel::ACTIVITY_TIMES {
            self.interface.activity.delivered_at = self.clock.wall_time;
        }
        self.close_replaced_rejections(number, &outcomes);
        for (redriven, sequence) in ended_redrives {
            self.end_redrive(redriven, sequence);
        }
        self.emit_watch_events(Some(number), &outcomes);
        self.timings.delivered += delivered;
        let destination = self.destination(number);
        destination.delivered += delivered;
        destination.skipped += outcomes.len() as u64 - delivered;
        let behind = (count < wanted).then_some(Sequence(from.0 + count));
        if destination.extension.reported_through != behind {
            destination.change_details(|details| details.extension.reported_through = behind);
        }
        true
    }

    /// Returns true if a message is for the destination `number`, and all its other destinations have passed it.
    fn is_last_to_pass(&self, number: DestinationNumber, sequence: Sequence, slot: &Slot) -> bool {
        let mut all = self.interface.destinations.iter().enumerate();
        slot.destinations.contains(number)
            && all.all(|(index, destination)| {
                let other = destination_number(index);
                other == number
                    || !slot.destinations.contains(other)
                    || !destination.is_removed() && destination.checkpoint >= sequence
            })
    }

    /// Removes the dead letter `redriven` if `sequence` is still its redrive. If the redrive failed too, a new dead letter
    /// has already replaced the old one, possibly under the same key.
    fn end_redrive(&mut self, redriven: DeadLetterKey, sequence: Sequence) {
        if self.interface.dead_letters.redriven_as(redriven) == Some(sequence) {
            self.remove_dead_letter(redriven);
        }
    }

    /// Closes a destination's late rejection of a message if `outcomes` shows that a later copy of that message has
    /// been delivered there. Does nothing below feature level 6.
    fn close_replaced_rejections(&mut self, number: DestinationNumber, outcomes: &[WatchEvent]) {
        if self.level < FeatureLevel::REJECTIONS_CLOSED_ON_DELIVERY
            || self.destination(number).extension.replies.late.is_empty()
        {
            return;
        }
        let mut replaced = BTreeSet::new();
        for copy in outcomes.iter().filter(|outcome| {
            outcome.kind == WatchKind::Delivered && outcome.origin != outcome.sequence
        }) {
            replaced.insert(copy.origin);
            let of_origin = (copy.origin, Sequence::ZERO)..(copy.origin, copy.sequence);
            replaced.extend(
                self.interface
                    .repairs
                    .rejected_copies
                    .range(of_origin)
                    .map(|(_, sequence)| *sequence),
            );
            replaced.extend(
                self.interface
                    .slot(copy.sequence)
                    .and_then(|slot| slot.details.as_ref()?.resend_of),
            );
        }
        if !replaced.is_empty() {
            self.close_rejections(number, false, &replaced);
        }
    }

    /// Moves a destination's checkpoint past released messages that are routed only to other destinations, as far as
    /// the step budget allows.
    pub(super) fn pass_over(&mut self, number: DestinationNumber) {
        if self.destination(number).is_removed() {
            self.destination(number).checkpoint = self.interface.watermark;
            return self.destination_changed(number);
        }
        let left = self.steps.left();
        let passed = self.pass_over_up_to(number, left);
        self.take_steps(passed);
        if passed == left {
            self.request_continue();
        }
    }

    /// Moves a destination's checkpoint past at most `most` released messages that are routed only to other
    /// destinations, without using the step budget. Returns the number of messages passed.
    fn pass_over_up_to(&mut self, number: DestinationNumber, most: u64) -> u64 {
        let interface = &mut *self.interface;
        let before = interface.destinations[usize::from(number.0)].checkpoint;
        let last = interface
            .watermark
            .min(Sequence(before.0.saturating_add(most)));
        let mut checkpoint = before;
        while checkpoint < last {
            let Some(slot) = interface.slot(checkpoint.next()) else {
                self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
                return 0;
            };
            if slot.destinations.contains(number) {
                break;
            }
            checkpoint = checkpoint.next();
        }
        if checkpoint != before {
            interface.destinations[usize::from(number.0)].checkpoint = checkpoint;
            self.destination_changed(number);
        }
        checkpoint.0 - before.0
    }

    /// Finishes the messages that every destination has passed, as far as the step budget allows: removes their slots
    /// from memory and writes their records.
    pub(super) fn finish_messages(&mut self) {
        let through = self.interface.slowest_reported();
        let count = through
            .0
            .saturating_sub(self.interface.finished_through().0);
        for _ in 0..self.take_steps(count) {
            let sequence = self.interface.finished_through().next();
            // Lifting a quarantine calls this function on a possibly corrupt state that may have a surplus slot. In
            // that case `sequence` does not directly follow the last message remembered for deduplication.
            if !self.interface.remembered.precedes(sequence) {
                return self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
            }
            let Some(slot) = self.interface.slots.pop_front() else {
                return self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
            };
            self.finish_one(sequence, slot);
        }
        // Free spare capacity now, because most interfaces are idle most of the time and would otherwise hold on to it.
        self.interface.slots.release_memory();
        self.interface.shrink_id_index();
    }

    fn finish_one(&mut self, sequence: Sequence, slot: Slot) {
        let id = self.interface.id;
        let corrects = self.interface.corrects(&slot);
        self.remember(sequence, &slot);
        if let Some(redriven) = slot.redrive_of() {
            self.end_redrive(*redriven, sequence);
        }
        let derived = slot.origin() != sequence;
        if self.interface.config.keep_payload_hours > 0 {
            // Keep the body of a copy that a repair appended, even if the copy was not delivered. The operator may have
            // to repeat the repair, and the dead letter that kept the original contents is gone.
            let is_of_repair = || {
                slot.details
                    .as_ref()
                    .is_some_and(|details| details.planned_as().is_some())
            };
            if derived && (slot.status == Status::Ready || is_of_repair()) {
                self.keep_body(sequence, &slot);
            }
        } else if self.interface.bodies_forgotten_through.next() == sequence
            || self.level < FeatureLevel::KEPT_BODIES_OF_COPIES
        {
            self.interface.bodies_forgotten_through = sequence;
        }
        if derived {
            self.release_body(slot.origin(), slot.header_rows);
        } else {
            self.delete_unused_body(sequence, slot.header_rows);
        }
        if slot.saved != SlotRowState::Absent {
            self.delete(Key::Slot(id, sequence));
        }
        let mut status = slot.status;
        if self.interface.is_dropped(sequence, &slot) {
            status = Status::Cancelled;
            let reason = "its destinations were removed with their backlog".to_owned();
            self.record_event(sequence, EventKind::Cancelled, String::new(), reason);
        }
        let record = Record {
            message_id: slot.message_id,
            digest: slot.digest,
            status,
            destinations: slot.destinations,
            rejected: slot.rejected,
            config_version: self.interface.config_version,
            accepted_at: slot.accepted_at,
            stage_times: slot.stage_times().into(),
            finished_at: self.clock.wall_time,
            finished: self.clock.cluster_time,
            redrive_of: slot.redrive_of().copied(),
            payload_bytes: slot.payload_bytes,
            session: slot.session,
            derived,
            corrects,
            body: (slot.body != BodyId::of(sequence)).then_some(slot.body),
            details: slot.details,
            header_rows: slot.header_rows,
            unlisted: match self.interface.destinations.len() {
                _ if self.level < FeatureLevel::SETTLEMENTS => ImpliedSettlement::NotRecorded,
                1 => ImpliedSettlement::Acknowledged,
                _ => ImpliedSettlement::Unknown,
            },
        };
        self.index_outcomes(sequence, &record);
        self.put(Key::Record(id, sequence), Row::Record(Box::new(record)));
    }
}
