//! A `[[send]]` with a URL.

use super::{CANARY, World, column};
use ordo_client::{Message, MessageSelector, proto};
use ordo_tests::eventually;
use serde_json::json;
use std::collections::BTreeSet;

/// The notes in a message's history.
async fn notes(world: &World, interface: &str, sequence: u64) -> Vec<String> {
    let selector = MessageSelector::Sequence(sequence);
    let message = world.admin.get_message(interface, selector).await.unwrap();
    let events = message.events.into_iter();
    let notes = events.filter(|it| it.kind() == proto::MessageEventKind::Noted);
    notes.map(|it| it.reason).collect()
}

pub async fn a_request_describes_its_message_and_keeps_its_id_until_an_edit_or_resend(
    world: &World,
) {
    const NAME: &str = "ids";
    world.create(NAME, &[]).await;
    let settings = "retry_after_ms_max = 50\nstatus = { 409 = 'retry' }";
    let gateway = world.gateway(&(world.send_table(NAME) + settings));
    let script = json!([
        { "status": 503, "headers": { "retry-after": "86400" }, "body": CANARY },
        "close",
        { "status": 409 },
        { "status": 303, "headers": { "location": "/elsewhere" }, "body": CANARY },
    ]);
    let message = Message::new(script.to_string())
        .with_key(format!("{CANARY} 1"))
        .with_header("MSH-10", "a&b");
    world.producer.send(NAME, message).await.unwrap();
    let held = world.destination(NAME, "a hold", |it| it.held).await;
    let reason = format!("{}: the endpoint responded 303 See Other", world.http);
    assert_eq!((held.reason, held.attempts, held.repeats), (reason, 1, 2));

    let edit = proto::ResolveMessageRequest {
        interface: NAME.to_owned(),
        sequence: 1,
        destination: "default".to_owned(),
        decision: proto::Decision::Edit.into(),
        edit: Some(proto::MessageEdit {
            payload: json!([{ "status": 204 }]).to_string().into(),
            headers: Vec::new(),
            from_original: false,
        }),
        ..Default::default()
    };
    world.admin.resolve_message(edit).await.unwrap();
    world.delivered(NAME, 1).await;
    // A message that was edited for one destination cannot be resent.
    let script = json!([{ "status": 204, "headers": { "ordo-reason": "no stock" } }]);
    world.send(NAME, script).await;
    world.delivered(NAME, 2).await;
    assert_eq!(notes(world, NAME, 1).await, [""; 0]);
    assert_eq!(notes(world, NAME, 2).await, ["204: no stock"]);
    let resend = proto::ResendMessagesRequest {
        interface: NAME.to_owned(),
        destination: "default".to_owned(),
        from_sequence: 2,
        through_sequence: 2,
        ..Default::default()
    };
    world.admin.resend_messages(resend).await.unwrap();
    world.delivered(NAME, 3).await;

    let requests = world.requests(NAME);
    assert_eq!(
        column(&requests, "ordo-sequence"),
        ["1", "1", "1", "1", "1", "2", "3"]
    );
    assert_eq!(column(&requests, "ordo-repeats")[..4], ["0", "1", "2", "2"]);
    assert_eq!(column(&requests, "path"), ["/in?token=CANARY"; 7]);
    let ids = column(&requests, "webhook-id");
    assert_eq!(ids[..4], [ids[0]; 4]);
    assert_eq!(ids.into_iter().collect::<BTreeSet<_>>().len(), 4);
    assert_eq!(requests[0]["ordo-key"], "CANARY%201");
    assert_eq!(requests[0]["ordo-headers"], "MSH-10=a%26b");
    assert_eq!(requests[0]["content-type"], "application/json");
    let metrics = gateway.metrics().await;
    for line in [
        "ordo_gateway_webhook_requests_total{table=\"send[0]\",status=\"204\"} 3\n",
        "ordo_gateway_webhook_requests_total{table=\"send[0]\",status=\"none\"} 1\n",
        "ordo_gateway_repeats_total{interface=\"ids\"} 1\n",
    ] {
        assert!(metrics.contains(line), "{line}{metrics}");
    }
    gateway.stop().await;
}

pub async fn five_rejections_in_a_row_hold_across_a_restart(world: &World) {
    const NAME: &str = "rejects";
    world.create(NAME, &[]).await;
    world
        .send_statuses(NAME, &[400, 400, 400, 400, 409, 422, 422])
        .await;
    let gateway = world.gateway(&(world.send_table(NAME) + "status = { 409 = 'ack' }"));
    world.delivered(NAME, 7).await;
    assert_eq!(notes(world, NAME, 5).await, ["409: Conflict"]);
    gateway.stop().await;

    world.send_statuses(NAME, &[422, 422]).await;
    let script = json!([{ "status": 422 }, { "status": 422 }, { "status": 200 }]);
    world.send(NAME, script).await;
    world.send_statuses(NAME, &[422]).await;
    let gateway = world.gateway(&world.send_table(NAME));
    let mut turn = 0;
    // The second response is a rejection too, so the first resume ends in another hold.
    for _ in 0..2 {
        let held = world
            .destination(NAME, "a hold", |it| it.held && it.turn != turn)
            .await;
        assert_eq!(held.checkpoint, 9);
        assert!(
            held.reason.ends_with("5 messages in a row were rejected"),
            "{}",
            held.reason
        );
        turn = held.turn;
        world
            .admin
            .resume_delivery(NAME, "default", Some(turn))
            .await
            .unwrap();
    }
    world.delivered(NAME, 11).await;
    let (sequences, _): (Vec<_>, Vec<_>) = world.dead_letters(NAME).await.into_iter().unzip();
    assert_eq!(sequences, [1, 2, 3, 4, 6, 7, 8, 9, 11]);
    gateway.stop().await;
}

