//! A hash map for code that simulations must be able to replay.

/// A map whose iteration order is the same in every run: the hasher has fixed keys.
pub(crate) type FixedMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::FixedState>;
