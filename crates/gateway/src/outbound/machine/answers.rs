//! Turns the end of a try into the answer to the cluster. The receiver's own words go there, and into no log.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ordo_client::proto::AwaitedReply;
use ordo_client::{Answer, Position, ReceiverReply};
use ordo_hl7::ack::Verdict;

use super::receiver::AskingAcks;
use super::tables::{Binding, Expects, Flight, Outcome, Progress};
use super::{InterfaceId, Job, Machine, Output, Row};
use crate::backoff::Backoff;
use crate::config::{OnReply, Replies};
use crate::outbound::header::{Follows, Header};
use crate::outbound::late_replies::WITHDRAWN;
use crate::outbound::reply::{Reply, id_hash};
use crate::outbound::{millis, with_address};

/// Time for which an internal error counts as an outage although only one message has had it.
const SUSPECT_FOR: Duration = Duration::from_secs(300);
/// Longest pause meanwhile, so that this time is kept to.
const SUSPECT_PAUSE_MAX: Duration = Duration::from_secs(30);
/// A pause with less than this left is not worth ending.
const RESUMED_FROM: Duration = Duration::from_secs(2);
const REPEATED_TOO_OFTEN: &str = "a message was resent repeats_max times without a response; later messages wait until the receiver responds or an operator acts";
const HELD_AFTER_COMMIT: &str = "the receiver committed a message (CA) but sent no application acknowledgement; the message is held until one arrives or an operator acts (see `ordo held`)";

/// What a try without a reply means for its message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// It cannot have reached the receiver.
    Unsent,
    /// It may have, so the next try is a repeat.
    Sent,
    /// It may have, and is not sent again until an operator decides.
    Held,
}

impl Machine {
    /// Answers with the receiver's reply, or with its silence.
    pub(super) fn settle(&mut self, id: InterfaceId, reply: Option<Reply>) {
        let interface = &mut self.interfaces[id];
        let Some((job, flight)) = interface.job.take().zip(interface.flight.take()) else {
            return;
        };
        interface.tries.is_suspect = false;
        interface.tries.unanswered = None;
        interface.is_cut = false;
        self.metrics
            .acknowledged(&interface.name, self.now - flight.begun_at);
        let outcome = match &reply {
            None => Outcome::Silent,
            Some(reply) if reply.verdict(&self.to) != Verdict::Accept => Outcome::Refused,
            Some(reply) if reply.only_commits() => Outcome::Committed,
            Some(_) => Outcome::Filed,
        };
        let may_be_unfiled = matches!(outcome, Outcome::Silent | Outcome::Committed);
        let awaited = if may_be_unfiled {
            self.awaited_after(id, &job.header, reply.as_ref())
        } else {
            None
        };
        self.record(id, &flight, reply.as_ref(), outcome, awaited);
        self.connection_worked(flight.connection, flight.begun_at);
        if outcome == Outcome::Committed || (outcome == Outcome::Filed && job.header.asks_commit) {
            self.receiver.commits = Some(outcome == Outcome::Committed);
        }
        match reply {
            Some(reply) if outcome == Outcome::Refused => self.refuse(id, &job, &reply, &flight),
            reply => self.accept(id, &flight, reply, awaited),
        }
        if !may_be_unfiled {
            return;
        }
        let is_requested = awaited.is_some_and(|awaited| awaited.due_after_ms > 0);
        let expects = if is_requested && self.replies_later() {
            self.interfaces[id].replies_due_at = Some(self.now + self.limits.ack_max);
            Expects::Owed
        } else if outcome == Outcome::Committed && job.header.follows == Follows::Requested {
            Expects::Requested
        } else {
            Expects::Nothing
        };
        self.interfaces[id].binding = Some(Binding {
            sequence: job.position.sequence,
            since: self.now,
            expects,
        });
        if let Some(connection) = self.connections.get_mut(&flight.connection) {
            connection.bound.insert(id);
        }
    }

    /// Takes a skip marker. If its message was written, returns what keeps a reply to that from being taken for another's.
    pub fn skip(&mut self, id: InterfaceId, position: Position) -> Option<ReceiverReply> {
        self.keep_listening(id);
        self.withdraw(id);
        let header = self.interfaces[id].tries.unanswered.take()?;
        let awaited = AwaitedReply {
            replier_hash: WITHDRAWN,
            is_addressed: header.sender != 0 && !self.receiver.addressed.is_empty(),
            due_after_ms: 0,
            ..self.awaited_after(id, &header, None)?
        };
        (self.commits() && self.interfaces[id].current == Some(position)).then(|| ReceiverReply {
            awaited: Some(awaited),
            ..Default::default()
        })
    }

