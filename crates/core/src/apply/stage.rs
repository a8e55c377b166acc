//! Outages and deferrals: `ProbeStage`, `ExpireDeadline`, and what reports mean for a suspended stage.
//!
//! A suspension is stored once for the stage, however many messages wait there. While a stage is suspended, the leader
//! assigns only one message, the probe. The state records the probe's sequence and turn, and only a result that matches
//! both resumes the stage or lengthens its pause. Any other report may describe the time before the outage.
//!
//! For example, messages 7 and 8 are assigned, both in turn 1.
//!
//! 1. The worker reports `unavailable` for 7 and names no pause. The stage is suspended for 1 s, and 7 is in turn 2.
//! 2. A `complete` for 8 is accepted, but the stage stays suspended.
//! 3. After the pause, `ProbeStage` makes 7 the probe, in turn 3.
//! 4. If the report for turn 3 is `unavailable`, the pause doubles to 2 s. Any other outcome resumes the stage.

use super::dead_letter::MessageFailure;
use super::report::AssignmentRef;
use super::{CommandContext, InterfaceContext};
use crate::command::{ExpireDeadline, ProbeStage, ReportSource};
use crate::effect::Effect;
use crate::ids::{Sequence, StageNumber, Turn};
use crate::interface::{FailCause, GiveUpCause, Outage, Slot, SuspectMessage};
use crate::level::FeatureLevel;
use crate::limits::PAUSE_MS_DEFAULT;
use crate::mutation::EventKind;
use crate::reply::{Refusal, Reply};
use bytes::Bytes;

impl CommandContext<'_> {
    /// Makes a message the probe of a suspended stage. The message's turn is raised, so that a report from an earlier
    /// assignment cannot be mistaken for the probe's result.
    pub(super) fn probe_stage(&mut self, command: &ProbeStage) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let stage = command.stage;
        let sequence = command.sequence;
        let rules = context.rules;
        let now = context.clock.cluster_time;
        let slot = context.interface.slot(sequence);
        let Some(turn) = slot
            .filter(|slot| rules.is_in_stage(slot, stage))
            .map(|s| s.turn)
        else {
            let given = Turn::default();
            let stage = stage.0;
            return Err(Refusal::Stale { given, stage });
        };
        let state = context.interface.extras.stages.get_mut(&stage);
        let state = state.filter(|state| state.generation == command.generation);
        let outage = state.and_then(|state| state.outage.as_mut());
        let may_try = |outage: &&mut Outage| outage.probe.is_none() && outage.until <= now;
        let Some(outage) = outage.filter(may_try) else {
            let given = turn;
            let stage = stage.0;
            return Err(Refusal::Stale { given, stage });
        };
        outage.probe = Some((sequence, turn.next()));
        context.stage_changed(stage);
        if let Some(slot) = context.interface.slot_mut(sequence) {
            slot.end_wait(now);
            slot.turn = turn.next();
        }
        context.interface.touch_slot(sequence);
        context.emit_work(sequence);
        Ok(Reply::Done)
    }

    pub(super) fn expire_deadline(&mut self, command: &ExpireDeadline) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let sequence = command.sequence;
        let stage = command.stage;
        let time_ms = context
            .interface
            .stage_time_ms(stage, context.clock.cluster_time);
        let assigned = AssignmentRef {
            sequence,
            stage,
            turn: command.turn,
            source: ReportSource::default(),
        };
        let rules = context.rules;
        let slot = context.pending_mut(assigned, |slot| {
            let details = slot.details.as_deref();
            let deadline_ms = details.and_then(|details| details.deadline_ms);
            rules.is_current_turn(slot.turn, command.turn)
                && deadline_ms.is_some_and(|deadline_ms| deadline_ms <= time_ms)
        })?;
        slot.turn = slot.turn.next();
        context.end_probe(assigned);
        context.fail_at_deadline(sequence);
        Ok(Reply::Done)
    }
}

