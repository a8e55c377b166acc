//! Finds out how many connections the receiver serves.
//!
//! When a new connection fails, the pool is limited to the number of connections that are open at that time, and all
//! interfaces share them. Beyond the limit, one *trial* connection at a time is opened. The limit ends when a trial
//! works while more connections are open than the limit allows. An outage is the same case with a limit of 0.
//!
//! For example, a receiver closes its eleventh connection. The limit is 10, and an eleventh is tried every few seconds.
//!
//! Other receivers accept further connections, but read them only when an earlier one ends. For each such silent
//! connection the gateway closes a working one, so that the waiting message is read and needs no repeat.

use std::time::Duration;

use tokio::time::Instant;

use super::tables::{ConnectionPhase, ConnectionRow, WriteOutcome, WrittenMessage};
use super::{ConnectionId, InterfaceId, RowId, SendAction, SendMachine};
use crate::backoff::Backoff;
use crate::outbound::socket::SocketEnd;

/// Maximum pause before the first connection attempt after a failed connection.
const DIAL_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Maximum backoff between attempts to open one more connection while other connections work.
const TRIAL_PAUSE_MAX: Duration = Duration::from_secs(8);

/// The number of connections that the receiver seems to serve, and the schedule for trying one more.
pub(super) struct PoolLimit {
    connections: usize,
    cause: LimitCause,
    /// The last connection that was opened beyond the pool limit, until a message on it has been settled.
    trial: Option<ConnectionId>,
    /// The earliest time of the next connection attempt while no connection is healthy.
    dial_at: Instant,
    /// The earliest time of the next connection attempt beyond the pool limit while other connections are healthy.
    trial_at: Instant,
    failures: u32,
    /// When a connection last failed after a message was written to it, or else when the pool limit was set.
    written_at: Instant,
}

/// How the connection that caused the pool limit failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LimitCause {
    Refused,
    /// The receiver accepted and then closed the connection. The next trial connection (opened beyond the pool limit)
    /// must stay open for `silence_ms` before a message is written.
    Closed,
    /// The connection's message got no reply. The receiver may still read that message late, so the next attempt to
    /// exceed the pool limit is delayed for a long time.
    Silent,
}

impl SendMachine {
    /// Returns true if a new connection may be opened for a message: the pool is below both the capacity and the limit,
    /// or no connection is healthy and the next attempt is due.
    pub(super) fn may_dial(&self) -> bool {
        let is_allowed = |limit: &PoolLimit| {
            self.pool_size() < limit.connections
                || (self.healthy.is_empty() && self.dialing.is_empty() && self.now >= limit.dial_at)
        };
        self.pool_size() < self.capacity && self.pool_limit.as_ref().is_none_or(is_allowed)
    }

    /// Returns true if it is time to try one connection beyond the pool limit.
    pub(super) fn is_trial_due(&self) -> bool {
        let is_due = |limit: &PoolLimit| {
            self.now >= limit.trial_at && !limit.trial.is_some_and(|id| self.healthy.contains(&id))
        };
        self.pool_size() < self.capacity
            && self.dialing.is_empty()
            && self.pool_limit.as_ref().is_some_and(is_due)
    }

    /// Returns the times at which `may_dial` and `is_trial_due` may become true without any event.
    pub(super) fn dial_times(&self) -> impl Iterator<Item = Instant> {
        self.pool_limit
            .iter()
            .flat_map(|limit| [limit.dial_at, limit.trial_at])
    }

    pub(super) fn dial(&mut self, interface: InterfaceId) -> ConnectionId {
        self.last_number += 1;
        let id = self.last_number;
        let pool_size = self.pool_size();
        if let Some(limit) = &mut self.pool_limit
            && pool_size >= limit.connections
        {
            limit.trial = Some(id);
        }
        self.dialing.insert(id);
        self.connections.entry(id).or_default().last_interface = interface;
        self.emit(SendAction::Dial(id, interface));
        id
    }

