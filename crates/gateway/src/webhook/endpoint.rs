//! Signs requests and posts them to one URL.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST};
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::Full;
use ordo_client::Uuid;
use ordo_wire::phrases::gateway::{ENDPOINT_RESPONDED, NO_RESPONSE, WITHIN};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use super::connection::{WebhookConnection, describe, refusal_in};
use super::headers::{retry_after, set};
use super::secrets::WebhookSecrets;
use super::{body, hl7};
use crate::config::{GatewayConfig, ListenConfig, OnStatus, WebhookConfig};
use crate::metrics::Metrics;
use crate::outbound::dial::ReceiverDialer;
use crate::outbound::with_address;
use crate::seams::SystemSockets;
use crate::tls::TlsClient;

/// Maximum size of a response body that is kept. No interface allows a larger payload.
pub(super) const BODY_BYTES_MAX: usize = ordo_wire::limits::PAYLOAD_BYTES_MAX as usize;

/// Tags that show a body to be a web page.
const PAGE_TAGS: [&str; 5] = ["<!doctype html", "<html", "<title>", "<body>", "<h1"];
/// The length in bytes below which a body that was not read is not taken for a web page.
const PAGE_BYTES_MIN: u64 = 64;

/// The secrets and TLS settings of an endpoint, which are loaded from files.
#[derive(Clone)]
pub(crate) struct EndpointFiles {
    /// The name of the endpoint's table in the configuration, such as `send[0]`.
    pub(crate) table: String,
    pub(crate) secrets: Arc<WebhookSecrets>,
    pub(crate) tls: Option<Arc<TlsClient>>,
}

/// A webhook URL, with its pool of connections.
pub(crate) struct WebhookEndpoint {
    pub(super) config: WebhookConfig,
    /// The gateway's listeners, whose `charset` settings apply to messages without MSH-18.
    pub(super) listeners: Vec<ListenConfig>,
    /// The number of deliveries that the endpoint has accepted or refused.
    pub(super) answers: AtomicU64,
    /// True once the endpoint has acknowledged a delivery with the header `ordo-outcome`.
    has_named_ack: AtomicBool,
    files: EndpointFiles,
    tcp: ReceiverDialer,
    /// One permit for each request in flight, which also bounds the number of connections.
    slots: Semaphore,
    idle: Mutex<Vec<WebhookConnection>>,
    metrics: Metrics,
}

/// A message to post.
pub(super) struct WebhookRequest {
    /// The value of the `webhook-id` header, by which the endpoint recognizes repeats.
    pub(super) id: Uuid,
    pub(super) interface: String,
    pub(super) headers: HeaderMap,
    pub(super) payload: Bytes,
    /// Whether the body of a response with status 200 is needed, as for a stage.
    pub(super) wants_body: bool,
}

pub(super) struct WebhookResponse {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    /// The response body if the caller asked for it, and otherwise empty; `None` if the body exceeds
    /// [`BODY_BYTES_MAX`].
    pub(super) body: Option<Bytes>,
    /// True if the response had a body that the caller did not ask for.
    pub(super) is_body_discarded: bool,
    /// The response body, if the caller did not ask for it and it was short and arrived promptly; otherwise empty.
    pub(super) unwanted_body: Bytes,
    /// True for a 2xx response without the header `ordo-outcome`, if that is required. Such a response may come from a
    /// proxy in front of the endpoint, for example as a maintenance page.
    pub(super) lacks_outcome: bool,
}

impl WebhookResponse {
    /// Returns the header `ordo-reason`, the only text from the endpoint that is copied into reasons.
    pub(super) fn own_reason(&self) -> Option<&str> {
        let text = self.headers.get("ordo-reason")?.to_str().ok();
        text.filter(|text| !text.is_empty())
    }

    /// Returns true if the discarded body is an HTML document. Frameworks also label plain text such as `OK` as HTML.
    fn is_web_page(&self) -> bool {
        let label = self.headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
        if !label.is_some_and(|label| label.to_ascii_lowercase().starts_with(b"text/html")) {
            return false;
        }
        let text = String::from_utf8_lossy(&self.unwanted_body).to_ascii_lowercase();
        let length = self
            .headers
            .get(CONTENT_LENGTH)
            .and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        // A body that was too long or too slow to be read counts as a page, unless it is too short for one.
        let is_unread = self.is_body_discarded && text.is_empty();
        is_unread && length.is_none_or(|length| length >= PAGE_BYTES_MIN)
            || PAGE_TAGS.iter().any(|tag| text.contains(tag))
    }

    /// Returns true if the application itself has rejected the message. A status alone may come from a proxy.
    pub(super) fn says_reject(&self) -> bool {
        let mut outcomes = self.headers.get_all("ordo-outcome").iter();
        outcomes.any(|outcome| outcome == "reject")
    }
}

/// The failure of a request that got no complete response.
#[derive(Debug)]
pub(super) struct RequestFailure {
    /// A human-readable reason, which includes the endpoint's address.
    pub(super) reason: String,
    /// True if the request may have reached the endpoint.
    pub(super) sent: bool,
}

