//! The Access service, which manages tokens, grants and denied certificates. Every RPC except `GetCaller` requires an
//! admin on all interfaces.

use super::admin::{Answer, OperatorActions};
use super::authorize::first_admins;
use crate::access::Caller;
use crate::calls::arguments::limit_of;
use crate::calls::change::{propose, unexpected};
use crate::calls::response_size::ResponseSize;
use crate::calls::scope::InterfaceScope;
use crate::context::Context;
use crate::leader::LeaderView;
use crate::queries::StateReader;
use crate::services::unary::methods;
use ordo_core::access::{Access, OIDC_PREFIX, Role, RoleGrant, TOKEN_PREFIX, Token};
use ordo_core::limits::{AUDIT_DAYS_MAX, INTERFACE_NAME_BYTES_MAX};
use ordo_core::{AccessChange, ChangeAccess, Command, Interface, Reply, WallTime, validate_name};
use ordo_tls::Serial;
use ordo_wire::access::{grant_of, grant_to_proto, identity_of, token_identity, token_to_proto};
use ordo_wire::status::Failure;
use ordo_wire::token::Secret;
use ordo_wire::v1::{self, Reason};
use rand::RngExt as _;
use std::ops::RangeInclusive;
use std::sync::Arc;
use tonic::{Request, Response};

/// The allowed lifetimes of a token, in milliseconds: from 1 s to 10 years of 366 days.
const VALID_FOR_MS: RangeInclusive<u64> = 1_000..=3_660 * 24 * 3_600_000;
/// Maximum number of interfaces that one query on the machine thread compares with a grant.
const MATCHED_AT_ONCE: usize = 2_000;

/// Implements `AccessService`.
pub(super) struct AccessControl {
    reader: StateReader,
}

impl AccessControl {
    pub(super) const fn new(context: Arc<Context>) -> Self {
        Self {
            reader: StateReader { context },
        }
    }

    fn now(&self) -> WallTime {
        self.reader.context.gate.now()
    }

    /// Reads the tokens and grants linearizably, so that they include every change acknowledged before this call.
    async fn access(&self) -> Result<Arc<Access>, Failure> {
        let read = self
            .reader
            .read(false, |view| Arc::clone(view.state.access()));
        read.await
    }

    /// Prepares an access change by the caller of `request`: stores the bootstrap admins if the state has no admin
    /// yet.
    async fn prepare_change<T>(&self, request: &Request<T>) -> Result<OperatorActions, Failure> {
        let admin = OperatorActions::of(&self.reader, request)?;
        // Store the configured admins first. They count only while the state has no admin, so granting admin to someone
        // else would otherwise lock them out.
        let context = &self.reader.context;
        if let Some(command) = first_admins(context) {
            propose(context, None, command, Vec::new()).await?;
        }
        Ok(admin)
    }

    async fn propose(
        &self,
        admin: &OperatorActions,
        change: AccessChange,
    ) -> Result<Reply, Failure> {
        let now = self.now();
        admin
            .change(Command::ChangeAccess(ChangeAccess { now, change }))
            .await
    }

