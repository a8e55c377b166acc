//! Runs the stages of FIFO and SHIP and the consumer of PARTS from the recipes, until Ctrl-C.
use ordo_client::{Answer, Assignment, Cluster, Delivery, Outcome, SubscribeTo, Uuid, proto};
use prost::Message;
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
async fn carrier_api(idempotency_key: Uuid) -> io::Result<String> {
    static IS_UP: AtomicBool = AtomicBool::new(false);
    if !IS_UP.swap(true, Ordering::Relaxed) {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    Ok(format!("TRACK-{idempotency_key}"))
}

async fn book(work: Assignment) -> Outcome {
    match carrier_api(work.idempotency_key()).await {
        Ok(number) => Outcome::complete().with_header("tracking", number),
        Err(_) => Outcome::unavailable(Duration::from_millis(200), "carrier.example:443 is down"),
    }
}

async fn track(work: Assignment) -> Outcome {
    if work.defer_state().is_empty() {
        let number = work.header("tracking").unwrap_or_default().to_owned();
        return Outcome::defer(Duration::from_millis(200), number);
    }
    let number = String::from_utf8_lossy(work.defer_state());
    Outcome::complete_with(format!("shipped as {number}"))
}

async fn cook(delivery: &Delivery) -> Answer {
    // A skip marker has an empty payload, and so no items.
    let Ok(order) = proto::Order::decode(delivery.payload().clone()) else {
        return Answer::reject("not an order");
    };
    for item in order.items {
        let text = String::from_utf8_lossy(&item.payload);
        println!("{}: {}", item.key, text.trim());
    }
    Answer::Ack
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cluster = Cluster::connect(["127.0.0.1:7400"])?;
    let fifo = cluster.worker().interface_prefix("FIFO");
    let fifo = fifo.stage("check", check).stage("enrich", enrich).start()?;
    let ship = cluster.worker().interface_prefix("SHIP");
    let ship = ship.stage("book", book).stage("track", track).start()?;
    let consumer = cluster.consumer().start()?;
    let kitchen = SubscribeTo::interface("PARTS").destination("kitchen");
    tokio::select! {
        ended = consumer.run([kitchen], cook) => ended?,
        _ = tokio::signal::ctrl_c() => {}
    }
    consumer.close().await;
    fifo.drain().await?;
    ship.drain().await?;
    Ok(())
}
