//! The state of one subscription, shared between its handler and the consumer's task. This module does no I/O, and only
//! applies the effects of grants, deliveries, answers and the end of a stream.

pub(super) mod prefix;
mod relay;

pub use relay::Standing;

use super::{GrantState, Position, SubscribeTo};
use crate::error::{AnswerError, ConsumeError, Refusal};
use crate::{bounded_reason, pause_ms, uuid_of};
use bytes::Bytes;
use ordo_wire::v1::answer::Answer as Kind;
use ordo_wire::v1::{
    self, AnswerAck, AnswerUnavailable, Reason, ReceiverReply, Subscribe, SubscriptionGranted,
};
use parking_lot::{Mutex, MutexGuard};
use prefix::{PrefixNotice, PrefixState};
use relay::RelayState;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

/// Number of handled but unacknowledged sequences at which an acknowledgment is sent at once instead of being batched.
const ACK_MAX: u64 = 256;
/// Maximum number of acknowledgments with a receiver's reply that one subscription adds to a frame at a time. Each KiB
/// of a reply's body counts as one more.
const FRAME_REPLIES_MAX: usize = 256;

pub(super) struct SubscriptionState {
    pub(super) number: u32,
    pub(super) to: SubscribeTo,
    state: Mutex<SubscriptionInner>,
    /// Notifies the task that waits for the next delivery.
    pub(super) changed: Notify,
    /// The highest epoch whose grant has ended or passed to another consumer. Deliveries in flight under this or a
    /// lower epoch must be aborted.
    revoked: watch::Sender<u64>,
}

/// A consumer's exclusive right to a destination in one epoch, under which deliveries arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DeliveryGrant {
    pub(super) epoch: u64,
    pub(super) interface_id: Uuid,
    pub(super) incarnation: u32,
    pub(super) has_breaker: bool,
    pub(super) expects_position: bool,
    pub(super) needs_evidence: bool,
}

/// A delivery received from the leader, with the context needed to answer it.
#[derive(Clone)]
pub(super) struct ReceivedDelivery {
    pub(super) grant: DeliveryGrant,
    /// The sequence of the previous delivery under this grant, or the grant's checkpoint for the first delivery.
    pub(super) previous: u64,
    pub(super) wire: v1::Delivery,
}

/// An acknowledgment that has to reach the cluster as an answer, because a position cannot carry its reply.
#[derive(Clone)]
struct UnconfirmedAck {
    /// See [`ReceivedDelivery::previous`].
    previous: u64,
    sequence: u64,
    note: AnswerAck,
    reply: Option<ReceiverReply>,
}

pub(super) struct SubscriptionInner {
    pub(super) grant_state: GrantState,
    grant: Option<DeliveryGrant>,
    /// Epoch of the most recent grant, kept after the stream ends, because a delivery may still be in flight under that
    /// epoch.
    epoch: u64,
    /// True after an answer other than an acknowledgment, which invalidates all later deliveries of this epoch. Any
    /// that still arrive are ignored.
    void: bool,
    queue: VecDeque<ReceivedDelivery>,
    /// The position of the last delivery that the receiver has handled, either in this process or earlier, as passed
    /// when subscribing.
    pub(super) handled: Option<Position>,
    /// The receiver's position from before a restore, kept until a delivery is handled in the new incarnation. The
    /// restore may be repeated, and only this position then tells the cluster which messages the receiver has.
    pub(super) position_before_restore: Option<Position>,
    /// The last sequence received under this grant. `acked` is the last one for which an acknowledgment was sent. Both
    /// start at the grant's checkpoint.
    received: u64,
    acked: u64,
    /// Receivers' replies to handled deliveries that the node has not confirmed yet, in ascending order. The
    /// subscription's credits bound their number.
    replies: VecDeque<UnconfirmedAck>,
    /// An answer other than an acknowledgment that is waiting to be sent: the sequence, the answer, and the receiver's
    /// reply.
    answer: Option<(u64, Kind, Option<ReceiverReply>)>,
    /// Number of deliveries that were passed to the handler and have not been dropped yet.
    pub(super) in_flight: usize,
    /// True if the `Subscription` handle was dropped. The grant is returned once no delivery is in flight.
    pub(super) dropped: bool,
    /// If this subscription was made because the leader offered the destination, the number of the prefix subscription
    /// that got the offer.
    pub(super) offered_by: Option<u32>,
    /// True if the prefix subscription whose offer created this subscription was dropped, and the grant must still be
    /// returned for the prefix's next owner.
    pub(super) is_handing_over: bool,
    /// True if this subscription is already queued for the consumer's task to send its answers.
    listed: bool,
    /// The error that ended the subscription, until it has been returned to the handler.
    ended: Option<ConsumeError>,
    relay: Option<Box<RelayState>>,
    pub(super) prefix: Option<Box<PrefixState>>,
}

