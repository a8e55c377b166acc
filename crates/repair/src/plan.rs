//! The repair planner, which goes through the origins in ascending order and decides for each destination what is
//! appended, withdrawn, moved or repeated. The planner does no I/O: the `families` module reads the input.
//!
//! A repair appends its copies at the tail, behind newer messages of the same key. To restore their order, the planner
//! *moves* the undelivered ones behind the copy. With `repeat_later` it also *repeats* the delivered ones.
//!
//! For example, on an interface whose stages set no keys, 5 and 6 are delivered, and 7 and 8 wait for delivery. Message
//! 7 has key B, and the others have key A. Reprocessing 5 with `repeat_later` appends its copy as 9, repeats 6 as 10,
//! leaves 7 in place, and moves 8 to 11. Without `repeat_later`, 8 moves to 10, and 6 is counted as out of order.

use super::copies::copy_for;
use super::families::{Families, FamilyMember, OriginFamily, RepairSnapshot};
use super::request::{relates_keyless_to_all, restarts_stages};
use super::standing::DeliveryHistory;
use ordo_core::{
    BodyId, DeadLetterKey, DestinationSet, MessageKey, RepairChange, RepairCopy, Sequence, Status,
    WaitingCopy, WaitingPlace,
};
use ordo_wire::v1::{self, RepairKind, RepairReason, RepairSelection};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of entries in any one list of a repair's response.
pub(super) const LISTED_MAX: usize = 1_000;

/// The remaining work of a repair on one interface.
#[derive(Default)]
pub(super) struct InterfaceRepairPlan {
    /// The changes, in order of origin. Edited or original contents are added later, when the commands are built.
    pub(super) origins: Vec<OriginPlan>,
    /// The summary for the operator. `response.destinations` is in the order of the snapshot's `targets`.
    pub(super) response: v1::RepairMessagesResponse,
    /// The destinations from which the repair withdraws a message that is already released.
    pub(super) withdraws_from: DestinationSet,
    /// True if messages ingested during the repair must also move behind the repaired ones.
    pub(super) moves_arrivals: bool,
    /// True if the plan ends a key hold of one destination, and moves its parked messages.
    pub(super) unparks_for_destination: bool,
    /// The dead letters that the plan redrives, in order of origin.
    pub(super) redrives: Vec<PlannedRedrive>,
}

/// The redrive of one dead letter, with its effect on the order of its key.
#[derive(Clone, Debug)]
pub struct PlannedRedrive {
    /// The dead letter.
    pub at: DeadLetterKey,
    /// True if the message keeps its sequence.
    pub in_place: bool,
    /// Number of later messages of its key that were delivered, and are not repeated.
    pub overtaken_by_key: u64,
    /// True if later records have expired, so that `overtaken_by_key` may be too low.
    pub is_order_unknown: bool,
    origin: Sequence,
    keys: BTreeSet<MessageKey>,
}

/// The planned changes for one origin and its copies.
pub(super) struct OriginPlan {
    pub(super) origin: Sequence,
    pub(super) changes: Vec<RepairChange>,
    pub(super) possibly_sent: Vec<DeadLetterKey>,
    pub(super) original_bytes: usize,
}

/// The working state of the planner for the origin that is currently being planned.
struct OriginDraft {
    plan: OriginPlan,
    /// The destinations that get the message as a new copy at the tail. `in_place` has those that get it under its
    /// existing sequence.
    to_tail: DestinationSet,
    in_place: DestinationSet,
    /// The origin's undelivered copies that the repair redrives or replaces. `moved` has the copies that move to the
    /// tail.
    replaced: BTreeSet<DeadLetterKey>,
    moved: BTreeSet<DeadLetterKey>,
}

impl OriginDraft {
    fn is_sent(&self, standing: &DeliveryHistory<'_>) -> bool {
        let sent = self.to_tail.union(self.in_place);
        sent.contains(standing.target.number)
    }
}

/// The keys of the selected messages that the plan has so far appended for one destination. They determine which later
/// messages must be moved or repeated there.
#[derive(Clone, Default)]
struct AffectedKeys {
    keys: BTreeSet<MessageKey>,
    /// True if all later messages are affected, whatever their keys. A repaired message without a key can cause this,
    /// because it may be related to any later message.
    has_keyless: bool,
    /// True if an appended message has yet to pass stages that may give it the key of any later message.
    has_open_key: bool,
}

