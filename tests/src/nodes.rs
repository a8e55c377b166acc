//! Clusters of `ordo serve` processes that end with the test.
//!
//! A node's addresses, configuration and process are those of the product's local nodes. This adds what only tests
//! need: any number of nodes, other programs and environments, signals, and checks of the cluster's state.

use crate::{PATIENCE, eventually, eventually_within, get};
use anyhow::{Context, Result, ensure};
use ordo_cli_support::nodes as local;
use ordo_client::{Cluster, Credentials, proto};
use std::ffi::OsString;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut, Range};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tonic::transport::Channel;

/// The environment variable from which `ordo-under-test` takes the length of an hour of retention, in milliseconds.
pub const HOUR_VARIABLE: &str = "ORDO_TEST_HOUR_MS";

/// Path of the `ordo` program: that in `ORDO_TEST_PROGRAM`, such as a release build. Without that variable, tests get
/// `ordo-under-test`, which cargo builds for them, and `torture` and `conformance` get the `ordo` next to them.
///
/// # Panics
/// When it has not been built.
#[must_use]
pub fn ordo() -> PathBuf {
    if let Some(program) = std::env::var_os("ORDO_TEST_PROGRAM") {
        let program = std::path::absolute(program).expect("ORDO_TEST_PROGRAM is not empty");
        // Shells find it by its name.
        assert!(
            program.ends_with("ordo") && program.is_file(),
            "ORDO_TEST_PROGRAM is {program:?}; it must be a file named `ordo`"
        );
        return program;
    }
    let test = std::env::current_exe().expect("a running program has a path");
    let directory = test.parent().expect("a program is in a directory");
    // Programs are in target/<profile>, and tests are in a directory below that.
    let above = directory.ancestors().skip(1);
    let mut candidates = above.map(|ancestor| ancestor.join("ordo-under-test"));
    if let Some(program) = candidates.find(|candidate| candidate.is_file()) {
        return link_named_ordo(&program);
    }
    let program = directory.join("ordo");
    assert!(
        program.exists(),
        "{} is missing: run `tests/run build`, or `cargo build --bin ordo` with the same profile",
        program.display()
    );
    program
}

/// Returns a link to `program` that shells find by the name `ordo`.
fn link_named_ordo(program: &Path) -> PathBuf {
    let directory = program.with_extension("link");
    let link = directory.join("ordo");
    std::fs::create_dir_all(&directory).expect("the target directory is writable");
    let name = program.file_name().expect("a program has a name");
    // Another test may have made it.
    let made = std::os::unix::fs::symlink(Path::new("..").join(name), &link);
    assert!(link.is_file(), "{}: {made:?}", link.display());
    link
}

/// Ports for nodes: below those that Linux gives to connections (32768 and up), of which one could be taken again before
/// the node that is to listen there has started. Programs that run side by side have separate ranges, which
/// `docs/internals/testing.md` lists.
static PORTS: OnceLock<Range<u32>> = OnceLock::new();

/// Timing for tests that need the same leader throughout: with the default, a busy machine causes elections. A leader
/// that dies is replaced after 6 s. Further keys of `[raft]` may follow.
pub const STABLE_LEADER: &str = "[raft]\nelection_ms_min = 5000\nelection_ms_max = 6000\n";

/// The multi-threaded runtime, which nodes otherwise use only on more than two cores. Further keys of `[limits]` may
/// follow.
pub const FOUR_THREADS: &str = "[limits]\nthreads = 4\n";

/// For commands that set no timeout: a busy machine can stall a node for longer than the default of 10 s.
pub const COMMAND_TIMEOUT: &str = "--timeout=30";

/// Makes this process take its ports from another range than the end-to-end tests.
///
/// # Panics
/// When it has taken one already.
pub fn use_ports(ports: Range<u32>) {
    PORTS.set(ports).expect("no port was taken yet");
}

/// Nextest runs each test in a process of its own, and numbers those that run at once. Each number has its own ports.
/// `.config/nextest.toml` allows eight.
fn ports_of_tests() -> Range<u32> {
    let slot = std::env::var("NEXTEST_TEST_GROUP_SLOT").ok();
    match slot.and_then(|slot| slot.parse::<u32>().ok()) {
        Some(slot) => 10_000 + slot * 1_000..11_000 + slot * 1_000,
        None => 10_000..18_000,
    }
}

/// Finds loopback addresses that nobody listens on, all different, and none twice in one process.
///
/// # Panics
/// When there are none.
#[must_use]
pub fn free_addresses(count: usize) -> Vec<SocketAddr> {
    static DRAWN: AtomicU32 = AtomicU32::new(0);
    // Another process begins elsewhere.
    let begin = std::process::id().wrapping_mul(997);
    let range = PORTS.get_or_init(ports_of_tests);
    let ports = range.clone().filter_map(|_| {
        let next = begin.wrapping_add(DRAWN.fetch_add(1, Ordering::Relaxed));
        u16::try_from(range.start + next % (range.end - range.start)).ok()
    });
    local::free_addresses(ports, count).expect("loopback has free ports")
}

