use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ordo_client::{
    Answer, AnswerError, ConsumeError, Consumer, Delivery, GrantState, Position, PositionStore,
    PrefixEvent, Reason, SkipReason, SubscribeTo, Subscription, Uuid,
};
use ordo_test_support::scripted_node::{Deliver, ScriptedNode, within};
use ordo_test_support::waiting::until;
use ordo_wire::status::Failure;
use ordo_wire::v1::answer::Answer as Kind;
use ordo_wire::v1::delivery::Content;
use ordo_wire::v1::subscription_state::State;
use ordo_wire::v1::{
    self, AnswerResult, DeliverRequest, DeliverResponse, DeliveredMessage, Deliveries, SkipMarker,
    SubscriptionEnded, SubscriptionGranted, SubscriptionState, SubscriptionWaiting,
};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const ID: [u8; 16] = [5; 16];

fn granted(subscription: u32, epoch: u64, checkpoint: u64) -> DeliverResponse {
    let interface_id = ID.to_vec().into();
    state(
        subscription,
        State::Granted(SubscriptionGranted {
            epoch,
            checkpoint,
            interface_id,
            incarnation: 1,
            has_breaker: false,
            expects_position: false,
            needs_evidence: false,
        }),
    )
}

fn state(subscription: u32, state: State) -> DeliverResponse {
    let states = vec![SubscriptionState {
        subscription,
        state: Some(state),
    }];
    DeliverResponse {
        states,
        ..DeliverResponse::default()
    }
}

fn ended(subscription: u32, reason: Reason, text: &str) -> DeliverResponse {
    let reason = reason.into();
    let text = text.to_owned();
    state(
        subscription,
        State::Ended(SubscriptionEnded { reason, text }),
    )
}

/// The result of an answer that the node refuses.
fn refused(subscription: u32, reason: Reason, text: &str) -> DeliverResponse {
    let results = vec![AnswerResult {
        subscription,
        reason: reason.into(),
        text: text.to_owned(),
        ..AnswerResult::default()
    }];
    DeliverResponse {
        results,
        ..DeliverResponse::default()
    }
}

fn deliver(
    subscription: u32,
    epoch: u64,
    deliveries: impl IntoIterator<Item = v1::Delivery>,
) -> DeliverResponse {
    let deliveries = vec![Deliveries {
        subscription,
        epoch,
        deliveries: deliveries.into_iter().collect(),
    }];
    DeliverResponse {
        deliveries,
        ..DeliverResponse::default()
    }
}

fn message(sequence: u64) -> v1::Delivery {
    let payload = format!("SECRET {sequence}").into_bytes().into();
    let message = DeliveredMessage {
        message_id: vec![1; 16].into(),
        payload,
        ..DeliveredMessage::default()
    };
    v1::Delivery {
        sequence,
        attempts: 0,
        repeats: 0,
        last_acknowledged: 0,
        resent_from: 0,
        resent_through: 0,
        content: Some(Content::Message(message)),
    }
}

fn skip(sequence: u64) -> v1::Delivery {
    let marker = SkipMarker {
        reason: SkipReason::Attempts.into(),
        ..SkipMarker::default()
    };
    v1::Delivery {
        sequence,
        attempts: 0,
        repeats: 0,
        last_acknowledged: 0,
        resent_from: 0,
        resent_through: 0,
        content: Some(Content::Skip(marker)),
    }
}

fn heartbeat(number: u64) -> DeliverResponse {
    DeliverResponse {
        heartbeat: number,
        ..DeliverResponse::default()
    }
}

/// A stream whose heartbeats are answered and whose answers are recorded as they come.
struct Side {
    stream: Deliver,
    /// Answers received, in order: subscription, epoch, sequence and kind.
    answers: Vec<(u32, u64, u64, &'static str)>,
    unsubscribed: Vec<u32>,
    subscribed: Vec<v1::Subscribe>,
    positions: Vec<v1::StoredPosition>,
    beaten: u64,
}

impl Side {
    async fn open(node: &mut ScriptedNode) -> (Self, DeliverRequest) {
        let mut stream = node.deliver().await;
        let first = stream.next().await;
        stream.send(heartbeat(first.heartbeat));
        (
            Self {
                stream,
                answers: Vec::new(),
                unsubscribed: Vec::new(),
                subscribed: first.subscribe.clone(),
                positions: Vec::new(),
                beaten: first.heartbeat,
            },
            first,
        )
    }

    fn send(&self, response: DeliverResponse) {
        self.stream.send(response);
    }

