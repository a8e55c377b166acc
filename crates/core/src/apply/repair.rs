//! `RepairMessages`: executes the changes that the leader has planned for a repair.
//!
//! An undelivered version of a message is withdrawn only in the step that appends its replacement. A repair that needs
//! several commands stops releases and deliveries until the last command, so that no receiver sees half of the repair
//! and the plan stays valid. If anything else has changed the messages, the whole command is refused and the leader
//! plans again.

use super::repair_repeats::{AppendKind, RedrivesByKey};
use super::{CommandContext, InterfaceContext};
use crate::command::{RepairChange, RepairMessages, RepairPart, RepairRedrive};
use crate::ids::{
    DeadLetterKey, DestinationNumber, DestinationSet, MessageId, MessageKey, Sequence,
};
use crate::interface::{REPAIR_HOLD_REASON, RepairProgress, Repairs, Status, UnfinishedRepair};
use crate::invariants::DEAD_LETTERS_ARE_COUNTED;
use crate::level::FeatureLevel;
use crate::limits::{EDITS_MAX, REPAIR_ARRIVALS_MAX, REPAIRS_REMEMBERED};
use crate::mutation::{Key, Row};
use crate::reply::{Refusal, Reply};
use std::collections::BTreeSet;
use std::sync::Arc;

impl CommandContext<'_> {
    /// Marks the unfinished messages of every interface with stages as possibly having keys that a stage set. Runs when
    /// the cluster reaches feature level 6, because lower levels did not record whether stages set keys.
    pub(super) fn note_unknown_keys(&mut self) {
        let waiting = self.state.interfaces().filter(|interface| {
            !interface.config.stages.is_empty()
                && interface.finished_through() < interface.last_sequence
        });
        for id in waiting
            .map(|interface| interface.id)
            .collect::<BTreeSet<_>>()
        {
            if let Ok(mut context) = self.any_interface(id) {
                let last = context.interface.last_sequence;
                context.change_repairs(|repairs| repairs.keys_unknown_through = last);
            }
        }
    }

    pub(super) fn repair_messages(
        &mut self,
        command: &mut RepairMessages,
    ) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::REPAIRS, "a repair with an id")?;
        let mut context = self.interface(command.interface)?;
        let mut progress = context.check_repair(command)?;
        let mut changes = std::mem::take(&mut command.changes);
        if command.part
            == (RepairPart::End {
                moves_arrivals: true,
            })
        {
            changes.extend(context.moves_of_arrivals(command.basis.last_sequence)?);
        }
        let ids = changes.iter().map(|(_, change)| context.id_for(change));
        let ids = ids.collect::<Result<Vec<_>, _>>()?;
        if context.level >= FeatureLevel::CHECKED_REPAIRS {
            context.take_over_holds();
        } else if matches!(command.part, RepairPart::Begin(_)) {
            context.add_operator_holds(None, REPAIR_HOLD_REASON)?;
        }
        let began_after = context.interface.last_sequence;
        context.as_one_block(|context| {
            let mut counted = Sequence::ZERO;
            let mut runs_stages = false;
            // Below feature level 10, link repeats (delivered messages that are sent again) to the redrives that they
            // follow, but only in the first batch of changes. A later command does not know the earlier redrives.
            let is_first =
                context.level >= FeatureLevel::CONDITIONAL_REPEATS && progress.messages == 0;
            let mut redrives = RedrivesByKey::default();
            for ((origin, change), message_id) in changes.into_iter().zip(ids) {
                progress.through_origin = origin;
                let selected = context.place_of_selected(&change);
                let appended = AppendKind::of(&change);
                if context
                    .execute_change(command, origin, change, message_id)
                    .is_err()
                {
                    // `check_repair` has verified that every change is possible, so an error means a broken invariant.
                    // The earlier changes cannot be rolled back, so the interface is quarantined.
                    return context.mark_broken(DEAD_LETTERS_ARE_COUNTED);
                }
                if context.level >= FeatureLevel::ROUTED_REPEATS {
                    context.mark_repeat(appended);
                } else if is_first {
                    context.link_repeat(appended, &mut redrives);
                }
                let Some((sequence, destinations)) = selected else {
                    continue;
                };
                if std::mem::replace(&mut counted, origin) != origin {
                    progress.messages += 1;
                }
                for number in destinations.numbers() {
                    progress
                        .destinations
                        .entry(number)
                        .or_insert((sequence, 0))
                        .1 += 1;
                }
                let appended = context.interface.slot(context.interface.last_sequence);
                runs_stages |= sequence > began_after
                    && appended.is_some_and(|slot| slot.status == Status::Pending);
            }
            if runs_stages && context.level >= FeatureLevel::CHECKED_REPAIRS {
                context.request_repair_check(began_after.next(), context.interface.last_sequence);
            }
            context.record_repair(&command.part, progress.clone(), began_after);
        });
        if let Some(number) = command.gap_destination
            && context.interface.repairs.unfinished.is_none()
        {
            context.mark_gap_resent(number);
        }
        context.head_changed();
        Ok(Reply::Repaired {
            progress: Box::new(progress),
            derived_ids: context.interface.derived_ids,
        })
    }
}

