//! Combines a dependency's outage into one problem. The problem covers the messages that wait for the circuit breaker,
//! the *casualties* (messages that have failed permanently in the outage), and the final rejections.
//!
//! Each interface contributes its own part, so a caller's scope limits the counts and the reason as for any problem.
//! Whether the outage is still going on is known only when all parts are collected; see [`conclude`].

use super::cause::FindingReason;
use super::findings::{AffectedMessage, InterfaceExamination, InterfaceFinding};
use super::key_holds::HOLDS_EXAMINED_MAX;
use super::survey::SurveyRow;
use super::unproven::is_unproven;
use crate::fixed_map::FixedMap;
use crate::ids::{DestinationKey, MessageRef};
use crate::leader::LeaderView;
use ordo_core::limits::REJECTION_ALARM_MS;
use ordo_core::{
    Breaker, DeadLetterKey, DeadLetterPlace, DependencyId, Interface, InterfaceId, Sequence,
    UncountedFailure, WallTime,
};
use ordo_wire::v1::{self, ProblemDetail, ProblemKind};
use std::collections::{BTreeMap, BTreeSet};

/// Minimum number of unresolved recent failures for a dependency to count as failing. Without this, a dependency with
/// no traffic would stay critical after an operator has resolved everything.
const UNRESOLVED_MIN: usize = 10;
/// Maximum time for which a dependency's problem is postponed because earlier tries are still in flight, in
/// milliseconds.
const OPEN_TRIES_MS: u64 = 30_000;
/// Number of an interface's unreleased messages that are searched for a first try that is still in flight.
const OPEN_TRIES_EXAMINED: usize = 20;
/// The name of the only stage of the interface in which the gateway stores refused frames.
const REFUSED_STAGE: &str = "refused";

/// The kinds that a dependency's problem can have, in ascending priority. The problem takes the highest kind that
/// applies on any interface. The kind is `Unspecified`, meaning no problem, if messages have only just begun to wait,
/// or final rejections have only just been listed.
const KINDS: [ProblemKind; 5] = [
    ProblemKind::Unspecified,
    ProblemKind::ManyRejections,
    ProblemKind::FailedInOutage,
    ProblemKind::FailureBurst,
    ProblemKind::DependencyFailing,
];

/// The messages that have failed permanently in outages, grouped by interface. They are collected one circuit breaker
/// at a time, so that the machine thread is never blocked for long.
#[derive(Default)]
pub(crate) struct Casualties {
    unread_breakers: Vec<DependencyId>,
    by_interface: FixedMap<InterfaceId, Vec<Casualty>>,
    failing: BTreeSet<DependencyId>,
    /// The dependencies that keep failing, each with the interfaces of its recent failures, resolved or not.
    still_failing: BTreeMap<DependencyId, BTreeSet<InterfaceId>>,
}

/// A message that has failed permanently during an outage of a dependency.
struct Casualty {
    at: DeadLetterKey,
    dependency: DependencyId,
    /// True if this failure is one of those that make the dependency count as failing now.
    is_current: bool,
}

/// Additional data for one interface's entry in the status problem about a dependency's outage.
#[derive(Clone, Debug)]
pub(super) struct OutagePart {
    pub(super) dependency: DependencyId,
    /// The failure reason of each message, with a flag that is true if the reason describes how the dependency is
    /// failing now.
    pub(super) reasons: Vec<(FindingReason, bool)>,
    /// The messages that wait for the circuit breaker. They are added to the interface's list of affected messages
    /// (`members`) if the dependency is failing.
    excused: Vec<AffectedMessage>,
    /// True if the interface's senders are told of the dependency's rejections, which are too many. Those messages need
    /// no operator, so they are not counted.
    is_rejecting: bool,
    /// Number of final rejections that need an operator. There can be a million, so they are not kept in the
    /// interface's list of affected messages (`members`).
    pub(super) rejections: u64,
    /// Number of messages parked behind keys that are held by messages which failed in this outage.
    pub(super) parked: u64,
    /// The kind of problem that the waiting messages and the final rejections indicate. This kind takes effect only if
    /// no interface has tries in flight that could disprove the outage.
    presumed_kind: ProblemKind,
    /// True while first tries that began before the failures are still in flight. If they pass, the failed messages
    /// were bad and there is no outage.
    has_open_tries: bool,
}

impl Casualties {
    pub(crate) fn begin(view: &LeaderView<'_>) -> Self {
        let breakers = view.state.breakers().iter();
        let listing = breakers.filter(|(_, breaker)| {
            breaker.casualties().next().is_some() || breaker.is_failing(view.cluster_time())
        });
        Self {
            unread_breakers: listing.map(|(dependency, _)| dependency).collect(),
            ..Self::default()
        }
    }

