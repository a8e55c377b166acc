//! What a node knows about restores off the machine thread. Every call needs its incarnation.

use crate::metrics::Metrics;
use ordo_core::{Incarnation, State};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// The incarnation of this node's state, and the number of its interfaces that are held since a restore.
pub(crate) struct Restores {
    incarnation: AtomicU32,
    held_interfaces: AtomicU64,
    metrics: Arc<Metrics>,
}

impl Restores {
    pub(super) const fn new(metrics: Arc<Metrics>) -> Self {
        Self {
            incarnation: AtomicU32::new(Incarnation::FIRST.0),
            held_interfaces: AtomicU64::new(0),
            metrics,
        }
    }

    /// Takes both over from the state. Runs on the machine thread.
    pub(crate) fn follow(&self, state: &State) {
        let (incarnation, held) = (state.incarnation().0, state.held_interfaces().any);
        self.incarnation.store(incarnation, Ordering::Release);
        self.held_interfaces.store(held, Ordering::Release);
        self.metrics.incarnation.set(incarnation.into());
        self.metrics.held_interfaces.set(held.cast_signed());
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        Incarnation(self.incarnation.load(Ordering::Acquire))
    }

    pub(crate) fn held_interfaces(&self) -> u64 {
        self.held_interfaces.load(Ordering::Acquire)
    }
}
