//! The clients of the repair test: one interface with a producer, a worker for its single stage, and two receivers.

use super::RepairJournal;
use super::ledger::{DESTINATIONS, InjectedStageFault, Order, RepairLedger};
use ordo_client::proto::{DestinationConfig, InterfaceConfig, StageConfig};
use ordo_client::{
    Admin, CallError, Cluster, Consumer, Message, Outcome, Producer, SubscribeTo, Worker,
};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;

/// Retention period of records and payloads, in hours.
pub(super) const KEPT_HOURS: u32 = 24;
/// Pause before a call is retried or a condition is polled again.
pub(super) const POLL: Duration = Duration::from_millis(20);

pub(super) struct Ward {
    pub(super) name: String,
    pub(super) admin: Admin,
    ledger: Arc<Mutex<RepairLedger>>,
    stage_sets_keys: bool,
    producer: Producer,
    consumer: Consumer,
    _worker: Worker,
}

/// Retries a call until it succeeds. There is no timeout; the enclosing test or simulation must impose one.
pub(super) async fn retry_until_ok<T>(call: impl AsyncFn() -> Result<T, CallError>) -> T {
    loop {
        if let Ok(response) = call().await {
            return response;
        }
        tokio::time::sleep(POLL).await;
    }
}

fn lock(ledger: &Mutex<RepairLedger>) -> MutexGuard<'_, RepairLedger> {
    ledger.lock()
}

fn order_in(payload: &[u8]) -> Order {
    serde_json::from_slice(payload).expect("every payload is an order")
}

impl Ward {
    pub(super) async fn open(cluster: &Cluster, seed: u64) -> Self {
        let name = format!("ward-{seed}/orders");
        let admin = cluster.admin();
        let config = InterfaceConfig {
            stages: vec![StageConfig {
                name: "map".to_owned(),
                ..Default::default()
            }],
            destinations: DESTINATIONS
                .map(|name| DestinationConfig {
                    name: name.to_owned(),
                    ..Default::default()
                })
                .into(),
            hold_key: seed % 3 == 1,
            keep_original: Some(true),
            keep_payload_hours: KEPT_HOURS,
            keep_record_hours: KEPT_HOURS,
            ..Default::default()
        };
        retry_until_ok(async || {
            // Ignore the result: the read below shows whether the interface exists.
            let _ = admin.create_interface(&name, config.clone()).await;
            admin.get_interface(&name).await
        })
        .await;
        let ledger = Arc::default();
        let shared = Arc::clone(&ledger);
        let stage_sets_keys = seed % 4 == 3;
        let worker = cluster
            .worker()
            .interface_prefix(&name)
            .stage("map", move |assignment| {
                let order = order_in(assignment.payload());
                let is_copy = assignment.origin() != assignment.sequence();
                let fault = lock(&shared).faults.get(&order.number).copied();
                let fault = fault.filter(|(_, only_copies)| is_copy || !only_copies);
                std::future::ready(map(order, fault.map(|(fault, _)| fault), stage_sets_keys))
            });
        Self {
            producer: cluster.producer().start().expect("the defaults are valid"),
            consumer: cluster.consumer().start().expect("the defaults are valid"),
            _worker: worker.start().expect("the defaults are valid"),
            name,
            admin,
            ledger,
            stage_sets_keys,
        }
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, RepairLedger> {
        lock(&self.ledger)
    }

    /// Sends an order and records it in the ledger. Returns the order's sequence, which is its origin.
    pub(super) async fn send(&self, order: Order) -> Result<u64, String> {
        self.ledger().orders.push(order);
        let mut message = Message::new(order.payload());
        if !self.stage_sets_keys {
            message = message.with_key(order.key());
        }
        let sent = self.producer.send(&self.name, message).await;
        let origin = sent.map_err(|error| error.to_string())?.sequence;
        self.ledger().origins.insert(origin, order.number);
        Ok(origin)
    }

    /// Consumes both destinations, and enters each new order in the ledger. Returns only if a subscription ends.
    pub(super) async fn receive(&self, journal: &dyn RepairJournal) {
        let receivers = DESTINATIONS.map(|destination| {
            Box::pin(async move {
                let mut subscription = self
                    .consumer
                    .subscribe(SubscribeTo::interface(&self.name).destination(destination));
                let mut position = 0;
                while let Some(Ok(delivery)) = subscription.next().await {
                    if let Some(message) = delivery.message()
                        && delivery.sequence() > position
                    {
                        position = delivery.sequence();
                        let order = order_in(&message.payload);
                        journal.line(format!("{destination} gets #{position}: {order:?}"));
                        self.ledger().receive(destination, order);
                    }
                    delivery.ack();
                }
            })
        });
        futures_util::future::select_all(receivers).await;
    }
}

fn map(order: Order, fault: Option<InjectedStageFault>, sets_keys: bool) -> Outcome {
    let route = match fault {
        Some(InjectedStageFault::Fails) => return Outcome::reject("no such code"),
        Some(InjectedStageFault::Filters) => return Outcome::filter("not wanted"),
        Some(InjectedStageFault::Reroutes) => &DESTINATIONS[1..],
        _ => order.route(),
    };
    let mapped = Order {
        is_wrong: fault == Some(InjectedStageFault::Maps),
        ..order
    };
    let outcome = Outcome::complete_with(mapped.payload()).for_destinations(route.iter().copied());
    if fault == Some(InjectedStageFault::Rekeys) {
        outcome.with_key("ward")
    } else if sets_keys {
        outcome.with_key(order.key())
    } else {
        outcome
    }
}
