//! The stored form of a slot.
//!
//! The stored form is a separate type, so that the layout in memory can change without changing the storage format.

use super::slot_history::LongSlotHistory;
use super::{MessageDetails, Setbacks, Slot, SlotRowState, Status};
use crate::ids::{
    BodyId, ClusterTime, DeadLetterKey, DestinationSet, Digest, MessageId, ProducerSession,
    StageNumber, Turn, WallTime,
};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// The stored fields of a [`Slot`], in storage order. New fields must be added at the end.
#[derive(Serialize, Deserialize)]
pub(super) struct SlotRow {
    message_id: MessageId,
    digest: Digest,
    accepted_at: WallTime,
    not_before: ClusterTime,
    body: BodyId,
    redrive_of: Option<DeadLetterKey>,
    stage_times: SmallVec<u32, 8>,
    turn: Turn,
    turn_entered: Turn,
    payload_bytes: u32,
    header_rows: u64,
    header_bytes: u16,
    header_count: u8,
    stage: StageNumber,
    status: Status,
    attempts: u16,
    losses: u16,
    destinations: DestinationSet,
    rejected: DestinationSet,
    session: Option<ProducerSession>,
    outages_before: u32,
    details: Option<Box<MessageDetails>>,
}

impl From<Slot> for SlotRow {
    fn from(slot: Slot) -> Self {
        let past = slot.past.to_long();
        Self {
            message_id: slot.message_id,
            digest: slot.digest,
            accepted_at: slot.accepted_at,
            not_before: slot.not_before,
            body: slot.body,
            redrive_of: past.redrive_of,
            stage_times: past.stage_times,
            turn: slot.turn,
            turn_entered: past.turn_entered,
            payload_bytes: slot.payload_bytes,
            header_rows: slot.header_rows,
            header_bytes: slot.header_bytes,
            header_count: slot.header_count,
            stage: slot.stage,
            status: slot.status,
            attempts: slot.attempts,
            losses: slot.losses,
            destinations: slot.destinations,
            rejected: slot.rejected,
            session: slot.session,
            outages_before: past.outages_before,
            details: slot.details,
        }
    }
}

impl From<SlotRow> for Slot {
    fn from(row: SlotRow) -> Self {
        let past = LongSlotHistory {
            redrive_of: row.redrive_of,
            stage_times: row.stage_times,
            turn_entered: row.turn_entered,
            outages_before: row.outages_before,
            setbacks: Setbacks {
                not_before: row.not_before,
                attempts: row.attempts,
                losses: row.losses,
                rejected: row.rejected,
            },
            // The storage codec encodes this flag separately, through the row's version, and sets it after decoding.
            is_unchained: false,
            // The storage codec stores these fields in a prefix of the row, and sets them after decoding.
            waiter: None,
            trial: None,
            repeats_for: Box::default(),
        };
        Self {
            message_id: row.message_id,
            digest: row.digest,
            accepted_at: row.accepted_at,
            body: row.body,
            past: past.into(),
            turn: row.turn,
            payload_bytes: row.payload_bytes,
            header_rows: row.header_rows,
            header_bytes: row.header_bytes,
            header_count: row.header_count,
            stage: row.stage,
            status: row.status,
            destinations: row.destinations,
            session: row.session,
            details: row.details,
            saved: SlotRowState::UpToDate,
        }
    }
}
