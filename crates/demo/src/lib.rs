//! `ordo demo`: two complete example applications. Each runs on three real node processes and kills the leader.
//!
//! Tests also use three modules of this crate: [`orders`] generates fictional HL7 orders, [`stages`] has the example
//! stages that `ordo work` runs without `--exec`, and [`lab`] is a simulated receiver that checks the messages it gets.

mod hl7;
pub mod lab;
pub mod orders;
mod screen;
mod shipping;
pub mod stages;

use std::process::ExitCode;

use anyhow::Result;
use futures_util::future::LocalBoxFuture;
use ordo_cli_support::args::Global;

pub use hl7::resolve_command;

/// Arguments of `ordo demo`.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    story: Option<DemoCommand>,
    #[command(flatten)]
    hl7: hl7::Args,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum DemoCommand {
    /// Send HL7 orders through a gateway and parallel workers to laboratories, in order. This is the default demo.
    Hl7(hl7::Args),
    /// Ship orders from a web shop with a carrier that returns errors, runs late and is down for days.
    Shipping(shipping::Args),
}

/// Runs the selected demo. The exit status is 0 only if the demo's final check passes.
#[inline(never)] // Together with the boxing, this keeps the code in this crate; see the release profile in Cargo.toml.
pub fn run(global: &Global, args: Args) -> LocalBoxFuture<'_, Result<ExitCode>> {
    match args.story {
        None => Box::pin(hl7::run(global, args.hl7)),
        Some(DemoCommand::Hl7(args)) => Box::pin(hl7::run(global, args)),
        Some(DemoCommand::Shipping(args)) => Box::pin(shipping::run(global, args)),
    }
}
