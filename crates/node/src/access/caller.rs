//! Who makes a call, and what they may do.

use super::gate::{Gate, View};
use super::oidc::Claims;
use super::permissions::{Permission, Rpc};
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

/// Refusals of one call that the log-only mode reports. A stream may have one for every message.
const LOGGED_MAX: u32 = 8;
/// What the names in audit rows begin with that no caller can choose.
const RESERVED: [&str; 5] = [
    TOKEN_PREFIX,
    CERTIFICATE_PREFIX,
    OIDC_PREFIX,
    "system:",
    "anonymous:",
];

/// What a call presents.
#[derive(Clone)]
pub(crate) enum Credential {
    None,
    /// An `authorization` that is no bearer token.
    Malformed,
    Token(TokenHash),
    /// A JSON Web Token that the gate has yet to verify.
    Jwt(TokenHash, Box<[u8]>),
    /// What came of verifying one.
    Oidc(Result<Arc<Claims>, Box<Failure>>),
    /// Verified in the handshake.
    Certificate(Arc<Certificate>),
}

impl Credential {
    /// A call's token, or else its connection's certificate.
    pub(crate) fn of(headers: &http::HeaderMap, certificate: Option<Arc<Certificate>>) -> Self {
        match headers.get(METADATA) {
            Some(value) => Self::of_bearer(value),
            None => certificate.map_or(Self::None, Self::Certificate),
        }
    }

    /// The token with which the caller began, if it has replaced that.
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

/// The caller of one RPC, with its grants as they were when it was last checked. Checks take no lock unless they fail.
#[derive(Clone)]
pub(crate) struct Caller {
    gate: Arc<Gate>,
    pub(super) rpc: Rpc,
    pub(super) address: Option<IpAddr>,
    credential: Credential,
    identity: Option<Arc<str>>,
    grants: Arc<[RoleGrant]>,
    /// Separates the ids that this identity chooses from those of others.
    namespace: Option<Uuid>,
    /// The identity of the token with which the caller began, if it has presented that.
    pub(crate) first_identity: Option<Arc<str>>,
    view: watch::Receiver<View>,
    logged: Arc<AtomicU32>,
}

fn namespace_of(identity: &str) -> Uuid {
    Uuid::new_v5(&Uuid::NAMESPACE_OID, identity.as_bytes())
}

/// Admission of a call, which `services::authorize` performs.
impl Caller {
    /// A caller that is not checked yet, and has no grants.
    pub(crate) fn new(
        gate: &Arc<Gate>,
        rpc: Rpc,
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
            logged: Arc::default(),
        }
    }

    /// Keeps the caller's ids in the namespace of the token with which it began, so that it stays the same worker, consumer
    /// and producer session. That token may be revoked or expired, since all roles come from the current credential.
    pub(crate) fn continue_as(&mut self, first_token: &TokenHash) {
        let access = self.gate.access();
        let first = access.token_with(first_token);
        self.first_identity = first.map(|(identity, _)| Arc::clone(identity));
        self.namespace = self.first_identity.as_deref().map(namespace_of);
    }

    /// Authenticates the caller, and checks that it may make this RPC for some interface. Nothing is counted yet.
    pub(crate) fn admit(&mut self) -> Result<(), Failure> {
        self.grants = Arc::default();
        let (identity, grants) = self.gate.authenticate(&self.credential)?;
        self.namespace
            .get_or_insert_with(|| namespace_of(&identity));
        (self.identity, self.grants) = (Some(identity), grants);
        let has = |role: &Role| self.grants.iter().any(|grant| grant.role.includes(*role));
        let everywhere = |role| {
            if self.has(role, "", "") {
                Ok(())
            } else {
                Err(self.lacks(&[role], "all interfaces"))
            }
        };
        match self.rpc.permission {
            Permission::Open | Permission::Authenticated => Ok(()),
            Permission::Interfaces(roles) if roles.iter().any(has) => Ok(()),
            Permission::Interfaces(roles) => Err(self.lacks(roles, "any interface")),
            Permission::Cluster(role) => everywhere(role),
            Permission::AccessControl => everywhere(Role::Admin),
        }
    }

    /// Counts the call against its identity's limits, for as long as the result is kept.
    pub(crate) fn begin(&self, connection: u64) -> Result<Option<CallPermit>, Failure> {
        let identity = if self.gate.mode != AccessMode::Off {
            self.identity.as_ref()
        } else {
            None
        };
        match identity.map(|identity| self.gate.begin(identity, connection)) {
            Some(Err(failure)) => self.deny(|| failure).map(|()| None),
            permit => permit.transpose(),
        }
    }

    /// Refuses and counts a request where roles are required, and only counts it in the log-only mode.
    pub(crate) fn deny(&self, failure: impl FnOnce() -> Failure) -> Result<(), Failure> {
        if self.is_enforced() {
            return Err(self.gate.refuse(self, failure(), true));
        }
        if self.gate.mode == AccessMode::Log && self.logged.load(Ordering::Relaxed) < LOGGED_MAX {
            // Whatever else an anonymous caller does would be refused for the same reason.
            let count = self.identity.as_ref().map_or(LOGGED_MAX, |_| 1);
            self.logged.fetch_add(count, Ordering::Relaxed);
            self.gate.refuse(self, failure(), false);
        }
        Ok(())
    }
}

