//! The console page that lists interfaces, and its CSV export. The leader does the filtering, sorting and pagination.

use axum::http::Uri;
use axum::response::Response;
use ordo_client::proto::{self, QueryInterfacesRequest, QueryInterfacesResponse};
use ordo_operations::query::{self, InterfaceStatus, SORTS, STATES};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::csv::{self, Csv};
use super::paging::{PAGE_ROWS, Paging};
use super::{Page, PageFailure, link, number, parse_query, problems, respond};
use crate::session::Visitor;

const EXPORT_ROWS_MAX: usize = 100_000;

/// The filter tabs above the list, as (value of the `state` parameter, label).
const TABS: [(&str, &str); 11] = [
    ("", "All"),
    ("troubled", "Needs attention"),
    ("backlog", "Undelivered"),
    ("dead_letters", "Dead letters"),
    ("held", "Held"),
    ("silent", "Silent"),
    ("paused", "Paused"),
    ("draining", "Draining"),
    ("forwarding", "Switched back"),
    ("quarantined", "Quarantined"),
    ("healthy", "Healthy"),
];

/// The sortable columns, as (value of the `sort` parameter, column heading).
const COLUMNS: [(&str, &str); 8] = [
    ("name", "Name"),
    ("severity", "State"),
    ("unreleased", "Unreleased"),
    ("backlog", "Undelivered"),
    ("dead_letters", "Dead letters"),
    ("oldest_waiting", "Oldest waiting"),
    ("last_accepted", "Last accepted"),
    ("last_delivered", "Last delivered"),
];

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
struct Query {
    q: String,
    prefix: String,
    state: String,
    problem: String,
    stage: String,
    destination: String,
    sort: String,
    order: Option<Order>,
    offset: u64,
}

#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
enum Order {
    Ascending,
    Descending,
}

#[derive(Serialize)]
struct Row {
    name: String,
    tone: &'static str,
    state: String,
    place: String,
    reason: String,
    problems: u32,
    unreleased: u64,
    undelivered: u64,
    parked: u64,
    dead_letters: u64,
    oldest_waiting_ms: u64,
    last_accepted_ms: u64,
    last_delivered_ms: u64,
    forwarding: bool,
    first_sequence: u64,
    /// When the interface's oldest operator hold began, in Unix milliseconds; `None` if there is no such hold.
    operator_hold_ms: Option<u64>,
}

pub(super) async fn show(visitor: Visitor, uri: Uri) -> Response {
    respond(&visitor, load(&visitor, &uri).await)
}

pub(super) async fn export(visitor: Visitor, uri: Uri) -> Response {
    csv::download(&visitor, file(&visitor, &uri).await)
}

async fn load(visitor: &Visitor, uri: &Uri) -> Result<Page, PageFailure> {
    let query: Query = parse_query(uri)?;
    let found = visitor.admin().query_interfaces(query.request()?).await?;
    Ok(page(&query, found))
}

fn page(query: &Query, found: QueryInterfacesResponse) -> Page {
    let end = if found.more {
        found.next_offset
    } else {
        found.total
    };
    let paging = Paging::new(query.offset, end, found.total);
    let tabs = TABS.map(|(state, label)| {
        let state = state.to_owned();
        let current = state == query.state;
        let href = Query {
            state,
            ..query.clone()
        };
        json!({ "label": label, "current": current, "href": href.link("/interfaces", 0) })
    });
    let columns = COLUMNS.map(|(sort, label)| {
        let order = (sort == query.sort()).then(|| query.order());
        let reversed = order.map(|order| match order {
            Order::Ascending => Order::Descending,
            Order::Descending => Order::Ascending,
        });
        let href = Query {
            sort: sort.to_owned(),
            order: reversed,
            ..query.clone()
        };
        json!({ "label": label, "order": order, "href": href.link("/interfaces", 0) })
    });
    let values = json!({
        "query": query,
        "tabs": tabs,
        "columns": columns,
        "rows": found.interfaces.into_iter().map(Row::from).collect::<Vec<_>>(),
        "summary": paging.summary,
        "previous": paging.previous.map(|offset| query.link("/interfaces", offset)),
        "next": paging.next.map(|offset| query.link("/interfaces", offset)),
        "export": query.link("/interfaces.csv", 0),
    });
    Page::new("interfaces.html", values).section("interfaces")
}

