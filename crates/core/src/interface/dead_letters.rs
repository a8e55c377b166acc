//! Dead letters: the stored row, and the summary that stays in memory.
//!
//! A cluster may have ten million dead letters, so memory holds only the 64 bytes that ingests, reports and answers
//! need. Operator commands read the full row from the store.

use super::dead_letter_groups::{DeadLetterGroupKey, DeadLetterGroups};
use super::dead_letter_ids::DeadLetterIds;
use super::{DeadLetterPlace, FailCause, Interface, MessageDetails, StageLists};
use crate::ids::{
    BodyId, DeadLetterKey, DestinationNumber, DestinationSet, Digest, MessageId, MessageKey,
    Sequence, StageNumber, WallTime,
};
use crate::limits::DESTINATIONS_MAX;
use crate::sorted_blocks::{HasSortKey, SortedBlocks};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// A failed message kept for an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The message's id, which ingest still recognizes as a duplicate.
    pub message_id: MessageId,
    /// The hash of the payload and headers as they were ingested.
    pub digest: Digest,
    /// The stage in which the message failed. If a destination rejected the message, this is the number that marks the
    /// end of the stages.
    pub stage: StageNumber,
    /// Cause of the failure.
    pub cause: FailCause,
    /// The number of failed attempts in the stage or at the destination where the message failed.
    pub attempts: u32,
    /// The number of workers or consumers that were lost with the message in the stage or at the destination where it
    /// failed.
    pub losses: u32,
    /// The reason that was given for the last failure.
    pub reason: String,
    /// The wall-clock time at which the message was ingested, for display.
    pub accepted_at: WallTime,
    /// The wall-clock time at which the message failed, for display.
    pub failed_at: WallTime,
    /// The destinations to which the message is routed.
    pub destinations: DestinationSet,
    /// Identifies the message's payload and headers in the store.
    pub body: BodyId,
    /// The length of the payload in bytes.
    pub payload_bytes: u32,
    /// A bit set of the stored header rows: bit 0 for the ingested headers, and bit n for the headers that the n-th
    /// stage set.
    pub header_rows: u64,
    /// The total size of the names and values in all header rows, in bytes.
    pub header_bytes: u16,
    /// The total number of headers in all header rows.
    pub header_count: u8,
    /// Time at which each earlier stage was completed, in milliseconds after `accepted_at`.
    pub stage_times: SmallVec<u32, 4>,
    /// The sequence under which this dead letter is currently being redriven, if any.
    pub redriven_as: Option<Sequence>,
    /// The earlier dead letter that the failed message was redriving, if the message was a redrive.
    pub redrive_of: Option<DeadLetterKey>,
    /// The number of outages that the message waited through in its stage.
    pub outages: u32,
    /// Fields that only some messages have, such as the key.
    pub details: Option<Box<MessageDetails>>,
    /// True while the message is parked by a key hold.
    pub parked: bool,
}

impl DeadLetter {
    /// Returns the message's key, if any.
    #[must_use]
    pub fn key(&self) -> Option<&MessageKey> {
        self.details.as_deref()?.key.as_ref()
    }
}

/// The in-memory part of a dead letter, with the fields that ingests, reports and answers need. Operator commands read
/// the rest from the store.
#[derive(Clone, Copy, Debug)]
pub struct DeadLetterSummary {
    /// The sequence of the message that failed.
    pub sequence: Sequence,
    /// The message's id.
    pub message_id: MessageId,
    /// The hash of the payload and headers as they were ingested.
    pub digest: Digest,
    /// Identifies the message's payload and headers in the store.
    pub body: BodyId,
    /// The length of the payload in bytes.
    pub payload_bytes: u32,
    /// Cause of the failure.
    pub cause: FailCause,
    /// True while the message is parked by a key hold.
    pub parked: bool,
    /// The number of the destination at which the message failed, plus 1; 0 for a failure in a stage.
    destination: u8,
    /// The number of the message's highest header row plus 1, or 0 without headers. This is a compact substitute for
    /// the full bit set.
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

    /// Returns the key of the dead letter's group within the interface.
    #[must_use]
    pub const fn group(&self) -> DeadLetterGroupKey {
        self.group
    }

