//! Previews, confirms and executes the plan of a repair, for every command that sends messages again.

use std::cell::Cell;
use std::io::{self, IsTerminal};
use std::pin::pin;

use anyhow::{Result, anyhow, bail, ensure};
use ordo_cli_support::shutdown::Signals;
use ordo_client::proto::{RepairKind, RepairReason, RepairSelection};
use ordo_client::{Admin, CallError, Reason};
use ordo_operations::refused;
use ordo_operations::resend::{OrderChoice, RepairOptions, RepairPlan, Report};
use ordo_wire::status::Failure;
use ordo_wire::units::counted;
use serde_json::json;

use super::expected::ExpectedPlan;
use crate::exit::{ConflictError, NotFoundError};
use crate::output::{self, Output};

/// Maximum number of plan steps in text output. JSON output has all steps.
const STEPS_SHOWN_MAX: usize = 20;

// The options that decide about later messages, for every command that sends messages again.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct OrderArgs {
    /// If later messages of the same keys were delivered, send them again afterward, so that the receiver ends in the
    /// right state. After a message without a key, those are all later ones.
    #[arg(long, global = true)]
    repeat_later: bool,
    /// Send although later messages of the same keys were delivered. A canceled order can come back that way. Without
    /// this or --repeat-later, the command then changes nothing and fails with status 4.
    #[arg(long, global = true)]
    out_of_order: bool,
}

impl OrderArgs {
    /// Returns the options of a repair of this kind, which confirms `plan` if that is given.
    pub fn repair(self, kind: RepairKind, plan: &ExpectedPlan) -> RepairOptions {
        RepairOptions {
            order: self.choice(),
            plan_id: plan.id(),
            ..kind.into()
        }
    }

    pub const fn choice(self) -> OrderChoice {
        OrderChoice {
            repeat_later: self.repeat_later,
            out_of_order: self.out_of_order,
        }
    }
}

/// Returns true if standard input and standard error are terminals, so that the user can answer a prompt.
pub fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

pub fn warn(risks: &[String]) {
    for risk in risks {
        output::note(&format!("warning: {risk}"));
    }
}

/// Prints the risks and has the operator accept them: on a terminal at a prompt, and otherwise by repeating the command
/// with `plan_id`.
pub async fn confirm(risks: &[String], plan_id: &str) -> Result<()> {
    warn(risks);
    if risks.is_empty() {
        return Ok(());
    }
    if !is_interactive() {
        bail!(ConflictError(format!(
            "nothing was sent; to accept this, repeat the command with --plan-id {plan_id}"
        )));
    }
    eprint!("Send anyway? [y/N] ");
    let answer = tokio::task::spawn_blocking(|| io::stdin().lines().next()).await?;
    let answer = answer
        .transpose()?
        .unwrap_or_default()
        .trim()
        .to_lowercase();
    ensure!(
        answer == "y" || answer == "yes",
        "not confirmed, so nothing was sent"
    );
    Ok(())
}

pub async fn run(admin: &Admin, output: Output, mut plan: RepairPlan, dry_run: bool) -> Result<()> {
    let kind = plan.repair.kind;
    let finishes = kind == RepairKind::Unspecified;
    let is_unseen = !dry_run && plan.repair.plan_id.is_none();
    let not_kept = plan.left_out(|reason| reason == RepairReason::NotKept);
    // A redrive by filter succeeds if no dead letter matches.
    let may_be_empty = finishes || kind == RepairKind::Redrive && plan.parts.is_empty();
    let has_nothing = plan.interfaces_left() == 0 && plan.appended_before() == 0 && !may_be_empty;
    if has_nothing
        || not_kept > 0 && is_unseen && matches!(kind, RepairKind::Reprocess | RepairKind::Redrive)
    {
        for finding in plan.findings() {
            output::note(&finding);
        }
        if plan.left_out(|reason| reason == RepairReason::NotDelivered) > 0 {
            output::note(
                "if a message was delivered under a later sequence, use that one; `ordo message show` names it",
            );
        }
        let text = match plan.parts.len() {
            0 => "no message matches; nothing was sent",
            _ if has_nothing => "every selected message was left out; nothing was sent",
            _ => {
                "some originals are not kept (settings: keep_payload, keep_original), so nothing was sent; to go on without them, confirm a dry run"
            }
        };
        bail!(NotFoundError(text.to_owned()));
    }
    if !dry_run && let Err(error) = plan.check_order(!is_unseen) {
        warn(&plan.risks());
        return Err(error.into());
    }
    let may_prompt = kind == RepairKind::Redrive
        || kind == RepairKind::Reprocess && plan.repair.edit.is_some()
        || !plan.repair.key.is_empty()
        || plan
            .parts
            .iter()
            .any(|part| part.request.selection() == RepairSelection::Differing);
    // In a script, `ordo resend` only warns of the other risks, as the manual says.
    if is_unseen && (may_prompt && is_interactive() || kind == RepairKind::Redrive) {
        confirm(&plan.risks(), &plan.id).await?;
    }
    let executed = if dry_run {
        Ok(())
    } else {
        execute(admin, &mut plan).await
    };
    let report = plan.report();
    let warnings = report
        .warnings
        .iter()
        .map(|warning| format!("warning: {warning}"))
        .collect();
    let text = [
        step_lines(kind, dry_run, &report),
        report.effects.clone(),
        warnings,
    ]
    .concat()
    .join("\n");
    let mut object = json!(report);
    object["dry_run"] = json!(dry_run);
    // Defer any print error: a closed pipe counts as success and would hide a failed execution.
    let printed = output.done(&text, &object);
    executed?;
    if dry_run && !may_be_empty {
        offer(output, &plan.id, plan.check_order(true));
    } else if not_kept > 0 && is_unseen {
        let text = format!(
            "not sent, because no longer kept: {} (setting: keep_payload)",
            counted(not_kept, "message")
        );
        bail!(refused(Failure::new(Reason::Trimmed, text)));
    }
    printed
}

