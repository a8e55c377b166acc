//! Deliveries to a consumer, and the answers that it may give.

use super::subscription_state::{
    DeliveryGrant, HeldMessageStatus, ReceivedDelivery, SubscriptionState,
};
use super::{ConsumerShared, Position, SubscribeTo};
use crate::error::AnswerError;
use crate::{bounded_reason, pause_ms, uuid_of};
use bytes::Bytes;
use ordo_wire::v1::answer::Answer as Kind;
use ordo_wire::v1::delivery::Content as WireContent;
use ordo_wire::v1::{
    AnswerAck, AnswerReject, AnswerRetry, AnswerUnavailable, DelayCause, DeliveredMessage, Header,
    ReceiverReply, SkipMarker, SkipReason,
};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use uuid::Uuid;

/// The protocol's size limit for the code of a receiver's reply.
const CODE_BYTES_MAX: usize = 32;
/// The protocol's size limit for the body of a receiver's reply.
const REPLY_BYTES_MAX: usize = 16 << 10;

/// Truncates a reply's code and body to the protocol's limits, and records the body's original size.
pub(super) fn bounded_reply(mut reply: ReceiverReply) -> ReceiverReply {
    reply
        .code
        .truncate(reply.code.floor_char_boundary(CODE_BYTES_MAX));
    let bytes = u32::try_from(reply.body.len()).unwrap_or(u32::MAX);
    reply.body_bytes = reply.body_bytes.max(bytes);
    reply.body.truncate(REPLY_BYTES_MAX);
    reply
}

fn note_of(code: &str, text: impl Into<String>) -> Option<AnswerAck> {
    (!code.is_empty()).then(|| AnswerAck {
        code: code[..code.floor_char_boundary(CODE_BYTES_MAX)].to_owned(),
        text: bounded_reason(text),
    })
}

/// A consumer's answer to a delivery. Pauses are capped at one day. Reasons are human-readable, must not contain
/// patient data, and are truncated to 1,024 bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Acknowledges the delivery and all earlier ones.
    Ack,
    /// The receiver replied that it cannot take the message now. An attempt is counted, and the message is redelivered
    /// after the pause.
    Retry {
        /// Delay before the message is redelivered.
        after: Duration,
        /// Human-readable reason.
        reason: String,
    },
    /// The receiver will never take the message, which becomes a dead letter for this destination. That happens at
    /// once, even during an outage, unless the rejection is only a [bare status](AnswerBasis::BareStatus).
    Reject {
        /// Human-readable reason.
        reason: String,
    },
    /// The receiver cannot be reached. No attempt is counted, and the message is redelivered after the pause.
    Unavailable {
        /// Delay before the message is redelivered.
        after: Duration,
        /// True if the message may have reached the receiver. The redelivery then counts as a repeat; see
        /// [`Delivery::repeats`].
        sent: bool,
        /// True to put the destination on hold. The message is then not redelivered until an operator decides,
        /// regardless of `after`.
        hold: bool,
        /// Human-readable reason.
        reason: String,
    },
}

/// What an [`Answer`] rests on, for [`Delivery::answer_as`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AnswerBasis {
    /// The application has judged this very message, so a rejection is believed at once. This is the default, except
    /// for a [relay](SubscribeTo::relay).
    Application,
    /// A status that receivers also send during outages, such as HL7's AR or HTTP's 400. A rejection fails the message
    /// only once the receiver has accepted another.
    BareStatus,
    /// The program that had the message has crashed. [`Answer::unavailable_sent`] then counts toward the destination's
    /// `max_losses`.
    Crash,
}

impl Answer {
    /// Creates an [`Answer::Retry`].
    pub fn retry(after: Duration, reason: impl Into<String>) -> Self {
        Self::Retry {
            after,
            reason: reason.into(),
        }
    }

    /// Creates an [`Answer::Reject`].
    pub fn reject(reason: impl Into<String>) -> Self {
        Self::Reject {
            reason: reason.into(),
        }
    }

    /// Creates an [`Answer::Unavailable`] for a message that certainly did not reach the receiver.
    pub fn unavailable(after: Duration, reason: impl Into<String>) -> Self {
        Self::Unavailable {
            after,
            sent: false,
            hold: false,
            reason: reason.into(),
        }
    }

