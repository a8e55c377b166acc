//! Feeds outcomes to the circuit breakers, and decides whether a `retry` or `reject` is excused (guarantee 8).
//!
//! Every interface feeds them from feature level 8 on, but only those with `breaker_failures` are protected. This file
//! has what stages and destinations share.

mod destination;
mod stage;

use super::InterfaceContext;
use crate::breaker::{Breaker, DependencyId};
use crate::effect::Effect;
use crate::ids::{DeadLetterKey, Sequence};
use crate::interface::{Standing, Trouble, normalize_reason};
use crate::level::FeatureLevel;
use crate::mutation::Key;
use xxhash_rust::xxh3::xxh3_64;

/// A try that has ended with `retry` or `reject`.
struct FailedTry {
    dependency: DependencyId,
    message: DeadLetterKey,
    /// True if the message has had no such outcome here before.
    is_first: bool,
    max_attempts: u32,
}

impl InterfaceContext<'_> {
    fn feeds_breakers(&self) -> bool {
        self.level >= FeatureLevel::V8
    }

    pub(super) fn troubled(&mut self, dependency: DependencyId) -> &mut Breaker {
        let now = self.clock.cluster_time;
        if let Some(removed) = self.breakers.make_room(dependency, now) {
            self.delete(Key::Breaker(removed));
        }
        self.breakers.troubled(dependency, now)
    }

    /// A redrive has failed before, so its failure says nothing about the dependency.
    fn is_redrive(&self, sequence: Sequence) -> bool {
        self.interface
            .slot(sequence)
            .is_some_and(|slot| slot.redrive_of().is_some())
    }

    /// Counts a failed try, and returns true if it is excused.
    fn is_excused(&mut self, failed: &FailedTry, reason: &str) -> bool {
        let message = (self.interface.id, failed.message);
        let is_evidence = !self.is_redrive(failed.message.sequence);
        let may_wait = self.interface.has_breaker() && failed.max_attempts > 1;
        let failures = self.interface.config.breaker_failures as usize;
        let rules = self.rules;
        let index = self.index;
        let breaker = self.troubled(failed.dependency);
        if is_evidence {
            breaker.evidence.add(message, failed.is_first, index);
        }
        let is_excused = may_wait && breaker.evidence.is_open(rules, failures);
        if is_excused {
            breaker.has_had_waiters = true;
            breaker.note_outage(hash_of(reason));
        }
        is_excused
    }

    /// Counts a message that is about to fail for good. A redrive counts only during an outage, so that it stays listed
    /// with that if it was sent too early.
    fn count_failure(&mut self, dependency: DependencyId, key: DeadLetterKey, reason: &str) {
        let is_redrive = self.is_redrive(key.sequence);
        let now = self.clock.cluster_time;
        let message = (self.interface.id, key);
        let breaker = self.troubled(dependency);
        if is_redrive && !breaker.is_failing(now) {
            return;
        }
        let reason_hash = hash_of(reason);
        breaker.failures.fail(message, reason_hash, now);
        if breaker.is_failing(now) {
            breaker.note_outage(reason_hash);
        } else {
            self.breakers.to_tidy = Some(dependency);
        }
    }

    /// Counts messages that a dependency has accepted, in tries that began at `began_index`.
    fn count_passed(&mut self, dependency: DependencyId, messages: u64, began_index: u64) {
        let Some(breaker) = self.breakers.get_mut(dependency) else {
            return;
        };
        breaker.evidence.accept(self.rules, messages, began_index);
        breaker.failures.pass(messages, self.clock.cluster_time);
        breaker
            .unavailable_index
            .take_if(|index| self.rules.is_acceptance(*index, began_index));
        if breaker.has_had_waiters {
            self.wake_waiters(dependency);
        }
    }

    fn wake_waiters(&mut self, dependency: DependencyId) {
        let interface = self.interface.id;
        self.effect(Effect::Passed {
            interface,
            dependency,
        });
    }

    /// Records in `standing` that a message was reported `unavailable`, and whether others have passed.
    ///
    /// For example, 7 is reported, a message of another interface passes, and 7 is reported again: others pass. If a
    /// third message had its first such report in between, the dependency may be down again, and 7 is not blamed.
    fn count_unavailable(
        &mut self,
        standing: &mut Standing,
        dependency: DependencyId,
        sequence: Sequence,
        reason: &str,
    ) {
        let earlier = standing
            .unavailable
            .take()
            .filter(|trouble| trouble.sequence == sequence);
        let index = self.index;
        let breaker = self.troubled(dependency);
        if earlier
            .as_ref()
            .is_none_or(|trouble| trouble.dependency != dependency)
        {
            breaker.unavailable_index = Some(index);
        }
        standing.others_pass = breaker.unavailable_index.is_none();
        standing.unavailable = Some(self.trouble(earlier.as_ref(), dependency, sequence, reason));
    }

    fn trouble(
        &self,
        earlier: Option<&Trouble>,
        dependency: DependencyId,
        sequence: Sequence,
        reason: &str,
    ) -> Trouble {
        Trouble {
            sequence,
            dependency,
            since: earlier.map_or(self.clock.wall_time, |earlier| earlier.since),
            reason: reason.to_owned(),
        }
    }

    /// Takes this interface's failures out of the evidence, because an operator has said that its messages are bad.
    fn dismiss_evidence(&mut self, dependency: DependencyId) {
        if let Some(breaker) = self.breakers.get_mut(dependency) {
            breaker.evidence.dismiss(self.interface.id);
        }
    }
}

/// Equal for reasons that differ only in numbers and ids.
fn hash_of(reason: &str) -> u64 {
    let mut normalized = Vec::new();
    normalize_reason(reason, |part| normalized.extend_from_slice(part));
    xxh3_64(&normalized)
}
