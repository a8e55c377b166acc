//! The application's handle to a subscription, which yields the deliveries of one destination of an interface.

use super::lease::LeaseWatcher;
use super::subscription_state::SubscriptionState;
use super::subscription_state::prefix::PrefixNotice;
use super::{Answer, ConsumerShared, Delivery, GrantState, Offer, Standing};
use crate::budget::within_budget;
use crate::error::ConsumeError;
use futures_util::future::BoxFuture;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Minimum pause before a skip marker is passed to the handler again. The retry is local, because the cluster cannot be
/// asked to redeliver a skip marker.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// A subscription to one destination of an interface. Dropping it returns the grant as soon as no delivery is in
/// flight.
pub struct Subscription {
    pub(super) inner: Arc<SubscriptionState>,
    pub(super) shared: Arc<ConsumerShared>,
    /// The offer from which this subscription was made, if any. Holding the offer suppresses further offers for the
    /// interface until the subscription ends.
    pub(super) offer: Option<Box<Offer>>,
    lease: LeaseWatcher,
    closing: watch::Receiver<bool>,
    /// True once the end of the subscription has been returned to the caller.
    end_reported: bool,
}

/// An event of a [relay's](super::SubscribeTo::relay) subscription.
#[derive(Debug)]
pub enum RelayEvent {
    /// The next message or skip marker, or the one already in flight, delivered again under a later grant.
    Delivery(Box<Delivery>),
    /// The state of the grant or the destination has changed. This event precedes any delivery that follows the change.
    Changed(Standing),
}

/// The condition that a subscription waits for before returning the next delivery.
enum WaitCondition {
    Delivery,
    /// A delivery is queued, but cannot start until a heartbeat response renews the lease.
    Lease,
}

impl Subscription {
    pub(super) fn new(inner: Arc<SubscriptionState>, shared: Arc<ConsumerShared>) -> Self {
        let lease = shared.lease.watch();
        let closing = shared.closing.subscribe();
        Self {
            inner,
            shared,
            lease,
            closing,
            end_reported: false,
            offer: None,
        }
    }

    /// Returns the next delivery in sequence order, without waiting for earlier ones to be answered. An acknowledgment
    /// covers all earlier deliveries. Returns `None` once the consumer is closed, after an error, or when a
    /// subscription that was made from an [`Offer`] is no longer needed.
    ///
    /// Cancel-safe: no delivery is lost if the future is dropped. Like tokio's own futures, this one takes part in
    /// cooperative scheduling, and may be pending although a delivery is ready if the task has used up its budget.
    pub async fn next(&mut self) -> Option<Result<Delivery, ConsumeError>> {
        within_budget(self.next_item(|delivery| delivery, |_| None)).await
    }

    /// Like [`Subscription::next`], but for a relay, which also needs to learn of changes to its grant and destination.
    pub async fn next_event(&mut self) -> Option<Result<RelayEvent, ConsumeError>> {
        let delivered = |delivery| RelayEvent::Delivery(Box::new(delivery));
        within_budget(self.next_item(delivered, |standing| Some(RelayEvent::Changed(standing))))
            .await
    }

    /// Waits for the next delivery or change in the state of a relay's grant or destination, and converts it with
    /// `delivered` or `changed`. A change that `changed` maps to `None` is skipped.
    async fn next_item<T>(
        &mut self,
        delivered: fn(Delivery) -> T,
        changed: fn(Standing) -> Option<T>,
    ) -> Option<Result<T, ConsumeError>> {
        loop {
            if self.end_reported || self.shared.is_closing() {
                return None;
            }
            self.lease.mark_seen();
            let wait = {
                let mut state = self.inner.state();
                if state.grant_state == GrantState::Ended {
                    self.end_reported = true;
                    self.offer = None;
                    return state.take_end().map(Err);
                }
                if let Some(event) = state.take_standing().and_then(changed) {
                    return Some(Ok(event));
                }
                // Check the lease only if a delivery is queued, because the check reads several clocks.
                if state.has_next() && !self.shared.lease.may_begin() {
                    WaitCondition::Lease
                } else if let Some(received) = SubscriptionState::take_next(&mut state) {
                    drop(state);
                    return Some(Ok(delivered(Delivery::new(
                        Arc::clone(&self.inner),
                        Arc::clone(&self.shared),
                        received,
                    ))));
                } else {
                    WaitCondition::Delivery
                }
            };
            self.wait(wait).await;
        }
    }

    /// Like [`Subscription::next`], but returns the next ownership change or offer of a prefix subscription.
    pub(super) async fn next_notice(&mut self) -> Option<Result<PrefixNotice, ConsumeError>> {
        while !self.shared.is_closing() {
            {
                let mut state = self.inner.state();
                if state.grant_state == GrantState::Ended {
                    return state.take_end().map(Err);
                }
                if let Some(notice) = state.prefix.as_mut()?.take_notice() {
                    return Some(Ok(notice));
                }
            }
            self.wait(WaitCondition::Delivery).await;
        }
        None
    }

