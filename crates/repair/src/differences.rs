//! Compares the actual outcome of a repair's copies with the outcome that the preview promised. This module does no
//! I/O.
//!
//! A preview promises that each copy reaches the destinations that it was made for, under the key that it had or
//! started with, and before every message that the repair has put behind it. All of that can be derived from the copy's
//! lineage and from the earlier versions, so the preview need not be stored.

use super::families::{DestinationSnapshot, Families, OriginFamily, RepairSnapshot};
use super::plan::LISTED_MAX;
use super::standing::{DeliveryHistory, DestinationVersion, VersionState};
use ordo_core::{
    DestinationNumber, DestinationSet, EventKind, MessageKey, NEEDLESS_REPEAT, RepairCheck,
    RepairVerdict, Sequence, Status, UNREACHED_REPEAT, WaitingPlace,
};
use ordo_wire::v1::{self, DifferenceKind, RepairDifference};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Differences<'a> {
    snapshot: &'a RepairSnapshot,
    /// The differences found so far, keyed by origin, destination and kind.
    found: BTreeMap<(u64, String, i32), RepairDifference>,
    /// An index of the origins compared so far, which are all later than the current one. Maps (destination, key) to
    /// the sequence of each origin's last copy that reaches that destination. Every sequence is also filed under the
    /// key `None`, which stands for all keys.
    later: BTreeMap<(DestinationNumber, Option<&'a MessageKey>), BTreeSet<Sequence>>,
}

impl<'a> Differences<'a> {
    /// Computes the verdict of a check that compares a repair's result with its preview. In `families`, which groups
    /// the versions by origin, the sequences of `check.runs` must be marked as selected. `families` is `None` if there
    /// were too many to read, which gives an `Unknown` difference at every destination.
    pub(super) async fn find(
        snapshot: &'a RepairSnapshot,
        check: &RepairCheck,
        families: Option<&'a Families>,
    ) -> RepairVerdict {
        let mut differences = Self {
            snapshot,
            found: BTreeMap::new(),
            later: BTreeMap::new(),
        };
        let mut unknown = Some(check.waits_for);
        if let Some(families) = families {
            unknown = families.missing.first().copied();
            for family in families.by_origin.values().rev() {
                tokio::task::coop::consume_budget().await;
                differences.compare(family);
            }
        }
        if let Some(sequence) = unknown {
            differences.add_everywhere(DifferenceKind::Unknown, Sequence::ZERO, sequence);
        }
        if let Some(origin) = check.abandoned_after {
            differences.add_everywhere(DifferenceKind::Abandoned, origin, Sequence::ZERO);
        }
        differences.into_verdict()
    }

    /// Finds the differences from the repair's preview among the versions of one origin. Must be called in descending
    /// order of origin, so that `later` holds exactly the later origins.
    fn compare(&mut self, family: &'a OriginFamily) {
        let mut gained = Vec::new();
        let mut rerouted = BTreeSet::new();
        for target in &self.snapshot.targets {
            let standing = DeliveryHistory::of(self.snapshot, family, target);
            let first = standing.copies.iter().position(|copy| {
                copy.member.is_selected && copy.member.details.planned_as().is_some()
            });
            let (before, checked) = standing
                .copies
                .split_at(first.unwrap_or(standing.copies.len()));
            if !was_bypassed(before) {
                let lost = checked
                    .iter()
                    .filter(|copy| copy.state == Some(VersionState::Bypassed));
                rerouted.extend(lost.map(|copy| copy.member.details.planned_as()));
            }
            let found = [
                outcome_difference(self.snapshot, before, checked, target),
                withdrawal_difference(checked),
                self.order_difference(family, target.number, checked),
            ];
            for (kind, copy) in found.into_iter().flatten() {
                let sequence = copy.member.message.sequence;
                let difference = RepairDifference {
                    kind: kind.into(),
                    destination: target.name.clone(),
                    origin: copy.member.message.body.origin().0,
                    sequence: sequence.0,
                    has_history_expired: !family.has_origin(),
                    has_earlier_version: standing.may_have_arrived_before()
                        || standing.copies.iter().any(|other| {
                            other.member.message.sequence < sequence && reaches_destination(other)
                        }),
                };
                if kind == DifferenceKind::RoutedHere {
                    gained.push((copy.member.details.planned_as(), difference));
                } else {
                    self.add(difference);
                }
            }
            if let Some(last) = standing
                .copies
                .iter()
                .rfind(|copy| reaches_destination(copy))
            {
                let message = &last.member.message;
                for key in [None, message.key.as_ref()] {
                    self.later
                        .entry((target.number, key))
                        .or_default()
                        .insert(message.sequence);
                }
            }
        }
        // A copy that only gains a destination does not count as a difference from the preview, because the operator
        // included that destination in the repair. The gain is reported only if the same copy has also lost a
        // destination.
        for (planned_as, difference) in gained {
            if rerouted.contains(&planned_as) {
                self.add(difference);
            }
        }
    }

