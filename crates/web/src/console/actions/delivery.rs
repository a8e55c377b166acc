//! The console actions that resume delivery, for one destination or for all destinations of a problem, and that skip a
//! destination's next message.

use axum::http::{StatusCode, Uri};
use ordo_client::proto::{DestinationState, Interface, Role};
use ordo_format::values::shell_word;
use ordo_operations::behind::Behind;
use ordo_operations::command::{about, option};
use ordo_operations::instance;
use ordo_operations::reasons;
use ordo_operations::restored::Ahead;
use ordo_operations::resume::{self, PlanError, ResumeOutcome, ResumePlan, ResumeSelection};
use serde::Deserialize;

use super::subject::Target;
use super::{
    Outcome, PreparedAction, Preview, ROWS_MAX, Row, counted, decide, nothing_to_do, operator_holds,
};
use crate::console::{PageFailure, link, number, parse_query};
use crate::places;
use crate::session::Visitor;

const MAY_FAIL_AGAIN: &str =
    "If the receiver still does not accept it, delivery stops again and nothing is lost.";

pub(super) async fn resume(
    visitor: &Visitor,
    target: &Target,
) -> Result<PreparedAction, PageFailure> {
    let interface = target.read_interface(visitor).await?;
    let blocked = blocked_destination(&interface, target)?;
    let name = interface.name.clone();
    let destination = blocked.name.clone();
    let turn = blocked.turn;
    let state = match (blocked.held, blocked.suspended_ms) {
        (true, _) => "held".to_owned(),
        (false, 0) => {
            let text =
                format!("Delivery to {destination} is neither held nor suspended at the moment.");
            return Err(nothing_to_do(
                operator_holds::remaining_hold_warning(blocked).unwrap_or(text),
            ));
        }
        (false, ms) => format!(
            "suspended, with the next attempt in {}",
            ordo_operations::span(ms)
        ),
    };
    let next = blocked.checkpoint + 1;
    let instance = instance::of(&interface);
    let mut preview = Preview {
        title: format!("Resume the delivery from {name} to {destination}"),
        verb: "Resume".to_owned(),
        interface: name.clone(),
        instance: instance.clone(),
        facts: vec![
            ("Destination", destination.clone()),
            ("State", state),
            ("Reason", blocked.reason.clone()),
            ("Waiting messages", number(blocked.waiting)),
            ("Turn", turn.to_string()),
        ],
        effects: vec![
            format!(
                "Message #{next} is sent {}, followed by the others. The order is kept.",
                operator_holds::when_sent(blocked)
            ),
            MAY_FAIL_AGAIN.to_owned(),
        ],
        command: about(
            "delivery resume",
            &name,
            "",
            &format!(
                "{} --turn {turn}{}{}",
                option("destination", &destination),
                instance::option(&instance),
                match (&blocked.behind, &blocked.ahead) {
                    (Some(_), _) => " --behind",
                    (_, Some(_)) => " --ahead",
                    _ => resume::KEEP_OPERATOR_HOLD,
                }
            ),
        ),
        back: link("/interface", &[("name", &name)]),
        ..Preview::default()
    };
    preview.facts.retain(|(_, value)| !value.is_empty());
    preview
        .warnings
        .extend(operator_holds::remaining_hold_warning(blocked));
    if blocked.repeats > 0 {
        let text = format!(
            "An earlier attempt may have reached the receiver, which would then get #{next} twice."
        );
        preview.warnings.push(text);
    }
    if let Some(ahead) = blocked.ahead.map(Ahead::from) {
        let [received, _] = ahead.commands(&name, &instance, &destination);
        preview.danger = true;
        preview.warnings.push(format!(
            "Since the restore, {}. Resuming sends it everything from #{next} on, including messages that it already \
             has. To leave those out, run instead: {received}",
            ahead.sentence()
        ));
    }
    if let Some(behind) = blocked.behind.map(Behind::from) {
        let [resend, _] = Behind::commands(&name, &instance, &destination, turn);
        preview.danger = true;
        preview.warnings.push(format!(
            "Resuming goes on although {}. To send those first, run instead: {resend}",
            behind.sentence()
        ));
    }
    let is_out_of_step = blocked.ahead.is_some() || blocked.behind.is_some();
    let done = match blocked.operator_hold {
        Some(_) => format!(
            "The delivery from {name} to {destination} resumes when its operator hold ends."
        ),
        None => format!("The delivery from {name} to {destination} was resumed."),
    };
    Ok(PreparedAction::new(preview, move |admin| async move {
        let result = if is_out_of_step {
            admin.resume_delivery(&name, &destination, Some(turn)).await
        } else {
            admin
                .resume_delivery_unless_ahead(&name, &destination, turn)
                .await
        };
        Outcome::of(result.map(|_| done))
    }))
}

