//! A fake gRPC node for client tests. The test itself reads the requests and writes the responses of each stream.

use ordo_client::Cluster;
use ordo_wire::incarnation;
use ordo_wire::status::Failure;
use ordo_wire::v1::access_service_server::{AccessService, AccessServiceServer};
use ordo_wire::v1::admin_service_server::{AdminService, AdminServiceServer};
use ordo_wire::v1::delivery_service_server::{DeliveryService, DeliveryServiceServer};
use ordo_wire::v1::ingest_service_server::{IngestService, IngestServiceServer};
use ordo_wire::v1::watch_service_server::{WatchService, WatchServiceServer};
use ordo_wire::v1::work_service_server::{WorkService, WorkServiceServer};
use ordo_wire::v1::*;
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::service::InterceptorLayer;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};

/// Awaits a future, and panics if that takes more than 20 s.
pub async fn within<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), what)
        .await
        .expect("it comes in time")
}

/// The server side of one bidirectional stream, driven by the test. `Q` is the request type and `R` the response type.
pub struct ScriptedStream<Q, R> {
    requests: Streaming<Q>,
    responses: mpsc::UnboundedSender<Result<R, Status>>,
}

impl<Q, R> ScriptedStream<Q, R> {
    /// Returns the client's next frame.
    pub async fn next(&mut self) -> Q {
        within(self.requests.message())
            .await
            .unwrap()
            .expect("the client goes on")
    }

    /// Returns the client's next frame, or `None` once the client has closed or broken the stream.
    pub async fn next_or_end(&mut self) -> Option<Q> {
        within(self.requests.message()).await.unwrap_or(None)
    }

    pub fn send(&self, response: R) {
        // The send fails if the client has disconnected, which is harmless.
        let _ = self.responses.send(Ok(response));
    }

    /// Ends the stream with an error status, as a leader does when it cannot continue.
    pub fn fail(self, failure: Failure) {
        self.responses.send(Err(failure.to_status())).unwrap();
    }
}

pub type Ingest = ScriptedStream<IngestRequest, IngestResponse>;
pub type Work = ScriptedStream<WorkRequest, WorkResponse>;
pub type Deliver = ScriptedStream<DeliverRequest, DeliverResponse>;

/// The server side of one watch stream, driven by the test.
pub struct ScriptedWatch {
    pub request: WatchRequest,
    responses: mpsc::UnboundedSender<Result<WatchResponse, Status>>,
}

impl ScriptedWatch {
    pub fn send(&self, response: WatchResponse) {
        self.responses.send(Ok(response)).unwrap();
    }

    pub fn fail(self, failure: Failure) {
        self.responses.send(Err(failure.to_status())).unwrap();
    }
}

/// Settings that determine how the fake node responds to calls and new streams, and a record of the requests so far.
#[derive(Default)]
pub struct NodeScript {
    /// If set, every call and every new stream fails with this error.
    pub refuses: Option<Failure>,
    /// Errors for the next calls of the admin service. Each is used once, starting from the end.
    pub fails_once: Vec<Failure>,
    pub dedup_messages: u32,
    /// Number of calls and streams so far.
    pub calls: usize,
    /// The `authorization` metadata of every request so far, including requests for unimplemented calls. An empty
    /// string stands for a request without the metadata.
    pub authorizations: Vec<String>,
    /// Maps an `authorization` value to the error with which every request that carries the value fails.
    pub refuses_tokens: BTreeMap<String, Failure>,
    /// Maps an `authorization` value to the response of `GetCaller`. Any other caller has no identity.
    pub callers: BTreeMap<String, GetCallerResponse>,
    /// Sorted names that `ListTokens` and `ListGrants` return, two per page.
    pub identities: Vec<String>,
    pub audit_page: ListAuditRowsResponse,
    /// The `ordo-incarnation` metadata to attach to responses. `None` omits the metadata, as a node of version 0.1
    /// does. The fake never refuses a request because of a mismatch.
    pub incarnation: Option<u32>,
    /// The `ordo-incarnation` metadata of the last request, or 1 if that request had none.
    pub required_incarnation: u32,
}

