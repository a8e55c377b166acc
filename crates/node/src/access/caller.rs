//! The caller of an RPC, with the presented credential and the role checks.

use super::gate::{AccessSnapshot, Gate};
use super::oidc::OidcTokenClaims;
use super::permissions::{Permission, RpcAccessRule};
use super::usage::CallPermit;
use crate::config::AccessMode;
use ordo_core::access::{
    CERTIFICATE_PREFIX, OIDC_PREFIX, Role, RoleGrant, TOKEN_PREFIX, TokenHash,
};
use ordo_tls::Certificate;
use ordo_wire::request::quoted;
use ordo_wire::status::Failure;
use ordo_wire::token::{FIRST_METADATA, METADATA, SCHEME, is_jwt};
use ordo_wire::v1::{self, Reason};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::sync::watch;
use uuid::Uuid;

/// Maximum number of denials that are logged for one call when `access.mode` is `log`. Without a limit, a stream could
/// log a denial for every message.
const LOGGED_MAX: u32 = 8;
/// Prefixes of the actor names that the node itself writes in audit rows. A caller may not claim a name with one of
/// these prefixes, which would impersonate an identity or the system.
const RESERVED: [&str; 5] = [
    TOKEN_PREFIX,
    CERTIFICATE_PREFIX,
    OIDC_PREFIX,
    "system:",
    "anonymous:",
];

/// The credential that a caller presents with a call.
#[derive(Clone)]
pub(crate) enum Credential {
    None,
    /// The `authorization` header is present, but does not contain a bearer token.
    Malformed,
    Token(TokenHash),
    /// A JSON Web Token that [`Gate::verify`] has not verified yet: the token's hash and bytes.
    Jwt(TokenHash, Box<[u8]>),
    /// The result of verifying a JSON Web Token from the OpenID Connect provider.
    Oidc(Result<Arc<OidcTokenClaims>, Box<Failure>>),
    /// A client certificate, which the TLS handshake has already verified.
    Certificate(Arc<Certificate>),
}

impl Credential {
    /// Returns the credential in the call's `authorization` header, or the connection's client certificate if there is
    /// no such header.
    pub(crate) fn of(headers: &http::HeaderMap, certificate: Option<Arc<Certificate>>) -> Self {
        match headers.get(METADATA) {
            Some(value) => Self::of_bearer(value),
            None => certificate.map_or(Self::None, Self::Certificate),
        }
    }

    /// Returns the hash of the token that the client used first. A client that has since switched to another token
    /// sends the first one in a separate header; see [`Caller::continue_as`].
    pub(crate) fn first_token(headers: &http::HeaderMap) -> Option<TokenHash> {
        match Self::of_bearer(headers.get(FIRST_METADATA)?) {
            Self::Token(hash) => Some(hash),
            _ => None,
        }
    }

    fn of_bearer(value: &http::HeaderValue) -> Self {
        match value.as_bytes().split_at_checked(SCHEME.len()) {
            Some((scheme, secret)) if scheme.eq_ignore_ascii_case(SCHEME.as_bytes()) => {
                let secret = secret.trim_ascii();
                if is_jwt(secret) {
                    Self::Jwt(TokenHash::of(secret), secret.into())
                } else {
                    Self::Token(TokenHash::of(secret))
                }
            }
            _ => Self::Malformed,
        }
    }
}

/// The caller of one RPC, with a snapshot of its grants from the last authentication. Permission checks take no lock
/// unless they fail.
#[derive(Clone)]
pub(crate) struct Caller {
    gate: Arc<Gate>,
    pub(super) rpc: RpcAccessRule,
    pub(super) address: Option<IpAddr>,
    credential: Credential,
    identity: Option<Arc<str>>,
    grants: Arc<[RoleGrant]>,
    /// UUID namespace, derived from the identity, in which client-chosen ids are hashed so that the ids of two
    /// identities never collide.
    namespace: Option<Uuid>,
    /// The identity of the token that the client used first, if the client has switched tokens and also presented the
    /// first one.
    pub(crate) first_identity: Option<Arc<str>>,
    view: watch::Receiver<AccessSnapshot>,
    /// Number of denials logged for this call, shared by all clones. See `LOGGED_MAX`.
    logged_denials: Arc<AtomicU32>,
}

