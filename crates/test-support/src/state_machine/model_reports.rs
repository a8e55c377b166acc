//! The reference model of stages: reports, losses, deferrals and outages.

use super::levels;
use super::model::{InterfaceModel, Message, Outage, Status, size_of};
use bytes::Bytes;
use ordo_core::{
    EventKind, ExpireDeadline, FailCause, Header, Loss, MessageKey, Outcome, ProbeStage, Refusal,
    Reply, Report, Sequence, Turn, WatchKind, merge_headers,
};

impl Message {
    pub fn stages_passed(&self) -> usize {
        self.list.iter().take_while(|it| **it != self.stage).count()
    }

    pub fn stages_left(&self) -> &[usize] {
        &self.list[self.stages_passed()..self.list.len() - 1]
    }

    pub fn start_with(&mut self, list: &[usize]) {
        self.list = list.to_vec();
        self.stage = list[0];
    }

    /// Resets the counters and times that apply to a single stage.
    pub fn reset_stage_counters(&mut self) {
        self.attempts = 0;
        self.losses = 0;
        self.timeouts = 0;
        self.deferrals = 0;
        self.deadline = None;
        self.not_before = 0;
        self.failed_at = 0;
        self.given_up = None;
    }
}

/// The fields of an `Outcome::Complete`.
struct CompletionFields<'a> {
    payload: Option<&'a Bytes>,
    headers: &'a [Header],
    named: Vec<u8>,
    key: Option<&'a MessageKey>,
}

impl InterfaceModel {
    /// Returns an error unless the message is pending in `stage` and the report's turn is valid (guarantee 11). With
    /// `any_turn`, every turn since the message entered the stage is valid.
    fn check_report(
        &self,
        sequence: Sequence,
        stage: usize,
        turn: u32,
        any_turn: bool,
    ) -> Result<(), Refusal> {
        let last = Sequence(self.last());
        let message = self
            .message(sequence.0)
            .ok_or(Refusal::UnknownSequence(sequence, last))?;
        let number = u8::try_from(stage).expect("small");
        if self
            .stages
            .get(stage)
            .is_none_or(|it| it.config.name.is_empty())
        {
            return Err(Refusal::UnknownStage(number));
        }
        let pending_there = message.status == Status::Pending && message.stage == stage;
        let in_time = if any_turn {
            (message.entered..=message.turn).contains(&turn)
        } else {
            message.turn == turn
        };
        if pending_there && in_time {
            Ok(())
        } else {
            Err(Refusal::Stale {
                given: Turn(turn),
                stage: number,
            })
        }
    }

    pub fn report(&mut self, c: &Report, now: u64) -> Result<Reply, Refusal> {
        let sequence = c.sequence.0;
        let stage = usize::from(c.stage.0);
        let completes = matches!(c.outcome, Outcome::Complete { .. });
        self.check_report(c.sequence, stage, c.turn.0, completes)?;
        let deadline_ms = self.stages[stage].config.deadline_ms;
        if let Outcome::Defer { after_ms, .. } = c.outcome
            && after_ms > deadline_ms
        {
            return Err(Refusal::DeferredTooLong {
                after_ms,
                deadline_ms,
            });
        }
        let is_probe = self.is_probe(stage, sequence, c.turn.0);
        if !completes {
            self.message_mut(sequence).turn += 1;
        }
        let message = self.message_mut(sequence);
        match &c.outcome {
            Outcome::Complete {
                payload,
                headers,
                destinations,
                key,
            } => {
                let done = CompletionFields {
                    payload: payload.as_ref(),
                    headers,
                    named: destinations.iter().map(|d| d.0).collect(),
                    key: key.as_ref(),
                };
                self.complete(sequence, &done)?;
                self.settle_verdict(sequence);
            }
            Outcome::Retry { reason, jitter } => {
                message.attempts += 1;
                message.events.push(EventKind::Retried);
                let attempts = message.attempts;
                let config = &self.stages[stage].config;
                let max = u64::from(config.backoff_ms_max);
                let mut pause = u64::from(config.backoff_ms).min(max);
                for _ in 1..attempts {
                    pause = (pause * 2).min(max);
                }
                let fails = attempts >= config.max_attempts;
                self.message_mut(sequence).not_before =
                    now + pause - pause / 2 * u64::from(*jitter) / 65_535;
                if fails {
                    self.fail(sequence, FailCause::Attempts, reason);
                }
            }
            Outcome::Reject { reason } => {
                message.attempts += 1;
                message.events.push(EventKind::Rejected);
                if self.is_final(self.stages[stage].config.on_reject, sequence) {
                    self.reject_finally(sequence, reason, now);
                } else {
                    self.fail(sequence, FailCause::Rejected, reason);
                }
            }
            Outcome::Filter { .. } => {
                message.events.push(EventKind::Filtered);
                message.status = Status::Filtered;
            }
            Outcome::Defer { after_ms, state } => self.defer(sequence, *after_ms, state, now),
            Outcome::Unavailable {
                after_ms,
                generation,
                reason,
            } => {
                if self.level >= levels::STAGE_SUSPECTS {
                    self.stages[stage].suspect =
                        Some(self.suspect(stage).unwrap_or(sequence).min(sequence));
                }
                let there = &self.stages[stage];
                if is_probe {
                    self.probe_failed(stage, *after_ms, Some(reason), now);
                } else if there.outage.is_none() && there.generation == *generation {
                    self.message_mut(sequence)
                        .events
                        .push(EventKind::Unavailable);
                    self.suspend(stage, *after_ms, reason, now);
                }
                return Ok(Reply::Done);
            }
        }
        self.stages[stage]
            .suspect
            .take_if(|suspect| *suspect == sequence);
        if is_probe {
            let there = &mut self.stages[stage];
            there.outage = None;
            there.outages += 1;
            there.generation += 1;
        }
        Ok(Reply::Done)
    }