#[derive(Clone)]
struct Services {
    script: Arc<Mutex<NodeScript>>,
    ingest: mpsc::UnboundedSender<Ingest>,
    work: mpsc::UnboundedSender<Work>,
    deliver: mpsc::UnboundedSender<Deliver>,
    watch: mpsc::UnboundedSender<ScriptedWatch>,
}

/// A fake node that listens on loopback. Dropping it stops the server and closes all connections.
pub struct ScriptedNode {
    pub address: String,
    script: Arc<Mutex<NodeScript>>,
    ingest: mpsc::UnboundedReceiver<Ingest>,
    work: mpsc::UnboundedReceiver<Work>,
    deliver: mpsc::UnboundedReceiver<Deliver>,
    watch: mpsc::UnboundedReceiver<ScriptedWatch>,
    stop: Arc<Notify>,
}

impl ScriptedNode {
    pub async fn start() -> Self {
        let script = NodeScript {
            dedup_messages: 1000,
            ..NodeScript::default()
        };
        let script = Arc::new(Mutex::new(script));
        let (ingest_in, ingest) = mpsc::unbounded_channel();
        let (work_in, work) = mpsc::unbounded_channel();
        let (deliver_in, deliver) = mpsc::unbounded_channel();
        let (watch_in, watch) = mpsc::unbounded_channel();
        let services = Services {
            script: Arc::clone(&script),
            ingest: ingest_in,
            work: work_in,
            deliver: deliver_in,
            watch: watch_in,
        };
        let incoming = TcpIncoming::bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let address = incoming.local_addr().unwrap().to_string();
        let stop = Arc::new(Notify::new());
        let stopping = Arc::clone(&stop);
        tokio::spawn(async move {
            let guard = services.clone();
            let serving = tonic::transport::Server::builder()
                .layer(InterceptorLayer::new(move |request| {
                    guard.authenticate(request)
                }))
                .add_service(AccessServiceServer::new(services.clone()))
                .add_service(WatchServiceServer::new(services.clone()))
                .add_service(IngestServiceServer::new(services.clone()))
                .add_service(WorkServiceServer::new(services.clone()))
                .add_service(DeliveryServiceServer::new(services.clone()))
                .add_service(AdminServiceServer::new(services))
                .serve_with_incoming(incoming);
            tokio::select! {
                result = serving => result.unwrap(),
                () = stopping.notified() => {}
            }
        });
        Self {
            address,
            script,
            ingest,
            work,
            deliver,
            watch,
            stop,
        }
    }

    /// Creates a client with this node as the only address.
    pub fn cluster(&self) -> Cluster {
        Cluster::connect([self.address.clone()]).unwrap()
    }

    pub fn script<T>(&self, change: impl FnOnce(&mut NodeScript) -> T) -> T {
        change(&mut self.script.lock().unwrap())
    }

    pub async fn ingest(&mut self) -> Ingest {
        within(self.ingest.recv()).await.unwrap()
    }

    pub async fn work(&mut self) -> Work {
        within(self.work.recv()).await.unwrap()
    }

    pub async fn deliver(&mut self) -> Deliver {
        within(self.deliver.recv()).await.unwrap()
    }

    pub async fn watch(&mut self) -> ScriptedWatch {
        within(self.watch.recv()).await.unwrap()
    }
}

impl Drop for ScriptedNode {
    fn drop(&mut self) {
        self.stop.notify_one();
    }
}

impl Services {
    fn authenticate(&self, request: Request<()>) -> Result<Request<()>, Status> {
        let value = request.metadata().get(ordo_wire::token::METADATA);
        let value = value.map_or("", |value| value.to_str().unwrap());
        let mut script = self.script.lock().unwrap();
        script.authorizations.push(value.to_owned());
        script.required_incarnation = incarnation::of_headers(request.metadata().as_ref()).unwrap();
        match script.refuses_tokens.get(value) {
            Some(failure) => Err(failure.to_status()),
            None => Ok(request),
        }
    }

