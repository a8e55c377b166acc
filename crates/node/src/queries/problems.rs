//! Lists problems, and interfaces with their status, from the leader's survey of all interfaces, a summary that queries
//! share.

use super::StateReader;
use crate::calls::arguments::page_size_of;
use crate::calls::convert::dead_letters::cause_of;
use crate::calls::convert::interfaces::interface_to_proto;
use crate::calls::leadership::{not_leader, stopped};
use crate::calls::response_size::ResponseSize;
use crate::calls::scope::InterfaceScope;
use crate::leader::LeaderView;
use crate::overview::{
    FindingReason, InterfaceSurvey, ParkedSummary, ProblemDraft, ProblemId, SurveyQuery,
    dependency_name, problems_of, totals_of,
};
use ordo_core::limits::NAME_BYTES_MAX;
use ordo_core::{DeadLetterKey, InterfaceId};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::request::check_bytes;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::sync::Arc;

/// A problem, and the dead letter from which its reason must still be read, if any.
type LocatedProblem = (v1::Problem, Option<(InterfaceId, DeadLetterKey)>);

impl StateReader {
    pub(crate) async fn problems(
        &self,
        scope: InterfaceScope,
        request: v1::ListProblemsRequest,
    ) -> Result<v1::ListProblemsResponse, Failure> {
        check_bytes("prefix", &request.prefix, NAME_BYTES_MAX)?;
        let only = ProblemId::of_request(&request.problem_id)?;
        let survey = self.survey().await?;
        let surveyed_at_ms = survey.at_ms;
        let limit = page_size_of(request.limit);
        let group = move |_: &StateStore| {
            let rows = survey.rows.iter().filter(|row| scope.contains(&row.name));
            let rows: Vec<_> = rows.collect();
            Ok((totals_of(&rows), problems_of(rows, only, limit)))
        };
        let (totals, (listed, total)) = self.read_store(group).await?;
        let mut problems = self.with_reasons(listed).await?;
        ResponseSize::page().truncate(&mut problems);
        Ok(v1::ListProblemsResponse {
            problems,
            total: total as u64,
            totals: Some(totals),
            surveyed_at_ms,
        })
    }

