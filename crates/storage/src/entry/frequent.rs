//! The fast path for encoding and decoding the commands that make up nearly all of the log: ingests, reports of
//! completed stages, and acknowledgments.
//!
//! With prost, each command would first become a struct of several hundred bytes, with a reference count for every id.
//! The bytes written here are the same as prost's.

use super::from_proto::{destination, digest, interface, message_key, uuid};
use bytes::{Buf, Bytes};
use ordo_core::{
    Answer, AnswerKind, ChainedOutcome, Command, Epoch, Header, Ingest, MessageId, Outcome,
    ProducerSession, Report, ReportSource, Sequence, StageNumber, Turn,
};
use ordo_wire::encoded::EncodedMessage;
use ordo_wire::fields::{FieldReader, varint};
use ordo_wire::push_with;
use ordo_wire::tags::internal as tags;
use ordo_wire::tags::internal::command::{ANSWER, INGEST, REPORT};
use ordo_wire::tags::internal::entry::COMMANDS;
use std::num::NonZeroU64;

/// Counts the consecutive commands, of any kind, at the start of the unread part of an entry.
pub(super) fn count(entry: &[u8]) -> usize {
    FieldReader(entry).count(COMMANDS)
}

/// Decodes the next field of `entry` into `commands`, if it is an ingest, a completion report or an acknowledgment.
/// Otherwise returns `None` and leaves `entry` unchanged. Payloads are slices of `entry`, not copies.
pub(super) fn read(entry: &mut Bytes, commands: &mut Vec<Command>) -> Option<()> {
    let mut fields = FieldReader(entry);
    let mut command = FieldReader(fields.bytes(COMMANDS)?);
    let ingest = command.bytes(INGEST);
    let report = command.bytes(REPORT);
    let answer = command.bytes(ANSWER);
    command.end()?;
    let left = fields.0.len();
    match (ingest, report, answer) {
        (Some(ingest), None, None) => read_ingest(FieldReader(ingest), entry, commands)?,
        (None, Some(report), None) => read_report(FieldReader(report), entry, commands)?,
        (None, None, Some(answer)) => read_answer(FieldReader(answer), commands)?,
        _ => return None,
    }
    entry.advance(entry.len() - left);
    Some(())
}

/// Appends `command` to an entry if the fast path supports it. Returns false, and writes nothing, for any other
/// command.
pub(super) fn write(to: &mut EncodedMessage, command: &Command) -> bool {
    match command {
        Command::Ingest(ingest) => write_ingest(to, ingest),
        Command::Report(report) => write_report(to, report),
        Command::Answer(answer) => write_answer(to, answer),
        _ => false,
    }
}

/// Appends a command whose fields `write` adds. `kind` is the command's field number in the `Command` message, and
/// `payload_bytes` is the size of its payload.
fn write_command(
    to: &mut EncodedMessage,
    kind: u32,
    payload_bytes: usize,
    write: impl FnOnce(&mut EncodedMessage),
) {
    to.message(COMMANDS, payload_bytes, |to| {
        to.message(kind, payload_bytes, write);
    });
}

fn read_ingest(mut fields: FieldReader<'_>, entry: &Bytes, to: &mut Vec<Command>) -> Option<()> {
    use tags::ingest as tag;
    let interface = interface(fields.bytes(tag::INTERFACE_ID)?).ok()?;
    let message_id = uuid(fields.bytes(tag::MESSAGE_ID)?, "message_id").ok()?;
    let digest = digest(fields.bytes(tag::DIGEST)?).ok()?;
    let payload = fields.bytes(tag::PAYLOAD).unwrap_or_default();
    let headers = fields.messages(tag::HEADERS, header);
    let producer = fields.text(tag::PRODUCER);
    let producer_sequence = fields.number(tag::PRODUCER_SEQUENCE);
    let session = NonZeroU64::new(fields.fixed(tag::SESSION));
    let received = Sequence(fields.number(tag::HEARD_SEQUENCE));
    let key = message_key(fields.bytes(tag::KEY).unwrap_or_default()).ok()?;
    let lookup = fields.number(tag::LOOKUP);
    let awaits_verdict = fields.number(tag::AWAITS_VERDICT) != 0;
    let lookup = super::from_proto::lookup(lookup, fields.number(tag::IS_FIRST_USE_LOOKUP) != 0);
    fields.end()?;
    push_with(to, || {
        Command::Ingest(Ingest {
            interface,
            message_id: MessageId(message_id),
            digest,
            payload: entry.slice_ref(payload),
            headers,
            numbered: (producer_sequence != 0).then(|| (producer.to_owned(), producer_sequence)),
            session: session.map(|session| (ProducerSession(session), received)),
            key,
            lookup,
            awaits_verdict,
        })
    });
    Some(())
}

