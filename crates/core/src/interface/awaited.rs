//! The delivered messages to which a receiver may still reply, and how it replies. Since feature level 7.
//!
//! The cluster keeps this for its consumers, so that the next one can match a reply, and so that a missing one is noticed.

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
}

impl AwaitedReplies {
    /// Number of replies that the receiver owes.
    #[must_use]
    pub fn owed(&self) -> u64 {
        if self.replies_later {
            self.requested.len() as u64 + self.unlisted
        } else {
            0
        }
    }

    /// True if it owes one that no consumer has abandoned.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.replies_later
            && self
                .requested
                .back()
                .is_some_and(|last| last.sequence > self.abandoned_through)
    }

    /// The listed ones that are overdue, oldest first.
    pub fn listed_overdue(&self, now: ClusterTime) -> impl ExactSizeIterator<Item = &AwaitedReply> {
        let is_overdue = |reply: &AwaitedReply| {
            self.replies_later && (reply.due <= now || reply.sequence <= self.abandoned_through)
        };
        self.requested
            .range(..self.requested.partition_point(is_overdue))
    }

    /// Number of overdue replies.
    #[must_use]
    pub fn overdue(&self, now: ClusterTime) -> u64 {
        self.listed_overdue(now).len() as u64 + self.unlisted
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

impl super::Destination {
    /// What it awaits from its receiver, if anything is known.
    #[must_use]
    pub fn awaited(&self) -> Option<&AwaitedReplies> {
        self.extension.replies.awaited.as_deref()
    }
}
