//! Metrics of commit and disk progress, of the number of failures that the cluster tolerates, and of the scrub that
//! verifies stored files.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use std::sync::atomic::AtomicU64;

ordo_server::metrics! {
    /// Metrics that show whether the node and the cluster make progress. The gauges are updated on each scrape.
    #[derive(Debug)]
    pub(crate) struct LivenessMetrics {
        #[metric("raft_commit_wait_seconds",
            "On the leader, time since the last commit while log entries wait for one, in seconds; otherwise 0")]
        pub(crate) commit_wait_seconds: Gauge<f64, AtomicU64>,
        #[metric("log_sync_seconds",
            "Time for one write to the log with its sync, in seconds. An idle node makes one each second")]
        #[default(Histogram::new(exponential_buckets(0.000_25, 2.0, 16)))]
        pub(crate) sync_seconds: Histogram,
        #[metric("log_sync_wait_seconds",
            "Time for which the current write to the log has not completed, in seconds; 0 without one")]
        pub(crate) sync_wait_seconds: Gauge<f64, AtomicU64>,
        #[metric("raft_step_downs", "Number of times that this node gave up leadership because of its disk or its links")]
        pub(crate) step_downs: Counter,
        #[metric("raft_elections_at_risk",
            "1 if this voter's disk syncs or network round trips take at least 80% of the longest time that elections \
             support, otherwise 0")]
        pub(crate) elections_at_risk: Gauge,
        #[metric("tolerated_failures",
            "On the leader, number of further voters that may fail without stopping the cluster; otherwise 0")]
        pub(crate) tolerated_failures: Gauge,
        #[metric("tolerated_failures_expected",
            "On the leader, number of failures that the cluster is set up to tolerate; otherwise 0")]
        pub(crate) tolerated_failures_expected: Gauge,
        #[metric("storage_damaged", "1 if the last scrub found a damaged file on this node, otherwise 0")]
        pub(crate) storage_damaged: Gauge,
        #[metric("storage_scrubs", "Number of completed passes over this node's log and snapshot")]
        pub(crate) scrubs: Counter,
    }
}
