//! Each shape finds the repeated fields of its request, as prost encodes them.

use ordo_wire::request::HEADERS_MAX;
use ordo_wire::shape::{self, DecodeLimits, MessageShape, ScanError};
use ordo_wire::v1;
use prost::Message;

const ITEM: u32 = 1_000;
const LEASE: u32 = 100;
const HEADER: u32 = 10;

const fn limits(weight_max: u32) -> DecodeLimits {
    DecodeLimits {
        item_weight: ITEM,
        lease_weight: LEASE,
        header_weight: HEADER,
        weight_max,
        excess_headers_max: 2,
    }
}

#[track_caller]
fn assert_weight(request: &impl Message, shape: &MessageShape, weight: u32) {
    let check = |weight_max| shape::check(&request.encode_to_vec(), shape, &limits(weight_max));
    assert_eq!(check(weight), Ok(false));
    assert_eq!(check(weight - 1), Err(ScanError::TooLarge));
}

fn many<T: Clone + Default>(count: usize) -> Vec<T> {
    vec![T::default(); count]
}

fn ingest(headers: usize) -> v1::IngestRequest {
    let message = v1::IngestMessage {
        headers: many(headers),
        payload: "payload".into(),
        ..Default::default()
    };
    let batch = v1::IngestBatch {
        interface: "lab".to_owned(),
        messages: vec![message],
        ..Default::default()
    };
    v1::IngestRequest {
        batches: vec![batch],
    }
}

#[test]
fn batches_messages_and_headers_are_counted() {
    assert_weight(&ingest(3), &shape::INGEST, 2 * ITEM + 3 * HEADER);
}

#[test]
fn excess_headers_are_limited_and_hidden_from_prost() {
    let check = |frame: &[u8]| shape::check(frame, &shape::INGEST, &limits(u32::MAX));
    let decoded = HEADERS_MAX + 1;
    assert_eq!(
        check(&ingest(decoded + 3).encode_to_vec()),
        Err(ScanError::TooLarge)
    );
    let mut frame = ingest(decoded + 2).encode_to_vec();
    assert_eq!(check(&frame), Ok(true));
    shape::hide_excess_headers(&mut frame);
    assert_eq!(v1::IngestRequest::decode(&frame[..]), Ok(ingest(decoded)));
}

#[test]
fn stages_leases_reports_and_their_parts_are_counted() {
    let hello = v1::WorkHello {
        stages: many(1),
        holds: many(2),
        ..Default::default()
    };
    let complete = v1::WorkComplete {
        headers: many(1),
        destinations: many(2),
        ..Default::default()
    };
    let chained = v1::WorkChainedOutcome {
        outcome: Some(v1::work_chained_outcome::Outcome::Complete(
            complete.clone(),
        )),
        ..Default::default()
    };
    let report = v1::WorkReport {
        chain: vec![chained],
        outcome: Some(v1::work_report::Outcome::Complete(complete)),
        ..Default::default()
    };
    let request = v1::WorkRequest {
        hello: Some(hello),
        reports: vec![report],
        extends: many(4),
        ..Default::default()
    };
    assert_weight(&request, &shape::WORK, ITEM + 7 * LEASE + 7 * HEADER + 2);
}

#[test]
fn subscriptions_and_answers_are_counted() {
    let request = v1::DeliverRequest {
        subscribe: many(1),
        answers: many(2),
        ..Default::default()
    };
    assert_weight(&request, &shape::DELIVER, 3 * ITEM);
}

#[test]
fn the_headers_of_an_edit_are_counted() {
    let edit = || {
        Some(v1::MessageEdit {
            payload: "payload".into(),
            headers: many(3),
            from_original: false,
        })
    };
    let weight = 3 * HEADER + 1;
    let request = v1::ResolveMessageRequest {
        edit: edit(),
        ..Default::default()
    };
    assert_weight(&request, &shape::RESOLVE_MESSAGE, weight);
    let request = v1::ResolveKeyRequest {
        edit: edit(),
        ..Default::default()
    };
    assert_weight(&request, &shape::RESOLVE_KEY, weight);
    let request = v1::RedriveDeadLetterRequest {
        edit: edit(),
        ..Default::default()
    };
    assert_weight(&request, &shape::REDRIVE, weight);
}

#[test]
fn the_items_of_an_order_are_counted() {
    let request = v1::AddItemsRequest {
        items: many(3),
        ..Default::default()
    };
    assert_weight(&request, &shape::ADD_ITEMS, 3 * ITEM);
}
