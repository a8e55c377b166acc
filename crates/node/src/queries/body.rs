//! Reads the contents of one message, whether pending, dead-lettered or finished: the payload and headers, the
//! original, or a receiver's reply.

use super::StateReader;
use crate::calls::arguments::sequence_of;
use crate::leader::LeaderView;
use bytes::Bytes;
use ordo_core::{
    BodyId, DeadLetterKey, DestinationNumber, EditStart, EventKind, EventRow, Interface,
    InterfaceId, MessageDetails, MessageKey, Refusal, Sequence,
};
use ordo_storage::{Body, StateStore, StoreError};
use ordo_wire::convert::{headers_to_proto, key_to_proto};
use ordo_wire::request::{destination_or_default, quoted};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, MessagePart, Reason};

/// Where a message's contents are stored.
struct ContentsLocation {
    body: BodyId,
    header_rows: u64,
    key: Option<MessageKey>,
    /// The number of the operator's edit with which the message entered the first stage, if any.
    first_edit: Option<u16>,
}

fn first_edit(details: Option<&MessageDetails>) -> Option<u16> {
    let edit = details?.edit()?;
    (edit.start == EditStart::FirstStage).then_some(edit.number)
}

/// What the in-memory state knows about the location of a message's contents. The rest is in the stored dead letter or
/// record.
struct ContentsLookup {
    dead_letter: Option<DeadLetterKey>,
    unfinished: Option<ContentsLocation>,
    /// True if the message is the head of the requested destination, or a dead letter there. The state then has that
    /// destination's version of the contents, which may be edited.
    is_at_destination: bool,
    keep_payload_hours: u32,
}

