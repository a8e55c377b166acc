//! Identifiers that several layers share.

use ordo_core::{DestinationNumber, InterfaceId, Sequence};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use std::sync::atomic::{AtomicU64, Ordering};
use uuid::Uuid;

/// Identifies a client stream; never reused within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

impl SessionId {
    /// Returns an unused id.
    #[must_use]
    pub fn next() -> Self {
        static LAST: AtomicU64 = AtomicU64::new(0);
        Self(LAST.fetch_add(1, Ordering::Relaxed) + 1)
    }
}

/// Identifies a message by interface and sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageRef {
    /// The interface that the message belongs to.
    pub interface: InterfaceId,
    /// The message's sequence on that interface.
    pub sequence: Sequence,
}

/// Identifies a delivery queue: one destination of one interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DestinationKey {
    /// The interface that the destination belongs to.
    pub interface: InterfaceId,
    /// The destination's number within the interface.
    pub destination: DestinationNumber,
}

/// Identifies one subscription on one client stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriptionKey {
    /// The stream that carries the subscription.
    pub session: SessionId,
    /// The number that the client chose for the subscription.
    pub number: u32,
}

/// Generates a random UUID from `rng`.
pub(crate) fn draw_uuid(rng: &Mutex<StdRng>) -> Uuid {
    let random = rng.lock().random();
    uuid::Builder::from_random_bytes(random).into_uuid()
}
