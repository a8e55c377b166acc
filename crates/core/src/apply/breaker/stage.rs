//! The circuit breaker in a stage.
//!
//! A message whose failure is excused waits individually, and the stage is not suspended. Resuming a suspended stage
//! would rerun its whole queue of bad messages after every success. Besides, the interface's next valid message is the
//! best available probe.

use super::{FailedTry, PassedTries, earlier_tries};
use crate::apply::InterfaceContext;
use crate::apply::report::AssignmentRef;
use crate::breaker::{BEHIND_MAX, DependencyId, OvertakeCounts};
use crate::effect::Effect;
use crate::ids::{ClusterTime, DeadLetterKey, Sequence, StageNumber, Turn};
use crate::interface::{
    DependencyHealth, Excuse, FailCause, RejectionAlarm, Setback, Status, Trial, Waiter,
};
use crate::limits::PROBE_MS;
use crate::mutation::EventKind;
use crate::reply::Refusal;

impl InterfaceContext<'_> {
    fn dependency_of(&self, assigned: AssignmentRef) -> DependencyId {
        let prefix = self
            .interface
            .name
            .get(..assigned.source.prefix_bytes.into());
        DependencyId::of_stage(
            self.interface.stage_name(assigned.stage),
            prefix.unwrap_or_default(),
        )
    }

    fn dependency_state_in(&mut self, stage: StageNumber) -> &mut DependencyHealth {
        self.interface.touch_stage(stage);
        &mut self
            .interface
            .extras
            .stages
            .entry(stage)
            .or_default()
            .standing
    }

    /// Returns true if the breaker counts the assigned message's failures in the stage, which it does unless an
    /// operator has bypassed it.
    fn is_watched_in_stage(&self, assigned: AssignmentRef) -> bool {
        self.feeds_breakers()
            && !self
                .interface
                .is_bypassed_in(assigned.stage, assigned.sequence)
    }

    /// Feeds a failed try to the circuit breaker. If the failure is excused, makes the message wait for the dependency
    /// and returns true. `jitter` is the backoff jitter of a `retry`, and `None` otherwise.
    pub(in crate::apply) fn excuse_in_stage(
        &mut self,
        assigned: AssignmentRef,
        setback: Setback,
        reason: &str,
        jitter: Option<u16>,
    ) -> Result<bool, Refusal> {
        let AssignmentRef {
            sequence, stage, ..
        } = assigned;
        if !self.is_watched_in_stage(assigned) {
            return Ok(false);
        }
        let dependency = self.dependency_of(assigned);
        let earlier = self.interface.excused_in(stage).map(|(_, trouble)| trouble);
        let trouble = self.describe_uncounted_failure(earlier, dependency, sequence, reason);
        let slot = self.current_mut(assigned)?;
        let attempts = u32::from(slot.attempts);
        let losses = u32::from(slot.losses);
        let last_waiter = slot.last_waiter();
        let config = self
            .interface
            .config
            .stage(stage)
            .ok_or(Refusal::UnknownStage(stage.0))?;
        let backoff_ms = jitter.map_or(0, |jitter| config.backoff_after(attempts + 1, jitter));
        let max_attempts = config.max_attempts;
        let is_last = match setback {
            Setback::Loss => losses + 1 >= config.max_losses,
            Setback::Retry | Setback::Rejection => attempts + 1 >= max_attempts,
        };
        let is_proven = self.weigh_in_stage(assigned, setback, max_attempts, is_last)?;
        let excuse = match (setback, is_proven) {
            (Setback::Loss, None) => Excuse::None,
            (Setback::Loss, Some(is_proven)) => self.excuse_last_loss(dependency, is_proven),
            _ => {
                let is_of_short_run =
                    last_waiter.is_some() && self.interface.is_of_short_run(sequence);
                let failed = FailedTry {
                    is_of_short_run,
                    dependency,
                    message: DeadLetterKey::of(sequence),
                    earlier: earlier_tries(attempts, last_waiter.map(|waiter| waiter.tried_at)),
                    overtaking: self.measure_overtaking(sequence),
                    max_attempts,
                    lacks_evidence: is_proven == Some(false),
                };
                self.count_failed_try(&failed, reason)
            }
        };
        if !excuse.is_excused() {
            return Ok(false);
        }
        let now = self.clock.cluster_time;
        let slot = self.current_mut(assigned)?;
        slot.turn = slot.turn.next();
        slot.change_setbacks(|by| {
            by.not_before = now.after_ms(backoff_ms);
            // A message is assigned alone once it has a loss.
            by.losses = by.losses.max((setback == Setback::Loss).into());
        });
        slot.set_waiter(Waiter::after(last_waiter, dependency, slot.turn, now));
        let mut trial = slot.trial();
        if trial.has_failed() {
            trial.excuse = excuse;
            slot.set_trial(trial);
        }
        if trial.is_next_try_decisive() {
            slot.end_wait(now);
        }
        self.dependency_state_in(stage).excused = Some(trouble);
        // An outage can cause any number of excused tries, so only the first is written to the message's history.
        if last_waiter.is_none() {
            self.record_event(
                sequence,
                EventKind::Unavailable,
                self.stage_name(stage),
                reason.to_owned(),
            );
        }
        self.interface.touch_slot(sequence);
        self.emit_work(sequence);
        Ok(true)
    }

    /// Records a failed try in the message's [`Trial`]. If the try `is_last` and the message may fail only with
    /// evidence, returns whether there is any.
    fn weigh_in_stage(
        &mut self,
        assigned: AssignmentRef,
        setback: Setback,
        max_attempts: u32,
        is_last: bool,
    ) -> Result<Option<bool>, Refusal> {
        if !self.weighs_evidence() || !self.may_excuse(max_attempts) {
            return Ok(None);
        }
        let indexes = (assigned.source.began_index, self.index);
        let passes = self.touch_breaker(self.dependency_of(assigned)).passes.last;
        let slot = self.current_mut(assigned)?;
        let mut trial = slot.trial();
        let is_proven = trial.note_failure(setback, indexes, passes);
        slot.set_trial(trial);
        let interface = &*self.interface;
        let slot = interface.slot(assigned.sequence);
        let slot = slot.filter(|slot| is_last && interface.needs_evidence_in_stage(slot));
        Ok(slot.map(|slot| {
            // A later message counts only if its try began before the first failure, which is so if there is no
            // witness. Otherwise the failed try may have begun during an outage that this pass has ended.
            let is_overtaken =
                || !trial.has_witness && interface.is_overtaken(assigned.sequence, slot);
            self.rules
                .has_evidence(is_proven || interface.config.draining || is_overtaken())
        }))
    }

    /// Counts how many of the messages behind `sequence` passed the stage while that message's failed try could have
    /// been running.
    ///
    /// Returns zero counts if the message was deferred, lost or sent again, because the start of the try is then
    /// unknown.
    fn measure_overtaking(&self, sequence: Sequence) -> OvertakeCounts {
        let mut overtaking = OvertakeCounts::default();
        let Some(failed) = self.interface.slot(sequence) else {
            return overtaking;
        };
        let details = failed.details.as_deref();
        let was_deferred = details.is_some_and(|details| details.deferrals > 0);
        if was_deferred || failed.losses > 0 || failed.is_sent_again() {
            return overtaking;
        }
        let excused_ms = failed.last_waiter().map_or(0, |waiter| {
            let ago_ms = self.clock.cluster_time.0.saturating_sub(waiter.tried_at.0);
            self.clock.wall_time.0.saturating_sub(ago_ms)
        });
        let since_ms = failed.last_progress().0.max(excused_ms);
        let later = (sequence.0 + 1..).map_while(|later| self.interface.slot(Sequence(later)));
        for slot in later.take(BEHIND_MAX) {
            let passed_at = slot.passed_stage_of(failed);
            if passed_at >= Some(since_ms) {
                overtaking.passed += 1;
            }
            if passed_at.is_some() || slot.status != Status::Filtered {
                overtaking.behind += 1;
            }
        }
        overtaking
    }

    pub(in crate::apply) fn count_failure_in_stage(
        &mut self,
        assigned: AssignmentRef,
        cause: FailCause,
        reason: &str,
    ) {
        if self.is_watched_in_stage(assigned) {
            let dependency = self.dependency_of(assigned);
            let sequence = assigned.sequence;
            if cause == FailCause::Losses {
                self.count_first_failure(dependency, sequence, OvertakeCounts::default());
            } else if cause == FailCause::Rejected && self.weighs_evidence() {
                self.count_first_failure(dependency, sequence, self.measure_overtaking(sequence));
            }
            self.count_failure(dependency, DeadLetterKey::of(assigned.sequence), reason);
        }
    }

    pub(in crate::apply) fn count_final_rejection_in_stage(
        &mut self,
        assigned: AssignmentRef,
        alarm: RejectionAlarm,
    ) {
        let key = DeadLetterKey::of(assigned.sequence);
        let overtaking = self.measure_overtaking(assigned.sequence);
        self.count_final_rejection(self.dependency_of(assigned), key, overtaking, alarm);
    }

    /// Returns when the breaker last excused a failure of the assigned message in its stage, or `None` if it never did.
    #[inline]
    pub(in crate::apply) fn excused_at(&self, assigned: AssignmentRef) -> Option<ClusterTime> {
        if self.interface.stages.is_empty() {
            return None;
        }
        let waiter = self.interface.slot(assigned.sequence)?.last_waiter()?;
        Some(waiter.tried_at)
    }

    #[inline]
    pub(in crate::apply) fn count_completion(
        &mut self,
        assigned: AssignmentRef,
        excused_at: Option<ClusterTime>,
    ) {
        if !self.breakers.is_empty() {
            self.count_passed(&PassedTries {
                dependency: self.dependency_of(assigned),
                messages: 1,
                began_index: assigned.source.began_index,
                excused_at,
            });
        }
    }

    /// Counts a deferral, which shows that the dependency responds. It is a success for the failing-dependency alarm,
    /// and strikes earlier failures from the evidence of an outage, but it is no pass that lets another message fail.
    pub(in crate::apply) fn count_deferral(&mut self, assigned: AssignmentRef) {
        if !self.clears_failures() {
            return;
        }
        let began_index = assigned.source.began_index;
        let weighs_evidence = self.weighs_evidence();
        let breaker = self.count_successes(self.dependency_of(assigned), 1, began_index);
        if !weighs_evidence {
            return;
        }
        if let Some(breaker) = breaker {
            breaker.evidence.accept(1, began_index);
        }
        let trial = Trial::deferred(self.clock.wall_time);
        if let Some(slot) = self.interface.slot_mut(assigned.sequence) {
            slot.past.change(|past| {
                past.waiter = None;
                past.set_trial(trial);
            });
        }
    }

    /// Returns the dependency that the assigned message, or its suspended stage, is waiting for. Returns `None` if
    /// neither waits.
    #[inline]
    pub(in crate::apply) fn awaited_dependency(
        &self,
        assigned: AssignmentRef,
    ) -> Option<DependencyId> {
        if self.interface.stages.is_empty() {
            return None;
        }
        let own = self.interface.slot(assigned.sequence)?.current_waiter();
        Some(
            own.or_else(|| self.interface.stage_waiter(assigned.stage))?
                .dependency,
        )
    }

    /// Wakes the next messages that wait for the dependency `awaited`, after the assigned message has stopped waiting
    /// and passed the dependency.
    ///
    /// A `complete` at the same dependency has already woken them. This function covers the other cases: a filter or a
    /// deferral, and a worker whose prefix now maps the stage to a different dependency.
    pub(in crate::apply) fn wake_next_waiters(
        &mut self,
        assigned: AssignmentRef,
        awaited: DependencyId,
        is_complete: bool,
    ) {
        if !is_complete || self.dependency_of(assigned) != awaited {
            self.wake_waiters(awaited);
        }
    }

    /// Feeds a worker's `unavailable` to the breaker if the message is the stage's suspect, the earliest message that
    /// was reported as `unavailable`. Must be called after `note_suspect` has updated the suspect.
    pub(in crate::apply) fn count_unavailable_in_stage(
        &mut self,
        assigned: AssignmentRef,
        reason: &str,
    ) {
        let suspect = self.interface.suspect_message(assigned.stage);
        if self.feeds_breakers()
            && suspect.is_some_and(|suspect| suspect.sequence == assigned.sequence)
        {
            let mut standing = std::mem::take(self.dependency_state_in(assigned.stage));
            self.count_unavailable(
                &mut standing,
                self.dependency_of(assigned),
                assigned.sequence,
                reason,
            );
            *self.dependency_state_in(assigned.stage) = standing;
        }
    }

    /// Makes a stage that has just begun a pause wait for its dependency. The pause stops doubling at the probe
    /// interval, so that the stage can resume soon after another interface's probe succeeds.
    pub(in crate::apply) fn await_dependency_in_stage(
        &mut self,
        assigned: AssignmentRef,
        after_ms: u64,
    ) {
        if !self.interface.has_breaker() {
            return;
        }
        let now = self.clock.cluster_time;
        let dependency = self.dependency_of(assigned);
        self.touch_breaker(dependency).has_had_waiters = true;
        let state = self
            .interface
            .extras
            .stages
            .entry(assigned.stage)
            .or_default();
        if let Some(outage) = &mut state.outage {
            outage.pause_ms = outage.pause_ms.min(after_ms.max(PROBE_MS));
            outage.until = now.after_ms(outage.pause_ms);
            let earlier = if outage.probes > 0 {
                state.standing.waiter
            } else {
                None
            };
            state.standing.waiter = Some(Waiter::after(
                earlier,
                dependency,
                Turn(state.generation),
                now,
            ));
        }
    }

    /// Exempts all messages accepted so far on this interface from the breaker, in the stage that the message
    /// `sequence` is in. Refuses if that message has had no excused failure there.
    pub(in crate::apply) fn bypass_in_stage(&mut self, sequence: Sequence) -> Result<(), Refusal> {
        let slot = self.interface.slot(sequence);
        let waited = slot.and_then(|slot| Some((slot.stage, slot.last_waiter()?)));
        let (stage, waiter) = waited.ok_or(Refusal::NotFailed(sequence))?;
        self.dependency_state_in(stage).bypassed_through = self.interface.last_sequence;
        self.dismiss_evidence(waiter.dependency);
        let interface = self.interface.id;
        self.emit_effect(Effect::Interface { interface });
        Ok(())
    }
}
