//! Every RPC in the descriptors, with every role.

use super::secure::{SecureNode, User, failure, grant};
use super::*;
use crate::access::permissions::TABLE;
use bytes::Bytes;
use ordo_wire::request::no_such_prefix;
use ordo_wire::unary::BytesCodec;
use prost::Message as _;
use prost_types::{DescriptorProto, FileDescriptorSet};
use std::collections::{BTreeMap, BTreeSet};
use tonic::{Request, Status};
use v1::Role::{Admin, Consumer, Operator, Producer, Reader, Viewer, Worker};

const ROLES: [v1::Role; 7] = [Producer, Worker, Consumer, Viewer, Reader, Operator, Admin];

/// The roles, other than admin, that may make each call with an empty request. Not derived from the node's table.
const EXPECTED: &[(&[v1::Role], &str)] = &[
    (
        &[Producer],
        "Ingest AwaitStage BeginOrder AddItems FinishOrder AbandonOrder GetOwnership NoteOversized",
    ),
    (&[Worker], "Work"),
    (&[Producer, Worker, Consumer], "ReportGateway"),
    (&ROLES, "GetCaller"),
    (
        &[Consumer],
        "Deliver NoteDelivery FindAwaitedReplies TrackReplies",
    ),
    (&[Consumer, Operator], "ResumeDelivery"),
    (&[Producer, Operator], "SetProducerSequence"),
    (&[Producer, Reader], "ListItems"),
    (&[Reader], "ReadMessage"),
    (
        &[Viewer, Reader, Operator],
        "SummarizeDeadLetters SearchDeadLetters SearchMessages BrowseMessages CountMessages AccountForInterfaces SearchAuditRows",
    ),
    (
        &[Producer, Viewer, Reader, Operator],
        "Watch ListOrders GetProducerSequence",
    ),
    (
        &[Viewer, Reader, Operator],
        "ListProblems QueryInterfaces ListClients GetPipeline GetActivity",
    ),
    (&ROLES, "GetInterface ListInterfaces GetClusterStatus"),
    (
        &[Viewer, Reader, Operator],
        "GetMessage FindMessages AccountForMessages ExplainInterface ListDeadLetters GetDeadLetter ListHeld ListRepairs \
         ListAuditRows",
    ),
    (
        &[Operator],
        "CreateInterface UpdateInterface RepairInterface DiscardDeadLetter DiscardDeadLetters RedriveDeadLetter \
         RedriveDeadLetters ResolveMessage ResolveKey CancelMessage ResendMessages SkipDelivery TransferLeadership \
         ReclaimDisk ReleaseInterfaces MarkReceived ChangeInterfaces HoldDelivery EndDeliveryHold SetFirstSequence \
         SetForwarding ReprocessMessages RepairMessages EndRepair DismissRejections",
    ),
    (
        &[],
        "DeleteInterface InitCluster AddNode PromoteNode RemoveNode MoveNode RaiseFeatureLevel CreateToken ListTokens \
         RebuildNode \
         RevokeToken GrantRole RevokeRole ListGrants CheckAccess SetCertificateDenied ListDeniedCertificates \
         SetAuditRetention ReadBackup",
    ),
];

struct Method {
    name: String,
    path: String,
    request: DescriptorProto,
    has_request_stream: bool,
    has_response_stream: bool,
}

fn methods() -> Vec<Method> {
    let mut files = FileDescriptorSet::decode(ordo_wire::FILE_DESCRIPTOR_SET)
        .unwrap()
        .file;
    files.retain(|file| file.package() == "ordo.v1");
    let messages = files.iter().flat_map(|file| &file.message_type);
    let messages: BTreeMap<_, _> = messages
        .map(|it| (format!(".ordo.v1.{}", it.name()), it))
        .collect();
    let mut methods = Vec::new();
    for service in files.iter().flat_map(|file| &file.service) {
        methods.extend(service.method.iter().map(|method| Method {
            name: method.name().to_owned(),
            path: format!("/ordo.v1.{}/{}", service.name(), method.name()),
            request: messages[method.input_type()].clone(),
            has_request_stream: method.client_streaming(),
            has_response_stream: method.server_streaming(),
        }));
    }
    methods
}

