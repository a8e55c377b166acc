//! Tracks each interface's grant and current delivery, and decides when its next message may be sent without
//! overtaking.

use std::time::Duration;

use ordo_client::proto::{DelayCause, RelayUpdate};
use ordo_client::{GrantState, Standing};
use ordo_wire::awaited::{learned_habits, receiver_hash};
use ordo_wire::phrases::gateway::REVOKED;
use tokio::time::Instant;

use super::pool_limit::describe_limit;
use super::tables::{ConnectionPhase, ConnectionRow, FlightPhase, ReplyExpectation, TryHistory};
use super::{ConnectionId, DeliveryJob, InterfaceId, RowId, SENDERS_MAX, SendAction, SendMachine};
use crate::outbound::{is_withdrawn, with_address};

/// Time after which an unanswered delivery is reported as a problem in `ordo status`.
const LATE_AFTER: Duration = Duration::from_secs(35);
/// Pause before the cluster is asked again to mark the replies that the receiver owes as overdue.
const ABANDON_RETRY_PAUSE: Duration = Duration::from_secs(5);

impl SendMachine {
    /// Applies the state of an interface's grant, and the leader's latest update about the destination. If this gateway
    /// no longer delivers the interface, the current message is dropped and unneeded connections are closed.
    pub fn update_grant(&mut self, id: InterfaceId, grant: &GrantState, update: RelayUpdate) {
        let interface = &mut *self.interfaces[id];
        let before = std::mem::replace(&mut interface.update, update);
        interface.epoch = match grant {
            GrantState::Granted { epoch, .. } => Some(*epoch),
            _ => None,
        };
        let is_granted = interface.epoch.is_some();
        let is_switched_back = update.is_switched_back && interface.epoch == Some(update.epoch);
        let owned = &mut self.sends[interface.send].owned_interfaces;
        let is_ours = match grant {
            GrantState::Connecting => owned.contains(&id),
            _ => is_granted && !is_switched_back,
        };
        if is_ours {
            owned.insert(id);
        } else if owned.remove(&id) || (is_granted && !before.is_switched_back) {
            self.give_up_interface(id, is_granted);
        }
        let stored = update.habits.unwrap_or_default();
        self.learn(learned_habits(stored, receiver_hash(&self.to(id).address)));
        if before != update {
            self.update_owed_replies(id, before);
        }
        self.mark(RowId::Interface(id));
    }

    /// Applies a change in the application replies that the receiver owes for an interface. `before` is the previous
    /// update. Once the newest owed reply has arrived, the interface no longer has to stay on its connection.
    fn update_owed_replies(&mut self, id: InterfaceId, before: RelayUpdate) {
        let shortly = self.short_wait();
        let interface = &mut self.interfaces[id];
        let update = interface.update;
        let due_in = match update.replies_due_at_ms {
            0 => self.limits.ack_max,
            due_at_ms => Duration::from_millis(due_at_ms.saturating_sub(update.sent_at_ms)),
        };
        interface.replies_due_at = Some(self.now + due_in);
        let is_newest_answered = (before.owes_replies && !update.owes_replies)
            || update.replies_due_at_ms < before.replies_due_at_ms;
        if is_newest_answered {
            interface.not_before = None;
        }
        match interface.binding {
            Some(binding) if is_newest_answered && binding.expects == ReplyExpectation::Owed => {
                self.receiver.has_reply_wait_expired &= self.now >= binding.since + shortly;
                self.unbind(id);
            }
            // This gateway has sent nothing for the interface, so the replies are owed for an earlier gateway's
            // connections.
            None if update.owes_replies && interface.last_connection.is_none() => {
                self.expect_replies_on_any_connection()
            }
            _ => {}
        }
        if before.habits != update.habits && update.owes_replies {
            self.track(id, |_| {});
        }
    }

