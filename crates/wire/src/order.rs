//! Recognizes the payload of a multipart order.

use crate::v1::{Order, OrderItem};
use prost::Message;

/// The items of a payload, if it is the encoding of an order.
#[must_use]
pub fn items_in(payload: &[u8]) -> Option<Vec<OrderItem>> {
    let order = Order::decode(payload).ok()?;
    // The decoder passes over unknown fields, so it takes many other payloads for an order without items.
    (order.encoded_len() == payload.len()).then_some(order.items)
}
