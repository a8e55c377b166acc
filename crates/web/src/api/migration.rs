//! API endpoints that migrate an interface between Ordo and another system: operator holds, setting the first sequence,
//! and switching over or back.

use futures_util::FutureExt;
use ordo_client::CallError;
use ordo_operations::controls::{self, Control, ControlOutcome, ControlPlan, ControlSelection};
use ordo_operations::{Interface, instance};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::bulk::{self, BulkResult};
use super::caller::Caller;
use super::extract::Json;
use super::{ApiResult, values};
use crate::app::App;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(hold_delivery))
        .routes(routes!(end_delivery_hold))
        .routes(routes!(set_first_sequence))
        .routes(routes!(switch_back))
        .routes(routes!(switch_over))
        .routes(routes!(control_interfaces))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct HoldDelivery {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    /// The destination to hold. Default: all destinations of the interface.
    destination: Option<String>,
    /// The reason to show with the hold. At most 255 bytes, without patient data.
    #[serde(default)]
    reason: String,
}

#[derive(Serialize, ToSchema)]
struct OperatorHoldsChanged {
    interface: Interface,
    /// The destinations that this call has changed; empty if all were in the requested state already.
    destinations: Vec<String>,
}

/// Put an operator hold on destinations, so that nothing more is sent
///
/// A destination has one hold for each reason, at most 8. The calls that resume deliveries do not end it.
#[utoipa::path(post, path = "/api/v1/delivery/hold", tag = "deliveries", request_body = HoldDelivery,
    responses((status = 200, description = "They are held.", body = OperatorHoldsChanged)))]
async fn hold_delivery(
    caller: Caller,
    Json(body): Json<HoldDelivery>,
) -> ApiResult<OperatorHoldsChanged> {
    let destination = values::optional_filter("destination", body.destination)?;
    let held = caller
        .admin_for(&body.interface, body.instance.as_deref())?
        .hold_delivery(&body.interface, &destination, &body.reason)
        .await?;
    Ok(Json(OperatorHoldsChanged {
        interface: held.interface.unwrap_or_default().into(),
        destinations: held.destinations,
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct EndDeliveryHold {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    /// The destination whose holds end. Default: all destinations of the interface.
    destination: Option<String>,
    /// With `destination`: the destination's `turn` from an earlier response. The call fails with 409 if the turn has
    /// changed, so that it cannot end a later hold. 0: any turn.
    #[serde(default)]
    turn: u32,
    /// End only the holds with exactly this reason, which may be empty. Default: all.
    reason: Option<String>,
}

/// End the operator holds of destinations
///
/// Holds with another `reason`, other kinds of hold and suspensions remain.
#[utoipa::path(post, path = "/api/v1/delivery/end-hold", tag = "deliveries", request_body = EndDeliveryHold,
    responses((status = 200, description = "The selected holds have ended.", body = OperatorHoldsChanged)))]
async fn end_delivery_hold(
    caller: Caller,
    Json(body): Json<EndDeliveryHold>,
) -> ApiResult<OperatorHoldsChanged> {
    let destination = values::optional_filter("destination", body.destination)?;
    if body.turn != 0 && destination.is_empty() {
        return Err(Problem::invalid("turn", "it needs `destination`"));
    }
    let name = &body.interface;
    let turn = Some(body.turn);
    let admin = caller.admin_for(name, body.instance.as_deref())?;
    let ended = match &body.reason {
        Some(reason) => {
            admin
                .end_delivery_hold_for(name, &destination, turn, reason)
                .await?
        }
        None => admin.end_delivery_hold(name, &destination, turn).await?,
    };
    Ok(Json(OperatorHoldsChanged {
        interface: ended.interface.unwrap_or_default().into(),
        destinations: ended.destinations,
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SetFirstSequence {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    /// The sequence of the interface's first message, from 1 to 10^14. The current value is always accepted, and
    /// changes nothing unless the first sequence is pending.
    first_sequence: u64,
}

/// Set the sequence of the first message of an interface that has never had one
#[utoipa::path(post, path = "/api/v1/interface/first-sequence", tag = "interfaces", request_body = SetFirstSequence,
    responses((status = 200, description = "The interface.", body = Interface)))]
async fn set_first_sequence(
    caller: Caller,
    Json(body): Json<SetFirstSequence>,
) -> ApiResult<Interface> {
    let interface = caller
        .admin_for(&body.interface, body.instance.as_deref())?
        .set_first_sequence(&body.interface, body.first_sequence)
        .await?;
    Ok(Json(interface.into()))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SwitchInterface {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct InterfaceSwitched {
    interface: Interface,
    /// False if the call changed nothing, because the requested state had been reached already.
    changed: bool,
}

/// Mark an interface as switched back to another system
///
/// It must be draining, drained and without dead letters. It then refuses new messages, whatever its settings say.
#[utoipa::path(post, path = "/api/v1/interface/switch-back", tag = "interfaces", request_body = SwitchInterface,
    responses((status = 200, description = "It is switched back.", body = InterfaceSwitched)))]
async fn switch_back(
    caller: Caller,
    Json(body): Json<SwitchInterface>,
) -> ApiResult<InterfaceSwitched> {
    switch(&caller, body, true).await
}

/// Switch an interface that was switched back over to Ordo again
///
/// This also ends its draining, and puts an operator hold on every destination.
#[utoipa::path(post, path = "/api/v1/interface/switch-over", tag = "interfaces", request_body = SwitchInterface,
    responses((status = 200, description = "It is not switched back.", body = InterfaceSwitched)))]
async fn switch_over(
    caller: Caller,
    Json(body): Json<SwitchInterface>,
) -> ApiResult<InterfaceSwitched> {
    switch(&caller, body, false).await
}

async fn switch(
    caller: &Caller,
    body: SwitchInterface,
    forwarding: bool,
) -> ApiResult<InterfaceSwitched> {
    let switched = caller
        .admin_for(&body.interface, body.instance.as_deref())?
        .set_forwarding(&body.interface, forwarding)
        .await?;
    Ok(Json(InterfaceSwitched {
        interface: switched.interface.unwrap_or_default().into(),
        changed: switched.changed,
    }))
}

/// The action for each selected interface. It has the same effect as the call of that name has on a single interface.
#[derive(Clone, Copy, PartialEq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ControlAction {
    Hold,
    EndHold,
    SwitchBack,
    SwitchOver,
}

/// Give `problem`, `prefix` or `all`. A prefix also narrows a problem.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ControlInterfaces {
    action: ControlAction,
    /// Select the interfaces that the problem with this id affects. For `end_hold`, the problem must be of the kind
    /// `operator_hold`, and only its holds end.
    problem: Option<String>,
    /// The interfaces whose names begin with this.
    prefix: Option<String>,
    /// All interfaces in the caller's scope.
    #[serde(default)]
    all: bool,
    /// For `hold` and `end_hold`: only destinations of this name.
    destination: Option<String>,
    /// For `hold`: the reason to show with the holds, at most 255 bytes and without patient data. For `end_hold`: end
    /// only the holds with exactly this reason.
    reason: Option<String>,
    /// Change nothing, and only return the plan.
    #[serde(default)]
    dry_run: bool,
    /// The `plan_id` of a dry run. The call fails with 409 if it would not do what the dry run showed, or if an
    /// interface has since been deleted and created again, or restored.
    plan_id: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct InterfacesControlled {
    plan: ControlPlan,
    /// The result of changing the interfaces; null for a dry run.
    outcome: Option<ControlOutcome>,
}

/// Hold deliveries, end operator holds, switch back or switch over, on many interfaces
///
/// A change that fails does not stop the others.
#[utoipa::path(post, path = "/api/v1/interfaces/control", tag = "interfaces", request_body = ControlInterfaces,
    responses((status = 200, description = "The result.", body = InterfacesControlled),
        (status = 207, description = "It failed for some, and others were or may have been changed.", body = InterfacesControlled)))]
