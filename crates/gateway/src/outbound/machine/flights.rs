//! Ends a try that gets no reply which settles it: when its time is up, or its connection has ended.

use std::time::Duration;

use super::answers::Failure;
use super::receiver::AskingAcks;
use super::tables::Progress::{Answered, Committed, Doubted, Failed, Held, Writing, Written};
use super::tables::{Connection, Outcome, Phase, Sent};
use super::{InterfaceId, Machine, Output, Row};
use crate::outbound::header::Commit;
use crate::outbound::socket::End;

/// Time for which a forwarded reply waits, only to notice a connection that has ended.
const FINAL_SILENCE: Duration = Duration::from_millis(20);
/// Most messages that a connection has to carry before forwarded replies get that brief wait there.
const PROVEN_AFTER: u64 = 32;
/// Multiple of `silence_ms` for which a reply is waited for that may not come.
pub(super) const PARTING_SILENCES: u32 = 10;
pub(super) const CLOSED: &str = "the receiver closed the connection";

impl Machine {
    pub(super) fn short_wait(&self) -> Duration {
        (self.limits.silence * PARTING_SILENCES).min(self.limits.affinity)
    }

    /// Returns true if a connection has carried enough messages to expect that the receiver reads further ones.
    fn is_proven(&self, connection: &Connection) -> bool {
        let needed = u64::from(!self.is_one_per_connection());
        connection.count > needed.max(self.receiver.dropped_after)
    }

    pub(super) fn examine_flight(&mut self, id: InterfaceId) {
        let interface = &self.interfaces[id];
        let (Some(flight), Some(_)) = (&interface.flight, &interface.job) else {
            return;
        };
        let header = &flight.job.header;
        let limits = &self.limits;
        let is_consent = flight.is_transmitted && self.is_silence_consent(header);
        let needs_application = header.commit == Commit::Waits;
        let is_proven = self.home(id).is_some_and(|(_, home)| self.is_proven(home));
        let is_brief = is_consent && header.forwarded.is_some() && is_proven;
        let patience = match &flight.progress {
            Failed if flight.commit.is_some() => {
                return self.hold_committed(id, "and has not answered since");
            }
            Writing | Held | Failed => return,
            Answered(reply) => return self.settle(id, Some(reply.clone())),
            Committed if needs_application && !self.is_stopping => limits.ack,
            Doubted { .. } if !(header.asks_commit && self.commits()) => Duration::ZERO,
            Committed | Doubted { .. } => limits.silence,
            Written { .. } if is_consent && self.usually_answers(header) => {
                limits.silence * PARTING_SILENCES
            }
            Written { .. }
                if self.may_go_unanswered(header)
                    && self.receiver.asking_acks == AskingAcks::Untried
                    && is_consent =>
            {
                limits.ack
            }
            Written { .. } if is_brief => limits.silence.min(FINAL_SILENCE),
            Written { .. } if is_consent => limits.silence,
            Written { unrecognized } if unrecognized.is_some() => limits.ack,
            Written { .. } => limits.ack_max.max(limits.ack),
        };
        if !self.reach_or_wake_at(flight.since + patience, Row::Interface(id)) {
            return;
        }
        let interface = &mut *self.interfaces[id];
        let flight = interface.flight.as_mut().expect("it was just read");
        match &mut flight.progress {
            Committed if needs_application => {
                self.hold_committed(id, &format!("and has not answered within {patience:?}"));
            }
            Doubted { question, .. } if question.is_some() => {}
            Doubted { reply, question } => {
                self.numbered += 1;
                let output = Output::FindRivals(id, *question.insert(self.numbered), reply.query());
                self.emit(output);
            }
            Written { unrecognized } if !is_consent => {
                let reason = match unrecognized {
                    Some(why) => format!("{why}; nothing else arrived within {patience:?}"),
                    None => format!("no acknowledgement within {patience:?}"),
                };
                let connection = flight.connection;
                self.limit_after_silence(connection);
                self.note_timeout(id);
                self.fail(id, &reason, Failure::Sent);
            }
            _ => {
                let commit = flight.commit.clone();
                self.settle(id, commit);
            }
        }
    }

