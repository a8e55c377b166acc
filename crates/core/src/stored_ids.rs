//! Message ids that are stored on disk, so that duplicates are recognized after the ids have left memory (guarantee 4).
//! Since feature level 7.
//!
//! Apply writes and deletes these rows, but never reads them. The leader looks a message up before proposing it, and
//! the command carries the result. A row is written when its message is accepted. The row therefore exists long before
//! the id leaves memory, and the message needs no flag to write the row later.
//!
//! From feature level 10, the first use of an id is stored under the id alone, with its contents in the value. A point
//! read therefore finds it whatever contents a retry has, where a range scan could not use the store's Bloom filters.

use crate::config::InterfaceConfig;
use crate::ids::{ClusterTime, Digest, MessageId, Sequence};
use crate::interface::Interface;
use crate::level::FeatureLevel;
use crate::limits::DEDUP_MESSAGES_DEFAULT;
use crate::mutation::Row;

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

    /// Returns the key of the id's first use. It is the lowest key for this message id, and so starts a range scan.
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
    /// The message has no stored id yet, and gets one under its id and contents if it is accepted.
    Absent,
    /// The message was accepted before, under this sequence.
    Found(Sequence),
    /// The id has no stored first use, and the message becomes that if it is accepted. Since feature level 10.
    Unused,
    /// The id's first use is this sequence, with other contents. The message is refused unless it is a correction.
    /// Since feature level 10.
    Conflict(Sequence),
}

/// What the store has under a message's id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IdUses {
    /// The sequence of the message with the same contents.
    pub same: Option<Sequence>,
    /// The sequence of the id's first use, whatever its contents were.
    pub first: Option<Sequence>,
}

impl IdUses {
    /// Combines the rows under [`StoredId::first_of`] and under `id`.
    #[must_use]
    pub fn of(id: StoredId, first: Option<&Row>, exact: Option<&Row>) -> Self {
        let sequence_of = |row: Option<&Row>| row.and_then(Row::stored_sequence);
        let same = match first {
            Some(Row::FirstUse(sequence, contents)) if *contents == id.contents => Some(*sequence),
            _ => None,
        };
        Self {
            // A message that was validated again has both rows, and the later one counts.
            same: sequence_of(exact).or(same),
            first: sequence_of(first),
        }
    }

    /// Returns the result for a command at `level`. Other contents under an id that `is_reusable` are a new message.
    #[must_use]
    pub fn lookup(self, level: FeatureLevel, is_reusable: bool) -> Lookup {
        match (self.same, self.first) {
            (Some(sequence), _) => Lookup::Found(sequence),
            _ if level < FeatureLevel::FIRST_USES => Lookup::Absent,
            (None, None) => Lookup::Unused,
            (None, Some(_)) if is_reusable => Lookup::Absent,
            (None, Some(first)) => Lookup::Conflict(first),
        }
    }
}

impl Row {
    /// Returns the sequence that a stored id's row names; `None` for other rows.
    #[must_use]
    pub const fn stored_sequence(&self) -> Option<Sequence> {
        match self {
            Self::StoredId(sequence) | Self::FirstUse(sequence, _) => Some(*sequence),
            _ => None,
        }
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
