//! An ordered set of small entries that takes little more memory than the entries themselves.
//!
//! A `BTreeMap` filled in ascending order leaves its nodes half empty, and with millions of dead letters that waste
//! would dominate the memory use.

use std::collections::BTreeMap;
use std::fmt;

/// The maximum number of entries in one block.
const BLOCK: usize = 64;
/// The number of entries by which a block's capacity grows at a time.
const GROWTH: usize = 8;

/// An entry of [`SortedBlocks`], which contains its own sort key.
pub(crate) trait HasSortKey: Copy {
    type Key: Ord + Copy;

    fn key(&self) -> Self::Key;
}

/// An ordered set, stored as a map of small sorted blocks. No block is empty, and each block's map key is at or below
/// the key of its first entry.
#[derive(Clone)]
pub(crate) struct SortedBlocks<T: HasSortKey> {
    blocks: BTreeMap<T::Key, Vec<T>>,
    len: usize,
}

impl<T: HasSortKey> SortedBlocks<T> {
    pub(crate) const fn new() -> Self {
        Self {
            blocks: BTreeMap::new(),
            len: 0,
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: T::Key) -> Option<&T> {
        let (_, block) = self.blocks.range(..=key).next_back()?;
        block.get(block.binary_search_by_key(&key, T::key).ok()?)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.blocks.values().flatten()
    }

    /// The entries whose keys are at or above `key`.
    pub(crate) fn iter_from(&self, key: T::Key) -> impl Iterator<Item = &T> {
        use std::ops::Bound::{Excluded, Unbounded};
        let first = self.blocks.range(..=key).next_back();
        let first = first.map_or(&[][..], |(_, block)| {
            &block[block.partition_point(|entry| entry.key() < key)..]
        });
        // Most callers stop within the first block, so the others are looked up only when they are reached.
        let rest =
            std::iter::once(key).flat_map(|key| self.blocks.range((Excluded(key), Unbounded)));
        first.iter().chain(rest.flat_map(|(_, block)| block))
    }

    /// Adds an entry, and returns the one with the same key that it replaces.
    pub(crate) fn insert(&mut self, entry: T) -> Option<T> {
        let key = entry.key();
        if self
            .blocks
            .first_key_value()
            .is_none_or(|(first, _)| key < *first)
        {
            let first = self.blocks.pop_first().map(|(_, block)| block);
            self.blocks.insert(key, first.unwrap_or_default());
        }
        let is_last = self
            .blocks
            .last_key_value()
            .is_some_and(|(last, _)| *last <= key);
        let block = self.blocks.range_mut(..=key).next_back();
        let (_, block) = block.expect("the first block begins at or below the key");
        let at = match block.binary_search_by_key(&key, T::key) {
            Ok(at) => return Some(std::mem::replace(&mut block[at], entry)),
            Err(at) => at,
        };
        self.len += 1;
        if block.len() < BLOCK {
            insert_at(block, at, entry);
            return None;
        }
        // When appending at the very end, start a new block instead of splitting in half, so that ascending inserts
        // leave full blocks.
        let split = if is_last && at == BLOCK {
            BLOCK
        } else {
            BLOCK / 2
        };
        let mut upper = block.split_off(split);
        block.shrink_to_fit();
        match at.checked_sub(split) {
            Some(at) => insert_at(&mut upper, at, entry),
            None => insert_at(block, at, entry),
        }
        self.blocks.insert(upper[0].key(), upper);
        None
    }

    pub(crate) fn remove(&mut self, key: T::Key) -> Option<T> {
        let (&bound, block) = self.blocks.range_mut(..=key).next_back()?;
        let removed = block.remove(block.binary_search_by_key(&key, T::key).ok()?);
        self.len -= 1;
        if block.is_empty() {
            self.blocks.remove(&bound);
        } else if block.capacity() > block.len() + 2 * GROWTH {
            block.shrink_to_fit();
        }
        Some(removed)
    }
}

fn insert_at<T>(block: &mut Vec<T>, at: usize, entry: T) {
    if block.len() == block.capacity() {
        block.reserve_exact(GROWTH.min(BLOCK - block.len()));
    }
    block.insert(at, entry);
}

impl<T: HasSortKey + fmt::Debug> fmt::Debug for SortedBlocks<T> {
    // Prints only the entries, because replicas with equal states may have different block boundaries.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    impl HasSortKey for (u32, u8) {
        type Key = u32;

        fn key(&self) -> u32 {
            self.0
        }
    }

    proptest! {
            #[test]
            fn it_behaves_like_a_map(changes in prop::collection::vec((0u32..600, any::<u8>()), 0..2_000)) {
                let mut blocks = SortedBlocks::new();
    let mut map = BTreeMap::new();
                for (key, value) in changes {
                    match value % 3 {
                        0 => assert_eq!(blocks.remove(key), map.remove(&key)),
                        _ => assert_eq!(blocks.insert((key, value)), map.insert(key, (key, value))),
                    }
                    let other = key ^ u32::from(value);
                    assert_eq!(blocks.get(other), map.get(&other));
                    assert_eq!(blocks.len(), map.len());
                }
                for from in (0..600).step_by(37) {
                    assert!(blocks.iter_from(from).eq(map.range(from..).map(|(_, entry)| entry)));
                }
            }
        }

    #[test]
    fn little_capacity_is_unused_in_any_order() {
        for factor in [1, 2_654_435_761] {
            let mut blocks = SortedBlocks::new();
            for n in 0..10_000_u32 {
                blocks.insert((n.wrapping_mul(factor), 0));
            }
            let capacity: usize = blocks.blocks.values().map(Vec::capacity).sum();
            assert!(capacity <= 11_500, "{capacity}");
        }
    }
}