fn write_ingest(to: &mut EncodedMessage, c: &Ingest) -> bool {
    use tags::ingest as tag;
    write_command(to, INGEST, c.payload.len(), |to| {
        to.bytes(tag::INTERFACE_ID, c.interface.0.as_bytes());
        to.bytes(tag::MESSAGE_ID, c.message_id.0.as_bytes());
        to.bytes(tag::DIGEST, &c.digest.0);
        to.bytes(tag::PAYLOAD, &c.payload);
        to.headers(tag::HEADERS, &c.headers);
        if let Some((producer, producer_sequence)) = &c.numbered {
            to.bytes(tag::PRODUCER, producer.as_bytes());
            to.number(tag::PRODUCER_SEQUENCE, *producer_sequence);
        }
        if let Some((session, received)) = c.session {
            to.fixed(tag::SESSION, session.0.get());
            to.number(tag::HEARD_SEQUENCE, received.0);
        }
        if let Some(key) = &c.key {
            to.bytes(tag::KEY, key.bytes());
        }
        to.number(tag::LOOKUP, super::to_proto::lookup_to_proto(c.lookup));
        to.number(tag::AWAITS_VERDICT, u64::from(c.awaits_verdict));
        let is_first_use_lookup = super::to_proto::is_first_use_lookup(c.lookup);
        to.number(tag::IS_FIRST_USE_LOOKUP, u64::from(is_first_use_lookup));
    });
    true
}

fn read_report(mut fields: FieldReader<'_>, entry: &Bytes, to: &mut Vec<Command>) -> Option<()> {
    use tags::report as tag;
    let interface = interface(fields.bytes(tag::INTERFACE_ID)?).ok()?;
    let sequence = Sequence(fields.number(tag::SEQUENCE));
    let stage = StageNumber(fields.number(tag::STAGE).try_into().ok()?);
    let turn = Turn(fields.number(tag::TURN).try_into().ok()?);
    let outcome = fields.message(tag::COMPLETE, |of| read_complete(of, entry))?;
    let chain = fields.messages(tag::CHAIN, |of| {
        Some(ChainedOutcome {
            stage: StageNumber(of.number(tag::STAGE).try_into().ok()?),
            outcome: of.message(tag::COMPLETE, |of| read_complete(of, entry))?,
            took_ms: of.number(tag::TOOK_MS).try_into().ok()?,
        })
    });
    let source = ReportSource {
        began_index: fields.number(tag::BEGAN_INDEX),
        prefix_bytes: fields.number(tag::PREFIX_BYTES).try_into().ok()?,
    };
    fields.end()?;
    push_with(to, || {
        Command::Report(Report {
            interface,
            sequence,
            stage,
            turn,
            outcome,
            chain,
            source,
        })
    });
    Some(())
}

#[inline]
fn read_complete(of: &mut FieldReader<'_>, entry: &Bytes) -> Option<Outcome> {
    use tags::complete as tag;
    let payload = of.bytes(tag::PAYLOAD);
    let headers = of.messages(tag::HEADERS, header);
    let mut numbers = of.bytes(tag::DESTINATIONS).unwrap_or_default();
    let key = message_key(of.bytes(tag::KEY).unwrap_or_default()).ok()?;
    let mut destinations = Vec::new();
    while !numbers.is_empty() {
        let number = varint(&mut numbers)?.try_into().ok()?;
        destinations.push(destination(number).ok()?);
    }
    Some(Outcome::Complete {
        payload: payload.map(|payload| entry.slice_ref(payload)),
        headers,
        destinations,
        key,
    })
}

fn header(of: &mut FieldReader<'_>) -> Option<Header> {
    use ordo_wire::tags::v1::header as tag;
    Some(Header {
        name: of.text(tag::NAME).to_owned(),
        value: of.text(tag::VALUE).to_owned(),
    })
}

/// Returns the length of the payload that an outcome sets; 0 if it sets none.
pub(super) fn payload_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Complete { payload, .. } => payload.as_ref().map_or(0, Bytes::len),
        _ => 0,
    }
}

fn write_report(to: &mut EncodedMessage, c: &Report) -> bool {
    use tags::report as tag;
    if !c.outcomes().all(Outcome::is_complete) {
        return false;
    }
    write_command(to, REPORT, c.outcomes().map(payload_bytes).sum(), |to| {
        to.bytes(tag::INTERFACE_ID, c.interface.0.as_bytes());
        to.number(tag::SEQUENCE, c.sequence.0);
        to.number(tag::STAGE, c.stage.0);
        to.number(tag::TURN, c.turn.0);
        write_complete(to, &c.outcome);
        for next in &c.chain {
            to.message(tag::CHAIN, payload_bytes(&next.outcome), |to| {
                to.number(tag::STAGE, next.stage.0);
                write_complete(to, &next.outcome);
                to.number(tag::TOOK_MS, next.took_ms);
            });
        }
        to.number(tag::BEGAN_INDEX, c.source.began_index);
        to.number(tag::PREFIX_BYTES, c.source.prefix_bytes);
    });
    true
}

