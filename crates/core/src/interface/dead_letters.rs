//! Dead letters: the stored row, and the summary of it that stays in memory.
//!
//! There may be ten million of them, so memory holds only the 64 bytes that ingest, reports and answers need.
//! Operators' commands read the whole row from the store.

use super::dead_letter_groups::{DeadLetterGroupKey, DeadLetterGroups};
use super::dead_letter_ids::DeadLetterIds;
use super::{DeadLetterPlace, Details, FailCause, Interface, StageLists};
use crate::ids::{
    BodyId, DeadLetterKey, DestinationNumber, DestinationSet, Digest, MessageId, MessageKey,
    Sequence, StageNumber, WallTime,
};
use crate::limits::DESTINATIONS_MAX;
use crate::sorted_blocks::{Keyed, SortedBlocks};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// A failed message kept for an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// Its id, which ingest still recognises.
    pub message_id: MessageId,
    /// Hash of the ingested bytes.
    pub digest: Digest,
    /// The stage in which it failed; past the last one if a destination rejected it.
    pub stage: StageNumber,
    /// Cause of the failure.
    pub cause: FailCause,
    /// Failed attempts of that stage or delivery.
    pub attempts: u32,
    /// Workers lost on that stage.
    pub losses: u32,
    /// Reason given with the last of them.
    pub reason: String,
    /// Time of its ingest, for people.
    pub accepted_at: WallTime,
    /// Time of its failure, for people.
    pub failed_at: WallTime,
    /// The destinations that it is meant for.
    pub destinations: DestinationSet,
    /// Its payload and headers.
    pub body: BodyId,
    /// Length of its payload in bytes.
    pub payload_bytes: u32,
    /// Bit set of its header rows.
    pub header_rows: u64,
    /// Size of the header names and values in those rows, in bytes.
    pub header_bytes: u16,
    /// Number of headers in those rows.
    pub header_count: u8,
    /// Time at which each earlier stage was completed, in milliseconds after `accepted_at`.
    pub stage_times: SmallVec<[u32; 4]>,
    /// Sequence of the message that redrives it now.
    pub redriven_as: Option<Sequence>,
    /// The dead letter that it was a redrive of itself.
    pub redrive_of: Option<DeadLetterKey>,
    /// Outages of its stage that it waited through.
    pub outages: u32,
    /// What only some messages have.
    pub details: Option<Box<Details>>,
    /// True while it waits for the decision about its key.
    pub parked: bool,
}

impl DeadLetter {
    /// What it shares with other messages of one patient or order.
    #[must_use]
    pub fn key(&self) -> Option<&MessageKey> {
        self.details.as_deref()?.key.as_ref()
    }
}

/// What ingest, reports and answers need of a dead letter. The rest is read from the store when an operator asks.
#[derive(Clone, Copy, Debug)]
pub struct DeadLetterSummary {
    /// The sequence of the message that failed.
    pub sequence: Sequence,
    /// Its id.
    pub message_id: MessageId,
    /// Hash of the ingested bytes.
    pub digest: Digest,
    /// Its payload and headers.
    pub body: BodyId,
    /// Length of its payload in bytes.
    pub payload_bytes: u32,
    /// Cause of the failure.
    pub cause: FailCause,
    /// True while it waits for the decision about its key.
    pub parked: bool,
    /// The destination's number + 1; 0 for a failure in a stage.
    destination: u8,
    /// The number of its highest header row + 1.
    header_rows: u8,
    group: DeadLetterGroupKey,
}

const _: () = assert!(
    size_of::<DeadLetterSummary>() == 64,
    "there may be ten million of them"
);

impl DeadLetterSummary {
    fn of(at: DeadLetterKey, dead_letter: &DeadLetter) -> Self {
        Self {
            sequence: at.sequence,
            message_id: dead_letter.message_id,
            digest: dead_letter.digest,
            body: dead_letter.body,
            payload_bytes: dead_letter.payload_bytes,
            cause: dead_letter.cause,
            parked: dead_letter.parked,
            destination: at.destination.map_or(0, |number| number.0 + 1),
            header_rows: (u64::BITS - dead_letter.header_rows.leading_zeros()) as u8,
            group: DeadLetterGroupKey::of(at, dead_letter),
        }
    }

