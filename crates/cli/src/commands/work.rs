//! `ordo work`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use bytes::Bytes;
use ordo_client::{Assignment, Outcome, WorkerBuilder};
use ordo_demo::stages::{DEMO_STAGES, StageResult, demo_stage};

use super::exec::{self, Exec, Verdict};
use super::explain_futile_wait;
use super::shutdown::Signals;
use crate::args::{self, Global};
use crate::exit::UsageError;
use crate::{output, values};

/// First pause of a stage for which a program found something unavailable.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[command(
    after_help = format!("A program gets the payload on standard input and answers by its exit status:\n\n  \
                        0   done; what it wrote to standard output is the new payload (nothing: unchanged)\n  \
                        65  never: the message fails\n  \
                        69  something that the stage needs is unavailable: no attempt is counted, and the stage pauses for \
                        the whole interface\n  \
                        75  again later; an attempt is counted, unless the first line on standard output is such as \
                        `defer 15m`: then the message comes again after that time, with the lines after it as its state\n  \
                        77  not wanted: skipped\n  \
                        126, 127  the shell could not run it: as 69\n\n\
                        Any other is as 75. The last line on standard error is the reason.\n\n\
                        Its environment has ORDO_INTERFACE, ORDO_INTERFACE_ID, ORDO_INCARNATION, ORDO_SEQUENCE, \
                        ORDO_ORIGIN, ORDO_EDITS, ORDO_STAGE, ORDO_ATTEMPTS, ORDO_MESSAGE_ID, ORDO_KEY, ORDO_DEFERRALS, \
                        ORDO_DEFER_STATE (what the last deferral left), and ORDO_IDEMPOTENCY_KEY: a UUID for what it does \
                        at other systems, the same however often the stage runs for the same contents. Bytes that can't \
                        stand there are written as hex:…\n\n{}", exec::HELP)
)]
pub struct Args {
    /// Stages to work on; without --exec: validate, enrich or route, for HL7 orders.
    #[arg(long = "stage", short, required = true, value_name = "NAME", num_args = 1.., value_delimiter = ',')]
    stages: Vec<String>,
    /// Run this command (with sh -c) for each message.
    #[arg(long, value_name = "COMMAND", value_parser = args::not_blank)]
    exec: Option<String>,
    /// Time limit of that command for one message, in seconds or such as 2m; then it is killed with everything it has started, and
    /// the message is tried again. 0: no limit.
    #[arg(long, value_name = "TIME", default_value = exec::TIMEOUT, value_parser = args::seconds, requires = "exec")]
    exec_timeout: Duration,
    /// Work only on interfaces with this prefix.
    #[arg(long, value_name = "PREFIX", default_value = "")]
    interface_prefix: String,
    /// Number of messages worked on at once.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    concurrency: Option<u32>,
    /// Name under which people see the worker.
    #[arg(long, default_value = "ordo-work")]
    name: String,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let mut signals = Signals::new()?;
    // A program for each of many messages at once is more than most machines can bear.
    let concurrency = args
        .concurrency
        .unwrap_or(if args.exec.is_some() { 4 } else { 64 });
    let exec = args
        .exec
        .map(|command| Exec::new(command, args.exec_timeout));
    let cluster = global.connect()?;
    explain_futile_wait(&cluster, &args.interface_prefix, &args.stages);
    let mut worker = cluster
        .worker()
        .name(args.name)
        .interface_prefix(args.interface_prefix)
        .concurrency(concurrency);
    worker = match &exec {
        Some(exec) => with_exec(worker, &args.stages, exec.clone()),
        None => with_demo_stages(worker, &args.stages)?,
    };
    let mut worker = worker.start()?;
    tracing::info!(stages = ?args.stages, "working");
    tokio::select! {
        ended = worker.ended() => return Ok(ended?),
        () = signals.arrived() => {}
    }
    let stats = worker.stats();
    tracing::info!(recorded = stats.recorded, stale = stats.stale, "draining");
    tokio::select! {
        drained = worker.drain() => drained?,
        () = signals.arrived() => bail!("interrupted while draining: what was held goes to another worker"),
    }
    exec.inspect(Exec::note_background);
    Ok(())
}

fn with_demo_stages(mut worker: WorkerBuilder, stages: &[String]) -> Result<WorkerBuilder> {
    for name in stages {
        let Some(stage) = demo_stage(name) else {
            bail!(UsageError(format!(
                "--stage {name}: without --exec there are {}; give a program with --exec for others",
                DEMO_STAGES.join(", ")
            )));
        };
        worker = worker.stage_sync(name, move |assignment: Assignment| {
            outcome_of(stage(assignment.payload()))
        });
    }
    Ok(worker)
}

/// Converts a stage's result to a report.
pub fn outcome_of(result: StageResult) -> Outcome {
    match result {
        StageResult::Complete { payload, headers } => {
            let outcome = payload.map_or_else(Outcome::complete, Outcome::complete_with);
            headers.into_iter().fold(outcome, |outcome, (name, value)| {
                outcome.with_header(name, value)
            })
        }
        StageResult::Reject { reason } => Outcome::reject(reason),
        StageResult::Filter { reason } => Outcome::filter(reason),
    }
}

fn with_exec(mut worker: WorkerBuilder, stages: &[String], exec: Exec) -> WorkerBuilder {
    let exec = Arc::new(exec);
    // What limits a program's time is its own limit.
    worker = worker.extend_max(Duration::MAX);
    for name in stages {
        let exec = Arc::clone(&exec);
        worker = worker.stage_spawned(name, move |assignment: Assignment| {
            let exec = Arc::clone(&exec);
            async move { report_of(run_program(&exec, &assignment).await) }
        });
    }
    worker
}

