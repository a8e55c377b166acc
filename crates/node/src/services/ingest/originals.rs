//! Looks up what happened to the earlier messages that duplicates repeat: whether they were discarded or got a final
//! rejection, and which key they had.
//!
//! None of this affects apply, so the leader adds it to a duplicate's result after the replies have arrived. A frame
//! with duplicates costs one query and at most one batch of reads, and as much again if an earlier message was moved to
//! the tail. Frames without duplicates cost nothing.

use crate::calls::leadership::stopped;
use crate::context::Context;
use ordo_core::{
    DeadLetterKey, EventKind, EventRow, GiveUpCause, InterfaceId, MessageDetails, MessageKey,
    Sequence, Status,
};
use ordo_storage::{StateStore, StateView, StoreError};
use ordo_wire::status::Failure;
use ordo_wire::v1::{IngestRefused, IngestResult, Reason, ingest_result};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Maximum number of times that a lookup follows a message to its new sequence after it was moved to the tail.
pub(super) const MOVES_MAX: usize = 64;

/// A hash of a message's key, or 0 if there is no key. The hash is kept while the message is replicated, to avoid
/// copying the key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyHash(u64);

impl KeyHash {
    pub(super) fn of(key: Option<&MessageKey>) -> Self {
        Self(key.map_or(0, |key| {
            let mut hasher = DefaultHasher::new();
            key.hash(&mut hasher);
            hasher.finish()
        }))
    }

    /// Returns true if both messages have a key, and the keys differ.
    fn contradicts(self, other: Self) -> bool {
        self != other && ![self, other].contains(&Self::of(None))
    }

    fn of_producer(details: Option<&MessageDetails>) -> Self {
        Self::of(details.and_then(MessageDetails::producer_key))
    }
}

/// An ingested message that the state machine recognized as a duplicate of `sequence`.
pub(super) struct Duplicate {
    /// The index of the message's result among the frame's results.
    pub(super) at: usize,
    pub(super) interface: InterfaceId,
    pub(super) sequence: Sequence,
    pub(super) key: KeyHash,
    pub(super) has_reusable_id: bool,
}

/// The outcome of a message's stages, as reported to its producer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum ProcessingOutcome {
    /// The message got no final rejection in a stage, or its history is no longer kept.
    #[default]
    NotRejected,
    /// The message got a final rejection in a stage, with this reason, and the rejection still applies.
    Rejected(String),
    /// An operator has reprocessed the message.
    Reprocessed,
    /// The message was moved to the tail, and is not rejected under this new sequence.
    Moved(Sequence),
    /// The message's record or events could not be read.
    Unreadable,
}

/// What is known about a previously accepted message, such as the one that a duplicate repeats.
#[derive(Default)]
pub(super) struct EarlierMessage {
    is_discarded: bool,
    /// The hash of the key that the producer gave the message; `None` until the message's slot or record is found.
    key: Option<KeyHash>,
    /// True if the message got a final rejection or is parked, in which case its events must be read to determine
    /// `fate`.
    needs_events: bool,
    pub(super) fate: ProcessingOutcome,
    has_dead_letter: bool,
}

impl EarlierMessage {
    /// Returns true if the message's final rejection is in the status. A producer that awaits verdicts is not told of
    /// it, because its source would replace the message while an operator sends it again.
    pub(super) const fn is_left_to_operator(&self) -> bool {
        self.has_dead_letter && matches!(self.fate, ProcessingOutcome::Rejected(_))
    }
}

pub(super) type Originals = BTreeMap<(InterfaceId, Sequence), EarlierMessage>;

