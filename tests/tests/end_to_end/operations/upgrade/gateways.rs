//! A gateway of the previous release and a current one share a laboratory, while the cluster is upgraded too.

use super::{Current, Previous, Version, cluster_of, start, succeeds};
use ordo_client::Message;
use ordo_client::proto::ListClientsRequest;
use ordo_demo::lab::{Lab, LabConfig};
use ordo_tests::clients::create;
use ordo_tests::{Process, eventually, signal, until};
use std::process::Command;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of acdc07a4"]
async fn only_one_of_a_previous_and_a_current_gateway_writes_to_the_laboratory() {
    let mut nodes = cluster_of(&[Previous], 1, "").await;
    let cluster = nodes.cluster().unwrap();
    let lab = Lab::start(LabConfig::default()).await.unwrap();
    let file = nodes.directory().join("gateway.toml");
    let config = format!(
        "cluster = ['{}']\n[[send]]\ninterface = 'in/*'\naddress = '{}'\nconnections = 'shared'",
        nodes.addresses(),
        lab.address()
    );
    std::fs::write(&file, config).unwrap();
    let run = |version: Version| {
        Process::spawn(
            Command::new(version.program())
                .args(["gateway", "--config"])
                .arg(&file),
        )
        .unwrap()
    };
    let producer = cluster.producer().start().unwrap();
    // Returns the number of connections that the laboratory has had.
    let open_ward = async |ward: &str| {
        let name = format!("in/{ward}");
        create(&cluster, &name, &[]).await;
        let ids = [1, 2, 3].map(|number| format!("{ward}-{number}"));
        for id in &ids {
            let order = format!("MSH|^~\\&|HIS|{ward}|LIS|LAB|20240101||ORM^O01|{id}|P|2.5\r");
            producer.send(&name, Message::new(order)).await.unwrap();
        }
        until(&name, || lab.filed(ward) == ids).await;
        lab.summary().connections
    };
    let both_subscribe = async || {
        let clients = cluster
            .admin()
            .list_clients(ListClientsRequest::default())
            .await
            .ok()?
            .clients;
        (clients.len() == 2).then_some(())
    };

    let current = run(Current);
    open_ward("A").await;
    nodes.nodes[0].stop().await.unwrap();
    start(&mut nodes, 0, Current).await;
    open_ward("B").await;
    succeeds(&nodes, "cluster level raise").await;
    let before = open_ward("C").await;

    let older = run(Previous);
    eventually("the older gateway to stand by", &both_subscribe).await;
    assert_eq!(open_ward("D").await, before);
    signal(current.id(), "TERM").unwrap();
    eventually("the current gateway to leave", async || {
        both_subscribe().await.is_none().then_some(())
    })
    .await;
    assert_eq!(open_ward("E").await, before + 1);

    let _current = run(Current);
    eventually("the current gateway to stand by", &both_subscribe).await;
    assert_eq!(open_ward("F").await, before + 1);
    signal(older.id(), "TERM").unwrap();
    assert_eq!(open_ward("G").await, before + 2);
}