    /// Collects the failed messages of the next circuit breaker. Returns false if no breaker was left.
    pub(crate) fn read_next(&mut self, view: &LeaderView<'_>) -> bool {
        let Some(dependency) = self.unread_breakers.pop() else {
            return false;
        };
        let Some(breaker) = view.state.breakers().get(dependency) else {
            return true;
        };
        let unresolved = breaker.recent_failures().filter(|(id, at)| {
            view.state
                .interface(*id)
                .is_some_and(|interface| interface.is_unresolved(*at))
        });
        let recent: BTreeSet<_> = unresolved.collect();
        let is_failing = breaker.is_failing(view.cluster_time())
            && !breaker.has_stopped_failing()
            && recent.len() >= UNRESOLVED_MIN;
        if is_failing {
            self.failing.insert(dependency);
        }
        if breaker.keeps_failing(view.cluster_time()) {
            let interfaces = breaker.recent_failures().map(|(id, _)| id).collect();
            self.still_failing.insert(dependency, interfaces);
        }
        for (id, at) in breaker.casualties() {
            let is_current = is_failing && recent.contains(&(id, at));
            self.by_interface.entry(id).or_default().push(Casualty {
                at,
                dependency,
                is_current,
            });
        }
        true
    }
}

/// One interface's outage findings under construction, by dependency.
#[derive(Default)]
struct OutageFindings(BTreeMap<DependencyId, (InterfaceFinding, OutagePart)>);

impl OutageFindings {
    fn of(
        &mut self,
        dependency: DependencyId,
        place: Option<DeadLetterPlace>,
    ) -> &mut (InterfaceFinding, OutagePart) {
        self.0.entry(dependency).or_insert_with(|| {
            let finding = InterfaceFinding {
                place,
                ..InterfaceFinding::new(ProblemKind::Unspecified, 0, 0)
            };
            (
                finding,
                OutagePart {
                    dependency,
                    reasons: Vec::new(),
                    excused: Vec::new(),
                    is_rejecting: false,
                    rejections: 0,
                    parked: 0,
                    presumed_kind: ProblemKind::Unspecified,
                    has_open_tries: false,
                },
            )
        })
    }
}

