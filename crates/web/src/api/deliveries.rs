//! API endpoints that resume or skip deliveries to a destination, mark them as received, and record or dismiss a
//! receiver's late replies.

use axum::http::StatusCode;
use futures_util::FutureExt;
use ordo_client::{CallError, proto};
use ordo_operations::instance;
use ordo_operations::resume::{self, BlockedDelivery, ResumeOutcome, ResumeSelection};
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
        .routes(routes!(resume_delivery))
        .routes(routes!(resume_deliveries))
        .routes(routes!(skip_delivery))
        .routes(routes!(mark_received))
        .routes(routes!(note_delivery))
        .routes(routes!(dismiss_rejections))
}

#[derive(Serialize, ToSchema)]
struct DestinationTurn {
    /// The destination's turn now.
    turn: u32,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ResumeDelivery {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    destination: String,
    /// The destination's `turn` from an earlier response. The call fails with 409 if the turn has changed. 0: any turn.
    #[serde(default)]
    turn: u32,
    /// Also end the hold of a receiver that is ahead after a restore, which then receives messages again.
    #[serde(default)]
    even_if_ahead: bool,
}

/// End a destination's suspension or hold, so that its next message is sent now
///
/// An operator hold remains; `/api/v1/delivery/end-hold` ends that.
#[utoipa::path(post, path = "/api/v1/delivery/resume", tag = "deliveries", request_body = ResumeDelivery,
    responses((status = 200, description = "It is resumed.", body = DestinationTurn)))]
async fn resume_delivery(
    caller: Caller,
    Json(body): Json<ResumeDelivery>,
) -> ApiResult<DestinationTurn> {
    let admin = caller.admin_for(&body.interface, body.instance.as_deref())?;
    let interface = &body.interface;
    let destination = &body.destination;
    let turn = if body.even_if_ahead {
        admin
            .resume_delivery(interface, destination, Some(body.turn))
            .await?
    } else {
        admin
            .resume_delivery_unless_ahead(interface, destination, body.turn)
            .await?
    };
    Ok(Json(DestinationTurn { turn }))
}

/// Give `problem`, `prefix` or `all`. A prefix also narrows a problem.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ResumeDeliveries {
    /// Select the destinations that the problem with this id affects.
    problem: Option<String>,
    /// The interfaces whose names begin with this.
    prefix: Option<String>,
    /// All interfaces in the caller's scope.
    #[serde(default)]
    all: bool,
    /// Only destinations of this name.
    destination: Option<String>,
    /// Change nothing, and only list the deliveries.
    #[serde(default)]
    dry_run: bool,
    /// The `plan_id` of a dry run. The call fails with 409 if it would not do what the dry run showed, or if an
    /// interface has since been deleted and created again, or restored.
    plan_id: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct DeliveriesResumed {
    /// The id of the plan. A request with this `plan_id` is refused if it would do anything else.
    plan_id: String,
    /// The suspended and held destinations that were selected.
    deliveries: Vec<BlockedDelivery>,
    /// Number of destinations that were left out because their receivers are ahead of the cluster after a restore.
    ahead: u64,
    /// Number of selected destinations that have an operator hold, which stays.
    operator_holds: u64,
    /// The result of resuming the destinations; null for a dry run.
    outcome: Option<ResumeOutcome>,
}

/// Resume the suspended and held destinations of many interfaces
///
/// Operator holds remain.
#[utoipa::path(post, path = "/api/v1/deliveries/resume", tag = "deliveries", request_body = ResumeDeliveries,
    responses((status = 200, description = "The result.", body = DeliveriesResumed),
        (status = 207, description = "It failed for some, and others were resumed.", body = DeliveriesResumed)))]
async fn resume_deliveries(
    caller: Caller,
    Json(body): Json<ResumeDeliveries>,
) -> BulkResult<DeliveriesResumed> {
    bulk::run(resume_all(caller, body).boxed()).await
}

async fn resume_all(caller: Caller, body: ResumeDeliveries) -> BulkResult<DeliveriesResumed> {
    let all = body.all || (body.problem.is_some() && body.prefix.is_none());
    let selection = ResumeSelection {
        prefix: values::prefix(body.prefix, all)?,
        names: None,
        problem_id: values::optional_filter("problem", body.problem)?,
        destination: values::optional_filter("destination", body.destination)?,
        position_holds: false,
        behind_holds: false,
    };
    let admin = caller.admin();
    bulk::require_operator(&admin).await?;
    let plan = resume::plan(&admin, &selection).await?;
    instance::check_plan(body.plan_id.as_deref(), &plan.plan_id)?;
    let outcome = if body.dry_run {
        None
    } else {
        Some(unless_all_failed(plan.run(&admin).await)?)
    };
    let has_failures = outcome
        .as_ref()
        .is_some_and(|outcome| outcome.failed + outcome.unfinished > 0);
    Ok(bulk::answer(
        has_failures,
        DeliveriesResumed {
            plan_id: plan.plan_id,
            deliveries: plan.deliveries,
            ahead: plan.ahead,
            operator_holds: plan.operator_holds,
            outcome,
        },
    ))
}

