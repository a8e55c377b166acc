//! Runs a whole site under light load, and checks that Ordo reports no health or success that is not true.
//!
//! A round begins with a green `ordo status`. It harms the surroundings, and an operator acts while the status has its
//! stated time to show the harm. After the repair the status must turn green again, and what that promises is tried: a
//! restore, and a restart. No problem may be shown that the round has not caused. The oracle judges the clients'
//! history as in the other tests.
//!
//! A seed determines the steps, but not their timing. A failure prints the command that repeats the run, and keeps the
//! cluster's directory.

use super::actions::{Action, STAGE};
use super::harms::{Harm, Notice, revert_machines, write_and_archive};
use super::hl7::Orders;
use super::site::Site;
use super::status::{Restorable, Status};
use super::{POLL, proofs, until};
use crate::traffic::{Traffic, Workload};
use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::ValueEnum;
use futures_util::FutureExt;
use ordo_oracle::actors::sub_seed;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::fmt::Write as _;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::{Instant, sleep};

/// The interface of the oracle's clients.
pub(super) const PAUSABLE: &str = "load/a";
const LIGHT: Workload = Workload {
    stages: &["validate"],
    pause: Duration::from_millis(600),
    unanswered_max: 8,
    has_failures: true,
};
/// Added to every stated time, for a machine that is busy with other tests.
const ALLOWANCE: Duration = Duration::from_secs(30);
/// The kinds of problems that the operator's actions and the clients cause on purpose.
const OF_ACTIONS: &[&str] = &["dead_letters", "no_workers", "no_consumer"];
/// Lines of each process's log in the report of a failure.
const LOG_LINES: usize = 8;

/// What a run does.
#[derive(Clone, Debug, clap::Args)]
pub struct TorturePlan {
    /// Seed for the order and the details of harms and actions. With an odd one, backups are taken every 20 s.
    #[arg(long, default_value_t = 2)]
    pub seed: u64,
    /// Number of rounds, each with one harm and two actions.
    #[arg(long, default_value_t = 18)]
    pub rounds: u32,
    /// Begin no round after this many minutes.
    #[arg(long)]
    pub minutes: Option<u64>,
    /// Draw only from these harms. Default: all.
    #[arg(long = "harm", value_delimiter = ',')]
    pub harms: Vec<Harm>,
    /// Draw only from these actions. Default: all.
    #[arg(long = "action", value_delimiter = ',')]
    pub actions: Vec<Action>,
    /// The program under test. Default: that in `ORDO_TEST_PROGRAM`, or else the one next to this program.
    #[arg(long)]
    pub program: Option<PathBuf>,
}

/// Draws each choice once, in a random order, before it draws any again.
struct Deck<T> {
    choices: Vec<T>,
    left: Vec<T>,
}

struct Run<'a> {
    site: &'a mut Site,
    traffic: Traffic,
    orders: Orders,
    false_alarms: u32,
}

/// Carries out a plan, and prints its steps.
///
/// # Errors
/// When a check fails. The error has the seed, the steps, the output of `ordo status` and the end of each log, and the
/// site's directory is kept.
pub async fn operate(plan: &TorturePlan) -> Result<()> {
    let program = std::path::absolute(plan.program.clone().unwrap_or_else(crate::ordo))?;
    let mut site = Site::start(&program, plan.seed % 2 == 1)?;
    // Some of the shared helpers panic when they have waited in vain.
    let result = AssertUnwindSafe(run(&mut site, plan)).catch_unwind().await;
    let Err(error) = result.unwrap_or_else(|_| Err(anyhow!("the test panicked"))) else {
        return Ok(());
    };
    site.nodes.keep_directory();
    bail!(
        "seed {} failed: {error:#}\n\nTo repeat it: {}\n\nSteps:\n{}\n{}",
        plan.seed,
        plan.command(&program),
        site.steps(),
        evidence(&site).await?
    )
}