impl StateReader {
    pub(crate) async fn read_message(
        &self,
        request: &v1::ReadMessageRequest,
    ) -> Result<v1::ReadMessageResponse, Failure> {
        let name = &request.interface;
        let sequence = sequence_of("sequence", request.sequence)?;
        let part = MessagePart::try_from(request.part).map_err(|_| {
            let text = format!("part is {}, which this node does not know", request.part);
            Failure::field("part", text)
        })?;
        if part == MessagePart::Reply {
            return self.read_reply(request, sequence).await;
        }
        let (id, destination) = self.resolve_names(name, &request.destination).await?;
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            ContentsLookup::of(interface, sequence, destination)
        };
        let known = self.read_interface(name, true, look).await??;
        let may_lack_edit =
            part == MessagePart::Unspecified && destination.is_some() && !known.is_at_destination;
        let hours = known.keep_payload_hours;
        let read = move |store: &StateStore| known.read(store, id, sequence);
        let mut read = self.read_store(read).await?;
        if let Some(body) = read.as_ref().map(|(location, _)| location.body) {
            // The cache may still hold a body that is no longer retained, so check against the state.
            let is_kept =
                self.read_interface(name, true, move |interface, _| interface.has_body(body));
            if !is_kept.await? {
                read = None;
            }
        }
        let (location, mut body) = read.ok_or_else(|| {
        let kept = match hours {
            0 => "keeps no payloads of finished messages".to_owned(),
            hours => format!("keeps those of finished messages for {hours} h"),
        };
        let text = format!(
            "the payload of sequence {sequence} is no longer kept: interface {name:?} {kept} (keep_payload_hours)"
        );
        Failure::new(Reason::Trimmed, text)
    })?;
        if may_lack_edit {
            let events = self.read_store(move |store| store.events(id, sequence));
            if was_edited_as_head(&events.await?, &request.destination) {
                return Err(edit_not_kept(sequence, &request.destination));
            }
        }
        let mut edits = location.body.edits().into();
        if let (MessagePart::BeforeStages, Some(number)) = (part, location.first_edit) {
            let edited = location.body.edited(number);
            let read = self.read_store(move |store| store.body_before_stages(id, edited));
            body = read.await?.ok_or_else(|| no_original(name, sequence))?;
            edits = number.into();
        } else if part != MessagePart::Unspecified {
            (body, edits) = (self.original(name, id, sequence, location.body).await?, 0);
        }
        let payload_bytes = body.payload.len() as u64;
        if request.payload_bytes_max > 0 {
            body.payload.truncate(request.payload_bytes_max as usize);
        }
        Ok(v1::ReadMessageResponse {
            headers: headers_to_proto(&body.headers),
            payload: body.payload,
            key: key_to_proto(location.key.as_ref()),
            payload_bytes,
            edits,
            withheld: false,
            part: request.part,
        })
    }

    /// Returns the payload that an edit of the message `at` would replace, or `None` if there is no such message or its
    /// payload is gone.
    pub(crate) async fn payload_to_edit(
        &self,
        name: &str,
        at: DeadLetterKey,
    ) -> Result<Option<Bytes>, Failure> {
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            let known = ContentsLookup::of(interface, at.sequence, at.destination);
            known.ok().map(|known| (interface.id, known))
        };
        let Some((id, known)) = self.read_interface(name, true, look).await? else {
            return Ok(None);
        };
        let read = self.read_store(move |store| known.read(store, id, at.sequence));
        Ok(read.await?.map(|(_, body)| body.payload))
    }

    /// Reads the original of the message `sequence`, whose current body is `body`. Fails if the original is not kept.
    pub(crate) async fn original(
        &self,
        name: &str,
        id: InterfaceId,
        sequence: Sequence,
        body: BodyId,
    ) -> Result<Body, Failure> {
        let read = move |store: &StateStore| store.original(id, body.origin());
        self.read_store(read)
            .await?
            .ok_or_else(|| no_original(name, sequence))
    }

    async fn read_reply(
        &self,
        request: &v1::ReadMessageRequest,
        sequence: Sequence,
    ) -> Result<v1::ReadMessageResponse, Failure> {
        let name = &request.interface;
        let (id, number) = self.resolve_destination(name, &request.destination).await?;
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            interface.check_sequence(sequence)?;
            Ok(interface
                .destination(number)
                .and_then(|destination| destination.number_at(sequence, number)))
        };
        let number = self.read_interface(name, true, look).await?;
        let number = number.map_err(|refusal: Refusal| Failure::from(&refusal))?;
        let read = move |store: &StateStore| {
            number
                .map(|number| store.reply(id, sequence, number))
                .transpose()
        };
        let reply = self.read_store(read).await?.flatten();
        let mut reply = reply.filter(|reply| !reply.body.is_empty()).ok_or_else(|| {
            let to = quoted(destination_or_default(&request.destination));
            let text = format!("no reply of destination {to} to sequence {sequence} is kept; a plain acceptance never is");
            Failure::new(Reason::Trimmed, text)
        })?;
        if request.payload_bytes_max > 0 {
            reply.body.truncate(request.payload_bytes_max as usize);
        }
        Ok(v1::ReadMessageResponse {
            payload: reply.body.into(),
            payload_bytes: reply.body_bytes.into(),
            part: request.part,
            ..v1::ReadMessageResponse::default()
        })
    }
}

/// Returns true if the last edit for `destination` was made while the message was that destination's blocked head. Only
/// the destination's state refers to such an edit, so the edit is lost once the checkpoint moves. An edited dead
/// letter, in contrast, is redriven at once, and the copy keeps the edit.
fn was_edited_as_head(events: &[EventRow], destination: &str) -> bool {
    let is_edit = |event: &EventRow| event.kind == EventKind::Edited && event.place == destination;
    events.iter().rposition(is_edit).is_some_and(|edit| {
        let is_its_redrive =
            |event: &EventRow| event.kind == EventKind::Redriven && event.at == events[edit].at;
        !events[edit..].iter().any(is_its_redrive)
    })
}

