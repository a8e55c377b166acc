//! The Admin service. Submodules implement the Order, Search, Status and Backup services.
//!
//! A service first checks that the call's interface is in the caller's scope. A query then goes to the [`StateReader`] of
//! `crate::queries`, and a change to [`OperatorActions`], [`ProducerActions`] or [`ConsumerActions`] in `actions`.
//! Message contents are returned only through a [`Disclosure`], which checks and audits the access.

mod actions;
mod backup;
mod contents;
mod disclosure;
mod orders;
mod parameters;
mod search;
mod status;

pub(super) use actions::OperatorActions;
pub(super) use actions::producer::ProducerActions;
pub(super) use backup::BackupHandler;
pub(super) use contents::Answer;
pub(super) use search::SearchHandler;
pub(super) use status::StatusHandler;

use crate::access::Caller;
use crate::calls::audit::Actor;
use crate::calls::ids::bytes_of;
use crate::calls::scope::InterfaceScope;
use crate::context::Context;
use crate::queries::StateReader;
use crate::services::unary::methods;
use actions::consumer::ConsumerActions;
use contents::respond;
use disclosure::Disclosure;
use ordo_core::access::Role;
use ordo_wire::request::destination_or_default;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::sync::Arc;
use tonic::Request;

/// Implements `AdminService`. Each call gets a new [`OperatorActions`], which holds that call's caller and audit
/// details.
pub(super) struct AdminHandler {
    reader: StateReader,
    consumer: ConsumerActions,
}

impl AdminHandler {
    pub(super) fn new(context: Arc<Context>) -> Self {
        let reader = StateReader { context };
        Self {
            consumer: ConsumerActions::new(reader.clone()),
            reader,
        }
    }

    /// Checks that `interface` is in the caller's scope, and returns the [`OperatorActions`] for the call.
    fn operator<T>(
        &self,
        request: &Request<T>,
        interface: &str,
    ) -> Result<OperatorActions, Failure> {
        Caller::of(request).check(interface)?;
        OperatorActions::of(&self.reader, request)
    }
}

ordo_wire::unary_methods!(AdminService, methods, AdminHandler);

/// Generates RPC handlers that each delegate to a method of [`OperatorActions`]. In `Request.field`, the optional field
/// names an interface that must be in the caller's scope.
macro_rules! operator_calls {
    ($($rpc:ident($request:ident $(.$interface:ident)?) -> $response:ident = $method:ident;)*) => {$(
        async fn $rpc(&self, request: Request<v1::$request>) -> Answer<v1::$response> {
            $(Caller::of(&request).check(&request.get_ref().$interface)?;)?
            let operator = OperatorActions::of(&self.reader, &request)?;
            respond(operator.$method(request.into_inner()).await)
        }
    )*};
}

