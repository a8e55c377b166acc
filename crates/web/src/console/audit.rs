//! The console page that lists the audit trail, newest first, and its CSV export.

use axum::http::Uri;
use axum::response::Response;
use ordo_client::proto::{self, ListAuditRowsRequest, SearchAuditRowsRequest};
use ordo_operations::AuditRow;
use ordo_wire::audit::scope_of;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::csv::{self, Csv};
use super::paging::PAGE_ROWS;
use super::{Page, PageFailure, parse_query, respond};
use crate::places;
use crate::session::Visitor;

/// Maximum number of calls to the cluster for one page. Each call examines a bounded number of audit rows, so a filter
/// that rarely matches may need several calls.
const PAGE_CALLS_MAX: usize = 3;
const EXPORT_CALLS_MAX: usize = 200;
const EXPORT_ROWS_MAX: u32 = 50_000;
const CALL_ROWS_MAX: u32 = 10_000;

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Query {
    actor: String,
    action: String,
    prefix: String,
    /// The whole name of one interface, in place of `prefix`.
    interface: String,
    before: Option<u64>,
}

#[derive(Default)]
struct AuditListing {
    rows: Vec<AuditRow>,
    /// The `before` parameter for the next page of older rows; `None` at the end of the list.
    next_before: Option<u64>,
    retention_days: u32,
}

#[derive(Serialize)]
struct Row<'a> {
    #[serde(flatten)]
    row: &'a AuditRow,
    unverified: bool,
}

pub(super) async fn show(visitor: Visitor, uri: Uri) -> Response {
    let found = find(&visitor, &uri, PAGE_ROWS, PAGE_CALLS_MAX).await;
    respond(&visitor, found.map(|(query, found)| page(&query, &found)))
}

pub(super) async fn export(visitor: Visitor, uri: Uri) -> Response {
    csv::download(&visitor, build_export(&visitor, &uri).await)
}

async fn build_export(visitor: &Visitor, uri: &Uri) -> Result<Csv, PageFailure> {
    let _place = places::try_acquire()?;
    let (_, found) = find(visitor, uri, EXPORT_ROWS_MAX, EXPORT_CALLS_MAX).await?;
    Ok(file(&found))
}

async fn find(
    visitor: &Visitor,
    uri: &Uri,
    rows_max: u32,
    calls_max: usize,
) -> Result<(Query, AuditListing), PageFailure> {
    let query: Query = parse_query(uri)?;
    let interface = query.interface.trim();
    let is_wanted = |row: &proto::AuditRow| match scope_of(&row.interface, &row.action, &row.detail)
    {
        _ if interface.is_empty() => true,
        Some(prefix) => interface.starts_with(prefix),
        None => row.interface == interface,
    };
    let admin = visitor.admin();
    let mut found = AuditListing {
        next_before: query.before,
        ..AuditListing::default()
    };
    for _ in 0..calls_max {
        let request = SearchAuditRowsRequest {
            newest_first: true,
            before_number: found.next_before.unwrap_or(0),
            list: Some(ListAuditRowsRequest {
                limit: (rows_max - found.rows.len() as u32).min(CALL_ROWS_MAX),
                ..ListAuditRowsRequest::default()
            }),
            actor: query.actor.trim().to_owned(),
            action: query.action.trim().to_owned(),
            interface_prefix: if interface.is_empty() {
                query.prefix.trim()
            } else {
                interface
            }
            .to_owned(),
        };
        let part = admin.search_audit_rows(request).await?;
        found
            .rows
            .extend(part.rows.into_iter().filter(is_wanted).map(AuditRow::from));
        found.next_before = part.more.then_some(part.through_number);
        found.retention_days = part.retention_days;
        if !part.more || found.rows.len() >= rows_max as usize {
            break;
        }
    }
    Ok((query, found))
}

fn page(query: &Query, found: &AuditListing) -> Page {
    let rows = found.rows.iter().map(|row| Row {
        row,
        unverified: row.is_unverified(),
    });
    let values = json!({
        "query": query,
        "rows": rows.collect::<Vec<_>>(),
        "older": found.next_before,
        "retention_days": found.retention_days,
        "export_max": EXPORT_ROWS_MAX,
    });
    Page::new("audit.html", values).section("audit")
}

fn file(found: &AuditListing) -> Csv {
    let columns = [
        "row",
        "time",
        "actor",
        "action",
        "interface",
        "detail",
        "reason",
    ];
    let mut file = Csv::new("audit", &columns);
    for row in &found.rows {
        file.row(&[
            &row.number.to_string(),
            &csv::time(row.at_ms),
            &row.actor,
            &row.action,
            &row.interface,
            &row.detail,
            &row.why,
        ]);
    }
    if let Some(older) = found.next_before {
        let note = format!("Rows before {older} are left out; `ordo audit export` has all rows.");
        file.row(&["", "", "", "", "", &note, ""]);
    }
    file
}

#[cfg(test)]
mod tests {

    use axum::response::IntoResponse;
    use ordo_client::proto;

    use super::*;
    use crate::console::testing::{MARKUP, render};

    fn found() -> AuditListing {
        let row = proto::AuditRow {
            number: 8,
            at_ms: 1_000,
            actor: MARKUP.to_owned(),
            action: MARKUP.to_owned(),
            interface: MARKUP.to_owned(),
            detail: MARKUP.to_owned(),
            why: "=1+1".to_owned(),
            ..proto::AuditRow::default()
        };
        AuditListing {
            rows: vec![row.into()],
            next_before: Some(8),
            retention_days: 90,
        }
    }

    #[test]
    fn the_next_page_keeps_the_filters() {
        let query = parse_query(&"/audit?actor=ann&action=&before=9".parse().unwrap()).unwrap();
        let html = render(page(&query, &found()));
        assert!(html.contains("audit?actor=ann&amp;before=8"), "{html}");
        assert!(html.contains("(unverified)"));
        let empty = render(page(&Query::default(), &AuditListing::default()));
        assert!(empty.contains("No audit rows"));
        assert!(parse_query::<Query>(&"/audit?before=x".parse().unwrap()).is_err());
    }

    #[tokio::test]
    async fn an_export_has_no_formulas_and_says_if_it_is_incomplete() {
        let body = file(&found()).into_response().into_body();
        let bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        let text = std::str::from_utf8(&bytes).unwrap();
        assert!(text.contains("\"'=1+1\"") && text.contains("Rows before 8"));
    }
}
