//! Checks that every operator action that changed something has an audit row, and that the rows form an unbroken hash
//! chain.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use super::{Counterexample, ensure};
use crate::history::{AuditRow, Decision, OperateResult, OperatorAction};
use crate::interface_history::{InterfaceHistory, OperatorCall};

pub(super) const SENTENCE: &str = "Every operator's action that changed something leaves an audit row, and the rows are one chain.";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let Some(audit) = &history.audit else {
        return Ok(());
    };
    if let Some(text) = &audit.first_break {
        return Err(Counterexample::new(
            format!("the audit rows are no chain: {text}"),
            [],
        ));
    }
    // Counts of the audit rows that are not yet matched with an operator call, keyed by (action, sequence). Each row is
    // counted under `None`, and also under its sequence if it has one.
    let mut rows: BTreeMap<(&str, Option<u64>), usize> = BTreeMap::new();
    for row in &audit.rows {
        for sequence in with_and_without(sequence_of(row)) {
            *rows.entry((&*row.action, sequence)).or_default() += 1;
        }
    }
    let created = rows.contains_key(&("create", None));
    ensure!(
        created,
        [],
        "the interface was created, and no audit row says so"
    );
    let redrives_many = |operate: &&OperatorCall<'_>| operate.action == OperatorAction::RedriveAll;
    let many = history.operator_calls.iter().filter(redrives_many);
    let many: BTreeSet<usize> = many.map(|operate| operate.at).collect();
    for operate in &history.operator_calls {
        // A bulk redrive has a single audit row, so skip the per-dead-letter calls that the history's index derived
        // from it.
        let is_part = many.contains(&operate.at) && !redrives_many(&operate);
        let answered = operate
            .confirmed_at()
            .filter(|answered| *answered < audit.at);
        let Some(answered) = answered else {
            continue;
        };
        if is_part || !has_changed(operate) {
            continue;
        }
        let (mut action, mut sequence) = row_of(operate);
        // The retry or edit of a held key is a repair, unless its failed message was gone.
        let is_of_key = matches!(operate.action, OperatorAction::DecideKey { .. });
        if is_of_key
            && action != "skip"
            && rows.get(&(action, sequence)).is_none_or(|left| *left == 0)
        {
            (action, sequence) = ("redrive", None);
        }
        for sequence in with_and_without(sequence) {
            let left = rows.entry((action, sequence)).or_default();
            ensure!(
                *left > 0,
                [operate.at, answered],
                "an operator's action succeeded, and no audit row tells of it ({action:?})"
            );
            *left -= 1;
        }
    }
    Ok(())
}

fn with_and_without(sequence: Option<u64>) -> impl Iterator<Item = Option<u64>> {
    iter::once(None).chain(sequence.map(Some))
}

/// Returns the first number in a row's detail text. For a row about a single message, that is the sequence.
fn sequence_of(row: &AuditRow) -> Option<u64> {
    let mut numbers = row.detail.split(|c: char| !c.is_ascii_digit());
    numbers.find_map(|number| number.parse().ok())
}

/// Returns false if the call's response shows that it was a no-op, which leaves no audit row.
fn has_changed(operate: &OperatorCall<'_>) -> bool {
    match operate.operated {
        Some((_, OperateResult::RedrivenAll { dead_letters })) => !dead_letters.is_empty(),
        Some((_, OperateResult::Reentered { messages, .. })) => {
            *messages > 0 || matches!(operate.action, OperatorAction::DecideKey { .. })
        }
        Some((_, OperateResult::Dismissed { count })) => *count > 0,
        _ => true,
    }
}

/// Returns the action name that the call's audit row must have, and the sequence if the call concerns a single message.
fn row_of(operate: &OperatorCall<'_>) -> (&'static str, Option<u64>) {
    let action = match operate.action {
        OperatorAction::Discard => "discard",
        // The row of a repair begins with a count.
        OperatorAction::Redrive { .. } if operate.tail().is_some() => return ("redrive", None),
        OperatorAction::Redrive { .. } => "redrive",
        OperatorAction::RedriveAll => return ("redrive", None),
        OperatorAction::Resend => return ("resend", None),
        OperatorAction::Reprocess { .. } => return ("reprocess", None),
        OperatorAction::Dismiss { .. } => return ("dismiss", None),
        OperatorAction::Cancel => "cancel",
        OperatorAction::Decide { decision, .. } | OperatorAction::DecideKey { decision, .. } => {
            match decision {
                Decision::Retry => "retry",
                Decision::Skip => "skip",
                Decision::Edit { .. } => "edit",
            }
        }
    };
    (action, Some(operate.sequence))
}