    /// What the cluster has to keep so that any gateway can match the application's reply.
    fn awaited_after(
        &self,
        id: InterfaceId,
        header: &Header,
        commit: Option<&Reply>,
    ) -> Option<AwaitedReply> {
        let may_come = match header.forwarded {
            Some(_) => self.usually_answers(header),
            None if header.is_asking_ack => commit.is_none(),
            None if commit.is_some() && self.to.application_replies == Some(false) => false,
            None => header.follows != Follows::Never || self.replies_later(),
        };
        let due_after_ms = match header.follows {
            Follows::Requested => millis(self.limits.ack_max),
            Follows::Perhaps | Follows::Never => 0,
        };
        // The receiver will cut or pad the id as it has in the commit.
        let id_written = match commit {
            Some(commit) if !self.receiver.is_nameless => &commit.ack.control_id[..],
            _ => &header.id,
        };
        // What has had no reply, and asks for none, is no rival for a reply that names another sender.
        let is_addressed = match commit {
            Some(commit) => commit.addressee == header.sender,
            None => header.follows == Follows::Never && !self.receiver.addressed.is_empty(),
        };
        (may_come && self.to.replies != Some(Replies::Never) && self.interfaces[id].is_tracked())
            .then(|| AwaitedReply {
                id_hash: id_hash(id_written),
                sender_hash: header.sender,
                replier_hash: commit.map_or(0, |commit| commit.replier),
                is_addressed: header.sender != 0 && is_addressed,
                due_after_ms,
            })
    }

