//! The site's own processes: three nodes, two gateways and a Python worker for each stage.

use super::LABORATORIES;
use super::alerts::Prometheus;
use super::neighbors::Neighbors;
use crate::torture::status::Status;
use crate::torture::until;
use crate::{COMMAND_TIMEOUT, Nodes, Process, free_addresses, listening, ordo, signal};
use anyhow::{Context, Result, ensure};
use ordo_client::proto::{ConnectedClient, ListClientsRequest};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::net::SocketAddr;
use std::process::Command;

const STAGES: [&str; 3] = ["validate", "enrich", "route"];
const GATEWAYS: usize = 2;
/// A tenth of the default, so that a slow laboratory is late within a phase.
const NODE_SETTINGS: &str = "[status]\nlate_after_ms = '30s'\n";
const PYTHON_SDK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../sdk/python/check");
const WORKER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/peers/site_worker.py");

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Release {
    Good,
    /// Raises for every order.
    Bad,
    /// Raises for every cancellation.
    FailsCancellations,
    /// Exits at the first order.
    Crashes,
}

pub struct Processes {
    /// Gateways and workers, by the names of their logs.
    clients: BTreeMap<String, Process>,
    pub nodes: Nodes,
    pub listeners: Vec<SocketAddr>,
    /// The addresses of the gateways' metrics.
    gateway_pages: Vec<SocketAddr>,
    service: SocketAddr,
    /// The destinations of all interfaces.
    destinations: u64,
    workers_started: u32,
}

impl Processes {
    /// Starts the nodes, and configures the gateways.
    pub async fn start(neighbors: &Neighbors) -> Result<Self> {
        let nodes = Nodes::running(3, NODE_SETTINGS).await?;
        let cluster: Vec<String> = nodes
            .nodes
            .iter()
            .map(|node| node.public.to_string())
            .collect();
        let listeners = free_addresses(GATEWAYS);
        let gateway_pages = free_addresses(GATEWAYS);
        for (number, (listener, http)) in listeners.iter().zip(&gateway_pages).enumerate() {
            let mut config = format!(
                "cluster = {cluster:?}\nhttp = '{http}'\n[[listen]]\naddress = '{listener}'\ninterface = 'in/{{MSH-4}}'\n\
                 headers = ['MSH-10']\n"
            );
            for (name, laboratory) in LABORATORIES.iter().zip(&neighbors.laboratories) {
                config += &format!(
                    "[[send]]\ninterface = 'in/*'\ndestination = '{name}'\naddress = '{}'\n\
                     replies = 'always'\nconnections = 4\n",
                    laboratory.address()
                );
            }
            std::fs::write(
                nodes.directory().join(format!("gateway{number}.toml")),
                config,
            )?;
        }
        Ok(Self {
            clients: BTreeMap::new(),
            nodes,
            listeners,
            gateway_pages,
            service: neighbors.service,
            destinations: 0,
            workers_started: 0,
        })
    }

    /// Creates the interfaces, and starts the gateways and workers.
    pub async fn open(&mut self, interfaces: u32) -> Result<()> {
        let mut text = format!(
            "[template.ward]\ndestinations = {LABORATORIES:?}\n\
             stages = [{{ name = 'validate', on_reject = 'final' }}, 'enrich', 'route']\n"
        );
        for ward in 1..=interfaces {
            text += &format!("[[interface]]\nname = 'in/{ward}'\ntemplate = 'ward'\n");
        }
        let file = self.nodes.directory().join("interfaces.toml");
        std::fs::write(&file, text)?;
        self.run(&format!("apply {} --timeout=170", file.display()))
            .await?;
        self.destinations = u64::from(interfaces) * LABORATORIES.len() as u64;
        self.start_clients().await
    }

    /// Starts a Prometheus for the nodes and the gateways.
    pub async fn monitor(&self) -> Result<Prometheus> {
        let nodes: Vec<_> = self.nodes.nodes.iter().map(|node| node.http).collect();
        Prometheus::start(self.nodes.directory(), &nodes, &self.gateway_pages).await
    }

    /// Runs an `ordo` command that must succeed.
    pub async fn run(&self, line: &str) -> Result<()> {
        let (status, said) = self.nodes.run(line).await;
        ensure!(status == 0, "ordo {line}: {said}");
        Ok(())
    }

    /// Restarts one process at a time, as the manual says.
    pub async fn restart_each(&mut self) -> Result<()> {
        for place in 0..self.nodes.nodes.len() {
            let id = self.nodes.nodes[place].id;
            self.run(&format!("cluster can-stop {id} --wait 2m"))
                .await?;
            self.nodes.nodes[place].stop().await?;
            self.nodes.start(place).await;
        }
        self.start_clients().await
    }

