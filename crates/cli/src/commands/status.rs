//! `ordo status`: lists the problems that need attention, or acts as a monitoring plugin with `--check`.

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::{Error, Result, bail};
use ordo_operations::attention::{self, CheckState, MonitoringCheck};
use ordo_operations::query::no_such_prefix;

use crate::args::{self, Global};
use crate::exit::{Exit, NotFoundError, UnavailableError};
use crate::output::{self, Output};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The exit status is 0 whatever problems are found, and 5 if no leader with a quorum responds.\n\n\
                  Exit status with --check:\n  \
                  0  OK: no problem, or only notices\n  \
                  1  WARNING\n  \
                  2  CRITICAL, also if there is no quorum or no node answers\n  \
                  3  UNKNOWN: invalid usage, refused credentials, or another error"
)]
pub struct Args {
    /// Examine only interfaces whose names start with this prefix. Problems of the cluster are always shown.
    #[arg(long, value_parser = args::not_blank)]
    prefix: Option<String>,
    /// Act as a Nagios or Icinga plugin: print one line with performance data, and exit with the plugin's status.
    #[arg(long)]
    pub check: bool,
}

pub async fn run(global: &Global, args: Args) -> Result<ExitCode> {
    let prefix = args.prefix.unwrap_or_default();
    let attention = attention::fetch(&global.admin()?, &prefix).await?;
    // Fail if the prefix matches no interface. A mistyped prefix would otherwise look healthy.
    if !prefix.is_empty()
        && attention
            .totals
            .is_some_and(|totals| totals.interfaces == 0)
    {
        bail!(NotFoundError(no_such_prefix(&prefix)));
    }
    if args.check {
        return Ok(report(&MonitoringCheck::from(&attention)));
    }
    // Defer any print error: a closed pipe counts as success and would hide an unavailable cluster.
    let printed = Output::new(global.output).done(&attention.text(), &attention);
    if attention.totals.is_none() {
        let cluster = &attention.cluster;
        let why = if cluster.is_superseded() {
            "while the cluster is superseded"
        } else if cluster.confirmed || cluster.unreachable_leader_id.is_some() {
            "without a response from the leader"
        } else {
            "without a quorum"
        };
        bail!(UnavailableError(format!(
            "{why}, the interfaces cannot be examined"
        )));
    }
    printed.map(|()| ExitCode::SUCCESS)
}

/// Reports a failure of `ordo status --check` in the monitoring plugin format: CRITICAL if the cluster is unavailable,
/// and otherwise UNKNOWN.
pub fn report_check_error(error: &Error) -> ExitCode {
    let state = match Exit::of(error) {
        Exit::Unavailable => CheckState::Critical,
        _ => CheckState::Unknown,
    };
    report(&MonitoringCheck::new(state, &format!("{error:#}")))
}

/// Reports a usage error as UNKNOWN if the command line was meant as `ordo status --check`, because a monitoring system
/// would read the usual exit status 2 as CRITICAL. Returns `None` for any other command line.
pub fn report_check_usage_error(
    error: &clap::Error,
    command: &clap::Command,
    words: impl Iterator<Item = OsString>,
) -> Option<ExitCode> {
    let words: Vec<_> = words.collect();
    (error.use_stderr() && is_check(command, &words)).then(|| {
        let text = error.to_string();
        let line = text.lines().next().unwrap_or_default();
        report(&MonitoringCheck::new(
            CheckState::Unknown,
            line.trim_start_matches("error: "),
        ))
    })
}

/// Returns true if a command line that failed to parse was meant as `ordo status --check`.
fn is_check(command: &clap::Command, words: &[OsString]) -> bool {
    let parsed = command
        .clone()
        .ignore_errors(true)
        .try_get_matches_from(words)
        .ok();
    // Parsing stops at the error, which may precede the subcommand. In that case, use the first word that names a
    // subcommand.
    let first_named = || {
        let mut names = words.iter().skip(1);
        names
            .find_map(|word| command.find_subcommand(word))
            .map(clap::Command::get_name)
    };
    let name = parsed
        .as_ref()
        .and_then(|matches| matches.subcommand_name());
    let is_flag = |word: &OsString| word.to_string_lossy().split('=').next() == Some("--check");
    name.or_else(first_named) == Some("status") && words.iter().any(is_flag)
}

fn report(check: &MonitoringCheck) -> ExitCode {
    // Ignore any print error: the exit status carries the result even if nobody reads the output.
    let _ = output::line(&check.line);
    ExitCode::from(check.state as u8)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};
    use ordo_client::proto::{self, ProblemKind};
    use ordo_operations::attention::Problem;

    use crate::cli::Cli;

    #[test]
    fn every_suggested_command_can_be_parsed() {
        let kinds = (0..100).filter_map(|number| ProblemKind::try_from(number).ok());
        let cases = [
            (1, "in/a", ""),
            (1, "-a", "-"),
            (9, "in/a", ""),
            (9, "in/a", "in/"),
            (9, "-a", "-a"),
        ];
        for (kind, (interfaces, name, prefix)) in
            kinds.flat_map(|kind| cases.map(|case| (kind, case)))
        {
            let wire = proto::Problem {
                id: "0123456789ab".to_owned(),
                kind: kind.into(),
                destination: "-lab".to_owned(),
                dead_letter_group: "ba9876543210".to_owned(),
                interfaces,
                count: 1,
                examples: vec![proto::ProblemExample {
                    interface: name.to_owned(),
                    sequence: 7,
                    turn: 2,
                    ..Default::default()
                }],
                ..Default::default()
            };
            let commands = Problem::new(wire, prefix, 0).commands;
            assert!(!commands.is_empty(), "{kind:?}");
            for remedy in commands {
                let parsed = Cli::try_parse_from(remedy.command.split(' '));
                assert!(parsed.is_ok(), "{}: {parsed:?}", remedy.command);
            }
        }
    }

    #[test]
    fn only_a_misused_status_command_answers_as_a_plugin() {
        for (line, expected) in [
            ("ordo status --check --bogus", true),
            ("ordo --bogus status --check", true),
            ("ordo --context dev status --check=1", true),
            ("ordo status --bogus", false),
            ("ordo apply status --check --bogus", false),
            ("ordo --context status apply x --check --bogus", false),
        ] {
            let words: Vec<_> = line.split(' ').map(Into::into).collect();
            let is_check = super::is_check(&Cli::command(), &words);
            assert_eq!(is_check, expected, "{line}");
        }
    }
}