    /// Returns the key that identifies the dead letter within its interface.
    #[must_use]
    pub fn at(&self) -> DeadLetterKey {
        DeadLetterKey {
            sequence: self.sequence,
            destination: self.destination.checked_sub(1).map(DestinationNumber),
        }
    }

    /// Returns a bit set of header rows that is a superset of the rows that the message has.
    pub(crate) fn header_rows(&self) -> u64 {
        u64::MAX
            .checked_shr(u64::BITS - u32::from(self.header_rows))
            .unwrap_or(0)
    }
}

impl HasSortKey for DeadLetterSummary {
    type Key = DeadLetterKey;

    fn key(&self) -> DeadLetterKey {
        self.at()
    }
}

/// Where the redrive of a dead letter would start: the version of the message's stage list (`None` if that list was
/// dropped), and the stage in that list (`None` if the message failed at a destination).
type RedriveStart = (Option<u64>, Option<StageNumber>);

/// The summaries of an interface's dead letters, ordered by sequence. For one sequence, a failure in a stage sorts
/// before failures at destinations.
#[derive(Clone, Debug)]
pub struct DeadLetters {
    summaries: SortedBlocks<DeadLetterSummary>,
    /// The index by message id, with which ingest recognizes duplicates of dead letters.
    ids: DeadLetterIds,
    /// Maps each dead letter that is being redriven to the sequence of the redrive.
    redriven: BTreeMap<DeadLetterKey, Sequence>,
    /// The number of dead letters of each destination, indexed by destination number.
    of_destinations: [u32; DESTINATIONS_MAX],
    /// The number of dead letters for each stage list version and stage at which a redrive would start.
    by_redrive_start: BTreeMap<RedriveStart, u64>,
    /// The stage list and stage of the dead letters whose messages were restarted from their original. For these dead
    /// letters, the values cannot be derived from the summary.
    restarted: BTreeMap<DeadLetterKey, RedriveStart>,
    pub(super) groups: DeadLetterGroups,
    /// The dead letters of final rejections that are not being redriven, by the place of the rejection.
    untold: BTreeMap<DeadLetterPlace, BTreeSet<DeadLetterKey>>,
    /// The number of all dead letters of final rejections, which the caps do not count.
    uncapped: usize,
    /// The total size of their payloads, in bytes.
    uncapped_bytes: u64,
}

impl DeadLetters {
    pub(crate) const fn new() -> Self {
        Self {
            summaries: SortedBlocks::new(),
            ids: DeadLetterIds::new(),
            redriven: BTreeMap::new(),
            of_destinations: [0; DESTINATIONS_MAX],
            by_redrive_start: BTreeMap::new(),
            restarted: BTreeMap::new(),
            groups: DeadLetterGroups::new(),
            untold: BTreeMap::new(),
            uncapped: 0,
            uncapped_bytes: 0,
        }
    }

