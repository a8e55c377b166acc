//! The simulated carrier, "Bob's Post": a deliberately unreliable HTTP server that runs in a separate process.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use ordo_cli_support::output;
use ordo_cli_support::shutdown::input_ended;
use ordo_client::Uuid;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};

/// The carrier cycles through these behaviors for the first request of each new booking. Retries always succeed.
const BOOKING_BEHAVIORS: [BookingBehavior; 4] = [
    BookingBehavior::Fail,
    BookingBehavior::Answer,
    BookingBehavior::NeverAnswer,
    BookingBehavior::AnswerLate,
];
/// Numbers of the parcels that the carrier loses. They ship only after a search is requested.
const LOST_PARCELS: [u64; 2] = [2, 5];

#[derive(Clone, Copy)]
enum BookingBehavior {
    Answer,
    /// Books the shipment, and replies half a simulated day later.
    AnswerLate,
    /// Books the shipment, but never replies.
    NeverAnswer,
    /// Replies with HTTP 500 without booking the shipment.
    Fail,
}

/// The status of a shipment, as the carrier's API returns it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Shipment {
    /// The shipment number, starting at 1.
    pub number: u64,
    /// Id of the shop's order.
    pub order: Uuid,
    /// Number of booking requests, including retries, that the carrier received for this one shipment.
    pub requests: u64,
    /// True once the shipping label is printed.
    pub labelled: bool,
    /// True once the parcel has been dispatched.
    pub shipped: bool,
    /// True if the parcel was ever lost, even if it has been found since.
    pub lost: bool,
}

/// The carrier's records of all shipments and failed requests, which the demo's final check uses.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Books {
    pub shipments: Vec<Shipment>,
    /// Number of booking requests that the carrier failed with HTTP 500.
    pub errors: u64,
    /// Number of requests that the carrier refused while it was closed.
    pub turned_away: u64,
}

struct CarrierServer {
    day: Duration,
    desk: Mutex<CarrierState>,
}

#[derive(Default)]
struct CarrierState {
    closed: bool,
    /// Number of requests for each booking, keyed by the shop's idempotency key.
    requests: BTreeMap<Uuid, u64>,
    parcels: Vec<Parcel>,
    errors: u64,
    turned_away: u64,
}

struct Parcel {
    key: Uuid,
    order: Uuid,
    booked: Instant,
    /// When the parcel is dispatched; `None` while it is lost.
    leaves: Option<Instant>,
}

/// Prints the listening address, and then serves the carrier's API until the parent process exits.
pub async fn serve(day: Duration) -> Result<()> {
    let office = CarrierServer {
        day,
        desk: Mutex::default(),
    };
    let router = Router::new()
        .route("/bookings/{key}", put(book))
        .route("/shipments/{number}", get(show))
        .route("/shipments/{number}/search", post(search))
        .route("/books", get(show_books))
        .route("/open", put(set_open))
        .with_state(Arc::new(office));
    let listener = TcpListener::bind(("127.0.0.1", 0))
        .await
        .context("starting the carrier's server")?;
    output::line(&listener.local_addr()?.to_string())?;
    tokio::select! {
        served = async { axum::serve(listener, router).await } => Ok(served?),
        () = input_ended() => Ok(()),
    }
}

async fn book(
    State(office): State<Arc<CarrierServer>>,
    Path(key): Path<Uuid>,
    Json(order): Json<Uuid>,
) -> Result<Json<Shipment>, StatusCode> {
    let (shipment, manner) = office.book(key, order)?;
    match manner {
        BookingBehavior::AnswerLate => sleep(office.day / 2).await,
        BookingBehavior::NeverAnswer => pending().await,
        BookingBehavior::Answer | BookingBehavior::Fail => {}
    }
    Ok(Json(shipment))
}

async fn show(
    State(office): State<Arc<CarrierServer>>,
    Path(number): Path<u64>,
) -> Result<Json<Shipment>, StatusCode> {
    let desk = office.open_desk()?;
    office.shipment(&desk, number).map(Json)
}