    /// Notes on its connection how a flight has ended.
    fn record(
        &mut self,
        id: InterfaceId,
        flight: &Flight,
        reply: Option<&Reply>,
        outcome: Outcome,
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
            // A slow receiver gets to the later messages only now.
            for later in &connection.awaiting[place..] {
                if let Some(flight) = &mut self.interfaces[*later].flight {
                    flight.since = self.now;
                }
            }
        }
        self.mark(Row::Connection(flight.connection));
    }

    fn accept(
        &mut self,
        id: InterfaceId,
        flight: &Flight,
        reply: Option<Reply>,
        awaited: Option<AwaitedReply>,
    ) {
        self.answers_again(id);
        let header = &flight.job.header;
        let mut kept = ReceiverReply::default();
        let mut note = Default::default();
        if let Some(reply) = &reply {
            let is_unfiled = reply.only_commits()
                && self.address.is_application_failing.load(Relaxed)
                && header.follows != Follows::Never;
            if !is_unfiled && header.forwarded.is_none() {
                self.address.note_acceptance(flight.begun_at);
            }
            if reply.is_plain_acceptance() {
                self.learn_from_acceptance(header);
            }
            // The remark of a CA stands after a plain AA.
            let mut said = std::iter::once(reply).chain(&flight.commit);
            if let Some(remarked) = said.find(|said| !said.body.is_empty()) {
                kept = remarked.to_proto(&self.to);
                kept.code = reply.to_proto(&self.to).code;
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
            self.receiver.asking_acks = AskingAcks::Ignored;
        }
        kept.is_late = flight.is_reported();
        kept.awaited = awaited;
        kept.habits = self.untold_habits(id, awaited.is_some());
        self.emit(Output::Accept(id, note, kept));
    }

    fn refuse(&mut self, id: InterfaceId, job: &Job, reply: &Reply, flight: &Flight) {
        let mut pause_max = self.limits.pause_max;
        let meaning = match (reply.verdict(&self.to), self.to.on_ae, self.to.on_ar) {
            (Verdict::Reject, _, Some(meaning)) => meaning,
            (Verdict::Reject, ..) if reply.ack.is_outage => OnReply::Unavailable,
            (Verdict::Reject, ..) => OnReply::Reject,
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
                let address = &self.to.address;
                let reason = format!("{address}: message #{sequence}: {}", reply.sentence());
                // It has said that it did not take the message, so sending it again is no repeat.
                let after = self.count_failure(id, job, Failure::Unsent);
                Answer::unavailable(after.min(pause_max), reason)
            }
            OnReply::Reject => Answer::reject(reply.sentence()),
            OnReply::Retry | OnReply::AcceptWarnings => {
                Answer::retry(self.backoff().after(job.attempts), reply.sentence())
            }
        };
        if meaning != OnReply::Unavailable {
            self.answers_again(id);
        }
        let mut kept = reply.to_proto(&self.to);
        kept.is_late = flight.is_reported();
        self.emit(Output::Answer(id, answer, Some(kept)));
    }

    /// Counts an internal error, and returns true if it may be an outage. It is the message's fault if the receiver has
    /// accepted another one since the last try, or if no other message has had the error for five minutes.
    fn count_internal_error(&mut self, id: InterfaceId, job: &Job, reply: &Reply) -> bool {
        let interface = &mut *self.interfaces[id];
        let errors = &mut interface.tries.internal_errors;
        let (first, last) = errors.unwrap_or((self.now, self.now));
        *errors = Some((first, self.now));
        // The gateway before this one may have given up the first such message.
        let is_first = self.address.note_error(job.position, self.now).is_some()
            && (interface.tries.has_predecessor || !interface.update.has_failed_last);
        if self.address.has_accepted_after(last) || (is_first && self.now >= first + SUSPECT_FOR) {
            return false;
        }
        let is_application_failing = &self.address.is_application_failing;
        is_application_failing.store(reply.is_of_application(), Relaxed);
        true
    }

    /// Answers a try that got no reply.
    pub(super) fn fail(&mut self, id: InterfaceId, reason: &str, mut failure: Failure) {
        let sent = failure != Failure::Unsent;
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
                failure = Failure::Held;
            }
        }
        self.report(id, with_address(&self.to.address, reason), failure);
    }

    /// Holds a message that the receiver has committed, and whose application owes the reply that would settle it.
    pub(super) fn hold_committed(&mut self, id: InterfaceId, what: &str) {
        let interface = &mut self.interfaces[id];
        interface.tries.repeats_waited = u32::MAX;
        self.metrics.unanswered(&interface.name);
        log!(error, self, id, "{HELD_AFTER_COMMIT}");
        let reason = format!(
            "committed, unanswered: the receiver committed the message (CA) {what}; it is not resent automatically"
        );
        self.report(id, reason, Failure::Held);
    }

    /// Answers a delivery for which there is no connection.
    pub(super) fn pause(&mut self, id: InterfaceId, reason: &str) {
        let job = self.interfaces[id].job.as_ref();
        let has_breaker = job.is_some_and(|job| job.has_breaker);
        let after = self.report(id, with_address(&self.to.address, reason), Failure::Unsent);
        // With the breaker, it is the leader that resumes the interface.
        if !has_breaker {
            self.receiver.paused_until = self.receiver.paused_until.max(Some(self.now + after));
        }
    }

    /// Answers that the receiver is unavailable, and returns the pause.
    fn report(&mut self, id: InterfaceId, reason: String, failure: Failure) -> Duration {
        let Some(job) = self.interfaces[id].job.take() else {
            return Duration::ZERO;
        };
        let after = self.count_failure(id, &job, failure);
        self.stop_awaiting(id);
        self.pass_on_doubted(id);
        match &mut self.interfaces[id].flight {
            Some(flight) if failure == Failure::Held => flight.progress = Progress::Held,
            Some(flight) if !flight.is_reported() => flight.progress = Progress::Failed,
            _ => {}
        }
        let answer = Answer::Unavailable {
            after,
            sent: failure != Failure::Unsent,
            hold: failure == Failure::Held,
            reason,
        };
        self.emit(Output::Answer(id, answer, None));
        after
    }

    fn answers_again(&mut self, id: InterfaceId) {
        self.receiver.answers += 1;
        if std::mem::take(&mut self.interfaces[id].failures) > 0 {
            log!(info, self, id, "the receiver is available again");
        }
        if self.receiver.paused_until.take() > Some(self.now + RESUMED_FROM) {
            self.emit(Output::Resume);
        }
    }

    /// Counts a failure, and returns the pause after it.
    fn count_failure(&mut self, id: InterfaceId, job: &Job, failure: Failure) -> Duration {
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
        backoff.under_breaker(pause, answers_others, failure != Failure::Unsent)
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(self.limits.pause_min, self.limits.pause_max)
    }
}
