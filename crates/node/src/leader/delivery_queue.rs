//! The delivery queue of one (interface, destination): the holder of its grant, the waiting consumers, and the
//! deliveries in flight.
//!
//! The queue holds no messages. The released slots are read from the state, in order and as far as the consumer's
//! credits allow, and only the unacknowledged sequences are remembered. A new epoch restarts at the checkpoint, so a
//! refusal, a reconnect and a change of leader are all handled in the same way.
//!
//! The state counts repeats only for the head. The queue sends any other message that may have been sent before with
//! `repeats` = 1. That mark is not replicated and counts toward no limit. A relay has only the head in flight, so its
//! deliveries need no such mark.

use super::frames::{DeliverPush, Delivery, DeliveryContent, LastSeen, SubscribeEvent};
use super::relays::RelayExchange;
use crate::ids::{DestinationKey, SubscriptionKey};
use ordo_core::limits::PASSED_AT_ONCE;
use ordo_core::{
    ClusterTime, ConsumerId, Destination, DestinationNumber, Epoch, FeatureLevel, GapPhase,
    Incarnation, Interface, Sequence, Slot, Turn, WallTime,
};
use ordo_wire::convert::skip_reason;
use ordo_wire::lease::SILENCE_MAX;
use ordo_wire::v1::Reason;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

/// Maximum number of deliveries in one `DeliverPush`. The stream also limits its frames by bytes.
const PUSH_MAX: usize = 256;

/// Capacity to which a destination's list of unacknowledged deliveries shrinks when it becomes empty.
const IDLE_CAPACITY: usize = 4;

/// Shown to waiting consumers in place of the holder's name while the interface is quarantined.
const QUARANTINED: &str = "nobody: the interface is quarantined";

/// The delivery queue of one (interface, destination).
#[derive(Debug)]
pub(crate) struct DeliveryQueue {
    pub(super) key: DestinationKey,
    /// The destination's name. Reconfiguring a drained interface may give the number in `key` to another destination,
    /// which a comparison of names detects.
    pub(super) name: String,
    /// The subscribed consumers in order of arrival, including the holder of the grant.
    pub(super) subscribers: VecDeque<Subscriber>,
    /// The progress of sending under the current epoch; `None` while no subscriber is being sent to.
    pub(super) active: Option<EpochProgress>,
    /// The last sequence that may have been sent under earlier epochs.
    pub(super) sent_before: Sequence,
    /// A head for which the consumer has answered every delivery so far. The state's count of repeats is then exact, so
    /// the next delivery is not marked as a possible repeat.
    answered_head: Option<Sequence>,
    /// The most recent epoch in which sending stopped, and the last sequence that may have been sent in that epoch.
    pub(super) last_sent: (Epoch, Sequence),
    /// The head that a relay may have begun to pass to its receiver, with the destination's `suspended_until` at that
    /// time. The value is kept across epochs. Every answer moves the checkpoint or changes `suspended_until`, so the
    /// head is still unanswered as long as `head_of` returns this pair.
    pub(super) unanswered: Option<(Sequence, ClusterTime)>,
    /// The liveness record of the stream that got the grant last. All deliveries in flight were sent on that stream.
    pub(super) granted_to: Option<Arc<LastSeen>>,
    /// When the holder of the grant was last seen. Used only while the holder has no subscription in this queue.
    pub(super) absent_since: Instant,
    /// The holder that returned the grant voluntarily, if any. The grant then ends without waiting for a reconnect.
    pub(super) given_back_by: Option<ConsumerId>,
    /// True while a proposal of a `Grant` or `GrantEnd` is in flight.
    pub(super) proposing: bool,
    /// True while this queue is in `Releaser::changed`, the list of queues that may have something to send.
    pub(super) is_changed: bool,
    /// The destination's totals of (delivered, skipped) messages when they were last added to the metrics.
    pub(super) last_counts: (u64, u64),
    /// The destination's turn when it was last woken from the queue of destinations that wait for the receiver's outage
    /// to end (see `probes.rs`). The destination does not wait again in that turn.
    pub(super) woken_in_turn: Option<Turn>,
    /// When the destination was last in use, which starts the idle timeout; `None` if there has been nothing to
    /// deliver.
    pub(super) used_at: Option<Instant>,
}

