//! Follows each interface's grant and delivery, and decides when its message may go out.

use std::time::Duration;

use ordo_client::proto::RelayUpdate;
use ordo_client::{GrantState, Standing};
use ordo_wire::awaited::{learned_habits, receiver_hash};
use tokio::time::Instant;

use super::pool_limit::describe_limit;
use super::tables::{Connection, Expects, Phase, Progress, Tries};
use super::{ConnectionId, InterfaceId, Job, Machine, Output, Row, SENDERS_MAX};
use crate::outbound::{REVOKED, is_withdrawn, with_address};

/// Time after which a delivery without an answer is a problem in the status.
const LATE_AFTER: Duration = Duration::from_secs(35);
/// Pause before the cluster is asked again to abandon the owed replies.
const ABANDON_AGAIN: Duration = Duration::from_secs(5);

impl Machine {
    /// Takes the state of an interface's grant, and the last update about its destination.
    pub fn follow(&mut self, id: InterfaceId, grant: &GrantState, update: RelayUpdate) {
        let interface = &mut *self.interfaces[id];
        let before = std::mem::replace(&mut interface.update, update);
        interface.epoch = match grant {
            GrantState::Granted { epoch, .. } => Some(*epoch),
            _ => None,
        };
        let is_granted = interface.epoch.is_some();
        let is_switched_back = update.is_switched_back && interface.epoch == Some(update.epoch);
        let is_ours = match grant {
            GrantState::Connecting => self.ours.contains(&id),
            _ => is_granted && !is_switched_back,
        };
        if is_ours {
            self.ours.insert(id);
        } else if self.ours.remove(&id) || (is_granted && !before.is_switched_back) {
            self.leave(id, is_granted);
        }
        let stored = update.habits.unwrap_or_default();
        self.learn(learned_habits(stored, receiver_hash(&self.to.address)));
        if before != update {
            self.follow_replies(id, before);
        }
        self.mark(Row::Interface(id));
    }

