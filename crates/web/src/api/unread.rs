//! Middleware that refuses a request with a query string, header or body that the handler would ignore.
//!
//! A handler sees only what it extracts. Without this check, `?dry_run=true` on a call that expects `dry_run` in the
//! body would be ignored, and the change would be made. The inputs of each operation are taken from the OpenAPI
//! document.

use std::collections::HashMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::http::HeaderMap;
use axum::middleware::Next;
use axum::response::Response;
use serde_json::Value;

use crate::body;
use crate::problem::Problem;

/// The header with the reason for the audit trail, which every operation accepts.
const WHY: &str = "ordo-why";
/// Some clients send this body with every call, so operations without a body tolerate it.
const EMPTY_OBJECT: &[u8] = b"{}";

/// The inputs that each API operation accepts, keyed by (path, lowercase HTTP method).
pub(super) struct InputsByOperation(HashMap<(String, String), AcceptedInputs>);

struct AcceptedInputs {
    has_query: bool,
    has_body: bool,
    /// The names of the headers that the operation accepts, in lower case.
    headers: Vec<String>,
}

impl InputsByOperation {
    pub(super) fn of(document: &utoipa::openapi::OpenApi) -> Arc<Self> {
        let paths = serde_json::to_value(&document.paths).expect("the document is JSON");
        let mut all = HashMap::new();
        for (path, methods) in paths.as_object().into_iter().flatten() {
            for (method, operation) in methods.as_object().into_iter().flatten() {
                all.insert(
                    (path.clone(), method.clone()),
                    AcceptedInputs::of(operation),
                );
            }
        }
        Arc::new(Self(all))
    }
}

impl AcceptedInputs {
    fn of(operation: &Value) -> Self {
        let parameters = || operation["parameters"].as_array().into_iter().flatten();
        let headers = parameters().filter(|parameter| parameter["in"] == "header");
        let headers = headers
            .filter_map(|parameter| parameter["name"].as_str())
            .chain([WHY]);
        Self {
            has_query: parameters().any(|parameter| parameter["in"] == "query"),
            has_body: operation["requestBody"].is_object(),
            headers: headers.map(str::to_ascii_lowercase).collect(),
        }
    }

    /// Refuses a misspelling of an accepted header, such as `X-Idempotency-Key`, and any `Ordo-` header that this
    /// operation does not accept.
    fn check_headers(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let takes = |name: &str| self.headers.iter().any(|header| header == name);
        // A webhook from another Ordo cluster describes its delivery in `Ordo-` headers, which must not be refused.
        let is_webhook = headers.contains_key("webhook-id");
        for name in headers
            .keys()
            .map(|name| name.as_str())
            .filter(|name| !takes(name))
        {
            let meant = name.strip_prefix("x-").unwrap_or(name).replace('_', "-");
            let is_misspelt = takes(&meant) && !headers.contains_key(&meant);
            if is_misspelt || name.starts_with("ordo-") && !is_webhook {
                let text = format!(
                    "unknown header; this call takes {}",
                    self.headers.join(", ")
                );
                return Err(Problem::invalid(name, text));
            }
        }
        Ok(())
    }
}

pub(super) async fn refuse_unread_inputs(
    State(operations): State<Arc<InputsByOperation>>,
    path: MatchedPath,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let method = request.method().as_str().to_ascii_lowercase();
    if let Some(takes) = operations.0.get(&(path.as_str().to_owned(), method)) {
        // Check the headers and query string only for changes. A read is harmless, so it may carry a cache-busting
        // parameter, or headers that a client sets on all calls.
        let is_change = !request.method().is_safe();
        if is_change {
            takes.check_headers(request.headers())?;
        }
        if is_change
            && !takes.has_query
            && request.uri().query().is_some_and(|query| !query.is_empty())
        {
            let place = if takes.has_body {
                "; put them into the body"
            } else {
                ""
            };
            let text = format!("this call takes no parameters in the query{place}");
            return Err(Problem::invalid("query", text));
        }
        if !takes.has_body {
            let given = std::mem::replace(request.body_mut(), Body::empty());
            let given = body::read(given, EMPTY_OBJECT.len()).await;
            if !given.is_ok_and(|body| body.is_empty() || body == EMPTY_OBJECT) {
                return Err(Problem::invalid("body", "this call takes no body"));
            }
        }
    }
    Ok(next.run(request).await)
}
