//! A two-level ordered map from encoded keys to buffered rows.
//!
//! Message ids and search terms arrive in random order, so each lookup in one large tree would cause many CPU cache
//! misses. Instead, a small tree keyed by the first four bytes finds the few rows of one kind and interface, and only
//! those keys are compared byte by byte.

use super::sorted_map::SortedMap;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::ops::Bound;

/// A complete encoded key, stored inline to avoid a heap allocation.
type WholeKey = SmallVec<u8, 48>;

#[derive(Default)]
pub(super) struct GroupedRows<V>(BTreeMap<u32, SortedMap<WholeKey, V>>);

/// Returns the first four bytes of a key as a number that preserves key order. These bytes are the kind and, for most
/// kinds, the start of an interface's id.
fn group_of(key: &[u8]) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|at| key.get(at).copied().unwrap_or(0)))
}

impl<V: Default> GroupedRows<V> {
    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        self.0.get(&group_of(key))?.get(&WholeKey::from(key))
    }

    /// Returns the first row whose key satisfies the lower bound `from`.
    pub(super) fn next(&self, from: Bound<&[u8]>) -> Option<(&WholeKey, &V)> {
        let first = match from {
            Bound::Included(key) | Bound::Excluded(key) => group_of(key),
            Bound::Unbounded => 0,
        };
        let from = from.map(WholeKey::from);
        self.0
            .range(first..)
            .find_map(|(_, rows)| rows.next(from.as_ref()))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&WholeKey, &V)> {
        self.0.values().flat_map(SortedMap::iter)
    }

    /// Inserts, replaces or removes the row for `key`. `change` receives the old value and returns the new value, where
    /// `None` means no row.
    pub(super) fn change(&mut self, key: &[u8], change: impl FnOnce(Option<V>) -> Option<V>) {
        let rows = self.0.entry(group_of(key)).or_default();
        rows.change(WholeKey::from(key), change);
        if rows.last_key().is_none() {
            self.0.remove(&group_of(key));
        }
    }

    /// Removes the rows in the key range `first..end`, and passes each removed row to `gone`.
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
                rows.remove_range(WholeKey::from(first)..WholeKey::from(end), &mut gone);
                rows.last_key().is_none()
            });
        emptied.for_each(drop);
    }
}
