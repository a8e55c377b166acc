//! An order that the laboratory refused comes again, corrected, under the same control id.

use ordo_client::{MessageSelector, proto::MessageEventKind};
use ordo_tests::clients::create_without_breaker;
use ordo_tests::mllp::{RawSender, field, framed, gateway};
use ordo_tests::scripted_lab::{ReceivedOrder, ScriptedLab, Step};
use ordo_tests::{Nodes, PATIENCE, eventually};

const INTERFACE: &str = "LAB";

fn order(test: &str) -> String {
    format!(
        "MSH|^~\\&|HIS|WARD|LIS|LAB|20240101120000||ORM^O01|CTRL-1|P|2.3\rPID|1||77^^^H^MR\rOBR|1|||{test}\r"
    )
}

/// Sends an order. Returns the code and the text of the gateway's answer.
async fn said(sender: &mut RawSender, order: &str) -> (String, String) {
    sender.write(&framed(order.as_bytes())).await.unwrap();
    let reply = sender.reply(PATIENCE).await.unwrap().unwrap();
    let text = [field(&reply, "MSA", 3), field(&reply, "ERR", 8)].join(" ");
    (field(&reply, "MSA", 1), text)
}

/// Refuses orders for an unknown test.
fn answer(order: &ReceivedOrder) -> Vec<Step> {
    let unknown = order.order.windows(7).any(|bytes| bytes == b"UNKNOWN");
    let code = if unknown { "AR" } else { "AA" };
    let id = &order.control_id;
    let reply =
        format!("MSH|^~\\&|LIS|LAB|HIS|WARD|20240101120001||ACK|A|P|2.3\rMSA|{code}|{id}\r");
    vec![Step::Write(framed(reply.as_bytes()))]
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_that_was_refused_and_discarded_comes_again_corrected_under_its_control_id() {
    let nodes = Nodes::stable().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    create_without_breaker(&cluster, INTERFACE).await;
    let lab = ScriptedLab::start(answer).await.unwrap();
    let settings = format!(
        "[[listen]]\ninterface = \"{INTERFACE}\"\naddress = \"127.0.0.1:0\"\n\
         [[send]]\ninterface = \"{INTERFACE}\"\naddress = \"{}\"\n",
        lab.address()
    );
    let gateway = gateway(&nodes, &settings).await.unwrap();
    let mut sender = RawSender::connect(gateway.listening()[0]).await.unwrap();

    let wrong = order("UNKNOWN");
    let right = order("GLU");
    let third = order("NA");
    assert_eq!(said(&mut sender, &wrong).await.0, "AA");
    eventually("a dead letter", async || {
        let page = admin.list_dead_letters(INTERFACE, 0, 0).await.ok()?;
        (page.dead_letters.len() == 1).then_some(())
    })
    .await;
    let (code, text) = said(&mut sender, &right).await;
    assert_eq!(code, "AR", "nobody has given the first one up yet");
    assert!(text.contains("sequence 1"), "{text}");

    let discarded = nodes.ordo(&["dlq", "discard", INTERFACE, "1"]).await;
    assert!(discarded.unwrap().status.success());
    assert_eq!(said(&mut sender, &right).await.0, "AA");
    eventually("the corrected order's delivery", async || {
        let interface = admin.get_interface(INTERFACE).await.ok()?;
        (interface.destinations[0].checkpoint == 2).then_some(())
    })
    .await;

    assert_eq!(said(&mut sender, &wrong).await.0, "AA", "its first answer");
    assert_eq!(said(&mut sender, &right).await.0, "AA", "its first answer");
    let (code, text) = said(&mut sender, &third).await;
    assert_eq!(code, "AR");
    assert!(text.contains("sequence 2"), "{text}");

    let orders: Vec<_> = lab.seen().into_iter().map(|order| order.order).collect();
    assert_eq!(orders, [wrong, right]);
    let message = async |n| {
        admin
            .get_message(INTERFACE, MessageSelector::Sequence(n))
            .await
    };
    assert_eq!(message(2).await.unwrap().corrects, 1);
    let first = message(1).await.unwrap();
    let last = first.events.last().unwrap();
    assert_eq!(
        (last.kind(), last.reason.as_str()),
        (MessageEventKind::Corrected, "as sequence 2")
    );
    gateway.shutdown().await;
}