impl InterfaceContext<'_> {
    /// Returns the sequence and the destinations that a message selected by the operator will have after `change`.
    /// Returns `None` for moves and repeats, which only keep later messages in order.
    fn place_of_selected(&mut self, change: &RepairChange) -> Option<(Sequence, DestinationSet)> {
        let next = self.interface.last_sequence.next();
        match change {
            RepairChange::Move(_) => None,
            RepairChange::Append(copy) => (!copy.is_repeat).then_some((next, copy.destinations)),
            RepairChange::Redrive(redrive) => {
                let sequence = if redrive.in_place {
                    redrive.at.sequence
                } else {
                    next
                };
                Some((sequence, self.destinations_awaiting(redrive.at)))
            }
        }
    }

    fn execute_change(
        &mut self,
        command: &RepairMessages,
        origin: Sequence,
        change: RepairChange,
        message_id: MessageId,
    ) -> Result<(), Refusal> {
        for at in change
            .withdrawn()
            .filter(|at| command.possibly_sent.contains(at))
        {
            self.note_possibly_sent(at);
        }
        match change {
            RepairChange::Move(at) => {
                if self.rules.moves_behind_repair() {
                    self.move_to_tail(at, message_id);
                }
                Ok(())
            }
            RepairChange::Redrive(redrive) => {
                self.redrive_planned(redrive, command.key.clone(), message_id)
            }
            RepairChange::Append(copy) => {
                let rejected = copy.rejected.iter().filter(|sequence| **sequence != origin);
                self.interface
                    .extras
                    .repairs
                    .rejected_copies
                    .extend(rejected.map(|sequence| (origin, *sequence)));
                self.append_replacement(copy, command.key.clone(), message_id)
            }
        }
    }

    /// Refuses the repair `id` if it was abandoned, or if a different repair is stored or unfinished on this interface.
    pub(super) fn check_repair_id(&self, id: &str) -> Result<(), Refusal> {
        let repairs = &self.interface.repairs;
        if repairs.open.abandoned.as_deref() == Some(id) {
            return Err(Refusal::RepairAbandoned);
        }
        if repairs.current().is_some_and(|(current, _)| current != id) {
            return Err(Refusal::RepairUnfinished);
        }
        Ok(())
    }

    /// Checks that the command is the next part of its repair and that the plan is still valid. Returns the progress
    /// made by the earlier parts.
    fn check_repair(&self, command: &RepairMessages) -> Result<RepairProgress, Refusal> {
        let interface = &*self.interface;
        let is_first = matches!(command.part, RepairPart::Whole | RepairPart::Begin(_));
        self.check_repair_id(&command.id)?;
        let progress = match &interface.repairs.unfinished {
            Some(own) if !is_first => own.progress.clone(),
            None if is_first && interface.repairs.finished(&command.id).is_none() => {
                // A repair may exceed the backlog limit if it resends the messages lost by a receiver, or redrives a
                // destination's dead letter. The destination may be stopped until that repair is done, at its gap or
                // at the limit on parked messages, so a full backlog would never drain to make room.
                let frees_destination = self.level >= FeatureLevel::ROUTED_REPEATS
                    && command.changes.iter().any(|(_, change)| {
                        matches!(change, RepairChange::Redrive(redrive) if redrive.at.destination.is_some())
                    });
                if command.gap_destination.is_none() && !frees_destination {
                    self.check_capacity(command.changes.len())?;
                }
                RepairProgress {
                    id: command.id.clone(),
                    preview: command.preview.clone(),
                    ..RepairProgress::default()
                }
            }
            _ => return Err(Refusal::RepairOutdated),
        };
        if is_first || !command.changes.is_empty() {
            interface.check_takes_messages()?;
        }
        if let Some(number) = command.gap_destination
            && self.known_destination(number)?.missing().is_none()
        {
            return Err(Refusal::RepairOutdated);
        }
        // A single-command repair is planned while the interface is running, so any ingest, release or copy since then
        // makes the plan stale. After `Begin`, releases are stopped and `End` handles new ingests, so only a new copy
        // makes the plan stale.
        let is_current = match command.part {
            RepairPart::Whole => command.basis == interface.repair_basis(),
            RepairPart::Begin(_) => command.changes.is_empty(),
            RepairPart::Middle | RepairPart::End { .. } => {
                command.basis.derived_ids == interface.derived_ids
            }
        };
        let do_edits_fit = command
            .changes
            .chunk_by(|a, b| a.0 == b.0)
            .all(|of_origin| {
                let edits = of_origin
                    .iter()
                    .filter_map(|(_, change)| change.edit())
                    .count();
                usize::from(interface.edit_count(of_origin[0].0)) + edits <= usize::from(EDITS_MAX)
            });
        let is_valid = is_current
            && do_edits_fit
            && command.changes.is_sorted_by_key(|(origin, _)| *origin)
            && command.changes.iter().all(|(origin, change)| {
                *origin > progress.through_origin && self.is_possible(*origin, change)
            });
        is_valid.then_some(progress).ok_or(Refusal::RepairOutdated)
    }

    fn is_possible(&self, origin: Sequence, change: &RepairChange) -> bool {
        let interface = &*self.interface;
        let waits = |at: DeadLetterKey, edits: Option<u16>| match interface.waiting_copy(at) {
            Some(copy) => {
                copy.body.origin() == origin && edits.is_none_or(|edits| edits == copy.body.edits())
            }
            // Stages keep running during a repair, so a stage may have filtered the message since the plan was made.
            // That leaves nothing to withdraw, and does not invalidate the plan.
            None => interface
                .slot(at.sequence)
                .is_some_and(|slot| slot.status == Status::Filtered),
        };
        match change {
            RepairChange::Move(at) => waits(*at, None),
            RepairChange::Redrive(redrive) => {
                let at = redrive.at;
                interface
                    .dead_letters
                    .get(at)
                    .is_some_and(|dead_letter| !dead_letter.parked)
                    && interface.dead_letters.redriven_as(at).is_none()
                    && waits(at, Some(redrive.edits))
                    && (!redrive.in_place || at.is_in_place(interface.watermark))
            }
            RepairChange::Append(copy) => {
                copy.source.body.origin() == origin
                    && interface.has_body(copy.source.body)
                    && interface.has_history(copy.source.sequence)
                    && copy.destinations != DestinationSet::NONE
                    && copy.destinations.intersection(interface.all_destinations())
                        == copy.destinations
                    && copy
                        .replaces
                        .iter()
                        .all(|(at, edits)| waits(*at, Some(*edits)))
            }
        }
    }

    /// Returns a `Move` change for each message that a producer has sent after the sequence `after`, regardless of key.
    /// The planner has not seen these messages, and planning again for each arrival might never end.
    ///
    /// For example, the plan saw sequences up to 20, a `Middle` command appended copy 21, and a producer sent 22. If
    /// `End` appends copy 23, then 22 moves to 24. Sequence 21 stays, because it is a copy.
    fn moves_of_arrivals(&self, after: Sequence) -> Result<Vec<(Sequence, RepairChange)>, Refusal> {
        if self.interface.last_sequence.0.saturating_sub(after.0) > REPAIR_ARRIVALS_MAX {
            return Err(Refusal::RepairOutdated);
        }
        let arrivals = self
            .interface
            .slots_after(after)
            .filter(|(sequence, slot)| slot.origin() == *sequence);
        Ok(arrivals
            .map(|(sequence, _)| (sequence, RepairChange::Move(DeadLetterKey::of(sequence))))
            .collect())
    }

    fn id_for(&mut self, change: &RepairChange) -> Result<MessageId, Refusal> {
        let old = match change {
            RepairChange::Append(copy) => copy.source.message_id,
            RepairChange::Move(at) | RepairChange::Redrive(RepairRedrive { at, .. }) => {
                self.origin_and_id(*at).ok_or(Refusal::RepairOutdated)?.1
            }
        };
        self.derived_id(old)
    }

    fn record_repair(
        &mut self,
        part: &RepairPart,
        progress: RepairProgress,
        began_after: Sequence,
    ) {
        if self.level < FeatureLevel::CHECKED_REPAIRS && matches!(part, RepairPart::End { .. }) {
            self.end_operator_holds(None, Some(REPAIR_HOLD_REASON));
        }
        let late = self
            .interface
            .destinations
            .iter()
            .flat_map(|destination| &destination.extension.replies.late);
        let open: BTreeSet<_> = late.map(|(sequence, _)| *sequence).collect();
        self.interface
            .extras
            .repairs
            .rejected_copies
            .retain(|(_, sequence)| open.contains(sequence));
        self.interface.extras.repairs.open.stored = None;
        self.change_repairs(|repairs| match (part, &mut repairs.unfinished) {
            (RepairPart::Begin(request), unfinished) => {
                *unfinished = Some(Box::new(UnfinishedRepair {
                    progress,
                    began_after,
                    request: request.to_vec(),
                }));
            }
            (RepairPart::Middle, Some(unfinished)) => unfinished.progress = progress,
            (_, unfinished) => {
                *unfinished = None;
                repairs
                    .finished
                    .extend((progress.messages > 0).then_some(progress));
                repairs
                    .finished
                    .drain(..repairs.finished.len().saturating_sub(REPAIRS_REMEMBERED));
            }
        });
        if self.level >= FeatureLevel::CHECKED_REPAIRS {
            self.update_repair_holds();
        }
    }

    /// Sets `stages_set_keys` the first time that a stage changes a message's key. From then on the planner assumes
    /// that any message in a stage may still get another key.
    pub(super) fn note_key_of_stage(&mut self, sequence: Sequence, key: &MessageKey) {
        if self.level >= FeatureLevel::REPAIRS
            && !self.interface.repairs.stages_set_keys
            && self
                .interface
                .slot(sequence)
                .is_some_and(|slot| slot.key() != Some(key))
        {
            self.change_repairs(|repairs| repairs.stages_set_keys = true);
        }
    }

    /// Records the time at which an operator dismisses all late rejections of a destination, if there are more than the
    /// destination's list can hold. The unlisted ones get no dismissal event in their histories, so the repair planner
    /// compares their times with this time instead.
    pub(super) fn note_dismissal_of_all(&mut self, number: DestinationNumber) {
        if self.level >= FeatureLevel::REPAIRS
            && self.destination(number).extension.replies.late_unlisted > 0
        {
            let name = self.interface.destination_name(number).to_owned();
            let now = self.clock.wall_time;
            let config = Arc::clone(&self.interface.config);
            self.change_repairs(|repairs| {
                repairs
                    .all_dismissed_at
                    .retain(|name, _| config.destination_number(name).is_some());
                repairs.all_dismissed_at.insert(name, now);
            });
        }
    }

    pub(super) fn change_repairs(&mut self, change: impl FnOnce(&mut Repairs)) {
        change(&mut self.interface.extras.repairs);
        self.save_repairs();
    }

    pub(super) fn save_repairs(&mut self) {
        let row = Row::Repairs(Box::new(self.interface.repairs.clone()));
        self.put(Key::Repairs(self.interface.id), row);
    }
}