    /// Returns the number of dead letters.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.summaries.len()
    }

    /// Returns the number of dead letters that count toward the caps, which those of final rejections do not.
    #[must_use]
    pub const fn capped_len(&self) -> usize {
        self.len() - self.uncapped
    }

    /// Iterates over the places that have dead letters of final rejections, each with those that are not being
    /// redriven.
    pub fn untold(&self) -> impl Iterator<Item = (DeadLetterPlace, &BTreeSet<DeadLetterKey>)> {
        self.untold.iter().map(|(place, keys)| (*place, keys))
    }

    /// Returns true if there are no dead letters.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the summary of the dead letter with this key.
    #[must_use]
    pub fn get(&self, at: DeadLetterKey) -> Option<&DeadLetterSummary> {
        self.summaries.get(at)
    }

    /// Iterates over all summaries in key order.
    pub fn iter(&self) -> impl Iterator<Item = &DeadLetterSummary> {
        self.summaries.iter()
    }

    /// Iterates in key order over the summaries whose sequence is at least `sequence`.
    pub fn iter_from(&self, sequence: Sequence) -> impl Iterator<Item = &DeadLetterSummary> {
        self.summaries.iter_from(DeadLetterKey::of(sequence))
    }

    /// Returns the sequence under which a dead letter is currently being redriven, if any.
    #[must_use]
    pub fn redriven_as(&self, at: DeadLetterKey) -> Option<Sequence> {
        self.redriven.get(&at).copied()
    }

    /// Returns the number of dead letters that are currently being redriven.
    #[must_use]
    pub fn redriven_count(&self) -> usize {
        self.redriven.len()
    }

    /// Iterates over the dead letters that are currently being redriven.
    pub fn being_redriven(&self) -> impl Iterator<Item = &DeadLetterSummary> {
        self.redriven.keys().filter_map(|at| self.get(*at))
    }

    /// Returns the number of dead letters of one destination.
    pub(crate) fn of_destination(&self, number: DestinationNumber) -> u64 {
        self.of_destinations[usize::from(number.0)].into()
    }

    /// Counts the dead letters whose stage list has this version. Returns each stage at which a redrive would start,
    /// with the count.
    pub(super) fn of_list(&self, version: u64) -> impl Iterator<Item = (Option<StageNumber>, u64)> {
        let counts = self
            .by_redrive_start
            .range((Some(version), None)..(Some(version + 1), None));
        counts.map(|((_, stage), count)| (*stage, *count))
    }

    pub(super) fn redrive_start_of(
        &self,
        summary: &DeadLetterSummary,
        lists: &StageLists,
    ) -> RedriveStart {
        let stage = match summary.group.place {
            DeadLetterPlace::Stage(stage) => Some(stage),
            DeadLetterPlace::Destination(_) => None,
        };
        let restarted = self.restarted.get(&summary.at()).copied();
        restarted.unwrap_or_else(|| (lists.version_of(summary.body, None), stage))
    }

    /// Returns the sequence of the dead letter with this message id.
    pub(crate) fn sequence_of(&self, message_id: MessageId) -> Option<Sequence> {
        let id_at = |sequence| Some(self.iter_from(sequence).next()?.message_id);
        self.ids.find(message_id, id_at)
    }

    /// Adds the summary of a dead letter, and returns the summary that had the same key, if any.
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
        let progress = self.redrive_start_of(&summary, lists);
        *self.by_redrive_start.entry(progress).or_default() += 1;
        self.groups.add(&summary, dead_letter.failed_at);
        if summary.cause.is_final_rejection() {
            self.uncapped += 1;
            self.uncapped_bytes += u64::from(summary.payload_bytes);
            if dead_letter.redriven_as.is_none() {
                let place = summary.group.place;
                self.untold.entry(place).or_default().insert(at);
            }
        }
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
        let progress = self.redrive_start_of(&removed, lists);
        if let Some(count @ 2..) = self.by_redrive_start.remove(&progress) {
            self.by_redrive_start.insert(progress, count - 1);
        }
        self.restarted.remove(&at);
        self.groups.remove(&removed);
        if removed.cause.is_final_rejection() {
            self.uncapped -= 1;
            self.uncapped_bytes -= u64::from(removed.payload_bytes);
            if let Some(keys) = self.untold.get_mut(&removed.group.place) {
                keys.remove(&at);
            }
            self.untold.retain(|_, keys| !keys.is_empty());
        }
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
    /// Iterates over the dead letters of one sequence: either one for a failure in a stage, or one for each destination
    /// that refused the message.
    pub fn dead_letters_of(&self, sequence: Sequence) -> impl Iterator<Item = &DeadLetterSummary> {
        let dead_letters = self.dead_letters.iter_from(sequence);
        dead_letters.take_while(move |dead_letter| dead_letter.sequence == sequence)
    }

    /// Returns true if the dead letters exceed their cap in number or in bytes. No failed message is released in that
    /// state, so that no dead letter has to be dropped.
    #[must_use]
    pub fn dead_letters_full(&self) -> bool {
        self.dead_letters.capped_len() > self.config.dead_letters_max as usize
            || self.capped_dead_letter_bytes() > self.config.dead_letter_bytes_max
    }

    /// Returns the total payload size of the dead letters that count toward the cap.
    pub(crate) fn capped_dead_letter_bytes(&self) -> u64 {
        self.dead_letter_bytes
            .saturating_sub(self.dead_letters.uncapped_bytes)
    }

    /// Adds a dead letter's payload size to the interface's total. If the message is a copy, also adds a reference to
    /// the origin's stored body.
    pub(crate) fn count_dead_letter(
        &mut self,
        sequence: Sequence,
        body: BodyId,
        payload_bytes: u32,
    ) {
        self.extras.dead_letter_bytes += u64::from(payload_bytes);
        if body.origin() != sequence {
            self.retain_body(body.origin());
        }
    }
}
