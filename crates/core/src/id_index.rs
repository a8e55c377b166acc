//! A compact hash index from message id to sequence, for an interface's unfinished messages and those remembered for
//! deduplication.
//!
//! The index does not store the ids, because the messages already hold them. For each message it stores the *place*,
//! which is the low 32 bits of the sequence, and one byte of the id's hash. Including free slots, that takes about nine
//! bytes per message. Entries are grouped in buckets of one cache line each. Clients choose the ids and know the hash
//! function, so ids that do not fit into their bucket overflow into an ordered set. Deliberate collisions therefore
//! cost no more than a lookup in that set, and do not affect other ids.
//!
//! A full table is rebuilt with more capacity. To keep that pause short, a table holds only a few thousand ids. A
//! larger index has several tables, which are split one at a time (linear hashing). Only ids in buckets count toward a
//! table's load, so colliding ids do not cause repeated rebuilds.

use crate::ids::MessageId;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::fmt;

/// The number of entries that fit into one bucket.
const BUCKET: usize = 12;
/// The average number of entries per bucket at which a table counts as full and is rebuilt.
const BUCKET_FILL: usize = 8;
/// Up to this number of ids, a full table doubles its capacity, because each rebuild has to read the id of every
/// message. Beyond that, a table grows by a quarter. The value is chosen so that the default of 1,000 remembered ids
/// leaves few slots empty.
const DOUBLED_UP_TO: usize = 1_024;
/// The average number of ids per table at which another table is added.
const TABLE: usize = 4_096;

const _: () = assert!(
    size_of::<IdBucket>() == 64,
    "a bucket fits into a cache line"
);

/// Maps message ids to places, which are the low 32 bits of sequences. The ids are not stored, so the caller must
/// confirm each match and supply the id at a place when a table is rebuilt.
#[derive(Clone, Default)]
pub(crate) struct IdIndex {
    tables: SmallVec<IdTable, 1>,
    /// The number of ids in the buckets of all tables, excluding overflowed ids.
    len: usize,
}

#[derive(Clone, Default)]
struct IdTable {
    buckets: Vec<IdBucket>,
    /// The ids that did not fit into their bucket, each with its place (the low 32 bits of the sequence).
    overflow: BTreeSet<(MessageId, u32)>,
    /// The number of ids in the buckets, excluding overflowed ids.
    len: usize,
}

#[derive(Clone, Copy, Default)]
struct IdBucket {
    places: [u32; BUCKET],
    /// One byte of each entry's id hash; 0 marks a free entry.
    tags: [u8; BUCKET],
    /// The number of this bucket's ids that are in the table's overflow set. For most buckets the count is 0, and a
    /// lookup can skip that set.
    overflow_count: u32,
}

impl IdIndex {
    /// Returns the number of indexed messages, excluding those whose ids overflowed their bucket.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Creates an empty index that can hold `messages` entries without being rebuilt.
    pub(crate) fn with_capacity(messages: usize) -> Self {
        let tables = messages.div_ceil(TABLE);
        let table = || IdTable::with_capacity(capacity_for(messages / tables));
        Self {
            tables: std::iter::repeat_with(table).take(tables).collect(),
            len: 0,
        }
    }

    /// Returns the places (low 32 bits of the sequence) of the messages with this id. The result may include false
    /// positives, so the caller must compare the ids.
    pub(crate) fn find(&self, id: MessageId) -> impl Iterator<Item = u32> {
        let hash = hash(id);
        let table = self.tables.get(self.table_of(hash));
        table
            .into_iter()
            .flat_map(move |table| table.find(hash, id))
    }

    /// Prefetches the bucket that [`Self::find`] will read for `id` into the CPU cache. The return value is
    /// meaningless.
    pub(crate) fn prefetch(&self, id: MessageId) -> u64 {
        let hash = hash(id);
        let table = self.tables.get(self.table_of(hash));
        let bucket = table.and_then(|table| table.buckets.get(table.bucket_of(hash)));
        bucket.map_or(0, |bucket| bucket.overflow_count.into())
    }

