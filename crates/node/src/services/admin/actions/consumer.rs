//! The unary calls of consumers, which record a receiver's replies to messages that were already delivered.

use crate::calls::arguments::sequence_of;
use crate::calls::change::propose;
use crate::calls::convert::results::is_rejection_code;
use crate::queries::StateReader;
use ordo_core::limits::{NOTE_CODE_BYTES_MAX, NOTE_TEXT_BYTES_MAX, NOTES_MAX, REPLIES_AT_ONCE};
use ordo_core::{
    Command, CountUnmatched, DestinationNumber, Epoch, EventKind, InterfaceId, NoteDelivery,
    TrackReplies, note_text,
};
use ordo_storage::StateStore;
use ordo_wire::awaited::changes_from_proto;
use ordo_wire::request::{check_bytes, destination_or_default, reply_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason};
use tokio::sync::Mutex;

/// Number of lock stripes for adding notes. With many stripes, the notes for a backlog of messages are proposed
/// concurrently and share log entries.
const LOCKS: usize = 256;

/// Serves the unary calls with which consumers record their receivers' replies.
pub(crate) struct ConsumerActions {
    reader: StateReader,
    /// Striped locks, chosen by interface and sequence. A lock is held from counting a message's notes until the new
    /// note is applied, so that concurrent calls cannot exceed the limit or add a duplicate.
    note_locks: Box<[Mutex<()>]>,
}

impl ConsumerActions {
    pub(crate) fn new(reader: StateReader) -> Self {
        Self {
            reader,
            note_locks: (0..LOCKS).map(|_| Mutex::default()).collect(),
        }
    }

    /// Adds a note to a message's history, unless an identical note exists. The call is thus idempotent, and a caller
    /// that does not know the outcome may retry it.
    pub(crate) async fn note(
        &self,
        request: v1::NoteDeliveryRequest,
    ) -> Result<v1::NoteDeliveryResponse, Failure> {
        check_bytes("code", &request.code, NOTE_CODE_BYTES_MAX)?;
        check_bytes("text", &request.text, NOTE_TEXT_BYTES_MAX)?;
        if request.code.is_empty() {
            return Err(Failure::field("code", "code is empty"));
        }
        if request.unmatched_id != 0 {
            return self.count_unmatched(&request).await;
        }
        let sequence = sequence_of("sequence", request.sequence)?;
        let reply = request.reply.filter(|reply| !reply.body.is_empty());
        let code = request.code.clone();
        let reply = reply
            .map(|reply| reply_of(v1::ReceiverReply { code, ..reply }))
            .transpose()?;
        let name = destination_or_default(&request.destination);
        let (interface, destination) = self
            .find_destination(&request.interface, &request.interface_id, name)
            .await?;
        let lock = (interface.0.as_u64_pair().1 ^ sequence.0) as usize % LOCKS;
        let _one = self.note_locks[lock].lock().await;
        let said = note_text(&request.code, &request.text);
        let read = move |store: &StateStore| store.events(interface, sequence);
        let rows = self.reader.read_store(read).await?;
        let notes: Vec<_> = rows
            .iter()
            .filter(|row| {
                matches!(row.kind, EventKind::Noted | EventKind::RejectedLate) && row.place == name
            })
            .collect();
        if notes.iter().any(|row| row.reason == said) {
            return Ok(v1::NoteDeliveryResponse {});
        }
        if notes.len() >= NOTES_MAX {
            let text = format!(
                "sequence {sequence} has {NOTES_MAX} notes of {name:?}, which is the limit"
            );
            return Err(Failure::new(Reason::CapReached, text));
        }
        let is_rejection =
            !request.is_withdrawn && (request.is_rejection || is_rejection_code(&request.code));
        let origin = if is_rejection {
            let read = move |store: &StateStore| store.record(interface, sequence);
            let record = self.reader.read_store(read).await?;
            record.map(|record| record.body_of(sequence).origin())
        } else {
            None
        };
        let note = NoteDelivery {
            interface,
            destination,
            sequence,
            epoch: Epoch(request.epoch),
            is_rejection,
            origin,
            reply,
            code: request.code,
            text: request.text,
        };
        let command = Command::NoteDelivery(note);
        propose(&self.reader.context, None, command, Vec::new()).await?;
        Ok(v1::NoteDeliveryResponse {})
    }

    pub(crate) async fn track(
        &self,
        request: v1::TrackRepliesRequest,
    ) -> Result<v1::TrackRepliesResponse, Failure> {
        let changes = request.changes.unwrap_or_default();
        for (field, count) in [
            ("changes.closed", changes.closed.len()),
            ("changes.doubtful", changes.doubtful.len()),
        ] {
            if count > REPLIES_AT_ONCE {
                let text =
                    format!("{field} has {count} sequences; at most {REPLIES_AT_ONCE} are allowed");
                return Err(Failure::field(field, text));
            }
        }
        let name = destination_or_default(&request.destination);
        let (interface, destination) = self
            .find_destination(&request.interface, &request.interface_id, name)
            .await?;
        let command = Command::TrackReplies(Box::new(TrackReplies {
            interface,
            destination,
            epoch: Epoch(request.epoch),
            awaited: None,
            changes: changes_from_proto(changes),
        }));
        propose(&self.reader.context, None, command, Vec::new()).await?;
        Ok(v1::TrackRepliesResponse {})
    }

    /// Resolves an interface name and a destination name to their ids. If `id` is not empty, the interface must have
    /// that id, which detects an interface that was deleted and created again.
    async fn find_destination(
        &self,
        name: &str,
        id: &[u8],
        destination: &str,
    ) -> Result<(InterfaceId, DestinationNumber), Failure> {
        let (interface, destination) = self.reader.resolve_destination(name, destination).await?;
        if !id.is_empty() && id != interface.0.as_bytes() {
            let text = format!("interface {name:?} was deleted and created again");
            return Err(Failure::new(Reason::UnknownInterface, text));
        }
        Ok((interface, destination))
    }

    async fn count_unmatched(
        &self,
        request: &v1::NoteDeliveryRequest,
    ) -> Result<v1::NoteDeliveryResponse, Failure> {
        if request.sequence != 0 {
            let text = format!(
                "sequence is {}; with unmatched_id it must be 0",
                request.sequence
            );
            return Err(Failure::field("sequence", text));
        }
        let (interface, destination) = self
            .reader
            .resolve_destination(&request.interface, &request.destination)
            .await?;
        let command = Command::CountUnmatched(CountUnmatched {
            interface,
            destination,
            id: request.unmatched_id,
            reason: note_text(&request.code, &request.text),
        });
        propose(&self.reader.context, None, command, Vec::new()).await?;
        Ok(v1::NoteDeliveryResponse {})
    }
}
