//! `simulations`: runs seeds and checks the results.

use anyhow::{Context, Result, ensure};
use clap::{ArgGroup, Parser};
use simulations::bugs::{self, Bug};
use simulations::world::RunOutputOptions;
use simulations::{RunVariant, Scenario, sweep, world};
use std::path::PathBuf;
use std::process::ExitCode;

/// Runs the real nodes and clients on a simulated network, clock and disk, and checks every guarantee.
#[derive(Parser)]
#[command(group = ArgGroup::new("what").args(["seeds", "seed", "replay", "mutants", "recorded", "record"]).multiple(true).required(true))]
struct Args {
    /// Run this many seeds; the exit status is 1 if one breaks a guarantee.
    #[arg(long, value_name = "N")]
    seeds: Option<u64>,
    /// The first seed of --seeds and --replay.
    #[arg(long, value_name = "N", default_value_t = 1)]
    from: u64,
    /// Run only this seed.
    #[arg(long, value_name = "N", conflicts_with_all = ["seeds", "replay", "mutants", "recorded"])]
    seed: Option<u64>,
    /// The scenario of --seeds, --seed and --replay; by default faults, or the one that can find --bug.
    #[arg(long, value_name = "NAME")]
    scenario: Option<Scenario>,
    /// Give every run this many interfaces, instead of the number drawn from its seed.
    #[arg(long, value_name = "N", conflicts_with_all = ["replay", "mutants", "recorded"])]
    interfaces: Option<u32>,
    /// Print the whole trace of the seed while it runs.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Write the history of the seed to this file, one line of JSON per event.
    #[arg(long, value_name = "FILE", requires = "seed")]
    history: Option<PathBuf>,
    /// Print the outcome of the seed as JSON.
    #[arg(long, requires = "seed", hide = true)]
    json: bool,
    /// Print the product's own log lines of the seed, with a filter like RUST_LOG.
    #[arg(long, value_name = "FILTER", requires = "seed")]
    log: Option<String>,
    /// Run this many seeds twice each, the second time with pauses of the process, and compare their traces.
    #[arg(long, value_name = "N")]
    replay: Option<u64>,
    /// Plant every bug, one at a time, and find each within this many seeds.
    #[arg(long, value_name = "SEEDS", num_args = 0..=1, default_missing_value = "200")]
    mutants: Option<u64>,
    /// Plant the bugs of recorded.txt, each at its seed, or at another one that finds it now.
    #[arg(long)]
    recorded: bool,
    /// Do the same, and write the seeds to recorded.txt.
    #[arg(long, conflicts_with_all = ["seed", "interfaces", "bug"])]
    record: bool,
    /// Plant this bug (in the seed, or as the only one of --mutants).
    #[arg(long, value_name = "NAME", conflicts_with_all = ["seeds", "replay", "recorded"])]
    bug: Option<String>,
    /// Run this many seeds at once, with --seeds and --mutants.
    #[arg(long, value_name = "N", default_value_t = 2)]
    jobs: usize,
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &Args) -> Result<ExitCode> {
    let bug = args.bug.as_deref().map(|name| {
        Bug::named(name).with_context(|| {
            let names: Vec<_> = Bug::ALL.iter().map(|bug| bug.name()).collect();
            format!("there is no bug {name}; there are {}", names.join(", "))
        })
    });
    let bug = bug.transpose()?;
    let variant = RunVariant {
        scenario: args.scenario.or(bug.map(Bug::scenario)).unwrap_or_default(),
        interfaces: args.interfaces,
        bug,
    };
    ensure!(
        args.history.is_none()
            || !matches!(
                variant.scenario,
                Scenario::Disaster
                    | Scenario::Members
                    | Scenario::Gateway
                    | Scenario::Repairs
                    | Scenario::Outages
            ),
        "the scenarios disaster, members, gateway, repairs and outages have no history file; --trace prints their events"
    );
    if let Some(seed) = args.seed {
        return one(args, seed, variant);
    }
    if let Some(count) = args.replay {
        for seed in args.from..args.from + count {
            sweep::replay(seed, variant)?;
        }
        println!("{count} seeds ran twice, with the same traces");
    }
    if args.recorded || args.record {
        sweep::recorded(args.record, args.jobs)?;
    }
    if let Some(seeds) = args.mutants {
        let chosen = bug.map(|bug| vec![bug]);
        sweep::mutants(chosen.as_deref().unwrap_or(Bug::ALL), seeds, args.jobs)?;
    }
    if let Some(count) = args.seeds {
        sweep::many(args.from, count, variant, args.jobs)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn one(args: &Args, seed: u64, variant: RunVariant) -> Result<ExitCode> {
    if let Some(filter) = &args.log {
        tracing_subscriber::fmt()
            .with_env_filter(filter.as_str())
            .with_writer(std::io::stdout)
            .without_time()
            .init();
    }
    bugs::choose(variant.bug);
    world::watch_panics();
    let show = RunOutputOptions {
        trace: args.trace,
        history: args.history.clone(),
    };
    let outcome = simulations::run(seed, variant, &show);
    if args.json {
        println!("{}", serde_json::to_string(&outcome)?);
        return Ok(ExitCode::SUCCESS);
    }
    if !outcome.violations.is_empty() {
        sweep::report(&outcome, variant);
        return Ok(ExitCode::FAILURE);
    }
    println!(
        "seed {seed}: every promise held in {} simulated s, converged {} ms after the last fault",
        outcome.simulated_ms / 1_000,
        outcome.healed_ms.unwrap_or(0)
    );
    Ok(ExitCode::SUCCESS)
}
