//! Checks that reads are linearizable: a read reflects everything that was known to have happened before it began, and
//! shows no more sequences than the calls so far can have created (guarantee 12).

use std::collections::BTreeMap;

use super::{Seen, ensure};
use crate::history::{InterfaceStatus, Verdict};
use crate::interface_history::{InterfaceHistory, Step};
use crate::name::Name;

pub(super) const SENTENCE: &str = "A read shows everything that was known to have happened before it was begun, and nothing that nobody asked for (guarantee 12).";
pub(super) const HEALED_ONLY: bool = false;

/// A lower bound on a monotonic counter: (highest value observed, index of the event that showed it).
type Known = (u64, usize);

#[derive(Clone, Default)]
struct Knowledge<'h> {
    last: Known,
    watermark: Known,
    failed: Known,
    filtered: Known,
    checkpoints: BTreeMap<&'h Name, Known>,
    epochs: BTreeMap<&'h Name, Known>,
}

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Seen> {
    let mut known = Knowledge::default();
    let mut begun = BTreeMap::new();
    // An upper bound on the last sequence: one for each send or operator call so far, plus all copies that were
    // appended in bulk.
    let mut calls = history.block_messages();
    for step in &history.steps {
        match *step {
            Step::Send(_) | Step::Operate(_) => calls = calls.saturating_add(1),
            Step::Sent(number) => {
                if let Some((at, sequence)) = history.sends[number].accepted() {
                    grow(&mut known.last, sequence, at);
                }
            }
            Step::Operated(number) => {
                let operate = &history.operates[number];
                if let (Some(sequence), Some((at, _))) = (operate.tail(), operate.operated) {
                    grow(&mut known.last, sequence, at);
                }
            }
            Step::Assigned(number) => {
                let assigned = &history.assigned[number];
                grow(&mut known.last, assigned.sequence, assigned.at);
            }
            Step::Delivered(number) => {
                let d = &history.delivered[number];
                grow(&mut known.last, d.sequence, d.at);
                grow(&mut known.watermark, d.sequence, d.at);
                grow(
                    known.epochs.entry(d.destination).or_default(),
                    d.epoch,
                    d.at,
                );
            }
            Step::Granted(number) => {
                let g = &history.granted[number];
                let checkpoint = known.checkpoints.entry(g.destination).or_default();
                grow(checkpoint, g.checkpoint, g.at);
                grow(
                    known.epochs.entry(g.destination).or_default(),
                    g.epoch,
                    g.at,
                );
            }
            Step::Answered(number) => {
                let answer = &history.answers[number];
                if let Some((at, Verdict::Recorded, Some(checkpoint))) = answer.answered {
                    let known = known.checkpoints.entry(answer.destination).or_default();
                    grow(known, checkpoint, at);
                }
            }
            Step::Reading(at) => {
                begun.insert(at, known.clone());
            }
            Step::Read(number) => {
                let read = &history.reads[number];
                let before = begun.remove(&read.began).unwrap_or_default();
                fresh(&before, read.status, calls, read.at)?;
                known.learn(read.status, read.at);
            }
            _ => {}
        }
    }
    match history.last {
        Some((at, status)) => fresh(&known, status, calls, at),
        None => Ok(()),
    }
}

fn grow(known: &mut Known, to: u64, at: usize) {
    if to > known.0 {
        *known = (to, at);
    }
}

impl<'h> Knowledge<'h> {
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

fn fresh(
    known: &Knowledge<'_>,
    status: &InterfaceStatus,
    calls: u64,
    at: usize,
) -> Result<(), Seen> {
    let at_least = |what: &str, read: u64, known: Known| {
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
