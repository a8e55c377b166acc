use super::*;

const FIRST: DeliveryGrant = DeliveryGrant {
    epoch: 1,
    interface_id: Uuid::from_bytes([5; 16]),
    incarnation: 1,
    has_breaker: false,
    expects_position: false,
    needs_evidence: false,
};

fn reply(sequence: u64) -> AnswerAck {
    AnswerAck {
        code: "AA".to_owned(),
        text: format!("about {sequence}"),
    }
}

fn grant(subscription: &SubscriptionState, epoch: u64, checkpoint: u64) {
    subscription.on_granted(&SubscriptionGranted {
        epoch,
        checkpoint,
        interface_id: vec![5; 16].into(),
        incarnation: 1,
        has_breaker: false,
        expects_position: false,
        needs_evidence: false,
    });
}

#[test]
fn what_is_acknowledged_after_it_came_again_under_the_next_grant_is_not_handled_again() {
    let subscription = SubscriptionState::new(1, SubscribeTo::interface("orders"));
    let deliver = |epoch| {
        grant(&subscription, epoch, 4);
        let deliveries = (5..=6).map(|sequence| v1::Delivery {
            sequence,
            ..v1::Delivery::default()
        });
        subscription.on_deliveries(epoch, deliveries.collect());
    };
    let next = || SubscriptionState::take_next(&mut subscription.state()).unwrap();
    deliver(1);
    let in_hand = next();
    subscription.stream_ended();
    deliver(2);
    subscription.ack(in_hand.grant, 4, 5, Some(reply(5)), None);
    assert_eq!(next().wire.sequence, 6);
    let mut answers = Vec::new();
    subscription.take_answers(&mut answers);
    assert_eq!((answers[0].epoch, answers[0].sequence), (2, 5));
    assert_eq!(answers[0].answer, Some(Kind::Ack(reply(5))));
}

#[test]
fn a_reply_that_was_sent_and_not_confirmed_is_sent_again_under_the_next_grant() {
    let subscription = SubscriptionState::new(1, SubscribeTo::interface("orders"));
    let position = || {
        subscription
            .subscribe(&Bytes::new(), "")
            .position
            .map(|it| it.sequence)
    };
    let replies = |epoch| {
        let deliveries = (2..=3).map(|sequence| v1::Delivery {
            sequence,
            ..v1::Delivery::default()
        });
        grant(&subscription, epoch, 1);
        subscription.on_deliveries(epoch, deliveries.collect());
        subscription.ack(FIRST, 2, 3, None, Some(ReceiverReply::default()));
        let mut answers = Vec::new();
        subscription.take_answers(&mut answers);
        subscription.stream_ended();
        answers
            .iter()
            .map(|it| (it.sequence, it.reply.is_some()))
            .collect::<Vec<_>>()
    };
    for epoch in [1, 2] {
        assert_eq!((replies(epoch), position()), (vec![(3, true)], Some(2)));
    }
    subscription.confirm_replies(3);
    assert_eq!(position(), Some(3));
}

