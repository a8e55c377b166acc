//! The HTTP API under `/api/v1`.
//!
//! A request names its interface in the query string or the body, never in the path, because interface names contain
//! `/` and may be `..`, which clients and proxies rewrite. Message keys and search texts are accepted only in bodies,
//! because URLs end up in logs.

/// Declares an API enum that mirrors the listed variants of a protobuf enum, so that requests can name them in snake
/// case. The API enum converts to the protobuf enum's number.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident for $wire:ty { $($variant:ident),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, serde::Deserialize, utoipa::ToSchema)]
        #[serde(rename_all = "snake_case")]
        pub(super) enum $name { $($variant),+ }

        impl From<$name> for i32 {
            fn from(word: $name) -> Self {
                match word { $($name::$variant => <$wire>::$variant.into()),+ }
            }
        }
    };
}

mod access;
mod audit;
mod browse;
mod bulk;
mod caller;
mod changes;
mod cluster;
mod dead_letters;
mod deliveries;
mod document;
mod extract;
mod holds;
mod ingest;
mod interfaces;
mod messages;
mod migration;
mod orders;
mod producers;
mod repairs;
mod settings;
mod status;
#[cfg(test)]
mod tests;
mod unread;
mod values;
mod watch;

use axum::Router;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::from_fn_with_state;
use axum::routing::{any, get};
use bytes::Bytes;
use utoipa_axum::router::OpenApiRouter;

use crate::app::App;
use crate::problem::Problem;

/// The result of an API handler: a JSON body, or an RFC 9457 error.
type ApiResult<T> = Result<extract::Json<T>, Problem>;

/// Returns the OpenAPI document of the HTTP API, as JSON.
#[must_use]
pub fn openapi() -> String {
    document::complete(&operations().into_openapi())
}

pub(crate) fn routes() -> Router<App> {
    let (router, operations) = operations().split_for_parts();
    let document = Bytes::from(document::complete(&operations));
    let document = move || async move { ([(CONTENT_TYPE, "application/json")], document) };
    router
        .route("/api/openapi.json", get(document))
        .method_not_allowed_fallback(|| async {
            let text =
                "this path does not take this method; the header Allow lists those that it takes";
            Problem::new(StatusCode::METHOD_NOT_ALLOWED, text)
        })
        .route_layer(from_fn_with_state(
            unread::InputsByOperation::of(&operations),
            unread::refuse_unread_inputs,
        ))
        .route("/api", any(unknown))
        .route("/api/", any(unknown))
        .route("/api/{*unknown}", any(unknown))
}

fn operations() -> OpenApiRouter<App> {
    let all = [
        access::routes(),
        audit::routes(),
        browse::routes(),
        changes::routes(),
        cluster::routes(),
        dead_letters::routes(),
        deliveries::routes(),
        holds::routes(),
        repairs::routes(),
        ingest::routes(),
        interfaces::routes(),
        messages::routes(),
        migration::routes(),
        orders::routes(),
        status::routes(),
        watch::routes(),
    ];
    all.into_iter().fold(
        OpenApiRouter::with_openapi(document::base()),
        OpenApiRouter::merge,
    )
}

async fn unknown() -> Problem {
    let text = "the API has no such path; /api/openapi.json lists its paths";
    Problem::new(StatusCode::NOT_FOUND, text)
}
