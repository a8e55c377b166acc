//! The permission that each RPC needs. An RPC that is missing from `TABLE` is not served.

use ordo_core::access::Role;
use ordo_core::access::Role::{Admin, Consumer, Operator, Producer, Reader, Viewer, Worker};

/// The permission that a caller needs to make an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// Anyone may call, even without credentials.
    Open,
    /// The caller needs valid credentials, but no role.
    Authenticated,
    /// The caller needs one of these roles on the interfaces that the request names. An RPC that returns a list omits
    /// the other interfaces instead of failing.
    Interfaces(&'static [Role]),
    /// The caller needs this role on all interfaces.
    Cluster(Role),
    /// The caller must be an admin on all interfaces. This is enforced in every `access.mode`.
    AccessControl,
}

/// One row of `TABLE`: an RPC and the required permission.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RpcAccessRule {
    /// The RPC's HTTP/2 path, such as `/ordo.v1.WorkService/Work`.
    pub(crate) path: &'static str,
    pub(crate) permission: Permission,
}

const ANY_ROLE: Permission = Permission::Interfaces(&Role::ALL);
const VIEWER: Permission = Permission::Interfaces(&[Viewer]);
const OPERATOR: Permission = Permission::Interfaces(&[Operator]);
const PRODUCER: Permission = Permission::Interfaces(&[Producer]);
const PRODUCER_OR_VIEWER: Permission = Permission::Interfaces(&[Producer, Viewer]);
const PRODUCER_OR_OPERATOR: Permission = Permission::Interfaces(&[Producer, Operator]);

