//! Answers to a destination's head, decisions by an operator about it, and notes that follow later.

use super::*;
use tonic::Code;

/// The answer of a receiver that fell silent after it was sent the message; nothing is sent for an hour.
fn silent(sequence: u64, epoch: u64) -> v1::DeliverRequest {
    let silent = v1::AnswerUnavailable {
        has_crashed: false,
        stored: None,
        after_ms: 3_600_000,
        reason: "no reply".into(),
        sent: true,
        hold: false,
    };
    answer(sequence, epoch, v1::answer::Answer::Unavailable(silent))
}

/// It did so once too often.
fn held(sequence: u64, epoch: u64) -> v1::DeliverRequest {
    let held = v1::AnswerUnavailable {
        reason: "no reply".into(),
        sent: true,
        hold: true,
        ..Default::default()
    };
    answer(sequence, epoch, v1::answer::Answer::Unavailable(held))
}

fn ack(sequence: u64, epoch: u64) -> v1::DeliverRequest {
    let ack = v1::answer::Answer::Ack(v1::AnswerAck::default());
    answer(sequence, epoch, ack)
}

fn skip(sequence: u64, turn: u32) -> v1::SkipDeliveryRequest {
    v1::SkipDeliveryRequest {
        interface: "a".into(),
        destination: "default".into(),
        sequence,
        turn,
    }
}

/// Ingests three messages, the first of which is with a consumer that may have passed it on.
async fn silent_lab() -> (Node, DeliverCalls) {
    let mut node = node().await;
    node.create("a", v1::InterfaceConfig::default()).await;
    let mut ingest = node.ingest().await;
    let messages = (1..=3).map(|n| message(n, b"1")).collect();
    ingest.send(batch("a", messages)).await;
    ingest.results(3).await;
    let mut deliver = node.deliver("a").await;
    deliver.until(|all| deliveries(all).len() == 3).await;
    deliver.send(silent(1, 1)).await;
    deliver
        .until(|all| !all.states.is_empty() && !all.results.is_empty())
        .await;
    (node, deliver)
}

/// Ends the pause as an operator would: the first message comes again, under epoch 3.
async fn resumed(node: &mut Node, deliver: &mut DeliverCalls) {
    let resume = v1::ResumeDeliveryRequest {
        interface: "a".into(),
        destination: "default".into(),
        turn: 1,
        even_if_ahead: false,
    };
    let resumed = node.admin.resume_delivery(resume).await.unwrap();
    assert_eq!(resumed.into_inner().turn, 2);
    let again = deliver.until(|all| !deliveries(all).is_empty()).await;
    let again = deliveries(&again)[0];
    assert_eq!((again.sequence, again.repeats), (1, 1));
}

#[tokio::test]
async fn the_tries_of_the_head_are_shown_and_an_operator_tries_again_or_gives_it_up() {
    let (mut node, mut deliver) = silent_lab().await;
    let head = node.shown("a", 1).await;
    let [at] = &head.waiting[..] else {
        panic!("{:?}", head.waiting)
    };
    assert_eq!((at.name.as_str(), at.repeats, at.turn), ("default", 1, 1));
    let tried = &at.tries[0];
    assert_eq!(
        (tried.kind(), tried.reason.as_str()),
        (v1::DeliveryTryKind::Sent, "no reply")
    );
    assert!(tried.at_ms > 0);
    assert!(node.shown("a", 2).await.waiting.is_empty());

    resumed(&mut node, &mut deliver).await;
    deliver.send(silent(1, 3)).await;
    deliver
        .until(|all| !all.states.is_empty() && !all.results.is_empty())
        .await;

    let status = node.admin.skip_delivery(skip(1, 2)).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert_eq!(Failure::from_status(&status).reason, Reason::Stale);
    let skipped = node.admin.skip_delivery(skip(1, 3)).await.unwrap();
    assert_eq!(skipped.into_inner().turn, 4);
    let rest = deliver.until(|all| deliveries(all).len() == 2).await;
    let rest: Vec<_> = deliveries(&rest).iter().map(|d| d.sequence).collect();
    assert_eq!(rest, [2, 3]);
    let second = node.admin.skip_delivery(skip(2, 3)).await.unwrap_err();
    assert_eq!(Failure::from_status(&second).reason, Reason::Stale);
    let interface = node.get("a").await;
    let there = &interface.destinations[0];
    assert_eq!((interface.dead_letters, there.checkpoint), (1, 1));
    node.stop().await;
}

