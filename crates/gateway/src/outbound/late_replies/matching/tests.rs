use super::*;
use crate::outbound::late_replies::ReplySource;
use crate::outbound::reply::{MllpReply, party_hash};

/// Reads a message such as `A1`: its ward and its sequence. The laboratory has committed it, named the ward, and owes a
/// reply. After a colon, `u` says that the commit named no ward, `w` that the message was withdrawn, `o` that its reply is
/// overdue, `d` that it is doubtful, and `n` that no reply is owed. With `a` it went to an archive that has committed it
/// under the laboratory's name, and with `f` to a receiver that cannot have replied.
fn message(text: &str) -> AwaitingMessage {
    let has = |flag: char| text[2..].contains(flag);
    let awaited = AwaitedReply {
        sender_hash: party_hash(b"HIS", &text.as_bytes()[..1]),
        replier_hash: if has('w') {
            WITHDRAWN_REPLIER
        } else {
            party_hash(b"LIS", b"LAB")
        },
        is_addressed: !has('u'),
        ..Default::default()
    };
    let destination = [('a', "archive"), ('f', "foreign")]
        .into_iter()
        .find(|(flag, _)| has(*flag));
    AwaitingMessage {
        interface_id: text.as_bytes()[..1].to_vec().into(),
        destination: destination.map_or("lis", |(_, name)| name).to_owned(),
        sequence: text[1..2].parse().unwrap(),
        awaited: Some(awaited),
        is_doubtful: has('d'),
        is_overdue: has('o'),
        is_owed: !"wan".chars().any(has),
        ..Default::default()
    }
}

fn messages(text: &str) -> Vec<AwaitingMessage> {
    text.split_whitespace().map(message).collect()
}

/// A rejection that names this ward. With evidence, it came on the connection of ward A's message 1.
fn rejection(ward: &str, evidence: Option<MatchEvidence>) -> LateReply {
    let frame = format!("MSH|^~\\&|LIS|LAB|HIS|{ward}|1||ACK|1|P|2.5\rMSA|AR|1\r");
    let mut late = LateReply::new(MllpReply::read(frame.as_bytes(), None).unwrap());
    late.hint = evidence.map(|evidence| MatchHint {
        message: message("A1"),
        addressee: (ward == "A").then_some(late.reply.addressee),
        evidence,
        adds_to_history: true,
        was_committed: true,
        is_withdrawn: false,
    });
    late.source = evidence.map(|_| ReplySource {
        to: Default::default(),
        interface: "A".into(),
    });
    late
}

fn decide(late: &mut LateReply, found: &str, lookups: u32) -> String {
    let mut found = AwaitingMessages {
        messages: messages(found),
        more: found.contains('+'),
    };
    late.narrow(&mut found, lookups, |message| {
        ["lis", "archive"]
            .into_iter()
            .find(|name| *name == message.destination)
    });
    let name = |message: &AwaitingMessage| {
        format!(
            "{}{}",
            char::from(message.interface_id[0]),
            message.sequence
        )
    };
    match late.resolve_match(found, lookups, false) {
        MatchResult::One(message) => name(&message),
        MatchResult::Several(messages) => format!(
            "one of {}",
            messages.iter().map(name).collect::<Vec<_>>().join(" ")
        ),
        other => format!("{other:?}"),
    }
}

#[test]
fn the_best_evidence_decides_what_a_reply_means() {
    use MatchEvidence::{Ambiguous, Likely, Unbroken};
    let settled = LOOKUPS_SETTLED;
    // The ward that the reply names, its connection's evidence, what the cluster has found, and at which lookup.
    for (ward, evidence, found, lookups, expected) in [
        ("A", Some(Likely), "", settled, "Undecided"),
        ("A", Some(Likely), "", LOOKUPS_MAX, "A1"),
        ("A", None, "", settled, "Undecided"),
        ("A", None, "", LOOKUPS_MAX, "Unknown"),
        ("A", None, "A1", 1, "Undecided"),
        ("A", None, "A1", settled, "A1"),
        ("A", Some(Likely), "A1", 1, "A1"),
        ("A", Some(Ambiguous), "A1", 1, "Undecided"),
        ("X", Some(Unbroken), "B1:u A1:u", 1, "A1"),
        ("X", Some(Unbroken), "B1:ud A1:u", settled, "one of A1 B1"),
        ("X", Some(Unbroken), "B1:udo A1:u", 1, "A1"),
        ("X", Some(Likely), "B1:u A1:u", settled, "one of A1 B1"),
        ("B", Some(Unbroken), "B1:u", settled, "B1"),
        ("X", Some(Likely), "B1:u+", settled, "one of A1 B1"),
        ("A", None, "A1:a A2:f A3 B1:f+", settled, "A3"),
        ("A", None, "A1:w A2", settled, "one of A2 A1"),
        ("A", None, "A1:o A2", settled, "A2"),
        ("A", None, "A1:d", settled, "one of A1"),
    ] {
        let meaning = decide(&mut rejection(ward, evidence), found, lookups);
        assert_eq!(meaning, expected, "{ward} {evidence:?} {found} {lookups}");
    }
    let mut repeated = rejection("A", Some(Unbroken));
    let hint = repeated.hint.as_mut().unwrap();
    hint.adds_to_history = false;
    hint.message.awaited = None;
    assert_eq!(decide(&mut repeated, "", 1), "Repetition");
}

#[test]
fn a_reply_without_a_ward_leaves_a_later_message_to_that_ones_own_reply() {
    for (at_last, expected) in [("B1:u", "B1"), ("C1:u", "Unknown")] {
        let mut late = rejection("X", None);
        assert_eq!(decide(&mut late, "", LOOKUPS_SETTLED), "Undecided");
        assert_eq!(decide(&mut late, "B1:u", LOOKUPS_SETTLED + 1), "Undecided");
        assert_eq!(decide(&mut late, at_last, LOOKUPS_MAX), expected);
    }
}

#[test]
fn owed_replies_that_look_alike_end_their_waits_together() {
    use WaitChange::{Closed, Doubtful, Unchanged};
    for (found, expected) in [
        ("A1 B1 C1", [Doubtful, Unchanged, Unchanged]),
        ("A1:d B1 C1", [Unchanged, Doubtful, Unchanged]),
        ("A1:d B1:d C1", [Closed, Closed, Closed]),
        ("A1:n B1 C1:nd", [Doubtful, Closed, Unchanged]),
        ("A1:n B1:n C1:n", [Closed, Doubtful, Doubtful]),
    ] {
        assert_eq!(count_reply(&messages(found)), expected, "{found}");
    }
}
