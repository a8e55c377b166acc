//! The reference model of delivery: consumers' answers, and operators' decisions about a destination's head.

use super::levels;
use super::model::{
    DeadLetter, DeliveredContent, DeliveryEnd, InterfaceModel, held_until, size_of,
};
use ordo_core::limits::TRIES_MAX;
use ordo_core::{
    Answer, AnswerKind, Decision, DestinationNumber, DismissRejections, Epoch, EventKind,
    FailCause, GrantEnd, InterfaceConfig, NoteDelivery, OnFailure, Refusal, Reply, Resolve,
    ResumeDelivery, Sequence, SkipDelivery, Status, TryKind, Turn, WatchKind,
};

const GIVEN_UP: &str = "given up for this destination by a person";

impl InterfaceModel {
    pub fn answer(&mut self, c: &Answer, (now, wall): (u64, u64)) -> Result<Reply, Refusal> {
        let number = usize::from(c.destination.0);
        let destination = self.destination(number);
        let destination = destination.ok_or(Refusal::UnknownDestination(c.destination.0))?;
        if destination.holder.is_none() || destination.epoch != c.epoch.0 {
            return Err(Refusal::WrongEpoch {
                given: c.epoch,
                current: Epoch(destination.epoch),
            });
        }
        if c.sequence.0 > self.watermark() {
            return Err(Refusal::NotReleased {
                given: c.sequence,
                watermark: Sequence(self.watermark()),
            });
        }
        let checkpoint = self.checkpoint(number);
        let reply = Ok(Reply::Answered {
            checkpoint: Sequence::ZERO,
        });
        if matches!(c.kind, AnswerKind::Ack) {
            if c.sequence.0 > checkpoint {
                self.note_repeats(number);
                self.acknowledge_through(number, c.sequence.0, now);
            }
            return reply;
        }
        if c.sequence.0 != checkpoint + 1 {
            return Err(Refusal::NotHead {
                given: c.sequence,
                head: Sequence(checkpoint + 1),
            });
        }
        let is_message = self.content_for(c.sequence.0, number) == DeliveredContent::Message;
        let attempts = destination.attempts + 1;
        let rejected = match &c.kind {
            AnswerKind::Unavailable { .. } => None,
            _ if !is_message => return Err(Refusal::SkipMarker(c.sequence)),
            AnswerKind::Crashed { .. } => {
                unreachable!("the model's consumers do not report crashes")
            }
            AnswerKind::Reject { reason } | AnswerKind::OwnReject { reason } => {
                Some((FailCause::DeliveryRejected, reason))
            }
            AnswerKind::Retry { reason, .. } => {
                let max = self.config.destinations[number].max_attempts;
                (attempts >= max).then_some((FailCause::DeliveryAttempts, reason))
            }
            AnswerKind::Ack => unreachable!("answered above"),
            AnswerKind::Behind { .. } => unreachable!("the model's receivers lose nothing"),
        };
        if matches!(c.kind, AnswerKind::Reject { .. })
            && self.is_final(self.config.destinations[number].on_reject, c.sequence.0)
        {
            if self.level >= levels::AWAITED_VERDICTS
                && let Some((_, reason)) = rejected
            {
                self.keep_untold_rejection(c.sequence.0, Some(number), reason);
            }
            let failed = WatchKind::Skipped(Status::Failed(FailCause::DeliveryRejected));
            self.emit_watch_event(c.sequence.0, Some(number), failed);
            self.destinations[number].failures = 0;
            let events = [EventKind::DeliveryRejected, EventKind::RejectionFinal];
            self.pass_rejected((number, c.sequence.0), &events, now);
            return reply;
        }
        if let Some((cause, reason)) = rejected {
            let at = (number, c.sequence.0);
            self.handle_refusal(at, (cause, reason), attempts, (now, wall))?;
            return reply;
        }
        if let AnswerKind::Retry { .. } = c.kind {
            self.destinations[number].attempts = attempts;
            self.message_mut(c.sequence.0)
                .events
                .push(EventKind::DeliveryRetried);
        }
        let kind = match c.kind {
            AnswerKind::Unavailable { sent: true, .. } => TryKind::Sent,
            AnswerKind::Unavailable { .. } => TryKind::Unavailable,
            _ => TryKind::Retry,
        };
        if let AnswerKind::Retry { after_ms, reason }
        | AnswerKind::Unavailable {
            after_ms, reason, ..
        } = &c.kind
        {
            self.postpone(number, now.saturating_add(*after_ms), kind, (reason, wall));
        }
        reply
    }

