//! A day at a whole site, whose many quiet interfaces share three stages and three laboratories. It checks that an outage
//! of one of those is one problem, and that every valid order is filed in the end.

mod ledger;
mod neighbors;
mod processes;

use self::ledger::Ledger;
use self::neighbors::Neighbors;
use self::processes::{Processes, Release, read_status};
use super::status::Status;
use super::{until, until_within};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const LABORATORIES: [&str; 3] = ["chemistry", "hematology", "microbiology"];
/// Time within which the status must show an outage.
const NOTICED_WITHIN: Duration = Duration::from_secs(60);
/// The next probe comes within 15 s, and flow resumes within 30 s of it.
const RESUMED_WITHIN: Duration = Duration::from_secs(45);
/// Messages that may fail before the circuit breaker opens.
const CASUALTIES_MAX: usize = 4;
const STATUS_EVERY: Duration = Duration::from_secs(1);

/// The size of a day.
#[derive(Debug, clap::Args)]
pub struct DayPlan {
    /// Number of interfaces.
    #[arg(long, default_value_t = 25_000, value_parser = clap::value_parser!(u32).range(100..))]
    interfaces: u32,
    /// Least length of each of the ten phases, in seconds.
    #[arg(long, default_value_t = 65)]
    phase_seconds: u64,
    /// Seed for the orders.
    #[arg(long, default_value_t = 7)]
    seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    /// The worker of the stage `route` raises for every order.
    BadRelease,
    /// The service behind the stage `enrich` responds with status 500.
    Service,
    /// The first laboratory answers everything with this code, and without an error code.
    Laboratory(&'static str),
}

impl Outage {
    fn is_shown_by(self, problem: &Value) -> bool {
        problem["kind"] == "dependency_failing"
            && match self {
                Self::BadRelease => problem["stage"] == "route",
                Self::Service => problem["stage"] == "enrich",
                Self::Laboratory(code) => problem["reason"]
                    .as_str()
                    .is_some_and(|reason| reason.contains(code)),
            }
    }
}

struct Day {
    phase: Duration,
    ledger: Ledger,
    neighbors: Neighbors,
    processes: Processes,
}

/// Runs a day.
///
/// # Errors
/// When a check fails. The error names the directory with the logs.
pub async fn day(plan: &DayPlan) -> Result<()> {
    let ledger = Ledger::default();
    let neighbors = Neighbors::start(&ledger).await?;
    let mut day = Day {
        phase: Duration::from_secs(plan.phase_seconds),
        processes: Processes::start(&neighbors).await?,
        ledger,
        neighbors,
    };
    let result = day.run(plan).await;
    if result.is_err() {
        day.processes.nodes.keep_directory();
    }
    result.with_context(|| {
        format!(
            "the logs are in {}",
            day.processes.nodes.directory().display()
        )
    })
}

impl Day {
    async fn run(&mut self, plan: &DayPlan) -> Result<()> {
        let began = Instant::now();
        self.processes.open(plan.interfaces).await?;
        println!(
            "{} interfaces are served after {:.0?}",
            plan.interfaces,
            began.elapsed()
        );
        let began = Instant::now();
        self.neighbors
            .start_wards(plan, &self.processes.listeners, &self.ledger);
        self.stay_calm(began)
            .await
            .context("in the first calm phase")?;
        for outage in [
            Outage::BadRelease,
            Outage::Service,
            Outage::Laboratory("AE"),
            Outage::Laboratory("AR"),
        ] {
            self.suffer(outage)
                .await
                .with_context(|| format!("during {outage:?}"))?;
            self.recover(outage)
                .await
                .with_context(|| format!("after {outage:?}"))?;
        }
        self.restart().await.context("in the rolling restart")?;
        self.neighbors.stop_wards().await?;
        let sent = self.ledger.sent();
        println!("{sent} orders were sent in {:.0?}", began.elapsed());
        until("the last orders", async || self.ledger.check_filed(sent, 0)).await?;
        self.ledger
            .check(&self.processes.nodes.cluster()?.admin())
            .await
    }

