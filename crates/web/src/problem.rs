//! HTTP error responses in the "problem details" format of RFC 9457.

use std::time::Duration;

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use ordo_client::{CallError, Reason, Refusal};
use ordo_format::escape;
use serde::Serialize;
use tonic::Code;
use utoipa::ToSchema;

pub(crate) const CONTENT_TYPE_PROBLEM: &str = "application/problem+json";

/// The error of a failed HTTP request, which is sent as RFC 9457 problem details. Unrelated to the problems that
/// `ordo status` lists.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    /// A human-readable explanation of what happened and what to do. Never contains payloads, keys or secrets.
    pub(crate) detail: String,
    /// The machine-readable reason code; `Unspecified` if there is none.
    pub(crate) reason: Reason,
    pub(crate) retry_after: Option<Duration>,
    pub(crate) errors: Vec<FieldError>,
    pub(crate) sequence: Option<u64>,
    pub(crate) expected_producer_sequence: Option<u64>,
}

/// A field with an invalid value, or an interface on which a bulk change failed.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(crate) struct FieldError {
    /// The parameter, header or field of the body, or the name of the interface.
    pub(crate) field: String,
    /// What is wrong with the value, and what is allowed.
    pub(crate) detail: String,
}

/// An error, as RFC 9457 defines it.
#[derive(Serialize, ToSchema)]
pub(crate) struct ProblemDetails {
    /// `urn:ordo:reason:` followed by the reason, or `about:blank` if there is none.
    r#type: String,
    /// The name of the status.
    title: String,
    /// The HTTP status.
    status: u16,
    /// What happened, and what to do.
    detail: String,
    /// The cluster's reason, such as `REASON_WINDOW_FULL`. The error reference lists them.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// Time after which a retry makes sense. More exact than `Retry-After`.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
    /// The invalid fields, or the first 100 failures of a bulk change.
    errors: Vec<FieldError>,
    /// For `REASON_CONFLICTING_PAYLOAD`: the sequence of the message with the same id.
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<u64>,
    /// For `REASON_PRODUCER_GAP`: the number that is expected.
    #[serde(skip_serializing_if = "Option::is_none")]
    expected_producer_sequence: Option<u64>,
}

impl Problem {
    pub(crate) fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        let is_transient = matches!(
            status,
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
        );
        Self {
            status,
            detail: detail.into(),
            reason: Reason::Unspecified,
            retry_after: is_transient.then_some(Duration::from_secs(1)),
            errors: Vec::new(),
            sequence: None,
            expected_producer_sequence: None,
        }
    }

    /// Creates the 400 error for a request in which `field` is invalid.
    pub(crate) fn invalid(field: &str, detail: impl Into<String>) -> Self {
        let field = field.to_owned();
        let detail = detail.into();
        let problem = Self::new(StatusCode::BAD_REQUEST, format!("{field}: {detail}"));
        Self {
            errors: vec![FieldError { field, detail }],
            ..problem.because(Reason::InvalidField)
        }
    }

    pub(crate) fn because(self, reason: Reason) -> Self {
        Self { reason, ..self }
    }

    /// Creates the error for a request that a node refused.
    pub(crate) fn refused(refusal: &Refusal) -> Self {
        let problem = Self::new(status_of(refusal.reason, refusal.code), &refusal.text);
        let errors = refusal.fields.iter().map(|violation| FieldError {
            field: violation.field.clone(),
            detail: violation.text.clone(),
        });
        Self {
            reason: refusal.reason,
            retry_after: refusal.retry_after.or(problem.retry_after),
            errors: errors.collect(),
            sequence: refusal.sequence,
            expected_producer_sequence: refusal.expected_producer_sequence,
            ..problem
        }
    }

    /// Creates the error for a request that no node executed before the timeout. `last` is the refusal of the final
    /// attempt, and `detail` is a text that describes that refusal.
    pub(crate) fn unsent(last: &Refusal, detail: String) -> Self {
        match last.code {
            Code::ResourceExhausted => Self::refused(last),
            _ => Self::new(StatusCode::SERVICE_UNAVAILABLE, detail).because(last.reason),
        }
    }

    /// Creates the 504 error for a request that may or may not have been executed.
    pub(crate) fn outcome_unknown(detail: String) -> Self {
        Self::new(StatusCode::GATEWAY_TIMEOUT, detail).because(Reason::OutcomeUnknown)
    }

    pub(crate) fn details(&self) -> ProblemDetails {
        let reason = (self.reason != Reason::Unspecified).then(|| self.reason.as_str_name());
        ProblemDetails {
            r#type: reason.map_or("about:blank".to_owned(), |name| {
                format!("urn:ordo:reason:{name}")
            }),
            title: self.status.canonical_reason().unwrap_or("Error").to_owned(),
            status: self.status.as_u16(),
            detail: self.detail.clone(),
            reason: reason.map(str::to_owned),
            retry_after_ms: self.retry_after_ms(),
            errors: self.errors.clone(),
            sequence: self.sequence,
            expected_producer_sequence: self.expected_producer_sequence,
        }
    }

    fn retry_after_ms(&self) -> Option<u64> {
        let ms = self.retry_after?.as_millis();
        Some(u64::try_from(ms).unwrap_or(u64::MAX))
    }
}