    /// Handles a receiver's refusal of the head. Depending on the destination's configuration, the message becomes a
    /// dead letter or is held for an operator.
    fn handle_refusal(
        &mut self,
        (number, sequence): (usize, u64),
        (cause, reason): (FailCause, &String),
        attempts: u32,
        (now, wall): (u64, u64),
    ) -> Result<(), Refusal> {
        let on_failure = self.config.destinations[number].on_failure;
        if matches!(on_failure, OnFailure::Skip | OnFailure::HoldKey)
            && !self.halts(&self.config, number)
        {
            return self.reject_delivery((number, sequence), cause, Some(reason), attempts, now);
        }
        let events = &mut self.message_mut(sequence).events;
        events.push(EventKind::DeliveryHeld);
        self.postpone(number, u64::MAX, TryKind::Rejected, (reason, wall));
        self.destinations[number].attempts = attempts;
        self.destinations[number].refused = Some((cause, self.clock));
        Ok(())
    }

    /// Returns true if one more refusal would reach the destination's `halt_after_failures`.
    fn halts(&self, config: &InterfaceConfig, number: usize) -> bool {
        let limit = config.destinations[number].halt_after_failures;
        limit > 0 && self.destinations[number].failures + 1 >= limit
    }

    /// Returns the time at which delivery of a head that was refused at `at` is abandoned, or `None` if only an
    /// operator can end the hold.
    pub fn refused_until(&self, config: &InterfaceConfig, number: usize, at: u64) -> Option<u64> {
        if self.halts(config, number) {
            None
        } else {
            held_until(config.destinations[number].on_failure, at)
        }
    }

    /// Records the loss of a consumer that may have received the head.
    pub fn lose_consumer(&mut self, c: &GrantEnd, name: &str, (now, wall): (u64, u64)) {
        let number = usize::from(c.destination.0);
        let Some(head) = c.lost.filter(|head| self.check_head(number, *head).is_ok()) else {
            return;
        };
        let how = if c.excused {
            "lost its access"
        } else {
            "vanished"
        };
        let reason = format!("consumer {name} {how} with the message in flight");
        let there = &mut self.destinations[number];
        there.repeats += 1;
        there.tries.push((TryKind::Lost, wall, reason.clone()));
        there.reason.clone_from(&reason);
        if !c.excused {
            there.losses += 1;
        }
        if !c.excused && (1..=there.losses).contains(&self.config.destinations[number].max_losses) {
            let attempts = there.attempts;
            let failure = (FailCause::DeliveryLosses, &reason);
            // If the dead letters are at their cap, this fails and the message remains the head.
            let _ = self.handle_refusal((number, head.0), failure, attempts, (now, wall));
        }
    }

    /// Adds an event to the head's history for each recent attempt that ended in an outage or a lost consumer. Called
    /// just before the destination moves past the head.
    pub fn note_attempts(&mut self, number: usize) {
        let head = self.checkpoint(number) + 1;
        if self.level >= levels::UNANSWERED_ATTEMPTS
            && self.content_for(head, number) == DeliveredContent::Message
        {
            let tries = self.destinations[number].tries.iter().rev().take(TRIES_MAX);
            let unanswered = tries.filter(|it| !matches!(it.0, TryKind::Retry | TryKind::Rejected));
            let events = vec![EventKind::DeliveryUnavailable; unanswered.count()];
            self.message_mut(head).events.extend(events);
        }
    }

    fn postpone(
        &mut self,
        number: usize,
        until: u64,
        kind: TryKind,
        (reason, wall): (&String, u64),
    ) {
        let destination = &mut self.destinations[number];
        destination.suspended_until = until;
        destination.refused = None;
        destination.reason.clone_from(reason);
        if reason.is_empty() {
            destination.reason = "no reason given".to_owned();
        }
        if kind == TryKind::Sent {
            destination.repeats += 1;
        }
        let said = destination.reason.clone();
        destination.tries.push((kind, wall, said));
        destination.turn += 1;
        destination.epoch += 1;
    }

