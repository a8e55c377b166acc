//! Commands that carry an operator's decision about failed or delivered messages: resolve, cancel, redrive, discard and
//! resend.
//!
//! The state may change between an operator's query and the decision, so several commands carry the turn or generation
//! that the operator saw.

use super::Header;
use crate::ids::{
    BodyId, DeadLetterKey, DestinationNumber, DestinationSet, Digest, InterfaceId, MessageId,
    MessageKey, Sequence, Turn, WallTime,
};
use crate::interface::Slot;
use crate::mutation::Record;
use bytes::Bytes;
use std::fmt;

/// Decides what happens to an unreleased message that has failed, or to a message that a destination's receiver has
/// refused.
#[derive(Clone, Debug)]
pub struct Resolve {
    /// The interface.
    pub interface: InterfaceId,
    /// The message.
    pub sequence: Sequence,
    /// The destination whose head (checkpoint + 1) is the message; `None` for a message that failed in a stage.
    pub destination: Option<DestinationNumber>,
    /// The turn of the message or destination that the operator saw. The command is refused if the turn has changed, so
    /// only the first of two concurrent decisions counts. `None` skips this check.
    pub turn: Option<Turn>,
    /// The decision.
    pub decision: Decision,
    /// True if the leader knows that a relay may be writing the message to the receiver right now. The message then
    /// counts as sent. Since feature level 9.
    pub is_in_flight: bool,
}

/// A decision about a failed message.
#[derive(Clone, Debug)]
pub enum Decision {
    /// Tries the message again.
    Retry,
    /// Gives up on the message, so that later messages can proceed.
    Skip,
    /// Replaces the message's contents and tries again.
    Edit(Edit),
    /// Skips the message because its timed failure hold has expired. Proposed by the leader.
    TimeUp,
    /// Bypasses the circuit breaker for a message that waits for it, and for the interface's other current messages:
    /// the operator believes that the messages are at fault, not the dependency. Since feature level 8.
    BypassBreaker,
}

/// New contents for a message, which replace its payload and all its headers.
#[derive(Clone)]
pub struct Edit {
    /// The payload.
    pub payload: Bytes,
    /// The headers.
    pub headers: Vec<Header>,
    /// True if these contents are the message's original, in which case processing restarts at the first stage. Since
    /// feature level 5.
    pub is_original: bool,
}

impl fmt::Debug for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Edit({} bytes)", self.payload.len())
    }
}

/// Cancels a message that is unreleased or parked, or cancels an unacknowledged delivery to one destination.
#[derive(Clone, Debug)]
pub struct Cancel {
    /// The interface.
    pub interface: InterfaceId,
    /// The message.
    pub sequence: Sequence,
    /// The one destination for which the message is canceled. `None` cancels the message for all destinations, before
    /// its release.
    pub destination: Option<DestinationNumber>,
    /// True if the leader knows that a relay may be writing the message to the receiver right now. The message then
    /// counts as sent. Since feature level 9.
    pub is_in_flight: bool,
}

/// Ends a key hold. The held messages are appended at the tail again, consecutively and in their original order.
#[derive(Clone, Debug)]
pub struct ResolveKey {
    /// The interface.
    pub interface: InterfaceId,
    /// The key.
    pub key: MessageKey,
    /// The generation of the key hold that the operator saw. The command is refused if the current hold has another
    /// generation.
    pub generation: u64,
    /// The decision about the failed message that caused the key hold.
    pub decision: Decision,
    /// The destination for which the key is held; `None` for a failure in a stage.
    pub destination: Option<DestinationNumber>,
}

/// Deletes a dead letter without delivering it.
#[derive(Clone, Debug)]
pub struct DiscardDeadLetter {
    /// The interface.
    pub interface: InterfaceId,
    /// The dead letter.
    pub key: DeadLetterKey,
    /// The turn of the unreleased message that the operator saw. The command is refused if the turn has changed. `None`
    /// skips this check.
    pub turn: Option<Turn>,
}

