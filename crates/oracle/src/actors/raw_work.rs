//! Helpers for worker actors: opening a raw gRPC work stream, and recording assignments in the history.

use bytes::Bytes;
use ordo_client::proto::work_service_client::WorkServiceClient;
use ordo_client::proto::{WorkAssignment, WorkHello, WorkRequest, WorkResponse};
use rand::RngExt;
use rand::rngs::StdRng;

use super::finish::uuid_of;
use super::raw::{Raw, RawStream};
use super::script::WorkOutcome;
use crate::history::{EventBody, Traits};
use crate::name::{Digest, Name};
use crate::recorder::EventLog;

/// Builds the first frame of a work stream, with a new random worker id.
pub(super) fn hello(
    random: &mut StdRng,
    event_log: &EventLog,
    stages: &[Name],
    interface_prefix: &str,
    credits: u32,
) -> WorkRequest {
    let worker_id: [u8; 16] = random.random();
    let hello = WorkHello {
        worker_id: Bytes::copy_from_slice(&worker_id),
        name: event_log.actor().to_string(),
        stages: stages.iter().map(ToString::to_string).collect(),
        interface_prefix: interface_prefix.to_owned(),
        holds: Vec::new(),
        credits,
        batch: 0,
        chains: false,
    };
    WorkRequest {
        hello: Some(hello),
        ..WorkRequest::default()
    }
}

/// Opens a work stream to the leader, with `hello` as the first frame.
pub(super) async fn open(raw: &Raw, hello: WorkRequest) -> RawStream<WorkRequest, WorkResponse> {
    let opened = raw.open(Some(hello), |channel, frames| async move {
        WorkServiceClient::new(channel).work(frames).await
    });
    opened.await
}

/// Records an assignment in the history, together with the message's origin, key and defer state.
pub(super) fn record_assignment(event_log: &EventLog, assignment: &WorkAssignment) {
    event_log.record(EventBody::Assigned {
        interface: Name::from(assignment.interface.as_str()),
        sequence: assignment.sequence,
        message_id: uuid_of(&assignment.message_id),
        stage: Name::from(assignment.stage.as_str()),
        turn: assignment.turn,
        attempts: assignment.attempts,
        digest: Digest::of(&assignment.payload),
    });
    let interface = Name::from(assignment.interface.as_str());
    let sequence = assignment.sequence;
    let origin = assignment.origin;
    let traits = Traits::of(sequence, origin, 0, &assignment.key);
    event_log.record_traits(&interface, sequence, traits);
    let deferrals = assignment.deferrals;
    let state = &assignment.defer_state;
    record_defer_state(
        event_log,
        &interface,
        sequence,
        &assignment.stage,
        deferrals,
        state,
    );
}

/// Records that the worker is about to change the message's key, if `work` is a completion that sets a key.
pub(super) fn record_key_change(
    event_log: &EventLog,
    interface: &Name,
    sequence: u64,
    work: &WorkOutcome,
) {
    if let WorkOutcome::Complete { key, .. } = work
        && !key.is_empty()
    {
        event_log.record(EventBody::Keyed {
            interface: interface.clone(),
            sequence,
            key: Digest::of(key),
        });
    }
}

/// Records the defer state that an assignment carried. Does nothing if the message was never deferred.
pub(super) fn record_defer_state(
    event_log: &EventLog,
    interface: &Name,
    sequence: u64,
    stage: &str,
    deferrals: u32,
    state: &[u8],
) {
    if deferrals > 0 || !state.is_empty() {
        event_log.record(EventBody::Resumed {
            interface: interface.clone(),
            sequence,
            stage: stage.into(),
            deferrals,
            state: Digest::of(state),
        });
    }
}
