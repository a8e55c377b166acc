//! The keys of the search index, by which messages are found: by id, message key, header, outcome or origin.
//!
//! All index keys have the same size. Keys that derive from a message's contents are hashes, so the store's keys
//! contain no patient data in clear text.

use crate::config::InterfaceConfig;
use crate::ids::{DestinationNumber, DestinationSet, MessageId, MessageKey, Sequence};
use crate::interface::UndeliveredCause;
use crate::level::FeatureLevel;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The header in which the gateway and `ordo produce` store an HL7 message's control id.
pub const CONTROL_ID_HEADER: &str = "MSH-10";

impl InterfaceConfig {
    /// Returns true if, at this feature level, new messages can be found by the header `name`.
    #[must_use]
    pub fn indexes_header(&self, name: &str, level: FeatureLevel) -> bool {
        (name == CONTROL_ID_HEADER && level >= FeatureLevel::INDEXED_CONTROL_IDS)
            || self.indexed_headers.iter().any(|indexed| indexed == name)
    }
}

/// The number of sequences in a *block*, the unit that a query can skip if a destination got none of its messages.
/// Blocks end at multiples of this number.
pub const INDEX_BLOCK: u64 = 256;

/// Tracks which destinations have had no message so far in the current [block](INDEX_BLOCK) of finished sequences, so
/// that queries can later skip the block. Both sets are empty if tracking did not start at the block's beginning, or if
/// the destinations have changed since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockAbsence {
    /// The destinations to which no message of the current block of sequences was delivered.
    pub none_delivered: DestinationSet,
    /// The destinations to which no message of the current block of sequences was routed.
    pub none_meant_for: DestinationSet,
}

/// A key of the search index. A searchable value, such as a header, is hashed, so the key does not reveal the value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IndexKey(pub [u8; 16]);

impl IndexKey {
    /// The index key of messages whose delivery to a destination ended although the last attempt got no reply. Since
    /// feature level 5.
    pub const UNACKNOWLEDGED: Self = Self::of_block(8, DestinationNumber(0));
    /// The index key of messages that a receiver's last reply refused, or that got a final rejection in a stage. Since
    /// feature level 5.
    pub const REJECTED: Self = Self::of_block(9, DestinationNumber(0));

    /// Returns the index key for finding a message by its id.
    #[must_use]
    pub fn id(id: MessageId) -> Self {
        Self::of(b'i', &[], id.0.as_bytes())
    }

    /// Returns the index key for finding messages by their message key.
    #[must_use]
    pub fn key(key: &MessageKey) -> Self {
        Self::of(b'k', &[], key.bytes())
    }

    /// Returns the index key for finding messages by a header's name and value.
    #[must_use]
    pub fn header(name: &str, value: &str) -> Self {
        Self::of(b'h', name.as_bytes(), value.as_bytes())
    }

    /// Returns the index key for finding the copies of the message with this origin.
    #[must_use]
    pub fn origin(origin: Sequence) -> Self {
        Self::of(b'o', &[], &origin.0.to_be_bytes())
    }

    /// Returns the index key for finding messages that finished with this outcome at any destination. Since feature
    /// level 4.
    #[must_use]
    pub const fn outcome(outcome: UndeliveredCause) -> Self {
        let mut term = [0; 16];
        term[15] = match outcome {
            UndeliveredCause::Failed => 1,
            UndeliveredCause::Filtered => 2,
            UndeliveredCause::Cancelled => 3,
            UndeliveredCause::Parked => 4,
        };
        Self(term)
    }

    /// Returns the index key that marks a [block](INDEX_BLOCK) in which no message was delivered to `destination`, or
    /// to any destination if that is `None`. The key is stored for the block's last sequence. Since feature level 4.
    #[must_use]
    pub const fn none_delivered(destination: Option<DestinationNumber>) -> Self {
        match destination {
            None => Self::of_block(5, DestinationNumber(0)),
            Some(destination) => Self::of_block(6, destination),
        }
    }

    /// Returns the index key that marks a [block](INDEX_BLOCK) in which no message was routed to `destination`. The key
    /// is stored for the block's last sequence. Since feature level 4.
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
