//! Checks that stale reports are refused (guarantee 11). A completion takes effect only while the message is in that
//! stage, any other report only in its own turn, and each at most once.

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::{ReportKind, Verdict};
use crate::interface_history::{InterfaceHistory, InterfaceStep};

pub(super) const SENTENCE: &str = "A report takes effect in its turn only, a completion in its stage only, and each once (guarantee 11).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    // All keyed by sequence: the highest turn and stage assigned so far, each with its event index; the first delivery;
    // and the reports that took effect.
    let mut turns = BTreeMap::new();
    let mut stages = BTreeMap::new();
    let mut delivered = BTreeMap::new();
    let mut effective = BTreeMap::new();
    for step in &history.steps {
        match *step {
            InterfaceStep::Assigned(number) => {
                let assigned = &history.assignments[number];
                if history.may_be_chained(assigned) {
                    continue;
                }
                let sequence = assigned.sequence;
                let at = assigned.at;
                let turn = turns.entry(sequence).or_insert((assigned.turn, at));
                *turn = (*turn).max((assigned.turn, at));
                let stage = stages.entry(sequence).or_insert((assigned.stage, at));
                *stage = (*stage).max((assigned.stage, at));
            }
            InterfaceStep::Delivered(number) => {
                let delivery = &history.deliveries[number];
                delivered.entry(delivery.sequence).or_insert(delivery.at);
            }
            InterfaceStep::Report(number) => {
                let report = &history.reports[number];
                let Some((at, Verdict::Recorded)) = report.reported else {
                    continue;
                };
                let complete = matches!(report.kind, ReportKind::Complete { .. });
                let sequence = report.sequence;
                if let Some(done) = delivered.get(&sequence) {
                    ensure!(
                        false,
                        [*done, report.at, at],
                        "a report on sequence {sequence} took effect after it was delivered"
                    );
                }
                let restarts = history.restarts_in_place(sequence);
                let stage = stages
                    .get(&sequence)
                    .filter(|(stage, _)| *stage > report.stage && restarts == 0);
                let turn = turns
                    .get(&sequence)
                    .filter(|(turn, _)| *turn > report.turn && !complete);
                let newer = stage.map(|(_, at)| at).or(turn.map(|(_, at)| at));
                if let Some(newer) = newer {
                    ensure!(
                        false,
                        [*newer, report.at, at],
                        "a report of turn {} on sequence {sequence} took effect after a later assignment",
                        report.turn
                    );
                }
                // At most one completion per stage may take effect, plus one for each redrive from the original. A
                // report other than a completion raises the turn, so at most one per turn may take effect.
                let key = (
                    sequence,
                    complete,
                    report.stage,
                    (!complete).then_some(report.turn),
                );
                let same: &mut Vec<usize> = effective.entry(key).or_default();
                same.push(report.at);
                ensure!(
                    same.len() <= 1 + if complete { restarts } else { 0 },
                    [same[0], report.at, at],
                    "two reports of one turn or completion of sequence {sequence} took effect"
                );
            }
            _ => {}
        }
    }
    Ok(())
}
