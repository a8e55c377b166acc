//! A day at a whole site, whose many quiet interfaces share three stages and three laboratories. It checks that invalid
//! orders need no operator, that an outage of a stage or laboratory is one problem, raises an alert and needs no command,
//! and that every valid order is filed in the end.
//!
//! The site has default settings, three stages in Python and two gateways. The rejections of the stage `validate` are
//! final, and the gateways reply after that stage. The day has these periods:
//!
//! - In the ordinary period, 1% of the orders are invalid, and each is refused to its sender. The status has no
//!   problem, and no alert is even pending.
//! - A worker release raises or crashes, the service behind a stage answers HTTP 500, or a laboratory answers AE and
//!   then AR. Each fault is the only critical problem.
//! - A release raises only for cancellations, and the command that the status suggests sends them.
//! - The validators are down for some seconds, and the status shows every invalid order whose sender got AA.
//! - At night, three orders meet HTTP 500, and three a laboratory's AR. The status shows them, and they arrive without
//!   a command.
//! - A laboratory is slow. The status names it, and an alert fires.
//! - During a rolling restart, nothing is critical.
//!
//! A failed run keeps its logs. For `tests/run day`, `ORDO_DAY_INTERFACES` and `ORDO_DAY_PHASE_SECONDS` set the size.

mod alerts;
mod ledger;
mod neighbors;
mod outage;
mod processes;

use self::alerts::Prometheus;
use self::ledger::{Ledger, MALFORMED, Order, VALID};
use self::neighbors::Neighbors;
use self::outage::{Outage, lists_cancellations};
use self::processes::{Processes, Release, read_status};
use super::hl7::submit;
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
/// The longest pause before an order that has crashed workers is tried again.
const AFTER_CRASHES: Duration = Duration::from_secs(300);
/// The wards that order during an outage at night. They are too few to open the circuit breaker.
const NIGHT_WARDS: [u32; 3] = [1, 1, 2];
const STATUS_EVERY: Duration = Duration::from_secs(1);

