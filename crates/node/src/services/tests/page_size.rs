//! Worst cases of lists and bulk answers, read by clients that keep gRPC's default receive limit of 4 MiB.

use super::response_size::{accept, assert_beyond_the_limit, for_large_payloads, numbered};
use super::*;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ordo_wire::limits::RECEIVE_BYTES_DEFAULT;
use ordo_wire::v1::order_service_client::OrderServiceClient;
use ordo_wire::v1::work_report::Outcome;
use prost::Message as _;
use tonic::metadata::MetadataValue;

/// Failed messages whose entries in a list exceed the limit together.
const FAILED: usize = 2_800;

/// A name or key of the greatest length.
fn longest(number: usize) -> String {
    format!("{number:0255}")
}

/// Creates an interface in which messages have failed, with the longest names, keys and reasons. Returns its name.
async fn with_failures(node: &mut Node, hold_key: bool) -> String {
    let name = longest(0);
    let config = v1::InterfaceConfig {
        hold_key,
        ..stages(&[&name])
    };
    node.create(&name, config).await;
    let message = |number| v1::IngestMessage {
        key: longest(number).into(),
        ..numbered(number, 1)
    };
    accept(node, &name, (0..FAILED).map(message).collect()).await;
    let mut work = node.work(&[&name], FAILED as u32).await;
    let reject = Outcome::Reject(v1::WorkReject {
        reason: "r".repeat(1_024),
    });
    let assigned = work.assignments(FAILED).await;
    let reports = assigned.iter().map(|one| report(one, reject.clone()));
    work.report(reports.collect()).await;
    let mut results = 0;
    while results < FAILED {
        results += work.next().await.results.len();
    }
    name
}

#[tokio::test]
async fn dead_letters_are_listed_and_discarded_in_several_pages() {
    let mut node = fast_node().await;
    let interface = with_failures(&mut node, false).await;
    let mut listed = Vec::<v1::DeadLetter>::new();
    let mut more = true;
    while more {
        let request = v1::ListDeadLettersRequest {
            interface: interface.clone(),
            after_sequence: listed.last().map_or(0, |last| last.sequence),
            limit: 10_000,
            ..Default::default()
        };
        let page = node
            .admin
            .list_dead_letters(request)
            .await
            .unwrap()
            .into_inner();
        listed.extend(page.dead_letters);
        more = page.more;
    }
    assert!(listed.iter().map(|one| one.sequence).eq(1..=FAILED as u64));
    assert_beyond_the_limit(&listed);
    let mut discarded = 0;
    let mut more = true;
    while more {
        let request = v1::DiscardDeadLettersRequest {
            interface: interface.clone(),
            ..Default::default()
        };
        let page = node
            .admin
            .discard_dead_letters(request)
            .await
            .unwrap()
            .into_inner();
        discarded += page.dead_letters.len();
        more = page.more;
        let left = node.get(&interface).await.dead_letters;
        assert_eq!(
            left,
            (FAILED - discarded) as u64,
            "only what is listed is gone"
        );
    }
    assert_eq!(discarded, FAILED);
    node.stop().await;
}

#[test]
fn the_largest_bulk_redrive_fits_into_one_response() {
    let redrive = v1::Redrive {
        is_order_unknown: true,
        sequence: u64::MAX,
        destination: longest(0),
        in_place: true,
        redriven_as: u64::MAX,
        overtaken_by: u64::MAX,
        overtaken_by_key: u64::MAX,
    };
    let response = v1::RedriveDeadLettersResponse {
        redrives: vec![redrive; 10_000 + ordo_core::limits::DESTINATIONS_MAX],
        ..Default::default()
    };
    assert!(response.encoded_len() < RECEIVE_BYTES_DEFAULT);
}

#[tokio::test]
async fn held_keys_come_in_several_pages() {
    let mut node = fast_node().await;
    let interface = with_failures(&mut node, true).await;
    let released = async { while node.get(&interface).await.held_keys < FAILED as u64 {} };
    tokio::time::timeout(PATIENCE, released).await.unwrap();
    let mut held = Vec::<v1::Held>::new();
    let mut more = true;
    while more {
        let last = held.last().cloned().unwrap_or_default();
        let request = v1::ListHeldRequest {
            limit: 10_000,
            after: last.interface,
            after_key: last.key,
            ..Default::default()
        };
        let page = node.admin.list_held(request).await.unwrap().into_inner();
        held.extend(page.held);
        more = page.more;
    }
    assert!(held.iter().map(|one| one.sequence).eq(1..=FAILED as u64));
    assert_beyond_the_limit(&held);
    node.stop().await;
}

#[tokio::test]
async fn interfaces_with_many_stages_come_in_several_pages() {
    const INTERFACES: usize = 520;
    let mut node = fast_node().await;
    let names: Vec<_> = (0..ordo_core::limits::STAGES_MAX).map(longest).collect();
    let config = stages(&names.iter().map(String::as_str).collect::<Vec<_>>());
    let create = |number| {
        let request = v1::CreateInterfaceRequest {
            name: longest(number),
            config: Some(config.clone()),
            ..Default::default()
        };
        let mut admin = node.admin.clone();
        async move { drop(admin.create_interface(request).await.unwrap()) }
    };
    stream::iter(0..INTERFACES)
        .for_each_concurrent(16, create)
        .await;
    let mut all = Vec::<v1::Interface>::new();
    let mut more = true;
    while more {
        let request = v1::ListInterfacesRequest {
            after: all.last().map(|last| last.name.clone()).unwrap_or_default(),
            ..Default::default()
        };
        let page = node
            .admin
            .list_interfaces(request)
            .await
            .unwrap()
            .into_inner();
        all.extend(page.interfaces);
        more = page.more;
    }
    let names = all.iter().map(|one| one.name.clone());
    assert!(names.eq((0..INTERFACES).map(longest)));
    assert_beyond_the_limit(&all);
    node.stop().await;
}

