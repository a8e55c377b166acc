//! Acts as the worker of a stage, by posting each assignment to an HTTP endpoint.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::header::TRAILER;
use http::{HeaderMap, StatusCode};
use ordo_client::{Assignment, Cluster, Outcome, Uuid, WorkError};
use ordo_server::http_content::{check_plain, is_multipart, message_headers};
use ordo_wire::phrases::gateway::CUT_OFF;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::body::{has_no_length, is_placeholder, is_truncated_json};
use super::endpoint::{
    BODY_BYTES_MAX, WebhookEndpoint, WebhookRequest, WebhookResponse, reaches_rejects_max,
};
use super::headers::{self, HEADERS, KEY, STATE, get_bytes, retry_after, set, set_bytes};
use super::hl7;
use crate::config::{OnStatus, StageConfig};
use crate::denials::DenialTracker;
use crate::gateway::NAME;
use crate::outbound::resubscribe::RESUBSCRIBE_DENIED;

/// Time by which an assignment's lease may be extended beyond the request timeout: enough for the slowest connect and
/// TLS handshake.
const CONNECTED_WITHIN: Duration = Duration::from_secs(120);
/// Time allowed for reporting the requests that the shutdown timeout has aborted.
const LAST_REPORTS_WITHIN: Duration = Duration::from_secs(1);
/// Minimum time between two warnings of a stage about an ignored response body.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// Maximum number of interfaces whose consecutive rejections are counted. Without a limit, the entries of deleted
/// interfaces would accumulate.
const COUNTED_INTERFACES_MAX: usize = 100_000;
/// The response headers that must not appear with two different values.
const SINGLE_VALUED_HEADERS: [&str; 4] = ["ordo-outcome", KEY, STATE, "retry-after"];
/// The `ordo-` headers that a response may have besides the single-valued ones: further response headers, and request
/// headers that an endpoint may echo.
const OTHER_ALLOWED_HEADERS: [&str; 11] = [
    HEADERS,
    "ordo-destinations",
    "ordo-reason",
    "ordo-interface",
    "ordo-interface-id",
    "ordo-stage",
    "ordo-sequence",
    "ordo-origin",
    "ordo-message-id",
    "ordo-attempts",
    "ordo-deferrals",
];

/// The worker for one `[[stage]]` table.
pub(crate) struct WebhookStage {
    name: String,
    interface_prefix: String,
    literal_bodies: bool,
    endpoint: WebhookEndpoint,
    pause_min: Duration,
    /// For each interface id, the sequences of the messages that were rejected in a row. Each set has fewer than
    /// `rejects_max` entries.
    rejections: Mutex<HashMap<Uuid, BTreeSet<u64>>>,
    /// Time of the last warning about an ignored body.
    warned_at: Mutex<Option<Instant>>,
    abort: CancellationToken,
}

