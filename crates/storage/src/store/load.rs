//! Reads the rows that make up the in-memory state, in key order.
//!
//! Message bodies and the rows that only queries read can be far larger than the rest, and stay on the disk. Keys begin
//! with their kind, so the cursor seeks past those rows without reading them.

use super::codec;
use super::engine::EngineCursor;
use super::keys;
use crate::error::StoreError;
use ordo_core::{InterfaceId, Key, Row, Sequence};
use std::collections::BTreeMap;

/// An iterator over the stored rows that are loaded into the in-memory state.
///
/// The iterator skips the rows that stay on disk, which can far outnumber the rest: payloads, headers, events, the
/// search index, and the records of messages that are too old for deduplication.
pub(crate) struct StateRows<'a> {
    cursor: Box<dyn EngineCursor + 'a>,
    directory: String,
    /// For each interface, the sequence of the oldest finished message that is still remembered for deduplication.
    /// Older records are not loaded.
    known_from: BTreeMap<InterfaceId, Sequence>,
    damage: Option<String>,
    done: bool,
}

impl<'a> StateRows<'a> {
    pub(crate) fn new(mut cursor: Box<dyn EngineCursor + 'a>, directory: String) -> Self {
        cursor.seek(keys::STATE_FROM);
        Self {
            cursor,
            directory,
            known_from: BTreeMap::new(),
            damage: None,
            done: false,
        }
    }

    /// Returns an error if the iteration stopped early because a row could not be read or decoded.
    pub(crate) fn finish(self) -> Result<(), StoreError> {
        match self.damage {
            Some(what) => Err(StoreError::Damage {
                directory: self.directory,
                what,
            }),
            None => self.cursor.status(),
        }
    }

    /// Returns the key to seek to if the row at `key` is not loaded into memory, or `None` if the row must be read.
    fn skip_target(&self, key: &[u8]) -> Option<Vec<u8>> {
        match *key.first()? {
            keys::PAYLOAD | keys::ORDER_PART | keys::HEADERS => Some(vec![keys::RECORD]),
            keys::RECORD => {
                let (id, sequence) = keys::sequence_of(key)?;
                let known_from = *self.known_from.get(&id)?;
                (sequence < known_from)
                    .then(|| keys::sequence_range(keys::RECORD, id, known_from, known_from).0)
            }
            keys::EVENT
            | keys::FINGERPRINT
            | keys::TERM
            | keys::KEPT_HEADERS
            | keys::STORED_ID
            | keys::WATCH
            | keys::AUDIT => Some(keys::STATE_TO.to_vec()),
            _ => None,
        }
    }
}

impl Iterator for StateRows<'_> {
    type Item = (Key, Row);

    fn next(&mut self) -> Option<(Key, Row)> {
        while !self.done {
            let Some((key, value)) = self.cursor.item() else {
                break;
            };
            if let Some(to) = self.skip_target(key) {
                self.cursor.seek(&to);
                continue;
            }
            match codec::decode(key, value) {
                Ok((key, row)) => {
                    if let (Key::Counters(id), Row::Counters(counters)) = (&key, &row) {
                        self.known_from.insert(*id, counters.known_from);
                    }
                    self.cursor.next();
                    return Some((key, row));
                }
                Err(what) => self.damage = Some(what),
            }
            break;
        }
        self.done = true;
        None
    }
}
