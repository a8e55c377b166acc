//! The ids that the store knows after memory has forgotten them (guarantee 4). Since feature level 7.
//!
//! Apply writes and deletes their rows, but never reads them. The leader looks a message up before it proposes it, and
//! the command carries the result. A row is written when its message is accepted, so it exists long before memory
//! forgets the id, and the message need not remember that it wants one.

use crate::config::InterfaceConfig;
use crate::ids::{ClusterTime, Digest, MessageId, Sequence};
use crate::interface::Interface;
use crate::level::FeatureLevel;
use crate::limits::DEDUP_MESSAGES_DEFAULT;

/// What a repeat has in common with its original. An id that is reused with other contents has a row for each use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredId {
    /// The id under which the producer sent the message.
    pub message_id: MessageId,
    /// The hash of its contents, which only has to tell the uses of one id apart.
    pub contents: u64,
}

impl StoredId {
    /// That of a message. A producer may supply any bytes as the digest, so they are hashed and not cut.
    #[must_use]
    pub fn new(message_id: MessageId, digest: Digest) -> Self {
        Self {
            message_id,
            contents: xxhash_rust::xxh3::xxh3_64(&digest.0),
        }
    }

    /// Sorts before every other row of this id.
    #[must_use]
    pub const fn first_of(message_id: MessageId) -> Self {
        Self {
            message_id,
            contents: 0,
        }
    }
}

/// What the leader has found in the store about a message that it proposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// It did not look, and the message gets no row.
    Skipped,
    /// The message has no row, and gets one if it is accepted.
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
    /// Returns true if ids are stored and looked up. A smaller window than the default asks for ids to be forgotten soon.
    #[must_use]
    pub fn stores_ids(&self, level: FeatureLevel) -> bool {
        level >= FeatureLevel::V7 && self.dedup_messages >= DEDUP_MESSAGES_DEFAULT
    }
}

impl Interface {
    /// The last sequence whose stored id has expired. None does while senders may resend after a restore.
    #[must_use]
    pub fn ids_expired_through(&self, now: ClusterTime) -> Sequence {
        if self.is_newly_restored(now) {
            return Sequence::ZERO;
        }
        let kept_hours = self.config.keep_id_hours.into();
        self.hours
            .over_through(kept_hours, now, self.finished_through())
    }
}
