//! Reprocesses messages, by sending their originals through the stages again. Apply cannot read bodies, so the leader
//! reads the originals and proposes them as edits.

use super::OperatorActions;
use crate::calls::arguments::sequences_of;
use crate::calls::change::unexpected;
use crate::leader::LeaderView;
use crate::queries::body::no_original;
use crate::queries::overtaken::{ReenteringMessage, earliest_origins};
use ordo_core::limits::DESTINATIONS_MAX;
use ordo_core::{
    Command, DeadLetterKey, DestinationSet, Edit, Interface, InterfaceId, Refusal, Reply,
    Reprocess, ResendMessage, Sequence,
};
use ordo_repair::originals::{BATCH_BYTES_MAX, BATCH_MESSAGES_MAX, bytes_of, edit_of_original};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::request::destination_or_default;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, MessageEventKind, MessageStatus, Reason};
use std::collections::BTreeMap;

/// Maximum total size of the originals that one call reprocesses, in bytes.
const BYTES_MAX: usize = 256 << 20;

/// A summary of the requested sequences that share one origin. `last` is the highest of them.
#[derive(Default)]
struct RequestedOrigin {
    last: Sequence,
    /// True if an operator has cancelled the message, or the sender has sent a correction.
    is_withdrawn: bool,
    /// True if the message, or a copy for one of the requested destinations, has a dead letter.
    has_dead_letter: bool,
    /// The names of the destinations to which the message or one of its copies was delivered.
    delivered_to: Vec<String>,
}

impl OperatorActions {
    /// Reprocesses the requested messages. All of them are checked before the first is proposed, so the call stops
    /// halfway only if the state changes meanwhile.
    pub(crate) async fn reprocess(
        &self,
        request: v1::ReprocessMessagesRequest,
    ) -> Result<v1::ReprocessMessagesResponse, Failure> {
        let name = &request.interface;
        let count = request.destinations.len();
        if !(1..=DESTINATIONS_MAX).contains(&count) {
            let text =
                format!("destinations has {count} names; 1 to {DESTINATIONS_MAX} are allowed");
            return Err(Failure::field("destinations", text));
        }
        let sequences = sequences_of(&request.sequences, 1)?;
        let names: Vec<_> = request
            .destinations
            .iter()
            .map(|name| destination_or_default(name))
            .collect();
        let (id, _) = self.reader.resolve_names(name, "").await?;
        let mut destinations = DestinationSet::NONE;
        for destination in &names {
            destinations.insert(self.reader.resolve_destination(name, destination).await?.1);
        }
        let mut origins = BTreeMap::new();
        for some in sequences.chunks(BATCH_MESSAGES_MAX) {
            self.add_origins((name, id), (&names, destinations), some, &mut origins)
                .await?;
        }
        let mut response = v1::ReprocessMessagesResponse {
            already_delivered: vec![0; count],
            ..Default::default()
        };
        let mut chosen = Vec::new();
        for origin in origins.into_values() {
            if origin.has_dead_letter {
                response.dead_letters += 1;
            } else if origin.is_withdrawn {
                response.cancelled += 1;
            } else {
                chosen.push(origin.last);
                for (count, name) in response.already_delivered.iter_mut().zip(&names) {
                    if origin
                        .delivered_to
                        .iter()
                        .any(|destination| destination == name)
                    {
                        *count += 1;
                    }
                }
            }
        }
        response.messages = chosen.len() as u64;
        let blocks = self.split_into_blocks(name, id, &chosen).await?;
        let keyed = blocks
            .iter()
            .flatten()
            .filter_map(|message| Some((message.key.as_ref()?, message.body.origin())));
        let again = earliest_origins(keyed)
            .into_iter()
            .map(|(key, origin)| ReenteringMessage {
                key,
                origin,
                destinations,
            });
        let overtaken = self
            .reader
            .overtaken(id, again.collect(), Sequence(u64::MAX))
            .await?;
        response.overtaken_by_key = overtaken.counts.iter().sum();
        response.is_order_unknown = overtaken.unknown.contains(&true);
        let mut done = 0;
        if !request.dry_run {
            for block in blocks {
                let next = block
                    .first()
                    .map_or(Sequence::ZERO, |message| message.body.origin());
                let (first, count) = self
                    .propose_block(name, id, destinations, block)
                    .await
                    .map_err(|mut failure| {
                        if done > 0 {
                            failure.text += &format!(
                                "; the {done} messages with origins before {next} were reprocessed"
                            );
                        }
                        failure
                    })?;
                if done == 0 {
                    response.first_sequence = first.0;
                }
                response.last_sequence = first.0 + count - 1;
                done += count;
            }
        }
        Ok(response)
    }

