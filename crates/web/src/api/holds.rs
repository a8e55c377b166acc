//! API endpoints that list the holds which wait for an operator, and resolve them.

use axum::http::StatusCode;
use futures_util::FutureExt;
use ordo_client::proto;
use ordo_operations::holds::{HoldAction, HoldOutcome, HoldPlan, HoldSelection};
use ordo_operations::resend::OrderChoice;
use ordo_operations::resume::PlanError;
use ordo_operations::{HeldRow, instance};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::bulk::{self, BulkResult};
use super::caller::Caller;
use super::extract::{Json, LargeJson};
use super::values::ContentsEdit;
use super::{ApiResult, values};
use crate::app::App;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(list_holds))
        .routes(routes!(resolve_holds))
        .routes(routes!(resolve_message))
        .routes(routes!(resolve_key))
}

words! {
    /// What to do with a failed message: try it again, give it up, or try it again with the contents in `edit`.
    HoldDecision for proto::Decision { Retry, Skip, Edit }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ListHolds {
    /// Only interfaces whose names begin with this.
    #[serde(default)]
    prefix: String,
    /// Approximate number of holds on a page; default 1,000.
    #[serde(default)]
    limit: u32,
    /// The `next` of the previous page.
    after: Option<HoldCursor>,
}

/// The last hold of a page.
#[derive(Default, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct HoldCursor {
    interface: String,
    key: Option<String>,
    destination: String,
    generation: u64,
}

#[derive(Serialize, ToSchema)]
struct HoldPage {
    holds: Vec<HeldRow>,
    /// The `after` of the next request; null on the last page.
    next: Option<HoldCursor>,
    /// On the first page: the number of interfaces whose ingest is held since a restore.
    ingest_held: u64,
    /// On the first page: the number of interfaces whose delivery is held since a restore.
    delivery_held: u64,
    /// On the first page: the number of interfaces with an operator hold. Those holds are not listed in `holds`.
    operator_held: u64,
    /// On the first page: the number of interfaces that a repair holds. Those holds are not listed in `holds`.
    repair_held: u64,
}

/// List held messages, destinations and keys, and expired orders
///
/// This is a POST because the cursor may contain a key.
#[utoipa::path(post, path = "/api/v1/holds/search", tag = "holds", request_body = ListHolds,
    responses((status = 200, description = "A page.", body = HoldPage)))]