    fn complete(&mut self, sequence: u64, done: &CompletionFields<'_>) -> Result<(), Refusal> {
        let remembers_keys = self.level >= levels::REPROCESSED_EDITS;
        let destinations = self.destinations.len();
        let message = self.message(sequence).expect("it is pending");
        let mut named = done.named.iter();
        if let Some(unknown) = named.find(|d| usize::from(**d) >= destinations) {
            return Err(Refusal::UnknownDestination(*unknown));
        }
        let (count, bytes) = size_of(done.headers);
        let count = message.headers_set.0 + count;
        let bytes = message.headers_set.1 + bytes;
        if count > 64 || bytes > 16 * 1024 {
            return Err(Refusal::HeadersFull { count, bytes });
        }
        let mut named = done.named.clone();
        named.retain(|n| {
            message
                .only_for
                .as_ref()
                .is_none_or(|only| only.contains(n))
        });
        if named.is_empty() && !done.named.is_empty() {
            let message = self.message_mut(sequence);
            message.turn += 1;
            message.status = Status::Filtered;
            message.events.push(EventKind::Filtered);
            return Ok(());
        }
        let block = match done.key {
            Some(key) if self.level < levels::KEY_ORDER_AT_RELEASE => {
                self.block_behind(sequence, key)
            }
            _ => Vec::new(),
        };
        let message = self.message_mut(sequence);
        message.headers_set = (count, bytes);
        if let Some(payload) = done.payload {
            message.body.payload = payload.clone();
        }
        let before = std::mem::take(&mut message.body.headers);
        message.body.headers = merge_headers(0, [(0, before), (1, done.headers.to_vec())]);
        if !done.named.is_empty() {
            message.named = Some(named);
        }
        if let Some(key) = done.key {
            if remembers_keys && message.key.as_ref() != Some(key) {
                message.producer_key.get_or_insert(message.key.clone());
            }
            message.key = Some(key.clone());
        }
        let passed = message.stages_passed() + 1;
        message.stage = message.list[passed];
        message.turn += 1;
        message.entered = message.turn;
        message.reset_stage_counters();
        message.defer_state = Bytes::new();
        if message.stages_left().is_empty() {
            message.status = Status::Ready;
        }
        let stage = message.stage;
        let root = message.root;
        let edit = message.edit;
        let over = self.stages.get(stage).map_or(0, |there| there.outages);
        self.message_mut(sequence).outages_before = over;
        if done.payload.is_some() {
            self.stored.insert((root, edit, None));
        }
        if !done.headers.is_empty() {
            let writer = u8::try_from(passed).expect("small");
            self.stored.insert((root, edit, Some(writer)));
        }
        self.reenter(block);
        Ok(())
    }

