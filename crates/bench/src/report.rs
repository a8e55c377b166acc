//! The report of a benchmark run, in machine-readable and human-readable form.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::HumanCount;
use ordo_format::{Card, Row};
use serde::Serialize;

use super::latency::{Latencies, LatencySummary};
use super::limits::{Limits, Reached};
use super::preload::Preload;
use super::step::StepMeasurements;
use super::usage::ProcessUsage;

/// The results of one benchmark step. Per-message figures for CPU time and bytes are divided by the number of messages
/// sent, whether they were delivered or skipped.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Which of `--chained`, `--secure` and `--backup` were given.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<&'static str>,
    /// Statistics of the `--preload` phase, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preload: Option<Preload>,
    /// End-to-end throughput: deliveries per second, including skip markers, that were acknowledged with a durable
    /// checkpoint. `None` with `--mode ingest`.
    pub e2e_msgs_s: Option<f64>,
    /// Messages accepted per second.
    pub acked_msgs_s: f64,
    /// Throughput for each quarter of the messages, measured like `e2e_msgs_s`, or like `acked_msgs_s` with
    /// `--mode ingest`.
    pub quarters_msgs_s: Vec<f64>,
    /// Time from when a message was due to be sent until the producer learned that it was accepted.
    pub ack_latency: Option<LatencySummary>,
    /// Time from when a message was due to be sent until the consumer received it.
    pub delivery_latency: Option<LatencySummary>,
    /// Time from when a message was due to be sent until the consumer's acknowledgment was committed. Skipped messages
    /// are excluded.
    pub e2e_latency: Option<LatencySummary>,
    /// Time from each leader kill until deliveries resumed; `None` without `--kills`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standstill: Option<LatencySummary>,
    /// CPU time of the whole machine per message, in microseconds, including unrelated processes.
    pub machine_cpu_us_per_msg: f64,
    /// CPU time per message in microseconds, by process name: each node, and the benchmark process, which runs the
    /// producers, workers and consumers.
    pub cpu_us_per_msg: BTreeMap<String, f64>,
    /// Average CPU load during the benchmark step as a percentage of one core, by process name.
    pub core_percent: BTreeMap<String, f64>,
    /// Resident memory in MiB at the end of the benchmark step, by node name.
    pub rss_mib: BTreeMap<String, f64>,
    /// Bytes per message written to the log and the state tables, excluding compaction, by node name.
    pub disk_bytes_per_msg: BTreeMap<String, f64>,
    /// Bytes per message written by compactions of the state tables, by node name.
    pub compaction_bytes_per_msg: BTreeMap<String, f64>,
    /// Log entries proposed per message.
    pub entries_per_msg: Option<f64>,
    /// Log syncs per message, summed over all nodes.
    pub fsyncs_per_msg: Option<f64>,
    pub commands_per_entry: Option<f64>,
    pub delivered: u64,
    pub skipped: u64,
    /// True if every check passed.
    pub ok: bool,
    /// Descriptions of the checks that failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// How much of each of the machine's measured limits the benchmark step used. Empty without `--limits`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<Reached>,
}

impl StepMeasurements {
    /// Returns the time from the start of the benchmark step until the last checkpoint, or with `--mode ingest` until
    /// the last message was accepted.
    pub fn elapsed(&self) -> Duration {
        let received = self.deliveries.as_ref();
        received.map_or(self.ingest.elapsed, |received| received.elapsed)
    }
}

