//! API endpoints for access control: the caller's own identity, tokens, role grants and denied certificates. Except for
//! reading the caller's own identity, they need the role `admin` on all interfaces.

use std::time::Duration;

use axum::http::StatusCode;
use ordo_client::proto;
use ordo_operations::{GrantRow, TokenRow};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::caller::Caller;
use super::extract::{Json, Query};
use super::values::Changed;
use super::{ApiResult, values};
use crate::app::App;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(get_caller))
        .routes(routes!(list_tokens))
        .routes(routes!(create_token))
        .routes(routes!(revoke_token))
        .routes(routes!(list_grants))
        .routes(routes!(grant_role))
        .routes(routes!(revoke_role))
        .routes(routes!(check_access))
        .routes(routes!(list_denied_certificates))
        .routes(routes!(set_certificate_denied))
}

words! {
    /// What an identity may do.
    RoleName for proto::Role { Producer, Worker, Consumer, Viewer, Reader, Operator, Admin }
}

#[derive(Serialize, ToSchema)]
struct CallerIdentity {
    /// Empty if the caller is not authenticated.
    identity: String,
    /// A human-readable name of the caller.
    display_name: String,
    /// The groups that an identity provider has named.
    groups: Vec<String>,
    /// Why `groups` is empty although the caller has groups, and what to do.
    groups_warning: String,
    grants: Vec<GrantRow>,
    /// The node's `access.mode`: `off`, `log` or `required`.
    access_mode: String,
    /// When the token expires; 0 for never.
    expires_at_ms: u64,
    /// Why the token was not accepted, on a cluster that requires none.
    authentication_error: String,
}

/// Show who the caller is, and its roles
#[utoipa::path(get, path = "/api/v1/caller", tag = "access",
    responses((status = 200, description = "The caller.", body = CallerIdentity)))]
async fn get_caller(caller: Caller) -> ApiResult<CallerIdentity> {
    let answer = caller.admin().caller().await?;
    Ok(Json(CallerIdentity {
        identity: answer.identity,
        display_name: answer.display_name,
        groups: answer.groups,
        groups_warning: answer.groups_warning,
        grants: values::list(answer.grants),
        access_mode: answer.access_mode,
        expires_at_ms: answer.expires_at_ms,
        authentication_error: answer.authentication_error,
    }))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct TokenQuery {
    /// Tokens after the one with this name.
    #[serde(default)]
    after: String,
    /// Maximum number of tokens; default 1,000.
    #[serde(default)]
    limit: u32,
}

#[derive(Serialize, ToSchema)]
struct TokenPage {
    tokens: Vec<TokenRow>,
    /// True if more tokens follow.
    more: bool,
}

/// List tokens, by name
#[utoipa::path(get, path = "/api/v1/tokens", tag = "access", params(TokenQuery),
    responses((status = 200, description = "A page.", body = TokenPage)))]
