//! Sends released messages, strictly in order, to the consumer that holds the grant.
//!
//! Grants, epochs and checkpoints belong to the replicated state. The releaser keeps only the deliveries in flight and
//! the waiting consumers. Nothing is sent before the grant is applied, or without a valid quorum lease.

use super::continuations::Continuations;
use super::deadlines::Deadlines;
use super::delivery_queue::{DeliveryQueue, GrantPhase, Subscriber, head_of};
use super::destination_waiters::LastTries;
use super::frames::SubscribeEvent;
use super::holds::HoldTimers;
use super::memory::PREFETCH_BATCH;
use super::now::Now;
use super::offers::Offers;
use super::position_checks::{PositionChecks, earlier_position};
use super::prefixes::Prefixes;
use super::probes::Probes;
use super::reply_index::ReplyIndex;
use super::subscriptions::Subscriptions;
use crate::fixed_map::FixedMap;
use crate::ids::{DestinationKey, SessionId, SubscriptionKey};
use crate::limits::QUORUM_RECHECK;
use crate::proposer::{ProposalResult, ProposalTag, ProposeError, TimedHold};
use ordo_core::limits::DESTINATIONS_MAX;
use ordo_core::{
    ClusterTime, Command, Destination, DestinationNumber, Epoch, Interface, InterfaceId, MessageId,
    Refusal, Reply, Sequence, State,
};
use ordo_wire::status::reason_of;
use ordo_wire::v1::{Reason, RelayReport};
use std::hint::black_box;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of consumers that may subscribe to one destination or prefix. Each check of a delivery queue scans
/// all of its consumers.
pub(super) const CONSUMERS_MAX: usize = 256;
/// Backoff before retrying a proposal that begins or ends a grant.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of grant holders that one tick checks. All grants of a stream share one heartbeat, so thousands of
/// deadlines can expire together.
pub(super) const DUE_AT_ONCE: usize = 500;
/// Minimum delay before the next tick, when more deadlines have already expired.
const NEXT_TICK: Duration = Duration::from_millis(1);

/// Delivers released messages to consumers, and manages their grants.
#[derive(Debug, Default)]
pub(crate) struct Releaser {
    pub(super) probes: Probes<DestinationKey>,
    pub(super) last_tries: LastTries,
    pub(super) prefixes: Prefixes,
    pub(super) offers: Offers,
    pub(super) positions: PositionChecks,
    pub(super) queues: FixedMap<DestinationKey, DeliveryQueue>,
    pub(super) subscriptions: Subscriptions,
    /// For destinations that currently have no queue, the last sequence that may have been sent. An entry is added only
    /// if that sequence is unacknowledged.
    pub(super) sent_without_queue: FixedMap<DestinationKey, Sequence>,
    suspended: Deadlines<ClusterTime, DestinationKey>,
    holds: HoldTimers,
    pub(super) continuations: Continuations,
    pub(super) replies: ReplyIndex,
    /// When to check each grant's holder for a heartbeat timeout, or to retry a proposal. Once a check finds the holder
    /// connected and granted, the entry is dropped, and `subscriptions` keeps one deadline for the holder's whole
    /// stream.
    pub(super) deadlines: Deadlines<Instant, DestinationKey>,
    /// Queues that may have something to send.
    pub(super) changed: Vec<DestinationKey>,
    pub(super) proposals: Vec<(Vec<Command>, ProposalTag)>,
    /// Numbers of (messages, skip markers) acknowledged since the last call of `take_acknowledged`, for the metrics.
    pub(super) acknowledged: (u64, u64),
}

