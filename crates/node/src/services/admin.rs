//! The Admin service: interfaces, messages, dead letters, and the cluster itself.

mod account;
mod audit;
mod dead_letters;
mod decisions;
mod deliveries;
mod explain;
mod find;
mod fingerprint;
mod held;
mod interfaces;
mod letter_search;
mod messages;
mod orders;
mod overtaken;
mod producers;
mod repairs;
mod update;

use super::{failed, lead, not_leader, stopped};
use crate::config::PeerConfig;
use crate::context::Context;
use crate::leader::LeaderView;
use crate::resources::admission::AdmissionPermit;
use audit::Operator;
use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use ordo_core::{Command, FeatureLevel, Interface, RaiseLevel, Reply, Sequence};
use ordo_wire::request::quoted;
use ordo_wire::status::Failure;
use ordo_wire::v1::admin_service_server::AdminService;
use ordo_wire::v1::{self, Reason};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};

/// Time that a read waits for a quorum to confirm that this node leads.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(5);
/// Time that a change waits for its quorum.
const CHANGED_WITHIN: Duration = Duration::from_secs(10);
/// Length of a list when the request does not set one.
const LIST_DEFAULT: u32 = 1_000;
/// Greatest length of a list.
const LIST_MAX: u32 = 10_000;

/// Implements [`AdminService`].
pub(super) struct Admin {
    context: Arc<Context>,
    /// Held while a note is added: a message's notes are counted before the next one is proposed.
    noting: Arc<Mutex<()>>,
    /// Who asks for a change, while there is one; changes of producers and consumers are nobody's.
    operator: Option<Operator>,
}

impl Admin {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            noting: Arc::default(),
            operator: None,
        }
    }

    /// Proposes one change and waits for its reply.
    async fn change(&self, command: Command) -> Result<Reply, Failure> {
        self.change_with(command, Vec::new()).await
    }

    /// The same for a change that takes room, for which there are permits.
    async fn change_with(
        &self,
        command: Command,
        permits: Vec<AdmissionPermit>,
    ) -> Result<Reply, Failure> {
        lead(&self.context).await?;
        let operation = operation_of(&command);
        let command = match &self.operator {
            Some(operator) => operator.asks_for(command),
            None => command,
        };
        let proposed = self.context.proposer.propose_with(command, permits);
        let proposed = tokio::time::timeout(CHANGED_WITHIN, proposed).await;
        let reply = proposed.map_err(|_| {
            let text = format!(
                "no quorum agreed within {} s; the change may still be made",
                CHANGED_WITHIN.as_secs()
            );
            Failure::new(Reason::OutcomeUnknown, text)
        })?;
        match reply.map_err(|error| failed(&self.context, error))? {
            Reply::Refused(refusal) => Err(Failure::from(&refusal)),
            reply => {
                if let Some((action, messages)) = operation {
                    self.context.metrics.operated(action, messages);
                }
                Ok(reply)
            }
        }
    }

    /// Runs a query at one applied index. It reflects every acknowledged change, unless the caller accepts a stale
    /// answer.
    async fn read<T: Send + 'static>(
        &self,
        stale_ok: bool,
        question: impl FnOnce(LeaderView<'_>) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        if !stale_ok {
            self.confirm().await?;
        }
        let answer = self.context.ask(question).await;
        answer.ok_or_else(|| stopped(&self.context))
    }

    /// Makes sure that this node leads and has applied every change acknowledged before.
    async fn confirm(&self) -> Result<(), Failure> {
        lead(&self.context).await?;
        let (context, asked) = (&self.context, tokio::time::Instant::now());
        let confirmed = async {
            let read = context
                .raft
                .ensure_linearizable(ReadPolicy::ReadIndex)
                .await;
            if read.is_ok() {
                // openraft may have counted the answer to an earlier request.
                context.confirmed_since(asked).await;
            }
            read
        };
        match tokio::time::timeout(CONFIRMED_WITHIN, confirmed).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_)))) => {
                Err(not_leader(&self.context))
            }
            Ok(Err(RaftError::Fatal(_))) => Err(stopped(&self.context)),
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) | Err(_) => {
                let text = "no quorum confirms that this node leads";
                Err(Failure {
                    text: text.to_owned(),
                    ..Failure::not_leader(None)
                })
            }
        }
    }

    /// Runs a query about one interface.
    async fn read_interface<T: Send + 'static>(
        &self,
        name: &str,
        stale_ok: bool,
        question: impl FnOnce(&Interface, &LeaderView<'_>) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let wanted = name.to_owned();
        let there = self.read(stale_ok, move |view| {
            let interface = view.state.interface_named(&wanted)?;
            Some(question(interface, &view))
        });
        there.await?.ok_or_else(|| unknown_interface(name))
    }
}

