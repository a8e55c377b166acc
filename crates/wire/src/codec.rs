//! The gRPC codec of all services: prost's codec, with faster decoding of frames.
//!
//! A frame arrives in a `BytesMut`, which is slow to read from, because every number and id takes calls that are not
//! inlined. The decoder therefore takes the whole frame out as `Bytes`, which copies nothing, and decodes from there.
//!
//! The messages that dominate busy streams have a fast path, which reads the fields in the order in which nodes and
//! clients write them. prost is slower, since it must expect any field at any position.

use crate::fields::FieldReader;
use crate::tags::v1 as tags;
use crate::v1::{self, work_chained_outcome, work_report};
use bytes::{Buf, Bytes};
use prost::{DecodeError, Message};
use std::any::Any;
use std::iter;
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder};
use tonic_prost::ProstEncoder;

/// A gRPC codec that encodes `T` with prost, and decodes `U` with [`FrameDecoder`].
pub struct FrameCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for FrameCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for FrameCodec<T, U>
where
    T: Message + 'static,
    U: Message + Default + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = FrameDecoder<U>;

    fn encoder(&mut self) -> ProstEncoder<T> {
        ProstEncoder::default()
    }

    fn decoder(&mut self) -> FrameDecoder<U> {
        FrameDecoder::default()
    }
}

/// The decoder of [`FrameCodec`].
pub struct FrameDecoder<U>(PhantomData<U>);

impl<U> Default for FrameDecoder<U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<U: Message + Default + 'static> Decoder for FrameDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let frame = buffer.copy_to_bytes(buffer.remaining());
        match decode(frame) {
            Ok(message) => Ok(Some(message)),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }
}

/// Decodes a protobuf message, using the fast path where possible. The result, including any error, is the same as
/// prost's.
///
/// # Errors
/// If `frame` is not a valid encoding of `M`.
pub fn decode<M: Message + Default + 'static>(mut frame: Bytes) -> Result<M, DecodeError> {
    let mut message = M::default();
    let read = decode_fast_prefix(&mut message, &frame);
    frame.advance(read);
    message.merge(frame)?;
    Ok(message)
}

/// Decodes the leading assignments, reports or ingest batches of a frame on the fast path, if `message` has a type that
/// contains them. Returns the number of bytes consumed; prost decodes the rest.
fn decode_fast_prefix(message: &mut dyn Any, frame: &Bytes) -> usize {
    let mut fields = FieldReader(frame);
    if let Some(response) = message.downcast_mut::<v1::WorkResponse>() {
        response.assignments =
            fields.messages(tags::work_response::ASSIGNMENTS, |of| assignment(of, frame));
    } else if let Some(request) = message.downcast_mut::<v1::WorkRequest>() {
        request.reports = fields.messages(tags::work_request::REPORTS, |of| report(of, frame));
    } else if let Some(request) = message.downcast_mut::<v1::IngestRequest>() {
        request.batches = fields.messages(tags::ingest_request::BATCHES, |of| batch(of, frame));
    }
    frame.len() - fields.0.len()
}

fn assignment(of: &mut FieldReader<'_>, frame: &Bytes) -> Option<v1::WorkAssignment> {
    use tags::work_assignment as tag;
    Some(v1::WorkAssignment {
        interface_id: of.slice(tag::INTERFACE_ID, frame),
        interface: of.text(tag::INTERFACE).to_owned(),
        incarnation: of.number(tag::INCARNATION).try_into().ok()?,
        sequence: of.number(tag::SEQUENCE),
        stage: of.text(tag::STAGE).to_owned(),
        turn: of.number(tag::TURN).try_into().ok()?,
        attempts: of.number(tag::ATTEMPTS).try_into().ok()?,
        message_id: of.slice(tag::MESSAGE_ID, frame),
        headers: of.messages(tag::HEADERS, header),
        payload: of.slice(tag::PAYLOAD, frame),
        lease_ms: of.number(tag::LEASE_MS).try_into().ok()?,
        origin: of.number(tag::ORIGIN),
        edits: of.number(tag::EDITS).try_into().ok()?,
        deferrals: of.number(tag::DEFERRALS).try_into().ok()?,
        defer_state: of.slice(tag::DEFER_STATE, frame),
        stage_generation: of.number(tag::STAGE_GENERATION).try_into().ok()?,
        key: of.slice(tag::KEY, frame),
        idempotency_key: of.slice(tag::IDEMPOTENCY_KEY, frame),
        chain: of.messages(tag::CHAIN, |of| chained_stage(of, frame)),
        needs_evidence: of.number(tag::NEEDS_EVIDENCE) != 0,
    })
}

