//! The runbook for reverted machines, with a receiver that stores its position and discards what that covers.

use super::{list, text};
use crate::support::shell::Shell;
use ordo_client::{Position, SubscribeTo};
use ordo_tests::file_damage::copy_directory;
use ordo_tests::{PATIENCE, eventually};
use tokio::time::timeout;

#[derive(Default)]
struct Receiver {
    position: Option<Position>,
    payloads: Vec<String>,
}

impl Receiver {
    /// Subscribes with the stored position, and receives through the payload `last`.
    async fn receive(&mut self, shell: &Shell, last: &str) {
        let consumer = shell.nodes.cluster().unwrap().consumer().start().unwrap();
        let mut to = SubscribeTo::interface("lab");
        if let Some(position) = self.position {
            to = to.position(position);
        }
        let mut subscription = consumer.subscribe(to);
        loop {
            let delivery = timeout(PATIENCE, subscription.next()).await;
            let delivery = delivery.expect(last).unwrap().unwrap();
            let new = delivery.position();
            let payload = String::from_utf8(delivery.message().unwrap().payload.to_vec()).unwrap();
            let covers =
                |old: Position| old.incarnation == new.incarnation && old.sequence >= new.sequence;
            if !self.position.is_some_and(covers) {
                self.position = Some(new);
                self.payloads.push(payload.clone());
            }
            delivery.ack();
            if payload == last {
                break;
            }
        }
        consumer.close().await;
    }

    /// Takes the steps of "Return to service", and returns what the receiver has then.
    async fn after_return_to_service(mut self, shell: &mut Shell, resent: &str) -> String {
        shell.serve(0).await;
        let operator = async {
            eventually("the consumer", async || {
                let admin = shell.nodes.cluster().unwrap().admin();
                let interface = admin.get_interface("lab").await.ok()?;
                (!interface.destinations[0].holder.is_empty()).then_some(())
            })
            .await;
            let held = shell.json("ordo held").await;
            assert!(
                list(&held)
                    .iter()
                    .any(|it| it["ahead"]["unrelated"] == true),
                "{held}"
            );
            shell.ok("ordo interface release --all --ingest").await;
            shell.produce(&format!("{resent} end")).await;
            shell
                .says("ordo delivery received --all --ahead", 4, "still held")
                .await;
            shell
                .says(
                    "ordo delivery received lab --through 3",
                    4,
                    "may lack earlier ones",
                )
                .await;
            shell.ok("ordo delivery resume --all --ahead").await;
            shell
                .ok("ordo delivery resume --all --reason reverted")
                .await;
            shell.ok("ordo interface release --all --delivery").await;
        };
        tokio::join!(operator, self.receive(shell, "end"));
        shell
            .says("ordo watch --after 2 --count 1", 4, "reverted or cloned")
            .await;
        self.payloads.join(" ")
    }
}

impl Shell {
    /// Starts a node with the interface `lab`, and keeps a copy of its data.
    async fn with_snapshot() -> Self {
        let mut shell = Self::configured(1, 1);
        shell.back_up_to(shell.path("backups"));
        shell.start_cluster(1).await;
        shell.ok("ordo interface create lab").await;
        shell.wait_archived().await;
        shell.kill_all();
        copy_directory(&shell.nodes.nodes[0].data, &shell.path("snapshot")).unwrap();
        shell.serve(0).await;
        shell
    }

    async fn produce(&self, payloads: &str) {
        self.ok(&format!("printf '%s\\n' {payloads} | ordo produce lab"))
            .await;
    }

    async fn revert(&mut self) {
        self.wait_archived().await;
        self.destroy();
        std::fs::rename(self.path("snapshot"), &self.nodes.nodes[0].data).unwrap();
        self.serve(0).await;
        self.until("ordo status | grep -q reverted").await;
    }

