//! Refuses the parts of a request that its operation would not read.
//!
//! A handler sees only what it extracts. `?dry_run=true` on a call that expects `dry_run` in its body would be ignored,
//! and the change made. The OpenAPI document says what each operation takes.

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

/// The header that every operation takes.
const WHY: &str = "ordo-why";
/// Some clients send this with every call.
const EMPTY_OBJECT: &[u8] = b"{}";

/// What each operation takes, by its path and its method in lower case.
pub(super) struct Operations(HashMap<(String, String), Takes>);

struct Takes {
    query: bool,
    body: bool,
    /// In lower case.
    headers: Vec<String>,
}

impl Operations {
    pub(super) fn of(document: &utoipa::openapi::OpenApi) -> Arc<Self> {
        let paths = serde_json::to_value(&document.paths).expect("the document is JSON");
        let mut all = HashMap::new();
        for (path, methods) in paths.as_object().into_iter().flatten() {
            for (method, operation) in methods.as_object().into_iter().flatten() {
                all.insert((path.clone(), method.clone()), Takes::of(operation));
            }
        }
        Arc::new(Self(all))
    }
}

impl Takes {
    fn of(operation: &Value) -> Self {
        let parameters = || operation["parameters"].as_array().into_iter().flatten();
        let headers = parameters().filter(|parameter| parameter["in"] == "header");
        let headers = headers
            .filter_map(|parameter| parameter["name"].as_str())
            .chain([WHY]);
        Self {
            query: parameters().any(|parameter| parameter["in"] == "query"),
            body: operation["requestBody"].is_object(),
            headers: headers.map(str::to_ascii_lowercase).collect(),
        }
    }

    /// Refuses a header that is meant for Ordo, but misspelt or of another operation.
    fn check_headers(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let takes = |name: &str| self.headers.iter().any(|header| header == name);
        // The webhook of another cluster describes its delivery in headers of its own.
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

pub(super) async fn refuse(
    State(operations): State<Arc<Operations>>,
    path: MatchedPath,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let method = request.method().as_str().to_ascii_lowercase();
    if let Some(takes) = operations.0.get(&(path.as_str().to_owned(), method)) {
        // A read changes nothing, so it may have a cache buster, or headers that a client sets for all calls.
        let is_change = !request.method().is_safe();
        if is_change {
            takes.check_headers(request.headers())?;
        }
        if is_change && !takes.query && request.uri().query().is_some_and(|query| !query.is_empty())
        {
            let place = if takes.body {
                "; put them into the body"
            } else {
                ""
            };
            let text = format!("this call takes no parameters in the query{place}");
            return Err(Problem::invalid("query", text));
        }
        if !takes.body {
            let given = std::mem::replace(request.body_mut(), Body::empty());
            let given = body::read(given, EMPTY_OBJECT.len()).await;
            if !given.is_ok_and(|body| body.is_empty() || body == EMPTY_OBJECT) {
                return Err(Problem::invalid("body", "this call takes no body"));
            }
        }
    }
    Ok(next.run(request).await)
}
