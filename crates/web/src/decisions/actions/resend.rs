//! Resending, reprocessing, and editing what was delivered: the preview and the result of a [`Plan`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::{StatusCode, Uri};
use ordo_client::proto::{RepairKind, RepairReason, Role};
use ordo_model::resend::{Plan, Repair, Selected, Step};

use super::subject::Target;
use super::{Action, Outcome, Preview, ROWS_MAX, Row, counted, nothing_to_do};
use crate::console::{Failure, number, parse_query};
use crate::decisions::browse::{Query, filter_of};
use crate::decisions::selection::Selection;
use crate::decisions::{masked, message_link, require};
use crate::places;
use crate::session::Visitor;

/// Calls of the search for one preview.
const CALLS_MAX: usize = 400;

type Form = [(String, String)];

pub(super) async fn one(
    visitor: &Visitor,
    target: &Target,
    mut repair: Repair,
) -> Result<Action, Failure> {
    let interface = target.read_interface(visitor).await?;
    let destination = target.destination_in(&interface)?;
    let Some(sequence) = target
        .sequence
        .filter(|_| destination.is_some() || repair.kind == RepairKind::Resend)
    else {
        return Err(Failure::invalid(
            "The address has to name a sequence and a destination.",
        ));
    };
    let admin = masked(visitor);
    let kind = repair.kind;
    repair
        .destinations
        .extend(destination.map(|it| it.name.clone()));
    repair.repeat_later |= kind == RepairKind::Reprocess && admin.has_repairs().await?;
    let plan = Plan::named(
        &admin,
        vec![Selected::of(&interface, vec![sequence])],
        repair,
    )
    .await?;
    let mut action = action(plan, message_link(&target.interface, sequence))?;
    action.preview.title = format!("{} {} #{sequence}", words(kind).0, target.interface);
    Ok(action)
}

/// The address has the query of the message browser.
pub(super) async fn ticked(
    visitor: &Visitor,
    uri: &Uri,
    form: &Form,
    kind: RepairKind,
) -> Result<Action, Failure> {
    let query: Query = parse_query(uri)?;
    let selection = Selection::parse(form).map_err(Failure::invalid)?;
    let ticked = selection.read(visitor, Role::Operator).await?;
    let ticked = ticked
        .into_iter()
        .map(|(interface, sequences)| Selected::of(&interface, sequences));
    let repair = repair_of(visitor, &query, form, kind).await?;
    action(
        Plan::named(&masked(visitor), ticked.collect(), repair).await?,
        query.link("/messages"),
    )
}

/// Takes what the query in the address matches.
pub(super) async fn matching(
    visitor: &Visitor,
    uri: &Uri,
    form: &Form,
    kind: RepairKind,
) -> Result<Action, Failure> {
    if !visitor.may_somewhere(Role::Operator) {
        return Err(Failure::new(
            StatusCode::FORBIDDEN,
            "This needs the role operator.",
        ));
    }
    let query: Query = parse_query(uri)?;
    let filter = filter_of(visitor, &query)?;
    let repair = repair_of(visitor, &query, form, kind).await?;
    let _place = places::take()?;
    let plan = Plan::matching(&visitor.admin(), filter, repair, CALLS_MAX).await?;
    for part in &plan.parts {
        require(visitor, Role::Operator, &part.request.interface)?;
    }
    action(plan, query.link("/messages"))
}

/// A resend goes to the destination of the query, and reprocessing to those that are ticked in the form.
async fn repair_of(
    visitor: &Visitor,
    query: &Query,
    form: &Form,
    kind: RepairKind,
) -> Result<Repair, Failure> {
    let mut repair = Repair::from(kind);
    if kind == RepairKind::Resend {
        repair
            .destinations
            .extend(Some(query.destination.clone()).filter(|it| !it.is_empty()));
        return Ok(repair);
    }
    repair.destinations.extend(
        form.iter()
            .filter(|(field, _)| field == "to")
            .map(|(_, name)| name.clone()),
    );
    if repair.destinations.is_empty() {
        return Err(Failure::invalid(
            "No destination is selected. Go back and tick at least one.",
        ));
    }
    repair.repeat_later = form.iter().any(|(field, _)| field == "repeat_later")
        && visitor.admin().has_repairs().await?;
    Ok(repair)
}

fn action(mut plan: Plan, back: String) -> Result<Action, Failure> {
    if plan.messages() == 0 {
        return Err(nothing_to_do(format!(
            "No message can be sent again. {}",
            plan.findings().join(" ")
        )));
    }
    let done = Arc::new(AtomicU64::new(0));
    let progress = (Arc::clone(&done), plan.interfaces_left() as u64);
    let action = Action::new(preview(&plan, back), move |admin| async move {
        let count = || {
            done.fetch_add(1, Ordering::Relaxed);
            true
        };
        // The steps have the errors.
        let _ = plan.execute(&admin, true, count).await;
        outcome(&plan)
    });
    Ok(Action { progress, ..action })
}

/// The verb and the effect.
const fn words(kind: RepairKind) -> (&'static str, &'static str) {
    match kind {
        RepairKind::Reprocess => (
            "Reprocess",
            "Each message passes all stages again, with the contents that it was ingested with. The stages may choose \
             among the listed destinations. What was delivered before stays on record.",
        ),
        RepairKind::Edit => (
            "Edit and resend",
            "The message is sent with the new contents, and does not pass the stages again. What was delivered before stays on record.",
        ),
        _ => (
            "Resend",
            "Each message is sent with the bytes that its destination accepted before. It does not pass the stages again.",
        ),
    }
}

fn preview(plan: &Plan, back: String) -> Preview {
    let (verb, effect) = words(plan.repair.kind);
    let order = "The copies get new sequences at the tail, and keep their order among themselves.";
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
        danger: true,
        effects: [vec![effect.to_owned(), order.to_owned()], plan.effects()].concat(),
        columns: &["Destinations", ">Messages", ">Repeated", ">Moved"],
        rows: rows.collect(),
        omitted: report.steps.len().saturating_sub(ROWS_MAX),
        warnings: report.warnings,
        again: back.clone(),
        back,
        ..Preview::default()
    }
}

fn outcome(plan: &Plan) -> Outcome {
    let (done, failed): (Vec<Step>, Vec<Step>) = plan
        .report()
        .steps
        .into_iter()
        .partition(|it| it.error.is_empty());
    let sent = done.iter().map(|it| it.messages).sum();
    let mut sentences = vec![match &done[..] {
        [only] => format!("Queued again: {}.", only.sentence()),
        _ => format!("Queued again: {}.", counted(sent, "message")),
    }];
    if done.iter().any(|it| it.out_of_order > 0) {
        sentences.push(
            "The receiver has already been sent later messages with the same key.".to_owned(),
        );
    }
    sentences.extend(plan.findings());
    let is_unknown = failed.iter().any(|it| it.unknown);
    if is_unknown {
        sentences.push(format!(
            "Keep the deliveries held. To continue, run `ordo resend` with the same \
                     selection and `--plan-id {}`.",
            plan.id
        ));
    }
    let failures = failed.into_iter().map(|it| {
        Row::failure(
            it.interface,
            0,
            format!("For {}: {}", it.destinations.join(", "), it.error),
        )
    });
    let outcome = Outcome::of_many(sentences.join(" "), sent > 0, failures.collect());
    if is_unknown {
        outcome.partly_unknown()
    } else {
        outcome.with_left_out(plan.left_out(|it| it != RepairReason::LaterCopy))
    }
}
