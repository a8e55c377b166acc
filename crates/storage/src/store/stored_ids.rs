//! Reads the message ids that are stored on disk for deduplication.

use super::engine::EngineCursor;
use super::{StateStore, keys};
use crate::error::StoreError;
use ordo_core::{InterfaceId, Key, MessageId, Row, Sequence, StoredId};
use std::collections::BTreeSet;

impl StateStore {
    /// Looks up each message id in `wanted` with a point read. Returns the sequences in the same order, with `None` for
    /// an id that is not stored.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn stored_sequences(
        &self,
        wanted: &[(InterfaceId, StoredId)],
    ) -> Result<Vec<Option<Sequence>>, StoreError> {
        let encode = |(interface, id): &(InterfaceId, StoredId)| {
            let mut key = Vec::with_capacity(48);
            keys::encode(&Key::StoredId(*interface, *id), &mut key);
            key
        };
        let keys: Vec<_> = wanted.iter().map(encode).collect();
        self.read(|engine| {
            let sequences = keys
                .iter()
                .zip(engine.get_many(&keys)?)
                .map(|(key, value)| {
                    Ok(
                        match value.map(|value| self.decode(key, &value)).transpose()? {
                            Some((_, Row::StoredId(sequence))) => Some(sequence),
                            _ => None,
                        },
                    )
                });
            sequences.collect()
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
                && let (Key::StoredId(_, id), Row::StoredId(sequence)) = self.decode(key, value)?
                && see(id, sequence)
            {
                cursor.next();
            }
            cursor.status()
        })
    }
}
