//! The follower's side of an append stream: checks the leader's requests, and passes them to openraft.

use super::{AppendStream, PeerService, arrivals_of, stopped};
use crate::raft::fence::PeerFence;
use crate::raft::handshake::{ARRIVALS, HEARTBEAT, NodeName, check_vote, process_of};
use crate::raft::histories::check_leader;
use crate::raft::succession::AppendStreamGuard;
use crate::raft::{Peers, Raft, convert};
use crate::resources::cluster::ClusterResources;
use futures_util::{StreamExt, stream};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use ordo_storage::{EntryPayload, LogId, TypeConfig, log_ids_conflict};
use ordo_wire::internal::v1 as proto;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Request, Status, Streaming};

/// Pause before ending an append stream because the disk is full. The leader opens a new stream immediately, so the
/// pause prevents a busy loop.
const FULL_PAUSE: Duration = Duration::from_millis(500);

/// Time after which a node with a hung disk refuses new append streams, whose requests would pile up in memory.
const HUNG_REFUSES_AFTER: Duration = Duration::from_secs(60);

impl PeerService {
    pub(super) fn follow(
        &self,
        request: Request<Streaming<proto::AppendRequest>>,
    ) -> Result<AppendStream, Status> {
        let from = self.check_member_call(&request)?;
        let peers = &self.forwarder.peers;
        peers.histories.check(from)?;
        self.resources.note_leader_call();
        if peers.liveness.write_wait() >= HUNG_REFUSES_AFTER {
            return Err(Status::unavailable("its disk does not respond"));
        }
        let arrivals = request
            .metadata()
            .contains_key(ARRIVALS)
            .then(|| arrivals_of(&request));
        let is_heartbeat = request.metadata().contains_key(HEARTBEAT);
        let (reading, reading_since) = watch::channel(None);
        let appends = IncomingAppends {
            read_started_at: reading,
            from,
            process_id: process_of(request.metadata()),
            raft: self.raft.clone(),
            peers: peers.clone(),
            fence: self.fences.of(from.node_id, from.storage_id),
            stream_guard: self.succession.guard_append_stream(from.node_id),
            resources: Arc::clone(&self.resources),
            log_end: Some(self.raft.metrics().borrow_watched().last_log_index),
            accepted: None,
            requests: request.into_inner(),
        };
        if is_heartbeat && self.store.is_receiving_snapshot() {
            return Ok(Box::pin(stream::once(appends.answer_during_snapshot())));
        }
        let requests = stream::unfold(Box::new(appends), |mut appends| async move {
            Some((appends.next().await?, appends))
        });
        let answers = self.raft.stream_append(requests);
        let answers = answers.map(|answer| match answer {
            Ok(result) => Ok(convert::appended_to_proto(&result)),
            Err(fatal) => Err(stopped(fatal)),
        });
        let Some(arrivals) = arrivals else {
            return Ok(Box::pin(answers));
        };
        let liveness = Arc::clone(&peers.liveness);
        let report = move |silent_since| {
            // Report a slow link only if one request has been arriving for the whole silent period. If a request was
            // completed meanwhile, or none is being read, the disk is causing the delay.
            if (*reading_since.borrow())? >= silent_since {
                return None;
            }
            liveness.record_slow_append();
            Some(Ok(proto::AppendResponse {
                result: Some(proto::append_response::Result::Arriving(true)),
                conflict_hint: Vec::new(),
            }))
        };
        Ok(Box::pin(arrivals.interleave_reports(answers, report)))
    }
}

/// Reads and checks the requests of one append stream from a leader.
struct IncomingAppends {
    /// When the wait for the next request began; `None` while no request is being read.
    read_started_at: watch::Sender<Option<Instant>>,
    from: NodeName,
    process_id: u64,
    raft: Raft,
    peers: Peers,
    fence: Arc<PeerFence>,
    stream_guard: AppendStreamGuard,
    resources: Arc<ClusterResources>,
    /// This node's last log index when the stream was opened (`Some(None)` for an empty log). Only valid for the first
    /// request, and `None` afterward.
    log_end: Option<Option<u64>>,
    /// The last log id of the latest request on this stream that was contiguous with this node's log.
    accepted: Option<LogId>,
    requests: Streaming<proto::AppendRequest>,
}

