//! An index that finds the messages awaiting a given reply, across all destinations. The index is derived from the
//! state, and may contain stale entries for replies that are no longer awaited.

use crate::fixed_map::FixedMap;
use crate::ids::DestinationKey;
use ordo_core::{AwaitedReplies, DestinationNumber, InterfaceId, ReplyKey, Sequence};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use uuid::Uuid;

/// The lookup key of a reply: (hash of the message's id, whether the HL7 commit was addressed to the sender, hash of
/// the sender).
type ReplyTerm = (u64, bool, u32);

#[derive(Debug, Default)]
pub(super) struct ReplyIndex {
    by_term: BTreeSet<(ReplyTerm, DestinationKey, Sequence)>,
    /// The entries of `by_term`, grouped by destination and sorted by sequence.
    by_destination: FixedMap<DestinationKey, Vec<(Sequence, ReplyTerm)>>,
}

fn term_of(key: ReplyKey) -> ReplyTerm {
    (key.id_hash, key.is_addressed, key.sender_hash)
}

impl ReplyIndex {
    /// Indexes the replies that a destination has begun to await. Rebuilds the destination's entries if more than half
    /// of them are stale.
    pub(super) fn track(&mut self, key: DestinationKey, awaited: Option<&AwaitedReplies>) {
        let live = awaited.map_or(0, |awaited| {
            awaited.requested.len() + awaited.optional.len()
        });
        if self
            .by_destination
            .get(&key)
            .is_some_and(|entries| entries.len() > 2 * live)
        {
            self.forget(key);
        }
        let Some(awaited) = awaited else { return };
        if live == 0 {
            return;
        }
        let entries = self.by_destination.entry(key).or_default();
        let known = entries.len();
        let through = entries
            .last()
            .map_or(Sequence::ZERO, |(sequence, _)| *sequence);
        for list in [&awaited.requested, &awaited.optional] {
            for reply in list
                .iter()
                .rev()
                .take_while(|reply| reply.sequence > through)
            {
                entries.push((reply.sequence, term_of(reply.key)));
                self.by_term
                    .insert((term_of(reply.key), key, reply.sequence));
            }
        }
        entries[known..].sort_unstable();
    }

    pub(super) fn forget(&mut self, key: DestinationKey) {
        for (sequence, term) in self.by_destination.remove(&key).unwrap_or_default() {
            self.by_term.remove(&(term, key, sequence));
        }
    }

    pub(super) fn find(
        &self,
        id_hash: u64,
        is_addressed: bool,
        senders: RangeInclusive<u32>,
    ) -> impl Iterator<Item = (DestinationKey, Sequence)> {
        let lowest = DestinationKey {
            interface: InterfaceId(Uuid::nil()),
            destination: DestinationNumber(0),
        };
        let last = (id_hash, is_addressed, *senders.end());
        self.by_term
            .range(
                (
                    (id_hash, is_addressed, *senders.start()),
                    lowest,
                    Sequence::ZERO,
                )..,
            )
            .take_while(move |(term, ..)| *term <= last)
            .map(|(_, key, sequence)| (*key, *sequence))
    }
}
