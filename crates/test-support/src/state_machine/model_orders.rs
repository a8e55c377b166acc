//! The reference model of multipart orders. An order is a list of items, and gets a sequence only when it is finished.

use super::levels;
use super::model::InterfaceModel;
use ordo_core::limits::ORDER_ITEMS_MAX;
use ordo_core::{
    AbandonOrder, AddItems, BeginOrder, Digest, ExpireOrder, FinishOrder, Ingest, MessageId,
    MessageKey, Refusal, Reply, Sequence,
};

#[derive(Clone, Debug)]
pub struct OrderModel {
    pub id: MessageId,
    pub until: u64,
    pub expired: bool,
    pub key: Option<MessageKey>,
    /// The items in order of arrival, as (key, digest, payload length).
    pub items: Vec<(String, Digest, usize)>,
}

impl OrderModel {
    /// Returns the size of the message that the order will become, counting 16 bytes per item for tags and lengths.
    pub fn bytes(&self) -> u64 {
        let bytes = self.items.iter();
        bytes
            .map(|(key, _, bytes)| (16 + key.len() + bytes) as u64)
            .sum()
    }

    fn reply(&self) -> Reply {
        Reply::Order {
            items: self.items.len() as u64,
            bytes: self.bytes(),
        }
    }
}

impl InterfaceModel {
    fn ordered(&self, id: MessageId) -> Option<Reply> {
        if self.orders.iter().any(|order| order.id == id) {
            return None;
        }
        let newest = self.variants(id).last().copied();
        let sequence = newest.or_else(|| self.known(id))?;
        Some(Reply::Ordered {
            sequence: Sequence(sequence),
        })
    }

    fn order(&mut self, id: MessageId, now: u64, by_hand: bool) -> Result<usize, Refusal> {
        let at = self.orders.iter().position(|order| order.id == id);
        let at = at.ok_or(Refusal::UnknownOrder(id))?;
        let over = self.orders[at].expired || self.orders[at].until <= now;
        if over && !by_hand {
            Err(Refusal::OrderExpired(id))
        } else {
            Ok(at)
        }
    }

    pub fn begin_order(&mut self, c: &BeginOrder, now: u64) -> Result<Reply, Refusal> {
        let newest = self.variants(c.order).last().and_then(|s| self.message(*s));
        let corrects =
            self.level >= levels::ORDER_CORRECTIONS && newest.is_some_and(|m| m.discarded);
        if !corrects
            && !c.reopens
            && let Some(ordered) = self.ordered(c.order)
        {
            return Ok(ordered);
        }
        if !self.orders.iter().any(|order| order.id == c.order) {
            self.orders.push(OrderModel {
                id: c.order,
                until: now + c.ttl_ms,
                expired: false,
                key: c.key.clone(),
                items: Vec::new(),
            });
            return Ok(self.orders[self.orders.len() - 1].reply());
        }
        let at = self.order(c.order, now, false)?;
        Ok(self.orders[at].reply())
    }

    pub fn add_items(&mut self, c: &AddItems, now: u64) -> Result<Reply, Refusal> {
        if let Some(ordered) = self.ordered(c.order) {
            return Ok(ordered);
        }
        let at = self.order(c.order, now, false)?;
        let mut after = self.orders[at].clone();
        for item in &c.items {
            let there = after.items.iter().find(|(key, _, _)| *key == item.key);
            match there {
                Some((_, digest, _)) if *digest == item.digest => {}
                Some(_) => return Err(Refusal::ConflictingItem(item.key.clone())),
                None => {
                    let item = (item.key.clone(), item.digest, item.payload.len());
                    after.items.push(item);
                }
            }
        }
        let others = self.orders.iter().filter(|order| order.id != c.order);
        let all = others.map(OrderModel::bytes).sum::<u64>() + after.bytes();
        if all > self.config.dead_letter_bytes_max {
            return Err(Refusal::OrdersLarge(all));
        }
        let items = after.items.len();
        let bytes = after.bytes();
        let bytes_max = u64::from(self.config.payload_bytes_max);
        if items > ORDER_ITEMS_MAX || bytes > bytes_max {
            return Err(Refusal::OrderFull {
                items,
                bytes,
                bytes_max,
            });
        }
        self.orders[at] = after;
        Ok(self.orders[at].reply())
    }

    pub fn finish_order(&mut self, c: &FinishOrder, now: u64) -> Result<Reply, Refusal> {
        if let Some(ordered) = self.ordered(c.order) {
            return Ok(ordered);
        }
        let at = self.order(c.order, now, c.by_operator)?;
        let given = c.items;
        let item_count = self.orders[at].items.len() as u64;
        if given != item_count {
            return Err(Refusal::OrderItems { given, item_count });
        }
        let order = self.orders.remove(at);
        let message = Ingest {
            interface: c.interface,
            message_id: c.order,
            digest: c.digest,
            payload: c.payload.clone(),
            headers: c.headers.clone(),
            numbered: None,
            session: None,
            key: order.key.clone(),
            lookup: c.lookup,
            awaits_verdict: false,
        };
        let reply = self.ingest_as(&message, None);
        if reply.is_err() {
            self.orders.insert(at, order);
        }
        match reply? {
            Reply::Ingested { sequence, .. } => Ok(Reply::Ordered { sequence }),
            other => panic!("a new message was answered with {other:?}"),
        }
    }

    pub fn abandon_order(&mut self, c: &AbandonOrder, now: u64) -> Result<Reply, Refusal> {
        if let Some(ordered) = self.ordered(c.order) {
            return Ok(ordered);
        }
        match self.order(c.order, now, c.by_operator) {
            Ok(at) => {
                self.orders.remove(at);
                Ok(Reply::Done)
            }
            Err(Refusal::UnknownOrder(_)) => Ok(Reply::Done),
            Err(refusal) => Err(refusal),
        }
    }

    pub fn expire_order(&mut self, c: &ExpireOrder, now: u64) -> Result<Reply, Refusal> {
        let due =
            |order: &&mut OrderModel| order.id == c.order && !order.expired && order.until <= now;
        let order = self.orders.iter_mut().find(due);
        order.ok_or(Refusal::UnknownOrder(c.order))?.expired = true;
        Ok(Reply::Done)
    }
}