/// What services ask.
impl Caller {
    /// The caller that was attached to a request.
    pub(crate) fn of<T>(request: &tonic::Request<T>) -> Self {
        let caller = request.extensions().get::<Self>();
        caller
            .expect("every call passes the authorizing layer")
            .clone()
    }

    /// `token:NAME`, `cert:NAME` or `oidc:ISSUER#SUBJECT`, if the caller has valid credentials.
    pub(crate) const fn identity(&self) -> Option<&Arc<str>> {
        self.identity.as_ref()
    }

    /// The client certificate, if that is what identifies the caller.
    pub(crate) fn certificate(&self) -> Option<&Certificate> {
        match &self.credential {
            Credential::Certificate(certificate) => Some(certificate),
            _ => None,
        }
    }

    /// The client's IP address, where that is known.
    pub(crate) const fn address(&self) -> Option<IpAddr> {
        self.address
    }

    /// The identity, or else the address.
    pub(crate) fn name(&self) -> String {
        match (&self.identity, self.address) {
            (Some(identity), _) => identity.to_string(),
            (None, Some(address)) => format!("anonymous:{address}"),
            (None, None) => "anonymous:unknown".to_owned(),
        }
    }

    /// The actor for an audit row: the identity, or else the name that the caller `claims`, which cannot pass for one.
    pub(crate) fn actor(&self, claims: String) -> String {
        let lowercase = claims.trim_start().to_ascii_lowercase();
        let is_reserved = RESERVED.iter().any(|prefix| lowercase.starts_with(prefix));
        if self.identity.is_some() || is_reserved {
            self.name()
        } else {
            claims
        }
    }

    /// Returns true if denials are refusals.
    pub(crate) fn is_enforced(&self) -> bool {
        self.gate.mode == AccessMode::Required || self.rpc.permission == Permission::AccessControl
    }

    /// Returns true if this caller's reads and sessions leave audit rows.
    pub(crate) fn is_audited(&self) -> bool {
        self.gate.mode != AccessMode::Off && self.identity.is_some()
    }

    /// Returns true if the caller has `role` on `interface`, or needs no roles. For filtering: nothing is counted. See
    /// [`RoleGrant::allows`] for empty names and for prefixes.
    pub(crate) fn may(&self, role: Role, interface: &str) -> bool {
        !self.is_enforced() || self.has(role, interface, "")
    }

    /// Returns true if it needs the role `reader` for the texts that workers and receivers wrote.
    pub(crate) fn needs_reader_for_reasons(&self) -> bool {
        self.gate.hides_reasons
    }

    /// Returns true if `interface` belongs in a list that this RPC returns.
    pub(crate) fn sees(&self, interface: &str) -> bool {
        !self.is_enforced() || self.is_in_scope(interface)
    }

    /// Checks that the caller may make this RPC on `interface`, for at least one stage or destination.
    pub(crate) fn check(&self, interface: &str) -> Result<(), Failure> {
        if self.is_in_scope(interface) {
            return Ok(());
        }
        self.deny(|| self.lacks(self.roles(), &format!("interface {}", quoted(interface))))
    }

    /// Checks that the caller has `role` on `interface`, in the stage or at the destination `part`.
    pub(crate) fn require(&self, role: Role, interface: &str, part: &str) -> Result<(), Failure> {
        if self.has(role, interface, part) {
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
            self.lacks(&[role], &scope)
        })
    }

    /// Returns true if the caller has a grant for this, whatever the mode.
    pub(crate) fn has(&self, role: Role, interface: &str, part: &str) -> bool {
        let mut grants = self.grants.iter();
        grants.any(|grant| grant.allows(role, interface, part))
    }

    /// The caller's grants.
    pub(crate) fn grants(&self) -> &[RoleGrant] {
        &self.grants
    }

    /// Tells the caller who it is.
    pub(crate) fn describe(&self) -> v1::GetCallerResponse {
        self.gate.describe(&self.credential)
    }

    /// Maps an id that the client chose to one that only its identity can have. It is the same on every node.
    pub(crate) fn own_id(&self, id: Uuid) -> Uuid {
        self.namespace
            .map_or(id, |namespace| Uuid::new_v5(&namespace, id.as_bytes()))
    }

    /// Follows changes of the caller's grants, and resolves when its stream has to end: its credentials are no longer
    /// valid, it has lost a grant, this node may have missed that, or the cluster is superseded. Cancel safe.
    pub(crate) async fn ended(&mut self) -> Failure {
        loop {
            if let Some(failure) = self.gate.restores.superseded() {
                return failure;
            }
            // The gate has the sender.
            let _ = self.view.changed().await;
            if self.gate.mode != AccessMode::Off
                && let Err(failure) = self.recheck()
            {
                tracing::info!("ending a stream: {}", failure.text);
                return failure;
            }
        }
    }

    /// Refreshes the grants. Fails if the call may no longer act on those that it was admitted with.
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

    fn lacks(&self, roles: &[Role], scope: &str) -> Failure {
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

/// The refusal of a node that may have missed revocations.
pub(crate) fn not_current() -> Failure {
    let text = "this node has lost contact with the leader, or is still catching up; it serves only status and health";
    Failure::new(Reason::NotLeader, text)
}
