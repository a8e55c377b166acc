//! Metrics for Prometheus. No label has more values than the protocol has names, but for `interface`, which has a bound of
//! its own.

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
pub(crate) use interfaces::Survey;
pub(crate) use liveness::LivenessMetrics;
pub(crate) use problems::{ProblemCount, ProblemMetrics};
pub(crate) use timings::TimingMetrics;

use ordo_storage::{Step, StepWatch};
use ordo_wire::v1::Reason;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// One label and its value, both from a fixed list.
pub type Label = [(&'static str, &'static str); 1];

/// All metrics. Counters count this node's own work, so across a leader change they must be summed over nodes.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// Messages accepted.
    pub ingested: Counter,
    /// Their payloads' bytes.
    pub ingested_bytes: Counter,
    /// Refusals, by `reason`; see [`Metrics::refused`].
    pub refusals: Family<Label, Counter>,
    /// Messages handed to workers.
    pub assigned: Counter,
    /// Messages that workers hold now.
    pub assignments_outstanding: Gauge,
    /// Reports that were applied, by `outcome`.
    pub reports: Family<Label, Counter>,
    /// Workers lost with a message in hand.
    pub losses: Counter,
    /// Messages sent to consumers.
    pub sent: Counter,
    /// Messages acknowledged by consumers.
    pub delivered: Counter,
    /// Skip markers acknowledged by consumers.
    pub skipped: Counter,
    /// Answers of consumers, by `answer`.
    pub answers: Family<Label, Counter>,
    /// Messages that operators changed, and keys that they decided about, by `action`.
    pub operator_actions: Family<Label, Counter>,
    /// Interfaces that are quarantined.
    pub quarantined_interfaces: Gauge,
    /// The incarnation of this node's state.
    pub incarnation: Gauge,
    /// Interfaces whose ingest or delivery is held since a restore.
    pub held_interfaces: Gauge,
    /// Interfaces with the oldest messages, and those that are blocked; updated when the metrics are read.
    pub interfaces: InterfaceMetrics,
    pub(crate) problems: ProblemMetrics,
    pub(crate) timings: TimingMetrics,
    /// Streams open now, by `service`.
    pub streams: Family<Label, Gauge>,
    /// Entries proposed.
    pub proposals: Counter,
    /// Commands in those entries.
    pub commands: Counter,
    /// Entries proposed and not applied yet.
    pub proposals_in_flight: Gauge,
    /// Bytes proposed or waiting to be, and not applied yet.
    pub proposal_bytes: Gauge,
    /// Time from proposing an entry to having applied it.
    pub proposal_seconds: Histogram,
    /// Time that the machine thread spends, by `step`: it does nothing else meanwhile.
    pub machine_step_seconds: Family<Label, Histogram, fn() -> Histogram>,
    /// Time to read bodies for a stream that are no longer in memory.
    pub body_read_seconds: Histogram,
    /// State of consensus.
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

/// State of consensus; updated when the metrics are read.
#[derive(Debug, Default)]
pub struct RaftMetrics {
    /// The term.
    pub term: Gauge,
    /// The leader's node id; 0 when unknown.
    pub leader: Gauge,
    /// 1 where this node leads.
    pub is_leader: Gauge,
    /// The log's last index.
    pub last_log_index: Gauge,
    /// The last index known to be committed.
    pub committed_index: Gauge,
    /// The last index applied.
    pub applied_index: Gauge,
    /// The last index in a snapshot.
    pub snapshot_index: Gauge,
    /// The feature level of this node's state; updated by apply.
    pub feature_level: Gauge,
}