impl Method {
    /// Makes the call with one encoded request. A stream that is opened counts as an empty response.
    async fn call(&self, user: &User, request: Bytes) -> Result<Bytes, Failure> {
        let mut client = tonic::client::Grpc::new(user.channel.clone());
        client.ready().await.unwrap();
        let request = Request::new(tokio_stream::once(request));
        let call = async {
            let response = client
                .streaming(request, self.path.parse().unwrap(), BytesCodec)
                .await?;
            if self.has_response_stream {
                Ok(Bytes::new())
            } else {
                Ok(response.into_inner().message().await?.unwrap())
            }
        };
        let result = call.await;
        result.map_err(|status: Status| Failure::from_status(&status))
    }

    /// A request that names an interface, if it has a field for that.
    fn request_for(&self, interface: &str) -> Bytes {
        let names_it = |name: &str| matches!(name, "interface" | "name" | "prefix");
        let mut request = Vec::new();
        if let Some(field) = self.request.field.iter().find(|it| names_it(it.name())) {
            prost::encoding::string::encode(
                field.number() as u32,
                &interface.to_owned(),
                &mut request,
            );
        }
        if self.name == "CountMessages" {
            prost::encoding::uint64::encode_packed(3, &[0, u64::MAX], &mut request);
        }
        request.into()
    }
}

fn expected() -> BTreeMap<&'static str, &'static [v1::Role]> {
    let rows = EXPECTED.iter();
    rows.flat_map(|(roles, names)| names.split(' ').map(move |name| (name, *roles)))
        .collect()
}

#[test]
fn every_rpc_has_one_row_and_every_row_an_rpc() {
    let methods = methods();
    let mut paths: Vec<_> = methods.iter().map(|it| it.path.as_str()).collect();
    let rows = TABLE.iter().map(|(path, _)| *path);
    let mut rows: Vec<_> = rows.filter(|path| !path.starts_with("/grpc.")).collect();
    paths.sort_unstable();
    rows.sort_unstable();
    assert_eq!(rows, paths);
    let names: BTreeSet<_> = methods.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(expected().into_keys().collect::<BTreeSet<_>>(), names);
}

#[tokio::test]
async fn every_rpc_admits_exactly_its_roles() {
    let secure = SecureNode::start().await;
    let methods = methods();
    let expected = expected();
    for role in ROLES.map(Some).into_iter().chain([None]) {
        let grants: Vec<_> = role.map(|role| grant(role, "")).into_iter().collect();
        let name = role.map_or("nobody", |role| role.as_str_name());
        let user = secure.user(name, &grants).await;
        for method in &methods {
            let roles = expected[method.name.as_str()];
            let is_allowed = method.name == "GetCaller"
                || role.is_some_and(|role| role == Admin || roles.contains(&role));
            let result = method.call(&user, Bytes::new()).await;
            let reason = result.as_ref().err().map(|failure| failure.reason);
            let call = format!("{} as {name}: {result:?}", method.name);
            assert_eq!(
                reason != Some(Reason::PermissionDenied),
                is_allowed,
                "{call}"
            );
            // Neither a service that is not registered, nor a caller that is not recognized.
            assert!(
                !matches!(reason, Some(Reason::Unspecified | Reason::Unauthenticated)),
                "{call}"
            );
        }
    }
    secure.stop().await;
}

#[tokio::test]
async fn no_rpc_is_served_without_credentials() {
    let secure = SecureNode::start().await;
    let anonymous = secure.with_secret(None);
    for (number, method) in methods().iter().enumerate() {
        let failure = method.call(&anonymous, Bytes::new()).await.unwrap_err();
        let is_limited = number >= 30 && failure.reason == Reason::RateLimited;
        assert!(
            is_limited || failure.reason == Reason::Unauthenticated,
            "{}: {failure:?}",
            method.name
        );
    }
    secure.stop().await;
}