fn namespace_of(identity: &str) -> Uuid {
    Uuid::new_v5(&Uuid::NAMESPACE_OID, identity.as_bytes())
}

/// Methods with which `services::authorize` admits a call.
impl Caller {
    /// Creates a caller that is not authenticated yet, and has no grants.
    pub(crate) fn new(
        gate: &Arc<Gate>,
        rpc: RpcAccessRule,
        credential: Credential,
        address: Option<IpAddr>,
    ) -> Self {
        Self {
            view: gate.view.subscribe(),
            gate: Arc::clone(gate),
            rpc,
            address,
            credential,
            identity: None,
            grants: Arc::default(),
            namespace: None,
            first_identity: None,
            logged_denials: Arc::default(),
        }
    }

    /// Keeps the caller's ids in the namespace of the client's first token, so that a client which switches tokens
    /// remains the same worker, consumer and producer session. The first token may be revoked or expired, because all
    /// roles come from the current credential.
    pub(crate) fn continue_as(&mut self, first_token: &TokenHash) {
        let access = self.gate.access();
        let first = access.token_with(first_token);
        self.first_identity = first.map(|(identity, _)| Arc::clone(identity));
        self.namespace = self.first_identity.as_deref().map(namespace_of);
    }

    /// Authenticates the caller, and checks that the caller's roles allow this RPC on at least one interface, or on all
    /// of them for a cluster-wide RPC. A failure is only returned; [`Self::deny`] records and enforces the denial.
    pub(crate) fn admit(&mut self) -> Result<(), Failure> {
        self.grants = Arc::default();
        let (identity, grants) = self.gate.authenticate(&self.credential)?;
        self.namespace
            .get_or_insert_with(|| namespace_of(&identity));
        (self.identity, self.grants) = (Some(identity), grants);
        let has = |role: &Role| self.grants.iter().any(|grant| grant.role.includes(*role));
        let everywhere = |role| {
            if self.has_role(role, "", "") {
                Ok(())
            } else {
                Err(self.missing_role_failure(&[role], "all interfaces"))
            }
        };
        match self.rpc.permission {
            Permission::Open | Permission::Authenticated => Ok(()),
            Permission::Interfaces(roles) if roles.iter().any(has) => Ok(()),
            Permission::Interfaces(roles) => Err(self.missing_role_failure(roles, "any interface")),
            Permission::Cluster(role) => everywhere(role),
            Permission::AccessControl => everywhere(Role::Admin),
        }
    }

    /// Counts the call against its identity's stream and connection limits until the returned permit is dropped.
    /// Returns `None` if the call is not counted: access control is off, the caller is anonymous, or an exceeded limit
    /// is only logged.
    pub(crate) fn acquire_permit(&self, connection: u64) -> Result<Option<CallPermit>, Failure> {
        let identity = if self.gate.mode != AccessMode::Off {
            self.identity.as_ref()
        } else {
            None
        };
        match identity.map(|identity| self.gate.acquire_permit(identity, connection)) {
            Some(Err(failure)) => self.deny(|| failure).map(|()| None),
            permit => permit.transpose(),
        }
    }

    /// Handles a failed check. If roles are enforced, records the denial and returns it as an error. Otherwise lets the
    /// call proceed, after recording the denial if `access.mode` is `log`.
    pub(crate) fn deny(&self, failure: impl FnOnce() -> Failure) -> Result<(), Failure> {
        if self.is_enforced() {
            return Err(self.gate.record_denial(self, failure(), true));
        }
        if self.gate.mode == AccessMode::Log
            && self.logged_denials.load(Ordering::Relaxed) < LOGGED_MAX
        {
            // Log only one denial for an anonymous caller, because all further ones would have the same reason.
            let count = self.identity.as_ref().map_or(LOGGED_MAX, |_| 1);
            self.logged_denials.fetch_add(count, Ordering::Relaxed);
            self.gate.record_denial(self, failure(), false);
        }
        Ok(())
    }
}

