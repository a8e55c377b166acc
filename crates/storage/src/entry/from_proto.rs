//! Converts protobuf messages to the state machine's commands, and checks their fields.

use super::DecodeError;
use ordo_core::limits::DESTINATIONS_MAX;
use ordo_core::{
    AbandonOrder, AddItems, Answer, AnswerKind, BeginOrder, BodyId, Cancel, ChainedOutcome,
    Command, ConsumerId, Continue, CountUnmatched, CreateInterface, DeadLetterKey, Decision,
    DeleteInterface, DestinationNumber, Digest, DiscardDeadLetter, DiscardDeadLetters,
    DismissFinalRejections, DismissOverdue, DismissRejections, DismissUnmatched, Edit,
    EndDeliveryHold, Epoch, ExpireDeadline, ExpireOrder, FeatureLevel, FinishOrder, ForgetFinished,
    ForgetIds, Grant, GrantEnd, GrantHolder, GrantPrefix, HashState, Header, HoldDelivery,
    Incarnation, Ingest, InterfaceId, InterfaceStart, LiftQuarantine, Lookup, Loss, MarkReceived,
    MessageId, MessageKey, NewItem, NoteDelivery, Operate, Outcome, PrefixKey, PresentPosition,
    ProbeStage, ProducerSession, QuarantineInterface, RaiseLevel, RecordAction, RedriveDeadLetter,
    RedriveDeadLetters, RefuseIngest, ReleaseInterfaces, Report, ReportSource, Reprocess, Resend,
    ResendMessage, Resolve, ResolveKey, Restore, ResumeDelivery, Sequence, SetFirstSequence,
    SetForwarding, SetProducerSequence, SharedHistory, SharedInterface, SkipDelivery, StageNumber,
    StoredId, TrackReplies, Turn, UpdateInterface, WallTime,
};
use ordo_wire::awaited::{awaited_from_proto, changes_from_proto};
use ordo_wire::convert::{header_from_proto, interface_config_from_entry, reply_from_proto};
use ordo_wire::internal::v1 as proto;
use ordo_wire::migration::first_sequence_of;
use std::num::NonZeroU64;
use uuid::Uuid;

