//! Decides when a consumer asks the leader to check its stored positions. A receiver's database can lose commits in a
//! failover, and on a quiet interface no delivery would show that.

use ordo_wire::v1::DeliverRequest;
use ordo_wire::v1::answer::Answer;
use std::time::Duration;
use tokio::time::Instant;

/// A connection pool can hide a failover, so positions are also checked without a reason.
const CHECK_EVERY: Duration = Duration::from_secs(300);
/// Minimum time between checks, for a receiver that keeps failing and recovering.
const PAUSE_MIN: Duration = Duration::from_secs(10);

/// Follows the frames that a consumer sends. Heartbeats provide one every second, so it needs no timer.
#[derive(Default)]
pub(super) struct CheckSchedule {
    /// The time of the last check, or else of the first subscription with a store; `None` before that.
    checked_at: Option<Instant>,
    /// True if the last frame with answers or positions reported a failure.
    is_failing: bool,
    /// True if a success has followed a failure since the last check.
    has_recovered: bool,
}

impl CheckSchedule {
    /// Sets `check_positions` in a frame if a check is due.
    pub(super) fn apply(&mut self, frame: &mut DeliverRequest, now: Instant) {
        if frame.subscribe.iter().any(|it| it.stores_positions) {
            self.checked_at.get_or_insert(now);
        }
        let Some(checked_at) = self.checked_at else {
            return;
        };
        let failures = (frame.answers.iter())
            .map(|it| matches!(it.answer, Some(Answer::Retry(_) | Answer::Unavailable(_))))
            .chain(frame.positions.iter().map(|it| it.is_unknown));
        if let Some(has_failed) = failures.max() {
            self.has_recovered |= self.is_failing && !has_failed;
            self.is_failing = has_failed;
        }
        let pause = if self.has_recovered {
            PAUSE_MIN
        } else {
            CHECK_EVERY
        };
        if now >= checked_at + pause {
            frame.check_positions = true;
            self.checked_at = Some(now);
            self.has_recovered = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_wire::v1::{self, StoredPosition, Subscribe};

    /// Sends a frame each second for 700 s, and returns the seconds at which a check is requested.
    fn checks(stores_positions: bool, fill: impl Fn(u64, &mut DeliverRequest)) -> Vec<u64> {
        let mut schedule = CheckSchedule::default();
        let start = Instant::now();
        let is_checked = |second: &u64| {
            let mut frame = DeliverRequest::default();
            if *second == 0 {
                frame.subscribe.push(Subscribe {
                    stores_positions,
                    ..Subscribe::default()
                });
            }
            fill(*second, &mut frame);
            schedule.apply(&mut frame, start + Duration::from_secs(*second));
            frame.check_positions
        };
        (0..700).filter(is_checked).collect()
    }

    #[test]
    fn positions_are_checked_every_five_minutes_and_after_each_outage() {
        let failed = |second| matches!(second, 20..50 | 52);
        let answers = |second, frame: &mut DeliverRequest| {
            let answer = if failed(second) {
                Answer::Unavailable(v1::AnswerUnavailable::default())
            } else {
                Answer::Ack(v1::AnswerAck::default())
            };
            frame.answers.push(v1::Answer {
                answer: Some(answer),
                ..v1::Answer::default()
            });
        };
        let reads = |second, frame: &mut DeliverRequest| {
            frame.positions.push(StoredPosition {
                position: None,
                is_unknown: failed(second),
            });
        };
        assert_eq!(checks(true, |_, _| {}), [300, 600]);
        assert_eq!(checks(true, answers), [50, 60, 360, 660]);
        assert_eq!(checks(true, reads), [50, 60, 360, 660]);
        assert_eq!(checks(false, answers), [0; 0]);
    }
}