/// Sends a signal by name to a process, without waiting for its effect.
///
/// # Errors
/// When there is no such process.
pub fn signal(pid: u32, name: &str) -> Result<()> {
    let args = [format!("-{name}"), pid.to_string()];
    let status = Command::new("kill").args(args).status()?;
    ensure!(status.success(), "kill -{name}");
    Ok(())
}

/// A local node, with the ways in which a test may start it.
#[derive(Debug)]
pub struct Node {
    local: local::LocalNode,
    /// Environment variables added to the test's own, from its next start on.
    pub environment: Vec<(String, String)>,
    /// Command that starts the program, with arguments; empty to start it directly.
    pub inside: Vec<String>,
    /// The program from its next start on, if it is not the one that was just built.
    pub program: Option<PathBuf>,
    /// Length of its output at its last start.
    said_before: u64,
}

/// The nodes of a cluster, in a temporary directory. Dropping them kills the processes and removes the directory.
#[derive(Debug)]
pub struct Nodes {
    /// The nodes by index, which is not their number.
    pub nodes: Vec<Node>,
    /// Credentials of the test's own clients.
    pub credentials: Credentials,
    /// The same credentials, as environment variables for `ordo`.
    pub credential_variables: Vec<(&'static str, PathBuf)>,
    directory: TempDir,
}

impl Deref for Node {
    type Target = local::LocalNode;

    fn deref(&self) -> &local::LocalNode {
        &self.local
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut local::LocalNode {
        &mut self.local
    }
}

impl Node {
    /// Starts the process.
    ///
    /// # Errors
    /// When it can't be started at all. It may still exit later.
    pub fn start(&mut self) -> Result<()> {
        self.said_before = self.log.metadata().map_or(0, |log| log.len());
        let mut words = self.inside.iter().map(OsString::from).collect::<Vec<_>>();
        words.push(self.program.clone().unwrap_or_else(ordo).into());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).stdin(Stdio::null());
        command.envs(self.environment.iter().cloned());
        self.serve(command, &[]).map(drop)
    }

    /// Sends SIGKILL.
    ///
    /// # Errors
    /// When it is not running.
    pub fn kill(&mut self) -> Result<()> {
        Ok(self.take_process()?.kill()?)
    }

    /// Sends a signal by name, without waiting for its effect.
    ///
    /// # Errors
    /// When it is not running.
    pub fn signal(&self, name: &str) -> Result<()> {
        signal(self.pid().context("the node is not running")?, name)
    }

    /// Sends SIGTERM, and waits for the end.
    ///
    /// # Errors
    /// When it is not running.
    pub async fn stop(&mut self) -> Result<ExitStatus> {
        self.signal("TERM")?;
        Ok(self.ended().await)
    }

    /// Waits for the process to end by itself.
    ///
    /// # Panics
    /// When it does not.
    pub async fn ended(&mut self) -> ExitStatus {
        // The process is left in its place until it has ended, so that a node that hangs is killed with the others.
        let process = self.process.as_mut().expect("the node was started");
        let status = eventually("the node to end", async || {
            process.try_wait().expect("it is our child")
        })
        .await;
        self.process = None;
        status
    }

    /// Returns true if the process is running.
    pub fn runs(&mut self) -> bool {
        self.process
            .as_mut()
            .is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// Output since its last start.
    #[must_use]
    pub fn said(&self) -> String {
        let output = std::fs::read(&self.log).unwrap_or_default();
        let from = usize::try_from(self.said_before).map_or(0, |from| from.min(output.len()));
        String::from_utf8_lossy(&output[from..]).into_owned()
    }

    /// The value of a metric without labels, from a node without TLS.
    ///
    /// # Panics
    /// When the node does not serve it.
    pub async fn metric(&self, name: &str) -> f64 {
        let page = get(self.http, "/metrics").await.expect("the metrics");
        let mut lines = page.lines();
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.expect(name).parse().expect("a sample is a number")
    }

    /// Opens a gRPC channel to its port for clients, without TLS.
    ///
    /// # Panics
    /// When it does not listen.
    pub async fn channel(&self) -> Channel {
        let endpoint = Channel::from_shared(format!("http://{}", self.public));
        let endpoint = endpoint.expect("an address is a valid URL");
        endpoint.connect().await.expect("the node listens")
    }

    /// Its id and addresses, as `ordo cluster add` and `ordo cluster move` take them.
    #[must_use]
    pub fn arguments(&self) -> String {
        format!("{} --peer {} --public {}", self.id, self.peer, self.public)
    }
}

impl Nodes {
    /// Writes the configurations of `count` nodes and starts none. `extra` is added to each configuration.
    ///
    /// # Errors
    /// When the temporary directory can't be written.
    pub fn configure(count: usize, extra: &str) -> Result<Self> {
        Self::configure_some(count, count, extra)
    }

