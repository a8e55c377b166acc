//! The console actions that resend, reprocess, edit or redrive messages while preserving the order within each key.
//! This module builds the preview and the outcome of a [`RepairPlan`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::{StatusCode, Uri};
use ordo_client::CallError;
use ordo_client::proto::{RepairKind, RepairReason, Role};
use ordo_operations::resend::{RepairOptions, RepairPlan, SelectedSequences, Step};

use super::subject::Target;
use super::{Outcome, PreparedAction, Preview, ROWS_MAX, Row, counted, nothing_to_do};
use crate::console::browse::{Query, filter_of};
use crate::console::selection::BrowserSelection;
use crate::console::{PageFailure, number, parse_query};
use crate::console::{admin_without_contents, message_link, require_role};
use crate::places;
use crate::session::Visitor;

/// Maximum number of calls to the cluster that one preview makes to find the matching messages.
const CALLS_MAX: usize = 400;

type FormFields = [(String, String)];

/// Prepares a resend, reprocessing or edit of one message. If `target` names no destination, the message goes to all
/// destinations.
pub(super) async fn prepare_one(
    visitor: &Visitor,
    target: &Target,
    mut repair: RepairOptions,
) -> Result<PreparedAction, PageFailure> {
    let interface = target.read_interface(visitor).await?;
    let destination = target.destination_in(&interface)?;
    let sequence = target
        .sequence
        .ok_or_else(|| PageFailure::invalid("The address has to name a sequence."))?;
    let admin = admin_without_contents(visitor);
    let kind = repair.kind;
    repair
        .destinations
        .extend(destination.map(|destination| destination.name.clone()));
    repair.repeat_later |= kind == RepairKind::Reprocess;
    let mut plan = RepairPlan::named(
        &admin,
        vec![SelectedSequences::of(&interface, vec![sequence])],
        repair,
    )
    .await?;
    if kind == RepairKind::Resend {
        plan.keep_order_of_keys(&admin).await?;
    }
    let mut action = action(plan, message_link(&target.interface, sequence))?;
    action.preview.title = format!("{} {} #{sequence}", words(kind).0, target.interface);
    Ok(action)
}

/// Prepares a resend or reprocessing of the messages selected in `form`. The URL carries the message browser's filter.
pub(super) async fn prepare_selected(
    visitor: &Visitor,
    uri: &Uri,
    form: &FormFields,
    kind: RepairKind,
) -> Result<PreparedAction, PageFailure> {
    let query: Query = parse_query(uri)?;
    let selection = BrowserSelection::parse(form).map_err(PageFailure::invalid)?;
    let ticked = selection.read(visitor, Role::Operator).await?;
    let ticked = ticked
        .into_iter()
        .map(|(interface, sequences)| SelectedSequences::of(&interface, sequences));
    let repair = repair_of(&query, form, kind)?;
    let plan =
        RepairPlan::named(&admin_without_contents(visitor), ticked.collect(), repair).await?;
    action_of_form(visitor, plan, &query, form).await
}

async fn action_of_form(
    visitor: &Visitor,
    mut plan: RepairPlan,
    query: &Query,
    form: &FormFields,
) -> Result<PreparedAction, PageFailure> {
    if repeats_later(form) {
        plan.keep_order_of_keys(&admin_without_contents(visitor))
            .await?;
    }
    action(plan, query.link("/messages"))
}

fn repeats_later(form: &FormFields) -> bool {
    form.iter().any(|(field, _)| field == "repeat_later")
}

/// Prepares a resend or reprocessing of all messages that match the message browser's filter in the URL.
pub(super) async fn prepare_matching(
    visitor: &Visitor,
    uri: &Uri,
    form: &FormFields,
    kind: RepairKind,
    start: TimeRangeBasis,
) -> Result<PreparedAction, PageFailure> {
    if !visitor.may_somewhere(Role::Operator) {
        return Err(PageFailure::new(
            StatusCode::FORBIDDEN,
            "This needs the role operator.",
        ));
    }
    let query: Query = parse_query(uri)?;
    let mut filter = filter_of(visitor, &query)?;
    if start == TimeRangeBasis::Processing {
        filter.processed_from_ms = std::mem::take(&mut filter.accepted_from_ms);
    }
    let repair = repair_of(&query, form, kind)?;
    let _place = places::try_acquire()?;
    let plan = RepairPlan::matching(&visitor.admin(), filter, repair, CALLS_MAX).await?;
    for part in &plan.parts {
        require_role(visitor, Role::Operator, &part.request.interface)?;
    }
    action_of_form(visitor, plan, &query, form).await
}

/// Which timestamp of a message is compared with the start of a filter's time range.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeRangeBasis {
    Acceptance,
    /// The time at which the message was processed.
    Processing,
}

/// Builds the repair request with the destinations that are ticked in the form. Without any, a resend goes to the
/// destination in the list's filter, or else to all.
fn repair_of(
    query: &Query,
    form: &FormFields,
    kind: RepairKind,
) -> Result<RepairOptions, PageFailure> {
    let mut repair = RepairOptions::from(kind);
    repair.destinations.extend(
        form.iter()
            .filter(|(field, _)| field == "to")
            .map(|(_, name)| name.clone()),
    );
    if kind == RepairKind::Resend {
        if repair.destinations.is_empty() && !query.destination.is_empty() {
            repair.destinations.push(query.destination.clone());
        }
        return Ok(repair);
    }
    if repair.destinations.is_empty() {
        return Err(PageFailure::invalid(
            "No destination is selected. Go back and tick at least one.",
        ));
    }
    repair.repeat_later = repeats_later(form);
    Ok(repair)
}

