//! A *slot*: the in-memory state of a message that some destination has not finished.
//!
//! There may be millions of slots. A slot therefore only refers to the payload and headers in the store, boxes its
//! rarely used fields, and omits the sequence, which follows from the slot's position in the interface's queue.

use super::slot_row::SlotRow;
use super::{
    DeadLetter, GiveUpCause, MessageDetails, SenderState, Setbacks, SlotHistory, SlotRowState,
};
use crate::command::Header;
use crate::ids::{
    BodyId, DeadLetterKey, DestinationNumber, DestinationSet, Digest, MessageId, MessageKey,
    ProducerSession, Sequence, StageNumber, Turn, WallTime,
};
use serde::{Deserialize, Serialize};
use std::ops::Deref;

/// The in-memory state of a message that at least one destination has not finished.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "SlotRow", into = "SlotRow")]
pub struct Slot {
    /// The message's id, which the producer chose or, for a copy or a correction, Ordo derived.
    pub message_id: MessageId,
    /// The hash of the payload and headers as they were ingested.
    pub digest: Digest,
    /// The wall-clock time at which the message was ingested, for display.
    pub accepted_at: WallTime,
    /// Identifies the message's payload and headers in the store. A copy shares the body of its origin.
    pub body: BodyId,
    /// The message's stage times, attempts and losses so far, in a compact form.
    pub(crate) past: SlotHistory,
    /// The current turn.
    pub turn: Turn,
    /// The length of the payload in bytes.
    pub payload_bytes: u32,
    /// A bit set of the stored header rows: bit 0 for the ingested headers, and bit n for the headers that the n-th
    /// stage set.
    pub header_rows: u64,
    /// The total size of the names and values in all header rows, in bytes.
    pub header_bytes: u16,
    /// The total number of headers in all header rows.
    pub header_count: u8,
    /// The stage that the message is in or failed in. A READY message has the number that marks the end of the stages.
    pub stage: StageNumber,
    /// The message's progress or outcome.
    pub status: Status,
    /// The destinations to which the message is routed.
    pub destinations: DestinationSet,
    /// The session of the producer that sent the message, if the producer gave one.
    pub session: Option<ProducerSession>,
    /// Fields that only some messages have, such as the key.
    pub details: Option<Box<MessageDetails>>,
    /// Whether the slot has a row in the store, and whether that row is up to date.
    pub(crate) saved: SlotRowState,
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
    /// The message waits for a worker or is being processed.
    Pending,
    /// The message has passed all its stages.
    Ready,
    /// The message has failed. It has a dead letter and is released as a skip marker.
    Failed(FailCause),
    /// A stage has filtered the message out. It is released as a skip marker.
    Filtered,
    /// An operator has canceled the message. It is released as a skip marker, without a dead letter.
    Cancelled,
    /// The message's key is held, or a repair has withdrawn the message. This sequence is released as a skip marker,
    /// and the message is appended again at the tail.
    Parked,
}

/// Cause of a message's failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailCause {
    /// A worker rejected the message.
    Rejected,
    /// The stage's `max_attempts` were used up.
    Attempts,
    /// The stage's `max_losses` were used up.
    Losses,
    /// A destination rejected the message.
    DeliveryRejected,
    /// The destination's `max_attempts` were used up.
    DeliveryAttempts,
    /// The message was deferred until the stage's deadline had passed.
    Deadline,
    /// Not a failure: the message is parked because its key is held.
    HeldKey,
    /// The destination's `max_losses` were used up.
    DeliveryLosses,
    /// Only in a dead letter: a stage has finally rejected the message. Since feature level 10.
    FinalRejection,
    /// Only in a dead letter: a receiver has finally rejected the message. Since feature level 10.
    FinalDeliveryRejection,
}

