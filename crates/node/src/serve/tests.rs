//! Real nodes that form a cluster, change its members and hand over its leadership.

mod backup;
mod checks;
mod divergence;
mod readiness;
mod resources;
mod tls;

use super::{Seams, start};
use crate::config::{Config, PeerConfig};
use crate::context::READERS_MAX;
use crate::error::ServeError;
use crate::membership::MembershipManager;
use crate::raft::PeerNetwork;
use crate::services::tests::cluster::{Cluster, get, listener};
use crate::transport::net::{ConnectionSource, Dial, Io, TcpDial};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::network::RPCOption;
use openraft::raft::AppendEntriesRequest;
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use ordo_storage::TypeConfig;
use ordo_test_support::waiting::{PATIENCE, eventually, until};
use ordo_wire::status::Failure;
use ordo_wire::v1::{NodeRole, Reason};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

impl Cluster {
    /// The refusal of a node that is asked to form the cluster.
    async fn refused_init(&self, node_id: u64) -> Failure {
        let formed = self.context(node_id).cluster.init().await;
        formed.unwrap_err()
    }

    /// Makes a call as the CLI does: on whichever node leads, and again after a refusal that may end by itself.
    async fn ask_leader<T>(
        &self,
        call: impl AsyncFn(&MembershipManager) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        eventually("a leader gives a final answer", async || {
            let leaders = self.nodes.values().filter(|node| node.is_leader());
            let leader = leaders.max_by_key(|node| node.term())?;
            let answer = call(&leader.context().cluster).await;
            let transient = answer.as_ref().is_err_and(|refusal| {
                refusal.retry_after.is_some()
                    || matches!(refusal.reason, Reason::NotLeader | Reason::OutcomeUnknown)
            });
            (!transient).then_some(answer)
        })
        .await
    }
}

#[tokio::test]
async fn metrics_do_not_wait_for_clients_questions() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[&1];
    let all = u32::try_from(READERS_MAX).unwrap();
    let questions = node.context().readers.acquire_many(all).await.unwrap();
    let page = timeout(PATIENCE, get(node.http, "/metrics")).await.unwrap();
    assert!(page.contains("\nordo_raft_is_leader 0\n"), "{page}");
    drop(questions);
    cluster.shutdown().await;
}

/// Long, since each step needs the cluster as the one before it left it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_begin_a_cluster_agree_and_hand_over_leadership() {
    let mut cluster = Cluster::start(3).await;
    let http = cluster.nodes[&2].http;
    assert!(get(http, "/healthz").await.starts_with("HTTP/1.1 200"));
    assert!(
        get(http, "/readyz")
            .await
            .contains("run `ordo cluster init`")
    );

    let cluster_id = cluster.context(2).cluster.init().await.unwrap();
    let leader = cluster.leader().await;
    for node_id in 1..=3 {
        let again = cluster.refused_init(node_id).await;
        assert_eq!(again.reason, Reason::AlreadyInitialized, "{again:?}");
        assert_eq!(
            cluster.context(node_id).identity.cluster_id(),
            Some(cluster_id)
        );
    }
    until("it is ready", || cluster.context(2).ready().is_ok()).await;
    assert!(get(http, "/readyz").await.starts_with("HTTP/1.1 200"));
    let metrics = get(http, "/metrics").await;
    assert!(metrics.contains(&format!("ordo_raft_leader {leader}\n")));
    let syncs = metrics.split("\nordo_log_syncs_total ").nth(1).unwrap();
    assert!(!syncs.starts_with('0'), "{metrics}");

    let to = leader % 3 + 1;
    let refusal = cluster
        .context(to)
        .cluster
        .transfer(Some(to))
        .await
        .unwrap_err();
    let public = cluster.peers[leader as usize - 1].public.clone();
    assert_eq!(
        (refusal.reason, refusal.leader),
        (Reason::NotLeader, Some(public))
    );
    assert_eq!(
        cluster
            .context(leader)
            .cluster
            .transfer(Some(to))
            .await
            .unwrap(),
        to
    );
    assert_eq!(cluster.leader().await, to);

    // The new leader's entry has reached every node, and all states are equal.
    let written = cluster.write().await;
    until("all nodes applied it", || {
        (1..=3).all(|node_id| cluster.applied(node_id) >= written)
    })
    .await;
    let mut hashes = BTreeMap::new();
    for node_id in 1..=3 {
        let status = cluster.status(node_id).await;
        assert_eq!((status.leader_id, status.nodes.len()), (to, 3));
        assert_eq!(
            status
                .nodes
                .iter()
                .filter(|node| node.role() == NodeRole::Leader)
                .count(),
            1
        );
        let hash = hashes
            .entry(status.applied_index)
            .or_insert_with(|| status.state_hash.clone());
        assert_eq!(*hash, status.state_hash);
    }

    // A leader that stops in good order is replaced before it is gone.
    cluster.stop(to).await;
    let next = cluster.leader().await;
    assert_ne!(next, to);
    cluster.start_node(to, Seams::default()).await;
    assert_eq!(cluster.leader().await, next);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_leader_that_dies_is_replaced_when_its_lease_ends() {
    let mut cluster = Cluster::new(3).await;
    cluster.raft.election_ms_min = 4_000;
    cluster.raft.election_ms_max = 4_001;
    let mut cluster = cluster.start_all(|_, _| ()).await;
    let leader = cluster.init().await;
    cluster.write().await;
    let died = Instant::now();
    cluster.nodes.remove(&leader).unwrap().abandon().await;
    cluster.write().await;
    // The lease; the time-out is as long again.
    assert!(
        died.elapsed() < Duration::from_secs(8),
        "{:?}",
        died.elapsed()
    );
    cluster.start_node(leader, Seams::default()).await;
    let written = cluster.write().await;
    until("it has what it missed", || {
        cluster.applied(leader) >= written
    })
    .await;
    cluster.shutdown().await;
}

