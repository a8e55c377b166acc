//! The reference model of the steps that follow a message's outcome: releasing it, parking it, skipping it at
//! destinations that do not get it, and finishing it.

use super::levels;
use super::model::{
    DeadLetter, DeliveredContent, DeliveryEnd, InterfaceModel, Message, ModelWait, Status,
    held_until,
};
use super::model_holds::PARKED;
use ordo_core::{EventKind, FailCause, GiveUpCause, InterfaceConfig, OnFailure};

impl InterfaceModel {
    /// Until nothing changes any more: releases messages, skips them at destinations that do not get them, finishes
    /// them, and checks them for key order. Runs after every command.
    pub fn settle(&mut self, now: u64) {
        while self.end_redrives()
            || self.release_one()
            || self.pass_over_one()
            || self.finish_one(now)
            || self.screen()
        {}
        self.release_rejected();
        if self.config.keep_payload_hours == 0 {
            self.payloads_gone = self.finished();
        }
        for sequence in 1..=self.last() {
            if self.message(sequence).expect("in range").variant && !self.keeps_variant(sequence) {
                let message = self.message_mut(sequence);
                message.variant = false;
                let own_id = message.id;
                let sent_as = message.sent_as;
                // The deduplication entry for this variant of the message id expires here, but a producer's latest
                // sequence number is remembered permanently. Record the producer's own id with that number, instead of
                // the derived id.
                let producers = self.producers.iter_mut();
                for producer in producers.filter(|there| there.message_id == own_id) {
                    producer.message_id = sent_as;
                }
            }
        }
    }

    /// Removes each dead letter whose redrive all of its destinations have passed. Returns true if there was one.
    fn end_redrives(&mut self) -> bool {
        let has_ended = |sequence: &u64| {
            let message = self.message(*sequence).expect("in range");
            let mut own = (0..self.destinations.len())
                .filter(|number| message.is_for(*number))
                .peekable();
            self.level >= levels::REDRIVES_END_AT_DESTINATIONS
                && own.peek().is_some()
                && own.all(|number| !self.is_removed(number) && message.ends[number].is_some())
        };
        let redrives = self.dead_letters.iter().filter_map(|it| it.redriven_as);
        let ended: Vec<_> = redrives.filter(has_ended).map(Some).collect();
        self.dead_letters
            .retain(|dead_letter| !ended.contains(&dead_letter.redriven_as));
        !ended.is_empty()
    }

    fn release_one(&mut self) -> bool {
        let next = self.watermark() + 1;
        let Some(message) = self.message(next) else {
            return false;
        };
        let named = message.named.as_deref().unwrap_or_default();
        if message.status == Status::Ready
            && !named.is_empty()
            && message.only_for.is_none()
            && message.resend_of.is_none()
            && message.redrive_of.is_none_or(|(_, at)| at.is_none())
            && named
                .iter()
                .all(|number| self.is_removed(usize::from(*number)))
        {
            // This text must match the one in `ordo-core`.
            let reason = "all destinations to which it was routed have been removed, so a retry fails again; route it anew with --from-original (`ordo dlq redrive`, or `ordo resolve edit` for a held key)";
            self.fail(next, FailCause::Rejected, reason);
            return true;
        }
        if self.wait_reason(message).is_some() {
            return false;
        }
        let failed = matches!(message.status, Status::Failed(_)) && message.given_up.is_none();
        if self.is_parked_next(message) {
            self.park(next);
        } else if let Some(key) = message.key.clone()
            && failed
            && self.config.hold_key
        {
            self.hold_key(None, key, next);
        } else if self.overtakes(message) {
            let block = self.assign_new_ids(vec![(next, None)]);
            self.reenter(block);
        }
        let message = self.message_mut(next);
        message.released = true;
        let by_operator = message.given_up.is_some_and(|by| by != GiveUpCause::ByTime);
        self.failures = match message.status {
            Status::Failed(_) if !by_operator => self.failures + 1,
            _ => 0,
        };
        true
    }

    /// Returns the reason for which `message`, the first unreleased one, cannot be released yet, or `None` if it can.
    pub fn wait_reason(&self, message: &Message) -> Option<ModelWait> {
        let fits = match message.status {
            Status::Pending => return Some(ModelWait::Stage),
            Status::Filtered | Status::Cancelled | Status::Parked => true,
            Status::Ready if self.is_parked_next(message) => self.has_capacity_to_park(message),
            Status::Ready => true,
            Status::Failed(_) => {
                if let Some(decision) = self.held_by(message, &self.config) {
                    return Some(decision);
                }
                message.is_without_dead_letter() || !self.over_cap()
            }
        };
        (!fits).then_some(ModelWait::Capacity)
    }

    pub fn has_capacity_to_park(&self, message: &Message) -> bool {
        // If the message is a redrive, the new dead letter replaces the old one, so do not count the old one.
        let mut after = self.clone();
        after
            .dead_letters
            .retain(|there| Some(there.key) != message.redrive_of);
        let (count, bytes) = after.capped();
        let bytes = bytes + message.body.payload.len() as u64;
        count < self.config.dead_letters_max as usize && bytes <= self.config.dead_letter_bytes_max
    }

    /// Returns the failure hold that `config` imposes on the message: until an operator decides, or until a time.
    /// `None` if the message is not held.
    pub fn held_by(&self, message: &Message, config: &InterfaceConfig) -> Option<ModelWait> {
        let failed = matches!(message.status, Status::Failed(_));
        if !failed || message.given_up.is_some() || self.is_parked_next(message) {
            return None;
        }
        let many = config.halt_after_failures;
        if many > 0 && self.failures + 1 >= many {
            return Some(ModelWait::Operator);
        }
        if config.on_failure == OnFailure::Skip || config.hold_key && message.key.is_some() {
            return None;
        }
        let until = held_until(config.on_failure, message.failed_at);
        Some(until.map_or(ModelWait::Operator, ModelWait::Until))
    }

