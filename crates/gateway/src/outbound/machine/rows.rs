//! Adds rows to the table of interfaces and frees the rows of idle interfaces, so that the table's size follows the
//! traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ordo_client::GrantState;
use ordo_client::proto::RelayUpdate;
use ordo_wire::phrases::gateway::REVOKED;

use super::tables::WrittenMessage;
use super::{InterfaceId, SendAction, SendMachine};

/// Minimum number of idle rows before a sweep frees them. A sweep has to scan all connections, so rows are freed in
/// batches.
const SWEEP_ROWS_MIN: usize = 64;

/// Finds an interface's row by name, and tracks the rows that may be freed.
#[derive(Default)]
pub(super) struct RowIndex {
    ids: BTreeMap<Arc<str>, InterfaceId>,
    /// The rows whose subscription has ended. A connection may still refer to them.
    idle: BTreeSet<InterfaceId>,
    /// The number of idle rows that the last sweep could not free.
    kept: usize,
}

impl SendMachine {
    /// Returns the row for a new subscription to an interface, or `None` if the interface is already subscribed to.
    pub fn add(&mut self, name: &Arc<str>) -> Option<InterfaceId> {
        if let Some(id) = self.rows.ids.get(name) {
            return self.rows.idle.take(id);
        }
        let id = self.interfaces.insert(Box::default());
        self.interfaces[id].name = Arc::clone(name);
        self.rows.ids.insert(Arc::clone(name), id);
        Some(id)
    }

    /// Handles a subscription that has failed or has passed to another gateway. The interface's row becomes idle.
    pub fn remove(&mut self, id: InterfaceId) {
        self.update_grant(id, &GrantState::Ended, RelayUpdate::default());
        self.rows.idle.insert(id);
    }

    /// Handles a subscription that the leader has ended without an error, as it does for an idle interface. The owner
    /// of the prefix keeps shared connections, and any connection on which a reply may still come.
    pub fn on_subscription_idle(&mut self, id: InterfaceId) {
        let interface = &mut self.interfaces[id];
        if !self.owns_prefix || interface.job.is_some() {
            return self.remove(id);
        }
        interface.epoch = None;
        self.owned_interfaces.remove(&id);
        self.withdraw(id);
        self.rows.idle.insert(id);
        if let Some(own) = self.own_connection(id)
            && !self.is_pool()
            && !self.connections[&own]
                .recent
                .iter()
                .any(WrittenMessage::may_get_late_reply)
        {
            self.drain(own);
        }
    }

    /// Records whether this gateway owns the prefix. A gateway that loses the prefix and holds no grant closes all its
    /// connections.
    pub fn set_prefix_owned(&mut self, is_owned: bool) {
        let was_owned = std::mem::replace(&mut self.owns_prefix, is_owned);
        if was_owned && !is_owned && self.owned_interfaces.is_empty() {
            self.close_all(REVOKED);
        }
    }

    pub(super) fn is_sweep_due(&self) -> bool {
        self.rows.idle.len() >= 2 * self.rows.kept + SWEEP_ROWS_MIN
    }

    /// Frees the idle rows that are no longer needed, either to match a late reply or to keep the interface's next
    /// message in order.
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
                self.rows.ids.remove(&self.interfaces.remove(id).name);
                self.rows.idle.remove(&id);
                self.emit(SendAction::Forget(id));
            }
        }
        self.rows.kept = self.rows.idle.len();
    }
}
