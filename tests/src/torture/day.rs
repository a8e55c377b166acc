//! A day at a whole site, whose many quiet interfaces share three stages and three laboratories. It checks that invalid
//! orders need no operator, that an outage of a stage or laboratory is one problem and raises an alert, and that every
//! valid order is filed in the end.

mod alerts;
mod ledger;
mod neighbors;
mod outage;
mod processes;

use self::alerts::Prometheus;
use self::ledger::Ledger;
use self::neighbors::Neighbors;
use self::outage::Outage;
use self::processes::{Processes, Release, read_status};
use super::status::Status;
use super::{until, until_within};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const LABORATORIES: [&str; 3] = ["chemistry", "hematology", "microbiology"];
/// Time within which an outage must raise an alert.
const ALERTED_WITHIN: Duration = Duration::from_secs(240);
/// The ordinary period lasts until this many invalid orders have been refused.
const INVALID_ORDERS_MIN: usize = 5;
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
    /// Least length of each of the fourteen phases, in seconds.
    #[arg(long, default_value_t = 65)]
    phase_seconds: u64,
    /// Seed for the orders.
    #[arg(long, default_value_t = 7)]
    seed: u64,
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
        let prometheus = self.processes.monitor().await?;
        let began = Instant::now();
        self.neighbors
            .start_wards(plan, &self.processes.listeners, &self.ledger);
        self.pass_ordinary_period(&prometheus)
            .await
            .context("in the ordinary period")?;
        for outage in [
            Outage::BadRelease,
            Outage::Service,
            Outage::Laboratory("AE"),
            Outage::Laboratory("AR"),
            Outage::Cancellations,
            Outage::SlowLaboratory,
        ] {
            self.suffer(outage, &prometheus)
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

    /// Checks that invalid orders are refused to their senders, hold nothing back, and need no attention.
    async fn pass_ordinary_period(&mut self, prometheus: &Prometheus) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < self.phase || self.ledger.check_told()? < INVALID_ORDERS_MIN {
            self.check_quiet(prometheus).await?;
            sleep(STATUS_EVERY).await;
        }
        // By now the first invalid orders have been followed by valid ones for the same patients.
        let sent = self.ledger.sent();
        until("the valid orders", async || {
            self.ledger.check_filed(sent, 0)
        })
        .await?;
        self.check_quiet(prometheus).await?;
        println!(
            "ordinary period: {sent} orders in {:.0?}, {} refused to their senders, no problem and no alert",
            began.elapsed(),
            self.ledger.check_told()?
        );
        Ok(())
    }

    /// A pending alert counts too, because most rules wait for longer than a phase lasts.
    async fn check_quiet(&mut self, prometheus: &Prometheus) -> Result<()> {
        self.neighbors.check_wards()?;
        let status = self.status().await?;
        ensure!(
            status.problems().is_empty(),
            "the status shows {}",
            status.summary()
        );
        let alerts = prometheus.active().await?;
        ensure!(alerts.is_empty(), "these alerts are active: {alerts:?}");
        Ok(())
    }

    async fn suffer(&mut self, outage: Outage, prometheus: &Prometheus) -> Result<()> {
        let own_alert = |alerts: BTreeSet<String>| {
            let mut own = outage.alerts().iter();
            own.find(|alert| alerts.contains(**alert))
        };
        until_within(ALERTED_WITHIN, "earlier alerts to end", async || {
            let alert = own_alert(prometheus.active().await?);
            ensure!(alert.is_none(), "{alert:?} is active");
            Ok(())
        })
        .await?;
        self.neighbors.outage.send_replace(Some(outage));
        if let Some(release) = outage.release() {
            self.processes.start_worker("route", release).await?;
        }
        let began = Instant::now();
        let mut is_noticed = false;
        let mut is_alerted = false;
        while !is_noticed || !is_alerted || began.elapsed() < self.phase {
            self.neighbors.check_wards()?;
            let status = self.status().await?;
            let elapsed = began.elapsed();
            let problem = outage.problem_in(&status, is_noticed, elapsed)?;
            if !is_noticed && let Some(problem) = problem {
                is_noticed = true;
                println!(
                    "{outage:?}: shown after {elapsed:.0?}: {}",
                    problem["sentence"]
                );
            }
            if !is_alerted && let Some(alert) = own_alert(prometheus.firing().await?) {
                is_alerted = true;
                println!("  {alert} fires after {elapsed:.0?}");
            }
            ensure!(
                is_noticed && is_alerted || elapsed < ALERTED_WITHIN,
                "the status or the alerts miss the outage after {elapsed:.0?}: {}",
                status.summary()
            );
            sleep(STATUS_EVERY).await;
        }
        Ok(())
    }

    async fn recover(&mut self, outage: Outage) -> Result<()> {
        self.neighbors.outage.send_replace(None);
        if outage.release().is_some() {
            self.processes.start_worker("route", Release::Good).await?;
        }
        let began = Instant::now();
        let sent = self.ledger.sent();
        // Cancellations fail among orders that pass, so the circuit breaker does not limit their number.
        if outage != Outage::Cancellations {
            let has_resumed = async || self.ledger.check_filed(sent, CASUALTIES_MAX);
            until_within(RESUMED_WITHIN, "flow to resume", has_resumed).await?;
            println!("  flow has resumed after {:.0?}", began.elapsed());
        }
        until_within(ALERTED_WITHIN, "the critical problem to end", async || {
            check_calm(&self.status().await?)
        })
        .await?;
        println!("  nothing is critical after {:.0?}", began.elapsed());
        self.send_casualties(outage).await?;
        until("the orders of the outage", async || {
            self.ledger.check_filed(sent, 0)
        })
        .await?;
        self.stay_calm(began).await
    }

    /// Runs the command that the status prints for the messages that failed in an outage.
    async fn send_casualties(&self, outage: Outage) -> Result<()> {
        let status = self.status().await?;
        for problem in status
            .problems()
            .iter()
            .filter(|problem| outage.has_casualties_in(problem))
        {
            // Two problems may list the same messages, and the first command then ends both.
            let now = self.status().await?;
            if now.problems().iter().all(|it| it["id"] != problem["id"]) {
                continue;
            }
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
