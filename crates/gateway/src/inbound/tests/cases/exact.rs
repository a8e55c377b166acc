//! The inputs of `mllp_cases`, sent as they are.

use super::*;
use crate::config::{FieldName, MessageIdentity};
use ordo_test_support::mllp_cases::case;

async fn is_accepted(name: &str, ids: &[&str]) -> Exchange {
    let bytes = case(name);
    let exchange = Exchange::of(&bytes, MessageConfig::default(), ids.len()).await;
    assert_eq!(exchange.codes(), accepts(ids), "{name}");
    // Passed on as it came.
    for payload in &exchange.payloads {
        assert!(bytes.windows(payload.len()).any(|window| window == payload));
        assert!(payload.len() > 100, "{name}");
    }
    assert_eq!(exchange.refusals, []);
    exchange
}

#[tokio::test]
async fn framing_faults_that_are_understood_are_forgiven() {
    is_accepted("in-01-frames-ended-fs-cr-lf", &["A0", "A1", "A2"]).await;
    is_accepted("in-02-crlf-before-first-vt", &["D0"]).await;
    is_accepted("in-03-nul-between-frames", &["C0", "C1"]).await;
    is_accepted("in-04-fs-without-cr", &["F1", "F2"]).await;
}

#[tokio::test]
async fn a_mark_before_the_header_is_passed_on_and_not_read() {
    let exchange = is_accepted("in-05-bom-inside-frame", &["G0"]).await;
    assert!(exchange.payloads[0].starts_with(b"\xef\xbb\xbfMSH|"));
}

#[tokio::test]
async fn two_messages_in_a_frame_are_refused_or_split_and_never_one() {
    let bytes = case("in-07-two-msh-in-a-frame");
    let refused = Exchange::of(&bytes, MessageConfig::default(), 1).await;
    assert_eq!(refused.codes(), [(AckCode::ApplicationReject, "J0")]);
    assert!(refused.replies[0].2.contains("holds 2 messages"));
    assert!(refused.payloads.is_empty());
    assert_eq!(refused.refusals[0].control_id, "J0");
    let split = Exchange::of(&bytes, splitting(), 2).await;
    assert_eq!(split.codes(), accepts(&["J0", "J1"]));
    assert_eq!(split.payloads.concat(), bytes[1..bytes.len() - 2]);
}

#[tokio::test]
async fn a_sender_that_asks_for_an_application_reply_alone_gets_it() {
    let bytes = case("in-08-ne-al-without-msh10");
    let exchange = Exchange::of(&bytes, MessageConfig::default(), 1).await;
    assert_eq!(exchange.codes(), [(AckCode::ApplicationReject, "")]);
    assert_eq!(exchange.refusals.len(), 1);
    assert_eq!(
        exchange.refusals[0].reason,
        "MSH-10 message control id is missing"
    );
    assert_eq!(exchange.refusals[0].interface, "RAD");
    assert!(exchange.refusals[0].peer.starts_with("127.0.0.1:"));
}

#[tokio::test]
async fn utf_16_is_refused_by_its_name() {
    let bytes = case("in-09-utf16le-without-bom");
    let exchange = Exchange::of(&bytes, MessageConfig::default(), 1).await;
    assert_eq!(exchange.codes(), [(AckCode::ApplicationReject, "")]);
    assert!(exchange.replies[0].2.contains("UTF-16"));
}

#[tokio::test]
async fn a_name_in_a_set_of_two_bytes_shifts_no_field() {
    let bytes = case("in-10-msh4-iso2022jp");
    is_accepted("in-10-msh4-iso2022jp", &["V1"]).await;
    // MSH-18 names no set, so the listener does.
    let silent = String::from_utf8(bytes).unwrap().replace("~ISO IR87", "");
    let messages = MessageConfig {
        charset: ordo_hl7::charset::Charset::named(b"ISO IR87"),
        ..MessageConfig::default()
    };
    let exchange = Exchange::of(silent.as_bytes(), messages, 1).await;
    assert_eq!(exchange.codes(), accepts(&["V1"]));
}

#[tokio::test]
async fn a_repetition_is_what_the_listener_says_it_is() {
    let bytes = case("in-11-same-msh10-new-msh7");
    let reading = |identity, ignored: &[&str]| MessageConfig {
        identity,
        ignored: Some(
            ignored
                .iter()
                .map(|name| FieldName::parse(name).unwrap())
                .collect(),
        ),
        ..MessageConfig::default()
    };
    let known_alike = async |messages| {
        let exchange = Exchange::of(&bytes, messages, 2).await;
        assert_ne!(exchange.payloads[0], exchange.payloads[1]);
        (
            exchange.ids[0] == exchange.ids[1],
            exchange.digests[0] == exchange.digests[1],
        )
    };
    // The same id with another digest is a conflict, which the cluster finds.
    assert_eq!(
        known_alike(reading(MessageIdentity::ControlId, &[])).await,
        (true, false)
    );
    assert_eq!(
        known_alike(reading(MessageIdentity::ControlId, &["MSH-7"])).await,
        (true, true)
    );
    let timed = known_alike(reading(MessageIdentity::ControlIdAndTime, &[])).await;
    assert!(!timed.0);
    assert!(!known_alike(reading(MessageIdentity::Content, &[])).await.0);
    assert_eq!(
        known_alike(reading(MessageIdentity::Content, &["MSH-7"])).await,
        (true, true)
    );
    assert!(
        !known_alike(reading(MessageIdentity::None, &["MSH-7"]))
            .await
            .0
    );
}
