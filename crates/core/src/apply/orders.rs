//! Multipart orders: `BeginOrder`, `AddItems`, `FinishOrder`, `AbandonOrder` and `ExpireOrder`.
//!
//! An order gets a sequence only when it is finished, so workers and consumers never see a partial order. After that,
//! every call about the order is answered with this sequence, and the leader compares the call with the order's stored
//! fingerprint. If the order's dead letter is discarded, the producer may begin the order again as a correction
//! (guarantee 4).

use super::{CommandContext, InterfaceContext};
use crate::command::{AbandonOrder, AddItems, BeginOrder, ExpireOrder, FinishOrder, Ingest};
use crate::effect::Effect;
use crate::ids::{ClusterTime, MessageId, Sequence};
use crate::interface::{IngestMatch, Order, OrderItem, OrderRow};
use crate::level::FeatureLevel;
use crate::limits::{ORDER_ITEMS_MAX, ORDERS_MAX};
use crate::mutation::{Key, Row};
use crate::reply::{Refusal, Reply};
use crate::stored_ids::Lookup;
use bytes::Bytes;
use std::collections::BTreeMap;

impl CommandContext<'_> {
    pub(super) fn begin_order(&mut self, command: BeginOrder) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let order = command.order;
        let corrects = context.level >= FeatureLevel::ORDER_CORRECTIONS
            && context.interface.may_be_corrected(order);
        if !corrects
            && !command.reopens
            && let Some(sequence) = context.finished_as(order)
        {
            return Ok(Reply::Ordered { sequence });
        }
        if context.interface.orders.contains_key(&order) {
            return context.open_order(order, false).map(Order::reply);
        }
        context.interface.check_takes_messages()?;
        let count = context.interface.orders.len();
        if count >= ORDERS_MAX {
            return Err(Refusal::OrdersFull(count));
        }
        let row = OrderRow {
            begun_at: context.clock.wall_time,
            expires: context.order_time().after_ms(command.ttl_ms),
            expired_at: None,
            key: command.key,
        };
        context.put_order(order, row.clone());
        let begun = Order::new(row);
        let reply = begun.reply();
        context.interface.extras.orders.insert(order, begun);
        Ok(reply)
    }

    /// Adds items to an open multipart order, either all or none. An item that is already present with the same
    /// contents is ignored.
    pub(super) fn add_items(&mut self, command: &mut AddItems) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let id = command.order;
        if let Some(sequence) = context.finished_as(id) {
            return Ok(Reply::Ordered { sequence });
        }
        let bytes_max = u64::from(context.interface.config.payload_bytes_max);
        let order = context.open_order(id, false)?;
        let mut new: BTreeMap<String, (OrderItem, Bytes)> = BTreeMap::new();
        let mut bytes = order.bytes;
        for item in command.items.drain(..) {
            let known = new.get(&item.key).map(|(known, _)| known);
            let known = known.or_else(|| order.items.get(&item.key));
            match context.rules.known_item(known) {
                Some(known) if known.digest == item.digest => continue,
                Some(_) => return Err(Refusal::ConflictingItem(item.key)),
                None => {}
            }
            let stored = OrderItem {
                number: u32::try_from(order.items.len() + new.len())
                    .expect("an order has at most 10,000 items"),
                digest: item.digest,
                payload_bytes: u32::try_from(item.payload.len())
                    .expect("an item is within its limit when proposed"),
            };
            bytes += stored.bytes(&item.key);
            new.insert(item.key, (stored, item.payload));
        }
        let all = context.interface.order_bytes + bytes - order.bytes;
        if all > context.interface.config.dead_letter_bytes_max {
            return Err(Refusal::OrdersLarge(all));
        }
        let items = order.items.len() + new.len();
        if items > ORDER_ITEMS_MAX || bytes > bytes_max {
            return Err(Refusal::OrderFull {
                items,
                bytes,
                bytes_max,
            });
        }
        for (key, (item, payload)) in new {
            let interface = context.interface.id;
            let at = item.number;
            context.put(Key::OrderPart(interface, id, at), Row::OrderPart(payload));
            context.put(
                Key::OrderItem(interface, id, at),
                Row::OrderItem(key.clone(), item),
            );
            context.interface.add_item(id, key, item);
        }
        context.open_order(id, false).map(Order::reply)
    }

    /// Turns a multipart order into a message with a sequence. The leader has assembled the payload from the items. The
    /// command says how many items that included, and is refused if more have been added since.
    pub(super) fn finish_order(&mut self, command: FinishOrder) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let id = command.order;
        if let Some(sequence) = context.finished_as(id) {
            return Ok(Reply::Ordered { sequence });
        }
        let order = context.open_order(id, command.by_operator)?;
        let given = command.items;
        let item_count = order.items.len() as u64;
        if !context.rules.is_order_complete(given, item_count) {
            return Err(Refusal::OrderItems { given, item_count });
        }
        let key = order.row.key.clone();
        if let Lookup::Found(sequence) = command.lookup {
            context.remove_order(id);
            return Ok(Reply::Ordered { sequence });
        }
        let (message_id, corrects) = match context.interface.match_ingest(id, command.digest) {
            IngestMatch::New => (id, None),
            IngestMatch::Correction(old) => (context.derived_id(id)?, Some(old)),
            IngestMatch::Known { sequence, .. }
                if context.interface.digest_of(sequence) == Some(command.digest) =>
            {
                context.remove_order(id);
                return Ok(Reply::Ordered { sequence });
            }
            IngestMatch::Known { sequence, .. } => {
                return Err(Refusal::ConflictingPayload(sequence));
            }
        };
        context.remove_order(id);
        let message = &mut Ingest {
            interface: command.interface,
            message_id,
            digest: command.digest,
            payload: command.payload,
            headers: command.headers,
            numbered: None,
            session: None,
            key,
            lookup: command.lookup,
            awaits_verdict: false,
        };
        context.store_id(id, message);
        let reply = match corrects {
            Some(old) => context.accept_correction(message, id, old),
            None => context.accept(message, true),
        };
        let Reply::Ingested { sequence, .. } = reply else {
            return Ok(reply);
        };
        if context.level >= FeatureLevel::ORDER_CORRECTIONS {
            let row = Row::Fingerprint(command.fingerprint);
            context.put(Key::Fingerprint(command.interface, sequence), row);
        }
        Ok(Reply::Ordered { sequence })
    }

    pub(super) fn abandon_order(&mut self, command: &AbandonOrder) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let id = command.order;
        if let Some(sequence) = context.finished_as(id) {
            return Ok(Reply::Ordered { sequence });
        }
        if context.interface.orders.contains_key(&id) {
            context.open_order(id, command.by_operator)?;
            context.remove_order(id);
        }
        Ok(Reply::Done)
    }

    /// Marks a multipart order as expired once its time to live has passed. The order is kept until an operator
    /// finishes or abandons it.
    pub(super) fn expire_order(&mut self, command: &ExpireOrder) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let id = command.order;
        let clock = context.clock;
        let now = context.order_time();
        let order = context.interface.extras.orders.get_mut(&id);
        let order = order.filter(|order| order.row.expired_at.is_none());
        let Some(order) = order.filter(|order| order.row.expires <= now) else {
            return Err(Refusal::UnknownOrder(id));
        };
        order.row.expired_at = Some(clock.wall_time);
        let row = order.row.clone();
        context.interface.extras.expired_orders += 1;
        context.put_order(id, row);
        Ok(Reply::Done)
    }
}

