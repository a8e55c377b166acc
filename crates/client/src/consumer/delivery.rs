//! Deliveries to a consumer, and the answers that it may give.

use super::subscription_state::{Grant, Received, Stands, SubscriptionState};
use super::{ConsumerShared, Position, SubscribeTo};
use crate::error::AnswerError;
use crate::{bounded_reason, pause_ms, uuid_of};
use bytes::Bytes;
use ordo_wire::v1::answer::Answer as Kind;
use ordo_wire::v1::delivery::Content as WireContent;
use ordo_wire::v1::{
    AnswerAck, AnswerReject, AnswerRetry, AnswerUnavailable, DeliveredMessage, Header,
    ReceiverReply, SkipMarker, SkipReason,
};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use uuid::Uuid;

/// Longest code of a receiver's reply that the protocol allows.
const CODE_BYTES_MAX: usize = 32;
/// Bytes of a whole reply that it allows.
const REPLY_BYTES_MAX: usize = 16 << 10;

/// Cuts a reply to the protocol's limits.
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

/// The receiver's answer to a delivery. Pauses are limited to a day. Reasons are for people: they must not contain
/// patient data, and are cut after 1,024 bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The delivery is done.
    Ack,
    /// The receiver answered that it can't take the message now: an attempt is counted, and it comes again after the
    /// pause.
    Retry {
        /// Pause before the next attempt.
        after: Duration,
        /// Reason for people.
        reason: String,
    },
    /// The receiver will never take the message: it becomes a dead letter for this destination.
    Reject {
        /// Reason for people.
        reason: String,
    },
    /// The receiver can't be reached: no attempt is counted, and the message comes again after the pause.
    Unavailable {
        /// Pause before the next attempt.
        after: Duration,
        /// The message may have reached the receiver: its repetition is counted, see [`Delivery::repeats`].
        sent: bool,
        /// The destination is held: it does not come again before an operator decides, whatever the pause.
        hold: bool,
        /// Reason for people.
        reason: String,
    },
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

/// One sequence of an interface, for one destination.
///
/// Dropped without an answer, it stays unacknowledged until a later one is acknowledged or the grant begins again.
pub struct Delivery {
    subscription: Arc<SubscriptionState>,
    shared: Arc<ConsumerShared>,
    received: Received,
    /// The position that [`Delivery::answer_if_behind`] has found to be behind.
    behind_at: OnceLock<Position>,
}

/// Names a delivery that was answered with a hold, for [`Consumer::resume`](super::Consumer::resume).
#[derive(Clone)]
pub struct Held {
    subscription: Arc<SubscriptionState>,
    grant: Grant,
    sequence: u64,
}

