//! Feeds outcomes to the circuit breakers, and decides whether a failed try is excused (guarantee 8).
//!
//! From feature level 8 on, every interface feeds the breakers, but only interfaces that set `breaker_failures` have
//! failures excused. This file has the logic common to stages and destinations.

mod destination;
mod stage;

use super::InterfaceContext;
use crate::breaker::{Breaker, DependencyId, EarlierTries, ListingChange, OvertakeCounts};
use crate::effect::Effect;
use crate::ids::{ClusterTime, DeadLetterKey, Sequence};
use crate::interface::{
    DependencyHealth, Excuse, RejectionAlarm, Slot, UncountedFailure, normalize_reason,
};
use crate::level::FeatureLevel;
use crate::mutation::Key;
use xxhash_rust::xxh3::xxh3_64;

/// A try in a stage or at a destination that ended with `retry` or `reject`, as input to the circuit breaker.
struct FailedTry {
    dependency: DependencyId,
    message: DeadLetterKey,
    earlier: EarlierTries,
    overtaking: OvertakeCounts,
    /// True if the message is one of a few that later messages of their interface have overtaken, and no try has passed
    /// since. These do not keep the breaker open, because nothing else may come to close it.
    is_of_short_run: bool,
    max_attempts: u32,
    /// True if the message would fail now, but nothing shows that the dependency works.
    lacks_evidence: bool,
}

/// One or more successful tries at a dependency, as input to the circuit breaker.
struct PassedTries {
    dependency: DependencyId,
    messages: u64,
    /// The last log index that had been applied when the tries began.
    began_index: u64,
    /// When the breaker last excused a failure of one of these messages, or `None` if it never did.
    excused_at: Option<ClusterTime>,
}

/// Classifies a message's earlier tries, given the number of attempts counted against the message and the time of its
/// last excused failure, if any.
const fn earlier_tries(attempts: u32, excused_at: Option<ClusterTime>) -> EarlierTries {
    match excused_at {
        _ if attempts > 0 => EarlierTries::Counted,
        Some(at) => EarlierTries::Excused(at),
        None => EarlierTries::None,
    }
}

