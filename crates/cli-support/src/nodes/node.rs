//! One local node: its addresses, files and process. The end-to-end tests also build their clusters from this type.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use ordo_client::Admin;
use tokio::time::{Instant, sleep};

use super::Process;

/// Timeout for a node's startup, far longer than a startup normally takes.
pub(super) const START_MAX: Duration = Duration::from_secs(60);

/// A node on this machine.
#[derive(Debug)]
pub struct LocalNode {
    /// The node's id in the cluster.
    pub id: u64,
    /// The node's address for clients.
    pub public: SocketAddr,
    /// The node's address for the other nodes.
    pub peer: SocketAddr,
    /// The address of the node's health and metrics endpoints.
    pub http: SocketAddr,
    /// The node's data directory.
    pub data: PathBuf,
    /// The node's configuration file.
    pub config: PathBuf,
    /// The file that collects the node's standard output and error, across restarts.
    pub log: PathBuf,
    /// The node's process. `None` before the node is started, and once a caller has taken the process out to stop it.
    pub process: Option<Process>,
}

impl LocalNode {
    /// Creates one node for every three addresses (client, peer and HTTP), with ids from 1 and files in `directory`.
    /// Nothing is written or started.
    pub fn all_at(addresses: &[SocketAddr], directory: &Path) -> Vec<Self> {
        let node = |(id, addresses): (u64, &[SocketAddr; 3])| Self {
            id,
            public: addresses[0],
            peer: addresses[1],
            http: addresses[2],
            data: directory.join(format!("node{id}")),
            config: directory.join(format!("node{id}.toml")),
            log: directory.join(format!("node{id}.log")),
            process: None,
        };
        (1..).zip(addresses.as_chunks().0).map(node).collect()
    }

    /// Writes the node's configuration file, which lists `members` as peers and ends with the TOML tables in `extra`.
    pub fn configure<'a>(
        &self,
        members: impl IntoIterator<Item = &'a Self>,
        extra: &str,
    ) -> Result<()> {
        let mut text = format!(
            "node_id = {}\ndata_dir = {:?}\npublic = \"{}\"\npeer = \"{}\"\nhttp = \"{}\"\n",
            self.id, self.data, self.public, self.peer, self.http
        );
        for member in members {
            let id = member.id;
            let peer = member.peer;
            let public = member.public;
            text +=
                &format!("\n[[peers]]\nnode_id = {id}\npeer = \"{peer}\"\npublic = \"{public}\"\n");
        }
        Ok(std::fs::write(&self.config, text + extra)?)
    }

    /// Starts the node by running `serve` with `flags`. `ordo` is the command for the executable, without a subcommand.
    pub fn serve(&mut self, mut ordo: Command, flags: &[&str]) -> Result<&mut Process> {
        ensure!(self.process.is_none(), "node {} runs already", self.id);
        let log = File::options().create(true).append(true).open(&self.log)?;
        ordo.args(["serve", "--config"]).arg(&self.config);
        ordo.args(flags).stdout(log.try_clone()?).stderr(log);
        let process = Process::spawn(&mut ordo)
            .with_context(|| format!("starting a node with {}", ordo.get_program().display()))?;
        Ok(self.process.insert(process))
    }

    /// Waits until the node responds to a status request. Fails if the process exits or the startup times out.
    pub async fn wait_up(&mut self, admin: &Admin) -> Result<()> {
        let id = self.id;
        let address = self.public.to_string();
        let deadline = Instant::now() + START_MAX;
        while admin.cluster_status_of(&address).await.is_err() {
            if let Some(process) = &mut self.process
                && let Some(status) = process.try_wait()?
            {
                bail!("node {id} exited during startup: {status}");
            }
            if Instant::now() > deadline {
                bail!("node {id} did not respond within {} s", START_MAX.as_secs());
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Returns the node's process id, or `None` if the node has no process.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::id)
    }

    /// Takes the process out of the node, which can then be started again.
    pub fn take_process(&mut self) -> Result<Process> {
        self.process.take().context("the node is not running")
    }

    /// Returns everything that the node has logged so far.
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }
}
