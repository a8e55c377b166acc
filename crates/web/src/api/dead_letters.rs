//! API endpoints that read, redrive and discard dead letters, singly or in bulk across interfaces.

use axum::http::StatusCode;
use futures_util::FutureExt;
use ordo_client::proto;
use ordo_operations::DeadLetter;
use ordo_operations::dead_letters::{
    Action, DeadLetterCriteria, DeadLetterPlan, InterfaceOutcome, Outcome, Page, Summary,
};
use ordo_operations::resend::OrderChoice;
use ordo_wire::units::counted;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::bulk::{self, BulkResult};
use super::caller::Caller;
use super::extract::{Json, LargeJson, Query};
use super::values::{CALLS_PER_PAGE, ContentsEdit};
use super::{ApiResult, values};
use crate::app::App;
use crate::problem::Problem;

const PAGE_DEFAULT: u32 = 100;
const PAGE_MAX: u32 = 1_000;
/// Maximum number of calls to the cluster for one summary of dead letters. The limit is high because a summary is not
/// paginated.
const CALLS_PER_SUMMARY: usize = 200;
/// Maximum number of additional calls that break a summary's dead letter groups down by exact reason text.
const CALLS_FOR_REASONS: usize = 10;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(search_dead_letters))
        .routes(routes!(summarize_dead_letters))
        .routes(routes!(redrive_dead_letters))
        .routes(routes!(discard_dead_letters))
        .routes(routes!(get_dead_letter))
        .routes(routes!(redrive_dead_letter))
        .routes(routes!(discard_dead_letter))
}

words! {
    /// Why a message became a dead letter.
    CauseName for proto::DeadLetterCause {
        Rejected, Attempts, Losses, Deadline, HeldKey, DeliveryRejected, DeliveryAttempts, DeliveryLosses,
    }
}

/// Selects dead letters. Every field that is given has to match.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct LetterFilter {
    /// The id of a group, from a summary or a problem, or that of one of a group's exact `reasons`.
    group: Option<String>,
    /// With `group`: pass the `last_failed_at_ms` of the group's problem to select only the dead letters that the
    /// problem has counted.
    #[serde(default)]
    as_counted: u64,
    /// Only dead letters that failed in this stage.
    stage: Option<String>,
    /// Only dead letters that this destination refused.
    destination: Option<String>,
    cause: Option<CauseName>,
    /// Only dead letters whose reason contains this text, ignoring case.
    reason: Option<String>,
    /// Only dead letters with this key. Needs the role `reader`, and is audited.
    key: Option<String>,
    /// Failed at or after this time.
    #[serde(default)]
    failed_from_ms: u64,
    /// Failed before this time.
    #[serde(default)]
    failed_before_ms: u64,
    /// Only this sequence and earlier ones.
    #[serde(default)]
    through_sequence: u64,
}

impl LetterFilter {
    fn select(self, prefix: String, interface: String) -> Result<DeadLetterCriteria, Problem> {
        let filter = proto::DeadLetterFilter {
            group: values::optional_filter("filter.group", self.group)?,
            stage: values::optional_filter("filter.stage", self.stage)?,
            destination: values::optional_filter("filter.destination", self.destination)?,
            reason: values::optional_filter("filter.reason", self.reason)?,
            cause: self.cause.map_or(0, i32::from),
            key: values::key("filter.key", self.key.as_deref())?,
            failed_from_ms: self.failed_from_ms,
            failed_before_ms: match (self.as_counted, self.failed_before_ms) {
                (0, before_ms) => before_ms,
                (last_ms, 0) => last_ms.saturating_add(1),
                (last_ms, before_ms) => before_ms.min(last_ms.saturating_add(1)),
            },
            through_sequence: self.through_sequence,
            as_counted: self.as_counted > 0,
        };
        Ok(DeadLetterCriteria {
            prefix,
            interface,
            names: None,
            filter,
        })
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SearchDeadLetters {
    /// Only interfaces whose names begin with this.
    #[serde(default)]
    prefix: String,
    /// Only this interface.
    #[serde(default)]
    interface: String,
    #[serde(default)]
    filter: LetterFilter,
    /// Approximate number of dead letters on a page; default 100, at most 1,000.
    #[serde(default)]
    limit: u32,
    /// The `next_cursor` of the previous page.
    #[serde(default)]
    cursor: String,
}

/// List dead letters, by interface and sequence
///
/// Continue while there is a `next_cursor`: a page may be empty although later ones are not.
#[utoipa::path(post, path = "/api/v1/dead-letters/search", tag = "dead letters", request_body = SearchDeadLetters,
    responses((status = 200, description = "A page.", body = Page)))]
