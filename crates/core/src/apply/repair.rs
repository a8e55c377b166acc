//! `RepairMessages`: executes what the leader's planner has decided.
//!
//! A waiting copy is withdrawn only together with the append of its replacement. A repair that needs several commands
//! stops releases and deliveries until its last one, so that no receiver sees half of it and the plan stays valid. If
//! anything else has changed the messages, the command is refused as a whole and the leader plans again.

use super::{CommandContext, InterfaceContext};
use crate::command::{RepairChange, RepairCopy, RepairMessages, RepairPart};
use crate::ids::{
    DeadLetterKey, DestinationNumber, DestinationSet, MessageId, MessageKey, Sequence,
};
use crate::interface::{
    Attempts, Decider, Details, REPAIR_HOLD_REASON, RepairProgress, Repairs, ReplyKind, Saved,
    Settlement, SlotHistory, Status, UnfinishedRepair, WaitingPlace,
};
use crate::level::FeatureLevel;
use crate::limits::{EDITS_MAX, REPAIR_ARRIVALS_MAX, REPAIRS_REMEMBERED};
use crate::mutation::{EventKind, EventRow, Key, Row};
use crate::reply::{Refusal, Reply};
use std::collections::BTreeSet;
use std::sync::Arc;

impl CommandContext<'_> {
    /// Below feature level 6, nothing has recorded whether stages set keys.
    pub(super) fn note_unknown_keys(&mut self) {
        let waiting = self
            .state
            .interfaces()
            .filter(|it| !it.config.stages.is_empty() && it.finished_through() < it.last_sequence);
        for id in BTreeSet::from_iter(waiting.map(|it| it.id)) {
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
        self.check_level(FeatureLevel::V6, "a repair with an id")?;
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
        if matches!(command.part, RepairPart::Begin(_)) {
            context.add_operator_holds(None, REPAIR_HOLD_REASON)?;
        }
        let began_after = context.interface.last_sequence;
        context.as_one_block(|context| {
            let mut counted = Sequence::ZERO;
            for ((origin, change), message_id) in changes.into_iter().zip(ids) {
                progress.through_origin = origin;
                for at in change
                    .withdrawn()
                    .filter(|at| command.possibly_sent.contains(at))
                {
                    context.note_possibly_sent(at);
                }
                match change {
                    RepairChange::Move(at) => context.move_to_tail(at, message_id),
                    RepairChange::Append(copy) => {
                        if !copy.is_repeat {
                            progress.messages +=
                                u64::from(std::mem::replace(&mut counted, origin) != origin);
                            let next = context.interface.last_sequence.next();
                            for number in copy.destinations.numbers() {
                                progress.destinations.entry(number).or_insert((next, 0)).1 += 1;
                            }
                        }
                        let rejected = copy.rejected.iter().filter(|it| **it != origin);
                        context
                            .interface
                            .rare
                            .repairs
                            .rejected_copies
                            .extend(rejected.map(|it| (origin, *it)));
                        context.append_replacement(copy, message_id);
                    }
                }
            }
            context.record_repair(&command.part, progress.clone(), began_after);
        });
        if let Some(number) = command.mends
            && context.interface.repairs.unfinished.is_none()
        {
            context.note_resent(number);
        }
        context.head_changed();
        Ok(Reply::Repaired {
            progress: Box::new(progress),
            derived_ids: context.interface.redrives,
        })
    }
}

