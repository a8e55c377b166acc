//! An in-memory table of changed rows, similar to a memtable. `write_buffer.rs` keeps a list of these tables in front
//! of the engine.
//!
//! Every message changes several rows, and a single tree of all keys would be slow to search. Rows that need only point
//! lookups are therefore kept in a hash map by interface, and are sorted only when the table is flushed or scanned. A
//! row that is inserted and deleted in the same table never reaches the disk.

use super::engine::{EngineBatch, PREFETCH_ROWS};
use super::grouped_rows::GroupedRows;
use super::keys;
use super::sorted_map::SortedMap;
use foldhash::{HashMap, HashMapExt};
use ordo_core::Mutation;
use std::collections::BTreeMap;
use std::hint::black_box;
use std::ops::Bound;

/// The memory overhead of a buffered row in addition to the key and value, in bytes.
const ROW_BYTES: usize = 64;

/// A buffered change to one row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum RowChange {
    /// A new row that the engine does not have. Deleting such a row needs no tombstone.
    New(Vec<u8>),
    /// A value that may overwrite a row in the engine.
    Put(Vec<u8>),
    /// A tombstone for a row that the engine may have.
    #[default]
    Delete,
}

impl RowChange {
    fn value(&self) -> Option<&[u8]> {
        match self {
            Self::New(value) | Self::Put(value) => Some(value),
            Self::Delete => None,
        }
    }

    /// Prefetches the value into the CPU cache by reading the first and last byte. The result is meaningless, and only
    /// keeps the reads from being optimized away.
    fn prefetch(&self) -> u8 {
        match self.value() {
            Some([first, .., last]) => first ^ last,
            _ => 0,
        }
    }

    /// Returns the bytes that this change adds to the table's size, given the length of the row's key.
    fn bytes(&self, key_bytes: usize) -> usize {
        key_bytes + ROW_BYTES + self.value().map_or(0, <[u8]>::len)
    }
}

/// The result of looking up a key in one table. `Nothing` means that the table has no change for the key, so older
/// tables and the engine must be consulted.
pub(super) enum RowLookup<'a> {
    Value(&'a [u8]),
    Deleted,
    Nothing,
}

/// An interface's id, as a number.
type Interface = u128;

/// A key without the interface id, packed into an integer that preserves key order: the kind byte, the zero-padded
/// bytes that follow the interface id, and the number of those bytes.
type KeyInInterface = u128;

/// The maximum number of key bytes after the interface id that fit into a `KeyInInterface`.
const INNER_BYTES: usize = size_of::<KeyInInterface>() - 2;

/// The changed rows of one interface, split by key kind into four consecutive sorted maps. The split puts slots,
/// payloads, headers and records each at the end of a map, so that the rows of a new message are cheap appends.
type InterfaceRows = [SortedMap<KeyInInterface, RowChange>; 4];

const fn kind_of(inner: KeyInInterface) -> u8 {
    inner.to_be_bytes()[0]
}

/// Returns the index of the map in an interface's [`InterfaceRows`] that holds the key `inner`.
const fn part_of(inner: KeyInInterface) -> usize {
    match kind_of(inner) {
        ..keys::PAYLOAD => 0,
        keys::PAYLOAD..keys::HEADERS => 1,
        keys::HEADERS..keys::RECORD => 2,
        keys::RECORD.. => 3,
    }
}

/// An in-memory table of the row changes that are flushed to the engine together.
#[derive(Default)]
pub(super) struct RowTable {
    /// The rows that need only point lookups, by interface. Each interface has few buffered rows, so a change touches
    /// little memory.
    interfaces: HashMap<Interface, InterfaceRows>,
    /// The rows that are not in `interfaces`, ordered by their full key.
    others: GroupedRows<RowChange>,
    /// The range deletions, as a map from start key to exclusive end key. The ranges are disjoint, and apply only to
    /// older tables and the engine, not to this table's rows.
    deleted: BTreeMap<Vec<u8>, Vec<u8>>,
    bytes: usize,
}

