//! Log entries: the state machine's commands as protobuf behind a version byte.

mod frequent;

use crate::convert::{
    header_from_proto, headers_to_proto, interface_config_from_entry, interface_config_to_proto,
    key_to_proto,
};
use crate::encoded::Encoded;
use crate::internal::v1 as proto;
use bytes::{Buf, Bytes};
use ordo_core::{
    AbandonOrder, AddItems, Answer, AnswerKind, BeginOrder, BodyId, Cancel, ClusterTime, Command,
    ConsumerId, Continue, CreateInterface, DeadLetterKey, Decision, DeleteInterface,
    DestinationNumber, Digest, DiscardDeadLetter, DiscardDeadLetters, Edit, Entry, Epoch,
    ExpireDeadline, ExpireOrder, FeatureLevel, FinishOrder, ForgetFinished, Grant, GrantEnd,
    Header, Incarnation, Ingest, InterfaceId, Loss, MessageId, MessageKey, NewItem, NoteDelivery,
    Operate, Outcome, ProbeStage, ProducerSession, QuarantineInterface, RaiseLevel, RecordAction,
    RedriveDeadLetter, RedriveDeadLetters, RefuseIngest, RepairInterface, Report, Resend,
    ResendMessage, Resolve, ResolveKey, ResumeDelivery, RunPosition, Sequence, SetProducerSequence,
    SkipDelivery, StageNumber, Turn, UpdateInterface, WallTime,
};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key};
use std::num::NonZeroU64;
use uuid::Uuid;

/// Version byte at the start of every entry.
pub const ENTRY_VERSION: u8 = 2;
/// The version byte of 0.1.0, which would pass over `rules` and apply every entry by its own.
const VERSION_WITHOUT_RULES: u8 = 1;