    /// Returns the time for which a new connection has to stay open before a message is written to it. This is zero
    /// except for a trial connection (opened beyond the pool limit) after the receiver has accepted and then closed a
    /// connection.
    pub(super) fn probation(&self, id: ConnectionId) -> Duration {
        match &self.pool_limit {
            Some(limit) if limit.cause == LimitCause::Closed && limit.trial == Some(id) => {
                self.limits.silence
            }
            _ => Duration::ZERO,
        }
    }

    /// Returns the trial connection (opened beyond the pool limit), if it is free and has carried no message yet.
    pub(super) fn unused_trial(&self) -> Option<ConnectionId> {
        let id = self.pool_limit.as_ref()?.trial?;
        let trial = self.connections.get(&id)?;
        (trial.free.is_some() && trial.messages_written == 0).then_some(id)
    }

    /// Records that a connection works, because a message whose write began at `begun_at` was settled on it.
    ///
    /// If this is the trial connection (opened beyond the pool limit), the pool limit ends when more connections are
    /// open than the limit allows. If another connection was closed to make room, the limit ends only if the reply came
    /// more than `short_wait` after that close.
    pub(super) fn note_connection_worked(&mut self, id: ConnectionId, begun_at: Instant) {
        self.receiver.newest_working = self.receiver.newest_working.max(id);
        let mut room_made_at = self
            .connections
            .get_mut(&id)
            .and_then(|it| it.room_made_at.take());
        if room_made_at.is_none()
            && self.pool_limit.is_some()
            && self.now >= begun_at + self.limits.ack
        {
            // This reply was slow, so the receiver must have started to serve this connection when the gateway closed
            // one to make room for a different connection.
            room_made_at = self
                .connections
                .values_mut()
                .find_map(|it| it.room_made_at.take());
        }
        let is_beyond_limit = |limit: usize| match room_made_at {
            // A reply that comes long after another connection was closed to make room was merely slow. It was not
            // waiting for the receiver to free a connection slot.
            Some(at) => self.now > at + self.short_wait(),
            None => self.open_connections() > limit,
        };
        let ends_limit = self
            .pool_limit
            .as_ref()
            .is_some_and(|limit| is_beyond_limit(limit.connections));
        if let Some(limit) = &mut self.pool_limit
            && limit.trial.take_if(|trial| *trial == id).is_some()
            && ends_limit
        {
            self.pool_limit = None;
        }
    }

