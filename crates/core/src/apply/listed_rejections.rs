//! The list of final rejections that feature level 9 keeps for an operator, as decided by `breaker/rejections.rs`.
//!
//! Level 10 adds nothing to the list. A rejection that was listed before leaves it when its message is sent again,
//! corrected or dismissed.

use super::{CommandContext, InterfaceContext};
use crate::breaker::{DependencyId, ListingChange, TriedMessage};
use crate::ids::{DeadLetterKey, DestinationSet, Sequence};
use crate::interface::{ListedRejection, RejectionAlarm, RejectionPlace};
use crate::mutation::{Key, Row};
use std::collections::btree_map::Entry;

impl CommandContext<'_> {
    /// Applies the queued changes to the lists of final rejections. This runs at the end of the entry, because the
    /// changes can affect any interface, while a command can change only its own.
    pub(super) fn update_listings(&mut self) {
        for listing in std::mem::take(&mut self.state.breakers.listings) {
            let (ListingChange::Add(.., messages) | ListingChange::Remove(messages)) = &listing;
            for &(interface, key) in messages {
                let Ok(mut context) = self.any_interface(interface) else {
                    continue;
                };
                match &listing {
                    ListingChange::Add(dependency, alarm, _) => {
                        context.list_rejection(key, *dependency, alarm);
                    }
                    ListingChange::Remove(_) => drop(context.unlist_rejection(key)),
                }
            }
        }
    }
}

impl InterfaceContext<'_> {
    /// Adds a final rejection to this interface's recent rejections at `place`. If these are now frequent enough for an
    /// alarm, returns those that have not been listed for an operator yet.
    pub(super) fn clustered_rejections(
        &mut self,
        key: DeadLetterKey,
        place: &RejectionPlace,
    ) -> Vec<TriedMessage> {
        let interface = &mut *self.interface;
        // At a destination, number the messages by the destination's count of delivered and skipped messages instead of
        // by sequence, because messages routed elsewhere leave gaps in the sequences.
        let destination = key
            .destination
            .and_then(|number| interface.destination(number));
        let number = destination.map_or(key.sequence.0, |at| at.delivered + at.skipped);
        let recent = interface
            .extras
            .final_rejections
            .recent
            .entry(place.clone());
        let clustered = recent.or_default().add(key.sequence, number).into_iter();
        let id = interface.id;
        self.put_final_rejections();
        clustered
            .map(|sequence| (id, DeadLetterKey { sequence, ..key }))
            .collect()
    }

    /// Lists a final rejection for an operator, unless it is already listed, the message has been corrected, or the
    /// message's record has expired.
    fn list_rejection(
        &mut self,
        key: DeadLetterKey,
        dependency: DependencyId,
        alarm: &RejectionAlarm,
    ) {
        let interface = &mut *self.interface;
        let variant = interface.variants.get(key.sequence);
        let is_corrected =
            key.destination.is_none() && variant.is_some_and(|variant| !variant.discarded);
        if is_corrected || !interface.has_history(key.sequence) || interface.is_listed(key) {
            return;
        }
        let mut alarm = alarm.clone();
        if let Some(number) = key.destination {
            // Use the name of this interface's destination. The rejection's alarm may come from another interface,
            // whose destination for the same receiver has a different name.
            let destination = interface.config.destinations.get(usize::from(number.0));
            let Some(destination) = destination.filter(|destination| !destination.is_removed())
            else {
                return;
            };
            alarm.place = RejectionPlace::Destination(destination.name.clone());
        }
        let rejections = &mut interface.extras.final_rejections;
        if let Some(recent) = rejections.recent.get_mut(&alarm.place) {
            recent.note_listed(key.sequence);
        }
        rejections.alarms.entry(dependency).or_insert(alarm).listed += 1;
        self.totals.listed_rejections += 1;
        let listed = ListedRejection {
            dependency,
            copied_for: DestinationSet::NONE,
        };
        self.put_listed_rejection(key, listed);
        self.put_final_rejections();
    }

    fn put_listed_rejection(&mut self, key: DeadLetterKey, listed: ListedRejection) {
        self.interface.extras.listed_rejections.insert(key, listed);
        let row = Row::ListedRejection(listed);
        self.put(Key::ListedRejection(self.interface.id, key), row);
    }

    /// Removes a final rejection from the operator's list. Returns the stage or destination named by the rejection's
    /// alarm, or `None` if the rejection was not listed.
    pub(super) fn unlist_rejection(&mut self, key: DeadLetterKey) -> Option<RejectionPlace> {
        let dependency = self.interface.listed_rejections.get(&key)?.dependency;
        let extras = &mut *self.interface.extras;
        extras.listed_rejections.remove(&key);
        let Entry::Occupied(mut alarm) = extras.final_rejections.alarms.entry(dependency) else {
            return None;
        };
        alarm.get_mut().listed -= 1;
        let place = match alarm.get().listed {
            0 => alarm.remove().place,
            _ => alarm.get().place.clone(),
        };
        self.totals.listed_rejections -= 1;
        self.delete(Key::ListedRejection(self.interface.id, key));
        self.put_final_rejections();
        Some(place)
    }

    /// Unlists the final rejections of the message `sequence`, because a copy for `destinations` is being appended. If
    /// the copy fails too, it becomes a dead letter.
    ///
    /// A message that a stage rejected has reached no destination, so that rejection stays listed until every
    /// destination has a copy.
    pub(super) fn unlist_copied(&mut self, sequence: Sequence, destinations: DestinationSet) {
        if self.interface.listed_rejections.is_empty() {
            return;
        }
        let key = |destination| DeadLetterKey {
            sequence,
            destination,
        };
        for number in destinations.numbers() {
            self.unlist_rejection(key(Some(number)));
        }
        let Some(mut listed) = self.interface.listed_rejections.get(&key(None)).copied() else {
            return;
        };
        listed.copied_for = listed.copied_for.union(destinations);
        let all = self.interface.all_destinations();
        if listed.copied_for.intersection(all) == all {
            self.unlist_rejection(key(None));
        } else {
            self.put_listed_rejection(key(None), listed);
        }
    }
}
