//! Keeps [`ClusterResources`] up to date, by polling the other members for their free memory and disk space.

use super::Measure;
use crate::backup_status::BackupStatus;
use crate::config::{AccessMode, Config};
use crate::limits::RESOURCE_POLL_INTERVAL;
use crate::proposer::WallClock;
use crate::raft::{Peers, Raft, ask_resources};
use crate::resources::cluster::{AddressMismatch, ClusterResources};
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use ordo_storage::Member;
use ordo_tls::Mode;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

/// Interval between checks that this node is reachable at its public address in the membership.
const ADDRESS_CHECK_EVERY: Duration = Duration::from_secs(10);
/// Interval at which a leader that is short of memory or disk checks for a successor, and at which a simulation's
/// resources are measured.
pub(super) const CAPACITY_CHECK_EVERY: Duration = Duration::from_millis(500);

/// Periodically updates this node's memory use and free disk space from `measure`, until `stop` is canceled.
pub(super) async fn measure_by(
    measure: Measure,
    resources: Arc<ClusterResources>,
    raft: Raft,
    stop: CancellationToken,
) {
    let mut ticks = every(CAPACITY_CHECK_EVERY);
    while next_tick(&mut ticks, &stop).await {
        let (memory, disk_free) = measure();
        resources.record_measurement(&raft, memory, disk_free);
    }
}

/// Polls the other members for their resources, settings and clocks, until `stop` is canceled. Also checks that peers
/// and clients can still reach this node at its addresses in the membership.
pub(super) async fn poll_members(
    config: Arc<Config>,
    backups: Option<Arc<BackupStatus>>,
    resources: Arc<ClusterResources>,
    raft: Raft,
    peers: Peers,
    wall: WallClock,
    stop: CancellationToken,
) {
    let mut ticks = every(RESOURCE_POLL_INTERVAL);
    let mut looked = Instant::now();
    let mut looked_for = None;
    while next_tick(&mut ticks, &stop).await {
        let members = members(&raft);
        let own = resources.node_id();
        let others = members.iter().filter(|(node_id, _)| **node_id != own);
        let answers = others.map(|(node_id, member)| {
            let peers = &peers;
            let wall = &wall;
            async move {
                let before_ms = wall();
                let answer = ask_resources(peers, *node_id, member).await;
                if let Ok(answer) = &answer {
                    peers.checks.receive(*node_id, answer, [before_ms, wall()]);
                }
                (*node_id, answer)
            }
        });
        let mut reached = false;
        for (node_id, answer) in join_all(answers).await {
            // Only a response from a voter shows that other nodes should be polling this one, because a learner that
            // has not received the membership yet would not poll this node in return.
            let votes = raft.voter_ids().any(|voter| voter == node_id);
            reached |= votes && answer.is_ok();
            if let (Some(backups), Ok(answer)) = (&backups, &answer) {
                backups.receive(node_id, answer);
            }
            resources.report(node_id, answer.ok().as_ref());
        }
        resources.forget_all_but(&members);
        let Some(member) = members.get(&own) else {
            resources.set_misplaced(None);
            continue;
        };
        let cut_off = resources.check_reachability(member, reached);
        let known = resources.misplaced().is_some_and(|before| before.cut_off);
        if cut_off.is_some() || known {
            resources.set_misplaced(cut_off);
        } else if looked.elapsed() >= ADDRESS_CHECK_EVERY
            || looked_for.as_ref().is_some_and(|before| before != member)
        {
            looked = Instant::now();
            looked_for = Some(member.clone());
            resources.set_misplaced(check_own_public_address(&config, &peers, member).await);
        }
    }
}

pub(super) fn every(period: Duration) -> tokio::time::Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Waits for the next tick. Returns false if `stop` is canceled first.
pub(super) async fn next_tick(ticks: &mut tokio::time::Interval, stop: &CancellationToken) -> bool {
    tokio::select! {
        biased;
        () = stop.cancelled() => false,
        _ = ticks.tick() => true,
    }
}

pub(super) fn members(raft: &Raft) -> BTreeMap<u64, Member> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let nodes = metrics.membership_config.nodes();
    nodes
        .map(|(node_id, member)| (*node_id, member.clone()))
        .collect()
}

/// Returns a problem if this node does not answer at its public address in the membership. The address is tested only
/// if it differs from the configuration, because an address that works for clients may be unreachable from this
/// machine.
async fn check_own_public_address(
    config: &Config,
    peers: &Peers,
    member: &Member,
) -> Option<AddressMismatch> {
    let bound = config.public;
    let elsewhere =
        bound.port() != 0 && !bound.ip().is_unspecified() && bound.to_string() != member.public;
    if config.public_address() == member.public && !elsewhere {
        return None;
    }
    let own = peers.identity.storage_id();
    // A node has no client credentials. If TLS or access control requires them, the test can only show that something
    // listens at the address.
    let found = match (config.tls.public.mode, config.access.mode) {
        (Mode::Off, AccessMode::Off) => peers.storage_at(&member.public).await,
        _ => peers.probe(&member.public).await.map(|()| own),
    };
    let occupant = match found {
        Ok(storage_id) if storage_id == own => return None,
        Ok(_) => "another node answers".to_owned(),
        Err(status) => format!("nobody answers ({})", status.message()),
    };
    let text = format!(
        "the membership sends clients of this node to {}, where {occupant}; the node listens on {bound}: correct the \
         address with `ordo cluster move {} --peer {} --public ADDR`",
        member.public,
        config.node_id,
        config.peer_address().unwrap_or_else(|| member.peer.clone())
    );
    Some(AddressMismatch {
        text,
        cut_off: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::tests::cluster::Cluster;

    #[tokio::test]
    async fn the_advice_to_move_a_node_has_its_new_peer_address() {
        let cluster = Cluster::start(1).await;
        let context = cluster.context(1);
        let new = &cluster.peers[0].peer;
        // No client finds the node at its peer address.
        let old = Member {
            peer: "old:7401".to_owned(),
            public: new.clone(),
            storage_id: context.identity.storage_id(),
        };
        let text = check_own_public_address(&context.config, &context.peers, &old)
            .await
            .unwrap()
            .text;
        assert!(text.contains(&format!("move 1 --peer {new} ")), "{text}");
        cluster.shutdown().await;
    }
}
