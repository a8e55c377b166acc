//! Turns the end of a try into the answer to the cluster. The receiver's own words go there, and into no log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ordo_client::proto::AwaitedReply;
use ordo_client::{Answer, Position, ReceiverReply};
use ordo_hl7::ack::Verdict;

use super::tables::{Binding, Expects, Flight, Outcome, Progress};
use super::{InterfaceId, Job, Machine, Output, Row};
use crate::backoff::Backoff;
use crate::config::{OnReply, Replies};
use crate::outbound::header::{Follows, Header};
use crate::outbound::late_replies::WITHDRAWN;
use crate::outbound::reply::{Reply, id_hash};
use crate::outbound::with_address;

/// Time for which an internal error counts as an outage although only one message has had it.
const SUSPECT_FOR: Duration = Duration::from_secs(300);
/// Longest pause meanwhile, so that this time is kept to.
const SUSPECT_PAUSE_MAX: Duration = Duration::from_secs(30);
/// A pause with less than this left is not worth ending.
const RESUMED_FROM: Duration = Duration::from_secs(2);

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
            Some(reply) if reply.is_of_application() || reply.ack.refuses_order => {
                Outcome::Accepted
            }
            Some(_) => Outcome::Committed,
        };
        let may_be_unfiled = matches!(outcome, Outcome::Silent | Outcome::Committed);
        let awaited = may_be_unfiled
            .then(|| self.awaited_after(id, &job.header, reply.as_ref()))
            .flatten();
        self.record(id, &flight, reply.as_ref(), outcome, awaited);
        if outcome == Outcome::Committed || (outcome == Outcome::Accepted && job.header.asks_commit)
        {
            self.receiver.commits = Some(outcome == Outcome::Committed);
        }
        match reply {
            Some(reply) if outcome == Outcome::Refused => self.refuse(id, &job, &reply, &flight),
            reply => self.accept(id, &flight, reply, awaited),
        }
        if may_be_unfiled {
            let expects = if self.replies_later()
                && awaited.is_some_and(|awaited| awaited.due_after_ms > 0)
            {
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
    }

    /// Takes a skip marker. If its message was written, returns what keeps a reply to that from being taken for another's.
    pub fn skip(&mut self, id: InterfaceId, position: Position) -> Option<ReceiverReply> {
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
            None if commit.is_some() && self.to.application_replies == Some(false) => false,
            None => header.follows != Follows::Never || self.replies_later(),
        };
        let due_after = if header.follows == Follows::Requested {
            self.limits.ack_max
        } else {
            Duration::ZERO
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
                due_after_ms: u32::try_from(due_after.as_millis()).unwrap_or(u32::MAX),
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
        connection.used_at = self.now;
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
                if let Some(since) = self.interfaces[*later]
                    .flight
                    .as_mut()
                    .and_then(|flight| flight.since())
                {
                    *since = self.now;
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
        let mut kept = ReceiverReply::default();
        let mut note = None;
        if let Some(reply) = &reply {
            let is_unfiled = reply.only_commits()
                && self.address.is_application_failing.load(Relaxed)
                && flight.job.header.follows != Follows::Never;
            if !is_unfiled && flight.job.header.forwarded.is_none() {
                self.address.note_acceptance(flight.begun_at);
            }
            if reply.is_plain_acceptance() {
                self.learn_from_acceptance(&flight.job.header);
            }
            // The remark of a CA stands after a plain AA.
            let mut said = std::iter::once(reply).chain(flight.commit());
            if let Some(remarked) = said.find(|said| !said.body.is_empty()) {
                kept = ReceiverReply {
                    code: reply.to_proto(&self.to).code,
                    is_rejection: reply.ack.refuses_order,
                    ..remarked.to_proto(&self.to)
                };
                note = Some((kept.code.clone(), remarked.ack.text.clone()));
            } else if reply.only_commits() {
                note = Some((reply.ack.code.to_string(), String::new()));
            }
        }
        if kept.is_rejection {
            log!(error, self, id, "the receiver refused an order");
        }
        kept.is_absent = reply.is_none();
        kept.is_implied = kept.is_absent && flight.job.header.expects_errors;
        kept.is_missing = kept.is_absent && self.usually_answers(&flight.job.header);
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
                if reply.ack.is_outage && self.count_internal_error(id, job) =>
            {
                self.address
                    .is_application_failing
                    .store(reply.is_of_application(), Relaxed);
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
                Answer::unavailable(
                    self.count_failure(id, job, Failure::Unsent).min(pause_max),
                    reason,
                )
            }
            OnReply::Reject => Answer::reject(reply.sentence()),
            OnReply::Retry | OnReply::AcceptWarnings => {
                Answer::retry(self.backoff().after(job.attempts), reply.sentence())
            }
        };
        if meaning != OnReply::Unavailable {
            self.answers_again(id);
        }
        let reply = ReceiverReply {
            is_late: flight.is_reported(),
            ..reply.to_proto(&self.to)
        };
        self.emit(Output::Answer(id, answer, Some(reply)));
    }

    /// Counts an internal error, and returns true if it may be an outage. It is the message's fault if the receiver has
    /// accepted another one since the last try, or if no other message has had the error for five minutes.
    fn count_internal_error(&mut self, id: InterfaceId, job: &Job) -> bool {
        let interface = &mut self.interfaces[id];
        let (first, last) = interface
            .tries
            .internal_errors
            .unwrap_or((self.now, self.now));
        interface.tries.internal_errors = Some((first, self.now));
        // The gateway before this one may have given up the first such message.
        let is_first = self.address.count_error(job.position) == 1
            && (interface.tries.has_predecessor || !interface.update.has_failed_last);
        !(self.address.has_accepted_after(last) || (is_first && self.now >= first + SUSPECT_FOR))
    }

    /// Answers a try that got no reply.
    pub(super) fn fail(&mut self, id: InterfaceId, reason: &str, failure: Failure) {
        let sent = failure != Failure::Unsent;
        let answered_through = self.home(id).map(|(_, home)| home.answered_through);
        let is_unserved = answered_through == Some(0) && !self.interfaces[id].tries.is_suspect;
        if self.is_pool() && is_unserved && !self.healthy.is_empty() {
            // The receiver may serve fewer connections than it accepts.
            self.grow_at = self.now + self.limits.pause_max + self.limits.ack_max;
        }
        log!(warn, self, id, sent, reason, "the receiver is unavailable");
        let interface = &mut self.interfaces[id];
        let Some(job) = &interface.job else { return };
        let repeats = job.repeats.saturating_add(1);
        let is_often = sent && repeats >= self.limits.repeats_max;
        if is_often && !std::mem::replace(&mut interface.tries.is_alarmed, true) {
            self.metrics.repeat_alarm(&interface.name);
            log!(
                error,
                self,
                id,
                repeats,
                "a message was resent repeats_max times without a response; later messages wait until the receiver responds or an operator acts"
            );
        }
        let failure = if is_often && self.limits.hold_after_repeats {
            Failure::Held
        } else {
            failure
        };
        self.report(id, with_address(&self.to.address, reason), failure);
    }

    /// Answers a delivery for which there is no connection.
    pub(super) fn pause(&mut self, id: InterfaceId, reason: &str) {
        let has_breaker = self.interfaces[id]
            .job
            .as_ref()
            .is_some_and(|job| job.has_breaker);
        let after = self.report(id, with_address(&self.to.address, reason), Failure::Unsent);
        // With the breaker, it is the leader that resumes the interface.
        if !has_breaker {
            self.interfaces[id].paused_until = Some(self.now + after);
            self.receiver.was_down = true;
        }
    }

    /// Holds a message that the receiver has committed, and whose application owes the reply that would settle it.
    pub(super) fn hold_committed(&mut self, id: InterfaceId, what: &str) {
        let interface = &mut self.interfaces[id];
        interface.tries.repeats_waited = u32::MAX;
        self.metrics.unanswered(&interface.name);
        log!(
            error,
            self,
            id,
            "the receiver committed a message (CA) but sent no application acknowledgement; the message is held until one arrives or an operator acts (see `ordo held`)"
        );
        let reason = format!(
            "committed, unanswered: the receiver committed the message (CA) {what}; it is not resent automatically"
        );
        self.report(id, reason, Failure::Held);
    }

    /// Answers that the receiver is unavailable, and returns the pause.
    fn report(&mut self, id: InterfaceId, reason: String, failure: Failure) -> Duration {
        let Some(job) = self.interfaces[id].job.take() else {
            return Duration::ZERO;
        };
        let after = self.count_failure(id, &job, failure);
        self.stop_awaiting(id);
        self.pass_on_doubted(id);
        if let Some(flight) = &mut self.interfaces[id].flight {
            let commit = flight.commit().cloned();
            if failure == Failure::Held {
                flight.progress = Progress::Held { commit };
            } else if !flight.is_reported() {
                flight.progress = Progress::Failed { commit };
            }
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
        if std::mem::take(&mut self.receiver.was_down) {
            let paused = self
                .interfaces
                .ids()
                .map(|id| &self.interfaces[id])
                .filter(|interface| interface.paused_until > Some(self.now + RESUMED_FROM));
            let names: BTreeSet<_> = paused
                .map(|interface| Arc::clone(&interface.name))
                .collect();
            if !names.is_empty() {
                self.emit(Output::Resume(names));
            }
        }
    }

    /// Counts a failure, and returns the pause after it.
    fn count_failure(&mut self, id: InterfaceId, job: &Job, failure: Failure) -> Duration {
        let interface = &mut self.interfaces[id];
        self.metrics.unavailable(&interface.name);
        let earlier = interface.failures;
        interface.failures = earlier.saturating_add(1);
        if earlier == 0 {
            interface.answers_before = self.receiver.answers;
        }
        let answers_others = self.receiver.answers > interface.answers_before;
        let pause = self.backoff().after(earlier);
        if job.has_breaker {
            self.backoff()
                .under_breaker(pause, answers_others, failure != Failure::Unsent)
        } else {
            pause
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(self.limits.pause_min, self.limits.pause_max)
    }
}
