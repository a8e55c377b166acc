//! Decides which copies or redrives a repair creates for one selected origin, and records why any are left out.

use super::families::{FamilyMember, OriginFamily};
use super::plan::{Planner, add_finding};
use super::request::relates_keyless_to_all;
use super::standing::DeliveryHistory;
use ordo_core::{
    DeadLetterKey, DestinationSet, EditStart, MessageKey, OperatorEdit, RepairCopy, RepairRedrive,
    Status, WaitingPlace,
};
use ordo_wire::v1::{RepairKind, RepairReason, RepairSelection};
use std::collections::BTreeMap;

impl Planner<'_> {
    /// Plans the redrives of the selected dead letters that share one origin. Returns each redrive with the
    /// destinations that await the message.
    pub(super) fn redrives_of(
        &mut self,
        family: &OriginFamily,
        standings: &[DeliveryHistory<'_>],
    ) -> Vec<(RepairRedrive, DestinationSet)> {
        let mut redrives = Vec::new();
        for member in family.selected() {
            let sequence = member.message.sequence;
            let is_discarded = standings.iter().any(|standing| {
                let is_selected = |destination| {
                    self.dead_letters.contains(&DeadLetterKey {
                        sequence,
                        destination,
                    })
                };
                standing.is_discarded()
                    && (is_selected(None) || is_selected(Some(standing.target.number)))
            });
            let mut left_out = Some(if is_discarded {
                RepairReason::Discarded
            } else {
                RepairReason::NoDeadLetter
            });
            for (copy, awaiting) in &member.waiting {
                let is_unreleased = copy.at.is_in_place(self.snapshot.basis.watermark);
                let has_failed = copy.place == WaitingPlace::Failed
                    || is_unreleased && matches!(member.status, Status::Failed(_));
                if !has_failed || !self.dead_letters.contains(&copy.at) {
                    continue;
                }
                let reached: Vec<_> = standings
                    .iter()
                    .filter(|standing| awaiting.contains(standing.target.number))
                    .collect();
                // An unreleased message keeps its sequence, unless it would then overtake an earlier origin that this
                // repair appends. For example, dead letter 5 is redriven as 9, and 8 has the same key and is in a
                // failure hold. If 8 is selected too, it is redriven as 10.
                let in_place = is_unreleased
                    && !reached
                        .iter()
                        .any(|standing| self.must_follow(standing, copy));
                match self.judge_redrive(family, member, &reached, in_place) {
                    Ok(warning) => {
                        left_out = None;
                        if let Some(warning) = warning {
                            add_finding(&mut self.plan.response.outdated, warning, sequence);
                        }
                        let redrive = RepairRedrive {
                            at: copy.at,
                            edits: copy.body.edits(),
                            in_place,
                            edit: None,
                        };
                        redrives.push((redrive, *awaiting));
                    }
                    Err(reason) => left_out = left_out.and(Some(reason)),
                }
            }
            if let Some(reason) = left_out {
                add_finding(&mut self.plan.response.left_out, reason, sequence);
            }
        }
        redrives
    }

    /// Decides whether a dead letter may be redriven. Returns `Ok` with an optional warning, or `Err` with the reason
    /// to leave the dead letter out.
    fn judge_redrive(
        &self,
        family: &OriginFamily,
        member: &FamilyMember,
        reached: &[&DeliveryHistory<'_>],
        in_place: bool,
    ) -> Result<Option<RepairReason>, RepairReason> {
        let request = self.request;
        if request.from_original && !family.original_bytes.contains_key(&0) {
            return Err(RepairReason::NotKept);
        }
        if (request.from_original || request.has_contents) && !family.has_room_for_edits() {
            return Err(RepairReason::EditsFull);
        }
        let undone = reached.iter().find_map(|standing| {
            if standing.newest.message.body != member.message.body {
                Some(RepairReason::Replaced)
            } else {
                (request.from_original && standing.is_edited).then_some(RepairReason::Edited)
            }
        });
        let is_held = reached
            .iter()
            .all(|standing| standing.target.state.operator_hold().is_some());
        // A message without a key is kept in order with all later ones, whichever key it gets.
        let may_get_other_key = self.awaits_key(member)
            && (member.message.key.is_some() || !relates_keyless_to_all(request));
        match undone {
            Some(reason) if request.selection() != RepairSelection::Named => Err(reason),
            None if !in_place && !is_held && may_get_other_key => {
                Ok(Some(RepairReason::KeyUnknown))
            }
            undone => Ok(undone),
        }
    }

    /// Chooses what a copy is reprocessed from: the request's contents if it has any, otherwise an operator's edit that
    /// can pass the stages again, otherwise the original. The choice is stored in `copy.source.lineage`.
    fn choose_contents(
        &self,
        copy: &mut RepairCopy,
        standing: &DeliveryHistory<'_>,
    ) -> Result<(), RepairReason> {
        let mut edit = standing.reprocessable_edit.cloned();
        if self.request.has_contents {
            let key = MessageKey::new(&self.request.key).or(standing
                .newest
                .details
                .starting_key()
                .cloned());
            edit = Some(OperatorEdit {
                number: 0,
                key,
                start: EditStart::FirstStage,
            });
        }
        if let Some(EditStart::Stage { chosen, .. }) = edit.as_ref().map(|edit| &edit.start)
            && chosen.intersection(copy.destinations) == DestinationSet::NONE
        {
            return Err(RepairReason::Edited);
        }
        if edit.is_some() || copy.source.lineage.is_some() {
            copy.source.lineage.get_or_insert_default().edit = edit.map(Box::new);
        }
        Ok(())
    }

    /// Merges per-destination copies by contents: one copy for each edit that is in effect, and one for the original.
    ///
    /// For example, message 5 was delivered to `lab` with edit 1, which can be reprocessed, and to `billing` and
    /// `archive` unedited. Reprocessing makes two copies: one from edit 1 for `lab`, and one from the original for the
    /// other two.
    fn merge_by_version(
        &self,
        copies: Vec<RepairCopy>,
        standings: &[DeliveryHistory<'_>],
        reasons: &mut Vec<RepairReason>,
    ) -> Vec<RepairCopy> {
        let standing_of = |copy: &RepairCopy| {
            standings
                .iter()
                .find(|standing| copy.destinations.contains(standing.target.number))
        };
        let Some(newest) = copies
            .iter()
            .max_by_key(|copy| copy.source.sequence)
            .and_then(standing_of)
        else {
            return Vec::new();
        };
        let mut versions = BTreeMap::new();
        for copy in copies {
            let own = standing_of(&copy).filter(|standing| {
                let has_version =
                    !standing.was_bypassed() || standing.newest.details.resend_of.is_some();
                has_version && !self.request.has_contents
            });
            let standing = own.unwrap_or(newest);
            let number = standing.reprocessable_edit.map(|edit| edit.number);
            versions
                .entry(number)
                .or_insert((standing, Vec::new()))
                .1
                .push(copy);
        }
        let mut chosen = Vec::new();
        let mut served = DestinationSet::NONE;
        for (standing, copies) in versions.into_values().rev() {
            let copy = merged(copies, standings).and_then(|mut copy| {
                // Two versions overlap if their destinations await the same waiting copy, which can be replaced only
                // once. The newer edit was handled first and wins.
                if copy.destinations.intersection(served) != DestinationSet::NONE {
                    return Err(RepairReason::Edited);
                }
                if self.request.kind() == RepairKind::Reprocess {
                    self.choose_contents(&mut copy, standing)?;
                }
                served = served.union(copy.destinations);
                Ok(copy)
            });
            match copy {
                Ok(copy) => chosen.push(copy),
                Err(reason) => reasons.push(reason),
            }
        }
        chosen
    }

    /// Returns true if the request is meant to fix the differences that a repair check found between a repair's result
    /// and its preview, but the message is parked by a key hold that this repair does not end. Another copy would only
    /// be parked again.
    fn would_be_parked_again(&self, standing: &DeliveryHistory<'_>) -> bool {
        self.request.selection() == RepairSelection::Differing
            && standing.waiting.iter().any(|(copy, _)| {
                copy.place == WaitingPlace::Parked && !self.must_follow(standing, copy)
            })
    }

    /// Plans the new copies for one origin; none if no version of that origin is selected. Records in the response what
    /// is left out, and why.
    pub(super) fn copies_of(
        &mut self,
        family: &OriginFamily,
        standings: &[DeliveryHistory<'_>],
    ) -> Vec<RepairCopy> {
        let mut selected = family.selected().map(|member| member.message.sequence);
        let Some(sequence) = selected.next_back() else {
            return Vec::new();
        };
        for earlier in selected {
            add_finding(
                &mut self.plan.response.left_out,
                RepairReason::LaterCopy,
                earlier,
            );
        }
        // Reprocessing may route the message to a new destination. If the message was withdrawn or edited at any
        // destination, that would bypass the decision, so it is allowed only if the operator selects the message by
        // sequence.
        let is_guarded = self.request.kind() == RepairKind::Reprocess
            && self.request.selection() != RepairSelection::Named;
        let decision = standings
            .iter()
            .filter_map(DeliveryHistory::prior_decision)
            .min_by_key(|reason| rank(*reason));
        let mut copies = Vec::new();
        let mut reasons = Vec::new();
        let mut warnings = Vec::new();
        for standing in standings
            .iter()
            .filter(|standing| self.named.contains(standing.target.number))
        {
            let was_meant =
                !standing.was_bypassed() || self.request.selection() == RepairSelection::Differing;
            let elsewhere = if was_meant { None } else { decision };
            let refusal = if self.would_be_parked_again(standing) {
                Some(RepairReason::Parked)
            } else if is_guarded {
                elsewhere
            } else {
                None
            };
            match (standing.judge(self.request), refusal) {
                (Err(reason), _) | (_, Some(reason)) => reasons.push(reason),
                (Ok(approval), None) => {
                    let mut copy = copy_for(standing, approval.source);
                    if self.request.selection() == RepairSelection::Missing {
                        copy.replaces = standing.refused_copies_of(approval.source);
                    }
                    copies.push(copy);
                    warnings.extend(elsewhere.or(approval.warning));
                }
            }
        }
        if is_guarded && decision.is_none() && !copies.is_empty() {
            // The selection matched the message at some destination. Also allow the destinations that the stages did
            // not choose last time, because reprocessing may route the message there.
            let passed = standings.iter().filter(|standing| {
                let was_named = self.request.selection() == RepairSelection::Differing
                    && standing.newest.is_selected;
                standing.was_bypassed()
                    && (was_named || self.named.contains(standing.target.number))
            });
            copies.extend(passed.map(|standing| copy_for(standing, standing.newest)));
        }
        if self.request.kind() != RepairKind::Resend {
            copies = self.merge_by_version(copies, standings, &mut reasons);
        }
        let response = &mut self.plan.response;
        let reason = reasons
            .into_iter()
            .min_by_key(|reason| rank(*reason))
            .unwrap_or(RepairReason::NoDestination);
        if copies.is_empty() {
            add_finding(&mut response.left_out, reason, sequence);
            return copies;
        }
        let misses_named = reason == RepairReason::NotDelivered
            && (self.request.kind() == RepairKind::Edit
                || self.request.selection() == RepairSelection::Named
                    && !self.request.destinations.is_empty());
        if rank(reason).0 < RepairReason::NotDelivered
            || matches!(reason, RepairReason::HistoryExpired | RepairReason::Parked)
            || misses_named
        {
            add_finding(&mut response.partly_left_out, reason, sequence);
        }
        if let Some(warning) = warnings.into_iter().min_by_key(|reason| rank(*reason)) {
            add_finding(&mut response.outdated, warning, sequence);
        }
        copies
    }
}

/// Returns a sort key that orders reasons by importance, most important first. This is the order of the enum's numbers,
/// except that final rejections rank directly after `Dismissed`.
const fn rank(reason: RepairReason) -> (RepairReason, RepairReason) {
    match reason {
        RepairReason::FinallyRejected | RepairReason::RejectedInStage => {
            (RepairReason::Dismissed, reason)
        }
        _ => (reason, reason),
    }
}

/// Builds a copy of `source` for the single destination of `standing`.
pub(super) fn copy_for(standing: &DeliveryHistory<'_>, source: &FamilyMember) -> RepairCopy {
    RepairCopy {
        source: source.message.clone(),
        rejected: standing.rejected.clone(),
        edit: None,
        destinations: DestinationSet::of(standing.target.number),
        replaces: Vec::new(),
        is_repeat: false,
    }
}

/// Merges per-destination copies into one copy, which replaces every version of the origin that those destinations
/// still await. A waiting version that is shared by several destinations can only be withdrawn for all of them, so they
/// all get the replacement.
///
/// For example, 5 is still in a stage and can reach `lab` and `billing`. Reprocessing it for `lab` withdraws it for
/// both, so the copy goes to both. The merge fails if that would undo a decision at `billing`.
fn merged(
    copies: Vec<RepairCopy>,
    standings: &[DeliveryHistory<'_>],
) -> Result<RepairCopy, RepairReason> {
    let approved: DestinationSet = copies
        .iter()
        .flat_map(|copy| copy.destinations.numbers())
        .collect();
    let copy = copies.into_iter().max_by_key(|copy| copy.source.sequence);
    let mut copy = copy.ok_or(RepairReason::NoDestination)?;
    copy.destinations = DestinationSet::NONE;
    let mut needed = approved;
    while let Some(standing) = standings.iter().find(|standing| {
        needed.contains(standing.target.number)
            && !copy.destinations.contains(standing.target.number)
    }) {
        if let Some(reason) = standing.prior_decision()
            && !approved.contains(standing.target.number)
        {
            return Err(reason);
        }
        copy.destinations.insert(standing.target.number);
        copy.rejected.extend(&standing.rejected);
        for (waiting, awaiting) in &standing.waiting {
            needed = needed.union(*awaiting);
            copy.replaces.push((waiting.at, waiting.body.edits()));
        }
    }
    copy.replaces.sort_unstable();
    copy.replaces.dedup();
    Ok(copy)
}
