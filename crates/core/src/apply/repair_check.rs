//! `ManageRepair`, the check of a repair's result, and the holds that wait for it. All of it is of feature level 7.
//!
//! A preview cannot know what the stages will do, or that an operator will cancel a copy. Both open a check, which the
//! leader answers with a verdict. For example, a repair appends an order as 8 and its cancellation as 9 while an operator
//! holds `lis`. The repair adds a hold of its own there. If a stage filters 9, the verdict has a difference at `lis`, and
//! that hold stays after the operator's has ended, until another repair removes the difference or it is accepted.

use super::{CommandContext, InterfaceContext};
use crate::command::{ManageRepair, RepairStep};
use crate::ids::{DeadLetterKey, DestinationNumber, InterfaceId, Sequence};
use crate::interface::{
    OperatorHold, REPAIR_HOLD_REASON, RepairCheck, RepairHold, RepairVerdict, StoredRepair,
};
use crate::level::FeatureLevel;
use crate::limits::REPAIR_RUNS_MAX;
use crate::mutation::{EventKind, EventRow};
use crate::reply::{Refusal, Reply};
use std::collections::BTreeSet;

impl CommandContext<'_> {
    /// Replaces the operator holds that unfinished repairs have set at feature level 6.
    pub(super) fn convert_repair_holds(&mut self) {
        let unfinished: BTreeSet<InterfaceId> = self
            .state
            .interfaces()
            .filter(|interface| interface.repairs.unfinished.is_some())
            .map(|interface| interface.id)
            .collect();
        for id in unfinished {
            if let Ok(mut context) = self.any_interface(id) {
                context.end_operator_holds(None, Some(REPAIR_HOLD_REASON));
                context.update_repair_holds();
            }
        }
    }

    /// Writes the checks that the entry has made due, and tells the leader.
    pub(super) fn save_outdated_checks(&mut self) {
        while let Some(id) = self.outdated_checks.pop_first() {
            if let Ok(mut context) = self.any_interface(id) {
                context.save_repairs();
                context.head_changed();
            }
        }
    }

    pub(super) fn manage_repair(&mut self, command: &ManageRepair) -> Result<Reply, Refusal> {
        self.check_level(
            FeatureLevel::V7,
            "storing, abandoning or accepting a repair",
        )?;
        let mut context = self.interface(command.interface)?;
        let changed = match &command.step {
            RepairStep::Store { id, request } => context.store_repair(id, request)?,
            RepairStep::Postpone(id) => context.postpone_repair(id)?,
            RepairStep::Abandon(id) => context.abandon_repair(id),
            RepairStep::Checked(revision, verdict) => context.record_verdict(*revision, verdict),
            RepairStep::Accept(revision) => context.accept_differences(*revision)?,
        };
        context.update_repair_holds();
        context.release();
        context.head_changed();
        Ok(Reply::Changed { changed })
    }
}