async fn list_holds(caller: Caller, Json(body): Json<ListHolds>) -> ApiResult<HoldPage> {
    let after = body.after.unwrap_or_default();
    let request = proto::ListHeldRequest {
        prefix: body.prefix,
        limit: body.limit,
        after_key: values::key("after.key", after.key.as_deref())?,
        after: after.interface,
        after_destination: after.destination,
        after_generation: after.generation,
        ..proto::ListHeldRequest::default()
    };
    let page = caller.admin().list_held(request).await?;
    let next = if page.more {
        page.held.last().map(|last| {
            let key = (!last.key.is_empty()).then(|| ordo_format::values::key_text(&last.key));
            HoldCursor {
                interface: last.interface.clone(),
                destination: if key.is_some() {
                    last.destination.clone()
                } else {
                    String::new()
                },
                key,
                generation: last.generation,
            }
        })
    } else {
        None
    };
    Ok(Json(HoldPage {
        holds: values::list(page.held),
        next,
        ingest_held: page.ingest_held,
        delivery_held: page.delivery_held,
        operator_held: page.operator_held,
        repair_held: page.repair_held,
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ResolveHolds {
    /// The id of a problem of the kind `head_held`, `destination_held`, `keys_held`, `dependency_failing` or
    /// `failed_in_outage`.
    problem: String,
    /// Only interfaces whose names begin with this.
    prefix: Option<String>,
    /// Only this interface. Not together with `prefix`.
    interface: Option<String>,
    /// Only the holds with this reason: an `id` of the plan's `reasons`, or of their `exact` ones.
    reason_id: Option<String>,
    decision: HoldAction,
    /// Change nothing, and only return the plan.
    #[serde(default)]
    dry_run: bool,
    /// The `plan_id` of a dry run. The call fails with 409 if it would not do what the dry run showed, or if an
    /// interface has since been deleted and created again, or restored.
    plan_id: Option<String>,
    /// If later messages with the same keys were delivered, send them again afterward, to restore the order. For a
    /// message without a key, this applies to all later messages.
    #[serde(default)]
    repeat_later: bool,
    /// Send the messages even if later messages with the same keys were delivered, and do not send those again. Without
    /// this option or `repeat_later`, such a call fails with 409 and changes nothing.
    #[serde(default)]
    out_of_order: bool,
}

#[derive(Serialize, ToSchema)]
struct HoldsResolved {
    plan: HoldPlan,
    /// The result of deciding the holds; null for a dry run.
    outcome: Option<HoldOutcome>,
}

/// Retry or skip all holds of a problem
///
/// Each decision names the turn or generation that this call has read. For an outage, `retry` also redrives its dead
/// letters, and needs the `plan_id` of a dry run if it repeats messages of other keys. If the problem has final
/// rejections, `retry` sends them too, and `skip` dismisses only them.
#[utoipa::path(post, path = "/api/v1/holds/resolve", tag = "holds", request_body = ResolveHolds,
    responses((status = 200, description = "The result.", body = HoldsResolved),
        (status = 207, description = "Some holds may remain.", body = HoldsResolved)))]
async fn resolve_holds(
    caller: Caller,
    Json(body): Json<ResolveHolds>,
) -> BulkResult<HoldsResolved> {
    bulk::run(resolve_all(caller, body).boxed()).await
}

async fn resolve_all(caller: Caller, body: ResolveHolds) -> BulkResult<HoldsResolved> {
    if body.prefix.is_some() && body.interface.is_some() {
        let text = "give either a prefix or an interface";
        return Err(Problem::invalid("prefix", text));
    }
    let given = |field: &'static str, value: Option<String>| match value.as_deref() {
        Some("") => Err(Problem::invalid(field, "it must not be empty")),
        _ => Ok(value.unwrap_or_default()),
    };
    let selection = HoldSelection {
        problem_id: given("problem", Some(body.problem))?,
        prefix: given("prefix", body.prefix)?,
        interface: given("interface", body.interface)?,
        reason_id: given("reason_id", body.reason_id)?,
    };
    let admin = caller.admin();
    bulk::require_operator(&admin).await?;
    let holds = selection.decidable(&admin, body.decision).await?;
    let mut plan = HoldPlan::prepare(
        &admin,
        holds.until_preview(body.plan_id.as_deref()),
        body.decision,
        OrderChoice {
            repeat_later: body.repeat_later,
            out_of_order: body.out_of_order,
        },
    )
    .await?;
    instance::check_plan(body.plan_id.as_deref(), &plan.plan_id)?;
    let in_order = plan.check_order(body.dry_run || body.plan_id.is_some());
    if !body.dry_run {
        in_order.clone()?;
    }
    let risks = plan.risks_to_accept();
    if !risks.is_empty() && !body.dry_run && body.plan_id.is_none() {
        let text = format!(
            "{} To accept this, give the plan_id {}.",
            risks.join(" "),
            plan.plan_id
        );
        return Err(Problem::new(StatusCode::CONFLICT, text));
    }
    plan.describe_repairs();
    plan.effects.extend(plan.warnings());
    let refusal = in_order.err();
    plan.effects
        .extend(refusal.map(|error| format!("Without dry_run, this fails with: {error}")));
    let outcome = if body.dry_run {
        None
    } else {
        Some(plan.run(&admin, &|| {}).await)
    };
    let unchanged = outcome
        .as_ref()
        .filter(|outcome| outcome.resolved + outcome.unknown == 0);
    if let Some(error) = unchanged.and_then(|outcome| outcome.error.clone()) {
        return Err(error.into());
    }
    let has_failures = outcome.as_ref().is_some_and(|outcome| outcome.left() > 0);
    Ok(bulk::answer(has_failures, HoldsResolved { plan, outcome }))
}

impl From<PlanError> for Problem {
    fn from(error: PlanError) -> Self {
        match error {
            PlanError::Call(error) => error.into(),
            PlanError::NotFound(text) => Self::new(StatusCode::NOT_FOUND, text),
            PlanError::WrongKind(text) => Self::new(StatusCode::CONFLICT, text),
        }
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ResolveMessage {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    sequence: u64,
    /// The destination that refused the message; empty if the message failed in a stage.
    #[serde(default)]
    destination: String,
    /// The `turn` from an earlier response. The call fails with 409 if another decision came first. 0: any turn.
    #[serde(default)]
    turn: u32,
    decision: HoldDecision,
    edit: Option<ContentsEdit>,
}

#[derive(Serialize, ToSchema)]
struct MessageResolved {
    /// The turn after the decision.
    turn: u32,
    /// Number of sequences that the decision released.
    released: u64,
}

/// Retry, skip or edit a held message
#[utoipa::path(post, path = "/api/v1/message/resolve", tag = "holds", request_body = ResolveMessage,
    responses((status = 200, description = "The result.", body = MessageResolved)))]
async fn resolve_message(
    caller: Caller,
    LargeJson(body): LargeJson<ResolveMessage>,
) -> ApiResult<MessageResolved> {
    let admin = caller.admin_for(&body.interface, body.instance.as_deref())?;
    let request = proto::ResolveMessageRequest {
        interface: body.interface,
        sequence: body.sequence,
        destination: body.destination,
        turn: body.turn,
        decision: body.decision.into(),
        edit: values::edit(body.edit)?,
    };
    let answer = admin.resolve_message(request).await?;
    Ok(Json(MessageResolved {
        turn: answer.turn,
        released: answer.released,
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ResolveKey {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    /// The hold's `generation` from an earlier response.
    generation: u64,
    /// The destination for which the key is held; empty after a failure in a stage.
    #[serde(default)]
    destination: String,
    decision: HoldDecision,
    edit: Option<ContentsEdit>,
    /// If later messages with the same keys were delivered, send them again afterward, to restore the order. For a
    /// message without a key, this applies to all later messages.
    #[serde(default)]
    repeat_later: bool,
    /// Send the messages even if later messages with the same keys were delivered, and do not send those again. Without
    /// this option or `repeat_later`, such a call fails with 409 and changes nothing.
    #[serde(default)]
    out_of_order: bool,
}

#[derive(Serialize, ToSchema)]
struct KeyResolved {
    /// The first of the new sequences under which the key's messages joined the end of the queue.
    first_sequence: u64,
    /// Number of the key's messages that joined the end of the queue.
    messages: u64,
}

/// End the hold of a key
///
/// The decision is about the message that failed. The key's other messages enter again at the tail, in their order.
#[utoipa::path(post, path = "/api/v1/key/resolve", tag = "holds", request_body = ResolveKey,
    responses((status = 200, description = "The result.", body = KeyResolved)))]
async fn resolve_key(
    caller: Caller,
    LargeJson(body): LargeJson<ResolveKey>,
) -> ApiResult<KeyResolved> {
    let admin = caller.admin_for(&body.interface, body.instance.as_deref())?;
    let request = proto::ResolveKeyRequest {
        interface: body.interface,
        generation: body.generation,
        destination: body.destination,
        decision: body.decision.into(),
        edit: values::edit(body.edit)?,
        repeat_later: body.repeat_later,
        out_of_order: body.out_of_order,
        ..proto::ResolveKeyRequest::default()
    };
    let answer = admin.resolve_key(request).await?;
    Ok(Json(KeyResolved {
        first_sequence: answer.first_sequence,
        messages: answer.messages,
    }))
}