    /// Limits the pool to the open connections if a connection has ended without ever working, unless the gateway
    /// closed it. The caller has already removed the connection's row.
    pub(super) fn limit_after_end(&mut self, connection: &ConnectionRow, end: &SocketEnd) {
        let has_worked = connection.answered_through > 0
            || connection
                .recent
                .iter()
                .any(|sent| sent.outcome == WriteOutcome::Silent);
        if has_worked || matches!(connection.phase, ConnectionPhase::Closing(_)) {
            return;
        }
        let earlier = self.pool_limit.as_ref();
        let written_at = match earlier {
            Some(limit) if connection.messages_written == 0 => limit.written_at,
            _ => self.now,
        };
        // A close that may be the receiver's idle timeout counts as a refused connection. After any other close, the
        // next trial connection must stay open unused for `silence_ms`, which a shorter idle timeout would make
        // impossible.
        let may_be_idle_timeout = |connected_at| {
            self.now >= connected_at + self.limits.silence / 10
                && self.now >= written_at + self.limits.ack
        };
        let cause = match (connection.connected_at, end) {
            (Some(at), SocketEnd::Closed | SocketEnd::Failed(_)) if !may_be_idle_timeout(at) => {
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
        self.pool_limit = Some(PoolLimit {
            connections: self.open_connections(),
            cause,
            trial: earlier.and_then(|limit| limit.trial),
            dial_at: self.now + pause,
            trial_at: self.now + Backoff::new(pause, TRIAL_PAUSE_MAX).after(failures),
            failures,
            written_at,
        });
    }

    /// Limits the pool after a message has waited `ack_ms` on a connection, if the receiver seems to have accepted that
    /// connection without serving it.
    pub(super) fn limit_after_silence(&mut self, id: ConnectionId) {
        let Some(connections) = self.infer_receiver_limit(id) else {
            return;
        };
        self.pool_limit = Some(PoolLimit {
            connections,
            cause: LimitCause::Silent,
            trial: Some(id),
            dial_at: self.now + self.limits.silence,
            trial_at: self.now + self.limits.pause_max + self.limits.ack_max,
            failures: 0,
            written_at: self.now,
        });
        self.marked
            .extend(self.healthy.iter().copied().map(RowId::Connection));
    }

    /// Drains this working connection if it is idle, and a silent connection may be waiting for the receiver to free a
    /// slot. The receiver then reads the silent connection's message, which needs no repeat.
    pub(super) fn make_room(&mut self, id: ConnectionId) {
        let connection = &self.connections[&id];
        let is_limited = self
            .pool_limit
            .as_ref()
            .is_some_and(|limit| limit.cause == LimitCause::Silent);
        let has_unfiled = !connection.bound.is_empty()
            && connection
                .recent
                .iter()
                .any(WrittenMessage::may_get_late_reply);
        if !is_limited
            || connection.phase != ConnectionPhase::Open
            || !connection.awaiting.is_empty()
            || has_unfiled
        {
            return;
        }
        let unserved = self.connections.iter_mut().find(|(other, row)| {
            row.replied_at.or(row.room_made_at).is_none()
                && row.phase == ConnectionPhase::Open
                && !row.awaiting.is_empty()
                && row
                    .used_at
                    .is_some_and(|at| self.now >= at + self.limits.ack)
                && !self.healthy.contains(other)
        });
        if let Some((_, unserved)) = unserved {
            unserved.room_made_at = Some(self.now);
            if let Some(limit) = &mut self.pool_limit {
                limit.dial_at = self.now + self.limits.silence;
            }
            self.drain(id);
        }
    }

    /// Returns the number of connections that the receiver serves, if a limit at the receiver can explain the silence
    /// of connection `id`.
    ///
    /// That is the case if other connections work, but neither this connection nor any that was dialed after its
    /// handshake does. Connections that were dialed at the same time prove nothing, because they reach the receiver in
    /// any order.
    fn infer_receiver_limit(&self, id: ConnectionId) -> Option<usize> {
        let silent = self.connections.get(&id)?;
        if self.receiver.newest_working > silent.last_dialed_with
            || silent.replied_at.or(silent.room_made_at).is_some()
        {
            return None;
        }
        let is_working = |other: &ConnectionId| self.connections[other].answered_through > 0;
        let has_place = |other: &&ConnectionRow| {
            matches!(other.phase, ConnectionPhase::Open | ConnectionPhase::Spent)
                && other.replied_at.or(other.room_made_at).is_some()
        };
        let is_limited = self
            .pool_limit
            .as_ref()
            .is_some_and(|limit| limit.cause == LimitCause::Silent);
        if !is_limited && !self.healthy.iter().any(is_working) {
            return None;
        }
        Some(self.connections.values().filter(has_place).count()).filter(|count| *count > 0)
    }

    /// Returns the receiver's presumed connection limit, if that limit may explain why a connection has had no reply.
    pub(super) fn limit_behind_silence(&self, id: ConnectionId) -> Option<usize> {
        match self.connections.get(&id)?.room_made_at {
            None => self.infer_receiver_limit(id),
            Some(at) if self.now < at + self.short_wait() => {
                Some(self.pool_limit.as_ref()?.connections)
            }
            Some(_) => None,
        }
    }

    /// Returns the current pool limit; `None` if there is no limit, or if no connection is healthy.
    pub(super) fn served_connections(&self) -> Option<usize> {
        let limit = self.pool_limit.as_ref()?;
        (!self.healthy.is_empty()).then_some(limit.connections.max(1))
    }

    fn open_connections(&self) -> usize {
        self.pool_size() - self.dialing.len()
    }
}

/// Describes the receiver's connection limit and the remedies, as the last part of the reason for a delay.
pub(super) fn describe_limit(connections: usize) -> String {
    format!(
        "the receiver seems to serve only {connections} at a time; raise its limit to deliver faster, or set send.connections to {connections} to accept it"
    )
}
