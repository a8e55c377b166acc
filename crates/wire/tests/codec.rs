//! Frames are decoded to what prost decodes them to, whatever is in them.

use bytes::Bytes;
use ordo_test_support::damage::{Damage, damage};
use ordo_wire::codec::decode;
use ordo_wire::v1::{self, work_chained_outcome, work_report};
use proptest::array::{uniform3, uniform4, uniform7};
use proptest::prelude::*;
use prost::Message;
use std::fmt::Debug;

/// Fields are left out where they are 0.
fn number() -> impl Strategy<Value = u32> {
    prop_oneof![Just(0u32), 0u32..300, any::<u32>()]
}

fn bytes() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..20).prop_map(Bytes::from)
}

fn headers() -> impl Strategy<Value = Vec<v1::Header>> {
    let header = (".{0,8}", ".{0,8}").prop_map(|(name, value)| v1::Header { name, value });
    prop::collection::vec(header, 0..3)
}

fn assignment() -> impl Strategy<Value = v1::WorkAssignment> {
    let texts = (".{0,8}", ".{0,8}");
    let ids = uniform4(bytes());
    let contents = (headers(), bytes(), bytes());
    let numbers = (uniform7(number()), any::<(u64, u64)>());
    let chained =
        (".{0,8}", bytes(), number()).prop_map(|(stage, idempotency_key, stage_generation)| {
            v1::WorkChainedStage {
                stage,
                idempotency_key,
                stage_generation,
            }
        });
    let chain = prop::collection::vec(chained, 0..3);
    (texts, ids, contents, numbers, chain).prop_map(
        |(
            (interface, stage),
            [interface_id, message_id, key, idempotency_key],
            contents,
            (n, (sequence, origin)),
            chain,
        )| {
            v1::WorkAssignment {
                interface_id,
                interface,
                incarnation: n[0],
                sequence,
                stage,
                turn: n[1],
                attempts: n[2],
                message_id,
                headers: contents.0,
                payload: contents.1,
                lease_ms: n[3],
                origin,
                edits: n[4],
                deferrals: n[5],
                defer_state: contents.2,
                stage_generation: n[6],
                needs_evidence: n[6] % 2 == 1,
                key,
                idempotency_key,
                chain,
            }
        },
    )
}

fn assignments() -> impl Strategy<Value = v1::WorkResponse> {
    let assignments = prop::collection::vec(assignment(), 0..4);
    let result =
        (0i32..3, ".{0,8}", number()).prop_map(|(reason, text, chain_recorded)| v1::WorkResult {
            reason,
            text,
            chain_recorded,
        });
    let results = prop::collection::vec(result, 0..3);
    (assignments, results, any::<u64>()).prop_map(|(assignments, results, heartbeat)| {
        v1::WorkResponse {
            assignments,
            results,
            heartbeat,
            ..v1::WorkResponse::default()
        }
    })
}

fn outcome() -> impl Strategy<Value = Option<work_report::Outcome>> {
    let destinations = prop::collection::vec(".{0,8}", 0..3);
    let complete = (prop::option::of(bytes()), headers(), destinations, bytes());
    let complete = complete.prop_map(|(payload, headers, destinations, key)| v1::WorkComplete {
        payload,
        headers,
        destinations,
        key,
    });
    prop_oneof![
        Just(None),
        complete.prop_map(|complete| Some(work_report::Outcome::Complete(complete))),
        ".{0,8}".prop_map(|reason| Some(work_report::Outcome::Filter(v1::WorkFilter { reason }))),
        ".{0,8}".prop_map(|reason| Some(work_report::Outcome::Retry(v1::WorkRetry { reason }))),
    ]
}

fn chained_outcome() -> impl Strategy<Value = v1::WorkChainedOutcome> {
    use work_chained_outcome::Outcome as Chained;
    (number(), ".{0,8}", outcome()).prop_map(|(took_ms, stage, outcome)| v1::WorkChainedOutcome {
        took_ms,
        stage,
        outcome: match outcome {
            Some(work_report::Outcome::Complete(it)) => Some(Chained::Complete(it)),
            Some(work_report::Outcome::Filter(it)) => Some(Chained::Filter(it)),
            Some(work_report::Outcome::Retry(it)) => Some(Chained::Retry(it)),
            _ => None,
        },
    })
}

fn reports() -> impl Strategy<Value = v1::WorkRequest> {
    let place = (bytes(), any::<u64>(), ".{0,8}", number());
    let chain = prop::collection::vec(chained_outcome(), 0..3);
    let report = (place, outcome(), chain).prop_map(
        |((interface_id, sequence, stage, turn), outcome, chain)| v1::WorkReport {
            interface_id,
            sequence,
            stage,
            turn,
            outcome,
            chain,
        },
    );
    let reports = prop::collection::vec(report, 0..4);
    let rest = (
        prop_oneof![4 => Just(0u32), 1 => number()],
        any::<(u64, bool)>(),
    );
    (reports, rest).prop_map(|(reports, (credits, (heartbeat, drain)))| v1::WorkRequest {
        credits,
        reports,
        heartbeat,
        drain,
        ..v1::WorkRequest::default()
    })
}

fn ingested() -> impl Strategy<Value = v1::IngestRequest> {
    let message = (uniform3(bytes()), bytes(), headers(), any::<u64>()).prop_map(
        |([message_id, digest, key], payload, headers, producer_sequence)| v1::IngestMessage {
            message_id,
            payload,
            headers,
            producer_sequence,
            lenient_digest: digest.slice(digest.len() / 2..),
            digest,
            key,
            random_id: producer_sequence % 2 == 1,
            awaits_verdict: producer_sequence % 3 == 1,
            reusable_id: producer_sequence % 5 == 1,
        },
    );
    let messages = prop::collection::vec(message, 0..4);
    let numbers = any::<(u64, u64, u64)>();
    let batch = (".{0,8}", messages, ".{0,8}", numbers).prop_map(
        |(interface, messages, producer, (after_refusal, session, heard_sequence))| {
            v1::IngestBatch {
                interface,
                messages,
                producer,
                after_refusal,
                session,
                heard_sequence,
            }
        },
    );
    prop::collection::vec(batch, 0..4).prop_map(|batches| v1::IngestRequest { batches })
}

/// Compares what becomes of a message with what prost makes of it, errors included.
fn check<M>(message: &M, damage: &Damage) -> Result<(), TestCaseError>
where
    M: Message + Default + PartialEq + Debug + 'static,
{
    for bytes in damage.apply_to(message.encode_to_vec()) {
        let bytes = Bytes::from(bytes);
        prop_assert_eq!(decode::<M>(bytes.clone()), M::decode(bytes));
    }
    Ok(())
}

proptest! {
    #[test]
    fn assignments_are_read_as_by_prost(message in assignments(), damage in damage()) {
        check(&message, &damage)?;
    }

    #[test]
    fn reports_are_read_as_by_prost(message in reports(), damage in damage()) {
        check(&message, &damage)?;
    }

    #[test]
    fn messages_are_read_as_by_prost(message in ingested(), damage in damage()) {
        check(&message, &damage)?;
    }
}