pub async fn by_default_only_the_applications_own_rejection_fails_at_once(world: &World) {
    const NAME: &str = "verdicts";
    let config = proto::InterfaceConfig::default();
    world.admin.create_interface(NAME, config).await.unwrap();
    for status in [200, 422, 422, 422, 422, 422] {
        let own = json!({ "status": status, "headers": { "ordo-outcome": "reject" } });
        world.send(NAME, json!([own, { "status": 204 }])).await;
    }
    world
        .send(NAME, json!([{ "status": 400 }, { "status": 204 }]))
        .await;
    let gateway = world.gateway(&world.send_table(NAME));
    world.delivered(NAME, 7).await;
    let (sequences, _): (Vec<_>, Vec<_>) = world.dead_letters(NAME).await.into_iter().unzip();
    assert_eq!(sequences, [1, 2, 3, 4, 5, 6]);
    gateway.stop().await;
}

pub async fn by_default_a_page_or_a_missing_route_delays_and_an_error_fails(world: &World) {
    const NAME: &str = "proxied";
    let config = proto::InterfaceConfig::default();
    world.admin.create_interface(NAME, config).await.unwrap();
    let html =
        |body| json!({ "status": 200, "body": body, "headers": { "content-type": "text/html" } });
    let ack = json!({ "status": 200, "headers": { "ordo-outcome": "ack" } });
    for script in [
        json!([html("<!DOCTYPE html>"), { "status": 404 }, html("<ack>AA</ack>")]),
        json!([{ "status": 500 }]),
        json!([ack]),
        json!([{ "status": 200 }, ack]),
    ] {
        world.send(NAME, script).await;
    }
    let gateway = world.gateway(&world.send_table(NAME));
    world.delivered(NAME, 4).await;
    let requests = world.requests(NAME);
    let mut sequences = column(&requests, "ordo-sequence");
    sequences.retain(|sequence| *sequence != "2");
    assert_eq!(sequences, ["1", "1", "1", "3", "4", "4"]);
    let (sequences, _): (Vec<_>, Vec<_>) = world.dead_letters(NAME).await.into_iter().unzip();
    assert_eq!(sequences, [2]);
    gateway.stop().await;
}

pub async fn a_prefix_is_delivered_in_order_over_few_connections(world: &World) {
    let names: Vec<_> = (0..6).map(|n| format!("many/{n}")).collect();
    for name in &names {
        world.create(name, &[]).await;
        world.send_statuses(name, &[204; 5]).await;
    }
    let gateway = world.gateway(&(world.send_table("many/*") + "concurrency = 2"));
    let mut ports = BTreeSet::new();
    for name in &names {
        world.delivered(name, 5).await;
        let requests = world.requests(name);
        let mut sequences = column(&requests, "ordo-sequence");
        sequences.dedup();
        assert_eq!(sequences, ["1", "2", "3", "4", "5"]);
        ports.extend(requests.iter().map(|it| it["port"].as_u64()));
    }
    assert!(ports.len() <= 2, "{ports:?}");
    gateway.stop().await;
}

/// Freezes the node, so it runs alone.
pub async fn a_request_is_aborted_when_the_grant_may_have_ended(world: &World) {
    let mut settings = String::new();
    for (name, timeout) in [("slow", "100ms"), ("frozen", "10m")] {
        world.create(name, &[]).await;
        world.send(name, json!(["hang", { "status": 204 }])).await;
        settings += &format!("{}timeout_ms = '{timeout}'\n", world.send_table(name));
    }
    let gateway = world.gateway(&settings);
    world.delivered("slow", 1).await;
    assert_ne!(world.requests("slow").last().unwrap()["ordo-repeats"], "0");

    let request = eventually("a request", async || {
        world.requests("frozen").into_iter().next()
    })
    .await;
    world.nodes.nodes[0].signal("STOP").unwrap();
    eventually("the connection to close", async || {
        world
            .record()
            .into_iter()
            .find(|it| it["closed"] == request["port"])
    })
    .await;
    world.nodes.nodes[0].signal("CONT").unwrap();
    world.delivered("frozen", 1).await;
    let requests = world.requests("frozen");
    assert_eq!(requests[0]["webhook-id"], requests[1]["webhook-id"]);
    gateway.stop().await;
}

pub async fn a_hold_names_the_request_under_way_and_a_cancel_ends_it(world: &World) {
    const NAME: &str = "canceled";
    world.create(NAME, &[]).await;
    world.send(NAME, json!(["hang"])).await;
    world.send_statuses(NAME, &[204]).await;
    let gateway = world.gateway(&(world.send_table(NAME) + "timeout_ms = '10m'"));
    eventually("a request", async || world.requests(NAME).pop()).await;
    let run = async |arguments: &[&str]| {
        let output = world.nodes.ordo(arguments).await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let held = run(&["delivery", "hold", NAME, "--why", "downtime", "-o", "json"]).await;
    let held: serde_json::Value = serde_json::from_str(&held).unwrap();
    assert_eq!(held["not_stopped"][0]["interface"], NAME);
    run(&["cancel", NAME, "1", "--destination", "default"]).await;
    world
        .destination(NAME, "the confirmation", |state| {
            state.hold_confirmation() == proto::HoldConfirmation::Stopped
        })
        .await;
    assert_eq!(column(&world.requests(NAME), "ordo-sequence"), ["1"]);
    run(&["delivery", "resume", NAME]).await;
    world.delivered(NAME, 2).await;
    assert_eq!(column(&world.requests(NAME), "ordo-sequence"), ["1", "2"]);
    gateway.stop().await;
}
