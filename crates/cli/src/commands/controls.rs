//! Operator holds and switches of many interfaces: the preview, and how the outcome is shown.

use anyhow::{Error, Result, bail};
use ordo_client::{Admin, CallError};
use ordo_format::{Row, table};
use ordo_model::controls::{self, Control, ControlPlan, ControlSelection, PlannedControl};
use ordo_model::hold_confirmation::{self, NotStopped};
use ordo_model::names::Names;
use ordo_wire::units::counted;

use super::expected::{ExpectedInstance, ExpectedPlan};
use super::held::plan_error;
use crate::exit::{Conflict, NotFound};
use crate::output::{self, Output};

/// Most rows in the table of a dry run.
const SHOWN_MAX: usize = 20;

/// A control, with the options of the command that asks for it.
pub struct Request<'a> {
    pub control: Control,
    pub selection: ControlSelection,
    pub dry_run: bool,
    pub expected: &'a ExpectedInstance,
    pub plan: &'a ExpectedPlan,
}

impl Request<'_> {
    /// Makes or previews the change, and fails if it does for one of the interfaces.
    pub async fn run(self, admin: &Admin, output: Output) -> Result<()> {
        let reader = match &self.selection.interface {
            Some(name) => self.expected.on(admin, name),
            None => self.expected.forbid().map(|()| admin.clone())?,
        };
        let plan = controls::plan(&reader, self.control, &self.selection).await;
        let plan = plan.map_err(plan_error)?;
        if let Control::EndHold {
            reason: Some(reason),
        } = &plan.control
            && plan.interfaces.is_empty()
            && plan.held_otherwise > 0
        {
            self.plan.check(&plan.plan_id)?;
            let others = format!(
                "{} held for another reason, which `ordo status` shows",
                plan.held_otherwise
            );
            bail!(no_such_hold(reason, &others));
        }
        carry_out(
            admin,
            output,
            plan,
            (!self.plan.is_given()).then_some(&self.selection),
            self.plan,
            self.dry_run,
            |row| row,
        )
        .await
    }
}

/// The error for a reason that ends no hold while others stay. Without any hold, the command has been repeated.
pub fn no_such_hold(reason: &str, others: &str) -> NotFound {
    NotFound(format!(
        "nothing was changed: there is no operator hold {}; {others}",
        controls::with_reason(reason)
    ))
}

/// Carries out a plan, or previews it as a table of what `row` returns. Fails if it does for one of the interfaces.
pub async fn carry_out<T: Row>(
    admin: &Admin,
    output: Output,
    plan: ControlPlan,
    selection: Option<&ControlSelection>,
    expected: &ExpectedPlan,
    dry_run: bool,
    row: fn(PlannedControl) -> T,
) -> Result<()> {
    let [verb, _] = plan.control.verbs();
    expected.check(&plan.plan_id)?;
    if dry_run {
        // Those that would be refused come first, so that the table has them.
        let mut rows = plan.interfaces.clone();
        rows.sort_by_key(|row| row.refusal.is_empty());
        let rows: Vec<_> = rows.into_iter().map(row).collect();
        let printed = output.done(&preview(&rows, &plan.sentence()), &plan);
        if plan.refused() > 0 {
            let refused = counted(plan.refused(), "interface");
            bail!(Conflict(format!(
                "nothing was changed: cannot {verb} {refused}"
            )));
        }
        if !rows.is_empty() {
            ExpectedPlan::offer(output, &plan.plan_id);
        }
        return printed;
    }
    let (outcome, busy) = plan
        .run_with_newcomers(admin, selection)
        .await
        .map_err(plan_error)?;
    let not_stopped = match plan.control {
        Control::Hold { .. } if outcome.error.is_none() => Some(await_gateways(admin, busy).await?),
        _ => None,
    };
    let lines = [outcome.sentence()]
        .into_iter()
        .chain(outcome.ended_lines());
    let printed = output.done(
        &lines.collect::<Vec<_>>().join("\n"),
        &WithGateways {
            result: &outcome,
            not_stopped,
        },
    );
    let failures = outcome.failures.iter();
    let failures = failures.map(|failure| format!("{}: {}", failure.interface, failure.error));
    let left = counted(outcome.failed + outcome.unfinished, "interface");
    report_failures(output, outcome.error, failures, &format!("{verb} {left}")).and(printed)
}

/// The JSON form of a result, which after a hold also says where a gateway may still send.
#[derive(serde::Serialize)]
pub struct WithGateways<T> {
    #[serde(flatten)]
    pub result: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_stopped: Option<Vec<NotStopped>>,
}

/// Waits for gateways to confirm the holds of these interfaces, and names the destinations that may still get a message.
pub async fn await_gateways(admin: &Admin, names: Names) -> Result<Vec<NotStopped>> {
    let open = hold_confirmation::wait(admin, names)
        .await
        .map_err(|error| {
            Error::from(error)
                .context("the hold is in place, but no gateway is known to have confirmed it")
        })?;
    for destination in open.iter().take(SHOWN_MAX) {
        output::note(&destination.sentence());
    }
    if open.len() > SHOWN_MAX {
        output::note(&format!(
            "{} destinations have not stopped; -o json lists all",
            open.len()
        ));
    }
    Ok(open)
}

/// Lists the failures of a bulk command, and fails with its error, if it has one. That takes precedence over an error in
/// printing the outcome: a closed pipe must not hide a failure.
pub fn report_failures(
    output: Output,
    error: Option<CallError>,
    failures: impl Iterator<Item = String>,
    undone: &str,
) -> Result<()> {
    let Some(error) = error else {
        return Ok(());
    };
    if !output.is_json() {
        failures.for_each(|failure| output::note(&failure));
    }
    Err(Error::from(error).context(format!("failed to {undone}")))
}

/// The first rows of a dry run, and the sentence about all of them.
pub fn preview<T: Row>(rows: &[T], sentence: &str) -> String {
    match rows.len() {
        0 => sentence.to_owned(),
        1..=SHOWN_MAX => format!("{}\n\n{sentence}", table(rows)),
        _ => format!(
            "{}\n\n{sentence}; the first {SHOWN_MAX} are shown, and -o json lists all",
            table(&rows[..SHOWN_MAX])
        ),
    }
}
