//! Limits the streams and connections of each identity, so that one identity cannot exhaust the node's capacity. Also
//! tracks which tokens are in use, for the warnings about expiring tokens.

use crate::config::AccessConfig;
use ordo_core::access::TOKEN_PREFIX;
use ordo_core::limits::TOKENS_MAX;
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a token counts as in use after its last call. This is long enough to cover a weekly job.
const IN_USE_FOR: Duration = Duration::from_hours(8 * 24);

/// The open calls of each identity. A connection counts toward the identity's limit only while it carries a call. Idle
/// connections are closed when the port is full.
pub(super) struct IdentityUsage {
    connections_max: usize,
    calls_max: usize,
    open: Mutex<BTreeMap<Arc<str>, IdentityCalls>>,
    /// When each token's last call ended, by the token's identity.
    last_used: Mutex<BTreeMap<Arc<str>, Instant>>,
}

#[derive(Default)]
struct IdentityCalls {
    calls: usize,
    by_connection: BTreeMap<u64, usize>,
}

/// Counts one call against its identity's limits until the permit is dropped.
pub(crate) struct CallPermit {
    usage: Arc<IdentityUsage>,
    identity: Arc<str>,
    connection: u64,
}

impl IdentityUsage {
    pub(super) fn new(config: &AccessConfig) -> Arc<Self> {
        Arc::new(Self {
            connections_max: config.connections_per_identity as usize,
            calls_max: config.streams_per_identity as usize,
            open: Mutex::default(),
            last_used: Mutex::default(),
        })
    }

    pub(super) fn acquire_permit(
        self: &Arc<Self>,
        identity: &Arc<str>,
        connection: u64,
    ) -> Result<CallPermit, Failure> {
        let mut all = self.open();
        let open = all.entry(Arc::clone(identity)).or_default();
        let is_new = !open.by_connection.contains_key(&connection);
        let (limit, what) = if open.calls >= self.calls_max {
            (self.calls_max, "streams")
        } else if is_new && open.by_connection.len() >= self.connections_max {
            (self.connections_max, "connections")
        } else {
            open.calls += 1;
            *open.by_connection.entry(connection).or_default() += 1;
            return Ok(CallPermit {
                usage: Arc::clone(self),
                identity: Arc::clone(identity),
                connection,
            });
        };
        let text = format!(
            "{identity} already has {limit} {what} on this node, the limit of access.{what}_per_identity"
        );
        Err(Failure::new(Reason::RateLimited, text).retry_after(RETRY_AFTER))
    }

    /// Returns the identities that have an open call and the tokens that were used recently, each with the time since
    /// its last use.
    pub(super) fn in_use(&self) -> BTreeMap<Arc<str>, Duration> {
        let open: Vec<_> = self.open().keys().cloned().collect();
        let mut last_used = self.last_used.lock();
        last_used.retain(|_, at| at.elapsed() < IN_USE_FOR);
        let recent = last_used
            .iter()
            .map(|(token, at)| (Arc::clone(token), at.elapsed()));
        recent
            .chain(open.into_iter().map(|identity| (identity, Duration::ZERO)))
            .collect()
    }

    /// Records that a call with a token has ended, or was refused because the token has expired.
    pub(super) fn note_use(&self, token: &Arc<str>) {
        let mut last_used = self.last_used.lock();
        last_used.insert(Arc::clone(token), Instant::now());
        if last_used.len() > TOKENS_MAX {
            last_used.pop_first();
        }
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, IdentityCalls>> {
        self.open.lock()
    }
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        let mut all = self.usage.open();
        let open = all.get_mut(&self.identity).expect("this call is counted");
        let calls = open.by_connection.get_mut(&self.connection);
        match calls.expect("this call is counted") {
            1 => drop(open.by_connection.remove(&self.connection)),
            calls => *calls -= 1,
        }
        open.calls -= 1;
        if open.calls == 0 {
            all.remove(&self.identity);
            if self.identity.starts_with(TOKEN_PREFIX) {
                self.usage.note_use(&self.identity);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_identity_has_its_own_limits_and_gets_them_back() {
        let usage = IdentityUsage::new(&AccessConfig {
            connections_per_identity: 2,
            streams_per_identity: 3,
            ..AccessConfig::default()
        });
        let a = "token:a".into();
        let b = "token:b".into();
        let refusal = |connection| usage.acquire_permit(&a, connection).err().map(|it| it.text);
        let mut open = vec![usage.acquire_permit(&a, 1), usage.acquire_permit(&a, 2)];
        assert!(refusal(3).is_some_and(|text| text.contains("2 connections")));
        open.extend([usage.acquire_permit(&a, 2), usage.acquire_permit(&b, 3)]);
        assert!(refusal(1).is_some_and(|text| text.contains("3 streams")));
        assert!(open.iter().all(Result::is_ok));
        drop(open.remove(0));
        assert_eq!(refusal(3), None);
        open.clear();
        assert!(usage.open().is_empty());
    }
}
