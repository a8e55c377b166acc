//! Checks that a message that is reprocessed, or redriven from its original, starts at the first stage with the
//! producer's payload, and reaches only the destinations that the operator named (guarantee 10).

use super::{Counterexample, ensure};
use crate::history::{Content, OperateResult, OperatorAction, ReportKind};
use crate::interface_history::{InterfaceHistory, OperatorCall};

pub(super) const SENTENCE: &str = "What is reprocessed, or redriven from its original, begins at the first stage as its producer sent it, and goes only where the operator said (guarantee 10).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    for operate in history.restarts() {
        let (named, made) = match (operate.action, operate.operated.map(|(_, result)| result)) {
            (
                OperatorAction::Reprocess { from, through },
                Some(OperateResult::Reentered {
                    first, messages, ..
                }),
            ) => (from..=through, *first..first + messages),
            (_, Some(OperateResult::Redriven { sequence, .. })) => {
                (operate.sequence..=operate.sequence, *sequence..sequence + 1)
            }
            _ => continue,
        };
        let mut before = 0;
        for (sequence, origin) in made.filter_map(|it| Some((it, history.origin(it)?))) {
            let is_named = named
                .clone()
                .any(|it| history.origin(it).is_none_or(|it| it == origin));
            // Messages that only move come between the copies of a reprocessing. One that already had a copy or an edit
            // may keep that edit, and may go to the other destinations of the copy that it replaces.
            if matches!(operate.action, OperatorAction::Reprocess { .. }) {
                let mut earlier = history.copies().take_while(|it| *it < sequence);
                let is_first = !earlier.any(|it| history.origin(it) == Some(origin));
                if !(is_first && history.is_resent(sequence))
                    || history.edits(origin).next().is_some()
                {
                    continue;
                }
            }
            ensure!(
                is_named && before < origin,
                [operate.at],
                "sequence {sequence} has origin {origin}, which was not named or is out of order"
            );
            before = origin;
            check_deliveries(history, operate, (sequence, origin))?;
        }
    }
    Ok(())
}

fn check_deliveries(
    history: &InterfaceHistory<'_>,
    operate: &OperatorCall<'_>,
    (sequence, origin): (u64, u64),
) -> Result<(), Counterexample> {
    let sent = history
        .sends
        .iter()
        .find(|send| send.accepted().is_some_and(|(_, it)| it == origin));
    let is_original = |digest| {
        sent.is_none_or(|it| it.digest == digest)
            || history
                .edits(sequence)
                .any(|(edit, at, _)| edit == digest && at > operate.at)
    };
    for delivered in history
        .deliveries
        .iter()
        .filter(|it| it.sequence == sequence)
    {
        ensure!(
            operate
                .destination
                .is_none_or(|it| it == delivered.destination),
            [operate.at, delivered.at],
            "sequence {sequence} came to a destination that the operator had not named"
        );
        let Content::Message { digest, .. } = delivered.content else {
            continue;
        };
        let has_begun_again = if history.shape.stages.is_empty() {
            is_original(*digest)
        } else {
            let mut runs = history
                .assignments
                .iter()
                .filter(|assigned| {
                    assigned.at > operate.at
                        && assigned.sequence == sequence
                        && assigned.stage == Some(0)
                })
                .peekable();
            if runs.peek().is_some() {
                runs.any(|assigned| is_original(assigned.digest))
            } else {
                // No assignment was recorded, but a rogue worker that guesses the turn can complete the stage without
                // an assignment.
                history.reports.iter().any(|report| {
                    report.at > operate.at
                        && report.sequence == sequence
                        && report.stage == Some(0)
                        && matches!(report.kind, ReportKind::Complete { .. })
                        && report.may_have_effect()
                })
            }
        };
        ensure!(
            has_begun_again,
            [operate.at, delivered.at],
            "sequence {sequence} was delivered, and had not begun again with the original of {origin}"
        );
    }
    Ok(())
}
