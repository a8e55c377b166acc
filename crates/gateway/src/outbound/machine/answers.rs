//! Turns the result of a try into the answer to the cluster. Text from the receiver may contain patient data, so it
//! goes into the answer but never into a log.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ordo_client::proto::AwaitedReply;
use ordo_client::{Answer, Position, ReceiverReply};
use ordo_hl7::ack::AckVerdict;
use ordo_wire::phrases::gateway::{COMMITTED, MESSAGE_NUMBER, NOT_RESENT};

use super::receiver::AckHandling;
use super::tables::{ConnectionBinding, Flight, FlightPhase, ReplyExpectation, WriteOutcome};
use super::{DeliveryJob, InterfaceId, RowId, SendAction, SendMachine};
use crate::backoff::Backoff;
use crate::config::{OnReply, ReplyPolicy};
use crate::outbound::header::{ApplicationReplyMode, OutgoingHeader};
use crate::outbound::late_replies::WITHDRAWN_REPLIER;
use crate::outbound::reply::{MllpReply, id_hash};
use crate::outbound::{millis, with_address};

/// Time for which an internal error of the receiver (code 206 or 207) counts as an outage, although only one message
/// has had it.
const SUSPECT_FOR: Duration = Duration::from_secs(300);
/// Maximum pause between the tries of a message whose internal error counts as an outage, so that a long backoff does
/// not overshoot `SUSPECT_FOR`.
const SUSPECT_PAUSE_MAX: Duration = Duration::from_secs(30);
/// When the receiver is available again, suspended interfaces are resumed early only if more than this remains of their
/// pause.
const RESUME_PAUSE_MIN: Duration = Duration::from_secs(2);
const REPEATED_TOO_OFTEN: &str = "a message was resent repeats_max times without a response; later messages wait until the receiver responds or an operator acts";
const HELD_AFTER_COMMIT: &str = "the receiver committed a message (CA) but sent no application acknowledgement; the message is held until one arrives or an operator acts (see `ordo held`)";

/// Whether the message of a failed try may have reached the receiver, which determines how the message is retried.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TryFailure {
    /// The receiver cannot have taken the message, so the next try is not a repeat.
    Unsent,
    /// The message may have reached the receiver, so the next try is a repeat.
    Sent,
    /// The message may have reached the receiver, and is not sent again until an operator decides.
    Held,
}

const PROBABLY_ACCEPTED: &str = "the receiver seems to have accepted it twice; if it has the message, use `ordo delivery received`";

impl SendMachine {
    /// Settles an interface's message: answers the cluster according to the receiver's `reply`, where `None` is silence
    /// that counts as acceptance.
    ///
    /// After only a commit or silence, the receiver may not have processed the message yet. The interface is then bound
    /// to the connection, so that its next message cannot overtake this one on another connection.
    pub(super) fn settle(&mut self, id: InterfaceId, reply: Option<MllpReply>) {
        let interface = &mut self.interfaces[id];
        let Some((job, flight)) = interface.job.take().zip(interface.flight.take()) else {
            return;
        };
        interface.tries.is_suspect = false;
        interface.tries.unanswered = None;
        interface.was_closed_after_reply = false;
        self.metrics
            .acknowledged(&interface.name, self.now - flight.begun_at);
        let outcome = match &reply {
            None => WriteOutcome::Silent,
            Some(reply) if reply.verdict(&job.header.to) != AckVerdict::Accept => {
                WriteOutcome::Refused
            }
            Some(reply) if reply.only_commits() => WriteOutcome::Committed,
            Some(_) => WriteOutcome::Processed,
        };
        let may_be_unfiled = matches!(outcome, WriteOutcome::Silent | WriteOutcome::Committed);
        let awaited = if may_be_unfiled {
            self.awaited_reply_for(id, &job.header, reply.as_ref())
        } else {
            None
        };
        self.record_outcome(id, &flight, reply.as_ref(), outcome, awaited);
        self.note_connection_worked(flight.connection, flight.begun_at);
        if outcome == WriteOutcome::Committed
            || (outcome == WriteOutcome::Processed && job.header.asks_commit)
        {
            self.receiver.commits = Some(outcome == WriteOutcome::Committed);
        }
        match reply {
            Some(reply) if outcome == WriteOutcome::Refused => {
                self.refuse(id, &job, &reply, &flight)
            }
            reply => self.accept(id, &flight, reply, awaited),
        }
        if !may_be_unfiled {
            return;
        }
        self.remember_if_presumed(id, &flight, outcome, awaited);
        let is_requested = awaited.is_some_and(|awaited| awaited.due_after_ms > 0);
        let expects = if is_requested && self.replies_later(&job.header.to) {
            self.interfaces[id].replies_due_at = Some(self.now + self.limits.ack_max);
            ReplyExpectation::Owed
        } else if outcome == WriteOutcome::Committed
            && job.header.application_reply == ApplicationReplyMode::Requested
        {
            ReplyExpectation::Requested
        } else {
            ReplyExpectation::Nothing
        };
        self.interfaces[id].binding = Some(ConnectionBinding {
            sequence: job.position.sequence,
            since: self.now,
            expects,
        });
        if let Some(connection) = self.connections.get_mut(&flight.connection) {
            connection.bound.insert(id);
        }
    }

