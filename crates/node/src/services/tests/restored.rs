//! A cluster after a restore.

use super::secure::failure;
use super::watch::delivered;
use super::*;
use ordo_core::{Command, Incarnation, Reply, Restore, WallTime};
use ordo_wire::incarnation::METADATA;
use ordo_wire::v1::watch_service_client::WatchServiceClient;
use tonic::Request;

const RESTORED: u32 = 77;

impl Node {
    /// Begins a new incarnation from everything that the node has. Returns the last log index before it.
    async fn restore(self) -> (Self, u64) {
        let log_index = self.context().store.applied().index();
        let restore = Command::Restore(Restore {
            incarnation: Incarnation(RESTORED),
            previous_cluster: ::uuid::Uuid::nil(),
            log_index,
            restored_to: WallTime(0),
            shared: None,
            forked: Vec::new(),
            actor: "test".to_owned(),
            why: String::new(),
        });
        let replies = self.context().proposer.propose(vec![restore]).await;
        assert!(matches!(replies.unwrap()[..], [Reply::Done]));
        (self.restart().await, log_index)
    }

    async fn release(
        &mut self,
        request: v1::ReleaseInterfacesRequest,
    ) -> v1::ReleaseInterfacesResponse {
        let released = self.admin.release_interfaces(request).await;
        released.unwrap().into_inner()
    }

    async fn held(&mut self, prefix: &str) -> v1::ListHeldResponse {
        let request = v1::ListHeldRequest {
            prefix: prefix.to_owned(),
            ..Default::default()
        };
        self.admin.list_held(request).await.unwrap().into_inner()
    }

    async fn watch(&self, cursor: &str) -> Result<Streaming<v1::WatchResponse>, tonic::Status> {
        let request = v1::WatchRequest {
            cursor: cursor.to_owned(),
            ..Default::default()
        };
        let mut client = WatchServiceClient::new(self.channel.clone());
        client.watch(request).await.map(tonic::Response::into_inner)
    }

    /// Subscribes to "a" with a position of the first incarnation, and waits for the grant.
    async fn present(&mut self, sequence: u64) -> DeliverCalls {
        let position = v1::Position {
            interface_id: self.get("a").await.interface_id,
            incarnation: 1,
            sequence,
        };
        let subscribe = v1::Subscribe {
            subscription: 7,
            interface: "a".to_owned(),
            consumer_id: uuid(100),
            position: Some(position),
            ..Default::default()
        };
        let mut client = DeliveryServiceClient::new(self.channel.clone());
        let mut deliver = Calls::open(None, |requests| client.deliver(requests)).await;
        let request = v1::DeliverRequest {
            subscribe: vec![subscribe],
            heartbeat: 1,
            ..Default::default()
        };
        deliver.send(request).await;
        let is_granted = |state: &v1::SubscriptionState| matches!(&state.state, Some(subscription_state::State::Granted(it)) if it.incarnation == RESTORED);
        deliver.until(|all| all.states.iter().any(is_granted)).await;
        deliver
    }
}

fn release_all() -> v1::ReleaseInterfacesRequest {
    v1::ReleaseInterfacesRequest {
        all: true,
        ingest: true,
        delivery: true,
        ..Default::default()
    }
}

/// A restored node with the interface "a", which has three messages that are not delivered.
async fn restored_with(config: v1::InterfaceConfig) -> Node {
    let mut node = node().await;
    node.create("a", config).await;
    let mut ingest = node.ingest().await;
    let messages = (1..=3).map(|n| message(n, b"1")).collect();
    ingest.send(batch("a", messages)).await;
    ingest.results(3).await;
    drop(ingest);
    node.restore().await.0
}

#[tokio::test]
async fn a_report_from_before_a_restore_is_stale_and_the_idempotency_key_stays() {
    let mut node = node().await;
    node.create("a", stages(&["book"])).await;
    let ingest = node.ingest().await;
    ingest.send(batch("a", vec![message(1, b"1")])).await;
    let mut work = node.work(&["book"], 1).await;
    let old = work.assigned().await;
    drop((ingest, work));
    let (mut node, _) = node.restore().await;
    node.release(release_all()).await;
    let mut work = node.work(&["book"], 1).await;
    let new = work.assigned().await;
    assert_eq!(new.idempotency_key.len(), 16);
    assert_eq!(
        (new.incarnation, &new.idempotency_key),
        (1, &old.idempotency_key)
    );

    let stale = work.completes(&old).await;
    assert_eq!(stale.reason(), Reason::Stale);
    assert!(
        stale.text.contains(&format!("turn {} ", old.turn)),
        "{}",
        stale.text
    );
    assert_eq!(node.get("a").await.watermark, 0);
    assert_eq!(work.completes(&new).await.reason(), Reason::Unspecified);
    assert_eq!(node.get("a").await.watermark, 1);
    node.stop().await;
}

