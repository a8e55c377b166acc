//! What a node knows about restores off the machine thread. Every call needs its incarnation.

use crate::metrics::Metrics;
use ordo_backup::Mark;
use ordo_core::{Incarnation, State};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

/// The incarnation of this node's state, and the number of its interfaces that are held since a restore.
pub(crate) struct Restores {
    incarnation: AtomicU32,
    held_interfaces: AtomicU64,
    /// Present while the cluster is superseded.
    mark: RwLock<Option<Mark>>,
    metrics: Arc<Metrics>,
}

impl Restores {
    pub(super) const fn new(metrics: Arc<Metrics>) -> Self {
        Self {
            incarnation: AtomicU32::new(Incarnation::FIRST.0),
            held_interfaces: AtomicU64::new(0),
            mark: RwLock::new(None),
            metrics,
        }
    }

    /// Takes both over from the state. Runs on the machine thread.
    pub(crate) fn follow(&self, state: &State) {
        let incarnation = state.incarnation().0;
        let held = state.held_interfaces().any;
        self.incarnation.store(incarnation, Ordering::Release);
        self.held_interfaces.store(held, Ordering::Release);
        self.metrics.incarnation.set(incarnation.into());
        self.metrics.held_interfaces.set(held.cast_signed());
    }

    /// Takes the cluster's mark, or its removal. Returns true if that is a change.
    pub(super) fn set_mark(&self, mark: Mark) -> bool {
        self.metrics.superseded.set(i64::from(!mark.is_removed));
        let new = (!mark.is_removed).then_some(mark);
        let mut current = self.mark.write().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *current, new) != new
    }

    /// The refusal of a superseded cluster. Its reason sends clients of every version on to their other addresses.
    pub(crate) fn superseded(&self) -> Option<Failure> {
        let mark = (*self.mark.read().unwrap_or_else(PoisonError::into_inner))?;
        let text = format!(
            "cluster {} was superseded {}, and serves no clients; use the new cluster, and stop the old nodes",
            mark.cluster_id,
            mark.describe()
        );
        Some(Failure::new(Reason::OldIncarnation, text))
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        Incarnation(self.incarnation.load(Ordering::Acquire))
    }

    pub(crate) fn held_interfaces(&self) -> u64 {
        self.held_interfaces.load(Ordering::Acquire)
    }
}