    /// Returns true if a ready or failed message must be parked on release, because its key is held.
    fn is_parked_next(&self, message: &Message) -> bool {
        // A resend or a redrive for one destination bypasses the key hold if its origin is earlier than those of the
        // held messages.
        let is_resend = message.resend_of.is_some() && message.only_for.is_none();
        let may_pass = is_resend
            || message
                .redriven_for()
                .is_some_and(|n| self.holds_keys_for(n));
        let is_held = if may_pass && message.status == Status::Ready {
            self.follows_held(None, message)
        } else {
            self.hold(None, message.key.as_ref()).is_some()
        };
        let status = matches!(message.status, Status::Ready | Status::Failed(_));
        is_held && status && message.given_up.is_none()
    }

    fn park(&mut self, sequence: u64) {
        let message = self.message(sequence).expect("in range").clone();
        match message.status {
            Status::Failed(_) => {
                let mut dead_letters = self.dead_letters.iter_mut();
                let dead_letter =
                    dead_letters.find(|dead_letter| dead_letter.key == (sequence, None));
                dead_letter.expect("it failed").parked = true;
            }
            _ => {
                let mut dead_letter = self.dead_letter_of(sequence, FailCause::HeldKey, PARKED);
                dead_letter.parked = true;
                dead_letter.attempts = 0;
                dead_letter.losses = 0;
                self.add_dead_letter(dead_letter);
            }
        }
        let message = self.message_mut(sequence);
        message.status = Status::Parked;
        message.events.push(EventKind::Parked);
    }

    fn pass_over_one(&mut self) -> bool {
        for number in 0..self.destinations.len() {
            let is_removed = self.is_removed(number);
            let next = self.messages.iter_mut().find(|m| m.ends[number].is_none());
            if let Some(next) = next.filter(|m| m.released && (is_removed || !m.is_for(number))) {
                next.ends[number] = Some(if next.is_for(number) {
                    DeliveryEnd::Dropped
                } else {
                    DeliveryEnd::Passed
                });
                return true;
            }
        }
        false
    }

    fn finish_one(&mut self, now: u64) -> bool {
        let finished = |m: &Message| m.finished_at.is_none() && m.is_finished();
        let Some(at) = self.messages.iter().position(finished) else {
            return false;
        };
        let message = &mut self.messages[at];
        message.finished_at = Some(now);
        if message.is_dropped() {
            self.dropped.insert(at as u64 + 1);
            message.events.push(ordo_core::EventKind::Cancelled);
        }
        message.keeps_root =
            self.level >= levels::KEPT_BODIES_OF_COPIES && message.status == Status::Ready;
        self.trim_dedup_window();
        let sequence = Some(at as u64 + 1);
        self.dead_letters
            .retain(|dead_letter| dead_letter.redriven_as != sequence);
        true
    }

    /// Builds a dead letter from the current state of a message.
    pub fn dead_letter_of(&self, sequence: u64, cause: FailCause, reason: &str) -> DeadLetter {
        let message = self.message(sequence).expect("in range").clone();
        let stage = self.stages.get(message.stage);
        let outages = stage.map_or(0, |s| s.outages + u32::from(s.outage.is_some()));
        DeadLetter {
            key: (sequence, None),
            cause,
            attempts: message.attempts,
            losses: message.losses,
            reason: reason.to_owned(),
            redriven_as: None,
            outages: outages - message.outages_before,
            parked: false,
            message,
        }
    }

    /// Adds a dead letter. If the message was itself a redrive, the new dead letter replaces the redriven one.
    pub fn add_dead_letter(&mut self, dead_letter: DeadLetter) {
        let old = dead_letter.message.redrive_of;
        self.dead_letters
            .retain(|there| Some(there.key) != old && there.key != dead_letter.key);
        self.dead_letters.push(dead_letter);
    }

    /// Acknowledges all sequences up to and including `through` for a destination.
    pub fn acknowledge_through(&mut self, destination: usize, through: u64, now: u64) {
        self.note_attempts(destination);
        for sequence in self.checkpoint(destination) + 1..=through {
            self.emit_acknowledged_event(sequence, destination);
        }
        for sequence in self.checkpoint(destination) + 1..=through {
            let sight = self.content_for(sequence, destination);
            let end = &mut self.message_mut(sequence).ends[destination];
            if end.is_some() {
                continue;
            }
            let to = match sight {
                DeliveredContent::Message => DeliveryEnd::Delivered,
                DeliveredContent::Skip(_) => DeliveryEnd::Skipped,
                DeliveredContent::Nothing => DeliveryEnd::Passed,
            };
            *end = Some(to);
            if to == DeliveryEnd::Delivered {
                self.destinations[destination].failures = 0;
            }
            if to == DeliveryEnd::Delivered {
                self.destinations[destination].delivered += 1;
            }
            if to == DeliveryEnd::Skipped {
                self.destinations[destination].skipped += 1;
            }
        }
        self.reset_head_state(destination, now);
    }

    /// Resets the destination's counters, edit and pause for the head, after the destination is done with that message.
    pub fn reset_head_state(&mut self, destination: usize, now: u64) {
        let there = &mut self.destinations[destination];
        there.attempts = 0;
        there.losses = 0;
        there.reason.clear();
        there.repeats = 0;
        there.tries.clear();
        there.refused = None;
        there.edited = None;
        there.suspended_until = there.suspended_until.min(now);
    }
}
