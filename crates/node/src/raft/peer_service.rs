//! The gRPC service that handles calls from other nodes.

mod append;

use super::candidacy::may_stand;
use super::fence::PeerFences;
use super::forward::Forwarder;
use super::handle::Raft;
use super::handshake::{
    self, NodeName, check, check_caller_level, check_candidate, check_certificate, check_vote,
    process_of, response_with_process_id,
};
use super::histories::check_leader;
use super::levels::PeerLevels;
use super::succession::Succession;
use super::{convert, rebuild, snapshot};
use crate::backup_status::BackupStatus;
use crate::config::TlsConfig;
use crate::identity::{IdentityError, NodeIdentity};
use crate::level::{AutoRaise, HoldCause, SUPPORTED};
use crate::limits::PEER_MESSAGE_BYTES_MAX;
use crate::log_throttle::LogThrottle;
use crate::resources::cluster::ClusterResources;
use crate::transport::keep_alive::ReceivedBytes;
use crate::transport::net::RemoteInfo;
use futures_util::future::BoxFuture;
use futures_util::{Stream, TryStreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderError;
use ordo_storage::{Snapshot, StateStore, Vote};
use ordo_wire::internal::v1 as proto;
use ordo_wire::status::Failure;
use proto::install_snapshot_request::Part;
use proto::peer_service_server::PeerServiceServer;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

/// Maximum time that the target of a leadership transfer waits until it has stored the leader's entries.
const TRANSFER_STORED_WITHIN: Duration = Duration::from_secs(30);

/// Callback that transfers this node's leadership to the given node, or for `None` to any voter, and returns the new
/// leader's id.
pub(crate) type HandOver =
    Box<dyn Fn(Option<u64>) -> BoxFuture<'static, Result<u64, Failure>> + Send + Sync>;

/// The peer protocol's server.
pub(crate) struct PeerService {
    raft: Raft,
    hand_over: HandOver,
    succession: Succession,
    forwarder: Forwarder,
    identity: Arc<NodeIdentity>,
    tls: TlsConfig,
    fences: PeerFences,
    levels: PeerLevels,
    store: StateStore,
    public: String,
    resources: Arc<ClusterResources>,
    backups: Option<Arc<BackupStatus>>,
    /// The text of the last refusal that was logged, and a rate limit. Both are needed because a refused node retries
    /// constantly, and an unknown caller may cause a different text each time.
    refusal_log: parking_lot::Mutex<(String, LogThrottle)>,
    /// Rate limit for logging failed snapshot transfers. A leader retries every second for as long as this node's disk
    /// is full.
    snapshot_failure_log: Arc<parking_lot::Mutex<LogThrottle>>,
}

impl PeerService {
    /// Creates the service; `public` is the address at which clients reach this node.
    pub(crate) fn server(
        forwarder: Forwarder,
        identity: Arc<NodeIdentity>,
        store: StateStore,
        public: String,
        backups: Option<Arc<BackupStatus>>,
        resources: Arc<ClusterResources>,
        hand_over: HandOver,
    ) -> PeerServiceServer<Self> {
        let raft = forwarder.raft.clone();
        let peers = forwarder.peers.clone();
        PeerServiceServer::new(Self {
            forwarder,
            succession: Succession::new(raft.clone(), Arc::clone(&peers.liveness)),
            hand_over,
            raft,
            identity,
            tls: peers.dialer.tls.clone(),
            fences: peers.fences.clone(),
            levels: peers.levels.clone(),
            store,
            public,
            backups,
            resources,
            refusal_log: parking_lot::Mutex::default(),
            snapshot_failure_log: Arc::default(),
        })
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
    }

    /// Validates a call that peers make only to members, and records that a member has reached this node. Returns the
    /// caller's name.
    fn check_member_call<T>(&self, request: &Request<T>) -> Result<NodeName, Status> {
        let from = self.check_caller(request)?;
        self.resources.note_member_call();
        Ok(from)
    }

    /// Validates a call's cluster, addressee, certificate and feature level, and returns the caller's name. A refusal
    /// is logged because an operator has to act: the caller has another cluster's data, was set up again, has the wrong
    /// certificate, or needs an upgrade.
    fn check_caller<T>(&self, request: &Request<T>) -> Result<NodeName, Status> {
        let metadata = request.metadata();
        let remote = request.extensions().get::<RemoteInfo>();
        let certificate = remote.and_then(|remote| remote.session.certificate.as_deref());
        let from = check(metadata, &self.identity)
            .and_then(|from| check_certificate(from, certificate, &self.tls).map(|()| from))
            .and_then(|from| check_caller_level(from, metadata, &self.levels).map(|()| from));
        from.inspect_err(|status| {
            let mut refused = self.refusal_log.lock();
            let (last, throttle) = &mut *refused;
            if last != status.message() && throttle.may_log() {
                status.message().clone_into(last);
                tracing::error!("a node's call was refused: {}", status.message());
            }
        })
    }

    /// Validates a vote or Pre-Vote request, including the candidate's storage id against the membership. Appends and
    /// snapshots skip that comparison: a quorum has already checked their sender, and this node may have missed a
    /// membership change.
    fn check_candidate_call<T>(&self, request: &Request<T>) -> Result<NodeName, Status> {
        let from = self.check_member_call(request)?;
        self.forwarder.peers.histories.check(from)?;
        let membership = handshake::membership(&self.raft);
        check_candidate(from, request.metadata(), &membership).inspect_err(|status| {
            tracing::warn!(
                node_id = from.node_id,
                "a candidate was refused: {}",
                status.message()
            )
        })?;
        Ok(from)
    }

    fn own_vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Receives and installs a snapshot, and returns the channel of responses. A separate task does the work, so that
    /// an installation finishes even if the sender disconnects: only one snapshot is received at a time, and the next
    /// transfer must not disturb the installation.
    async fn receive(
        &self,
        (from, process_id): (NodeName, u64),
        mut parts: Streaming<proto::InstallSnapshotRequest>,
    ) -> Result<mpsc::Receiver<Result<proto::InstallSnapshotResponse, Status>>, Status> {
        let silence = self.raft.config().install_snapshot_timeout();
        let first = tokio::time::timeout(silence, parts.message()).await;
        let first = first.map_err(|_| snapshot::inactivity_error("sender", silence))??;
        let Some(Part::Head(head)) = first.and_then(|first| first.part) else {
            return Err(Status::invalid_argument(
                "a snapshot must begin with its header",
            ));
        };
        let (vote, meta) = convert::snapshot_meta(head)?;
        check_vote(from, &vote)?;
        let raft = self.raft.clone();
        let peers = self.forwarder.peers.clone();
        let install = move |snapshot: Snapshot| async move {
            if snapshot.meta != meta {
                return Err(Status::invalid_argument(
                    "the snapshot's content does not match its header",
                ));
            }
            let log_index = meta.last_log_id.map(|id| id.index);
            tracing::info!(log_index, "received a snapshot");
            // A snapshot does not show which entries it replaces, so always assume that it may truncate the log.
            let ids = meta.last_log_id.as_slice();
            check_leader(&peers, &raft, (from, process_id), vote, ids, true).await?;
            let members = &meta.last_membership;
            if let Some(set_by) = members.log_id() {
                peers.candidacy.inspect_incoming_membership(
                    &raft,
                    set_by.index,
                    members.membership(),
                );
            }
            let installed = raft.install_full_snapshot(vote, snapshot).await;
            let voted = installed.map_err(stopped)?.vote;
            peers.divergence.want_comparison();
            if voted == vote {
                tracing::info!(log_index, "the snapshot is installed");
            } else {
                tracing::info!(
                    log_index,
                    "the snapshot is discarded: its sender is no longer the leader"
                )
            }
            Ok(convert::vote_to_proto(&voted))
        };
        let (answers, receiver) = mpsc::channel(snapshot::ANSWERS_WAITING);
        let store = self.store.clone();
        tokio::spawn(snapshot::receive(store, parts, answers, silence, install));
        Ok(receiver)
    }
}

fn arrivals_of<T>(request: &Request<T>) -> ReceivedBytes {
    let remote = request.extensions().get::<RemoteInfo>();
    remote
        .map(|remote| remote.arrivals.clone())
        .unwrap_or_default()
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("consensus has stopped on this node: {error}"))
}

