//! Groups the held keys and the dead letters of one interface by their reasons.

use super::cause::FindingReason;
use super::findings::{AffectedMessage, InterfaceExamination, InterfaceFinding};
use super::outages::reported_event;
use crate::leader::LeaderView;
use ordo_core::limits::DEAD_LETTER_GROUPS_LISTED;
use ordo_core::{
    DeadLetterGroupId, DeadLetterKey, DeadLetterPlace, DeadLetterSummary, DestinationNumber,
    FailCause, Interface, InterfaceId,
};
use ordo_wire::v1::ProblemKind;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of held keys that are grouped for each scope (the stages, or one destination). This equals an
/// interface's default limit. Any further keys are only counted.
pub(super) const HOLDS_EXAMINED_MAX: usize = 100_000;

/// A summary of the messages of one interface that are parked behind held keys.
#[derive(Clone, Copy, Default)]
pub(crate) struct ParkedSummary {
    pub(super) count: u64,
    /// The parked message with the earliest origin, and when its key hold began, in milliseconds since 1970.
    pub(super) oldest: Option<(DeadLetterKey, u64)>,
}

impl ParkedSummary {
    pub(super) fn of(interface: &Interface) -> Self {
        let firsts = interface.hold_scopes().flat_map(|destination| {
            let holds = interface.holds(destination).iter();
            holds
                .take(HOLDS_EXAMINED_MAX)
                .filter_map(move |(key, held)| {
                    let sequence = interface.parked(destination, key).next()?;
                    let at = DeadLetterKey {
                        sequence,
                        destination,
                    };
                    Some((
                        interface.dead_letters.get(at)?.body.origin(),
                        at,
                        held.since.0,
                    ))
                })
        });
        Self {
            count: interface.parked_total() as u64,
            oldest: firsts.min().map(|(_, at, since_ms)| (at, since_ms)),
        }
    }

    /// Returns when the oldest parked message was accepted, in milliseconds since 1970, or 0 if there is none. This
    /// reads the message's dead letter, possibly from disk.
    pub(crate) fn oldest_at_ms(self, interface: InterfaceId, view: &LeaderView<'_>) -> u64 {
        let dead_letter = self
            .oldest
            .and_then(|(at, _)| view.dead_letter(interface, at));
        dead_letter.map_or(0, |dead_letter| dead_letter.accepted_at.0)
    }
}