/// What a command does to messages, and to how many, for the metrics.
const fn operation_of(command: &Command) -> Option<(&'static str, usize)> {
    Some(match command {
        Command::Resolve(_) => ("resolve", 1),
        Command::ResolveKey(_) => ("resolve_key", 1),
        Command::Cancel(_) => ("cancel", 1),
        Command::RedriveDeadLetter(_) => ("redrive", 1),
        Command::RedriveDeadLetters(command) => ("redrive", command.keys.len()),
        Command::DiscardDeadLetter(_) => ("discard", 1),
        Command::DiscardDeadLetters(command) => ("discard", command.keys.len()),
        Command::Resend(command) => ("resend", command.messages.len()),
        Command::SkipDelivery(_) => ("skip_delivery", 1),
        Command::ResumeDelivery(_) => ("resume_delivery", 1),
        _ => return None,
    })
}

fn unknown_interface(name: &str) -> Failure {
    Failure::new(
        Reason::UnknownInterface,
        format!("interface {} is unknown", quoted(name)),
    )
}

/// Reads a sequence.
fn sequence_of(field: &str, given: u64) -> Result<Sequence, Failure> {
    match given {
        0 => {
            let text = format!("{field} is 0; sequences begin at 1");
            Err(Failure::field(field, text))
        }
        given => Ok(Sequence(given)),
    }
}

fn limit_of(given: u32) -> usize {
    let limit = if given == 0 {
        LIST_DEFAULT
    } else {
        given.min(LIST_MAX)
    };
    limit as usize
}

type Answer<T> = Result<Response<T>, Status>;

fn respond<T>(result: Result<T, Failure>) -> Answer<T> {
    result.map(Response::new).map_err(Status::from)
}

#[tonic::async_trait]
impl AdminService for Admin {
    async fn create_interface(
        &self,
        request: Request<v1::CreateInterfaceRequest>,
    ) -> Answer<v1::CreateInterfaceResponse> {
        let admin = self.operated(&request)?;
        respond(admin.create(request.into_inner()).await)
    }

    async fn update_interface(
        &self,
        request: Request<v1::UpdateInterfaceRequest>,
    ) -> Answer<v1::UpdateInterfaceResponse> {
        let admin = self.operated(&request)?;
        respond(admin.update(request.into_inner()).await)
    }

    async fn get_interface(
        &self,
        request: Request<v1::GetInterfaceRequest>,
    ) -> Answer<v1::GetInterfaceResponse> {
        respond(self.get(&request.into_inner().name).await)
    }

    async fn list_interfaces(
        &self,
        request: Request<v1::ListInterfacesRequest>,
    ) -> Answer<v1::ListInterfacesResponse> {
        respond(self.list(request.into_inner()).await)
    }

    async fn repair_interface(
        &self,
        request: Request<v1::RepairInterfaceRequest>,
    ) -> Answer<v1::RepairInterfaceResponse> {
        let admin = self.operated(&request)?;
        respond(admin.repair(&request.into_inner().name).await)
    }

    async fn get_producer_sequence(
        &self,
        request: Request<v1::GetProducerSequenceRequest>,
    ) -> Answer<v1::GetProducerSequenceResponse> {
        respond(self.producer_sequence(request.into_inner()).await)
    }

    async fn set_producer_sequence(
        &self,
        request: Request<v1::SetProducerSequenceRequest>,
    ) -> Answer<v1::SetProducerSequenceResponse> {
        let admin = self.operated(&request)?;
        respond(admin.renumber(request.into_inner()).await)
    }

    async fn get_message(
        &self,
        request: Request<v1::GetMessageRequest>,
    ) -> Answer<v1::GetMessageResponse> {
        respond(self.message(request.into_inner()).await)
    }

    async fn find_messages(
        &self,
        request: Request<v1::FindMessagesRequest>,
    ) -> Answer<v1::FindMessagesResponse> {
        respond(self.found(request.into_inner()).await)
    }

    async fn account_for_messages(
        &self,
        request: Request<v1::AccountForMessagesRequest>,
    ) -> Answer<v1::AccountForMessagesResponse> {
        respond(self.account(request.into_inner()).await)
    }

    async fn list_audit_rows(
        &self,
        request: Request<v1::ListAuditRowsRequest>,
    ) -> Answer<v1::ListAuditRowsResponse> {
        respond(self.audit_rows(request.into_inner()).await)
    }

