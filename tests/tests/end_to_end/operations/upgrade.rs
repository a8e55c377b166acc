//! Clusters of this version and the released ones together. `tests/run long` builds those, and names their programs in
//! a variable for each commit, such as ORDO_TEST_29EF98BF.

mod gateways;

use ordo_tests::clients::{consume, send, staged};
use ordo_tests::file_damage::copy_directory;
use ordo_tests::traffic::Traffic;
use ordo_tests::{Nodes, STABLE_LEADER, eventually, eventually_within, ordo, until, within};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

const POPULATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/populate");
/// So that a node that was away needs a snapshot.
const SHORT_LOG: &str = "[raft]\nsnapshot_entries = 100\nkeep_entries = 0\n";
/// Entries after which the leader has truncated its log behind a snapshot. A fast build needs many: the log is kept
/// while the leader still tries to send it to the node that was killed.
const CUT_AFTER: u64 = 2_000;
/// Pause between two messages of the load.
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    B4abaac,
    Aa2ba34,
    /// Commit 05bdb0c.
    V0_2,
    /// Commit 765fce11.
    V0_3,
    /// Commit 0d3382e3.
    V0_4,
    /// Commit b641b4f3.
    V0_5,
    /// Commit 29ef98bf.
    V0_6,
    /// Commit b5ae2d86.
    V0_7,
    Current,
}
use Version::{Aa2ba34, B4abaac, Current, V0_2, V0_3, V0_4, V0_5, V0_6, V0_7};

impl Version {
    fn program(self) -> PathBuf {
        let variable = match self {
            B4abaac => "ORDO_TEST_B4ABAAC",
            Aa2ba34 => "ORDO_TEST_AA2BA34",
            V0_2 => "ORDO_TEST_05BDB0C",
            V0_3 => "ORDO_TEST_765FCE11",
            V0_4 => "ORDO_TEST_0D3382E3",
            V0_5 => "ORDO_TEST_B641B4F3",
            V0_6 => "ORDO_TEST_29EF98BF",
            V0_7 => "ORDO_TEST_B5AE2D86",
            Current => return ordo(),
        };
        let program = std::env::var_os(variable);
        let program = program.unwrap_or_else(|| panic!("{variable} must name that commit's ordo"));
        std::fs::canonicalize(program).unwrap()
    }

    /// The highest feature level that it supports.
    fn level(self) -> u32 {
        match self {
            B4abaac => 1,
            Aa2ba34 => 2,
            V0_2 => 3,
            V0_3 => 4,
            V0_4 => 5,
            V0_5 => 6,
            V0_6 => 7,
            V0_7 => 8,
            Current => ordo_core::FeatureLevel::LATEST.0,
        }
    }
}

async fn start(nodes: &mut Nodes, place: usize, version: Version) {
    nodes.nodes[place].program = Some(version.program());
    nodes.start(place).await;
}

/// Starts these nodes; the first `members` of them form a cluster.
async fn cluster_of(versions: &[Version], members: usize, extra: &str) -> Nodes {
    let mut nodes = Nodes::configure_some(versions.len(), members, extra).unwrap();
    for (place, version) in versions.iter().enumerate() {
        start(&mut nodes, place, *version).await;
    }
    succeeds(&nodes, "cluster init").await;
    nodes
}

async fn succeeds(nodes: &Nodes, args: &str) -> String {
    nodes.succeeds(&format!("{args} --timeout 45")).await
}

async fn fails(nodes: &Nodes, args: &str, says: &str) {
    let (status, text) = nodes.run(&format!("{args} --timeout 45")).await;
    assert!(status != 0 && text.contains(says), "{args}: {text}");
}

async fn lead(nodes: &mut Nodes, place: usize) {
    let admin = nodes.cluster().unwrap().admin();
    eventually("leadership to be handed over", async || {
        // Refused until the node answers.
        let _ = admin.transfer_leadership(Some(place as u64 + 1)).await;
        nodes.status(place).await?.leader_confirmed.then_some(())
    })
    .await;
}

fn all_run(nodes: &mut Nodes) {
    for node in &mut nodes.nodes {
        assert!(node.runs(), "node {} stopped: {}", node.id, node.said());
    }
}

async fn says(nodes: &Nodes, place: usize, text: &str) {
    let said = async || nodes.nodes[place].said().contains(text).then_some(());
    eventually(text, said).await;
}

