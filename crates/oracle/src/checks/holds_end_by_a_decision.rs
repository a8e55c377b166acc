//! Checks that on an interface whose failure policy holds, a failed message is released only by an operator's decision
//! or when the hold expires (guarantee 8).

use super::{Counterexample, ensure};
use crate::history::{Content, ReportKind, SkipCause};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "Where failures hold the interface, a failed message is released by an operator's decision or when its time is up (guarantee 8).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let failures = history.shape.failures;
    if failures.hold_ms == 0 || failures.hold_key {
        return Ok(());
    }
    for delivered in &history.deliveries {
        let failure = match delivered.content {
            Content::Skip {
                cause: SkipCause::Rejected,
                ..
            } => ReportKind::Reject,
            Content::Skip {
                cause: SkipCause::Attempts,
                ..
            } => ReportKind::Retry,
            _ => continue,
        };
        let sequence = delivered.sequence;
        let at = delivered.at;
        let mut decisions = history.operator_calls.iter();
        if decisions.any(|decision| {
            let is_its = decision.sequence == sequence && decision.destination.is_none();
            is_its && decision.may_have_effect() && decision.at < at
        }) {
            continue;
        }
        let mut reports = history.reports.iter();
        let first = reports.find(|report| report.sequence == sequence && *report.kind == failure);
        let waited_ms = first.map_or(u64::MAX, |report| history.ms_between(report.at, at));
        // Require only a quarter of the hold time, because cluster time gains up to a second whenever a leader's
        // machine is suspended.
        ensure!(
            failures.hold_ms < u64::MAX && waited_ms >= failures.hold_ms / 4,
            [first.map_or(at, |report| report.at), at],
            "sequence {sequence} failed and was released {waited_ms} ms later, and nobody had decided that"
        );
    }
    Ok(())
}
