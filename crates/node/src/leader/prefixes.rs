//! Decides which consumer owns a prefix. `offers.rs` gives the owner its destinations.
//!
//! A subscription to a prefix is a *claim*. The claims to one prefix and destination form a queue, and one of them
//! becomes the owner through the log. Ownership has the same timeouts as a grant (guarantee 6).
//!
//! A claim is narrowed to the consumer's roles, and can then be in several queues. For example, two consumers claim
//! `in/`, one with a role on `in/north` and one on `in/south`. Each owns the prefix of its role, and neither waits for
//! the other.

use super::deadlines::Deadlines;
use super::delivery_queue::Subscriber;
use super::frames::{ClaimEvent, DeliverPush};
use super::releaser::{CONSUMERS_MAX, RETRY_DELAY, Releaser};
use crate::ids::{DestinationKey, SubscriptionKey};
use crate::proposer::ProposalTag;
use ordo_core::{
    Command, ConsumerId, DestinationNumber, GrantHolder, GrantPrefix, Interface, InterfaceId,
    PrefixKey, State,
};
use ordo_wire::awaited::{habits_to_proto, learned_habits, merged_habits, receiver_hash};
use ordo_wire::lease::{BEGIN_WITHIN, SILENCE_MAX};
use ordo_wire::v1::{Reason, ReceiverHabits};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// Maximum number of (prefix, destination) pairs that have an owner or a claim.
const CLAIM_QUEUES_MAX: usize = 10_000;
/// Maximum number of prefixes whose queues of would-be owners are examined in one round of the leader loop. A change of
/// owner can cost a pass over the prefix's interfaces.
const CLAIM_QUEUES_AT_ONCE: usize = 4;
/// Shown to waiting consumers in place of the owner's name, while existing grants keep a prefix from getting an owner.
const EARLIER_RELAY: &str = "an earlier gateway, which still holds a grant under the prefix";

/// All prefix subscriptions (claims), and the queues in which they wait for ownership.
#[derive(Debug, Default)]
pub(super) struct Prefixes {
    queues: BTreeMap<PrefixKey, ClaimQueue>,
    pub(super) claims: BTreeMap<SubscriptionKey, PrefixClaim>,
    /// When each prefix's claim queue is examined next.
    pub(super) due: Deadlines<Instant, PrefixKey>,
    /// The prefixes whose owner names a different receiver than the owner of a shorter prefix, each with a
    /// human-readable warning.
    conflicts: BTreeMap<PrefixKey, String>,
}

/// A subscription to a prefix.
#[derive(Debug)]
pub(super) struct PrefixClaim {
    pub(super) subscriber: Subscriber,
    /// The prefix that the consumer asked for, before narrowing to the consumer's roles.
    pub(super) requested: String,
    pub(super) keys: Vec<PrefixKey>,
    pub(super) yielded: BTreeSet<InterfaceId>,
    wants_habits: bool,
    /// True if the last notice to the consumer said that it owns a prefix.
    is_announced: bool,
}

/// The claims to one prefix and destination, and the current owner.
#[derive(Debug)]
pub(super) struct ClaimQueue {
    /// The subscriptions that claim this prefix, in order of arrival.
    pub(super) claims: Vec<SubscriptionKey>,
    /// The owner in the state, or the one that is being proposed.
    pub(super) owner: Option<GrantHolder>,
    /// The owner's subscription; `None` while the owner is disconnected or the ownership is not yet committed.
    pub(super) serving: Option<SubscriptionKey>,
    /// The time at which a disconnected owner loses the prefix, unless it reconnects first.
    kept_until: Instant,
    is_proposing: bool,
    /// A destination whose existing grant prevents every consumer in this queue from becoming the prefix's owner (see
    /// `succession.rs`).
    pub(super) blocker: Option<DestinationKey>,
}