/// Adds to each duplicate's result whether the earlier message was discarded or got a final rejection. A duplicate with
/// another key is refused instead, since it may be another patient's order.
///
/// # Errors
/// Fails if the node shuts down meanwhile. The producer then sends the messages again.
pub(super) async fn describe(
    context: &Context,
    duplicates: &[Duplicate],
    results: &mut [IngestResult],
) -> Result<(), Failure> {
    let place_of = |duplicate: &Duplicate| (duplicate.interface, duplicate.sequence);
    let originals = look_up(context, duplicates.iter().map(place_of).collect()).await?;
    for duplicate in duplicates {
        let original = &originals[&place_of(duplicate)];
        let result = &mut results[duplicate.at].result;
        if !duplicate.has_reusable_id
            && original
                .key
                .is_some_and(|key| key.contradicts(duplicate.key))
        {
            context.metrics.count_refusal(Reason::ConflictingPayload);
            *result = Some(ingest_result::Result::Refused(key_conflict(
                duplicate.sequence,
            )));
        }
        let Some(ingest_result::Result::Accepted(accepted)) = result else {
            continue;
        };
        accepted.other_key = original.key.is_some_and(|key| key != duplicate.key);
        if accepted.awaits_verdict && original.is_left_to_operator() {
            continue;
        }
        accepted.original_discarded =
            original.is_discarded && original.fate != ProcessingOutcome::Reprocessed;
        accepted.original_unreadable = original.fate == ProcessingOutcome::Unreadable;
        if let ProcessingOutcome::Rejected(reason) = &original.fate {
            accepted.original_rejection = Some(reason.clone());
        }
    }
    Ok(())
}

fn key_conflict(Sequence(sequence): Sequence) -> IngestRefused {
    IngestRefused {
        reason: Reason::ConflictingPayload.into(),
        text: format!(
            "the message_id was already accepted as sequence {sequence} with another key; repeat it with that key, or \
             give another message its own message_id"
        ),
        conflicting_sequence: sequence,
        ..IngestRefused::default()
    }
}

/// Looks up what happened to previously accepted messages. A message that was moved to the tail is followed to its new
/// sequence.
pub(super) async fn look_up(
    context: &Context,
    messages: Vec<(InterfaceId, Sequence)>,
) -> Result<Originals, Failure> {
    let mut originals = look_up_in_place(context, &messages).await?;
    let copy_of = |(id, _): (InterfaceId, Sequence), original: &EarlierMessage| match original.fate
    {
        ProcessingOutcome::Moved(copy) => Some((id, copy)),
        _ => None,
    };
    let mut moved: Vec<_> = originals
        .iter()
        .filter_map(|(place, original)| Some((*place, copy_of(*place, original)?)))
        .collect();
    for _ in 0..MOVES_MAX {
        if moved.is_empty() {
            break;
        }
        let copies: Vec<_> = moved.iter().map(|(_, copy)| *copy).collect();
        let copies = look_up_in_place(context, &copies).await?;
        for (place, copy) in std::mem::take(&mut moved) {
            let found = &copies[&copy];
            if found.fate != ProcessingOutcome::NotRejected {
                let original = originals.entry(place).or_default();
                original.fate = found.fate.clone();
                original.has_dead_letter = found.has_dead_letter;
            }
            moved.extend(copy_of(copy, found).map(|next| (place, next)));
        }
    }
    for (place, _) in moved {
        originals.entry(place).or_default().fate = ProcessingOutcome::Unreadable;
    }
    Ok(originals)
}

async fn look_up_in_place(
    context: &Context,
    messages: &[(InterfaceId, Sequence)],
) -> Result<Originals, Failure> {
    let unknown = |place: &(InterfaceId, Sequence)| (*place, EarlierMessage::default());
    let originals = messages.iter().map(unknown).collect();
    let asked = context.machine.query(|view| with_slots(view, originals));
    let originals = asked.await.map_err(|_| stopped(context))?;
    let is_complete = |original: &EarlierMessage| original.key.is_some() && !original.needs_events;
    if originals.values().all(is_complete) {
        return Ok(originals);
    }
    let read = move |store: &StateStore| with_histories(store, originals);
    let originals = context.read_store_as(&context.id_readers, read).await;
    originals.ok_or_else(|| stopped(context))
}

