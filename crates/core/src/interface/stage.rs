//! A stage of one interface: whether it is suspended, and the clock by which its deadlines count.
//!
//! Deadlines must not run during an outage or a pause. They are measured on a clock that can be stopped, so stopping
//! them changes one value instead of every waiting message.

use super::Standing;
use crate::ids::{ClusterTime, Sequence, Turn, WallTime};
use serde::{Deserialize, Serialize};

/// What outages left behind in a stage of one interface. A stage that had none has no such state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageState {
    /// Raised whenever the stage is suspended or resumed, and by every failed probe. Assignments carry it: a worker's
    /// `unavailable` counts only under the current one.
    pub generation: u32,
    /// The outage that the stage waits for, while it is suspended.
    pub outage: Option<Outage>,
    /// Outages that are over.
    pub outages: u32,
    /// Runs while the interface's clock does and the stage is not suspended.
    pub clock: Stopwatch,
    /// Read it with [`Interface::suspect_message`](super::Interface::suspect_message), since the message may have left.
    /// Since feature level 7, and stored as the row's extension.
    #[serde(skip)]
    pub suspect: Option<SuspectMessage>,
    /// Since feature level 8.
    #[serde(skip)]
    pub standing: Standing,
}

/// The first message of a stage that was reported `unavailable` and has had no other outcome since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspectMessage {
    /// The message.
    pub sequence: Sequence,
    /// The time of its first such report.
    pub since: WallTime,
    /// The stage's outages that were over then. Each later one was ended by another message.
    pub outages: u32,
    /// True until the probe of another message fails.
    pub fails_alone: bool,
    /// Set once it has failed again after another message had passed, to the worker's reason.
    pub reason: Option<String>,
}

/// Something that a stage's workers need is unavailable: the stage is suspended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// Its beginning, for people.
    pub since: WallTime,
    /// Nothing is assigned before, and then only a probe.
    pub until: ClusterTime,
    /// Length of the current pause, in milliseconds; it doubles with each failed probe.
    pub pause_ms: u64,
    /// Number of probes that failed.
    pub probes: u32,
    /// The message that is tried now, and the turn in which it is.
    pub probe: Option<(Sequence, Turn)>,
    /// The last reason that a worker gave.
    pub reason: String,
}

/// A clock that can be stopped: it shows for how long it has run, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stopwatch {
    /// Time for which it stood still before, in milliseconds.
    stood_ms: u64,
    /// Since when it stands still, by the clock that drives it.
    since_ms: Option<u64>,
}

impl Stopwatch {
    /// What it shows when the clock that drives it shows `now`.
    #[must_use]
    pub const fn at(self, now_ms: u64) -> u64 {
        let now_ms = match self.since_ms {
            Some(since_ms) => since_ms,
            None => now_ms,
        };
        now_ms.saturating_sub(self.stood_ms)
    }

    /// True while it stands still.
    #[must_use]
    pub const fn is_stopped(self) -> bool {
        self.since_ms.is_some()
    }

    /// Stops it. One that stands still already goes on standing.
    pub(crate) fn stop(&mut self, now_ms: u64) {
        self.since_ms.get_or_insert(now_ms);
    }

    /// Lets it go on.
    pub(crate) fn start(&mut self, now_ms: u64) {
        if let Some(since_ms) = self.since_ms.take() {
            self.stood_ms += now_ms.saturating_sub(since_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopwatch_shows_the_time_for_which_it_ran() {
        let mut watch = Stopwatch::default();
        assert_eq!(watch.at(5), 5);
        watch.stop(10);
        watch.stop(12);
        assert_eq!((watch.at(20), watch.is_stopped()), (10, true));
        watch.start(30);
        watch.start(31);
        assert_eq!((watch.at(35), watch.is_stopped()), (15, false));
    }
}
