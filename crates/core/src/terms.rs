//! The index keys by which messages are found later: an id, a key, a header, an outcome, or the message that they were
//! made from.
//!
//! All have the same size. Those of contents are hashes, so the store's keys contain no patients' data in clear text.

use crate::ids::{DestinationNumber, DestinationSet, MessageId, MessageKey, Sequence};
use crate::interface::Undelivered;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Sequences in a block of the search index. Blocks end at the multiples of this number.
pub const INDEX_BLOCK: u64 = 256;

/// What the finished messages of the current [block](INDEX_BLOCK) lack. Empty if the block's beginning was not noted, or
/// if the destinations have changed since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockAbsence {
    /// The destinations that got none of them.
    pub none_delivered: DestinationSet,
    /// The destinations that none of them was meant for.
    pub none_meant_for: DestinationSet,
}

/// Hash of something that a message can be found by. Nobody can read from it what that was.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IndexKey(pub [u8; 16]);

impl IndexKey {
    /// A destination was done with it although its last attempt got no reply. Since feature level 5, like the next one.
    pub const UNACKNOWLEDGED: Self = Self::of_block(8, DestinationNumber(0));
    /// A receiver's last reply refused it, or a stage finally rejected it.
    pub const REJECTED: Self = Self::of_block(9, DestinationNumber(0));

    /// The id of a message.
    #[must_use]
    pub fn id(id: MessageId) -> Self {
        Self::of(b'i', &[], id.0.as_bytes())
    }

    /// The key that it shares with others.
    #[must_use]
    pub fn key(key: &MessageKey) -> Self {
        Self::of(b'k', &[], key.bytes())
    }

    /// One of its headers.
    #[must_use]
    pub fn header(name: &str, value: &str) -> Self {
        Self::of(b'h', name.as_bytes(), value.as_bytes())
    }

    /// The first sequence of the message that it was made from.
    #[must_use]
    pub fn origin(origin: Sequence) -> Self {
        Self::of(b'o', &[], &origin.0.to_be_bytes())
    }

    /// An outcome that it finished with, for any destination. Since feature level 4.
    #[must_use]
    pub const fn outcome(outcome: Undelivered) -> Self {
        let mut term = [0; 16];
        term[15] = match outcome {
            Undelivered::Failed => 1,
            Undelivered::Filtered => 2,
            Undelivered::Cancelled => 3,
            Undelivered::Parked => 4,
        };
        Self(term)
    }

    /// No message of the [block](INDEX_BLOCK) that ends with this one was delivered to a destination, or to any. Since
    /// feature level 4.
    #[must_use]
    pub const fn none_delivered(destination: Option<DestinationNumber>) -> Self {
        match destination {
            None => Self::of_block(5, DestinationNumber(0)),
            Some(destination) => Self::of_block(6, destination),
        }
    }

    /// No message of the [block](INDEX_BLOCK) that ends with this one was meant for a destination. Since feature level 4.
    #[must_use]
    pub const fn none_meant_for(destination: DestinationNumber) -> Self {
        Self::of_block(7, destination)
    }

    const fn of_block(kind: u8, destination: DestinationNumber) -> Self {
        let mut term = [0; 16];
        term[14] = destination.0;
        term[15] = kind;
        Self(term)
    }

    /// The first 128 bits of SHA-256 over the kind, the name's length, the name and the value.
    fn of(kind: u8, name: &[u8], value: &[u8]) -> Self {
        let mut hash = Sha256::new();
        hash.update([kind]);
        hash.update((name.len() as u64).to_be_bytes());
        hash.update(name);
        hash.update(value);
        let mut term = Self::default();
        term.0.copy_from_slice(&hash.finalize()[..16]);
        term
    }
}