fn with_slots(view: StateView<'_>, mut originals: Originals) -> Originals {
    for (&(id, sequence), original) in &mut originals {
        let Some(interface) = view.state.interface(id) else {
            continue;
        };
        original.is_discarded = interface.was_discarded(sequence);
        let dead_letter = interface.dead_letters.get(DeadLetterKey::of(sequence));
        original.has_dead_letter = dead_letter.is_some();
        if let Some(slot) = interface.slot(sequence) {
            original.key = Some(KeyHash::of_producer(slot.details.as_deref()));
            original.needs_events =
                slot.status == Status::Parked || slot.given_up() == Some(GiveUpCause::Rejected);
        }
    }
    originals
}

fn with_histories(store: &StateStore, mut originals: Originals) -> Originals {
    let mut finished: BTreeMap<InterfaceId, Vec<Sequence>> = BTreeMap::new();
    for (&(id, sequence), original) in &originals {
        if original.key.is_none() {
            finished.entry(id).or_default().push(sequence);
        }
    }
    let unreadable = |error: &StoreError| {
        tracing::debug!(%error, "the history of an accepted message could not be read");
        ProcessingOutcome::Unreadable
    };
    for (id, sequences) in finished {
        match store.records(id, &sequences) {
            Ok(records) => {
                for (sequence, record) in records {
                    let original = originals.entry((id, sequence)).or_default();
                    original.key = Some(KeyHash::of_producer(record.details.as_deref()));
                    original.needs_events =
                        record.status == Status::Parked || record.is_finally_rejected();
                }
            }
            Err(error) => {
                for sequence in sequences {
                    originals.entry((id, sequence)).or_default().fate = unreadable(&error);
                }
            }
        }
    }
    for (&(id, sequence), original) in &mut originals {
        if original.needs_events {
            let events = store.events(id, sequence);
            original.fate = events.map_or_else(|error| unreadable(&error), |all| fate_of(&all));
        }
    }
    originals
}

/// Derives the outcome of a message from its events, if the message got a final rejection or was parked.
fn fate_of(events: &[EventRow]) -> ProcessingOutcome {
    let last = |kind| events.iter().rfind(|event| event.kind == kind);
    let mut since_redrive = events
        .iter()
        .rev()
        .take_while(|event| event.kind != EventKind::Redriven);
    if last(EventKind::Reprocessed).is_some() {
        ProcessingOutcome::Reprocessed
    } else if since_redrive.any(|event| event.kind == EventKind::RejectionFinal) {
        let reason = last(EventKind::Rejected).map(|event| event.reason.clone());
        ProcessingOutcome::Rejected(reason.unwrap_or_default())
    } else {
        let copy = last(EventKind::Redriven).and_then(EventRow::copy);
        copy.map_or(ProcessingOutcome::NotRejected, ProcessingOutcome::Moved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use EventKind::{
        Corrected, Dismissed, Parked, Redriven, Rejected, RejectionFinal, Reprocessed,
    };

    #[test]
    fn a_final_rejection_stands_until_the_message_is_reprocessed() {
        let fate = |kinds: &[EventKind]| {
            let events = (1..).zip(kinds).map(|(number, kind)| EventRow {
                copy: Sequence(9),
                ..EventRow::new(
                    *kind,
                    Default::default(),
                    String::new(),
                    format!("r{number}"),
                )
            });
            fate_of(&events.collect::<Vec<_>>())
        };
        let rejected = |reason: &str| ProcessingOutcome::Rejected(reason.to_owned());
        assert_eq!(fate(&[Rejected, Rejected, RejectionFinal]), rejected("r2"));
        assert_eq!(
            fate(&[Rejected, RejectionFinal, Corrected, Dismissed]),
            rejected("r1")
        );
        assert_eq!(
            fate(&[Rejected, RejectionFinal, Reprocessed]),
            ProcessingOutcome::Reprocessed
        );
        assert_eq!(
            fate(&[Rejected, RejectionFinal, Redriven]),
            ProcessingOutcome::Moved(Sequence(9))
        );
        assert_eq!(fate(&[Parked]), ProcessingOutcome::NotRejected);
        assert_eq!(fate(&[Redriven]), ProcessingOutcome::Moved(Sequence(9)));
    }
}
