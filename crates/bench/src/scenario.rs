//! The command-line options that describe a benchmark's workload and cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, ValueEnum};
use ordo_cli_support::args;
use ordo_cli_support::exit::UsageError;

use super::workload::NUMBER_BYTES;

/// Maximum number of interfaces with `--mode e2e`. Each needs a subscription, and the leader limits the number of
/// subscriptions.
const SUBSCRIBED_MAX: u32 = 100_000;
/// The stage, counted from 1, in which the messages selected by `--fail-permille` fail, unless there is only one stage.
const FAILING_STAGE: u32 = 2;
/// An interface's default limit on the size of a payload.
const PAYLOAD_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Debug, clap::Args)]
pub struct BenchScenario {
    /// Number of messages.
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=300_000_000))]
    pub messages: u64,
    /// Number of interfaces; more than 100,000 need --mode ingest. Messages are sent round-robin.
    #[arg(long, value_name = "COUNT", default_value_t = 25_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub interfaces: u32,
    /// Number of workers for each stage.
    #[arg(long, value_name = "COUNT", default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub workers: u32,
    /// Messages that each worker handles at once.
    #[arg(long, value_name = "COUNT", default_value_t = 1_024, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub concurrency: u32,
    /// Average time for which a stage's handler waits, such as 50ms. It varies evenly from 20% to 180% of this.
    #[arg(long, value_name = "TIME", value_parser = handler_time)]
    pub handler_time: Option<Duration>,
    /// Number of producers, and of consumers. The interfaces are divided among them.
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub clients: u32,
    /// Payload size, 8 bytes to 1M. Payloads are random and incompressible.
    #[arg(long, value_name = "BYTES", default_value = "256", value_parser = payload_bytes)]
    pub payload: usize,
    /// Send as a producer that derives its ids from its data, so that the cluster stores them and looks them up.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = true, action = ArgAction::Set)]
    pub own_ids: bool,
    /// Give the interfaces the safe preset and final rejections, instead of the default settings.
    #[arg(long, conflicts_with = "tries")]
    pub safe: bool,
    /// Messages per thousand that the second stage rejects.
    #[arg(long, value_name = "COUNT", default_value_t = 10, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    pub fail_permille: u32,
    /// Let those messages fail after this many attempts instead. The interfaces then have no circuit breaker, under
    /// which such a message would wait until another one has passed.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub tries: Option<u32>,
    /// Messages to send per second, regardless of responses; 0 sends as fast as possible.
    #[arg(long, value_name = "COUNT", default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=1_000_000))]
    pub rate: u64,
    /// Maximum number of messages that are sent and not yet delivered; by default there is none. Time spent waiting for
    /// this limit counts as latency.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub in_flight: Option<u64>,
    /// Start the workers only when all messages are accepted, as after an outage. The rate covers the whole job.
    #[arg(long, conflicts_with_all = ["in_flight", "sweep", "kills"])]
    pub late_workers: bool,
    /// How far messages are processed.
    #[arg(long, value_enum, default_value_t)]
    pub mode: Mode,
    /// Number of stages.
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=32))]
    pub stages: u32,
    /// Chain every stage to the one before it. There are as many workers as otherwise, and each serves all stages.
    #[arg(long)]
    pub chained: bool,
    /// Require TLS and roles.
    #[arg(long, conflicts_with_all = ["tls", "existing"])]
    pub secure: bool,
    /// Let the nodes write an encrypted backup and the log archive, beside their data.
    #[arg(long, conflicts_with_all = ["sweep", "existing"])]
    pub backup: bool,
    /// First send this many messages as fast as possible, and wait until the nodes' compactions have settled. Their
    /// records stay, and they are checked but not measured.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=300_000_000), conflicts_with_all = ["sweep", "kills", "existing"])]
    pub preload: Option<u64>,
    /// With --preload: how long no node may compact or use a quarter of a core, in seconds or with a unit. If they are
    /// still busy after 3 minutes, the measurement begins and says so.
    #[arg(long, value_name = "TIME", default_value_t = 20, value_parser = whole_seconds, requires = "preload")]
    pub settle: u64,

    /// Measure the maximum rate, then latencies at rates from 10 per second up to that maximum.
    #[arg(long, conflicts_with = "rate")]
    pub sweep: bool,
    /// With --sweep: how long to run each rate, in seconds or with a unit, such as 2m.
    #[arg(long, value_name = "TIME", default_value_t = 10, value_parser = whole_seconds, requires = "sweep")]
    pub seconds: u64,
    /// With --sweep: the file for the plot of latency against load.
    #[arg(
        long,
        value_name = "FILE.svg",
        default_value = "ordo-bench.svg",
        requires = "sweep"
    )]
    pub plot: PathBuf,
    /// With --rate: kill the leader this many times and measure each delivery gap. The nodes' resource usage is
    /// then not measured.
    #[arg(long, value_name = "COUNT", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=1_000), requires = "rate", conflicts_with_all = ["existing", "limits", "mode"])]
    pub kills: u32,
    /// Measure this machine's limits first, and report the share of them that the run used.
    #[arg(long, conflicts_with_all = ["sweep", "existing"])]
    pub limits: bool,
    /// Measure the cost of TLS and roles: run the workload alternately on plaintext and on secure clusters, and compare
    /// throughput and median latency. With --rate, choose --messages to suit it.
    #[arg(long, conflicts_with_all = ["sweep", "kills", "limits", "existing", "seconds", "plot", "pids", "metrics"])]
    pub tls: bool,
    /// With --tls: the number of runs on each kind of cluster.
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100), requires = "tls", conflicts_with_all = ["sweep", "kills", "limits", "existing"])]
    pub pairs: u32,

    /// Measure the running cluster at --cluster. The benchmark creates its own interfaces and deletes them afterwards.
    #[arg(long)]
    pub existing: bool,
    /// With --existing: the nodes' process ids on this machine, to measure their resource usage.
    #[arg(
        long,
        value_name = "PID,PID",
        value_delimiter = ',',
        requires = "existing"
    )]
    pub pids: Vec<u32>,
    /// With --existing: the nodes' HTTP addresses, to read their metrics.
    #[arg(
        long,
        value_name = "ADDR,ADDR",
        value_delimiter = ',',
        requires = "existing"
    )]
    pub metrics: Vec<String>,
    /// The `ordo` binary that the nodes run, to compare two builds.
    #[arg(long, value_name = "PROGRAM", conflicts_with = "existing")]
    pub ordo: Option<PathBuf>,
    /// Directory on the disk to measure. The nodes' data is created there and removed afterwards.
    #[arg(long, value_name = "DIR", conflicts_with = "existing")]
    pub data_dir: Option<PathBuf>,
}