/// A permit to have one request in flight.
pub(super) struct RequestSlot<'a> {
    endpoint: &'a WebhookEndpoint,
    sent: bool,
    _permit: SemaphorePermit<'a>,
}

impl WebhookEndpoint {
    pub(crate) fn new(
        config: WebhookConfig,
        files: EndpointFiles,
        gateway: &GatewayConfig,
        metrics: Metrics,
    ) -> Self {
        Self {
            tcp: ReceiverDialer {
                sockets: Arc::new(SystemSockets),
                address: config.url.address(),
                timeout: gateway.outbound.connect,
                tls: files.tls.clone(),
            },
            slots: Semaphore::new(config.concurrency as usize),
            idle: Mutex::default(),
            answers: AtomicU64::new(0),
            has_named_ack: AtomicBool::new(false),
            listeners: gateway.listen.clone(),
            config,
            files,
            metrics,
        }
    }

    /// Returns the endpoint's `host:port`.
    pub(crate) fn address(&self) -> &str {
        &self.tcp.address
    }

    /// Waits until fewer than `concurrency` requests are in flight. Callers are served in order.
    pub(super) async fn slot(&self) -> RequestSlot<'_> {
        let permit = self.slots.acquire().await;
        RequestSlot {
            endpoint: self,
            sent: false,
            _permit: permit.expect("the semaphore is never closed"),
        }
    }

    pub(super) fn meaning(&self, response: &WebhookResponse, needs_evidence: bool) -> OnStatus {
        if response.lacks_outcome {
            return OnStatus::Unavailable;
        }
        self.config
            .status
            .meaning_of(response.status.as_u16(), needs_evidence)
    }

    /// Like [`Self::meaning`], but for a delivery instead of a stage. The header `ordo-outcome` decides how a 2xx
    /// response is treated, and an unknown value holds the destination. With `require_outcome = false`, only `reject`
    /// counts.
    pub(super) fn answer(&self, response: &WebhookResponse, needs_evidence: bool) -> OnStatus {
        let meaning = self.meaning(response, needs_evidence);
        let has_outcome = if self.config.require_outcome == Some(false) {
            response.says_reject()
        } else {
            response.headers.contains_key("ordo-outcome")
        };
        if meaning != OnStatus::Ack || !has_outcome {
            return meaning;
        }
        let mut outcomes = response
            .headers
            .get_all("ordo-outcome")
            .iter()
            .map(|value| value.as_bytes());
        match outcomes.find(|outcome| !matches!(*outcome, b"ack" | b"complete")) {
            None => {
                self.has_named_ack.store(true, Ordering::Relaxed);
                OnStatus::Ack
            }
            Some(b"retry") => OnStatus::Retry,
            Some(b"reject") => OnStatus::Reject,
            Some(_) => OnStatus::Hold,
        }
    }

    /// Returns true if a 2xx response counts only with the header `ordo-outcome`. By default a receiver may omit it,
    /// because each refused response makes it file the message again.
    fn requires_outcome(&self, response: &WebhookResponse, is_stage: bool) -> bool {
        self.config.require_outcome.unwrap_or_else(|| {
            if is_stage {
                response.status != StatusCode::NO_CONTENT
            } else {
                response.is_web_page() || self.has_named_ack.load(Ordering::Relaxed)
            }
        })
    }

    /// Returns the pause before the next try: the response's `Retry-After`, capped at `retry_after_max`, but at least
    /// `backoff`.
    pub(super) fn pause(&self, response: &WebhookResponse, backoff: Duration) -> Duration {
        let asked = retry_after(&response.headers, SystemTime::now()).unwrap_or_default();
        asked.min(self.config.retry_after_max).max(backoff)
    }

    /// Describes a response as a reason for the cluster. The only text from the endpoint that is included is the header
    /// `ordo-reason`.
    pub(super) fn reason(&self, response: &WebhookResponse) -> String {
        let address = self.address();
        let status = response.status;
        let name = status.canonical_reason().unwrap_or("(unknown status)");
        let reason = format!("{address}: {ENDPOINT_RESPONDED}{} {name}", status.as_str());
        match response.own_reason() {
            Some(text) => format!("{reason}: {text}"),
            None if response.lacks_outcome => {
                format!("{reason}, without the header ordo-outcome")
            }
            None => reason,
        }
    }

    async fn connection(&self) -> Result<WebhookConnection, String> {
        loop {
            let Some(mut idle) = self.idle().pop() else {
                break;
            };
            if idle.is_usable() {
                return Ok(idle);
            }
        }
        let connection = WebhookConnection::new(self.tcp.dial().await?).await;
        connection.map_err(|error| describe(&error))
    }

    fn request(&self, post: WebhookRequest) -> Request<Full<Bytes>> {
        let keys = self.files.secrets.keys();
        let id = post.id.to_string();
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let timestamp = now.unwrap_or_default().as_secs();
        let mut map = post.headers;
        map.insert(HOST, self.config.url.host.clone());
        set(
            &mut map,
            "user-agent",
            concat!("ordo/", env!("CARGO_PKG_VERSION")),
        );
        set(&mut map, "accept-encoding", "identity");
        if !map.contains_key(CONTENT_TYPE) {
            if self.config.posts_as_hl7(&post.payload) {
                let charset = hl7::listener_charset(&self.listeners, &post.interface);
                set(
                    &mut map,
                    "content-type",
                    hl7::content_type(&post.payload, charset),
                );
            } else {
                let name = self.config.content_type.as_deref();
                set(&mut map, "content-type", name.unwrap_or("application/json"));
            }
        }
        let body = body::of_payload(post.payload, &mut map, self.config.orders_as_json);
        set(&mut map, "content-length", body.len());
        if let Some(value) = &keys.authorization {
            map.insert(AUTHORIZATION, value.clone());
        }
        set(&mut map, "webhook-id", &id);
        set(&mut map, "webhook-timestamp", timestamp);
        set(
            &mut map,
            "webhook-signature",
            keys.sign(&id, timestamp, &body),
        );
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.config.url.target.clone();
        *request.headers_mut() = map;
        request
    }

    fn idle(&self) -> MutexGuard<'_, Vec<WebhookConnection>> {
        self.idle.lock()
    }
}

