//! Orders that a producer sends in parts, until they are finished and become one message.
//!
//! Memory holds the key, hash and size of each item, which is enough to detect repeats and enforce limits. The payloads
//! are in the store, where the leader reads them to assemble the message.

use super::Interface;
use crate::ids::{ClusterTime, Digest, MessageId, MessageKey, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An order that has no sequence yet: it is still being built, or was left open for too long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// When it was begun and when it ends.
    pub row: OrderRow,
    /// Its items, by the producer's key for them.
    pub items: BTreeMap<String, OrderItem>,
    /// Sum of the items' sizes in the message that the order becomes, in bytes.
    pub bytes: u64,
}

/// What is stored of an order beside its items.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderRow {
    /// Time at which it was begun, for people.
    pub begun_at: WallTime,
    /// Time after which it can't be finished by its producer, by [`Interface::order_time`].
    pub expires: ClusterTime,
    /// Time at which it was found to have been left open, for people: it is kept for an operator since.
    pub expired_at: Option<WallTime>,
    /// What it shares with other messages of one patient or order.
    pub key: Option<MessageKey>,
}

/// An item of an order. Its payload is in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderItem {
    /// Position among the items, in the order in which they came, from 0.
    pub number: u32,
    /// Hash of its payload, to tell a repetition from a conflict.
    pub digest: Digest,
    /// Length of its payload in bytes.
    pub payload_bytes: u32,
}

/// Most bytes that an item takes in its order's message beside its key and payload: tags and lengths.
const ITEM_BYTES: u64 = 16;

impl OrderItem {
    /// Size of the item in the message that its order becomes, in bytes; a little more than it takes.
    pub(crate) fn bytes(&self, key: &str) -> u64 {
        ITEM_BYTES + key.len() as u64 + u64::from(self.payload_bytes)
    }
}

impl Interface {
    /// Adds a new item to an order that has no sequence yet. Returns false if there is no such order.
    pub(crate) fn add_item(&mut self, order: MessageId, key: String, item: OrderItem) -> bool {
        let rare = &mut *self.rare;
        let Some(order) = rare.orders.get_mut(&order) else {
            return false;
        };
        let bytes = item.bytes(&key);
        order.bytes += bytes;
        rare.order_bytes += bytes;
        order.items.insert(key, item);
        true
    }

    /// Removes an order, as it was.
    pub(crate) fn remove_order(&mut self, order: MessageId) -> Option<Order> {
        let order = self.rare.orders.remove(&order)?;
        self.rare.order_bytes -= order.bytes;
        if order.row.expired_at.is_some() {
            self.rare.expired_orders -= 1;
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

    /// The items' keys in the order in which they came.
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
