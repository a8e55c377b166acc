//! One table of changed rows in memory. `write_buffer.rs` has a list of them in front of the engine.
//!
//! Every message changes several rows, and one tree of all keys would be slow to search. Rows that nobody reads in
//! order are therefore found by a hash of their interface, and put in key order only when the table is written or
//! scanned. A new row that is deleted in the same table leaves nothing for the disk.

use super::engine::{Batch, READ_AHEAD};
use super::grouped_rows::GroupedRows;
use super::keys;
use super::sorted_map::SortedMap;
use foldhash::{HashMap, HashMapExt};
use ordo_core::Mutation;
use std::collections::BTreeMap;
use std::hint::black_box;
use std::ops::Bound;

/// Cost of a buffered row beside its key and value, in bytes.
const ROW_BYTES: usize = 64;

/// A change of a row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Change {
    /// The value of a row that the engine does not have. If it is deleted, nothing is left of it.
    New(Vec<u8>),
    /// The value of a row that the engine may have, too.
    Put(Vec<u8>),
    /// The engine may have a row that is deleted.
    #[default]
    Delete,
}

impl Change {
    fn value(&self) -> Option<&[u8]> {
        match self {
            Self::New(value) | Self::Put(value) => Some(value),
            Self::Delete => None,
        }
    }

    /// Reads both ends of its value; the result has no meaning.
    fn read_ahead(&self) -> u8 {
        match self.value() {
            Some([first, .., last]) => first ^ last,
            _ => 0,
        }
    }

    /// Its part of a table's size, under a key of so many bytes.
    fn bytes(&self, key_bytes: usize) -> usize {
        key_bytes + ROW_BYTES + self.value().map_or(0, <[u8]>::len)
    }
}

/// What a table says about a key.
pub(super) enum Found<'a> {
    Value(&'a [u8]),
    Deleted,
    Nothing,
}

/// An interface's id, as a number.
type Interface = u128;

/// A key without its interface, as a number that sorts like the bytes do: the kind, what follows the interface's id, and
/// how long that is.
type KeyInInterface = u128;

/// Most bytes after the interface's id in the key of a row.
const INNER_BYTES: usize = size_of::<KeyInInterface>() - 2;

/// The changed rows of one interface, in parts that follow each other in key order. Slots, payloads, headers and records
/// are each at the end of one, where those of a new message go.
type Rows = [SortedMap<KeyInInterface, Change>; 4];

const fn kind_of(inner: KeyInInterface) -> u8 {
    inner.to_be_bytes()[0]
}

/// The part of an interface's [`Rows`] that has a key.
const fn part_of(inner: KeyInInterface) -> usize {
    match kind_of(inner) {
        ..keys::PAYLOAD => 0,
        keys::PAYLOAD..keys::HEADERS => 1,
        keys::HEADERS..keys::RECORD => 2,
        keys::RECORD.. => 3,
    }
}

/// The changes since the last table began.
#[derive(Default)]
pub(super) struct RowTable {
    /// Rows of interfaces that nobody reads in order. An interface has few of them, so a change touches little memory.
    interfaces: HashMap<Interface, Rows>,
    /// All other rows, by their whole key.
    others: GroupedRows<Change>,
    /// Ranges of the engine's rows that are deleted, by their first key, with the end: disjoint, and older than the
    /// changes.
    deleted: BTreeMap<Vec<u8>, Vec<u8>>,
    bytes: usize,
}