    /// Stops delivering an interface, and frees the receiver's connections for the gateway or system that takes over.
    /// The connections are drained if `may_drain` is set, and closed at once otherwise.
    fn give_up_interface(&mut self, id: InterfaceId, may_drain: bool) {
        self.withdraw(id);
        // When the gateway gives up the last interface of a `[[send]]`, all its connections are closed. But the owner of
        // a prefix keeps shared connections for future interfaces, unless another system is taking over.
        let send = self.interfaces[id].send;
        let row = &self.sends[send];
        let unneeded: Vec<ConnectionId> =
            if row.owned_interfaces.is_empty() && (may_drain || !row.owns_prefix) {
                self.connections_only_of(send)
            } else {
                self.own_connection(id).into_iter().collect()
            };
        for connection in unneeded {
            if may_drain {
                self.drain(connection);
            } else {
                self.close(connection, REVOKED);
            }
        }
        if !may_drain {
            self.unbind(id);
            self.interfaces[id].last_connection = None;
            self.interfaces[id].tries.orphaned_at = None;
        }
    }

    /// Handles a change in an interface's subscription, and drops the current message if the cluster no longer needs an
    /// answer for it.
    pub fn on_subscription_changed(&mut self, id: InterfaceId, standing: &Standing) {
        let current = self.interfaces[id].current;
        if current.is_some_and(|position| is_withdrawn(standing, position)) {
            self.mark_flight_withdrawn(id);
            self.withdraw(id);
        }
        self.update_grant(id, &standing.grant, standing.update);
    }

    /// Stops working on an interface's current message, and drops the delivery without an answer.
    pub fn withdraw(&mut self, id: InterfaceId) {
        self.abandon_flight(id);
        if self.interfaces[id].job.take().is_some() {
            self.emit(SendAction::Drop(id));
        }
    }

    fn abandon_flight(&mut self, id: InterfaceId) {
        self.pass_on_doubted(id);
        self.stop_awaiting(id);
        self.interfaces[id].flight = None;
    }

    /// Handles a delivery from the cluster. After a change of leader this may be the message that is already in flight,
    /// whose try then continues. A different or edited message abandons that try.
    pub fn deliver(&mut self, id: InterfaceId, job: DeliveryJob) {
        if self.receiver.senders.len() < SENDERS_MAX {
            self.receiver.senders.insert(job.header.sender_hash);
        }
        // With a limited pool of connections, each message may wait only briefly while the backlogs grow. The delay is
        // therefore reported at once if interfaces have been queueing for `LATE_AFTER` without a break.
        let is_pool_short = self.served_connections().is_some()
            && self
                .queued_since
                .is_some_and(|since| self.now >= since + LATE_AFTER);
        let patience = if is_pool_short {
            Duration::ZERO
        } else {
            LATE_AFTER
        };
        let interface = &mut self.interfaces[id];
        if interface.current != Some(job.position) {
            let expected = interface.current.map(|before| before.sequence + 1);
            interface.current = Some(job.position);
            interface.tries = TryHistory {
                has_predecessor: expected == Some(job.position.sequence),
                unanswered: (job.repeats > 0).then(|| job.header.clone()),
                ..TryHistory::default()
            };
            interface.job = None;
        }
        if interface.job.is_none() {
            interface.late_at = Some(self.now + patience);
        }
        let flight = interface.flight.as_ref();
        let is_other = flight.is_some_and(|flight| !flight.job.is_same(&job));
        let is_edited = flight.is_some_and(|flight| flight.job.position == job.position);
        interface.job = Some(Box::new(job));
        if is_other {
            if !is_edited {
                self.mark_flight_withdrawn(id);
            }
            self.abandon_flight(id);
        }
        self.mark(RowId::Interface(id));
    }

