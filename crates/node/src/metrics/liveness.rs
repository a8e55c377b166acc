//! Metrics of progress, of the failures that the cluster tolerates, and of the scrub.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

/// The gauges are updated when the metrics are read.
#[derive(Debug)]
pub(crate) struct LivenessMetrics {
    pub(crate) commit_wait_seconds: Gauge<f64, AtomicU64>,
    pub(crate) sync_seconds: Histogram,
    pub(crate) sync_wait_seconds: Gauge<f64, AtomicU64>,
    pub(crate) step_downs: Counter,
    pub(crate) elections_at_risk: Gauge,
    pub(crate) tolerated_failures: Gauge,
    pub(crate) tolerated_failures_expected: Gauge,
    pub(crate) storage_damaged: Gauge,
    pub(crate) scrubs: Counter,
}

impl Default for LivenessMetrics {
    fn default() -> Self {
        Self {
            commit_wait_seconds: Gauge::default(),
            sync_seconds: Histogram::new(exponential_buckets(0.000_25, 2.0, 16)),
            sync_wait_seconds: Gauge::default(),
            step_downs: Counter::default(),
            elections_at_risk: Gauge::default(),
            tolerated_failures: Gauge::default(),
            tolerated_failures_expected: Gauge::default(),
            storage_damaged: Gauge::default(),
            scrubs: Counter::default(),
        }
    }
}

impl LivenessMetrics {
    pub(super) fn register(&self, r: &mut Registry) {
        r.register(
            "raft_commit_wait_seconds",
            "On the leader, time since the last commit while log entries wait for one, in seconds; otherwise 0",
            self.commit_wait_seconds.clone(),
        );
        r.register(
            "raft_step_downs",
            "Number of times that this node gave up leadership because of its disk or its links",
            self.step_downs.clone(),
        );
        r.register(
            "raft_elections_at_risk",
            "1 if this voter's syncs or round trips are near the limit up to which elections are supported, otherwise 0",
            self.elections_at_risk.clone(),
        );
        r.register(
            "log_sync_seconds",
            "Time for one write to the log with its sync, in seconds. An idle node makes one each second",
            self.sync_seconds.clone(),
        );
        r.register(
            "log_sync_wait_seconds",
            "Time for which the current write to the log has not completed, in seconds; 0 without one",
            self.sync_wait_seconds.clone(),
        );
        r.register(
            "tolerated_failures",
            "On the leader, number of further voters that may fail without stopping the cluster; otherwise 0",
            self.tolerated_failures.clone(),
        );
        r.register(
            "tolerated_failures_expected",
            "On the leader, number of failures that the cluster is set up to tolerate; otherwise 0",
            self.tolerated_failures_expected.clone(),
        );
        r.register(
            "storage_damaged",
            "1 if the last scrub found a damaged file on this node, otherwise 0",
            self.storage_damaged.clone(),
        );
        r.register(
            "storage_scrubs",
            "Number of completed passes over this node's log and snapshot",
            self.scrubs.clone(),
        );
    }
}
