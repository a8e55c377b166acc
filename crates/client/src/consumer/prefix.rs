//! A subscription to a prefix, which turns the leader's offers into subscriptions by name.

use super::subscription_state::{SubscriptionState, prefix::PrefixNotice};
use super::{Answer, ConsumerShared, Delivery, Position, SubscribeTo, Subscription};
use crate::budget::within_budget;
use crate::error::ConsumeError;
use crate::uuid_of;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ordo_wire::v1::{self, Reason, ReceiverHabits};
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

/// A subscription to one destination of all interfaces under a prefix.
///
/// Dropping this handle passes the prefix to the next consumer. Each subscription that was made from an offer then
/// returns its grant, once the deliveries in flight have finished. Those subscriptions end if another consumer owns the
/// prefix 2 s later, and otherwise continue.
#[derive(Debug)]
pub struct PrefixSubscription(pub(super) Subscription);

/// An event of a [`PrefixSubscription`].
#[derive(Debug)]
#[non_exhaustive]
pub enum PrefixEvent {
    /// This consumer now owns the prefix. For a relay, the value says how the receiver replies, as recorded by the
    /// destinations under the prefix.
    Owned(ReceiverHabits),
    /// The consumer with this name owns the prefix, and this consumer is on standby.
    StandingBy(String),
    /// A destination under the prefix has messages to deliver, and needs a subscription.
    Offer(Offer),
}

/// The leader's invitation to the owner of a prefix to subscribe to one destination under that prefix. If the offer is
/// dropped, the leader repeats it within 10 s.
pub struct Offer {
    wire: v1::Offer,
    prefix: Arc<SubscriptionState>,
    shared: Arc<ConsumerShared>,
}

impl PrefixSubscription {
    /// Returns the next event; `None` once the consumer is closed, or after an error. An interface is not offered again
    /// while an earlier offer for it, or the subscription made from that offer, still exists. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<PrefixEvent, ConsumeError>> {
        let notice = within_budget(self.0.next_notice()).await?;
        Some(notice.map(|notice| match notice {
            PrefixNotice::Owned(habits) => PrefixEvent::Owned(habits),
            PrefixNotice::StandingBy(owner) => PrefixEvent::StandingBy(owner),
            PrefixNotice::Offer(wire) => PrefixEvent::Offer(Offer {
                wire,
                prefix: Arc::clone(&self.0.inner),
                shared: Arc::clone(&self.0.shared),
            }),
        }))
    }

    /// Accepts every offer, and runs `handler` on the resulting subscriptions: in order within an interface, and
    /// concurrently across interfaces.
    pub(super) async fn run(
        mut self,
        handler: &impl AsyncFn(&Delivery) -> Answer,
    ) -> Result<(), ConsumeError> {
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(event) = self.next() => if let PrefixEvent::Offer(offer) = event? {
                    running.push(within_budget(async move { offer.accept(None).run(handler).await }));
                },
                Some(ended) = running.next() => match ended {
                    Err(ConsumeError::Ended(refusal))
                        if matches!(refusal.reason, Reason::UnknownInterface | Reason::UnknownDestination) => {}
                    // The stored position belongs to a deleted interface of the same name. The other interfaces
                    // continue, and this one will be offered again.
                    Err(ConsumeError::Ended(refusal)) if refusal.reason == Reason::Position => {
                        tracing::warn!(text = refusal.text, "an interface waits until its stored position is corrected or deleted");
                    }
                    ended => ended?,
                },
                else => return Ok(()),
            }
        }
    }
}

impl Offer {
    /// Name of the interface.
    #[must_use]
    pub fn interface(&self) -> &str {
        &self.wire.interface
    }

    /// UUID of the interface.
    #[must_use]
    pub fn interface_id(&self) -> Uuid {
        uuid_of(&self.wire.interface_id)
    }

    /// Subscribes to the offered destination, with the prefix subscription's options and the
    /// [position](SubscribeTo::position) that the receiver has stored. With `None`, the position comes from the
    /// prefix's [store](SubscribeTo::position_store), or else from the consumer's memory. The subscription ends without
    /// an error once it is [idle](SubscribeTo::idle_after).
    #[must_use = "dropping it gives the grant back"]
    pub fn accept(self, position: Option<Position>) -> Subscription {
        let remembered = self
            .shared
            .idle()
            .get(self.prefix.to.destination_name(), self.interface_id());
        let mut subscription = self.shared.subscribe_after(
            position.or(remembered),
            SubscribeTo {
                interface: self.wire.interface.clone(),
                is_prefix: false,
                position,
                ..self.prefix.to.clone()
            },
        );
        subscription.inner.state().offered_by = Some(self.prefix.number);
        subscription.offer = Some(Box::new(self));
        subscription
    }

    /// Declines the offer, leaving the destination to the owner of a shorter prefix or to a subscription by name. The
    /// destination is offered again after the next reconnect, if no consumer holds its grant by then.
    pub fn decline(self) {
        self.shared.requests().yields.push(self.wire.clone());
        self.shared.wake_task.notify_one();
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        self.prefix.offer_ended(&self.wire.interface);
    }
}

impl fmt::Debug for Offer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Offer").field(&self.wire.interface).finish()
    }
}
