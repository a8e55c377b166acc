//! The planner: goes through the origins in order, and decides for each destination what is appended, withdrawn, moved
//! or repeated. It reads nothing itself.

use super::families::{Families, Family, Member, Snapshot};
use super::standing::Standing;
use ordo_core::{
    DeadLetterKey, DestinationSet, MessageKey, RepairChange, RepairCopy, Sequence, WaitingCopy,
    WaitingPlace,
};
use ordo_wire::v1::{self, RepairKind, RepairReason, RepairSelection};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// Sequences in one list of a response.
const LISTED_MAX: usize = 1_000;

/// What is left to do of a repair.
#[derive(Default)]
pub(super) struct Plan {
    /// In order of origin. The copies lack their new contents.
    pub(super) origins: Vec<OriginPlan>,
    /// It has an entry for each destination, in the order of their numbers.
    pub(super) response: v1::RepairMessagesResponse,
    /// The destinations that lose a released message.
    pub(super) withdraws_from: DestinationSet,
    /// True if new messages have to stay behind the repaired ones.
    pub(super) moves_arrivals: bool,
}

/// The changes of one origin.
pub(super) struct OriginPlan {
    pub(super) origin: Sequence,
    pub(super) changes: Vec<RepairChange>,
    pub(super) possibly_sent: Vec<DeadLetterKey>,
    pub(super) original_bytes: usize,
}

/// What the repair has sent to one destination so far.
#[derive(Clone, Default)]
struct Affected {
    keys: BTreeSet<MessageKey>,
    /// A message without a key may concern any later one.
    has_keyless: bool,
}

struct Planner<'a> {
    snapshot: &'a Snapshot,
    request: &'a v1::RepairMessagesRequest,
    named: DestinationSet,
    affected: Vec<Affected>,
    digest: Sha256,
    plan: Plan,
}

impl Plan {
    pub(super) async fn new(
        snapshot: &Snapshot,
        request: &v1::RepairMessagesRequest,
        families: &Families,
    ) -> Self {
        let mut planner = Planner {
            snapshot,
            request,
            named: named_destinations(snapshot, request),
            affected: vec![Affected::default(); snapshot.targets.len()],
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
            // All waiting messages move, whatever their keys.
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
            note(&mut planner.plan.response.left_out, reason, *sequence);
        }
        let unfinished = snapshot.repairs.unfinished.as_deref();
        for (origin, family) in &families.by_origin {
            tokio::task::coop::consume_budget().await;
            match unfinished.filter(|it| *origin <= it.progress.through_origin) {
                Some(unfinished) => planner.recall(family, unfinished.began_after),
                None => planner.add(*origin, family),
            }
        }
        let mut plan = planner.plan;
        if request.selection() == RepairSelection::Missing {
            // The range also has skip markers and earlier copies, which the receiver does not lack.
            plan.response.left_out.retain(|finding| {
                matches!(
                    finding.reason(),
                    RepairReason::NotKept | RepairReason::EditNotKept
                )
            });
        }
        plan.response.preview = planner.digest.finalize()[..12]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        plan
    }
}

fn named_destinations(snapshot: &Snapshot, request: &v1::RepairMessagesRequest) -> DestinationSet {
    let names = &request.destinations;
    snapshot
        .targets
        .iter()
        .filter(|it| names.is_empty() || names.contains(&it.name))
        .map(|it| it.number)
        .collect()
}