/// The path of every RPC, with the required permission. Seeing, editing or searching the contents of messages also
/// needs the role `reader`.
#[rustfmt::skip]
pub(crate) const TABLE: &[(&str, Permission)] = &[
    ("/grpc.health.v1.Health/Check", Permission::Open),
    ("/grpc.health.v1.Health/Watch", Permission::Open),
    ("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", ANY_ROLE),
    ("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", ANY_ROLE),

    (INGEST, PRODUCER),
    ("/ordo.v1.OutcomeService/AwaitStage", PRODUCER),
    (WORK, Permission::Interfaces(&[Worker])),
    (DELIVER, Permission::Interfaces(&[Consumer])),
    ("/ordo.v1.WatchService/Watch", PRODUCER_OR_VIEWER),

    ("/ordo.v1.OrderService/BeginOrder", PRODUCER),
    ("/ordo.v1.OrderService/AddItems", PRODUCER),
    ("/ordo.v1.OrderService/FinishOrder", PRODUCER_OR_OPERATOR),
    ("/ordo.v1.OrderService/AbandonOrder", PRODUCER_OR_OPERATOR),
    ("/ordo.v1.OrderService/ListOrders", PRODUCER_OR_VIEWER),
    ("/ordo.v1.OrderService/ListItems", Permission::Interfaces(&[Producer, Reader])),

    ("/ordo.v1.AdminService/GetInterface", ANY_ROLE),
    ("/ordo.v1.AdminService/ListInterfaces", ANY_ROLE),
    ("/ordo.v1.AdminService/CreateInterface", OPERATOR),
    ("/ordo.v1.AdminService/UpdateInterface", OPERATOR),
    ("/ordo.v1.AdminService/ChangeInterfaces", OPERATOR),
    ("/ordo.v1.AdminService/RepairInterface", OPERATOR),
    ("/ordo.v1.AdminService/ReleaseInterfaces", OPERATOR),
    ("/ordo.v1.AdminService/SetFirstSequence", OPERATOR),
    ("/ordo.v1.AdminService/SetForwarding", OPERATOR),
    ("/ordo.v1.AdminService/GetOwnership", PRODUCER),
    ("/ordo.v1.AdminService/DeleteInterface", Permission::Interfaces(&[Admin])),
    ("/ordo.v1.AdminService/GetProducerSequence", PRODUCER_OR_VIEWER),
    ("/ordo.v1.AdminService/SetProducerSequence", PRODUCER_OR_OPERATOR),

    ("/ordo.v1.AdminService/GetMessage", VIEWER),
    ("/ordo.v1.AdminService/FindMessages", VIEWER),
    ("/ordo.v1.AdminService/AccountForMessages", VIEWER),
    ("/ordo.v1.AdminService/ExplainInterface", VIEWER),
    ("/ordo.v1.AdminService/ListDeadLetters", VIEWER),
    ("/ordo.v1.AdminService/GetDeadLetter", VIEWER),
    ("/ordo.v1.AdminService/ListHeld", VIEWER),
    ("/ordo.v1.AdminService/ListAuditRows", VIEWER),

    ("/ordo.v1.SearchService/SummarizeDeadLetters", VIEWER),
    ("/ordo.v1.SearchService/SearchDeadLetters", VIEWER),
    ("/ordo.v1.SearchService/SearchMessages", VIEWER),
    ("/ordo.v1.SearchService/BrowseMessages", VIEWER),
    ("/ordo.v1.SearchService/CountMessages", VIEWER),
    ("/ordo.v1.SearchService/AccountForInterfaces", VIEWER),
    ("/ordo.v1.SearchService/SearchAuditRows", VIEWER),
    ("/ordo.v1.SearchService/ReadMessage", Permission::Interfaces(&[Reader])),

    ("/ordo.v1.AdminService/DiscardDeadLetter", OPERATOR),
    ("/ordo.v1.AdminService/DiscardDeadLetters", OPERATOR),
    ("/ordo.v1.AdminService/RedriveDeadLetter", OPERATOR),
    ("/ordo.v1.AdminService/RedriveDeadLetters", OPERATOR),
    ("/ordo.v1.AdminService/ResolveMessage", OPERATOR),
    ("/ordo.v1.AdminService/ResolveKey", OPERATOR),
    ("/ordo.v1.AdminService/CancelMessage", OPERATOR),
    ("/ordo.v1.AdminService/ResendMessages", OPERATOR),
    ("/ordo.v1.AdminService/ReprocessMessages", OPERATOR),
    ("/ordo.v1.AdminService/RepairMessages", OPERATOR),
    ("/ordo.v1.AdminService/ListRepairs", VIEWER),
    ("/ordo.v1.AdminService/EndRepair", OPERATOR),
    ("/ordo.v1.AdminService/DismissRejections", OPERATOR),
    ("/ordo.v1.AdminService/SkipDelivery", OPERATOR),
    ("/ordo.v1.AdminService/MarkReceived", OPERATOR),
    ("/ordo.v1.AdminService/HoldDelivery", OPERATOR),
    ("/ordo.v1.AdminService/EndDeliveryHold", OPERATOR),
    ("/ordo.v1.AdminService/ResumeDelivery", Permission::Interfaces(&[Operator, Consumer])),
    ("/ordo.v1.AdminService/NoteDelivery", Permission::Interfaces(&[Consumer])),
    ("/ordo.v1.AdminService/FindAwaitedReplies", Permission::Interfaces(&[Consumer])),
    ("/ordo.v1.AdminService/TrackReplies", Permission::Interfaces(&[Consumer])),
    ("/ordo.v1.AdminService/NoteOversized", Permission::Interfaces(&[Producer])),
    ("/ordo.v1.AdminService/ReportGateway", Permission::Interfaces(&[Producer, Worker, Consumer])),

    ("/ordo.v1.StatusService/ListProblems", VIEWER),
    ("/ordo.v1.StatusService/QueryInterfaces", VIEWER),
    ("/ordo.v1.StatusService/ListClients", VIEWER),
    ("/ordo.v1.StatusService/GetPipeline", VIEWER),
    ("/ordo.v1.StatusService/GetActivity", Permission::Cluster(Viewer)),

    (STATUS, ANY_ROLE),
    ("/ordo.v1.AdminService/TransferLeadership", Permission::Cluster(Operator)),
    ("/ordo.v1.AdminService/ReclaimDisk", Permission::Cluster(Operator)),
    (INIT, Permission::Cluster(Admin)),
    ("/ordo.v1.AdminService/AddNode", Permission::Cluster(Admin)),
    ("/ordo.v1.AdminService/PromoteNode", Permission::Cluster(Admin)),
    ("/ordo.v1.AdminService/RemoveNode", Permission::Cluster(Admin)),
    ("/ordo.v1.AdminService/MoveNode", Permission::Cluster(Admin)),
    ("/ordo.v1.AdminService/RebuildNode", Permission::Cluster(Admin)),
    ("/ordo.v1.AdminService/RaiseFeatureLevel", Permission::Cluster(Admin)),

    ("/ordo.v1.BackupService/ReadBackup", Permission::Cluster(Admin)),

    (CALLER, Permission::Authenticated),
    ("/ordo.v1.AccessService/CreateToken", Permission::AccessControl),
    ("/ordo.v1.AccessService/ListTokens", Permission::AccessControl),
    ("/ordo.v1.AccessService/RevokeToken", Permission::AccessControl),
    ("/ordo.v1.AccessService/GrantRole", Permission::AccessControl),
    ("/ordo.v1.AccessService/RevokeRole", Permission::AccessControl),
    ("/ordo.v1.AccessService/ListGrants", Permission::AccessControl),
    ("/ordo.v1.AccessService/CheckAccess", Permission::AccessControl),
    ("/ordo.v1.AccessService/SetCertificateDenied", Permission::AccessControl),
    ("/ordo.v1.AccessService/ListDeniedCertificates", Permission::AccessControl),
    ("/ordo.v1.AccessService/SetAuditRetention", Permission::AccessControl),
];

const INGEST: &str = "/ordo.v1.IngestService/Ingest";
const WORK: &str = "/ordo.v1.WorkService/Work";
const DELIVER: &str = "/ordo.v1.DeliveryService/Deliver";
const STATUS: &str = "/ordo.v1.AdminService/GetClusterStatus";
const CALLER: &str = "/ordo.v1.AccessService/GetCaller";
const INIT: &str = "/ordo.v1.AdminService/InitCluster";

impl RpcAccessRule {
    /// Looks up the RPC with this HTTP/2 path; `None` if the path is not in `TABLE`.
    pub(crate) fn of(path: &str) -> Option<Self> {
        let &(path, permission) = TABLE.iter().find(|(listed, _)| *listed == path)?;
        Some(Self { path, permission })
    }

    /// The RPC's method name, without the service.
    pub(crate) fn name(self) -> &'static str {
        self.path.rsplit('/').next().unwrap_or(self.path)
    }

    /// Returns true for the streaming RPCs whose service rechecks the caller itself for as long as requests arrive.
    pub(crate) fn rechecks_itself(self) -> bool {
        matches!(self.path, INGEST | WORK | DELIVER)
    }

    /// Returns true if this RPC is served even by a node that has no leader and may have missed revocations.
    /// `InitCluster` is included because a cluster is initialized before there is a leader.
    pub(crate) fn is_served_without_leader(self) -> bool {
        matches!(self.path, STATUS | CALLER | INIT)
    }
}