    /// Handles a skip marker. If the skipped message was already written and is unanswered, returns a record for the
    /// acknowledgment, with which the cluster keeps a late reply from being matched to another message.
    pub fn skip(&mut self, id: InterfaceId, position: Position) -> Option<ReceiverReply> {
        self.mark_flight_withdrawn(id);
        self.withdraw(id);
        let header = self.interfaces[id].tries.unanswered.take()?;
        let awaited = AwaitedReply {
            replier_hash: WITHDRAWN_REPLIER,
            is_addressed: header.sender_hash != 0 && !self.receiver.addressed.is_empty(),
            due_after_ms: 0,
            ..self.awaited_reply_for(id, &header, None)?
        };
        (self.commits(&header.to) && self.interfaces[id].current == Some(position)).then(|| {
            ReceiverReply {
                awaited: Some(awaited),
                ..Default::default()
            }
        })
    }

    /// Returns the record that the cluster must keep so that any gateway can match a later application reply to this
    /// message. `None` if no such reply can come, or if the cluster does not track replies.
    fn awaited_reply_for(
        &self,
        id: InterfaceId,
        header: &OutgoingHeader,
        commit: Option<&MllpReply>,
    ) -> Option<AwaitedReply> {
        let to = &header.to;
        let may_come = match header.forwarded {
            Some(_) => self.usually_answers(header),
            None if header.is_ack_asking_commit => commit.is_none(),
            None if commit.is_some() && to.application_replies == Some(false) => false,
            None => {
                header.application_reply != ApplicationReplyMode::Never || self.replies_later(to)
            }
        };
        let due_after_ms = match header.application_reply {
            ApplicationReplyMode::Requested => millis(self.limits.ack_max),
            ApplicationReplyMode::Perhaps | ApplicationReplyMode::Never => 0,
        };
        // The receiver will truncate or pad the control id in the application reply as it did in the commit.
        let id_written = match commit {
            Some(commit) if !self.receiver.omits_control_id => &commit.ack.control_id[..],
            _ => &header.id,
        };
        // If `is_addressed`, replies that are addressed to another sender are never matched to this message. That is
        // also set for a message that got no reply and asks for none, if the receiver names the sender in its replies.
        let is_addressed = match commit {
            Some(commit) => commit.addressee == header.sender_hash,
            None => {
                header.application_reply == ApplicationReplyMode::Never
                    && !self.receiver.addressed.is_empty()
            }
        };
        (may_come && to.replies != Some(ReplyPolicy::Never) && self.interfaces[id].is_tracked())
            .then(|| AwaitedReply {
                id_hash: id_hash(id_written),
                sender_hash: header.sender_hash,
                replier_hash: commit.map_or(0, |commit| commit.replier),
                is_addressed: header.sender_hash != 0 && is_addressed,
                due_after_ms,
            })
    }

