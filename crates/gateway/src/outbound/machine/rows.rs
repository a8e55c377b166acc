//! Adds rows to the table of interfaces, and frees those of idle ones, so that its size follows the traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use ordo_client::GrantState;
use ordo_client::proto::RelayUpdate;

use super::tables::{Interface, Sent};
use super::{InterfaceId, Machine, Output, Row};
use crate::outbound::REVOKED;

/// Least number of idle rows for which the connections are searched.
const SWEPT_FROM: usize = 64;

/// The table of interfaces, in which a freed row takes only a pointer.
#[derive(Default)]
pub(super) struct Interfaces(Vec<Option<Box<Interface>>>);

impl Interfaces {
    pub(super) fn ids(&self) -> impl Iterator<Item = InterfaceId> {
        (0..self.0.len()).filter(|id| self.0[*id].is_some())
    }

    pub(super) fn get_mut(&mut self, id: InterfaceId) -> Option<&mut Interface> {
        self.0[id].as_deref_mut()
    }
}

impl Index<InterfaceId> for Interfaces {
    type Output = Interface;

    fn index(&self, id: InterfaceId) -> &Interface {
        self.0[id].as_ref().expect("nothing refers to a freed row")
    }
}

impl IndexMut<InterfaceId> for Interfaces {
    fn index_mut(&mut self, id: InterfaceId) -> &mut Interface {
        self.get_mut(id).expect("nothing refers to a freed row")
    }
}

#[derive(Default)]
pub(super) struct Rows {
    ids: BTreeMap<Arc<str>, InterfaceId>,
    /// The rows without a subscription, to which a connection may still refer.
    idle: BTreeSet<InterfaceId>,
    /// The number of those that the last sweep had to leave.
    kept: usize,
    unused: Vec<InterfaceId>,
}

impl Machine {
    /// Returns the row for a new subscription to an interface, or `None` if it has one already.
    pub fn add(&mut self, name: &Arc<str>) -> Option<InterfaceId> {
        if let Some(id) = self.rows.ids.get(name) {
            return self.rows.idle.take(id);
        }
        let id = self.rows.unused.pop().unwrap_or_else(|| {
            self.interfaces.0.push(None);
            self.interfaces.0.len() - 1
        });
        self.interfaces.0[id].get_or_insert_default().name = Arc::clone(name);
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
        if std::mem::take(&mut interface.is_ours) {
            self.ours -= 1;
        }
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
        if was_owned && !is_owned && self.ours == 0 {
            self.close_all(REVOKED);
        }
    }

    pub(super) fn is_sweep_due(&self) -> bool {
        self.rows.idle.len() >= 2 * self.rows.kept + SWEPT_FROM
    }

    /// Frees the idle rows that no connection needs for a late reply, or for the order of their next messages.
    /// No row may be marked.
    pub(super) fn sweep(&mut self) {
        let mut needed = BTreeSet::new();
        for connection in self.connections.values() {
            let carried = connection.recent.iter().chain(&connection.writing);
            needed.extend(carried.map(|sent| sent.interface).chain([connection.user]));
            needed.extend(&connection.awaiting);
        }
        for id in &self.rows.idle - &needed {
            if !self.interfaces[id].is_queued && self.bound_to(id).is_none() {
                self.unbind(id);
                let freed = self.interfaces.0[id].take().expect("it was just read");
                if let Some(at) = freed.wake_at {
                    self.timers.remove(&(at, Row::Interface(id)));
                }
                self.emit(Output::Forget(id));
                self.rows.ids.remove(&freed.name);
                self.rows.idle.remove(&id);
                self.rows.unused.push(id);
            }
        }
        for connection in self.connections.values_mut() {
            connection
                .bound
                .retain(|id| self.interfaces.0[*id].is_some());
        }
        self.rows.kept = self.rows.idle.len();
    }
}
