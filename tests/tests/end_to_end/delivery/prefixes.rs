//! Consumers of a prefix, over three processes.

use ordo_client::{Answer, Consumer, Delivery, SubscribeTo};
use ordo_tests::clients::{create, message};
use ordo_tests::{Nodes, until};
use std::sync::Mutex;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_is_served_in_order_across_new_and_deleted_interfaces_an_election_and_a_takeover()
{
    let mut nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let consumers = [(); 2].map(|()| cluster.consumer().start().unwrap());
    let arrived = Mutex::new(Vec::new());
    let serve = async |consumer: &Consumer| {
        let handle = async |delivery: &Delivery| {
            arrived.lock().unwrap().push(format!(
                "{}#{}",
                delivery.interface(),
                delivery.sequence()
            ));
            Answer::Ack
        };
        let to = SubscribeTo::prefix("in/").idle_after(Duration::from_secs(1));
        consumer.run([to], handle).await.unwrap();
    };
    let producer = cluster.producer().start().unwrap();
    let deliver = async |name: &str, sequence: u64| {
        producer.send(name, message(name, sequence)).await.unwrap();
        let expected = format!("{name}#{sequence}");
        until(&expected, || arrived.lock().unwrap().contains(&expected)).await;
    };
    let standby = async {
        until("the first consumer to own the prefix", || {
            !arrived.lock().unwrap().is_empty()
        })
        .await;
        serve(&consumers[1]).await;
    };
    let site = async {
        create(&cluster, "out/a", &[]).await;
        producer.send("out/a", message("out/a", 1)).await.unwrap();
        for name in ["in/a", "in/b"] {
            create(&cluster, name, &[]).await;
            deliver(name, 1).await;
        }
        cluster
            .admin()
            .delete_interface("in/b", true)
            .await
            .unwrap();
        let leader = nodes.leader().await;
        nodes.nodes[leader].kill().unwrap();
        deliver("in/a", 2).await;
        consumers[0].close().await;
        deliver("in/a", 3).await;
        consumers[1].close().await;
    };
    tokio::join!(serve(&consumers[0]), standby, site);
    assert_eq!(
        *arrived.lock().unwrap(),
        ["in/a#1", "in/b#1", "in/a#2", "in/a#3"]
    );
}
