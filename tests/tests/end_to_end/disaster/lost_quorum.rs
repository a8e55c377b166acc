//! The plan for two sites: the voters are in one, and a learner in the other becomes a new cluster when they are lost.

use super::{contents, light_load, list, loss_in, number, passes};
use crate::support::shell::Shell;
use ordo_client::{Cluster, Reason};
use ordo_tests::eventually;
use std::time::Duration;

const LEARNER: usize = 3;
const RECOVER: &str = "ordo cluster recover --config node4.toml";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_learner_in_another_site_is_recovered_and_clients_refuse_the_old_cluster() {
    let mut shell = Shell::configured(4, 3);
    shell.start_cluster(3).await;
    shell.add(LEARNER).await;
    let mut drill = shell.start_drill(light_load()).await;
    drill.hold_work().await.unwrap();
    let mark = drill.mark();
    let index = shell.applied_index().await;
    eventually("the learner to catch up", async || {
        (shell.nodes.status(LEARNER).await?.applied_index >= index).then_some(())
    })
    .await;
    drill.archived(mark);
    let confirmed = format!("{RECOVER} --force --yes");
    shell.says(&confirmed, 4, "is in use").await;

    // The first site goes on without the learner for a while.
    shell.nodes.nodes[LEARNER].kill().unwrap();
    let before = contents(&shell.path("node4"));
    shell.says(&confirmed, 4, "a quorum of cluster").await;
    drill.resume_work();
    drill.wait_for_deliveries(10).await.unwrap();
    drill.hold_work().await.unwrap();
    shell.kill_all();

    let survey = shell
        .json("ordo cluster survey node4 node1 node2 node3")
        .await;
    let directories = list(&survey["directories"]);
    let position = |it: &&serde_json::Value| (number(&it["last_term"]), number(&it["last_index"]));
    let named = directories
        .iter()
        .find(|it| it["directory"] == survey["most_advanced"]);
    assert_eq!(
        named.as_ref().map(position),
        directories.iter().map(|it| position(&it)).max()
    );
    assert_ne!(survey["most_advanced"], "node4", "{survey}");
    assert_eq!(
        shell.json("ordo cluster survey node4").await["most_advanced"],
        "node4"
    );
    shell.says(RECOVER, 2, "--force").await;
    shell.says(&format!("{RECOVER} --force"), 2, "--yes").await;
    assert_eq!(contents(&shell.path("node4")), before);

    let report = shell.json(&confirmed).await;
    assert_eq!(report["kind"], "recovery");
    let loss = loss_in(&report);
    drill.restored(&loss);
    shell.serve(LEARNER).await;
    drill.release(&loss).await.unwrap();
    let informed = shell.nodes.cluster().unwrap();
    // Only entries that the learner did not know to be committed are outside the shared history.
    let has_tail = number(&report["committed_index"]) < number(&report["restored_index"]);
    for kept in &loss.interfaces {
        assert!(
            has_tail || kept.shared_sequence == kept.last_sequence,
            "{report}"
        );
        let interface = informed.admin().get_interface(&kept.name).await.unwrap();
        let branch = &interface.branches[0];
        assert_eq!(
            (branch.branch_point, branch.last_sequence),
            (kept.branch_point, kept.shared_sequence)
        );
    }
    assert_eq!(informed.incarnation(), loss.incarnation);

    // The first site comes back with a quorum, and serves a client that knows no better.
    for node in &mut shell.nodes.nodes[..LEARNER] {
        node.start().unwrap();
    }
    let old_site = [0, 1, 2].map(|place| shell.nodes.nodes[place].public.to_string());
    let connect = |incarnation| {
        let builder = Cluster::builder().addresses(old_site.clone());
        builder
            .min_incarnation(incarnation)
            .build()
            .unwrap()
            .admin()
    };
    eventually("the old cluster to serve", async || {
        // A client that is reused may have found the recovered node.
        let interface = connect(1).get_interface("drill/0").await.ok()?;
        (interface.incarnation == 1).then_some(())
    })
    .await;
    drill.restart_receivers();
    let findings = passes(drill).await;
    assert!(
        findings.repeated > 0 && findings.keys_kept > 0,
        "{findings:?}"
    );
    assert_eq!(findings.receivers_ahead, 4);

    shell.nodes.nodes[LEARNER].kill().unwrap();
    let second = Duration::from_secs(1);
    let admin = informed.admin().timeout(second);
    admin.get_interface("drill/0").await.unwrap_err();
    let admin = connect(loss.incarnation).timeout(second);
    eventually("a refusal of the old incarnation", async || {
        let error = admin.get_interface("drill/0").await.unwrap_err();
        (error.refusal().reason == Reason::OldIncarnation).then_some(())
    })
    .await;
}
