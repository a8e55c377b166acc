//! Checks that an assignment's attempt count is below the stage's limit and includes only reported retries, not
//! deferrals or outages (guarantee 9).

use std::collections::{BTreeMap, BTreeSet};

use super::{Counterexample, ensure};
use crate::history::ReportKind;
use crate::interface_history::{InterfaceHistory, InterfaceStep};

pub(super) const SENTENCE: &str = "An assignment counts the failed attempts that were reported, up to the stage's limit, and neither deferrals nor outages (guarantee 9).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    // For each (sequence, stage), the turns in which a `retry` report may have taken effect.
    let mut failed: BTreeMap<_, BTreeSet<u32>> = BTreeMap::new();
    for step in &history.steps {
        match *step {
            InterfaceStep::Report(number) => {
                let report = &history.reports[number];
                if *report.kind == ReportKind::Retry && report.may_have_effect() {
                    let key = (report.sequence, report.stage);
                    failed.entry(key).or_default().insert(report.turn);
                }
            }
            InterfaceStep::Assigned(number) => {
                let assigned = &history.assignments[number];
                // Skip copies, because one that was requeued in bulk keeps the attempts of its earlier sequence.
                if history.is_copy(assigned.sequence) {
                    continue;
                }
                let limit = assigned
                    .stage
                    .map(|stage| history.shape.stages[stage].max_attempts);
                ensure!(
                    limit.is_none_or(|limit| assigned.attempts < limit),
                    [assigned.at],
                    "sequence {} comes to stage {} although its attempts are used up",
                    assigned.sequence,
                    assigned.stage_name
                );
                let turns = failed.get(&(assigned.sequence, assigned.stage));
                let known = turns.map_or(0, |turns| turns.range(..assigned.turn).count());
                ensure!(
                    assigned.attempts as usize <= known,
                    [assigned.at],
                    "sequence {} comes to stage {} with {} failed attempts; {known} were reported",
                    assigned.sequence,
                    assigned.stage_name,
                    assigned.attempts
                );
            }
            _ => {}
        }
    }
    Ok(())
}
