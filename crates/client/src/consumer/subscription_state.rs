//! State of one subscription, shared between its handler and the consumer's task. No input or output: only the effects
//! of a grant, a delivery, an answer or the end of a stream.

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
use prefix::{Notice, Prefix};
use relay::Relay;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

/// Number of sequences from which on an acknowledgement no longer waits for more.
const ACK_MAX: u64 = 256;
/// Most acknowledgements with a reply that one subscription adds to a frame. Each KiB of a whole reply counts as one.
const FRAME_REPLIES_MAX: usize = 256;

pub(super) struct SubscriptionState {
    pub(super) number: u32,
    pub(super) to: SubscribeTo,
    state: Mutex<SubscriptionInner>,
    /// Notifies the task that waits for the next delivery.
    pub(super) changed: Notify,
    /// Highest epoch that is over or another consumer's: deliveries in hand up to it must be dropped.
    revoked: watch::Sender<u64>,
}

/// The grant under which deliveries arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    pub(super) epoch: u64,
    pub(super) interface_id: Uuid,
    pub(super) incarnation: u32,
    pub(super) has_breaker: bool,
    pub(super) expects_position: bool,
}

/// A delivery, with everything needed to answer it.
#[derive(Clone)]
pub(super) struct Received {
    pub(super) grant: Grant,
    /// The previous sequence under this grant: of the delivery before, or the checkpoint.
    pub(super) previous: u64,
    pub(super) wire: v1::Delivery,
}

pub(super) struct SubscriptionInner {
    pub(super) grant_state: GrantState,
    grant: Option<Grant>,
    /// Epoch of the last grant: a delivery may be in hand under it while there is no stream.
    epoch: u64,
    /// An answer was given that voids everything after it: nothing more arrives under this epoch.
    void: bool,
    queue: VecDeque<Received>,
    /// The last delivery that the receiver has handled, in this process or (as given on subscribe) before.
    pub(super) handled: Option<Position>,
    /// The position from before a restore, until a delivery is handled after it. The restore may be repeated, and only
    /// this says what the receiver has then.
    pub(super) earlier: Option<Position>,
    /// Under this grant: the last sequence received, and the last one acknowledged. Both begin at the checkpoint.
    received: u64,
    acked: u64,
    /// The receiver's replies to handled deliveries that the node has not confirmed, by ascending sequence. The credits bound them.
    replies: VecDeque<(u64, AnswerAck, Option<ReceiverReply>)>,
    /// An answer other than an acknowledgement, waiting to be sent.
    answer: Option<(u64, Kind, Option<ReceiverReply>)>,
    /// Deliveries being handled.
    pub(super) in_hand: usize,
    /// The subscription was dropped: its grant is returned once nothing is in hand.
    pub(super) dropped: bool,
    /// The number of the subscription to the prefix whose offer this subscription accepted.
    pub(super) offered_by: Option<u32>,
    /// That prefix was dropped, and the grant is yet to be returned for the next owner.
    pub(super) is_handing_over: bool,
    /// It is on the list of subscriptions with answers to send.
    listed: bool,
    /// Error that is still to be returned, once.
    ended: Option<ConsumeError>,
    relay: Option<Box<Relay>>,
    pub(super) prefix: Option<Box<Prefix>>,
}

/// Urgency of a subscription's answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FlushHint {
    /// It has answers, and is not yet on the list of such subscriptions.
    pub(super) list: bool,
    /// The answers must not wait until there are more of them.
    pub(super) urgent: bool,
}

/// Consequence of a node's ending a subscription.
pub(super) enum Ended {
    /// Subscribe again at once, without a position.
    AskAgain,
    /// Subscribe again after a pause.
    AskLater,
    /// The handler learns of the end, and of the error if there is one.
    ForGood,
}

