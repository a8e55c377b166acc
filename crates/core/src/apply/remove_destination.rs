//! The removal of destinations together with what they have not received.

use super::InterfaceContext;
use crate::config::InterfaceConfig;
use crate::interface::destination_number;
use crate::limits::FORGOTTEN_AT_ONCE;
use crate::reply::Refusal;

impl InterfaceContext<'_> {
    /// Refuses a configuration unless the interface is drained for the destinations that it keeps: their numbers may
    /// change, and messages and dead letters name them by number.
    pub(super) fn check_drained_but_for_removed(
        &self,
        config: &InterfaceConfig,
    ) -> Result<(), Refusal> {
        let interface = &*self.interface;
        let mut slowest = interface.watermark;
        let mut dead_letters = interface.dead_letters.len() as u64;
        for (number, there) in interface.destinations.iter().enumerate() {
            let number = destination_number(number);
            match config.destination_number(interface.destination_name(number)) {
                Some(_) => slowest = slowest.min(there.reported_through()),
                None => dead_letters -= interface.dead_letters.of_destination(number),
            }
        }
        let undelivered = interface.last_sequence.0 - slowest.0 + interface.orders.len() as u64;
        match undelivered + dead_letters {
            0 => Ok(()),
            _ => Err(Refusal::NotDrained {
                change: "apart from what is discarded, removing destinations".to_owned(),
                undelivered,
                dead_letters,
            }),
        }
    }

    /// Discards as many dead letters as one command may, all of which belong to destinations that are being removed.
    /// Returns the number of those that are left.
    pub(super) fn discard_letters_of_removed(&mut self) -> Result<u64, Refusal> {
        let letters = self.interface.dead_letters.iter().take(FORGOTTEN_AT_ONCE);
        for at in letters.map(|letter| letter.at()).collect::<Vec<_>>() {
            let letter = self.letter(at)?;
            let held = self.interface.held_key_of(at, &letter).cloned();
            self.discard_one(at, &letter);
            if let Some(key) = held {
                self.end_empty_hold(at.destination, key);
            }
        }
        Ok(self.interface.dead_letters.len() as u64)
    }
}
