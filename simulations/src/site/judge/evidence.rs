//! Checks that a message fails only where another has passed, so that an outage in which nothing passes fails no valid
//! message. The evidence is taken from the tries that the workers and consumers recorded.

use super::{Judge, PROBE_MS, PROMPT_MS, STEPPED_OVER, done_ms};
use crate::site::plan::{BUSIEST, BYSTANDER, ONE_ATTEMPT, Symptom};
use crate::site::record::{COMMIT_MS, SiteMessage, Try};

impl Judge<'_> {
    /// Checks that there was evidence against `message` if it became a dead letter.
    pub(super) fn evidence(&self, message: &SiteMessage) {
        let is_believed = message
            .tries
            .iter()
            .any(|it| it.symptom == Some(Symptom::Reject));
        let is_bypassed = message.interface == BUSIEST
            && self
                .record
                .bypassed_ms
                .is_some_and(|at_ms| (message.sent_ms..=done_ms(message)).contains(&at_ms));
        if message.failed_after.is_none()
            || message.interface == ONE_ATTEMPT
            || is_believed
            || is_bypassed
            || message.has_lost_commit
        {
            return;
        }
        let failures = || self.failures(message);
        let has_evidence =
            failures()
                .min()
                .zip(failures().max())
                .is_some_and(|(first_ms, last_ms)| {
                    self.has_other_passed(message, first_ms, last_ms)
                        || self.is_overtaken(message, last_ms)
                        || self.is_stepped_over(message, last_ms)
                });
        let check = if message.is_valid() {
            "an_outage_fails_nothing"
        } else {
            "a_failure_needs_evidence"
        };
        self.check(check, has_evidence, message);
    }

    /// Returns the times of a message's failed tries, and of the crashes in which it may have been lost.
    pub(super) fn failures(&self, message: &SiteMessage) -> impl Iterator<Item = u64> {
        let tries = message.tries.iter().filter(|tried| tried.symptom.is_some());
        let life = message.sent_ms..done_ms(message);
        let crashes = self.record.crashes.iter().copied();
        let losses =
            crashes.filter(move |at_ms| message.interface != BYSTANDER && life.contains(at_ms));
        tries.map(|tried| tried.at_ms).chain(losses)
    }

    /// Returns true if another message passed the same dependency in a try that began between a message's first and
    /// last failure.
    fn has_other_passed(&self, message: &SiteMessage, first_ms: u64, last_ms: u64) -> bool {
        self.record
            .messages()
            .filter(|other| (other.interface == BYSTANDER) == (message.interface == BYSTANDER))
            .filter(|other| {
                (other.interface, other.sequence) != (message.interface, message.sequence)
            })
            .flat_map(SiteMessage::passes)
            .any(|pass| (first_ms..=last_ms).contains(&pass.at_ms))
    }

    /// Returns true if a later message of the interface passed the stage before a message's last failure was reported.
    fn is_overtaken(&self, message: &SiteMessage, last_ms: u64) -> bool {
        let reported_ms = last_ms + self.plan.failing_ms(message.kind) + COMMIT_MS;
        let mut passes = self
            .record
            .later(message)
            .iter()
            .flat_map(SiteMessage::passes);
        let is_overtaken =
            self.plan.dependency.is_stage() && passes.any(|pass| pass.at_ms <= reported_ms);
        self.count(
            "valid messages that failed after being overtaken",
            usize::from(is_overtaken && message.is_valid()),
        );
        is_overtaken
    }

    /// Returns true if the receiver accepted a later message in the look-ahead in which `message` last failed.
    fn is_stepped_over(&self, message: &SiteMessage, last_ms: u64) -> bool {
        let later = self.record.later(message);
        let accepted = later
            .iter()
            .find(|it| it.is_filed)
            .and_then(|it| it.passes().next());
        let Some(accepted) = accepted.filter(|it| it.is_ahead) else {
            return false;
        };
        let Some(own) = message.tries.last() else {
            return false;
        };
        let mut tries: Vec<&Try> = later
            .iter()
            .flat_map(|it| &it.tries)
            .filter(|it| (own.at_ms..=accepted.at_ms).contains(&it.at_ms))
            .collect();
        tries.sort_by_key(|it| it.at_ms);
        // The tries follow the head's at once, except that one which the receiver has not answered is repeated. A
        // look-ahead that has run out of messages goes on if another arrives soon.
        let gap_ms = PROMPT_MS + if own.is_ahead { PROBE_MS } else { 0 };
        let mut before = own;
        let is_one_look_ahead = tries.into_iter().all(|next| {
            let is_unanswered =
                matches!(before.symptom, Some(Symptom::Unavailable | Symptom::Crash));
            let is_prompt = self.record.calm_ms(before.at_ms, next.at_ms) <= gap_ms;
            let is_repeat = before.is_ahead && is_unanswered;
            before = next;
            is_prompt || is_repeat
        });
        let is_stepped_over =
            is_one_look_ahead && (own.symptom != Some(Symptom::Unavailable) || own.at_ms < last_ms);
        let what = if message.is_valid() {
            "valid messages that a recovery during a look-ahead failed"
        } else {
            STEPPED_OVER
        };
        self.count(what, usize::from(is_stepped_over));
        is_stepped_over
    }
}