#[test]
fn replies_stay_with_their_sequences_and_come_before_any_other_answer() {
    let subscription = SubscriptionState::new(1, SubscribeTo::interface("orders"));
    grant(&subscription, 1, 0);
    let deliveries = (1..=602).map(|sequence| v1::Delivery {
        sequence,
        ..v1::Delivery::default()
    });
    subscription.on_deliveries(1, deliveries.collect());
    for sequence in 1..=601 {
        subscription.ack(
            FIRST,
            sequence - 1,
            sequence,
            (sequence % 2 == 0).then(|| reply(sequence)),
            None,
        );
    }
    let reject = Kind::Reject(v1::AnswerReject::default());
    subscription
        .answer(FIRST, 601, 602, reject.clone(), None)
        .unwrap();

    let mut answers = Vec::new();
    assert!(subscription.take_answers(&mut answers));
    assert_eq!(answers.len(), FRAME_REPLIES_MAX);
    assert!(!subscription.take_answers(&mut answers));
    let replies = (2..=600).step_by(2).map(|at| (at, Kind::Ack(reply(at))));
    let expected = replies.chain([(601, Kind::Ack(AnswerAck::default())), (602, reject)]);
    let sent = answers
        .into_iter()
        .map(|it| (it.sequence, it.answer.unwrap()));
    assert_eq!(sent.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}

#[test]
fn a_consumer_that_was_late_asks_for_its_grant_again() {
    for reason in [Reason::Epoch, Reason::Replaced, Reason::NodeFull] {
        let subscription = SubscriptionState::new(1, SubscribeTo::interface("orders"));
        let ended = subscription.on_ended(reason, "no heartbeat for 6 s".to_owned());
        assert!(
            matches!(ended, SubscriptionEndAction::ResubscribeLater),
            "{reason:?}"
        );
    }
}

#[test]
fn a_held_message_is_the_next_only_under_a_later_grant_of_this_consumer() {
    let subscription = SubscriptionState::new(1, SubscribeTo::interface("orders"));
    let granted = |epoch, checkpoint| {
        grant(&subscription, epoch, checkpoint);
        subscription.held_status(FIRST, 5)
    };
    assert_eq!(
        subscription.held_status(FIRST, 5),
        HeldMessageStatus::Unknown
    );
    assert_eq!(
        granted(1, 4),
        HeldMessageStatus::Unknown,
        "it was answered under this"
    );
    assert_eq!(granted(2, 4), HeldMessageStatus::Next);
    subscription.stream_ended();
    assert_eq!(
        subscription.held_status(FIRST, 5),
        HeldMessageStatus::Unknown
    );
    subscription.wait_for_grant("another".to_owned());
    assert_eq!(subscription.held_status(FIRST, 5), HeldMessageStatus::Gone);
    assert_eq!(
        granted(5, 5),
        HeldMessageStatus::Gone,
        "an operator has skipped it"
    );
}

#[test]
fn nothing_from_before_a_restore_counts_for_the_same_sequence_after_it() {
    let subscription = SubscriptionState::new(1, SubscribeTo::interface("orders"));
    let presented = || subscription.subscribe(&Bytes::new(), "").position.unwrap();
    grant(&subscription, 1, 5);
    subscription.ack(FIRST, 5, 6, Some(reply(6)), None);
    subscription.stream_ended();
    // The position stops before 6, whose reply the node has not confirmed.
    assert_eq!((presented().incarnation, presented().sequence), (1, 5));
    assert_eq!(subscription.state().handled.unwrap().sequence, 6);
    let epoch = 77 << 24;
    subscription.on_granted(&SubscriptionGranted {
        epoch,
        checkpoint: 4,
        interface_id: vec![5; 16].into(),
        incarnation: 77,
        has_breaker: false,
        expects_position: false,
        needs_evidence: false,
    });
    assert!(subscription.is_revoked(1) && !subscription.is_revoked(epoch));
    assert_eq!(subscription.held_status(FIRST, 7), HeldMessageStatus::Gone);
    subscription.ack(FIRST, 6, 7, Some(reply(7)), None);
    assert!(subscription.state().replies.is_empty());
    // A second restore must still learn what the receiver has.
    assert_eq!((presented().incarnation, presented().sequence), (1, 5));
    let new = v1::Delivery {
        sequence: 5,
        ..v1::Delivery::default()
    };
    subscription.on_deliveries(epoch, vec![new]);
    let next = SubscriptionState::take_next(&mut subscription.state()).unwrap();
    subscription.ack(next.grant, 4, 5, None, None);
    assert_eq!((presented().incarnation, presented().sequence), (77, 5));
}

#[test]
fn a_relay_whose_look_ahead_was_accepted_presents_no_position_at_the_refused_head() {
    let subscription = SubscriptionState::new(1, SubscribeTo::interface("orders").relay());
    let look_ahead = |epoch| {
        grant(&subscription, epoch, 4);
        let later = v1::Delivery {
            sequence: 6,
            ..v1::Delivery::default()
        };
        subscription.on_deliveries(epoch, vec![later]);
        SubscriptionState::take_next(&mut subscription.state())
    };
    let later = look_ahead(2).unwrap();
    subscription.ack(later.grant, later.previous, 6, None, None);
    subscription.stream_ended();
    let presented = subscription.subscribe(&Bytes::new(), "").position;
    assert_eq!(presented.unwrap().sequence, 4);
    assert!(look_ahead(3).is_none(), "it is not sent again");
    let mut answers = Vec::new();
    subscription.take_answers(&mut answers);
    let answered: Vec<_> = answers.iter().map(|it| (it.epoch, it.sequence)).collect();
    assert_eq!(answered, [(3, 6)]);
}
