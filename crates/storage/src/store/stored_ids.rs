//! Reads the message ids that are stored on disk for deduplication.

use super::engine::EngineCursor;
use super::{StateStore, keys};
use crate::error::StoreError;
use ordo_core::{IdUses, InterfaceId, Key, MessageId, Sequence, StoredId};
use std::collections::BTreeSet;

impl StateStore {
    /// Looks up each message in `wanted` with two point reads, and returns the results in the same order.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn id_uses(&self, wanted: &[(InterfaceId, StoredId)]) -> Result<Vec<IdUses>, StoreError> {
        let encode = |interface: InterfaceId, id: StoredId| {
            let mut key = Vec::with_capacity(48);
            keys::encode(&Key::StoredId(interface, id), &mut key);
            key
        };
        let keys: Vec<_> = wanted
            .iter()
            .flat_map(|&(interface, id)| {
                [StoredId::first_of(id.message_id), id].map(|id| encode(interface, id))
            })
            .collect();
        self.read(|engine| {
            let values = engine.get_many(&keys)?;
            let row = |at: usize| {
                let value = values[at].as_ref();
                let decoded = value.map(|value| self.decode(&keys[at], value).map(|(_, row)| row));
                decoded.transpose()
            };
            let uses = wanted.iter().enumerate().map(|(at, (_, id))| {
                let first = row(2 * at)?;
                Ok(IdUses::of(*id, first.as_ref(), row(2 * at + 1)?.as_ref()))
            });
            uses.collect()
        })
    }

    /// Returns the sequences of all messages that were ingested under `message_id`, whatever their contents. There are
    /// few, because an id can be reused only after a whole deduplication window of other messages, or after a discard.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn uses_of_id(
        &self,
        interface: InterfaceId,
        message_id: MessageId,
    ) -> Result<BTreeSet<Sequence>, StoreError> {
        let mut uses = BTreeSet::new();
        self.each_stored_id(
            interface,
            StoredId::first_of(message_id),
            &mut |id, sequence| id.message_id == message_id && uses.insert(sequence),
        )?;
        Ok(uses)
    }

    /// Calls `see` with each of an interface's stored message ids and the id's sequence, in ascending order of id
    /// starting at `from`, until `see` returns false.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn each_stored_id(
        &self,
        interface: InterfaceId,
        from: StoredId,
        see: &mut dyn FnMut(StoredId, Sequence) -> bool,
    ) -> Result<(), StoreError> {
        let (mut first, end) = keys::interface_range(keys::STORED_ID, interface);
        keys::encode(&Key::StoredId(interface, from), &mut first);
        self.read(|engine| {
            let mut cursor = engine.scan_before(&end);
            cursor.seek(&first);
            while let Some((key, value)) = cursor.item()
                && let (Key::StoredId(_, id), row) = self.decode(key, value)?
                && let Some(sequence) = row.stored_sequence()
                && see(id, sequence)
            {
                cursor.next();
            }
            cursor.status()
        })
    }
}
