//! Encoders for the Work stream: the node's assignments and the worker's reports.
//!
//! Fields are written in the order of their numbers, which the fast path of [`codec`](crate::codec) expects.

use super::EncodedMessage;
use crate::tags::v1 as tags;
use crate::v1::WorkUnavailable;
use crate::v1::work_report::Outcome;
use bytes::Bytes;
use ordo_core::Header;
use uuid::Uuid;

/// A [`WorkAssignment`](crate::v1::WorkAssignment) that borrows its fields.
#[allow(missing_docs, reason = "the fields are documented in proto/")]
pub struct BorrowedAssignment<'a> {
    pub interface_id: Uuid,
    pub interface: &'a str,
    pub incarnation: u32,
    pub sequence: u64,
    pub stage: &'a str,
    pub turn: u32,
    pub attempts: u32,
    pub message_id: Uuid,
    pub headers: &'a [Header],
    pub payload: &'a [u8],
    pub lease_ms: u32,
    pub origin: u64,
    pub edits: u32,
    pub deferrals: u32,
    pub defer_state: &'a [u8],
    pub stage_generation: u32,
    pub key: &'a [u8],
    pub idempotency_key: Uuid,
    pub needs_evidence: bool,
}

/// A [`WorkChainedStage`](crate::v1::WorkChainedStage) that borrows its fields.
#[allow(missing_docs, reason = "the fields are documented in proto/")]
pub struct ChainedStage<'a> {
    pub stage: &'a str,
    pub idempotency_key: Uuid,
    pub stage_generation: u32,
}

impl BorrowedAssignment<'_> {
    /// Appends the assignment, with the chained stages that follow it, to a `WorkResponse`.
    #[inline]
    pub fn write<'a>(
        &self,
        response: &mut EncodedMessage,
        chain: impl IntoIterator<Item = ChainedStage<'a>>,
    ) {
        use tags::work_assignment as tag;
        use tags::work_chained_stage as chained;
        response.message(tags::work_response::ASSIGNMENTS, self.payload.len(), |to| {
            to.bytes(tag::INTERFACE_ID, self.interface_id.as_bytes());
            to.bytes(tag::INTERFACE, self.interface.as_bytes());
            to.number(tag::INCARNATION, self.incarnation);
            to.number(tag::SEQUENCE, self.sequence);
            to.bytes(tag::STAGE, self.stage.as_bytes());
            to.number(tag::TURN, self.turn);
            to.number(tag::ATTEMPTS, self.attempts);
            to.bytes(tag::MESSAGE_ID, self.message_id.as_bytes());
            to.headers(tag::HEADERS, self.headers);
            to.bytes(tag::PAYLOAD, self.payload);
            to.number(tag::LEASE_MS, self.lease_ms);
            to.number(tag::ORIGIN, self.origin);
            to.number(tag::EDITS, self.edits);
            to.number(tag::DEFERRALS, self.deferrals);
            to.bytes(tag::DEFER_STATE, self.defer_state);
            to.number(tag::STAGE_GENERATION, self.stage_generation);
            to.bytes(tag::KEY, self.key);
            to.bytes(tag::IDEMPOTENCY_KEY, self.idempotency_key.as_bytes());
            for next in chain {
                to.message(tag::CHAIN, 0, |to| {
                    to.bytes(chained::STAGE, next.stage.as_bytes());
                    to.bytes(chained::IDEMPOTENCY_KEY, next.idempotency_key.as_bytes());
                    to.number(chained::STAGE_GENERATION, next.stage_generation);
                });
            }
            to.number(tag::NEEDS_EVIDENCE, self.needs_evidence);
        });
    }
}

/// A [`WorkReport`](crate::v1::WorkReport) that borrows its fields.
#[allow(missing_docs, reason = "the fields are documented in proto/")]
pub struct BorrowedReport<'a> {
    pub interface_id: Uuid,
    pub sequence: u64,
    pub stage: &'a str,
    pub turn: u32,
    /// The stage's outcome; `None` stands for a completion that leaves the message unchanged.
    pub outcome: Option<&'a Outcome>,
    /// The stage's generation (count of suspensions, resumptions and failed probes) from the assignment. When an
    /// `unavailable` outcome is encoded, this value overrides the outcome's own.
    pub stage_generation: u32,
}

/// A [`WorkChainedOutcome`](crate::v1::WorkChainedOutcome) that borrows its fields.
#[allow(missing_docs, reason = "the fields are documented in proto/")]
pub struct ChainedOutcome<'a> {
    pub took_ms: u32,
    pub stage: &'a str,
    /// The chained stage's outcome; `None` stands for a completion that leaves the message unchanged.
    pub outcome: Option<&'a Outcome>,
    /// The chained stage's generation (count of suspensions, resumptions and failed probes). When an `unavailable`
    /// outcome is encoded, this value overrides the outcome's own.
    pub stage_generation: u32,
}

impl BorrowedReport<'_> {
    /// Appends the report, with the outcomes of the chained stages that ran, to a `WorkRequest`.
    #[inline]
    pub fn write<'a>(
        &self,
        request: &mut EncodedMessage,
        chain: impl Iterator<Item = ChainedOutcome<'a>> + Clone,
    ) {
        use tags::work_chained_outcome as chained;
        use tags::work_report as tag;
        let bytes_of = |outcome: Option<&Outcome>| outcome.map_or(0, body_bytes);
        let chain_bytes: usize = chain.clone().map(|next| bytes_of(next.outcome)).sum();
        let bytes = bytes_of(self.outcome) + chain_bytes;
        request.message(tags::work_request::REPORTS, bytes, |to| {
            to.bytes(tag::INTERFACE_ID, self.interface_id.as_bytes());
            to.number(tag::SEQUENCE, self.sequence);
            to.bytes(tag::STAGE, self.stage.as_bytes());
            to.number(tag::TURN, self.turn);
            write_outcome(to, self.outcome, self.stage_generation);
            for next in chain {
                to.message(tag::CHAIN, bytes_of(next.outcome), |to| {
                    to.number(chained::TOOK_MS, next.took_ms);
                    to.bytes(chained::STAGE, next.stage.as_bytes());
                    write_outcome(to, next.outcome, next.stage_generation);
                });
            }
        });
    }
}

/// Appends the outcome field of a `WorkReport` or a `WorkChainedOutcome`. Both messages use the same field numbers for
/// outcomes.
#[inline]
fn write_outcome(to: &mut EncodedMessage, outcome: Option<&Outcome>, stage_generation: u32) {
    match outcome {
        None => to.message(tags::work_report::COMPLETE, 0, |_| {}),
        Some(Outcome::Unavailable(unavailable)) => {
            let unavailable = WorkUnavailable {
                stage_generation,
                ..unavailable.clone()
            };
            Outcome::Unavailable(unavailable).encode(&mut to.0);
        }
        Some(outcome) => outcome.encode(&mut to.0),
    }
}

/// Returns the size of a completion's payload or of a deferral's state; 0 for any other outcome.
#[inline]
#[must_use]
pub fn body_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Complete(complete) => complete.payload.as_ref().map_or(0, Bytes::len),
        Outcome::Defer(defer) => defer.state.len(),
        _ => 0,
    }
}
