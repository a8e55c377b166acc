//! Deadlines of requests to other nodes, which adapt so that a slow node is not taken for a dead one.
//!
//! A deadline doubles when a request has used a third of it or missed it, up to four times its base. It halves again
//! when a request has used less than an eighth.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// The most by which a deadline's base is multiplied.
pub(super) const FACTOR_MAX: u32 = 4;

/// Kinds of request, each with a deadline of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Call {
    /// Also a transfer of leadership.
    Vote,
    PreVote,
    Heartbeat,
    /// Opening a stream.
    Open,
    Append,
    SmallProbe,
    LargeProbe,
    Forward,
}

/// The deadlines by node and kind of request.
#[derive(Default)]
pub(super) struct Deadlines(Mutex<BTreeMap<(u64, Call), Deadline>>);

/// One deadline. Clones share it.
#[derive(Clone)]
pub(super) struct Deadline {
    base: Duration,
    factor: Arc<AtomicU32>,
}

impl Deadlines {
    /// The deadline of a kind of request to a node, which begins at `base`.
    pub(super) fn of(&self, node_id: u64, call: Call, base: Duration) -> Deadline {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.entry((node_id, call))
            .or_insert_with(|| Deadline::new(base))
            .clone()
    }
}

impl Deadline {
    pub(super) fn new(base: Duration) -> Self {
        Self {
            base,
            factor: Arc::new(AtomicU32::new(1)),
        }
    }

    /// The time that the next request gets.
    pub(super) fn limit(&self) -> Duration {
        self.base * self.factor.load(Ordering::Relaxed)
    }

    /// Adapts to a request that has ended after this time, in whatever way.
    pub(super) fn record(&self, took: Duration) {
        let factor = self.factor.load(Ordering::Relaxed);
        let limit = self.base * factor;
        if took * 3 >= limit {
            self.factor
                .store(FACTOR_MAX.min(factor * 2), Ordering::Relaxed);
        } else if factor > 1 && took * 8 < limit {
            self.factor.store(factor / 2, Ordering::Relaxed);
        }
    }

    /// Runs `call`, and returns an error when it misses this deadline.
    pub(super) async fn run<T>(
        &self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let began = Instant::now();
        let result = within(self.limit(), call).await;
        self.record(began.elapsed());
        result
    }
}

/// Runs `call`, and returns an error when it takes longer than `limit`.
pub(super) async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(limit, call).await {
        Ok(result) => result,
        Err(_) => Err(Status::deadline_exceeded(format!(
            "no answer within {} ms",
            limit.as_millis()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test(start_paused = true)]
    async fn a_deadline_grows_to_its_cap_and_shrinks_again() {
        let deadline = Deadline::new(Duration::from_secs(1));
        for (takes, is_met, next) in [
            (3, false, 2),
            (3, false, 4),
            (3, true, 4),
            (9, false, 4),
            (0, true, 2),
            (0, true, 1),
            (0, true, 1),
        ] {
            let call = tokio::time::sleep(Duration::from_secs(takes)).map(Ok);
            assert_eq!(deadline.run(call).await.is_ok(), is_met);
            assert_eq!(deadline.limit().as_secs(), next);
        }
    }
}