async fn run(site: &mut Site, plan: &TorturePlan) -> Result<()> {
    let began = Instant::now();
    let mut orders = Orders::new().await?;
    site.open(orders.lab.address()).await?;
    orders.start_sending(site.gateway.address);
    let mut traffic = Traffic::start_with(&site.cluster, &[PAUSABLE], LIGHT).await?;
    let browser = site.browser.clone();
    traffic.add_producer("HTTP", PAUSABLE, move |id, payload| {
        browser.clone().send(PAUSABLE, id, payload)
    });
    Status::green(site, 0).await?;
    let mut run = Run {
        site,
        traffic,
        orders,
        false_alarms: 0,
    };
    let mut rng = StdRng::seed_from_u64(plan.seed);
    let mut harms = Deck::new(&plan.harms);
    let mut actions = Deck::new(&plan.actions);
    let reverts = harms.choices.contains(&Harm::MachinesReverted);
    harms.choices.retain(|it| *it != Harm::MachinesReverted);
    let rounds = if harms.choices.is_empty() {
        0
    } else {
        plan.rounds
    };
    let has_time = || (plan.minutes).is_none_or(|it| began.elapsed().as_secs() < it * 60);
    for number in (1..=rounds).take_while(|_| has_time()) {
        let harm = harms.draw(&mut rng);
        let actions = [actions.draw(&mut rng), actions.draw(&mut rng)];
        // What one round draws depends on what it finds, and must not change the next ones.
        let seed = sub_seed(plan.seed, &format!("round {number}"));
        run.site.step(format!("round {number}: {harm:?}"));
        run.round(harm, actions, seed).await?;
    }
    ensure!(
        run.false_alarms == 0,
        "the steps show alarms without a cause"
    );
    let orders = run.orders.finish().await?;
    let messages = run.traffic.finish().await?;
    run.site.nodes.agree().await;
    if reverts {
        revert(run.site).await?;
    }
    proofs::encrypted(run.site)?;
    run.site.step(format!(
        "seed {} passed, with {messages} messages and {orders} HL7 orders",
        plan.seed
    ));
    Ok(())
}

/// After a revert the status is critical, and a restore has what was accepted since.
async fn revert(site: &mut Site) -> Result<()> {
    let harm = Harm::MachinesReverted;
    site.step(format!("finally: {harm:?}"));
    revert_machines(site).await?;
    let time_ms = UNIX_EPOCH.elapsed()?.as_millis() as u64;
    site.lasting.extend(harm.lasting_effect());
    noticed(site, harm).await?;
    // The abandoned history has the same indexes, but earlier times.
    let index = write_and_archive(site).await?.index;
    proofs::restore(site, Restorable { index, time_ms }).await
}

impl Run<'_> {
    async fn round(&mut self, harm: Harm, actions: [Action; 2], seed: u64) -> Result<()> {
        let rng = |part| StdRng::seed_from_u64(sub_seed(seed, part));
        let mut of_harm = rng("harm");
        let mut of_actions = rng("actions");
        let place = of_harm.random_range(0..3);
        let restarted = of_harm.random_range(0..3);
        let (during, before): (Vec<_>, Vec<_>) =
            actions.into_iter().partition(|it| it.fits_any_harm());
        for action in before {
            action.run_alone(self.site, &mut of_actions).await?;
        }
        let backups = self.site.repository.manifests();
        self.site.lasting.extend(harm.lasting_effect());
        self.site.alarms.lock().clear();
        self.traffic.fault(format!("{harm:?}"));
        let details = (harm.inject(self.site, &self.orders, place, &mut of_harm)).await?;
        (self.site).step(format!("  the harm is done. {details}").trim_end());
        let acting = async {
            for action in during {
                action.run(self.site, &mut of_actions).await?;
            }
            anyhow::Ok(())
        };
        let (noticed, acted) = tokio::join!(noticed(self.site, harm), acting);
        if let Err(error) = noticed {
            // Shows what relying on the status would have cost.
            let cost = self.prove_green(place).await.err();
            let cost = cost.map_or(String::new(), |it| format!("; then {it:#}"));
            bail!("{error:#}{cost}");
        }
        acted?;
        harm.repair(self.site, (&self.traffic, &self.orders), place)
            .await?;
        self.site.step("  repaired");
        if harm.concerns_clocks() {
            backups_go_on(self.site, &backups).await?;
        }
        Status::green(self.site, 0).await?;
        let noticed = harm.notice(self.site).map_or(&[][..], |it| it.kinds);
        let causes = [noticed, harm.side_effects(), &self.site.lasting, OF_ACTIONS];
        let mut alarms = self.site.alarms.other_than(&causes.concat());
        // Nothing passes the operator's stage, and that is an outage.
        alarms.retain(|alarm| !alarm.contains(&format!("stage {STAGE}")));
        for alarm in alarms {
            self.site
                .step(format!("  an alarm without a cause: {alarm}"));
            self.false_alarms += 1;
        }
        self.prove_green(restarted).await?;
        Status::green(self.site, 0).await?;
        self.traffic.judge()
    }

    /// Waits for a green status that covers everything until now, and tries what it promises.
    async fn prove_green(&mut self, place: usize) -> Result<()> {
        let reported = Status::green(self.site, next_index(self.site).await?).await?;
        self.site.step("  the status is green");
        proofs::encrypted(self.site)?;
        proofs::restore(self.site, reported).await?;
        proofs::restart(self.site, &self.traffic, place).await
    }
}

