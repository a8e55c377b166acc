//! The console page that lists everything that waits for an operator: held messages, destinations and keys, and expired
//! orders.

use axum::http::Uri;
use axum::response::Response;
use ordo_client::proto::{self, ListHeldRequest, ListHeldResponse, ListProblemsRequest, Role};
use ordo_client::{Admin, CallError};
use ordo_operations::attention::without_outage;
use ordo_operations::holds::{
    HOLDS_MAX, HoldReason, HoldSelection, SelectedHolds, is_decidable, is_outage, is_unproven,
};
use ordo_operations::resume::PlanError;
use ordo_operations::{HeldRow, InterfaceSelector, reasons, release_command, word};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{EXACT_REASONS_MAX, admin_without_contents};
use crate::console::{Page, PageFailure, parse_query, respond};
use crate::places;
use crate::session::Visitor;

const PAGE_ROWS: u32 = 50;

/// The query parameters of the holds page. The cursor identifies a held key by the hold's generation number, never by
/// the key itself, which may identify a patient.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Query {
    prefix: String,
    interface: String,
    problem: String,
    reason_id: String,
    after: String,
    after_generation: u64,
    after_sequence: u64,
}

impl Query {
    pub(super) fn selection(&self) -> HoldSelection {
        HoldSelection {
            problem_id: self.problem.clone(),
            prefix: self.prefix.clone(),
            interface: self.interface.clone(),
            reason_id: self.reason_id.clone(),
        }
    }
}

/// The data for the summary above the list of holds, which groups the holds by problem or by reason.
#[derive(Default)]
struct HoldGroups {
    problems: Vec<proto::Problem>,
    /// True if the leader has more problems than it returned.
    is_truncated: bool,
    /// If the URL selects one problem: that problem's holds, grouped by reason. Otherwise empty.
    reasons: Vec<HoldReason>,
}

pub(super) async fn show(visitor: Visitor, uri: Uri) -> Response {
    respond(&visitor, load(&visitor, &uri).await)
}

async fn load(visitor: &Visitor, uri: &Uri) -> Result<Page, PageFailure> {
    let query: Query = parse_query(uri)?;
    let admin = admin_without_contents(visitor);
    let _place = (!query.problem.is_empty())
        .then(places::try_acquire)
        .transpose()?;
    let (groups, list) = match query.problem.as_str() {
        "" => (groups(&admin, &query).await?, list(&admin, &query).await?),
        _ => match query.selection().read(&admin, HOLDS_MAX).await {
            Ok(holds) => of_problem(holds, &query),
            Err(PlanError::NotFound(_)) => Default::default(),
            Err(PlanError::Call(error)) => return Err(error.into()),
            Err(PlanError::WrongKind(text)) => return Err(PageFailure::invalid(text)),
        },
    };
    Ok(page(&query, &groups, list, &|role, interface| {
        visitor.may(role, interface)
    }))
}

async fn groups(admin: &Admin, query: &Query) -> Result<HoldGroups, CallError> {
    let mut groups = HoldGroups::default();
    if query.interface.is_empty() {
        let request = ListProblemsRequest {
            prefix: query.prefix.clone(),
            ..ListProblemsRequest::default()
        };
        let listed = admin.list_problems(request).await?;
        groups.is_truncated = listed.total > listed.problems.len() as u64;
        groups.problems = listed.problems;
        return Ok(groups);
    }
    match admin.pipeline(&query.interface).await {
        Ok(pipeline) => groups.problems = pipeline.problems,
        // An interface that is unknown or outside the user's scope is shown as having no holds.
        Err(CallError::Refused(_)) => {}
        Err(error) => return Err(error),
    }
    Ok(groups)
}

async fn list(admin: &Admin, query: &Query) -> Result<ListHeldResponse, CallError> {
    let request = ListHeldRequest {
        prefix: match query.interface.as_str() {
            "" => query.prefix.clone(),
            name => name.to_owned(),
        },
        limit: PAGE_ROWS,
        after: query.after.clone(),
        after_generation: query.after_generation,
        ..ListHeldRequest::default()
    };
    admin.list_held(request).await
}

/// Returns the summary by reason of one problem's holds, and the page of those holds that follows the cursor in
/// `query`. Because keys are withheld, the holds are ordered by interface, generation and sequence.
fn of_problem(holds: SelectedHolds, query: &Query) -> (HoldGroups, ListHeldResponse) {
    let groups = HoldGroups {
        reasons: holds.reasons(),
        problems: vec![holds.problem],
        is_truncated: false,
    };
    let after = (&query.after, query.after_generation, query.after_sequence);
    let held = holds.held.into_iter();
    let mut held = held.filter(|held| (&held.interface, held.generation, held.sequence) > after);
    let list = ListHeldResponse {
        held: held.by_ref().take(PAGE_ROWS as usize).collect(),
        more: held.next().is_some(),
        ..ListHeldResponse::default()
    };
    (groups, list)
}

