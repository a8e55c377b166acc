//! The console page that charts message counts by day or hour, and its CSV export.

use axum::http::Uri;
use axum::response::Response;
use ordo_operations::counts::{CountQuery, MessageCounts};
use ordo_operations::spreadsheet::SpreadsheetFormat;
use serde_json::json;

use super::{Page, PageFailure, csv, parse_query, respond};
use crate::session::Visitor;

pub(super) async fn show(visitor: Visitor, uri: Uri) -> Response {
    respond(&visitor, load(&visitor, &uri).await)
}

async fn load(visitor: &Visitor, uri: &Uri) -> Result<Page, PageFailure> {
    let query: CountQuery = parse_query(uri)?;
    // Skip the counting if the URL has no time zone: the page's script then reloads the page with the browser's zone.
    let counts = if query.zone.is_empty() {
        None
    } else {
        Some(count(visitor, uri).await?)
    };
    let periods = counts.iter().flat_map(|counts| &counts.periods);
    let highest = periods
        .flat_map(|period| [period.accepted, period.failed, period.resent])
        .fold(2, u64::max);
    let values = json!({ "query": query, "counts": counts, "top": highest.next_multiple_of(2 * 10u64.pow((highest / 2).ilog10())) });
    Ok(Page::new("counts.html", values).section("messages"))
}

pub(super) async fn export(visitor: Visitor, uri: Uri) -> Response {
    match count(&visitor, &uri).await {
        Ok(counts) => csv::attachment("counts", SpreadsheetFormat::Csv, counts.csv()),
        Err(failure) => csv::download(&visitor, Err(failure)),
    }
}

async fn count(visitor: &Visitor, uri: &Uri) -> Result<MessageCounts, PageFailure> {
    let query: CountQuery = parse_query(uri)?;
    Ok(query.run(&visitor.admin(), false).await?)
}
