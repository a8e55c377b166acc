//! Checks that an assignment of a deferred message carries exactly the defer state that an earlier deferral reported
//! (guarantee 10).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::ReportKind;
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "A worker that defers a message leaves a state, and the next one gets exactly that back (guarantee 10).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    // The event index of the first report of each (origin, stage, defer state). The key uses the origin because a
    // redriven copy inherits the defer state.
    let mut left = BTreeMap::new();
    for report in history
        .reports
        .iter()
        .filter(|report| report.may_have_effect())
    {
        if let (ReportKind::Defer { state }, Some(origin)) =
            (report.kind, history.origin(report.sequence))
        {
            let key = (origin, report.stage, *state);
            left.entry(key).or_insert(report.at);
        }
    }
    for resumed in &history.defer_states {
        let Some(origin) = history.origin(resumed.sequence) else {
            continue;
        };
        let left = left.get(&(origin, resumed.stage, resumed.state));
        ensure!(
            left.is_some_and(|at| *at < resumed.at),
            [resumed.at],
            "sequence {} comes back after {} deferrals with a state that none of them left",
            resumed.sequence,
            resumed.deferrals
        );
    }
    Ok(())
}
