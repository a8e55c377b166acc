//! The liveness and readiness endpoints, `/healthz` and `/readyz`.
//!
//! The server has no credentials with which to query the cluster's state, so it reports ready as long as any node
//! accepts TCP connections. This rule also keeps the server in the load balancer's rotation while the cluster has no
//! leader, which is when operators need the console most.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{StatusCode, Uri};
use axum::routing::get;
use futures_util::FutureExt;
use futures_util::future::select_ok;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::app::App;

/// The timeout for connecting to a node, and also the time for which the result of a readiness probe is cached.
const PROBE_TIME: Duration = Duration::from_secs(1);

struct ReadinessProbe {
    addresses: Vec<String>,
    last: Mutex<Option<(Instant, bool)>>,
}

pub(crate) fn routes(app: &App) -> Router<App> {
    let probe = Arc::new(ReadinessProbe {
        addresses: app.config.cluster.clone(),
        last: Mutex::default(),
    });
    let ready = move || async move {
        if probe.is_ready().await {
            (StatusCode::OK, "ok\n")
        } else {
            (
                StatusCode::SERVICE_UNAVAILABLE,
                "no node accepts connections\n",
            )
        }
    };
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
}

impl ReadinessProbe {
    async fn is_ready(self: Arc<Self>) -> bool {
        let mut last = self.last.lock().await;
        if let Some((_, is_ready)) = last.filter(|(at, _)| at.elapsed() < PROBE_TIME) {
            return is_ready;
        }
        let attempts = self
            .addresses
            .iter()
            .map(|address| connect(address).boxed());
        let attempts: Vec<_> = attempts.collect();
        let is_ready = matches!(timeout(PROBE_TIME, select_ok(attempts)).await, Ok(Ok(_)));
        *last = Some((Instant::now(), is_ready));
        is_ready
    }
}

async fn connect(address: &str) -> std::io::Result<()> {
    let uri: Uri = address.parse().map_err(std::io::Error::other)?;
    let authority = uri
        .authority()
        .map_or(address, |authority| authority.as_str());
    TcpStream::connect(authority).await.map(drop)
}
