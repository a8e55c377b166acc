//! Queries for interfaces, which the leader filters and sorts.

use std::collections::HashSet;

use ordo_client::proto::{self, InterfaceSort, ListProblemsRequest, QueryInterfacesRequest};
use ordo_client::{Admin, CallError, Reason};
use ordo_format::Row;
pub use ordo_wire::request::no_such_prefix;
use ordo_wire::status::Failure;
use serde::Serialize;
use utoipa::ToSchema;

use crate::attention::Problem;
use crate::calls::refused;
use crate::interface::age;
use crate::{Interface, now_ms};

/// Maximum number of interfaces that a node returns in one call.
const PAGE_MAX: u32 = 1_000;

/// The states by which interfaces can be filtered, each with the name that users type.
pub const STATES: [(&str, proto::InterfaceState); 10] = [
    ("troubled", proto::InterfaceState::Troubled),
    ("healthy", proto::InterfaceState::Healthy),
    ("paused", proto::InterfaceState::Paused),
    ("draining", proto::InterfaceState::Draining),
    ("forwarding", proto::InterfaceState::Forwarding),
    ("silent", proto::InterfaceState::Silent),
    ("held", proto::InterfaceState::Held),
    ("quarantined", proto::InterfaceState::Quarantined),
    ("backlog", proto::InterfaceState::Backlog),
    ("dead_letters", proto::InterfaceState::DeadLetters),
];

/// The keys by which interfaces can be sorted, each with the name that users type.
pub const SORTS: [(&str, InterfaceSort); 8] = [
    ("name", InterfaceSort::Name),
    ("severity", InterfaceSort::Severity),
    ("backlog", InterfaceSort::Backlog),
    ("unreleased", InterfaceSort::Unreleased),
    ("dead_letters", InterfaceSort::DeadLetters),
    ("last_accepted", InterfaceSort::LastAccepted),
    ("last_delivered", InterfaceSort::LastDelivered),
    ("oldest_waiting", InterfaceSort::OldestWaiting),
];

/// Looks up a name in [`STATES`] or [`SORTS`], with `-` or `_` between words. The error lists the allowed names.
pub fn named<T: Copy>(names: &[(&str, T)], text: &str) -> Result<T, String> {
    let wanted = text.replace('-', "_");
    let found = names.iter().find(|(name, _)| *name == wanted);
    found.map(|(_, value)| *value).ok_or_else(|| {
        let allowed: Vec<&str> = names.iter().map(|(name, _)| *name).collect();
        format!("unknown value {text:?}; allowed: {}", allowed.join(", "))
    })
}

/// One page of the interfaces that match a query.
#[derive(Debug, Serialize, ToSchema)]
pub struct InterfacePage {
    /// The interfaces.
    pub interfaces: Vec<InterfaceStatus>,
    /// Number of matches, on all pages.
    pub total: u64,
    /// True if there are matches after this page.
    pub more: bool,
    /// The offset of the next page.
    pub next_offset: u64,
}

/// An interface, and what is wrong with it.
#[derive(Debug, Serialize, ToSchema)]
pub struct InterfaceStatus {
    /// Its settings and state.
    #[serde(flatten)]
    pub interface: Interface,
    /// Number of messages that are not released.
    pub unreleased: u64,
    /// Number of released messages that its slowest destination has not acknowledged. `backlog` is the limit for it.
    pub undelivered: u64,
    /// When its oldest undelivered message was accepted, in milliseconds since 1970; 0 if there is none.
    pub oldest_waiting_at_ms: u64,
    /// When the interface's oldest parked message was accepted, in milliseconds since 1970; 0 if there is none.
    pub oldest_parked_at_ms: u64,
    /// The problem that the query names, or else the interface's worst problem. The problem's numbers cover only this
    /// interface.
    pub problem: Option<Problem>,
    /// Number of its problems.
    pub problems: u32,
}

impl From<proto::QueryInterfacesResponse> for InterfacePage {
    fn from(wire: proto::QueryInterfacesResponse) -> Self {
        Self {
            interfaces: wire.interfaces.into_iter().map(Into::into).collect(),
            total: wire.total,
            more: wire.more,
            next_offset: wire.next_offset,
        }
    }
}

impl From<proto::InterfaceStatus> for InterfaceStatus {
    fn from(wire: proto::InterfaceStatus) -> Self {
        let interface = Interface::from(wire.interface.unwrap_or_default());
        let slowest = interface
            .destinations
            .iter()
            .map(|destination| destination.checkpoint)
            .min();
        Self {
            unreleased: interface.last_sequence.saturating_sub(interface.watermark),
            undelivered: slowest.map_or(0, |slowest| interface.watermark.saturating_sub(slowest)),
            oldest_waiting_at_ms: wire.oldest_waiting_at_ms,
            oldest_parked_at_ms: wire.oldest_parked_at_ms,
            problem: (wire.problem).map(|problem| Problem::new(problem, &interface.name, now_ms())),
            problems: wire.problems,
            interface,
        }
    }
}