    /// Grants a subscription in epoch 1 at checkpoint 0, and sends its first deliveries.
    fn grant(&self, subscription: u32, deliveries: impl IntoIterator<Item = v1::Delivery>) {
        self.send(granted(subscription, 1, 0));
        self.send(deliver(subscription, 1, deliveries));
    }

    async fn step(&mut self) {
        let request = self.stream.next().await;
        self.take(request);
    }

    fn take(&mut self, request: DeliverRequest) {
        let mut response = heartbeat(request.heartbeat);
        for answer in request.answers {
            let kind = match answer.answer.unwrap() {
                Kind::Ack(_) => "ack",
                Kind::Retry(_) => "retry",
                Kind::Reject(_) => "reject",
                Kind::Unavailable(answer) if answer.sent => "unavailable, sent",
                Kind::Unavailable(_) => "unavailable",
            };
            self.answers
                .push((answer.subscription, answer.epoch, answer.sequence, kind));
            let subscription = answer.subscription;
            response.results.push(AnswerResult {
                subscription,
                ..AnswerResult::default()
            });
        }
        self.unsubscribed.extend(request.unsubscribe);
        self.subscribed.extend(request.subscribe);
        self.positions.extend(request.positions);
        self.beaten = self.beaten.max(request.heartbeat);
        self.stream.send(response);
    }

    /// Serves the stream until the client ends it.
    async fn until_end(&mut self) {
        while let Some(request) = self.stream.next_or_end().await {
            self.take(request);
        }
    }

    /// Serves the stream until `work` is done.
    async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                result = &mut work => return result,
                () = self.step() => {}
            }
        }
    }

    /// Serves the stream until that sequence is answered.
    async fn until_answered(&mut self, sequence: u64) {
        while self
            .answers
            .last()
            .is_none_or(|answer| answer.2 != sequence)
        {
            self.step().await;
        }
    }

    /// Serves the stream until so many subscriptions have been requested; returns the last of them.
    async fn until_subscribed(&mut self, count: usize) -> v1::Subscribe {
        while self.subscribed.len() < count {
            self.step().await;
        }
        self.subscribed[count - 1].clone()
    }

    /// Asks for the positions of these subscriptions and interfaces.
    fn query(&self, asked: &[(u32, &str)]) {
        let queries = asked
            .iter()
            .map(|&(subscription, interface)| v1::PositionQuery {
                subscription,
                interface: interface.to_owned(),
                interface_id: ID.to_vec().into(),
            });
        self.send(DeliverResponse {
            position_queries: queries.collect(),
            ..DeliverResponse::default()
        });
    }

    /// Returns the sequences that answer a query: 0 for a missing position, and `None` for an unknown one.
    async fn until_positions(&mut self) -> Vec<Option<u64>> {
        while self.positions.is_empty() {
            self.step().await;
        }
        self.positions
            .drain(..)
            .map(|it| (!it.is_unknown).then_some(it.position.map_or(0, |at| at.sequence)))
            .collect()
    }

    async fn until_heartbeat(&mut self, number: u64) {
        while self.beaten < number {
            self.step().await;
        }
    }

    async fn until_unsubscribed(&mut self, count: usize) {
        while self.unsubscribed.len() < count {
            self.step().await;
        }
    }
}

async fn start() -> (ScriptedNode, Consumer) {
    let node = ScriptedNode::start().await;
    let consumer = node.cluster().consumer().name("lab").start().unwrap();
    (node, consumer)
}

/// Starts a consumer with subscriptions that are numbered from 1, and opens its stream.
async fn subscribed<const N: usize>(
    interfaces: [&str; N],
) -> (ScriptedNode, Consumer, [Subscription; N], Side) {
    let (mut node, consumer) = start().await;
    let subscriptions = interfaces.map(|interface| consumer.subscribe(interface));
    let (side, _) = Side::open(&mut node).await;
    (node, consumer, subscriptions, side)
}

async fn next(subscription: &mut Subscription) -> Delivery {
    within(subscription.next()).await.unwrap().unwrap()
}

