//! API endpoints for the audit trail.

use ordo_client::proto;
use ordo_operations::audit::{AccountRow, AuditRow, InterfaceReconciliation};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::caller::Caller;
use super::extract::{Json, Query};
use super::values::OfInterface;
use super::{ApiResult, values};
use crate::app::App;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(list_audit_rows))
        .routes(routes!(verify_audit_rows))
        .routes(routes!(account_for_messages))
        .routes(routes!(set_audit_retention))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct AuditQuery {
    /// List from the newest row back.
    #[serde(default)]
    newest_first: bool,
    /// Only rows after this number.
    #[serde(default)]
    after: u64,
    /// The `incarnation` of the response that `after` is from. The call fails with 409 if a restore has lost that row.
    #[serde(default)]
    incarnation: u32,
    /// Only rows before this number.
    #[serde(default)]
    before: u64,
    /// Only rows whose actor contains this, in lower or upper case.
    #[serde(default)]
    actor: String,
    /// Only rows with this action.
    #[serde(default)]
    action: String,
    /// Only rows about interfaces whose names begin with this.
    #[serde(default)]
    prefix: String,
    /// Maximum number of rows; default 1,000, at most 10,000.
    #[serde(default)]
    limit: u32,
}

#[derive(Serialize, ToSchema)]
struct AuditPage {
    rows: Vec<AuditRow>,
    /// True if there are more rows to examine. A filtered page may be empty although later ones are not.
    more: bool,
    /// The value to pass as `after` in the next request, or as `before` if that request has `newest_first`.
    through_number: u64,
    /// True if rows or their details are left out, because the caller is not a reader on all interfaces.
    filtered: bool,
    /// Days for which rows are kept.
    retention_days: u32,
    /// The cluster's incarnation.
    incarnation: u32,
}

/// List audit rows
#[utoipa::path(get, path = "/api/v1/audit", tag = "audit", params(AuditQuery),
    responses((status = 200, description = "A page.", body = AuditPage)))]
async fn list_audit_rows(caller: Caller, Query(query): Query<AuditQuery>) -> ApiResult<AuditPage> {
    let list = proto::ListAuditRowsRequest {
        after_number: query.after,
        limit: query.limit,
        stale_ok: false,
        after_incarnation: query.incarnation,
    };
    let request = proto::SearchAuditRowsRequest {
        list: Some(list),
        newest_first: query.newest_first,
        before_number: query.before,
        actor: query.actor,
        action: query.action,
        interface_prefix: query.prefix,
    };
    let page = caller.admin().search_audit_rows(request).await?;
    Ok(Json(AuditPage {
        rows: values::list(page.rows),
        more: page.more,
        through_number: page.through_number,
        filtered: page.filtered,
        retention_days: page.retention_days,
        incarnation: page.incarnation,
    }))
}

#[derive(Serialize, ToSchema)]
struct ChainVerdict {
    /// Number of rows that were checked.
    rows: u64,
    /// The first row that is missing or altered; null if the chain is intact.
    broken: Option<u64>,
}

/// Verify the hash chain of the audit rows
///
/// Needs the role `reader` on all interfaces.
#[utoipa::path(get, path = "/api/v1/audit/verify", tag = "audit",
    responses((status = 200, description = "The verdict.", body = ChainVerdict)))]
async fn verify_audit_rows(caller: Caller) -> ApiResult<ChainVerdict> {
    let check = caller.admin().verify_audit_rows().await?;
    Ok(Json(ChainVerdict {
        rows: check.rows,
        broken: check.broken,
    }))
}

#[derive(Serialize, ToSchema)]
struct InterfaceAccount {
    destinations: Vec<AccountRow>,
    /// A description of the discrepancy; null if every message is accounted for.
    problem: Option<String>,
}

/// Account for every kept message of an interface, for each destination
#[utoipa::path(get, path = "/api/v1/audit/account", tag = "audit", params(OfInterface),
    responses((status = 200, description = "The account.", body = InterfaceAccount)))]
async fn account_for_messages(
    caller: Caller,
    Query(query): Query<OfInterface>,
) -> ApiResult<InterfaceAccount> {
    let account = InterfaceReconciliation::fetch(&caller.admin(), &query.interface).await?;
    Ok(Json(InterfaceAccount {
        destinations: account.rows(),
        problem: account.problem(),
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SetRetention {
    /// Days for which audit rows are kept, from 1 to 3,660.
    days: u32,
}

#[derive(Serialize, ToSchema)]
struct RetentionSet {
    days: u32,
    previous_days: u32,
}

/// Set how long audit rows are kept
///
/// Needs the role `admin` on all interfaces.
#[utoipa::path(post, path = "/api/v1/audit/retention", tag = "audit", request_body = SetRetention,
    responses((status = 200, description = "The retention before and after.", body = RetentionSet)))]
async fn set_audit_retention(
    caller: Caller,
    Json(SetRetention { days }): Json<SetRetention>,
) -> ApiResult<RetentionSet> {
    let previous_days = caller.admin().set_audit_retention(days).await?;
    Ok(Json(RetentionSet {
        days,
        previous_days,
    }))
}
