//! The hand-written encoders produce the same bytes as prost.

use bytes::Bytes;
use ordo_core::{Epoch, Header};
use ordo_wire::convert::header_from_proto;
use ordo_wire::encoded::EncodedMessage;
use ordo_wire::encoded::delivery::{BorrowedContent, BorrowedDelivery, write_deliveries};
use ordo_wire::encoded::work::{BorrowedAssignment, BorrowedReport, ChainedOutcome, ChainedStage};
use ordo_wire::v1;
use ordo_wire::v1::work_chained_outcome::Outcome as Chained;
use ordo_wire::v1::work_report::Outcome;
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message;
use uuid::Uuid;

/// Zero, which is omitted, and varints of every length.
fn number() -> impl Strategy<Value = u64> {
    (any::<u64>(), 0..72_u32).prop_map(|(bits, shift)| bits.checked_shr(shift).unwrap_or(0))
}

fn small() -> impl Strategy<Value = u32> {
    number().prop_map(|number| number as u32)
}

/// Lengths around those at which a length prefix grows by a byte.
fn data() -> impl Strategy<Value = Bytes> {
    let length = prop_oneof![Just(0_usize), 0..200_usize, 16_200..16_400_usize];
    (any::<u8>(), length).prop_map(|(byte, length)| vec![byte; length].into())
}

fn text() -> impl Strategy<Value = String> {
    vec(any::<char>(), 0..4).prop_map(String::from_iter)
}

fn id() -> impl Strategy<Value = Bytes> {
    any::<[u8; 16]>().prop_map(|id| Bytes::copy_from_slice(&id))
}

fn headers() -> impl Strategy<Value = Vec<v1::Header>> {
    let header = (text(), text()).prop_map(|(name, value)| v1::Header { name, value });
    vec(header, 0..3)
}

fn uuid(id: &[u8]) -> Uuid {
    Uuid::from_slice(id).expect("ids have 16 bytes")
}

fn core_headers(headers: &[v1::Header]) -> Vec<Header> {
    headers.iter().cloned().map(header_from_proto).collect()
}

// The structs below name every field, so that a new one in a proto does not compile until it is tested.

fn assignment() -> impl Strategy<Value = v1::WorkAssignment> {
    let names = (id(), text(), text(), id(), id());
    let body = (headers(), data(), data(), data());
    let chained = (text(), id(), small()).prop_map(|(stage, idempotency_key, stage_generation)| {
        v1::WorkChainedStage {
            stage,
            idempotency_key,
            stage_generation,
        }
    });
    (
        names,
        body,
        vec(small(), 7),
        number(),
        number(),
        vec(chained, 0..3),
    )
        .prop_map(
            |(names, body, small, sequence, origin, chain)| v1::WorkAssignment {
                interface_id: names.0,
                interface: names.1,
                incarnation: small[0],
                sequence,
                stage: names.2,
                turn: small[1],
                attempts: small[2],
                message_id: names.3,
                headers: body.0,
                payload: body.1,
                lease_ms: small[3],
                origin,
                edits: small[4],
                deferrals: small[5],
                defer_state: body.2,
                stage_generation: small[6],
                needs_evidence: small[6] % 2 == 1,
                key: body.3,
                idempotency_key: names.4,
                chain,
            },
        )
}

fn outcome() -> impl Strategy<Value = Outcome> {
    let complete = (
        proptest::option::of(data()),
        headers(),
        vec(text(), 0..3),
        data(),
    );
    let complete = complete.prop_map(|(payload, headers, destinations, key)| {
        Outcome::Complete(v1::WorkComplete {
            payload,
            headers,
            destinations,
            key,
        })
    });
    let defer = (number(), data())
        .prop_map(|(after_ms, state)| Outcome::Defer(v1::WorkDefer { after_ms, state }));
    let unavailable =
        (number(), text(), small()).prop_map(|(after_ms, reason, stage_generation)| {
            Outcome::Unavailable(v1::WorkUnavailable {
                after_ms,
                reason,
                stage_generation,
            })
        });
    prop_oneof![
        complete,
        defer,
        unavailable,
        text().prop_map(|reason| Outcome::Retry(v1::WorkRetry { reason })),
        text().prop_map(|reason| Outcome::Reject(v1::WorkReject { reason })),
        text().prop_map(|reason| Outcome::Filter(v1::WorkFilter { reason })),
    ]
}

/// What is sent for an outcome of a stage of this generation.
fn sent(outcome: Option<Outcome>, stage_generation: u32) -> Outcome {
    let mut outcome = outcome.unwrap_or(Outcome::Complete(v1::WorkComplete::default()));
    if let Outcome::Unavailable(unavailable) = &mut outcome {
        unavailable.stage_generation = stage_generation;
    }
    outcome
}

fn chained(outcome: Outcome) -> Chained {
    match outcome {
        Outcome::Complete(complete) => Chained::Complete(complete),
        Outcome::Retry(retry) => Chained::Retry(retry),
        Outcome::Reject(reject) => Chained::Reject(reject),
        Outcome::Filter(filter) => Chained::Filter(filter),
        Outcome::Defer(defer) => Chained::Defer(defer),
        Outcome::Unavailable(unavailable) => Chained::Unavailable(unavailable),
    }
}

