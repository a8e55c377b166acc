//! Reads dead letters, of which the state keeps only summaries because there may be very many.
//!
//! This is the only read that apply makes. It must give the same result on every replica, so a row that cannot be read
//! fails the store before anything more is written.

use super::StateStore;
use crate::error::StoreError;
use ordo_core::{DeadLetter, DeadLetterKey, DeadLetterStore, InterfaceId, Key, Row};

impl StateStore {
    /// A dead letter; `None` if it has been resolved.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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

/// For the machine thread, which asks only for dead letters that the state has. If one can't be read the store
/// [fails](StateStore::on_failure), and writes nothing any more.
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
        self.checked(required).ok()
    }
}
