//! Three `ordo serve` processes in a temporary directory, for demonstrations and measurements.
//!
//! They end with this process however it ends: their standard input is a pipe of ours, and `serve --exit-with-parent`
//! exits when it closes. Those that are to run on have no such pipe.

mod console;
mod node;
mod ports;
mod process;
mod security;

pub use console::Console;
pub use node::Node;
pub use ports::{free_addresses, reserve};
pub use process::Process;
pub use security::{CertificateFiles, Security};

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
use self::ports::Claims;
use crate::connection::TOKEN_VARIABLE;

const COUNT: u64 = 3;
/// Slightly more than the time that a new leader gives workers to come back before it assigns work.
const NEW_LEADER: Duration = Duration::from_millis(250);
/// Below the range from which systems take the ports of outgoing connections: otherwise a node that is down for a while
/// might find its port taken, even by a peer that tries to reach it.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// The command was interrupted while nodes of its own ran.
#[derive(Debug, thiserror::Error)]
#[error("interrupted; stopped all processes and removed their files")]
pub struct Interrupted;

/// How nodes run.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// They run on after this process.
    pub keep: bool,
    /// Directory in which theirs is made. If not given, it is the system's one for temporary files.
    pub within: Option<PathBuf>,
    /// The `ordo` that they run. If not given, it is this program.
    pub program: Option<PathBuf>,
    /// They require roles, and TLS on the client and peer ports.
    pub secure: bool,
    /// Tables that are added to every node's configuration.
    pub tables: String,
}

/// Three nodes.
pub struct Nodes {
    directory: TempDir,
    nodes: Vec<Node>,
    setup: Setup,
    security: Option<Security>,
    _claims: Claims,
}

/// What is left of nodes that run on.
pub struct Left {
    /// Their process ids.
    pub pids: Vec<u32>,
    /// The directory with their configurations, data and logs.
    pub directory: PathBuf,
}

impl Nodes {
    /// Writes the nodes' configurations. Nothing runs yet.
    pub fn configure(setup: Setup) -> Result<Self> {
        let within = setup.within.clone().unwrap_or_else(std::env::temp_dir);
        let directory = tempfile::Builder::new()
            .prefix("ordo-nodes-")
            .tempdir_in(&within)
            .with_context(|| format!("creating a directory in {}", within.display()))?;
        let count = 3 * COUNT as usize;
        let mut random = rand::rng();
        let ports = (0..100 * count).map(|_| random.random_range(PORTS));
        let mut claims = Claims::default();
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
            .then(|| Security::create(directory.path()))
            .transpose()?;
        let nodes = Node::all_at(&addresses, directory.path());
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

    /// Their CA, if they are secure.
    pub fn security(&self) -> Option<&Security> {
        self.security.as_ref()
    }

    /// The first admin's credentials; none if the nodes are not secure.
    pub fn credentials(&self) -> Credentials {
        let admin = self.security().map(Security::admin);
        admin.map(CertificateFiles::credentials).unwrap_or_default()
    }

    /// Creates a client that may do everything.
    pub fn connect(&self) -> Result<Cluster> {
        self.connect_with(self.credentials())
    }

    /// Creates a client with these credentials.
    pub fn connect_with(&self, credentials: Credentials) -> Result<Cluster> {
        let builder = Cluster::builder().addresses(self.addresses());
        Ok(builder.credentials(credentials).build()?)
    }

    /// Addresses for clients.
    pub fn addresses(&self) -> Vec<String> {
        self.nodes
            .iter()
            .map(|node| node.public.to_string())
            .collect()
    }

    /// Address of one node for clients.
    pub fn address(&self, id: u64) -> String {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.map_or_else(String::new, |node| node.public.to_string())
    }

    /// Addresses of the nodes' health and metrics.
    pub fn http_addresses(&self) -> Vec<String> {
        self.nodes
            .iter()
            .map(|node| node.http.to_string())
            .collect()
    }

    /// Process ids of the nodes that run, in the order of their numbers.
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(Node::pid).collect()
    }

    /// Starts all nodes, forms the cluster and waits for a leader; returns its number.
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
        // Whoever starts them wants to see deliveries, not elections.
        sleep(NEW_LEADER).await;
        Ok(leader)
    }

    /// Starts a node.
    pub fn start(&mut self, id: u64) -> Result<()> {
        let mut ordo = Command::new(self.program()?);
        // A process group of its own, so that an interrupt at the terminal reaches only this process, which then ends
        // the nodes.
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

    /// Waits until a node answers.
    pub async fn wait_up(&mut self, id: u64, cluster: &Cluster) -> Result<()> {
        self.node(id).wait_up(&cluster.admin()).await
    }

    /// Waits until a node other than `old` claims to lead.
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

    /// Leaves the nodes running. They have to be set up for that.
    pub fn leave(self) -> Left {
        Left {
            pids: self.pids(),
            directory: self.directory.keep(),
        }
    }

    /// The last lines of every node that logged a problem.
    pub fn last_words(&self) -> String {
        let words = self.nodes.iter().filter_map(|node| {
            let lines = complaints(&node.output());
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

    fn node(&mut self, id: u64) -> &mut Node {
        self.nodes
            .iter_mut()
            .find(|node| node.id == id)
            .expect("callers name nodes 1 to 3")
    }
}

/// A process with much memory takes a while to end, during which the caller's clients must go on.
async fn kill(mut process: Process) -> std::io::Result<()> {
    spawn_blocking(move || process.kill()).await?
}

fn complaints(log: &str) -> Vec<String> {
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

/// Creates an interface, also where the leader changes before it has answered.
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
        let nodes = Nodes::configure(Setup::default()).unwrap();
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
        let setup = Setup {
            secure: true,
            ..Setup::default()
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