async fn file(visitor: &Visitor, uri: &Uri) -> Result<Csv, PageFailure> {
    let request = QueryInterfacesRequest {
        offset: 0,
        ..parse_query::<Query>(uri)?.request()?
    };
    let (found, total) = query::all(&visitor.admin(), request, EXPORT_ROWS_MAX).await?;
    if total > EXPORT_ROWS_MAX as u64 {
        let total = number(total);
        let limit = number(EXPORT_ROWS_MAX as u64);
        let detail =
            format!("{total} interfaces match, and an export takes {limit}. Add a filter.");
        return Err(PageFailure::invalid(detail));
    }
    let columns = [
        "name",
        "state",
        "place",
        "reason",
        "unreleased",
        "undelivered",
        "dead_letters",
        "oldest_waiting",
        "last_accepted",
        "last_delivered",
        "forwarding",
        "first_sequence",
        "operator_hold_since",
        "parked",
    ];
    let mut file = Csv::new("interfaces", &columns);
    for row in found.into_iter().map(Row::from) {
        file.row(&[
            row.name,
            row.state,
            row.place,
            row.reason,
            row.unreleased.to_string(),
            row.undelivered.to_string(),
            row.dead_letters.to_string(),
            csv::time(row.oldest_waiting_ms),
            csv::time(row.last_accepted_ms),
            csv::time(row.last_delivered_ms),
            row.forwarding.to_string(),
            row.first_sequence.to_string(),
            csv::time(row.operator_hold_ms.unwrap_or(0)),
            row.parked.to_string(),
        ]);
        // Yield to the runtime periodically, so that a large export does not delay other requests.
        tokio::task::coop::consume_budget().await;
    }
    Ok(file)
}

impl Query {
    /// Returns the sort column. The default is severity, which lists the interfaces in the worst state first.
    fn sort(&self) -> &str {
        match self.sort.as_str() {
            "" => "severity",
            sort => sort,
        }
    }

    fn order(&self) -> Order {
        self.order.unwrap_or(match self.sort() {
            "name" => Order::Ascending,
            _ => Order::Descending,
        })
    }

    fn request(&self) -> Result<QueryInterfacesRequest, PageFailure> {
        let invalid = |name: &str, error: String| PageFailure::invalid(format!("{name}: {error}"));
        let sort = query::named(&SORTS, self.sort()).map_err(|error| invalid("sort", error))?;
        let state = match self.state.as_str() {
            "" => proto::InterfaceState::Unspecified,
            state => query::named(&STATES, state).map_err(|error| invalid("state", error))?,
        };
        Ok(QueryInterfacesRequest {
            contains: self.q.trim().to_owned(),
            prefix: self.prefix.trim().to_owned(),
            state: state.into(),
            problem_id: self.problem.clone(),
            stage: self.stage.trim().to_owned(),
            destination: self.destination.trim().to_owned(),
            sort: sort.into(),
            descending: self.order() == Order::Descending,
            offset: self.offset,
            limit: PAGE_ROWS,
            ..QueryInterfacesRequest::default()
        })
    }

    fn link(&self, path: &str, offset: u64) -> String {
        let order = match self.order {
            None => "",
            Some(Order::Ascending) => "ascending",
            Some(Order::Descending) => "descending",
        };
        let offset = ordo_operations::unless_zero(offset);
        let parameters = [
            ("q", self.q.as_str()),
            ("prefix", &self.prefix),
            ("state", &self.state),
            ("problem", &self.problem),
            ("stage", &self.stage),
            ("destination", &self.destination),
            ("sort", &self.sort),
            ("order", order),
            ("offset", &offset),
        ];
        link(path, &parameters)
    }
}

