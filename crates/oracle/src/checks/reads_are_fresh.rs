//! Checks that reads are linearizable: a read reflects everything that was known to have happened before it began, and
//! shows no more sequences than the calls so far can have created (guarantee 12).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::{InterfaceStatus, Verdict};
use crate::interface_history::{InterfaceHistory, InterfaceStep};
use crate::name::Name;

pub(super) const SENTENCE: &str = "A read shows everything that was known to have happened before it was begun, and nothing that nobody asked for (guarantee 12).";
pub(super) const HEALED_ONLY: bool = false;

/// A lower bound on a monotonic counter: (highest value observed, index of the event that showed it).
type LowerBound = (u64, usize);

#[derive(Clone, Default)]
struct LowerBounds<'h> {
    last: LowerBound,
    watermark: LowerBound,
    failed: LowerBound,
    filtered: LowerBound,
    checkpoints: BTreeMap<&'h Name, LowerBound>,
    epochs: BTreeMap<&'h Name, LowerBound>,
}

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut known = LowerBounds::default();
    let mut begun = BTreeMap::new();
    // An upper bound on the last sequence: one for each send or operator call so far, plus all copies that were
    // appended in bulk.
    let mut calls = history.bulk_copies_max();
    for step in &history.steps {
        match *step {
            InterfaceStep::Send(_) | InterfaceStep::Operate(_) => calls = calls.saturating_add(1),
            InterfaceStep::Sent(number) => {
                if let Some((at, sequence)) = history.sends[number].accepted() {
                    grow(&mut known.last, sequence, at);
                }
            }
            InterfaceStep::Operated(number) => {
                let operate = &history.operator_calls[number];
                if let (Some(sequence), Some((at, _))) = (operate.tail(), operate.operated) {
                    grow(&mut known.last, sequence, at);
                }
            }
            InterfaceStep::Assigned(number) => {
                let assigned = &history.assignments[number];
                grow(&mut known.last, assigned.sequence, assigned.at);
            }
            InterfaceStep::Delivered(number) => {
                let d = &history.deliveries[number];
                grow(&mut known.last, d.sequence, d.at);
                grow(&mut known.watermark, d.sequence, d.at);
                grow(
                    known.epochs.entry(d.destination).or_default(),
                    d.epoch,
                    d.at,
                );
            }
            InterfaceStep::Granted(number) => {
                let g = &history.grants[number];
                let checkpoint = known.checkpoints.entry(g.destination).or_default();
                grow(checkpoint, g.checkpoint, g.at);
                grow(
                    known.epochs.entry(g.destination).or_default(),
                    g.epoch,
                    g.at,
                );
            }
            InterfaceStep::Answered(number) => {
                let answer = &history.answers[number];
                if let Some((at, Verdict::Recorded, Some(checkpoint))) = answer.answered {
                    let known = known.checkpoints.entry(answer.destination).or_default();
                    grow(known, checkpoint, at);
                }
            }
            InterfaceStep::Reading(at) => {
                begun.insert(at, known.clone());
            }
            InterfaceStep::Read(number) => {
                let read = &history.reads[number];
                let before = begun.remove(&read.began).unwrap_or_default();
                check_read(&before, read.status, calls, read.at)?;
                known.learn(read.status, read.at);
            }
            _ => {}
        }
    }
    match history.final_status {
        Some((at, status)) => check_read(&known, status, calls, at),
        None => Ok(()),
    }
}

fn grow(known: &mut LowerBound, to: u64, at: usize) {
    if to > known.0 {
        *known = (to, at);
    }
}

impl<'h> LowerBounds<'h> {
    fn learn(&mut self, status: &'h InterfaceStatus, at: usize) {
        grow(&mut self.last, status.last_sequence, at);
        grow(&mut self.watermark, status.watermark, at);
        grow(&mut self.failed, status.failed, at);
        grow(&mut self.filtered, status.filtered, at);
        for (name, status) in &status.destinations {
            let checkpoint = self.checkpoints.entry(name).or_default();
            grow(checkpoint, status.checkpoint, at);
            grow(self.epochs.entry(name).or_default(), status.epoch, at);
        }
    }
}

fn check_read(
    known: &LowerBounds<'_>,
    status: &InterfaceStatus,
    calls: u64,
    at: usize,
) -> Result<(), Counterexample> {
    let at_least = |what: &str, read: u64, known: LowerBound| {
        ensure!(
            read >= known.0,
            [known.1, at],
            "a read shows {what} {read}; it was {} before the read began",
            known.0
        );
        Ok(())
    };
    at_least("last sequence", status.last_sequence, known.last)?;
    at_least("watermark", status.watermark, known.watermark)?;
    at_least("failed", status.failed, known.failed)?;
    at_least("filtered", status.filtered, known.filtered)?;
    for (name, read) in &status.destinations {
        let checkpoint = known.checkpoints.get(name).copied().unwrap_or_default();
        at_least("checkpoint", read.checkpoint, checkpoint)?;
        let epoch = known.epochs.get(name).copied().unwrap_or_default();
        at_least("epoch", read.epoch, epoch)?;
    }
    ensure!(
        status.last_sequence <= calls,
        [at],
        "a read shows last sequence {}, after {calls} calls that may have made one",
        status.last_sequence
    );
    Ok(())
}
