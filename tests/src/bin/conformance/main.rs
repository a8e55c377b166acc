//! The conformance suite for client libraries. `tests/conformance/README.md` describes its cases and the drivers'
//! protocol.

mod actors;
mod bench;
mod calls;
mod case;
mod cases;
mod driver;
mod process;
mod protocol;
mod site;
mod store;
mod suite;

use anyhow::{Result, bail};
use clap::Parser;
use clap::builder::PossibleValuesParser;
use driver::Break;
use std::path::PathBuf;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::LocalSet;

/// Check a client library against real clusters.
#[derive(Parser)]
enum Command {
    /// Run the cases against a driver.
    Run {
        /// Run only this case. Can be repeated.
        #[arg(long, value_name = "CASE", value_parser = case_names())]
        only: Vec<String>,
        /// Leave out this case. Can be repeated.
        #[arg(long, value_name = "CASE", value_parser = case_names())]
        except: Vec<String>,
        /// Also write the results to this file, as JUnit XML.
        #[arg(long, value_name = "FILE")]
        junit: Option<PathBuf>,
        /// The driver's command line. Default: the Rust driver.
        #[arg(last = true)]
        driver: Vec<String>,
    },
    /// Act as the driver of the Rust client library.
    Driver {
        /// Break this rule on purpose.
        #[arg(long = "break", value_name = "RULE")]
        broken: Option<Break>,
    },
    /// Check that the suite fails for drivers that break a rule.
    SelfTest,
    /// Measure the throughput of drivers beside that of the Rust driver.
    Bench(bench::Settings),
}

fn case_names() -> PossibleValuesParser {
    PossibleValuesParser::new(cases::ALL.iter().map(|case| case.name))
}

async fn run(command: Command) -> Result<()> {
    match command {
        Command::Run {
            only,
            except,
            junit,
            mut driver,
        } => {
            if driver.is_empty() {
                driver = driver::command_line(None)?;
            }
            suite::run(&only, &except, driver, junit.as_deref()).await
        }
        Command::Driver { broken } => {
            let logs = tracing_subscriber::fmt().with_writer(std::io::stderr);
            logs.with_env_filter("error").init();
            driver::run(broken).await
        }
        Command::SelfTest => suite::self_test().await,
        Command::Bench(settings) => bench::run(settings).await,
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let command = Command::parse();
    ordo_tests::use_ports(18_000..20_000);
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let tasks = LocalSet::new();
    // Returning drops the nodes and drivers, which kills them.
    tokio::select! {
        result = tasks.run_until(run(command)) => result,
        _ = interrupt.recv() => bail!("interrupted"),
        _ = terminate.recv() => bail!("terminated"),
    }
}
