//! Outages, holds, keys and orders in parts: three processes, of which the leader may die at any time.

use bytes::Bytes;
use ordo_client::proto::{
    AddItemsRequest, BeginOrderRequest, DeadLetterCause, Decision, FailureAction, FailurePolicy,
    FinishOrderRequest, ListItemsRequest, MessageEdit, OrderItem, ResolveKeyRequest,
};
use ordo_client::{Admin, Cluster, Message, MessageSelector, Outcome, SubscribeTo, Uuid, proto};
use ordo_tests::clients::{Arrivals, consume, create, staged, worker};
use ordo_tests::{Nodes, eventually, until};
use prost::Message as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

async fn send(cluster: &Cluster, interface: &str, payloads: &[&str]) {
    let producer = cluster.producer().start().unwrap();
    for payload in payloads {
        let message = Message::new(payload.as_bytes().to_vec());
        producer.send(interface, message).await.unwrap();
    }
}

/// Waits until an interface has delivered so many sequences.
async fn arrived(arrivals: &Arrivals, interface: &str, count: usize) {
    let what = format!("{count} deliveries of {interface}");
    until(&what, || arrivals.count(interface) >= count).await;
}

/// The payloads delivered, with `-` for each skip marker.
fn payloads(arrivals: &Arrivals, interface: &str) -> Vec<String> {
    let all = arrivals.of(interface).unwrap().into_iter();
    let text = |payload: Bytes| String::from_utf8(payload.to_vec()).unwrap();
    all.map(|arrival| {
        if arrival.skipped {
            "-".to_owned()
        } else {
            text(arrival.payload)
        }
    })
    .collect()
}