fn edit_not_kept(sequence: Sequence, destination: &str) -> Failure {
    let text = format!(
        "sequence {sequence} was edited while it blocked destination {}, and the edited version is not kept; \
         `ordo message read` without --newest and --destination prints the version before the edit, and \
         `ordo resend --payload` sends a file with all corrections",
        quoted(destination)
    );
    Failure::new(Reason::Trimmed, text)
}

/// Returns the error for a message whose current payload is kept, but whose original is not.
pub(crate) fn no_original(interface: &str, sequence: Sequence) -> Failure {
    let text = format!(
        "the original of sequence {sequence} is not kept: a stage replaced it, and interface {interface:?} did not have \
         keep_original set when it came"
    );
    Failure::new(Reason::Trimmed, text)
}

impl ContentsLookup {
    fn of(
        interface: &Interface,
        sequence: Sequence,
        destination: Option<DestinationNumber>,
    ) -> Result<Self, Failure> {
        let assigned = interface.check_sequence(sequence);
        assigned.map_err(|refusal| Failure::from(&refusal))?;
        let mut dead_letters = interface
            .dead_letters_of(sequence)
            .map(|dead_letter| dead_letter.at());
        // A destination's dead letter may have been edited for that destination. If the request names no destination,
        // use such a dead letter only once the message is finished.
        let takes_any = destination.is_none() && interface.slot(sequence).is_none();
        // Skip a dead letter that is being redriven in place, since it no longer describes the message's current state.
        let dead_letter = dead_letters.find(|at| {
            interface.dead_letters.redriven_as(*at) != Some(sequence)
                && (takes_any || at.destination.is_none() || at.destination == destination)
        });
        let head_of = destination.and_then(|number| interface.destination(number));
        let head_of = head_of.filter(|destination| destination.checkpoint.next() == sequence);
        let unfinished = interface.slot(sequence).map(|slot| {
            let edited = head_of.and_then(|destination| destination.edited);
            let contents = edited.unwrap_or_else(|| slot.contents());
            ContentsLocation {
                body: contents.body,
                header_rows: contents.header_rows,
                key: slot.key().cloned(),
                first_edit: first_edit(slot.details.as_deref()),
            }
        });
        Ok(Self {
            is_at_destination: head_of.is_some()
                || dead_letter.is_some_and(|at| at.destination == destination),
            dead_letter,
            unfinished,
            keep_payload_hours: interface.config.keep_payload_hours,
        })
    }

    /// Reads the message's body from the store. Returns `None` if the record or the body is gone.
    fn read(
        self,
        store: &StateStore,
        id: InterfaceId,
        sequence: Sequence,
    ) -> Result<Option<(ContentsLocation, Body)>, StoreError> {
        let Some(location) = self.locate(store, id, sequence)? else {
            return Ok(None);
        };
        let body = store.body(id, location.body, location.header_rows)?;
        Ok(body.map(|body| (location, body)))
    }

    /// Finds the contents through the message's dead letter, slot or record, in that order. Returns `None` if the
    /// record is gone.
    fn locate(
        self,
        store: &StateStore,
        id: InterfaceId,
        sequence: Sequence,
    ) -> Result<Option<ContentsLocation>, StoreError> {
        if let Some(at) = self.dead_letter
            && let Some(dead_letter) = store.stored_dead_letter(id, at)?
        {
            return Ok(Some(ContentsLocation {
                body: dead_letter.body,
                header_rows: dead_letter.header_rows,
                key: dead_letter.key().cloned(),
                first_edit: first_edit(dead_letter.details.as_deref()),
            }));
        }
        if self.unfinished.is_some() {
            return Ok(self.unfinished);
        }
        Ok(store.record(id, sequence)?.map(|record| ContentsLocation {
            body: record.body_of(sequence),
            header_rows: record.header_rows,
            first_edit: first_edit(record.details.as_deref()),
            key: record.details.and_then(|details| details.key),
        }))
    }
}
