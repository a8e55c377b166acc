//! Refusals of client requests are short, however much a client sends.
#![allow(clippy::unwrap_used, reason = "tests")]

use ordo_core::limits::{DEFER_STATE_BYTES_MAX, HEADERS_MAX, KEY_BYTES_MAX, POSTPONE_MS_MAX};
use ordo_core::{InterfaceConfig, InterfaceId, MessageKey, Outcome, Report, StageConfig};
use ordo_wire::convert::{digest, interface_config_from_proto};
use ordo_wire::migration;
use ordo_wire::request::{CheckedIngest, edit_of, ingest_of, message_key_of, report_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason, work_report};
use uuid::Uuid;

/// Most bytes of a refusal's text: all headers of a response have 16 KiB together.
const TEXT_BYTES_MAX: usize = 4 * 1024;

fn checked(stage: &str, outcome: Option<work_report::Outcome>) -> Result<Report, Failure> {
    let config = InterfaceConfig {
        stages: vec![StageConfig::named("check")],
        ..InterfaceConfig::default()
    };
    let report = &mut v1::WorkReport {
        stage: stage.to_owned(),
        outcome,
        ..v1::WorkReport::default()
    };
    let interface = InterfaceId(Uuid::from_u128(1));
    report_of((interface, "lab"), &config, report, || 0)
}

fn report(stage: &str, destination: &str) -> Failure {
    let complete = v1::WorkComplete {
        destinations: vec![destination.to_owned()],
        ..v1::WorkComplete::default()
    };
    checked(stage, Some(work_report::Outcome::Complete(complete))).unwrap_err()
}

#[test]
fn a_long_name_that_nobody_knows_is_not_quoted_in_full() {
    let long = "\u{1}".repeat(1 << 20);
    let stage = report(&long, "default");
    assert_eq!(stage.reason, Reason::UnknownStage);
    assert!(stage.text.len() <= TEXT_BYTES_MAX, "{}", stage.text.len());
    let destination = report("check", &long);
    assert_eq!(destination.reason, Reason::UnknownDestination);
    assert!(destination.text.len() <= TEXT_BYTES_MAX);
}

#[test]
fn a_long_name_given_twice_is_found_to_be_long() {
    let stage = v1::StageConfig {
        name: "x".repeat(1 << 20),
        ..v1::StageConfig::default()
    };
    let config = v1::InterfaceConfig {
        stages: vec![stage.clone(), stage],
        ..v1::InterfaceConfig::default()
    };
    let error = interface_config_from_proto(config).unwrap_err();
    assert_eq!(error.field, "stages[0].name");
    assert!(error.to_string().len() <= TEXT_BYTES_MAX);
}

/// Checks an order with an id of its own.
fn ingest(message: v1::IngestMessage) -> Result<CheckedIngest, Failure> {
    let message = &mut v1::IngestMessage {
        message_id: vec![7; 16].into(),
        payload: "order".into(),
        ..message
    };
    let interface = InterfaceId(Uuid::from_u128(1));
    let config = InterfaceConfig::default();
    ingest_of(interface, &config, "", (0, 0), message)
}

#[test]
fn a_producer_may_say_by_what_a_repetition_is_known() {
    let ingest = |supplied: &'static [u8]| {
        let checked = ingest(v1::IngestMessage {
            digest: supplied.into(),
            ..v1::IngestMessage::default()
        });
        checked.map(|checked| checked.ingest.digest)
    };
    assert_eq!(ingest(&[]).unwrap(), digest(b"order", &[]));
    assert_eq!(ingest(&[9; 16]).unwrap().0, [9; 16]);
    let error = ingest(&[9; 15]).unwrap_err();
    assert_eq!(error.reason, Reason::InvalidField);
    assert_eq!(
        error.text,
        "digest has 15 bytes; it must be empty or have 16 bytes"
    );
}