impl WebhookStage {
    pub(crate) fn new(
        config: &StageConfig,
        endpoint: WebhookEndpoint,
        pause_min: Duration,
        abort: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            name: config.name.clone(),
            interface_prefix: config.interface_prefix.clone(),
            literal_bodies: config.literal_bodies,
            endpoint,
            pause_min,
            rejections: Mutex::default(),
            warned_at: Mutex::default(),
            abort,
        })
    }

    /// Runs the stage's worker until `stop` is canceled, and then drains the worker. A worker that fails, for example
    /// because the cluster refuses it, is restarted after a pause.
    pub(crate) async fn run(
        self: Arc<Self>,
        cluster: Cluster,
        denials: DenialTracker,
        stop: CancellationToken,
    ) {
        let mut logged = None;
        while let Err(error) = self.work(&cluster, &stop).await {
            let is_denied = matches!(&error, WorkError::Refused(refusal) if denials.record(refusal, RESUBSCRIBE_DENIED));
            let text = Some(error.to_string());
            if !is_denied && logged != text {
                tracing::error!(stage = self.name, %error, "the stage's worker has ended");
                logged = text;
            }
            if stop
                .run_until_cancelled(sleep(RESUBSCRIBE_DENIED))
                .await
                .is_none()
            {
                return;
            }
        }
    }

    async fn work(
        self: &Arc<Self>,
        cluster: &Cluster,
        stop: &CancellationToken,
    ) -> Result<(), WorkError> {
        let stage = Arc::clone(self);
        let config = &self.endpoint.config;
        let worker = cluster
            .worker()
            .name(NAME)
            .interface_prefix(&self.interface_prefix)
            .concurrency(config.concurrency)
            .extend_max(config.timeout + CONNECTED_WITHIN)
            .stage_spawned(&self.name, move |assignment| {
                Arc::clone(&stage).process(assignment)
            });
        let cut_off = async {
            self.abort.cancelled().await;
            sleep(LAST_REPORTS_WITHIN).await;
        };
        tokio::select! {
            result = worker.run_until(stop.cancelled()) => result,
            () = cut_off => Ok(()),
        }
    }

    async fn process(self: Arc<Self>, assignment: Assignment) -> Outcome {
        let cut_off = async {
            self.abort.cancelled().await;
            CUT_OFF
        };
        let slot = self.endpoint.slot().await;
        match slot.post(post_of(&assignment), || true, cut_off).await {
            Ok(response) => self.outcome_for_response(&assignment, response),
            Err(failure) => {
                tracing::warn!(
                    ?assignment,
                    reason = failure.reason,
                    "the endpoint is unavailable"
                );
                Outcome::unavailable(self.pause_min, failure.reason)
            }
        }
    }

    fn outcome_for_response(&self, assignment: &Assignment, response: WebhookResponse) -> Outcome {
        let endpoint = &self.endpoint;
        let meaning = endpoint.meaning(&response, assignment.needs_evidence());
        let reason = endpoint.reason(&response);
        let address = endpoint.address();
        let status = response.status.as_u16();
        if meaning != OnStatus::Ack {
            tracing::warn!(
                ?assignment,
                address,
                status,
                ?meaning,
                "the endpoint did not accept a message"
            );
        }
        if meaning == OnStatus::Ack && completes_without_its_body(&response) && self.may_warn() {
            tracing::warn!(
                ?assignment,
                address,
                status,
                "ignoring the body of a response, so the payload stays as it is; respond with 200 to replace it, or with 204 to keep it (logged once a minute)"
            );
        }
        let rejects_max = endpoint.config.rejects_max_for(assignment.needs_evidence());
        let earlier = self.count_rejections(assignment, meaning, rejects_max);
        let pause = endpoint.pause(&response, self.pause_min);
        let is_strict = endpoint.config.require_outcome != Some(false);
        match meaning {
            OnStatus::Ack => check_not_truncated(&response, is_strict)
                .and_then(|()| self.check_not_placeholder(&response))
                .and_then(|()| self.transcode_body(assignment, response))
                .and_then(|response| outcome_of(response, reason, self.pause_min))
                .unwrap_or_else(|error| {
                    tracing::warn!(
                        ?assignment,
                        address,
                        error,
                        "the endpoint's response is invalid"
                    );
                    Outcome::retry(format!("{address}: the response is invalid: {error}"))
                }),
            OnStatus::Retry => Outcome::retry(reason),
            OnStatus::Reject if reaches_rejects_max(earlier, rejects_max) => Outcome::unavailable(
                pause,
                format!("{reason}; {rejects_max} messages in a row were rejected"),
            ),
            // The cluster believes every rejection of a stage, but a bare status may come from an outage.
            OnStatus::Reject if assignment.needs_evidence() && !response.says_reject() => {
                Outcome::retry(reason)
            }
            OnStatus::Reject => rejection_of(&response),
            OnStatus::Unavailable | OnStatus::Hold => Outcome::unavailable(pause, reason),
        }
    }

    /// Fails if a response body is probably a web framework's placeholder, such as `null`. The endpoint may mean to keep
    /// the payload, or to erase it.
    fn check_not_placeholder(&self, response: &WebhookResponse) -> Result<(), String> {
        let body = response.body.as_deref().unwrap_or_default();
        if self.literal_bodies || !completes(response) || body.is_empty() || !is_placeholder(body) {
            return Ok(());
        }
        Err("its body is a placeholder such as null or OK; respond with 204 to keep the payload, or set \
             literal_bodies = true to replace it".to_owned())
    }

    fn transcode_body(
        &self,
        assignment: &Assignment,
        mut response: WebhookResponse,
    ) -> Result<WebhookResponse, String> {
        if completes(&response) {
            let charset = hl7::listener_charset(&self.endpoint.listeners, assignment.interface());
            let recode =
                |body| hl7::transcode(assignment.payload(), charset, &response.headers, body);
            let body = response.body.take().map(recode).transpose();
            response.body = body.map_err(|error| error.to_string())?;
        }
        Ok(response)
    }

    fn may_warn(&self) -> bool {
        let mut at = self.warned_at.lock();
        let is_due = at.is_none_or(|at| at.elapsed() >= WARN_EVERY);
        if is_due {
            *at = Some(Instant::now());
        }
        is_due
    }

    /// Updates an interface's run of consecutive rejections with a response. For a rejection, returns the number of
    /// other messages in the run. A message counts once, however often the circuit breaker retries it.
    fn count_rejections(
        &self,
        assignment: &Assignment,
        meaning: OnStatus,
        rejects_max: u32,
    ) -> u32 {
        let interface_id = assignment.interface_id();
        let sequence = assignment.sequence();
        let mut counts = self.rejections.lock();
        if meaning == OnStatus::Ack {
            counts.remove(&interface_id);
        }
        if meaning != OnStatus::Reject || rejects_max == 0 {
            return 0;
        }
        if counts.len() > COUNTED_INTERFACES_MAX {
            counts.clear();
        }
        let rejected = counts.entry(interface_id).or_default();
        rejected.remove(&sequence);
        let others = u32::try_from(rejected.len()).unwrap_or(u32::MAX);
        if !reaches_rejects_max(others, rejects_max) {
            rejected.insert(sequence);
        }
        others
    }
}

