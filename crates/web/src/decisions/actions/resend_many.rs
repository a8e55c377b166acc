//! Reprocessing messages, and resending all that a filter matches: the preview and the result of a [`Plan`].

use axum::http::{StatusCode, Uri};
use ordo_client::proto::{Interface, Role};
use ordo_model::instance;
use ordo_model::resend::{Plan, Selected};

use super::subject::Target;
use super::{Action, Outcome, Preview, ROWS_MAX, Row, counted, nothing_to_do};
use crate::console::{Failure, number, parse_query};
use crate::decisions::browse::{Query, filter_of};
use crate::decisions::selection::Selection;
use crate::decisions::{masked, message_link, require};
use crate::places;
use crate::session::Visitor;

/// Calls of the search for one preview.
const CALLS_MAX: usize = 100;

type Form = [(String, String)];

pub(super) async fn reprocess_one(visitor: &Visitor, target: &Target) -> Result<Action, Failure> {
    let interface = target.read_interface(visitor).await?;
    let (Some(sequence), Some(there)) = (target.sequence, target.destination_in(&interface)?)
    else {
        return Err(Failure::invalid(
            "The address has to name a sequence and a destination.",
        ));
    };
    let destinations = [there.name.clone()];
    let selected = vec![selected((interface, vec![sequence]))];
    let plan = Plan::reprocessing(&masked(visitor), selected, &destinations).await?;
    action(plan, message_link(&target.interface, sequence))
}

/// The address has the query of the message browser.
pub(super) async fn reprocess_ticked(
    visitor: &Visitor,
    uri: &Uri,
    form: &Form,
) -> Result<Action, Failure> {
    let (query, destinations): (Query, _) = (parse_query(uri)?, destinations(form)?);
    let selection = Selection::parse(form).map_err(Failure::invalid)?;
    let ticked = selection.read(visitor, Role::Operator).await?;
    let ticked = ticked.into_iter().map(selected).collect();
    let plan = Plan::reprocessing(&masked(visitor), ticked, &destinations).await?;
    action(plan, query.link("/messages"))
}

/// Resends what the query in the address matches, or reprocesses it for the destinations in a form.
pub(super) async fn matching(
    visitor: &Visitor,
    uri: &Uri,
    reprocess: Option<&Form>,
) -> Result<Action, Failure> {
    if !visitor.may_somewhere(Role::Operator) {
        return Err(Failure::new(
            StatusCode::FORBIDDEN,
            "This needs the role operator.",
        ));
    }
    let query: Query = parse_query(uri)?;
    let filter = filter_of(visitor, &query)?;
    let destinations = match reprocess {
        Some(form) => destinations(form)?,
        None => Vec::from_iter(Some(query.destination.clone()).filter(|it| !it.is_empty())),
    };
    let _place = places::take()?;
    let plan = Plan::matching(
        &visitor.admin(),
        filter,
        &destinations,
        reprocess.is_some(),
        CALLS_MAX,
    )
    .await?;
    for step in &plan.steps {
        require(visitor, Role::Operator, &step.interface)?;
    }
    action(plan, query.link("/messages"))
}

fn selected((interface, sequences): (Interface, Vec<u64>)) -> Selected {
    Selected {
        instance: instance::of(&interface),
        interface: interface.name,
        sequences,
    }
}

fn destinations(form: &Form) -> Result<Vec<String>, Failure> {
    let names = form.iter().filter(|(field, _)| field == "to");
    let names = Vec::from_iter(names.map(|(_, name)| name.clone()));
    match names.is_empty() {
        true => Err(Failure::invalid(
            "No destination is selected. Go back and tick at least one.",
        )),
        false => Ok(names),
    }
}

fn action(mut plan: Plan, back: String) -> Result<Action, Failure> {
    if plan.steps.is_empty() {
        let text = format!(
            "No message can be sent again. {}",
            plan.omissions().join(" ")
        );
        return Err(nothing_to_do(text));
    }
    let preview = preview(&plan, back);
    Ok(Action::new(preview, move |admin| async move {
        // The steps have the errors.
        let _ = plan.execute(&admin).await;
        outcome(&plan)
    }))
}

fn preview(plan: &Plan, back: String) -> Preview {
    let (verb, effect) = match plan.reprocess {
        true => (
            "Reprocess",
            "Each message passes all stages again, with the contents that it was ingested with. The stages may choose \
             among the listed destinations. What was delivered before stays on record.",
        ),
        false => (
            "Resend",
            "Each message is sent with the bytes that its destination accepted before. It does not pass the stages \
             again. If a payload is no longer kept, nothing of that row of the list below is resent.",
        ),
    };
    let order = "They get new sequences behind all messages that their interface has now, and keep their order among \
                 themselves. Messages that arrive after this preview are left alone.";
    let rows = plan.steps.iter().take(ROWS_MAX).map(|step| Row {
        interface: step.interface.clone(),
        sequence: 0,
        cells: vec![step.destinations.join(", "), number(step.messages)],
    });
    let title = format!("{verb} {}", counted(plan.messages(), "message"));
    Preview {
        verb: title.clone(),
        title,
        danger: true,
        effects: vec![effect.to_owned(), order.to_owned()],
        warnings: plan.warnings(),
        columns: &["Destinations", ">Messages"],
        rows: rows.collect(),
        omitted: plan.steps.len().saturating_sub(ROWS_MAX),
        again: back.clone(),
        back,
        ..Preview::default()
    }
}

fn outcome(plan: &Plan) -> Outcome {
    let (done, failed): (Vec<_>, Vec<_>) = plan.steps.iter().partition(|it| it.error.is_empty());
    let sent = done.iter().map(|it| it.messages).sum();
    let mut sentences = vec![match &done[..] {
        [only] => format!("Queued again: {}.", only.sentence()),
        _ => format!("Queued again: {}.", counted(sent, "message")),
    }];
    if done.iter().any(|it| it.overtaken_by_key > 0) {
        sentences.push(
            "The receiver has already been sent later messages with the same key.".to_owned(),
        );
    }
    sentences.extend(plan.omissions());
    let failures = failed.iter().map(|it| {
        let why = format!("For {}: {}", it.destinations.join(", "), it.error);
        Row::failure(it.interface.clone(), 0, why)
    });
    let outcome = Outcome::of_many(sentences.join(" "), sent > 0, failures.collect());
    match failed.iter().any(|it| it.unknown) {
        true => outcome.partly_unknown(),
        false => outcome.with_left_out(plan.selected - plan.messages()),
    }
}
