//! Counts each message of "orders" exactly once, by keeping the count and the position in one file.
//!
//! The file is not locked, so run only one of these at a time.
use anyhow::{Result, bail};
use ordo_client::{Answer, Cluster, Delivery, Position, PositionStore, SubscribeTo};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

fn load() -> Result<(u64, Option<Position>)> {
    if !fs::exists("count")? {
        return Ok((0, None));
    }
    let text = fs::read_to_string("count")?;
    let fields: Vec<&str> = text.split_whitespace().collect();
    let [count, interface_id, incarnation, sequence] = fields[..] else {
        bail!("the file `count` does not have four fields");
    };
    let position = Position {
        interface_id: interface_id.parse()?,
        incarnation: incarnation.parse()?,
        sequence: sequence.parse()?,
    };
    Ok((count.parse()?, Some(position)))
}

/// Replaces the file atomically.
fn save(count: u64, position: Position) -> Result<()> {
    let Position {
        interface_id,
        incarnation,
        sequence,
    } = position;
    let mut file = File::create("count.new")?;
    writeln!(file, "{count} {interface_id} {incarnation} {sequence}")?;
    file.sync_all()?;
    fs::rename("count.new", "count")?;
    File::open(".")?.sync_all()?;
    Ok(())
}

fn count_once(delivery: &Delivery) -> Result<Answer> {
    let (count, stored) = load()?;
    let new = delivery.position();
    let nothing = Position { sequence: 0, ..new };
    let stored = stored.or(delivery.expects_position().then_some(nothing));
    if let Some(hold) = stored.and_then(|stored| delivery.answer_if_behind(stored)) {
        return Ok(hold);
    }
    let is_repeat = stored.is_some_and(|old| {
        (old.interface_id, old.incarnation) == (new.interface_id, new.incarnation)
            && new.sequence <= old.sequence
    });
    if !is_repeat && delivery.message().is_some() {
        save(count + 1, new)?; // The effect and the position, in one atomic write.
    }
    Ok(Answer::Ack)
}

async fn positions(
    _destination: String,
    _interfaces: Vec<String>,
) -> Result<BTreeMap<String, Position>> {
    let (_, stored) = tokio::task::spawn_blocking(load).await??;
    let entry = stored.map(|position| ("orders".to_owned(), position));
    Ok(entry.into_iter().collect())
}

async fn receive(delivery: &Delivery) -> Answer {
    match tokio::task::block_in_place(|| count_once(delivery)) {
        Ok(answer) => answer,
        Err(_) => Answer::unavailable(Duration::from_secs(1), "cannot update the file `count`"),
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let consumer = Cluster::connect(["127.0.0.1:7400"])?.consumer().start()?;
    let to = SubscribeTo::interface("orders").position_store(PositionStore::new(positions));
    tokio::select! {
        ended = consumer.run([to], receive) => ended?,
        _ = tokio::signal::ctrl_c() => {}
    }
    consumer.close().await;
    Ok(())
}