fn chained_stage(of: &mut FieldReader<'_>, frame: &Bytes) -> Option<v1::WorkChainedStage> {
    use tags::work_chained_stage as tag;
    Some(v1::WorkChainedStage {
        stage: of.text(tag::STAGE).to_owned(),
        idempotency_key: of.slice(tag::IDEMPOTENCY_KEY, frame),
        stage_generation: of.number(tag::STAGE_GENERATION).try_into().ok()?,
    })
}

/// Decodes a report whose outcome is `Complete` or `Filter`. Other outcomes are left to prost.
fn report(of: &mut FieldReader<'_>, frame: &Bytes) -> Option<v1::WorkReport> {
    use tags::work_report as tag;
    Some(v1::WorkReport {
        interface_id: of.slice(tag::INTERFACE_ID, frame),
        sequence: of.number(tag::SEQUENCE),
        stage: of.text(tag::STAGE).to_owned(),
        turn: of.number(tag::TURN).try_into().ok()?,
        outcome: match of.message(tag::COMPLETE, |of| complete(of, frame)) {
            Some(complete) => Some(work_report::Outcome::Complete(complete)),
            None => of
                .message(tag::FILTER, filter)
                .map(work_report::Outcome::Filter),
        },
        chain: of.messages(tag::CHAIN, |of| chained_outcome(of, frame)),
    })
}

fn chained_outcome(of: &mut FieldReader<'_>, frame: &Bytes) -> Option<v1::WorkChainedOutcome> {
    use tags::work_chained_outcome as tag;
    Some(v1::WorkChainedOutcome {
        took_ms: of.number(tag::TOOK_MS).try_into().ok()?,
        stage: of.text(tag::STAGE).to_owned(),
        outcome: match of.message(tag::COMPLETE, |of| complete(of, frame)) {
            Some(complete) => Some(work_chained_outcome::Outcome::Complete(complete)),
            None => of
                .message(tag::FILTER, filter)
                .map(work_chained_outcome::Outcome::Filter),
        },
    })
}

fn complete(of: &mut FieldReader<'_>, frame: &Bytes) -> Option<v1::WorkComplete> {
    use tags::work_complete as tag;
    Some(v1::WorkComplete {
        payload: of
            .bytes(tag::PAYLOAD)
            .map(|payload| frame.slice_ref(payload)),
        headers: of.messages(tag::HEADERS, header),
        destinations: iter::from_fn(|| of.bytes(tag::DESTINATIONS))
            .map(|name| String::from_utf8(name.to_vec()).ok())
            .collect::<Option<_>>()?,
        key: of.slice(tag::KEY, frame),
    })
}

fn filter(of: &mut FieldReader<'_>) -> Option<v1::WorkFilter> {
    use tags::work_filter as tag;
    Some(v1::WorkFilter {
        reason: of.text(tag::REASON).to_owned(),
    })
}

fn batch(of: &mut FieldReader<'_>, frame: &Bytes) -> Option<v1::IngestBatch> {
    use tags::ingest_batch as tag;
    Some(v1::IngestBatch {
        interface: of.text(tag::INTERFACE).to_owned(),
        messages: of.messages(tag::MESSAGES, |of| ingested(of, frame)),
        producer: of.text(tag::PRODUCER).to_owned(),
        after_refusal: of.number(tag::AFTER_REFUSAL),
        session: of.fixed(tag::SESSION),
        heard_sequence: of.number(tag::HEARD_SEQUENCE),
    })
}

