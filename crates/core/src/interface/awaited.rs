//! Tracks the delivered messages to which a receiver may still reply, and the receiver's reply habits. Since feature
//! level 7.
//!
//! The cluster stores this data on behalf of consumers, so that a successor can match a late reply to its message, and
//! so that a missing reply is noticed.

use super::Destination;
use crate::breaker::Breakers;
use crate::ids::{ClusterTime, Sequence};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The values by which a consumer matches a later reply to a delivered message. The consumer computes the hashes, and
/// the cluster does not interpret them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyKey {
    /// The hash of the id by which a reply refers to the message.
    pub id_hash: u64,
    /// The hash of the system that sent the message.
    pub sender_hash: u32,
    /// The hash of the receiving system that sent the HL7 commit for the message.
    pub replier_hash: u32,
    /// True if the receiver's HL7 commit was addressed to the message's sender.
    pub is_addressed: bool,
}

/// A message that awaits a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedReply {
    /// The message.
    pub sequence: Sequence,
    /// The values by which the reply is matched to this message.
    pub key: ReplyKey,
    /// The time at which the reply becomes overdue. Within one list of awaited replies, this time never decreases from
    /// one message to the next.
    pub due: ClusterTime,
    /// True if an earlier, ambiguous reply may have been the reply to this message.
    pub is_doubtful: bool,
}

/// The delivered messages for which one destination awaits replies. Both lists are sorted by sequence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedReplies {
    /// True if the receiver also replies to messages that request no reply.
    pub answers_unasked: bool,
    /// True if the receiver commits first and sends its application reply later. Only then are the requested replies
    /// *owed*, so that they can become overdue.
    pub replies_later: bool,
    /// The messages that request a reply whatever the outcome.
    pub requested: VecDeque<AwaitedReply>,
    /// The messages whose reply is optional, for example because the receiver replies only to errors.
    pub optional: VecDeque<AwaitedReply>,
    /// The sequence up to which a consumer has stopped waiting for replies. Any owed replies in that range count as
    /// overdue.
    pub abandoned_through: Sequence,
    /// The number of owed replies that were dropped because their list (`requested` or `missing`) was full. Such
    /// replies can no longer be matched, so they count as overdue.
    pub unlisted: u64,
    /// The fields added by feature level 8. They are stored only if they differ from the default.
    #[serde(skip)]
    pub extension: AwaitedExtension,
}

/// The fields that feature level 8 added to [`AwaitedReplies`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedExtension {
    /// The consumer's hash of the receiver to which the reply habits apply; 0 if the consumer has not identified a
    /// receiver.
    pub receiver_hash: u64,
    /// Further facts about how the receiver replies.
    pub habits: ReplyHabits<bool>,
    /// The messages up to this sequence were delivered to a previous receiver. Any replies that these messages
    /// requested are still owed.
    pub moved_through: Sequence,
    /// Messages that were counted as delivered without the reply that the receiver usually gives, oldest first.
    pub missing: Vec<Sequence>,
    /// The receiver's progress in replying to this destination's messages.
    pub pace: ReplyPace,
}

/// Facts about how a receiver replies, added by feature level 8. `T` is `bool` for stored values and `Option<bool>` for
/// updates. The cluster stores these facts on behalf of consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyHabits<T> {
    /// True if [`AwaitedReplies::answers_unasked`] was configured explicitly, rather than learned from the receiver's
    /// behavior.
    pub is_answering_set: T,
    /// True if [`AwaitedReplies::replies_later`] was configured explicitly, rather than learned from the receiver's
    /// behavior.
    pub is_replying_set: T,
    /// True if the receiver opens separate connections to send its application replies.
    pub replies_at_listener: T,
    /// True if the receiver replies to messages that are themselves HL7 acknowledgments.
    pub answers_acks: T,
    /// True if the receiver replies to HL7 response messages other than acknowledgments.
    pub answers_responses: T,
}

/// The progress of a receiver that works through a backlog of committed messages. While the receiver keeps replying,
/// later replies do not count as overdue.
///
/// Replies are due in the order of the commits. Suppose that 60 replies are due from 12:05 on, and that the 20th
/// arrives at 12:04. The remaining 40 are then not overdue before 12:09. A missing 19th reply is still overdue at
/// 12:05.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyPace {
    /// The time at which the reply was due for the newest message that has received its reply.
    pub reached: ClusterTime,
    /// The time by which the receiver's next reply is expected. Replies to later messages are not overdue before this
    /// time.
    pub next_by: ClusterTime,
}

impl ReplyPace {
    pub(crate) fn advance(&mut self, to: Self) {
        if to.reached >= self.reached {
            *self = to;
        }
    }

    /// Returns the time until which the receiver's progress keeps `reply` from being overdue. The result is 0 if the
    /// receiver has already replied to a message that was due later.
    fn grace_until(self, reply: &AwaitedReply) -> ClusterTime {
        if reply.due >= self.reached {
            self.next_by
        } else {
            ClusterTime(0)
        }
    }
}

/// The inputs that decide whether a destination's awaited replies are overdue.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplyClock {
    /// The current cluster time.
    pub now: ClusterTime,
    /// The receiver's progress in replying, across all interfaces that deliver to it.
    pub receiver: ReplyPace,
}

impl Breakers {
    /// Returns the current time and the receiver's progress, for deciding which of a destination's replies are overdue.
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
    /// Returns the number of entries at the front of `requested` whose replies the receiver owes.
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

    /// Returns the time at which the newest owed reply becomes overdue; `None` if no reply is owed or a consumer has
    /// stopped waiting for it.
    #[must_use]
    pub fn waits_until(&self) -> Option<ClusterTime> {
        let newest = self.requested.back()?;
        (self.replies_later && newest.sequence > self.abandoned_through)
            .then(|| newest.due.max(self.extension.pace.grace_until(newest)))
    }

    /// True if an owed reply is overdue.
    #[must_use]
    pub fn is_overdue(&self, reply: &AwaitedReply, clock: ReplyClock) -> bool {
        let extended = [self.extension.pace, clock.receiver].map(|pace| pace.grace_until(reply));
        (reply.due <= clock.now || reply.sequence <= self.abandoned_through)
            && extended.iter().all(|until| *until <= clock.now)
    }

    /// Returns the number of entries at the front of `requested` whose replies are overdue.
    pub(crate) fn requested_overdue(&self, clock: ReplyClock) -> usize {
        self.requested
            .partition_point(|reply| self.is_overdue(reply, clock))
            .min(self.listed_owed())
    }

    /// Iterates over the individually tracked messages whose replies are overdue: first those that the receiver has
    /// committed, then those that got no reply at all.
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

    /// Returns the entry of a message that awaits a requested or optional reply.
    #[must_use]
    pub fn get(&self, sequence: Sequence) -> Option<&AwaitedReply> {
        [&self.requested, &self.optional]
            .into_iter()
            .find_map(|list| list.get(place_in(list, sequence)?))
    }

    /// Returns the list (`requested` or `optional`) that contains `sequence`, and the entry's index in that list.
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
    /// Returns the replies that this destination awaits and the receiver's reply habits; `None` if nothing is tracked.
    #[must_use]
    pub fn awaited(&self) -> Option<&AwaitedReplies> {
        self.extension.replies.awaited.as_deref()
    }
}