/// A consumer's subscription to a destination or a prefix.
#[derive(Debug)]
pub(crate) struct Subscriber {
    pub(super) key: SubscriptionKey,
    pub(super) consumer: ConsumerId,
    pub(super) name: String,
    pub(super) receiver: String,
    pub(super) credits: u32,
    credit_bytes: u32,
    pub(super) is_relay: bool,
    pub(super) stores_positions: bool,
    pub(super) idle_after: Option<Duration>,
    pub(super) position: Option<(Incarnation, Sequence)>,
    pub(super) last_seen: Arc<LastSeen>,
    pub(super) push: UnboundedSender<DeliverPush>,
    pub(super) phase: GrantPhase,
    /// The holder's name that this subscriber was last told while waiting, kept to avoid repeating the notice.
    pub(super) announced_holder: Option<String>,
}

/// Progress of a subscription toward its grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GrantPhase {
    /// The subscription waits for the grant. A holder that has reconnected also waits, until it is granted again.
    Waiting,
    /// A `Grant` was proposed for the subscription while the destination's epoch was `above`. Sending starts once the
    /// state names this consumer as the holder under a higher epoch.
    Granted { above: Epoch },
}

/// The progress of sending to the grant's holder under one epoch.
#[derive(Debug)]
pub(super) struct EpochProgress {
    pub(super) subscription: SubscriptionKey,
    pub(super) epoch: Epoch,
    /// The highest sequence that was sent, or passed over because it is for other destinations.
    pub(super) sent: Sequence,
    /// The last message, not counting skip markers, that was sent under this epoch.
    last_message: Sequence,
    /// The unacknowledged sequences in order, each with its payload size in bytes.
    unacknowledged: VecDeque<(Sequence, u32)>,
    /// The total payload size of the deliveries in `unacknowledged`.
    unacknowledged_bytes: u64,
    /// While set, only the head is sent, as a probe. Cleared when the checkpoint moves beyond this sequence.
    probe: Option<Sequence>,
    /// The destination's [`last_try`] when this epoch began.
    initial_last_try: Option<(Sequence, usize, WallTime)>,
    /// The head that was sent again under this epoch although all its earlier deliveries were answered, if any. The
    /// value is taken from `DeliveryQueue::answered_head`.
    answered_before: Option<Sequence>,
    pub(super) relay: Option<Box<RelayExchange>>,
}

impl DeliveryQueue {
    pub(super) fn new(
        key: DestinationKey,
        name: &str,
        counted: (u64, u64),
        sent_before: Sequence,
        now: Instant,
    ) -> Self {
        Self {
            key,
            name: name.to_owned(),
            subscribers: VecDeque::new(),
            active: None,
            sent_before,
            answered_head: None,
            last_sent: Default::default(),
            granted_to: None,
            unanswered: None,
            absent_since: now,
            given_back_by: None,
            proposing: false,
            is_changed: false,
            last_counts: counted,
            woken_in_turn: None,
            used_at: None,
        }
    }

    pub(super) fn index_of_consumer(&self, consumer: ConsumerId) -> Option<usize> {
        self.subscribers
            .iter()
            .position(|subscriber| subscriber.consumer == consumer)
    }

    pub(super) fn index_of(&self, key: SubscriptionKey) -> Option<usize> {
        self.subscribers
            .iter()
            .position(|subscriber| subscriber.key == key)
    }

    /// Returns the subscriber that currently gets the deliveries.
    pub(super) fn active_subscriber(&self) -> Option<&Subscriber> {
        self.subscribers
            .get(self.index_of(self.active.as_ref()?.subscription)?)
    }