async fn search(
    State(office): State<Arc<CarrierServer>>,
    Path(number): Path<u64>,
) -> Result<Json<Shipment>, StatusCode> {
    let mut desk = office.open_desk()?;
    let parcel = (1..).zip(&mut desk.parcels).find(|(at, _)| *at == number);
    if let Some((_, parcel)) = parcel {
        parcel.leaves.get_or_insert(Instant::now() + office.day);
    }
    office.shipment(&desk, number).map(Json)
}

/// Opens or closes the carrier. Like `show_books`, this endpoint exists only for the demo script, and works while the
/// carrier is closed.
async fn set_open(State(office): State<Arc<CarrierServer>>, Json(open): Json<bool>) -> Json<()> {
    office.desk().closed = !open;
    Json(())
}

async fn show_books(State(office): State<Arc<CarrierServer>>) -> Json<Books> {
    let desk = office.desk();
    let numbers = 1..=desk.parcels.len() as u64;
    Json(Books {
        shipments: numbers
            .filter_map(|number| office.shipment(&desk, number).ok())
            .collect(),
        errors: desk.errors,
        turned_away: desk.turned_away,
    })
}

impl CarrierServer {
    fn desk(&self) -> MutexGuard<'_, CarrierState> {
        self.desk.lock()
    }

    fn open_desk(&self) -> Result<MutexGuard<'_, CarrierState>, StatusCode> {
        let mut desk = self.desk();
        if desk.closed {
            desk.turned_away += 1;
            return Err(StatusCode::SERVICE_UNAVAILABLE);
        }
        Ok(desk)
    }

    /// Books a shipment, or finds the one already booked under the same key. Also returns how the carrier is to reply.
    fn book(&self, key: Uuid, order: Uuid) -> Result<(Shipment, BookingBehavior), StatusCode> {
        let mut desk = self.open_desk()?;
        let before = desk.requests.len();
        let requests = desk.requests.entry(key).or_default();
        *requests += 1;
        let manner = match *requests {
            1 => BOOKING_BEHAVIORS[before % BOOKING_BEHAVIORS.len()],
            _ => BookingBehavior::Answer,
        };
        if matches!(manner, BookingBehavior::Fail) {
            desk.errors += 1;
            return Err(StatusCode::INTERNAL_SERVER_ERROR);
        }
        let booked = desk.parcels.iter().position(|parcel| parcel.key == key);
        let number = booked.unwrap_or(desk.parcels.len()) as u64 + 1;
        if booked.is_none() {
            let now = Instant::now();
            let days = 2 + u32::try_from(number % 3).unwrap_or(0);
            desk.parcels.push(Parcel {
                key,
                order,
                booked: now,
                leaves: (!LOST_PARCELS.contains(&number)).then(|| now + self.day * days),
            });
        }
        Ok((self.shipment(&desk, number)?, manner))
    }

    fn shipment(&self, desk: &CarrierState, number: u64) -> Result<Shipment, StatusCode> {
        let parcel = (1..).zip(&desk.parcels).find(|(at, _)| *at == number);
        let (_, parcel) = parcel.ok_or(StatusCode::NOT_FOUND)?;
        let now = Instant::now();
        Ok(Shipment {
            number,
            order: parcel.order,
            requests: desk.requests.get(&parcel.key).copied().unwrap_or(0),
            labelled: now >= parcel.booked + self.day / 2,
            shipped: parcel.leaves.is_some_and(|leaves| now >= leaves),
            lost: LOST_PARCELS.contains(&number),
        })
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_booking_that_is_asked_for_again_has_the_first_ones_number() {
        let office = CarrierServer {
            day: Duration::from_secs(1),
            desk: Mutex::default(),
        };
        let first = Uuid::from_u128(1);
        let second = Uuid::from_u128(2);
        assert!(office.book(first, first).is_err(), "the first one fails");
        assert_eq!(office.book(second, second).unwrap().0.number, 1);
        assert_eq!(office.book(first, first).unwrap().0.number, 2);
        let (again, _) = office.book(second, second).unwrap();
        assert_eq!((again.number, again.requests), (1, 2));
        office.desk().closed = true;
        assert!(office.book(second, second).is_err());
        let desk = office.desk();
        assert_eq!((desk.parcels.len(), desk.turned_away), (2, 1));
    }
}
