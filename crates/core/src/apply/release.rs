//! Release: the consequences of a message's outcome for the messages behind it.

use super::InterfaceContext;
use crate::effect::Effect;
use crate::ids::{BodyId, DestinationNumber, Sequence};
use crate::interface::{GivenUp, Saved, Slot, Status, destination_number};
use crate::invariants::UNFINISHED;
use crate::level::FeatureLevel;
use crate::mutation::{Key, Record, Row};
use crate::watch::{WatchEvent, WatchKind};
use smallvec::SmallVec;

impl InterfaceContext<'_> {
    /// Moves the watermark over every final outcome, and checkpoints over messages that are meant for other
    /// destinations.
    ///
    /// A message that this finishes may resolve a dead letter, which may free capacity for a FAILED one at the head.
    pub(super) fn release(&mut self) {
        let before = self.interface.watermark;
        while self.raise_watermark() {
            let id = self.interface.id;
            self.effect(Effect::Released { interface: id });
            for number in 0..self.interface.destinations.len() {
                self.pass_over(destination_number(number));
            }
            self.finish();
        }
        if self.interface.watermark != before {
            self.tell_if_held();
        }
    }

    /// Tells the leader that the first unreleased message may wait for something else now: a hold may have begun, or
    /// ended.
    pub(super) fn head_changed(&mut self) {
        let interface = self.interface.id;
        self.effect(Effect::Released { interface });
    }

    /// Moves the watermark. Returns true if it moved.
    fn raise_watermark(&mut self) -> bool {
        let before = self.interface.watermark;
        loop {
            let next = self.interface.watermark.next();
            let Some(slot) = self.interface.slot(next) else {
                break;
            };
            let waits = self.interface.wait_of(slot).is_some();
            if !self.rules.releases(slot.status, waits) {
                break;
            }
            let made_as = self.interface.made_as(next, slot);
            if slot.key().is_some() {
                self.release_keyed(next);
            }
            if let Some(made_as) = made_as {
                self.interface.rare.made.remove(&made_as);
            }
            self.count_release(next);
            self.interface.watermark = next;
        }
        self.interface.watermark != before
    }

    fn count_release(&mut self, sequence: Sequence) {
        let interface = &mut *self.interface;
        let Some(slot) = interface.slot(sequence) else {
            return;
        };
        let (status, given_up) = (slot.status, slot.given_up());
        interface.failures_in_a_row = match (status, given_up) {
            _ if self.level == FeatureLevel::V1 => 0,
            (Status::Failed(_), None | Some(GivenUp::ByTime)) => interface.failures_in_a_row + 1,
            _ => 0,
        };
        match status {
            Status::Failed(_) => interface.failed += 1,
            Status::Filtered => interface.filtered += 1,
            Status::Pending | Status::Ready | Status::Cancelled | Status::Parked => {}
        }
    }

    /// Marks all sequences up to `through`, which is released, as done for a destination.
    pub(super) fn advance(&mut self, number: DestinationNumber, through: Sequence) {
        let from = self.interface.destinations[usize::from(number.0)].checkpoint;
        let mut outcomes: SmallVec<[WatchEvent; 4]> = SmallVec::new();
        for sequence in from.0 + 1..=through.0 {
            let Some(slot) = self.interface.slot(Sequence(sequence)) else {
                return self.broken(UNFINISHED);
            };
            if let Some(outcome) = self.outcome_of(Sequence(sequence), slot, number) {
                outcomes.push(outcome);
            }
        }
        let all = outcomes.len() as u64;
        let delivered = outcomes
            .iter()
            .filter(|outcome| outcome.kind == WatchKind::Delivered);
        let delivered = delivered.count() as u64;
        self.tell(Some(number), &outcomes);
        let now = self.clock.cluster_time;
        let destination = &mut self.interface.destinations[usize::from(number.0)];
        destination.checkpoint = through;
        destination.delivered += delivered;
        destination.skipped += all - delivered;
        destination.suspended_until = destination.suspended_until.min(now);
        destination.head_is_done();
        self.pass_over(number);
        self.destination_changed(number);
        self.finish();
        self.release();
    }

    /// Moves a checkpoint over released sequences that are meant only for other destinations.
    fn pass_over(&mut self, number: DestinationNumber) {
        let interface = &mut *self.interface;
        let before = interface.destinations[usize::from(number.0)].checkpoint;
        let mut checkpoint = before;
        while checkpoint < interface.watermark {
            let Some(slot) = interface.slot(checkpoint.next()) else {
                return self.broken(UNFINISHED);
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
    }

    /// Drops the messages that every destination is done with.
    pub(super) fn finish(&mut self) {
        let through = self.interface.slowest_checkpoint();
        while self.interface.finished_through() < through {
            let sequence = self.interface.finished_through().next();
            // A repair may come here with a slot too many.
            if !self.interface.remembered.precedes(sequence) {
                return self.broken(UNFINISHED);
            }
            let Some(slot) = self.interface.slots.pop_front() else {
                return self.broken(UNFINISHED);
            };
            self.finish_one(sequence, slot);
        }
        // Most interfaces are idle most of the time.
        self.interface.slots.release_memory();
        self.interface.release_ids();
    }

    fn finish_one(&mut self, sequence: Sequence, slot: Slot) {
        let id = self.interface.id;
        let corrects = self.interface.corrects(&slot);
        self.remember(sequence, &slot);
        if let Some(redriven) = slot.redrive_of() {
            // A redrive that failed has already replaced its dead letter, under this key or another.
            let resolved = self
                .interface
                .dead_letters
                .get(redriven)
                .is_some_and(|l| l.redriven_as == Some(sequence));
            if resolved {
                self.remove_dead_letter(*redriven);
            }
        }
        if self.interface.config.keep_payload_hours == 0 {
            self.interface.bodies_forgotten_through = sequence;
        }
        let derived = slot.origin() != sequence;
        match derived {
            true => self.release_body(slot.origin(), slot.header_rows),
            false => self.delete_unused_body(sequence, slot.header_rows),
        }
        if slot.saved != Saved::Never {
            self.delete(Key::Slot(id, sequence));
        }
        let record = Record {
            message_id: slot.message_id,
            digest: slot.digest,
            status: slot.status,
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
        };
        self.put(Key::Record(id, sequence), Row::Record(record));
    }
}