#[tokio::test]
async fn a_held_destination_is_shown_as_such_and_sends_once_more_when_an_operator_resumes_it() {
    let (mut node, mut deliver) = silent_lab().await;
    resumed(&mut node, &mut deliver).await;
    deliver.send(held(1, 3)).await;
    deliver
        .until(|all| !all.states.is_empty() && !all.results.is_empty())
        .await;
    let interface = node.get("a").await;
    let there = &interface.destinations[0];
    assert!(there.held);
    assert_eq!((there.suspended_ms, there.turn), (0, 3));
    assert!(node.shown("a", 1).await.waiting[0].held);
    let sentences = node.explain("a").await.sentences;
    let sentence = sentences.last().unwrap();
    assert!(
        sentence.contains("held until an operator decides, sequence 1 may have reached its receiver 2 times: no reply"),
        "{sentence}"
    );
    let resume = v1::ResumeDeliveryRequest {
        interface: "a".into(),
        destination: "default".into(),
        turn: 3,
        even_if_ahead: false,
    };
    node.admin.resume_delivery(resume).await.unwrap();
    let again = deliver.until(|all| !deliveries(all).is_empty()).await;
    let again = deliveries(&again)[0];
    assert_eq!((again.sequence, again.repeats), (1, 2));
    assert!(!node.get("a").await.destinations[0].held);
    node.stop().await;
}

#[tokio::test]
async fn what_a_receiver_says_later_stands_in_the_history_eight_times_at_most() {
    let (mut node, mut deliver) = silent_lab().await;
    let note = |sequence: u64, text: &str| v1::NoteDeliveryRequest {
        interface: "a".into(),
        destination: String::new(),
        sequence,
        epoch: 2,
        code: "AE".into(),
        text: text.into(),
        ..Default::default()
    };
    let early = node.admin.note_delivery(note(1, "no")).await.unwrap_err();
    let early = Failure::from_status(&early);
    assert_eq!(early.reason, Reason::NotAcknowledged);
    resumed(&mut node, &mut deliver).await;
    deliver.send(ack(1, 3)).await;
    let acked = deliver.until(|all| !all.results.is_empty()).await;
    assert_eq!(acked.results[0].checkpoint, 1);
    for text in ["no", "no", "1", "2", "3", "4", "5", "6", "7"] {
        node.admin.note_delivery(note(1, text)).await.unwrap();
    }
    let ninth = node.admin.note_delivery(note(1, "8")).await.unwrap_err();
    assert_eq!(Failure::from_status(&ninth).reason, Reason::CapReached);
    let long = node.admin.note_delivery(note(1, &"a".repeat(1_025))).await;
    let long = Failure::from_status(&long.unwrap_err());
    assert_eq!(long.reason, Reason::TooLarge);

    let shown = node.shown("a", 1).await;
    let kinds: Vec<_> = shown.events.iter().map(v1::MessageEvent::kind).collect();
    use v1::MessageEventKind::{Accepted, Delivered, DeliveryRepeated, DeliveryUnavailable, Noted};
    let before = [Accepted, DeliveryUnavailable, DeliveryRepeated, Delivered];
    assert_eq!(kinds[..4], before);
    assert_eq!(
        kinds[4..],
        [Noted, v1::MessageEventKind::RejectedLate].repeat(8)
    );
    let repeated = &shown.events[2];
    let noted = &shown.events[4];
    assert_eq!(
        repeated.reason,
        "it may have arrived before: repeats 1; last: no reply"
    );
    assert_eq!(
        (noted.place.as_str(), noted.reason.as_str()),
        ("default", "AE: no")
    );
    node.stop().await;
}

