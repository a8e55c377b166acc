//! Serves the gateway's `/healthz`, `/readyz` and `/metrics` over HTTP/1.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use ordo_server::http::{HttpShutdown, OPENMETRICS, accept};
use ordo_server::tls::TlsPort;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::cluster_health::ClusterHealth;
use crate::metrics::Metrics;
use crate::tls::TlsFiles;

/// Maximum number of concurrent HTTP connections. Further connections wait to be accepted.
const CONNECTIONS_MAX: usize = 64;

/// The state from which the HTTP handlers build their responses.
#[derive(Clone)]
struct AppState {
    metrics: Metrics,
    health: Arc<ClusterHealth>,
    files: Arc<TlsFiles>,
}

/// Serves `/healthz`, `/readyz` and `/metrics` until `end` is cancelled.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: Option<Arc<TlsPort>>,
    files: Arc<TlsFiles>,
    metrics: Metrics,
    health: Arc<ClusterHealth>,
    end: CancellationToken,
) {
    let router = Router::new()
        .route("/metrics", get(show_metrics))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(show_ready))
        .with_state(AppState {
            metrics,
            health,
            files,
        });
    let incoming = accept(listener, CONNECTIONS_MAX, tls);
    ordo_server::http::serve(incoming, router, end.cancelled(), HttpShutdown::Immediate).await;
}

async fn show_metrics(State(app): State<AppState>) -> impl IntoResponse {
    app.files.report(&app.metrics);
    ([(CONTENT_TYPE, OPENMETRICS)], app.metrics.text())
}

async fn show_ready(State(app): State<AppState>) -> impl IntoResponse {
    match app.health.ready() {
        Ok(()) => match app.health.routed_denials.current() {
            None => (StatusCode::OK, "ok\n".to_owned()),
            Some(denial) => (StatusCode::OK, format!("ok\n{denial}\n")),
        },
        Err(missing) => (StatusCode::SERVICE_UNAVAILABLE, format!("{missing}\n")),
    }
}
