//! The consumer's lease, which bounds how long a consumer may act on its grants. The time is counted from when the last
//! answered heartbeat was sent.

use ordo_wire::lease::{ABORT_WITHIN, BEGIN_WITHIN, BootClock, BootInstant};
use std::convert::Infallible;
use std::fmt;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Interval at which the consumer checks whether the machine was suspended. Polling is needed because timers do not
/// advance during a suspension.
const SUSPENSION_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A consumer's lease. One lease covers all of the consumer's grants, because they share a stream and its heartbeats.
pub(super) struct Lease {
    clock: BootClock,
    state: watch::Sender<LeaseState>,
}

#[derive(Clone, Copy, Default)]
struct LeaseState {
    /// Time at which the last answered heartbeat was sent.
    heartbeat_sent: Option<BootInstant>,
    /// True once a closing consumer has stopped waiting for deliveries in flight, which revokes them.
    is_ended: bool,
}

impl Lease {
    pub(super) fn new(clock: BootClock) -> Self {
        Self {
            clock,
            state: watch::Sender::default(),
        }
    }

    #[cfg(test)]
    pub(super) fn now(&self) -> BootInstant {
        self.clock.now()
    }

    /// Renews the lease, because the heartbeat sent at `sent_at` was answered.
    pub(super) fn renew(&self, sent_at: BootInstant) {
        self.state
            .send_modify(|state| state.heartbeat_sent = state.heartbeat_sent.max(Some(sent_at)));
    }

    /// Ends the lease permanently, which revokes all deliveries in flight.
    pub(super) fn end(&self) {
        self.state.send_modify(|state| state.is_ended = true);
    }

    /// Wakes all tasks that are waiting on the lease, so that they check their conditions again.
    pub(super) fn wake_all(&self) {
        self.state.send_modify(|_| {});
    }

    /// Returns a watcher that is woken by every change of the lease.
    pub(super) fn watch(&self) -> LeaseWatcher {
        LeaseWatcher(self.state.subscribe())
    }

    /// Returns true if a delivery may be started now, because the last answered heartbeat was sent less than
    /// `BEGIN_WITHIN` ago.
    pub(super) fn may_begin(&self) -> bool {
        let heartbeat_sent = self.state.borrow().heartbeat_sent;
        heartbeat_sent.is_some_and(|at| self.clock.now() < at + BEGIN_WITHIN)
    }

    /// Waits until the lease has expired or was ended, so that deliveries in flight must be aborted. The lease cannot
    /// expire before the first heartbeat is answered, and no delivery can have started by then.
    pub(super) async fn ended(&self) {
        let mut watch = self.state.subscribe();
        loop {
            let state = *watch.borrow_and_update();
            if state.is_ended {
                return;
            }
            let left = state
                .heartbeat_sent
                .map(|at| (at + ABORT_WITHIN).since(self.clock.now()));
            if left == Some(Duration::ZERO) {
                return;
            }
            let timer = async {
                match left {
                    Some(left) => sleep(left).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                // This cannot fail, because `self` owns the sender.
                _ = watch.changed() => {}
                () = timer => {}
            }
        }
    }

    /// Polls forever for suspensions of the machine, and after each one wakes all tasks that are waiting on the lease.
    pub(super) async fn watch_for_suspensions(&self) -> Infallible {
        let mut before = self.clock.suspended();
        loop {
            sleep(SUSPENSION_POLL_INTERVAL).await;
            let suspended = self.clock.suspended();
            // Ignore smaller differences, which can result from the imprecision of the clocks.
            if suspended > before + SUSPENSION_POLL_INTERVAL {
                before = suspended;
                tracing::info!(
                    "the machine was suspended; deliveries in flight may have been reassigned to another consumer"
                );
                self.wake_all();
            }
        }
    }
}

/// Waits for changes of a consumer's lease.
pub(super) struct LeaseWatcher(watch::Receiver<LeaseState>);

impl LeaseWatcher {
    /// Marks all changes so far as seen, so that `changed` waits for a later one.
    pub(super) fn mark_seen(&mut self) {
        self.0.mark_unchanged();
    }

    pub(super) async fn changed(&mut self) {
        // This cannot fail, because the caller is one of the consumer's handles, which keep the sender alive.
        let _ = self.0.changed().await;
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("may_begin", &self.may_begin())
            .finish_non_exhaustive()
    }
}
