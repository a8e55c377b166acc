//! Backups, restores and the recovery from a lost quorum. This file has the steps that the tests share.

mod bad_input;
mod clones;
mod commands;
mod drills;
mod lost_quorum;
mod measurements;
mod receivers;
mod revert;
mod supersede;

use crate::support::shell::Shell;
use ordo_client::Message;
use ordo_client::proto::BackupStatus;
use ordo_oracle::Digest;
use ordo_oracle::disaster::{Drill, DrillFindings, DrillPlan, Loss, check};
use ordo_tests::file_damage::files;
use ordo_tests::{Nodes, PATIENCE, eventually, eventually_within};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

const MIB: usize = 1 << 20;
/// Short, so that tests do not wait for the archive.
const ARCHIVE_INTERVAL_MS: u64 = 200;
/// The flag for the key of [`Shell::back_up_encrypted_to`].
const KEY: &str = "--identity-file identity";

/// Nodes are named by their index, which is one less than their id.
impl Shell {
    /// Configures `count` nodes, of which the first `members` will form the cluster, and starts none.
    fn configured(count: usize, members: usize) -> Self {
        let nodes = Nodes::configure_some(count, members, "").unwrap();
        Self { nodes }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.nodes.directory().join(name)
    }

    /// Appends to every node's configuration.
    fn configure(&self, text: &str) {
        for node in &self.nodes.nodes {
            node.configure_more(text).unwrap();
        }
    }

    /// Adds a `[backup]` section without encryption. More of its keys may follow.
    fn back_up_to(&self, location: impl AsRef<Path>) {
        self.add_backup_section(location.as_ref(), "unencrypted = true");
    }

    /// Generates the files `identity` and `recipients`, and adds a `[backup]` section with the latter.
    async fn back_up_encrypted_to(&self, location: impl AsRef<Path>) {
        self.ok("ordo backup keygen --out identity >recipients")
            .await;
        let key = format!("recipients_file = {:?}", self.path("recipients"));
        self.add_backup_section(location.as_ref(), &key);
    }

    fn add_backup_section(&self, location: &Path, encryption: &str) {
        self.configure(&format!(
            "[backup]\nto = {location:?}\narchive_interval_ms = {ARCHIVE_INTERVAL_MS}\n{encryption}\n"
        ));
    }

    async fn start_cluster(&mut self, members: usize) {
        for node in &mut self.nodes.nodes[..members] {
            node.start().unwrap();
        }
        self.nodes.init().await.unwrap();
    }

    /// Starts a node, and waits until there is a leader.
    pub(crate) async fn serve(&mut self, place: usize) {
        self.nodes.start(place).await;
        self.nodes.leader().await;
    }

    /// Starts an empty node, and adds it as a learner.
    async fn add(&mut self, place: usize) {
        self.serve(place).await;
        let node = self.nodes.nodes[place].arguments();
        let add = format!("ordo cluster add {node} --timeout 45");
        self.ok(&add).await;
    }

    fn kill_all(&mut self) {
        for node in self.nodes.nodes.iter_mut().filter(|it| it.pid().is_some()) {
            node.kill().unwrap();
        }
    }

    /// Kills all nodes, and removes their data.
    pub(crate) fn destroy(&mut self) {
        self.kill_all();
        for node in self.nodes.nodes.iter().filter(|node| node.data.exists()) {
            std::fs::remove_dir_all(&node.data).unwrap();
        }
    }

    /// Restores the first node, as a drill unless the arguments supersede, and returns the loss report.
    async fn restore(&self, arguments: &str) -> Value {
        let drill = if arguments.contains("--supersede") {
            ""
        } else {
            "--drill"
        };
        let restore = format!("ordo restore --config node1.toml {arguments} {drill}");
        self.json(&restore).await
    }

    /// The leader's applied index, which includes everything that a client has seen.
    async fn applied_index(&mut self) -> u64 {
        eventually("the leader's status", async || {
            let leader = self.nodes.leader().await;
            let status = self.nodes.status(leader).await?;
            status.leader_confirmed.then_some(status.applied_index)
        })
        .await
    }

