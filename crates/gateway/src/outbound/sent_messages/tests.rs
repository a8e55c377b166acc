#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use ordo_demo::lab::reply;
use ordo_hl7::msh::Msh;
use proptest::prelude::*;

use super::*;
use crate::outbound::sent_history::SentHistory;
use crate::outbound::tests::{at, outgoing};

const LONG: &str = "LONGER-CONTROL-ID-0001";

/// Expectation for MSH-15 and MSH-16 `AL`: CA settles.
fn expect() -> Expect {
    let msh = Msh::scan(b"MSH|^~\\&|A|B|C|D|||ORM|1|P|2.5|||AL|AL").unwrap();
    Expect::of(&msh, None)
}

fn connect(history: &SentHistory, matching: Match) -> SentMessages {
    SentMessages::new(matching, history.connect("lab:2575"))
}

fn commit(connection: &mut SentMessages, sequence: u64, id: &str) {
    connection.sent(outgoing(sequence), id.as_bytes(), expect());
    assert_eq!(
        receive(connection, AckCode::CommitAccept, id),
        settles(sequence)
    );
}

/// The sequence that a late AR is reported for; `None` if it is reported as unmatched.
fn reject(connection: &mut SentMessages, id: &str) -> Option<u64> {
    match receive(connection, AckCode::ApplicationReject, id) {
        Reply::Follows(note) | Reply::Unmatched(_, note) => {
            note.message.map(|it| it.position.sequence)
        }
        other => panic!("{id}: {other:?}"),
    }
}

fn sent_messages(matching: Match, ids: &[&str]) -> SentMessages {
    let mut sent_messages = connect(&SentHistory::default(), matching);
    for (id, sequence) in ids.iter().zip(1..) {
        assert!(sent_messages.can_tell(id.as_bytes()), "{id}");
        sent_messages.sent(outgoing(sequence), id.as_bytes(), expect());
    }
    sent_messages
}

fn receive(sent_messages: &mut SentMessages, code: AckCode, msa_2: &str) -> Reply {
    sent_messages.receive(&reply(code, msa_2.as_bytes()))
}

fn settles(sequence: u64) -> Reply {
    Reply::Settles(at(sequence), Acknowledgement::Accepted)
}

