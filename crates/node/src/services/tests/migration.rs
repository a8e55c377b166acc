//! Operator holds, first sequences, and interfaces that are switched back.

use super::secure::failure;
use super::*;
use ordo_wire::v1::order_service_client::OrderServiceClient;
use ordo_wire::v1::status_service_client::StatusServiceClient;
use v1::{InterfaceState, ProblemKind};

/// A request about interfaces, each with the numbers of some messages.
pub(super) fn ownership_of(queries: &[(&str, &[u8])]) -> v1::GetOwnershipRequest {
    let query = |(name, ids): &(&str, &[u8])| v1::OwnershipQuery {
        interface: (*name).to_owned(),
        message_ids: ids.iter().copied().map(uuid).collect(),
        digests: Vec::new(),
    };
    v1::GetOwnershipRequest {
        interfaces: queries.iter().map(query).collect(),
    }
}

fn creation(name: &str, held: bool, first_sequence: u64) -> v1::CreateInterfaceRequest {
    v1::CreateInterfaceRequest {
        name: name.to_owned(),
        config: None,
        held,
        first_sequence,
        ..Default::default()
    }
}

fn hold(interface: &str, reason: &str) -> v1::HoldDeliveryRequest {
    v1::HoldDeliveryRequest {
        interface: interface.to_owned(),
        destination: String::new(),
        reason: reason.to_owned(),
    }
}

fn end_hold(destination: &str, turn: u32) -> v1::EndDeliveryHoldRequest {
    v1::EndDeliveryHoldRequest {
        interface: "a".to_owned(),
        destination: destination.to_owned(),
        turn,
        reason: Default::default(),
    }
}

fn start_at(first_sequence: u64) -> v1::SetFirstSequenceRequest {
    v1::SetFirstSequenceRequest {
        interface: "a".to_owned(),
        first_sequence,
    }
}

fn switch(forwarding: bool) -> v1::SetForwardingRequest {
    v1::SetForwardingRequest {
        interface: "a".to_owned(),
        forwarding,
    }
}

impl Node {
    /// Sends one message to "a", on a stream of its own.
    async fn send_one(&self, n: u8) -> ingest_result::Result {
        let mut ingest = self.ingest().await;
        ingest.send(batch("a", vec![message(n, b"1")])).await;
        ingest.results(1).await.remove(0)
    }

    async fn set_draining(&mut self, draining: bool) {
        let current = self.get("a").await;
        let request = v1::UpdateInterfaceRequest {
            name: current.name,
            config_version: current.config_version,
            config: current
                .config
                .map(|config| v1::InterfaceConfig { draining, ..config }),
            ..Default::default()
        };
        self.admin.update_interface(request).await.unwrap();
    }

    async fn names_in(&self, state: InterfaceState) -> Vec<String> {
        let request = v1::QueryInterfacesRequest {
            state: state.into(),
            ..Default::default()
        };
        let mut client = StatusServiceClient::new(self.channel.clone());
        let found = client.query_interfaces(request).await.unwrap();
        let found = found.into_inner().interfaces.into_iter();
        found.map(|it| it.interface.unwrap().name).collect()
    }

    async fn all_problems(&self) -> Vec<v1::Problem> {
        let mut client = StatusServiceClient::new(self.channel.clone());
        let listed = client.list_problems(v1::ListProblemsRequest::default());
        listed.await.unwrap().into_inner().problems
    }

    /// Whether "a" is switched back, whether it accepts messages, and whether it knows messages 1 and 2.
    async fn owned(&mut self) -> (bool, bool, Vec<bool>) {
        let request = ownership_of(&[("missing", &[1]), ("a", &[1, 2])]);
        let response = self.admin.get_ownership(request).await.unwrap();
        let response = response.into_inner();
        let [missing, a] = response.interfaces.try_into().unwrap();
        assert_eq!((missing, response.incarnation), (Default::default(), 1));
        assert_eq!(a.interface_id, self.get("a").await.interface_id);
        (a.forwarding, a.accepting, a.known)
    }
}

impl DeliverCalls {
    /// Waits for a grant, and returns its epoch and checkpoint.
    async fn next_grant(&mut self) -> (u64, u64) {
        loop {
            for state in self.next().await.states {
                if let Some(subscription_state::State::Granted(it)) = state.state {
                    return (it.epoch, it.checkpoint);
                }
            }
        }
    }

