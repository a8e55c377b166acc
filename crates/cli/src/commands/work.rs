//! `ordo work`: runs a worker whose stages are an `--exec` program or the built-in examples.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use bytes::Bytes;
use ordo_client::{Assignment, Outcome, WorkerBuilder};
use ordo_demo::stages::{DEMO_STAGES, demo_stage, outcome_of};

use super::exec::{self, Exec, ExecVerdict, FilterStatus};
use super::explain_futile_wait;
use super::shutdown::Signals;
use crate::args::{self, Global};
use crate::exit::UsageError;
use crate::{output, values};

/// How long a stage is initially suspended after the `--exec` program reports an unavailable dependency.
const INITIAL_SUSPENSION: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[command(
    after_help = format!("The --exec program receives the payload on standard input and reports the result with \
                          its exit status:\n  \
                          0         Complete; standard output, if not empty, becomes the new payload\n  \
                          65        Reject: the message fails without a retry\n  \
                          69        A dependency is unavailable: suspend the interface's stage, count no attempt\n  \
                          75        Retry later and count an attempt\n  \
                          126, 127  The shell could not run the program: same as 69\n\n\
                          Any other status, or a crash, is treated as 75, unless --filter-status names it. The last \
                          line on standard error is recorded as the reason. While the worker is stopping, a program that fails or is killed counts no \
                          attempt.\n\n\
                          To defer a message without counting an attempt, print a line such as `defer 15m` first \
                          on standard output and exit with 75. The message is assigned again after that time, and \
                          the rest of the output is saved as its state.\n\n\
                          The program's environment contains ORDO_INTERFACE, ORDO_INTERFACE_ID, ORDO_INCARNATION, \
                          ORDO_SEQUENCE, ORDO_ORIGIN, ORDO_EDITS, ORDO_STAGE, ORDO_ATTEMPTS, ORDO_MESSAGE_ID, \
                          ORDO_KEY, ORDO_DEFERRALS, ORDO_DEFER_STATE (the state saved by the last deferral) and \
                          ORDO_IDEMPOTENCY_KEY. The idempotency key is a UUID that stays the same each time the \
                          stage runs for the same message contents; pass it to external systems to deduplicate \
                          side effects. Values that are not valid text are written as `hex:` followed by \
                          hexadecimal digits.\n\n\
                          {}", exec::HELP)
)]
pub struct Args {
    /// Stages to process. Without --exec, only the built-in example stages for HL7 orders are available: validate,
    /// enrich and route.
    #[arg(long = "stage", short, required = true, value_name = "NAME", num_args = 1.., value_delimiter = ',')]
    stages: Vec<String>,
    /// Run this command (with sh -c) for each message.
    #[arg(long, value_name = "COMMAND", value_parser = args::not_blank)]
    exec: Option<String>,
    /// Timeout of the --exec command for one message: seconds, or a duration such as 2m; 0 disables it. On timeout, the
    /// command and its child processes are killed and the attempt counts as failed.
    #[arg(long, value_name = "TIME", default_value = exec::TIMEOUT, value_parser = args::seconds, requires = "exec")]
    exec_timeout: Duration,
    /// The exit status by which the --exec command filters a message, which is then skipped without a dead letter, or
    /// `none`.
    #[arg(long, value_name = "STATUS", default_value = "none", requires = "exec")]
    filter_status: FilterStatus,
    /// Process only interfaces whose names start with this prefix.
    #[arg(long, value_name = "PREFIX", default_value = "")]
    interface_prefix: String,
    /// Number of messages processed concurrently, up to 100,000. Default: 4 with --exec, otherwise 64.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    concurrency: Option<u32>,
    /// Worker name shown in status output.
    #[arg(long, default_value = "ordo-work")]
    name: String,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let mut signals = Signals::new()?;
    // `--exec` starts a process for each message, so its default concurrency is low to avoid overloading the machine.
    let concurrency = args
        .concurrency
        .unwrap_or(if args.exec.is_some() { 4 } else { 64 });
    let exec = args.exec.map(|command| {
        Exec::new(command, args.exec_timeout).with_filter_status(args.filter_status)
    });
    let cluster = global.connect()?;
    let refused = explain_futile_wait(&cluster, args.interface_prefix.clone(), args.stages.clone());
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
        error = refused => return Err(error.into()),
        () = signals.recv() => {}
    }
    if let Some(exec) = &exec {
        exec.begin_stopping();
    }
    let stats = worker.stats();
    tracing::info!(recorded = stats.recorded, stale = stats.stale, "draining");
    tokio::select! {
        drained = worker.drain() => drained?,
        () = signals.recv() => bail!("interrupted while draining: messages in flight will be reassigned"),
    }
    exec.inspect(Exec::note_background);
    Ok(())
}

