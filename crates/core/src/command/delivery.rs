//! Commands about a destination: grants, answers of consumers, and decisions about its deliveries.
//!
//! They can arrive late, so answers name the epoch of their grant, and decisions the destination's turn.

use crate::ids::{ConsumerId, DestinationNumber, Epoch, Incarnation, InterfaceId, Sequence, Turn};
use crate::interface::{Holder, ReplyKey};
use crate::prefix::PrefixKey;
use bytes::Bytes;
use std::fmt;

/// Makes a consumer the holder of an (interface, destination), under a new epoch.
#[derive(Clone, Debug)]
pub struct Grant {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The new holder.
    pub consumer: ConsumerId,
    /// Its name, for people.
    pub name: String,
    /// The last position that the receiver has stored, which counts as an acknowledgement.
    pub position: Option<(Incarnation, Sequence)>,
    /// The consumer's name for its receiver; empty for none. Since feature level 8.
    pub receiver: String,
    /// The receiver stores the position of every message that it acknowledges. Since feature level 8.
    pub stores_positions: bool,
}

/// Ends a grant: the consumer left, or was silent for too long.
#[derive(Clone, Debug)]
pub struct GrantEnd {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The grant's epoch; a later grant stays.
    pub epoch: Epoch,
    /// The head, if the consumer vanished after it may have been sent.
    pub lost: Option<Sequence>,
    /// True if `lost` is marked as a possible repeat, but no loss is counted. From feature level 3 on, the leader sets
    /// this if the consumer lost its access, or if the head was not sent under this epoch.
    pub excused: bool,
}

/// Gives a prefix to a consumer, or ends its ownership. Since feature level 8.
#[derive(Clone, Debug)]
pub struct GrantPrefix {
    /// The prefix and the destination.
    pub key: PrefixKey,
    /// The owner from now on.
    pub owner: Option<Holder>,
}

/// A receiver's position, presented apart from a grant or a delivery. Since feature level 8.
#[derive(Clone, Copy, Debug)]
pub struct PresentPosition {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The position's incarnation.
    pub incarnation: Incarnation,
    /// The position's sequence.
    pub sequence: Sequence,
    /// The epoch and the last acknowledged message when the holder was asked. Only with these does a low position prove a gap.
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
    /// For an ack, the last sequence acknowledged; otherwise checkpoint + 1.
    pub sequence: Sequence,
    /// The answer itself.
    pub kind: AnswerKind,
    /// The receiver's reply to this very sequence, unless it was a plain acceptance. Since feature level 5.
    pub reply: Option<Box<ReceiverReply>>,
    /// The last applied log index when the try began; 0 if that is unknown. Since feature level 8.
    pub began_index: u64,
}

/// What a consumer knows about its receiver's reply.
#[derive(Clone, Default)]
pub struct ReceiverReply {
    /// The reply's code.
    pub code: String,
    /// The reply, cut at [`REPLY_BYTES_MAX`](crate::limits::REPLY_BYTES_MAX).
    pub body: Bytes,
    /// Length of the reply, if `body` is cut.
    pub body_bytes: u32,
    /// True if the receiver did not reply, and the consumer has decided.
    pub is_absent: bool,
    /// True if the receiver replies only to errors, so that the absence of a reply is its way to accept.
    pub is_implied: bool,
    /// True if the reply belongs to the previous attempt, and the message was not sent again.
    pub is_late: bool,
}

impl fmt::Debug for ReceiverReply {
    // The body is contents.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReceiverReply({} {} bytes)", self.code, self.body.len())
    }
}

/// The kinds of answers.
#[derive(Clone, Debug)]
pub enum AnswerKind {
    /// Everything through the sequence is done.
    Ack,
    /// The receiver answered that it can't now; counts as an attempt.
    Retry {
        /// The pause, in milliseconds.
        after_ms: u64,
        /// The reason.
        reason: String,
    },
    /// The receiver will never take it.
    Reject {
        /// The reason.
        reason: String,
    },
    /// The receiver's stored position is below the last acknowledged message. Since feature level 7.
    Behind {
        /// The position's incarnation.
        incarnation: crate::ids::Incarnation,
        /// The position's sequence.
        stored: Sequence,
    },
    /// The receiver can't be reached; counts no attempt.
    Unavailable {
        /// The pause, in milliseconds, or [`HOLD_MS`](crate::limits::HOLD_MS).
        after_ms: u64,
        /// True if it may have reached the receiver: sending it again is then counted as a repeat.
        sent: bool,
        /// The reason.
        reason: String,
    },
}

