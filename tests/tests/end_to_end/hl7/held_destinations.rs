//! Destinations that wait for an operator: what a gateway holds is held by the cluster, whichever gateway comes next.

use crate::support::shell::Shell;
use ordo_client::{Admin, Cluster, Message, MessageSelector, proto};
use ordo_gateway::gateway::Gateway;
use ordo_tests::clients::create;
use ordo_tests::mllp::{framed, next_frame};
use ordo_tests::scripted_lab::{ReceivedOrder, ScriptedLab, Step};
use ordo_tests::{Nodes, eventually};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

const INTERFACE: &str = "LAB";

/// An interface with orders 1 to `count` on it.
async fn orders(cluster: &Cluster, count: usize) {
    create(cluster, INTERFACE, &[]).await;
    let producer = cluster.producer().start().unwrap();
    for n in 1..=count {
        let order =
            format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|{n}|P|2.5|||AL|AL\rPID|1||{n}\r");
        let sent = producer.send(INTERFACE, Message::new(order.into_bytes()));
        sent.await.unwrap();
    }
}

async fn gateway(nodes: &Nodes, lab: &ScriptedLab, settings: &str) -> Gateway {
    let address = lab.address();
    let settings = format!(
        "[[send]]\ninterface = \"{INTERFACE}\"\naddress = \"{address}\"\n{settings}\n\
         ack_ms = 300\nack_ms_max = 300\npause_ms_min = 10\npause_ms_max = 20\n"
    );
    ordo_tests::mllp::gateway(nodes, &settings).await.unwrap()
}

fn reply(code: &str, order: &ReceivedOrder) -> Step {
    let id = &order.control_id;
    let reply = format!("MSH|^~\\&|LIS|LAB|HIS|WARD|20240101||ACK|A{id}|P|2.5\rMSA|{code}|{id}\r");
    Step::Write(framed(reply.as_bytes()))
}

async fn destination(admin: &Admin) -> proto::DestinationState {
    let interface = admin.get_interface(INTERFACE).await.unwrap();
    interface.destinations[0].clone()
}

/// Waits until the destination is held with another turn than `before`; its turn then.
async fn held(admin: &Admin, before: u32) -> u32 {
    eventually("the destination to be held", async || {
        let there = destination(admin).await;
        (there.held && there.turn != before).then_some(there.turn)
    })
    .await
}

async fn delivered(admin: &Admin, through: u64) {
    eventually("the orders to be done", async || {
        (destination(admin).await.checkpoint == through).then_some(())
    })
    .await;
}