    /// Waits for deliveries, and returns the epoch and the sequence of the first.
    async fn next_delivery(&mut self) -> (u64, u64) {
        let sent = self.until(|all| !deliveries(all).is_empty()).await;
        (sent.deliveries[0].epoch, deliveries(&sent)[0].sequence)
    }
}

#[tokio::test]
async fn a_held_destination_gets_nothing_from_any_leader_until_its_hold_ends() {
    let mut node = node().await;
    node.admin
        .create_interface(creation("a", true, 0))
        .await
        .unwrap();
    assert_eq!(accepted(&node.send_one(1).await), (1, false));
    for (name, reason) in [("b", "batch 1"), ("c", "batch 1"), ("d", "batch 2")] {
        node.create(name, v1::InterfaceConfig::default()).await;
        for expected in [&["default"][..], &[]] {
            let held = node.admin.hold_delivery(hold(name, reason)).await.unwrap();
            assert_eq!(held.into_inner().destinations, expected);
        }
    }
    let long = failure(node.admin.hold_delivery(hold("a", &"x".repeat(256))).await);
    assert!(long.text.contains("reason has 256 bytes"), "{}", long.text);

    let mut node = node.restart().await;
    let problems = node.all_problems().await;
    let shown = problems.iter().map(|it| {
        assert_eq!(it.kind(), ProblemKind::OperatorHold);
        assert_eq!(it.severity(), v1::Severity::Notice);
        (it.reason.as_str(), it.interfaces, it.waiting)
    });
    let expected = [("batch 1", 2, 0), ("created held", 1, 1), ("batch 2", 1, 0)];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
    assert_eq!(node.names_in(InterfaceState::Held).await.len(), 4);
    let listed = node.admin.list_held(v1::ListHeldRequest::default()).await;
    let listed = listed.unwrap().into_inner();
    assert_eq!((listed.operator_held, listed.held.len()), (4, 0));
    let why = node.explain("a").await.sentences.join("; ");
    assert!(
        why.contains("(created held)") && !why.contains("no consumer"),
        "{why}"
    );
    let turn = node.get("a").await.destinations[0].turn;
    for (request, reason) in [
        (end_hold("default", turn + 1), Reason::Stale),
        (end_hold("", turn), Reason::InvalidField),
        (end_hold("other", 0), Reason::UnknownDestination),
    ] {
        let refused = failure(node.admin.end_delivery_hold(request).await);
        assert_eq!(refused.reason, reason);
    }

    let mut deliver = node.deliver("a").await;
    let (epoch, _) = deliver.next_grant().await;
    // The releaser has had its turn by the time that a later entry is applied.
    assert_eq!(accepted(&node.send_one(2).await), (2, false));
    assert_eq!(node.get("a").await.destinations[0].in_flight, 0);
    let ended = node.admin.end_delivery_hold(end_hold("", 0)).await.unwrap();
    assert_eq!(ended.into_inner().destinations, ["default"]);
    assert_eq!(deliver.next_delivery().await, (epoch, 1));
    node.stop().await;
}

#[tokio::test]
async fn nothing_counts_the_numbers_before_the_first_sequence() {
    const FIRST: u64 = 100_000_000_000_000;
    let mut node = node().await;
    let change = |request| v1::InterfaceChange {
        change: Some(v1::interface_change::Change::Create(request)),
    };
    let request = v1::ChangeInterfacesRequest {
        changes: [creation("a", false, 500), creation("b", true, FIRST + 1)]
            .map(change)
            .into(),
        ..Default::default()
    };
    let changed = node.admin.change_interfaces(request).await.unwrap();
    let reasons = changed.into_inner().results.into_iter();
    let reasons: Vec<_> = reasons.map(|it| it.reason()).collect();
    assert_eq!(reasons, [Reason::Unspecified, Reason::InvalidField]);
    let why = node.explain("a").await.sentences;
    assert!(
        why[0].ends_with("the first will be sequence 500"),
        "{why:?}"
    );
    for wrong in [0, FIRST + 1] {
        let refused = failure(node.admin.set_first_sequence(start_at(wrong)).await);
        assert_eq!(refused.reason, Reason::InvalidField);
    }

    let mut deliver = node.deliver("a").await;
    assert_eq!(deliver.next_grant().await.1, 499);
    node.admin
        .set_first_sequence(start_at(FIRST))
        .await
        .unwrap();
    let (epoch, checkpoint) = deliver.next_grant().await;
    assert_eq!(checkpoint, FIRST - 1);
    assert_eq!(accepted(&node.send_one(1).await), (FIRST, false));
    assert_eq!(deliver.next_delivery().await, (epoch, FIRST));

    let again = node.admin.set_first_sequence(start_at(FIRST)).await;
    let interface = again.unwrap().into_inner().interface.unwrap();
    assert_eq!(interface.first_sequence, FIRST);
    node.admin
        .set_first_sequence(start_at(7))
        .await
        .unwrap_err();
    let request = v1::AccountForMessagesRequest {
        interface: "a".to_owned(),
        ..Default::default()
    };
    let account = node.admin.account_for_messages(request).await.unwrap();
    let account = account.into_inner();
    let range = (account.from_sequence, account.through_sequence);
    assert_eq!((range, account.missing_sequence), ((FIRST, FIRST), 0));
    assert_eq!(account.destinations[0].undelivered, 1);
    let by_time = v1::FindMessagesRequest {
        interface: "a".to_owned(),
        accepted_from_ms: 1,
        ..Default::default()
    };
    let found = node.admin.find_messages(by_time).await.unwrap();
    let found = found.into_inner().messages;
    assert_eq!(
        found.iter().map(|it| it.sequence).collect::<Vec<_>>(),
        [FIRST]
    );
    let earlier = v1::GetMessageRequest {
        interface: "a".to_owned(),
        sequence: 499,
        ..Default::default()
    };
    let unknown = failure(node.admin.get_message(earlier).await);
    assert!(unknown.text.contains("no sequence 499"), "{}", unknown.text);
    node.stop().await;
}

