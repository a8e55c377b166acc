//! What the gateway tells the cluster of a receiver's replies, and the frames that it refuses.

use ordo_client::proto::{self, Decider, DeliveryState, MessagePart, ReplyKind};
use ordo_client::{Admin, Message, MessageSelector};
use ordo_tests::clients::create;
use ordo_tests::mllp::{framed, gateway};
use ordo_tests::scripted_lab::{ScriptedLab, Step};
use ordo_tests::{Nodes, eventually};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

const ERRORS: &str = "ERR|||204|E||||unknown patient\rERR|||101|E||||no ward\r";

async fn read(
    admin: &Admin,
    interface: &str,
    sequence: u64,
    part: MessagePart,
) -> proto::ReadMessageResponse {
    let request = proto::ReadMessageRequest {
        interface: interface.to_owned(),
        sequence,
        part: part.into(),
        ..Default::default()
    };
    admin.read_message(request).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn silence_rejections_and_refused_frames_are_recorded_as_what_they_are() {
    let nodes = Nodes::stable().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    create(&cluster, "LAB", &[]).await;
    let config = proto::InterfaceConfig {
        stages: vec![proto::StageConfig {
            name: "refused".to_owned(),
            ..Default::default()
        }],
        keep_payload_hours: 1,
        ..Default::default()
    };
    admin.create_interface("refused", config).await.unwrap();
    let producer = cluster.producer().start().unwrap();
    for (n, modes) in (1..).zip(["|", "NE|NE", "|", "AL|AL"]) {
        let order = format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|{n}|P|2.5|||{modes}\r");
        producer
            .send("LAB", Message::new(order.into_bytes()))
            .await
            .unwrap();
    }
    producer.send("LAB", Message::new("no HL7")).await.unwrap();
    let lab = ScriptedLab::start(|order| {
        let id = &order.control_id;
        let reply = |code: &str, more: &str| {
            let reply = format!(
                "MSH|^~\\&|LIS|LAB|HIS|WARD|20240101||ACK|A{id}|P|2.5\rMSA|{code}|{id}\r{more}"
            );
            Step::Write(framed(reply.as_bytes()))
        };
        match id.as_str() {
            "1" => vec![reply("AA", "")],
            "2" => vec![],
            "3" => vec![reply("AR", ERRORS)],
            _ => vec![reply("CA", ""), reply("AR", ERRORS)],
        }
    });
    let lab = lab.await.unwrap();
    let settings = format!(
        "[[listen]]\naddress = \"127.0.0.1:0\"\ninterface = \"LAB\"\n[[send]]\ninterface = \"LAB\"\naddress = \"{}\"\n\
         [inbound]\nrefused_interface = \"refused\"\n[outbound]\nsilence_ms = 10\n",
        lab.address()
    );
    let gateway = gateway(&nodes, &settings).await.unwrap();

    use DeliveryState::{Delivered, Failed};
    let expected = [
        (Delivered, Decider::Receiver, ReplyKind::Accepted, 1),
        (Delivered, Decider::Consumer, ReplyKind::None, 1),
        (Failed, Decider::Receiver, ReplyKind::Rejected, 1),
        (Delivered, Decider::Receiver, ReplyKind::Rejected, 1),
        (Failed, Decider::Consumer, ReplyKind::None, 0),
    ];
    eventually(
        "the last order and the late rejection to be settled",
        async || {
            let there = admin
                .get_interface("LAB")
                .await
                .unwrap()
                .destinations
                .remove(0);
            (there.checkpoint == 5 && there.late_rejections == 1).then_some(())
        },
    )
    .await;
    for (sequence, expected) in (1..).zip(expected) {
        let it = admin
            .get_message("LAB", MessageSelector::Sequence(sequence))
            .await
            .unwrap()
            .results
            .remove(0);
        assert_eq!(
            (it.state(), it.decided_by(), it.reply(), it.times_sent),
            expected,
            "{sequence}"
        );
        assert_eq!(it.reply_bytes > 0, it.reply() == ReplyKind::Rejected);
    }
    for sequence in [3, 4] {
        let reply = read(&admin, "LAB", sequence, MessagePart::Reply)
            .await
            .payload;
        assert!(reply.starts_with(b"MSH|") && reply.ends_with(ERRORS.as_bytes()));
    }

    let mut sender = BufReader::new(TcpStream::connect(gateway.listening()[0]).await.unwrap());
    sender.write_all(&framed(b"PID|1||\xe9")).await.unwrap();
    let mut reply = Vec::new();
    sender.read_until(0x1c, &mut reply).await.unwrap();
    eventually("the refused frame to be finished", async || {
        let there = admin.get_interface("refused").await.unwrap();
        (there.destinations[0].checkpoint == 1).then_some(())
    })
    .await;
    let result = admin
        .get_message("refused", MessageSelector::Sequence(1))
        .await
        .unwrap()
        .results
        .remove(0);
    assert_eq!(result.state(), DeliveryState::Filtered);
    assert!(result.text.contains("MSH"), "{result:?}");
    let stored = read(&admin, "refused", 1, MessagePart::Unspecified).await;
    assert_eq!(stored.payload, &b"PID|1||\xe9"[..]);
    let stored_reply = stored.headers.iter().find(|it| it.name == "reply").unwrap();
    assert_eq!(stored_reply.value.as_bytes(), &reply[1..reply.len() - 1]);
    gateway.shutdown().await;
}