#[tokio::test]
async fn deliveries_are_handled_in_order_and_acknowledged_together() {
    let (mut node, consumer) = start().await;
    let seen = Mutex::new(Vec::new());
    let handled = consumer.run(["orders"], async |delivery: &Delivery| {
        let text = delivery.message().map(|message| message.payload.clone());
        seen.lock()
            .unwrap()
            .push((delivery.sequence(), text.is_some(), delivery.epoch()));
        Answer::Ack
    });
    let play = async {
        let (mut side, first) = Side::open(&mut node).await;
        let subscribe = &first.subscribe[0];
        assert_eq!(
            (subscribe.interface.as_str(), subscribe.name.as_str()),
            ("orders", "lab")
        );
        assert_eq!((subscribe.subscription, &subscribe.position), (1, &None));
        side.send(granted(1, 4, 10));
        // 13 is for other destinations only.
        side.send(deliver(1, 4, [message(11), skip(12), message(14)]));
        side.until_answered(14).await;
        assert_eq!(side.answers, [(1, 4, 14, "ack")]);
        tokio::join!(consumer.close(), side.until_end());
        assert_eq!(side.unsubscribed, [1]);
    };
    let (result, ()) = within(async { tokio::join!(handled, play) }).await;
    result.unwrap();
    assert_eq!(
        *seen.lock().unwrap(),
        [(11, true, 4), (12, false, 4), (14, true, 4)]
    );
}

#[tokio::test]
async fn a_retry_acknowledges_what_was_before_and_voids_what_was_behind() {
    let (_node, _consumer, [mut orders], mut side) = subscribed(["orders"]).await;
    side.grant(1, (1..=4).map(message));
    next(&mut orders).await.ack();
    next(&mut orders)
        .await
        .retry(Duration::from_secs(1), "busy")
        .unwrap();
    side.until_answered(2).await;
    assert_eq!(side.answers, [(1, 1, 1, "ack"), (1, 1, 2, "retry")]);
    // Sent before the node knew of the answer, so it is void.
    side.send(deliver(1, 1, [message(5)]));
    side.send(granted(1, 2, 1));
    side.send(deliver(1, 2, [message(2)]));
    let again = next(&mut orders).await;
    assert_eq!((again.sequence(), again.epoch()), (2, 2));
    assert!(!format!("{again:?}").contains("SECRET"));
    again.reject("never").unwrap();
    side.until_answered(2).await;
    side.send(granted(1, 3, 2));
    side.send(deliver(1, 3, [message(3)]));
    next(&mut orders)
        .await
        .unavailable(Duration::from_secs(1), "gone")
        .unwrap();
    side.until_answered(3).await;
    assert_eq!(
        side.answers[2..],
        [(1, 2, 2, "reject"), (1, 3, 3, "unavailable")]
    );
    side.send(granted(1, 4, 2));
    let mut repeated = message(3);
    repeated.repeats = 1;
    side.send(deliver(1, 4, [repeated]));
    let again = next(&mut orders).await;
    assert_eq!((again.sequence(), again.repeats()), (3, 1));
    again
        .unavailable_sent(Duration::from_secs(1), "silent")
        .unwrap();
    while side.answers.len() < 5 {
        side.step().await;
    }
    assert_eq!(side.answers[4..], [(1, 4, 3, "unavailable, sent")]);
}

#[tokio::test]
async fn checkpoints_are_reported_with_the_grant_and_once_they_are_recorded() {
    let mut node = ScriptedNode::start().await;
    let reported = Arc::new(Mutex::new(Vec::new()));
    let report = Arc::clone(&reported);
    let builder = node.cluster().consumer().on_checkpoint(move |at| {
        let place = (at.interface.to_owned(), at.destination.to_owned());
        report.lock().unwrap().push((place, at.sequence));
    });
    let consumer = builder.start().unwrap();
    let mut orders = consumer.subscribe("orders");
    let mut stream = node.deliver().await;
    let first = stream.next().await;
    stream.send(heartbeat(first.heartbeat));
    stream.send(granted(1, 1, 4));
    stream.send(deliver(1, 1, [message(5), message(6)]));
    next(&mut orders).await.ack();
    next(&mut orders).await.ack();
    let mut results = Vec::new();
    while results
        .last()
        .is_none_or(|last: &AnswerResult| last.checkpoint != 6)
    {
        let request = stream.next().await;
        stream.send(heartbeat(request.heartbeat));
        results.extend(request.answers.iter().map(|answer| AnswerResult {
            subscription: 1,
            checkpoint: answer.sequence,
            ..AnswerResult::default()
        }));
    }
    let of = |sequence| (("orders".to_owned(), "default".to_owned()), sequence);
    assert_eq!(
        *reported.lock().unwrap(),
        [of(4)],
        "only the grant is answered"
    );
    stream.send(DeliverResponse {
        results,
        ..DeliverResponse::default()
    });
    let is_reported = || reported.lock().unwrap().last() == Some(&of(6));
    until("the checkpoint is reported", is_reported).await;
}

