//! Builders of the entries and commands that most tests of the state machine need. The commands address the first stage
//! and the first destination, in turn 1 and epoch 1.

use bytes::Bytes;
use ordo_core::{
    Answer, AnswerKind, ClusterTime, Command, ConsumerId, CreateInterface, DestinationNumber,
    Digest, Entry, Epoch, FeatureLevel, Grant, Ingest, InterfaceConfig, InterfaceId, MessageId,
    Outcome, Report, RunPosition, Sequence, StageNumber, Turn, WallTime,
};

/// Builds the `n`th entry of proposal run 1 in term 1, with `time_ms` as both cluster time and wall time.
pub fn entry(n: u64, time_ms: u64, commands: Vec<Command>) -> Entry {
    Entry {
        cluster_time: ClusterTime(time_ms),
        wall_time: WallTime(time_ms),
        position: RunPosition { term: 1, run: 1, n },
        commands,
        level: FeatureLevel::BASE,
    }
}

pub fn create(interface: InterfaceId, name: &str, config: InterfaceConfig) -> Command {
    Command::CreateInterface(Box::new(CreateInterface {
        interface,
        name: name.to_owned(),
        config,
        start: Default::default(),
    }))
}

pub fn grant(interface: InterfaceId) -> Command {
    Command::Grant(Grant {
        interface,
        destination: DestinationNumber(0),
        consumer: ConsumerId(interface.0),
        name: "his".to_owned(),
        position: None,
        receiver: String::new(),
        stores_positions: false,
    })
}

/// Builds an `Ingest` whose digest is derived from the message id, so that reusing an id always counts as a duplicate
/// and never as a conflict.
pub fn message(interface: InterfaceId, message_id: MessageId, payload: impl Into<Bytes>) -> Ingest {
    Ingest {
        interface,
        message_id,
        digest: Digest(message_id.0.into_bytes()),
        payload: payload.into(),
        headers: Vec::new(),
        numbered: None,
        session: None,
        key: None,
        lookup: ordo_core::Lookup::Skipped,
        awaits_verdict: false,
    }
}

pub fn report(interface: InterfaceId, sequence: u64, outcome: Outcome) -> Command {
    Command::Report(Report {
        interface,
        sequence: Sequence(sequence),
        stage: StageNumber(0),
        turn: Turn(1),
        outcome,
        chain: Vec::new(),
        source: Default::default(),
    })
}

/// Builds an outcome that completes a stage without changing the contents. An empty `destinations` leaves the message's
/// routing unchanged.
pub fn completed_for(destinations: &[u8]) -> Outcome {
    let destinations = destinations.iter().copied().map(DestinationNumber);
    Outcome::Complete {
        payload: None,
        headers: Vec::new(),
        destinations: destinations.collect(),
        key: None,
    }
}

pub fn answer(interface: InterfaceId, sequence: u64, kind: AnswerKind) -> Command {
    Command::Answer(Answer {
        interface,
        destination: DestinationNumber(0),
        epoch: Epoch(1),
        sequence: Sequence(sequence),
        kind,
        reply: None,
        began_index: 0,
    })
}

pub fn ack(interface: InterfaceId, sequence: u64) -> Command {
    answer(interface, sequence, AnswerKind::Ack)
}