    pub fn note_repeats(&mut self, number: usize) {
        if self.destinations[number].repeats > 0 {
            let head = self.checkpoint(number) + 1;
            let events = &mut self.message_mut(head).events;
            events.push(EventKind::DeliveryRepeated);
        }
    }

    pub fn skip_delivery(&mut self, c: &SkipDelivery, now: u64) -> Result<Reply, Refusal> {
        let number = usize::from(c.destination.0);
        self.check_turn(c.destination, c.turn)?;
        self.check_head(number, c.sequence)?;
        let attempts = self.destinations[number].attempts;
        let cause = FailCause::DeliveryRejected;
        self.reject_delivery((number, c.sequence.0), cause, None, attempts, now)?;
        Ok(Reply::Decided {
            turn: Turn(self.destinations[number].turn),
        })
    }

    /// Returns an error unless `given` is the destination's head, is released, and is a real message rather than a skip
    /// marker.
    fn check_head(&self, number: usize, given: Sequence) -> Result<(), Refusal> {
        let watermark = Sequence(self.watermark());
        if given > watermark {
            return Err(Refusal::NotReleased { given, watermark });
        }
        let head = Sequence(self.checkpoint(number) + 1);
        if given != head {
            return Err(Refusal::NotHead { given, head });
        }
        match self.content_for(head.0, number) {
            DeliveredContent::Message => Ok(()),
            _ => Err(Refusal::SkipMarker(head)),
        }
    }

    /// Applies an operator's decision about a destination's head, or the timeout of the hold on that head.
    pub fn resolve_delivery(
        &mut self,
        destination: DestinationNumber,
        c: &Resolve,
        now: u64,
    ) -> Result<Reply, Refusal> {
        let number = usize::from(destination.0);
        let sequence = c.sequence.0;
        let there = self.destination(number);
        let there = there.ok_or(Refusal::UnknownDestination(destination.0))?;
        self.check_turn(destination, c.turn.unwrap_or(Turn(there.turn)))?;
        self.check_head(number, c.sequence)?;
        let there = &self.destinations[number];
        let refused = there.refused;
        let attempts = there.attempts;
        let reason = there.reason.clone();
        let at = (number, sequence);
        match &c.decision {
            Decision::BypassBreaker => unreachable!("the model has no breaker"),
            Decision::Retry => self.deliver_again(number, now),
            Decision::Edit(edit) => {
                let root = self.message(sequence).expect("it is at the head").root;
                let edited = self.edit(root, edit);
                self.destinations[number].edited = Some(edited);
                self.message_mut(sequence).events.push(EventKind::Edited);
                self.deliver_again(number, now);
            }
            Decision::Skip => {
                let cause = refused.map_or(FailCause::DeliveryRejected, |(cause, _)| cause);
                self.reject_delivery(at, cause, None, attempts, now)?;
            }
            Decision::TimeUp => {
                let over = |refused_at| {
                    self.refused_until(&self.config, number, refused_at)
                        .is_some_and(|until| until <= self.clock)
                };
                let refused = refused.filter(|(_, refused_at)| over(*refused_at));
                let (cause, _) = refused.ok_or(Refusal::StillHeld(c.sequence))?;
                self.reject_delivery(at, cause, Some(&reason), attempts, now)?;
            }
        }
        Ok(Reply::Resolved {
            turn: Turn(self.destinations[number].turn),
            released: 0,
        })
    }

    fn deliver_again(&mut self, number: usize, now: u64) {
        let there = &mut self.destinations[number];
        there.suspended_until = there.suspended_until.min(now);
        if there.refused.take().is_some() {
            there.attempts = 0;
            there.losses = 0;
            there.failures = 0;
        }
        there.turn += 1;
        there.epoch += 1;
    }