/// Gives up checkpoint + 1 for one destination, as an operator decided. It becomes a dead letter, as after a reject.
#[derive(Clone, Debug)]
pub struct SkipDelivery {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// Checkpoint + 1.
    pub sequence: Sequence,
    /// The destination's turn that the operator saw: if another answer or decision came first, nothing changes.
    pub turn: Turn,
    /// Set by the leader if a relay may be writing the message, which then counts as sent. Since feature level 9.
    pub is_in_flight: bool,
}

/// Ends a destination's pause, as an operator decided.
#[derive(Clone, Debug)]
pub struct ResumeDelivery {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The destination's turn that the operator saw; `None` to end the pause in any case.
    pub turn: Option<Turn>,
}

/// Keeps a receiver's reply about a message whose delivery is already settled.
#[derive(Clone)]
pub struct NoteDelivery {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The message's sequence, at or below the destination's checkpoint.
    pub sequence: Sequence,
    /// The epoch under which it was delivered.
    pub epoch: Epoch,
    /// Code of the receiver's reply.
    pub code: String,
    /// Text of the reply.
    pub text: String,
    /// True if the reply rejects the message. Since feature level 5, like the next one.
    pub is_rejection: bool,
    /// The whole reply.
    pub reply: Option<Box<ReceiverReply>>,
    /// The origin of a rejected message, if the leader has looked it up: apply cannot read records. Since feature level 7.
    pub origin: Option<Sequence>,
}

impl fmt::Debug for NoteDelivery {
    // A receiver's words are not for logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "NoteDelivery({} {} {} {})",
            self.interface, self.destination, self.sequence, self.code
        )
    }
}

/// Counts a receiver's rejection that matches no message.
#[derive(Clone, Debug)]
pub struct CountUnmatched {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// Chosen by the consumer, so that a repeated report counts once.
    pub id: u64,
    /// Code and text of the reply.
    pub reason: String,
}

/// Records that an operator has dealt with unmatched rejections.
#[derive(Clone, Debug)]
pub struct DismissUnmatched {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The number that the operator saw. Those that came since stay open.
    pub count: u64,
}

/// Records that an operator has dealt with late rejections.
#[derive(Clone, Debug)]
pub struct DismissRejections {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The rejected messages; empty for all.
    pub sequences: Vec<Sequence>,
}

/// Records that the listed final rejections of some messages need no repair. Since feature level 9.
#[derive(Clone, Debug)]
pub struct DismissFinalRejections {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination that rejected the messages, or `None` for the stages.
    pub destination: Option<DestinationNumber>,
    /// The rejected messages. Those that are not listed are ignored.
    pub sequences: Vec<Sequence>,
}

/// Changes what a destination awaits from its receiver.
#[derive(Clone, Debug)]
pub struct TrackReplies {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// An epoch that is not older than the delivery of the named messages.
    pub epoch: Epoch,
    /// A message that was acknowledged in the same entry, what identifies its reply, and the milliseconds after which that
    /// is overdue; 0 if it is optional.
    pub awaited: Option<(Sequence, ReplyKey, u32)>,
    /// All other changes.
    pub changes: ReplyChanges,
}

/// Changes of a destination's [`AwaitedReplies`](crate::AwaitedReplies).
#[derive(Clone, Debug, Default)]
pub struct ReplyChanges {
    /// Messages whose replies are no longer awaited.
    pub closed: Vec<Sequence>,
    /// Messages that a reply may have meant.
    pub doubtful: Vec<Sequence>,
    /// The new value, if there is one.
    pub answers_unasked: Option<bool>,
    /// The new value, if there is one.
    pub replies_later: Option<bool>,
    /// The replies that are owed through this sequence are overdue from now on.
    pub abandoned_through: Sequence,
    /// The default below feature level 8.
    pub extension: ReplyChangesExtension,
}

/// What feature level 8 has added to [`ReplyChanges`].
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplyChangesExtension {
    /// The receiver that has the habits, if the consumer names it.
    pub receiver_hash: Option<u64>,
    /// The new values, where there are any.
    pub habits: crate::Habits<Option<bool>>,
    /// Time after the closed replies for which those to later messages are not overdue.
    pub next_within_ms: u32,
    /// A message whose reply is overdue at once, or zero.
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
