//! An ordered map of whole keys in two levels.
//!
//! Ids and terms come in random order, and each search in one tree of them would miss the processor's caches many times.
//! Here a small tree of numbers finds the few rows of one kind and interface, and only those are compared as bytes.

use super::sorted_map::SortedMap;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::ops::Bound;

/// A key that needs no allocation of its own.
type WholeKey = SmallVec<[u8; 48]>;

#[derive(Default)]
pub(super) struct GroupedRows<V>(BTreeMap<u32, SortedMap<WholeKey, V>>);

/// The first four bytes of a key, which sort as the keys do: its kind, and mostly the beginning of an interface's id.
fn group_of(key: &[u8]) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|at| key.get(at).copied().unwrap_or(0)))
}

impl<V: Default> GroupedRows<V> {
    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        self.0.get(&group_of(key))?.get(&WholeKey::from_slice(key))
    }

    /// The first row at or after a key, or after it.
    pub(super) fn next(&self, from: Bound<&[u8]>) -> Option<(&WholeKey, &V)> {
        let first = match from {
            Bound::Included(key) | Bound::Excluded(key) => group_of(key),
            Bound::Unbounded => 0,
        };
        let from = from.map(WholeKey::from_slice);
        self.0
            .range(first..)
            .find_map(|(_, rows)| rows.next(from.as_ref()))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&WholeKey, &V)> {
        self.0.values().flat_map(SortedMap::iter)
    }

    /// Adds, replaces or removes a row: `change` gets what was there.
    pub(super) fn change(&mut self, key: &[u8], change: impl FnOnce(Option<V>) -> Option<V>) {
        let rows = self.0.entry(group_of(key)).or_default();
        rows.change(WholeKey::from_slice(key), change);
        if rows.last_key().is_none() {
            self.0.remove(&group_of(key));
        }
    }

    /// Removes the rows from `first` up to `end`, and hands each to `gone`.
    pub(super) fn remove_range(
        &mut self,
        first: &[u8],
        end: &[u8],
        mut gone: impl FnMut(WholeKey, V),
    ) {
        if first >= end {
            return;
        }
        let emptied = self
            .0
            .extract_if(group_of(first)..=group_of(end), |_, rows| {
                rows.remove_range(
                    WholeKey::from_slice(first)..WholeKey::from_slice(end),
                    &mut gone,
                );
                rows.last_key().is_none()
            });
        emptied.for_each(drop);
    }
}