    async fn explain_interface(
        &self,
        request: Request<v1::ExplainInterfaceRequest>,
    ) -> Answer<v1::ExplainInterfaceResponse> {
        respond(self.explain(&request.into_inner().interface).await)
    }

    async fn list_dead_letters(
        &self,
        request: Request<v1::ListDeadLettersRequest>,
    ) -> Answer<v1::ListDeadLettersResponse> {
        respond(self.dead_letters(request.into_inner()).await)
    }

    async fn get_dead_letter(
        &self,
        request: Request<v1::GetDeadLetterRequest>,
    ) -> Answer<v1::GetDeadLetterResponse> {
        respond(self.dead_letter(request.into_inner()).await)
    }

    async fn discard_dead_letter(
        &self,
        request: Request<v1::DiscardDeadLetterRequest>,
    ) -> Answer<v1::DiscardDeadLetterResponse> {
        let admin = self.operated(&request)?;
        respond(admin.discard(request.into_inner()).await)
    }

    async fn redrive_dead_letter(
        &self,
        request: Request<v1::RedriveDeadLetterRequest>,
    ) -> Answer<v1::RedriveDeadLetterResponse> {
        let admin = self.operated(&request)?;
        respond(admin.redrive(request.into_inner()).await)
    }

    async fn delete_interface(
        &self,
        request: Request<v1::DeleteInterfaceRequest>,
    ) -> Answer<v1::DeleteInterfaceResponse> {
        let admin = self.operated(&request)?;
        respond(admin.delete(request.into_inner()).await)
    }

    async fn redrive_dead_letters(
        &self,
        request: Request<v1::RedriveDeadLettersRequest>,
    ) -> Answer<v1::RedriveDeadLettersResponse> {
        let admin = self.operated(&request)?;
        respond(admin.redrive_all(request.into_inner()).await)
    }

    async fn discard_dead_letters(
        &self,
        request: Request<v1::DiscardDeadLettersRequest>,
    ) -> Answer<v1::DiscardDeadLettersResponse> {
        let admin = self.operated(&request)?;
        respond(admin.discard_all(request.into_inner()).await)
    }

    async fn list_held(
        &self,
        request: Request<v1::ListHeldRequest>,
    ) -> Answer<v1::ListHeldResponse> {
        respond(self.held(request.into_inner()).await)
    }

    async fn resolve_message(
        &self,
        request: Request<v1::ResolveMessageRequest>,
    ) -> Answer<v1::ResolveMessageResponse> {
        let admin = self.operated(&request)?;
        respond(admin.resolve(request.into_inner()).await)
    }

    async fn resolve_key(
        &self,
        request: Request<v1::ResolveKeyRequest>,
    ) -> Answer<v1::ResolveKeyResponse> {
        let admin = self.operated(&request)?;
        respond(admin.resolve_held_key(request.into_inner()).await)
    }

    async fn cancel_message(
        &self,
        request: Request<v1::CancelMessageRequest>,
    ) -> Answer<v1::CancelMessageResponse> {
        let admin = self.operated(&request)?;
        respond(admin.cancel(request.into_inner()).await)
    }

    async fn resend_messages(
        &self,
        request: Request<v1::ResendMessagesRequest>,
    ) -> Answer<v1::ResendMessagesResponse> {
        let admin = self.operated(&request)?;
        respond(admin.resend(request.into_inner()).await)
    }

    async fn skip_delivery(
        &self,
        request: Request<v1::SkipDeliveryRequest>,
    ) -> Answer<v1::SkipDeliveryResponse> {
        let admin = self.operated(&request)?;
        respond(admin.skip(request.into_inner()).await)
    }

    async fn resume_delivery(
        &self,
        request: Request<v1::ResumeDeliveryRequest>,
    ) -> Answer<v1::ResumeDeliveryResponse> {
        let admin = self.operated(&request)?;
        respond(admin.resume(request.into_inner()).await)
    }

    async fn note_delivery(
        &self,
        request: Request<v1::NoteDeliveryRequest>,
    ) -> Answer<v1::NoteDeliveryResponse> {
        respond(self.note(request.into_inner()).await)
    }

    async fn init_cluster(
        &self,
        _: Request<v1::InitClusterRequest>,
    ) -> Answer<v1::InitClusterResponse> {
        let cluster_id = self.context.cluster.init().await?;
        Ok(Response::new(v1::InitClusterResponse {
            cluster_id: super::bytes_of(cluster_id),
        }))
    }

