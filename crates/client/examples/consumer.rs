//! Prints the messages of the interface "orders" in sequence order until Ctrl-C.
use ordo_client::{Answer, Cluster, Content, Delivery};

async fn receive(delivery: &Delivery) -> Answer {
    match delivery.content() {
        Content::Message(message) => {
            println!("{}: {} bytes", delivery.sequence(), message.payload.len());
        }
        Content::Skip(skip) => println!("{}: skipped, {:?}", delivery.sequence(), skip.reason()),
    }
    // Store `delivery.position()` with your own data to discard duplicates after a crash.
    Answer::Ack
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // Connect to any node: the client finds the leader and follows leader changes.
    let cluster = Cluster::connect(["127.0.0.1:7400"])?;
    let consumer = cluster.consumer().name("printer").start()?;
    tokio::select! {
        ended = consumer.run(["orders"], receive) => ended?,
        _ = tokio::signal::ctrl_c() => {}
    }
    // Acknowledges all handled messages and releases the grant.
    consumer.close().await;
    Ok(())
}