#[test]
fn a_message_has_a_key_of_allowed_length_or_none() {
    let long = vec![b'x'; KEY_BYTES_MAX];
    assert_eq!(message_key_of(&[]).unwrap(), None);
    assert_eq!(message_key_of(&long).unwrap(), MessageKey::new(&long));
    let too_long = vec![b'x'; KEY_BYTES_MAX + 1];
    let error = message_key_of(&too_long).unwrap_err();
    assert_eq!(error.reason, Reason::InvalidField);
    assert_eq!(error.text, "key has 256 bytes; at most 255 are allowed");
    let ingest = |key: &[u8]| {
        let message = v1::IngestMessage {
            key: key.to_vec().into(),
            ..v1::IngestMessage::default()
        };
        ingest(message).unwrap()
    };
    let accepted = ingest(&long);
    assert_eq!(accepted.ingest.key, MessageKey::new(&long));
    assert!(accepted.too_large.is_none() && !accepted.exceeds_hard_limit);
    let refused = ingest(&too_long);
    assert_eq!(refused.too_large.unwrap().text, error.text);
    assert!(
        refused.exceeds_hard_limit,
        "the state machine has no such key"
    );
    let complete = v1::WorkComplete {
        key: too_long.into(),
        ..v1::WorkComplete::default()
    };
    let refused = checked("check", Some(work_report::Outcome::Complete(complete))).unwrap_err();
    assert_eq!(refused.text, error.text);
}

#[test]
fn a_deferral_keeps_a_state_of_limited_size() {
    let defer = |bytes| {
        let defer = v1::WorkDefer {
            after_ms: 5,
            state: vec![1; bytes].into(),
        };
        checked("check", Some(work_report::Outcome::Defer(defer)))
    };
    let most = defer(DEFER_STATE_BYTES_MAX).unwrap();
    assert!(matches!(most.outcome, Outcome::Defer { after_ms: 5, state } if state.len() == 4_096));
    let error = defer(DEFER_STATE_BYTES_MAX + 1).unwrap_err();
    assert_eq!(error.reason, Reason::TooLarge);
    let text = "defer.state has 4097 bytes; at most 4096 are allowed";
    assert_eq!(error.text, text);
}

#[test]
fn a_report_says_how_it_ended_and_asks_for_no_endless_pause() {
    let error = checked("check", None).unwrap_err();
    assert_eq!(error.reason, Reason::InvalidField);
    assert_eq!(error.text, "the report has no outcome");
    let unavailable = |after_ms| {
        let unavailable = v1::WorkUnavailable {
            after_ms,
            stage_generation: 3,
            reason: "no database".to_owned(),
        };
        checked(
            "check",
            Some(work_report::Outcome::Unavailable(unavailable)),
        )
    };
    let most = unavailable(POSTPONE_MS_MAX).unwrap().outcome;
    assert!(matches!(most, Outcome::Unavailable { generation: 3, .. }));
    let error = unavailable(POSTPONE_MS_MAX + 1).unwrap_err();
    assert_eq!(error.reason, Reason::InvalidField);
}

#[test]
fn an_edit_is_within_the_interfaces_limits() {
    let config = InterfaceConfig {
        payload_bytes_max: 10,
        ..InterfaceConfig::default()
    };
    let edit = |bytes, headers| {
        let header = v1::Header {
            name: "n".to_owned(),
            value: "v".to_owned(),
        };
        let edit = v1::MessageEdit {
            payload: vec![b'x'; bytes].into(),
            headers: vec![header; headers],
            from_original: false,
        };
        edit_of(&config, edit)
    };
    let most = edit(10, HEADERS_MAX).unwrap();
    assert_eq!((most.payload.len(), most.headers.len()), (10, HEADERS_MAX));
    let error = edit(11, 0).unwrap_err();
    assert_eq!(error.reason, Reason::TooLarge);
    let text = "payload has 11 bytes; payload_bytes_max of the interface is 10";
    assert_eq!(error.text, text);
    assert_eq!(
        edit(1, HEADERS_MAX + 1).unwrap_err().reason,
        Reason::TooLarge
    );
}

