//! A client that shows whether the cluster accepts, commits and delivers. Histories do not tell of it.

use ordo_client::proto::{InterfaceConfig, StageConfig};
use ordo_client::{Answer, Cluster, Content, Delivery, Message, Outcome};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::sleep;

/// Name of its host, its interface and its stage.
pub const NAME: &str = "canary";
const EVERY: Duration = Duration::from_millis(500);
/// More than one packet holds, also if HTTP/2 writes it in two parts.
const PAYLOAD_BYTES: usize = 4_000;
/// Takes several seconds on a narrow link.
pub const LARGE_PAYLOAD_BYTES: usize = 2 << 20;

/// What the canary has received, and is to send.
#[derive(Default)]
pub struct Canary {
    /// The time at which the last message that arrived was sent.
    pub delivered_ms: Cell<u64>,
    /// Skip markers that arrived.
    pub skipped: Cell<u64>,
    /// Number of large messages that it is to send next.
    pub sends_large: Cell<u64>,
}

/// Sends and receives for ever.
pub async fn run(cluster: Cluster, canary: &Canary, has_stage: bool) {
    let admin = cluster.admin();
    let stage = || StageConfig {
        name: NAME.to_owned(),
        ..StageConfig::default()
    };
    let config = || InterfaceConfig {
        stages: Vec::from_iter(has_stage.then(stage)),
        payload_bytes_max: LARGE_PAYLOAD_BYTES as u32,
        ..InterfaceConfig::default()
    };
    while admin.create_interface(NAME, config()).await.is_err() {
        sleep(EVERY).await;
    }
    let producer = cluster.producer().start().expect("it has no settings");
    let consumer = cluster.consumer().start().expect("it has no settings");
    let worker = cluster.worker().stage(NAME, async |_| Outcome::complete());
    let _worker = has_stage.then(|| worker.start().expect("it has a stage"));
    let sending = async {
        loop {
            let now_ms = turmoil::sim_elapsed().unwrap_or_default().as_millis();
            let bytes = if canary.sends_large.get() > 0 {
                LARGE_PAYLOAD_BYTES
            } else {
                PAYLOAD_BYTES
            };
            canary.sends_large.update(|left| left.saturating_sub(1));
            let mut payload = now_ms.to_string().into_bytes();
            payload.resize(bytes, b' ');
            let message = Message::new(payload);
            drop(producer.enqueue(NAME, message).await);
            sleep(EVERY).await;
        }
    };
    let receiving = consumer.run([NAME], async |delivery: &Delivery| {
        if let Content::Message(message) = delivery.content() {
            let sent_ms = String::from_utf8_lossy(&message.payload).trim().parse();
            canary
                .delivered_ms
                .set(sent_ms.expect("payloads arrive as they were sent"));
        } else {
            canary.skipped.update(|count| count + 1);
        }
        Answer::Ack
    });
    tokio::select! {
        biased;
        () = sending => {}
        ended = receiving => ended.expect("the interface is never deleted"),
    }
}
