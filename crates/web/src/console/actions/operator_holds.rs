//! The console actions that put an operator hold on a destination, and that end the operator hold of one destination or
//! of all destinations of a problem.

use axum::http::{StatusCode, Uri};
use ordo_client::proto::{DestinationState, Interface, Role};
use ordo_operations::command::{about, hold_with, option};
use ordo_operations::controls::{self, Control, ControlOutcome, ControlPlan, ControlSelection};
use ordo_operations::destination::OperatorHold;
use ordo_operations::resume::PlanError;
use ordo_operations::{instance, time};

use super::delivery::ProblemScopeQuery;
use super::subject::Target;
use super::{Outcome, PreparedAction, Preview, ROWS_MAX, Row, counted, nothing_to_do, out_of_date};
use crate::console::{PageFailure, link, number, parse_query};
use crate::places;
use crate::session::Visitor;

const OTHERS_REMAIN: &str = "Any other hold or suspension remains.";

/// Returns a warning that the destination's operator hold stays in place, for the previews of actions that do not end
/// such holds. Returns `None` if the destination has no operator hold.
pub(super) fn remaining_hold_warning(state: &DestinationState) -> Option<String> {
    state.operator_hold.as_ref().map(|_| {
        format!(
            "{} has an operator hold, which this does not end. Nothing is sent to it until an operator ends that hold.",
            state.name
        )
    })
}

/// Returns the phrase by which a preview says when a retried message will be sent to the destination.
pub(super) const fn when_sent(state: &DestinationState) -> &'static str {
    match state.operator_hold {
        Some(_) => "when the operator hold ends",
        None => "now",
    }
}

pub(super) async fn hold(
    visitor: &Visitor,
    target: &Target,
) -> Result<PreparedAction, PageFailure> {
    let interface = target.read_interface(visitor).await?;
    let state = required_destination(&interface, target)?;
    let name = interface.name.clone();
    let destination = state.name.clone();
    let already =
        format!("The delivery from {name} to {destination} is on hold already for this reason.");
    let effects = [
        "Nothing more is sent until an operator ends the hold. Deliveries in flight can still be answered.",
        "Messages are accepted and processed until the backlog is full. The order is kept.",
    ];
    let mut preview = Preview {
        title: format!("Hold the delivery from {name} to {destination}"),
        verb: "Hold delivery".to_owned(),
        is_reason_of_hold: true,
        effects: effects.map(str::to_owned).into(),
        ..preview_at(&interface, state, "delivery hold", "")
    };
    preview
        .warnings
        .extend(other_hold_warnings(&OperatorHold::all(state)));
    Ok(PreparedAction::with_reason(
        preview,
        |admin, reason| async move {
            match admin.hold_delivery(&name, &destination, &reason).await {
                Ok(held) if held.destinations.is_empty() => {
                    Outcome::of_many(already, false, Vec::new())
                }
                result => Outcome::of(
                    result
                        .map(|_| format!("The delivery from {name} to {destination} is on hold.")),
                ),
            }
        },
    ))
}

pub(super) async fn end(visitor: &Visitor, target: &Target) -> Result<PreparedAction, PageFailure> {
    let interface = target.read_interface(visitor).await?;
    let state = required_destination(&interface, target)?;
    let name = interface.name.clone();
    let destination = state.name.clone();
    let turn = state.turn;
    let none = format!("The delivery from {name} to {destination} has no such operator hold.");
    let mut holds = OperatorHold::all(state);
    holds.retain(|hold| !hold.is_of_repair);
    // If the URL gives no reason and the destination has just one operator hold, that hold is meant.
    let is_only = target.hold.is_empty() && holds.len() == 1;
    let Some(place) = holds
        .iter()
        .position(|hold| is_only || hold.reason == target.hold)
    else {
        return Err(nothing_to_do(none));
    };
    let hold = holds.remove(place);
    if let Some(shown) = target.turn.filter(|shown| *shown != turn) {
        return Err(out_of_date(format!(
            "The turn of {destination} is now {turn}, not {shown}, so this may be another hold. Open the page of \
             {name} again."
        )));
    }
    let options = format!(" --turn {turn}{}", hold_with(&hold.reason));
    let effect = "The waiting messages are sent once no hold is left. The order is kept.";
    let mut preview = Preview {
        title: format!("End the hold on the delivery from {name} to {destination}"),
        verb: "End hold".to_owned(),
        effects: [effect, OTHERS_REMAIN].map(str::to_owned).into(),
        ..preview_at(&interface, state, "delivery resume", &options)
    };
    preview.warnings.extend(other_hold_warnings(&holds));
    preview.facts.extend([
        ("On hold since", time(hold.since_ms)),
        ("Reason", hold.reason.clone()),
        ("Turn", turn.to_string()),
    ]);
    preview.facts.retain(|(_, value)| !value.is_empty());
    Ok(PreparedAction::new(preview, move |admin| async move {
        let result = admin
            .end_delivery_hold_for(&name, &destination, Some(turn), &hold.reason)
            .await;
        match result {
            Ok(ended) if ended.destinations.is_empty() => Outcome::of_many(none, false, Vec::new()),
            result => Outcome::of(result.map(|ended| {
                let now = ordo_operations::Interface::from(ended.interface.unwrap_or_default());
                let done =
                    format!("The hold on the delivery from {name} to {destination} has ended.");
                match now.obstacles(&[destination]).join("; ").as_str() {
                    "" => done,
                    obstacles => format!("{done} Nothing is sent yet: {obstacles}."),
                }
            })),
        }
    }))
}