impl InterfaceContext<'_> {
    /// Delays a message's next assignment by `after_ms`, and stores `state` for the worker that gets that assignment.
    /// The message's first deferral in a stage starts the deadline.
    ///
    /// A deferral shows that the stage works, so the attempt count is reset. Otherwise isolated errors among many polls
    /// would add up to a failure.
    pub(super) fn defer(
        &mut self,
        assigned: AssignmentRef,
        after_ms: u64,
        state: &Bytes,
    ) -> Result<(), Refusal> {
        let now = self.clock.cluster_time;
        let time_ms = self.interface.stage_time_ms(assigned.stage, now);
        let stage = self.interface.config.stage(assigned.stage);
        let deadline_ms = stage.map_or(u64::MAX, |stage| stage.deadline_ms);
        if after_ms > deadline_ms {
            let rules = self.rules;
            self.pending_mut(assigned, |slot| {
                rules.is_current_turn(slot.turn, assigned.turn)
            })?;
            return Err(Refusal::DeferredTooLong {
                after_ms,
                deadline_ms,
            });
        }
        let resets_attempts = self.level >= FeatureLevel::DEFER_RESETS_ATTEMPTS;
        let slot = self.current_mut(assigned)?;
        slot.turn = slot.turn.next();
        slot.change_setbacks(|by| {
            by.not_before = now.after_ms(after_ms);
            if resets_attempts {
                by.attempts = 0;
            }
        });
        let details = slot.details_mut();
        let is_first = details.deferrals == 0;
        details.deferrals = details.deferrals.saturating_add(1);
        details.defer_state = state.as_ref().into();
        let end_ms = *details.deadline_ms.get_or_insert(time_ms + deadline_ms);
        if is_first {
            let place = self.stage_name(assigned.stage);
            let reason = format!("for {after_ms} ms");
            self.record_event(assigned.sequence, EventKind::Deferred, place, reason);
        }
        if end_ms <= time_ms {
            self.fail_at_deadline(assigned.sequence);
            return Ok(());
        }
        self.interface.touch_slot(assigned.sequence);
        self.emit_work(assigned.sequence);
        Ok(())
    }

    /// Ends a message's deferral or backoff. If the message's stage is suspended, also ends the pause before the next
    /// probe. Returns false if the message is not delayed in any of these ways.
    pub(super) fn end_delay(&mut self, sequence: Sequence) -> bool {
        let now = self.clock.cluster_time;
        let slot = self.interface.slot(sequence);
        let Some(stage) = slot
            .filter(|slot| self.interface.is_delayed(slot, now))
            .map(|slot| slot.stage)
        else {
            return false;
        };
        if let Some(slot) = self.interface.slot_mut(sequence) {
            slot.end_wait(now);
            slot.change_setbacks(|by| by.not_before = by.not_before.min(now));
        }
        self.end_pause(stage);
        let reason = "an operator ended its delay".to_owned();
        self.record_event(sequence, EventKind::Retried, self.stage_name(stage), reason);
        self.interface.touch_slot(sequence);
        self.emit_work(sequence);
        true
    }

    fn fail_at_deadline(&mut self, sequence: Sequence) {
        let slot = self.interface.slot(sequence);
        let details = slot.and_then(|slot| slot.details.as_deref());
        let deferrals = details.map_or(0, |details| details.deferrals);
        let stage = slot.map_or_else(String::new, |slot| self.stage_name(slot.stage));
        let reason = format!("deferred {deferrals} times; the stage's deadline has passed");
        self.record_event(sequence, EventKind::Expired, stage, reason.clone());
        let failure = MessageFailure {
            cause: FailCause::Deadline,
            reason,
        };
        self.fail_message(sequence, failure);
    }

    /// Applies a report of `unavailable`. The message stays pending in its stage, and no attempt is counted.
    ///
    /// The probe's report lengthens the pause. Any other report suspends a running stage, but only if the stage's
    /// `generation` has not changed since the assignment. A late report therefore cannot restart an outage that is
    /// over.
    pub(super) fn report_unavailable(
        &mut self,
        assigned: AssignmentRef,
        after_ms: u64,
        generation: u32,
        reason: String,
    ) -> Result<(), Refusal> {
        let slot = self.current_mut(assigned)?;
        // `is_first_try` matters only for probes. Becoming the probe raises the turn once, so a probe without an
        // earlier result in this stage is exactly one turn past the turn in which it entered the stage.
        let is_first_try = slot.turn == slot.past.turn_entered().next();
        slot.turn = slot.turn.next();
        if self.level >= FeatureLevel::STAGE_SUSPECTS {
            self.note_suspect(assigned, is_first_try, &reason);
        }
        self.count_unavailable_in_stage(assigned, &reason);
        let stage = assigned.stage;
        let rules = self.rules;
        let state = self.interface.stages.get(&stage);
        let current = state.map_or(0, |state| state.generation);
        let is_open = state.is_none_or(|state| state.outage.is_none());
        if self.take_probe(assigned, false) {
            self.lengthen_pause(stage, after_ms, Some(reason));
            self.await_dependency_in_stage(assigned, after_ms);
        } else if is_open && rules.is_current_outage(current, generation) {
            let place = self.stage_name(stage);
            self.record_event(
                assigned.sequence,
                EventKind::Unavailable,
                place,
                reason.clone(),
            );
            self.suspend(stage, after_ms, reason);
            self.await_dependency_in_stage(assigned, after_ms);
        }
        self.interface.touch_slot(assigned.sequence);
        self.emit_work(assigned.sequence);
        Ok(())
    }

    /// Updates a stage's suspect after a report of `unavailable`, to tell one bad message from a real outage.
    ///
    /// The *suspect* is the earliest message that was reported `unavailable` and has had no other outcome since. The
    /// suspicion is confirmed, by setting `reason`, when the suspect is reported `unavailable` again although another
    /// message has passed the stage. For example:
    ///
    /// 1. Message 7 is reported `unavailable`. The stage is suspended, and 7 becomes the suspect.
    /// 2. Message 8 passes the stage, either as the probe or because it was already assigned.
    /// 3. Message 7 is reported `unavailable` again, which confirms the suspicion.
    /// 4. Message 9, which was never tried before, is reported `unavailable` as the probe. That points to a real
    ///    outage, so `reason` is cleared. `reason` can be set again only after another message's probe has resumed the
    ///    stage.
    fn note_suspect(&mut self, assigned: AssignmentRef, is_first_try: bool, reason: &str) {
        let AssignmentRef {
            sequence, stage, ..
        } = assigned;
        let outages = self.interface.ended_outages(stage);
        let suspect = match self.interface.suspect_message(stage) {
            Some(suspect) if suspect.sequence == sequence => {
                let others_pass = outages > suspect.outages
                    || suspect.fails_alone && self.is_overtaken_in_stage(sequence);
                SuspectMessage {
                    reason: others_pass.then(|| reason.to_owned()),
                    ..*suspect
                }
            }
            Some(suspect) if suspect.sequence < sequence => {
                let mut suspect = suspect.clone();
                if self.interface.probe(stage) != Some(sequence) {
                    return;
                }
                suspect.fails_alone = false;
                if is_first_try {
                    suspect.outages = outages;
                    suspect.reason = None;
                }
                suspect
            }
            _ => SuspectMessage {
                fails_alone: true,
                sequence,
                since: self.clock.wall_time,
                outages,
                reason: None,
            },
        };
        self.interface
            .extras
            .stages
            .entry(stage)
            .or_default()
            .suspect = Some(suspect);
        self.stage_changed(stage);
    }

    /// Returns true if the message right after `sequence` has already passed the stage in which `sequence` waits.
    fn is_overtaken_in_stage(&self, sequence: Sequence) -> bool {
        let passed = |sequence| self.interface.slot(sequence).map(Slot::stages_passed);
        passed(sequence.next()) > passed(sequence)
    }

    /// Stops suspecting the assigned message of causing the stage's outages, because it has now had an outcome other
    /// than `unavailable`.
    pub(super) fn clear_suspect(&mut self, assigned: AssignmentRef) {
        let state = self.interface.stages.get(&assigned.stage);
        let suspect = state.and_then(|state| state.suspect.as_ref());
        if suspect.is_some_and(|suspect| suspect.sequence == assigned.sequence) {
            self.interface
                .extras
                .stages
                .entry(assigned.stage)
                .or_default()
                .suspect = None;
            self.stage_changed(assigned.stage);
        }
    }

    /// Applies an operator's skip to a message that is suspected of causing its stage's outage (see `note_suspect`) or
    /// is waiting for the circuit breaker. The message becomes a dead letter, and a suspended stage is probed
    /// immediately. Returns false, and changes nothing, for any other message.
    pub(super) fn skip_suspect(&mut self, sequence: Sequence) -> bool {
        let Some(slot) = self.interface.slot(sequence) else {
            return false;
        };
        let assigned = AssignmentRef {
            sequence,
            stage: slot.stage,
            turn: slot.turn,
            source: ReportSource::default(),
        };
        let suspect = self.interface.suspect_message(assigned.stage);
        if suspect.is_none_or(|suspect| suspect.sequence != sequence)
            && slot.current_waiter().is_none()
        {
            return false;
        }
        let holds_key = self.interface.config.hold_key && slot.key().is_some();
        let reason = if slot.current_waiter().is_some() && slot.trial().has_failed() {
            "an operator skipped it after it had failed; its history has the reason"
        } else {
            "an operator skipped it after it was reported unavailable"
        };
        self.clear_suspect(assigned);
        self.end_probe(assigned);
        self.end_pause(assigned.stage);
        // A message that is given up starts no key hold, so later messages with the same key would be delivered. The
        // operator must decide that separately, with `ResolveKey`. If the interface holds keys, the message therefore
        // fails here without being given up.
        if holds_key {
            if let Some(slot) = self.interface.slot_mut(sequence) {
                slot.turn = slot.turn.next();
            }
        } else {
            self.mark_given_up(sequence, GiveUpCause::ByOperator);
        }
        let failure = MessageFailure {
            cause: FailCause::Rejected,
            reason: reason.to_owned(),
        };
        self.fail_message(sequence, failure);
        true
    }

    /// Ends the pause of a suspended stage, so that the leader sends a probe now. Does nothing if the stage is not
    /// suspended.
    fn end_pause(&mut self, stage: StageNumber) {
        if self.interface.outage(stage).is_some() {
            let state = self.interface.extras.stages.get_mut(&stage);
            if let Some(state) = state
                && let Some(outage) = &mut state.outage
            {
                state.standing.waiter = None;
                outage.until = outage.until.min(self.clock.cluster_time);
            }
            self.stage_changed(stage);
        }
    }

    fn suspend(&mut self, stage: StageNumber, after_ms: u64, reason: String) {
        let now = self.clock.cluster_time;
        let time_ms = self.interface.time_ms(now);
        let pause_ms = self.pause_ms(stage, after_ms);
        let since = self.clock.wall_time;
        let rules = self.rules;
        let state = self.interface.extras.stages.entry(stage).or_default();
        state.generation += 1;
        if rules.stops_deadlines() {
            state.clock.stop(time_ms);
        }
        state.outage = Some(Outage {
            since,
            until: now.after_ms(pause_ms),
            pause_ms,
            probes: 0,
            probe: None,
            reason,
        });
        self.stage_changed(stage);
    }

    /// Returns the length of a stage's pause: `asked_ms`, or the default if that is 0, capped at the stage's
    /// `pause_ms_max`.
    fn pause_ms(&self, stage: StageNumber, asked_ms: u64) -> u64 {
        let config = self.interface.config.stage(stage);
        let max_ms = config.map_or(PAUSE_MS_DEFAULT, |config| config.pause_ms_max.into());
        match asked_ms {
            0 => PAUSE_MS_DEFAULT.min(max_ms),
            asked_ms => asked_ms.min(max_ms),
        }
    }

    /// Clears the stage's probe if it is this message, without resuming the stage or lengthening the pause. The leader
    /// then chooses a new probe. Callers use this when an assignment ends in a way that says nothing about the outage.
    pub(super) fn end_probe(&mut self, assigned: AssignmentRef) {
        self.take_probe(assigned, false);
    }

    /// Clears the stage's probe if it is the assigned message. Returns true if `assigned` also has the probe's turn,
    /// which means that the result shows whether the outage is over.
    ///
    /// `resumes` says whether the caller would then resume the stage. Only the deliberately faulty rules that tests
    /// inject use that flag.
    fn take_probe(&mut self, assigned: AssignmentRef, resumes: bool) -> bool {
        if self.interface.outage(assigned.stage).is_none() {
            return false;
        }
        let rules = self.rules;
        let state = self.interface.extras.stages.get_mut(&assigned.stage);
        let Some(outage) = state.and_then(|state| state.outage.as_mut()) else {
            return false;
        };
        let is_its = |probe: &mut (Sequence, Turn)| probe.0 == assigned.sequence;
        let turn = outage.probe.take_if(is_its).map(|(_, turn)| turn);
        if turn.is_some() {
            self.stage_changed(assigned.stage);
        }
        rules.is_probe_result(turn, assigned.turn, resumes)
    }

    /// Resumes a suspended stage if `assigned`, whose report has been accepted, is the stage's probe.
    pub(super) fn resume_if_probe(&mut self, assigned: AssignmentRef) {
        if !self.take_probe(assigned, true) {
            return;
        }
        let time_ms = self.interface.time_ms(self.clock.cluster_time);
        if let Some(state) = self.interface.extras.stages.get_mut(&assigned.stage) {
            state.outage = None;
            state.generation += 1;
            state.outages = state.outages.saturating_add(1);
            state.clock.start(time_ms);
        }
    }

    /// Doubles the pause of a suspended stage if the lost assignment is the stage's probe.
    pub(super) fn back_off_if_probe(&mut self, assigned: AssignmentRef) {
        if self.take_probe(assigned, false) {
            self.lengthen_pause(assigned.stage, 0, None);
        }
    }

    fn lengthen_pause(&mut self, stage: StageNumber, after_ms: u64, reason: Option<String>) {
        let now = self.clock.cluster_time;
        let last_ms = self
            .interface
            .outage(stage)
            .map_or(0, |outage| outage.pause_ms);
        let pause_ms = self.pause_ms(stage, after_ms.max(last_ms.saturating_mul(2)));
        if let Some(state) = self.interface.extras.stages.get_mut(&stage) {
            state.generation += 1;
            if let Some(outage) = &mut state.outage {
                outage.until = now.after_ms(pause_ms);
                outage.pause_ms = pause_ms;
                outage.probes = outage.probes.saturating_add(1);
                outage.reason = reason.unwrap_or_else(|| std::mem::take(&mut outage.reason));
            }
        }
    }

    pub(super) fn stage_changed(&mut self, stage: StageNumber) {
        self.interface.touch_stage(stage);
        let interface = self.interface.id;
        self.emit_effect(Effect::Stage { interface, stage });
    }
}
