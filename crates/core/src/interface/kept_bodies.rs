//! Tracks what keeps an origin's stored bodies (payloads with headers) alive after the origin's own message has
//! finished.
//!
//! Dead letters, redrives and resends share these bodies instead of copying them. A body may therefore be deleted only
//! when nothing refers to it any more, and the retention period of its last delivery has passed.

use super::Interface;
use crate::ids::{BodyId, Sequence};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Records that a copy of a message was delivered, so that the origin's payloads and headers are retained until the
/// copy's payload retention expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBody {
    /// The sequence of the last delivered copy.
    pub delivered_as: Sequence,
    /// A bit set of the origin's stored header rows, which must be deleted with the payload.
    pub header_rows: u64,
}

/// The origins whose payloads and headers are retained because a copy was delivered.
#[derive(Clone, Debug)]
pub(crate) struct KeptBodies {
    by_origin: BTreeMap<Sequence, KeptBody>,
    /// Pairs of (sequence of the last delivered copy, origin), so that the entries can be expired in delivery order.
    by_delivery: BTreeSet<(Sequence, Sequence)>,
}

impl KeptBodies {
    pub(crate) const fn new() -> Self {
        Self {
            by_origin: BTreeMap::new(),
            by_delivery: BTreeSet::new(),
        }
    }

    pub(crate) fn get(&self, origin: Sequence) -> Option<&KeptBody> {
        self.by_origin.get(&origin)
    }

    pub(crate) fn origins_from(&self, from: Sequence) -> impl Iterator<Item = Sequence> {
        self.by_origin.range(from..).map(|(origin, _)| *origin)
    }

    /// Iterates over the pairs of (sequence of the last delivered copy, origin), in delivery order.
    pub(crate) fn by_delivery(&self) -> impl Iterator<Item = (Sequence, Sequence)> {
        self.by_delivery.iter().copied()
    }

    /// Returns the origin whose last delivered copy has the sequence `copy`.
    pub(crate) fn origin_of(&self, copy: Sequence) -> Option<Sequence> {
        let (delivered_as, origin) = self.by_delivery.range((copy, Sequence::ZERO)..).next()?;
        (*delivered_as == copy).then_some(*origin)
    }

    pub(crate) fn insert(&mut self, origin: Sequence, kept: KeptBody) {
        self.remove(origin);
        self.by_origin.insert(origin, kept);
        self.by_delivery.insert((kept.delivered_as, origin));
    }

    pub(crate) fn remove(&mut self, origin: Sequence) -> Option<KeptBody> {
        let kept = self.by_origin.remove(&origin)?;
        self.by_delivery.remove(&(kept.delivered_as, origin));
        Some(kept)
    }
}

impl Interface {
    /// Returns true if a body that was once stored has not been deleted, because it is still referenced or within the
    /// retention period.
    #[must_use]
    pub fn has_body(&self, body: BodyId) -> bool {
        let origin = body.origin();
        origin > self.bodies_forgotten_through
            || self.kept_bodies.get(origin).is_some()
            || self.body_uses(origin) > 0
            || self.rejected_messages.origins_from(origin).next() == Some(origin)
    }

    /// Returns the number of dead letters and unfinished copies that refer to the stored bodies of `origin`.
    pub(crate) fn body_uses(&self, origin: Sequence) -> usize {
        let counted = self
            .body_refs
            .get(&origin)
            .map_or(0, |count| *count as usize);
        if self.dead_letters.is_empty() {
            return counted;
        }
        let own = self.dead_letters_of(origin);
        counted
            + own
                .filter(|dead_letter| dead_letter.body.origin() == origin)
                .count()
    }

    /// Increments the reference count of an origin's stored bodies, on behalf of a copy or of a copy's dead letter.
    pub(crate) fn retain_body(&mut self, origin: Sequence) {
        *self.extras.body_refs.entry(origin).or_default() += 1;
    }
}