    /// Adds a message to the index. `id_of` must return the message id at any indexed place (the low 32 bits of a
    /// sequence), including the new `place`.
    pub(crate) fn insert(
        &mut self,
        id: MessageId,
        place: u32,
        id_of: impl Fn(u32) -> Option<MessageId>,
    ) {
        if self.len >= self.tables.len() * TABLE {
            self.split(&id_of);
        }
        let hash = hash(id);
        let at = self.table_of(hash);
        let table = &self.tables[at];
        if table.len >= table.buckets.len() * BUCKET_FILL {
            let doubled = (2 * table.len).min(DOUBLED_UP_TO);
            let capacity = doubled.max(table.len + table.len / 4 + 1);
            let entries = self.take(at, &id_of);
            self.put_with_capacity(at, &entries, capacity);
        }
        if self.tables[at].insert(hash, id, place) {
            self.len += 1;
        }
    }

    /// Empties the table at index `at`, and returns its entries as (id, low 32 bits of the sequence).
    fn take(
        &mut self,
        at: usize,
        id_of: &impl Fn(u32) -> Option<MessageId>,
    ) -> Vec<(MessageId, u32)> {
        self.len -= self.tables[at].len;
        self.tables[at].take(id_of)
    }

    /// Rebuilds the empty table at index `at` from `entries`.
    fn put(&mut self, at: usize, entries: &[(MessageId, u32)]) {
        self.put_with_capacity(at, entries, capacity_for(entries.len()));
    }

    fn put_with_capacity(&mut self, at: usize, entries: &[(MessageId, u32)], capacity: usize) {
        let mut table = IdTable::with_capacity(capacity);
        for (id, place) in entries {
            table.insert(hash(*id), *id, *place);
        }
        self.len += table.len;
        self.tables[at] = table;
    }

    /// Removes a message.
    pub(crate) fn remove(&mut self, id: MessageId, place: u32) {
        let hash = hash(id);
        let at = self.table_of(hash);
        if let Some(table) = self.tables.get_mut(at)
            && table.remove(hash, id, place)
        {
            self.len -= 1;
        }
    }

    /// Merges and shrinks the tables after messages were removed. `id_of` must return the message id at any indexed
    /// place (the low 32 bits of a sequence).
    pub(crate) fn release_memory(&mut self, id_of: impl Fn(u32) -> Option<MessageId>) {
        while self.tables.len() > 1 && self.len < (self.tables.len() - 1) * TABLE / 2 {
            self.merge(&id_of);
        }
        if let [table] = &self.tables[..]
            && table.buckets.len() > 1
            && table.len + table.overflow.len() < table.buckets.len() * BUCKET_FILL / 2
        {
            let entries = self.take(0, &id_of);
            self.put(0, &entries);
        }
    }

    /// Returns the index of the table for this hash, by linear hashing. If the number of tables is not a power of two,
    /// only the first tables have been split, and a hash that selects a missing table maps to the table that is yet to
    /// be split.
    fn table_of(&self, hash: u64) -> usize {
        let all = self.tables.len().next_power_of_two();
        let at = hash as usize & (all - 1);
        if at < self.tables.len() {
            at
        } else {
            at - all / 2
        }
    }

    /// Adds a table, and moves about half of the ids of an existing table into it.
    fn split(&mut self, id_of: &impl Fn(u32) -> Option<MessageId>) {
        let new = self.tables.len();
        self.tables.push(IdTable::default());
        if let Some(from) = split_from(new) {
            let entries = self.take(from, id_of);
            let (moved, stay): (Vec<_>, Vec<_>) = entries
                .into_iter()
                .partition(|(id, _)| self.table_of(hash(*id)) == new);
            self.put(from, &stay);
            self.put(new, &moved);
        }
    }

    /// Removes the last table, and moves its ids back into the table from which it was split.
    fn merge(&mut self, id_of: &impl Fn(u32) -> Option<MessageId>) {
        let last = self.tables.len() - 1;
        if let Some(from) = split_from(last) {
            let mut entries = self.take(from, id_of);
            entries.append(&mut self.take(last, id_of));
            self.tables.pop();
            self.put(from, &entries);
        }
    }
}

/// Returns the index of the table that is split to create table `new`; `None` for table 0.
fn split_from(new: usize) -> Option<usize> {
    Some(new - (1 << new.checked_ilog2()?))
}

/// Returns a table capacity for this number of messages, with an eighth to spare.
const fn capacity_for(messages: usize) -> usize {
    messages + messages / 8 + 1
}

