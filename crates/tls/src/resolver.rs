//! Resolves the host names of nodes, and falls back to their last known addresses when DNS fails or hangs.
//!
//! Every new connection starts a fresh lookup, so the cached addresses need no expiry. A lookup cannot be cancelled, so
//! each name has at most one in flight. Lookups run on plain threads, because a runtime would wait for its blocking
//! tasks at shutdown. A result that comes too late for one connection is used by the next.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long connections wait for a DNS lookup, counted from its start, if the name has no cached addresses.
pub const RESOLVE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long connections wait for a DNS lookup before they fall back to cached addresses. This is short, because workers
/// have only 200 ms to reach a new leader.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(50);
const NAMES_MAX: usize = 64;

type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// A DNS resolver that caches the last addresses of each name, as a fallback.
pub struct Resolver {
    look_up: Arc<LookUp>,
    hosts: Mutex<BTreeMap<String, watch::Sender<HostLookupState>>>,
}

#[derive(Default)]
struct HostLookupState {
    /// The addresses from the last successful lookup, with port 0.
    addresses: Vec<SocketAddr>,
    /// When the lookup in flight started. `None` if no lookup is in flight.
    lookup_started_at: Option<Instant>,
    /// The error of the last lookup, if that lookup failed.
    error: Option<io::Error>,
}

impl Resolver {
    /// Creates a resolver that uses the operating system's DNS lookup.
    pub fn system() -> Self {
        Self::new(Arc::new(|name| Ok((name, 0).to_socket_addrs()?.collect())))
    }

    fn new(look_up: Arc<LookUp>) -> Self {
        let hosts = Mutex::default();
        Self { look_up, hosts }
    }

    /// Returns the addresses of a name, falling back to cached ones if the lookup fails or is slow. After an error,
    /// [`Self::describe_problem`] gives the reason.
    pub async fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let mut host = self.refresh(name).subscribe();
        let deadline = host.borrow().deadline();
        if let Some(deadline) = deadline {
            let _ = timeout_at(
                deadline,
                host.wait_for(|state| state.lookup_started_at.is_none()),
            )
            .await;
        }
        let addresses = host.borrow().addresses.clone();
        if addresses.is_empty() {
            return Err(io::Error::other("no address is known"));
        }
        Ok(addresses)
    }

    /// Resolves a name in the background, before a connection needs it.
    pub fn prefetch(&self, name: &str) {
        self.refresh(name);
    }

    /// Returns a human-readable explanation if the last lookup of `name` has failed, or the current one is overdue.
    pub fn describe_problem(&self, name: &str) -> Option<String> {
        let hosts = self.hosts.lock();
        let host = hosts.get(name)?.borrow();
        let is_late = host
            .lookup_started_at
            .is_some_and(|at| at.elapsed() >= REFRESH_TIMEOUT);
        match &host.error {
            Some(error) => Some(format!("DNS cannot resolve {name}: {error}")),
            None => is_late.then(|| format!("DNS has not answered for {name}")),
        }
    }

    /// Starts a lookup of `name` unless one is in flight. Returns the channel that holds the name's state.
    fn refresh(&self, name: &str) -> watch::Sender<HostLookupState> {
        let mut hosts = self.hosts.lock();
        if hosts.len() >= NAMES_MAX && !hosts.contains_key(name) {
            tracing::warn!("forgetting an address: the nodes have more than {NAMES_MAX} names");
            hosts.pop_first();
        }
        let host = hosts.entry(name.to_owned()).or_default().clone();
        if host.borrow().lookup_started_at.is_some() {
            return host;
        }
        host.send_modify(|state| state.lookup_started_at = Some(Instant::now()));
        let look_up = Arc::clone(&self.look_up);
        let name = name.to_owned();
        let asked = host.clone();
        let thread = std::thread::Builder::new().name("ordo-dns".to_owned());
        let started = thread.spawn(move || {
            let answer = look_up(&name);
            if let Err(error) = &answer
                && asked.borrow().was_resolved()
            {
                tracing::warn!(
                    "DNS cannot resolve {name}, so its last addresses are used: {error}"
                );
            }
            asked.send_modify(|state| state.finish_lookup(answer));
        });
        if let Err(error) = started {
            host.send_modify(|state| state.finish_lookup(Err(error)));
        }
        host
    }
}

impl HostLookupState {
    /// Returns the time until which connections wait for the lookup in flight, or `None` if there is no such lookup.
    fn deadline(&self) -> Option<Instant> {
        let limit = if self.addresses.is_empty() {
            RESOLVE_TIMEOUT
        } else {
            REFRESH_TIMEOUT
        };
        Some(self.lookup_started_at? + limit)
    }

    /// Returns true if the last lookup succeeded.
    fn was_resolved(&self) -> bool {
        self.error.is_none() && !self.addresses.is_empty()
    }

    fn finish_lookup(&mut self, answer: io::Result<Vec<SocketAddr>>) {
        self.lookup_started_at = None;
        self.error = answer.map(|addresses| self.addresses = addresses).err();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_last_addresses_serve_while_dns_hangs_or_fails() {
        let (answers, answer) = std::sync::mpsc::channel();
        let answer = Mutex::new(answer);
        let next = move |_: &str| answer.lock().recv().map_err(io::Error::other)?;
        let resolver = Resolver::new(Arc::new(next));
        let answer = async |answer| {
            let mut host = resolver.refresh("n1").subscribe();
            answers.send(answer).unwrap();
            host.wait_for(|it| it.lookup_started_at.is_none())
                .await
                .unwrap();
        };
        let at = |n| vec![SocketAddr::from(([127, 0, 0, n], 0))];
        resolver.resolve("n1").await.unwrap_err();
        assert_eq!(
            resolver.describe_problem("n1").unwrap(),
            "DNS has not answered for n1"
        );

        answer(Ok(at(1))).await;
        let began = Instant::now();
        for _ in 0..3 {
            assert_eq!(resolver.resolve("n1").await.unwrap(), at(1));
        }
        assert_eq!(began.elapsed(), REFRESH_TIMEOUT);

        answer(Err(io::Error::other("down"))).await;
        assert_eq!(resolver.resolve("n1").await.unwrap(), at(1));
        assert_eq!(
            resolver.describe_problem("n1").unwrap(),
            "DNS cannot resolve n1: down"
        );

        answer(Ok(at(2))).await;
        assert_eq!(resolver.describe_problem("n1"), None);
        assert_eq!(resolver.resolve("n1").await.unwrap(), at(2));
    }
}
