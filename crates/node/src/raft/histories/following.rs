//! Checks a leader's append or snapshot for a conflicting history before openraft sees the request. openraft itself
//! assumes that every entry below its commit index matches the leader's.

use super::{Conflict, position, refusal};
use crate::raft::handshake::membership;
use crate::raft::{LogPosition, NodeName, Peers, Raft, ask_resources};
use openraft::async_runtime::WatchReceiver;
use ordo_storage::{LogId, Vote, log_ids_conflict};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Status;

/// Time to wait for the former leader that wrote some unapplied entries to respond, before those entries may be
/// truncated. Long enough to replace a connection that a partition left half open.
const FORMER_LEADER_TIMEOUT: Duration = Duration::from_secs(7);
const POLL_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Fails if the leader's log, which is known to contain the entries `ids`, contradicts an entry that this node must
/// keep. `may_truncate` is true if accepting the request could truncate this node's log.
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
    // A deposed leader may legitimately lack committed entries. That is no conflict, and openraft rejects such a leader
    // by its vote.
    let is_current = || vote.leader_id >= position(&disk.log, &disk.store).vote;
    if may_truncate && is_current() {
        Box::pin(check_former_leader(peers, raft, leader)).await;
    }
    if let Some(kept) = histories.last_protected_entry(disk)
        && ids.iter().any(|id| log_ids_conflict(*id, kept))
        && is_current()
    {
        let own = NodeName::of(&peers.identity);
        if histories.trusts_caller(disk, leader, process_id) {
            histories.add(disk, Conflict::new([own, leader], kept.index));
        }
        return Err(refusal(own, leader));
    }
    histories.check(leader)
}

/// Polls the former leader that wrote the unapplied end of this node's log, to find out whether that node has been
/// reverted. If the node does not respond in time, the question is settled when it next responds. The wait delays no
/// failover, because this node does not vote for a leader that lacks its entries anyway. The return value has no
/// meaning.
async fn check_former_leader(peers: &Peers, raft: &Raft, leader: NodeName) -> Option<()> {
    let histories = &peers.histories;
    let last = raft.data_metrics().borrow_watched().last_log?;
    let author = last.leader_id.node_id;
    let members = membership(raft);
    let member = members.get_node(&author)?;
    let is_witness = peers
        .fences
        .of(author, member.storage_id)
        .highest_position()
        > LogPosition::default();
    if !is_witness || Some(last) <= histories.disk.get()?.store.last_applied() {
        return None;
    }
    let since = {
        let doubted = &mut histories.lock().contested_log_end;
        doubted.take_if(|(earlier, _)| *earlier != last);
        doubted.get_or_insert((last, Instant::now())).1
    };
    while !histories.lock().reverted_nodes.contains(&author) {
        if since.elapsed() >= FORMER_LEADER_TIMEOUT {
            return None;
        }
        if ask_resources(peers, author, member).await.is_err() {
            sleep(POLL_RETRY_DELAY).await;
        } else if !histories.lock().reverted_nodes.contains(&author) {
            histories.lock().contested_log_end = None;
            return None;
        }
    }
    // The former leader that wrote the end of this node's log was reverted, so those entries must now be kept. Poll the
    // current leader too, because only its lineage (which leader wrote which entries) shows whether a snapshot includes
    // them.
    ask_resources(peers, leader.node_id, members.get_node(&leader.node_id)?)
        .await
        .ok()
        .map(drop)
}
