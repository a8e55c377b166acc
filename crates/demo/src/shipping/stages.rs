//! The stages `schedule` and `track`, which book an order's shipment with the carrier and poll until the parcel ships.
//!
//! A stage may run twice for the same order, even concurrently, so both must be idempotent. The shipment is therefore
//! booked under the assignment's idempotency key. The stage does not email the customer itself: it sends a message to
//! another interface, with an id that is the same in every run of the stage.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use axum::http::Method;
use bytes::Bytes;
use ordo_cli_support::nodes::create_interface;
use ordo_client::{Admin, Assignment, Cluster, Message, Outcome, Producer, Uuid, Worker, proto};
use prost::Message as _;
use serde_json::json;

use super::board::{Board, Customer, Progress};
use super::carrier::Shipment;
use super::json_client::{CallFailure, JsonClient};
use super::mail::Notice;
use super::{ORDERS, SHIPPED};

/// Deadline of the stage `track`, in simulated days from the first poll of the order's shipment.
const DEADLINE_DAYS: u64 = 14;
/// Name of the message header that carries the order's shipment number.
pub const SHIPMENT: &str = "shipment";
/// Key of the multipart order's item that holds the customer's name and email address.
pub const CUSTOMER: &str = "customer";

/// The handlers of the stages `schedule` and `track`.
struct ShipmentStages {
    carrier: JsonClient,
    producer: Producer,
    board: Arc<Board>,
    day: Duration,
}

/// Creates the shop's interfaces.
pub async fn create_interfaces(admin: &Admin, day: Duration) -> Result<()> {
    let day_ms = u64::try_from(day.as_millis())?;
    let pause_ms = u32::try_from(day_ms / 4)?;
    let stage = |name: &str| proto::StageConfig {
        name: name.to_owned(),
        // Allow more losses than the default, because the demo kills packers on purpose.
        max_losses: 10,
        backoff_ms: pause_ms,
        pause_ms_max: 4 * pause_ms,
        ..Default::default()
    };
    let track = proto::StageConfig {
        deadline_ms: DEADLINE_DAYS * day_ms,
        ..stage("track")
    };
    let stages = vec![stage("pack"), stage("schedule"), track];
    for (name, stages) in [(ORDERS, stages), (SHIPPED, Vec::new())] {
        let config = proto::InterfaceConfig {
            stages,
            // A failed order stays held under its key until `overdue.rs` retries it.
            hold_key: name == ORDERS,
            ..Default::default()
        };
        create_interface(admin, name, config).await?;
    }
    Ok(())
}

/// Starts one worker that runs the stages `schedule` and `track`.
pub fn start(
    cluster: &Cluster,
    carrier: JsonClient,
    board: Arc<Board>,
    day: Duration,
) -> Result<Worker> {
    let clerk = Arc::new(ShipmentStages {
        carrier,
        producer: cluster.producer().start()?,
        board,
        day,
    });
    let same = Arc::clone(&clerk);
    let schedule = move |assignment: Assignment| {
        let clerk = Arc::clone(&clerk);
        async move { clerk.schedule(&assignment).await }
    };
    let track = move |assignment: Assignment| {
        let clerk = Arc::clone(&same);
        async move { clerk.track(&assignment).await }
    };
    let worker = cluster.worker().name("clerk").interface_prefix(ORDERS);
    let worker = worker.stage("schedule", schedule).stage("track", track);
    Ok(worker.start()?)
}

impl ShipmentStages {
    /// Books the shipment, and then defers until the label is printed. The defer state holds the shipment number, which
    /// tells later runs that the booking is done.
    async fn schedule(&self, assignment: &Assignment) -> Outcome {
        let order = assignment.message_id();
        self.board.advance(order, Progress::Packed);
        let booked = std::str::from_utf8(assignment.defer_state()).unwrap_or_default();
        let shipment: Result<Shipment, _> = if booked.is_empty() {
            let path = format!("/bookings/{}", assignment.idempotency_key());
            let order = json!(order);
            self.carrier.call(Method::PUT, &path, Some(&order)).await
        } else {
            let path = format!("/shipments/{booked}");
            self.carrier.call(Method::GET, &path, None).await
        };
        let shipment = match shipment {
            Ok(shipment) => shipment,
            Err(failure) => return self.outcome_of(&failure, assignment),
        };
        let number = shipment.number.to_string();
        if !shipment.labelled {
            return Outcome::defer(self.day / 4, number);
        }
        self.board.advance(shipment.order, Progress::Scheduled);
        Outcome::complete().with_header(SHIPMENT, number)
    }

    /// Polls the shipment, deferring until the parcel has shipped, and then sends the customer's notice to the
    /// interface `shipped`.
    async fn track(&self, assignment: &Assignment) -> Outcome {
        let Some(number) = assignment.header(SHIPMENT) else {
            return Outcome::reject("it has no shipment");
        };
        let path = format!("/shipments/{number}");
        let shipment: Shipment = match self.carrier.call(Method::GET, &path, None).await {
            Ok(shipment) => shipment,
            Err(failure) => return self.outcome_of(&failure, assignment),
        };
        if !shipment.shipped {
            return Outcome::defer(self.day / 2, Bytes::new());
        }
        let customer = match customer_of(assignment.payload()) {
            Ok(customer) => customer,
            Err(error) => return Outcome::reject(format!("{error:#}")),
        };
        let notice = Notice {
            order: shipment.order,
            shipment: shipment.number,
            customer,
        };
        let id = notice_id(assignment);
        self.board.ship(shipment.order, id);
        let message = Message::new(json!(notice).to_string())
            .with_id(id)
            .with_key(notice.order.to_string());
        match self.producer.send(SHIPPED, message).await {
            Ok(_) => Outcome::complete(),
            Err(error) => Outcome::retry(error.to_string()),
        }
    }

    fn outcome_of(&self, failure: &CallFailure, assignment: &Assignment) -> Outcome {
        let pause = self.day / 4;
        match failure {
            // After a timeout the outcome is unknown, and the order is not at fault. Defer, which costs no attempt, and
            // repeat the request with the same idempotency key.
            CallFailure::Unanswered(_) => Outcome::defer(pause, assignment.defer_state().clone()),
            _ if failure.is_refusal() => Outcome::retry(failure.to_string()),
            // The carrier is closed or unreachable. Report an outage, which costs the order no attempt.
            _ => Outcome::unavailable(pause, failure.to_string()),
        }
    }
}

/// Derives the message id of the customer's notice. The id is the same for every run of the stage, even after a redrive
/// or an edit, so Ordo deduplicates the notice.
fn notice_id(assignment: &Assignment) -> Uuid {
    let name = format!("{}/{}", assignment.origin(), assignment.stage());
    Uuid::new_v5(&assignment.interface_id(), name.as_bytes())
}

fn customer_of(payload: &Bytes) -> Result<Customer> {
    let order = proto::Order::decode(payload.clone())?;
    let mut items = order.items.into_iter();
    let item = items.find(|item| item.key == CUSTOMER);
    let item = item.context("the order names no customer")?;
    Ok(serde_json::from_slice(&item.payload)?)
}
