//! Reads the ids that the store knows for deduplication.

use super::engine::Cursor;
use super::{StateStore, keys};
use crate::error::StoreError;
use ordo_core::{InterfaceId, Key, MessageId, Row, Sequence, StoredId};
use std::collections::BTreeSet;

impl StateStore {
    /// The sequence of each of these messages that has a row, by one point read for each.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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

    /// The messages that came under an id, with any contents. They are few, since an id can be used again only after a
    /// whole window of other messages, or a discard.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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

    /// Passes an interface's ids to `see` in ascending order, starting at `from`, until that returns false.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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
