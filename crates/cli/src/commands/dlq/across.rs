//! `ordo dlq` for many interfaces: the summary, the list, and redrives and discards.

use anyhow::{Result, bail};
use indicatif::ProgressBar;
use ordo_client::Admin;
use ordo_model::counted;
use ordo_model::dead_letters::{Action, Outcome, Plan, RowWithInterface, Selection, Summary};

use crate::commands::require_interfaces;
use crate::output::{self, Output, table};

/// Most interfaces that a table of results shows, and most errors that are printed.
const SHOWN_MAX: usize = 20;

pub async fn summary(admin: &Admin, output: Output, selection: Selection) -> Result<()> {
    let summary = selection.summarize(admin, usize::MAX).await?;
    if summary.dead_letters == 0 {
        require_interfaces(admin, &selection.prefix).await?;
    }
    output.done(&summary_text(&summary), &summary)
}

fn summary_text(summary: &Summary) -> String {
    if summary.dead_letters == 0 {
        return "no dead letters".to_owned();
    }
    let mut text = format!("{}\n\n{}", table(&summary.groups), extent(summary));
    if summary.other > 0 {
        text += &format!(", {} of them in smaller groups", summary.other);
    }
    text + "\nselect a group with --group in `ordo dlq list`, `redrive`, `discard` and `export`"
}

fn extent(summary: &Summary) -> String {
    let letters = counted(summary.dead_letters, "dead letter");
    format!(
        "{letters} in {}",
        counted(summary.interfaces.len() as u64, "interface")
    )
}

pub async fn list(
    admin: &Admin,
    output: Output,
    selection: Selection,
    limit: Option<u32>,
) -> Result<()> {
    let limit = limit.unwrap_or(u32::MAX);
    let page = selection.page(admin, "", limit.saturating_add(1), usize::MAX);
    let mut letters = page.await?.dead_letters;
    if letters.is_empty() {
        require_interfaces(admin, &selection.prefix).await?;
    }
    if letters.len() > limit as usize {
        letters.truncate(limit as usize);
        super::note_cut_off(limit as usize);
    }
    let rows: Vec<_> = letters.into_iter().map(RowWithInterface).collect();
    output.rows(&rows, "no dead letters")
}

pub async fn change(
    admin: &Admin,
    output: Output,
    action: Action,
    selection: Selection,
    dry_run: bool,
) -> Result<()> {
    let plan = Plan::new(admin, action, selection).await?;
    if plan.summary.dead_letters == 0 {
        require_interfaces(admin, &plan.selection().prefix).await?;
    }
    let outcome = if dry_run {
        plan.preview(admin, usize::MAX).await
    } else {
        let bar = ProgressBar::new(plan.summary.dead_letters);
        let outcome = plan.execute(admin, |count| bar.inc(count)).await;
        bar.finish_and_clear();
        outcome
    };
    // A closed pipe must not hide a failure.
    let printed = output.done(&report(&plan.summary, &outcome), &outcome);
    let failures = outcome.interfaces.iter().filter(|it| !it.error.is_empty());
    for failure in failures.take(SHOWN_MAX) {
        output::note(&format!("{}: {}", failure.interface, failure.error));
    }
    if outcome.failed > 0 {
        let all = counted(outcome.interfaces.len() as u64, "interface");
        bail!(
            "failed on {} of {all}; `-o json` lists every error",
            outcome.failed
        );
    }
    printed
}

fn report(summary: &Summary, outcome: &Outcome) -> String {
    if outcome.dead_letters == 0 {
        return "no dead letters match".to_owned();
    }
    let (total, mut lines) = (outcome.total, Vec::new());
    if outcome.dry_run {
        lines.push(format!("{}\n", table(&summary.groups)));
    }
    if outcome.dry_run && outcome.action == Action::Redrive {
        let shown = outcome.interfaces.len().min(SHOWN_MAX);
        let rest = match outcome.interfaces.len() - shown {
            0 => String::new(),
            rest => format!("and {rest} more; `-o json` lists all\n"),
        };
        lines.push(format!("{}\n{rest}", table(&outcome.interfaces[..shown])));
    }
    let verb = match (outcome.action, outcome.dry_run) {
        (Action::Redrive, true) => "would redrive",
        (Action::Redrive, false) => "redrove",
        (Action::Discard, true) => "would discard",
        (Action::Discard, false) => "discarded",
    };
    let unexamined = match outcome.dry_run && outcome.failed == 0 {
        true => outcome.dead_letters.saturating_sub(total.examined),
        false => 0,
    };
    let at_most = if unexamined > 0 { "up to " } else { "" };
    lines.push(format!(
        "{verb} {at_most}{} of {}",
        total.changed + unexamined,
        extent(summary)
    ));
    let details = [
        (total.in_place, "in place, which keeps the order"),
        (total.at_tail, "at the tail, behind later messages"),
        (
            total.overtaken_by_key,
            "out of order within their key: later messages with that key are delivered first",
        ),
        (
            total.key_held,
            "left out because their key is held; see `ordo held`",
        ),
        (
            total.unavailable,
            "left out because they are being redriven already, or were resolved meanwhile",
        ),
        (
            unexamined,
            "not examined: a dry run looks at 10,000 dead letters of each interface",
        ),
    ];
    let details = details.iter().filter(|(count, _)| *count > 0);
    lines.extend(details.map(|(count, what)| format!("  {count} {what}")));
    lines.join("\n")
}