impl Releaser {
    /// Creates a new leader's releaser. Each grant's holder has `SILENCE_MAX` from now to reconnect.
    ///
    /// What the previous leader sent is not replicated, so the new one assumes that every released message may have
    /// been sent. For example, with checkpoint 4 and watermark 9, 5 to 9 count as possibly sent if the destination has
    /// ever been granted.
    pub(crate) fn new(state: &State, now: Now) -> Self {
        let mut releaser = Self {
            prefixes: Prefixes::new(state, now.instant),
            ..Self::default()
        };
        for interface in state.interfaces() {
            releaser.continuations.track(interface);
            releaser
                .holds
                .track(state, (interface.id, TimedHold::Message));
            for order in interface.orders.keys() {
                releaser.track_order(state, interface.id, *order);
            }
            for (number, destination) in interface.numbered_destinations() {
                let key = DestinationKey {
                    interface: interface.id,
                    destination: number,
                };
                if destination.refused.is_some() {
                    releaser
                        .holds
                        .track(state, (interface.id, TimedHold::Delivery(number)));
                }
                let was_granted = destination.epoch > Epoch::default();
                if was_granted && destination.checkpoint < interface.watermark {
                    releaser.sent_without_queue.insert(key, interface.watermark);
                }
                if destination.suspended_until > now.cluster {
                    releaser.track_suspension(key, find(state, key), now);
                }
                releaser.replies.track(key, destination.awaited());
                if destination.holder.is_some() {
                    let queue = releaser.queue(interface, key, now);
                    if interface.sends_to(destination, now.cluster)
                        && interface.destination_waiter(destination).is_none()
                    {
                        // The previous leader may have sent every sendable message under this epoch.
                        queue.last_sent = (destination.epoch, interface.sendable_through(number));
                    }
                    // The head may be in flight even if nothing can be sent now. The head may have been sent before an
                    // operator hold began, or the suspension may already have ended by the previous leader's clock.
                    if destination.checkpoint < interface.watermark
                        && !destination.is_held()
                        && (destination.operator_hold().is_some()
                            || interface.sends_to(destination, destination.suspended_until))
                    {
                        queue.unanswered = Some(head_of(destination));
                    }
                    releaser.reconcile(state, key, now);
                } else if releaser.offers.is_needed(key, interface, destination) {
                    releaser.offers.vacant.insert(key, None);
                }
            }
        }
        releaser
    }

    fn queue(
        &mut self,
        interface: &Interface,
        key: DestinationKey,
        now: Now,
    ) -> &mut DeliveryQueue {
        let name = interface.destination_name(key.destination);
        let destination = interface.destination(key.destination);
        let counted = destination.map_or((0, 0), |destination| {
            (destination.delivered, destination.skipped)
        });
        let queue = self.queues.entry(key);
        let sent = &mut self.sent_without_queue;
        queue.or_insert_with(|| {
            let sent_before = sent.remove(&key).unwrap_or_default();
            DeliveryQueue::new(key, name, counted, sent_before, now.instant)
        })
    }

    // ----- effects of applied entries -----

    /// Handles `Effect::Released`: an interface's watermark has moved, or the reason why its first unreleased message
    /// waits has changed.
    pub(crate) fn handle_release(&mut self, state: &State, id: InterfaceId, now: Now) {
        self.holds.track(state, (id, TimedHold::Message));
        let Some(interface) = state.interface(id) else {
            return;
        };
        self.continuations.track(interface);
        for (number, destination) in interface.numbered_destinations() {
            let key = DestinationKey {
                interface: id,
                destination: number,
            };
            if destination.holder.is_some() {
                self.note_change(key);
            } else {
                self.track_vacancy(key, Some((interface, destination)), now);
            }
        }
    }

    /// Marks a destination's queue, if there is one, as possibly having something to send.
    pub(super) fn note_change(&mut self, key: DestinationKey) {
        if let Some(queue) = self.queues.get_mut(&key) {
            queue.mark_changed(&mut self.changed);
        }
    }

    /// Prefetches these queues into the CPU cache before the caller handles them one by one, so that the cache misses
    /// overlap. The state has a similar method for interfaces.
    pub(crate) fn prefetch(&self, keys: impl Iterator<Item = DestinationKey>) {
        let queues = keys.filter_map(|key| self.queues.get(&key));
        black_box(queues.fold(0, |read, queue| read ^ queue.prefetch()));
    }

    /// Prefetches these queues and their interfaces into the CPU cache.
    fn prefetch_with_interfaces(&self, state: &State, keys: &[DestinationKey]) {
        state.prefetch(keys.iter().map(|key| (key.interface, Sequence::ZERO)));
        self.prefetch(keys.iter().copied());
    }

    /// Tracks the expiry time of a multipart order.
    pub(crate) fn track_order(&mut self, state: &State, interface: InterfaceId, order: MessageId) {
        self.holds
            .track(state, (interface, TimedHold::Order(order)));
    }