    /// Derives an interface's next step from its state: applies the timeout of the message in flight, queues the
    /// message for a connection, and reports a delay to the cluster when one is due.
    pub(super) fn examine_interface(&mut self, id: InterfaceId) {
        self.examine_flight(id);
        let interface = &self.interfaces[id];
        if interface.wants_to_send() && !interface.is_queued && !self.is_stopping {
            self.enqueue(id);
        }
        let interface = &mut self.interfaces[id];
        let Some(job) = &interface.job else { return };
        let sequence = job.position.sequence;
        let is_out = !interface.is_idle();
        if !is_out && !interface.wants_to_send() {
            // The message is not allowed to be sent now, for example during a hold, so the time does not count as a
            // delay.
            interface.late_at = None;
            return;
        }
        // A write in progress is not reported as a delay, because the socket has its own timeout for a stalled write.
        if let Some(FlightPhase::Writing) = interface.progress() {
            return;
        }
        let late_at = *interface.late_at.get_or_insert(self.now + LATE_AFTER);
        if !self.is_due_or_wake_at(late_at, RowId::Interface(id)) {
            return;
        }
        // If the receiver's connection limit may explain the missing reply, report the delay again sooner, because that
        // explanation will soon be confirmed or ruled out.
        let home = self.interfaces[id].last_connection;
        let is_provisional =
            is_out && home.is_some_and(|home| self.limit_behind_silence(home).is_some());
        let late_at = self.now
            + if is_provisional {
                self.short_wait().max(self.limits.silence)
            } else {
                LATE_AFTER
            };
        self.interfaces[id].late_at = Some(late_at);
        self.is_due_or_wake_at(late_at, RowId::Interface(id));
        if is_out {
            log!(warn, self, id, "no acknowledgement yet; still waiting");
        }
        let (cause, why) = self.cause_of_delay(id, sequence);
        self.emit(SendAction::Delay(
            id,
            cause,
            with_address(&self.to(id).address, &why),
        ));
    }

    /// Returns why an interface's message is delayed, with a description for operators.
    fn cause_of_delay(&self, id: InterfaceId, sequence: u64) -> (DelayCause, String) {
        let interface = &self.interfaces[id];
        let limited = |what: &str, served| {
            (
                DelayCause::ConnectionLimit,
                format!("{what}: {}", describe_limit(served)),
            )
        };
        let queued = |why: &str| (DelayCause::Unspecified, why.to_owned());
        if !interface.is_idle() {
            return match interface
                .last_connection
                .and_then(|home| self.limit_behind_silence(home))
            {
                Some(served) => limited("a new connection has no acknowledgement yet", served),
                None => (
                    DelayCause::MessageUnanswered,
                    format!("message #{sequence} has no acknowledgement yet"),
                ),
            };
        }
        match self.served_connections() {
            _ if !interface.is_queued => {
                queued("the next message waits for replies to earlier messages")
            }
            Some(served) => limited("the next message waits for a connection", served),
            None => queued("the next message waits for a connection; all are busy"),
        }
    }

    /// Queues an interface for a connection, in such a way that its message cannot overtake an earlier one.
    ///
    /// While the receiver may still be processing the previous message, the interface queues for that message's
    /// connection. If that connection is gone, the interface first waits for the outstanding replies. Otherwise it
    /// reuses its own free connection with `connections = "each"`, or joins the queue for any free connection.
    fn enqueue(&mut self, id: InterfaceId) {
        if let Some(at) = self.interfaces[id].not_before
            && !self.is_due_or_wake_at(at, RowId::Interface(id))
        {
            return;
        }
        if let Some(home) = self.bound_connection(id) {
            // One interface from the queue for any free connection goes first. Otherwise two interfaces that are bound
            // to this connection and have backlogs could monopolize it and starve the others.
            if self.free.is_empty()
                && !self.may_dial()
                && self.healthy.contains(&home)
                && let Some(waiting) = self.queue.pop_front()
            {
                self.assign(waiting, home);
            }
            self.interfaces[id].is_queued = true;
            return self.assign(id, home);
        }
        if self.wait_for_gone_connection(id) {
            return;
        }
        self.unbind(id);
        self.interfaces[id].is_queued = true;
        let own = self.last_connection(id).filter(|(_, connection)| {
            connection.free.is_some()
                && connection.queue.is_empty()
                && connection.last_interface == id
        });
        match own {
            // With `connections = "each"`, an interface reuses its own connection, unless others are waiting and no new
            // connection may be opened.
            Some((home, _)) if !self.is_pool && (self.queue.is_empty() || self.may_dial()) => {
                self.assign(id, home)
            }
            _ => self.queue.push_back(id),
        }
    }

