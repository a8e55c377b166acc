//! Commands for multipart orders, which a producer builds over several calls.
//!
//! A producer repeats a call whose outcome is unknown, so these commands are idempotent.

use super::Header;
use crate::ids::{Digest, InterfaceId, MessageId, MessageKey};
use crate::stored_ids::Lookup;
use bytes::Bytes;
use std::fmt;

/// Opens a multipart order.
#[derive(Clone, Debug)]
pub struct BeginOrder {
    /// The interface.
    pub interface: InterfaceId,
    /// The order's id, which becomes the message id when the order is finished.
    pub order: MessageId,
    /// The time within which the producer must finish the order, in milliseconds.
    pub ttl_ms: u64,
    /// The key of the resulting message, such as a patient id.
    pub key: Option<MessageKey>,
    /// Whether to reopen an order that is already finished, so that the repeated order can be compared as a whole with
    /// the first. Since feature level 7.
    pub reopens: bool,
}

/// Adds items to an open multipart order.
#[derive(Clone, Debug)]
pub struct AddItems {
    /// The interface.
    pub interface: InterfaceId,
    /// The order.
    pub order: MessageId,
    /// The items.
    pub items: Vec<NewItem>,
}

/// An item that a producer adds to a multipart order.
#[derive(Clone)]
pub struct NewItem {
    /// The producer's key for the item. Adding the same key with the same payload again changes nothing.
    pub key: String,
    /// The hash of the item's payload.
    pub digest: Digest,
    /// The payload.
    pub payload: Bytes,
}

impl fmt::Debug for NewItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NewItem({} bytes)", self.payload.len())
    }
}

/// Turns a multipart order into one message, which gets the next sequence.
#[derive(Clone)]
pub struct FinishOrder {
    /// The interface.
    pub interface: InterfaceId,
    /// The order.
    pub order: MessageId,
    /// The number of items that the leader assembled into `payload`. Apply refuses the command if more items have
    /// arrived since.
    pub items: u64,
    /// Hash of payload and headers.
    pub digest: Digest,
    /// The message's payload, which the leader has assembled from all items.
    pub payload: Bytes,
    /// The message's headers.
    pub headers: Vec<Header>,
    /// True if an operator, not the producer, finishes the order. Only an operator may finish an expired order.
    pub by_operator: bool,
    /// A summary of the order's contents, against which the leader checks later calls about the same order. Apply
    /// stores these bytes without interpreting them.
    pub fingerprint: Bytes,
    /// The result of the leader's lookup of this id and these contents among the ids stored on disk.
    pub lookup: Lookup,
}

impl fmt::Debug for FinishOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FinishOrder({} {})", self.interface, self.order)
    }
}

/// Deletes an unfinished multipart order with its items.
#[derive(Clone, Debug)]
pub struct AbandonOrder {
    /// The interface.
    pub interface: InterfaceId,
    /// The order.
    pub order: MessageId,
    /// True if an operator, not the producer, abandons the order. Only an operator may abandon an expired order.
    pub by_operator: bool,
}

/// Marks a multipart order as expired because its producer did not finish it in time. Proposed by the leader.
#[derive(Clone, Debug)]
pub struct ExpireOrder {
    /// The interface.
    pub interface: InterfaceId,
    /// The order.
    pub order: MessageId,
}
