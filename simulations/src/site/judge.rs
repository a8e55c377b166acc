//! Checks the promises about failures (guarantee 8) against the record of a run in which every message has finished.
//! The checks do not look at the cluster's state, apart from its dead letters.
//!
//! - Every dead letter had evidence against it. An outage in which nothing passes therefore fails no valid message,
//!   except by a recovery during a look-ahead or an overtaking.
//! - Every bad message becomes a dead letter, and every valid one arrives, without an operator unless a burst exceeds a
//!   look-ahead.
//! - The receiver gets its messages in order, and acknowledges none unseen.
//! - Tries, look-aheads and pauses keep their bounds, probes take turns, and messages flow again within 30 s.
//! - A batch finishes without a critical problem.

mod evidence;

use super::Site;
use super::plan::{
    ATTEMPTS, BUSIEST, BYSTANDER, Batch, FAILURES, Incident, LOOK_AHEAD_MAX, ONE_ATTEMPT, Plan,
    Symptom,
};
use super::record::{COMMIT_MS, SiteMessage, SiteMessageKind, SiteRecord, Try};
use crate::run::Notes;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::Range;

const PROBE_MS: u64 = 15_000;
const FLOW_MS: u64 = 30_000;
/// The pause before a message that has lost its worker or consumer is tried again, at most.
const AFTER_LOSS_MS: u64 = 300_000;
/// The time within which a message must be tried if nothing holds it back.
const PROMPT_MS: u64 = 1_000;
/// The time within which a message uses up its attempts, with backoffs of about 1 and 2 s.
const ATTEMPTS_MS: u64 = 6_000;
/// The maximum number of valid messages that a partial outage may refuse in one run. The circuit breaker is meant to
/// limit the mean to about 22.
const PARTIAL_REJECTIONS_MAX: usize = 44;
/// The maximum mean number of tries per message in a burst of bad messages. The circuit breaker is meant to limit the
/// mean to about 6.
const BURST_TRIES_MAX: usize = 7;

const WHOLE: &str = "whole outages";
const PARTIAL: &str = "partial outages";
const REJECTING: &str = "partial outages that refuse";
const RELAPSES: &str = "relapses";
const LONE: &str = "lone bad messages";
const BURST: &str = "messages in bursts";
const BYPASSES: &str = "bursts declared really bad";
const PROBES: &str = "probes at the steady rate";
const LONG_PAUSES: &str = "pauses longer than that between probes";
const SINGLE_ATTEMPTS: &str = "failures under max_attempts = 1";
const BATCHES: &str = "batches with bad messages";
const BACKLOGS: &str = "backlogs with bad messages";
const INVALID: &str = "final rejections of invalid messages";
const REJECTED: &str = "final rejections of valid messages";
const CRASHES: &str = "outages that crash programs";
const SMALL: &str = "outages that met too few messages to open the breaker";
const STEPPED_OVER: &str = "bad messages that a look-ahead passed";
const ELECTIONS_AHEAD: &str = "elections during a look-ahead";
const RESTARTS_AHEAD: &str = "restarts during a look-ahead";
pub(super) const LOST_COMMITS: &str = "lost replies to commits during a look-ahead";

/// The counters that must be nonzero after the outages scenario has run with all seeds.
pub(crate) const COVERAGE: &[&str] = &[
    WHOLE,
    PARTIAL,
    REJECTING,
    RELAPSES,
    LONE,
    BURST,
    BYPASSES,
    PROBES,
    LONG_PAUSES,
    SINGLE_ATTEMPTS,
    BATCHES,
    BACKLOGS,
    INVALID,
    REJECTED,
    CRASHES,
    SMALL,
    STEPPED_OVER,
    ELECTIONS_AHEAD,
    RESTARTS_AHEAD,
    LOST_COMMITS,
];

struct Judge<'a> {
    plan: &'a Plan,
    record: &'a SiteRecord,
    notes: &'a Notes,
}

