//! After a restore: receivers that are ahead or have no position, and the cursors of watches.

use super::{list, text};
use crate::support::shell::Shell;
use bytes::Bytes;
use ordo_client::Message;
use ordo_tests::clients::{consume, id, send};
use ordo_tests::eventually;
use ordo_tests::mllp::{Sender, framed, gateway};
use ordo_tests::scripted_lab::{ReceivedOrder, ScriptedLab, Step};
use serde_json::Value;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

async fn send_orders(gateway: SocketAddr, numbers: RangeInclusive<u32>) {
    let mut sender = Sender::connect(gateway).await.unwrap();
    for n in numbers {
        let order =
            format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101120000||ORM^O01|C-{n}|P|2.3\rPID|1||77\r");
        let (code, text) = sender.send(&Bytes::from(order)).await.unwrap();
        assert_eq!(code, "AA", "{text}");
    }
}

fn accept(order: &ReceivedOrder) -> Vec<Step> {
    let id = &order.control_id;
    let reply = format!("MSH|^~\\&|LIS|LAB|HIS|WARD|20240101120001||ACK|A|P|2.3\rMSA|AA|{id}\r");
    vec![Step::Write(framed(reply.as_bytes()))]
}

#[tokio::test(flavor = "multi_thread")]
async fn an_mllp_receiver_gets_nothing_twice_once_its_last_control_id_is_given() {
    let mut shell = Shell::new().await;
    shell
        .ok("ordo interface create lab --index-header MSH-10")
        .await;
    let lab = ScriptedLab::start(accept).await.unwrap();
    let inbound =
        "[[listen]]\ninterface = \"lab\"\naddress = \"127.0.0.1:0\"\nheaders = [\"MSH-10\"]\n";
    let outbound = format!(
        "[[send]]\ninterface = \"lab\"\naddress = \"{}\"\n",
        lab.address()
    );
    let listening = gateway(&shell.nodes, inbound).await.unwrap();
    let address = listening.listening()[0];

    // The backup has three undelivered orders, and the laboratory then gets five.
    send_orders(address, 1..=3).await;
    shell
        .ok("ordo backup create --unencrypted --to backups")
        .await;
    let sending = gateway(&shell.nodes, &outbound).await.unwrap();
    send_orders(address, 4..=5).await;
    shell.wait_delivered("lab", 5).await;
    // A gateway that survived would present its last delivery as a position.
    sending.shutdown().await;
    shell.destroy();
    shell.restore("--from backups").await;
    shell.serve(0).await;
    let sending = gateway(&shell.nodes, &outbound).await.unwrap();

    let received = "ordo delivery received lab --control-id C-5";
    shell.says(received, 3, "release ingest").await;
    shell.ok("ordo interface release lab --ingest").await;
    send_orders(address, 3..=6).await;
    let manual = include_str!("../../../../docs/operating/restore.md");
    let preview = manual
        .lines()
        .find(|line| line.contains("--control-id 4711 --dry-run"));
    let preview = preview
        .unwrap()
        .replace("RAD", "lab")
        .replace("4711", "C-6");
    shell
        .says(&preview, 0, r#"the restore: #4 ("C-4"), #5 ("C-5")."#)
        .await;
    let too_far = "ordo delivery received lab --through 7 --dry-run";
    shell.says(too_far, 3, "the last one is 6").await;
    for (options, reason) in [
        ("--through 7", "REASON_UNKNOWN_MESSAGE"),
        ("--through 1 --destination x", "REASON_UNKNOWN_DESTINATION"),
    ] {
        let line = format!("ordo delivery received lab {options} -o json");
        shell.says(&line, 3, reason).await;
    }
    for _ in 0..2 {
        shell
            .says(received, 0, "the next message it gets is #6")
            .await;
    }
    shell.ok("ordo interface release lab --delivery").await;
    shell.wait_delivered("lab", 6).await;
    let seen: Vec<_> = lab.seen().into_iter().map(|it| it.control_id).collect();
    assert_eq!(seen, ["C-1", "C-2", "C-3", "C-4", "C-5", "C-6"]);
    shell.says("ordo audit list", 0, "received").await;
    listening.shutdown().await;
    sending.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_marks_all_receivers_that_are_ahead() {
    let mut shell = Shell::new().await;
    let names: Vec<_> = (1..=12).map(|n| format!("lab/{n}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    for name in &names {
        shell.ok(&format!("ordo interface create {name}")).await;
        shell.fill(&[name], 1, 10).await;
    }
    // The backup has #1, undelivered, and each receiver then gets #1 and #2.
    shell
        .ok("ordo backup create --unencrypted --to backups")
        .await;
    let cluster = shell.nodes.cluster().unwrap();
    let _consumer = consume(&cluster, &names).unwrap();
    for name in &names {
        shell.fill(&[name], 1, 10).await;
        shell.wait_delivered(name, 2).await;
    }
    shell.destroy();
    shell.restore("--from backups").await;
    shell.serve(0).await;
    let ahead = async || {
        let held = shell.json("ordo held").await;
        let rows = list(&held).iter();
        rows.filter(|row| row["ahead"].is_object()).count()
    };
    eventually("all positions", async || {
        (ahead().await == 12).then_some(())
    })
    .await;
    let shown = shell.ok("ordo held").await;
    assert_eq!(shown.matches("--through 1 ").count(), 10, "{shown}");
    assert!(shown.contains("received --all --ahead"), "{shown}");

    for (arguments, status, part) in [
        ("--all --dry-run", 0, "would mark 12 of 12 receivers"),
        ("lab", 3, "lab"),
        ("--prefix rad", 3, "no interface name starts with"),
        ("lab/1", 0, "marked 1 of 1 receiver"),
        ("--prefix lab/1", 0, "marked 3 of 3 receivers"),
        ("--all", 0, "marked 8 of 8 receivers"),
        ("--all", 0, "no receiver is ahead"),
    ] {
        let line = format!("ordo delivery received --ahead {arguments}");
        shell.says(&line, status, part).await;
    }
    assert_eq!(ahead().await, 0);
    for interface in cluster.admin().all_interfaces("").await.unwrap() {
        let at = &interface.destinations[0];
        assert_eq!(at.checkpoint.max(at.received_through), 1, "{interface:?}");
    }
    shell
        .ok("ordo interface release --all --ingest --delivery")
        .await;
    shell.fill(&["lab/7"], 1, 10).await;
    shell.wait_delivered("lab/7", 2).await;
}

/// The first event after a cursor.
async fn next_event(shell: &Shell, cursor: &str) -> Value {
    shell
        .json(&format!("ordo watch --after {cursor} --count 1"))
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_goes_on_from_before_the_branch_and_is_refused_beyond_it() {
    let mut shell = Shell::new().await;
    shell.ok("ordo interface create lab").await;
    let cluster = shell.nodes.cluster().unwrap();
    let (consumer, _) = consume(&cluster, &["lab"]).unwrap();
    send(&cluster, 1, 2).await.unwrap();
    shell.wait_delivered("lab", 2).await;
    shell
        .ok("ordo backup create --unencrypted --to backups")
        .await;
    send(&cluster, 3, 3).await.unwrap();
    shell.wait_delivered("lab", 3).await;
    consumer.close().await;
    let mut events = vec![next_event(&shell, "0").await];
    while let Some(last) = events.last().filter(|event| event["sequence"] != 3) {
        events.push(next_event(&shell, text(&last["cursor"])).await);
    }
    shell.destroy();
    let report = shell.restore("--from backups").await;
    shell.serve(0).await;

    let mut kept = next_event(&shell, text(&events[0]["cursor"])).await;
    let renamed = format!("{}:{}", report["incarnation"], text(&events[1]["cursor"]));
    assert_eq!(kept["cursor"], renamed);
    kept["cursor"] = events[1]["cursor"].clone();
    assert_eq!(kept, events[1]);

    let beyond = text(&events.last().unwrap()["cursor"]);
    let (status, output, errors) = shell.run(&format!("ordo watch --after {beyond}")).await;
    assert_eq!((status, output.as_str()), (4, ""), "{errors}");
    let (_, advice) = errors
        .split_once("continue from the cursor ")
        .expect(&errors);
    let advised = advice.split_whitespace().next().unwrap();

    shell
        .ok("ordo interface release --all --ingest --delivery")
        .await;
    let _consumer = consume(&cluster, &["lab"]).unwrap();
    let producer = cluster.producer().start().unwrap();
    let new = id("new", 3);
    let accepted = producer.send("lab", Message::new("new").with_id(new)).await;
    assert_eq!(accepted.unwrap().sequence, 3);
    // The last cursor before the branch and the advised one both lead to the new message, not to the lost one.
    for cursor in [text(&events[events.len() - 2]["cursor"]), advised] {
        let event = next_event(&shell, cursor).await;
        assert_eq!(event["message_id"], new.to_string(), "{event}");
    }
}
