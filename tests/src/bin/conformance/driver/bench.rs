//! One round of the benchmark with the Rust client library.

use super::unsent;
use crate::protocol::{Bench, Error, Reply};
use ordo_client::{Answer, Cluster, Delivery, Message, Outcome, Producer, SendError};
use std::cell::Cell;
use std::collections::{HashMap, VecDeque};
use std::pin::pin;
use std::time::Instant;
use tokio::sync::mpsc;

pub async fn run(cluster: Cluster, bench: Bench) -> Result<Reply, Error> {
    let builder = cluster.worker().interface_prefix(&bench.prefix);
    let mut builder = builder.concurrency(bench.concurrency);
    for stage in &bench.stages {
        builder = builder.stage_sync(stage, |_| Outcome::complete());
    }
    let worker = builder.start().map_err(unsent)?;
    let consumer = cluster.consumer().start().map_err(unsent)?;
    let producer = cluster.producer().start().map_err(unsent)?;

    let interfaces = bench.interfaces.clone();
    let left = Cell::new(bench.messages);
    let numbers: HashMap<_, _> = interfaces.iter().map(|it| (&**it, Cell::new(0))).collect();
    let (end, mut ended) = mpsc::channel(1);
    let handler = async |delivery: &Delivery| {
        let last = &numbers[delivery.interface()];
        let number = delivery.payload().first_chunk().copied();
        let number = number.map_or(0, u64::from_be_bytes);
        // After a leader change, a delivery can come again.
        if number == last.get() + 1 {
            last.set(number);
            if left.replace(left.get() - 1) == 1 {
                let _ = end.try_send(Ok(Instant::now()));
            }
        }
        if number != delivery.sequence() || number > last.get() {
            let _ = end.try_send(Err(unsent(format!("{delivery:?} has the number {number}"))));
        }
        Answer::Ack
    };
    let mut consuming = pin!(consumer.run(interfaces.clone(), handler));

    let started = Instant::now();
    let sending = tokio::spawn(send(producer, bench));
    let finished = async {
        sending.await.map_err(unsent)??;
        ended.recv().await.expect("`end` is still there")
    };
    let finished = tokio::select! {
        finished = finished => finished?,
        Err(error) = &mut consuming => return Err(error.into()),
    };
    tokio::join!(consuming, consumer.close()).0?;
    worker.drain().await?;
    Ok(Reply {
        seconds: Some((finished - started).as_secs_f64()),
        ..Reply::default()
    })
}

async fn send(producer: Producer, bench: Bench) -> Result<(), SendError> {
    let mut receipts = VecDeque::new();
    let count = bench.interfaces.len() as u64;
    for (index, interface) in (0..bench.messages).zip(bench.interfaces.iter().cycle()) {
        if receipts.len() >= bench.in_flight
            && let Some(oldest) = receipts.pop_front()
        {
            oldest.await?;
        }
        let mut payload = vec![0; bench.payload_bytes];
        payload[..8].copy_from_slice(&(index / count + 1).to_be_bytes());
        receipts.push_back(producer.enqueue(interface, Message::new(payload)).await?);
    }
    for receipt in receipts {
        receipt.await?;
    }
    producer.close().await;
    Ok(())
}
