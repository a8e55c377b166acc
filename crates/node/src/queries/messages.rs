//! Describes messages, each with its complete history.

use super::StateReader;
use crate::calls::convert::history::{MessageMilestones, history};
use crate::calls::convert::interfaces::stage_names;
use crate::calls::convert::interfaces::{destination_to_proto, instance_of};
use crate::calls::convert::messages::{
    describe_dead_letter, describe_record, slot_to_proto, was_delivered,
};
use crate::calls::convert::results::{DestinationAtSequence, SlotOrRecord};
use crate::calls::leadership::stopped;
use crate::calls::response_size::shorten_history;
use crate::calls::store::store_failed;
use crate::context::Context;
use crate::leader::LeaderView;
use ordo_core::{
    BodyId, DeadLetter, DeadLetterKey, Destination, DestinationNumber, DestinationSet, EventRow,
    Header, Interface, InterfaceConfig, InterfaceId, MessageDetails, MessageId, Record, ReplyRow,
    Sequence, Slot, StageLists,
};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::convert::headers_to_proto;
use ordo_wire::request::uuid_of;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason};
use prost::Message as _;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The purpose for which messages are described, which determines how much is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DescriptionPurpose {
    /// A single message. The call fails if the message is no longer kept.
    One,
    /// The hits of a search. Messages that are no longer kept are skipped.
    Hits,
    /// The rows of a message list, with only the headers that the message's record keeps, and a shortened history. No
    /// body is read.
    Rows,
}

/// What the in-memory state knows about a message. The rest of the description comes from the store.
struct MessageInState {
    interface: InterfaceId,
    config: Arc<InterfaceConfig>,
    stage_lists: StageLists,
    stages_known_from: u64,
    last: Sequence,
    /// The part of the description that needs no store access.
    message: v1::Message,
    /// The message's in-memory slot, or `None` once every destination is done with the message.
    slot: Option<Slot>,
    dead_letter: Option<DeadLetterKey>,
    /// The destinations that existed when the message was released.
    destinations: DestinationSet,
    recipients: Vec<DestinationAtSequence>,
    applied_index: u64,
}

