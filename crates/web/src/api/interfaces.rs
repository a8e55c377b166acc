//! API endpoints that list and create interfaces, and that read or change a single interface.

use axum::http::StatusCode;
use ordo_client::proto;
use ordo_operations::changes::losses;
use ordo_operations::pipeline::Pipeline;
use ordo_operations::query::InterfacePage;
use ordo_operations::stages;
use ordo_operations::{Explanation, Interface};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::ApiResult;
use super::caller::Caller;
use super::extract::{Json, Query};
use super::settings::InterfaceSettings;
use super::values::OfInterface;
use crate::app::App;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(list_interfaces))
        .routes(routes!(create_interface))
        .routes(routes!(get_interface))
        .routes(routes!(update_interface))
        .routes(routes!(delete_interface))
        .routes(routes!(explain_interface))
        .routes(routes!(get_pipeline))
        .routes(routes!(repair_interface))
        .routes(routes!(get_producer_sequence))
        .routes(routes!(set_producer_sequence))
}

words! {
    /// A state by which interfaces are selected.
    StateName for proto::InterfaceState {
        Troubled, Healthy, Paused, Draining, Silent, Held, Quarantined, Backlog, DeadLetters, Forwarding,
    }
}

words! {
    /// A value by which interfaces are sorted.
    SortName for proto::InterfaceSort {
        Name, Severity, Backlog, Unreleased, DeadLetters, LastAccepted, LastDelivered, OldestWaiting,
    }
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct InterfaceQuery {
    /// Only names that begin with this.
    #[serde(default)]
    prefix: String,
    /// Only names that contain this, in lower or upper case.
    #[serde(default)]
    contains: String,
    /// Only interfaces in this state.
    #[param(inline)]
    state: Option<StateName>,
    /// Only interfaces that the problem with this id affects.
    #[serde(default)]
    problem: String,
    /// Only interfaces that have this stage.
    #[serde(default)]
    stage: String,
    /// Only interfaces that have this destination.
    #[serde(default)]
    destination: String,
    /// The order; default `name`.
    #[param(inline)]
    sort: Option<SortName>,
    /// Reverse the order.
    #[serde(default)]
    descending: bool,
    /// Number of matches to skip.
    #[serde(default)]
    offset: u64,
    /// Only names after this one. With the default `sort`, paging by this parameter misses no interface, even while
    /// interfaces change.
    #[serde(default)]
    after: String,
    /// Maximum number of interfaces; default 100, at most 1,000.
    #[serde(default)]
    limit: u32,
}

/// List interfaces, filtered and sorted
#[utoipa::path(get, path = "/api/v1/interfaces", tag = "interfaces", params(InterfaceQuery),
    responses((status = 200, description = "A page.", body = InterfacePage)))]
async fn list_interfaces(
    caller: Caller,
    Query(query): Query<InterfaceQuery>,
) -> ApiResult<InterfacePage> {
    let request = proto::QueryInterfacesRequest {
        prefix: query.prefix,
        contains: query.contains,
        state: query.state.map_or(0, i32::from),
        problem_id: query.problem,
        stage: query.stage,
        destination: query.destination,
        sort: query.sort.map_or(0, i32::from),
        descending: query.descending,
        offset: query.offset,
        limit: query.limit,
        after: query.after,
    };
    Ok(Json(caller.admin().query_interfaces(request).await?.into()))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateInterface {
    /// Name of the new interface.
    #[schema(pattern = "^[A-Za-z0-9._/-]{1,255}$")]
    name: String,
    #[serde(default)]
    settings: InterfaceSettings,
    /// Every destination starts with an operator hold.
    #[serde(default)]
    held: bool,
    /// The sequence of its first message, at most 10^14; default 1.
    #[serde(default)]
    first_sequence: u64,
    /// Make the interface refuse messages until its first sequence is set. Not together with `first_sequence`.
    #[serde(default)]
    first_sequence_pending: bool,
}

/// Create an interface
#[utoipa::path(post, path = "/api/v1/interfaces", tag = "interfaces", request_body = CreateInterface,
    responses((status = 201, description = "The interface.", body = Interface)))]
async fn create_interface(
    caller: Caller,
    Json(body): Json<CreateInterface>,
) -> Result<(StatusCode, Json<Interface>), Problem> {
    let config = body.settings.of_new_interface()?;
    let request = proto::CreateInterfaceRequest {
        name: body.name,
        config: Some(config),
        held: body.held,
        first_sequence: body.first_sequence,
        first_sequence_pending: body.first_sequence_pending,
        ..Default::default()
    };
    let created = caller.admin().create_interface_with(request).await?;
    Ok((StatusCode::CREATED, Json(created.into())))
}

/// Show an interface's settings and state
#[utoipa::path(get, path = "/api/v1/interface", tag = "interfaces", params(OfInterface),
    responses((status = 200, description = "The interface.", body = Interface)))]
async fn get_interface(caller: Caller, Query(query): Query<OfInterface>) -> ApiResult<Interface> {
    Ok(Json(
        caller.admin().get_interface(&query.interface).await?.into(),
    ))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UpdateInterface {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    settings: InterfaceSettings,
    /// The interface's `config_version` from an earlier response. The call fails with 409 if the settings have changed
    /// since.
    config_version: Option<u64>,
    /// Allow a change that releases a held message.
    #[serde(default)]
    release_held: bool,
    /// Allow changing the stages while there are messages or dead letters. Those keep their previous stages.
    #[serde(default)]
    live: bool,
    /// Allow removing destinations that have unacknowledged messages or dead letters, which they then never receive.
    #[serde(default)]
    discard: bool,
}

/// An interface after an update.
#[derive(Serialize, ToSchema)]
struct UpdatedInterface {
    #[serde(flatten)]
    interface: Interface,
    /// Warnings about data that the update removes, such as kept payloads, and about needed stages that no worker
    /// serves.
    warnings: Vec<String>,
}

/// Change settings of an interface
///
/// This also pauses, drains and resumes it, by the settings `paused` and `draining`.
#[utoipa::path(post, path = "/api/v1/interface/update", tag = "interfaces", request_body = UpdateInterface,
    responses((status = 200, description = "The interface.", body = UpdatedInterface)))]
