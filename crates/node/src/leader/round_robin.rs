//! A queue of keys that take turns, such as the workers that have capacity.
//!
//! Many events queue the same key, and a worker may leave at any time. A second map from key to turn keeps each key in
//! the queue once, and removes one from the middle without a scan.

use std::collections::BTreeMap;

/// A FIFO queue of keys that take turns. Each key is queued at most once, and can be removed from any position.
#[derive(Debug)]
pub(crate) struct RoundRobin<T> {
    by_turn: BTreeMap<u64, T>,
    turn_of: BTreeMap<T, u64>,
    last: u64,
}

impl<T> Default for RoundRobin<T> {
    fn default() -> Self {
        Self {
            by_turn: BTreeMap::new(),
            turn_of: BTreeMap::new(),
            last: 0,
        }
    }
}

impl<T: Ord + Clone> RoundRobin<T> {
    /// Adds an element at the back of the queue, unless it is already queued.
    pub(crate) fn push_back(&mut self, thing: T) {
        if self.turn_of.contains_key(&thing) {
            return;
        }
        self.last += 1;
        self.turn_of.insert(thing.clone(), self.last);
        self.by_turn.insert(self.last, thing);
    }

    /// Returns the element at the front of the queue, without removing it.
    pub(crate) fn first(&self) -> Option<&T> {
        self.by_turn.values().next()
    }

    pub(crate) fn pop_front(&mut self) -> Option<T> {
        let (_, thing) = self.by_turn.pop_first()?;
        self.turn_of.remove(&thing);
        Some(thing)
    }

    pub(crate) fn remove(&mut self, thing: &T) {
        if let Some(turn) = self.turn_of.remove(thing) {
            self.by_turn.remove(&turn);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_turn.is_empty()
    }
}
