//! The console actions that resend, reprocess, edit or redrive messages while preserving the order within each key.
//! This module builds the preview and the outcome of a [`RepairPlan`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::{StatusCode, Uri};
use ordo_client::proto::{RepairKind, RepairReason, Role};
use ordo_client::{Admin, CallError};
use ordo_operations::resend::{RepairOptions, RepairPlan, SelectedSequences, Step};

use super::subject::Target;
use super::{Outcome, PreparedAction, Preview, ROWS_MAX, Row, counted, nothing_to_do, order};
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
    let plan = RepairPlan::named(
        &admin,
        vec![SelectedSequences::of(&interface, vec![sequence])],
        repair,
    )
    .await?;
    let mut action = action(&admin, plan, message_link(&target.interface, sequence)).await?;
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
    let admin = admin_without_contents(visitor);
    let plan = RepairPlan::named(&admin, ticked.collect(), repair).await?;
    action(&admin, plan, query.link("/messages")).await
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
    action(
        &admin_without_contents(visitor),
        plan,
        query.link("/messages"),
    )
    .await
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
    Ok(repair)
}

/// Prepares the redrive of `dead_letters`, whose description `preview` has, with the contents and key in `repair`.
pub(super) async fn redrive(
    visitor: &Visitor,
    dead_letters: Vec<SelectedSequences>,
    repair: RepairOptions,
    preview: Preview,
) -> Result<PreparedAction, PageFailure> {
    let admin = admin_without_contents(visitor);
    let repair = RepairOptions {
        kind: RepairKind::Redrive,
        ..repair
    };
    let plan = RepairPlan::named(&admin, dead_letters, repair).await?;
    prepare(&admin, plan, preview).await
}

/// Prepares the execution of `plan`. `back` is the page to return to.
pub(super) async fn action(
    admin: &Admin,
    plan: RepairPlan,
    back: String,
) -> Result<PreparedAction, PageFailure> {
    let preview = preview(&plan, back);
    prepare(admin, plan, preview).await
}

async fn prepare(
    admin: &Admin,
    plan: RepairPlan,
    mut preview: Preview,
) -> Result<PreparedAction, PageFailure> {
    if plan.interfaces_left() == 0 {
        return Err(nothing_to_do(format!(
            "No message can be sent again. {}",
            plan.findings().join(" ")
        )));
    }
    let done = Arc::new(AtomicU64::new(0));
    let progress = (Arc::clone(&done), plan.interfaces_left() as u64);
    let plans = order::describe(admin, &mut preview, vec![plan]).await?;
    let action = PreparedAction::with_plans(preview, plans, move |admin, mut only| async move {
        if let Err(outcome) = order::check_current(&admin, &mut only).await {
            return outcome;
        }
        let plan = &mut only[0];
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
            _ => outcome(plan),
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
        cells: vec![step.destinations.join(", "), number(step.messages)],
    });
    let title = format!("{verb} {}", counted(plan.messages(), "message"));
    Preview {
        verb: title.clone(),
        title,
        effects: vec![effect.to_owned()],
        columns: &["Destinations", ">Messages"],
        rows: rows.collect(),
        omitted: report.steps.len().saturating_sub(ROWS_MAX),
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
    let later = [
        (
            plan.repeats_queued(),
            "later delivered message",
            "queued again",
        ),
        (
            done.iter().map(|step| step.moved).sum(),
            "waiting message",
            "moved",
        ),
    ];
    for (count, noun, verb) in later.into_iter().filter(|(count, ..)| *count > 0) {
        sentences.push(format!(
            "Also {verb} behind that: {}.",
            counted(count, noun)
        ));
    }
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