/// Converts a command from protobuf.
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
            From::ForgoVerdicts(c) => Command::ForgoVerdicts(ordo_core::ForgoVerdicts {
                interface: interface(&c.interface_id)?,
                sequences: c.sequences.into_iter().map(Sequence).collect(),
            }),
            From::Report(c) => Command::Report(report_from_proto(c)?),
            From::Loss(c) => Command::Loss(Loss {
                interface: interface(&c.interface_id)?,
                sequence: Sequence(c.sequence),
                stage: StageNumber(small(c.stage, "stage")?),
                turn: Turn(c.turn),
                reason: c.worker,
                timed_out: c.timed_out,
                excused: c.excused,
                chain: c.chain,
                prefix_bytes: small(c.prefix_bytes, "prefix_bytes")?,
            }),
            From::Grant(c) => Command::Grant(Grant {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                consumer: ConsumerId(uuid(&c.consumer_id, "consumer_id")?),
                receiver: c.receiver,
                stores_positions: c.stores_positions,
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
                excused: c.excused,
            }),
            From::PresentPosition(c) => Command::PresentPosition(PresentPosition {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                incarnation: Incarnation(c.incarnation),
                sequence: Sequence(c.sequence),
                read_under: c
                    .epoch
                    .map(|epoch| (Epoch(epoch), Sequence(c.last_acknowledged))),
            }),
            From::GrantPrefix(c) => Command::GrantPrefix(GrantPrefix {
                key: PrefixKey(c.key),
                owner: if c.consumer_id.is_empty() {
                    None
                } else {
                    Some(GrantHolder {
                        consumer: ConsumerId(uuid(&c.consumer_id, "consumer_id")?),
                        name: c.name,
                    })
                },
            }),
            From::Answer(c) => Command::Answer(answer_from_proto(c)?),
            From::CreateInterface(c) => Command::CreateInterface(Box::new(CreateInterface {
                interface: interface(&c.interface_id)?,
                name: c.name,
                config: interface_config_from_entry(c.config.ok_or(DecodeError::Field("config"))?)
                    .ok_or(DecodeError::Field("destinations"))?,
                start: InterfaceStart {
                    held: c.held,
                    held_like: (!c.held_like.is_empty())
                        .then(|| interface(&c.held_like))
                        .transpose()?,
                    first_sequence_pending: c.first_sequence_pending,
                    first_sequence: first_sequence(c.first_sequence.max(1))?,
                },
            })),
            From::UpdateInterface(c) => Command::UpdateInterface(Box::new(UpdateInterface {
                interface: interface(&c.interface_id)?,
                config_version: c.config_version,
                config: interface_config_from_entry(c.config.ok_or(DecodeError::Field("config"))?)
                    .ok_or(DecodeError::Field("destinations"))?,
                release_held: c.release_held,
                live: c.live,
                discard: c.discard,
            })),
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
            From::ForgetIds(c) => Command::ForgetIds(ForgetIds {
                interface: interface(&c.interface_id)?,
                ids: c.ids.chunks(24).map(stored_id).collect::<Result<_, _>>()?,
            }),
            From::QuarantineInterface(c) => Command::QuarantineInterface(QuarantineInterface {
                interface: interface(&c.interface_id)?,
                invariant: c.invariant,
            }),
            From::RepairInterface(c) => Command::LiftQuarantine(LiftQuarantine {
                interface: interface(&c.interface_id)?,
            }),
            From::SkipDelivery(c) => Command::SkipDelivery(SkipDelivery {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                sequence: Sequence(c.sequence),
                turn: Turn(c.turn),
                is_in_flight: c.is_in_flight,
            }),
            From::ResumeDelivery(c) => Command::ResumeDelivery(ResumeDelivery {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                turn: (c.turn != 0).then_some(Turn(c.turn)),
            }),
            From::CountUnmatched(c) => Command::CountUnmatched(CountUnmatched {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                id: c.id,
                reason: c.reason,
            }),
            From::DismissUnmatched(c) => Command::DismissUnmatched(DismissUnmatched {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                count: c.count,
            }),
            From::TrackReplies(c) => Command::TrackReplies(Box::new(TrackReplies {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                epoch: Epoch(c.epoch),
                awaited: c
                    .awaited
                    .map(|awaited| awaited_from_proto(Sequence(c.awaited_sequence), awaited)),
                changes: changes_from_proto(c.changes.unwrap_or_default()),
            })),
            From::DismissOverdue(c) => Command::DismissOverdue(DismissOverdue {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
            }),
            From::NoteDelivery(c) => Command::NoteDelivery(NoteDelivery {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                sequence: Sequence(c.sequence),
                epoch: Epoch(c.epoch),
                code: c.code,
                text: c.text,
                is_rejection: c.is_rejection,
                origin: c.origin.map(Sequence),
                reply: c.reply.map(reply_from_proto),
            }),
            From::Restore(c) => Command::Restore(Restore {
                incarnation: Incarnation(c.incarnation),
                previous_cluster: uuid(&c.previous_cluster_id, "previous_cluster_id")?,
                log_index: c.log_index,
                restored_to: WallTime(c.restored_to_ms),
                shared: c.shared.as_ref().map(shared_history).transpose()?,
                forked: c.forked_incarnations.into_iter().map(Incarnation).collect(),
                actor: c.actor,
                why: c.why,
            }),
            From::ReleaseInterfaces(c) => Command::ReleaseInterfaces(ReleaseInterfaces {
                interfaces: c
                    .interface_ids
                    .iter()
                    .map(|id| interface(id))
                    .collect::<Result<_, _>>()?,
                ingest: c.ingest,
                delivery: c.delivery,
            }),
            From::MarkReceived(c) => Command::MarkReceived(MarkReceived {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                through: Sequence(c.through),
            }),
            From::HoldDelivery(c) => Command::HoldDelivery(HoldDelivery {
                interface: interface(&c.interface_id)?,
                destination: c.destination.checked_sub(1).map(destination).transpose()?,
                reason: c.reason,
            }),
            From::EndDeliveryHold(c) => Command::EndDeliveryHold(EndDeliveryHold {
                reason: c.reason,
                interface: interface(&c.interface_id)?,
                destination: c.destination.checked_sub(1).map(destination).transpose()?,
                turn: (c.turn != 0).then_some(Turn(c.turn)),
            }),
            From::SetFirstSequence(c) => Command::SetFirstSequence(SetFirstSequence {
                interface: interface(&c.interface_id)?,
                first_sequence: first_sequence(c.first_sequence)?,
            }),
            From::SetForwarding(c) => Command::SetForwarding(SetForwarding {
                interface: interface(&c.interface_id)?,
                forwarding: c.forwarding,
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
                is_in_flight: c.is_in_flight,
            }),
            From::Cancel(c) => Command::Cancel(Cancel {
                interface: interface(&c.interface_id)?,
                sequence: Sequence(c.sequence),
                destination: c.destination.checked_sub(1).map(destination).transpose()?,
                is_in_flight: c.is_in_flight,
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
            From::Reprocess(c) => Command::Reprocess(reprocess_from_proto(c)?),
            From::ManageRepair(c) => {
                Command::ManageRepair(Box::new(super::repair::step_from_proto(c)?))
            }
            From::RepairMessages(c) => {
                Command::RepairMessages(Box::new(super::repair::from_proto(c)?))
            }
            From::DismissRejections(c) => Command::DismissRejections(DismissRejections {
                interface: interface(&c.interface_id)?,
                destination: destination(c.destination)?,
                sequences: c.sequences.into_iter().map(Sequence).collect(),
            }),
            From::DismissFinalRejections(c) => {
                Command::DismissFinalRejections(DismissFinalRejections {
                    interface: interface(&c.interface_id)?,
                    destination: c.destination.map(destination).transpose()?,
                    sequences: c.sequences.into_iter().map(Sequence).collect(),
                })
            }
            From::DiscardDeadLetters(c) => Command::DiscardDeadLetters(DiscardDeadLetters {
                interface: interface(&c.interface_id)?,
                keys: dead_letter_keys(&c.dead_letters)?,
            }),
            From::BeginOrder(c) => Command::BeginOrder(BeginOrder {
                interface: interface(&c.interface_id)?,
                order: order(&c.order_id)?,
                ttl_ms: c.ttl_ms,
                key: message_key(&c.key)?,
                reopens: c.reopens,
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
                by_operator: c.by_hand,
                fingerprint: c.fingerprint,
                lookup: lookup(c.lookup, false),
            }),
            From::AbandonOrder(c) => Command::AbandonOrder(AbandonOrder {
                interface: interface(&c.interface_id)?,
                order: order(&c.order_id)?,
                by_operator: c.by_hand,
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
            From::HashState(c) => Command::HashState(HashState {
                is_announcement: c.is_announcement,
            }),
            From::ContinueWork(c) => Command::Continue(Continue {
                interface: interface(&c.interface_id)?,
            }),
            From::RecordAction(c) => Command::RecordAction(RecordAction {
                actor: c.actor,
                why: c.why,
                action: c.action,
                interface: c.interface,
                detail: c.detail,
            }),
            From::ChangeAccess(c) => Command::ChangeAccess(super::access::from_proto(c)?),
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
        From::BypassBreaker(proto::DecisionBypassBreaker {}) => Decision::BypassBreaker,
    })
}

pub(super) fn edit_from_proto(edit: ordo_wire::v1::MessageEdit) -> Edit {
    Edit {
        payload: edit.payload,
        headers: headers(edit.headers),
        is_original: edit.from_original,
    }
}

pub(super) fn dead_letter_keys(
    keys: &[proto::DeadLetterKey],
) -> Result<Vec<DeadLetterKey>, DecodeError> {
    let keys = keys.iter();
    keys.map(|key| dead_letter_key(key.sequence, key.destination))
        .collect()
}

pub(super) fn destination_set(numbers: &[u32]) -> Result<ordo_core::DestinationSet, DecodeError> {
    if numbers.is_empty()
        || numbers
            .iter()
            .any(|number| *number as usize >= DESTINATIONS_MAX)
    {
        return Err(DecodeError::Field("destinations"));
    }
    numbers.iter().copied().map(destination).collect()
}

fn reprocess_from_proto(c: proto::Reprocess) -> Result<Reprocess, DecodeError> {
    if c.messages.len() != c.originals.len() {
        return Err(DecodeError::Field("originals"));
    }
    let messages = c.messages.iter().zip(c.originals);
    let messages = messages
        .map(|(message, original)| Ok((resend_from_proto(message)?, edit_from_proto(original))));
    Ok(Reprocess {
        interface: interface(&c.interface_id)?,
        destinations: destination_set(&c.destinations)?,
        messages: messages.collect::<Result<_, DecodeError>>()?,
    })
}

pub(super) fn resend_from_proto(
    message: &proto::ResendMessage,
) -> Result<ResendMessage, DecodeError> {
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
        lineage: message
            .lineage
            .as_ref()
            .map(super::repair::lineage_from_proto)
            .transpose()?,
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

pub(super) fn digest(bytes: &[u8]) -> Result<Digest, DecodeError> {
    let bytes = bytes.try_into();
    bytes.map(Digest).map_err(|_| DecodeError::Field("digest"))
}

pub(super) const fn lookup(number: u64, is_of_first_use: bool) -> Lookup {
    match (number, is_of_first_use) {
        (0, _) => Lookup::Skipped,
        (1, false) => Lookup::Absent,
        (1, true) => Lookup::Unused,
        (_, false) => Lookup::Found(Sequence(number - 1)),
        (_, true) => Lookup::Conflict(Sequence(number - 1)),
    }
}

fn stored_id(bytes: &[u8]) -> Result<StoredId, DecodeError> {
    let (id, hash) = bytes.split_last_chunk().ok_or(DecodeError::Field("ids"))?;
    Ok(StoredId {
        message_id: MessageId(uuid(id, "ids")?),
        contents: u64::from_be_bytes(*hash),
    })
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
        lookup: lookup(c.lookup, c.is_first_use_lookup),
        awaits_verdict: c.awaits_verdict,
    })
}

