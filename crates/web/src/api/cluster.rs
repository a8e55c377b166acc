//! API endpoints for the cluster's status, membership and leadership.

use std::time::Duration;

use axum::http::StatusCode;
use ordo_client::proto;
use ordo_operations::{Reclaimed, Status, word};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::ApiResult;
use super::caller::Caller;
use super::extract::Json;
use crate::app::App;
use crate::problem::Problem;

/// Timeout for the call that reclaims disk space, which is slow because the node rewrites its state.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(get_cluster))
        .routes(routes!(transfer_leadership))
        .routes(routes!(raise_feature_level))
        .routes(routes!(reclaim_disk))
        .routes(routes!(add_node))
        .routes(routes!(promote_node))
        .routes(routes!(move_node))
        .routes(routes!(rebuild_node))
        .routes(routes!(remove_node))
}

/// Show the nodes, the leader, backups and certificates
///
/// Also answers without a quorum; `confirmed` is false then.
#[utoipa::path(get, path = "/api/v1/cluster", tag = "cluster",
    responses((status = 200, description = "The status.", body = Status)))]
async fn get_cluster(caller: Caller) -> ApiResult<Status> {
    let addresses = &caller.app.config.cluster;
    Ok(Json(
        ordo_operations::cluster::status(&caller.admin(), addresses, false).await?,
    ))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TransferLeadership {
    /// The new leader; default: any other voter.
    node_id: Option<u64>,
}

#[derive(Serialize, ToSchema)]
struct NewLeader {
    leader_id: u64,
}

/// Transfer leadership to another node
#[utoipa::path(post, path = "/api/v1/cluster/transfer", tag = "cluster", request_body = TransferLeadership,
    responses((status = 200, description = "The new leader.", body = NewLeader)))]
async fn transfer_leadership(
    caller: Caller,
    Json(body): Json<TransferLeadership>,
) -> ApiResult<NewLeader> {
    let leader_id = caller.admin().transfer_leadership(body.node_id).await?;
    Ok(Json(NewLeader { leader_id }))
}

#[derive(Serialize, ToSchema)]
struct LevelRaised {
    previous_level: u32,
    feature_level: u32,
}

/// Raise the feature level to the highest that all nodes support
///
/// This cannot be undone.
#[utoipa::path(post, path = "/api/v1/cluster/level/raise", tag = "cluster",
    responses((status = 200, description = "The levels before and after.", body = LevelRaised)))]
async fn raise_feature_level(caller: Caller) -> ApiResult<LevelRaised> {
    let answer = caller.admin().raise_feature_level().await?;
    Ok(Json(LevelRaised {
        previous_level: answer.previous_level,
        feature_level: answer.level,
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NodeId {
    node_id: u64,
}

/// Have a node free the disk space that it no longer needs
///
/// This can take minutes. After ten the call ends with 504, and the node continues.
#[utoipa::path(post, path = "/api/v1/node/reclaim", tag = "cluster", request_body = NodeId,
    responses((status = 200, description = "The sizes before and after.", body = Reclaimed)))]
async fn reclaim_disk(
    caller: Caller,
    Json(NodeId { node_id }): Json<NodeId>,
) -> ApiResult<Reclaimed> {
    let admin = caller.admin().timeout(RECLAIM_TIMEOUT);
    let nodes = caller.admin().cluster_status().await?.nodes;
    let node = nodes
        .iter()
        .find(|node| node.node_id == node_id)
        .ok_or_else(|| {
            Problem::new(
                StatusCode::NOT_FOUND,
                format!("the cluster has no node {node_id}"),
            )
        })?;
    Ok(Json(Reclaimed::new(
        node_id,
        &admin.reclaim_disk(&node.public_address).await?,
    )))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AddNode {
    node_id: u64,
    /// The address at which other nodes reach the new node, as `host:port`.
    peer_address: String,
    /// The address at which clients reach the new node.
    #[serde(default)]
    public_address: String,
    /// First remove a member with this id and another data directory.
    #[serde(default)]
    replace: bool,
}

/// Add a node as a learner
#[utoipa::path(post, path = "/api/v1/nodes", tag = "membership", request_body = AddNode,
    responses((status = 204, description = "It is a learner.")))]
async fn add_node(caller: Caller, Json(body): Json<AddNode>) -> Result<StatusCode, Problem> {
    let request = proto::AddNodeRequest {
        node_id: body.node_id,
        peer_address: body.peer_address,
        public_address: body.public_address,
        replace: body.replace,
    };
    caller.admin().add_node(request).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PromoteNode {
    node_id: u64,
    /// Has no effect: the states are always compared.
    #[serde(default, rename = "require_comparison")]
    _require_comparison: bool,
}

/// Make a learner a voter
///
/// Its state hash must be that of a voter. If the comparison takes longer than 5 s, the response is 409 with
/// `Retry-After`. The comparison goes on, so repeat the call.
#[utoipa::path(post, path = "/api/v1/node/promote", tag = "membership", request_body = PromoteNode,
    responses((status = 204, description = "It is a voter.")))]