fn with_demo_stages(mut worker: WorkerBuilder, stages: &[String]) -> Result<WorkerBuilder> {
    for name in stages {
        let Some(stage) = demo_stage(name) else {
            bail!(UsageError(format!(
                "--stage {name}: the built-in stages are {}; use --exec for any other stage",
                DEMO_STAGES.join(", ")
            )));
        };
        worker = worker.stage_sync(name, move |assignment: Assignment| {
            outcome_of(stage(assignment.payload()))
        });
    }
    Ok(worker)
}

fn with_exec(mut worker: WorkerBuilder, stages: &[String], exec: Exec) -> WorkerBuilder {
    let exec = Arc::new(exec);
    // Extend leases indefinitely, because `--exec-timeout` already limits the program's run time.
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

async fn run_program(exec: &Exec, assignment: &Assignment) -> ExecVerdict {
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
    let verdict = match verdict {
        // The signal that is stopping the worker has probably killed the program too, so do not count an attempt.
        ExecVerdict::Retry(reason) | ExecVerdict::Killed(reason) | ExecVerdict::Crashed(reason)
            if exec.is_stopping() =>
        {
            ExecVerdict::Unavailable(format!("the worker was stopping: {reason}"))
        }
        verdict => verdict,
    };
    // Print mistakes in the program and outages, which would otherwise be visible only in the message's history.
    let problem = match &verdict {
        ExecVerdict::InvalidDefer(reason) | ExecVerdict::Unavailable(reason) => reason,
        ExecVerdict::Done(output)
            if output.starts_with(b"defer")
                && matches!(exec::parse_deferral(output, ""), Ok(Some(_))) =>
        {
            "the `defer` line became the payload; exit with status 75 to defer"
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

/// Formats a defer state for an environment variable, which cannot contain NUL bytes. Falls back to hexadecimal if
/// necessary.
fn state_text(state: &[u8]) -> String {
    values::text_or_hex(state, |character| character != '\0')
}

fn report_of(verdict: ExecVerdict) -> Outcome {
    match verdict {
        ExecVerdict::Done(output) if Bytes::is_empty(&output) => Outcome::complete(),
        ExecVerdict::Done(output) => Outcome::complete_with(output),
        ExecVerdict::Retry(reason)
        | ExecVerdict::InvalidDefer(reason)
        | ExecVerdict::Killed(reason)
        | ExecVerdict::Crashed(reason) => Outcome::retry(reason),
        ExecVerdict::Defer { after, state, .. } => Outcome::defer(after, state),
        ExecVerdict::Unavailable(reason) => Outcome::unavailable(INITIAL_SUSPENSION, reason),
        ExecVerdict::Reject(reason) => Outcome::reject(reason),
        ExecVerdict::Filter(reason) => Outcome::filter(reason),
    }
}

#[cfg(test)]
mod tests {

    use clap::Parser;

    use ordo_demo::stages::StageResult;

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
        let unchanged = format!("{:?}", report_of(ExecVerdict::Done(Bytes::new())));
        assert_eq!(unchanged, "Complete");
        let changed = format!("{:?}", report_of(ExecVerdict::Done("ab".into())));
        assert!(changed.contains("payload_bytes: Some(2)"), "{changed}");
    }

    #[test]
    fn an_outage_and_a_deferral_are_reported_as_such() {
        let reported = |verdict| format!("{:?}", report_of(verdict));
        let unavailable = reported(ExecVerdict::Unavailable("no answer".into()));
        assert_eq!(unavailable, "Unavailable(\"no answer\")");
        let deferred = ExecVerdict::Defer {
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
