//! The actions on the console's repairs page. Each action applies to one interface, or to all interfaces with a name
//! prefix.

use axum::http::Uri;
use ordo_client::proto::{RepairKind, Role};
use ordo_operations::controls::{self, Control, ControlSelection};
use ordo_operations::repairs::{ABANDONED, OpenRepair, OpenRepairs};
use ordo_operations::resend::RepairPlan;
use ordo_operations::resume::PlanError;
use serde::Deserialize;

use super::{
    Outcome, PreparedAction, Preview, ROWS_MAX, Row, counted, nothing_to_do, operator_holds, resend,
};
use crate::console::repairs::Scope;
use crate::console::{PageFailure, parse_query};
use crate::console::{admin_without_contents, require_role};
use crate::places;
use crate::session::Visitor;

#[derive(Default, Deserialize)]
#[serde(default)]
struct RepairActionQuery {
    /// The reason of the operator hold that was placed for the repair.
    hold: String,
    /// The id of the repair to abandon.
    id: String,
    from: String,
}

pub(super) async fn prepare(
    visitor: &Visitor,
    name: &str,
    uri: &Uri,
) -> Result<PreparedAction, PageFailure> {
    let scope: Scope = parse_query(uri)?;
    let query: RepairActionQuery = parse_query(uri)?;
    let admin = admin_without_contents(visitor);
    let filter = scope.filter();
    let mut action = match name {
        "hold-for-repair" | "reprocess-for-repair" | "resume-after-repair" if scope.is_empty() => {
            return Err(PageFailure::invalid(
                "The address has to name an interface or a prefix.",
            ));
        }
        "hold-for-repair" => {
            control(
                visitor,
                &scope,
                Control::Hold {
                    reason: "repair".to_owned(),
                },
            )
            .await?
        }
        "resume-after-repair" => {
            control(
                visitor,
                &scope,
                Control::EndHold {
                    reason: Some(query.hold.clone()),
                },
            )
            .await?
        }
        "reprocess-for-repair" if query.from.trim().is_empty() => {
            return Err(PageFailure::invalid(
                "From is empty. Go back and say when the fault began.",
            ));
        }
        "reprocess-for-repair" => {
            let form: Vec<(String, String)> = parse_query(uri)?;
            resend::prepare_matching(
                visitor,
                uri,
                &form,
                RepairKind::Reprocess,
                resend::TimeRangeBasis::Processing,
            )
            .await?
        }
        "finish-repair" => {
            let _place = places::try_acquire()?;
            let plan = RepairPlan::unfinished(&admin, &filter).await?;
            resend::action(&admin, plan, scope.link()).await?
        }
        "repair-again" => {
            let _place = places::try_acquire()?;
            let open = OpenRepairs::read(&admin, &filter).await?;
            let plan = open.plan_reprocessing(&admin, &filter, Vec::new(), None);
            resend::action(&admin, plan.await?, scope.link()).await?
        }
        "accept-repair" => {
            accept(open_repairs(visitor, &scope, |repair| repair.difference_count > 0).await?)
        }
        "abandon-repair" => abandon(
            open_repairs(visitor, &scope, |repair| {
                !repair.id.is_empty() && repair.id == query.id
            })
            .await?,
            query.id,
        ),
        _ => return Err(PageFailure::not_found("There is no such action.")),
    };
    action.preview.back = scope.link();
    action.preview.reason = query.hold;
    Ok(action)
}

