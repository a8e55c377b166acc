//! Chooses the next owner of a prefix, so that two gateways do not write to one laboratory at the same time. A laboratory
//! that reads one connection at a time would misorder their messages.

use super::delivery_queue::Subscriber;
use super::prefixes::ClaimQueue;
use super::releaser::{Releaser, find};
use crate::ids::DestinationKey;
use ordo_core::{ConsumerId, PrefixKey, State};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How a destination under a claimed prefix is being used by the claiming relay's *peers*, the consumers with the same
/// name.
enum PeerUsage {
    /// The grant's holder is not connected. Nobody can own the prefix yet.
    Blocked,
    /// This consumer of the same name holds the grant, and has subscribed to the prefix or will do so. That happens
    /// just after the feature level was raised.
    HeldBy(ConsumerId),
}

impl Releaser {
    /// Chooses the next owner of a prefix among the claims (subscriptions) to it. Prefers a consumer that already holds
    /// a grant under the prefix, then one that owns another part of its claim, and then the earliest claim.
    ///
    /// # Errors
    /// Returns a destination whose grant prevents every claim from becoming the owner.
    pub(super) fn next_owner(
        &self,
        state: &State,
        key: &PrefixKey,
        line: &ClaimQueue,
    ) -> Result<&Subscriber, DestinationKey> {
        let first = &self.prefixes.claims[&line.claims[0]];
        let mut holders = BTreeMap::new();
        if first.subscriber.is_relay {
            for destination in line.blocker.into_iter().chain(self.queues.keys().copied()) {
                match self.peer_usage(state, destination, key, &first.subscriber.name) {
                    Some(PeerUsage::Blocked) => return Err(destination),
                    Some(PeerUsage::HeldBy(consumer)) => {
                        holders.insert(consumer, destination);
                    }
                    None => {}
                }
            }
        }
        let claims = line.claims.iter().map(|claim| &self.prefixes.claims[claim]);
        let chosen = claims
            .min_by_key(|claim| {
                Reverse((
                    holders.contains_key(&claim.subscriber.consumer),
                    self.prefixes.owns_any(claim),
                ))
            })
            .unwrap_or(first);
        match holders.values().next().copied() {
            Some(blocker) if !holders.contains_key(&chosen.subscriber.consumer) => Err(blocker),
            _ => Ok(&chosen.subscriber),
        }
    }

    fn peer_usage(
        &self,
        state: &State,
        key: DestinationKey,
        claimed: &PrefixKey,
        relay: &str,
    ) -> Option<PeerUsage> {
        let (name, prefix) = claimed.parts();
        let queue = self.queues.get(&key).filter(|queue| queue.name == name)?;
        let (interface, destination) = find(state, key)?;
        if !interface.name.starts_with(prefix) || interface.quarantined().is_some() {
            return None;
        }
        let holder = destination.holder.as_ref()?;
        if holder.name != relay
            || self
                .prefixes
                .has_other_claim(holder.consumer, &interface.name, claimed)
        {
            return None;
        }
        match queue
            .index_of_consumer(holder.consumer)
            .map(|at| &queue.subscribers[at])
        {
            Some(peer) => peer.idle_after.and(Some(PeerUsage::HeldBy(peer.consumer))),
            None => Some(PeerUsage::Blocked),
        }
    }
}