#[tokio::test]
async fn a_hundred_thousand_interfaces_are_subscribed_without_delay() {
    let (mut node, consumer) = start().await;
    let names = (0..100_000).map(|number| format!("interface {number}"));
    let subscriptions: Vec<_> = names.map(|name| consumer.subscribe(name)).collect();
    let (mut side, _) = Side::open(&mut node).await;
    // If each one were compared with all others this would take minutes.
    let last = within(side.until_subscribed(subscriptions.len())).await;
    assert_eq!(last.interface, "interface 99999");
}

#[tokio::test]
async fn only_the_first_unacknowledged_message_can_be_answered_by_anything_but_ack() {
    let (_node, _consumer, [mut orders], mut side) = subscribed(["orders"]).await;
    side.grant(1, [message(1), message(2), skip(3), message(4)]);
    let first = next(&mut orders).await;
    let second = next(&mut orders).await;
    let third = next(&mut orders).await;
    assert_eq!(
        second.reject("no"),
        Err(AnswerError::NotHead { sequence: 2 })
    );
    assert_eq!(
        third.reject("no"),
        Err(AnswerError::SkipMarker { sequence: 3 })
    );
    let fourth = next(&mut orders).await;
    first.retry(Duration::ZERO, "first again").unwrap();
    assert_eq!(
        fourth.reject("no"),
        Err(AnswerError::EpochOver { epoch: 1 })
    );
    side.until_answered(1).await;
    assert_eq!(side.answers, [(1, 1, 1, "retry")]);
}

#[tokio::test]
async fn after_a_reconnect_it_resumes_behind_what_was_handled_and_hands_nothing_over_twice() {
    let (mut node, consumer) = start().await;
    let mut orders = consumer.subscribe("orders");
    let (side, first) = Side::open(&mut node).await;
    side.grant(1, (1..=3).map(message));
    let one = next(&mut orders).await;
    let two = next(&mut orders).await;
    one.ack();
    side.stream
        .fail(Failure::new(Reason::Superseded, "a new run began"));
    let (mut side, again) = Side::open(&mut node).await;
    let before = &first.subscribe[0];
    let after = &again.subscribe[0];
    assert_eq!(after.consumer_id, before.consumer_id);
    let position = after.position.clone().unwrap();
    assert_eq!(
        (
            position.sequence,
            position.incarnation,
            &position.interface_id[..]
        ),
        (1, 1, &ID[..])
    );
    // In hand over the reconnect: it counts as handled now, and is not handled again when it is delivered again.
    two.ack();
    side.send(granted(1, 2, 1));
    side.send(deliver(1, 2, (2..=3).map(message)));
    let three = next(&mut orders).await;
    assert_eq!((three.sequence(), three.epoch()), (3, 2));
    three.ack();
    side.until_answered(3).await;
    assert!(
        side.answers.iter().all(|answer| answer.1 == 2),
        "{:?}",
        side.answers
    );
}

#[tokio::test]
async fn nothing_is_begun_before_a_heartbeat_was_answered() {
    let (mut node, consumer) = start().await;
    let mut orders = consumer.subscribe("orders");
    let results = consumer.subscribe("results");
    let mut stream = node.deliver().await;
    let mut first = stream.next().await;
    while first.heartbeat == 0 {
        first = stream.next().await;
    }
    stream.send(granted(1, 1, 0));
    stream.send(deliver(1, 1, [message(1)]));
    stream.send(state(
        2,
        State::Waiting(SubscriptionWaiting {
            holder: "other".to_owned(),
        }),
    ));
    let waits = || matches!(results.state(), GrantState::Waiting { .. });
    until("the other subscription waits", waits).await;
    assert_eq!(
        orders.state(),
        GrantState::Granted {
            epoch: 1,
            checkpoint: 0
        }
    );
    assert!(
        orders.next().now_or_never().is_none(),
        "the delivery is there, and may not be begun"
    );
    stream.send(heartbeat(first.heartbeat));
    assert_eq!(next(&mut orders).await.sequence(), 1);
}

#[tokio::test]
async fn subscriptions_are_handled_at_once_on_one_stream() {
    let (mut node, consumer) = start().await;
    let both = tokio::sync::Barrier::new(2);
    let handled = consumer.run(["a", "b"], async |_: &Delivery| {
        both.wait().await;
        Answer::Ack
    });
    let play = async {
        let (mut side, _) = Side::open(&mut node).await;
        for number in [1, 2] {
            side.grant(number, [message(1)]);
        }
        while side.answers.len() < 2 {
            side.step().await;
        }
        tokio::join!(consumer.close(), side.until_end());
    };
    let (result, ()) = within(async { tokio::join!(handled, play) }).await;
    result.unwrap();
}