#[tokio::test]
async fn no_role_reaches_or_learns_of_an_interface_outside_its_scope() {
    let secure = SecureNode::start().await;
    super::disclosure::with_messages(&secure, "lab/a").await;
    let bridge = secure.user("bridge", &[grant(Producer, "pharmacy/")]).await;
    for name in ["lab/a", "lab/missing"] {
        let request = super::migration::ownership_of(&[("pharmacy/a", &[]), (name, &[])]);
        let denied = failure(bridge.admin().get_ownership(request).await);
        assert_eq!(denied.reason, Reason::PermissionDenied);
    }
    let mut methods = methods();
    // These name interfaces in their frames, which the tests of the streams cover.
    methods.retain(|method| !method.has_request_stream);
    for role in ROLES {
        let user = secure
            .user(role.as_str_name(), &[grant(role, "pharmacy/")])
            .await;
        for method in &methods {
            for interface in ["lab/a", "lab/missing"] {
                let call = format!("{} on {interface} as {role:?}", method.name);
                let response = match method.call(&user, method.request_for(interface)).await {
                    Ok(response) => response,
                    // A prefix outside the scope has no interfaces, whether or not there are some.
                    Err(failure) if failure.text == no_such_prefix(interface) => {
                        assert_eq!(method.name, "BrowseMessages");
                        continue;
                    }
                    Err(failure) => {
                        assert_eq!(failure.reason, Reason::PermissionDenied, "{call}");
                        continue;
                    }
                };
                let listed = match method.name.as_str() {
                    "CountMessages" => {
                        let counted = v1::CountMessagesResponse::decode(response).unwrap();
                        assert_eq!(counted.counts, [v1::MessageCount::default()], "{call}");
                        continue;
                    }
                    // It names interfaces in its items, which its own tests cover.
                    "ChangeInterfaces" => response.len(),
                    "GetOwnership" => {
                        let response = v1::GetOwnershipResponse::decode(response).unwrap();
                        response.interfaces.len()
                    }
                    "ListInterfaces" => v1::ListInterfacesResponse::decode(response)
                        .unwrap()
                        .interfaces
                        .len(),
                    // An empty response has no bytes.
                    "SummarizeDeadLetters"
                    | "SearchDeadLetters"
                    | "SearchMessages"
                    | "ListRepairs"
                    | "FindAwaitedReplies"
                    | "AccountForInterfaces" => response.len(),
                    // It names only the caller's own grants.
                    "GetCaller" => 0,
                    // It names only the warnings of the caller's own identity.
                    "ReportGateway" => response.len(),
                    "ListHeld" => v1::ListHeldResponse::decode(response).unwrap().held.len(),
                    "ListAuditRows" => v1::ListAuditRowsResponse::decode(response)
                        .unwrap()
                        .rows
                        .len(),
                    "SearchAuditRows" => {
                        let response = v1::SearchAuditRowsResponse::decode(response).unwrap();
                        response.page.unwrap().rows.len()
                    }
                    "ListProblems" => {
                        let response = v1::ListProblemsResponse::decode(response).unwrap();
                        (response.total + response.totals.unwrap().interfaces) as usize
                    }
                    "QueryInterfaces" => {
                        v1::QueryInterfacesResponse::decode(response).unwrap().total as usize
                    }
                    // Consumers are counted by their subscriptions within the scope.
                    "ListClients" => {
                        v1::ListClientsResponse::decode(response).unwrap().consumers as usize
                    }
                    // Any role needs it to find the leader.
                    "GetClusterStatus" => 0,
                    _ => panic!("{call} was served"),
                };
                assert_eq!(listed, 0, "{call}");
            }
        }
    }
    secure.stop().await;
}