    /// Applies an access change. Returns false if the state already matched, so that nothing changed.
    async fn change(&self, admin: &OperatorActions, change: AccessChange) -> Result<bool, Failure> {
        match self.propose(admin, change).await? {
            Reply::AccessChanged { changed } => Ok(changed),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the number of interfaces that have the grant's prefix, and how many of those also have the grant's stage
    /// or destination.
    async fn count_matches(&self, grant: &RoleGrant) -> Result<(u64, u64), Failure> {
        let mut counts = (0, 0);
        let mut next = Some(Arc::<str>::from(""));
        while let Some(from) = next {
            let scope = InterfaceScope::with_prefix(&grant.prefix);
            let grant = grant.clone();
            let count = move |view: LeaderView<'_>| {
                let mut interfaces = scope.interfaces_from(view.state, &from);
                for interface in interfaces.by_ref().take(MATCHED_AT_ONCE) {
                    counts.0 += 1;
                    if has_part(interface, &grant) {
                        counts.1 += 1;
                    }
                }
                (
                    counts,
                    interfaces
                        .next()
                        .map(|interface| Arc::clone(&interface.name)),
                )
            };
            (counts, next) = self.reader.read(true, count).await?;
        }
        Ok(counts)
    }

    /// Returns the grant of `identity` that covers `wanted`, or a human-readable reason why the identity is denied.
    fn explain(
        &self,
        access: &Access,
        identity: &str,
        wanted: &RoleGrant,
    ) -> Result<RoleGrant, String> {
        let mut configured = self.reader.context.gate.first_admins.iter();
        if !access.has_admin() && configured.any(|(admin, _)| admin == identity) {
            return Ok(RoleGrant::everywhere(Role::Admin));
        }
        match access.token(identity) {
            None if identity.starts_with(TOKEN_PREFIX) => {
                return Err("no such token exists".to_owned());
            }
            Some(token) if token.revoked => return Err("the token is revoked".to_owned()),
            Some(Token {
                expires: Some(at), ..
            }) if *at <= self.now() => {
                return Err(format!("the token expired at {}", ordo_tls::date(at.0)));
            }
            _ => {}
        }
        let grants = access.grants_of(identity).ok_or("it has no grants")?;
        let allows = |grant: &&RoleGrant| grant.allows(wanted.role, &wanted.prefix, &wanted.part);
        let grant = grants.iter().find(allows).cloned();
        grant.ok_or_else(|| "none of its grants covers that; see `ordo access list`".to_owned())
    }
}

ordo_wire::unary_methods!(AccessService, methods, AccessControl);

impl AccessControl {
    async fn get_caller(
        &self,
        request: Request<v1::GetCallerRequest>,
    ) -> Answer<v1::GetCallerResponse> {
        Ok(Response::new(Caller::of(&request).describe()))
    }

    async fn create_token(
        &self,
        request: Request<v1::CreateTokenRequest>,
    ) -> Answer<v1::CreateTokenResponse> {
        let identity = token_identity("name", &request.get_ref().name)?;
        let valid_for_ms = request.get_ref().valid_for_ms;
        if !VALID_FOR_MS.contains(&valid_for_ms) {
            let (min, max) = VALID_FOR_MS.into_inner();
            let text =
                format!("valid_for_ms is {valid_for_ms}; allowed: {min} (1 s) to {max} (10 years)");
            return Err(Failure::field("valid_for_ms", text).into());
        }
        let admin = self.prepare_change(&request).await?;
        let rng = &self.reader.context.rng;
        let secret = Secret::from_random(rng.lock().random());
        let now = self.now();
        let hash = secret.hash();
        let expires = WallTime(now.0.saturating_add(valid_for_ms));
        let token = Token {
            hash,
            created: now,
            expires: Some(expires),
            revoked: false,
        };
        let token = Some(token_to_proto(&identity, &token, now));
        let change = AccessChange::CreateToken {
            identity,
            hash,
            expires,
        };
        admin
            .change(Command::ChangeAccess(ChangeAccess { now, change }))
            .await?;
        let secret = secret.expose().to_owned();
        Ok(Response::new(v1::CreateTokenResponse { token, secret }))
    }

    async fn list_tokens(
        &self,
        request: Request<v1::ListTokensRequest>,
    ) -> Answer<v1::ListTokensResponse> {
        let request = request.into_inner();
        let access = self.access().await?;
        let after = format!("{TOKEN_PREFIX}{}", request.after_name);
        let now = self.now();
        let mut all = access.tokens_after(&after);
        let page = all.by_ref().take(limit_of(request.limit));
        let mut tokens: Vec<_> = page
            .map(|(identity, token)| token_to_proto(identity, token, now))
            .collect();
        let more = ResponseSize::page().truncate(&mut tokens) || all.next().is_some();
        Ok(Response::new(v1::ListTokensResponse { tokens, more }))
    }

