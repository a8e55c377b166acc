//! Commands of producers: ingests and their numbering.
//!
//! `Ingest` has a hand-written `Debug`, because payloads, headers and keys are patients' data and must stay out of
//! logs.

use super::Header;
use crate::ids::{Digest, InterfaceId, MessageId, MessageKey, ProducerSession, Sequence};
use crate::stored_ids::{Lookup, StoredId};
use bytes::Bytes;
use std::fmt;

/// Gives a message the next sequence of its interface.
#[derive(Clone)]
pub struct Ingest {
    /// Its interface.
    pub interface: InterfaceId,
    /// The producer's id for it.
    pub message_id: MessageId,
    /// Hash of payload and headers as they came.
    pub digest: Digest,
    /// The contents, which Ordo does not interpret.
    pub payload: Bytes,
    /// Headers, within the limits: they are checked before proposing.
    pub headers: Vec<Header>,
    /// The producer's name and its own number for the message, if it numbers them.
    pub numbered: Option<(String, u64)>,
    /// The producer's session, and the sequence through which it has received the answers to its messages of this
    /// interface, if it names one.
    pub session: Option<(ProducerSession, Sequence)>,
    /// What it shares with other messages of one patient or order.
    pub key: Option<MessageKey>,
    /// What the store knows of it.
    pub lookup: Lookup,
}

impl Ingest {
    /// The key of its row among the stored ids.
    #[must_use]
    pub fn stored_id(&self) -> StoredId {
        StoredId::new(self.message_id, self.digest)
    }
}

impl fmt::Debug for Ingest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Ingest({} {} {} bytes)",
            self.interface,
            self.message_id,
            self.payload.len()
        )
    }
}

/// Consumes a producer's number for a message refused for good, so that the refusal leaves no gap.
#[derive(Clone, Debug)]
pub struct RefuseIngest {
    /// The interface that the message was meant for.
    pub interface: InterfaceId,
    /// The message's id.
    pub message_id: MessageId,
    /// The producer's name and number.
    pub numbered: (String, u64),
}

/// Says where a producer's own numbering stands: one that began elsewhere, or starts again.
#[derive(Clone, Debug)]
pub struct SetProducerSequence {
    /// The interface.
    pub interface: InterfaceId,
    /// The producer's name.
    pub producer: String,
    /// Its last number as it was read, 0 for none: where another came first, nothing changes.
    pub from: u64,
    /// Its last number from now on, [`PRODUCER_SEQUENCE_MAX`](crate::limits::PRODUCER_SEQUENCE_MAX) at most; 0 forgets the
    /// producer.
    pub to: u64,
}

/// Removes the rows of ids that the leader has found expired. Since feature level 7.
#[derive(Clone, Debug)]
pub struct ForgetIds {
    /// Their interface.
    pub interface: InterfaceId,
    /// At most [`IDS_FORGOTTEN_AT_ONCE`](crate::limits::IDS_FORGOTTEN_AT_ONCE).
    pub ids: Vec<StoredId>,
}
