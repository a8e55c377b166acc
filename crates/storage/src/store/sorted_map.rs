//! An ordered map for keys that are mostly inserted at the end and removed from the front.
//!
//! An interface's messages follow that pattern, for which a sorted deque is faster and smaller than a tree. A change in
//! the middle of a long deque would shift many entries, so the first such change converts the map to a tree.

use std::collections::btree_map::Entry::{Occupied, Vacant};
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::{Bound, Range, RangeBounds};

/// The maximum number of list entries that one insertion or removal may shift. A change further from both ends converts
/// the list to a tree.
const MOVED_MAX: usize = 32;

/// An ordered map that stays a sorted list as long as changes occur near the ends. A B-tree would traverse several
/// nodes per change and allocate space for eleven entries, whereas most of the many thousands of interfaces have only
/// one or two.
pub(super) enum SortedMap<K, V> {
    List(VecDeque<(K, V)>),
    Tree(BTreeMap<K, V>),
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::List(VecDeque::new())
    }
}

impl<K: Ord, V: Default> SortedMap<K, V> {
    pub(super) fn get(&self, key: &K) -> Option<&V> {
        match self {
            Self::List(list) => Some(&list[search(list, key).ok()?].1),
            Self::Tree(tree) => tree.get(key),
        }
    }

    pub(super) fn last_key(&self) -> Option<&K> {
        match self {
            Self::List(list) => list.back().map(|(key, _)| key),
            Self::Tree(tree) => tree.last_key_value().map(|(key, _)| key),
        }
    }

    /// Returns the first entry whose key satisfies the lower bound `from`.
    pub(super) fn next(&self, from: Bound<&K>) -> Option<(&K, &V)> {
        let range = (from, Bound::Unbounded);
        match self {
            Self::List(list) => {
                let (key, value) =
                    list.get(list.partition_point(|(key, _)| !range.contains(key)))?;
                Some((key, value))
            }
            Self::Tree(tree) => tree.range(range).next(),
        }
    }

    /// Iterates over all entries in key order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let (list, tree) = match self {
            Self::List(list) => (Some(list), None),
            Self::Tree(tree) => (None, Some(tree)),
        };
        let list = list.into_iter().flatten().map(|(key, value)| (key, value));
        list.chain(tree.into_iter().flatten())
    }

    /// Inserts, replaces or removes the entry for `key`. `change` receives the old value and returns the new value,
    /// where `None` means no entry.
    pub(super) fn change(&mut self, key: K, change: impl FnOnce(Option<V>) -> Option<V>) {
        let list = match self {
            Self::List(list) => list,
            Self::Tree(tree) => return change_in_tree(tree, key, change),
        };
        let found = search(list, &key);
        let before = found.ok().map(|at| mem::take(&mut list[at].1));
        match (found, change(before)) {
            (Ok(at), Some(after)) => list[at].1 = after,
            (Err(_), None) => {}
            (Ok(at) | Err(at), after) if at.min(list.len() - at) > MOVED_MAX => {
                let mut tree = list.drain(..).collect();
                change_in_tree(&mut tree, key, |_| after);
                *self = Self::Tree(tree);
            }
            (Ok(at), None) => {
                list.remove(at);
                release_memory(list);
            }
            (Err(at), Some(after)) => {
                if list.capacity() == 0 {
                    // Save memory: `VecDeque` would otherwise allocate four entries on the first insertion.
                    list.reserve_exact(1);
                }
                list.insert(at, (key, after));
            }
        }
    }

    /// Removes the entries whose keys are in `range`, and passes each removed entry to `gone`.
    pub(super) fn remove_range(&mut self, range: Range<K>, mut gone: impl FnMut(K, V)) {
        if let Self::List(list) = self {
            let from = list.partition_point(|(key, _)| *key < range.start);
            let to = list.partition_point(|(key, _)| *key < range.end);
            if from.min(list.len() - to) <= MOVED_MAX {
                list.drain(from..to)
                    .for_each(|(key, value)| gone(key, value));
                return release_memory(list);
            }
            *self = Self::Tree(list.drain(..).collect());
        }
        if let Self::Tree(tree) = self {
            let removed = tree.extract_if(range, |_, _| true);
            removed.for_each(|(key, value)| gone(key, value));
        }
    }
}

