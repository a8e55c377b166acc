//! Tracks what keeps the bodies of an origin in the store after its own message has finished.
//!
//! Dead letters, redrives and resends share those bodies instead of copying them. A body may therefore be deleted only
//! when its last user is gone, and the retention of its last delivery has passed.

use super::Interface;
use crate::ids::{BodyId, Sequence};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Keeps the bodies of an origin for as long as the payload of a later message that was delivered with one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBody {
    /// The last such message.
    pub delivered_as: Sequence,
    /// Bit set of the header rows.
    pub header_rows: u64,
}

/// The origins that are kept so.
#[derive(Clone, Debug)]
pub(crate) struct KeptBodies {
    by_origin: BTreeMap<Sequence, KeptBody>,
    /// The sequence of each one's last delivery, with the origin.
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

    /// The last delivery and the origin of each, in order of those deliveries.
    pub(crate) fn by_delivery(&self) -> impl Iterator<Item = (Sequence, Sequence)> {
        self.by_delivery.iter().copied()
    }

    /// The origin whose last delivery was this message.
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
    /// True while a body is stored, if it ever was: something needs it, or it is kept for a while.
    #[must_use]
    pub fn has_body(&self, body: BodyId) -> bool {
        let origin = body.origin();
        origin > self.bodies_forgotten_through
            || self.kept_bodies.get(origin).is_some()
            || self.body_uses(origin) > 0
            || self.rejected_messages.origins_from(origin).next() == Some(origin)
    }

    /// Number of dead letters, and of unfinished messages made from others, that need the bodies of an origin.
    pub(crate) fn body_uses(&self, origin: Sequence) -> usize {
        let counted = self.bodies.get(&origin).map_or(0, |count| *count as usize);
        if self.dead_letters.is_empty() {
            return counted;
        }
        let own = self.dead_letters_of(origin);
        counted
            + own
                .filter(|dead_letter| dead_letter.body.origin() == origin)
                .count()
    }

    /// Adds a reference to an origin's bodies, for a message made from it or for such a message's dead letter.
    pub(crate) fn retain_body(&mut self, origin: Sequence) {
        *self.rare.bodies.entry(origin).or_default() += 1;
    }
}
