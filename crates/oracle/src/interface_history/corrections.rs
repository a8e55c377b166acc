//! Identifies corrections: sends that reuse the id of a discarded dead letter with a new payload, and so become new
//! messages with derived ids.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::{InterfaceHistory, OperatorCall, SendCall};
use crate::history::{Content, OperatorAction};

impl InterfaceHistory<'_> {
    /// Sets the `message_id` of each send that was a correction to the derived id that other actors see.
    ///
    /// After a dead letter is discarded, a different payload under the same id is accepted as a new message (guarantee
    /// 4). The new message's id is derived from the old id and a counter.
    pub(super) fn assign_correction_ids(&mut self, derived_max: u64) {
        let Some(since) = self.first_discard() else {
            return;
        };
        let sent_as = self.sent_with_several_payloads();
        let seen = self.seen_by_others();
        let derived = |id: &Uuid| {
            let id = *id;
            (1..=derived_max).map(move |n: u64| (Uuid::new_v5(&id, &n.to_be_bytes()), id))
        };
        let derived: BTreeMap<Uuid, Uuid> = sent_as.iter().flat_map(derived).collect();
        for (sequence, id) in &seen {
            if let Some(sent_as) = derived.get(id) {
                self.assign_id_to_sends(*sequence, sent_as, *id);
            }
        }
        for sent_as in &sent_as {
            let first = seen.iter().find(|(_, id)| *id == sent_as);
            let first = first.map(|(sequence, _)| *sequence);
            self.assign_placeholder_ids(sent_as, first, |sequence, at| {
                at > since && !seen.contains_key(&sequence)
            });
        }
    }

    /// Assigns `id` to the sends of `sent_as` that were accepted with this sequence. If there are none, lists the sends
    /// with an unknown outcome as the possible sources of `id`.
    fn assign_id_to_sends(&mut self, sequence: u64, sent_as: &Uuid, id: Uuid) {
        let calls = self.calls_of(sent_as).to_vec();
        let (here, others): (Vec<usize>, Vec<usize>) = calls.into_iter().partition(|call| {
            let accepted = self.sends[*call].accepted();
            accepted.is_some_and(|(_, here)| here == sequence)
        });
        if !here.is_empty() {
            return self.rename(&here, sent_as, id);
        }
        let unknown = others
            .into_iter()
            .filter(|call| self.sends[*call].is_unknown());
        let unknown: Vec<usize> = unknown.collect();
        if !unknown.is_empty() {
            self.sends_of.insert(id, unknown);
        }
    }

    /// Assigns placeholder ids to corrections (new payloads under a discarded message's id) that only their producer
    /// observed. These are sends that were accepted with a different sequence and payload than the original message,
    /// which is at `first` or at the lowest accepted sequence.
    fn assign_placeholder_ids(
        &mut self,
        sent_as: &Uuid,
        first: Option<u64>,
        is_unseen: impl Fn(u64, usize) -> bool,
    ) {
        let accepted = self.calls_of(sent_as).iter().filter_map(|call| {
            let (at, sequence) = self.sends[*call].accepted()?;
            Some((sequence, at, *call))
        });
        let accepted: BTreeSet<_> = accepted.collect();
        let lowest = accepted.first().map(|(sequence, ..)| *sequence);
        let Some(first) = first.into_iter().chain(lowest).min() else {
            return;
        };
        let original = accepted.iter().find(|(sequence, ..)| *sequence == first);
        let original = original.map(|(_, _, call)| self.sends[*call].digest);
        for (sequence, at, call) in accepted {
            let other = sequence != first && original != Some(self.sends[call].digest);
            if other && is_unseen(sequence, at) {
                let id = Uuid::new_v5(sent_as, format!("unseen {sequence}").as_bytes());
                self.rename(&[call], sent_as, id);
            }
        }
    }

    /// Returns true if the send has an unknown outcome and may have been accepted as a correction of a discarded
    /// message.
    #[must_use]
    pub fn may_correct(&self, send: &SendCall<'_>) -> bool {
        let others = self.calls_of(&send.message_id).iter();
        let mut others = others.map(|call| self.sends[*call].digest);
        send.is_unknown()
            && self.first_discard().is_some()
            && others.any(|digest| digest != send.digest)
    }

    /// Returns an upper bound on the number of ids that the interface has derived for copies and corrections.
    pub(super) fn derived_max(&self) -> u64 {
        let corrections = match self.first_discard() {
            None => 0,
            Some(_) => {
                let several = self.sent_with_several_payloads();
                several.iter().map(|id| self.calls_of(id).len()).sum()
            }
        };
        let in_blocks = match self.bulk_copies_max() {
            0 => 0,
            // Each copy has its own sequence, so the highest sequence bounds the number of bulk copies.
            _ => self.highest_seen(),
        };
        (self.tail_redrives().count() + corrections) as u64 + in_blocks
    }

    fn calls_of(&self, id: &Uuid) -> &[usize] {
        self.sends_of.get(id).map_or(&[], Vec::as_slice)
    }

    fn first_discard(&self) -> Option<usize> {
        let discards = |operate: &&OperatorCall<'_>| {
            operate.action == OperatorAction::Discard && operate.may_have_effect()
        };
        let first = self.operator_calls.iter().find(discards);
        first.map(|operate| operate.at)
    }

    fn sent_with_several_payloads(&self) -> BTreeSet<Uuid> {
        let several = |calls: &Vec<usize>| {
            let mut digests = calls.iter().map(|call| self.sends[*call].digest);
            let first = digests.next();
            digests.any(|digest| Some(digest) != first)
        };
        let several = self.sends_of.iter().filter(|(_, calls)| several(calls));
        several.map(|(id, _)| *id).collect()
    }

    /// Returns the message id of each sequence that an actor other than a producer observed, excluding redrives and
    /// other copies.
    fn seen_by_others(&self) -> BTreeMap<u64, Uuid> {
        let assigned = self.assignments.iter().map(|a| (a.sequence, a.message_id));
        let delivered = self.deliveries.iter().map(|d| (d.sequence, d.message_id));
        let operates = self
            .operator_calls
            .iter()
            .filter(|o| !o.message_id.is_nil());
        let operates = operates.map(|o| (o.sequence, o.message_id));
        let messages = self.messages.iter().map(|m| (m.sequence, m.message_id));
        let dead_letters = self.dead_letters.iter().map(|l| (l.sequence, l.message_id));
        let seen = assigned.chain(delivered).chain(operates);
        let mut seen: BTreeMap<u64, Uuid> = seen.chain(messages).chain(dead_letters).collect();
        let tails = self.operator_calls.iter().filter_map(OperatorCall::tail);
        let delivered = self.deliveries.iter().map(|d| match d.content {
            Content::Message { redrive_of, .. } => (d.sequence, *redrive_of),
            Content::Skip { .. } => (d.sequence, 0),
        });
        let messages = self.messages.iter().map(|m| (m.sequence, m.redrive_of));
        // A message that was redriven in place has its own sequence as `redrive_of`, and is not a copy.
        let redrives = delivered.chain(messages);
        let redrives = redrives.filter(|(sequence, of)| *of > 0 && of != sequence);
        let redrives = redrives.map(|(sequence, _)| sequence);
        for redrive in tails.chain(redrives).chain(self.copies()) {
            seen.remove(&redrive);
        }
        seen
    }

    fn rename(&mut self, calls: &[usize], sent_as: &Uuid, id: Uuid) {
        for call in calls {
            self.sends[*call].message_id = id;
        }
        let mut left = self.calls_of(sent_as).to_vec();
        left.retain(|call| !calls.contains(call));
        if left.is_empty() {
            self.sends_of.remove(sent_as);
        } else {
            self.sends_of.insert(*sent_as, left);
        };
        self.sends_of.entry(id).or_default().extend(calls);
    }
}
