//! Two messages on their way through all services, from ingest to the redrive of the one that failed.

use super::*;
use v1::work_report::Outcome;

const LAB: &str = "lab/orders";

#[tokio::test]
async fn a_message_goes_all_the_way() {
    let mut node = node().await;
    let interface = node.create(LAB, stages(&["parse"])).await;
    assert_eq!((interface.config_version, interface.last_sequence), (1, 0));
    two_are_accepted(&node).await;
    let mut work = node.work(&["parse", "prase"], 10).await;
    let [one, two] = both_are_assigned(&mut work).await;
    let mut deliver = node.deliver(LAB).await;
    the_consumer_is_granted(&mut deliver).await;

    // The second message first: it waits for the head.
    let header = v1::Header {
        name: "parsed".into(),
        value: "yes".into(),
    };
    the_second_is_done(&mut work, &one, &two, &header).await;
    the_head_is_explained(&mut node).await;
    let reason = "no MSH segment".into();
    let reject = report(&one, Outcome::Reject(v1::WorkReject { reason }));
    send_reports(&work, vec![reject]).await;
    a_skip_and_a_message_are_delivered(&mut deliver, &header).await;
    answers_are_checked(&mut deliver).await;

    let interface = node.get(LAB).await;
    let destination = &interface.destinations[0];
    let counts = (
        destination.delivered,
        destination.skipped,
        destination.in_flight,
    );
    assert_eq!(counts, (1, 1, 0));
    assert_eq!((interface.dead_letters, interface.failed), (1, 1));
    the_histories_are_shown(&mut node).await;
    the_dead_letter_is_listed(&mut node).await;
    it_is_redriven_at_the_tail(&mut node).await;
    it_is_delivered(&mut work, &mut deliver).await;
    its_history_says_when_it_was_redriven(&mut node).await;
    node.stop().await;
}

async fn two_are_accepted(node: &Node) {
    let mut ingest = node.ingest().await;
    let messages = vec![message(1, b"one"), message(2, b"two"), message(1, b"one")];
    ingest.send(batch(LAB, messages)).await;
    let results = ingest.results(3).await;
    let sequences: Vec<_> = results.iter().map(accepted).collect();
    assert_eq!(sequences, [(1, false), (2, false), (1, true)]);
}

async fn both_are_assigned(work: &mut WorkCalls) -> [v1::WorkAssignment; 2] {
    let mut assignments = Vec::new();
    let mut unknown = Vec::new();
    while assignments.len() < 2 {
        let next = work.next().await;
        let welcome = next.welcome.into_iter();
        unknown.extend(welcome.flat_map(|welcome| welcome.unknown_stages));
        assignments.extend(next.assignments);
    }
    assert_eq!(unknown, ["prase"]);
    let first = (&assignments[0].payload[..], assignments[0].sequence);
    assert_eq!(first, (&b"one"[..], 1));
    assignments.try_into().unwrap()
}

async fn the_consumer_is_granted(deliver: &mut DeliverCalls) {
    let granted = deliver
        .until(|all| !all.states.is_empty() && all.heartbeat == 1)
        .await;
    let Some(subscription_state::State::Granted(granted)) = &granted.states[0].state else {
        panic!("{granted:?}")
    };
    assert_eq!((granted.epoch, granted.checkpoint), (1, 0));
}

async fn send_reports(work: &WorkCalls, reports: Vec<v1::WorkReport>) {
    let request = v1::WorkRequest {
        reports,
        heartbeat: 9,
        ..Default::default()
    };
    work.send(request).await;
}

/// Reports the second message as done; a report about a stage that the first one is not in is refused beside it.
async fn the_second_is_done(
    work: &mut WorkCalls,
    one: &v1::WorkAssignment,
    two: &v1::WorkAssignment,
    header: &v1::Header,
) {
    let done = v1::WorkComplete {
        payload: Some("TWO".into()),
        headers: vec![header.clone()],
        ..Default::default()
    };
    let mut wrong = report(one, Outcome::Filter(v1::WorkFilter::default()));
    wrong.stage = "prase".into();
    send_reports(work, vec![report(two, Outcome::Complete(done)), wrong]).await;
    let mut results = Vec::new();
    let mut heartbeat = 0;
    while results.len() < 2 || heartbeat == 0 {
        let next = work.next().await;
        heartbeat = heartbeat.max(next.heartbeat);
        results.extend(next.results.into_iter().map(|result| result.reason()));
    }
    assert_eq!(results, [Reason::Unspecified, Reason::UnknownStage]);
}

async fn the_head_is_explained(node: &mut Node) {
    let explained = node.explain(LAB).await;
    let counts = (explained.behind, explained.behind_ready, explained.workers);
    assert_eq!(counts, (1, 1, 1));
    let sentence = &explained.sentences[0];
    assert!(
        sentence.contains("head is sequence 1, in stage parse"),
        "{sentence}"
    );
    assert!(
        sentence.contains("worker tester has it, attempt 1 of 3; 1 behind it, 1 of them done"),
        "{sentence}"
    );
}

async fn a_skip_and_a_message_are_delivered(deliver: &mut DeliverCalls, header: &v1::Header) {
    let delivered = deliver.until(|all| deliveries(all).len() == 2).await;
    let delivered = deliveries(&delivered);
    let Some(v1::delivery::Content::Skip(skip)) = &delivered[0].content else {
        panic!("{delivered:?}")
    };
    assert_eq!(
        (skip.reason(), skip.dead_letter),
        (v1::SkipReason::Rejected, true)
    );
    let Some(v1::delivery::Content::Message(two)) = &delivered[1].content else {
        panic!("{delivered:?}")
    };
    assert_eq!(two.payload[..], b"TWO"[..]);
    assert_eq!(two.headers, std::slice::from_ref(header));
}