#[tokio::test]
async fn a_release_changes_only_what_it_names_and_can_be_repeated() {
    let mut node = node().await;
    for name in ["lab/a", "lab/b", "rad"] {
        node.create(name, v1::InterfaceConfig::default()).await;
    }
    let (mut node, _) = node.restore().await;
    let status = async |node: &mut Node| {
        let status = node
            .admin
            .get_cluster_status(v1::GetClusterStatusRequest::default());
        let status = status.await.unwrap().into_inner();
        let is_reported = status
            .problems
            .iter()
            .any(|it| it.contains("ordo interface release"));
        (status.incarnation, status.held_interfaces, is_reported)
    };
    assert_eq!(status(&mut node).await, (RESTORED, 3, true));
    let metrics = &node.context().metrics;
    assert_eq!(
        (metrics.incarnation.get(), metrics.held_interfaces.get()),
        (RESTORED.into(), 3)
    );

    for (dry_run, released, left) in [(true, 2, 3), (false, 2, 1), (false, 0, 1)] {
        let request = v1::ReleaseInterfacesRequest {
            prefix: "lab/".to_owned(),
            delivery: true,
            dry_run,
            ..Default::default()
        };
        let expected = v1::ReleaseInterfacesResponse {
            interfaces: 2,
            delivery_released: released,
            ingest_held: 2,
            ..Default::default()
        };
        assert_eq!(node.release(request).await, expected);
        let held = node.held("").await;
        assert_eq!(
            (held.ingest_held, held.delivery_held, held.held.len()),
            (3, left, 0)
        );
    }
    assert_eq!(node.held("lab/").await.ingest_held, 2);
    let why = node.explain("lab/a").await.sentences.join("; ");
    assert!(
        why.contains("ingest is held") && !why.contains("delivery is held"),
        "{why}"
    );

    let wrong = |name: &str, all, ingest| v1::ReleaseInterfacesRequest {
        name: name.to_owned(),
        all,
        ingest,
        ..Default::default()
    };
    for (request, reason) in [
        (wrong("", false, true), Reason::InvalidField),
        (wrong("rad", true, true), Reason::InvalidField),
        (wrong("rad", false, false), Reason::InvalidField),
        (wrong("lab", false, true), Reason::UnknownInterface),
    ] {
        assert_eq!(
            failure(node.admin.release_interfaces(request).await).reason,
            reason
        );
    }
    let after = v1::ReleaseInterfacesRequest {
        after: "lab/a".to_owned(),
        ..release_all()
    };
    assert_eq!(node.release(after).await.ingest_released, 2);
    assert_eq!(node.release(release_all()).await.ingest_released, 1);
    assert_eq!(status(&mut node).await, (RESTORED, 0, false));
    node.stop().await;
}

#[tokio::test]
async fn only_an_operator_ends_the_hold_of_a_receiver_that_is_ahead() {
    let mut node = restored_with(v1::InterfaceConfig::default()).await;
    let _deliver = node.present(5).await;
    let held = node.held("").await.held;
    let ahead = held[0].ahead.unwrap();
    assert_eq!((ahead.kept, ahead.lost, ahead.through_sequence), (0, 2, 3));
    assert_eq!(node.release(release_all()).await.receivers_ahead, 1);

    let resume = |even_if_ahead| v1::ResumeDeliveryRequest {
        interface: "a".to_owned(),
        even_if_ahead,
        ..Default::default()
    };
    let refused = failure(node.admin.resume_delivery(resume(false)).await);
    assert_eq!(refused.reason, Reason::Held);
    assert_eq!(node.get("a").await.destinations[0].ahead, Some(ahead));
    node.admin.resume_delivery(resume(true)).await.unwrap();
    assert_eq!(node.held("").await.held, []);
    node.stop().await;
}

