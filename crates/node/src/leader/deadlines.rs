//! A set of timers, at most one for each key.
//!
//! A tick needs the earliest deadlines, so they are kept in an ordered set. Lookups by key are far more frequent, one
//! for each acknowledgment, so a hash map beside the set answers them without a tree search.

use foldhash::HashMap;
use std::collections::BTreeSet;
use std::hash::Hash;

/// A set of deadlines, at most one for each key `K`. `T` is the type of time, such as monotonic or cluster time.
#[derive(Debug)]
pub(crate) struct Deadlines<T, K> {
    due: BTreeSet<(T, K)>,
    /// The deadline of each key. Clients choose some of the keys, so the hasher is randomly seeded. The map is never
    /// iterated, so its order cannot affect behavior.
    by_key: HashMap<K, T>,
}

impl<T, K> Default for Deadlines<T, K> {
    fn default() -> Self {
        Self {
            due: BTreeSet::new(),
            by_key: HashMap::default(),
        }
    }
}

impl<T: Ord + Copy, K: Ord + Clone + Hash> Deadlines<T, K> {
    /// Sets a key's deadline, replacing any previous one.
    pub(crate) fn set(&mut self, key: K, at: T) {
        if let Some(before) = self.by_key.insert(key.clone(), at) {
            self.due.remove(&(before, key.clone()));
        }
        self.due.insert((at, key));
    }

    /// Removes a key's deadline.
    pub(crate) fn clear(&mut self, key: K) {
        if let Some(before) = self.by_key.remove(&key) {
            self.due.remove(&(before, key));
        }
    }

    /// Sets a key's deadline unless it has an earlier one.
    pub(crate) fn set_earlier(&mut self, key: K, at: T) {
        if self.by_key.get(&key).is_none_or(|current| at < *current) {
            self.set(key, at);
        }
    }

    /// The earliest deadline.
    pub(crate) fn next(&self) -> Option<T> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Returns a key's deadline, if one is set.
    pub(crate) fn get(&self, key: &K) -> Option<T> {
        self.by_key.get(key).copied()
    }

    /// Removes and returns one key whose deadline has passed.
    pub(crate) fn pop_due(&mut self, now: T) -> Option<K> {
        self.next().filter(|at| *at <= now)?;
        let (_, key) = self.due.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.due.is_empty()
    }
}