    /// Handles a change of a destination's grant, epoch, checkpoint or suspension.
    pub(crate) fn sync_destination(&mut self, state: &State, key: DestinationKey, now: Now) {
        let place = (key.interface, TimedHold::Delivery(key.destination));
        self.holds.track(state, place);
        let found = find(state, key);
        self.track_suspension(key, found, now);
        self.destination_waits(state, key, found);
        self.replies.track(
            key,
            found.and_then(|(_, destination)| destination.awaited()),
        );
        let Some(queue) = self.queues.get_mut(&key) else {
            return self.track_vacancy(key, found, now);
        };
        match found {
            // This is the fast path for an acknowledgment. The grant is unchanged and the holder's heartbeat is already
            // being watched, so `reconcile` is not needed.
            Some((interface, destination)) if queue.has_same_grant(interface, destination) => {
                queue.count_acknowledged(destination, &mut self.acknowledged, now.instant);
                queue.update_relay(interface, destination, now.cluster);
                if queue.acknowledge(interface, destination) {
                    queue.mark_changed(&mut self.changed);
                }
            }
            _ => self.reconcile(state, key, now),
        }
    }

    /// Sets or clears the timer for the end of a destination's suspension. The timer runs even without a consumer,
    /// because it keeps cluster time advancing in the log (see `needs_cluster_time`). A returning consumer or a later
    /// leader then sees that the time has passed. A hold or a quarantine has no end time, and gets no timer.
    fn track_suspension(
        &mut self,
        key: DestinationKey,
        found: Option<(&Interface, &Destination)>,
        now: Now,
    ) {
        let waits = found.filter(|(interface, destination)| {
            destination.suspended_until > now.cluster
                && !destination.is_held()
                && interface.quarantined().is_none()
        });
        match waits {
            Some((_, destination)) => self.suspended.set(key, destination.suspended_until),
            None => self.suspended.clear(key),
        }
    }

    // ----- consumer events -----

    /// Adds a consumer's subscription.
    pub(crate) fn subscribe(&mut self, state: &State, event: SubscribeEvent, now: Now) {
        let found = queue_key_of(state, &event);
        let subscriber = Subscriber::new(event);
        let (interface, key) = match found {
            Ok(found) => found,
            Err((reason, text)) => return subscriber.end(reason, text),
        };
        let subscription = subscriber.key;
        if self.subscriptions.contains(subscription) {
            let number = subscription.number;
            let text = format!("subscription {number} is already open on this stream");
            return subscriber.end(Reason::InvalidField, text);
        }
        self.subscriptions
            .insert(subscription, key, &subscriber.last_seen);
        let position = subscriber.position;
        let may_idle = subscriber.idle_after.is_some();
        let queue = self.queue(interface, key, now);
        if queue.given_back_by == Some(subscriber.consumer) {
            // The consumer wants the grant again, and so gets the usual time to reconnect if the stream breaks.
            queue.given_back_by = None;
        }
        match queue.index_of_consumer(subscriber.consumer) {
            // The same consumer has reconnected: the new subscription takes the old one's place in the queue.
            Some(at) => {
                if let Some(old) = queue.remove(at) {
                    queue
                        .subscribers
                        .insert(at.min(queue.subscribers.len()), subscriber);
                    self.subscriptions.remove(old.key);
                    old.end_replaced();
                }
            }
            None if queue.subscribers.len() >= CONSUMERS_MAX => {
                self.subscriptions.remove(subscription);
                let text = format!(
                    "the destination already has {CONSUMERS_MAX} consumers, which is the limit"
                );
                return subscriber.end(Reason::NodeFull, text);
            }
            None => queue.add_subscriber(subscriber),
        }
        if may_idle {
            self.watch_idleness(state, key, now);
        }
        // Record a position from before a restore right away. This consumer may stay a standby, yet be the only one
        // that knows what the receiver got.
        if let Some(command) =
            position.and_then(|position| earlier_position(state, key, position, now))
        {
            self.proposals.push((
                vec![command],
                ProposalTag::Positions {
                    session: subscription.session,
                    has_gap: false,
                },
            ));
        }
        self.reconcile(state, key, now);
    }