/// The bytes are not an entry of a known version: the log is damaged, or was written by a newer version.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The version is unknown.
    #[error(
        "a later version of Ordo wrote it (format {0}, this one knows {ENTRY_VERSION}): upgrade this node"
    )]
    Version(u8),
    /// Its feature level is not supported.
    #[error(
        "a later version of Ordo wrote it (feature level {0}, this one supports up to {latest}): upgrade this node",
        latest = FeatureLevel::LATEST
    )]
    Level(u32),
    /// The bytes are not valid protobuf.
    #[error("log entry: {0}")]
    Protobuf(#[from] prost::DecodeError),
    /// A field is missing or has an impossible value.
    #[error("log entry: {0} is missing or impossible")]
    Field(&'static str),
}

/// About what a command takes in an entry, without its payload.
const COMMAND_BYTES: usize = 64;

/// Encodes an entry.
#[must_use]
pub fn encode(entry: &Entry) -> Bytes {
    let bytes = entry.commands.iter().map(|command| match command {
        Command::Ingest(ingest) => 2 * COMMAND_BYTES + ingest.payload.len(),
        _ => COMMAND_BYTES,
    });
    let mut encoded = Encoded(Vec::with_capacity(COMMAND_BYTES + bytes.sum::<usize>()));
    encoded.0.push(ENTRY_VERSION);
    // Encoded parts of a message, one after the other, are the whole one.
    encoded.fields_of(&proto::Entry {
        cluster_time_ms: entry.cluster_time.0,
        wall_time_ms: entry.wall_time.0,
        term: entry.position.term,
        run: entry.position.run,
        n: entry.position.n,
        commands: Vec::new(),
        rules: level_to_proto(entry.level),
    });
    for command in &entry.commands {
        if !frequent::write(&mut encoded, command) {
            encoded.fields_of(&proto::Entry {
                commands: vec![command_to_proto(command)],
                ..proto::Entry::default()
            });
        }
    }
    encoded.0.shrink_to_fit();
    encoded.0.into()
}

/// Entries of level 1 have no such field.
const fn level_to_proto(level: FeatureLevel) -> u32 {
    match level {
        FeatureLevel::V1 => 0,
        level => level.0,
    }
}

/// Version 0.1 wrote 1 or 2 for the entries of level 2.
const fn level_from_proto(rules: u32) -> FeatureLevel {
    match rules {
        0 => FeatureLevel::V1,
        1 => FeatureLevel::V2,
        level => FeatureLevel(level),
    }
}

/// Decodes an entry. Payloads are slices of `bytes`, not copies.
///
/// # Errors
/// If [`encode`] can't have produced `bytes`.
pub fn decode(mut bytes: Bytes) -> Result<Entry, DecodeError> {
    match bytes.first() {
        Some(&(VERSION_WITHOUT_RULES | ENTRY_VERSION)) => bytes.advance(1),
        Some(&version) => return Err(DecodeError::Version(version)),
        None => return Err(DecodeError::Field("version")),
    }
    let mut entry = proto::Entry::default();
    let mut commands = Vec::new();
    let mut impossible = None;
    while !bytes.is_empty() {
        if commands.capacity() == 0 {
            commands.reserve_exact(frequent::count(&bytes));
        }
        if let Some(command) = frequent::read(&mut bytes) {
            commands.push(command);
            continue;
        }
        // Any other field goes through prost, one at a time, so that the commands stay in order.
        let (tag, wire_type) = decode_key(&mut bytes)?;
        entry.merge_field(tag, wire_type, &mut bytes, DecodeContext::default())?;
        match entry.commands.pop().map(command_from_proto) {
            Some(Ok(command)) => commands.push(command),
            // Told only at the end: the level may stand behind it, and say that a later version wrote it.
            Some(Err(error)) => impossible = impossible.or(Some(error)),
            None => {}
        }
    }
    let level = level_from_proto(entry.rules);
    if level > FeatureLevel::LATEST {
        return Err(DecodeError::Level(level.0));
    }
    if let Some(error) = impossible {
        return Err(error);
    }
    Ok(Entry {
        cluster_time: ClusterTime(entry.cluster_time_ms),
        wall_time: WallTime(entry.wall_time_ms),
        position: RunPosition {
            term: entry.term,
            run: entry.run,
            n: entry.n,
        },
        commands,
        level,
    })
}

fn id(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

fn uuid(bytes: &[u8], field: &'static str) -> Result<Uuid, DecodeError> {
    Uuid::from_slice(bytes).map_err(|_| DecodeError::Field(field))
}

fn interface(bytes: &[u8]) -> Result<InterfaceId, DecodeError> {
    uuid(bytes, "interface_id").map(InterfaceId)
}

fn small(number: u32, field: &'static str) -> Result<u8, DecodeError> {
    u8::try_from(number).map_err(|_| DecodeError::Field(field))
}

fn destination(number: u32) -> Result<DestinationNumber, DecodeError> {
    let number = small(number, "destination")?;
    match usize::from(number) < ordo_core::limits::DESTINATIONS_MAX {
        true => Ok(DestinationNumber(number)),
        false => Err(DecodeError::Field("destination")),
    }
}

fn dead_letter_key(sequence: u64, number: u32) -> Result<DeadLetterKey, DecodeError> {
    let destination = number.checked_sub(1).map(destination).transpose()?;
    Ok(DeadLetterKey {
        sequence: Sequence(sequence),
        destination,
    })
}

/// A destination's number + 1; 0 for none.
fn destination_number(destination: Option<DestinationNumber>) -> u32 {
    destination.map_or(0, |destination| u32::from(destination.0) + 1)
}

fn message_key(bytes: &[u8]) -> Result<Option<MessageKey>, DecodeError> {
    match MessageKey::new(bytes) {
        None if !bytes.is_empty() => Err(DecodeError::Field("key")),
        key => Ok(key),
    }
}

fn headers(headers: Vec<crate::v1::Header>) -> Vec<Header> {
    headers.into_iter().map(header_from_proto).collect()
}

/// Converts a command to the protocol.
#[must_use]
pub fn command_to_proto(command: &Command) -> proto::Command {
    use proto::command::Command as To;
    let command = match command {
        Command::Ingest(c) => To::Ingest(ingest_to_proto(c)),
        Command::RefuseIngest(c) => To::RefuseIngest(proto::RefuseIngest {
            interface_id: id(c.interface.0),
            message_id: id(c.message_id.0),
            producer: c.numbered.0.clone(),
            producer_sequence: c.numbered.1,
        }),
        Command::Report(c) => To::Report(report_to_proto(c)),
        Command::Loss(c) => To::Loss(proto::Loss {
            interface_id: id(c.interface.0),
            sequence: c.sequence.0,
            stage: c.stage.0.into(),
            turn: c.turn.0,
            worker: c.reason.clone(),
            timed_out: c.timed_out,
        }),
        Command::Grant(c) => To::Grant(proto::Grant {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            consumer_id: id(c.consumer.0),
            name: c.name.clone(),
            has_position: c.position.is_some(),
            incarnation: c.position.map_or(0, |(incarnation, _)| incarnation.0),
            sequence: c.position.map_or(0, |(_, sequence)| sequence.0),
        }),
        Command::GrantEnd(c) => To::GrantEnd(proto::GrantEnd {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            epoch: c.epoch.0,
            lost: c.lost.map_or(0, |sequence| sequence.0),
        }),
        Command::Answer(c) => To::Answer(answer_to_proto(c)),
        Command::CreateInterface(c) => To::CreateInterface(proto::CreateInterface {
            interface_id: id(c.interface.0),
            name: c.name.clone(),
            config: Some(interface_config_to_proto(&c.config)),
        }),
        Command::UpdateInterface(c) => To::UpdateInterface(proto::UpdateInterface {
            interface_id: id(c.interface.0),
            config_version: c.config_version,
            config: Some(interface_config_to_proto(&c.config)),
            release_held: c.release_held,
            discard: c.discard,
        }),
        Command::DiscardDeadLetter(c) => To::DiscardDeadLetter(proto::DiscardDeadLetter {
            interface_id: id(c.interface.0),
            sequence: c.key.sequence.0,
            destination: destination_number(c.key.destination),
            turn: c.turn.map_or(0, |turn| turn.0),
        }),
        Command::RedriveDeadLetter(c) => To::RedriveDeadLetter(proto::RedriveDeadLetter {
            interface_id: id(c.interface.0),
            sequence: c.key.sequence.0,
            destination: destination_number(c.key.destination),
            in_place_only: c.in_place_only,
            edit: c.edit.as_ref().map(edit_to_proto),
            turn: c.turn.map_or(0, |turn| turn.0),
        }),
        Command::ForgetFinished(c) => To::ForgetFinished(proto::ForgetFinished {
            interface_id: id(c.interface.0),
            through: c.through.0,
        }),
        Command::QuarantineInterface(c) => To::QuarantineInterface(proto::QuarantineInterface {
            interface_id: id(c.interface.0),
            invariant: c.invariant.clone(),
        }),
        Command::RepairInterface(c) => To::RepairInterface(proto::RepairInterface {
            interface_id: id(c.interface.0),
        }),
        Command::SkipDelivery(c) => To::SkipDelivery(proto::SkipDelivery {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            sequence: c.sequence.0,
            turn: c.turn.0,
        }),
        Command::ResumeDelivery(c) => To::ResumeDelivery(proto::ResumeDelivery {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            turn: c.turn.map_or(0, |turn| turn.0),
        }),
        Command::NoteDelivery(c) => To::NoteDelivery(proto::NoteDelivery {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            sequence: c.sequence.0,
            epoch: c.epoch.0,
            code: c.code.clone(),
            text: c.text.clone(),
        }),
        Command::SetProducerSequence(c) => To::SetProducerSequence(proto::SetProducerSequence {
            interface_id: id(c.interface.0),
            producer: c.producer.clone(),
            from: c.from,
            to: c.to,
        }),
        Command::ProbeStage(c) => To::ProbeStage(proto::ProbeStage {
            interface_id: id(c.interface.0),
            stage: c.stage.0.into(),
            generation: c.generation,
            sequence: c.sequence.0,
        }),
        Command::ExpireDeadline(c) => To::ExpireDeadline(proto::ExpireDeadline {
            interface_id: id(c.interface.0),
            sequence: c.sequence.0,
            stage: c.stage.0.into(),
            turn: c.turn.0,
        }),
        Command::Resolve(c) => To::Resolve(proto::Resolve {
            interface_id: id(c.interface.0),
            sequence: c.sequence.0,
            destination: destination_number(c.destination),
            turn: c.turn.map_or(0, |turn| turn.0),
            decision: Some(decision_to_proto(&c.decision)),
        }),
        Command::Cancel(c) => To::Cancel(proto::Cancel {
            interface_id: id(c.interface.0),
            sequence: c.sequence.0,
            destination: destination_number(c.destination),
        }),
        Command::DeleteInterface(c) => To::DeleteInterface(proto::DeleteInterface {
            interface_id: id(c.interface.0),
            discard: c.discard,
        }),
        Command::ResolveKey(c) => To::ResolveKey(proto::ResolveKey {
            interface_id: id(c.interface.0),
            key: Bytes::copy_from_slice(c.key.bytes()),
            destination: destination_number(c.destination),
            generation: c.generation,
            decision: Some(decision_to_proto(&c.decision)),
        }),
        Command::RedriveDeadLetters(c) => To::RedriveDeadLetters(proto::RedriveDeadLetters {
            interface_id: id(c.interface.0),
            dead_letters: c.keys.iter().copied().map(dead_letter_to_proto).collect(),
        }),
        Command::Resend(c) => To::Resend(proto::Resend {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            messages: c.messages.iter().map(resend_to_proto).collect(),
        }),
        Command::DiscardDeadLetters(c) => To::DiscardDeadLetters(proto::DiscardDeadLetters {
            interface_id: id(c.interface.0),
            dead_letters: c.keys.iter().copied().map(dead_letter_to_proto).collect(),
        }),
        Command::BeginOrder(c) => To::BeginOrder(proto::BeginOrder {
            interface_id: id(c.interface.0),
            order_id: id(c.order.0),
            ttl_ms: c.ttl_ms,
            key: key_to_proto(c.key.as_ref()),
        }),
        Command::AddItems(c) => To::AddItems(proto::AddItems {
            interface_id: id(c.interface.0),
            order_id: id(c.order.0),
            items: c.items.iter().map(item_to_proto).collect(),
        }),
        Command::FinishOrder(c) => To::FinishOrder(proto::FinishOrder {
            interface_id: id(c.interface.0),
            order_id: id(c.order.0),
            items: c.items,
            digest: Bytes::copy_from_slice(&c.digest.0),
            payload: c.payload.clone(),
            headers: headers_to_proto(&c.headers),
            by_hand: c.by_hand,
            fingerprint: c.fingerprint.clone(),
        }),
        Command::AbandonOrder(c) => To::AbandonOrder(proto::AbandonOrder {
            interface_id: id(c.interface.0),
            order_id: id(c.order.0),
            by_hand: c.by_hand,
        }),
        Command::ExpireOrder(c) => To::ExpireOrder(proto::ExpireOrder {
            interface_id: id(c.interface.0),
            order_id: id(c.order.0),
        }),
        Command::Operate(c) => To::Operate(Box::new(proto::Operate {
            actor: c.actor.clone(),
            why: c.why.clone(),
            command: Some(Box::new(command_to_proto(&c.command))),
        })),
        Command::Continue(c) => To::ContinueWork(proto::Continue {
            interface_id: id(c.interface.0),
        }),
        Command::RaiseLevel(c) => To::RaiseLevel(proto::RaiseLevel { level: c.level.0 }),
        Command::RecordAction(c) => To::RecordAction(proto::RecordAction {
            actor: c.actor.clone(),
            why: c.why.clone(),
            action: c.action.clone(),
            detail: c.detail.clone(),
        }),
    };
    proto::Command {
        command: Some(command),
    }
}

fn decision_to_proto(decision: &Decision) -> proto::Decision {
    use proto::decision::Decision as To;
    let decision = match decision {
        Decision::Retry => To::Retry(proto::DecisionRetry {}),
        Decision::Skip => To::Skip(proto::DecisionSkip {}),
        Decision::Edit(edit) => To::Edit(edit_to_proto(edit)),
        Decision::TimeUp => To::TimeUp(proto::DecisionTimeUp {}),
    };
    proto::Decision {
        decision: Some(decision),
    }
}

fn edit_to_proto(edit: &Edit) -> crate::v1::MessageEdit {
    crate::v1::MessageEdit {
        payload: edit.payload.clone(),
        headers: headers_to_proto(&edit.headers),
    }
}

fn dead_letter_to_proto(key: DeadLetterKey) -> proto::DeadLetterKey {
    proto::DeadLetterKey {
        sequence: key.sequence.0,
        destination: destination_number(key.destination),
    }
}

fn resend_to_proto(message: &ResendMessage) -> proto::ResendMessage {
    proto::ResendMessage {
        sequence: message.sequence.0,
        message_id: id(message.message_id.0),
        digest: Bytes::copy_from_slice(&message.digest.0),
        accepted_at_ms: message.accepted_at.0,
        origin: message.body.origin().0,
        edits: message.body.edits().into(),
        payload_bytes: message.payload_bytes,
        header_rows: message.header_rows,
        key: key_to_proto(message.key.as_ref()),
    }
}

fn item_to_proto(item: &NewItem) -> proto::NewItem {
    proto::NewItem {
        key: item.key.clone(),
        digest: Bytes::copy_from_slice(&item.digest.0),
        payload: item.payload.clone(),
    }
}

fn ingest_to_proto(c: &Ingest) -> proto::Ingest {
    let (producer, producer_sequence) = c.numbered.clone().unwrap_or_default();
    let (session, heard) = c
        .session
        .map_or((0, 0), |(session, heard)| (session.0.get(), heard.0));
    proto::Ingest {
        interface_id: id(c.interface.0),
        message_id: id(c.message_id.0),
        digest: Bytes::copy_from_slice(&c.digest.0),
        payload: c.payload.clone(),
        headers: headers_to_proto(&c.headers),
        producer,
        producer_sequence,
        session,
        heard_sequence: heard,
        key: key_to_proto(c.key.as_ref()),
    }
}

fn report_to_proto(c: &Report) -> proto::Report {
    use proto::report::Outcome as To;
    let outcome = match &c.outcome {
        Outcome::Complete {
            payload,
            headers,
            destinations,
            key,
        } => To::Complete(proto::Complete {
            payload: payload.clone(),
            headers: headers_to_proto(headers),
            destinations: destinations
                .iter()
                .map(|destination| destination.0.into())
                .collect(),
            key: key_to_proto(key.as_ref()),
        }),
        Outcome::Retry { reason, jitter } => To::Retry(proto::Retry {
            reason: reason.clone(),
            jitter: u32::from(*jitter),
        }),
        Outcome::Reject { reason } => To::Reject(reason.clone()),
        Outcome::Filter { reason } => To::Filter(reason.clone()),
        Outcome::Defer { after_ms, state } => To::Defer(proto::Defer {
            after_ms: *after_ms,
            state: state.clone(),
        }),
        Outcome::Unavailable {
            after_ms,
            generation,
            reason,
        } => To::Unavailable(proto::Unavailable {
            after_ms: *after_ms,
            generation: *generation,
            reason: reason.clone(),
        }),
    };
    proto::Report {
        interface_id: id(c.interface.0),
        sequence: c.sequence.0,
        stage: c.stage.0.into(),
        turn: c.turn.0,
        outcome: Some(outcome),
    }
}

fn answer_to_proto(c: &Answer) -> proto::Answer {
    use proto::answer::Answer as To;
    let postpone = |after_ms: u64, sent: bool, reason: &String| proto::Postpone {
        after_ms,
        reason: reason.clone(),
        sent,
    };
    let answer = match &c.kind {
        AnswerKind::Ack => To::Ack(proto::Ack {}),
        AnswerKind::Retry { after_ms, reason } => To::Retry(postpone(*after_ms, false, reason)),
        AnswerKind::Reject { reason } => To::Reject(reason.clone()),
        AnswerKind::Unavailable {
            after_ms,
            sent,
            reason,
        } => To::Unavailable(postpone(*after_ms, *sent, reason)),
    };
    proto::Answer {
        interface_id: id(c.interface.0),
        destination: c.destination.0.into(),
        epoch: c.epoch.0,
        sequence: c.sequence.0,
        answer: Some(answer),
    }
}

/// Converts a command from the protocol.
///
/// # Errors
/// If a field is missing or has an impossible value.
pub fn command_from_proto(command: proto::Command) -> Result<Command, DecodeError> {
    use proto::command::Command as From;
    Ok(
        match command.command.ok_or(DecodeError::Field("command"))? {
            From::Ingest(c) => Command::Ingest(ingest_from_proto(c)?),
            From::RefuseIngest(c) => Command::RefuseIngest(RefuseIngest {
                interface: interface(&c.interface_id)?,
                message_id: MessageId(uuid(&c.message_id, "message_id")?),
                numbered: (c.producer, c.producer_sequence),
            }),
            From::Report(c) => Command::Report(report_from_proto(c)?),
            From::Loss(c) => Command::Loss(Loss {
                interface: interface(&c.interface_id)?,
                sequence: Sequence(c.sequence),
                stage: StageNumber(small(c.stage, "stage")?),
                turn: Turn(c.turn),
                reason: c.worker,
                timed_out: c.timed_out,
            }),
            From::Grant(c) => Command::Grant(Grant {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                consumer: ConsumerId(uuid(&c.consumer_id, "consumer_id")?),
                name: c.name,
                position: c
                    .has_position
                    .then_some((Incarnation(c.incarnation), Sequence(c.sequence))),
            }),
            From::GrantEnd(c) => Command::GrantEnd(GrantEnd {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                epoch: Epoch(c.epoch),
                lost: (c.lost != 0).then_some(Sequence(c.lost)),
            }),
            From::Answer(c) => Command::Answer(answer_from_proto(c)?),
            From::CreateInterface(c) => Command::CreateInterface(CreateInterface {
                interface: interface(&c.interface_id)?,
                name: c.name,
                config: interface_config_from_entry(c.config.ok_or(DecodeError::Field("config"))?)?,
            }),
            From::UpdateInterface(c) => Command::UpdateInterface(UpdateInterface {
                interface: interface(&c.interface_id)?,
                config_version: c.config_version,
                config: interface_config_from_entry(c.config.ok_or(DecodeError::Field("config"))?)?,
                release_held: c.release_held,
                discard: c.discard,
            }),
            From::DiscardDeadLetter(c) => Command::DiscardDeadLetter(DiscardDeadLetter {
                interface: interface(&c.interface_id)?,
                key: dead_letter_key(c.sequence, c.destination)?,
                turn: (c.turn != 0).then_some(Turn(c.turn)),
            }),
            From::RedriveDeadLetter(c) => Command::RedriveDeadLetter(RedriveDeadLetter {
                interface: interface(&c.interface_id)?,
                key: dead_letter_key(c.sequence, c.destination)?,
                in_place_only: c.in_place_only,
                edit: c.edit.map(edit_from_proto),
                turn: (c.turn != 0).then_some(Turn(c.turn)),
            }),
            From::ForgetFinished(c) => Command::ForgetFinished(ForgetFinished {
                interface: interface(&c.interface_id)?,
                through: Sequence(c.through),
            }),
            From::QuarantineInterface(c) => Command::QuarantineInterface(QuarantineInterface {
                interface: interface(&c.interface_id)?,
                invariant: c.invariant,
            }),
            From::RepairInterface(c) => Command::RepairInterface(RepairInterface {
                interface: interface(&c.interface_id)?,
            }),
            From::SkipDelivery(c) => Command::SkipDelivery(SkipDelivery {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                sequence: Sequence(c.sequence),
                turn: Turn(c.turn),
            }),
            From::ResumeDelivery(c) => Command::ResumeDelivery(ResumeDelivery {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                turn: (c.turn != 0).then_some(Turn(c.turn)),
            }),
            From::NoteDelivery(c) => Command::NoteDelivery(NoteDelivery {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                sequence: Sequence(c.sequence),
                epoch: Epoch(c.epoch),
                code: c.code,
                text: c.text,
            }),
            From::SetProducerSequence(c) => Command::SetProducerSequence(SetProducerSequence {
                interface: interface(&c.interface_id)?,
                producer: c.producer,
                from: c.from,
                to: c.to,
            }),
            From::ProbeStage(c) => Command::ProbeStage(ProbeStage {
                interface: interface(&c.interface_id)?,
                stage: StageNumber(small(c.stage, "stage")?),
                generation: c.generation,
                sequence: Sequence(c.sequence),
            }),
            From::ExpireDeadline(c) => Command::ExpireDeadline(ExpireDeadline {
                interface: interface(&c.interface_id)?,
                sequence: Sequence(c.sequence),
                stage: StageNumber(small(c.stage, "stage")?),
                turn: Turn(c.turn),
            }),
            From::Resolve(c) => Command::Resolve(Resolve {
                interface: interface(&c.interface_id)?,
                sequence: Sequence(c.sequence),
                destination: c.destination.checked_sub(1).map(destination).transpose()?,
                turn: (c.turn != 0).then_some(Turn(c.turn)),
                decision: decision_from_proto(c.decision)?,
            }),
            From::Cancel(c) => Command::Cancel(Cancel {
                interface: interface(&c.interface_id)?,
                sequence: Sequence(c.sequence),
                destination: c.destination.checked_sub(1).map(destination).transpose()?,
            }),
            From::DeleteInterface(c) => Command::DeleteInterface(DeleteInterface {
                interface: interface(&c.interface_id)?,
                discard: c.discard,
            }),
            From::ResolveKey(c) => Command::ResolveKey(ResolveKey {
                interface: interface(&c.interface_id)?,
                key: message_key(&c.key)?.ok_or(DecodeError::Field("key"))?,
                destination: c.destination.checked_sub(1).map(destination).transpose()?,
                generation: c.generation,
                decision: decision_from_proto(c.decision)?,
            }),
            From::RedriveDeadLetters(c) => Command::RedriveDeadLetters(RedriveDeadLetters {
                interface: interface(&c.interface_id)?,
                keys: dead_letter_keys(&c.dead_letters)?,
            }),
            From::Resend(c) => Command::Resend(Resend {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                messages: c
                    .messages
                    .iter()
                    .map(resend_from_proto)
                    .collect::<Result<_, _>>()?,
            }),
            From::DiscardDeadLetters(c) => Command::DiscardDeadLetters(DiscardDeadLetters {
                interface: interface(&c.interface_id)?,
                keys: dead_letter_keys(&c.dead_letters)?,
            }),
            From::BeginOrder(c) => Command::BeginOrder(BeginOrder {
                interface: interface(&c.interface_id)?,
                order: order(&c.order_id)?,
                ttl_ms: c.ttl_ms,
                key: message_key(&c.key)?,
            }),
            From::AddItems(c) => Command::AddItems(AddItems {
                interface: interface(&c.interface_id)?,
                order: order(&c.order_id)?,
                items: c
                    .items
                    .into_iter()
                    .map(item_from_proto)
                    .collect::<Result<_, _>>()?,
            }),
            From::FinishOrder(c) => Command::FinishOrder(FinishOrder {
                interface: interface(&c.interface_id)?,
                order: order(&c.order_id)?,
                items: c.items,
                digest: digest(&c.digest)?,
                payload: c.payload,
                headers: headers(c.headers),
                by_hand: c.by_hand,
                fingerprint: c.fingerprint,
            }),
            From::AbandonOrder(c) => Command::AbandonOrder(AbandonOrder {
                interface: interface(&c.interface_id)?,
                order: order(&c.order_id)?,
                by_hand: c.by_hand,
            }),
            From::ExpireOrder(c) => Command::ExpireOrder(ExpireOrder {
                interface: interface(&c.interface_id)?,
                order: order(&c.order_id)?,
            }),
            From::Operate(c) => Command::Operate(Operate {
                actor: c.actor,
                why: c.why,
                command: Box::new(command_from_proto(
                    *c.command.ok_or(DecodeError::Field("command"))?,
                )?),
            }),
            From::RaiseLevel(c) if c.level > FeatureLevel::LATEST.0 => {
                return Err(DecodeError::Level(c.level));
            }
            From::RaiseLevel(c) => Command::RaiseLevel(RaiseLevel {
                level: FeatureLevel(c.level),
            }),
            From::ContinueWork(c) => Command::Continue(Continue {
                interface: interface(&c.interface_id)?,
            }),
            From::RecordAction(c) => Command::RecordAction(RecordAction {
                actor: c.actor,
                why: c.why,
                action: c.action,
                detail: c.detail,
            }),
        },
    )
}

fn decision_from_proto(decision: Option<proto::Decision>) -> Result<Decision, DecodeError> {
    use proto::decision::Decision as From;
    let decision = decision.and_then(|decision| decision.decision);
    Ok(match decision.ok_or(DecodeError::Field("decision"))? {
        From::Retry(proto::DecisionRetry {}) => Decision::Retry,
        From::Skip(proto::DecisionSkip {}) => Decision::Skip,
        From::Edit(edit) => Decision::Edit(edit_from_proto(edit)),
        From::TimeUp(proto::DecisionTimeUp {}) => Decision::TimeUp,
    })
}

fn edit_from_proto(edit: crate::v1::MessageEdit) -> Edit {
    Edit {
        payload: edit.payload,
        headers: headers(edit.headers),
    }
}

fn dead_letter_keys(keys: &[proto::DeadLetterKey]) -> Result<Vec<DeadLetterKey>, DecodeError> {
    let keys = keys.iter();
    keys.map(|key| dead_letter_key(key.sequence, key.destination))
        .collect()
}

fn resend_from_proto(message: &proto::ResendMessage) -> Result<ResendMessage, DecodeError> {
    let edits = u16::try_from(message.edits).map_err(|_| DecodeError::Field("edits"))?;
    Ok(ResendMessage {
        sequence: Sequence(message.sequence),
        message_id: MessageId(uuid(&message.message_id, "message_id")?),
        digest: digest(&message.digest)?,
        accepted_at: WallTime(message.accepted_at_ms),
        body: BodyId::of(Sequence(message.origin)).edited(edits),
        payload_bytes: message.payload_bytes,
        header_rows: message.header_rows,
        key: message_key(&message.key)?,
    })
}

fn order(bytes: &[u8]) -> Result<MessageId, DecodeError> {
    uuid(bytes, "order_id").map(MessageId)
}

fn item_from_proto(item: proto::NewItem) -> Result<NewItem, DecodeError> {
    Ok(NewItem {
        key: item.key,
        digest: digest(&item.digest)?,
        payload: item.payload,
    })
}

fn digest(bytes: &[u8]) -> Result<Digest, DecodeError> {
    let bytes = bytes.try_into();
    bytes.map(Digest).map_err(|_| DecodeError::Field("digest"))
}

fn ingest_from_proto(c: proto::Ingest) -> Result<Ingest, DecodeError> {
    Ok(Ingest {
        interface: interface(&c.interface_id)?,
        message_id: MessageId(uuid(&c.message_id, "message_id")?),
        digest: digest(&c.digest)?,
        key: message_key(&c.key)?,
        payload: c.payload,
        headers: headers(c.headers),
        numbered: (c.producer_sequence != 0).then_some((c.producer, c.producer_sequence)),
        session: NonZeroU64::new(c.session)
            .map(|session| (ProducerSession(session), Sequence(c.heard_sequence))),
    })
}

fn report_from_proto(c: proto::Report) -> Result<Report, DecodeError> {
    use proto::report::Outcome as From;
    let outcome = match c.outcome.ok_or(DecodeError::Field("outcome"))? {
        From::Complete(complete) => Outcome::Complete {
            payload: complete.payload,
            headers: headers(complete.headers),
            destinations: complete
                .destinations
                .into_iter()
                .map(destination)
                .collect::<Result<_, _>>()?,
            key: message_key(&complete.key)?,
        },
        From::Retry(retry) => Outcome::Retry {
            reason: retry.reason,
            jitter: u16::try_from(retry.jitter).map_err(|_| DecodeError::Field("jitter"))?,
        },
        From::Reject(reason) => Outcome::Reject { reason },
        From::Filter(reason) => Outcome::Filter { reason },
        From::Defer(defer) => Outcome::Defer {
            after_ms: defer.after_ms,
            state: defer.state,
        },
        From::Unavailable(unavailable) => Outcome::Unavailable {
            after_ms: unavailable.after_ms,
            generation: unavailable.generation,
            reason: unavailable.reason,
        },
    };
    Ok(Report {
        interface: interface(&c.interface_id)?,
        sequence: Sequence(c.sequence),
        stage: StageNumber(small(c.stage, "stage")?),
        turn: Turn(c.turn),
        outcome,
    })
}

fn answer_from_proto(c: proto::Answer) -> Result<Answer, DecodeError> {
    use proto::answer::Answer as From;
    let kind = match c.answer.ok_or(DecodeError::Field("answer"))? {
        From::Ack(proto::Ack {}) => AnswerKind::Ack,
        From::Retry(p) => AnswerKind::Retry {
            after_ms: p.after_ms,
            reason: p.reason,
        },
        From::Reject(reason) => AnswerKind::Reject { reason },
        From::Unavailable(p) => AnswerKind::Unavailable {
            after_ms: p.after_ms,
            sent: p.sent,
            reason: p.reason,
        },
    };
    Ok(Answer {
        interface: interface(&c.interface_id)?,
        destination: destination(c.destination)?,
        epoch: Epoch(c.epoch),
        sequence: Sequence(c.sequence),
        kind,
    })
}
