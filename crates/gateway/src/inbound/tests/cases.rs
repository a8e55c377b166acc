//! Kinds of input that real senders produce: variants of those in `mllp_cases`.

mod exact;

use super::*;
use crate::config::{BatchPolicy, KeyField, KeySource, ReplyCodes};

/// Sends an input and takes as many messages and replies as are expected, each message accepted.
struct Exchange {
    payloads: Vec<Bytes>,
    ids: Vec<Uuid>,
    digests: Vec<Option<[u8; 16]>>,
    replies: Vec<(AckCode, String, String)>,
    refusals: Vec<crate::refusals::Refused>,
}

impl Exchange {
    /// The sender keeps its side open; nothing may come beyond the replies.
    async fn of(bytes: &[u8], messages: MessageConfig, replies: usize) -> Self {
        let bench = Bench::reading(InboundConfig::default(), messages);
        let (mut bench, mut sender) = bench.with_sender().await;
        sender.get_mut().write_all(bytes).await.unwrap();
        let mut exchange = Self {
            payloads: Vec::new(),
            ids: Vec::new(),
            digests: Vec::new(),
            replies: Vec::new(),
            refusals: Vec::new(),
        };
        while exchange.replies.len() < replies {
            tokio::select! {
                request = bench.request() => exchange.accept(request),
                ack = reply(&mut sender) => {
                    let ack = ack.expect("a reply");
                    let id = String::from_utf8_lossy(&ack.control_id).into_owned();
                    exchange.replies.push((ack.code, id, ack.text));
                }
            }
        }
        assert!(bench.is_quiet().await && is_silent(&mut sender).await);
        exchange.refusals = bench.inbound.refusals.list();
        exchange
    }

    fn accept(&mut self, request: Request) {
        self.payloads.push(request.payload.clone());
        self.ids.push(request.id);
        self.digests.push(request.digest);
        request.accept(self.payloads.len() as u64);
    }

    fn codes(&self) -> Vec<(AckCode, &str)> {
        let codes = self
            .replies
            .iter()
            .map(|(code, id, _)| (*code, id.as_str()));
        codes.collect()
    }
}

fn accepts<'a>(ids: &[&'a str]) -> Vec<(AckCode, &'a str)> {
    ids.iter()
        .map(|id| (AckCode::ApplicationAccept, *id))
        .collect()
}

#[tokio::test]
async fn every_way_to_end_and_begin_a_frame_is_understood_in_every_place() {
    let order = |n: usize| message(&format!("RAD-{n}"));
    for before in [&b""[..], b"\r\n", b"\0", b"\xef\xbb\xbf", b"\n \t\r"] {
        for end in [&b"\x1c\r"[..], b"\x1c\n", b"\x1c\r\n", b"\x1c", b"\x1c\0"] {
            let frame = |n: usize| [before, b"\x0b", &order(n), end].concat();
            let bytes: Vec<u8> = (0..3).flat_map(frame).collect();
            let exchange = Exchange::of(&bytes, MessageConfig::default(), 3).await;
            assert_eq!(exchange.codes(), accepts(&["RAD-0", "RAD-1", "RAD-2"]));
            assert_eq!(exchange.payloads, [order(0), order(1), order(2)]);
        }
    }
}

fn splitting() -> MessageConfig {
    MessageConfig {
        batch: BatchPolicy::Split,
        ..MessageConfig::default()
    }
}

