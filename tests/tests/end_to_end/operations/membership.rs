//! Nodes that join late, are new, come back empty, or leave.

use ordo_client::proto::NodeRole;
use ordo_tests::clients::{create, send_singly};
use ordo_tests::snapshot_transfer::{TransferConditions, transfer};
use ordo_tests::{Nodes, eventually};
use std::time::Duration;

const SMALL_SNAPSHOTS: &str = "[raft]\nsnapshot_entries = 100\nkeep_entries = 0\n";

/// Sends messages, each as an entry of its own in the log.
async fn send(nodes: &Nodes, from: u64, through: u64) {
    let cluster = nodes.cluster().unwrap();
    send_singly(&cluster, from, through).await.unwrap();
}

/// Makes a learner a voter, once it has caught up. An earlier try may have succeeded without an answer.
async fn promoted(nodes: &Nodes, id: &str) {
    eventually("a learner to be promoted", async || {
        let (status, said) = nodes.run(&format!("cluster promote {id}")).await;
        (status == 0 || said.contains("votes already")).then_some(())
    })
    .await;
    let (status, said) = nodes.run(&format!("cluster promote {id}")).await;
    assert!(status != 0 && said.contains("votes already"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_away_too_long_catches_up_by_a_snapshot() {
    let mut nodes = Nodes::running(3, SMALL_SNAPSHOTS).await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "lab", &[]).await;
    send(&nodes, 1, 20).await;
    let leader = nodes.leader().await;
    let place = (0..3).find(|place| *place != leader).unwrap();
    nodes.nodes[place].kill().unwrap();
    send(&nodes, 21, 400).await;
    eventually("a snapshot", async || {
        (nodes.status(leader).await?.snapshot_index > 200).then_some(())
    })
    .await;
    nodes.start(place).await;
    eventually("the snapshot to be installed", async || {
        (nodes.status(place).await?.snapshot_index > 200).then_some(())
    })
    .await;
    nodes.agree().await;
    // And it goes on from there.
    send(&nodes, 401, 450).await;
    nodes.nodes[place].stop().await.unwrap();
    nodes.nodes[place].start().unwrap();
    nodes.agree().await;
}

/// `torture snapshot` is the long version.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_state_gets_through_a_narrow_link_that_breaks_and_onto_a_slow_disk() {
    let conditions = TransferConditions {
        bytes: 24 << 20,
        bytes_a_second: 4 << 20,
        sync: Duration::from_millis(50),
        break_every: Duration::from_secs(2),
        is_busy: true,
    };
    let arrived = transfer(conditions, |_| ()).await.unwrap();
    assert!(arrived.breaks > 0, "{arrived:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fourth_node_is_added_promoted_and_one_is_removed() {
    let mut nodes = Nodes::configure_some(4, 3, SMALL_SNAPSHOTS).unwrap();
    for node in nodes.nodes.iter_mut().take(3) {
        node.start().unwrap();
    }
    nodes.init().await.unwrap();
    create(&nodes.cluster().unwrap(), "lab", &[]).await;
    send(&nodes, 1, 150).await;

    nodes.start(3).await;

    let (status, said) = nodes.run("cluster promote 4").await;
    assert!(status != 0 && said.contains("node 4"), "{said}");
    let new = &nodes.nodes[3];
    let nowhere = ordo_tests::free_addresses(1)[0];
    for verb in ["add", "move"] {
        let command = format!("cluster {verb} 4 --peer {} --public", new.peer);
        for wrong in [new.peer, new.http, nodes.nodes[0].public] {
            let (status, said) = nodes
                .run(&format!("{command} localhost:{}", wrong.port()))
                .await;
            assert!(status == 4 && said.contains("answers there"), "{said}");
        }
        let (status, said) = nodes.run(&format!("{command} {nowhere}")).await;
        assert!(
            status == 0 && said.contains("warning: nothing answers"),
            "{said}"
        );
    }
    let (status, said) = nodes
        .run(&format!("cluster move {}", new.arguments()))
        .await;
    assert!(status == 0 && !said.contains("warning"), "{said}");
    promoted(&nodes, "4").await;
    send(&nodes, 151, 170).await;
    nodes.agree().await;

    let said = nodes.succeeds("cluster transfer --to 4").await;
    assert!(said.contains("node 4 is the leader"), "{said}");
    assert_eq!(nodes.leader().await, 3);
    nodes.succeeds("cluster remove 1").await;
    nodes.nodes[0].kill().unwrap();
    let status = nodes.wait_status(3).await;
    let voters: Vec<u64> = status.nodes.iter().map(|node| node.node_id).collect();
    assert_eq!(voters, [2, 3, 4]);
    assert!(
        status
            .nodes
            .iter()
            .all(|node| node.role() != NodeRole::Learner)
    );
    send(&nodes, 171, 190).await;
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_leader_is_replaced_only_after_it_has_handed_over() {
    let mut nodes = Nodes::stable().await.unwrap();
    nodes.succeeds("cluster transfer --to 1").await;
    let mut twin = Nodes::configure(1, "").unwrap();
    twin.start(0).await;
    let replace = format!("cluster add {} --replace", twin.nodes[0].arguments());
    let (status, said) = nodes.run(&replace).await;
    assert!(status == 4 && said.contains("is the leader"), "{said}");
    assert_eq!(nodes.leader().await, 0);
    nodes.succeeds("cluster transfer --to 2").await;
    assert!(
        nodes
            .succeeds(&replace)
            .await
            .contains("added as a learner")
    );
    promoted(&nodes, "1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_one_of_three_voters_dead_only_that_one_is_removed_and_then_two_shrink_to_one() {
    let mut nodes = Nodes::three().await.unwrap();
    create(&nodes.cluster().unwrap(), "lab", &[]).await;
    let leader = nodes.leader().await;
    let [healthy, dead] = [1, 2].map(|step| (leader + step) % 3);
    let remove = |place: usize| format!("cluster remove {}", place + 1);
    nodes.nodes[dead].kill().unwrap();
    let (status, said) = nodes.run(&remove(healthy)).await;
    let cause = format!("node {} does not respond", dead + 1);
    assert!(status == 4 && said.contains(&cause), "{status}: {said}");
    send(&nodes, 1, 5).await;

    nodes.succeeds(&remove(dead)).await;
    nodes.succeeds(&remove(leader)).await;
    nodes.nodes[leader].kill().unwrap();
    let (status, said) = nodes.run(&remove(healthy)).await;
    assert!(status == 4 && said.contains("the only voter"), "{said}");
    send(&nodes, 6, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_its_data_stays_out_until_an_operator_takes_it_in_again() {
    let mut nodes = Nodes::three().await.unwrap();
    create(&nodes.cluster().unwrap(), "lab", &[]).await;
    send(&nodes, 1, 50).await;
    let leader = nodes.leader().await;
    let place = (0..3).find(|place| *place != leader).unwrap();
    nodes.nodes[place].kill().unwrap();
    std::fs::remove_dir_all(&nodes.nodes[place].data).unwrap();
    nodes.start(place).await;
    send(&nodes, 51, 80).await;
    let status = nodes.wait_status(place).await;
    assert_eq!(
        (status.cluster_id.len(), status.applied_index),
        (0, 0),
        "it took no part by itself"
    );
    a_wiped_node_is_shown_as_replaced(&nodes, place).await;

    let node = &nodes.nodes[place];
    let id = node.id.to_string();
    let add = format!("cluster add {}", node.arguments());
    let (status, said) = nodes.run(&add).await;
    assert!(
        status != 0 && said.contains("remove"),
        "says what to do: {said}"
    );
    nodes.succeeds(&format!("cluster remove {id}")).await;
    nodes.succeeds(&add).await;
    promoted(&nodes, &id).await;
    send(&nodes, 81, 100).await;
    nodes.agree().await;
}

/// Checks the status whichever node is asked first, even if only the empty node is named.
async fn a_wiped_node_is_shown_as_replaced(nodes: &Nodes, place: usize) {
    let wiped = &nodes.nodes[place];
    let id = wiped.id.to_string();
    let alone = format!("cluster status --cluster {}", wiped.public);
    let heals = format!("cluster add {} --replace", wiped.arguments());
    for args in ["cluster status", "cluster status", &alone] {
        let said = nodes.succeeds(args).await;
        assert!(
            said.contains("replaced, not taking part")
                && said.contains(&heals)
                && said.contains(&format!("cluster promote {id}"))
                && !said.contains("not initialized"),
            "{args:?}: {said}"
        );
    }
    let (status, said) = nodes.run(&format!("cluster promote {id}")).await;
    assert!(status != 0 && said.contains(&heals), "{said}");
    let said = nodes
        .succeeds(&format!(
            "cluster add {} --replace",
            nodes.nodes[(place + 1) % 3].arguments()
        ))
        .await;
    assert!(said.contains("a voter already"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_no_leader_is_named() {
    let mut nodes = Nodes::three().await.unwrap();
    let leader = nodes.leader().await;
    let left = (leader + 1) % 3;
    for (place, node) in nodes.nodes.iter_mut().enumerate() {
        if place != left {
            node.kill().unwrap();
        }
    }
    let said = nodes.succeeds("cluster status").await;
    assert!(said.contains("none confirmed by a quorum"), "{said}");
    let json = nodes.succeeds("cluster status --output json").await;
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["leader_id"], 0, "{json}");
    assert!(!json["nodes"].to_string().contains("\"leader\""), "{json}");
    // A leader that lost its followers is not named either.
    nodes.nodes[leader].start().unwrap();
    let leader = nodes.leader().await;
    for (place, node) in nodes.nodes.iter_mut().enumerate() {
        if place != leader && node.runs() {
            node.kill().unwrap();
        }
    }
    let said = nodes.succeeds("cluster status").await;
    assert!(said.contains("none confirmed by a quorum"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_started_at_another_address_says_so_and_is_moved() {
    let mut nodes = Nodes::three().await.unwrap();
    create(&nodes.cluster().unwrap(), "lab", &[]).await;
    send(&nodes, 1, 20).await;
    let place = nodes.follower().await;
    nodes.nodes[place].stop().await.unwrap();
    let node = &mut nodes.nodes[place];
    let before = (node.peer.to_string(), node.public.to_string());
    let addresses = ordo_tests::free_addresses(2);
    (node.peer, node.public) = (addresses[0], addresses[1]);
    let peer = node.peer.to_string();
    let public = node.public.to_string();
    let config = std::fs::read_to_string(&node.config).unwrap();
    let config = config.replace(&before.0, &peer).replace(&before.1, &public);
    std::fs::write(&node.config, config).unwrap();
    node.start().unwrap();
    let id = node.id.to_string();
    let http = node.http;
    nodes.wait_up(place).await;
    let says = format!("cluster move {id}");
    eventually(
        "the node to say that it is not where it should be",
        async || {
            let page = ordo_tests::get(http, "/readyz").await.ok()?;
            (page.contains("503") && page.contains(&says)).then_some(())
        },
    )
    .await;
    assert!(nodes.nodes[place].said().contains(&says));

    let node = nodes.nodes[place].arguments();
    let args = format!("cluster add {node}");
    let moved = format!("cluster move {node}");
    let (status, said) = nodes.run(&args).await;
    assert!(status != 0 && said.contains(&moved), "{said}");
    nodes.succeeds(&moved).await;
    nodes.succeeds(&moved).await;
    eventually("the node to be ready", async || {
        let page = ordo_tests::get(http, "/readyz").await.ok()?;
        page.contains("200 OK").then_some(())
    })
    .await;
    send(&nodes, 21, 40).await;
    nodes.agree().await;
    let said = nodes.succeeds(&format!("cluster transfer --to {id}")).await;
    assert!(said.contains(&format!("node {id} is the leader")), "{said}");
    send(&nodes, 41, 50).await;
    nodes.agree().await;

    // Another node, or another data directory, answers at that address.
    let other = nodes.nodes[(place + 1) % 3].id;
    let wrong = format!("cluster move {other} --peer {peer} --public {public}");
    let (status, said) = nodes.run(&wrong).await;
    assert!(
        status != 0 && said.contains(&format!("says that it is node {id}")),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_goes_on_after_all_its_nodes_have_got_other_addresses() {
    let mut nodes = Nodes::three().await.unwrap();
    create(&nodes.cluster().unwrap(), "lab", &[]).await;
    send(&nodes, 1, 20).await;
    let addresses = ordo_tests::free_addresses(6);
    let mut moved = Vec::new();
    for (node, new) in nodes.nodes.iter_mut().zip(addresses.chunks(2)) {
        node.kill().unwrap();
        moved.push((node.peer.to_string(), new[0].to_string()));
        moved.push((node.public.to_string(), new[1].to_string()));
        (node.peer, node.public) = (new[0], new[1]);
    }
    for node in &mut nodes.nodes {
        let config = std::fs::read_to_string(&node.config).unwrap();
        let replace = |config: String, (old, new): &(String, String)| config.replace(old, new);
        let config = moved.iter().fold(config, replace);
        std::fs::write(&node.config, config).unwrap();
        node.start().unwrap();
    }
    send(&nodes, 21, 40).await;
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_asked_to_stop_hands_over_first() {
    let mut nodes = Nodes::stable().await.unwrap();
    create(&nodes.cluster().unwrap(), "lab", &[]).await;
    send(&nodes, 1, 10).await;
    let leader = nodes.leader().await;
    let before = nodes.wait_status(leader).await.term;
    assert!(
        nodes.nodes[leader].stop().await.unwrap().success(),
        "{}",
        nodes.nodes[leader].output()
    );
    let next = nodes.leader().await;
    let status = nodes.wait_status(next).await;
    assert_ne!(next, leader);
    // By a transfer, not by a time-out: one election.
    assert_eq!(status.term, before + 1);
    send(&nodes, 11, 20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_is_at_the_highest_level_even_if_its_first_leader_dies() {
    let mut nodes = Nodes::configure(3, "").unwrap();
    nodes.start_all().unwrap();
    nodes.succeeds("cluster init --timeout 45").await;
    nodes.nodes[0].kill().unwrap();
    let leader = nodes.leader().await;
    let level = ordo_core::FeatureLevel::LATEST.0;
    assert_eq!(nodes.wait_status(leader).await.feature_level, level);
    let raised = nodes.succeeds("cluster level raise --timeout 45").await;
    assert_eq!(raised, format!("the feature level is already {level}\n"));
    // The metric shows the level of the state.
    eventually("the level to be applied", async || {
        let page = ordo_tests::get(nodes.nodes[leader].http, "/metrics").await;
        page.unwrap()
            .contains(&format!("\nordo_feature_level {level}\n"))
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_can_stop_only_while_the_others_are_a_healthy_quorum() {
    let mut nodes = Nodes::running(3, "").await.unwrap();
    let leader = nodes.leader().await;
    let follower = nodes.follower().await;
    let [leader_id, follower_id] = [leader, follower].map(|place| (place + 1).to_string());
    let can_stop = |id: &str| format!("cluster can-stop {id} --wait 1m");
    nodes.succeeds(&can_stop(&leader_id)).await;
    let (status, said) = nodes.run(&can_stop("9")).await;
    assert!(status == 3 && said.contains("nodes 1, 2, 3"), "{said}");

    nodes.nodes[follower].kill().unwrap();
    let (status, said) = nodes
        .run(&format!("-o json cluster can-stop {leader_id}"))
        .await;
    assert!(status == 5 && said.contains("\"can_stop\":false"), "{said}");
    nodes.nodes[follower].start().unwrap();
    let said = nodes.succeeds(&can_stop(&leader_id)).await;
    assert!(said.contains("can be stopped"), "{said}");
    nodes.succeeds(&can_stop(&follower_id)).await;
}