async fn list_tokens(caller: Caller, Query(query): Query<TokenQuery>) -> ApiResult<TokenPage> {
    let request = proto::ListTokensRequest {
        after_name: query.after,
        limit: query.limit,
    };
    let page = caller.admin().list_tokens(request).await?;
    Ok(Json(TokenPage {
        tokens: values::list(page.tokens),
        more: page.more,
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateToken {
    /// Name of the token. Its identity will be `token:` followed by this name.
    name: String,
    /// How long the token is valid, from a second to ten years.
    valid_for_ms: u64,
}

#[derive(Serialize, ToSchema)]
struct TokenWithSecret {
    token: TokenRow,
    /// The only copy of the secret.
    secret: String,
}

/// Create a token
#[utoipa::path(post, path = "/api/v1/tokens", tag = "access", request_body = CreateToken,
    responses((status = 200, description = "The token.", body = TokenWithSecret)))]
async fn create_token(caller: Caller, Json(body): Json<CreateToken>) -> ApiResult<TokenWithSecret> {
    let valid_for = Duration::from_millis(body.valid_for_ms);
    let created = caller.admin().create_token(&body.name, valid_for).await?;
    Ok(Json(TokenWithSecret {
        token: created.token.into(),
        secret: created.secret.expose().to_owned(),
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RevokeToken {
    name: String,
}

/// Revoke a token, remove its grants and end its streams
#[utoipa::path(post, path = "/api/v1/token/revoke", tag = "access", request_body = RevokeToken,
    responses((status = 200, description = "It is revoked.", body = Changed)))]
async fn revoke_token(caller: Caller, Json(body): Json<RevokeToken>) -> ApiResult<Changed> {
    let changed = caller.admin().revoke_token(&body.name).await?;
    Ok(Json(Changed { changed }))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct GrantQuery {
    /// Only the grants of this identity.
    #[serde(default)]
    identity: String,
    /// Grants of the identities after this one.
    #[serde(default)]
    after: String,
    /// Maximum number of identities; default 1,000.
    #[serde(default)]
    limit: u32,
}

#[derive(Serialize, ToSchema)]
struct GrantPage {
    grants: Vec<GrantRow>,
    /// True if more identities follow.
    more: bool,
}

/// List grants, by identity
#[utoipa::path(get, path = "/api/v1/grants", tag = "access", params(GrantQuery),
    responses((status = 200, description = "A page.", body = GrantPage)))]
async fn list_grants(caller: Caller, Query(query): Query<GrantQuery>) -> ApiResult<GrantPage> {
    let request = proto::ListGrantsRequest {
        identity: query.identity,
        after_identity: query.after,
        limit: query.limit,
    };
    let page = caller.admin().list_grants(request).await?;
    Ok(Json(GrantPage {
        grants: values::list(page.grants),
        more: page.more,
    }))
}

/// A role of an identity on some interfaces.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RoleScope {
    /// Such as `token:NAME`, `cert:NAME` or `group:NAME`.
    identity: String,
    role: RoleName,
    /// The interfaces whose names begin with this. Give this or `all`.
    prefix: Option<String>,
    /// All interfaces, and the cluster itself.
    #[serde(default)]
    all: bool,
    /// For a worker: only this stage.
    #[serde(default)]
    stage: String,
    /// For a consumer: only this destination.
    #[serde(default)]
    destination: String,
}

impl RoleScope {
    fn into_grant(self) -> Result<proto::RoleGrant, Problem> {
        Ok(proto::RoleGrant {
            interface_prefix: values::prefix(self.prefix, self.all)?,
            identity: self.identity,
            role: self.role.into(),
            stage: self.stage,
            destination: self.destination,
        })
    }
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct GrantOptions {
    /// Accept a scope that matches nothing yet, which is otherwise refused as a likely typo.
    #[serde(default)]
    allow_unmatched: bool,
}

#[derive(Serialize, ToSchema)]
struct RoleGranted {
    /// False if the grant existed already.
    changed: bool,
    /// Number of interfaces that the grant currently covers.
    interfaces: u64,
}

/// Grant a role
#[utoipa::path(post, path = "/api/v1/grants", tag = "access", params(GrantOptions), request_body = RoleScope,
    responses((status = 200, description = "It is granted.", body = RoleGranted)))]
async fn grant_role(
    caller: Caller,
    Query(query): Query<GrantOptions>,
    Json(body): Json<RoleScope>,
) -> ApiResult<RoleGranted> {
    let answer = caller
        .admin()
        .grant_role(body.into_grant()?, query.allow_unmatched)
        .await?;
    Ok(Json(RoleGranted {
        changed: answer.changed,
        interfaces: answer.interfaces,
    }))
}

/// Remove exactly one grant
#[utoipa::path(post, path = "/api/v1/grant/revoke", tag = "access", request_body = RoleScope,
    responses((status = 204, description = "It is removed.")))]
async fn revoke_role(caller: Caller, Json(body): Json<RoleScope>) -> Result<StatusCode, Problem> {
    caller.admin().revoke_role(body.into_grant()?).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct AccessQuery {
    /// The identity in question.
    identity: String,
    /// The role in question.
    #[param(inline)]
    role: RoleName,
    /// Empty: all interfaces and the cluster itself.
    #[serde(default)]
    interface: String,
    /// Empty: all stages.
    #[serde(default)]
    stage: String,
    /// Empty: all destinations.
    #[serde(default)]
    destination: String,
}

#[derive(Serialize, ToSchema)]
struct AccessDecision {
    allowed: bool,
    /// Why the access is allowed or denied.
    text: String,
    /// A grant that allows the access.
    grant: Option<GrantRow>,
}

/// Check whether an identity may act in a role
#[utoipa::path(get, path = "/api/v1/access", tag = "access", params(AccessQuery),
    responses((status = 200, description = "The decision.", body = AccessDecision)))]
async fn check_access(
    caller: Caller,
    Query(query): Query<AccessQuery>,
) -> ApiResult<AccessDecision> {
    let request = proto::CheckAccessRequest {
        identity: query.identity,
        role: query.role.into(),
        interface: query.interface,
        stage: query.stage,
        destination: query.destination,
    };
    let answer = caller.admin().check_access(request).await?;
    Ok(Json(AccessDecision {
        allowed: answer.allowed,
        text: answer.text,
        grant: answer.grant.map(GrantRow::from),
    }))
}

#[derive(Serialize, ToSchema)]
struct DeniedCertificates {
    /// The serial numbers of the denied certificates, in hexadecimal.
    serials: Vec<String>,
}

/// List the denied client certificates
#[utoipa::path(get, path = "/api/v1/denied-certificates", tag = "access",
    responses((status = 200, description = "All of them.", body = DeniedCertificates)))]
async fn list_denied_certificates(caller: Caller) -> ApiResult<DeniedCertificates> {
    let serials = caller.admin().denied_certificates().await?;
    Ok(Json(DeniedCertificates { serials }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DenyCertificate {
    /// The certificate's serial number, in hexadecimal.
    serial: String,
    /// True to deny the certificate; false to allow it again.
    denied: bool,
}

/// Deny a client certificate, or allow it again
#[utoipa::path(post, path = "/api/v1/denied-certificates", tag = "access", request_body = DenyCertificate,
    responses((status = 200, description = "It is so now.", body = Changed)))]
async fn set_certificate_denied(
    caller: Caller,
    Json(body): Json<DenyCertificate>,
) -> ApiResult<Changed> {
    let changed = caller
        .admin()
        .set_certificate_denied(&body.serial, body.denied)
        .await?;
    Ok(Json(Changed { changed }))
}