    /// Adds a subscriber behind all others.
    pub(super) fn add_subscriber(&mut self, subscriber: Subscriber) {
        if self.subscribers.is_empty() {
            // Most destinations have one subscriber, but the first push would allocate space for four.
            self.subscribers.reserve_exact(1);
        }
        self.subscribers.push_back(subscriber);
    }

    /// Removes the subscriber at index `at`. If that is the holder, sending stops, and the wait for a reconnect counts
    /// from when the holder was last seen.
    pub(super) fn remove(&mut self, at: usize) -> Option<Subscriber> {
        let gone = self.subscribers.remove(at)?;
        if self
            .active
            .as_ref()
            .is_some_and(|active| active.subscription == gone.key)
        {
            self.stop();
        }
        if gone.phase != GrantPhase::Waiting {
            self.absent_since = gone.last_seen.at();
        }
        Some(gone)
    }

    /// Prefetches the queue into the CPU cache by reading a few of its fields. The returned value has no meaning.
    pub(super) fn prefetch(&self) -> u64 {
        let sent = self.active.as_ref().map_or(0, |active| active.sent.0);
        let first = self.subscribers.front();
        let credits = first.map_or(0, |subscriber| subscriber.credits);
        sent ^ self.last_counts.0 ^ u64::from(credits)
    }

    /// Returns true if sending continues under the same grant and epoch, so that at most the checkpoint has moved.
    pub(super) fn has_same_grant(&self, interface: &Interface, destination: &Destination) -> bool {
        let active = self.active.as_ref();
        active.is_some_and(|active| active.epoch == destination.epoch)
            && destination.holder.is_some()
            && interface.quarantined().is_none()
            && self.name == interface.destination_name(self.key.destination)
    }

    /// Adds to `acknowledged` the numbers of messages delivered and skipped since the previous call.
    pub(super) fn count_acknowledged(
        &mut self,
        destination: &Destination,
        acknowledged: &mut (u64, u64),
        now: Instant,
    ) {
        let counted = (destination.delivered, destination.skipped);
        let before = std::mem::replace(&mut self.last_counts, counted);
        if counted != before {
            self.used_at = Some(now);
        }
        acknowledged.0 += counted.0.saturating_sub(before.0);
        acknowledged.1 += counted.1.saturating_sub(before.1);
    }

    /// Forgets the deliveries that the checkpoint has passed, while the grant is unchanged. Returns true if released
    /// messages remain to be sent.
    pub(super) fn acknowledge(&mut self, interface: &Interface, destination: &Destination) -> bool {
        self.active.as_mut().is_some_and(|active| {
            active.acknowledge(destination.checkpoint);
            active.sent < interface.watermark
        })
    }

    /// Adds this queue to `changed`, the queues that may have something to send, unless already listed.
    pub(super) fn mark_changed(&mut self, changed: &mut Vec<DestinationKey>) {
        if !self.is_changed {
            self.is_changed = true;
            changed.push(self.key);
        }
    }