impl InterfaceExamination<'_> {
    /// Returns one finding for each dependency for which this interface has messages that are waiting, have failed or
    /// got a final rejection.
    pub(super) fn outages(&self) -> impl Iterator<Item = InterfaceFinding> {
        let interface = self.interface;
        let mut parts = OutageFindings::default();
        for (place, excused) in self.excused() {
            self.add_excused(&mut parts, place, excused);
        }
        if let Some(casualties) = self.casualties.by_interface.get(&interface.id)
            && reported_event(interface).is_none()
        {
            self.add_casualties(&mut parts, casualties);
        }
        self.add_listed_rejections(&mut parts);
        self.add_untold_rejections(&mut parts);
        self.add_rejection_alarms(&mut parts);
        parts
            .0
            .into_values()
            .map(|(finding, part)| InterfaceFinding {
                outage: Some(Box::new(part)),
                ..finding
            })
    }

    /// Returns a message whose failure is excused for each stage and destination that has one and is not stopped.
    pub(super) fn excused(
        &self,
    ) -> impl Iterator<Item = (DeadLetterPlace, (Sequence, &UncountedFailure))> {
        let interface = self.interface;
        let in_stages = interface.stages.keys().filter_map(|stage| {
            let excused = interface.excused_in(*stage)?;
            (!interface.is_work_stopped()).then_some((DeadLetterPlace::Stage(*stage), excused))
        });
        let at_destinations =
            interface
                .numbered_destinations()
                .filter_map(|(number, destination)| {
                    let excused = interface.excused_at(number)?;
                    (!interface.is_delivery_held() && destination.operator_hold().is_none())
                        .then_some((DeadLetterPlace::Destination(number), excused))
                });
        in_stages.chain(at_destinations)
    }

    fn add_excused(
        &self,
        parts: &mut OutageFindings,
        place: DeadLetterPlace,
        (sequence, trouble): (Sequence, &UncountedFailure),
    ) {
        let (destination, last) = match place {
            DeadLetterPlace::Stage(_) => (None, self.interface.last_sequence),
            DeadLetterPlace::Destination(number) => (Some(number), self.interface.watermark),
        };
        let (finding, part) = parts.of(trouble.dependency, Some(place));
        if part.excused.is_empty() {
            finding.since_ms = self.view.time_ms(trouble.since);
            finding.head = (sequence, 0);
        }
        let breaker = self.view.state.breakers().get(trouble.dependency);
        let is_settling = breaker.is_some_and(Breaker::is_cleared)
            && self.view.age_ms(trouble.since) < OPEN_TRIES_MS;
        if self.has_lasted(finding) && !is_settling && !self.lacks_evidence(place, sequence) {
            let kind = if breaker.is_some_and(Breaker::is_confined) {
                ProblemKind::FailureBurst
            } else {
                ProblemKind::DependencyFailing
            };
            raise_kind(&mut part.presumed_kind, kind);
            part.has_open_tries |= self.has_open_tries(place, trouble.since);
        }
        finding.waiting += last.0.saturating_sub(sequence.0) + 1;
        part.reasons
            .push((FindingReason::Text(trouble.reason.as_str().into()), true));
        part.excused.push(AffectedMessage {
            generation: 0,
            at: DeadLetterKey {
                sequence,
                destination,
            },
        });
    }

    /// Returns true if a worker is still on the first try of a message that had reached this stage by the time `since`.
    fn has_open_tries(&self, place: DeadLetterPlace, since: WallTime) -> bool {
        let interface = self.interface;
        let later = (interface.watermark.0 + 1..).map(Sequence);
        let slots = later.map_while(|sequence| Some((sequence, interface.slot(sequence)?)));
        self.view.age_ms(since) < OPEN_TRIES_MS
            && slots.take(OPEN_TRIES_EXAMINED).any(|(sequence, slot)| {
                place == DeadLetterPlace::Stage(slot.stage)
                    && slot.last_waiter().is_none()
                    && slot.attempts == 0
                    && slot.last_progress() <= since
                    && self.view.is_assigned(MessageRef {
                        interface: interface.id,
                        sequence,
                    })
            })
    }

    fn add_casualties(&self, parts: &mut OutageFindings, casualties: &[Casualty]) {
        let interface = self.interface;
        // Deduplicate: a message that was retried in place and failed again is in `casualties` twice.
        let mut unresolved: BTreeMap<DeadLetterKey, (&Casualty, u64, u64)> = casualties
            .iter()
            .filter(|casualty| {
                let dead_letter = interface.dead_letters.get(casualty.at);
                interface.is_unresolved(casualty.at)
                    && !interface.is_listed(casualty.at)
                    && !dead_letter.is_some_and(|it| it.cause.is_final_rejection())
            })
            .map(|casualty| (casualty.at, (casualty, 0, 0)))
            .collect();
        if unresolved.is_empty() {
            return;
        }
        for destination in interface.hold_scopes() {
            for (key, held) in interface.holds(destination).iter().take(HOLDS_EXAMINED_MAX) {
                if let Some((_, generation, parked)) = unresolved.get_mut(&DeadLetterKey {
                    sequence: held.failed,
                    destination,
                }) {
                    *generation = held.generation;
                    *parked = interface.parked_count(destination, key) as u64;
                }
            }
        }
        for (at, (casualty, generation, parked)) in unresolved {
            let Some((place, reason)) = self.failure_of(at) else {
                continue;
            };
            let (finding, part) = parts.of(casualty.dependency, Some(place));
            raise_kind(&mut finding.kind, ProblemKind::FailedInOutage);
            if self.casualties.failing.contains(&casualty.dependency) {
                finding.kind = ProblemKind::DependencyFailing;
            }
            finding.count += 1;
            part.parked += parked;
            finding.members.push(AffectedMessage { generation, at });
            part.reasons.push((reason, casualty.is_current));
        }
    }

    /// Adds the dead letters of final rejections. Their senders hold an acceptance, so they are reported at once.
    fn add_untold_rejections(&self, parts: &mut OutageFindings) {
        let interface = self.interface;
        for (place, keys) in interface.dead_letters.untold() {
            let dependency = interface.rejecting_dependency(place);
            let (finding, part) = parts.of(dependency, Some(place));
            raise_kind(&mut finding.kind, ProblemKind::ManyRejections);
            finding.count += keys.len() as u64;
            part.rejections += keys.len() as u64;
            if let Some(newest) = keys.last().and_then(|at| self.failure_of(*at)) {
                part.reasons.push((newest.1, false));
            }
        }
    }

    /// Raises the alarm for a dependency that finally rejects many messages, whether or not the senders are told. If
    /// they are, an operator has nothing to resolve, so the alarm ends when messages pass again, or after a time.
    fn add_rejection_alarms(&self, parts: &mut OutageFindings) {
        let interface = self.interface;
        for (place, latest) in &interface.final_rejections.latest {
            let dependency = latest.dependency;
            let Some(recent) = self.casualties.still_failing.get(&dependency) else {
                continue;
            };
            let is_open = parts
                .0
                .get(&dependency)
                .is_some_and(|it| it.1.rejections > 0);
            let is_told = latest.told.is_some() && self.view.age_ms(latest.at) < REJECTION_ALARM_MS;
            let is_part = latest.alarm_since.is_some() || recent.contains(&interface.id);
            if !is_part || !(is_told || is_open && self.casualties.failing.contains(&dependency)) {
                continue;
            }
            let place = place.in_config(&interface.config);
            let (finding, part) = parts.of(dependency, place);
            if let Some((_, reason)) = &latest.told {
                part.is_rejecting = true;
                let reason = FindingReason::Text(reason.as_str().into());
                part.reasons.push((reason, true));
            }
            let Some(since) = latest.alarm_since else {
                continue;
            };
            if finding.since_ms == 0 {
                finding.since_ms = self.view.time_ms(since);
            }
            if self.has_lasted(finding) {
                raise_kind(&mut part.presumed_kind, ProblemKind::DependencyFailing);
                part.has_open_tries |= place.is_some_and(|place| self.has_open_tries(place, since));
            }
        }
    }

    /// Adds the interface's final rejections that feature level 9 has listed. Rejections that were only just listed are
    /// not reported yet, because the listing is withdrawn if the tries that were in flight pass.
    fn add_listed_rejections(&self, parts: &mut OutageFindings) {
        let config = &self.interface.config;
        for (dependency, alarm) in &self.interface.final_rejections.alarms {
            let place = alarm.place.in_config(config);
            let (finding, part) = parts.of(*dependency, place);
            let since_ms = self.view.time_ms(alarm.since);
            if self.has_lasted(&InterfaceFinding::new(
                ProblemKind::ManyRejections,
                since_ms,
                0,
            )) {
                raise_kind(&mut part.presumed_kind, ProblemKind::ManyRejections);
                if self.casualties.failing.contains(dependency) {
                    part.presumed_kind = ProblemKind::DependencyFailing;
                }
                part.has_open_tries |=
                    place.is_some_and(|place| self.has_open_tries(place, alarm.since));
            }
            finding.count += alarm.listed;
            part.rejections = alarm.listed;
            let is_current =
                [finding.kind, part.presumed_kind].contains(&ProblemKind::DependencyFailing);
            let reason = FindingReason::Text(alarm.reason.as_str().into());
            part.reasons.push((reason, is_current));
        }
    }

    /// Returns where and why an unresolved message failed. Returns `None` for a parked message, which is resolved
    /// together with its key.
    fn failure_of(&self, at: DeadLetterKey) -> Option<(DeadLetterPlace, FindingReason)> {
        let interface = self.interface;
        let Some(dead_letter) = interface.dead_letters.get(at) else {
            let number = at.destination?;
            let reason = interface.destination(number)?.reason.as_str();
            return Some((
                DeadLetterPlace::Destination(number),
                FindingReason::Text(reason.into()),
            ));
        };
        let group = interface.dead_letter_group(dead_letter.group().id(&interface.config))?;
        (!dead_letter.parked).then_some((group.place, FindingReason::DeadLetter(at, group.id)))
    }
}

