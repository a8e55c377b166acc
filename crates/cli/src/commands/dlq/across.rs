//! The `ordo dlq` operations that can span many interfaces: summary, list and discard.

use anyhow::{Result, bail};
use indicatif::ProgressBar;
use ordo_client::Admin;
use ordo_operations::dead_letters::{
    Action, DeadLetterCriteria, DeadLetterGroup, DeadLetterPlan, Outcome, RowWithInterface, Summary,
};
use ordo_wire::units::counted;

use crate::commands::expected::ExpectedPlan;
use crate::commands::require_interfaces;
use crate::escape;
use crate::exit::ConflictError;
use crate::output::{self, Output};

/// Maximum number of errors to print.
const SHOWN_MAX: usize = 20;
/// Default row limit for a table of dead letters. A table is built in memory, whereas JSON is streamed and has no
/// default limit.
const TABLE_ROWS: usize = 1_000;
/// Maximum number of extra calls that a summary makes to count the exact reasons within its groups.
const CALLS_FOR_REASONS: usize = 10;

pub async fn summary(admin: &Admin, output: Output, selection: DeadLetterCriteria) -> Result<()> {
    let mut summary = selection.summarize(admin, usize::MAX).await?;
    selection
        .count_reasons(admin, &mut summary, CALLS_FOR_REASONS)
        .await?;
    if summary.dead_letters == 0 {
        require_interfaces(admin, &selection.prefix).await?;
    }
    output.done(&summary_text(&summary), &summary)
}

fn summary_text(summary: &Summary) -> String {
    if summary.dead_letters == 0 {
        return "no dead letters".to_owned();
    }
    let mut text = format!("{}\n\n{}", summary.table(), extent(summary));
    if summary.other > 0 {
        text += &format!(", {} of them in smaller groups", summary.other);
    }
    let is_uncounted = |group: &DeadLetterGroup| !group.is_exact && group.reasons.is_empty();
    if summary.groups.len() > 1 && summary.groups.iter().any(is_uncounted) {
        text += "\n`ordo dlq summary --group ID` counts the exact reasons of a group";
    }
    text + "\nselect a group, or an exact reason below it, with --group in `ordo dlq list`, `redrive`, `discard` and `export`"
}

fn extent(summary: &Summary) -> String {
    let dead_letters = counted(summary.dead_letters, "dead letter");
    format!(
        "{dead_letters} in {}",
        counted(summary.interfaces.len() as u64, "interface")
    )
}

pub async fn list(
    admin: &Admin,
    output: Output,
    selection: DeadLetterCriteria,
    limit: Option<u32>,
) -> Result<()> {
    let default = if output.is_json() {
        usize::MAX
    } else {
        TABLE_ROWS
    };
    let limit = limit.map_or(default, |limit| limit as usize);
    let mut rows = Vec::new();
    let mut array = JsonArray::default();
    let mut cursor = String::new();
    let mut found = 0;
    loop {
        let remaining = limit - found;
        // Request one extra row to detect whether the list is truncated.
        let wanted = remaining
            .saturating_add(1)
            .min(super::LISTED_AT_ONCE as usize);
        let page = selection.page(admin, &cursor, wanted as u32, 1).await?;
        found += page.dead_letters.len();
        for row in page
            .dead_letters
            .into_iter()
            .take(remaining)
            .map(RowWithInterface)
        {
            if output.is_json() {
                array.push(&row)?
            } else {
                rows.push(row)
            }
        }
        cursor = page.next_cursor;
        if found > limit || cursor.is_empty() {
            break;
        }
    }
    if found == 0 {
        require_interfaces(admin, &selection.prefix).await?;
    }
    if found > limit {
        super::note_cut_off(limit);
    }
    if output.is_json() {
        array.finish()
    } else {
        output.rows(&rows, "no dead letters")
    }
}

/// Streams a JSON array to standard output, one element at a time.
#[derive(Default)]
struct JsonArray {
    /// The latest element, held back until it is known whether a comma must follow.
    last: Option<String>,
}