fn post_of(assignment: &Assignment) -> WebhookRequest {
    let mut map = headers::of_message(assignment.key(), assignment.headers());
    set(&mut map, "ordo-interface", assignment.interface());
    set(&mut map, "ordo-interface-id", assignment.interface_id());
    set(&mut map, "ordo-stage", assignment.stage());
    set(&mut map, "ordo-sequence", assignment.sequence());
    set(&mut map, "ordo-origin", assignment.origin());
    set(&mut map, "ordo-message-id", assignment.message_id());
    set(&mut map, "ordo-attempts", assignment.attempts());
    set(&mut map, "ordo-deferrals", assignment.deferrals());
    set_bytes(&mut map, STATE, assignment.defer_state());
    WebhookRequest {
        id: assignment.idempotency_key(),
        interface: assignment.interface().to_owned(),
        headers: map,
        payload: assignment.payload().clone(),
        wants_body: true,
    }
}

/// Returns true if a response completes the stage, but its body was ignored because the status is not 200 (for example
/// 201 or 202). The endpoint may have meant that body as the new payload.
fn completes_without_its_body(response: &WebhookResponse) -> bool {
    response.is_body_discarded && response.status.is_success() && completes(response)
}

fn completes(response: &WebhookResponse) -> bool {
    let outcome = response.headers.get("ordo-outcome");
    outcome.is_none_or(|outcome| outcome == "complete")
}

