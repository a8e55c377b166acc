//! Clusters that are destroyed under load and restored from an S3 server, while their clients stay alive.

use super::{ARCHIVE_INTERVAL_MS, KEY, MIB, light_load, list, loss_in, number, passes, text};
use crate::support::shell::Shell;
use ordo_oracle::disaster::{Drill, DrillFindings, DrillPlan};
use ordo_tests::s3::{LOCATION, S3Server, User};
use ordo_tests::{PATIENCE, eventually};
use serde_json::Value;

/// Three of four nodes, which back up to their own S3 server with encryption.
struct Site {
    shell: Shell,
    s3: S3Server,
}

impl Site {
    /// `settings` are further keys of `[backup]`, and then other sections.
    async fn start(settings: &str) -> Self {
        let s3 = S3Server::new().await.unwrap();
        let mut shell = Shell::configured(4, 3);
        shell.back_up_encrypted_to(LOCATION).await;
        shell.configure(&format!("{settings}{}", s3.section()));
        shell.start_cluster(3).await;
        s3.wait_writable().await.unwrap();
        Self { shell, s3 }
    }

    fn source(&self, user: User) -> String {
        format!("--from {LOCATION} {}", self.s3.flags(user))
    }

    async fn kill_leader(&mut self, drill: &Drill) {
        let leader = self.shell.nodes.leader().await;
        self.shell.nodes.nodes[leader].kill().unwrap();
        drill.wait_for_deliveries(10).await.unwrap();
        self.shell.serve(leader).await;
    }

    /// Kills all nodes at a moment when the archive has unfinished messages with effects, every receiver is ahead of
    /// the archive, and the workers are about to report on lost messages.
    async fn disaster(&mut self, drill: &Drill) {
        drill.hold_work().await.unwrap();
        let mark = drill.mark();
        self.shell.wait_archived().await;
        drill.archived(mark);
        self.s3.suspend(true).unwrap();
        // The upload that is under way may still complete later.
        let is_stuck = |lag_ms| lag_ms > 5 * ARCHIVE_INTERVAL_MS;
        let stuck = self
            .shell
            .backups("a lag", |it| is_stuck(it.archive_lag_ms));
        stuck.await;
        drill.resume_work();
        drill.restart_receivers();
        drill.wait_for_deliveries(10).await.unwrap();
        drill.hold_work().await.unwrap();
        self.shell.kill_all();
        self.s3.suspend(false).unwrap();
    }

    /// Restores the first node, and makes two others its fellow voters. Returns the loss report.
    async fn restore(&mut self, drill: &Drill, arguments: &str, others: [usize; 2]) -> Value {
        let shell = &mut self.shell;
        let report = shell.restore(&format!("{arguments} {KEY}")).await;
        drill.restored(&loss_in(&report));
        shell.serve(0).await;
        for place in others {
            shell.add(place).await;
            // It is refused until the node has caught up.
            let promote = format!("ordo cluster promote {} 2>&1", place + 1);
            eventually(&promote, async || {
                let (status, output, _) = shell.run(&promote).await;
                (status == 0 || output.contains("votes already")).then_some(())
            })
            .await;
        }
        report
    }

    /// Runs the whole drill, after which the fourth node has replaced the third.
    async fn survive(&mut self, drill: &mut Drill) -> Value {
        self.kill_leader(drill).await;
        self.disaster(drill).await;
        let third = self.shell.path("node3");
        let saved = self.shell.path("saved");
        std::fs::rename(&third, &saved).unwrap();
        self.shell.destroy();
        let arguments = self.source(User::Writer) + " --supersede";
        let report = self.restore(drill, &arguments, [1, 3]).await;
        assert_ne!(report["cluster_id"], report["old_cluster_id"]);
        let release = "ordo interface release --all --ingest";
        self.shell.says("ordo held", 0, release).await;

        std::fs::rename(&saved, &third).unwrap();
        self.shell.nodes.nodes[2].start().unwrap();
        let refusal = format!("not to {}", text(&report["old_cluster_id"]));
        eventually("the old node to be refused", async || {
            let new = &self.shell.nodes.nodes[..2];
            new.iter()
                .any(|it| it.said().contains(&refusal))
                .then_some(())
        })
        .await;
        drill.release(&loss_in(&report)).await.unwrap();
        drill.wait_for_deliveries(10).await.unwrap();
        let status = self.shell.nodes.wait_status(0).await;
        let members: Vec<_> = status.nodes.iter().map(|node| node.node_id).collect();
        assert_eq!((members, status.held_interfaces), (vec![1, 2, 4], 0));
        let (_, shown, _) = self.shell.run("ordo cluster status").await;
        assert!(shown.contains("with the older incarnation 1"), "{shown}");
        self.shell.wait_superseded(2).await;
        self.shell.nodes.nodes[2].kill().unwrap();
        report
    }
}

