//! `ordo demo shipping`: a shop whose orders go to a carrier that returns errors, is late, and is down for days.
//!
//! Three real nodes, the carrier and two packers run as child processes. The main process runs the shop's web page and
//! HTTP API, the stages that book and track shipments, and the consumer that emails customers. During the run the
//! packers crash, the leader is killed, and the carrier closes and loses parcels. At the end, the carrier's records,
//! the emails and the cluster's records are compared.

mod board;
mod browser;
mod carrier;
mod faults;
mod json_client;
mod mail;
mod overdue;
mod packers;
mod part;
mod report;
mod scenario;
mod stages;
mod web;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use ordo_cli_support::args::Global;
use ordo_cli_support::nodes::{InterruptedError, LocalNodesOptions, Nodes};
use ordo_cli_support::output::Output;
use ordo_cli_support::shutdown::Signals;
use ordo_format::values;

use super::screen::Screen;

/// Name of the interface that carries the shop's orders.
const ORDERS: &str = "orders";
/// Name of the interface that carries the notices to customers, in the order in which the shop saw the parcels ship.
const SHIPPED: &str = "shipped";
/// Width of the customer name column, in characters.
const NAME_WIDTH: usize = 16;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of generated orders.
    #[arg(long, value_name = "COUNT", default_value_t = 30, value_parser = clap::value_parser!(u64).range(6..=1_000))]
    orders: u64,
    /// Length of a simulated day.
    #[arg(long, value_name = "TIME", default_value = "1500ms", value_parser = day)]
    day: Duration,
    /// Seed for the generated orders.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    seed: u64,
    /// Address of the shop's web page. Port 0 selects a free port.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:0")]
    http: SocketAddr,
    /// SMTP server for the shop's emails (unencrypted). Defaults to a built-in server.
    #[arg(long, value_name = "HOST:PORT", value_parser = server)]
    smtp: Option<(String, u16)>,
    /// Generate no orders and kill nothing: only serve the page, until interrupted.
    #[arg(long)]
    serve: bool,
    /// Run only the carrier.
    #[arg(long, hide = true)]
    carrier: bool,
    /// Run only a packer, which hangs on its Nth order (0: never).
    #[arg(long, hide = true, value_name = "NUMBER")]
    packer: Option<u64>,
}

fn day(text: &str) -> Result<Duration, String> {
    let day = values::span(text)?;
    if (Duration::from_millis(200)..=Duration::from_secs(60)).contains(&day) {
        Ok(day)
    } else {
        Err("allowed: from 200ms to 60s".to_owned())
    }
}

fn server(text: &str) -> Result<(String, u16), String> {
    let parts = text.rsplit_once(':');
    parts
        .and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)))
        .ok_or_else(|| "expected HOST:PORT, such as localhost:1025".to_owned())
}

/// Runs the shipping demo. The exit status is 0 only if the demo's final check passes.
pub async fn run(global: &Global, args: Args) -> Result<ExitCode> {
    if args.carrier {
        carrier::serve(args.day).await?;
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(stands_still_at) = args.packer {
        // Connect directly to the demo's nodes, ignoring the user's configured context and credentials.
        let cluster = ordo_client::Cluster::connect(&global.cluster)?;
        packers::pack(&cluster, args.day, stands_still_at).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut signals = Signals::new()?;
    let output = Output::new(global.output);
    let screen = Arc::new(Screen::new(output.is_json(), false, NAME_WIDTH));
    let mut nodes =
        Nodes::configure(LocalNodesOptions::default()).context("preparing three nodes")?;
    let played = tokio::select! {
        played = scenario::play(&args, &screen, &mut nodes) => played.map(Some),
        () = signals.recv() => if args.serve {
            Ok(None)
        } else {
            Err(InterruptedError.into())
        },
    };
    let last_words = match &played {
        Err(error) if !error.is::<InterruptedError>() => nodes.recent_log_problems(),
        _ => String::new(),
    };
    nodes.end().await;
    if !last_words.is_empty() {
        eprintln!("{last_words}");
    }
    let Some(report) = played? else {
        return Ok(ExitCode::SUCCESS);
    };
    report.show(output)?;
    Ok(if report.is_clean() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_day_and_a_mail_server_are_read() {
        assert_eq!(day("2s").unwrap(), Duration::from_secs(2));
        assert!(day("1ms").is_err() && day("2").is_err() && day("1h").is_err());
        assert_eq!(
            server("localhost:25").unwrap(),
            ("localhost".to_owned(), 25)
        );
        assert!(server("localhost").is_err() && server("localhost:smtp").is_err());
    }
}
