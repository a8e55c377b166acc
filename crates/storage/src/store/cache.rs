//! Caches the bodies (payloads and headers) of recent messages, so that assigning a newly accepted message needs no
//! disk read.
//!
//! Most bodies are needed soon after ingest and never after delivery. The cache is therefore filled by apply and not by
//! reads, a deleted body is removed at once, and the oldest body is evicted first when the cache is full.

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

/// A cache of message payloads and headers, with a size limit in bytes and first-in, first-out eviction.
///
/// The hash map is never iterated, so its random order can't affect determinism.
pub(crate) struct BodyCache {
    bodies: HashMap<BodyKey, CachedBody>,
    /// The eviction queue: keys in insertion order, each with the entry's serial number. A removed body's key stays
    /// until it reaches the front, and the serial number distinguishes that stale key from a later body with the same
    /// key.
    order: VecDeque<(BodyKey, u64)>,
    serial: u64,
    bytes: usize,
    bytes_max: usize,
    is_on: bool,
}

struct CachedBody {
    serial: u64,
    payload: PayloadRow,
    /// The body's header rows, sorted by row number. Row 0 has the ingested headers, and row n has the changes made by
    /// stage n - 1.
    headers: Vec<(u8, Vec<Header>)>,
    bytes: usize,
}

impl CachedBody {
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
            ..Self::new(self.bytes_max)
        };
    }

    /// Prefetches the entries that `mutations` will remove into the CPU cache. With tens of thousands of entries, each
    /// access is a cache miss, and touching them in one tight loop lets the CPU overlap the misses.
    fn prefetch_deleted(&self, mutations: &[Mutation]) {
        let gone = mutations.iter().filter_map(|mutation| match mutation {
            Mutation::Delete(Key::Payload(id, at)) => self.bodies.get(&(*id, *at)),
            _ => None,
        });
        black_box(gone.fold(0, |read, cached| {
            read ^ cached.bytes ^ cached.payload.payload.len()
        }));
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
            Mutation::Delete(Key::Payload(id, at)) => self.remove((id, at)),
            Mutation::Delete(Key::Headers(id, at, row)) => {
                self.put_headers((id, at), row, Vec::new())
            }
            Mutation::Put(..)
            | Mutation::Delete(_)
            | Mutation::Forget { .. }
            | Mutation::ForgetBodies { .. }
            | Mutation::DeleteRange(..)
            | Mutation::Drop(_) => {}
        }
    }

    /// Returns a message's payload and merged headers, or `None` unless the body is cached with all requested header
    /// rows. Bit i of `header_rows` requests row i.
    pub(crate) fn get(&self, key: BodyKey, header_rows: u64) -> Option<(&PayloadRow, Vec<Header>)> {
        let cached = self.bodies.get(&key)?;
        if !cached.has(header_rows) {
            return None;
        }
        let wanted = cached.headers.iter();
        let wanted = wanted.filter(|(row, _)| header_rows & bit(*row) != 0);
        let headers = merge_headers(key.1.edits(), wanted.cloned());
        Some((&cached.payload, headers))
    }

    /// Returns true if the body is cached with all header rows in the bit set `header_rows`. Also prefetches the
    /// payload into the CPU cache, because the caller is about to send it.
    pub(crate) fn has(&self, key: BodyKey, header_rows: u64) -> bool {
        let cached = self.bodies.get(&key).inspect(|cached| cached.prefetch());
        cached.is_some_and(|cached| cached.has(header_rows))
    }

    fn put_payload(&mut self, key: BodyKey, new: &PayloadRow) {
        let length = new.payload.len();
        // Copy the payload, because the original is a slice of the log entry and would keep the whole entry in memory.
        let new = PayloadRow {
            row: new.row,
            payload: Bytes::copy_from_slice(&new.payload),
        };
        // When a payload is replaced, the entry keeps its headers and its position in the eviction queue.
        if let Some(cached) = self.bodies.get_mut(&key) {
            let bytes = cached.bytes - cached.payload.payload.len() + length;
            self.bytes = self.bytes - cached.bytes + bytes;
            cached.bytes = bytes;
            cached.payload = new;
        } else {
            self.serial += 1;
            let bytes = ENTRY_BYTES + length;
            self.bytes += bytes;
            self.order.push_back((key, self.serial));
            self.bodies.insert(
                key,
                CachedBody {
                    serial: self.serial,
                    payload: new,
                    headers: Vec::new(),
                    bytes,
                },
            );
        }
        self.shrink();
    }

    /// Sets one header row of a cached body, or removes the row if `headers` is empty. Does nothing if the body is not
    /// cached.
    fn put_headers(&mut self, key: BodyKey, row: u8, headers: Vec<Header>) {
        let Some(cached) = self.bodies.get_mut(&key) else {
            return;
        };
        let before = match cached.headers.iter().position(|(number, _)| *number == row) {
            Some(place) => header_bytes(&cached.headers.remove(place).1),
            None => 0,
        };
        let after = if headers.is_empty() {
            0
        } else {
            header_bytes(&headers)
        };
        if !headers.is_empty() {
            let place = cached.headers.partition_point(|(number, _)| *number < row);
            cached.headers.insert(place, (row, headers));
        }
        cached.bytes = cached.bytes - before + after;
        self.bytes = self.bytes - before + after;
        self.shrink();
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

fn header_bytes(headers: &[Header]) -> usize {
    headers
        .iter()
        .map(|header| size_of::<Header>() + header.name.len() + header.value.len())
        .sum()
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
        let one = |cached: &CachedBody| {
            ENTRY_BYTES
                + cached.payload.payload.len()
                + cached
                    .headers
                    .iter()
                    .map(|(_, h)| header_bytes(h))
                    .sum::<usize>()
        };
        cache.bodies.values().map(one).sum()
    }

    #[test]
    fn the_oldest_go_when_it_is_full() {
        let mut cache = BodyCache::new(3 * (ENTRY_BYTES + 10));
        for at in 1..=5 {
            put(&mut cache, at, b"0123456789");
        }
        let there: Vec<u64> = (1..=5)
            .filter(|at| payload(&cache, *at).is_some())
            .collect();
        assert_eq!(there, [3, 4, 5]);
        assert_eq!(cache.bytes(), counted(&cache));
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