    /// Returns the connection that carried an interface's last message, unless that connection has ended or is
    /// half-closed and kept only to read a reply.
    pub(super) fn last_connection(
        &self,
        id: InterfaceId,
    ) -> Option<(ConnectionId, &ConnectionRow)> {
        let home = self.interfaces[id]
            .last_connection
            .filter(|home| !self.lingering.contains(home))?;
        Some((home, self.connections.get(&home)?))
    }

    /// Returns the connection of an interface's last message, unless another interface has recently used that
    /// connection, or any interface is queued for it.
    pub(super) fn own_connection(&self, id: InterfaceId) -> Option<ConnectionId> {
        let (home, connection) = self.last_connection(id)?;
        let mut carried = connection.recent.iter().chain(&connection.writing);
        (connection.queue.is_empty() && carried.all(|sent| sent.interface == id)).then_some(home)
    }

    /// Returns the connection on which the receiver may still be processing an interface's last message. The next
    /// message must use the same connection, so that it cannot overtake.
    pub(super) fn bound_connection(&self, id: InterfaceId) -> Option<ConnectionId> {
        let interface = &self.interfaces[id];
        let (home, connection) = self.last_connection(id)?;
        let affinity = self.limits.affinity;
        let is_bound = interface.flight.is_some()
            || connection.is_spent()
            || (interface.is_owed_reply(self.now) && !affinity.is_zero())
            || interface.binding.is_some_and(|binding| {
                binding.expects != ReplyExpectation::Owed
                    && self.now < connection.quiet_since(binding.since) + affinity
            });
        is_bound.then_some(home)
    }

    /// Returns true if the receiver sends application replies and seems to process each connection separately. A
    /// message on a new connection could then overtake earlier ones, and outstanding replies are lost with their
    /// connection.
    fn is_order_per_connection(&self, id: InterfaceId) -> bool {
        let is_untied = self.interfaces[id].was_closed_after_reply
            || self.receiver.learned.replies_at_listener();
        let to = self.to(id);
        self.replies_later(to) && !to.files_in_commit_order.unwrap_or(is_untied)
    }

    /// Returns the time until which an interface's next message must not be sent on another connection, because it
    /// could overtake messages that the receiver has not processed yet. `None` if the message may be sent now.
    ///
    /// The wait counts from the receiver's last commit or reply for the interface, or for a repeat from the loss of the
    /// earlier transmission's connection. Its length is:
    /// - `affinity_ms` if the receiver processes each connection separately;
    /// - zero with `files_in_commit_order = true`, or while the receiver's replies take longer than `short_wait`;
    /// - `short_wait` otherwise.
    ///
    /// For example, with the defaults, message 7 is committed at 0 s and its connection breaks at 2 s. Unless the
    /// application reply arrives first, message 8 waits until 30 s in the first case, and until 10 s in the last.
    fn may_overtake_until(&self, id: InterfaceId) -> Option<Instant> {
        let interface = &self.interfaces[id];
        let to = self.to(id);
        let patience = if self.is_order_per_connection(id) {
            self.limits.affinity
        } else if self.receiver.has_reply_wait_expired || to.files_in_commit_order == Some(true) {
            Duration::ZERO
        } else {
            self.short_wait()
        };
        let is_owed = interface.is_owed_reply(self.now) && self.replies_later(to);
        let due_at = if is_owed {
            interface.replies_due_at
        } else {
            None
        };
        let owed = due_at.map(|due_at| {
            let rest = self.limits.ack_max.saturating_sub(patience);
            self.now + (due_at - self.now).saturating_sub(rest)
        });
        let is_learned = interface.update.habits.map(|stored| stored.replies_later());
        let is_unknown = to.application_replies.is_none() && is_learned == Some(false);
        let first = interface
            .binding
            .filter(|binding| is_unknown && binding.expects == ReplyExpectation::Requested)
            .map(|binding| binding.since + patience.min(self.short_wait()));
        let tries = &interface.tries;
        let has_copy =
            self.replies_later(to) && interface.job.as_ref()?.repeats > tries.repeats_waited;
        let copy = has_copy.then(|| tries.orphaned_at.unwrap_or(self.now) + patience);
        owed.max(first).max(copy).filter(|until| *until > self.now)
    }