/// Fails if the response body may be truncated, so that an incomplete body never becomes the payload. `is_strict` is
/// false with `require_outcome = false`.
fn check_not_truncated(response: &WebhookResponse, is_strict: bool) -> Result<(), String> {
    if response.status != StatusCode::OK || !completes(response) {
        return Ok(());
    }
    let is_unmeasured = has_no_length(&response.headers);
    if is_strict && is_unmeasured {
        return Err("its body may be cut off; send Content-Length or chunks".to_owned());
    }
    if (is_strict || is_unmeasured) && response.body.as_deref().is_some_and(is_truncated_json) {
        return Err("its body ends within a JSON document".to_owned());
    }
    Ok(())
}

/// Reads the outcome from a successful response. An error never quotes the response.
fn outcome_of(
    response: WebhookResponse,
    reason: String,
    defer_min: Duration,
) -> Result<Outcome, String> {
    let map = &response.headers;
    check_headers(map)?;
    match map.get("ordo-outcome").map(|value| value.as_bytes()) {
        None | Some(b"complete") => completion_of(response),
        Some(b"filter") => Ok(Outcome::filter(reason)),
        Some(b"reject") => Ok(rejection_of(&response)),
        Some(b"retry") => Ok(Outcome::retry(reason)),
        Some(b"defer") => {
            let after = retry_after(map, SystemTime::now());
            let after = after.ok_or("defer needs Retry-After, with seconds or a date")?;
            Ok(Outcome::defer(after.max(defer_min), get_bytes(map, STATE)))
        }
        Some(_) => Err("ordo-outcome must be complete, filter, reject, retry or defer".to_owned()),
    }
}

/// Returns a rejection without the endpoint's address and status, because its reason may be sent to a partner.
fn rejection_of(response: &WebhookResponse) -> Outcome {
    Outcome::reject(response.own_reason().unwrap_or("no reason was given"))
}

/// Fails if the response's headers could be misread: conflicting values, an unknown `ordo-` header, or `ordo-`
/// trailers.
fn check_headers(map: &HeaderMap) -> Result<(), String> {
    for name in SINGLE_VALUED_HEADERS {
        if map
            .get_all(name)
            .iter()
            .any(|value| Some(value) != map.get(name))
        {
            return Err(format!("{name} is given twice, with different values"));
        }
    }
    let mut names = map.keys().map(|name| name.as_str());
    if names.any(|name| {
        name.starts_with("ordo-")
            && !SINGLE_VALUED_HEADERS.contains(&name)
            && !OTHER_ALLOWED_HEADERS.contains(&name)
    }) {
        return Err("it has an unknown header that begins with ordo-; allowed: ordo-outcome, ordo-headers, ordo-key, \
                    ordo-destinations, ordo-state, ordo-reason".to_owned());
    }
    let mut trailers = map
        .get_all(TRAILER)
        .iter()
        .filter_map(|value| value.to_str().ok());
    if trailers.any(|list| list.to_ascii_lowercase().contains("ordo-")) {
        Err("trailers are not read; send them as headers".to_owned())
    } else {
        Ok(())
    }
}

