//! Previews, confirms and executes the plan of a repair, for every command that sends messages again.

use std::cell::Cell;
use std::io::{self, IsTerminal};
use std::pin::pin;

use anyhow::{Result, anyhow, bail, ensure};
use ordo_cli_support::shutdown::Signals;
use ordo_client::proto::{RepairKind, RepairReason, RepairSelection};
use ordo_client::{Admin, Reason};
use ordo_operations::refused;
use ordo_operations::resend::{RepairPlan, Report};
use ordo_wire::status::Failure;
use ordo_wire::units::counted;
use serde_json::json;

use super::expected::ExpectedPlan;
use crate::exit::{ConflictError, NotFoundError};
use crate::output::{self, Output};

/// Maximum number of plan steps in text output. JSON output has all steps.
const STEPS_SHOWN_MAX: usize = 20;

/// Returns true if standard input and standard error are terminals, so that the user can answer a prompt.
pub fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

pub fn warn(risks: &[String]) {
    for risk in risks {
        output::note(&format!("warning: {risk}"));
    }
}

/// Prints the risks and, on a terminal, asks whether to proceed. Command forms that the manual shows without a
/// prompt call only [`warn`], because a prompt would block scripts that are started from a terminal.
pub async fn confirm(risks: &[String]) -> Result<()> {
    warn(risks);
    if risks.is_empty() || !is_interactive() {
        return Ok(());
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
        "not confirmed, so nothing was sent; --repeat-later keeps later messages behind these"
    );
    Ok(())
}

pub async fn run(admin: &Admin, output: Output, mut plan: RepairPlan, dry_run: bool) -> Result<()> {
    let kind = plan.repair.kind;
    let finishes = kind == RepairKind::Unspecified;
    let is_unseen = !dry_run && plan.repair.plan_id.is_none();
    let not_kept = plan.left_out(|reason| reason == RepairReason::NotKept);
    // Like a plain redrive, a redrive by filter succeeds if no dead letter matches.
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
    let may_prompt = kind == RepairKind::Redrive
        || kind == RepairKind::Reprocess && plan.repair.edit.is_some()
        || !plan.repair.key.is_empty()
        || plan
            .parts
            .iter()
            .any(|part| part.request.selection() == RepairSelection::Differing);
    if is_unseen && may_prompt && is_interactive() {
        let mut risks = plan.risks();
        risks.extend(plan.keyless_redrives());
        confirm(&risks).await?;
    } else if is_unseen && kind == RepairKind::Redrive && !plan.risks().is_empty() {
        // Refuse a risky redrive that was not confirmed. `ordo resend` only warns, as the manual says.
        warn(&plan.risks());
        bail!(ConflictError(format!(
            "nothing was sent; to accept this, repeat the command with --plan-id {}",
            plan.id
        )));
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
        if !plan.repair.repeat_later && plan.total(|counts| counts.out_of_order) > 0 {
            output::note("to send the later messages again too, add --repeat-later");
        }
        ExpectedPlan::offer(output, &plan.id);
    } else if not_kept > 0 && is_unseen {
        let text = format!(
            "not sent, because no longer kept: {} (setting: keep_payload)",
            counted(not_kept, "message")
        );
        bail!(refused(Failure::new(Reason::Trimmed, text)));
    }
    printed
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
    let is_stale = result
        .as_ref()
        .is_err_and(|error| error.refusal().reason == Reason::Stale);
    if left > 0 && !is_stale {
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
