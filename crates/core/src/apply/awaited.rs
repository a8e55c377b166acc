//! `TrackReplies` and `DismissOverdue`: maintain each destination's list of delivered messages whose application reply
//! is still outstanding.

use super::{CommandContext, InterfaceContext};
use crate::command::{DismissOverdue, ReplyChanges, TrackReplies};
use crate::ids::{DestinationNumber, Sequence};
use crate::interface::{AwaitedReplies, AwaitedReply, ReplyPace};
use crate::level::FeatureLevel;
use crate::limits::{OWED_REPLIES_MAX, UNOWED_REPLIES_MAX};
use crate::reply::{Refusal, Reply};
use std::ops::RangeInclusive;

impl CommandContext<'_> {
    pub(super) fn track_replies(&mut self, command: &TrackReplies) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::AWAITED_REPLIES, "tracking replies")?;
        let mut context = self.interface(command.interface)?;
        let destination = context.known_destination(command.destination)?;
        let checkpoint = destination.checkpoint;
        let dependency = destination.dependency;
        // Refuse an epoch from an earlier incarnation: after a restore, the same sequence may belong to a different
        // message.
        if !(context.interface.incarnation.first_epoch()..=destination.epoch)
            .contains(&command.epoch)
        {
            return Err(Refusal::WrongEpoch {
                given: command.epoch,
                current: destination.epoch,
            });
        }
        let now = context.clock.cluster_time;
        let unowed_max =
            (UNOWED_REPLIES_MAX / context.interface_count.max(1)).clamp(1, OWED_REPLIES_MAX);
        let changes = &command.changes;
        let has_receiver_habits = context.level >= FeatureLevel::RECEIVER_HABITS;
        let next_by = now.after_ms(changes.extension.next_within_ms.into());
        let mut pace = None;
        context.change_awaited(command.destination, |awaited| {
            if has_receiver_habits {
                let owed = changes
                    .closed
                    .iter()
                    .filter(|closed| awaited.owes(**closed));
                let reached = owed
                    .filter_map(|closed| Some(awaited.get(*closed)?.due))
                    .max();
                pace = reached.map(|reached| ReplyPace { reached, next_by });
                if let Some(pace) = pace {
                    awaited.extension.pace.advance(pace);
                }
                awaited.change_habits(changes);
                awaited.change_missing(changes, checkpoint);
            } else {
                awaited.set_habits(changes);
            }
            awaited.apply_changes(changes);
            awaited.abandoned_through = awaited.abandoned_through.min(checkpoint);
            // Await the reply only if the checkpoint covers the message. The message's acknowledgment, earlier in this
            // entry, may have been refused.
            if let Some((sequence, key, due_after_ms)) = command.awaited
                && sequence <= checkpoint
            {
                let due = now.after_ms(due_after_ms.into());
                let reply = AwaitedReply {
                    sequence,
                    key,
                    due,
                    is_doubtful: false,
                };
                awaited.add(reply, due_after_ms > 0, unowed_max);
            }
        });
        if let Some(pace) = pace {
            context.touch_breaker(dependency).pace.advance(pace);
        }
        Ok(Reply::Done)
    }

    pub(super) fn dismiss_overdue(&mut self, command: &DismissOverdue) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::AWAITED_REPLIES, "dismissing overdue replies")?;
        let mut context = self.interface(command.interface)?;
        context.known_destination(command.destination)?;
        let destination = &context.interface.destinations[usize::from(command.destination.0)];
        let clock = context
            .breakers
            .reply_clock(destination, context.clock.cluster_time);
        let mut dismissed = 0;
        context.change_awaited(command.destination, |awaited| {
            dismissed = awaited.overdue(clock);
            let listed = awaited.requested_overdue(clock);
            awaited.requested.drain(..listed);
            awaited.extension.missing = Vec::new();
            awaited.unlisted = 0;
        });
        Ok(Reply::Dismissed { dismissed, left: 0 })
    }
}

impl InterfaceContext<'_> {
    fn change_awaited(
        &mut self,
        number: DestinationNumber,
        change: impl FnOnce(&mut AwaitedReplies),
    ) {
        self.change_replies(number, |replies| {
            let awaited = replies.awaited.get_or_insert_default();
            change(awaited);
            if awaited.requested.is_empty() {
                awaited.requested.shrink_to_fit();
            }
            replies
                .awaited
                .take_if(|awaited| **awaited == AwaitedReplies::default());
        });
        self.destination_changed(number);
    }
}

impl AwaitedReplies {
    fn set_habits(&mut self, changes: &ReplyChanges) {
        self.answers_unasked = changes.answers_unasked.unwrap_or(self.answers_unasked);
        self.replies_later = changes.replies_later.unwrap_or(self.replies_later);
    }

