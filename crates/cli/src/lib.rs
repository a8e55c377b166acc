//! The `ordo` command. This crate is a library so that the end-to-end tests can link the same code into their own
//! binary.

mod cli;
mod commands;
#[cfg(all(target_arch = "x86_64", target_feature = "pclmulqdq"))]
mod cpu;
mod help;
mod input;
mod logs;
mod staged_file;
mod stderr;
mod supervisor;
mod views;

use std::io;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::CommandFactory;
use clap::error::ErrorKind;
use ordo_cli_support::connection::ConnectionSettings;
use ordo_cli_support::{args, exit, output};
use ordo_client::Reason;
use ordo_format::{escape, values};
use ordo_node::ServeError;
use tokio::runtime::{Builder, Runtime};

use args::OutputFormat;
use cli::{Cli, Command};
use exit::Exit;

/// Parses this process's arguments, runs the command, prints any error, and returns the exit status.
pub fn main() -> ExitCode {
    #[cfg(all(target_arch = "x86_64", target_feature = "pclmulqdq"))]
    cpu::check();
    let cli = match Cli::from_words(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => {
            let words = std::env::args_os();
            let checked =
                commands::status::report_check_usage_error(&error, &Cli::command(), words);
            return checked.unwrap_or_else(|| report_usage_error(&error));
        }
    };
    let is_check = matches!(&cli.command, Command::Status(args) if args.check);
    let output = cli.global.output;
    let global = cli.global.clone();
    let code = match run(cli) {
        Ok(code) => code,
        Err(error) if is_check => commands::status::report_check_error(&error),
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            let status = exit_status(&error);
            let text = match output {
                OutputFormat::Table => {
                    let connection = global.connection().ok();
                    let text = format!("ordo: {error:#}{}", hint(&error, connection.as_ref()));
                    format!("{}\n", escape::lines(&text))
                }
                OutputFormat::Json => format!("{}\n", escape::json(&views::error(&error, status))),
            };
            stderr::write(supervisor::with_priority(tracing::Level::ERROR, &text).as_bytes());
            ExitCode::from(status)
        }
    };
    stderr::drain();
    code
}

/// Prints the help page or the usage error that clap produced. Special characters are escaped, because the error may
/// quote an argument.
fn report_usage_error(error: &clap::Error) -> ExitCode {
    if matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    ) {
        // Parse again with the customized help, which prints the page and exits. That help is built only here, so that
        // other invocations avoid the cost.
        help::for_terminal().get_matches();
    }
    // For a missing subcommand, clap shows help only if no option is set, but an environment variable such as `USER`
    // sets one. So request the page explicitly.
    if error.kind() == ErrorKind::MissingSubcommand
        && let Err(page) =
            help::for_terminal().try_get_matches_from(std::env::args_os().chain(["-h".into()]))
    {
        eprint!("{}", escape::lines(&page.to_string()));
        return ExitCode::from(Exit::Usage as u8);
    }
    let is_plain =
        std::env::args_os().all(|word| !word.to_string_lossy().contains(escape::is_special));
    if is_plain || !error.use_stderr() {
        error.exit();
    }
    eprint!("{}", escape::lines(&error.to_string()));
    ExitCode::from(Exit::Usage as u8)
}

fn run(cli: Cli) -> Result<ExitCode> {
    let serves = matches!(cli.command, Command::Serve(_) | Command::Dev(_));
    let default = match cli.command {
        // openraft's logs are useful only to its developers, and Ordo itself logs an unreachable node, once. h2 would
        // warn about every connection that it closes because of a reset flood.
        Command::Serve(_) | Command::Gateway(_) => "info,openraft=error,h2=error",
        Command::Web(_) => "info,h2=error",
        Command::Dev(_) => "warn,openraft=error,h2=error",
        _ => "error",
    };
    let is_service = matches!(
        cli.command,
        Command::Serve(_) | Command::Gateway(_) | Command::Web(_)
    );
    if serves || is_service {
        stderr::start_writer_thread().context("starting the thread for log lines")?;
    }
    logs::init(&cli.global, default)?;
    if let Command::Serve(args) = cli.command {
        return serve(args).map(|()| ExitCode::SUCCESS);
    }
    let few_threads = serves || matches!(cli.command, Command::Bench(_));
    let runtime = runtime(few_threads).context("starting the runtime")?;
    if is_service {
        supervisor::reload_on_hangup(&runtime).context("catching SIGHUP")?;
    }
    let result = runtime.block_on(cli.run());
    if serves {
        ordo_node::serve::shut_down_runtime(runtime);
    }
    result
}