    /// Its group within the interface.
    #[must_use]
    pub const fn group(&self) -> DeadLetterGroupKey {
        self.group
    }

    /// The dead letter that it summarises.
    #[must_use]
    pub fn at(&self) -> DeadLetterKey {
        DeadLetterKey {
            sequence: self.sequence,
            destination: self.destination.checked_sub(1).map(DestinationNumber),
        }
    }

    /// A bit set that includes all its header rows.
    pub(crate) fn header_rows(&self) -> u64 {
        u64::MAX
            .checked_shr(u64::BITS - u32::from(self.header_rows))
            .unwrap_or(0)
    }
}

impl Keyed for DeadLetterSummary {
    type Key = DeadLetterKey;

    fn key(&self) -> DeadLetterKey {
        self.at()
    }
}

/// The version of a dead letter's list of stages, unless that is forgotten, and the stage at which its redrive begins.
type Progress = (Option<u64>, Option<StageNumber>);

/// The summaries of an interface's dead letters, by sequence; a message's own comes before those of its destinations.
#[derive(Clone, Debug)]
pub struct DeadLetters {
    summaries: SortedBlocks<DeadLetterSummary>,
    /// Their ids, which ingest recognises.
    ids: DeadLetterIds,
    /// The sequences that redrive some of them now.
    redriven: BTreeMap<DeadLetterKey, Sequence>,
    /// Their number for each destination.
    of_destinations: [u32; DESTINATIONS_MAX],
    /// Their number for each list and stage.
    by_progress: BTreeMap<Progress, u64>,
    /// Those whose progress does not follow from their summary, because they started from their original.
    restarted: BTreeMap<DeadLetterKey, Progress>,
    pub(super) groups: DeadLetterGroups,
}

impl DeadLetters {
    pub(crate) const fn new() -> Self {
        Self {
            summaries: SortedBlocks::new(),
            ids: DeadLetterIds::new(),
            redriven: BTreeMap::new(),
            of_destinations: [0; DESTINATIONS_MAX],
            by_progress: BTreeMap::new(),
            restarted: BTreeMap::new(),
            groups: DeadLetterGroups::new(),
        }
    }

