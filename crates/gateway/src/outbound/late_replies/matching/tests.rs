use ordo_client::proto::AwaitedReply;

use super::*;
use crate::outbound::late_replies::Hint;
use crate::outbound::reply::{Reply, party_hash};

/// A message of this ward, with the replier of its commit; 0 if it had none.
fn message(destination: &str, ward: &str, replier_hash: u32) -> AwaitingMessage {
    let awaited = AwaitedReply {
        sender_hash: party_hash(b"HIS", ward.as_bytes()),
        replier_hash,
        is_addressed: replier_hash != 0,
        ..Default::default()
    };
    AwaitingMessage {
        destination: destination.to_owned(),
        awaited: Some(awaited),
        ..Default::default()
    }
}

/// The laboratory's reply to ward A, at a listener.
fn rejection() -> LateReply {
    let reply = Reply::read(b"MSH|^~\\&|LIS|LAB|HIS|A|1||ACK|1|P|2.5\rMSA|AR|1\r", None).unwrap();
    LateReply {
        reply,
        origin: None,
        hint: None,
        is_resent: false,
        rival: None,
    }
}

fn meaning(messages: &[&AwaitingMessage], more: bool, lookups: u32) -> Meaning {
    let late = rejection();
    let mut found = AwaitingMessages {
        messages: messages.iter().copied().cloned().collect(),
        more,
    };
    late.narrow(&mut found, |message| message.destination != "foreign");
    late.meaning(found, lookups, false)
}

#[test]
fn other_receivers_messages_neither_take_a_reply_nor_hide_its_message() {
    let committed = message("lis", "A", party_hash(b"LIS", b"LAB"));
    let found = [
        &message("archive", "A", 0),
        &message("foreign", "A", 0),
        &committed,
        &message("foreign", "B", 0),
    ];
    assert_eq!(
        meaning(&found, true, LOOKUPS_SETTLED),
        Meaning::One(committed.clone())
    );
}

#[test]
fn a_twin_counts_while_its_acknowledgment_may_be_under_way_and_after_its_withdrawal() {
    let committed = message("lis", "A", party_hash(b"LIS", b"LAB"));
    let withdrawn = message("lis", "A", WITHDRAWN);
    assert_eq!(meaning(&[&committed], false, 1), Meaning::Open);
    assert_eq!(
        meaning(&[&withdrawn, &committed], false, LOOKUPS_SETTLED),
        Meaning::Several(vec![committed, withdrawn])
    );
}

#[test]
fn a_reply_on_its_messages_connection_is_stored_at_once_unless_that_had_a_twin() {
    let committed = message("lis", "A", party_hash(b"LIS", b"LAB"));
    for (has_twin, expected) in [
        (false, Meaning::One(committed.clone())),
        (true, Meaning::Open),
    ] {
        let mut late = rejection();
        late.hint = Some(Hint {
            message: committed.clone(),
            addressee: Some(late.reply.addressee),
            is_certain: false,
            has_twin,
            is_news: true,
            was_committed: true,
        });
        let found = AwaitingMessages {
            messages: vec![committed.clone()],
            more: false,
        };
        assert_eq!(late.meaning(found, 1, false), expected);
    }
}
