//! `Ingest`: appends a message to an interface. Sequences are assigned only here, which keeps them gapless (guarantee
//! 2).
//!
//! A producer resends every message that got no response. The id is therefore looked up before anything else is
//! decided, so that a duplicate gets the original response (guarantee 4).
//!
//! A producer may also number its messages consecutively. `RefuseIngest` consumes the number of a permanently refused
//! message, because the producer's next number would otherwise look like a gap.

use super::{CommandContext, InterfaceContext};
use crate::command::{Ingest, RefuseIngest};
use crate::digest::{digest, digest_without_trace};
use crate::ids::{BodyId, DestinationSet, Digest, MessageId, Sequence, Turn};
use crate::interface::{
    IngestMatch, MessageDetails, Producer, SenderState, Slot, SlotHistory, SlotRowState, Status,
    header_bytes,
};
use crate::invariants::IDS_ARE_KNOWN;
use crate::level::FeatureLevel;
use crate::limits::PRODUCERS_MAX;
use crate::mutation::{Key, PayloadRow, Row};
use crate::reply::{Refusal, Reply};
use crate::stored_ids::{Lookup, StoredId};
use crate::terms::IndexKey;
use std::mem;

/// The result of checking the number that a producer gave a message against that producer's last number.
enum ProducerNumberCheck {
    /// The number is the next one expected from this producer.
    Next,
    /// The producer has replayed its last message, which gets the original reply again.
    Replay(Reply),
}

impl CommandContext<'_> {
    pub(super) fn ingest(&mut self, command: &mut Ingest) -> Result<Reply, Refusal> {
        if !self.may_ingest {
            return Err(Refusal::Superseded);
        }
        let mut context = self.interface(command.interface)?;
        let sent_as = command.message_id;
        let mut corrects = None;
        let mut sent = context.interface.match_ingest(sent_as, command.digest);
        if sent != IngestMatch::New && context.level >= FeatureLevel::UNORDERED_HEADER_DIGESTS {
            sent = context.sent_with_ordered_headers(command).unwrap_or(sent);
        }
        if matches!(sent, IngestMatch::Known { .. })
            && let Some((newest, rejection)) =
                context.interface.repeated_rejection(&(&*command).into())
        {
            sent = IngestMatch::Correction(newest);
            // The sender may still hold an acceptance of these contents, and this try may be a late copy whose answer
            // nobody reads. Another rejection must therefore leave a dead letter again.
            command.awaits_verdict &= rejection.dead_letter.is_none();
            if matches!(command.lookup, Lookup::Found(_)) {
                command.lookup = Lookup::Absent;
            }
        }
        if let Lookup::Found(sequence) = command.lookup {
            // Use the stored message's own id, which is a derived id for a correction (new contents sent under a known
            // id). If the producer numbers its messages, its last message is recorded under that id.
            let variant = context.interface.variants.get(sequence);
            command.message_id = variant.map_or(sent_as, |variant| variant.message_id);
            if context.rules.duplicate_of(Some(sequence)).is_some() {
                return context.answer_known_id(command, sequence, Some(command.digest));
            }
        }
        match sent {
            IngestMatch::Known {
                sequence,
                message_id,
            } => {
                if let Some(sequence) = context.rules.duplicate_of(Some(sequence)) {
                    command.message_id = message_id;
                    let original = context.interface.digest_of(sequence);
                    return context.answer_known_id(command, sequence, original);
                }
            }
            IngestMatch::Correction(old) => {
                command.message_id = context.derived_id(sent_as)?;
                corrects = Some(old);
            }
            IngestMatch::New => {
                if let Lookup::Conflict(first) = command.lookup {
                    return context.answer_known_id(command, first, None);
                }
            }
        }
        let is_order = context.interface.orders.contains_key(&sent_as);
        if let Some((producer, number)) = &command.numbered
            && let ProducerNumberCheck::Replay(reply) =
                context.check_producer_number(producer, *number, command.message_id)?
        {
            context.check_last_digest(producer, command.digest)?;
            return Ok(reply);
        }
        context.interface.check_takes_messages()?;
        if is_order {
            if let Some((producer, number)) = command.numbered.take() {
                context.consume_producer_number(producer, number, command.message_id, None);
            }
            return Err(Refusal::IsOrder(sent_as));
        }
        context.store_id(sent_as, command);
        Ok(match corrects {
            Some(old) => context.accept_correction(command, sent_as, old),
            None => context.accept(command, sent == IngestMatch::New),
        })
    }

    pub(super) fn refuse_ingest(&mut self, command: RefuseIngest) -> Result<Reply, Refusal> {
        if !self.may_ingest {
            return Err(Refusal::Superseded);
        }
        let mut context = self.interface(command.interface)?;
        let (producer, number) = command.numbered;
        if let ProducerNumberCheck::Replay(reply) =
            context.check_producer_number(&producer, number, command.message_id)?
        {
            return Ok(reply);
        }
        context.consume_producer_number(producer, number, command.message_id, None);
        Err(Refusal::ProducerRefused(number))
    }
}

