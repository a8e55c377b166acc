//! Reads the records or payloads of many messages of one interface, for queries that can't use an index.
//!
//! These reads do not delay apply, because they lock the write buffer for only one row at a time and bypass the body
//! cache.

use super::{StateStore, keys, rows};
use crate::error::StoreError;
use ordo_core::{BodyId, InterfaceId, Key, Record, Row, Sequence};

/// The minimum number of nearby rows for which a cursor is faster than separate point lookups.
const ROWS_FOR_CURSOR: usize = 32;
/// The maximum average distance, in sequences, at which the requested rows are dense enough to be read with a cursor.
const SEQUENCES_PER_ROW: u64 = 8;
/// The minimum number of payloads for which a read bypasses the engine's block cache.
const PAYLOADS_FOR_BULK: usize = 512;

impl StateStore {
    /// Returns the records of the given sequences, in ascending order. Sequences without a record are omitted.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn records(
        &self,
        interface: InterfaceId,
        sequences: &[Sequence],
    ) -> Result<Vec<(Sequence, Record)>, StoreError> {
        let wanted = sequences.iter().map(|at| ((*at, 0), *at)).collect();
        let key_of = |at: Sequence| Key::Record(interface, at);
        let mut records = Vec::with_capacity(sequences.len());
        self.each_value(wanted, false, key_of, |at, key, value| {
            if let Row::Record(record) = self.decode(key, &value)?.1 {
                records.push((at, *record));
            }
            Ok(())
        })?;
        Ok(records)
    }

    /// Calls `see` for each of `bodies` whose payload is still stored, with the body's position in `bodies` and the
    /// payload. The order of the calls is unspecified.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn each_payload(
        &self,
        interface: InterfaceId,
        bodies: &[BodyId],
        mut see: impl FnMut(usize, &[u8]),
    ) -> Result<(), StoreError> {
        let is_bulk = bodies.len() >= PAYLOADS_FOR_BULK;
        let mut unseen: Vec<_> = bodies.iter().map(|body| Some(body.payload_ids())).collect();
        for choice in 0..2 {
            let wanted = unseen.iter().zip(0..).filter_map(|(ids, position)| {
                let id = (*ids)?[choice];
                Some(((id.origin(), id.edits()), (id, position)))
            });
            let key_of = |(id, _)| Key::Payload(interface, id);
            self.each_value(
                wanted.collect(),
                is_bulk,
                key_of,
                |(_, position), _, value| {
                    unseen[position] = None;
                    see(position, &rows::payload_of(value).payload);
                    Ok(())
                },
            )?;
        }
        Ok(())
    }

    /// Reads rows of one kind in key order, and calls `see` with the item, key and value of each row that exists. Each
    /// element of `wanted` pairs a sort key (sequence and edit number) with an item, from which `key_of` builds the
    /// row's key.
    fn each_value<T: Copy>(
        &self,
        mut wanted: Vec<((Sequence, u16), T)>,
        is_bulk: bool,
        key_of: impl Fn(T) -> Key,
        mut see: impl FnMut(T, &[u8], Vec<u8>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        wanted.sort_unstable_by_key(|(order, _)| *order);
        // Judge how dense the requested sequences are by the interquartile range, because copies use their origin's
        // body, whose sequence may be a far outlier.
        let sequence_at = |quarter: usize| wanted[wanted.len() * quarter / 4].0.0.0;
        let is_close = wanted.len() >= ROWS_FOR_CURSOR
            && sequence_at(3) - sequence_at(1) <= wanted.len() as u64 / 2 * SEQUENCES_PER_ROW;
        self.read(|engine| {
            let mut getter = is_close.then(|| engine.getter(is_bulk));
            let mut key = Vec::with_capacity(48);
            for (_, item) in wanted {
                keys::encode(&key_of(item), &mut key);
                let value = match &mut getter {
                    Some(get) => get(&key)?,
                    None => engine.get(&key)?,
                };
                if let Some(value) = value {
                    see(item, &key, value)?;
                }
            }
            Ok(())
        })
    }
}
