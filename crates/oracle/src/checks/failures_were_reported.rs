//! Checks that every failure in the cluster's history of a message was caused by a worker's report, a consumer's answer
//! or an operator's decision (guarantees 9 and 11).

use std::collections::{BTreeMap, BTreeSet};

use super::{Counterexample, ensure};
use crate::history::{AnswerKind, Decision, EventKind, OperatorAction, ReportKind};
use crate::interface_history::InterfaceHistory;
use crate::name::Name;

pub(super) const SENTENCE: &str = "Every failure in a message's own history was reported by a worker or a consumer, or decided by an operator (guarantees 9 and 11).";
pub(super) const HEALED_ONLY: bool = false;

/// Identifies a kind of failure of one message: (sequence, kind of event, stage or destination).
type FailureKey<'a> = (u64, EventKind, &'a Name);

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    // The reports, answers and decisions that may have caused each kind of failure. The sets deduplicate them, because
    // at most one per turn or epoch can take effect.
    let mut reported: BTreeMap<FailureKey<'_>, BTreeSet<(u64, usize)>> = BTreeMap::new();
    for report in history
        .reports
        .iter()
        .filter(|report| report.may_have_effect())
    {
        let kind = match report.kind {
            ReportKind::Retry => EventKind::Retried,
            ReportKind::Reject => EventKind::Rejected,
            ReportKind::Filter => EventKind::Filtered,
            ReportKind::Complete { .. } if history.may_filter(report) => EventKind::Filtered,
            ReportKind::Complete { .. } | ReportKind::Defer { .. } | ReportKind::Unavailable => {
                continue;
            }
        };
        if let Some(stage) = report.stage {
            let key = (report.sequence, kind, &history.shape.stages[stage].name);
            let turn = (u64::from(report.turn), 0);
            reported.entry(key).or_default().insert(turn);
        }
    }
    for answer in history
        .answers
        .iter()
        .filter(|answer| answer.may_have_effect())
    {
        let kinds: &[_] = match answer.kind {
            // A `retry` that uses up the last attempt is recorded as a rejection.
            AnswerKind::Retry => &[EventKind::DeliveryRetried, EventKind::DeliveryRejected],
            AnswerKind::Reject => &[EventKind::DeliveryRejected],
            AnswerKind::Ack | AnswerKind::Unavailable => &[],
        };
        for kind in kinds {
            let key = (answer.sequence, *kind, answer.destination);
            let answers = reported.entry(key).or_default();
            answers.insert((answer.epoch, 0));
        }
    }
    for (number, decision) in history.operator_calls.iter().enumerate() {
        if let (Some(destination), true) = (decision.destination, decision.may_have_effect()) {
            let key = (decision.sequence, EventKind::DeliveryRejected, destination);
            reported.entry(key).or_default().insert((0, number + 1));
        }
    }
    for message in &history.messages {
        let mut recorded: BTreeMap<_, usize> = BTreeMap::new();
        for event in message.events {
            let counted = matches!(
                event.kind,
                EventKind::Retried
                    | EventKind::Rejected
                    | EventKind::Filtered
                    | EventKind::DeliveryRetried
                    | EventKind::DeliveryRejected
            );
            if counted {
                *recorded.entry((event.kind, &event.place)).or_default() += 1;
            }
        }
        for ((kind, place), count) in recorded {
            let known = reported.get(&(message.sequence, kind, place));
            let is_lost =
                kind == EventKind::DeliveryRejected && history.may_be_lost(place, message.sequence);
            let mut known = known.map_or(0, BTreeSet::len).max(usize::from(is_lost));
            if kind == EventKind::Retried {
                known += delays_ended(history, message.sequence);
            }
            ensure!(
                count <= known,
                [message.at],
                "sequence {} tells of {count} times {kind:?} at {place}; {known} were reported",
                message.sequence
            );
        }
    }
    Ok(())
}

/// Counts the operator decisions that may have ended the message's delay in a stage early. The cluster's history of the
/// message shows each as a retry.
fn delays_ended(history: &InterfaceHistory<'_>, sequence: u64) -> usize {
    let operates = history.operator_calls.iter().filter(|operate| {
        let retries = matches!(
            operate.action,
            OperatorAction::Decide {
                decision: Decision::Retry,
                ..
            }
        );
        let is_its = operate.sequence == sequence && operate.destination.is_none();
        retries && is_its && operate.may_have_effect()
    });
    operates.count()
}
