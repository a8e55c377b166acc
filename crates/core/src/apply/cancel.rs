//! `Cancel`: stops a message from being delivered, to all destinations or to one.
//!
//! Sequences have no gaps, so the message stays and becomes a skip marker. A released outcome is final (guarantee 5),
//! so after its release a message can only be cancelled for one destination, or while it waits for a decision about its
//! key.

use super::report::Assigned;
use super::{CommandContext, InterfaceContext};
use crate::command::Cancel;
use crate::ids::{DeadLetterKey, DestinationNumber, DestinationSet, Sequence};
use crate::interface::{Decider, Details, GivenUp, ReplyKind, Status};
use crate::invariants::{COUNTED, UNFINISHED};
use crate::mutation::EventKind;
use crate::reply::{Refusal, Reply};
use crate::watch::WatchKind;

impl CommandContext<'_> {
    pub(super) fn cancel(&mut self, command: &Cancel) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let sequence = command.sequence;
        let at = DeadLetterKey {
            sequence,
            destination: command.destination,
        };
        match command.destination {
            _ if context.waits_for_its_key(at) => context.cancel_kept(at),
            Some(number) => context.cancel_delivery(number, sequence, command.is_in_flight)?,
            None => context.cancel_unreleased(sequence)?,
        }
        Ok(Reply::Done)
    }
}

impl InterfaceContext<'_> {
    /// True if a released message is kept because of its key: it failed, or is parked.
    fn waits_for_its_key(&mut self, at: DeadLetterKey) -> bool {
        let dead_letter = self.dead_letter(at);
        dead_letter.is_ok_and(|dead_letter| self.interface.held_key_of(at, &dead_letter).is_some())
    }

    /// Resolves the dead letter in which a message waits for its key.
    fn cancel_kept(&mut self, at: DeadLetterKey) {
        let sequence = at.sequence;
        let scope = at.destination;
        self.cancelled(at);
        let Ok(dead_letter) = self.dead_letter(at) else {
            return self.broken(COUNTED);
        };
        self.retain_id(dead_letter.body.origin());
        let mut event = self.dead_letter_event(sequence, &dead_letter, WatchKind::Cancelled);
        self.remove_dead_letter(at);
        // Another destination may have refused the message from which it was made.
        event.may_come = self.has_others(sequence, event.origin);
        self.tell(scope, &[event]);
        if let Some(key) = dead_letter.key() {
            self.end_empty_hold(scope, key.clone());
        }
        self.release();
    }

    fn cancelled(&mut self, at: DeadLetterKey) {
        self.note_withdrawal(at);
        let place = at
            .destination
            .map_or("", |number| self.interface.destination_name(number));
        self.event(
            at.sequence,
            EventKind::Cancelled,
            place.to_owned(),
            String::new(),
        );
    }

    /// Makes a message a skip marker, whatever a worker is doing with it. Cancelling it once more changes nothing.
    fn cancel_unreleased(&mut self, sequence: Sequence) -> Result<(), Refusal> {
        self.check_unreleased(sequence)?;
        let Some(slot) = self.interface.slot_mut(sequence) else {
            self.broken(UNFINISHED);
            return Ok(());
        };
        let status = slot.status;
        let stage = slot.stage;
        let turn = slot.turn;
        match status {
            Status::Cancelled => return Ok(()),
            Status::Filtered | Status::Parked => return Err(Refusal::SkipMarker(sequence)),
            Status::Failed(_) if slot.given_up() == Some(GivenUp::Rejected) => {
                return Err(Refusal::FinallyRejected(sequence));
            }
            Status::Pending | Status::Ready | Status::Failed(_) => {}
        }
        slot.status = Status::Cancelled;
        slot.turn = turn.next();
        let details = slot.details.as_deref();
        if details.is_some_and(|details| details.deadline_ms.is_some()) {
            // Its deadline is not waited for any more.
            self.stage_changed(stage);
        }
        self.interface.touch_slot(sequence);
        self.end_probe(Assigned {
            sequence,
            stage,
            turn,
            source: Default::default(),
        });
        self.cancelled(DeadLetterKey::of(sequence));
        if matches!(status, Status::Failed(_)) {
            self.remove_dead_letter(DeadLetterKey::of(sequence));
        }
        self.release();
        Ok(())
    }

    /// Makes a released message a skip marker for one destination that has not acknowledged it. What was sent is void.
    fn cancel_delivery(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        is_in_flight: bool,
    ) -> Result<(), Refusal> {
        let checkpoint = self.known_destination(number)?.checkpoint;
        let watermark = self.interface.watermark;
        if sequence > watermark {
            let given = sequence;
            return Err(Refusal::NotReleased { given, watermark });
        }
        if sequence <= checkpoint {
            return Err(Refusal::Acknowledged {
                given: sequence,
                checkpoint,
            });
        }
        let Some(slot) = self.interface.slot(sequence) else {
            self.broken(UNFINISHED);
            return Ok(());
        };
        if !slot.is_message_for(number) {
            return Err(Refusal::SkipMarker(sequence));
        }
        if is_in_flight && sequence == checkpoint.next() {
            self.count_attempt(number, true, ReplyKind::None);
        }
        self.withdraw_delivery(number, sequence, |details| &mut details.cancelled_for);
        self.cancelled(DeadLetterKey {
            sequence,
            destination: Some(number),
        });
        // Screening may have stopped before it.
        if self.interface.screens(number) {
            self.release();
        }
        Ok(())
    }

    /// Adds a destination to one of the sets for which an unacknowledged message is a skip marker.
    pub(super) fn withdraw_delivery(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        set: fn(&mut Details) -> &mut DestinationSet,
    ) {
        if sequence == self.destination(number).checkpoint.next() {
            self.note_attempts(number);
            self.settle_head(number, Decider::Operator);
            // The skip marker in its place has not been tried yet.
            let now = self.clock.cluster_time;
            let destination = self.destination(number);
            destination.end_suspension(now);
            destination.head_is_done();
        }
        if let Some(slot) = self.interface.slot_mut(sequence) {
            set(slot.details_mut()).insert(number);
        }
        self.interface.touch_slot(sequence);
        self.begin_epoch(number);
    }
}
