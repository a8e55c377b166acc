//! Reads dead letters from the store. The in-memory state keeps only summaries, because there may be very many dead
//! letters.
//!
//! This is the only read from the store that apply makes. The result must be the same on every replica, so an
//! unreadable row fails the store before anything else is written.

use super::StateStore;
use crate::error::StoreError;
use ordo_core::{DeadLetter, DeadLetterKey, DeadLetterStore, InterfaceId, Key, Row};

impl StateStore {
    /// Reads a dead letter. Returns `None` if the dead letter has been resolved.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn stored_dead_letter(
        &self,
        interface: InterfaceId,
        key: DeadLetterKey,
    ) -> Result<Option<DeadLetter>, StoreError> {
        Ok(match self.get(&Key::DeadLetter(interface, key))? {
            Some(Row::DeadLetter(dead_letter)) => Some(*dead_letter),
            _ => None,
        })
    }
}

/// Lets apply read dead letters. Apply requests only dead letters that exist in the state, so a missing or unreadable
/// row [fails](StateStore::on_failure) the store, which then refuses all writes.
impl DeadLetterStore for StateStore {
    fn dead_letter(&self, interface: InterfaceId, key: DeadLetterKey) -> Option<DeadLetter> {
        let required = || {
            self.stored_dead_letter(interface, key)?.ok_or_else(|| {
                let what = format!(
                    "dead letter {} of interface {interface} is missing",
                    key.sequence
                );
                self.inner.backend.damage(what)
            })
        };
        self.run_checked(required).ok()
    }
}
