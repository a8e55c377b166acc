use crate::support::{accepted, results};
use futures_util::FutureExt;
use ordo_client::{
    Accepted, Cluster, Message, OnRefusal, Producer, ProducerBuilder, Reason, Refusal, SendError,
    Uuid,
};
use ordo_test_support::scripted_node::{Ingest, ScriptedNode, within};
use ordo_test_support::waiting::until;
use ordo_wire::status::Failure;
use ordo_wire::v1::ingest_result::Result as Item;
use ordo_wire::v1::{IngestRefused, IngestRequest};
use std::convert::identity;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// Starts a node, and a producer with the settings that `configure` makes.
async fn start(
    configure: impl FnOnce(ProducerBuilder) -> ProducerBuilder,
) -> (ScriptedNode, Producer) {
    let node = ScriptedNode::start().await;
    let producer = configure(node.cluster().producer()).start().unwrap();
    (node, producer)
}

fn message(id: u128) -> Message {
    Message::new("payload").with_id(Uuid::from_u128(id))
}

fn send_all(
    producer: &Producer,
    ids: RangeInclusive<u128>,
) -> Vec<impl Future<Output = Result<Accepted, SendError>> + use<>> {
    ids.map(|id| producer.send("orders", message(id))).collect()
}

fn refused(reason: Reason, refusal: u64) -> Item {
    Item::Refused(IngestRefused {
        reason: reason.into(),
        text: "as the test says".to_owned(),
        refusal,
        retry_after_ms: 5,
        ..IngestRefused::default()
    })
}

/// Waits for a send that must be refused.
async fn refusal_of(send: impl Future<Output = Result<Accepted, SendError>>) -> Refusal {
    match within(send).await.unwrap_err() {
        SendError::Refused(refusal) => *refusal,
        error => panic!("{error}"),
    }
}

/// Returns the next stream, after a first frame that has only message 1.
async fn stream_after_first(node: &mut ScriptedNode) -> Ingest {
    let mut stream = node.ingest().await;
    assert_eq!(ids(&stream.next().await), [1]);
    stream
}

fn ids(frame: &IngestRequest) -> Vec<u128> {
    let messages = frame.batches.iter().flat_map(|batch| &batch.messages);
    messages
        .map(|message| Uuid::from_slice(&message.message_id).unwrap().as_u128())
        .collect()
}

#[tokio::test]
async fn messages_sent_together_are_answered_in_order() {
    let (mut node, producer) = start(identity).await;
    let first = producer.send("orders", message(1));
    let mut stream = stream_after_first(&mut node).await;
    stream.send(results([accepted(1, false)]));
    assert_eq!(within(first).await.unwrap().sequence, 1);
    assert_eq!(
        node.script(|script| script.calls),
        1,
        "a single message needs no limit"
    );
    // The request for the limit is not answered yet; until then one message is sent at a time.
    let sends = send_all(&producer, 2..=4);
    let has_asked = || node.script(|script| script.calls) == 2;
    until("the limit is requested", has_asked).await;
    let mut seen = Vec::new();
    while seen.len() < 3 {
        let frame = ids(&stream.next().await);
        stream.send(results(
            frame
                .iter()
                .map(|id| accepted(u64::try_from(*id).unwrap(), *id == 3)),
        ));
        seen.extend(frame);
    }
    assert_eq!(seen, [2, 3, 4]);
    for (send, sequence) in sends.into_iter().zip(2..) {
        assert_eq!(
            within(send).await.unwrap(),
            Accepted {
                sequence,
                duplicate: sequence == 3
            }
        );
    }
}

#[tokio::test]
async fn no_more_than_half_of_what_an_interface_recognizes_is_unanswered() {
    let (mut node, producer) = start(identity).await;
    node.script(|script| script.dedup_messages = 6);
    let sends = send_all(&producer, 1..=10);
    let mut stream = node.ingest().await;
    let mut unanswered = 0;
    while unanswered < 3 {
        unanswered += ids(&stream.next().await).len();
        assert!(unanswered <= 3);
    }
    // Three are in flight: each answer lets one more go, never two.
    let mut sequence = 0;
    for _ in 0..7 {
        sequence += 1;
        stream.send(results([accepted(sequence, false)]));
        assert_eq!(ids(&stream.next().await).len(), 1);
    }
    stream.send(results(
        (sequence + 1..=10).map(|sequence| accepted(sequence, false)),
    ));
    for (send, sequence) in sends.into_iter().zip(1..) {
        assert_eq!(within(send).await.unwrap().sequence, sequence);
    }
}

