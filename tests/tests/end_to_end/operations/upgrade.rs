//! Clusters of this version and the previous release together, and a node that is too old for that. `tests/run upgrade`
//! builds those releases, and names their programs in a variable for each commit, such as ORDO_TEST_ACDC07A4.

mod gateways;

use super::levels::{DAY_MS, raise_in_ms, restart_after};
use ordo_core::FeatureLevel;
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
    /// The release before the previous one.
    TooOld,
    Previous,
    Current,
}
use Version::{Current, Previous, TooOld};

impl Version {
    fn program(self) -> PathBuf {
        let variable = match self {
            TooOld => "ORDO_TEST_B5AE2D86",
            Previous => "ORDO_TEST_ACDC07A4",
            Current => return ordo(),
        };
        let program = std::env::var_os(variable);
        let program = program.unwrap_or_else(|| panic!("{variable} must name that commit's ordo"));
        std::fs::canonicalize(program).unwrap()
    }

    /// The highest feature level that it supports.
    fn level(self) -> u32 {
        match self {
            TooOld => FeatureLevel::FLOOR.0 - 1,
            Previous => FeatureLevel::FLOOR.0,
            Current => FeatureLevel::LATEST.0,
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

/// Uses most features of the previous release, with its own command and gateway, on a cluster at this feature level.
async fn populate(nodes: &Nodes, prefix: &str, level: u32) {
    let mut command = tokio::process::Command::new(POPULATE);
    let level = level.to_string();
    command.arg(Previous.program()).args([prefix, &level]);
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
    /// The node that then leads while most features of the previous release are used.
    then: Option<usize>,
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
    if let Some(leader) = step.then {
        lead(nodes, leader).await;
        populate(nodes, &format!("{name}-more"), Previous.level()).await;
    }
    traffic.goes_on(50).await;
    traffic.finish().await.unwrap();
    all_run(nodes);
    nodes.agree().await;
}

/// Each version leads the other, and sends it a snapshot.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of acdc07a4"]
async fn nodes_are_upgraded_and_rolled_back_under_load_whoever_leads() {
    let mut nodes = cluster_of(&[Previous; 3], 3, SHORT_LOG).await;
    let step = |place, to, leader, then| Step {
        place,
        to,
        leader,
        then,
    };
    replace(&mut nodes, "one", step(0, Current, 0, Some(0))).await;
    replace(&mut nodes, "two", step(1, Current, 2, Some(2))).await;
    fails(&nodes, "cluster level raise", "upgrade").await;
    replace(&mut nodes, "three", step(2, Current, 2, Some(2))).await;
    let status = succeeds(&nodes, "cluster status").await;
    assert!(status.contains("raised automatically in"), "{status}");
    replace(&mut nodes, "four", step(1, Previous, 0, None)).await;
    // The rollback of one node ends the countdown on the others.
    assert_eq!(nodes.wait_status(0).await.level_raise_in_ms, None);
    replace(&mut nodes, "five", step(2, Previous, 2, Some(2))).await;
    replace(&mut nodes, "six", step(0, Previous, 0, None)).await;
    upgrade_and_raise(nodes).await;
}

/// A transfer that is not understood would still end in an election, but not with its target as the next term's leader.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of acdc07a4"]
async fn nodes_of_both_versions_transfer_leadership_and_change_voters_under_load() {
    for third in [Previous, Current] {
        let mut nodes = cluster_of(&[Previous, Current, third], 3, STABLE_LEADER).await;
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
#[ignore = "needs the program of acdc07a4"]
async fn nodes_of_both_versions_share_tls_elections_and_an_encrypted_repository() {
    let mut nodes = Nodes::configure(3, "").unwrap();
    let [repository, identity] =
        ["repository", "identity"].map(|name| nodes.directory().join(name));
    let keygen = format!("backup keygen --out {}", identity.display());
    let keygen: Vec<_> = keygen.split(' ').collect();
    let recipients = nodes.directory().join("recipients");
    std::fs::write(&recipients, nodes.ordo(&keygen).await.unwrap().stdout).unwrap();
    for node in &mut nodes.nodes {
        node.program = Some(Previous.program());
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
        for version in [Previous, Current] {
            let mut verify = tokio::process::Command::new(version.program());
            verify.args(format!("backup verify --from {from} --identity-file {key}").split(' '));
            let output = verify.output().await.unwrap();
            assert!(output.status.success(), "{version:?}: {output:?}");
        }
    }
}

async fn upgrade_and_raise(mut nodes: Nodes) {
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
            .contains(&format!("from {} to {}", Previous.level(), Current.level()))
    );
    traffic.goes_on(50).await;
    traffic.finish().await.unwrap();
    all_run(&mut nodes);
    nodes.agree().await;

    populate(&nodes, "raised", Current.level()).await;

    // Now the earlier version stops, and leaves the data as it is.
    nodes.nodes[0].stop().await.unwrap();
    nodes.nodes[0].program = Some(Previous.program());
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
#[ignore = "needs the program of acdc07a4"]
async fn an_earlier_member_keeps_a_new_cluster_at_its_level_and_none_joins_after_the_raise() {
    let mut nodes = cluster_of(&[Current, Previous, Previous, Previous], 2, "").await;
    lead(&mut nodes, 0).await;
    succeeds(&nodes, &add(&nodes, 2)).await;
    nodes.nodes[1].stop().await.unwrap();
    start(&mut nodes, 1, Current).await;
    lead(&mut nodes, 0).await;
    assert_eq!(nodes.wait_status(0).await.feature_level, Previous.level());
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
#[ignore = "needs the program of acdc07a4"]
async fn a_member_that_missed_the_raise_and_was_rolled_back_is_refused_until_it_is_upgraded() {
    let mut nodes = cluster_of(&[Previous; 3], 3, "").await;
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
    start(&mut nodes, 2, Previous).await;

    let previous = Previous.level();
    let level = Current.level();
    let refusal = &format!(
        "node 3 supports feature levels up to {previous}, and level {level} is needed: upgrade node 3"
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

/// No node of this version sees the rollback of a single node.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of acdc07a4"]
async fn a_second_upgrade_can_be_rolled_back_for_a_whole_day_again() {
    let mut nodes = cluster_of(&[Previous], 1, "").await;
    nodes.nodes[0].stop().await.unwrap();
    start(&mut nodes, 0, Current).await;
    restart_after(&mut nodes, 0, DAY_MS / 2).await;
    assert!(raise_in_ms(&nodes).await <= DAY_MS / 2);
    for version in [Previous, Current] {
        nodes.nodes[0].kill().unwrap();
        start(&mut nodes, 0, version).await;
        succeeds(&nodes, "interface list").await;
    }
    assert!(raise_in_ms(&nodes).await > DAY_MS / 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of acdc07a4 and b5ae2d86"]
async fn a_cluster_that_was_never_raised_reaches_the_floor_and_is_rolled_back_under_load() {
    let mut nodes = cluster_of(&[TooOld; 3], 3, STABLE_LEADER).await;
    let cluster = nodes.cluster().unwrap();
    let traffic = Traffic::start(&cluster, &["lab"], PAUSE).await.unwrap();
    let steps = [
        ([0, 1, 2].as_slice(), Previous, TooOld.level()),
        // A follower leaves the level as it is.
        (&[1], Current, TooOld.level()),
        (&[0, 2], Current, Previous.level()),
        (&[0, 1, 2], Previous, Previous.level()),
    ];
    for (places, version, level) in steps {
        for &place in places {
            traffic.fault(format!("node {} gets {version:?}", place + 1));
            assert!(nodes.nodes[place].stop().await.unwrap().success());
            start(&mut nodes, place, version).await;
            traffic.goes_on(50).await;
        }
        lead(&mut nodes, 0).await;
        traffic.goes_on(50).await;
        assert_eq!(nodes.wait_status(0).await.feature_level, level);
    }
    traffic.finish().await.unwrap();
    all_run(&mut nodes);
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of b5ae2d86"]
async fn a_node_below_the_floor_is_refused_and_its_data_stays_unchanged() {
    let mut nodes = cluster_of(&[TooOld; 3], 3, "").await;
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin().timeout(ordo_tests::PATIENCE);
    admin.create_interface("lab", staged(&[])).await.unwrap();
    send(&cluster, 1, 10).await.unwrap();

    // One upgraded node takes no part, names both ways to go on, and can be rolled back.
    nodes.nodes[0].stop().await.unwrap();
    start(&mut nodes, 0, Current).await;
    let paths = "first upgrade all nodes to 0.8.0, one at a time, or stop all nodes";
    says(&nodes, 0, paths).await;
    send(&cluster, 11, 20).await.unwrap();
    let (_, status) = nodes.run("status").await;
    assert!(status.contains(paths), "{status}");
    assert!(!status.contains("cannot reach each other"), "{status}");
    let not_ready = nodes.wait_status(0).await.not_ready;
    assert!(not_ready.contains(paths), "{not_ready}");
    nodes.nodes[0].stop().await.unwrap();
    start(&mut nodes, 0, TooOld).await;
    nodes.agree().await;

    // Two upgraded nodes go on without the third.
    for node in &mut nodes.nodes {
        node.stop().await.unwrap();
    }
    start(&mut nodes, 2, TooOld).await;
    let stored = async |nodes: &Nodes| {
        let status = nodes.status_with_hash(2, ordo_tests::PATIENCE).await;
        status.map(|status| {
            (
                status.last_log_index,
                status.state_hash,
                status.feature_level,
            )
        })
    };
    let before = eventually("the old node's state", async || stored(&nodes).await).await;
    for place in 0..2 {
        start(&mut nodes, place, Current).await;
    }
    send(&cluster, 21, 30).await.unwrap();
    eventually("the status to name the old node", async || {
        let (_, status) = nodes.run("status").await;
        status.contains("upgrade node 3 to version").then_some(())
    })
    .await;
    all_run(&mut nodes);
    assert_eq!(stored(&nodes).await, Some(before));

    nodes.nodes[2].stop().await.unwrap();
    start(&mut nodes, 2, Current).await;
    let (_consumer, arrivals) = consume(&cluster, &["lab"]).unwrap();
    until("all messages", || arrivals.count("lab") == 30).await;
    nodes.agree().await;
}
