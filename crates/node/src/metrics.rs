//! Prometheus metrics. Label cardinality is bounded: label values come from fixed lists of names in the protocol,
//! except for `interface`, which has a separate limit.

mod access;
mod backup;
mod checks;
mod connections;
mod divergence;
mod interfaces;
mod liveness;
mod problems;
mod timings;

pub(crate) use access::AccessMetrics;
pub(crate) use backup::BackupMetrics;
pub(crate) use checks::CheckMetrics;
pub(crate) use connections::ConnectionMetrics;
pub(crate) use divergence::DivergenceMetrics;
pub use interfaces::InterfaceMetrics;
pub(crate) use interfaces::MetricsSurvey;
pub(crate) use liveness::LivenessMetrics;
pub(crate) use problems::{KeyHoldCounts, ProblemCount, ProblemMetrics};
pub(crate) use timings::TimingMetrics;

use ordo_storage::{MachineStep, StepWatch};
use ordo_wire::v1::Reason;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// A label set with one name and value, both from a fixed list.
pub type Label = [(&'static str, &'static str); 1];

ordo_server::metrics! {
    /// All metrics. Counters count this node's own work, so across a leader change they must be summed over nodes.
    #[derive(Debug)]
    pub struct Metrics {
        #[metric("ingested", "Number of messages that this node accepted from producers as the leader")]
        pub ingested: Counter,
        #[metric("ingested_bytes", "Payload bytes of the messages that this node accepted from producers as the leader")]
        pub ingested_bytes: Counter,
        /// Incremented by [`Metrics::count_refusal`].
        #[metric("refusals", "Number of refused messages, worker reports and consumer answers, by reason code")]
        pub refusals: Family<Label, Counter>,
        #[metric("assigned", "Number of assignments sent to workers")]
        pub assigned: Counter,
        #[metric("assignments_outstanding", "Number of messages currently assigned to workers")]
        pub assignments_outstanding: Gauge,
        #[metric("reports",
            "Number of worker reports applied, by outcome (complete, retry, reject, filter, defer or unavailable)")]
        pub reports: Family<Label, Counter>,
        #[metric("losses",
            "Number of assignments lost because the worker disconnected, its lease expired or it exceeded work_ms_max")]
        pub losses: Counter,
        #[metric("sent", "Number of deliveries sent to consumers, including skip markers and repeats")]
        pub sent: Counter,
        #[metric("delivered", "Number of messages that consumers acknowledged")]
        pub delivered: Counter,
        #[metric("skipped", "Number of skip markers that consumers acknowledged")]
        pub skipped: Counter,
        #[metric("answers",
            "Number of consumer answers recorded, by answer (ack, retry, reject, held, unavailable or unavailable_sent). The answer held begins a consumer hold")]
        pub answers: Family<Label, Counter>,
        #[metric("operator_actions", "Number of messages and keys that operators acted on, by action")]
        pub operator_actions: Family<Label, Counter>,
        #[metric("quarantined_interfaces",
            "Number of interfaces that are quarantined because an invariant is violated and that need an operator")]
        pub quarantined_interfaces: Gauge,
        #[metric("incarnation", "Incarnation of this node's state: 1 until the first restore, and higher after each one")]
        pub incarnation: Gauge,
        #[metric("superseded", "1 if this node refuses clients because its cluster is marked as superseded, otherwise 0")]
        pub superseded: Gauge,
        #[metric("held_interfaces",
            "Number of interfaces with a restore hold on ingest or delivery, until `ordo interface release`")]
        pub held_interfaces: Gauge,
        /// Gauges for the blocked interfaces and those with the oldest messages. Updated on each scrape.
        pub interfaces: InterfaceMetrics,
        pub(crate) problems: ProblemMetrics,
        pub(crate) timings: TimingMetrics,
        #[metric("streams", "Number of open client streams, by service (ingest, work, delivery, watch or backup)")]
        pub streams: Family<Label, Gauge>,
        #[metric("proposals", "Number of log entries that this node proposed")]
        pub proposals: Counter,
        #[metric("commands", "Number of commands in the log entries that this node proposed")]
        pub commands: Counter,
        #[metric("proposals_in_flight", "Number of log entries that are proposed and not yet applied")]
        pub proposals_in_flight: Gauge,
        #[metric("proposal_bytes", "Bytes that are proposed or waiting to be proposed, and not yet applied")]
        pub proposal_bytes: Gauge,
        #[metric("proposal_seconds", "Time from proposing a log entry to applying it, in seconds")]
        #[default(Histogram::new(exponential_buckets(0.000_25, 2.0, 16)))]
        pub proposal_seconds: Histogram,
        #[metric("machine_step_seconds", "Duration of each step of the state machine thread, in seconds, by step")]
        #[default(Family::new_with_constructor(step_histogram))]
        pub machine_step_seconds: Family<Label, Histogram, fn() -> Histogram>,
        #[metric("body_read_seconds", "Time spent reading payloads from disk for a stream, in seconds")]
        #[default(step_histogram())]
        pub body_read_seconds: Histogram,
        /// Gauges of the Raft state.
        pub raft: RaftMetrics,
        pub(crate) divergence: DivergenceMetrics,
        pub(crate) checks: CheckMetrics,
        pub(crate) liveness: LivenessMetrics,
        /// Disk and memory used by storage.
        pub storage: StorageMetrics,
        pub(crate) backup: BackupMetrics,
        pub(crate) connections: ConnectionMetrics,
        pub(crate) access: AccessMetrics,
    }
}

