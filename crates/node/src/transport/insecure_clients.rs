//! Tracks the clients that would be refused if TLS and authentication were required, so that the status can list them.

use ordo_wire::v1;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Time for which a client stays listed after its last connection closes.
const LISTED_FOR: Duration = Duration::from_secs(300);
/// Number of client groups above which groups without open connections are evicted. The connection limit bounds the
/// groups with open connections.
const GROUPS_MAX: usize = 4_096;
/// Minimum interval between scans for expired client groups.
const PRUNE_EVERY: Duration = Duration::from_secs(1);
/// Limits on the list in the status: the number of client groups and, below, the characters shown of an identity.
const LISTED_MAX: usize = 100;
const IDENTITY_CHARS_MAX: usize = 255;

/// The connections on one port that use plaintext or are unauthenticated, grouped by IP address, use of TLS and
/// identity.
#[derive(Debug, Default)]
pub(crate) struct InsecureClients(Mutex<ClientGroups>);

#[derive(Debug, Default)]
struct ClientGroups {
    all: BTreeMap<ClientGroupKey, ClientGroup>,
    pruned_at: Option<Instant>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ClientGroupKey {
    address: Option<IpAddr>,
    plaintext: bool,
    identity: Option<Arc<str>>,
}

#[derive(Debug, Default)]
struct ClientGroup {
    open: u32,
    closed_at: Option<Instant>,
}

/// One connection's registration in [`InsecureClients`]. Dropping this value marks the connection as closed.
#[derive(Debug)]
pub(crate) struct TrackedClient {
    clients: Arc<InsecureClients>,
    address: Option<IpAddr>,
    plaintext: bool,
    listed_as: Mutex<Option<ClientGroupKey>>,
}

impl InsecureClients {
    /// Starts tracking a connection. The connection is not listed until its first call.
    pub(crate) fn track(
        self: &Arc<Self>,
        address: Option<IpAddr>,
        plaintext: bool,
    ) -> TrackedClient {
        TrackedClient {
            clients: Arc::clone(self),
            address: address.map(|address| address.to_canonical()),
            plaintext,
            listed_as: Mutex::default(),
        }
    }

    /// Returns up to `LISTED_MAX` client groups, starting with those that have open connections, and the number of
    /// groups omitted.
    pub(crate) fn list(&self) -> (Vec<v1::InsecureClient>, u32) {
        let mut groups = self.groups();
        groups.all.retain(|_, group| group.is_listed());
        let open = groups.all.iter().filter(|(_, group)| group.open > 0);
        let closed = groups.all.iter().filter(|(_, group)| group.open == 0);
        let listed = open.chain(closed).take(LISTED_MAX).map(|(key, group)| {
            let identity = key.identity.as_deref().unwrap_or_default();
            v1::InsecureClient {
                address: key
                    .address
                    .map(|address| address.to_string())
                    .unwrap_or_default(),
                plaintext: key.plaintext,
                identity: identity.chars().take(IDENTITY_CHARS_MAX).collect(),
                connections: group.open,
            }
        });
        let omitted = groups.all.len().saturating_sub(LISTED_MAX);
        (listed.collect(), u32::try_from(omitted).unwrap_or(u32::MAX))
    }

    fn groups(&self) -> MutexGuard<'_, ClientGroups> {
        self.0.lock()
    }
}

impl ClientGroup {
    fn is_listed(&self) -> bool {
        self.open > 0 || self.closed_at.is_some_and(|at| at.elapsed() < LISTED_FOR)
    }
}

impl ClientGroups {
    /// Removes a connection from the group `key`. `closed_at` is when the connection closed, or `None` if only its
    /// identity changed.
    fn leave(&mut self, key: &ClientGroupKey, closed_at: Option<Instant>) {
        let is_due = self.pruned_at.is_none_or(|at| at.elapsed() >= PRUNE_EVERY);
        if self.all.len() > GROUPS_MAX && is_due {
            self.pruned_at = Some(Instant::now());
            self.all.retain(|_, group| group.is_listed());
        }
        let is_full = self.all.len() > GROUPS_MAX;
        let Some(group) = self.all.get_mut(key) else {
            return;
        };
        group.open -= 1;
        group.closed_at = closed_at.or(group.closed_at);
        if !group.is_listed() || (group.open == 0 && is_full) {
            self.all.remove(key);
        }
    }
}

impl TrackedClient {
    /// Records a call made with `identity`, and moves the connection to the matching group. Takes the shared lock only
    /// if the group changes.
    pub(crate) fn record_call(&self, identity: Option<&Arc<str>>) {
        let is_insecure = self.plaintext || identity.is_none();
        let mut listed_as = self.listed_as.lock();
        let before = listed_as.as_ref().map(|key| key.identity.as_ref());
        if before == is_insecure.then_some(identity) {
            return;
        }
        let mut groups = self.clients.groups();
        if let Some(key) = listed_as.take() {
            groups.leave(&key, None);
        }
        if is_insecure {
            let key = listed_as.insert(ClientGroupKey {
                address: self.address,
                plaintext: self.plaintext,
                identity: identity.cloned(),
            });
            groups.all.entry(key.clone()).or_default().open += 1;
        }
    }
}

impl Drop for TrackedClient {
    fn drop(&mut self) {
        if let Some(key) = self.listed_as.get_mut() {
            self.clients.groups().leave(key, Some(Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    fn listed(clients: &InsecureClients) -> Vec<(bool, String, u32)> {
        let listed = clients.list().0.into_iter();
        listed
            .map(|it| (it.plaintext, it.identity, it.connections))
            .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_is_listed_by_its_last_call_until_five_minutes_after_it_left() {
        let clients = Arc::new(InsecureClients::default());
        let address = Some(Ipv4Addr::LOCALHOST.into());
        let lab = Arc::from("token:lab");
        let [tls, plain, other] = [false, true, true].map(|it| clients.track(address, it));
        assert_eq!(listed(&clients), []);
        tls.record_call(None);
        assert_eq!(listed(&clients), [(false, String::new(), 1)]);
        for client in [&tls, &plain, &plain, &other] {
            client.record_call(Some(&lab));
        }
        assert_eq!(listed(&clients), [(true, lab.to_string(), 2)]);
        assert_eq!(clients.list().0[0].address, "127.0.0.1");
        drop((tls, plain, other));
        assert_eq!(listed(&clients), [(true, lab.to_string(), 0)]);
        tokio::time::advance(LISTED_FOR).await;
        assert_eq!(listed(&clients), []);
    }

    #[tokio::test(start_paused = true)]
    async fn many_clients_fill_neither_the_memory_nor_the_listing() {
        let clients = Arc::new(InsecureClients::default());
        let call_from = |address: u32| {
            let client = clients.track(Some(Ipv4Addr::from(address).into()), true);
            client.record_call(None);
            client
        };
        (0..25_000).for_each(|address| drop(call_from(address)));
        let _open = call_from(u32::MAX);
        let (listed, omitted) = clients.list();
        assert_eq!((listed.len(), listed[0].connections), (LISTED_MAX, 1));
        assert_eq!(listed.len() + omitted as usize, GROUPS_MAX + 1);
    }
}