    /// Their number.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.summaries.len()
    }

    /// True if there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// One of them.
    #[must_use]
    pub fn get(&self, at: DeadLetterKey) -> Option<&DeadLetterSummary> {
        self.summaries.get(at)
    }

    /// All of them, in order.
    pub fn iter(&self) -> impl Iterator<Item = &DeadLetterSummary> {
        self.summaries.iter()
    }

    /// Those of a sequence and of all later ones.
    pub fn iter_from(&self, sequence: Sequence) -> impl Iterator<Item = &DeadLetterSummary> {
        self.summaries.iter_from(DeadLetterKey::of(sequence))
    }

    /// The sequence of the message that redrives one now.
    #[must_use]
    pub fn redriven_as(&self, at: DeadLetterKey) -> Option<Sequence> {
        self.redriven.get(&at).copied()
    }

    /// Those that are being redriven.
    pub fn being_redriven(&self) -> impl Iterator<Item = &DeadLetterSummary> {
        self.redriven.keys().filter_map(|at| self.get(*at))
    }

    /// Number of those that belong to a destination.
    pub(crate) fn of_destination(&self, number: DestinationNumber) -> u64 {
        self.of_destinations[usize::from(number.0)].into()
    }

    /// The numbers of those that have a list of stages, by the stage at which their redrive begins.
    pub(super) fn of_list(&self, version: u64) -> impl Iterator<Item = (Option<StageNumber>, u64)> {
        let counts = self
            .by_progress
            .range((Some(version), None)..(Some(version + 1), None));
        counts.map(|((_, stage), count)| (*stage, *count))
    }

    pub(super) fn progress_of(&self, summary: &DeadLetterSummary, lists: &StageLists) -> Progress {
        let stage = match summary.group.place {
            DeadLetterPlace::Stage(stage) => Some(stage),
            DeadLetterPlace::Destination(_) => None,
        };
        let restarted = self.restarted.get(&summary.at()).copied();
        restarted.unwrap_or_else(|| (lists.version_of(summary.body, None), stage))
    }

    /// The sequence of the one with an id.
    pub(crate) fn sequence_of(&self, message_id: MessageId) -> Option<Sequence> {
        let id_at = |sequence| Some(self.iter_from(sequence).next()?.message_id);
        self.ids.find(message_id, id_at)
    }

    /// Adds the summary of a dead letter, and returns the one that it replaces.
    pub(crate) fn insert(
        &mut self,
        at: DeadLetterKey,
        dead_letter: &DeadLetter,
        lists: &StageLists,
    ) -> Option<DeadLetterSummary> {
        let replaced = self.remove(at, lists);
        let summary = DeadLetterSummary::of(at, dead_letter);
        let details = dead_letter.details.as_deref();
        if details.is_some_and(|details| {
            details.stage_list > 0 || details.only_for != DestinationSet::NONE
        }) {
            let version = lists.version_of(dead_letter.body, details);
            self.restarted
                .insert(at, (version, Some(dead_letter.stage)));
        }
        let progress = self.progress_of(&summary, lists);
        *self.by_progress.entry(progress).or_default() += 1;
        self.groups.add(&summary, dead_letter.failed_at);
        self.summaries.insert(summary);
        self.ids.insert(dead_letter.message_id, at.sequence);
        self.redriven
            .extend(dead_letter.redriven_as.map(|sequence| (at, sequence)));
        if let Some(number) = at.destination {
            self.of_destinations[usize::from(number.0)] += 1;
        }
        replaced
    }

    pub(crate) fn remove(
        &mut self,
        at: DeadLetterKey,
        lists: &StageLists,
    ) -> Option<DeadLetterSummary> {
        let removed = self.summaries.remove(at)?;
        let progress = self.progress_of(&removed, lists);
        if let Some(count @ 2..) = self.by_progress.remove(&progress) {
            self.by_progress.insert(progress, count - 1);
        }
        self.restarted.remove(&at);
        self.groups.remove(&removed);
        self.redriven.remove(&at);
        if let Some(number) = at.destination {
            self.of_destinations[usize::from(number.0)] -= 1;
        }
        let next = self.iter_from(at.sequence).next();
        if next.is_none_or(|next| next.sequence != at.sequence) {
            self.ids.remove(removed.message_id, at.sequence);
        }
        Some(removed)
    }
}

impl Interface {
    /// The dead letters of one sequence: its own, or those of its destinations.
    pub fn dead_letters_of(&self, sequence: Sequence) -> impl Iterator<Item = &DeadLetterSummary> {
        let dead_letters = self.dead_letters.iter_from(sequence);
        dead_letters.take_while(move |dead_letter| dead_letter.sequence == sequence)
    }

    /// Returns true if the dead letters are above their cap, in number or in bytes. No failed message is released then,
    /// so that none is lost.
    #[must_use]
    pub fn dead_letters_full(&self) -> bool {
        self.dead_letters.len() > self.config.dead_letters_max as usize
            || self.dead_letter_bytes > self.config.dead_letter_bytes_max
    }

    /// Counts a dead letter's bytes and its use of a body.
    pub(crate) fn count_dead_letter(
        &mut self,
        sequence: Sequence,
        body: BodyId,
        payload_bytes: u32,
    ) {
        self.rare.dead_letter_bytes += u64::from(payload_bytes);
        if body.origin() != sequence {
            self.retain_body(body.origin());
        }
    }
}
