//! An index from message id to dead letter, for deduplication.
//!
//! There may be millions of dead letters, and their summaries already hold the ids. An index entry therefore holds only
//! a hash and a sequence, 16 bytes in all, and a match is confirmed against the summary.

use crate::ids::{MessageId, Sequence};
use crate::sorted_blocks::{HasSortKey, SortedBlocks};
use std::collections::BTreeSet;
use std::fmt;

/// The sequences of an interface's dead letters, by id.
#[derive(Clone)]
pub(super) struct DeadLetterIds {
    /// Pairs of (id hash, sequence), with at most one entry for each hash.
    by_hash: SortedBlocks<(u64, Sequence)>,
    /// The entries whose hash was already in `by_hash`, with their full ids. Clients choose the ids, so collisions must
    /// stay cheap.
    collided: BTreeSet<(MessageId, Sequence)>,
}

impl HasSortKey for (u64, Sequence) {
    type Key = u64;

    fn key(&self) -> u64 {
        self.0
    }
}

fn hash_of(id: MessageId) -> u64 {
    let (high, low) = id.0.as_u64_pair();
    high.rotate_left(32) ^ low
}

impl DeadLetterIds {
    pub(super) const fn new() -> Self {
        Self {
            by_hash: SortedBlocks::new(),
            collided: BTreeSet::new(),
        }
    }

    /// Returns the lowest sequence of a dead letter with this id. `id_at` must return the message id of an indexed
    /// sequence.
    pub(super) fn find(
        &self,
        id: MessageId,
        id_at: impl Fn(Sequence) -> Option<MessageId>,
    ) -> Option<Sequence> {
        let first = self.by_hash.get(hash_of(id)).map(|entry| entry.1);
        let first = first.filter(|sequence| id_at(*sequence) == Some(id));
        let other = self.collided.range((id, Sequence::ZERO)..).next();
        let other = other.filter(|entry| entry.0 == id).map(|entry| entry.1);
        first.into_iter().chain(other).min()
    }

    pub(super) fn insert(&mut self, id: MessageId, sequence: Sequence) {
        match self.by_hash.get(hash_of(id)) {
            None => _ = self.by_hash.insert((hash_of(id), sequence)),
            Some(entry) if entry.1 == sequence => {}
            Some(_) => _ = self.collided.insert((id, sequence)),
        }
    }

    pub(super) fn remove(&mut self, id: MessageId, sequence: Sequence) {
        if self.by_hash.get(hash_of(id)) == Some(&(hash_of(id), sequence)) {
            self.by_hash.remove(hash_of(id));
        }
        self.collided.remove(&(id, sequence));
    }
}

impl fmt::Debug for DeadLetterIds {
    // Omits the contents: they are derived from the dead letters, and replicas with equal states may have resolved
    // collisions differently.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeadLetterIds").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn ids_with_the_same_hash_are_distinguished() {
        let id = |n: u64| MessageId(Uuid::from_u64_pair(n, n.rotate_left(32)));
        let find = |ids: &DeadLetterIds, n| ids.find(id(n), |sequence| Some(id(sequence.0)));
        assert_eq!(hash_of(id(1)), hash_of(id(2)));
        let mut ids = DeadLetterIds::new();
        for n in [1, 2, 2] {
            ids.insert(id(n), Sequence(n));
        }
        let found = [1, 2, 3].map(|n| find(&ids, n));
        assert_eq!(found, [Some(Sequence(1)), Some(Sequence(2)), None]);

        ids.remove(id(1), Sequence(1));
        assert_eq!([1, 2].map(|n| find(&ids, n)), [None, Some(Sequence(2))]);
        ids.insert(id(2), Sequence(2));
        ids.remove(id(2), Sequence(2));
        assert_eq!(find(&ids, 2), None);
    }
}
