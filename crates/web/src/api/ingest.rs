//! The API endpoint that ingests one message.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use ordo_client::{Accepted, Header, Message, Original, Producer, Reason, SendError, Uuid};
use ordo_server::http_content::{is_multipart, message_headers};
use ordo_wire::convert::{TRACE_HEADERS, digest, header_from_proto};
use serde::Serialize;
use tokio::time::{Instant, timeout};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::caller::Caller;
use super::extract::{Json, Query, header, header_text};
use super::producers::ProducerPool;
use super::values::OfInterface;
use super::{ApiResult, values};
use crate::app::App;
use crate::body;
use crate::problem::Problem;

/// The highest value that an interface's `payload_bytes_max` setting can have.
const PAYLOAD_BYTES_MAX: usize = 16 << 20;
const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
/// UUIDv5 namespace for the message ids derived from idempotency keys that are not UUIDs. Clients rely on the derived
/// ids, so this value must never change.
const IDEMPOTENCY_KEY_NAMESPACE: Uuid = Uuid::from_u128(0x5b1f_6c0e_83d4_4a79_b2c6_7e90_d41a_38f5);
/// Extra time that a request waits beyond the configured timeout, so that the producer can report why the send failed.
const GRACE: Duration = Duration::from_secs(2);

pub(super) fn routes() -> OpenApiRouter<App> {
    let router = OpenApiRouter::default().routes(routes!(send_message));
    router.layer(Extension(Arc::new(ProducerPool::default())))
}

/// A message that is on disk on a quorum.
#[derive(Serialize, ToSchema)]
struct AcceptedMessage {
    /// The message's id, as a UUID.
    message_id: String,
    /// Its position in the interface.
    sequence: u64,
    /// True if the message had been accepted before, so that this response repeats the first one.
    duplicate: bool,
    /// Present only if true: the message is a duplicate of one whose dead letter an operator has discarded, or that a
    /// stage has finally rejected. Sending the same contents again does not bring that message back.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    original_discarded: Option<bool>,
    /// Present only if true: the message is a duplicate, and either it or the first message has an `Ordo-Key`, but not
    /// both.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    other_key: Option<bool>,
}

/// Send a message
///
/// The body is the payload, byte for byte; a compressed body or an upload form is refused. Needs the role `producer`. A message
/// is ordered after those whose responses had arrived before it was sent. After 429, 503, 504 or a broken connection,
/// repeat the request with the same `Idempotency-Key`: it is accepted once, as long as the interface's `keep_id_hours`
/// still covers it.
#[utoipa::path(post, path = "/api/v1/messages", tag = "ingest",
    params(
        OfInterface,
        ("Idempotency-Key" = Option<String>, Header, nullable = false, min_length = 1, max_length = 255,
            description = "Becomes the message id: a UUID as it is, any other text as a UUID derived from it. Default: a random id."),
        ("Ordo-Key" = Option<String>, Header, nullable = false, min_length = 1,
            description = "The message's key, such as a patient id."),
        ("Ordo-Headers" = Option<String>, Header, nullable = false,
            description = "The message's headers, encoded like a form: `MSH-10=4711&ward=3B`."),
        ("Ordo-Producer" = Option<String>, Header, nullable = false,
            description = "The name of a producer that numbers its messages. Needs Ordo-Producer-Sequence and Idempotency-Key."),
        ("Ordo-Producer-Sequence" = Option<u64>, Header, nullable = false,
            description = "The producer's number for the message, counted from 1 without gaps."),
        ("traceparent" = Option<String>, Header, nullable = false,
            description = "Becomes a header of the message, as does `tracestate`. A repetition may have other values."),
    ),
    request_body(description = "The payload, at most 16 MiB.", content(("application/octet-stream"))),
    responses((status = 200, description = "Accepted, now or before.", body = AcceptedMessage)))]
