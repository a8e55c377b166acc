//! Placeholders for removed destinations, from feature level 8 on.
//!
//! Messages and dead letters refer to destinations by number. A removed destination therefore leaves a nameless
//! *placeholder*, whose checkpoint follows the watermark. For example, removing `b` from `a, b, c` and adding `d` gives
//! `a, -, c, d`. The placeholders are dropped when a drained interface is renumbered, either to reorder its
//! destinations or because no number is free.

use super::{Destination, Interface, Slot, Status, destination_number};
use crate::config::{DestinationConfig, InterfaceConfig};
use crate::ids::{DestinationNumber, DestinationSet, Sequence};
use crate::level::FeatureLevel;
use crate::limits::DESTINATIONS_MAX;

/// The value of `since` that marks the placeholder of a removed destination. No sequence is above this value, so no
/// message goes to the placeholder.
const NEVER: Sequence = Sequence(u64::MAX);

impl DestinationConfig {
    /// True for the placeholder of a removed destination.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.name.is_empty()
    }
}

impl InterfaceConfig {
    /// Returns `config` with a placeholder for each removed destination, so that all other destinations keep their
    /// current numbers. `None` below feature level 8, or if the destinations are reordered or no number is free.
    #[must_use]
    pub fn with_placeholders(&self, config: &Self, level: FeatureLevel) -> Option<Self> {
        if level < FeatureLevel::DESTINATION_PLACEHOLDERS {
            return None;
        }
        let mut wanted = config.destinations.iter().cloned();
        let mut destinations = Vec::new();
        for old in &self.destinations {
            destinations.push(match config.destination_number(&old.name) {
                Some(_) => wanted.next().filter(|new| new.name == old.name)?,
                None => DestinationConfig::named(""),
            });
        }
        destinations.extend(wanted);
        (destinations.len() <= DESTINATIONS_MAX).then(|| Self {
            destinations,
            ..config.clone()
        })
    }

    /// Iterates over the configured destinations, skipping the placeholders of removed ones.
    pub fn named_destinations(&self) -> impl Iterator<Item = &DestinationConfig> {
        self.destinations
            .iter()
            .filter(|destination| !destination.is_removed())
    }
}

impl Destination {
    /// True for the placeholder of a removed destination.
    #[must_use]
    #[inline]
    pub fn is_removed(&self) -> bool {
        self.since == NEVER
    }

    pub(super) fn into_placeholder(mut self, removed: &Self) -> Self {
        self.last_acknowledged = if removed.is_removed() {
            removed.last_acknowledged
        } else {
            removed.checkpoint
        };
        self.change_details(|details| details.since = NEVER);
        self
    }
}

impl Interface {
    /// Iterates over the destinations with their numbers, skipping the placeholders of removed ones.
    pub fn numbered_destinations(&self) -> impl Iterator<Item = (DestinationNumber, &Destination)> {
        let all = self.destinations.iter().enumerate();
        all.filter(|(_, destination)| !destination.is_removed())
            .map(|(index, destination)| (destination_number(index), destination))
    }

    /// Returns the set of the interface's destinations, excluding the placeholders of removed ones.
    #[must_use]
    pub fn all_destinations(&self) -> DestinationSet {
        self.numbered_destinations()
            .map(|(number, _)| number)
            .collect()
    }

    /// Returns the current destinations that an update to `config` would remove.
    pub(crate) fn removed_by(&self, config: &InterfaceConfig) -> DestinationSet {
        let numbers = self.all_destinations().numbers();
        numbers
            .filter(|number| {
                config
                    .destination_number(self.destination_name(*number))
                    .is_none()
            })
            .collect()
    }

    /// The number of dead letters of these destinations.
    pub(crate) fn dead_letters_at(&self, destinations: DestinationSet) -> u64 {
        destinations
            .numbers()
            .map(|number| self.dead_letters.of_destination(number))
            .sum()
    }

    /// Returns true if a released message reaches no destination, because all its destinations were removed before they
    /// received it.
    pub(crate) fn is_dropped(&self, sequence: Sequence, slot: &Slot) -> bool {
        let mut has_lost_one = false;
        for (index, destination) in self.destinations.iter().enumerate() {
            if slot.destinations.contains(destination_number(index)) {
                if destination.since < sequence
                    || destination.is_removed() && sequence <= destination.last_acknowledged
                {
                    return false;
                }
                has_lost_one |= destination.is_removed();
            }
        }
        has_lost_one && slot.status == Status::Ready && sequence <= self.watermark
    }

    /// Returns true if a READY message was routed only to destinations that have since been removed. Such a message
    /// fails at its release. The result is false for a copy that an operator made for those destinations, which is
    /// dropped instead.
    #[inline]
    pub(crate) fn is_stranded(&self, slot: &Slot) -> bool {
        let is_removed = |number: DestinationNumber| {
            self.destinations
                .get(usize::from(number.0))
                .is_some_and(Destination::is_removed)
        };
        slot.status == Status::Ready
            && ![DestinationSet::ALL, DestinationSet::NONE].contains(&slot.destinations)
            && slot.destinations.numbers().all(is_removed)
            && slot.only_for().is_none()
            && slot
                .redrive_of()
                .is_none_or(|key| key.destination.is_none())
            && slot
                .details
                .as_ref()
                .is_none_or(|details| details.resend_of.is_none())
    }
}
