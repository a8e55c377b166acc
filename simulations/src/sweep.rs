//! Runs many seeds, each in its own process, so that no global state leaks from one run into the next.

use crate::bugs::Bug;
use crate::commands;
use crate::faults::Fault;
use crate::world::{
    DISASTER_COVERAGE, GATEWAY_COVERAGE, MEMBERS_COVERAGE, OUTAGES_COVERAGE, PARTIAL_COVERAGE,
    PROGRESS_COVERAGE, RunOutcome, RunVariant, Scenario,
};
use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

/// Totals of a sweep over many seeds.
#[derive(Default)]
pub struct SweepTotal {
    /// Number of finished seeds.
    pub seeds: u64,
    /// The total simulated time, in milliseconds.
    pub simulated_ms: u64,
    /// Number of times that each kind of event happened.
    pub counts: BTreeMap<String, u64>,
    /// The longest time that a cluster took to converge after the faults ended, as (simulated milliseconds, seed).
    pub healed_ms_max: (u64, u64),
}

impl SweepTotal {
    fn add(&mut self, outcome: &RunOutcome) {
        self.seeds += 1;
        self.simulated_ms += outcome.simulated_ms;
        for (what, n) in &outcome.counts {
            *self.counts.entry(what.clone()).or_default() += n;
        }
        if let Some(healed_ms) = outcome.healed_ms {
            self.healed_ms_max = self.healed_ms_max.max((healed_ms, outcome.seed));
        }
    }
}

impl RunVariant {
    /// Returns the variant that plants `bug` in the scenario that can detect it.
    fn planted(bug: Bug) -> Self {
        Self {
            scenario: bug.scenario(),
            interfaces: None,
            bug: Some(bug),
        }
    }

    /// Returns the command-line arguments that select this variant.
    fn arguments(self) -> Vec<String> {
        let scenario = (self.scenario != Scenario::Faults)
            .then(|| format!("--scenario={:?}", self.scenario).to_lowercase());
        let interfaces = self.interfaces.map(|count| format!("--interfaces={count}"));
        let bug = self.bug.map(|bug| format!("--bug={}", bug.name()));
        [scenario, interfaces, bug].into_iter().flatten().collect()
    }
}

/// Runs one seed in a process of its own.
///
/// # Errors
/// When the process can't be run, or ends without an outcome.
pub fn run_apart(seed: u64, variant: RunVariant) -> Result<RunOutcome> {
    outcome_of(seed, start(seed, variant)?)
}

fn start(seed: u64, variant: RunVariant) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--seed", &seed.to_string(), "--json"]);
    command.args(variant.arguments());
    Ok(command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?)
}