    /// Returns the page of identities that follows `after`, and whether more pages exist.
    fn identities(&self, after: &str) -> (Vec<String>, bool) {
        let script = self.script.lock().unwrap();
        let mut rest = script
            .identities
            .iter()
            .filter(|name| name.as_str() > after);
        (
            rest.by_ref().take(2).cloned().collect(),
            rest.next().is_some(),
        )
    }

    fn respond<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        if let Some(incarnation) = self.script.lock().unwrap().incarnation {
            let metadata = response.metadata_mut();
            metadata.insert(incarnation::METADATA, incarnation.into());
        }
        response
    }

    fn admit(&self) -> Result<(), Status> {
        let mut script = self.script.lock().unwrap();
        script.calls += 1;
        match &script.refuses {
            Some(failure) => Err(failure.to_status()),
            None => Ok(()),
        }
    }

    fn admit_call(&self) -> Result<u32, Status> {
        self.admit()?;
        let mut script = self.script.lock().unwrap();
        match script.fails_once.pop() {
            Some(failure) => Err(failure.to_status()),
            None => Ok(script.dedup_messages),
        }
    }

    fn open<Q, R>(
        &self,
        to: &mpsc::UnboundedSender<ScriptedStream<Q, R>>,
        request: Request<Streaming<Q>>,
    ) -> Result<Response<UnboundedReceiverStream<Result<R, Status>>>, Status> {
        self.admit()?;
        let (responses, stream) = mpsc::unbounded_channel();
        let _ = to.send(ScriptedStream {
            requests: request.into_inner(),
            responses,
        });
        Ok(self.respond(UnboundedReceiverStream::new(stream)))
    }

    fn interface(&self, name: &str) -> Result<Interface, Status> {
        let dedup_messages = self.admit_call()?;
        let config = InterfaceConfig {
            dedup_messages,
            ..InterfaceConfig::default()
        };
        Ok(Interface {
            name: name.to_owned(),
            config: Some(config),
            ..Interface::default()
        })
    }
}

#[tonic::async_trait]
impl IngestService for Services {
    type IngestStream = UnboundedReceiverStream<Result<IngestResponse, Status>>;

    async fn ingest(
        &self,
        request: Request<Streaming<IngestRequest>>,
    ) -> Result<Response<Self::IngestStream>, Status> {
        self.open(&self.ingest, request)
    }
}

#[tonic::async_trait]
impl WorkService for Services {
    type WorkStream = UnboundedReceiverStream<Result<WorkResponse, Status>>;

    async fn work(
        &self,
        request: Request<Streaming<WorkRequest>>,
    ) -> Result<Response<Self::WorkStream>, Status> {
        self.open(&self.work, request)
    }
}

#[tonic::async_trait]
impl DeliveryService for Services {
    type DeliverStream = UnboundedReceiverStream<Result<DeliverResponse, Status>>;

    async fn deliver(
        &self,
        request: Request<Streaming<DeliverRequest>>,
    ) -> Result<Response<Self::DeliverStream>, Status> {
        self.open(&self.deliver, request)
    }
}

#[tonic::async_trait]
impl WatchService for Services {
    type WatchStream = UnboundedReceiverStream<Result<WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.admit()?;
        let (responses, stream) = mpsc::unbounded_channel();
        let request = request.into_inner();
        let _ = self.watch.send(ScriptedWatch { request, responses });
        Ok(self.respond(UnboundedReceiverStream::new(stream)))
    }
}

