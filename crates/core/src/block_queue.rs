//! A queue that grows without copying its entries.
//!
//! A `VecDeque` copies everything when it doubles, which for millions of messages would stall the machine thread and
//! leave up to half of the memory unused. This queue adds blocks of a fixed size instead.

use std::collections::VecDeque;
use std::fmt;

/// The minimum capacity to which a non-empty queue is shrunk.
const CAPACITY_MIN: usize = 8;

/// A FIFO queue that is compact both with a few entries (there are thousands of such queues) and with millions.
///
/// Entries beyond the first block are stored in blocks of `BLOCK` entries each, so growing never copies a long list and
/// leaves little space unused. Allocators round sizes up, so `BLOCK` entries should take a power of two in bytes, or
/// slightly less.
#[derive(Clone)]
pub(crate) struct BlockQueue<T, const BLOCK: usize> {
    first: VecDeque<T>,
    /// The blocks after `first`. All but the last of these blocks are full.
    rest: VecDeque<Vec<T>>,
    len: usize,
}

impl<T, const BLOCK: usize> BlockQueue<T, BLOCK> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn get(&self, at: usize) -> Option<&T> {
        match at.checked_sub(self.first.len()) {
            None => self.first.get(at),
            Some(at) => self.rest.get(at / BLOCK)?.get(at % BLOCK),
        }
    }

    pub(crate) fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        match at.checked_sub(self.first.len()) {
            None => self.first.get_mut(at),
            Some(at) => self.rest.get_mut(at / BLOCK)?.get_mut(at % BLOCK),
        }
    }

    /// Returns the number of entries for which memory is allocated.
    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        let rest = self.rest.iter().map(Vec::capacity);
        self.first.capacity() + rest.sum::<usize>()
    }

    /// All entries, in order.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        (0..self.len).filter_map(|at| self.get(at))
    }

    pub(crate) fn push_back(&mut self, entry: T) {
        self.len += 1;
        let first_length = self.first.len();
        if self.rest.is_empty() && first_length < BLOCK {
            if first_length == self.first.capacity() {
                // Grow the buffer explicitly. `VecDeque` would allocate room for four entries although most queues hold
                // one at a time, and its doubling could exceed the block size.
                let capacity = match first_length {
                    0 => 1,
                    _ => (2 * first_length).clamp(4, BLOCK),
                };
                self.first.reserve_exact(capacity - first_length);
            }
            return self.first.push_back(entry);
        }
        match self.rest.back_mut() {
            Some(last) if last.len() < BLOCK => last.push(entry),
            _ => {
                let mut block = Vec::with_capacity(BLOCK);
                block.push(entry);
                self.rest.push_back(block);
            }
        }
    }

    pub(crate) fn pop_front(&mut self) -> Option<T> {
        let entry = self.first.pop_front()?;
        self.len -= 1;
        if self.first.is_empty()
            && let Some(next) = self.rest.pop_front()
        {
            self.first = next.into();
        }
        Some(entry)
    }

    /// Frees the spare capacity that removed entries have left.
    pub(crate) fn release_memory(&mut self) {
        if self.len == 0 {
            // Free everything. A retained buffer would soon drop out of the CPU cache, whereas a new allocation gets
            // recently used memory.
            *self = Self::default();
            return;
        }
        let capacity = self.first.capacity();
        if self.rest.is_empty() && capacity > CAPACITY_MIN && self.len < capacity / 4 {
            self.first.shrink_to((self.len * 2).max(CAPACITY_MIN));
            self.rest = VecDeque::new();
        }
    }
}

impl<T, const BLOCK: usize> Default for BlockQueue<T, BLOCK> {
    fn default() -> Self {
        Self {
            first: VecDeque::new(),
            rest: VecDeque::new(),
            len: 0,
        }
    }
}

impl<T: fmt::Debug, const BLOCK: usize> fmt::Debug for BlockQueue<T, BLOCK> {
    // Prints only the entries, because replicas with equal states may have different block boundaries.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The same as a plain list, whatever is added and taken.
    #[test]
    fn entries_come_in_order_and_are_found_by_position() {
        let mut queue = BlockQueue::<_, 32>::default();
        let mut list = VecDeque::new();
        let mut next = 0..;
        for (added, taken) in [
            (1, 1),
            (3, 2),
            (200, 10),
            (64, 200),
            (0, 56),
            (64, 0),
            (1, 65),
            (1_000, 999),
        ] {
            for n in next.by_ref().take(added) {
                queue.push_back(n);
                list.push_back(n);
            }
            for at in 0..=list.len() {
                assert_eq!(queue.get(at), list.get(at));
                assert_eq!(queue.get_mut(at), list.get_mut(at));
            }
            assert!(queue.iter().eq(&list));
            assert!(queue.iter().rev().eq(list.iter().rev()));
            for _ in 0..taken {
                assert_eq!(queue.pop_front(), list.pop_front());
                queue.release_memory();
            }
            assert_eq!(
                (queue.len(), queue.is_empty()),
                (list.len(), list.is_empty())
            );
        }
    }

    #[test]
    fn an_idle_queue_keeps_little_memory_and_a_long_one_has_little_spare_capacity() {
        const BLOCK: usize = 32;
        let mut queue = BlockQueue::<_, BLOCK>::default();
        queue.push_back(0);
        assert_eq!(queue.first.capacity(), 1);
        for n in 0..10_000 {
            queue.push_back(n);
            assert!(queue.first.capacity() <= BLOCK);
        }
        assert!(queue.capacity() <= queue.len() + BLOCK);
        while queue.len() > 1 {
            queue.pop_front();
            queue.release_memory();
        }
        assert!(queue.first.capacity() <= CAPACITY_MIN && queue.rest.capacity() == 0);
        queue.pop_front();
        queue.release_memory();
        assert_eq!(queue.first.capacity(), 0);
    }
}
