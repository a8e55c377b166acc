//! API endpoints that update or release many interfaces at once, and that apply or export interface settings as a file.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::FutureExt;
use ordo_client::{Admin, proto};
use ordo_operations::changes::{ChangePlan, ChangePlanOptions, Report};
use ordo_operations::declarations::{self, Format};
use ordo_server::http_content::is_multipart;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::bulk::{self, BulkResult};
use super::caller::Caller;
use super::extract::{Json, Query};
use super::settings::InterfaceSettings;
use super::{ApiResult, values};
use crate::app::App;
use crate::problem::Problem;
use crate::{body, places};

const FILE_BYTES_MAX: usize = 16 << 20;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(update_interfaces))
        .routes(routes!(apply_interfaces))
        .routes(routes!(export_interfaces))
        .routes(routes!(release_interfaces))
}

/// Give either `prefix` or `all`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UpdateInterfaces {
    /// The interfaces whose names begin with this.
    prefix: Option<String>,
    /// All interfaces in the caller's scope.
    #[serde(default)]
    all: bool,
    settings: InterfaceSettings,
    /// The `plan_id` of a dry run. The call fails with 409 if it would not do what the dry run showed, or if an
    /// interface has since been deleted and created again, or restored.
    plan_id: Option<String>,
    /// Allow changes that release held messages.
    #[serde(default)]
    release_held: bool,
    /// Allow changing the stages while there are messages or dead letters. Those keep their previous stages.
    #[serde(default)]
    live: bool,
    /// Allow removing destinations that have unacknowledged messages or dead letters.
    #[serde(default)]
    discard: bool,
    /// Change nothing, and only report the differences.
    #[serde(default)]
    dry_run: bool,
}

/// Change settings of many interfaces
///
/// This also pauses, drains and resumes them. A change that fails does not stop the others.
#[utoipa::path(post, path = "/api/v1/interfaces/update", tag = "interfaces", request_body = UpdateInterfaces,
    responses((status = 200, description = "The changes.", body = Report),
        (status = 207, description = "Some changes failed, and others were or may have been made.", body = Report)))]
async fn update_interfaces(
    caller: Caller,
    Json(body): Json<UpdateInterfaces>,
) -> BulkResult<Report> {
    bulk::run(update(caller.admin(), body).boxed()).await
}

async fn update(admin: Admin, body: UpdateInterfaces) -> BulkResult<Report> {
    let options = ChangePlanOptions {
        prefix: values::prefix(body.prefix, body.all)?,
        discard: body.discard,
        release_held: body.release_held,
        live: body.live,
        ..ChangePlanOptions::default()
    };
    body.settings
        .apply(&mut proto::InterfaceConfig::default())?;
    bulk::require_operator(&admin).await?;
    let interfaces = admin.all_interfaces(&options.prefix).await?;
    if interfaces.is_empty() && !body.all {
        let text = "no interface name begins with the prefix";
        return Err(Problem::new(StatusCode::NOT_FOUND, text));
    }
    let edit = |config: &mut proto::InterfaceConfig| {
        body.settings
            .apply(config)
            .map_err(|problem| problem.detail)
    };
    let plan = ChangePlan::from_edit(interfaces, &options, edit);
    ordo_operations::instance::check_plan(body.plan_id.as_deref(), &plan.id())?;
    let mut report = plan.carry_out(&admin, body.dry_run, &|_| {}).await?;
    if body.plan_id.is_none() {
        plan.edit_newcomers(&admin, &options, edit, &mut report)
            .await;
    }
    answer(report)
}

