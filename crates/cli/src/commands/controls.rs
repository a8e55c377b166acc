//! Previews, executes and reports controls on many interfaces. A control places or ends an operator hold, switches an
//! interface back or over, or sets its first sequence.

use anyhow::{Error, Result, bail};
use ordo_client::{Admin, CallError};
use ordo_format::{Row, table};
use ordo_operations::controls::{self, Control, ControlPlan, ControlSelection, PlannedControl};
use ordo_operations::hold_confirmation::{self, NotStopped};
use ordo_operations::names::InterfaceNameSet;
use ordo_wire::units::counted;

use super::expected::{ExpectedInstance, ExpectedPlan};
use super::held::plan_error;
use crate::exit::{ConflictError, NotFoundError};
use crate::output::{self, Output};

/// Maximum number of rows in a dry run's table, and of unconfirmed destinations that are listed after a hold.
const SHOWN_MAX: usize = 20;

/// A control (such as an operator hold or a switch-back), with the interface selection and the command-line options
/// that govern it.
pub struct ControlCommand<'a> {
    pub control: Control,
    pub selection: ControlSelection,
    pub dry_run: bool,
    pub expected: &'a ExpectedInstance,
    pub plan: &'a ExpectedPlan,
}

impl ControlCommand<'_> {
    /// Executes the control, or previews it in a dry run. Fails if the control fails for any selected interface.
    pub async fn run(self, admin: &Admin, output: Output) -> Result<()> {
        let reader = match &self.selection.interface {
            Some(name) => self.expected.pin_if_given(admin, name),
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

/// Builds the error for a `--reason` that matches no operator hold while holds with other reasons remain. If no hold
/// remains at all, callers succeed instead, so that the command is idempotent.
pub fn no_such_hold(reason: &str, others: &str) -> NotFoundError {
    NotFoundError(format!(
        "nothing was changed: there is no operator hold {}; {others}",
        controls::with_reason(reason)
    ))
}

/// Executes a plan, or in a dry run prints it as a table of the rows that `row` builds. Fails if the plan fails, or
/// would be refused, for any interface.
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
        // Sort refused interfaces first, so that they appear even in a truncated table.
        let mut rows = plan.interfaces.clone();
        rows.sort_by_key(|row| row.refusal.is_empty());
        let rows: Vec<_> = rows.into_iter().map(row).collect();
        let printed = output.done(&preview(&rows, &plan.sentence()), &plan);
        if plan.refused() > 0 {
            let refused = counted(plan.refused(), "interface");
            bail!(ConflictError(format!(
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

/// JSON output that wraps a command's result. After a hold, `not_stopped` lists the destinations to which a gateway may
/// still send.
#[derive(serde::Serialize)]
pub struct WithGateways<T> {
    #[serde(flatten)]
    pub result: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_stopped: Option<Vec<NotStopped>>,
}

/// Waits for gateways to confirm the holds on the interfaces in `names`. Prints and returns the destinations that may
/// still receive a message.
pub async fn await_gateways(admin: &Admin, names: InterfaceNameSet) -> Result<Vec<NotStopped>> {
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

/// Prints the per-interface failures of a bulk command and returns `error`, if there is one. Callers give this error
/// precedence over a print error, because a closed pipe counts as success and would hide the failure.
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

/// Formats a dry run: a table of at most `SHOWN_MAX` rows, followed by the summary `sentence`.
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
