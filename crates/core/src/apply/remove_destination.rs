//! Discards the dead letters of destinations that an update removes.
//!
//! There may be more dead letters than one log entry can handle (guarantee 15). Each command therefore discards one
//! batch, and the caller repeats the command. The configuration changes only when no such dead letter is left.

use super::InterfaceContext;
use crate::ids::DestinationSet;
use crate::limits::FORGOTTEN_AT_ONCE;
use crate::reply::Refusal;

impl InterfaceContext<'_> {
    /// Discards up to `FORGOTTEN_AT_ONCE` dead letters of the `removed` destinations. Returns how many of their dead
    /// letters remain.
    pub(super) fn discard_dead_letters_of(
        &mut self,
        removed: DestinationSet,
    ) -> Result<u64, Refusal> {
        let count = FORGOTTEN_AT_ONCE.min(self.interface.dead_letters_at(removed) as usize);
        let dead_letters = self.interface.dead_letters.iter();
        for at in dead_letters
            .map(|dead_letter| dead_letter.at())
            .filter(|at| {
                at.destination
                    .is_some_and(|number| removed.contains(number))
            })
            .take(count)
            .collect::<Vec<_>>()
        {
            let dead_letter = self.dead_letter(at)?;
            let held = self.interface.held_key_of(at, &dead_letter).cloned();
            self.discard_one(at, &dead_letter);
            if let Some(key) = held {
                self.end_empty_hold(at.destination, key);
            }
        }
        Ok(self.interface.dead_letters_at(removed))
    }
}
