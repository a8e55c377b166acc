//! Views of multipart orders, which a producer builds over several calls, and of their items.

use ordo_client::proto;
use ordo_format::Row;
use ordo_format::values::key_text;
use serde::Serialize;
use utoipa::ToSchema;

use super::{bytes, contents, span, time, uuid};

/// An item of an order, in a list.
#[derive(Debug, Serialize, ToSchema)]
pub struct ItemRow {
    /// The item's key.
    pub key: String,
    /// Size of the payload.
    pub payload_bytes: u64,
}

impl From<proto::StoredItem> for ItemRow {
    fn from(wire: proto::StoredItem) -> Self {
        Self {
            key: wire.key,
            payload_bytes: wire.payload_bytes,
        }
    }
}

impl Row for ItemRow {
    const HEADINGS: &'static [&'static str] = &["item", ">payload"];

    fn cells(&self) -> Vec<String> {
        vec![self.key.clone(), bytes(self.payload_bytes)]
    }
}

/// An unfinished multipart order, in a list.
#[derive(Debug, Serialize, ToSchema)]
pub struct OrderRow {
    /// The order's id.
    pub order: String,
    /// Number of items.
    pub items: u64,
    /// Total size of the items.
    pub bytes: u64,
    /// When it was begun, in milliseconds since 1970.
    pub begun_at_ms: u64,
    /// Time that the producer has left to finish the order.
    pub ends_in_ms: u64,
    /// When it expired, in milliseconds since 1970; 0 if it has not.
    pub expired_at_ms: u64,
    /// The message's key; empty if it has none, or if it is withheld.
    pub key: String,
    /// True if contents are empty because the caller lacks the role `reader`.
    pub withheld: bool,
}

impl OrderRow {
    /// Converts a multipart order whose key the node may have withheld.
    pub fn new(wire: proto::OpenOrder, withheld: bool) -> Self {
        Self {
            order: uuid(&wire.order_id),
            items: wire.items,
            bytes: wire.bytes,
            begun_at_ms: wire.begun_at_ms,
            ends_in_ms: wire.ends_in_ms,
            expired_at_ms: wire.expired_at_ms,
            key: key_text(&wire.key),
            withheld,
        }
    }
}

impl Row for OrderRow {
    const HEADINGS: &'static [&'static str] =
        &["order", ">items", ">size", "begun", "until", "key"];

    fn cells(&self) -> Vec<String> {
        let until = match self.expired_at_ms {
            0 => format!("{} left", span(self.ends_in_ms)),
            at => format!("expired at {}", time(at)),
        };
        vec![
            self.order.clone(),
            self.items.to_string(),
            bytes(self.bytes),
            time(self.begun_at_ms),
            until,
            contents(&self.key, self.withheld),
        ]
    }
}