fn status_of(reason: Reason, code: Code) -> StatusCode {
    match (reason, code) {
        (Reason::TooLarge, _) => StatusCode::PAYLOAD_TOO_LARGE,
        (Reason::Trimmed, _) => StatusCode::GONE,
        // These refusals persist until the client or an operator fixes the cause, such as by removing entries at a
        // limit. They are therefore conflicts (409), not back-pressure (429).
        (Reason::CapReached | Reason::ProducerGap, _) => StatusCode::CONFLICT,
        (_, Code::InvalidArgument | Code::OutOfRange) => StatusCode::BAD_REQUEST,
        (_, Code::Unauthenticated) => StatusCode::UNAUTHORIZED,
        (_, Code::PermissionDenied) => StatusCode::FORBIDDEN,
        (_, Code::NotFound) => StatusCode::NOT_FOUND,
        (_, Code::AlreadyExists | Code::FailedPrecondition | Code::Aborted) => StatusCode::CONFLICT,
        (_, Code::ResourceExhausted) => StatusCode::TOO_MANY_REQUESTS,
        (_, Code::Unimplemented) => StatusCode::NOT_IMPLEMENTED,
        (_, Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled) => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        (_, Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss) => StatusCode::BAD_GATEWAY,
    }
}

impl From<CallError> for Problem {
    fn from(error: CallError) -> Self {
        match &error {
            CallError::Refused(refusal) => Self::refused(refusal),
            CallError::Unsent(last) => Self::unsent(last, error.to_string()),
            _ => Self::outcome_unknown(format!("{error}; check the state before you retry")),
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let body = serde_json::to_string(&self.details()).expect("it has only texts and numbers");
        let body = escape::json(&body).into_owned();
        let head = [(CONTENT_TYPE, CONTENT_TYPE_PROBLEM)];
        let mut response = (self.status, head, body).into_response();
        let headers = response.headers_mut();
        if let Some(ms) = self.retry_after_ms() {
            headers.insert(RETRY_AFTER, ms.div_ceil(1000).max(1).into());
        }
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use ordo_wire::status::code_of;

    use super::*;

    #[test]
    fn reasons_have_the_status_that_tells_a_client_what_to_do() {
        for (reason, status) in [
            (Reason::InvalidField, 400),
            (Reason::CredentialsRevoked, 401),
            (Reason::PermissionDenied, 403),
            (Reason::UnknownInterface, 404),
            (Reason::Stale, 409),
            (Reason::ConflictingPayload, 409),
            (Reason::CapReached, 409),
            (Reason::Trimmed, 410),
            (Reason::TooLarge, 413),
            (Reason::WindowFull, 429),
            (Reason::Paused, 429),
            (Reason::NotLeader, 503),
        ] {
            assert_eq!(status_of(reason, code_of(reason)), status, "{reason:?}");
        }
    }

    #[test]
    fn a_delay_is_rounded_up_to_seconds() {
        let mut problem = Problem::new(StatusCode::TOO_MANY_REQUESTS, "full");
        problem.retry_after = Some(Duration::from_millis(1_001));
        let response = problem.into_response();
        assert_eq!(response.headers()[RETRY_AFTER], "2");
        assert_eq!(response.headers()[CONTENT_TYPE], CONTENT_TYPE_PROBLEM);
    }
}
