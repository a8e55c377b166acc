//! The top-level command line: the list of commands, argument parsing, and dispatch to each command's module.

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Result;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use ordo_bench as bench;
use ordo_demo as demo;

use crate::args::Global;
use crate::commands::{
    access, apply, audit, backup, cancel, cert, cluster, completions, config, consume, context,
    delivery, dlq, gateway, held, interface, manpages, message, order, produce, repair, resend,
    resolve, restore, serve, token, watch, web, why, work,
};
use crate::commands::{clients, dev, status};

/// The text that `--version` prints after the program's name. The version number comes last, where scripts expect it.
/// `-V` prints only the number.
const LONG_VERSION: &str = concat!(
    "(commit ",
    env!("ORDO_COMMIT"),
    env!("ORDO_BUILD_NOTICE"),
    ") ",
    env!("CARGO_PKG_VERSION")
);

/// Returns a notice that explains how to get an optimized build, or `None` if this build is optimized.
pub fn build_notice() -> Option<String> {
    let notice = env!("ORDO_BUILD_NOTICE").strip_prefix("; ")?;
    Some(format!("this program is {notice}"))
}

/// Ordo: a replicated resequencer. It processes in parallel, and delivers in order.
#[derive(Debug, Parser)]
#[command(name = "ordo", version, propagate_version = true, max_term_width = 100)]
#[command(long_version = LONG_VERSION)]
#[command(after_long_help = "Exit status:\n  \
                  0  Success\n  \
                  1  Failure; the command may have taken effect in part or in full\n  \
                  2  Invalid usage or configuration\n  \
                  3  Not found\n  \
                  4  Conflict with the current state\n  \
                  5  Temporarily unavailable; it is safe to run the same command again\n  \
                  6  Not authenticated, or denied\n\n\
                  Durations take a unit: 350ms, 30s, 15m, 1.5h, 1h30m, 7d. Sizes are in bytes or take a unit: k, \
                  M, G, KiB, MiB and GiB are powers of 1,024; kB, MB and GB are powers of 1,000.")]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// All commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a node.
    Serve(serve::Args),
    /// Run one node and the console, with data kept between runs.
    Dev(dev::Args),
    /// Simulate a hospital or a shop on three local nodes, with faults.
    Demo(demo::Args),
    /// Measure throughput, latency and resource use.
    ///
    /// It starts a local three-node cluster, and verifies every delivery.
    Bench(bench::Args),
    /// Create, show, change, pause, migrate, repair or delete interfaces.
    #[command(subcommand)]
    Interface(interface::Command),
    /// Make the interfaces match a TOML or CSV file.
    Apply(apply::Args),
    /// Send messages to an interface.
    Produce(produce::Args),
    /// Build a message from items, and inspect or abandon such orders.
    #[command(subcommand)]
    Order(order::Command),
    /// Run a worker that processes messages in one or more stages.
    Work(work::Args),
    /// Receive an interface's messages in order.
    Consume(consume::Args),
    /// List, count, find, show and read messages, and show their history.
    #[command(subcommand)]
    Message(message::Command),
    /// Stream message outcomes as they happen.
    Watch(watch::Args),
    /// List, verify and export the audit trail, and set its retention.
    #[command(subcommand)]
    Audit(audit::Command),
    /// Show what needs attention, by cause, and the commands that fix it.
    Status(status::Args),
    /// List the connected workers and consumers.
    Clients(clients::Args),
    /// Explain what an interface is waiting for.
    Why(why::Args),
    /// List what waits for an operator, and the commands that resolve it.
    Held(held::Args),
    /// Retry, skip or edit a failed or rejected message, or a held key.
    Resolve(resolve::Args),
    /// Cancel a message, for all destinations or for one.
    ///
    /// Before its release it is canceled for all destinations, and afterward for one.
    Cancel(cancel::Args),
    /// Resend, correct or reprocess messages.
    Resend(resend::Args),
    /// Show, repeat, accept and abandon open repairs.
    #[command(subcommand)]
    Repair(repair::Command),
    /// Count, list, show, redrive, edit, discard and export dead letters.
    #[command(subcommand)]
    Dlq(dlq::Command),
    /// Hold, resume, skip or mark as received; dismiss late rejections.
    #[command(subcommand)]
    Delivery(delivery::Command),
    /// Form, inspect, resize, upgrade, maintain and recover the cluster.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Create, list, verify and prune backups, and generate their keys.
    #[command(subcommand)]
    Backup(backup::Command),
    /// Create a new cluster's first node from a backup.
    Restore(restore::Args),
    /// Create a CA, and issue, renew and show certificates.
    #[command(subcommand)]
    Cert(cert::Command),
    /// Create, list and revoke tokens, and generate the first admin's.
    #[command(subcommand)]
    Token(token::Command),
    /// Manage and check roles and denied certificates; end a lock-out.
    #[command(subcommand)]
    Access(access::Command),
    /// Add, use, list and remove stored addresses and credentials.
    #[command(subcommand)]
    Context(context::Command),
    /// Run or check an HL7 and webhook gateway, or list what it refused.
    Gateway(gateway::Args),
    /// Serve the web console and the HTTP API.
    Web(web::Args),
    /// Check a node's configuration.
    #[command(subcommand)]
    Config(config::Command),
    /// Print a shell completion script.
    Completions(completions::Args),
    /// Write a man page for each command.
    Manpages(manpages::Args),
}

