//! A `[[stage]]`.

use super::{CANARY, World, column};
use ordo_client::proto;
use ordo_tests::clients::staged;
use ordo_tests::eventually;
use serde_json::{Value, json};

pub async fn a_response_replaces_routes_filters_defers_or_rejects(world: &World) {
    const NAME: &str = "staged";
    let destination = |name: &str| proto::DestinationConfig {
        name: name.to_owned(),
        ..Default::default()
    };
    let config = proto::InterfaceConfig {
        destinations: vec![destination("default"), destination("archive")],
        breaker_failures: Some(0),
        ..staged(&["enrich"])
    };
    world.admin.create_interface(NAME, config).await.unwrap();
    let ok = |headers: Value| json!({ "status": 200, "headers": headers });
    let replaced = json!([{ "status": 204 }]).to_string();
    let changes = json!({ "ordo-outcome": "complete", "ordo-key": "k%201", "ordo-headers": "Content-Type=text%2Fplain" });
    for script in [
        json!([{ "status": 200, "body": replaced, "headers": changes }, { "status": 400 }]),
        json!([{ "status": 204, "headers": { "ordo-destinations": "archive" } }]),
        json!([ok(json!({ "ordo-outcome": "filter" }))]),
        json!([
            ok(json!({ "ordo-outcome": "defer", "retry-after": "0", "ordo-state": "job%201" })),
            { "status": 503 },
            { "status": 202, "body": "not a payload", "headers": { "ordo-outcome": "complete" } },
        ]),
        json!([{ "status": 422, "body": CANARY, "headers": { "ordo-reason": "no patient" } }]),
        json!([ok(json!({ "ordo-outcome": CANARY }))]),
        json!([{ "status": 204, "headers": { "ordo-destinations": "nowhere" } }]),
    ] {
        world.send(NAME, script).await;
    }
    let stage = format!("[[stage]]\nname = 'enrich'\n{}", world.endpoint());
    let gateway = world.gateway(&(stage + &world.send_table(NAME) + "require_outcome = false"));
    world.delivered(NAME, 7).await;

    let is_work = |request: &Value| request["ordo-stage"] == "enrich";
    let (work, mut delivered): (Vec<_>, Vec<_>) =
        world.requests(NAME).into_iter().partition(is_work);
    delivered.dedup_by_key(|it| it["webhook-id"].clone());
    assert_eq!(column(&delivered, "ordo-sequence"), ["1", "4"]);
    assert_eq!(delivered[0]["content-length"], replaced.len().to_string());
    assert_eq!(delivered[0]["content-type"], "text/plain");
    assert_eq!(delivered[0]["ordo-key"], "k%201");
    let deferred: Vec<_> = work
        .into_iter()
        .filter(|it| it["ordo-sequence"] == "4")
        .collect();
    assert_eq!(column(&deferred, "ordo-state"), ["", "job%201", "job%201"]);
    assert_eq!(column(&deferred, "ordo-attempts"), ["0"; 3]);
    assert_eq!(deferred[0]["webhook-id"], deferred[2]["webhook-id"]);
    assert_eq!(
        deferred[0]["content-length"],
        delivered[1]["content-length"]
    );

    let (sequences, reasons): (Vec<_>, Vec<_>) = world.dead_letters(NAME).await.into_iter().unzip();
    assert_eq!(sequences, [5, 6, 7]);
    assert!(!reasons[0].contains("422"), "{reasons:?}");
    for (reason, expected) in reasons
        .iter()
        .zip(["no patient", "ordo-outcome must be", "nowhere"])
    {
        assert!(
            reason.contains(expected) && !reason.contains(CANARY),
            "{reason}"
        );
    }
    let log = std::fs::read_to_string(&gateway.log).unwrap();
    assert!(log.contains("ignoring the body of a response"), "{log}");
    assert!(!log.contains("not a payload"), "{log}");
    gateway.stop().await;
}