/// Builds the rows of the summary table: one for each problem, or, if a problem is selected, one for each of its
/// reasons.
fn group_rows(groups: &HoldGroups, may: &dyn Fn(Role, &str) -> bool) -> Vec<serde_json::Value> {
    let mut rows = Vec::new();
    for problem in groups
        .problems
        .iter()
        .filter(|problem| is_decidable(problem.kind()))
        .filter_map(without_outage)
    {
        let mut examples = problem.examples.iter();
        let may_operate = examples.any(|example| may(Role::Operator, &example.interface));
        let row = |reason_id: &str, reason: &str, holds: u64| {
            json!({
                "problem": problem.id,
                "kind": word(problem.kind().as_str_name(), "PROBLEM_KIND_"),
                "stage": problem.stage,
                "destination": problem.destination,
                "reason_id": reason_id,
                "reason": reason,
                "is_part": reason_id.contains(ordo_wire::reason_id::SEPARATOR),
                "holds": holds,
                "is_outage": is_outage(problem.kind()),
                "is_unproven": is_unproven(problem.kind()),
                "has_failed": problem.count > 0,
                "has_rejections": problem.final_rejections > 0,
                "has_waiting": problem.waiting > 0,
                "may_operate": may_operate,
            })
        };
        if groups.reasons.is_empty() {
            // For a problem about holds, `problem.count` is set only if keys are held. With other kinds of hold, each
            // affected interface has one hold.
            let holds = problem.count.max(problem.interfaces);
            let is_exact = holds == 1 || !reasons::may_differ(&problem.reason);
            rows.push(row(
                "",
                &reasons::describe(&problem.reason, is_exact, 0),
                holds,
            ));
        }
        rows.extend(
            groups
                .reasons
                .iter()
                .flat_map(|reason| reason.rows(EXACT_REASONS_MAX))
                .map(|part| row(&part.id, &part.reason, part.holds)),
        );
    }
    rows
}

/// Builds one summary row for each problem of the kind `OperatorHold`. Operator holds need separate rows because the
/// nodes' list of holds omits them.
fn operator_hold_rows(
    groups: &HoldGroups,
    may: &dyn Fn(Role, &str) -> bool,
) -> Vec<serde_json::Value> {
    let row = |problem: &proto::Problem| {
        let mut examples = problem.examples.iter();
        let only = if problem.interfaces == 1 {
            problem.examples.first()
        } else {
            None
        };
        json!({
            "problem": problem.id,
            "destination": problem.destination,
            "reason": problem.reason,
            "since_ms": problem.since_ms,
            "interfaces": problem.interfaces,
            "waiting": problem.waiting,
            "only": only.map(|example| json!({ "interface": example.interface, "instance": example.instance, "turn": example.turn })),
            "may_operate": examples.any(|example| may(Role::Operator, &example.interface)),
        })
    };
    let problems = groups.problems.iter();
    let holds = problems.filter(|problem| problem.kind() == proto::ProblemKind::OperatorHold);
    holds.map(row).collect()
}

fn page(
    query: &Query,
    groups: &HoldGroups,
    mut list: ListHeldResponse,
    may: &dyn Fn(Role, &str) -> bool,
) -> Page {
    let mut release = None;
    if query.interface.is_empty() {
        let selection = InterfaceSelector::Prefix(&query.prefix);
        release = release_command(selection, list.ingest_held > 0, list.delivery_held > 0);
    } else {
        // The request used the interface name as a prefix, so drop the holds of other interfaces. The exact name sorts
        // first among the matches, so if any hold was dropped, this interface has no further page.
        let listed = list.held.len();
        list.held.retain(|held| held.interface == query.interface);
        list.more &= list.held.len() == listed;
        list.operator_held = 0;
        list.repair_held = 0;
    }
    let last = if list.more { list.held.last() } else { None };
    let next = last.map(|held| json!({ "after": held.interface, "generation": held.generation, "sequence": held.sequence }));
    let rows = list.held.into_iter().map(|held| {
        json!({
            "may_operate": may(Role::Operator, &held.interface),
            "may_read": may(Role::Reader, &held.interface),
            "hold": HeldRow::from(held),
        })
    });
    let values = json!({
        "query": query,
        "groups": group_rows(groups, may),
        "is_cut": groups.is_truncated,
        "rows": rows.collect::<Vec<_>>(),
        "next": next,
        "release": release,
        "ingest_held": list.ingest_held,
        "delivery_held": list.delivery_held,
        "operator_held": list.operator_held + list.repair_held,
        "operator_holds": operator_hold_rows(groups, may),
    });
    Page::new("decisions/holds.html", values).section("holds")
}

