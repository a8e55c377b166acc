//! Commands about a destination: grants, answers of consumers, and decisions about its deliveries.
//!
//! These commands can be stale on arrival, so an answer carries the epoch of its grant, and a decision carries the
//! destination's turn.

use crate::ids::{ConsumerId, DestinationNumber, Epoch, Incarnation, InterfaceId, Sequence, Turn};
use crate::interface::{GrantHolder, ReplyKey};
use crate::prefix::PrefixKey;
use bytes::Bytes;
use std::fmt;

/// Gives a consumer the grant for one destination of an interface, under a new epoch.
#[derive(Clone, Debug)]
pub struct Grant {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The consumer that gets the grant.
    pub consumer: ConsumerId,
    /// The consumer's human-readable name.
    pub name: String,
    /// The last position that the receiver has stored, if any. The position counts as an acknowledgment.
    pub position: Option<(Incarnation, Sequence)>,
    /// The consumer's name for its receiver; empty for none. Since feature level 8.
    pub receiver: String,
    /// True if the receiver stores the position of every message that it acknowledges. Since feature level 8.
    pub stores_positions: bool,
}

/// Ends a grant because the consumer has left or timed out.
#[derive(Clone, Debug)]
pub struct GrantEnd {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The epoch of the grant to end. If the destination has a later epoch by now, the command changes nothing.
    pub epoch: Epoch,
    /// The sequence of the destination's head, if that message may have been in flight when the consumer disappeared.
    pub lost: Option<Sequence>,
    /// True if the message `lost` is only marked as a possible repeat, without counting a loss. From feature level 3
    /// on, the leader sets this if the consumer's access ended, or if the head was not sent under this epoch.
    pub excused: bool,
}

/// Makes a consumer the owner of one destination of all interfaces under a name prefix, or ends that ownership. Since
/// feature level 8.
#[derive(Clone, Debug)]
pub struct GrantPrefix {
    /// The prefix and the destination.
    pub key: PrefixKey,
    /// The new owner; `None` ends the current ownership.
    pub owner: Option<GrantHolder>,
}

/// Reports a receiver's stored position outside of a grant or a delivery, so that apply can detect a receiver that is
/// behind or ahead. Since feature level 8.
#[derive(Clone, Copy, Debug)]
pub struct PresentPosition {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The incarnation of the position that the receiver has stored.
    pub incarnation: Incarnation,
    /// The sequence of the position that the receiver has stored.
    pub sequence: Sequence,
    /// The destination's epoch and last acknowledged sequence at the time when the leader asked the grant holder for
    /// the position. A low position proves that the receiver has lost messages only if both values are still current.
    pub read_under: Option<(Epoch, Sequence)>,
}

/// A consumer's answer to a delivery.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The epoch under which the delivery was sent.
    pub epoch: Epoch,
    /// For an acknowledgment, the last sequence acknowledged. For any other answer, the destination's head
    /// (checkpoint + 1).
    pub sequence: Sequence,
    /// The answer itself.
    pub kind: AnswerKind,
    /// The receiver's reply to the message `sequence`; `None` for a plain acceptance. Since feature level 5.
    pub reply: Option<Box<ReceiverReply>>,
    /// The last applied log index when the delivery attempt began, or 0 if unknown. The circuit breaker uses the index
    /// to order attempts. Since feature level 8.
    pub began_index: u64,
}

/// What a consumer knows about its receiver's reply.
#[derive(Clone, Default)]
pub struct ReceiverReply {
    /// The reply's code.
    pub code: String,
    /// The reply, truncated to [`REPLY_BYTES_MAX`](crate::limits::REPLY_BYTES_MAX).
    pub body: Bytes,
    /// The full length of the reply in bytes, if `body` is truncated.
    pub body_bytes: u32,
    /// True if the receiver did not reply, so the consumer chose the answer itself.
    pub is_absent: bool,
    /// True if the receiver replies only to errors, so that the absence of a reply means acceptance.
    pub is_implied: bool,
    /// True if this reply arrived late and answers the previous attempt, so the message was not sent again.
    pub is_late: bool,
}

impl fmt::Debug for ReceiverReply {
    // Prints only the body's length, because a reply may contain patient data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReceiverReply({} {} bytes)", self.code, self.body.len())
    }
}

/// The kinds of answers.
#[derive(Clone, Debug)]
pub enum AnswerKind {
    /// Acknowledges every delivery up to and including the answer's sequence.
    Ack,
    /// The receiver reported a transient failure. This answer counts as an attempt.
    Retry {
        /// The delay before the message is sent again, in milliseconds.
        after_ms: u64,
        /// The reason for the transient failure.
        reason: String,
    },
    /// The receiver has refused the message, which receivers also do during an outage.
    Reject {
        /// The reason for the rejection.
        reason: String,
    },
    /// The application has stated that the message itself is invalid. Since feature level 10.
    OwnReject {
        /// The reason for the rejection.
        reason: String,
    },
    /// The program that was handling the message has crashed. This answer counts as a loss. Since feature level 10.
    Crashed {
        /// How the program ended.
        reason: String,
    },
    /// The receiver's stored position is below the last acknowledged message. Since feature level 7.
    Behind {
        /// The incarnation of the position that the receiver has stored.
        incarnation: crate::ids::Incarnation,
        /// The sequence of the position that the receiver has stored.
        stored: Sequence,
    },
    /// The receiver is unreachable. This answer does not count as an attempt.
    Unavailable {
        /// The delay before the next try in milliseconds, or [`HOLD_MS`](crate::limits::HOLD_MS) to wait for an
        /// operator.
        after_ms: u64,
        /// True if the message may have reached the receiver, in which case the next send counts as a repeat.
        sent: bool,
        /// The reason why the receiver is unreachable.
        reason: String,
    },
}

