//! Caches the bodies (payloads and headers) of unfinished messages, so that a body is read from the disk at most once on
//! its way through the stages and to its destinations.
//!
//! Apply adds a new body while there is room, and removes it when its message is finished. A body that a stream has read
//! from the store is always added, and evicts the oldest ones. New messages therefore never evict the backlog that is
//! being worked on.
//!
//! A read runs without the cache's lock, so apply may change the body meanwhile. The reader therefore first *reserves*
//! an entry. Any change of the body ends the reservation, and the result of the read is then dropped.

use bytes::Bytes;
use foldhash::{HashMap, HashMapExt};
use ordo_core::{BodyId, Header, InterfaceId, Key, Mutation, PayloadRow, Row, merge_headers};
use std::collections::VecDeque;
use std::hint::black_box;

/// The memory overhead of a cache entry in addition to the payload and headers, in bytes.
const ENTRY_BYTES: usize = 128;

/// The number of entries for which an empty cache retains allocated capacity.
const RETAINED_CAPACITY: usize = 1_024;

/// The number of CPU cache lines that are prefetched at the start of a payload. The hardware prefetcher handles the
/// rest.
const PREFETCH_LINES: usize = 4;
/// The maximum number of keys in the eviction queue that are examined each time a body is removed.
const TRIM_KEYS_MAX: usize = 8;

type BodyKey = (InterfaceId, BodyId);

/// A cache of message payloads and headers, with a size limit in bytes.
///
/// The hash map is never iterated, so its random order can't affect determinism.
pub(crate) struct BodyCache {
    bodies: HashMap<BodyKey, CacheEntry>,
    /// The eviction queue: keys in insertion order, each with the entry's serial number. A removed body's key stays
    /// until it reaches the front, and the serial number distinguishes that stale key from a later body with the same
    /// key.
    order: VecDeque<(BodyKey, u64)>,
    serial: u64,
    bytes: usize,
    bytes_max: usize,
    is_on: bool,
}

/// The rows of one body.
pub(crate) struct BodyRows {
    pub(crate) payload: PayloadRow,
    /// The header rows, sorted by row number. Row 0 has the ingested headers, and row n has the changes made by stage
    /// n - 1.
    pub(crate) headers: Vec<(u8, Vec<Header>)>,
}

/// The right to fill a reserved entry; see [`BodyCache::reserve`].
#[derive(Clone, Copy)]
pub(crate) struct Reservation {
    key: BodyKey,
    serial: u64,
}

struct CacheEntry {
    serial: u64,
    /// `None` while the entry is reserved.
    rows: Option<BodyRows>,
    bytes: usize,
}

impl BodyRows {
    fn has(&self, header_rows: u64) -> bool {
        let headers = self.headers.iter();
        let cached_rows = headers.fold(0, |cached_rows, (row, _)| cached_rows | bit(*row));
        header_rows & !cached_rows == 0
    }

    /// Prefetches the start of the payload into the CPU cache.
    fn prefetch(&self) {
        let lines = self.payload.payload.iter().step_by(64);
        black_box(lines.take(PREFETCH_LINES).fold(0, |all, byte| all ^ byte));
    }

    fn bytes(&self) -> usize {
        let headers = self.headers.iter().flat_map(|(_, headers)| headers);
        let sizes =
            headers.map(|header| size_of::<Header>() + header.name.len() + header.value.len());
        self.payload.payload.len() + sizes.sum::<usize>()
    }
}