    /// Reconciles this queue with the grant in the state. Sending stops if no subscriber holds the grant, and restarts
    /// after the checkpoint if the epoch or the subscription is new.
    ///
    /// For example, 5 to 8 are sent under epoch 3, and the consumer acknowledges 5 and reconnects. Under epoch 4
    /// sending restarts at 6, and `sent_before` records that everything up to 8 may have been sent.
    pub(super) fn sync_grant(
        &mut self,
        interface: &Interface,
        destination: &Destination,
        level: FeatureLevel,
    ) {
        self.note_answer(destination);
        let holder = destination.holder.as_ref().map(|holder| holder.consumer);
        let granted = holder
            .and_then(|consumer| self.index_of_consumer(consumer))
            .and_then(|at| self.subscribers.get(at))
            .filter(|subscriber| matches!(subscriber.phase, GrantPhase::Granted { above } if destination.epoch > above));
        let Some(subscriber) = granted else {
            return self.stop();
        };
        let before = self.active.as_ref();
        let same = before.is_some_and(|active| {
            active.epoch == destination.epoch && active.subscription == subscriber.key
        });
        if same {
            return;
        }
        // If the head has been tried without success, it is sent alone, as a probe, until the checkpoint moves.
        let tried = destination.attempts > 0 || !destination.reason.is_empty();
        let granted = DeliverPush::Granted {
            number: subscriber.key.number,
            epoch: destination.epoch,
            checkpoint: destination.checkpoint,
            interface: self.key.interface,
            destination: self.key.destination,
            incarnation: interface.incarnation,
            has_breaker: interface.has_breaker(),
            expects_position: destination.stores_positions,
            needs_evidence: interface.needs_evidence(level),
        };
        // A send error can be ignored: a stream that has ended notifies the releaser itself.
        let _ = subscriber.push.send(granted);
        let subscription = subscriber.key;
        let relay = subscriber.is_relay.then(Box::default);
        if relay.is_none() {
            self.unanswered = None;
        }
        self.granted_to = Some(Arc::clone(&subscriber.last_seen));
        self.stop();
        self.active = Some(EpochProgress {
            subscription,
            epoch: destination.epoch,
            sent: destination.checkpoint,
            last_message: Sequence::ZERO,
            unacknowledged: VecDeque::new(),
            unacknowledged_bytes: 0,
            probe: tried.then_some(destination.checkpoint),
            initial_last_try: last_try(destination),
            answered_before: None,
            relay,
        });
    }

    /// Sets `answered_head` if the epoch ended because the consumer answered the head, and no earlier delivery of that
    /// head is left unanswered. The head is then sent again without being marked as a possible repeat.
    ///
    /// For example, 5 to 7 are sent for the first time, and the consumer asks to retry 5. Then 5 is sent again
    /// unmarked, and 6 and 7 are marked. If the consumer asks to retry 6 too, 6 keeps its mark, because its first
    /// delivery was never answered. A relay writes nothing behind an unacknowledged head, so nothing counts as sent if
    /// it could not write the head.
    fn note_answer(&mut self, destination: &Destination) {
        let Some(active) = &mut self.active else {
            return;
        };
        let head = destination.checkpoint.next();
        let was_certain = head > self.sent_before || active.answered_before == Some(head);
        // When the leader's position check finds the receiver behind, that also records a try. Such a try is not an
        // answer: the head may still be in flight to the receiver.
        let gap = destination.extension.gap;
        let is_behind = gap.is_some_and(|gap| gap.phase == GapPhase::Missing);
        let is_answered =
            last_try(destination).is_some_and(|last| Some(last) != active.initial_last_try);
        if active.epoch != destination.epoch && is_answered && was_certain && !is_behind {
            self.answered_head = Some(head);
            if active.relay.is_some() && destination.head_attempts().sent == 0 {
                active.sent = destination.checkpoint;
            }
        }
    }

    /// Stops sending under the current epoch, and records how far sending got.
    fn stop(&mut self) {
        if let Some(active) = self.active.take() {
            self.sent_before = self.sent_before.max(active.sent);
            self.last_sent = (active.epoch, active.sent);
        }
    }

    /// Stops sending because the interface is quarantined. Every subscriber waits until the quarantine is lifted.
    pub(super) fn stop_for_quarantine(&mut self) {
        self.stop();
        for subscriber in &mut self.subscribers {
            subscriber.phase = GrantPhase::Waiting;
            subscriber.tell_waiting(QUARANTINED);
        }
    }