/// The interval between a message's failed try and the next try.
#[derive(Debug)]
struct Wait<'a> {
    message: &'a SiteMessage,
    from_ms: u64,
    /// The end of the pause that the worker or consumer asked for.
    due_ms: u64,
    until_ms: u64,
    /// Whether the wait ended with the message's turn in the breaker's line, and not on a schedule of its own.
    is_in_line: bool,
}

pub fn judge(site: &Site) {
    let record = &*site.record();
    let judge = Judge {
        plan: &site.plan,
        record,
        notes: &site.notes,
    };
    record
        .messages()
        .for_each(|message| judge.evidence(message));
    judge.count_faults_ahead();
    match site.plan.incident {
        Incident::Whole | Incident::Partial => judge.outages(),
        Incident::Burst(_) => judge.burst(),
        Incident::Batch(batch) => judge.batch(batch),
        Incident::FinalRejections => judge.final_rejections(),
    }
    for message in record.messages() {
        judge.ending(message);
        // Skip this check for a batch, whose messages must queue for free workers.
        if !matches!(site.plan.incident, Incident::Batch(_)) {
            judge.first_try(message);
        }
        judge.reruns(message);
        if message.kind == SiteMessageKind::LoneBad {
            judge.lone_bad(message);
        }
    }
}

fn done_ms(message: &SiteMessage) -> u64 {
    message.done_ms.expect("the judge runs when all are done")
}

fn first_failure<'a>(message: &'a SiteMessage, outage: &Range<u64>) -> Option<&'a Try> {
    message
        .tries
        .iter()
        .find(|tried| tried.symptom.is_some() && !tried.is_ahead && outage.contains(&tried.at_ms))
}