    /// Ends a subscription at once, giving up any grant, ownership of a prefix, or place among the waiting consumers.
    pub(crate) fn unsubscribe(&mut self, state: &State, subscription: SubscriptionKey, now: Now) {
        if let Some(gone) = self.prefixes.give_back(subscription, now.instant) {
            return gone.end(Reason::Unspecified, "given back");
        }
        let Some(key) = self.subscriptions.remove(subscription) else {
            return;
        };
        let Some(queue) = self.queues.get_mut(&key) else {
            return;
        };
        let holder = find(state, key).and_then(|(_, destination)| destination.holder.as_ref());
        let holder = holder.map(|holder| holder.consumer);
        if let Some(gone) = queue.index_of(subscription).and_then(|at| queue.remove(at)) {
            // A standby consumer has no grant to give back. Such a consumer must not overwrite `given_back_by`, which
            // may record that the holder has left.
            if gone.phase != GrantPhase::Waiting || holder == Some(gone.consumer) {
                queue.given_back_by = Some(gone.consumer);
            }
            gone.end(Reason::Unspecified, "given back");
        }
        self.reconcile(state, key, now);
    }

    /// Handles the end of a consumer's stream. The consumer keeps its grants until the heartbeat timeout, to allow for
    /// a reconnect.
    pub(crate) fn leave(&mut self, state: &State, session: SessionId, numbers: &[u32], now: Now) {
        self.positions.forget(session);
        for number in numbers.iter().copied() {
            let subscription = SubscriptionKey { session, number };
            self.prefixes.remove(subscription, now.instant);
            let Some(key) = self.subscriptions.remove(subscription) else {
                continue;
            };
            let Some(queue) = self.queues.get_mut(&key) else {
                continue;
            };
            if let Some(at) = queue.index_of(subscription) {
                queue.remove(at);
            }
            self.reconcile(state, key, now);
        }
    }

    /// Stores the latest report of a relay: a consumer, such as the gateway, whose receiver cannot discard repeats.
    pub(crate) fn take_report(&mut self, key: DestinationKey, report: RelayReport) {
        if let Some(queue) = self.queues.get_mut(&key) {
            queue.take_report(report);
        }
    }

    /// Handles the result of any proposal that the releaser made. `tag` says what was proposed.
    pub(crate) fn handle_result(
        &mut self,
        state: &State,
        tag: &ProposalTag,
        result: &ProposalResult,
        now: Now,
    ) {
        let (key, subscription) = match tag {
            ProposalTag::Grant(key, subscription) => (*key, Some(*subscription)),
            ProposalTag::GrantEnd(key) => (*key, None),
            ProposalTag::GrantPrefix(key) => {
                return self
                    .prefixes
                    .handle_result(key, result.is_ok(), now.instant);
            }
            ProposalTag::TimeUp(interface, period) => {
                let place = (*interface, *period);
                return self.holds.handle_result(state, place, result, now.cluster);
            }
            ProposalTag::Continue => {
                return self
                    .continuations
                    .handle_result(state, result.is_ok(), now.cluster);
            }
            ProposalTag::Positions { session, has_gap } => {
                return self.positions.handle_result(
                    *session,
                    *has_gap,
                    result.is_ok(),
                    now.instant,
                );
            }
            ProposalTag::Losses(_) | ProposalTag::Stages => return,
        };
        let Some(queue) = self.queues.get_mut(&key) else {
            return;
        };
        queue.proposing = false;
        let at = subscription.and_then(|subscription| queue.index_of(subscription));
        match (result, at) {
            (Err(ProposeError::ShuttingDown), _) => return,
            (Err(_), at) => {
                if let Some(subscriber) = at.and_then(|at| queue.subscribers.get_mut(at)) {
                    subscriber.phase = GrantPhase::Waiting;
                }
                self.deadlines.set(key, now.instant + RETRY_DELAY);
                return;
            }
            (Ok(replies), Some(at)) => {
                if let Some(Reply::Refused(refusal)) = replies.first() {
                    self.refuse(key, at, refusal);
                }
            }
            (Ok(_), None) => {}
        }
        self.reconcile(state, key, now);
    }

