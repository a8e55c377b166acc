//! Finds an interface's messages by their ids: the unfinished ones and those remembered for deduplication.
//!
//! The index holds no ids, for the messages have them. It knows a message by its place, the low half of its sequence,
//! and a byte of its id's hash: with the free slots between them some nine bytes each. They are in buckets, each as
//! large as a cache line. Clients choose the ids and know the hash, so ids that don't fit into their bucket go to an
//! ordered set: ids made to collide cost only what they would cost there, and other ids are not affected.
//!
//! A table that is full is rebuilt with more capacity. That is done for some thousand ids at most, so that nobody waits
//! for it: beyond them there are several tables, of which one at a time is split in two. Only ids in buckets make a table
//! full, so those that were made to collide are not moved again and again.

use crate::ids::MessageId;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::fmt;

/// Places in a bucket.
const BUCKET: usize = 12;
/// Places of a bucket that are taken on average when its table is full.
const BUCKET_FILL: usize = 8;
/// Ids up to which a table that is full gets twice the capacity; beyond them it gets a quarter more. To rebuild it,
/// every message in it is read from memory. Interfaces remember 1,000 ids by default, which then leave few slots empty.
const DOUBLED_UP_TO: usize = 1_024;
/// Ids in a table, on average, from which on another one is added.
const TABLE: usize = 4_096;

const _: () = assert!(size_of::<Bucket>() == 64, "a bucket fits into a cache line");

/// Maps ids to places. Whoever asks has to say which id a place has.
#[derive(Clone, Default)]
pub(crate) struct IdIndex {
    tables: SmallVec<[Table; 1]>,
    /// Number of ids in buckets.
    len: usize,
}

#[derive(Clone, Default)]
struct Table {
    buckets: Vec<Bucket>,
    /// Ids that did not fit into their bucket.
    elsewhere: BTreeSet<(MessageId, u32)>,
    /// Number of ids in buckets.
    len: usize,
}

#[derive(Clone, Copy, Default)]
struct Bucket {
    places: [u32; BUCKET],
    /// A byte of each id's hash; 0 where there is none.
    tags: [u8; BUCKET],
    /// Number of this bucket's ids that are elsewhere: for most it is 0, and the set need not be searched.
    elsewhere: u32,
}

impl IdIndex {
    /// Number of messages, but for those whose ids collide.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// An empty one that can take so many messages without being rebuilt.
    pub(crate) fn with_capacity(messages: usize) -> Self {
        let tables = messages.div_ceil(TABLE);
        let table = || Table::with_capacity(capacity_for(messages / tables));
        Self {
            tables: std::iter::repeat_with(table).take(tables).collect(),
            len: 0,
        }
    }

    /// Places of the messages with this id, and now and then one that has another.
    pub(crate) fn find(&self, id: MessageId) -> impl Iterator<Item = u32> {
        let hash = hash(id);
        let table = self.tables.get(self.table_of(hash));
        table
            .into_iter()
            .flat_map(move |table| table.find(hash, id))
    }

    /// Reads what [`Self::find`] begins with; the value has no meaning.
    pub(crate) fn read_ahead(&self, id: MessageId) -> u64 {
        let hash = hash(id);
        let table = self.tables.get(self.table_of(hash));
        let bucket = table.and_then(|table| table.buckets.get(table.bucket_of(hash)));
        bucket.map_or(0, |bucket| bucket.elsewhere.into())
    }

    /// Adds a message. `id_of` is the id at a place, also at this one.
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

    /// Takes everything out of a table.
    fn take(
        &mut self,
        at: usize,
        id_of: &impl Fn(u32) -> Option<MessageId>,
    ) -> Vec<(MessageId, u32)> {
        self.len -= self.tables[at].len;
        self.tables[at].take(id_of)
    }

    /// Fills a table that is empty.
    fn put(&mut self, at: usize, entries: &[(MessageId, u32)]) {
        self.put_with_capacity(at, entries, capacity_for(entries.len()));
    }

