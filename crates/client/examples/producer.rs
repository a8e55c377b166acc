//! Sends each line of standard input to the interface "orders", in order, with many in flight.
use ordo_client::{Cluster, Message};
use std::io::BufRead;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // Connect to any node: the client finds the leader and follows leader changes.
    let cluster = Cluster::connect(["127.0.0.1:7400"])?;
    let producer = cluster.producer().start()?;
    let mut receipts = Vec::new();
    for line in std::io::stdin().lock().lines() {
        let message = Message::new(line?).with_key("customer-7");
        // Waits for queue capacity, not for the response. Messages keep the order of these calls.
        receipts.push(producer.enqueue("orders", message).await?);
    }
    for receipt in receipts {
        println!("accepted as {}", receipt.await?.sequence);
    }
    producer.close().await;
    Ok(())
}
