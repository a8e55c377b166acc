//! Final rejections under `on_reject = final`, and `DismissFinalRejections`.
//!
//! A final rejection acts as if the message had been rejected, skipped and discarded in one step: it leaves no dead
//! letter and begins no hold (guarantee 8). The message's record and kept payload remain. Rejections that are frequent
//! enough to raise an alarm are *listed* for an operator (guarantee 9), as decided by `breaker/rejections.rs`.

use super::report::AssignmentRef;
use super::{CommandContext, InterfaceContext};
use crate::breaker::{DependencyId, ListingChange, TriedMessage};
use crate::command::{DismissFinalRejections, ReceiverReply};
use crate::config::OnReject;
use crate::ids::{DeadLetterKey, DestinationNumber, DestinationSet, Sequence};
use crate::interface::{
    FailCause, GiveUpCause, ListedRejection, RejectionAlarm, RejectionPlace, Status,
};
use crate::invariants::SLOTS_ARE_THE_UNFINISHED;
use crate::level::FeatureLevel;
use crate::limits::{LISTED_REJECTIONS_MAX, TRY_REASON_BYTES_MAX};
use crate::mutation::{EventKind, Key, Row};
use crate::reply::{Refusal, Reply};
use std::collections::btree_map::Entry;

impl CommandContext<'_> {
    pub(super) fn dismiss_final_rejections(
        &mut self,
        command: &DismissFinalRejections,
    ) -> Result<Reply, Refusal> {
        self.check_level(
            FeatureLevel::FINAL_REJECTIONS,
            "dismissing final rejections",
        )?;
        let mut context = self.interface(command.interface)?;
        let mut dismissed = 0;
        for &sequence in &command.sequences {
            let key = DeadLetterKey {
                sequence,
                destination: command.destination,
            };
            if let Some(place) = context.unlist_rejection(key) {
                // Prefer the name of the message's own destination. Several destinations can share a receiver, so the
                // alarm that listed the rejection may name a different one.
                let place = key
                    .destination
                    .map_or(place.name(), |number| {
                        context.interface.destination_name(number)
                    })
                    .to_owned();
                context.record_event(sequence, EventKind::Dismissed, place, String::new());
                dismissed += 1;
            }
        }
        let left = context.interface.listed_rejections.len() as u64;
        Ok(Reply::Dismissed { dismissed, left })
    }

    /// Applies the queued changes to the lists of final rejections. This runs at the end of the entry, because the
    /// changes can affect any interface, while a command can change only its own.
    pub(super) fn update_listings(&mut self) {
        for listing in std::mem::take(&mut self.state.breakers.listings) {
            let (ListingChange::Add(.., messages) | ListingChange::Remove(messages)) = &listing;
            for &(interface, key) in messages {
                let Ok(mut context) = self.any_interface(interface) else {
                    continue;
                };
                match &listing {
                    ListingChange::Add(dependency, alarm, _) => {
                        context.list_rejection(key, *dependency, alarm);
                    }
                    ListingChange::Remove(_) => drop(context.unlist_rejection(key)),
                }
            }
        }
    }
}