/// Implements `AccessService` with `get_caller`, `list_tokens` and `list_grants`, and returns `UNIMPLEMENTED` for the
/// calls that are passed to the macro.
macro_rules! unused_access {
    ($($name:ident $request:ty => $response:ty;)*) => {
        #[tonic::async_trait]
        impl AccessService for Services {
            async fn get_caller(
                &self,
                request: Request<GetCallerRequest>,
            ) -> Result<Response<GetCallerResponse>, Status> {
                self.admit()?;
                let value = request.metadata().get(ordo_wire::token::METADATA);
                let value = value.map_or("", |value| value.to_str().unwrap());
                let caller = self.script.lock().unwrap().callers.get(value).cloned();
                Ok(Response::new(caller.unwrap_or_default()))
            }

            async fn list_tokens(
                &self,
                request: Request<ListTokensRequest>,
            ) -> Result<Response<ListTokensResponse>, Status> {
                let (names, more) = self.identities(&request.get_ref().after_name);
                let token = |name| Token { name, ..Token::default() };
                let tokens = names.into_iter().map(token).collect();
                Ok(Response::new(ListTokensResponse { tokens, more }))
            }

            async fn list_grants(
                &self,
                request: Request<ListGrantsRequest>,
            ) -> Result<Response<ListGrantsResponse>, Status> {
                let (names, more) = self.identities(&request.get_ref().after_identity);
                let grant = |identity| RoleGrant { identity, ..RoleGrant::default() };
                let grants = names.into_iter().map(grant).collect();
                Ok(Response::new(ListGrantsResponse { grants, more }))
            }

            $(async fn $name(&self, _: Request<$request>) -> Result<Response<$response>, Status> {
                Err(Status::unimplemented("not played"))
            })*
        }
    };
}

unused_access! {
    create_token CreateTokenRequest => CreateTokenResponse;
    revoke_token RevokeTokenRequest => RevokeTokenResponse;
    grant_role GrantRoleRequest => GrantRoleResponse;
    revoke_role RevokeRoleRequest => RevokeRoleResponse;
    check_access CheckAccessRequest => CheckAccessResponse;
    set_certificate_denied SetCertificateDeniedRequest => SetCertificateDeniedResponse;
    list_denied_certificates ListDeniedCertificatesRequest => ListDeniedCertificatesResponse;
    set_audit_retention SetAuditRetentionRequest => SetAuditRetentionResponse;
}

/// Implements `AdminService` with the four calls that the tests use, and returns `UNIMPLEMENTED` for the calls that
/// are passed to the macro.
macro_rules! unused {
    ($($name:ident $request:ty => $response:ty;)*) => {
        #[tonic::async_trait]
        impl AdminService for Services {
            async fn create_interface(
                &self,
                request: Request<CreateInterfaceRequest>,
            ) -> Result<Response<CreateInterfaceResponse>, Status> {
                let interface = Some(self.interface(&request.into_inner().name)?);
                Ok(self.respond(CreateInterfaceResponse { interface }))
            }

            async fn get_interface(
                &self,
                request: Request<GetInterfaceRequest>,
            ) -> Result<Response<GetInterfaceResponse>, Status> {
                let interface = Some(self.interface(&request.into_inner().name)?);
                Ok(self.respond(GetInterfaceResponse { interface }))
            }

            async fn list_audit_rows(
                &self,
                _: Request<ListAuditRowsRequest>,
            ) -> Result<Response<ListAuditRowsResponse>, Status> {
                Ok(Response::new(self.script.lock().unwrap().audit_page.clone()))
            }

            async fn promote_node(
                &self,
                request: Request<PromoteNodeRequest>,
            ) -> Result<Response<PromoteNodeResponse>, Status> {
                // A node that is not asked to compare promotes where it would refuse.
                if request.get_ref().require_comparison {
                    self.admit_call()?;
                }
                Ok(self.respond(PromoteNodeResponse {}))
            }

            $(async fn $name(&self, _: Request<$request>) -> Result<Response<$response>, Status> {
                Err(Status::unimplemented("not played"))
            })*
        }
    };
}

