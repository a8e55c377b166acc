//! The scheduler: opens, shares and closes connections. A single interface, `"shared"`, a pool and `"each"` differ in their
//! capacity, and in whether an interface gets a new connection while another one is free.

use std::time::Duration;

use bytes::Bytes;
use ordo_hl7::msh::is_blank;
use tokio::time::Instant;

use super::answers::Failure;
use super::flights::{CLOSED, PARTING_SILENCES};
use super::receiver::ClosesAfter;
use super::tables::{Connection, Flight, Outcome, Phase, Progress, Rank, Sent, Tries};
use super::{ConnectionId, InterfaceId, Job, Machine, Output, Row};
use crate::config::Replies;
use crate::outbound::BEGIN_AGAIN;
use crate::outbound::socket::{End, ROUND_TRIP_MAX};

/// Connections that are being opened at once.
const DIALING_MAX: usize = 128;
/// Half-closed connections beyond the capacity. They take reserved file descriptors.
const PARTED_MAX: usize = 16;
/// Messages without a reply on one connection.
const AWAITING_MAX: usize = 4;
/// Messages that a connection remembers; if their replies are pending; and if the cluster does not keep those.
const RECENT_MAX: usize = 16;
const PENDING_MAX: usize = 64;
const UNTRACKED_MAX: usize = 1_024;
/// Time after a reply within which receivers that want one connection for each message close it.
const SHORTLY: Duration = Duration::from_secs(1);
/// A suspect message gets a working connection at every so many tries, in case the receiver serves no new one.
const SUSPECT_TRIES: u32 = 4;
const REPLACED: &str = "no acknowledgement before the connection was replaced";

/// Whether a reply to a message could be told from all others on a connection.
enum Fit {
    From(Instant),
    /// Not while another interface waits there.
    Busy,
    Never,
}

impl Machine {
    pub fn connected(&mut self, id: ConnectionId) {
        self.connection(id).connected_at = Some(self.now);
        self.connection(id).last_dialed_with = self.numbered;
        self.mark(Row::Connection(id));
    }

    /// The socket has written its message, or has found that it may not be begun.
    pub fn wrote(&mut self, id: ConnectionId, is_written: bool) {
        let now = self.now;
        self.mark(Row::Connection(id));
        let Some(sent) = self.connection(id).writing.take() else {
            return;
        };
        let owner = sent.interface;
        self.mark(Row::Interface(owner));
        let interface = &mut *self.interfaces[owner];
        let pending_max = if interface.is_tracked() {
            PENDING_MAX
        } else {
            UNTRACKED_MAX
        };
        let is_awaited = interface.listens_to(&sent);
        if is_awaited && let Some(flight) = &mut interface.flight {
            flight.progress = Progress::Written { unrecognized: None };
            flight.since = now;
            if !is_written {
                interface.flight = None;
                return self.postpone(owner, BEGIN_AGAIN);
            }
            if flight.job.repeats > 0 {
                self.metrics.repeated(&interface.name);
            }
            interface.tries.orphaned_at = None;
            interface.tries.unanswered = Some(sent.job.header.clone());
            interface.tries.repeats_waited = flight.job.repeats;
            // The write may have taken minutes.
            let late_at = now + self.limits.ack;
            let earlier = interface.late_at.filter(|at| *at > now);
            interface.late_at = Some(earlier.map_or(late_at, |at| at.min(late_at)));
        }
        if !is_written {
            return;
        }
        let connection = self.connections.get_mut(&id).expect("it has just written");
        connection.awaiting.extend(is_awaited.then_some(owner));
        connection.count += 1;
        connection.user = owner;
        connection.used_at = Some(now);
        let length = connection.recent.len();
        let is_dispensable = |sent: &Sent| match sent.outcome {
            Outcome::Unanswered => !self.interfaces[sent.interface].listens_to(sent),
            _ => !sent.is_pending() || length >= pending_max,
        };
        let excess = (length + 1).saturating_sub(RECENT_MAX);
        let oldest = connection.recent.range(..excess).position(is_dispensable);
        let removed = oldest.and_then(|oldest| connection.recent.remove(oldest));
        let unread = removed.filter(|sent| connection.may_be_unread(sent));
        let older = &mut connection.older;
        older.extend(unread);
        older.drain(..older.partition_point(|sent| sent.begun_at + self.limits.ack <= now));
        connection.recent.push_back(sent);
    }

