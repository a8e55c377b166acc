//! The question that a preview asks if messages would arrive after later ones of their keys that were delivered.

use ordo_client::{Admin, CallError};
use ordo_operations::resend::{OrderChoice, PlanCurrency, RepairPlan};
use serde::Serialize;

use super::{Outcome, Preview};

/// One answer to the question, with what the repairs then do.
#[derive(Debug, Serialize)]
pub(super) struct Choice {
    pub(super) label: &'static str,
    pub(super) effects: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Describes `repairs` in the preview. Returns them as they are if they keep the order. Otherwise adds the choices to
/// the preview, and returns the repairs for each.
pub(super) async fn describe(
    admin: &Admin,
    preview: &mut Preview,
    repairs: Vec<RepairPlan>,
) -> Result<Vec<Vec<RepairPlan>>, CallError> {
    if repairs.iter().all(|plan| plan.check_order(true).is_ok()) {
        let Choice {
            effects, warnings, ..
        } = Choice::of("", &repairs);
        preview.danger |= !warnings.is_empty();
        preview.effects.extend(effects);
        preview.warnings.extend(warnings);
        return Ok(vec![repairs]);
    }
    // The command would lack the option that answers the question.
    preview.command.clear();
    let mut alternatives = Vec::new();
    for (label, order) in [
        (
            "Repeat the later messages afterward",
            OrderChoice::REPEAT_LATER,
        ),
        ("Send out of order", OrderChoice::OUT_OF_ORDER),
    ] {
        match with_order(admin, &repairs, order).await {
            Ok(planned) => {
                preview.choices.push(Choice::of(label, &planned));
                alternatives.push(planned);
            }
            Err(CallError::Refused(refusal)) if order.repeat_later => {
                let text = format!("The later messages cannot be repeated: {}", refusal.text);
                preview.warnings.push(text);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(alternatives)
}

async fn with_order(
    admin: &Admin,
    repairs: &[RepairPlan],
    order: OrderChoice,
) -> Result<Vec<RepairPlan>, CallError> {
    let mut planned = Vec::new();
    for plan in repairs {
        planned.push(plan.with_order(admin, order).await?);
    }
    Ok(planned)
}

impl Choice {
    fn of(label: &'static str, repairs: &[RepairPlan]) -> Self {
        Self {
            label,
            effects: repairs.iter().flat_map(RepairPlan::effects).collect(),
            warnings: repairs.iter().flat_map(RepairPlan::warnings).collect(),
        }
    }
}

/// Checks that confirmed repairs still do what their preview showed. Otherwise returns the outcome to show, without
/// having changed anything.
pub(super) async fn check_current(
    admin: &Admin,
    repairs: &mut [RepairPlan],
) -> Result<(), Outcome> {
    let mut is_done = !repairs.is_empty();
    for plan in repairs {
        let currency = plan.check_current(admin).await;
        is_done &= currency.map_err(|error| Outcome::of(Err(error)))? == PlanCurrency::AlreadyDone;
        plan.accept_unrepeatable();
    }
    if is_done {
        return Err(Outcome::already_done());
    }
    Ok(())
}
