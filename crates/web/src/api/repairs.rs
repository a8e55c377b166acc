//! The API endpoint that shows an interface's open repairs, and finishes, abandons or accepts them.

use ordo_operations::browse::MessageListFilter;
use ordo_operations::instance;
use ordo_operations::repairs::OpenRepairs;
use ordo_operations::resend::RepairPlan;
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::ApiResult;
use super::caller::Caller;
use super::extract::Json;
use crate::app::App;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default().routes(routes!(decide_repair))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DecideRepair {
    interface: String,
    /// Abandon the remaining steps of the repair that has this `id`.
    abandon: Option<String>,
    /// Complete the repair that is stored or has begun.
    #[serde(default)]
    finish: bool,
    /// Accept the differences between a repair's result and its preview that were listed with this `plan_id`. The call
    /// fails with 409 if they have changed.
    accept: Option<String>,
}

/// Show what is open of an interface's repairs, or decide about it
///
/// With `interface` alone it changes nothing. The status lists the interfaces that have an open repair.
#[utoipa::path(post, path = "/api/v1/interface/open-repair", tag = "messages", request_body = DecideRepair,
    responses((status = 200, description = "What is open afterward.", body = OpenRepairs)))]
async fn decide_repair(caller: Caller, Json(body): Json<DecideRepair>) -> ApiResult<OpenRepairs> {
    let admin = caller.admin();
    // Look the interface up first, so that an empty name fails. In the filter, an empty name would select all
    // interfaces.
    let interface = admin.get_interface(&body.interface).await?.name;
    let scope = MessageListFilter {
        interface,
        ..MessageListFilter::default()
    };
    let open = OpenRepairs::read(&admin, &scope).await?;
    if let Some(plan_id) = &body.accept {
        instance::check_plan(Some(plan_id), &open.plan_id)?;
        open.accept(&admin).await?;
    }
    if let Some(id) = &body.abandon {
        open.abandon(&admin, id).await?;
    }
    if body.finish {
        RepairPlan::unfinished(&admin, &scope)
            .await?
            .execute(&admin, false, || true)
            .await?;
    }
    Ok(Json(OpenRepairs::read(&admin, &scope).await?))
}