impl AdminHandler {
    operator_calls! {
        create_interface(CreateInterfaceRequest.name) -> CreateInterfaceResponse = create;
        update_interface(UpdateInterfaceRequest.name) -> UpdateInterfaceResponse = update;
        change_interfaces(ChangeInterfacesRequest) -> ChangeInterfacesResponse = change_interfaces;
        set_first_sequence(SetFirstSequenceRequest.interface) -> SetFirstSequenceResponse = set_first_sequence;
        set_forwarding(SetForwardingRequest.interface) -> SetForwardingResponse = set_forwarding;
        set_producer_sequence(SetProducerSequenceRequest.interface) -> SetProducerSequenceResponse = renumber;
        discard_dead_letter(DiscardDeadLetterRequest.interface) -> DiscardDeadLetterResponse = discard;
        redrive_dead_letter(RedriveDeadLetterRequest.interface) -> RedriveDeadLetterResponse = redrive;
        delete_interface(DeleteInterfaceRequest.name) -> DeleteInterfaceResponse = delete;
        resolve_message(ResolveMessageRequest.interface) -> ResolveMessageResponse = resolve;
        resolve_key(ResolveKeyRequest.interface) -> ResolveKeyResponse = resolve_held_key;
        cancel_message(CancelMessageRequest.interface) -> CancelMessageResponse = cancel;
        resend_messages(ResendMessagesRequest.interface) -> ResendMessagesResponse = resend;
        reprocess_messages(ReprocessMessagesRequest.interface) -> ReprocessMessagesResponse = reprocess;
        repair_messages(RepairMessagesRequest.interface) -> RepairMessagesResponse = repair_messages;
        end_repair(EndRepairRequest.interface) -> EndRepairResponse = end_repair;
        dismiss_rejections(DismissRejectionsRequest.interface) -> DismissRejectionsResponse = dismiss;
        skip_delivery(SkipDeliveryRequest.interface) -> SkipDeliveryResponse = skip;
        resume_delivery(ResumeDeliveryRequest.interface) -> ResumeDeliveryResponse = resume;
        hold_delivery(HoldDeliveryRequest.interface) -> HoldDeliveryResponse = hold;
        end_delivery_hold(EndDeliveryHoldRequest.interface) -> EndDeliveryHoldResponse = end_hold;
        mark_received(MarkReceivedRequest.interface) -> MarkReceivedResponse = mark_received;
        add_node(AddNodeRequest) -> AddNodeResponse = add_node;
        move_node(MoveNodeRequest) -> MoveNodeResponse = move_node;
        rebuild_node(RebuildNodeRequest) -> RebuildNodeResponse = rebuild_node;
        promote_node(PromoteNodeRequest) -> PromoteNodeResponse = promote_node;
        remove_node(RemoveNodeRequest) -> RemoveNodeResponse = remove_node;
        transfer_leadership(TransferLeadershipRequest) -> TransferLeadershipResponse = transfer_leadership;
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
        let scope = InterfaceScope::seen_by(&Caller::of(&request), &request.get_ref().prefix);
        respond(self.reader.list(scope, request.into_inner()).await)
    }

    async fn repair_interface(
        &self,
        request: Request<v1::RepairInterfaceRequest>,
    ) -> Answer<v1::RepairInterfaceResponse> {
        let operator = self.operator(&request, &request.get_ref().name)?;
        respond(operator.lift_quarantine(&request.into_inner().name).await)
    }

    async fn release_interfaces(
        &self,
        request: Request<v1::ReleaseInterfacesRequest>,
    ) -> Answer<v1::ReleaseInterfacesResponse> {
        let operator = match request.get_ref().name.as_str() {
            "" => OperatorActions::of(&self.reader, &request)?,
            name => self.operator(&request, name)?,
        };
        respond(operator.release(request.into_inner()).await)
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

    async fn get_message(
        &self,
        request: Request<v1::GetMessageRequest>,
    ) -> Answer<v1::GetMessageResponse> {
        let disclosure =
            Disclosure::for_interface(&self.reader, &request, &request.get_ref().interface)?;
        respond(disclosure.message(request.into_inner()).await)
    }

    async fn find_messages(
        &self,
        request: Request<v1::FindMessagesRequest>,
    ) -> Answer<v1::FindMessagesResponse> {
        let disclosure =
            Disclosure::for_interface(&self.reader, &request, &request.get_ref().interface)?;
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
        let disclosure =
            Disclosure::for_interface(&self.reader, &request, &request.get_ref().interface)?;
        respond(disclosure.explain().await)
    }

    async fn list_dead_letters(
        &self,
        request: Request<v1::ListDeadLettersRequest>,
    ) -> Answer<v1::ListDeadLettersResponse> {
        let disclosure =
            Disclosure::for_interface(&self.reader, &request, &request.get_ref().interface)?;
        respond(disclosure.dead_letters(request.into_inner()).await)
    }

    async fn get_dead_letter(
        &self,
        request: Request<v1::GetDeadLetterRequest>,
    ) -> Answer<v1::GetDeadLetterResponse> {
        let disclosure =
            Disclosure::for_interface(&self.reader, &request, &request.get_ref().interface)?;
        respond(disclosure.dead_letter(request.into_inner()).await)
    }

    async fn redrive_dead_letters(
        &self,
        request: Request<v1::RedriveDeadLettersRequest>,
    ) -> Answer<v1::RedriveDeadLettersResponse> {
        let disclosure =
            Disclosure::for_interface(&self.reader, &request, &request.get_ref().interface)?;
        let operator = OperatorActions::of(&self.reader, &request)?;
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
        let disclosure =
            Disclosure::for_interface(&self.reader, &request, &request.get_ref().interface)?;
        let operator = OperatorActions::of(&self.reader, &request)?;
        respond(
            operator
                .discard_all(request.into_inner(), &disclosure)
                .await,
        )
    }

    async fn list_repairs(
        &self,
        request: Request<v1::ListRepairsRequest>,
    ) -> Answer<v1::ListRepairsResponse> {
        let scope = InterfaceScope::seen_by(&Caller::of(&request), &request.get_ref().prefix);
        respond(self.reader.repairs(scope, request.into_inner()).await)
    }

    async fn list_held(
        &self,
        request: Request<v1::ListHeldRequest>,
    ) -> Answer<v1::ListHeldResponse> {
        let disclosure = Disclosure::across_interfaces(&self.reader, &request)?;
        respond(disclosure.held(request.into_inner()).await)
    }

    async fn note_delivery(
        &self,
        request: Request<v1::NoteDeliveryRequest>,
    ) -> Answer<v1::NoteDeliveryResponse> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let destination = destination_or_default(&request.destination);
        caller.require(Role::Consumer, &request.interface, destination)?;
        respond(self.consumer.note(request).await)
    }