    fn refuse(&mut self, key: DestinationKey, at: usize, refusal: &Refusal) {
        let Some(queue) = self.queues.get_mut(&key) else {
            return;
        };
        if let Some(gone) = queue.remove(at) {
            self.subscriptions.remove(gone.key);
            gone.end(reason_of(refusal), refusal.to_string());
        }
    }

    /// Returns the numbers of (messages, skip markers) acknowledged since the last call.
    pub(crate) fn take_acknowledged(&mut self) -> (u64, u64) {
        std::mem::take(&mut self.acknowledged)
    }

    /// Takes the proposals that have been collected since the last call.
    pub(crate) fn take_proposals(&mut self) -> Vec<(Vec<Command>, ProposalTag)> {
        std::mem::take(&mut self.proposals)
    }

    // ----- time and sending -----

    /// Handles the expired timers of holds, pending `Continue` commands and suspensions, and the heartbeat timeouts of
    /// grant holders.
    pub(crate) fn tick(&mut self, state: &State, now: Now) {
        self.proposals.extend(self.holds.tick(state, now.cluster));
        self.proposals
            .extend(self.continuations.tick(state, now.cluster));
        while let Some(key) = self.suspended.pop_due(now.cluster) {
            self.note_change(key);
        }
        let due = std::iter::from_fn(|| {
            let holder = self.deadlines.pop_due(now.instant);
            holder.or_else(|| self.subscriptions.pop_silent(now.instant))
        });
        let due: Vec<_> = due.take(DUE_AT_ONCE).collect();
        for keys in due.chunks(PREFETCH_BATCH) {
            self.prefetch_with_interfaces(state, keys);
            for key in keys.iter().copied() {
                match self.live_holder_stream(state, key, now) {
                    Some(session) => self.subscriptions.watch(session),
                    None => self.reconcile(state, key, now),
                }
            }
        }
    }

    /// Returns the stream of the grant's holder, if the holder is subscribed, has a recent heartbeat, and is not
    /// waiting for a new grant to be proposed.
    fn live_holder_stream(
        &self,
        state: &State,
        key: DestinationKey,
        now: Now,
    ) -> Option<SessionId> {
        let holder = find(state, key)?.1.holder.as_ref()?;
        let queue = self.queues.get(&key)?;
        let subscriber = queue
            .subscribers
            .get(queue.index_of_consumer(holder.consumer)?)?;
        let is_heard = subscriber.silent_at() > now.instant;
        (is_heard && subscriber.phase != GrantPhase::Waiting).then_some(subscriber.key.session)
    }

    /// Updates the owners of prefixes, offers destinations to them, and queries receivers' positions, where due. Then
    /// sends deliveries from the changed queues as far as credits allow. Without a valid quorum lease, no delivery is
    /// sent.
    pub(crate) fn pump(&mut self, state: &State, now: Now, has_quorum: bool) {
        self.reconcile_prefixes(state, now.instant);
        self.review_offers(state, now);
        self.query_positions(state, now);
        if !has_quorum {
            return;
        }
        self.wake_waiters(state, now);
        let changed = std::mem::take(&mut self.changed);
        for keys in changed.chunks(PREFETCH_BATCH) {
            self.prefetch_with_interfaces(state, keys);
            for key in keys {
                let found = find(state, *key);
                let waits = self.destination_waits(state, *key, found);
                let Some(queue) = self.queues.get_mut(key) else {
                    continue;
                };
                queue.is_changed = false;
                if let Some((interface, destination)) = found
                    && !waits
                    && !self.offers.doubted.contains(key)
                    && interface.sends_to(destination, now.cluster)
                    && interface.quarantined().is_none()
                    && self.last_tries.admit(*key, interface, destination)
                {
                    queue.pump(interface, destination);
                }
            }
        }
    }

    /// Returns the next deadline in monotonic time and the next in cluster time. The releaser must run by then even if
    /// no event arrives.
    pub(crate) fn next(&self, now: Now) -> (Option<Instant>, Option<ClusterTime>) {
        let held_back = (!self.changed.is_empty()).then(|| now.instant + QUORUM_RECHECK);
        let streams = self.subscriptions.next(now.instant);
        let due = [
            self.deadlines.next(),
            streams,
            self.prefixes.due.next(),
            self.positions.due.next(),
            self.offers.next(now.instant),
        ];
        let silent = due.into_iter().flatten().min();
        let silent = silent.map(|at| at.max(now.instant + NEXT_TICK));
        (
            silent.into_iter().chain(held_back).min(),
            self.suspended
                .next()
                .into_iter()
                .chain(self.holds.next())
                .chain(self.probes.next())
                .chain(self.continuations.next())
                .min(),
        )
    }