fn outcome_from_proto(outcome: Option<proto::report::Outcome>) -> Result<Outcome, DecodeError> {
    use proto::report::Outcome as From;
    Ok(match outcome.ok_or(DecodeError::Field("outcome"))? {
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
    })
}

fn report_from_proto(c: proto::Report) -> Result<Report, DecodeError> {
    let outcome = outcome_from_proto(c.outcome)?;
    let chained = |next: proto::Report| -> Result<_, DecodeError> {
        Ok(ChainedOutcome {
            stage: StageNumber(small(next.stage, "stage")?),
            took_ms: next.took_ms,
            outcome: outcome_from_proto(next.outcome)?,
        })
    };
    Ok(Report {
        interface: interface(&c.interface_id)?,
        sequence: Sequence(c.sequence),
        stage: StageNumber(small(c.stage, "stage")?),
        turn: Turn(c.turn),
        outcome,
        chain: c.chain.into_iter().map(chained).collect::<Result<_, _>>()?,
        source: ReportSource {
            began_index: c.began_index,
            prefix_bytes: small(c.prefix_bytes, "prefix_bytes")?,
        },
    })
}

fn answer_from_proto(c: proto::Answer) -> Result<Answer, DecodeError> {
    use proto::answer::Answer as From;
    let kind = match c.answer.ok_or(DecodeError::Field("answer"))? {
        From::Ack(proto::Ack {}) => AnswerKind::Ack,
        From::Behind(stored) => ordo_wire::request::behind_at(&stored),
        From::Retry(p) => AnswerKind::Retry {
            after_ms: p.after_ms,
            reason: p.reason,
        },
        From::Reject(reason) => AnswerKind::Reject { reason },
        From::OwnReject(reason) => AnswerKind::OwnReject { reason },
        From::Crashed(reason) => AnswerKind::Crashed { reason },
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
        reply: c.reply.map(reply_from_proto),
        began_index: c.began_index,
    })
}

