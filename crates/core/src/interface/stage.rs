//! The state of one stage on one interface: whether the stage is suspended, and the clock for its deadlines.
//!
//! Deadlines must not advance during an outage or a pause. They are measured on a clock that can be stopped, so pausing
//! them changes one value instead of every waiting message.

use super::DependencyHealth;
use crate::ids::{ClusterTime, Sequence, Turn, WallTime};
use serde::{Deserialize, Serialize};

/// The outage and circuit breaker state of one stage on one interface. A stage that has never had an outage or an
/// excused failure has no such state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageState {
    /// A counter that is raised whenever the stage is suspended or resumed, and by every failed probe. Assignments
    /// carry the value, and a worker's `unavailable` report suspends the stage only if the value is still current.
    pub generation: u32,
    /// The current outage; `None` unless the stage is suspended.
    pub outage: Option<Outage>,
    /// The number of outages that have ended.
    pub outages: u32,
    /// The clock for the stage's deferral deadlines. The clock stops while the stage is suspended or the interface's
    /// clock is stopped.
    pub clock: Stopwatch,
    /// The message that is suspected of causing the stage's outages. The message may have left the stage, so read this
    /// field through [`Interface::suspect_message`](super::Interface::suspect_message). Since feature level 7, and
    /// stored in the row's extension.
    #[serde(skip)]
    pub suspect: Option<SuspectMessage>,
    /// The stage's circuit breaker state. Since feature level 8.
    #[serde(skip)]
    pub standing: DependencyHealth,
}

/// The earliest message in a stage that was reported `unavailable` and has had no other outcome since. This message,
/// rather than a real outage, may be what suspends the stage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspectMessage {
    /// The message.
    pub sequence: Sequence,
    /// The time at which the message was first reported `unavailable`.
    pub since: WallTime,
    /// The number of the stage's outages that had ended when this message became the suspected cause. A higher count
    /// later means that another message has passed as a probe.
    pub outages: u32,
    /// True as long as no message other than this suspect has failed as a probe.
    pub fails_alone: bool,
    /// The worker's reason, which is set once this message is confirmed as the cause of the outages: it failed again
    /// after another message had passed.
    pub reason: Option<String>,
}

/// The suspension of a stage because a system that its workers depend on is unavailable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The wall-clock time at which the outage began, for display.
    pub since: WallTime,
    /// The end of the current pause. Nothing is assigned before this time, and only a probe afterward.
    pub until: ClusterTime,
    /// The length of the current pause in milliseconds, which doubles with each failed probe.
    pub pause_ms: u64,
    /// Number of probes that failed.
    pub probes: u32,
    /// The message that is currently probing the stage, and the turn of that assignment.
    pub probe: Option<(Sequence, Turn)>,
    /// The last reason that a worker gave.
    pub reason: String,
}

/// A clock that can be stopped and restarted, and that shows its running time in milliseconds. Callers pass in the time
/// of an underlying clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stopwatch {
    /// The total duration of all completed stops, in milliseconds.
    stood_ms: u64,
    /// The time on the underlying clock at which the current stop began; `None` while running.
    since_ms: Option<u64>,
}

impl Stopwatch {
    /// Returns the running time when the underlying clock shows `now_ms`.
    #[must_use]
    pub const fn at(self, now_ms: u64) -> u64 {
        let now_ms = match self.since_ms {
            Some(since_ms) => since_ms,
            None => now_ms,
        };
        now_ms.saturating_sub(self.stood_ms)
    }

    /// Returns true while the stopwatch is stopped.
    #[must_use]
    pub const fn is_stopped(self) -> bool {
        self.since_ms.is_some()
    }

    /// Stops the stopwatch. Does nothing if it is already stopped.
    pub(crate) fn stop(&mut self, now_ms: u64) {
        self.since_ms.get_or_insert(now_ms);
    }

    /// Restarts the stopwatch. Does nothing if it is already running.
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
