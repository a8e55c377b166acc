//! A client that shows whether the cluster accepts, commits and delivers. Histories do not tell of it.

use ordo_client::proto::InterfaceConfig;
use ordo_client::{Answer, Cluster, Content, Delivery, Message};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::sleep;

const INTERFACE: &str = "canary";
const EVERY: Duration = Duration::from_millis(500);
/// More than one packet holds.
const PAYLOAD_BYTES: usize = 2_000;

/// Sends and receives for ever. `delivered_ms` is the time at which the last message that arrived was sent.
pub async fn run(cluster: Cluster, delivered_ms: &Cell<u64>) {
    let (admin, config) = (cluster.admin(), InterfaceConfig::default);
    while admin.create_interface(INTERFACE, config()).await.is_err() {
        sleep(EVERY).await;
    }
    let producer = cluster.producer().start().expect("it has no settings");
    let consumer = cluster.consumer().start().expect("it has no settings");
    let sending = async {
        loop {
            let now_ms = turmoil::sim_elapsed().unwrap_or_default().as_millis();
            let message = Message::new(format!("{now_ms:<PAYLOAD_BYTES$}"));
            drop(producer.enqueue(INTERFACE, message).await);
            sleep(EVERY).await;
        }
    };
    let receiving = consumer.run([INTERFACE], async |delivery: &Delivery| {
        if let Content::Message(message) = delivery.content() {
            let sent_ms = String::from_utf8_lossy(&message.payload).trim().parse();
            delivered_ms.set(sent_ms.expect("payloads arrive as they were sent"));
        }
        Answer::Ack
    });
    tokio::select! {
        biased;
        () = sending => {}
        ended = receiving => ended.expect("the interface is never deleted"),
    }
}