#[track_caller]
fn reached_every_case(findings: &DrillFindings, receivers_ahead: u64) {
    assert!(
        findings.lost > 0 && findings.repeated > 0 && findings.keys_kept > 0,
        "{findings:?}"
    );
    assert_eq!(findings.receivers_ahead, receivers_ahead);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; needs ORDO_TEST_WEED"]
async fn a_cluster_that_is_destroyed_under_load_is_restored_from_s3() {
    let mut site = Site::start("").await;
    let mut drill = site.shell.start_drill(light_load()).await;
    let report = site.survive(&mut drill).await;
    reached_every_case(&passes(drill).await, 4);
    site.shell.nodes.agree().await;

    // The new cluster has backups of its own, next to those of the old one.
    site.shell.wait_archived().await;
    let source = site.source(User::Reader);
    let id = text(&report["cluster_id"]);
    let verify = format!("ordo backup verify {source} --cluster-id {id}");
    site.shell.says(&verify, 2, "is encrypted").await;
    let verified = site.shell.json(&format!("{verify} {KEY}")).await;
    assert_eq!(verified["incarnation"], report["incarnation"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; needs ORDO_TEST_WEED"]
async fn a_busy_cluster_with_frequent_backups_survives_two_disasters() {
    let settings =
        "interval_ms = 5000\nkeep = 2\n[raft]\nsnapshot_entries = 1000\nkeep_entries = 100\n";
    let mut site = Site::start(settings).await;
    let plan = DrillPlan {
        interfaces: 100,
        workers: 4,
        payload_bytes: 1_000,
        // About 2,000 messages per second. With a backlog, held work would use up the credits of the workers.
        pace: 10 * light_load().pace,
        patience: 3 * PATIENCE,
        ..light_load()
    };
    let mut drill = site.shell.start_drill(plan).await;
    drill.wait_for_deliveries(50).await.unwrap();
    let first = site.survive(&mut drill).await;

    drill.wait_for_deliveries(50).await.unwrap();
    site.kill_leader(&drill).await;
    site.disaster(&drill).await;
    site.shell.destroy();
    let source = site.source(User::Reader);
    let id = text(&first["cluster_id"]);
    let arguments = format!("{source} --cluster-id {id}");
    let second = site.restore(&drill, &arguments, [1, 2]).await;
    assert_eq!(second["old_incarnation"], first["incarnation"]);
    let warnings = second["warnings"].to_string();
    assert!(warnings.contains("was not recorded"), "{warnings}");
    drill.release(&loss_in(&second)).await.unwrap();
    reached_every_case(&passes(drill).await, 200);
    site.shell.nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; needs ORDO_TEST_WEED"]
async fn a_deleted_interface_is_restored_to_the_moment_before() {
    let mut site = Site::start("").await;
    let mut drill = site.shell.start_drill(light_load()).await;
    site.shell.wait_archived().await;
    drill.wait_for_deliveries(50).await.unwrap();
    drill.archived(drill.mark());
    site.shell
        .ok("ordo interface delete drill/1 --discard")
        .await;
    let admin = site.shell.nodes.cluster().unwrap().admin();
    let other = admin.get_interface("drill/0").await.unwrap();
    site.shell
        .wait_delivered("drill/0", other.last_sequence + 10)
        .await;
    let audit = site.shell.ok("ordo audit export").await;
    let mut rows = audit
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let deletion = rows.find(|row| row["action"] == "delete").unwrap();
    site.shell.wait_archived().await;
    site.shell.destroy();

    let source = site.source(User::Writer);
    let everything = format!("{source} {KEY} --data-dir everything");
    let everything = site.shell.restore(&everything).await;
    assert_eq!(list(&everything["interfaces"]).len(), 3);

    let until_ms = number(&deletion["at_ms"]) - 1;
    let seconds = until_ms / 1_000;
    let ms = until_ms % 1_000;
    let until = format!("{source} --until $(date -u -d @{seconds} +%FT%T.{ms:03}Z)");
    let report = site.restore(&drill, &until, [1, 2]).await;
    assert!(number(&report["restored_time_ms"]) <= until_ms, "{report}");
    drill.release(&loss_in(&report)).await.unwrap();
    let findings = passes(drill).await;
    assert!(findings.repeated >= 10, "{findings:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; needs ORDO_TEST_WEED"]
async fn a_dead_s3_server_leaves_a_gap_and_a_full_backup_follows() {
    let settings = format!(
        "unarchived_bytes = {}\n[raft]\nsnapshot_entries = 100\nkeep_entries = 0\n",
        4 * MIB
    );
    let mut site = Site::start(&settings).await;
    let source = site.source(User::Writer);
    let flags = site.s3.flags(User::Writer);
    let Site { shell, s3 } = &mut site;
    shell.ok("ordo interface create bulk").await;
    shell.fill(&["bulk"], 512, MIB / 8).await;
    let mut drill = shell.start_drill(light_load()).await;
    shell.wait_archived().await;

    // At this rate the upload would take a minute.
    let read = "ordo_backup_read_bytes_total";
    let before = shell.metric(read).await;
    let create = format!(
        "ordo backup create --to {LOCATION} {flags} --full --unencrypted --rate 1MiB 2>errors"
    );
    let mut create = shell.start(&create);
    eventually("the upload to be under way", async || {
        (shell.metric(read).await > before + (12 * MIB) as f64).then_some(())
    })
    .await;
    s3.kill();
    let ended = tokio::time::timeout(3 * PATIENCE, create.wait()).await;
    assert_eq!(
        ended.unwrap().unwrap().code(),
        Some(5),
        "{}",
        shell.read("errors")
    );

    let failing = shell.backups("an error", |it| !it.archive_error.is_empty());
    let error = failing.await.archive_error;
    assert!(error.contains(LOCATION), "{error}");
    eventually("an alarm", async || {
        (shell.metric("ordo_archive_failing").await > 0.0).then_some(())
    })
    .await;
    shell.fill(&["bulk"], 64, MIB / 8).await;
    let gap = shell
        .backups("a gap", |it| it.gap.is_some())
        .await
        .gap
        .unwrap();
    let (_, shown, _) = shell.run("ordo cluster status").await;
    assert!(shown.contains("the log archive has a gap"), "{shown}");
    drill.wait_for_deliveries(50).await.unwrap();

    s3.start().await.unwrap();
    s3.wait_writable().await.unwrap();
    shell.wait_archived().await;
    let listed = shell.json(&format!("ordo backup list {source}")).await;
    let is_recorded = |it: &Value| {
        (number(&it["first_index"])..=number(&it["last_index"])).contains(&gap.last_index)
            && it["recorded_at_ms"].is_u64()
    };
    assert!(list(&listed["gaps"]).iter().any(is_recorded), "{listed}");
    let backups = list(&listed["backups"]);
    assert!(
        number(&backups.last().unwrap()["index"]) >= gap.last_index,
        "{listed}"
    );
    assert!(
        backups.iter().all(|it| !list(&it["keys"]).is_empty()),
        "the interrupted one is listed: {listed}"
    );

    let mark = drill.mark();
    shell.wait_archived().await;
    drill.archived(mark);
    shell.destroy();
    let into_gap = format!(
        "ordo restore --drill --config node1.toml {source} {KEY} --until {}",
        gap.last_index
    );
    shell.says(&into_gap, 1, "has a gap").await;
    let report = site.restore(&drill, &source, [1, 2]).await;
    assert_eq!(
        report["interfaces"][0]["last_sequence"],
        512 + 64,
        "{report}"
    );
    drill.release(&loss_in(&report)).await.unwrap();
    passes(drill).await;
}
