//! How a destination was done with a message: who decided, what the receiver replied, and how often it was sent.
//!
//! All of it exists from feature level 5 on. A settlement is in the message's slot and then in its record, so it costs
//! no row. An interface with one destination needs none for a plain acknowledgment: the record's time says it all.

use super::{AwaitedReplies, Destination, Details, Slot, TryKind};
use crate::ids::{DestinationNumber, Sequence, WallTime};
use serde::{Deserialize, Serialize};

/// Who or what ended a destination's work on a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decider {
    /// The receiver, as its consumer has reported.
    Receiver,
    /// The consumer, without a reply of the receiver.
    Consumer,
    /// The position that the receiver had stored.
    StoredPosition,
    /// An operator.
    Operator,
    /// The destination's `max_attempts` or `max_losses`.
    AttemptLimit,
    /// The end of a timed hold.
    TimeLimit,
}

/// Meaning of a receiver's reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplyKind {
    /// There was no reply.
    #[default]
    None,
    /// It has taken the message.
    Accepted,
    /// It may take the message later.
    Error,
    /// It will never take the message.
    Rejected,
    /// It is out of service.
    Unavailable,
}

/// The attempts to deliver one message to one destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    /// Attempts that may have reached the receiver.
    pub sent: u32,
    /// The reply to the last of them.
    pub reply: ReplyKind,
}

impl Attempts {
    /// True if the message was sent, and the last attempt got no reply.
    #[must_use]
    pub fn is_unacknowledged(self) -> bool {
        self.sent > 0 && self.reply == ReplyKind::None
    }

    /// True if the last reply refused the message.
    #[must_use]
    pub const fn is_refused(self) -> bool {
        matches!(self.reply, ReplyKind::Error | ReplyKind::Rejected)
    }
}

/// How one destination was done with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settlement {
    /// The destination, by the number that it had then.
    pub destination: DestinationNumber,
    /// Who decided.
    pub by: Decider,
    /// The attempts until then.
    pub attempts: Attempts,
    /// Time of the decision.
    pub at: WallTime,
}

impl Settlement {
    /// That of a message which was acknowledged without any setback.
    #[must_use]
    pub const fn at_once(destination: DestinationNumber, by: Decider, at: WallTime) -> Self {
        let (sent, reply) = match by {
            Decider::Operator => (0, ReplyKind::None),
            _ => (1, ReplyKind::Accepted),
        };
        Self {
            destination,
            by,
            attempts: Attempts { sent, reply },
            at,
        }
    }
}

/// What a record says of the destinations for which it lists no settlement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unlisted {
    /// The message finished below feature level 5.
    #[default]
    NotRecorded,
    /// They did not get the message, or got it below feature level 5.
    Unknown,
    /// There was one destination. If it got the message, it acknowledged it when the message finished.
    Acknowledged,
}

/// What a destination keeps for the settlements of its messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationReplies {
    /// The attempts at checkpoint + 1, once there was one.
    pub head: Option<Attempts>,
    /// Acknowledgments whose messages are not all settled yet, each with its last sequence, oldest first.
    pub unsettled: Vec<(Sequence, Decider, WallTime)>,
    /// True if the mark of what the receiver has is its own stored position, and not an operator's.
    pub mark_is_position: bool,
    /// Rejections after the delivery that no operator has dealt with, oldest first.
    pub late: Vec<(Sequence, WallTime)>,
    /// Number of those beyond [`LATE_REJECTIONS_MAX`](crate::limits::LATE_REJECTIONS_MAX).
    pub late_unlisted: u64,
    /// Code and text of the newest.
    pub late_reason: String,
    /// Since feature level 6. A row has it only where it is not the default.
    #[serde(skip)]
    pub unmatched: Option<Box<UnmatchedRejections>>,
    /// Since feature level 7. A row has it only where it is not the default.
    #[serde(skip)]
    pub awaited: Option<Box<AwaitedReplies>>,
}

/// A receiver's rejections that match no message, and that no operator has dealt with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnmatchedRejections {
    /// Their number.
    pub count: u64,
    /// Time of the first.
    pub since: WallTime,
    /// Code and text of the newest.
    pub reason: String,
    /// Ids of the last [`UNMATCHED_IDS_MAX`](crate::limits::UNMATCHED_IDS_MAX), oldest first.
    pub ids: Vec<u64>,
}

impl DestinationReplies {
    pub(super) const NONE: Self = Self {
        head: None,
        unsettled: Vec::new(),
        mark_is_position: false,
        late: Vec::new(),
        late_unlisted: 0,
        late_reason: String::new(),
        unmatched: None,
        awaited: None,
    };

    /// Number of unmatched rejections that no operator has dealt with.
    #[must_use]
    pub fn unmatched_rejections(&self) -> u64 {
        self.unmatched
            .as_ref()
            .map_or(0, |unmatched| unmatched.count)
    }

    /// Number of late rejections that no operator has dealt with.
    #[must_use]
    pub const fn late_rejections(&self) -> u64 {
        self.late.len() as u64 + self.late_unlisted
    }
}

impl Destination {
    /// The attempts at checkpoint + 1. Those from below feature level 5 are inferred from the consumer's answers.
    #[must_use]
    pub fn head_attempts(&self) -> Attempts {
        self.extension.replies.head.unwrap_or_else(|| {
            let reply = self
                .tries
                .iter()
                .rev()
                .find_map(|attempt| match attempt.kind {
                    TryKind::Retry => Some(ReplyKind::Error),
                    TryKind::Rejected => Some(ReplyKind::Rejected),
                    TryKind::Sent | TryKind::Lost => Some(ReplyKind::None),
                    TryKind::Unavailable => None,
                });
            Attempts {
                sent: self.attempts.saturating_add(self.repeats),
                reply: reply.unwrap_or_default(),
            }
        })
    }
}

impl Details {
    /// How a destination was done with the message, if that is listed.
    #[must_use]
    pub fn settlement(&self, destination: DestinationNumber) -> Option<Settlement> {
        let mut all = self.settlements.iter().copied();
        all.find(|settlement| settlement.destination == destination)
    }
}

impl Slot {
    /// The attempts so far to deliver this message, which has `sequence`, to a destination. `None` if there is no record
    /// of any.
    #[must_use]
    pub fn attempts_at(
        &self,
        sequence: Sequence,
        number: DestinationNumber,
        destination: &Destination,
    ) -> Option<Attempts> {
        if sequence == destination.checkpoint.next() && self.is_message_for(number) {
            return Some(destination.head_attempts());
        }
        Some(self.details.as_deref()?.settlement(number)?.attempts)
    }
}