impl InterfaceContext<'_> {
    pub(super) fn is_final_in_stage(&self, assigned: AssignmentRef) -> bool {
        let stage = self.interface.config.stage(assigned.stage);
        stage.is_some_and(|stage| self.is_final(stage.on_reject, assigned.sequence))
    }

    /// Returns true if a rejection at this destination is final. The rejection is not final if the consumer itself
    /// refused to send the message, because the consumer does not speak for the receiver.
    pub(super) fn is_final_at(
        &self,
        number: DestinationNumber,
        sequence: Sequence,
        reply: Option<&ReceiverReply>,
    ) -> bool {
        let config = &self.interface.config.destinations[usize::from(number.0)];
        self.is_final(config.on_reject, sequence) && reply.is_none_or(|reply| !reply.is_absent)
    }

    /// Returns true if a rejection of the message `sequence` is final under the setting `on_reject`. The rejection of a
    /// redrive or a copy is never final, because the operator who sent the message again needs to see it fail.
    fn is_final(&self, on_reject: OnReject, sequence: Sequence) -> bool {
        on_reject == OnReject::Final
            // A final rejection requires kept payloads. Check again here, because a stage removed by a `--live` update
            // keeps its `on_reject` even if payload retention is turned off later.
            && self.interface.config.keep_payload_hours > 0
            && self.totals.listed_rejections < LISTED_REJECTIONS_MAX
            && self.interface.slot(sequence).is_some_and(|slot| !slot.is_sent_again())
    }

    /// Applies a stage's final rejection: turns the message into a skip marker without a dead letter, and allows the
    /// producer to send a correction.
    pub(super) fn reject_finally_in_stage(&mut self, assigned: AssignmentRef, reason: &str) {
        let sequence = assigned.sequence;
        let Some(slot) = self.interface.slot_mut(sequence) else {
            return self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
        };
        slot.status = Status::Failed(FailCause::Rejected);
        slot.details_mut().given_up = Some(GiveUpCause::Rejected);
        let origin = slot.origin();
        self.interface.touch_slot(sequence);
        let place = RejectionPlace::Stage(self.stage_name(assigned.stage));
        let alarm = self.record_final_rejection(sequence, place, reason);
        self.count_final_rejection_in_stage(assigned, alarm);
        self.emit_watch_failed(sequence, FailCause::Rejected);
        self.retain_id(origin);
        self.allow_correction(origin);
        self.release();
    }

    /// Records a final rejection of a destination's head. The producer may not send a correction, because the other
    /// destinations already have the message.
    pub(super) fn note_final_rejection_at(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        reason: &str,
    ) {
        let place = RejectionPlace::Destination(self.interface.destination_name(number).to_owned());
        let alarm = self.record_final_rejection(sequence, place, reason);
        self.count_final_rejection_at(number, sequence, alarm);
    }

    /// Writes a final rejection to the message's history and to the counters. Returns the alarm to raise if this
    /// rejection turns out to be one of too many.
    fn record_final_rejection(
        &mut self,
        sequence: Sequence,
        place: RejectionPlace,
        reason: &str,
    ) -> RejectionAlarm {
        let name = place.name().to_owned();
        self.record_event(sequence, EventKind::RejectionFinal, name, String::new());
        self.timings.count_final_rejection(place.clone());
        let counts = &mut self.interface.extras.final_rejections.counts;
        *counts.entry(place.clone()).or_default() += 1;
        self.put_final_rejections();
        RejectionAlarm {
            place,
            since: self.clock.wall_time,
            reason: reason[..reason.floor_char_boundary(TRY_REASON_BYTES_MAX)].to_owned(),
            listed: 0,
        }
    }

    /// Adds a final rejection to this interface's recent rejections at `place`. If these are now frequent enough for an
    /// alarm, returns those that have not been listed for an operator yet.
    pub(super) fn clustered_rejections(
        &mut self,
        key: DeadLetterKey,
        place: &RejectionPlace,
    ) -> Vec<TriedMessage> {
        let interface = &mut *self.interface;
        // At a destination, number the messages by the destination's count of delivered and skipped messages instead of
        // by sequence, because messages routed elsewhere leave gaps in the sequences.
        let destination = key
            .destination
            .and_then(|number| interface.destination(number));
        let number = destination.map_or(key.sequence.0, |at| at.delivered + at.skipped);
        let recent = interface
            .extras
            .final_rejections
            .recent
            .entry(place.clone());
        let clustered = recent.or_default().add(key.sequence, number).into_iter();
        let id = interface.id;
        self.put_final_rejections();
        clustered
            .map(|sequence| (id, DeadLetterKey { sequence, ..key }))
            .collect()
    }

    /// Lists a final rejection for an operator, unless it is already listed, the message has been corrected, or the
    /// message's record has expired.
    fn list_rejection(
        &mut self,
        key: DeadLetterKey,
        dependency: DependencyId,
        alarm: &RejectionAlarm,
    ) {
        let interface = &mut *self.interface;
        let variant = interface.variants.get(key.sequence);
        let is_corrected =
            key.destination.is_none() && variant.is_some_and(|variant| !variant.discarded);
        if is_corrected || !interface.has_history(key.sequence) || interface.is_listed(key) {
            return;
        }
        let mut alarm = alarm.clone();
        if let Some(number) = key.destination {
            // Use the name of this interface's destination. The rejection's alarm may come from another interface,
            // whose destination for the same receiver has a different name.
            let destination = interface.config.destinations.get(usize::from(number.0));
            let Some(destination) = destination.filter(|destination| !destination.is_removed())
            else {
                return;
            };
            alarm.place = RejectionPlace::Destination(destination.name.clone());
        }
        let rejections = &mut interface.extras.final_rejections;
        if let Some(recent) = rejections.recent.get_mut(&alarm.place) {
            recent.note_listed(key.sequence);
        }
        rejections.alarms.entry(dependency).or_insert(alarm).listed += 1;
        self.totals.listed_rejections += 1;
        let listed = ListedRejection {
            dependency,
            copied_for: DestinationSet::NONE,
        };
        self.put_listed_rejection(key, listed);
        self.put_final_rejections();
    }

    fn put_listed_rejection(&mut self, key: DeadLetterKey, listed: ListedRejection) {
        self.interface.extras.listed_rejections.insert(key, listed);
        let row = Row::ListedRejection(listed);
        self.put(Key::ListedRejection(self.interface.id, key), row);
    }

    /// Removes a final rejection from the operator's list. Returns the stage or destination named by the rejection's
    /// alarm, or `None` if the rejection was not listed.
    pub(super) fn unlist_rejection(&mut self, key: DeadLetterKey) -> Option<RejectionPlace> {
        let dependency = self.interface.listed_rejections.get(&key)?.dependency;
        let extras = &mut *self.interface.extras;
        extras.listed_rejections.remove(&key);
        let Entry::Occupied(mut alarm) = extras.final_rejections.alarms.entry(dependency) else {
            return None;
        };
        alarm.get_mut().listed -= 1;
        let place = match alarm.get().listed {
            0 => alarm.remove().place,
            _ => alarm.get().place.clone(),
        };
        self.totals.listed_rejections -= 1;
        self.delete(Key::ListedRejection(self.interface.id, key));
        self.put_final_rejections();
        Some(place)
    }

    /// Unlists the final rejections of the message `sequence`, because a copy for `destinations` is being appended. If
    /// the copy fails too, it becomes a dead letter.
    ///
    /// A message that a stage rejected has reached no destination, so that rejection stays listed until every
    /// destination has a copy.
    pub(super) fn unlist_copied(&mut self, sequence: Sequence, destinations: DestinationSet) {
        if self.interface.listed_rejections.is_empty() {
            return;
        }
        let key = |destination| DeadLetterKey {
            sequence,
            destination,
        };
        for number in destinations.numbers() {
            self.unlist_rejection(key(Some(number)));
        }
        let Some(mut listed) = self.interface.listed_rejections.get(&key(None)).copied() else {
            return;
        };
        listed.copied_for = listed.copied_for.union(destinations);
        let all = self.interface.all_destinations();
        if listed.copied_for.intersection(all) == all {
            self.unlist_rejection(key(None));
        } else {
            self.put_listed_rejection(key(None), listed);
        }
    }

    /// Withdraws the producer's right to correct a message that an operator reprocesses, because the receiver would
    /// otherwise get both versions. On an interface without a stage that has `on_reject = final`, the right survives,
    /// as it did before feature level 9.
    pub(super) fn disallow_correction(&mut self, origin: Sequence) {
        let stages = &self.interface.config.stages;
        if stages
            .iter()
            .any(|stage| stage.on_reject == OnReject::Final)
            && let Some(mut variant) = self.interface.variants.get(origin).copied()
            && variant.discarded
        {
            variant.discarded = false;
            self.put_variant(origin, variant);
        }
    }

    /// Drops the final rejection counts of the stages and destinations that a configuration update has removed.
    pub(super) fn forget_rejections_of_removed_places(&mut self) {
        let config = &self.interface.config;
        let is_removed = |place: &&RejectionPlace| match place {
            RejectionPlace::Stage(name) => config.stage_number(name).is_none(),
            RejectionPlace::Destination(name) => config.destination_number(name).is_none(),
        };
        let places = self.interface.final_rejections.counts.keys();
        for place in places.filter(is_removed).cloned().collect::<Vec<_>>() {
            self.interface.extras.final_rejections.counts.remove(&place);
            self.interface.extras.final_rejections.recent.remove(&place);
            self.put_final_rejections();
        }
    }

    fn put_final_rejections(&mut self) {
        let row = Row::FinalRejections(Box::new(self.interface.final_rejections.clone()));
        self.put(Key::FinalRejections(self.interface.id), row);
    }
}