unused! {
    update_interface UpdateInterfaceRequest => UpdateInterfaceResponse;
    change_interfaces ChangeInterfacesRequest => ChangeInterfacesResponse;
    list_interfaces ListInterfacesRequest => ListInterfacesResponse;
    get_message GetMessageRequest => GetMessageResponse;
    explain_interface ExplainInterfaceRequest => ExplainInterfaceResponse;
    list_dead_letters ListDeadLettersRequest => ListDeadLettersResponse;
    get_dead_letter GetDeadLetterRequest => GetDeadLetterResponse;
    discard_dead_letter DiscardDeadLetterRequest => DiscardDeadLetterResponse;
    redrive_dead_letter RedriveDeadLetterRequest => RedriveDeadLetterResponse;
    init_cluster InitClusterRequest => InitClusterResponse;
    get_cluster_status GetClusterStatusRequest => GetClusterStatusResponse;
    add_node AddNodeRequest => AddNodeResponse;
    release_interfaces ReleaseInterfacesRequest => ReleaseInterfacesResponse;
    mark_received MarkReceivedRequest => MarkReceivedResponse;
    hold_delivery HoldDeliveryRequest => HoldDeliveryResponse;
    end_delivery_hold EndDeliveryHoldRequest => EndDeliveryHoldResponse;
    reprocess_messages ReprocessMessagesRequest => ReprocessMessagesResponse;
    list_repairs ListRepairsRequest => ListRepairsResponse;
    end_repair EndRepairRequest => EndRepairResponse;
    repair_messages RepairMessagesRequest => RepairMessagesResponse;
    dismiss_rejections DismissRejectionsRequest => DismissRejectionsResponse;
    set_first_sequence SetFirstSequenceRequest => SetFirstSequenceResponse;
    set_forwarding SetForwardingRequest => SetForwardingResponse;
    get_ownership GetOwnershipRequest => GetOwnershipResponse;
    repair_interface RepairInterfaceRequest => RepairInterfaceResponse;
    move_node MoveNodeRequest => MoveNodeResponse;
    rebuild_node RebuildNodeRequest => RebuildNodeResponse;
    raise_feature_level RaiseFeatureLevelRequest => RaiseFeatureLevelResponse;
    reclaim_disk ReclaimDiskRequest => ReclaimDiskResponse;
    remove_node RemoveNodeRequest => RemoveNodeResponse;
    transfer_leadership TransferLeadershipRequest => TransferLeadershipResponse;
    skip_delivery SkipDeliveryRequest => SkipDeliveryResponse;
    resume_delivery ResumeDeliveryRequest => ResumeDeliveryResponse;
    note_delivery NoteDeliveryRequest => NoteDeliveryResponse;
    find_awaited_replies FindAwaitedRepliesRequest => FindAwaitedRepliesResponse;
    track_replies TrackRepliesRequest => TrackRepliesResponse;
    note_oversized NoteOversizedRequest => NoteOversizedResponse;
    report_gateway ReportGatewayRequest => ReportGatewayResponse;
    get_producer_sequence GetProducerSequenceRequest => GetProducerSequenceResponse;
    set_producer_sequence SetProducerSequenceRequest => SetProducerSequenceResponse;
    delete_interface DeleteInterfaceRequest => DeleteInterfaceResponse;
    redrive_dead_letters RedriveDeadLettersRequest => RedriveDeadLettersResponse;
    discard_dead_letters DiscardDeadLettersRequest => DiscardDeadLettersResponse;
    list_held ListHeldRequest => ListHeldResponse;
    resolve_message ResolveMessageRequest => ResolveMessageResponse;
    resolve_key ResolveKeyRequest => ResolveKeyResponse;
    cancel_message CancelMessageRequest => CancelMessageResponse;
    resend_messages ResendMessagesRequest => ResendMessagesResponse;
    find_messages FindMessagesRequest => FindMessagesResponse;
    account_for_messages AccountForMessagesRequest => AccountForMessagesResponse;
}