async fn answers_are_checked(deliver: &mut DeliverCalls) {
    let ack = |sequence, epoch| v1::Answer {
        subscription: 7,
        epoch,
        sequence,
        answer: Some(v1::answer::Answer::Ack(v1::AnswerAck::default())),
        reply: None,
    };
    let request = v1::DeliverRequest {
        answers: vec![ack(1, 1), ack(2, 1), ack(2, 5), ack(3, 1)],
        ..Default::default()
    };
    deliver.send(request).await;
    let answered = deliver.until(|all| all.results.len() == 4).await.results;
    let reasons: Vec<Reason> = answered.iter().map(v1::AnswerResult::reason).collect();
    let expected = [
        Reason::Unspecified,
        Reason::Unspecified,
        Reason::Epoch,
        Reason::NotReleased,
    ];
    assert_eq!(reasons, expected);
    assert_eq!(answered[1].checkpoint, 2);
}

async fn the_histories_are_shown(node: &mut Node) {
    let mut kinds = Vec::new();
    for sequence in [1, 2] {
        let message = node.shown(LAB, sequence).await;
        kinds.push((
            message.status(),
            message
                .events
                .iter()
                .map(v1::MessageEvent::kind)
                .collect::<Vec<_>>(),
        ));
    }
    use v1::MessageEventKind::{Accepted, Completed, Delivered, Rejected, Skipped};
    assert_eq!(
        kinds[0],
        (
            v1::MessageStatus::Skipped,
            vec![Accepted, Rejected, Skipped]
        )
    );
    assert_eq!(
        kinds[1],
        (
            v1::MessageStatus::Delivered,
            vec![Accepted, Completed, Delivered]
        )
    );
    let request = v1::GetMessageRequest {
        interface: LAB.into(),
        sequence: 3,
        ..Default::default()
    };
    let status = node.admin.get_message(request).await.unwrap_err();
    assert_eq!(Failure::from_status(&status).reason, Reason::UnknownMessage);
}

async fn the_dead_letter_is_listed(node: &mut Node) {
    let list = |after_sequence| v1::ListDeadLettersRequest {
        interface: LAB.into(),
        after_sequence,
        ..Default::default()
    };
    let page = node.admin.list_dead_letters(list(0)).await.unwrap();
    let page = page.into_inner();
    assert_eq!((page.dead_letters.len(), page.more), (1, false));
    assert_eq!(page.dead_letters[0].reason, "no MSH segment");
    let behind_all = node.admin.list_dead_letters(list(u64::MAX)).await.unwrap();
    assert_eq!(behind_all.into_inner().dead_letters, []);
    let get = v1::GetDeadLetterRequest {
        interface: LAB.into(),
        sequence: 1,
        ..Default::default()
    };
    let dead_letter = node.admin.get_dead_letter(get).await.unwrap().into_inner();
    assert_eq!(&dead_letter.payload[..], b"one");
}

async fn it_is_redriven_at_the_tail(node: &mut Node) {
    let redrive = |in_place_only, out_of_order| v1::RedriveDeadLetterRequest {
        interface: LAB.into(),
        sequence: 1,
        in_place_only,
        out_of_order,
        ..Default::default()
    };
    for (in_place_only, reason) in [(true, Reason::Released), (false, Reason::OutOfOrder)] {
        let refused = node
            .admin
            .redrive_dead_letter(redrive(in_place_only, false))
            .await;
        assert_eq!(Failure::from_status(&refused.unwrap_err()).reason, reason);
    }
    let redriven = node.admin.redrive_dead_letter(redrive(false, true)).await;
    let redriven = redriven.unwrap().into_inner();
    assert_eq!((redriven.in_place, redriven.sequence), (false, 3));
}

async fn it_is_delivered(work: &mut WorkCalls, deliver: &mut DeliverCalls) {
    let again = work.assignments(1).await;
    assert_eq!((again[0].sequence, &*again[0].stage), (3, "parse"));
    let done = Outcome::Complete(v1::WorkComplete::default());
    send_reports(work, vec![report(&again[0], done)]).await;
    let delivered = deliver.until(|all| !deliveries(all).is_empty()).await;
    let delivered = deliveries(&delivered);
    let Some(v1::delivery::Content::Message(message)) = &delivered[0].content else {
        panic!("{delivered:?}")
    };
    assert_eq!((&message.payload[..], message.redrive_of), (&b"one"[..], 1));
}

async fn its_history_says_when_it_was_redriven(node: &mut Node) {
    use v1::MessageEventKind::{Accepted, Completed, Redriven};
    let one = node.shown(LAB, 1).await.events;
    let three = node.shown(LAB, 3).await.events;
    let redriven = one.iter().find(|event| event.kind() == Redriven).unwrap();
    let events = three.iter().map(|event| (event.kind(), &*event.reason));
    let expected = [
        (Accepted, "as sequence 1"),
        (Redriven, "from sequence 1"),
        (Completed, ""),
    ];
    assert_eq!(events.collect::<Vec<_>>(), expected);
    assert_eq!(
        (three[0].at_ms, three[1].at_ms),
        (one[0].at_ms, redriven.at_ms)
    );
}