    async fn status(&self) -> Result<Status> {
        read_status(&self.processes.nodes.variables()).await
    }

    /// Watches the rest of a phase, and at least a quarter of one.
    async fn stay_calm(&self, began: Instant) -> Result<()> {
        let end = (began + self.phase).max(Instant::now() + self.phase / 4);
        while Instant::now() < end {
            check_calm(&self.status().await?)?;
            sleep(STATUS_EVERY).await;
        }
        Ok(())
    }

    async fn suffer(&mut self, outage: Outage) -> Result<()> {
        self.neighbors.outage.send_replace(Some(outage));
        if outage == Outage::BadRelease {
            self.processes.start_worker("route", Release::Bad).await?;
        }
        let began = Instant::now();
        let mut is_noticed = false;
        while !is_noticed || began.elapsed() < self.phase {
            let status = self.status().await?;
            let elapsed = began.elapsed();
            let critical = status.critical();
            let is_right = match critical[..] {
                [] => !is_noticed && elapsed < NOTICED_WITHIN,
                [problem] => outage.is_shown_by(problem),
                _ => false,
            };
            ensure!(
                is_right,
                "the outage is not the one critical problem after {elapsed:.0?}: {}",
                status.summary()
            );
            if !is_noticed && let [problem] = critical[..] {
                is_noticed = true;
                println!(
                    "{outage:?}: critical after {elapsed:.0?}: {}",
                    problem["sentence"]
                );
            }
            sleep(STATUS_EVERY).await;
        }
        Ok(())
    }

    async fn recover(&mut self, outage: Outage) -> Result<()> {
        self.neighbors.outage.send_replace(None);
        if outage == Outage::BadRelease {
            self.processes.start_worker("route", Release::Good).await?;
        }
        let began = Instant::now();
        let sent = self.ledger.sent();
        let has_resumed = async || self.ledger.check_filed(sent, CASUALTIES_MAX);
        until_within(RESUMED_WITHIN, "flow to resume", has_resumed).await?;
        println!("  flow has resumed after {:.0?}", began.elapsed());
        until("the critical problem to end", async || {
            check_calm(&self.status().await?)
        })
        .await?;
        println!("  nothing is critical after {:.0?}", began.elapsed());
        self.send_casualties().await?;
        until("the orders of the outage", async || {
            self.ledger.check_filed(sent, 0)
        })
        .await?;
        self.stay_calm(began).await
    }

    /// Runs the command that the status prints for the messages that failed in an outage.
    async fn send_casualties(&self) -> Result<()> {
        let status = self.status().await?;
        for problem in status
            .problems()
            .iter()
            .filter(|problem| problem["kind"] == "failed_in_outage")
        {
            let commands = problem["commands"].as_array().into_iter().flatten();
            let arguments = commands
                .filter_map(|remedy| remedy["command"].as_str()?.strip_prefix("ordo "))
                .find(|line| line.starts_with("resolve ") && line.contains(" retry"))
                .with_context(|| format!("no command sends the messages of {problem}"))?;
            println!("  {} failed: ordo {arguments}", problem["count"]);
            self.processes.run(arguments).await?;
        }
        Ok(())
    }

    async fn restart(&mut self) -> Result<()> {
        let began = Instant::now();
        let variables = self.processes.nodes.variables();
        let watch = async || -> Result<()> {
            loop {
                check_calm(&read_status(&variables).await?)?;
                sleep(STATUS_EVERY).await;
            }
        };
        tokio::select! {
            result = watch() => result?,
            result = self.processes.restart_each() => result?,
        }
        println!(
            "every node, gateway and worker has restarted after {:.0?}",
            began.elapsed()
        );
        self.stay_calm(began).await
    }
}

fn check_calm(status: &Status) -> Result<()> {
    ensure!(
        status.critical().is_empty(),
        "the status is critical: {}",
        status.summary()
    );
    Ok(())
}
