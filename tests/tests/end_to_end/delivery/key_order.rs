//! Order within a key at a destination, and calls about finished orders, over three processes.

use bytes::Bytes;
use ordo_client::proto::{
    AddItemsRequest, BeginOrderRequest, Decision, DestinationConfig, FailureAction, FailurePolicy,
    FinishOrderRequest, InterfaceConfig, OrderItem, RedriveDeadLetterRequest,
    RedriveDeadLettersRequest, ResendMessagesRequest, ResolveKeyRequest,
};
use ordo_client::{Cluster, Message, SubscribeTo, Uuid};
use ordo_tests::{Nodes, eventually};

/// Receives until `count` messages have come, rejecting those in `refused`. Returns the others once the cluster has recorded
/// all answers.
async fn receive(cluster: &Cluster, count: usize, refused: &[&str]) -> Vec<String> {
    let consumer = cluster.consumer().start().unwrap();
    let mut subscription = consumer.subscribe(SubscribeTo::interface("LAB"));
    let mut accepted = Vec::new();
    let mut seen = 0;
    let mut last = 0;
    while seen < count {
        let delivery = subscription.next().await.unwrap().unwrap();
        let text = String::from_utf8(delivery.payload().to_vec()).unwrap();
        last = delivery.sequence();
        if delivery.message().is_some() {
            seen += 1;
        }
        if refused.contains(&text.as_str()) {
            delivery.reject("unknown test").unwrap();
            continue;
        }
        accepted.extend(delivery.message().map(|_| text));
        delivery.ack();
    }
    eventually("the answers to be recorded", async || {
        let there = cluster.admin().get_interface("LAB").await.ok()?;
        (there.destinations[0].checkpoint >= last).then_some(())
    })
    .await;
    consumer.close().await;
    accepted
}