impl Report {
    /// Computes the figures of a benchmark step, and checks that every message was accepted and, if there is a
    /// consumer, delivered or skipped.
    pub fn of(step: StepMeasurements, limits: Option<Limits>, payload_bytes: usize) -> Self {
        let limits =
            limits.map_or_else(Vec::new, |limits| limits.utilization(&step, payload_bytes));
        let messages = step.messages as f64;
        let per_msg = |count: Option<u64>| count.map(|count| rounded(count as f64 / messages));
        let usage = &step.resources.usage;
        let counts = &step.resources.counts;
        let nodes = |value: fn(&ProcessUsage) -> Option<f64>| {
            let nodes = usage.nodes();
            let values = nodes.filter_map(|node| Some((node.name.clone(), rounded(value(node)?))));
            values.collect::<BTreeMap<_, _>>()
        };
        let bytes_of_nodes = |bytes: &[Option<u64>]| {
            let nodes = usage.nodes().zip(bytes);
            let values =
                nodes.filter_map(|(node, bytes)| Some((node.name.clone(), per_msg(*bytes)?)));
            values.collect()
        };
        let of_each = |cpu: Duration| rounded(cpu.as_secs_f64() * 1e6 / messages);
        let processes = usage.processes.iter();
        let seconds = step.elapsed().as_secs_f64().max(f64::EPSILON);
        let percent = |cpu: Duration| rounded(100.0 * cpu.as_secs_f64() / seconds);
        let commands = counts.commands.zip(counts.entries);
        let mut problems = step.problems;
        let arrived = step.delivered + step.skipped;
        let accepted = step.ingest.accepted;
        let sent = step.messages;
        if accepted != sent {
            problems.push(format!("{accepted} of {sent} messages were accepted"));
        }
        if step.deliveries.is_some() && arrived != sent {
            problems.push(format!("{arrived} deliveries arrived for {sent} messages"));
        }
        Self {
            options: step.options,
            preload: None,
            e2e_msgs_s: step
                .deliveries
                .as_ref()
                .map(|received| per_second(arrived, received.elapsed)),
            acked_msgs_s: per_second(accepted, step.ingest.elapsed),
            quarters_msgs_s: step.quarters,
            ack_latency: step.ingest.latencies.summary(),
            delivery_latency: step
                .deliveries
                .as_ref()
                .and_then(|received| received.arrivals.summary()),
            e2e_latency: step
                .deliveries
                .and_then(|received| received.latencies.summary()),
            standstill: None,
            machine_cpu_us_per_msg: of_each(usage.machine_cpu),
            cpu_us_per_msg: processes
                .clone()
                .map(|process| (process.name.clone(), of_each(process.cpu)))
                .collect(),
            core_percent: processes
                .map(|process| (process.name.clone(), percent(process.cpu)))
                .collect(),
            rss_mib: nodes(|node| Some(node.rss_bytes as f64 / f64::from(1 << 20))),
            disk_bytes_per_msg: bytes_of_nodes(&counts.written_bytes),
            compaction_bytes_per_msg: bytes_of_nodes(&counts.compaction_bytes),
            entries_per_msg: per_msg(counts.entries),
            fsyncs_per_msg: per_msg(counts.log_syncs),
            commands_per_entry: commands
                .filter(|(_, entries)| *entries > 0)
                .map(|(commands, entries)| rounded(commands as f64 / entries as f64)),
            delivered: step.delivered,
            skipped: step.skipped,
            ok: problems.is_empty(),
            problems,
            limits,
        }
    }

    /// Adds the pauses in delivery measured after leader kills. Fails the report if the run ended before all `kills`
    /// were measured.
    pub fn add_kill_gaps(&mut self, kills: u32, standstills: &Latencies) {
        let seen = standstills.count();
        if seen < u64::from(kills) {
            self.ok = false;
            self.problems.push(format!(
                "the run ended after {seen} of {kills} leader kills; increase --messages"
            ));
        }
        self.standstill = standstills.summary();
    }
}

fn per_second(messages: u64, time: Duration) -> f64 {
    rounded(messages as f64 / time.as_secs_f64().max(f64::EPSILON))
}

/// Rounds a figure to three decimal places, since further digits are noise.
pub fn rounded(value: f64) -> f64 {
    (value * 1_000.0).round() / 1_000.0
}

/// Formats a figure for display, with about three significant digits, or as a whole number from 100 up.
pub fn format_figure(value: f64) -> String {
    match value {
        0.0..0.995 => format!("{value:.3}"),
        0.995..9.95 => format!("{value:.2}"),
        9.95..99.5 => format!("{value:.1}"),
        value => HumanCount(value.round() as u64).to_string(),
    }
}