    pub fn loss(&mut self, c: &Loss, now: u64) -> Result<Reply, Refusal> {
        let stage = usize::from(c.stage.0);
        self.check_report(c.sequence, stage, c.turn.0, false)?;
        let losses_max = self.stages[stage].config.max_losses;
        let is_probe = self.is_probe(stage, c.sequence.0, c.turn.0);
        let is_excused = c.excused && self.level >= levels::EXCUSED_LOSSES;
        let message = self.message_mut(c.sequence.0);
        message.turn += 1;
        if is_excused {
            message.events.push(EventKind::Lost);
            if let Some(outage) = &mut self.stages[stage].outage {
                outage.probe.take_if(|_| is_probe);
            }
            return Ok(Reply::Done);
        }
        message.losses += 1;
        if c.timed_out {
            message.timeouts += 1;
        }
        message.events.push(if c.timed_out {
            EventKind::TimedOut
        } else {
            EventKind::Lost
        });
        if message.losses >= losses_max {
            self.fail(c.sequence.0, FailCause::Losses, &c.reason);
        }
        if is_probe {
            self.probe_failed(stage, 0, None, now);
        }
        Ok(Reply::Done)
    }

    /// Ends a pending message's backoff or deferral, and the pause of its stage. Returns false if there was no delay to
    /// end.
    pub fn end_delay(&mut self, sequence: u64, now: u64) -> bool {
        let message = &mut self.messages[sequence as usize - 1];
        if message.status != Status::Pending {
            return false;
        }
        let outage = self.stages[message.stage].outage.iter_mut();
        let times = outage
            .map(|it| &mut it.until)
            .chain([&mut message.not_before]);
        let mut was_delayed = false;
        for time in times.filter(|time| **time > now) {
            *time = now;
            was_delayed = true;
        }
        message
            .events
            .extend(was_delayed.then_some(EventKind::Retried));
        was_delayed
    }

    fn suspect(&self, stage: usize) -> Option<u64> {
        let sequence = self.stages.get(stage)?.suspect?;
        let message = self.message(sequence)?;
        (message.status == Status::Pending && message.stage == stage).then_some(sequence)
    }

    /// Fails the message if it is its stage's suspect: the earliest message that a worker reported as unavailable.
    /// Returns false for any other message.
    pub fn skip_suspect(&mut self, sequence: u64, now: u64) -> bool {
        let stage = self.message_mut(sequence).stage;
        if self.suspect(stage) != Some(sequence) {
            return false;
        }
        self.stages[stage].suspect = None;
        if let Some(outage) = &mut self.stages[stage].outage {
            outage.until = outage.until.min(now);
        }
        let holds_keys = self.config.hold_key;
        let message = self.message_mut(sequence);
        message.turn += 1;
        if !holds_keys || message.key.is_none() {
            message.given_up = Some(ordo_core::GiveUpCause::ByOperator);
            message.events.push(EventKind::GivenUp);
        }
        // This text must match the one in `ordo-core`.
        self.fail(
            sequence,
            FailCause::Rejected,
            "an operator skipped it after it was reported unavailable",
        );
        true
    }

    pub fn fail(&mut self, sequence: u64, cause: FailCause, reason: &str) {
        let clock = self.clock;
        let message = self.message_mut(sequence);
        message.status = Status::Failed(cause);
        message.failed_at = clock;
        let dead_letter = self.dead_letter_of(sequence, cause, reason);
        self.add_dead_letter(dead_letter);
        self.emit_watch_event(sequence, None, WatchKind::Failed(cause));
    }

    fn defer(&mut self, sequence: u64, after: u64, state: &Bytes, now: u64) {
        let stage = self.message(sequence).expect("it is pending").stage;
        let clock = self.stages[stage].clock;
        let allowed = self.stages[stage].config.deadline_ms;
        let resets_attempts = self.level >= levels::DEFER_RESETS_ATTEMPTS;
        let message = self.message_mut(sequence);
        if resets_attempts {
            message.attempts = 0;
        }
        if message.deferrals == 0 {
            message.events.push(EventKind::Deferred);
        }
        message.deferrals += 1;
        message.defer_state = state.clone();
        message.not_before = now + after;
        let deadline = *message.deadline.get_or_insert(clock + allowed);
        if deadline <= clock {
            self.fail_at_deadline(sequence);
        }
    }