    /// Cancels a released message for one destination, which then receives a skip marker instead.
    pub fn cancel_delivery(
        &mut self,
        destination: DestinationNumber,
        given: Sequence,
        now: u64,
    ) -> Result<Reply, Refusal> {
        let number = usize::from(destination.0);
        if self.destination(number).is_none() {
            return Err(Refusal::UnknownDestination(destination.0));
        }
        let watermark = Sequence(self.watermark());
        if given > watermark {
            return Err(Refusal::NotReleased { given, watermark });
        }
        let checkpoint = Sequence(self.checkpoint(number));
        if given <= checkpoint {
            return Err(Refusal::Acknowledged { given, checkpoint });
        }
        if self.content_for(given.0, number) != DeliveredContent::Message {
            return Err(Refusal::SkipMarker(given));
        }
        if given == checkpoint.next() {
            self.note_attempts(number);
            self.reset_head_state(number, now);
        }
        let message = self.message_mut(given.0);
        message.cancelled_for.push(number);
        message.events.push(EventKind::Cancelled);
        self.destinations[number].turn += 1;
        self.destinations[number].epoch += 1;
        Ok(Reply::Done)
    }

    pub fn resume_delivery(&mut self, c: &ResumeDelivery, now: u64) -> Result<Reply, Refusal> {
        let there = self.destination(usize::from(c.destination.0));
        let there = there.ok_or(Refusal::UnknownDestination(c.destination.0))?;
        self.check_turn(c.destination, c.turn.unwrap_or(Turn(there.turn)))?;
        let number = usize::from(c.destination.0);
        if self.destinations[number].suspended_until > now {
            self.deliver_again(number, now);
        }
        Ok(Reply::Decided {
            turn: Turn(self.destinations[number].turn),
        })
    }

    pub fn note_delivery(&mut self, c: &NoteDelivery) -> Result<Reply, Refusal> {
        let number = usize::from(c.destination.0);
        let there = self.destination(number);
        let there = there.ok_or(Refusal::UnknownDestination(c.destination.0))?;
        if c.epoch.0 > there.epoch {
            return Err(Refusal::WrongEpoch {
                given: c.epoch,
                current: Epoch(there.epoch),
            });
        }
        let checkpoint = Sequence(self.checkpoint(number));
        if c.sequence > checkpoint {
            let given = c.sequence;
            return Err(Refusal::NotAcknowledged { given, checkpoint });
        }
        if !self.has_history(c.sequence.0) {
            return Err(Refusal::Forgotten(c.sequence));
        }
        let event = if c.is_rejection && self.level >= levels::LATE_REJECTIONS {
            self.destinations[number].rejected_late.insert(c.sequence.0);
            if self.level >= levels::KEPT_LATE_REJECTIONS && !self.is_kept_rejected(c.sequence.0) {
                self.keep_rejected(c);
            }
            EventKind::RejectedLate
        } else {
            EventKind::Noted
        };
        self.message_mut(c.sequence.0).events.push(event);
        Ok(Reply::Done)
    }

    /// True while a message's record and events are kept.
    pub fn has_history(&self, sequence: u64) -> bool {
        sequence > self.forgotten
            || self.is_kept_rejected(sequence)
            || self.dead_letters.iter().any(|l| l.key.0 == sequence)
    }

    fn is_kept_rejected(&self, sequence: u64) -> bool {
        self.kept_rejected.iter().any(|(kept, _)| *kept == sequence)
    }

    /// Retains a message that was rejected late, together with the origin's payload. If the command does not name the
    /// origin, the state machine knows a finished copy's origin only if that copy is the last one that retains the
    /// origin's payload.
    fn keep_rejected(&mut self, note: &NoteDelivery) {
        let sequence = note.sequence.0;
        let message = self.message(sequence).expect("in range");
        let last_copy = self
            .messages
            .iter()
            .rposition(|copy| copy.root == message.root && copy.keeps_root);
        let is_known = note.origin.is_some()
            || !message.is_finished()
            || sequence > self.payloads_gone && last_copy == Some(sequence as usize - 1);
        let root = if is_known { message.root } else { sequence };
        self.kept_rejected
            .push((sequence, self.is_stored(root).then_some(root)));
    }

    /// Stops keeping the messages whose late rejections are all closed.
    pub fn release_rejected(&mut self) {
        self.kept_rejected.retain(|(sequence, _)| {
            self.destinations
                .iter()
                .any(|destination| destination.rejected_late.contains(sequence))
        });
    }