    /// Sends released messages to the active subscriber, as far as its credits and the destination's `max_in_flight`
    /// allow.
    pub(super) fn pump(&mut self, interface: &Interface, destination: &Destination) {
        let Some(active) = &mut self.active else {
            return;
        };
        let subscription = active.subscription;
        let Some(subscriber) = self
            .subscribers
            .iter()
            .find(|subscriber| subscriber.key == subscription)
        else {
            return;
        };
        let number = self.key.destination;
        let mut capacity = active.compute_capacity(subscriber, interface, number);
        let mut last = interface.sendable_through(number);
        if destination.extension.look_ahead.is_some() {
            // An acknowledgment is cumulative, and fails what was stepped over, so only one delivery may be in flight.
            capacity = 1;
            if let Some(later) = interface.look_ahead_try(number) {
                active.sent = active.sent.max(Sequence(later.0 - 1));
                last = last.min(later);
            }
        }
        let bytes_max = match subscriber.credit_bytes {
            0 => u64::MAX,
            bytes => u64::from(bytes),
        };
        let free = capacity.saturating_sub(active.unacknowledged.len());
        if is_head_for_others(interface, destination, number) {
            return;
        }
        let waiting = last.0.saturating_sub(active.sent.0);
        let mut deliveries = Vec::with_capacity(free.min(PUSH_MAX).min(waiting as usize));
        while active.unacknowledged.len() < capacity
            && active.unacknowledged_bytes < bytes_max
            && active.sent < last
        {
            if active.is_too_far_ahead(destination.checkpoint) {
                break;
            }
            let sequence = active.sent.next();
            let Some(slot) = interface.slot(sequence) else {
                break;
            };
            active.sent = sequence;
            if !slot.destinations.contains(self.key.destination) {
                continue;
            }
            let bytes = slot.payload_bytes;
            active.unacknowledged.push_back((sequence, bytes));
            active.unacknowledged_bytes += u64::from(bytes);
            let mut delivery = delivery(
                interface,
                destination,
                self.key.destination,
                sequence,
                slot,
                active.last_message,
            );
            if self.answered_head == Some(sequence) {
                active.answered_before = self.answered_head.take();
            } else if sequence <= self.sent_before && !subscriber.is_relay {
                delivery.repeats = delivery.repeats.max(1);
            }
            deliveries.push(delivery);
            if slot.is_message_for(number) {
                active.last_message = sequence;
            }
            if deliveries.len() == PUSH_MAX {
                let push = active.push(std::mem::take(&mut deliveries));
                let _ = subscriber.push.send(push);
            }
        }
        if !deliveries.is_empty() {
            let _ = subscriber.push.send(active.push(deliveries));
        }
        if subscriber.is_relay && !active.unacknowledged.is_empty() {
            self.unanswered = Some(head_of(destination));
        }
    }

    /// Number of deliveries that are not acknowledged.
    pub(super) fn in_flight(&self) -> usize {
        self.active
            .as_ref()
            .map_or(0, |active| active.unacknowledged.len())
    }
}

impl EpochProgress {
    fn acknowledge(&mut self, checkpoint: Sequence) {
        while let Some(&(sequence, bytes)) = self.unacknowledged.front() {
            if sequence > checkpoint {
                break;
            }
            self.unacknowledged.pop_front();
            self.unacknowledged_bytes -= u64::from(bytes);
        }
        if self.unacknowledged.is_empty() {
            // Free the capacity that a burst has left behind, because most destinations are idle most of the time.
            self.unacknowledged.shrink_to(IDLE_CAPACITY);
        }
        self.sent = self.sent.max(checkpoint);
        if self.probe.is_some_and(|probe| checkpoint > probe) {
            self.probe = None;
        }
    }

    /// Returns how many deliveries may be in flight: the destination's `max_in_flight`, limited by the subscriber's
    /// credits if it has set any, or one during a probe.
    fn compute_capacity(
        &self,
        subscriber: &Subscriber,
        interface: &Interface,
        number: DestinationNumber,
    ) -> usize {
        let allowed = interface.config.destinations.get(usize::from(number.0));
        let allowed = allowed.map_or(1, |config| config.max_in_flight);
        let mut capacity = if subscriber.credits == 0 {
            allowed
        } else {
            allowed.min(subscriber.credits)
        };
        if self.probe.is_some() {
            capacity = 1;
        }
        capacity as usize
    }

