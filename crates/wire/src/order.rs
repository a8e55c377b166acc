//! Recognizes the payload of a multipart order.

use crate::v1::{Order, OrderItem};
use prost::Message;

/// Returns the items of a payload that encodes a multipart order; `None` for any other payload.
#[must_use]
pub fn items_in(payload: &[u8]) -> Option<Vec<OrderItem>> {
    let order = Order::decode(payload).ok()?;
    // The decoder skips unknown fields, so many other payloads decode as an order without items. Comparing lengths
    // rules those out.
    (order.encoded_len() == payload.len()).then_some(order.items)
}