    /// Reports a copy that arrives after a later origin of the same key, unless the preview has accounted for that. A
    /// copy without a key is compared with all later origins.
    ///
    /// For example, a copy of 5 is appended as 8, is parked, and is finally delivered as 12. A message with the same
    /// key that is delivered as 10 is a difference. One delivered as 7 is not, because the planner saw it and either
    /// repeated it or counted it as out of order. But if the stages gave the copy a key that the planner did not know,
    /// a message 7 with that key is a difference too.
    fn order_difference(
        &self,
        family: &OriginFamily,
        number: DestinationNumber,
        checked: &[DestinationVersion<'a>],
    ) -> Option<(DifferenceKind, DestinationVersion<'a>)> {
        let copy = *checked.iter().rfind(|copy| reaches_destination(copy))?;
        let details = &copy.member.details;
        let planned_as = details.planned_as()?;
        let key = details.key.as_ref();
        let mut earlier = family
            .members
            .iter()
            .filter(|member| member.message.sequence < planned_as);
        let is_new_key = if key.is_some() {
            key != details.starting_key()
                && !earlier.any(|member| member.message.key.as_ref() == key)
        } else {
            earlier
                .rfind(|member| member.status == Status::Ready)
                .is_some_and(|member| member.message.key.is_some())
        };
        let from = if is_new_key {
            Sequence::ZERO
        } else {
            planned_as
        };
        let later = self.later.get(&(number, key));
        if later.is_some_and(|sequences| {
            sequences
                .range(from..copy.member.message.sequence)
                .next()
                .is_some()
        }) {
            return Some((DifferenceKind::OutOfOrder, copy));
        }
        (is_new_key && copy.member.message.body.origin() < self.snapshot.forgotten_through)
            .then_some((DifferenceKind::Unknown, copy))
    }

    fn add(&mut self, difference: RepairDifference) {
        self.found.insert(
            (
                difference.origin,
                difference.destination.clone(),
                difference.kind,
            ),
            difference,
        );
    }

    fn add_everywhere(&mut self, kind: DifferenceKind, origin: Sequence, sequence: Sequence) {
        for target in &self.snapshot.targets {
            self.add(RepairDifference {
                kind: kind.into(),
                destination: target.name.clone(),
                origin: origin.0,
                sequence: sequence.0,
                ..Default::default()
            });
        }
    }

    fn into_verdict(self) -> RepairVerdict {
        let mut counts = BTreeMap::new();
        for difference in self.found.values() {
            *counts.entry(difference.destination.clone()).or_default() += 1;
        }
        let listed = v1::InterfaceRepair {
            differences: self.found.into_values().take(LISTED_MAX).collect(),
            ..Default::default()
        };
        RepairVerdict {
            counts,
            differences: listed.encode_to_vec(),
        }
    }
}

/// Returns true if the destination has received this version, or the version is released and waiting for delivery.
fn reaches_destination(copy: &DestinationVersion<'_>) -> bool {
    matches!(
        copy.state,
        Some(
            VersionState::Delivered
                | VersionState::Rejected
                | VersionState::Dismissed
                | VersionState::Waiting(WaitingPlace::Released)
        )
    )
}

/// Returns true if the stages filtered the last version before the repair, or routed it away from the destination.
/// `before` holds the versions that precede the repair.
fn was_bypassed(before: &[DestinationVersion<'_>]) -> bool {
    before
        .last()
        .is_some_and(|earlier| earlier.state == Some(VersionState::Bypassed))
}

/// Returns true if the last version before the repair was a dead letter or was parked. A copy that fails again is then
/// an ordinary dead letter, not a difference from the preview.
fn had_failed(before: &[DestinationVersion<'_>], target: &DestinationSnapshot) -> bool {
    before.last().is_some_and(|earlier| {
        let member = earlier.member;
        let number = target
            .state
            .number_at(member.message.sequence, target.number);
        let was_parked = member.events.iter().any(|event| {
            event.kind == EventKind::Parked
                && (event.place.is_empty() || event.place == target.name)
        });
        // A message that caused a failure hold loses its `Failed` status when the repair withdraws it, so check its
        // events too.
        let failed_in_a_stage = member.status != Status::Ready
            && member.events.iter().any(|event| {
                use EventKind::{Expired, Lost, Rejected, Retried, TimedOut};
                matches!(event.kind, Rejected | Retried | Lost | TimedOut | Expired)
            });
        matches!(member.status, Status::Failed(_))
            || failed_in_a_stage
            || was_parked
            || number.is_some_and(|number| member.rejected.contains(number))
    })
}

/// Compares the outcome, route and key of the newest version with those before the repair, and returns any difference.
/// Resends of contents that the destination has already received are ignored, so they cannot hide a difference.
fn outcome_difference<'a>(
    snapshot: &RepairSnapshot,
    before: &[DestinationVersion<'a>],
    checked: &[DestinationVersion<'a>],
    target: &DestinationSnapshot,
) -> Option<(DifferenceKind, DestinationVersion<'a>)> {
    let copy = *checked.iter().rfind(|copy| !copy.is_resend)?;
    let member = copy.member;
    let was_passed = was_bypassed(before);
    // Canceling or discarding a copy that replaces a delivered message leaves the repair incomplete, and counts as a
    // difference from the preview. A redriven message replaces nothing, so giving it up is an ordinary decision about a
    // dead letter.
    let is_replacement = member.details.resend_of.is_some();
    // A message that is redriven, or that got a final rejection in a stage, may be getting its key for the first time.
    // That counts as a difference from the repair's preview only if the destination has a repair hold, which shows that
    // an operator wants to review the result. A first route never counts, because the message had none to lose.
    let was_rejected = before
        .last()
        .is_some_and(|earlier| earlier.member.is_rejected_in_stage());
    let is_strict = is_replacement && !was_rejected || target.state.extension.repair_hold.is_some();
    let had_route_here = |earlier: &DestinationVersion<'_>| {
        let member = earlier.member;
        let number = (target.state).number_at(member.message.sequence, target.number);
        let has_route = member.destinations != DestinationSet::ALL
            || member.stages_passed >= snapshot.config.stages.len();
        has_route && number.is_none_or(|number| member.destinations.contains(number))
    };
    let was_routed =
        is_replacement && !was_rejected && (before.is_empty() || before.iter().any(had_route_here))
            || before
                .iter()
                .any(|earlier| earlier.member.status == Status::Ready);
    let has_new_key = || {
        let key = member.message.key.as_ref();
        let replaced = before.iter().rfind(|earlier| {
            let details = &earlier.member.details;
            earlier.member.status == Status::Ready || details.key.as_ref() != details.producer_key()
        });
        let mut earlier = replaced
            .into_iter()
            .chain(checked.iter().filter(|other| reaches_destination(other)));
        let starting_key = member.details.starting_key();
        let has_left_start = is_strict && replaced.is_none() && starting_key.is_some();
        (key.is_none() || key != starting_key)
            && (has_left_start || earlier.any(|other| other.member.message.key.as_ref() != key))
    };
    let kind = match copy.state? {
        VersionState::Waiting(WaitingPlace::Failed | WaitingPlace::Parked)
        | VersionState::Discarded
            if had_failed(before, target) =>
        {
            return None;
        }
        VersionState::Waiting(WaitingPlace::Failed | WaitingPlace::Parked) => {
            DifferenceKind::Failed
        }
        VersionState::Cancelled | VersionState::Discarded if is_replacement => {
            DifferenceKind::Withdrawn
        }
        VersionState::Bypassed if was_passed && !checked.iter().any(reaches_destination) => {
            return None;
        }
        VersionState::Bypassed if member.status == Status::Filtered => DifferenceKind::Filtered,
        VersionState::Bypassed if is_strict && was_routed => DifferenceKind::RoutedElsewhere,
        _ if !reaches_destination(&copy) => return None,
        _ if has_new_key() => DifferenceKind::KeyChanged,
        _ if was_passed => DifferenceKind::RoutedHere,
        _ => return None,
    };
    Some((kind, copy))
}

/// Reports `Withdrawn` if the receiver has not accepted the repair's last copy: either a resend or repeat was canceled
/// or discarded, or the receiver rejected a copy after delivery and an operator dismissed the rejection.
///
/// For example, a repair reprocesses 5 as 9 and repeats 6 as 10. If 10 is canceled, the last thing that the receiver
/// gets for the key is the older message 5.
fn withdrawal_difference<'a>(
    checked: &[DestinationVersion<'a>],
) -> Option<(DifferenceKind, DestinationVersion<'a>)> {
    let copy = *checked
        .iter()
        .rfind(|copy| copy.member.details.planned_as().is_some() || reaches_destination(copy))?;
    let mut events = copy.member.events.iter();
    let is_needless = events.any(|event| {
        event.kind == EventKind::Cancelled
            && matches!(&*event.reason, NEEDLESS_REPEAT | UNREACHED_REPEAT)
    });
    let is_withdrawn = copy.is_resend
        && !is_needless
        && matches!(
            copy.state,
            Some(VersionState::Cancelled | VersionState::Discarded)
        );
    let is_dismissed =
        copy.state == Some(VersionState::Dismissed) && copy.member.details.resend_of.is_some();
    (is_withdrawn || is_dismissed).then_some((DifferenceKind::Withdrawn, copy))
}