impl InterfaceContext<'_> {
    fn order_time(&self) -> ClusterTime {
        self.interface.order_time(self.clock.cluster_time)
    }

    /// Returns the sequence of a finished multipart order. Returns `None` if the order is unknown or open, which
    /// includes an order reopened for a correction or a comparison.
    fn finished_as(&self, id: MessageId) -> Option<Sequence> {
        let sequence = self.interface.newest_of(id);
        if self.interface.orders.contains_key(&id) {
            None
        } else {
            sequence
        }
    }

    /// Returns an unfinished multipart order that the caller may change. An expired order is refused unless `by_hand`
    /// says that the caller is an operator.
    fn open_order(&self, id: MessageId, by_hand: bool) -> Result<&Order, Refusal> {
        let order = self.interface.orders.get(&id);
        let order = order.ok_or(Refusal::UnknownOrder(id))?;
        let is_over = order.row.expired_at.is_some() || order.row.expires <= self.order_time();
        if is_over && !by_hand {
            Err(Refusal::OrderExpired(id))
        } else {
            Ok(order)
        }
    }

    fn put_order(&mut self, id: MessageId, row: OrderRow) {
        let interface = self.interface.id;
        self.put(Key::Order(interface, id), Row::Order(row));
        self.emit_effect(Effect::Order {
            interface,
            order: id,
        });
    }

    fn remove_order(&mut self, id: MessageId) {
        let interface = self.interface.id;
        let Some(order) = self.interface.remove_order(id) else {
            return;
        };
        self.emit_effect(Effect::Order {
            interface,
            order: id,
        });
        self.delete(Key::Order(interface, id));
        for item in order.items.values() {
            self.delete(Key::OrderItem(interface, id, item.number));
            self.delete(Key::OrderPart(interface, id, item.number));
        }
    }
}

impl Order {
    /// Builds the reply that reports the order's current item count and size.
    fn reply(&self) -> Reply {
        Reply::Order {
            items: self.items.len() as u64,
            bytes: self.bytes,
        }
    }
}