impl Judge<'_> {
    fn check(&self, check: &str, holds: bool, what: impl Debug) {
        if !holds {
            self.notes.violation(check, format_args!("{what:?}"));
        }
    }

    fn count(&self, what: &'static str, times: usize) {
        (0..times).for_each(|_| self.notes.count(what));
    }

    /// Returns the messages that use the failing dependency: all except those of the bystander interface, which has its
    /// own dependency.
    fn affected(&self) -> impl Iterator<Item = &SiteMessage> {
        self.record
            .messages()
            .filter(|message| message.interface != BYSTANDER)
    }

    /// Returns true if `message` became a dead letter by a failure in `outage`.
    fn failed_in(&self, message: &SiteMessage, outage: &Range<u64>) -> bool {
        // A crash takes effect shortly after the try that causes it.
        let period = outage.start..outage.end + COMMIT_MS;
        message.failed_after.is_some()
            && self.failures(message).any(|at_ms| period.contains(&at_ms))
    }

    fn count_faults_ahead(&self) {
        let tries = self.record.messages().flat_map(|message| &message.tries);
        for tried in tries.filter(|tried| tried.is_ahead) {
            let is_during = |at_ms: &&u64| (tried.at_ms..tried.at_ms + 50).contains(*at_ms);
            self.count(
                ELECTIONS_AHEAD,
                self.record.elections.iter().filter(is_during).count(),
            );
            self.count(
                RESTARTS_AHEAD,
                self.record.restarts.iter().filter(is_during).count(),
            );
        }
    }

    fn outages(&self) {
        let outages = &self.record.outages;
        for outage in outages {
            if self.plan.incident == Incident::Whole {
                self.whole_outage(outage);
            } else {
                self.partial_outage(outage);
            }
        }
        self.count(RELAPSES, outages.len() - 1);
        self.recovery(outages[outages.len() - 1].end);
    }

    /// Checks that the bad messages in a batch cost few tries. The simulation has already checked
    /// that the batch finished without an operator.
    fn batch(&self, batch: Batch) {
        self.notes
            .count(if batch.is_backlog { BACKLOGS } else { BATCHES });
        let bad = || {
            self.affected()
                .filter(|message| message.kind == SiteMessageKind::Bad)
        };
        let tries: usize = bad().map(|message| message.tries.len()).sum();
        self.check(
            "a_burst_costs_few_tries",
            tries <= bad().count() * BURST_TRIES_MAX,
            format_args!("{tries} tries of {} messages", bad().count()),
        );
    }

    /// Checks that a final rejection ends its message at once and delays no other.
    fn final_rejections(&self) {
        if self.plan.outage_symptom != Symptom::Reject {
            return self.recovery(self.record.outages[0].end);
        }
        for message in self.affected().filter(|message| !message.is_bad()) {
            let took_ms = self.record.calm_ms(message.sent_ms, done_ms(message));
            let is_behind_bad = message.interface == BUSIEST;
            self.check(
                "a_final_rejection_delays_nothing",
                is_behind_bad || took_ms <= 2 * PROMPT_MS,
                message,
            );
            let is_final = message
                .reruns()
                .all(|(earlier, _)| earlier.is_ahead || self.record.may_be_lost(earlier));
            self.check("a_final_rejection_is_final", is_final, message);
            if message.failed_after.is_some() {
                self.notes.count(if message.is_valid() {
                    REJECTED
                } else {
                    INVALID
                });
            }
        }
    }

    /// Checks the tries during a total outage. That it fails no valid message is checked with the evidence.
    fn whole_outage(&self, outage: &Range<u64>) {
        self.notes.count(WHOLE);
        let met = self
            .affected()
            .filter_map(|message| first_failure(message, outage));
        self.count(SMALL, usize::from(met.count() < FAILURES));
        self.count(
            CRASHES,
            usize::from(self.plan.outage_symptom == Symptom::Crash),
        );
        if !self.plan.has_crashes() {
            self.probes(outage);
        }
        let tries = self.affected().flat_map(|message| &message.tries);
        let ahead = tries
            .filter(|tried| tried.is_ahead && outage.contains(&tried.at_ms))
            .filter(|tried| matches!(tried.symptom, Some(Symptom::Retry | Symptom::Refuse)))
            .count();
        // The bound starts again after five minutes, after an election, and after the last acceptances before the outage.
        let bounds =
            2 + (outage.end - outage.start) as usize / 300_000 + self.record.elections.len();
        self.check(
            "a_look_ahead_is_bounded",
            self.plan.has_stragglers || ahead <= bounds * LOOK_AHEAD_MAX,
            format_args!("{ahead} tries in {outage:?}"),
        );
    }

    /// Checks how many valid messages failed in a partial outage, in which the messages that pass are evidence against
    /// the others.
    fn partial_outage(&self, outage: &Range<u64>) {
        self.notes.count(PARTIAL);
        let protected = self
            .affected()
            .filter(|message| !message.is_bad() && message.interface != ONE_ATTEMPT);
        let failed: Vec<&SiteMessage> = protected
            .filter(|message| self.failed_in(message, outage))
            .collect();
        let count = failed.len();
        let has_failed_early = |message: &&SiteMessage| self.has_failed_early(message, outage);
        let most = match self.plan.outage_symptom {
            Symptom::Retry if failed.iter().all(has_failed_early) => 2 * FAILURES,
            Symptom::Refuse => {
                self.notes.count(REJECTING);
                self.count("valid messages that partial outages refused", count);
                PARTIAL_REJECTIONS_MAX
            }
            _ => 0,
        };
        let last = failed
            .iter()
            .max_by_key(|message| message.tries.last().map(|tried| tried.at_ms));
        self.check(
            "an_outage_fails_few",
            count <= most,
            format_args!("{count} failed in {outage:?}, and {most} may; the last is {last:?}"),
        );
    }

    /// Returns true if `message` failed while the interfaces with failed first tries in the outage outnumbered the
    /// successful first tries by fewer than five. Traffic is random, so in the first seconds of a partial outage far more than the usual 30% of
    /// messages can pass, and then neither of the breaker's rules has to trigger.
    fn has_failed_early(&self, message: &SiteMessage, outage: &Range<u64>) -> bool {
        let until_ms = message.tries.last().map_or(0, |last| last.at_ms);
        let first_tries = self
            .affected()
            .filter(|other| other.kind != SiteMessageKind::Unwanted)
            .filter_map(|other| Some((other.interface, other.tries.first()?)))
            .filter(|(_, first)| (outage.start..until_ms).contains(&first.at_ms));
        let (failing, passing): (Vec<_>, Vec<_>) =
            first_tries.partition(|(_, first)| first.symptom.is_some());
        // One pass strikes out all failures of an interface.
        let failing: BTreeSet<usize> = failing.iter().map(|(interface, _)| *interface).collect();
        failing.len() < passing.len() + FAILURES
    }

    /// Returns true if the head may have been tried only because a look-ahead has to follow a try of the head.
    fn may_begin_look_ahead(&self, head: &SiteMessage, tried: &Try) -> bool {
        let is_near = |at_ms: u64| at_ms.abs_diff(tried.at_ms) <= PROMPT_MS;
        !self.plan.dependency.is_stage()
            && self.plan.outage_symptom != Symptom::Unavailable
            && self.record.later(head).iter().any(|later| {
                is_near(later.sent_ms) && later.sent_ms <= tried.at_ms
                    || later
                        .tries
                        .iter()
                        .any(|it| it.is_ahead && is_near(it.at_ms))
            })
    }

    /// Returns the intervals between each failed try and the next try, sorted by end. An "unavailable" result suspends
    /// the whole interface, so the next try may then be with another message.
    fn waits(&self) -> Vec<Wait<'_>> {
        let mut waits = Vec::new();
        for message in self.affected() {
            for (failed, next) in message.reruns() {
                if failed.symptom.is_none() || failed.is_ahead || next.is_ahead {
                    continue;
                }
                let mut until_ms = next.at_ms;
                if failed.symptom == Some(Symptom::Unavailable) {
                    let tries = self.record.interfaces[message.interface]
                        .iter()
                        .flat_map(|message| &message.tries);
                    let later = tries
                        .map(|tried| tried.at_ms)
                        .filter(|at_ms| *at_ms > failed.at_ms + COMMIT_MS);
                    until_ms = later.fold(until_ms, u64::min);
                }
                let mut due_ms = failed.at_ms + failed.after_ms;
                let mut is_in_line = !self.may_begin_look_ahead(message, next);
                // The pauses of a refused head grow to an hour for as long as it blocks nothing.
                if failed.symptom == Some(Symptom::Refuse) {
                    let mut later = self.record.later(message).iter();
                    let blocked = later.find(|it| it.kind != SiteMessageKind::Unwanted);
                    due_ms = due_ms.max(blocked.map_or(until_ms, |it| it.sent_ms));
                    is_in_line &= due_ms == failed.at_ms;
                }
                waits.push(Wait {
                    message,
                    from_ms: failed.at_ms,
                    due_ms,
                    until_ms,
                    is_in_line,
                });
            }
        }
        waits.sort_by_key(|wait| wait.until_ms);
        if self.plan.outage_symptom == Symptom::Unavailable {
            waits.dedup_by_key(|wait| (wait.until_ms, wait.message.interface));
        }
        waits
    }

    /// Checks the probes during a total outage: the least recently tried message is probed every 15 s, and no other
    /// message is retried.
    fn probes(&self, outage: &Range<u64>) {
        let waits = self.waits();
        let mut failures: Vec<u64> = self
            .affected()
            .filter_map(|message| Some(first_failure(message, outage)?.at_ms))
            .collect();
        failures.sort_unstable();
        let needed = if self.plan.outage_symptom == Symptom::Unavailable {
            1
        } else {
            FAILURES
        };
        let opened_ms = failures.get(needed - 1).unwrap_or(&outage.end);
        // Allow time to reach the steady rate: the first probes come sooner, and the messages that failed first still
        // follow their own backoff.
        let settling_ms = PROBE_MS + ATTEMPTS_MS + self.plan.after_ms;
        for (before, probe) in waits.iter().zip(waits.iter().skip(1)) {
            let at_ms = probe.until_ms;
            if at_ms < outage.start {
                continue;
            }
            let waiting = || {
                waits
                    .iter()
                    .filter(|wait| wait.until_ms >= at_ms && wait.due_ms + PROMPT_MS < at_ms)
            };
            if let Some(due_ms) = waiting().map(|wait| wait.due_ms).min() {
                let idle_ms = self.record.calm_ms(due_ms.max(before.until_ms), at_ms);
                self.check(
                    "probes_go_on",
                    idle_ms <= PROBE_MS + PROMPT_MS,
                    (before, probe),
                );
            }
            let is_steady = before.until_ms >= opened_ms + settling_ms
                && at_ms < outage.end
                && before.is_in_line
                && probe.is_in_line
                && self.record.is_calm(at_ms - PROBE_MS, at_ms);
            if is_steady {
                self.notes.count(PROBES);
                let is_probe = before.from_ms > opened_ms + COMMIT_MS;
                self.check(
                    "probes_are_rare",
                    !is_probe || at_ms - before.until_ms >= PROBE_MS - PROMPT_MS,
                    (before, probe),
                );
                let older = waiting()
                    .find(|wait| wait.is_in_line && wait.from_ms + PROMPT_MS < probe.from_ms);
                self.check("probes_take_turns", older.is_none(), (probe, older));
            }
        }
    }

    /// Checks that waiting messages finish within 30 s of the first success after the outage, unless they are behind a
    /// bad message.
    fn recovery(&self, ended_ms: u64) {
        let passes = self.affected().flat_map(SiteMessage::passes);
        let Some(passed_ms) = passes
            .map(|it| it.at_ms)
            .filter(|at_ms| *at_ms >= ended_ms)
            .min()
        else {
            return;
        };
        let flow_ms = FLOW_MS
            + if self.plan.has_crashes() {
                AFTER_LOSS_MS
            } else {
                0
            };
        for messages in &self.record.interfaces {
            let left = messages
                .iter()
                .filter(|message| message.sent_ms < passed_ms && done_ms(message) > passed_ms);
            let mut from_ms = passed_ms;
            for message in left.take_while(|message| !message.is_bad()) {
                let pauses = message.tries.iter().filter(|tried| tried.symptom.is_some());
                from_ms = pauses
                    .map(|tried| tried.at_ms + tried.after_ms)
                    .fold(from_ms, u64::max);
                let took_ms = self.record.calm_ms(from_ms, done_ms(message));
                self.check(
                    "flow_resumes",
                    took_ms <= flow_ms,
                    format_args!("{message:?} took {took_ms} ms from {from_ms}"),
                );
            }
        }
    }

    /// Checks that a burst of bad messages costs few tries, delays no other interface, and ends promptly once an
    /// operator bypasses the breaker.
    fn burst(&self) {
        let burst = || {
            self.affected()
                .filter(|message| message.kind == SiteMessageKind::Bad)
        };
        let messages = burst().count();
        let tries = burst()
            .flat_map(|message| &message.tries)
            .filter(|tried| !self.record.may_be_lost(tried))
            .count();
        self.count(BURST, messages);
        self.count("tries of messages in bursts", tries);
        self.check(
            "a_burst_costs_few_tries",
            tries <= messages * BURST_TRIES_MAX,
            format_args!("{tries} tries of {messages} messages"),
        );
        for message in self.record.messages() {
            let is_behind_bad = self
                .record
                .earlier(message)
                .iter()
                .any(|other| other.is_bad() && done_ms(other) >= message.sent_ms);
            if message.interface != BUSIEST && !message.is_bad() && !is_behind_bad {
                let took_ms = self.record.calm_ms(message.sent_ms, done_ms(message));
                self.check("a_burst_delays_no_other", took_ms <= 2 * PROMPT_MS, message);
            }
        }
        if let Some(at_ms) = self.record.bypassed_ms {
            self.notes.count(BYPASSES);
            let late =
                burst().find(|message| self.record.calm_ms(at_ms, done_ms(message)) > FLOW_MS);
            self.check("really_bad_messages_fail", late.is_none(), late);
        }
    }

    fn ending(&self, message: &SiteMessage) {
        let is_right = match message.kind {
            SiteMessageKind::LoneBad | SiteMessageKind::Bad | SiteMessageKind::Invalid => {
                message.failed_after.is_some() && !message.is_filed
            }
            SiteMessageKind::Unwanted => message.failed_after.is_none() && !message.is_filed,
            SiteMessageKind::Valid | SiteMessageKind::Cached if message.failed_after.is_none() => {
                message.is_filed
            }
            SiteMessageKind::Valid | SiteMessageKind::Cached => {
                let mut outages = self.record.outages.iter();
                message.has_lost_commit || outages.any(|outage| self.failed_in(message, outage))
            }
        };
        self.check("every_message_ends_rightly", is_right, message);
    }

    /// Checks that a message is tried promptly once no earlier message of its interface is ahead of it.
    fn first_try(&self, message: &SiteMessage) {
        // Only a stage tries a message that it filters, and a crash can lose an assignment before its try.
        if message.tries.is_empty() && (!message.is_valid() || self.plan.has_crashes()) {
            return;
        }
        let free_ms = self
            .record
            .earlier(message)
            .last()
            .map_or(0, done_ms)
            .max(message.sent_ms);
        let is_prompt = message
            .tries
            .first()
            .is_some_and(|tried| self.record.calm_ms(free_ms, tried.at_ms) <= PROMPT_MS);
        self.check("new_messages_are_tried", is_prompt, message);
    }

    fn reruns(&self, message: &SiteMessage) {
        let has_one_attempt = message.interface == ONE_ATTEMPT;
        self.count(
            SINGLE_ATTEMPTS,
            usize::from(has_one_attempt && message.failed_after.is_some()),
        );
        for (failed, next) in message.reruns() {
            if failed.symptom.is_none() || self.record.may_be_lost(failed) {
                continue;
            }
            // Allow a margin of one Raft commit, because tries that were in flight together share the pause that the
            // first of them asked for.
            let is_of_look_ahead =
                failed.is_ahead || next.is_ahead || self.may_begin_look_ahead(message, next);
            self.check(
                "pauses_are_kept",
                is_of_look_ahead || next.at_ms + COMMIT_MS >= failed.at_ms + failed.after_ms,
                message,
            );
            self.count(LONG_PAUSES, usize::from(failed.after_ms > PROBE_MS));
            if failed.symptom != Some(Symptom::Unavailable) {
                let is_loss = failed.symptom == Some(Symptom::Crash);
                self.check(
                    "one_attempt_is_one_try",
                    is_loss || !has_one_attempt,
                    message,
                );
                let may_have_arrived = !self.plan.dependency.is_stage() && !self.plan.has_replies;
                self.check(
                    "repeats_are_marked",
                    next.is_marked || !may_have_arrived,
                    message,
                );
            }
        }
    }

    /// Checks that a lone bad message gets its attempts, and then holds back the next valid message for no longer.
    fn lone_bad(&self, message: &SiteMessage) {
        if !self.record.is_calm(message.sent_ms, done_ms(message)) {
            return;
        }
        self.notes.count(LONE);
        let is_usual = match self.plan.bad_symptom_on(message.interface) {
            Symptom::Retry => message.tries.len() >= ATTEMPTS as usize,
            Symptom::Reject => message.tries.len() == 1,
            _ => true,
        };
        let next = self.record.later(message).iter().find(|it| it.is_valid());
        let passing_ms = match self.plan.incident {
            Incident::Batch(batch) => batch.work_ms.1,
            _ => 0,
        };
        let is_prompt = next.is_none_or(|next| {
            done_ms(message) <= next.sent_ms + passing_ms + ATTEMPTS_MS + PROMPT_MS
        });
        self.check("a_lone_bad_message_fails", is_usual && is_prompt, message);
        if self.plan.dependency.is_stage() {
            let has_moved = message
                .reruns()
                .take(ATTEMPTS as usize - 1)
                .all(|(failed, next)| failed.worker != next.worker);
            self.check("a_retry_goes_to_another_worker", has_moved, message);
        }
    }
}