/// Returns one warning for each of `holds`, saying that the hold stays in place after the action.
fn other_hold_warnings(holds: &[OperatorHold]) -> impl Iterator<Item = String> {
    holds
        .iter()
        .map(|hold| format!("The hold {} remains.", controls::with_reason(&hold.reason)))
}

fn required_destination<'a>(
    interface: &'a Interface,
    target: &Target,
) -> Result<&'a DestinationState, PageFailure> {
    let state = target.destination_in(interface)?;
    state.ok_or_else(|| PageFailure::invalid("The address names no destination."))
}

/// Builds the common part of the preview for an action on one destination. `command` and `options` form the equivalent
/// CLI command.
fn preview_at(
    interface: &Interface,
    state: &DestinationState,
    command: &str,
    options: &str,
) -> Preview {
    let name = &interface.name;
    let instance = instance::of(interface);
    let options = option("destination", &state.name) + &instance::option(&instance) + options;
    Preview {
        interface: name.clone(),
        instance,
        facts: vec![
            ("Destination", state.name.clone()),
            ("Waiting messages", number(state.waiting)),
        ],
        command: about(command, name, "", &options),
        back: link("/interface", &[("name", name)]),
        ..Preview::default()
    }
}

pub(super) async fn end_all(visitor: &Visitor, uri: &Uri) -> Result<PreparedAction, PageFailure> {
    let ProblemScopeQuery { problem, prefix } = parse_query(uri)?;
    if problem.is_empty() {
        return Err(PageFailure::invalid("The address names no problem."));
    }
    let _place = places::try_acquire()?;
    let options = option("problem", &problem) + &option("prefix", &prefix);
    let selection = ControlSelection {
        prefix,
        problem_id: problem,
        ..ControlSelection::default()
    };
    let mut plan = match controls::plan(
        &visitor.admin(),
        Control::EndHold { reason: None },
        &selection,
    )
    .await
    {
        Ok(plan) if !plan.interfaces.is_empty() => plan,
        Ok(_) | Err(PlanError::NotFound(_)) => {
            return Err(nothing_to_do("These holds have ended."));
        }
        Err(PlanError::Call(error)) => return Err(error.into()),
        Err(PlanError::WrongKind(text)) => return Err(PageFailure::invalid(text)),
    };
    let selected = plan.interfaces.len();
    plan.interfaces
        .retain(|planned| visitor.may(Role::Operator, &planned.interface));
    if plan.interfaces.is_empty() {
        let text = "This needs the role operator on the interfaces of this problem.";
        return Err(PageFailure::new(StatusCode::FORBIDDEN, text));
    }
    let mut preview = preview_of(&plan);
    if plan.held_otherwise > 0 {
        let held = counted(plan.held_otherwise, "interface");
        preview.warnings.push(format!(
            "Held for another reason too, which remains: {held}."
        ));
    }
    match selected - plan.interfaces.len() {
        0 => {
            let plan_id = option("plan-id", &plan.plan_id);
            preview.command = format!("ordo delivery resume{options} --operator-holds{plan_id}");
        }
        denied => preview.warnings.push(format!(
            "Left out: {} on which you lack the role operator.",
            counted(denied as u64, "interface")
        )),
    }
    Ok(PreparedAction::new(preview, move |admin| async move {
        outcome(plan.run(&admin).await)
    }))
}

/// Builds the preview for ending all operator holds of a problem. Those holds share one destination name and one
/// reason, so the preview takes both from the first hold.
fn preview_of(plan: &ControlPlan) -> Preview {
    let title = format!(
        "End the hold on {}",
        counted(plan.interfaces.len() as u64, "interface")
    );
    let mut facts = Vec::new();
    if let Some(first) = plan
        .interfaces
        .iter()
        .flat_map(|planned| &planned.destinations)
        .next()
    {
        facts.extend([
            ("Destination", first.name.clone()),
            ("Reason", first.reason.clone()),
        ]);
    }
    facts.retain(|(_, value)| !value.is_empty());
    let rows = plan.interfaces.iter().take(ROWS_MAX).map(|planned| Row {
        interface: planned.interface.clone(),
        sequence: 0,
        cells: planned
            .destinations
            .iter()
            .map(|at| at.turn.to_string())
            .collect(),
    });
    let effects = [
        "Each interface sends its waiting messages. The order is kept.",
        OTHERS_REMAIN,
        "An interface whose turn has changed since this preview is left alone.",
    ];
    Preview {
        verb: title.clone(),
        title,
        facts,
        effects: effects.map(str::to_owned).into(),
        columns: &[">Turn"],
        rows: rows.collect(),
        omitted: plan.interfaces.len().saturating_sub(ROWS_MAX),
        back: "/holds".to_owned(),
        ..Preview::default()
    }
}

pub(super) fn outcome(ended: ControlOutcome) -> Outcome {
    let text = format!("The console {}.", ended.sentence());
    let failures = ended.failures.into_iter();
    let failures = failures.map(|failure| Row::failure(failure.interface, 0, failure.error));
    let outcome = Outcome::of_many(text, ended.changed > 0, failures.collect())
        .with_failed(ended.failed as usize);
    match ended.error {
        Some(ordo_client::CallError::OutcomeUnknown(_)) => outcome.partly_unknown(),
        _ => outcome,
    }
}
