//! `ManageRepair`, the check of a repair's result, and the holds that wait for that check. All of this needs feature
//! level 7.
//!
//! A repair's preview cannot predict what the stages will do with the copies, or that an operator will cancel a copy.
//! Either case opens a *check*: the leader compares the actual result with the preview, and proposes a *verdict* that
//! lists the differences.
//!
//! For example, a repair appends a lab order as 8 and the order's cancellation as 9 while an operator holds the
//! destination `lis`. The repair adds a repair hold on `lis`. If a stage filters 9, the verdict has a difference at
//! `lis`. The repair hold then outlasts the operator hold, until another repair removes the difference or an operator
//! accepts it.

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
    /// Converts the operator holds that unfinished repairs used at feature level 6 into repair holds. Runs when the
    /// cluster reaches level 7.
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

    /// Stores the repair checks that this log entry has opened or invalidated, and tells the leader to evaluate them.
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
            FeatureLevel::CHECKED_REPAIRS,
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

    /// Turns a repair that has begun, but has not changed any message yet, back into a stored request that waits to be
    /// run. Returns false if there is no such repair.
    ///
    /// Ending the repair and storing it again would take two log entries. In between, the status would not show the
    /// repair, and the holds that it took over from an operator would end.
    fn postpone_repair(&mut self, id: &str) -> Result<bool, Refusal> {
        self.check_repair_id(id)?;
        let unfinished = &mut self.interface.extras.repairs.unfinished;
        match unfinished.take_if(|repair| repair.progress.through_origin == Sequence::ZERO) {
            Some(repair) => self.store_repair(id, &repair.request),
            None => Ok(false),
        }
    }

    /// Abandons the stored or unfinished repair `id`. Returns false if that is not the current repair.
    ///
    /// If the repair is partly done, all destinations stay held, because it may have appended a lab order but not yet
    /// that order's cancellation.
    fn abandon_repair(&mut self, id: &str) -> bool {
        if self
            .interface
            .repairs
            .current()
            .is_none_or(|(current, _)| current != id)
        {
            return false;
        }
        if let Some(unfinished) = self.interface.extras.repairs.unfinished.take()
            && unfinished.progress.through_origin > Sequence::ZERO
        {
            self.interface.extras.repairs.open.abandoned = Some(id.to_owned());
            self.invalidate_check(Sequence::ZERO).abandoned_after =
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

    /// Asks the leader to compare the copies in `first..=last` with the repair's preview, once `last` is released.
    pub(super) fn request_repair_check(&mut self, first: Sequence, last: Sequence) {
        let runs = &mut self.invalidate_check(last).runs;
        let is_full = runs.len() >= REPAIR_RUNS_MAX;
        match runs.last_mut() {
            Some((from, through)) if is_full || (*from..=through.next()).contains(&first) => {
                *from = first.min(*from);
                *through = last.max(*through);
            }
            _ => runs.push((first, last)),
        }
    }

    /// Requests a repair check if the message that is about to be canceled or discarded is a repair's copy, because the
    /// repair's preview then no longer holds.
    ///
    /// The exception is a copy that failed in a stage, once the check is closed. That check already covered the
    /// failure, so giving the copy up changes nothing for any destination.
    pub(super) fn note_withdrawal(&mut self, at: DeadLetterKey) {
        let failed = self.interface.dead_letters.get(at);
        if self.level >= FeatureLevel::WITHDRAWALS_AFTER_CHECK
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
            self.request_repair_check(at.sequence, at.sequence);
        }
    }

    /// Requests a repair check if the late rejection that is about to be dismissed belongs to a copy that a repair may
    /// have appended. Only the leader can find out for certain, by reading the store.
    pub(super) fn note_dismissal(&mut self, sequence: Sequence) {
        if self.interface.rejected_messages.is_copy(sequence)
            && !self.interface.repairs.finished.is_empty()
        {
            self.request_repair_check(sequence, sequence);
        }
    }

    /// Invalidates the verdict of an open repair check if `event` records a cancel, discard, correction, redrive,
    /// resend or reprocessing. Every such action writes an event, so no command can bypass the check.
    pub(super) fn invalidate_check_on_event(&mut self, event: &EventRow) {
        use EventKind::{Cancelled, Corrected, Discarded, Redriven, Reprocessed, Resent};
        if self.interface.repairs.open.check.is_some()
            && matches!(
                event.kind,
                Cancelled | Corrected | Discarded | Redriven | Reprocessed | Resent
            )
        {
            self.invalidate_check(event.copy);
        }
    }

    /// Opens a check of a repair's result against its preview, or invalidates the verdict of the open check. The leader
    /// computes a new verdict once the sequence `waits_for` is released.
    fn invalidate_check(&mut self, waits_for: Sequence) -> &mut RepairCheck {
        self.take_over_holds();
        self.outdated_checks.insert(self.interface.id);
        let since = self.clock.wall_time;
        let check = self
            .interface
            .extras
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

    /// Adds a repair hold to every destination that has an operator hold now, so that it stays stopped until the
    /// repair's result has been checked.
    pub(super) fn take_over_holds(&mut self) {
        for number in self.interface.all_destinations().numbers() {
            if !self.destination(number).extension.operator_holds.is_empty() {
                self.hold_for_repair(number, true);
            }
        }
    }

    /// Puts a repair hold on every destination while a repair is unfinished. Otherwise ends each repair hold, unless it
    /// is waiting for a stored repair to run, for the result to be checked against the preview, or for a difference
    /// from the preview to be resolved.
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
        // Do not raise the turn while an operator hold is in place, because a relay confirms that hold by naming the
        // turn.
        if destination.extension.operator_holds.is_empty() {
            destination.turn = destination.turn.next();
        }
        self.destination_changed(number);
    }
}
