//! The Admin service, and in modules of their own the Order, Search, Status and Backup services.
//!
//! A service first checks that the call's interface is in the caller's scope. It then passes a query to the [`Reader`]
//! in `queries`, and a change to the [`Operator`], [`Producer`] or [`Consumer`] in `actions`. Contents leave only
//! through a [`Disclosure`]. Actions use queries, and both use `convert` and the small modules beside it.

mod actions;
mod arguments;
mod audit;
mod backup;
mod change;
mod contents;
mod convert;
mod disclosure;
mod orders;
mod parameters;
mod queries;
mod reasons;
mod scope;
mod search;
mod status;

pub(super) use actions::Operator;
pub(super) use actions::producer::Producer;
pub(super) use arguments::limit_of;
pub(super) use backup::Backups;
pub(super) use change::{propose, unexpected};
pub(super) use contents::Answer;
pub(super) use queries::Reader;
pub(super) use reasons::Reasons;
pub(super) use scope::Scope;
pub(super) use search::Searches;
pub(super) use status::Statuses;

use super::ids::bytes_of;
use crate::access::Caller;
use crate::context::Context;
use crate::services::unary::methods;
use actions::consumer::Consumer;
use audit::Actor;
use contents::respond;
use disclosure::Disclosure;
use ordo_core::access::Role;
use ordo_wire::request::destination_or_default;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::sync::Arc;
use tonic::Request;

/// Implements `AdminService`. An [`Operator`] is made for each call, since the call names it.
pub(super) struct Admin {
    reader: Reader,
    consumer: Consumer,
}

impl Admin {
    pub(super) fn new(context: Arc<Context>) -> Self {
        let reader = Reader { context };
        Self {
            consumer: Consumer::new(reader.clone()),
            reader,
        }
    }

    /// The operator of a call about `interface`, which must be in its scope.
    fn operator<T>(&self, request: &Request<T>, interface: &str) -> Result<Operator, Failure> {
        Caller::of(request).check(interface)?;
        Operator::of(&self.reader, request)
    }
}

ordo_wire::unary_methods!(AdminService, methods, Admin);

impl Admin {
    async fn create_interface(
        &self,
        request: Request<v1::CreateInterfaceRequest>,
    ) -> Answer<v1::CreateInterfaceResponse> {
        let operator = self.operator(&request, &request.get_ref().name)?;
        respond(operator.create(request.into_inner()).await)
    }

    async fn update_interface(
        &self,
        request: Request<v1::UpdateInterfaceRequest>,
    ) -> Answer<v1::UpdateInterfaceResponse> {
        let operator = self.operator(&request, &request.get_ref().name)?;
        respond(operator.update(request.into_inner()).await)
    }

    async fn change_interfaces(
        &self,
        request: Request<v1::ChangeInterfacesRequest>,
    ) -> Answer<v1::ChangeInterfacesResponse> {
        let operator = Operator::of(&self.reader, &request)?;
        respond(operator.change_interfaces(request.into_inner()).await)
    }

    async fn get_interface(
        &self,
        request: Request<v1::GetInterfaceRequest>,
    ) -> Answer<v1::GetInterfaceResponse> {
        Caller::of(&request).check(&request.get_ref().name)?;
        let interface = Some(self.reader.get(&request.get_ref().name, false).await?);
        respond(Ok(v1::GetInterfaceResponse { interface }))
    }

    async fn list_interfaces(
        &self,
        request: Request<v1::ListInterfacesRequest>,
    ) -> Answer<v1::ListInterfacesResponse> {
        let scope = Scope::seen_by(&Caller::of(&request), &request.get_ref().prefix);
        respond(self.reader.list(scope, request.into_inner()).await)
    }

    async fn repair_interface(
        &self,
        request: Request<v1::RepairInterfaceRequest>,
    ) -> Answer<v1::RepairInterfaceResponse> {
        let operator = self.operator(&request, &request.get_ref().name)?;
        respond(operator.repair(&request.into_inner().name).await)
    }