impl From<proto::InterfaceStatus> for Row {
    fn from(wire: proto::InterfaceStatus) -> Self {
        let times = wire.interface.as_ref();
        let (last_accepted_ms, last_delivered_ms) = times.map_or((0, 0), |times| {
            (times.last_accepted_ms, times.last_delivered_ms)
        });
        let status = InterfaceStatus::from(wire);
        let (tone, state) = match &status.problem {
            Some(problem) => (problems::tone(problem.severity), problems::label(problem)),
            None if status.interface.forwarding => ("neutral", "Switched back".to_owned()),
            None if status.interface.first_sequence_pending => {
                ("neutral", "First sequence pending".to_owned())
            }
            None if status.interface.paused => ("neutral", "Paused".to_owned()),
            None if status.interface.draining => ("neutral", "Draining".to_owned()),
            None => ("ok", "Healthy".to_owned()),
        };
        let problem = status.problem.unwrap_or_default();
        let destinations = status.interface.destinations.iter();
        let holds = destinations.filter_map(|destination| destination.operator_hold.as_ref());
        let oldest = [status.oldest_waiting_at_ms, status.oldest_parked_at_ms].into_iter();
        Self {
            operator_hold_ms: holds.map(|hold| hold.since_ms).min(),
            forwarding: status.interface.forwarding,
            first_sequence: status.interface.first_sequence,
            name: status.interface.name,
            tone,
            state,
            // A problem has either a stage or a destination, never both, so concatenating yields whichever is set.
            place: problem.stage + &problem.destination,
            reason: problem.reason,
            problems: status.problems,
            unreleased: status.unreleased,
            undelivered: status.undelivered + status.interface.parked,
            parked: status.interface.parked,
            dead_letters: status
                .interface
                .dead_letters
                .saturating_sub(status.interface.parked),
            oldest_waiting_ms: oldest.filter(|at_ms| *at_ms > 0).min().unwrap_or(0),
            last_accepted_ms,
            last_delivered_ms,
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::console::samples;
    use crate::console::testing::{MARKUP, render};

    fn query(text: &str) -> Query {
        parse_query(&format!("/interfaces?{text}").parse().unwrap()).unwrap()
    }

    #[test]
    fn every_tab_and_column_is_a_request_and_nothing_else_is() {
        for (state, _) in TABS {
            query(&format!("state={state}")).request().unwrap();
        }
        for (sort, _) in COLUMNS {
            let request = query(&format!("sort={sort}")).request().unwrap();
            assert_eq!(request.descending, sort != "name");
        }
        assert!(query("state=odd").request().is_err());
        assert!(query("sort=odd").request().is_err());
    }

    #[test]
    fn paging_and_sorting_keep_the_filters() {
        let problems = samples::problems(1).into_iter().map(Some).chain([None]);
        let interfaces = problems.map(|problem| proto::InterfaceStatus {
            interface: Some(proto::Interface {
                parked: 7_101,
                ..samples::interface()
            }),
            oldest_parked_at_ms: 500,
            problem,
            problems: 2,
            oldest_waiting_at_ms: 1_000,
        });
        let found = QueryInterfacesResponse {
            interfaces: interfaces.collect(),
            total: 25_000,
            more: true,
            next_offset: 100,
        };
        let html = render(page(&query("q=ward&sort=name&offset=50"), found));
        for text in [
            "51–100 of 25,000",
            "7,101 parked",
            "?q=ward&amp;sort=name&amp;offset=100",
            "?q=ward&amp;sort=name&amp;order=descending\"",
        ] {
            assert!(html.contains(text), "{text}");
        }
    }

    #[test]
    fn an_empty_list_says_why() {
        let render_empty = |query| render(page(&query, QueryInterfacesResponse::default()));
        assert!(render_empty(Query::default()).contains("No interfaces yet"));
        let filtered = Query {
            q: MARKUP.to_owned(),
            problem: MARKUP.to_owned(),
            ..Query::default()
        };
        assert!(render_empty(filtered).contains("No interface matches"));
    }
}
