//! Previews the effect of releasing interfaces from their restore holds.

use crate::calls::scope::InterfaceScope;
use ordo_core::limits::RELEASED_AT_ONCE;
use ordo_core::{Destination, Interface, ReleaseInterfaces, State};
use ordo_wire::v1;

/// A command that releases a batch of interfaces from their restore holds, with counts of its effects.
pub(crate) struct ReleaseBatch {
    pub(crate) command: ReleaseInterfaces,
    pub(crate) counts: v1::ReleaseInterfacesResponse,
}

impl ReleaseBatch {
    pub(crate) fn new(ingest: bool, delivery: bool) -> Self {
        Self {
            command: ReleaseInterfaces {
                interfaces: Vec::new(),
                ingest,
                delivery,
            },
            counts: v1::ReleaseInterfacesResponse::default(),
        }
    }

    pub(crate) fn add(&mut self, interface: &Interface) {
        let Self { command, counts } = self;
        if command.affects(interface) {
            command.interfaces.push(interface.id);
        }
        let ingest = interface.is_ingest_held();
        let delivery = interface.is_delivery_held();
        let ahead = interface.destinations.iter().filter_map(Destination::ahead);
        counts.interfaces += 1;
        if ingest && command.ingest {
            counts.ingest_released += 1;
        }
        if ingest && !command.ingest {
            counts.ingest_held += 1;
        }
        if delivery && command.delivery {
            counts.delivery_released += 1;
        }
        if delivery && !command.delivery {
            counts.delivery_held += 1;
        }
        counts.receivers_ahead += ahead.count() as u64;
    }

    /// Adds the interfaces in `scope` whose names sort after `after`, as many as one command may release from their
    /// restore holds.
    pub(crate) fn add_after(&mut self, state: &State, scope: &InterfaceScope, after: &str) {
        let mut found = scope.interfaces_after(state, after);
        let mut last = "";
        for interface in found.by_ref().take(RELEASED_AT_ONCE) {
            self.add(interface);
            last = &interface.name;
        }
        self.counts.next_after = found.next().map_or("", |_| last).to_owned();
    }
}
