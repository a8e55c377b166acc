//! More interfaces than connections to their receiver.

use std::collections::BTreeSet;
use std::process::Command;

use bytes::BytesMut;
use ordo_client::Message;
use ordo_client::proto::InterfaceConfig;
use ordo_demo::lab::{Lab, LabConfig};
use ordo_tests::mllp::{Sender, field, framed, gateway, next_frame};
use ordo_tests::{Nodes, PATIENCE, Process, eventually, free_addresses, ordo, until};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::support::large::create_all;

fn order(site: &str, id: &str) -> String {
    format!("MSH|^~\\&|HIS|{site}|LIS|LAB|20240101||ORM^O01|{id}|P|2.5|||AL|AL\rPID|1||{id}\r")
}

fn reply(code: &str, id: &str) -> Vec<u8> {
    framed(format!("MSH|^~\\&|||||||ACK|1|P|2.5\rMSA|{code}|{id}\r").as_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_find_the_only_connection_of_a_pool_that_the_receiver_reads() {
    let nodes = Nodes::stable().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let sites: Vec<_> = (0..6).map(|it| format!("W{it}")).collect();
    create_all(&cluster.admin(), &sites, &InterfaceConfig::default()).await;
    let producer = cluster.producer().start().unwrap();
    for site in &sites {
        producer
            .send(site, Message::new(order(site, site)))
            .await
            .unwrap();
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = format!(
        "send = [{{ interface = '*', address = '{}', connections = 3 }}]\n\
         outbound = {{ ack_ms = 500, ack_ms_max = 500, pause_ms_min = 10 }}",
        listener.local_addr().unwrap()
    );
    let _gateway = gateway(&nodes, &settings).await.unwrap();
    let mut missing: BTreeSet<_> = sites.into_iter().collect();
    while !missing.is_empty() {
        let (mut stream, _) = timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
        let mut unread = BytesMut::new();
        while !missing.is_empty()
            && let Ok(Some(frame)) = timeout(PATIENCE, next_frame(&mut stream, &mut unread))
                .await
                .unwrap()
        {
            let id = field(&frame, "PID", 3);
            let _ = stream.write_all(&reply("AA", &id)).await;
            missing.remove(&id);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_with_one_address_share_the_only_connection_that_the_receiver_accepts() {
    let nodes = Nodes::stable().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let sites = ["A", "B", "C"].map(str::to_owned);
    create_all(&cluster.admin(), &sites, &InterfaceConfig::default()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let tables =
        ["A", "B", "C*"].map(|it| format!("[[send]]\ninterface = '{it}'\naddress = '{address}'\n"));
    let _gateway = gateway(&nodes, &tables.concat()).await.unwrap();
    let producer = cluster.producer().start().unwrap();
    let send = async |site: &str| {
        let message = Message::new(order(site, site));
        producer.send(site, message).await.unwrap();
    };
    send("A").await;
    let (mut stream, _) = timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
    drop(listener);
    let mut unread = BytesMut::new();
    for site in &sites {
        if site != "A" {
            send(site).await;
        }
        let frame = timeout(PATIENCE, next_frame(&mut stream, &mut unread)).await;
        assert_eq!(field(&frame.unwrap().unwrap().unwrap(), "PID", 3), *site);
        stream.write_all(&reply("AA", site)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_binds_an_interface_to_its_connection_and_a_silent_one_delays_no_other() {
    let nodes = Nodes::stable().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let names = ["silent", "commits", "answers"].map(str::to_owned);
    create_all(&cluster.admin(), &names, &InterfaceConfig::default()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = format!(
        "send = [{{ interface = '*', address = '{}', connections = 4, application_replies = false }}]\n\
         outbound = {{ pause_ms_min = 10, affinity_ms = 3600000, ack_ms = 600000, ack_ms_max = 600000 }}",
        listener.local_addr().unwrap()
    );
    let (arrivals, mut arrived) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        for connection in 0..u32::MAX {
            let (mut stream, _) = listener.accept().await.unwrap();
            let arrivals = arrivals.clone();
            tokio::spawn(async move {
                let mut unread = BytesMut::new();
                while let Ok(Some(frame)) = next_frame(&mut stream, &mut unread).await {
                    let id = field(&frame, "PID", 3);
                    for code in ["CA", "AA"].iter().filter(|it| id.contains(**it)) {
                        stream.write_all(&reply(code, &id)).await.unwrap();
                    }
                    arrivals.send((id.clone(), connection)).unwrap();
                    if id.starts_with("closes") {
                        return;
                    }
                }
            });
        }
    });
    let _gateway = gateway(&nodes, &settings).await.unwrap();
    let producer = cluster.producer().start().unwrap();
    let mut count = 0;
    // Returns the connection on which a message arrives that gets these replies.
    let mut deliver = async |interface: &str, replies: &str| {
        count += 1;
        let id = format!("{replies}{count}");
        producer
            .send(interface, Message::new(order(interface, &id)))
            .await
            .unwrap();
        let (received, connection) = timeout(PATIENCE, arrived.recv()).await.unwrap().unwrap();
        assert_eq!(received, id);
        connection
    };
    let silent = deliver("silent", "").await;
    let bound = deliver("commits", "CA").await;
    let mut used = BTreeSet::new();
    for _ in 0..10 {
        assert_eq!(deliver("commits", "CA").await, bound);
        used.insert(deliver("answers", "AA").await);
    }
    assert!(
        !used.contains(&silent) && (1..=3).contains(&used.len()),
        "{used:?}"
    );
    assert_eq!(deliver("commits", "CA-AA").await, bound);
    eventually("the end of the binding", async || {
        (deliver("commits", "AA").await != bound).then_some(())
    })
    .await;

    // A message that makes the receiver close its connection costs at most one that has worked.
    let mut broken = vec![deliver("answers", "closes").await];
    for _ in 0..3 {
        broken.push(timeout(PATIENCE, arrived.recv()).await.unwrap().unwrap().1);
    }
    assert!(broken.iter().filter(|it| used.contains(it)).count() <= 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_serves_more_interfaces_than_it_has_file_descriptors() {
    let nodes = Nodes::stable().await.unwrap();
    let sites: Vec<_> = (0..150).map(|it| format!("W{it}")).collect();
    create_all(
        &nodes.cluster().unwrap().admin(),
        &sites,
        &InterfaceConfig::default(),
    )
    .await;
    let lab = Lab::start(LabConfig::default()).await.unwrap();
    let addresses = free_addresses(1);
    let mut command = Command::new("sh");
    command
        .args(["-c", "ulimit -n 100; exec \"$0\" \"$@\" 2>/dev/null"])
        .arg(ordo());
    command.args(["--cluster", &nodes.addresses(), "gateway"]);
    command.arg(format!("--listen={{MSH-4}}={}", addresses[0]));
    command.arg(format!("--send=W*={}", lab.address()));
    let _gateway = Process::spawn(&mut command).unwrap();
    for round in 1..=2 {
        let connect = async || Sender::connect(addresses[0]).await.ok();
        let mut sender = eventually("the gateway", connect).await;
        for site in &sites {
            let message = order(site, &format!("{site}-{round}")).replace("|||AL|AL", "");
            assert_eq!(sender.send(&message.into()).await.unwrap().0, "AA");
        }
        for site in &sites {
            let expected: Vec<_> = (1..=round).map(|it| format!("{site}-{it}")).collect();
            until(site, || lab.filed(site) == expected).await;
        }
    }
}