    /// Waits until the leader's status of backups is as `wanted`. A node may pause for a minute after a failed backup.
    async fn backups(
        &mut self,
        what: &str,
        wanted: impl Fn(&BackupStatus) -> bool,
    ) -> BackupStatus {
        eventually_within(3 * PATIENCE, what, async || {
            let leader = self.nodes.leader().await;
            self.nodes.status(leader).await?.backup.filter(&wanted)
        })
        .await
    }

    /// Waits until everything that is applied now can be restored.
    async fn wait_archived(&mut self) {
        let index = self.applied_index().await;
        self.backups("a backup and the archive", |it| {
            it.archived_index >= Some(index) && it.last_backup.is_some() && it.gap.is_none()
        })
        .await;
    }

    /// The sum of a metric over the running nodes.
    async fn metric(&self, name: &str) -> f64 {
        let mut sum = 0.0;
        for node in self.nodes.nodes.iter().filter(|node| node.pid().is_some()) {
            sum += node.metric(name).await;
        }
        sum
    }

    /// Sends `count` incompressible messages, to the interfaces in turn.
    async fn fill(&self, interfaces: &[impl AsRef<str>], count: usize, bytes: usize) {
        let producer = self.nodes.cluster().unwrap().producer().start().unwrap();
        let mut random = StdRng::seed_from_u64(1);
        let mut receipts = Vec::new();
        for name in interfaces.iter().cycle().take(count) {
            let mut payload = vec![0; bytes];
            random.fill_bytes(&mut payload);
            let receipt = producer.enqueue(name.as_ref(), Message::new(payload));
            receipts.push(receipt.await.unwrap());
            if receipts.len() == 100_000 {
                for receipt in receipts.drain(..50_000) {
                    receipt.await.unwrap();
                }
            }
        }
        for receipt in receipts {
            receipt.await.unwrap();
        }
    }

    /// Waits until the only destination of an interface has this checkpoint.
    async fn wait_delivered(&self, interface: &str, sequence: u64) {
        let admin = self.nodes.cluster().unwrap().admin();
        eventually("a checkpoint", async || {
            let interface = admin.get_interface(interface).await.ok()?;
            (interface.destinations[0].checkpoint >= sequence).then_some(())
        })
        .await;
    }

    async fn start_drill(&self, plan: DrillPlan) -> Drill {
        let cluster = self.nodes.cluster().unwrap();
        let drill = Drill::start(&cluster, plan).await.unwrap();
        drill.wait_for_deliveries(10).await.unwrap();
        drill
    }
}

/// A few hundred messages per second, on one interface of each kind.
fn light_load() -> DrillPlan {
    DrillPlan {
        seed: 1,
        interfaces: 4,
        workers: 2,
        payload_bytes: 100,
        pace: Duration::from_millis(20),
        patience: PATIENCE,
    }
}

fn loss_in(report: &Value) -> Loss {
    serde_json::from_value(report.clone()).unwrap()
}

/// Ends a drill, and requires that it broke no rule.
async fn passes(drill: Drill) -> DrillFindings {
    drill.wait_for_deliveries(10).await.unwrap();
    let findings = check(&drill.finish().await.unwrap());
    let count = findings.violations.len();
    let first = findings.violations.iter().take(20);
    let first: Vec<_> = first.map(ToString::to_string).collect();
    assert_eq!(count, 0, "{first:#?}");
    println!("{findings:?}");
    findings
}

/// The digest of every file below a directory, except lock files. It is empty if there is no directory.
fn contents(directory: &Path) -> BTreeMap<PathBuf, Digest> {
    if !directory.exists() {
        return BTreeMap::new();
    }
    let paths = files(directory, |name| name != "LOCK").unwrap();
    let digest = |path: PathBuf| {
        let digest = Digest::of(&std::fs::read(&path).unwrap());
        (path, digest)
    };
    paths.into_iter().map(digest).collect()
}

#[track_caller]
fn number(value: &Value) -> u64 {
    value.as_u64().expect("a number")
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

#[track_caller]
fn list(value: &Value) -> &[Value] {
    value.as_array().expect("an array")
}