/// Searches a sorted list like `binary_search`: returns `Ok` with the key's position, or `Err` with the insertion
/// point. Checks both ends first, where most accesses occur.
fn search<K: Ord, V>(list: &VecDeque<(K, V)>, key: &K) -> Result<usize, usize> {
    if list.back().is_none_or(|(last, _)| last < key) {
        Err(list.len())
    } else if list[0].0 == *key {
        Ok(0)
    } else {
        list.binary_search_by(|(listed, _)| listed.cmp(key))
    }
}

/// Shrinks a list that is mostly empty, because unused capacity is not counted toward the write buffer's size limit.
fn release_memory<T>(list: &mut VecDeque<T>) {
    if list.capacity() > 4 * (list.len() + 1) {
        list.shrink_to(2 * list.len());
    }
}

/// Inserts, replaces or removes the entry for `key` in `tree`. `change` receives the old value and returns the new
/// value, where `None` means no entry.
fn change_in_tree<K: Ord, V: Default>(
    tree: &mut BTreeMap<K, V>,
    key: K,
    change: impl FnOnce(Option<V>) -> Option<V>,
) {
    match tree.entry(key) {
        Occupied(mut entry) => match change(Some(mem::take(entry.get_mut()))) {
            Some(after) => *entry.get_mut() = after,
            None => drop(entry.remove()),
        },
        Vacant(free) => {
            if let Some(after) = change(None) {
                free.insert(after);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn map_of(keys: impl Iterator<Item = u16>) -> SortedMap<u16, u16> {
        let mut map = SortedMap::default();
        keys.for_each(|key| map.change(key, |_| Some(key)));
        map
    }

    /// The capacity of a list; `None` for a tree.
    fn capacity(map: &SortedMap<u16, u16>) -> Option<usize> {
        match map {
            SortedMap::List(list) => Some(list.capacity()),
            SortedMap::Tree(_) => None,
        }
    }

    proptest! {
            #[test]
            fn it_reads_like_a_plain_map(
                last in 0..300u16,
                steps in prop::collection::vec((0..3u8, 0..300u16, 1..20u16), 0..40),
            ) {
                let keys = (0..last).step_by(2);
                let mut plain: BTreeMap<_, _> = keys.clone().zip(keys.clone()).collect();
                let mut map = map_of(keys);
                for (step, key, number) in steps {
                    match step {
                        0 => map.change(key, |before| {
                            assert_eq!(before, plain.insert(key, number));
                            Some(number)
                        }),
                        1 => map.change(key, |before| {
                            assert_eq!(before, plain.remove(&key));
                            None
                        }),
                        _ => {
                            let range = key..key + number;
    let mut gone = Vec::new();
                            map.remove_range(range.clone(), |key, value| gone.push((key, value)));
                            prop_assert!(plain.extract_if(range, |_, _| true).eq(gone));
                        }
                    }
                    prop_assert!(map.iter().eq(&plain));
                    prop_assert!((0..300).all(|key| map.get(&key) == plain.get(&key)));
                }
            }
        }

    #[test]
    fn it_is_a_list_of_the_size_that_it_needs_while_it_changes_at_its_ends() {
        assert_eq!(capacity(&map_of(0..1)), Some(1));
        let mut map = map_of(0..1_000);
        assert_eq!(capacity(&map), Some(1_024));
        (0..1_000).for_each(|key| map.change(key, |_| None));
        assert!(capacity(&map).is_some_and(|entries| entries <= 4));
    }

    #[test]
    fn no_change_moves_many_entries() {
        let mut one = map_of(0..1_000);
        let mut range = map_of(0..1_000);
        one.change(500, |_| None);
        range.remove_range(500..502, |_, _| ());
        assert_eq!((capacity(&one), capacity(&range)), (None, None));
    }
}