fn ids(lab: &ScriptedLab) -> Vec<String> {
    let seen = lab.seen().into_iter();
    seen.map(|order| order.control_id).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_that_is_never_answered_is_held_after_its_repeats_and_an_operator_decides() {
    let nodes = Nodes::stable().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    orders(&cluster, 2).await;
    let lab = ScriptedLab::start(|order| match order.control_id.as_str() {
        "1" => Vec::new(),
        _ => vec![reply("CA", order)],
    });
    let lab = lab.await.unwrap();
    let settings = "[outbound]\nrepeats_max = 2\nhold_after_repeats = true";
    let gateway = gateway(&nodes, &lab, settings).await;

    let turn = held(&admin, 0).await;
    assert_eq!(ids(&lab), ["1", "1"]);
    let why = nodes.ordo(&["why", INTERFACE]).await.unwrap();
    let why = String::from_utf8(why.stdout).unwrap();
    let resume = format!("ordo resolve {INTERFACE} 1 retry --destination default --turn {turn}");
    for said in ["held until an operator decides", &resume] {
        assert!(why.contains(said), "{why}");
    }

    // Sent once more, and held again.
    let resume: Vec<_> = resume.split(' ').skip(1).collect();
    assert!(nodes.ordo(&resume).await.unwrap().status.success());
    let turn = held(&admin, turn).await;
    assert_eq!(ids(&lab), ["1", "1", "1"]);

    let skipped = admin.skip_delivery(INTERFACE, "default", 1, turn);
    skipped.await.unwrap();
    delivered(&admin, 2).await;
    assert_eq!(ids(&lab), ["1", "1", "1", "2"]);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_that_was_committed_is_not_sent_again_by_the_next_gateway() {
    let nodes = Nodes::stable().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    orders(&cluster, 2).await;
    let lab = ScriptedLab::start(|order| match (order.control_id.as_str(), order.earlier) {
        ("1", 0) => vec![reply("CA", order)],
        _ => vec![reply("CA", order), reply("AA", order)],
    });
    let lab = lab.await.unwrap();
    let settings = "await = \"application\"\n[outbound]";
    let first = gateway(&nodes, &lab, settings).await;
    let turn = held(&admin, 0).await;
    first.shutdown().await;

    let second = gateway(&nodes, &lab, settings).await;
    eventually("the next gateway to hold the grant", async || {
        let there = destination(&admin).await;
        (there.epoch > 2 && !there.holder.is_empty()).then_some(())
    })
    .await;
    let there = destination(&admin).await;
    assert!(there.held && there.reason.starts_with("committed, unanswered"));
    assert_eq!(ids(&lab), ["1"]);

    let resumed = admin.resume_delivery(INTERFACE, "default", Some(turn));
    resumed.await.unwrap();
    delivered(&admin, 2).await;
    assert_eq!(ids(&lab), ["1", "1", "2"]);
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_that_answers_late_settles_an_order_that_is_held() {
    let nodes = Nodes::stable().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    orders(&cluster, 3).await;
    let lab = ScriptedLab::start(|order| {
        let late = Step::Wait(Duration::from_secs(2));
        let code = if order.control_id == "2" { "AR" } else { "AA" };
        vec![reply("CA", order), late, reply(code, order)]
    });
    let lab = lab.await.unwrap();
    let gateway = gateway(&nodes, &lab, "await = \"application\"\n[outbound]").await;
    held(&admin, 0).await;
    delivered(&admin, 3).await;
    assert_eq!(ids(&lab), ["1", "2", "3"]);
    let interface = admin.get_interface(INTERFACE).await.unwrap();
    assert_eq!(interface.dead_letters, 1);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_that_is_skipped_or_canceled_while_the_receiver_works_on_it_counts_as_sent() {
    use proto::ReplyKind::{Accepted, Rejected};
    let shell = Shell::new().await;
    let cluster = shell.nodes.cluster().unwrap();
    let admin = cluster.admin();
    shell.ok("ordo interface create LAB --safe").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = format!(
        "[[send]]\ninterface = 'LAB'\naddress = '{}'",
        listener.local_addr().unwrap()
    );
    let gateway = ordo_tests::mllp::gateway(&shell.nodes, &settings)
        .await
        .unwrap();
    let producer = cluster.producer().start().unwrap();
    for (n, command, code, expected) in [
        (1, "resolve LAB 1 skip", "AA", Accepted),
        (3, "cancel LAB 3", "AR", Rejected),
    ] {
        let order = format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|{n}|P|2.5\r");
        producer
            .send(INTERFACE, Message::new(order).with_key(n.to_string()))
            .await
            .unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        next_frame(&mut stream, &mut Default::default())
            .await
            .unwrap();
        shell
            .ok(&format!("ordo {command} --destination default"))
            .await;
        let result = async || {
            let message = admin
                .get_message(INTERFACE, MessageSelector::Sequence(n))
                .await;
            message.unwrap().results.remove(0)
        };
        assert_eq!(result().await.times_sent, 1);
        // The gateway knows of the decision once it has passed a skip marker: that of a parked or the canceled order.
        if n == 1 {
            producer
                .send(INTERFACE, Message::new("parked").with_key("1"))
                .await
                .unwrap();
        }
        delivered(&admin, n.max(2)).await;
        let reply = format!("MSH|^~\\&|LIS|LAB|HIS|WARD|20240101||ACK|1|P|2.5\rMSA|{code}|{n}\r");
        stream.write_all(&framed(reply.as_bytes())).await.unwrap();
        eventually("the reply", async || {
            (result().await.reply() == expected).then_some(())
        })
        .await;
    }
    assert_eq!(destination(&admin).await.late_rejections, 0);
    shell
        .until("ordo status | grep 'Sending these again may double them'")
        .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_does_not_overtake_an_order_that_the_laboratory_is_still_filing() {
    let shell = Shell::new().await;
    let cluster = shell.nodes.cluster().unwrap();
    orders(&cluster, 3).await;
    let filed = tokio_util::sync::CancellationToken::new();
    let filing = Step::Until(filed.clone());
    let lab = ScriptedLab::start(move |order| match order.control_id.as_str() {
        "2" => vec![filing.clone(), reply("CA", order)],
        _ => vec![reply("CA", order)],
    });
    let lab = lab.await.unwrap();
    let settings = format!(
        "[[send]]\ninterface = \"{INTERFACE}\"\naddress = \"{}\"\n",
        lab.address()
    );
    let gateway = ordo_tests::mllp::gateway(&shell.nodes, &settings).await;
    let gateway = gateway.unwrap();
    eventually("the second order", async || {
        (ids(&lab).len() == 2).then_some(())
    })
    .await;
    shell
        .says("ordo resend LAB 1", 4, "has not answered sequence 2")
        .await;
    assert_eq!(ids(&lab), ["1", "2"]);
    shell.ok("ordo delivery hold LAB").await;
    filed.cancel();
    delivered(&cluster.admin(), 2).await;
    shell
        .ok("ordo resend LAB 1 --repeat-later && ordo delivery resume LAB")
        .await;
    delivered(&cluster.admin(), 6).await;
    assert_eq!(ids(&lab), ["1", "2", "1", "2", "3"]);
    gateway.shutdown().await;
}
