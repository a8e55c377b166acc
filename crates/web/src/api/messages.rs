//! API endpoints that find, read, cancel, resend and reprocess messages.

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use ordo_client::proto::RepairKind;
use ordo_client::{Header, MessageSelector, proto};
use ordo_operations::Message;
use ordo_operations::resend::{
    OrderChoice, RepairOptions, RepairPlan, Report, SelectedSequences, findings_about,
};
use ordo_operations::search::{MessageContents, SearchResults};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::caller::Caller;
use super::extract::{Json, Query};
use super::values::CALLS_PER_PAGE;
use super::{ApiResult, values};
use crate::app::App;
use crate::problem::Problem;

/// Maximum number of sequences in the range of a resend.
const SEQUENCES_MAX: usize = 10_000;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(get_message))
        .routes(routes!(get_history))
        .routes(routes!(read_message))
        .routes(routes!(download_payload))
        .routes(routes!(search_messages))
        .routes(routes!(cancel_message))
        .routes(routes!(resend_messages))
        .routes(routes!(reprocess_messages))
        .routes(routes!(repair_messages))
}

words! {
    /// `original`: the payload and headers as they were ingested. `reply`: as the payload, the first 16 KiB of the last
    /// reply of `destination` that was not a plain acceptance.
    ContentsPart for proto::MessagePart { Original, Reply }
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct MessageQuery {
    /// Name of the interface.
    interface: String,
    /// The message's sequence.
    sequence: u64,
}

/// Show a message and its events
///
/// A reader also gets its key and headers, which is audited.
#[utoipa::path(get, path = "/api/v1/message", tag = "messages", params(MessageQuery),
    responses((status = 200, description = "The message.", body = Message)))]
async fn get_message(caller: Caller, Query(query): Query<MessageQuery>) -> ApiResult<Message> {
    let selector = MessageSelector::Sequence(query.sequence);
    let answer = caller
        .admin()
        .get_message_response(&query.interface, selector)
        .await?;
    Ok(Json(Message::new(
        answer.message.unwrap_or_default(),
        answer.withheld,
    )))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct HistoryQuery {
    /// Name of the interface.
    interface: String,
    /// The `origin` of a message.
    #[param(minimum = 1)]
    origin: u64,
    /// The `next_after` of the previous page.
    #[serde(default)]
    after: u64,
}

#[derive(Serialize, ToSchema)]
struct HistoryPage {
    messages: Vec<Message>,
    /// The `after` of the next request; null on the last page.
    next_after: Option<u64>,
}

/// List a message and all that were made from it by redrives and resends
#[utoipa::path(get, path = "/api/v1/message/history", tag = "messages", params(HistoryQuery),
    responses((status = 200, description = "A page.", body = HistoryPage)))]
async fn get_history(caller: Caller, Query(query): Query<HistoryQuery>) -> ApiResult<HistoryPage> {
    if query.origin == 0 {
        return Err(Problem::invalid("origin", "it is 0; sequences start at 1"));
    }
    let request = proto::FindMessagesRequest {
        interface: query.interface,
        origin: query.origin,
        after_sequence: query.after,
        ..proto::FindMessagesRequest::default()
    };
    let page = caller.admin().find_messages(request).await?;
    let messages = page
        .messages
        .into_iter()
        .map(|message| Message::new(message, page.withheld));
    Ok(Json(HistoryPage {
        messages: messages.collect(),
        next_after: page.more.then_some(page.through_sequence),
    }))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ContentsQuery {
    /// Name of the interface.
    interface: String,
    /// The message's sequence.
    sequence: u64,
    /// The version for this destination, if the message was edited for it alone.
    #[serde(default)]
    destination: String,
    /// The part of the message to read. Omit it for the message's current contents.
    #[param(inline)]
    part: Option<ContentsPart>,
    /// Return at most this many bytes from the beginning of the payload; 0: the whole payload.
    #[serde(default)]
    payload_bytes_max: u32,
}

/// Read a message's payload, headers and key
///
/// Needs the role `reader`, and is audited. Fails with 410 if the payload is no longer kept.
#[utoipa::path(get, path = "/api/v1/message/contents", tag = "messages", params(ContentsQuery),
    responses((status = 200, description = "The contents.", body = MessageContents)))]