    /// Records a delivery try's outcome in the connection's list of recent messages, and removes the interface from
    /// those that await a reply there.
    fn record_outcome(
        &mut self,
        id: InterfaceId,
        flight: &Flight,
        reply: Option<&MllpReply>,
        outcome: WriteOutcome,
        awaited: Option<AwaitedReply>,
    ) {
        let Some(connection) = self.connections.get_mut(&flight.connection) else {
            return;
        };
        connection.used_at = Some(self.now);
        let mut recent = connection.recent.iter_mut();
        if let Some(sent) = recent.rfind(|sent| sent.flight == flight.number) {
            sent.outcome = outcome;
            sent.digest = reply.map(|reply| reply.ack.digest);
            sent.awaited = awaited;
        }
        if let Some(place) = connection.awaiting.iter().position(|other| *other == id) {
            connection.awaiting.remove(place);
            // A slow receiver only now starts to process the later messages on this connection, so their timeouts
            // restart.
            for later in &connection.awaiting[place..] {
                if let Some(flight) = &mut self.interfaces[*later].flight {
                    flight.waiting_since = self.now;
                }
            }
        }
        self.mark(RowId::Connection(flight.connection));
    }

    /// Acknowledges a delivery to the cluster, with the details of the reply for the message's history. `reply` is
    /// `None` if the receiver sent no reply and that counts as acceptance.
    fn accept(
        &mut self,
        id: InterfaceId,
        flight: &Flight,
        reply: Option<MllpReply>,
        awaited: Option<AwaitedReply>,
    ) {
        self.note_receiver_available(id);
        self.interfaces[id].is_refusing = false;
        let header = &flight.job.header;
        let mut kept = ReceiverReply::default();
        let mut note = Default::default();
        if let Some(reply) = &reply {
            let is_unfiled = reply.only_commits()
                && self.address.is_application_failing.load(Relaxed)
                && header.application_reply != ApplicationReplyMode::Never;
            if !is_unfiled && header.forwarded.is_none() {
                self.address.note_acceptance(flight.begun_at);
            }
            if reply.is_plain_acceptance() {
                self.learn_from_acceptance(header);
            }
            // If the final reply is a plain AA, any additional content of the earlier commit (CA) is stored instead.
            let mut said = std::iter::once(reply).chain(&flight.commit);
            if let Some(remarked) = said.find(|said| !said.body.is_empty()) {
                kept = remarked.to_proto(&header.to);
                kept.code = reply.to_proto(&header.to).code;
                kept.is_rejection = reply.ack.refuses_order;
                note = (kept.code.clone(), remarked.ack.text.clone());
            } else if reply.only_commits() {
                note = (reply.ack.code.to_string(), String::new());
            }
        }
        if kept.is_rejection {
            log!(error, self, id, "the receiver refused an order");
        }
        kept.is_absent = reply.is_none();
        kept.is_implied = kept.is_absent && header.expects_errors;
        kept.is_missing = kept.is_absent && self.misses_reply(header);
        if kept.is_absent && self.may_go_unanswered(header) {
            self.receiver.ack_handling = AckHandling::Ignored;
        }
        kept.is_late = flight.is_reported();
        kept.awaited = awaited;
        kept.habits = self.unreported_habits(id, awaited.is_some());
        self.emit(SendAction::Accept(id, note, kept));
    }

