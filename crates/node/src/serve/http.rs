//! The HTTP/1 endpoints for health checks and metrics.

use super::health::Readiness;
use crate::context::Context;
use crate::level::AutoRaise;
use crate::metrics::{Metrics, MetricsSurvey, StorageMetrics, gauge_of};
use crate::transport::net::LimitedConnection;
use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use bytes::Bytes;
use futures_util::future::OptionFuture;
use futures_util::{Stream, TryStreamExt};
use openraft::async_runtime::WatchReceiver;
use ordo_core::WallTime;
use ordo_server::http::{AcceptedHttpConnection, HttpShutdown, OPENMETRICS};
use ordo_storage::log::Log;
use ordo_storage::{LogId, StateStore};
use ordo_wire::limits::METRICS_CACHED_FOR;
use ordo_wire::tolerance;
use ordo_wire::v1::ClusterProblemKind as Kind;
use prometheus_client::metrics::counter::Counter;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout};

/// Minimum interval between scans of all interfaces for metrics. A scan takes some milliseconds of the machine thread,
/// in short slices.
const SURVEY_EVERY: Duration = Duration::from_secs(2);
/// Timeout for a scan of all interfaces. If the machine thread is too busy, `/metrics` is served with the previous
/// figures.
const SURVEYED_WITHIN: Duration = Duration::from_secs(1);

/// State shared by the HTTP handlers.
struct HttpEndpoints {
    context: Arc<Context>,
    readiness: Readiness,
    log: Log,
    cached: Mutex<MetricsCache>,
    /// Allows only one metrics page to be rendered at a time, even if the requests that started earlier renderings were
    /// canceled.
    writer: Arc<Semaphore>,
}

/// Results that the next request for `/metrics` may reuse.
#[derive(Default)]
struct MetricsCache {
    /// When the last metrics page was rendered, and the page.
    page: Option<(Instant, Bytes)>,
    /// When all interfaces were last scanned for metrics.
    surveyed_at: Option<Instant>,
    /// The background task that updates the gauges of status problems.
    problems: Option<tokio::task::JoinHandle<()>>,
}

impl HttpEndpoints {
    async fn metrics(&self) -> Bytes {
        let mut cached = self.cached.lock().await;
        if let Some((at, text)) = &cached.page
            && at.elapsed() < METRICS_CACHED_FOR
        {
            return text.clone();
        }
        let mut survey = None;
        if cached
            .surveyed_at
            .is_none_or(|at| at.elapsed() >= SURVEY_EVERY)
        {
            // If a busy leader does not finish the scan of its interfaces in time, the gauges stay unchanged. Problems
            // are collected in a separate task, so a late result still appears in a later scrape.
            let context = Arc::clone(&self.context);
            let is_running = cached
                .problems
                .as_ref()
                .is_some_and(|task| !task.is_finished());
            if !is_running {
                cached.problems = Some(tokio::spawn(async move {
                    let survey = context.survey().await;
                    let counts = survey.as_ref().map(|survey| survey.counts());
                    let metrics = &context.metrics.problems;
                    metrics.show(&counts.unwrap_or_default());
                    metrics.show_key_holds(survey.map(|survey| survey.key_holds()));
                }));
            }
            let problems = OptionFuture::from(cached.problems.as_mut());
            let made = tokio::join!(
                biased;
                timeout(SURVEYED_WITHIN, MetricsSurvey::make(&self.context)),
                timeout(SURVEYED_WITHIN, problems),
            );
            survey = made.0.ok();
            cached.surveyed_at = Some(Instant::now());
        }
        self.update_raft_gauges();
        self.update_liveness_gauges();
        let divergence = &self.context.peers.divergence;
        self.context.metrics.divergence.show(divergence);
        let has_conflict = !self.context.peers.histories.problems().is_empty();
        self.context
            .metrics
            .divergence
            .history_conflict
            .set(has_conflict.into());
        let expiring = self.context.gate.expiring_tokens().len();
        self.context
            .metrics
            .access
            .tokens_expiring
            .set(expiring as i64);
        let checks = &self.context.peers.checks;
        let leader = self.context.cluster.live_leader();
        let leading_term = self.context.cluster.leading_term();
        self.context
            .metrics
            .checks
            .show(checks, leader, leading_term);
        let auto_raise = self.context.peers.levels.cluster.auto_raise();
        let held_back = &self.context.metrics.checks.feature_level_held_back;
        held_back.set(matches!(auto_raise, AutoRaise::HeldBack(_)).into());
        self.context.security.update_metrics((self.context.wall)());
        // With many interfaces, rendering takes some milliseconds. Do it on another thread, so that no stream is
        // delayed.
        let context = Arc::clone(&self.context);
        let log = self.log.clone();
        let write = move |store: &StateStore| {
            if let Some(survey) = survey {
                let (now, times) = context.proposer.wall_times();
                let age_ms = |at| now.0.saturating_sub(times.translate(WallTime(at)));
                context.metrics.interfaces.show(survey.as_ref(), age_ms);
            }
            update_storage_gauges(&context.metrics.storage, store, &log);
            Bytes::from(context.metrics.text())
        };
        let text = self.context.read_store_as(&self.writer, write).await;
        let text = text.unwrap_or_default();
        cached.page = Some((Instant::now(), text.clone()));
        text
    }