async fn lab(cluster: &Cluster, action: FailureAction) {
    let destination = DestinationConfig {
        name: "default".to_owned(),
        on_failure: Some(FailurePolicy {
            action: action.into(),
            hold_ms: 0,
        }),
        ..DestinationConfig::default()
    };
    let config = InterfaceConfig {
        destinations: vec![destination],
        keep_payload_hours: 24,
        ..InterfaceConfig::default()
    };
    cluster
        .admin()
        .create_interface("LAB", config)
        .await
        .unwrap();
    let producer = cluster.producer().start().unwrap();
    for (key, payload) in [
        ("a", "new"),
        ("a", "change"),
        ("a", "cancel"),
        ("b", "other"),
    ] {
        producer
            .send("LAB", Message::new(payload).with_key(key))
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_holds_its_key_across_a_leader_change() {
    let mut nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    lab(&cluster, FailureAction::HoldKey).await;
    assert_eq!(receive(&cluster, 2, &["new"]).await, ["other"]);
    let leader = nodes.leader().await;
    nodes.nodes[leader].kill().unwrap();
    let held = cluster.admin().all_held("").await.unwrap().remove(0);
    assert_eq!(
        (
            &*held.destination,
            &held.key[..],
            held.behind,
            &*held.reason
        ),
        ("default", &b"a"[..], 2, "unknown test")
    );
    let resolve = ResolveKeyRequest {
        interface: held.interface,
        key: held.key,
        destination: held.destination,
        generation: held.generation,
        decision: Decision::Retry.into(),
        ..ResolveKeyRequest::default()
    };
    cluster.admin().resolve_key(resolve).await.unwrap();
    assert_eq!(receive(&cluster, 3, &[]).await, ["new", "change", "cancel"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn redrives_keep_the_order_of_origins_and_say_what_has_overtaken_them() {
    let nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    lab(&cluster, FailureAction::Skip).await;
    assert_eq!(
        receive(&cluster, 4, &["new", "change"]).await,
        ["cancel", "other"]
    );
    let refused = admin.redrive_dead_letter("LAB", 1, "default", false).await;
    assert_eq!(
        refused.unwrap_err().refusal().reason,
        ordo_client::Reason::OutOfOrder
    );
    let one = RedriveDeadLetterRequest {
        interface: "LAB".to_owned(),
        sequence: 1,
        destination: "default".to_owned(),
        out_of_order: true,
        ..RedriveDeadLetterRequest::default()
    };
    let one = admin.redrive_dead_letter_with(one).await.unwrap();
    assert_eq!((one.sequence, one.overtaken_by_key), (5, 1));
    receive(&cluster, 1, &["new"]).await;
    for dry_run in [true, false] {
        let all = RedriveDeadLettersRequest {
            interface: "LAB".to_owned(),
            dry_run,
            out_of_order: true,
            ..RedriveDeadLettersRequest::default()
        };
        let redrives = admin.redrive_dead_letters(all).await.unwrap().redrives;
        let said: Vec<_> = redrives
            .iter()
            .map(|it| (it.sequence, it.overtaken_by_key, it.redriven_as))
            .collect();
        let [first, second] = if dry_run { [0, 0] } else { [6, 7] };
        assert_eq!(said, [(5, 1, first), (2, 1, second)]);
    }
    assert_eq!(receive(&cluster, 2, &[]).await, ["new", "change"]);
    let resend = ResendMessagesRequest {
        interface: "LAB".to_owned(),
        destination: "default".to_owned(),
        from_sequence: 6,
        through_sequence: 6,
        repeat_later: true,
        ..ResendMessagesRequest::default()
    };
    let resent = admin.resend_messages(resend).await.unwrap();
    assert_eq!((resent.first_sequence, resent.overtaken_by_key), (8, 0));
    assert_eq!(receive(&cluster, 3, &[]).await, ["new", "change", "cancel"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_about_a_finished_order_succeeds_only_if_it_repeats_it_or_follows_a_discard() {
    let nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let orders = cluster.orders();
    admin
        .create_interface("LAB", InterfaceConfig::default())
        .await
        .unwrap();
    let interface = "LAB".to_owned();
    let order_id = Bytes::copy_from_slice(Uuid::from_u128(7).as_bytes());
    let hand_over = async |payload: &'static str, items| {
        let interface = || interface.clone();
        let order_id = || order_id.clone();
        let item = OrderItem {
            key: "one".to_owned(),
            payload: payload.into(),
        };
        orders
            .begin(BeginOrderRequest {
                interface: interface(),
                order_id: order_id(),
                ..Default::default()
            })
            .await?;
        orders
            .add(AddItemsRequest {
                interface: interface(),
                order_id: order_id(),
                items: vec![item],
            })
            .await?;
        let finish = FinishOrderRequest {
            interface: interface(),
            order_id: order_id(),
            items,
            ..Default::default()
        };
        orders
            .finish(finish)
            .await
            .map(|finished| finished.sequence)
    };
    assert_eq!(hand_over("wrong", 1).await.unwrap(), 1);
    assert_eq!(hand_over("wrong", 1).await.unwrap(), 1);
    let refused = hand_over("right", 1).await.unwrap_err().to_string();
    assert!(
        refused.contains("it has no item with the key and payload of item 1 of this request"),
        "{refused}"
    );
    let refused = hand_over("wrong", 2).await.unwrap_err().to_string();
    assert!(refused.contains("it has 1 items, not 2"), "{refused}");

    let skip = ordo_client::proto::ResolveMessageRequest {
        interface: interface.clone(),
        sequence: 1,
        destination: "default".to_owned(),
        decision: Decision::Skip.into(),
        ..Default::default()
    };
    admin.resolve_message(skip).await.unwrap();
    admin
        .discard_dead_letter("LAB", 1, "default")
        .await
        .unwrap();
    assert_eq!(hand_over("right", 1).await.unwrap(), 2);
    // A late repeat of the discarded order's item is answered with that order's sequence.
    let late = AddItemsRequest {
        interface: interface.clone(),
        order_id: order_id.clone(),
        items: vec![OrderItem {
            key: "one".to_owned(),
            payload: "wrong".into(),
        }],
    };
    assert_eq!(orders.add(late).await.unwrap().state.unwrap().sequence, 1);
    assert_eq!(hand_over("right", 1).await.unwrap(), 2);
}
