//! The reference model's final rejections: who is told, which leave a dead letter, and what the sender may send next.

use super::levels;
use super::model::{InterfaceModel, Message, Rejection, Status};
use ordo_core::{EventKind, FailCause, GiveUpCause, Ingest, OnReject, SenderState, WatchKind};

impl InterfaceModel {
    /// Returns true if rejecting this message is a final rejection under the setting `on_reject`.
    pub fn is_final(&self, on_reject: OnReject, sequence: u64) -> bool {
        let message = self.message(sequence).expect("in range");
        on_reject == OnReject::Final
            && self.config.keep_payload_hours > 0
            && (self.level >= levels::AWAITED_VERDICTS
                || message.redrive_of.is_none() && message.resend_of.is_none())
    }

    fn is_verdict_awaited(&self, sequence: u64) -> bool {
        self.message(sequence).is_some_and(|message| {
            message.sender == SenderState::AwaitsVerdict
                && message.status == Status::Pending
                && !message.derived
                && message.redrive_of.is_none()
        })
    }

    pub fn forgo_verdict(&mut self, sequence: u64) {
        if self.is_verdict_awaited(sequence) {
            self.message_mut(sequence).sender = SenderState::Accepted;
        }
    }

    /// Ends the sender's wait for a message that has completed a stage, if no later stage rejects finally.
    pub fn settle_verdict(&mut self, sequence: u64) {
        let message = self.message(sequence).expect("in range");
        let is_final = |stage: &usize| self.stages[*stage].config.on_reject == OnReject::Final;
        if !message.stages_left().iter().any(is_final) {
            self.forgo_verdict(sequence);
        }
    }

    /// Applies a stage's final rejection.
    pub fn reject_finally(&mut self, sequence: u64, reason: &str, now: u64) {
        let has_marks = self.level >= levels::AWAITED_VERDICTS;
        let is_untold = has_marks && !self.is_verdict_awaited(sequence);
        let message = self.message_mut(sequence);
        message.status = Status::Failed(FailCause::Rejected);
        message.given_up = Some(GiveUpCause::Rejected);
        message.events.push(EventKind::RejectionFinal);
        let root = message.root;
        let told = Rejection {
            dead_letter: None,
            session: message.session,
        };
        if is_untold {
            self.keep_untold_rejection(sequence, None, reason);
        } else {
            self.retain_id(root, now);
            self.let_correct(root, has_marks.then_some(told));
        }
        self.emit_watch_event(sequence, None, WatchKind::Failed(FailCause::Rejected));
    }

    /// Keeps the dead letter of a final rejection, and lets the sender correct a message that no destination has.
    pub fn keep_untold_rejection(&mut self, sequence: u64, at: Option<usize>, reason: &str) {
        let message = self.message(sequence).expect("in range");
        let replaces_rejected = message.sender == SenderState::LostCorrection;
        let may_correct = match at {
            None => replaces_rejected || message.resend_of.is_none() && message.only_for.is_none(),
            Some(number) => {
                self.numbers().all(|it| it == number || !message.is_for(it))
                    && (replaces_rejected || !message.derived)
            }
        };
        self.message_mut(sequence).sender = if may_correct {
            SenderState::LostCorrection
        } else {
            SenderState::Accepted
        };
        let dead_letter = match at {
            None => self.dead_letter_of(sequence, FailCause::FinalRejection, reason),
            Some(number) => {
                let cause = FailCause::FinalDeliveryRejection;
                let mut dead_letter = self.dead_letter_for((number, sequence), cause, reason);
                dead_letter.losses = self.destinations[number].losses;
                dead_letter
            }
        };
        let root = dead_letter.message.root;
        let rejection = Rejection {
            dead_letter: Some(dead_letter.key),
            session: dead_letter.message.session,
        };
        self.add_dead_letter(dead_letter);
        if may_correct {
            self.let_correct(root, Some(rejection));
        }
    }

