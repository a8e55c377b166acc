//! What the record of a message says of its receiver, the originals, and times that are out of order.

use super::search::client;
use super::secure::{SecureNode, failure, grant};
use super::*;
use crate::calls::change::propose;
use crate::config::AccessMode;
use ordo_core::{AnswerKind, Command, DestinationNumber, InterfaceId, Sequence};
use ordo_test_support::commands;
use ordo_wire::v1::search_service_client::SearchServiceClient;
use ordo_wire::v1::status_service_client::StatusServiceClient;
use std::sync::atomic::{AtomicU64, Ordering};
use v1::answer::Answer;
use v1::{Decider, DeliveryState, MessagePart, OutcomeFilter, ReplyKind};

const WHOLE: &str = "MSA|AR|1\rERR|||204|E||||the real reason";

/// The consumer of a default destination.
struct Receiver {
    calls: DeliverCalls,
    /// The epochs and sequences of the deliveries that are not answered.
    received: Vec<(u64, u64)>,
}

impl Receiver {
    async fn of(node: &Node, interface: &str) -> Self {
        let calls = node.deliver(interface).await;
        let received = Vec::new();
        Self { calls, received }
    }

    /// Returns the number of results in the next response.
    async fn receive(&mut self) -> usize {
        let next = self.calls.next().await;
        for some in next.deliveries {
            self.received
                .extend(some.deliveries.iter().map(|it| (some.epoch, it.sequence)));
        }
        assert!(
            next.results.iter().all(|it| it.reason == 0),
            "{:?}",
            next.results
        );
        next.results.len()
    }

    /// Answers the next delivery of a sequence, and returns its epoch.
    async fn answers(
        &mut self,
        sequence: u64,
        kind: Answer,
        reply: Option<v1::ReceiverReply>,
    ) -> u64 {
        while self.received.iter().all(|it| it.1 != sequence) {
            self.receive().await;
        }
        let epoch = self.received.iter().rfind(|it| it.1 == sequence).unwrap().0;
        self.received.retain(|it| it.1 > sequence);
        let mut request = answer(sequence, epoch, kind);
        request.answers[0].reply = reply;
        self.calls.send(request).await;
        while self.receive().await == 0 {}
        epoch
    }
}

fn ack() -> Answer {
    Answer::Ack(v1::AnswerAck::default())
}

fn reject(reason: &str) -> Answer {
    Answer::Reject(v1::AnswerReject {
        is_own: true,
        reason: reason.into(),
    })
}

fn retry() -> Answer {
    Answer::Retry(v1::AnswerRetry {
        after_ms: 0,
        reason: "busy".into(),
    })
}

fn timeout(hold: bool) -> Answer {
    Answer::Unavailable(v1::AnswerUnavailable {
        has_crashed: false,
        stored: None,
        after_ms: 0,
        reason: "no acknowledgement".into(),
        sent: true,
        hold,
    })
}

fn absent() -> Option<v1::ReceiverReply> {
    Some(v1::ReceiverReply {
        is_absent: true,
        ..Default::default()
    })
}

fn whole(code: &str) -> Option<v1::ReceiverReply> {
    Some(v1::ReceiverReply {
        code: code.into(),
        body: WHOLE.into(),
        ..Default::default()
    })
}

async fn send(node: &Node, interface: &str, n: u8) {
    let mut ingest = node.ingest().await;
    let message = v1::IngestMessage {
        headers: vec![v1::Header {
            name: "from".into(),
            value: "ward".into(),
        }],
        payload: format!("sent {n}").into(),
        ..message(n, b"")
    };
    ingest.send(batch(interface, vec![message])).await;
    accepted(&ingest.results(1).await[0]);
}

