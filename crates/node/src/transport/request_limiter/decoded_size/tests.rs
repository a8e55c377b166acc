use super::*;
use ordo_wire::v1;
use prost::Message as _;

fn ingest(messages: usize, headers: usize) -> Vec<u8> {
    let message = v1::IngestMessage {
        headers: vec![v1::Header::default(); headers],
        ..Default::default()
    };
    let batch = v1::IngestBatch {
        messages: vec![message; messages],
        ..Default::default()
    };
    v1::IngestRequest {
        batches: vec![batch],
    }
    .encode_to_vec()
}

fn reason(message: &[u8], shape: &MessageShape) -> Option<Reason> {
    check(message, shape).err().map(|failure| failure.reason)
}

#[test]
fn a_small_frame_of_very_many_empty_messages_is_too_large() {
    assert_eq!(reason(&ingest(9_999, 0), &INGEST), None);
    let bomb = ingest(10_000, 0);
    assert!(bomb.len() < 30_000);
    assert_eq!(reason(&bomb, &INGEST), Some(Reason::TooLarge));
    assert_eq!(reason(&ingest(1, 330_000), &INGEST), Some(Reason::TooLarge));
}

#[test]
fn a_message_with_very_many_headers_is_cut_to_what_gets_it_refused_alone() {
    for headers in [0, 64, 65] {
        assert_eq!(check(&ingest(3, headers), &INGEST).ok(), Some(false));
    }
    let wrong = v1::IngestMessage {
        message_id: vec![7; 16].into(),
        payload: vec![8; 300].into(),
        headers: vec![v1::Header::default(); 300_000],
        producer_sequence: 9,
        ..Default::default()
    };
    let good = v1::IngestMessage {
        headers: vec![v1::Header::default(); 64],
        ..wrong.clone()
    };
    let batch = v1::IngestBatch {
        interface: "lab".to_owned(),
        messages: vec![good.clone(), wrong.clone(), good.clone()],
        producer: "p".to_owned(),
        after_refusal: 3,
        session: 4,
        heard_sequence: 5,
    };
    let request = v1::IngestRequest {
        batches: vec![batch.clone(), batch],
    };
    let one = v1::IngestRequest {
        batches: request.batches[..1].to_vec(),
    };
    assert_eq!(
        reason(&request.encode_to_vec(), &INGEST),
        Some(Reason::TooLarge)
    );
    let mut frame = one.encode_to_vec();
    assert_eq!(check(&frame, &INGEST).ok(), Some(true));
    hide_excess_headers(&mut frame);
    assert_eq!(check(&frame, &INGEST).ok(), Some(false));
    let mut expected = one;
    expected.batches[0].messages[1].headers.truncate(65);
    assert_eq!(v1::IngestRequest::decode(&frame[..]), Ok(expected));
}

#[test]
fn what_our_own_clients_send_at_most_is_taken() {
    assert_eq!(reason(&ingest(4_096, 32), &INGEST), None);
    let hello = v1::WorkHello {
        holds: vec![v1::WorkExtend::default(); 100_000],
        ..Default::default()
    };
    let request = v1::WorkRequest {
        hello: Some(hello),
        ..Default::default()
    };
    assert_eq!(reason(&request.encode_to_vec(), &WORK), None);
}

#[test]
fn headers_and_destinations_of_reports_count() {
    let complete = v1::WorkComplete {
        headers: vec![v1::Header::default(); 170_000],
        destinations: vec![String::new(); 170_000],
        ..Default::default()
    };
    let report = v1::WorkReport {
        outcome: Some(v1::work_report::Outcome::Complete(complete)),
        ..Default::default()
    };
    let request = v1::WorkRequest {
        reports: vec![report],
        ..Default::default()
    };
    assert_eq!(
        reason(&request.encode_to_vec(), &WORK),
        Some(Reason::TooLarge)
    );
}

#[test]
fn a_chained_outcome_counts_like_a_header_and_so_do_its_own_headers() {
    let request = |outcomes, headers| {
        let complete = v1::WorkComplete {
            headers: vec![v1::Header::default(); headers],
            ..Default::default()
        };
        let chained = v1::WorkChainedOutcome {
            outcome: Some(v1::work_chained_outcome::Outcome::Complete(complete)),
            ..Default::default()
        };
        let report = v1::WorkReport {
            chain: vec![chained; outcomes],
            ..Default::default()
        };
        let request = v1::WorkRequest {
            reports: vec![report],
            ..Default::default()
        };
        reason(&request.encode_to_vec(), &WORK)
    };
    // The report itself weighs 32.
    assert_eq!(request(32, 9_998), None);
    assert_eq!(request(32, 9_999), Some(Reason::TooLarge));
}

#[test]
fn subscriptions_and_answers_count() {
    let subscribe = v1::DeliverRequest {
        subscribe: vec![v1::Subscribe::default(); 10_001],
        ..Default::default()
    };
    let answers = v1::DeliverRequest {
        answers: vec![v1::Answer::default(); 10_001],
        ..Default::default()
    };
    for request in [subscribe, answers] {
        assert_eq!(
            reason(&request.encode_to_vec(), &DELIVER),
            Some(Reason::TooLarge)
        );
    }
}

#[test]
fn what_is_no_protobuf_is_refused_and_not_stepped_over() {
    for wrong in [
        &[0x0a][..],
        &[0x0a, 5, 1],
        &[0x0b],
        &[0x80; 11],
        &[
            0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01,
        ],
    ] {
        assert_eq!(
            reason(wrong, &INGEST),
            Some(Reason::InvalidField),
            "{wrong:?}"
        );
    }
}