    /// Groups `sequences` by origin, and adds them to `origins`. Fails if a sequence is no longer retained, or if it
    /// has no dead letter and one of the destinations has not passed it yet.
    async fn add_origins(
        &self,
        (name, id): (&str, InterfaceId),
        (names, destinations): (&[&str], DestinationSet),
        sequences: &[Sequence],
        origins: &mut BTreeMap<u64, RequestedOrigin>,
    ) -> Result<(), Failure> {
        let messages = self.reader.listed_messages(id, sequences.to_vec()).await?;
        // Maps each sequence to the copies that determine its outcome at the requested destinations.
        let mut families: BTreeMap<_, _> = sequences
            .iter()
            .map(|sequence| (*sequence, Vec::new()))
            .collect();
        let is_named = |outcome: &&v1::MessageOutcome| names.contains(&&*outcome.destination);
        for message in &messages {
            let copies = message
                .outcomes
                .iter()
                .filter(is_named)
                .map(|outcome| Sequence(outcome.sequence));
            families.insert(Sequence(message.sequence), copies.collect());
        }
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            let checkpoints = destinations
                .numbers()
                .filter_map(|number| interface.destination(number));
            let slowest = checkpoints
                .map(|destination| destination.checkpoint)
                .min()
                .unwrap_or_default();
            let has_dead_letter = |(sequence, copies): (Sequence, Vec<Sequence>)| {
                interface.check_sequence(sequence)?;
                let mut all = copies
                    .into_iter()
                    .chain([sequence])
                    .flat_map(|sequence| interface.dead_letters_of(sequence));
                let has_any = all.any(|dead_letter| {
                    dead_letter
                        .at()
                        .destination
                        .is_none_or(|number| destinations.contains(number))
                });
                if has_any || sequence <= slowest {
                    Ok(has_any)
                } else {
                    Err(Refusal::NotFinished(sequence))
                }
            };
            families
                .into_iter()
                .map(has_dead_letter)
                .collect::<Result<Vec<_>, _>>()
        };
        let dead_letters = self.reader.read_interface(name, true, look).await?;
        let dead_letters = dead_letters.map_err(|refusal| Failure::from(&refusal))?;
        let mut messages = messages.iter();
        for (sequence, has_dead_letter) in sequences.iter().zip(dead_letters) {
            let message = messages
                .next()
                .filter(|message| message.sequence == sequence.0);
            let message = message.ok_or_else(|| Failure::from(&Refusal::Trimmed(*sequence)))?;
            let origin = origins.entry(message.origin).or_default();
            origin.last = *sequence;
            origin.has_dead_letter |= has_dead_letter;
            origin.is_withdrawn |= is_withdrawn(message, names);
            let delivered = message
                .outcomes
                .iter()
                .filter(|outcome| outcome.status() == MessageStatus::Delivered);
            origin
                .delivered_to
                .extend(delivered.map(|outcome| outcome.destination.clone()));
        }
        Ok(())
    }

    /// Checks that the originals of these sequences are still retained, and splits the messages into blocks that each
    /// fit in one command.
    async fn split_into_blocks(
        &self,
        name: &str,
        id: InterfaceId,
        sequences: &[Sequence],
    ) -> Result<Vec<Vec<ResendMessage>>, Failure> {
        let mut blocks = Vec::new();
        let mut total = 0;
        for some in sequences.chunks(BATCH_MESSAGES_MAX) {
            let some = some.to_vec();
            let look = move |interface: &Interface, _: &LeaderView<'_>| {
                let unfinished = |at| {
                    interface
                        .slot(at)
                        .map(|slot| ResendMessage::of_slot(at, slot))
                };
                some.into_iter()
                    .map(|at| (at, unfinished(at)))
                    .collect::<Vec<_>>()
            };
            let known = self.reader.read_interface(name, true, look).await?;
            let read = move |store: &StateStore| {
                let mut sized = Vec::new();
                for (at, unfinished) in known {
                    let message = match unfinished {
                        None => store
                            .record(id, at)?
                            .map(|record| ResendMessage::of(at, &record)),
                        unfinished => unfinished,
                    };
                    let Some(message) = message else {
                        return Ok(Err(at));
                    };
                    let original = store.original(id, message.body.origin())?;
                    sized.push((message, original.as_ref().map(bytes_of)));
                }
                Ok::<_, StoreError>(Ok(sized))
            };
            let trimmed = |at| Failure::from(&Refusal::Trimmed(at));
            let sized = self.reader.read_store(read).await?.map_err(trimmed)?;
            let look = move |interface: &Interface, _: &LeaderView<'_>| match sized
                .iter()
                .find(|(message, _)| !interface.has_body(message.body))
            {
                Some((gone, _)) => Err(gone.sequence),
                None => Ok(sized),
            };
            let mut block = Vec::new();
            let mut bytes = 0;
            for (message, size) in self
                .reader
                .read_interface(name, true, look)
                .await?
                .map_err(trimmed)?
            {
                let size = size.ok_or_else(|| no_original(name, message.sequence))?;
                if bytes + size > BATCH_BYTES_MAX && !block.is_empty() {
                    blocks.push(std::mem::take(&mut block));
                    bytes = 0;
                }
                (bytes, total) = (bytes + size, total + size);
                if total > BYTES_MAX {
                    let text = format!(
                        "the originals through sequence {} have {total} bytes; at most {BYTES_MAX} are reprocessed at once",
                        message.sequence
                    );
                    return Err(Failure::field("sequences", text));
                }
                block.push(message);
            }
            blocks.push(block);
        }
        Ok(blocks)
    }

    /// Reads the originals of one block of messages (as many as fit in one command), and proposes their reprocessing.
    /// Returns the first new sequence and the number of messages.
    async fn propose_block(
        &self,
        name: &str,
        interface: InterfaceId,
        destinations: DestinationSet,
        block: Vec<ResendMessage>,
    ) -> Result<(Sequence, u64), Failure> {
        let read = move |store: &StateStore| {
            let with_original = |message: ResendMessage| {
                Ok((store.original(interface, message.body.origin())?, message))
            };
            block
                .into_iter()
                .map(with_original)
                .collect::<Result<Vec<_>, StoreError>>()
        };
        let mut messages = Vec::new();
        for (original, message) in self.reader.read_store(read).await? {
            let original = original.ok_or_else(|| no_original(name, message.sequence))?;
            messages.push((message, edit_of_original(original)));
        }
        let command = Reprocess {
            interface,
            destinations,
            messages,
        };
        match self.change(Command::Reprocess(command)).await? {
            Reply::Reentered { first, messages } => Ok((first, messages)),
            other => Err(unexpected(&other)),
        }
    }

    /// Builds the edit that resets a dead letter's contents to its original. The operator sees no contents, and so does
    /// not need the role `reader`.
    pub(super) async fn original_of_dead_letter(
        &self,
        name: &str,
        at: DeadLetterKey,
    ) -> Result<Edit, Failure> {
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            (
                interface.id,
                interface
                    .dead_letters
                    .get(at)
                    .map(|dead_letter| dead_letter.body),
            )
        };
        let (id, body) = self.reader.read_interface(name, true, look).await?;
        let body = body.ok_or_else(|| {
            let text = "only a dead letter can start from its original; if the message holds its destination, skip it first";
            Failure::new(Reason::UnknownDeadLetter, text)
        })?;
        Ok(edit_of_original(
            self.reader.original(name, id, at.sequence, body).await?,
        ))
    }
}

/// Returns true if the message was corrected, or was cancelled for one of these destinations. Cancelling a resent copy
/// does not count as cancelling the message.
fn is_withdrawn(message: &v1::Message, destinations: &[&str]) -> bool {
    let mut outcomes = message
        .outcomes
        .iter()
        .filter(|outcome| destinations.contains(&&*outcome.destination));
    // Check the events too, because the status does not show a cancellation that happened while the message was parked.
    let withdraws = |event: &v1::MessageEvent| match event.kind() {
        MessageEventKind::Cancelled => {
            message.resend_of == 0
                && (event.place.is_empty() || destinations.contains(&&*event.place))
        }
        kind => kind == MessageEventKind::Corrected,
    };
    outcomes.any(|outcome| outcome.corrected || outcome.status() == MessageStatus::Cancelled)
        || message.events.iter().any(withdraws)
}
