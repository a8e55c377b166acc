//! Decides whether a listener's senders wait for a stage that has just timed out.
//!
//! After a timeout nobody waits for [`PAUSE`]. Meanwhile the gateway *probes*: it waits for one message at a time
//! without delaying that message's sender. A probe that times out renews the pause, so a stage that hangs for an hour
//! costs a busy sender one time limit. A probe that returns in time ends the pause, so a single slow message hardly
//! interrupts the waits. After two timeouts within [`PAUSE`] the pause runs its course, because a stage that hangs for
//! every other message would otherwise hold the senders most of the time.
//!
//! The state belongs to the listener and not to an interface, because one connection may carry thousands of those.

use std::time::Duration;

use ordo_client::proto::StageOutcomeKind as Kind;
use tokio::time::Instant;

/// Time after a timeout in which no sender waits.
pub(super) const PAUSE: Duration = Duration::from_secs(10);

/// What to do about a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Wait,
    /// Reply at once, and report the outcome of one of the frame's messages to [`Stall::probed`].
    Probe,
    /// Reply at once.
    Skip,
}

#[derive(Default)]
pub(super) struct Stall {
    timed_out_at: Option<Instant>,
    /// True if the last timeout came within [`PAUSE`] of the one before.
    is_repeated: bool,
    /// True if a probe has ended the pause.
    has_recovered: bool,
    is_probing: bool,
}

impl Stall {
    pub(super) fn admit(&mut self, now: Instant) -> Admission {
        if !self.is_paused(now) {
            Admission::Wait
        } else if std::mem::replace(&mut self.is_probing, true) {
            Admission::Skip
        } else {
            Admission::Probe
        }
    }

    /// Notes a timeout. Returns true if it begins a pause.
    pub(super) fn timed_out(&mut self, now: Instant) -> bool {
        let begins_pause = !self.is_paused(now);
        self.is_repeated = self.is_recent(now);
        self.timed_out_at = Some(now);
        self.has_recovered = false;
        begins_pause
    }

    pub(super) fn probed(&mut self, outcome: Kind, now: Instant) {
        self.is_probing = false;
        match outcome {
            Kind::TimedOut => {
                self.timed_out(now);
            }
            Kind::Done | Kind::Rejected => self.has_recovered = !self.is_repeated,
            _ => {}
        }
    }

    fn is_paused(&self, now: Instant) -> bool {
        self.is_recent(now) && !self.has_recovered
    }

    fn is_recent(&self, now: Instant) -> bool {
        self.timed_out_at.is_some_and(|at| now < at + PAUSE)
    }
}