    /// Answers the cluster after a negative reply, as `on_ae` or `on_ar` says. By default, AR and CR reject the message
    /// and AE and CE retry it, unless error code 206 or 207 indicates an outage.
    fn refuse(&mut self, id: InterfaceId, job: &DeliveryJob, reply: &MllpReply, flight: &Flight) {
        let mut pause_max = self.limits.pause_max;
        let to = &job.header.to;
        let meaning = match (reply.verdict(to), to.on_ae, to.on_ar) {
            (AckVerdict::Reject, _, Some(meaning)) => meaning,
            (AckVerdict::Reject, ..) if reply.ack.is_outage && !job.needs_evidence => {
                OnReply::Unavailable
            }
            (AckVerdict::Reject, ..)
                if reply.ack.is_outage && self.count_internal_error(id, job, reply) =>
            {
                pause_max = SUSPECT_PAUSE_MAX;
                OnReply::Unavailable
            }
            (AckVerdict::Reject, ..) => OnReply::Reject,
            (_, None | Some(OnReply::AcceptWarnings), _)
                if reply.ack.is_outage && self.count_internal_error(id, job, reply) =>
            {
                pause_max = SUSPECT_PAUSE_MAX;
                OnReply::Unavailable
            }
            (_, meaning, _) => meaning.unwrap_or(OnReply::Retry),
        };
        let sequence = job.position.sequence;
        log!(warn, self, id, code = %reply.ack.code, ?meaning, "the receiver did not accept a message");
        let answer = match meaning {
            OnReply::Unavailable => {
                let address = &to.address;
                let reason = format!(
                    "{address}: {MESSAGE_NUMBER}{sequence}: {}",
                    reply.describe()
                );
                // The receiver has said that it did not take the message, so the next try is not a repeat.
                let after = self.count_failure(id, job, TryFailure::Unsent);
                Answer::unavailable(after.min(pause_max), reason)
            }
            OnReply::Reject => Answer::reject(reply.describe()),
            OnReply::Retry | OnReply::AcceptWarnings => {
                Answer::retry(self.backoff().after(job.attempts), reply.describe())
            }
        };
        if meaning != OnReply::Unavailable {
            self.interfaces[id].is_refusing = true;
            self.note_receiver_available(id);
        }
        let mut kept = reply.to_proto(to);
        kept.is_late = flight.is_reported();
        self.emit(SendAction::Answer(id, answer, Some(kept)));
    }

    /// Records an internal error (code 206 or 207) for a message, and returns true if the error may be an outage of the
    /// receiver.
    ///
    /// The message itself is at fault if the receiver has accepted another message since this message's previous error,
    /// or if this is the only message with the error and five minutes have passed.
    ///
    /// Where a failure needs evidence, the cluster decides after those five minutes, however many messages have the
    /// error. The messages of its look-ahead get no five minutes of their own. The cluster repeats a try that is
    /// answered as unavailable, so the receiver's recovery would otherwise fail the head.
    fn count_internal_error(
        &mut self,
        id: InterfaceId,
        job: &DeliveryJob,
        reply: &MllpReply,
    ) -> bool {
        let interface = &mut *self.interfaces[id];
        let errors = &mut interface.tries.internal_errors;
        let (first, last) = errors.unwrap_or((self.now, self.now));
        *errors = Some((first, self.now));
        // If the previous message failed under another gateway, it may have had the same error. This message then does
        // not count as the only message with this error.
        let is_first = self.address.note_error(job.position, self.now).is_some()
            && (interface.tries.has_predecessor || !interface.update.has_failed_last);
        let has_waited = self.now >= first + SUSPECT_FOR;
        let counts = if job.needs_evidence {
            has_waited || interface.is_refusing
        } else {
            has_waited && is_first
        };
        if counts || self.address.has_accepted_after(last) {
            return false;
        }
        let is_application_failing = &self.address.is_application_failing;
        is_application_failing.store(reply.is_of_application(), Relaxed);
        true
    }

    /// Answers `Unavailable` for a try that got no reply. After `repeats_max` tries that may have reached the receiver,
    /// also logs an error once, and holds the destination if `hold_after_repeats` is set. It is also held if two tries in a
    /// row got an acceptance that matches no message, because the receiver then seems to file every copy.
    pub(super) fn fail(&mut self, id: InterfaceId, reason: &str, mut failure: TryFailure) {
        let sent = failure != TryFailure::Unsent;
        log!(warn, self, id, sent, reason, "the receiver is unavailable");
        let interface = &mut self.interfaces[id];
        let Some(job) = &interface.job else { return };
        let repeats = job.repeats.saturating_add(1);
        if sent && repeats >= self.limits.repeats_max {
            if !std::mem::replace(&mut interface.tries.is_alarmed, true) {
                self.metrics.repeat_alarm(&interface.name);
                log!(error, self, id, repeats, "{REPEATED_TOO_OFTEN}");
            }
            if self.limits.hold_after_repeats {
                failure = TryFailure::Held;
            }
        }
        let mut reason = with_address(&self.to(id).address, reason);
        let interface = &mut *self.interfaces[id];
        if sent {
            let may_be_accepted = interface
                .flight
                .as_ref()
                .is_some_and(|it| it.may_be_accepted);
            if std::mem::replace(&mut interface.tries.may_be_accepted, may_be_accepted)
                && may_be_accepted
            {
                failure = TryFailure::Held;
                reason = format!("{PROBABLY_ACCEPTED} ({reason})");
            }
        }
        self.answer_unavailable(id, reason, failure);
    }

