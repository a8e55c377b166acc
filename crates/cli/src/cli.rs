//! The command line as a whole: its commands, and the choice between them.

use std::process::ExitCode;

use anyhow::Result;
use clap::{CommandFactory, Parser, Subcommand};
use ordo_bench as bench;
use ordo_demo as demo;

use crate::args::Global;
use crate::commands::{
    audit, cancel, cluster, completions, config, consume, delivery, dlq, gateway, held, interface,
    message, order, produce, resend, resolve, serve, watch, why, work,
};

/// Ordo: a clustered sequencer. Messages are worked on in any order and delivered in order.
#[derive(Debug, Parser)]
#[command(name = "ordo", version, propagate_version = true, max_term_width = 100)]
#[command(
    after_help = "Exit status: 0 success, 1 failure, 2 usage, 3 not found, 4 conflict, \
                        5 unavailable now: the same command may be run again, and does nothing twice."
)]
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
    /// Run a complete program on three nodes on this machine, whose leader is killed.
    Demo(demo::Args),
    /// Measure throughput, latencies and costs of three nodes on this machine, and check every delivery.
    Bench(bench::Args),
    /// Create, list, show and change interfaces.
    #[command(subcommand)]
    Interface(interface::Command),
    /// Hand messages to an interface.
    Produce(produce::Args),
    /// Hand an order over in parts: begin, add items, finish.
    #[command(subcommand)]
    Order(order::Command),
    /// Work on messages in stages.
    Work(work::Args),
    /// Receive an interface's messages in order.
    Consume(consume::Args),
    /// Look at one message, or find messages.
    #[command(subcommand)]
    Message(message::Command),
    /// Tell what becomes of messages, as it happens.
    Watch(watch::Args),
    /// What operators did, and whether everything is accounted for.
    #[command(subcommand)]
    Audit(audit::Command),
    /// Explain what an interface is waiting for.
    Why(why::Args),
    /// List everything that waits for a person, and the commands that decide.
    Held(held::Args),
    /// Decide about a message that failed or was refused, or about a held key.
    Resolve(resolve::Args),
    /// Stop a message: for everybody before its release, or for one destination after it.
    Cancel(cancel::Args),
    /// Send delivered messages to a destination once more.
    Resend(resend::Args),
    /// List, show, redrive, edit, discard and export dead letters.
    #[command(subcommand)]
    Dlq(dlq::Command),
    /// Give up the message that a destination is waiting for, or try it now.
    #[command(subcommand)]
    Delivery(delivery::Command),
    /// Manage the cluster's members and its leader.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Carry HL7 over MLLP in and out of the cluster.
    Gateway(gateway::Args),
    /// Check a node's configuration.
    #[command(subcommand)]
    Config(config::Command),
    /// Print completions for a shell.
    Completions(completions::Args),
}

impl Cli {
    /// Runs the command.
    pub async fn run(self) -> Result<ExitCode> {
        let global = &self.global;
        match self.command {
            Command::Demo(args) => return demo::run(global, args).await,
            Command::Bench(args) => return bench::run(global, args).await,
            Command::Serve(args) => serve::run(args).await?,
            Command::Interface(command) => interface::run(global, command).await?,
            Command::Produce(args) => produce::run(global, args).await?,
            Command::Order(command) => order::run(global, command).await?,
            Command::Work(args) => work::run(global, args).await?,
            Command::Consume(args) => consume::run(global, args).await?,
            Command::Message(command) => message::run(global, command).await?,
            Command::Watch(args) => watch::run(global, args).await?,
            Command::Audit(command) => audit::run(global, command).await?,
            Command::Why(args) => why::run(global, args).await?,
            Command::Held(args) => held::run(global, args).await?,
            Command::Resolve(args) => resolve::run(global, args).await?,
            Command::Cancel(args) => cancel::run(global, args).await?,
            Command::Resend(args) => resend::run(global, args).await?,
            Command::Dlq(command) => dlq::run(global, command).await?,
            Command::Delivery(command) => delivery::run(global, command).await?,
            Command::Cluster(command) => cluster::run(global, command).await?,
            Command::Gateway(args) => gateway::run(global, args).await?,
            Command::Config(command) => config::run(global, command)?,
            Command::Completions(args) => completions::run(&args, Self::command())?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

    use super::*;
    use crate::args::OutputFormat;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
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