pub(super) fn uuid(bytes: &[u8], field: &'static str) -> Result<Uuid, DecodeError> {
    Uuid::from_slice(bytes).map_err(|_| DecodeError::Field(field))
}

pub(super) fn interface(bytes: &[u8]) -> Result<InterfaceId, DecodeError> {
    uuid(bytes, "interface_id").map(InterfaceId)
}

fn shared_history(shared: &proto::SharedHistory) -> Result<Box<SharedHistory>, DecodeError> {
    let interfaces = shared.interfaces.iter().map(|entry| {
        let edits = entry.edits.iter().map(|edited| {
            let edits = u16::try_from(edited.edits).map_err(|_| DecodeError::Field("edits"))?;
            Ok((Sequence(edited.origin), edits))
        });
        let before_tail = SharedInterface {
            watermark: Sequence(entry.watermark),
            last_sequence: Sequence(entry.last_sequence),
            edits: edits.collect::<Result<_, DecodeError>>()?,
        };
        Ok((interface(&entry.interface_id)?, before_tail))
    });
    Ok(Box::new(SharedHistory {
        log_index: shared.log_index,
        audit_number: shared.audit_number,
        interfaces: interfaces.collect::<Result<_, DecodeError>>()?,
    }))
}

fn first_sequence(given: u64) -> Result<Sequence, DecodeError> {
    first_sequence_of(given).map_err(|_| DecodeError::Field("first_sequence"))
}

fn small(number: u32, field: &'static str) -> Result<u8, DecodeError> {
    u8::try_from(number).map_err(|_| DecodeError::Field(field))
}

pub(super) fn destination(number: u32) -> Result<DestinationNumber, DecodeError> {
    let number = small(number, "destination")?;
    if usize::from(number) < ordo_core::limits::DESTINATIONS_MAX {
        Ok(DestinationNumber(number))
    } else {
        Err(DecodeError::Field("destination"))
    }
}

pub(super) fn dead_letter_key(sequence: u64, number: u32) -> Result<DeadLetterKey, DecodeError> {
    let destination = number.checked_sub(1).map(destination).transpose()?;
    Ok(DeadLetterKey {
        sequence: Sequence(sequence),
        destination,
    })
}

pub(super) fn message_key(bytes: &[u8]) -> Result<Option<MessageKey>, DecodeError> {
    match MessageKey::new(bytes) {
        None if !bytes.is_empty() => Err(DecodeError::Field("key")),
        key => Ok(key),
    }
}

fn headers(headers: Vec<ordo_wire::v1::Header>) -> Vec<Header> {
    headers.into_iter().map(header_from_proto).collect()
}