impl StateReader {
    pub(crate) async fn message(
        &self,
        request: v1::GetMessageRequest,
    ) -> Result<v1::GetMessageResponse, Failure> {
        let name = &request.interface;
        let wanted = RequestedMessage::of(request.sequence, &request.message_id)?;
        let look = move |interface: &Interface, view: &LeaderView<'_>| {
            find_in_state(interface, wanted, view)
        };
        let found = self.read_interface(name, request.stale_ok, look).await?;
        let known = found.ok_or_else(|| wanted.unknown(name))?;
        Ok(v1::GetMessageResponse {
            withheld: false,
            applied_index: known.applied_index,
            message: self
                .describe_all(vec![known], DescriptionPurpose::One)
                .await?
                .pop(),
        })
    }

    /// Describes the messages with the given sequences as search hits, omitting those that are no longer kept.
    pub(crate) async fn messages(
        &self,
        name: &str,
        sequences: Vec<Sequence>,
    ) -> Result<Vec<v1::Message>, Failure> {
        let look = move |interface: &Interface, view: &LeaderView<'_>| {
            let wanted = sequences.into_iter().map(RequestedMessage::Sequence);
            wanted
                .filter_map(|wanted| find_in_state(interface, wanted, view))
                .collect::<Vec<_>>()
        };
        let known = self.read_interface(name, true, look).await?;
        self.describe_all(known, DescriptionPurpose::Hits).await
    }

    /// Describes the messages with the given sequences as rows of a list, omitting those that are no longer kept.
    /// Returns an empty list if the interface has been deleted.
    pub(crate) async fn listed_messages(
        &self,
        id: InterfaceId,
        sequences: Vec<Sequence>,
    ) -> Result<Vec<v1::Message>, Failure> {
        let look = move |view: LeaderView<'_>| {
            let known = |sequence| {
                find_in_state(
                    view.state.interface(id)?,
                    RequestedMessage::Sequence(sequence),
                    &view,
                )
            };
            sequences.into_iter().filter_map(known).collect::<Vec<_>>()
        };
        let known = self.read(true, look).await?;
        self.describe_all(known, DescriptionPurpose::Rows).await
    }

    /// Completes the descriptions of messages of one interface from the store. A message that is no longer kept fails
    /// the call if `purpose` is `One`, and is otherwise skipped.
    async fn describe_all(
        &self,
        known: Vec<MessageInState>,
        purpose: DescriptionPurpose,
    ) -> Result<Vec<v1::Message>, Failure> {
        let Some(id) = known.first().map(|message| message.interface) else {
            return Ok(Vec::new());
        };
        let read = move |store: &StateStore| {
            let stored = known.into_iter().map(|known| {
                let stored = StoredMessageRows::read(store, &known, purpose)?;
                Ok((known, stored))
            });
            stored.collect::<Result<Vec<_>, StoreError>>()
        };
        let mut messages = Vec::new();
        let skips_forgotten = purpose != DescriptionPurpose::One;
        for (known, stored) in self.read_store(read).await? {
            match describe(&self.context, known, stored, purpose).await {
                Ok(message) => messages.push(message),
                Err(failure) if skips_forgotten && failure.reason == Reason::UnknownMessage => {}
                Err(failure) => return Err(failure),
            }
        }
        self.add_outcomes(id, &mut messages).await?;
        for message in &mut messages {
            let mut events = std::mem::take(&mut message.events);
            if purpose == DescriptionPurpose::Rows {
                // Keep only the newest event of each kind and place, so that one destination's many attempts do not
                // displace another destination's answer.
                let mut seen = BTreeSet::new();
                events.reverse();
                events.retain(|event| seen.insert((event.kind, event.place.clone())));
                events.reverse();
            }
            shorten_history(&mut events, message.encoded_len());
            message.events = events;
        }
        Ok(messages)
    }

    /// Returns the sequence of the message that a request names by sequence or by id. For an id, that is the newest
    /// version.
    pub(crate) async fn find_message(
        &self,
        name: &str,
        sequence: u64,
        message_id: &[u8],
    ) -> Result<Sequence, Failure> {
        match RequestedMessage::of(sequence, message_id)? {
            RequestedMessage::Sequence(sequence) => Ok(sequence),
            RequestedMessage::Id(id) => {
                let look = move |interface: &Interface, _: &LeaderView<'_>| interface.newest_of(id);
                let found = self.read_interface(name, false, look).await?;
                found.ok_or_else(|| RequestedMessage::Id(id).unknown(name))
            }
        }
    }
}

/// How a request names a message.
#[derive(Clone, Copy)]
enum RequestedMessage {
    Sequence(Sequence),
    Id(MessageId),
}

impl RequestedMessage {
    /// Parses a request's fields, of which exactly one must be set.
    fn of(sequence: u64, message_id: &[u8]) -> Result<Self, Failure> {
        match (sequence, message_id.is_empty()) {
            (0, true) => {
                let text = "neither sequence nor message_id is given";
                Err(Failure::field("sequence", text))
            }
            (0, false) => Ok(Self::Id(MessageId(uuid_of("message_id", message_id)?))),
            (sequence, true) => Ok(Self::Sequence(Sequence(sequence))),
            (_, false) => {
                let text = "both sequence and message_id are given";
                Err(Failure::field("message_id", text))
            }
        }
    }

    fn unknown(self, name: &str) -> Failure {
        let text = match self {
            Self::Sequence(sequence) => format!("interface {name:?} has no sequence {sequence}"),
            Self::Id(id) => {
                format!(
                    "interface {name:?} has no message_id {id}, or its record is no longer kept"
                )
            }
        };
        Failure::new(Reason::UnknownMessage, text)
    }
}

