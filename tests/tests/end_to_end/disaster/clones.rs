//! Copies of the machines that have addresses of their own, and reach the original cluster.

use crate::support::shell::Shell;
use futures_util::future::join_all;
use ordo_tests::file_damage::copy_directory;
use ordo_tests::{Nodes, eventually};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn clones_neither_stop_the_original_nodes_nor_send_them_their_clients() {
    let mut production = Shell::configured(3, 3);
    production.start_cluster(3).await;
    production.ok("ordo interface create lab").await;
    production.nodes.agree().await;
    production.kill_all();
    let mut staging = Shell {
        nodes: Nodes::configure(3, "").unwrap(),
    };
    for (original, clone) in production.nodes.nodes.iter().zip(&staging.nodes.nodes) {
        copy_directory(&original.data, &clone.data).unwrap();
    }
    staging.nodes.start_all().unwrap();
    staging.ok("echo test | ordo produce lab").await;
    production.nodes.start_all().unwrap();
    production.ok("echo real | ordo produce lab").await;

    let leader = staging.nodes.leader().await;
    let status = staging.nodes.wait_status(leader).await;
    assert!(status.is_at_new_address);
    let followers = (0..3).filter(|place| *place != leader);
    join_all(followers.map(async |place| {
        let address = staging.nodes.nodes[place].public;
        let show = format!("ordo interface show lab --cluster {address} --timeout 1");
        let (status, output, _) = staging.run(&show).await;
        assert_ne!(status, 0, "{output}");
    }))
    .await;

    // After a restart, a clone calls the addresses in its membership, where production answers now.
    let restarted = &mut staging.nodes.nodes[(leader + 1) % 3];
    restarted.kill().unwrap();
    restarted.start().unwrap();
    eventually("the clone to meet production", async || {
        let said = restarted.said();
        (said.contains("conflict") || said.contains("older copy")).then_some(())
    })
    .await;
    drop(staging);
    production.kill_all();
    production.nodes.start_all().unwrap();
    production.ok("echo after | ordo produce lab").await;
    production.nodes.agree().await;
    let received = production.ok("ordo consume lab --count 2").await;
    assert_eq!(received, "real\nafter\n");
    for node in &production.nodes.nodes {
        assert_eq!(node.metric("ordo_history_conflict").await, 0.0);
    }
}
