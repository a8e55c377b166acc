//! `ordo cluster can-stop`: checks whether the cluster keeps working if a given node stops now.

use std::time::Duration;

use anyhow::{Error, Result};
use ordo_client::{Admin, Reason};
use ordo_operations::cluster::{CanStop, StopVerdict, can_stop};
use ordo_operations::refused;
use ordo_wire::status::Failure;
use tokio::time::Instant;

use super::RetryPacer;
use crate::args;
use crate::exit::{ConflictError, Exit, NotFoundError, UnavailableError};
use crate::output::{Output, note};

#[derive(Debug, clap::Args)]
#[command(after_help = "Exit status:\n  \
                        0  The node can be stopped\n  \
                        3  It is not a member\n  \
                        4  The cluster has too few voters to work without it\n  \
                        5  Not now: the other voters are not a healthy quorum, or do not respond\n  \
                        6  The caller lacks the role viewer on all interfaces")]
pub struct Args {
    /// The node's id.
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(u64).range(1..))]
    node_id: u64,
    /// Repeat the check for up to this time while the answer is "not now".
    #[arg(long, value_name = "TIME", value_parser = args::seconds)]
    wait: Option<Duration>,
}

pub async fn run(admin: &Admin, named: &[String], args: Args, output: Output) -> Result<()> {
    let began = Instant::now();
    let mut waiting = RetryPacer::default();
    loop {
        let result = can_stop(admin, named, args.node_id).await;
        let may_wait = args.wait.is_some_and(|wait| began.elapsed() < wait);
        let reason = match result.map_err(Error::from) {
            Ok(result) if may_wait && result.verdict == StopVerdict::NotNow => text(&result),
            Err(error) if may_wait && Exit::of(&error) == Exit::Unavailable => error.to_string(),
            result => return report(&result?, output),
        };
        waiting.pause(reason).await;
    }
}

fn text(result: &CanStop) -> String {
    let problems = result.problems.iter().map(|problem| format!("; {problem}"));
    result.sentence.clone() + &problems.collect::<String>()
}

fn report(result: &CanStop, output: Output) -> Result<()> {
    for warning in &result.warnings {
        note(&format!("warning: {warning}"));
    }
    let text = text(result);
    let error = match result.verdict {
        StopVerdict::Safe => return output.done(&text, result),
        StopVerdict::NotNow => Error::from(UnavailableError(text)),
        StopVerdict::TooFewVoters => ConflictError(text).into(),
        StopVerdict::NotMember => NotFoundError(text).into(),
        StopVerdict::Hidden => refused(Failure::new(Reason::PermissionDenied, text)).into(),
    };
    if output.is_json() {
        // Ignore any print error: a closed pipe counts as success and would hide the negative verdict.
        let _ = output.json_line(result);
    }
    Err(error)
}
