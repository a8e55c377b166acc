//! Runs the stages of FIFO, SHIP and PARTS from the recipes, until Ctrl-C.
use ordo_client::{Assignment, Cluster, Message, Outcome, Producer, Uuid, proto};
use prost::Message as _;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

async fn check(work: Assignment) -> Outcome {
    match &work.payload()[..] {
        b"13" => Outcome::reject("unlucky"),
        _ => Outcome::complete(),
    }
}

async fn enrich(work: Assignment) -> Outcome {
    tokio::time::sleep(Duration::from_millis(work.sequence() % 7 * 10)).await;
    let text = String::from_utf8_lossy(work.payload());
    Outcome::complete_with(format!("{text}, enriched"))
}

/// The simulated API is down for the first call.
async fn carrier_api(idempotency_key: &str) -> io::Result<String> {
    static IS_UP: AtomicBool = AtomicBool::new(false);
    if !IS_UP.swap(true, Ordering::Relaxed) {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    Ok(format!("TRACK-{idempotency_key}"))
}

async fn book(work: Assignment) -> Outcome {
    let Some(order) = work.header("order") else {
        return Outcome::reject("no order number");
    };
    match carrier_api(order).await {
        Ok(number) => Outcome::complete().with_header("tracking", number),
        Err(_) => Outcome::unavailable(Duration::from_millis(200), "carrier.example:443 is down"),
    }
}

/// A simulated parcel leaves after the first poll, unless it is on back order.
fn has_shipped(work: &Assignment) -> bool {
    !work.defer_state().is_empty() && &work.payload()[..] != b"backorder"
}

async fn track(work: Assignment, producer: Producer) -> Outcome {
    let number = work.header("tracking").unwrap_or_default().to_owned();
    if !has_shipped(&work) {
        return Outcome::defer(Duration::from_millis(200), number);
    }
    let id = Uuid::new_v5(&Uuid::NAMESPACE_OID, number.as_bytes());
    let notice = Message::new(format!("shipped as {number}")).with_id(id);
    match producer.send("MAIL", notice.with_key(number)).await {
        Ok(_) => Outcome::complete(),
        Err(error) => Outcome::retry(error.to_string()),
    }
}

async fn cook(work: Assignment) -> Outcome {
    let Ok(order) = proto::Order::decode(work.payload().clone()) else {
        return Outcome::reject("not an order");
    };
    for item in order.items {
        let text = String::from_utf8_lossy(&item.payload);
        println!("{}: {}", item.key, text.trim());
    }
    Outcome::complete()
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cluster = Cluster::connect(["127.0.0.1:7400"])?;
    let producer = cluster.producer().start()?;
    let fifo = cluster.worker().interface_prefix("FIFO");
    let fifo = fifo.stage("check", check).stage("enrich", enrich).start()?;
    let track = move |work| track(work, producer.clone());
    let ship = cluster.worker().interface_prefix("SHIP");
    let ship = ship.stage("book", book).stage("track", track).start()?;
    let parts = cluster.worker().interface_prefix("PARTS");
    let parts = parts.stage("cook", cook).start()?;
    tokio::signal::ctrl_c().await?;
    fifo.drain().await?;
    ship.drain().await?;
    parts.drain().await?;
    Ok(())
}
