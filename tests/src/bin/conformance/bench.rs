//! Compares the throughput of drivers through three stages.

use crate::case::with_stages;
use crate::driver;
use crate::process::Driver;
use crate::protocol::{Bench, Command, CredentialFiles};
use crate::site::admin_files;
use anyhow::{Context, Result, ensure};
use clap::value_parser;
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::Admin;
use ordo_tests::{Nodes, PATIENCE};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::timeout;

const STAGES: [&str; 3] = ["validate", "enrich", "route"];
const RUST: &str = "rust";
const CLIENT: &str = "bench";

#[derive(clap::Args)]
pub struct Settings {
    /// A driver's name and its shell command, such as `java=java -jar driver.jar`. Can be repeated.
    #[arg(long = "driver", value_name = "NAME=COMMAND", value_parser = named::<String>)]
    drivers: Vec<(String, String)>,
    /// Measured rounds for each driver. One more round warms it up first.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// Messages in each round.
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u64).range(1..=1_000_000_000))]
    messages: u64,
    /// Number of interfaces.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..=25_000))]
    interfaces: u32,
    /// Size of each payload.
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u32).range(8..=1 << 20))]
    payload_bytes: u32,
    /// The worker's concurrency.
    #[arg(long, default_value_t = 4_096, value_parser = value_parser!(u32).range(1..=100_000))]
    concurrency: u32,
    /// Most unanswered messages of the producer.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..))]
    in_flight: u32,
    /// Use TLS and roles.
    #[arg(long)]
    tls: bool,
    /// Fail if the driver's median is below this fraction of Rust's. Can be repeated.
    #[arg(long, value_name = "NAME=RATIO", value_parser = named::<f64>)]
    min_ratio: Vec<(String, f64)>,
    /// Fail if the driver's median is below this many messages per second. Can be repeated.
    #[arg(long, value_name = "NAME=RATE", value_parser = named::<f64>)]
    min_rate: Vec<(String, f64)>,
}

fn named<T: std::str::FromStr>(text: &str) -> Result<(String, T), String> {
    let parts = text.split_once('=');
    let parts = parts.filter(|(name, value)| !name.is_empty() && !value.is_empty());
    let parsed = parts.and_then(|(name, value)| Some((name.to_owned(), value.parse().ok()?)));
    parsed.ok_or_else(|| "expected a name, `=` and a valid value".to_owned())
}

struct Candidate {
    name: String,
    driver: Rc<Driver>,
    /// Messages per second in each round.
    rates: Vec<f64>,
}

impl Candidate {
    fn median(&self) -> f64 {
        let mut rates = self.rates.clone();
        rates.sort_by(f64::total_cmp);
        rates[(rates.len() - 1) / 2].midpoint(rates[rates.len() / 2])
    }
}

pub async fn run(settings: Settings) -> Result<()> {
    let mut candidates = start_drivers(&settings)?;
    let (nodes, files) = if settings.tls {
        let nodes = Nodes::secure(3).await?;
        let files = admin_files(nodes.directory());
        (nodes, files)
    } else {
        (Nodes::three().await?, CredentialFiles::default())
    };
    let admin = nodes.cluster()?.admin();
    for round in 0..=settings.rounds {
        for (index, candidate) in candidates.iter_mut().enumerate() {
            let Candidate { name, driver, .. } = candidate;
            let failed = || format!("{name} failed{}", driver.log_excerpt());
            if round == 0 {
                let connect = Command::Connect {
                    client: CLIENT.to_owned(),
                    cluster: nodes.nodes.iter().map(|it| it.public.to_string()).collect(),
                    files: files.clone(),
                };
                driver.ok(connect).await.with_context(failed)?;
            }
            let prefix = format!("bench-{round}-{index}/");
            let rate = measure(&settings, &admin, driver, prefix).await;
            let rate = rate.with_context(failed)?;
            match round {
                0 => println!("warm-up  {name:<12}{rate:>10.0} messages/s"),
                _ => println!("round {round:<3}{name:<12}{rate:>10.0} messages/s"),
            }
            candidate.rates.extend((round > 0).then_some(rate));
        }
    }
    report(&settings, &candidates)
}