    /// The receiver's TCP has acknowledged the messages that were written. Its silence counts from now on.
    pub fn transmitted(&mut self, id: ConnectionId) {
        for owner in self.connection(id).awaiting.clone() {
            if let Some(flight) = &mut self.interfaces[owner].flight
                && !std::mem::replace(&mut flight.is_transmitted, true)
            {
                flight.since = self.now;
                self.mark(Row::Interface(owner));
            }
        }
    }

    /// The socket has ended, or was never connected.
    pub fn ended(&mut self, id: ConnectionId, mut end: End, interrupted: Option<&[Bytes]>) {
        for frame in interrupted.unwrap_or_default() {
            self.received_while_writing(id, frame);
        }
        self.unlist(id);
        let now = self.now;
        let connection = self.connection(id);
        let has_worked = connection.answered_through > 0;
        let is_own_end = matches!(connection.phase, Phase::Closing(_));
        let is_shortly = !is_own_end && connection.replied_at.is_some_and(|at| now < at + SHORTLY);
        if let Phase::Closing(reason) = connection.phase {
            end = End::Failed(reason.to_owned());
        }
        let reason = match &end {
            End::Closed => CLOSED,
            End::Refused(reason) | End::Dead(reason) | End::Failed(reason) => reason,
        };
        let writing = connection.writing.take();
        for interface in connection.awaiting.clone() {
            self.interfaces[interface].tries.is_suspect |= has_worked && !is_own_end;
            self.cut_off(interface, &end);
        }
        if let Some(sent) = writing.filter(|sent| self.interfaces[sent.interface].listens_to(sent))
        {
            self.interfaces[sent.interface].flight = None;
            if interrupted.is_some() || !has_worked {
                // No receiver takes a frame without its end as a message.
                self.fail(sent.interface, reason, Failure::Unsent);
            }
            self.mark(Row::Interface(sent.interface));
        }
        let connection = self.connections.remove(&id).expect("it was just read");
        if is_shortly {
            self.learn_from_close(&connection);
        }
        self.make_up_for_brief_waits(&connection, &end);
        if connection.recent.iter().any(Sent::is_pending) {
            self.tangle();
        }
        self.dialing.remove(&id);
        self.parted.remove(&id);
        self.limit_after_end(&connection, &end);
        let is_unused = connection.count == 0 && !has_worked && !is_own_end;
        self.requeue(connection, is_unused.then_some(reason));
    }

    /// Learns from a connection that the receiver has closed shortly after a reply.
    fn learn_from_close(&mut self, connection: &Connection) {
        self.receiver.closes_after = Some(ClosesAfter::AnyReply);
        if connection.count <= 2
            && let Some(first) = connection.recent.front()
            && first.flight == connection.answered_through
        {
            self.interfaces[first.interface].is_cut = true;
            if first.outcome == Outcome::Filed && connection.replied_late_at.is_some() {
                self.receiver.closes_after = Some(ClosesAfter::Filing);
            }
        }
    }

    /// Finds another place for the interfaces that waited for a connection which has ended. `refusal` is set if the
    /// receiver has ended it before any message. Unless another connection is healthy, that is an outage.
    fn requeue(&mut self, connection: Connection, refusal: Option<&str>) {
        let outage = if self.healthy.is_empty() {
            refusal
        } else {
            None
        };
        let mut waiting = connection.queue;
        if let Some(reason) = outage {
            // One attempt speaks for all that wait, so that each shows the outage.
            waiting.append(&mut self.queue);
            let user = connection.user;
            log!(warn, self, user, reason, "the receiver is unavailable");
        }
        for interface in waiting {
            self.dequeue(interface);
            self.interfaces[interface].tries.is_suspect &= refusal.is_none();
            if let Some(reason) = outage
                && self.interfaces[interface].wants_to_send()
            {
                self.pause(interface, reason);
            }
        }
    }