fn completion_of(response: WebhookResponse) -> Result<Outcome, String> {
    let map = &response.headers;
    if matches!(
        response.status,
        StatusCode::PARTIAL_CONTENT | StatusCode::IM_USED
    ) {
        return Err(
            "its status announces a part of a payload; respond with 200 and all of it".to_owned(),
        );
    }
    let mut headers = Vec::new();
    for form in map.get_all(HEADERS) {
        headers
            .extend(message_headers(form.as_bytes()).map_err(|text| format!("{HEADERS}: {text}"))?);
    }
    let keeps_type = headers
        .iter()
        .any(|(name, _)| name.eq_ignore_ascii_case("content-type"));
    let mut outcome = match response.body {
        None => return Err(format!("its body has more than {BODY_BYTES_MAX} bytes")),
        Some(body) if body.is_empty() => Outcome::complete(),
        Some(_) if is_multipart(map) && !keeps_type => {
            return Err(format!(
                "a multipart body needs its content-type, with the boundary, in {HEADERS}"
            ));
        }
        Some(body) => {
            check_plain(map).map_err(|error| error.to_string())?;
            Outcome::complete_with(body)
        }
    };
    if map.contains_key(KEY) {
        outcome = outcome.with_key(get_bytes(map, KEY));
    }
    for (name, value) in headers {
        outcome = outcome.with_header(name, value);
    }
    for list in map.get_all("ordo-destinations") {
        let names = list.to_str().unwrap_or_default().split(',').map(str::trim);
        // An empty list would send the message to every destination, which the endpoint is unlikely to intend.
        if names.clone().any(str::is_empty) {
            return Err("ordo-destinations must be names, separated by commas".to_owned());
        }
        outcome = outcome.for_destinations(names);
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_outcomes_or_a_partial_response_complete_nothing() {
        let outcome = |status, outcomes: &[&'static str]| {
            let mut headers = HeaderMap::new();
            for outcome in outcomes {
                headers.append("ordo-outcome", http::HeaderValue::from_static(outcome));
            }
            let body = Some(bytes::Bytes::new());
            outcome_of(
                WebhookResponse {
                    status,
                    headers,
                    body,
                    is_body_discarded: false,
                    unwanted_body: Default::default(),
                    lacks_outcome: false,
                },
                String::new(),
                Duration::ZERO,
            )
        };
        assert!(outcome(StatusCode::OK, &["complete", "complete"]).is_ok());
        assert!(outcome(StatusCode::OK, &["complete", "reject"]).is_err());
        assert!(outcome(StatusCode::PARTIAL_CONTENT, &[]).is_err());
    }

    #[test]
    fn a_rejection_has_only_the_reason_that_the_endpoint_gives() {
        let mut headers = HeaderMap::new();
        set(&mut headers, "ordo-outcome", "reject");
        set(&mut headers, "ordo-reason", "no test");
        let response = WebhookResponse {
            status: StatusCode::OK,
            headers,
            body: None,
            is_body_discarded: false,
            unwanted_body: Default::default(),
            lacks_outcome: false,
        };
        let outcome = outcome_of(response, "10.0.0.1:80".to_owned(), Duration::ZERO);
        assert_eq!(format!("{outcome:?}"), r#"Ok(Reject("no test"))"#);
    }

    #[test]
    fn an_invalid_response_is_described_without_its_contents() {
        let secret = Some("CANARY");
        for (name, value, body, expected) in [
            ("ordo-outcome", "CANARY", secret, "ordo-outcome must be"),
            ("ordo-outcome", "defer", secret, "defer needs Retry-After"),
            ("ordo-destinations", "", secret, "ordo-destinations must be"),
            ("content-encoding", "gzip", secret, "Content-Encoding"),
            (
                "transfer-encoding",
                "gzip, chunked",
                secret,
                "Transfer-Encoding",
            ),
            ("content-range", "bytes 0-5/9", secret, "Content-Range"),
            (
                "content-type",
                "multipart/form-data; boundary=CANARY",
                secret,
                "a multipart body",
            ),
            (
                "ordo-headers",
                "name=CANARY%FC",
                secret,
                "ordo-headers: expected UTF-8",
            ),
            (
                "ordo-destination",
                "CANARY",
                secret,
                "it has an unknown header",
            ),
            ("trailer", "Ordo-Outcome", secret, "trailers are not read"),
            (
                "ordo-outcome",
                "complete",
                None,
                "its body has more than 16777216",
            ),
        ] {
            let mut headers = HeaderMap::new();
            set(&mut headers, name, value);
            let response = WebhookResponse {
                status: StatusCode::OK,
                headers,
                body: body.map(Into::into),
                is_body_discarded: false,
                unwanted_body: Default::default(),
                lacks_outcome: false,
            };
            let error = outcome_of(response, String::new(), Duration::ZERO).expect_err(expected);
            assert!(
                error.starts_with(expected) && !error.contains("CANARY"),
                "{error}"
            );
        }
    }
}