/// Reaches nobody.
struct Mute;

impl Dial for Mute {
    fn dial(&self, _: &str) -> BoxFuture<'static, std::io::Result<Box<dyn Io>>> {
        Box::pin(async { Err(std::io::ErrorKind::HostUnreachable.into()) })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_fails_if_its_target_cannot_ask_for_votes_whoever_is_elected() {
    let mut cluster = Cluster::start(3).await;
    cluster.context(1).cluster.init().await.unwrap();
    let target = cluster.leader().await % 3 + 1;
    cluster.stop(target).await;
    let seams = Seams {
        dial: Arc::new(Mute),
        ..Seams::default()
    };
    cluster.start_node(target, seams).await;
    let admin = cluster.context(cluster.leader().await).cluster.clone();
    admin.transfer(Some(target)).await.unwrap_err();
    cluster.write().await;
    cluster.shutdown().await;
}

/// Dials TCP and counts.
#[derive(Default)]
struct Counting(AtomicUsize);

impl Dial for Arc<Counting> {
    fn dial(&self, address: &str) -> BoxFuture<'static, std::io::Result<Box<dyn Io>>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        TcpDial.dial(address)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_away_is_not_called_all_the_time() {
    let mut cluster = Cluster::start(3).await;
    cluster.context(1).cluster.init().await.unwrap();
    let counting = Arc::new(Counting::default());
    let leader = cluster.leader().await;
    cluster.stop(leader).await;
    let dial = Arc::new(Arc::clone(&counting));
    cluster
        .start_node(
            leader,
            Seams {
                dial,
                ..Seams::default()
            },
        )
        .await;
    let admin = cluster.context(cluster.leader().await).cluster.clone();
    until("it has caught up", || cluster.applied(leader) > 0).await;
    admin.transfer(Some(leader)).await.unwrap();
    cluster.stop(leader % 3 + 1).await;
    cluster.write().await;
    // The number of dials in a second is the very subject of this test.
    let before = counting.0.load(Ordering::Relaxed);
    sleep(Duration::from_secs(1)).await;
    let dialled = counting.0.load(Ordering::Relaxed) - before;
    assert!(dialled < 50, "{dialled} times in a second");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_that_missed_what_is_purged_gets_a_snapshot() {
    let mut cluster = Cluster::new(3).await;
    cluster.raft.snapshot_entries = 100;
    let mut cluster = cluster.start_all(|_, _| ()).await;
    let leader = cluster.init().await;
    let late = leader % 3 + 1;
    cluster.stop(late).await;
    let mut written = 0;
    while written < 400 {
        written = cluster.write().await;
    }
    until("both logs are purged beyond what the late node has", || {
        cluster.nodes.values().all(|node| {
            let purged = node.context().raft.metrics().borrow_watched().purged;
            purged.is_some_and(|id| id.index > 200)
        })
    })
    .await;
    cluster.start_node(late, Seams::default()).await;
    until("the late node has everything", || {
        cluster.applied(late) >= written
    })
    .await;
    let status = cluster.status(late).await;
    assert!(status.snapshot_index > 200, "{}", status.snapshot_index);
    cluster.write().await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_still_reads_what_is_to_be_cut_gets_a_snapshot() {
    let (mut cluster, leader) = Cluster::begin(3).await;
    let late = leader % 3 + 1;
    cluster.stop(late).await;
    let mut written = 0;
    while written < 50 {
        written = cluster.write().await;
    }
    // But for this it would get the entries: all of them are there.
    cluster
        .context(leader)
        .peers
        .replication_cutoff
        .cut_off_through(written);
    cluster.start_node(late, Seams::default()).await;
    let raft = cluster.context(leader).raft.clone();
    raft.trigger().snapshot().await.unwrap();
    until("the snapshot is taken", || {
        let snapshot = raft.metrics().borrow_watched().snapshot;
        snapshot.is_some_and(|id| id.index >= written)
    })
    .await;
    raft.trigger().purge_log(u64::MAX).await.unwrap();
    until("the late node has everything", || {
        cluster.applied(late) >= written
    })
    .await;
    let status = cluster.status(late).await;
    assert!(
        status.snapshot_index >= written,
        "{}",
        status.snapshot_index
    );
    drop(raft);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_call_whose_answers_nobody_reads_any_more_sends_nothing_more() {
    let (cluster, leader) = Cluster::begin(2).await;
    let node = &cluster.nodes[&leader];
    let context = node.context();
    let follower = 3 - leader;
    let metrics = context.raft.metrics().borrow_watched().clone();
    let member = metrics.membership_config.get_node(&follower).unwrap();
    let peers = context.peers.clone();
    let store = context.store.clone();
    let mut network = PeerNetwork::new(peers, node.log.clone(), store, &context.config.raft);
    let mut link = network.new_client(follower, member).await;
    let (sender, requests) = mpsc::channel(1);
    let heartbeat = AppendEntriesRequest::<TypeConfig> {
        vote: metrics.vote,
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    sender.send(heartbeat).await.unwrap();
    let requests = ReceiverStream::new(requests);
    let answers = link.stream_append(requests, RPCOption::new(PATIENCE));
    let mut answers = answers.await.unwrap();
    assert!(matches!(answers.next().await, Some(Ok(Ok(_)))));
    drop(answers);
    timeout(PATIENCE, sender.closed()).await.unwrap();
    drop((link, network));
    cluster.shutdown().await;
}

/// Long, since each step needs the cluster as the one before it left it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_directory_has_no_say_until_it_is_added_again() {
    let (mut cluster, leader) = Cluster::begin(3).await;
    let wiped = leader % 3 + 1;
    cluster.stop(wiped).await;
    std::fs::remove_dir_all(cluster.data_dir(wiped)).unwrap();
    cluster.start_node(wiped, Seams::default()).await;

    let written = cluster.write().await;
    let member = cluster.peers[wiped as usize - 1].clone();
    let add = async |admin: &MembershipManager| admin.add(member.clone(), false).await;
    let promote = async |admin: &MembershipManager| admin.promote(wiped).await;
    let refusal = cluster.ask_leader(&add).await.unwrap_err();
    assert!(refusal.text.contains("is already a member"), "{refusal:?}");
    let refusal = cluster.ask_leader(&promote).await.unwrap_err();
    let heals = format!("cluster add {wiped} --peer");
    assert!(
        refusal.text.contains(&heals) && refusal.text.contains("--replace"),
        "{refusal:?}"
    );
    assert_eq!(cluster.applied(wiped), 0, "nothing is replicated to it");
    assert_eq!(
        cluster.nodes[&wiped].term(),
        0,
        "and it takes part in no election"
    );

    // With the third node gone too, the cluster has no quorum, and must not count the wiped node toward one.
    let third = 6 - cluster.leader_with_quorum().await - wiped;
    cluster.stop(third).await;
    let removed = cluster.ask_leader(async |admin| admin.remove(third).await);
    let refusal = removed.await.unwrap_err();
    assert!(
        refusal.text.contains("would lose its quorum"),
        "{refusal:?}"
    );
    cluster.start_node(third, Seams::default()).await;

    // The removal is refused until the third node answers in time.
    eventually("the wiped node is removed", async || {
        let removed = cluster.ask_leader(async |admin| admin.remove(wiped).await);
        let refusal = removed.await.err()?;
        refusal.text.contains("is not a member").then_some(())
    })
    .await;
    let node = PeerConfig {
        public: String::new(),
        ..member.clone()
    };
    for _ in 0..2 {
        let added = cluster.ask_leader(async |admin| admin.add(node.clone(), false).await);
        added.await.unwrap();
    }
    let transfer = async |admin: &MembershipManager| admin.transfer(Some(wiped)).await;
    let refusal = cluster.ask_leader(&transfer).await.unwrap_err();
    assert!(refusal.text.contains("is not a voter"), "{refusal:?}");
    until("the new learner has everything", || {
        cluster.applied(wiped) >= written
    })
    .await;
    for (node_id, node) in &cluster.nodes {
        let voter = if *node_id == wiped {
            "is not a voter"
        } else {
            "200 OK"
        };
        for (path, expected) in [("/readyz", "200 OK"), ("/readyz?voter", voter)] {
            eventually(path, async || get(node.http, path).await.find(expected)).await;
        }
    }

    // Without a quorum it does not become a voter, however often it is promoted: a membership that was only written may
    // come to nothing.
    let leader = cluster.leader_with_quorum().await;
    let third = 6 - leader - wiped;
    cluster.stop(third).await;
    for _ in 0..2 {
        let admin = &cluster.context(leader).cluster;
        let asked = timeout(Duration::from_millis(500), promote(admin)).await;
        assert!(!matches!(asked, Ok(Ok(()))));
    }
    cluster.start_node(third, Seams::default()).await;
    // One of the two attempts may have been written, and may be committed at any time.
    eventually("the node votes", async || {
        let refusal = cluster.ask_leader(&promote).await.err()?;
        refusal.text.contains("votes already").then_some(())
    })
    .await;
    let unknown = cluster.ask_leader(async |admin| admin.promote(9).await);
    assert_eq!(
        unknown.await.unwrap_err().text,
        "node 9 is not a member of this cluster"
    );
    // A transfer may end with another node as the leader.
    eventually("the node leads", async || {
        (cluster.ask_leader(&transfer).await.ok() == Some(wiped)).then_some(())
    })
    .await;
    let status = cluster.status(wiped).await;
    let known = status.nodes.iter().find(|node| node.node_id == wiped);
    assert_eq!(known.unwrap().public_address, member.public);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_node_that_was_moved_is_found_by_the_only_one_that_can_lead() {
    let (mut cluster, stays) = Cluster::begin(3).await;
    let moves = stays % 3 + 1;
    cluster.stop(6 - stays - moves).await;
    cluster.write().await;
    // It goes on writing while the other one stops, and ends with an entry that that one lacks.
    let raft = cluster.context(stays).raft.clone();
    let writing = tokio::spawn(async move { while raft.write_blank().await.is_ok() {} });
    cluster.stop(moves).await;
    cluster.nodes.remove(&stays).unwrap().abandon().await;
    writing.await.unwrap();
    let peer = listener().await;
    cluster.peers[moves as usize - 1].peer = peer.local_addr().unwrap().to_string();
    let seams = Seams {
        peer: Some(ConnectionSource::from_listener(peer).unwrap()),
        ..Seams::default()
    };
    cluster.start_node(moves, seams).await;
    cluster.start_node(stays, Seams::default()).await;
    cluster.write().await;
    cluster.shutdown().await;
}

/// Long, since each step needs the cluster as the one before it left it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_node_is_elected_by_one_that_was_away_meanwhile() {
    let (mut cluster, leader) = Cluster::begin(5).await;
    let mut others = (1..=5).filter(|node_id| *node_id != leader);
    let [away, replaced, behind, last] = std::array::from_fn(|_| others.next().unwrap());
    cluster.stop(away).await;
    cluster.stop(replaced).await;
    std::fs::remove_dir_all(cluster.data_dir(replaced)).unwrap();
    cluster.start_node(replaced, Seams::default()).await;
    let node = cluster.peers[replaced as usize - 1].clone();
    let added = cluster.ask_leader(async |admin| admin.add(node.clone(), true).await);
    added.await.unwrap();
    let promoted = cluster.ask_leader(async |admin| admin.promote(replaced).await);
    promoted.await.unwrap();
    // Of those that are left only the replaced node has the last entry, and so only it can lead.
    cluster.stop(behind).await;
    let written = cluster.write().await;
    until("the replaced node has everything", || {
        cluster.applied(replaced) >= written
    })
    .await;
    for node_id in [leader, last] {
        cluster.nodes.remove(&node_id).unwrap().abandon().await;
    }
    cluster.start_node(behind, Seams::default()).await;
    cluster.start_node(away, Seams::default()).await;
    assert_eq!(cluster.leader().await, replaced);
    cluster.write().await;
    cluster.shutdown().await;
}

#[tokio::test]
async fn init_needs_every_member_and_goes_on_where_it_stopped() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop(3).await;
    let refusal = cluster.refused_init(1).await;
    assert!(
        refusal.text.contains("node 3 at") && refusal.retry_after.is_some(),
        "{refusal:?}"
    );
    assert_eq!(
        cluster.context(1).identity.cluster_id(),
        None,
        "nothing was done"
    );

    // An attempt that ended half-way: two nodes have the cluster's id, the third has not.
    let cluster_id = uuid::Uuid::from_u128(77);
    for node_id in [1, 2] {
        cluster.context(node_id).identity.adopt(cluster_id).unwrap();
    }
    cluster.start_node(3, Seams::default()).await;
    assert_eq!(cluster.context(3).cluster.init().await.unwrap(), cluster_id);
    cluster.leader().await;
    cluster.shutdown().await;
}

#[tokio::test]
async fn init_does_not_wait_for_a_node_where_its_address_is_wrong() {
    let mut cluster = Cluster::start(2).await;
    cluster.stop(1).await;
    cluster.peers[1].peer = cluster.peers[1].public.clone();
    cluster.start_node(1, Seams::default()).await;
    let refusal = cluster.refused_init(1).await;
    assert!(
        refusal.text.contains("not a node's `peer` address") && refusal.retry_after.is_none(),
        "{refusal:?}"
    );
    cluster.shutdown().await;
}

#[tokio::test]
async fn members_of_two_attempts_do_not_become_one_cluster() {
    let cluster = Cluster::start(2).await;
    cluster
        .context(1)
        .identity
        .adopt(uuid::Uuid::from_u128(1))
        .unwrap();
    cluster
        .context(2)
        .identity
        .adopt(uuid::Uuid::from_u128(2))
        .unwrap();
    let refusal = cluster.refused_init(1).await;
    assert!(refusal.text.contains("by another attempt"), "{refusal:?}");
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_taken_port_and_a_used_directory_are_named() {
    let taken = listener().await;
    let directory = tempfile::tempdir().unwrap();
    let mut config = Config::local(1, directory.path().to_owned());
    config.public = taken.local_addr().unwrap();
    let error = start(config.clone(), Seams::default()).await.unwrap_err();
    assert!(
        matches!(&error, ServeError::Listen { key: "public", address, .. } if *address == config.public),
        "{error}"
    );
    assert_eq!(error.exit_status(), 1);

    config.public.set_port(0);
    let node = start(config.clone(), Seams::default()).await.unwrap();
    let error = start(config, Seams::default()).await.unwrap_err();
    assert!(
        error.to_string().contains("is in use by another process"),
        "{error}"
    );
    node.shutdown().await.unwrap();
}
