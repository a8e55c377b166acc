//! What operators decided, and the messages that were made from others by it.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{Delivered, InterfaceHistory, Operate};
use crate::history::{Content, OperateResult, OperatorAction, SkipCause};
use crate::name::{Digest, Name};

impl InterfaceHistory<'_> {
    /// First sequence of the message and of everything made from it; `None` if nobody saw it.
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

    /// Digest of a message's key, if it is known to have one.
    #[must_use]
    pub fn key(&self, sequence: u64) -> Option<Digest> {
        self.traits.get(&sequence)?.key
    }

    /// True if a message sends a delivered one once more.
    #[must_use]
    pub fn is_resent(&self, sequence: u64) -> bool {
        let mut seen = self.descriptions.iter();
        seen.any(|it| it.sequence == sequence && it.traits.resend_of > 0)
    }

    /// Sequences that are known to be of messages made from others.
    pub fn made(&self) -> impl Iterator<Item = u64> + '_ {
        let made = self.traits.iter();
        let made = made.filter(|(sequence, traits)| traits.origin != **sequence);
        made.map(|(sequence, _)| *sequence)
    }

    /// True if a sequence is known to be of a message made from another one.
    #[must_use]
    pub fn is_made(&self, sequence: u64) -> bool {
        let traits = self.traits.get(&sequence);
        traits.is_some_and(|traits| traits.origin != sequence)
    }

    /// True if a later sequence is of a message made from this one, or from what this one was made from.
    #[must_use]
    pub fn came_again(&self, sequence: u64) -> bool {
        let Some(origin) = self.origin(sequence) else {
            return true;
        };
        let mut later = self.traits.range(sequence + 1..);
        later.any(|(_, traits)| traits.origin == origin)
    }

    /// True if a worker may have given this message, or what it was made from, another key.
    #[must_use]
    pub fn may_change_its_key(&self, sequence: u64) -> bool {
        let origin = self.origin(sequence);
        let mut keyed = self.keyed.iter();
        keyed.any(|keyed| *keyed == sequence || self.origin(*keyed) == origin)
    }

    /// True if a worker may have given this message its key only after it came again: later ones of that key can be
    /// ahead of it by then.
    #[must_use]
    pub fn may_get_its_key_late(&self, sequence: u64) -> bool {
        let origin = self.origin(sequence);
        let mut again = self.keyed.iter().filter(|keyed| self.is_made(**keyed));
        again.any(|keyed| self.origin(*keyed) == origin)
    }

    /// Messages with a key as they were sent: each sequence of a destination and key once, in order, with the event.
    #[must_use]
    pub fn keyed_deliveries(&self) -> BTreeMap<((&Name, Digest), u64), usize> {
        let messages = self.delivered.iter().filter_map(|delivered| {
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

    /// Number of messages that may have come again in blocks, or by themselves behind one.
    #[must_use]
    pub fn block_messages(&self) -> u64 {
        // Where keys are held, a message comes again by itself behind an earlier one of its key that did.
        let mut destinations = self.shape.destinations.iter();
        let holds_keys = self.shape.failures.hold_key || destinations.any(|it| it.hold_key);
        let reenters = |operate: &Operate<'_>| {
            let reenters = matches!(
                operate.action,
                OperatorAction::DecideKey { .. }
                    | OperatorAction::Redrive { .. }
                    | OperatorAction::RedriveAll
                    | OperatorAction::Resend
                    | OperatorAction::Reprocess { .. }
            );
            reenters && operate.may_count()
        };
        if holds_keys && self.operates.iter().any(reenters) {
            return u64::MAX;
        }
        let blocks = self.operates.iter().filter(|operate| {
            let makes = matches!(
                operate.action,
                OperatorAction::DecideKey { .. }
                    | OperatorAction::RedriveAll
                    | OperatorAction::Resend
                    | OperatorAction::Reprocess { .. }
            );
            makes && operate.may_count()
        });
        let messages = blocks.map(|operate| match operate.operated {
            Some((_, OperateResult::Reentered { messages, .. })) => *messages,
            Some((_, OperateResult::RedrivenAll { dead_letters })) => dead_letters.len() as u64,
            _ => u64::MAX,
        });
        messages.fold(0, u64::saturating_add)
    }

    /// True if nobody knows which dead letters were redriven together.
    #[must_use]
    pub fn redrove_unseen(&self) -> bool {
        self.operates.iter().any(|operate| {
            let all = operate.action == OperatorAction::RedriveAll;
            all && operate.may_count() && operate.counted().is_none()
        })
    }

    /// True if nobody sent a message of this id, and nobody saw what it was made from: it may have come in a block.
    #[must_use]
    pub fn may_be_of_a_block(&self, id: &Uuid) -> bool {
        !self.sends_of.contains_key(id) && self.block_messages() > 0 && {
            let mut seen = self.ids.iter().filter(|(_, seen)| *seen == id);
            seen.all(|(sequence, _)| !self.traits.contains_key(sequence))
        }
    }

    /// Highest sequence that anybody saw.
    pub(super) fn highest_seen(&self) -> u64 {
        let assigned = self.assigned.iter().map(|assigned| assigned.sequence);
        let delivered = self.delivered.iter().map(|delivered| delivered.sequence);
        let messages = self.messages.iter().map(|message| message.sequence);
        let seen = assigned.chain(delivered).chain(messages);
        seen.max().unwrap_or_default()
    }

    /// The ids of messages that were made from others, with the sequence that each was made from: an id is derived from
    /// the old one and a count, which grows with the sequence.
    pub(super) fn made_of_others(&self, derived_max: u64) -> BTreeMap<Uuid, u64> {
        let mut families: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        let mut made = BTreeMap::new();
        let mut last = 0;
        for sequence in self.made() {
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

    /// Payloads that operators may have given to a message, with the event of each, and the destination if it was for one
    /// only.
    pub fn edits(&self, sequence: u64) -> impl Iterator<Item = (Digest, usize, Option<&Name>)> {
        let of = self
            .operates
            .iter()
            .filter(move |operate| operate.sequence == sequence && operate.may_count());
        of.filter_map(|operate| Some((operate.action.edit()?, operate.at, operate.destination)))
    }

    /// Calls that may have cancelled a message for a destination, or for all.
    pub fn cancels(&self, sequence: u64) -> impl Iterator<Item = &Operate<'_>> {
        self.operates.iter().filter(move |operate| {
            let cancels = operate.action == OperatorAction::Cancel;
            cancels && operate.sequence == sequence && operate.may_count()
        })
    }

    /// True if a delivery may show what operators decided for its destination alone, or a key that is held for it.
    #[must_use]
    pub fn is_decided_apart(&self, delivered: &Delivered<'_>) -> bool {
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
            } => self.holds_keys(delivered.destination),
            Content::Skip { .. } => false,
        }
    }
}