async fn run_program(exec: &Exec, assignment: &Assignment) -> Verdict {
    let variables = [
        ("ORDO_INTERFACE", assignment.interface().to_owned()),
        ("ORDO_INTERFACE_ID", assignment.interface_id().to_string()),
        ("ORDO_INCARNATION", assignment.incarnation().to_string()),
        ("ORDO_SEQUENCE", assignment.sequence().to_string()),
        ("ORDO_ORIGIN", assignment.origin().to_string()),
        ("ORDO_EDITS", assignment.edits().to_string()),
        ("ORDO_STAGE", assignment.stage().to_owned()),
        ("ORDO_ATTEMPTS", assignment.attempts().to_string()),
        ("ORDO_MESSAGE_ID", assignment.message_id().to_string()),
        ("ORDO_KEY", values::key_text(assignment.key())),
        ("ORDO_DEFERRALS", assignment.deferrals().to_string()),
        ("ORDO_DEFER_STATE", state_text(assignment.defer_state())),
        (
            "ORDO_IDEMPOTENCY_KEY",
            assignment.idempotency_key().to_string(),
        ),
    ];
    let verdict = exec
        .run(assignment.payload(), assignment.headers(), &variables)
        .await;
    // These are mistakes in the program or outages, which would otherwise show only in the message's history.
    let problem = match &verdict {
        Verdict::InvalidDefer(reason) | Verdict::Unavailable(reason) => reason,
        Verdict::Done(output)
            if output.starts_with(b"defer")
                && matches!(exec::deferral(output, ""), Ok(Some(_))) =>
        {
            "the `defer` line has become the payload: deferring needs exit status 75"
        }
        _ => return verdict,
    };
    output::note(&format!(
        "{} #{}: {problem}",
        assignment.interface(),
        assignment.sequence()
    ));
    verdict
}

/// Formats the state of a deferral for the environment, which takes no zero bytes.
fn state_text(state: &[u8]) -> String {
    values::text_or_hex(state, |character| character != '\0')
}

fn report_of(verdict: Verdict) -> Outcome {
    match verdict {
        Verdict::Done(output) if Bytes::is_empty(&output) => Outcome::complete(),
        Verdict::Done(output) => Outcome::complete_with(output),
        Verdict::Retry(reason) | Verdict::InvalidDefer(reason) | Verdict::Killed(reason) => {
            Outcome::retry(reason)
        }
        Verdict::Defer { after, state, .. } => Outcome::defer(after, state),
        Verdict::Unavailable(reason) => Outcome::unavailable(PAUSE, reason),
        Verdict::Reject(reason) => Outcome::reject(reason),
        Verdict::Filter(reason) => Outcome::filter(reason),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};

    #[test]
    fn stages_can_be_given_in_any_of_the_usual_ways() {
        for line in [
            &["ordo", "work", "--stage", "a", "--stage", "b"][..],
            &["ordo", "work", "--stage", "a", "b"],
            &["ordo", "work", "-s", "a,b"],
        ] {
            let Command::Work(args) = Cli::try_parse_from(line).unwrap().command else {
                panic!("not work")
            };
            assert_eq!(args.stages, ["a", "b"]);
        }
        assert!(Cli::try_parse_from(["ordo", "work"]).is_err());
    }

    #[test]
    fn a_program_has_ten_minutes_unless_it_is_said_otherwise() {
        let timeout = |more: &[&str]| {
            let line = ["ordo", "work", "-s", "a", "--exec", "cat"];
            let line = line.iter().chain(more);
            match Cli::try_parse_from(line).unwrap().command {
                Command::Work(args) => args.exec_timeout.as_secs(),
                _ => panic!("not work"),
            }
        };
        assert_eq!(timeout(&[]), 600);
        assert_eq!(timeout(&["--exec-timeout", "5"]), 5);
        assert_eq!(timeout(&["--exec-timeout", "1.5H"]), 5_400);
        let without = ["ordo", "work", "-s", "a", "--exec-timeout", "5"];
        assert!(Cli::try_parse_from(without).is_err());
    }

    #[test]
    fn an_unchanged_payload_is_not_sent_back() {
        let unchanged = format!("{:?}", report_of(Verdict::Done(Bytes::new())));
        assert_eq!(unchanged, "Complete");
        let changed = format!("{:?}", report_of(Verdict::Done("ab".into())));
        assert!(changed.contains("payload_bytes: Some(2)"), "{changed}");
    }

    #[test]
    fn an_outage_and_a_deferral_are_reported_as_such() {
        let reported = |verdict| format!("{:?}", report_of(verdict));
        let unavailable = reported(Verdict::Unavailable("no answer".into()));
        assert_eq!(unavailable, "Unavailable(\"no answer\")");
        let deferred = Verdict::Defer {
            after: Duration::from_secs(900),
            state: "shipment 7".into(),
            reason: String::new(),
        };
        assert_eq!(reported(deferred), "Defer(900000)");
        assert_eq!(state_text(b"shipment 7\n"), "shipment 7\n");
        assert_eq!(state_text(b"\0"), "hex:00");
    }

    #[test]
    fn a_stage_result_keeps_its_headers() {
        let result = StageResult::Complete {
            payload: None,
            headers: vec![("lab".into(), "x".into())],
        };
        assert!(format!("{:?}", outcome_of(result)).contains("headers: 1"));
    }
}