/// Disk and memory used by storage; updated when the metrics are read.
#[derive(Debug, Default)]
pub struct StorageMetrics {
    /// The log's files.
    pub log_bytes: Gauge,
    /// The log's tail in memory.
    pub log_memory_bytes: Gauge,
    /// Writes of the log that were synced.
    pub log_syncs: Counter,
    /// Bytes that these wrote.
    pub log_written_bytes: Counter,
    /// Bytes written to the state's tables, without what their merging writes again.
    pub state_written_bytes: Counter,
    /// Bytes that their merging has written.
    pub state_compaction_bytes: Counter,
    /// The state's tables.
    pub state_bytes: Gauge,
    /// State that waits in memory to be flushed.
    pub state_memory_bytes: Gauge,
    /// Recent payloads in memory.
    pub cache_bytes: Gauge,
    /// The last index that survives a crash.
    pub flushed_index: Gauge,
    /// Disk space that the state needs; like the next three it is updated with each measurement of the disk.
    pub disk_live_bytes: Gauge,
    /// Disk space that a compaction would free.
    pub disk_reclaimable_bytes: Gauge,
    /// Free disk space.
    pub disk_free_bytes: Gauge,
    /// Free disk space below which ingest is refused.
    pub disk_free_bytes_min: Gauge,
    /// Compactions that were run to reclaim disk space.
    pub disk_reclaims: Counter,
    /// Time spent on automatic reclaiming.
    pub disk_reclaim_seconds: Counter<f64, AtomicU64>,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut metrics = Self {
            registry: Registry::default(),
            ingested: Counter::default(),
            ingested_bytes: Counter::default(),
            refusals: Family::default(),
            assigned: Counter::default(),
            assignments_outstanding: Gauge::default(),
            reports: Family::default(),
            losses: Counter::default(),
            sent: Counter::default(),
            delivered: Counter::default(),
            skipped: Counter::default(),
            answers: Family::default(),
            operator_actions: Family::default(),
            quarantined_interfaces: Gauge::default(),
            incarnation: Gauge::default(),
            held_interfaces: Gauge::default(),
            interfaces: InterfaceMetrics::default(),
            problems: ProblemMetrics::default(),
            timings: TimingMetrics::default(),
            streams: Family::default(),
            proposals: Counter::default(),
            commands: Counter::default(),
            proposals_in_flight: Gauge::default(),
            proposal_bytes: Gauge::default(),
            proposal_seconds: Histogram::new(exponential_buckets(0.000_25, 2.0, 16)),
            machine_step_seconds: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.000_1, 4.0, 10))
            }),
            body_read_seconds: Histogram::new(exponential_buckets(0.000_1, 4.0, 10)),
            raft: RaftMetrics::default(),
            divergence: DivergenceMetrics::default(),
            checks: CheckMetrics::default(),
            liveness: LivenessMetrics::default(),
            storage: StorageMetrics::default(),
            backup: BackupMetrics::default(),
            connections: ConnectionMetrics::default(),
            access: AccessMetrics::default(),
        };
        metrics.register();
        metrics.start_at_zero();
        metrics
    }
}

impl Metrics {
    /// Creates the series of the counters that have labels. `rate()` misses the event with which a series first appears.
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

    /// Registers all metrics, in the order in which they are shown.
    fn register(&mut self) {
        let mut registry = Registry::with_prefix("ordo");
        self.register_messages(&mut registry);
        self.interfaces.register(&mut registry);
        self.problems.register(&mut registry);
        self.timings.register(&mut registry);
        self.register_proposals(&mut registry);
        self.raft.register(&mut registry);
        self.divergence.register(&mut registry);
        self.checks.register(&mut registry);
        self.liveness.register(&mut registry);
        self.storage.register(&mut registry);
        self.backup.register(&mut registry);
        self.connections.register(&mut registry);
        self.access.register(&mut registry);
        self.registry = registry;
    }