ordo_server::metrics! {
    /// Gauges of the Raft state, updated on each scrape.
    #[derive(Debug)]
    pub struct RaftMetrics {
        #[metric("raft_term", "Current Raft term of this node")]
        pub term: Gauge,
        #[metric("raft_leader", "Node id of the leader, or 0 if no leader is known")]
        pub leader: Gauge,
        #[metric("raft_is_leader", "1 if this node is the leader, otherwise 0")]
        pub is_leader: Gauge,
        #[metric("raft_last_log_index", "Index of the last entry in this node's log")]
        pub last_log_index: Gauge,
        #[metric("raft_committed_index", "Index of the last log entry that this node knows to be committed")]
        pub committed_index: Gauge,
        #[metric("raft_applied_index", "Index of the last log entry that this node has applied")]
        pub applied_index: Gauge,
        #[metric("raft_snapshot_index", "Index of the last log entry in this node's latest snapshot")]
        pub snapshot_index: Gauge,
        /// Updated by apply instead of on each scrape.
        #[metric("feature_level", "Feature level of the cluster, as this node has applied it")]
        pub feature_level: Gauge,
    }
}

ordo_server::metrics! {
    /// Disk and memory used by storage, updated on each scrape.
    #[derive(Debug)]
    pub struct StorageMetrics {
        #[metric("log_bytes", "Size of the log's files on disk, in bytes")]
        pub log_bytes: Gauge,
        #[metric("log_memory_bytes", "Size of the log's tail that is kept in memory, in bytes")]
        pub log_memory_bytes: Gauge,
        #[metric("log_syncs", "Number of log writes synced to disk")]
        pub log_syncs: Counter,
        #[metric("log_written_bytes", "Bytes written to the log")]
        pub log_written_bytes: Counter,
        #[metric("state_written_bytes", "Bytes written to the state's tables, excluding compaction")]
        pub state_written_bytes: Counter,
        #[metric("state_compaction_bytes", "Bytes written by compaction of the state's tables")]
        pub state_compaction_bytes: Counter,
        #[metric("state_bytes", "Size of the state's tables on disk, in bytes")]
        pub state_bytes: Gauge,
        #[metric("state_memory_bytes", "Size of the state that is in memory and not yet flushed to disk, in bytes")]
        pub state_memory_bytes: Gauge,
        #[metric("cache_bytes", "Size of the in-memory cache of recent payloads, in bytes")]
        pub cache_bytes: Gauge,
        #[metric("flushed_index",
            "Index of the last log entry whose state is flushed to disk; later entries are replayed after a restart")]
        pub flushed_index: Gauge,
        /// This and the other `disk_*` gauges are updated whenever the disk is measured, instead of on each scrape.
        #[metric("disk_live_bytes", "Estimated size of the live data in the state's tables, in bytes")]
        pub disk_live_bytes: Gauge,
        #[metric("disk_reclaimable_bytes", "Estimated disk space that a compaction and a new snapshot would free, in bytes")]
        pub disk_reclaimable_bytes: Gauge,
        #[metric("disk_free_bytes", "Free space on the disk of the data directory, in bytes")]
        pub disk_free_bytes: Gauge,
        #[metric("disk_free_bytes_min",
            "Free disk space below which this node lacks capacity for ingest (limits.disk_free_bytes plus a reserve), in bytes")]
        pub disk_free_bytes_min: Gauge,
        #[metric("disk_reclaims", "Number of compactions run to reclaim disk space")]
        pub disk_reclaims: Counter,
        #[metric("disk_reclaim_seconds",
            "Time spent on reclaiming disk space automatically, including estimates, in seconds")]
        pub disk_reclaim_seconds: Counter<f64, AtomicU64>,
    }
}

fn step_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.000_1, 4.0, 10))
}

impl Metrics {
    /// Creates the series of all labeled counters at zero, because Prometheus's `rate()` misses the increment with
    /// which a series first appears.
    fn start_at_zero(&self) {
        for reason in (1..=u8::MAX).filter_map(|number| Reason::try_from(i32::from(number)).ok()) {
            self.refusals.get_or_create_owned(&label_of(reason));
        }
        for outcome in [
            "complete",
            "retry",
            "reject",
            "filter",
            "defer",
            "unavailable",
        ] {
            self.reports.get_or_create_owned(&[("outcome", outcome)]);
        }
        for answer in [
            "ack",
            "retry",
            "reject",
            "held",
            "unavailable",
            "unavailable_sent",
        ] {
            self.answers.get_or_create_owned(&[("answer", answer)]);
        }
        self.access.start_at_zero();
        self.connections.start_at_zero();
    }

