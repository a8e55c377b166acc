//! What the gateway tells the cluster of a receiver's replies, and the frames that it refuses.

use crate::support::shell::Shell;
use ordo_client::proto::{self, Decider, DeliveryState, MessagePart, ReplyKind};
use ordo_client::{Admin, Message, MessageSelector};
use ordo_tests::clients::create_without_breaker;
use ordo_tests::mllp::{Sender, framed, gateway};
use ordo_tests::scripted_lab::{ScriptedLab, Step};
use ordo_tests::{Nodes, eventually};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

const ERRORS: &str = "ERR|||204|E||||unknown patient\rERR|||101|E||||no ward\r";

fn reply_to(id: &str, code: &str, more: &str) -> Step {
    let reply =
        format!("MSH|^~\\&|LIS|LAB|HIS|WARD|20240101||ACK|A{id}|P|2.5\rMSA|{code}|{id}\r{more}");
    Step::Write(framed(reply.as_bytes()))
}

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
    create_without_breaker(&cluster, "LAB").await;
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
        let reply = |code, more| reply_to(id, code, more);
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

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_order_whose_sender_is_not_told_is_kept_as_a_dead_letter() {
    let nodes = Nodes::stable().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    create_without_breaker(&cluster, "LAB").await;
    let settings = "[[listen]]\naddress = '127.0.0.1:0'\ninterface = 'LAB'\n";
    let first = gateway(&nodes, settings).await.unwrap();
    let order = |modes| {
        format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|1|P|2.5|||{modes}\rPID|1||\x01\r")
    };
    let mut sender = TcpStream::connect(first.listening()[0]).await.unwrap();
    for modes in ["AL|NE", "NE|NE", "NE|NE"] {
        let frame = framed(order(modes).as_bytes());
        sender.write_all(&frame).await.unwrap();
    }
    let kept = eventually("the dead letter", async || {
        let kept = admin.get_interface("refused-frames").await.ok()?;
        (kept.dead_letters == 1).then_some(kept)
    })
    .await;
    assert_eq!(kept.last_sequence, 1);
    let stored = read(&admin, "refused-frames", 1, MessagePart::Unspecified).await;
    assert_eq!(stored.payload, order("NE|NE").as_bytes());
    first.shutdown().await;

    let second = gateway(&nodes, settings).await.unwrap();
    let left_over = Message::new("left in the stage").with_header("reason", "invalid");
    let producer = cluster.producer().start().unwrap();
    producer.send("refused-frames", left_over).await.unwrap();
    eventually("the next gateway to serve the interface", async || {
        let kept = admin.get_interface("refused-frames").await.ok()?;
        (kept.destinations[0].checkpoint == 2).then_some(())
    })
    .await;
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn rejections_in_a_backlog_in_an_order_response_and_after_a_restart_all_reach_the_operator() {
    let mut shell = Shell::new().await;
    shell
        .ok("ordo interface create RAD --destination lis")
        .await;
    shell
        .ok("ordo interface create refused --stage refused --keep-payload 1h")
        .await;
    let producer = shell.nodes.cluster().unwrap().producer().start().unwrap();
    let send = async |n: u64| {
        let order = format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|{n}|P|2.5|||AL|AL\r");
        producer
            .send("RAD", Message::new(order.into_bytes()))
            .await
            .unwrap();
    };
    for n in 1..=100 {
        send(n).await;
    }
    let lab = ScriptedLab::start(|order| match order.control_id.as_str() {
        "1" => vec![reply_to("1", "AA", "ORC|OK|1\rORC|UA|2\r")],
        "2" => vec![reply_to("2", "AA", "ORC|OK|1|F2\r")],
        "99" => vec![reply_to("99", "CA", ""), Step::Close],
        "100" => {
            let late = (10..40).map(|n| reply_to(&n.to_string(), "AR", ERRORS));
            late.chain([reply_to("3", "AA", "ORC|UC|1\r"), reply_to("100", "AA", "")])
                .collect()
        }
        "101" => vec![
            reply_to("50", "AR", ERRORS),
            reply_to("unknown", "AR", ERRORS),
            reply_to("other", "AE", ERRORS),
            reply_to("101", "AA", ""),
        ],
        id => vec![reply_to(id, "CA", "")],
    });
    let lab = lab.await.unwrap();
    let settings = format!(
        "[[send]]\ninterface = 'RAD'\ndestination = 'lis'\naddress = '{}'\n\
     [inbound]\nrefused_interface = 'refused'\n[outbound]\nsilence_ms = 10\n",
        lab.address()
    );
    let first = gateway(&shell.nodes, &settings).await.unwrap();
    shell
        .until("ordo status | grep '32 messages .* rejected after delivery'")
        .await;
    first.shutdown().await;
    for (line, part) in [
        (
            "show RAD 1",
            "after its delivery: AA: ORC UA, unable to accept; 1 of 2",
        ),
        ("read RAD 1 --reply", "ORC|UA|2"),
        ("read RAD 2 --reply", "ORC|OK|1|F2"),
        ("read RAD 3 --reply", "ORC|UC|1"),
        (
            "list RAD --outcome rejected | grep -c 'unknown patient'",
            "30",
        ),
        ("list RAD", "committed"),
    ] {
        shell.says(&format!("ordo message {line}"), 0, part).await;
    }
    let committed = &shell.json("ordo message show RAD 50").await["results"][0];
    assert_eq!(committed["is_committed"], true);
    assert_eq!(
        [
            &committed["reply"],
            &committed["answer"]["kind"],
            &committed["code"]
        ],
        ["accepted", "accepted", ""]
    );

    let second = gateway(&shell.nodes, &settings).await.unwrap();
    send(101).await;
    shell
        .until("ordo message list refused --outcome filtered | grep -c 'matches no' | grep -x 2")
        .await;
    second.shutdown().await;
    shell
        .says("ordo message read refused 1", 0, "no ward")
        .await;
    let repeated = proto::NoteDeliveryRequest {
        interface: "RAD".into(),
        destination: "lis".into(),
        code: "AR".into(),
        unmatched_id: 7,
        ..Default::default()
    };
    let admin = shell.nodes.cluster().unwrap().admin();
    admin.note_delivery(repeated.clone()).await.unwrap();
    admin.note_delivery(repeated).await.unwrap();
    shell.nodes.nodes[0].stop().await.unwrap();
    shell.nodes.start(0).await;
    shell
        .until("ordo status | grep 'dismiss RAD --destination lis --unmatched 3'")
        .await;
    let dismiss = "ordo delivery dismiss RAD --destination lis --unmatched 2";
    shell.says(dismiss, 0, "2 rejections of lis; 1 still").await;
    shell.says(dismiss, 0, "1 rejection of lis; 0 still").await;
    shell.says("ordo why RAD", 0, "has rejected 33").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replies_that_are_lost_with_a_connection_are_overdue_until_they_come_or_are_dismissed() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create RAD --destination lis; ordo interface create replies")
        .await;
    let producer = shell.nodes.cluster().unwrap().producer().start().unwrap();
    for id in 1..=3 {
        let order = format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|{id}|P|2.5|||AL|AL\r");
        producer.send("RAD", Message::new(order)).await.unwrap();
    }
    let lab = ScriptedLab::start(|order| match order.control_id.as_str() {
        "1" => vec![reply_to("1", "CA", "")],
        "2" => vec![reply_to("2", "CA", ""), Step::Close],
        id => vec![reply_to(id, "CA", ""), reply_to(id, "AA", "")],
    });
    let lab = lab.await.unwrap();
    let settings = format!(
        "listen = [{{ address = '127.0.0.1:0', interface = 'replies' }}]\n\
         send = [{{ interface = 'RAD', destination = 'lis', address = '{}', application_replies = true }}]\n\
         outbound = {{ affinity_ms = 100, pause_ms_min = 10 }}",
        lab.address()
    );
    let first = gateway(&shell.nodes, &settings).await.unwrap();
    let admin = shell.nodes.cluster().unwrap().admin();
    let until_overdue = async |count: u64| {
        eventually("the overdue replies", async || {
            let destination = admin
                .get_interface("RAD")
                .await
                .unwrap()
                .destinations
                .remove(0);
            (destination.checkpoint == 3
                && destination.owed_replies == count
                && destination.overdue_replies == count)
                .then_some(())
        })
        .await;
    };
    until_overdue(2).await;
    first.shutdown().await;
    let dismiss = "ordo delivery dismiss RAD --destination lis --overdue";
    shell
        .until(&format!("ordo status | grep '{dismiss}'"))
        .await;

    let second = gateway(&shell.nodes, &settings).await.unwrap();
    let mut sender = Sender::connect(second.listening()[0]).await.unwrap();
    let rejection =
        "MSH|^~\\&|LIS|LAB|HIS|WARD|20240101||ACK|R1|P|2.5|||AL|NE\rMSA|AR|1|no such test\r";
    assert_eq!(sender.send(&rejection.into()).await.unwrap().0, "CA");
    until_overdue(1).await;
    shell
        .says("ordo message show RAD 1", 0, "no such test")
        .await;
    shell.says("ordo why RAD", 0, "#2").await;
    shell
        .says(dismiss, 0, "dismissed 1 unanswered commit")
        .await;
    until_overdue(0).await;
    let seen: Vec<_> = lab
        .seen()
        .into_iter()
        .map(|order| order.control_id)
        .collect();
    assert_eq!(seen, ["1", "2", "3"]);
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn silence_after_earlier_answers_is_a_problem_until_the_receiver_is_replaced() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create RAD --destination lis")
        .await;
    let producer = shell.nodes.cluster().unwrap().producer().start().unwrap();
    let send = async |id: u64| {
        let response =
            format!("MSH|^~\\&|LIS|LAB|HIS|WARD|20240101||ORL^O22|{id}|P|2.5\rMSA|AA|9\r");
        producer.send("RAD", Message::new(response)).await.unwrap();
    };
    let start = async |lab: &ScriptedLab| {
        let settings = format!(
            "send = [{{ interface = 'RAD', destination = 'lis', address = '{}' }}]\noutbound.silence_ms = 10",
            lab.address()
        );
        gateway(&shell.nodes, &settings).await.unwrap()
    };
    let hanging = ScriptedLab::start(|order| match order.control_id.as_str() {
        "silent" => vec![],
        id => vec![reply_to(id, "AA", "")],
    });
    let hanging = hanging.await.unwrap();
    let first = start(&hanging).await;
    let admin = shell.nodes.cluster().unwrap().admin();
    let destination = async || {
        admin
            .get_interface("RAD")
            .await
            .unwrap()
            .destinations
            .remove(0)
    };
    // A reply that comes after its message was settled reaches the cluster with the next message.
    let sent = std::cell::Cell::new(0);
    eventually("the habit to be learned", async || {
        sent.update(|count| count + 1);
        send(sent.get()).await;
        destination().await.habits?.answers_responses
    })
    .await;
    shell
        .says("ordo why RAD", 0, "ORL; send.answers replaces that guess")
        .await;
    let silent = "MSH|^~\\&|LIS|LAB|HIS|WARD|20240101||ORL^O22|silent|P|2.5\rMSA|AA|9\r";
    let lost = producer
        .send("RAD", Message::new(silent))
        .await
        .unwrap()
        .sequence;
    shell
        .until(&format!(
            "ordo status | grep 'has not answered.*#{lost};.*send.answers'"
        ))
        .await;
    first.shutdown().await;

    let never = ScriptedLab::start(|_| vec![]).await.unwrap();
    let second = start(&never).await;
    send(0).await;
    let state = eventually("the next delivery", async || {
        Some(destination().await).filter(|state| state.checkpoint > lost)
    })
    .await;
    assert_eq!(
        (
            state.overdue_replies,
            state.habits.unwrap().answers_responses
        ),
        (1, None)
    );
    shell
        .ok("ordo delivery dismiss RAD --destination lis --overdue")
        .await;
    assert_eq!(destination().await.overdue_replies, 0);
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_is_too_large_for_either_limit_shows_in_the_status() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create A --payload-max 1000; ordo interface create like")
        .await;
    let settings = "listen = [{ address = '127.0.0.1:0', interface = '{MSH-4}', unknown = { template = 'like', cap = 9 } }]\ninbound.payload_bytes = 4000";
    let gateway = gateway(&shell.nodes, settings).await.unwrap();
    let send = async |ward: &str, bytes: usize| {
        let order = format!(
            "MSH|^~\\&|HIS|{ward}|LIS|LAB|20240101||ORU^R01|1|P|2.5\rOBX|{}\r",
            "A".repeat(bytes)
        );
        let mut sender = Sender::connect(gateway.listening()[0]).await.unwrap();
        sender.send(&order.into()).await.unwrap().0
    };
    assert_eq!(
        [send("A", 2_000).await, send("B", 5_000).await],
        ["AR", "AR"]
    );
    for (ward, limit) in [("A", 1_000), ("B", 1 << 20)] {
        shell.until(&format!("ordo status --prefix {ward} | grep 'limited to 4000 bytes.*inbound.payload_bytes.* {limit} '")).await;
    }
    shell.says("ordo status --check", 1, "WARNING").await;
    let series = r#"ordo_problem_interfaces{kind="sender_refused",severity="warning"} 2"#;
    let metrics = ordo_tests::get(shell.nodes.nodes[0].http, "/metrics").await;
    assert!(metrics.unwrap().contains(series));
    shell
        .ok("ordo status --prefix A | grep -o 'ordo interface update A.*' | sh")
        .await;
    assert_eq!(send("A", 2_000).await, "AA");
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn orders_from_before_a_receiver_first_replies_are_overdue_unless_they_had_a_reply() {
    let shell = Shell::new().await;
    let cluster = shell.nodes.cluster().unwrap();
    let admin = cluster.admin();
    let producer = cluster.producer().start().unwrap();
    let lab = ScriptedLab::start(|order| match order.control_id.as_str() {
        "unasked-1" => vec![],
        id if id.starts_with("committed") => vec![reply_to(id, "CA", "")],
        id => vec![reply_to(id, "AA", "")],
    });
    let lab = lab.await.unwrap();
    shell.ok("ordo interface create RAD").await;
    let settings = format!(
        "[[listen]]\naddress = '127.0.0.1:0'\ninterface = 'replies'\n[[send]]\ninterface = 'RAD'\naddress = '{}'\n",
        lab.address()
    );
    shell.ok("ordo interface create replies").await;
    let gateway = gateway(&shell.nodes, &settings).await.unwrap();
    let deliver = async |id: &str, modes: &str| {
        let order = format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|{id}|P|2.5|||{modes}\r");
        let sequence = producer
            .send("RAD", Message::new(order))
            .await
            .unwrap()
            .sequence;
        eventually(id, async || {
            let interface = admin.get_interface("RAD").await.ok()?;
            (interface.destinations[0].checkpoint == sequence).then_some(())
        })
        .await;
    };
    deliver("unasked-1", "NE|NE").await;
    deliver("committed-1", "AL|AL").await;
    deliver("committed-2", "AL|AL").await;
    let reply = "MSH|^~\\&|LIS|LAB|HIS|WARD|20240101||ACK|A|P|2.5|||AL|NE\rMSA|AA|committed-2\r";
    let mut sender = Sender::connect(gateway.listening()[0]).await.unwrap();
    sender.send(&reply.into()).await.unwrap();
    // The habit reaches the cluster with the first delivery after a reply, which may come after the silence.
    let sent = std::cell::Cell::new(1);
    eventually("both habits to be learned", async || {
        sent.update(|count| count + 1);
        deliver(&format!("unasked-{}", sent.get()), "NE|NE").await;
        let habits = admin.get_interface("RAD").await.ok()?.destinations[0].habits?;
        habits.answers_unasked.and(habits.replies_later)
    })
    .await;
    // A gateway that stops does not wait for the deadlines.
    gateway.shutdown().await;
    shell
        .until("ordo why RAD | grep 'replies are overdue: #1, #2$'")
        .await;
}