    pub fn close_all(&mut self, reason: &'static str) {
        for id in self.connections.keys().copied().collect::<Vec<_>>() {
            self.close(id, reason);
        }
    }

    pub(super) fn close(&mut self, id: ConnectionId, reason: &'static str) {
        self.connection(id).phase = Phase::Closing(reason);
        self.connection(id).read_until = None;
        self.dialing.remove(&id);
        self.unlist(id);
        self.emit(Output::Close(id));
    }

    /// Closes a drained connection, or only the gateway's side of it while a reply may still come.
    fn retire(&mut self, id: ConnectionId) {
        // Some receivers reply on their newest connection, whichever brought the message.
        let awaits_reply =
            |(other, row): (&ConnectionId, &Connection)| *other != id && !row.bound.is_empty();
        let may_get_stray = self.commits()
            && !self.habits().replies_at_listener()
            && self.to.application_replies != Some(false)
            && self.connections.iter().any(awaits_reply);
        let until = if let Some(until) = self.withdrawn_reply_due_at(id) {
            self.parted.insert(id);
            if self.connections[&id].recent.iter().any(Sent::is_pending) {
                self.tangle();
            }
            until
        } else if may_get_stray {
            self.now + ROUND_TRIP_MAX
        } else {
            return self.close(id, REPLACED);
        };
        let connection = self.connection(id);
        connection.phase = Phase::Closing(REPLACED);
        connection.read_until = Some(until);
        let waiting = std::mem::take(&mut connection.queue);
        waiting
            .into_iter()
            .for_each(|interface| self.dequeue(interface));
        self.unlist(id);
        self.emit(Output::HalfClose(id));
        self.mark(Row::Connection(id));
    }

    /// The time until which a reply to a skipped or canceled message is worth recording.
    fn withdrawn_reply_due_at(&self, id: ConnectionId) -> Option<Instant> {
        let connection = &self.connections[&id];
        let is_open = |sent: &&Sent| sent.is_withdrawn && sent.outcome == Outcome::Unanswered;
        let due_at = connection.recent.iter().rfind(is_open)?.begun_at + self.limits.ack_max;
        let is_possible = !self.is_stopping
            && connection.awaiting.is_empty()
            && !connection
                .recent
                .iter()
                .any(|sent| connection.may_be_unread(sent))
            && (self.parted.len() < PARTED_MAX || self.parted.contains(&id));
        (is_possible && self.now < due_at).then_some(due_at)
    }

    /// Closes a half-closed connection when its reply has come, or its time is up. A receiver need not close its side.
    fn examine_half_closed(&mut self, id: ConnectionId, until: Instant) {
        let is_done = self.parted.contains(&id) && self.withdrawn_reply_due_at(id).is_none();
        if is_done || self.reach_or_wake_at(until, Row::Connection(id)) {
            self.close(id, REPLACED);
        }
    }

    pub(super) fn drain(&mut self, id: ConnectionId) {
        match self.connection(id).phase {
            Phase::Dialing => self.close(id, REPLACED),
            phase @ (Phase::Open | Phase::Spent) => {
                let is_spent = phase == Phase::Spent;
                self.connection(id).phase = Phase::Draining { is_spent };
                self.mark(Row::Connection(id));
            }
            Phase::Draining { .. } | Phase::Closing(_) => {}
        }
    }