pub(super) async fn skip(
    visitor: &Visitor,
    mut target: Target,
) -> Result<PreparedAction, PageFailure> {
    if target.destination.is_empty() {
        let interface = target.read_interface(visitor).await?;
        target.destination = blocked_destination(&interface, &target)?.name.clone();
    }
    decide::skip(visitor, &target).await
}

/// Returns the destination that `target` names, or else the interface's first held or suspended destination.
fn blocked_destination<'a>(
    interface: &'a Interface,
    target: &Target,
) -> Result<&'a DestinationState, PageFailure> {
    let mut all = interface.destinations.iter();
    let first = all.find(|state| state.held || state.suspended_ms > 0);
    let text = || format!("No destination of {} is held or suspended.", interface.name);
    let named = target.destination_in(interface)?;
    named.or(first).ok_or_else(|| nothing_to_do(text()))
}

#[derive(Deserialize)]
pub(super) struct ProblemScopeQuery {
    pub(super) problem: String,
    #[serde(default)]
    pub(super) prefix: String,
}

pub(super) async fn resume_all(
    visitor: &Visitor,
    uri: &Uri,
) -> Result<PreparedAction, PageFailure> {
    let ProblemScopeQuery { problem, prefix } = parse_query(uri)?;
    let _place = places::try_acquire()?;
    let mut command = format!("ordo delivery resume --problem {}", shell_word(&problem));
    if !prefix.is_empty() {
        command += &format!(" --prefix={}", shell_word(&prefix));
    }
    let selection = ResumeSelection {
        prefix,
        problem_id: problem,
        ..ResumeSelection::default()
    };
    let mut plan = match resume::plan(&visitor.admin(), &selection).await {
        Ok(plan) => plan,
        Err(PlanError::Call(error)) => return Err(error.into()),
        Err(PlanError::NotFound(_)) => return Err(nothing_to_do("This problem no longer exists.")),
        Err(PlanError::WrongKind(text)) => return Err(PageFailure::invalid(text)),
    };
    let blocked = plan.deliveries.len();
    plan.deliveries
        .retain(|delivery| visitor.may(Role::Operator, &delivery.interface));
    if blocked == 0 {
        return Err(nothing_to_do(
            "These deliveries have resumed, or are being attempted right now.",
        ));
    }
    if plan.deliveries.is_empty() {
        let text = "This needs the role operator on the interfaces of this problem.";
        return Err(PageFailure::new(StatusCode::FORBIDDEN, text));
    }
    let mut preview = preview_of(&plan);
    match blocked - plan.deliveries.len() {
        0 => preview.command = command + &option("plan-id", &plan.plan_id),
        denied => preview.warnings.push(format!(
            "Left out: {} on which you lack the role operator.",
            counted(denied as u64, "interface")
        )),
    }
    Ok(PreparedAction::new(preview, move |admin| async move {
        outcome(plan.run(&admin).await)
    }))
}

