//! Reads the rows that answer queries: records, events, the search index, the watch log and the audit log.
//!
//! Apply writes these rows and never reads them back. The history therefore grows on the disk and not in memory, and a
//! long query can run on another thread without delaying apply.

use super::engine::EngineCursor;
use super::{StateStore, keys};
use crate::error::StoreError;
use bytes::Bytes;
use ordo_core::{
    AuditRow, ClusterTime, DestinationNumber, EventRow, IndexKey, InterfaceId, Key, Record,
    ReplyRow, Row, Sequence, WatchRow,
};
use std::collections::{BTreeMap, BTreeSet};

/// A lookup of several terms in the search index of one interface.
#[derive(Clone, Debug)]
pub struct TermLookup {
    /// The interface whose index is searched.
    pub interface: InterfaceId,
    /// The hours to search, in ascending order. The index is partitioned by hour.
    pub hours: Vec<u32>,
    /// The search terms. A message matches if it has at least one of them.
    pub terms: Vec<IndexKey>,
    /// Only messages with a sequence above this value match.
    pub after: Sequence,
}

impl StateStore {
    /// Returns the record of a message that every destination has passed, or `None` if the message is unfinished or the
    /// record has expired.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn record(
        &self,
        interface: InterfaceId,
        sequence: Sequence,
    ) -> Result<Option<Record>, StoreError> {
        Ok(match self.get(&Key::Record(interface, sequence))? {
            Some(Row::Record(record)) => Some(*record),
            _ => None,
        })
    }

    /// Returns the fingerprint that was stored when a multipart order was finished. The leader compares later calls
    /// about the order with it. Returns `None` for other messages, and once the message's record has expired.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn fingerprint(
        &self,
        interface: InterfaceId,
        sequence: Sequence,
    ) -> Result<Option<Bytes>, StoreError> {
        Ok(match self.get(&Key::Fingerprint(interface, sequence))? {
            Some(Row::Fingerprint(fingerprint)) => Some(fingerprint),
            _ => None,
        })
    }

    /// Returns the last reply, other than a plain acceptance, that a destination's receiver gave to a message.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn reply(
        &self,
        interface: InterfaceId,
        sequence: Sequence,
        destination: DestinationNumber,
    ) -> Result<Option<ReplyRow>, StoreError> {
        Ok(
            match self.get(&Key::Reply(interface, sequence, destination))? {
                Some(Row::Reply(reply)) => Some(reply),
                _ => None,
            },
        )
    }

    /// Returns the history events of a message, oldest first. Only unusual events are recorded.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn events(
        &self,
        interface: InterfaceId,
        sequence: Sequence,
    ) -> Result<Vec<EventRow>, StoreError> {
        let (first, end) = keys::sequence_range(keys::EVENT, interface, sequence, sequence);
        self.read(|engine| {
            let mut cursor = engine.cursor();
            let mut events = Vec::new();
            cursor.end_before(end);
            cursor.seek(&first);
            while let Some((key, value)) = cursor.item() {
                if let Row::Event(event) = self.decode(key, value)?.1 {
                    events.push(event);
                }
                cursor.next();
            }
            cursor.status()?;
            Ok(events)
        })
    }

    /// Returns the first `limit` sequences above `after` that the interface's search index lists under `term`, in
    /// ascending order. The result may include messages whose records have expired.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn messages_with(
        &self,
        interface: InterfaceId,
        term: IndexKey,
        after: Sequence,
        limit: usize,
    ) -> Result<Vec<Sequence>, StoreError> {
        let Some(Row::Hours(hours)) = self.get(&Key::TermHours(interface))? else {
            return Ok(Vec::new());
        };
        self.read(|engine| {
            let mut found = BTreeSet::new();
            let mut cursor = engine.cursor();
            let mut from = Vec::with_capacity(48);
            cursor.end_before(end_of_terms(interface));
            for hour in hours {
                let first = Key::Term(interface, hour.hour, term, after.next());
                keys::encode(&first, &mut from);
                let prefix = from.len() - size_of::<u64>();
                cursor.seek(&from);
                while let Some((key, value)) = cursor.item()
                    && key.starts_with(&from[..prefix])
                {
                    if let Key::Term(.., sequence) = self.decode(key, value)?.0 {
                        found.insert(sequence);
                        // The result is full and this sequence is too high to be included. The remaining sequences in
                        // this hour's part of the index are even higher.
                        if found.len() > limit && found.pop_last() == Some(sequence) {
                            break;
                        }
                    }
                    cursor.next();
                }
            }
            cursor.status()?;
            Ok(found.into_iter().collect())
        })
    }

    /// Like [`StateStore::messages_with`], but for many interfaces and terms with one cursor.
    ///
    /// Returns one map per lookup, from each of the first `limit` matching sequences to the position in `terms` of the
    /// first term that matches. Once `limit` messages have been found in total, the remaining lookups are skipped and
    /// get no map.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn messages_with_any(
        &self,
        lookups: &[TermLookup],
        limit: usize,
    ) -> Result<Vec<BTreeMap<Sequence, usize>>, StoreError> {
        self.read(|engine| {
            let mut results = Vec::new();
            let mut total = 0;
            let mut cursor = engine.cursor();
            let mut from = Vec::with_capacity(48);
            for lookup in lookups {
                cursor.end_before(end_of_terms(lookup.interface));
                let mut terms: Vec<_> = lookup.terms.iter().copied().zip(0..).collect();
                terms.sort_unstable();
                let mut found = BTreeMap::new();
                let mut is_placed = false;
                let ranges = lookup
                    .hours
                    .iter()
                    .flat_map(|hour| terms.iter().map(move |term| (*hour, *term)));
                for (hour, (term, position)) in ranges {
                    keys::encode(
                        &Key::Term(lookup.interface, hour, term, lookup.after.next()),
                        &mut from,
                    );
                    // The key ranges are visited in ascending order, so the seek can be skipped if the cursor is
                    // already at or beyond `from`.
                    if !is_placed || cursor.item().is_some_and(|(key, _)| key < from.as_slice()) {
                        cursor.seek(&from);
                        is_placed = true;
                    }
                    let prefix = &from[..from.len() - size_of::<u64>()];
                    while let Some((key, value)) = cursor.item()
                        && key.starts_with(prefix)
                    {
                        if let Key::Term(.., sequence) = self.decode(key, value)?.0 {
                            let lowest = found.entry(sequence).or_insert(position);
                            *lowest = usize::min(*lowest, position);
                            // The result is full and this sequence is too high to be included. The remaining sequences
                            // for this hour and term are even higher.
                            if found.len() > limit
                                && found.pop_last().is_some_and(|(last, _)| last == sequence)
                            {
                                break;
                            }
                        }
                        cursor.next();
                    }
                    cursor.status()?;
                }
                total += found.len();
                results.push(found);
                if total >= limit {
                    break;
                }
            }
            Ok(results)
        })
    }

    /// Returns up to `limit` rows of the watch log, which records the message events that each log entry caused,
    /// starting at the position `(index, event)`. Each row comes with its log index and the number of the row's first
    /// event within that entry.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn watch_rows(
        &self,
        (index, event): (u64, u32),
        limit: usize,
    ) -> Result<Vec<(u64, u32, WatchRow)>, StoreError> {
        self.rows_from(&Key::Watch(index, event), limit, |key, row| {
            match (key, row) {
                (Key::Watch(index, first), Row::Watch(row)) => Some((index, first, row)),
                _ => None,
            }
        })
    }

    /// Returns the cluster time after which the outcome of every finished message is in the search index, or `None` if
    /// outcomes are not indexed yet.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn outcomes_indexed_after(&self) -> Result<Option<ClusterTime>, StoreError> {
        Ok(match self.get(&Key::OutcomesIndexedAfter)? {
            Some(Row::OutcomesIndexedAfter(time)) => Some(time),
            _ => None,
        })
    }

    /// Returns the log index from which the watch log is still complete. Events of earlier entries may have expired.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn first_watch_index(&self) -> Result<u64, StoreError> {
        Ok(match self.get(&Key::WatchHours)? {
            Some(Row::Hours(hours)) => hours.first().map_or(0, |first| first.from.0),
            _ => 0,
        })
    }

    /// Returns up to `limit` audit log rows with numbers above `after`, in order and each with its number.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn audit_rows(&self, after: u64, limit: usize) -> Result<Vec<(u64, AuditRow)>, StoreError> {
        let from = Key::Audit(after.saturating_add(1));
        self.rows_from(&from, limit, |key, row| match (key, row) {
            (Key::Audit(number), Row::Audit(row)) => Some((number, *row)),
            _ => None,
        })
    }

    /// Reads up to `limit` rows in key order starting at `from`, and maps each with `take`. Stops at the first row for
    /// which `take` returns `None`.
    fn rows_from<T>(
        &self,
        from: &Key,
        limit: usize,
        take: impl Fn(Key, Row) -> Option<T>,
    ) -> Result<Vec<T>, StoreError> {
        let mut first = Vec::with_capacity(48);
        keys::encode(from, &mut first);
        self.read(|engine| {
            let mut taken = Vec::new();
            let mut cursor = engine.cursor();
            cursor.seek(&first);
            while let Some((key, value)) = cursor.item()
                && taken.len() < limit
            {
                let (key, row) = self.decode(key, value)?;
                let Some(row) = take(key, row) else {
                    break;
                };
                taken.push(row);
                cursor.next();
            }
            cursor.status()?;
            Ok(taken)
        })
    }
}

/// Returns an exclusive upper bound for the keys of an interface's search index.
fn end_of_terms(interface: InterfaceId) -> Vec<u8> {
    let last = Key::Term(
        interface,
        u32::MAX,
        IndexKey([u8::MAX; 16]),
        Sequence(u64::MAX),
    );
    let mut end = Vec::with_capacity(48);
    keys::encode(&last, &mut end);
    end
}