    /// Returns the numbers of the destinations that have not been removed.
    fn numbers(&self) -> impl Iterator<Item = usize> {
        (0..self.destinations.len()).filter(|number| !self.is_removed(*number))
    }

    fn is_untold_rejection(&self, at: (u64, Option<u8>)) -> bool {
        self.dead_letter(at)
            .is_some_and(|it| it.cause.is_final_rejection() && it.redriven_as.is_none())
    }

    pub fn close_untold_rejection(&mut self, at: (u64, Option<u8>)) {
        if self.is_untold_rejection(at) {
            self.dead_letters.retain(|it| it.key != at);
            self.emit_watch_event(at.0, at.1.map(usize::from), WatchKind::Discarded);
        }
    }

    /// Removes the dead letters of final rejections whose records have expired after the sequence `before`.
    pub fn expire_rejections(&mut self, before: u64) {
        let mut keys: Vec<_> = self.dead_letters.iter().map(|it| it.key).collect();
        keys.retain(|(sequence, _)| (before + 1..=self.forgotten).contains(sequence));
        keys.sort_unstable();
        for at in keys {
            self.close_untold_rejection(at);
        }
    }

    /// Takes the right to correct from the sender of a finally rejected message whose dead letter is redriven.
    pub fn note_redrive(&mut self, at: (u64, Option<u8>)) {
        let dead_letter = self.dead_letter(at).expect("it is redriven");
        if dead_letter.cause.is_final_rejection() {
            let root = dead_letter.message.root;
            self.message_mut(root).discarded = false;
        }
    }

    /// Appends a resent or reprocessed (`is_original`) copy, which replaces a final rejection.
    pub fn push_operators_copy(&mut self, mut copy: Message, is_original: bool) {
        let withdraws_any = is_original && self.config.has_verdicts();
        let is_for_all = self.numbers().all(|number| copy.is_for(number));
        let has_marks = self.level >= levels::AWAITED_VERDICTS;
        let root = self.message_mut(copy.root);
        copy.sender = SenderState::Accepted;
        if (withdraws_any || root.rejection.is_some())
            && std::mem::take(&mut root.discarded)
            && root.variant
            && is_for_all
            && has_marks
        {
            copy.sender = SenderState::LostCorrection;
        }
        let source = copy.resend_of.expect("it is a copy");
        for number in copy.named.clone().unwrap_or_default() {
            if self.is_untold_rejection((source, Some(number))) {
                self.dead_letters
                    .retain(|it| it.key != (source, Some(number)));
            }
        }
        self.push_copy(copy);
    }

    /// If an ingest repeats a finally rejected message and is validated again, returns the id's newest message, and
    /// whether the sender was told of the rejection.
    pub fn repeated_rejection(&self, c: &Ingest) -> Option<(u64, bool)> {
        let variants = self.variants(c.message_id);
        let newest = *variants.last()?;
        let message = self.message(newest).filter(|it| it.discarded)?;
        let dead_letter = message.rejection?.dead_letter;
        let has_digest = |it: &u64| self.message(*it).is_some_and(|it| it.digest == c.digest);
        let same = variants.into_iter().rfind(has_digest)?;
        let rejection = self.message(same)?.rejection?;
        let is_replay = c.session.is_some_and(|(id, received)| {
            let known = self.sessions.iter().find(|it| it.id == id.0.get());
            rejection.session == Some(id.0.get())
                && received.0 < same
                && known.is_none_or(|it| it.received < same)
        });
        let has_next_number = c.numbered.as_ref().is_none_or(|(name, number)| {
            let known = self.producers.iter().find(|it| it.name == *name);
            *number == known.map_or(1, |it| it.last + 1)
        });
        let is_open = dead_letter.is_none_or(|at| same == newest && self.dead_letter(at).is_some());
        (is_open && !is_replay && has_next_number)
            .then_some((newest, rejection.dead_letter.is_none()))
    }
}
