//! Key holds, and the index of the messages that are parked behind each failed message.
//!
//! Parked messages are stored as dead letters. The index is derived from the dead letters and ordered by origin, so a
//! decision finds a key's messages in the right order without scanning all dead letters.

use super::{DeadLetter, Interface};
use crate::ids::{DeadLetterKey, DestinationNumber, MessageKey, Sequence, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A key hold: a message has failed, and later messages with the same key are parked until an operator decides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldKey {
    /// The hold's number, which is unique within the interface. A decision carries this number, so that a stale
    /// decision cannot end a newer hold.
    pub generation: u64,
    /// The wall-clock time at which the hold began, for display.
    pub since: WallTime,
    /// The sequence of the failed message that caused the hold; 0 once a repair has taken that message out of the hold.
    pub failed: Sequence,
}

/// Maps each held key to its parked messages, as (origin, sequence) pairs.
pub(crate) type ParkedByKey = BTreeMap<MessageKey, BTreeSet<(Sequence, Sequence)>>;

static NO_HOLDS: BTreeMap<MessageKey, HeldKey> = BTreeMap::new();

/// Key holds. In these methods, `scope` is the destination to which a hold applies, or `None` for a hold that a failure
/// in a stage has put on all destinations.
impl Interface {
    /// Returns the key holds of one destination, or the interface-wide key holds if `scope` is `None`.
    #[must_use]
    pub fn holds(&self, scope: Option<DestinationNumber>) -> &BTreeMap<MessageKey, HeldKey> {
        match scope {
            None => &self.held_keys,
            Some(number) => self.destination_holds.get(&number).unwrap_or(&NO_HOLDS),
        }
    }

    /// Iterates over the scopes that have key holds: first `None` for interface-wide holds, then the destinations in
    /// ascending order.
    pub fn hold_scopes(&self) -> impl Iterator<Item = Option<DestinationNumber>> {
        let stages = (!self.held_keys.is_empty()).then_some(None);
        stages
            .into_iter()
            .chain(self.destination_holds.keys().copied().map(Some))
    }

    /// Returns the number of key holds, both interface-wide and per destination.
    #[must_use]
    pub fn held_key_count(&self) -> usize {
        self.hold_scopes()
            .map(|scope| self.holds(scope).len())
            .sum()
    }

    /// Returns the number of parked messages under all key holds, both interface-wide and per destination.
    #[must_use]
    pub fn parked_total(&self) -> usize {
        self.parked
            .values()
            .flat_map(BTreeMap::values)
            .map(BTreeSet::len)
            .sum()
    }

    fn parked_of(
        &self,
        scope: Option<DestinationNumber>,
        key: &MessageKey,
    ) -> Option<&BTreeSet<(Sequence, Sequence)>> {
        self.parked.get(&scope)?.get(key)
    }

    /// The sequences of the messages parked for a key, in order of their origins.
    pub fn parked(
        &self,
        scope: Option<DestinationNumber>,
        key: &MessageKey,
    ) -> impl Iterator<Item = Sequence> {
        let of_key = self.parked_of(scope, key).into_iter().flatten();
        of_key.map(|(_, sequence)| *sequence)
    }

    /// Number of messages parked for a key.
    #[must_use]
    pub fn parked_count(&self, scope: Option<DestinationNumber>, key: &MessageKey) -> usize {
        self.parked_of(scope, key).map_or(0, BTreeSet::len)
    }

    /// Returns the earliest origin among the failed message and the parked messages of a key hold; `None` if the key is
    /// not held or no such message is left.
    pub(crate) fn first_held_origin(
        &self,
        scope: Option<DestinationNumber>,
        key: &MessageKey,
    ) -> Option<Sequence> {
        let failed = self.dead_letters.get(DeadLetterKey {
            sequence: self.holds(scope).get(key)?.failed,
            destination: scope,
        });
        let failed = failed.map(|dead_letter| dead_letter.body.origin());
        let parked = self.parked_of(scope, key).and_then(BTreeSet::first);
        failed
            .into_iter()
            .chain(parked.map(|(origin, _)| *origin))
            .min()
    }

    /// Returns the dead letter's key if the dead letter belongs to a key hold, as the failed message or a parked one.
    /// Such a dead letter cannot be redriven or discarded on its own.
    #[must_use]
    pub fn held_key_of<'a>(
        &self,
        at: DeadLetterKey,
        dead_letter: &'a DeadLetter,
    ) -> Option<&'a MessageKey> {
        let key = dead_letter.key()?;
        let held = self.holds(at.destination).get(key)?;
        (dead_letter.parked || held.failed == at.sequence).then_some(key)
    }

    pub(crate) fn insert_hold(
        &mut self,
        scope: Option<DestinationNumber>,
        key: MessageKey,
        held: HeldKey,
    ) {
        let holds = match scope {
            None => &mut self.extras.held_keys,
            Some(number) => self.extras.destination_holds.entry(number).or_default(),
        };
        holds.insert(key, held);
    }

    pub(crate) fn remove_hold(&mut self, scope: Option<DestinationNumber>, key: &MessageKey) {
        let Some(number) = scope else {
            self.extras.held_keys.remove(key);
            return;
        };
        if let Some(holds) = self.extras.destination_holds.get_mut(&number) {
            holds.remove(key);
            if holds.is_empty() {
                self.extras.destination_holds.remove(&number);
            }
        }
    }

    pub(crate) fn index_parked(&mut self, at: DeadLetterKey, dead_letter: &DeadLetter) {
        if let (true, Some(key)) = (dead_letter.parked, dead_letter.key()) {
            let of_scope = self.extras.parked.entry(at.destination).or_default();
            let of_key = of_scope.entry(key.clone()).or_default();
            of_key.insert((dead_letter.body.origin(), at.sequence));
        }
    }

    pub(crate) fn unindex_parked(&mut self, at: DeadLetterKey, dead_letter: &DeadLetter) {
        let Some(key) = dead_letter.key() else {
            return;
        };
        if !dead_letter.parked {
            return;
        }
        let Some(of_scope) = self.extras.parked.get_mut(&at.destination) else {
            return;
        };
        if let Some(of_key) = of_scope.get_mut(key) {
            of_key.remove(&(dead_letter.body.origin(), at.sequence));
            if of_key.is_empty() {
                of_scope.remove(key);
            }
        }
        if of_scope.is_empty() {
            self.extras.parked.remove(&at.destination);
        }
    }
}
