//! A slot: the state of a message that some destination has not finished.
//!
//! There may be millions in memory. So a slot refers to its body in the store, boxes what is rare, and has no sequence
//! of its own: that follows from its position in the interface's queue.

use super::slot_row::SlotRow;
use super::{DeadLetter, Details, GivenUp, Saved, Setbacks, SlotHistory};
use crate::command::Header;
use crate::ids::{
    BodyId, DeadLetterKey, DestinationNumber, DestinationSet, Digest, MessageId, MessageKey,
    ProducerSession, Sequence, StageNumber, Turn, WallTime,
};
use serde::{Deserialize, Serialize};
use std::ops::Deref;

/// A message that is not yet done for every destination.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "SlotRow", into = "SlotRow")]
pub struct Slot {
    /// The producer's id for it.
    pub message_id: MessageId,
    /// Hash of the ingested bytes.
    pub digest: Digest,
    /// Time of its ingest, for people.
    pub accepted_at: WallTime,
    /// Its payload and headers: its own, or those of the message that it was made from.
    pub body: BodyId,
    /// What happened to it so far.
    pub(crate) past: SlotHistory,
    /// The current turn.
    pub turn: Turn,
    /// Length of its payload in bytes.
    pub payload_bytes: u32,
    /// Bit set of its header rows: bit 0 for the ingested ones, bit n for those set by stage n - 1.
    pub header_rows: u64,
    /// Size of the header names and values in those rows, in bytes.
    pub header_bytes: u16,
    /// Number of headers in those rows.
    pub header_count: u8,
    /// The stage it is in, or failed in; past the last one when READY.
    pub stage: StageNumber,
    /// Its progress or outcome.
    pub status: Status,
    /// The destinations that it is meant for.
    pub destinations: DestinationSet,
    /// The session of the producer that sent it, if it named one.
    pub session: Option<ProducerSession>,
    /// What only some messages have.
    pub details: Option<Box<Details>>,
    /// What the store has of it.
    pub(crate) saved: Saved,
}

impl Deref for Slot {
    type Target = Setbacks;

    #[inline]
    fn deref(&self) -> &Setbacks {
        self.past.setbacks()
    }
}

/// Progress or outcome of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// Waits for a stage, or is being worked on.
    Pending,
    /// Has passed all its stages.
    Ready,
    /// Failed: released as a skip marker, with a dead letter.
    Failed(FailCause),
    /// Filtered: released as a skip marker, since it is not wanted downstream.
    Filtered,
    /// Cancelled by an operator: released as a skip marker, without a dead letter.
    Cancelled,
    /// Released as a skip marker because its key is held, or a repair has withdrawn it: it comes again at the tail.
    Parked,
}

/// Cause of a message's failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailCause {
    /// A worker rejected it.
    Rejected,
    /// The stage's `max_attempts` were used up.
    Attempts,
    /// The stage's `max_losses` were used up.
    Losses,
    /// A destination rejected it.
    DeliveryRejected,
    /// The destination's `max_attempts` were used up.
    DeliveryAttempts,
    /// It was deferred until its stage's deadline had passed.
    Deadline,
    /// It did not fail: it is parked because its key is held.
    HeldKey,
    /// The destination's `max_losses` were used up.
    DeliveryLosses,
}

impl Status {
    /// Returns true if the outcome is decided. Below the watermark it never changes again.
    #[must_use]
    pub const fn is_final(self) -> bool {
        !matches!(self, Self::Pending)
    }

    /// What this status of a message with these details is for one destination.
    pub(super) const fn for_destination(
        self,
        details: Option<&Details>,
        destination: DestinationNumber,
    ) -> Self {
        match details {
            Some(details) if details.cancelled_for.contains(destination) => Self::Cancelled,
            Some(details) if details.parked_for.contains(destination) => Self::Parked,
            _ => self,
        }
    }
}

impl Slot {
    /// A new message with a dead letter's body, only for the destinations that have not had it.
    pub(crate) fn from_dead_letter(
        key: DeadLetterKey,
        dead_letter: DeadLetter,
        message_id: MessageId,
    ) -> Self {
        let mut past = SlotHistory::default();
        past.change(|past| {
            past.redrive_of = Some(key);
            past.stage_times.extend_from_slice(&dead_letter.stage_times);
        });
        Self {
            message_id,
            digest: dead_letter.digest,
            accepted_at: dead_letter.accepted_at,
            body: dead_letter.body,
            past,
            turn: Turn(1),
            payload_bytes: dead_letter.payload_bytes,
            header_rows: dead_letter.header_rows,
            header_bytes: dead_letter.header_bytes,
            header_count: dead_letter.header_count,
            stage: dead_letter.stage,
            status: Status::Pending,
            destinations: dead_letter.destinations,
            session: None,
            details: dead_letter.details.map(|mut details| {
                details.begin_again();
                details.cancelled_for = DestinationSet::NONE;
                details
            }),
            saved: Saved::Never,
        }
    }

    /// The first sequence of the message and of everything made from it.
    #[must_use]
    pub const fn origin(&self) -> Sequence {
        self.body.origin()
    }

    /// The dead letter it redrives.
    #[must_use]
    pub fn redrive_of(&self) -> Option<&DeadLetterKey> {
        self.past.redrive_of()
    }

    /// Time at which each stage was completed, in milliseconds after `accepted_at`; in the order of its list.
    #[must_use]
    pub fn stage_times(&self) -> &[u32] {
        self.past.stage_times()
    }

