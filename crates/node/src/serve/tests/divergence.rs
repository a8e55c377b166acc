//! A node that has diverged, and its rebuild.

use super::{Cluster, PATIENCE, get, until};
use crate::serve::Seams;
use ordo_storage::StateHash;
use ordo_wire::status::Failure;
use ordo_wire::v1::{RebuildNodeRequest, RebuildStep};
use std::time::Duration;
use tokio::time::{Instant, sleep};

impl Cluster {
    /// Makes the nodes believe that `odd` has another hash than the others, and waits until all know the result.
    async fn diverge(&self, odd: u64) {
        for (node_id, node) in &self.nodes {
            let hash = u128::from(*node_id == odd);
            let divergence = &node.context().peers.divergence;
            divergence.record_own_hash(StateHash { index: 1, hash });
        }
        until("all nodes know who has diverged", || {
            let mut nodes = self.nodes.values();
            nodes.all(|node| node.context().peers.divergence.check(odd).is_err())
        })
        .await;
    }

    async fn rebuild(&self, node_id: u64, force: bool) -> Result<RebuildStep, Failure> {
        let request = RebuildNodeRequest {
            node_id,
            force,
            ..RebuildNodeRequest::default()
        };
        self.rebuild_with(&request).await
    }

    async fn rebuild_with(&self, request: &RebuildNodeRequest) -> Result<RebuildStep, Failure> {
        let leader = self.context(self.leader_with_quorum().await);
        Ok(leader.cluster.rebuild(request).await?.step())
    }

    async fn restart(&mut self, node_id: u64) {
        self.stop(node_id).await;
        self.start_node(node_id, Seams::default()).await;
    }
}

/// Long, since each step needs the cluster as the one before it left it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_leader_hands_over_and_its_interrupted_rebuild_is_continued() {
    let (mut cluster, odd) = Cluster::begin(3).await;
    let one = odd % 3 + 1;
    let other = (odd + 1) % 3 + 1;
    cluster.diverge(odd).await;
    until("another node leads", || {
        [one, other].iter().any(|id| cluster.nodes[id].is_leader())
    })
    .await;
    let leader = cluster.leader_with_quorum().await;
    let follower = one + other - leader;
    let membership = &cluster.context(leader).cluster;
    let refusal = membership.transfer(Some(odd)).await.unwrap_err();
    assert!(refusal.text.contains("has diverged"), "{refusal:?}");
    let page = get(cluster.nodes[&odd].http, "/readyz").await;
    assert!(
        page.contains(" 503 ") && page.contains("has diverged"),
        "{page}"
    );

    let refusal = cluster.rebuild(follower, false).await.unwrap_err();
    assert!(refusal.text.contains("--force"), "{refusal:?}");
    let refusal = cluster.rebuild(follower, true).await.unwrap_err();
    assert!(refusal.text.contains("keeps its data"), "{refusal:?}");
    let refusal = cluster.rebuild(9, true).await.unwrap_err();
    assert!(refusal.text.contains("not a member"), "{refusal:?}");

    let old_storage = cluster.context(odd).identity.storage_id();
    for _twice in 0..2 {
        assert_eq!(
            cluster.rebuild(odd, false).await.unwrap(),
            RebuildStep::Dropping
        );
    }
    cluster.restart(odd).await;
    assert!(!cluster.context(odd).is_diverged());

    // The worst interruption: the old member is removed, the new one is not added, and another node leads.
    let membership = &cluster.context(cluster.leader_with_quorum().await).cluster;
    membership.remove(odd).await.unwrap();
    membership.transfer(None).await.unwrap();
    let mut request = RebuildNodeRequest {
        node_id: odd,
        ..RebuildNodeRequest::default()
    };
    let deadline = Instant::now() + PATIENCE;
    loop {
        match cluster.rebuild_with(&request).await {
            Ok(RebuildStep::Done) => break,
            step => {
                request.continue_only |= step.is_ok();
                assert!(Instant::now() < deadline, "{step:?}");
            }
        }
        sleep(Duration::from_millis(20)).await;
    }
    let rebuilt = cluster.context(odd);
    assert_ne!(rebuilt.identity.storage_id(), old_storage);
    let applied = rebuilt.store.applied().membership;
    assert!(applied.voter_ids().any(|voter| voter == odd));
    assert!(!cluster.data_dir(odd).join("REBUILD").exists());
    let refusal = cluster.rebuild(odd, false).await.unwrap_err();
    assert!(refusal.text.contains("has not diverged"), "{refusal:?}");
    cluster.shutdown().await;
}