impl BodyCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            bodies: HashMap::new(),
            order: VecDeque::new(),
            serial: 0,
            bytes: 0,
            bytes_max,
            is_on: true,
        }
    }

    /// Enables or disables caching. Changing the setting clears the cache.
    pub(crate) fn set_enabled(&mut self, is_on: bool) {
        if self.is_on != is_on {
            self.clear();
            self.is_on = is_on;
        }
    }

    /// Returns the total size of the cached bodies in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn clear(&mut self) {
        *self = Self {
            is_on: self.is_on,
            // A reservation from before must not match a later one.
            serial: self.serial,
            ..Self::new(self.bytes_max)
        };
    }

    /// Prefetches the entries that `mutations` will remove into the CPU cache. With tens of thousands of entries, each
    /// access is a cache miss, and touching them in one tight loop lets the CPU overlap the misses.
    fn prefetch_deleted(&self, mutations: &[Mutation]) {
        let gone = mutations.iter().filter_map(removed_by);
        let gone = gone.filter_map(|key| self.bodies.get(&key));
        black_box(gone.fold(0, |read, entry| read ^ entry.bytes));
    }

    /// Updates the cache with the mutations of an apply batch, moving the headers out of the mutations. Bodies that a
    /// range deletion removes stay cached until evicted, which is harmless because the state no longer refers to them.
    pub(crate) fn apply_mutations(&mut self, mutations: &mut [Mutation]) {
        if self.is_on {
            self.prefetch_deleted(mutations);
            mutations
                .iter_mut()
                .for_each(|mutation| self.apply_mutation(mutation));
        }
    }

    fn apply_mutation(&mut self, mutation: &mut Mutation) {
        match *mutation {
            Mutation::Put(Key::Payload(id, at), Row::Payload(ref payload))
                if at.edits() <= ordo_core::limits::EDITS_MAX =>
            {
                self.put_payload((id, at), payload)
            }
            // The original of an ingested message is also its current payload.
            Mutation::Put(Key::Payload(id, at), Row::Payload(ref payload))
                if at == BodyId::of(at.origin()).original() =>
            {
                self.put_payload((id, BodyId::of(at.origin())), payload)
            }
            Mutation::Put(Key::Headers(id, at, row), Row::Headers(ref mut headers)) => {
                self.put_headers((id, at), row, std::mem::take(headers))
            }
            Mutation::Delete(Key::Headers(id, at, row)) => {
                self.put_headers((id, at), row, Vec::new())
            }
            _ => {
                if let Some(key) = removed_by(mutation) {
                    self.remove(key);
                }
            }
        }
    }

    /// Returns a message's payload and merged headers, or `None` unless the body is cached with all requested header
    /// rows. Bit i of `header_rows` requests row i.
    pub(crate) fn get(&self, key: BodyKey, header_rows: u64) -> Option<(&PayloadRow, Vec<Header>)> {
        let rows = self.rows(key, header_rows)?;
        let wanted = rows.headers.iter();
        let wanted = wanted.filter(|(row, _)| header_rows & bit(*row) != 0);
        let headers = merge_headers(key.1.edits(), wanted.cloned());
        Some((&rows.payload, headers))
    }

    /// Returns true if the body is cached with all header rows in the bit set `header_rows`. Also prefetches the
    /// payload into the CPU cache, because the caller is about to send it.
    pub(crate) fn has(&self, key: BodyKey, header_rows: u64) -> bool {
        let rows = self.rows(key, header_rows);
        rows.inspect(|rows| rows.prefetch()).is_some()
    }

    fn rows(&self, key: BodyKey, header_rows: u64) -> Option<&BodyRows> {
        let rows = self.bodies.get(&key)?.rows.as_ref();
        rows.filter(|rows| rows.has(header_rows))
    }

    /// Reserves the entry of a body that the caller is about to read from the store. Readers of the same body share one
    /// reservation.
    pub(crate) fn reserve(&mut self, key: BodyKey) -> Reservation {
        let serial = match self.bodies.get(&key) {
            Some(entry) if entry.rows.is_none() => entry.serial,
            _ if self.is_on => self.insert(key, None),
            _ => 0,
        };
        Reservation { key, serial }
    }

    /// Stores the result of a read, unless the body has changed since it was reserved. `None` means that the store does
    /// not have the body.
    pub(crate) fn fill(
        &mut self,
        Reservation { key, serial }: Reservation,
        rows: Option<BodyRows>,
    ) {
        let entry = self.bodies.get(&key);
        if entry.is_some_and(|entry| entry.serial == serial && entry.rows.is_none()) {
            self.change(key, |cached| *cached = rows);
        }
    }

    /// Adds an entry at the back of the eviction queue, and returns its serial number.
    fn insert(&mut self, key: BodyKey, rows: Option<BodyRows>) -> u64 {
        self.serial += 1;
        let serial = self.serial;
        let bytes = ENTRY_BYTES + rows.as_ref().map_or(0, BodyRows::bytes);
        let entry = CacheEntry {
            serial,
            rows,
            bytes,
        };
        self.bytes += bytes;
        self.order.push_back((key, serial));
        if let Some(replaced) = self.bodies.insert(key, entry) {
            self.bytes -= replaced.bytes;
        }
        self.shrink();
        serial
    }

    /// Changes an entry in place, if there is one, and removes the entry if it has no rows afterwards.
    fn change(&mut self, key: BodyKey, change: impl FnOnce(&mut Option<BodyRows>)) {
        let Some(entry) = self.bodies.get_mut(&key) else {
            return;
        };
        change(&mut entry.rows);
        let Some(rows) = &entry.rows else {
            return self.remove(key);
        };
        let before = std::mem::replace(&mut entry.bytes, ENTRY_BYTES + rows.bytes());
        self.bytes = self.bytes - before + entry.bytes;
        self.shrink();
    }

    fn put_payload(&mut self, key: BodyKey, new: &PayloadRow) {
        // Copy the payload, because the original is a slice of the log entry and would keep the whole entry in memory.
        let copy = || PayloadRow {
            row: new.row,
            payload: Bytes::copy_from_slice(&new.payload),
        };
        if self.bodies.contains_key(&key) {
            self.change(key, |rows| {
                if let Some(rows) = rows {
                    rows.payload = copy();
                }
            });
        } else if self.bytes + ENTRY_BYTES + new.payload.len() <= self.bytes_max {
            let rows = BodyRows {
                payload: copy(),
                headers: Vec::new(),
            };
            self.insert(key, Some(rows));
        }
    }

    /// Sets one header row of a cached body, or removes the row if `headers` is empty. Does nothing if the body is not
    /// cached.
    fn put_headers(&mut self, key: BodyKey, row: u8, headers: Vec<Header>) {
        self.change(key, |rows| {
            let Some(rows) = rows else { return };
            rows.headers.retain(|(number, _)| *number != row);
            if !headers.is_empty() {
                let place = rows.headers.partition_point(|(number, _)| *number < row);
                rows.headers.insert(place, (row, headers));
            }
        });
    }

    fn remove(&mut self, key: BodyKey) {
        if let Some(gone) = self.bodies.remove(&key) {
            self.bytes -= gone.bytes;
        }
        self.trim();
    }

    fn shrink(&mut self) {
        while self.bytes > self.bytes_max {
            let Some((key, serial)) = self.order.pop_front() else {
                return;
            };
            if self
                .bodies
                .get(&key)
                .is_some_and(|cached| cached.serial == serial)
                && let Some(gone) = self.bodies.remove(&key)
            {
                self.bytes -= gone.bytes;
            }
        }
    }

    /// Drops the keys of removed bodies from the front of the eviction queue, only a few per call because readers are
    /// waiting for the cache's lock.
    ///
    /// A long-lived body at the front would let stale keys accumulate behind it. Once stale keys are the majority, live
    /// keys at the front are therefore moved to the back.
    fn trim(&mut self) {
        if self.bodies.is_empty() {
            self.order.clear();
            self.bodies.shrink_to(RETAINED_CAPACITY);
            self.order.shrink_to(RETAINED_CAPACITY);
            return;
        }
        let pile_up = self.order.len() > 2 * self.bodies.len() + RETAINED_CAPACITY;
        for _ in 0..TRIM_KEYS_MAX {
            let Some((key, serial)) = self.order.front().copied() else {
                return;
            };
            let cached = self.bodies.get(&key);
            let stays = cached.is_some_and(|cached| cached.serial == serial);
            if stays && !pile_up {
                return;
            }
            self.order.pop_front();
            if stays {
                self.order.push_back((key, serial));
            }
        }
    }
}