/// Splits a key into the interface id and the packed remainder, or returns `None` if the key's kind is not stored by
/// interface. Also accepts range bounds that are too long to pack: they are truncated, but still sort after the keys
/// that are their prefixes.
fn split(key: &[u8]) -> Option<(Interface, KeyInInterface)> {
    let (kind, rest) = key.split_first()?;
    if !(keys::CONFIG..keys::EVENT).contains(kind) || keys::LONG_KEY_KINDS.contains(kind) {
        return None;
    }
    let (interface, rest) = rest.split_first_chunk()?;
    let mut inner = [0; size_of::<KeyInInterface>()];
    inner[0] = *kind;
    let kept = rest.len().min(INNER_BYTES);
    inner[1..=kept].copy_from_slice(&rest[..kept]);
    inner[1 + INNER_BYTES] = rest.len().try_into().unwrap_or(u8::MAX);
    Some((
        Interface::from_be_bytes(*interface),
        KeyInInterface::from_be_bytes(inner),
    ))
}

/// Returns the length of a packed key in bytes, excluding the interface id.
const fn inner_bytes(inner: KeyInInterface) -> usize {
    1 + inner.to_be_bytes()[1 + INNER_BYTES] as usize
}

/// Reassembles the full key from the results of `split`, replacing the contents of `key`.
fn join(interface: Interface, inner: KeyInInterface, key: &mut Vec<u8>) {
    let bytes = inner.to_be_bytes();
    key.clear();
    key.push(bytes[0]);
    key.extend_from_slice(&interface.to_be_bytes());
    key.extend_from_slice(&bytes[1..inner_bytes(inner)]);
}

impl RowTable {
    /// Returns the size of the buffered changes in bytes.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns true if the unordered per-interface maps hold no rows, so that [`Self::next`] can iterate over all rows
    /// in key order.
    pub(super) fn is_in_order(&self) -> bool {
        self.interfaces.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(super) fn find(&self, key: &[u8]) -> RowLookup<'_> {
        let change = match split(key) {
            Some((interface, inner)) => self
                .interfaces
                .get(&interface)
                .and_then(|rows| rows[part_of(inner)].get(&inner)),
            None => self.others.get(key),
        };
        match change.map(RowChange::value) {
            Some(Some(value)) => RowLookup::Value(value),
            Some(None) => RowLookup::Deleted,
            None if self.deletes(key) => RowLookup::Deleted,
            None => RowLookup::Nothing,
        }
    }

    /// Returns true if one of this table's range deletions covers `key`.
    fn deletes(&self, key: &[u8]) -> bool {
        self.deleted_until(key).is_some()
    }

    /// Returns the exclusive end of the range deletion that covers `key`, if any.
    pub(super) fn deleted_until(&self, key: &[u8]) -> Option<&[u8]> {
        let upto = (Bound::Unbounded, Bound::Included(key));
        let before = self.deleted.range::<[u8], _>(upto).next_back();
        before
            .map(|(_, end)| end.as_slice())
            .filter(|end| key < *end)
    }

    /// Returns the first changed row that satisfies the lower bound `from`, as the key and the new value (`None` for a
    /// deletion). Ignores the rows in the unordered per-interface maps.
    pub(super) fn next(&self, from: Bound<&[u8]>) -> Option<(&[u8], Option<&[u8]>)> {
        let (key, change) = self.others.next(from)?;
        Some((key, change.value()))
    }

    /// Adds the table's range deletions to `batch`, followed by all row changes in key order.
    pub(super) fn write_to(&self, batch: &mut dyn EngineBatch) {
        for (first, end) in &self.deleted {
            batch.delete_range(first, end);
        }
        self.each(&mut |key, change| match change.value() {
            Some(value) => batch.put(key, value),
            None => batch.delete(key),
        });
    }

