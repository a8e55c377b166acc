//! A node with access control, and callers that have tokens.

use super::*;
use crate::config::{AccessMode, OidcConfig};
use ordo_wire::token::{METADATA, SCHEME, Secret};
use ordo_wire::v1::access_service_client::AccessServiceClient;
use ordo_wire::v1::order_service_client::OrderServiceClient;
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

/// Lifetime of the tokens that [`SecureNode::user`] makes.
pub(super) const TOKEN_LIFETIME: Duration = Duration::from_secs(3_600);

/// A channel whose calls carry a token.
pub(super) type TokenChannel = InterceptedService<Channel, Bearer>;

/// Adds a token to each call, if there is one.
#[derive(Clone)]
pub(super) struct Bearer(Option<String>);

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(secret) = &self.0 {
            let value = format!("{SCHEME}{secret}").parse().unwrap();
            request.metadata_mut().insert(METADATA, value);
        }
        Ok(request)
    }
}

/// A caller. Any generated client can be made from its channel.
#[derive(Clone)]
pub(super) struct User {
    pub(super) channel: TokenChannel,
}

impl User {
    fn new(node: &Node, secret: Option<&str>) -> Self {
        let bearer = Bearer(secret.map(str::to_owned));
        // A connection of its own: the node closes one on which it has had to reset hundreds of streams.
        let endpoint = Channel::from_shared(format!("http://{}", node.handle().public)).unwrap();
        Self {
            channel: InterceptedService::new(endpoint.connect_lazy(), bearer),
        }
    }

    pub(super) fn admin(&self) -> AdminServiceClient<TokenChannel> {
        AdminServiceClient::new(self.channel.clone())
    }

    pub(super) fn access(&self) -> AccessServiceClient<TokenChannel> {
        AccessServiceClient::new(self.channel.clone())
    }

    pub(super) fn orders(&self) -> OrderServiceClient<TokenChannel> {
        OrderServiceClient::new(self.channel.clone())
    }
}

/// An initialized node of one whose first admin is `token:admin`.
pub(super) struct SecureNode {
    /// Its own clients have no credentials.
    pub(super) node: Node,
    /// The first admin.
    pub(super) root: User,
    ahead_ms: Arc<AtomicU64>,
    _secrets: TempDir,
}

impl SecureNode {
    /// Starts a node that requires roles.
    pub(super) async fn start() -> Self {
        Self::in_mode(AccessMode::Required).await
    }

    pub(super) async fn in_mode(mode: AccessMode) -> Self {
        Self::with_oidc(mode, None).await
    }

    pub(super) async fn with_oidc(mode: AccessMode, oidc: Option<OidcConfig>) -> Self {
        Self::with(|access| (access.mode, access.oidc) = (mode, oidc)).await
    }

    pub(super) async fn with(change: impl FnOnce(&mut crate::config::AccessConfig)) -> Self {
        let secret = Secret::from_random([7; 32]);
        let secrets = tempfile::tempdir().unwrap();
        let file = secrets.path().join("admin.token");
        std::fs::write(&file, secret.expose()).unwrap();
        let ahead_ms = Arc::new(AtomicU64::new(0));
        let adjust = |config: &mut Config, seams: &mut Seams| {
            change(&mut config.access);
            config.access.admin_token_file = Some(file);
            let wall = Arc::clone(&seams.wall);
            let ahead_ms = Arc::clone(&ahead_ms);
            seams.wall = Arc::new(move || wall() + ahead_ms.load(Ordering::Relaxed));
            seams.check_invariants = true;
        };
        let node = start_with(adjust).await;
        let root = User::new(&node, Some(secret.expose()));
        let init = v1::InitClusterRequest {};
        root.admin().init_cluster(init).await.unwrap();
        node.leads().await;
        Self {
            node,
            root,
            ahead_ms,
            _secrets: secrets,
        }
    }

    /// A caller with this secret, or without credentials.
    pub(super) fn with_secret(&self, secret: Option<&str>) -> User {
        User::new(&self.node, secret)
    }

    /// Creates `token:NAME` with these grants, whose identity is filled in. Their scopes need not match anything.
    pub(super) async fn user(&self, name: &str, grants: &[v1::RoleGrant]) -> User {
        let request = v1::CreateTokenRequest {
            name: name.to_owned(),
            valid_for_ms: TOKEN_LIFETIME.as_millis() as u64,
        };
        let created = self.root.access().create_token(request).await.unwrap();
        for grant in grants {
            let request = v1::GrantRoleRequest {
                grant: Some(v1::RoleGrant {
                    identity: format!("token:{name}"),
                    ..grant.clone()
                }),
                allow_unmatched: true,
            };
            self.root.access().grant_role(request).await.unwrap();
        }
        self.with_secret(Some(&created.get_ref().secret))
    }

    /// Revokes `token:NAME`.
    pub(super) async fn revoke(&self, name: &str) {
        let name = name.to_owned();
        let request = v1::RevokeTokenRequest { name };
        self.root.access().revoke_token(request).await.unwrap();
    }

    /// Creates an interface as the first admin.
    pub(super) async fn create(&self, name: &str, config: v1::InterfaceConfig) -> v1::Interface {
        let request = v1::CreateInterfaceRequest {
            name: name.to_owned(),
            config: Some(config),
            ..Default::default()
        };
        let created = self.root.admin().create_interface(request).await.unwrap();
        created.into_inner().interface.unwrap()
    }

    /// The audit rows with this action, oldest first.
    pub(super) async fn audit_rows(&self, action: &str) -> Vec<v1::AuditRow> {
        let request = v1::ListAuditRowsRequest::default();
        let listed = self.root.admin().list_audit_rows(request).await.unwrap();
        let mut rows = listed.into_inner().rows;
        rows.retain(|row| row.action == action);
        rows
    }

    /// Moves the node's wall clock forward.
    pub(super) fn advance(&self, time: Duration) {
        let ms = time.as_millis() as u64;
        self.ahead_ms.fetch_add(ms, Ordering::Relaxed);
    }

    pub(super) async fn stop(self) {
        self.node.stop().await;
    }
}

/// A role on the interfaces with a prefix, for [`SecureNode::user`].
pub(super) fn grant(role: v1::Role, prefix: &str) -> v1::RoleGrant {
    v1::RoleGrant {
        role: role.into(),
        interface_prefix: prefix.to_owned(),
        ..Default::default()
    }
}

/// The failure of a call that must fail.
pub(super) fn failure<T: std::fmt::Debug>(result: Result<T, Status>) -> Failure {
    Failure::from_status(&result.unwrap_err())
}
