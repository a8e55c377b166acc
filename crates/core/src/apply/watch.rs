//! Collects the message outcomes that a log entry decides, and stores them as watch events.
//!
//! The events are written together at the end of the entry, so a batch of acknowledgments costs one row instead of one
//! row per message. `watch.rs` at the crate's root defines the rows.

use super::InterfaceContext;
use crate::ids::{DeadLetterKey, DestinationNumber, MessageId, Sequence};
use crate::interface::{DeadLetter, FailCause, ReleaseWait, Slot, Status};
use crate::level::FeatureLevel;
use crate::limits::RECORD_HOURS_DEFAULT;
use crate::mutation::{Key, Mutation, Row};
use crate::state::State;
use crate::watch::{self, WatchEvent, WatchGroup, WatchKind};
use std::sync::Arc;

impl State {
    /// Stores the watch events that the log entry `index` has produced, and deletes expired ones.
    ///
    /// Events are kept for the longest record retention of any interface, and expire an hour at a time. The newest
    /// expired hour is kept, so that a watcher which has read all events of that hour can resume however long ago that
    /// was.
    pub(super) fn put_watch_events(&mut self, index: u64) {
        if self.pending_watch_events.is_empty() {
            return;
        }
        let at = Sequence(index);
        let now = self.clock.cluster_time;
        // The very first hour of watch events starts at log index 1, so that a cursor from before the first event does
        // not appear to have missed any.
        let from = self
            .watch_hours
            .first_sequence()
            .map_or(Sequence(1), |_| at);
        if self.watch_hours.record(from, now) {
            let kept_hours = self
                .interfaces
                .values()
                .map(|interface| interface.config.keep_record_hours);
            let kept_hours = kept_hours.max().unwrap_or(RECORD_HOURS_DEFAULT);
            let over = self.watch_hours.expired_through(kept_hours.into(), now, at);
            let began = self.watch_hours.first_in_hour_of(over);
            let through = began.map_or(Sequence::ZERO, |from| Sequence(from.0 - 1));
            if self
                .watch_hours
                .first_sequence()
                .is_some_and(|from| from <= through)
            {
                self.watch_hours.forget(through, at);
                let old = Key::Watch(0, 0);
                let kept = Key::Watch(through.0 + 1, 0);
                self.mutations.push(Mutation::DeleteRange(old, kept));
            }
            let row = Row::Hours(self.watch_hours.to_vec());
            self.mutations.push(Mutation::Put(Key::WatchHours, row));
        }
        let groups = std::mem::take(&mut self.pending_watch_events);
        for (first, row) in watch::rows(self.clock.wall_time, groups) {
            let key = Key::Watch(index, first);
            self.mutations.push(Mutation::Put(key, Row::Watch(row)));
        }
    }
}