impl ClaimQueue {
    fn new(owner: Option<&GrantHolder>, now: Instant) -> Self {
        Self {
            claims: Vec::new(),
            owner: owner.cloned(),
            serving: None,
            kept_until: now + SILENCE_MAX,
            is_proposing: false,
            blocker: None,
        }
    }

    fn is_owned_by(&self, claim: &PrefixClaim) -> bool {
        self.owner
            .as_ref()
            .is_some_and(|owner| owner.consumer == claim.subscriber.consumer)
    }
}

impl Prefixes {
    /// Loads the prefix owners from the state, for a new leader. Each owner has `SILENCE_MAX` from now to reconnect.
    pub(super) fn new(state: &State, now: Instant) -> Self {
        let mut prefixes = Self::default();
        for (key, owner) in state.prefix_owners() {
            prefixes
                .queues
                .insert(key.clone(), ClaimQueue::new(Some(owner), now));
            prefixes.due.set(key.clone(), now + SILENCE_MAX);
        }
        prefixes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns the claim queue of the longest prefix that covers a destination, skipping prefixes whose owning consumer
    /// has given up this interface.
    pub(super) fn queue_for(
        &self,
        interface: &Interface,
        number: DestinationNumber,
    ) -> Option<&ClaimQueue> {
        // The grant on a JMS bridge's lock interface decides which bridge runs a route, so no prefix may reserve that
        // grant.
        if self.is_empty() || interface.is_bridge_lock() {
            return None;
        }
        let whole = PrefixKey::new(interface.destination_name(number), &interface.name);
        whole
            .covering()
            .filter_map(|key| self.queues.get(key))
            .find(|line| {
                line.serving
                    .is_none_or(|serving| !self.claims[&serving].yielded.contains(&interface.id))
            })
    }

    /// Returns the owner of the prefix that covers a destination. Only that consumer may get the destination's next
    /// grant.
    pub(super) fn owner_of(
        &self,
        interface: &Interface,
        number: DestinationNumber,
    ) -> Option<&GrantHolder> {
        self.queue_for(interface, number)?.owner.as_ref()
    }

    /// Returns the prefix subscription to which a destination is offered, if the owner is connected.
    pub(super) fn server_of(
        &self,
        interface: &Interface,
        number: DestinationNumber,
    ) -> Option<&Subscriber> {
        let serving = self.queue_for(interface, number)?.serving?;
        Some(&self.claims[&serving].subscriber)
    }

    /// Returns the warning about differing receivers, for the longest prefix that covers a destination and has such a
    /// conflict.
    pub(super) fn conflict_at(
        &self,
        interface: &Interface,
        number: DestinationNumber,
    ) -> Option<&str> {
        if self.conflicts.is_empty() {
            return None;
        }
        PrefixKey::new(interface.destination_name(number), &interface.name)
            .covering()
            .find_map(|key| self.conflicts.get(key))
            .map(String::as_str)
    }

    /// Returns the receiver name that a prefix's owner gave, if the owner is connected and gave one.
    fn receiver_of(&self, key: &str) -> Option<&str> {
        let receiver = &self.claims[&self.queues.get(key)?.serving?]
            .subscriber
            .receiver;
        (!receiver.is_empty()).then_some(receiver)
    }

    /// Recomputes `conflicts` for a prefix whose owner has changed, and for the longer prefixes under it. A prefix has
    /// a conflict if its owner names a different receiver than the owner of a shorter prefix.
    ///
    /// For example, `in/` goes to one laboratory and `in/icu/` to another. While the second gateway restarts, the first
    /// one gets the orders of `in/icu/`, and sends them to its own laboratory.
    fn review_conflicts(&mut self, changed: &PrefixKey) {
        let is_affected = |key: &PrefixKey| key.0.starts_with(&changed.0);
        let conflict = |key: &PrefixKey| {
            let receiver = self.receiver_of(&key.0)?;
            let differs = |outer: &&str| {
                self.receiver_of(outer)
                    .is_some_and(|other| other != receiver)
            };
            let outer = PrefixKey(key.covering().find(differs)?.to_owned());
            let text = format!(
                "the consumers of {}* and {}* name different receivers",
                outer.parts().1,
                key.parts().1
            );
            Some((key.clone(), text))
        };
        let nested = self.queues.range(changed.clone()..).map(|(key, _)| key);
        let found: Vec<_> = nested
            .take_while(|key| is_affected(key))
            .filter_map(conflict)
            .collect();
        self.conflicts.retain(|key, _| !is_affected(key));
        self.conflicts.extend(found);
    }

    pub(super) fn owns_any(&self, claim: &PrefixClaim) -> bool {
        claim
            .keys
            .iter()
            .any(|key| self.queues[key].is_owned_by(claim))
    }

    /// Returns true if the consumer also claims a prefix other than `key` that covers the interface.
    pub(super) fn has_other_claim(
        &self,
        consumer: ConsumerId,
        interface: &str,
        key: &PrefixKey,
    ) -> bool {
        let whole = PrefixKey::new(key.parts().0, interface);
        let lines = whole
            .covering()
            .filter(|other| *other != key.0)
            .filter_map(|other| self.queues.get(other));
        lines
            .flat_map(|line| &line.claims)
            .any(|claim| self.claims[claim].subscriber.consumer == consumer)
    }

    /// Adds a claim to the queues of its prefixes, replacing the same consumer's identical claim from an earlier
    /// stream.
    fn claim(&mut self, state: &State, event: ClaimEvent, now: Instant) {
        let claim = PrefixClaim {
            requested: event.subscribe.interface.clone(),
            subscriber: Subscriber::new(event.subscribe),
            keys: Vec::new(),
            yielded: BTreeSet::new(),
            wants_habits: event.wants_habits,
            is_announced: false,
        };
        let lines = event.keys.iter().filter_map(|key| self.queues.get(key));
        let earlier = lines.flat_map(|line| &line.claims).copied().find(|other| {
            let other = &self.claims[other];
            other.subscriber.consumer == claim.subscriber.consumer
                && other.requested == claim.requested
        });
        if let Some(earlier) = earlier.and_then(|earlier| self.remove(earlier, now)) {
            earlier.end_replaced();
        }
        let subscription = claim.subscriber.key;
        self.claims.insert(subscription, claim);
        self.extend(state, subscription, event.keys, now);
    }

    /// Adds a claim to the queue of each prefix in `keys` that it has not joined yet. Ends the subscription if that
    /// would exceed a limit.
    pub(super) fn extend(
        &mut self,
        state: &State,
        subscription: SubscriptionKey,
        mut keys: Vec<PrefixKey>,
        now: Instant,
    ) {
        let Some(claim) = self.claims.get_mut(&subscription) else {
            return;
        };
        // Delay the choice of an owner when an existing claim gains prefixes through a new role. Other consumers that
        // gained the same role extend their claims with their next heartbeats, and the consumer that is already active
        // should win.
        let settled_at = if claim.keys.is_empty() {
            now
        } else {
            now + BEGIN_WITHIN
        };
        keys.retain(|key| !claim.keys.contains(key));
        for key in keys {
            let is_full = match self.queues.get(&key) {
                Some(line) => line.claims.len() >= CONSUMERS_MAX,
                None => self.queues.len() >= CLAIM_QUEUES_MAX,
            };
            if is_full {
                if let Some(refused) = self.remove(subscription, now) {
                    let text = format!(
                        "the limit is {CLAIM_QUEUES_MAX} subscribed prefixes, with {CONSUMERS_MAX} consumers each"
                    );
                    refused.end(Reason::NodeFull, text);
                }
                return;
            }
            let new = || ClaimQueue::new(state.prefix_owners().get(&key), now);
            self.queues
                .entry(key.clone())
                .or_insert_with(new)
                .claims
                .push(subscription);
            self.due.set_earlier(key.clone(), settled_at);
            claim.keys.push(key);
        }
    }

    /// Removes a claim. The consumer keeps any owned prefixes until the heartbeat timeout, to allow for a reconnect.
    pub(super) fn remove(
        &mut self,
        subscription: SubscriptionKey,
        now: Instant,
    ) -> Option<Subscriber> {
        let silent_at = self.claims.get(&subscription)?.subscriber.silent_at();
        self.remove_until(subscription, silent_at, now)
    }

    /// Removes a claim, and frees any owned prefixes immediately.
    pub(super) fn give_back(
        &mut self,
        subscription: SubscriptionKey,
        now: Instant,
    ) -> Option<Subscriber> {
        self.remove_until(subscription, now, now)
    }

    fn remove_until(
        &mut self,
        subscription: SubscriptionKey,
        kept_until: Instant,
        now: Instant,
    ) -> Option<Subscriber> {
        let claim = self.claims.remove(&subscription)?;
        for key in &claim.keys {
            let line = self.queue_mut(key);
            line.claims.retain(|other| *other != subscription);
            line.serving.take_if(|serving| *serving == subscription);
            if line.is_owned_by(&claim) {
                line.kept_until = kept_until;
            }
            self.due.set(key.clone(), now);
        }
        Some(claim.subscriber)
    }

    /// Handles the result of a proposal to change a prefix's owner, and schedules the prefix to be examined again.
    pub(super) fn handle_result(&mut self, key: &PrefixKey, is_applied: bool, now: Instant) {
        if let Some(line) = self.queues.get_mut(key) {
            line.is_proposing = false;
            self.due.set(
                key.clone(),
                if is_applied { now } else { now + RETRY_DELAY },
            );
        }
    }

    fn queue_mut(&mut self, key: &PrefixKey) -> &mut ClaimQueue {
        self.queues
            .get_mut(key)
            .expect("a line lasts while it has a claim or a deadline")
    }

    /// Ends a prefix's claims whose heartbeats have timed out, and copies the prefix's owner from the state.
    fn refresh(&mut self, state: &State, key: &PrefixKey, now: Instant) {
        for subscription in self.queues[key].claims.clone() {
            let silent_at = self.claims[&subscription].subscriber.silent_at();
            if silent_at > now {
                self.due.set_earlier(key.clone(), silent_at);
            } else if let Some(silent) = self.remove(subscription, now) {
                silent.end_silent();
            }
        }
        self.queue_mut(key).owner = state.prefix_owners().get(key).cloned();
        let line = &self.queues[key];
        let serving = line
            .claims
            .iter()
            .copied()
            .find(|claim| line.is_owned_by(&self.claims[claim]));
        self.queue_mut(key).serving = serving;
    }

    /// Tells each consumer that claims this prefix whether it is an owner or a standby, if that has changed.
    fn announce(&mut self, state: &State, key: &PrefixKey) {
        let line = &self.queues[key];
        for subscription in &line.claims {
            let Some(claim) = self.claims.get_mut(subscription) else {
                continue;
            };
            let owns = claim
                .keys
                .iter()
                .any(|key| self.queues[key].serving == Some(*subscription));
            let was_announced = std::mem::replace(&mut claim.is_announced, owns);
            if !owns {
                claim.wants_habits = claim.subscriber.is_relay;
                claim.subscriber.tell_waiting(
                    line.owner
                        .as_ref()
                        .map_or(EARLIER_RELAY, |owner| &owner.name),
                );
            } else if !was_announced {
                claim.subscriber.announced_holder = None;
                // A send error can be ignored: a stream that has ended notifies the releaser itself.
                let _ = claim.subscriber.push.send(DeliverPush::Owned {
                    number: subscription.number,
                    habits: claim.wants_habits.then(|| habits_under(state, claim)),
                });
            }
        }
    }
}

impl Releaser {
    /// Adds a subscription to a prefix.
    pub(crate) fn claim(&mut self, state: &State, event: ClaimEvent, now: Instant) {
        self.positions.begin_pass(event.subscribe.key.session, now);
        self.prefixes.claim(state, event, now);
    }