fn ingested(of: &mut FieldReader<'_>, frame: &Bytes) -> Option<v1::IngestMessage> {
    use tags::ingest_message as tag;
    Some(v1::IngestMessage {
        message_id: of.slice(tag::MESSAGE_ID, frame),
        payload: of.slice(tag::PAYLOAD, frame),
        headers: of.messages(tag::HEADERS, header),
        producer_sequence: of.number(tag::PRODUCER_SEQUENCE),
        digest: of.slice(tag::DIGEST, frame),
        key: of.slice(tag::KEY, frame),
        random_id: of.number(tag::RANDOM_ID) != 0,
        awaits_verdict: of.number(tag::AWAITS_VERDICT) != 0,
        reusable_id: of.number(tag::REUSABLE_ID) != 0,
        lenient_digest: of.slice(tag::LENIENT_DIGEST, frame),
    })
}

fn header(of: &mut FieldReader<'_>) -> Option<v1::Header> {
    use tags::header as tag;
    Some(v1::Header {
        name: of.text(tag::NAME).to_owned(),
        value: of.text(tag::VALUE).to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Debug;

    /// That it is the same to prost is checked in `tests/codec.rs`, which does not see who read it.
    fn is_read_here<M: Message + Default + PartialEq + Debug + 'static>(message: &M) {
        let frame = Bytes::from(message.encode_to_vec());
        let mut read = M::default();
        assert_eq!(decode_fast_prefix(&mut read, &frame), frame.len());
        assert_eq!(read, *message);
    }

    #[test]
    fn busy_streams_are_read_without_prost() {
        let id = Bytes::from_static(&[7; 16]);
        let headers = vec![v1::Header {
            name: "source".to_owned(),
            value: "ward".to_owned(),
        }];
        let complete = v1::WorkComplete {
            payload: Some(Bytes::new()),
            headers: headers.clone(),
            destinations: vec!["ward".to_owned(), "archive".to_owned()],
            key: "patient".into(),
        };
        let filter = v1::WorkFilter {
            reason: "a test".to_owned(),
        };
        let chained = [
            work_chained_outcome::Outcome::Complete(complete.clone()),
            work_chained_outcome::Outcome::Filter(filter.clone()),
        ];
        let chain = chained.map(|outcome| v1::WorkChainedOutcome {
            took_ms: 7,
            stage: "route".to_owned(),
            outcome: Some(outcome),
        });
        let outcomes = [
            work_report::Outcome::Complete(v1::WorkComplete::default()),
            work_report::Outcome::Complete(complete),
            work_report::Outcome::Filter(filter),
        ];
        let reports = outcomes.map(|outcome| v1::WorkReport {
            interface_id: id.clone(),
            sequence: 300,
            stage: "parse".to_owned(),
            turn: 2,
            outcome: Some(outcome),
            chain: chain.to_vec(),
        });
        is_read_here(&v1::WorkRequest {
            reports: reports.into(),
            ..v1::WorkRequest::default()
        });

        let message = v1::IngestMessage {
            message_id: id.clone(),
            payload: "payload".into(),
            headers: headers.clone(),
            producer_sequence: 1,
            digest: id.clone(),
            lenient_digest: id.clone(),
            key: "patient".into(),
            random_id: false,
            awaits_verdict: true,
            reusable_id: true,
        };
        let batch = v1::IngestBatch {
            interface: "lab".to_owned(),
            messages: vec![message, v1::IngestMessage::default()],
            producer: "ward".to_owned(),
            after_refusal: 2,
            session: 3,
            heard_sequence: 4,
        };
        is_read_here(&v1::IngestRequest {
            batches: vec![batch, v1::IngestBatch::default()],
        });

        let assignment = v1::WorkAssignment {
            interface_id: id.clone(),
            interface: "lab".to_owned(),
            incarnation: 1,
            sequence: 300,
            stage: "parse".to_owned(),
            turn: 2,
            attempts: 3,
            message_id: id,
            headers,
            payload: "payload".into(),
            lease_ms: 30_000,
            origin: 300,
            edits: 4,
            deferrals: 5,
            defer_state: "booked".into(),
            stage_generation: 6,
            needs_evidence: true,
            key: "patient".into(),
            idempotency_key: vec![7; 16].into(),
            chain: vec![v1::WorkChainedStage {
                stage: "route".to_owned(),
                idempotency_key: vec![8; 16].into(),
                stage_generation: 9,
            }],
        };
        is_read_here(&v1::WorkResponse {
            assignments: vec![assignment, v1::WorkAssignment::default()],
            ..v1::WorkResponse::default()
        });
    }
}
