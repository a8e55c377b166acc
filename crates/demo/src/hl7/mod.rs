//! `ordo demo hl7`: shows what Ordo is for, on one machine and in half a minute.
//!
//! The demo runs three real node processes, an MLLP gateway, two workers for each stage and two simulated laboratories.
//! Orders arrive on four interfaces, and invalid orders are refused to their senders. Several faults are injected:
//! - The leader is killed.
//! - A laboratory is down for a few seconds.
//! - A stage fails for every message until the service behind it recovers.
//! - One order crashes the workers.
//! - Two orders fail and hold back later orders until an operator corrects them.
//!
//! At the end, the laboratories' records are compared with the outcome that the cluster reports for every sequence.

mod faults;
mod feed;
mod follower;
mod identities;
mod messages;
mod operator;
mod outage;
mod participants;
mod report;
mod routing;
mod scenario;
mod security;
mod workers;

pub use operator::resolve_command;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use ordo_cli_support::args::Global;
use ordo_cli_support::nodes::{Console, DetachedNodes, InterruptedError, LocalNodesOptions, Nodes};
use ordo_cli_support::output::{self, Output};
use ordo_cli_support::shutdown::Signals;
use ordo_format::values::shell_word;
use serde_json::json;

use super::screen::Screen;
use messages::DemoMessages;
use report::Report;

/// The demo's interfaces, one for each ordering system, as (name, prefix of the generated control ids).
pub const INTERFACES: [(&str, &str); 4] = [
    ("emergency", "EMR"),
    ("intensive", "ICU"),
    ("surgery", "SUR"),
    ("wards", "WRD"),
];
/// Index of the interface with the order that crashes workers.
const INTENSIVE: usize = 1;
/// Index of the interface on which a failed order holds all later messages.
const SURGERY: usize = 2;
/// Index of the interface on which a failed order holds the same patient's later orders until an operator corrects it.
const WARDS: usize = 3;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Total number of messages to generate. With fewer than 40, no worker crashes, no stage breaks and no message is held.
    #[arg(long, value_name = "COUNT", default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    messages: u64,
    /// Messages per second, across all interfaces.
    #[arg(long, value_name = "COUNT", default_value_t = 12.0, value_parser = rate)]
    rate: f64,
    /// Send these HL7 files instead (one message per file), round-robin across the interfaces.
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with = "messages")]
    file: Vec<PathBuf>,
    /// Send the .hl7 files in this directory instead.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["messages", "file"])]
    dir: Option<PathBuf>,
    /// Inject no faults: run quietly and print delivery latencies.
    #[arg(long)]
    no_faults: bool,
    /// Require TLS and roles, also use TLS for MLLP, and show a refused call, a revoked token and the audit trail.
    #[arg(long)]
    secure: bool,
    /// Leave the cluster running with a console, and print its address and commands to try.
    #[arg(long)]
    keep: bool,
    /// Seed for the generated orders and the workers' pace.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    seed: u64,
}

fn rate(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(rate) if (0.1..=10_000.0).contains(&rate) => Ok(rate),
        _ => Err("allowed: a number from 0.1 to 10000".to_owned()),
    }
}

/// Runs the demo. The exit status is 0 only if no message was reordered, lost or filed twice.
pub async fn run(global: &Global, args: Args) -> Result<ExitCode> {
    let mut signals = Signals::new()?;
    let output = Output::new(global.output);
    let messages = DemoMessages::of(&args)?;
    let all = messages.by_interface.iter().flatten();
    let widths = all.map(|message| message.display_id.len());
    let screen = Screen::new(output.is_json(), args.no_faults, widths.max().unwrap_or(0));
    let setup = LocalNodesOptions {
        keep: args.keep,
        secure: args.secure,
        ..LocalNodesOptions::default()
    };
    let mut nodes = Nodes::configure(setup).context("preparing three nodes")?;
    let played = tokio::select! {
        played = scenario::play(&args, &messages, &screen, &mut nodes) => played,
        () = signals.recv() => Err(InterruptedError.into()),
    };
    screen.finish();
    match played {
        Ok(report) => {
            show(&report, output, &args)?;
            if args.keep {
                let console = nodes.start_console().await;
                leave(nodes, console.as_ref().ok(), output)?;
                console?;
            } else {
                nodes.end().await;
            }
            Ok(if report.is_clean() {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            })
        }
        Err(error) => {
            let last_words = if error.is::<InterruptedError>() {
                String::new()
            } else {
                nodes.recent_log_problems()
            };
            nodes.end().await;
            if !last_words.is_empty() {
                eprintln!("{last_words}");
            }
            Err(error)
        }
    }
}