#[tokio::test]
async fn a_cut_stream_is_replayed_in_order_from_the_first_unanswered_message_on_the_new_leader() {
    let mut old = ScriptedNode::start().await;
    let mut new = ScriptedNode::start().await;
    let producer = old.cluster().producer().start().unwrap();
    let sends = send_all(&producer, 1..=5);
    let mut stream = old.ingest().await;
    let mut seen = ids(&stream.next().await);
    while seen.len() < 5 {
        seen.extend(ids(&stream.next().await));
    }
    assert_eq!(seen, [1, 2, 3, 4, 5]);
    stream.send(results([accepted(1, false), accepted(2, false)]));
    let failure = Failure::not_leader(Some(new.address.clone()));
    old.script(|script| script.refuses = Some(failure.clone()));
    stream.fail(failure);
    let mut stream = new.ingest().await;
    let mut replayed = Vec::new();
    while replayed.len() < 3 {
        replayed.extend(ids(&stream.next().await));
    }
    assert_eq!(replayed, [3, 4, 5]);
    stream.send(results([
        accepted(3, true),
        accepted(4, true),
        accepted(5, false),
    ]));
    for (send, sequence) in sends.into_iter().zip(1..) {
        let duplicate = matches!(sequence, 3 | 4);
        assert_eq!(
            within(send).await.unwrap(),
            Accepted {
                sequence,
                duplicate
            }
        );
    }
}

#[tokio::test]
async fn a_node_that_dies_without_a_word_is_replaced_by_another() {
    let mut first = ScriptedNode::start().await;
    let mut second = ScriptedNode::start().await;
    second.script(|script| script.refuses = Some(Failure::not_leader(Some(first.address.clone()))));
    let cluster = Cluster::connect([first.address.clone(), second.address.clone()]).unwrap();
    let producer = cluster.producer().start().unwrap();
    let send = producer.send("orders", message(1));
    let stream = stream_after_first(&mut first).await;
    second.script(|script| script.refuses = None);
    drop((stream, first));
    let stream = stream_after_first(&mut second).await;
    stream.send(results([accepted(1, true)]));
    assert_eq!(
        within(send).await.unwrap(),
        Accepted {
            sequence: 1,
            duplicate: true
        }
    );
}

#[tokio::test]
async fn a_refusal_for_the_moment_is_tried_again_and_other_interfaces_go_on() {
    let (mut node, producer) = start(identity).await;
    let refused_first = producer.send("orders", message(1));
    let mut stream = stream_after_first(&mut node).await;
    let other = producer.send("results", message(9));
    assert_eq!(ids(&stream.next().await), [9]);
    stream.send(results([
        refused(Reason::WindowFull, 1),
        accepted(1, false),
    ]));
    assert_eq!(within(other).await.unwrap().sequence, 1);
    let again = stream.next().await;
    assert_eq!(ids(&again), [1]);
    assert_eq!(again.batches[0].after_refusal, 1);
    stream.send(results([accepted(1, false)]));
    assert_eq!(within(refused_first).await.unwrap().sequence, 1);
}

#[tokio::test]
async fn refusals_reach_their_senders_with_reason_and_text() {
    let (mut node, producer) = start(|it| it.on_refusal(OnRefusal::GiveUp)).await;
    let send = producer.send("orders", message(1));
    let mut stream = stream_after_first(&mut node).await;
    stream.send(results([refused(Reason::Paused, 1)]));
    let refusal = refusal_of(send).await;
    assert_eq!(
        (refusal.reason, refusal.text.as_str()),
        (Reason::Paused, "as the test says")
    );
    assert_eq!(refusal.retry_after, Some(Duration::from_millis(5)));
    // The message that was given up does not hold up the next.
    let send = producer.send("orders", message(2));
    assert_eq!(stream.next().await.batches[0].after_refusal, 1);
    stream.send(results([refused(Reason::ConflictingPayload, 0)]));
    let refusal = refusal_of(send).await;
    assert_eq!(
        (refusal.reason, refusal.code),
        (Reason::ConflictingPayload, tonic::Code::AlreadyExists)
    );
}

#[tokio::test]
async fn a_message_that_an_earlier_stream_may_have_carried_is_not_called_refused_when_it_is_given_up()
 {
    let (mut node, producer) = start(|it| it.on_refusal(OnRefusal::GiveUp)).await;
    let send = producer.send("orders", message(1));
    let stream = stream_after_first(&mut node).await;
    stream.fail(Failure::not_leader(None));
    let stream = stream_after_first(&mut node).await;
    stream.send(results([refused(Reason::WindowFull, 1)]));
    let error = within(send).await.unwrap_err();
    assert!(matches!(error, SendError::OutcomeUnknown(_)), "{error}");
}

