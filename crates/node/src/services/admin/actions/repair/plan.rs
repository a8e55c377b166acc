//! The repair planner. It goes through the origins in ascending order, and decides for each destination what is
//! appended, withdrawn, moved or repeated. It does no I/O: the `families` module reads its input.
//!
//! A repair appends its copies at the tail, behind newer messages of the same key. To restore their order, the planner
//! *moves* the undelivered ones behind the copy. With `repeat_later` it also *repeats* the delivered ones.
//!
//! For example, on an interface whose stages set no keys, 5 and 6 are delivered, and 7 and 8 wait for delivery. Message
//! 7 has key B, and the others have key A. Reprocessing 5 with `repeat_later` appends its copy as 9, repeats 6 as 10,
//! leaves 7 in place, and moves 8 to 11. Without `repeat_later`, 8 moves to 10, and 6 is counted as out of order.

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

/// The most entries that one list in a response can have.
pub(super) const LISTED_MAX: usize = 1_000;

/// What is left to do of a repair.
#[derive(Default)]
pub(super) struct InterfaceRepairPlan {
    /// The changes, in order of origin. Edited or original contents are added later, when the commands are built.
    pub(super) origins: Vec<OriginPlan>,
    /// The summary for the operator. Its `destinations` are indexed by destination number.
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

/// The keys of the selected messages that the plan has so far appended for one destination. They determine which later
/// messages must be moved or repeated there.
#[derive(Clone, Default)]
struct Affected {
    keys: BTreeSet<MessageKey>,
    /// True if all later messages are affected, whatever their keys. A repaired message without a key can cause this,
    /// because it may be related to any of them.
    has_keyless: bool,
    /// True if an appended message has yet to pass stages that may give it the key of any later message.
    has_open_key: bool,
}

pub(super) struct Planner<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) request: &'a v1::RepairMessagesRequest,
    pub(super) named: DestinationSet,
    /// The dead letters that a redrive request selects.
    pub(super) dead_letters: BTreeSet<DeadLetterKey>,
    affected: Vec<Affected>,
    digest: Sha256,
    pub(super) plan: InterfaceRepairPlan,
}

impl InterfaceRepairPlan {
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
            affected: vec![Affected::default(); snapshot.config.destinations.len()],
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
            note(&mut planner.plan.response.left_out, reason, *sequence);
        }
        let unfinished = snapshot.repairs.unfinished.as_deref();
        for (origin, family) in &families.by_origin {
            tokio::task::coop::consume_budget().await;
            match unfinished.filter(|unfinished| *origin <= unfinished.progress.through_origin) {
                Some(unfinished) => planner.recall(family, unfinished.began_after),
                None => planner.add(*origin, family),
            }
        }
        let mut plan = planner.plan;
        if request.selection() == RepairSelection::Missing {
            // The selected range also covers skip markers and superseded copies, which the receiver does not need.
            // Report only the messages that cannot be sent because their records or contents are gone.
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
        .filter(|target| names.is_empty() || names.contains(&target.name))
        .map(|target| target.number)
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

/// Adds one planned action to the digest by which an operator confirms a preview. The format must not change, because a
/// leader that runs another version of Ordo may have to compute the same digest.
fn announce(digest: &mut Sha256, what: &str, body: BodyId, destinations: DestinationSet) {
    digest.update(format!("\n{what} {} {} ", body.origin().0, body.edits()));
    for number in destinations.numbers() {
        digest.update([number.0]);
    }
}

impl Planner<'_> {
    /// Rebuilds `affected` for an origin that an earlier command of this repair has already handled, so that later
    /// origins still move behind its copies.
    fn recall(&mut self, family: &Family, began_after: Sequence) {
        if family.selected().next().is_some() {
            for copy in family.members.iter().filter(|member| {
                member.message.sequence > began_after && member.details.resend_of.is_some()
                    || member.details.planned_as() > Some(began_after)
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

    /// Records that a copy of the family is appended for these destinations, so that later messages of its keys follow
    /// it. Returns false if no later message has to.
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

    fn shares_key(&self, standing: &Standing<'_>) -> bool {
        let affected = &self.affected[usize::from(standing.target.number.0)];
        standing
            .processed()
            .message
            .key
            .as_ref()
            .is_some_and(|key| affected.keys.contains(key))
    }

    /// True if a waiting copy belongs behind the messages that the plan has appended so far, because it shares a key
    /// with one of them, may do so once the stages have run, or because all later messages are affected.
    ///
    /// For example, 5 is resent with key A, and 6 and 7 have key B. If stages set keys and 7 is unreleased, 7 must
    /// follow, because it may still get key A. If 6 is released, its key is final, and it stays.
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

    /// Plans one origin: first its redrives or copies, if it is selected, and then for each destination the moves and
    /// repeats that keep it behind the earlier origins. Origins must be added in ascending order.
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
                // A message that is redriven in place and fails again keeps its sequence and body. The digest includes
                // its number of events, so that the old preview cannot confirm a second redrive.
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
        // A receiver that is behind has lost the selected messages and has accepted nothing since. So no message counts
        // as delivered or possibly delivered to it.
        let is_behind = self.request.selection() == RepairSelection::Missing;
        for (index, standing) in standings.iter().enumerate() {
            let number = standing.target.number;
            let only = DestinationSet::of(number);
            let is_sent = to_tail.union(in_place).contains(number);
            let has_key = self.shares_key(standing);
            let is_later =
                has_key || self.affected[usize::from(standing.target.number.0)].has_keyless;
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
                if has_message {
                    counts.already_delivered += 1;
                }
                if replaces && !standing.waiting.is_empty() {
                    counts.withdrawn += 1;
                }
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

            // Here "passed" means that the copy of an earlier origin will arrive after this message. If the receiver
            // already has this message, the order is restored only if another copy of it follows, or a repeat.
            let is_passed = has_key || is_later && self.request.repeat_later;
            if has_message && (is_sent || is_passed) {
                announce(
                    &mut self.digest,
                    if follows { "follows" } else { "passed" },
                    BodyId::of(origin),
                    only,
                );
                if has_key {
                    counts.overtaken_by_key += 1;
                }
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
        // The records of some later messages have expired, so the planner cannot tell whether they had the same key.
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

fn count(total: &mut u64, first: &mut Vec<u64>, sequence: Sequence) {
    *total += 1;
    if first.len() < LISTED_MAX {
        first.push(sequence.0);
    }
}
