//! The console action that applies one decision to all holds of a problem, or to all messages affected by an outage.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::{StatusCode, Uri};
use ordo_client::proto::Role;
use ordo_operations::command::option;
use ordo_operations::holds::{HoldAction, HoldOutcome, HoldPlan};
use ordo_operations::resend::OrderChoice;
use ordo_operations::resume::PlanError;

use super::{Outcome, PreparedAction, Preview, ROWS_MAX, Row, counted, nothing_to_do, order};
use crate::console::EXACT_REASONS_MAX;
use crate::console::holds::Query;
use crate::console::{PageFailure, number, parse_query};
use crate::places;
use crate::session::Visitor;

pub(super) async fn prepare(
    visitor: &Visitor,
    action: HoldAction,
    uri: &Uri,
) -> Result<PreparedAction, PageFailure> {
    let selection = parse_query::<Query>(uri)?.selection();
    if selection.problem_id.is_empty() {
        return Err(PageFailure::invalid("The address names no problem."));
    }
    let _place = places::try_acquire()?;
    let mut holds = match selection.decidable(&visitor.admin(), action).await {
        Ok(holds) => holds,
        Err(PlanError::Call(error)) => return Err(error.into()),
        Err(PlanError::NotFound(_)) => return Err(nothing_to_do("These holds have ended.")),
        Err(PlanError::WrongKind(text)) => return Err(PageFailure::invalid(text)),
    };
    let selected = holds.held.len();
    holds
        .held
        .retain(|held| visitor.may(Role::Operator, &held.interface));
    if holds.held.is_empty() {
        let text = "This needs the role operator on the interfaces of this problem.";
        return Err(PageFailure::new(StatusCode::FORBIDDEN, text));
    }
    let admin = visitor.admin();
    let mut plan = HoldPlan::prepare(&admin, holds, action, OrderChoice::default()).await?;
    let mut preview = preview_of(&plan);
    match selected - plan.holds.len() {
        0 => {
            let command = selection.command(action);
            preview.command = command.map_or_else(String::new, |command| {
                command + &option("plan-id", &plan.plan_id)
            });
        }
        denied => preview.warnings.push(format!(
            "Left out: {} in interfaces on which you lack the role operator.",
            counted(denied as u64, "hold")
        )),
    }
    let done = Arc::new(AtomicU64::new(0));
    let progress = (Arc::clone(&done), plan.holds.len() as u64);
    let repairs = order::describe(&admin, &mut preview, std::mem::take(&mut plan.repairs)).await?;
    let action = PreparedAction::with_plans(preview, repairs, move |admin, repairs| async move {
        plan.repairs = repairs;
        if let Err(outcome) = order::check_current(&admin, &mut plan.repairs).await {
            return outcome;
        }
        let count = || _ = done.fetch_add(1, Ordering::Relaxed);
        outcome(plan.run(&admin, &count).await)
    });
    Ok(PreparedAction { progress, ..action })
}

fn preview_of(plan: &HoldPlan) -> Preview {
    let verb = match plan.decision {
        HoldAction::Retry => "Retry",
        HoldAction::Skip if plan.is_dismissal() => "Dismiss",
        HoldAction::Skip => "Skip",
        HoldAction::Bypass => "Bypass the circuit breaker for",
    };
    let first = plan.holds.first();
    let is_of_keys = first.is_some_and(|held| held.generation > 0);
    let noun = match plan.noun() {
        "hold" if is_of_keys => "held key",
        "hold" => "held message",
        noun => noun,
    };
    let title = format!("{verb} {}", counted(plan.holds.len() as u64, noun));
    let destination = first.map(|held| held.destination.clone());
    let mut facts = vec![
        ("Destination", destination.unwrap_or_default()),
        ("Interfaces", number(plan.interfaces)),
        ("Waiting behind them", number(plan.behind)),
    ];
    for reason in &plan.reasons {
        let labels = std::iter::once("Reason").chain(std::iter::repeat("Of these"));
        facts.extend(
            labels
                .zip(reason.rows(EXACT_REASONS_MAX))
                .map(|(label, row)| {
                    (
                        label,
                        format!("{} ({})", row.reason, counted(row.holds, plan.noun())),
                    )
                }),
        );
    }
    facts.retain(|(_, value)| !value.is_empty());
    let rows = plan.holds.iter().take(ROWS_MAX).map(|held| Row {
        interface: held.interface.clone(),
        sequence: held.sequence,
        cells: vec![
            held.generation.max(held.turn.into()).to_string(),
            number(held.behind),
        ],
    });
    let mut warnings = Vec::new();
    if plan.reasons.len() > 1 || plan.reasons.iter().any(|reason| !reason.exact.is_empty()) {
        let text = "These holds have different reasons. The page of holds can decide about each reason separately.";
        warnings.push(text.to_owned());
    }
    if plan.omitted > 0 {
        let omitted = counted(plan.omitted, "more hold");
        warnings.push(format!("Left out: {omitted}. Repeat the action for them."));
    }
    Preview {
        verb: title.clone(),
        title,
        danger: plan.decision != HoldAction::Retry,
        facts,
        effects: plan.effects.clone(),
        warnings,
        columns: if is_of_keys {
            &[">Generation", ">Behind it"]
        } else {
            &[">Turn", ">Behind it"]
        },
        rows: rows.collect(),
        omitted: plan.holds.len().saturating_sub(ROWS_MAX),
        back: "/holds".to_owned(),
        ..Preview::default()
    }
}

fn outcome(decided: HoldOutcome) -> Outcome {
    let text = format!("The console {}.", decided.sentence());
    let failures = decided.failures.into_iter();
    let failures =
        failures.map(|failure| Row::failure(failure.interface, failure.sequence, failure.error));
    let may_have_changed = decided.resolved + decided.unknown > 0;
    let outcome = Outcome::of_many(text, may_have_changed, failures.collect())
        .with_failed((decided.failed + decided.unknown) as usize);
    match decided.unknown {
        0 => outcome.with_left_out(decided.unfinished),
        _ => outcome.partly_unknown(),
    }
}

#[cfg(test)]
mod tests {
    use ordo_client::proto::Held;
    use ordo_operations::holds::SelectedHolds;

    use super::*;

    #[test]
    fn a_preview_of_many_keys_lists_their_generations_and_warns_of_mixed_reasons() {
        let key = |generation: u64| Held {
            generation,
            reason: if generation == 1 { "locked" } else { "unknown" }.to_owned(),
            ..Held::default()
        };
        let holds = SelectedHolds {
            held: (1..=1_500).map(key).collect(),
            ..SelectedHolds::default()
        };
        let preview = preview_of(&HoldPlan::new(holds, HoldAction::Skip));
        assert_eq!(preview.title, "Skip 1,500 held keys");
        assert_eq!((preview.rows.len(), preview.omitted), (100, 1_400));
        assert_eq!(preview.rows[6].cells, ["7", "0"]);
        let reason = ("Reason", "unknown (1,499 holds)".to_owned());
        assert!(preview.facts.contains(&reason));
        assert!(preview.danger && preview.warnings[0].contains("different reasons"));
    }
}