impl AffectedKeys {
    fn has_key_of(&self, member: &FamilyMember) -> bool {
        let key = member.message.key.as_ref();
        key.is_some_and(|key| self.keys.contains(key))
    }
}

pub(super) struct Planner<'a> {
    pub(super) snapshot: &'a RepairSnapshot,
    pub(super) request: &'a v1::RepairMessagesRequest,
    pub(super) named: DestinationSet,
    /// The dead letters that a redrive request selects.
    pub(super) dead_letters: BTreeSet<DeadLetterKey>,
    affected: Vec<AffectedKeys>,
    /// The keys of the unreleased messages that the plan has moved so far. Those move for all destinations at once.
    displaced: AffectedKeys,
    /// The origins that are counted as out of order at any destination, in ascending order for each key.
    overtaking: BTreeMap<MessageKey, Vec<Sequence>>,
    digest: Sha256,
    pub(super) plan: InterfaceRepairPlan,
}

impl InterfaceRepairPlan {
    pub(super) async fn new(
        snapshot: &RepairSnapshot,
        request: &v1::RepairMessagesRequest,
        families: &Families,
    ) -> Self {
        let mut planner = Planner {
            snapshot,
            request,
            named: named_destinations(snapshot, request),
            dead_letters: selected_dead_letters(snapshot, request),
            affected: vec![AffectedKeys::default(); snapshot.config.destinations.len()],
            displaced: AffectedKeys::default(),
            overtaking: BTreeMap::new(),
            digest: Sha256::new(),
            plan: Self::default(),
        };
        planner
            .plan
            .response
            .destinations
            .resize(snapshot.targets.len(), Default::default());
        if request.kind() == RepairKind::Reprocess {
            for stage in &snapshot.config.stages {
                planner.digest.update(format!("{} ", stage.name));
            }
        }
        if request.selection() == RepairSelection::Missing {
            // A receiver that has lost messages must get them before anything else, so all waiting messages move behind
            // the copies, whatever their keys.
            for number in planner.named.numbers() {
                planner.affected[usize::from(number.0)].has_keyless = true;
            }
            planner.plan.moves_arrivals = true;
        }
        for sequence in &families.missing {
            let reason = if *sequence > snapshot.basis.last_sequence {
                RepairReason::NotDelivered
            } else {
                RepairReason::NotKept
            };
            add_finding(&mut planner.plan.response.left_out, reason, *sequence);
        }
        let unfinished = snapshot.repairs.unfinished.as_deref();
        for (origin, family) in &families.by_origin {
            tokio::task::coop::consume_budget().await;
            match unfinished.filter(|unfinished| *origin <= unfinished.progress.through_origin) {
                Some(unfinished) => planner.restore_affected_keys(family, unfinished.began_after),
                None => planner.add(*origin, family),
            }
        }
        let mut plan = planner.plan;
        for redrive in plan.redrives.iter_mut().filter(|redrive| !redrive.in_place) {
            let lists = redrive
                .keys
                .iter()
                .filter_map(|key| planner.overtaking.get(key));
            let later = lists
                .map(|origins| origins.len() - origins.partition_point(|at| *at <= redrive.origin));
            redrive.overtaken_by_key = later.sum::<usize>() as u64;
        }
        if request.selection() == RepairSelection::Missing {
            // The selected range also covers skip markers and copies that were replaced, which the receiver does not
            // need. Report only the messages that cannot be sent because their records or contents are gone.
            plan.response.left_out.retain(|finding| {
                matches!(
                    finding.reason(),
                    RepairReason::NotKept | RepairReason::EditNotKept
                )
            });
        }
        plan.response.preview = hex::encode(&planner.digest.finalize()[..12]);
        plan
    }
}

fn named_destinations(
    snapshot: &RepairSnapshot,
    request: &v1::RepairMessagesRequest,
) -> DestinationSet {
    let names = &request.destinations;
    snapshot
        .targets
        .iter()
        .filter(|target| names.is_empty() || names.contains(&target.name))
        .map(|target| target.number)
        .collect()
}

