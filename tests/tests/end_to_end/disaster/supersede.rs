//! Old nodes that run beside the cluster that replaced them, and the mark in the repository that stops them.

use super::text;
use crate::support::shell::Shell;
use ordo_client::{Cluster, Reason};
use ordo_tests::clients::{consume, create, message, send, worker};
use ordo_tests::{STABLE_LEADER, eventually, get, until};
use serde_json::Value;
use std::time::Duration;

const RUNBOOK: &str = include_str!("../../../../docs/operating/restore.md");

/// The runbook's command that has this part, for the node with this id.
fn from_runbook(part: &str, node_id: u64) -> String {
    let mut commands = RUNBOOK
        .lines()
        .filter_map(|line| line.trim().strip_prefix("sudo -u ordo "));
    let command = commands.find(|command| command.contains(part)).expect(part);
    command.replace("/etc/ordo/node.toml", &format!("node{node_id}.toml"))
}

impl Shell {
    pub(super) async fn wait_superseded(&self, place: usize) {
        eventually("the node to know the mark", async || {
            let page = get(self.nodes.nodes[place].http, "/readyz").await.ok()?;
            (page.starts_with("HTTP/1.1 503") && page.contains("superseded")).then_some(())
        })
        .await;
    }

    /// Starts a node, whose very first answer must show that it knows the mark.
    async fn start_superseded(&mut self, place: usize) {
        self.nodes.nodes[place].start().unwrap();
        let status = self.nodes.wait_status(place).await;
        assert!(status.not_ready.contains("superseded"), "{status:?}");
    }

