//! API endpoints that list messages as JSON, and export such lists as CSV and XLSX.

use axum::http::HeaderValue;
use axum::response::Response;
use ordo_client::Header;
use ordo_client::proto::OutcomeFilter;
use ordo_operations::browse::{
    self, EXPORT_ROWS_MAX, MessageListFilter, MessagePaging, Page, ROWS_PER_CALL_MAX,
};
use ordo_operations::spreadsheet::SpreadsheetFormat;
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::caller::Caller;
use super::extract::Json;
use super::messages::HeaderMatch;
use super::values::CALLS_PER_PAGE;
use super::{ApiResult, values};
use crate::app::App;
use crate::console::csv::attachment;
use crate::places;
use crate::problem::Problem;

/// Maximum number of calls to the cluster for one exported file.
const CALLS_PER_EXPORT: usize = 50;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(list_messages))
        .routes(routes!(export_messages))
        .routes(routes!(export_messages_xlsx))
}

words! {
    /// The outcome of the sequence itself, whatever became of its copies. `failed`: in a stage, or refused by its
    /// receiver. `parked`: its key was held. `waiting`: in a stage, or not yet acknowledged. `unacknowledged`: it was
    /// sent, and the last attempt got no reply. `rejected`: its receiver refused it, also after its delivery.
    ListedOutcome for OutcomeFilter { Delivered, Failed, Filtered, Cancelled, Parked, Waiting, Unacknowledged, Rejected }
}

/// A message is listed if it passes every filter that is given.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ListMessages {
    /// Only interfaces whose names begin with this.
    #[serde(default)]
    prefix: String,
    /// Only this interface. Not together with `prefix`.
    #[schema(min_length = 1)]
    interface: Option<String>,
    /// Accepted at or after this time.
    #[serde(default)]
    accepted_from_ms: u64,
    /// Accepted before this time.
    #[serde(default)]
    accepted_before_ms: u64,
    outcome: Option<ListedOutcome>,
    /// Only messages that are meant for this destination. `outcome` and `answer` then refer to this destination.
    #[schema(min_length = 1)]
    destination: Option<String>,
    /// Only messages with this key. Needs the role `reader`.
    key: Option<String>,
    header: Option<HeaderMatch>,
    /// The kept payload contains this text. Needs the role `reader`.
    #[schema(min_length = 1)]
    payload_text: Option<String>,
    /// An HL7 field of the kept payload equals (`PID-3.1=12345`) or contains (`OBR-4~CBC`) a value. Needs the role
    /// `reader`. Not together with `payload_text`.
    payload_field: Option<String>,
    /// Apply `payload_text` or `payload_field` to the payloads as they were ingested.
    #[serde(default)]
    in_original: bool,
    /// Maximum number of messages. For a list: default 100, at most 1,000. For an export: default and at most 10,000.
    #[serde(default)]
    limit: u32,
    /// A cursor from an earlier response with the same filters; empty for the newest messages.
    #[serde(default)]
    cursor: String,
    /// For a list: also count the matches of all pages.
    #[serde(default)]
    count: bool,
}