    /// True while a suspension, hold or multipart order waits for a cluster time. The leader must then keep recording
    /// cluster time in the log, so that its successor does not repeat the wait.
    pub(crate) fn needs_cluster_time(&self) -> bool {
        !self.suspended.is_empty() || self.holds.next().is_some() || self.probes.next().is_some()
    }

    /// Updates the releaser after an interface was created, reconfigured, quarantined or deleted.
    pub(crate) fn sync_interface(&mut self, state: &State, id: InterfaceId, now: Now) {
        self.holds.track(state, (id, TimedHold::Message));
        self.continuations.repair_checks.remove(&id);
        let orders = state.interface(id).into_iter();
        orders
            .clone()
            .for_each(|interface| self.continuations.track(interface));
        for order in orders.flat_map(|interface| interface.orders.keys()) {
            self.track_order(state, id, *order);
        }
        for number in 0..u8::try_from(DESTINATIONS_MAX).unwrap_or(u8::MAX) {
            let key = DestinationKey {
                interface: id,
                destination: DestinationNumber(number),
            };
            if find(state, key).is_none() {
                self.sent_without_queue.remove(&key);
                self.offers.doubted.remove(&key);
            }
            // The change to the interface may have given this destination number to another destination.
            self.replies.forget(key);
            self.offers.forget(key);
            self.sync_destination(state, key, now);
        }
    }

    /// Returns true if a sequence may have been sent to a destination under an epoch before the current one.
    pub(crate) fn may_have_been_sent(&self, key: DestinationKey, sequence: Sequence) -> bool {
        sequence <= self.sent_before(key)
    }

    fn sent_before(&self, key: DestinationKey) -> Sequence {
        let queue = self.queues.get(&key).map(|queue| queue.sent_before);
        queue
            .or_else(|| self.sent_without_queue.get(&key).copied())
            .unwrap_or_default()
    }

    /// The last sequence that may have been sent to a destination under any epoch.
    pub(crate) fn sent_through(&self, key: DestinationKey) -> Sequence {
        let active = self
            .queues
            .get(&key)
            .and_then(|queue| queue.active.as_ref());
        self.sent_before(key)
            .max(active.map_or(Sequence::ZERO, |active| active.sent))
    }

    /// The delivery queue of a destination that has a holder or subscribers.
    pub(super) fn queue_of(&self, key: DestinationKey) -> Option<&DeliveryQueue> {
        self.queues.get(&key)
    }

    /// Number of deliveries to an (interface, destination) that are not acknowledged.
    pub(crate) fn in_flight(&self, key: DestinationKey) -> usize {
        self.queues.get(&key).map_or(0, DeliveryQueue::in_flight)
    }
}

pub(super) fn find(state: &State, key: DestinationKey) -> Option<(&Interface, &Destination)> {
    let interface = state.interface(key.interface)?;
    Some((interface, interface.destination(key.destination)?))
}

/// Looks up the interface and destination that a subscription names, or returns the reason and text of the refusal.
fn queue_key_of<'a>(
    state: &'a State,
    event: &SubscribeEvent,
) -> Result<(&'a Interface, DestinationKey), (Reason, String)> {
    let Some(interface) = state.interface_named(&event.interface) else {
        return Err((
            Reason::UnknownInterface,
            format!("interface {:?} is unknown", event.interface),
        ));
    };
    let Some(destination) = interface.config.destination_number(&event.destination) else {
        let text = format!(
            "interface {:?} has no destination {:?}",
            event.interface, event.destination
        );
        return Err((Reason::UnknownDestination, text));
    };
    if let Some((id, ..)) = event.position
        && id != interface.id
    {
        let text = format!(
            "the position belongs to interface {id}, but {:?} has the id {}",
            event.interface, interface.id
        );
        return Err((Reason::Position, text));
    }
    Ok((
        interface,
        DestinationKey {
            interface: interface.id,
            destination,
        },
    ))
}