async fn control_interfaces(
    caller: Caller,
    Json(body): Json<ControlInterfaces>,
) -> BulkResult<InterfacesControlled> {
    bulk::run(control_all(caller, body).boxed()).await
}

async fn control_all(caller: Caller, body: ControlInterfaces) -> BulkResult<InterfacesControlled> {
    if body.reason.is_some()
        && ![ControlAction::Hold, ControlAction::EndHold].contains(&body.action)
    {
        return Err(Problem::invalid(
            "reason",
            "it needs the action `hold` or `end_hold`",
        ));
    }
    let control = match body.action {
        ControlAction::Hold => Control::Hold {
            reason: body.reason.unwrap_or_default(),
        },
        ControlAction::EndHold => Control::EndHold {
            reason: body.reason,
        },
        _ if body.destination.is_some() => {
            let text = "it needs the action `hold` or `end_hold`";
            return Err(Problem::invalid("destination", text));
        }
        ControlAction::SwitchBack => Control::SwitchBack,
        ControlAction::SwitchOver => Control::SwitchOver,
    };
    let all = body.all || (body.problem.is_some() && body.prefix.is_none());
    let selection = ControlSelection {
        interface: None,
        names: None,
        prefix: values::prefix(body.prefix, all)?,
        problem_id: values::optional_filter("problem", body.problem)?,
        destination: values::optional_filter("destination", body.destination)?,
    };
    let admin = caller.admin();
    bulk::require_operator(&admin).await?;
    let plan = controls::plan(&admin, control, &selection).await?;
    instance::check_plan(body.plan_id.as_deref(), &plan.plan_id)?;
    if body.dry_run && plan.refused() > 0 {
        let refused = plan
            .interfaces
            .iter()
            .filter(|planned| !planned.refusal.is_empty());
        let failures = refused.map(|planned| (planned.interface.clone(), planned.refusal.clone()));
        return Err(bulk::nothing_changed_error(plan.refused(), failures));
    }
    let outcome = if body.dry_run {
        None
    } else {
        let (outcome, _) = plan
            .run_with_newcomers(&admin, body.plan_id.is_none().then_some(&selection))
            .await?;
        Some(unless_all_failed(outcome)?)
    };
    let has_failures = outcome
        .as_ref()
        .is_some_and(|outcome| outcome.failed + outcome.unfinished > 0);
    Ok(bulk::answer(
        has_failures,
        InterfacesControlled { plan, outcome },
    ))
}

fn unless_all_failed(mut outcome: ControlOutcome) -> Result<ControlOutcome, Problem> {
    let error = outcome.error.take();
    if outcome.changed > 0 {
        return Ok(outcome);
    }
    match error {
        None => Ok(outcome),
        Some(CallError::Refused(_)) => {
            let failures = outcome.failures.into_iter();
            let failures = failures.map(|failure| (failure.interface, failure.error));
            Err(bulk::nothing_changed_error(outcome.failed, failures))
        }
        Some(error) => Err(error.into()),
    }
}