impl IdTable {
    /// Creates an empty table with room for `messages` entries.
    fn with_capacity(messages: usize) -> Self {
        Self {
            buckets: vec![IdBucket::default(); messages.div_ceil(BUCKET_FILL)],
            ..Self::default()
        }
    }

    /// Empties the table, and returns its entries as (id, low 32 bits of the sequence).
    fn take(&mut self, id_of: &impl Fn(u32) -> Option<MessageId>) -> Vec<(MessageId, u32)> {
        let old = std::mem::take(self);
        let all = old
            .buckets
            .iter()
            .flat_map(|bucket| bucket.places.iter().zip(&bucket.tags));
        let mut places = Vec::with_capacity(old.len);
        places.extend(all.filter(|(_, tag)| **tag != 0).map(|(place, _)| *place));
        // The ids are looked up in a separate tight loop, so that the CPU can overlap the cache misses.
        let mut entries = Vec::with_capacity(old.len + old.overflow.len());
        entries.extend(
            places
                .iter()
                .filter_map(|place| Some((id_of(*place)?, *place))),
        );
        entries.extend(old.overflow);
        entries
    }

    fn bucket_of(&self, hash: u64) -> usize {
        // Scales the upper 32 bits of the hash to the number of buckets, which fits into 32 bits.
        (((hash >> 32) * self.buckets.len() as u64) >> 32) as usize
    }

    fn find(&self, hash: u64, id: MessageId) -> impl Iterator<Item = u32> {
        let bucket = self.buckets.get(self.bucket_of(hash));
        let here = bucket
            .into_iter()
            .flat_map(move |bucket| bucket.with(tag(hash)));
        let is_elsewhere = bucket.is_some_and(|bucket| bucket.overflow_count > 0);
        let elsewhere = is_elsewhere.then(|| self.overflow.range((id, 0)..=(id, u32::MAX)));
        here.chain(elsewhere.into_iter().flatten().map(|(_, place)| *place))
    }

    /// Adds a message. Returns true if the entry went into its bucket, and false if it overflowed.
    fn insert(&mut self, hash: u64, id: MessageId, place: u32) -> bool {
        let at = self.bucket_of(hash);
        let bucket = &mut self.buckets[at];
        match bucket.tags.iter().position(|tag| *tag == 0) {
            Some(free) => {
                bucket.tags[free] = tag(hash);
                bucket.places[free] = place;
                self.len += 1;
                true
            }
            None => {
                if self.overflow.insert((id, place)) {
                    bucket.overflow_count += 1;
                }
                false
            }
        }
    }

    /// Removes a message. Returns true if the entry was in its bucket, and false if it had overflowed or was absent.
    fn remove(&mut self, hash: u64, id: MessageId, place: u32) -> bool {
        let at = self.bucket_of(hash);
        let Some(bucket) = self.buckets.get_mut(at) else {
            return false;
        };
        let mut here = bucket.places.iter().zip(&bucket.tags);
        // A place (the low 32 bits of a sequence) is unique, so together with the hash byte it identifies the entry
        // without comparing ids.
        match here.position(|entry| entry == (&place, &tag(hash))) {
            Some(position) => {
                bucket.tags[position] = 0;
                self.len -= 1;
                true
            }
            None => {
                if self.overflow.remove(&(id, place)) {
                    bucket.overflow_count -= 1;
                }
                false
            }
        }
    }
}

impl IdBucket {
    fn with(&self, tag: u8) -> impl Iterator<Item = u32> {
        let entries = self.places.iter().zip(&self.tags);
        entries.filter_map(move |(place, of)| (*of == tag).then_some(*place))
    }
}

impl fmt::Debug for IdIndex {
    // Omits the contents, which are derived from the interface's messages.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdIndex").finish_non_exhaustive()
    }
}

/// Returns the byte of a hash that a bucket stores. The result is never 0, which marks a free entry.
fn tag(hash: u64) -> u8 {
    ((hash >> 24) as u8).max(1)
}