/// Ends a dry run with the option that confirms it, or with the refusal that the real command would meet.
pub fn offer(output: Output, plan_id: &str, order: Result<(), CallError>) {
    match order {
        Ok(()) => ExpectedPlan::offer(output, plan_id),
        Err(error) => output::note(&format!("without --dry-run, this fails with: {error}")),
    }
}

/// Executes the plan. After a first signal, finishes the interfaces that are already in progress, so that none is left
/// blocked, and starts no others. A second signal aborts immediately.
async fn execute(admin: &Admin, plan: &mut RepairPlan) -> Result<()> {
    let is_confirmed = plan.repair.plan_id.is_some();
    let to_continue = if plan.repair.kind == RepairKind::Unspecified {
        "repeat the command".to_owned()
    } else {
        format!("repeat the command with --plan-id {}", plan.id)
    };
    let mut signals = Signals::new()?;
    if plan.messages() > 1 && !is_confirmed {
        output::note(&format!("if this is interrupted, {to_continue}"));
    }
    let is_interrupted = Cell::new(false);
    let result = {
        let mut work = pin!(plan.execute(admin, is_confirmed, || !is_interrupted.get()));
        loop {
            tokio::select! {
                result = &mut work => break result,
                () = signals.recv() => {
                    if is_interrupted.replace(true) {
                        return Err(anyhow!("interrupted, and some messages may have been sent; to continue, {to_continue}"));
                    }
                    signals.wait_for_debounce().await;
                    output::note("interrupted: completing the interfaces that are begun; interrupt again to stop at once");
                }
            }
        }
    };
    let left = plan.interfaces_left() as u64;
    let needs_new_plan = result
        .as_ref()
        .is_err_and(|error| match error.refusal().reason {
            Reason::Stale | Reason::OutOfOrder => true,
            Reason::Held => plan.parts.len() == 1,
            _ => false,
        });
    if left > 0 && !needs_new_plan {
        output::note(&format!(
            "not finished: {}. Keep their deliveries held; to continue, {to_continue}",
            counted(left, "interface")
        ));
    }
    result?;
    ensure!(left == 0, "interrupted");
    Ok(())
}

/// Formats the steps of a repair's report for text output. Failed steps come first, so that truncation does not hide
/// them.
fn step_lines(kind: RepairKind, dry_run: bool, report: &Report) -> Vec<String> {
    let (planned, running) = match kind {
        RepairKind::Unspecified => ("would complete", "completing"),
        RepairKind::Reprocess => ("would reprocess", "reprocessing"),
        RepairKind::Redrive => ("would redrive", "redriving"),
        _ => ("would resend", "resending"),
    };
    let verb = if dry_run { planned } else { running };
    let (done, failed): (Vec<_>, Vec<_>) =
        report.steps.iter().partition(|step| step.error.is_empty());
    let lines = failed
        .iter()
        .map(|step| format!("failed: {}: {}", step.sentence(), step.error));
    let lines = lines.chain(
        done.iter()
            .map(|step| format!("{verb} {}", step.sentence())),
    );
    let mut lines: Vec<_> = lines.take(STEPS_SHOWN_MAX).collect();
    if report.steps.len() > STEPS_SHOWN_MAX {
        let messages = counted(done.iter().map(|step| step.messages).sum(), "message");
        lines.push(format!(
            "{} more lines are only in -o json; {verb} {messages} in all",
            report.steps.len() - STEPS_SHOWN_MAX
        ));
    }
    if report.sent_before > 0 {
        lines.push(format!(
            "already sent by an earlier run of this plan: {}",
            counted(report.sent_before, "message")
        ));
    } else if lines.is_empty() {
        lines.push("nothing is left to send".to_owned());
    }
    lines
}