/// Skips a destination's head at an operator's request. The message becomes a dead letter for that destination, as
/// after a `reject`.
#[derive(Clone, Debug)]
pub struct SkipDelivery {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The message to skip, which must be the destination's head (checkpoint + 1).
    pub sequence: Sequence,
    /// The destination's turn that the operator saw: if another answer or decision came first, nothing changes.
    pub turn: Turn,
    /// True if the leader knows that a relay may be writing the message to the receiver right now. The message then
    /// counts as sent. Since feature level 9.
    pub is_in_flight: bool,
}

/// Resumes delivery to a suspended or held destination at an operator's request.
#[derive(Clone, Debug)]
pub struct ResumeDelivery {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The destination's turn that the operator saw. The command is refused if the turn has changed. `None` skips this
    /// check.
    pub turn: Option<Turn>,
}

/// Records a receiver's late reply to a message that the destination's checkpoint has already passed.
#[derive(Clone)]
pub struct NoteDelivery {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The message's sequence, at or below the destination's checkpoint.
    pub sequence: Sequence,
    /// The epoch under which the message was delivered.
    pub epoch: Epoch,
    /// Code of the receiver's reply.
    pub code: String,
    /// Text of the reply.
    pub text: String,
    /// True if the reply rejects the message. Since feature level 5.
    pub is_rejection: bool,
    /// The receiver's full reply. Since feature level 5.
    pub reply: Option<Box<ReceiverReply>>,
    /// The origin of a rejected message, if the leader has looked it up. Apply cannot read the origin from the stored
    /// record. Since feature level 7.
    pub origin: Option<Sequence>,
}

impl fmt::Debug for NoteDelivery {
    // Omits the reply's text, which may contain patient data and must stay out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "NoteDelivery({} {} {} {})",
            self.interface, self.destination, self.sequence, self.code
        )
    }
}

/// Counts a rejection from a receiver that could not be matched to any delivered message.
#[derive(Clone, Debug)]
pub struct CountUnmatched {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// An id that the consumer chose for this rejection, so that a repeated report is counted only once.
    pub id: u64,
    /// Code and text of the reply.
    pub reason: String,
}

/// Records that an operator has dealt with a receiver's rejections that matched no delivered message.
#[derive(Clone, Debug)]
pub struct DismissUnmatched {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The number of unmatched rejections that the operator saw. Rejections that have arrived since then stay open.
    pub count: u64,
}

/// Records that an operator has dealt with late rejections.
#[derive(Clone, Debug)]
pub struct DismissRejections {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The sequences whose late rejections are dismissed; empty to dismiss all.
    pub sequences: Vec<Sequence>,
}

/// Takes final rejections off the list that is shown to operators, because the messages need no repair. Since feature
/// level 9.
#[derive(Clone, Debug)]
pub struct DismissFinalRejections {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination that rejected the messages, or `None` for the stages.
    pub destination: Option<DestinationNumber>,
    /// The sequences of the rejected messages. Sequences that are not on the operators' list are ignored.
    pub sequences: Vec<Sequence>,
}

/// Updates a destination's list of delivered messages for which a later reply from the receiver is expected.
#[derive(Clone, Debug)]
pub struct TrackReplies {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// An epoch at least as recent as the delivery of the named messages. Apply refuses an epoch from before a restore,
    /// because a sequence may now belong to another message.
    pub epoch: Epoch,
    /// A message that was acknowledged in the same log entry and now awaits a reply, as (sequence, key for matching the
    /// reply, milliseconds until the reply is overdue). A time of 0 means that the reply is optional.
    pub awaited: Option<(Sequence, ReplyKey, u32)>,
    /// The changes to the messages that already await replies, and to what is known about the receiver.
    pub changes: ReplyChanges,
}

/// Changes of a destination's [`AwaitedReplies`](crate::AwaitedReplies).
#[derive(Clone, Debug, Default)]
pub struct ReplyChanges {
    /// Messages whose replies are no longer awaited.
    pub closed: Vec<Sequence>,
    /// Messages that an ambiguous reply may have referred to.
    pub doubtful: Vec<Sequence>,
    /// Whether the receiver also replies to messages that request no reply; `None` leaves the stored value unchanged.
    pub answers_unasked: Option<bool>,
    /// Whether the receiver commits first and sends its application reply later; `None` leaves the stored value
    /// unchanged.
    pub replies_later: Option<bool>,
    /// The consumer has stopped waiting for the replies up to this sequence, so the owed ones count as overdue from now
    /// on.
    pub abandoned_through: Sequence,
    /// The changes that need feature level 8. Below that level, this field has its default value.
    pub extension: ReplyChangesExtension,
}

/// The fields that feature level 8 added to [`ReplyChanges`].
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplyChangesExtension {
    /// The consumer's hash of the receiver whose way of replying `habits` describes, if the consumer identifies that
    /// receiver.
    pub receiver_hash: Option<u64>,
    /// Updates to what is known about how the receiver replies. A field that is `None` leaves the stored value
    /// unchanged.
    pub habits: crate::ReplyHabits<Option<bool>>,
    /// A grace period in milliseconds. The replies just closed show that the receiver is making progress, so replies to
    /// later messages do not become overdue within this time.
    pub next_within_ms: u32,
    /// A message that was taken as delivered without the expected reply, which is therefore overdue immediately; 0 for
    /// none.
    pub missing: Sequence,
}

/// Records that an operator has dealt with the overdue replies.
#[derive(Clone, Debug)]
pub struct DismissOverdue {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
}