/// Redrives a dead letter: in place if the message is unreleased, and otherwise as a copy at the tail.
#[derive(Clone, Debug)]
pub struct RedriveDeadLetter {
    /// The interface.
    pub interface: InterfaceId,
    /// The dead letter.
    pub key: DeadLetterKey,
    /// If true, the redrive is refused unless the message can keep its sequence instead of moving to the tail.
    pub in_place_only: bool,
    /// New contents for the message; `None` keeps the current contents.
    pub edit: Option<Edit>,
    /// The turn of the unreleased message that the operator saw. The command is refused if the turn has changed. `None`
    /// skips this check.
    pub turn: Option<Turn>,
}

/// Redrives several dead letters. Unreleased messages keep their sequences. The others are appended at the tail
/// consecutively, in order of origin.
#[derive(Clone, Debug)]
pub struct RedriveDeadLetters {
    /// The interface.
    pub interface: InterfaceId,
    /// The dead letters.
    pub keys: Vec<DeadLetterKey>,
}

/// Deletes several dead letters without delivering them.
#[derive(Clone, Debug)]
pub struct DiscardDeadLetters {
    /// The interface.
    pub interface: InterfaceId,
    /// The dead letters.
    pub keys: Vec<DeadLetterKey>,
}

/// Appends copies of delivered messages at the tail, consecutively, to send them to one destination again.
#[derive(Clone, Debug)]
pub struct Resend {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The messages to resend, in order, with the data that the leader has read from their records.
    pub messages: Vec<ResendMessage>,
}

/// Sends the originals of finished messages through the stages again, as consecutive copies at the tail.
#[derive(Clone, Debug)]
pub struct Reprocess {
    /// The interface.
    pub interface: InterfaceId,
    /// The only destinations that may get the copies.
    pub destinations: DestinationSet,
    /// Each message with its original contents. The leader supplies the contents because apply cannot read payloads or
    /// headers.
    pub messages: Vec<(ResendMessage, Edit)>,
}

/// The data that apply needs to copy a delivered message. The leader reads this data from the message's record, because
/// apply cannot read records.
#[derive(Clone, Debug)]
pub struct ResendMessage {
    /// The sequence of the message to copy.
    pub sequence: Sequence,
    /// The message's id.
    pub message_id: MessageId,
    /// The hash of the payload and headers as they were ingested.
    pub digest: Digest,
    /// The time at which the message was ingested.
    pub accepted_at: WallTime,
    /// Identifies the message's payload and headers in the store.
    pub body: BodyId,
    /// The length of the payload in bytes.
    pub payload_bytes: u32,
    /// A bit set of the stored header rows: bit 0 for the ingested headers, and bit n for the headers that the n-th
    /// stage set.
    pub header_rows: u64,
    /// The message's key, if any.
    pub key: Option<MessageKey>,
    /// The history of the message's key and edits, which the copy inherits.
    pub lineage: Option<Box<crate::Lineage>>,
}

impl ResendMessage {
    /// Describes an unfinished message, taking the data from its slot.
    #[must_use]
    pub fn of_slot(sequence: Sequence, slot: &Slot) -> Self {
        Self {
            sequence,
            message_id: slot.message_id,
            digest: slot.digest,
            accepted_at: slot.accepted_at,
            body: slot.body,
            payload_bytes: slot.payload_bytes,
            header_rows: slot.header_rows,
            key: slot.key().cloned(),
            lineage: slot
                .details
                .as_ref()
                .and_then(|details| details.lineage.clone()),
        }
    }

    /// Describes a finished message, taking the data from its stored record.
    #[must_use]
    pub fn of(sequence: Sequence, record: &Record) -> Self {
        Self {
            sequence,
            message_id: record.message_id,
            digest: record.digest,
            accepted_at: record.accepted_at,
            body: record.body_of(sequence),
            payload_bytes: record.payload_bytes,
            header_rows: record.header_rows,
            key: record
                .details
                .as_ref()
                .and_then(|details| details.key.clone()),
            lineage: record
                .details
                .as_ref()
                .and_then(|details| details.lineage.clone()),
        }
    }
}