/// Returns the event that the JMS bridge or the gateway reports on this interface by rejecting a message of its own.
/// Such rejections are not an outage, and a redrive would only repeat them.
pub(super) fn reported_event(interface: &Interface) -> Option<ProblemDetail> {
    match &interface.config.stages[..] {
        _ if interface.is_bridge_lock() => Some(ProblemDetail::ErrorQueue),
        [only] if only.name == REFUSED_STAGE => Some(ProblemDetail::RefusedFrames),
        _ => None,
    }
}

/// Sets `kind` to `other` if `other` comes later in [`KINDS`].
fn raise_kind(kind: &mut ProblemKind, other: ProblemKind) {
    let rank = |wanted: ProblemKind| KINDS.iter().position(|kind| *kind == wanted);
    if rank(other) > rank(*kind) {
        *kind = other;
    }
}

/// Returns true for the kinds of a dependency's problem that include the messages which wait for it.
const fn is_ongoing(kind: ProblemKind) -> bool {
    matches!(
        kind,
        ProblemKind::DependencyFailing | ProblemKind::FailureBurst
    )
}

/// Returns the dependencies at which as many messages wait for evidence as would open a circuit breaker. The breaker
/// itself does not count the tries of a look-ahead, so it stays closed in the outage of a single interface's receiver.
fn failing_without_evidence(rows: &[SurveyRow]) -> BTreeSet<DependencyId> {
    let mut counts = BTreeMap::<DependencyId, u64>::new();
    let mut failing = BTreeSet::new();
    for row in rows {
        let unproven = row
            .findings
            .iter()
            .filter(|finding| is_unproven(finding.kind));
        for (dependency, count) in unproven.filter_map(|it| Some((it.dependency?, it.count))) {
            let total = counts.entry(dependency).or_default();
            *total += count;
            if *total >= row.config.breaker_failures.into() {
                failing.insert(dependency);
            }
        }
    }
    failing
}

