//! Rate-limits a log message.

use std::time::Duration;
use tokio::time::Instant;

/// Throttles a log message, so that a flood of events does not flood the log.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle(Option<Instant>);

impl LogThrottle {
    /// Returns true if the message may be logged now, which is at most once a minute.
    pub(crate) fn may_log(&mut self) -> bool {
        let may = self
            .0
            .is_none_or(|at| at.elapsed() >= Duration::from_secs(60));
        if may {
            self.0 = Some(Instant::now());
        }
        may
    }
}