async fn read_message(
    caller: Caller,
    Query(query): Query<ContentsQuery>,
) -> ApiResult<MessageContents> {
    let ContentsQuery {
        interface,
        sequence,
        destination,
        part,
        payload_bytes_max,
    } = query;
    let request = proto::ReadMessageRequest {
        interface,
        sequence,
        destination,
        payload_bytes_max,
        part: part.map_or(0, i32::from),
    };
    Ok(Json(caller.admin().read_message(request).await?.into()))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct PayloadQuery {
    /// Name of the interface.
    interface: String,
    /// The message's sequence.
    sequence: u64,
    /// The version for this destination, if the message was edited for it alone.
    #[serde(default)]
    destination: String,
    /// The part of the message to read. Omit it for the message's current contents.
    #[param(inline)]
    part: Option<ContentsPart>,
}

/// The bytes of a payload.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
struct PayloadFile(bytes::Bytes);

impl IntoResponse for PayloadFile {
    fn into_response(self) -> Response {
        let headers = [
            (CONTENT_TYPE, "application/octet-stream"),
            (CONTENT_DISPOSITION, "attachment"),
        ];
        (headers, self.0).into_response()
    }
}

/// Download the exact bytes of a message's payload
///
/// Needs the role `reader`, and is audited. Fails with 410 if the payload is no longer kept.
#[utoipa::path(get, path = "/api/v1/message/payload", tag = "messages", params(PayloadQuery),
    responses((status = 200, description = "The payload.", body = PayloadFile, content_type = "application/octet-stream")))]
async fn download_payload(
    caller: Caller,
    Query(query): Query<PayloadQuery>,
) -> Result<PayloadFile, Problem> {
    let request = proto::ReadMessageRequest {
        interface: query.interface,
        sequence: query.sequence,
        destination: query.destination,
        payload_bytes_max: 0,
        part: query.part.map_or(0, i32::from),
    };
    let contents = caller.admin().read_message(request).await?;
    Ok(PayloadFile(contents.payload))
}

/// At most one of `text`, `message_id`, `key` and `header`. Without any, every message matches.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SearchMessages {
    /// Only interfaces whose names begin with this.
    #[serde(default)]
    prefix: String,
    /// Only this interface.
    #[serde(default)]
    interface: String,
    /// A text to look for as a control id, key, value of an indexed header, message id and sequence. Without the role
    /// `reader`, only message ids and sequences are searched.
    #[schema(min_length = 1)]
    text: Option<String>,
    #[schema(format = "uuid")]
    message_id: Option<String>,
    /// Only messages with this key. Needs the role `reader`.
    key: Option<String>,
    header: Option<HeaderMatch>,
    /// Accepted at or after this time.
    #[serde(default)]
    accepted_from_ms: u64,
    /// Accepted before this time.
    #[serde(default)]
    accepted_before_ms: u64,
    /// Maximum number of hits; default 100, at most 1,000.
    #[serde(default)]
    limit: u32,
    /// The `next_cursor` of the previous page.
    #[serde(default)]
    cursor: String,
}

/// One of an interface's `indexed_headers`, with its value. Needs the role `reader`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct HeaderMatch {
    pub(super) name: String,
    pub(super) value: String,
}

/// Search for messages across interfaces
///
/// Is audited. Continue while there is a `next_cursor`: a page may be empty although later ones are not.
#[utoipa::path(post, path = "/api/v1/messages/search", tag = "messages", request_body = SearchMessages,
    responses((status = 200, description = "A page.", body = SearchResults)))]
async fn search_messages(
    caller: Caller,
    Json(body): Json<SearchMessages>,
) -> ApiResult<SearchResults> {
    if body.text.as_deref() == Some("") {
        return Err(Problem::invalid(
            "text",
            "it is empty; omit it to match every message",
        ));
    }
    let request = proto::SearchMessagesRequest {
        prefix: body.prefix,
        interface: body.interface,
        text: body.text.unwrap_or_default(),
        message_id: values::id("message_id", body.message_id.as_deref())?,
        key: values::key("key", body.key.as_deref())?,
        header: body
            .header
            .map(|HeaderMatch { name, value }| Header { name, value }),
        accepted_from_ms: body.accepted_from_ms,
        accepted_before_ms: body.accepted_before_ms,
        limit: body.limit,
        cursor: body.cursor,
    };
    let mut results = SearchResults::default();
    results
        .fetch(&caller.admin(), request, CALLS_PER_PAGE)
        .await?;
    Ok(Json(results))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CancelMessage {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    /// The message's sequence. Give this or `message_id`.
    #[serde(default)]
    sequence: u64,
    #[schema(format = "uuid")]
    message_id: Option<String>,
    /// Cancel a released message for this destination only. If empty, an unreleased message is canceled for all
    /// destinations.
    #[serde(default)]
    destination: String,
}

#[derive(Serialize, ToSchema)]
struct MessageCanceled {
    sequence: u64,
    /// True if the destination's receiver may already have the message.
    may_have_been_sent: bool,
}

/// Cancel a message
#[utoipa::path(post, path = "/api/v1/message/cancel", tag = "messages", request_body = CancelMessage,
    responses((status = 200, description = "A skip marker takes its place.", body = MessageCanceled)))]