#[tokio::test]
async fn a_history_makes_way_for_the_payload_of_its_dead_letter() {
    const ATTEMPTS: u32 = 8;
    let mut node = fast_node().await;
    let mut config = for_large_payloads(&["parse"]);
    config.stages[0].max_attempts = ATTEMPTS;
    config.breaker_failures = Some(0);
    node.create("a", config).await;
    accept(&node, "a", vec![numbered(0, RECEIVE_BYTES_DEFAULT - 6_000)]).await;
    let mut work = node.work(&["parse"], 1).await;
    let retry = Outcome::Retry(v1::WorkRetry {
        reason: "r".repeat(1_024),
    });
    for _ in 0..ATTEMPTS {
        let assigned = work.assignments(1).await;
        work.report(vec![report(&assigned[0], retry.clone())]).await;
    }
    let failed = async { while node.get("a").await.dead_letters == 0 {} };
    tokio::time::timeout(PATIENCE, failed).await.unwrap();
    let request = v1::GetDeadLetterRequest {
        interface: "a".to_owned(),
        sequence: 1,
        ..Default::default()
    };
    let dead_letter = node
        .admin
        .get_dead_letter(request)
        .await
        .unwrap()
        .into_inner();
    assert!(dead_letter.events[1].reason.contains("events are omitted"));
    node.stop().await;
}

#[tokio::test]
async fn found_messages_with_large_headers_come_in_several_pages() {
    const MESSAGES: usize = 300;
    let mut node = fast_node().await;
    node.create("a", v1::InterfaceConfig::default()).await;
    let message = |number| v1::IngestMessage {
        headers: vec![v1::Header {
            name: "h".to_owned(),
            value: "v".repeat(16_000),
        }],
        ..numbered(number, 1)
    };
    accept(&node, "a", (0..MESSAGES).map(message).collect()).await;
    let mut request = v1::FindMessagesRequest {
        interface: "a".to_owned(),
        limit: 1_000,
        ..Default::default()
    };
    let mut all = Vec::new();
    loop {
        let page = node.admin.find_messages(request.clone()).await;
        let page = page.unwrap().into_inner();
        all.extend(page.messages);
        if !page.more {
            break;
        }
        request.after_sequence = page.through_sequence;
    }
    assert!(all.iter().map(|one| one.sequence).eq(1..=MESSAGES as u64));
    assert_beyond_the_limit(&all);
    node.stop().await;
}

#[tokio::test]
async fn audit_rows_with_long_reasons_come_in_several_pages() {
    const ROWS: usize = 2_800;
    let mut node = fast_node().await;
    let create = |number: usize| {
        let mut request = tonic::Request::new(v1::CreateInterfaceRequest {
            name: longest(number),
            config: None,
            ..Default::default()
        });
        for (name, bytes) in [("ordo-actor-bin", 255), ("ordo-why-bin", 1_024)] {
            let value = MetadataValue::from_bytes(&vec![b'w'; bytes]);
            request.metadata_mut().insert_bin(name, value);
        }
        let mut admin = node.admin.clone();
        async move { drop(admin.create_interface(request).await.unwrap()) }
    };
    stream::iter(0..ROWS).for_each_concurrent(16, create).await;
    let mut all: Vec<v1::AuditRow> = Vec::new();
    loop {
        let request = v1::ListAuditRowsRequest {
            after_number: all.last().map_or(0, |row| row.number),
            limit: 10_000,
            ..Default::default()
        };
        let page = node.admin.list_audit_rows(request).await;
        let page = page.unwrap().into_inner();
        all.extend(page.rows);
        if !page.more {
            assert!(all.iter().map(|row| row.number).eq(1..=page.last_number));
            break;
        }
    }
    assert_beyond_the_limit(&all);
    node.stop().await;
}

#[tokio::test]
async fn a_large_item_behind_many_empty_ones_comes_in_a_page_of_its_own() {
    const EMPTY: usize = 2_000;
    let mut node = fast_node().await;
    node.create("a", for_large_payloads(&[])).await;
    let mut orders = OrderServiceClient::new(node.channel.clone());
    let begin = v1::BeginOrderRequest {
        interface: "a".to_owned(),
        order_id: uuid(1),
        ..Default::default()
    };
    orders.begin_order(begin).await.unwrap();
    let item = |number| v1::OrderItem {
        key: longest(number),
        payload: if number < EMPTY {
            Bytes::new()
        } else {
            vec![0; 4_000_000].into()
        },
    };
    let add = v1::AddItemsRequest {
        interface: "a".to_owned(),
        order_id: uuid(1),
        items: (0..=EMPTY).map(item).collect(),
    };
    assert!(add.encoded_len() > RECEIVE_BYTES_DEFAULT);
    orders.add_items(add).await.unwrap();
    let mut pages = Vec::new();
    for after in [0, EMPTY as u64] {
        let request = v1::ListItemsRequest {
            interface: "a".to_owned(),
            order_id: uuid(1),
            with_payloads: true,
            after,
        };
        let page = orders.list_items(request).await.unwrap().into_inner();
        pages.push((page.items.len(), page.more));
    }
    assert_eq!(pages, [(EMPTY, true), (1, false)]);
    node.stop().await;
}