impl InterfaceContext<'_> {
    fn store_repair(&mut self, id: &str, request: &[u8]) -> Result<bool, Refusal> {
        self.check_repair_id(id)?;
        let repairs = &self.interface.repairs;
        if repairs.unfinished.is_some() || repairs.finished(id).is_some() {
            return Ok(false);
        }
        let is_new = repairs.open.stored.is_none();
        let stored = StoredRepair {
            id: id.to_owned(),
            since: self.clock.wall_time,
            request: request.to_vec(),
        };
        self.change_repairs(|repairs| repairs.open.stored = Some(Box::new(stored)));
        self.take_over_holds();
        Ok(is_new)
    }

    /// Ending the repair and storing it again would take two entries. Between them the status would not show it, and
    /// the holds that it has taken over from an operator would end.
    fn postpone_repair(&mut self, id: &str) -> Result<bool, Refusal> {
        self.check_repair_id(id)?;
        let unfinished = &mut self.interface.rare.repairs.unfinished;
        match unfinished.take_if(|repair| repair.progress.through_origin == Sequence::ZERO) {
            Some(repair) => self.store_repair(id, &repair.request),
            None => Ok(false),
        }
    }

    /// Half a repair may end with an order whose cancellation it had not reached, so all destinations stay held.
    fn abandon_repair(&mut self, id: &str) -> bool {
        if self
            .interface
            .repairs
            .current()
            .is_none_or(|(current, _)| current != id)
        {
            return false;
        }
        if let Some(unfinished) = self.interface.rare.repairs.unfinished.take()
            && unfinished.progress.through_origin > Sequence::ZERO
        {
            self.interface.rare.repairs.open.abandoned = Some(id.to_owned());
            self.outdate_check(Sequence::ZERO).abandoned_after =
                Some(unfinished.progress.through_origin);
            for number in self.interface.all_destinations().numbers() {
                self.hold_for_repair(number, true);
            }
        }
        self.change_repairs(|repairs| repairs.open.stored = None);
        true
    }

    fn record_verdict(&mut self, revision: u64, verdict: &RepairVerdict) -> bool {
        if self
            .interface
            .repairs
            .open
            .check
            .as_ref()
            .is_none_or(|check| check.revision != revision || check.is_current)
        {
            return false;
        }
        self.change_repairs(|repairs| match &mut repairs.open.check {
            Some(check) if !verdict.counts.is_empty() => {
                check.is_current = true;
                check.verdict = verdict.clone();
            }
            check => *check = None,
        });
        true
    }

    fn accept_differences(&mut self, revision: u64) -> Result<bool, Refusal> {
        let Some(check) = &self.interface.repairs.open.check else {
            return Ok(false);
        };
        if check.revision != revision || !check.is_current {
            return Err(Refusal::DifferencesChanged);
        }
        self.change_repairs(|repairs| repairs.open.check = None);
        Ok(true)
    }

    /// Has the leader check the copies among these sequences.
    pub(super) fn check_copies(&mut self, first: Sequence, last: Sequence) {
        let runs = &mut self.outdate_check(last).runs;
        let is_full = runs.len() >= REPAIR_RUNS_MAX;
        match runs.last_mut() {
            Some((from, through)) if is_full || (*from..=through.next()).contains(&first) => {
                *from = first.min(*from);
                *through = last.max(*through);
            }
            _ => runs.push((first, last)),
        }
    }

    /// Notes that a message is about to be canceled or discarded. If a repair has made it, its preview no longer holds.
    /// A failure in a stage was checked, though, so that giving it up after the check changes nothing for a destination.
    pub(super) fn note_withdrawal(&mut self, at: DeadLetterKey) {
        let failed = self.interface.dead_letters.get(at);
        if self.level >= FeatureLevel::V8
            && at.destination.is_none()
            && failed.is_some_and(|dead_letter| !dead_letter.parked)
            && self.interface.repairs.open.check.is_none()
        {
            return;
        }
        let details = match self.interface.slot(at.sequence) {
            Some(slot) => slot.details.clone(),
            None => self
                .dead_letter(at)
                .ok()
                .and_then(|dead_letter| dead_letter.details),
        };
        if details
            .is_some_and(|details| details.planned_as().is_some() && details.resend_of.is_some())
        {
            self.check_copies(at.sequence, at.sequence);
        }
    }

    /// The same for a late rejection that is about to be dismissed. Only the leader can read whether a repair made the copy.
    pub(super) fn note_dismissal(&mut self, sequence: Sequence) {
        if self.interface.rejected_messages.is_copy(sequence)
            && !self.interface.repairs.finished.is_empty()
        {
            self.check_copies(sequence, sequence);
        }
    }

    /// Every action on a message leaves an event, so no command can get past an open check.
    pub(super) fn note_event(&mut self, event: &EventRow) {
        use EventKind::{Cancelled, Corrected, Discarded, Redriven, Reprocessed, Resent};
        if self.interface.repairs.open.check.is_some()
            && matches!(
                event.kind,
                Cancelled | Corrected | Discarded | Redriven | Reprocessed | Resent
            )
        {
            self.outdate_check(event.copy);
        }
    }

    /// Asks for a new verdict once a sequence is released.
    fn outdate_check(&mut self, waits_for: Sequence) -> &mut RepairCheck {
        self.take_over_holds();
        self.outdated_checks.insert(self.interface.id);
        let since = self.clock.wall_time;
        let check = self
            .interface
            .rare
            .repairs
            .open
            .check
            .get_or_insert_with(|| {
                Box::new(RepairCheck {
                    since,
                    ..RepairCheck::default()
                })
            });
        check.waits_for = check.waits_for.max(waits_for);
        check.revision = self.index;
        check.is_current = false;
        check
    }

    /// Makes the destinations that an operator holds now wait for the check too.
    pub(super) fn take_over_holds(&mut self) {
        for number in self.interface.all_destinations().numbers() {
            if !self.destination(number).extension.operator_holds.is_empty() {
                self.hold_for_repair(number, true);
            }
        }
    }

    /// Holds all destinations while copies are appended, and ends the holds that have nothing to wait for.
    pub(super) fn update_repair_holds(&mut self) {
        for number in self.interface.all_destinations().numbers() {
            let repairs = &self.interface.repairs;
            let name = self.interface.destination_name(number);
            let is_unsettled = repairs.open.stored.is_some()
                || repairs.open.check.as_ref().is_some_and(|check| {
                    !check.is_current || check.verdict.counts.contains_key(name)
                });
            if repairs.unfinished.is_some() {
                self.hold_for_repair(number, false);
            } else if let Some(hold) = &self.destination(number).extension.repair_hold
                && !(hold.awaits_check && is_unsettled)
            {
                self.set_repair_hold(number, None);
            }
        }
    }

    fn hold_for_repair(&mut self, number: DestinationNumber, awaits_check: bool) {
        let since = self.clock.wall_time;
        let current = &self.destination(number).extension.repair_hold;
        if current
            .as_ref()
            .is_none_or(|hold| awaits_check && !hold.awaits_check)
        {
            let hold = OperatorHold {
                since,
                reason: REPAIR_HOLD_REASON.to_owned(),
            };
            self.set_repair_hold(number, Some(RepairHold { hold, awaits_check }));
        }
    }

    fn set_repair_hold(&mut self, number: DestinationNumber, hold: Option<RepairHold>) {
        let destination = self.destination(number);
        destination.change_details(|details| details.extension.repair_hold = hold);
        // A relay confirms a hold by its turn, which must stay while an operator's hold does.
        if destination.extension.operator_holds.is_empty() {
            destination.turn = destination.turn.next();
        }
        self.destination_changed(number);
    }
}
