use DeliveryState::{Delivered, Failed, Waiting};

use super::*;

fn result(
    state: DeliveryState,
    by: Decider,
    reply: ReplyKind,
    times_sent: u32,
) -> proto::DeliveryResult {
    proto::DeliveryResult {
        destination: "lab".into(),
        state: state.into(),
        decided_by: by.into(),
        reply: reply.into(),
        times_sent,
        ..Default::default()
    }
}

fn said(results: &[proto::DeliveryResult], only: &str) -> String {
    let results: Vec<_> = results.iter().map(DeliveryResult::from).collect();
    let answer = ReceiverAnswer::most_significant(&results, only);
    answer.map_or_else(String::new, |it| format!("{}: {}", it.kind, it.text))
}

#[test]
fn nothing_is_attributed_to_the_receiver_that_it_did_not_say() {
    use Decider::{AttemptLimit, Consumer, Operator, Receiver, Stage, Unknown, Unspecified};
    use ReplyKind::{Accepted, Error, None};
    let check = |state, by, reply, sent, expected: &str| {
        assert_eq!(said(&[result(state, by, reply, sent)], ""), expected);
    };
    check(Delivered, Receiver, Accepted, 1, "accepted: accepted");
    check(
        Delivered,
        Receiver,
        Accepted,
        3,
        "accepted: accepted (sent 3 times)",
    );
    let silent =
        "unavailable: lab did not answer (sent once; counted as delivered by the consumer)";
    check(Delivered, Consumer, None, 1, silent);
    check(
        Waiting,
        Unspecified,
        None,
        13,
        "unavailable: lab did not answer (sent 13 times)",
    );
    check(Waiting, Unspecified, None, 0, "");
    let skipped = "unavailable: lab did not answer (sent 2 times; given up by an operator)";
    check(Failed, Operator, None, 2, skipped);
    check(
        Failed,
        Consumer,
        None,
        0,
        "unavailable: not sent to lab (given up by the consumer)",
    );
    let tired = "retry: lab asked for a retry (sent 5 times; given up by the limit on attempts)";
    check(Failed, AttemptLimit, Error, 5, tired);
    check(Failed, Stage, None, 0, "");
    let old = "unknown: the record cannot tell what lab replied";
    check(Delivered, Unknown, ReplyKind::Unknown, 2, old);
    assert_eq!(said(&[], ""), "");
}

#[test]
fn a_refusal_comes_first_and_has_its_code_once() {
    let late = |text: &str| proto::DeliveryResult {
        code: "AR".into(),
        text: text.into(),
        is_late: true,
        needs_operator: true,
        ..result(Delivered, Decider::Receiver, ReplyKind::Rejected, 1)
    };
    let log = proto::DeliveryResult {
        destination: "log".into(),
        ..result(Delivered, Decider::Receiver, ReplyKind::Accepted, 1)
    };
    for text in ["no test", "AR: no test"] {
        assert_eq!(
            said(&[log.clone(), late(text)], ""),
            "rejected: lab rejected it after its delivery: AR: no test (needs an operator)"
        );
    }
    let both = [
        log,
        result(Waiting, Decider::Unspecified, ReplyKind::None, 0),
    ];
    assert_eq!(said(&both, ""), "waiting: lab has not answered yet");
    assert_eq!(said(&both, "log"), "accepted: accepted");
    assert_eq!(said(&both, "lab"), "");
}