    /// Frees the connection of a flight. One that has been silent ever since takes no further message.
    pub(super) fn stop_awaiting(&mut self, id: InterfaceId) {
        if let Some(flight) = &self.interfaces[id].flight
            && let Some(connection) = self.connections.get_mut(&flight.connection)
            && connection.awaiting.contains(&id)
        {
            connection.awaiting.retain(|other| *other != id);
            match &mut connection.phase {
                _ if connection.answered_through >= flight.number => {}
                Phase::Draining { is_spent } => *is_spent = true,
                Phase::Closing(_) => {}
                open => *open = Phase::Spent,
            }
            self.mark(Row::Connection(flight.connection));
        }
    }

    fn unlist(&mut self, id: ConnectionId) {
        self.healthy.remove(&id);
        if let Some((rank, since)) = self.connection(id).free.take() {
            self.free.remove(&(rank, since, id));
        }
    }

    fn dequeue(&mut self, id: InterfaceId) {
        self.interfaces[id].is_queued = false;
        self.mark(Row::Interface(id));
    }

    pub(super) fn assign(&mut self, interface: InterfaceId, id: ConnectionId) {
        self.connection(id).queue.push_back(interface);
        self.mark(Row::Connection(id));
    }

    /// Finds a connection for the first interface in the queue. Returns false if that has to wait.
    pub(super) fn dispatch(&mut self) -> bool {
        let Some(&id) = self.queue.front() else {
            return false;
        };
        let interface = &self.interfaces[id];
        if self.is_stopping || !interface.wants_to_send() || self.must_wait(id) {
            self.queue.pop_front();
            self.dequeue(id);
            return true;
        }
        let free = self.free.first().copied();
        let is_suspect =
            interface.tries.is_suspect && !interface.failures.is_multiple_of(SUSPECT_TRIES);
        let needs_new = is_suspect || interface.tries.timed_out_at.is_some();
        let is_repeat = interface.job.as_ref().is_some_and(|job| job.repeats > 0);
        let is_attractive = free.is_some_and(|(rank, _, free)| {
            let connection = &self.connections[&free];
            rank < Rank::Spent
                && (connection.count == 0
                    || (self.is_pool() && !needs_new && connection.bound.is_empty()))
        });
        let trial = if !is_repeat || is_suspect {
            self.unused_trial()
        } else {
            None
        };
        let prefers_new =
            !is_attractive && (self.may_dial() || (is_suspect && self.is_trial_due()));
        if !is_attractive && !prefers_new && self.is_trial_due() {
            // No message waits for a trial, so a failed trial delays none.
            self.dial(id);
        }
        let has_better = !self.healthy.is_empty() || !self.dialing.is_empty();
        let chosen = match free {
            _ if let Some(trial) = trial => trial,
            _ if prefers_new && self.dialing.len() >= DIALING_MAX => return false,
            _ if prefers_new => self.dial(id),
            Some((Rank::Stalled, ..)) if has_better => return false,
            Some((.., free)) => free,
            None => return false,
        };
        self.queue.pop_front();
        self.assign(id, chosen);
        true
    }