    /// Takes a change of what the receiver owes.
    fn follow_replies(&mut self, id: InterfaceId, before: RelayUpdate) {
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
            Some(binding) if is_newest_answered && binding.expects == Expects::Owed => {
                self.receiver.was_awaited_in_vain &= self.now >= binding.since + shortly;
                self.unbind(id);
            }
            // The replies are to messages of an earlier gateway's connections.
            None if update.owes_replies && interface.home.is_none() => self.tangle(),
            _ => {}
        }
        if before.habits != update.habits && update.owes_replies {
            self.track(id, |_| {});
        }
    }

    /// Frees the receiver's connections for whoever delivers an interface now.
    fn leave(&mut self, id: InterfaceId, may_drain: bool) {
        self.withdraw(id);
        // The owner of a prefix needs its connections for the next interface, unless another system is taking over.
        let unneeded: Vec<ConnectionId> =
            if self.ours.is_empty() && (may_drain || !self.owns_prefix) {
                self.connections.keys().copied().collect()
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
            self.interfaces[id].home = None;
            self.interfaces[id].tries.orphaned_at = None;
        }
    }

    /// Drops the interface's message if the cluster needs no answer to it any more.
    pub fn review(&mut self, id: InterfaceId, standing: &Standing) {
        let current = self.interfaces[id].current;
        if current.is_some_and(|position| is_withdrawn(standing, position)) {
            self.keep_listening(id);
            self.withdraw(id);
        }
        self.follow(id, &standing.grant, standing.update);
    }

    /// Stops working on an interface's message.
    pub fn withdraw(&mut self, id: InterfaceId) {
        self.abandon_flight(id);
        if self.interfaces[id].job.take().is_some() {
            self.emit(Output::Drop(id));
        }
    }

    fn abandon_flight(&mut self, id: InterfaceId) {
        self.pass_on_doubted(id);
        self.stop_awaiting(id);
        self.interfaces[id].flight = None;
    }

    /// Takes a delivery. After a change of leader, that may be the one in hand again.
    pub fn deliver(&mut self, id: InterfaceId, job: Job) {
        if self.receiver.senders.len() < SENDERS_MAX {
            self.receiver.senders.insert(job.header.sender);
        }
        // Each message may wait only briefly for a limited pool, while the interfaces' backlogs grow.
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
            interface.tries = Tries {
                has_predecessor: expected == Some(job.position.sequence),
                unanswered: (job.repeats > 0).then(|| job.header.clone()),
                ..Tries::default()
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
                self.keep_listening(id);
            }
            self.abandon_flight(id);
        }
        self.mark(Row::Interface(id));
    }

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
            // A hold is no delay.
            interface.late_at = None;
            return;
        }
        // A write has its own limit, on the lack of progress.
        if let Some(Progress::Writing) = interface.progress() {
            return;
        }
        let late_at = *interface.late_at.get_or_insert(self.now + LATE_AFTER);
        if !self.reach_or_wake_at(late_at, Row::Interface(id)) {
            return;
        }
        // The receiver soon shows whether a limit explains the silence of a connection.
        let home = self.interfaces[id].home;
        let is_provisional =
            is_out && home.is_some_and(|home| self.limit_behind_silence(home).is_some());
        let late_at = self.now
            + if is_provisional {
                self.short_wait().max(self.limits.silence)
            } else {
                LATE_AFTER
            };
        self.interfaces[id].late_at = Some(late_at);
        self.reach_or_wake_at(late_at, Row::Interface(id));
        if is_out {
            log!(warn, self, id, "no acknowledgement yet; still waiting");
        }
        let cause = self.cause_of_delay(id, sequence);
        self.emit(Output::Delay(id, with_address(&self.to.address, &cause)));
    }

    /// Says why an interface's message takes long. The status offers to skip a message that the reason names.
    fn cause_of_delay(&self, id: InterfaceId, sequence: u64) -> String {
        let interface = &self.interfaces[id];
        if !interface.is_idle() {
            return match interface
                .home
                .and_then(|home| self.limit_behind_silence(home))
            {
                Some(served) => format!(
                    "a new connection has no acknowledgement yet: {}",
                    describe_limit(served)
                ),
                None => format!("message #{sequence} has no acknowledgement yet"),
            };
        }
        match self.served_connections() {
            _ if !interface.is_queued => {
                "the next message waits for replies to earlier messages".to_owned()
            }
            Some(served) => format!(
                "the next message waits for a connection: {}",
                describe_limit(served)
            ),
            None => "the next message waits for a connection; all are busy".to_owned(),
        }
    }

    /// Puts an interface in line for a connection, unless its message could overtake an earlier one there.
    fn enqueue(&mut self, id: InterfaceId) {
        if let Some(at) = self.interfaces[id].not_before
            && !self.reach_or_wake_at(at, Row::Interface(id))
        {
            return;
        }
        if let Some(home) = self.bound_to(id) {
            // Otherwise, two backlogs would keep a connection to themselves.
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
        let own = self.home(id).filter(|(_, connection)| {
            connection.free.is_some() && connection.queue.is_empty() && connection.user == id
        });
        match own {
            // While others wait, connections are short.
            Some((home, _)) if !self.is_pool() && (self.queue.is_empty() || self.may_dial()) => {
                self.assign(id, home)
            }
            _ => self.queue.push_back(id),
        }
    }

    pub(super) fn home(&self, id: InterfaceId) -> Option<(ConnectionId, &Connection)> {
        let home = self.interfaces[id]
            .home
            .filter(|home| !self.parted.contains(home))?;
        Some((home, self.connections.get(&home)?))
    }

    /// The connection that has lately carried this interface alone.
    pub(super) fn own_connection(&self, id: InterfaceId) -> Option<ConnectionId> {
        let (home, connection) = self.home(id)?;
        let mut carried = connection.recent.iter().chain(&connection.writing);
        (connection.queue.is_empty() && carried.all(|sent| sent.interface == id)).then_some(home)
    }

    /// The connection on which the receiver may still be working on this interface's last message.
    pub(super) fn bound_to(&self, id: InterfaceId) -> Option<ConnectionId> {
        let interface = &self.interfaces[id];
        let (home, connection) = self.home(id)?;
        let affinity = self.limits.affinity;
        let is_bound = interface.flight.is_some()
            || connection.is_spent()
            || (interface.is_owed(self.now) && !affinity.is_zero())
            || interface.binding.is_some_and(|binding| {
                binding.expects != Expects::Owed
                    && self.now < connection.quiet_since(binding.since) + affinity
            });
        is_bound.then_some(home)
    }

    /// Returns true if the receiver files and replies for each connection apart, so that replies are lost with one.
    fn is_tied(&self, id: InterfaceId) -> bool {
        let is_untied = self.interfaces[id].is_cut || self.receiver.learned.replies_at_listener();
        self.replies_later() && !self.to.files_in_commit_order.unwrap_or(is_untied)
    }

    /// Until when a message on another connection could overtake those whose application replies have not come.
    ///
    /// The wait counts from the receiver's last commit or reply for the interface. It is `affinity_ms` for a tied
    /// receiver. Any other gets a short wait, and none while its replies take longer than that.
    fn overtakes_until(&self, id: InterfaceId) -> Option<Instant> {
        let interface = &self.interfaces[id];
        let patience = if self.is_tied(id) {
            self.limits.affinity
        } else if self.receiver.was_awaited_in_vain || self.to.files_in_commit_order == Some(true) {
            Duration::ZERO
        } else {
            self.short_wait()
        };
        let is_owed = interface.is_owed(self.now) && self.replies_later();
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
        let is_unknown = self.to.application_replies.is_none() && is_learned == Some(false);
        let first = interface
            .binding
            .filter(|binding| is_unknown && binding.expects == Expects::Requested)
            .map(|binding| binding.since + patience.min(self.short_wait()));
        let tries = &interface.tries;
        let has_copy =
            self.replies_later() && interface.job.as_ref()?.repeats > tries.repeats_waited;
        let copy = has_copy.then(|| tries.orphaned_at.unwrap_or(self.now) + patience);
        owed.max(first).max(copy).filter(|until| *until > self.now)
    }

    /// Returns true if replies have become owed since the interface got in line for any connection.
    pub(super) fn must_wait(&self, id: InterfaceId) -> bool {
        self.interfaces[id].is_owed(self.now)
            && (self.must_abandon(id) || self.overtakes_until(id).is_some())
    }

    fn must_abandon(&self, id: InterfaceId) -> bool {
        self.interfaces[id].is_owed(self.now) && self.is_tied(id) && !self.limits.affinity.is_zero()
    }

    /// Returns true if the interface has to wait for the replies to what went out on a connection that is gone.
    fn wait_for_gone_connection(&mut self, id: InterfaceId) -> bool {
        let tries = &mut self.interfaces[id].tries;
        tries.orphaned_at.get_or_insert(self.now);
        if let Some(until) = self.overtakes_until(id) {
            self.reach_or_wake_at(until, Row::Interface(id));
            // Some receivers reply on whichever connection they have.
            let needs_one = self.is_tied(id) && !self.is_one_per_connection();
            if needs_one && self.pool_size() == 0 && self.may_dial() {
                self.dial(id);
            }
            return true;
        }
        let interface = &self.interfaces[id];
        if self.must_abandon(id) {
            // The message goes out once the cluster has raised the problem.
            let sequence = interface.current.map_or(1, |position| position.sequence);
            self.track(id, |changes| changes.abandoned_through = sequence - 1);
            self.postpone(id, ABANDON_AGAIN);
            return true;
        }
        let expects = interface.binding.map(|binding| binding.expects);
        self.receiver.was_awaited_in_vain |= match expects {
            Some(Expects::Owed) => interface.is_owed(self.now),
            Some(Expects::Requested) => !self.replies_later(),
            Some(Expects::Nothing) | None => false,
        };
        false
    }

    pub(super) fn postpone(&mut self, id: InterfaceId, pause: Duration) {
        self.interfaces[id].not_before = Some(self.now + pause);
        self.mark(Row::Interface(id));
    }

    pub(super) fn unbind(&mut self, id: InterfaceId) {
        let interface = &mut self.interfaces[id];
        if interface.binding.take().is_some()
            && let Some(home) = interface.home
            && let Some(connection) = self.connections.get_mut(&home)
        {
            connection.bound.remove(&id);
            if matches!(connection.phase, Phase::Draining { .. }) {
                self.mark(Row::Connection(home));
            }
        }
    }
}
