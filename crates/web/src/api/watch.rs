//! The API endpoint that streams the outcomes of messages as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use ordo_client::{Watch, proto};
use ordo_operations::WatchEvent;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::caller::Caller;
use super::extract::{Query, header};
use crate::app::App;
use crate::problem::Problem;

/// Maximum number of concurrent watch streams: a quarter of the server's connection limit.
const WATCHES_MAX: usize = 128;
/// While no node responds, the stream sends an SSE comment at this interval, so that proxies keep the connection open.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

pub(super) fn routes() -> OpenApiRouter<App> {
    let router = OpenApiRouter::default().routes(routes!(watch));
    router.layer(Extension(Arc::new(Semaphore::new(WATCHES_MAX))))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct WatchQuery {
    /// Only interfaces whose names begin with this.
    #[serde(default)]
    prefix: String,
    /// Events after this cursor. Empty: from now on. `0`: all that are kept.
    #[serde(default)]
    after: String,
    /// End the stream after this many seconds; 0: never.
    #[serde(default)]
    seconds: u32,
}

/// Watch what becomes of messages
///
/// Each event has a `WatchEvent` as its data and a cursor as its id, and comes at least once. While nothing happens, a
/// cursor without data comes every second. An error after the start is an event of the type `problem`, which ends the
/// stream. Needs the role `producer` or `viewer`.
#[utoipa::path(get, path = "/api/v1/watch", tag = "watch",
    params(WatchQuery, ("Last-Event-ID" = Option<String>, Header, nullable = false, description = "Replaces `after`.")),
    responses((status = 200, description = "The events.", content_type = "text/event-stream")))]
async fn watch(
    caller: Caller,
    Extension(places): Extension<Arc<Semaphore>>,
    Query(query): Query<WatchQuery>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let after = header(&headers, "Last-Event-ID")?.filter(|id| !id.is_empty());
    let place = places.try_acquire_owned().map_err(|_| {
        let text = format!("this server has {WATCHES_MAX} watches, which is its limit");
        Problem::new(StatusCode::TOO_MANY_REQUESTS, text)
    })?;
    let mut watch = caller
        .cluster
        .watch(&query.prefix, &after.unwrap_or(query.after));
    // Delay the HTTP response until a node has answered. A refusal then gets the proper HTTP status, and the client
    // misses no event that happens after the response begins.
    let first = timeout(caller.app.config.timeout, watch.advance()).await;
    let first = first.map_err(|_| {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "no node responded in time")
    })??;
    let first = frame(first, watch.cursor());
    let closing = caller.app.shutdown.clone();
    let end = async move {
        match query.seconds {
            0 => closing.cancelled().await,
            seconds => {
                closing
                    .run_until_cancelled(sleep(Duration::from_secs(seconds.into())))
                    .await;
            }
        }
    };
    let later = stream::unfold(Some((watch, place)), next_frame).take_until(end);
    let frames = stream::iter([first]).chain(later).map(Ok::<_, Infallible>);
    // `x-accel-buffering` keeps nginx from buffering the stream.
    let head = [
        ("content-type", "text/event-stream"),
        ("x-accel-buffering", "no"),
    ];
    Ok((head, Body::from_stream(frames)).into_response())
}

/// The state of an event stream: the watch and its permit under `WATCHES_MAX`, or `None` after an error.
type WatchStreamState = Option<(Watch, OwnedSemaphorePermit)>;

async fn next_frame(mut open: WatchStreamState) -> Option<(String, WatchStreamState)> {
    let (watch, _) = open.as_mut()?;
    let next = timeout(KEEPALIVE_INTERVAL, watch.advance()).await;
    Some(match next {
        Ok(Ok(event)) => (frame(event, watch.cursor()), open),
        Ok(Err(error)) => (
            format!("event: problem\n{}", data(&Problem::from(error).details())),
            None,
        ),
        Err(_) => (": no node responds\n\n".to_owned(), open),
    })
}

fn frame(event: Option<proto::WatchEvent>, cursor: &str) -> String {
    match event {
        Some(event) => format!("id: {cursor}\n{}", data(&WatchEvent::from(event))),
        None => format!("id: {cursor}\n\n"),
    }
}

fn data(value: &impl Serialize) -> String {
    let json = serde_json::to_string(value).expect("it has only texts and numbers");
    format!("data: {}\n\n", ordo_format::escape::json(&json))
}