    /// Passes each delivery to `handler`, in order, and sends the answers. Returns when the consumer is closed.
    ///
    /// If a delivery is revoked (see [`Delivery::revoked`]), the handler's future is dropped mid-work, and the handler
    /// is called again if this consumer still holds the grant. A skip marker that is answered with a retry or as
    /// unavailable is passed again after the pause, and a rejected one counts as acknowledged.
    ///
    /// To run this in its own task (`tokio::spawn`), the handler must return a boxed future, `|delivery: &Delivery| ->
    /// BoxFuture<'_, Answer> { Box::pin(async move { .. })
    /// }`, because the compiler cannot prove that an `async` closure's future is `Send`.
    ///
    /// # Errors
    /// The cluster ended the subscription.
    pub async fn run(
        &mut self,
        mut handler: impl AsyncFnMut(&Delivery) -> Answer,
    ) -> Result<(), ConsumeError> {
        while let Some(delivery) = self.next().await {
            let delivery = delivery?;
            loop {
                let answer = tokio::select! {
                    biased;
                    answer = handler(&delivery) => answer,
                    () = delivery.revoked() => {
                        tracing::warn!(?delivery, "handler aborted: the grant may soon pass to another consumer");
                        delivery.put_back();
                        break;
                    }
                };
                let again = match &answer {
                    Answer::Retry { after, .. } | Answer::Unavailable { after, .. }
                        if delivery.is_skip() =>
                    {
                        *after
                    }
                    Answer::Reject { .. } if delivery.is_skip() => {
                        delivery.ack();
                        break;
                    }
                    _ => {
                        if let Err(error) = delivery.answer(answer) {
                            // The message will be redelivered under the next grant.
                            tracing::debug!(?delivery, %error, "the answer was not sent");
                        }
                        break;
                    }
                };
                sleep(again.max(PAUSE_MIN)).await;
                if !self.may_begin().await || !self.inner.is_epoch(delivery.epoch()) {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Current state of the subscription.
    #[must_use]
    pub fn state(&self) -> GrantState {
        self.inner.state().grant_state.clone()
    }

    /// Waits until a delivery may be started; returns false if the consumer is closed meanwhile.
    async fn may_begin(&mut self) -> bool {
        loop {
            if self.shared.is_closing() {
                return false;
            }
            self.lease.mark_seen();
            if self.shared.lease.may_begin() {
                return true;
            }
            self.wait(WaitCondition::Lease).await;
        }
    }

    /// Waits until the condition may have changed. The future is boxed so that a handler can be spawned: otherwise the
    /// compiler cannot prove that the future is `Send` for every lifetime. The allocation happens only when the
    /// subscription has nothing to do.
    fn wait(&mut self, wait: WaitCondition) -> BoxFuture<'_, ()> {
        // Neither wait can fail, because `shared` owns the senders. Closing the consumer also wakes those who wait on
        // the lease.
        match wait {
            WaitCondition::Lease => Box::pin(self.lease.changed()),
            WaitCondition::Delivery => Box::pin(async {
                tokio::select! {
                    biased;
                    () = self.inner.changed.notified() => {}
                    _ = self.closing.changed() => {}
                }
            }),
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if self.inner.mark_dropped() {
            self.shared.return_grant(self.inner.number);
        } else {
            self.shared
                .requests()
                .lingering
                .push(Arc::clone(&self.inner));
        }
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription")
            .field("to", &self.inner.to)
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
    use std::task::{Context, Wake, Waker};

    use futures_util::FutureExt;
    use ordo_wire::lease::{ABORT_WITHIN, BEGIN_WITHIN, BootClock};
    use ordo_wire::v1::delivery::Content;
    use ordo_wire::v1::{self, SkipMarker, SubscriptionGranted};
    use tokio::sync::Notify;
    use tokio::time::advance;

    use super::*;
    use crate::consumer::TaskRequests;
    use crate::consumer::lease::Lease;

    const MOMENT: Duration = Duration::from_millis(1);

    /// A consumer whose machine can be suspended, with one subscription that has received three deliveries.
    struct World {
        shared: Arc<ConsumerShared>,
        subscription: Subscription,
        suspended_s: Arc<AtomicU64>,
    }

    impl World {
        fn new() -> Self {
            let suspended_s = Arc::new(AtomicU64::new(0));
            let suspended = Arc::clone(&suspended_s);
            let clock =
                BootClock::new(move || Duration::from_secs(suspended.load(Ordering::Relaxed)));
            let shared = Arc::new(ConsumerShared {
                requests: Mutex::new(TaskRequests::default()),
                numbers: Mutex::default(),
                idle: Mutex::default(),
                wake_task: Notify::new(),
                lease: Lease::new(clock),
                closing: watch::Sender::new(false),
            });
            let inner = Arc::new(SubscriptionState::new(1, "orders".into()));
            inner.on_granted(&SubscriptionGranted {
                epoch: 1,
                incarnation: 1,
                ..SubscriptionGranted::default()
            });
            let deliveries = (1..=3).map(|sequence| v1::Delivery {
                last_acknowledged: 0,
                resent_from: 0,
                resent_through: 0,
                sequence,
                attempts: 0,
                repeats: 0,
                content: Some(Content::Skip(SkipMarker::default())),
            });
            inner.on_deliveries(1, deliveries.collect());
            Self {
                subscription: Subscription::new(inner, Arc::clone(&shared)),
                shared,
                suspended_s,
            }
        }

        fn next(&mut self) -> Option<Delivery> {
            self.subscription
                .next()
                .now_or_never()
                .map(|next| next.unwrap().unwrap())
        }

        /// Answers a heartbeat that was sent just now.
        fn beat(&self) {
            self.shared.lease.renew(self.shared.lease.now());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_delivery_begins_later_than_three_seconds_after_the_last_answered_heartbeat_was_sent()
     {
        let mut world = World::new();
        assert!(world.next().is_none(), "no heartbeat was answered yet");
        let sent_at = world.shared.lease.now();
        advance(Duration::from_secs(2)).await;
        world.shared.lease.renew(sent_at);
        let first = world.next().unwrap();
        advance(Duration::from_secs(1) - MOMENT).await;
        assert!(first.may_begin());
        let second = world.next().unwrap();
        assert_eq!((first.sequence(), second.sequence()), (1, 2));
        advance(MOMENT).await;
        assert!(!second.may_begin());
        assert!(world.next().is_none(), "3 s have passed since it was sent");
        assert!(second.begin().now_or_never().is_none());
        world.beat();
        assert!(second.begin().now_or_never().is_some());
        assert_eq!(world.next().unwrap().sequence(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_wakes_no_subscription_that_waits_for_deliveries() {
        #[derive(Default)]
        struct Wakes(AtomicUsize);
        impl Wake for Wakes {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        let mut world = World::new();
        world.beat();
        while world.next().is_some() {}
        let World {
            shared,
            mut subscription,
            ..
        } = world;
        let wakes = Arc::new(Wakes::default());
        let waker = Waker::from(Arc::clone(&wakes));
        let mut context = Context::from_waker(&waker);
        let mut next = Box::pin(subscription.next());
        assert!(next.as_mut().poll(&mut context).is_pending());
        shared.lease.renew(shared.lease.now());
        assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
        shared.close();
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
        assert!(next.now_or_never().unwrap().is_none(), "it was closed");
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_in_hand_is_revoked_five_seconds_after_the_last_answered_heartbeat_was_sent() {
        let mut world = World::new();
        world.beat();
        let delivery = world.next().unwrap();
        advance(BEGIN_WITHIN).await;
        world.beat();
        advance(ABORT_WITHIN - MOMENT).await;
        assert!(delivery.revoked().now_or_never().is_none());
        advance(MOMENT).await;
        assert!(delivery.revoked().now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_is_dropped_when_its_delivery_is_revoked_and_begins_again_where_the_grant_holds()
     {
        let world = World::new();
        world.beat();
        let World {
            shared,
            mut subscription,
            ..
        } = world;
        let begun = Mutex::new(Vec::new());
        let aborted = AtomicUsize::new(0);
        let handle = async |delivery: &Delivery| {
            struct Count<'a>(&'a AtomicUsize);
            impl Drop for Count<'_> {
                fn drop(&mut self) {
                    self.0.fetch_add(1, Ordering::Relaxed);
                }
            }
            let first = {
                let mut begun = begun.lock();
                let is_again = begun.contains(&delivery.sequence());
                assert_eq!(delivery.repeats(), u32::from(is_again));
                begun.push(delivery.sequence());
                begun.len() == 1
            };
            if first {
                let _count = Count(&aborted);
                std::future::pending::<()>().await;
            }
            Answer::Ack
        };
        let play = async {
            tokio::time::sleep(ABORT_WITHIN + MOMENT).await;
            assert_eq!(aborted.load(Ordering::Relaxed), 1);
            assert_eq!(*begun.lock(), [1]);
            shared.lease.renew(shared.lease.now());
            tokio::time::sleep(MOMENT).await;
            shared.close();
        };
        let (result, ()) = tokio::join!(subscription.run(handle), play);
        result.unwrap();
        assert_eq!(*begun.lock(), [1, 1, 2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_that_was_suspended_begins_nothing_and_lets_go_of_what_is_in_hand() {
        let mut world = World::new();
        world.beat();
        let delivery = world.next().unwrap();
        let shared = Arc::clone(&world.shared);
        let noticed = tokio::spawn(async move { shared.lease.watch_for_suspensions().await });
        let revoked = async {
            delivery.revoked().await;
            world.shared.lease.now()
        };
        let begin = tokio::time::Instant::now();
        let suspend = async {
            tokio::time::sleep(MOMENT).await;
            world.suspended_s.store(600, Ordering::Relaxed);
        };
        tokio::join!(revoked, suspend);
        assert!(
            begin.elapsed() < Duration::from_secs(1),
            "timers did not run on"
        );
        assert!(!delivery.may_begin());
        assert!(world.next().is_none());
        world.beat();
        assert_eq!(world.next().unwrap().sequence(), 2);
        noticed.abort();
    }
}