fn answer(report: Report) -> BulkResult<Report> {
    if report.failed > 0 && !report.may_have_changed() {
        let has_omitted_setting = report.has_omitted_setting();
        let failures = report
            .failures
            .into_iter()
            .map(|failure| match failure.line {
                Some(line) => (failure.interface, format!("line {line}: {}", failure.error)),
                None => (failure.interface, failure.error),
            });
        let mut problem = bulk::nothing_changed_error(report.failed, failures);
        if has_omitted_setting {
            problem.detail += "; give the omitted settings in the file, or add reset_omitted=true to delete that data";
        }
        return Err(problem);
    }
    Ok(bulk::answer(report.failed > 0, report))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ApplyQuery {
    /// The file's format.
    #[param(inline)]
    format: Format,
    /// The file is about the interfaces whose names begin with this. Default: all.
    #[param(min_length = 1)]
    prefix: Option<String>,
    /// The `plan_id` of a dry run. The call fails with 409 if it would not do what the dry run showed, or if an
    /// interface has since been deleted and created again, or restored.
    plan_id: Option<String>,
    /// Delete the interfaces that the file does not have, except those with `managed_by` or a name under `jms-bridge/`.
    #[serde(default)]
    prune: bool,
    /// Reset settings that the file omits even if that deletes stored data, such as kept payloads.
    #[serde(default)]
    reset_omitted: bool,
    /// Allow changes and deletions that lose messages.
    #[serde(default)]
    discard: bool,
    /// Allow changes that release held messages.
    #[serde(default)]
    release_held: bool,
    /// Allow changing the stages while there are messages or dead letters. Those keep their previous stages.
    #[serde(default)]
    live: bool,
    /// Change nothing, and only report the differences.
    #[serde(default)]
    dry_run: bool,
}

/// Make the interfaces match a file, as `ordo apply` does
///
/// If the file is invalid, or the cluster would refuse a change, none is made.
#[utoipa::path(post, path = "/api/v1/interfaces/apply", tag = "interfaces", params(ApplyQuery),
    request_body(description = "The file, at most 16 MiB.", content(("application/octet-stream"))),
    responses((status = 200, description = "The changes.", body = Report),
        (status = 207, description = "Some changes failed, and others were or may have been made.", body = Report)))]
async fn apply_interfaces(
    caller: Caller,
    Query(query): Query<ApplyQuery>,
    headers: HeaderMap,
    file: Body,
) -> BulkResult<Report> {
    if is_multipart(&headers) {
        let text = "the body must be the file itself, not a multipart upload (with curl, use --data-binary instead of -F)";
        return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    let file = body::read(file, FILE_BYTES_MAX).await?;
    bulk::run(apply(caller.admin(), query, file).boxed()).await
}

async fn apply(admin: Admin, query: ApplyQuery, file: Bytes) -> BulkResult<Report> {
    let all = query.prefix.is_none();
    let options = ChangePlanOptions {
        prefix: values::prefix(query.prefix, all)?,
        prune: query.prune,
        discard: query.discard,
        release_held: query.release_held,
        live: query.live,
        reset_omitted: query.reset_omitted,
    };
    // Check the role first, because parsing a large file is slow.
    bulk::require_operator(&admin).await?;
    let format = query.format;
    let prefix = options.prefix.clone();
    let read = spawn_blocking(move || declarations::read(&file, format, &prefix)).await;
    let declared = read.expect("the reader does not panic");
    let declared = declared.map_err(|errors| Problem::invalid("body", errors.to_string()))?;
    let interfaces = admin.all_interfaces(&options.prefix).await?;
    let plan = ChangePlan::from_declarations(declared, interfaces, &options)
        .map_err(|error| Problem::invalid("prune", error.to_string()))?;
    ordo_operations::instance::check_plan(query.plan_id.as_deref(), &plan.id())?;
    answer(plan.carry_out(&admin, query.dry_run, &|_| {}).await?)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ExportQuery {
    /// The file's format.
    #[param(inline)]
    format: Format,
    /// Only interfaces whose names begin with this.
    #[serde(default)]
    prefix: String,
}

/// Export the settings of interfaces as a file that can be applied
#[utoipa::path(get, path = "/api/v1/interfaces/export", tag = "interfaces", params(ExportQuery),
    responses((status = 200, description = "The file.", content((String = "application/toml"), (String = "text/csv")))))]