const fn bit(row: u8) -> u64 {
    if row < 64 { 1 << row } else { 0 }
}

/// Returns the body that leaves the cache with this mutation, because it is deleted or its message is finished.
fn removed_by(mutation: &Mutation) -> Option<BodyKey> {
    match mutation {
        Mutation::Delete(Key::Payload(id, body)) => Some((*id, *body)),
        Mutation::Put(Key::Record(id, sequence), Row::Record(record)) => {
            Some((*id, record.body_of(*sequence)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_core::Sequence;
    use uuid::Uuid;

    const INTERFACE: InterfaceId = InterfaceId(Uuid::nil());

    fn body(at: u64) -> BodyId {
        BodyId::of(Sequence(at))
    }

    fn put(cache: &mut BodyCache, at: u64, payload: &'static [u8]) {
        put_body(cache, body(at), payload);
    }

    fn put_body(cache: &mut BodyCache, body: BodyId, payload: &'static [u8]) {
        cache.apply_mutations(&mut [Mutation::Put(
            Key::Payload(INTERFACE, body),
            Row::Payload(PayloadRow {
                row: 0,
                payload: Bytes::from_static(payload),
            }),
        )]);
    }

    fn put_headers(cache: &mut BodyCache, at: u64, row: u8, value: &str) {
        let headers = vec![Header {
            name: "n".to_owned(),
            value: value.to_owned(),
        }];
        cache.apply_mutations(&mut [Mutation::Put(
            Key::Headers(INTERFACE, body(at), row),
            Row::Headers(headers),
        )]);
    }

    fn payload(cache: &BodyCache, at: u64) -> Option<Bytes> {
        cache
            .get((INTERFACE, body(at)), 0)
            .map(|(payload, _)| payload.payload.clone())
    }

    /// The cache's size, computed afresh.
    fn counted(cache: &BodyCache) -> usize {
        let one = |entry: &CacheEntry| ENTRY_BYTES + entry.rows.as_ref().map_or(0, BodyRows::bytes);
        cache.bodies.values().map(one).sum()
    }

    fn rows(payload: &'static str) -> Option<BodyRows> {
        let payload = PayloadRow {
            row: 0,
            payload: payload.into(),
        };
        let headers = Vec::new();
        Some(BodyRows { payload, headers })
    }

    #[test]
    fn a_read_evicts_the_oldest_body_and_a_new_message_evicts_none() {
        let mut cache = BodyCache::new(3 * (ENTRY_BYTES + 10));
        let cached = |cache: &BodyCache| -> Vec<u64> {
            assert_eq!(cache.bytes(), counted(cache));
            (1..=5).filter(|at| payload(cache, *at).is_some()).collect()
        };
        for at in 1..=5 {
            put(&mut cache, at, b"0123456789");
        }
        assert_eq!(cached(&cache), [1, 2, 3]);
        let reservation = cache.reserve((INTERFACE, body(5)));
        cache.fill(reservation, rows("0123456789"));
        assert_eq!(cached(&cache), [2, 3, 5]);
    }

    #[test]
    fn a_read_is_dropped_if_the_body_has_changed_meanwhile() {
        let changes: [fn(&mut BodyCache); 4] = [
            |cache| put(cache, 1, b"replaced"),
            |cache| put_headers(cache, 1, 1, "added"),
            |cache| {
                cache.apply_mutations(&mut [Mutation::Delete(Key::Payload(INTERFACE, body(1)))])
            },
            BodyCache::clear,
        ];
        let key = (INTERFACE, body(1));
        for change in changes {
            let mut cache = BodyCache::new(1 << 20);
            let early = cache.reserve(key);
            change(&mut cache);
            let late = [cache.reserve(key), cache.reserve(key)];
            cache.fill(early, rows("stale"));
            assert_eq!(payload(&cache, 1), None);
            cache.fill(late[0], rows("current"));
            assert_eq!(payload(&cache, 1).unwrap(), "current");
            put(&mut cache, 1, b"newest");
            cache.fill(late[1], rows("current"));
            assert_eq!(payload(&cache, 1).unwrap(), "newest");
            assert_eq!(cache.bytes(), counted(&cache));
        }
    }

    #[test]
    fn headers_come_with_their_rows_and_only_those_asked_for() {
        let mut cache = BodyCache::new(1 << 20);
        put(&mut cache, 1, b"x");
        put_headers(&mut cache, 1, 2, "late");
        put_headers(&mut cache, 1, 0, "early");
        put_headers(&mut cache, 1, 0, "earlier");
        let value = |header_rows| {
            let (_, headers) = cache.get((INTERFACE, body(1)), header_rows)?;
            headers.first().map(|header| header.value.clone())
        };
        assert_eq!(value(0b101).unwrap(), "late");
        assert_eq!(value(0b001).unwrap(), "earlier");
        assert_eq!(value(0), None);
        assert!(cache.get((INTERFACE, body(1)), 0b011).is_none());
        assert_eq!(cache.bytes(), counted(&cache));
    }

    #[test]
    fn an_edited_body_is_cached_beside_the_original() {
        let mut cache = BodyCache::new(1 << 20);
        let edited = body(1).edited(1);
        put(&mut cache, 1, b"original");
        put_headers(&mut cache, 1, 0, "v");
        assert!(!cache.has((INTERFACE, edited), 0));
        put_body(&mut cache, edited, b"edited");
        assert!(cache.has((INTERFACE, edited), 0));
        assert_eq!(
            cache.get((INTERFACE, edited), 0).unwrap().0.payload,
            "edited"
        );
        assert!(
            !cache.has((INTERFACE, edited), 1),
            "those are the original's"
        );
        cache.apply_mutations(&mut [Mutation::Delete(Key::Payload(INTERFACE, edited))]);
        assert!(!cache.has((INTERFACE, edited), 0));
        assert_eq!(payload(&cache, 1).unwrap(), "original");
        assert_eq!(cache.bytes(), counted(&cache));
    }

    #[test]
    fn what_is_deleted_is_gone_and_leaves_nothing_behind() {
        let mut cache = BodyCache::new(1 << 20);
        put(&mut cache, 1, b"stays");
        for at in 2..5_000 {
            put(&mut cache, at, b"goes");
            put_headers(&mut cache, at, 0, "v");
            cache.apply_mutations(&mut [Mutation::Delete(Key::Payload(INTERFACE, body(at)))]);
        }
        assert_eq!(payload(&cache, 2), None);
        assert_eq!(payload(&cache, 1).unwrap(), "stays");
        assert!(
            cache.order.len() < 2_000,
            "{} places for one body",
            cache.order.len()
        );
        assert_eq!(cache.bytes(), counted(&cache));
    }

    #[test]
    fn keys_do_not_pile_up_behind_many_bodies_that_stay() {
        let mut cache = BodyCache::new(1 << 24);
        for at in 1..20_000 {
            put(&mut cache, at, b"stays");
            if at > 2_000 {
                cache.apply_mutations(&mut [Mutation::Delete(Key::Payload(INTERFACE, body(at)))]);
            }
            assert!(cache.order.len() < 6_000, "{at}");
        }
        assert!((1..=2_000).all(|at| payload(&cache, at).is_some()));
    }

    #[test]
    fn an_empty_cache_keeps_little_memory() {
        let mut cache = BodyCache::new(1 << 20);
        for at in 1..=5_000 {
            put(&mut cache, at, b"goes");
        }
        for at in 1..=5_000 {
            cache.apply_mutations(&mut [Mutation::Delete(Key::Payload(INTERFACE, body(at)))]);
        }
        let kept = [cache.bodies.capacity(), cache.order.capacity()];
        assert!(
            kept.into_iter().all(|kept| kept < 2 * RETAINED_CAPACITY),
            "{kept:?}"
        );
    }

    #[test]
    fn a_cache_that_is_off_takes_nothing() {
        let mut cache = BodyCache::new(1 << 20);
        put(&mut cache, 1, b"before");
        cache.set_enabled(false);
        put(&mut cache, 2, b"meanwhile");
        cache.clear();
        put(&mut cache, 3, b"later");
        let reservation = cache.reserve((INTERFACE, body(5)));
        cache.fill(reservation, rows("read"));
        assert_eq!(cache.bytes(), 0);
        cache.set_enabled(true);
        put_headers(&mut cache, 2, 0, "of a body that it does not have");
        put(&mut cache, 4, b"after");
        cache.set_enabled(true);
        assert_eq!(payload(&cache, 4).unwrap(), "after");
        assert_eq!(cache.bytes(), counted(&cache));
    }

    #[test]
    fn a_payload_that_comes_again_is_the_new_one() {
        let mut cache = BodyCache::new(1 << 20);
        put(&mut cache, 1, b"first");
        put_headers(&mut cache, 1, 0, "v");
        put(&mut cache, 1, b"second one");
        assert_eq!(payload(&cache, 1).unwrap(), "second one");
        assert_eq!(cache.get((INTERFACE, body(1)), 1).unwrap().1.len(), 1);
        assert_eq!(cache.bytes(), counted(&cache));
    }
}
