//! Ends the tries that get no conclusive reply, because their timeout expires or their connection ends.

use ordo_wire::phrases::gateway::{
    AND_UNANSWERED, CLOSED, NO_ACKNOWLEDGEMENT, WITHIN, WITHOUT_ACKNOWLEDGEMENT,
};
use std::time::Duration;

use super::answers::TryFailure;
use super::receiver::AckHandling;
use super::tables::FlightPhase::{Answered, Committed, Doubted, Failed, Held, Writing, Written};
use super::tables::{ConnectionPhase, ConnectionRow, WriteOutcome, WrittenMessage};
use super::{InterfaceId, RowId, SendAction, SendMachine};
use crate::outbound::header::CommitEffect;
use crate::outbound::socket::SocketEnd;

/// Time that the gateway waits after forwarding an HL7 reply, such as an ACK, which needs no answer. The wait only
/// serves to notice a connection that has ended.
const FORWARDED_REPLY_WAIT: Duration = Duration::from_millis(20);
/// Upper limit for `dropped_after`, the number of messages that a connection must have carried before the gateway waits
/// only `FORWARDED_REPLY_WAIT` after forwarding an HL7 reply on it.
const PROVEN_AFTER: u64 = 32;
/// The wait for a reply that is possible but not certain to come, as a multiple of `silence_ms`.
pub(super) const SHORT_WAIT_FACTOR: u32 = 10;

impl SendMachine {
    /// Returns the wait for a reply that is possible but not certain: ten times `silence_ms`, at most `affinity_ms`.
    pub(super) fn short_wait(&self) -> Duration {
        (self.limits.silence * SHORT_WAIT_FACTOR).min(self.limits.affinity)
    }

    /// Returns true if a connection has carried enough messages to expect that the receiver will also read further
    /// ones.
    fn is_proven(&self, connection: &ConnectionRow) -> bool {
        let needed = u64::from(!self.is_one_per_connection(self.last_to(connection)));
        connection.messages_written > needed.max(self.receiver.dropped_after)
    }

    /// Applies the timeout of an interface's latest delivery try (its `Flight`), or schedules the next check. The
    /// timeout depends on the phase:
    ///
    /// - A written message that needs a reply fails as sent after `ack_ms_max`, or after `ack_ms` if the receiver has
    ///   sent only frames that did not match.
    /// - A written message for which silence means acceptance is delivered after `silence_ms`, provided that the
    ///   receiver's TCP has acknowledged it. Forwarded replies wait longer or shorter, depending on whether the
    ///   receiver answers them.
    /// - A committed message is delivered if no application reply follows within `silence_ms`. If
    ///   `await = "application"` requires that reply, the message is held after `ack_ms` instead.
    /// - An application reply that came in place of a commit is looked up in the cluster, after waiting `silence_ms`
    ///   for the commit if one is expected.
    pub(super) fn examine_flight(&mut self, id: InterfaceId) {
        let interface = &self.interfaces[id];
        let (Some(flight), Some(_)) = (&interface.flight, &interface.job) else {
            return;
        };
        let header = &flight.job.header;
        let limits = &self.limits;
        let is_consent = flight.is_transmitted && self.is_settled_by_silence(header);
        let needs_application = header.commit_effect == CommitEffect::Waits;
        let is_proven = self
            .last_connection(id)
            .is_some_and(|(_, home)| self.is_proven(home));
        let is_brief = is_consent && header.forwarded.is_some() && is_proven;
        let patience = match &flight.progress {
            Failed if flight.commit.is_some() => {
                return self.hold_committed(id, &format!("{AND_UNANSWERED} since"));
            }
            Writing | Held | Failed => return,
            Answered(reply) => return self.settle(id, Some(reply.clone())),
            Committed if needs_application && !self.is_stopping => limits.ack,
            Doubted { .. } if !(header.asks_commit && self.commits(&header.to)) => Duration::ZERO,
            Committed | Doubted { .. } => limits.silence,
            Written { .. } if is_consent && self.usually_answers(header) => {
                limits.silence * SHORT_WAIT_FACTOR
            }
            Written { .. }
                if self.may_go_unanswered(header)
                    && self.receiver.ack_handling == AckHandling::Untried
                    && is_consent =>
            {
                limits.ack
            }
            Written { .. } if is_brief => limits.silence.min(FORWARDED_REPLY_WAIT),
            Written { .. } if is_consent => limits.silence,
            Written { unrecognized } if unrecognized.is_some() => limits.ack,
            Written { .. } => limits.ack_max.max(limits.ack),
        };
        if !self.is_due_or_wake_at(flight.waiting_since + patience, RowId::Interface(id)) {
            return;
        }
        let interface = &mut *self.interfaces[id];
        let flight = interface.flight.as_mut().expect("it was just read");
        match &mut flight.progress {
            Committed if needs_application => {
                self.hold_committed(id, &format!("{AND_UNANSWERED}{WITHIN}{patience:?}"));
            }
            Doubted { question, .. } if question.is_some() => {}
            Doubted { reply, question } => {
                self.last_number += 1;
                let output =
                    SendAction::FindRivals(id, *question.insert(self.last_number), reply.query());
                self.emit(output);
            }
            Written { unrecognized } if !is_consent => {
                let reason = match unrecognized {
                    Some(why) => format!("{why}; nothing else arrived within {patience:?}"),
                    None => format!("{NO_ACKNOWLEDGEMENT}{WITHIN}{patience:?}"),
                };
                let connection = flight.connection;
                self.limit_after_silence(connection);
                self.note_timeout(id);
                self.fail(id, &reason, TryFailure::Sent);
            }
            _ => {
                let commit = flight.commit.clone();
                self.settle(id, commit);
            }
        }
    }

