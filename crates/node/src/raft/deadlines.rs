//! Adaptive deadlines for requests to other nodes, so that a slow node is not mistaken for a dead one.
//!
//! A deadline doubles, up to four times its base value, when a request takes at least a third of the allowed time. The
//! deadline halves again when a request takes less than an eighth.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// Maximum factor by which an adaptive deadline may exceed its base value.
pub(super) const FACTOR_MAX: u32 = 4;

/// The kinds of request to a peer. Each kind has its own adaptive deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PeerCallKind {
    /// A vote request or a leadership transfer.
    Vote,
    PreVote,
    Heartbeat,
    /// Opening an append stream, or the feature level check that precedes a stream or snapshot.
    Open,
    Append,
    SmallProbe,
    LargeProbe,
    Forward,
}

/// The adaptive deadlines of all requests to peers, by node id and kind of request.
#[derive(Default)]
pub(super) struct PeerDeadlines(Mutex<BTreeMap<(u64, PeerCallKind), AdaptiveDeadline>>);

/// A timeout that grows and shrinks with the duration of recent requests. Clones share their state.
#[derive(Clone)]
pub(super) struct AdaptiveDeadline {
    base: Duration,
    factor: Arc<AtomicU32>,
}

impl PeerDeadlines {
    /// Returns the deadline for requests of kind `call` to `node_id`, creating it with the value `base` on first use.
    pub(super) fn of(&self, node_id: u64, call: PeerCallKind, base: Duration) -> AdaptiveDeadline {
        let mut all = self.0.lock();
        all.entry((node_id, call))
            .or_insert_with(|| AdaptiveDeadline::new(base))
            .clone()
    }
}

impl AdaptiveDeadline {
    pub(super) fn new(base: Duration) -> Self {
        Self {
            base,
            factor: Arc::new(AtomicU32::new(1)),
        }
    }

    /// Returns the timeout for the next request.
    pub(super) fn limit(&self) -> Duration {
        self.base * self.factor.load(Ordering::Relaxed)
    }

    /// Adapts the deadline to the duration of a finished request, whether that request succeeded, failed or timed out.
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

    /// Runs `call` with the current timeout, and adapts the deadline to the call's duration.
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

/// Runs `call`, and returns a `DeadlineExceeded` status if the call takes longer than `limit`.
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
        let deadline = AdaptiveDeadline::new(Duration::from_secs(1));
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