/// Methods with which the services identify the caller and check its permissions.
impl Caller {
    /// Returns the caller that `services::authorize` attached to the request.
    pub(crate) fn of<T>(request: &tonic::Request<T>) -> Self {
        let caller = request.extensions().get::<Self>();
        caller
            .expect("every call passes the authorizing layer")
            .clone()
    }

    /// The caller's identity (`token:NAME`, `cert:NAME` or `oidc:ISSUER#SUBJECT`); `None` without valid credentials.
    pub(crate) const fn identity(&self) -> Option<&Arc<str>> {
        self.identity.as_ref()
    }

    /// The client certificate, if the caller is identified by a certificate and not by a token.
    pub(crate) fn certificate(&self) -> Option<&Certificate> {
        match &self.credential {
            Credential::Certificate(certificate) => Some(certificate),
            _ => None,
        }
    }

    /// The client's IP address, if known.
    pub(crate) const fn address(&self) -> Option<IpAddr> {
        self.address
    }

    /// The caller's name for logs and audit rows: the identity, or `anonymous:ADDRESS` for an unauthenticated caller.
    pub(crate) fn name(&self) -> String {
        match (&self.identity, self.address) {
            (Some(identity), _) => identity.to_string(),
            (None, Some(address)) => format!("anonymous:{address}"),
            (None, None) => "anonymous:unknown".to_owned(),
        }
    }

    /// Returns the actor name for an audit row. For an authenticated caller, that is always the identity. An anonymous
    /// caller gets the self-reported name in `claims`, unless that name has a reserved prefix and could be mistaken for
    /// an identity.
    pub(crate) fn actor(&self, claims: String) -> String {
        let lowercase = claims.trim_start().to_ascii_lowercase();
        let is_reserved = RESERVED.iter().any(|prefix| lowercase.starts_with(prefix));
        if self.identity.is_some() || is_reserved {
            self.name()
        } else {
            claims
        }
    }

    /// Returns true if a failed check refuses the call, instead of being only logged or ignored.
    pub(crate) fn is_enforced(&self) -> bool {
        self.gate.mode == AccessMode::Required || self.rpc.permission == Permission::AccessControl
    }

    /// Returns true if this caller's reads and sessions are recorded in the audit trail.
    pub(crate) fn is_audited(&self) -> bool {
        self.gate.mode != AccessMode::Off && self.identity.is_some()
    }

    /// Returns true if the caller has `role` on `interface`, or if roles are not enforced. No denial is recorded, so
    /// this suits filtering. See [`RoleGrant::allows`] for empty names and for prefixes.
    pub(crate) fn may(&self, role: Role, interface: &str) -> bool {
        !self.is_enforced() || self.has_role(role, interface, "")
    }

    /// Returns true if the caller needs the role `reader` to see the texts that workers and receivers wrote
    /// (`access.hide_reasons`).
    pub(crate) fn needs_reader_for_reasons(&self) -> bool {
        self.gate.hides_reasons
    }

    /// Returns true if the caller may see `interface` in the list that this RPC returns.
    pub(crate) fn sees(&self, interface: &str) -> bool {
        !self.is_enforced() || self.is_in_scope(interface)
    }

    /// Checks that the caller may make this RPC on `interface`, for at least one stage or destination.
    pub(crate) fn check(&self, interface: &str) -> Result<(), Failure> {
        if self.is_in_scope(interface) {
            return Ok(());
        }
        self.deny(|| {
            self.missing_role_failure(self.roles(), &format!("interface {}", quoted(interface)))
        })
    }

    /// Checks that the caller has `role` on `interface`. `part` names a stage or a destination, and an empty `part`
    /// asks for all of them.
    pub(crate) fn require(&self, role: Role, interface: &str, part: &str) -> Result<(), Failure> {
        if self.has_role(role, interface, part) {
            return Ok(());
        }
        self.deny(|| {
            let scope = match interface {
                "" => "all interfaces".to_owned(),
                interface => quoted(interface).to_string(),
            };
            let scope = match (part, role) {
                ("", _) => scope,
                (stage, Role::Worker) => format!("{scope}, stage {}", quoted(stage)),
                (destination, _) => format!("{scope}, destination {}", quoted(destination)),
            };
            self.missing_role_failure(&[role], &scope)
        })
    }