async fn cancel_message(
    caller: Caller,
    Json(body): Json<CancelMessage>,
) -> ApiResult<MessageCanceled> {
    let admin = caller.admin_for(&body.interface, body.instance.as_deref())?;
    let request = proto::CancelMessageRequest {
        interface: body.interface,
        sequence: body.sequence,
        message_id: values::id("message_id", body.message_id.as_deref())?,
        destination: body.destination,
    };
    let answer = admin.cancel_message(request).await?;
    Ok(Json(MessageCanceled {
        sequence: answer.sequence,
        may_have_been_sent: answer.may_have_been_sent,
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ResendMessages {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    destination: String,
    /// The first sequence of the range to resend, which has at most 10,000 sequences.
    #[serde(default)]
    from_sequence: u64,
    /// The last sequence of the range to resend.
    #[serde(default)]
    through_sequence: u64,
    /// The 1 to 10,000 sequences to resend, in place of a range.
    #[serde(default)]
    sequences: Vec<u64>,
    /// If later messages with the same keys were delivered, send them again afterward, to restore the order. For a
    /// message without a key, this applies to all later messages.
    #[serde(default)]
    repeat_later: bool,
    /// Send the messages even if later messages with the same keys were delivered, and do not send those again. Without
    /// this option or `repeat_later`, such a call fails with 409 and changes nothing.
    #[serde(default)]
    out_of_order: bool,
}

#[derive(Serialize, ToSchema)]
struct MessagesResent {
    /// The first new sequence of the resent messages.
    first_sequence: u64,
    /// Number of resent messages.
    messages: u64,
    /// Number of later messages with the same keys that the destination receives before the resent messages.
    overtaken_by_key: u64,
    /// True if later records have expired, so that `overtaken_by_key` may be too low.
    is_order_unknown: bool,
    /// Warnings about the selected messages that are outdated or left out.
    warnings: Vec<String>,
}

/// Send delivered messages to a destination again
#[utoipa::path(post, path = "/api/v1/messages/resend", tag = "messages", request_body = ResendMessages,
    responses((status = 200, description = "They are at the tail.", body = MessagesResent)))]
async fn resend_messages(
    caller: Caller,
    Json(body): Json<ResendMessages>,
) -> ApiResult<MessagesResent> {
    let admin = caller.admin_for(&body.interface, body.instance.as_deref())?;
    let range = (body.from_sequence.max(1)..=body.through_sequence).take(SEQUENCES_MAX);
    let sequences = range.chain(body.sequences.iter().copied()).collect();
    let destination = ordo_wire::request::destination_or_default(&body.destination);
    let repair = RepairOptions {
        destinations: vec![destination.to_owned()],
        without_final_rejections: true,
        ..RepairKind::Resend.into()
    };
    let warnings = findings_about(&admin, &body.interface, sequences, repair).await;
    let request = proto::ResendMessagesRequest {
        interface: body.interface,
        destination: body.destination,
        from_sequence: body.from_sequence,
        through_sequence: body.through_sequence,
        sequences: body.sequences,
        repeat_later: body.repeat_later,
        out_of_order: body.out_of_order,
    };
    let answer = admin.resend_messages(request).await?;
    Ok(Json(MessagesResent {
        first_sequence: answer.first_sequence,
        messages: answer.messages,
        overtaken_by_key: answer.overtaken_by_key,
        is_order_unknown: answer.is_order_unknown,
        warnings,
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ReprocessMessages {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    /// The destinations to send the messages to, at least one. Stages may choose among them, and cannot add others.
    destinations: Vec<String>,
    /// 1 to 10,000 sequences that the `destinations` have finished. Of several sequences with one origin, only the last
    /// counts.
    sequences: Vec<u64>,
    /// Change nothing, and only say what it would do.
    #[serde(default)]
    dry_run: bool,
    /// If later messages with the same keys were delivered, send them again afterward, to restore the order. For a
    /// message without a key, this applies to all later messages.
    #[serde(default)]
    repeat_later: bool,
    /// Send the messages even if later messages with the same keys were delivered, and do not send those again. Without
    /// this option or `repeat_later`, such a call fails with 409 and changes nothing.
    #[serde(default)]
    out_of_order: bool,
}

#[derive(Serialize, ToSchema)]
struct MessagesReprocessed {
    messages: u64,
    /// The first new sequence of the reprocessed messages; 0 in a dry run.
    first_sequence: u64,
    /// The last new sequence of the reprocessed messages; 0 in a dry run.
    last_sequence: u64,
    /// For each destination, in the order of the request: the number of the reprocessed messages that it has received
    /// before.
    already_delivered: Vec<u64>,
    /// Number of messages that were left out because they were canceled or corrected.
    cancelled: u64,
    /// Number of messages that were left out because they have a dead letter, which has to be redriven instead.
    dead_letters: u64,
    /// Number of later messages with the same keys that the destinations receive before the reprocessed messages.
    overtaken_by_key: u64,
    /// True if later records have expired, so that `overtaken_by_key` may be too low.
    is_order_unknown: bool,
    /// Warnings about the selected messages that are outdated or left out.
    warnings: Vec<String>,
}

/// Send the originals of finished messages through the stages again
///
/// The stages' side effects happen again. Fails with 410 if an original is not kept.
#[utoipa::path(post, path = "/api/v1/messages/reprocess", tag = "messages", request_body = ReprocessMessages,
    responses((status = 200, description = "They are at the tail, in order of origin.", body = MessagesReprocessed)))]
async fn reprocess_messages(
    caller: Caller,
    Json(body): Json<ReprocessMessages>,
) -> ApiResult<MessagesReprocessed> {
    let admin = caller.admin_for(&body.interface, body.instance.as_deref())?;
    let repair = RepairOptions {
        destinations: body.destinations.clone(),
        ..RepairKind::Reprocess.into()
    };
    let warnings = findings_about(&admin, &body.interface, body.sequences.clone(), repair).await;
    let request = proto::ReprocessMessagesRequest {
        interface: body.interface,
        destinations: body.destinations,
        sequences: body.sequences,
        dry_run: body.dry_run,
        repeat_later: body.repeat_later,
        out_of_order: body.out_of_order,
    };
    let answer = admin.reprocess_messages(request).await?;
    Ok(Json(MessagesReprocessed {
        messages: answer.messages,
        first_sequence: answer.first_sequence,
        last_sequence: answer.last_sequence,
        already_delivered: answer.already_delivered,
        cancelled: answer.cancelled,
        dead_letters: answer.dead_letters,
        overtaken_by_key: answer.overtaken_by_key,
        is_order_unknown: answer.is_order_unknown,
        warnings,
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RepairMessages {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    /// The destinations to send the messages to; empty for all.
    destinations: Vec<String>,
    /// The sequences to repair: at most 200,000, or exactly one if `edit` has a payload.
    sequences: Vec<u64>,
    /// New contents. Without this field, the messages are resent. With `from_original` they are reprocessed, even if
    /// they are waiting, parked or failed. With a payload, one delivered message is edited and resent.
    edit: Option<values::ContentsEdit>,
    /// With a payload: the new key, as text. Without it the message keeps its old one.
    #[serde(default)]
    key: String,
    /// If later messages with the same keys were delivered, send them again afterward, to restore the order. For a
    /// message without a key, this applies to all later messages.
    #[serde(default)]
    repeat_later: bool,
    /// Send the messages even if later messages with the same keys were delivered, and do not send those again. Without
    /// this option or `repeat_later`, such a call fails with 409 and changes nothing.
    #[serde(default)]
    out_of_order: bool,
    /// Also send messages that an operator has withdrawn or replaced, with a warning, as the command line does for
    /// named sequences.
    #[serde(default)]
    even_if_outdated: bool,
    /// Change nothing, and only say what it would do.
    #[serde(default)]
    dry_run: bool,
    /// The `plan_id` of a dry run. The call then does exactly what the dry run showed, or fails with 409, and is safe
    /// to repeat.
    plan_id: Option<String>,
}

/// Resend, reprocess or edit messages, and keep later ones behind them
///
/// It considers what has become of each message at each destination.
#[utoipa::path(post, path = "/api/v1/messages/repair", tag = "messages", request_body = RepairMessages,
    responses((status = 200, description = "What is sent, and what is left out.", body = Report)))]
async fn repair_messages(caller: Caller, Json(body): Json<RepairMessages>) -> ApiResult<Report> {
    let admin = caller.admin_for(&body.interface, body.instance.as_deref())?;
    let edit = values::edit(body.edit)?;
    let is_confirmed = body.plan_id.is_some();
    let repair = RepairOptions {
        kind: match &edit {
            None => RepairKind::Resend,
            Some(edit) if edit.from_original => RepairKind::Reprocess,
            Some(_) => RepairKind::Edit,
        },
        destinations: body.destinations,
        order: OrderChoice {
            repeat_later: body.repeat_later,
            out_of_order: body.out_of_order,
        },
        without_final_rejections: false,
        edit,
        key: body.key.into(),
        plan_id: body.plan_id,
    };
    let selection = if body.even_if_outdated {
        proto::RepairSelection::Named
    } else {
        proto::RepairSelection::Unspecified
    };
    let selected =
        SelectedSequences::of(&admin.get_interface(&body.interface).await?, body.sequences);
    let mut plan = RepairPlan::of(&admin, vec![selected], selection, repair).await?;
    if !body.dry_run {
        plan.execute(&admin, is_confirmed, || true).await?;
    }
    Ok(Json(plan.report()))
}