    pub(super) fn examine_connection(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get(&id) else {
            return;
        };
        if let Some(until) = connection.read_until {
            return self.examine_half_closed(id, until);
        }
        let last = connection.recent.back().map(|sent| sent.outcome);
        if let Some(connected_at) = connection.connected_at
            && connection.phase == Phase::Dialing
            && self.reach_or_wake_at(connected_at + self.probation(id), Row::Connection(id))
        {
            self.dialing.remove(&id);
            self.connection(id).phase = Phase::Open;
        }
        let is_last_awaited = last == Some(Outcome::Unanswered);
        let is_used_up = self.is_one_per_connection() && last.is_some() && !is_last_awaited;
        if self.is_stopping || is_used_up {
            self.drain(id);
        }
        self.unlist(id);
        let connection = &self.connections[&id];
        if matches!(connection.phase, Phase::Dialing | Phase::Closing(_)) {
            return;
        }
        let awaiting = connection.awaiting.len();
        let stalled_at = connection.used_at.unwrap_or(self.now) + self.limits.ack;
        let is_busy = connection.writing.is_some()
            || (awaiting > 0
                && is_last_awaited
                && !self.reach_or_wake_at(stalled_at, Row::Connection(id)));
        let connection = &self.connections[&id];
        let rank = if connection.is_spent() {
            Rank::Spent
        } else if awaiting > 0 && is_last_awaited && !is_busy {
            Rank::Stalled
        } else if connection.answered_through > 0 {
            Rank::Working
        } else {
            Rank::Untried
        };
        if rank < Rank::Spent {
            self.healthy.insert(id);
        } else if rank == Rank::Stalled {
            self.receiver.silent_since = self.receiver.silent_since.max(connection.used_at);
            self.limit_after_silence(id);
        }
        if is_busy {
            return;
        }
        if rank == Rank::Working {
            self.make_room(id);
        }
        let connection = &self.connections[&id];
        let unread = connection.recent.iter().filter(|sent| {
            sent.flight > connection.answered_through && sent.outcome == Outcome::Unanswered
        });
        if matches!(connection.phase, Phase::Draining { .. }) {
            let is_pending = self.may_bring_reply(connection);
            if (awaiting == 0 || !self.is_stopping)
                && self.reach_or_wake_at(self.drained_at(connection), Row::Connection(id))
            {
                self.receiver.was_awaited_in_vain |= is_pending;
                self.retire(id);
            }
        } else if rank == Rank::Stalled && unread.count() >= AWAITING_MAX {
            // The receiver is not reading it.
        } else if let Some(&next) = connection.queue.front() {
            self.serve(id, next, rank);
        } else {
            self.connection(id).free = Some((rank, self.now));
            self.free.insert((rank, self.now, id));
        }
    }

    fn may_bring_reply(&self, connection: &Connection) -> bool {
        let is_unfiled = |sent: &Sent| sent.is_pending() || connection.may_be_unread(sent);
        !connection.bound.is_empty()
            && !self.habits().replies_at_listener()
            && connection.recent.iter().any(is_unfiled)
    }

    /// When a connection may be closed. Many receivers reply only on the connection that brought the message.
    fn drained_at(&self, connection: &Connection) -> Instant {
        let limits = &self.limits;
        let since = |bound: &InterfaceId| Some(self.interfaces[*bound].binding?.since);
        let last_bound = connection.bound.iter().filter_map(since).max();
        let mut patience = if !self.may_bring_reply(connection) {
            Duration::ZERO
        } else if self.replies_later() {
            limits.affinity.max(limits.silence)
        } else if self.is_stopping || self.receiver.was_awaited_in_vain {
            limits.silence
        } else {
            limits.silence * PARTING_SILENCES
        };
        let is_reusable = !self.is_one_per_connection() && !connection.is_spent();
        if is_reusable && !self.is_stopping && !self.ours.is_empty() {
            patience = patience.max(limits.affinity);
        }
        last_bound.map_or(self.now, |since| connection.quiet_since(since) + patience)
    }

    /// Returns true if a connection has been idle since another one fell silent, and can be replaced at no cost.
    fn may_be_dead(&self, connection: &Connection) -> bool {
        connection.replied_at.max(connection.used_at) < self.receiver.silent_since
            && connection.awaiting.is_empty()
            && !(self.replies_later() && self.may_bring_reply(connection))
            && self.drained_at(connection) <= self.now
    }

    fn serve(&mut self, id: ConnectionId, next: InterfaceId, rank: Rank) {
        let interface = &self.interfaces[next];
        let may_send =
            interface.wants_to_send() && (interface.home == Some(id) || !self.must_wait(next));
        if may_send && let Some(job) = interface.job.as_deref().cloned() {
            match self.fit(&self.connections[&id], &job, &interface.tries, rank) {
                Fit::Never => return self.drain(id),
                Fit::Busy => self.postpone(next, SHORTLY),
                Fit::From(at) if self.reach_or_wake_at(at, Row::Connection(id)) => {
                    self.write(id, next, job)
                }
                Fit::From(_) => return,
            }
        }
        self.connection(id).queue.pop_front();
        self.dequeue(next);
        self.mark(Row::Connection(id));
    }