    /// Returns true if replies that the receiver owes keep an interface from using a new connection. Replies can become
    /// owed while the interface is already queued.
    pub(super) fn must_wait(&self, id: InterfaceId) -> bool {
        self.interfaces[id].is_owed_reply(self.now)
            && (self.must_abandon(id) || self.may_overtake_until(id).is_some())
    }

    /// Returns true if the cluster must mark the owed replies as overdue before the interface may use another
    /// connection.
    fn must_abandon(&self, id: InterfaceId) -> bool {
        self.interfaces[id].is_owed_reply(self.now)
            && self.is_order_per_connection(id)
            && !self.limits.affinity.is_zero()
    }

    /// Returns true if an interface has to wait for replies to messages whose connection is gone, and schedules its
    /// next check.
    ///
    /// If the wait expires and the receiver processes each connection separately, the owed replies are first abandoned
    /// in the cluster, so that the risk of reordering shows in `ordo status`.
    fn wait_for_gone_connection(&mut self, id: InterfaceId) -> bool {
        let tries = &mut self.interfaces[id].tries;
        tries.orphaned_at.get_or_insert(self.now);
        if let Some(until) = self.may_overtake_until(id) {
            self.is_due_or_wake_at(until, RowId::Interface(id));
            // Some receivers send the outstanding replies on any connection that they have, so a connection is opened
            // for that purpose.
            let needs_one =
                self.is_order_per_connection(id) && !self.is_one_per_connection(self.to(id));
            if needs_one && self.pool_size() == 0 && self.may_dial() {
                self.dial(id);
            }
            return true;
        }
        let interface = &self.interfaces[id];
        if self.must_abandon(id) {
            // The next message is sent only after the cluster has recorded the missing replies as overdue.
            let sequence = interface.current.map_or(1, |position| position.sequence);
            self.track(id, |changes| changes.abandoned_through = sequence - 1);
            self.postpone(id, ABANDON_RETRY_PAUSE);
            return true;
        }
        let expects = interface.binding.map(|binding| binding.expects);
        self.receiver.has_reply_wait_expired |= match expects {
            Some(ReplyExpectation::Owed) => interface.is_owed_reply(self.now),
            Some(ReplyExpectation::Requested) => !self.replies_later(self.to(id)),
            Some(ReplyExpectation::Nothing) | None => false,
        };
        false
    }

    pub(super) fn postpone(&mut self, id: InterfaceId, pause: Duration) {
        self.interfaces[id].not_before = Some(self.now + pause);
        self.mark(RowId::Interface(id));
    }

    /// Ends the requirement that an interface stay on its last connection. If that connection is draining, it may then
    /// close.
    pub(super) fn unbind(&mut self, id: InterfaceId) {
        let interface = &mut self.interfaces[id];
        if interface.binding.take().is_some()
            && let Some(home) = interface.last_connection
            && let Some(connection) = self.connections.get_mut(&home)
        {
            connection.bound.remove(&id);
            if matches!(connection.phase, ConnectionPhase::Draining { .. }) {
                self.mark(RowId::Connection(home));
            }
        }
    }
}
