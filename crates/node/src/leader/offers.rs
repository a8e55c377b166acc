//! Offers a destination to the owner of its prefix when there is something to deliver, and ends the subscription when
//! the destination is idle.
//!
//! The owner answers an offer with an ordinary subscription by name, so grants, epochs and positions work as they do
//! without a prefix. An offer is only a hint, and is repeated until the destination has a holder.
//!
//! A destination with nothing to deliver is offered for a short *visit* in two cases. If the receiver's position seems
//! too low, the consumer must read the position again while holding the grant. After a switch back, the consumer must
//! free the receiver for the other system.

use super::deadlines::Deadlines;
use super::delivery_queue::{GrantPhase, Subscriber};
use super::frames::DeliverPush;
use super::now::Now;
use super::releaser::{DUE_AT_ONCE, Releaser, find};
use crate::ids::{DestinationKey, SubscriptionKey};
use ordo_core::{Destination, Interface, State};
use ordo_wire::v1::Reason;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{self, Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum interval before a destination is offered again to the consumer that owns its prefix.
const OFFER_INTERVAL: Duration = Duration::from_secs(5);
/// The idle timeout of a subscription that has had nothing to deliver.
const VISIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of visits (offers of destinations with nothing to deliver) in one pass over the vacant destinations.
/// The limit leaves subscriptions available for destinations that have messages.
const VISITS_MAX: usize = 20_000;

/// The destinations that wait for a consumer, and those that may become idle.
#[derive(Debug, Default)]
pub(super) struct Offers {
    /// The destinations that have no holder, but need one or have subscribers. The value is the recipient and time of
    /// the last offer, if any.
    pub(super) vacant: BTreeMap<DestinationKey, Option<(SubscriptionKey, Instant)>>,
    /// The position at which the current pass over `vacant` resumes; `None` between passes.
    cursor: Option<Bound<DestinationKey>>,
    /// When the next pass over `vacant` begins.
    review_at: Option<Instant>,
    /// Number of destinations with nothing to deliver that were offered since the last pass over `vacant` began.
    visits: usize,
    /// The destinations whose consumer has already been told that the interface is switched back.
    switched_back: BTreeSet<DestinationKey>,
    /// The destinations whose receiver seems to have lost messages, pending confirmation (see `position_checks.rs`).
    pub(super) doubted: BTreeSet<DestinationKey>,
    /// When to check whether a destination has become idle.
    pub(super) idle: Deadlines<Instant, DestinationKey>,
}

impl Offers {
    /// Returns true if a destination needs a consumer: to deliver messages, to confirm that the receiver has lost
    /// messages, or to be told that the interface is switched back.
    pub(super) fn is_needed(
        &self,
        key: DestinationKey,
        interface: &Interface,
        destination: &Destination,
    ) -> bool {
        has_deliveries(interface, destination)
            || self.doubted.contains(&key)
            || (interface.forwarding && !self.switched_back.contains(&key))
    }

    /// Forgets a destination whose interface has changed.
    pub(super) fn forget(&mut self, key: DestinationKey) {
        self.vacant.remove(&key);
        self.switched_back.remove(&key);
    }

    /// Schedules a pass over all vacant destinations, to begin no later than `at`.
    pub(super) fn review_from(&mut self, at: Instant) {
        self.review_at = Some(self.review_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Returns the next time at which [`Releaser::review_offers`] has work to do.
    pub(super) fn next(&self, now: Instant) -> Option<Instant> {
        let review_at = if self.cursor.is_some() {
            Some(now)
        } else {
            self.review_at
        };
        review_at.into_iter().chain(self.idle.next()).min()
    }

    fn next_to_review(&mut self, now: Instant) -> Option<DestinationKey> {
        if self.cursor.is_none() {
            self.review_at.take_if(|at| *at <= now)?;
            self.visits = 0;
        }
        let from = self.cursor.take().unwrap_or(Unbounded);
        let (key, _) = self.vacant.range((from, Unbounded)).next()?;
        self.cursor = Some(Excluded(*key));
        Some(*key)
    }
}

pub(super) fn has_deliveries(interface: &Interface, destination: &Destination) -> bool {
    destination.checkpoint < interface.watermark
}

impl Releaser {
    /// Records whether a destination lacks a grant holder. If a consumer is needed, offers the destination to the
    /// consumer that owns the interface's name prefix.
    pub(super) fn track_vacancy(
        &mut self,
        key: DestinationKey,
        found: Option<(&Interface, &Destination)>,
        now: Now,
    ) {
        let unheld = found.filter(|(interface, destination)| {
            destination.holder.is_none() && interface.quarantined().is_none()
        });
        let is_needed = unheld.is_some_and(|(interface, destination)| {
            self.offers.is_needed(key, interface, destination)
        });
        let queue = self.queues.get(&key);
        let (interface, destination) = match unheld {
            Some(found) if is_needed || queue.is_some() => found,
            _ => {
                self.offers.vacant.remove(&key);
                return;
            }
        };
        let offered = self.offers.vacant.entry(key).or_default();
        let Some(owner) = self.prefixes.server_of(interface, key.destination) else {
            return;
        };
        if !is_needed
            || queue.is_some_and(|queue| queue.index_of_consumer(owner.consumer).is_some())
        {
            return;
        }
        let is_visit = !has_deliveries(interface, destination);
        let is_due =
            offered.is_none_or(|(to, at)| to != owner.key || at + OFFER_INTERVAL <= now.instant);
        if is_due && (!is_visit || self.offers.visits < VISITS_MAX) {
            if is_visit {
                self.offers.visits += 1;
            }
            *offered = Some((owner.key, now.instant));
            // A send error can be ignored: a stream that has ended notifies the releaser itself.
            let _ = owner.push.send(DeliverPush::Offer {
                number: owner.key.number,
                interface: interface.id,
                name: Arc::clone(&interface.name),
            });
        }
        self.offers.review_from(now.instant + OFFER_INTERVAL);
    }

    /// Excludes the named interface from a prefix subscription for as long as the subscription lasts, so that other
    /// consumers can get the grant.
    pub(crate) fn yield_interface(
        &mut self,
        state: &State,
        subscription: SubscriptionKey,
        name: &str,
        now: Now,
    ) {
        if let Some(claim) = self.prefixes.claims.get_mut(&subscription)
            && let Some(interface) = state.interface_named(name)
            && name.starts_with(&claim.requested)
            && claim.yielded.insert(interface.id)
        {
            self.offers.review_from(now.instant);
        }
    }

    /// Repeats unanswered offers, offers vacant destinations to a prefix's new owner, and ends idle subscriptions.
    pub(super) fn review_offers(&mut self, state: &State, now: Now) {
        for _ in 0..DUE_AT_ONCE {
            if let Some(key) = self.offers.next_to_review(now.instant) {
                self.reconcile(state, key, now);
            } else if let Some(key) = self.offers.idle.pop_due(now.instant) {
                self.dismiss_standbys(state, key);
                self.end_idle(state, key, now);
            } else {
                return;
            }
        }
    }

    /// Ends a destination's waiting subscriptions that came from an offer, if another consumer now owns the prefix.
    pub(super) fn dismiss_standbys(&mut self, state: &State, key: DestinationKey) {
        let Some(((interface, destination), queue)) =
            find(state, key).zip(self.queues.get_mut(&key))
        else {
            return;
        };
        let holder = destination.holder.as_ref().map(|holder| holder.consumer);
        let is_standby = |subscriber: &Subscriber| {
            subscriber.idle_after.is_some()
                && subscriber.phase == GrantPhase::Waiting
                && holder != Some(subscriber.consumer)
                && self
                    .prefixes
                    .owner_of(interface, key.destination)
                    .is_some_and(|owner| owner.consumer != subscriber.consumer)
        };
        while let Some(at) = queue.subscribers.iter().position(is_standby)
            && let Some(gone) = queue.remove(at)
        {
            self.subscriptions.remove(gone.key);
            gone.end(Reason::Unspecified, "another consumer owns the prefix");
        }
    }

    /// Starts a destination's idle timer. Called when a subscription with an idle timeout is added.
    pub(super) fn watch_idleness(&mut self, state: &State, key: DestinationKey, now: Now) {
        if let Some(((interface, destination), queue)) =
            find(state, key).zip(self.queues.get_mut(&key))
        {
            if destination.holder.is_some() || has_deliveries(interface, destination) {
                queue.used_at.get_or_insert(now.instant);
            }
            self.offers
                .idle
                .set_earlier(key, now.instant + VISIT_TIMEOUT);
        }
    }

    /// Ends a destination's subscriptions whose idle timeout has expired. A destination does not count as idle while
    /// deliveries or replies are outstanding, or without a covering prefix subscription.
    fn end_idle(&mut self, state: &State, key: DestinationKey, now: Now) {
        let Some(((interface, destination), queue)) =
            find(state, key).zip(self.queues.get_mut(&key))
        else {
            return;
        };
        if has_deliveries(interface, destination)
            || destination
                .awaited()
                .is_some_and(|awaited| awaited.waits_until() > Some(now.cluster))
            || self
                .prefixes
                .queue_for(interface, key.destination)
                .is_none()
        {
            queue.used_at = Some(now.instant);
        }
        let mut idle = Vec::new();
        for subscriber in &queue.subscribers {
            let idle_at = match (subscriber.idle_after, queue.used_at) {
                (None, _) => continue,
                _ if queue.proposing
                    || subscriber.stores_positions && self.offers.doubted.contains(&key) =>
                {
                    now.instant + VISIT_TIMEOUT
                }
                (Some(after), Some(used_at)) => used_at + after,
                (Some(_), None) => now.instant,
            };
            if idle_at <= now.instant {
                idle.push(subscriber.key);
            } else {
                self.offers.idle.set_earlier(key, idle_at);
            }
        }
        for subscription in idle {
            if interface.forwarding {
                self.offers.switched_back.insert(key);
            }
            self.unsubscribe(state, subscription, now);
        }
    }
}