fn outcome_of(seed: u64, child: Child) -> Result<RunOutcome> {
    let output = child.wait_with_output()?;
    if output.status.signal().is_some() {
        return Ok(RunOutcome::died(
            seed,
            &String::from_utf8_lossy(&output.stderr),
        ));
    }
    serde_json::from_slice(&output.stdout).with_context(|| {
        format!(
            "seed {seed} ended without an outcome ({}): {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        )
    })
}

/// Runs the seeds in up to `jobs` parallel processes, and passes each outcome to `wanted` as soon as it is ready. Stops
/// early if `wanted` returns false.
fn run_many(
    seeds: impl Iterator<Item = u64>,
    variant: RunVariant,
    jobs: usize,
    mut wanted: impl FnMut(RunOutcome) -> Result<bool>,
) -> Result<()> {
    let (done, outcomes): (Sender<Result<RunOutcome>>, Receiver<_>) = channel();
    let mut seeds = seeds;
    let mut running = 0;
    loop {
        while running < jobs
            && let Some(seed) = seeds.next()
        {
            let done = done.clone();
            thread::spawn(move || drop(done.send(run_apart(seed, variant))));
            running += 1;
        }
        if running == 0 {
            return Ok(());
        }
        let outcome = outcomes.recv().expect("a sender is kept here");
        running -= 1;
        if !wanted(outcome?)? {
            // Do not wait for the remaining processes, which exit by themselves.
            return Ok(());
        }
    }
}

/// Prints the violations, and the command that repeats the run.
pub fn report(outcome: &RunOutcome, variant: RunVariant) {
    println!("\nseed {} broke a promise:", outcome.seed);
    for violation in &outcome.violations {
        println!(
            "  {} at {} ms: {}",
            violation.check, violation.at_ms, violation.what
        );
    }
    println!("\nthe last events:");
    for line in &outcome.tail {
        println!("  {line}");
    }
    let mut arguments = variant.arguments();
    arguments.push("--trace".to_owned());
    println!(
        "\nagain: target/debug/simulations --seed {} {}",
        outcome.seed,
        arguments.join(" ")
    );
}

/// Runs `count` seeds starting at `from`; stops at the first seed that breaks a guarantee.
///
/// # Errors
/// When a seed breaks a guarantee, or when the faults covered were insufficient for the result to mean anything.
pub fn many(from: u64, count: u64, variant: RunVariant, jobs: usize) -> Result<SweepTotal> {
    let mut total = SweepTotal::default();
    let mut broken = None;
    let started = Instant::now();
    run_many(from..from + count, variant, jobs, |outcome| {
        total.add(&outcome);
        if !outcome.violations.is_empty() {
            broken = Some(outcome);
            return Ok(false);
        }
        progress(&total, count, started);
        Ok(true)
    })?;
    println!();
    if let Some(outcome) = broken {
        report(&outcome, variant);
        bail!("seed {} broke a promise", outcome.seed);
    }
    summary(&total, started);
    check_fault_coverage(&total, variant.scenario)?;
    Ok(total)
}

/// The number of seeds between two progress lines that list the injected faults.
const PROGRESS_EVERY: u64 = 50;

fn progress(total: &SweepTotal, count: u64, started: Instant) {
    let simulated = total.simulated_ms as f64 / 1_000.0;
    let rate = simulated / started.elapsed().as_secs_f64().max(0.001);
    let so_far = format!(
        "{} of {count} seeds, {simulated:.0} simulated s, {rate:.0} a second",
        total.seeds
    );
    if total.seeds.is_multiple_of(PROGRESS_EVERY) {
        let counts = total.counts.iter().filter_map(|(what, n)| {
            let kind = what.strip_prefix(Fault::LABEL)?;
            Some(format!("{n} {kind}"))
        });
        println!("\r{so_far}: {}", counts.collect::<Vec<_>>().join(", "));
    } else if std::io::stdout().is_terminal() {
        print!("\r{so_far}");
        let _ = std::io::stdout().flush();
    }
}

fn summary(total: &SweepTotal, started: Instant) {
    let simulated = total.simulated_ms as f64 / 1_000.0;
    let took = started.elapsed().as_secs_f64();
    println!(
        "{} seeds, {:.1} simulated hours in {took:.0} s: {:.0} simulated seconds a second",
        total.seeds,
        simulated / 3_600.0,
        simulated / took.max(0.001)
    );
    let (healed_ms, seed) = total.healed_ms_max;
    println!(
        "converged within {healed_ms} ms of the last fault in every seed (seed {seed} took longest)"
    );
    for (what, n) in &total.counts {
        println!("{n:>10}  {what}");
    }
    for (what, why) in commands::without_actor() {
        println!("  no actor  {what}: {why}");
    }
}

/// The counters that must be nonzero after a full sweep of the default scenario.
const MUST_HAPPEN: [&str; 8] = [
    "unsynced writes lost",
    "torn tails",
    "snapshots installed",
    "old epochs refused",
    "crashes inside membership changes",
    "truncations",
    crate::access::ACROSS_LEADER_CHANGES,
    crate::clinics::LOSSES_FOUND,
];

/// The minimum number of seeds at which a sweep must meet its coverage requirements.
const ENOUGH_SEEDS: u64 = 100;
/// The minimum number of seeds at which a disaster sweep must meet its coverage requirements. Fewer seeds suffice than
/// for the default scenario, because the kinds of disaster rotate by seed.
const ENOUGH_DISASTERS: u64 = 20;
/// The minimum number of seeds at which a sweep of the `partial` or `progress` scenario must meet its coverage
/// requirements.
const ENOUGH_PARTIAL: u64 = 40;

fn check_fault_coverage(total: &SweepTotal, scenario: Scenario) -> Result<()> {
    let (required, enough) = match scenario {
        Scenario::Faults => (&MUST_HAPPEN[..], ENOUGH_SEEDS),
        Scenario::Disaster => (DISASTER_COVERAGE, ENOUGH_DISASTERS),
        Scenario::Gateway => (GATEWAY_COVERAGE, ENOUGH_SEEDS),
        Scenario::Repairs => (ordo_oracle::repairs::COVERAGE, ENOUGH_SEEDS),
        Scenario::Outages => (OUTAGES_COVERAGE, ENOUGH_SEEDS),
        Scenario::Members => (MEMBERS_COVERAGE, ENOUGH_SEEDS),
        Scenario::Partial => (PARTIAL_COVERAGE, ENOUGH_PARTIAL),
        Scenario::Progress => (PROGRESS_COVERAGE, ENOUGH_PARTIAL),
    };
    let missed: Vec<&str> = required
        .iter()
        .copied()
        .chain(commands::required(scenario))
        .filter(|what| !total.counts.contains_key(*what))
        .collect();
    ensure!(
        missed.is_empty() || total.seeds < enough,
        "insufficient fault coverage: in {} seeds there were no {}",
        total.seeds,
        missed.join(", no ")
    );
    Ok(())
}

/// The number of times that the second run of a replay is stopped. The process runs for `RUNS_FOR` before each stop,
/// and then stays stopped for `STOPPED_FOR`, which exceeds the one-second timers in some libraries.
const STOPS: u32 = 8;
const RUNS_FOR: Duration = Duration::from_millis(250);
const STOPPED_FOR: Duration = Duration::from_millis(1_100);

/// Runs one seed in a process that is repeatedly stopped with SIGSTOP, as on an overloaded machine.
#[allow(clippy::disallowed_methods, reason = "this process simulates nothing")]
fn run_starved(seed: u64, variant: RunVariant) -> Result<RunOutcome> {
    let mut child = start(seed, variant)?;
    for _ in 0..STOPS {
        thread::sleep(RUNS_FOR);
        if child.try_wait()?.is_some() {
            break;
        }
        kill_process(Pid::from_child(&child), Signal::STOP)?;
        thread::sleep(STOPPED_FOR);
        kill_process(Pid::from_child(&child), Signal::CONT)?;
    }
    outcome_of(seed, child)
}

/// Checks determinism: runs `seed` twice, the second time with pauses of the process, and compares the traces.
///
/// # Errors
/// When the traces differ.
pub fn replay(seed: u64, variant: RunVariant) -> Result<()> {
    let first = run_apart(seed, variant)?;
    let second = run_starved(seed, variant)?;
    ensure!(
        first.trace == second.trace,
        "seed {seed} does not repeat: {} and {}",
        first.trace,
        second.trace
    );
    Ok(())
}

/// The path of the file that lists planted bugs for a quick test of the checks. Each line has a bug and a seed that has
/// detected it.
const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/recorded.txt");
/// The number of seeds to search when a bug's recorded seed no longer detects it.
const SEARCHED: u64 = 200;

/// Plants each recorded bug and runs its recorded seed. Any change to the product can invalidate a seed. In that case,
/// searches for a new seed, and writes it to the file if `update` is set.
///
/// # Errors
/// When no seed detects one of the bugs.
pub fn recorded(update: bool, jobs: usize) -> Result<()> {
    let text = std::fs::read_to_string(RECORDED).with_context(|| format!("reading {RECORDED}"))?;
    let mut lines = String::new();
    for line in text.lines() {
        let parsed = line.split_once(' ');
        let parsed = parsed.and_then(|(name, seed)| Some((Bug::named(name)?, seed.parse().ok()?)));
        let (bug, mut seed) =
            parsed.with_context(|| format!("{RECORDED}: {line:?} is not a bug and a seed"))?;
        let name = bug.name();
        if run_apart(seed, RunVariant::planted(bug))?
            .violations
            .is_empty()
        {
            let found = search(bug, SEARCHED, jobs)?;
            let found = found.with_context(|| format!("none of {SEARCHED} seeds finds {name}"))?;
            println!(
                "{name} is found by seed {}, no longer by {seed}",
                found.seed
            );
            seed = found.seed;
        }
        lines += &format!("{name} {seed}\n");
    }
    println!("{} planted bugs found", lines.lines().count());
    if update {
        std::fs::write(RECORDED, lines).with_context(|| format!("writing {RECORDED}"))?;
    } else if lines != text {
        println!("`tests/run record-seeds` saves later runs the search");
    }
    Ok(())
}

/// Searches the seeds from 1 to `seeds` for one that detects a planted bug.
fn search(bug: Bug, seeds: u64, jobs: usize) -> Result<Option<RunOutcome>> {
    let mut found = None;
    run_many(1..=seeds, RunVariant::planted(bug), jobs, |outcome| {
        found = (!outcome.violations.is_empty()).then_some(outcome);
        Ok(found.is_none())
    })?;
    Ok(found)
}

/// Plants each bug in `planted`, one at a time, and searches for a seed that detects it.
///
/// # Errors
/// When none of the first `seeds` seeds detects one of the bugs.
pub fn mutants(planted: &[Bug], seeds: u64, jobs: usize) -> Result<()> {
    let mut missed = Vec::new();
    println!("| planted bug | seed | found by | after |\n| --- | --- | --- | --- |");
    for bug in planted {
        match search(*bug, seeds, jobs)? {
            Some(outcome) => {
                let first = &outcome.violations[0];
                println!(
                    "| {} | {} | `{}` | {:.1} s |",
                    bug.sentence().trim(),
                    outcome.seed,
                    first.check,
                    first.at_ms as f64 / 1_000.0
                );
            }
            None => {
                println!("| {} | – | **not found** | |", bug.sentence().trim());
                missed.push(bug.name());
            }
        }
    }
    ensure!(missed.is_empty(), "not found: {}", missed.join(", "));
    println!("{} of {} found", planted.len(), planted.len());
    Ok(())
}