#[tokio::test]
async fn a_message_that_is_cancelled_for_its_only_destination_is_shown_as_cancelled() {
    let (mut node, _deliver) = silent_lab().await;
    let cancel = v1::CancelMessageRequest {
        interface: "a".into(),
        sequence: 2,
        destination: "default".into(),
        ..Default::default()
    };
    node.admin.cancel_message(cancel).await.unwrap();
    use v1::MessageStatus::{Cancelled, Ready};
    assert_eq!(node.shown("a", 2).await.status(), Cancelled);
    assert_eq!(node.shown("a", 3).await.status(), Ready);
    node.stop().await;
}

#[tokio::test]
async fn what_was_for_one_destination_alone_stays_delivered_when_that_one_is_removed() {
    let mut node = node().await;
    let destination = |name: &str| v1::DestinationConfig {
        name: name.to_owned(),
        ..Default::default()
    };
    let config = v1::InterfaceConfig {
        destinations: vec![destination("stays"), destination("default")],
        ..stages(&["route"])
    };
    let interface = node.create("a", config).await;
    let mut ingest = node.ingest().await;
    ingest.send(batch("a", vec![message(1, b"1")])).await;
    ingest.results(1).await;
    let mut work = node.work(&["route"], 1).await;
    let given = work.assignments(1).await;
    let routed = v1::WorkComplete {
        destinations: vec!["default".to_owned()],
        ..Default::default()
    };
    let routed = report(&given[0], v1::work_report::Outcome::Complete(routed));
    work.report(vec![routed]).await;
    let mut deliver = node.deliver("a").await;
    deliver.until(|all| !deliveries(all).is_empty()).await;
    deliver.send(ack(1, 1)).await;
    deliver.until(|all| !all.results.is_empty()).await;
    let update = v1::UpdateInterfaceRequest {
        name: "a".to_owned(),
        config_version: interface.config_version,
        config: Some(v1::InterfaceConfig {
            destinations: vec![destination("stays")],
            ..interface.config.unwrap()
        }),
        ..Default::default()
    };
    node.admin.update_interface(update).await.unwrap();
    let status = node.shown("a", 1).await.status();
    assert_eq!(status, v1::MessageStatus::Delivered);
    node.stop().await;
}

#[tokio::test]
async fn a_conflict_names_the_sequence_it_conflicts_with() {
    let mut node = node().await;
    node.create("a", v1::InterfaceConfig::default()).await;
    let mut ingest = node.ingest().await;
    let messages = vec![message(1, b"1"), message(2, b"2"), message(2, b"another")];
    ingest.send(batch("a", messages)).await;
    let results = ingest.results(3).await;
    let conflict = refused(&results[2]);
    assert_eq!(
        (conflict.reason(), conflict.conflicting_sequence),
        (Reason::ConflictingPayload, 2)
    );
    node.stop().await;
}

/// The sequences and repeats of the next `count` deliveries.
async fn repeats(deliver: &mut DeliverCalls, count: usize) -> Vec<(u64, u32)> {
    let all = deliver.until(|all| deliveries(all).len() == count).await;
    let all = deliveries(&all);
    all.iter().map(|it| (it.sequence, it.repeats)).collect()
}

