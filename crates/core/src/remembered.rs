//! The deduplication queue: an interface's most recently finished messages. `id_index.rs` finds them by id.
//!
//! A cluster has millions of these entries, so each takes only 33 bytes. Messages finish in order, so the queue has no
//! gaps, and an entry's sequence follows from its position instead of being stored.

use crate::block_queue::BlockQueue;
use crate::ids::{Digest, MessageId, Sequence};
use crate::limits::{REMEMBERED_MAX, SESSIONS_MAX};
use std::fmt;

/// The number of entries per block, chosen so that a block takes one byte less than 1 KiB.
const BLOCK: usize = 31;

const _: () = assert!(size_of::<DedupEntry>() == 33, "there are millions of them");
const _: () = assert!(SESSIONS_MAX < DERIVED as usize, "a session's tag is a byte");

/// The tag of a message that has no producer session.
pub(crate) const NO_SESSION: u8 = 0;
/// The tag of a copy that Ordo created. Copies do not count toward the interface's `dedup_messages`.
pub(crate) const DERIVED: u8 = u8::MAX;

/// The entry of one finished message in the deduplication queue.
#[derive(Clone, Copy)]
pub(crate) struct DedupEntry {
    pub(crate) message_id: MessageId,
    pub(crate) digest: Digest,
    /// [`NO_SESSION`], [`DERIVED`], or the number that the producer's session had when the message finished.
    pub(crate) tag: u8,
}

/// An interface's most recently finished messages, in sequence order and without gaps, for deduplication.
#[derive(Clone, Default)]
pub(crate) struct DedupQueue {
    /// The sequence of the oldest entry.
    from: u64,
    ring: BlockQueue<DedupEntry, BLOCK>,
    /// The number of entries for messages that producers sent, as opposed to copies.
    counted: usize,
}

impl DedupQueue {
    pub(crate) fn len(&self) -> usize {
        self.ring.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ring.is_empty()
    }

    /// Number of messages that count toward `dedup_messages`.
    pub(crate) fn counted(&self) -> usize {
        self.counted
    }

    pub(crate) fn get(&self, sequence: Sequence) -> Option<&DedupEntry> {
        let at = sequence.0.checked_sub(self.from)?;
        self.ring.get(usize::try_from(at).ok()?)
    }

    /// Iterates over all entries with their sequences, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Sequence, &DedupEntry)> {
        (self.from..).map(Sequence).zip(self.ring.iter())
    }

    /// Returns true if `sequence` directly follows the newest entry, or the queue is empty.
    pub(crate) fn precedes(&self, sequence: Sequence) -> bool {
        self.ring.is_empty() || self.from + self.ring.len() as u64 == sequence.0
    }

    /// Returns true if `sequence` may be pushed: it directly follows the newest entry, and the queue has room.
    pub(crate) fn can_push(&self, sequence: Sequence) -> bool {
        self.precedes(sequence) && self.ring.len() < REMEMBERED_MAX
    }

    /// Appends the entry of the message that has just finished.
    ///
    /// # Panics
    /// If [`Self::can_push`] is false for `sequence`. After a gap, ids would resolve to the wrong sequences.
    pub(crate) fn push(&mut self, sequence: Sequence, finished: DedupEntry) {
        assert!(self.can_push(sequence), "{sequence} does not finish next");
        if self.ring.is_empty() {
            self.from = sequence.0;
        }
        self.ring.push_back(finished);
        if finished.tag != DERIVED {
            self.counted += 1;
        }
    }

    /// Removes the oldest message.
    pub(crate) fn pop(&mut self) -> Option<(Sequence, DedupEntry)> {
        let finished = self.ring.pop_front()?;
        let sequence = self.from;
        self.from += 1;
        if finished.tag != DERIVED {
            self.counted -= 1;
        }
        if self.ring.is_empty() {
            *self = Self::default();
        }
        Some((Sequence(sequence), finished))
    }
}

impl fmt::Debug for DedupQueue {
    // Omits the capacity and the session numbers, because replicas with equal states may differ in both.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.iter().map(|(sequence, finished)| {
            let derived = finished.tag == DERIVED;
            (sequence, finished.message_id, finished.digest, derived)
        });
        f.debug_list().entries(entries).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn finished(id: u128, tag: u8) -> DedupEntry {
        DedupEntry {
            message_id: MessageId(Uuid::from_u128(id)),
            digest: Digest(id.to_be_bytes()),
            tag,
        }
    }

    #[test]
    fn the_last_ones_are_there_and_have_little_spare_capacity() {
        for kept in [1, 2, 15, 16, 17, 1_000, 5_000] {
            let mut there = DedupQueue::default();
            for n in 300..8_300u64 {
                while there.len() >= kept {
                    there.pop();
                }
                there.push(Sequence(n), finished(n.into(), NO_SESSION));
            }
            assert!(there.ring.capacity() <= kept + 2 * BLOCK);
            let sequences = there.iter().map(|(sequence, _)| sequence.0);
            assert!(sequences.eq(8_300 - kept as u64..8_300));
            for n in 300..8_301 {
                let found = there
                    .get(Sequence(n))
                    .map(|found| found.message_id.0.as_u128());
                let known = (8_300 - kept as u64..8_300).contains(&n);
                assert_eq!(found, known.then_some(n.into()));
            }
            while there.pop().is_some() {}
            assert_eq!((there.counted(), there.ring.capacity()), (0, 0));
        }
    }

    #[test]
    fn what_the_system_made_does_not_count() {
        let mut there = DedupQueue::default();
        for (n, tag) in [(1, NO_SESSION), (2, DERIVED), (3, 1)] {
            there.push(Sequence(n), finished(n.into(), tag));
        }
        assert_eq!((there.len(), there.counted()), (3, 2));
        there.pop();
        assert_eq!((there.len(), there.counted()), (2, 1));
        there.pop();
        assert_eq!((there.len(), there.counted()), (1, 1));
    }
}