    pub(crate) async fn query_interfaces(
        &self,
        scope: InterfaceScope,
        request: v1::QueryInterfacesRequest,
    ) -> Result<v1::QueryInterfacesResponse, Failure> {
        let offset = request.offset;
        let limit = page_size_of(request.limit);
        let query = SurveyQuery::new(request)?;
        let survey = self.survey().await?;
        let select = move |_: &StateStore| {
            let rows = query.select(survey.rows.iter().filter(|row| scope.contains(&row.name)));
            let skipped = usize::try_from(offset).unwrap_or(usize::MAX);
            let mut page = Vec::new();
            let mut listed = Vec::new();
            for row in rows.iter().skip(skipped).take(limit) {
                let status = v1::InterfaceStatus {
                    problems: row.problem_count() as u32,
                    oldest_waiting_at_ms: row.oldest_at_ms.unwrap_or(0),
                    ..v1::InterfaceStatus::default()
                };
                page.push((row.id, row.parked, status));
                listed.extend(row.problem(query.problem));
            }
            Ok((page, listed, rows.len() as u64))
        };
        let (mut page, listed, total) = self.read_store(select).await?;
        // Each interface with problems contributed exactly one entry to `listed`, so the two lists line up.
        let troubled = page.iter_mut().filter(|(.., status)| status.problems > 0);
        let reasons = self.with_reasons(listed).await?;
        for ((.., status), problem) in troubled.zip(reasons) {
            status.problem = Some(problem);
        }
        let current = |(id, parked, status): (InterfaceId, ParkedSummary, v1::InterfaceStatus),
                       view: &LeaderView<'_>| {
            let interface = view.state.interface(id);
            let interface = interface.map(|interface| interface_to_proto(interface, view));
            v1::InterfaceStatus {
                interface,
                oldest_parked_at_ms: parked.oldest_at_ms(id, view),
                ..status
            }
        };
        let mut interfaces = self.map_in_slices(page, current).await?;
        ResponseSize::page().truncate(&mut interfaces);
        let next_offset = offset.saturating_add(interfaces.len() as u64);
        interfaces.retain(|status| status.interface.is_some());
        Ok(v1::QueryInterfacesResponse {
            interfaces,
            total,
            more: next_offset < total,
            next_offset,
        })
    }

    /// Fills in the reason of each problem, reading at most one dead letter per problem. The reason stays empty if that
    /// dead letter has been resolved in the meantime.
    pub(super) async fn with_reasons(
        &self,
        listed: Vec<ProblemDraft>,
    ) -> Result<Vec<v1::Problem>, Failure> {
        if listed.is_empty() {
            return Ok(Vec::new());
        }
        let located = self.map_in_slices(listed, locate).await?;
        let read = move |store: &StateStore| {
            let complete = |(mut problem, dead_letter): LocatedProblem| -> Result<_, StoreError> {
                if let Some((interface, key)) = dead_letter {
                    let dead_letter = store.stored_dead_letter(interface, key)?;
                    problem.reason = dead_letter
                        .map(|dead_letter| dead_letter.reason)
                        .unwrap_or_default();
                }
                Ok(problem)
            };
            located.into_iter().map(complete).collect()
        };
        self.read_store(read).await
    }

    pub(super) async fn survey(&self) -> Result<Arc<InterfaceSurvey>, Failure> {
        self.confirm_leadership().await?;
        let context = &self.context;
        context.survey().await.ok_or_else(|| not_leader(context))
    }

    /// Applies `convert` to each item on the machine thread, in time slices.
    async fn map_in_slices<A: Send + 'static, B: Send + 'static>(
        &self,
        items: Vec<A>,
        convert: fn(A, &LeaderView<'_>) -> B,
    ) -> Result<Vec<B>, Failure> {
        let context = &self.context;
        let mut left = items.into_iter();
        let converted = context.in_slices(Vec::new(), move |done, view, slice| {
            for item in left.by_ref() {
                done.push(convert(item, view));
                if slice.is_over() {
                    return false;
                }
            }
            true
        });
        converted.await.ok_or_else(|| stopped(context))
    }
}

fn locate(listed: ProblemDraft, view: &LeaderView<'_>) -> LocatedProblem {
    let mut problem = listed.problem;
    let id = listed.interface;
    problem.can_be_repaired = problem.kind() == v1::ProblemKind::ReceiverBehind
        && view.state.interface(id).is_some_and(|interface| {
            let number = interface.config.destination_number(&problem.destination);
            let missing = number.and_then(|number| interface.destination(number)?.missing());
            missing.is_some_and(|missing| interface.bodies_forgotten_through.0 < *missing.end())
        });
    if let Some((dependency, interface)) = listed.dependency.zip(view.state.interface(id)) {
        problem.dependency =
            dependency_name(dependency, &problem, interface, view).unwrap_or_default();
    }
    if let FindingReason::DeadLetter(_, group) | FindingReason::Group(group, _) = listed.reason
        && can_restart(&problem, id, view)
    {
        problem.restartable_group = group.to_string();
    }
    let key = match listed.reason {
        FindingReason::None => None,
        FindingReason::Text(text) => {
            problem.reason = text.into();
            None
        }
        FindingReason::DeadLetter(key, _) => Some(key),
        FindingReason::Group(group, cause) => {
            problem.dead_letter_group = group.to_string();
            problem.cause = cause_of(cause).into();
            let interface = view.state.interface(id);
            interface.and_then(|interface| interface.dead_letter_example(group))
        }
    };
    (problem, key.map(|key| (id, key)))
}

/// Returns true if an earlier stage may have corrupted the problem's messages, and a repair can reprocess them from
/// their originals.
fn can_restart(problem: &v1::Problem, id: InterfaceId, view: &LeaderView<'_>) -> bool {
    let interface = view.state.interface(id);
    interface.is_some_and(|interface| {
        let mut later = interface.config.stages.iter().skip(1);
        interface.config.keep_original && later.any(|stage| stage.name == problem.stage)
    })
}