    fn register_messages(&self, r: &mut Registry) {
        r.register(
            "ingested",
            "Number of messages that this node accepted from producers as the leader",
            self.ingested.clone(),
        );
        r.register(
            "ingested_bytes",
            "Payload bytes of the messages that this node accepted from producers as the leader",
            self.ingested_bytes.clone(),
        );
        r.register(
            "refusals",
            "Number of refused messages, worker reports and consumer answers, by reason code",
            self.refusals.clone(),
        );
        r.register(
            "assigned",
            "Number of assignments sent to workers",
            self.assigned.clone(),
        );
        r.register(
            "assignments_outstanding",
            "Number of messages currently assigned to workers",
            self.assignments_outstanding.clone(),
        );
        r.register(
            "reports",
            "Number of worker reports applied, by outcome (complete, retry, reject, filter, defer or unavailable)",
            self.reports.clone(),
        );
        r.register(
            "losses",
            "Number of assignments lost because the worker disconnected, its lease expired or it exceeded work_ms_max",
            self.losses.clone(),
        );
        r.register(
            "sent",
            "Number of deliveries sent to consumers, including skip markers and repeats",
            self.sent.clone(),
        );
        r.register(
            "delivered",
            "Number of messages that consumers acknowledged",
            self.delivered.clone(),
        );
        r.register(
            "skipped",
            "Number of skip markers that consumers acknowledged",
            self.skipped.clone(),
        );
        r.register(
            "answers",
            "Number of consumer answers recorded, by answer (ack, retry, reject, held, unavailable or \
             unavailable_sent). The answer held begins a consumer hold",
            self.answers.clone(),
        );
        r.register(
            "operator_actions",
            "Number of messages and keys that operators acted on, by action",
            self.operator_actions.clone(),
        );
        r.register(
            "quarantined_interfaces",
            "Number of interfaces that are quarantined because an invariant is violated and that need an operator",
            self.quarantined_interfaces.clone(),
        );
        r.register(
            "incarnation",
            "Incarnation of this node's state: 1 until the first restore, and higher after each one",
            self.incarnation.clone(),
        );
        r.register(
            "held_interfaces",
            "Number of interfaces with a restore hold on ingest or delivery, until `ordo interface release`",
            self.held_interfaces.clone(),
        );
        r.register(
            "streams",
            "Number of open client streams, by service (ingest, work, delivery, watch or backup)",
            self.streams.clone(),
        );
    }

    fn register_proposals(&self, r: &mut Registry) {
        r.register(
            "proposals",
            "Number of log entries that this node proposed",
            self.proposals.clone(),
        );
        r.register(
            "commands",
            "Number of commands in the log entries that this node proposed",
            self.commands.clone(),
        );
        r.register(
            "proposals_in_flight",
            "Number of log entries that are proposed and not yet applied",
            self.proposals_in_flight.clone(),
        );
        r.register(
            "proposal_bytes",
            "Bytes that are proposed or waiting to be proposed, and not yet applied",
            self.proposal_bytes.clone(),
        );
        r.register(
            "proposal_seconds",
            "Time from proposing a log entry to applying it, in seconds",
            self.proposal_seconds.clone(),
        );
        r.register(
            "machine_step_seconds",
            "Duration of each step of the state machine thread, in seconds, by step",
            self.machine_step_seconds.clone(),
        );
        r.register(
            "body_read_seconds",
            "Time spent reading payloads from disk for a stream, in seconds",
            self.body_read_seconds.clone(),
        );
    }

    /// Counts one refusal.
    pub fn refused(&self, reason: Reason) {
        self.refusals.get_or_create(&label_of(reason)).inc();
    }