    /// Notes that a message has timed out. Its repeat has waited long enough for the receiver to file the copy.
    fn note_timeout(&mut self, id: InterfaceId) {
        let interface = &mut *self.interfaces[id];
        let Some(flight) = &interface.flight else {
            return;
        };
        interface.tries.repeats_waited = flight.job.repeats + 1;
        interface.tries.timed_out_at = Some(self.now);
        interface.tries.is_suspect = false;
        self.receiver.silent_since = self.receiver.silent_since.max(Some(flight.since));
    }

    /// Makes up for the time that forwarded replies were not given, once their connection has ended. The next messages
    /// wait for the rest of it. Those that the receiver may not have read are reported.
    pub(super) fn make_up_for_brief_waits(&mut self, connection: &Connection, end: &End) {
        let is_idle = |last: &Sent| {
            last.outcome != Outcome::Unanswered && self.now >= last.begun_at + self.limits.silence
        };
        let is_abrupt = match (connection.phase, end) {
            (Phase::Closing(_), _) => false,
            (_, End::Closed) if connection.recent.back().is_none_or(is_idle) => false,
            (_, End::Closed) => connection.count > 1 && self.is_proven(connection),
            _ => true,
        };
        let written = connection.older.iter().chain(&connection.recent);
        for sent in written.filter(|sent| connection.may_be_unread(sent)) {
            let not_before = &mut self.interfaces[sent.interface].not_before;
            *not_before = Some(sent.begun_at + self.limits.silence).max(*not_before);
            if is_abrupt && self.now < sent.begun_at + self.limits.ack {
                self.receiver.dropped_after = connection.count.min(PROVEN_AFTER);
                let sequence = sent.job.position.sequence;
                self.track(sent.interface, |changes| changes.missing = sequence);
            }
        }
    }

    /// Decides about a message whose connection has ended while it waited.
    pub(super) fn cut_off(&mut self, id: InterfaceId, end: &End) {
        let Some(flight) = &self.interfaces[id].flight else {
            return;
        };
        let header = &flight.job.header;
        let repeats = flight.job.repeats;
        // A receiver that has not read everything resets the connection. After earlier messages, an end is a failure.
        let is_first = self.home(id).is_some_and(|(_, home)| home.count == 1);
        // An ACK that may go unanswered can outlast the receiver's patience with an idle connection.
        let is_orderly = (is_first || self.may_go_unanswered(header)) && matches!(end, End::Closed);
        let reason = match (&flight.progress, end) {
            (Committed, _) if header.commit == Commit::Waits => {
                return self.hold_committed(id, "and had not answered when the connection ended");
            }
            (Committed, _) => return self.settle(id, flight.commit.clone()),
            _ if is_orderly && flight.is_transmitted && self.is_silence_consent(header) => {
                return self.settle(id, None);
            }
            (Doubted { .. }, _) if is_orderly => return,
            (_, End::Refused(reason)) => return self.fail(id, reason, Failure::Unsent),
            (_, End::Dead(reason)) => {
                self.note_timeout(id);
                reason.clone()
            }
            (_, End::Failed(reason)) => reason.clone(),
            (
                Written {
                    unrecognized: Some(why),
                },
                _,
            ) => format!("{why}; then {CLOSED}"),
            _ => format!("{CLOSED} without an acknowledgement"),
        };
        // With no earlier message to file, a receiver that has the copy files it at once, as in original mode.
        let was_idle = self.home(id).is_some_and(|(_, home)| {
            let has_unfiled = !home.bound.is_empty() && home.recent.iter().any(Sent::is_pending);
            !has_unfiled && home.awaiting.len() == 1
        });
        let tries = &mut self.interfaces[id].tries;
        tries.orphaned_at = Some(self.now);
        if was_idle {
            tries.repeats_waited = tries.repeats_waited.max(repeats + 1);
        }
        self.fail(id, &reason, Failure::Sent);
    }
}
