//! A *survey* is a copy of the data that interface lists and problem reports need from each interface. Any thread can
//! filter, sort and group the copy, without blocking the machine thread.

use super::cause::{ProblemId, severity_of};
use super::findings::{AffectedMessage, InterfaceExamination, InterfaceFinding};
use super::key_holds::ParkedSummary;
use super::outages::{Casualties, conclude};
use super::standstills::Standstills;
use crate::fixed_map::FixedMap;
use crate::leader::LeaderView;
use crate::metrics::{KeyHoldCounts, ProblemCount};
use ordo_core::limits::DEAD_LETTER_GROUPS_LISTED;
use ordo_core::{
    DependencyId, Incarnation, Interface, InterfaceActivity, InterfaceConfig, InterfaceId,
    StageNumber,
};
use ordo_wire::v1::{ProblemKind, Severity};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a survey is cached and shared among callers.
const VALID_FOR: Duration = Duration::from_secs(2);
/// Once a survey has this many findings (problems on single interfaces), each remaining interface reports at most
/// [`GROUPS_MIN`] groups of dead letters.
const FINDINGS_MANY: usize = 200_000;
const GROUPS_MIN: usize = 4;

/// A summary of all interfaces and their problems. Interfaces are examined in time slices, so the rows are not from one
/// applied index.
pub(crate) struct InterfaceSurvey {
    /// One row for each interface, sorted by name.
    pub(crate) rows: Vec<SurveyRow>,
    /// When the survey began, in milliseconds since 1970.
    pub(crate) at_ms: u64,
    began: Instant,
    /// The value of [`LeaderView::decision_count`] when the survey began.
    decision_count: u64,
    dead_letters_allowed: u64,
    findings: usize,
    standstills: Arc<Standstills>,
    /// The messages that have failed in outages. Must be set before the first interface is added.
    pub(crate) casualties: Casualties,
}

/// The summary of one interface in a survey.
pub(crate) struct SurveyRow {
    pub(crate) id: InterfaceId,
    pub(super) incarnation: Incarnation,
    pub(crate) name: Arc<str>,
    pub(crate) config: Arc<InterfaceConfig>,
    /// Stages that were removed from the configuration, but that messages or dead letters still need.
    pub(super) removed_stages: Box<[StageNumber]>,
    pub(super) is_forwarding: bool,
    pub(super) is_first_sequence_pending: bool,
    pub(super) unreleased: u64,
    pub(super) backlog: u64,
    pub(super) dead_letters: u64,
    pub(crate) parked: ParkedSummary,
    pub(super) activity: InterfaceActivity,
    /// When the interface's oldest undelivered message was accepted, in milliseconds since 1970.
    pub(crate) oldest_at_ms: Option<u64>,
    /// The problems found on this interface. `identify` sorts them worst first.
    pub(super) findings: Vec<InterfaceFinding>,
}

impl InterfaceSurvey {
    /// Begins a survey. The cluster-wide dead letter cap halts interfaces with more than `dead_letters_allowed` dead
    /// letters.
    pub(crate) fn new(
        view: &LeaderView<'_>,
        dead_letters_allowed: u64,
        standstills: Arc<Standstills>,
    ) -> Self {
        Self {
            rows: Vec::with_capacity(view.state.interface_count()),
            at_ms: view.wall_time.0,
            began: Instant::now(),
            decision_count: view.decision_count(),
            dead_letters_allowed,
            findings: 0,
            casualties: Casualties::default(),
            standstills,
        }
    }

    /// Examines an interface and appends its row. Interfaces must be added in order of their names.
    pub(crate) fn add(&mut self, interface: &Interface, view: &LeaderView<'_>) {
        let groups_max = if self.findings < FINDINGS_MANY {
            DEAD_LETTER_GROUPS_LISTED
        } else {
            GROUPS_MIN
        };
        let row = SurveyRow::examine(
            interface,
            view,
            self.dead_letters_allowed,
            &self.standstills,
            &self.casualties,
            groups_max,
        );
        self.findings += row.findings.len();
        self.rows.push(row);
    }

    /// Completes the survey: merges outages across interfaces, and assigns problem ids. This does not read the state,
    /// so it can run off the machine thread.
    pub(crate) fn finish(mut self) -> Self {
        self.casualties = Casualties::default();
        conclude(&mut self.rows);
        self.rows.iter_mut().for_each(SurveyRow::identify);
        self
    }

    /// Returns true if this survey is fresh enough for a request made at `asked`. The survey must have begun after the
    /// request, or less than `VALID_FOR` earlier with no change in `decision_count` since.
    pub(crate) fn is_valid(&self, asked: Instant, decision_count: u64) -> bool {
        asked < self.began
            || (self.decision_count == decision_count && asked < self.began + VALID_FOR)
    }