async fn send_message(
    caller: Caller,
    Extension(producers): Extension<Arc<ProducerPool>>,
    Query(query): Query<OfInterface>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<AcceptedMessage> {
    let message = message(&headers, body::read(body, PAYLOAD_BYTES_MAX).await?)?;
    let id = message.message_id.unwrap_or_else(Uuid::new_v4);
    let producer = producers.get_or_start(&caller);
    let limit = caller.app.config.timeout;
    let sent = send(&producer, &query.interface, message.with_id(id), limit);
    let problem = match timeout(limit + GRACE, sent).await {
        Ok(Ok((accepted, original))) => {
            return Ok(Json(AcceptedMessage {
                message_id: id.to_string(),
                sequence: accepted.sequence,
                duplicate: accepted.duplicate,
                original_discarded: original.is_discarded.then_some(true),
                other_key: original.has_other_key.then_some(true),
            }));
        }
        Ok(Err(error)) => problem(&error, id),
        Err(_) => outcome_unknown("the cluster did not respond in time", id),
    };
    if !matches!(
        problem.status,
        StatusCode::CONFLICT | StatusCode::PAYLOAD_TOO_LARGE
    ) && !is_back_pressure(problem.reason)
    {
        producers.evict(&caller);
    }
    Err(problem)
}

async fn send(
    producer: &Producer,
    interface: &str,
    message: Message,
    limit: Duration,
) -> Result<(Accepted, Original), SendError> {
    let try_once = async |message| {
        let mut receipt = producer.try_enqueue(interface, message)?;
        receipt.with_original().await
    };
    let begin = Instant::now();
    match try_once(message.clone()).await {
        // The producer measures its time without a leader from the end of its last stream, which may be long ago, so
        // the send can fail early. Retry once if less than half of the timeout has passed.
        Err(SendError::Unsent(_)) if begin.elapsed() < limit / 2 => try_once(message).await,
        result => result,
    }
}

const fn is_back_pressure(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::WindowFull | Reason::BacklogFull | Reason::Paused | Reason::NodeFull
    )
}

fn message(headers: &HeaderMap, payload: Bytes) -> Result<Message, Problem> {
    let encoded = header(headers, "Ordo-Headers")?.unwrap_or_default();
    let own = message_headers(encoded.as_bytes())
        .map_err(|text| Problem::invalid("Ordo-Headers", text))?;
    let own = values::headers(own);
    if is_multipart(headers)
        && !own
            .iter()
            .any(|header| header.name.eq_ignore_ascii_case("content-type"))
    {
        let text = "the body must be the payload itself, not a multipart upload (with curl, use --data-binary instead \
                    of -F); to store all parts as one payload, repeat the Content-Type in Ordo-Headers";
        return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    let compared: Vec<_> = own.iter().cloned().map(header_from_proto).collect();
    let mut message = Message {
        message_id: header(headers, "Idempotency-Key")?
            .as_deref()
            .map(message_id)
            .transpose()?,
        key: values::key("Ordo-Key", header(headers, "Ordo-Key")?.as_deref())?,
        // Compute the digest before adding the trace headers. Each retry of a request has a different trace span, but
        // must still be recognized as the same message.
        digest: Some(digest(&payload, &compared).0),
        payload,
        headers: own,
        ..Message::default()
    };
    for name in TRACE_HEADERS {
        let parts = headers
            .get_all(name)
            .iter()
            .filter_map(|value| header_text(value.as_bytes()));
        let value = parts.collect::<Vec<_>>().join(",");
        if !value.is_empty() && message.headers.iter().all(|header| header.name != name) {
            message.headers.push(Header {
                name: name.to_owned(),
                value,
            });
        }
    }
    let number = header(headers, "Ordo-Producer-Sequence")?.map(|text| text.parse());
    match (header(headers, "Ordo-Producer")?, number) {
        (None, None) => Ok(message),
        (Some(name), Some(Ok(number))) if message.message_id.is_some() => {
            Ok(message.numbered_by(name, number))
        }
        _ => Err(Problem::invalid(
            "Ordo-Producer",
            "a numbered message needs Ordo-Producer, a number in Ordo-Producer-Sequence, and Idempotency-Key",
        )),
    }
}

fn message_id(key: &str) -> Result<Uuid, Problem> {
    // The IETF draft for `Idempotency-Key` puts the key in quotes, but most clients do not. Accept both forms.
    let unquoted = key
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    let key = unquoted.unwrap_or(key);
    if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) {
        let text = format!(
            "it has {} bytes; allowed: 1 to {IDEMPOTENCY_KEY_BYTES_MAX}",
            key.len()
        );
        return Err(Problem::invalid("Idempotency-Key", text));
    }
    Ok(key
        .parse()
        .unwrap_or_else(|_| Uuid::new_v5(&IDEMPOTENCY_KEY_NAMESPACE, key.as_bytes())))
}

