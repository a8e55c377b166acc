//! Final rejections under `on_reject = final`, and `DismissFinalRejections`.
//!
//! A final rejection holds nothing back (guarantee 8). If the sender awaits the verdict (`verdict.rs`), it is told, and
//! only the message's record and kept payload remain. Any other final rejection is *untold*, and leaves a dead letter
//! (guarantee 9), which counts toward no cap and expires with the record. Below feature level 10, none leaves one.

use super::dead_letter::MessageFailure;
use super::report::AssignmentRef;
use super::{CommandContext, InterfaceContext};
use crate::breaker::DependencyId;
use crate::command::{DismissFinalRejections, ReceiverReply};
use crate::config::OnReject;
use crate::ids::{DeadLetterKey, DestinationNumber, DestinationSet, Sequence};
use crate::interface::{
    FailCause, GiveUpCause, LatestRejection, RejectionAlarm, RejectionPlace, SenderState, Slot,
    Status,
};
use crate::invariants::SLOTS_ARE_THE_UNFINISHED;
use crate::level::FeatureLevel;
use crate::limits::{
    LISTED_REJECTIONS_MAX, REJECTION_ALARM_MS, TRY_REASON_BYTES_MAX, UNTOLD_REJECTIONS_MAX,
};
use crate::mutation::{EventKind, Key, Row};
use crate::reply::{Refusal, Reply};
use crate::variants::VariantRejection;
use crate::watch::WatchKind;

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
        let mut untold = Vec::new();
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
            } else if context.is_untold_rejection(key) {
                untold.push(key);
            }
        }
        if !untold.is_empty() {
            untold.sort_unstable();
            untold.dedup();
            context.discard(&untold)?;
            dismissed += untold.len() as u64;
        }
        let left = context.interface.open_rejection_count() as u64;
        Ok(Reply::Dismissed { dismissed, left })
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

    /// Returns true if a rejection of the message `sequence` is final under the setting `on_reject`.
    fn is_final(&self, on_reject: OnReject, sequence: Sequence) -> bool {
        // A final rejection requires kept payloads. Check again here, because a stage removed by a `--live` update
        // keeps its `on_reject` even if payload retention is turned off later.
        if on_reject != OnReject::Final || self.interface.config.keep_payload_hours == 0 {
            return false;
        }
        if self.level >= FeatureLevel::AWAITED_VERDICTS {
            return self.totals.untold_rejections < UNTOLD_REJECTIONS_MAX
                || self.interface.is_verdict_awaited(sequence);
        }
        // Without a dead letter, the operator who sent a message again would not see it fail.
        let slot = self.interface.slot(sequence);
        self.totals.listed_rejections < LISTED_REJECTIONS_MAX
            && slot.is_some_and(|slot| !slot.is_sent_again())
    }

    /// Applies a stage's final rejection: turns the message into a skip marker, and leaves a dead letter unless the
    /// sender is told.
    pub(super) fn reject_finally_in_stage(&mut self, assigned: AssignmentRef, reason: &str) {
        let sequence = assigned.sequence;
        let has_marks = self.level >= FeatureLevel::AWAITED_VERDICTS;
        let is_awaited = self.interface.is_verdict_awaited(sequence);
        let is_untold = has_marks && !self.rules.is_sender_told(is_awaited);
        let Some(slot) = self.interface.slot_mut(sequence) else {
            return self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
        };
        slot.status = Status::Failed(FailCause::Rejected);
        slot.details_mut().given_up = Some(GiveUpCause::Rejected);
        let origin = slot.origin();
        let session = slot.session;
        let attempts = slot.attempts.into();
        let losses = slot.losses.into();
        self.interface.touch_slot(sequence);
        if is_untold {
            let key = DeadLetterKey::of(sequence);
            self.keep_untold_rejection(key, reason.to_owned(), attempts, losses);
        }
        let place = RejectionPlace::Stage(self.stage_name(assigned.stage));
        let alarm = self.record_final_rejection(sequence, place, reason);
        self.count_final_rejection_in_stage(assigned, alarm);
        self.emit_watch_failed(sequence, FailCause::Rejected);
        if !is_untold {
            self.retain_id(origin);
            let rejection = has_marks.then_some(VariantRejection {
                dead_letter: None,
                session,
            });
            self.allow_correction(origin, rejection);
        }
        self.release();
    }

    /// Creates the dead letter of a final rejection whose sender is not told. The sender may correct the message if no
    /// destination has it.
    pub(super) fn keep_untold_rejection(
        &mut self,
        key: DeadLetterKey,
        reason: String,
        attempts: u32,
        losses: u32,
    ) {
        let all = self.interface.all_destinations();
        let Some(slot) = self.interface.slot_mut(key.sequence) else {
            return self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
        };
        let may_correct = is_only_version(slot, key, all);
        slot.details_mut().sender = if may_correct {
            SenderState::LostCorrection
        } else {
            SenderState::Accepted
        };
        let origin = slot.origin();
        let rejection = VariantRejection {
            dead_letter: Some(key),
            session: slot.session,
        };
        let cause = match key.destination {
            None => FailCause::FinalRejection,
            Some(_) => FailCause::FinalDeliveryRejection,
        };
        self.keep_dead_letter(key, MessageFailure { cause, reason }, attempts, losses);
        if may_correct {
            self.allow_correction(origin, Some(rejection));
        }
    }

    /// Returns true if `key` is the dead letter of a final rejection, and is not being redriven.
    fn is_untold_rejection(&self, key: DeadLetterKey) -> bool {
        let mut untold = self.interface.dead_letters.untold();
        untold.any(|(_, keys)| keys.contains(&key))
    }

    /// Removes the dead letter of a final rejection that a correction replaces, or whose record expires.
    pub(super) fn close_untold_rejection(&mut self, key: DeadLetterKey) {
        if self.is_untold_rejection(key)
            && let Ok(dead_letter) = self.dead_letter(key)
        {
            let event = self.dead_letter_event(key.sequence, &dead_letter, WatchKind::Discarded);
            self.remove_dead_letter(key);
            self.emit_watch_events(key.destination, &[event]);
        }
    }

    /// Removes the dead letters of the receivers that finally rejected the message `source`, once a copy for
    /// `destinations` has been appended.
    pub(super) fn close_resent_rejections(
        &mut self,
        source: Sequence,
        destinations: DestinationSet,
    ) {
        for number in destinations.numbers() {
            let key = DeadLetterKey {
                sequence: source,
                destination: Some(number),
            };
            if self.is_untold_rejection(key) {
                self.remove_dead_letter(key);
            }
        }
    }

    /// Removes what is left of the final rejections of the messages `from..=through`, whose records expire.
    pub(super) fn expire_rejections(&mut self, from: Sequence, through: Sequence) {
        let untold = self.interface.dead_letters.untold();
        let expired = untold.flat_map(|(_, keys)| {
            let keys = keys.range(DeadLetterKey::of(from)..).copied();
            keys.take_while(|key| key.sequence <= through)
        });
        for key in expired.collect::<Vec<_>>() {
            self.close_untold_rejection(key);
        }
        let has_expired = |latest: &LatestRejection| {
            let told = latest.told.as_ref();
            told.is_some_and(|(sequence, _)| *sequence <= through)
        };
        if self
            .interface
            .final_rejections
            .latest
            .values()
            .any(has_expired)
        {
            let latest = self.interface.extras.final_rejections.latest.values_mut();
            for latest in latest.filter(|latest| has_expired(latest)) {
                latest.told = None;
            }
            self.put_final_rejections();
        }
    }

    /// Withdraws the producer's right to correct the message of which an operator appends the copy `slot`. The right
    /// survives a resend unless a final rejection gave it, and likewise a reprocessing (`is_original`) on an interface
    /// without verdicts.
    pub(super) fn withdraw_correction_for_copy(&mut self, slot: &mut Slot, is_original: bool) {
        let interface = &*self.interface;
        let variant = interface.variants.get(slot.origin());
        let withdraws = is_original && interface.config.has_verdicts()
            || variant.is_some_and(|variant| variant.rejection.is_some());
        // If the copy is only for some destinations, another copy may reach the others.
        let all = interface.all_destinations();
        if withdraws
            && self.withdraw_correction(slot.origin())
            && self.level >= FeatureLevel::AWAITED_VERDICTS
            && slot.destinations.intersection(all) == all
        {
            slot.details_mut().sender = SenderState::LostCorrection;
        }
    }

    /// Records a final rejection of a destination's head.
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

    /// Records the latest final rejection at `rejection.place`, from which the status reports an alarm. `is_failing`
    /// says whether the dependency counts as failing now.
    pub(super) fn note_latest_rejection(
        &mut self,
        dependency: DependencyId,
        key: DeadLetterKey,
        rejection: RejectionAlarm,
        is_failing: bool,
    ) {
        let at = rejection.since;
        let is_told = self.interface.dead_letters.get(key).is_none();
        let all = &mut self.interface.extras.final_rejections.latest;
        let earlier = all
            .get(&rejection.place)
            .filter(|earlier| at.0.abs_diff(earlier.at.0) < REJECTION_ALARM_MS)
            .and_then(|earlier| earlier.alarm_since);
        let latest = LatestRejection {
            dependency,
            at,
            alarm_since: is_failing.then(|| earlier.unwrap_or(at)),
            told: is_told.then_some((key.sequence, rejection.reason)),
        };
        all.insert(rejection.place, latest);
        self.put_final_rejections();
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
            self.interface.extras.final_rejections.latest.remove(&place);
            self.put_final_rejections();
        }
    }

    pub(super) fn put_final_rejections(&mut self) {
        let row = Row::FinalRejections(Box::new(self.interface.final_rejections.clone()));
        self.put(Key::FinalRejections(self.interface.id), row);
    }
}

/// Returns true if no destination has received any version of the message that gets the final rejection `key`, or
/// will. `all` is the interface's destinations.
fn is_only_version(slot: &Slot, key: DeadLetterKey, all: DestinationSet) -> bool {
    let replaces_rejected = slot.sender() == SenderState::LostCorrection;
    match key.destination {
        None => {
            let details = slot.details.as_deref();
            let is_copy = details.is_some_and(|details| details.resend_of.is_some());
            replaces_rejected || !is_copy && slot.only_for().is_none()
        }
        Some(number) => {
            slot.destinations.intersection(all) == DestinationSet::of(number)
                && (replaces_rejected || slot.origin() == key.sequence)
        }
    }
}