async fn search_dead_letters(
    caller: Caller,
    Json(body): Json<SearchDeadLetters>,
) -> ApiResult<Page> {
    let selection = body.filter.select(body.prefix, body.interface)?;
    let limit = match body.limit {
        0 => PAGE_DEFAULT,
        limit => limit.min(PAGE_MAX),
    };
    Ok(Json(
        selection
            .page(&caller.admin(), &body.cursor, limit, CALLS_PER_PAGE)
            .await?,
    ))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SummarizeDeadLetters {
    /// Only interfaces whose names begin with this.
    #[serde(default)]
    prefix: String,
    /// Only this interface.
    #[serde(default)]
    interface: String,
    #[serde(default)]
    filter: LetterFilter,
}

/// Count dead letters by reason and by interface
#[utoipa::path(post, path = "/api/v1/dead-letters/summary", tag = "dead letters", request_body = SummarizeDeadLetters,
    responses((status = 200, description = "The counts.", body = Summary)))]
async fn summarize_dead_letters(
    caller: Caller,
    Json(body): Json<SummarizeDeadLetters>,
) -> ApiResult<Summary> {
    let selection = body.filter.select(body.prefix, body.interface)?;
    let admin = caller.admin();
    let mut summary = selection.summarize(&admin, CALLS_PER_SUMMARY).await?;
    selection
        .count_reasons(&admin, &mut summary, CALLS_FOR_REASONS)
        .await?;
    Ok(Json(summary))
}

/// Give exactly one of `interface`, `prefix` and `all`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ChangeDeadLetters {
    interface: Option<String>,
    /// The interfaces whose names begin with this.
    prefix: Option<String>,
    /// All interfaces in the caller's scope.
    #[serde(default)]
    all: bool,
    #[serde(default)]
    filter: LetterFilter,
    /// Change nothing, and only report the effect.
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

/// Redrive the dead letters that match a filter
///
/// Those that are not released keep their place. The others enter at the tail, in their order, and the waiting
/// messages of their keys move behind them.
#[utoipa::path(post, path = "/api/v1/dead-letters/redrive", tag = "dead letters", request_body = ChangeDeadLetters,
    responses((status = 200, description = "The effect.", body = Outcome),
        (status = 207, description = "Some failed or were left out because their key is held, and others were or may have been changed.", body = Outcome)))]
async fn redrive_dead_letters(
    caller: Caller,
    Json(body): Json<ChangeDeadLetters>,
) -> BulkResult<Outcome> {
    bulk::run(change(caller, Action::Redrive, body).boxed()).await
}

/// Discard the dead letters that match a filter
#[utoipa::path(post, path = "/api/v1/dead-letters/discard", tag = "dead letters", request_body = ChangeDeadLetters,
    responses((status = 200, description = "The effect.", body = Outcome),
        (status = 207, description = "Some failed or were left out because their key is held, and others were or may have been changed.", body = Outcome)))]
async fn discard_dead_letters(
    caller: Caller,
    Json(body): Json<ChangeDeadLetters>,
) -> BulkResult<Outcome> {
    bulk::run(change(caller, Action::Discard, body).boxed()).await
}

async fn change(caller: Caller, action: Action, body: ChangeDeadLetters) -> BulkResult<Outcome> {
    let (interface, prefix) = values::scope(body.interface, body.prefix, body.all)?;
    let admin = caller.admin();
    let selection = body.filter.select(prefix, interface)?;
    bulk::require_operator(&admin).await?;
    let mut plan =
        DeadLetterPlan::confirmed(&admin, action, selection, body.plan_id.as_deref()).await?;
    plan.order = OrderChoice {
        repeat_later: body.repeat_later,
        out_of_order: body.out_of_order,
    };
    let in_order = plan.check_order(&admin).await;
    let outcome = if body.dry_run {
        let mut outcome = plan.preview(&admin, usize::MAX).await;
        let refusal = in_order.err();
        outcome
            .warnings
            .extend(refusal.map(|error| format!("Without dry_run, this fails with: {error}")));
        outcome
    } else {
        in_order?;
        plan.execute(&admin, |_| {}).await
    };
    answer(outcome)
}

/// Converts the outcome of a bulk redrive or discard into a response. Dead letters that were left out because their key
/// is held count as a failure, except in a dry run, whose purpose is to report them.
fn answer(outcome: Outcome) -> BulkResult<Outcome> {
    let failure = |result: &InterfaceOutcome| {
        let error = match result.effect.key_held {
            _ if !result.error.is_empty() => result.error.clone(),
            held if held > 0 && !outcome.dry_run => format!(
                "left out {} whose key is held; resolve the hold instead",
                counted(held, "dead letter")
            ),
            _ => return None,
        };
        Some((result.interface.clone(), error))
    };
    let failures: Vec<_> = outcome.interfaces.iter().filter_map(failure).collect();
    let may_have_changed = !outcome.dry_run && outcome.total.changed + outcome.unknown > 0;
    if !failures.is_empty() && !may_have_changed {
        return Err(bulk::nothing_changed_error(
            failures.len() as u64,
            failures.into_iter(),
        ));
    }
    Ok(bulk::answer(!failures.is_empty(), outcome))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct DeadLetterQuery {
    /// Name of the interface.
    interface: String,
    /// The message's sequence.
    sequence: u64,
    /// The destination that refused the message; empty if the message failed in a stage.
    #[serde(default)]
    destination: String,
}

/// Show a dead letter and its events
///
/// A reader also gets its contents, which is audited. For others `withheld` is true.
#[utoipa::path(get, path = "/api/v1/dead-letter", tag = "dead letters", params(DeadLetterQuery),
    responses((status = 200, description = "The dead letter.", body = DeadLetter)))]
