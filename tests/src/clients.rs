//! Single clients, for tests that script each step. [`crate::traffic`] is the workload that runs during faults.

use anyhow::{Result, ensure};
use ordo_client::{Cluster, Consumer, Delivery, Message, Outcome, Producer, Uuid, Worker, proto};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Creates the configuration of an interface with these stages and short back-offs.
#[must_use]
pub fn staged(stages: &[&str]) -> proto::InterfaceConfig {
    let stage = |name: &&str| proto::StageConfig {
        name: (*name).to_owned(),
        backoff_ms: 20,
        ..Default::default()
    };
    proto::InterfaceConfig {
        stages: stages.iter().map(stage).collect(),
        ..Default::default()
    }
}

/// Creates an interface with the configuration of [`staged`].
///
/// # Panics
/// When it is refused.
pub async fn create(cluster: &Cluster, name: &str, stages: &[&str]) {
    create_from(cluster, name, staged(stages)).await;
}

/// Creates an interface without stages or a circuit breaker, where a refused message fails although no other has passed.
///
/// # Panics
/// When it is refused.
pub async fn create_without_breaker(cluster: &Cluster, name: &str) {
    let config = proto::InterfaceConfig {
        breaker_failures: Some(0),
        ..Default::default()
    };
    create_from(cluster, name, config).await;
}

/// Creates an interface with this configuration.
///
/// # Panics
/// When it is refused.
pub async fn create_from(cluster: &Cluster, name: &str, config: proto::InterfaceConfig) {
    let admin = cluster.admin().timeout(crate::PATIENCE);
    let created = ordo_cli_support::nodes::create_interface(&admin, name, config).await;
    created.expect(name);
}

/// Deliveries to one consumer, by interface, in order.
#[derive(Clone, Debug, Default)]
pub struct Arrivals(Arc<Mutex<BTreeMap<String, Vec<Arrival>>>>);

/// One delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// Its sequence.
    pub sequence: u64,
    /// Id of the message.
    pub message_id: Uuid,
    /// It was a skip marker.
    pub skipped: bool,
    /// Its payload.
    pub payload: bytes::Bytes,
}

impl Arrivals {
    /// Records a delivery.
    pub fn record(&self, delivery: &Delivery) {
        let arrival = Arrival {
            sequence: delivery.sequence(),
            message_id: delivery.message_id(),
            skipped: delivery.message().is_none(),
            payload: delivery.payload().clone(),
        };
        let mut seen = self.0.lock();
        seen.entry(delivery.interface().to_owned())
            .or_default()
            .push(arrival);
    }

    /// Deliveries of an interface without repeats, which are discarded as by a receiver that stores the last sequence
    /// with its data.
    ///
    /// # Errors
    /// When a sequence arrived out of order: neither a repeat nor the next one.
    pub fn of(&self, interface: &str) -> Result<Vec<Arrival>> {
        let seen = self.0.lock();
        let mut kept: Vec<Arrival> = Vec::new();
        for arrival in seen.get(interface).into_iter().flatten() {
            let next = kept.len() as u64 + 1;
            ensure!(
                arrival.sequence <= next,
                "{interface}: {} arrived where {next} was due",
                arrival.sequence
            );
            if arrival.sequence == next {
                kept.push(arrival.clone())
            } else {
                ensure!(
                    kept[arrival.sequence as usize - 1] == *arrival,
                    "{interface}: {} arrived again and was another",
                    arrival.sequence
                )
            }
        }
        Ok(kept)
    }

    /// Number of deliveries of an interface without repeats.
    #[must_use]
    pub fn count(&self, interface: &str) -> usize {
        self.of(interface).map_or(0, |arrivals| arrivals.len())
    }
}

/// Starts a worker on `stages` that completes everything except payloads that begin with `bad`, which it rejects.
///
/// # Errors
/// When it can't start.
pub fn worker(cluster: &Cluster, stages: &[&str]) -> Result<Worker> {
    let mut builder = cluster.worker().name("test worker").concurrency(64);
    for stage in stages {
        builder = builder.stage(*stage, async |work| {
            if work.payload().starts_with(b"bad") {
                Outcome::reject("it is bad")
            } else {
                Outcome::complete()
            }
        });
    }
    Ok(builder.start()?)
}

/// Starts a consumer of `interfaces` that records every delivery until it is dropped.
///
/// # Errors
/// When it can't start.
pub fn consume(cluster: &Cluster, interfaces: &[&str]) -> Result<(Arc<Consumer>, Arrivals)> {
    let consumer = Arc::new(cluster.consumer().name("test consumer").start()?);
    let arrivals = Arrivals::default();
    for name in interfaces {
        let mut subscription = consumer.subscribe(*name);
        let seen = arrivals.clone();
        tokio::spawn(async move {
            while let Some(Ok(delivery)) = subscription.next().await {
                seen.record(&delivery);
                delivery.ack();
            }
        });
    }
    Ok((consumer, arrivals))
}

/// Sends the messages `from..=through` to "lab", all in flight at once; the interface must have all earlier ones.
///
/// # Errors
/// When one is refused.
///
/// # Panics
/// When one gets another sequence than its place in the producer's order.
pub async fn send(cluster: &Cluster, from: u64, through: u64) -> Result<()> {
    send_noting(&cluster.producer().start()?, from, through, |_| {}).await
}

/// Like [`send`], and calls `accepted` with each sequence as soon as it is acknowledged.
///
/// # Errors
/// When one is refused.
///
/// # Panics
/// When one gets another sequence than its place in the producer's order.
pub async fn send_noting(
    producer: &Producer,
    from: u64,
    through: u64,
    accepted: impl Fn(u64),
) -> Result<()> {
    let mut receipts = Vec::new();
    for n in from..=through {
        receipts.push((n, producer.enqueue("lab", message("lab", n)).await?));
    }
    for (n, receipt) in receipts {
        assert_eq!(receipt.await?.sequence, n, "the producer's order");
        accepted(n);
    }
    Ok(())
}

/// Like [`send`], but one message at a time, so that each becomes an entry of the log.
///
/// # Errors
/// When one is refused.
///
/// # Panics
/// When one gets another sequence than its place in the producer's order.
pub async fn send_singly(cluster: &Cluster, from: u64, through: u64) -> Result<()> {
    let producer = cluster.producer().start()?;
    for n in from..=through {
        let sent = producer.send("lab", message("lab", n)).await?;
        assert_eq!(sent.sequence, n, "the producer's order");
    }
    Ok(())
}

/// Creates the n-th message of an interface; its id and payload depend only on the name and n.
#[must_use]
pub fn message(interface: &str, n: u64) -> Message {
    Message::new(format!("{interface} {n}")).with_id(id(interface, n))
}

/// Creates the id of the n-th message of an interface.
#[must_use]
pub fn id(interface: &str, n: u64) -> Uuid {
    Uuid::new_v5(&Uuid::NAMESPACE_OID, format!("{interface} {n}").as_bytes())
}
