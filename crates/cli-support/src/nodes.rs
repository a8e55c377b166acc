//! A local cluster of three `ordo serve` processes in a temporary directory, for demos and benchmarks.
//!
//! The nodes exit with this process, even if it is killed: their standard input is a pipe from this process, and
//! `serve --exit-with-parent` exits when that pipe closes. Nodes that are meant to outlive this process get no such
//! pipe.

mod console;
mod node;
mod ports;
mod process;
mod security;

pub use console::Console;
pub use node::LocalNode;
pub use ports::{free_addresses, reserve};
pub use process::Process;
pub use security::{CertificateFiles, LocalClusterSecurity};

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ordo_client::proto::{InterfaceConfig, Reason};
use ordo_client::{Admin, CallError, Cluster, Credentials};
use rand::RngExt;
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use self::node::START_MAX;
use self::ports::PortClaims;
use crate::connection::TOKEN_VARIABLE;

const COUNT: u64 = 3;
/// Slightly more than the grace period in which a new leader lets workers reconnect before it assigns work.
const NEW_LEADER_GRACE: Duration = Duration::from_millis(250);
/// The ports for the nodes, which lie below the ephemeral port range. Otherwise a node that restarts might find its
/// port taken by an outgoing connection, even by that of a peer that is trying to reach the node.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// An error for a command that a signal interrupted while it was running its own local cluster.
#[derive(Debug, thiserror::Error)]
#[error("interrupted; stopped all processes and removed their files")]
pub struct InterruptedError;

/// Options for a local cluster.
#[derive(Clone, Debug, Default)]
pub struct LocalNodesOptions {
    /// Whether the nodes keep running after this process exits.
    pub keep: bool,
    /// The directory in which the cluster's temporary directory is created. `None` means the system's temporary
    /// directory.
    pub parent_directory: Option<PathBuf>,
    /// The `ordo` executable that the nodes run. `None` means the current executable.
    pub program: Option<PathBuf>,
    /// Whether the nodes require access control, and TLS on the client and peer ports.
    pub secure: bool,
    /// TOML tables that are appended to every node's configuration.
    pub tables: String,
}

/// A local cluster of three node processes, with their files in a temporary directory.
pub struct Nodes {
    directory: TempDir,
    nodes: Vec<LocalNode>,
    setup: LocalNodesOptions,
    security: Option<LocalClusterSecurity>,
    _claims: PortClaims,
}

/// The processes and files of a local cluster that was left running.
pub struct DetachedNodes {
    /// The process ids of the nodes.
    pub pids: Vec<u32>,
    /// The directory with the nodes' configurations, data and logs.
    pub directory: PathBuf,
}

impl Nodes {
    /// Chooses ports and writes the nodes' configurations, without starting any process.
    pub fn configure(setup: LocalNodesOptions) -> Result<Self> {
        let within = setup
            .parent_directory
            .clone()
            .unwrap_or_else(std::env::temp_dir);
        let directory = tempfile::Builder::new()
            .prefix("ordo-nodes-")
            .tempdir_in(&within)
            .with_context(|| format!("creating a directory in {}", within.display()))?;
        let count = 3 * COUNT as usize;
        let mut random = rand::rng();
        let ports = (0..100 * count).map(|_| random.random_range(PORTS));
        let mut claims = PortClaims::default();
        let ports = ports.filter(|port| claims.claim(*port));
        let Some(addresses) = free_addresses(ports, count) else {
            bail!(
                "no free ports on loopback from {} to {}",
                PORTS.start,
                PORTS.end
            );
        };
        let security = setup
            .secure
            .then(|| LocalClusterSecurity::create(directory.path()))
            .transpose()?;
        let nodes = LocalNode::all_at(&addresses, directory.path());
        for node in &nodes {
            let tables = security
                .as_ref()
                .map(|security| security.configure(node.id));
            let tables = tables.transpose()?.unwrap_or_default() + &setup.tables;
            node.configure(&nodes, &tables)?;
        }
        Ok(Self {
            directory,
            nodes,
            setup,
            security,
            _claims: claims,
        })
    }

    /// Returns the cluster's CA and admin certificate, or `None` if the cluster runs without TLS and access control.
    pub fn security(&self) -> Option<&LocalClusterSecurity> {
        self.security.as_ref()
    }

