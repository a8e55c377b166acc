//! Locks a mutex, ignoring poisoning.
//!
//! The panic that poisoned the mutex already stops the node, so a second panic would add nothing.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks `mutex` even if it is poisoned. This is safe because the data behind this crate's locks is consistent between
/// any two statements, and the panic stops the node anyway.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