#[tokio::test]
async fn an_interface_that_is_switched_back_answers_only_known_ids() {
    let mut node = node().await;
    node.create("a", v1::InterfaceConfig::default()).await;
    assert_eq!(accepted(&node.send_one(1).await), (1, false));
    assert_eq!(node.owned().await, (false, true, vec![true, false]));
    node.set_draining(true).await;
    node.admin.set_forwarding(switch(true)).await.unwrap_err();
    let received = v1::MarkReceivedRequest {
        interface: "a".to_owned(),
        through_sequence: 1,
        ..Default::default()
    };
    node.admin.mark_received(received).await.unwrap();
    assert_eq!(refused(&node.send_one(2).await).reason(), Reason::Paused);
    assert_eq!(node.owned().await, (false, false, vec![true, false]));
    for changed in [true, false] {
        let switched = node.admin.set_forwarding(switch(true)).await.unwrap();
        assert_eq!(switched.into_inner().changed, changed);
    }
    // The sender that the draining refused now has another way.
    assert_eq!(node.all_problems().await, []);

    node.set_draining(false).await;
    assert_eq!(node.names_in(InterfaceState::Forwarding).await, ["a"]);
    assert_eq!(node.names_in(InterfaceState::Healthy).await, [""; 0]);
    assert_eq!(node.owned().await, (true, false, vec![true, false]));
    let mut node = node.restart().await;
    assert_eq!(accepted(&node.send_one(1).await), (1, true));
    let new = node.send_one(2).await;
    assert_eq!(refused(&new).reason(), Reason::Paused);
    assert!(refused(&new).text.contains("switched back"), "{new:?}");
    let order = v1::BeginOrderRequest {
        interface: "a".to_owned(),
        order_id: uuid(3),
        ..Default::default()
    };
    let mut orders = OrderServiceClient::new(node.channel.clone());
    let begun = orders.begin_order(order).await;
    assert_eq!(failure(begun).reason, Reason::Paused);
    let why = node.explain("a").await.sentences.join("; ");
    assert!(why.contains("is switched back"), "{why}");

    let over = node.admin.set_forwarding(switch(false)).await.unwrap();
    let destination = over.into_inner().interface.unwrap().destinations.remove(0);
    assert_eq!(destination.operator_hold.unwrap().reason, "switched over");
    assert_eq!(accepted(&node.send_one(2).await), (2, false));
    assert_eq!(node.owned().await, (false, true, vec![true, true]));

    let name = "n".repeat(255);
    let mut largest = ownership_of(&[(name.as_str(), &[1_u8; 10][..]); 1_000]);
    let all = node.admin.get_ownership(largest.clone()).await.unwrap();
    assert_eq!(all.into_inner().interfaces.len(), 1_000);
    largest.interfaces[0].message_ids.push(uuid(1));
    let refused = failure(node.admin.get_ownership(largest).await);
    assert!(
        refused.text.contains("has 10001 message_ids"),
        "{}",
        refused.text
    );
    node.stop().await;
}