    async fn revoke_token(
        &self,
        request: Request<v1::RevokeTokenRequest>,
    ) -> Answer<v1::RevokeTokenResponse> {
        let identity = token_identity("name", &request.get_ref().name)?;
        let admin = self.prepare_change(&request).await?;
        let changed = self
            .change(&admin, AccessChange::RevokeToken { identity })
            .await?;
        Ok(Response::new(v1::RevokeTokenResponse { changed }))
    }

    async fn grant_role(
        &self,
        request: Request<v1::GrantRoleRequest>,
    ) -> Answer<v1::GrantRoleResponse> {
        let (identity, grant) = grant_of(request.get_ref().grant.clone().unwrap_or_default())?;
        let admin = self.prepare_change(&request).await?;
        let (with_prefix, interfaces) = self.count_matches(&grant).await?;
        let is_for_all = grant.prefix.is_empty() && grant.part.is_empty();
        if interfaces == 0 && !is_for_all && !request.get_ref().allow_unmatched {
            let access = self.access().await?;
            let existing = access.grants_of(&identity);
            if !existing.is_some_and(|grants| grants.contains(&grant)) {
                return Err(unmatched_grant_failure(&grant, with_prefix).into());
            }
        }
        let changed = self
            .change(&admin, AccessChange::Grant { identity, grant })
            .await?;
        Ok(Response::new(v1::GrantRoleResponse {
            changed,
            interfaces,
        }))
    }

    async fn revoke_role(
        &self,
        request: Request<v1::RevokeRoleRequest>,
    ) -> Answer<v1::RevokeRoleResponse> {
        let (identity, grant) = grant_of(request.get_ref().grant.clone().unwrap_or_default())?;
        let admin = self.prepare_change(&request).await?;
        self.change(&admin, AccessChange::Revoke { identity, grant })
            .await?;
        Ok(Response::new(v1::RevokeRoleResponse {}))
    }

    async fn list_grants(
        &self,
        request: Request<v1::ListGrantsRequest>,
    ) -> Answer<v1::ListGrantsResponse> {
        let request = request.into_inner();
        let access = self.access().await?;
        let mut response = v1::ListGrantsResponse::default();
        if !request.identity.is_empty() {
            let identity = identity_of("identity", &request.identity)?;
            if identity > request.after_identity
                && let Some(grants) = access.grants_of(&identity)
            {
                response.grants = grants
                    .iter()
                    .map(|grant| grant_to_proto(&identity, grant))
                    .collect();
            }
            return Ok(Response::new(response));
        }
        let limit = limit_of(request.limit);
        let mut size = ResponseSize::page();
        for (listed, (identity, grants)) in access.grants_after(&request.after_identity).enumerate()
        {
            if listed == limit || size.is_full() {
                response.more = true;
                break;
            }
            for grant in grants.iter().map(|grant| grant_to_proto(identity, grant)) {
                size.add(&grant);
                response.grants.push(grant);
            }
        }
        Ok(Response::new(response))
    }

    async fn check_access(
        &self,
        request: Request<v1::CheckAccessRequest>,
    ) -> Answer<v1::CheckAccessResponse> {
        let request = request.into_inner();
        if !request.interface.is_empty() {
            validate_name("interface", &request.interface, INTERFACE_NAME_BYTES_MAX)
                .map_err(Failure::from)?;
        }
        let (identity, wanted) = grant_of(v1::RoleGrant {
            identity: request.identity,
            role: request.role,
            interface_prefix: request.interface,
            stage: request.stage,
            destination: request.destination,
        })?;
        let access = self.access().await?;
        let response = match self.explain(&access, &identity, &wanted) {
            Ok(grant) => v1::CheckAccessResponse {
                allowed: true,
                text: format!("{identity} is allowed: it has {grant}"),
                grant: Some(grant_to_proto(&identity, &grant)),
            },
            Err(why) if identity.starts_with(OIDC_PREFIX) => v1::CheckAccessResponse {
                allowed: false,
                text: format!(
                    "{identity} is denied, unless a group in its token is allowed: {why}"
                ),
                grant: None,
            },
            Err(why) => v1::CheckAccessResponse {
                allowed: false,
                text: format!("{identity} is denied: {why}"),
                grant: None,
            },
        };
        Ok(Response::new(response))
    }