fn unless_all_failed(mut outcome: ResumeOutcome) -> Result<ResumeOutcome, Problem> {
    let error = outcome.error.take();
    if outcome.resumed + outcome.retried > 0 {
        return Ok(outcome);
    }
    match error {
        None => Ok(outcome),
        Some(CallError::Refused(_)) => {
            let failures = outcome.failures.into_iter().map(|failure| {
                (
                    failure.interface,
                    format!("destination {}: {}", failure.destination, failure.error),
                )
            });
            Err(bulk::nothing_changed_error(outcome.failed, failures))
        }
        Some(error) => Err(error.into()),
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SkipDelivery {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    destination: String,
    /// The sequence to skip, which must be the destination's checkpoint + 1.
    sequence: u64,
    /// The destination's `turn` from an earlier response. The call fails with 409 if the turn has changed.
    turn: u32,
}

/// Give up the message that blocks a destination, which makes it a dead letter
#[utoipa::path(post, path = "/api/v1/delivery/skip", tag = "deliveries", request_body = SkipDelivery,
    responses((status = 200, description = "It is skipped.", body = DestinationTurn)))]
async fn skip_delivery(
    caller: Caller,
    Json(body): Json<SkipDelivery>,
) -> ApiResult<DestinationTurn> {
    let admin = caller.admin_for(&body.interface, body.instance.as_deref())?;
    let turn = admin
        .skip_delivery(&body.interface, &body.destination, body.sequence, body.turn)
        .await?;
    Ok(Json(DestinationTurn { turn }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MarkReceived {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    destination: String,
    /// The receiver has every message through this sequence.
    through_sequence: u64,
}

#[derive(Serialize, ToSchema)]
struct MarkedReceived {
    /// The destination's checkpoint now.
    checkpoint: u64,
    /// Sequences through this one count as acknowledged once they are released; 0 if the checkpoint has reached it.
    received_through: u64,
}

/// Declare that a receiver already has messages, so that they are not sent
///
/// This also ends the hold of a receiver that is ahead after a restore.
#[utoipa::path(post, path = "/api/v1/delivery/received", tag = "deliveries", request_body = MarkReceived,
    responses((status = 200, description = "The destination's position.", body = MarkedReceived)))]
async fn mark_received(
    caller: Caller,
    Json(body): Json<MarkReceived>,
) -> ApiResult<MarkedReceived> {
    let admin = caller.admin_for(&body.interface, body.instance.as_deref())?;
    let state = admin
        .mark_received(&body.interface, &body.destination, body.through_sequence)
        .await?;
    Ok(Json(MarkedReceived {
        checkpoint: state.checkpoint,
        received_through: state.received_through,
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NoteDelivery {
    interface: String,
    destination: String,
    sequence: u64,
    /// The epoch under which the message was delivered.
    epoch: u64,
    /// The name of the receiver's reply, such as `AE`; at most 32 bytes.
    code: String,
    /// The text of the receiver's reply, without patient data. It is cut to 1,024 bytes.
    text: String,
    /// The receiver rejects the message, which is a problem until an operator has dealt with it. The HL7 codes `AE`, `AR`,
    /// `CE` and `CR` imply this.
    #[serde(default)]
    is_rejection: bool,
}

/// Add a receiver's late reply to the events of a delivered message
///
/// Needs the role `consumer`.
#[utoipa::path(post, path = "/api/v1/delivery/note", tag = "deliveries", request_body = NoteDelivery,
    responses((status = 204, description = "It is stored.")))]
async fn note_delivery(
    caller: Caller,
    Json(body): Json<NoteDelivery>,
) -> Result<StatusCode, Problem> {
    let request = proto::NoteDeliveryRequest {
        interface: body.interface,
        destination: body.destination,
        sequence: body.sequence,
        epoch: body.epoch,
        code: body.code,
        text: body.text,
        is_rejection: body.is_rejection,
        ..Default::default()
    };
    caller.admin().note_delivery(request).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DismissRejections {
    interface: String,
    /// The interface's `instance` from an earlier response. The call fails with 409 if the interface has since been
    /// deleted and created again, or restored.
    instance: Option<String>,
    destination: String,
    /// The 1 to 10,000 sequences to dismiss. Omit this field to dismiss all open rejections of the destination.
    #[schema(min_items = 1)]
    sequences: Option<Vec<u64>>,
    /// Dismiss this many of the rejections that match no message, instead of those of known messages.
    #[schema(value_type = Option<u64>, minimum = 1)]
    unmatched: Option<std::num::NonZeroU64>,
    /// Dismiss the overdue application replies instead of rejections.
    #[serde(default)]
    overdue: bool,
}

#[derive(Serialize, ToSchema)]
struct RejectionsDismissed {
    dismissed: u64,
    /// Number of the destination's late rejections that are still open.
    left: u64,
}

/// Record that messages which the receiver rejected after their delivery need no resend
#[utoipa::path(post, path = "/api/v1/delivery/dismiss", tag = "deliveries", request_body = DismissRejections,
    responses((status = 200, description = "The counts.", body = RejectionsDismissed)))]
async fn dismiss_rejections(
    caller: Caller,
    Json(body): Json<DismissRejections>,
) -> ApiResult<RejectionsDismissed> {
    if body.sequences.as_ref().is_some_and(Vec::is_empty) {
        return Err(Problem::invalid(
            "sequences",
            "it is empty; omit it to dismiss all",
        ));
    }
    let admin = caller.admin_for(&body.interface, body.instance.as_deref())?;
    let request = proto::DismissRejectionsRequest {
        final_rejections: false,
        interface: body.interface,
        destination: body.destination,
        sequences: body.sequences.unwrap_or_default(),
        unmatched: body.unmatched.map_or(0, u64::from),
        overdue: body.overdue,
    };
    let answer = admin.dismiss_rejections(request).await?;
    Ok(Json(RejectionsDismissed {
        dismissed: answer.dismissed,
        left: answer.left,
    }))
}
