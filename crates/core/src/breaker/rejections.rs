//! Decides which final rejections belong to an alarm, and are therefore listed for an operator.
//!
//! A final rejection leaves no dead letter, and an ordinary one needs no operator. An alarm begins only after several
//! rejections, so the recent ones are kept here until it is clear whether they were ordinary.

use super::TriedMessage;
use crate::ids::ClusterTime;
use serde::{Deserialize, Serialize};

/// The longest run. A run of this length is listed even without an alarm, so that no rejection of an alarm is left out.
const RUN_MAX: usize = 1_000;
/// Passes for each listed rejection, in tries that were already under way, which show that an alarm was false.
const CONCURRENT_PASSES: u64 = 3;
/// Time after which an alarm can no longer turn out to be false, in milliseconds.
const ONSET_MS: u64 = 30_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecentRejections {
    /// The unlisted rejections of the current run of failures, each with the hash of its reason.
    run: Vec<(TriedMessage, u64)>,
    onset: Option<Onset>,
}

/// The beginning of an alarm. A worker that has a whole batch may reject the invalid messages first, because that is quick.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Onset {
    at: ClusterTime,
    /// The log index of the rejection that raised the alarm.
    index: u64,
    listed: Vec<TriedMessage>,
    /// The messages that have passed since, in tries that began before `index`.
    concurrent_passes: u64,
}

impl RecentRejections {
    /// Counts a rejection, and returns the rejections that are to be listed now. Those before the first one with the
    /// alarm's reason are ordinary invalid messages.
    pub(crate) fn add(
        &mut self,
        (message, reason_hash): (TriedMessage, u64),
        is_alarm: bool,
        (index, now): (u64, ClusterTime),
    ) -> Vec<TriedMessage> {
        self.run.push((message, reason_hash));
        if !is_alarm && self.run.len() < RUN_MAX {
            return Vec::new();
        }
        let run = self.run.drain(..);
        let listed: Vec<_> = run
            .skip_while(|(_, hash)| *hash != reason_hash)
            .map(|(message, _)| message)
            .collect();
        let onset = self.onset.get_or_insert_with(|| Onset {
            at: now,
            index,
            listed: Vec::new(),
            concurrent_passes: 0,
        });
        let room = RUN_MAX - onset.listed.len();
        onset.listed.extend(listed.iter().take(room));
        listed
    }

    /// Counts messages that have passed, and returns the listed rejections that have turned out to be ordinary.
    pub(crate) fn pass(
        &mut self,
        messages: u64,
        began_index: u64,
        now: ClusterTime,
    ) -> Vec<TriedMessage> {
        self.onset
            .take_if(|onset| now > onset.at.after_ms(ONSET_MS));
        let disproved = self.onset.take_if(|onset| {
            if began_index < onset.index {
                onset.concurrent_passes += messages;
            }
            onset.listed.len() < RUN_MAX
                && onset.concurrent_passes >= CONCURRENT_PASSES * onset.listed.len() as u64
        });
        disproved.map_or_else(Vec::new, |onset| onset.listed)
    }

    pub(super) fn end_run(&mut self) {
        self.run.clear();
    }
}
