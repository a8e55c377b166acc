//! Reads the records or payloads of many messages of one interface, for a query that has no index.
//!
//! The write buffer is locked for one row at a time, and the cache of bodies is not used, so apply does not wait.

use super::{StateStore, keys, rows};
use crate::error::StoreError;
use ordo_core::{BodyId, InterfaceId, Key, Record, Row, Sequence};

/// Rows from which on a cursor is faster than a lookup of each, if they are close to each other.
const ROWS_FOR_CURSOR: usize = 32;
/// Sequences for each row up to which rows count as close.
const SEQUENCES_PER_ROW: u64 = 8;
/// Payloads from which on they are read past the engine's cache.
const PAYLOADS_FOR_BULK: usize = 512;

impl StateStore {
    /// The records of those of these sequences that have one, in ascending order.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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

    /// Lets `see` see each of these payloads that is stored, with its position among them, in any order.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn each_payload(
        &self,
        interface: InterfaceId,
        bodies: &[BodyId],
        mut see: impl FnMut(usize, &[u8]),
    ) -> Result<(), StoreError> {
        let order = bodies.iter().map(|body| (body.origin(), body.edits()));
        let key_of = |position: usize| Key::Payload(interface, bodies[position]);
        let is_bulk = bodies.len() >= PAYLOADS_FOR_BULK;
        let wanted = order.zip(0..).collect();
        self.each_value(wanted, is_bulk, key_of, |position, _, value| {
            see(position, &rows::payload_of(value).payload);
            Ok(())
        })
    }

    /// Reads rows of one kind, each of which comes with the sequence and the edit in its key.
    fn each_value<T: Copy>(
        &self,
        mut wanted: Vec<((Sequence, u16), T)>,
        is_bulk: bool,
        key_of: impl Fn(T) -> Key,
        mut see: impl FnMut(T, &[u8], Vec<u8>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        wanted.sort_unstable_by_key(|(order, _)| *order);
        // The middle half, since a few copies have bodies that are far away.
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
