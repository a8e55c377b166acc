//! Builds one message for the interface "orders" from two items.
use ordo_client::proto::{AddItemsRequest, BeginOrderRequest, FinishOrderRequest, OrderItem};
use ordo_client::{Bytes, Cluster, Uuid};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let orders = Cluster::connect(["127.0.0.1:7400"])?.orders();
    // With an id derived from the order number, every call can be repeated after a crash.
    let id = Uuid::new_v5(&Uuid::NAMESPACE_OID, b"order-4711");
    let order_id = Bytes::copy_from_slice(id.as_bytes());
    let begin = BeginOrderRequest {
        interface: "orders".into(),
        order_id: order_id.clone(),
        ..Default::default()
    };
    orders.begin(begin).await?;
    let item = |key: &str, payload: &'static str| OrderItem {
        key: key.into(),
        payload: payload.into(),
    };
    let add = AddItemsRequest {
        interface: "orders".into(),
        order_id: order_id.clone(),
        items: vec![item("test-1", "glucose"), item("test-2", "sodium")],
    };
    orders.add(add).await?;
    let finish = FinishOrderRequest {
        interface: "orders".into(),
        order_id,
        items: 2,
        ..Default::default()
    };
    println!("accepted as {}", orders.finish(finish).await?.sequence);
    Ok(())
}
