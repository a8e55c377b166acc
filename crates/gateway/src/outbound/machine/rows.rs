//! Adds rows to the table of interfaces and frees the rows of idle interfaces, so that the table's size follows the
//! traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ordo_client::GrantState;
use ordo_client::proto::RelayUpdate;
use ordo_wire::phrases::gateway::REVOKED;

use super::tables::WrittenMessage;
use super::{ConnectionId, InterfaceId, SendAction, SendId, SendMachine};

/// Minimum number of idle rows in the table of interfaces before a sweep frees them. A sweep has to scan all
/// connections, so rows are freed in batches.
const SWEEP_ROWS_MIN: usize = 64;

/// Finds a row in the gateway's table of interfaces by `[[send]]` and name, and tracks the rows that may be freed.
#[derive(Default)]
pub(super) struct RowIndex {
    ids: BTreeMap<(SendId, Arc<str>), InterfaceId>,
    /// The interfaces whose subscription has ended, and whose rows in the table of interfaces may be freed. A
    /// connection may still refer to those rows.
    idle: BTreeSet<InterfaceId>,
    /// The number of idle rows in the table of interfaces that the last sweep could not free.
    kept: usize,
}

impl SendMachine {
    /// Returns the interface's row in the table of interfaces for a new subscription, or `None` if the interface is
    /// already subscribed to.
    pub fn add(&mut self, send: SendId, name: &Arc<str>) -> Option<InterfaceId> {
        let key = (send, Arc::clone(name));
        if let Some(id) = self.rows.ids.get(&key) {
            return self.rows.idle.take(id);
        }
        let id = self.interfaces.insert(Box::default());
        self.interfaces[id].name = Arc::clone(name);
        self.interfaces[id].send = send;
        self.rows.ids.insert(key, id);
        Some(id)
    }

    /// Handles a subscription that has failed or has passed to another gateway. The interface's row in the table of
    /// interfaces is marked idle, so that it may be freed.
    pub fn remove(&mut self, id: InterfaceId) {
        self.update_grant(id, &GrantState::Ended, RelayUpdate::default());
        self.rows.idle.insert(id);
    }

    /// Handles a subscription that the leader has ended without an error, as it does for an idle interface. If this
    /// gateway owns the interface's prefix, it keeps shared connections, and any connection on which a reply may still
    /// come.
    pub fn on_subscription_idle(&mut self, id: InterfaceId) {
        let interface = &mut self.interfaces[id];
        let send = &mut self.sends[interface.send];
        if !send.owns_prefix || interface.job.is_some() {
            return self.remove(id);
        }
        interface.epoch = None;
        send.owned_interfaces.remove(&id);
        self.withdraw(id);
        self.rows.idle.insert(id);
        if let Some(own) = self.own_connection(id)
            && !self.is_pool
            && !self.connections[&own]
                .recent
                .iter()
                .any(WrittenMessage::may_get_late_reply)
        {
            self.drain(own);
        }
    }

    /// Records whether this gateway owns the prefix of interface names to which it subscribed. A gateway that loses the
    /// prefix and holds no grant under it closes the prefix's connections.
    pub fn set_prefix_owned(&mut self, send: SendId, is_owned: bool) {
        let was_owned = std::mem::replace(&mut self.sends[send].owns_prefix, is_owned);
        if was_owned && !self.sends[send].is_served() {
            for connection in self.connections_only_of(send) {
                self.close(connection, REVOKED);
            }
        }
    }

    /// Returns the connections that no other `[[send]]` uses for which this gateway holds a grant or the prefix.
    pub(super) fn connections_only_of(&self, send: SendId) -> Vec<ConnectionId> {
        let is_other = |user: &InterfaceId| {
            let other = self.interfaces[*user].send;
            other != send && self.sends[other].is_served()
        };
        let unshared = self.connections.iter().filter(|(_, connection)| {
            let writer = connection.writing.iter().map(|sent| &sent.interface);
            let mut users = writer
                .chain([&connection.last_interface])
                .chain(&connection.queue)
                .chain(&connection.awaiting)
                .chain(&connection.bound);
            !users.any(is_other)
        });
        unshared.map(|(id, _)| *id).collect()
    }

    pub(super) fn is_sweep_due(&self) -> bool {
        self.rows.idle.len() >= 2 * self.rows.kept + SWEEP_ROWS_MIN
    }

    /// Frees the idle rows in the table of interfaces, except those that are still needed to match a late reply or to
    /// keep the interface's next message in order.
    pub(super) fn sweep(&mut self) {
        let mut needed = BTreeSet::new();
        for connection in self.connections.values() {
            let carried = connection.recent.iter().chain(&connection.writing);
            needed.extend(carried.chain(&connection.older).map(|sent| sent.interface));
            needed.extend(
                connection
                    .awaiting
                    .iter()
                    .chain([&connection.last_interface]),
            );
        }
        for id in &self.rows.idle - &needed {
            if !self.interfaces[id].is_queued && self.bound_connection(id).is_none() {
                self.unbind(id);
                let freed = self.interfaces.remove(id);
                self.rows.ids.remove(&(freed.send, freed.name));
                self.rows.idle.remove(&id);
                self.emit(SendAction::Forget(id));
            }
        }
        self.rows.kept = self.rows.idle.len();
    }
}