async fn update_interface(
    caller: Caller,
    Json(body): Json<UpdateInterface>,
) -> ApiResult<UpdatedInterface> {
    let admin = caller.admin();
    let current = admin.get_interface(&body.interface).await?;
    let before = current.config.clone().unwrap_or_default();
    let mut config = before.clone();
    body.settings.apply(&mut config)?;
    let unserved = stages::unserved(
        &admin,
        &current.name,
        &stages::needed_after(&current, &config),
    )
    .await;
    let instance = body
        .instance
        .unwrap_or_else(|| ordo_operations::instance::of(&current));
    let admin = caller.admin_for(&body.interface, Some(&instance))?;
    let request = proto::UpdateInterfaceRequest {
        name: body.interface,
        config_version: body.config_version.unwrap_or(current.config_version),
        config: Some(config),
        release_held: body.release_held,
        live: body.live,
        discard: body.discard,
        ..Default::default()
    };
    let updated = admin.update_interface_from(&before, request).await?;
    // Work out what the update takes away, such as kept payloads, from the configuration that the node returned. Unlike
    // the request, that configuration has the defaults filled in.
    let lost = updated
        .config
        .iter()
        .flat_map(|config| losses(&current, config));
    Ok(Json(UpdatedInterface {
        warnings: lost.map(|loss| loss.text).chain(unserved).collect(),
        interface: updated.into(),
    }))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct DeleteQuery {
    /// Name of the interface.
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    /// Delete the interface even if it has messages or dead letters, which are then lost.
    #[serde(default)]
    discard: bool,
}

/// Delete an interface
///
/// Needs the role `admin`.
#[utoipa::path(delete, path = "/api/v1/interface", tag = "interfaces", params(DeleteQuery),
    responses((status = 204, description = "It is deleted.")))]
async fn delete_interface(
    caller: Caller,
    Query(query): Query<DeleteQuery>,
) -> Result<StatusCode, Problem> {
    caller
        .admin_for(&query.interface, query.instance.as_deref())?
        .delete_interface(&query.interface, query.discard)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Explain what an interface is waiting for
#[utoipa::path(get, path = "/api/v1/interface/why", tag = "interfaces", params(OfInterface),
    responses((status = 200, description = "The explanation.", body = Explanation)))]
async fn explain_interface(
    caller: Caller,
    Query(query): Query<OfInterface>,
) -> ApiResult<Explanation> {
    Ok(Json(
        caller
            .admin()
            .explain_interface(&query.interface)
            .await?
            .into(),
    ))
}

/// Count an interface's messages in each stage and for each destination
#[utoipa::path(get, path = "/api/v1/interface/pipeline", tag = "interfaces", params(OfInterface),
    responses((status = 200, description = "The counts.", body = Pipeline)))]
async fn get_pipeline(caller: Caller, Query(query): Query<OfInterface>) -> ApiResult<Pipeline> {
    Ok(Json(
        caller.admin().pipeline(&query.interface).await?.into(),
    ))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RepairInterface {
    interface: String,
}

/// Repair a quarantined interface
#[utoipa::path(post, path = "/api/v1/interface/repair", tag = "interfaces", request_body = RepairInterface,
    responses((status = 200, description = "The interface.", body = Interface)))]
async fn repair_interface(
    caller: Caller,
    Json(body): Json<RepairInterface>,
) -> ApiResult<Interface> {
    Ok(Json(
        caller
            .admin()
            .repair_interface(&body.interface)
            .await?
            .into(),
    ))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ProducerQuery {
    /// Name of the interface.
    interface: String,
    /// The name under which the producer numbers its messages.
    producer: String,
}

#[derive(Serialize, ToSchema)]
struct ProducerSequence {
    /// The producer's last number; 0 if it has none.
    producer_sequence: u64,
}

/// Show the last number of a producer that numbers its messages
#[utoipa::path(get, path = "/api/v1/producer-sequence", tag = "ingest", params(ProducerQuery),
    responses((status = 200, description = "The number.", body = ProducerSequence)))]
async fn get_producer_sequence(
    caller: Caller,
    Query(query): Query<ProducerQuery>,
) -> ApiResult<ProducerSequence> {
    let producer_sequence = caller
        .admin()
        .producer_sequence(&query.interface, &query.producer)
        .await?;
    Ok(Json(ProducerSequence { producer_sequence }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SetProducerSequence {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    producer: String,
    /// The producer's last number from an earlier response. The call fails with 409 if that number has changed.
    from: u64,
    /// The new value of the producer's last number.
    to: u64,
}

/// Change the last number of a producer
#[utoipa::path(post, path = "/api/v1/producer-sequence", tag = "ingest", request_body = SetProducerSequence,
    responses((status = 200, description = "The number.", body = ProducerSequence)))]
async fn set_producer_sequence(
    caller: Caller,
    Json(body): Json<SetProducerSequence>,
) -> ApiResult<ProducerSequence> {
    caller
        .admin_for(&body.interface, body.instance.as_deref())?
        .set_producer_sequence(&body.interface, &body.producer, body.from, body.to)
        .await?;
    Ok(Json(ProducerSequence {
        producer_sequence: body.to,
    }))
}
