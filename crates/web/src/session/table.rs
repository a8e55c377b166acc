//! The table of console sessions, keyed by id, with limits on their number and lifetime.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Session, digest, random_id};

/// Maximum lifetime of a logged-in session, regardless of activity.
const LIFETIME_MAX: Duration = Duration::from_secs(12 * 3_600);
/// Maximum total number of sessions. At this limit, and at `PER_IDENTITY_MAX` and `ANONYMOUS_MAX`, the least recently
/// used session is evicted.
const SESSIONS_MAX: usize = 10_000;
/// Maximum number of sessions of one logged-in identity.
const PER_IDENTITY_MAX: usize = 50;
/// Maximum number of sessions without a login.
const ANONYMOUS_MAX: usize = 1_000;
/// Minimum interval between two sweeps that remove expired sessions.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Sessions {
    idle_max: Duration,
    table: Mutex<SessionTable>,
}

#[derive(Default)]
struct SessionTable {
    /// The sessions, keyed by the hash of the session id.
    entries: HashMap<String, SessionEntry>,
    swept_at: Option<Instant>,
}

struct SessionEntry {
    session: Arc<Session>,
    began_at: Instant,
    used_at: Instant,
}

impl Sessions {
    pub(crate) fn new(idle_max: Duration) -> Self {
        Self {
            idle_max,
            table: Mutex::default(),
        }
    }

    /// Adds a session, and returns the new session id. Evicts an old session if a limit is reached.
    pub(crate) fn insert(&self, session: Arc<Session>) -> String {
        let id = random_id();
        let now = Instant::now();
        let mut table = self.table.lock();
        let own_max = if session.is_logged_in() {
            PER_IDENTITY_MAX
        } else {
            ANONYMOUS_MAX
        };
        table.evict_if_full(own_max, |other| other.identity == session.identity);
        table.evict_if_full(SESSIONS_MAX, |_| true);
        let entry = SessionEntry {
            session,
            began_at: now,
            used_at: now,
        };
        table.entries.insert(digest(&id), entry);
        id
    }

    /// Returns the session with this id unless it has expired, and resets the session's idle timer. An automatic page
    /// refresh (`is_refresh`) does not reset the timer of a logged-in session.
    pub(crate) fn find(&self, id: &str, is_refresh: bool) -> Option<Arc<Session>> {
        let mut table = self.table.lock();
        if table
            .swept_at
            .is_none_or(|at| at.elapsed() >= SWEEP_INTERVAL)
        {
            table.swept_at = Some(Instant::now());
            table.entries.retain(|_, entry| self.is_alive(entry));
        }
        let entry = table.entries.get_mut(&digest(id));
        let entry = entry.filter(|entry| self.is_alive(entry))?;
        if !(is_refresh && entry.session.is_logged_in()) {
            entry.used_at = Instant::now();
        }
        Some(Arc::clone(&entry.session))
    }

    pub(crate) fn remove(&self, id: &str) {
        self.table.lock().entries.remove(&digest(id));
    }

    fn is_alive(&self, entry: &SessionEntry) -> bool {
        let is_old = entry.session.is_logged_in() && entry.began_at.elapsed() >= LIFETIME_MAX;
        !is_old && entry.used_at.elapsed() < self.idle_max
    }
}

impl SessionTable {
    /// If at least `max` sessions satisfy the predicate `counts`, removes the least recently used of them.
    fn evict_if_full(&mut self, max: usize, counts: impl Fn(&Session) -> bool) {
        let counted = || {
            self.entries
                .iter()
                .filter(|(_, entry)| counts(&entry.session))
        };
        if counted().count() >= max {
            let oldest = counted().min_by_key(|(_, entry)| entry.used_at);
            if let Some(key) = oldest.map(|(key, _)| key.clone()) {
                self.entries.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ordo_client::Secret;
    use ordo_client::proto::GetCallerResponse;
    use tokio::time::advance;

    use super::*;
    use crate::login::Tokens;

    const IDLE: Duration = Duration::from_secs(3_600);

    fn log_in(sessions: &Sessions, identity: &str) -> String {
        let caller = GetCallerResponse {
            identity: identity.to_owned(),
            ..GetCallerResponse::default()
        };
        let tokens = Tokens::fixed(Secret::from_random([1; 32]));
        sessions.insert(Session::new(caller, Some(tokens)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_ends_when_idle_despite_refreshes_and_at_its_limit_despite_use() {
        let sessions = Sessions::new(IDLE);
        let watched = log_in(&sessions, "token:a");
        let used = log_in(&sessions, "token:a");
        for half_hours in 1..=24 {
            advance(IDLE / 2).await;
            assert_eq!(sessions.find(&watched, true).is_some(), half_hours < 2);
            assert_eq!(sessions.find(&used, false).is_some(), half_hours < 24);
        }
        assert!(sessions.table.lock().entries.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn many_sessions_of_one_visitor_displace_only_their_own() {
        let sessions = Sessions::new(IDLE);
        let other = log_in(&sessions, "token:a");
        let first = log_in(&sessions, "token:b");
        advance(Duration::from_secs(1)).await;
        for _ in 0..PER_IDENTITY_MAX {
            log_in(&sessions, "token:b");
        }
        for _ in 0..=ANONYMOUS_MAX {
            sessions.insert(Session::new(GetCallerResponse::default(), None));
        }
        assert!(sessions.find(&other, false).is_some());
        assert!(sessions.find(&first, false).is_none());
        let count = sessions.table.lock().entries.len();
        assert_eq!(count, 1 + PER_IDENTITY_MAX + ANONYMOUS_MAX);
    }
}