/// All pages of a list, in ascending order. There must be no gap.
async fn listed(node: &Node, mut request: v1::BrowseMessagesRequest) -> Vec<u64> {
    let mut sequences = Vec::new();
    loop {
        let mut search = SearchServiceClient::new(node.channel.clone());
        let page = search
            .browse_messages(request.clone())
            .await
            .unwrap()
            .into_inner();
        assert_eq!(page.gaps, []);
        sequences.extend(page.messages.iter().map(|it| it.sequence));
        request.cursor = page.older_cursor;
        if request.cursor.is_empty() {
            sequences.reverse();
            return sequences;
        }
    }
}

async fn with_outcome(node: &Node, outcome: OutcomeFilter) -> Vec<u64> {
    let request = v1::BrowseMessagesRequest {
        outcome: outcome.into(),
        ..Default::default()
    };
    listed(node, request).await
}

async fn read(node: &Node, sequence: u64, part: MessagePart) -> Result<String, v1::Reason> {
    let request = v1::ReadMessageRequest {
        interface: "a".into(),
        sequence,
        part: part.into(),
        ..Default::default()
    };
    match SearchServiceClient::new(node.channel.clone())
        .read_message(request)
        .await
    {
        Ok(read) => Ok(String::from_utf8(read.into_inner().payload.into()).unwrap()),
        failed => Err(failure(failed).reason),
    }
}

fn destinations(names: &[&str]) -> Vec<v1::DestinationConfig> {
    let named = |name: &&str| v1::DestinationConfig {
        name: (*name).into(),
        max_attempts: 2,
        ..Default::default()
    };
    names.iter().map(named).collect()
}

