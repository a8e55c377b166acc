//! `Report` and `Loss`: apply the result of an assignment to a worker.
//!
//! A message may be assigned more than once, so reports can be late or repeated. Each names the stage and turn of its
//! assignment, and `pending_mut` refuses those that are out of date (guarantee 11). Only `complete` also counts from an
//! earlier turn, because the work has been done. That turn must not be from before the message entered the stage or was
//! last redriven.
//!
//! For example, worker A gets message 7 in turn 1 and lets its lease expire, so worker B gets 7 in turn 2. A late
//! `retry` or `reject` from A is refused. A late `complete` from A is accepted if 7 is still pending in that stage, and
//! B's report is then refused, because 7 has left the stage.

use super::chain::ChainContext;
use super::dead_letter::MessageFailure;
use super::{CommandContext, InterfaceContext};
use crate::command::{Header, Loss, Outcome, Report, ReportSource};
use crate::ids::{DestinationNumber, DestinationSet, MessageKey, Sequence, StageNumber, Turn};
use crate::interface::{FailCause, Setback, Slot, Status, header_bytes};
use crate::invariants::IN_A_STAGE;
use crate::level::FeatureLevel;
use crate::limits::{HEADER_BYTES_MAX, HEADERS_MAX};
use crate::mutation::{EventKind, Key, PayloadRow, Row};
use crate::reply::{Refusal, Reply};
use bytes::Bytes;
use std::mem::take;
use std::sync::Arc;

/// The reason recorded when a reprocessed message is filtered because a stage routed it to none of the operator's
/// destinations.
const NONE_NAMED: &str = "the stage chose none of the destinations that the operator had named";

/// Identifies the assignment that a worker's report or a loss refers to.
#[derive(Clone, Copy)]
pub(super) struct AssignmentRef {
    pub(super) sequence: Sequence,
    pub(super) stage: StageNumber,
    pub(super) turn: Turn,
    pub(super) source: ReportSource,
}

impl CommandContext<'_> {
    pub(super) fn report(&mut self, command: &mut Report) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let assigned = AssignmentRef {
            sequence: command.sequence,
            stage: command.stage,
            turn: command.turn,
            source: command.source,
        };
        if !command.chain.is_empty() && context.level >= FeatureLevel::CHAINED_STAGES {
            return context.report_chain(assigned, &mut command.outcome, &mut command.chain);
        }
        context.record_outcome(assigned, &mut command.outcome, None)?;
        Ok(Reply::Done)
    }

    pub(super) fn loss(&mut self, command: Loss) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let assigned = AssignmentRef {
            sequence: command.sequence,
            stage: command.stage,
            turn: command.turn,
            source: ReportSource {
                began_index: 0,
                prefix_bytes: command.prefix_bytes,
            },
        };
        if command.chain && context.level >= FeatureLevel::CHAINED_STAGES {
            context.lose_chain(assigned, command.reason, command.timed_out)?;
            context.end_probe(assigned);
        } else if command.excused && context.level >= FeatureLevel::EXCUSED_LOSSES {
            context.reassign_without_counting(assigned, EventKind::Lost, command.reason)?;
            context.end_probe(assigned);
        } else {
            context.count_loss(assigned, command.reason, command.timed_out)?;
            context.back_off_if_probe(assigned);
        }
        Ok(Reply::Done)
    }
}