/// Splits a key of an interface's row that nobody reads in order, or a bound of such keys: that may be longer than they
/// are, and still sorts behind those that it begins with.
fn split(key: &[u8]) -> Option<(Interface, KeyInInterface)> {
    let (kind, rest) = key.split_first()?;
    if !(keys::CONFIG..keys::EVENT).contains(kind) || keys::WITH_NAMES.contains(kind) {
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

/// Number of bytes of a key without its interface.
const fn inner_bytes(inner: KeyInInterface) -> usize {
    1 + inner.to_be_bytes()[1 + INNER_BYTES] as usize
}

/// Puts a key together again.
fn join(interface: Interface, inner: KeyInInterface, key: &mut Vec<u8>) {
    let bytes = inner.to_be_bytes();
    key.clear();
    key.push(bytes[0]);
    key.extend_from_slice(&interface.to_be_bytes());
    key.extend_from_slice(&bytes[1..inner_bytes(inner)]);
}

impl RowTable {
    /// Size of the changes in bytes.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// True if [`Self::next`] finds rows of every kind.
    pub(super) fn is_in_order(&self) -> bool {
        self.interfaces.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(super) fn find(&self, key: &[u8]) -> Found<'_> {
        let change = match split(key) {
            Some((interface, inner)) => self
                .interfaces
                .get(&interface)
                .and_then(|rows| rows[part_of(inner)].get(&inner)),
            None => self.others.get(key),
        };
        match change.map(Change::value) {
            Some(Some(value)) => Found::Value(value),
            Some(None) => Found::Deleted,
            None if self.deletes(key) => Found::Deleted,
            None => Found::Nothing,
        }
    }

    /// True if the engine's row of this key is deleted with a range.
    fn deletes(&self, key: &[u8]) -> bool {
        self.deleted_until(key).is_some()
    }

    /// The end of the deleted range that has this key, if there is one.
    pub(super) fn deleted_until(&self, key: &[u8]) -> Option<&[u8]> {
        let upto = (Bound::Unbounded, Bound::Included(key));
        let before = self.deleted.range::<[u8], _>(upto).next_back();
        before
            .map(|(_, end)| end.as_slice())
            .filter(|end| key < *end)
    }

    /// The first change at or after a key, or after it.
    pub(super) fn next(&self, from: Bound<&[u8]>) -> Option<(&[u8], Option<&[u8]>)> {
        let (key, change) = self.others.next(from)?;
        Some((key, change.value()))
    }

    /// Adds everything to a batch, in key order.
    pub(super) fn write_to(&self, batch: &mut dyn Batch) {
        for (first, end) in &self.deleted {
            batch.delete_range(first, end);
        }
        self.each(&mut |key, change| match change.value() {
            Some(value) => batch.put(key, value),
            None => batch.delete(key),
        });
    }

    /// The same table with all of its rows in key order.
    pub(super) fn in_order(&self) -> Self {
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
    fn each(&self, take: &mut dyn FnMut(&[u8], &Change)) {
        let mut interfaces: Vec<_> = self
            .interfaces
            .iter()
            .map(|(id, rows)| (*id, rows))
            .collect();
        interfaces.sort_unstable_by_key(|(interface, _)| *interface);
        // Keys begin with their kinds. This goes through the interfaces once, and not once for each kind.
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
            for rows in rows.chunks(READ_AHEAD) {
                black_box(
                    rows.iter()
                        .fold(0, |read, (.., change)| read ^ change.read_ahead()),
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

    /// Changes a row: `change` gets what was there.
    fn change(&mut self, key: &[u8], change: impl FnOnce(Option<Change>) -> Option<Change>) {
        match split(key) {
            Some((interface, inner)) => {
                let change = counted(&mut self.bytes, inner_bytes(inner), change);
                self.interfaces.entry(interface).or_default()[part_of(inner)].change(inner, change);
            }
            None => {
                let change = counted(&mut self.bytes, key.len(), change);
                self.others.change(key, change);
            }
        }
    }

    /// Deletes the rows of this table in a range of keys.
    fn clear(&mut self, first: &[u8], end: &[u8]) {
        match split(first) {
            Some((interface, from)) => {
                let Some(rows) = self.interfaces.get_mut(&interface) else {
                    return;
                };
                let to = match split(end).filter(|(last, _)| *last == interface) {
                    Some((_, to)) if end[0] == first[0] => to,
                    // The range ends with the interface's rows of this kind.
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

/// The same change of a row, which also keeps the size of its table.
fn counted(
    bytes: &mut usize,
    key_bytes: usize,
    change: impl FnOnce(Option<Change>) -> Option<Change>,
) -> impl FnOnce(Option<Change>) -> Option<Change> {
    move |before| {
        *bytes -= before.as_ref().map_or(0, |row| row.bytes(key_bytes));
        let after = change(before);
        *bytes += after.as_ref().map_or(0, |row| row.bytes(key_bytes));
        after
    }
}

impl Batch for RowTable {
    fn read_ahead(&self, mutations: &[Mutation]) {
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
                Some(Change::New(mut buffer)) => {
                    refill(&mut buffer, value);
                    Change::New(buffer)
                }
                Some(Change::Put(mut buffer)) => {
                    refill(&mut buffer, value);
                    Change::Put(buffer)
                }
                Some(Change::Delete) | None => Change::Put(value.to_vec()),
            })
        });
    }

    fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.change(key, |before| {
            Some(match before {
                None => Change::New(value.to_vec()),
                Some(_) => Change::Put(value.to_vec()),
            })
        });
    }

    fn delete(&mut self, key: &[u8]) {
        self.change(key, |before| match before {
            Some(Change::New(_)) => None,
            _ => Some(Change::Delete),
        });
    }

    fn delete_range(&mut self, first: &[u8], end: &[u8]) {
        self.clear(first, end);
        // Joined with the ranges that it touches.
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
        assert!(matches!(table.find(&key), Found::Deleted));
    }
}