fn find_in_state(
    interface: &Interface,
    wanted: RequestedMessage,
    view: &LeaderView<'_>,
) -> Option<MessageInState> {
    let sequence = match wanted {
        RequestedMessage::Sequence(sequence) => sequence,
        RequestedMessage::Id(id) => interface.newest_of(id)?,
    };
    if sequence < interface.first_sequence || sequence > interface.last_sequence {
        return None;
    }
    let slot = interface.slot(sequence);
    let mut message = match slot {
        Some(slot) => slot_to_proto(interface, sequence, slot, view),
        None => v1::Message {
            interface: interface.name.to_string(),
            sequence: sequence.0,
            released: true,
            instance: instance_of(interface),
            ..v1::Message::default()
        },
    };
    let waits = |destination: &Destination| {
        slot.is_some()
            && destination.checkpoint.next() == sequence
            && sequence <= interface.watermark
    };
    let waiting = (0u8..).zip(&interface.destinations);
    let waiting = waiting.filter(|(_, destination)| waits(destination));
    let waiting = waiting.map(|(number, destination)| {
        destination_to_proto(interface, DestinationNumber(number), destination, view)
    });
    message.waiting = waiting.collect();
    let numbered = (0u8..).zip(&interface.destinations);
    let numbered = numbered.filter(|(_, destination)| destination.since < sequence);
    let mut dead_letters = interface
        .dead_letters_of(sequence)
        .map(|dead_letter| dead_letter.at());
    // Skip a dead letter that is being redriven in place, since it no longer describes the message's current state.
    let dead_letter =
        dead_letters.find(|at| interface.dead_letters.redriven_as(*at) != Some(sequence));
    Some(MessageInState {
        interface: interface.id,
        config: Arc::clone(&interface.config),
        stage_lists: interface.stage_lists.clone(),
        stages_known_from: interface.stages_known_from(),
        last: interface.last_sequence,
        message,
        slot: slot.cloned(),
        dead_letter,
        destinations: numbered
            .map(|(number, _)| DestinationNumber(number))
            .collect(),
        recipients: DestinationAtSequence::all(interface, sequence),
        applied_index: view.applied_index,
    })
}

/// The stored rows of a message, except for its body.
struct StoredMessageRows {
    events: Vec<EventRow>,
    /// `None` if the message is not finished yet, or its record is no longer kept.
    record: Option<Record>,
    dead_letter: Option<DeadLetter>,
    kept_headers: Vec<Header>,
    /// The stored reply of each recipient, in the order of `MessageInState::recipients`.
    replies: Vec<Option<ReplyRow>>,
}

impl StoredMessageRows {
    fn read(
        store: &StateStore,
        known: &MessageInState,
        purpose: DescriptionPurpose,
    ) -> Result<Self, StoreError> {
        let interface = known.interface;
        let sequence = Sequence(known.message.sequence);
        let record = match known.slot {
            Some(_) => None,
            None => store.record(interface, sequence)?,
        };
        let (redrive_of, details) = match (&known.slot, &record) {
            (Some(slot), _) => (slot.redrive_of().copied(), slot.details.as_deref()),
            (None, Some(record)) => (record.redrive_of, record.details.as_deref()),
            (None, None) => (None, None),
        };
        let events = events_of(store, (interface, sequence), redrive_of, details)?;
        let dead_letter = known
            .dead_letter
            .map(|at| store.stored_dead_letter(interface, at));
        let dead_letter = dead_letter.transpose()?.flatten();
        let slot = known.slot.as_ref();
        let body = dead_letter
            .as_ref()
            .map(|dead_letter| dead_letter.body)
            .or(slot.map(|slot| slot.body));
        let body = body.or(record.as_ref().map(|record| record.body_of(sequence)));
        let needs_kept = match purpose {
            DescriptionPurpose::Rows => !known.config.kept_headers.is_empty(),
            _ => record
                .as_ref()
                .is_some_and(|record| record.header_rows != 0),
        };
        let mut kept_headers = if let Some(body) = body
            && needs_kept
        {
            store.kept_headers(interface, sequence, body)?
        } else {
            Vec::new()
        };
        if purpose == DescriptionPurpose::Rows {
            kept_headers.retain(|header| known.config.kept_headers.contains(&header.name));
        }
        let reply_of = |recipient: &DestinationAtSequence| {
            if purpose == DescriptionPurpose::One || recipient.may_have_replied(&events) {
                store.reply(interface, sequence, recipient.number)
            } else {
                Ok(None)
            }
        };
        Ok(Self {
            replies: known
                .recipients
                .iter()
                .map(reply_of)
                .collect::<Result<_, _>>()?,
            events,
            record,
            dead_letter,
            kept_headers,
        })
    }
}

