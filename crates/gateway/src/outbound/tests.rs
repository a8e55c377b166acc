#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use super::*;

fn outbound() -> Outbound {
    let to = SendConfig {
        interface: "RAD".to_owned(),
        destination: "default".to_owned(),
        address: "127.0.0.1:1".to_owned(),
        ..SendConfig::default()
    };
    let limits = OutboundConfig {
        pause_min: Duration::from_secs(1),
        pause_max: Duration::from_secs(5),
        ..OutboundConfig::default()
    };
    Outbound::new(
        to,
        None,
        Denials::default(),
        limits,
        late_replies(),
        CancellationToken::new(),
        CancellationToken::new(),
    )
}

pub(super) fn late_replies() -> LateReplies {
    LateReplies::new(Metrics::new(), crate::refusals::Refusals::in_memory(), None)
}

/// Returns true if the metric has this count.
fn counts(outbound: &Outbound, what: &str, count: u64) -> bool {
    let session = format!("ordo_gateway_{what}_total{{interface=\"RAD\"}} {count}");
    outbound
        .metrics
        .text()
        .lines()
        .any(|found| found == session)
}

fn error() -> SendOutcome {
    SendOutcome::Acknowledged(Acknowledgement::Error {
        code: AckCode::ApplicationError,
        text: "busy".to_owned(),
    })
}

fn nothing(reason: &str) -> SendOutcome {
    SendOutcome::Nothing {
        reason: reason.to_owned(),
        sent: true,
    }
}

pub(super) fn at(sequence: u64) -> Position {
    Position {
        interface_id: ordo_client::Uuid::nil(),
        incarnation: 1,
        sequence,
    }
}

pub(super) fn outgoing(sequence: u64) -> Message {
    Message {
        interface: "RAD".into(),
        destination: "default".into(),
        position: at(sequence),
        epoch: 1,
        repeats: 0,
    }
}

#[test]
fn the_reply_decides_the_answer() {
    let mut outbound = outbound();
    assert_eq!(
        outbound.judge(
            SendOutcome::Acknowledged(Acknowledgement::Accepted),
            at(1),
            0,
            0
        ),
        Answer::Ack
    );
    let after = Duration::from_secs(1);
    assert_eq!(
        outbound.judge(error(), at(1), 0, 0),
        Answer::retry(after, "the receiver answered AE: busy")
    );
    let rejected = SendOutcome::Acknowledged(Acknowledgement::Rejected {
        code: AckCode::CommitReject,
        text: String::new(),
    });
    assert_eq!(
        outbound.judge(rejected, at(1), 0, 0),
        Answer::reject("the receiver answered CR without a reason")
    );
    let unsendable = SendOutcome::Unsendable {
        reason: "not HL7".to_owned(),
    };
    assert_eq!(
        outbound.judge(unsendable, at(1), 0, 0),
        Answer::reject("not HL7")
    );
    assert_eq!(
        outbound.judge(nothing("no connection"), at(1), 0, 0),
        Answer::unavailable_sent(after, "127.0.0.1:1: no connection")
    );
    let unanswered = SendOutcome::Unanswered {
        reason: "committed, unanswered".to_owned(),
    };
    let after = Duration::from_secs(2);
    let held = Answer::Unavailable {
        after,
        sent: true,
        hold: true,
        reason: "committed, unanswered".to_owned(),
    };
    assert_eq!(outbound.judge(unanswered, at(1), 0, 0), held);
    assert!(counts(&outbound, "unanswered", 1));
}

#[test]
fn pauses_grow_until_the_receiver_speaks_and_with_each_attempt() {
    let mut outbound = outbound();
    let mut pause = |outcome, attempts| match outbound.judge(outcome, at(1), attempts, 0) {
        Answer::Unavailable { after, .. } | Answer::Retry { after, .. } => after.as_secs(),
        other => panic!("{other:?}"),
    };
    assert_eq!([(); 4].map(|()| pause(nothing(""), 0)), [1, 2, 4, 5]);
    // An error counts as an attempt, a failure to reach the receiver does not.
    assert_eq!(
        [0, 1, 2, 3].map(|attempts| pause(error(), attempts)),
        [1, 2, 4, 5]
    );
    assert_eq!(pause(nothing(""), 3), 1);
}