/// With a second destination that has no consumer the messages stay slots, and otherwise they become records.
#[tokio::test(flavor = "multi_thread")]
async fn a_result_says_who_decided_what_the_receiver_replied_and_how_often_it_was_sent() {
    for names in [&["default"][..], &["default", "second"]] {
        let mut node = node().await;
        let config = v1::InterfaceConfig {
            destinations: destinations(names),
            keep_payload_hours: 1,
            breaker_failures: Some(0),
            ..Default::default()
        };
        node.create("a", config).await;
        let mut lab = Receiver::of(&node, "a").await;
        let scripts = [
            vec![(ack(), None)],
            vec![(ack(), absent())],
            vec![
                (timeout(false), None),
                (retry(), whole("AE")),
                (ack(), None),
            ],
            vec![(reject("unknown test"), whole("AR"))],
            vec![(retry(), None), (retry(), None)],
            vec![(reject("no MSH segment"), absent())],
            vec![(ack(), None)],
            vec![(ack(), absent())],
            vec![(timeout(false), None), (timeout(true), None)],
        ];
        let mut epoch = 0;
        for (n, script) in (1..).zip(scripts) {
            send(&node, "a", n).await;
            for (kind, reply) in script {
                epoch = lab.answers(n.into(), kind, reply).await;
            }
        }
        send(&node, "a", 10).await;
        for (sequence, code) in [(7, "AR"), (8, "AA")] {
            let note = v1::NoteDeliveryRequest {
                interface: "a".into(),
                sequence,
                epoch,
                code: code.into(),
                text: "later".into(),
                reply: whole(""),
                ..Default::default()
            };
            node.admin.note_delivery(note).await.unwrap();
        }
        use DeliveryState::{Delivered, Failed, Waiting};
        use ReplyKind::{Accepted, Error, None as NoReply, Rejected};
        let expected = [
            (Delivered, Decider::Receiver, Accepted, 1, "", ""),
            (Delivered, Decider::Consumer, NoReply, 1, "", ""),
            (Delivered, Decider::Receiver, Accepted, 3, "", ""),
            (Failed, Decider::Receiver, Rejected, 1, "AR", "unknown test"),
            (Failed, Decider::AttemptLimit, Error, 2, "", "busy"),
            (Failed, Decider::Consumer, NoReply, 0, "", "no MSH segment"),
            (Delivered, Decider::Receiver, Rejected, 1, "AR", "later"),
            (Delivered, Decider::Consumer, Accepted, 1, "AA", "later"),
            (
                Waiting,
                Decider::Unspecified,
                NoReply,
                2,
                "",
                "no acknowledgement",
            ),
            (Waiting, Decider::Unspecified, NoReply, 0, "", ""),
        ];
        for (sequence, expected) in (1..).zip(expected) {
            let it = node.shown("a", sequence).await.results.remove(0);
            let found = (
                it.state(),
                it.decided_by(),
                it.reply(),
                it.times_sent,
                &*it.code,
                &*it.text,
            );
            assert_eq!(found, expected, "{sequence} of {names:?}");
            assert_eq!(it.decided_at_ms > 0, it.state() != Waiting, "{sequence}");
            assert_eq!(it.is_late, matches!(sequence, 7 | 8), "{sequence}");
            assert_eq!(it.needs_operator, matches!(sequence, 7 | 9), "{sequence}");
            let is_kept = matches!(sequence, 3 | 4 | 7 | 8);
            let reply = read(&node, sequence, MessagePart::Reply).await;
            assert_eq!(
                reply.as_deref().ok(),
                is_kept.then_some(WHOLE),
                "{sequence}"
            );
            assert_eq!(it.reply_bytes > 0, is_kept);
        }
        assert_eq!(
            with_outcome(&node, OutcomeFilter::Unacknowledged).await,
            [2, 9]
        );
        assert_eq!(
            with_outcome(&node, OutcomeFilter::Rejected).await,
            [4, 5, 7]
        );

        drop(lab);
        let mut node = node.restart().await;
        let received = v1::MarkReceivedRequest {
            interface: "a".into(),
            through_sequence: 10,
            ..Default::default()
        };
        node.admin.mark_received(received).await.unwrap();
        for (sequence, sent) in [(9, 2), (10, 0)] {
            let it = node.shown("a", sequence).await.results.remove(0);
            let found = (it.state(), it.decided_by(), it.reply(), it.times_sent);
            assert_eq!(found, (Delivered, Decider::Operator, NoReply, sent));
        }
        assert_eq!(
            with_outcome(&node, OutcomeFilter::Unacknowledged).await,
            [2, 9]
        );

        let mut status = StatusServiceClient::new(node.channel.clone());
        let problems = status
            .list_problems(v1::ListProblemsRequest::default())
            .await;
        let mut problems = problems.unwrap().into_inner().problems.into_iter();
        let late = problems
            .find(|it| it.kind() == v1::ProblemKind::RejectedLate)
            .unwrap();
        assert_eq!(
            (late.count, &*late.reason, late.examples[0].sequence),
            (1, "AR: later", 7)
        );
        if names.len() == 1 {
            let resend = v1::ResendMessagesRequest {
                interface: "a".into(),
                sequences: vec![7, 1],
                out_of_order: true,
                ..Default::default()
            };
            assert_eq!(
                node.admin
                    .resend_messages(resend)
                    .await
                    .unwrap()
                    .into_inner()
                    .messages,
                2
            );
        } else {
            for dismissed in [1, 0] {
                let dismiss = v1::DismissRejectionsRequest {
                    interface: "a".into(),
                    ..Default::default()
                };
                let response = node
                    .admin
                    .dismiss_rejections(dismiss)
                    .await
                    .unwrap()
                    .into_inner();
                assert_eq!((response.dismissed, response.left), (dismissed, 0));
            }
        }
        // The resend is not delivered yet.
        assert_eq!(
            node.get("a").await.destinations[0].late_rejections,
            u64::from(names.len() == 1)
        );
        assert_eq!(
            with_outcome(&node, OutcomeFilter::Rejected).await,
            [4, 5, 7]
        );
        node.stop().await;
    }
}