#[tokio::test]
async fn a_batch_is_answered_by_a_batch_and_each_of_its_messages_by_itself() {
    let orders: Vec<_> = (0..120).map(|n| message(&format!("RAD-{n}"))).collect();
    let bare = orders.concat();
    let bytes = framed(&bare);
    let exchange = Exchange::of(&bytes, splitting(), 120).await;
    assert_eq!(exchange.payloads, orders);
    let batch = [
        b"BHS|^~\\&|HIS|WARD|LIS|LAB|||||B7\r",
        &bare[..],
        b"BTS|120\r",
    ]
    .concat();
    let exchange = Exchange::of(&framed(&batch), MessageConfig::default(), 1).await;
    assert_eq!(exchange.codes(), [(AckCode::ApplicationReject, "RAD-0")]);
    assert!(exchange.replies[0].2.contains("of 120 messages"));

    let (mut bench, mut sender) = Bench::reading(InboundConfig::default(), splitting())
        .with_sender()
        .await;
    sender.send(Bytes::from(batch)).await.unwrap();
    for (n, order) in orders.iter().enumerate() {
        let request = bench.request().await;
        assert_eq!(request.payload, order);
        match n {
            7 => request.answer(refused(Reason::InvalidField, "no")),
            _ => request.accept(1),
        }
    }
    let reply = timeout(LIMIT, sender.next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    let text = String::from_utf8(reply.to_vec()).unwrap();
    let segments: Vec<_> = text.trim_end().split('\r').collect();
    assert!(segments[0].starts_with("BHS|^~\\&|LIS|LAB|HIS|WARD|") && segments[0].ends_with("|B7"));
    assert_eq!(segments.last(), Some(&"BTS|120"));
    let msas: Vec<_> = segments
        .iter()
        .filter(|segment| segment.starts_with("MSA"))
        .collect();
    assert_eq!(msas.len(), 120);
    assert_eq!((*msas[6], *msas[7]), ("MSA|AA|RAD-6", "MSA|AR|RAD-7|no"));
}

#[tokio::test]
async fn no_part_of_a_batch_that_is_cut_off_or_miscounted_is_accepted() {
    let first = message("B1");
    let second = message("B22");
    let within_control_id = second.windows(3).position(|id| id == b"B22").unwrap() + 2;
    let cases = [
        (&second[..], "BTS|5\r", "BTS-1 counts 5", &["B1", "B22"][..]),
        (&second[..100], "", "BHS has no BTS", &["B1", "B22"]),
        (&second[..within_control_id], "", "BHS has no BTS", &["B1"]),
    ];
    for (second, trailer, reason, ids) in cases {
        let bench = Bench::reading(InboundConfig::default(), splitting());
        let (mut bench, mut sender) = bench.with_sender().await;
        let batch = [b"BHS|^~\\&|HIS\r", &first[..], second, trailer.as_bytes()].concat();
        sender.send(Bytes::from(batch)).await.unwrap();
        let reply = timeout(LIMIT, sender.next()).await.unwrap();
        let reply = String::from_utf8(reply.unwrap().unwrap().to_vec()).unwrap();
        let msas = reply.split('\r').filter(|line| line.starts_with("MSA"));
        let msas: Vec<_> = msas.collect();
        assert_eq!(msas.len(), ids.len(), "{reply}");
        for (msa, id) in msas.into_iter().zip(ids) {
            assert!(msa.starts_with(&format!("MSA|AR|{id}|{reason}")), "{msa}");
            assert!(msa.ends_with("send the complete batch, with the same control ids"));
        }
        assert!(bench.is_quiet().await);
        assert_eq!(bench.inbound.refusals.list().len(), 1);
    }
}

#[tokio::test]
async fn a_shifted_header_is_refused_with_a_hint_and_never_under_a_wrong_control_id() {
    let cases: [(&[u8], &str, &str); 3] = [
        (b"\x83\x7c", "V1", "or in the gateway's charset setting"),
        (
            b"\x1b$BK|\x1b(B",
            "V1",
            "or in the gateway's charset setting",
        ),
        (b"WARD|3", "", "unescaped field separator"),
    ];
    for (facility, id, hint) in cases {
        let rest = b"|LIS|LAB|20240101||ORM^O01|V1|P|2.5\rPID|1\r";
        let order = [b"MSH|^~\\&|HIS|", facility, rest].concat();
        let exchange = Exchange::of(&framed(&order), MessageConfig::default(), 1).await;
        assert_eq!(exchange.codes(), [(AckCode::ApplicationReject, id)]);
        assert!(
            exchange.replies[0].2.ends_with(hint),
            "{:?}",
            exchange.replies
        );
        assert!(exchange.payloads.is_empty());
        assert_eq!(exchange.refusals[0].control_id, id);
    }
}

#[tokio::test]
async fn a_listener_refuses_in_its_codes_and_calls_no_permanent_refusal_an_outage() {
    for (reply_codes, expected) in [
        (ReplyCodes::Common, ["AR", "AR", "AE", "AR"]),
        (ReplyCodes::Standard, ["AE", "AE", "AR", "AE"]),
    ] {
        let messages = MessageConfig {
            reply_codes,
            ..MessageConfig::default()
        };
        let bench = Bench::reading(InboundConfig::default(), messages);
        let (mut bench, mut sender) = bench.with_sender().await;
        let mut replies = Vec::new();
        for reason in [
            Reason::TooLarge,
            Reason::InvalidField,
            Reason::UnknownInterface,
        ] {
            sender.send(message("R1")).await.unwrap();
            bench.request().await.answer(refused(reason, "no"));
            replies.push(reply(&mut sender).await.unwrap());
        }
        sender.send("not HL7").await.unwrap();
        replies.push(reply(&mut sender).await.unwrap());
        let codes: Vec<_> = replies.iter().map(|ack| ack.code.as_str()).collect();
        assert_eq!(codes, expected);
        let outages: Vec<_> = replies.iter().map(|ack| ack.is_outage).collect();
        assert_eq!(outages, [false, false, true, false]);
    }
}

#[tokio::test]
async fn control_characters_of_a_sender_reach_no_list_of_refusals() {
    let order = message("R\u{1b}[2J\u{7}\u{9b}1");
    let exchange = Exchange::of(&framed(&order), MessageConfig::default(), 1).await;
    let row = &exchange.refusals[0];
    assert_eq!(row.control_id, "R?[2J???1");
    assert!(!row.reason.contains(char::is_control), "{:?}", row.reason);
}

#[tokio::test]
async fn a_refusal_for_which_no_reply_is_wanted_leaves_a_row() {
    let order = message_in_mode("", "NE");
    let (bench, mut sender) = Bench::new(InboundConfig::default()).with_sender().await;
    sender.send(order).await.unwrap();
    assert!(is_silent(&mut sender).await);
    let rows = bench.inbound.refusals.list();
    assert_eq!(rows.len(), 1);
    assert_eq!(rows[0].reason, "MSH-10 message control id is missing");
}

#[tokio::test]
async fn a_message_has_the_key_that_its_listener_finds_in_it_and_none_overtakes_for_its_length() {
    let messages = MessageConfig {
        key: KeySource::Field(KeyField::parse("PID-3.1").unwrap()),
        ..MessageConfig::default()
    };
    let (mut bench, mut sender) = Bench::reading(InboundConfig::default(), messages)
        .with_sender()
        .await;
    let order = |id: u32, patient: &str| {
        format!("MSH|^~\\&|A|B|C|D|||ORM^O01|{id}|P|2.5\rPID|1||{patient}\r")
    };
    for (id, patient, key) in [(1, "4711^^^HOSP", "4711"), (2, "", "")] {
        sender.send(order(id, patient).as_str()).await.unwrap();
        let request = bench.request().await;
        assert_eq!(request.key, key);
        request.accept(id.into());
        let accepted = reply(&mut sender).await.unwrap();
        assert_eq!(accepted.code, AckCode::ApplicationAccept);
    }
    let long = order(3, &"9".repeat(256));
    sender.send(long.as_str()).await.unwrap();
    let refused = reply(&mut sender).await.unwrap();
    assert_eq!(refused.code, AckCode::ApplicationReject);
    assert!(
        refused.text.starts_with("PID-3.1 has 256 bytes"),
        "{}",
        refused.text
    );
}

#[tokio::test]
async fn the_default_key_refuses_nothing_and_changes_neither_id_nor_digest() {
    let long = "9".repeat(256);
    for (patient, key) in [("4711^^^HOSP", "4711"), ("", ""), (&long, "")] {
        let order = format!("MSH|^~\\&|A|B|C|D|||ORM^O01|1|P|2.5\rPID|1||{patient}\r");
        let mut known_by = Vec::new();
        for (source, key) in [(KeySource::default(), key), (KeySource::None, "")] {
            let messages = MessageConfig {
                key: source,
                ..MessageConfig::default()
            };
            let (mut bench, mut sender) = Bench::reading(InboundConfig::default(), messages)
                .with_sender()
                .await;
            sender.send(order.as_str()).await.unwrap();
            let request = bench.request().await;
            assert_eq!(request.key, key);
            known_by.push((request.id, request.digest));
        }
        assert_eq!(known_by[0], known_by[1]);
        let without_headers = ordo_wire::convert::digest(order.as_bytes(), &[]);
        assert_eq!(known_by[0].1, Some(without_headers.0));
    }
}

#[tokio::test]
async fn an_incoming_acknowledgement_is_passed_on_and_not_acknowledged() {
    let (mut bench, mut sender) = Bench::new(InboundConfig::default()).with_sender().await;
    for text in [
        "MSH|^~\\&|A|B|C|D|||ACK^O01|7|P|2.5\rMSA|AA|1\r",
        "MSH|^~\\&|A|B|C|D|||ORR^O02|8|P|2.5\rMSA|AA|1\r",
    ] {
        sender.send(text).await.unwrap();
        bench.request().await.accept(1);
        assert!(is_silent(&mut sender).await);
    }
}

#[tokio::test]
async fn a_response_that_asks_for_an_acknowledgement_gets_it() {
    let (mut bench, mut sender) = Bench::new(InboundConfig::default()).with_sender().await;
    let response = "MSH|^~\\&|A|B|C|D|||ORL^O22|7|P|2.5|||AL\rMSA|AA|1\r";
    sender.send(response).await.unwrap();
    bench.request().await.accept(1);
    assert_reply(&mut sender, AckCode::CommitAccept, "7").await;
}