#[tokio::test]
async fn a_handler_can_run_in_a_task_of_its_own() {
    let (mut node, consumer) = start().await;
    let mut orders = consumer.subscribe("orders");
    let counter = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&counter);
    let task = tokio::spawn(async move {
        // A boxed future is `Send` whatever the delivery's lifetime, as a task of its own requires.
        let handler = move |_: &Delivery| -> BoxFuture<'_, Answer> {
            count.fetch_add(1, Ordering::SeqCst);
            Box::pin(async { Answer::Ack })
        };
        orders.run(handler).await
    });
    let (mut side, _) = Side::open(&mut node).await;
    side.grant(1, [message(1), message(2)]);
    side.until_answered(2).await;
    tokio::join!(consumer.close(), side.until_end());
    within(task).await.unwrap().unwrap();
    assert_eq!(counter.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_skip_marker_that_is_not_acknowledged_is_handed_over_again() {
    let (mut node, consumer) = start().await;
    let tries = Mutex::new(0);
    let handled = consumer.run(["orders"], async |delivery: &Delivery| {
        assert_eq!(delivery.skip_reason(), Some(SkipReason::Attempts));
        let mut tries = tries.lock().unwrap();
        *tries += 1;
        if *tries < 3 {
            Answer::unavailable(Duration::ZERO, "not now")
        } else {
            Answer::Ack
        }
    });
    let play = async {
        let (mut side, _) = Side::open(&mut node).await;
        side.grant(1, [skip(1)]);
        side.until_answered(1).await;
        assert_eq!(side.answers, [(1, 1, 1, "ack")]);
        tokio::join!(consumer.close(), side.until_end());
    };
    let (result, ()) = within(async { tokio::join!(handled, play) }).await;
    result.unwrap();
    assert_eq!(*tries.lock().unwrap(), 3);
}

#[tokio::test]
async fn a_consumer_that_closes_between_two_streams_acknowledges_and_returns_its_grant() {
    let (mut node, consumer, [mut subscription], side) = subscribed(["orders"]).await;
    side.grant(1, [message(1)]);
    let delivery = next(&mut subscription).await;
    drop(side);
    let is_connecting = || subscription.state() == GrantState::Connecting;
    until("the stream has ended", is_connecting).await;
    delivery.ack();
    let serve = async {
        // A node that does not lead ends the stream without a grant.
        drop(Side::open(&mut node).await);
        let (mut side, first) = Side::open(&mut node).await;
        assert_eq!(first.subscribe[0].position.as_ref().unwrap().sequence, 1);
        side.send(granted(1, 2, 1));
        side.until_end().await;
        assert_eq!(side.unsubscribed, [1]);
    };
    within(async { tokio::join!(consumer.close(), serve) }).await;
}

#[tokio::test]
async fn an_ended_subscription_tells_why_and_the_others_go_on() {
    let (mut node, consumer) = start().await;
    let position = Position {
        interface_id: Uuid::from_bytes([6; 16]),
        incarnation: 1,
        sequence: 9,
    };
    let mut orders = consumer.subscribe(
        SubscribeTo::interface("orders")
            .destination("lab")
            .credit_bytes(100)
            .position(position),
    );
    let mut results = consumer.subscribe("results");
    let (mut side, first) = Side::open(&mut node).await;
    let subscribe = first
        .subscribe
        .iter()
        .find(|subscribe| subscribe.subscription == 1)
        .unwrap();
    assert_eq!(
        (
            subscribe.destination.as_str(),
            subscribe.position.as_ref().unwrap().sequence
        ),
        ("lab", 9)
    );
    assert_eq!(subscribe.credit_bytes, 100);
    side.send(ended(1, Reason::Position, "another interface"));
    let error = within(orders.next()).await.unwrap().unwrap_err();
    assert!(
        matches!(&error, ConsumeError::Ended(refusal) if refusal.reason == Reason::Position),
        "{error}"
    );
    assert!(within(orders.next()).await.is_none());
    assert_eq!(orders.state(), GrantState::Ended);
    side.grant(2, [message(1)]);
    next(&mut results).await.ack();
    side.until_answered(1).await;
    drop(results);
    side.until_unsubscribed(1).await;
    assert_eq!(side.unsubscribed, [2]);
}

#[tokio::test]
async fn a_second_subscription_to_one_destination_ends_the_first() {
    let (_node, _consumer, [mut first, _second], side) = subscribed(["orders", "orders"]).await;
    let text = "a newer subscription took its place";
    side.send(ended(1, Reason::Replaced, text));
    assert!(within(first.next()).await.unwrap().is_err());
}

#[tokio::test]
async fn a_refused_answer_begins_the_grant_again() {
    let (mut node, _consumer, [mut orders], mut side) = subscribed(["orders"]).await;
    side.grant(1, [message(1)]);
    next(&mut orders).await.ack();
    while side.stream.next().await.answers.is_empty() {}
    side.send(refused(1, Reason::Epoch, ""));
    let (_side, again) = Side::open(&mut node).await;
    assert_eq!(again.subscribe[0].position.as_ref().unwrap().sequence, 1);
}

#[tokio::test]
async fn at_the_dead_letters_cap_a_refused_message_waits_and_the_others_go_on() {
    let (_node, _consumer, [mut orders, mut results], mut side) =
        subscribed(["orders", "results"]).await;
    side.grant(1, [message(1)]);
    next(&mut orders).await.reject("AR").unwrap();
    while side.stream.next().await.answers.is_empty() {}
    side.send(refused(1, Reason::CapReached, "1 of 1 dead letters"));
    within(side.until_answered(1)).await;
    assert_eq!(side.answers, [(1, 1, 1, "unavailable")]);
    side.grant(2, [message(2)]);
    next(&mut results).await.ack();
    within(side.until_answered(2)).await;
}

#[tokio::test]
async fn a_subscription_for_which_there_is_no_capacity_is_asked_for_again_and_the_others_go_on() {
    let (_node, _consumer, [mut orders, mut results], mut side) =
        subscribed(["orders", "results"]).await;
    let text = "the node has 100,000 of 100,000 subscriptions";
    side.send(ended(1, Reason::NodeFull, text));
    side.grant(2, [message(1)]);
    next(&mut results).await.ack();
    let again = within(side.until_subscribed(3)).await;
    assert_eq!(again.interface, "orders");
    side.grant(1, [message(2)]);
    next(&mut orders).await.ack();
    within(side.until_answered(2)).await;
}

#[tokio::test]
async fn a_subscription_that_was_dropped_at_once_is_not_asked_for() {
    let (mut node, consumer) = start().await;
    // Nothing else runs in between.
    drop(consumer.subscribe("orders"));
    let _results = consumer.subscribe("results");
    let (side, _) = Side::open(&mut node).await;
    let asked = side.subscribed.iter().map(|there| there.interface.as_str());
    assert_eq!(asked.collect::<Vec<_>>(), ["results"]);
}

#[tokio::test]
async fn closing_acknowledges_what_was_handled_and_gives_the_grant_back() {
    let (_node, consumer, [mut orders], mut side) = subscribed(["orders"]).await;
    side.grant(1, (1..=3).map(message));
    let in_hand = next(&mut orders).await;
    let finish = async {
        within(async { while orders.next().await.is_some() {} }).await;
        in_hand.ack();
    };
    within(async { tokio::join!(consumer.close(), finish, side.until_end()) }).await;
    assert_eq!(
        (side.answers, side.unsubscribed),
        (vec![(1, 1, 1, "ack")], vec![1])
    );
}

#[tokio::test]
async fn a_grant_is_given_back_only_after_what_is_in_hand_was_let_go_of() {
    let (_node, consumer, [mut orders], mut side) = subscribed(["orders"]).await;
    side.grant(1, (1..=3).map(message));
    let in_hand = next(&mut orders).await;
    drop(orders);
    // Once the later subscription arrives, everything that was to be sent about the other has been sent.
    let _others = consumer.subscribe("others");
    // The same destination waits for the delivery in hand, although both belong to one consumer.
    let _again = consumer.subscribe("orders");
    let asked = within(side.until_subscribed(2)).await;
    assert_eq!(asked.interface, "others");
    assert!(side.unsubscribed.is_empty(), "a delivery is in hand");
    in_hand.ack();
    let asked = within(side.until_subscribed(3)).await;
    assert_eq!(asked.interface, "orders");
    within(side.until_unsubscribed(1)).await;
    assert_eq!(
        (side.answers, side.unsubscribed),
        (vec![(1, 1, 1, "ack")], vec![1])
    );
}

#[tokio::test]
async fn what_is_in_hand_when_closing_takes_too_long_falls_silent() {
    let mut node = ScriptedNode::start().await;
    let close_max = Duration::from_millis(50);
    let consumer = node.cluster().consumer().close_max(close_max);
    let consumer = consumer.start().unwrap();
    let mut orders = consumer.subscribe("orders");
    let mut others = consumer.subscribe("others");
    let (mut side, _) = Side::open(&mut node).await;
    for number in [1, 2] {
        side.grant(number, [message(1)]);
    }
    let in_hand = next(&mut orders).await;
    next(&mut others).await.ack();
    within(async { tokio::join!(consumer.close(), side.until_end()) }).await;
    // Nobody else is granted it before it would be given up for want of heartbeats.
    assert_eq!(side.unsubscribed, [2]);
    within(in_hand.revoked()).await;
}

#[tokio::test]
async fn closing_waits_for_whoever_lets_go_of_what_takes_too_long() {
    let mut node = ScriptedNode::start().await;
    let close_max = Duration::from_millis(50);
    let consumer = node.cluster().consumer().close_max(close_max);
    let consumer = consumer.start().unwrap();
    let handled = consumer.run(["orders"], async |_: &Delivery| {
        std::future::pending().await
    });
    let play = async {
        let (mut side, _) = Side::open(&mut node).await;
        side.grant(1, [message(1)]);
        side.until_heartbeat(2).await;
        tokio::join!(consumer.close(), side.until_end());
        side
    };
    let (result, side) = within(async { tokio::join!(handled, play) }).await;
    result.unwrap();
    assert_eq!((side.answers, side.unsubscribed), (vec![], vec![1]));
}

#[tokio::test]
async fn what_is_in_hand_is_aborted_when_another_holds_the_grant() {
    let (_node, _consumer, [mut orders], side) = subscribed(["orders"]).await;
    side.grant(1, [message(1), message(2)]);
    let first = next(&mut orders).await;
    let second = next(&mut orders).await;
    assert!(first.may_begin());
    assert!(first.revoked().now_or_never().is_none());
    let holder = "another".to_owned();
    side.send(state(1, State::Waiting(SubscriptionWaiting { holder })));
    within(first.revoked()).await;
    assert!(!second.may_begin());
    assert!(second.begin().now_or_never().is_none());
}

#[tokio::test]
async fn heartbeats_follow_quickly_until_one_is_answered() {
    let (mut node, consumer) = start().await;
    let _orders = consumer.subscribe("orders");
    let mut stream = node.deliver().await;
    let begin = std::time::Instant::now();
    let mut numbers = Vec::new();
    while numbers.len() < 3 {
        numbers.push(stream.next().await.heartbeat);
    }
    assert_eq!(numbers, [1, 2, 3]);
    assert!(
        begin.elapsed() < Duration::from_secs(2),
        "{:?}",
        begin.elapsed()
    );
}

#[tokio::test]
async fn a_denied_subscription_or_answer_ends_only_its_own_subscription() {
    let mut node = ScriptedNode::start().await;
    let consumer = node.cluster().consumer().start().unwrap();
    let [mut never, mut revoked, mut allowed] =
        ["a", "b", "c"].map(|name| consumer.subscribe(name));
    let (mut side, first) = Side::open(&mut node).await;
    let [a, b, c] = [0, 1, 2].map(|index| first.subscribe[index].subscription);
    side.send(ended(a, Reason::PermissionDenied, ""));
    side.send(granted(b, 1, 0));
    side.send(granted(c, 1, 0));
    side.send(deliver(b, 1, [message(1)]));
    within(revoked.next()).await.unwrap().unwrap().ack();
    loop {
        let request = side.stream.next().await;
        side.send(heartbeat(request.heartbeat));
        if !request.answers.is_empty() {
            break;
        }
    }
    side.send(refused(b, Reason::PermissionDenied, ""));
    for subscription in [&mut never, &mut revoked] {
        let ended = within(subscription.next()).await.unwrap();
        assert!(
            matches!(ended, Err(ConsumeError::Ended(refusal)) if refusal.is_about_credentials())
        );
    }
    while side.unsubscribed != [b] {
        side.step().await;
    }
    side.send(deliver(c, 1, [message(1)]));
    assert_eq!(within(allowed.next()).await.unwrap().unwrap().sequence(), 1);
}

#[tokio::test]
async fn an_idle_destination_presents_its_position_when_it_is_offered_again() {
    let (mut node, consumer) = start().await;
    let handled = consumer.run([SubscribeTo::prefix("in/")], async |_: &Delivery| {
        Answer::Ack
    });
    let offers = vec![v1::Offer {
        subscription: 1,
        interface: "in/a".to_owned(),
        interface_id: ID.to_vec().into(),
    }];
    let play = async {
        let (mut side, first) = Side::open(&mut node).await;
        assert_eq!(first.subscribe[0].prefix.as_deref(), Some("in/"));
        side.send(DeliverResponse {
            offers: offers.clone(),
            ..state(1, State::Owned(Default::default()))
        });
        assert_eq!(side.until_subscribed(2).await.idle_ms, 60_000);
        side.grant(2, [message(1)]);
        side.until_answered(1).await;
        side.query(&[(1, "in/a")]);
        assert_eq!(side.until_positions().await, [Some(1)]);
        side.send(DeliverResponse {
            offers,
            ..ended(2, Reason::Unspecified, "")
        });
        let again = side.until_subscribed(3).await;
        assert_eq!(
            (&*again.interface, again.position.unwrap().sequence),
            ("in/a", 1)
        );
        tokio::join!(consumer.close(), side.until_end());
    };
    within(async { tokio::join!(handled, play) })
        .await
        .0
        .unwrap();
}

#[tokio::test]
async fn dropping_a_prefix_returns_each_of_its_grants_after_the_delivery_in_hand() {
    let (mut node, consumer) = start().await;
    let mut prefix = consumer.subscribe_prefix("in/");
    let (mut side, _) = Side::open(&mut node).await;
    let mut accepted = Vec::new();
    for (number, name) in [(2, "in/suspended"), (3, "in/busy")] {
        side.send(DeliverResponse {
            offers: vec![v1::Offer {
                subscription: 1,
                interface: name.to_owned(),
                interface_id: ID.to_vec().into(),
            }],
            ..DeliverResponse::default()
        });
        let Some(Ok(PrefixEvent::Offer(offer))) = within(prefix.next()).await else {
            panic!("expected an offer");
        };
        accepted.push(offer.accept(None));
        side.until_subscribed(number).await;
    }
    side.send(granted(2, 1, 0));
    side.grant(3, [message(1), message(2)]);
    let play = async {
        let in_hand = side.during(accepted[1].next()).await.unwrap().unwrap();
        drop(prefix);
        side.until_unsubscribed(2).await;
        assert_eq!(side.unsubscribed, [1, 2]);
        in_hand.ack();
        assert!(accepted[1].next().now_or_never().is_none());
        side.until_unsubscribed(3).await;
        assert_eq!(side.answers, [(3, 1, 1, "ack")]);

        // A subscription asks again, and goes on if no other consumer owns the prefix.
        side.send(ended(3, Reason::Unspecified, "given back"));
        assert_eq!(side.until_subscribed(4).await.position.unwrap().sequence, 1);
        side.send(granted(3, 2, 1));
        side.send(deliver(3, 2, [message(2)]));
        let next = side.during(accepted[1].next()).await.unwrap().unwrap();
        assert_eq!(next.sequence(), 2);
    };
    within(play).await;
}

#[tokio::test]
async fn a_query_reads_each_store_and_destination_once_while_deliveries_go_on() {
    let (mut node, consumer) = start().await;
    let reads = Arc::new(tokio::sync::Semaphore::new(0));
    let allowed = Arc::clone(&reads);
    let store = PositionStore::new(move |destination: String, _: Vec<String>| {
        let allowed = Arc::clone(&allowed);
        async move {
            allowed.acquire().await.unwrap().forget();
            if destination == "broken" {
                return Err("no connection");
            }
            let position = Position {
                interface_id: Uuid::from_bytes(ID),
                incarnation: 1,
                sequence: 7,
            };
            Ok(BTreeMap::from([("b/1".to_owned(), position)]))
        }
    });
    let _prefixes = [("a/", "lab"), ("b/", "lab"), ("b/", "broken")].map(|(prefix, name)| {
        let to = SubscribeTo::prefix(prefix).destination(name);
        consumer.subscribe_prefix(to.position_store(store.clone()))
    });
    let mut named = consumer.subscribe("orders");
    let (mut side, first) = Side::open(&mut node).await;
    assert!(first.subscribe[0].stores_positions);
    side.query(&[(1, "a/1"), (3, "b/1"), (9, "ended"), (2, "b/1")]);
    side.grant(4, [message(1)]);
    next(&mut named).await.ack();
    side.until_answered(1).await;
    reads.add_permits(2);
    assert_eq!(side.until_positions().await, [Some(0), None, None, Some(7)]);
}