    /// Like [`Nodes::configure`], but the configurations only list the first `members` as peers, and each node itself.
    ///
    /// # Errors
    /// When the temporary directory can't be written.
    pub fn configure_some(count: usize, members: usize, extra: &str) -> Result<Self> {
        Self::configure_in(tempfile::tempdir()?, count, members, extra)
    }

    /// Like [`Nodes::configure_some`], in a directory chosen by the caller.
    ///
    /// # Errors
    /// When the directory can't be written.
    pub fn configure_in(
        directory: TempDir,
        count: usize,
        members: usize,
        extra: &str,
    ) -> Result<Self> {
        let all = local::LocalNode::all_at(&free_addresses(count * 3), directory.path());
        for node in &all {
            let is_listed = |it: &&local::LocalNode| it.id <= members as u64 || it.id == node.id;
            node.configure(all.iter().filter(is_listed), extra)?;
        }
        let nodes = all.into_iter().map(|local| Node {
            local,
            environment: Vec::new(),
            inside: Vec::new(),
            program: None,
            said_before: 0,
        });
        Ok(Self {
            nodes: nodes.collect(),
            credentials: Credentials::new(),
            credential_variables: Vec::new(),
            directory,
        })
    }

    /// Starts three nodes that form a cluster.
    ///
    /// # Errors
    /// When they can't be started or do not form a cluster.
    pub async fn three() -> Result<Self> {
        Self::running(3, "").await
    }

    /// Like [`Nodes::three`], with a [`STABLE_LEADER`].
    ///
    /// # Errors
    /// When they can't be started or do not form a cluster.
    pub async fn stable() -> Result<Self> {
        Self::running(3, STABLE_LEADER).await
    }

    /// Starts `count` nodes that form a cluster.
    ///
    /// # Errors
    /// When they can't be started or do not form a cluster.
    pub async fn running(count: usize, extra: &str) -> Result<Self> {
        let mut nodes = Self::configure(count, extra)?;
        nodes.form().await?;
        Ok(nodes)
    }

    /// Starts all nodes.
    ///
    /// # Errors
    /// When one can't be started.
    pub fn start_all(&mut self) -> Result<()> {
        self.nodes.iter_mut().try_for_each(Node::start)
    }

    /// Starts all nodes, and forms a cluster of them.
    ///
    /// # Errors
    /// When they can't be started or do not form a cluster.
    pub async fn form(&mut self) -> Result<()> {
        self.start_all()?;
        self.init().await
    }

    /// Starts a node, and waits until it answers.
    ///
    /// # Panics
    /// When it does not.
    pub async fn start(&mut self, place: usize) {
        self.nodes[place].start().expect("the node starts");
        self.wait_up(place).await;
    }

    /// Runs `ordo cluster init`, which waits for the nodes, and waits for a leader.
    ///
    /// # Errors
    /// When the nodes do not form a cluster; the message contains their output.
    pub async fn init(&mut self) -> Result<()> {
        let init = self.ordo(&["cluster", "init", "--timeout", "45"]).await?;
        let errors = String::from_utf8_lossy(&init.stderr);
        ensure!(
            init.status.success(),
            "{errors}; the nodes wrote: {:?}",
            self.nodes.iter().map(Node::said).collect::<Vec<_>>()
        );
        self.leader().await;
        Ok(())
    }

    /// Creates a client that knows every node's address.
    ///
    /// # Errors
    /// When a file of the credentials is unusable.
    pub fn cluster(&self) -> Result<Cluster> {
        self.cluster_with(self.credentials.clone())
    }

    /// Like [`Nodes::cluster`], with other credentials.
    ///
    /// # Errors
    /// When one of their files is unusable.
    pub fn cluster_with(&self, credentials: Credentials) -> Result<Cluster> {
        let addresses = self.nodes.iter().map(|node| node.public.to_string());
        let builder = Cluster::builder().addresses(addresses);
        Ok(builder.credentials(credentials).build()?)
    }

    /// Environment that points `ordo` at this cluster, and away from the user's own contexts.
    #[must_use]
    pub fn variables(&self) -> Vec<(&'static str, OsString)> {
        let mut variables = vec![
            ("ORDO_CLUSTER", self.addresses().into()),
            (
                "ORDO_CONTEXTS",
                self.directory().join("contexts.toml").into(),
            ),
        ];
        let credentials = self.credential_variables.iter();
        variables.extend(credentials.map(|(name, path)| (*name, path.into())));
        variables
    }

