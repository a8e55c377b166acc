//! Follows each interface's grant and delivery, and decides when its message may go out.

use std::time::Duration;

use ordo_client::proto::RelayUpdate;
use ordo_client::{GrantState, Standing};

use super::connections::PARTING_SILENCES;
use super::tables::{Connection, Phase};
use super::{ConnectionId, InterfaceId, Job, Machine, Output, Row, SENDERS_MAX};
use crate::outbound::header::Commit;
use crate::outbound::{REVOKED, is_withdrawn, with_address};

/// Time after which a delivery without an answer is a problem in the status.
const LATE_AFTER: Duration = Duration::from_secs(35);
/// Time for which a forwarded reply waits, only to notice a connection that has ended.
const FINAL_SILENCE: Duration = Duration::from_millis(20);
/// Pause before the cluster is asked again to abandon the owed replies.
const ABANDON_AGAIN: Duration = Duration::from_secs(5);

impl Machine {
    /// Takes the state of an interface's grant, and the last update about its destination.
    pub fn follow(&mut self, id: InterfaceId, grant: &GrantState, update: RelayUpdate) {
        let interface = &mut self.interfaces[id];
        let was_ours = interface.is_ours;
        let before = std::mem::replace(&mut interface.update, update);
        interface.epoch = None;
        match grant {
            GrantState::Granted { epoch, .. } => {
                interface.epoch = Some(*epoch);
                interface.is_ours = !(update.is_switched_back && update.epoch == *epoch);
            }
            GrantState::Connecting => {}
            GrantState::Waiting { .. } | GrantState::Ended => interface.is_ours = false,
        }
        let is_ours = interface.is_ours;
        if before.owes_replies && !update.owes_replies {
            interface.not_before = None;
            if interface.binding.is_some_and(|binding| binding.is_owed) {
                self.unbind(id);
            }
        }
        self.ours = self.ours + usize::from(is_ours) - usize::from(was_ours);
        let is_granted = matches!(grant, GrantState::Granted { .. });
        if !is_ours && (was_ours || (is_granted && !before.is_switched_back)) {
            self.leave(id, is_granted);
        }
        self.learn(update.habits.unwrap_or_default());
        if before.habits != update.habits && update.owes_replies {
            self.track(id, 0);
        }
        self.mark(Row::Interface(id));
    }

    /// Frees the receiver's connections for whoever delivers an interface now.
    fn leave(&mut self, id: InterfaceId, may_drain: bool) {
        self.withdraw(id);
        // The owner of a prefix needs its connections for the next interface, unless another system is taking over.
        let unneeded: Vec<ConnectionId> = if self.ours == 0 && (may_drain || !self.owns_prefix) {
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
            self.interfaces[id].orphaned_at = None;
        }
    }

