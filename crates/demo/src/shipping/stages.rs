//! The stages `schedule` and `track`: the carrier books an order's shipment, and is asked until it has left.
//!
//! A stage may run twice for an order, even at once. So a shipment is booked under the assignment's idempotency key,
//! and telling the customer is no part of a stage but a message of another interface, under an id that is the same
//! however often the stage runs.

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

/// Time that an order may take from its first look at its shipment on, in days.
const DEADLINE_DAYS: u64 = 14;
/// Header with the number of the order's shipment.
pub const SHIPMENT: &str = "shipment";
/// Item of an order that says who gets it.
pub const CUSTOMER: &str = "customer";

/// Does the work of both stages.
struct Clerk {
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
        // Packers crash more often here than elsewhere.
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
            ..Default::default()
        };
        create_interface(admin, name, config.safe()).await?;
    }
    Ok(())
}

/// Starts the worker for both stages.
pub fn start(
    cluster: &Cluster,
    carrier: JsonClient,
    board: Arc<Board>,
    day: Duration,
) -> Result<Worker> {
    let clerk = Arc::new(Clerk {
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

impl Clerk {
    /// Books the shipment, and waits for its label. The state of a deferral says that it is booked.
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

    /// Asks for the shipment until it has left, and has the customer notified.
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
            // Whether it is done is unknown, and not the order's fault: it is asked for again, under the same key.
            CallFailure::Unanswered(_) => Outcome::defer(pause, assignment.defer_state().clone()),
            _ if failure.is_refusal() => Outcome::retry(failure.to_string()),
            // It is closed, or out of reach: that is no order's fault either.
            _ => Outcome::unavailable(pause, failure.to_string()),
        }
    }
}

/// What the message is called that tells the customer: the same for every run of the stage, also for a redriven order,
/// and for one whose contents were edited.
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