/// Formats a map from process name to figure as a comma-separated list followed by `unit`.
fn format_per_process(values: &BTreeMap<String, f64>, unit: &str) -> String {
    let values = values
        .iter()
        .map(|(name, value)| format!("{name} {}", format_figure(*value)));
    let values: Vec<_> = values.collect();
    if values.is_empty() {
        String::new()
    } else {
        format!("{} {unit}", values.join(", "))
    }
}

/// A row of the latency table: a label and the percentiles.
#[derive(Serialize)]
struct LatencyRow(&'static str, LatencySummary);

impl Row for LatencyRow {
    const HEADINGS: &'static [&'static str] =
        &["latency in ms", ">p50", ">p90", ">p99", ">p99.9", ">max"];
    fn cells(&self) -> Vec<String> {
        let Self(what, summary) = self;
        let LatencySummary {
            p50_ms,
            p90_ms,
            p99_ms,
            p999_ms,
            max_ms,
        } = *summary;
        let figures = [p50_ms, p90_ms, p99_ms, p999_ms, max_ms].map(format_figure);
        std::iter::once((*what).to_owned()).chain(figures).collect()
    }
}

impl Card for Report {
    fn properties(&self) -> Vec<(&'static str, String)> {
        let figure = |value: Option<f64>, unit: &str| {
            value.map_or_else(String::new, |value| {
                format!("{} {unit}", format_figure(value))
            })
        };
        let delivered = HumanCount(self.delivered);
        let skipped = HumanCount(self.skipped);
        let quarters = self.quarters_msgs_s.iter().map(|rate| format_figure(*rate));
        let quarters = quarters.reduce(|earlier, rate| format!("{earlier}, {rate}"));
        vec![
            (
                "result",
                match (self.ok, self.e2e_msgs_s) {
                    (true, Some(_)) => {
                        format!("{delivered} delivered, {skipped} skipped, as expected")
                    }
                    (true, None) => "all messages accepted, as expected".to_owned(),
                    (false, _) => format!("FAILED:\n{}", self.problems.join("\n")),
                },
            ),
            ("options", self.options.join(" ")),
            (
                "preload",
                self.preload.as_ref().map(Preload::text).unwrap_or_default(),
            ),
            ("delivered", figure(self.e2e_msgs_s, "messages per second")),
            (
                "accepted",
                figure(Some(self.acked_msgs_s), "messages per second"),
            ),
            (
                "quarters",
                quarters.map_or_else(String::new, |rates| rates + " messages per second"),
            ),
            (
                "CPU",
                format!(
                    "{} µs per message on the whole machine, {} of them in these processes",
                    format_figure(self.machine_cpu_us_per_msg),
                    format_figure(self.cpu_us_per_msg.values().sum())
                ),
            ),
            (
                "per process",
                format_per_process(&self.cpu_us_per_msg, "µs per message"),
            ),
            (
                "load",
                format_per_process(&self.core_percent, "percent of a core"),
            ),
            (
                "disk",
                format_per_process(&self.disk_bytes_per_msg, "bytes per message"),
            ),
            (
                "compaction",
                format_per_process(&self.compaction_bytes_per_msg, "bytes per message"),
            ),
            ("memory", format_per_process(&self.rss_mib, "MiB")),
            ("entries", figure(self.entries_per_msg, "per message")),
            ("commands", figure(self.commands_per_entry, "per entry")),
            (
                "log syncs",
                figure(self.fsyncs_per_msg, "per message, summed over all nodes"),
            ),
        ]
    }

    fn below(&self) -> Option<String> {
        let rows = [
            ("accepted", self.ack_latency),
            ("delivered", self.delivery_latency),
            ("acknowledged", self.e2e_latency),
            ("delivery gap after a leader kill", self.standstill),
        ];
        let rows = rows.into_iter();
        let rows: Vec<_> = rows
            .filter_map(|(what, summary)| Some(LatencyRow(what, summary?)))
            .collect();
        let mut tables = vec![ordo_format::table(&rows)];
        if !self.limits.is_empty() {
            tables.push(ordo_format::table(&self.limits));
        }
        Some(tables.join("\n\n"))
    }
}

#[cfg(test)]
pub(crate) mod tests {