fn problem(error: &SendError, id: Uuid) -> Problem {
    match error {
        SendError::Refused(refusal) => Problem::refused(refusal),
        SendError::Invalid { field, text } => Problem::invalid(field, text),
        SendError::QueueFull { limit_bytes } => {
            let text = format!(
                "this token has {limit_bytes} bytes of unanswered messages, which is the limit"
            );
            Problem::new(StatusCode::TOO_MANY_REQUESTS, text)
        }
        SendError::Unsent(last) => Problem::unsent(last, error.to_string()),
        // The client library counts a message as sent once a stream has taken the message. If the node then refuses the
        // whole stream because of the credentials, report that refusal rather than an unknown outcome.
        SendError::OutcomeUnknown(last)
            if last.is_about_credentials() && last.reason != Reason::Unspecified =>
        {
            Problem::refused(last)
        }
        _ => outcome_unknown(&error.to_string(), id),
    }
}

fn outcome_unknown(cause: &str, id: Uuid) -> Problem {
    Problem::outcome_unknown(format!(
        "{cause}; the message may have been accepted, so repeat the request with the same Idempotency-Key, or with {id} \
         if it had none"
    ))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn with(headers: &[(&'static str, &str)]) -> Result<Message, Problem> {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, value.parse().unwrap());
        }
        message(&map, Bytes::from_static(b"order"))
    }

    #[test]
    fn an_idempotency_key_always_gives_the_same_id() {
        let uuid = "0b9d4e1c-6f5a-4c3b-8a2d-1e0f9c8b7a65";
        assert_eq!(message_id(uuid).unwrap().to_string(), uuid);
        assert_eq!(
            message_id(&format!("\"{uuid}\"")).unwrap().to_string(),
            uuid
        );
        assert_eq!(
            message_id("order-1").unwrap().to_string(),
            "1e226d15-7ac0-5e73-9d37-aa851adc3cbe"
        );
        assert!(message_id("").is_err() && message_id(&"k".repeat(256)).is_err());
    }

    #[test]
    fn a_repetition_with_another_trace_is_the_same_message() {
        let traced =
            |span| with(&[("ordo-headers", "MSH-10=a%26b"), ("traceparent", span)]).unwrap();
        let first = traced("00-1-01");
        let second = traced("00-2-01");
        let pairs = [("MSH-10", "a&b"), ("traceparent", "00-1-01")];
        assert_eq!(
            first.headers,
            values::headers(pairs.map(|(name, value)| (name.into(), value.into())))
        );
        assert_eq!(first.digest, second.digest);
        assert_ne!(
            first.digest,
            with(&[("ordo-headers", "MSH-10=c")]).unwrap().digest
        );
    }

    #[test]
    fn an_upload_form_is_a_payload_only_with_its_boundary() {
        let multipart = ("content-type", "multipart/form-data; boundary=b");
        assert!(with(&[("content-type", "multipart/related; boundary=b")]).is_ok());
        let refused = with(&[multipart]).unwrap_err();
        assert_eq!(refused.status, StatusCode::UNSUPPORTED_MEDIA_TYPE);
        let kept = (
            "ordo-headers",
            "content-type=multipart/form-data;+boundary%3Db",
        );
        assert_eq!(
            with(&[multipart, kept]).unwrap().headers[0].value,
            multipart.1
        );
    }

    #[test]
    fn a_key_is_utf_8_or_latin_1() {
        assert_eq!(header_text(b"M\xfcller"), header_text("Müller".as_bytes()));
        assert_eq!(header_text(b"\x8akoda"), None);
    }

    #[test]
    fn a_numbered_message_needs_a_name_a_number_and_an_id() {
        let all = [
            ("ordo-producer", "his"),
            ("ordo-producer-sequence", "7"),
            ("idempotency-key", "k"),
        ];
        assert_eq!(with(&all).unwrap().producer_sequence, Some(7));
        assert!(with(&all[..2]).is_err() && with(&all[1..]).is_err());
    }
}
