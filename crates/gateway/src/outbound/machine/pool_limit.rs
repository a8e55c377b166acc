//! Finds out how many connections the receiver serves.
//!
//! When a new connection fails, the pool is limited to the connections that are open then, and the interfaces share
//! those. Beyond the limit, one *trial* connection at a time is opened. The limit ends when a trial works while more
//! connections are open than the limit allows. An outage is the same case with a limit of 0.
//!
//! For example, a receiver closes its eleventh connection. The limit is 10, and an eleventh is tried every few seconds.
//!
//! Another receiver accepts further connections, but reads them only when an earlier one ends. For each such connection the
//! machine closes a working one, so that the message in it is read and needs no repeat.

use std::time::Duration;

use ordo_wire::awaited::CONNECTIONS_SETTING;
use tokio::time::Instant;

use super::tables::{Connection, Outcome, Phase, Sent};
use super::{ConnectionId, InterfaceId, Machine, Output, Row};
use crate::backoff::Backoff;
use crate::outbound::socket::End;

/// Longest pause before the first attempt to connect after a failure, and before later trials beside working connections.
const DIAL_PAUSE_MAX: Duration = Duration::from_secs(1);
const TRIAL_PAUSE_MAX: Duration = Duration::from_secs(8);

pub(super) struct PoolLimit {
    connections: usize,
    cause: LimitCause,
    /// The last connection that was opened beyond the limit, until it has worked.
    trial: Option<ConnectionId>,
    /// The earliest times of the next trial: while no connection is healthy, and otherwise.
    dial_at: Instant,
    trial_at: Instant,
    failures: u32,
    /// When a failure last involved a message, or else when the limit began.
    written_at: Instant,
}

/// How the last new connection has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LimitCause {
    Refused,
    /// The receiver accepted and closed it. A trial has to stay open for `silence_ms` before it gets a message.
    Closed,
    /// Its message has no reply. The receiver may read that message late, so the next trial waits long.
    Silent,
}

impl Machine {
    /// Returns true if an interface may have a new connection for its message.
    pub(super) fn may_dial(&self) -> bool {
        let is_allowed = |limit: &PoolLimit| {
            self.pool_size() < limit.connections
                || (self.healthy.is_empty() && self.dialing.is_empty() && self.now >= limit.dial_at)
        };
        self.pool_size() < self.capacity && self.limit.as_ref().is_none_or(is_allowed)
    }

    /// Returns true if a connection beyond the limit may be tried.
    pub(super) fn is_trial_due(&self) -> bool {
        let is_due = |limit: &PoolLimit| {
            self.now >= limit.trial_at && !limit.trial.is_some_and(|id| self.healthy.contains(&id))
        };
        self.pool_size() < self.capacity
            && self.dialing.is_empty()
            && self.limit.as_ref().is_some_and(is_due)
    }

    /// The times at which the two answers above may change.
    pub(super) fn dial_times(&self) -> impl Iterator<Item = Instant> {
        self.limit
            .iter()
            .flat_map(|limit| [limit.dial_at, limit.trial_at])
    }

    pub(super) fn dial(&mut self, interface: InterfaceId) -> ConnectionId {
        self.numbered += 1;
        let id = self.numbered;
        let pool_size = self.pool_size();
        if let Some(limit) = &mut self.limit
            && pool_size >= limit.connections
        {
            limit.trial = Some(id);
        }
        self.dialing.insert(id);
        self.connections.entry(id).or_default().user = interface;
        self.emit(Output::Dial(id, interface));
        id
    }

    /// The time for which a new connection has to stay open before a message is written to it.
    pub(super) fn probation(&self, id: ConnectionId) -> Duration {
        match &self.limit {
            Some(limit) if limit.cause == LimitCause::Closed && limit.trial == Some(id) => {
                self.limits.silence
            }
            _ => Duration::ZERO,
        }
    }

    /// The trial connection, if it is ready for its first message.
    pub(super) fn unused_trial(&self) -> Option<ConnectionId> {
        let id = self.limit.as_ref()?.trial?;
        let trial = self.connections.get(&id)?;
        (trial.free.is_some() && trial.count == 0).then_some(id)
    }

    /// Notes that a message on a connection is settled.
    pub(super) fn connection_worked(&mut self, id: ConnectionId, begun_at: Instant) {
        self.receiver.newest_working = self.receiver.newest_working.max(id);
        let mut room_made_at = self
            .connections
            .get_mut(&id)
            .and_then(|it| it.room_made_at.take());
        if room_made_at.is_none() && self.limit.is_some() && self.now >= begun_at + self.limits.ack
        {
            // The receiver has given this connection the place that was meant for another.
            room_made_at = self
                .connections
                .values_mut()
                .find_map(|it| it.room_made_at.take());
        }
        let is_beyond_limit = |limit: usize| match room_made_at {
            // A reply that does not follow the close of the other connection was only slow.
            Some(at) => self.now > at + self.short_wait(),
            None => self.open_connections() > limit,
        };
        let ends_limit = self
            .limit
            .as_ref()
            .is_some_and(|limit| is_beyond_limit(limit.connections));
        if let Some(limit) = &mut self.limit
            && limit.trial.take_if(|trial| *trial == id).is_some()
            && ends_limit
        {
            self.limit = None;
        }
    }

