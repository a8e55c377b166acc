//! The message browser: the console page that lists and filters messages. Loading a page that shows contents writes an
//! audit row, so the page does not refresh automatically.
//!
//! A search that takes longer than one request is stored in the session as a [`MessageScan`], which the page continues
//! with further requests.

mod download;
mod query;
mod view;

use std::time::Duration;

use axum::Router;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::{get, post};
use ordo_client::proto::{Role, RoleGrant};
use ordo_client::{Admin, CallError};
use ordo_operations::browse::{
    self, EXPORT_ROWS_MAX, MessageListFilter, MessagePaging, PageFetcher,
};
use ordo_operations::spreadsheet::SpreadsheetFormat;
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::time::Instant;

pub(super) use self::query::Query;
use self::query::{BrowseForm, Contents};
use self::view::BrowseView;
use super::{expired_error, redirect};
use crate::app::App;
use crate::console::{PageFailure, csv, parse_query, respond};
use crate::places;
use crate::session::{PostedForm, Visitor};

const PATH: &str = "/messages";
const PAGE_ROWS: u32 = 50;
/// The time budget of one HTTP request. Once the budget is spent, the request starts no further call to the cluster.
const STEP_TIME_BUDGET: Duration = Duration::from_millis(500);
/// Maximum number of scans that one session stores, so that scans do not evict the session's filters and previews.
const SCANS_MAX: usize = 8;
const EXPORT_CALLS_MAX: usize = 100;

pub(super) fn routes() -> Router<App> {
    Router::new()
        .route(PATH, get(show).post(start))
        .route(
            "/messages.csv",
            get(|visitor, uri| export(visitor, uri, SpreadsheetFormat::Csv)),
        )
        .route(
            "/messages.xlsx",
            get(|visitor, uri| export(visitor, uri, SpreadsheetFormat::Xlsx)),
        )
        .route("/messages/download", post(download::download))
}

/// A search for one page of messages that takes several requests or reads payloads. The search is stored in the
/// session, so the Back button shows the results again without repeating it.
struct MessageScan {
    /// The query that the scan answers, with an empty `scan` field.
    query: Query,
    /// The user's role grants when the scan began. The stored results are shown only while the grants are unchanged.
    grants: Vec<RoleGrant>,
    began_ms: u64,
    listing: Mutex<PageFetcher>,
}

#[derive(Deserialize)]
struct ContinueScanQuery {
    /// True if this request should continue the stored scan, rather than only show the results so far.
    #[serde(default)]
    more: bool,
}

async fn start(visitor: Visitor, PostedForm(form): PostedForm<BrowseForm>) -> Response {
    let parsed = form.parse(ordo_operations::now_ms());
    let address = parsed.map(|(mut query, contents)| {
        if !contents.is_empty() {
            query.id = visitor.store(contents);
        }
        query.link(PATH)
    });
    redirect(&visitor, address)
}

async fn show(visitor: Visitor, uri: Uri) -> Response {
    let response = load(&visitor, &uri).await;
    response.unwrap_or_else(|failure| respond(&visitor, Err(failure)))
}

async fn load(visitor: &Visitor, uri: &Uri) -> Result<Response, PageFailure> {
    let query: Query = parse_query(uri)?;
    let ContinueScanQuery { more }: ContinueScanQuery = parse_query(uri)?;
    let may = |role| match query.interface.as_str() {
        "" => visitor.may_somewhere(role),
        name => visitor.may(role, name),
    };
    let mut view = BrowseView {
        contents: contents_of(visitor, &query)?,
        may_read: may(Role::Reader),
        may_operate: may(Role::Operator),
        interface: None,
        query,
    };
    match list(visitor, &mut view, more).await {
        // Show the error on the browser page, with the filter form, so that the user can correct the filter.
        Err(failure) if matches!(failure.status().as_u16(), 400 | 403 | 404) => {
            Ok(view.refusal(&failure).render(visitor))
        }
        listed => listed,
    }
}

async fn list(
    visitor: &Visitor,
    view: &mut BrowseView,
    more: bool,
) -> Result<Response, PageFailure> {
    let admin = visitor.admin();
    if !view.query.interface.is_empty() {
        view.interface = Some(admin.get_interface(&view.query.interface).await?);
    }
    let query = view.query.at(&view.query.cursor);
    let grants = &visitor.caller().grants;
    let scan = visitor.get_stored::<MessageScan>(&view.query.scan);
    if let Some(scan) = scan.filter(|scan| scan.query == query && scan.grants == *grants) {
        let mut listing = scan.listing.lock().await;
        if more {
            step(&admin, &mut listing).await?;
        }
        return Ok(view.page(&listing, scan.began_ms).render(visitor));
    }
    let filter = query.filter(&view.contents)?;
    let began_ms = ordo_operations::now_ms();
    let paging = MessagePaging {
        cursor: query.cursor.clone(),
        limit: PAGE_ROWS,
        count: true,
        is_export: false,
    };
    let mut listing = PageFetcher::new(&filter, &paging)?;
    // A call that searches payloads may take seconds, so skip the call here and first show the page from which the user
    // can cancel the search. A user without the role `reader` need not wait: the nodes refuse the call immediately.
    if filter.payload.is_none() || !view.may_read {
        step(&admin, &mut listing).await?;
    }
    if is_finished(&listing) {
        view.query = query;
        return Ok(view.page(&listing, 0).render(visitor));
    }
    view.query.scan = visitor.store(MessageScan {
        query,
        grants: grants.clone(),
        began_ms,
        listing: Mutex::new(listing),
    });
    visitor.limit_stored(SCANS_MAX, |_: &MessageScan| true);
    Ok(redirect(visitor, Ok(view.query.link(PATH))))
}

async fn step(admin: &Admin, listing: &mut PageFetcher) -> Result<(), CallError> {
    let began = Instant::now();
    while !is_finished(listing) && began.elapsed() < STEP_TIME_BUDGET {
        listing.advance(admin).await?;
    }
    Ok(())
}

fn is_finished(listing: &PageFetcher) -> bool {
    let page = listing.page();
    page.is_some_and(|page| page.continue_cursor.is_empty())
}

fn contents_of(visitor: &Visitor, query: &Query) -> Result<Contents, PageFailure> {
    if query.id.is_empty() {
        return Ok(Contents::default());
    }
    match visitor.get_stored::<Contents>(&query.id) {
        Some(contents) => Ok(Contents::clone(&contents)),
        None => Err(expired_error("search").with_link("Browse messages", PATH)),
    }
}

/// Builds the message filter from the URL's query and from the content filters (key, header, payload) that the session
/// stores for the query.
pub(super) fn filter_of(
    visitor: &Visitor,
    query: &Query,
) -> Result<MessageListFilter, PageFailure> {
    query.filter(&contents_of(visitor, query)?)
}

async fn export(visitor: Visitor, uri: Uri, format: SpreadsheetFormat) -> Response {
    match fetch_export(&visitor, &uri).await {
        Ok(list) => csv::attachment("messages", format, list.file(format)),
        Err(failure) => respond(&visitor, Err(failure.no_retry())),
    }
}

async fn fetch_export(visitor: &Visitor, uri: &Uri) -> Result<browse::Page, PageFailure> {
    let filter = filter_of(visitor, &parse_query(uri)?)?;
    let _place = places::try_acquire()?;
    let paging = MessagePaging {
        limit: EXPORT_ROWS_MAX,
        is_export: true,
        ..MessagePaging::default()
    };
    Ok(browse::Page::fetch(&visitor.admin(), &filter, &paging, EXPORT_CALLS_MAX).await?)
}