/// Reads a message's events. If the message is a redrive or resend of another, the event that created it is stored in
/// the source message's history, and is copied to the front of the result.
pub(super) fn events_of(
    store: &StateStore,
    (interface, sequence): (InterfaceId, Sequence),
    redrive_of: Option<DeadLetterKey>,
    details: Option<&MessageDetails>,
) -> Result<Vec<EventRow>, StoreError> {
    let mut events = store.events(interface, sequence)?;
    let redriven = redrive_of.map(|key| key.sequence);
    // A message that is redriven in place names itself as the source.
    let redriven = redriven.filter(|redriven| *redriven != sequence);
    if let Some(source) = redriven.or_else(|| details?.resend_of) {
        let named = store.events(interface, source)?.into_iter();
        let named = named.filter(|event| event.copy() == Some(sequence));
        let own = |event| EventRow {
            reason: format!("from sequence {source}"),
            copy: source,
            ..event
        };
        events.splice(..0, named.take(1).map(own));
    }
    Ok(events)
}

/// Combines what the state and the store know about a message into its description.
async fn describe(
    context: &Context,
    known: MessageInState,
    stored: StoredMessageRows,
    purpose: DescriptionPurpose,
) -> Result<v1::Message, Failure> {
    let MessageInState {
        interface: id,
        config,
        mut message,
        destinations,
        ..
    } = known;
    let sequence = Sequence(message.sequence);
    let rows = stored.events;
    let dead_letter = stored.dead_letter.as_ref();
    let kept = known.slot.as_ref().map(SlotOrRecord::Slot);
    if let Some(kept) = kept.or(stored.record.as_ref().map(SlotOrRecord::Record)) {
        let recipients = known.recipients.iter().zip(&stored.replies);
        let results = recipients
            .filter_map(|(recipient, reply)| recipient.result(kept, &rows, reply.as_ref()));
        message.results = results.collect();
    }
    let stages_of = |body, details: Option<&_>| {
        stage_names(&config, known.stage_lists.of(&config, body, details))
    };
    let (body, header_rows) = match &known.slot {
        Some(slot) => {
            let stages = stages_of(slot.body, slot.details.as_deref());
            let past = MessageMilestones::of_slot(sequence, slot, &message.results);
            message.events = history(&past, &stages, rows);
            // The slot stays until even those destinations have passed the message that do not get it.
            let has = |state| message.results.iter().any(|result| result.state() == state);
            if has(v1::DeliveryState::Delivered) && !has(v1::DeliveryState::Waiting) {
                message.set_status(v1::MessageStatus::Delivered);
            }
            (slot.body, slot.header_rows)
        }
        None => {
            let Some(record) = stored.record else {
                let text = format!(
                    "sequence {sequence} of interface {:?} (the last one is {}) is done, and its record is no longer kept",
                    message.interface, known.last
                );
                return Err(Failure::new(Reason::UnknownMessage, text));
            };
            let was_delivered = was_delivered(&record, destinations);
            describe_record(&mut message, &record, was_delivered, dead_letter);
            let mut stages = stages_of(record.body_of(sequence), record.details.as_deref());
            if record.config_version < known.stages_known_from {
                stages.clear();
            }
            let past =
                MessageMilestones::of_record(sequence, &record, &message.results, was_delivered);
            message.events = history(&past, &stages, rows);
            (record.body_of(sequence), record.header_rows)
        }
    };
    let mut body = body;
    let mut rows = header_rows;
    if let Some(dead_letter) = dead_letter {
        describe_dead_letter(&mut message, dead_letter, &config);
        (body, rows) = (dead_letter.body, dead_letter.header_rows);
    }
    let all = match purpose {
        DescriptionPurpose::Rows => None,
        _ => headers(context, id, body, rows).await?,
    };
    message.headers = headers_to_proto(&all.unwrap_or(stored.kept_headers));
    Ok(message)
}

/// Reads all headers of a message from its body. Returns `None` if the body is no longer kept.
async fn headers(
    context: &Context,
    interface: InterfaceId,
    body: BodyId,
    header_rows: u64,
) -> Result<Option<Vec<Header>>, Failure> {
    if header_rows == 0 {
        return Ok(Some(Vec::new()));
    }
    let body = context.read_store(move |store| store.body(interface, body, header_rows));
    let body = body.await.ok_or_else(|| stopped(context))?;
    let body = body.map_err(|error| store_failed(&error))?;
    Ok(body.map(|body| body.headers))
}