async fn promote_node(
    caller: Caller,
    Json(body): Json<PromoteNode>,
) -> Result<StatusCode, Problem> {
    caller.admin().promote_compared_node(body.node_id).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MoveNode {
    node_id: u64,
    /// The new address at which other nodes reach the node, as `host:port`.
    peer_address: String,
    /// The new address at which clients reach the node. Default: the address that the node reports.
    #[serde(default)]
    public_address: String,
}

/// Change the addresses of a member
#[utoipa::path(post, path = "/api/v1/node/move", tag = "membership", request_body = MoveNode,
    responses((status = 204, description = "The membership has the new addresses.")))]
async fn move_node(caller: Caller, Json(body): Json<MoveNode>) -> Result<StatusCode, Problem> {
    caller
        .admin()
        .move_node(proto::MoveNodeRequest {
            node_id: body.node_id,
            peer_address: body.peer_address,
            public_address: body.public_address,
        })
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RebuildNode {
    node_id: u64,
    /// Also rebuild a node that has not diverged.
    #[serde(default)]
    force: bool,
    /// Only continue a rebuild, or report that it is done.
    #[serde(default)]
    continue_only: bool,
    /// The `peer_address` of the previous response.
    #[serde(default)]
    peer_address: String,
}

#[derive(Serialize, ToSchema)]
struct RebuildProgress {
    /// `dropping`, `catching_up` or `done`.
    step: String,
    /// The value to pass as `peer_address` in the next call.
    peer_address: String,
    /// True if the node votes when the rebuild is done.
    voter: bool,
}

/// Take the next step of replacing a node's data with the leader's
///
/// Repeat it with `continue_only` and the returned `peer_address` until the step is `done`.
#[utoipa::path(post, path = "/api/v1/node/rebuild", tag = "membership", request_body = RebuildNode,
    responses((status = 200, description = "Where the rebuild stands.", body = RebuildProgress)))]
async fn rebuild_node(caller: Caller, Json(body): Json<RebuildNode>) -> ApiResult<RebuildProgress> {
    let request = proto::RebuildNodeRequest {
        node_id: body.node_id,
        force: body.force,
        continue_only: body.continue_only,
        peer_address: body.peer_address,
    };
    let answer = caller.admin().rebuild_node(request).await?;
    Ok(Json(RebuildProgress {
        step: word(answer.step().as_str_name(), "REBUILD_STEP_"),
        peer_address: answer.peer_address,
        voter: answer.voter,
    }))
}

/// Remove a node from the cluster
#[utoipa::path(post, path = "/api/v1/node/remove", tag = "membership", request_body = NodeId,
    responses((status = 204, description = "It is no member.")))]
async fn remove_node(caller: Caller, Json(body): Json<NodeId>) -> Result<StatusCode, Problem> {
    caller.admin().remove_node(body.node_id).await?;
    Ok(StatusCode::NO_CONTENT)
}
