//! The scheduler: opens, shares and closes connections. A single interface, `"shared"`, a pool and `"each"` use the
//! same code. They differ only in their capacity, and in whether an interface gets a new connection while another
//! connection is free.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use ordo_hl7::msh::is_blank;
use ordo_wire::phrases::gateway::{CLOSED, NO_ACKNOWLEDGEMENT};
use tokio::time::Instant;

use super::answers::TryFailure;
use super::flights::SHORT_WAIT_FACTOR;
use super::receiver::ClosesAfter;
use super::tables::{
    ConnectionPhase, ConnectionRank, ConnectionRow, Flight, FlightPhase, SendRow, TryHistory,
    WriteOutcome, WrittenMessage,
};
use super::{ConnectionId, DeliveryJob, InterfaceId, RowId, SendAction, SendMachine};
use crate::config::ReplyPolicy;
use crate::outbound::BEGIN_RETRY_PAUSE;
use crate::outbound::socket::{ROUND_TRIP_MAX, SocketEnd};

/// Maximum number of connections that are being opened at the same time.
const DIALING_MAX: usize = 128;
/// Maximum number of half-closed connections that wait for the reply to a skipped or canceled message. They do not
/// count toward the capacity, and use reserved file descriptors.
const LINGERING_MAX: usize = 16;
/// Maximum number of unanswered messages on one connection.
const AWAITING_MAX: usize = 4;
/// The number of recent messages that a connection normally remembers, in order to match replies.
const RECENT_MAX: usize = 16;
/// The number of recent messages that a connection remembers while they may still get an application reply.
const PENDING_MAX: usize = 64;
/// The number of recent messages that a connection remembers, instead of `PENDING_MAX`, if the cluster does not track
/// awaited replies and only the connection can match them.
const UNTRACKED_MAX: usize = 1_024;
/// A receiver that closes a connection within this time after a reply is assumed to want one connection for each
/// message. Also the pause before a message tries a busy connection again.
const QUICK_CLOSE_WITHIN: Duration = Duration::from_secs(1);
/// A message whose connection broke is retried on new connections. Whenever its count of failures is a multiple of
/// this, an existing connection may be used instead, in case the receiver serves no new ones.
const SUSPECT_TRIES: u32 = 4;
static REPLACED: LazyLock<String> =
    LazyLock::new(|| format!("{NO_ACKNOWLEDGEMENT} before the connection was replaced"));

/// Whether a message may be written to a given connection, which requires that its reply cannot be confused with
/// another.
enum ConnectionFit {
    /// The message may be written from this time on.
    From(Instant),
    /// The message needs another connection, but this one cannot be replaced while an interface waits for a reply on
    /// it.
    Busy,
    /// The message can never be written to this connection, which has to be replaced.
    Never,
}

impl SendMachine {
    /// Handles a completed handshake. The connection stays in `Dialing` until its probation (a time for which it must
    /// first stay open), if any, is over.
    pub fn on_connected(&mut self, id: ConnectionId) {
        self.connection(id).connected_at = Some(self.now);
        self.connection(id).last_dialed_with = self.last_number;
        self.mark(RowId::Connection(id));
    }