    /// Returns true if sending has run so far ahead of `checkpoint` that it must wait.
    ///
    /// After an answer, apply is only certain to pass over `PASSED_AT_ONCE` (10,000) sequences that are for other
    /// destinations. If we sent further ahead, the consumer might retry or reject a message that is not yet the head.
    /// For example, if only 1 and 15,000 are for this destination, 15,000 is not sent while 1 is unacknowledged.
    fn is_too_far_ahead(&self, checkpoint: Sequence) -> bool {
        let ahead = self.sent.0.saturating_sub(checkpoint.0);
        ahead >= PASSED_AT_ONCE + self.unacknowledged.len() as u64
    }

    fn push(&self, deliveries: Vec<Delivery>) -> DeliverPush {
        DeliverPush::Deliveries {
            number: self.subscription.number,
            epoch: self.epoch,
            deliveries,
        }
    }
}

impl Subscriber {
    pub(super) fn new(event: SubscribeEvent) -> Self {
        Self {
            key: event.key,
            consumer: event.consumer,
            name: event.name,
            receiver: event.receiver,
            credits: event.credits,
            credit_bytes: event.credit_bytes,
            is_relay: event.is_relay,
            stores_positions: event.stores_positions,
            idle_after: event.idle_after,
            position: event
                .position
                .map(|(_, incarnation, sequence)| (incarnation, sequence)),
            last_seen: event.last_seen,
            push: event.push,
            phase: GrantPhase::Waiting,
            announced_holder: None,
        }
    }

    /// Returns the time at which this subscriber times out and loses the grant or prefix, unless another heartbeat
    /// arrives first.
    pub(super) fn silent_at(&self) -> Instant {
        self.last_seen.at() + SILENCE_MAX
    }

    /// Tells a waiting consumer who holds the grant, unless the consumer was already told that name.
    pub(super) fn tell_waiting(&mut self, holder: &str) {
        if self.announced_holder.as_deref() != Some(holder) {
            self.announced_holder = Some(holder.to_owned());
            // A send error can be ignored: a stream that has ended notifies the releaser itself.
            let _ = self.push.send(DeliverPush::Waiting {
                number: self.key.number,
                holder: holder.to_owned(),
            });
        }
    }

    pub(super) fn end_silent(self) {
        self.end(
            Reason::Epoch,
            format!("no heartbeat for {} s", SILENCE_MAX.as_secs()),
        );
    }

    pub(super) fn end_replaced(self) {
        self.end(
            Reason::Replaced,
            "this subscription was replaced by a newer one of the same consumer",
        );
    }

    /// Tells the consumer that its subscription is over.
    pub(super) fn end(self, reason: Reason, text: impl Into<String>) {
        // A send error can be ignored: a stream that has ended notifies the releaser itself.
        let _ = self.push.send(DeliverPush::Ended {
            number: self.key.number,
            reason,
            text: text.into(),
        });
    }
}

/// Identifies a destination's head and its current suspension. This is the value for [`DeliveryQueue::unanswered`].
pub(super) fn head_of(destination: &Destination) -> (Sequence, ClusterTime) {
    (destination.checkpoint.next(), destination.suspended_until)
}

/// Returns true if the destination's checkpoint has yet to pass over messages for other destinations. A consumer can
/// retry or reject only the head, so sending waits until the next message for this destination has become the head.
fn is_head_for_others(
    interface: &Interface,
    destination: &Destination,
    number: DestinationNumber,
) -> bool {
    let head = || interface.slot(destination.checkpoint.next());
    interface.has_work_left && head().is_some_and(|head| !head.destinations.contains(number))
}

/// Identifies the latest unsuccessful try of the head, if there was one, as (checkpoint, number of tries, time of the
/// try).
fn last_try(destination: &Destination) -> Option<(Sequence, usize, WallTime)> {
    let tries = &destination.tries;
    Some((destination.checkpoint, tries.len(), tries.last()?.at))
}

