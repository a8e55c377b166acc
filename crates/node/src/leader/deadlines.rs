//! A set of timers, at most one for each key.
//!
//! A tick needs the earliest deadlines, so they are kept in order. A key's deadline is looked up far more often, once
//! for each acknowledgment, so a hash map beside the ordered set finds it without a search.

use foldhash::HashMap;
use std::collections::BTreeSet;
use std::hash::Hash;

/// Deadlines, at most one for each key; in monotonic or in cluster time.
#[derive(Debug)]
pub(crate) struct Deadlines<T, K> {
    due: BTreeSet<(T, K)>,
    /// Nothing goes through it. Clients choose some of the keys, so the hasher's are random.
    of: HashMap<K, T>,
}

impl<T, K> Default for Deadlines<T, K> {
    fn default() -> Self {
        Self {
            due: BTreeSet::new(),
            of: HashMap::default(),
        }
    }
}

impl<T: Ord + Copy, K: Ord + Clone + Hash> Deadlines<T, K> {
    /// Sets a key's deadline, in place of an earlier setting.
    pub(crate) fn set(&mut self, key: K, at: T) {
        if let Some(before) = self.of.insert(key.clone(), at) {
            self.due.remove(&(before, key.clone()));
        }
        self.due.insert((at, key));
    }

    /// Removes a key's deadline.
    pub(crate) fn clear(&mut self, key: K) {
        if let Some(before) = self.of.remove(&key) {
            self.due.remove(&(before, key));
        }
    }

    /// Sets a key's deadline unless it has an earlier one.
    pub(crate) fn set_earlier(&mut self, key: K, at: T) {
        if self.of.get(&key).is_none_or(|current| at < *current) {
            self.set(key, at);
        }
    }

    /// The earliest deadline.
    pub(crate) fn next(&self) -> Option<T> {
        self.due.first().map(|(at, _)| *at)
    }

    /// The deadline of a key, if it has one.
    pub(crate) fn get(&self, key: &K) -> Option<T> {
        self.of.get(key).copied()
    }

    /// Removes and returns one key whose deadline has passed.
    pub(crate) fn pop_due(&mut self, now: T) -> Option<K> {
        self.next().filter(|at| *at <= now)?;
        let (_, key) = self.due.pop_first()?;
        self.of.remove(&key);
        Some(key)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.due.is_empty()
    }
}