    /// Returns a copy of the table in which all rows are in the ordered map, so that a cursor can iterate over them.
    pub(super) fn to_ordered(&self) -> Self {
        let mut others = GroupedRows::default();
        self.each(&mut |key, change| others.change(key, |_| Some(change.clone())));
        Self {
            interfaces: HashMap::new(),
            others,
            deleted: self.deleted.clone(),
            bytes: self.bytes,
        }
    }

    /// Calls `take` with every change, in key order.
    fn each(&self, take: &mut dyn FnMut(&[u8], &RowChange)) {
        let mut interfaces: Vec<_> = self
            .interfaces
            .iter()
            .map(|(id, rows)| (*id, rows))
            .collect();
        interfaces.sort_unstable_by_key(|(interface, _)| *interface);
        // Keys sort by kind first. Bucketing the rows by kind takes one pass over the interfaces instead of one pass
        // per kind.
        let mut by_kind = vec![Vec::new(); keys::EVENT.into()];
        for (interface, rows) in &interfaces {
            for (inner, change) in rows.iter().flat_map(SortedMap::iter) {
                by_kind[usize::from(kind_of(*inner))].push((interface, inner, change));
            }
        }
        let mut others = self.others.iter().peekable();
        let mut whole = Vec::with_capacity(48);
        for (kind, rows) in (0..).zip(by_kind) {
            while let Some((key, change)) = others.next_if(|(key, _)| key[0] < kind) {
                take(key, change);
            }
            for rows in rows.chunks(PREFETCH_ROWS) {
                black_box(
                    rows.iter()
                        .fold(0, |read, (.., change)| read ^ change.prefetch()),
                );
                for (interface, inner, change) in rows {
                    join(**interface, **inner, &mut whole);
                    take(&whole, change);
                }
            }
        }
        for (key, change) in others {
            take(key, change);
        }
    }

    /// Updates the buffered change for `key`. The closure receives the old change and returns the new change, where
    /// `None` means no entry.
    fn change(&mut self, key: &[u8], change: impl FnOnce(Option<RowChange>) -> Option<RowChange>) {
        match split(key) {
            Some((interface, inner)) => {
                let change = with_size_tracking(&mut self.bytes, inner_bytes(inner), change);
                self.interfaces.entry(interface).or_default()[part_of(inner)].change(inner, change);
            }
            None => {
                let change = with_size_tracking(&mut self.bytes, key.len(), change);
                self.others.change(key, change);
            }
        }
    }

    /// Removes this table's buffered changes in the key range `first..end`.
    fn clear(&mut self, first: &[u8], end: &[u8]) {
        match split(first) {
            Some((interface, from)) => {
                let Some(rows) = self.interfaces.get_mut(&interface) else {
                    return;
                };
                let to = match split(end).filter(|(last, _)| *last == interface) {
                    Some((_, to)) if end[0] == first[0] => to,
                    // `end` lies beyond this interface and kind, so remove all of the interface's remaining rows of
                    // this kind.
                    _ => KeyInInterface::from(first[0] + 1) << (KeyInInterface::BITS - 8),
                };
                rows[part_of(from)].remove_range(from..to, |inner, change| {
                    self.bytes -= change.bytes(inner_bytes(inner));
                });
            }
            None => {
                self.others.remove_range(first, end, |key, change| {
                    self.bytes -= change.bytes(key.len())
                });
            }
        }
    }
}

/// Wraps the closure `change` so that it also keeps the table's size, `bytes`, up to date.
fn with_size_tracking(
    bytes: &mut usize,
    key_bytes: usize,
    change: impl FnOnce(Option<RowChange>) -> Option<RowChange>,
) -> impl FnOnce(Option<RowChange>) -> Option<RowChange> {
    move |before| {
        *bytes -= before.as_ref().map_or(0, |row| row.bytes(key_bytes));
        let after = change(before);
        *bytes += after.as_ref().map_or(0, |row| row.bytes(key_bytes));
        after
    }
}