impl InterfaceExamination<'_> {
    /// Adds the problems to report for held keys and for groups of dead letters.
    ///
    /// A group counts only the dead letters that its commands act on. The count leaves out parked messages and the dead
    /// letters that hold their keys, which only a decision about the key resolves, and dead letters that are being
    /// redriven. Parked messages count as waiting for their keys instead, and final rejections belong to the problem
    /// of their stage or receiver.
    pub(super) fn add_dead_letters(&self, found: &mut Vec<InterfaceFinding>) {
        let interface = self.interface;
        let outages = found.iter().filter(|finding| finding.outage.is_some());
        let casualties: Vec<AffectedMessage> =
            outages.flat_map(|it| &it.members).copied().collect();
        let in_outage = casualties.iter().map(|member| member.at).collect();
        let mut casualties_by_group = BTreeMap::<_, u64>::new();
        let plain = casualties.iter().filter(|member| member.generation == 0);
        for dead_letter in plain.filter_map(|member| interface.dead_letters.get(member.at)) {
            let group = dead_letter.group().id(&interface.config);
            *casualties_by_group.entry(group).or_default() += 1;
        }
        let mut holding = BTreeMap::new();
        for scope in interface.hold_scopes() {
            found.extend(self.held_keys(scope, &in_outage, &mut holding));
        }
        let parked = interface.hold_scopes().flat_map(|destination| {
            let keys = interface.holds(destination).keys();
            let sequences = keys.flat_map(move |key| interface.parked(destination, key));
            sequences.filter_map(move |sequence| {
                interface.dead_letters.get(DeadLetterKey {
                    sequence,
                    destination,
                })
            })
        });
        let redriven = interface.dead_letters.being_redriven();
        let redriven = redriven.filter(|dead_letter| !dead_letter.cause.is_final_rejection());
        for dead_letter in parked
            .take(HOLDS_EXAMINED_MAX)
            .chain(redriven.take(HOLDS_EXAMINED_MAX))
        {
            *holding
                .entry(dead_letter.group().id(&interface.config))
                .or_default() += 1;
        }
        let mut others = interface.dead_letters.capped_len() as u64;
        let groups = interface
            .dead_letter_groups()
            .take(DEAD_LETTER_GROUPS_LISTED);
        let groups = groups.filter(|group| !group.cause.is_final_rejection());
        for group in groups.take(self.groups_max) {
            others = others.saturating_sub(group.count);
            let count = group
                .count
                .saturating_sub(holding.remove(&group.id).unwrap_or(0));
            let scope = match group.place {
                DeadLetterPlace::Stage(_) => None,
                DeadLetterPlace::Destination(number) => Some(number),
            };
            if group.cause == FailCause::HeldKey && !interface.holds(scope).is_empty() {
                continue;
            }
            if count == 0 {
                continue;
            }
            let since_ms = self.view.time_ms(group.first_failed_at);
            let finding = InterfaceFinding::new(ProblemKind::DeadLetters, since_ms, 0);
            found.push(InterfaceFinding {
                place: Some(group.place),
                reason: FindingReason::Group(group.id, group.cause),
                last_failed_at_ms: group.last_failed_at.0,
                detail: match group.place {
                    DeadLetterPlace::Stage(_) => reported_event(interface),
                    DeadLetterPlace::Destination(_) => None,
                }
                .unwrap_or_default(),
                count_in_outage: count.min(casualties_by_group.remove(&group.id).unwrap_or(0)),
                ..finding.counting(count)
            });
        }
        others = others.saturating_sub(holding.values().sum());
        if others > 0 {
            found.push(InterfaceFinding {
                count_in_outage: others.min(casualties_by_group.values().sum()),
                ..InterfaceFinding::new(ProblemKind::DeadLetters, 0, 0).counting(others)
            });
        }
    }

    /// Returns the problems to report for the held keys of `scope`, a destination or `None` for the stages: one for
    /// each of the most common reasons, and one without a reason for the rest. Records in `holding` how many dead
    /// letters of each group hold a key.
    fn held_keys(
        &self,
        scope: Option<DestinationNumber>,
        in_outage: &BTreeSet<DeadLetterKey>,
        holding: &mut BTreeMap<DeadLetterGroupId, u64>,
    ) -> Vec<InterfaceFinding> {
        let interface = self.interface;
        let holds = interface.holds(scope);
        let empty = || InterfaceFinding {
            place: scope.map(DeadLetterPlace::Destination),
            ..InterfaceFinding::new(ProblemKind::KeysHeld, u64::MAX, 0)
        };
        let mut groups = BTreeMap::new();
        for (key, held) in holds.iter().take(HOLDS_EXAMINED_MAX) {
            let at = DeadLetterKey {
                sequence: held.failed,
                destination: scope,
            };
            let failed = interface.dead_letters.get(at);
            let group = failed.map(DeadLetterSummary::group);
            let (finding, _) = groups.entry(group).or_insert_with(|| (empty(), at));
            finding.count += 1;
            if let Some(FailCause::Rejected | FailCause::DeliveryRejected) =
                failed.map(|failed| failed.cause)
            {
                finding.rejected += 1;
            }
            let parked = interface.parked_count(scope, key) as u64;
            finding.waiting += parked;
            finding.since_ms = finding.since_ms.min(self.view.time_ms(held.since));
            if in_outage.contains(&at) {
                finding.count_in_outage += 1;
                finding.waiting_in_outage += parked;
            } else {
                let generation = held.generation;
                finding.members.push(AffectedMessage { generation, at });
            }
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by_key(|(_, (finding, _))| Reverse(finding.count));
        let mut found = Vec::new();
        let mut rest = empty().counting(holds.len().saturating_sub(HOLDS_EXAMINED_MAX) as u64);
        for (group, (finding, first)) in groups {
            let id = group.map(|group| group.id(&interface.config));
            holding.extend(id.map(|id| (id, finding.count)));
            if let Some(id) = id
                && found.len() < self.groups_max
            {
                let example = finding.members.first().map_or(first, |member| member.at);
                found.push(InterfaceFinding {
                    place: interface.dead_letter_group(id).map(|group| group.place),
                    reason: FindingReason::DeadLetter(example, id),
                    ..finding
                });
            } else {
                rest.count += finding.count;
                rest.rejected += finding.rejected;
                rest.waiting += finding.waiting;
                rest.count_in_outage += finding.count_in_outage;
                rest.waiting_in_outage += finding.waiting_in_outage;
                rest.since_ms = rest.since_ms.min(finding.since_ms);
                rest.members.extend(finding.members);
            }
        }
        if rest.since_ms == u64::MAX {
            rest.since_ms = 0;
        }
        found.extend((rest.count > 0).then_some(rest));
        found
    }
}