    /// Observer that records the machine thread's steps.
    #[must_use]
    pub fn steps(&self) -> StepWatch {
        let steps = [
            Step::Apply,
            Step::Write,
            Step::Save,
            Step::Install,
            Step::Event,
            Step::Query,
            Step::Idle,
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

    /// Counts applied reports.
    pub fn reported(&self, outcome: &'static str, reports: u64) {
        let counter = self.reports.get_or_create(&[("outcome", outcome)]);
        counter.inc_by(reports);
    }

    /// Counts answers of a consumer.
    pub fn answered(&self, answer: &'static str, answers: u64) {
        let counter = self.answers.get_or_create(&[("answer", answer)]);
        counter.inc_by(answers);
    }

    /// Counts messages that an operator changed.
    pub fn operated(&self, action: &'static str, messages: usize) {
        let counter = self.operator_actions.get_or_create(&[("action", action)]);
        counter.inc_by(messages as u64);
    }

    /// Counts a stream of `service` as open until the returned value is dropped.
    #[must_use]
    pub fn stream(&self, service: &'static str) -> OpenStream {
        OpenStream::new(self.streams.get_or_create_owned(&[("service", service)]))
    }

    /// All metrics, in OpenMetrics text format.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = String::new();
        encode(&mut text, &self.registry).expect("a String takes everything");
        text
    }
}

impl RaftMetrics {
    fn register(&self, r: &mut Registry) {
        r.register(
            "feature_level",
            "Feature level of the cluster, as this node has applied it",
            self.feature_level.clone(),
        );
        r.register(
            "feature_level_max",
            "Highest feature level that this node supports",
            ConstGauge::new(i64::from(crate::level::SUPPORTED)),
        );
        r.register(
            "raft_term",
            "Current Raft term of this node",
            self.term.clone(),
        );
        r.register(
            "raft_leader",
            "Node id of the leader, or 0 if no leader is known",
            self.leader.clone(),
        );
        r.register(
            "raft_is_leader",
            "1 if this node is the leader, otherwise 0",
            self.is_leader.clone(),
        );
        r.register(
            "raft_last_log_index",
            "Index of the last entry in this node's log",
            self.last_log_index.clone(),
        );
        r.register(
            "raft_committed_index",
            "Index of the last log entry that this node knows to be committed",
            self.committed_index.clone(),
        );
        r.register(
            "raft_applied_index",
            "Index of the last log entry that this node has applied",
            self.applied_index.clone(),
        );
        r.register(
            "raft_snapshot_index",
            "Index of the last log entry in this node's latest snapshot",
            self.snapshot_index.clone(),
        );
    }
}

impl StorageMetrics {
    fn register(&self, r: &mut Registry) {
        r.register(
            "disk_live_bytes",
            "Estimated size of the live data in the state's tables, in bytes",
            self.disk_live_bytes.clone(),
        );
        r.register(
            "disk_reclaimable_bytes",
            "Estimated disk space that a compaction and a new snapshot would free, in bytes",
            self.disk_reclaimable_bytes.clone(),
        );
        r.register(
            "disk_free_bytes",
            "Free space on the disk of the data directory, in bytes",
            self.disk_free_bytes.clone(),
        );
        r.register(
            "disk_free_bytes_min",
            "Free disk space below which this node lacks capacity for ingest (limits.disk_free_bytes plus a reserve), \
             in bytes",
            self.disk_free_bytes_min.clone(),
        );
        r.register(
            "disk_reclaims",
            "Number of compactions run to reclaim disk space",
            self.disk_reclaims.clone(),
        );
        r.register(
            "disk_reclaim_seconds",
            "Time spent on reclaiming disk space automatically, including estimates, in seconds",
            self.disk_reclaim_seconds.clone(),
        );
        r.register(
            "log_bytes",
            "Size of the log's files on disk, in bytes",
            self.log_bytes.clone(),
        );
        r.register(
            "log_memory_bytes",
            "Size of the log's tail that is kept in memory, in bytes",
            self.log_memory_bytes.clone(),
        );
        r.register(
            "log_syncs",
            "Number of log writes synced to disk",
            self.log_syncs.clone(),
        );
        r.register(
            "log_written_bytes",
            "Bytes written to the log",
            self.log_written_bytes.clone(),
        );
        r.register(
            "state_written_bytes",
            "Bytes written to the state's tables, excluding compaction",
            self.state_written_bytes.clone(),
        );
        r.register(
            "state_compaction_bytes",
            "Bytes written by compaction of the state's tables",
            self.state_compaction_bytes.clone(),
        );
        r.register(
            "state_bytes",
            "Size of the state's tables on disk, in bytes",
            self.state_bytes.clone(),
        );
        r.register(
            "state_memory_bytes",
            "Size of the state that is in memory and not yet flushed to disk, in bytes",
            self.state_memory_bytes.clone(),
        );
        r.register(
            "cache_bytes",
            "Size of the in-memory cache of recent payloads, in bytes",
            self.cache_bytes.clone(),
        );
        r.register(
            "flushed_index",
            "Index of the last log entry whose state is flushed to disk; later entries are replayed after a restart",
            self.flushed_index.clone(),
        );
    }
}

/// The label `reason`.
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

/// Converts `number` to a gauge's type.
#[must_use]
pub fn gauge_of(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::Metrics;
    use ordo_storage::Step;
    use ordo_wire::v1::Reason;
    use std::time::Duration;

    #[test]
    fn counters_have_their_names_and_labels() {
        let metrics = Metrics::default();
        metrics.ingested.inc_by(3);
        metrics.refused(Reason::WindowFull);
        metrics.reported("retry", 1);
        let stream = metrics.stream("work");
        metrics.raft.term.set(7);
        (metrics.steps().0)(Step::Apply, Duration::from_millis(300));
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