/// Uses most features of the earlier version, with its own command.
async fn populate(nodes: &Nodes, earlier: Version, prefix: &str) {
    let mut command = tokio::process::Command::new(POPULATE);
    let level = earlier.level().to_string();
    command.arg(earlier.program()).args([prefix, &level]);
    command.env("ORDO_CLUSTER", nodes.addresses());
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(10 * ordo_tests::PATIENCE, command.output());
    let output = output.await.unwrap().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
}

/// The replacement of one node's program.
#[derive(Debug)]
struct Step {
    place: usize,
    to: Version,
    /// The node that leads when that one is stopped. If it is another, it sends it a snapshot.
    leader: usize,
    /// The node that then leads while most features of an earlier version are used.
    then: Option<(usize, Version)>,
}

/// Carries a step out under load, checks the clients' history, and compares the nodes' state hashes.
async fn replace(nodes: &mut Nodes, name: &str, step: Step) {
    println!("{name}: {step:?}");
    let Step { place, leader, .. } = step;
    lead(nodes, leader).await;
    let cluster = nodes.cluster().unwrap();
    let traffic = Traffic::start(&cluster, &[name], PAUSE).await.unwrap();
    traffic.goes_on(50).await;
    traffic.fault(format!("{step:?}"));
    if place == leader {
        assert!(nodes.nodes[place].stop().await.unwrap().success());
        traffic.goes_on(50).await;
        start(nodes, place, step.to).await;
    } else {
        nodes.nodes[place].kill().unwrap();
        let cut = nodes.wait_status(leader).await.last_log_index + CUT_AFTER;
        eventually_within(5 * ordo_tests::PATIENCE, "a snapshot", async || {
            (nodes.status(leader).await?.snapshot_index > cut).then_some(())
        })
        .await;
        start(nodes, place, step.to).await;
        says(nodes, place, "the snapshot is installed").await;
    }
    if let Some((leader, earlier)) = step.then {
        lead(nodes, leader).await;
        populate(nodes, earlier, &format!("{name}-more")).await;
    }
    traffic.goes_on(50).await;
    traffic.finish().await.unwrap();
    all_run(nodes);
    nodes.agree().await;
}