    pub fn dismiss(&mut self, c: &DismissRejections) -> Result<Reply, Refusal> {
        let number = self.number_of(c.destination)?;
        let open = &mut self.destinations[number].rejected_late;
        let is_named = |s: &u64| c.sequences.is_empty() || c.sequences.contains(&Sequence(*s));
        let closed: Vec<u64> = open.iter().copied().filter(is_named).collect();
        open.retain(|s| !is_named(s));
        let left = open.len() as u64;
        for sequence in &closed {
            self.message_mut(*sequence)
                .events
                .push(EventKind::Dismissed);
        }
        let dismissed = closed.len() as u64;
        Ok(Reply::Dismissed { dismissed, left })
    }

    pub fn number_of(&self, destination: DestinationNumber) -> Result<usize, Refusal> {
        let number = Some(usize::from(destination.0)).filter(|n| self.destination(*n).is_some());
        number.ok_or(Refusal::UnknownDestination(destination.0))
    }

    pub fn check_turn(&self, destination: DestinationNumber, given: Turn) -> Result<(), Refusal> {
        let there = self.destination(usize::from(destination.0));
        let there = there.ok_or(Refusal::UnknownDestination(destination.0))?;
        let current = Turn(there.turn);
        if given == current {
            Ok(())
        } else {
            Err(Refusal::StaleDecision { given, current })
        }
    }

    /// Builds the dead letter of a message for one destination, including any edit made for that destination.
    pub fn dead_letter_for(
        &self,
        (number, sequence): (usize, u64),
        cause: FailCause,
        reason: &str,
    ) -> DeadLetter {
        let destination = u8::try_from(number).expect("there are few");
        let mut dead_letter = self.dead_letter_of(sequence, cause, reason);
        dead_letter.key.1 = Some(destination);
        dead_letter.attempts = 0;
        dead_letter.losses = 0;
        dead_letter.message.only_for = None;
        if !cause.is_final_rejection() {
            dead_letter.message.sender = ordo_core::SenderState::Accepted;
        }
        dead_letter.message.named = Some(vec![destination]);
        if let Some((edit, body)) = self.destinations[number].edited.clone()
            && sequence == self.checkpoint(number) + 1
        {
            dead_letter.message.headers_set = size_of(&body.headers);
            dead_letter.message.edit = edit;
            dead_letter.message.body = body;
        }
        dead_letter
    }

    /// Abandons delivery of the head and turns it into a dead letter. `reason` is `None` if an operator made the
    /// decision.
    fn reject_delivery(
        &mut self,
        (number, sequence): (usize, u64),
        cause: FailCause,
        reason: Option<&str>,
        attempts: u32,
        now: u64,
    ) -> Result<(), Refusal> {
        if self.over_cap() {
            return Err(Refusal::DeadLettersFull {
                count: self.capped().0,
                bytes: self.capped().1,
            });
        }
        let by_operator = match self.destinations[number].tries.last() {
            Some((TryKind::Sent | TryKind::Lost, ..)) if self.level >= levels::WITHDRAWN_WRITES => {
                ordo_core::GIVEN_UP_AFTER_SENDING
            }
            _ => GIVEN_UP,
        };
        let mut dead_letter =
            self.dead_letter_for((number, sequence), cause, reason.unwrap_or(by_operator));
        dead_letter.attempts = attempts;
        dead_letter.losses = self.destinations[number].losses;
        self.add_dead_letter(dead_letter);
        let failed = WatchKind::Skipped(Status::Failed(cause));
        self.emit_watch_event(sequence, Some(number), failed);
        if reason.is_none() {
            self.destinations[number].failures = 0;
        } else if self.level >= levels::DESTINATION_POLICIES {
            self.destinations[number].failures += 1;
            self.hold_refused_key(number, sequence);
        }
        self.pass_rejected((number, sequence), &[EventKind::DeliveryRejected], now);
        Ok(())
    }

    fn pass_rejected(&mut self, (number, sequence): (usize, u64), events: &[EventKind], now: u64) {
        self.message_mut(sequence).events.extend(events);
        self.note_attempts(number);
        self.message_mut(sequence).ends[number] = Some(DeliveryEnd::Rejected);
        self.destinations[number].skipped += 1;
        self.destinations[number].epoch += 1;
        self.destinations[number].turn += 1;
        self.reset_head_state(number, now);
    }
}