    /// Formats the addresses for the command line.
    #[must_use]
    pub fn addresses(&self) -> String {
        self.nodes
            .iter()
            .map(|node| node.public.to_string())
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Runs `ordo` against this cluster and waits for its end.
    ///
    /// # Errors
    /// When it can't be started.
    pub async fn ordo(&self, args: &[&str]) -> Result<Output> {
        let mut command = tokio::process::Command::new(ordo());
        if !args.iter().any(|arg| arg.starts_with("--timeout")) {
            command.arg(COMMAND_TIMEOUT);
        }
        command
            .envs(self.variables())
            .args(args)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        Ok(tokio::time::timeout(PATIENCE, command.output())
            .await
            .context("ordo did not end")??)
    }

    /// Runs `ordo` with the arguments that spaces separate in `line`. Returns its exit status and all that it wrote.
    ///
    /// # Panics
    /// When it can't be started, or does not end.
    pub async fn run(&self, line: &str) -> (i32, String) {
        let args: Vec<_> = line.split(' ').collect();
        let output = self.ordo(&args).await.expect(line);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.code().unwrap_or(-1), said)
    }

    /// Like [`Nodes::run`], for a command that must succeed.
    ///
    /// # Panics
    /// When it fails.
    pub async fn succeeds(&self, line: &str) -> String {
        let (status, said) = self.run(line).await;
        assert_eq!(status, 0, "ordo {line}: {said}");
        said
    }

    /// Returns a node's view of the cluster, if it answers.
    pub async fn status(&self, place: usize) -> Option<proto::GetClusterStatusResponse> {
        let address = self.nodes[place].public.to_string();
        self.cluster()
            .ok()?
            .admin()
            .cluster_status_of(&address)
            .await
            .ok()
    }

    /// Like [`Nodes::status`], which gives up after 2 s, for a node that must answer.
    ///
    /// # Panics
    /// When it does not.
    pub async fn wait_status(&self, place: usize) -> proto::GetClusterStatusResponse {
        eventually("a node's status", async || self.status(place).await).await
    }

    /// Like [`Nodes::status`], with the hash of its state, which takes the node as long as reading all of it.
    pub async fn status_with_hash(
        &self,
        place: usize,
        limit: Duration,
    ) -> Option<proto::GetClusterStatusResponse> {
        let address = self.nodes[place].public.to_string();
        let admin = self.cluster().ok()?.admin().timeout(limit);
        let status = admin.cluster_status_with_hash(&address).await.ok()?;
        (!status.state_hash.is_empty()).then_some(status)
    }

    /// Waits until a node answers.
    ///
    /// # Panics
    /// When it does not; the message contains its output.
    pub async fn wait_up(&mut self, place: usize) {
        let admin = self.cluster().expect("usable credentials").admin();
        let node = &mut self.nodes[place];
        if let Err(error) = node.wait_up(&admin).await {
            panic!("{error}; it wrote: {}", node.output());
        }
    }

    /// Waits until a running node leads, and returns its index.
    pub async fn leader(&mut self) -> usize {
        eventually("a leader", async || self.leader_now().await).await
    }

    async fn leader_now(&mut self) -> Option<usize> {
        for place in 0..self.nodes.len() {
            if !self.nodes[place].runs() {
                continue;
            }
            let Some(status) = self.status(place).await else {
                continue;
            };
            // A leader that was cut off may still believe that it leads.
            if status.leader_confirmed && status.committed_index > 0 {
                return Some(place);
            }
        }
        None
    }

    /// Waits for a leader, and returns the index of another node.
    pub async fn follower(&mut self) -> usize {
        let leader = self.leader().await;
        (leader + 1) % self.nodes.len()
    }

    /// Waits until every running node has applied the same index, and checks that their state hashes are equal.
    ///
    /// # Panics
    /// When replicas that applied the same index differ.
    pub async fn agree(&mut self) {
        self.agree_within(PATIENCE).await;
    }

    /// Like [`Nodes::agree`], for states that are so large that hashing them takes long.
    ///
    /// # Panics
    /// See [`Nodes::agree`].
    pub async fn agree_within(&mut self, patience: Duration) {
        eventually_within(patience, "replicas at the same applied index", async || {
            let mut seen: Option<(u64, bytes::Bytes)> = None;
            for place in 0..self.nodes.len() {
                if !self.nodes[place].runs() {
                    continue;
                }
                let status = self.status_with_hash(place, patience / 6).await?;
                let this = (status.applied_index, status.state_hash);
                match &seen {
                    Some(other) if other.0 != this.0 => return None,
                    Some(other) => assert_eq!(other.1, this.1, "state hashes at index {}", this.0),
                    None => seen = Some(this),
                }
            }
            Some(())
        })
        .await;
    }

    /// Keeps the directory when the nodes are dropped.
    pub fn keep_directory(&mut self) {
        self.directory.disable_cleanup(true);
    }

    /// Directory that contains everything.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }
}