fn delivery(
    interface: &Interface,
    destination: &Destination,
    number: DestinationNumber,
    sequence: Sequence,
    slot: &Slot,
    last_sent: Sequence,
) -> Delivery {
    let (attempts, repeats) = if sequence == destination.checkpoint.next() {
        (destination.attempts, destination.repeats)
    } else {
        let look_ahead = destination.extension.look_ahead.as_ref();
        (0, look_ahead.map_or(0, |look_ahead| look_ahead.repeats))
    };
    let skip = |reason| {
        let dead_letter = interface
            .dead_letters_of(sequence)
            .any(|dead_letter| dead_letter.at().destination.is_none_or(|d| d == number));
        DeliveryContent::Skip {
            reason,
            dead_letter,
        }
    };
    let edited = if sequence == destination.checkpoint.next() {
        destination.edited
    } else {
        None
    };
    let contents = edited.unwrap_or_else(|| slot.contents());
    let resend_of = slot
        .details
        .as_deref()
        .and_then(|details| details.resend_of);
    // A released slot is never pending, so a slot without a skip reason is a message that is ready.
    let content = match skip_reason(slot.status_for(number)) {
        Some(reason) => skip(reason),
        None => DeliveryContent::Message {
            body: contents.body,
            header_rows: contents.header_rows,
            body_bytes: contents.payload_bytes + u32::from(contents.header_bytes),
            accepted_at: slot.accepted_at,
            redrive_of: slot.redrive_of().map_or(Sequence::ZERO, |key| key.sequence),
            corrects: interface.corrects(slot).unwrap_or_default(),
            resend_of: resend_of.unwrap_or_default(),
            key: slot.key().cloned(),
        },
    };
    Delivery {
        sequence,
        attempts,
        repeats,
        last_acknowledged: if destination.is_acknowledged_before_restore {
            last_sent
        } else {
            last_sent.max(destination.last_acknowledged)
        },
        resent: destination.resent_gap().map(Box::new),
        message_id: slot.message_id,
        content,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::SessionId;
    use ordo_core::InterfaceId;
    use tokio::sync::mpsc::unbounded_channel;
    use uuid::Uuid;

    #[test]
    fn an_idle_destination_keeps_no_capacity_for_what_most_do_not_have() {
        let key = DestinationKey {
            interface: InterfaceId(Uuid::nil()),
            destination: DestinationNumber(0),
        };
        let subscription = SubscriptionKey {
            session: SessionId(1),
            number: 1,
        };
        let (push, _pushes) = unbounded_channel();
        let event = SubscribeEvent {
            key: subscription,
            interface: String::new(),
            destination: String::new(),
            consumer: ConsumerId(Uuid::nil()),
            name: String::new(),
            credits: 0,
            credit_bytes: 0,
            is_relay: false,
            stores_positions: false,
            position: None,
            last_seen: LastSeen::now(),
            push,
            receiver: String::new(),
            idle_after: None,
        };
        let mut queue = DeliveryQueue::new(key, "", (0, 0), Sequence::ZERO, Instant::now());
        queue.add_subscriber(Subscriber::new(event));
        assert_eq!(queue.subscribers.capacity(), 1);

        let mut active = EpochProgress {
            subscription,
            epoch: Epoch(1),
            sent: Sequence(1_000),
            last_message: Sequence::ZERO,
            unacknowledged: (1..=1_000).map(|n| (Sequence(n), 0)).collect(),
            unacknowledged_bytes: 0,
            probe: None,
            initial_last_try: None,
            answered_before: None,
            relay: None,
        };
        active.acknowledge(Sequence(999));
        assert_eq!(active.unacknowledged, [(Sequence(1_000), 0)]);
        active.acknowledge(Sequence(1_000));
        assert!(active.unacknowledged.capacity() <= IDLE_CAPACITY);
    }
}