    async fn hold_and_stop(&mut self) {
        self.ok("ordo delivery hold --all --reason reverted").await;
        self.wait_archived().await;
        self.kill_all();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_from_after_a_revert_skips_nothing_of_the_history_before_it() {
    let mut shell = Shell::with_snapshot().await;
    let mut receiver = Receiver::default();
    shell.produce("old1 old2 old3").await;
    shell.revert().await;
    // A cluster that knows of the fork goes on.
    shell.produce("new1 new2").await;
    receiver.receive(&shell, "new2").await;
    shell.hold_and_stop().await;
    shell.destroy();
    let report = shell.restore("--history 1").await;

    // The restored cluster is lost too before the receiver returns, and nothing shows the fork any more.
    shell.serve(0).await;
    shell.wait_archived().await;
    shell.destroy();
    let old = shell.path("backups").join(text(&report["old_cluster_id"]));
    std::fs::remove_dir_all(old).unwrap();
    shell.restore("").await;
    let received = receiver.after_return_to_service(&mut shell, "new1 new2");
    assert_eq!(received.await, "new1 new2 old1 old2 old3 new1 new2 end");
}

/// Continues the history after a revert with `command`, for a receiver that has been away since before it.
async fn keep_the_later_history(command: &str) {
    let mut shell = Shell::with_snapshot().await;
    let mut receiver = Receiver::default();
    shell.produce("old1 old2").await;
    receiver.receive(&shell, "old2").await;
    shell.revert().await;
    shell.produce("new1 new2 new3").await;
    shell.hold_and_stop().await;
    if command == "ordo restore --drill" {
        let list = "ordo backup list --from backups 2>&1 | grep -c 'its archive ends at log entry'";
        assert_eq!(shell.ok(list).await, "2\n");
        shell.destroy();
    }
    let report = shell.json(&format!("{command} --config node1.toml")).await;
    let received = receiver.after_return_to_service(&mut shell, "");
    assert_eq!(received.await, "old1 old2 new1 new2 new3 end");
    assert_eq!(report["forked"], true);
    assert!(
        report.to_string().contains("snapshot was taken"),
        "{report}"
    );
    let steps = report["next_steps"].to_string();
    assert!(
        steps.contains("delivery resume") && !steps.contains("delivery received"),
        "{steps}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_from_before_a_revert_skips_nothing_of_the_history_after_it() {
    keep_the_later_history("ordo restore --drill").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_learns_of_a_revert_from_the_repository_or_from_the_operator() {
    tokio::join!(
        keep_the_later_history("ordo cluster recover --force --yes"),
        keep_the_later_history(
            "rm -r backups/* && ordo cluster recover --force --yes --forked --drill"
        ),
    );
}

impl Shell {
    /// Nodes 1 and 3 accept `old1` and `old2`. Node 3 is reverted while node 1 is down, and accepts `new1` with node 2.
    async fn with_two_histories() -> Self {
        let mut shell = Self::configured(3, 3);
        shell.configure("[raft]\nkeep_entries = 0\n");
        shell.start_cluster(3).await;
        shell
            .ok("ordo interface create lab --keep-payload 1h")
            .await;
        shell.produce("both").await;
        shell.nodes.agree().await;
        for place in [1, 2] {
            shell.nodes.nodes[place].kill().unwrap();
        }
        let data = shell.nodes.nodes[2].data.clone();
        copy_directory(&data, &shell.path("snapshot")).unwrap();
        shell.serve(2).await;
        shell.produce("old1 old2").await;
        shell.nodes.agree().await;
        shell.nodes.nodes[0].stop().await.unwrap();
        shell.nodes.nodes[2].kill().unwrap();
        std::fs::remove_dir_all(&data).unwrap();
        std::fs::rename(shell.path("snapshot"), &data).unwrap();
        shell.nodes.start(1).await;
        shell.serve(2).await;
        shell.produce("new1").await;
        shell
    }

    async fn first_node_stops_for_its_history(&mut self) {
        let node = &mut self.nodes.nodes[0];
        node.start().unwrap();
        assert_eq!(node.ended().await.code(), Some(10));
        assert!(
            node.said().contains("has another history"),
            "{}",
            node.said()
        );
        self.until("ordo status | grep -q 'node 1 has stopped'")
            .await;
        self.says("ordo status --check", 2, "CRITICAL").await;
    }
}

fn runbook_line(part: &str) -> String {
    let manual = include_str!("../../../../docs/operating/restore.md");
    let line = manual.lines().find(|line| line.contains(part)).unwrap();
    line.replace("2026-01-05T08:00Z", "2020-01-01T00:00Z")
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_revert_of_one_node_the_runbook_lists_and_delivers_what_only_another_has() {
    let mut shell = Shell::with_two_histories().await;
    let mut receiver = Receiver::default();
    receiver.receive(&shell, "new1").await;
    shell.first_node_stops_for_its_history().await;

    let list = runbook_line("list() {");
    shell.ok("ordo delivery hold --all --reason reverted").await;
    shell.ok(&format!("{list}; list >running.txt")).await;
    shell.kill_all();
    let survey = format!("ordo cluster survey {:?}", shell.nodes.nodes[0].data);
    shell.says(&survey, 1, "two histories").await;
    let report = shell
        .json("ordo cluster recover --config node1.toml --force --yes")
        .await;
    assert_eq!(report["forked"], true);
    shell.serve(0).await;
    shell.ok(&format!("{list}; list >recovered.txt")).await;
    for (columns, sequences) in [("-13", "2 3"), ("-23", "2")] {
        let only = format!("comm {columns} running.txt recovered.txt | cut -f 2 | paste -sd ' '");
        assert_eq!(shell.ok(&only).await.trim(), sequences);
    }
    shell.kill_all();
    let received = receiver.after_return_to_service(&mut shell, "new1");
    assert_eq!(received.await, "both new1 both old1 old2 new1 end");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn two_histories_outlast_snapshots_and_restarts_until_the_operator_gives_one_up() {
    let mut shell = Shell::with_two_histories().await;
    // The newer log gets longer than the other, and is then replaced by snapshots.
    shell
        .ok("for n in $(seq 12); do ordo interface create other/$n; done")
        .await;
    shell
        .ok("ordo cluster reclaim --node 2 && ordo cluster reclaim --node 3")
        .await;
    for _ in 0..2 {
        shell.kill_all();
        shell.nodes.start(1).await;
        shell.serve(2).await;
        shell.first_node_stops_for_its_history().await;
    }
    assert!(shell.metric("ordo_history_conflict").await >= 1.0);

    // The receiver got `old1` as sequence 2, which is `new1` here.
    let interface = shell.json("ordo interface show lab").await;
    let position = Position {
        interface_id: text(&interface["interface_id"]).parse().unwrap(),
        incarnation: 1,
        sequence: 2,
    };
    let mut receiver = Receiver {
        position: Some(position),
        payloads: Vec::new(),
    };
    shell.produce("new2").await;
    receiver.receive(&shell, "new2").await;
    let skipped = shell.ok(&runbook_line("grep 'stored position'")).await;
    assert!(
        skipped.split_whitespace().any(|word| word == "2"),
        "{skipped}"
    );
    shell.ok("ordo resend lab 2 --out-of-order").await;

    std::fs::remove_dir_all(&shell.nodes.nodes[0].data).unwrap();
    shell.nodes.start(0).await;
    let add = format!(
        "ordo cluster add {} --replace",
        shell.nodes.nodes[0].arguments()
    );
    shell.says(&add, 4, "ordo cluster remove 1").await;
    shell.ok(&format!("ordo cluster remove 1 && {add}")).await;
    shell.until("ordo cluster promote 1").await;
    shell.until("! ordo status | grep histories").await;
    shell.produce("old1 old2").await;
    receiver.receive(&shell, "old2").await;
    assert_eq!(receiver.payloads, ["new2", "new1", "old1", "old2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_history_is_reported_although_its_node_was_removed_while_it_was_away() {
    let mut shell = Shell::with_two_histories().await;
    shell.until("ordo cluster remove 1").await;
    shell.nodes.nodes[0].start().unwrap();
    shell.outsider_stops_and_is_reported_until_given_up().await;
}

impl Shell {
    async fn outsider_stops_and_is_reported_until_given_up(&mut self) {
        assert_eq!(self.nodes.nodes[0].ended().await.code(), Some(10));
        for place in [1, 2] {
            eventually("the stored finding", async || {
                self.nodes.nodes[place]
                    .said()
                    .contains("that is not a member")
                    .then_some(())
            })
            .await;
        }
        self.kill_all();
        self.nodes.start(1).await;
        self.serve(2).await;
        self.says("ordo status --check", 2, "two histories").await;
        self.says("ordo cluster remove 2 --outsider", 4, "no node 2")
            .await;
        self.ok("ordo cluster remove 1 --outsider").await;
        self.until("! ordo status | grep histories").await;
    }

    /// Node 1 was removed, and has its disk of the time when it was the only voter. All nodes are stopped.
    async fn with_copy_of_the_only_voter() -> Self {
        let mut shell = Self::configured(3, 3);
        shell.start_cluster(3).await;
        shell.ok("ordo interface create lab").await;
        shell.nodes.agree().await;
        shell.kill_all();
        shell
            .ok("ordo cluster recover --config node1.toml --force --yes")
            .await;
        shell.serve(0).await;
        shell.ok("ordo interface release --all --ingest").await;
        for place in [1, 2] {
            std::fs::remove_dir_all(&shell.nodes.nodes[place].data).unwrap();
        }
        shell.copy_first_disk().await;
        shell.add_voters(&[1, 2]).await;
        shell.until("ordo cluster remove 1").await;
        shell.revert_first_disk();
        shell
    }

    /// Node 1 is the only voter, and its disk was copied. No `[[peers]]` names another node.
    async fn with_one_voter() -> Self {
        let mut shell = Self::configured(3, 0);
        shell.start_cluster(1).await;
        shell.ok("ordo interface create lab").await;
        shell.copy_first_disk().await;
        shell
    }

    async fn copy_first_disk(&mut self) {
        self.kill_all();
        copy_directory(&self.nodes.nodes[0].data, &self.path("snapshot")).unwrap();
        self.serve(0).await;
    }

    /// Leaves all nodes stopped.
    fn revert_first_disk(&mut self) {
        self.kill_all();
        let data = &self.nodes.nodes[0].data;
        std::fs::remove_dir_all(data).unwrap();
        std::fs::rename(self.path("snapshot"), data).unwrap();
    }

    async fn add_voters(&mut self, places: &[usize]) {
        for place in places {
            self.add(*place).await;
            self.until(&format!("ordo cluster promote {}", place + 1))
                .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_former_only_voter_does_not_lead_beside_the_cluster() {
    let mut shell = Shell::with_copy_of_the_only_voter().await;
    shell.nodes.start(1).await;
    shell.serve(2).await;
    shell.produce("first").await;
    shell.nodes.start(0).await;
    assert!(
        shell.nodes.nodes[0]
            .said()
            .contains("stands for no election")
    );
    shell.produce("second").await;
    shell.nodes.nodes[0].kill().unwrap();
    shell.ok("ordo interface release --all --delivery").await;
    let mut receiver = Receiver::default();
    receiver.receive(&shell, "second").await;
    assert_eq!(receiver.payloads, ["first", "second"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_has_led_alone_stops_when_it_finds_the_cluster_and_stops_no_member() {
    let mut shell = Shell::with_copy_of_the_only_voter().await;
    shell.serve(0).await;
    shell.produce("alone").await;
    shell.nodes.start(1).await;
    shell.nodes.start(2).await;
    shell.outsider_stops_and_is_reported_until_given_up().await;
    shell.produce("together").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_members_find_a_reverted_node_at_its_former_address() {
    let mut shell = Shell::with_one_voter().await;
    shell.add_voters(&[1, 2]).await;
    shell.until("ordo cluster remove 1").await;
    let findings = shell.nodes.nodes[1].data.join("CONFLICTS");
    ordo_tests::until("the stored address", || findings.exists()).await;
    shell.revert_first_disk();
    shell.serve(0).await;
    shell.produce("alone").await;
    shell.nodes.start(1).await;
    shell.nodes.start(2).await;
    shell.outsider_stops_and_is_reported_until_given_up().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_led_alone_is_stopped_by_members_that_it_does_not_know() {
    let mut shell = Shell::with_one_voter().await;
    shell.add_voters(&[1, 2]).await;
    shell.nodes.agree().await;
    shell.revert_first_disk();
    shell.serve(0).await;
    shell.produce("alone").await;
    shell.nodes.start(1).await;
    shell.nodes.start(2).await;
    assert_eq!(shell.nodes.nodes[0].ended().await.code(), Some(10));
    shell.until("ordo status | grep 'node 1 has stopped'").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_member_passes_on_a_conflict_that_only_it_can_find() {
    let mut shell = Shell::with_one_voter().await;
    shell.add_voters(&[1]).await;
    shell.produce("lost").await;
    shell.nodes.nodes[1].stop().await.unwrap();
    shell.revert_first_disk();
    shell.serve(0).await;
    shell.add_voters(&[2]).await;
    shell.until("ordo cluster remove 1").await;
    shell.nodes.start(1).await;
    shell
        .until("ordo status | grep 'a node 2 that is not a member'")
        .await;
}