/// Hashes a UUID of any version with a folded multiplication of its two halves.
fn hash(id: MessageId) -> u64 {
    let (upper, lower) = id.0.as_u64_pair();
    let product = u128::from(upper ^ 0x9e37_79b9_7f4a_7c15)
        * u128::from(lower.rotate_left(32) ^ 0xd6e8_feb8_6659_fd93);
    (product >> 64) as u64 ^ product as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    /// Random enough for a test, and the same in every run.
    fn id(n: u32) -> MessageId {
        let n = u64::from(n);
        let upper = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let lower = (n ^ 0x55).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        MessageId(Uuid::from_u64_pair(upper, lower))
    }

    fn all(index: &IdIndex) -> usize {
        let tables = index.tables.iter();
        tables.map(|table| table.len + table.overflow.len()).sum()
    }

    fn is_there(index: &IdIndex, id: MessageId, place: u32) -> bool {
        index.find(id).any(|there| there == place)
    }

    #[test]
    fn a_window_of_messages_is_found_however_long_it_is() {
        let id_of = |place| Some(id(place));
        let mut index = IdIndex::default();
        assert_eq!(index.find(id(0)).count(), 0);
        // The places wrap around in between.
        let mut from = u32::MAX - 20_000;
        let mut to = u32::MAX - 20_000;
        for len in [1, 0, 9, 1_000, 30_000, 4_000, 50_000, 3, 0] {
            while to.wrapping_sub(from) < len {
                index.insert(id(to), to, id_of);
                to = to.wrapping_add(1);
            }
            while to.wrapping_sub(from) > len {
                index.remove(id(from), from);
                from = from.wrapping_add(1);
            }
            index.release_memory(id_of);
            assert_eq!(all(&index), len as usize);
            for n in 0..len {
                let place = from.wrapping_add(n);
                assert!(is_there(&index, id(place), place), "{n} of {len}");
            }
            for gone in [from.wrapping_sub(1), to] {
                assert!(!is_there(&index, id(gone), gone), "{gone} with {len}");
            }
            let bytes = index
                .tables
                .iter()
                .map(|table| table.buckets.len() * size_of::<IdBucket>());
            let bytes = bytes.sum::<usize>() + index.tables.len() * size_of::<IdTable>();
            assert!(bytes <= 200 + 24 * len as usize, "{bytes} bytes for {len}");
        }
    }

    #[test]
    fn ids_that_were_made_to_collide_are_found_all_the_same() {
        const IDS: usize = 1_000;
        // As many buckets as the table may get, and the first of them.
        let collide = |id: &MessageId| (hash(*id) >> 32) < (1 << 32) / (IDS as u64);
        let ids: Vec<MessageId> = (0..).map(id).filter(collide).take(IDS).collect();
        let id_of = |place: u32| ids.get(place as usize).copied();
        let mut index = IdIndex::default();
        for (place, id) in (0..).zip(&ids) {
            index.insert(*id, place, id_of);
        }
        assert!(
            index.tables[0].overflow.len() > IDS / 2,
            "they do not collide"
        );
        // However many there are, they don't make the table grow, and it is rebuilt once at most.
        assert!(index.tables[0].buckets.len() < 8);
        index.release_memory(id_of);
        let buckets = index.tables[0].buckets.as_ptr();
        index.release_memory(id_of);
        assert_eq!(index.tables[0].buckets.as_ptr(), buckets);
        for (place, id) in (0..).zip(&ids) {
            assert!(is_there(&index, *id, place));
            assert!(index.find(*id).count() <= 1 + BUCKET);
            index.remove(*id, place);
            assert!(!is_there(&index, *id, place));
        }
        assert_eq!((index.len(), all(&index)), (0, 0));
    }

    #[test]
    fn a_thousand_messages_are_read_about_once_each_while_their_table_grows() {
        let mut index = IdIndex::default();
        let read = std::cell::Cell::new(0);
        for place in 0..1_000 {
            index.insert(id(place), place, |place| {
                read.set(read.get() + 1);
                Some(id(place))
            });
        }
        assert!(read.get() <= DOUBLED_UP_TO, "{read:?}");
        assert_eq!(size_of_val(&*index.tables[0].buckets), 8_192);
    }

    #[test]
    fn a_message_costs_nine_bytes() {
        let mut index = IdIndex::default();
        for place in 0..100_000 {
            index.insert(id(place), place, |place| Some(id(place)));
        }
        // An element of an ordered set takes some 40 bytes in its nodes.
        let of = |table: &IdTable| {
            table.buckets.len() * size_of::<IdBucket>() + table.overflow.len() * 40
        };
        let bytes: usize = index.tables.iter().map(of).sum();
        assert!(bytes <= 1_000_000, "{bytes} bytes for 100,000");
    }
}
