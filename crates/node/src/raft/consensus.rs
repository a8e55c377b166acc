//! Adapts openraft to the `Replicate` trait, through which the proposer submits log entries.

use super::handle::Raft;
use crate::proposer::{LeaderId, QuorumAge, Replicate, SubmitError, SubmittedEntry};
use bytes::Bytes;
use futures_util::FutureExt;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::metrics::{RaftDataMetrics, RaftServerMetrics};
use openraft::raft::ClientWriteResult;
use openraft::vote::RaftLeaderId;
use openraft::{Instant, ServerState};
use ordo_core::Reply;
use ordo_storage::{EntryData, TypeConfig};
use std::time::Duration;

/// The proposer's handle to openraft, which submits log entries and tracks leadership.
pub struct RaftConsensus {
    raft: Raft,
    server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    data: WatchReceiverOf<TypeConfig, RaftDataMetrics<TypeConfig>>,
}

impl RaftConsensus {
    /// Wraps a running Raft.
    #[must_use]
    pub fn new(raft: Raft) -> Self {
        let server = raft.server_metrics();
        let data = raft.data_metrics();
        Self { raft, server, data }
    }
}

impl Clone for RaftConsensus {
    fn clone(&self) -> Self {
        Self::new(self.raft.clone())
    }
}

impl Replicate for RaftConsensus {
    async fn submit(&self, data: Bytes, leader: LeaderId) -> SubmittedEntry {
        let (responder, applied) = ProgressResponder::complete_only();
        let request = self
            .raft
            .write(EntryData(data))
            .with_leader(leader.to_committed())
            .responder(responder);
        if request.await.is_err() {
            return std::future::ready(Err(SubmitError::Stopped)).boxed();
        }
        // A dropped responder means that Raft stopped with the entry in flight, so the outcome is unknown.
        async move { applied.await.map_or(Err(SubmitError::Unknown), replies_of) }.boxed()
    }

    fn leading(&self) -> Option<LeaderId> {
        let server = self.server.borrow_watched();
        let leader = *server.vote.leader_id();
        // The vote alone is not enough: a restarted leader still has its committed vote, but no longer leads.
        (server.state == ServerState::Leader && server.vote.is_committed()).then_some(leader)
    }

    async fn changed(&mut self, quorum: bool) {
        let changed = tokio::select! {
            biased;
            changed = self.server.changed() => changed.is_ok(),
            changed = self.data.changed(), if quorum => changed.is_ok(),
        };
        // The watch channels close only when Raft stops. The node is then shutting down, so never report another
        // change.
        if !changed {
            std::future::pending::<()>().await;
        }
    }

    fn quorum_lease(&self) -> (Duration, QuorumAge) {
        let data = self.data.clone();
        let server = self.server.clone();
        // openraft accepts proposals for the maximum election timeout after a quorum's last acknowledgment.
        let lease = Duration::from_millis(self.raft.config().election_timeout_max);
        let age = move || {
            let single_voter = {
                let server = server.borrow_watched();
                server.membership_config.voter_ids().eq([server.id])
            };
            let acked = || {
                data.borrow_watched()
                    .last_quorum_acked
                    .map(|acked| acked.elapsed())
            };
            // A single voter is its own quorum, and openraft records no acknowledgment in that case.
            if single_voter {
                Some(Duration::ZERO)
            } else {
                acked()
            }
        };
        (lease, Box::new(age))
    }
}

fn replies_of(result: ClientWriteResult<TypeConfig>) -> Result<Vec<Reply>, SubmitError> {
    match result {
        Ok(applied) => {
            tracing::Span::current().record("log_index", applied.log_id.index);
            Ok(applied.data.0)
        }
        Err(ClientWriteError::ForwardToLeader(forward)) => Err(SubmitError::NotLeader {
            leader: forward.leader_node.map(|member| member.public),
        }),
        // This node discarded the entry, but another leader may still commit it, so the outcome is unknown.
        Err(_) => Err(SubmitError::Unknown),
    }
}