impl IncomingAppends {
    /// Responds to a heartbeat while a snapshot is being installed. openraft accepts the heartbeat immediately, but
    /// would delay the response until the installation ends. A leader that needs this node for its quorum would lose
    /// the quorum meanwhile, and cancel the snapshot.
    async fn answer_during_snapshot(mut self) -> Result<proto::AppendResponse, Status> {
        let request = self.next().await;
        let request = request.ok_or_else(|| Status::aborted("the heartbeat was not accepted"))?;
        let vote = request.vote;
        let is_saved = self.raft.server_metrics().borrow_watched().vote == vote;
        let still_follows = self
            .raft
            .with_raft_state(move |state| *state.vote_ref() == vote);
        let result = tokio::select! {
            biased;
            answer = self.raft.append_entries(request) => answer.map_err(stopped)?,
            // `Ok(None)` confirms the leader without acknowledging any entry.
            Ok(true) = still_follows, if is_saved => Ok(None),
        };
        Ok(convert::appended_to_proto(&result))
    }

    /// Returns the next request to pass to openraft. A malformed or refused request ends the stream; earlier requests
    /// still get their responses.
    async fn next(&mut self) -> Option<AppendEntriesRequest<TypeConfig>> {
        self.read_started_at.send_replace(Some(Instant::now()));
        let received = self.requests.message().await;
        self.read_started_at.send_replace(None);
        let mut request = match received {
            Ok(request) => request?,
            Err(status) => {
                tracing::debug!(%status, "a leader's stream ended");
                return None;
            }
        };
        // A follower that is short of disk space refuses entries and falls behind, rather than filling its disk.
        let log_end = self.log_end.take();
        let bytes: usize = request.entries.iter().map(Message::encoded_len).sum();
        if !self.resources.disk.takes_entries(bytes as u64) {
            if log_end.is_none_or(|last| request.previous.map(|id| id.index) <= last) {
                tokio::time::sleep(FULL_PAUSE).await;
                return None;
            }
            // This request starts beyond the end of the log. Pass it on without entries: the resulting conflict tells a
            // new leader that this node needs a snapshot. If the log has grown meanwhile, the leader resends the
            // entries after its deadline.
            request.entries.clear();
        }
        let synced = request.leader_synced;
        let mut request = convert::append(request)
            .map_err(Status::from)
            .and_then(|request| check_vote(self.from, &request.vote).map(|()| request))
            .inspect_err(|error| {
                tracing::warn!(error = error.message(), "a leader sent a malformed request");
            })
            .ok()?;
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let ids: Vec<_> = entries
            .chain(request.prev_log_id)
            .chain(request.leader_commit)
            .collect();
        let last = self.raft.data_metrics().borrow_watched().last_log;
        let may_truncate = !request.entries.is_empty()
            && last.is_some_and(|last| ids.iter().any(|id| log_ids_conflict(*id, last)));
        check_leader(
            &self.peers,
            &self.raft,
            (self.from, self.process_id),
            request.vote,
            &ids,
            may_truncate,
        )
        .await
        .ok()?;
        for entry in &request.entries {
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.peers.candidacy.inspect_incoming_membership(
                    &self.raft,
                    entry.log_id.index,
                    membership,
                );
            }
        }
        self.fence
            .record_position(self.process_id, request.vote.leader_id, synced);
        self.stream_guard.received();
        self.peers.histories.note_commit(request.leader_commit);
        self.limit_commit(&mut request, last);
        Some(request)
    }

    /// Caps the request's commit index at the last entry that this node will have after the request. `last` is the
    /// current end of this node's log.
    ///
    /// Otherwise openraft could remember entry 63 as committed while the log ends at 35, and pass that index on after
    /// becoming the leader. If another node is reverted, the next leader may write different entries from 36 on, which
    /// would all count as committed.
    fn limit_commit(
        &mut self,
        request: &mut AppendEntriesRequest<TypeConfig>,
        last: Option<LogId>,
    ) {
        let previous = request.prev_log_id;
        if previous <= last || previous == self.accepted {
            let end = request.entries.last().map(|entry| entry.log_id);
            self.accepted = end.or(previous);
        }
        request.leader_commit = request.leader_commit.min(self.accepted);
    }
}