#[tokio::test]
async fn whatever_was_in_flight_without_an_answer_comes_again_with_a_repeat() {
    let not_sent = |sequence, epoch| {
        let down = v1::AnswerUnavailable::default();
        answer(sequence, epoch, v1::answer::Answer::Unavailable(down))
    };
    let mut node = node().await;
    node.create("a", v1::InterfaceConfig::default()).await;
    let mut ingest = node.ingest().await;
    let messages = (1..=3).map(|n| message(n, b"1")).collect();
    ingest.send(batch("a", messages)).await;
    ingest.results(3).await;
    let mut deliver = node.deliver("a").await;
    assert_eq!(repeats(&mut deliver, 3).await, [(1, 0), (2, 0), (3, 0)]);

    // The consumer knows that the head has not arrived, and says nothing about the others.
    for epoch in [1, 2] {
        deliver.send(not_sent(1, epoch)).await;
        assert_eq!(repeats(&mut deliver, 1).await, [(1, 0)]);
    }
    deliver.send(ack(1, 3)).await;
    assert_eq!(repeats(&mut deliver, 2).await, [(2, 1), (3, 1)]);
    ingest.send(batch("a", vec![message(4, b"1")])).await;
    assert_eq!(repeats(&mut deliver, 1).await, [(4, 0)]);
    deliver.send(not_sent(2, 3)).await;
    assert_eq!(repeats(&mut deliver, 1).await, [(2, 1)]);
    deliver.send(ack(2, 4)).await;
    assert_eq!(repeats(&mut deliver, 2).await, [(3, 1), (4, 1)]);
    ingest.send(batch("a", vec![message(5, b"1")])).await;
    assert_eq!(repeats(&mut deliver, 1).await, [(5, 0)]);

    drop((ingest, deliver));
    let mut node = node.restart().await;
    let mut deliver = node.deliver("a").await;
    assert_eq!(repeats(&mut deliver, 3).await, [(3, 1), (4, 1), (5, 1)]);
    let interface = node.get("a").await;
    assert_eq!(interface.destinations[0].repeats, 0, "no limit sees a mark");
    node.stop().await;
}

#[tokio::test]
async fn a_repeat_with_another_key_is_refused_and_a_duplicate_is_told_of_a_discard() {
    let keyed = |n, key: &'static str| v1::IngestMessage {
        key: key.into(),
        ..message(n, b"1")
    };
    let mut node = node().await;
    node.create("a", v1::InterfaceConfig::default()).await;
    let mut ingest = node.ingest().await;
    let mut send = async |messages: Vec<v1::IngestMessage>| {
        let count = messages.len();
        ingest.send(batch("a", messages)).await;
        let results = ingest.results(count).await;
        let remarks = results.iter().map(|result| match result {
            ingest_result::Result::Accepted(it) => Ok((it.original_discarded, it.other_key)),
            ingest_result::Result::Refused(it) => Err((it.reason(), it.conflicting_sequence)),
        });
        remarks.collect::<Vec<_>>()
    };
    let plain = Ok((false, false));
    let other_key = Ok((false, true));
    let conflict = Err((v1::Reason::ConflictingPayload, 1));
    let first = vec![keyed(1, "p"), keyed(2, "p"), keyed(1, "q"), keyed(1, "p")];
    assert_eq!(send(first).await, [plain, plain, conflict, plain]);
    let relayed = v1::IngestMessage {
        reusable_id: true,
        ..keyed(1, "q")
    };
    assert_eq!(send(vec![relayed]).await, [other_key]);

    // Both are finished from here on, so their keys are in the store.
    let mut deliver = node.deliver("a").await;
    deliver.until(|all| deliveries(all).len() == 2).await;
    deliver.send(ack(1, 1)).await;
    deliver.until(|all| !all.results.is_empty()).await;
    let reject = v1::answer::Answer::Reject(v1::AnswerReject {
        is_own: true,
        ..Default::default()
    });
    deliver.send(answer(2, 1, reject)).await;
    deliver.until(|all| !all.results.is_empty()).await;
    assert_eq!(send(vec![keyed(2, "p")]).await, [plain]);
    let discard = v1::DiscardDeadLetterRequest {
        interface: "a".into(),
        sequence: 2,
        destination: "default".into(),
        ..Default::default()
    };
    node.admin.discard_dead_letter(discard).await.unwrap();
    let again = vec![keyed(1, "p"), keyed(1, "q"), keyed(1, ""), keyed(2, "p")];
    let discarded = Ok((true, false));
    assert_eq!(send(again).await, [plain, conflict, other_key, discarded]);
    node.stop().await;
}
