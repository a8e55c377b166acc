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
    if command == "ordo restore" {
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
    keep_the_later_history("ordo restore").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_learns_of_a_revert_from_the_repository_or_from_the_operator() {
    tokio::join!(
        keep_the_later_history("ordo cluster recover --force --yes"),
        keep_the_later_history("rm -r backups/* && ordo cluster recover --force --yes --forked"),
    );
}
