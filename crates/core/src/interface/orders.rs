//! Multipart orders, which a producer sends in parts and which become one message when finished.
//!
//! Memory holds the key, hash and size of each item, which is enough to detect duplicates and enforce limits. The
//! payloads are in the store, where the leader reads them to assemble the message.

use super::Interface;
use crate::ids::{ClusterTime, Digest, MessageId, MessageKey, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A multipart order that has not become a message yet, because it is still open or has expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// The order's stored metadata: start time, expiry and key.
    pub row: OrderRow,
    /// The order's items, by the key that the producer gave each item.
    pub items: BTreeMap<String, OrderItem>,
    /// Sum of the items' sizes in the message that the order becomes, in bytes.
    pub bytes: u64,
}

/// The stored metadata of a multipart order. The items are separate rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderRow {
    /// The wall-clock time at which the order was begun, for display.
    pub begun_at: WallTime,
    /// The deadline for the producer to finish the order, on the clock of [`Interface::order_time`].
    pub expires: ClusterTime,
    /// The wall-clock time at which the order was marked as expired, for display. An expired order is kept for an
    /// operator.
    pub expired_at: Option<WallTime>,
    /// The key of the resulting message, such as a patient id.
    pub key: Option<MessageKey>,
}

/// An item of a multipart order. The item's payload is in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderItem {
    /// The item's zero-based position in arrival order.
    pub number: u32,
    /// The hash of the item's payload, which distinguishes a duplicate from a conflicting item with the same key.
    pub digest: Digest,
    /// The length of the item's payload in bytes.
    pub payload_bytes: u32,
}

/// The maximum encoding overhead (tags and lengths) of one item in the assembled message, in bytes.
const ITEM_OVERHEAD_BYTES: u64 = 16;

impl OrderItem {
    /// Returns an upper bound on the item's size in the assembled message, in bytes.
    pub(crate) fn bytes(&self, key: &str) -> u64 {
        ITEM_OVERHEAD_BYTES + key.len() as u64 + u64::from(self.payload_bytes)
    }
}

impl Interface {
    /// Adds a new item to an unfinished multipart order. Returns false if there is no such order.
    pub(crate) fn add_item(&mut self, order: MessageId, key: String, item: OrderItem) -> bool {
        let extras = &mut *self.extras;
        let Some(order) = extras.orders.get_mut(&order) else {
            return false;
        };
        let bytes = item.bytes(&key);
        order.bytes += bytes;
        extras.order_bytes += bytes;
        order.items.insert(key, item);
        true
    }

    /// Removes and returns a multipart order, and updates the interface's totals.
    pub(crate) fn remove_order(&mut self, order: MessageId) -> Option<Order> {
        let order = self.extras.orders.remove(&order)?;
        self.extras.order_bytes -= order.bytes;
        if order.row.expired_at.is_some() {
            self.extras.expired_orders -= 1;
        }
        Some(order)
    }
}

impl Order {
    pub(crate) fn new(row: OrderRow) -> Self {
        Self {
            row,
            items: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Returns the items with their keys, in arrival order.
    #[must_use]
    pub fn in_order(&self) -> Vec<(&str, &OrderItem)> {
        let mut items: Vec<_> = self
            .items
            .iter()
            .map(|(key, item)| (&**key, item))
            .collect();
        items.sort_unstable_by_key(|(_, item)| item.number);
        items
    }
}