impl InterfaceContext<'_> {
    /// Checks that the command is the next part of its repair and still valid. Returns what the earlier parts did.
    fn check_repair(&self, command: &RepairMessages) -> Result<RepairProgress, Refusal> {
        let interface = &*self.interface;
        let is_first = matches!(command.part, RepairPart::Whole | RepairPart::Begin(_));
        let progress = match &interface.repairs.unfinished {
            Some(other) if other.progress.id != command.id => {
                return Err(Refusal::RepairUnfinished);
            }
            Some(own) if !is_first => own.progress.clone(),
            None if is_first && interface.repairs.finished(&command.id).is_none() => {
                // The backlog of a receiver that is behind cannot drain without its repair.
                if command.mends.is_none() {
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
        if let Some(number) = command.mends
            && self.known_destination(number)?.missing().is_none()
        {
            return Err(Refusal::RepairOutdated);
        }
        let is_current = match command.part {
            RepairPart::Whole => command.basis == interface.repair_basis(),
            RepairPart::Begin(_) => command.changes.is_empty(),
            RepairPart::Middle | RepairPart::End { .. } => {
                command.basis.derived_ids == interface.redrives
            }
        };
        let is_valid = is_current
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
            // Stages go on during a repair.
            None => interface
                .slot(at.sequence)
                .is_some_and(|slot| slot.status == Status::Filtered),
        };
        match change {
            RepairChange::Move(at) => waits(*at, None),
            RepairChange::Append(copy) => {
                copy.source.body.origin() == origin
                    && interface.has_body(copy.source.body)
                    && interface.has_history(copy.source.sequence)
                    && copy.destinations != DestinationSet::NONE
                    && copy.destinations.intersection(interface.all_destinations())
                        == copy.destinations
                    && (copy.edit.is_none() || interface.edit_count(origin) < EDITS_MAX)
                    && copy
                        .replaces
                        .iter()
                        .all(|(at, edits)| waits(*at, Some(*edits)))
            }
        }
    }

    /// Moves for all messages that producers have sent after a sequence, whatever their keys.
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
            RepairChange::Move(at) => self.origin_and_id(*at).ok_or(Refusal::RepairOutdated)?.1,
        };
        self.derived_id(old)
    }

    /// Records that a delivery may have arrived, on it and on the copy that is about to take its place.
    fn note_possibly_sent(&mut self, at: DeadLetterKey) {
        let is_released = self
            .interface
            .waiting_copy(at)
            .is_some_and(|it| it.place == WaitingPlace::Released);
        let Some(number) = at.destination.filter(|_| is_released) else {
            return;
        };
        let now = self.clock.wall_time;
        let destination = self.destination(number);
        // The attempts at the head are recorded when it is withdrawn.
        if at.sequence != destination.checkpoint.next() || destination.head_attempts().sent == 0 {
            let attempts = Attempts {
                sent: 1,
                reply: ReplyKind::None,
            };
            self.settle(
                at.sequence,
                Settlement {
                    destination: number,
                    by: Decider::Operator,
                    attempts,
                    at: now,
                },
            );
        }
        let place = self.interface.destination_name(number).to_owned();
        let reason = format!(
            "it may have arrived as sequence {}, which a repair withdrew",
            at.sequence
        );
        let row = EventRow {
            copy: at.sequence,
            ..EventRow::new(EventKind::DeliveryUnavailable, now, place, reason)
        };
        self.put_event(self.interface.last_sequence.next(), row);
    }

    fn append_replacement(&mut self, copy: RepairCopy, message_id: MessageId) {
        let mut destinations = copy.destinations;
        for (at, _) in &copy.replaces {
            destinations = destinations.union(self.destinations_awaiting(*at));
        }
        let next = self.interface.last_sequence.next();
        let kind = if copy.edit.as_ref().is_some_and(|it| it.is_original) {
            EventKind::Reprocessed
        } else {
            EventKind::Resent
        };
        // First, because the copy keeps the bodies of a dead letter that it replaces.
        if self
            .append_copy(&copy.source, copy.edit, destinations, message_id)
            .is_err()
        {
            return;
        }
        for (at, _) in copy.replaces {
            let Some(waiting) = self.interface.waiting_copy(at) else {
                continue;
            };
            if at.sequence != copy.source.sequence {
                self.copied(at.sequence, kind, String::new(), next);
            }
            let held_key = self.key_held_with(at);
            match at
                .destination
                .filter(|_| waiting.place == WaitingPlace::Released)
            {
                Some(number) => {
                    self.withdraw_delivery(number, at.sequence, |details| &mut details.parked_for)
                }
                None => {
                    self.leave(at.sequence);
                    self.remove_dead_letter(at);
                }
            }
            if let Some(key) = held_key {
                self.end_empty_hold(at.destination, key);
            }
        }
    }

    /// The destinations that a waiting copy can reach.
    fn destinations_awaiting(&mut self, at: DeadLetterKey) -> DestinationSet {
        let end = self.interface.end_of_stages();
        let awaiting = if let Some(number) = at.destination {
            DestinationSet::of(number)
        } else if let Some(slot) = self.interface.slot(at.sequence) {
            Details::reachable(
                slot.details.as_deref(),
                slot.destinations,
                slot.stage == end,
            )
        } else {
            self.dead_letter(at).map_or(DestinationSet::NONE, |it| {
                Details::reachable(it.details.as_deref(), it.destinations, it.stage == end)
            })
        };
        awaiting.intersection(self.interface.all_destinations())
    }

    /// The key whose hold a dead letter belongs to.
    fn key_held_with(&mut self, at: DeadLetterKey) -> Option<MessageKey> {
        let dead_letter = self.dead_letter(at).ok()?;
        self.interface.held_key_of(at, &dead_letter).cloned()
    }

    /// A dead letter stays, and so does a message that is parked behind one: they will come later anyway.
    fn move_to_tail(&mut self, at: DeadLetterKey, message_id: MessageId) {
        match (
            self.interface.waiting_copy(at).map(|it| it.place),
            at.destination,
        ) {
            (Some(WaitingPlace::Released), Some(number)) => {
                self.move_delivery(number, at.sequence, message_id)
            }
            (Some(WaitingPlace::Unreleased), _) => {
                self.leave(at.sequence);
                self.append_again(at, message_id);
            }
            (Some(WaitingPlace::Parked), scope) => {
                let Some(key) = self.key_held_with(at) else {
                    return;
                };
                let failed = DeadLetterKey {
                    sequence: self.interface.holds(scope)[&key].failed,
                    ..at
                };
                if self.interface.dead_letters.get(failed).is_none() {
                    self.append_again(at, message_id);
                    self.end_empty_hold(scope, key);
                }
            }
            _ => {}
        }
    }

    /// Moves a released message to the tail for one destination, with an edit that was made for that one.
    fn move_delivery(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        message_id: MessageId,
    ) {
        let Some(mut slot) = self.interface.slot(sequence).cloned() else {
            return;
        };
        let destination = self.destination(number);
        if let Some(edited) = destination
            .edited
            .filter(|_| destination.checkpoint.next() == sequence)
        {
            slot.set_contents(edited);
        }
        let only = DestinationSet::of(number);
        let details = slot.details.take().unwrap_or_default();
        *slot.details_mut() = Details {
            key: details.key,
            resend_of: details.resend_of,
            stage_list: details.stage_list,
            only_for: details.only_for.intersection(only),
            ..Details::default()
        };
        slot.message_id = message_id;
        slot.destinations = only;
        slot.past = SlotHistory::default();
        slot.session = None;
        slot.saved = Saved::Never;
        let place = self.interface.destination_name(number).to_owned();
        self.copied(
            sequence,
            EventKind::Redriven,
            place,
            self.interface.last_sequence.next(),
        );
        self.append(slot);
        self.withdraw_delivery(number, sequence, |details| &mut details.parked_for);
    }

    fn record_repair(
        &mut self,
        part: &RepairPart,
        progress: RepairProgress,
        began_after: Sequence,
    ) {
        if matches!(part, RepairPart::End { .. }) {
            self.end_operator_holds(None, Some(REPAIR_HOLD_REASON));
        }
        let late = self
            .interface
            .destinations
            .iter()
            .flat_map(|it| &it.extension.replies.late);
        let open = BTreeSet::from_iter(late.map(|(sequence, _)| *sequence));
        self.interface
            .rare
            .repairs
            .rejected_copies
            .retain(|(_, sequence)| open.contains(sequence));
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
    }

    /// Notes that a stage gives a message this key.
    pub(super) fn note_key_of_stage(&mut self, sequence: Sequence, key: &MessageKey) {
        if self.level >= FeatureLevel::V6
            && !self.interface.repairs.stages_set_keys
            && self
                .interface
                .slot(sequence)
                .is_some_and(|slot| slot.key() != Some(key))
        {
            self.change_repairs(|repairs| repairs.stages_set_keys = true);
        }
    }

    /// Notes that all late rejections of a destination are about to be dismissed.
    pub(super) fn note_dismissal_of_all(&mut self, number: DestinationNumber) {
        if self.level >= FeatureLevel::V6
            && self.destination(number).extension.replies.late_unlisted > 0
        {
            let name = self.interface.destination_name(number).to_owned();
            let now = self.clock.wall_time;
            let config = Arc::clone(&self.interface.config);
            self.change_repairs(|repairs| {
                repairs
                    .all_dismissed_at
                    .retain(|it, _| config.destination_number(it).is_some());
                repairs.all_dismissed_at.insert(name, now);
            });
        }
    }

    fn change_repairs(&mut self, change: impl FnOnce(&mut Repairs)) {
        change(&mut self.interface.rare.repairs);
        let row = Row::Repairs(Box::new(self.interface.repairs.clone()));
        self.put(Key::Repairs(self.interface.id), row);
    }
}
