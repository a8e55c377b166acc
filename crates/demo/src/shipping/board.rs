//! The shop's in-memory view of its orders, which the shop's web page displays.

use std::sync::Arc;

use anyhow::Result;
use ordo_client::proto::WatchEventKind;
use ordo_client::{Cluster, Uuid};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::super::screen::{MessageLine, Screen, Tone};
use super::{ORDERS, SHIPPED};

/// The recipient of an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Customer {
    pub name: String,
    pub email: String,
}

/// The steps that a shop order passes through, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Progress {
    /// The customer is still adding items.
    Open,
    /// The order is complete and has become an Ordo message.
    Placed,
    /// The order has passed the stage `pack`.
    Packed,
    /// The order has passed the stage `schedule`: the carrier has booked the shipment.
    Scheduled,
    /// The carrier reports that the parcel has been dispatched.
    Shipped,
    /// The notification email has been sent to the customer.
    Told,
}

/// An order as the shop's web page shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ShopOrder {
    pub id: Uuid,
    pub customer: Customer,
    /// Sequence of the order's message; 0 until the order is placed.
    pub sequence: u64,
    pub progress: Progress,
    /// True if the order is past the deadline and has not shipped yet.
    pub overdue: bool,
    /// Id of the message that notifies the customer; `None` until the order ships.
    pub notice: Option<Uuid>,
}

/// The state of all shop orders, oldest first. Subscribers are notified of every change.
pub struct Board {
    orders: watch::Sender<Vec<ShopOrder>>,
    screen: Arc<Screen>,
}

impl Board {
    /// Creates an empty board that prints each status change to `screen`.
    pub fn new(screen: Arc<Screen>) -> Self {
        Self {
            orders: watch::Sender::new(Vec::new()),
            screen,
        }
    }

    /// Subscribes to the list of orders. The receiver sees the current list and every later change.
    pub fn subscribe(&self) -> watch::Receiver<Vec<ShopOrder>> {
        self.orders.subscribe()
    }

    /// Adds an open order. Does nothing if the order already exists.
    pub fn begin(&self, id: Uuid, customer: &Customer) {
        self.orders.send_if_modified(|orders| {
            let is_new = orders.iter().all(|order| order.id != id);
            if is_new {
                orders.push(ShopOrder {
                    id,
                    customer: customer.clone(),
                    sequence: 0,
                    progress: Progress::Open,
                    overdue: false,
                    notice: None,
                });
            }
            is_new
        });
    }

    /// Marks an order as placed, and records its sequence.
    pub fn place(&self, id: Uuid, sequence: u64) {
        self.change(
            |order| order.id == id,
            |order| {
                order.sequence = sequence;
                order.progress = order.progress.max(Progress::Placed);
            },
        );
    }

    /// Advances an order to `progress`. Never moves an order backward.
    pub fn advance(&self, id: Uuid, progress: Progress) {
        self.change(
            |order| order.id == id,
            |order| order.progress = order.progress.max(progress),
        );
    }

    /// Marks an order as shipped, and records the id of the message that notifies the customer.
    pub fn ship(&self, id: Uuid, notice: Uuid) {
        self.change(
            |order| order.id == id,
            |order| {
                order.progress = order.progress.max(Progress::Shipped);
                order.overdue = false;
                order.notice = Some(notice);
            },
        );
    }

    /// Follows the cluster's watch stream, and marks orders as notified or overdue. Returns only on an error.
    pub async fn follow(&self, cluster: &Cluster) -> Result<()> {
        let mut watch = cluster.watch("", "0");
        loop {
            let event = watch.next().await?;
            match (event.interface.as_str(), event.kind()) {
                (SHIPPED, WatchEventKind::Delivered) => {
                    let notice = Some(Uuid::from_slice(&event.message_id)?);
                    self.change(
                        |order| order.notice == notice,
                        |order| order.progress = Progress::Told,
                    );
                }
                // The watch may repeat a failure after the order has shipped, so ignore shipped orders.
                (ORDERS, WatchEventKind::Failed) => self.change(
                    |order| order.sequence == event.origin && order.progress < Progress::Shipped,
                    |order| order.overdue = true,
                ),
                _ => {}
            }
        }
    }

    fn change(&self, is_it: impl Fn(&ShopOrder) -> bool, change: impl FnOnce(&mut ShopOrder)) {
        let mut changed = None;
        self.orders.send_if_modified(|orders| {
            let Some(order) = orders.iter_mut().find(|order| is_it(order)) else {
                return false;
            };
            let before = order.clone();
            change(order);
            if *order == before {
                return false;
            }
            let is_news = (order.progress, order.overdue) != (before.progress, before.overdue);
            changed = is_news.then(|| order.clone());
            true
        });
        if let Some(order) = changed {
            self.print(&order);
        }
    }

    fn print(&self, order: &ShopOrder) {
        let word = format!("{:?}", order.progress).to_uppercase();
        let (word, tone, text) = match order.progress {
            _ if order.overdue => ("OVERDUE", Tone::Bad, "its deadline has passed"),
            Progress::Told => ("NOTIFIED", Tone::Good, ""),
            _ => (word.as_str(), Tone::Faint, ""),
        };
        self.screen.message(&MessageLine {
            interface: ORDERS,
            sequence: (order.sequence > 0).then_some(order.sequence),
            message_type: "",
            control_id: &order.customer.name,
            word,
            tone,
            text,
        });
    }
}