impl Row for InterfaceStatus {
    const HEADINGS: &'static [&'static str] = &[
        "interface",
        ">unreleased",
        ">backlog",
        ">dead letters",
        ">oldest message",
        ">last accepted",
        ">last delivered",
        "problem",
        "state",
    ];

    fn cells(&self) -> Vec<String> {
        let problem = self.problem.as_ref().map(|problem| {
            let kind = problem.kind.replace('_', " ");
            match self.problems {
                0 | 1 => kind,
                all => format!("{kind} (+{})", all - 1),
            }
        });
        vec![
            self.interface.name.clone(),
            self.unreleased.to_string(),
            self.undelivered.to_string(),
            self.interface
                .dead_letters
                .saturating_sub(self.interface.parked)
                .to_string(),
            age(self.oldest_waiting_at_ms),
            age(self.interface.last_accepted_ms),
            age(self.interface.last_delivered_ms),
            problem.unwrap_or_default(),
            self.interface.state(),
        ]
    }
}

/// Returns the first `limit` matching interfaces, fetching as many pages as needed, and the total number of matches.
pub async fn all(
    admin: &Admin,
    request: QueryInterfacesRequest,
    limit: usize,
) -> Result<(Vec<proto::InterfaceStatus>, u64), CallError> {
    let mut found = Vec::new();
    let keep = |page| {
        found.extend(page);
        Ok::<_, CallError>(())
    };
    let total = each_page(admin, request, limit, keep).await?;
    Ok((found, total))
}

/// Like [`all`], but passes the interfaces to `take` one page at a time.
pub async fn each_page<E: From<CallError>>(
    admin: &Admin,
    mut request: QueryInterfacesRequest,
    limit: usize,
    mut take: impl FnMut(Vec<proto::InterfaceStatus>) -> Result<(), E>,
) -> Result<u64, E> {
    let is_by_name = matches!(
        request.sort(),
        InterfaceSort::Unspecified | InterfaceSort::Name
    );
    let mut names = HashSet::new();
    let mut total = None;
    loop {
        request.limit = (limit - names.len()).min(PAGE_MAX as usize) as u32;
        let mut page = admin.query_interfaces(request.clone()).await?;
        let all = *total.get_or_insert(page.total);
        let last = page
            .interfaces
            .last()
            .map(|status| name_of(status).to_owned());
        // Drop duplicates: unless sorted by name, an interface can move to a later page between two calls.
        page.interfaces
            .retain(|status| names.insert(name_of(status).to_owned()));
        take(page.interfaces)?;
        if !page.more || names.len() >= limit || page.next_offset <= request.offset {
            return Ok(all);
        }
        match last {
            Some(last) if is_by_name && !request.descending => {
                (request.after, request.offset) = (last, 0)
            }
            _ => request.offset = page.next_offset,
        }
    }
}

fn name_of(status: &proto::InterfaceStatus) -> &str {
    status
        .interface
        .as_ref()
        .map_or("", |interface| &interface.name)
}

/// Returns the problem with this id and the affected interfaces under `prefix`, or `None` if it no longer affects any.
pub async fn of_problem(
    admin: &Admin,
    id: &str,
    prefix: &str,
) -> Result<Option<(proto::Problem, Vec<proto::Interface>)>, CallError> {
    let found = statuses_of_problem(admin, id, prefix).await?;
    Ok(found.map(|(problem, statuses)| {
        let interfaces = statuses.into_iter().filter_map(|status| status.interface);
        (problem, interfaces.collect())
    }))
}

/// Like [`of_problem`], but returns interface statuses, each with that interface's share of the problem.
pub(crate) async fn statuses_of_problem(
    admin: &Admin,
    id: &str,
    prefix: &str,
) -> Result<Option<(proto::Problem, Vec<proto::InterfaceStatus>)>, CallError> {
    let request = ListProblemsRequest {
        prefix: prefix.to_owned(),
        limit: 1,
        problem_id: id.to_owned(),
    };
    let Some(problem) = admin.list_problems(request).await?.problems.pop() else {
        return Ok(None);
    };
    let request = QueryInterfacesRequest {
        prefix: prefix.to_owned(),
        problem_id: id.to_owned(),
        ..QueryInterfacesRequest::default()
    };
    let (found, _) = all(admin, request, usize::MAX).await?;
    Ok(Some((problem, found)))
}

/// Returns the error text for a problem that [`of_problem`] does not find.
pub fn no_such_problem(id: &str) -> String {
    format!("there is no problem {id:?}; it may be resolved already, see `ordo status`")
}

/// Fails if no interface name starts with `prefix`, which is then probably mistyped. An empty prefix always passes.
pub async fn require_interfaces(admin: &Admin, prefix: &str) -> Result<(), CallError> {
    let request = proto::ListInterfacesRequest {
        prefix: prefix.to_owned(),
        limit: 1,
        ..proto::ListInterfacesRequest::default()
    };
    if prefix.is_empty() || !admin.list_interfaces(request).await?.interfaces.is_empty() {
        return Ok(());
    }
    let text = no_such_prefix(prefix);
    Err(refused(Failure::new(Reason::UnknownInterface, text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_take_a_hyphen_or_an_underscore() {
        for text in ["dead-letters", "dead_letters"] {
            assert_eq!(named(&SORTS, text), Ok(InterfaceSort::DeadLetters));
        }
        assert!(named(&STATES, "").is_err_and(|text| text.contains("troubled, healthy")));
    }
}