/// Waits until the status shows a harm that has just been done.
async fn noticed(site: &Site, harm: Harm) -> Result<()> {
    let began = Instant::now();
    let Some(Notice {
        kinds,
        within,
        mut may_be_harmless,
    }) = harm.notice(site)
    else {
        return Ok(());
    };
    let index = if may_be_harmless {
        next_index(site).await?
    } else {
        0
    };
    loop {
        let asked = began.elapsed();
        let status = Status::read(site).await;
        if let Ok(status) = &status {
            if let Some(problem) = status.find(kinds) {
                site.step(format!("  shown after {asked:.1?}: {problem}"));
                return Ok(());
            }
            if let (true, Ok(reported)) = (may_be_harmless, status.green_through(site, index)) {
                if proofs::restore(site, reported).await.is_ok() {
                    return Ok(());
                }
                may_be_harmless = false;
            }
        }
        if asked > within + ALLOWANCE {
            let shown = status?.summary();
            bail!(
                "`ordo status` does not show {harm:?} as {kinds:?} within {within:?}, but {shown}"
            );
        }
        sleep(POLL).await;
    }
}

/// The index of an entry that is not committed yet.
pub(super) async fn next_index(site: &Site) -> Result<u64> {
    until("a leader", async || {
        let status = site.cluster.admin().cluster_status().await?;
        ensure!(status.leader_confirmed, "there is none");
        Ok(status.committed_index + 1)
    })
    .await
}

/// After a wrong clock the schedule goes on, and the backups from `before` it, none of which is a day old, are kept.
async fn backups_go_on(site: &Site, before: &[PathBuf]) -> Result<()> {
    if site.backs_up_often {
        // The first may have begun before the repair.
        for _ in 0..2 {
            let known = site.repository.manifests();
            until("a scheduled backup", async || {
                let mut now = site.repository.manifests().into_iter();
                now.find(|it| !known.contains(it)).context("there is none")
            })
            .await?;
        }
    }
    let pruned = before.iter().find(|manifest| !manifest.exists());
    ensure!(pruned.is_none(), "a backup was pruned early: {pruned:?}");
    Ok(())
}

async fn evidence(site: &Site) -> Result<String> {
    let mut text = String::new();
    for line in ["status", "cluster status"] {
        match site.ordo(line).await {
            Ok(ran) => writeln!(text, "\n{ran}")?,
            Err(error) => writeln!(text, "\n{error:#}")?,
        }
    }
    for name in ["node1", "node2", "node3", "gateway", "web"] {
        let path = site.file(&format!("{name}.log"));
        let log = std::fs::read_to_string(&path).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
        writeln!(text, "\nThe end of {}:\n{end}", path.display())?;
    }
    Ok(text)
}

impl TorturePlan {
    fn command(&self, program: &std::path::Path) -> String {
        fn flags<T: ValueEnum>(flag: &str, values: &[T]) -> String {
            let values = values.iter().filter_map(T::to_possible_value);
            let flags = values.map(|it| format!(" --{flag} {}", it.get_name()));
            flags.collect::<Vec<_>>().concat()
        }
        format!(
            "torture operate --seed {} --rounds {}{}{} --program {}",
            self.seed,
            self.rounds,
            flags("harm", &self.harms),
            flags("action", &self.actions),
            program.display()
        )
    }
}

impl<T: ValueEnum> Deck<T> {
    /// Without any `only`, it has all values.
    fn new(only: &[T]) -> Self {
        let choices = if only.is_empty() {
            T::value_variants()
        } else {
            only
        };
        Self {
            choices: choices.to_vec(),
            left: Vec::new(),
        }
    }

    fn draw(&mut self, rng: &mut StdRng) -> T {
        if self.left.is_empty() {
            self.left.clone_from(&self.choices);
            self.left.shuffle(rng);
        }
        self.left.pop().expect("there are choices")
    }
}
