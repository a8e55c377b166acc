//! One local node: its addresses, files and process. The end-to-end tests build their clusters from it too.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use ordo_client::Admin;
use tokio::time::{Instant, sleep};

use super::Process;

/// Time limit for starting a node; far longer than it takes.
pub(super) const START_MAX: Duration = Duration::from_secs(60);

/// A node on this machine.
#[derive(Debug)]
pub struct Node {
    /// Its number in the cluster.
    pub id: u64,
    /// Address for clients.
    pub public: SocketAddr,
    /// Address for other nodes.
    pub peer: SocketAddr,
    /// Address for health and metrics.
    pub http: SocketAddr,
    /// Its data directory.
    pub data: PathBuf,
    /// Its configuration file.
    pub config: PathBuf,
    /// File with its output, over all its starts.
    pub log: PathBuf,
    /// Its process, once it was started.
    pub process: Option<Process>,
}

impl Node {
    /// Describes a node for every three addresses, numbered from 1, with its files in `directory`.
    pub fn all_at(addresses: &[SocketAddr], directory: &Path) -> Vec<Self> {
        let node = |(id, addresses): (u64, &[SocketAddr])| Self {
            id,
            public: addresses[0],
            peer: addresses[1],
            http: addresses[2],
            data: directory.join(format!("node{id}")),
            config: directory.join(format!("node{id}.toml")),
            log: directory.join(format!("node{id}.log")),
            process: None,
        };
        (1..).zip(addresses.chunks_exact(3)).map(node).collect()
    }

    /// Writes its configuration, which lists `members` as peers and ends with the tables in `extra`.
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

    /// Starts `serve` with these flags. `ordo` is a command that runs the program, and has no subcommand yet.
    pub fn serve(&mut self, mut ordo: Command, flags: &[&str]) -> Result<&mut Process> {
        ensure!(self.process.is_none(), "node {} runs already", self.id);
        let log = File::options().create(true).append(true).open(&self.log)?;
        ordo.args(["serve", "--config"]).arg(&self.config);
        ordo.args(flags).stdout(log.try_clone()?).stderr(log);
        let process = Process::spawn(&mut ordo)
            .with_context(|| format!("starting a node with {}", ordo.get_program().display()))?;
        Ok(self.process.insert(process))
    }

    /// Waits until it answers.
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

    /// Id of its process, while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::id)
    }

    /// Takes its process, so that it can be started again.
    pub fn take_process(&mut self) -> Result<Process> {
        self.process.take().context("the node is not running")
    }

    /// Its output so far.
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }
}