/// Gives all findings about one dependency the same kind, and drops those that do not amount to a problem.
///
/// For example, interface A has waited for a minute, B for a second, and C only has a message that failed permanently.
/// All three belong to the failing dependency. Without A, the wait of B is not a problem yet, and C's message failed in
/// an outage that is over.
///
/// The messages that wait for a dependency which fails or hangs belong to that problem alone.
pub(super) fn conclude(rows: &mut [SurveyRow]) {
    let findings = rows.iter().flat_map(|row| &row.findings);
    let parts = findings.filter_map(|finding| Some((finding.kind, finding.outage.as_deref()?)));
    let open = parts.clone().filter(|(_, part)| part.has_open_tries);
    let all = rows.iter().flat_map(|row| &row.findings);
    let hangs = all.filter(|finding| finding.kind == ProblemKind::DependencyHangs);
    let hanging: BTreeSet<_> = hangs.filter_map(|finding| finding.dependency).collect();
    let mut undecided: BTreeSet<_> = open.map(|(_, part)| part.dependency).collect();
    undecided.extend(&hanging);
    let mut kinds = BTreeMap::new();
    for dependency in failing_without_evidence(rows).difference(&hanging) {
        kinds.insert(*dependency, ProblemKind::DependencyFailing);
    }
    for (kind, part) in parts {
        let shared = kinds.entry(part.dependency).or_default();
        raise_kind(shared, kind);
        if !undecided.contains(&part.dependency) {
            raise_kind(shared, part.presumed_kind);
        }
    }
    for row in rows {
        let mut counted = Vec::new();
        row.findings.retain_mut(|finding| {
            let Some(part) = &mut finding.outage else {
                let is_covered = |dependency| {
                    hanging.contains(&dependency)
                        || kinds.get(&dependency).is_some_and(|kind| is_ongoing(*kind))
                };
                return !(is_unproven(finding.kind) && finding.dependency.is_some_and(is_covered));
            };
            finding.kind = kinds[&part.dependency];
            if finding.kind == ProblemKind::DependencyFailing {
                counted.extend(finding.members.iter().map(|member| member.at));
            }
            if is_ongoing(finding.kind) {
                finding.members.append(&mut part.excused);
            } else {
                finding.waiting = 0;
                finding.since_ms = 0;
                part.reasons.retain(|(_, is_current)| !is_current);
            }
            finding.kind != ProblemKind::Unspecified
                && (part.rejections > 0
                    || !finding.members.is_empty()
                    || part.is_rejecting && finding.kind == ProblemKind::DependencyFailing)
        });
        for finding in &mut row.findings {
            let destination = match (finding.kind, finding.place) {
                (ProblemKind::HeadHeld, _) => None,
                (ProblemKind::DestinationHeld, Some(DeadLetterPlace::Destination(number))) => {
                    Some(number)
                }
                _ => continue,
            };
            finding.is_symptom = counted.contains(&DeadLetterKey {
                sequence: finding.head.0,
                destination,
            });
        }
    }
}

/// Recovers a dependency's name, which is the workers' prefix or the receiver's name, from one interface of the
/// problem. The state stores only a hash of that name.
pub(crate) fn dependency_name(
    dependency: DependencyId,
    problem: &v1::Problem,
    interface: &Interface,
    view: &LeaderView<'_>,
) -> Option<String> {
    let name = match interface.config.destination_number(&problem.destination) {
        Some(destination) => view
            .receiver_of(DestinationKey {
                interface: interface.id,
                destination,
            })
            .filter(|name| DependencyId::of_receiver(name) == dependency),
        None => (0..=interface.name.len())
            .filter_map(|length| interface.name.get(..length))
            .find(|prefix| DependencyId::of_stage(&problem.stage, prefix) == dependency),
    };
    name.map(str::to_owned)
}