impl InterfaceContext<'_> {
    fn feeds_breakers(&self) -> bool {
        self.level >= FeatureLevel::CIRCUIT_BREAKER
    }

    fn clears_failures(&self) -> bool {
        self.level >= FeatureLevel::CLEARED_FAILURES
    }

    pub(super) fn weighs_evidence(&self) -> bool {
        self.level >= FeatureLevel::FAILURE_EVIDENCE
    }

    /// Returns true if failures are excused at a stage or destination with this limit.
    fn may_excuse(&self, max_attempts: u32) -> bool {
        self.interface.has_breaker() && max_attempts > 1
    }

    /// Returns a dependency's breaker for updating, and refreshes its last-activity time. If the breaker has to be
    /// created, an idle one may be evicted.
    pub(super) fn touch_breaker(&mut self, dependency: DependencyId) -> &mut Breaker {
        let now = self.clock.cluster_time;
        if let Some(removed) = self.breakers.make_room(dependency, now) {
            self.delete(Key::Breaker(removed));
        }
        self.breakers.touch(dependency, now)
    }

    /// Returns true if the message is a redrive. A redrive has failed before, so another failure says nothing about the
    /// dependency's health.
    fn is_redrive(&self, sequence: Sequence) -> bool {
        self.interface
            .slot(sequence)
            .is_some_and(|slot| slot.redrive_of().is_some())
    }

    /// Records a failed try in the dependency's breaker. If the failure is excused, the message waits without using
    /// up an attempt.
    fn count_failed_try(&mut self, failed: &FailedTry, reason: &str) -> Excuse {
        let message = (self.interface.id, failed.message);
        let is_first = failed.earlier == EarlierTries::None;
        let mut is_evidence = !self.is_redrive(failed.message.sequence);
        let may_wait = self.may_excuse(failed.max_attempts);
        // With evidence, an earlier failure for the same reason is an invalid message, and no casualty.
        let outage_reason = (!self.weighs_evidence()).then(|| hash_reason(reason));
        let failures = self.interface.config.breaker_failures as usize;
        let clears_failures = self.clears_failures();
        let rules = self.rules;
        let index = self.index;
        if is_first {
            self.count_first_failure(
                failed.dependency,
                failed.message.sequence,
                failed.overtaking,
            );
        }
        let now = self.clock.cluster_time;
        let clearing_index = self.weighs_evidence().then_some(index);
        let breaker = self.touch_breaker(failed.dependency);
        if !is_first && breaker.extension.doubt.clear_overtaken(rules, now) {
            breaker.close(clearing_index);
        }
        if failed.is_of_short_run {
            breaker.evidence.dismiss(message.0);
            is_evidence = false;
        }
        if is_evidence && clears_failures {
            if breaker.evidence.is_empty() {
                breaker.extension.doubt.drop_unless_excused();
            }
            is_evidence =
                breaker
                    .extension
                    .doubt
                    .count_failure(failed.earlier, failed.overtaking, index);
        }
        if is_evidence {
            breaker.evidence.add(message, is_first, index);
        }
        if may_wait && breaker.evidence.is_open(rules, failures) {
            breaker.has_had_waiters = true;
            if clears_failures {
                breaker.presume_outage(outage_reason);
            } else {
                breaker.note_outage(outage_reason);
            }
            return Excuse::OpenBreaker;
        }
        if failed.lacks_evidence {
            breaker.has_had_waiters = true;
            return Excuse::NoEvidence;
        }
        if clears_failures && matches!(failed.earlier, EarlierTries::Excused(_)) {
            breaker.extension.has_bad_waiter = true;
            breaker.review_casualties();
            // The breaker is closed, so wake the other waiting messages now. Normally the next successful message wakes
            // them, but there may be no valid message left.
            self.wake_waiters(failed.dependency);
        }
        Excuse::None
    }

    /// Decides whether a loss that would fail a message is excused. Losses do not open the breaker, because one crash
    /// loses many valid messages.
    fn excuse_last_loss(&mut self, dependency: DependencyId, is_proven: bool) -> Excuse {
        let failures = self.interface.config.breaker_failures as usize;
        let rules = self.rules;
        let breaker = self.touch_breaker(dependency);
        let excuse = if breaker.evidence.is_open(rules, failures) {
            Excuse::OpenBreaker
        } else if is_proven {
            return Excuse::None;
        } else {
            Excuse::NoEvidence
        };
        breaker.has_had_waiters = true;
        excuse
    }

    /// Counts a message's first failed try toward the alarm that reports a failing dependency. Redrives are not
    /// counted.
    fn count_first_failure(
        &mut self,
        dependency: DependencyId,
        sequence: Sequence,
        overtaking: OvertakeCounts,
    ) {
        if self.clears_failures() && !self.is_redrive(sequence) {
            let interface = self.interface.id;
            let now = self.clock.cluster_time;
            let extension = &mut self.touch_breaker(dependency).extension;
            extension
                .first_tries
                .count_failure(interface, overtaking.is_overtaken(), now);
            extension.rejections.count_others(1);
        }
    }

    /// Counts a final rejection toward the alarm that reports a failing dependency, unless the message has failed
    /// before. A final rejection never helps to open the breaker.
    fn count_final_rejection(
        &mut self,
        dependency: DependencyId,
        key: DeadLetterKey,
        overtaking: OvertakeCounts,
        alarm: RejectionAlarm,
    ) {
        if self.level < FeatureLevel::AWAITED_VERDICTS {
            return self.count_and_list_rejection(dependency, key, overtaking, alarm);
        }
        let id = self.interface.id;
        let now = self.clock.cluster_time;
        let is_redrive = self.is_redrive(key.sequence);
        let breaker = self.touch_breaker(dependency);
        if !is_redrive {
            let first_tries = &mut breaker.extension.first_tries;
            first_tries.count_failure(id, overtaking.is_overtaken(), now);
            breaker.failures.count_in_rate((id, key), now);
        }
        let is_failing = breaker.is_failing(now);
        self.note_latest_rejection(dependency, key, alarm, is_failing);
    }

    /// Counts a final rejection below feature level 10, and queues any rejections that must now be listed for an
    /// operator.
    fn count_and_list_rejection(
        &mut self,
        dependency: DependencyId,
        key: DeadLetterKey,
        overtaking: OvertakeCounts,
        alarm: RejectionAlarm,
    ) {
        let message = (self.interface.id, key);
        let now = self.clock.cluster_time;
        let index = self.index;
        let clustered = self.clustered_rejections(key, &alarm.place);
        let rules = self.rules;
        let breaker = self.touch_breaker(dependency);
        let is_overtaken = overtaking.is_overtaken();
        breaker
            .extension
            .first_tries
            .count_failure(message.0, is_overtaken, now);
        breaker.failures.count_in_rate(message, now);
        let fails_many = breaker.has_many_failures(now);
        let rejections = &mut breaker.extension.rejections;
        // A rejection must not start the listing of rejections for an operator if most later messages passed during its
        // try. Slow rejections arrive together after the valid messages of their batch, and would look like consecutive
        // failures.
        let mut listed = if is_overtaken && !rejections.is_listing() {
            rejections.count_others(1);
            Vec::new()
        } else {
            let rejection = (message, hash_reason(&alarm.reason));
            rejections.add(rules, rejection, fails_many, (index, now))
        };
        if rules.lists_rejection(!clustered.is_empty()) {
            rejections.forget(&clustered);
            listed.extend(clustered);
        }
        if !listed.is_empty() {
            let listing = ListingChange::Add(dependency, alarm, listed);
            self.breakers.listings.push(listing);
        }
    }

    /// Counts a message that is about to fail permanently, and lists it as a casualty of an outage if the dependency is
    /// failing.
    ///
    /// A redrive or a repair's copy counts only while the outage lasts, so that a message resent too early stays listed
    /// with that outage. If it fails after the dependency has recovered, the message itself is at fault.
    fn count_failure(&mut self, dependency: DependencyId, key: DeadLetterKey, reason: &str) {
        let clears_failures = self.clears_failures();
        let slot = self.interface.slot(key.sequence);
        let is_in_place = slot.is_some_and(|slot| slot.redrive_of() == Some(&key));
        let is_sent_again = self.is_redrive(key.sequence)
            || clears_failures && slot.is_some_and(Slot::is_sent_again);
        let now = self.clock.cluster_time;
        let message = (self.interface.id, key);
        let breaker = self.touch_breaker(dependency);
        let has_recovered = clears_failures && breaker.failures.have_stopped();
        if is_sent_again && (has_recovered || !breaker.is_failing(now)) {
            if has_recovered && is_in_place {
                breaker.failures.forget(message);
            }
            return;
        }
        let reason_hash = hash_reason(reason);
        breaker.failures.count_failure(message, reason_hash, now);
        if breaker.is_failing(now) {
            breaker.note_outage(Some(reason_hash));
        } else {
            self.breakers.to_tidy = Some(dependency);
        }
    }

    fn count_passed(&mut self, passed: &PassedTries) {
        let PassedTries {
            dependency,
            messages,
            began_index,
            excused_at,
        } = *passed;
        let clears_failures = self.clears_failures();
        let now = self.clock.cluster_time;
        let rules = self.rules;
        let weighs_evidence = self.weighs_evidence();
        let index = self.index;
        let began_index = rules.index_of_pass(began_index, index);
        let Some(breaker) = self.count_successes(dependency, messages, began_index) else {
            return;
        };
        if weighs_evidence {
            breaker.passes.note_pass(began_index, index);
        }
        if clears_failures
            && excused_at.is_some_and(|at| breaker.extension.doubt.prove_outage(at, now))
        {
            breaker.confirm_outage(!weighs_evidence);
        }
        breaker.evidence.accept(messages, began_index);
        let doubt = &mut breaker.extension.doubt;
        let has_failures = doubt.has_failures();
        if clears_failures && doubt.count_passes(rules, messages, began_index, now) {
            breaker.close((weighs_evidence && has_failures).then_some(index));
        }
        breaker
            .unavailable_index
            .take_if(|index| *index <= began_index);
        if breaker.has_had_waiters {
            self.wake_waiters(dependency);
        }
    }

    /// Counts messages as successes for the alarm that reports a failing dependency. This includes outcomes that cannot
    /// close the breaker, such as deferrals. Returns the dependency's breaker, if there is one.
    #[inline]
    fn count_successes(
        &mut self,
        dependency: DependencyId,
        messages: u64,
        began_index: u64,
    ) -> Option<&mut Breaker> {
        let clears_failures = self.clears_failures();
        let now = self.clock.cluster_time;
        let (breaker, listings) = self.breakers.get_mut_with_listings(dependency)?;
        breaker.failures.count_passes(messages, now);
        if clears_failures && messages > 0 {
            let extension = &mut breaker.extension;
            extension
                .first_tries
                .count_passes(self.interface.id, messages, now);
            let ordinary = extension
                .rejections
                .count_passes(messages, began_index, now);
            if !ordinary.is_empty() {
                listings.push(ListingChange::Remove(ordinary));
            }
        }
        Some(breaker)
    }

    fn wake_waiters(&mut self, dependency: DependencyId) {
        let interface = self.interface.id;
        self.emit_effect(Effect::Passed {
            interface,
            dependency,
        });
    }

    /// Records in `standing` that the message `sequence` was reported `unavailable`, and whether the dependency is
    /// accepting other messages. If it is, the message itself is the likely cause.
    ///
    /// For example, 7 is reported `unavailable`, a message of another interface passes, and 7 is reported again. This
    /// sets `others_pass`. If a third message had its first `unavailable` in between, the dependency may be down again,
    /// and 7 is not blamed.
    fn count_unavailable(
        &mut self,
        standing: &mut DependencyHealth,
        dependency: DependencyId,
        sequence: Sequence,
        reason: &str,
    ) {
        let earlier = standing
            .unavailable
            .take()
            .filter(|trouble| trouble.sequence == sequence);
        let index = self.index;
        let is_first = self.clears_failures() && earlier.is_none();
        let breaker = self.touch_breaker(dependency);
        if is_first {
            breaker.extension.rejections.count_others(1);
        }
        if earlier
            .as_ref()
            .is_none_or(|trouble| trouble.dependency != dependency)
        {
            breaker.unavailable_index = Some(index);
        }
        standing.others_pass = breaker.unavailable_index.is_none();
        standing.unavailable =
            Some(self.describe_uncounted_failure(earlier.as_ref(), dependency, sequence, reason));
    }

    /// Describes a failure that used up no attempt, for the status. The start time is taken from `earlier` if there is
    /// one.
    fn describe_uncounted_failure(
        &self,
        earlier: Option<&UncountedFailure>,
        dependency: DependencyId,
        sequence: Sequence,
        reason: &str,
    ) -> UncountedFailure {
        UncountedFailure {
            sequence,
            dependency,
            since: earlier.map_or(self.clock.wall_time, |earlier| earlier.since),
            reason: reason.to_owned(),
        }
    }

    /// Removes this interface's failures from the breaker's evidence of an outage, because an operator has declared
    /// that the messages themselves are bad.
    fn dismiss_evidence(&mut self, dependency: DependencyId) {
        if let Some(breaker) = self.breakers.get_mut(dependency) {
            breaker.evidence.dismiss(self.interface.id);
        }
    }
}

/// Hashes a failure reason. Reasons that differ only in numbers and ids get the same hash.
fn hash_reason(reason: &str) -> u64 {
    let mut normalized = Vec::new();
    normalize_reason(reason, |part| normalized.extend_from_slice(part));
    xxh3_64(&normalized)
}