impl InterfaceContext<'_> {
    /// Detects a duplicate of a message accepted below feature level 5, when digests still depended on the order of the
    /// headers. On a match, replaces the command's digest with the old-style digest and returns the lookup result.
    fn sent_with_ordered_headers(&self, command: &mut Ingest) -> Option<IngestMatch> {
        if command.headers.is_sorted_by_key(|header| &header.name) {
            return None;
        }
        [digest, digest_without_trace].into_iter().find_map(|of| {
            let as_sent = of(&command.payload, &command.headers);
            let sent = self.interface.match_ingest(command.message_id, as_sent);
            let is_same = |sequence| self.interface.digest_of(sequence) == Some(as_sent);
            matches!(sent, IngestMatch::Known { sequence, .. } if is_same(sequence)).then(|| {
                command.digest = as_sent;
                sent
            })
        })
    }

    /// Answers an ingest whose id is already known as `sequence`, with the digest `original`. The same payload gets the
    /// original response, and a different payload is refused.
    ///
    /// If the ingest carries a producer number, that number is still consumed, and must not have been used for another
    /// message.
    fn answer_known_id(
        &mut self,
        command: &Ingest,
        sequence: Sequence,
        original: Option<Digest>,
    ) -> Result<Reply, Refusal> {
        let same = self.rules.is_same_payload(original, command.digest);
        if let Some((producer, number)) = &command.numbered {
            let known = self.interface.producers.get(producer);
            let expected = known.map_or(1, |known| known.last + 1);
            let given = *number;
            if given > expected {
                return Err(Refusal::ProducerGap { given, expected });
            }
            // Only the message with the producer's last sequence number is remembered. An earlier number cannot be
            // checked, and may be a legitimate replay.
            if known
                .is_some_and(|known| known.last == given && known.message_id != command.message_id)
            {
                return Err(Refusal::ProducerSequenceUsed { given, expected });
            }
            if given == expected {
                self.check_producers(producer)?;
                self.consume_producer_number(
                    producer.clone(),
                    given,
                    command.message_id,
                    same.then_some((sequence, command.digest)),
                );
            }
        }
        if same {
            if !command.awaits_verdict {
                self.forgo_verdict(sequence);
            }
            Ok(Reply::Ingested {
                sequence,
                duplicate: true,
            })
        } else {
            Err(Refusal::ConflictingPayload(sequence))
        }
    }

    fn check_producer_number(
        &self,
        producer: &str,
        number: u64,
        message_id: MessageId,
    ) -> Result<ProducerNumberCheck, Refusal> {
        self.check_producers(producer)?;
        let known = self.interface.producers.get(producer);
        let expected = known.map_or(1, |producer| producer.last + 1);
        if number == expected {
            return Ok(ProducerNumberCheck::Next);
        }
        if number > expected {
            return Err(Refusal::ProducerGap {
                given: number,
                expected,
            });
        }
        match known.filter(|known| known.last == number && known.message_id == message_id) {
            Some(Producer {
                sequence: Some(sequence),
                ..
            }) => Ok(ProducerNumberCheck::Replay(Reply::Ingested {
                sequence: *sequence,
                duplicate: true,
            })),
            Some(_) => Err(Refusal::ProducerRefused(number)),
            None => Err(Refusal::ProducerSequenceUsed {
                given: number,
                expected,
            }),
        }
    }

    /// Refuses a replay of a producer's last number with different contents. This works even after deduplication has
    /// forgotten the message.
    fn check_last_digest(&self, producer: &str, given: Digest) -> Result<(), Refusal> {
        let last = self.interface.producers.get(producer);
        match last.and_then(|last| last.sequence.zip(last.digest)) {
            Some((sequence, digest)) if digest != given => {
                Err(Refusal::ConflictingPayload(sequence))
            }
            _ => Ok(()),
        }
    }

    /// Writes the on-disk deduplication row that maps `sent_as` and the digest to the next sequence, if the leader
    /// looked for such a row and found none. Call this just before accepting the message.
    pub(super) fn store_id(&mut self, sent_as: MessageId, command: &Ingest) {
        let sequence = self.interface.last_sequence.next();
        let id = || StoredId::new(sent_as, command.digest);
        let (id, row) = match command.lookup {
            Lookup::Skipped | Lookup::Found(_) => return,
            Lookup::Absent | Lookup::Conflict(_) => (id(), Row::StoredId(sequence)),
            Lookup::Unused => (
                StoredId::first_of(sent_as),
                Row::FirstUse(sequence, id().contents),
            ),
        };
        self.put(Key::StoredId(self.interface.id, id), row);
    }

    pub(super) fn check_producers(&self, producer: &str) -> Result<(), Refusal> {
        let producers = &self.interface.producers;
        if producers.len() < PRODUCERS_MAX || producers.contains_key(producer) {
            Ok(())
        } else {
            Err(Refusal::ProducersFull(producers.len()))
        }
    }

    /// Records `number` as the last number of the producer `name`. `accepted` is the message's sequence and digest, or
    /// `None` if the message was refused.
    fn consume_producer_number(
        &mut self,
        name: String,
        number: u64,
        message_id: MessageId,
        accepted: Option<(Sequence, Digest)>,
    ) {
        let (sequence, digest) = accepted.unzip();
        self.set_producer(
            name,
            Producer {
                last: number,
                message_id,
                sequence,
                digest: if self.level >= FeatureLevel::PRODUCER_DIGESTS {
                    digest
                } else {
                    None
                },
            },
        );
    }

    pub(super) fn set_producer(&mut self, name: String, producer: Producer) {
        self.put(
            Key::Producer(self.interface.id, name.clone()),
            Row::Producer(producer.clone()),
        );
        self.interface.extras.producers.insert(name, producer);
    }

    /// Assigns the next sequence to an ingested message, stores the body and appends the message. `is_new` means that
    /// the caller has already verified that no other message has the id.
    pub(super) fn accept(&mut self, command: &mut Ingest, is_new: bool) -> Reply {
        let sequence = self.rules.next_sequence(self.interface.last_sequence);
        let id = self.interface.id;
        let terms = self.terms_of(command);
        self.index_message(sequence, terms);
        if self.level >= FeatureLevel::MESSAGE_TIMES {
            self.interface
                .note_message_time(sequence, self.clock.wall_time, false);
        }
        if self.level >= FeatureLevel::ACTIVITY_TIMES {
            self.interface.activity.accepted_at = self.clock.wall_time;
        }
        let count = command.headers.len();
        let bytes = header_bytes(&command.headers);
        let payload_bytes = command.payload.len();
        let payload = PayloadRow {
            row: 0,
            payload: mem::take(&mut command.payload),
        };
        let mut body = BodyId::of(sequence);
        // Without stages nothing overwrites the payload, so no separate original is needed. Headers never need one,
        // because the ingested header row is not overwritten.
        if self.interface.config.keep_original && !self.interface.config.stages.is_empty() {
            self.interface.originals_through = sequence;
            if self.level >= FeatureLevel::SINGLE_ORIGINALS {
                body = body.original();
            } else {
                self.put(
                    Key::Payload(id, body.original()),
                    Row::Payload(payload.clone()),
                );
            }
        }
        self.put(Key::Payload(id, body), Row::Payload(payload));
        if count > 0 {
            let headers = mem::take(&mut command.headers);
            self.put_headers(sequence, BodyId::of(sequence), 0, headers);
        }
        if let Some((producer, number)) = command.numbered.take() {
            self.consume_producer_number(
                producer,
                number,
                command.message_id,
                Some((sequence, command.digest)),
            );
        }
        if let Some((session, received)) = command.session {
            self.note_session(session, received, sequence);
        }
        let sender = if command.awaits_verdict && self.level >= FeatureLevel::AWAITED_VERDICTS {
            SenderState::AwaitsVerdict
        } else {
            SenderState::Accepted
        };
        let slot = Slot {
            message_id: command.message_id,
            digest: command.digest,
            accepted_at: self.clock.wall_time,
            body: BodyId::of(sequence),
            past: SlotHistory::default(),
            turn: Turn(1),
            payload_bytes: u32::try_from(payload_bytes)
                .expect("a payload is within its limit when proposed"),
            header_rows: u64::from(count > 0),
            header_bytes: u16::try_from(bytes)
                .expect("headers are within their limit when proposed"),
            header_count: u8::try_from(count)
                .expect("headers are within their limit when proposed"),
            stage: self.interface.first_stage(),
            status: Status::Pending,
            destinations: DestinationSet::ALL,
            session: command.session.map(|(session, _)| session),
            details: (command.key.is_some() || sender != SenderState::Accepted).then(|| {
                Box::new(MessageDetails {
                    key: command.key.take(),
                    sender,
                    ..MessageDetails::default()
                })
            }),
            saved: SlotRowState::Absent,
        };
        if is_new {
            self.append_new(slot);
        } else {
            self.append(slot);
        }
        Reply::Ingested {
            sequence,
            duplicate: false,
        }
    }

    /// Appends a message at the tail. If another message already has the same id, the interface is quarantined.
    pub(super) fn append(&mut self, slot: Slot) {
        if self.interface.sequence_of(slot.message_id).is_some() {
            self.mark_broken(IDS_ARE_KNOWN);
        }
        self.append_new(slot);
    }

    /// Appends a message whose id the caller knows to be unused. The message becomes READY if it has no stage left to
    /// run, and PENDING otherwise.
    fn append_new(&mut self, mut slot: Slot) {
        let interface = &mut *self.interface;
        let sequence = self.rules.next_sequence(interface.last_sequence);
        let pending = slot.stage != interface.end_of_stages();
        slot.past
            .set_outages_before(interface.ended_outages(slot.stage));
        slot.status = if pending {
            Status::Pending
        } else {
            Status::Ready
        };
        let message_id = slot.message_id;
        let origin = slot.origin();
        let mut terms = Vec::new();
        if origin != sequence {
            if self.level >= FeatureLevel::MESSAGE_TIMES {
                slot.details_mut().made_at = self.clock.wall_time;
                interface.note_message_time(sequence, self.clock.wall_time, true);
            }
            interface.note_list_of_copy(sequence, &slot);
            interface.retain_body(origin);
            let starts_screening = slot.redrive_of().and_then(|at| at.destination);
            let starts_screening =
                starts_screening.filter(|number| !interface.needs_screening(*number));
            interface.index_copy(sequence, &slot);
            if let Some(number) = starts_screening {
                interface.screen_from_watermark(number);
            }
            terms.push(IndexKey::origin(origin));
            terms.extend(slot.key().map(IndexKey::key));
            let indexes_ids = interface.config.index_message_ids;
            terms.extend(indexes_ids.then(|| IndexKey::id(slot.message_id)));
        }
        interface.slots.push_back(slot);
        interface.last_sequence = sequence;
        self.timings.accepted += 1;
        interface.index_id(message_id, sequence);
        interface.dirty.appended += 1;
        interface.dirty.touched = sequence;
        if origin != sequence && self.level >= FeatureLevel::KNOWN_IDS_OF_COPIES {
            self.keep_origin_id(origin);
            self.index_message(sequence, terms);
        }
        if pending {
            self.emit_work(sequence)
        } else {
            self.release()
        }
    }
}