#[tokio::test]
async fn what_is_not_allowed_or_does_not_fit_is_not_sent() {
    let (node, producer) = start(|it| it.queue_bytes_max(1024)).await;
    node.script(|script| script.refuses = Some(Failure::not_leader(None)));
    let error = within(producer.send("", message(1))).await.unwrap_err();
    assert!(
        matches!(
            error,
            SendError::Invalid {
                field: "interface",
                ..
            }
        ),
        "{error}"
    );
    let error = within(producer.send("orders", message(1).numbered(1)))
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            SendError::Invalid {
                field: "producer_sequence",
                ..
            }
        ),
        "{error}"
    );
    let _first = producer.send("orders", Message::new(vec![0; 700]));
    let error = within(producer.send("orders", Message::new("more")))
        .await
        .unwrap_err();
    assert!(
        matches!(error, SendError::QueueFull { limit_bytes: 1024 }),
        "{error}"
    );
}

#[tokio::test]
async fn without_a_leader_a_producer_that_may_gives_up() {
    let cluster = Cluster::connect(["127.0.0.1:1"]).unwrap();
    let producer = cluster
        .producer()
        .give_up_after(Duration::from_millis(100))
        .start()
        .unwrap();
    let error = within(producer.send("orders", message(1)))
        .await
        .unwrap_err();
    assert!(matches!(error, SendError::Unsent(_)), "{error}");
}

#[tokio::test]
async fn a_silent_node_is_left_and_everything_replayed() {
    let (mut node, producer) = start(|it| it.stall_max(Duration::from_millis(200))).await;
    let send = producer.send("orders", message(1));
    let mut silent = stream_after_first(&mut node).await;
    let stream = stream_after_first(&mut node).await;
    stream.send(results([accepted(1, true)]));
    assert!(within(send).await.unwrap().duplicate);
    assert!(silent.next_or_end().await.is_none());
}

#[tokio::test]
async fn a_message_that_takes_long_is_given_more_time_on_each_stream() {
    let stall_max = Duration::from_millis(100);
    let (mut node, producer) = start(|it| it.stall_max(stall_max)).await;
    let begin = Instant::now();
    let send = producer.send("orders", message(1));
    for _ in 0..3 {
        let mut silent = node.ingest().await;
        while silent.next_or_end().await.is_some() {}
    }
    // Once, twice and four times that.
    let took = begin.elapsed();
    assert!(took >= 7 * stall_max, "{took:?}");
    let stream = stream_after_first(&mut node).await;
    stream.send(results([accepted(1, false)]));
    within(send).await.unwrap();
}

#[tokio::test]
async fn closing_waits_for_every_answer_and_takes_no_more() {
    let (mut node, producer) = start(identity).await;
    let send = producer.send("orders", message(1));
    let stream = stream_after_first(&mut node).await;
    let mut closing = Box::pin(producer.close());
    assert!(closing.as_mut().now_or_never().is_none());
    assert!(matches!(
        producer.try_enqueue("orders", message(2)),
        Err(SendError::Closed)
    ));
    stream.send(results([accepted(1, false)]));
    within(closing).await;
    within(send).await.unwrap();
    within(producer.flush()).await;
}

#[tokio::test]
async fn a_named_producer_numbers_its_messages() {
    let (mut node, producer) = start(|it| it.name("lab")).await;
    let send = producer.send("orders", message(1).numbered(7));
    let mut stream = node.ingest().await;
    let frame = stream.next().await;
    assert_eq!(frame.batches[0].producer, "lab");
    assert_eq!(frame.batches[0].messages[0].producer_sequence, 7);
    let gap = IngestRefused {
        reason: Reason::ProducerGap.into(),
        expected_producer_sequence: 3,
        ..IngestRefused::default()
    };
    stream.send(results([Item::Refused(gap)]));
    let refusal = refusal_of(send).await;
    assert_eq!(
        (refusal.reason, refusal.expected_producer_sequence),
        (Reason::ProducerGap, Some(3))
    );
    assert_eq!(refusal.sequence, None);
}

#[tokio::test]
async fn a_conflict_names_the_sequence_it_conflicts_with() {
    let (mut node, producer) = start(identity).await;
    let send = producer.send("orders", message(1));
    let stream = stream_after_first(&mut node).await;
    let conflict = IngestRefused {
        reason: Reason::ConflictingPayload.into(),
        conflicting_sequence: 5,
        ..IngestRefused::default()
    };
    stream.send(results([Item::Refused(conflict)]));
    let refusal = refusal_of(send).await;
    assert_eq!(
        (refusal.reason, refusal.sequence),
        (Reason::ConflictingPayload, Some(5))
    );
}

#[test]
fn a_message_shows_its_size_and_not_its_payload() {
    let shown = format!("{:?}", Message::new("SECRET"));
    assert!(
        shown.contains("payload_bytes: 6") && !shown.contains("SECRET"),
        "{shown}"
    );
}