#[test]
fn the_requests_of_a_migration_are_checked_at_their_limits() {
    let highest = 100_000_000_000_000;
    assert!(migration::first_sequence_of(highest).is_ok());
    for given in [0, highest + 1] {
        let text = migration::first_sequence_of(given).unwrap_err().text;
        assert_eq!(
            text,
            format!("first_sequence is {given}; allowed: 1 to {highest}")
        );
    }
    let start = migration::start_of(&v1::CreateInterfaceRequest::default()).unwrap();
    assert_eq!(start.needed_levels().next(), None);
    assert!(migration::hold_reason_of("x".repeat(255)).is_ok());
    assert!(migration::hold_reason_of("x".repeat(256)).is_err());
    let end = v1::EndDeliveryHoldRequest {
        turn: 3,
        ..Default::default()
    };
    assert_eq!(
        migration::hold_turn_of(&end).unwrap_err().field.unwrap(),
        "turn"
    );

    let refusal = |interfaces: usize, ids: usize, id_bytes: usize| {
        let query = v1::OwnershipQuery {
            digests: Vec::new(),
            interface: "lab".to_owned(),
            message_ids: vec![vec![0; id_bytes].into(); ids],
        };
        let interfaces = vec![query; interfaces];
        let checked = migration::ownership_queries_of(v1::GetOwnershipRequest { interfaces });
        checked.err().map(|failure| failure.reason)
    };
    assert_eq!(refusal(1_000, 10, 16), None);
    assert_eq!(refusal(1_001, 0, 16), Some(Reason::TooLarge));
    assert_eq!(refusal(2, 5_001, 16), Some(Reason::TooLarge));
    assert_eq!(refusal(1, 1, 15), Some(Reason::InvalidField));
}

#[test]
fn a_chain_is_cut_before_the_first_outcome_that_cannot_count() {
    use v1::work_chained_outcome::Outcome::{Complete, Filter};
    let stage = |name: &str, chained| v1::StageConfig {
        name: name.to_owned(),
        chained: Some(chained),
        ..v1::StageConfig::default()
    };
    let config = |stages| {
        interface_config_from_proto(v1::InterfaceConfig {
            stages,
            payload_bytes_max: 8 << 20,
            ..v1::InterfaceConfig::default()
        })
    };
    let error = config(vec![stage("a", true)]).unwrap_err();
    assert_eq!(error.field, "stages[0].chained");
    let stages = [("a", false), ("b", true), ("c", true), ("d", false)];
    let config = config(stages.map(|(name, chained)| stage(name, chained)).into()).unwrap();
    let done = || Complete(v1::WorkComplete::default());
    let invalid = Complete(v1::WorkComplete {
        destinations: vec!["nowhere".to_owned()],
        ..v1::WorkComplete::default()
    });
    let filter = Filter(v1::WorkFilter::default());
    let large = |bytes| {
        Complete(v1::WorkComplete {
            payload: Some(vec![0; bytes].into()),
            ..v1::WorkComplete::default()
        })
    };
    for (reported, expected) in [
        (vec![("b", large(4 << 20)), ("c", done())], vec![1, 2]),
        (vec![("b", large((4 << 20) + 1)), ("c", done())], vec![1]),
        (
            vec![("b", done()), ("c", done()), ("d", done())],
            vec![1, 2],
        ),
        (vec![("b", done()), ("c", invalid)], vec![1]),
        (vec![("b", filter), ("c", done())], vec![1]),
        (vec![("c", done())], vec![]),
    ] {
        let chained = |(stage, outcome): (&str, _)| v1::WorkChainedOutcome {
            took_ms: 0,
            stage: stage.to_owned(),
            outcome: Some(outcome),
        };
        let report = &mut v1::WorkReport {
            stage: "a".to_owned(),
            outcome: Some(work_report::Outcome::Complete(v1::WorkComplete::default())),
            chain: reported.into_iter().map(chained).collect(),
            ..v1::WorkReport::default()
        };
        let report = report_of((InterfaceId(Uuid::nil()), "lab"), &config, report, || 0).unwrap();
        let stages: Vec<u8> = report.chain.iter().map(|next| next.stage.0).collect();
        assert_eq!(stages, expected);
    }
}