    fn registry(&self) -> Registry {
        let mut registry = Registry::with_prefix("ordo");
        self.register(&mut registry);
        registry.register(
            "feature_level_max",
            "Highest feature level that this node supports",
            ConstGauge::new(i64::from(crate::level::SUPPORTED)),
        );
        self.interfaces.register(&mut registry);
        self.problems.register(&mut registry);
        self.timings.register(&mut registry);
        self.raft.register(&mut registry);
        self.divergence.register(&mut registry);
        self.checks.register(&mut registry);
        self.liveness.register(&mut registry);
        self.storage.register(&mut registry);
        self.backup.register(&mut registry);
        self.connections.register(&mut registry);
        self.access.register(&mut registry);
        registry
    }

    /// Counts one refused message, report or answer under its `reason`.
    pub fn count_refusal(&self, reason: Reason) {
        self.refusals.get_or_create(&label_of(reason)).inc();
    }

    /// Returns an observer that records the duration of each step of the machine thread.
    #[must_use]
    pub fn steps(&self) -> StepWatch {
        let steps = [
            MachineStep::Apply,
            MachineStep::Write,
            MachineStep::Save,
            MachineStep::Install,
            MachineStep::Event,
            MachineStep::Query,
            MachineStep::Idle,
        ];
        let seconds = steps.map(|step| {
            let label = [("step", step.name())];
            (step, self.machine_step_seconds.get_or_create_owned(&label))
        });
        StepWatch(Arc::new(move |taken, took| {
            if let Some((_, seconds)) = seconds.iter().find(|(step, _)| *step == taken) {
                seconds.observe(took.as_secs_f64());
            }
        }))
    }

    /// Counts applied worker reports with the given `outcome`.
    pub fn count_reports(&self, outcome: &'static str, reports: u64) {
        let counter = self.reports.get_or_create(&[("outcome", outcome)]);
        counter.inc_by(reports);
    }

    /// Counts consumer answers of the kind `answer`.
    pub fn count_answers(&self, answer: &'static str, answers: u64) {
        let counter = self.answers.get_or_create(&[("answer", answer)]);
        counter.inc_by(answers);
    }

    /// Counts the messages that an operator changed with `action`.
    pub fn count_operator_action(&self, action: &'static str, messages: usize) {
        let counter = self.operator_actions.get_or_create(&[("action", action)]);
        counter.inc_by(messages as u64);
    }

    /// Counts a stream of `service` as open until the returned value is dropped.
    #[must_use]
    pub fn stream(&self, service: &'static str) -> OpenStream {
        OpenStream::new(self.streams.get_or_create_owned(&[("service", service)]))
    }

    /// Renders all metrics in the OpenMetrics text format.
    #[must_use]
    pub fn text(&self) -> String {
        self.start_at_zero();
        let mut text = String::new();
        encode(&mut text, &self.registry()).expect("a String takes everything");
        text
    }
}

/// Returns the `reason` label for a refusal: the reason's protobuf name without the prefix `REASON_`.
fn label_of(reason: Reason) -> Label {
    let name = reason.as_str_name().strip_prefix("REASON_");
    [("reason", name.unwrap_or("UNSPECIFIED"))]
}

/// Counts a stream or a connection as open until dropped.
#[derive(Debug)]
pub struct OpenStream(Gauge);

impl OpenStream {
    pub(crate) fn new(gauge: Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Converts `number` to a gauge's `i64`, saturating at the maximum.
#[must_use]
pub fn gauge_of(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::Metrics;
    use ordo_storage::MachineStep;
    use ordo_wire::v1::Reason;
    use std::time::Duration;

    #[test]
    fn counters_have_their_names_and_labels() {
        let metrics = Metrics::default();
        metrics.ingested.inc_by(3);
        metrics.count_refusal(Reason::WindowFull);
        metrics.count_reports("retry", 1);
        let stream = metrics.stream("work");
        metrics.raft.term.set(7);
        (metrics.steps().0)(MachineStep::Apply, Duration::from_millis(300));
        let text = metrics.text();
        for line in [
            "ordo_ingested_total 3",
            "ordo_refusals_total{reason=\"WINDOW_FULL\"} 1",
            "ordo_refusals_total{reason=\"NODE_FULL\"} 0",
            "ordo_access_denied_total{reason=\"PERMISSION_DENIED\"} 0",
            "ordo_reports_total{outcome=\"retry\"} 1",
            "ordo_streams{service=\"work\"} 1",
            "ordo_raft_term 7",
            "ordo_machine_step_seconds_count{step=\"apply\"} 1",
            "ordo_machine_step_seconds_count{step=\"install\"} 0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
        drop(stream);
        assert!(metrics.text().contains("ordo_streams{service=\"work\"} 0"));
    }
}