    /// Limits the pool if the receiver has ended a connection that never worked. The connection's row is already removed.
    pub(super) fn limit_after_end(&mut self, connection: &Connection, end: &End) {
        let has_worked = connection.answered_through > 0
            || connection
                .recent
                .iter()
                .any(|sent| sent.outcome == Outcome::Silent);
        if has_worked || matches!(connection.phase, Phase::Closing(_)) {
            return;
        }
        let earlier = self.limit.as_ref();
        let written_at = match earlier {
            Some(limit) if connection.count == 0 => limit.written_at,
            _ => self.now,
        };
        // A receiver that closes idle connections sooner than `silence_ms` would let no trial pass its probation.
        let may_be_idle_timeout = |connected_at| {
            self.now >= connected_at + self.limits.silence / 10
                && self.now >= written_at + self.limits.ack
        };
        let cause = match (connection.connected_at, end) {
            (Some(at), End::Closed | End::Failed(_)) if !may_be_idle_timeout(at) => {
                LimitCause::Closed
            }
            _ => LimitCause::Refused,
        };
        let pause = self.limits.pause_min.min(DIAL_PAUSE_MAX);
        let is_trial = |limit: &&PoolLimit| {
            limit
                .trial
                .is_some_and(|id| !self.connections.contains_key(&id))
        };
        let failures = earlier
            .filter(is_trial)
            .map_or(0, |limit| limit.failures.saturating_add(1));
        self.limit = Some(PoolLimit {
            connections: self.open_connections(),
            cause,
            trial: earlier.and_then(|limit| limit.trial),
            dial_at: self.now + pause,
            trial_at: self.now + Backoff::new(pause, TRIAL_PAUSE_MAX).after(failures),
            failures,
            written_at,
        });
    }

    /// Limits the pool if a connection on which a message has waited for `ack_ms` may not be served.
    pub(super) fn limit_after_silence(&mut self, id: ConnectionId) {
        let Some(connections) = self.served_besides(id) else {
            return;
        };
        self.limit = Some(PoolLimit {
            connections,
            cause: LimitCause::Silent,
            trial: Some(id),
            dial_at: self.now + self.limits.silence,
            trial_at: self.now + self.limits.pause_max + self.limits.ack_max,
            failures: 0,
            written_at: self.now,
        });
        self.marked
            .extend(self.healthy.iter().copied().map(Row::Connection));
    }

    /// Drains a working connection on which nothing is under way, if a silent one may be waiting for its place.
    pub(super) fn make_room(&mut self, id: ConnectionId) {
        let connection = &self.connections[&id];
        let is_limited = self
            .limit
            .as_ref()
            .is_some_and(|limit| limit.cause == LimitCause::Silent);
        let has_unfiled =
            !connection.bound.is_empty() && connection.recent.iter().any(Sent::is_pending);
        if !is_limited
            || connection.phase != Phase::Open
            || !connection.awaiting.is_empty()
            || has_unfiled
        {
            return;
        }
        let unserved = self.connections.iter_mut().find(|(other, row)| {
            row.replied_at.or(row.room_made_at).is_none()
                && row.phase == Phase::Open
                && !row.awaiting.is_empty()
                && row
                    .used_at
                    .is_some_and(|at| self.now >= at + self.limits.ack)
                && !self.healthy.contains(other)
        });
        if let Some((_, unserved)) = unserved {
            unserved.room_made_at = Some(self.now);
            if let Some(limit) = &mut self.limit {
                limit.dial_at = self.now + self.limits.silence;
            }
            self.drain(id);
        }
    }

    /// If other connections work, but neither this one nor any that was dialed after its handshake, returns the number of
    /// places that the receiver has. Connections that are dialed together reach the receiver in any order.
    fn served_besides(&self, id: ConnectionId) -> Option<usize> {
        let silent = self.connections.get(&id)?;
        if self.receiver.newest_working > silent.last_dialed_with
            || silent.replied_at.or(silent.room_made_at).is_some()
        {
            return None;
        }
        let is_working = |other: &ConnectionId| self.connections[other].answered_through > 0;
        let has_place = |other: &&Connection| {
            matches!(other.phase, Phase::Open | Phase::Spent)
                && other.replied_at.or(other.room_made_at).is_some()
        };
        let is_limited = self
            .limit
            .as_ref()
            .is_some_and(|limit| limit.cause == LimitCause::Silent);
        if !is_limited && !self.healthy.iter().any(is_working) {
            return None;
        }
        Some(self.connections.values().filter(has_place).count()).filter(|count| *count > 0)
    }

    /// The limit that may explain why a connection has had no reply.
    pub(super) fn limit_behind_silence(&self, id: ConnectionId) -> Option<usize> {
        match self.connections.get(&id)?.room_made_at {
            None => self.served_besides(id),
            Some(at) if self.now < at + self.short_wait() => Some(self.limit.as_ref()?.connections),
            Some(_) => None,
        }
    }

    /// The limit, unless the receiver is down.
    pub(super) fn served_connections(&self) -> Option<usize> {
        let limit = self.limit.as_ref()?;
        (!self.healthy.is_empty()).then_some(limit.connections.max(1))
    }

    fn open_connections(&self) -> usize {
        self.pool_size() - self.dialing.len()
    }
}

/// The end of a reason for a delay that the limit causes.
pub(super) fn describe_limit(connections: usize) -> String {
    format!(
        "the receiver seems to serve only {connections} at a time; raise its limit to deliver faster, or set {CONNECTIONS_SETTING} to {connections} to accept it"
    )
}