    /// Returns the credentials of the initial admin, or empty credentials if the cluster runs without access control.
    pub fn credentials(&self) -> Credentials {
        let admin = self.security().map(LocalClusterSecurity::admin);
        admin.map(CertificateFiles::credentials).unwrap_or_default()
    }

    /// Creates a client with admin rights.
    pub fn connect(&self) -> Result<Cluster> {
        self.connect_with(self.credentials())
    }

    /// Creates a client with these credentials.
    pub fn connect_with(&self, credentials: Credentials) -> Result<Cluster> {
        let builder = Cluster::builder().addresses(self.addresses());
        Ok(builder.credentials(credentials).build()?)
    }

    /// Returns the client addresses of all nodes.
    pub fn addresses(&self) -> Vec<String> {
        self.nodes
            .iter()
            .map(|node| node.public.to_string())
            .collect()
    }

    /// Returns the client address of node `id`, or an empty string if there is no such node.
    pub fn address(&self, id: u64) -> String {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.map_or_else(String::new, |node| node.public.to_string())
    }

    /// Returns the addresses of the nodes' health and metrics endpoints.
    pub fn http_addresses(&self) -> Vec<String> {
        self.nodes
            .iter()
            .map(|node| node.http.to_string())
            .collect()
    }

    /// Returns the process ids of the running nodes, ordered by node id.
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(LocalNode::pid).collect()
    }

    /// Starts all nodes, initializes the cluster and waits for a leader. Returns the leader's node id.
    pub async fn start_all(&mut self, cluster: &Cluster) -> Result<u64> {
        for id in 1..=COUNT {
            self.start(id)?;
        }
        for id in 1..=COUNT {
            self.wait_up(id, cluster).await?;
        }
        let first = self.nodes[0].public.to_string();
        cluster
            .admin()
            .timeout(START_MAX)
            .init_cluster(&first)
            .await
            .context("initializing the cluster")?;
        let leader = self.leader_other_than(0, cluster).await?;
        // Wait out the new leader's grace period, so that a demo or benchmark does not see it as a delay of its first
        // messages.
        sleep(NEW_LEADER_GRACE).await;
        Ok(leader)
    }

    /// Starts a node.
    pub fn start(&mut self, id: u64) -> Result<()> {
        let mut ordo = Command::new(self.program()?);
        // The node gets a separate process group, so that Ctrl-C at the terminal reaches only this process, which then
        // stops the nodes.
        ordo.env_remove(TOKEN_VARIABLE).process_group(0);
        if self.setup.keep {
            ordo.stdin(Stdio::null());
            self.node(id).serve(ordo, &[])?.detach();
        } else {
            ordo.stdin(Stdio::piped());
            self.node(id).serve(ordo, &["--exit-with-parent"])?;
        }
        Ok(())
    }

    /// Waits until node `id` responds to status requests.
    pub async fn wait_up(&mut self, id: u64, cluster: &Cluster) -> Result<()> {
        self.node(id).wait_up(&cluster.admin()).await
    }

    /// Waits until a node other than `old` claims to be the leader, and returns that node's id.
    pub async fn leader_other_than(&self, old: u64, cluster: &Cluster) -> Result<u64> {
        let admin = cluster.admin().timeout(Duration::from_millis(500));
        let deadline = Instant::now() + START_MAX;
        loop {
            for node in self.nodes.iter().filter(|node| node.id != old) {
                if let Ok(status) = admin.cluster_status_of(&node.public.to_string()).await
                    && status.leader_id == node.id
                {
                    return Ok(node.id);
                }
            }
            if Instant::now() > deadline {
                bail!("no leader was elected within {} s", START_MAX.as_secs());
            }
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Sends SIGKILL to a node; returns its process id.
    pub async fn kill(&mut self, id: u64) -> Result<u32> {
        let process = self.node(id).take_process()?;
        let pid = process.id();
        kill(process).await.context("killing a node")?;
        Ok(pid)
    }

    /// Stops all nodes and removes their files.
    pub async fn end(mut self) {
        for node in &mut self.nodes {
            if let Some(process) = node.process.take()
                && let Err(error) = kill(process).await
            {
                tracing::error!(node = node.id, %error, "a node could not be stopped");
            }
        }
        if let Err(error) = self.directory.close() {
            tracing::warn!(%error, "the temporary directory could not be removed");
        }
    }

    /// Leaves the nodes running and keeps their directory. The cluster must have been configured with `keep`.
    pub fn detach(self) -> DetachedNodes {
        DetachedNodes {
            pids: self.pids(),
            directory: self.directory.keep(),
        }
    }

    /// Returns the last warnings, errors and panics from each node's log, as text for an error report.
    pub fn recent_log_problems(&self) -> String {
        let words = self.nodes.iter().filter_map(|node| {
            let lines = problem_lines(&node.output());
            (!lines.is_empty()).then(|| format!("node {} wrote:\n{}", node.id, lines.join("\n")))
        });
        words.collect::<Vec<_>>().join("\n")
    }

    fn program(&self) -> Result<PathBuf> {
        match &self.setup.program {
            Some(program) => Ok(program.clone()),
            None => std::env::current_exe().context("finding this program"),
        }
    }

    fn node(&mut self, id: u64) -> &mut LocalNode {
        self.nodes
            .iter_mut()
            .find(|node| node.id == id)
            .expect("callers name nodes 1 to 3")
    }
}

/// Kills a process on a blocking thread. A process with much memory takes a while to exit, and the caller's clients
/// must keep running meanwhile.
async fn kill(mut process: Process) -> std::io::Result<()> {
    spawn_blocking(move || process.kill()).await?
}

/// Returns the last 8 lines of a node's log that report a warning, an error or a panic.
fn problem_lines(log: &str) -> Vec<String> {
    let mut lines: Vec<_> = log
        .lines()
        .filter(|line| {
            [" WARN ", " ERROR ", "panicked", "ordo: "]
                .iter()
                .any(|mark| line.contains(mark))
        })
        .map(|line| format!("  {line}"))
        .collect();
    lines.drain(..lines.len().saturating_sub(8));
    lines
}

/// Creates an interface, and retries if the outcome is unknown, as after a leader change. A retry that finds the
/// interface already there counts as success.
pub async fn create_interface(admin: &Admin, name: &str, config: InterfaceConfig) -> Result<()> {
    let mut may_exist = false;
    loop {
        match admin.create_interface(name, config.clone()).await {
            Err(CallError::OutcomeUnknown(_)) => may_exist = true,
            Err(CallError::Refused(refusal))
                if may_exist && refusal.reason == Reason::InterfaceExists =>
            {
                return Ok(());
            }
            created => {
                created.with_context(|| format!("creating {name}"))?;
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeSet;

    use ordo_node::config::{Config, Overrides};

    use super::*;

    #[test]
    fn the_configuration_is_one_that_serve_takes() {
        let nodes = Nodes::configure(LocalNodesOptions::default()).unwrap();
        let mut addresses = BTreeSet::new();
        for node in &nodes.nodes {
            let environment = std::iter::empty();
            let config =
                Config::load_with(Some(&node.config), environment, &Overrides::default()).unwrap();
            assert_eq!((config.node_id, config.peers.len()), (node.id, 3));
            addresses.extend([config.public, config.peer, config.http]);
        }
        assert_eq!(addresses.len(), 9);
    }

    #[test]
    fn secure_nodes_have_a_valid_configuration_and_usable_certificates() {
        let setup = LocalNodesOptions {
            secure: true,
            ..LocalNodesOptions::default()
        };
        let nodes = Nodes::configure(setup).unwrap();
        for node in &nodes.nodes {
            Config::load_with(
                Some(&node.config),
                std::iter::empty(),
                &Overrides::default(),
            )
            .unwrap();
            let path = nodes.directory.path().join(format!("node-{}.crt", node.id));
            let certificate = ordo_tls::Certificate::read(&path).unwrap().remove(0);
            assert!(certificate.has_name(&format!("ordo-node-{}", node.id)));
        }
        nodes.connect().unwrap();
        let security = nodes.security().unwrap();
        let lab = security.issue_server("lab", &["localhost"]).unwrap();
        nodes.connect_with(lab.credentials()).unwrap();
        let admin = ordo_tls::Certificate::read(&security.admin().certificate).unwrap();
        assert_eq!(admin[0].common_name, "admin");
    }
}