/// How far messages are processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    /// Messages are accepted, pass all stages and are delivered.
    #[default]
    #[value(name = "e2e")]
    E2e,
    /// Messages are accepted but not processed.
    Ingest,
}

impl BenchScenario {
    /// Rejects combinations of options that cannot work, before a cluster is started.
    pub fn check(&self) -> Result<(), UsageError> {
        if self.chained && (self.stages == 1 || self.mode == Mode::Ingest) {
            let text = "--chained needs --mode e2e and at least 2 --stages";
            return Err(UsageError(text.to_owned()));
        }
        if self.handler_time.is_some() && self.mode == Mode::Ingest {
            return Err(UsageError("--handler-time needs --mode e2e".to_owned()));
        }
        if self.late_workers && self.mode == Mode::Ingest {
            return Err(UsageError("--late-workers needs --mode e2e".to_owned()));
        }
        if self.mode == Mode::E2e && self.interfaces > SUBSCRIBED_MAX {
            Err(UsageError(format!(
                "--interfaces is {}; more than {SUBSCRIBED_MAX} need --mode ingest",
                self.interfaces
            )))
        } else {
            Ok(())
        }
    }

    /// Returns which of `--safe`, `--late-workers`, `--chained`, `--secure` and `--backup` were given. The report lists
    /// them because they change the nodes' work.
    pub fn options(&self) -> Vec<&'static str> {
        let all = [
            ("--safe", self.safe),
            ("--late-workers", self.late_workers),
            ("--chained", self.chained),
            ("--secure", self.secure),
            ("--backup", self.backup),
        ];
        let given = all.into_iter().filter(|(_, is_given)| *is_given);
        given.map(|(name, _)| name).collect()
    }

    /// Returns the stage, counted from 1, in which the messages selected by `--fail-permille` fail.
    pub fn failing_stage(&self) -> u32 {
        FAILING_STAGE.min(self.stages)
    }
}

