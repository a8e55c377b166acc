//! Worst cases of frames, read by clients that keep gRPC's default receive limit of 4 MiB.

use super::*;
use ordo_wire::limits::RECEIVE_BYTES_DEFAULT;

/// Payloads of which each fits into a response, and no large one together with the one before it.
const PAYLOADS: [usize; 4] = [200_000, 4_150_000, 200_000, 4_150_000];
/// Items of one request whose refusals exceed the limit together.
const REFUSED: usize = 8_000;

/// The longest name, of characters that a refusal has to escape.
fn unknown_name() -> String {
    "\u{1}".repeat(255)
}

pub(super) fn numbered(number: usize, payload_bytes: usize) -> v1::IngestMessage {
    v1::IngestMessage {
        message_id: (number as u128 + 1).to_be_bytes().to_vec().into(),
        payload: vec![b'x'; payload_bytes].into(),
        ..Default::default()
    }
}

pub(super) fn for_large_payloads(stage_names: &[&str]) -> v1::InterfaceConfig {
    v1::InterfaceConfig {
        payload_bytes_max: 16 << 20,
        ..stages(stage_names)
    }
}

pub(super) async fn accept(node: &Node, interface: &str, messages: Vec<v1::IngestMessage>) {
    let mut ingest = node.ingest().await;
    let count = messages.len();
    ingest.send(batch(interface, messages)).await;
    for result in ingest.results(count).await {
        accepted(&result);
    }
}

/// Asserts that one response could not have carried all of these.
pub(super) fn assert_beyond_the_limit(items: &[impl prost::Message]) {
    let bytes: usize = items.iter().map(prost::Message::encoded_len).sum();
    assert!(bytes > RECEIVE_BYTES_DEFAULT, "only {bytes} bytes");
}

#[tokio::test]
async fn a_payload_near_the_limit_is_assigned_and_delivered_alone() {
    let mut node = fast_node().await;
    for (name, stage_names) in [("staged", &["parse"][..]), ("plain", &[])] {
        node.create(name, for_large_payloads(stage_names)).await;
        let messages = PAYLOADS.iter().enumerate();
        let messages = messages.map(|(number, bytes)| numbered(number, *bytes));
        accept(&node, name, messages.collect()).await;
    }
    let mut work = node.work(&["parse"], 10).await;
    let assigned = work.assignments(PAYLOADS.len()).await;
    let sizes = assigned.iter().map(|assignment| assignment.payload.len());
    assert_eq!(sizes.collect::<Vec<_>>(), PAYLOADS);
    let mut deliver = node.deliver("plain").await;
    let all = deliver.until(|all| deliveries(all).len() == PAYLOADS.len());
    let all = all.await;
    let sequences = deliveries(&all).into_iter().map(|one| one.sequence);
    assert_eq!(sequences.collect::<Vec<_>>(), [1, 2, 3, 4]);
    node.stop().await;
}

#[tokio::test]
async fn the_state_of_deferred_messages_counts_towards_a_frame() {
    const MESSAGES: usize = 1_024;
    let mut node = fast_node().await;
    node.create("a", stages(&["parse"])).await;
    accept(&node, "a", (0..MESSAGES).map(|n| numbered(n, 1)).collect()).await;
    let mut work = node.work(&["parse"], 2 * MESSAGES as u32).await;
    let defer = v1::work_report::Outcome::Defer(v1::WorkDefer {
        after_ms: 1,
        state: vec![0; 4_096].into(),
    });
    let first = work.assignments(MESSAGES).await;
    let reports = first.iter().map(|one| report(one, defer.clone()));
    work.report(reports.collect()).await;
    assert_beyond_the_limit(&work.assignments(MESSAGES).await);
    node.stop().await;
}

#[tokio::test]
async fn many_refusals_are_spread_over_frames() {
    let mut node = fast_node().await;
    let interface = node.create("a", stages(&["parse"])).await;

    let mut ingest = node.ingest().await;
    let messages = (0..REFUSED).map(|n| numbered(n, 0)).collect();
    ingest.send(batch(&unknown_name(), messages)).await;
    let results = ingest.results(REFUSED).await;
    let results: Vec<_> = results.iter().map(refused).cloned().collect();
    assert_beyond_the_limit(&results);

    let mut work = node.work(&["parse"], 1).await;
    let assignment = v1::WorkAssignment {
        interface_id: interface.interface_id,
        sequence: 1,
        stage: unknown_name(),
        ..Default::default()
    };
    let complete = v1::work_report::Outcome::Complete(v1::WorkComplete::default());
    let request = v1::WorkRequest {
        reports: vec![report(&assignment, complete); REFUSED],
        ..Default::default()
    };
    work.send(request).await;
    let mut results = Vec::new();
    while results.len() < REFUSED {
        results.extend(work.next().await.results);
    }
    assert_beyond_the_limit(&results);

    let mut deliver = node.deliver("a").await;
    let subscribe = |subscription| v1::Subscribe {
        subscription,
        interface: unknown_name(),
        consumer_id: uuid(100),
        ..Default::default()
    };
    let request = v1::DeliverRequest {
        subscribe: (10..).take(REFUSED).map(subscribe).collect(),
        ..Default::default()
    };
    deliver.send(request).await;
    let all = deliver.until(|all| all.states.len() > REFUSED).await;
    assert_beyond_the_limit(&all.states);
    node.stop().await;
}
