//! Senders whose messages request no reply.

use super::*;

fn unanswered(control_id: &str) -> Bytes {
    message_in_mode(control_id, "NE|NE")
}

fn duplicate() -> IngestResult {
    Ok(IngestConfirmation {
        sequence: 1,
        duplicate: true,
        ..IngestConfirmation::default()
    })
}

/// Sends one message three times, as a sender does that waits for its reply.
async fn repeat_twice<S: AsyncRead + AsyncWrite + Unpin>(
    bench: &mut Bench,
    sender: &mut Sender<S>,
) {
    sender.send(unanswered("1")).await.unwrap();
    bench.request().await.accept(1);
    for _ in 0..2 {
        assert!(is_silent(sender).await);
        sender.send(unanswered("1")).await.unwrap();
        bench.request().await.answer(duplicate());
    }
}

/// Makes a bench listen on connections in memory, all from one address. Returns a function that opens one.
fn listen_in_memory(bench: &Bench) -> impl Fn() -> Sender<DuplexStream> + use<> {
    let (accept, accepted) = mpsc::unbounded_channel();
    let incoming = tokio_stream::wrappers::UnboundedReceiverStream::new(accepted);
    tokio::spawn(Arc::clone(&bench.inbound).listen(incoming.boxed()));
    move || {
        let (ours, theirs) = tokio::io::duplex(64 * 1024);
        accept
            .send(Ok((Box::new(theirs) as Box<dyn Io>, PEER)))
            .unwrap();
        Framed::new(ours, MllpCodec::default())
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_never_closed_and_one_too_many_waits_with_a_warning() {
    let limits = InboundConfig {
        connections: Some(1),
        ..InboundConfig::default()
    };
    let mut bench = Bench::new(limits);
    let connect = listen_in_memory(&bench);
    let mut first = connect();
    first.send(unanswered("1")).await.unwrap();
    bench.request().await.accept(1);
    first.send(message("2")).await.unwrap();
    bench.request().await.accept(2);
    assert_reply(&mut first, AckCode::ApplicationAccept, "2").await;
    sleep(2 * bench.inbound.limits.idle).await;

    let mut second = connect();
    second.send(unanswered("4")).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    let (warnings, _) = bench.inbound.sender_problems.report();
    assert!(warnings[0].text.contains("raise inbound.connections"));
    assert!(is_silent(&mut first).await);
    first.send(unanswered("3")).await.unwrap();
    drop(first);
    for (sequence, control_id) in [(3, "3"), (4, "4")] {
        let request = bench.request().await;
        assert_eq!(request.payload, unanswered(control_id));
        request.accept(sequence);
    }
    assert_eq!(bench.inbound.sender_problems.report().0, []);
}

#[tokio::test(start_paused = true)]
async fn a_first_message_is_read_however_late_it_comes() {
    let mut bench = Bench::new(InboundConfig::default());
    let mut sender = listen_in_memory(&bench)();
    sleep(3 * bench.inbound.limits.idle).await;
    sender.send(unanswered("1")).await.unwrap();
    bench.request().await.accept(1);
    let metrics = bench.inbound.metrics.text();
    assert!(metrics.contains("ordo_gateway_unread_closes_total 1\n"));
}

#[tokio::test(start_paused = true)]
async fn the_open_connections_of_one_address_wait_together_and_keep_their_order() {
    let mut bench = Bench::new(InboundConfig::default());
    let connect = listen_in_memory(&bench);
    let begin = Instant::now();
    let mut senders = Vec::new();
    for number in 1..=30 {
        let mut sender = connect();
        sender.send(unanswered(&number.to_string())).await.unwrap();
        senders.push(sender);
    }
    for number in 1..=30 {
        let request = bench.request().await;
        assert_eq!(request.payload, unanswered(&number.to_string()));
        request.accept(number);
    }
    assert!(begin.elapsed() < Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn once_a_control_id_is_reused_only_exact_repeats_share_an_id() {
    let mut bench = Bench::new(InboundConfig::default());
    let mut sender = listen_in_memory(&bench)();
    let order = String::from_utf8(unanswered("1").into()).unwrap();
    let at = |minute: u32| order.replace("20240101", &format!("2024010108{minute}"));
    sender.send(&at(10)).await.unwrap();
    let first = bench.request().await;
    let mut ids = vec![first.id];
    first.answer(refused(Reason::ConflictingPayload, "x"));
    for next in [at(10), at(20), at(30), order.replace("PID|1", "PID|2")] {
        sender.send(&next).await.unwrap();
    }
    for sequence in 2..7 {
        let request = bench.request().await;
        ids.push(request.id);
        request.accept(sequence);
    }
    assert_eq!(ids[1], ids[2]);
    assert_eq!(
        ids.into_iter()
            .collect::<std::collections::BTreeSet<_>>()
            .len(),
        5
    );
    assert!(bench.inbound.refusals.list().is_empty());
    assert!(is_silent(&mut sender).await);
    let (warnings, _) = bench.inbound.sender_problems.report();
    assert!(warnings[0].text.contains("with other timestamps"));

    sender.send(message_in_mode("1", "ER")).await.unwrap();
    bench
        .request()
        .await
        .answer(refused(Reason::ConflictingPayload, "x"));
    assert_reply(&mut sender, AckCode::CommitReject, "1").await;
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_repeats_and_waits_is_answered_for_as_long_as_it_waits() {
    let mut bench = Bench::new(InboundConfig::default());
    let connect = listen_in_memory(&bench);
    let mut sender = connect();
    repeat_twice(&mut bench, &mut sender).await;
    assert_reply(&mut sender, AckCode::ApplicationAccept, "1").await;
    drop(sender);
    let mut sender = connect();
    sender.send(unanswered("2")).await.unwrap();
    bench
        .request()
        .await
        .answer(refused(Reason::InvalidField, "no"));
    assert_reply(&mut sender, AckCode::ApplicationReject, "2").await;

    // A repeat in the middle of other messages shows no waiting.
    for control_id in ["3", "1", "4"] {
        sender.send(unanswered(control_id)).await.unwrap();
    }
    bench.request().await.accept(3);
    bench.request().await.answer(duplicate());
    bench.request().await.accept(4);
    assert!(timeout(LIMIT, sender.next()).await.is_err());
}

#[tokio::test]
async fn a_sender_that_leaves_its_reply_unread_is_not_answered_on_its_next_connection() {
    let (mut bench, mut sender) = Bench::new(InboundConfig::default()).with_sender().await;
    repeat_twice(&mut bench, &mut sender).await;
    let (subject, _) = bench.inbound.identify_sender(&unanswered("1"), PEER);
    sender.get_ref().peek(&mut [0]).await.unwrap();
    assert!(bench.inbound.habits.is_waiting(subject));
    drop(sender);
    bench.inbound.tasks.close();
    bench.inbound.tasks.wait().await;
    assert!(!bench.inbound.habits.is_waiting(subject));
}

#[tokio::test(start_paused = true)]
async fn nothing_of_a_burst_stays_at_a_sender_that_has_an_unread_reply() {
    let mut bench = Bench::new(InboundConfig::default());
    let mut sender = listen_in_memory(&bench)();
    repeat_twice(&mut bench, &mut sender).await;
    sleep(LIMIT).await;
    for number in 2..=900 {
        let written = sender.send(unanswered(&number.to_string()));
        timeout(SILENCE, written).await.unwrap().unwrap();
    }
    drop(sender);
    for number in 2..=900 {
        let request = bench.request().await;
        assert_eq!(request.payload, unanswered(&number.to_string()));
        request.accept(number);
    }
}

#[tokio::test(start_paused = true)]
async fn the_orders_after_a_broken_frame_are_stored() {
    let stalled = [b"\x0b", &unanswered("9")[..]].concat();
    let oversized = framed(&[&unanswered("9")[..], &[b'x'; 2 << 20]].concat());
    for broken in [vec![0; 100], vec![b'x'; 140], stalled, oversized] {
        for pause in [Duration::ZERO, Duration::from_secs(40)] {
            // Text that runs into a frame makes that frame a refused one.
            if pause.is_zero() && broken[0] == b'x' {
                continue;
            }
            let mut bench = Bench::new(InboundConfig::default());
            let mut sender = bench.connect();
            sender.write_all(&framed(&unanswered("1"))).await.unwrap();
            bench.request().await.accept(1);
            sender.write_all(&broken).await.unwrap();
            sleep(pause).await;
            sender.write_all(&framed(&unanswered("2"))).await.unwrap();
            let request = bench.request().await;
            assert_eq!(request.payload, unanswered("2"));
            request.accept(2);
            assert!(is_silent(&mut Framed::new(sender, MllpCodec::default())).await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_repeats_a_refused_message_and_waits_is_told() {
    let mut bench = Bench::new(InboundConfig::default());
    let mut sender = listen_in_memory(&bench)();
    for _ in 0..3 {
        assert!(timeout(LIMIT, sender.next()).await.is_err());
        sender.send(unanswered("1")).await.unwrap();
        bench
            .request()
            .await
            .answer(refused(Reason::InvalidField, "no"));
    }
    assert_reply(&mut sender, AckCode::ApplicationReject, "1").await;
}

#[tokio::test(start_paused = true)]
async fn a_repeat_gets_no_reply_if_the_listener_answers_only_as_requested() {
    let messages = MessageConfig {
        replies: crate::config::ListenerReplies::AsRequested,
        ..MessageConfig::default()
    };
    let mut bench = Bench::reading(InboundConfig::default(), messages);
    let mut sender = listen_in_memory(&bench)();
    for _ in 0..3 {
        sender.send(unanswered("1")).await.unwrap();
        bench.request().await.answer(duplicate());
        assert!(timeout(LIMIT, sender.next()).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_with_a_new_time_shows_no_waiting() {
    let mut bench = Bench::new(InboundConfig::default());
    let mut sender = listen_in_memory(&bench)();
    let heartbeat = String::from_utf8(unanswered("1").into()).unwrap();
    for day in ["20240102", "20240103", "20240104"] {
        sender
            .send(&heartbeat.replace("20240101", day))
            .await
            .unwrap();
        bench.request().await.answer(duplicate());
        assert!(timeout(LIMIT, sender.next()).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn what_a_sender_wrote_is_stored_although_it_left_without_its_replies() {
    let mut bench = Bench::new(InboundConfig::default());
    let mut sender = listen_in_memory(&bench)();
    for number in 1..=10 {
        sender.send(message(&number.to_string())).await.unwrap();
    }
    drop(sender);
    for number in 1..=10 {
        let request = bench.request().await;
        assert_eq!(request.payload, message(&number.to_string()));
        request.accept(number);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_never_closes_its_connections_locks_nobody_out() {
    let mut bench = Bench::new(InboundConfig::default());
    let connect = listen_in_memory(&bench);
    let mut abandoned = Vec::new();
    for number in 1..=150 {
        let mut sender = connect();
        sender.send(unanswered(&number.to_string())).await.unwrap();
        bench.request().await.accept(number);
        abandoned.push(sender);
    }
    assert!(abandoned[0].next().await.is_none());
    assert!(is_silent(&mut abandoned[99]).await);
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_only_seems_to_wait_loses_nothing_to_its_unread_replies() {
    let mut bench = Bench::new(InboundConfig::default());
    let mut sender = listen_in_memory(&bench)();
    // These replies are more than the connection's buffer holds.
    for _ in 0..1_000 {
        sender.send(unanswered("1")).await.unwrap();
        bench.request().await.answer(duplicate());
        sleep(Duration::from_secs(60)).await;
    }
    let mut replies = 0;
    while timeout(SILENCE, sender.next())
        .await
        .is_ok_and(|reply| reply.is_some())
    {
        replies += 1;
    }
    assert!((1..1_000).contains(&replies), "{replies}");
}