    fn fit(&self, connection: &Connection, job: &Job, tries: &Tries, rank: Rank) -> Fit {
        let header = &job.header;
        let Some(last) = connection.recent.back() else {
            return Fit::From(self.now);
        };
        if connection.is_spent() || self.may_be_dead(connection) {
            return Fit::Never;
        }
        // A slow receiver is given its time, and sees nothing twice.
        let other_connection = if connection.awaiting.is_empty() {
            Fit::Never
        } else {
            Fit::Busy
        };
        if self.is_one_per_connection()
            || is_blank(&header.id)
            || tries.timed_out_at > connection.replied_at
            || (rank == Rank::Stalled && self.is_silence_consent(header))
        {
            return other_connection;
        }
        let quiet_since = match self.receiver.closes_after {
            Some(ClosesAfter::Filing) if last.is_pending() => {
                Some(last.begun_at + self.short_wait())
            }
            Some(ClosesAfter::Filing) => connection.replied_at,
            _ => connection.replied_at.min(connection.used_at),
        };
        let quiet_at = quiet_since.map_or(self.now, |since| since + self.limits.silence);
        // Such a receiver would never read what is written while it closes.
        let mut needs_quiet = self.receiver.closes_after.is_some();
        let is_twin = |sent: &&Sent| self.are_twins(&sent.job.header, header);
        for twin in connection.recent.iter().filter(is_twin) {
            if self.tells_apart(twin.job.header.sender, header.sender) {
                continue;
            }
            // The receiver may yet answer what did not ask for it.
            let may_be_answered = twin.outcome == Outcome::Silent
                && twin.flight > connection.answered_through
                && matches!(self.to.replies, None | Some(Replies::Always));
            let is_open = twin.outcome == Outcome::Unanswered
                || (may_be_answered && !self.is_silence_consent(header))
                || (twin.is_pending() && self.may_get_rival_reply(twin, job));
            // Only a repeated reply could be mistaken. A new connection rules that out, but would cost others their order.
            let is_needed = !connection.bound.is_empty() || !connection.awaiting.is_empty();
            if (is_open && !twin.job.is_same(job)) || !is_needed {
                return other_connection;
            }
            needs_quiet |= twin.flight == last.flight;
        }
        Fit::From(if needs_quiet { quiet_at } else { self.now })
    }

    /// Returns true if a late reply to a settled message could be taken for the first reply to `job`, which has its id.
    fn may_get_rival_reply(&self, settled: &Sent, job: &Job) -> bool {
        if settled.outcome != Outcome::Committed {
            return self.to.replies != Some(Replies::Never);
        }
        // A commit comes first if the message asks for one, or if it is a resend of a message that has had one.
        let is_resend = settled.job.position.interface_id == job.position.interface_id;
        !job.header.asks_commit && !is_resend && self.to.application_replies != Some(false)
    }

    fn write(&mut self, id: ConnectionId, owner: InterfaceId, job: Job) {
        self.numbered += 1;
        let number = self.numbered;
        let begun_at = self.now;
        if self.interfaces[owner].home != Some(id) {
            self.unbind(owner);
        }
        self.connection(id).writing = Some(Sent {
            flight: number,
            interface: owner,
            job: job.clone(),
            begun_at,
            outcome: Outcome::Unanswered,
            is_withdrawn: false,
            is_addressed: false,
            digest: None,
            awaited: None,
        });
        if self.connections[&id].replied_at.is_some() {
            self.receiver.closes_after = None;
        }
        let interface = &mut self.interfaces[owner];
        interface.home = Some(id);
        interface.flight = Some(Box::new(Flight {
            number,
            connection: id,
            job,
            begun_at,
            since: begun_at,
            is_transmitted: false,
            commit: None,
            progress: Progress::Writing,
        }));
        self.emit(Output::Write(id, owner));
    }
}
