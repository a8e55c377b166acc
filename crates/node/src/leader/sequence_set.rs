//! A set of sequences of one interface, as a sparse bitmap.
//!
//! Every message enters and leaves such a set in every stage. Ready sequences are close to each other, so 64 share a
//! word. Most interfaces have only a few at a time, so the lowest word is stored inline and needs no allocation.

use ordo_core::Sequence;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// A set of sequences of one interface.
#[derive(Debug, Default)]
pub(crate) struct SequenceSet {
    /// The lowest 64-bit word of the bitmap, with one bit for each sequence. This word is 0 only if the set is empty.
    lowest: u64,
    /// The index of the word in `lowest`: the word's first sequence divided by 64.
    lowest_index: u64,
    /// The other words of the bitmap, by index. Words that are 0 are not stored.
    others: BTreeMap<u64, u64>,
    len: usize,
}

impl SequenceSet {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds a sequence. Returns true if the sequence was not in the set yet.
    pub(crate) fn insert(&mut self, sequence: Sequence) -> bool {
        let (number, bit) = place_of(sequence);
        if self.is_empty() {
            self.lowest_index = number;
        } else if number < self.lowest_index {
            self.others.insert(self.lowest_index, self.lowest);
            (self.lowest_index, self.lowest) = (number, 0);
        }
        let word = if number == self.lowest_index {
            &mut self.lowest
        } else {
            self.others.entry(number).or_default()
        };
        let is_new = *word & bit == 0;
        *word |= bit;
        if is_new {
            self.len += 1;
        }
        is_new
    }

    pub(crate) fn remove(&mut self, sequence: Sequence) {
        let (number, bit) = place_of(sequence);
        if number == self.lowest_index {
            if self.lowest & bit != 0 {
                self.len -= 1;
            }
            self.lowest &= !bit;
            if self.lowest == 0
                && let Some(next) = self.others.pop_first()
            {
                (self.lowest_index, self.lowest) = next;
            }
            return;
        }
        let Entry::Occupied(mut word) = self.others.entry(number) else {
            return;
        };
        if *word.get() & bit != 0 {
            self.len -= 1;
        }
        *word.get_mut() &= !bit;
        if *word.get() == 0 {
            word.remove();
        }
    }

    pub(crate) fn contains(&self, sequence: Sequence) -> bool {
        let (number, bit) = place_of(sequence);
        let word = if number == self.lowest_index {
            Some(&self.lowest)
        } else {
            self.others.get(&number)
        };
        word.is_some_and(|word| word & bit != 0)
    }

    /// The lowest sequence above `after`.
    pub(crate) fn first_after(&self, after: Sequence) -> Option<Sequence> {
        let (from, bit) = place_of(after.next());
        let lowest = (self.lowest_index >= from).then_some((&self.lowest_index, &self.lowest));
        lowest
            .into_iter()
            .chain(self.others.range(from..))
            .find_map(|(&number, &word)| {
                let word = if number == from {
                    word & !(bit - 1)
                } else {
                    word
                };
                (word != 0).then(|| Sequence(number * 64 + u64::from(word.trailing_zeros())))
            })
    }

    /// The lowest sequence.
    pub(crate) fn first(&self) -> Option<Sequence> {
        let first = self.lowest_index * 64 + u64::from(self.lowest.trailing_zeros());
        (!self.is_empty()).then_some(Sequence(first))
    }
}

/// Returns the index of the word that holds a sequence, and the sequence's bit mask in that word.
const fn place_of(sequence: Sequence) -> (u64, u64) {
    (sequence.0 / 64, 1 << (sequence.0 % 64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn it_has_what_an_ordinary_set_has() {
        let mut set = SequenceSet::default();
        let mut ordinary = BTreeSet::new();
        let mut number: u64 = 1;
        for _ in 0..10_000 {
            number = number
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let sequence = Sequence((number >> 20) % 300);
            if number >> 63 == 0 {
                assert_eq!(set.insert(sequence), ordinary.insert(sequence));
            } else {
                set.remove(sequence);
                ordinary.remove(&sequence);
            }
            assert_eq!(set.contains(sequence), ordinary.contains(&sequence));
            assert_eq!(set.first(), ordinary.first().copied());
            assert_eq!(
                set.first_after(sequence),
                ordinary.range(sequence.next()..).next().copied()
            );
            assert_eq!(set.len(), ordinary.len());
            assert_eq!(set.is_empty(), ordinary.is_empty());
        }
    }
}