/// Plans a redrive as a repair, which keeps the later messages of each key behind the redriven one. Returns `None` if
/// the caller should use a plain redrive: the messages have no keys and the plan has no risks.
pub(super) async fn redrive_plan(
    visitor: &Visitor,
    dead_letters: Vec<SelectedSequences>,
    repair: RepairOptions,
) -> Result<Option<RepairPlan>, PageFailure> {
    let admin = admin_without_contents(visitor);
    let repair = RepairOptions {
        kind: RepairKind::Redrive,
        repeat_later: true,
        ..repair
    };
    let plan = RepairPlan::named(&admin, dead_letters, repair).await?;
    let has_keys = plan.messages() > plan.without_key()
        || plan.parts.iter().any(|part| part.response.stages_set_keys);
    Ok((plan.messages() > 0 && has_keys || !plan.risks().is_empty()).then_some(plan))
}

/// Builds an action that executes the repair `plan` instead of a plain redrive. The preview is `plain`, the preview of
/// the plain redrive, with the effects and order warnings of the repair.
pub(super) fn redrive(plan: RepairPlan, mut plain: Preview) -> Result<PreparedAction, PageFailure> {
    let mut action = action(plan, String::new())?;
    plain.effects = action.preview.effects;
    plain.order_warnings = action.preview.warnings;
    plain.command = String::new();
    action.preview = plain;
    Ok(action)
}

pub(super) fn action(mut plan: RepairPlan, back: String) -> Result<PreparedAction, PageFailure> {
    if plan.interfaces_left() == 0 {
        return Err(nothing_to_do(format!(
            "No message can be sent again. {}",
            plan.findings().join(" ")
        )));
    }
    let done = Arc::new(AtomicU64::new(0));
    let progress = (Arc::clone(&done), plan.interfaces_left() as u64);
    let action = PreparedAction::new(preview(&plan, back), move |admin| async move {
        let count = || {
            done.fetch_add(1, Ordering::Relaxed);
            true
        };
        match plan.execute(&admin, true, count).await {
            Err(error @ CallError::Refused(_))
                if plan.parts.len() == 1 && plan.parts[0].response.appended == 0 =>
            {
                Outcome::of(Err(error))
            }
            // Other errors can be ignored here, because each step of the plan records its own error for `outcome` to
            // report.
            _ => outcome(&plan),
        }
    });
    Ok(PreparedAction { progress, ..action })
}

/// Returns the wording of the preview for a kind of repair, as (verb, description of the effect).
const fn words(kind: RepairKind) -> (&'static str, &'static str) {
    match kind {
        RepairKind::Reprocess => (
            "Reprocess",
            "Each message passes all stages again, as it was received or as an operator has corrected it. The stages may \
             choose among the listed destinations. What was delivered before stays on record.",
        ),
        RepairKind::Redrive => (
            "Redrive",
            "Each message runs again, and the later messages of its key stay behind it.",
        ),
        RepairKind::Unspecified => (
            "Continue the repair of",
            "The rest of the repair is carried out as it was requested.",
        ),
        RepairKind::Edit => (
            "Edit and resend",
            "The message is sent with the new contents, and does not pass the stages again. What was delivered before stays on record.",
        ),
        _ => (
            "Resend",
            "Each message is sent with the bytes that its destination was sent before. It does not pass the stages again.",
        ),
    }
}

fn preview(plan: &RepairPlan, back: String) -> Preview {
    let (verb, effect) = words(plan.repair.kind);
    let report = plan.report();
    let rows = report.steps.iter().take(ROWS_MAX).map(|step| Row {
        interface: step.interface.clone(),
        sequence: 0,
        cells: vec![
            step.destinations.join(", "),
            number(step.messages),
            number(step.repeated),
            number(step.moved),
        ],
    });
    let title = format!("{verb} {}", counted(plan.messages(), "message"));
    Preview {
        verb: title.clone(),
        title,
        danger: !report.warnings.is_empty(),
        effects: [vec![effect.to_owned()], plan.effects()].concat(),
        columns: &["Destinations", ">Messages", ">Repeated", ">Moved"],
        rows: rows.collect(),
        omitted: report.steps.len().saturating_sub(ROWS_MAX),
        warnings: report.warnings,
        again: back.clone(),
        back,
        ..Preview::default()
    }
}

fn outcome(plan: &RepairPlan) -> Outcome {
    let (done, failed): (Vec<Step>, Vec<Step>) = plan
        .report()
        .steps
        .into_iter()
        .partition(|step| step.error.is_empty());
    let sent = done.iter().map(|step| step.messages).sum();
    let mut sentences = vec![match &done[..] {
        [only] => format!("Queued again: {}.", only.sentence()),
        _ => format!("Queued again: {}.", counted(sent, "message")),
    }];
    if done.iter().any(|step| step.out_of_order > 0) {
        sentences.push(
            "The receiver has already been sent later messages with the same key.".to_owned(),
        );
    }
    sentences.extend(plan.findings());
    let is_unknown = failed.iter().any(|step| step.unknown);
    if is_unknown {
        sentences.push(
            "Keep the deliveries held. The page of repairs shows what is left, and continues it."
                .to_owned(),
        );
    }
    let failures = failed.into_iter().map(|step| {
        Row::failure(
            step.interface,
            0,
            format!("For {}: {}", step.destinations.join(", "), step.error),
        )
    });
    let outcome = Outcome::of_many(sentences.join(" "), sent > 0, failures.collect());
    if is_unknown {
        outcome.partly_unknown()
    } else {
        outcome.with_left_out(plan.left_out(|reason| reason != RepairReason::LaterCopy))
    }
}