fn show(report: &Report, output: Output, args: &Args) -> Result<()> {
    if output.is_json() {
        return output.json_line(report);
    }
    output::line(&report.text(args.no_faults))
}

/// Leaves the nodes running (`--keep`), and prints how to use and stop them.
fn leave(nodes: Nodes, console: Option<&Console>, output: Output) -> Result<()> {
    let addresses = nodes.addresses().join(",");
    let admin = nodes.security().map(|security| security.admin().clone());
    let DetachedNodes {
        mut pids,
        directory,
    } = nodes.detach();
    pids.extend(console.map(|console| console.pid));
    if output.is_json() {
        let mut left = json!({ "cluster": addresses, "pids": pids, "folder": directory });
        if let Some(console) = console {
            left["console"] = json!({ "url": console.url, "token_file": console.token_file });
        }
        if let Some(files) = admin {
            left["admin"] =
                json!({ "ca": files.ca, "certificate": files.certificate, "key": files.key });
        }
        return output.json_line(&left);
    }
    let credentials = admin.map_or_else(String::new, |files| {
        let [ca, certificate, key] = [files.ca, files.certificate, files.key]
            .map(|path| shell_word(&path.display().to_string()));
        format!(" ORDO_CA={ca} ORDO_CERT={certificate} ORDO_KEY_FILE={key}")
    });
    let ordo = std::env::args().next().unwrap_or_else(|| "ordo".to_owned());
    let pids = pids
        .iter()
        .map(u32::to_string)
        .collect::<Vec<_>>()
        .join(" ");
    let one = INTERFACES[0].0;
    let two = INTERFACES[1].0;
    let directory = directory.display();
    let console = console.map_or_else(String::new, |console| {
        let login = console.token_file.as_ref();
        let login = login.map(|file| format!(" (log in with the token in {})", file.display()));
        format!(
            " Its console:\n\n  {}{}\n",
            console.url,
            login.unwrap_or_default()
        )
    });
    output::line(&format!(
        "\nThe cluster is still running.{console}\nCommands to try:\n\n  \
         export ORDO_CLUSTER={addresses}{credentials}\n  \
         {ordo} status\n  \
         {ordo} cluster status\n  \
         {ordo} interface list\n  \
         {ordo} held\n  \
         {ordo} dlq list {two}\n  \
         {ordo} message list {one}\n  \
         {ordo} message show {one} 1\n  \
         {ordo} why {two}\n  \
         {ordo} interface create mine && echo hello | {ordo} produce mine && {ordo} consume mine --count 1\n  \
         {ordo} work --stage validate enrich route\n  \
         {ordo} gateway --listen {one}=127.0.0.1:2575\n\n\
         To stop it:\n\n  kill {pids}; rm -r {directory}"
    ))
}

#[cfg(test)]
mod tests {

    use clap::Parser;

    use super::super::DemoCommand;
    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: crate::Args,
    }

    fn args(line: &[&str]) -> Result<Args, clap::Error> {
        Ok(Line::try_parse_from([&["demo"], line].concat())?.args.hl7)
    }

    #[test]
    fn the_demonstration_has_defaults() {
        let args = args(&[]).unwrap();
        assert_eq!(
            (args.messages, args.rate, args.no_faults, args.keep),
            (200, 12.0, false, false)
        );
    }

    #[test]
    fn its_short_name_is_demo_alone() {
        let line = Line::try_parse_from(["demo", "hl7", "--messages", "60"]).unwrap();
        assert!(matches!(line.args.story, Some(DemoCommand::Hl7(args)) if args.messages == 60));
        assert_eq!(args(&["--messages", "60"]).unwrap().messages, 60);
    }

    #[test]
    fn only_the_hospital_demo_can_be_secure() {
        assert!(args(&["--secure"]).unwrap().secure);
        assert!(args(&["shipping", "--secure"]).is_err());
    }

    #[test]
    fn wrong_figures_are_refused() {
        assert!(args(&["--rate", "0"]).is_err());
        assert!(args(&["--messages", "0"]).is_err());
        assert!(args(&["--dir", "x", "--messages", "5"]).is_err());
        assert!(args(&["--rate", "12", "--messages", "600", "--no-faults"]).is_ok());
    }
}