/// Runs a node with the configured number of threads.
fn serve(args: commands::serve::Args) -> Result<()> {
    let config = args.config()?;
    let runtime = match config.limits.threads {
        None => runtime(true),
        Some(1) => Builder::new_current_thread().enable_all().build(),
        Some(count) => Builder::new_multi_thread()
            .worker_threads(count as usize)
            .enable_all()
            .build(),
    };
    let runtime = runtime.context("starting the runtime")?;
    supervisor::reload_on_hangup(&runtime).context("catching SIGHUP")?;
    let result = runtime.block_on(commands::serve::run(args, config));
    ordo_node::serve::shut_down_runtime(runtime);
    result
}

/// Creates the tokio runtime, which is single-threaded if `few_threads` is set and the machine has at most two cores.
/// Nodes and the benchmark set that flag: the log writer and the state machine already have their own threads, so more
/// threads would cost more in context switches than they gain.
fn runtime(few_threads: bool) -> io::Result<Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if few_threads && cores <= 2 {
        Builder::new_current_thread().enable_all().build()
    } else {
        Builder::new_multi_thread().enable_all().build()
    }
}

/// Chooses the exit status for an error. A node's failures have dedicated statuses, which tell a supervisor whether a
/// restart can help.
fn exit_status(error: &anyhow::Error) -> u8 {
    let node = error
        .chain()
        .find_map(|cause| cause.downcast_ref::<ServeError>());
    let other = || commands::backup::repository::exit_of(error).unwrap_or_else(|| Exit::of(error));
    node.map_or_else(|| other() as u8, ServeError::exit_status)
}

/// Returns a hint to append to an error message, or an empty string. The hint names the addresses tried if no node was
/// reached, the command to run if the feature level is too low, or the options that may be missing if credentials were
/// refused.
fn hint(error: &anyhow::Error, connection: Option<&ConnectionSettings>) -> String {
    const RAISE: &str = "ordo cluster level raise";
    let Some(refusal) = error.chain().find_map(views::refusal_of) else {
        return String::new();
    };
    let skipped = connection.and_then(|connection| connection.skipped_context.as_ref());
    if let Some(name) = skipped
        && refusal.is_about_credentials()
    {
        return format!(
            "\n      the context {name} was not used, because --cluster has other addresses; add --context {name} to use \
             its credentials there"
        );
    }
    match refusal.reason {
        Reason::Unspecified if refusal.text.contains(ordo_tls::NEEDS_TLS) => {
            "\n      use --ca (ORDO_CA), or a context that has a CA".to_owned()
        }
        Reason::Unspecified => {
            let cluster = connection.map(|connection| connection.settings.addresses.join(","));
            format!(
                "\n      addresses tried: {} (--cluster, ORDO_CLUSTER)",
                cluster.unwrap_or_default()
            )
        }
        Reason::Unauthenticated => {
            "\n      credentials come from --token-file, --cert with --key-file, or a context"
                .to_owned()
        }
        Reason::FeatureLevel if !refusal.text.contains(RAISE) => {
            format!("\n      upgrade all nodes, then run `{RAISE}`")
        }
        _ => String::new(),
    }
}

/// Returns true if the error was caused by a broken pipe, which means that the reader of standard output has gone, as
/// with `| head`.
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

    use ordo_client::proto::Held;

    use super::*;

    #[test]
    fn refused_credentials_name_the_context_that_was_not_used() {
        let error = commands::needs_reader("exporting");
        assert_eq!(exit_status(&error), 6);
        assert_eq!(hint(&error, None), "");
        let connection = ConnectionSettings {
            settings: Default::default(),
            context: None,
            skipped_context: Some("prod".to_owned()),
            min_incarnation: 1,
        };
        assert!(hint(&error, Some(&connection)).contains("--context prod"));
    }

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
            let parsed = Cli::from_words(command.split(' ').map(Into::into)).unwrap();
            assert!(matches!(parsed.command, Command::Resolve(_)), "{command}");
        }
    }
}
