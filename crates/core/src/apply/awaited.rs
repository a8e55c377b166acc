//! `TrackReplies` and `DismissOverdue`: keep the list of the messages to which a receiver may still reply.

use super::{CommandContext, InterfaceContext};
use crate::command::{DismissOverdue, ReplyChanges, TrackReplies};
use crate::ids::DestinationNumber;
use crate::interface::{AwaitedReplies, AwaitedReply};
use crate::level::FeatureLevel;
use crate::limits::{OWED_REPLIES_MAX, UNOWED_REPLIES_MAX};
use crate::reply::{Refusal, Reply};

impl CommandContext<'_> {
    pub(super) fn track_replies(&mut self, command: &TrackReplies) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::V7, "tracking replies")?;
        let mut context = self.interface(command.interface)?;
        let destination = context.known_destination(command.destination)?;
        let checkpoint = destination.checkpoint;
        // After a restore, a sequence may be another message's.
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
            (UNOWED_REPLIES_MAX / context.interfaces.max(1)).clamp(1, OWED_REPLIES_MAX);
        context.change_awaited(command.destination, |awaited| {
            awaited.change(&command.changes);
            awaited.abandoned_through = awaited.abandoned_through.min(checkpoint);
            // The acknowledgment may have been refused.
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
        Ok(Reply::Done)
    }

    pub(super) fn dismiss_overdue(&mut self, command: &DismissOverdue) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::V7, "dismissing overdue replies")?;
        let mut context = self.interface(command.interface)?;
        context.known_destination(command.destination)?;
        let now = context.clock.cluster_time;
        let mut dismissed = 0;
        context.change_awaited(command.destination, |awaited| {
            dismissed = awaited.overdue(now);
            let listed = awaited.listed_overdue(now).len();
            awaited.requested.drain(..listed);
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
    fn change(&mut self, changes: &ReplyChanges) {
        self.answers_unasked = changes.answers_unasked.unwrap_or(self.answers_unasked);
        self.replies_later = changes.replies_later.unwrap_or(self.replies_later);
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
        let mut newest = self
            .requested
            .back()
            .into_iter()
            .chain(self.optional.back());
        if newest.any(|last| last.sequence >= reply.sequence) {
            return;
        }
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
        if is_owed {
            self.unlisted += excess as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ClusterTime, Sequence};

    fn with_requested(count: u64, replies_later: bool) -> AwaitedReplies {
        let mut awaited = AwaitedReplies {
            replies_later,
            ..Default::default()
        };
        for number in 1..=count {
            let reply = AwaitedReply {
                sequence: Sequence(number),
                key: Default::default(),
                due: ClusterTime(number),
                is_doubtful: false,
            };
            awaited.add(reply, true, 16);
            awaited.add(reply, true, 16);
        }
        awaited
    }

    #[test]
    fn only_an_owed_reply_is_missed_beyond_the_cap() {
        let count = OWED_REPLIES_MAX as u64 + 3;
        let owed = with_requested(count, true);
        assert_eq!((owed.owed(), owed.overdue(ClusterTime(0))), (count, 3));
        let unowed = with_requested(count, false);
        assert_eq!(
            (unowed.requested.len(), unowed.overdue(ClusterTime(count))),
            (16, 0)
        );
    }

    #[test]
    fn a_reply_is_overdue_from_its_time_or_its_abandonment_until_it_comes() {
        let mut awaited = with_requested(3, true);
        assert_eq!(
            (awaited.overdue(ClusterTime(1)), awaited.is_waiting()),
            (1, true)
        );
        awaited.change(&ReplyChanges {
            abandoned_through: Sequence(3),
            closed: vec![Sequence(2)],
            ..Default::default()
        });
        assert_eq!(
            (awaited.overdue(ClusterTime(0)), awaited.is_waiting()),
            (2, false)
        );
    }
}