impl EngineBatch for RowTable {
    fn prefetch(&self, mutations: &[Mutation]) {
        let found = mutations.iter().filter_map(|mutation| {
            let (Mutation::Put(key, _) | Mutation::Delete(key)) = mutation else {
                return None;
            };
            self.interfaces.get(&key.interface()?.0.as_u128())
        });
        let found: Vec<_> = found.collect();
        let last = found.into_iter().flatten().filter_map(SortedMap::last_key);
        black_box(last.fold(0, |read, last| read ^ last));
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.change(key, |before| {
            Some(match before {
                Some(RowChange::New(mut buffer)) => {
                    refill(&mut buffer, value);
                    RowChange::New(buffer)
                }
                Some(RowChange::Put(mut buffer)) => {
                    refill(&mut buffer, value);
                    RowChange::Put(buffer)
                }
                Some(RowChange::Delete) | None => RowChange::Put(value.to_vec()),
            })
        });
    }

    fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.change(key, |before| {
            Some(match before {
                None => RowChange::New(value.to_vec()),
                Some(_) => RowChange::Put(value.to_vec()),
            })
        });
    }

    fn delete(&mut self, key: &[u8]) {
        self.change(key, |before| match before {
            Some(RowChange::New(_)) => None,
            _ => Some(RowChange::Delete),
        });
    }

    fn delete_range(&mut self, first: &[u8], end: &[u8]) {
        self.clear(first, end);
        // Merge the new range with any overlapping or adjacent ranges, to keep the ranges disjoint.
        let mut first = first.to_vec();
        let mut end = end.to_vec();
        while let Some((before, earlier_end)) = self.deleted.range(..=end.clone()).next_back()
            && *earlier_end >= first
        {
            let before = before.clone();
            let earlier_end = self.deleted.remove(&before).expect("it was just found");
            self.bytes -= before.len() + earlier_end.len() + ROW_BYTES;
            first = first.min(before);
            end = end.max(earlier_end);
        }
        self.bytes += first.len() + end.len() + ROW_BYTES;
        self.deleted.insert(first, end);
    }
}

fn refill(buffer: &mut Vec<u8>, value: &[u8]) {
    if buffer.capacity() > 2 * value.len() {
        *buffer = value.to_vec();
        return;
    }
    buffer.clear();
    buffer.extend_from_slice(value);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::keys::tests::every_kind;
    use proptest::prelude::*;

    proptest! {
            /// Whatever kinds there will be: a key that is too long for a number would lose its end.
            #[test]
            fn a_key_of_any_kind_comes_back_whole(key in every_kind()) {
                let mut table = RowTable::default();
    let mut bytes = Vec::new();
                keys::encode(&key, &mut bytes);
                table.put(&bytes, b"value");
                let mut there = Vec::new();
                table.each(&mut |key, _| there.push(key.to_vec()));
                prop_assert_eq!(there, [bytes]);
            }
        }

    #[test]
    fn the_rows_of_an_interface_are_in_order_however_many_they_are() {
        let mut table = RowTable::default();
        let key = |at: u8| [&[keys::RECORD][..], &[7; 16], &[0; 7], &[at]].concat();
        table.put(&key(0), b"record");
        for last in 1..200 {
            table.put(&key(last), b"record");
            // What was there already is in its place all the same.
            table.put(&key(last / 2), b"another record");
            let mut there = Vec::new();
            table.each(&mut |key, _| there.push(key[24]));
            assert_eq!(there, (0..=last).collect::<Vec<_>>());
        }
        table.clear(&key(0), &key(u8::MAX));
        assert!(table.is_empty());
    }

    #[test]
    fn a_row_that_comes_and_goes_leaves_nothing() {
        let mut table = RowTable::default();
        let key = [&[keys::SLOT][..], &[7; 24]].concat();
        table.insert(&key, b"accepted");
        table.put(&key, b"completed");
        table.delete(&key);
        assert!(table.is_empty());
        table.each(&mut |key, _| panic!("{key:?} is left"));
        // The engine may have this one.
        table.put(&key, b"completed");
        table.delete(&key);
        assert!(matches!(table.find(&key), RowLookup::Deleted));
    }
}
