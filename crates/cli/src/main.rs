//! The `ordo` command.

mod cli;
mod commands;
mod input;
mod logs;
mod views;

use std::io;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;
use ordo_cli_support::{args, escape, exit, output, values};
use ordo_client::Reason;
use ordo_node::ServeError;
use tokio::runtime::{Builder, Runtime};

use args::OutputFormat;
use cli::{Cli, Command};
use exit::Exit;

fn main() -> ExitCode {
    let cli = Cli::parse();
    let output = cli.global.output;
    let global = cli.global.clone();
    match run(cli) {
        Ok(code) => code,
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            let status = exit_status(&error);
            match output {
                OutputFormat::Table => {
                    let cluster = global.addresses().unwrap_or_default().join(",");
                    let text = format!("ordo: {error:#}{}", hint(&error, &cluster));
                    eprintln!("{}", escape::lines(&text));
                }
                OutputFormat::Json => eprintln!("{}", escape::json(&views::error(&error, status))),
            }
            ExitCode::from(status)
        }
    }
}

fn run(cli: Cli) -> Result<ExitCode> {
    let serves = matches!(cli.command, Command::Serve(_));
    let default = match cli.command {
        // The details of consensus are for its developers; an unreachable node is logged by Ordo itself, once. h2 warns
        // of every connection that it closes for a flood of resets.
        Command::Serve(_) | Command::Gateway(_) => "info,openraft=error,h2=error",
        _ => "error",
    };
    logs::init(&cli.global, default)?;
    let few_threads = serves || matches!(cli.command, Command::Bench(_));
    let runtime = runtime(few_threads).context("starting the runtime")?;
    let result = runtime.block_on(cli.run());
    if serves {
        ordo_node::serve::leave(runtime);
    }
    result
}

/// Creates the runtime. With few cores, a node's sockets and consensus share one thread, and so do the benchmark's clients:
/// the log writer and the state have threads of their own, and switching between more threads costs more than it gains.
fn runtime(few_threads: bool) -> io::Result<Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if few_threads && cores <= 2 {
        Builder::new_current_thread().enable_all().build()
    } else {
        Builder::new_multi_thread().enable_all().build()
    }
}

/// Chooses the exit status for an error. A stopped node has statuses of its own, which tell a supervisor whether
/// starting it again makes sense.
fn exit_status(error: &anyhow::Error) -> u8 {
    let node = error
        .chain()
        .find_map(|cause| cause.downcast_ref::<ServeError>());
    node.map_or_else(|| Exit::of(error) as u8, ServeError::exit_status)
}

/// If no node was reached, names the addresses that were tried; for a feature that is not enabled, the command.
fn hint(error: &anyhow::Error, cluster: &str) -> String {
    const RAISE: &str = "ordo cluster level raise";
    let Some(refusal) = error.chain().find_map(views::refusal_of) else {
        return String::new();
    };
    match refusal.reason {
        Reason::Unspecified => {
            format!("\n      addresses tried: {cluster} (--cluster, ORDO_CLUSTER)")
        }
        Reason::FeatureLevel if !refusal.text.contains(RAISE) => {
            format!("\n      upgrade all nodes, then run `{RAISE}`")
        }
        _ => String::new(),
    }
}

/// Returns true if the reader of our output has closed it.
fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let pipe = |cause: &(dyn std::error::Error + 'static)| {
        cause
            .downcast_ref::<io::Error>()
            .is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    };
    error.chain().any(pipe)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

    use ordo_client::proto::Held;

    use super::*;

    #[test]
    fn the_commands_that_the_demo_shows_can_be_parsed() {
        let message = Held {
            interface: "surgery".to_owned(),
            sequence: 9,
            turn: 2,
            ..Held::default()
        };
        let key = Held {
            key: "4711".into(),
            generation: 1,
            ..message.clone()
        };
        for held in [message, key] {
            let command = ordo_demo::resolve_command(&held);
            let parsed = Cli::try_parse_from(command.split(' ')).unwrap();
            assert!(matches!(parsed.command, Command::Resolve(_)), "{command}");
        }
    }
}