    /// Records that an interface's message has timed out. The receiver has had enough time to process the unanswered
    /// message, so the repeat need not be delayed any further.
    fn note_timeout(&mut self, id: InterfaceId) {
        let interface = &mut *self.interfaces[id];
        let Some(flight) = &interface.flight else {
            return;
        };
        interface.tries.repeats_waited = flight.job.repeats + 1;
        interface.tries.timed_out_at = Some(self.now);
        interface.tries.is_suspect = false;
        self.receiver.silent_since = self.receiver.silent_since.max(Some(flight.waiting_since));
    }

    /// Handles the forwarded replies (outgoing ACKs and responses) that counted as delivered after a brief wait, but
    /// may have been unread when their connection ended.
    ///
    /// The next message of each such interface waits until `silence_ms` after the forwarded reply was written, so that
    /// it cannot overtake. If the connection ended abruptly within `ack_ms` of the write, the cluster is also told that
    /// the receiver's reply is missing.
    pub(super) fn handle_unread_forwarded(&mut self, connection: &ConnectionRow, end: &SocketEnd) {
        let is_idle = |last: &WrittenMessage| {
            last.outcome != WriteOutcome::Unanswered
                && self.now >= last.begun_at + self.limits.silence
        };
        let is_abrupt = match (connection.phase, end) {
            (ConnectionPhase::Closing(_), _) => false,
            (_, SocketEnd::Closed) if connection.recent.back().is_none_or(is_idle) => false,
            (_, SocketEnd::Closed) => connection.messages_written > 1 && self.is_proven(connection),
            _ => true,
        };
        let written = connection.older.iter().chain(&connection.recent);
        for sent in written.filter(|sent| connection.may_be_unread(sent)) {
            let not_before = &mut self.interfaces[sent.interface].not_before;
            *not_before = Some(sent.begun_at + self.limits.silence).max(*not_before);
            if is_abrupt && self.now < sent.begun_at + self.limits.ack {
                self.receiver.dropped_after = connection.messages_written.min(PROVEN_AFTER);
                let sequence = sent.job.position.sequence;
                self.track(sent.interface, |changes| changes.missing = sequence);
            }
        }
    }

    /// Decides what happens to a message whose connection has ended while the message awaited a reply. The first rule
    /// that fits applies:
    ///
    /// 1. A committed message is never sent again. It is held if the application reply is required, and delivered
    ///    otherwise.
    /// 2. After an orderly close, a message for which silence means acceptance is delivered, if the receiver's TCP has
    ///    acknowledged it.
    /// 3. After an orderly close, a message with an ambiguous reply keeps waiting for the lookup in the cluster.
    /// 4. After a refused TLS handshake the receiver has read nothing, so the message fails as unsent.
    /// 5. Any other message fails as sent, and its next try is a repeat.
    pub(super) fn interrupt_flight(&mut self, id: InterfaceId, end: &SocketEnd) {
        let Some(flight) = &self.interfaces[id].flight else {
            return;
        };
        let header = &flight.job.header;
        let repeats = flight.job.repeats;
        // A clean close shows that the receiver has read the message, since unread data causes a reset. This is trusted
        // only for a connection's first message; for a later message, a close is a failure.
        let is_first = self
            .last_connection(id)
            .is_some_and(|(_, home)| home.messages_written == 1);
        // A clean close also counts as orderly after a forwarded ACK that may go unanswered, because the wait for its
        // reply can outlast the receiver's idle timeout.
        let is_orderly =
            (is_first || self.may_go_unanswered(header)) && matches!(end, SocketEnd::Closed);
        let reason = match (&flight.progress, end) {
            (Committed, _) if header.commit_effect == CommitEffect::Waits => {
                return self.hold_committed(id, " and had not answered when the connection ended");
            }
            (Committed, _) => return self.settle(id, flight.commit.clone()),
            _ if is_orderly && flight.is_transmitted && self.is_settled_by_silence(header) => {
                return self.settle(id, None);
            }
            (Doubted { .. }, _) if is_orderly => return,
            (_, SocketEnd::Refused(reason)) => return self.fail(id, reason, TryFailure::Unsent),
            (_, SocketEnd::Dead(reason)) => {
                self.note_timeout(id);
                reason.clone()
            }
            (_, SocketEnd::Failed(reason)) => reason.clone(),
            (
                Written {
                    unrecognized: Some(why),
                },
                _,
            ) => format!("{why}; then {CLOSED}"),
            _ => format!("{CLOSED}{WITHOUT_ACKNOWLEDGEMENT}"),
        };
        // A receiver with no earlier message to process handles the message just sent at once, as in HL7's original
        // mode, so the repeat need not be delayed.
        let was_idle = self.last_connection(id).is_some_and(|(_, home)| {
            let has_unfiled = !home.bound.is_empty()
                && home.recent.iter().any(WrittenMessage::may_get_late_reply);
            !has_unfiled && home.awaiting.len() == 1
        });
        let tries = &mut self.interfaces[id].tries;
        tries.orphaned_at = Some(self.now);
        if was_idle {
            tries.repeats_waited = tries.repeats_waited.max(repeats + 1);
        }
        self.fail(id, &reason, TryFailure::Sent);
    }
}
