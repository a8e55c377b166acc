//! Message ids that are stored on disk, so that duplicates are recognized after the ids have left memory (guarantee 4).
//! Since feature level 7.
//!
//! Apply writes and deletes these rows, but never reads them. The leader looks a message up before proposing it, and
//! the command carries the result. A row is written when its message is accepted. The row therefore exists long before
//! the id leaves memory, and the message needs no flag to write the row later.

use crate::config::InterfaceConfig;
use crate::ids::{ClusterTime, Digest, MessageId, Sequence};
use crate::interface::Interface;
use crate::limits::DEDUP_MESSAGES_DEFAULT;

/// The key under which a message is stored for deduplication: the id and a hash of the contents. An id that is reused
/// with other contents has one row for each use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredId {
    /// The id under which the producer sent the message.
    pub message_id: MessageId,
    /// A hash of the message's digest. 64 bits suffice, because the hash only has to distinguish the uses of one id.
    pub contents: u64,
}

impl StoredId {
    /// Creates the stored id of a message. A producer may supply arbitrary bytes as the digest, so the digest is hashed
    /// instead of truncated.
    #[must_use]
    pub fn new(message_id: MessageId, digest: Digest) -> Self {
        Self {
            message_id,
            contents: xxhash_rust::xxh3::xxh3_64(&digest.0),
        }
    }

    /// Returns the lowest possible key for this message id, as the start of a range scan.
    #[must_use]
    pub const fn first_of(message_id: MessageId) -> Self {
        Self {
            message_id,
            contents: 0,
        }
    }
}

/// The result of the leader's lookup of a message among the stored ids, which the proposed command carries to apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The leader did no lookup, and the message gets no stored id.
    Skipped,
    /// The message has no stored id yet, and gets one if it is accepted.
    Absent,
    /// The message was accepted before, under this sequence.
    Found(Sequence),
}

impl From<Option<Sequence>> for Lookup {
    fn from(found: Option<Sequence>) -> Self {
        found.map_or(Self::Absent, Self::Found)
    }
}

impl InterfaceConfig {
    /// Returns true if this interface stores message ids on disk and looks them up. A `dedup_messages` below the
    /// default turns this off, because such a setting asks for ids to be forgotten soon.
    #[must_use]
    pub const fn stores_ids(&self) -> bool {
        self.dedup_messages >= DEDUP_MESSAGES_DEFAULT
    }
}

impl Interface {
    /// Returns the last sequence whose stored id has expired. The result is 0 while senders may resend after a restore.
    #[must_use]
    pub fn ids_expired_through(&self, now: ClusterTime) -> Sequence {
        if self.is_newly_restored(now) {
            return Sequence::ZERO;
        }
        let kept_hours = self.config.keep_id_hours.into();
        self.hours
            .expired_through(kept_hours, now, self.finished_through())
    }
}
