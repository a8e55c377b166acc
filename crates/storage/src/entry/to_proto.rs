//! Converts the state machine's commands to their protobuf messages.

use bytes::Bytes;
use ordo_core::{
    Answer, AnswerKind, Command, DeadLetterKey, Decision, DestinationNumber, Edit, Ingest, Lookup,
    NewItem, Outcome, Report, ResendMessage, SharedHistory,
};
use ordo_wire::awaited::{awaited_to_proto, changes_to_proto};
use ordo_wire::convert::{
    headers_to_proto, interface_config_to_proto, key_to_proto, reply_to_proto,
};
use ordo_wire::internal::v1 as proto;
use uuid::Uuid;

/// Converts a command to protobuf.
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
        Command::ForgoVerdicts(c) => To::ForgoVerdicts(proto::ForgoVerdicts {
            interface_id: id(c.interface.0),
            sequences: c.sequences.iter().map(|sequence| sequence.0).collect(),
        }),
        Command::Report(c) => To::Report(report_to_proto(c)),
        Command::Loss(c) => To::Loss(proto::Loss {
            interface_id: id(c.interface.0),
            sequence: c.sequence.0,
            stage: c.stage.0.into(),
            turn: c.turn.0,
            worker: c.reason.clone(),
            timed_out: c.timed_out,
            excused: c.excused,
            chain: c.chain,
            prefix_bytes: c.prefix_bytes.into(),
        }),
        Command::Grant(c) => To::Grant(proto::Grant {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            consumer_id: id(c.consumer.0),
            name: c.name.clone(),
            receiver: c.receiver.clone(),
            stores_positions: c.stores_positions,
            has_position: c.position.is_some(),
            incarnation: c.position.map_or(0, |(incarnation, _)| incarnation.0),
            sequence: c.position.map_or(0, |(_, sequence)| sequence.0),
        }),
        Command::GrantEnd(c) => To::GrantEnd(proto::GrantEnd {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            epoch: c.epoch.0,
            lost: c.lost.map_or(0, |sequence| sequence.0),
            excused: c.excused,
        }),
        Command::PresentPosition(c) => To::PresentPosition(proto::PresentPosition {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            incarnation: c.incarnation.0,
            sequence: c.sequence.0,
            epoch: c.read_under.map(|(epoch, _)| epoch.0),
            last_acknowledged: c.read_under.map_or(0, |(_, last)| last.0),
        }),
        Command::GrantPrefix(c) => {
            let owner = c
                .owner
                .clone()
                .map(|owner| (id(owner.consumer.0), owner.name));
            let (consumer_id, name) = owner.unwrap_or_default();
            To::GrantPrefix(proto::GrantPrefix {
                key: c.key.0.clone(),
                consumer_id,
                name,
            })
        }
        Command::Answer(c) => To::Answer(answer_to_proto(c)),
        Command::CreateInterface(c) => To::CreateInterface(proto::CreateInterface {
            interface_id: id(c.interface.0),
            name: c.name.clone(),
            config: Some(interface_config_to_proto(&c.config)),
            held: c.start.held,
            held_like: c
                .start
                .held_like
                .map(|template| id(template.0))
                .unwrap_or_default(),
            first_sequence_pending: c.start.first_sequence_pending,
            // Omit the default of 1, so that the entry is identical to one of an earlier feature level.
            first_sequence: match c.start.first_sequence.0 {
                1 => 0,
                first => first,
            },
        }),
        Command::UpdateInterface(c) => To::UpdateInterface(proto::UpdateInterface {
            interface_id: id(c.interface.0),
            config_version: c.config_version,
            config: Some(interface_config_to_proto(&c.config)),
            release_held: c.release_held,
            live: c.live,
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
        Command::ForgetIds(c) => To::ForgetIds(proto::ForgetIds {
            interface_id: id(c.interface.0),
            ids: c
                .ids
                .iter()
                .flat_map(|id| {
                    id.message_id
                        .0
                        .into_bytes()
                        .into_iter()
                        .chain(id.contents.to_be_bytes())
                })
                .collect(),
        }),
        Command::QuarantineInterface(c) => To::QuarantineInterface(proto::QuarantineInterface {
            interface_id: id(c.interface.0),
            invariant: c.invariant.clone(),
        }),
        Command::LiftQuarantine(c) => To::RepairInterface(proto::RepairInterface {
            interface_id: id(c.interface.0),
        }),
        Command::SkipDelivery(c) => To::SkipDelivery(proto::SkipDelivery {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            sequence: c.sequence.0,
            turn: c.turn.0,
            is_in_flight: c.is_in_flight,
        }),
        Command::ResumeDelivery(c) => To::ResumeDelivery(proto::ResumeDelivery {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            turn: c.turn.map_or(0, |turn| turn.0),
        }),
        Command::CountUnmatched(c) => To::CountUnmatched(proto::CountUnmatched {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            id: c.id,
            reason: c.reason.clone(),
        }),
        Command::DismissUnmatched(c) => To::DismissUnmatched(proto::DismissUnmatched {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            count: c.count,
        }),
        Command::TrackReplies(c) => To::TrackReplies(proto::TrackReplies {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            epoch: c.epoch.0,
            changes: Some(changes_to_proto(&c.changes)),
            awaited_sequence: c.awaited.map_or(0, |(sequence, ..)| sequence.0),
            awaited: c
                .awaited
                .map(|(_, key, due_after_ms)| awaited_to_proto(key, due_after_ms)),
        }),
        Command::DismissOverdue(c) => To::DismissOverdue(proto::DismissOverdue {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
        }),
        Command::NoteDelivery(c) => To::NoteDelivery(proto::NoteDelivery {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            sequence: c.sequence.0,
            epoch: c.epoch.0,
            code: c.code.clone(),
            text: c.text.clone(),
            is_rejection: c.is_rejection,
            origin: c.origin.map(|origin| origin.0),
            reply: c.reply.as_deref().map(reply_to_proto),
        }),
        Command::Restore(c) => To::Restore(proto::Restore {
            incarnation: c.incarnation.0,
            previous_cluster_id: id(c.previous_cluster),
            log_index: c.log_index,
            restored_to_ms: c.restored_to.0,
            shared: c.shared.as_deref().map(shared_history),
            forked_incarnations: c.forked.iter().map(|incarnation| incarnation.0).collect(),
            actor: c.actor.clone(),
            why: c.why.clone(),
        }),
        Command::ReleaseInterfaces(c) => To::ReleaseInterfaces(proto::ReleaseInterfaces {
            interface_ids: c
                .interfaces
                .iter()
                .map(|interface| id(interface.0))
                .collect(),
            ingest: c.ingest,
            delivery: c.delivery,
        }),
        Command::MarkReceived(c) => To::MarkReceived(proto::MarkReceived {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            through: c.through.0,
        }),
        Command::HoldDelivery(c) => To::HoldDelivery(proto::HoldDelivery {
            interface_id: id(c.interface.0),
            destination: destination_number(c.destination),
            reason: c.reason.clone(),
        }),
        Command::EndDeliveryHold(c) => To::EndDeliveryHold(proto::EndDeliveryHold {
            reason: c.reason.clone(),
            interface_id: id(c.interface.0),
            destination: destination_number(c.destination),
            turn: c.turn.map_or(0, |turn| turn.0),
        }),
        Command::SetFirstSequence(c) => To::SetFirstSequence(proto::SetFirstSequence {
            interface_id: id(c.interface.0),
            first_sequence: c.first_sequence.0,
        }),
        Command::SetForwarding(c) => To::SetForwarding(proto::SetForwarding {
            interface_id: id(c.interface.0),
            forwarding: c.forwarding,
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
            is_in_flight: c.is_in_flight,
        }),
        Command::Cancel(c) => To::Cancel(proto::Cancel {
            interface_id: id(c.interface.0),
            sequence: c.sequence.0,
            destination: destination_number(c.destination),
            is_in_flight: c.is_in_flight,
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
        Command::ManageRepair(c) => To::ManageRepair(super::repair::step_to_proto(c)),
        Command::RepairMessages(c) => To::RepairMessages(super::repair::to_proto(c)),
        Command::Reprocess(c) => To::Reprocess(proto::Reprocess {
            interface_id: id(c.interface.0),
            destinations: c
                .destinations
                .numbers()
                .map(|number| number.0.into())
                .collect(),
            messages: c
                .messages
                .iter()
                .map(|pair| resend_to_proto(&pair.0))
                .collect(),
            originals: c
                .messages
                .iter()
                .map(|pair| edit_to_proto(&pair.1))
                .collect(),
        }),
        Command::DismissRejections(c) => To::DismissRejections(proto::DismissRejections {
            interface_id: id(c.interface.0),
            destination: c.destination.0.into(),
            sequences: c.sequences.iter().map(|sequence| sequence.0).collect(),
        }),
        Command::DismissFinalRejections(c) => {
            To::DismissFinalRejections(proto::DismissFinalRejections {
                interface_id: id(c.interface.0),
                destination: c.destination.map(|number| number.0.into()),
                sequences: c.sequences.iter().map(|sequence| sequence.0).collect(),
            })
        }
        Command::DiscardDeadLetters(c) => To::DiscardDeadLetters(proto::DiscardDeadLetters {
            interface_id: id(c.interface.0),
            dead_letters: c.keys.iter().copied().map(dead_letter_to_proto).collect(),
        }),
        Command::BeginOrder(c) => To::BeginOrder(proto::BeginOrder {
            interface_id: id(c.interface.0),
            order_id: id(c.order.0),
            ttl_ms: c.ttl_ms,
            reopens: c.reopens,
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
            by_hand: c.by_operator,
            fingerprint: c.fingerprint.clone(),
            lookup: lookup_to_proto(c.lookup),
        }),
        Command::AbandonOrder(c) => To::AbandonOrder(proto::AbandonOrder {
            interface_id: id(c.interface.0),
            order_id: id(c.order.0),
            by_hand: c.by_operator,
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
        Command::HashState(c) => To::HashState(proto::HashState {
            is_announcement: c.is_announcement,
        }),
        Command::RaiseLevel(c) => To::RaiseLevel(proto::RaiseLevel { level: c.level.0 }),
        Command::RecordAction(c) => To::RecordAction(proto::RecordAction {
            actor: c.actor.clone(),
            why: c.why.clone(),
            action: c.action.clone(),
            interface: c.interface.clone(),
            detail: c.detail.clone(),
        }),
        Command::ChangeAccess(c) => To::ChangeAccess(super::access::to_proto(c)),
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
        Decision::BypassBreaker => To::BypassBreaker(proto::DecisionBypassBreaker {}),
    };
    proto::Decision {
        decision: Some(decision),
    }
}

pub(super) fn edit_to_proto(edit: &Edit) -> ordo_wire::v1::MessageEdit {
    ordo_wire::v1::MessageEdit {
        payload: edit.payload.clone(),
        headers: headers_to_proto(&edit.headers),
        from_original: edit.is_original,
    }
}

pub(super) fn dead_letter_to_proto(key: DeadLetterKey) -> proto::DeadLetterKey {
    proto::DeadLetterKey {
        sequence: key.sequence.0,
        destination: destination_number(key.destination),
    }
}

pub(super) fn resend_to_proto(message: &ResendMessage) -> proto::ResendMessage {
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
        lineage: message
            .lineage
            .as_deref()
            .map(super::repair::lineage_to_proto),
    }
}

fn item_to_proto(item: &NewItem) -> proto::NewItem {
    proto::NewItem {
        key: item.key.clone(),
        digest: Bytes::copy_from_slice(&item.digest.0),
        payload: item.payload.clone(),
    }
}

pub(super) const fn lookup_to_proto(lookup: Lookup) -> u64 {
    match lookup {
        Lookup::Skipped => 0,
        Lookup::Absent | Lookup::Unused => 1,
        Lookup::Found(sequence) | Lookup::Conflict(sequence) => sequence.0 + 1,
    }
}

pub(super) const fn is_first_use_lookup(lookup: Lookup) -> bool {
    matches!(lookup, Lookup::Unused | Lookup::Conflict(_))
}

fn ingest_to_proto(c: &Ingest) -> proto::Ingest {
    let (producer, producer_sequence) = c.numbered.clone().unwrap_or_default();
    let (session, received) = c
        .session
        .map_or((0, 0), |(session, received)| (session.0.get(), received.0));
    proto::Ingest {
        interface_id: id(c.interface.0),
        message_id: id(c.message_id.0),
        digest: Bytes::copy_from_slice(&c.digest.0),
        payload: c.payload.clone(),
        headers: headers_to_proto(&c.headers),
        producer,
        producer_sequence,
        session,
        heard_sequence: received,
        lookup: lookup_to_proto(c.lookup),
        awaits_verdict: c.awaits_verdict,
        is_first_use_lookup: is_first_use_lookup(c.lookup),
        key: key_to_proto(c.key.as_ref()),
    }
}

fn outcome_to_proto(outcome: &Outcome) -> proto::report::Outcome {
    use proto::report::Outcome as To;
    match outcome {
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
    }
}

fn report_to_proto(c: &Report) -> proto::Report {
    let chain = c.chain.iter().map(|next| proto::Report {
        stage: next.stage.0.into(),
        outcome: Some(outcome_to_proto(&next.outcome)),
        took_ms: next.took_ms,
        ..proto::Report::default()
    });
    proto::Report {
        interface_id: id(c.interface.0),
        sequence: c.sequence.0,
        stage: c.stage.0.into(),
        turn: c.turn.0,
        outcome: Some(outcome_to_proto(&c.outcome)),
        chain: chain.collect(),
        took_ms: 0,
        began_index: c.source.began_index,
        prefix_bytes: c.source.prefix_bytes.into(),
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
        AnswerKind::Behind {
            incarnation,
            stored,
        } => To::Behind(ordo_wire::v1::Position {
            incarnation: incarnation.0,
            sequence: stored.0,
            ..Default::default()
        }),
        AnswerKind::Retry { after_ms, reason } => To::Retry(postpone(*after_ms, false, reason)),
        AnswerKind::Reject { reason } => To::Reject(reason.clone()),
        AnswerKind::OwnReject { reason } => To::OwnReject(reason.clone()),
        AnswerKind::Crashed { reason } => To::Crashed(reason.clone()),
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
        began_index: c.began_index,
        reply: c.reply.as_deref().map(reply_to_proto),
    }
}

fn shared_history(shared: &SharedHistory) -> proto::SharedHistory {
    let interfaces = shared.interfaces.iter().map(|(interface, shared)| {
        let edits = shared
            .edits
            .iter()
            .map(|(origin, edits)| proto::SharedEdits {
                origin: origin.0,
                edits: u32::from(*edits),
            });
        proto::SharedInterface {
            interface_id: id(interface.0),
            watermark: shared.watermark.0,
            last_sequence: shared.last_sequence.0,
            edits: edits.collect(),
        }
    });
    proto::SharedHistory {
        log_index: shared.log_index,
        audit_number: shared.audit_number,
        interfaces: interfaces.collect(),
    }
}

pub(super) fn id(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

/// Encodes an optional destination as its number + 1, or 0 for `None`.
fn destination_number(destination: Option<DestinationNumber>) -> u32 {
    destination.map_or(0, |destination| u32::from(destination.0) + 1)
}