    use super::super::counters::NodeCounterValues;
    use super::super::feed::IngestMeasurements;
    use super::super::latency::Latencies;
    use super::super::sink::DeliveryMeasurements;
    use super::super::target::MeterReading;
    use super::super::usage::{BENCH, MachineUsage};
    use super::*;

    /// 1,000 messages in two seconds, of which ten fail.
    pub(crate) fn step() -> StepMeasurements {
        let process = |name: &str, ms| ProcessUsage {
            name: name.to_owned(),
            cpu: Duration::from_millis(ms),
            rss_bytes: 3 << 20,
        };
        let mut latencies = Latencies::default();
        latencies.record(Duration::from_millis(5));
        let mut arrivals = Latencies::default();
        arrivals.record(Duration::from_millis(2));
        StepMeasurements {
            options: Vec::new(),
            messages: 1_000,
            quarters: vec![500.0; 4],
            ingest: IngestMeasurements {
                latencies: latencies.clone(),
                accepted: 1_000,
                elapsed: Duration::from_secs(1),
            },
            deliveries: Some(DeliveryMeasurements {
                arrivals,
                latencies,
                elapsed: Duration::from_secs(2),
            }),
            delivered: 990,
            skipped: 10,
            resources: MeterReading {
                usage: MachineUsage {
                    machine_cpu: Duration::from_millis(100),
                    loopback_bytes: 0,
                    processes: vec![process("node1", 30), process(BENCH, 20)],
                },
                counts: NodeCounterValues {
                    entries: Some(50),
                    commands: Some(5_000),
                    log_syncs: None,
                    written_bytes: vec![Some(500_000)],
                    compaction_bytes: vec![Some(200_000)],
                },
            },
            problems: Vec::new(),
        }
    }

    #[test]
    fn programs_get_the_fields_that_they_know() {
        let report = serde_json::to_value(Report::of(step(), None, 256)).unwrap();
        let expected = serde_json::json!({
            "e2e_msgs_s": 500.0,
            "acked_msgs_s": 1_000.0,
            "quarters_msgs_s": [500.0, 500.0, 500.0, 500.0],
            "ack_latency": report["ack_latency"],
            "delivery_latency": report["delivery_latency"],
            "e2e_latency": report["e2e_latency"],
            "machine_cpu_us_per_msg": 100.0,
            "cpu_us_per_msg": { "node1": 30.0, "bench": 20.0 },
            "core_percent": { "node1": 1.5, "bench": 1.0 },
            "rss_mib": { "node1": 3.0 },
            "disk_bytes_per_msg": { "node1": 500.0 },
            "compaction_bytes_per_msg": { "node1": 200.0 },
            "entries_per_msg": 0.05,
            "fsyncs_per_msg": null,
            "commands_per_entry": 100.0,
            "delivered": 990,
            "skipped": 10,
            "ok": true,
        });
        assert_eq!(report, expected);
        assert_eq!(report["delivery_latency"]["max_ms"], 2.0);
        for latency in ["ack_latency", "delivery_latency", "e2e_latency"] {
            let fields: Vec<_> = report[latency].as_object().unwrap().keys().collect();
            assert_eq!(fields, ["max_ms", "p50_ms", "p90_ms", "p999_ms", "p99_ms"]);
        }
    }

    #[test]
    fn what_is_missing_or_was_not_accepted_makes_a_run_wrong() {
        let missing = StepMeasurements {
            delivered: 989,
            ..step()
        };
        let mut refused = step();
        refused.ingest.accepted = 999;
        let mut wrong = step();
        wrong
            .problems
            .push("a: received sequence 5, expected 4".to_owned());
        for step in [missing, refused, wrong] {
            let report = Report::of(step, None, 256);
            assert!(!report.ok && report.problems.len() == 1, "{report:?}");
            assert!(report.properties()[0].1.contains(&report.problems[0]));
        }
    }

    #[test]
    fn figures_have_about_three_digits() {
        let texts = [0.0, 0.01234, 0.9999, 12.34, 99.96, 250_000.4].map(format_figure);
        assert_eq!(texts, ["0.000", "0.012", "1.00", "12.3", "100", "250,000"]);
    }
}