    fn update_liveness_gauges(&self) {
        let context = &self.context;
        let gauges = &self.context.metrics.liveness;
        let liveness = &context.peers.liveness;
        let writes = self.log.write_latency();
        gauges
            .commit_wait_seconds
            .set(liveness.commit_wait().as_secs_f64());
        gauges.sync_wait_seconds.set(writes.current.as_secs_f64());
        let problems = liveness.problems();
        let has = |kind| i64::from(problems.iter().any(|problem| problem.kind() == kind));
        gauges.storage_damaged.set(has(Kind::StorageDamaged));
        gauges.elections_at_risk.set(has(Kind::ElectionsAtRisk));
        let status = context.cluster.describe(true, None);
        let voters = if status.leader_confirmed {
            tolerance::assess(&status, &tolerance::NodeStatusResults::new(), None, None)
        } else {
            tolerance::QuorumAssessment::default()
        };
        gauges
            .tolerated_failures
            .set(gauge_of(voters.tolerated() as u64));
        gauges
            .tolerated_failures_expected
            .set(gauge_of(voters.expected as u64));
    }

    /// Updates the Raft gauges.
    fn update_raft_gauges(&self) {
        let leads = self.context.proposer.leadership().borrow().run().is_some();
        let is_apart = self.context.resources.is_out_of_touch(&self.context.raft);
        let raft = self.context.raft.metrics();
        let raft = raft.borrow_watched();
        let gauges = &self.context.metrics.raft;
        let index = |id: &Option<LogId>| gauge_of(id.map_or(0, |id| id.index));
        gauges.term.set(gauge_of(raft.current_term));
        // openraft keeps reporting a leader that has lost its quorum. Show no leader in that case.
        let is_known = |leader: &u64| !is_apart && (*leader != raft.id || leads);
        let leader = raft.current_leader.filter(is_known);
        gauges.leader.set(gauge_of(leader.unwrap_or(0)));
        gauges.is_leader.set(i64::from(leads));
        gauges
            .last_log_index
            .set(gauge_of(raft.last_log_index.unwrap_or(0)));
        gauges.committed_index.set(index(&raft.local_committed));
        gauges.applied_index.set(index(&raft.last_applied));
        gauges.snapshot_index.set(index(&raft.snapshot));
    }
}

/// Updates the storage gauges and counters. May block while RocksDB is installing a new table file.
fn update_storage_gauges(gauges: &StorageMetrics, store: &StateStore, log: &Log) {
    let stats = store.stats();
    gauges.log_bytes.set(gauge_of(log.bytes_on_disk()));
    gauges
        .log_memory_bytes
        .set(gauge_of(log.bytes_in_memory() as u64));
    let count = |counter: &Counter, total: u64| {
        counter.inc_by(total.saturating_sub(counter.get()));
    };
    count(&gauges.log_syncs, log.syncs());
    count(&gauges.log_written_bytes, log.written_bytes());
    count(&gauges.state_written_bytes, stats.written_bytes);
    count(&gauges.state_compaction_bytes, stats.compaction_bytes);
    gauges.state_bytes.set(gauge_of(stats.table_bytes));
    gauges
        .state_memory_bytes
        .set(gauge_of(stats.buffered_bytes));
    gauges.cache_bytes.set(gauge_of(stats.cache_bytes));
    gauges.flushed_index.set(gauge_of(stats.flushed_index));
}

/// Routes `/metrics`, `/healthz` (the process is running) and `/readyz` (the node is part of a working cluster).
pub(super) fn router(readiness: Readiness, log: Log) -> Router {
    let pages = HttpEndpoints {
        context: Arc::clone(&readiness.context),
        readiness,
        log,
        cached: Mutex::default(),
        writer: Arc::new(Semaphore::new(1)),
    };
    Router::new()
        .route("/metrics", get(show_metrics))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(show_ready))
        .with_state(Arc::new(pages))
}

async fn show_metrics(State(pages): State<Arc<HttpEndpoints>>) -> impl IntoResponse {
    // A client may have pipelined hundreds of requests, so let other tasks run between two of them.
    tokio::task::yield_now().await;
    ([(CONTENT_TYPE, OPENMETRICS)], pages.metrics().await)
}

/// Serves `/readyz`. With `?voter`, the node must also be a voter.
async fn show_ready(
    State(pages): State<Arc<HttpEndpoints>>,
    RawQuery(query): RawQuery,
) -> impl IntoResponse {
    let mut ready = pages.readiness.ready();
    if query.is_some_and(|query| query.split(['&', '=']).any(|name| name == "voter")) {
        ready = ready.and_then(|()| pages.context.check_voter());
    }
    match ready {
        Ok(()) => {
            let problems = pages.context.resources.problems().into_iter();
            let mut problems: Vec<String> = problems.map(|problem| problem.text).collect();
            problems.extend(quarantined(&pages.context.metrics));
            let lines: String = problems.iter().map(|line| format!("{line}\n")).collect();
            (StatusCode::OK, format!("ok\n{lines}"))
        }
        Err(missing) => (StatusCode::SERVICE_UNAVAILABLE, format!("{missing}\n")),
    }
}

/// Returns a line for `/readyz` with the number of quarantined interfaces, if there are any. The node still counts as
/// ready, because the other interfaces keep working.
fn quarantined(metrics: &Metrics) -> Option<String> {
    let quarantined = metrics.quarantined_interfaces.get();
    let line = || format!("quarantined interfaces: {quarantined}, see `ordo interface list`");
    (quarantined > 0).then(line)
}

/// Serves `router` on `incoming` until `closing` resolves, then finishes the requests in flight.
pub(super) async fn serve<S>(incoming: S, router: Router, closing: impl Future<Output = ()>)
where
    S: Stream<Item = io::Result<LimitedConnection>> + Unpin,
{
    let incoming = incoming.map_ok(|connection| {
        let activity = Arc::clone(&connection.remote().activity);
        AcceptedHttpConnection::new(connection, move || {
            // Only reset the connection's idle timer. No request takes long enough to need tracking until its end.
            activity.begin();
            activity.end();
        })
    });
    ordo_server::http::serve(incoming, router, closing, HttpShutdown::Graceful).await;
}
