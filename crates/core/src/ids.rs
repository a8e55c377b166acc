//! Identifiers, counters and times.
//!
//! Most are plain numbers or UUIDs. Each is a newtype, so that the compiler catches a turn that is used as an epoch, or
//! a wall-clock time that is used as cluster time.

use crate::limits::{FIRST_SEQUENCE_MAX, KEY_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;
use std::num::NonZeroU64;
use uuid::Uuid;

macro_rules! show_as_inner {
    ($name:ident) => {
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

macro_rules! uuid_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub Uuid);

        show_as_inner!($name);
    };
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl $name {
            /// Returns this value plus one.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }

        show_as_inner!($name);
    };
}

uuid_id!(
    /// An interface's permanent identity. Unlike the human-readable name, the id is never reused.
    InterfaceId
);
uuid_id!(
    /// A message's identity within its interface, chosen by the producer.
    MessageId
);
uuid_id!(
    /// A consumer's identity, which stays the same across reconnects.
    ConsumerId
);

number!(
    /// A message's number on its interface. Sequences count up from the interface's first sequence without gaps, and 0
    /// means "before the first message".
    Sequence(u64)
);
number!(
    /// The version number of a message or a destination, for detecting stale reports and decisions. Every applied
    /// report, loss or redrive raises a message's turn, which is never reset.
    Turn(u32)
);
number!(
    /// The fencing token of a grant.
    Epoch(u64)
);
number!(
    /// Identifies a stage within its interface. The number is the stage's zero-based position, unless the stages were
    /// changed while the interface had messages (`--live`).
    StageNumber(u8)
);
number!(
    /// A destination's index in its interface's list, from 0.
    DestinationNumber(u8)
);
number!(
    /// The number of a cluster's history. Each restore raises the number, so that receivers can tell the histories
    /// apart.
    Incarnation(u32)
);
number!(
    /// The number of milliseconds during which the cluster has had a leader. All timeouts and retention periods are
    /// measured in this time.
    ClusterTime(u64)
);
number!(
    /// Milliseconds since 1970 (UTC). Used for display and for token expiry, but never to measure a timeout or
    /// retention period.
    WallTime(u64)
);

/// The number of low bits of a [`BodyId`] that hold the origin. The remaining bits hold the edit number.
const ORIGIN_BITS: u32 = 48;
const _: () = assert!(
    2 * FIRST_SEQUENCE_MAX < 1 << ORIGIN_BITS,
    "as many sequences again fit after the highest first one"
);

/// Identifies a stored *body*, which is a payload with its headers.
///
/// The id consists of the origin, which is the sequence under which the message was ingested, and an edit number. All
/// copies of a message share the origin. An edit adds a new body instead of overwriting one, so the message's history
/// keeps the earlier contents.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BodyId(u64);

impl Ord for BodyId {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.origin(), self.edits()).cmp(&(other.origin(), other.edits()))
    }
}

impl PartialOrd for BodyId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl BodyId {
    /// Returns the id of the unedited body that was ingested under `origin`.
    #[must_use]
    pub const fn of(origin: Sequence) -> Self {
        Self(origin.0)
    }

    /// Returns the sequence under which the message was first ingested, which all its copies share.
    #[must_use]
    pub const fn origin(self) -> Sequence {
        Sequence(self.0 & ((1 << ORIGIN_BITS) - 1))
    }

    /// Returns the body's edit number, which is 0 for the ingested body.
    #[must_use]
    pub const fn edits(self) -> u16 {
        (self.0 >> ORIGIN_BITS) as u16
    }

    /// Returns the id under which this body's payload is stored as it was before any stage, if the interface keeps
    /// originals.
    #[must_use]
    pub const fn original(self) -> Self {
        self.edited(u16::MAX - self.edits())
    }

    /// Returns the ids under which this body's current payload may be stored, in the order in which to read them. Until
    /// a stage replaces a payload, the [original](Self::original) may be the only copy.
    #[must_use]
    pub const fn payload_ids(self) -> [Self; 2] {
        [self, self.original()]
    }

    /// Returns the id of the body with the same origin and the edit number `edits`.
    #[must_use]
    pub const fn edited(self, edits: u16) -> Self {
        Self(self.origin().0 | (edits as u64) << ORIGIN_BITS)
    }
}

impl fmt::Display for BodyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.edits() {
            0 => self.origin().fmt(f),
            edits => write!(f, "{} (edit {edits})", self.origin()),
        }
    }
}

