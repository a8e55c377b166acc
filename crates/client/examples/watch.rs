//! Prints what happens to the messages of interfaces that start with "orders", until Ctrl-C.
use ordo_client::Cluster;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cluster = Cluster::connect(["127.0.0.1:7400"])?;
    let mut watch = cluster.watch("orders", "0");
    loop {
        // Store `watch.cursor()`, and pass it instead of "0" to resume after a restart.
        let event = watch.next().await?;
        println!("{}: {:?}", event.sequence, event.kind());
    }
}