fn whole_seconds(text: &str) -> Result<u64, String> {
    let time = args::seconds(text)?;
    match (time.as_secs(), time.subsec_nanos()) {
        (seconds @ 1..=3_600, 0) => Ok(seconds),
        _ => Err("allowed: whole seconds from 1s to 1h".to_owned()),
    }
}

fn handler_time(text: &str) -> Result<Duration, String> {
    let time = args::seconds(text)?;
    (1..=1_000)
        .contains(&time.as_millis())
        .then_some(time)
        .ok_or_else(|| "allowed: 1ms to 1s, with the unit".to_owned())
}

fn payload_bytes(text: &str) -> Result<usize, String> {
    let allowed = NUMBER_BYTES as u64..=PAYLOAD_BYTES_MAX;
    match args::size(text)? {
        bytes if allowed.contains(&bytes) => Ok(bytes as usize),
        _ => Err("allowed: 8 bytes to 1M".to_owned()),
    }
}

#[cfg(test)]
mod tests {

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: crate::Args,
    }

    fn scenario(line: &[&str]) -> Result<BenchScenario, clap::Error> {
        Ok(Line::try_parse_from([&["bench"], line].concat())?
            .args
            .scenario)
    }

    #[test]
    fn the_projects_measure_is_the_default() {
        let scenario = scenario(&[]).unwrap();
        let BenchScenario {
            interfaces,
            payload,
            stages,
            workers,
            ..
        } = scenario;
        assert_eq!((interfaces, payload, stages * workers), (25_000, 256, 6));
        assert_eq!((scenario.fail_permille, scenario.tries), (10, None));
        assert_eq!((scenario.messages, scenario.in_flight), (1_000_000, None));
        assert!(scenario.own_ids);
        assert_eq!(scenario.failing_stage(), 2);
    }

    #[test]
    fn more_interfaces_take_messages_than_can_be_subscribed_to() {
        let is_allowed = |line: &[&str]| scenario(line).unwrap().check().is_ok();
        assert!(is_allowed(&["--interfaces", "100000"]));
        assert!(!is_allowed(&["--interfaces", "100001"]));
        assert!(is_allowed(&["--interfaces", "1000000", "--mode", "ingest"]));
    }

    #[test]
    fn a_chain_needs_two_stages_that_run() {
        let is_allowed = |line: &[&str]| scenario(line).unwrap().check().is_ok();
        assert!(is_allowed(&["--chained", "--stages", "2"]));
        assert!(!is_allowed(&["--chained", "--stages", "1"]));
        assert!(!is_allowed(&["--chained", "--mode", "ingest"]));
    }

    #[test]
    fn what_contradicts_itself_is_refused() {
        for line in [
            &["--payload", "7"][..],
            &["--payload", "2M"],
            &["--fail-permille", "1001"],
            &["--handler-time", "50"],
            &["--safe", "--tries", "5"],
            &["--late-workers", "--in-flight", "5"],
            &["--pids", "1"],
            &["--plot", "x.svg"],
            &["--sweep", "--rate", "5"],
            &["--existing", "--ordo", "x"],
            &["--kills", "3"],
            &["--pairs", "2"],
            &["--pairs", "2", "--sweep"],
            &["--tls", "--pairs", "0"],
            &["--tls", "--sweep"],
            &["--tls", "--plot", "x.svg"],
            &["--tls", "--existing"],
            &["--tls", "--limits"],
            &["--tls", "--secure"],
            &["--backup", "--existing"],
            &["--preload", "5", "--sweep"],
            &["--settle", "5"],
            &["--tls", "--rate", "5", "--kills", "1"],
        ] {
            assert!(scenario(line).is_err(), "{line:?}");
        }
        let existing = ["--existing", "--pids", "1,2,3", "--metrics", "a:1,b:2"];
        let existing = scenario(&existing).unwrap();
        assert_eq!((existing.pids.len(), existing.metrics.len()), (3, 2));
        let sweep = scenario(&["--sweep", "--seconds", "2", "--mode", "ingest"]).unwrap();
        assert_eq!((sweep.seconds, sweep.mode), (2, Mode::Ingest));
        let tls = scenario(&["--tls", "--rate", "12"]).unwrap();
        assert_eq!((tls.tls, tls.pairs), (true, 3));
    }
}
