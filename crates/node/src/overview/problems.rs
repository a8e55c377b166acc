//! Groups the findings (problems as they affect one interface) of many interfaces by their cause.

use super::cause::{FindingReason, ProblemId};
use super::findings::InterfaceFinding;
use super::survey::SurveyRow;
use crate::fixed_map::FixedMap;
use ordo_core::{DeadLetterPlace, DependencyId, InterfaceId};
use ordo_wire::instance::Instance;
use ordo_wire::v1::{self, Severity};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Maximum number of example interfaces that a problem lists.
const EXAMPLES_MAX: usize = 5;

/// A problem whose reason and dead letter fields are not filled in yet, because they may have to be read from the
/// store.
pub(crate) struct ProblemDraft {
    pub(crate) problem: v1::Problem,
    /// The interface that the reason comes from. This is one of the grouped interfaces, and therefore in the caller's
    /// scope.
    pub(crate) interface: InterfaceId,
    pub(crate) reason: FindingReason,
    pub(crate) dependency: Option<DependencyId>,
}

/// Counts the messages of an outage that have the same reason, ignoring numbers and ids.
struct ReasonTally<'a> {
    example: (&'a SurveyRow, &'a InterfaceFinding, &'a FindingReason),
    /// Number of messages whose failure is current. This count ranks first, so that failures from an earlier outage do
    /// not hide the reason for the present one.
    current: u64,
    all: u64,
}

/// Accumulates the findings (per-interface problems) that have the same problem id, across interfaces.
struct ProblemGroup<'a> {
    /// The finding (per-interface problem) whose reason is shown for the problem, with its interface.
    shown: (&'a SurveyRow, &'a InterfaceFinding),
    examples: Vec<(&'a SurveyRow, &'a InterfaceFinding)>,
    /// Example findings (per-interface problems) whose counted messages all failed in an outage. They are shown only if
    /// `examples` is empty.
    examples_in_outage: Vec<(&'a SurveyRow, &'a InterfaceFinding)>,
    in_outage: v1::OutageShare,
    first_name: &'a str,
    last_name: &'a str,
    interfaces: u64,
    waiting: u64,
    count: u64,
    final_rejections: u64,
    parked: u64,
    since_ms: Option<u64>,
    last_failed_at_ms: u64,
    reasons: BTreeMap<ProblemId, ReasonTally<'a>>,
    has_answered: bool,
    is_symptom: bool,
}

/// Groups the per-interface findings of `rows`, which must be sorted by name, into problems. Returns the `limit` worst
/// problems, and the total number of problems.
pub(crate) fn problems_of<'a>(
    rows: impl IntoIterator<Item = &'a SurveyRow>,
    only: Option<ProblemId>,
    limit: usize,
) -> (Vec<ProblemDraft>, usize) {
    let mut groups: FixedMap<ProblemId, ProblemGroup<'a>> = FixedMap::default();
    for row in rows {
        let findings = row.findings.iter();
        for finding in findings.filter(|finding| only.is_none_or(|id| id == finding.id)) {
            let group = groups.entry(finding.id);
            let group = group.or_insert_with(|| ProblemGroup::new(row, finding));
            group.add(row, finding);
        }
    }
    let mut worst: Vec<_> = groups.values().map(|group| (group.rank(), group)).collect();
    if worst.len() > limit {
        worst.select_nth_unstable_by_key(limit, |(rank, _)| *rank);
        worst.truncate(limit);
    }
    worst.sort_unstable_by_key(|(rank, _)| *rank);
    let listed = worst.iter().map(|(_, group)| group.to_draft());
    (listed.collect(), groups.len())
}

/// Sums the counters of these interfaces.
pub(crate) fn totals_of(rows: &[&SurveyRow]) -> v1::InterfaceTotals {
    let mut totals = v1::InterfaceTotals::default();
    for row in rows {
        totals.interfaces += 1;
        if row.severity() >= Severity::Warning {
            totals.troubled += 1;
        }
        if row.config.paused {
            totals.paused += 1;
        }
        if row.config.draining {
            totals.draining += 1;
        }
        totals.unreleased += row.unreleased;
        totals.backlog += row.backlog;
        totals.dead_letters += row.dead_letters;
        totals.parked += row.parked.count;
    }
    totals
}

impl SurveyRow {
    /// Returns the problem with this id, or the worst problem if `id` is `None`, counting only this interface.
    pub(crate) fn problem(&self, id: Option<ProblemId>) -> Option<ProblemDraft> {
        let mut findings = self.findings.iter();
        let finding = findings.find(|finding| id.is_none_or(|id| id == finding.id))?;
        let mut group = ProblemGroup::new(self, finding);
        group.add(self, finding);
        Some(group.to_draft())
    }
}

impl<'a> ProblemGroup<'a> {
    fn new(row: &'a SurveyRow, finding: &'a InterfaceFinding) -> Self {
        Self {
            shown: (row, finding),
            examples: Vec::new(),
            examples_in_outage: Vec::new(),
            in_outage: v1::OutageShare::default(),
            first_name: &row.name,
            last_name: "",
            interfaces: 0,
            waiting: 0,
            count: 0,
            final_rejections: 0,
            parked: 0,
            since_ms: None,
            last_failed_at_ms: 0,
            reasons: BTreeMap::new(),
            has_answered: false,
            is_symptom: true,
        }
    }

