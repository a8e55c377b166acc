use crate::support::create;
use ordo_client::proto::{WatchEvent, WatchResponse};
use ordo_client::{CallError, Cluster, Reason};
use ordo_test_support::scripted_node::{ScriptedNode, within};
use ordo_wire::status::Failure;

async fn node_of(incarnation: Option<u32>) -> ScriptedNode {
    let node = ScriptedNode::start().await;
    node.script(|script| script.incarnation = incarnation);
    node
}

fn event(sequence: u64) -> WatchResponse {
    WatchResponse {
        events: vec![WatchEvent {
            sequence,
            ..WatchEvent::default()
        }],
        cursor: format!("{sequence}.0"),
    }
}

#[tokio::test]
async fn a_change_goes_on_to_the_restored_node_whatever_an_old_one_answers() {
    let old = node_of(None).await;
    let restored = node_of(Some(7)).await;
    for refuses in [
        None,
        Some(Failure::new(Reason::InterfaceExists, "in the old cluster")),
    ] {
        old.script(|script| script.refuses = refuses);
        // Whichever node is asked first, the old one is asked.
        let elsewhere = Failure::not_leader(Some(old.address.clone()));
        restored.script(|script| script.fails_once = vec![elsewhere]);
        let calls = [&old, &restored].map(|node| node.script(|script| script.calls));
        let builder = Cluster::builder().addresses([&old.address, &restored.address]);
        let admin = builder.min_incarnation(7).build().unwrap().admin();
        create(&admin).await.unwrap();
        assert!(old.script(|script| script.calls) > calls[0]);
        assert_eq!(restored.script(|script| script.calls), calls[1] + 2);
        assert_eq!(old.script(|script| script.required_incarnation), 7);
    }
}

#[tokio::test]
async fn an_error_that_may_come_from_a_proxy_leaves_the_outcome_unknown() {
    let node = node_of(None).await;
    node.script(|script| script.refuses = Some(Failure::new(Reason::Unspecified, "reset")));
    let builder = Cluster::builder().addresses([&node.address]);
    let admin = builder.min_incarnation(7).build().unwrap().admin();
    let created = create(&admin).await;
    assert!(
        matches!(created, Err(CallError::OutcomeUnknown(_))),
        "{created:?}"
    );
}

#[tokio::test]
async fn an_open_stream_is_left_once_any_call_has_seen_a_higher_incarnation() {
    let mut node = node_of(Some(1)).await;
    let cluster = node.cluster();
    let mut watch = cluster.watch("", "0");
    let (first, old) = tokio::join!(within(watch.next()), async {
        let old = node.watch().await;
        old.send(event(1));
        old
    });
    assert_eq!(first.unwrap().sequence, 1);

    node.script(|script| script.incarnation = Some(7));
    cluster.admin().get_interface("a").await.unwrap();
    assert_eq!(cluster.incarnation(), 7);
    old.send(event(2));
    let (next, restored) = tokio::join!(within(watch.next()), async {
        let restored = node.watch().await;
        restored.send(event(3));
        restored
    });
    assert_eq!(next.unwrap().sequence, 3);
    assert_eq!(restored.request.cursor, "1.0");
}