async fn get_dead_letter(
    caller: Caller,
    Query(query): Query<DeadLetterQuery>,
) -> ApiResult<DeadLetter> {
    let found = caller
        .admin()
        .get_dead_letter(&query.interface, query.sequence, &query.destination)
        .await?;
    let with_payload = !found.withheld;
    Ok(Json(DeadLetter::new(found, with_payload)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RedriveDeadLetter {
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
    /// Fail with 409 if the message cannot keep its sequence, instead of appending it to the end of the queue.
    #[serde(default)]
    in_place_only: bool,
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
struct DeadLetterRedriven {
    /// True if the message kept its sequence; false if it joined the end of the queue under a new sequence.
    in_place: bool,
    /// The message's sequence after the redrive.
    sequence: u64,
    /// Number of later messages with the same key that are delivered before the redriven message.
    overtaken_by_key: u64,
    /// True if later records have expired, so that `overtaken_by_key` may be too low.
    is_order_unknown: bool,
}

/// Redrive a dead letter, optionally with new contents
#[utoipa::path(post, path = "/api/v1/dead-letter/redrive", tag = "dead letters", request_body = RedriveDeadLetter,
    responses((status = 200, description = "Where it is now.", body = DeadLetterRedriven)))]
async fn redrive_dead_letter(
    caller: Caller,
    LargeJson(body): LargeJson<RedriveDeadLetter>,
) -> ApiResult<DeadLetterRedriven> {
    let admin = caller.admin_for(&body.interface, body.instance.as_deref())?;
    let request = proto::RedriveDeadLetterRequest {
        interface: body.interface,
        sequence: body.sequence,
        destination: body.destination,
        in_place_only: body.in_place_only,
        edit: values::edit(body.edit)?,
        turn: body.turn,
        repeat_later: body.repeat_later,
        out_of_order: body.out_of_order,
    };
    let answer = admin.redrive_dead_letter_with(request).await?;
    Ok(Json(DeadLetterRedriven {
        in_place: answer.in_place,
        sequence: answer.sequence,
        overtaken_by_key: answer.overtaken_by_key,
        is_order_unknown: answer.is_order_unknown,
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DiscardDeadLetter {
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
}

/// Discard a dead letter
#[utoipa::path(post, path = "/api/v1/dead-letter/discard", tag = "dead letters", request_body = DiscardDeadLetter,
    responses((status = 204, description = "It is discarded.")))]
async fn discard_dead_letter(
    caller: Caller,
    Json(body): Json<DiscardDeadLetter>,
) -> Result<StatusCode, Problem> {
    let admin = caller.admin_for(&body.interface, body.instance.as_deref())?;
    let request = proto::DiscardDeadLetterRequest {
        interface: body.interface,
        sequence: body.sequence,
        destination: body.destination,
        turn: body.turn,
    };
    admin.discard_dead_letter_with(request).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use ordo_operations::dead_letters::Effect;

    use super::*;

    #[test]
    fn a_change_that_did_nothing_is_no_success() {
        let status = |dry_run, changed, key_held, error: &str, unknown| {
            let effect = Effect {
                changed,
                key_held,
                ..Effect::default()
            };
            let outcome = Outcome {
                action: Action::Redrive,
                plan_id: String::new(),
                dry_run,
                dead_letters: 2,
                total: effect,
                failed: u64::from(!error.is_empty()),
                unknown: u64::from(unknown),
                warnings: Vec::new(),
                interfaces: vec![InterfaceOutcome {
                    stages: Vec::new(),
                    interface: "rad".to_owned(),
                    effect,
                    error: error.to_owned(),
                    unknown,
                }],
            };
            answer(outcome).map_or_else(|problem| problem.status, |(status, _)| status)
        };
        assert_eq!(status(false, 2, 0, "", false), 200);
        assert_eq!(status(true, 0, 2, "", false), 200);
        assert_eq!(status(false, 1, 1, "", false), 207);
        assert_eq!(status(false, 0, 2, "", false), 409);
        assert_eq!(status(false, 0, 0, "denied", false), 409);
        assert_eq!(status(false, 0, 0, "no response", true), 207);
    }
}
