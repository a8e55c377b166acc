//! Records receivers' replies, settlements and late rejections, and applies `DismissRejections`.
//!
//! A *settlement* records how the delivery of one message to one destination ended: who decided, when, and after how
//! many attempts. A *late rejection* is a receiver's rejection of a message that the checkpoint has already passed.
//!
//! Nothing here has an effect below feature level 5, and nothing here changes what is delivered.

use super::{CommandContext, InterfaceContext};
use crate::command::{DismissRejections, ReceiverReply};
use crate::ids::{BodyId, DestinationNumber, Sequence};
use crate::interface::{Attempts, Decider, DestinationReplies, ReplyKind, Settlement};
use crate::level::FeatureLevel;
use crate::limits::{LATE_REJECTIONS_MAX, TRY_REASON_BYTES_MAX};
use crate::mutation::{EventKind, Key, ReplyRow, Row};
use crate::reply::{Refusal, Reply};
use crate::terms::IndexKey;
use std::collections::BTreeSet;

impl CommandContext<'_> {
    pub(super) fn dismiss_rejections(
        &mut self,
        command: &DismissRejections,
    ) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::LATE_REJECTIONS, "dismissing late rejections")?;
        let mut context = self.interface(command.interface)?;
        let number = command.destination;
        let replies = &context.known_destination(number)?.extension.replies;
        let before = replies.late_rejections();
        let all = command.sequences.is_empty();
        let named: BTreeSet<_> = command.sequences.iter().copied().collect();
        if all {
            context.note_dismissal_of_all(number);
        }
        let late = context.destination(number).extension.replies.late.clone();
        for (sequence, _) in late
            .into_iter()
            .filter(|(sequence, _)| all || named.contains(sequence))
        {
            context.note_dismissal(sequence);
        }
        for sequence in context.close_rejections(number, all, &named) {
            if context.interface.has_history(sequence) {
                let place = context.interface.destination_name(number).to_owned();
                context.record_event(sequence, EventKind::Dismissed, place, String::new());
            }
        }
        let left = context
            .destination(number)
            .extension
            .replies
            .late_rejections();
        Ok(Reply::Dismissed {
            dismissed: before - left,
            left,
        })
    }
}