/// Tells the consumer's task whether, and how urgently, a subscription's answers must be sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FlushHint {
    /// True if the subscription has answers, and must be added to the queue of subscriptions to flush.
    pub(super) list: bool,
    /// True if the answers must be sent at once instead of being batched.
    pub(super) urgent: bool,
}

/// The action that the consumer's task takes after a node has ended a subscription.
pub(super) enum SubscriptionEndAction {
    /// Resubscribe at once, without the position that the node has refused.
    ResubscribeNow,
    /// Subscribe again after a pause.
    ResubscribeLater,
    /// Remove the subscription permanently. The handler is told of the end, with the error if there is one.
    Remove,
}

/// The status of a message that was answered with a hold under an earlier grant, which decides whether this consumer
/// may resume it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeldMessageStatus {
    /// This consumer holds a newer grant than the one under which it answered with a hold, and the held message is the
    /// next one to be delivered.
    Next,
    /// It is not known yet which consumer gets the next grant after the hold.
    Unknown,
    /// The message is done or no longer this consumer's to deliver, so there is nothing to resume.
    Gone,
}

impl SubscriptionState {
    pub(super) fn new(number: u32, to: SubscribeTo) -> Self {
        let state = SubscriptionInner {
            grant_state: GrantState::Connecting,
            grant: None,
            epoch: 0,
            void: false,
            queue: VecDeque::new(),
            handled: to.position,
            position_before_restore: None,
            received: 0,
            acked: 0,
            replies: VecDeque::new(),
            answer: None,
            in_flight: 0,
            dropped: false,
            offered_by: None,
            is_handing_over: false,
            listed: false,
            ended: None,
            relay: to.is_relay.then(Box::default),
            prefix: to.is_prefix.then(Box::default),
        };
        Self {
            number,
            to,
            state: Mutex::new(state),
            changed: Notify::new(),
            revoked: watch::Sender::new(0),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, SubscriptionInner> {
        self.state.lock()
    }

    /// Builds the `Subscribe` request that asks for the grant, including the receiver's current position.
    pub(super) fn subscribe(&self, consumer_id: &Bytes, name: &str) -> Subscribe {
        let state = self.state();
        Subscribe {
            subscription: self.number,
            interface: if self.to.is_prefix {
                String::new()
            } else {
                self.to.interface.clone()
            },
            prefix: self.to.is_prefix.then(|| self.to.interface.clone()),
            idle_ms: self.to.idle_after.map_or(0, |time| {
                u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
            }),
            stores_positions: self.to.store.is_some(),
            knows_habits: state.owns_prefix(),
            destination: self.to.destination.clone(),
            consumer_id: consumer_id.clone(),
            name: name.to_owned(),
            credits: self.to.credits,
            credit_bytes: self.to.credit_bytes,
            is_relay: self.to.is_relay,
            receiver: self.to.receiver.clone(),
            position: state.position().map(Position::to_wire),
        }
    }

    /// Discards the receiver's replies up to `checkpoint`, which the node has now stored.
    pub(super) fn confirm_replies(&self, checkpoint: u64) {
        let replies = &mut self.state().replies;
        while replies
            .pop_front_if(|ack| ack.sequence <= checkpoint)
            .is_some()
        {}
    }

    /// Records that another consumer holds the grant.
    pub(super) fn wait_for_grant(&self, holder: String) {
        if self.to.is_prefix {
            return self.notice(PrefixNotice::StandingBy(holder));
        }
        let mut state = self.state();
        self.revoke(&mut state);
        state.grant_state = GrantState::Waiting { holder };
    }

    /// Records a new grant or a higher epoch of the current one, and discards the deliveries queued under a lower
    /// epoch.
    pub(super) fn on_granted(&self, granted: &SubscriptionGranted) {
        let mut state = self.state();
        let grant = DeliveryGrant {
            epoch: granted.epoch,
            interface_id: uuid_of(&granted.interface_id),
            incarnation: granted.incarnation,
            has_breaker: granted.has_breaker,
            expects_position: granted.expects_position,
            needs_evidence: granted.needs_evidence,
        };
        if state.grant.is_some_and(|held| held.epoch >= grant.epoch) {
            return;
        }
        let is_renewal = state.grant.is_none() && grant.epoch == state.epoch + 1;
        let same = state.handled.filter(|handled| grant.covers(handled));
        // If the incarnation or interface changed, as after a restore, abort the deliveries in flight. They are either
        // redelivered under another position or lost.
        if same.is_none() && state.epoch < grant.epoch {
            self.revoke(&mut state);
        }
        if same.is_none() {
            let position = state.position();
            state.position_before_restore =
                position.filter(|it| it.interface_id == grant.interface_id);
        }
        self.drop_grant(&mut state);
        state.grant = Some(grant);
        state.epoch = grant.epoch;
        state.received = granted.checkpoint;
        state.acked = granted.checkpoint;
        if let Some(relay) = &mut state.relay {
            relay.on_granted(granted, is_renewal);
        }
        state
            .replies
            .retain(|ack| same.is_some() && ack.sequence > granted.checkpoint);
        let sequence = same
            .map_or(0, |handled| handled.sequence)
            .max(granted.checkpoint);
        state.handled = Some(grant.position(sequence));
        state.grant_state = GrantState::Granted {
            epoch: granted.epoch,
            checkpoint: granted.checkpoint,
        };
    }

    /// Queues the deliveries that arrived under `epoch`. Deliveries that were already handled are not queued but
    /// acknowledged again, and the returned hint says how urgently.
    pub(super) fn on_deliveries(&self, epoch: u64, deliveries: Vec<v1::Delivery>) -> FlushHint {
        let mut state = self.state();
        let Some(grant) = state
            .grant
            .filter(|grant| grant.epoch == epoch && !state.void)
        else {
            return FlushHint::default();
        };
        let handled = state.handled.map_or(0, |handled| handled.sequence);
        let before = state.queue.len();
        for wire in deliveries {
            if wire.sequence <= state.received {
                continue;
            }
            let previous = std::mem::replace(&mut state.received, wire.sequence);
            // Do not queue deliveries up to `handled`. They were handled under an earlier grant, but their
            // acknowledgment was lost.
            if wire.sequence > handled {
                state.queue.push_back(ReceivedDelivery {
                    grant,
                    previous,
                    wire,
                });
            }
        }
        let hint = state
            .resend_unconfirmed()
            .unwrap_or_else(|| state.list_answers());
        if state.queue.len() > before {
            drop(state);
            self.changed.notify_one();
        }
        hint
    }

    /// Takes the next delivery to handle, and counts it as in flight.
    pub(super) fn take_next(state: &mut SubscriptionInner) -> Option<ReceivedDelivery> {
        if !state.has_next() {
            return None;
        }
        let next = state.queue.pop_front()?;
        state.in_flight += 1;
        Some(next)
    }

    /// Marks all sequences up to and including `through` as handled. `note` and `reply` apply only to `through`,
    /// and `previous` is the delivery before it.
    pub(super) fn ack(
        &self,
        grant: DeliveryGrant,
        previous: u64,
        through: u64,
        note: Option<AnswerAck>,
        reply: Option<ReceiverReply>,
    ) -> FlushHint {
        let mut state = self.state();
        // An acknowledgment counts even if its epoch has ended. The receiver has the message, so the acknowledgment is
        // sent under the next epoch.
        let handled = state
            .handled
            .filter(|handled| grant.covers(handled) && handled.sequence < through);
        if handled.is_some() {
            state.handled = Some(grant.position(through));
            state.position_before_restore = None;
            // A relay's acknowledgment is always queued in `replies`, so that the position sent when subscribing stays
            // before this message until the acknowledgment is recorded. If that position acknowledged the message
            // instead, the cluster would not count the relay's send.
            if note.is_some() || reply.is_some() || self.to.is_relay {
                state.replies.push_back(UnconfirmedAck {
                    previous,
                    sequence: through,
                    note: note.unwrap_or_default(),
                    reply,
                });
            }
            // Drop queued deliveries up to `through`, because a later grant may have redelivered these sequences in the
            // meantime.
            while state
                .queue
                .pop_front_if(|next| next.wire.sequence <= through)
                .is_some()
            {}
        }
        state.list_answers()
    }

    /// Queues an answer other than an acknowledgment for `sequence`, and discards all later deliveries. Fails if
    /// `grant` has ended, or if the preceding delivery, `previous`, has not been handled.
    pub(super) fn answer(
        &self,
        grant: DeliveryGrant,
        previous: u64,
        sequence: u64,
        kind: Kind,
        reply: Option<ReceiverReply>,
    ) -> Result<FlushHint, AnswerError> {
        let mut state = self.state();
        if state.void || state.grant != Some(grant) {
            return Err(AnswerError::EpochOver { epoch: grant.epoch });
        }
        if state
            .handled
            .is_some_and(|handled| handled.sequence < previous)
        {
            return Err(AnswerError::NotHead { sequence });
        }
        state.void = true;
        state.queue.clear();
        Ok(state.set_answer(sequence, kind, reply))
    }

    /// Answers `sequence` again, as unavailable, because the cluster cannot record the message's failure yet. The
    /// message is redelivered after the pause `after`.
    pub(super) fn postpone(&self, sequence: u64, after: Duration, reason: String) -> FlushHint {
        let mut state = self.state();
        let postponed = AnswerUnavailable {
            after_ms: pause_ms(after),
            reason: bounded_reason(reason),
            ..AnswerUnavailable::default()
        };
        state.set_answer(sequence, Kind::Unavailable(postponed), None)
    }

    /// Returns the status of message `sequence`, which was answered with a hold under `grant`.
    pub(super) fn held_status(&self, grant: DeliveryGrant, sequence: u64) -> HeldMessageStatus {
        let state = self.state();
        let epoch = grant.epoch;
        // After a restore, the sequence may belong to a different message.
        let is_over = |last: Position| last.sequence >= sequence || !grant.covers(&last);
        match state.grant_state {
            _ if state.dropped || state.handled.is_some_and(is_over) => HeldMessageStatus::Gone,
            GrantState::Connecting => HeldMessageStatus::Unknown,
            GrantState::Granted { epoch: now, .. } if now <= epoch => HeldMessageStatus::Unknown,
            GrantState::Granted { checkpoint, .. } if checkpoint < sequence => {
                HeldMessageStatus::Next
            }
            GrantState::Granted { .. } | GrantState::Waiting { .. } | GrantState::Ended => {
                HeldMessageStatus::Gone
            }
        }
    }

    /// Records that a delivery is no longer in flight. Returns true if the subscription was dropped and its grant
    /// should now be returned.
    pub(super) fn finish_delivery(&self) -> bool {
        let mut state = self.state();
        state.in_flight -= 1;
        state.dropped && state.in_flight == 0
    }

    /// Marks the subscription as dropped. Returns true if no delivery is in flight, so that the grant can be returned
    /// now.
    pub(super) fn mark_dropped(&self) -> bool {
        let mut state = self.state();
        state.dropped = true;
        state.in_flight == 0
    }

    /// Returns true if the subscription was dropped but still has a delivery in flight.
    pub(super) fn is_lingering(&self) -> bool {
        let state = self.state();
        state.dropped && state.in_flight > 0
    }

    /// Returns true if `other` subscribes to the same destination of the same interface or prefix.
    pub(super) fn has_same_target(&self, other: &Self) -> bool {
        (&self.to.interface, &self.to.destination) == (&other.to.interface, &other.to.destination)
            && self.to.is_prefix == other.to.is_prefix
    }

    /// Requeues an aborted delivery at the front and increments its repeat count, if this consumer still holds the
    /// delivery's grant. A relay's count is left unchanged, because the relay compares it with the cluster's count to
    /// tell whether an answer was recorded.
    pub(super) fn put_back(&self, received: &ReceivedDelivery) {
        let mut state = self.state();
        let handled = state.handled.map_or(0, |handled| handled.sequence);
        let current = state.grant == Some(received.grant) && !state.void;
        if current && received.wire.sequence > handled {
            let mut again = received.clone();
            if state.relay.is_none() {
                again.wire.repeats = again.wire.repeats.saturating_add(1);
            }
            state.queue.push_front(again);
        }
    }

    fn drop_grant(&self, state: &mut SubscriptionInner) {
        state.grant = None;
        state.void = false;
        state.queue.clear();
        state.answer = None;
        if let Some(relay) = &mut state.relay {
            relay.grant_changed();
            self.changed.notify_one();
        }
    }

    /// Clears a grant that has ended or passed to another consumer, and tells the deliveries in flight to abort.
    fn revoke(&self, state: &mut SubscriptionInner) {
        self.drop_grant(state);
        if let Some(relay) = &mut state.relay {
            relay.on_revoked();
        }
        let epoch = state.epoch;
        self.revoked.send_if_modified(|revoked_epoch| {
            let later = epoch > *revoked_epoch;
            *revoked_epoch = epoch.max(*revoked_epoch);
            later
        });
    }

    /// Returns true if deliveries in flight under `epoch` must be aborted.
    pub(super) fn is_revoked(&self, epoch: u64) -> bool {
        *self.revoked.borrow() >= epoch
    }

    /// Waits until deliveries in flight under `epoch` must be aborted.
    pub(super) async fn revoked(&self, epoch: u64) {
        // This cannot fail, because `self` owns the sender.
        let _ = self
            .revoked
            .subscribe()
            .wait_for(|revoked_epoch| *revoked_epoch >= epoch)
            .await;
    }

    /// Appends the answers that are ready to `answers`, in order: one acknowledgment per receiver's reply, a cumulative
    /// acknowledgment of everything handled, then any other answer. Returns true if the limit on replies was reached,
    /// so that another call is needed.
    pub(super) fn take_answers(&self, answers: &mut Vec<v1::Answer>) -> bool {
        let mut state = self.state();
        state.listed = false;
        let Some(grant) = state.grant else {
            return false;
        };
        let mut push = |sequence, kind, reply| {
            answers.push(v1::Answer {
                subscription: self.number,
                epoch: grant.epoch,
                sequence,
                answer: Some(kind),
                reply,
            });
        };
        let through = state.ackable();
        let mut replies = 0;
        let mut unsent = state
            .replies
            .partition_point(|ack| ack.sequence <= state.acked);
        while let Some(UnconfirmedAck {
            sequence,
            note,
            reply,
            ..
        }) = state
            .replies
            .get(unsent)
            .filter(|ack| ack.sequence <= through)
            .cloned()
        {
            unsent += 1;
            state.acked = sequence;
            replies += 1 + reply.as_ref().map_or(0, |reply| reply.body.len() >> 10);
            push(sequence, Kind::Ack(note), reply);
            if replies >= FRAME_REPLIES_MAX {
                state.listed = true;
                return true;
            }
        }
        if through > state.acked {
            state.acked = through;
            push(through, Kind::Ack(AnswerAck::default()), None);
        }
        if let Some((sequence, kind, reply)) = state.answer.take() {
            push(sequence, kind, reply);
        }
        false
    }

    /// Returns true if `epoch` is that of the current grant, so that answers under it still count.
    pub(super) fn is_epoch(&self, epoch: u64) -> bool {
        self.state().grant.is_some_and(|grant| grant.epoch == epoch)
    }

    /// Clears the state that belonged to a stream that has ended. Returns true if the subscription held a grant or
    /// owned its prefix.
    pub(super) fn stream_ended(&self) -> bool {
        let mut state = self.state();
        let had_grant = state.grant.is_some() || state.owns_prefix();
        self.drop_grant(&mut state);
        if state.grant_state != GrantState::Ended {
            state.grant_state = GrantState::Connecting;
        }
        had_grant
    }

    /// Handles the node's ending of this subscription, and returns whether and when to resubscribe.
    pub(super) fn on_ended(&self, reason: Reason, text: String) -> SubscriptionEndAction {
        let refusal = Refusal::of_item(reason as i32, text, 0);
        let mut state = self.state();
        self.revoke(&mut state);
        state.grant_state = GrantState::Connecting;
        // The grant was returned so that the next owner of the interface prefix can get it. Resubscribe after a pause;
        // if the prefix has another owner by then, the leader ends the new subscription too.
        if std::mem::take(&mut state.is_handing_over) && reason == Reason::Unspecified {
            return SubscriptionEndAction::ResubscribeLater;
        }
        if reason == Reason::Unspecified && self.to.idle_after.is_some() {
            state.grant_state = GrantState::Ended;
            self.changed.notify_one();
            return SubscriptionEndAction::Remove;
        }
        // A position that is only remembered in memory is invalid once the interface has been recreated, so drop it and
        // resubscribe. A position that the receiver has stored is for the receiver to correct, so that case returns the
        // error.
        if reason == Reason::Position
            && self.to.position.is_none()
            && self.to.store.is_none()
            && state.handled.take().is_some()
        {
            state.position_before_restore = None;
            return SubscriptionEndAction::ResubscribeNow;
        }
        // `Epoch`: this consumer missed its heartbeats, for example on a suspended machine. `Replaced`: an abandoned
        // stream reached the leader late, and was mistaken for this consumer's newest stream. Another consumer cannot
        // be the cause, because each has its own random id.
        let was_late = matches!(reason, Reason::Epoch | Reason::Replaced);
        if was_late || refusal.is_transient() {
            return SubscriptionEndAction::ResubscribeLater;
        }
        drop(state);
        self.fail(&refusal);
        SubscriptionEndAction::Remove
    }

    /// Ends the subscription permanently, with `refusal` as the error for the handler.
    pub(super) fn fail(&self, refusal: &Refusal) {
        let mut state = self.state();
        self.revoke(&mut state);
        state.grant_state = GrantState::Ended;
        state.ended = Some(ConsumeError::Ended(Box::new(refusal.clone())));
        drop(state);
        self.changed.notify_one();
    }
}

impl SubscriptionInner {
    /// Returns the position to send when subscribing, which is normally the last handled delivery. A position cannot
    /// carry a receiver's reply, so it stops at the delivery before the first one with an unconfirmed reply. That one
    /// is then redelivered, and acknowledged with its reply without being handled again.
    ///
    /// For example, the receiver refuses 5, and accepts 6 in a look-ahead. The position is 4, since 5 would acknowledge
    /// the refused message.
    pub(super) fn position(&self) -> Option<Position> {
        let before_reply = self.replies.front().map_or(u64::MAX, |ack| ack.previous);
        self.position_before_restore
            .or(self.handled.map(|handled| Position {
                sequence: handled.sequence.min(before_reply),
                ..handled
            }))
    }

    fn owns_prefix(&self) -> bool {
        self.prefix.as_ref().is_some_and(|prefix| prefix.is_owned)
    }

    /// Returns true if a queued delivery may be passed to the handler. While the grant is being returned for the next
    /// owner of the interface prefix, the only delivery allowed is a delivery that a relay has begun and must still
    /// answer.
    pub(super) fn has_next(&self) -> bool {
        !self.queue.is_empty() && (!self.is_handing_over || self.is_under_way())
    }

    /// Returns true if the subscription holds a grant, and has no delivery in flight and no answer left to send.
    pub(super) fn can_return_grant(&self) -> bool {
        self.grant.is_some() && self.in_flight == 0 && !self.is_under_way() && !self.has_answers()
    }

    /// Takes the error that ended the subscription, if any. Later calls return `None`.
    pub(super) fn take_end(&mut self) -> Option<ConsumeError> {
        self.ended.take()
    }

    /// Returns true if answers are waiting to be sent.
    pub(super) fn has_answers(&self) -> bool {
        self.grant.is_some() && (self.answer.is_some() || self.ackable() > self.acked)
    }

    /// Stores an answer other than an acknowledgment, and returns the hint to send it at once.
    fn set_answer(&mut self, sequence: u64, kind: Kind, reply: Option<ReceiverReply>) -> FlushHint {
        self.answer = Some((sequence, kind, reply));
        self.list_urgently()
    }

    fn list_urgently(&mut self) -> FlushHint {
        FlushHint {
            list: !std::mem::replace(&mut self.listed, true),
            urgent: true,
        }
    }

    /// Returns the highest sequence that can be acknowledged under this grant. It must have been handled, and either
    /// received under this grant or be one that a relay has begun to send.
    fn ackable(&self) -> u64 {
        self.handled
            .map_or(0, |handled| handled.sequence)
            .min(self.received.max(self.acknowledgeable_head().unwrap_or(0)))
    }

    /// Marks the subscription for flushing if it has new acknowledgments, and decides whether they may be batched.
    fn list_answers(&mut self) -> FlushHint {
        let fresh = self.ackable().saturating_sub(self.acked);
        if fresh == 0 || self.grant.is_none() {
            return FlushHint::default();
        }
        // Flush once there are as many pending acknowledgments as queued deliveries, so that the node sends more before
        // the queue runs empty.
        let urgent = self.queue.is_empty() || fresh >= ACK_MAX || fresh >= self.queue.len() as u64;
        FlushHint {
            list: !std::mem::replace(&mut self.listed, true),
            urgent,
        }
    }
}

impl DeliveryGrant {
    fn position(&self, sequence: u64) -> Position {
        Position {
            interface_id: self.interface_id,
            incarnation: self.incarnation,
            sequence,
        }
    }

    /// Returns true if `position` has the same interface and incarnation as this grant.
    fn covers(&self, position: &Position) -> bool {
        position.interface_id == self.interface_id && position.incarnation == self.incarnation
    }
}

#[cfg(test)]
mod tests;
