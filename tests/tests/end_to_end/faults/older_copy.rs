//! A node that comes back with less data than it acknowledged does not take part until an operator adds it again.

use ordo_tests::clients::{create, send};
use ordo_tests::file_damage::copy_directory;
use ordo_tests::{Nodes, STABLE_LEADER, eventually};
use std::fs;

/// Most tries at copying a leader's directory without its losing the lead.
const TRIES: u32 = 10;

/// Starts three nodes with some messages; returns them with the index of one whose directory was copied a while ago.
async fn with_copy(of_leader: bool) -> (Nodes, usize) {
    let mut nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "lab", &[]).await;
    send(&cluster, 1, 50).await.unwrap();
    nodes.agree().await;
    let place = if of_leader {
        nodes.leader().await
    } else {
        nodes.follower().await
    };
    nodes.nodes[place].kill().unwrap();
    copy_directory(&nodes.nodes[place].data, &nodes.directory().join("copy")).unwrap();
    nodes.start(place).await;
    nodes.agree().await;
    (nodes, place)
}

fn put_back(nodes: &Nodes, place: usize) {
    fs::remove_dir_all(&nodes.nodes[place].data).unwrap();
    fs::rename(nodes.directory().join("copy"), &nodes.nodes[place].data).unwrap();
}

/// Checks that the node exits, gives the reason, and is added again by the one command that it names.
async fn stays_out_until_taken_in(nodes: &mut Nodes, place: usize, sent: u64) {
    nodes.nodes[place].start().unwrap();
    let status = nodes.nodes[place].ended().await;
    let said = nodes.nodes[place].said();
    assert_eq!(status.code(), Some(10), "{said}");
    let directory = nodes.nodes[place].data.display().to_string();
    assert!(
        said.contains(&directory) && said.contains("older copy") && said.contains("--replace"),
        "{said}"
    );
    let cluster = nodes.cluster().unwrap();
    send(&cluster, sent + 1, sent + 10).await.unwrap();

    fs::remove_dir_all(&nodes.nodes[place].data).unwrap();
    nodes.start(place).await;
    let node = &nodes.nodes[place];
    let add = format!("cluster add {}", node.arguments());
    assert_ne!(nodes.run(&add).await.0, 0, "only when it is asked to");
    nodes.succeeds(&format!("{add} --replace")).await;
    let promote = format!("cluster promote {}", node.id);
    eventually("the node to be promoted", async || {
        (nodes.run(&promote).await.0 == 0).then_some(())
    })
    .await;
    send(&cluster, sent + 11, sent + 20).await.unwrap();
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_of_a_followers_directory_is_refused_while_its_leader_leads() {
    let (mut nodes, place) = with_copy(false).await;
    send(&nodes.cluster().unwrap(), 51, 80).await.unwrap();
    nodes.agree().await;
    nodes.nodes[place].kill().unwrap();
    put_back(&nodes, place);
    stays_out_until_taken_in(&mut nodes, place, 80).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_does_not_elect_a_node_that_lacks_what_was_acknowledged() {
    let (mut nodes, place) = with_copy(false).await;
    let leader = nodes.leader().await;
    let lagging = 3 - leader - place;
    // The leader and the node that was copied form the quorum for the next messages.
    nodes.nodes[lagging].signal("STOP").unwrap();
    send(&nodes.cluster().unwrap(), 51, 80).await.unwrap();
    nodes.nodes[place].kill().unwrap();
    put_back(&nodes, place);
    // There is no leader now: with the copy's vote the lagging node could become one, and would have lost thirty
    // messages.
    nodes.nodes[place].start().unwrap();
    nodes.nodes[lagging].signal("CONT").unwrap();
    let status = nodes.nodes[place].ended().await;
    let said = nodes.nodes[place].said();
    assert_eq!(status.code(), Some(10), "{said}");
    stays_out_until_taken_in(&mut nodes, place, 80).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_of_the_leaders_directory_is_refused() {
    let (mut nodes, place) = with_copy(true).await;
    // It leads again, so that the next messages count on its own disk.
    let transfer = format!("cluster transfer --to {}", nodes.nodes[place].id);
    nodes.succeeds(&transfer).await;
    send(&nodes.cluster().unwrap(), 51, 80).await.unwrap();
    nodes.nodes[place].kill().unwrap();
    put_back(&nodes, place);
    stays_out_until_taken_in(&mut nodes, place, 80).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leaders_directory_set_back_within_its_own_term_is_refused() {
    let mut nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "lab", &[]).await;
    send(&cluster, 1, 50).await.unwrap();
    let mut sent = 50;
    for _ in 0..TRIES {
        let place = nodes.leader().await;
        // A copy of a running node, like a snapshot of its volume: the process is stopped meanwhile.
        let copy = nodes.directory().join("copy");
        let _ = std::fs::remove_dir_all(&copy);
        nodes.nodes[place].signal("STOP").unwrap();
        copy_directory(&nodes.nodes[place].data, &copy).unwrap();
        nodes.nodes[place].signal("CONT").unwrap();
        let term = nodes.wait_status(place).await.term;
        send(&cluster, sent + 1, sent + 30).await.unwrap();
        sent += 30;
        let status = nodes.wait_status(place).await;
        if status.term == term && status.leader_id == nodes.nodes[place].id {
            nodes.nodes[place].kill().unwrap();
            put_back(&nodes, place);
            return stays_out_until_taken_in(&mut nodes, place, sent).await;
        }
    }
    panic!("the leader changed at every one of {TRIES} copies");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_stops_for_good_when_its_peers_answer_late() {
    let (mut nodes, place) = with_copy(false).await;
    send(&nodes.cluster().unwrap(), 51, 80).await.unwrap();
    nodes.agree().await;
    nodes.nodes[place].kill().unwrap();
    put_back(&nodes, place);
    let signal_others = |nodes: &Nodes, signal| {
        for other in [(place + 1) % 3, (place + 2) % 3] {
            nodes.nodes[other].signal(signal).unwrap();
        }
    };
    signal_others(&nodes, "STOP");
    nodes.start(place).await;
    signal_others(&nodes, "CONT");
    assert_eq!(nodes.nodes[place].ended().await.code(), Some(10));
    // Nobody remembers it after this.
    for other in [(place + 1) % 3, (place + 2) % 3] {
        nodes.nodes[other].kill().unwrap();
        nodes.start(other).await;
    }
    stays_out_until_taken_in(&mut nodes, place, 80).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_believes_a_member_that_it_does_not_know_only_at_a_configured_address() {
    let mut nodes = Nodes::configure_some(3, 2, STABLE_LEADER).unwrap();
    for place in 0..2 {
        nodes.start(place).await;
    }
    nodes.init().await.unwrap();
    nodes.agree().await;
    nodes.nodes[1].kill().unwrap();
    copy_directory(&nodes.nodes[1].data, &nodes.directory().join("copy")).unwrap();
    for place in 1..3 {
        nodes.start(place).await;
    }
    let add = format!("cluster add {}", nodes.nodes[2].arguments());
    for command in [&add, "cluster promote 3", "cluster transfer --to 3"] {
        nodes.succeeds(command).await;
    }
    nodes.nodes[0].kill().unwrap();
    create(&nodes.cluster().unwrap(), "lab", &[]).await;
    nodes.nodes[1].kill().unwrap();
    put_back(&nodes, 1);
    nodes.start(1).await;
    eventually("the leader to refuse the copy", async || {
        nodes.nodes[2]
            .said()
            .contains("node 2 lost entries")
            .then_some(())
    })
    .await;
    assert!(nodes.nodes[1].runs());
    nodes.nodes[1].kill().unwrap();
    let third = &nodes.nodes[2];
    let entry = format!(
        "[[peers]]\nnode_id = 3\npeer = '{}'\npublic = '{}'\n",
        third.peer, third.public
    );
    nodes.nodes[1].configure_more(&entry).unwrap();
    nodes.nodes[1].start().unwrap();
    assert_eq!(nodes.nodes[1].ended().await.code(), Some(10));
    assert!(nodes.nodes[1].said().contains("but node 3 knows"));
}