    /// Creates an [`Answer::Unavailable`] for a message that may have reached the receiver.
    pub fn unavailable_sent(after: Duration, reason: impl Into<String>) -> Self {
        Self::Unavailable {
            after,
            sent: true,
            hold: false,
            reason: reason.into(),
        }
    }
}

/// A message or skip marker delivered to one destination of an interface.
///
/// A delivery that is dropped without an answer stays unacknowledged until a later delivery is acknowledged, or until a
/// new grant delivers it again.
pub struct Delivery {
    subscription: Arc<SubscriptionState>,
    shared: Arc<ConsumerShared>,
    received: ReceivedDelivery,
    /// The receiver's stored position, if [`Delivery::answer_if_behind`] found a mismatch. The position is sent with
    /// the resulting hold.
    behind_at: OnceLock<Position>,
}

/// Identifies a delivery that was answered with a hold, for [`Consumer::resume`](super::Consumer::resume).
#[derive(Clone)]
pub struct Held {
    subscription: Arc<SubscriptionState>,
    grant: DeliveryGrant,
    sequence: u64,
}

/// Content of a delivery.
#[derive(Clone, Copy)]
pub enum Content<'a> {
    /// A message with its payload and headers.
    Message(&'a DeliveredMessage),
    /// A skip marker, which takes the place of a message that is not delivered.
    Skip(&'a SkipMarker),
}

impl Delivery {
    pub(super) fn new(
        subscription: Arc<SubscriptionState>,
        shared: Arc<ConsumerShared>,
        received: ReceivedDelivery,
    ) -> Self {
        Self {
            subscription,
            shared,
            received,
            behind_at: OnceLock::new(),
        }
    }

    /// Name of the interface.
    #[must_use]
    pub fn interface(&self) -> &str {
        &self.subscription.to.interface
    }

    /// Name of the destination.
    #[must_use]
    pub fn destination(&self) -> &str {
        self.subscription.to.destination_name()
    }

    /// Returns a handle that identifies this delivery after it has been answered with a hold, so that the hold can be
    /// ended later.
    #[must_use]
    pub fn held(&self) -> Held {
        Held {
            subscription: Arc::clone(&self.subscription),
            grant: self.received.grant,
            sequence: self.sequence(),
        }
    }

    /// Sequence of the message on its interface.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.received.wire.sequence
    }

    /// Epoch of the grant, which a receiver can use as a fencing token.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.received.grant.epoch
    }

    /// Returns the permanent identity of this delivery. A receiver that stores the position with its own data can
    /// discard repeats.
    #[must_use]
    pub fn position(&self) -> Position {
        let grant = &self.received.grant;
        Position {
            interface_id: grant.interface_id,
            incarnation: grant.incarnation,
            sequence: self.sequence(),
        }
    }

    /// Returns the sequence of the last message before this delivery that the destination acknowledged, or 0 if none is
    /// known.
    #[must_use]
    pub fn last_acknowledged(&self) -> u64 {
        self.received.wire.last_acknowledged
    }

    /// Returns true if the position of [`Delivery::last_acknowledged`] was once written to the receiver's
    /// [store](SubscribeTo::position_store). A receiver that then finds no stored position has lost data, and should
    /// pass sequence 0 to [`Delivery::answer_if_behind`].
    #[must_use]
    pub fn expects_position(&self) -> bool {
        self.received.grant.expects_position
    }

    /// Checks whether the receiver has lost acknowledged messages. Use this only for a receiver that stores the
    /// position of every message, but not of skip markers.
    ///
    /// If the `stored` position is behind, returns the answer to give instead of processing this delivery. The
    /// destination is then held, and the cluster's status names the missing messages. An answer is also returned if the
    /// receiver has recovered its lost messages before their resent copies arrived, so that the cluster omits those
    /// copies.
    #[must_use]
    pub fn answer_if_behind(&self, stored: Position) -> Option<Answer> {
        let own = self.position();
        let last = self.last_acknowledged();
        let wire = &self.received.wire;
        let is_behind = last > 0 && (stored.incarnation, stored.sequence) < (own.incarnation, last);
        let has_regained = stored.incarnation == own.incarnation
            && (wire.resent_from.max(1)..=wire.resent_through).contains(&stored.sequence);
        if !(is_behind || has_regained) || stored.interface_id != own.interface_id || self.is_skip()
        {
            return None;
        }
        self.behind_at.get_or_init(|| stored);
        Some(Answer::Unavailable {
            after: Duration::ZERO,
            sent: false,
            hold: true,
            reason: "the receiver is behind".to_owned(),
        })
    }

    /// Returns the number of failed attempts to deliver this message so far.
    #[must_use]
    pub fn attempts(&self) -> u32 {
        self.received.wire.attempts
    }

    /// Returns a lower bound on the number of earlier attempts that may have reached the receiver, or 0 if there were
    /// none. An attempt counts if it was answered with [`Answer::Unavailable`] and `sent`, or may have been in flight
    /// without an answer.
    #[must_use]
    pub fn repeats(&self) -> u32 {
        self.received.wire.repeats
    }

    /// Returns true if the interface has the circuit breaker enabled. The leader then spaces out the attempts during an
    /// outage, so the handler need not increase the pause of [`Answer::Unavailable`]. While the breaker is open, a
    /// retry does not count as an attempt, and a message that was rejected with a bare status is redelivered.
    #[must_use]
    pub fn has_breaker(&self) -> bool {
        self.received.grant.has_breaker
    }

    /// Returns true if retries and [bare](AnswerBasis::BareStatus) rejections fail the message only once the receiver
    /// has accepted another. False below feature level 10, and without the circuit breaker.
    #[must_use]
    pub fn needs_evidence(&self) -> bool {
        self.received.grant.needs_evidence
    }

    /// Returns the message, or the skip marker that replaces it.
    #[must_use]
    pub fn content(&self) -> Content<'_> {
        match self
            .received
            .wire
            .content
            .as_ref()
            .expect("deliveries without content are not taken over")
        {
            WireContent::Message(message) => Content::Message(message),
            WireContent::Skip(skip) => Content::Skip(skip),
        }
    }

    /// Returns the whole message, including its origin, its key, and the sequence that it redrives, corrects or
    /// resends; `None` for a skip marker.
    #[must_use]
    pub fn message(&self) -> Option<&DeliveredMessage> {
        match self.content() {
            Content::Message(message) => Some(message),
            Content::Skip(_) => None,
        }
    }

    /// Returns why the message was skipped, or `None` if this delivery is not a skip marker.
    #[must_use]
    pub fn skip_reason(&self) -> Option<SkipReason> {
        match self.content() {
            Content::Message(_) => None,
            Content::Skip(skip) => Some(skip.reason()),
        }
    }

    /// Payload of the message; empty for a skip marker.
    #[must_use]
    pub fn payload(&self) -> &Bytes {
        static EMPTY: Bytes = Bytes::new();
        self.message().map_or(&EMPTY, |message| &message.payload)
    }

    /// Headers of the message; none for a skip marker.
    #[must_use]
    pub fn headers(&self) -> &[Header] {
        self.message().map_or(&[], |message| &message.headers)
    }

    /// Returns the id that the producer gave the message, even if the message was skipped. A redrive at the tail or a
    /// resend has a new id.
    #[must_use]
    pub fn message_id(&self) -> Uuid {
        match self.content() {
            Content::Message(message) => uuid_of(&message.message_id),
            Content::Skip(skip) => uuid_of(&skip.message_id),
        }
    }

    /// Acknowledges this delivery and all earlier ones. Acknowledgments are batched briefly before they are sent.
    pub fn ack(self) {
        self.acknowledge(None, None);
    }

    /// Like [`Delivery::ack`], but also records the receiver's reply in the message's history: a `code` such as `AA`,
    /// truncated to 32 bytes, and a `text`, truncated to 1,024. Viewers see both, so they must not contain patient
    /// data. A handler of [`Subscription::run`](super::Subscription::run) can call this and then return
    /// [`Answer::Ack`].
    ///
    /// Every reply takes storage, so record one only if it says more than a plain acceptance. The reply is not recorded
    /// if the code is empty, or if the delivery is already acknowledged.
    pub fn ack_with(&self, code: &str, text: impl Into<String>) {
        self.acknowledge(note_of(code, text), None);
    }

    /// Like [`Delivery::ack_with`] with the code of `reply`, but also stores the whole reply, as
    /// [`Delivery::answer_with`] does.
    pub fn ack_with_reply(&self, text: impl Into<String>, reply: ReceiverReply) {
        let reply = bounded_reply(reply);
        self.acknowledge(note_of(&reply.code, text), Some(reply));
    }

    /// Like [`Delivery::ack_with`] with an empty text, but also stores `reply`, whose own code may differ from `code`
    /// or be empty.
    pub fn ack_noting(&self, code: &str, reply: ReceiverReply) {
        self.acknowledge(note_of(code, ""), Some(bounded_reply(reply)));
    }

    /// Answers with [`Answer::Retry`]. This must be the first unacknowledged delivery. All later deliveries become
    /// invalid and are redelivered.
    ///
    /// # Errors
    /// See [`AnswerError`]. On error, no answer is sent.
    pub fn retry(self, after: Duration, reason: impl Into<String>) -> Result<(), AnswerError> {
        self.answer(Answer::retry(after, reason))
    }

    /// Answers with [`Answer::Reject`]. As for [`Delivery::retry`], this must be the first unacknowledged delivery.
    ///
    /// # Errors
    /// See [`AnswerError`]. On error, no answer is sent.
    pub fn reject(self, reason: impl Into<String>) -> Result<(), AnswerError> {
        self.answer(Answer::reject(reason))
    }

    /// Answers with [`Answer::Unavailable`]. As for [`Delivery::retry`], this must be the first unacknowledged
    /// delivery.
    ///
    /// # Errors
    /// See [`AnswerError`]. On error, no answer is sent.
    pub fn unavailable(
        self,
        after: Duration,
        reason: impl Into<String>,
    ) -> Result<(), AnswerError> {
        self.answer(Answer::unavailable(after, reason))
    }

    /// Like [`Delivery::unavailable`], for a message that may have reached the receiver.
    ///
    /// # Errors
    /// See [`AnswerError`]. On error, no answer is sent.
    pub fn unavailable_sent(
        self,
        after: Duration,
        reason: impl Into<String>,
    ) -> Result<(), AnswerError> {
        self.answer(Answer::unavailable_sent(after, reason))
    }

    /// Returns true while this delivery may be started: the cluster answered a heartbeat that was sent in the last 3 s,
    /// and no other consumer holds the grant. [`Subscription::next`](super::Subscription::next) only returns such
    /// deliveries, but a handler that waits before sending to the receiver, for example for a connection, should check
    /// again.
    #[must_use]
    pub fn may_begin(&self) -> bool {
        !self.subscription.is_revoked(self.epoch()) && self.shared.lease.may_begin()
    }

    /// Marks this delivery as started by a [relay](SubscribeTo::relay), and returns true if the relay may send it. Like
    /// [`Delivery::may_begin`], but also returns false during an operator hold, and once the grant's epoch or stream
    /// has ended. After a result of true, the message counts as possibly sent until the cluster has recorded its
    /// answer.
    #[must_use]
    pub fn try_begin(&self) -> bool {
        self.shared.lease.may_begin() && self.subscription.try_begin(&self.received)
    }

    /// Reports that a relay's delivery is taking too long. The cluster's status shows a problem until the delivery is
    /// answered. The reason must not contain patient data.
    pub fn report_delay(&self, cause: DelayCause, reason: impl Into<String>) {
        let hint = self
            .subscription
            .report_delay(self.sequence(), cause, bounded_reason(reason));
        self.shared.schedule_answers(&self.subscription, hint);
    }

    /// Waits until this delivery may be started. Never returns if the delivery has been revoked.
    pub async fn begin(&self) {
        let mut watch = self.shared.lease.watch();
        while !self.may_begin() {
            watch.changed().await;
        }
    }

    /// Waits until work on this delivery must stop, because another consumer may soon get the grant. That happens 5 s
    /// after the last answered heartbeat was sent, when the cluster ends the grant, or when
    /// [`Consumer::close`](super::Consumer::close) times out.
    ///
    /// The handler must then abort its work, and may answer [`Answer::unavailable_sent`]. If this consumer still holds
    /// the grant, the message is redelivered. [`Subscription::run`](super::Subscription::run) does all of this
    /// automatically.
    pub async fn revoked(&self) {
        tokio::select! {
            biased;
            () = self.subscription.revoked(self.epoch()) => {}
            () = self.shared.lease.ended() => {}
        }
    }

    /// Requeues a delivery whose handler was aborted. If the grant is still valid, the delivery is the next to be
    /// handled again.
    pub(super) fn put_back(self) {
        self.subscription.put_back(&self.received);
    }

    pub(super) fn is_skip(&self) -> bool {
        self.message().is_none()
    }

    /// Sends the given [`Answer`]. Only the first answer to a delivery counts.
    ///
    /// # Errors
    /// See [`AnswerError`]. On error, no answer is sent.
    pub fn answer(&self, answer: Answer) -> Result<(), AnswerError> {
        self.answer_as(self.usual_basis(), answer, None)
    }

    /// Like [`Delivery::answer`], but also records the receiver's reply, or the fact that there was none, for a
    /// consumer that forwards messages. Do not use this for a plain acceptance.
    ///
    /// The reply's body is truncated to 16 KiB, and is visible only with the role `reader`.
    ///
    /// # Errors
    /// See [`AnswerError`]. On error, no answer is sent.
    pub fn answer_with(&self, answer: Answer, reply: ReceiverReply) -> Result<(), AnswerError> {
        self.answer_as(self.usual_basis(), answer, Some(reply))
    }

    fn usual_basis(&self) -> AnswerBasis {
        if self.subscription.to.is_relay {
            AnswerBasis::BareStatus
        } else {
            AnswerBasis::Application
        }
    }

    /// Like [`Delivery::answer`], or with a `reply` like [`Delivery::answer_with`], but also says what the answer rests
    /// on.
    ///
    /// # Errors
    /// See [`AnswerError`]. On error, no answer is sent.
    pub fn answer_as(
        &self,
        basis: AnswerBasis,
        answer: Answer,
        reply: Option<ReceiverReply>,
    ) -> Result<(), AnswerError> {
        let reply = reply.map(bounded_reply);
        let kind = match answer {
            Answer::Ack => {
                self.acknowledge(None, reply);
                return Ok(());
            }
            Answer::Retry { after, reason } => Kind::Retry(AnswerRetry {
                after_ms: pause_ms(after),
                reason: bounded_reason(reason),
            }),
            Answer::Reject { reason } => Kind::Reject(AnswerReject {
                is_own: basis == AnswerBasis::Application,
                reason: bounded_reason(reason),
            }),
            Answer::Unavailable {
                after,
                sent,
                hold,
                reason,
            } => Kind::Unavailable(AnswerUnavailable {
                has_crashed: sent && basis == AnswerBasis::Crash,
                after_ms: pause_ms(after),
                reason: bounded_reason(reason),
                sent,
                hold,
                stored: self.behind_at.get().copied().map(Position::to_wire),
            }),
        };
        let sequence = self.sequence();
        if self.is_skip() {
            return Err(AnswerError::SkipMarker { sequence });
        }
        if let Some(hint) =
            self.subscription
                .keep_relay_answer(&self.received, &kind, reply.as_ref())
        {
            self.shared.schedule_answers(&self.subscription, hint);
            return Ok(());
        }
        let hint = self.subscription.answer(
            self.received.grant,
            self.received.previous,
            sequence,
            kind,
            reply,
        )?;
        self.shared.schedule_answers(&self.subscription, hint);
        Ok(())
    }

    fn acknowledge(&self, note: Option<AnswerAck>, reply: Option<ReceiverReply>) {
        let hint = self.subscription.ack(
            self.received.grant,
            self.received.previous,
            self.sequence(),
            note,
            reply,
        );
        self.shared.schedule_answers(&self.subscription, hint);
    }
}

impl Held {
    pub(super) fn to(&self) -> &SubscribeTo {
        &self.subscription.to
    }

    pub(super) fn status(&self) -> HeldMessageStatus {
        self.subscription.held_status(self.grant, self.sequence)
    }
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Held")
            .field("interface", &self.subscription.to.interface)
            .field("sequence", &self.sequence)
            .finish_non_exhaustive()
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        let leaves = self.subscription.finish_delivery();
        if leaves {
            self.shared.return_grant(self.subscription.number);
        } else if self.shared.is_closing() {
            self.shared.wake_task.notify_one();
        }
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("interface", &self.interface())
            .field("destination", &self.destination())
            .field("sequence", &self.sequence())
            .field("epoch", &self.epoch())
            .field("skip", &self.skip_reason())
            .field("payload_bytes", &self.payload().len())
            .finish_non_exhaustive()
    }
}
