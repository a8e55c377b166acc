//! The FIFO queue in which interfaces with ready messages wait for their turn.
//!
//! An interface joins at the back and nearly always leaves from the front, once for each stage of each message, so the
//! queue is a deque instead of a tree. Removing an interface from the middle leaves a tombstone, which is dropped when
//! it reaches the front or when more than half of the entries are tombstones.

use super::memory::RETAINED_CAPACITY;
use ordo_core::InterfaceId;
use std::collections::VecDeque;

/// A queue of the interfaces that have ready messages, sorted by position. An entry with `None` is a tombstone.
#[derive(Debug, Default)]
pub(super) struct ServiceOrder {
    places: VecDeque<(u64, Option<InterfaceId>)>,
    /// Number of tombstones in `places`. The first entry is never a tombstone.
    tombstones: usize,
}

impl ServiceOrder {
    /// Builds the queue from (position, interface) pairs, which may be unsorted.
    pub(super) fn of(mut places: Vec<(u64, InterfaceId)>) -> Self {
        places.sort_unstable();
        let places = places.into_iter().map(|(place, id)| (place, Some(id)));
        Self {
            places: places.collect(),
            tombstones: 0,
        }
    }

    /// All interfaces, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = InterfaceId> {
        self.places.iter().filter_map(|(_, id)| *id)
    }

    /// Adds an interface at the back. `place` must be greater than the position of every other entry.
    pub(super) fn push(&mut self, place: u64, id: InterfaceId) {
        self.places.push_back((place, Some(id)));
    }

    /// Removes the interface whose position is `place`.
    pub(super) fn remove(&mut self, place: u64) {
        let first = self.places.front().map(|(first, _)| *first);
        let at = if first == Some(place) {
            0
        } else {
            self.places.partition_point(|(listed, _)| *listed < place)
        };
        if let Some((listed, id)) = self.places.get_mut(at)
            && *listed == place
        {
            *id = None;
            self.tombstones += 1;
        }
        while let Some((_, None)) = self.places.front() {
            self.places.pop_front();
            self.tombstones -= 1;
        }
        if self.tombstones > self.places.len() / 2 {
            self.places.retain(|(_, id)| id.is_some());
            self.tombstones = 0;
        }
        if self.places.is_empty() {
            self.places.shrink_to(RETAINED_CAPACITY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use uuid::Uuid;

    #[test]
    fn it_has_what_an_ordered_map_has_and_little_more() {
        let mut line = ServiceOrder::default();
        let mut ordinary = BTreeMap::new();
        let mut number: u64 = 1;
        for place in 1..9_400_u64 {
            let id = InterfaceId(Uuid::from_u128(place.into()));
            line.push(place, id);
            ordinary.insert(place, id);
            // It becomes longer for a while, and then shorter.
            for _ in 0..place / 500 % 2 * 2 {
                number = number
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1);
                // Every other time the first one.
                let at = (number >> 40) as usize % ordinary.len().max(1) * (place % 2) as usize;
                if let Some(gone) = ordinary.keys().nth(at).copied() {
                    ordinary.remove(&gone);
                    line.remove(gone);
                }
            }
            assert!(line.iter().eq(ordinary.values().copied()));
            assert!(line.places.len() <= 2 * ordinary.len());
        }
        let places = ordinary.into_iter().rev().collect();
        assert!(ServiceOrder::of(places).iter().eq(line.iter()));
    }
}