/// Starts the Rust driver first, and then the named ones.
fn start_drivers(settings: &Settings) -> Result<Vec<Candidate>> {
    let mut command_lines = vec![(RUST, driver::command_line(None)?)];
    for (name, command) in &settings.drivers {
        let is_new = command_lines.iter().all(|(other, _)| other != name);
        ensure!(is_new, "--driver: the name {name:?} is already in use");
        let shell = ["sh".to_owned(), "-c".to_owned(), format!("exec {command}")];
        command_lines.push((name, shell.into()));
    }
    for (name, _) in settings.min_ratio.iter().chain(&settings.min_rate) {
        let is_known = command_lines.iter().any(|(other, _)| other == name);
        ensure!(is_known, "a minimum names {name:?}, which no --driver has");
    }
    let start = |(name, command_line): (&str, Vec<String>)| {
        Ok(Candidate {
            name: name.to_owned(),
            driver: Driver::start(&command_line)?,
            rates: Vec::new(),
        })
    };
    command_lines.into_iter().map(start).collect()
}

/// Runs one round on new interfaces, and returns its messages per second.
async fn measure(
    settings: &Settings,
    admin: &Admin,
    driver: &Driver,
    prefix: String,
) -> Result<f64> {
    let interfaces = (0..settings.interfaces).map(|number| format!("{prefix}{number}"));
    let interfaces: Vec<_> = interfaces.collect();
    stream::iter(&interfaces)
        .map(|name| admin.create_interface(name, with_stages(&STAGES)))
        .buffer_unordered(64)
        .try_collect::<Vec<_>>()
        .await?;
    let messages = settings.messages;
    let reply = driver.request(Command::Bench(Bench {
        client: CLIENT.to_owned(),
        prefix: prefix.clone(),
        interfaces,
        stages: STAGES.map(str::to_owned).into(),
        messages,
        payload_bytes: settings.payload_bytes as usize,
        concurrency: settings.concurrency,
        in_flight: settings.in_flight as usize,
    }));
    let limit = PATIENCE + Duration::from_millis(10 * messages);
    let reply = timeout(limit, reply).await;
    let reply = reply.with_context(|| format!("no reply within {limit:?}"))??;
    let seconds = reply.succeeded("bench")?.seconds.filter(|it| *it > 0.0);
    let seconds = seconds.context("the reply lacks a positive `seconds`")?;
    let interfaces = admin.all_interfaces(&prefix).await?;
    let destinations = interfaces.iter().flat_map(|it| &it.destinations);
    let acknowledged: u64 = destinations.map(|it| it.checkpoint).sum();
    ensure!(
        acknowledged == messages,
        "the cluster has {acknowledged} acknowledged messages instead of {messages}"
    );
    Ok(messages as f64 / seconds)
}

fn report(settings: &Settings, candidates: &[Candidate]) -> Result<()> {
    let mut misses = Vec::new();
    for candidate in candidates {
        let name = &candidate.name;
        let rate = candidate.median();
        let ratio = rate / candidates[0].median();
        println!("median   {name:<12}{rate:>10.0} messages/s, {ratio:.2} of {RUST}");
        for (flag, minimums, value) in [
            ("--min-ratio", &settings.min_ratio, ratio),
            ("--min-rate", &settings.min_rate, rate),
        ] {
            let missed = minimums
                .iter()
                .filter(|(of, min)| of == name && value < *min);
            misses
                .extend(missed.map(|(_, min)| format!("{name}: {value:.2} is below {flag} {min}")));
        }
    }
    ensure!(misses.is_empty(), "{}", misses.join("; "));
    Ok(())
}