    async fn find_awaited_replies(
        &self,
        request: Request<v1::FindAwaitedRepliesRequest>,
    ) -> Answer<v1::FindAwaitedRepliesResponse> {
        let caller = Caller::of(&request);
        respond(
            self.reader
                .awaited_replies(&caller, request.into_inner())
                .await,
        )
    }

    async fn track_replies(
        &self,
        request: Request<v1::TrackRepliesRequest>,
    ) -> Answer<v1::TrackRepliesResponse> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        caller.require(
            Role::Consumer,
            &request.interface,
            destination_or_default(&request.destination),
        )?;
        respond(self.consumer.track(request).await)
    }

    async fn note_oversized(
        &self,
        request: Request<v1::NoteOversizedRequest>,
    ) -> Answer<v1::NoteOversizedResponse> {
        Caller::of(&request).check(&request.get_ref().interface)?;
        let producer = ProducerActions::new(Arc::clone(&self.reader.context));
        respond(producer.note_oversized(request.into_inner()).await)
    }

    async fn report_gateway(
        &self,
        request: Request<v1::ReportGatewayRequest>,
    ) -> Answer<v1::ReportGatewayResponse> {
        let caller = Caller::of(&request);
        self.reader.confirm_leadership().await?;
        let context = &self.reader.context;
        let gateways = &context.peers.checks.gateways;
        let term = context.cluster.leading_term();
        if let Some(former) = &caller.first_identity {
            gateways.transfer_warnings(term, former, caller.identity());
        }
        respond(gateways.merge_report(
            term,
            caller.identity(),
            caller.address(),
            request.into_inner(),
        ))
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
        let caller = Caller::of(&request);
        let with_state_hash = request.get_ref().with_state_hash;
        respond(self.reader.cluster_status(&caller, with_state_hash).await)
    }

    async fn raise_feature_level(
        &self,
        request: Request<v1::RaiseFeatureLevelRequest>,
    ) -> Answer<v1::RaiseFeatureLevelResponse> {
        let operator = OperatorActions::of(&self.reader, &request)?;
        respond(operator.raise_level().await)
    }

    async fn reclaim_disk(
        &self,
        request: Request<v1::ReclaimDiskRequest>,
    ) -> Answer<v1::ReclaimDiskResponse> {
        let context = &self.reader.context;
        let actor = Actor::if_audited(&request)?;
        let reclaimed = context.resources.disk.reclaim_now().await?;
        // Write the audit row after reclaiming, because a full disk may have no space for the row.
        if let Some(actor) = actor {
            let detail = format!("disk of node {}", context.config.node_id);
            actor.record_if_possible(context, "reclaim", detail).await;
        }
        respond(Ok(reclaimed))
    }
}