async fn export_interfaces(
    caller: Caller,
    Query(query): Query<ExportQuery>,
) -> Result<Response, Problem> {
    let _place = places::try_acquire()?;
    let interfaces = caller.admin().all_interfaces(&query.prefix).await?;
    let content_type = match query.format {
        Format::Toml => "application/toml",
        Format::Csv => "text/csv; charset=utf-8",
    };
    let file = declarations::export(&interfaces, query.format);
    Ok(([(CONTENT_TYPE, content_type)], file).into_response())
}

/// Give exactly one of `interface`, `prefix` and `all`, and at least one of `ingest` and `delivery`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ReleaseInterfaces {
    interface: Option<String>,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    /// The `plan_id` of a dry run. The call fails with 409 if it would not do what the dry run showed, or if an
    /// interface has since been deleted and created again, or restored.
    plan_id: Option<String>,
    /// The interfaces whose names begin with this.
    prefix: Option<String>,
    /// All interfaces in the caller's scope.
    #[serde(default)]
    all: bool,
    /// Accept new messages again.
    #[serde(default)]
    ingest: bool,
    /// Assign work and deliver again.
    #[serde(default)]
    delivery: bool,
    /// Change nothing, and only count.
    #[serde(default)]
    dry_run: bool,
}

/// The result of ending the holds that a restore has put on interfaces.
#[derive(Serialize, ToSchema)]
struct InterfacesReleased {
    dry_run: bool,
    /// The id of the plan. Empty if the request names an `interface`, or has neither `dry_run` nor `plan_id`.
    plan_id: String,
    /// Number of interfaces that were examined.
    interfaces: u64,
    ingest_released: u64,
    delivery_released: u64,
    /// Number of examined interfaces whose ingest is still held after this call.
    ingest_held: u64,
    /// Number of examined interfaces whose delivery is still held after this call.
    delivery_held: u64,
    /// Number of destinations that stay held because their receivers are ahead of the restored cluster.
    receivers_ahead: u64,
}

/// End the hold that a restore has put on interfaces
#[utoipa::path(post, path = "/api/v1/interfaces/release", tag = "interfaces", request_body = ReleaseInterfaces,
    responses((status = 200, description = "The counts.", body = InterfacesReleased)))]
async fn release_interfaces(
    caller: Caller,
    Json(body): Json<ReleaseInterfaces>,
) -> ApiResult<InterfacesReleased> {
    let ReleaseInterfaces {
        interface,
        instance,
        plan_id: expected,
        prefix,
        all,
        ingest,
        delivery,
        dry_run,
    } = body;
    let (name, prefix) = values::scope(interface, prefix, all)?;
    if name.is_empty() && instance.is_some() {
        return Err(Problem::invalid("instance", "it needs `interface`"));
    }
    if !name.is_empty() && expected.is_some() {
        return Err(Problem::invalid(
            "plan_id",
            "with `interface`, use `instance`",
        ));
    }
    let admin = caller.admin_for(&name, instance.as_deref())?;
    let mut plan_id = String::new();
    if name.is_empty() && (dry_run || expected.is_some()) {
        plan_id =
            ordo_operations::instance::release_plan_id(&admin, &prefix, ingest, delivery).await?;
        ordo_operations::instance::check_plan(expected.as_deref(), &plan_id)?;
    }
    let request = proto::ReleaseInterfacesRequest {
        name,
        prefix,
        all,
        ingest,
        delivery,
        dry_run,
        after: String::new(),
    };
    let done = admin.release_interfaces(request).await?;
    Ok(Json(InterfacesReleased {
        dry_run,
        plan_id,
        interfaces: done.interfaces,
        ingest_released: done.ingest_released,
        delivery_released: done.delivery_released,
        ingest_held: done.ingest_held,
        delivery_held: done.delivery_held,
        receivers_ahead: done.receivers_ahead,
    }))
}
