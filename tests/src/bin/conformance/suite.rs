//! Schedules cases on clusters, and prints the results.

use crate::case::{Case, Failure};
use crate::cases::{self, Definition, Lane};
use crate::driver::{self, Break};
use crate::process::Driver;
use crate::site::Site;
use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use futures_util::{StreamExt, stream};
use ordo_tests::STABLE_LEADER;
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Instant;

/// Cases that run at once on a cluster. Each begins with a burst of handshakes, and on a busy machine those of all cases
/// together take longer than the libraries' own time limits.
const AT_ONCE: usize = 7;

/// A case for one driver.
struct Job {
    case: &'static Definition,
    /// Unique among the jobs.
    name: String,
    driver: Rc<Driver>,
    command_line: Rc<[String]>,
    /// The check that must fail. Without it, none may.
    expected: Option<&'static str>,
    has_passed: Cell<bool>,
}

/// Runs the cases in `only`, or all if it is empty, apart from those in `except`.
pub async fn run(
    only: &[String],
    except: &[String],
    command_line: Vec<String>,
    junit: Option<&Path>,
) -> Result<()> {
    let command_line: Rc<[String]> = command_line.into();
    let driver = Driver::start(&command_line)?;
    let is_selected = |case: &&Definition| {
        let is_in = |names: &[String]| names.iter().any(|it| it == case.name);
        (only.is_empty() || is_in(only)) && !is_in(except)
    };
    let jobs = cases::ALL.iter().filter(is_selected).map(|case| Job {
        case,
        name: case.name.to_owned(),
        driver: Rc::clone(&driver),
        command_line: Rc::clone(&command_line),
        expected: None,
        has_passed: Cell::new(false),
    });
    let jobs: Vec<Job> = jobs.collect();
    let result = run_all(&jobs).await;
    if let Some(path) = junit {
        std::fs::write(path, junit_report(&jobs))
            .with_context(|| format!("writing {}", path.display()))?;
    }
    if result.is_err() {
        print!("{}", driver.log_excerpt());
    }
    result
}

/// A case that did not run counts as failed. The names need no escaping.
fn junit_report(jobs: &[Job]) -> String {
    let cases = jobs.iter().map(|job| {
        let failure = if job.has_passed.get() {
            ""
        } else {
            "<failure/>"
        };
        format!("<testcase name=\"{}\">{failure}</testcase>\n", job.name)
    });
    format!(
        "<testsuite name=\"conformance\">\n{}</testsuite>\n",
        cases.collect::<String>()
    )
}

/// Runs one case for each rule that the Rust driver can break.
pub async fn self_test() -> Result<()> {
    let mut jobs = Vec::new();
    for rule in Break::value_variants() {
        let (case, check) = rule.caught_by();
        let case = cases::ALL.iter().find(|it| it.name == case);
        let command_line: Rc<[String]> = driver::command_line(Some(*rule))?.into();
        jobs.push(Job {
            case: case.context("a rule names an unknown case")?,
            name: rule.name(),
            driver: Driver::start(&command_line)?,
            command_line,
            expected: Some(check),
            has_passed: Cell::new(false),
        });
    }
    run_all(&jobs).await
}

async fn run_all(jobs: &[Job]) -> Result<()> {
    let started = Instant::now();
    let of = |lane| jobs.iter().filter(|it| it.case.lane == lane).collect();
    let (shared, first, second) = tokio::try_join!(
        run_concurrently([of(Lane::Shared), of(Lane::Heavy)]),
        run_in_turn(of(Lane::Failover)),
        run_in_turn(of(Lane::Disaster)),
    )?;
    let passed = shared + first + second;
    let all = jobs.len();
    let seconds = started.elapsed().as_secs_f64();
    println!("{passed} of {all} passed in {seconds:.1} s");
    ensure!(passed == all, "{} of {all} failed", all - passed);
    Ok(())
}

/// Runs the jobs of each group concurrently, and the groups in turn. Returns the number of jobs that passed.
async fn run_concurrently(groups: [Vec<&Job>; 2]) -> Result<usize> {
    if groups.iter().all(Vec::is_empty) {
        return Ok(0);
    }
    // An election ends all grants and leases, which the cases would blame on the driver.
    let site = Rc::new(Site::start(STABLE_LEADER).await?);
    let mut passed = 0;
    for jobs in groups {
        let runs = stream::iter(jobs).map(|job| job.run(Rc::clone(&site)));
        let results: Vec<_> = runs.buffer_unordered(AT_ONCE).collect().await;
        passed += results.into_iter().filter(|passed| *passed).count();
    }
    Ok(passed)
}

/// Returns the number of jobs that passed.
async fn run_in_turn(jobs: Vec<&Job>) -> Result<usize> {
    let mut healthy = None;
    let mut passed = 0;
    for job in jobs {
        let site = match healthy.take() {
            Some(site) => site,
            None => Rc::new(Site::start("").await?),
        };
        let has_passed = job.run(Rc::clone(&site)).await;
        if has_passed {
            passed += 1;
        }
        // A case that ends early may leave nodes killed or frozen.
        healthy = (has_passed && job.expected.is_none()).then_some(site);
    }
    Ok(passed)
}

impl Job {
    /// Prints the result, and returns true if it is the expected one.
    async fn run(&self, site: Rc<Site>) -> bool {
        let started = Instant::now();
        let name = &self.name;
        let steps = self.case.steps;
        let command_line = Rc::clone(&self.command_line);
        let failures = Case::run(
            name.clone(),
            steps,
            self.expected,
            site,
            &self.driver,
            command_line,
        )
        .await;
        let (passed, note) = self.verdict(&failures);
        self.has_passed.set(passed);
        let word = if passed { "ok" } else { "FAILED" };
        let seconds = started.elapsed().as_secs_f64();
        println!("{word:<7}{name:<22}{seconds:>5.1} s{note}");
        if !passed {
            for failure in &failures {
                println!("    {}", failure.to_string().replace('\n', "\n    "));
            }
        }
        passed
    }

    fn verdict(&self, failures: &[Failure]) -> (bool, String) {
        let Some(check) = self.expected else {
            return (failures.is_empty(), String::new());
        };
        let is_caught = failures.iter().any(|it| it.check == check);
        let verb = if is_caught { "caught" } else { "not caught" };
        let case = self.case.name;
        (is_caught, format!("  {verb} by {check} in {case}"))
    }
}