fn delivery() -> impl Strategy<Value = v1::Delivery> {
    let message = (id(), headers(), data(), vec(number(), 5), small(), data());
    let message = message.prop_map(|(message_id, headers, payload, numbers, edits, key)| {
        v1::delivery::Content::Message(v1::DeliveredMessage {
            message_id,
            headers,
            payload,
            accepted_at_ms: numbers[0],
            redrive_of: numbers[1],
            corrects: numbers[2],
            origin: numbers[3],
            resend_of: numbers[4],
            edits,
            key,
        })
    });
    let reasons = 0..=v1::SkipReason::Refused as i32;
    let skip = (reasons, id(), any::<bool>()).prop_map(|(reason, message_id, dead_letter)| {
        v1::delivery::Content::Skip(v1::SkipMarker {
            reason,
            message_id,
            dead_letter,
        })
    });
    (
        number(),
        small(),
        prop_oneof![message, skip],
        small(),
        number(),
    )
        .prop_map(
            |(sequence, attempts, content, repeats, last_acknowledged)| v1::Delivery {
                resent_from: last_acknowledged / 3,
                resent_through: last_acknowledged / 2,
                last_acknowledged,
                sequence,
                attempts,
                content: Some(content),
                repeats,
            },
        )
}

fn write_assignment(of: &v1::WorkAssignment, to: &mut EncodedMessage) {
    let chain = of.chain.iter().map(|next| ChainedStage {
        stage: &next.stage,
        idempotency_key: uuid(&next.idempotency_key),
        stage_generation: next.stage_generation,
    });
    BorrowedAssignment {
        interface_id: uuid(&of.interface_id),
        interface: &of.interface,
        incarnation: of.incarnation,
        sequence: of.sequence,
        stage: &of.stage,
        turn: of.turn,
        attempts: of.attempts,
        message_id: uuid(&of.message_id),
        headers: &core_headers(&of.headers),
        payload: &of.payload,
        lease_ms: of.lease_ms,
        origin: of.origin,
        edits: of.edits,
        deferrals: of.deferrals,
        defer_state: &of.defer_state,
        stage_generation: of.stage_generation,
        needs_evidence: of.needs_evidence,
        key: &of.key,
        idempotency_key: uuid(&of.idempotency_key),
    }
    .write(to, chain);
}

fn write_delivery(of: &v1::Delivery, to: &mut EncodedMessage) {
    let headers;
    let content = match of.content.as_ref().expect("deliveries have content") {
        v1::delivery::Content::Message(message) => {
            headers = core_headers(&message.headers);
            BorrowedContent::Message {
                message_id: uuid(&message.message_id),
                headers: &headers,
                payload: &message.payload,
                accepted_at_ms: message.accepted_at_ms,
                redrive_of: message.redrive_of,
                corrects: message.corrects,
                origin: message.origin,
                resend_of: message.resend_of,
                edits: message.edits,
                key: &message.key,
            }
        }
        v1::delivery::Content::Skip(skip) => BorrowedContent::Skip {
            reason: skip.reason(),
            message_id: uuid(&skip.message_id),
            dead_letter: skip.dead_letter,
        },
    };
    BorrowedDelivery {
        sequence: of.sequence,
        attempts: of.attempts,
        content,
        repeats: of.repeats,
        last_acknowledged: of.last_acknowledged,
        resent_from: of.resent_from,
        resent_through: of.resent_through,
    }
    .write(to);
}

proptest! {
    #[test]
    fn assignments_are_written_as_by_prost(assignments in vec(assignment(), 1..3)) {
        let mut encoded = EncodedMessage::default();
        for assignment in &assignments {
            write_assignment(assignment, &mut encoded);
        }
        let response = v1::WorkResponse { assignments, ..Default::default() };
        prop_assert_eq!(encoded.0, response.encode_to_vec());
    }

    #[test]
    fn reports_are_written_as_by_prost(
        (interface_id, sequence, stage, turn) in (id(), number(), text(), small()),
        outcome in proptest::option::of(outcome()),
        stage_generation in small(),
        chain in vec((small(), text(), proptest::option::of(outcome()), small()), 0..3),
    ) {
        let mut encoded = EncodedMessage::default();
        let report = BorrowedReport {
            interface_id: uuid(&interface_id),
            sequence,
            stage: &stage,
            turn,
            outcome: outcome.as_ref(),
            stage_generation,
        };
        let outcomes = chain.iter().map(|(took_ms, stage, outcome, generation)| ChainedOutcome {
            took_ms: *took_ms,
            stage,
            outcome: outcome.as_ref(),
            stage_generation: *generation,
        });
        report.write(&mut encoded, outcomes);

        let outcome = Some(sent(outcome, stage_generation));
        let chain = chain.into_iter().map(|(took_ms, stage, outcome, generation)| {
            v1::WorkChainedOutcome { took_ms, stage, outcome: Some(chained(sent(outcome, generation))) }
        });
        let report = v1::WorkReport { interface_id, sequence, stage, turn, outcome, chain: chain.collect() };
        let request = v1::WorkRequest { reports: vec![report], ..Default::default() };
        prop_assert_eq!(encoded.0, request.encode_to_vec());
    }

    #[test]
    fn deliveries_are_written_as_by_prost(
        subscription in small(),
        epoch in number(),
        deliveries in vec(delivery(), 0..3),
    ) {
        let mut encoded = EncodedMessage::default();
        write_deliveries(&mut encoded, subscription, Epoch(epoch), |to| {
            for delivery in &deliveries {
                write_delivery(delivery, to);
            }
        });
        let deliveries = vec![v1::Deliveries { subscription, epoch, deliveries }];
        let response = v1::DeliverResponse { deliveries, ..Default::default() };
        prop_assert_eq!(encoded.0, response.encode_to_vec());
    }
}
