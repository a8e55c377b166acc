//! The delivered messages to which a receiver may still reply, and how it replies. Since feature level 7.
//!
//! The cluster keeps this for its consumers, so that the next one can match a reply, and so that a missing one is noticed.

use super::Destination;
use crate::breaker::Breakers;
use crate::ids::{ClusterTime, Sequence};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// What identifies a reply. The hashes are the consumer's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyKey {
    /// Of the id by which a reply names the message.
    pub id_hash: u64,
    /// Of the message's sender.
    pub sender_hash: u32,
    /// Of the system that committed it.
    pub replier_hash: u32,
    /// True if the commit was addressed to that sender.
    pub is_addressed: bool,
}

/// A message that awaits a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedReply {
    /// The message.
    pub sequence: Sequence,
    /// What identifies its reply.
    pub key: ReplyKey,
    /// Never before that of an earlier message in the same list.
    pub due: ClusterTime,
    /// True if an earlier reply may have been its own.
    pub is_doubtful: bool,
}

/// What one destination awaits. Both lists are in the order of their sequences.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedReplies {
    /// The receiver also answers messages that ask for no reply.
    pub answers_unasked: bool,
    /// The receiver commits first and replies later, so it *owes* the requested replies.
    pub replies_later: bool,
    /// Messages that ask for a reply whatever the outcome.
    pub requested: VecDeque<AwaitedReply>,
    /// The others.
    pub optional: VecDeque<AwaitedReply>,
    /// A consumer has stopped waiting for the replies through this sequence.
    pub abandoned_through: Sequence,
    /// Owed replies that were dropped at the cap. They cannot be matched, so they count as overdue.
    pub unlisted: u64,
    /// Since feature level 8. A row has it only where it is not the default.
    #[serde(skip)]
    pub extension: AwaitedExtension,
}

/// What feature level 8 has added to [`AwaitedReplies`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedExtension {
    /// The consumer's hash of the receiver that has the habits; 0 if it has named none.
    pub receiver_hash: u64,
    /// What else is known about that receiver.
    pub habits: Habits<bool>,
    /// The messages through this sequence went to an earlier receiver. Those that ask for a reply are still owed one.
    pub moved_through: Sequence,
    /// Messages that were taken as delivered without the reply that the receiver usually gives, oldest first.
    pub missing: Vec<Sequence>,
    /// How far the receiver has got with this destination's replies.
    pub pace: Pace,
}

/// The habits that feature level 8 has added, as values or as changes. The cluster only keeps them for its consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Habits<T> {
    /// [`AwaitedReplies::answers_unasked`] was configured, and not learned.
    pub is_answering_set: T,
    /// The same for [`AwaitedReplies::replies_later`].
    pub is_replying_set: T,
    /// The receiver's application replies on connections of its own.
    pub replies_at_listener: T,
    /// The receiver answers acknowledgments.
    pub answers_acks: T,
    /// The receiver answers other responses.
    pub answers_responses: T,
}

/// The progress of a receiver that works through its committed messages.
///
/// Messages are due in the order of their commits. Suppose that 60 are due from 12:05 on, and that the reply to the 20th
/// comes at 12:04. The other 40 are then not overdue before 12:09. A missing reply to the 19th is overdue at 12:05.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pace {
    /// When the newest message that has had its reply was due.
    pub reached: ClusterTime,
    /// When the next reply is expected at the latest.
    pub next_by: ClusterTime,
}

impl Pace {
    pub(crate) fn advance(&mut self, to: Self) {
        if to.reached >= self.reached {
            *self = to;
        }
    }

    /// The time before which a reply is not overdue, whatever else is known.
    fn extends(self, reply: &AwaitedReply) -> ClusterTime {
        if reply.due >= self.reached {
            self.next_by
        } else {
            ClusterTime(0)
        }
    }
}

