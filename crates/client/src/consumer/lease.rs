//! Limits the time in which a consumer may act on its grants, counted from the sending of the last answered heartbeat.

use ordo_wire::lease::{ABORT_WITHIN, BEGIN_WITHIN, BootClock, BootInstant};
use std::convert::Infallible;
use std::fmt;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Pause between checks whether the machine was suspended: timers stand still meanwhile.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// One consumer's lease, for all its grants: they share the stream and its heartbeats.
pub(super) struct Lease {
    clock: BootClock,
    state: watch::Sender<LeaseState>,
}

#[derive(Clone, Copy, Default)]
struct LeaseState {
    /// Time at which the last answered heartbeat was sent.
    heartbeat_sent: Option<BootInstant>,
    /// The consumer is closing and no longer waits for anything.
    over: bool,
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

    /// Records that the heartbeat sent at `sent_at` was answered.
    pub(super) fn answered(&self, sent_at: BootInstant) {
        self.state
            .send_modify(|state| state.heartbeat_sent = state.heartbeat_sent.max(Some(sent_at)));
    }

    /// Stops waiting for deliveries in hand.
    pub(super) fn end(&self) {
        self.state.send_modify(|state| state.over = true);
    }

    /// Wakes all waiting tasks.
    pub(super) fn wake_all(&self) {
        self.state.send_modify(|_| {});
    }

    /// Subscribes to every change.
    pub(super) fn watch(&self) -> Watch {
        Watch(self.state.subscribe())
    }

    /// Returns true if a delivery may be started now.
    pub(super) fn may_begin(&self) -> bool {
        let heartbeat_sent = self.state.borrow().heartbeat_sent;
        heartbeat_sent.is_some_and(|at| self.clock.now() < at + BEGIN_WITHIN)
    }

    /// Waits until no delivery may be in hand any more. Never returns if no heartbeat was answered yet: then there are
    /// none.
    pub(super) async fn ended(&self) {
        let mut watch = self.state.subscribe();
        loop {
            let state = *watch.borrow_and_update();
            if state.over {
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
                // The sender belongs to `self`, so it can't be gone.
                _ = watch.changed() => {}
                () = timer => {}
            }
        }
    }

    /// Wakes all waiting tasks after the machine was suspended.
    pub(super) async fn notice_suspensions(&self) -> Infallible {
        let mut before = self.clock.suspended();
        loop {
            sleep(LOOK_EVERY).await;
            let suspended = self.clock.suspended();
            // A smaller difference is within the precision of the clocks.
            if suspended > before + LOOK_EVERY {
                before = suspended;
                tracing::info!(
                    "the machine was suspended; deliveries in flight may have been reassigned to another consumer"
                );
                self.wake_all();
            }
        }
    }
}

/// Notices changes of a lease.
pub(super) struct Watch(watch::Receiver<LeaseState>);

impl Watch {
    /// Marks all changes until now as seen.
    pub(super) fn seen(&mut self) {
        self.0.mark_unchanged();
    }

    pub(super) async fn changed(&mut self) {
        // The sender lives as long as the consumer's handles do, one of which waits here.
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
