//! Looks up and lists multipart orders and their items.

use super::StateReader;
use crate::calls::arguments::{limit_of, order_of};
use crate::calls::ids::bytes_of;
use crate::calls::response_size::ResponseSize;
use crate::leader::LeaderView;
use bytes::Bytes;
use ordo_core::{Interface, InterfaceId, MessageId, Order, OrderItem, Refusal};
use ordo_storage::StateStore;
use ordo_wire::convert::key_to_proto;
use ordo_wire::request::uuid_of;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::ops::Bound::{Excluded, Unbounded};
use uuid::Uuid;

/// Maximum payload bytes in one page of an order's items. A single larger item gets a page of its own.
const ITEMS_BYTES: usize = 1 << 20;

/// The result of looking up a multipart order: the sequence of a finished order, an order that is still open, or
/// neither.
pub(crate) enum OrderLookup {
    Sequence(u64),
    Open(Order),
    Unknown,
}

impl StateReader {
    pub(crate) async fn items(
        &self,
        request: v1::ListItemsRequest,
    ) -> Result<v1::ListItemsResponse, Failure> {
        let order = order_of(&request.order_id)?;
        let (interface, found) = self.find_order(&request.interface, order).await?;
        let open = match found {
            OrderLookup::Sequence(sequence) => {
                let state = v1::OrderState {
                    sequence,
                    ..v1::OrderState::default()
                };
                return Ok(v1::ListItemsResponse {
                    state: Some(state),
                    ..v1::ListItemsResponse::default()
                });
            }
            OrderLookup::Open(open) => open,
            OrderLookup::Unknown => return Err(Failure::from(&Refusal::UnknownOrder(order))),
        };
        let after = usize::try_from(request.after).unwrap_or(usize::MAX);
        let mut response = v1::ListItemsResponse {
            state: Some(v1::OrderState {
                sequence: 0,
                items: open.items.len() as u64,
                bytes: open.bytes,
            }),
            ..v1::ListItemsResponse::default()
        };
        let mut listed = Vec::new();
        let mut bytes = 0;
        for (key, item) in open.in_order().into_iter().skip(after) {
            let size = item.payload_bytes as usize;
            if request.with_payloads && bytes > 0 && bytes + size > ITEMS_BYTES {
                response.more = true;
                break;
            }
            bytes += size;
            listed.push((key, item));
        }
        let payloads = if request.with_payloads {
            self.order_parts(interface, order, &listed).await?
        } else {
            vec![Bytes::new(); listed.len()]
        };
        let items = listed.into_iter().zip(payloads);
        let items = items.map(|((key, item), payload)| v1::StoredItem {
            key: key.to_owned(),
            payload_bytes: item.payload_bytes.into(),
            payload,
        });
        response.items = items.collect();
        response.more |= ResponseSize::page().truncate(&mut response.items);
        Ok(response)
    }

    pub(crate) async fn orders(
        &self,
        request: v1::ListOrdersRequest,
    ) -> Result<v1::ListOrdersResponse, Failure> {
        let limit = limit_of(request.limit);
        let after = if request.after.is_empty() {
            MessageId(Uuid::nil())
        } else {
            MessageId(uuid_of("after", &request.after)?)
        };
        let expired = request.expired;
        let list = move |interface: &Interface, view: &LeaderView<'_>| {
            let now = interface.order_time(view.cluster_time()).0;
            let later = interface.orders.range((Excluded(after), Unbounded));
            let wanted = later.filter(|(_, order)| !expired || order.row.expired_at.is_some());
            let orders = wanted.take(limit + 1).map(|(id, order)| v1::OpenOrder {
                order_id: bytes_of(id.0),
                items: order.items.len() as u64,
                bytes: order.bytes,
                begun_at_ms: order.row.begun_at.0,
                ends_in_ms: order.row.expires.0.saturating_sub(now),
                expired_at_ms: order.row.expired_at.map_or(0, |at| at.0),
                key: key_to_proto(order.row.key.as_ref()),
            });
            let mut orders: Vec<_> = orders.collect();
            let mut more = orders.len() > limit;
            orders.truncate(limit);
            more |= ResponseSize::page().truncate(&mut orders);
            v1::ListOrdersResponse {
                orders,
                more,
                withheld: false,
            }
        };
        self.read_interface(&request.interface, false, list).await
    }

    pub(crate) async fn find_order(
        &self,
        name: &str,
        order: MessageId,
    ) -> Result<(InterfaceId, OrderLookup), Failure> {
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            // A multipart order that already has a sequence is reopened while it is being corrected, so the open order
            // takes precedence.
            let found = match (interface.orders.get(&order), interface.newest_of(order)) {
                (Some(order), _) => OrderLookup::Open(order.clone()),
                (None, Some(sequence)) => OrderLookup::Sequence(sequence.0),
                (None, None) => OrderLookup::Unknown,
            };
            (interface.id, found)
        };
        self.read_interface(name, false, look).await
    }

    /// Reads the payloads of the given items of a multipart order. Together they are no larger than one message, so
    /// they are read at once.
    pub(crate) async fn order_parts(
        &self,
        interface: InterfaceId,
        order: MessageId,
        items: &[(&str, &OrderItem)],
    ) -> Result<Vec<Bytes>, Failure> {
        let numbers: Vec<u32> = items.iter().map(|(_, item)| item.number).collect();
        let read = move |store: &StateStore| {
            let parts = numbers.into_iter();
            let parts = parts.map(|number| store.order_part(interface, order, number));
            parts.collect::<Result<Option<Vec<Bytes>>, _>>()
        };
        let parts = self.read_store(read).await?;
        // The order may have been finished or abandoned since it was looked up.
        parts.ok_or_else(|| Failure::from(&Refusal::UnknownOrder(order)))
    }
}
