//! Groups the messages that one worker holds by the time at which their leases are next checked.
//!
//! Thousands of messages come and go between two checks, and many share a time. Only the times are kept sorted, so no
//! assignment or report searches among the messages. Removing a message only decrements its bucket's count, and the
//! entry stays until the whole bucket is dropped. Callers must therefore check which of the listed messages are still
//! held.

use crate::ids::MessageRef;
use ordo_core::ClusterTime;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The messages that a worker holds, grouped by the time of their next lease check.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    by_time: BTreeMap<ClusterTime, LeaseBucket>,
    held: usize,
}

/// The messages whose leases are checked at the same time.
#[derive(Debug, Default)]
struct LeaseBucket {
    messages: Vec<MessageRef>,
    /// Number of entries in `messages` that the worker still holds.
    held: usize,
}

impl Leases {
    /// Number of messages that the worker holds.
    pub(crate) const fn len(&self) -> usize {
        self.held
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.held == 0
    }

    /// Adds a message whose lease is to be checked at time `at`.
    pub(crate) fn add(&mut self, at: ClusterTime, message: MessageRef) {
        let listed = self.by_time.entry(at).or_default();
        listed.messages.push(message);
        listed.held += 1;
        self.held += 1;
    }

    /// Decrements the count of held messages whose lease check is at time `at`. The message itself stays listed until
    /// that count reaches zero.
    pub(crate) fn remove(&mut self, at: ClusterTime) {
        let Entry::Occupied(mut listed) = self.by_time.entry(at) else {
            return;
        };
        self.held -= 1;
        listed.get_mut().held -= 1;
        if listed.get().held == 0 {
            listed.remove();
        }
    }

    /// Removes and returns the earliest bucket, with its time, if that time has passed. The bucket may include messages
    /// that are no longer held.
    pub(crate) fn pop_due(&mut self, now: ClusterTime) -> Option<(ClusterTime, Vec<MessageRef>)> {
        let first = self.by_time.first_entry()?;
        if *first.key() > now {
            return None;
        }
        let (at, listed) = first.remove_entry();
        self.held -= listed.held;
        Some((at, listed.messages))
    }

    /// Returns the time of the next lease check.
    pub(crate) fn next(&self) -> Option<ClusterTime> {
        let (at, _) = self.by_time.first_key_value()?;
        (*at != ClusterTime::NEVER).then_some(*at)
    }

    /// Returns all listed messages, including duplicates and messages that are no longer held.
    pub(crate) fn listed_messages(&self) -> impl Iterator<Item = MessageRef> {
        let lists = self.by_time.values();
        lists.flat_map(|listed| listed.messages.iter().copied())
    }
}