    /// Examines the claim queues that have changed, or in which a consumer's heartbeat may have timed out.
    pub(super) fn reconcile_prefixes(&mut self, state: &State, now: Instant) {
        for _ in 0..CLAIM_QUEUES_AT_ONCE {
            let Some(key) = self.prefixes.due.pop_due(now) else {
                return;
            };
            if self.prefixes.queues[&key].is_proposing {
                continue;
            }
            let responsible = |line: &ClaimQueue| (line.owner.is_some(), line.serving);
            let before = responsible(&self.prefixes.queues[&key]);
            self.reconcile_prefix(state, &key, now);
            let after = self.prefixes.queues.get(&key).map(responsible);
            if after != Some(before) {
                if let Some(owner) = key
                    .covering()
                    .find_map(|key| self.prefixes.queues.get(key))
                    .and_then(|line| line.serving)
                {
                    self.positions.begin_pass(owner.session, now);
                }
                self.offers.review_from(now);
                self.prefixes.review_conflicts(&key);
            }
        }
    }

    fn reconcile_prefix(&mut self, state: &State, key: &PrefixKey, now: Instant) {
        self.prefixes.refresh(state, key, now);
        let line = &self.prefixes.queues[key];
        match (&line.owner, line.claims.first()) {
            (Some(_), _) if line.serving.is_some() => {}
            (Some(_), _) if line.kept_until > now => {
                self.prefixes.due.set_earlier(key.clone(), line.kept_until)
            }
            (Some(_), _) => return self.propose_owner(key, None),
            (None, Some(_)) => match self.next_owner(state, key, line) {
                Ok(next) => {
                    let owner = GrantHolder {
                        consumer: next.consumer,
                        name: next.name.clone(),
                    };
                    let line = self.prefixes.queue_mut(key);
                    line.blocker = None;
                    line.owner = Some(owner.clone());
                    return self.propose_owner(key, Some(owner));
                }
                Err(blocker) => {
                    self.prefixes.queue_mut(key).blocker = Some(blocker);
                    self.prefixes
                        .due
                        .set_earlier(key.clone(), now + RETRY_DELAY);
                }
            },
            (None, None) => {
                self.prefixes.queues.remove(key);
                return self.prefixes.due.clear(key.clone());
            }
        }
        self.prefixes.announce(state, key);
    }

    fn propose_owner(&mut self, key: &PrefixKey, owner: Option<GrantHolder>) {
        self.prefixes.queue_mut(key).is_proposing = true;
        let grant = GrantPrefix {
            key: key.clone(),
            owner,
        };
        self.proposals.push((
            vec![Command::GrantPrefix(grant)],
            ProposalTag::GrantPrefix(key.clone()),
        ));
    }
}

/// Merges what the destinations under a prefix subscription (`claim`) have learned about how that consumer's receiver
/// replies.
fn habits_under(state: &State, claim: &PrefixClaim) -> ReceiverHabits {
    let receiver = receiver_hash(&claim.subscriber.receiver);
    let destinations = claim
        .keys
        .iter()
        .map(PrefixKey::parts)
        .flat_map(|(name, prefix)| {
            state
                .interfaces_from(prefix)
                .take_while(move |interface| interface.name.starts_with(prefix))
                .filter_map(move |interface| {
                    interface.destination(interface.config.destination_number(name)?)
                })
        });
    destinations
        .filter_map(|destination| destination.awaited())
        .map(|awaited| learned_habits(habits_to_proto(Some(awaited)), receiver))
        .fold(ReceiverHabits::default(), merged_habits)
}
