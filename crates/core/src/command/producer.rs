//! Commands for ingest: new messages, the numbers that producers give them, and their stored ids.
//!
//! `Ingest` has a hand-written `Debug`, because payloads, headers and keys are patient data and must stay out of logs.

use super::Header;
use crate::ids::{Digest, InterfaceId, MessageId, MessageKey, ProducerSession, Sequence};
use crate::stored_ids::{Lookup, StoredId};
use bytes::Bytes;
use std::fmt;

/// Appends a producer's message to an interface, under the next sequence.
#[derive(Clone)]
pub struct Ingest {
    /// The interface.
    pub interface: InterfaceId,
    /// The id that the producer chose for the message.
    pub message_id: MessageId,
    /// The hash of the payload and headers as the producer sent them.
    pub digest: Digest,
    /// The payload, which Ordo does not interpret.
    pub payload: Bytes,
    /// The headers, which the leader has checked against the limits before proposing.
    pub headers: Vec<Header>,
    /// The producer's name and the producer's own number for this message; `None` if the producer does not number its
    /// messages.
    pub numbered: Option<(String, u64)>,
    /// The producer's session, and the sequence up to which that session has received its ingest responses on this
    /// interface; `None` if the producer has no session.
    pub session: Option<(ProducerSession, Sequence)>,
    /// The key that related messages share, such as a patient id.
    pub key: Option<MessageKey>,
    /// The result of the leader's lookup of this message among the ids stored on disk.
    pub lookup: Lookup,
    /// True if the sender accepts the message only once it has learned the stages' verdict, or has sent
    /// [`ForgoVerdicts`]. Since feature level 10.
    pub awaits_verdict: bool,
}

/// Records that the senders of messages no longer await the stages' verdict, so that a final rejection from now on
/// leaves a dead letter. Since feature level 10.
#[derive(Clone, Debug)]
pub struct ForgoVerdicts {
    /// The interface.
    pub interface: InterfaceId,
    /// The messages, at most 1,000.
    pub sequences: Vec<Sequence>,
}

impl Ingest {
    /// Returns the key under which the message's id is stored on disk for deduplication.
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

/// Consumes a producer's own number for a permanently refused message, so that the refusal leaves no gap in the
/// producer's numbering.
#[derive(Clone, Debug)]
pub struct RefuseIngest {
    /// The interface that the message was meant for.
    pub interface: InterfaceId,
    /// The message's id.
    pub message_id: MessageId,
    /// The producer's name and the producer's own number for the refused message.
    pub numbered: (String, u64),
}

/// Sets the last number of a producer that numbers its own messages, for example when the numbering began in another
/// system or restarts.
#[derive(Clone, Debug)]
pub struct SetProducerSequence {
    /// The interface.
    pub interface: InterfaceId,
    /// The producer's name.
    pub producer: String,
    /// The producer's last number as the caller read it, or 0 for none. The command is refused if the number has
    /// changed since (compare-and-set).
    pub from: u64,
    /// The producer's new last number, at most [`PRODUCER_SEQUENCE_MAX`](crate::limits::PRODUCER_SEQUENCE_MAX). The
    /// value 0 removes the producer.
    pub to: u64,
}

/// Deletes expired message ids from the deduplication rows on disk. The leader finds the expired ids. Since feature
/// level 7.
#[derive(Clone, Debug)]
pub struct ForgetIds {
    /// The interface.
    pub interface: InterfaceId,
    /// The ids to delete, at most [`IDS_FORGOTTEN_AT_ONCE`](crate::limits::IDS_FORGOTTEN_AT_ONCE).
    pub ids: Vec<StoredId>,
}