/// Reports on the next assignment, and returns the payload that it had.
async fn map(worker: &mut WorkCalls, payload: Option<&str>, to: &[&str]) -> String {
    let assignment = worker.assigned().await;
    let outcome = match payload {
        Some(payload) => v1::work_report::Outcome::Complete(v1::WorkComplete {
            payload: Some(payload.to_owned().into()),
            destinations: to.iter().map(|it| (*it).to_owned()).collect(),
            ..Default::default()
        }),
        None => v1::work_report::Outcome::Reject(v1::WorkReject {
            reason: "unmapped".into(),
        }),
    };
    assert_eq!(assignment.headers[0].value, "ward");
    worker.report(vec![report(&assignment, outcome)]).await;
    String::from_utf8(assignment.payload.into()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn originals_go_through_the_stages_again_for_the_named_destinations_only() {
    let mut node = node().await;
    let config = v1::InterfaceConfig {
        destinations: destinations(&["default", "second"]),
        keep_payload_hours: 1,
        keep_original: Some(true),
        ..stages(&["map", "check"])
    };
    node.create("a", config).await;
    let mut worker = node.work(&["map", "check"], 1).await;
    let mut lab = Receiver::of(&node, "a").await;
    for n in 1..=3 {
        send(&node, "a", n).await;
        map(&mut worker, Some("wrong"), &[]).await;
        map(&mut worker, (n < 3).then_some("wrong"), &[]).await;
        lab.answers(n.into(), ack(), None).await;
    }
    assert_eq!(
        read(&node, 2, MessagePart::Unspecified).await.unwrap(),
        "wrong"
    );
    assert_eq!(
        read(&node, 2, MessagePart::Original).await.unwrap(),
        "sent 2"
    );
    for (in_original, expected) in [(true, &[2][..]), (false, &[])] {
        let payload = v1::PayloadFilter {
            value: "sent 2".into(),
            in_original,
            ..Default::default()
        };
        let request = v1::BrowseMessagesRequest {
            payload: Some(payload),
            ..Default::default()
        };
        assert_eq!(listed(&node, request).await, expected);
    }

    let request = |destination: &str, dry_run| v1::ReprocessMessagesRequest {
        interface: "a".into(),
        destinations: vec![destination.into()],
        sequences: vec![3, 2, 1],
        dry_run,
        ..Default::default()
    };
    let early = failure(
        node.admin
            .reprocess_messages(request("second", false))
            .await,
    );
    assert!(early.text.contains("sequence 1 "), "{early:?}");
    for (dry_run, first) in [(true, 0), (false, 4)] {
        let done = node
            .admin
            .reprocess_messages(request("default", dry_run))
            .await
            .unwrap()
            .into_inner();
        assert_eq!(
            (done.messages, done.dead_letters, done.first_sequence),
            (2, 1, first)
        );
        assert_eq!(done.already_delivered, [2]);
    }
    // Whichever stage comes next: the first message is routed to both, and the second to the other one alone.
    let mut seen = Vec::new();
    for _ in 0..3 {
        let assignment = worker.assigned().await;
        let to = [&["default", "second"][..], &["second"]][assignment.sequence as usize - 4];
        let complete = v1::WorkComplete {
            payload: Some("right".into()),
            destinations: to.iter().map(|it| (*it).to_owned()).collect(),
            ..Default::default()
        };
        worker
            .report(vec![report(
                &assignment,
                v1::work_report::Outcome::Complete(complete),
            )])
            .await;
        seen.push((assignment.origin, assignment.edits, assignment.payload));
    }
    seen.sort();
    assert_eq!(
        seen,
        [
            (1, 1, "right".into()),
            (1, 1, "sent 1".into()),
            (2, 1, "sent 2".into())
        ]
    );
    lab.answers(5, ack(), None).await;
    for (sequence, state) in [(4, DeliveryState::Delivered), (5, DeliveryState::Filtered)] {
        let copy = node.shown("a", sequence).await;
        let results: Vec<_> = copy
            .results
            .iter()
            .map(|it| (&*it.destination, it.state()))
            .collect();
        assert_eq!(results, [("default", state)]);
        assert!(copy.is_reprocessed && copy.made_at_ms > 0);
    }
    assert_eq!(
        read(&node, 1, MessagePart::Unspecified).await.unwrap(),
        "wrong"
    );
    assert_eq!(
        read(&node, 4, MessagePart::Unspecified).await.unwrap(),
        "right"
    );

    let redrive = v1::RedriveDeadLetterRequest {
        interface: "a".into(),
        sequence: 3,
        edit: Some(v1::MessageEdit {
            from_original: true,
            ..Default::default()
        }),
        ..Default::default()
    };
    node.admin.redrive_dead_letter(redrive).await.unwrap();
    assert_eq!(map(&mut worker, Some("mapped"), &[]).await, "sent 3");
    assert_eq!(map(&mut worker, Some("checked"), &[]).await, "mapped");
    lab.answers(6, ack(), None).await;

    // A message that was cancelled is not revived.
    drop(worker);
    send(&node, "a", 7).await;
    let cancel = v1::CancelMessageRequest {
        interface: "a".into(),
        sequence: 7,
        ..Default::default()
    };
    node.admin.cancel_message(cancel).await.unwrap();
    lab.answers(7, ack(), None).await;
    let cancelled = v1::ReprocessMessagesRequest {
        sequences: vec![7],
        ..request("default", false)
    };
    let done = node
        .admin
        .reprocess_messages(cancelled)
        .await
        .unwrap()
        .into_inner();
    assert_eq!((done.messages, done.cancelled), (0, 1));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_by_time_is_exact_whatever_the_clock_did() {
    const HOUR_MS: u64 = 3_600_000;
    let start_ms = (Seams::default().wall)();
    let clock = Arc::new(AtomicU64::new(start_ms));
    let wall = Arc::clone(&clock);
    let node = start_with(|_, seams| seams.wall = Arc::new(move || wall.load(Ordering::Relaxed)));
    let mut node = node.await.initialized().await;
    node.create("a", v1::InterfaceConfig::default()).await;
    let mut lab = Receiver::of(&node, "a").await;
    let hours = [100, 101, 102, 0, 103, 104, 200, 105, 106, 107, 108, 1];
    let time_of = |hour: u64| start_ms - 100 * HOUR_MS + hour * HOUR_MS;
    for (n, hour) in (1..).zip(hours) {
        clock.store(time_of(hour), Ordering::Relaxed);
        send(&node, "a", n).await;
        if n <= 8 {
            lab.answers(n.into(), ack(), None).await;
        }
    }
    for (from, before) in [
        (100, 300),
        (0, 2),
        (102, 106),
        (107, 300),
        (150, 300),
        (2, 100),
    ] {
        let expected = (1..)
            .zip(hours)
            .filter(|(_, hour)| (from..before).contains(hour));
        let expected: Vec<_> = expected.map(|(sequence, _)| sequence).collect();
        for interface in ["a", ""] {
            let request = v1::BrowseMessagesRequest {
                interface: interface.into(),
                accepted_from_ms: time_of(from),
                accepted_before_ms: time_of(before),
                limit: 2,
                ..Default::default()
            };
            assert_eq!(
                listed(&node, request).await,
                expected,
                "{from}..{before} of {interface:?}"
            );
        }
        let request = v1::FindMessagesRequest {
            interface: "a".into(),
            accepted_from_ms: time_of(from),
            accepted_before_ms: time_of(before),
            ..Default::default()
        };
        let found = node
            .admin
            .find_messages(request)
            .await
            .unwrap()
            .into_inner();
        assert_eq!(
            found
                .messages
                .iter()
                .map(|it| it.sequence)
                .collect::<Vec<_>>(),
            expected
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_hide_reasons_only_a_reader_gets_what_a_receiver_wrote() {
    let secure = SecureNode::with(|access| {
        (access.mode, access.hide_reasons) = (AccessMode::Required, true)
    })
    .await;
    let created = secure.create("a", v1::InterfaceConfig::default()).await;
    let id = InterfaceId(uuid::Uuid::from_slice(&created.interface_id).unwrap());
    let reason = || "the receiver answered AR: MARK not found".to_owned();
    let held = AnswerKind::Unavailable {
        after_ms: u64::MAX,
        sent: true,
        reason: reason(),
    };
    let note = Command::NoteDelivery(ordo_core::NoteDelivery {
        interface: id,
        destination: DestinationNumber(0),
        sequence: Sequence(1),
        epoch: ordo_core::Epoch(1),
        code: "AR".into(),
        text: "MARK not found".into(),
        is_rejection: true,
        reply: None,
        origin: None,
    });
    let context = secure.node.context();
    let apply = async |command| propose(context, None, command, Vec::new()).await.unwrap();
    for n in 1..=3 {
        apply(Command::Ingest(commands::message(
            id,
            ordo_core::MessageId(uuid::Uuid::from_u128(n)),
            "x",
        )))
        .await;
    }
    for (sequence, kind) in (1..).zip([
        AnswerKind::Ack,
        AnswerKind::OwnReject { reason: reason() },
        held,
    ]) {
        // The leader ends a grant that has no stream only after seconds.
        let ordo_core::Reply::Granted { epoch, .. } = apply(commands::grant(id)).await else {
            panic!("it was not granted");
        };
        let Command::Answer(answer) = commands::answer(id, sequence, kind) else {
            panic!("it is no answer");
        };
        apply(Command::Answer(ordo_core::Answer { epoch, ..answer })).await;
    }
    apply(note).await;

    let interface = || "a".to_owned();
    for (role, is_shown) in [(v1::Role::Viewer, false), (v1::Role::Reader, true)] {
        let user = secure
            .user(
                role.as_str_name(),
                &[grant(v1::Role::Viewer, ""), grant(role, "a")],
            )
            .await;
        let mut status = StatusServiceClient::new(user.channel.clone());
        macro_rules! texts {
            ($($client:expr, $call:ident, $request:ident { $($field:ident: $value:expr),* };)*) => {
                [$({
                    let mut request = v1::$request::default();
                    $(request.$field = $value;)*
                    format!("{:?}", $client.$call(std::mem::take(&mut request)).await.unwrap().into_inner())
                }),*]
            };
        }
        let texts = texts! {
            user.admin(), get_interface, GetInterfaceRequest { name: interface() };
            user.admin(), list_interfaces, ListInterfacesRequest {};
            user.admin(), explain_interface, ExplainInterfaceRequest { interface: interface() };
            user.admin(), get_message, GetMessageRequest { interface: interface(), sequence: 1 };
            user.admin(), get_message, GetMessageRequest { interface: interface(), sequence: 3 };
            user.admin(), find_messages, FindMessagesRequest { interface: interface(), origin: 2 };
            user.admin(), list_dead_letters, ListDeadLettersRequest { interface: interface() };
            user.admin(), get_dead_letter, GetDeadLetterRequest { interface: interface(), sequence: 2, destination: "default".into() };
            user.admin(), list_held, ListHeldRequest {};
            client(&user), browse_messages, BrowseMessagesRequest {};
            client(&user), search_dead_letters, SearchDeadLettersRequest {};
            client(&user), summarize_dead_letters, SummarizeDeadLettersRequest {};
            status, list_problems, ListProblemsRequest {};
            status, query_interfaces, QueryInterfacesRequest {};
            status, get_pipeline, GetPipelineRequest { interface: interface() };
        };
        for text in texts {
            assert!(
                text.contains("AR") && text.contains("MARK") == is_shown,
                "{text}"
            );
        }
        let by_reason = v1::SearchDeadLettersRequest {
            interface: interface(),
            filter: Some(v1::DeadLetterFilter {
                reason: "MARK".into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        assert_eq!(
            client(&user).search_dead_letters(by_reason).await.is_ok(),
            is_shown
        );
    }
    secure.stop().await;
}
