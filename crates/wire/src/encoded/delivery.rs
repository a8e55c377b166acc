//! Encoders for the deliveries that a node sends on the Deliver stream.

use super::EncodedMessage;
use crate::tags::v1 as tags;
use crate::v1::SkipReason;
use ordo_core::{Epoch, Header};
use uuid::Uuid;

/// Appends a `Deliveries` message to a `DeliverResponse`. `write` adds the individual deliveries with
/// [`BorrowedDelivery::write`].
#[inline]
pub fn write_deliveries<T>(
    response: &mut EncodedMessage,
    subscription: u32,
    epoch: Epoch,
    write: impl FnOnce(&mut EncodedMessage) -> T,
) -> T {
    response.message(tags::deliver_response::DELIVERIES, 0, |to| {
        to.number(tags::deliveries::SUBSCRIPTION, subscription);
        to.number(tags::deliveries::EPOCH, epoch.0);
        write(to)
    })
}

/// A [`Delivery`](crate::v1::Delivery) that borrows its fields.
#[allow(missing_docs, reason = "the fields are documented in proto/")]
pub struct BorrowedDelivery<'a> {
    pub sequence: u64,
    pub attempts: u32,
    pub content: BorrowedContent<'a>,
    pub repeats: u32,
    pub last_acknowledged: u64,
    pub resent_from: u64,
    pub resent_through: u64,
}

/// The content of a [`BorrowedDelivery`]: a message or a skip marker.
#[allow(missing_docs, reason = "the fields are documented in proto/")]
pub enum BorrowedContent<'a> {
    /// A [`DeliveredMessage`](crate::v1::DeliveredMessage).
    Message {
        message_id: Uuid,
        headers: &'a [Header],
        payload: &'a [u8],
        accepted_at_ms: u64,
        redrive_of: u64,
        corrects: u64,
        origin: u64,
        resend_of: u64,
        edits: u32,
        key: &'a [u8],
    },
    /// A [`SkipMarker`](crate::v1::SkipMarker).
    Skip {
        reason: SkipReason,
        message_id: Uuid,
        dead_letter: bool,
    },
}

impl BorrowedDelivery<'_> {
    /// Appends the delivery to a `Deliveries` message.
    #[inline]
    pub fn write(&self, deliveries: &mut EncodedMessage) {
        let payload_bytes = match self.content {
            BorrowedContent::Message { payload, .. } => payload.len(),
            BorrowedContent::Skip { .. } => 0,
        };
        deliveries.message(tags::deliveries::DELIVERIES, payload_bytes, |to| {
            to.number(tags::delivery::SEQUENCE, self.sequence);
            to.number(tags::delivery::ATTEMPTS, self.attempts);
            self.content.write(to);
            to.number(tags::delivery::REPEATS, self.repeats);
            to.number(tags::delivery::LAST_ACKNOWLEDGED, self.last_acknowledged);
            to.number(tags::delivery::RESENT_FROM, self.resent_from);
            to.number(tags::delivery::RESENT_THROUGH, self.resent_through);
        });
    }
}

impl BorrowedContent<'_> {
    #[inline]
    fn write(&self, delivery: &mut EncodedMessage) {
        match *self {
            Self::Message {
                message_id,
                headers,
                payload,
                accepted_at_ms,
                redrive_of,
                corrects,
                origin,
                resend_of,
                edits,
                key,
            } => delivery.message(tags::delivery::MESSAGE, payload.len(), |to| {
                use tags::delivered_message as tag;
                to.bytes(tag::MESSAGE_ID, message_id.as_bytes());
                to.headers(tag::HEADERS, headers);
                to.bytes(tag::PAYLOAD, payload);
                to.number(tag::ACCEPTED_AT_MS, accepted_at_ms);
                to.number(tag::REDRIVE_OF, redrive_of);
                to.number(tag::CORRECTS, corrects);
                to.number(tag::ORIGIN, origin);
                to.number(tag::RESEND_OF, resend_of);
                to.number(tag::EDITS, edits);
                to.bytes(tag::KEY, key);
            }),
            Self::Skip {
                reason,
                message_id,
                dead_letter,
            } => delivery.message(tags::delivery::SKIP, 0, |to| {
                use tags::skip_marker as tag;
                to.number(tag::REASON, reason as u64);
                to.bytes(tag::MESSAGE_ID, message_id.as_bytes());
                to.number(tag::DEAD_LETTER, dead_letter);
            }),
        }
    }
}