type AppendStream = Pin<Box<dyn Stream<Item = Result<proto::AppendResponse, Status>> + Send>>;

type SnapshotStream =
    Pin<Box<dyn Stream<Item = Result<proto::InstallSnapshotResponse, Status>> + Send>>;

#[tonic::async_trait]
impl proto::peer_service_server::PeerService for PeerService {
    type AppendStream = AppendStream;
    type InstallSnapshotStream = SnapshotStream;

    async fn append(
        &self,
        request: Request<Streaming<proto::AppendRequest>>,
    ) -> Result<Response<AppendStream>, Status> {
        Ok(response_with_process_id(
            self.follow(request)?,
            &self.identity,
        ))
    }

    async fn vote(
        &self,
        request: Request<proto::VoteRequest>,
    ) -> Result<Response<proto::VoteResponse>, Status> {
        let from = self.check_candidate_call(&request)?;
        let process_id = process_of(request.metadata());
        let request = convert::vote_request(request.into_inner(), self.own_vote())?;
        check_vote(from, &request.vote)?;
        // A candidate saves its own vote before requesting votes, so the request proves that this vote is on the
        // candidate's disk.
        let fence = self.fences.of(from.node_id, from.storage_id);
        fence.record_position(process_id, request.vote.leader_id, 0);
        let answer = self.raft.vote(request).await.map_err(stopped)?;
        if answer.vote_granted {
            self.forwarder
                .peers
                .liveness
                .record_election_start(answer.vote.leader_id);
        }
        Ok(response_with_process_id(
            convert::vote_response_to_proto(&answer),
            &self.identity,
        ))
    }

