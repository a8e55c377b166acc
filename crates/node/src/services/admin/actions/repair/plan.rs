//! The planner: goes through the origins in order, and decides for each destination what is appended, withdrawn, moved
//! or repeated. It reads nothing itself.

use super::copies::copy_for;
use super::families::{Families, Family, Member, Snapshot};
use super::request::restarts;
use super::standing::Standing;
use ordo_core::{
    BodyId, DeadLetterKey, DestinationSet, MessageKey, RepairChange, RepairCopy, Sequence, Status,
    WaitingCopy, WaitingPlace,
};
use ordo_wire::v1::{self, RepairKind, RepairReason, RepairSelection};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// Sequences in one list of a response.
pub(super) const LISTED_MAX: usize = 1_000;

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
    /// A stage may yet give one of them the key of any later message.
    has_open_key: bool,
}

pub(super) struct Planner<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) request: &'a v1::RepairMessagesRequest,
    pub(super) named: DestinationSet,
    /// Those that a redrive selects.
    pub(super) dead_letters: BTreeSet<DeadLetterKey>,
    affected: Vec<Affected>,
    digest: Sha256,
    pub(super) plan: Plan,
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
            dead_letters: selected_dead_letters(snapshot, request),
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

fn selected_dead_letters(
    snapshot: &Snapshot,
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

/// Adds a line to the digest of a preview. Its form is fixed, so that another version can confirm the plan.
fn announce(digest: &mut Sha256, what: &str, body: BodyId, destinations: DestinationSet) {
    digest.update(format!("\n{what} {} {} ", body.origin().0, body.edits()));
    for number in destinations.numbers() {
        digest.update([number.0]);
    }
}

impl Planner<'_> {
    /// Takes account of an origin that an earlier command of the repair has dealt with.
    fn recall(&mut self, family: &Family, began_after: Sequence) {
        if family.selected().next().is_some() {
            for copy in family.members.iter().filter(|it| {
                it.message.sequence > began_after && it.details.resend_of.is_some()
                    || it.details.planned_as() > Some(began_after)
            }) {
                self.affect(family, copy.destinations.union(copy.details.only_for));
            }
        }
    }

    /// True if a message has failed in a stage before any stage has set its key, and one may do so yet.
    pub(super) fn awaits_key(&self, member: &Member) -> bool {
        self.snapshot.stages_set_keys
            && member.status != Status::Ready
            && member.details.producer_key() == member.message.key.as_ref()
    }

    /// Notes that a family goes to the tail. Returns false if no later message has to follow it.
    fn affect(&mut self, family: &Family, destinations: DestinationSet) -> bool {
        if destinations == DestinationSet::NONE {
            return false;
        }
        let keys = family.keys_under(self.request);
        let kind = self.request.kind();
        let concerns_all = keys.is_empty()
            && match kind {
                RepairKind::Redrive => false,
                RepairKind::Resend => self.request.repeat_later,
                _ => true,
            };
        let has_open_key = self.snapshot.stages_set_keys && restarts(self.request)
            || kind == RepairKind::Redrive
                && family.selected().any(|member| self.awaits_key(member));
        if keys.is_empty() && !concerns_all && !has_open_key {
            return false;
        }
        for (affected, target) in self.affected.iter_mut().zip(&self.snapshot.targets) {
            if destinations.contains(target.number) {
                affected.keys.extend(keys.iter().cloned());
                affected.has_keyless |= concerns_all;
                affected.has_open_key |= has_open_key;
            }
        }
        self.plan.moves_arrivals = true;
        true
    }

    fn shares_key(&self, standing: &Standing<'_>) -> bool {
        let affected = &self.affected[usize::from(standing.target.number.0)];
        standing
            .processed()
            .message
            .key
            .as_ref()
            .is_some_and(|key| affected.keys.contains(key))
    }

    /// True if a waiting copy has, or may yet have, the key of a message that the repair has sent so far.
    pub(super) fn must_follow(&self, standing: &Standing<'_>, copy: &WaitingCopy) -> bool {
        let affected = &self.affected[usize::from(standing.target.number.0)];
        affected.has_keyless
            || self.shares_key(standing)
            || match copy.place {
                WaitingPlace::Unreleased => {
                    affected.has_open_key
                        || self.snapshot.stages_set_keys && !affected.keys.is_empty()
                }
                WaitingPlace::Released => affected.has_open_key,
                WaitingPlace::Parked => standing
                    .newest
                    .message
                    .key
                    .as_ref()
                    .is_some_and(|key| affected.keys.contains(key)),
                WaitingPlace::Failed => false,
            }
    }

    fn add(&mut self, origin: Sequence, family: &Family) {
        let snapshot = self.snapshot;
        let standings: Vec<_> = snapshot
            .targets
            .iter()
            .map(|target| Standing::of(snapshot, family, target))
            .collect();
        let kind = self.request.kind();
        let mut changes = Vec::new();
        let mut taken = BTreeSet::new();
        let mut to_tail = DestinationSet::NONE;
        let mut in_place = DestinationSet::NONE;
        if kind == RepairKind::Redrive {
            for (redrive, awaiting) in self.redrives_of(family, &standings) {
                let set = if redrive.in_place {
                    &mut in_place
                } else {
                    &mut to_tail
                };
                *set = set.union(awaiting);
                // A message that fails again in place differs only in its history.
                let events: usize = family.selected().map(|member| member.events.len()).sum();
                let what = format!("redrive {} after {events}", redrive.at.sequence.0);
                announce(
                    &mut self.digest,
                    &what,
                    BodyId::of(origin).edited(redrive.edits),
                    awaiting,
                );
                taken.insert(redrive.at);
                changes.push(RepairChange::Redrive(redrive));
            }
        } else {
            for copy in self.copies_of(family, &standings) {
                let last = family
                    .members
                    .last()
                    .map_or(0, |member| member.message.sequence.0);
                announce(
                    &mut self.digest,
                    &format!("copy after {last}"),
                    copy.source.body,
                    copy.destinations,
                );
                to_tail = to_tail.union(copy.destinations);
                taken.extend(copy.replaces.iter().map(|(at, _)| *at));
                changes.push(RepairChange::Append(copy));
            }
        }
        if !changes.is_empty() {
            self.plan.response.messages += 1;
            if family.keys_under(self.request).is_empty() {
                self.plan.response.without_key += 1;
            }
        }
        let own = taken.clone();
        let mut possibly_sent = Vec::new();
        // A receiver that is behind has neither the selected messages nor any that was sent after them.
        let is_behind = self.request.selection() == RepairSelection::Missing;
        for (index, standing) in standings.iter().enumerate() {
            let number = standing.target.number;
            let only = DestinationSet::of(number);
            let is_sent = to_tail.union(in_place).contains(number);
            let has_key = self.shares_key(standing);
            let is_later = has_key || self.affected[index].has_keyless;
            let replaces = is_sent && !matches!(kind, RepairKind::Resend | RepairKind::Redrive);
            let leaving: Vec<_> = standing
                .waiting
                .iter()
                .filter(|(copy, _)| {
                    replaces || !own.contains(&copy.at) && self.must_follow(standing, copy)
                })
                .collect();
            let counts = &mut self.plan.response.destinations[index];
            if family.selected().next().is_some() {
                counts.newest_sequence = standing.processed().message.sequence.0;
            }
            let has_message = standing.was_delivered() && !is_behind;
            if is_sent {
                count(&mut counts.messages, &mut counts.origins, origin);
                counts.already_delivered += u64::from(has_message);
                counts.withdrawn += u64::from(replaces && !standing.waiting.is_empty());
                if kind == RepairKind::Reprocess
                    && standing.was_passed()
                    && !has_message
                    && family.has_origin()
                {
                    counts.passed_before += 1;
                }
            }

            let mut follows = is_sent;
            for (copy, _) in leaving {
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
                announce(
                    &mut self.digest,
                    if follows { "follows" } else { "passed" },
                    BodyId::of(origin),
                    only,
                );
                counts.overtaken_by_key += u64::from(has_key);
                match standing.repeatable() {
                    _ if follows => {}
                    Ok(source) if self.request.repeat_later => {
                        announce(&mut self.digest, "repeat", source.message.body, only);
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
        if self.affect(family, to_tail) && origin < snapshot.forgotten_through && !is_behind {
            announce(&mut self.digest, "unknown", BodyId::of(origin), to_tail);
            for (counts, target) in self
                .plan
                .response
                .destinations
                .iter_mut()
                .zip(&snapshot.targets)
            {
                if to_tail.contains(target.number) {
                    counts.unknown_order += 1;
                }
            }
        }
        if !changes.is_empty() {
            self.plan.origins.push(OriginPlan {
                origin,
                changes,
                possibly_sent,
                original_bytes: family.original_bytes.values().copied().max().unwrap_or(0),
            });
        }
    }
}

pub(super) fn note(
    findings: &mut Vec<v1::RepairFinding>,
    reason: RepairReason,
    sequence: Sequence,
) {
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
