//! What holds after every step. Debug builds check it, and so all tests and simulations do.

use super::Machine;
use super::tables::{Phase, Progress};

/// Larger tables are not checked, so that the work for a step does not grow with them.
const ROWS_MAX: usize = 32;

impl Machine {
    pub(super) fn check_invariants(&self) {
        if self.interfaces.ids().nth(ROWS_MAX).is_some() {
            return;
        }
        let connections = || self.connections.values();
        let ours = self
            .interfaces
            .ids()
            .filter(|id| self.interfaces[*id].is_ours);
        let dialing = connections().filter(|connection| connection.phase == Phase::Dialing);
        assert_eq!((ours.count(), dialing.count()), (self.ours, self.dialing));
        assert!(self.connections.len() <= self.capacity);
        for (.., id) in &self.free {
            let free = &self.connections[id];
            assert!(matches!(free.phase, Phase::Open | Phase::Spent) && free.writing.is_none());
        }
        for id in self.interfaces.ids() {
            let interface = &self.interfaces[id];
            let queued = connections()
                .flat_map(|connection| &connection.queue)
                .chain(&self.queue);
            assert_eq!(
                queued.filter(|other| **other == id).count(),
                usize::from(interface.is_queued)
            );
            let awaits = connections()
                .filter(|connection| connection.awaiting.contains(&id))
                .count();
            let home = self.home(id).map(|(_, home)| home);
            match interface.flight.as_ref().map(|flight| &flight.progress) {
                Some(Progress::Writing) => {
                    assert!(awaits == 0 && home.is_some_and(|home| home.writing.is_some()))
                }
                Some(Progress::Written { .. } | Progress::Committed { .. }) => {
                    assert_eq!(awaits, 1)
                }
                // The cluster's answer about other messages may outlast the connection.
                Some(Progress::Doubted { .. }) => assert_eq!(awaits, usize::from(home.is_some())),
                _ => assert_eq!(awaits, 0),
            }
        }
    }
}