/// Content of a delivery.
#[derive(Clone, Copy)]
pub enum Content<'a> {
    /// A message.
    Message(&'a DeliveredMessage),
    /// A marker in place of a message that is not delivered.
    Skip(&'a SkipMarker),
}

impl Delivery {
    pub(super) fn new(
        subscription: Arc<SubscriptionState>,
        shared: Arc<ConsumerShared>,
        received: Received,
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

    /// A name for this delivery that outlives its answer, where that is a hold.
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

    /// Epoch of the grant: the token that a receiver fences with.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.received.grant.epoch
    }

    /// Permanent identity of this delivery: a receiver that stores it with its own data can discard repeats.
    #[must_use]
    pub fn position(&self) -> Position {
        let grant = &self.received.grant;
        Position {
            interface_id: grant.interface_id,
            incarnation: grant.incarnation,
            sequence: self.sequence(),
        }
    }

    /// The last message before this delivery that was acknowledged for the destination; 0 if none is known.
    #[must_use]
    pub fn last_acknowledged(&self) -> u64 {
        self.received.wire.last_acknowledged
    }

    /// Returns true if the receiver's [store](SubscribeTo::position_store) has had the position of
    /// [`Delivery::last_acknowledged`]. A receiver that finds no position has then lost it, and gives sequence 0 to
    /// [`Delivery::answer_if_behind`].
    #[must_use]
    pub fn expects_position(&self) -> bool {
        self.received.grant.expects_position
    }

    /// For a receiver that stores the position of every message, and of no skip marker: if `stored` shows that it has lost
    /// acknowledged messages, returns the answer to give in place of processing this one. The destination is then held,
    /// and the cluster's status names what is missing. It also returns an answer if the lost commits have come back
    /// before their copies, which the cluster then leaves out.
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

    /// Number of failed attempts so far.
    #[must_use]
    pub fn attempts(&self) -> u32 {
        self.received.wire.attempts
    }

    /// Not 0 if an earlier try may have reached the receiver: it was answered with [`Answer::Unavailable`] and `sent`,
    /// or may have been in flight without an answer. It is a lower bound on the number of such tries.
    #[must_use]
    pub fn repeats(&self) -> u32 {
        self.received.wire.repeats
    }

    /// Returns true if the interface has the circuit breaker. The leader then spaces the tries during an outage, so the
    /// pause of [`Answer::Unavailable`] need not grow. While the breaker is open, a retry counts no attempt, and a rejected
    /// message comes again.
    #[must_use]
    pub fn has_breaker(&self) -> bool {
        self.received.grant.has_breaker
    }

    /// The message, or the marker in its place.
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

    /// The message, with its origin, its key and what it redrives, corrects or sends once more; `None` for a skip marker.
    #[must_use]
    pub fn message(&self) -> Option<&DeliveredMessage> {
        match self.content() {
            Content::Message(message) => Some(message),
            Content::Skip(_) => None,
        }
    }

    /// Reason why the message is not delivered; `None` for a message.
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

    /// Identity that the producer gave the message, also for a skipped one. A redrive at the tail or a resend has a new id.
    #[must_use]
    pub fn message_id(&self) -> Uuid {
        match self.content() {
            Content::Message(message) => uuid_of(&message.message_id),
            Content::Skip(skip) => uuid_of(&skip.message_id),
        }
    }

    /// Acknowledges this delivery and all before it. Acknowledgements are gathered for a moment and sent together.
    pub fn ack(self) {
        self.acknowledge(None, None);
    }

    /// Like [`Delivery::ack`], and keeps the receiver's reply in this message's history: a `code` such as `AA`, cut after
    /// 32 bytes, and a `text`, cut after 1,024. Viewers see both, so they must not contain patient data. A handler of
    /// [`Subscription::run`](super::Subscription::run) calls this and returns [`Answer::Ack`].
    ///
    /// Each reply is stored, so give one only where the receiver said more than yes. It is not kept if the code is empty,
    /// if the delivery is already acknowledged, or by nodes before version 0.3.
    pub fn ack_with(&self, code: &str, text: impl Into<String>) {
        self.acknowledge(note_of(code, text), None);
    }

    /// Like [`Delivery::ack_with`] with the code of `reply`, and keeps the whole reply as [`Delivery::answer_with`] does.
    pub fn ack_with_reply(&self, text: impl Into<String>, reply: ReceiverReply) {
        let reply = bounded_reply(reply);
        self.acknowledge(note_of(&reply.code, text), Some(reply));
    }

    /// Like [`Delivery::ack_with`] without a text, and with a `reply` that may have another code or none.
    pub fn ack_noting(&self, code: &str, reply: ReceiverReply) {
        self.acknowledge(note_of(code, ""), Some(bounded_reply(reply)));
    }

    /// Answers with [`Answer::Retry`]. The delivery must be the first unacknowledged one; all deliveries after it are
    /// void and come again.
    ///
    /// # Errors
    /// See [`AnswerError`]; no answer was given then.
    pub fn retry(self, after: Duration, reason: impl Into<String>) -> Result<(), AnswerError> {
        self.answer(Answer::retry(after, reason))
    }

    /// Answers with [`Answer::Reject`], under the same condition as [`Delivery::retry`].
    ///
    /// # Errors
    /// See [`AnswerError`]; no answer was given then.
    pub fn reject(self, reason: impl Into<String>) -> Result<(), AnswerError> {
        self.answer(Answer::reject(reason))
    }

    /// Answers with [`Answer::Unavailable`], under the same condition as [`Delivery::retry`].
    ///
    /// # Errors
    /// See [`AnswerError`]; no answer was given then.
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
    /// See [`AnswerError`]; no answer was given then.
    pub fn unavailable_sent(
        self,
        after: Duration,
        reason: impl Into<String>,
    ) -> Result<(), AnswerError> {
        self.answer(Answer::unavailable_sent(after, reason))
    }

    /// Returns true while this delivery may be started: the cluster answered a heartbeat that was sent in the last 3 s,
    /// and no other consumer holds the grant. [`Subscription::next`](super::Subscription::next) only returns such
    /// deliveries; a handler that has to wait before it sends anything to the receiver, for a connection say, checks
    /// again.
    #[must_use]
    pub fn may_begin(&self) -> bool {
        !self.subscription.is_revoked(self.epoch()) && self.shared.lease.may_begin()
    }

    /// For a [relay](SubscribeTo::relay): like [`Delivery::may_begin`], but also false during an operator hold and once the
    /// grant's epoch or stream is over. After true, the message is under way until the cluster has recorded its answer.
    #[must_use]
    pub fn try_begin(&self) -> bool {
        self.shared.lease.may_begin() && self.subscription.try_begin(&self.received)
    }

    /// For a relay: makes this delivery a problem in the cluster's status until it is answered. The reason must not contain
    /// patient data.
    pub fn report_delay(&self, reason: impl Into<String>) {
        let hint = self
            .subscription
            .delayed(self.sequence(), bounded_reason(reason));
        self.shared.answers(&self.subscription, hint);
    }

    /// Waits until this delivery may be started. Never returns once it is revoked.
    pub async fn begin(&self) {
        let mut watch = self.shared.lease.watch();
        while !self.may_begin() {
            watch.changed().await;
        }
    }

    /// Returns when work on this delivery must stop because another consumer may get the grant soon: 5 s after the last
    /// answered heartbeat was sent, when the cluster says that the grant is over, or when
    /// [`Consumer::close`](super::Consumer::close) has waited long enough. The handler then drops its work, and may
    /// answer [`Answer::unavailable_sent`]: if this consumer still holds the grant, the delivery comes again.
    /// [`Subscription::run`](super::Subscription::run) does all of this by itself.
    pub async fn revoked(&self) {
        tokio::select! {
            biased;
            () = self.subscription.revoked(self.epoch()) => {}
            () = self.shared.lease.ended() => {}
        }
    }

    /// Puts back a delivery that was begun and aborted: if the grant still holds, it is the next one again.
    pub(super) fn put_back(self) {
        self.subscription.put_back(&self.received);
    }

    pub(super) fn is_skip(&self) -> bool {
        self.message().is_none()
    }

    /// Gives an answer as a value. Only the first answer counts.
    ///
    /// # Errors
    /// See [`AnswerError`]; no answer was given then.
    pub fn answer(&self, answer: Answer) -> Result<(), AnswerError> {
        self.give(answer, None)
    }

    /// Like [`Delivery::answer`], for a consumer that forwards messages: it also says what the receiver replied, or that
    /// it did not. The reply's body is cut after 16 KiB, and only readers get it. Leave this out for a plain acceptance.
    /// Below feature level 5 the cluster ignores the reply.
    ///
    /// # Errors
    /// See [`AnswerError`]; no answer was given then.
    pub fn answer_with(&self, answer: Answer, reply: ReceiverReply) -> Result<(), AnswerError> {
        self.give(answer, Some(bounded_reply(reply)))
    }

    fn give(&self, answer: Answer, reply: Option<ReceiverReply>) -> Result<(), AnswerError> {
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
                reason: bounded_reason(reason),
            }),
            Answer::Unavailable {
                after,
                sent,
                hold,
                reason,
            } => Kind::Unavailable(AnswerUnavailable {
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
        if let Some(hint) = self
            .subscription
            .keep(&self.received, &kind, reply.as_ref())
        {
            self.shared.answers(&self.subscription, hint);
            return Ok(());
        }
        let hint = self.subscription.answer(
            self.received.grant,
            self.received.previous,
            sequence,
            kind,
            reply,
        )?;
        self.shared.answers(&self.subscription, hint);
        Ok(())
    }

    fn acknowledge(&self, note: Option<AnswerAck>, reply: Option<ReceiverReply>) {
        let hint = self
            .subscription
            .ack(self.received.grant, self.sequence(), note, reply);
        self.shared.answers(&self.subscription, hint);
    }
}

impl Held {
    pub(super) fn to(&self) -> &SubscribeTo {
        &self.subscription.to
    }

    pub(super) fn stands(&self) -> Stands {
        self.subscription.stands(self.grant, self.sequence)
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
        let leaves = self.subscription.released();
        if leaves {
            self.shared.give_back(self.subscription.number);
        } else if self.shared.is_closing() {
            self.shared.arrived.notify_one();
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