    async fn superseded_by(&self, cluster_id: &Value) -> Value {
        let list = format!("ordo backup list --from share/backups --cluster-id {cluster_id}");
        self.json(&list).await["superseded"]["cluster_id"].take()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_that_returns_after_a_recovery_serves_nobody_until_its_mark_is_removed() {
    let mut shell = Shell::configured(2, 1);
    let recover = from_runbook("cluster recover", 2) + " --yes";
    let marking = format!("{recover} --supersede");
    shell.says(&marking, 2, "[backup]").await;
    shell.ok("mkdir share").await;
    shell.back_up_to(shell.path("share/backups"));
    shell.start_cluster(1).await;
    shell.add(1).await;
    shell
        .ok("ordo interface create lab && echo before | ordo produce lab")
        .await;
    shell.wait_archived().await;
    shell.nodes.agree().await;
    shell.kill_all();

    // The share is not mounted. The recovery happens, and names the command that is still due.
    shell.ok("mv share away && mkdir -p share/backups").await;
    let (status, report, errors) = shell.run(&format!("{recover} -o json")).await;
    assert_eq!(status, 3, "{errors}");
    let report: Value = serde_json::from_str(&report).unwrap();
    let mark = errors
        .split('`')
        .find(|part| part.starts_with("ordo backup supersede"));
    shell.ok("rm -r share && mv away share").await;
    shell.ok(mark.expect(&errors)).await;
    shell.serve(1).await;
    shell
        .ok("ordo interface release --all --ingest --delivery")
        .await;

    let old = text(&report["old_cluster_id"]);
    for command in [
        "backup verify",
        "restore --drill --config node2.toml --data-dir drill",
    ] {
        let line = format!("ordo {command} --from share/backups --cluster-id {old}");
        shell.says(&line, 0, "was superseded by cluster").await;
    }

    // The old node starts before its share is mounted, and learns of the mark from its successor.
    shell.ok("mv share away").await;
    shell.start_superseded(0).await;
    shell.ok("mv away share").await;
    shell.ok("echo after | ordo produce lab").await;
    assert_eq!(
        shell
            .ok("ordo consume lab --count 2 -o json | grep -ow 'before\\|after'")
            .await,
        "before\nafter\n"
    );
    shell.kill_all();

    // A repository that looks empty does not end the mark.
    shell.ok("mv share away").await;
    shell.start_superseded(0).await;
    shell.nodes.leader().await;
    shell.says("ordo status --check", 2, "superseded").await;
    assert_eq!(shell.nodes.nodes[0].metric("ordo_superseded").await, 1.0);
    let old = Cluster::connect([shell.nodes.nodes[0].public.to_string()]).unwrap();
    let admin = old.admin().timeout(Duration::from_millis(200));
    eventually("a refusal", async || {
        let error = admin.get_interface("lab").await.unwrap_err();
        (error.refusal().reason == Reason::OldIncarnation).then_some(())
    })
    .await;

    shell.ok("mv away share").await;
    let remove = from_runbook("--remove", 1).replace("OLD", text(&report["old_cluster_id"]));
    shell.says(&remove, 0, "removed").await;
    shell.says(&remove, 0, "had no mark").await;
    // The abandoned cluster returns, and neither takes clients nor keeps them from the one that serves.
    shell.start_superseded(1).await;
    let [serving, abandoned] = [0, 1].map(|place| shell.nodes.nodes[place].public);
    shell
        .ok(&format!(
            "echo again | ordo produce lab --cluster {abandoned},{serving}"
        ))
        .await;
    let (_, status, _) = shell.run("ordo cluster status").await;
    let is_to_stop = |address| status.contains(&format!("{address} belongs to cluster"));
    assert!(is_to_stop(abandoned) && !is_to_stop(serving), "{status}");
    assert_eq!(
        shell
            .ok("ordo consume lab --count 2 -o json | grep -ow 'before\\|after\\|again'")
            .await,
        "before\nagain\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clients_of_a_running_cluster_move_to_the_one_that_supersedes_it() {
    let mut shell = Shell::configured(3, 1);
    shell
        .ok("mkdir share && ordo backup keygen --out backup.key")
        .await;
    shell.configure(STABLE_LEADER);
    for node in &shell.nodes.nodes {
        shell.ok(&format!("ln -s share mount{}", node.id)).await;
        let to = shell.path(&format!("mount{}/backups", node.id));
        node.configure_more(&format!(
            "[backup]\nunencrypted = true\nto = {to:?}\narchive_interval_ms = 200\n"
        ))
        .unwrap();
    }
    shell.start_cluster(1).await;
    let cluster = shell.nodes.cluster().unwrap();
    create(&cluster, "lab", &["check"]).await;
    // Separate clients, so that none learns the new incarnation from another.
    let _worker = worker(&shell.nodes.cluster().unwrap(), &["check"]).unwrap();
    let (_consumer, arrivals) = consume(&shell.nodes.cluster().unwrap(), &["lab"]).unwrap();
    let producer = cluster.producer().start().unwrap();
    producer.send("lab", message("lab", 1)).await.unwrap();
    shell.wait_delivered("lab", 1).await;
    shell.wait_archived().await;
    shell.add(1).await;

    let undecided = "ordo restore --config node1.toml --data-dir drill";
    shell.says(undecided, 2, "or --drill").await;
    let drill = shell.restore("--data-dir drill").await;
    assert_eq!(
        shell.superseded_by(&drill["old_cluster_id"]).await,
        Value::Null
    );

    // The leader never sees the repository again, and the learner only after the restore.
    shell.ok("rm mount1 mount2").await;
    let report = shell.json(&from_runbook("ordo restore", 3)).await;
    assert_eq!(
        shell.superseded_by(&report["old_cluster_id"]).await,
        report["cluster_id"]
    );
    shell.ok("ln -s share mount2").await;
    shell.wait_superseded(0).await;

    let receipt = producer.enqueue("lab", message("lab", 2)).await.unwrap();
    shell.nodes.start(2).await;
    shell
        .ok("ordo interface release --all --ingest --delivery")
        .await;
    receipt.await.unwrap();
    send(&shell.nodes.cluster().unwrap(), 3, 3).await.unwrap();
    until("all messages", || arrivals.count("lab") == 3).await;
    shell.wait_delivered("lab", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_node_learns_its_mark_from_the_successor_at_its_own_address() {
    let mut shell = Shell::configured(1, 1);
    shell.back_up_to(shell.path("backups"));
    shell.start_cluster(1).await;
    shell.wait_archived().await;
    shell.kill_all();
    let mut old = Shell::configured(1, 1);
    old.back_up_to(old.path("unmounted/backups"));
    std::fs::rename(&shell.nodes.nodes[0].data, &old.nodes.nodes[0].data).unwrap();
    shell.restore("--supersede").await;
    shell.serve(0).await;
    old.nodes.start(0).await;
    old.wait_superseded(0).await;
}