impl InterfaceContext<'_> {
    /// Adds `events` to the watch events of this log entry. They apply to one destination, or to all if `destination`
    /// is `None`.
    pub(super) fn emit_watch_events(
        &mut self,
        destination: Option<DestinationNumber>,
        events: &[WatchEvent],
    ) {
        // Feature level 1 (version 0.1.0) stored no watch events.
        if events.is_empty() || self.level < FeatureLevel::STORED_WATCH_EVENTS {
            return;
        }
        let interface = &*self.interface;
        let destination = destination.map_or("", |number| interface.destination_name(number));
        let last = self.watch_groups.last_mut();
        // Reuse the previous group of watch events, or at least its destination name, to save allocations. Consecutive
        // events are often for the same interface, and most destinations have the same name.
        let destination = match last.filter(|last| *last.destination == *destination) {
            Some(last) if last.interface == interface.name => {
                return last.events.extend(events);
            }
            Some(last) => Arc::clone(&last.destination),
            None => destination.into(),
        };
        self.watch_groups.push(WatchGroup {
            interface: Arc::clone(&interface.name),
            destination,
            events: events.into(),
        });
    }

    /// Builds the watch event for a message that a destination's checkpoint has passed: delivered, or skipped with the
    /// reason. Returns `None` if the message was not routed to that destination.
    pub(super) fn outcome_of(
        &self,
        sequence: Sequence,
        slot: &Slot,
        number: DestinationNumber,
    ) -> Option<WatchEvent> {
        let kind = match slot.status_for(number) {
            _ if !slot.destinations.contains(number) => return None,
            Status::Ready if !slot.rejected.contains(number) => WatchKind::Delivered,
            Status::Ready => {
                let at = DeadLetterKey {
                    sequence,
                    destination: Some(number),
                };
                let dead_letter = self.interface.dead_letters.get(at);
                let cause = dead_letter
                    .map(|dead_letter| dead_letter.cause)
                    .filter(|cause| !cause.is_final_rejection())
                    .unwrap_or(FailCause::DeliveryRejected);
                WatchKind::Skipped(Status::Failed(cause))
            }
            status => WatchKind::Skipped(status),
        };
        Some(self.watch_event(sequence, (slot.origin(), slot.message_id), kind))
    }

    /// Emits the watch event for a message that has failed in a stage.
    pub(super) fn emit_watch_failed(&mut self, sequence: Sequence, cause: FailCause) {
        self.emit_watch_for_slot(sequence, None, WatchKind::Failed(cause));
    }

    /// Emits the watch event for a message that is holding back later messages at `destination`, or at all destinations
    /// if that is `None`.
    pub(super) fn emit_watch_held(
        &mut self,
        sequence: Sequence,
        destination: Option<DestinationNumber>,
    ) {
        self.emit_watch_for_slot(sequence, destination, WatchKind::Held);
    }

    fn emit_watch_for_slot(
        &mut self,
        sequence: Sequence,
        destination: Option<DestinationNumber>,
        kind: WatchKind,
    ) {
        if let Some(slot) = self.interface.slot(sequence) {
            let of = (slot.origin(), slot.message_id);
            let event = self.watch_event(sequence, of, kind);
            self.emit_watch_events(destination, &[event]);
        }
    }

    /// Emits a `Held` watch event if the first unreleased message has failed and is waiting for an operator.
    pub(super) fn emit_watch_if_held(&mut self) {
        if let Some(head) = self.held_head() {
            self.emit_watch_held(head, None);
        }
    }

    /// Returns the sequence of the first unreleased message if that message has failed and is waiting for an operator.
    pub(super) fn held_head(&self) -> Option<Sequence> {
        let head = self.interface.watermark.next();
        let slot = self.interface.slot(head)?;
        let is_failed = matches!(slot.status, Status::Failed(_));
        let wait = if is_failed {
            self.interface.wait_of(slot)
        } else {
            None
        };
        matches!(wait, Some(ReleaseWait::Operator | ReleaseWait::Until(_))).then_some(head)
    }

    /// Builds the watch event for an operator's decision about a dead letter. Call this before removing the dead
    /// letter, because the removal may forget the producer's original id, which the event carries.
    pub(super) fn dead_letter_event(
        &self,
        sequence: Sequence,
        dead_letter: &DeadLetter,
        kind: WatchKind,
    ) -> WatchEvent {
        let of = (dead_letter.body.origin(), dead_letter.message_id);
        self.watch_event(sequence, of, kind)
    }

    /// Returns true if a dead letter, or an unfinished copy other than `sequence`, still exists for `origin`. The
    /// message may then still be delivered.
    pub(super) fn has_other_versions(&self, sequence: Sequence, origin: Sequence) -> bool {
        let needed = self.interface.body_uses(origin);
        // If `sequence` is an unfinished copy, it holds a reference to the origin's body, and that reference must not
        // be counted.
        let is_one = origin != sequence && self.interface.slot(sequence).is_some();
        needed > usize::from(is_one)
    }

    fn watch_event(
        &self,
        sequence: Sequence,
        (origin, message_id): (Sequence, MessageId),
        kind: WatchKind,
    ) -> WatchEvent {
        let interface = &*self.interface;
        let may_come = match kind {
            WatchKind::Delivered
            | WatchKind::Skipped(Status::Filtered | Status::Cancelled)
            | WatchKind::Cancelled
            | WatchKind::Discarded => false,
            WatchKind::Failed(_) => !interface.is_rejected_for_good(sequence),
            WatchKind::Held => true,
            WatchKind::Skipped(_) => self.has_other_versions(sequence, origin),
        };
        let first = interface.variants.get(origin);
        WatchEvent {
            sequence,
            origin,
            message_id: first.map_or(message_id, |variant| variant.sent_as),
            kind,
            may_come,
        }
    }
}
