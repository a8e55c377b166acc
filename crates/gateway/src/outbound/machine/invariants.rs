//! The invariants of the state machine. Debug builds, and therefore all tests and simulations, check them after every
//! step.

use super::SendMachine;
use super::tables::{ConnectionPhase, FlightPhase};

/// The invariants are not checked if there are more interfaces than this, so that the cost of a step does not grow with
/// the number of interfaces.
const ROWS_MAX: usize = 32;

impl SendMachine {
    pub(super) fn check_invariants(&self) {
        if self.interfaces.len() > ROWS_MAX {
            return;
        }
        let connections = || self.connections.values();
        for (id, connection) in &self.connections {
            assert_eq!(
                self.dialing.contains(id),
                connection.phase == ConnectionPhase::Dialing
            );
        }
        assert!(self.pool_size() <= self.capacity);
        for (.., id) in &self.free {
            let free = &self.connections[id];
            assert!(
                matches!(free.phase, ConnectionPhase::Open | ConnectionPhase::Spent)
                    && free.writing.is_none()
            );
        }
        for (id, interface) in &self.interfaces {
            let queued = connections().flat_map(|connection| &connection.queue);
            let places = queued.chain(&self.queue).filter(|other| **other == id);
            assert_eq!(places.count(), usize::from(interface.is_queued));
            let awaiting = connections().filter(|connection| connection.awaiting.contains(&id));
            let home = self.last_connection(id).map(|(_, home)| home);
            let is_awaited = match interface.progress() {
                Some(FlightPhase::Written { .. } | FlightPhase::Committed) => true,
                // The lookup in the cluster for an ambiguous reply may outlast the connection.
                Some(FlightPhase::Doubted { .. }) => home.is_some(),
                _ => false,
            };
            assert_eq!(awaiting.count(), usize::from(is_awaited));
            let is_writing = matches!(interface.progress(), Some(FlightPhase::Writing));
            assert!(!is_writing || home.is_some_and(|home| home.writing.is_some()));
        }
    }
}