impl ListMessages {
    fn parse(self, limit_max: u32) -> Result<(MessageListFilter, MessagePaging), Problem> {
        if self.limit > limit_max {
            let text = format!("it is {}; the limit is {limit_max}", self.limit);
            return Err(Problem::invalid("limit", text));
        }
        let payload = match (self.payload_text, self.payload_field) {
            (None, None) => Ok(None),
            (Some(text), None) => browse::text_filter(&text)
                .map(Some)
                .map_err(|text| Problem::invalid("payload_text", text)),
            (None, Some(text)) => browse::field_filter(&text)
                .map(Some)
                .map_err(|text| Problem::invalid("payload_field", text)),
            (Some(_), Some(_)) => Err(Problem::invalid(
                "payload_field",
                "give only one of payload_text and payload_field",
            )),
        };
        let mut payload = payload?;
        match &mut payload {
            Some(payload) => payload.in_original = self.in_original,
            None if self.in_original => {
                return Err(Problem::invalid(
                    "in_original",
                    "it needs payload_text or payload_field",
                ));
            }
            None => {}
        }
        let outcome = self.outcome.map_or(0, i32::from);
        let filter = MessageListFilter {
            prefix: self.prefix,
            interface: values::optional_filter("interface", self.interface)?,
            accepted_from_ms: self.accepted_from_ms,
            accepted_before_ms: self.accepted_before_ms,
            outcome: outcome.try_into().expect("each word is of this enum"),
            destination: values::optional_filter("destination", self.destination)?,
            key: values::key("key", self.key.as_deref())?,
            header: self
                .header
                .map(|HeaderMatch { name, value }| Header { name, value }),
            payload,
            ..MessageListFilter::default()
        };
        let paging = MessagePaging {
            cursor: self.cursor,
            limit: self.limit,
            count: self.count,
            is_export: false,
        };
        Ok((filter, paging))
    }
}

/// List messages, newest first
///
/// A reader also gets keys and kept headers, which is audited. A page with a `continue_cursor` is not full yet, and may
/// be empty although later ones are not.
#[utoipa::path(post, path = "/api/v1/messages/list", tag = "messages", request_body = ListMessages,
    responses((status = 200, description = "A page.", body = Page)))]
async fn list_messages(caller: Caller, Json(body): Json<ListMessages>) -> ApiResult<Page> {
    let (filter, paging) = body.parse(ROWS_PER_CALL_MAX)?;
    let page = Page::fetch(&caller.admin(), &filter, &paging, CALLS_PER_PAGE).await?;
    Ok(Json(page))
}

/// Export a list of messages as CSV
///
/// If the file is cut off, or some messages could not be examined, its last rows say so; they have only one cell.
#[utoipa::path(post, path = "/api/v1/messages/export", tag = "messages", request_body = ListMessages,
    responses((status = 200, description = "The file.", body = String, content_type = "text/csv",
        headers(("Ordo-Older-Cursor" = String, description = "If older messages may match: the `cursor` for them.")))))]
async fn export_messages(
    caller: Caller,
    Json(body): Json<ListMessages>,
) -> Result<Response, Problem> {
    export(&caller, body, SpreadsheetFormat::Csv).await
}

/// Export a list of messages as XLSX
///
/// It has the rows of the CSV file. All cells are text, so a spreadsheet keeps leading zeros and long numbers.
#[utoipa::path(post, path = "/api/v1/messages/export-xlsx", tag = "messages", request_body = ListMessages,
    responses((status = 200, description = "The file.", body = String,
        content_type = "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
        headers(("Ordo-Older-Cursor" = String, description = "If older messages may match: the `cursor` for them.")))))]
async fn export_messages_xlsx(
    caller: Caller,
    Json(body): Json<ListMessages>,
) -> Result<Response, Problem> {
    export(&caller, body, SpreadsheetFormat::Xlsx).await
}

async fn export(
    caller: &Caller,
    body: ListMessages,
    format: SpreadsheetFormat,
) -> Result<Response, Problem> {
    let (filter, mut paging) = body.parse(EXPORT_ROWS_MAX)?;
    (paging.count, paging.is_export) = (false, true);
    if paging.limit == 0 {
        paging.limit = EXPORT_ROWS_MAX;
    }
    let _place = places::try_acquire()?;
    let page = Page::fetch(&caller.admin(), &filter, &paging, CALLS_PER_EXPORT).await?;
    let mut response = attachment("messages", format, page.file(format));
    if !page.older_cursor.is_empty()
        && let Ok(cursor) = HeaderValue::from_str(&page.older_cursor)
    {
        response.headers_mut().insert("ordo-older-cursor", cursor);
    }
    Ok(response)
}