impl fmt::Debug for BodyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A value of 1 to 255 bytes that related messages share, such as a patient id. The producer or a stage chooses the
/// key.
///
/// A key may identify a patient, so it must not be logged.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessageKey(Box<[u8]>);

impl MessageKey {
    /// Creates a key. Returns `None` if `bytes` is empty or longer than
    /// [`KEY_BYTES_MAX`].
    #[must_use]
    pub fn new(bytes: &[u8]) -> Option<Self> {
        (1..=KEY_BYTES_MAX)
            .contains(&bytes.len())
            .then(|| Self(bytes.into()))
    }

    /// The key's bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for MessageKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({} bytes)", self.0.len())
    }
}

impl MessageId {
    /// Derives a deterministic id for a copy of this message. `count` distinguishes the copies.
    #[must_use]
    pub fn derived(self, count: u64) -> Self {
        Self(Uuid::new_v5(&self.0, &count.to_be_bytes()))
    }
}

impl Sequence {
    /// The position before the first message.
    pub const ZERO: Self = Self(0);

    /// The sequence of an interface's first message, by default.
    #[must_use]
    pub const fn first() -> Self {
        Self(1)
    }

    /// Returns the preceding sequence, saturating at 0.
    #[must_use]
    pub const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl ClusterTime {
    /// A time that is never reached, used as the end of a suspension that only an operator can lift.
    pub const NEVER: Self = Self(u64::MAX);

    /// This time, `ms` milliseconds later.
    #[must_use]
    pub const fn after_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

/// A random number that identifies one producer across reconnects. The client generates the number once, and remembers
/// which of the session's messages have had no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProducerSession(pub NonZeroU64);

/// A 128-bit hash of a message's ingested payload and headers, which distinguishes a duplicate from a conflicting
/// message with the same id.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(pub [u8; 16]);

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

/// A set of an interface's destinations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationSet(u16);

impl DestinationSet {
    /// Every destination, including those added later.
    pub const ALL: Self = Self(u16::MAX);
    /// No destination.
    pub const NONE: Self = Self(0);

    /// The set of one destination.
    #[must_use]
    pub const fn of(destination: DestinationNumber) -> Self {
        let mut set = Self::NONE;
        set.insert(destination);
        set
    }

    /// The destinations that are in either set.
    #[must_use]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns true if the set contains `destination`.
    #[must_use]
    pub const fn contains(self, destination: DestinationNumber) -> bool {
        destination.0 < 16 && self.0 & (1 << destination.0) != 0
    }

    /// The destinations that are in both sets.
    #[must_use]
    pub const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Iterates over the destinations in the set, in ascending order.
    pub fn numbers(self) -> impl Iterator<Item = DestinationNumber> {
        let all = (0..16).map(DestinationNumber);
        all.filter(move |number| self.contains(*number))
    }

    /// Adds `destination`, which must be below 16.
    pub const fn insert(&mut self, destination: DestinationNumber) {
        self.0 |= 1 << destination.0;
    }

    /// Removes `destination`, which must be below 16.
    pub(crate) const fn remove(&mut self, destination: DestinationNumber) {
        self.0 &= !(1 << destination.0);
    }
}

impl FromIterator<DestinationNumber> for DestinationSet {
    fn from_iter<I: IntoIterator<Item = DestinationNumber>>(destinations: I) -> Self {
        let mut set = Self::NONE;
        for destination in destinations {
            set.insert(destination);
        }
        set
    }
}

/// Identifies a dead letter within its interface.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct DeadLetterKey {
    /// The sequence of the message that failed.
    pub sequence: Sequence,
    /// The destination that rejected the message; `None` if the message failed in a stage, and so for all destinations.
    pub destination: Option<DestinationNumber>,
}

impl DeadLetterKey {
    /// Returns the key for a message that failed in a stage. This key sorts before the per-destination keys of the same
    /// sequence.
    #[must_use]
    pub const fn of(sequence: Sequence) -> Self {
        Self {
            sequence,
            destination: None,
        }
    }

    /// Returns true if the dead letter can be redriven in place, under its own sequence: the message failed in a stage
    /// and is still above `watermark`.
    #[must_use]
    pub fn is_in_place(self, watermark: Sequence) -> bool {
        self.destination.is_none() && self.sequence > watermark
    }
}
