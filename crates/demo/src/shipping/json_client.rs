//! A small HTTP client for JSON requests and responses.

use std::net::SocketAddr;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use reqwest::Client;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Timeout for a retried call, including all retries.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A JSON-over-HTTP client for one server.
#[derive(Clone)]
pub struct JsonClient {
    client: Client,
    address: SocketAddr,
    call_timeout: Duration,
}

/// Why an HTTP call failed.
#[derive(Debug, thiserror::Error)]
pub enum CallFailure {
    /// The call timed out. The server may still have carried out the request.
    #[error("no response within {} ms", .0.as_millis())]
    Unanswered(Duration),
    /// The connection could not be opened, or broke.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The response had an error status, or a body that could not be parsed.
    #[error("{0}: {1}")]
    Refused(StatusCode, String),
}

impl CallFailure {
    /// Returns true if the server responded with an error other than 503 (Service Unavailable).
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(status, _) if *status != StatusCode::SERVICE_UNAVAILABLE)
    }
}

impl JsonClient {
    /// Creates a client whose calls time out after `patience`.
    pub fn new(address: SocketAddr, patience: Duration) -> Self {
        // Plain HTTP needs no CA certificates, and the system may have none to load.
        let client = Client::builder().no_proxy().tls_certs_only([]).build();
        Self {
            client: client.expect("the settings are valid"),
            address,
            call_timeout: patience,
        }
    }

    /// Makes one call, without retries.
    pub async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, CallFailure> {
        timeout(self.call_timeout, self.exchange(method, path, body))
            .await
            .unwrap_or(Err(CallFailure::Unanswered(self.call_timeout)))
    }

    /// Makes an idempotent call, and retries after timeouts, connection errors and status 503, for up to
    /// `RETRY_TIMEOUT`.
    pub async fn call_with_retries<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, CallFailure> {
        let start = Instant::now();
        loop {
            match self.call(method.clone(), path, body).await {
                Err(failure) if !failure.is_refusal() && start.elapsed() < RETRY_TIMEOUT => {
                    sleep(RETRY_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    async fn exchange<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, CallFailure> {
        let response = self
            .client
            .request(method, format!("http://{}{path}", self.address))
            .header(CONTENT_TYPE, "application/json")
            .body(body.map(Value::to_string).unwrap_or_default())
            .send()
            .await;
        let response = response.map_err(|error| CallFailure::Unreachable(error.to_string()))?;
        let status = response.status();
        let answer = to_bytes(Body::new(reqwest::Body::from(response)), ANSWER_BYTES_MAX).await;
        let answer = answer.map_err(|error| CallFailure::Unreachable(error.to_string()))?;
        if !status.is_success() {
            let text = String::from_utf8_lossy(&answer).into_owned();
            return Err(CallFailure::Refused(status, text));
        }
        serde_json::from_slice(&answer)
            .map_err(|error| CallFailure::Refused(status, error.to_string()))
    }
}