    fn put_with_capacity(&mut self, at: usize, entries: &[(MessageId, u32)], capacity: usize) {
        let mut table = Table::with_capacity(capacity);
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

    /// Releases the memory that messages took which were removed. `id_of` is the id at a place.
    pub(crate) fn release_memory(&mut self, id_of: impl Fn(u32) -> Option<MessageId>) {
        while self.tables.len() > 1 && self.len < (self.tables.len() - 1) * TABLE / 2 {
            self.merge(&id_of);
        }
        if let [table] = &self.tables[..]
            && table.buckets.len() > 1
            && table.len + table.elsewhere.len() < table.buckets.len() * BUCKET_FILL / 2
        {
            let entries = self.take(0, &id_of);
            self.put(0, &entries);
        }
    }

    /// The table for ids with this hash. A number of tables that is no power of two is on its way to the next one: the
    /// first ones are split already.
    fn table_of(&self, hash: u64) -> usize {
        let all = self.tables.len().next_power_of_two();
        let at = hash as usize & (all - 1);
        if at < self.tables.len() {
            at
        } else {
            at - all / 2
        }
    }

    /// Adds a table, which takes half of the ids of an earlier one.
    fn split(&mut self, id_of: &impl Fn(u32) -> Option<MessageId>) {
        let new = self.tables.len();
        self.tables.push(Table::default());
        if let Some(from) = split_from(new) {
            let entries = self.take(from, id_of);
            let (moved, stay): (Vec<_>, Vec<_>) = entries
                .into_iter()
                .partition(|(id, _)| self.table_of(hash(*id)) == new);
            self.put(from, &stay);
            self.put(new, &moved);
        }
    }

    /// Removes the last table, whose ids return to where they came from.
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

/// The table from which one gets its first ids; the first table gets none.
fn split_from(new: usize) -> Option<usize> {
    Some(new - (1 << new.checked_ilog2()?))
}

/// Capacity of a table for so many messages, and some more.
const fn capacity_for(messages: usize) -> usize {
    messages + messages / 8 + 1
}

impl Table {
    /// An empty table for so many messages.
    fn with_capacity(messages: usize) -> Self {
        Self {
            buckets: vec![Bucket::default(); messages.div_ceil(BUCKET_FILL)],
            ..Self::default()
        }
    }

    /// Takes everything out of it.
    fn take(&mut self, id_of: &impl Fn(u32) -> Option<MessageId>) -> Vec<(MessageId, u32)> {
        let old = std::mem::take(self);
        let all = old
            .buckets
            .iter()
            .flat_map(|bucket| bucket.places.iter().zip(&bucket.tags));
        let mut places = Vec::with_capacity(old.len);
        places.extend(all.filter(|(_, tag)| **tag != 0).map(|(place, _)| *place));
        // In a loop of its own, in which the processor waits for many messages at once.
        let mut entries = Vec::with_capacity(old.len + old.elsewhere.len());
        entries.extend(
            places
                .iter()
                .filter_map(|place| Some((id_of(*place)?, *place))),
        );
        entries.extend(old.elsewhere);
        entries
    }

    fn bucket_of(&self, hash: u64) -> usize {
        // The upper half of the hash, scaled to the number of buckets, which fits into 32 bits.
        (((hash >> 32) * self.buckets.len() as u64) >> 32) as usize
    }

    fn find(&self, hash: u64, id: MessageId) -> impl Iterator<Item = u32> {
        let bucket = self.buckets.get(self.bucket_of(hash));
        let here = bucket
            .into_iter()
            .flat_map(move |bucket| bucket.with(tag(hash)));
        let is_elsewhere = bucket.is_some_and(|bucket| bucket.elsewhere > 0);
        let elsewhere = is_elsewhere.then(|| self.elsewhere.range((id, 0)..=(id, u32::MAX)));
        here.chain(elsewhere.into_iter().flatten().map(|(_, place)| *place))
    }

    /// Adds a message. Returns true if its bucket had a free slot.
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
                if self.elsewhere.insert((id, place)) {
                    bucket.elsewhere += 1;
                }
                false
            }
        }
    }

    /// Removes a message. Returns true if it was in its bucket.
    fn remove(&mut self, hash: u64, id: MessageId, place: u32) -> bool {
        let at = self.bucket_of(hash);
        let Some(bucket) = self.buckets.get_mut(at) else {
            return false;
        };
        let mut here = bucket.places.iter().zip(&bucket.tags);
        // A place belongs to one message only.
        match here.position(|entry| entry == (&place, &tag(hash))) {
            Some(position) => {
                bucket.tags[position] = 0;
                self.len -= 1;
                true
            }
            None => {
                if self.elsewhere.remove(&(id, place)) {
                    bucket.elsewhere -= 1;
                }
                false
            }
        }
    }
}

impl Bucket {
    fn with(&self, tag: u8) -> impl Iterator<Item = u32> {
        let entries = self.places.iter().zip(&self.tags);
        entries.filter_map(move |(place, of)| (*of == tag).then_some(*place))
    }
}

impl fmt::Debug for IdIndex {
    // It follows from the messages.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdIndex").finish_non_exhaustive()
    }
}

/// What a bucket keeps of a hash: never 0.
fn tag(hash: u64) -> u8 {
    ((hash >> 24) as u8).max(1)
}

/// Spreads ids of any version over the buckets, by multiplying the two halves as many hashes do.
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
        tables.map(|table| table.len + table.elsewhere.len()).sum()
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
                .map(|table| table.buckets.len() * size_of::<Bucket>());
            let bytes = bytes.sum::<usize>() + index.tables.len() * size_of::<Table>();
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
            index.tables[0].elsewhere.len() > IDS / 2,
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
        let of =
            |table: &Table| table.buckets.len() * size_of::<Bucket>() + table.elsewhere.len() * 40;
        let bytes: usize = index.tables.iter().map(of).sum();
        assert!(bytes <= 1_000_000, "{bytes} bytes for 100,000");
    }
}
