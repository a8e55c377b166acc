//! Implements openraft's network traits: the outgoing Raft calls to other nodes.

use super::ask_resources::ask_resources_with;
use super::batching::{COMMIT_WAIT, FollowerBatching};
use super::calls::{ChannelPurpose, Peers};
use super::confirmations::Confirmations;
use super::convert;
use super::deadlines::{AdaptiveDeadline, PeerCallKind};
use super::fence::PeerFence;
use super::handshake::{
    ARRIVALS, HEARTBEAT, NodeName, addressed_request, as_member, process_of, with_flag,
};
use super::levels::UnsupportedLevel;
use super::liveness::{LARGE_BYTES, Liveness, STALLED_AFTER};
use super::snapshot;
use crate::config::RaftTiming;
use crate::level::SUPPORTED;
use crate::transport::keep_alive::REPORTED_BYTES_MIN;
use futures_util::stream::{self, Fuse, Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use ordo_storage::log::Log;
use ordo_storage::{
    LeaderId, LogId, Member, Snapshot, SnapshotDirectory, StateStore, TypeConfig, Vote, WorkDriver,
    entry_bytes,
};
use ordo_wire::internal::v1 as proto;
use parking_lot::Mutex;
use proto::peer_service_client::PeerServiceClient;
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

/// Initial value of the adaptive deadline for a follower's next response on an append stream. A report that bytes are
/// still arriving counts as a response.
const APPEND_DEADLINE_BASE: Duration = Duration::from_secs(10);

/// Minimum initial value of the adaptive deadlines for calls other than appends. A vote may have to wait for three
/// syncs and a new connection.
const CALL_DEADLINE_BASE_MIN: Duration = Duration::from_millis(2_500);

/// Minimum interval between updates of the commit index sent to a follower, even if requests with entries could carry
/// an update sooner.
const COMMIT_EVERY: Duration = Duration::from_millis(5);

type AppendOutcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Creates the connections that openraft uses.
#[derive(Clone)]
pub(crate) struct PeerNetwork {
    peers: Peers,
    log: Log,
    store: StateStore,
    reach: Arc<Mutex<BTreeMap<u64, Arc<Reachability>>>>,
    driver: WorkDriver,
    election: Duration,
}

impl PeerNetwork {
    /// Creates the network layer for the node that owns `log` and `store`.
    pub(crate) fn new(peers: Peers, log: Log, store: StateStore, timing: &RaftTiming) -> Self {
        Self {
            driver: store.driver(),
            election: 2 * Duration::from_millis(timing.election_ms_max),
            peers,
            log,
            store,
            reach: Arc::default(),
        }
    }

    fn link(&self, target: u64, member: &Member, purpose: ChannelPurpose) -> PeerLink {
        PeerLink {
            peers: self.peers.clone(),
            driver: self.driver,
            election: self.election,
            purpose,
            address: member.peer.clone(),
            to: NodeName {
                node_id: target,
                storage_id: member.storage_id,
            },
            fence: self.peers.fences.of(target, member.storage_id),
            log: self.log.clone(),
            store: self.store.clone(),
            reach: Arc::clone(self.reach.lock().entry(target).or_default()),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = PeerLink;

    async fn new_client(&mut self, target: u64, node: &Member) -> PeerLink {
        self.link(target, node, ChannelPurpose::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> PeerLink {
        self.link(target, node, ChannelPurpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Member) -> PeerLink {
        self.link(target, node, ChannelPurpose::Snapshot)
    }
}

/// openraft's connection to one peer, for one kind of traffic.
pub(crate) struct PeerLink {
    peers: Peers,
    driver: WorkDriver,
    /// The longest time from a leader's last request until a follower stands for election.
    election: Duration,
    purpose: ChannelPurpose,
    address: String,
    to: NodeName,
    fence: Arc<PeerFence>,
    log: Log,
    store: StateStore,
    reach: Arc<Reachability>,
}

/// True while a peer is unreachable. Ensures that only changes are logged, and not every failed attempt.
#[derive(Debug, Default)]
pub(crate) struct Reachability(AtomicBool);

impl Reachability {
    fn mark_unreachable(&self, node_id: u64, address: &str, status: &Status) {
        if !self.0.swap(true, Ordering::AcqRel) {
            tracing::warn!(
                node_id,
                address,
                "a node cannot be reached: {}",
                status.message()
            );
        }
    }

    fn mark_reachable(&self, node_id: u64) {
        // This runs for every response, so do a cheap load before the swap.
        if self.0.load(Ordering::Acquire) && self.0.swap(false, Ordering::AcqRel) {
            tracing::info!(node_id, "a node answers again");
        }
    }
}

impl PeerLink {
    fn client(
        &self,
        purpose: ChannelPurpose,
    ) -> Result<PeerServiceClient<Channel>, RPCError<TypeConfig>> {
        let place = self.peers.address_of(self.to, &self.address);
        self.peers
            .client(self.to.node_id, &place, purpose)
            .map_err(|status| self.to_rpc_error(&status))
    }

    fn request<T>(&self, message: T) -> Result<tonic::Request<T>, RPCError<TypeConfig>> {
        self.peers
            .histories
            .check(self.to)
            .map_err(|status| self.to_rpc_error(&status))?;
        addressed_request(message, &self.peers.identity, self.to)
            .map_err(|status| self.to_rpc_error(&status))
    }

    fn deadline(&self, call: PeerCallKind) -> AdaptiveDeadline {
        let base = if call == PeerCallKind::Append {
            APPEND_DEADLINE_BASE
        } else {
            CALL_DEADLINE_BASE_MIN.max(self.election / 2)
        };
        self.peers.deadlines.of(self.to.node_id, call, base)
    }

    /// Fails if this node has diverged, because a diverged node must neither become the leader nor send snapshots.
    fn check_own_state(&self) -> Result<(), RPCError<TypeConfig>> {
        let checked = self.peers.divergence.check(self.peers.identity.node_id());
        checked.map_err(|text| RPCError::Unreachable(Unreachable::from_string(text)))
    }

    /// Fails if this node should not start an election yet, because another election may still succeed or other nodes
    /// should stand first.
    fn check_may_start_election(&self) -> Result<(), RPCError<TypeConfig>> {
        let liveness = &self.peers.liveness;
        if liveness.awaits_leader() || liveness.delays_candidacy(self.election) {
            let text = "this node does not stand for election yet";
            return Err(RPCError::Network(NetworkError::from_string(text)));
        }
        Ok(())
    }

    /// Builds a vote or Pre-Vote request, unless this node has diverged or the peer does not support the feature level.
    /// Every such request passes through here, whatever started the election.
    fn candidate_request<T>(&self, message: T) -> Result<tonic::Request<T>, RPCError<TypeConfig>> {
        self.check_own_state()?;
        let supports = self.peers.levels.check(self.to.node_id);
        supports.map_err(unsupported)?;
        let request = self.request(message)?;
        Ok(if self.peers.is_member() {
            as_member(request)
        } else {
            request
        })
    }

    /// Converts a gRPC status to an openraft error. A peer that is down or is not the expected node yields
    /// `Unreachable`, so that openraft backs off before retrying.
    fn to_rpc_error(&self, status: &Status) -> RPCError<TypeConfig> {
        let text = format!(
            "node {} at {}: {}",
            self.to.node_id,
            self.address,
            status.message()
        );
        match status.code() {
            Code::Cancelled | Code::DeadlineExceeded | Code::Aborted => {
                RPCError::Network(NetworkError::from_string(text))
            }
            _ => RPCError::Unreachable(Unreachable::from_string(text)),
        }
    }

    /// Polls the peer for its highest supported feature level, and returns that level. Fails if the level is below the
    /// cluster's.
    async fn ask_level(
        &self,
        client: &mut PeerServiceClient<Channel>,
    ) -> Result<u32, RPCError<TypeConfig>> {
        let answer = self
            .deadline(PeerCallKind::Open)
            .run(ask_resources_with(client, &self.peers, self.to))
            .await;
        let answer = answer.map_err(|status| self.report_unreachable(&status))?;
        let supports = self.peers.levels.check(self.to.node_id);
        supports.map(|()| answer.rules).map_err(unsupported)
    }

    fn report_unreachable(&self, status: &Status) -> RPCError<TypeConfig> {
        self.reach
            .mark_unreachable(self.to.node_id, &self.address, status);
        self.to_rpc_error(status)
    }

    async fn append_stream<S>(
        &self,
        mut input: S,
    ) -> Result<BoxStream<'static, AppendOutcome>, RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        // The channel holds one element per request in flight, so the HTTP/2 window bounds its length.
        let (sent, unanswered) = mpsc::unbounded_channel();
        let Some(first) = input.next().await else {
            return Ok(Box::pin(stream::empty()));
        };
        self.fence
            .check(first.vote.leader_id)
            .map_err(|lost| RPCError::Unreachable(Unreachable::new(&lost)))?;
        // Failing the stream ends this follower's reads of the log, so that openraft can purge the entries and send a
        // snapshot instead.
        if self.peers.replication_cutoff.blocks(&first) {
            let node_id = self.to.node_id;
            tracing::info!(
                node_id,
                "a node needs a snapshot: the log is truncated before the node could read it"
            );
            let text =
                format!("node {node_id} lacks entries that are about to be truncated from the log");
            return Err(RPCError::Network(NetworkError::from_string(text)));
        }
        // All requests of one stream come from the same leader in the same term.
        let vote = first.vote.leader_id;
        let mut client = self.client(self.purpose)?;
        let node_id = self.to.node_id;
        let levels = self.peers.levels.clone();
        let supported = match self.purpose {
            ChannelPurpose::Heartbeat => levels.check_follower(node_id, vote).map(|()| SUPPORTED),
            _ => Ok(self.ask_level(&mut client).await?),
        };
        let supported = supported.map_err(unsupported)?;
        let readable = move |request: &_| levels.check_entries(node_id, supported, request);
        readable(&first).map_err(unsupported)?;
        let batching = &self.peers.batching;
        let follower = batching.follower(node_id);
        let requests = {
            let batches = Box::pin(Arc::clone(&follower).batches(input));
            let log = self.log.clone();
            let cut = self.peers.replication_cutoff.clone();
            stream::once(async { first })
                .chain(CommitIndexThrottle::stream(
                    batches,
                    COMMIT_EVERY.max(batching.delay),
                ))
                .take_while(move |request| ready(!cut.blocks(request) && readable(request).is_ok()))
                .map(move |request| {
                    let bytes: usize = request.entries.iter().map(entry_bytes).sum();
                    // The send fails only if the `AppendSession` is gone, and then nobody waits for the response.
                    let _ = sent.send((Instant::now(), bytes >= LARGE_BYTES));
                    convert::append_to_proto(request, log.last_synced_index().unwrap_or(0))
                })
        };
        let (requests, guard) = until_dropped(requests);
        let request = self.request(requests)?;
        let (flag, call) = match self.purpose {
            ChannelPurpose::Heartbeat => (HEARTBEAT, PeerCallKind::Heartbeat),
            _ => (ARRIVALS, PeerCallKind::Append),
        };
        let answers = self
            .deadline(PeerCallKind::Open)
            .run(client.append(with_flag(request, flag)))
            .await
            .map_err(|status| self.report_unreachable(&status))?;
        let session = AppendSession {
            deadline: self.deadline(call),
            process_id: process_of(answers.metadata()),
            answers: answers.into_inner(),
            unanswered,
            follower,
            log: (call == PeerCallKind::Append).then(|| self.log.clone()),
            matched: None,
            confirmations: self.peers.confirmations.clone(),
            liveness: Arc::clone(&self.peers.liveness),
            vote,
            fence: Arc::clone(&self.fence),
            reach: Arc::clone(&self.reach),
            to: self.to,
            from: self.peers.identity.node_id(),
            address: self.address.clone(),
            _guard: guard,
        };
        Ok(Box::pin(stream::unfold(
            Some(session),
            |session| async move {
                let mut session = session?;
                let answer = session.next().await?;
                // openraft reads no further responses after a transport error or a rejection.
                let ends = matches!(&answer, Err(_) | Ok(Err(_)));
                Some((answer, (!ends).then_some(session)))
            },
        )))
    }
}

fn unsupported(error: UnsupportedLevel) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&error))
}

/// Returns a stream of requests that ends when the returned guard is dropped. Otherwise hyper would keep sending a
/// call's requests after the response stream was dropped.
fn until_dropped<S: Stream>(requests: S) -> (impl Stream<Item = S::Item>, DropGuard) {
    let dropped = CancellationToken::new();
    let guard = dropped.clone().drop_guard();
    (requests.take_until(dropped.cancelled_owned()), guard)
}

/// Adapter for a stream of append requests that delays updates of the commit index, so that a follower applies several
/// entries at once and gets few empty requests. Dropping a request is safe because openraft treats the response to a
/// later request as covering all earlier ones.
struct CommitIndexThrottle<S> {
    input: Fuse<S>,
    /// Minimum interval between updates of the commit index in requests that carry entries.
    every: Duration,
    /// The commit index last sent to the follower, and the time until which that index need not be updated.
    sent: Option<(Option<LogId>, Instant)>,
    /// A held-back request that has no entries and only updates the commit index, and the deadline for sending it.
    held_update: Option<(AppendEntriesRequest<TypeConfig>, Instant)>,
}

impl<S> CommitIndexThrottle<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    fn stream(input: S, every: Duration) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> {
        let commits = Self {
            input: input.fuse(),
            every,
            sent: None,
            held_update: None,
        };
        stream::unfold(commits, |mut commits| async move {
            let request = commits.next().await?;
            Some((request, commits))
        })
    }

    async fn next(&mut self) -> Option<AppendEntriesRequest<TypeConfig>> {
        loop {
            let next = match &self.held_update {
                None => self.input.next().await,
                Some((_, due)) => timeout_at(*due, self.input.next()).await.ok().flatten(),
            };
            let now = Instant::now();
            let later = self.held_update.take();
            let due = later.as_ref().map_or(now + COMMIT_WAIT, |(_, due)| *due);
            match next {
                Some(request) if request.entries.is_empty() => {
                    self.held_update = Some((request, due))
                }
                Some(request) => return Some(self.with_entries(request, now)),
                None => {
                    let (request, _) = later?;
                    self.sent = Some((request.leader_commit, now + self.every));
                    return Some(request);
                }
            }
        }
    }

    /// Prepares a request that carries entries. If the follower's commit index was updated recently, the request
    /// repeats that older index, and the new index is held back in an empty request, which is sent unless more entries
    /// follow first.
    fn with_entries(
        &mut self,
        mut request: AppendEntriesRequest<TypeConfig>,
        now: Instant,
    ) -> AppendEntriesRequest<TypeConfig> {
        match (&self.sent, request.entries.last()) {
            (Some((sent, until)), Some(last)) if now < *until => {
                let later = AppendEntriesRequest {
                    vote: request.vote,
                    prev_log_id: Some(last.log_id),
                    entries: Vec::new(),
                    leader_commit: request.leader_commit,
                };
                self.held_update = Some((later, now + COMMIT_WAIT));
                request.leader_commit = *sent;
            }
            _ => self.sent = Some((request.leader_commit, now + self.every)),
        }
        request
    }
}

/// The response side of one append stream to a follower.
struct AppendSession {
    deadline: AdaptiveDeadline,
    process_id: u64,
    answers: Streaming<proto::AppendResponse>,
    /// For each request in flight, the time of sending and whether the request is large (at least `LARGE_BYTES`).
    /// Responses arrive in the same order.
    unanswered: mpsc::UnboundedReceiver<(Instant, bool)>,
    follower: Arc<FollowerBatching>,
    /// The leader's log, used to tell whether the follower lags; `None` on a heartbeat stream.
    log: Option<Log>,
    /// The last log index that the follower has acknowledged on this stream.
    matched: Option<u64>,
    confirmations: Confirmations,
    liveness: Arc<Liveness>,
    vote: LeaderId,
    fence: Arc<PeerFence>,
    reach: Arc<Reachability>,
    to: NodeName,
    from: u64,
    address: String,
    _guard: DropGuard,
}

impl AppendSession {
    async fn next(&mut self) -> Option<AppendOutcome> {
        let mut arrived_bytes = 0;
        let answer = loop {
            let is_due = !self.unanswered.is_empty();
            let is_behind = self.log.as_ref().and_then(Log::last_synced_index) > self.matched;
            let limit = self.deadline.limit();
            let began = Instant::now();
            let answer = timeout_at(began + limit, self.answers.message()).await;
            if is_due {
                self.deadline.record(began.elapsed());
            }
            match answer {
                Ok(Ok(Some(proto::AppendResponse {
                    result: Some(proto::append_response::Result::Arriving(_)),
                    ..
                }))) => {
                    arrived_bytes += REPORTED_BYTES_MIN;
                    self.liveness
                        .transfer_advanced(self.to.node_id, arrived_bytes);
                }
                Ok(answer) => break answer,
                // Time out if a request sent before this wait is still unanswered, or if the follower lacks entries
                // that openraft counts as sent and would resend only on a new stream.
                Err(_) if is_due || is_behind => {
                    return Some(Err(RPCError::Timeout(Timeout {
                        action: RPCTypes::AppendEntries,
                        id: self.from,
                        target: self.to.node_id,
                        timeout: limit,
                    })));
                }
                Err(_) => {}
            }
        };
        let answer = match answer {
            Ok(Some(answer)) => answer,
            Ok(None) if self.unanswered.is_empty() => return None,
            // The stream ended with requests unanswered. Report an error: after a clean end, openraft would keep those
            // entries reserved and never purge them.
            Ok(None) => {
                let text = format!("node {} did not accept entries", self.to.node_id);
                return Some(Err(RPCError::Network(NetworkError::from_string(text))));
            }
            Err(status) => {
                let text = format!(
                    "node {} at {}: {}",
                    self.to.node_id,
                    self.address,
                    status.message()
                );
                return Some(Err(match status.code() {
                    Code::FailedPrecondition | Code::Unauthenticated | Code::InvalidArgument => {
                        RPCError::Unreachable(Unreachable::from_string(text))
                    }
                    _ => RPCError::Network(NetworkError::from_string(text)),
                }));
            }
        };
        let sent = self.unanswered.try_recv();
        self.reach.mark_reachable(self.to.node_id);
        Some(match convert::appended(answer) {
            Ok(result) => {
                let follows = !matches!(result, Err(AppendError::HigherVote(_)));
                let result = self.check_against_fence(result);
                if let Ok(Ok(Some(matched))) = &result {
                    self.follower.record_acknowledgment(matched.index);
                    self.matched = Some(matched.index);
                }
                if let (Ok((sent, is_large)), true) = (sent, follows && result.is_ok()) {
                    self.confirmations.record(self.to, self.vote, sent);
                    if is_large {
                        self.liveness.record_large_request(self.to.node_id, true);
                    }
                }
                result
            }
            Err(error) => Err(RPCError::Unreachable(Unreachable::new(&error))),
        })
    }

    /// Records the follower's acknowledgment in the fence (`fence.rs`), which remembers the highest index that the
    /// follower had on disk. Turns a conflict into an error that ends the stream if the follower has lost entries that
    /// it had acknowledged.
    fn check_against_fence(&self, result: AppendResult<TypeConfig>) -> AppendOutcome {
        match &result {
            Ok(Some(LogId { index, .. })) => {
                self.fence
                    .record_position(self.process_id, self.vote, *index)
            }
            Err(AppendError::Conflict { log_id: at, .. }) => {
                self.fence
                    .check_conflict(self.vote, at.index)
                    .map_err(|lost| RPCError::Unreachable(Unreachable::new(&lost)))?;
            }
            Ok(None) | Err(AppendError::HigherVote(_)) => {}
        }
        Ok(result)
    }
}

impl RaftNetworkV2<TypeConfig> for PeerLink {
    type SnapshotData = SnapshotDirectory;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let mut answers = self.append_stream(stream::iter([rpc])).await?;
        let unanswered =
            || Err(self.to_rpc_error(&Status::cancelled("it ended the call without an answer")));
        answers.next().await.unwrap_or_else(unanswered)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendOutcome>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let answers: BoxStream<'s, AppendOutcome> = self.append_stream(input).await?;
            Ok(answers)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.peers
            .liveness
            .record_election_start(rpc.vote.leader_id);
        let mut client = self.client(ChannelPurpose::Heartbeat)?;
        let request = self.candidate_request(convert::vote_request_to_proto(&rpc))?;
        let answer = self
            .deadline(PeerCallKind::Vote)
            .run(client.vote(request))
            .await
            .map_err(|status| self.to_rpc_error(&status))?;
        let process_id = process_of(answer.metadata());
        let answer = convert::vote_response(answer.into_inner())
            .map_err(|error| self.to_rpc_error(&error.into()))?;
        if answer.vote_granted {
            self.fence
                .record_position(process_id, rpc.vote.leader_id, 0);
        }
        Ok(answer)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.check_may_start_election()?;
        let request = proto::PreVoteRequest {
            vote: Some(convert::vote_to_proto(&rpc.vote)),
            last_log_id: rpc.last_log_id.as_ref().map(convert::log_id_to_proto),
        };
        let mut client = self.client(ChannelPurpose::Heartbeat)?;
        let request = self.candidate_request(request)?;
        let answer = self
            .deadline(PeerCallKind::PreVote)
            .run(client.pre_vote(request))
            .await
            .map_err(|status| self.to_rpc_error(&status))?;
        // Another node's election may have begun while the call was in flight.
        self.check_may_start_election()?;
        let proto::PreVoteResponse {
            vote,
            granted,
            last_log_id,
        } = answer.into_inner();
        let answer = proto::VoteResponse {
            vote,
            granted,
            last_log_id,
        };
        convert::vote_response(answer).map_err(|error| self.to_rpc_error(&error.into()))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.peers.batching.suspend();
        self.peers.liveness.record_transfer_start(&req);
        let mut request = convert::transfer_to_proto(&req);
        // Commits are stalled, so the successor would wait in vain for entries that this leader cannot replicate. Let
        // the successor stand for election without those entries; the voters decide whether the successor's log is long
        // enough.
        if self.peers.liveness.commit_wait() >= STALLED_AFTER / 2 {
            request.last_log_id = None;
        }
        let mut client = self.client(ChannelPurpose::Heartbeat)?;
        let request = self.request(request)?;
        let call = client.transfer_leader(request);
        let answer = self
            .deadline(PeerCallKind::Vote)
            .run(call)
            .await
            .map_err(|status| self.to_rpc_error(&status))?;
        convert::transferred(answer.into_inner()).map_err(|error| self.to_rpc_error(&error.into()))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.fence
            .check(vote.leader_id)
            .map_err(|lost| StreamingError::Unreachable(Unreachable::new(&lost)))?;
        self.check_own_state()?;
        let mut client = self.client(self.purpose)?;
        self.ask_level(&mut client).await?;
        let head = convert::snapshot_head(&vote, &snapshot.meta);
        let (parts, held) =
            snapshot::send(self.store.clone(), snapshot.snapshot, head, self.driver);
        let (parts, _guard) = until_dropped(parts);
        let request = self.request(parts)?;
        // An inactivity timeout, not a limit on the whole transfer.
        let silence = option.hard_ttl();
        let mut process_id = 0;
        let call = async {
            let opened = tokio::time::timeout(silence, client.install_snapshot(request));
            let opened = opened
                .await
                .map_err(|_| snapshot::inactivity_error("receiver", silence));
            let liveness = &self.peers.liveness;
            let node_id = self.to.node_id;
            let opened = opened??;
            process_id = process_of(opened.metadata());
            // Until the receiver has listed the files that it already holds, its progress counter measures reading
            // those files, and says nothing about the link.
            let mut before_chunks = u64::MAX;
            let answers = opened.into_inner().inspect(move |answer| match answer {
                Ok(answer) if answer.held.is_some() => before_chunks = answer.progress,
                Ok(answer) => {
                    liveness
                        .transfer_advanced(node_id, answer.progress.saturating_sub(before_chunks));
                }
                Err(_) => {}
            });
            // Mark the snapshot as being sent only now that the stream is open, so that an unreachable peer cannot
            // delay this node's next snapshot.
            let _sending = self.store.begin_sending_snapshot();
            snapshot::await_installation(answers, held, silence).await
        };
        let answer = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            answer = call => answer,
        };
        let answer = answer.map_err(|status| StreamingError::from(self.to_rpc_error(&status)))?;
        let voted =
            convert::vote(Some(answer)).map_err(|error| self.to_rpc_error(&error.into()))?;
        if let Some(last) = &snapshot.meta.last_log_id
            && voted == vote
        {
            self.fence
                .record_position(process_id, vote.leader_id, last.index);
        }
        Ok(SnapshotResponse::new(voted))
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::services::tests::cluster::Cluster;
    use openraft::async_runtime::WatchReceiver;
    use openraft::vote::RaftLeaderId;
    use ordo_storage::{Entry, EntryPayload};
    use ordo_test_support::waiting::PATIENCE;
    use tokio_stream::wrappers::ReceiverStream;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn entries_that_count_as_sent_are_acknowledged_or_the_stream_fails() {
        let (cluster, leader) = Cluster::begin(2).await;
        let node = &cluster.nodes[&leader];
        let context = node.context();
        let metrics = context.raft.metrics().borrow_watched().clone();
        let member = metrics.membership_config.get_node(&(3 - leader)).unwrap();
        let peers = context.peers.clone();
        let store = context.store.clone();
        let network = PeerNetwork::new(peers, node.log.clone(), store, &context.config.raft);
        let link = network.link(3 - leader, member, ChannelPurpose::Log);

        // The follower's log grows between the opening of a stream and its first request.
        let (sender, requests) = mpsc::channel(1);
        let call = link.request(ReceiverStream::new(requests)).unwrap();
        let opened = link.client(ChannelPurpose::Log).unwrap().append(call).await;
        cluster.write().await;
        let last = cluster.write().await;
        let log_id = |index| LogId::new(metrics.vote.leader_id, index);
        let mut request = AppendEntriesRequest::<TypeConfig> {
            vote: metrics.vote,
            prev_log_id: Some(log_id(last - 1)),
            entries: vec![Entry {
                log_id: log_id(last),
                payload: EntryPayload::Blank,
            }],
            leader_commit: None,
        };
        sender
            .send(convert::append_to_proto(request.clone(), 0))
            .await
            .unwrap();
        let answer = opened
            .unwrap()
            .into_inner()
            .message()
            .await
            .unwrap()
            .unwrap();
        assert_eq!(convert::appended(answer).unwrap(), Ok(Some(log_id(last))));

        // Every request is answered, but not through the end of the log.
        request.entries.clear();
        let requests = stream::iter([request]).chain(stream::pending());
        let answers = link.append_stream(requests).await.unwrap();
        let answers: Vec<_> = tokio::time::timeout(PATIENCE, answers.collect())
            .await
            .unwrap();
        assert!(
            matches!(answers[..], [Ok(Ok(_)), Err(RPCError::Timeout(_))]),
            "{answers:?}"
        );
        drop((sender, link, network));
        cluster.shutdown().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_learns_of_several_commits_at_once() {
        let leader = LeaderId::new(1, 1);
        let log_id = |index| LogId::new(leader, index);
        // The entry before each is committed as it goes out; at the end only a commit comes.
        let sent = |index| AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(index - 1)),
            entries: (index <= 20)
                .then(|| Entry {
                    log_id: log_id(index),
                    payload: EntryPayload::Blank,
                })
                .into_iter()
                .collect(),
            leader_commit: Some(log_id(index - 1)),
        };
        let input = stream::iter(1..=21).then(|index| async move {
            tokio::time::sleep(MS).await;
            index
        });
        let began = Instant::now();
        let output = CommitIndexThrottle::stream(
            Box::pin(input.map(sent).chain(stream::pending())),
            COMMIT_EVERY,
        );
        let output: Vec<_> = output
            .take(21)
            .map(|request| (request, began.elapsed()))
            .collect()
            .await;
        let entries = output.iter().flat_map(|(request, _)| &request.entries);
        assert!(entries.map(|entry| entry.log_id.index).eq(1..=20));
        let mut commits: Vec<_> = output
            .iter()
            .filter_map(|(request, _)| Some(request.leader_commit?.index))
            .collect();
        commits.dedup();
        assert_eq!(commits, [0, 5, 10, 15, 20]);
        let (last, at) = output.last().expect("21 were taken");
        assert_eq!(last.prev_log_id, Some(log_id(20)));
        assert!(*at <= 21 * MS + COMMIT_WAIT, "{at:?}");
    }
}