    async fn get_cluster_status(
        &self,
        request: Request<v1::GetClusterStatusRequest>,
    ) -> Answer<v1::GetClusterStatusResponse> {
        let with_state_hash = request.into_inner().with_state_hash;
        respond(Ok(self.context.cluster.status(with_state_hash).await))
    }

    async fn raise_feature_level(
        &self,
        request: Request<v1::RaiseFeatureLevelRequest>,
    ) -> Answer<v1::RaiseFeatureLevelResponse> {
        let admin = self.operated(&request)?;
        // From here on this node has applied any earlier raise.
        lead(&self.context).await?;
        let raise = |level| admin.change(Command::RaiseLevel(RaiseLevel { level }));
        let previous = self.context.cluster.raise_level(raise).await?;
        Ok(Response::new(v1::RaiseFeatureLevelResponse {
            previous_level: previous.0,
            level: FeatureLevel::LATEST.0,
        }))
    }

    async fn reclaim_disk(
        &self,
        _: Request<v1::ReclaimDiskRequest>,
    ) -> Answer<v1::ReclaimDiskResponse> {
        respond(self.context.resources.disk.reclaim_now().await)
    }

    async fn add_node(&self, request: Request<v1::AddNodeRequest>) -> Answer<v1::AddNodeResponse> {
        let admin = self.operated(&request)?;
        let v1::AddNodeRequest {
            node_id,
            peer_address,
            public_address,
            replace,
        } = request.into_inner();
        let node = PeerConfig {
            node_id: check_node_id(node_id)?,
            peer: check_peer_address(peer_address)?,
            public: public_address,
        };
        let detail = format!("node {node_id} at {}", node.peer);
        admin.record("add", detail).await?;
        respond(
            self.context
                .cluster
                .add(node, replace)
                .await
                .map(|()| v1::AddNodeResponse {}),
        )
    }

    async fn move_node(
        &self,
        request: Request<v1::MoveNodeRequest>,
    ) -> Answer<v1::MoveNodeResponse> {
        let admin = self.operated(&request)?;
        let v1::MoveNodeRequest {
            node_id,
            peer_address,
            public_address,
        } = request.into_inner();
        let node = PeerConfig {
            node_id: check_node_id(node_id)?,
            peer: check_peer_address(peer_address)?,
            public: public_address,
        };
        let detail = format!("node {node_id} to {}", node.peer);
        admin.record("move", detail).await?;
        let moved = self.context.cluster.move_node(node).await;
        respond(moved.map(|()| v1::MoveNodeResponse {}))
    }

    async fn promote_node(
        &self,
        request: Request<v1::PromoteNodeRequest>,
    ) -> Answer<v1::PromoteNodeResponse> {
        let admin = self.operated(&request)?;
        let node_id = check_node_id(request.into_inner().node_id)?;
        admin.record("promote", format!("node {node_id}")).await?;
        respond(
            self.context
                .cluster
                .promote(node_id)
                .await
                .map(|()| v1::PromoteNodeResponse {}),
        )
    }

    async fn remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Answer<v1::RemoveNodeResponse> {
        let admin = self.operated(&request)?;
        let node_id = check_node_id(request.into_inner().node_id)?;
        admin.record("remove", format!("node {node_id}")).await?;
        respond(
            self.context
                .cluster
                .remove(node_id)
                .await
                .map(|()| v1::RemoveNodeResponse {}),
        )
    }

    async fn transfer_leadership(
        &self,
        request: Request<v1::TransferLeadershipRequest>,
    ) -> Answer<v1::TransferLeadershipResponse> {
        let admin = self.operated(&request)?;
        let node_id = request.into_inner().node_id;
        let to = match node_id {
            0 => "leadership to any other voter".to_owned(),
            node_id => format!("leadership to node {node_id}"),
        };
        admin.record("transfer", to).await?;
        let leader_id = self
            .context
            .cluster
            .transfer((node_id != 0).then_some(node_id))
            .await;
        respond(leader_id.map(|leader_id| v1::TransferLeadershipResponse { leader_id }))
    }
}

fn check_peer_address(address: String) -> Result<String, Failure> {
    match address.is_empty() {
        true => Err(Failure::field(
            "peer_address",
            "peer_address is empty; host:port is expected",
        )),
        false => Ok(address),
    }
}

fn check_node_id(node_id: u64) -> Result<u64, Failure> {
    match node_id {
        0 => Err(Failure::field(
            "node_id",
            "node_id is 0; nodes are numbered from 1",
        )),
        node_id => Ok(node_id),
    }
}