/// Returns true if one more rejection, after `earlier` consecutive rejections, reaches `rejects_max`.
pub(super) fn reaches_rejects_max(earlier: u32, rejects_max: u32) -> bool {
    rejects_max > 0 && earlier.saturating_add(1) >= rejects_max
}

impl RequestSlot<'_> {
    /// Posts a message. Nothing is written unless `may_begin` returns true. If `give_up` completes first, the
    /// connection is closed, and the request fails with the reason that `give_up` returns.
    pub(super) async fn post(
        mut self,
        post: WebhookRequest,
        may_begin: impl FnOnce() -> bool,
        give_up: impl Future<Output = &'static str>,
    ) -> Result<WebhookResponse, RequestFailure> {
        let endpoint = self.endpoint;
        let begin = Instant::now();
        // `give_up` is polled first, so that a process that resumes after its deadline writes nothing more.
        let result = tokio::select! {
            biased;
            reason = give_up => Err(reason.to_owned()),
            result = self.exchange(post, may_begin) => result,
        };
        let status = result
            .as_ref()
            .ok()
            .map(|response| response.status.as_str());
        (endpoint.metrics).webhook_request(&endpoint.files.table, status, begin.elapsed());
        result.map_err(|reason| RequestFailure {
            reason: with_address(endpoint.address(), &reason),
            sent: self.sent,
        })
    }

    async fn exchange(
        &mut self,
        post: WebhookRequest,
        may_begin: impl FnOnce() -> bool,
    ) -> Result<WebhookResponse, String> {
        let endpoint = self.endpoint;
        let wants_body = post.wants_body;
        let mut connection = endpoint.connection().await?;
        if !may_begin() {
            endpoint.idle().push(connection);
            return Err("not begun".to_owned());
        }
        let limit = endpoint.config.timeout;
        let deadline = Instant::now() + limit;
        let late = |_| format!("{NO_RESPONSE}{WITHIN}{limit:?}");
        let broken = |error| format!("{NO_RESPONSE}: {}", describe(&error));
        self.sent = true;
        let head = timeout_at(deadline, connection.send(endpoint.request(post))).await;
        let head = head
            .map_err(late)?
            .map_err(|error| match refusal_in(&error) {
                Some(refusal) => {
                    self.sent = false;
                    endpoint.tcp.handshake_failed(&refusal)
                }
                None => broken(error),
            })?;
        let mut unwanted_body = Bytes::new();
        let (body, is_reusable, is_body_discarded) = if wants_body && head.status == StatusCode::OK
        {
            let body = timeout_at(deadline, connection.read(head.body, BODY_BYTES_MAX)).await;
            let body = body.map_err(late)?.map_err(broken)?;
            let is_complete = body.is_some();
            (body, is_complete, false)
        } else {
            let body = connection.discard(head.body).await;
            let bytes = body.as_ref().map(Bytes::len);
            unwanted_body = body.unwrap_or_default();
            (Some(Bytes::new()), bytes.is_some(), bytes != Some(0))
        };
        // After an early response, a part of the request may still be unwritten. The connection is then not usable, and
        // is closed.
        if is_reusable && connection.is_usable() {
            endpoint.idle().push(connection);
        }
        let mut response = WebhookResponse {
            status: head.status,
            headers: head.headers,
            body,
            is_body_discarded,
            unwanted_body,
            lacks_outcome: false,
        };
        response.lacks_outcome = response.status.is_success()
            && !response.headers.contains_key("ordo-outcome")
            && endpoint.requires_outcome(&response, wants_body);
        Ok(response)
    }
}
