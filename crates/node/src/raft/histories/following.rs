//! Checks a leader's request before consensus sees it, which would take any entry below its commit index for a match.

use super::{Conflict, position, refusal};
use crate::raft::handshake::membership;
use crate::raft::{LogPosition, NodeName, Peers, Raft, ask_resources};
use openraft::async_runtime::WatchReceiver;
use ordo_storage::{LogId, Vote, exclude_each_other};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Status;

/// Time that a former leader has to answer before its entries are dropped. A connection that a partition has left half
/// open is replaced within it.
const AUTHOR_WITHIN: Duration = Duration::from_secs(7);
const ASK_AGAIN: Duration = Duration::from_millis(200);

/// Refuses a leader whose log, which has the entries `ids`, contradicts what this node has to keep.
pub(crate) async fn check_leader(
    peers: &Peers,
    raft: &Raft,
    (leader, process_id): (NodeName, u64),
    vote: Vote,
    ids: &[LogId],
    may_truncate: bool,
) -> Result<(), Status> {
    let histories = &peers.histories;
    let Some(disk) = histories.disk.get() else {
        return Ok(());
    };
    // A deposed leader may lack committed entries. Consensus refuses it.
    let is_current = || vote.leader_id >= position(&disk.log, &disk.store).vote;
    if may_truncate && is_current() {
        Box::pin(ask_author(peers, raft, leader)).await;
    }
    if let Some(kept) = histories.kept(disk)
        && ids.iter().any(|id| exclude_each_other(*id, kept))
        && is_current()
    {
        let own = NodeName::of(&peers.identity);
        if histories.believes(disk, leader, process_id) {
            histories.add(disk, Conflict::new([own, leader], kept.index));
        }
        return Err(refusal(own, leader));
    }
    histories.check(leader)
}

/// Finds out whether the node that wrote the unapplied end of the log was reverted since. If it stays silent, that is
/// judged when it answers. The wait delays no failover, because a node does not vote for a leader that lacks its entries.
async fn ask_author(peers: &Peers, raft: &Raft, leader: NodeName) -> Option<()> {
    let histories = &peers.histories;
    let last = raft.data_metrics().borrow_watched().last_log?;
    let author = last.leader_id.node_id;
    let members = membership(raft);
    let member = members.get_node(&author)?;
    let is_witness = peers.fences.of(author, member.storage_id).shown() > LogPosition::default();
    if !is_witness || Some(last) <= histories.disk.get()?.store.last_applied() {
        return None;
    }
    let since = {
        let doubted = &mut histories.lock().doubted;
        doubted.take_if(|(earlier, _)| *earlier != last);
        doubted.get_or_insert((last, Instant::now())).1
    };
    while !histories.lock().reverted.contains(&author) {
        if since.elapsed() >= AUTHOR_WITHIN {
            return None;
        }
        if ask_resources(peers, author, member).await.is_err() {
            sleep(ASK_AGAIN).await;
        } else if !histories.lock().reverted.contains(&author) {
            histories.lock().doubted = None;
            return None;
        }
    }
    // Only the leader's lineage shows whether a snapshot includes those entries.
    ask_resources(peers, leader.node_id, members.get_node(&leader.node_id)?)
        .await
        .ok()
        .map(drop)
}
