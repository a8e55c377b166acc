//! Removed destinations that keep their numbers, from feature level 8 on.
//!
//! Messages and dead letters name destinations by number. So a removed destination leaves a *placeholder* without a name,
//! whose checkpoint follows the watermark. For example, removing `b` from `a, b, c` and adding `d` gives `a, -, c, d`.
//! The placeholders go when a drained interface is renumbered: to reorder its destinations, or because no number is left.

use super::{Destination, Interface, Slot, Status, destination_number};
use crate::config::{DestinationConfig, InterfaceConfig};
use crate::ids::{DestinationNumber, DestinationSet, Sequence};
use crate::level::FeatureLevel;
use crate::limits::DESTINATIONS_MAX;

/// The `since` of a placeholder: no message is for it.
const NEVER: Sequence = Sequence(u64::MAX);

impl DestinationConfig {
    /// True for the placeholder of a removed destination.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.name.is_empty()
    }
}

impl InterfaceConfig {
    /// Adds to the next configuration the placeholders with which every destination keeps its number, if that is possible.
    #[must_use]
    pub fn with_placeholders(&self, config: &Self, level: FeatureLevel) -> Option<Self> {
        if level < FeatureLevel::V8 {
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

    /// Its destinations without the placeholders.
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
    /// Its destinations with their numbers, without the placeholders.
    pub fn numbered_destinations(&self) -> impl Iterator<Item = (DestinationNumber, &Destination)> {
        let all = self.destinations.iter().enumerate();
        all.filter(|(_, destination)| !destination.is_removed())
            .map(|(index, destination)| (destination_number(index), destination))
    }

    /// The set of the destinations that it has.
    #[must_use]
    pub fn all_destinations(&self) -> DestinationSet {
        self.numbered_destinations()
            .map(|(number, _)| number)
            .collect()
    }

    /// The destinations that it has, and that a configuration lacks.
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

    /// True for a released message that nobody gets, because its destinations were removed while it waited for them.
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

    /// True for a message that is ready, and was routed only to destinations that have been removed since.
    /// A copy that an operator made for those destinations is dropped with them instead.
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