fn selected_dead_letters(
    snapshot: &RepairSnapshot,
    request: &v1::RepairMessagesRequest,
) -> BTreeSet<DeadLetterKey> {
    let places = request.sequences.iter().zip(&request.dead_letter_places);
    places
        .filter_map(|(sequence, place)| {
            let destination = match place.checked_sub(1) {
                Some(index) => Some(
                    snapshot
                        .config
                        .destination_number(request.destinations.get(index as usize)?)?,
                ),
                None => None,
            };
            Some(DeadLetterKey {
                sequence: Sequence(*sequence),
                destination,
            })
        })
        .collect()
}

/// Adds one planned action to the digest with which an operator confirms a preview. The format must not change, because
/// a leader that runs another version of Ordo may have to compute the same digest.
fn add_to_digest(digest: &mut Sha256, what: &str, body: BodyId, destinations: DestinationSet) {
    digest.update(format!("\n{what} {} {} ", body.origin().0, body.edits()));
    for number in destinations.numbers() {
        digest.update([number.0]);
    }
}

impl Planner<'_> {
    /// Rebuilds `affected` and `displaced` for an origin that an earlier command of this repair has already handled, so
    /// that later origins still move behind its copies.
    fn restore_affected_keys(&mut self, family: &OriginFamily, began_after: Sequence) {
        // An unreleased message that was moved has left a parked one behind.
        let members = &family.members;
        if members.iter().any(|member| member.status == Status::Parked)
            && let Some(moved) = members.last()
            && moved.message.sequence > began_after
        {
            self.mark_displaced(moved);
        }
        if family.selected().next().is_some() {
            for copy in family.members.iter().filter(|member| {
                member.message.sequence > began_after && member.details.resend_of.is_some()
                    || member.details.planned_as() > Some(began_after)
            }) {
                self.mark_keys_affected(family, copy.destinations.union(copy.details.only_for));
            }
        }
    }

    /// Returns true if the message has not finished its stages and no stage has set its key yet, although one still
    /// may.
    pub(super) fn awaits_key(&self, member: &FamilyMember) -> bool {
        self.snapshot.stages_set_keys
            && member.status != Status::Ready
            && member.details.producer_key() == member.message.key.as_ref()
    }

    /// Records that a copy of this origin (`family`) is appended for these destinations, so that later messages with
    /// the same keys move behind the copy. Returns false if no later message has to move.
    fn mark_keys_affected(&mut self, family: &OriginFamily, destinations: DestinationSet) -> bool {
        if destinations == DestinationSet::NONE {
            return false;
        }
        let keys = family.ordering_keys(self.request);
        let kind = self.request.kind();
        let concerns_all = keys.is_empty() && relates_keyless_to_all(self.request);
        let has_open_key = self.snapshot.stages_set_keys && restarts_stages(self.request)
            || kind == RepairKind::Redrive
                && family.selected().any(|member| self.awaits_key(member));
        if keys.is_empty() && !concerns_all && !has_open_key {
            return false;
        }
        for target in &self.snapshot.targets {
            let affected = &mut self.affected[usize::from(target.number.0)];
            if destinations.contains(target.number) {
                affected.keys.extend(keys.iter().cloned());
                affected.has_keyless |= concerns_all;
                affected.has_open_key |= has_open_key;
            }
        }
        self.plan.moves_arrivals = true;
        true
    }

    /// Records that an unreleased message moves to the tail. It then also moves at destinations that get no copy, so the
    /// later messages of its key for those must follow it.
    fn mark_displaced(&mut self, member: &FamilyMember) {
        self.displaced.keys.extend(member.message.key.clone());
        self.displaced.has_keyless |= member.message.key.is_none();
        self.displaced.has_open_key |= self.awaits_key(member);
    }

    fn shares_key(&self, standing: &DeliveryHistory<'_>) -> bool {
        self.affected[usize::from(standing.target.number.0)].has_key_of(standing.processed())
    }

    /// Returns true if a waiting copy must move behind the messages that the plan has appended so far. That is the case
    /// if the copy shares a key with one of them, may share one once the stages have run, or if all later messages are
    /// affected.
    ///
    /// For example, 5 is resent with key A, and 6 and 7 have key B. If stages set keys and 7 is unreleased, 7 must
    /// follow, because it may still get key A. If 6 is released, its key is final, and it stays.
    pub(super) fn must_follow(&self, standing: &DeliveryHistory<'_>, copy: &WaitingCopy) -> bool {
        let affected = &self.affected[usize::from(standing.target.number.0)];
        affected.has_keyless
            || self.shares_key(standing)
            || match copy.place {
                WaitingPlace::Unreleased => [affected, &self.displaced].iter().any(|earlier| {
                    earlier.has_keyless
                        || earlier.has_open_key
                        || earlier.has_key_of(standing.newest)
                        || self.snapshot.stages_set_keys && !earlier.keys.is_empty()
                }),
                WaitingPlace::Released => affected.has_open_key,
                WaitingPlace::Parked => affected.has_key_of(standing.newest),
                WaitingPlace::Failed => false,
            }
    }

    /// Plans one origin: first the redrives or copies, if the origin is selected, and then for each destination the
    /// moves and repeats that keep the origin behind earlier ones. Origins must be added in ascending order.
    fn add(&mut self, origin: Sequence, family: &OriginFamily) {
        let snapshot = self.snapshot;
        let standings: Vec<_> = snapshot
            .targets
            .iter()
            .map(|target| DeliveryHistory::of(snapshot, family, target))
            .collect();
        let mut draft = OriginDraft {
            plan: OriginPlan {
                origin,
                changes: Vec::new(),
                possibly_sent: Vec::new(),
                original_bytes: family.original_bytes.values().copied().max().unwrap_or(0),
            },
            to_tail: DestinationSet::NONE,
            in_place: DestinationSet::NONE,
            replaced: BTreeSet::new(),
            moved: BTreeSet::new(),
        };
        if self.request.kind() == RepairKind::Redrive {
            self.add_redrives(&mut draft, family, &standings);
        } else {
            self.add_copies(&mut draft, family, &standings);
        }
        if !draft.plan.changes.is_empty() {
            self.plan.response.messages += 1;
            if family.ordering_keys(self.request).is_empty() {
                self.plan.response.without_key += 1;
            }
        }
        for standing in &standings {
            self.count_selected(&draft, family, standing);
            let has_moved = self.move_waiting(&mut draft, standing);
            let follows = has_moved || draft.is_sent(standing);
            self.repeat_delivered(&mut draft, standing, follows);
        }
        for member in &family.members {
            let mut copies = member.waiting.iter().map(|(copy, _)| copy);
            if copies.any(|copy| {
                copy.place == WaitingPlace::Unreleased && draft.moved.contains(&copy.at)
            }) {
                self.mark_displaced(member);
            }
        }
        // If the records of some later messages have expired, the planner cannot tell whether they had the same key.
        // Report the order as unknown, and likewise if the operator must decide although some were not examined.
        let to_tail = draft.to_tail;
        if self.mark_keys_affected(family, to_tail) && !self.is_receiver_behind() {
            let has_expired = snapshot.hides_later(origin, self.request);
            if has_expired {
                add_to_digest(&mut self.digest, "unknown", BodyId::of(origin), to_tail);
            }
            let is_unexamined = !self.request.out_of_order
                && origin < snapshot.examined_after(self.request)
                && family.ordering_keys(self.request).is_empty();
            for standing in &standings {
                if (has_expired || is_unexamined) && to_tail.contains(standing.target.number) {
                    self.counts(standing).unknown_order += 1;
                }
            }
        }
        if !draft.plan.changes.is_empty() {
            self.plan.origins.push(draft.plan);
        }
    }

    fn add_redrives(
        &mut self,
        draft: &mut OriginDraft,
        family: &OriginFamily,
        standings: &[DeliveryHistory<'_>],
    ) {
        for (redrive, awaiting) in self.redrives_of(family, standings) {
            let set = if redrive.in_place {
                &mut draft.in_place
            } else {
                &mut draft.to_tail
            };
            *set = set.union(awaiting);
            // A message that is redriven in place and fails again keeps its sequence and body. The digest therefore
            // includes the number of events in the message's history, so that the old preview cannot confirm a second
            // redrive.
            let events: usize = family.selected().map(|member| member.events.len()).sum();
            let what = format!("redrive {} after {events}", redrive.at.sequence.0);
            let body = BodyId::of(draft.plan.origin).edited(redrive.edits);
            add_to_digest(&mut self.digest, &what, body, awaiting);
            let origin = draft.plan.origin;
            let keys = family.ordering_keys(self.request);
            self.plan.redrives.push(PlannedRedrive {
                at: redrive.at,
                in_place: redrive.in_place,
                overtaken_by_key: 0,
                is_order_unknown: !redrive.in_place
                    && !keys.is_empty()
                    && self.snapshot.hides_later(origin, self.request),
                origin,
                keys,
            });
            draft.replaced.insert(redrive.at);
            draft.plan.changes.push(RepairChange::Redrive(redrive));
        }
    }

    fn add_copies(
        &mut self,
        draft: &mut OriginDraft,
        family: &OriginFamily,
        standings: &[DeliveryHistory<'_>],
    ) {
        let last = family.members.last();
        let what = format!(
            "copy after {}",
            last.map_or(0, |member| member.message.sequence.0)
        );
        for copy in self.copies_of(family, standings) {
            add_to_digest(&mut self.digest, &what, copy.source.body, copy.destinations);
            draft.to_tail = draft.to_tail.union(copy.destinations);
            draft
                .replaced
                .extend(copy.replaces.iter().map(|(at, _)| *at));
            draft.plan.changes.push(RepairChange::Append(copy));
        }
    }

    /// Returns true if the repair resends messages that the receiver has lost. The receiver has accepted nothing since
    /// the loss, so no message counts as delivered or possibly delivered.
    fn is_receiver_behind(&self) -> bool {
        self.request.selection() == RepairSelection::Missing
    }

    /// Returns true if the new copy replaces every version of the origin that the destination still awaits.
    fn replaces(&self, draft: &OriginDraft, standing: &DeliveryHistory<'_>) -> bool {
        let kind = self.request.kind();
        draft.is_sent(standing) && !matches!(kind, RepairKind::Resend | RepairKind::Redrive)
    }

    fn counts(&mut self, standing: &DeliveryHistory<'_>) -> &mut v1::DestinationRepair {
        let mut targets = self.snapshot.targets.iter();
        let index = targets.position(|target| target.number == standing.target.number);
        &mut self.plan.response.destinations[index.expect("each standing is of a target")]
    }

    fn count_selected(
        &mut self,
        draft: &OriginDraft,
        family: &OriginFamily,
        standing: &DeliveryHistory<'_>,
    ) {
        let has_message = standing.was_delivered() && !self.is_receiver_behind();
        let withdraws = self.replaces(draft, standing) && !standing.waiting.is_empty();
        let was_passed = self.request.kind() == RepairKind::Reprocess
            && standing.was_bypassed()
            && !has_message
            && family.has_origin();
        let counts = self.counts(standing);
        if family.selected().next().is_some() {
            counts.newest_sequence = standing.processed().message.sequence.0;
        }
        if draft.is_sent(standing) {
            count(&mut counts.messages, &mut counts.origins, draft.plan.origin);
            if has_message {
                counts.already_delivered += 1;
            }
            counts.withdrawn += u64::from(withdraws);
            counts.passed_before += u64::from(was_passed);
        }
    }

    /// Moves the origin's waiting copies that must follow the copies of earlier origins. Also records the released
    /// messages that a move or a replacement withdraws from the destination. Returns true if any copy is moved.
    fn move_waiting(&mut self, draft: &mut OriginDraft, standing: &DeliveryHistory<'_>) -> bool {
        let replaces = self.replaces(draft, standing);
        let is_behind = self.is_receiver_behind();
        let mut has_moved = false;
        for (copy, _) in &standing.waiting {
            if !replaces && (draft.replaced.contains(&copy.at) || !self.must_follow(standing, copy))
            {
                continue;
            }
            if copy.place == WaitingPlace::Released {
                self.plan.withdraws_from.insert(standing.target.number);
                if !is_behind && standing.may_have_been_sent(copy) {
                    self.counts(standing).possibly_delivered += 1;
                    draft.plan.possibly_sent.push(copy.at);
                }
            }
            self.plan.unparks_for_destination |=
                copy.place == WaitingPlace::Parked && copy.at.destination.is_some();
            let counts = self.counts(standing);
            let sequence = copy.at.sequence;
            match copy.place {
                _ if replaces => {}
                WaitingPlace::Failed if is_behind => {}
                WaitingPlace::Failed => count(
                    &mut counts.later_dead_letters,
                    &mut counts.later_dead_letter_sequences,
                    sequence,
                ),
                _ => {
                    has_moved = true;
                    count(&mut counts.moved, &mut counts.moved_sequences, sequence);
                    if draft.moved.insert(copy.at) {
                        draft.plan.changes.push(RepairChange::Move(copy.at));
                    }
                }
            }
        }
        has_moved
    }

    /// Handles a message that ends up out of order because the copy of an earlier origin will arrive after it. If the
    /// receiver already has the message, order is restored only by sending it again: either another copy already
    /// `follows`, or a repeat is appended for `repeat_later`. Otherwise the message is counted as out of order.
    fn repeat_delivered(
        &mut self,
        draft: &mut OriginDraft,
        standing: &DeliveryHistory<'_>,
        follows: bool,
    ) {
        let origin = draft.plan.origin;
        let number = standing.target.number;
        let only = DestinationSet::of(number);
        let sequence = standing.newest.message.sequence;
        let has_key = self.shares_key(standing);
        if !standing.was_delivered() || self.is_receiver_behind() {
            // Report later messages of the key that were discarded or got a final rejection. For example, the receiver
            // may have refused a cancellation only because it lacked the lab order that is now being sent.
            let is_discarded =
                self.request.kind() == RepairKind::Redrive && standing.is_discarded();
            if has_key && (is_discarded || standing.is_finally_rejected() && !follows) {
                let counts = self.counts(standing);
                count(
                    &mut counts.later_discarded,
                    &mut counts.later_discarded_sequences,
                    sequence,
                );
            }
            return;
        }
        let has_keyless = self.affected[usize::from(number.0)].has_keyless;
        if !has_key && !has_keyless && !draft.is_sent(standing) {
            return;
        }
        // Leave out of the digest what is only counted after a message without a key. Otherwise every delivery on the
        // interface would make the preview stale.
        if has_key || self.request.repeat_later || draft.is_sent(standing) {
            let what = if follows { "follows" } else { "passed" };
            add_to_digest(&mut self.digest, what, BodyId::of(origin), only);
        }
        if has_key {
            self.counts(standing).overtaken_by_key += 1;
        }
        match standing.repeatable() {
            _ if follows => {}
            Ok(source) if self.request.repeat_later => {
                add_to_digest(&mut self.digest, "repeat", source.message.body, only);
                let counts = self.counts(standing);
                count(&mut counts.repeated, &mut counts.repeated_origins, origin);
                draft.plan.changes.push(RepairChange::Append(RepairCopy {
                    is_repeat: true,
                    ..copy_for(standing, source)
                }));
            }
            _ => {
                if let Some(key) = &standing.processed().message.key {
                    let origins = self.overtaking.entry(key.clone()).or_default();
                    if origins.last() != Some(&origin) {
                        origins.push(origin);
                    }
                }
                let counts = self.counts(standing);
                count(
                    &mut counts.out_of_order,
                    &mut counts.out_of_order_sequences,
                    sequence,
                );
            }
        }
    }
}

/// Adds `sequence` to the finding for `reason`, creating that finding if needed.
pub(super) fn add_finding(
    findings: &mut Vec<v1::RepairFinding>,
    reason: RepairReason,
    sequence: Sequence,
) {
    let index = findings
        .iter()
        .position(|finding| finding.reason() == reason)
        .unwrap_or_else(|| {
            findings.push(v1::RepairFinding {
                reason: reason.into(),
                ..Default::default()
            });
            findings.len() - 1
        });
    let finding = &mut findings[index];
    count(&mut finding.messages, &mut finding.sequences, sequence);
}

/// Increments `total`, and lists `sequence` in `first` if that list still has room.
fn count(total: &mut u64, first: &mut Vec<u64>, sequence: Sequence) {
    *total += 1;
    if first.len() < LISTED_MAX {
        first.push(sequence.0);
    }
}
