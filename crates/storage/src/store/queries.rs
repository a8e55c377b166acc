//! Reads the rows that answer queries: records, events, the search index, the watch log and the audit log.
//!
//! Apply writes these rows when the event happens and never reads them back. The history therefore grows on the disk
//! and not in memory, and a long query can run on another thread without delaying apply.

use super::engine::Cursor;
use super::{StateStore, keys};
use crate::error::StoreError;
use bytes::Bytes;
use ordo_core::{
    AuditRow, ClusterTime, DestinationNumber, EventRow, IndexKey, InterfaceId, Key, Record,
    ReplyRow, Row, Sequence, WatchRow,
};
use std::collections::{BTreeMap, BTreeSet};

/// What to look up in the search index of one interface.
#[derive(Clone, Debug)]
pub struct TermLookup {
    /// The interface.
    pub interface: InterfaceId,
    /// The parts of its index, in ascending order.
    pub hours: Vec<u32>,
    /// A message needs one of these.
    pub terms: Vec<IndexKey>,
    /// Only later sequences are wanted.
    pub after: Sequence,
}

impl StateStore {
    /// The record of a message that is finished for every destination; `None` if it is unfinished or forgotten.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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

    /// What an order that came in parts was finished with; `None` for other messages, and once its record is gone.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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

    /// A destination's last reply to a message that was not a plain acceptance.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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

    /// Unusual events in a message's life, in order.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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

    /// Messages of an interface that have a term, after a sequence and in order, at most `limit`. What was forgotten may
    /// be among them.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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
                        // What follows in this hour came later still.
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

    /// Like [`StateStore::messages_with`], for many interfaces and terms with one cursor. For each lookup it returns the
    /// first `limit` sequences, each with the lowest position of a term that it has. Once `limit` messages are found in all,
    /// the remaining lookups get no result.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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
                    // The ranges ascend, so a cursor that is not before this one is at its first row or beyond it.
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
                            // What follows in this range came later still.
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

    /// What the log decided about messages, in order: each row with its entry's index and the number of its first event
    /// there, from such a place on, at most `limit` rows.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn watched(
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

    /// The time after which every finished message has the terms of its outcomes; `None` if there is no such time yet.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn outcomes_indexed_after(&self) -> Result<Option<ClusterTime>, StoreError> {
        Ok(match self.get(&Key::OutcomesIndexedAfter)? {
            Some(Row::OutcomesIndexedAfter(time)) => Some(time),
            _ => None,
        })
    }

    /// The first log entry of which a watch still has everything.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn watched_from(&self) -> Result<u64, StoreError> {
        Ok(match self.get(&Key::WatchHours)? {
            Some(Row::Hours(hours)) => hours.first().map_or(0, |first| first.from.0),
            _ => 0,
        })
    }

    /// What operators did after the row of this number, in order, at most `limit` rows.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn audit_rows(&self, after: u64, limit: usize) -> Result<Vec<(u64, AuditRow)>, StoreError> {
        let from = Key::Audit(after.saturating_add(1));
        self.rows_from(&from, limit, |key, row| match (key, row) {
            (Key::Audit(number), Row::Audit(row)) => Some((number, *row)),
            _ => None,
        })
    }

    /// Rows from a key on, for as long as `take` takes them.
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

/// A key behind an interface's search index.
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