impl Planner<'_> {
    /// Takes account of an origin that an earlier command of the repair has dealt with.
    fn recall(&mut self, family: &Family, began_after: Sequence) {
        if family.selected().next().is_some() {
            for copy in family
                .members
                .iter()
                .filter(|it| it.message.sequence > began_after && it.details.resend_of.is_some())
            {
                self.affect(family, copy.destinations.union(copy.details.only_for));
            }
        }
    }

    fn affect(&mut self, family: &Family, destinations: DestinationSet) {
        // A resend without a key only goes to the tail, unless the operator asks for more.
        let is_keyless = family.keys().next().is_none();
        if is_keyless && self.request.kind() == RepairKind::Resend && !self.request.repeat_later {
            return;
        }
        for (affected, target) in self.affected.iter_mut().zip(&self.snapshot.targets) {
            if destinations.contains(target.number) {
                affected.keys.extend(family.keys().cloned());
                affected.has_keyless |= is_keyless;
                self.plan.moves_arrivals = true;
            }
        }
    }

    fn add(&mut self, origin: Sequence, family: &Family) {
        let standings = Vec::from_iter(
            self.snapshot
                .targets
                .iter()
                .map(|it| Standing::of(self.snapshot, family, it)),
        );
        let copies = self.copies_of(family, &standings);
        let sent_to: DestinationSet = copies
            .iter()
            .flat_map(|it| it.destinations.numbers())
            .collect();
        let mut taken =
            BTreeSet::from_iter(copies.iter().flat_map(|it| &it.replaces).map(|(at, _)| *at));
        for copy in &copies {
            let last = family.members.last().map(|it| it.message.sequence);
            self.digest
                .update(format!("{:?}", (copy.source.body, copy.destinations, last)));
        }
        self.plan.response.messages += u64::from(!copies.is_empty());
        let mut changes = Vec::from_iter(copies.into_iter().map(RepairChange::Append));
        let mut possibly_sent = Vec::new();
        // A receiver that is behind has neither the selected messages nor any that was sent after them.
        let is_behind = self.request.selection() == RepairSelection::Missing;
        for (index, standing) in standings.iter().enumerate() {
            let (number, affected) = (standing.target.number, &self.affected[index]);
            let counts = &mut self.plan.response.destinations[index];
            let is_sent = sent_to.contains(number);
            let has_key = family.keys().any(|key| affected.keys.contains(key));
            let is_later = has_key || affected.has_keyless;
            let replaces = is_sent && self.request.kind() != RepairKind::Resend;
            let has_message = standing.was_delivered() && !is_behind;
            if is_sent {
                count(&mut counts.messages, &mut counts.origins, origin);
                counts.already_delivered += u64::from(has_message);
                counts.withdrawn += u64::from(replaces && !standing.waiting.is_empty());
            }

            // A stage may yet give it the key of a repaired message, or a reprocessed message its key.
            let may_share_key = |copy: &WaitingCopy| {
                self.snapshot.stages_set_keys
                    && !affected.keys.is_empty()
                    && (copy.place == WaitingPlace::Unreleased
                        || copy.place == WaitingPlace::Released
                            && self.request.kind() == RepairKind::Reprocess)
            };
            let mut follows = is_sent;
            for (copy, _) in standing
                .waiting
                .iter()
                .filter(|(it, _)| replaces || is_later || may_share_key(it))
            {
                if copy.place == WaitingPlace::Released {
                    self.plan.withdraws_from.insert(number);
                    if !is_behind && standing.may_have_been_sent(copy) {
                        counts.possibly_delivered += 1;
                        possibly_sent.push(copy.at);
                    }
                }
                if replaces || is_behind && copy.place == WaitingPlace::Failed {
                    continue;
                }
                if copy.place == WaitingPlace::Failed {
                    counts.later_dead_letters += 1;
                } else {
                    follows = true;
                    counts.moved += 1;
                    changes.extend(taken.insert(copy.at).then_some(RepairChange::Move(copy.at)));
                }
            }

            let is_passed = has_key || is_later && self.request.repeat_later;
            if has_message && (is_sent || is_passed) {
                self.digest
                    .update(format!("{:?}", (origin, number, follows)));
                counts.overtaken_by_key += u64::from(has_key);
                match standing.repeatable() {
                    _ if follows => {}
                    Ok(source) if self.request.repeat_later => {
                        self.digest.update(format!("{:?}", source.message.body));
                        count(&mut counts.repeated, &mut counts.repeated_origins, origin);
                        changes.push(RepairChange::Append(RepairCopy {
                            is_repeat: true,
                            ..copy_for(standing, source)
                        }));
                    }
                    _ => counts.out_of_order += 1,
                }
            }
        }
        self.affect(family, sent_to);
        if !changes.is_empty() {
            self.plan.origins.push(OriginPlan {
                origin,
                changes,
                possibly_sent,
                original_bytes: family.original_bytes.unwrap_or(0),
            });
        }
    }

    /// The new copies of a family, if it is selected. Notes what is left out.
    fn copies_of(&mut self, family: &Family, standings: &[Standing<'_>]) -> Vec<RepairCopy> {
        let mut selected = family.selected().map(|it| it.message.sequence);
        let Some(sequence) = selected.next_back() else {
            return Vec::new();
        };
        let response = &mut self.plan.response;
        for earlier in selected {
            note(&mut response.left_out, RepairReason::LaterCopy, earlier);
        }
        // New routing must not take it to another destination than the one for which it was withdrawn or edited.
        let is_guarded = self.request.kind() == RepairKind::Reprocess
            && self.request.selection() != RepairSelection::Named;
        let decision = standings.iter().filter_map(Standing::decision).min();
        let (mut copies, mut reasons, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
        for standing in standings
            .iter()
            .filter(|it| self.named.contains(it.target.number))
        {
            let elsewhere = decision.filter(|_| standing.was_passed());
            match (
                standing.judge(self.request),
                elsewhere.filter(|_| is_guarded),
            ) {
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
        if let Some(copy) = copies
            .first_mut()
            .filter(|_| is_guarded && decision.is_none())
        {
            // The filter has matched it elsewhere, and the stages may now route it to these.
            for standing in standings
                .iter()
                .filter(|it| it.was_passed() && self.named.contains(it.target.number))
            {
                copy.destinations.insert(standing.target.number);
            }
        }
        if self.request.kind() != RepairKind::Resend && !copies.is_empty() {
            match merged(std::mem::take(&mut copies), standings) {
                Ok(copy) => copies.push(copy),
                Err(reason) => reasons.push(reason),
            }
        }
        let reason = reasons
            .into_iter()
            .min()
            .unwrap_or(RepairReason::NoDestination);
        if copies.is_empty() {
            note(&mut response.left_out, reason, sequence);
            return copies;
        }
        let misses_edit =
            self.request.kind() == RepairKind::Edit && reason == RepairReason::NotDelivered;
        if reason < RepairReason::NotDelivered || misses_edit {
            note(&mut response.partly_left_out, reason, sequence);
        }
        if let Some(warning) = warnings.into_iter().min() {
            note(&mut response.outdated, warning, sequence);
        }
        copies
    }
}

/// A copy for one destination.
fn copy_for(standing: &Standing<'_>, source: &Member) -> RepairCopy {
    RepairCopy {
        source: source.message.clone(),
        rejected: standing.rejected.clone(),
        edit: None,
        destinations: DestinationSet::of(standing.target.number),
        replaces: Vec::new(),
        is_repeat: false,
    }
}

/// One copy in place of several, which replaces their waiting copies, and so also goes to whoever else awaits those.
fn merged(copies: Vec<RepairCopy>, standings: &[Standing<'_>]) -> Result<RepairCopy, RepairReason> {
    let approved: DestinationSet = copies
        .iter()
        .flat_map(|it| it.destinations.numbers())
        .collect();
    let copy = copies.into_iter().max_by_key(|it| it.source.sequence);
    let mut copy = copy.ok_or(RepairReason::NoDestination)?;
    copy.destinations = DestinationSet::NONE;
    let mut needed = approved;
    while let Some(standing) = standings.iter().find(|it| {
        needed.contains(it.target.number) && !copy.destinations.contains(it.target.number)
    }) {
        if let Some(reason) = standing
            .decision()
            .filter(|_| !approved.contains(standing.target.number))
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

fn note(findings: &mut Vec<v1::RepairFinding>, reason: RepairReason, sequence: Sequence) {
    let index = findings
        .iter()
        .position(|it| it.reason() == reason)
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

fn count(total: &mut u64, first: &mut Vec<u64>, sequence: Sequence) {
    *total += 1;
    if first.len() < LISTED_MAX {
        first.push(sequence.0);
    }
}