impl InterfaceContext<'_> {
    /// Applies one stage's outcome to a message. After a `complete` within a chain, the caller is responsible for
    /// emitting the work effect for the next stage.
    pub(super) fn record_outcome(
        &mut self,
        assigned: AssignmentRef,
        outcome: &mut Outcome,
        in_chain: Option<ChainContext>,
    ) -> Result<(), Refusal> {
        let awaited = self.awaited_dependency(assigned);
        let excused_at = self.excused_at(assigned);
        match outcome {
            Outcome::Complete {
                payload,
                headers,
                destinations,
                key,
            } => self.complete(
                assigned,
                payload.take(),
                take(headers),
                destinations,
                key.take(),
                in_chain,
            )?,
            Outcome::Retry { reason, jitter } => self.retry(assigned, take(reason), *jitter)?,
            Outcome::Reject { reason } => self.reject(assigned, take(reason))?,
            Outcome::Filter { reason } => self.filter(assigned, take(reason))?,
            Outcome::Defer { after_ms, state } => {
                self.defer(assigned, *after_ms, state)?;
                self.count_deferral(assigned);
            }
            Outcome::Unavailable {
                after_ms,
                generation,
                reason,
            } => return self.report_unavailable(assigned, *after_ms, *generation, take(reason)),
        }
        if outcome.is_complete() {
            self.count_completion(assigned, excused_at);
        }
        let may_be_excused = match outcome {
            Outcome::Retry { .. } => true,
            Outcome::Reject { .. } => !self.weighs_evidence(),
            _ => false,
        };
        if let Some(awaited) = awaited
            && !may_be_excused
        {
            self.wake_next_waiters(assigned, awaited, outcome.is_complete());
        }
        // Only a stage that has had trouble has a state of its own.
        if !self.interface.stages.is_empty() {
            // Any outcome of a probe other than `unavailable`, even `retry` or `reject`, shows that the outage is over.
            self.resume_if_probe(assigned);
            self.clear_suspect(assigned);
        }
        Ok(())
    }

    /// Returns the assigned message's slot, or refuses the report as stale. The message must still be pending in the
    /// assignment's stage, and must have reached the assignment's turn. `counts` decides whether that turn is recent
    /// enough.
    pub(super) fn pending_mut(
        &mut self,
        assigned: AssignmentRef,
        counts: impl FnOnce(&Slot) -> bool,
    ) -> Result<&mut Slot, Refusal> {
        let AssignmentRef {
            sequence,
            stage,
            turn,
            ..
        } = assigned;
        let rules = self.rules;
        let interface = &mut *self.interface;
        if sequence == Sequence::ZERO || sequence > interface.last_sequence {
            return Err(Refusal::UnknownSequence(sequence, interface.last_sequence));
        }
        if interface.config.stage(stage).is_none() {
            return Err(Refusal::UnknownStage(stage.0));
        }
        let slot = interface
            .slot_mut(sequence)
            .filter(|slot| rules.is_in_stage(slot, stage) && turn <= slot.turn && counts(slot));
        slot.ok_or(Refusal::Stale {
            given: turn,
            stage: stage.0,
        })
    }

    /// Like [`Self::pending_mut`], but accepts only the message's current turn, as every report other than `complete`
    /// requires. Also ends the message's wait for the circuit breaker.
    pub(super) fn current_mut(&mut self, assigned: AssignmentRef) -> Result<&mut Slot, Refusal> {
        let rules = self.rules;
        let now = self.clock.cluster_time;
        let slot = self.pending_mut(assigned, |slot| {
            rules.is_current_turn(slot.turn, assigned.turn)
        })?;
        slot.end_wait(now);
        Ok(slot)
    }

    /// Applies a stage's output to a message, and moves the message to its next stage or makes it ready for release.
    /// The message is filtered instead if the stage chose none of the destinations that an operator had named.
    fn complete(
        &mut self,
        assigned: AssignmentRef,
        payload: Option<Bytes>,
        headers: Vec<Header>,
        destinations: &[DestinationNumber],
        key: Option<MessageKey>,
        in_chain: Option<ChainContext>,
    ) -> Result<(), Refusal> {
        let sequence = assigned.sequence;
        let rules = self.rules;
        let now = self.clock.wall_time;
        let id = self.interface.id;
        let end = self.interface.end_of_stages();
        let next = self
            .interface
            .slot(sequence)
            .map_or(end, |slot| self.interface.stage_after(slot, slot.stage));
        let configured = self.interface.destinations.len();
        let outages =
            (!self.interface.stages.is_empty()).then(|| self.interface.ended_outages(next));
        let terms = self.terms_of_key_and_headers(key.as_ref(), &headers);
        let completes =
            |slot: &Slot| rules.accepts_complete(slot.past.turn_entered(), assigned.turn);
        let slot = self.pending_mut(assigned, completes)?;
        check_destinations(destinations, configured)?;
        let header_totals = check_header_limits(slot, &headers)?;
        let mut chosen = destinations.iter().copied().collect::<DestinationSet>();
        if let Some(named) = slot.only_for()
            && !destinations.is_empty()
        {
            chosen = chosen.intersection(named);
            if chosen == DestinationSet::NONE {
                let turn = slot.turn;
                return self.filter(AssignmentRef { turn, ..assigned }, NONE_NAMED.to_owned());
            }
        }
        let (slot, block) = match &key {
            Some(key) => {
                let block = self.block_for_new_key(assigned, key)?;
                (self.pending_mut(assigned, completes)?, block)
            }
            None => (slot, Vec::new()),
        };
        let body = slot.body;
        let row = slot.stages_passed() + 1;
        record_output(
            slot,
            row,
            (!headers.is_empty()).then_some(header_totals),
            payload.as_ref(),
            (!destinations.is_empty()).then_some(chosen),
        );
        let entered = slot.last_progress();
        let ended = in_chain.map_or(now, |in_chain| in_chain.ended_at.max(entered));
        let took_ms = (slot.origin() == sequence).then(|| ended.0.saturating_sub(entered.0));
        slot.advance_stage(next, end, ended);
        let ready = slot.status == Status::Ready;
        if let Some(outages) = outages {
            slot.past.set_outages_before(outages);
        }
        if let Some(took_ms) = took_ms {
            let stage = self.interface.stage_name(assigned.stage);
            self.timings
                .change_stage(stage, |histogram| histogram.record(took_ms));
        }
        if let Some(key) = key {
            self.set_key_from_stage(sequence, key);
        }
        if let Some(payload) = payload {
            let payload = Row::Payload(PayloadRow { row, payload });
            self.put_payload(Key::Payload(id, body), payload, in_chain);
        }
        if !headers.is_empty() {
            self.put_headers(sequence, body, row, headers);
        }
        self.index_message(sequence, terms);
        self.settle_verdict(sequence);
        self.interface.touch_slot(sequence);
        if !block.is_empty() {
            self.reenter(block);
            self.release();
            return Ok(());
        }
        if ready {
            self.release();
        } else if in_chain.is_none() {
            self.emit_work(sequence);
        }
        Ok(())
    }

    /// Gives a message the key that a stage has chosen, and reindexes the message.
    fn set_key_from_stage(&mut self, sequence: Sequence, key: MessageKey) {
        self.note_key_of_stage(sequence, &key);
        let level = self.level;
        self.interface.change_and_reindex(sequence, |slot| {
            if level >= FeatureLevel::REPROCESSED_EDITS {
                slot.details_mut().rekey(Some(key));
            } else {
                slot.details_mut().key = Some(key);
            }
        });
    }

    /// Counts a failed attempt. The message is assigned again after a backoff, or fails on reaching `max_attempts`.
    ///
    /// A probe's `retry` counts too, because a worker that finds the outage still going on reports `unavailable`
    /// instead.
    fn retry(
        &mut self,
        assigned: AssignmentRef,
        reason: String,
        jitter: u16,
    ) -> Result<(), Refusal> {
        if self.excuse_in_stage(assigned, Setback::Retry, &reason, Some(jitter))? {
            return Ok(());
        }
        let now = self.clock.cluster_time;
        let config = Arc::clone(&self.interface.config);
        let sequence = assigned.sequence;
        let slot = self.current_mut(assigned)?;
        let Some(stage) = config.stage(slot.stage) else {
            self.mark_broken(IN_A_STAGE);
            return Ok(());
        };
        slot.turn = slot.turn.next();
        let attempts = u32::from(slot.attempts) + 1;
        slot.change_setbacks(|by| {
            by.attempts += 1;
            by.not_before = now.after_ms(stage.backoff_after(attempts, jitter));
        });
        self.record_event(
            sequence,
            EventKind::Retried,
            stage.name.clone(),
            reason.clone(),
        );
        self.reassign_or_fail(
            assigned,
            self.rules.is_exhausted(attempts, stage.max_attempts),
            FailCause::Attempts,
            reason,
        );
        Ok(())
    }

    /// Counts a lost assignment. The message is assigned again, or fails on reaching `max_losses`.
    ///
    /// The loss of a probe counts too. Otherwise a message that crashes every worker could keep its stage suspended
    /// forever.
    fn count_loss(
        &mut self,
        assigned: AssignmentRef,
        reason: String,
        timed_out: bool,
    ) -> Result<(), Refusal> {
        if self.weighs_evidence() && self.excuse_in_stage(assigned, Setback::Loss, &reason, None)? {
            return Ok(());
        }
        let config = Arc::clone(&self.interface.config);
        let sequence = assigned.sequence;
        let slot = self.current_mut(assigned)?;
        let Some(stage) = config.stage(slot.stage) else {
            self.mark_broken(IN_A_STAGE);
            return Ok(());
        };
        slot.turn = slot.turn.next();
        slot.change_setbacks(|by| by.losses += 1);
        let losses = u32::from(slot.losses);
        let kind = if timed_out {
            slot.details_mut().timeouts += 1;
            EventKind::TimedOut
        } else {
            EventKind::Lost
        };
        self.record_event(sequence, kind, stage.name.clone(), reason.clone());
        self.reassign_or_fail(
            assigned,
            self.rules.is_exhausted(losses, stage.max_losses),
            FailCause::Losses,
            reason,
        );
        Ok(())
    }

    /// Ends the current assignment and lets the message be assigned again, without counting an attempt or a loss. The
    /// reason is still written to the message's history.
    pub(super) fn reassign_without_counting(
        &mut self,
        assigned: AssignmentRef,
        kind: EventKind,
        reason: String,
    ) -> Result<(), Refusal> {
        let slot = self.current_mut(assigned)?;
        slot.turn = slot.turn.next();
        let sequence = assigned.sequence;
        let stage = self.stage_name(assigned.stage);
        self.record_event(sequence, kind, stage, reason);
        self.interface.touch_slot(sequence);
        self.emit_work(sequence);
        Ok(())
    }

    fn reassign_or_fail(
        &mut self,
        assigned: AssignmentRef,
        exhausted: bool,
        cause: FailCause,
        reason: String,
    ) {
        let sequence = assigned.sequence;
        if exhausted {
            self.count_failure_in_stage(assigned, cause, &reason);
            self.fail_message(sequence, MessageFailure { cause, reason })
        } else {
            self.interface.touch_slot(sequence);
            self.emit_work(sequence);
        }
    }

    fn reject(&mut self, assigned: AssignmentRef, reason: String) -> Result<(), Refusal> {
        let is_final = self.is_final_in_stage(assigned);
        let is_believed = is_final || self.weighs_evidence();
        if !is_believed && self.excuse_in_stage(assigned, Setback::Rejection, &reason, None)? {
            return Ok(());
        }
        let sequence = assigned.sequence;
        let slot = self.current_mut(assigned)?;
        slot.turn = slot.turn.next();
        slot.change_setbacks(|by| by.attempts += 1);
        let stage = slot.stage;
        self.record_event(
            sequence,
            EventKind::Rejected,
            self.stage_name(stage),
            reason.clone(),
        );
        if is_final {
            self.reject_finally_in_stage(assigned, &reason);
            return Ok(());
        }
        self.count_failure_in_stage(assigned, FailCause::Rejected, &reason);
        self.fail_message(
            sequence,
            MessageFailure {
                cause: FailCause::Rejected,
                reason,
            },
        );
        Ok(())
    }

    fn filter(&mut self, assigned: AssignmentRef, reason: String) -> Result<(), Refusal> {
        let sequence = assigned.sequence;
        let slot = self.current_mut(assigned)?;
        slot.turn = slot.turn.next();
        slot.status = Status::Filtered;
        let stage = slot.stage;
        self.record_event(
            sequence,
            EventKind::Filtered,
            self.stage_name(stage),
            reason,
        );
        self.interface.touch_slot(sequence);
        self.release();
        Ok(())
    }
}