/// Where a message stands that was answered under an earlier grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stands {
    /// It is the next of this consumer's grant.
    Next,
    /// The grant that follows its answer is not known yet.
    Unknown,
    /// It is done, or another consumer's.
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
            earlier: None,
            received: 0,
            acked: 0,
            replies: VecDeque::new(),
            answer: None,
            in_hand: 0,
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
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Builds the request for the grant, with the position.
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

    /// Forgets the replies that the node has stored.
    pub(super) fn confirmed(&self, checkpoint: u64) {
        let replies = &mut self.state().replies;
        while replies
            .pop_front_if(|reply| reply.0 <= checkpoint)
            .is_some()
        {}
    }

    /// Records that another consumer holds the grant.
    pub(super) fn wait_for_grant(&self, holder: String) {
        if self.to.is_prefix {
            return self.notice(Notice::StandingBy(holder));
        }
        let mut state = self.state();
        self.revoke(&mut state);
        state.grant_state = GrantState::Waiting { holder };
    }

    /// Records a grant, or a higher epoch of it: everything received under a lower one is void.
    pub(super) fn granted(&self, granted: &SubscriptionGranted) {
        let mut state = self.state();
        let grant = Grant {
            epoch: granted.epoch,
            interface_id: uuid_of(&granted.interface_id),
            incarnation: granted.incarnation,
            has_breaker: granted.has_breaker,
            expects_position: granted.expects_position,
        };
        if state.grant.is_some_and(|held| held.epoch >= grant.epoch) {
            return;
        }
        let is_renewal = state.grant.is_none() && grant.epoch == state.epoch + 1;
        let same = state.handled.filter(|handled| grant.covers(handled));
        // After a restore, what is in hand comes again under another position, or is lost.
        if same.is_none() && state.epoch < grant.epoch {
            self.revoke(&mut state);
        }
        if same.is_none() {
            let position = state.position();
            state.earlier = position.filter(|it| it.interface_id == grant.interface_id);
        }
        self.drop_grant(&mut state);
        state.grant = Some(grant);
        state.epoch = grant.epoch;
        state.received = granted.checkpoint;
        state.acked = granted.checkpoint;
        if let Some(relay) = &mut state.relay {
            relay.granted(granted, is_renewal);
        }
        state
            .replies
            .retain(|(sequence, ..)| same.is_some() && *sequence > granted.checkpoint);
        let sequence = same
            .map_or(0, |handled| handled.sequence)
            .max(granted.checkpoint);
        state.handled = Some(grant.position(sequence));
        state.grant_state = GrantState::Granted {
            epoch: granted.epoch,
            checkpoint: granted.checkpoint,
        };
    }

    /// Queues the deliveries of an epoch; returns how urgently those already handled must be acknowledged again.
    pub(super) fn received(&self, epoch: u64, deliveries: Vec<v1::Delivery>) -> FlushHint {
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
            // Deliveries up to it were handled under an earlier grant, and their acknowledgement did not arrive.
            if wire.sequence > handled {
                state.queue.push_back(Received {
                    grant,
                    previous,
                    wire,
                });
            }
        }
        let hint = state.repeat_kept().unwrap_or_else(|| state.list_answers());
        if state.queue.len() > before {
            drop(state);
            self.changed.notify_one();
        }
        hint
    }

    /// Takes the next delivery to handle.
    pub(super) fn take_next(state: &mut SubscriptionInner) -> Option<Received> {
        if !state.has_next() {
            return None;
        }
        let next = state.queue.pop_front()?;
        state.in_hand += 1;
        Some(next)
    }

    /// Marks `through` and everything before it as handled. `note` and `reply` are about `through` alone.
    pub(super) fn ack(
        &self,
        grant: Grant,
        through: u64,
        note: Option<AnswerAck>,
        reply: Option<ReceiverReply>,
    ) -> FlushHint {
        let mut state = self.state();
        // This counts for an epoch that is over, too: the receiver has the message, so it is acknowledged under the
        // next.
        let handled = state
            .handled
            .filter(|handled| grant.covers(handled) && handled.sequence < through);
        if handled.is_some() {
            state.handled = Some(grant.position(through));
            state.earlier = None;
            // A position would not count a relay's copy.
            if note.is_some() || reply.is_some() || self.to.is_relay {
                state
                    .replies
                    .push_back((through, note.unwrap_or_default(), reply));
            }
            // The next grant may have delivered it again meanwhile.
            while state
                .queue
                .pop_front_if(|next| next.wire.sequence <= through)
                .is_some()
            {}
        }
        state.list_answers()
    }

    /// Answers `sequence` with something other than an acknowledgement.
    pub(super) fn answer(
        &self,
        grant: Grant,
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
        Ok(state.give(sequence, kind, reply))
    }

    /// Answers `sequence` once more, since the cluster can't record its refusal yet: it comes again after the pause.
    pub(super) fn postpone(&self, sequence: u64, after: Duration, reason: String) -> FlushHint {
        let mut state = self.state();
        let postponed = AnswerUnavailable {
            after_ms: pause_ms(after),
            reason: bounded_reason(reason),
            ..AnswerUnavailable::default()
        };
        state.give(sequence, Kind::Unavailable(postponed), None)
    }

    /// Where `sequence` stands, which was answered under `grant`.
    pub(super) fn stands(&self, grant: Grant, sequence: u64) -> Stands {
        let state = self.state();
        let epoch = grant.epoch;
        // After a restore the sequence may be another message's.
        let is_over = |last: Position| last.sequence >= sequence || !grant.covers(&last);
        match state.grant_state {
            _ if state.dropped || state.handled.is_some_and(is_over) => Stands::Gone,
            GrantState::Connecting => Stands::Unknown,
            GrantState::Granted { epoch: now, .. } if now <= epoch => Stands::Unknown,
            GrantState::Granted { checkpoint, .. } if checkpoint < sequence => Stands::Next,
            GrantState::Granted { .. } | GrantState::Waiting { .. } | GrantState::Ended => {
                Stands::Gone
            }
        }
    }

    /// Counts a delivery as no longer in hand; returns true if the grant is to be returned now.
    pub(super) fn released(&self) -> bool {
        let mut state = self.state();
        state.in_hand -= 1;
        state.dropped && state.in_hand == 0
    }

    /// Marks the subscription as dropped; returns true if the grant is to be returned now.
    pub(super) fn dropped(&self) -> bool {
        let mut state = self.state();
        state.dropped = true;
        state.in_hand == 0
    }

    /// Returns true if the subscription was dropped while a delivery is still in hand.
    pub(super) fn lingers(&self) -> bool {
        let state = self.state();
        state.dropped && state.in_hand > 0
    }

    /// Returns true if both are for the same destination.
    pub(super) fn is_to(&self, other: &Self) -> bool {
        (&self.to.interface, &self.to.destination) == (&other.to.interface, &other.to.destination)
            && self.to.is_prefix == other.to.is_prefix
    }

    /// Puts back a delivery that was begun and aborted under a grant this consumer still holds: it is the next one
    /// again, with a repeat. A relay's repeats stay the cluster's, by which it tells whether an answer was recorded.
    pub(super) fn put_back(&self, received: &Received) {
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

    /// Handles the end of the grant, or its passing to another consumer.
    fn revoke(&self, state: &mut SubscriptionInner) {
        self.drop_grant(state);
        if let Some(relay) = &mut state.relay {
            relay.revoked();
        }
        let epoch = state.epoch;
        self.revoked.send_if_modified(|revoked_epoch| {
            let later = epoch > *revoked_epoch;
            *revoked_epoch = epoch.max(*revoked_epoch);
            later
        });
    }

    /// Returns true if deliveries in hand under `epoch` must be dropped.
    pub(super) fn is_revoked(&self, epoch: u64) -> bool {
        *self.revoked.borrow() >= epoch
    }

    /// Waits until deliveries in hand under `epoch` must be dropped.
    pub(super) async fn revoked(&self, epoch: u64) {
        // The sender belongs to `self`, so it can't be gone.
        let _ = self
            .revoked
            .subscribe()
            .wait_for(|revoked_epoch| *revoked_epoch >= epoch)
            .await;
    }

    /// Takes the answers to send now, in order: an acknowledgement for each reply, that of everything handled, then the
    /// other one. Returns true if some are left for a further call.
    pub(super) fn answers(&self, answers: &mut Vec<v1::Answer>) -> bool {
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
            .partition_point(|reply| reply.0 <= state.acked);
        while let Some((sequence, note, reply)) = state
            .replies
            .get(unsent)
            .filter(|reply| reply.0 <= through)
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

    /// Returns true while answers under `epoch` still count.
    pub(super) fn is_epoch(&self, epoch: u64) -> bool {
        self.state().grant.is_some_and(|grant| grant.epoch == epoch)
    }

    /// Clears everything that belonged to the stream that ended; returns true if that included a grant.
    pub(super) fn stream_ended(&self) -> bool {
        let mut state = self.state();
        let had_grant = state.grant.is_some() || state.owns_prefix();
        self.drop_grant(&mut state);
        if state.grant_state != GrantState::Ended {
            state.grant_state = GrantState::Connecting;
        }
        had_grant
    }

    /// Handles the end of the subscription by the node.
    pub(super) fn ended(&self, reason: Reason, text: String) -> Ended {
        let refusal = if self.to.is_prefix && reason == Reason::UnknownInterface {
            let text = "subscribing to a prefix needs feature level 8, and the leader is older than version 0.7";
            Refusal::of_item(Reason::FeatureLevel.into(), text.to_owned(), 0)
        } else {
            Refusal::of_item(reason as i32, text, 0)
        };
        let mut state = self.state();
        self.revoke(&mut state);
        state.grant_state = GrantState::Connecting;
        // The leader ends the next subscription too if the prefix has another owner by then.
        if std::mem::take(&mut state.is_handing_over) && reason == Reason::Unspecified {
            return Ended::AskLater;
        }
        if reason == Reason::Unspecified && self.to.idle_after.is_some() {
            state.grant_state = GrantState::Ended;
            self.changed.notify_one();
            return Ended::ForGood;
        }
        // The position that this process remembers is void if the interface was created again. A position that the
        // receiver keeps with its own data is the receiver's business, so the error is returned.
        if reason == Reason::Position
            && self.to.position.is_none()
            && self.to.store.is_none()
            && state.handled.take().is_some()
        {
            state.earlier = None;
            return Ended::AskAgain;
        }
        // This consumer fell silent, as on a suspended machine; or a stream that it had given up was received late and
        // taken for its newest. Another consumer can't have replaced it: each draws an id of its own.
        let was_late = matches!(reason, Reason::Epoch | Reason::Replaced);
        if was_late || refusal.is_transient() {
            return Ended::AskLater;
        }
        drop(state);
        self.failed(&refusal);
        Ended::ForGood
    }

    /// Ends the subscription because the consumer can't go on.
    pub(super) fn failed(&self, refusal: &Refusal) {
        let mut state = self.state();
        self.revoke(&mut state);
        state.grant_state = GrantState::Ended;
        state.ended = Some(ConsumeError::Ended(Box::new(refusal.clone())));
        drop(state);
        self.changed.notify_one();
    }
}

impl SubscriptionInner {
    /// The last delivery already handled. It stops before one with a reply, which a position cannot carry: that one comes
    /// again, and is acknowledged without being handled.
    pub(super) fn position(&self) -> Option<Position> {
        let before_reply = self.replies.front().map_or(u64::MAX, |reply| reply.0 - 1);
        self.earlier.or(self.handled.map(|handled| Position {
            sequence: handled.sequence.min(before_reply),
            ..handled
        }))
    }

    fn owns_prefix(&self) -> bool {
        self.prefix.as_ref().is_some_and(|prefix| prefix.is_owned)
    }

    /// A hand-over holds back all deliveries except the one that a relay has begun, and still has to answer.
    pub(super) fn has_next(&self) -> bool {
        !self.queue.is_empty() && (!self.is_handing_over || self.is_under_way())
    }

    /// Returns true if there is a grant, under which nothing is in flight and no answer is left to send.
    pub(super) fn can_return_grant(&self) -> bool {
        self.grant.is_some() && self.in_hand == 0 && !self.is_under_way() && !self.has_answers()
    }

    /// Takes the reason why the subscription ended; returned only once.
    pub(super) fn take_end(&mut self) -> Option<ConsumeError> {
        self.ended.take()
    }

    /// Returns true if answers are waiting to be sent.
    pub(super) fn has_answers(&self) -> bool {
        self.grant.is_some() && (self.answer.is_some() || self.ackable() > self.acked)
    }

    /// Has an answer other than an acknowledgement sent at once.
    fn give(&mut self, sequence: u64, kind: Kind, reply: Option<ReceiverReply>) -> FlushHint {
        self.answer = Some((sequence, kind, reply));
        self.list_urgently()
    }

    fn list_urgently(&mut self) -> FlushHint {
        FlushHint {
            list: !std::mem::replace(&mut self.listed, true),
            urgent: true,
        }
    }

    fn ackable(&self) -> u64 {
        self.handled
            .map_or(0, |handled| handled.sequence)
            .min(self.received.max(self.acknowledgeable_head().unwrap_or(0)))
    }

    fn list_answers(&mut self) -> FlushHint {
        let fresh = self.ackable().saturating_sub(self.acked);
        if fresh == 0 || self.grant.is_none() {
            return FlushHint::default();
        }
        // At most as many acknowledged deliveries wait here as are still queued: so the node goes on sending before the
        // queue runs dry.
        let urgent = self.queue.is_empty() || fresh >= ACK_MAX || fresh >= self.queue.len() as u64;
        FlushHint {
            list: !std::mem::replace(&mut self.listed, true),
            urgent,
        }
    }
}

impl Grant {
    fn position(&self, sequence: u64) -> Position {
        Position {
            interface_id: self.interface_id,
            incarnation: self.incarnation,
            sequence,
        }
    }

    /// Returns true if the position belongs to the same interface and incarnation.
    fn covers(&self, position: &Position) -> bool {
        position.interface_id == self.interface_id && position.incarnation == self.incarnation
    }
}

#[cfg(test)]
mod tests;
