//! A producer actor that builds multipart orders. The orders are derived from the plan alone, so the actor can resume
//! them after a crash.

use std::time::Duration;

use bytes::Bytes;
use ordo_client::proto::{
    AbandonOrderRequest, AddItemsRequest, BeginOrderRequest, FinishOrderRequest, ListItemsRequest,
    Order, OrderItem, Reason,
};
use ordo_client::{CallError, Cluster, Orders};
use prost::Message as _;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{random_duration_around, sleep_unless_stopped, sub_seed};
use crate::history::{EventBody, SendResult};
use crate::name::{Digest, Name};
use crate::recorder::EventLog;

/// Pause before a failed call is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Parameters of a producer actor that builds multipart orders.
#[derive(Clone, Debug)]
pub struct OrderPlan {
    /// Seed from which the orders are derived. Must stay the same when the actor restarts.
    pub seed: u64,
    /// The interfaces that receive the multipart orders, round-robin.
    pub interfaces: Vec<Name>,
    /// Number of orders to build.
    pub orders: u64,
    /// Maximum number of items in an order.
    pub items_max: u64,
    /// Mean pause between two calls.
    pub pace: Duration,
    /// Percentage of items that are added twice, and also of orders that the actor tries to finish before adding the
    /// last item.
    pub hasty_percent: u8,
}

impl OrderPlan {
    /// Generates a random plan for these interfaces.
    pub fn draw(random: &mut StdRng, interfaces: &[Name]) -> Self {
        Self {
            seed: random.random(),
            interfaces: interfaces.to_vec(),
            orders: random.random_range(1..30),
            items_max: random.random_range(1..8),
            pace: Duration::from_millis(random.random_range(0..60)),
            hasty_percent: random.random_range(10..60),
        }
    }

    /// Derives the interface, id and items of order `number` from the plan's seed.
    fn order(&self, number: u64) -> (&Name, Uuid, Vec<OrderItem>) {
        let mut random = StdRng::seed_from_u64(sub_seed(self.seed, &number.to_string()));
        let interface = &self.interfaces[(number % self.interfaces.len() as u64) as usize];
        let id = Uuid::from_u128(random.random());
        let items = (0..random.random_range(1..=self.items_max)).map(|at| OrderItem {
            key: format!("item {at}"),
            payload: format!("test {:08x}", random.random::<u32>()).into(),
        });
        (interface, id, items.collect())
    }
}

/// Time to live of the orders that are meant to risk expiring before they are finished.
const SHORT_TTL_MS: u64 = 2_000;

struct MultipartProducer<'a> {
    orders: Orders,
    event_log: &'a EventLog,
    plan: &'a OrderPlan,
    random: StdRng,
}

/// Builds the plan's multipart orders, until all are done or `stop` is cancelled. `life` numbers the actor's restarts,
/// so that each restart makes different random choices.
pub async fn build_orders(
    cluster: Cluster,
    event_log: EventLog,
    plan: OrderPlan,
    life: u64,
    stop: CancellationToken,
) {
    let mut run = MultipartProducer {
        orders: cluster.orders(),
        event_log: &event_log,
        plan: &plan,
        random: StdRng::seed_from_u64(sub_seed(plan.seed, &format!("life {life}"))),
    };
    for number in 0..plan.orders {
        let built = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            built = run.build(number) => built,
        };
        if built.is_none() && !sleep_unless_stopped(RETRY_PAUSE, &stop).await {
            return;
        }
    }
}

impl MultipartProducer<'_> {
    /// Builds one order, resuming from the items that were added before a crash. Returns `None` if the order was
    /// abandoned, because it expired or the cluster no longer knows it.
    async fn build(&mut self, number: u64) -> Option<()> {
        let (interface, id, items) = self.plan.order(number);
        let order_id = Bytes::copy_from_slice(id.as_bytes());
        let begin = BeginOrderRequest {
            interface: interface.to_string(),
            order_id: order_id.clone(),
            // Every eighth order gets a short time to live, so that it may expire.
            ttl_ms: if number % 8 == 7 { SHORT_TTL_MS } else { 0 },
            key: Bytes::new(),
        };
        let whole = Order {
            items: items.clone(),
        };
        let digest = Digest::of(&whole.encode_to_vec());
        self.event_log.record(EventBody::Order {
            interface: interface.clone(),
            message_id: id,
            digest,
        });
        let list = ListItemsRequest {
            interface: interface.to_string(),
            order_id: order_id.clone(),
            ..ListItemsRequest::default()
        };
        let finish = FinishOrderRequest {
            interface: interface.to_string(),
            order_id: order_id.clone(),
            items: items.len() as u64,
            digest: Bytes::new(),
            headers: Vec::new(),
            expired: false,
        };
        self.call(|orders| orders.begin(begin.clone())).await?;
        let there = self.call(|orders| orders.items(list.clone())).await?;
        let there = there.state.unwrap_or_default();
        let call = self.event_log.next_call();
        let mut sent = false;
        let mut send = |run: &Self| {
            if !std::mem::replace(&mut sent, true) {
                run.event_log.record(EventBody::Send {
                    call,
                    interface: interface.clone(),
                    message_id: id,
                    digest,
                    order: None,
                    numbered: None,
                });
            }
        };
        let last = items.len() - 1;
        for (at, item) in items.into_iter().enumerate() {
            if there.sequence > 0 || (at as u64) < there.items {
                continue;
            }
            if at == last && self.is_hasty() {
                // The last item is still missing, so the cluster must refuse to finish the order.
                send(self);
                let _ = self.orders.finish(finish.clone()).await;
            }
            let add = AddItemsRequest {
                interface: interface.to_string(),
                order_id: order_id.clone(),
                items: vec![item],
            };
            let times = if self.is_hasty() { 2 } else { 1 };
            for _ in 0..times {
                self.call(|orders| orders.add(add.clone())).await?;
            }
            let pause = random_duration_around(&mut self.random, self.plan.pace);
            tokio::time::sleep(pause).await;
        }
        if number == 7 && there.sequence == 0 {
            // Make sure that at least this order expires.
            tokio::time::sleep(Duration::from_millis(2 * SHORT_TTL_MS)).await;
        }
        send(self);
        let finished = self.call(|orders| orders.finish(finish.clone())).await;
        let Some(finished) = finished else {
            // Abandon the expired order, as an operator would.
            let abandon = AbandonOrderRequest {
                interface: interface.to_string(),
                order_id,
                expired: true,
            };
            self.call(|orders| orders.abandon(abandon.clone())).await;
            return None;
        };
        let result = SendResult::Accepted {
            sequence: finished.sequence,
            duplicate: false,
        };
        self.event_log.record(EventBody::Sent { call, result });
        Some(())
    }

    fn is_hasty(&mut self) -> bool {
        self.random.random_range(0..100) < self.plan.hasty_percent
    }

    /// Retries a call until it succeeds. Returns `None` if it is refused permanently.
    async fn call<'a, F, R>(&'a self, call: impl Fn(&'a Orders) -> F) -> Option<R>
    where
        F: Future<Output = Result<R, CallError>>,
    {
        loop {
            match call(&self.orders).await {
                Ok(response) => return Some(response),
                Err(CallError::Refused(refusal)) if is_final(refusal.reason) => return None,
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
}

const fn is_final(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::UnknownOrder | Reason::OrderExpired | Reason::ConflictingItem | Reason::TooLarge
    )
}
