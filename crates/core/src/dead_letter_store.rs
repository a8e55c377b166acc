//! Lets apply read a dead letter's full row, since an interface keeps only a summary in memory.
//!
//! This is the only read from the store in apply. The read goes through a trait, so that this crate does no I/O itself.
//! A cache holds the rows that may not be stored yet, so every replica gets the same result regardless of when it last
//! wrote to its store.

use crate::ids::{DeadLetterKey, InterfaceId};
use crate::interface::DeadLetter;
use std::collections::BTreeMap;
use std::fmt;

/// Read access to the stored rows of dead letters. Only operator commands read these rows; ingests, reports and answers
/// never do.
pub trait DeadLetterStore {
    /// Returns the dead letter that was last written under this key.
    ///
    /// If a dead letter exists in the state but its row cannot be read, the caller of apply must stop without storing
    /// anything, because this replica has diverged from the others.
    fn dead_letter(&self, interface: InterfaceId, key: DeadLetterKey) -> Option<DeadLetter>;
}

/// An empty [`DeadLetterStore`], for a state that [keeps its dead letters in memory](crate::State::evict_dead_letters).
#[derive(Clone, Copy, Debug)]
pub struct NoStore;

impl DeadLetterStore for NoStore {
    fn dead_letter(&self, _: InterfaceId, _: DeadLetterKey) -> Option<DeadLetter> {
        None
    }
}

/// The full rows of the dead letters that were changed or read since the last eviction. The store may not have the
/// latest versions yet.
#[derive(Clone, Default)]
pub(crate) struct DeadLetterCache(pub(crate) BTreeMap<(InterfaceId, DeadLetterKey), DeadLetter>);

impl fmt::Debug for DeadLetterCache {
    // Omits the contents, because replicas with equal states evict the cache at different times.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeadLetterCache")
    }
}
