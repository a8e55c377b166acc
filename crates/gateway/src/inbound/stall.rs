//! Decides whether a listener's replies wait for a stage that has recently timed out.
//!
//! After a timeout, waiting is suspended for [`PAUSE`]. Meanwhile the gateway *probes*: it waits for one message at a
//! time without delaying that message's reply. A probe that times out renews the pause, so a stage that hangs for an
//! hour costs a busy sender only one timeout. A probe that returns in time ends the pause, so a single slow message
//! hardly interrupts the waits. After two timeouts within [`PAUSE`], no probe ends the pause early, because a stage
//! that hangs on every other message would otherwise block the senders most of the time.
//!
//! The state is kept per listener and not per interface, because one connection may carry messages for thousands of
//! interfaces.

use std::time::Duration;

use ordo_client::proto::StageOutcomeKind as Kind;
use tokio::time::Instant;

/// How long replies stop waiting for the stage after a timeout.
pub(super) const PAUSE: Duration = Duration::from_secs(10);

/// Whether the replies to a frame wait for the stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StageWaitDecision {
    Wait,
    /// Reply immediately, but wait for one of the frame's messages in the background, and pass the outcome to
    /// [`StallBreaker::record_probe`].
    Probe,
    /// Reply immediately, because waiting is paused and another probe is already in flight.
    Skip,
}

/// Pauses a listener's waits for a stage after a timeout, and ends the pause early if a probe succeeds.
#[derive(Default)]
pub(super) struct StallBreaker {
    timed_out_at: Option<Instant>,
    /// True if the last timeout came within [`PAUSE`] of the previous timeout.
    is_repeated: bool,
    /// True if a successful probe has ended the pause that the last timeout began.
    has_recovered: bool,
    is_probing: bool,
}

impl StallBreaker {
    pub(super) fn admit(&mut self, now: Instant) -> StageWaitDecision {
        if !self.is_paused(now) {
            StageWaitDecision::Wait
        } else if std::mem::replace(&mut self.is_probing, true) {
            StageWaitDecision::Skip
        } else {
            StageWaitDecision::Probe
        }
    }

    /// Records a timeout. Returns true if the timeout begins a pause, and false if it extends one.
    pub(super) fn record_timeout(&mut self, now: Instant) -> bool {
        let begins_pause = !self.is_paused(now);
        self.is_repeated = self.is_recent(now);
        self.timed_out_at = Some(now);
        self.has_recovered = false;
        begins_pause
    }

    pub(super) fn record_probe(&mut self, outcome: Kind, now: Instant) {
        self.is_probing = false;
        match outcome {
            Kind::TimedOut => {
                self.record_timeout(now);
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