/// Appends a `Complete` outcome. Writes nothing for any other outcome.
#[inline]
fn write_complete(to: &mut EncodedMessage, outcome: &Outcome) {
    use tags::complete as tag;
    let Outcome::Complete {
        payload,
        headers,
        destinations,
        key,
    } = outcome
    else {
        return;
    };
    to.message(tags::report::COMPLETE, payload_bytes(outcome), |to| {
        if let Some(payload) = payload {
            to.optional_bytes(tag::PAYLOAD, payload);
        }
        to.headers(tag::HEADERS, headers);
        if !destinations.is_empty() {
            to.message(tag::DESTINATIONS, 0, |to| {
                for destination in destinations {
                    to.varint(destination.0.into());
                }
            });
        }
        if let Some(key) = key {
            to.bytes(tag::KEY, key.bytes());
        }
    });
}

fn read_answer(mut fields: FieldReader<'_>, to: &mut Vec<Command>) -> Option<()> {
    use tags::answer as tag;
    let interface = interface(fields.bytes(tag::INTERFACE_ID)?).ok()?;
    let destination = destination(fields.number(tag::DESTINATION).try_into().ok()?).ok()?;
    let epoch = Epoch(fields.number(tag::EPOCH));
    let sequence = Sequence(fields.number(tag::SEQUENCE));
    FieldReader(fields.bytes(tag::ACK)?).end()?;
    let began_index = fields.number(tag::BEGAN_INDEX);
    fields.end()?;
    push_with(to, || {
        Command::Answer(Answer {
            interface,
            destination,
            epoch,
            sequence,
            kind: AnswerKind::Ack,
            reply: None,
            began_index,
        })
    });
    Some(())
}

fn write_answer(to: &mut EncodedMessage, c: &Answer) -> bool {
    use tags::answer as tag;
    if !matches!(c.kind, AnswerKind::Ack) || c.reply.is_some() {
        return false;
    }
    write_command(to, ANSWER, 0, |to| {
        to.bytes(tag::INTERFACE_ID, c.interface.0.as_bytes());
        to.number(tag::DESTINATION, c.destination.0);
        to.number(tag::EPOCH, c.epoch.0);
        to.number(tag::SEQUENCE, c.sequence.0);
        to.message(tag::ACK, 0, |_| {});
        to.number(tag::BEGAN_INDEX, c.began_index);
    });
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_core::{DestinationNumber, Digest, InterfaceId, MessageKey};
    use uuid::Uuid;

    /// That it means the same to prost is checked in `tests/entry.rs`, which does not see who read it.
    #[test]
    fn what_is_written_here_is_read_here() {
        let interface = InterfaceId(Uuid::from_u128(1));
        let payload = Bytes::from_static(b"apples");
        let headers = vec![Header {
            name: "channel".to_owned(),
            value: "web".to_owned(),
        }];
        let key = MessageKey::new(b"basket");
        let ingest = Command::Ingest(Ingest {
            interface,
            message_id: MessageId(Uuid::from_u128(2)),
            digest: Digest([3; 16]),
            payload: payload.clone(),
            headers: headers.clone(),
            numbered: Some(("till-7".to_owned(), 4)),
            session: Some((ProducerSession(NonZeroU64::MIN), Sequence(5))),
            key: key.clone(),
            lookup: ordo_core::Lookup::Conflict(Sequence(1)),
            awaits_verdict: true,
        });
        let outcome = Outcome::Complete {
            payload: Some(payload),
            headers,
            destinations: vec![DestinationNumber(0), DestinationNumber(1)],
            key,
        };
        let report = Command::Report(Report {
            interface,
            sequence: Sequence(300),
            stage: StageNumber(1),
            turn: Turn(2),
            source: ReportSource {
                began_index: 900,
                prefix_bytes: 3,
            },
            outcome: outcome.clone(),
            chain: vec![ChainedOutcome {
                stage: StageNumber(2),
                took_ms: 7,
                outcome,
            }],
        });
        let answer = Command::Answer(Answer {
            interface,
            destination: DestinationNumber(1),
            epoch: Epoch(6),
            began_index: 901,
            sequence: Sequence(300),
            kind: AnswerKind::Ack,
            reply: None,
        });
        for command in [ingest, report, answer] {
            let mut entry = EncodedMessage::default();
            assert!(write(&mut entry, &command), "{command:?}");
            let mut entry = Bytes::from(entry.0);
            assert_eq!(count(&entry), 1);
            assert!(read(&mut entry, &mut Vec::new()).is_some(), "{command:?}");
            assert!(entry.is_empty(), "{command:?}");
        }
    }
}