    /// Drops the interface's message if the cluster needs no answer to it any more.
    pub fn review(&mut self, id: InterfaceId, standing: &Standing) {
        let current = self.interfaces[id].current;
        if current.is_some_and(|position| is_withdrawn(standing, position)) {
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
        self.pass_on_provisional(id);
        self.stop_awaiting(id);
        self.interfaces[id].flight = None;
    }

    /// Takes a delivery. After a change of leader, that may be the one in hand again.
    pub fn deliver(&mut self, id: InterfaceId, job: Job) {
        if self.receiver.senders.len() < SENDERS_MAX {
            self.receiver.senders.insert(job.header.sender);
        }
        let interface = &mut self.interfaces[id];
        if interface.current != Some(job.position) {
            interface.has_predecessor = interface
                .current
                .is_some_and(|before| before.sequence + 1 == job.position.sequence);
            interface.current = Some(job.position);
            interface.repeats_waited = 0;
            interface.internal_errors = None;
            interface.doubted = None;
            interface.unanswered = (job.repeats > 0).then(|| job.header.clone());
            interface.is_suspect = false;
            interface.is_alarmed = false;
            interface.job = None;
        }
        if interface.job.is_none() {
            interface.late_at = Some(self.now + LATE_AFTER);
        }
        interface.paused_until = None;
        let is_other = interface.flight.as_ref().is_some_and(|flight| {
            flight.job.position != job.position || flight.job.edits != job.edits
        });
        interface.job = Some(Box::new(job));
        if is_other {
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
        let late_at = *interface.late_at.get_or_insert(self.now + LATE_AFTER);
        if !self.has_come(late_at, Row::Interface(id)) {
            return;
        }
        self.interfaces[id].late_at = Some(self.now + LATE_AFTER);
        let cause = if is_out {
            log!(warn, self, id, "no acknowledgement yet; still waiting");
            // The status offers to skip a message that the reason names.
            &format!("message #{sequence} has no acknowledgement yet")
        } else if self.interfaces[id].is_queued {
            "the next message waits for a connection; all are busy"
        } else {
            "the next message waits for replies to earlier messages"
        };
        self.emit(Output::Delay(id, with_address(&self.to.address, cause)));
    }

    /// Ends a try whose time is up, or whose reply came while the cluster had not delivered the message again.
    fn examine_flight(&mut self, id: InterfaceId) {
        let interface = &mut self.interfaces[id];
        let Some((flight, _)) = interface.flight.as_mut().zip(interface.job.as_ref()) else {
            return;
        };
        if let Some(reply) = flight.late.take() {
            return self.settle(id, Some(reply));
        }
        if flight.is_reported {
            if flight.commit.is_some() && !flight.is_held {
                self.hold_committed(id, "and has not answered since");
            }
            return;
        }
        let Some(flight) = &self.interfaces[id].flight else {
            return;
        };
        let Some(since) = flight.since else { return };
        let header = &flight.job.header;
        let limits = &self.limits;
        let awaits_application = flight.commit.is_some() && header.commit == Commit::Waits;
        let is_taken = flight.commit.is_some()
            || flight.provisional.is_some()
            || self.is_silence_consent(header);
        let patience = if awaits_application && !self.is_stopping {
            limits.ack
        } else if flight.provisional.is_some() && !(header.asks_commit && self.receiver.commits) {
            Duration::ZERO
        } else if header.is_final && self.receiver.answers_final {
            limits.silence * PARTING_SILENCES
        } else if header.is_final {
            limits.silence.min(FINAL_SILENCE)
        } else if is_taken {
            limits.silence
        } else if flight.unrecognized.is_some() {
            limits.ack
        } else {
            limits.ack_max.max(limits.ack)
        };
        if !self.has_come(since + patience, Row::Interface(id)) {
            return;
        }
        let Some(flight) = &mut self.interfaces[id].flight else {
            return;
        };
        if awaits_application {
            self.hold_committed(id, &format!("and has not answered within {patience:?}"));
        } else if let Some(reply) = &flight.provisional {
            if flight.question.is_none() {
                self.numbered += 1;
                flight.question = Some(self.numbered);
                let query = reply.query();
                self.emit(Output::FindRivals(id, self.numbered, query));
            }
        } else if is_taken {
            let reply = flight.commit.take();
            self.settle(id, reply);
        } else {
            let reason = match &flight.unrecognized {
                Some(unrecognized) => {
                    format!("{unrecognized}; nothing else arrived within {patience:?}")
                }
                None => format!("no acknowledgement within {patience:?}"),
            };
            let repeats = flight.job.repeats;
            self.interfaces[id].repeats_waited = repeats + 1;
            self.interfaces[id].is_suspect = false;
            self.fail(id, &reason, true);
        }
    }

    /// Puts an interface in line for a connection, unless its message could overtake an earlier one there.
    fn enqueue(&mut self, id: InterfaceId) {
        if let Some(at) = self.interfaces[id].not_before
            && !self.has_come(at, Row::Interface(id))
        {
            return;
        }
        if let Some(home) = self.bound_to(id) {
            self.interfaces[id].is_queued = true;
            return self.assign(id, home);
        }
        if self.waits_for_first_reply(id) || self.waits_for_gone_connection(id) {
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
        let home = self.interfaces[id].home?;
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
            || connection.is_spent
            || (interface.update.owes_replies && !affinity.is_zero())
            || interface.binding.is_some_and(|binding| {
                !binding.is_owed && self.now < connection.quiet_since(binding.since) + affinity
            });
        is_bound.then_some(home)
    }

    /// Gives a receiver whose connection has ended after a commit the time to show that it sends application replies.
    fn waits_for_first_reply(&mut self, id: InterfaceId) -> bool {
        let interface = &self.interfaces[id];
        let stored = interface.update.habits;
        let is_unknown = self.to.application_replies.is_none()
            && !self.receiver.was_awaited_in_vain
            && stored.is_some_and(|habits| !habits.replies_later());
        let binding = match interface.binding {
            Some(binding) if binding.is_requested && is_unknown => binding,
            _ => return false,
        };
        let patience = (self.limits.silence * PARTING_SILENCES).min(self.limits.affinity);
        self.receiver.was_awaited_in_vain =
            self.has_come(binding.since + patience, Row::Interface(id));
        !self.receiver.was_awaited_in_vain
    }

    /// Waits for the replies that are owed on a connection that is gone, also for an earlier copy of this very message.
    fn waits_for_gone_connection(&mut self, id: InterfaceId) -> bool {
        let interface = &mut self.interfaces[id];
        let Some(job) = &interface.job else {
            return false;
        };
        let is_owed = interface.update.owes_replies;
        if !self.receiver.replies_later
            || self.limits.affinity.is_zero()
            || (!is_owed && job.repeats <= interface.repeats_waited)
        {
            return false;
        }
        let abandoned_through = job.position.sequence - 1;
        let until = *interface.orphaned_at.get_or_insert(self.now) + self.limits.affinity;
        if !self.has_come(until, Row::Interface(id)) {
            // Some receivers reply on whichever connection they have.
            if self.connections.is_empty() && self.may_dial() && !self.is_one_per_connection() {
                self.dial(id);
            }
            return true;
        }
        if is_owed {
            // The message goes out once the cluster has raised the problem.
            self.track(id, abandoned_through);
            self.postpone(id, ABANDON_AGAIN);
        }
        is_owed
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
            if connection.phase == Phase::Draining {
                self.mark(Row::Connection(home));
            }
        }
    }
}
