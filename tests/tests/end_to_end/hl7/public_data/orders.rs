//! Real orders over MLLP, in and out.

use super::files;
use bytes::Bytes;
use ordo_client::Outcome;
use ordo_demo::lab::{Lab, LabConfig};
use ordo_demo::stages::{StageResult, validate};
use ordo_gateway::gateway::Gateway;
use ordo_hl7::msh::Msh;
use ordo_tests::clients::{consume, create};
use ordo_tests::mllp::Sender;
use ordo_tests::{Nodes, eventually, until};
use std::collections::BTreeMap;

const INTERFACES: usize = 22;

fn interface_name(n: usize) -> String {
    format!("HL7-{n:02}")
}

/// Distributes the orders so that no (MSH-3, MSH-4, MSH-10) occurs twice on one interface.
fn spread(orders: &BTreeMap<String, Bytes>) -> Vec<Vec<(&String, &Bytes)>> {
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    let mut interfaces: Vec<Vec<_>> = vec![Vec::new(); INTERFACES];
    for (name, order) in orders {
        let key = Msh::scan(order).ok().and_then(|msh| msh.message_id().ok());
        let place = key.map_or(0, |key| {
            let place = seen.entry(key.to_string()).or_default();
            *place += 1;
            *place - 1
        });
        interfaces[place].push((name, order));
    }
    interfaces
}

/// Starts a gateway that listens for every interface and delivers its messages to the address beside it.
async fn gateway(nodes: &Nodes, interfaces: &[(String, Option<String>)]) -> Gateway {
    let mut settings = String::new();
    for (interface, address) in interfaces {
        settings += &format!("[[listen]]\naddress = \"127.0.0.1:0\"\ninterface = {interface:?}\n");
        if let Some(address) = address {
            settings += &format!("[[send]]\ninterface = {interface:?}\naddress = {address:?}\n");
        }
    }
    settings += "[outbound]\npause_ms_min = 50\n";
    ordo_tests::mllp::gateway(nodes, &settings).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the public HL7 samples in ORDO_TEST_DATA"]
async fn the_62_orders_on_22_interfaces_come_out_byte_for_byte_and_in_order() {
    let orders = files("hl7-orders", "hl7");
    assert_eq!(orders.len(), 62);
    let nodes = Nodes::stable().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let mut labs = Vec::new();
    for n in 0..INTERFACES {
        create(&cluster, &interface_name(n), &[]).await;
        let config = LabConfig {
            interface: Some(interface_name(n)),
            keep_messages: true,
            ..LabConfig::default()
        };
        labs.push(Lab::start(config).await.unwrap());
    }
    let places: Vec<_> = labs
        .iter()
        .enumerate()
        .map(|(n, lab)| (interface_name(n), Some(lab.address().to_string())))
        .collect();
    let gateway = gateway(&nodes, &places).await;
    let mut refused = Vec::new();
    let mut sent = vec![Vec::new(); INTERFACES];
    for (n, orders) in spread(&orders).into_iter().enumerate() {
        let mut sender = Sender::connect(gateway.listening()[n]).await.unwrap();
        for (name, order) in orders {
            let (code, text) = sender.send(order).await.unwrap();
            match code.as_str() {
                "AA" | "CA" => sent[n].push(order.clone()),
                _ => refused.push((name.clone(), text)),
            }
        }
    }
    assert_eq!(refused.len(), 1, "{refused:?}");
    assert!(
        refused[0].0.contains("missing_msh-10") && refused[0].1.contains("MSH-10"),
        "{refused:?}"
    );
    for (n, lab) in labs.iter().enumerate() {
        let all = |there: usize| there == sent[n].len();
        eventually(&interface_name(n), async || {
            all(lab.messages(&interface_name(n)).len()).then_some(())
        })
        .await;
        assert_eq!(
            lab.messages(&interface_name(n)),
            sent[n],
            "{}",
            interface_name(n)
        );
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the public HL7 samples in ORDO_TEST_DATA"]
async fn the_62_orders_on_one_interface_are_21_accepted_40_conflicts_and_1_without_msh_10() {
    let orders = files("hl7-orders", "hl7");
    let nodes = Nodes::stable().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "ALL", &["validate"]).await;
    let _worker = cluster
        .worker()
        .stage_sync("validate", |work| match validate(work.payload()) {
            StageResult::Complete { .. } => Outcome::complete(),
            StageResult::Reject { reason } => Outcome::reject(reason),
            StageResult::Filter { reason } => Outcome::filter(reason),
        })
        .start()
        .unwrap();
    let gateway = gateway(&nodes, &[("ALL".to_owned(), None)]).await;
    let mut sender = Sender::connect(gateway.listening()[0]).await.unwrap();
    let mut counted: BTreeMap<&str, usize> = BTreeMap::new();
    let mut accepted = Vec::new();
    for (name, order) in &orders {
        let (code, text) = sender.send(order).await.unwrap();
        let kind = match code.as_str() {
            "AA" | "CA" => "accepted",
            _ if text.starts_with("MSH-10") => "without MSH-10",
            _ => {
                assert!(text.contains("another"), "{name}: {code} {text}");
                "conflict"
            }
        };
        if kind == "accepted" {
            accepted.push(order);
        }
        *counted.entry(kind).or_default() += 1;
    }
    assert_eq!(
        counted,
        BTreeMap::from([("accepted", 21), ("conflict", 40), ("without MSH-10", 1)])
    );

    // A repeat gets the first reply again, and takes no sequence.
    let (code, _) = sender.send(accepted[0]).await.unwrap();
    assert!(code == "AA" || code == "CA", "{code}");
    let (_consumer, arrivals) = consume(&cluster, &["ALL"]).unwrap();
    until("21 sequences", || arrivals.count("ALL") == 21).await;
    let seen = arrivals.of("ALL").unwrap();
    for (arrival, order) in seen.iter().zip(&accepted) {
        let rejected = matches!(validate(order), StageResult::Reject { .. });
        assert_eq!(arrival.skipped, rejected, "sequence {}", arrival.sequence);
        assert!(arrival.skipped || arrival.payload == **order);
    }
    assert!(
        seen.iter().any(|arrival| arrival.skipped),
        "some of the accepted are broken"
    );

    let dead_letters = cluster
        .admin()
        .list_dead_letters("ALL", 0, 0)
        .await
        .unwrap()
        .dead_letters;
    assert_eq!(
        dead_letters.len(),
        seen.iter().filter(|arrival| arrival.skipped).count()
    );
    for dead_letter in dead_letters {
        let named = ["PID", "MSH-", "OBR", "ORC"]
            .iter()
            .any(|field| dead_letter.reason.contains(field));
        assert!(named, "the reason names the field: {}", dead_letter.reason);
    }
    gateway.shutdown().await;
}