    /// Updates the receiver's *habits*, which is what is known about how it replies. For example, a receiver that
    /// commits first and replies later *owes* a reply to each message that asks for one.
    ///
    /// In general, a new habit does not change whether a reply to an already committed message is owed. The exception
    /// is the backlog behind the reply that reveals the habit. If 1 to 60 are committed and the reply to 51 shows that
    /// the receiver replies later, then replies to 52 to 60 are owed. Replies to 1 to 50 are not, because the receiver
    /// may have been replaced before 51.
    fn change_habits(&mut self, changes: &ReplyChanges) {
        let moved_through = self.extension.moved_through;
        let answered = changes.closed.iter().max().copied();
        if answered.is_some_and(|sequence| sequence <= moved_through) {
            return;
        }
        let earlier = self.extension.receiver_hash;
        let receiver = changes.extension.receiver_hash.unwrap_or(earlier);
        let has_moved = earlier != 0 && earlier != receiver;
        let newest = self.newest();
        let given = changes.extension.habits;
        let is_turned_off =
            changes.replies_later == Some(false) && given.is_replying_set == Some(true);
        let forgives = if self.replies_later {
            is_turned_off && !has_moved
        } else {
            has_moved || changes.replies_later == Some(true)
        };
        if forgives {
            self.make_optional(moved_through.next()..=answered.unwrap_or(newest));
        }
        if has_moved {
            self.extension.moved_through = moved_through.max(newest);
        }
        self.extension.receiver_hash = receiver;
        self.set_habits(changes);
        let habits = &mut self.extension.habits;
        for (habit, value) in [
            (&mut habits.is_answering_set, given.is_answering_set),
            (&mut habits.is_replying_set, given.is_replying_set),
            (&mut habits.replies_at_listener, given.replies_at_listener),
            (&mut habits.answers_acks, given.answers_acks),
            (&mut habits.answers_responses, given.answers_responses),
        ] {
            *habit = value.unwrap_or(*habit);
        }
    }

    fn newest(&self) -> Sequence {
        let lasts = self
            .requested
            .back()
            .into_iter()
            .chain(self.optional.back());
        lasts.map(|reply| reply.sequence).max().unwrap_or_default()
    }

    fn make_optional(&mut self, sequences: RangeInclusive<Sequence>) {
        let is_meant = |reply: &AwaitedReply| sequences.contains(&reply.sequence);
        self.optional
            .extend(self.requested.iter().copied().filter(is_meant));
        self.requested.retain(|reply| !is_meant(reply));
        self.optional
            .make_contiguous()
            .sort_by_key(|reply| reply.sequence);
        self.optional
            .drain(..self.optional.len().saturating_sub(OWED_REPLIES_MAX));
    }

    fn change_missing(&mut self, changes: &ReplyChanges, checkpoint: Sequence) {
        let missing = &mut self.extension.missing;
        for closed in &changes.closed {
            if let Ok(place) = missing.binary_search(closed) {
                missing.remove(place);
            }
        }
        let sequence = changes.extension.missing;
        if (Sequence(1)..=checkpoint).contains(&sequence)
            && let Err(place) = missing.binary_search(&sequence)
        {
            missing.insert(place, sequence);
        }
        if missing.len() > OWED_REPLIES_MAX {
            missing.remove(0);
            self.unlisted += 1;
        }
    }

    fn apply_changes(&mut self, changes: &ReplyChanges) {
        self.abandoned_through = self.abandoned_through.max(changes.abandoned_through);
        for sequence in &changes.doubtful {
            if let Some((list, place)) = self.find(*sequence) {
                list[place].is_doubtful = true;
            }
        }
        for sequence in &changes.closed {
            if let Some((list, place)) = self.find(*sequence) {
                list.remove(place);
            }
        }
    }

    fn add(&mut self, mut reply: AwaitedReply, is_requested: bool, unowed_max: usize) {
        if self.newest() >= reply.sequence {
            return;
        }
        let owed = if is_requested { self.listed_owed() } else { 0 };
        let is_owed = is_requested && self.replies_later;
        let list = if is_requested {
            &mut self.requested
        } else {
            &mut self.optional
        };
        reply.due = list
            .back()
            .map_or(reply.due, |last| last.due.max(reply.due));
        list.push_back(reply);
        let excess = list.len().saturating_sub(if is_owed {
            OWED_REPLIES_MAX
        } else {
            unowed_max
        });
        list.drain(..excess);
        self.unlisted += excess.min(owed) as u64;
    }
}

#[cfg(test)]
mod tests;