    async fn start_clients(&mut self) -> Result<()> {
        for number in 0..GATEWAYS {
            self.start_gateway(number).await?;
        }
        for stage in STAGES {
            self.start_worker(stage, Release::Good).await?;
        }
        Ok(())
    }

    async fn start_gateway(&mut self, number: usize) -> Result<()> {
        let name = format!("gateway{number}");
        stop(self.clients.remove(&name)).await?;
        self.spawn(
            &name,
            Command::new(ordo()).args(["gateway", "--config", &format!("{name}.toml")]),
        )?;
        listening(self.listeners[number]).await;
        let gateways = self
            .clients
            .keys()
            .filter(|name| name.starts_with("gateway"))
            .count() as u64;
        until("the gateways to serve every destination", async || {
            let clients = self.connected().await?;
            let grants: u64 = clients.iter().map(|client| client.grants).sum();
            let subscriptions: u64 = clients.iter().map(|client| client.subscriptions).sum();
            ensure!(
                grants == self.destinations && subscriptions == gateways * self.destinations,
                "they have {grants} grants and {subscriptions} subscriptions"
            );
            Ok(())
        })
        .await
    }

    /// Starts a stage's worker, and stops the one before it once the new one is connected.
    pub async fn start_worker(&mut self, stage: &str, release: Release) -> Result<()> {
        let earlier = self.clients.remove(stage);
        let name = self.spawn_worker(stage, release)?;
        until("a worker", async || {
            let is_connected = self
                .connected()
                .await?
                .iter()
                .any(|client| client.name == name);
            // A worker that crashes may never be seen.
            ensure!(
                is_connected || release == Release::Crashes,
                "{name} is not connected"
            );
            Ok(())
        })
        .await?;
        stop(earlier).await
    }

    /// Stops a stage's worker, which must still run unless it `may_have_crashed`.
    pub async fn stop_worker(&mut self, stage: &str, may_have_crashed: bool) -> Result<()> {
        let worker = self.clients.remove(stage);
        // Dropping a process kills it.
        stop(if may_have_crashed { None } else { worker }).await
    }

    /// Starts a stage's worker again if it has exited, as a supervisor does.
    pub fn revive_worker(&mut self, stage: &str, release: Release) -> Result<()> {
        let worker = self.clients.get_mut(stage).context("there is no worker")?;
        if worker.try_wait()?.is_some() {
            self.spawn_worker(stage, release)?;
        }
        Ok(())
    }

    /// Starts a worker's process, and returns the worker's name.
    fn spawn_worker(&mut self, stage: &str, release: Release) -> Result<String> {
        self.workers_started += 1;
        let name = format!("{stage}-{}", self.workers_started);
        let release = match release {
            Release::Good => "good",
            Release::Bad => "bad",
            Release::FailsCancellations => "fails-cancellations",
            Release::Crashes => "crashes",
        };
        let arguments = [
            "run",
            WORKER,
            &name,
            stage,
            &self.service.to_string(),
            release,
        ];
        self.spawn(stage, Command::new(PYTHON_SDK).args(arguments))?;
        Ok(name)
    }

    fn spawn(&mut self, name: &str, command: &mut Command) -> Result<()> {
        let directory = self.nodes.directory();
        let log = File::options()
            .create(true)
            .append(true)
            .open(directory.join(format!("{name}.log")))?;
        command
            .current_dir(directory)
            .envs(self.nodes.variables())
            .stdout(log.try_clone()?)
            .stderr(log);
        self.clients
            .insert(name.to_owned(), Process::spawn(command)?);
        Ok(())
    }

    async fn connected(&self) -> Result<Vec<ConnectedClient>> {
        let admin = self.nodes.cluster()?.admin();
        Ok(admin
            .list_clients(ListClientsRequest::default())
            .await?
            .clients)
    }
}

async fn stop(process: Option<Process>) -> Result<()> {
    let Some(mut process) = process else {
        return Ok(());
    };
    ensure!(
        process.try_wait()?.is_none(),
        "a gateway or worker has ended by itself"
    );
    signal(process.id(), "TERM")?;
    until("a process to end", async || {
        process.try_wait()?.map(drop).context("it still runs")
    })
    .await
}

/// Runs `ordo status` with [`Nodes::variables`], so that the nodes can be restarted meanwhile.
pub async fn read_status(variables: &[(&'static str, OsString)]) -> Result<Status> {
    let mut command = tokio::process::Command::new(ordo());
    command
        .args([COMMAND_TIMEOUT, "status", "-o", "json"])
        .envs(variables.iter().cloned());
    let output = command.kill_on_drop(true).output().await?;
    let status = serde_json::from_slice(&output.stdout).map(Status);
    status.with_context(|| format!("ordo status: {}", String::from_utf8_lossy(&output.stderr)))
}