#[test]
fn a_message_that_is_sent_again_and_again_is_reported_once() {
    let mut outbound = outbound();
    for earlier in 0..4 {
        outbound.judge(nothing(""), at(1), 0, earlier);
        assert_eq!(outbound.repeated, None);
    }
    let unsent = SendOutcome::Nothing {
        reason: String::new(),
        sent: false,
    };
    outbound.judge(unsent, at(1), 0, 4);
    assert_eq!(outbound.repeated, None);
    outbound.judge(nothing(""), at(1), 0, 4);
    assert_eq!(outbound.repeated, Some(at(1)));
    // Another gateway tried it before.
    outbound.judge(nothing(""), at(2), 0, 9);
    assert_eq!(outbound.repeated, Some(at(2)));
    assert!(counts(&outbound, "repeat_alarms", 2));
}

#[test]
fn a_destination_is_held_after_many_repeats_only_where_that_is_configured() {
    for hold_after_repeats in [false, true] {
        let mut outbound = outbound();
        outbound.hold_after_repeats = hold_after_repeats;
        let mut holds = |outcome, earlier| match outbound.judge(outcome, at(1), 0, earlier) {
            Answer::Unavailable { hold, .. } => hold,
            other => panic!("{other:?}"),
        };
        assert!(!holds(nothing(""), 3));
        assert_eq!(holds(nothing(""), 4), hold_after_repeats);
        // Resumed by an operator: held again only once it was sent.
        let unsent = SendOutcome::Nothing {
            reason: String::new(),
            sent: false,
        };
        assert!(!holds(unsent, 5));
        assert_eq!(holds(nothing(""), 5), hold_after_repeats);
    }
}

/// The result of a try that a receiver answered with this code and error code.
fn replied(code: &str, error: u16) -> SendOutcome {
    let reply = format!("MSH|^~\\&|LIS\rMSA|{code}|1|why\rERR|||{error}|E\r");
    let ack = ordo_hl7::ack::ReceivedAck::read(reply.as_bytes());
    SendOutcome::Acknowledged(ack.unwrap().into())
}

#[test]
fn negative_replies_mean_what_the_configuration_says() {
    use OnReply::{Reject, Retry, Unavailable};
    for (on_ae, on_ar, expected) in [
        (
            Retry,
            None,
            [Retry, Retry, Reject, Unavailable, Unavailable],
        ),
        (Retry, Some(Reject), [Retry, Retry, Reject, Reject, Reject]),
        (
            Reject,
            Some(Unavailable),
            [Reject, Reject, Unavailable, Unavailable, Unavailable],
        ),
        (
            Unavailable,
            Some(Retry),
            [Unavailable, Unavailable, Retry, Retry, Retry],
        ),
    ] {
        let mut outbound = outbound();
        (outbound.to.on_ae, outbound.to.on_ar) = (on_ae, on_ar);
        let replies = [
            ("AE", 207),
            ("CE", 101),
            ("AR", 101),
            ("AR", 207),
            ("CR", 206),
        ];
        let meaning = |(code, error)| match outbound.judge(replied(code, error), at(1), 0, 0) {
            Answer::Ack => panic!("{code} was acknowledged"),
            Answer::Retry { .. } => Retry,
            Answer::Reject { .. } => Reject,
            Answer::Unavailable { .. } => Unavailable,
        };
        assert_eq!(replies.map(meaning), expected, "{on_ae:?} {on_ar:?}");
    }
}

#[test]
fn an_outage_that_the_receiver_reports_lengthens_the_pause_and_is_no_repeat() {
    let mut outbound = outbound();
    outbound.hold_after_repeats = true;
    for seconds in [1, 2, 4, 5] {
        let after = Duration::from_secs(seconds);
        assert_eq!(
            outbound.judge(replied("AR", 207), at(1), 0, 9),
            Answer::unavailable(after, "127.0.0.1:1: the receiver answered AR: why")
        );
    }
    assert!(counts(&outbound, "unavailable", 4));
}