impl InterfaceContext<'_> {
    pub(super) fn change_replies(
        &mut self,
        number: DestinationNumber,
        change: impl FnOnce(&mut DestinationReplies),
    ) {
        if self.level >= FeatureLevel::SETTLEMENTS {
            self.destination(number)
                .change_details(|details| change(&mut details.extension.replies));
        }
    }

    /// Counts a delivery attempt for a destination's head that did not end with an acknowledgment. `sent` says whether
    /// the message was sent to the receiver, and `reply` is how the receiver replied.
    pub(super) fn count_attempt(
        &mut self,
        number: DestinationNumber,
        sent: bool,
        reply: ReplyKind,
    ) {
        let before = self.destination(number).head_attempts().sent;
        let sent = before.saturating_add(sent.into());
        self.change_replies(number, |replies| {
            replies.head = Some(Attempts { sent, reply })
        });
    }

    /// Records how a message's delivery to one destination ended. Does nothing if the message already has a settlement
    /// for that destination, or if the destination does not get the message.
    pub(super) fn settle(&mut self, sequence: Sequence, settlement: Settlement) {
        let level = self.level;
        let number = settlement.destination;
        let slot = self.interface.slot_mut(sequence);
        let Some(slot) =
            slot.filter(|slot| level >= FeatureLevel::SETTLEMENTS && slot.is_message_for(number))
        else {
            return;
        };
        let details = slot.details_mut();
        if details.settlement(number).is_none() {
            details.settlements = [&details.settlements[..], &[settlement]].concat().into();
            self.interface.touch_slot(sequence);
        }
    }

    /// Records how the delivery of a destination's head ended: who decided (`by`), and the attempts counted so far.
    pub(super) fn settle_head(&mut self, number: DestinationNumber, by: Decider) {
        let at = self.clock.wall_time;
        let destination = self.destination(number);
        let settlement = Settlement {
            destination: number,
            by,
            attempts: destination.head_attempts(),
            at,
        };
        let head = destination.checkpoint.next();
        self.settle(head, settlement);
    }

    /// Records settlements (how a delivery ended) for the two messages of an acknowledgment whose delivery may differ
    /// from the usual "sent once and accepted": `through`, if the consumer acknowledged it without a reply from the
    /// receiver, and the head, if it was sent before. `settle_reported` handles all other messages.
    ///
    /// For example, the head 7 was sent twice without success, and the receiver then accepts 7 to 9. This function
    /// settles 7 with three attempts, and leaves 8 and 9 to `settle_reported`.
    pub(super) fn settle_acknowledged(
        &mut self,
        number: DestinationNumber,
        through: Sequence,
        by: Decider,
        reply: Option<&ReceiverReply>,
    ) {
        let destination = self.destination(number);
        let head = destination.checkpoint.next();
        let before = destination.head_attempts();
        let plain = Settlement::without_failures(number, by, self.clock.wall_time);
        let is_sent_again =
            !reply.is_some_and(|reply| reply.is_late && through == head && before.sent > 0);
        let sent = before.sent.saturating_add(is_sent_again.into());
        if reply.is_some_and(|reply| reply.is_absent) {
            let attempts = Attempts {
                sent: if through == head { sent } else { 1 },
                reply: ReplyKind::None,
            };
            let by = Decider::Consumer;
            self.settle(
                through,
                Settlement {
                    by,
                    attempts,
                    ..plain
                },
            );
        }
        if before.sent > 0 {
            let attempts = match by {
                Decider::Operator => before,
                Decider::Receiver => Attempts {
                    sent,
                    ..plain.attempts
                },
                _ => Attempts {
                    sent: before.sent,
                    ..plain.attempts
                },
            };
            self.settle(head, Settlement { attempts, ..plain });
        }
    }

    /// Gives the default settlement (record of how a delivery ended) to each message in `from + 1..=through` that has
    /// none yet, with the decider and time of the acknowledgment that covered the message. If a new acknowledgment is
    /// moving the checkpoint to `checkpoint`, `by` is who decided it.
    ///
    /// `through` is less than `checkpoint` when the step budget has run out. Acknowledgments that reach beyond
    /// `through` are kept in `unsettled`, so that a later entry settles their messages with the original decider and
    /// time.
    pub(super) fn settle_reported(
        &mut self,
        number: DestinationNumber,
        (from, through, checkpoint): (Sequence, Sequence, Sequence),
        by: Option<Decider>,
    ) {
        let is_alone = self.interface.destinations.len() == 1;
        // The common case stores no settlements (records of how a delivery ended): the receiver of the only destination
        // has acknowledged, and all outcomes are reported now. `ImpliedSettlement::Acknowledged` in the message's
        // record stands for that case.
        let by = by.filter(|by| !is_alone || *by != Decider::Receiver || through < checkpoint);
        let newest = by.map(|by| (checkpoint, by, self.clock.wall_time));
        let earlier = self.destination(number).extension.replies.unsettled.clone();
        if self.level < FeatureLevel::SETTLEMENTS || newest.is_none() && earlier.is_empty() {
            return;
        }
        let mut next = from.next();
        let mut left = Vec::new();
        for (last, by, at) in earlier.iter().copied().chain(newest) {
            while next <= last.min(through) {
                self.settle(next, Settlement::without_failures(number, by, at));
                next = next.next();
            }
            left.extend((last > through).then_some((last, by, at)));
        }
        if left != earlier {
            self.change_replies(number, |replies| replies.unsettled = left);
        }
    }

    /// Stores a receiver's reply to a message, replacing any earlier reply to that message from the same destination.
    /// An empty reply is not stored.
    pub(super) fn keep_reply(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        kind: ReplyKind,
        reply: ReceiverReply,
    ) {
        let has_any = !reply.code.is_empty() || !reply.body.is_empty();
        let number = self.destination(number).number_at(sequence, number);
        if let Some(number) = number
            && self.level >= FeatureLevel::SETTLEMENTS
            && has_any
        {
            let row = ReplyRow {
                kind,
                code: reply.code,
                body_bytes: reply.body_bytes.max(reply.body.len() as u32),
                body: reply.body.into(),
            };
            self.put(
                Key::Reply(self.interface.id, sequence, number),
                Row::Reply(row),
            );
        }
    }

    /// Records a reply to a message that the destination's checkpoint has already passed. `rejection` is the reason if
    /// the reply is a rejection, which is then also added to the destination's late rejections.
    ///
    /// The message's settlement, which says how the delivery ended, is updated only while the message is unfinished. A
    /// finished message's stored `Record` cannot be changed, so queries combine that record with the message's events.
    pub(super) fn record_late_reply(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        rejection: Option<&str>,
    ) {
        let details = self.interface.slot_mut(sequence);
        let details = details.and_then(|slot| slot.details.as_deref_mut());
        let mut settlements = details
            .into_iter()
            .flat_map(|details| &mut details.settlements);
        if let Some(settlement) = settlements.find(|settlement| settlement.destination == number) {
            let reply = &mut settlement.attempts.reply;
            match rejection {
                Some(_) => *reply = ReplyKind::Rejected,
                None if *reply == ReplyKind::None => *reply = ReplyKind::Accepted,
                None => {}
            }
            self.interface.touch_slot(sequence);
        }
        let Some(reason) = rejection else {
            return;
        };
        self.index_message(sequence, vec![IndexKey::REJECTED]);
        let at = self.clock.wall_time;
        self.change_replies(number, |replies| {
            let cut = reason.floor_char_boundary(TRY_REASON_BYTES_MAX);
            reason[..cut].clone_into(&mut replies.late_reason);
            if replies
                .late
                .iter()
                .all(|(rejected, _)| *rejected != sequence)
            {
                if replies.late.len() < LATE_REJECTIONS_MAX {
                    replies.late.push((sequence, at));
                } else {
                    replies.late_unlisted += 1;
                }
            }
        });
        self.interface.touch_destination(number);
    }

    /// Removes late rejections from a destination's list: all of them if `all` is set, and otherwise those in `named`.
    /// Returns the sequences that were removed.
    pub(super) fn close_rejections(
        &mut self,
        number: DestinationNumber,
        all: bool,
        named: &BTreeSet<Sequence>,
    ) -> Vec<Sequence> {
        let mut closed = Vec::new();
        if self.destination(number).extension.replies.late_rejections() == 0 {
            return closed;
        }
        self.change_replies(number, |replies| {
            let taken = replies
                .late
                .extract_if(.., |(at, _)| all || named.contains(at));
            closed.extend(taken.map(|(at, _)| at));
            if all {
                replies.late_unlisted = 0;
            }
            if replies.late_rejections() == 0 {
                replies.late_reason = String::new();
            }
        });
        self.interface.touch_destination(number);
        self.release_rejected(closed.iter().copied().collect());
        closed
    }

    /// Keeps a message's record beyond the retention period if the message is on the destination's list of late
    /// rejections. The body is kept too, if it is still stored.
    pub(super) fn keep_rejected(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        origin: Option<Sequence>,
    ) {
        let listed = &self.destination(number).extension.replies.late;
        if listed.iter().all(|(rejected, _)| *rejected != sequence)
            || self.interface.rejected_messages.contains(sequence)
        {
            return;
        }
        let interface = &mut *self.interface;
        let origin = origin
            .or_else(|| Some(interface.slot(sequence)?.origin()))
            .or_else(|| interface.kept_bodies.origin_of(sequence))
            .unwrap_or(sequence);
        let stored = interface.has_body(BodyId::of(origin)).then_some(origin);
        interface.extras.rejected_messages.insert(sequence, stored);
        self.put(
            Key::RejectedMessage(self.interface.id, sequence),
            Row::RejectedMessage(stored),
        );
    }

    /// Stops retaining each of `sequences` that `keep_rejected` retained, unless the message is still on some
    /// destination's list of late rejections.
    pub(super) fn release_rejected(&mut self, mut sequences: BTreeSet<Sequence>) {
        sequences.retain(|sequence| self.interface.rejected_messages.contains(*sequence));
        if sequences.is_empty() {
            return;
        }
        for destination in &self.interface.destinations {
            for (open, _) in &destination.extension.replies.late {
                sequences.remove(open);
            }
        }
        for sequence in sequences {
            self.delete(Key::RejectedMessage(self.interface.id, sequence));
            if let Some(origin) = self.interface.extras.rejected_messages.remove(sequence) {
                self.forget_unused_body(origin);
            }
            self.forget_unused_history(sequence);
        }
    }
}