    /// Returns true if one of the caller's grants allows `role` on `interface` and its stage or destination `part`,
    /// regardless of `access.mode`.
    pub(crate) fn has_role(&self, role: Role, interface: &str, part: &str) -> bool {
        let mut grants = self.grants.iter();
        grants.any(|grant| grant.allows(role, interface, part))
    }

    /// The caller's grants at the time of the last authentication.
    pub(crate) fn grants(&self) -> &[RoleGrant] {
        &self.grants
    }

    /// Builds the `GetCaller` response, which tells the caller its identity and grants.
    pub(crate) fn describe(&self) -> v1::GetCallerResponse {
        self.gate.describe(&self.credential)
    }

    /// Hashes a client-chosen id with the caller's identity, so that no other identity can use the same id. The result
    /// is the same on every node. An anonymous caller's id is returned unchanged.
    pub(crate) fn namespaced_id(&self, id: Uuid) -> Uuid {
        self.namespace
            .map_or(id, |namespace| Uuid::new_v5(&namespace, id.as_bytes()))
    }

    /// Keeps the caller's grants up to date, and resolves with the failure when the caller's stream must end. That is
    /// the case when the credentials are no longer valid, a grant was revoked, this node may have missed a revocation,
    /// or the cluster is superseded. Cancel safe.
    pub(crate) async fn wait_until_access_ends(&mut self) -> Failure {
        loop {
            if let Some(failure) = self.gate.restores.superseded() {
                return failure;
            }
            // This cannot fail, because `self.gate` owns the sender.
            let _ = self.view.changed().await;
            if self.gate.mode != AccessMode::Off
                && let Err(failure) = self.recheck()
            {
                tracing::info!("ending a stream: {}", failure.text);
                return failure;
            }
        }
    }

    /// Reloads the caller's grants. If roles are enforced, fails when the credentials are no longer valid, an earlier
    /// grant was revoked, or this node may have missed a revocation.
    pub(crate) fn recheck(&mut self) -> Result<(), Failure> {
        let before = Arc::clone(&self.grants);
        let admitted = self.admit();
        if !self.is_enforced() {
            return Ok(());
        }
        admitted?;
        let is_kept = |grant: &RoleGrant| self.grants.contains(grant);
        if before != self.grants && !before.iter().all(is_kept) {
            let text = format!("a role of {} was revoked: reconnect", self.name());
            return Err(Failure::new(Reason::Superseded, text));
        }
        let must_be_current =
            self.gate.mode == AccessMode::Required && !self.rpc.is_served_without_leader();
        if must_be_current && !self.gate.is_current() {
            Err(not_current())
        } else {
            Ok(())
        }
    }

    fn roles(&self) -> &'static [Role] {
        match self.rpc.permission {
            Permission::Interfaces(roles) => roles,
            _ => &[Role::Admin],
        }
    }

    fn is_in_scope(&self, interface: &str) -> bool {
        let covers = |grant: &RoleGrant| {
            self.roles()
                .iter()
                .any(|role| grant.covers(*role, interface))
        };
        self.grants.iter().any(covers)
    }

    /// Builds the `PermissionDenied` failure for a caller that has none of `roles` on `scope`.
    fn missing_role_failure(&self, roles: &[Role], scope: &str) -> Failure {
        let names: Vec<_> = roles.iter().map(|role| role.name()).collect();
        let mut text = if roles.len() == Role::ALL.len() {
            format!("{} has no role on {scope}", self.name())
        } else {
            format!(
                "{} does not have the role {} on {scope}",
                self.name(),
                names.join(" or ")
            )
        };
        if let Credential::Oidc(Ok(claims)) = &self.credential
            && let Some(warning) = claims.groups_warning
        {
            text = format!("{text}: {warning}");
        }
        Failure::new(Reason::PermissionDenied, text)
    }
}

/// Builds the failure with which a node refuses calls while its copy of the tokens and grants may be stale.
pub(crate) fn not_current() -> Failure {
    let text = "this node has lost contact with the leader, or is still catching up; it serves only status and health";
    Failure::new(Reason::NotLeader, text)
}
