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
        let keys = wanted.iter().flat_map(|&(interface, id)| {
            [StoredId::first_of(id.message_id), id].map(|id| Key::StoredId(interface, id))
        });
        let rows = self.get_many(keys)?;
        let uses = wanted.iter().zip(rows.as_chunks().0);
        let uses =
            uses.map(|((_, id), [first, exact])| IdUses::of(*id, first.as_ref(), exact.as_ref()));
        Ok(uses.collect())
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