fn unrecognized(reply: Reply) -> String {
    match reply {
        Reply::Unrecognized(why) | Reply::Unmatched(why, _) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_second_late_rejection_is_reported_unless_it_is_the_same() {
    let mut connection = sent_messages(Match::Strict, &[]);
    commit(&mut connection, 1, "A");
    for (order, is_new) in [(1, true), (1, false), (2, true)] {
        let reply = format!("MSH|^~\\&|||||||ORL|{is_new}|P|2.5\rMSA|AA|A\rORC|UA|{order}\r");
        assert_eq!(
            matches!(connection.receive(reply.as_bytes()), Reply::Follows(_)),
            is_new
        );
    }
}

#[test]
fn a_reply_to_a_message_as_it_was_before_an_edit_settles_nothing() {
    let mut sent_messages = sent_messages(Match::Strict, &["A"]);
    sent_messages.sent(outgoing(1), b"B", expect());
    let (accept, reject) = (AckCode::ApplicationAccept, AckCode::ApplicationReject);
    assert_eq!(receive(&mut sent_messages, accept, "A"), Reply::Repeated);
    let rejected = receive(&mut sent_messages, reject, "B");
    assert!(
        matches!(rejected, Reply::Settles(position, Acknowledgement::Rejected { .. }) if position == at(1)),
        "{rejected:?}"
    );
}

#[test]
fn what_cannot_be_taken_says_what_came_and_which_setting_would_take_it() {
    use Match::{Any, Lenient, Strict};
    let accept = AckCode::ApplicationAccept;
    let cut = &LONG[..20];
    for (matching, msa_2, expected) in [
        (
            Strict,
            "",
            "MSA-2 of the reply is empty; match = \"lenient\" would accept it",
        ),
        (
            Strict,
            cut,
            "MSA-2 of the reply is MSH-10 cut to 20 characters; match = \"lenient\" would accept it",
        ),
        (
            Strict,
            " LONGER-CONTROL-ID-0001 ",
            "MSA-2 of the reply is MSH-10 with different surrounding spaces; match = \"lenient\" would accept it",
        ),
        (
            Strict,
            "X",
            "the reply acknowledges another message (MSA-2 is not MSH-10); match = \"any\" would accept it",
        ),
        (
            Lenient,
            "X",
            "the reply acknowledges another message (MSA-2 is not MSH-10); match = \"any\" would accept it",
        ),
        (
            Lenient,
            "LONGER",
            "the reply acknowledges another message (MSA-2 is not MSH-10); match = \"any\" would accept it",
        ),
    ] {
        let mut sent_messages = sent_messages(matching, &[LONG]);
        assert_eq!(
            unrecognized(receive(&mut sent_messages, accept, msa_2)),
            expected
        );
    }
    for (matching, msa_2) in [
        (Lenient, ""),
        (Lenient, cut),
        (Lenient, " LONGER-CONTROL-ID-0001 "),
        (Any, "X"),
        (Any, ""),
    ] {
        let mut sent_messages = sent_messages(matching, &[LONG]);
        assert_eq!(
            receive(&mut sent_messages, accept, msa_2),
            settles(1),
            "{matching:?} {msa_2:?}"
        );
    }
    let lower = b"MSH|^~\\&|LIS\rMSA|aa|LONGER-CONTROL-ID-0001\r";
    let why = "MSA-1 of the reply is in lower case; match = \"lenient\" would accept it";
    assert_eq!(
        unrecognized(sent_messages(Strict, &[LONG]).receive(lower)),
        why
    );
    assert_eq!(sent_messages(Lenient, &[LONG]).receive(lower), settles(1));
    for (matching, msa_2, expected) in [
        (
            Lenient,
            "",
            "MSA-2 of the reply is empty, and it may refer to another message sent on this connection",
        ),
        (
            Any,
            "X",
            "MSA-2 of the reply is not MSH-10, and it may refer to another message sent on this connection",
        ),
    ] {
        let mut sent_messages = sent_messages(matching, &["1", "2"]);
        assert_eq!(
            unrecognized(receive(&mut sent_messages, accept, msa_2)),
            expected
        );
        assert!(sent_messages.is_nameless());
    }
    let why = "the receiver sent a reply before any message";
    assert_eq!(
        unrecognized(receive(&mut sent_messages(Any, &[]), accept, "1")),
        why
    );
}

#[test]
fn ids_that_could_not_be_distinguished_are_not_sent_on_one_connection() {
    let alike = "LONGER-CONTROL-ID-0002";
    for (matching, is_distinct) in [
        (Match::Strict, true),
        (Match::Lenient, false),
        (Match::Any, false),
    ] {
        let sent_messages = sent_messages(matching, &["1", LONG]);
        assert!(!sent_messages.can_tell(LONG.as_bytes()));
        assert_eq!(sent_messages.can_tell(alike.as_bytes()), is_distinct);
        assert_eq!(sent_messages.can_tell(b" 1"), is_distinct);
        assert!(sent_messages.can_tell(b"3") && !sent_messages.can_tell(b""));
    }
    assert!(sent_messages(Match::Any, &[]).can_tell(b"\"\""));
}

#[test]
fn a_reply_is_for_the_message_it_names_and_counts_once() {
    let (commit, accept) = (AckCode::CommitAccept, AckCode::ApplicationAccept);
    for matching in [Match::Strict, Match::Lenient, Match::Any] {
        let mut sent_messages = sent_messages(matching, &["1", "2", "3"]);
        assert_eq!(receive(&mut sent_messages, accept, "2"), settles(2));
        assert_eq!(receive(&mut sent_messages, accept, "2"), Reply::Repeated);
        assert_eq!(receive(&mut sent_messages, commit, "1"), settles(1));
        assert_eq!(receive(&mut sent_messages, commit, "1"), Reply::Repeated);
        assert!(sent_messages.is_followed());
        let note = Note {
            message: Some(outgoing(1)),
            is_rejection: false,
            code: accept,
            text: String::new(),
            frame: Default::default(),
        };
        assert_eq!(
            receive(&mut sent_messages, accept, "1"),
            Reply::Follows(note.clone())
        );
        assert!(!sent_messages.is_followed());
        let refused = Note {
            code: AckCode::ApplicationError,
            is_rejection: true,
            ..note
        };
        assert_eq!(
            receive(&mut sent_messages, refused.code, "1"),
            Reply::Follows(refused.clone())
        );
        assert_eq!(
            receive(&mut sent_messages, refused.code, "1"),
            Reply::Repeated
        );
        let error = Acknowledgement::Error {
            code: refused.code,
            text: String::new(),
        };
        assert_eq!(
            receive(&mut sent_messages, refused.code, "3"),
            Reply::Settles(at(3), error)
        );
        assert_eq!(receive(&mut sent_messages, accept, "3"), Reply::Repeated);
    }
}

#[test]
fn answered_messages_displace_no_pending_one_and_beyond_the_bound_a_rejection_is_unmatched() {
    let mut connection = connect(&SentHistory::bounded(2, 3), Match::Lenient);
    for (id, sequence) in ["1", "2", LONG, "4"].into_iter().zip(1..) {
        commit(&mut connection, sequence, id);
    }
    for sequence in 5..200 {
        commit(&mut connection, sequence, &sequence.to_string());
        receive(
            &mut connection,
            AckCode::ApplicationAccept,
            &sequence.to_string(),
        );
    }
    assert_eq!(connection.recent.len(), RECENT_MAX);
    assert!(!connection.can_tell(b"2") && connection.is_followed());
    let ids = ["1", " 2", "LONGER-CONTROL-ID-0002", &LONG[..20], "4", "5"];
    assert_eq!(
        ids.map(|id| reject(&mut connection, id)),
        [None, Some(2), None, Some(3), Some(4), None]
    );
    assert!(!connection.is_followed());
}

#[test]
fn across_connections_only_an_exact_and_unique_id_matches_and_nothing_is_settled() {
    for matching in [Match::Strict, Match::Lenient, Match::Any] {
        let history = SentHistory::default();
        for (id, sequence) in [("A", 1), ("A", 1), ("B", 2), ("B", 3), (LONG, 4), ("C", 5)] {
            commit(&mut connect(&history, matching), sequence, id);
        }
        let mut other_receiver = SentMessages::new(matching, history.connect("other:2575"));
        assert_eq!(reject(&mut other_receiver, "A"), None);
        let mut busy = connect(&history, matching);
        busy.sent(outgoing(6), b"D", expect());
        let mut idle = connect(&history, matching);
        assert_eq!(
            [" A", &LONG[..20], "D"].map(|id| reject(&mut idle, id)),
            [None; 3]
        );
        assert_eq!(
            ["A", "B", LONG].map(|id| reject(&mut busy, id)),
            [Some(1), None, Some(4)]
        );
        assert_eq!(receive(&mut busy, AckCode::CommitAccept, "D"), settles(6));

        // Sequence 5 is still owed a reply with this id.
        idle.sent(outgoing(7), b"C", expect());
        assert_eq!(reject(&mut idle, "C"), None);
        assert_eq!(receive(&mut idle, AckCode::CommitAccept, "C"), settles(7));
        assert_eq!(reject(&mut idle, "C"), None);
        // Sequence 1 has had its reply, and sequence 6 still has its connection.
        commit(&mut idle, 8, "A");
        commit(&mut idle, 9, "D");
        assert_eq!(
            ["A", "D"].map(|id| reject(&mut idle, id)),
            [Some(8), Some(9)]
        );
    }
}

#[test]
fn characters_are_counted_as_receivers_count_them() {
    let id = "Überweisung-0000000000-1";
    let bytes = &id.as_bytes()[..20];
    let characters = id.chars().take(20).collect::<String>();
    assert!(is_alike(bytes, id.as_bytes()) && is_alike(characters.as_bytes(), id.as_bytes()));
    assert!(!is_alike(&bytes[..19], id.as_bytes()) && !is_alike(b"", id.as_bytes()));
    assert!(!is_alike(b"12345678901234567890", b"1234567890123456789"));
}

proptest! {
    /// The receiver repeats everything any number of times, as late as it likes, and names messages in its own way.
    #[test]
    fn no_reply_settles_another_message_than_the_one_it_is_for(
        matching in prop_oneof![Just(Match::Strict), Just(Match::Lenient), Just(Match::Any)],
        steps in proptest::collection::vec((any::<bool>(), 0..6_usize, 0..5_usize), 1..60),
    ) {
        let ids = ["A", " A", "AB", LONG, "LONGER-CONTROL-ID-0002", ""];
        let mut sent_messages = connect(&SentHistory::default(), matching);
        let mut sent: Vec<&str> = Vec::new();
        let mut settled = Vec::new();
        for (sends, which, names) in steps {
            if sends {
                let id = ids[which];
                let strict_needs_one = matching == Match::Strict && is_blank(id.as_bytes());
                if !strict_needs_one && sent_messages.can_tell(id.as_bytes()) && !sent_messages.is_nameless() {
                    sent.push(id);
                    sent_messages.sent(outgoing(sent.len() as u64), id.as_bytes(), expect());
                }
            } else if let Some(id) = sent.get(which) {
                let cut = &id[..id.len().min(20)];
                let msa_2 = [*id, cut, &format!("{id} "), "", "0"][names].to_owned();
                let code = AckCode::ApplicationAccept;
                if let Reply::Settles(position, _) = receive(&mut sent_messages, code, &msa_2) {
                    prop_assert_eq!(position, at(which as u64 + 1));
                    prop_assert!(!settled.contains(&which));
                    settled.push(which);
                }
            }
        }
    }
}

#[test]
fn an_accept_keeps_its_text_and_its_err_segment() {
    let said = |msa: &str| format!("MSH|^~\\&|LIS|LAB|HIS|WARD|1||ACK|9|P|2.5\rMSA|{msa}\r");
    let remarked = |code, text: &str| Acknowledgement::Remarked {
        code,
        text: text.to_owned(),
    };
    for (msa, text) in [
        ("AA|7|filed twice", "filed twice"),
        ("AA|7\rERR|||102|W", "ERR 102 W"),
        ("AA|7\rORC|OK|1|F7", "with further segments"),
        (
            "AA|7\rERR|||0|I||||a\rERR|||101|E||||b\rERR|||102|W||||c",
            "b (ERR 101 E)",
        ),
        ("AA|7\rERR|||0^ok|I||||bed unknown", "bed unknown (ERR 0 I)"),
    ] {
        assert_eq!(
            sent_messages(Match::Strict, &["7"]).receive(said(msa).as_bytes()),
            Reply::Settles(at(1), remarked(AckCode::ApplicationAccept, text))
        );
    }

    // In original mode a CA is not final, and what it said stands if nothing more is said.
    let original = Msh::scan(b"MSH|^~\\&|A|B|C|D|||ORM|7|P|2.5").unwrap();
    let committed = || {
        let mut sent = sent_messages(Match::Strict, &[]);
        sent.sent(outgoing(1), b"7", Expect::of(&original, None));
        let commit = sent.receive(said("CA|7|queued").as_bytes());
        assert_eq!(commit, Reply::Commits(at(1)));
        sent
    };
    let queued = remarked(AckCode::CommitAccept, "queued");
    assert_eq!(committed().take_for_accepted(at(1)), queued);
    assert_eq!(
        committed().receive(said("AA|7").as_bytes()),
        Reply::Settles(at(1), queued)
    );
}