#[cfg(test)]
mod tests {
    use ordo_client::proto::{Held, ProblemKind, ReceiverAhead};

    use super::*;
    use crate::console::testing::{MARKUP, render};

    fn list() -> ListHeldResponse {
        let head = Held {
            interface: MARKUP.to_owned(),
            sequence: 17,
            reason: MARKUP.to_owned(),
            since_ms: 1,
            ends_in_ms: 5_000,
            turn: 4,
            ..Held::default()
        };
        let refused = Held {
            destination: MARKUP.to_owned(),
            ..head.clone()
        };
        let ahead = Held {
            ahead: Some(ReceiverAhead::default()),
            ..refused.clone()
        };
        let orders = Held {
            expired_orders: 2,
            ..head.clone()
        };
        let key = Held {
            generation: 9,
            ..head.clone()
        };
        ListHeldResponse {
            held: vec![head, refused, ahead, orders, key],
            more: true,
            withheld: true,
            ingest_held: 3,
            delivery_held: 0,
            operator_held: 500,
            repair_held: 0,
        }
    }

    #[test]
    fn each_role_gets_the_decisions_that_it_may_take() {
        let html = |may: &dyn Fn(Role, &str) -> bool| {
            render(page(&Query::default(), &HoldGroups::default(), list(), may))
        };
        let all = html(&|_, _| true);
        assert_eq!(all.matches(">Edit<").count(), 3);
        assert!(all.contains("after_generation=9") && all.contains("ordo interface release"));
        let operator = html(&|role, _| role == Role::Operator);
        assert!(operator.contains(">Retry<") && !operator.contains(">Edit<"));
        assert!(!html(&|_, _| false).contains(">Retry<"));
    }

    fn problem(kind: ProblemKind) -> proto::Problem {
        proto::Problem {
            id: "0a".to_owned(),
            kind: kind.into(),
            destination: MARKUP.to_owned(),
            reason: MARKUP.to_owned(),
            interfaces: 500,
            examples: vec![proto::ProblemExample::default()],
            ..Default::default()
        }
    }

    #[test]
    fn each_group_of_holds_has_its_filter_and_for_an_operator_its_actions() {
        use ProblemKind::{DeadLetters, DestinationHeld, HeadHeld, KeysHeld, OperatorHold};
        let groups = HoldGroups {
            problems: [
                HeadHeld,
                DestinationHeld,
                KeysHeld,
                DeadLetters,
                OperatorHold,
            ]
            .map(problem)
            .into(),
            is_truncated: true,
            reasons: Vec::new(),
        };
        let html = |may| render(page(&Query::default(), &groups, list(), &|_, _| may));
        assert_eq!(html(true).matches("skip-holds?problem=0a").count(), 3);
        assert_eq!(html(false).matches("holds?problem=0a").count(), 3);
        assert_eq!(html(true).matches("end-hold?problem=0a").count(), 1);
        assert!(html(false).contains("Operator holds") && !html(false).contains("end-hold"));
    }

    #[test]
    fn a_problem_shows_its_reasons_and_pages_through_its_holds() {
        let key = |generation: u64| Held {
            interface: "rad".to_owned(),
            generation,
            reason: if generation == 1 { MARKUP } else { "locked" }.to_owned(),
            ..Held::default()
        };
        let html = |after_generation| {
            let holds = SelectedHolds {
                problem: problem(ProblemKind::KeysHeld),
                held: (1..=60).map(key).collect(),
                omitted: 0,
            };
            let query = Query {
                problem: "0a".to_owned(),
                after: "rad".to_owned(),
                after_generation,
                ..Query::default()
            };
            let (groups, list) = of_problem(holds, &query);
            render(page(&query, &groups, list, &|_, _| true))
        };
        assert_eq!(html(0).matches(">Retry all<").count(), 1);
        assert_eq!(html(0).matches(">Retry these<").count(), 2);
        assert!(html(0).contains("after_generation=50&amp;after_sequence=0&amp;problem=0a"));
        assert_eq!(html(50).matches(">Retry<").count(), 10);
    }

    #[test]
    fn an_interface_does_not_show_the_holds_of_longer_names() {
        let query = Query {
            interface: MARKUP[..2].to_owned(),
            ..Query::default()
        };
        let html = render(page(&query, &HoldGroups::default(), list(), &|_, _| true));
        assert!(html.contains("Nothing is held") && !html.contains("rel=\"next\""));
    }
}