    pub(super) async fn set_certificate_denied(
        &self,
        request: Request<v1::SetCertificateDeniedRequest>,
    ) -> Answer<v1::SetCertificateDeniedResponse> {
        let given = &request.get_ref().serial;
        let denied = request.get_ref().denied;
        let serial: Serial = given.parse().map_err(|allowed| {
            // Quote only a short value, because a longer one could be a secret that was pasted by mistake.
            let value = match given.len() {
                ..32 => format!("is {given:?}"),
                bytes => format!("has {bytes} bytes"),
            };
            Failure::field("serial", format!("serial {value}; allowed: {allowed}"))
        })?;
        let caller = Caller::of(&request);
        if denied && caller.certificate().is_some_and(|own| own.serial == serial) {
            let text = format!(
                "{serial} is the serial number of the certificate that makes this call; deny it with other admin \
                 credentials, which shows that an admin remains"
            );
            return Err(Failure::new(Reason::LastAdmin, text).into());
        }
        let admin = self.prepare_change(&request).await?;
        let serial = serial.to_string();
        let changed = self
            .change(&admin, AccessChange::SetDenied { serial, denied })
            .await?;
        Ok(Response::new(v1::SetCertificateDeniedResponse { changed }))
    }

    async fn list_denied_certificates(
        &self,
        _: Request<v1::ListDeniedCertificatesRequest>,
    ) -> Answer<v1::ListDeniedCertificatesResponse> {
        let access = self.access().await?;
        let serials = access.denied_serials().map(str::to_owned).collect();
        Ok(Response::new(v1::ListDeniedCertificatesResponse {
            serials,
        }))
    }

    async fn set_audit_retention(
        &self,
        request: Request<v1::SetAuditRetentionRequest>,
    ) -> Answer<v1::SetAuditRetentionResponse> {
        let days = request.get_ref().days;
        if !(1..=AUDIT_DAYS_MAX).contains(&days) {
            let text = format!("days is {days}; allowed: 1 to {AUDIT_DAYS_MAX}");
            return Err(Failure::field("days", text).into());
        }
        let admin = self.prepare_change(&request).await?;
        match self
            .propose(&admin, AccessChange::SetAuditRetention { days })
            .await?
        {
            Reply::AuditRetention { previous_days } => {
                Ok(Response::new(v1::SetAuditRetentionResponse {
                    previous_days,
                }))
            }
            other => Err(unexpected(&other).into()),
        }
    }
}

/// Returns true if an interface has the stage or the destination that a grant is limited to.
fn has_part(interface: &Interface, grant: &RoleGrant) -> bool {
    match (grant.part.as_str(), grant.role) {
        ("", _) => true,
        (stage, Role::Worker) => interface.config.stage_number(stage).is_some(),
        (destination, _) => interface.config.destination_number(destination).is_some(),
    }
}

/// Builds the failure for a grant that matches no interface. `with_prefix` is the number of interfaces that match at
/// least the grant's prefix.
fn unmatched_grant_failure(grant: &RoleGrant, with_prefix: u64) -> Failure {
    let RoleGrant { role, prefix, part } = grant;
    let (reason, what) = match role {
        _ if with_prefix == 0 && !prefix.is_empty() => (
            Reason::UnknownInterface,
            format!("a name that starts with {prefix:?}"),
        ),
        Role::Worker => (Reason::UnknownStage, format!("a stage {part:?}")),
        _ => (
            Reason::UnknownDestination,
            format!("a destination {part:?}"),
        ),
    };
    let within = if with_prefix > 0 && !prefix.is_empty() {
        format!(" with the prefix {prefix:?}")
    } else {
        String::new()
    };
    let text = format!(
        "the grant matches nothing: no interface{within} has {what}; correct it, or pass --allow-unmatched"
    );
    Failure::new(reason, text)
}