impl FailCause {
    /// Returns true for the dead letter of a final rejection whose sender was not told. It holds nothing back, counts
    /// toward no cap, and expires with the message's record.
    #[must_use]
    pub const fn is_final_rejection(self) -> bool {
        matches!(self, Self::FinalRejection | Self::FinalDeliveryRejection)
    }
}

impl Status {
    /// Returns true if the message's outcome is decided. Once the message is released, the outcome never changes again.
    #[must_use]
    pub const fn is_final(self) -> bool {
        !matches!(self, Self::Pending)
    }

    /// Returns a message's status as one destination sees it. `details` may record that the message was canceled or
    /// parked for that destination only.
    pub(super) const fn for_destination(
        self,
        details: Option<&MessageDetails>,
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
    /// Creates the slot that redrives a dead letter at the tail. The new message shares the dead letter's body, and
    /// goes only to the destinations that have not received the message.
    pub(crate) fn from_dead_letter(
        key: DeadLetterKey,
        dead_letter: DeadLetter,
        message_id: MessageId,
    ) -> Self {
        let mut past = SlotHistory::default();
        past.change(|past| {
            past.redrive_of = Some(key);
            past.stage_times.extend(&dead_letter.stage_times);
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
                details.reset_stage_fields();
                details.cancelled_for = DestinationSet::NONE;
                details
            }),
            saved: SlotRowState::Absent,
        }
    }

    /// Returns the sequence under which the message was first ingested, which all its copies share.
    #[must_use]
    pub const fn origin(&self) -> Sequence {
        self.body.origin()
    }

    /// Returns the dead letter that this message redrives, if any.
    #[must_use]
    pub fn redrive_of(&self) -> Option<&DeadLetterKey> {
        self.past.redrive_of()
    }

    /// Returns the completion time of each stage that the message has passed, in order, as milliseconds after
    /// `accepted_at`.
    #[must_use]
    pub fn stage_times(&self) -> &[u32] {
        self.past.stage_times()
    }

    /// Returns the number of stages that the message has completed.
    #[must_use]
    pub fn stages_passed(&self) -> u8 {
        self.stage_times().len() as u8
    }

    /// Returns the time at which the message last completed a stage, or else the time at which it was accepted.
    #[must_use]
    pub fn last_progress(&self) -> WallTime {
        let after_ms = self.stage_times().last().copied().map_or(0, u64::from);
        WallTime(self.accepted_at.0.saturating_add(after_ms))
    }

    /// Returns true if the message is a redrive, a resend or a repair's copy.
    pub(crate) fn is_sent_again(&self) -> bool {
        let details = self.details.as_deref();
        self.redrive_of().is_some() || details.is_some_and(|details| details.resend_of.is_some())
    }

    /// If a repair resends this message only to keep it behind redriven messages of its key, returns the sequences of
    /// those redrives. Since feature level 8.
    #[must_use]
    pub fn repeats_for(&self) -> &[Sequence] {
        self.past.repeats_for()
    }

    /// Sets the redrives that this resent message must follow. See [`Self::repeats_for`].
    pub fn set_repeats_for(&mut self, redrives: &[Sequence]) {
        if redrives != self.repeats_for() {
            self.past.change(|past| past.repeats_for = redrives.into());
        }
    }

    /// Returns the number of outages that the message's stage had completed when the message entered that stage.
    #[must_use]
    pub fn outages_before(&self) -> u32 {
        self.past.outages_before()
    }

    /// Returns true if a worker was lost while running a chain of stages on this message. The message is then assigned
    /// one stage at a time, so that a further loss can be attributed to a stage.
    #[must_use]
    pub fn is_unchained(&self) -> bool {
        self.past.is_unchained()
    }

    /// Marks the message as [unchained](Self::is_unchained), so that it is assigned one stage at a time.
    pub fn unchain(&mut self) {
        self.past.change(|past| past.is_unchained = true);
    }

    /// Returns the message's key, if any.
    #[must_use]
    pub fn key(&self) -> Option<&MessageKey> {
        self.details.as_deref()?.key.as_ref()
    }

