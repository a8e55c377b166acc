//! Commands that decide about failed or delivered messages: resolve, cancel, redrive, discard and resend.
//!
//! The state may change while an operator looks at it, so several of them name the turn or generation that was seen.

use super::Header;
use crate::ids::{
    BodyId, DeadLetterKey, DestinationNumber, DestinationSet, Digest, InterfaceId, MessageId,
    MessageKey, Sequence, Turn, WallTime,
};
use crate::interface::Slot;
use crate::mutation::Record;
use bytes::Bytes;
use std::fmt;

/// Decides about a failed message before it is released, or about what a destination's receiver refused.
#[derive(Clone, Debug)]
pub struct Resolve {
    /// The interface.
    pub interface: InterfaceId,
    /// The message.
    pub sequence: Sequence,
    /// The destination that holds it as its checkpoint + 1; `None` for a message that failed in a stage.
    pub destination: Option<DestinationNumber>,
    /// The turn of the message, or of the destination, that the operator saw: of two decisions only the first counts.
    /// `None` to decide in any case.
    pub turn: Option<Turn>,
    /// The decision.
    pub decision: Decision,
    /// Set by the leader if a relay may be writing the message, which then counts as sent. Since feature level 9.
    pub is_in_flight: bool,
}

/// What becomes of a failed message.
#[derive(Clone, Debug)]
pub enum Decision {
    /// It is tried again.
    Retry,
    /// It is given up.
    Skip,
    /// It is tried again with other contents.
    Edit(Edit),
    /// The time for which it was held is over. Proposed by the leader.
    TimeUp,
    /// It waits for the circuit breaker, but is bad, as the interface's other messages may be. Since feature level 8.
    BypassBreaker,
}

/// New contents of a message, in the place of all that it had.
#[derive(Clone)]
pub struct Edit {
    /// The payload.
    pub payload: Bytes,
    /// The headers.
    pub headers: Vec<Header>,
    /// True if these are the message's original, which begins again at the first stage. Since feature level 5.
    pub is_original: bool,
}

impl fmt::Debug for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Edit({} bytes)", self.payload.len())
    }
}

/// Stops a message that is not released, or is parked, or, for one destination, not acknowledged yet.
#[derive(Clone, Debug)]
pub struct Cancel {
    /// The interface.
    pub interface: InterfaceId,
    /// The message.
    pub sequence: Sequence,
    /// The only destination that is not to get it; `None` for all, before its release.
    pub destination: Option<DestinationNumber>,
    /// Set by the leader if a relay may be writing the message, which then counts as sent. Since feature level 9.
    pub is_in_flight: bool,
}

/// Ends the hold of a key: its messages come again, in order, as one block at the tail.
#[derive(Clone, Debug)]
pub struct ResolveKey {
    /// The interface.
    pub interface: InterfaceId,
    /// The key.
    pub key: MessageKey,
    /// Number of the hold that the operator saw.
    pub generation: u64,
    /// What becomes of the message that failed.
    pub decision: Decision,
    /// The destination for which the key is held; `None` for a failure in a stage.
    pub destination: Option<DestinationNumber>,
}

/// Resolves a dead letter without delivering it.
#[derive(Clone, Debug)]
pub struct DiscardDeadLetter {
    /// The interface.
    pub interface: InterfaceId,
    /// The dead letter.
    pub key: DeadLetterKey,
    /// The turn of the unreleased message that the operator saw; `None` to decide in any case.
    pub turn: Option<Turn>,
}

/// Puts a dead letter back to work.
#[derive(Clone, Debug)]
pub struct RedriveDeadLetter {
    /// The interface.
    pub interface: InterfaceId,
    /// The dead letter.
    pub key: DeadLetterKey,
    /// Refuses the redrive if the message would enter at the tail.
    pub in_place_only: bool,
    /// Its new contents; `None` to leave them as they are.
    pub edit: Option<Edit>,
    /// The turn of the unreleased message that the operator saw; `None` to decide in any case.
    pub turn: Option<Turn>,
}

/// Puts several dead letters back to work: in place where they are not released, the others as one block at the tail, in
/// order of origin.
#[derive(Clone, Debug)]
pub struct RedriveDeadLetters {
    /// The interface.
    pub interface: InterfaceId,
    /// The dead letters.
    pub keys: Vec<DeadLetterKey>,
}

/// Resolves several dead letters without delivering them.
#[derive(Clone, Debug)]
pub struct DiscardDeadLetters {
    /// The interface.
    pub interface: InterfaceId,
    /// The dead letters.
    pub keys: Vec<DeadLetterKey>,
}

/// Sends delivered messages to one destination again, as one block at the tail.
#[derive(Clone, Debug)]
pub struct Resend {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The messages, in order, as their records have them.
    pub messages: Vec<ResendMessage>,
}

/// Sends the originals of finished messages through the stages again, as one block at the tail.
#[derive(Clone, Debug)]
pub struct Reprocess {
    /// The interface.
    pub interface: InterfaceId,
    /// The only destinations that may get them.
    pub destinations: DestinationSet,
    /// The messages with their originals, which the leader has read: apply reads no bodies.
    pub messages: Vec<(ResendMessage, Edit)>,
}

/// What the record of a delivered message says that is needed to send it again: apply reads no records.
#[derive(Clone, Debug)]
pub struct ResendMessage {
    /// Its sequence.
    pub sequence: Sequence,
    /// Its id.
    pub message_id: MessageId,
    /// Hash of its ingested bytes.
    pub digest: Digest,
    /// Time of its ingest.
    pub accepted_at: WallTime,
    /// Its payload and headers.
    pub body: BodyId,
    /// Length of its payload in bytes.
    pub payload_bytes: u32,
    /// Bit set of its header rows.
    pub header_rows: u64,
    /// Its key.
    pub key: Option<MessageKey>,
    /// What it passes on to a copy.
    pub lineage: Option<Box<crate::Lineage>>,
}

impl ResendMessage {
    /// What the slot of an unfinished message says.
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

    /// What the record of a finished message says.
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