/// Refuses a stage's choice of destinations if it includes a number beyond the `configured` destinations.
fn check_destinations(
    destinations: &[DestinationNumber],
    configured: usize,
) -> Result<(), Refusal> {
    let mut numbers = destinations.iter();
    if let Some(unknown) = numbers.find(|number| usize::from(number.0) >= configured) {
        return Err(Refusal::UnknownDestination(unknown.0));
    }
    Ok(())
}

/// Returns the count and the size in bytes of a message's headers once `headers` are added. Refuses the headers if
/// either total exceeds its limit.
fn check_header_limits(slot: &Slot, headers: &[Header]) -> Result<(usize, usize), Refusal> {
    let count = usize::from(slot.header_count) + headers.len();
    let bytes = usize::from(slot.header_bytes) + header_bytes(headers);
    if count > HEADERS_MAX || bytes > HEADER_BYTES_MAX {
        return Err(Refusal::HeadersFull { count, bytes });
    }
    Ok((count, bytes))
}

/// Records a stage's output, which is stored in `row`, in the message's slot. Each `None` leaves that part of the slot
/// unchanged. `header_totals` must come from [`check_header_limits`].
fn record_output(
    slot: &mut Slot,
    row: u8,
    header_totals: Option<(usize, usize)>,
    payload: Option<&Bytes>,
    destinations: Option<DestinationSet>,
) {
    if let Some((count, bytes)) = header_totals {
        slot.header_count = u8::try_from(count).expect("checked against the limit");
        slot.header_bytes = u16::try_from(bytes).expect("checked against the limit");
        slot.header_rows |= 1 << row;
    }
    if let Some(payload) = payload {
        slot.payload_bytes =
            u32::try_from(payload.len()).expect("a payload is within its limit when proposed");
    }
    if let Some(destinations) = destinations {
        slot.destinations = destinations;
    }
}