    /// Holds the destination for a message that the receiver has committed, but whose awaited application reply has not
    /// come. The receiver has stored the message, so it must not be sent again automatically. `what` completes the
    /// reason.
    pub(super) fn hold_committed(&mut self, id: InterfaceId, what: &str) {
        let interface = &mut self.interfaces[id];
        interface.tries.repeats_waited = u32::MAX;
        self.metrics.unanswered(&interface.name);
        log!(error, self, id, "{HELD_AFTER_COMMIT}");
        let reason = format!("{COMMITTED}{what}{NOT_RESENT}");
        self.answer_unavailable(id, reason, TryFailure::Held);
    }

    /// Answers `Unavailable` for a delivery that was not sent because the receiver is unreachable.
    pub(super) fn answer_unreachable(&mut self, id: InterfaceId, reason: &str) {
        let job = self.interfaces[id].job.as_ref();
        let has_breaker = job.is_some_and(|job| job.has_breaker);
        let after = self.answer_unavailable(
            id,
            with_address(&self.to(id).address, reason),
            TryFailure::Unsent,
        );
        // With the circuit breaker, the leader resumes the interface after the outage. Otherwise the gateway has to.
        if !has_breaker {
            self.receiver.paused_until = self.receiver.paused_until.max(Some(self.now + after));
        }
    }

    /// Ends an interface's current try by answering `Unavailable`, and returns the pause that the answer asks for. The
    /// record of the try (its `Flight`) is kept, so that a reply which still arrives can settle the message.
    fn answer_unavailable(
        &mut self,
        id: InterfaceId,
        reason: String,
        failure: TryFailure,
    ) -> Duration {
        let Some(job) = self.interfaces[id].job.take() else {
            return Duration::ZERO;
        };
        let after = self.count_failure(id, &job, failure);
        self.stop_awaiting(id);
        self.pass_on_doubted(id);
        match &mut self.interfaces[id].flight {
            Some(flight) if failure == TryFailure::Held => flight.progress = FlightPhase::Held,
            Some(flight) if !flight.is_reported() => flight.progress = FlightPhase::Failed,
            _ => {}
        }
        let answer = Answer::Unavailable {
            after,
            sent: failure != TryFailure::Unsent,
            hold: failure == TryFailure::Held,
            reason,
        };
        self.emit(SendAction::Answer(id, answer, None));
        after
    }

    /// Records that the receiver has accepted or refused a message. Resets the interface's backoff, and resumes the
    /// interfaces that were suspended while the receiver was unreachable.
    fn note_receiver_available(&mut self, id: InterfaceId) {
        self.receiver.answers += 1;
        if std::mem::take(&mut self.interfaces[id].failures) > 0 {
            log!(info, self, id, "the receiver is available again");
        }
        if self.receiver.paused_until.take() > Some(self.now + RESUME_PAUSE_MIN) {
            self.emit(SendAction::Resume);
        }
    }

    /// Counts a failed try, and returns the pause before the next try.
    fn count_failure(
        &mut self,
        id: InterfaceId,
        job: &DeliveryJob,
        failure: TryFailure,
    ) -> Duration {
        let backoff = self.backoff();
        let interface = &mut self.interfaces[id];
        self.metrics.unavailable(&interface.name);
        let pause = backoff.after(interface.failures);
        if interface.failures == 0 {
            interface.answers_before = self.receiver.answers;
        }
        interface.failures = interface.failures.saturating_add(1);
        if !job.has_breaker {
            return pause;
        }
        let answers_others = self.receiver.answers > interface.answers_before;
        backoff.under_breaker(pause, answers_others, failure != TryFailure::Unsent)
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(self.limits.pause_min, self.limits.pause_max)
    }
}
