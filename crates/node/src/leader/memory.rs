//! Limits on the memory that the leader loops retain and prefetch.
//!
//! A burst of messages leaves large maps behind, so the maps shrink once they are empty. With thousands of interfaces,
//! most lookups miss the CPU cache, so the loops prefetch a batch at a time and let the misses overlap.

use crate::fixed_map::FixedMap;
use std::hash::Hash;

/// Capacity, in entries, that an empty collection retains.
pub(super) const RETAINED_CAPACITY: usize = 1_024;
/// Number of effects, delivery queues or interfaces that are prefetched together. A batch must be small enough to stay
/// in the CPU cache while being handled.
pub(super) const PREFETCH_BATCH: usize = 128;

/// Shrinks an empty map, to free the memory left over from a burst of entries.
pub(super) fn release_memory<K: Eq + Hash, V>(map: &mut FixedMap<K, V>) {
    if map.is_empty() {
        map.shrink_to(RETAINED_CAPACITY);
    }
}
