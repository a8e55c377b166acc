//! Runs the lab orders of the public data set `hl7-orders` through the MLLP codec, the acknowledgement builder and the
//! demo's stages.

use std::collections::{BTreeMap, BTreeSet};

use bytes::BytesMut;
use ordo_demo::stages::{StageResult, enrich, route, validate};
use ordo_hl7::ack::{AckMode, AckOutcome, ReceivedAck, acknowledge};
use ordo_hl7::msh::{Msh, MshError};
use ordo_hl7::time::Hl7Time;
use tokio_util::codec::{Decoder, Encoder};

use crate::mllp::MllpCodec;

/// Returns the contents of the data set's `.hl7` files, by file name.
fn messages() -> BTreeMap<String, Vec<u8>> {
    let paths = std::fs::read_dir(super::directory("hl7-orders"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|e| e == "hl7"));
    let read = |path: std::path::PathBuf| {
        (
            path.file_name().unwrap().to_str().unwrap().to_owned(),
            std::fs::read(&path).unwrap(),
        )
    };
    let messages: BTreeMap<_, _> = paths.map(read).collect();
    assert_eq!(messages.len(), 62);
    messages
}

#[test]
#[ignore = "needs the public HL7 samples in ORDO_TEST_DATA"]
fn every_header_is_read_and_21_messages_are_new() {
    let messages = messages();
    let mut ids = BTreeSet::new();
    let mut conflicts = 0;
    let mut refused = Vec::new();
    for (name, bytes) in &messages {
        let msh = Msh::scan(bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
        let message_type = msh.message_type().to_string();
        assert!(
            ["ORM^O01", "OML^O21"].contains(&message_type.as_str()),
            "{name}: {message_type}"
        );
        assert!(msh.version_number().is_some(), "{name}");
        assert_eq!(msh.check_alignment(), Ok(()), "{name}");
        match msh.message_id() {
            Ok(id) if ids.insert(id) => {}
            Ok(_) => conflicts += 1,
            Err(error) => refused.push((name.as_str(), error)),
        }
    }
    assert_eq!((ids.len(), conflicts), (21, 40));
    assert_eq!(
        refused,
        [(
            "Test_Message_msh_present_but_missing_msh-10.hl7",
            MshError::ControlIdMissing
        )]
    );
}

#[test]
#[ignore = "needs the public HL7 samples in ORDO_TEST_DATA"]
fn every_message_goes_through_a_frame_unchanged() {
    let messages = messages();
    let mut codec = MllpCodec::default();
    let mut wire = BytesMut::new();
    for bytes in messages.values() {
        codec.encode(bytes, &mut wire).unwrap();
    }
    for (name, bytes) in &messages {
        assert_eq!(
            &codec.decode(&mut wire).unwrap().unwrap()[..],
            &bytes[..],
            "{name}"
        );
    }
    assert!(wire.is_empty());
}

#[test]
#[ignore = "needs the public HL7 samples in ORDO_TEST_DATA"]
fn every_message_can_be_answered_in_the_mode_it_asks_for() {
    let messages = messages();
    let mut enhanced = 0;
    for (name, bytes) in &messages {
        let msh = Msh::scan(bytes).unwrap();
        if AckMode::of(&msh) == AckMode::Always {
            enhanced += 1;
        }
        let ack = acknowledge(&msh, &AckOutcome::Accepted, Hl7Time::from_unix_ms(0), "1").unwrap();
        let read = ReceivedAck::read(&ack).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(read.answers(&msh), "{name}");
        let header = Msh::scan(&ack).unwrap();
        assert_eq!(
            header.sending_application(),
            msh.receiving_application(),
            "{name}"
        );
        assert_eq!(
            header.receiving_facility(),
            msh.sending_facility(),
            "{name}"
        );
    }
    assert_eq!(enhanced, 13);
}

#[test]
#[ignore = "needs the public HL7 samples in ORDO_TEST_DATA"]
fn validate_rejects_the_broken_ones_naming_what_is_missing() {
    let messages = messages();
    let mut rejected = Vec::new();
    for (name, bytes) in &messages {
        match validate(bytes) {
            StageResult::Complete { payload, .. } => assert!(payload.is_none(), "{name}"),
            StageResult::Reject { reason } => rejected.push((name.as_str(), reason)),
            StageResult::Filter { reason } => panic!("{name}: {reason}"),
        }
    }
    let rejected: Vec<_> = rejected
        .iter()
        .map(|(name, reason)| (*name, reason.as_str()))
        .collect();
    let no_patient = "PID segment is missing: the order names no patient";
    assert_eq!(
        rejected,
        [
            (
                "Epic_001_Epic_ORM_O01.hl7",
                "PID-3 patient identifier is missing"
            ),
            ("Test_Message_msh-12_has_value_2_3.hl7", no_patient),
            (
                "Test_Message_msh_present_but_missing_msh-10.hl7",
                "MSH-10 message control id is missing"
            ),
            (
                "Test_Message_msh_present_but_missing_msh-2.hl7",
                "MSH-2 encoding characters are missing"
            ),
            ("Test_Message_msh_present_but_missing_msh-6.hl7", no_patient),
            (
                "Test_Message_orm_obx-5_is_not_a_numeric_value.hl7",
                no_patient
            ),
        ]
    );
}

#[test]
#[ignore = "needs the public HL7 samples in ORDO_TEST_DATA"]
fn enrich_leaves_every_byte_as_it_was_and_keeps_the_segment_ends() {
    let messages = messages();
    for (name, bytes) in &messages {
        let StageResult::Complete {
            payload: Some(enriched),
            ..
        } = enrich(bytes)
        else {
            panic!("{name}: not enriched")
        };
        let added = enriched
            .strip_prefix(&bytes[..])
            .unwrap_or_else(|| panic!("{name}: bytes changed"));
        let added = std::str::from_utf8(added).unwrap();
        let first_end = bytes
            .iter()
            .find(|byte| matches!(byte, b'\r' | b'\n'))
            .copied()
            .map(char::from)
            .unwrap();
        // Every sample has a terminator after its last segment, so the added segment follows directly. It must end with
        // the same terminator as MSH.
        assert!(
            added.starts_with("ZOR|1|") && added.ends_with(first_end),
            "{name}: {added:?}"
        );
        assert_eq!(added.matches(['\r', '\n']).count(), 1, "{name}: {added:?}");
        assert!(
            matches!(
                enrich(&enriched),
                StageResult::Complete { payload: None, .. }
            ),
            "{name}"
        );
        assert_eq!(
            Msh::scan(&enriched).unwrap().message_id(),
            Msh::scan(bytes).unwrap().message_id(),
            "{name}"
        );
    }
}

#[test]
#[ignore = "needs the public HL7 samples in ORDO_TEST_DATA"]
fn route_finds_a_laboratory_and_a_priority_for_every_message() {
    let messages = messages();
    let mut labs = BTreeSet::new();
    for (name, bytes) in &messages {
        let StageResult::Complete {
            payload: None,
            headers,
        } = route(bytes)
        else {
            panic!("{name}: not routed")
        };
        let keys: Vec<_> = headers.iter().map(|(key, _)| key.as_str()).collect();
        assert_eq!(keys, ["lab", "priority"]);
        labs.insert(headers[0].1.clone());
    }
    assert_eq!(
        labs.into_iter().collect::<Vec<_>>(),
        ["general", "newborn-screening"]
    );
}
