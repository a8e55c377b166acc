//! Reports quarantined interfaces in the node's log and metrics.
//!
//! Apply quarantines an interface on every replica but cannot do I/O, so this code runs after apply, on followers too.
//! Each quarantine is logged once, so that later changes of the interface do not repeat the error.

use crate::metrics::{Metrics, gauge_of};
use ordo_core::{Effect, Interface, InterfaceId, State};
use std::collections::BTreeSet;

/// The interfaces that have been logged as quarantined, or as about to be quarantined.
#[derive(Debug, Default)]
pub(super) struct QuarantineLog(BTreeSet<InterfaceId>);

impl QuarantineLog {
    /// Logs all quarantined interfaces afresh. Called after the state was loaded, or replaced by a snapshot.
    pub(super) fn rescan(&mut self, state: &State, metrics: &Metrics) {
        self.0.clear();
        for interface in state.interfaces() {
            if let Some(quarantine) = interface.quarantine_text() {
                self.0.insert(interface.id);
                tracing::error!(interface = %interface.name, "{quarantine}");
            }
        }
        self.update_gauge(metrics);
    }

    /// Logs the quarantines that the applied entries have begun or lifted.
    pub(super) fn log_changes(&mut self, state: &State, effects: &[Effect], metrics: &Metrics) {
        for effect in effects {
            let Effect::Interface { interface: id } = effect else {
                continue;
            };
            let interface = state.interface(*id);
            let quarantine = interface.and_then(Interface::quarantine_text);
            match (interface, quarantine) {
                (Some(interface), Some(quarantine)) => {
                    if self.0.insert(*id) {
                        tracing::error!(interface = %interface.name, "{quarantine}");
                    }
                }
                (Some(interface), None) => {
                    if self.0.remove(id) {
                        tracing::warn!(interface = %interface.name, "the quarantine is lifted: every invariant holds");
                    }
                }
                (None, _) => {
                    // The interface was deleted.
                    self.0.remove(id);
                }
            }
            self.update_gauge(metrics);
        }
    }

    fn update_gauge(&self, metrics: &Metrics) {
        metrics
            .quarantined_interfaces
            .set(gauge_of(self.0.len() as u64));
    }
}