    /// Handles the result of a write. If `is_written`, the wait for the reply begins, and the message joins the
    /// connection's recent messages. Otherwise the grant or a hold forbade the write, which is retried after a pause.
    pub fn on_written(&mut self, id: ConnectionId, is_written: bool) {
        let now = self.now;
        self.mark(RowId::Connection(id));
        let Some(sent) = self.connection(id).writing.take() else {
            return;
        };
        let owner = sent.interface;
        self.mark(RowId::Interface(owner));
        let interface = &mut *self.interfaces[owner];
        let pending_max = if interface.is_tracked() {
            PENDING_MAX
        } else {
            UNTRACKED_MAX
        };
        let is_awaited = interface.is_current_flight(&sent);
        if is_awaited && let Some(flight) = &mut interface.flight {
            flight.progress = FlightPhase::Written { unrecognized: None };
            flight.waiting_since = now;
            if !is_written {
                interface.flight = None;
                return self.postpone(owner, BEGIN_RETRY_PAUSE);
            }
            if flight.job.repeats > 0 {
                self.metrics.repeated(&interface.name);
            }
            interface.tries.orphaned_at = None;
            interface.tries.unanswered = Some(sent.job.header.clone());
            interface.tries.repeats_waited = flight.job.repeats;
            // The write may have taken minutes. If the deadline for reporting a delay has passed meanwhile, it restarts
            // now.
            let late_at = now + self.limits.ack;
            let earlier = interface.late_at.filter(|at| *at > now);
            interface.late_at = Some(earlier.map_or(late_at, |at| at.min(late_at)));
        }
        if !is_written {
            return;
        }
        let connection = self.connections.get_mut(&id).expect("it has just written");
        connection.awaiting.extend(is_awaited.then_some(owner));
        connection.messages_written += 1;
        connection.last_interface = owner;
        connection.used_at = Some(now);
        let length = connection.recent.len();
        let is_dispensable = |sent: &WrittenMessage| match sent.outcome {
            WriteOutcome::Unanswered => !self.interfaces[sent.interface].is_current_flight(sent),
            _ => !sent.may_get_late_reply() || length >= pending_max,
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

    /// Handles the notice that the receiver's TCP has acknowledged all written messages. Their reply timeouts restart
    /// now.
    pub fn on_transmitted(&mut self, id: ConnectionId) {
        for owner in self.connection(id).awaiting.clone() {
            if let Some(flight) = &mut self.interfaces[owner].flight
                && !std::mem::replace(&mut flight.is_transmitted, true)
            {
                flight.waiting_since = self.now;
                self.mark(RowId::Interface(owner));
            }
        }
    }

    /// Handles the end of a connection, or a failure to connect, and decides what happens to every message that
    /// depended on the connection. `interrupted` is set if a message was only partly written, and holds the frames that
    /// arrived during that write.
    ///
    /// A message that may have reached the receiver must count as a repeat when sent again, and any other message must
    /// not. The rules are:
    /// - The frames in `interrupted` come first, because a receiver may reject a message before reading to the end.
    /// - A message that was written in full and awaits a reply usually fails as sent; `interrupt_flight` has the
    ///   exceptions. If the receiver had replied on this connection and the gateway did not close it, the message is
    ///   suspected of breaking connections, and is retried on a new one.
    /// - A message that was not written in full never counts as sent; see `abandon_write`.
    /// - Interfaces that were queued for the connection are scheduled again. If the connection ended unused and no
    ///   other connection is healthy, that is an outage, and all waiting interfaces are answered `Unavailable`.
    ///
    /// For example, a connection breaks on which message 7 of interface A awaits its reply, while message 3 of
    /// interface B is half written. Both are answered `Unavailable`, but only the next try of message 7 is a repeat.
    pub fn on_connection_ended(
        &mut self,
        id: ConnectionId,
        mut end: SocketEnd,
        interrupted: Option<&[Bytes]>,
    ) {
        for frame in interrupted.unwrap_or_default() {
            self.on_frame_during_write(id, frame);
        }
        self.remove_from_available(id);
        let now = self.now;
        let connection = self.connection(id);
        let has_worked = connection.answered_through > 0;
        let is_own_end = matches!(connection.phase, ConnectionPhase::Closing(_));
        let is_shortly = !is_own_end
            && connection
                .replied_at
                .is_some_and(|at| now < at + QUICK_CLOSE_WITHIN);
        if let ConnectionPhase::Closing(reason) = connection.phase {
            end = SocketEnd::Failed(reason.to_owned());
        }
        let reason = match &end {
            SocketEnd::Closed => CLOSED,
            SocketEnd::Refused(reason) | SocketEnd::Dead(reason) | SocketEnd::Failed(reason) => {
                reason
            }
        };
        let writing = connection.writing.take();
        for interface in connection.awaiting.clone() {
            self.interfaces[interface].tries.is_suspect |= has_worked && !is_own_end;
            self.interrupt_flight(interface, &end);
        }
        if let Some(sent) = writing {
            let has_failed = interrupted.is_some() || !has_worked;
            self.abandon_write(&sent, has_failed.then_some(reason));
        }
        let connection = self.connections.remove(&id).expect("it was just read");
        if is_shortly {
            self.learn_from_close(&connection);
        }
        self.clean_up_connection(id, &connection, &end);
        let is_unused = connection.messages_written == 0 && !has_worked && !is_own_end;
        self.requeue(connection, is_unused.then_some(reason));
    }

    /// Ends the delivery try of a message whose connection ended before the message was written in full.
    ///
    /// The message fails as unsent, with the reason in `failure`, if it was partly written or the connection never had
    /// a reply. Otherwise `failure` is `None`, and the message goes to another connection without counting as a
    /// failure.
    fn abandon_write(&mut self, sent: &WrittenMessage, failure: Option<&str>) {
        if !self.interfaces[sent.interface].is_current_flight(sent) {
            return;
        }
        self.interfaces[sent.interface].flight = None;
        if let Some(reason) = failure {
            // No receiver accepts an incomplete frame, so the next try is not a repeat.
            self.fail(sent.interface, reason, TryFailure::Unsent);
        }
        self.mark(RowId::Interface(sent.interface));
    }

    /// Cleans up after a connection that has ended: handles the forwarded HL7 replies that the receiver may not have
    /// read, frees the connection's slot, and updates the receiver's connection limit. Application replies that are
    /// still outstanding may now arrive on any connection.
    fn clean_up_connection(
        &mut self,
        id: ConnectionId,
        connection: &ConnectionRow,
        end: &SocketEnd,
    ) {
        self.handle_unread_forwarded(connection, end);
        if connection
            .recent
            .iter()
            .any(WrittenMessage::may_get_late_reply)
        {
            self.expect_replies_on_any_connection();
        }
        self.dialing.remove(&id);
        self.lingering.remove(&id);
        self.limit_after_end(connection, end);
    }

    /// Records that the receiver closes connections shortly after a reply, and after which kind of reply. Later
    /// messages then wait for that close instead of being written to a connection that is about to end.
    fn learn_from_close(&mut self, connection: &ConnectionRow) {
        self.receiver.closes_after = Some(ClosesAfter::AnyReply);
        if connection.messages_written <= 2
            && let Some(first) = connection.recent.front()
            && first.flight == connection.answered_through
        {
            self.interfaces[first.interface].was_closed_after_reply = true;
            if first.outcome == WriteOutcome::Processed && connection.replied_late_at.is_some() {
                self.receiver.closes_after = Some(ClosesAfter::ApplicationReply);
            }
        }
    }

    /// Reschedules the interfaces that were queued for a connection which has ended. `refusal` is the reason if the
    /// connection failed before it carried any message. If no other connection is healthy, such a failure is an outage,
    /// and every waiting interface is answered `Unavailable`.
    fn requeue(&mut self, connection: ConnectionRow, refusal: Option<&str>) {
        let outage = if self.healthy.is_empty() {
            refusal
        } else {
            None
        };
        let mut waiting = connection.queue;
        if let Some(reason) = outage {
            // One failed connection attempt counts for all waiting interfaces, so that each of them shows the outage.
            waiting.append(&mut self.queue);
            let user = connection.last_interface;
            log!(warn, self, user, reason, "the receiver is unavailable");
        }
        for interface in waiting {
            self.dequeue(interface);
            self.interfaces[interface].tries.is_suspect &= refusal.is_none();
            if let Some(reason) = outage
                && self.interfaces[interface].wants_to_send()
            {
                self.answer_unreachable(interface, reason);
            }
        }
    }

    pub fn close_all(&mut self, reason: &'static str) {
        for id in self.connections.keys().copied().collect::<Vec<_>>() {
            self.close(id, reason);
        }
    }

    pub(super) fn close(&mut self, id: ConnectionId, reason: &'static str) {
        self.connection(id).phase = ConnectionPhase::Closing(reason);
        self.connection(id).read_until = None;
        self.dialing.remove(&id);
        self.remove_from_available(id);
        self.emit(SendAction::Close(id));
    }

    /// Closes a connection that has been drained. The connection is only half-closed if a reply may still arrive: the
    /// reply to a skipped or canceled message, or a reply to another connection's message.
    fn retire(&mut self, id: ConnectionId) {
        // Some receivers reply on their newest connection, whichever connection brought the message.
        let awaits_reply =
            |(other, row): (&ConnectionId, &ConnectionRow)| *other != id && !row.bound.is_empty();
        let to = self.last_to(&self.connections[&id]);
        let may_get_stray = self.commits(to)
            && !self.habits(to).replies_at_listener()
            && to.application_replies != Some(false)
            && self.connections.iter().any(awaits_reply);
        let until = if let Some(until) = self.withdrawn_reply_due_at(id) {
            self.lingering.insert(id);
            if self.connections[&id]
                .recent
                .iter()
                .any(WrittenMessage::may_get_late_reply)
            {
                self.expect_replies_on_any_connection();
            }
            until
        } else if may_get_stray {
            self.now + ROUND_TRIP_MAX
        } else {
            return self.close(id, &REPLACED);
        };
        let connection = self.connection(id);
        connection.phase = ConnectionPhase::Closing(&REPLACED);
        connection.read_until = Some(until);
        let waiting = std::mem::take(&mut connection.queue);
        waiting
            .into_iter()
            .for_each(|interface| self.dequeue(interface));
        self.remove_from_available(id);
        self.emit(SendAction::HalfClose(id));
        self.mark(RowId::Connection(id));
    }

    /// Returns the time until which a connection should be read for the reply to a skipped or canceled message:
    /// `ack_ms_max` after the write began. `None` if there is no such message, or if the connection cannot be kept for
    /// it.
    fn withdrawn_reply_due_at(&self, id: ConnectionId) -> Option<Instant> {
        let connection = &self.connections[&id];
        let is_open =
            |sent: &&WrittenMessage| sent.is_withdrawn && sent.outcome == WriteOutcome::Unanswered;
        let due_at = connection.recent.iter().rfind(is_open)?.begun_at + self.limits.ack_max;
        let is_possible = !self.is_stopping
            && connection.awaiting.is_empty()
            && !connection
                .recent
                .iter()
                .any(|sent| connection.may_be_unread(sent))
            && (self.lingering.len() < LINGERING_MAX || self.lingering.contains(&id));
        (is_possible && self.now < due_at).then_some(due_at)
    }

    /// Closes a half-closed connection once the expected reply has arrived or `until` has passed. The gateway cannot
    /// wait for the receiver to close its side, which may never happen.
    fn examine_half_closed(&mut self, id: ConnectionId, until: Instant) {
        let is_done = self.lingering.contains(&id) && self.withdrawn_reply_due_at(id).is_none();
        if is_done || self.is_due_or_wake_at(until, RowId::Connection(id)) {
            self.close(id, &REPLACED);
        }
    }

    /// Stops using a connection for new messages. The connection is closed once no reply is expected on it.
    pub(super) fn drain(&mut self, id: ConnectionId) {
        match self.connection(id).phase {
            ConnectionPhase::Dialing => self.close(id, &REPLACED),
            phase @ (ConnectionPhase::Open | ConnectionPhase::Spent) => {
                let is_spent = phase == ConnectionPhase::Spent;
                self.connection(id).phase = ConnectionPhase::Draining { is_spent };
                self.mark(RowId::Connection(id));
            }
            ConnectionPhase::Draining { .. } | ConnectionPhase::Closing(_) => {}
        }
    }

    /// Stops waiting for the reply to an interface's message on its connection. If the receiver has answered neither
    /// that message nor a later one there, the connection is marked as spent and takes no further message.
    pub(super) fn stop_awaiting(&mut self, id: InterfaceId) {
        if let Some(flight) = &self.interfaces[id].flight
            && let Some(connection) = self.connections.get_mut(&flight.connection)
            && connection.awaiting.contains(&id)
        {
            connection.awaiting.retain(|other| *other != id);
            match &mut connection.phase {
                _ if connection.answered_through >= flight.number => {}
                ConnectionPhase::Draining { is_spent } => *is_spent = true,
                ConnectionPhase::Closing(_) => {}
                open => *open = ConnectionPhase::Spent,
            }
            self.mark(RowId::Connection(flight.connection));
        }
    }

    /// Removes a connection from the `healthy` and `free` sets.
    fn remove_from_available(&mut self, id: ConnectionId) {
        self.healthy.remove(&id);
        if let Some((rank, since)) = self.connection(id).free.take() {
            self.free.remove(&(rank, since, id));
        }
    }

    fn dequeue(&mut self, id: InterfaceId) {
        self.interfaces[id].is_queued = false;
        self.mark(RowId::Interface(id));
    }

    pub(super) fn assign(&mut self, interface: InterfaceId, id: ConnectionId) {
        self.connection(id).queue.push_back(interface);
        self.mark(RowId::Connection(id));
    }

    /// Assigns a connection to the first interface in the machine's queue. Returns false if the queue is empty or that
    /// interface has to wait.
    ///
    /// The order of preference is:
    /// 1. An unused trial connection (one opened beyond the pool limit), unless the message is a repeat that is not
    ///    suspected of breaking connections.
    /// 2. The best free connection, if it is healthy and unused. In a pool it may be a used one, provided that no
    ///    interface is bound to it and the message has not timed out or broken a connection.
    /// 3. A new connection, if the capacity and the pool limit allow one.
    /// 4. Any free connection, but a stalled one only if no connection is healthy or being opened.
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
        let has_timed_out = interface.tries.timed_out_at.is_some();
        let needs_new = is_suspect || has_timed_out;
        let is_repeat = interface.job.as_ref().is_some_and(|job| job.repeats > 0);
        let is_attractive = free.is_some_and(|(rank, _, free)| {
            let connection = &self.connections[&free];
            rank < ConnectionRank::Spent
                && (connection.messages_written == 0
                    || (self.is_pool && !needs_new && connection.bound.is_empty()))
        });
        let trial = if !is_repeat || is_suspect {
            self.unused_trial()
        } else {
            None
        };
        let prefers_new =
            !is_attractive && (self.may_dial() || (is_suspect && self.is_trial_due()));
        if !is_attractive && !prefers_new && self.is_trial_due() {
            // A trial connection, which tests whether the receiver accepts more connections, is opened without
            // assigning a message to it, so a failed trial delays no message.
            self.dial(id);
        }
        // A receiver that serves few connections reads the new one only after an idle one has ended.
        if prefers_new
            && has_timed_out
            && let Some((.., idle)) = free
            && self.is_pool
            && self.may_be_dead(&self.connections[&idle])
        {
            self.drain(idle);
        }
        let has_better = !self.healthy.is_empty() || !self.dialing.is_empty();
        let chosen = match free {
            _ if let Some(trial) = trial => trial,
            _ if prefers_new && self.dialing.len() >= DIALING_MAX => return false,
            _ if prefers_new => self.dial(id),
            Some((ConnectionRank::Stalled, ..)) if has_better => return false,
            Some((.., free)) => free,
            None => return false,
        };
        self.queue.pop_front();
        self.assign(id, chosen);
        true
    }

    /// Derives a connection's next step from its state. Ranks the connection by health, and gives it its next task
    /// unless a write is in progress or a reply is awaited and not yet overdue.
    pub(super) fn examine_connection(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get(&id) else {
            return;
        };
        if let Some(until) = connection.read_until {
            return self.examine_half_closed(id, until);
        }
        let last = connection.recent.back().map(|sent| sent.outcome);
        let takes_one = self.is_one_per_connection(self.last_to(connection));
        self.end_probation_if_due(id);
        let is_last_awaited = last == Some(WriteOutcome::Unanswered);
        let is_used_up = takes_one && last.is_some() && !is_last_awaited;
        if self.is_stopping || is_used_up {
            self.drain(id);
        }
        self.remove_from_available(id);
        let connection = &self.connections[&id];
        if matches!(
            connection.phase,
            ConnectionPhase::Dialing | ConnectionPhase::Closing(_)
        ) {
            return;
        }
        let awaiting = connection.awaiting.len();
        let stalled_at = connection.used_at.unwrap_or(self.now) + self.limits.ack;
        let is_busy = connection.writing.is_some()
            || (awaiting > 0
                && is_last_awaited
                && !self.is_due_or_wake_at(stalled_at, RowId::Connection(id)));
        let connection = &self.connections[&id];
        let rank = if connection.is_spent() {
            ConnectionRank::Spent
        } else if awaiting > 0 && is_last_awaited && !is_busy {
            ConnectionRank::Stalled
        } else if connection.answered_through > 0 {
            ConnectionRank::Working
        } else {
            ConnectionRank::Untried
        };
        self.record_rank(id, rank);
        if is_busy {
            return;
        }
        if rank == ConnectionRank::Working {
            self.make_room(id);
        }
        self.dispatch_connection(id, rank, awaiting);
    }

    /// Opens a connection for messages once its handshake is complete and its probation, a time for which it must first
    /// stay open, is over.
    fn end_probation_if_due(&mut self, id: ConnectionId) {
        let connection = &self.connections[&id];
        if let Some(connected_at) = connection.connected_at
            && connection.phase == ConnectionPhase::Dialing
            && self.is_due_or_wake_at(connected_at + self.probation(id), RowId::Connection(id))
        {
            self.dialing.remove(&id);
            self.connection(id).phase = ConnectionPhase::Open;
        }
    }

    /// Records what a connection's rank shows: that the connection is healthy, or that the receiver has gone silent.
    fn record_rank(&mut self, id: ConnectionId, rank: ConnectionRank) {
        if rank < ConnectionRank::Spent {
            self.healthy.insert(id);
        } else if rank == ConnectionRank::Stalled {
            let used_at = self.connections[&id].used_at;
            self.receiver.silent_since = self.receiver.silent_since.max(used_at);
            self.limit_after_silence(id);
        }
    }

    /// Gives a connection that is not busy its next task: closes it if it has drained, serves the next interface in its
    /// queue, or lists it as free. `awaiting` is the number of messages that await a reply on the connection.
    fn dispatch_connection(&mut self, id: ConnectionId, rank: ConnectionRank, awaiting: usize) {
        let connection = &self.connections[&id];
        let unread = connection.recent.iter().filter(|sent| {
            sent.flight > connection.answered_through && sent.outcome == WriteOutcome::Unanswered
        });
        if matches!(connection.phase, ConnectionPhase::Draining { .. }) {
            let is_pending = self.may_bring_reply(connection);
            if (awaiting == 0 || !self.is_stopping)
                && self.is_due_or_wake_at(self.drained_at(connection), RowId::Connection(id))
            {
                self.receiver.has_reply_wait_expired |= is_pending;
                self.retire(id);
            }
        } else if rank == ConnectionRank::Stalled && unread.count() >= AWAITING_MAX {
            // The receiver is not reading this connection, so no further message is written to it.
        } else if let Some(&next) = connection.queue.front() {
            self.serve_next(id, next, rank);
        } else {
            self.connection(id).free = Some((rank, self.now));
            self.free.insert((rank, self.now, id));
        }
    }

    /// Returns true if a reply to an already delivered message may still arrive on this connection.
    fn may_bring_reply(&self, connection: &ConnectionRow) -> bool {
        let is_unfiled =
            |sent: &WrittenMessage| sent.may_get_late_reply() || connection.may_be_unread(sent);
        !connection.bound.is_empty()
            && !self.habits(self.last_to(connection)).replies_at_listener()
            && connection.recent.iter().any(is_unfiled)
    }

    /// Returns the time from which a draining connection may be closed. Many receivers reply only on the connection
    /// that brought the message, so closing too early would lose application replies.
    ///
    /// The wait counts from the last time that an interface was bound (pinned) to the connection, or from the last late
    /// reply if that is later. While a reply may still come, the wait is `affinity_ms` for a receiver that is known to
    /// send application replies. For other receivers it is ten times `silence_ms`, or just `silence_ms` during a
    /// shutdown or after such a wait has expired. A connection that could still carry messages waits at least
    /// `affinity_ms`.
    fn drained_at(&self, connection: &ConnectionRow) -> Instant {
        let limits = &self.limits;
        let to = self.last_to(connection);
        let since = |bound: &InterfaceId| Some(self.interfaces[*bound].binding?.since);
        let last_bound = connection.bound.iter().filter_map(since).max();
        let mut patience = if !self.may_bring_reply(connection) {
            Duration::ZERO
        } else if self.replies_later(to) {
            limits.affinity.max(limits.silence)
        } else if self.is_stopping || self.receiver.has_reply_wait_expired {
            limits.silence
        } else {
            limits.silence * SHORT_WAIT_FACTOR
        };
        let is_reusable = !self.is_one_per_connection(to) && !connection.is_spent();
        let has_grant = |send: &SendRow| !send.owned_interfaces.is_empty();
        if is_reusable && !self.is_stopping && self.sends.iter().any(has_grant) {
            patience = patience.max(limits.affinity);
        }
        last_bound.map_or(self.now, |since| connection.quiet_since(since) + patience)
    }

    /// Returns true if a connection should be replaced as a precaution. That applies if the connection has been idle
    /// since a message went unanswered on another one, and so may be dead too, and if closing it loses no reply.
    fn may_be_dead(&self, connection: &ConnectionRow) -> bool {
        connection.replied_at.max(connection.used_at) < self.receiver.silent_since
            && connection.awaiting.is_empty()
            && !(self.replies_later(self.last_to(connection)) && self.may_bring_reply(connection))
            && self.drained_at(connection) <= self.now
    }

    /// Writes the message of `next`, the first interface in a connection's queue, if `fit` allows that now. Otherwise
    /// waits, postpones the interface, or drains the connection.
    fn serve_next(&mut self, id: ConnectionId, next: InterfaceId, rank: ConnectionRank) {
        let interface = &self.interfaces[next];
        let may_send = interface.wants_to_send()
            && (interface.last_connection == Some(id) || !self.must_wait(next));
        if may_send && let Some(job) = interface.job.as_deref().cloned() {
            match self.fit(&self.connections[&id], &job, &interface.tries, rank) {
                ConnectionFit::Never => return self.drain(id),
                ConnectionFit::Busy => self.postpone(next, QUICK_CLOSE_WITHIN),
                ConnectionFit::From(at) if self.is_due_or_wake_at(at, RowId::Connection(id)) => {
                    self.write(id, next, job)
                }
                ConnectionFit::From(_) => return,
            }
        }
        self.connection(id).queue.pop_front();
        self.dequeue(next);
        self.mark(RowId::Connection(id));
    }

    /// Decides whether and when `job` may be written to a connection.
    ///
    /// An unused connection always fits, and one that is spent (takes no more messages) or possibly dead never does.
    /// Another connection is also needed if:
    /// - each message needs a connection of its own, or this message has no control id;
    /// - the message has timed out, and the connection has had no reply since;
    /// - the connection is stalled, and silence would count as acceptance of this message;
    /// - the reply could be confused with the reply to a recent message on the connection.
    ///
    /// For example, interfaces A and B both send control id 7 for the same sender. While A's message is unanswered, B's
    /// message is not written to that connection.
    fn fit(
        &self,
        connection: &ConnectionRow,
        job: &DeliveryJob,
        tries: &TryHistory,
        rank: ConnectionRank,
    ) -> ConnectionFit {
        let header = &job.header;
        let Some(last) = connection.recent.back() else {
            return ConnectionFit::From(self.now);
        };
        if connection.is_spent() || self.may_be_dead(connection) {
            return ConnectionFit::Never;
        }
        // A connection is not replaced while messages await replies on it, because a slow receiver would then get those
        // messages twice.
        let other_connection = if connection.awaiting.is_empty() {
            ConnectionFit::Never
        } else {
            ConnectionFit::Busy
        };
        if self.is_one_per_connection(&header.to)
            || self.is_one_per_connection(&last.job.header.to)
            || is_blank(&header.id)
            || tries.timed_out_at > connection.replied_at
            || (rank == ConnectionRank::Stalled && self.is_settled_by_silence(header))
        {
            return other_connection;
        }
        let quiet_since = match self.receiver.closes_after {
            Some(ClosesAfter::ApplicationReply) if last.may_get_late_reply() => {
                Some(last.begun_at + self.short_wait())
            }
            Some(ClosesAfter::ApplicationReply) => connection.replied_at,
            _ => connection.replied_at.min(connection.used_at),
        };
        let quiet_at = quiet_since.map_or(self.now, |since| since + self.limits.silence);
        // A receiver that closes after a reply would never read a message written during the close, so the write waits
        // for `silence_ms`.
        let mut needs_quiet = self.receiver.closes_after.is_some();
        let is_twin = |sent: &&WrittenMessage| self.have_confusable_ids(&sent.job.header, header);
        for twin in connection.recent.iter().filter(is_twin) {
            if self.distinguishes_senders(twin.job.header.sender_hash, header.sender_hash) {
                continue;
            }
            // The receiver may still reply to a message that asked for no reply.
            let may_be_answered = twin.outcome == WriteOutcome::Silent
                && twin.flight > connection.answered_through
                && matches!(twin.job.header.to.replies, None | Some(ReplyPolicy::Always));
            let is_open = twin.outcome == WriteOutcome::Unanswered
                || (may_be_answered && !self.is_settled_by_silence(header))
                || (twin.may_get_late_reply() && self.may_get_rival_reply(twin, job));
            // If the earlier message (`twin`) can get no further reply, only a duplicate of its reply could be mistaken
            // for the reply to `job`. Switching to a new connection rules that out, but is avoided while interfaces
            // rely on this connection for their message order or their replies.
            let is_needed = !connection.bound.is_empty() || !connection.awaiting.is_empty();
            if (is_open && !twin.job.is_same(job)) || !is_needed {
                return other_connection;
            }
            needs_quiet |= twin.flight == last.flight;
        }
        ConnectionFit::From(if needs_quiet { quiet_at } else { self.now })
    }

    /// Returns true if a late reply to the delivered message `settled` could be mistaken for the first reply to `job`,
    /// which has the same control id.
    fn may_get_rival_reply(&self, settled: &WrittenMessage, job: &DeliveryJob) -> bool {
        let to = &settled.job.header.to;
        if settled.outcome != WriteOutcome::Committed {
            return to.replies != Some(ReplyPolicy::Never);
        }
        // There is no confusion if the first reply to `job` will be a commit: because `job` asks for one, or because it
        // resends a message that got one.
        let is_resend = settled.job.position.interface_id == job.position.interface_id;
        !job.header.asks_commit && !is_resend && to.application_replies != Some(false)
    }

    /// Starts a new delivery try (a `Flight`): asks the I/O driver to write `job`, the message of interface `owner`, to
    /// the connection.
    fn write(&mut self, id: ConnectionId, owner: InterfaceId, job: DeliveryJob) {
        self.last_number += 1;
        let number = self.last_number;
        let begun_at = self.now;
        if self.interfaces[owner].last_connection != Some(id) {
            self.unbind(owner);
        }
        self.connection(id).writing = Some(WrittenMessage {
            flight: number,
            interface: owner,
            job: job.clone(),
            begun_at,
            outcome: WriteOutcome::Unanswered,
            is_withdrawn: false,
            is_addressed: false,
            digest: None,
            awaited: None,
        });
        if self.connections[&id].replied_at.is_some() {
            self.receiver.closes_after = None;
        }
        let interface = &mut self.interfaces[owner];
        interface.last_connection = Some(id);
        interface.flight = Some(Box::new(Flight {
            number,
            connection: id,
            job,
            begun_at,
            waiting_since: begun_at,
            is_transmitted: false,
            may_be_accepted: false,
            commit: None,
            progress: FlightPhase::Writing,
        }));
        self.emit(SendAction::Write(id, owner));
    }
}