    /// Returns why the message was given up after failing, or `None` if it was not.
    #[must_use]
    pub fn given_up(&self) -> Option<GiveUpCause> {
        self.details.as_deref()?.given_up
    }

    /// Returns what a final rejection of the message means for its sender.
    #[inline]
    pub(crate) fn sender(&self) -> SenderState {
        let details = self.details.as_deref();
        details.map_or(SenderState::Accepted, |details| details.sender)
    }

    /// Returns the message's status for one destination. This differs from `status` if the message was canceled or
    /// parked for that destination after its release.
    #[must_use]
    pub fn status_for(&self, destination: DestinationNumber) -> Status {
        self.status
            .for_destination(self.details.as_deref(), destination)
    }

    /// Returns true if the message is routed to `destination`, and is delivered there as a real message rather than a
    /// skip marker.
    #[must_use]
    pub fn is_message_for(&self, destination: DestinationNumber) -> bool {
        self.destinations.contains(destination) && self.status_for(destination) == Status::Ready
    }

    /// Returns true if the message is a copy that passes no stage, for a destination that had refused, parked or
    /// received the message before.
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

    /// Returns the only destinations that the stages may choose for this message, if an operator has restricted them.
    pub(crate) fn only_for(&self) -> Option<DestinationSet> {
        Some(self.details.as_deref()?.only_for).filter(|named| *named != DestinationSet::NONE)
    }

    /// Returns the time by which queries list this message: the ingest time, or the creation time for a copy. `None`
    /// for a copy from below feature level 5. `sequence` must be this message's sequence.
    #[must_use]
    pub fn listed_at(&self, sequence: Sequence) -> Option<WallTime> {
        if self.origin() == sequence {
            Some(self.accepted_at)
        } else {
            self.details.as_deref()?.made_at()
        }
    }

    /// Returns false if the message certainly has no dead letter, which saves a lookup. The check works for any current
    /// status, because a message that was parked or failed in a stage has `details`, unless it failed under version
    /// 0.1.0.
    pub(crate) fn may_have_dead_letters(&self) -> bool {
        let has_failed = matches!(self.status, Status::Failed(_)) || self.redrive_of().is_some();
        has_failed || self.details.is_some() || self.rejected != DestinationSet::NONE
    }

    /// Returns the message's rarely used fields for writing, and allocates them if necessary.
    pub(crate) fn details_mut(&mut self) -> &mut MessageDetails {
        self.details.get_or_insert_default()
    }

    /// Runs `change` on the message's attempts, losses, backoff time and rejections.
    pub(crate) fn change_setbacks(&mut self, change: impl FnOnce(&mut Setbacks)) {
        self.past.change(|past| change(&mut past.setbacks));
    }

    /// Records that the current stage completed at `now`, and moves the message to the stage `next`. If `next` equals
    /// `end`, the message becomes READY.
    pub(crate) fn advance_stage(&mut self, next: StageNumber, end: StageNumber, now: WallTime) {
        let took = now.0.saturating_sub(self.accepted_at.0);
        let took = u32::try_from(took).unwrap_or(u32::MAX);
        self.turn = self.turn.next();
        self.past.complete_stage(took, self.turn);
        self.stage = next;
        if let Some(details) = &mut self.details {
            details.defer_state = Box::default();
            details.reset_stage_fields();
        }
        if next == end {
            self.status = Status::Ready;
        }
    }

    /// Redrives a failed message in place: the message becomes PENDING again in its stage, as the redrive of its own
    /// dead letter `key`.
    pub(crate) fn restart(&mut self, key: DeadLetterKey) {
        self.status = Status::Pending;
        self.turn = self.turn.next();
        self.past.change(|past| {
            past.enter_stage(self.turn);
            past.redrive_of = Some(key);
        });
        if let Some(details) = &mut self.details {
            details.reset_stage_fields();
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
