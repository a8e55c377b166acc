//! Filters and sorts the rows of the status survey, which has one row per interface.

use super::cause::ProblemId;
use super::survey::SurveyRow;
use ordo_core::limits::NAME_BYTES_MAX;
use ordo_wire::request::check_bytes;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, InterfaceSort, InterfaceState, ProblemKind, Severity};

/// A validated request to filter and sort interfaces. The caller applies the request's prefix, offset and limit.
pub(crate) struct SurveyQuery {
    request: v1::QueryInterfacesRequest,
    pub(crate) problem: Option<ProblemId>,
}

impl SurveyQuery {
    pub(crate) fn new(request: v1::QueryInterfacesRequest) -> Result<Self, Failure> {
        for (field, value) in [
            ("prefix", &request.prefix),
            ("contains", &request.contains),
            ("stage", &request.stage),
            ("destination", &request.destination),
            ("after", &request.after),
        ] {
            check_bytes(field, value, NAME_BYTES_MAX)?;
        }
        let unknown = |field: &str, value: i32, name: &str| {
            Failure::field(field, format!("{field} is {value}, which is no {name}"))
        };
        InterfaceState::try_from(request.state)
            .map_err(|_| unknown("state", request.state, "InterfaceState"))?;
        InterfaceSort::try_from(request.sort)
            .map_err(|_| unknown("sort", request.sort, "InterfaceSort"))?;
        Ok(Self {
            problem: ProblemId::of_request(&request.problem_id)?,
            request,
        })
    }

    /// Returns the rows that match the filters, in the requested order. `rows` must be sorted by name.
    pub(crate) fn select<'a>(
        &self,
        rows: impl Iterator<Item = &'a SurveyRow>,
    ) -> Vec<&'a SurveyRow> {
        let sort = self.request.sort();
        let descending = self.request.descending;
        let matches = rows.filter(|row| self.matches(row)).zip(0..=u64::MAX);
        let keyed = matches.map(|(row, by_name)| {
            let key = match sort {
                InterfaceSort::Unspecified | InterfaceSort::Name => by_name,
                InterfaceSort::Backlog => row.backlog + row.parked.count,
                InterfaceSort::Unreleased => row.unreleased,
                InterfaceSort::DeadLetters => row.dead_letters.saturating_sub(row.parked.count),
                InterfaceSort::LastAccepted => row.activity.accepted_at.0,
                InterfaceSort::LastDelivered => row.activity.delivered_at.0,
                InterfaceSort::OldestWaiting => {
                    let parked = row.parked.oldest.map(|(_, since_ms)| since_ms);
                    let oldest = row.oldest_at_ms.into_iter().chain(parked).min();
                    oldest.map_or(0, |at| u64::MAX - at)
                }
                InterfaceSort::Severity => row.severity() as u64,
            };
            (if descending { u64::MAX - key } else { key }, row)
        });
        let mut keyed: Vec<_> = keyed.collect();
        keyed.sort_by_key(|(key, _)| *key);
        keyed.into_iter().map(|(_, row)| row).collect()
    }

    fn matches(&self, row: &SurveyRow) -> bool {
        let request = &self.request;
        let config = &row.config;
        let part = request.contains.as_bytes();
        let has_part = || {
            let mut parts = row.name.as_bytes().windows(part.len());
            parts.any(|window| window.eq_ignore_ascii_case(part))
        };
        let has_stage = || {
            config
                .stages
                .iter()
                .any(|stage| stage.name == request.stage)
                || row
                    .removed_stages
                    .iter()
                    .any(|number| config.stage_name(*number) == request.stage)
        };
        let has_destination = || config.destination_number(&request.destination).is_some();
        let has_problem = |id| row.findings.iter().any(|finding| finding.id == id);
        *row.name > *request.after
            && is_in(row, request.state())
            && self.problem.is_none_or(has_problem)
            && (part.is_empty() || has_part())
            && (request.stage.is_empty() || has_stage())
            && (request.destination.is_empty() || has_destination())
    }
}

fn is_in(row: &SurveyRow, state: InterfaceState) -> bool {
    let has = |kinds: &[ProblemKind]| {
        row.findings
            .iter()
            .any(|finding| kinds.contains(&finding.kind))
    };
    match state {
        InterfaceState::Unspecified => true,
        InterfaceState::Paused => row.config.paused,
        InterfaceState::Draining => row.config.draining,
        InterfaceState::Troubled => row.severity() >= Severity::Warning,
        InterfaceState::Silent => has(&[ProblemKind::Silent]),
        InterfaceState::DeadLetters => row.dead_letters > 0,
        InterfaceState::Backlog => row.backlog + row.parked.count > 0,
        InterfaceState::Held => has(&[
            ProblemKind::HeadHeld,
            ProblemKind::DestinationHeld,
            ProblemKind::ReceiverAhead,
            ProblemKind::ReceiverBehind,
            ProblemKind::RepairUnfinished,
            ProblemKind::RepairDiffers,
            ProblemKind::KeysHeld,
            ProblemKind::OrdersExpired,
            ProblemKind::RestoreHold,
            ProblemKind::OperatorHold,
        ]),
        InterfaceState::Quarantined => has(&[ProblemKind::Quarantined]),
        InterfaceState::Forwarding => row.is_forwarding,
        InterfaceState::Healthy => {
            let is_closed = row.config.paused
                || row.config.draining
                || row.is_forwarding
                || row.is_first_sequence_pending;
            row.findings.is_empty() && !is_closed
        }
    }
}