async fn control(
    visitor: &Visitor,
    scope: &Scope,
    control: Control,
) -> Result<PreparedAction, PageFailure> {
    let _place = places::try_acquire()?;
    let holds = matches!(control, Control::Hold { .. });
    let selection = ControlSelection {
        interface: Some(scope.interface.clone()).filter(|name| !name.is_empty()),
        prefix: scope.prefix.clone(),
        ..ControlSelection::default()
    };
    let mut plan = match controls::plan(&visitor.admin(), control, &selection).await {
        Ok(plan) if plan.interfaces.is_empty() => {
            return Err(nothing_to_do("That is done already."));
        }
        Ok(plan) => plan,
        Err(PlanError::Call(error)) => return Err(error.into()),
        Err(PlanError::NotFound(text) | PlanError::WrongKind(text)) => {
            return Err(nothing_to_do(text));
        }
    };
    for planned in &plan.interfaces {
        require_role(visitor, Role::Operator, &planned.interface)?;
    }
    let (verb, effect) = if holds {
        (
            "Hold",
            "Nothing more is sent until you resume. Messages are accepted and \
             processed until the backlog is full.",
        )
    } else {
        (
            "Resume",
            "The waiting messages are sent in order. A destination whose repair \
             is open, or that has another hold, stays held.",
        )
    };
    let title = format!(
        "{verb} the deliveries of {}",
        counted(plan.interfaces.len() as u64, "interface")
    );
    let rows = plan.interfaces.iter().take(ROWS_MAX).map(|planned| {
        let names: Vec<&str> = planned
            .destinations
            .iter()
            .map(|destination| destination.name.as_str())
            .collect();
        Row {
            interface: planned.interface.clone(),
            sequence: 0,
            cells: vec![names.join(", ")],
        }
    });
    let preview = Preview {
        verb: title.clone(),
        title,
        is_reason_of_hold: holds,
        effects: vec![effect.to_owned()],
        columns: &["Destinations"],
        rows: rows.collect(),
        omitted: plan.interfaces.len().saturating_sub(ROWS_MAX),
        ..Preview::default()
    };
    Ok(PreparedAction::with_reason(
        preview,
        move |admin, reason| async move {
            if holds {
                plan.control = Control::Hold { reason };
            }
            operator_holds::outcome(plan.run(&admin).await)
        },
    ))
}

async fn open_repairs(
    visitor: &Visitor,
    scope: &Scope,
    is_meant: impl Fn(&OpenRepair) -> bool,
) -> Result<OpenRepairs, PageFailure> {
    let _place = places::try_acquire()?;
    let mut open = OpenRepairs::read(&visitor.admin(), &scope.filter()).await?;
    open.interfaces.retain(is_meant);
    if open.interfaces.is_empty() {
        return Err(
            nothing_to_do("That repair has moved on.").with_link("Show repairs", "/repairs")
        );
    }
    for repair in &open.interfaces {
        require_role(visitor, Role::Operator, &repair.interface)?;
    }
    Ok(open)
}

fn accept(open: OpenRepairs) -> PreparedAction {
    let differences = counted(open.difference_count(), "difference");
    let rows = open
        .differences()
        .take(ROWS_MAX)
        .map(|(repair, difference)| Row {
            interface: repair.interface.clone(),
            sequence: difference.sequence,
            cells: vec![difference.sentence.clone()],
        });
    let title = format!("Accept {differences}");
    let preview = Preview {
        verb: title.clone(),
        title,
        danger: true,
        effects: vec![
            "The repair no longer holds these destinations. What is listed \
             below stays so, and is no longer reported."
                .to_owned(),
        ],
        columns: &["Difference"],
        rows: rows.collect(),
        omitted: (open.difference_count() as usize).saturating_sub(ROWS_MAX),
        ..Preview::default()
    };
    PreparedAction::new(preview, move |admin| async move {
        outcome(open.accept(&admin).await, format!("Accepted {differences}"))
    })
}

fn abandon(open: OpenRepairs, id: String) -> PreparedAction {
    let preview = Preview {
        title: "Abandon the repair".to_owned(),
        verb: "Abandon the repair".to_owned(),
        danger: true,
        effects: open
            .progress()
            .into_iter()
            .map(|repair| repair.sentence)
            .collect(),
        warnings: vec![ABANDONED.to_owned()],
        ..Preview::default()
    };
    PreparedAction::new(preview, move |admin| async move {
        outcome(
            open.abandon(&admin, &id).await,
            "Abandoned the repair".to_owned(),
        )
    })
}

/// Builds the outcome of accepting or abandoning repairs, from the number of changed interfaces. An error gives a
/// partly unknown outcome, because other interfaces may have changed although one failed.
fn outcome(result: Result<u64, ordo_client::CallError>, done: String) -> Outcome {
    match result {
        Ok(interfaces) => Outcome::done(format!("{done} on {}.", counted(interfaces, "interface"))),
        Err(error) => Outcome::of_many(
            format!("It failed on at least one interface: {error}."),
            false,
            Vec::new(),
        )
        .partly_unknown(),
    }
}