/// What decides whether a destination's replies are overdue.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplyClock {
    /// The present time.
    pub now: ClusterTime,
    /// The receiver's pace over all its interfaces.
    pub receiver: Pace,
}

impl Breakers {
    /// The clock for the replies of a destination.
    #[must_use]
    pub fn reply_clock(&self, destination: &Destination, now: ClusterTime) -> ReplyClock {
        let breaker = self.get(destination.dependency);
        ReplyClock {
            now,
            receiver: breaker.map(|breaker| breaker.pace).unwrap_or_default(),
        }
    }
}

impl AwaitedReplies {
    /// Number of the first requested replies that are owed.
    pub(crate) fn listed_owed(&self) -> usize {
        let moved_through = self.extension.moved_through;
        self.requested
            .partition_point(|reply| self.replies_later || reply.sequence <= moved_through)
    }

    /// Number of replies that the receiver owes.
    #[must_use]
    pub fn owed(&self) -> u64 {
        (self.listed_owed() + self.extension.missing.len()) as u64 + self.unlisted
    }

    /// True if the receiver owes an application reply to this message.
    #[must_use]
    pub fn owes(&self, sequence: Sequence) -> bool {
        place_in(&self.requested, sequence).is_some_and(|place| place < self.listed_owed())
    }

    /// When the newest owed reply is overdue, unless a consumer has abandoned it.
    #[must_use]
    pub fn waits_until(&self) -> Option<ClusterTime> {
        let newest = self.requested.back()?;
        (self.replies_later && newest.sequence > self.abandoned_through)
            .then(|| newest.due.max(self.extension.pace.extends(newest)))
    }

    /// True if an owed reply is overdue.
    #[must_use]
    pub fn is_overdue(&self, reply: &AwaitedReply, clock: ReplyClock) -> bool {
        let extended = [self.extension.pace, clock.receiver].map(|pace| pace.extends(reply));
        (reply.due <= clock.now || reply.sequence <= self.abandoned_through)
            && extended.iter().all(|until| *until <= clock.now)
    }

    /// Number of the first requested replies that are overdue.
    pub(crate) fn requested_overdue(&self, clock: ReplyClock) -> usize {
        self.requested
            .partition_point(|reply| self.is_overdue(reply, clock))
            .min(self.listed_owed())
    }

    /// The listed messages whose replies are overdue: the committed ones, and then those without any reply.
    pub fn listed_overdue(&self, clock: ReplyClock) -> impl Iterator<Item = Sequence> {
        let committed = self.requested.range(..self.requested_overdue(clock));
        committed
            .map(|reply| reply.sequence)
            .chain(self.extension.missing.iter().copied())
    }

    /// Number of overdue replies.
    #[must_use]
    pub fn overdue(&self, clock: ReplyClock) -> u64 {
        (self.requested_overdue(clock) + self.extension.missing.len()) as u64 + self.unlisted
    }

    /// What a message awaits.
    #[must_use]
    pub fn get(&self, sequence: Sequence) -> Option<&AwaitedReply> {
        [&self.requested, &self.optional]
            .into_iter()
            .find_map(|list| list.get(place_in(list, sequence)?))
    }

    /// The list that has a message, and its place there.
    pub(crate) fn find(
        &mut self,
        sequence: Sequence,
    ) -> Option<(&mut VecDeque<AwaitedReply>, usize)> {
        [&mut self.requested, &mut self.optional]
            .into_iter()
            .find_map(|list| place_in(list, sequence).map(|place| (list, place)))
    }
}

fn place_in(list: &VecDeque<AwaitedReply>, sequence: Sequence) -> Option<usize> {
    list.binary_search_by_key(&sequence, |reply| reply.sequence)
        .ok()
}

impl Destination {
    /// What it awaits from its receiver, if anything is known.
    #[must_use]
    pub fn awaited(&self) -> Option<&AwaitedReplies> {
        self.extension.replies.awaited.as_deref()
    }
}