/// The size of a day.
#[derive(Debug, clap::Args)]
pub struct DayPlan {
    /// Number of interfaces.
    #[arg(long, default_value_t = 25_000, value_parser = clap::value_parser!(u32).range(100..))]
    interfaces: u32,
    /// Least length of the ordinary period and of each outage by day, in seconds.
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
            Outage::CrashingRelease,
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
        self.restart_validators()
            .await
            .context("in the restart of the validators")?;
        self.restart().await.context("in the rolling restart")?;
        self.neighbors.stop_wards().await?;
        let sent = self.ledger.sent();
        println!("{sent} orders were sent in {:.0?}", began.elapsed());
        until("the last orders", async || self.ledger.check_filed(sent)).await?;
        for outage in [Outage::Service, Outage::Laboratory("AR")] {
            self.suffer_at_night(outage)
                .await
                .with_context(|| format!("during {outage:?} at night"))?;
        }
        self.check_untold_are_shown().await?;
        self.ledger
            .check(&self.processes.nodes.cluster()?.admin())
            .await
    }

    async fn status(&self) -> Result<Status> {
        read_status(&self.processes.nodes.variables()).await
    }

    /// Watches the rest of half a phase, and at least a quarter of one.
    async fn stay_calm(&self, began: Instant) -> Result<()> {
        let end = (began + self.phase / 2).max(Instant::now() + self.phase / 4);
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
        until("the valid orders", async || self.ledger.check_filed(sent)).await?;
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
            if outage == Outage::CrashingRelease {
                self.processes.revive_worker("route", Release::Crashes)?;
            }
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
            self.processes
                .stop_worker("route", outage == Outage::CrashingRelease)
                .await?;
            self.processes.start_worker("route", Release::Good).await?;
        }
        let began = Instant::now();
        let sent = self.ledger.sent();
        // Cancellations fail among orders that pass, so they are the only valid orders that become dead letters.
        if outage != Outage::Cancellations {
            let within = match outage {
                Outage::CrashingRelease => RESUMED_WITHIN + AFTER_CRASHES,
                _ => RESUMED_WITHIN,
            };
            until_within(within, "flow to resume", async || {
                self.ledger.check_filed(sent)
            })
            .await?;
            println!("  flow has resumed after {:.0?}", began.elapsed());
        }
        until_within(ALERTED_WITHIN, "the critical problem to end", async || {
            check_calm(&self.status().await?)
        })
        .await?;
        println!("  nothing is critical after {:.0?}", began.elapsed());
        if outage == Outage::Cancellations {
            self.send_cancellations().await?;
            until("the cancellations", async || self.ledger.check_filed(sent)).await?;
        }
        self.stay_calm(began).await
    }

    /// Runs the commands that the status prints for the cancellations that failed.
    async fn send_cancellations(&self) -> Result<()> {
        // The command for an outage's problem may leave dead letters, which only then get a command of their own.
        for _ in 0..2 {
            let status = self.status().await?;
            let Some(problem) = status.problems().iter().find(|it| lists_cancellations(it)) else {
                break;
            };
            let commands = problem["commands"].as_array().into_iter().flatten();
            let arguments = commands
                .filter_map(|remedy| remedy["command"].as_str()?.strip_prefix("ordo "))
                .find(|line| {
                    line.starts_with("resolve ") && line.contains(" retry")
                        || line.starts_with("dlq redrive ")
                })
                .with_context(|| format!("no command sends the messages of {problem}"))?;
            println!("  {} failed: ordo {arguments}", problem["count"]);
            self.processes.run(arguments).await?;
        }
        Ok(())
    }

    /// Sends an order beside the wards' own.
    async fn order(&self, ward: u32, test: &'static str) -> Result<()> {
        let order = Order {
            ward,
            patient: self.ledger.sent() as u64,
            laboratory: LABORATORIES[0],
            action: "NW",
            test,
        };
        let refusal = submit(
            &mut None,
            &self.processes.listeners,
            &self.ledger.send(order),
        )
        .await?;
        self.ledger.answer(&order, refusal.as_deref())
    }

    /// Checks that an outage that meets only a few orders, with none after it, is shown and fails none of them.
    async fn suffer_at_night(&self, outage: Outage) -> Result<()> {
        self.neighbors.outage.send_replace(Some(outage));
        let began = Instant::now();
        for ward in NIGHT_WARDS {
            self.order(ward, VALID).await?;
        }
        // The orders use up their attempts long before the outage ends.
        sleep((self.phase / 3).max(Duration::from_secs(10))).await;
        until("the status to show the waiting orders", async || {
            let status = self.status().await?;
            let is_shown = status
                .problems()
                .iter()
                .any(|problem| outage.is_cause_of(problem));
            ensure!(is_shown, "it shows {}", status.summary());
            Ok(())
        })
        .await?;
        self.neighbors.outage.send_replace(None);
        let lasted = began.elapsed();
        let sent = self.ledger.sent();
        until_within(ALERTED_WITHIN, "the orders of the night", async || {
            self.ledger.check_filed(sent)
        })
        .await?;
        println!(
            "{outage:?} for {lasted:.0?} at night: the orders are filed {:.0?} later",
            began.elapsed().saturating_sub(lasted)
        );
        Ok(())
    }

    /// Leaves the stage `validate` without a worker for a while, so that senders are answered without its verdict.
    async fn restart_validators(&mut self) -> Result<()> {
        self.processes.stop_worker("validate", false).await?;
        self.order(1, MALFORMED).await?;
        sleep(self.phase / 8).await;
        self.processes
            .start_worker("validate", Release::Good)
            .await?;
        let sent = self.ledger.sent();
        until_within(RESUMED_WITHIN, "flow to resume", async || {
            self.ledger.check_filed(sent)
        })
        .await?;
        ensure!(self.ledger.untold() > 0, "no malformed order was accepted");
        self.check_untold_are_shown().await
    }

    /// Checks that the status shows every malformed order whose sender got an acceptance.
    async fn check_untold_are_shown(&self) -> Result<()> {
        until(
            "the status to show the accepted malformed orders",
            async || {
                let untold = self.ledger.untold() as u64;
                let status = self.status().await?;
                let problems = status
                    .problems()
                    .iter()
                    .filter(|problem| problem["stage"] == "validate");
                let shown: u64 = problems
                    .filter_map(|problem| problem["count"].as_u64())
                    .sum();
                ensure!(
                    shown >= untold,
                    "{untold} were accepted, and it shows {}",
                    status.summary()
                );
                Ok(())
            },
        )
        .await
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