fn preview_of(plan: &ResumePlan) -> Preview {
    let title = format!(
        "Resume delivery on {}",
        counted(plan.deliveries.len() as u64, "interface")
    );
    let first = plan.deliveries.first().cloned().unwrap_or_default();
    let rows = plan.deliveries.iter().take(ROWS_MAX).map(|delivery| Row {
        interface: delivery.interface.clone(),
        sequence: delivery.sequence,
        cells: vec![
            if delivery.held { "held" } else { "suspended" }.to_owned(),
            delivery.turn.to_string(),
        ],
    });
    let effects = [
        "Each interface sends its next message now, followed by the others. The order is kept.",
        MAY_FAIL_AGAIN,
        "An interface whose turn has changed since this preview is left alone.",
    ];
    let is_exact = plan
        .deliveries
        .iter()
        .all(|delivery| delivery.reason == first.reason);
    let reason = reasons::describe(&first.reason, is_exact, plan.deliveries.len());
    let mut preview = Preview {
        verb: title.clone(),
        title,
        facts: vec![("Destination", first.destination), ("Reason", reason)],
        effects: effects.map(str::to_owned).into(),
        columns: &["State", ">Turn"],
        rows: rows.collect(),
        omitted: plan.deliveries.len().saturating_sub(ROWS_MAX),
        back: "/".to_owned(),
        ..Preview::default()
    };
    if plan.ahead > 0 {
        preview.warnings.push(format!(
            "Left out: {} whose receiver is ahead since a restore. Decide about each under Holds.",
            counted(plan.ahead, "interface")
        ));
    }
    if plan.behind > 0 {
        preview.warnings.push(format!(
            "Left out: {} whose receiver is behind. Decide about each under Holds.",
            counted(plan.behind, "interface")
        ));
    }
    if plan.operator_holds > 0 {
        preview.warnings.push(format!(
            "This ends no operator hold. Nothing is sent to {} with such a hold.",
            counted(plan.operator_holds, "destination")
        ));
    }
    preview
}

fn outcome(resumed: ResumeOutcome) -> Outcome {
    let text = format!("The console {}.", resumed.sentence());
    let failures = resumed.failures.into_iter();
    let failures = failures.map(|failure| Row::failure(failure.interface, 0, failure.error));
    // Count a delivery that was retried automatically since the preview as changed, because resuming would have had the
    // same effect.
    let has_changed = resumed.resumed + resumed.retried > 0;
    Outcome::of_many(text, has_changed, failures.collect()).with_failed(resumed.failed as usize)
}

#[cfg(test)]
mod tests {

    use ordo_operations::resume::BlockedDelivery;

    use super::*;

    #[test]
    fn without_a_name_the_blocked_destination_is_meant() {
        let destination = |name: &str, held| DestinationState {
            name: name.to_owned(),
            held,
            ..DestinationState::default()
        };
        let mut interface = Interface {
            destinations: vec![destination("archive", false), destination("lab", true)],
            ..Interface::default()
        };
        let target = |destination: &str| Target {
            destination: destination.to_owned(),
            ..Target::default()
        };
        assert_eq!(
            blocked_destination(&interface, &target("")).unwrap().name,
            "lab"
        );
        assert_eq!(
            blocked_destination(&interface, &target("archive"))
                .unwrap()
                .name,
            "archive"
        );
        assert!(blocked_destination(&interface, &target("lba")).is_err());
        interface.destinations.pop();
        assert!(blocked_destination(&interface, &target("")).is_err());
    }

    #[test]
    fn a_preview_of_many_deliveries_lists_the_first_with_their_turns() {
        let delivery = BlockedDelivery {
            turn: 7,
            ..BlockedDelivery::default()
        };
        let preview = preview_of(&ResumePlan {
            deliveries: vec![delivery; 1_500],
            ahead: 2,
            operator_holds: 3,
            ..ResumePlan::default()
        });
        assert_eq!(preview.title, "Resume delivery on 1,500 interfaces");
        assert_eq!((preview.rows.len(), preview.omitted), (100, 1_400));
        assert_eq!(preview.rows[0].cells, ["suspended", "7"]);
        assert!(preview.warnings[0].contains("2 interfaces"));
        assert!(preview.warnings[1].contains("3 destinations"));
    }
}