pub async fn by_default_a_bare_status_is_a_failed_attempt(world: &World) {
    const NAME: &str = "judged";
    let config = staged(&["judge"]);
    world.admin.create_interface(NAME, config).await.unwrap();
    let own = json!({ "status": 422, "headers": { "ordo-outcome": "reject" } });
    for script in [
        json!([{ "status": 400 }, { "status": 204 }]),
        json!([own, { "status": 204 }]),
    ] {
        world.send(NAME, script).await;
    }
    let gateway = world.gateway(&format!("[[stage]]\nname = 'judge'\n{}", world.endpoint()));
    eventually("both outcomes", async || {
        let state = world.admin.get_interface(NAME).await.unwrap();
        (state.watermark == 2).then_some(())
    })
    .await;
    let (sequences, _): (Vec<_>, Vec<_>) = world.dead_letters(NAME).await.into_iter().unzip();
    assert_eq!(sequences, [2]);
    gateway.stop().await;
}

pub async fn a_wrong_url_and_five_rejections_suspend_a_stage(world: &World) {
    let cases = [
        ("missing", &[404][..], "404 Not Found", 0),
        ("invalid", &[400; 6], "5 messages in a row were rejected", 4),
    ];
    let gateway = world.gateway(&format!("[[stage]]\nname = 'check'\n{}", world.endpoint()));
    for (name, statuses, reason, dead_letters) in cases {
        world.create(name, &["check"]).await;
        world.send_statuses(name, statuses).await;
        let suspension = eventually("a suspension", async || {
            let state = world.admin.get_interface(name).await.unwrap();
            assert!(state.dead_letters <= dead_letters);
            let suspension = state.suspensions.into_iter().next();
            suspension.filter(|it| it.probes > 0 && state.dead_letters == dead_letters)
        })
        .await;
        assert!(suspension.reason.ends_with(reason), "{suspension:?}");
    }
    gateway.stop().await;
}

pub async fn only_what_the_endpoint_meant_replaces_a_payload(world: &World) {
    let complete = json!({ "ordo-outcome": "complete" });
    let default_body = json!({ "status": 200, "body": "OK", "headers": complete });
    let cut = json!({ "status": 200, "body": "[{", "no_length": true });
    let unmeasured =
        json!({ "status": 200, "body": "MSH|", "no_length": true, "headers": complete });
    let short = json!({ "status": 200, "body": "[{", "headers": complete });
    let page = json!({ "status": 200, "body": "<html>Maintenance" });
    let unnamed = json!({ "status": 200, "body": r#"{"ok":true}"# });
    let no_charset = json!({ "status": 200, "body": "MSH|^~\\&|µ", "headers": complete });
    let kept = json!({ "status": 204 });
    let named = json!({ "status": 204, "headers": complete });
    for (name, setting, script, attempts) in [
        (
            "lenient",
            "require_outcome = false\n",
            json!([cut, { "status": 200 }]),
            &["0", "1"][..],
        ),
        (
            "strict",
            "require_outcome = true\n",
            json!([kept, unmeasured, short, named]),
            &["0", "0", "1", "2"],
        ),
        (
            "usual",
            "",
            json!([page, unnamed, default_body, no_charset, kept]),
            &["0", "0", "0", "1", "2"],
        ),
    ] {
        world.create(name, &[name]).await;
        world.send(name, script.clone()).await;
        let stage = format!("[[stage]]\nname = '{name}'\n{}{setting}", world.endpoint());
        let gateway = world.gateway(&(stage + &world.send_table(name)));
        world.delivered(name, 1).await;
        let (work, delivered): (Vec<_>, Vec<_>) = world
            .requests(name)
            .into_iter()
            .partition(|request| request["ordo-stage"] == name);
        assert_eq!(column(&work, "ordo-attempts"), attempts);
        assert_eq!(
            column(&delivered, "content-length"),
            [script.to_string().len().to_string()]
        );
        gateway.stop().await;
    }

    world.create("literal", &["literal"]).await;
    let redacted = json!([{ "status": 200, "body": "null", "headers": complete }]);
    world.send("literal", redacted).await;
    let stage = "[[stage]]\nname = 'literal'\nliteral_bodies = true\n";
    let gateway = world.gateway(&format!("{stage}{}", world.endpoint()));
    let consumer = world.nodes.cluster().unwrap().consumer().start().unwrap();
    let mut subscription = consumer.subscribe(ordo_client::SubscribeTo::interface("literal"));
    let next = tokio::time::timeout(ordo_tests::PATIENCE, subscription.next()).await;
    let delivery = next.unwrap().unwrap().unwrap();
    assert_eq!(&delivery.payload()[..], b"null");
    gateway.stop().await;
}