    async fn release_interfaces(
        &self,
        request: Request<v1::ReleaseInterfacesRequest>,
    ) -> Answer<v1::ReleaseInterfacesResponse> {
        let operator = match request.get_ref().name.as_str() {
            "" => Operator::of(&self.reader, &request)?,
            name => self.operator(&request, name)?,
        };
        respond(operator.release(request.into_inner()).await)
    }

    async fn set_first_sequence(
        &self,
        request: Request<v1::SetFirstSequenceRequest>,
    ) -> Answer<v1::SetFirstSequenceResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.set_first_sequence(request.into_inner()).await)
    }

    async fn set_forwarding(
        &self,
        request: Request<v1::SetForwardingRequest>,
    ) -> Answer<v1::SetForwardingResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.set_forwarding(request.into_inner()).await)
    }

    async fn get_ownership(
        &self,
        request: Request<v1::GetOwnershipRequest>,
    ) -> Answer<v1::GetOwnershipResponse> {
        let caller = Caller::of(&request);
        respond(self.reader.ownership(&caller, request.into_inner()).await)
    }

    async fn get_producer_sequence(
        &self,
        request: Request<v1::GetProducerSequenceRequest>,
    ) -> Answer<v1::GetProducerSequenceResponse> {
        Caller::of(&request).check(&request.get_ref().interface)?;
        respond(self.reader.producer_sequence(request.into_inner()).await)
    }

    async fn set_producer_sequence(
        &self,
        request: Request<v1::SetProducerSequenceRequest>,
    ) -> Answer<v1::SetProducerSequenceResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.renumber(request.into_inner()).await)
    }

    async fn get_message(
        &self,
        request: Request<v1::GetMessageRequest>,
    ) -> Answer<v1::GetMessageResponse> {
        let disclosure = Disclosure::on(&self.reader, &request, &request.get_ref().interface)?;
        respond(disclosure.message(request.into_inner()).await)
    }

    async fn find_messages(
        &self,
        request: Request<v1::FindMessagesRequest>,
    ) -> Answer<v1::FindMessagesResponse> {
        let disclosure = Disclosure::on(&self.reader, &request, &request.get_ref().interface)?;
        respond(disclosure.found(request.into_inner()).await)
    }

    async fn account_for_messages(
        &self,
        request: Request<v1::AccountForMessagesRequest>,
    ) -> Answer<v1::AccountForMessagesResponse> {
        Caller::of(&request).check(&request.get_ref().interface)?;
        respond(self.reader.account(request.into_inner()).await)
    }

    async fn list_audit_rows(
        &self,
        request: Request<v1::ListAuditRowsRequest>,
    ) -> Answer<v1::ListAuditRowsResponse> {
        let caller = Caller::of(&request);
        let request = v1::SearchAuditRowsRequest {
            list: Some(request.into_inner()),
            ..Default::default()
        };
        respond(self.reader.audit_rows(&caller, request).await)
    }

    async fn explain_interface(
        &self,
        request: Request<v1::ExplainInterfaceRequest>,
    ) -> Answer<v1::ExplainInterfaceResponse> {
        let disclosure = Disclosure::on(&self.reader, &request, &request.get_ref().interface)?;
        respond(disclosure.explain().await)
    }

    async fn list_dead_letters(
        &self,
        request: Request<v1::ListDeadLettersRequest>,
    ) -> Answer<v1::ListDeadLettersResponse> {
        let disclosure = Disclosure::on(&self.reader, &request, &request.get_ref().interface)?;
        respond(disclosure.dead_letters(request.into_inner()).await)
    }

    async fn get_dead_letter(
        &self,
        request: Request<v1::GetDeadLetterRequest>,
    ) -> Answer<v1::GetDeadLetterResponse> {
        let disclosure = Disclosure::on(&self.reader, &request, &request.get_ref().interface)?;
        respond(disclosure.dead_letter(request.into_inner()).await)
    }

    async fn discard_dead_letter(
        &self,
        request: Request<v1::DiscardDeadLetterRequest>,
    ) -> Answer<v1::DiscardDeadLetterResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.discard(request.into_inner()).await)
    }

    async fn redrive_dead_letter(
        &self,
        request: Request<v1::RedriveDeadLetterRequest>,
    ) -> Answer<v1::RedriveDeadLetterResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.redrive(request.into_inner()).await)
    }

    async fn delete_interface(
        &self,
        request: Request<v1::DeleteInterfaceRequest>,
    ) -> Answer<v1::DeleteInterfaceResponse> {
        let operator = self.operator(&request, &request.get_ref().name)?;
        respond(operator.delete(request.into_inner()).await)
    }

    async fn redrive_dead_letters(
        &self,
        request: Request<v1::RedriveDeadLettersRequest>,
    ) -> Answer<v1::RedriveDeadLettersResponse> {
        let disclosure = Disclosure::on(&self.reader, &request, &request.get_ref().interface)?;
        let operator = Operator::of(&self.reader, &request)?;
        respond(
            operator
                .redrive_all(request.into_inner(), &disclosure)
                .await,
        )
    }

    async fn discard_dead_letters(
        &self,
        request: Request<v1::DiscardDeadLettersRequest>,
    ) -> Answer<v1::DiscardDeadLettersResponse> {
        let disclosure = Disclosure::on(&self.reader, &request, &request.get_ref().interface)?;
        let operator = Operator::of(&self.reader, &request)?;
        respond(
            operator
                .discard_all(request.into_inner(), &disclosure)
                .await,
        )
    }

    async fn list_held(
        &self,
        request: Request<v1::ListHeldRequest>,
    ) -> Answer<v1::ListHeldResponse> {
        let disclosure = Disclosure::across_interfaces(&self.reader, &request)?;
        respond(disclosure.held(request.into_inner()).await)
    }

    async fn resolve_message(
        &self,
        request: Request<v1::ResolveMessageRequest>,
    ) -> Answer<v1::ResolveMessageResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.resolve(request.into_inner()).await)
    }

    async fn resolve_key(
        &self,
        request: Request<v1::ResolveKeyRequest>,
    ) -> Answer<v1::ResolveKeyResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.resolve_held_key(request.into_inner()).await)
    }

    async fn cancel_message(
        &self,
        request: Request<v1::CancelMessageRequest>,
    ) -> Answer<v1::CancelMessageResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.cancel(request.into_inner()).await)
    }

    async fn resend_messages(
        &self,
        request: Request<v1::ResendMessagesRequest>,
    ) -> Answer<v1::ResendMessagesResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.resend(request.into_inner()).await)
    }

    async fn reprocess_messages(
        &self,
        request: Request<v1::ReprocessMessagesRequest>,
    ) -> Answer<v1::ReprocessMessagesResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.reprocess(request.into_inner()).await)
    }

    async fn repair_messages(
        &self,
        request: Request<v1::RepairMessagesRequest>,
    ) -> Answer<v1::RepairMessagesResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.repair_messages(request.into_inner()).await)
    }

    async fn dismiss_rejections(
        &self,
        request: Request<v1::DismissRejectionsRequest>,
    ) -> Answer<v1::DismissRejectionsResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.dismiss(request.into_inner()).await)
    }

    async fn skip_delivery(
        &self,
        request: Request<v1::SkipDeliveryRequest>,
    ) -> Answer<v1::SkipDeliveryResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.skip(request.into_inner()).await)
    }

    async fn resume_delivery(
        &self,
        request: Request<v1::ResumeDeliveryRequest>,
    ) -> Answer<v1::ResumeDeliveryResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.resume(request.into_inner()).await)
    }

    async fn hold_delivery(
        &self,
        request: Request<v1::HoldDeliveryRequest>,
    ) -> Answer<v1::HoldDeliveryResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.hold(request.into_inner()).await)
    }

    async fn end_delivery_hold(
        &self,
        request: Request<v1::EndDeliveryHoldRequest>,
    ) -> Answer<v1::EndDeliveryHoldResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.end_hold(request.into_inner()).await)
    }

    async fn mark_received(
        &self,
        request: Request<v1::MarkReceivedRequest>,
    ) -> Answer<v1::MarkReceivedResponse> {
        let operator = self.operator(&request, &request.get_ref().interface)?;
        respond(operator.mark_received(request.into_inner()).await)
    }

    async fn note_delivery(
        &self,
        request: Request<v1::NoteDeliveryRequest>,
    ) -> Answer<v1::NoteDeliveryResponse> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        let destination = destination_or_default(&request.destination);
        caller.require(Role::Consumer, &request.interface, destination)?;
        respond(self.consumer.note(request).await)
    }

    async fn init_cluster(
        &self,
        request: Request<v1::InitClusterRequest>,
    ) -> Answer<v1::InitClusterResponse> {
        let actor = Actor::if_audited(&request)?;
        let cluster_id = self.reader.context.cluster.init().await?;
        if let Some(actor) = actor {
            let detail = format!("cluster {cluster_id}");
            actor
                .record_if_possible(&self.reader.context, "init", detail)
                .await;
        }
        respond(Ok(v1::InitClusterResponse {
            cluster_id: bytes_of(cluster_id),
        }))
    }

    async fn get_cluster_status(
        &self,
        request: Request<v1::GetClusterStatusRequest>,
    ) -> Answer<v1::GetClusterStatusResponse> {
        let (caller, with_state_hash) = (Caller::of(&request), request.get_ref().with_state_hash);
        respond(self.reader.cluster_status(&caller, with_state_hash).await)
    }

    async fn raise_feature_level(
        &self,
        request: Request<v1::RaiseFeatureLevelRequest>,
    ) -> Answer<v1::RaiseFeatureLevelResponse> {
        let operator = Operator::of(&self.reader, &request)?;
        respond(operator.raise_level().await)
    }

    async fn reclaim_disk(
        &self,
        request: Request<v1::ReclaimDiskRequest>,
    ) -> Answer<v1::ReclaimDiskResponse> {
        let (context, actor) = (&self.reader.context, Actor::if_audited(&request)?);
        let reclaimed = context.resources.disk.reclaim_now().await?;
        // Afterward, since a full disk may take no row.
        if let Some(actor) = actor {
            let detail = format!("disk of node {}", context.config.node_id);
            actor.record_if_possible(context, "reclaim", detail).await;
        }
        respond(Ok(reclaimed))
    }

    async fn add_node(&self, request: Request<v1::AddNodeRequest>) -> Answer<v1::AddNodeResponse> {
        let operator = Operator::of(&self.reader, &request)?;
        respond(operator.add_node(request.into_inner()).await)
    }

    async fn move_node(
        &self,
        request: Request<v1::MoveNodeRequest>,
    ) -> Answer<v1::MoveNodeResponse> {
        let operator = Operator::of(&self.reader, &request)?;
        respond(operator.move_node(request.into_inner()).await)
    }

    async fn rebuild_node(
        &self,
        request: Request<v1::RebuildNodeRequest>,
    ) -> Answer<v1::RebuildNodeResponse> {
        let operator = Operator::of(&self.reader, &request)?;
        respond(operator.rebuild_node(request.into_inner()).await)
    }

    async fn promote_node(
        &self,
        request: Request<v1::PromoteNodeRequest>,
    ) -> Answer<v1::PromoteNodeResponse> {
        let operator = Operator::of(&self.reader, &request)?;
        respond(operator.promote_node(request.into_inner()).await)
    }

    async fn remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Answer<v1::RemoveNodeResponse> {
        let operator = Operator::of(&self.reader, &request)?;
        respond(operator.remove_node(request.into_inner()).await)
    }

    async fn transfer_leadership(
        &self,
        request: Request<v1::TransferLeadershipRequest>,
    ) -> Answer<v1::TransferLeadershipResponse> {
        let operator = Operator::of(&self.reader, &request)?;
        respond(operator.transfer_leadership(request.into_inner()).await)
    }
}