/// Upgrades three nodes and rolls them back. Each version leads the other, and sends it a snapshot.
async fn upgrade_and_roll_back(nodes: &mut Nodes, earlier: Version) {
    let step = |place, to, leader, then: Option<usize>| Step {
        place,
        to,
        leader,
        then: then.map(|leader| (leader, earlier)),
    };
    let is_raised = earlier.level() < Current.level();
    replace(nodes, "one", step(0, Current, 0, Some(0))).await;
    replace(nodes, "two", step(1, Current, 2, Some(2))).await;
    if is_raised {
        fails(nodes, "cluster level raise", "upgrade").await;
    }
    replace(nodes, "three", step(2, Current, 2, Some(2))).await;
    let status = succeeds(nodes, "cluster status").await;
    assert_eq!(
        status.contains("ordo cluster level raise"),
        is_raised,
        "{status}"
    );
    replace(nodes, "four", step(1, earlier, 0, None)).await;
    replace(nodes, "five", step(2, earlier, 2, Some(2))).await;
    replace(nodes, "six", step(0, earlier, 0, None)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of 05bdb0c"]
async fn nodes_of_05bdb0c_are_upgraded_and_rolled_back_under_load_whoever_leads() {
    let mut nodes = cluster_of(&[V0_2; 3], 3, SHORT_LOG).await;
    upgrade_and_roll_back(&mut nodes, V0_2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of 765fce11"]
async fn nodes_of_765fce11_are_upgraded_and_rolled_back_under_load_whoever_leads() {
    let mut nodes = cluster_of(&[V0_3; 3], 3, SHORT_LOG).await;
    upgrade_and_roll_back(&mut nodes, V0_3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of 0d3382e3"]
async fn nodes_of_0d3382e3_are_upgraded_and_rolled_back_under_load_whoever_leads() {
    let mut nodes = cluster_of(&[V0_4; 3], 3, SHORT_LOG).await;
    upgrade_and_roll_back(&mut nodes, V0_4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of b641b4f3"]
async fn nodes_of_b641b4f3_are_upgraded_and_rolled_back_under_load_whoever_leads() {
    let mut nodes = cluster_of(&[V0_5; 3], 3, SHORT_LOG).await;
    upgrade_and_roll_back(&mut nodes, V0_5).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of 29ef98bf"]
async fn nodes_of_29ef98bf_are_upgraded_and_rolled_back_under_load_whoever_leads() {
    let mut nodes = cluster_of(&[V0_6; 3], 3, SHORT_LOG).await;
    upgrade_and_roll_back(&mut nodes, V0_6).await;
    upgrade_and_raise(nodes, V0_6).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of b5ae2d86"]
async fn nodes_of_b5ae2d86_are_upgraded_and_rolled_back_under_load_whoever_leads() {
    let mut nodes = cluster_of(&[V0_7; 3], 3, SHORT_LOG).await;
    upgrade_and_roll_back(&mut nodes, V0_7).await;
    upgrade_and_raise(nodes, V0_7).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of 0d3382e3"]
async fn nodes_of_0d3382e3_and_upgraded_ones_transfer_leadership_and_change_voters_under_load() {
    transfer_leadership_and_change_voters(V0_4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of b641b4f3"]
async fn nodes_of_b641b4f3_and_upgraded_ones_transfer_leadership_and_change_voters_under_load() {
    transfer_leadership_and_change_voters(V0_5).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of 29ef98bf"]
async fn nodes_of_29ef98bf_and_upgraded_ones_transfer_leadership_and_change_voters_under_load() {
    transfer_leadership_and_change_voters(V0_6).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of b5ae2d86"]
async fn nodes_of_b5ae2d86_and_upgraded_ones_transfer_leadership_and_change_voters_under_load() {
    transfer_leadership_and_change_voters(V0_7).await;
}

/// A transfer that is not understood would still end in an election, but not with its target as the next term's leader.
async fn transfer_leadership_and_change_voters(earlier: Version) {
    for third in [earlier, Current] {
        let mut nodes = cluster_of(&[earlier, Current, third], 3, STABLE_LEADER).await;
        lead(&mut nodes, 0).await;
        let cluster = nodes.cluster().unwrap();
        let traffic = Traffic::start(&cluster, &["lab"], PAUSE).await.unwrap();
        for (from, to) in [(0, 1), (1, 0), (0, 1)] {
            traffic.goes_on(50).await;
            let term = nodes.wait_status(from).await.term;
            traffic.fault(format!("a transfer to node {}", to + 1));
            succeeds(&nodes, &format!("cluster transfer --to {}", to + 1)).await;
            traffic.goes_on(50).await;
            let status = nodes.wait_status(to).await;
            assert_eq!((status.leader_id, status.term), (to as u64 + 1, term + 1));
        }
        succeeds(&nodes, "cluster rebuild 3 --force").await;
        traffic.goes_on(50).await;
        traffic.finish().await.unwrap();
        all_run(&mut nodes);
        nodes.agree().await;
    }
}

/// Waits until the repository has all that the leader has applied, and no node reports a problem.
async fn all_is_well(nodes: &mut Nodes) {
    let leader = nodes.leader().await;
    let index = nodes.wait_status(leader).await.applied_index;
    eventually("a backup and the archive", async || {
        let backup = nodes.status(leader).await?.backup?;
        (backup.last_backup.is_some() && backup.archived_index >= Some(index)).then_some(())
    })
    .await;
    for place in 0..nodes.nodes.len() {
        let mut problems = None;
        within(3 * ordo_tests::PATIENCE, async || {
            problems = nodes.status(place).await.map(|status| status.problems);
            problems.as_ref()?.is_empty().then_some(())
        })
        .await;
        assert_eq!(problems, Some(Vec::new()), "node {}", place + 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of 05bdb0c"]
async fn nodes_of_05bdb0c_and_upgraded_ones_share_tls_elections_and_an_encrypted_repository() {
    share_tls_elections_and_a_repository(V0_2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of 765fce11"]
async fn nodes_of_765fce11_and_upgraded_ones_share_tls_elections_and_an_encrypted_repository() {
    share_tls_elections_and_a_repository(V0_3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of 0d3382e3"]
async fn nodes_of_0d3382e3_and_upgraded_ones_share_tls_elections_and_an_encrypted_repository() {
    share_tls_elections_and_a_repository(V0_4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of b641b4f3"]
async fn nodes_of_b641b4f3_and_upgraded_ones_share_tls_elections_and_an_encrypted_repository() {
    share_tls_elections_and_a_repository(V0_5).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of 29ef98bf"]
async fn nodes_of_29ef98bf_and_upgraded_ones_share_tls_elections_and_an_encrypted_repository() {
    share_tls_elections_and_a_repository(V0_6).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of b5ae2d86"]
async fn nodes_of_b5ae2d86_and_upgraded_ones_share_tls_elections_and_an_encrypted_repository() {
    share_tls_elections_and_a_repository(V0_7).await;
}

async fn share_tls_elections_and_a_repository(earlier: Version) {
    let mut nodes = Nodes::configure(3, "").unwrap();
    let [repository, identity] =
        ["repository", "identity"].map(|name| nodes.directory().join(name));
    let keygen = format!("backup keygen --out {}", identity.display());
    let keygen: Vec<_> = keygen.split(' ').collect();
    let recipients = nodes.directory().join("recipients");
    std::fs::write(&recipients, nodes.ordo(&keygen).await.unwrap().stdout).unwrap();
    for node in &mut nodes.nodes {
        node.program = Some(earlier.program());
        let backup = format!(
            "[backup]\nto = {repository:?}\nrecipients_file = {recipients:?}\narchive_interval_ms = 200\n"
        );
        node.configure_more(&backup).unwrap();
    }
    nodes.create_certificates().unwrap();
    nodes.start_secure().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let traffic = Traffic::start(&cluster, &["lab"], PAUSE).await.unwrap();

    for upgraded in 0..3 {
        assert!(nodes.nodes[upgraded].stop().await.unwrap().success());
        start(&mut nodes, upgraded, Current).await;
        // An upgraded leader, and an earlier one while there is any.
        for leader in [upgraded, (upgraded + 1) % 3] {
            lead(&mut nodes, leader).await;
            traffic.goes_on(50).await;
            all_is_well(&mut nodes).await;
            succeeds(&nodes, "status").await;
            traffic.fault(format!("node {} is killed", leader + 1));
            nodes.nodes[leader].kill().unwrap();
            nodes.leader().await;
            traffic.goes_on(50).await;
            nodes.start(leader).await;
        }
    }
    traffic.finish().await.unwrap();
    all_run(&mut nodes);
    nodes.agree().await;

    // After a rollback, the earlier version must restore what both have written.
    let from = repository.display();
    let key = identity.display();
    let create = format!(
        "backup create --to {from} --recipients-file {}",
        recipients.display()
    );
    for command in [None, Some(create)] {
        if let Some(command) = command {
            succeeds(&nodes, &command).await;
        }
        all_is_well(&mut nodes).await;
        for version in [earlier, Current] {
            let mut verify = tokio::process::Command::new(version.program());
            verify.args(format!("backup verify --from {from} --identity-file {key}").split(' '));
            let output = verify.output().await.unwrap();
            assert!(output.status.success(), "{version:?}: {output:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of aa2ba34"]
async fn nodes_are_upgraded_and_rolled_back_under_load_whoever_leads() {
    let mut nodes = cluster_of(&[Aa2ba34; 3], 3, SHORT_LOG).await;
    upgrade_and_roll_back(&mut nodes, Aa2ba34).await;
    upgrade_and_raise(nodes, Aa2ba34).await;
}

async fn upgrade_and_raise(mut nodes: Nodes, earlier: Version) {
    let cluster = nodes.cluster().unwrap();
    let traffic = Traffic::start(&cluster, &["last"], PAUSE).await.unwrap();
    for place in 0..3 {
        traffic.goes_on(50).await;
        nodes.nodes[place].stop().await.unwrap();
        start(&mut nodes, place, Current).await;
    }
    traffic.goes_on(50).await;
    assert!(
        succeeds(&nodes, "cluster level raise")
            .await
            .contains(&format!("from {} to {}", earlier.level(), Current.level()))
    );
    traffic.goes_on(50).await;
    traffic.finish().await.unwrap();
    all_run(&mut nodes);
    nodes.agree().await;

    // Now the earlier version stops, and leaves the data as it is.
    nodes.nodes[0].stop().await.unwrap();
    nodes.nodes[0].program = Some(earlier.program());
    nodes.nodes[0].start().unwrap();
    assert!(!nodes.nodes[0].ended().await.success());
    println!("{}", nodes.nodes[0].said());
    start(&mut nodes, 0, Current).await;
    nodes.agree().await;
}

fn add(nodes: &Nodes, place: usize) -> String {
    format!("cluster add {}", nodes.nodes[place].arguments())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of aa2ba34"]
async fn an_earlier_member_keeps_a_new_cluster_at_its_level_and_none_joins_after_the_raise() {
    let mut nodes = cluster_of(&[Current, Aa2ba34, Aa2ba34, Aa2ba34], 2, "").await;
    lead(&mut nodes, 0).await;
    succeeds(&nodes, &add(&nodes, 2)).await;
    nodes.nodes[1].stop().await.unwrap();
    start(&mut nodes, 1, Current).await;
    lead(&mut nodes, 0).await;
    assert_eq!(nodes.wait_status(0).await.feature_level, 2);
    // Only a learner is left.
    let cluster = ordo_client::Cluster::connect([nodes.nodes[0].public.to_string()]).unwrap();
    let admin = cluster.admin().timeout(ordo_tests::PATIENCE);
    let refused = admin.raise_feature_level().await.unwrap_err();
    assert!(
        refused.refusal().text.contains("upgrade node 3"),
        "{refused}"
    );
    succeeds(&nodes, "cluster remove 3").await;
    assert_eq!(
        admin.raise_feature_level().await.unwrap().level,
        Current.level()
    );
    fails(&nodes, &add(&nodes, 3), "upgrade node 4").await;
    assert!(nodes.wait_status(3).await.cluster_id.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of aa2ba34"]
async fn a_member_that_missed_the_raise_and_was_rolled_back_is_refused_until_it_is_upgraded() {
    let mut nodes = cluster_of(&[Aa2ba34; 3], 3, "").await;
    for place in 0..3 {
        nodes.leader().await;
        nodes.nodes[place].stop().await.unwrap();
        start(&mut nodes, place, Current).await;
    }
    lead(&mut nodes, 0).await;
    // The other nodes forget what it had when they restart, so it can return with its data from before the raise.
    let data = nodes.nodes[2].data.clone();
    let copy = nodes.directory().join("copy");
    nodes.nodes[2].stop().await.unwrap();
    copy_directory(&data, &copy).unwrap();
    start(&mut nodes, 2, Current).await;
    succeeds(&nodes, "cluster level raise").await;
    for place in [2, 1, 0] {
        nodes.nodes[place].stop().await.unwrap();
    }
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&copy, &data).unwrap();
    for (place, version) in [(0, Current), (1, Current)] {
        start(&mut nodes, place, version).await;
    }
    let leader = nodes.leader().await;
    start(&mut nodes, 2, Aa2ba34).await;

    let level = Current.level();
    let refusal = &format!(
        "node 3 supports feature levels up to 2, and level {level} is needed: upgrade node 3"
    );
    says(&nodes, leader, refusal).await;
    eventually("the status to say so", async || {
        let status = succeeds(&nodes, "cluster status").await;
        status.contains(refusal).then_some(())
    })
    .await;
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin().timeout(ordo_tests::PATIENCE);
    admin.create_interface("lab", staged(&[])).await.unwrap();
    send(&cluster, 1, 10).await.unwrap();
    all_run(&mut nodes);
    nodes.nodes[2].stop().await.unwrap();
    start(&mut nodes, 2, Current).await;
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of b4abaac"]
async fn an_upgraded_node_stops_no_node_of_the_first_release() {
    let mut nodes = cluster_of(&[B4abaac; 3], 3, "").await;
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin().timeout(ordo_tests::PATIENCE);
    admin.create_interface("lab", staged(&[])).await.unwrap();
    send(&cluster, 1, 10).await.unwrap();
    nodes.nodes[0].stop().await.unwrap();
    start(&mut nodes, 0, Current).await;
    says(&nodes, 0, "stop all nodes").await;
    send(&cluster, 11, 20).await.unwrap();
    // It asks them for no votes, so one of them leads again.
    assert_ne!(admin.transfer_leadership(Some(1)).await.ok(), Some(1));
    send(&cluster, 21, 30).await.unwrap();
    all_run(&mut nodes);

    nodes.nodes[1].stop().await.unwrap();
    start(&mut nodes, 1, Current).await;
    lead(&mut nodes, 1).await;
    send(&cluster, 31, 40).await.unwrap();
    all_run(&mut nodes);

    nodes.nodes[2].stop().await.unwrap();
    start(&mut nodes, 2, Current).await;
    succeeds(&nodes, "cluster level raise").await;
    let (_consumer, arrivals) = consume(&cluster, &["lab"]).unwrap();
    until("all messages", || arrivals.count("lab") == 40).await;
    nodes.agree().await;
}
