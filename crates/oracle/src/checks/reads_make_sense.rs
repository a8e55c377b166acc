//! Checks that every read satisfies `checkpoint <= watermark <= last sequence` (guarantee 5).

use super::{Counterexample, ensure};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str =
    "Whenever it is read, checkpoint <= watermark <= last sequence (guarantee 5).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let reads = history.reads.iter().map(|read| (read.at, read.status));
    for (at, status) in reads.chain(history.final_status) {
        let watermark = status.watermark;
        let last = status.last_sequence;
        ensure!(
            watermark <= last,
            [at],
            "the watermark is {watermark}, and the last sequence {last}"
        );
        for (destination, status) in &status.destinations {
            ensure!(
                status.checkpoint <= watermark,
                [at],
                "the checkpoint of {destination} is {}, and the watermark {watermark}",
                status.checkpoint
            );
        }
    }
    Ok(())
}