async fn message(admin: &Admin, interface: &str, sequence: u64) -> proto::Message {
    let selector = MessageSelector::Sequence(sequence);
    admin.get_message(interface, selector).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_costs_no_message_an_attempt_even_if_the_leader_dies_in_it() {
    let mut nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let mut config = staged(&["book"]);
    config.stages[0].max_attempts = 1;
    config.stages[0].pause_ms_max = 100;
    for name in ["DOWN", "UP"] {
        admin.create_interface(name, config.clone()).await.unwrap();
    }
    let down = Arc::new(AtomicBool::new(true));
    let is_down = Arc::clone(&down);
    let worker = cluster.worker().concurrency(16);
    let worker = worker.stage("book", move |work| {
        let is_down = work.interface() == "DOWN" && is_down.load(Ordering::Relaxed);
        std::future::ready(if is_down {
            Outcome::unavailable(Duration::from_millis(20), "the carrier does not answer")
        } else {
            Outcome::complete()
        })
    });
    let _worker = worker.start().unwrap();
    let (_consumer, arrivals) = consume(&cluster, &["DOWN", "UP"]).unwrap();
    let all: Vec<String> = (0..50).map(|n| n.to_string()).collect();
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    send(&cluster, "DOWN", &all).await;
    send(&cluster, "UP", &all).await;
    arrived(&arrivals, "UP", 50).await;
    let suspended = async |probes| {
        eventually("the stage to be tried in vain", async || {
            let there = admin.get_interface("DOWN").await.unwrap();
            let suspension = there.suspensions.into_iter().next()?;
            (suspension.probes >= probes).then_some(suspension.reason)
        })
        .await
    };
    assert_eq!(suspended(2).await, "the carrier does not answer");

    let leader = nodes.leader().await;
    nodes.nodes[leader].kill().unwrap();
    // The next leader goes on with the tries.
    let tried = admin.get_interface("DOWN").await.unwrap().suspensions[0].probes;
    suspended(tried + 2).await;
    assert_eq!(arrivals.count("DOWN"), 0);
    down.store(false, Ordering::Relaxed);
    arrived(&arrivals, "DOWN", 50).await;
    assert_eq!(payloads(&arrivals, "DOWN"), all);
    let there = admin.get_interface("DOWN").await.unwrap();
    assert!(
        there.suspensions.is_empty() && there.dead_letters == 0,
        "{there:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deferred_message_has_its_state_back_and_fails_at_the_deadline() {
    let nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let mut config = staged(&["track"]);
    admin
        .create_interface("SHIPS", config.clone())
        .await
        .unwrap();
    config.stages[0].deadline_ms = 300;
    admin.create_interface("NEVER", config).await.unwrap();
    let worker = cluster.worker().stage("track", async |work| {
        let state = work.defer_state();
        let shipped = work.interface() == "SHIPS" && &state[..] == b"asked twice";
        match (shipped, state.is_empty()) {
            (true, _) => Outcome::complete_with(state.clone()),
            (false, true) => Outcome::defer(Duration::from_millis(20), &b"asked once"[..]),
            (false, false) => Outcome::defer(Duration::from_millis(20), &b"asked twice"[..]),
        }
    });
    let _worker = worker.start().unwrap();
    let (_consumer, arrivals) = consume(&cluster, &["SHIPS", "NEVER"]).unwrap();
    send(&cluster, "SHIPS", &["order"]).await;
    send(&cluster, "NEVER", &["order"]).await;
    arrived(&arrivals, "SHIPS", 1).await;
    assert_eq!(payloads(&arrivals, "SHIPS"), ["asked twice"]);
    arrived(&arrivals, "NEVER", 1).await;
    assert_eq!(payloads(&arrivals, "NEVER"), ["-"]);
    let page = admin.list_dead_letters("NEVER", 0, 0).await.unwrap();
    let dead_letter = &page.dead_letters[0];
    assert_eq!(dead_letter.cause(), DeadLetterCause::Deadline);
    assert!(
        dead_letter.deferrals > 1 && dead_letter.attempts == 0,
        "{dead_letter:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_message_is_corrected_by_an_operator_and_delivered_in_its_place() {
    let nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let mut config = staged(&["check"]);
    config.on_failure = Some(FailurePolicy {
        action: FailureAction::Halt.into(),
        hold_ms: 0,
    });
    admin.create_interface("LAB", config).await.unwrap();
    let _worker = worker(&cluster, &["check"]).unwrap();
    let (_consumer, arrivals) = consume(&cluster, &["LAB"]).unwrap();
    send(&cluster, "LAB", &["first", "bad", "third"]).await;
    let held = eventually("a message to be held", async || {
        admin.all_held("").await.unwrap().into_iter().next()
    })
    .await;
    assert_eq!((held.sequence, held.behind), (2, 1));
    assert!(!message(&admin, "LAB", 3).await.released);

    let listed = nodes.ordo(&["held"]).await.unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    assert!(listed.contains("ordo resolve LAB"), "{listed}");
    let found = admin.get_dead_letter("LAB", 2, "").await.unwrap();
    assert_eq!(found.dead_letter.unwrap().turn, held.turn);
    let of_another_turn = ["dlq", "discard", "LAB", "2", "--turn", "1"];
    let refused = nodes.ordo(&of_another_turn).await.unwrap();
    assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    let file = nodes.directory().join("corrected");
    std::fs::write(&file, "good").unwrap();
    let turn = held.turn.to_string();
    let file = file.to_str().unwrap();
    let decide = [
        "resolve",
        "LAB",
        "2",
        "--turn",
        &turn,
        "edit",
        "--payload",
        file,
    ];
    let decided = nodes.ordo(&decide).await.unwrap();
    assert!(decided.status.success(), "{decided:?}");
    arrived(&arrivals, "LAB", 3).await;
    assert_eq!(payloads(&arrivals, "LAB"), ["first", "good", "third"]);
    // The same decision once more is of an old turn.
    let again = nodes.ordo(&decide).await.unwrap();
    assert!(!again.status.success());
    assert_eq!(message(&admin, "LAB", 2).await.edits, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_patients_messages_wait_for_the_one_that_failed_and_nobody_elses_do() {
    let nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let mut config = staged(&["check"]);
    config.hold_key = true;
    admin.create_interface("LAB", config).await.unwrap();
    let _worker = worker(&cluster, &["check"]).unwrap();
    let (_consumer, arrivals) = consume(&cluster, &["LAB"]).unwrap();
    let producer = cluster.producer().start().unwrap();
    for (patient, payload) in [("a", "bad a1"), ("b", "b1"), ("a", "a2"), ("b", "b2")] {
        let message = Message::new(payload).with_key(patient);
        producer.send("LAB", message).await.unwrap();
    }
    arrived(&arrivals, "LAB", 4).await;
    assert_eq!(payloads(&arrivals, "LAB"), ["-", "b1", "-", "b2"]);
    let held = admin.all_held("").await.unwrap();
    assert_eq!(
        (held.len(), &held[0].key[..], held[0].behind),
        (1, &b"a"[..], 1)
    );
    let edit = MessageEdit {
        payload: Bytes::from_static(b"a1"),
        headers: Vec::new(),
        from_original: false,
    };
    let resolve = ResolveKeyRequest {
        interface: "LAB".to_owned(),
        key: Bytes::from_static(b"a"),
        generation: held[0].generation,
        decision: Decision::Edit.into(),
        edit: Some(edit),
        ..ResolveKeyRequest::default()
    };
    let resolved = admin.resolve_key(resolve).await.unwrap();
    assert_eq!((resolved.first_sequence, resolved.messages), (5, 2));
    arrived(&arrivals, "LAB", 6).await;
    assert_eq!(payloads(&arrivals, "LAB")[4..], ["a1", "a2"]);
    assert!(admin.all_held("").await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_in_parts_goes_on_after_a_leader_change_and_arrives_whole() {
    let mut nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "SHOP", &[]).await;
    let (_consumer, arrivals) = consume(&cluster, &["SHOP"]).unwrap();
    let orders = cluster.orders().timeout(Duration::from_secs(60));
    let interface = "SHOP".to_owned();
    let id = Uuid::from_u128(7);
    let order_id = Bytes::copy_from_slice(id.as_bytes());
    let begin = BeginOrderRequest {
        interface: interface.clone(),
        order_id: order_id.clone(),
        ..BeginOrderRequest::default()
    };
    orders.begin(begin).await.unwrap();
    let add = async |key: &str| {
        let item = OrderItem {
            key: key.to_owned(),
            payload: Bytes::copy_from_slice(key.as_bytes()),
        };
        let request = AddItemsRequest {
            interface: interface.clone(),
            order_id: order_id.clone(),
            items: vec![item],
        };
        orders.add(request).await.unwrap().state.unwrap().items
    };
    assert_eq!(add("tea").await, 1);
    let leader = nodes.leader().await;
    nodes.nodes[leader].kill().unwrap();
    // The producer does not know whether its last call arrived.
    assert_eq!(add("tea").await, 1);
    assert_eq!(add("milk").await, 2);
    let items = ListItemsRequest {
        interface: interface.clone(),
        order_id: order_id.clone(),
        ..ListItemsRequest::default()
    };
    let items = orders.items(items).await.unwrap().items;
    let keys: Vec<_> = items.iter().map(|item| item.key.as_str()).collect();
    assert_eq!(keys, ["tea", "milk"]);
    assert_eq!(arrivals.count("SHOP"), 0);
    let finish = |items| FinishOrderRequest {
        interface: interface.clone(),
        order_id: order_id.clone(),
        items,
        ..FinishOrderRequest::default()
    };
    assert!(orders.finish(finish(3)).await.is_err());
    for _ in 0..2 {
        let finished = orders.finish(finish(2)).await.unwrap();
        assert_eq!(finished.sequence, 1);
    }
    arrived(&arrivals, "SHOP", 1).await;
    let arrival = arrivals.of("SHOP").unwrap().remove(0);
    let whole = proto::Order::decode(arrival.payload).unwrap();
    let keys: Vec<_> = whole.items.iter().map(|item| item.key.as_str()).collect();
    assert_eq!((arrival.message_id, &keys[..]), (id, &["tea", "milk"][..]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_is_what_is_found_by_its_id_and_what_one_receiver_got_edited_is_not_sent_again()
 {
    let nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let mut config = staged(&["check"]);
    config.keep_payload_hours = 24;
    config.destinations = vec![proto::DestinationConfig {
        name: "lab".to_owned(),
        on_failure: Some(FailurePolicy {
            action: FailureAction::Halt.into(),
            hold_ms: 0,
        }),
        ..Default::default()
    }];
    admin.create_interface("LAB", config).await.unwrap();
    let _worker = worker(&cluster, &["check"]).unwrap();
    let producer = cluster.producer().start().unwrap();
    let id = Uuid::from_u128(7);
    let send = async |payload: &'static str| {
        let sent = producer.send("LAB", Message::new(payload).with_id(id));
        sent.await.unwrap().sequence
    };
    assert_eq!(send("bad").await, 1);
    eventually("a dead letter", async || {
        let there = admin.get_interface("LAB").await.unwrap();
        (there.dead_letters == 1).then_some(())
    })
    .await;
    admin.discard_dead_letter("LAB", 1, "").await.unwrap();
    assert_eq!(send("unreadable").await, 2);
    let found = admin.get_message("LAB", MessageSelector::Id(id)).await;
    let found = found.unwrap();
    assert_eq!((found.sequence, found.corrects), (2, 1));

    let consumer = cluster.consumer().start().unwrap();
    let mut subscription = consumer.subscribe(SubscribeTo::interface("LAB").destination("lab"));
    let (seen, mut received) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Some(Ok(delivery)) = subscription.next().await {
            let payload = delivery.payload().clone();
            let _ = match &payload[..] {
                b"unreadable" => delivery.reject("AR"),
                _ => {
                    delivery.ack();
                    Ok(())
                }
            };
            let _ = seen.send(payload);
        }
    });
    let held = eventually("the destination to be held", async || {
        admin.all_held("").await.unwrap().into_iter().next()
    })
    .await;
    let file = nodes.directory().join("corrected");
    std::fs::write(&file, "readable").unwrap();
    let turn = held.turn.to_string();
    let file = file.to_str().unwrap();
    let decide = [
        "resolve",
        "LAB",
        "2",
        "--destination",
        "lab",
        "--turn",
        &turn,
    ];
    let decide = decide.into_iter().chain(["edit", "--payload", file]);
    let decided = nodes.ordo(&decide.collect::<Vec<_>>()).await.unwrap();
    assert!(decided.status.success(), "{decided:?}");
    let mut payloads = Vec::new();
    while payloads.last().is_none_or(|last| last != "readable") {
        payloads.push(received.recv().await.unwrap());
    }
    assert_eq!(payloads, ["", "unreadable", "readable"]);
    eventually("the checkpoint to move", async || {
        let there = admin.get_interface("LAB").await.unwrap();
        (there.destinations[0].checkpoint == 2).then_some(())
    })
    .await;
    let again = ["resend", "LAB", "2", "--destination", "lab"];
    let again = nodes.ordo(&again).await.unwrap();
    let said = String::from_utf8(again.stderr).unwrap();
    assert!(said.contains("edited for their destination"), "{said}");
    assert_eq!(admin.get_interface("LAB").await.unwrap().last_sequence, 2);
}
