//! Adds rows to the table of interfaces, and frees those of idle ones, so that its size follows the traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ordo_client::GrantState;
use ordo_client::proto::RelayUpdate;

use super::tables::Sent;
use super::{InterfaceId, Machine, Output};
use crate::outbound::REVOKED;

/// Least number of idle rows for which the connections are searched.
const SWEPT_FROM: usize = 64;

#[derive(Default)]
pub(super) struct Rows {
    ids: BTreeMap<Arc<str>, InterfaceId>,
    /// The rows without a subscription, to which a connection may still refer.
    idle: BTreeSet<InterfaceId>,
    /// The number of those that the last sweep had to leave.
    kept: usize,
}

impl Machine {
    /// Returns the row for a new subscription to an interface, or `None` if it has one already.
    pub fn add(&mut self, name: &Arc<str>) -> Option<InterfaceId> {
        if let Some(id) = self.rows.ids.get(name) {
            return self.rows.idle.take(id);
        }
        let id = self.interfaces.insert(Box::default());
        self.interfaces[id].name = Arc::clone(name);
        self.rows.ids.insert(Arc::clone(name), id);
        Some(id)
    }

    /// Notes that an interface's subscription has failed, or has passed to another gateway.
    pub fn remove(&mut self, id: InterfaceId) {
        self.follow(id, &GrantState::Ended, RelayUpdate::default());
        self.rows.idle.insert(id);
    }

    /// Notes that the leader has ended a subscription without an error. The owner of the prefix keeps its shared
    /// connections, and those on which a reply may still come.
    pub fn rest(&mut self, id: InterfaceId) {
        let interface = &mut self.interfaces[id];
        if !self.owns_prefix || interface.job.is_some() {
            return self.remove(id);
        }
        interface.epoch = None;
        self.ours.remove(&id);
        self.withdraw(id);
        self.rows.idle.insert(id);
        if let Some(own) = self.own_connection(id)
            && !self.is_pool()
            && !self.connections[&own].recent.iter().any(Sent::is_pending)
        {
            self.drain(own);
        }
    }

    /// Follows the ownership of the prefix, without which a gateway keeps connections only for its grants.
    pub fn own_prefix(&mut self, is_owned: bool) {
        let was_owned = std::mem::replace(&mut self.owns_prefix, is_owned);
        if was_owned && !is_owned && self.ours.is_empty() {
            self.close_all(REVOKED);
        }
    }

    pub(super) fn is_sweep_due(&self) -> bool {
        self.rows.idle.len() >= 2 * self.rows.kept + SWEPT_FROM
    }

    /// Frees the idle rows that no connection needs for a late reply, or for the order of their next messages.
    pub(super) fn sweep(&mut self) {
        let mut needed = BTreeSet::new();
        for connection in self.connections.values() {
            let carried = connection.recent.iter().chain(&connection.writing);
            needed.extend(carried.chain(&connection.older).map(|sent| sent.interface));
            needed.extend(connection.awaiting.iter().chain([&connection.user]));
        }
        for id in &self.rows.idle - &needed {
            if !self.interfaces[id].is_queued && self.bound_to(id).is_none() {
                self.unbind(id);
                self.rows.ids.remove(&self.interfaces.remove(id).name);
                self.rows.idle.remove(&id);
                self.emit(Output::Forget(id));
            }
        }
        self.rows.kept = self.rows.idle.len();
    }
}