    async fn pre_vote(
        &self,
        request: Request<proto::PreVoteRequest>,
    ) -> Result<Response<proto::PreVoteResponse>, Status> {
        let from = self.check_candidate_call(&request)?;
        let proto::PreVoteRequest { vote, last_log_id } = request.into_inner();
        let request = proto::VoteRequest {
            vote,
            last_log_id,
            leadership_transfer: false,
        };
        let request = convert::vote_request(request, self.own_vote())?;
        check_vote(from, &request.vote)?;
        self.succession
            .handle_pre_vote(from.node_id, request.last_log_id);
        let mut answer = self.raft.pre_vote(request).await.map_err(stopped)?;
        answer.vote_granted &= !self.forwarder.peers.liveness.awaits_leader();
        let proto::VoteResponse {
            vote,
            granted,
            last_log_id,
        } = convert::vote_response_to_proto(&answer);
        Ok(Response::new(proto::PreVoteResponse {
            vote,
            granted,
            last_log_id,
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<proto::TransferLeaderRequest>,
    ) -> Result<Response<proto::TransferLeaderResponse>, Status> {
        let from = self.check_member_call(&request)?;
        let request = convert::transfer(request.into_inner())?;
        check_vote(from, request.from_leader())?;
        if *request.to_node_id() == self.identity.node_id() {
            let may_lead = self
                .forwarder
                .peers
                .divergence
                .check(self.identity.node_id());
            may_lead.map_err(Status::failed_precondition)?;
            if !may_stand(&self.raft) {
                return Err(Status::failed_precondition(
                    "this node has not received the membership that names it",
                ));
            }
        }
        let liveness = &self.forwarder.peers.liveness;
        liveness.record_transfer_start(&request);
        // openraft waits only one election timeout for the successor to store the leader's entries, so retry for
        // longer.
        let retry_until = tokio::time::Instant::now() + TRANSFER_STORED_WITHIN;
        let answer = loop {
            match self
                .raft
                .handle_transfer_leader(request.clone())
                .await
                .map_err(stopped)?
            {
                Err(TransferLeaderError::LogNotFlushed { .. })
                    if liveness.awaits_leader() && tokio::time::Instant::now() < retry_until => {}
                answer => break answer,
            }
        };
        Ok(Response::new(convert::transferred_to_proto(&answer)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<proto::InstallSnapshotRequest>>,
    ) -> Result<Response<SnapshotStream>, Status> {
        let from = self.check_member_call(&request)?;
        let unreceived = Arc::clone(&self.snapshot_failure_log);
        let report = move |status: &Status| {
            let mut throttle = unreceived.lock();
            if throttle.may_log() {
                tracing::warn!(
                    node_id = from.node_id,
                    "a snapshot was not received: {}",
                    status.message()
                );
            }
        };
        let arrivals = arrivals_of(&request);
        let sender = (from, process_of(request.metadata()));
        let answers = self.receive(sender, request.into_inner()).await;
        let answers = ReceiverStream::new(answers.inspect_err(&report)?);
        let answers = arrivals.interleave_reports(answers, |_| {
            Some(Ok(proto::InstallSnapshotResponse::default()))
        });
        Ok(response_with_process_id(
            Box::pin(answers.inspect_err(report)),
            &self.identity,
        ))
    }

    async fn identify(
        &self,
        _request: Request<proto::IdentifyRequest>,
    ) -> Result<Response<proto::IdentifyResponse>, Status> {
        Ok(Response::new(proto::IdentifyResponse {
            node_id: self.identity.node_id(),
            storage_id: convert::bytes_of(self.identity.storage_id()),
            cluster_id: self
                .identity
                .cluster_id()
                .map(convert::bytes_of)
                .unwrap_or_default(),
            initialized: self.raft.is_initialized().await.map_err(stopped)?,
            rebuild: self
                .forwarder
                .peers
                .rebuilding
                .record()
                .map(convert::rebuild_record_to_proto),
            public_address: self.public.clone(),
            public_connections: Some(
                self.forwarder
                    .peers
                    .public_connections
                    .load(Ordering::Relaxed),
            ),
            feature_level_max: SUPPORTED,
            process_id: self.identity.process_id,
            predecessors: self.forwarder.peers.marks.predecessors(),
        }))
    }

    async fn adopt(
        &self,
        request: Request<proto::AdoptRequest>,
    ) -> Result<Response<proto::AdoptResponse>, Status> {
        let request = request.into_inner();
        let cluster_id: Uuid = convert::uuid(&request.cluster_id)?;
        let meant = NodeName {
            node_id: request.node_id,
            storage_id: convert::uuid(&request.storage_id)?,
        };
        let own = NodeName::of(&self.identity);
        if meant != own {
            return Err(Status::failed_precondition(format!(
                "this is node {own}, not node {meant}"
            )));
        }
        match self.identity.adopt(cluster_id) {
            Ok(()) => {
                tracing::info!(%cluster_id, "this node belongs to a cluster");
                Ok(Response::new(proto::AdoptResponse {}))
            }
            Err(error @ IdentityError::OtherCluster { .. }) => {
                Err(Status::failed_precondition(error.to_string()))
            }
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }

    async fn rebuild(
        &self,
        request: Request<proto::RebuildRequest>,
    ) -> Result<Response<proto::RebuildResponse>, Status> {
        let from = self.check_member_call(&request)?;
        rebuild::accept(
            &self.raft,
            &self.forwarder.peers,
            from,
            request.into_inner(),
        )?;
        Ok(Response::new(proto::RebuildResponse {}))
    }

    async fn recall(
        &self,
        request: Request<proto::RecallRequest>,
    ) -> Result<Response<proto::RecallResponse>, Status> {
        let from = self.check_member_call(&request)?;
        let shown = self
            .fences
            .of(from.node_id, from.storage_id)
            .highest_position();
        Ok(Response::new(shown.into()))
    }

    async fn forward(
        &self,
        request: Request<proto::ForwardRequest>,
    ) -> Result<Response<proto::ForwardResponse>, Status> {
        let from = self.check_member_call(&request)?;
        let applied_index = self.forwarder.serve(from, request.into_inner()).await?;
        Ok(Response::new(proto::ForwardResponse { applied_index }))
    }

    async fn hand_over(
        &self,
        request: Request<proto::HandOverRequest>,
    ) -> Result<Response<proto::HandOverResponse>, Status> {
        let from = self.check_member_call(&request)?;
        let proto::HandOverRequest { audit, node_id } = request.into_inner();
        self.forwarder
            .serve(from, audit.unwrap_or_default())
            .await?;
        let transferred = (self.hand_over)((node_id != 0).then_some(node_id)).await;
        let leader_id = transferred.map_err(|failure| failure.to_status())?;
        Ok(Response::new(proto::HandOverResponse { leader_id }))
    }

    async fn probe(
        &self,
        request: Request<proto::ProbeRequest>,
    ) -> Result<Response<proto::ProbeResponse>, Status> {
        self.check_member_call(&request)?;
        Ok(Response::new(self.forwarder.peers.liveness.report()))
    }

    async fn get_room(
        &self,
        request: Request<proto::GetRoomRequest>,
    ) -> Result<Response<proto::GetRoomResponse>, Status> {
        let from = self.check_caller(&request)?;
        let histories = &self.forwarder.peers.histories;
        let history = request.into_inner().history;
        // Only a poll without the `history` field proves that the caller regards this node as a member. Versions that
        // send the field also poll non-members.
        if history.is_none() {
            self.resources.note_member_call();
        }
        let auto_raise = self.levels.cluster.auto_raise();
        Ok(Response::new(proto::GetRoomResponse {
            history: history.and_then(|history| histories.answer_poll(from, &history)),
            backup: self.backups.as_ref().map(|backups| backups.report()),
            room: Some(self.resources.own().to_proto()),
            state_hashes: self.forwarder.peers.divergence.report(),
            rules: SUPPORTED,
            level_raise_in_ms: auto_raise.due_in_ms(),
            holds_level_back: auto_raise == AutoRaise::HeldBack(HoldCause::Setting),
            settings: self.forwarder.peers.checks.settings(),
            wall_clock_ms: self.forwarder.proposer.wall_ms(),
            predecessors: self.forwarder.peers.marks.predecessors(),
        }))
    }
}
