//! Settlements, which record how the delivery of a message to a destination ended: who decided, what the receiver
//! replied, and how often the message was sent.
//!
//! Settlements exist from feature level 5 on. A settlement is stored in the message's slot and later in its record, so
//! it needs no row of its own. On an interface with one destination, a plain acknowledgment needs no settlement,
//! because the record's finish time implies it.

use super::{AwaitedReplies, Destination, MessageDetails, Slot, TryKind};
use crate::ids::{DestinationNumber, Sequence, WallTime};
use serde::{Deserialize, Serialize};

/// Who or what ended the delivery of a message to a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decider {
    /// The receiver replied, as reported by the consumer.
    Receiver,
    /// The consumer decided without a reply from the receiver.
    Consumer,
    /// The receiver's stored position showed that it already had the message.
    StoredPosition,
    /// An operator decided, for example by skipping or canceling the message.
    Operator,
    /// The destination's `max_attempts` or `max_losses` was reached.
    AttemptLimit,
    /// A timed failure hold expired.
    TimeLimit,
}

/// Meaning of a receiver's reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplyKind {
    /// There was no reply.
    #[default]
    None,
    /// The receiver accepted the message.
    Accepted,
    /// The receiver reported a transient error, and may accept the message later.
    Error,
    /// The receiver permanently rejected the message.
    Rejected,
    /// The receiver reported that it is out of service.
    Unavailable,
}

/// The attempts to deliver one message to one destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    /// The number of attempts that may have reached the receiver.
    pub sent: u32,
    /// The receiver's reply to the last attempt.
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

/// Records how the delivery of one message to one destination ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settlement {
    /// The destination, by the number that it had when the delivery ended.
    pub destination: DestinationNumber,
    /// Who or what ended the delivery.
    pub by: Decider,
    /// The delivery attempts made until the delivery ended.
    pub attempts: Attempts,
    /// The time at which the delivery ended.
    pub at: WallTime,
}

impl Settlement {
    /// Returns the settlement of a message that was acknowledged without any failed attempt. The message counts as sent
    /// once and accepted, or as never sent if an operator marked it as received.
    #[must_use]
    pub const fn without_failures(
        destination: DestinationNumber,
        by: Decider,
        at: WallTime,
    ) -> Self {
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

/// How to interpret a finished message's record for a destination that has no explicit settlement (an entry that says
/// how the delivery ended).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImpliedSettlement {
    /// The message finished below feature level 5, when no settlements were recorded.
    #[default]
    NotRecorded,
    /// A destination without a recorded delivery result either did not get the message, or got it below feature level
    /// 5.
    Unknown,
    /// The interface had one destination. If the message went there, the receiver acknowledged it at the time when the
    /// message finished.
    Acknowledged,
}

/// A destination's bookkeeping of its receiver's replies: the data needed to record how pending deliveries end, and the
/// open late and unmatched rejections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationReplies {
    /// The attempts to deliver the head (checkpoint + 1); `None` before the first recorded attempt.
    pub head: Option<Attempts>,
    /// The acknowledgments for whose messages the delivery result (settlement) is not fully recorded yet because
    /// apply's work budget ran out, oldest first. Each entry is (last sequence, decider, time).
    pub unsettled: Vec<(Sequence, Decider, WallTime)>,
    /// True if the destination's `received_through` mark came from the receiver's stored position; false if an operator
    /// set the mark.
    pub mark_is_position: bool,
    /// The open late rejections, oldest first, each as the message's sequence and the time of the rejection.
    pub late: Vec<(Sequence, WallTime)>,
    /// The number of open late rejections that are only counted, because the list had reached
    /// [`LATE_REJECTIONS_MAX`](crate::limits::LATE_REJECTIONS_MAX).
    pub late_unlisted: u64,
    /// The reply code and text of the newest late rejection.
    pub late_reason: String,
    /// The open rejections that match no message. Since feature level 6, and stored only if present.
    #[serde(skip)]
    pub unmatched: Option<Box<UnmatchedRejections>>,
    /// The delivered messages that await a later reply. Since feature level 7, and stored only if present.
    #[serde(skip)]
    pub awaited: Option<Box<AwaitedReplies>>,
}

/// A receiver's rejections that could not be matched to any message, and that no operator has dismissed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnmatchedRejections {
    /// The number of open unmatched rejections.
    pub count: u64,
    /// The time of the first unmatched rejection.
    pub since: WallTime,
    /// The reply code and text of the newest unmatched rejection.
    pub reason: String,
    /// The ids of the last [`UNMATCHED_IDS_MAX`](crate::limits::UNMATCHED_IDS_MAX) rejections, oldest first, so that a
    /// rejection that is reported repeatedly is counted only once.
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
    /// Returns the attempts to deliver the head (checkpoint + 1). Attempts from below feature level 5 were not
    /// recorded, and are inferred from the consumer's answers.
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

impl MessageDetails {
    /// Returns how the message's delivery to `destination` ended, if an explicit settlement is stored.
    #[must_use]
    pub fn settlement(&self, destination: DestinationNumber) -> Option<Settlement> {
        let mut all = self.settlements.iter().copied();
        all.find(|settlement| settlement.destination == destination)
    }
}

impl Slot {
    /// Returns the attempts so far to deliver this message to a destination, or `None` if none are recorded. `sequence`
    /// must be this message's sequence.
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