#[tokio::test]
async fn what_a_receiver_already_has_passes_its_stages_and_is_not_sent() {
    let mut node = restored_with(stages(&["book"])).await;
    let deliver = node.present(2).await;
    let ahead = node.get("a").await.destinations[0].ahead.unwrap();
    assert_eq!((ahead.kept, ahead.lost, ahead.through_sequence), (2, 0, 2));
    let mark = |through_sequence| v1::MarkReceivedRequest {
        interface: "a".to_owned(),
        through_sequence,
        ..Default::default()
    };
    let beyond = failure(node.admin.mark_received(mark(4)).await);
    assert_eq!(beyond.reason, Reason::UnknownMessage);
    let marked = node.admin.mark_received(mark(2)).await.unwrap();
    let marked = marked.into_inner().destination.unwrap();
    assert_eq!(
        (marked.checkpoint, marked.received_through, marked.held),
        (0, 2, false)
    );

    node.release(release_all()).await;
    let mut work = node.work(&["book"], 3).await;
    for assignment in &work.assignments(3).await {
        work.completes(assignment).await;
    }
    // A new stream, so that the time that the stages took does not count against the grant.
    drop(deliver);
    let mut deliver = node.deliver("a").await;
    let sent = deliver.until(|all| !deliveries(all).is_empty()).await;
    assert_eq!(deliveries(&sent)[0].sequence, 3);
    node.stop().await;
}

#[tokio::test]
async fn cursors_from_before_a_restore_are_valid_as_far_as_the_cluster_was_restored() {
    let mut node = node().await;
    node.create("a", v1::InterfaceConfig::default()).await;
    let ingest = node.ingest().await;
    let mut deliver = node.deliver("a").await;
    delivered(&ingest, &mut deliver, 1).await;
    drop((ingest, deliver));
    let rows = |after_incarnation, after_number| v1::ListAuditRowsRequest {
        after_incarnation,
        after_number,
        ..Default::default()
    };
    let before = node.admin.list_audit_rows(rows(0, 0)).await.unwrap();
    let last_row = before.into_inner().last_number;
    let (mut node, log_index) = node.restore().await;

    let mut from_start = node.watch("0").await.unwrap();
    let response = from_start.message().await.unwrap().unwrap();
    assert!(response.events[0].cursor.starts_with("77:"), "{response:?}");
    node.watch(&response.cursor).await.unwrap();
    let branch = format!("{}.0", log_index + 1);
    node.watch(&branch).await.unwrap();
    let lost = failure(node.watch(&format!("{}.1", log_index + 1)).await);
    assert_eq!(lost.reason, Reason::Restored);
    assert!(
        lost.text.ends_with(&format!("the cursor 77:{branch}")),
        "{}",
        lost.text
    );
    let unrelated = failure(node.watch("50:1.0").await);
    assert_eq!(unrelated.reason, Reason::Restored);
    assert!(unrelated.text.ends_with("77:0.0"), "{}", unrelated.text);
    assert_eq!(
        failure(node.watch("78:1.0").await).reason,
        Reason::InvalidField
    );

    let page = node.admin.list_audit_rows(rows(1, last_row)).await;
    let page = page.unwrap().into_inner();
    assert_eq!(
        (page.incarnation, &*page.rows[0].action),
        (RESTORED, "restore")
    );
    let lost = failure(node.admin.list_audit_rows(rows(1, last_row + 1)).await);
    assert_eq!(lost.reason, Reason::Restored);
    assert!(
        lost.text.ends_with(&format!("77:{last_row}")),
        "{}",
        lost.text
    );
    node.stop().await;
}

#[tokio::test]
async fn a_node_executes_nothing_for_a_client_that_has_seen_a_higher_incarnation() {
    fn requiring<T>(incarnation: &'static str, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let value = incarnation.parse().unwrap();
        request.metadata_mut().insert(METADATA, value);
        request
    }
    let create = v1::CreateInterfaceRequest {
        name: "a".to_owned(),
        config: None,
        ..Default::default()
    };
    let mut node = node().await;
    node.leads().await;
    let refused = node
        .admin
        .create_interface(requiring("77", create.clone()))
        .await;
    assert_eq!(
        refused
            .as_ref()
            .unwrap_err()
            .metadata()
            .get(METADATA)
            .unwrap(),
        "1"
    );
    assert_eq!(failure(refused).reason, Reason::OldIncarnation);
    let invalid = node
        .admin
        .create_interface(requiring("x", create.clone()))
        .await;
    assert_eq!(failure(invalid).reason, Reason::InvalidField);
    let status = requiring("77", v1::GetClusterStatusRequest::default());
    node.admin.get_cluster_status(status).await.unwrap();

    let (mut node, _) = node.restore().await;
    let created = node.admin.create_interface(requiring("77", create)).await;
    assert_eq!(created.unwrap().metadata().get(METADATA).unwrap(), "77");
    node.stop().await;
}