/// Commands that can run with or without a subcommand. Their own options have no effect on a subcommand, so the
/// combination is refused.
const SUBCOMMAND_IS_OPTIONAL: [&str; 3] = ["bench", "demo", "gateway"];

impl Cli {
    /// Parses a command line, and refuses a parent command's options if they are combined with a subcommand. clap's
    /// `args_conflicts_with_subcommands` cannot do this, because it refuses global options too.
    pub fn from_words(words: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let mut root = Self::command();
        let mut matches = root.try_get_matches_from_mut(words)?;
        if let Some((name, given)) = matches.subcommand()
            && SUBCOMMAND_IS_OPTIONAL.contains(&name)
            && let Some(subcommand) = given.subcommand_name()
            && let Some(command) = root.find_subcommand_mut(name)
        {
            let misplaced = command.get_arguments().find(|option| {
                let id = option.get_id();
                !option.is_global_set()
                    && given.ids().any(|present| present == id)
                    && given.value_source(id.as_str()) == Some(ValueSource::CommandLine)
            });
            if let Some(option) = misplaced {
                let text = format!("the subcommand '{subcommand}' cannot be used with '{option}'");
                return Err(command.error(ErrorKind::ArgumentConflict, text));
            }
        }
        Self::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut root))
    }

    /// Runs the command.
    pub async fn run(self) -> Result<ExitCode> {
        let global = &self.global;
        match self.command {
            Command::Demo(args) => return demo::run(global, args).await,
            Command::Bench(args) => {
                if let Some(notice) = build_notice() {
                    eprintln!("ordo: warning: {notice}");
                }
                return bench::run(global, args).await;
            }
            Command::Access(command) => return access::run(global, command).await,
            Command::Status(args) => return status::run(global, args).await,
            Command::Dev(args) => dev::run(global, args).await?,
            Command::Serve(_) => {
                unreachable!("main runs a node, on the runtime of its configuration")
            }
            Command::Interface(command) => interface::run(global, command).await?,
            Command::Apply(args) => apply::run(global, args).await?,
            Command::Produce(args) => produce::run(global, args).await?,
            Command::Order(command) => order::run(global, command).await?,
            Command::Work(args) => work::run(global, args).await?,
            Command::Consume(args) => consume::run(global, args).await?,
            Command::Message(command) => message::run(global, command).await?,
            Command::Watch(args) => watch::run(global, args).await?,
            Command::Audit(command) => audit::run(global, command).await?,
            Command::Why(args) => why::run(global, args).await?,
            Command::Clients(args) => clients::run(global, args).await?,
            Command::Held(args) => held::run(global, args).await?,
            Command::Resolve(args) => resolve::run(global, args).await?,
            Command::Cancel(args) => cancel::run(global, args).await?,
            Command::Resend(args) => resend::run(global, args).await?,
            Command::Repair(command) => repair::run(global, command).await?,
            Command::Dlq(command) => dlq::run(global, command).await?,
            Command::Delivery(command) => delivery::run(global, command).await?,
            Command::Cluster(command) => cluster::run(global, command).await?,
            Command::Backup(command) => backup::run(global, command).await?,
            Command::Restore(args) => restore::run(global, args).await?,
            Command::Cert(command) => cert::run(global, command)?,
            Command::Token(command) => token::run(global, command).await?,
            Command::Context(command) => context::run(global, command)?,
            Command::Gateway(args) => gateway::run(global, args).await?,
            Command::Web(args) => web::run(global, args).await?,
            Command::Config(command) => config::run(global, command)?,
            Command::Completions(args) => completions::run(&args, Self::command())?,
            Command::Manpages(args) => manpages::run(global, &args, Self::command())?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::args::OutputFormat;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn only_global_options_may_stand_before_an_optional_subcommand() {
        let parse = |line: String| Cli::from_words(line.split(' ').map(OsString::from));
        for (command, own, subcommand) in [
            ("gateway", "-c a", "check -c b"),
            ("bench", "--rate 1", "limits"),
            ("demo", "--secure", "shipping"),
        ] {
            let cli = parse(format!("ordo {command} -o json {subcommand}")).unwrap();
            assert_eq!(cli.global.output, OutputFormat::Json);
            let error = parse(format!("ordo {command} {own} {subcommand}")).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ArgumentConflict);
        }
    }

    #[test]
    fn the_cluster_is_a_list_of_addresses() {
        let cli = Cli::try_parse_from(["ordo", "why", "x", "--cluster", "a:1,b:2"]).unwrap();
        assert_eq!(cli.global.cluster, ["a:1", "b:2"]);
        let default = Cli::command().render_long_help().to_string();
        assert!(default.contains("127.0.0.1:7420"), "{default}");
        let cli = Cli::try_parse_from(["ordo", "-o", "json", "why", "x"]).unwrap();
        assert_eq!(cli.global.output, OutputFormat::Json);
    }
}
