//! Queries about operators' actions, and about the copies of messages that those actions appended.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{InterfaceHistory, ObservedDelivery, OperatorCall};
use crate::history::{Content, OperateResult, OperatorAction, SkipCause};
use crate::name::{Digest, Name};

impl InterfaceHistory<'_> {
    /// Returns the origin of the message at `sequence`, or `None` if the history does not show it.
    #[must_use]
    pub fn origin(&self, sequence: u64) -> Option<u64> {
        match self.traits.get(&sequence) {
            Some(traits) => Some(traits.origin),
            None => {
                let id = self.ids.get(&sequence)?;
                self.sends_of.contains_key(id).then_some(sequence)
            }
        }
    }

    /// Returns the digest of the message's key, if the message is known to have one.
    #[must_use]
    pub fn key(&self, sequence: u64) -> Option<Digest> {
        self.traits.get(&sequence)?.key
    }

    /// Returns true if the message at `sequence` is known to be a resend of a delivered message.
    #[must_use]
    pub fn is_resent(&self, sequence: u64) -> bool {
        let mut seen = self.observed_traits.iter();
        seen.any(|it| it.sequence == sequence && it.traits.resend_of > 0)
    }

    /// Returns the sequences that are known to be copies, because their origin is a different sequence.
    pub fn copies(&self) -> impl Iterator<Item = u64> + '_ {
        let made = self.traits.iter();
        let made = made.filter(|(sequence, traits)| traits.origin != **sequence);
        made.map(|(sequence, _)| *sequence)
    }

    /// Returns true if the message at `sequence` is known to be a copy.
    #[must_use]
    pub fn is_copy(&self, sequence: u64) -> bool {
        let traits = self.traits.get(&sequence);
        traits.is_some_and(|traits| traits.origin != sequence)
    }

    /// Returns true if a later sequence has the same origin as this message, or if the origin is unknown.
    #[must_use]
    pub fn may_have_later_copy(&self, sequence: u64) -> bool {
        let Some(origin) = self.origin(sequence) else {
            return true;
        };
        let mut later = self.traits.range(sequence + 1..);
        later.any(|(_, traits)| traits.origin == origin)
    }

    /// Returns true if a worker may have changed the key of this message or of another message with the same origin.
    #[must_use]
    pub fn may_change_its_key(&self, sequence: u64) -> bool {
        let origin = self.origin(sequence);
        let mut keyed = self.rekeyed_sequences.iter();
        keyed.any(|keyed| *keyed == sequence || self.origin(*keyed) == origin)
    }

    /// Returns true if a worker may have changed the key of a copy with this message's origin. Later messages with the
    /// new key may then already be ahead of that copy.
    #[must_use]
    pub fn may_get_its_key_late(&self, sequence: u64) -> bool {
        let origin = self.origin(sequence);
        let mut again = self
            .rekeyed_sequences
            .iter()
            .filter(|keyed| self.is_copy(**keyed));
        again.any(|keyed| self.origin(*keyed) == origin)
    }

    /// Returns the deliveries of messages that have a key, as a map from `((destination, key), sequence)` to the event
    /// index of the last such delivery. Skip markers are left out.
    #[must_use]
    pub fn keyed_deliveries(&self) -> BTreeMap<((&Name, Digest), u64), usize> {
        let messages = self.deliveries.iter().filter_map(|delivered| {
            let is_message = matches!(delivered.content, Content::Message { .. });
            if !is_message {
                return None;
            }
            let key = self.key(delivered.sequence)?;
            let line = (delivered.destination, key);
            Some(((line, delivered.sequence), delivered.at))
        });
        messages.collect()
    }

    /// Returns true if an operator's call may have moved waiting messages to the tail, for all destinations or for one.
    /// That leaves the same skip markers as a key hold. Without keys, only reprocessing moves messages, because the
    /// operator accepts any order.
    #[must_use]
    pub fn may_have_moves(&self) -> bool {
        let has_keys = !self.rekeyed_sequences.is_empty()
            || self.traits.values().any(|traits| traits.key.is_some());
        let mut calls = self.operator_calls.iter();
        calls.any(|operate| match operate.action {
            OperatorAction::Redrive { .. } => has_keys && operate.may_add_a_sequence(),
            OperatorAction::DecideKey { .. }
            | OperatorAction::RedriveAll
            | OperatorAction::Resend => has_keys && operate.may_have_effect(),
            OperatorAction::Reprocess { .. } => operate.may_have_effect(),
            _ => false,
        })
    }

    /// Returns true if an operator may have reprocessed a version of this message, which replaces its dead letter.
    #[must_use]
    pub fn may_be_reprocessed(&self, sequence: u64) -> bool {
        let origin = self.origin(sequence);
        self.is_copy(sequence)
            && self.restarts().any(|operate| match operate.action {
                OperatorAction::Reprocess { from, through } => (from..=through)
                    .any(|named| self.origin(named).is_none_or(|it| Some(it) == origin)),
                _ => false,
            })
    }

    /// Returns an upper bound on the number of copies appended by bulk redrives, resends, reprocessing and the end of
    /// key holds. Returns `u64::MAX` if no bound is known.
    #[must_use]
    pub fn bulk_copies_max(&self) -> u64 {
        // No response counts the messages that are moved.
        if self.may_have_moves() {
            return u64::MAX;
        }
        let blocks = self.operator_calls.iter().filter(|operate| {
            let makes = matches!(
                operate.action,
                OperatorAction::DecideKey { .. }
                    | OperatorAction::RedriveAll
                    | OperatorAction::Resend
                    | OperatorAction::Reprocess { .. }
            );
            makes && operate.may_have_effect()
        });
        let messages = blocks.map(|operate| match operate.operated {
            Some((_, OperateResult::Reentered { messages, .. })) => *messages,
            Some((_, OperateResult::RedrivenAll { dead_letters })) => dead_letters.len() as u64,
            _ => u64::MAX,
        });
        messages.fold(0, u64::saturating_add)
    }

    /// Returns true if a bulk redrive has an unknown outcome, so that any dead letter may have been redriven.
    #[must_use]
    pub fn has_unconfirmed_bulk_redrive(&self) -> bool {
        self.operator_calls.iter().any(|operate| {
            let all = operate.action == OperatorAction::RedriveAll;
            all && operate.may_have_effect() && operate.confirmed_at().is_none()
        })
    }

    /// Returns true if `id` may belong to a copy from a bulk operation: no producer sent the id, and no actor observed
    /// the message's origin.
    #[must_use]
    pub fn may_be_bulk_copy(&self, id: &Uuid) -> bool {
        !self.sends_of.contains_key(id) && self.bulk_copies_max() > 0 && {
            let mut seen = self.ids.iter().filter(|(_, seen)| *seen == id);
            seen.all(|(sequence, _)| !self.traits.contains_key(sequence))
        }
    }

    /// Returns the highest sequence in any assignment, delivery or final message record.
    pub(super) fn highest_seen(&self) -> u64 {
        let assigned = self.assignments.iter().map(|assigned| assigned.sequence);
        let delivered = self.deliveries.iter().map(|delivered| delivered.sequence);
        let messages = self.messages.iter().map(|message| message.sequence);
        let seen = assigned.chain(delivered).chain(messages);
        seen.max().unwrap_or_default()
    }

    /// Maps the id of each known copy to the sequence from which the copy was made.
    ///
    /// A copy's id is the UUIDv5 of its parent's id and a counter. The parent is found by trying each counter value
    /// with each earlier message of the same origin. Counters grow with the sequence, so the search starts after the
    /// last match.
    pub(super) fn copy_parents(&self, derived_max: u64) -> BTreeMap<Uuid, u64> {
        let mut families: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        let mut made = BTreeMap::new();
        let mut last = 0;
        for sequence in self.copies() {
            let (Some(origin), Some(id)) = (self.origin(sequence), self.ids.get(&sequence)) else {
                continue;
            };
            let family = families.entry(origin).or_insert_with(|| vec![origin]);
            let counts = (last + 1..=derived_max).chain(1..=last.min(derived_max));
            let found = counts.into_iter().find_map(|count| {
                let parents = family.iter().rev();
                let mut parents = parents.filter_map(|at| Some((*at, self.ids.get(at)?)));
                let parent =
                    parents.find(|(_, old)| Uuid::new_v5(old, &count.to_be_bytes()) == *id)?;
                Some((count, parent.0))
            });
            if let Some((count, parent)) = found {
                last = count;
                made.insert(*id, parent);
            }
            family.push(sequence);
        }
        made
    }

    /// Returns the edits that operators may have applied to a message, as (digest of the new payload, event index,
    /// destination). The destination is `None` for an edit that applies to all.
    pub fn edits(&self, sequence: u64) -> impl Iterator<Item = (Digest, usize, Option<&Name>)> {
        let of = self
            .operator_calls
            .iter()
            .filter(move |operate| operate.sequence == sequence && operate.may_have_effect());
        of.filter_map(|operate| Some((operate.action.edit()?, operate.at, operate.destination)))
    }

    /// Returns the operator calls that may have cancelled the message, for one destination or for all.
    pub fn cancels(&self, sequence: u64) -> impl Iterator<Item = &OperatorCall<'_>> {
        self.operator_calls.iter().filter(move |operate| {
            let cancels = operate.action == OperatorAction::Cancel;
            cancels && operate.sequence == sequence && operate.may_have_effect()
        })
    }

    /// Returns true if the delivery may differ from those of other destinations, because of an edit, a cancellation or
    /// a key hold for this destination alone.
    #[must_use]
    pub fn may_be_destination_specific(&self, delivered: &ObservedDelivery<'_>) -> bool {
        let is_its = |destination: Option<&Name>| destination == Some(delivered.destination);
        match delivered.content {
            Content::Message { digest, .. } => self
                .edits(delivered.sequence)
                .any(|(edit, _, destination)| edit == *digest && is_its(destination)),
            Content::Skip {
                cause: SkipCause::Cancelled,
                ..
            } => self
                .cancels(delivered.sequence)
                .any(|cancel| is_its(cancel.destination)),
            Content::Skip {
                cause: SkipCause::HeldKey,
                ..
            } => self.holds_keys(delivered.destination) || self.may_have_moves(),
            Content::Skip { .. } => false,
        }
    }
}
