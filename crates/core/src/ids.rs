//! Identifiers, counters and times.
//!
//! Most are plain numbers or UUIDs. Each has its own type, so that the compiler rejects a turn where an epoch is meant,
//! or wall time where cluster time is.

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
            /// The next one.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }

        show_as_inner!($name);
    };
}

uuid_id!(
    /// An interface's identity; its name is for people.
    InterfaceId
);
uuid_id!(
    /// A message's identity within its interface, chosen by the producer.
    MessageId
);
uuid_id!(
    /// A consumer's identity, stable over its reconnects.
    ConsumerId
);

number!(
    /// A message's position in its interface: from its first sequence, without gaps. 0 means "before the first".
    Sequence(u64)
);
number!(
    /// Raised by every report, loss or redrive of a message that was applied; never reset.
    Turn(u32)
);
number!(
    /// The fencing token of a grant.
    Epoch(u64)
);
number!(
    /// A stage's index in its interface's list, from 0.
    StageNumber(u8)
);
number!(
    /// A destination's index in its interface's list, from 0.
    DestinationNumber(u8)
);
number!(
    /// Raised by a restore from a backup, so that receivers can tell the histories apart.
    Incarnation(u32)
);
number!(
    /// Milliseconds in which the cluster had a leader. All periods are measured in it.
    ClusterTime(u64)
);
number!(
    /// Milliseconds since 1970 (UTC). For people and for the expiry of tokens; no period is measured in it.
    WallTime(u64)
);

/// Bits of a [`BodyId`] that hold the origin; the others count the edits.
const ORIGIN_BITS: u32 = 48;
const _: () = assert!(
    2 * FIRST_SEQUENCE_MAX < 1 << ORIGIN_BITS,
    "as many sequences again fit after the highest first one"
);

/// Identifies a stored body, which is a payload with its headers: the message that was ingested with it, and how often
/// it has been edited since.
///
/// That message's sequence is the *origin* of everything made from it. Bodies of one origin are never written over by an
/// edit, so that the original stays with the message's history.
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
    /// The body as it was ingested under `origin`.
    #[must_use]
    pub const fn of(origin: Sequence) -> Self {
        Self(origin.0)
    }

    /// The first sequence of the message, and of everything made from it.
    #[must_use]
    pub const fn origin(self) -> Sequence {
        Sequence(self.0 & ((1 << ORIGIN_BITS) - 1))
    }

    /// Number of edits that made it; 0 for the ingested one.
    #[must_use]
    pub const fn edits(self) -> u16 {
        (self.0 >> ORIGIN_BITS) as u16
    }

    /// Where its payload is kept as it was before any stage, if the interface keeps originals.
    #[must_use]
    pub const fn original(self) -> Self {
        self.edited(u16::MAX - self.edits())
    }

    /// Another body of the same origin.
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

/// What messages of one patient or one order share: 1 to 255 bytes, chosen by the producer or by a stage.
///
/// It may identify a patient, so it is not for logs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessageKey(Box<[u8]>);

impl MessageKey {
    /// A key of these bytes; `None` if there are none, or more than
    /// [`KEY_BYTES_MAX`](crate::limits::KEY_BYTES_MAX).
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
    /// The id of the `count`th message that the system makes from this one.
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

    /// The one before; 0 has none, and stays.
    pub(crate) const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl ClusterTime {
    /// The time that does not come: the end of what only an operator ends.
    pub const NEVER: Self = Self(u64::MAX);

    /// This time, `ms` milliseconds later.
    #[must_use]
    pub const fn after_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

/// A producer's session, drawn once by a client that remembers which of its messages were not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProducerSession(pub NonZeroU64);

/// A 128-bit hash of a message's ingested bytes: tells a repeat from a conflict.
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

    /// Its destinations, in ascending order.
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
    /// The destination that rejected it; `None` if it failed in a stage, for all its destinations.
    pub destination: Option<DestinationNumber>,
}

impl DeadLetterKey {
    /// The dead letter of a message that failed in a stage. It sorts before those of the message's destinations.
    #[must_use]
    pub const fn of(sequence: Sequence) -> Self {
        Self {
            sequence,
            destination: None,
        }
    }

    /// True if its message can still be redriven under its own sequence, while this is the release watermark.
    #[must_use]
    pub fn is_in_place(self, watermark: Sequence) -> bool {
        self.destination.is_none() && self.sequence > watermark
    }
}