    pub fn expire(&mut self, c: &ExpireDeadline) -> Result<Reply, Refusal> {
        let stage = usize::from(c.stage.0);
        self.check_report(c.sequence, stage, c.turn.0, false)?;
        let clock = self.stages[stage].clock;
        let message = self.message_mut(c.sequence.0);
        if message.deadline.is_none_or(|deadline| deadline > clock) {
            return Err(Refusal::Stale {
                given: c.turn,
                stage: c.stage.0,
            });
        }
        message.turn += 1;
        self.fail_at_deadline(c.sequence.0);
        Ok(Reply::Done)
    }

    fn fail_at_deadline(&mut self, sequence: u64) {
        let times = self.message(sequence).expect("it is pending").deferrals;
        // This text must match the one in `ordo-core`.
        let reason = format!("deferred {times} times; the stage's deadline has passed");
        let message = self.message_mut(sequence);
        message.events.push(EventKind::Expired);
        self.fail(sequence, FailCause::Deadline, &reason);
    }

    /// Returns the sequence that is probing a suspended stage, or `None` if there is no probe or the message has since
    /// changed stage, status or turn.
    pub fn probe(&self, stage: usize) -> Option<u64> {
        let (sequence, turn) = self.stages.get(stage)?.outage.as_ref()?.probe?;
        let message = self.message(sequence).expect("it was pending");
        let waits = message.status == Status::Pending && message.stage == stage;
        (waits && message.turn == turn).then_some(sequence)
    }

    fn is_probe(&self, stage: usize, sequence: u64, turn: u32) -> bool {
        let outage = self.stages[stage].outage.as_ref();
        outage.is_some_and(|outage| outage.probe == Some((sequence, turn)))
    }

    pub fn probe_stage(&mut self, c: &ProbeStage, now: u64) -> Result<Reply, Refusal> {
        let stage = usize::from(c.stage.0);
        let there = |m: &&Message| m.status == Status::Pending && m.stage == stage;
        let turn = self.message(c.sequence.0).filter(there).map(|m| m.turn);
        let due = |outage: &Outage| outage.until <= now;
        let suspended = self.stages.get(stage).is_some_and(|there| {
            there.generation == c.generation && there.outage.as_ref().is_some_and(due)
        });
        let turn = match turn {
            Some(turn) if suspended && self.probe(stage).is_none() => turn,
            _ => {
                return Err(Refusal::Stale {
                    given: Turn(turn.unwrap_or(0)),
                    stage: c.stage.0,
                });
            }
        };
        self.message_mut(c.sequence.0).turn += 1;
        let outage = self.stages[stage].outage.as_mut();
        outage.expect("it is suspended").probe = Some((c.sequence.0, turn + 1));
        Ok(Reply::Done)
    }

    fn pause_of(&self, stage: usize, asked: u64) -> u64 {
        let asked = if asked == 0 { 1_000 } else { asked };
        asked.min(self.stages[stage].config.pause_ms_max.into())
    }

    fn suspend(&mut self, stage: usize, asked: u64, reason: &str, now: u64) {
        let pause = self.pause_of(stage, asked);
        let there = &mut self.stages[stage];
        there.generation += 1;
        there.outage = Some(Outage {
            until: now + pause,
            pause,
            probes: 0,
            probe: None,
            reason: reason.to_owned(),
        });
    }

    /// Extends the outage after a failed probe. The next pause is twice the last one, or the `asked` milliseconds if
    /// that is longer, up to `pause_ms_max`.
    fn probe_failed(&mut self, stage: usize, asked: u64, reason: Option<&String>, now: u64) {
        let last = self.stages[stage]
            .outage
            .as_ref()
            .expect("it is tried")
            .pause;
        let pause = self.pause_of(stage, asked.max(last * 2));
        let there = &mut self.stages[stage];
        there.generation += 1;
        let outage = there.outage.as_mut().expect("it is tried");
        outage.until = now + pause;
        outage.pause = pause;
        outage.probes += 1;
        outage.probe = None;
        if let Some(reason) = reason {
            outage.reason.clone_from(reason);
        }
    }
}