    fn add(&mut self, row: &'a SurveyRow, finding: &'a InterfaceFinding) {
        // Show the shortest reason. Longer ones often quote that one, as the gateway's reason does for interfaces on
        // which it attempted no delivery.
        if let (FindingReason::Text(new), FindingReason::Text(shown)) =
            (&finding.reason, &self.shown.1.reason)
            && new.len() < shown.len()
        {
            self.shown = (row, finding);
        }
        for (reason, is_current) in finding.outage.iter().flat_map(|part| &part.reasons) {
            let tally = self.reasons.entry(ProblemId::of(finding.kind, "", reason));
            let tally = tally.or_insert(ReasonTally {
                example: (row, finding, reason),
                current: 0,
                all: 0,
            });
            if *is_current {
                tally.current += 1;
            }
            tally.all += 1;
        }
        self.has_answered |= finding.has_answered;
        self.is_symptom &= finding.is_symptom;
        self.in_outage.count += finding.count_in_outage;
        self.in_outage.waiting += finding.waiting_in_outage;
        let examples = if finding.count > 0 && finding.count_in_outage == finding.count {
            self.in_outage.interfaces += 1;
            &mut self.examples_in_outage
        } else {
            &mut self.examples
        };
        if examples.len() < EXAMPLES_MAX {
            examples.push((row, finding));
        }
        self.last_name = &row.name;
        self.interfaces += 1;
        self.waiting += finding.waiting;
        self.count += finding.count;
        self.final_rejections += finding.outage.as_ref().map_or(0, |part| part.rejections);
        self.parked += finding.outage.as_ref().map_or(0, |part| part.parked);
        self.last_failed_at_ms = self.last_failed_at_ms.max(finding.last_failed_at_ms);
        let since_ms = Some(finding.since_ms).filter(|ms| *ms > 0);
        self.since_ms = self.since_ms.into_iter().chain(since_ms).min();
    }

    /// Returns the sort key, which is lowest for the worst problem. Within a severity, holds caused by an outage come
    /// last, and larger problems come first. Ties go by kind, whose numbers put causes before their symptoms.
    fn rank(&self) -> (Reverse<[u64; 5]>, v1::ProblemKind, ProblemId) {
        let finding = self.shown.1;
        let severity = finding.severity() as u64;
        let size = [
            severity,
            u64::from(!self.is_symptom),
            self.interfaces,
            self.waiting,
            self.count,
        ];
        (Reverse(size), finding.kind, finding.id)
    }

    fn to_draft(&self) -> ProblemDraft {
        let (row, finding) = self.shown;
        let commonest = self
            .reasons
            .values()
            .max_by_key(|tally| (tally.current, tally.all));
        let (row, finding, reason) =
            commonest.map_or((row, finding, &finding.reason), |tally| tally.example);
        let example = |(row, finding): &(&SurveyRow, &InterfaceFinding)| v1::ProblemExample {
            interface: row.name.to_string(),
            sequence: finding.head.0.0,
            turn: finding.head.1,
            tried_ahead: finding.tried_ahead.unwrap_or_default().0,
            instance: Instance::new(row.id.0, row.incarnation.0).to_string(),
        };
        let examples = if self.examples.is_empty() {
            &self.examples_in_outage
        } else {
            &self.examples
        };
        let pairs = self.first_name.chars().zip(self.last_name.chars());
        let shared = pairs.take_while(|(first, last)| first == last);
        let in_outage = if self.is_symptom {
            v1::OutageShare {
                count: self.count,
                waiting: self.waiting,
                interfaces: self.interfaces,
            }
        } else {
            self.in_outage
        };
        let mut problem = v1::Problem {
            id: finding.id.to_string(),
            kind: finding.kind.into(),
            severity: finding.severity().into(),
            interfaces: self.interfaces,
            waiting: self.waiting,
            count: self.count,
            final_rejections: self.final_rejections,
            parked: self.parked,
            since_ms: self.since_ms.unwrap_or(0),
            last_failed_at_ms: self.last_failed_at_ms,
            examples: examples.iter().map(example).collect(),
            in_outage: (in_outage != v1::OutageShare::default()).then_some(in_outage),
            common_prefix: shared.map(|(character, _)| character).collect(),
            has_answered: self.has_answered,
            detail: finding.detail.into(),
            ..v1::Problem::default()
        };
        if let Some(place) = finding.place {
            let field = match place {
                DeadLetterPlace::Stage(_) => &mut problem.stage,
                DeadLetterPlace::Destination(_) => &mut problem.destination,
            };
            place.name(&row.config).clone_into(field);
        }
        ProblemDraft {
            problem,
            interface: row.id,
            reason: reason.clone(),
            dependency: (finding.outage.as_ref().map(|part| part.dependency))
                .or(finding.dependency),
        }
    }
}