impl JsonArray {
    fn push(&mut self, row: &RowWithInterface) -> Result<()> {
        let text = serde_json::to_string_pretty(row)?;
        let text = format!("  {}", escape::json(&text).replace('\n', "\n  "));
        match self.last.replace(text) {
            Some(previous) => output::line(&format!("{previous},")),
            None => output::line("["),
        }
    }

    fn finish(self) -> Result<()> {
        match self.last {
            Some(last) => output::line(&format!("{last}\n]")),
            None => output::line("[]"),
        }
    }
}

pub async fn discard(
    admin: &Admin,
    output: Output,
    selection: &super::filter::DeadLetterSelectionArgs,
    dry_run: bool,
) -> Result<()> {
    let plan_id = selection.plan.id();
    let mut plan = DeadLetterPlan::confirmed(
        admin,
        Action::Discard,
        selection.to_bulk_selection(),
        plan_id.as_deref(),
    )
    .await?;
    let outcome = if dry_run {
        plan.count_reasons(admin).await?;
        plan.preview(admin, usize::MAX).await
    } else {
        let bar = ProgressBar::new(plan.summary.dead_letters);
        let outcome = plan.execute(admin, |count| bar.inc(count)).await;
        bar.finish_and_clear();
        outcome
    };
    // Defer any print error: a closed pipe counts as success and would hide a failure.
    let printed = output.done(&report(&plan.summary, &outcome), &outcome);
    let failures = outcome
        .interfaces
        .iter()
        .filter(|result| !result.error.is_empty());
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
    if !dry_run {
        require_no_held_key(outcome.total.key_held)?;
    } else if outcome.dead_letters > 0 {
        ExpectedPlan::offer(output, &outcome.plan_id);
    }
    printed
}

/// Fails if a discard left out any dead letters because their key is held.
pub fn require_no_held_key(left_out: u64) -> Result<()> {
    if left_out > 0 {
        bail!(ConflictError(format!(
            "left out {} whose key is held; `ordo held` lists the commands that resolve the keys",
            counted(left_out, "dead letter")
        )));
    }
    Ok(())
}

fn report(summary: &Summary, outcome: &Outcome) -> String {
    if outcome.dead_letters == 0 {
        return "no dead letters match".to_owned();
    }
    let total = outcome.total;
    let mut lines = Vec::new();
    if outcome.dry_run {
        lines.push(format!("{}\n", summary.table()));
    }
    let verb = if outcome.dry_run {
        "would discard"
    } else {
        "discarded"
    };
    let unexamined = if outcome.dry_run && outcome.failed == 0 {
        outcome.dead_letters.saturating_sub(total.examined)
    } else {
        0
    };
    let bound = match (outcome.unknown, unexamined) {
        (0, 0) => "",
        (0, _) => "up to ",
        _ => "at least ",
    };
    lines.push(format!(
        "{verb} {bound}{} of {}",
        total.changed + unexamined,
        extent(summary)
    ));
    let messages = |count| counted(count, "message");
    let mut details = total.lines(messages);
    if unexamined > 0 {
        details.push(format!(
            "Not examined, because a dry run looks at 10,000 dead letters of each interface: {}.",
            messages(unexamined)
        ));
    }
    if outcome.unknown > 0 {
        details.push(format!(
            "The outcome is unknown on {}; `ordo dlq summary` shows what is left.",
            counted(outcome.unknown, "interface")
        ));
    }
    lines.extend(details.iter().map(|detail| format!("  {detail}")));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use ordo_operations::dead_letters::Effect;

    use super::*;

    #[test]
    fn a_discard_reports_its_effect_on_order_and_an_unknown_outcome() {
        let mut total = Effect::default();
        total.count_discard(0);
        total.count_discard(3);
        let outcome = Outcome {
            action: Action::Discard,
            plan_id: String::new(),
            dry_run: false,
            dead_letters: 5,
            total,
            failed: 1,
            unknown: 1,
            warnings: Vec::new(),
            interfaces: Vec::new(),
        };
        let text = report(&Summary::default(), &outcome);
        for part in [
            "discarded at least 2 of",
            "continues without them: 1 message.",
            "unknown on 1 interface",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }
}
