//! Commands about orders that come in parts.
//!
//! A producer repeats a call whose outcome it does not know, so a repeated command changes nothing.

use super::Header;
use crate::ids::{Digest, InterfaceId, MessageId, MessageKey};
use crate::stored_ids::Lookup;
use bytes::Bytes;
use std::fmt;

/// Begins an order that comes in parts.
#[derive(Clone, Debug)]
pub struct BeginOrder {
    /// The interface.
    pub interface: InterfaceId,
    /// The order's id, which its message will have.
    pub order: MessageId,
    /// Time that its producer has to finish it, in milliseconds.
    pub ttl_ms: u64,
    /// What it shares with other messages of one patient or order.
    pub key: Option<MessageKey>,
    /// Opens the order even if it is finished, so that a repeat can be compared as a whole. Since feature level 7.
    pub reopens: bool,
}

/// Adds items to an order.
#[derive(Clone, Debug)]
pub struct AddItems {
    /// The interface.
    pub interface: InterfaceId,
    /// The order.
    pub order: MessageId,
    /// The items.
    pub items: Vec<NewItem>,
}

/// An item as it comes.
#[derive(Clone)]
pub struct NewItem {
    /// The producer's key for it: one that comes again with the same payload changes nothing.
    pub key: String,
    /// Hash of its payload.
    pub digest: Digest,
    /// The payload.
    pub payload: Bytes,
}

impl fmt::Debug for NewItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NewItem({} bytes)", self.payload.len())
    }
}

/// Makes an order one message, with a sequence.
#[derive(Clone)]
pub struct FinishOrder {
    /// The interface.
    pub interface: InterfaceId,
    /// The order.
    pub order: MessageId,
    /// Number of the items that the payload has: others may have come since the leader read them.
    pub items: u64,
    /// Hash of payload and headers.
    pub digest: Digest,
    /// All items in one payload.
    pub payload: Bytes,
    /// The message's headers.
    pub headers: Vec<Header>,
    /// True if an operator finishes an order whose time was over.
    pub by_hand: bool,
    /// What the leader compares later calls about this order with. Apply stores it without reading it.
    pub fingerprint: Bytes,
    /// What the store knows of an order with this id and these contents.
    pub lookup: Lookup,
}

impl fmt::Debug for FinishOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FinishOrder({} {})", self.interface, self.order)
    }
}

/// Deletes an order with its items.
#[derive(Clone, Debug)]
pub struct AbandonOrder {
    /// The interface.
    pub interface: InterfaceId,
    /// The order.
    pub order: MessageId,
    /// True if an operator discards an order whose time was over.
    pub by_hand: bool,
}

/// Ends the time in which a producer may finish an order. Proposed by the leader.
#[derive(Clone, Debug)]
pub struct ExpireOrder {
    /// The interface.
    pub interface: InterfaceId,
    /// The order.
    pub order: MessageId,
}