    /// Number of the stages that it has completed.
    #[must_use]
    pub fn stages_passed(&self) -> u8 {
        self.stage_times().len() as u8
    }

    /// When it was accepted, or last completed a stage.
    #[must_use]
    pub fn last_progress(&self) -> WallTime {
        let after_ms = self.stage_times().last().copied().map_or(0, u64::from);
        WallTime(self.accepted_at.0.saturating_add(after_ms))
    }

    /// True for a redrive, and for a repair's copy.
    pub(crate) fn is_sent_again(&self) -> bool {
        let details = self.details.as_deref();
        self.redrive_of().is_some() || details.is_some_and(|details| details.resend_of.is_some())
    }

    /// If a repair repeats it only to follow redriven messages, their sequences. Since feature level 8.
    #[must_use]
    pub fn repeats_for(&self) -> &[Sequence] {
        self.past.repeats_for()
    }

    /// Sets what [`Self::repeats_for`] returns.
    pub fn set_repeats_for(&mut self, redrives: &[Sequence]) {
        if redrives != self.repeats_for() {
            self.past.change(|past| past.repeats_for = redrives.into());
        }
    }

    /// Outages of its stage that were over when it came there.
    #[must_use]
    pub fn outages_before(&self) -> u32 {
        self.past.outages_before()
    }

    /// True once a chain was lost with it: it is assigned for one stage at a time, so that a loss is charged to its stage.
    #[must_use]
    pub fn is_unchained(&self) -> bool {
        self.past.is_unchained()
    }

    /// Makes it [unchained](Self::is_unchained).
    pub fn unchain(&mut self) {
        self.past.change(|past| past.is_unchained = true);
    }

    /// What it shares with other messages of one patient or order.
    #[must_use]
    pub fn key(&self) -> Option<&MessageKey> {
        self.details.as_deref()?.key.as_ref()
    }

    /// Who gave it up after it had failed.
    #[must_use]
    pub fn given_up(&self) -> Option<GivenUp> {
        self.details.as_deref()?.given_up
    }

    /// Its outcome for one destination: it may have been cancelled or parked for that one after its release.
    #[must_use]
    pub fn status_for(&self, destination: DestinationNumber) -> Status {
        self.status
            .for_destination(self.details.as_deref(), destination)
    }

    /// True if it is meant for a destination, and is a message there rather than a skip marker.
    #[must_use]
    pub fn is_message_for(&self, destination: DestinationNumber) -> bool {
        self.destinations.contains(destination) && self.status_for(destination) == Status::Ready
    }

    /// True if it was made for one destination, which had refused, parked or received it before, and passes no stage.
    pub(crate) fn is_second_delivery(&self) -> bool {
        let is_for_one = self
            .redrive_of()
            .is_some_and(|key| key.destination.is_some());
        is_for_one && self.only_for().is_none() || self.is_resend()
    }

    pub(crate) fn is_resend(&self) -> bool {
        let details = self.details.as_deref();
        details.is_some_and(|details| details.resend_of.is_some()) && self.only_for().is_none()
    }

    /// The only destinations that its stages may choose, if an operator has named them.
    pub(crate) fn only_for(&self) -> Option<DestinationSet> {
        Some(self.details.as_deref()?.only_for).filter(|named| *named != DestinationSet::NONE)
    }

    /// The time by which it is listed, if it has `sequence`. A copy from below feature level 5 has none.
    #[must_use]
    pub fn listed_at(&self, sequence: Sequence) -> Option<WallTime> {
        if self.origin() == sequence {
            Some(self.accepted_at)
        } else {
            self.details.as_deref()?.made_at()
        }
    }

    /// False if it surely has no dead letter, whatever its status is now: one that was parked or failed in a stage has
    /// details, but for those that failed under version 0.1.0.
    pub(crate) fn may_have_dead_letters(&self) -> bool {
        let has_failed = matches!(self.status, Status::Failed(_)) || self.redrive_of().is_some();
        has_failed || self.details.is_some() || self.rejected != DestinationSet::NONE
    }

    /// What only some messages have, to be changed.
    pub(crate) fn details_mut(&mut self) -> &mut Details {
        self.details.get_or_insert_default()
    }

    /// Notes what went wrong with it, or delays it.
    pub(crate) fn set_back(&mut self, change: impl FnOnce(&mut Setbacks)) {
        self.past.change(|past| change(&mut past.setbacks));
    }

    /// Moves the message to its next stage; at the `end` of its stages it is READY.
    pub(crate) fn advance_stage(&mut self, next: StageNumber, end: StageNumber, now: WallTime) {
        let took = now.0.saturating_sub(self.accepted_at.0);
        let took = u32::try_from(took).unwrap_or(u32::MAX);
        self.turn = self.turn.next();
        self.past.complete_stage(took, self.turn);
        self.stage = next;
        if let Some(details) = &mut self.details {
            details.defer_state = Box::default();
            details.begin_again();
        }
        if next == end {
            self.status = Status::Ready;
        }
    }

    /// Puts a failed message back to work at its stage, as the redrive of its own dead letter.
    pub(crate) fn restart(&mut self, key: DeadLetterKey) {
        self.status = Status::Pending;
        self.turn = self.turn.next();
        self.past.change(|past| {
            past.enter_stage(self.turn);
            past.redrive_of = Some(key);
        });
        if let Some(details) = &mut self.details {
            details.begin_again();
        }
    }
}

/// Size of the header names and values in bytes.
pub(crate) fn header_bytes(headers: &[Header]) -> usize {
    headers
        .iter()
        .map(|header| header.name.len() + header.value.len())
        .sum()
}