    /// Counts the problems and the affected interfaces for each kind of problem. An extra last element counts senders
    /// that were refused for oversized messages.
    pub(crate) fn counts(&self) -> Vec<ProblemCount> {
        let kinds = (1..=i32::MAX).map_while(|number| ProblemKind::try_from(number).ok());
        let empty = |kind| ProblemCount {
            kind,
            severity: severity_of(kind),
            problems: 0,
            interfaces: 0,
        };
        let mut counts: Vec<_> = kinds.map(empty).collect();
        let oversized = counts.len();
        counts.push(ProblemCount {
            severity: Severity::Warning,
            ..empty(ProblemKind::SenderRefused)
        });
        let mut seen: FixedMap<ProblemId, ()> = FixedMap::default();
        for row in &self.rows {
            let mut kinds_seen = 0_u64;
            for finding in &row.findings {
                let index = if finding.detail == ordo_wire::v1::ProblemDetail::Oversized {
                    oversized
                } else {
                    finding.kind as usize - 1
                };
                if seen.insert(finding.id, ()).is_none() {
                    counts[index].problems += 1;
                }
                if kinds_seen & (1 << index) == 0 {
                    counts[index].interfaces += 1;
                }
                kinds_seen |= 1 << index;
            }
        }
        counts
    }

    /// Counts the held keys, split by whether a rejection or another failure began the hold.
    pub(crate) fn key_holds(&self) -> KeyHoldCounts {
        let mut counts = KeyHoldCounts::default();
        let findings = self.rows.iter().flat_map(|row| &row.findings);
        for finding in findings.filter(|finding| finding.kind == ProblemKind::KeysHeld) {
            counts.rejected += finding.rejected;
            counts.failed += finding.count - finding.rejected;
        }
        counts
    }
}

impl SurveyRow {
    /// Examines one interface outside a survey.
    pub(crate) fn of(
        interface: &Interface,
        view: &LeaderView<'_>,
        dead_letters_allowed: u64,
        standstills: &Standstills,
        casualties: &Casualties,
    ) -> Self {
        let mut row = Self::examine(
            interface,
            view,
            dead_letters_allowed,
            standstills,
            casualties,
            DEAD_LETTER_GROUPS_LISTED,
        );
        conclude(std::slice::from_mut(&mut row));
        row.identify();
        row
    }

    fn examine(
        interface: &Interface,
        view: &LeaderView<'_>,
        dead_letters_allowed: u64,
        standstills: &Standstills,
        casualties: &Casualties,
        groups_max: usize,
    ) -> Self {
        let examination = InterfaceExamination {
            interface,
            view,
            dead_letters_allowed,
            casualties,
            standstills,
            groups_max,
        };
        let oldest = interface.slot(interface.finished_through().next());
        Self {
            id: interface.id,
            incarnation: interface.incarnation,
            name: Arc::clone(&interface.name),
            config: Arc::clone(&interface.config),
            is_forwarding: interface.forwarding,
            removed_stages: interface.removed_stages().map(|(stage, _)| stage).collect(),
            is_first_sequence_pending: interface.first_sequence_pending,
            unreleased: interface.window(),
            backlog: interface.backlog(),
            dead_letters: interface.dead_letters.len() as u64,
            parked: ParkedSummary::of(interface),
            activity: interface.activity,
            oldest_at_ms: oldest.map(|slot| slot.accepted_at.0),
            findings: examination.findings(),
        }
    }

    /// Sets the problem id of each of the interface's findings (its problems), and sorts them worst first.
    pub(super) fn identify(&mut self) {
        for finding in &mut self.findings {
            let place = finding.place.map_or("", |place| place.name(&self.config));
            finding.id = match (&finding.outage, finding.dependency) {
                (Some(part), _) => ProblemId::of_dependency(part.dependency),
                (None, Some(dependency)) => ProblemId::of_kind_at(finding.kind, dependency),
                (None, None) => ProblemId::of(finding.kind, place, &finding.reason),
            };
            finding.members.sort_unstable();
        }
        self.findings
            .sort_by_key(|finding| Reverse(finding.severity()));
    }

    /// Returns the severity of the interface's worst problem.
    pub(super) fn severity(&self) -> Severity {
        let worst = self.findings.first();
        worst.map_or(Severity::Unspecified, InterfaceFinding::severity)
    }

    /// Returns the messages of this interface that a problem counts, in sorted order.
    pub(crate) fn members(&self, id: ProblemId) -> &[AffectedMessage] {
        let finding = self.findings.iter().find(|finding| finding.id == id);
        finding.map_or(&[], |finding| &finding.members)
    }

    /// Returns the stage or receiver that a problem is about, if that problem includes final rejections in this
    /// interface.
    pub(crate) fn rejecting_dependency(&self, id: ProblemId) -> Option<DependencyId> {
        let finding = self.findings.iter().find(|finding| finding.id == id)?;
        let part = finding.outage.as_ref()?;
        (part.rejections > 0).then_some(part.dependency)
    }

    /// Returns the number of the interface's problems.
    pub(crate) fn problem_count(&self) -> usize {
        self.findings.len()
    }
}
