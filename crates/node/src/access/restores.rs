//! A copy of the cluster's restore status that can be read outside the machine thread, because every call needs the
//! incarnation.

use crate::metrics::Metrics;
use ordo_backup::SupersededMark;
use ordo_core::{Incarnation, State};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// The incarnation of this node's state, the number of interfaces under a restore hold, and whether the cluster is
/// superseded.
pub(crate) struct RestoreStatus {
    incarnation: AtomicU32,
    held_interfaces: AtomicU64,
    /// The backup repository's mark that this cluster is superseded; `None` if there is no such mark.
    mark: RwLock<Option<SupersededMark>>,
    metrics: Arc<Metrics>,
}

impl RestoreStatus {
    pub(super) const fn new(metrics: Arc<Metrics>) -> Self {
        Self {
            incarnation: AtomicU32::new(Incarnation::FIRST.0),
            held_interfaces: AtomicU64::new(0),
            mark: RwLock::new(None),
            metrics,
        }
    }

    /// Copies the incarnation and the number of held interfaces from the state, and updates their metrics. Runs on the
    /// machine thread.
    pub(crate) fn update_from(&self, state: &State) {
        let incarnation = state.incarnation().0;
        let held = state.held_interfaces().any;
        self.incarnation.store(incarnation, Ordering::Release);
        self.held_interfaces.store(held, Ordering::Release);
        self.metrics.incarnation.set(incarnation.into());
        self.metrics.held_interfaces.set(held.cast_signed());
    }

    /// Stores the mark that this cluster is superseded, or clears it if `mark.is_removed`. Returns true if the stored
    /// mark changed.
    pub(super) fn set_mark(&self, mark: SupersededMark) -> bool {
        self.metrics.superseded.set(i64::from(!mark.is_removed));
        let new = (!mark.is_removed).then_some(mark);
        let mut current = self.mark.write();
        std::mem::replace(&mut *current, new) != new
    }

    /// Returns the failure with which a superseded cluster refuses calls; `None` if the cluster is not superseded. The
    /// reason `OldIncarnation` makes clients of every version try their other addresses.
    pub(crate) fn superseded(&self) -> Option<Failure> {
        let mark = (*self.mark.read())?;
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
