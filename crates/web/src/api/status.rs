//! API endpoints with cluster-wide views: problems, recent activity, message counts and connected clients.

use ordo_client::proto;
use ordo_operations::activity::Activity;
use ordo_operations::attention::{self, Attention};
use ordo_operations::clients::ClientList;
use ordo_operations::counts::{CountQuery, MessageCounts};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::ApiResult;
use super::caller::Caller;
use super::extract::{Json, Query};
use crate::app::App;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(get_status))
        .routes(routes!(get_activity))
        .routes(routes!(count_messages))
        .routes(routes!(list_clients))
}

words! {
    /// A kind of client.
    ClientKindName for proto::ClientKind { Worker, Consumer }
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct StatusQuery {
    /// Only interfaces whose names begin with this.
    #[serde(default)]
    prefix: String,
}

/// Show what needs attention, grouped by cause, worst first
///
/// A cluster without a quorum is a problem in the list, not an error.
#[utoipa::path(get, path = "/api/v1/status", tag = "status", params(StatusQuery),
    responses((status = 200, description = "The problems, and the cluster's status.", body = Attention)))]
async fn get_status(caller: Caller, Query(query): Query<StatusQuery>) -> ApiResult<Attention> {
    Ok(Json(
        attention::fetch(&caller.admin(), &query.prefix).await?,
    ))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ActivityQuery {
    /// Only samples after this time, in milliseconds since 1970.
    #[serde(default)]
    after_ms: u64,
}

/// Count accepted, failed and resent messages by day or hour
#[utoipa::path(get, path = "/api/v1/messages/counts", tag = "status", params(CountQuery),
    responses((status = 200, description = "The counts.", body = MessageCounts)))]
async fn count_messages(
    caller: Caller,
    Query(query): Query<CountQuery>,
) -> ApiResult<MessageCounts> {
    Ok(Json(query.run(&caller.admin(), false).await?))
}

/// Show the throughput, backlog and latency of the last hour
///
/// Needs the role `viewer` on all interfaces.
#[utoipa::path(get, path = "/api/v1/activity", tag = "status", params(ActivityQuery),
    responses((status = 200, description = "The samples.", body = Activity)))]
async fn get_activity(caller: Caller, Query(query): Query<ActivityQuery>) -> ApiResult<Activity> {
    Ok(Json(caller.admin().activity(query.after_ms).await?.into()))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ClientQuery {
    /// Only workers, or only consumers.
    #[param(inline)]
    kind: Option<ClientKindName>,
    /// Number of clients to skip.
    #[serde(default)]
    offset: u64,
    /// Maximum number of clients; default 100, at most 1,000.
    #[serde(default)]
    limit: u32,
}

/// List the connected workers and consumers
#[utoipa::path(get, path = "/api/v1/clients", tag = "status", params(ClientQuery),
    responses((status = 200, description = "A page.", body = ClientList)))]
async fn list_clients(caller: Caller, Query(query): Query<ClientQuery>) -> ApiResult<ClientList> {
    let request = proto::ListClientsRequest {
        kind: query.kind.map_or(0, i32::from),
        offset: query.offset,
        limit: query.limit,
    };
    Ok(Json(caller.admin().list_clients(request).await?.into()))
}
