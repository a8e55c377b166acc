//! An interface in memory: its messages, destinations and dead letters.
//!
//! A cluster has tens of thousands of interfaces, most of them idle, and some with millions of messages. So what every
//! command needs is packed into a few cache lines, and what is rarely used is boxed (`extras.rs`). Payloads and headers
//! stay in the store.

mod activity;
mod awaited;
mod changes;
mod contents;
mod dead_letter_groups;
mod dead_letter_ids;
mod dead_letters;
mod dependencies;
mod destination;
mod details;
mod dirty;
mod extras;
mod final_rejections;
mod held_keys;
mod kept_bodies;
mod known;
mod lineage;
mod migration;
mod orders;
mod reentered;
mod rejected;
mod removed;
mod repairs;
mod restored;
mod settlement;
mod slot;
mod slot_history;
mod slot_row;
mod stage;
mod stage_lists;
mod undelivered;
mod wait;

pub use activity::{Activity, TimeOrder};
pub use awaited::{
    AwaitedExtension, AwaitedReplies, AwaitedReply, Habits, Pace, ReplyClock, ReplyKey,
};
pub use changes::ConfigHistory;
pub use contents::Contents;
pub use dead_letter_groups::{
    DeadLetterGroup, DeadLetterGroupId, DeadLetterGroupKey, DeadLetterPlace,
    normalize as normalize_reason,
};
pub use dead_letters::{DeadLetter, DeadLetterSummary, DeadLetters};
pub use dependencies::{Standing, Trouble, Waiter};
pub use destination::{
    Destination, DestinationDetails, DestinationExtension, Gap, GapPhase, Holder, OperatorHold,
    Refused, Renumbered, Try, TryKind,
};
pub use details::{Details, GivenUp};
pub use extras::InterfaceExtras;
pub use final_rejections::{FinalRejections, ListedRejection, RejectionAlarm, RejectionPlace};
pub use held_keys::HeldKey;
pub use kept_bodies::KeptBody;
pub use lineage::{EditStart, Lineage, OperatorEdit};
pub use orders::{Order, OrderItem, OrderRow};
pub use rejected::RejectedMessages;
pub use repairs::{
    NEEDLESS_REPEAT, OpenRepairs, REPAIR_HOLD_REASON, RepairCheck, RepairHold, RepairProgress,
    RepairVerdict, Repairs, StoredRepair, UnfinishedRepair, WaitingCopy, WaitingPlace,
};
pub use restored::{Branch, Receiver, ReceiverAhead, Restored};
pub use settlement::{
    Attempts, Decider, DestinationReplies, ReplyKind, Settlement, Unlisted, UnmatchedRejections,
};
pub use slot::{FailCause, Slot, Status};
pub use slot_history::Setbacks;
pub use stage::{Outage, StageState, Stopwatch, SuspectMessage};
pub use stage_lists::{StageLists, StageUse};
pub use undelivered::Undelivered;
pub use wait::Wait;

pub(crate) use destination::destination_number;
pub(crate) use known::Sent;
pub(crate) use slot::header_bytes;
pub(crate) use slot_history::SlotHistory;

use crate::block_queue::BlockQueue;
use crate::command::Command;
use crate::config::{DestinationConfig, InterfaceConfig};
use crate::effect::Effect;
use crate::hours::Hours;
use crate::id_index::IdIndex;
use crate::ids::{
    ClusterTime, DestinationNumber, Digest, Incarnation, InterfaceId, MessageId, Sequence,
    StageNumber, WallTime,
};
use crate::level::FeatureLevel;
use crate::remembered::Remembered;
use crate::session::Session;
use crate::terms::BlockAbsence;
pub(crate) use dirty::{Dirty, Saved};
use extras::ExtrasParts;
use serde::{Deserialize, Serialize};
use std::mem::offset_of;
use std::sync::Arc;

/// Unfinished messages, in blocks of 4 KiB.
pub(crate) type Slots = BlockQueue<Slot, 39>;

const _: () = assert!(
    size_of::<Slot>() == 104,
    "there are millions of them, and 39 take 4 KiB"
);
const _: () = assert!(
    offset_of!(Interface, incarnation) <= 168 && offset_of!(Interface, ids) <= 280,
    "what is looked at most takes few cache lines"
);

/// An interface: a FIFO sequence of messages with its configuration, destinations and dead letters.
///
/// Unfinished messages are in a ring, so that a sequence's slot is found by subtraction. A second ring below it holds
/// the last finished ones, for deduplication.
///
/// Thousands of interfaces are in no cache, and each takes about nine cache lines. So the fields stay in this order: first
/// what everyone looks at, in three lines, then what every command needs beside it, in one or two more.
#[derive(Clone, Debug)]
#[repr(C)]
pub struct Interface {
    /// Its identity.
    pub id: InterfaceId,
    /// Its name.
    pub name: Arc<str>,
    /// The configuration.
    pub config: Arc<InterfaceConfig>,
    /// What most interfaces have not. It is read without naming this field, and changed by naming it.
    pub(crate) rare: ExtrasParts,
    /// The last sequence assigned.
    pub last_sequence: Sequence,
    /// The release watermark.
    pub watermark: Sequence,
    /// Destinations by number.
    pub destinations: Vec<Destination>,
    /// Slots of `finished_through + 1 ..= last_sequence`.
    pub(crate) slots: Slots,
    /// Set from its first restore on. It is not among the extras, which every interface of the cluster would have then.
    pub(crate) restored: Option<Box<Restored>>,

    /// Raised by a restore from a backup.
    pub incarnation: Incarnation,
    /// Sequences released as FAILED one after the other, without an operator's decision in between.
    pub failures_in_a_row: u32,
    /// The last sequence whose record is gone.
    pub forgotten_through: Sequence,
    /// Finishing times of the messages that have a record.
    pub(crate) hours: Hours,
    /// Changes since the mutations were last taken.
    pub(crate) dirty: Dirty,

    /// Finds messages in both rings by their ids.
    pub(crate) ids: IdIndex,
    /// The last finished message whose payload is gone.
    pub bodies_forgotten_through: Sequence,
    /// Version of the configuration, from 1.
    pub config_version: u64,
    /// When it last accepted and delivered a message.
    pub activity: Activity,
    /// True while it is switched back: its new messages belong to another system.
    pub forwarding: bool,
    /// True while it accepts nothing because its first sequence is not set yet.
    pub first_sequence_pending: bool,
    /// What the finished messages of the current block of the search index lack.
    pub(crate) block: BlockAbsence,
    /// Producers' sessions, the most recently active last.
    pub(crate) sessions: Vec<Session>,
    /// The last finished messages, for deduplication.
    pub(crate) remembered: Remembered,
    /// Runs while the interface is not paused and its delivery is not held.
    pub clock: Stopwatch,
    /// Sequences released as FAILED so far.
    pub failed: u64,
    /// Sequences released as FILTERED so far.
    pub filtered: u64,
    /// The hours in which terms were written by which messages can be found.
    pub(crate) term_hours: Hours,
    /// The sequence of its first message.
    pub first_sequence: Sequence,
    /// The last sequence that was accepted while it kept originals.
    pub originals_through: Sequence,
    /// What queries need to know of its earlier configurations.
    pub config_history: ConfigHistory,
}

/// Reason why an interface accepts nothing but reads and a repair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quarantine {
    /// The name of the invariant that does not hold.
    pub invariant: String,
    /// The log entry whose command broke the invariant, or reported it broken.
    pub log_index: u64,
    /// Time of the quarantine, for people.
    pub at: WallTime,
}

/// A producer that numbers its messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Producer {
    /// Its last number.
    pub last: u64,
    /// The message with that number.
    pub message_id: MessageId,
    /// Sequence of that message; `None` if it was refused for good.
    pub sequence: Option<Sequence>,
    /// Hash of that message's contents. Since feature level 7, and stored as the row's extension.
    #[serde(skip)]
    pub digest: Option<Digest>,
}

impl Interface {
    /// Reads something of each cache line that everyone looks at; the value has no meaning.
    pub(crate) fn read_ahead(&self) -> u64 {
        let lengths = self.destinations.len() ^ self.slots.len();
        lengths as u64 ^ self.watermark.0 ^ self.id.0.as_u64_pair().0
    }

    /// The same for what it leads to: this message, or the newest one and a destination where none is named.
    pub(crate) fn read_parts_ahead(&self, sequence: Sequence) -> u64 {
        let newest = || self.slots.get(self.slots.len().wrapping_sub(1));
        let slot = self.slot(sequence).or_else(newest).map_or(0, read_slot);
        let is_named = sequence != Sequence::ZERO;
        let destination = if is_named {
            None
        } else {
            self.destinations.first()
        };
        let checkpoint = destination.map_or(0, |destination| destination.checkpoint.0);
        let lengths = self.config.stages.len() ^ self.dead_letters.len();
        let is_quarantined = self.quarantine.is_some();
        // Queues and assignments share the name.
        let name = if is_named { self.read_name() } else { 0 };
        slot ^ checkpoint ^ name ^ lengths as u64 ^ u64::from(is_quarantined)
    }

    /// Reads the cache line that a clone of the name changes.
    fn read_name(&self) -> u64 {
        Arc::strong_count(&self.name) as u64
    }

    /// The same for what a command needs beside that.
    pub(crate) fn read_ahead_for(&self, command: &Command) -> u64 {
        let slot = |sequence| self.slot(sequence).map_or(0, read_slot);
        let ids = |id| self.ids.read_ahead(id) ^ self.ids.len() as u64;
        let session = || self.sessions.last().map_or(0, |session| session.received.0);
        let changes = u64::from(self.hours.last()) ^ u64::from(self.dirty.listed);
        let messages = match command {
            Command::Ingest(command) => ids(command.message_id) ^ session(),
            Command::Report(command) => slot(command.sequence),
            Command::Answer(command) => {
                // One more that is finished takes the place of the oldest one.
                let is_full = self.remembered.len() >= self.config.dedup_messages as usize;
                let oldest = if is_full {
                    self.remembered.iter().next()
                } else {
                    None
                };
                let oldest = oldest.map_or(0, |(_, finished)| ids(finished.message_id));
                slot(command.sequence) ^ oldest ^ session() ^ self.read_name()
            }
            _ => 0,
        };
        changes ^ messages
    }

    /// A new interface, in its first incarnation.
    pub(crate) fn new(id: InterfaceId, name: String, config: InterfaceConfig) -> Self {
        let destinations = vec![Destination::default(); config.destinations.len()];
        Self {
            id,
            name: name.into(),
            incarnation: Incarnation::FIRST,
            restored: None,
            config_version: 1,
            activity: Activity::default(),
            forwarding: false,
            first_sequence_pending: false,
            block: BlockAbsence::default(),
            first_sequence: Sequence::first(),
            originals_through: Sequence::ZERO,
            config_history: ConfigHistory::default(),
            config: Arc::new(config),
            last_sequence: Sequence::ZERO,
            watermark: Sequence::ZERO,
            failed: 0,
            filtered: 0,
            forgotten_through: Sequence::ZERO,
            failures_in_a_row: 0,
            clock: Stopwatch::default(),
            destinations,
            slots: Slots::default(),
            remembered: Remembered::default(),
            ids: IdIndex::default(),
            sessions: Vec::new(),
            hours: Hours::default(),
            term_hours: Hours::default(),
            bodies_forgotten_through: Sequence::ZERO,
            rare: ExtrasParts::default(),
            dirty: Dirty::default(),
        }
    }

    /// The parts of the search index that have rows, by their first hours.
    #[must_use]
    pub fn index_hours(&self) -> Vec<u32> {
        self.term_hours
            .to_vec()
            .iter()
            .map(|entry| entry.hour)
            .collect()
    }

    /// The last sequence that every destination is done with.
    #[must_use]
    pub fn finished_through(&self) -> Sequence {
        Sequence(self.last_sequence.0.saturating_sub(self.slots.len() as u64))
    }

    /// The slot of a message, until every destination is done with it.
    #[must_use]
    pub fn slot(&self, sequence: Sequence) -> Option<&Slot> {
        let at = sequence.0.checked_sub(self.finished_through().0 + 1)?;
        self.slots.get(usize::try_from(at).ok()?)
    }

    pub(crate) fn slot_mut(&mut self, sequence: Sequence) -> Option<&mut Slot> {
        let at = sequence.0.checked_sub(self.finished_through().0 + 1)?;
        self.slots.get_mut(usize::try_from(at).ok()?)
    }

    /// All slots with their sequences, in order.
    pub fn slots(&self) -> impl DoubleEndedIterator<Item = (Sequence, &Slot)> {
        self.slots_after(self.finished_through())
    }

    /// Slots of the messages that are not released, with their sequences, in order.
    pub(crate) fn unreleased(&self) -> impl DoubleEndedIterator<Item = (Sequence, &Slot)> {
        self.slots_after(self.watermark.max(self.finished_through()))
    }

    pub(crate) fn slots_after(
        &self,
        after: Sequence,
    ) -> impl DoubleEndedIterator<Item = (Sequence, &Slot)> {
        let sequences = (after.0 + 1..=self.last_sequence.0).map(Sequence);
        sequences.filter_map(|sequence| Some((sequence, self.slot(sequence)?)))
    }

    /// A destination's state.
    #[must_use]
    pub fn destination(&self, number: DestinationNumber) -> Option<&Destination> {
        self.destinations
            .get(usize::from(number.0))
            .filter(|destination| !destination.is_removed())
    }

    /// The checkpoint of the slowest destination.
    #[must_use]
    pub fn slowest_checkpoint(&self) -> Sequence {
        self.destinations
            .iter()
            .map(|destination| destination.checkpoint)
            .min()
            .unwrap_or(self.watermark)
    }

    /// The last sequence whose outcome has been counted and reported for every destination: up to it messages can finish.
    pub(crate) fn slowest_reported(&self) -> Sequence {
        if !self.has_work_left {
            return self.slowest_checkpoint();
        }
        let reported = self.destinations.iter().map(Destination::reported_through);
        reported.min().unwrap_or(self.watermark)
    }

    /// Returns true if exactly the sequences after the slowest checkpoint have a slot; while work is left, at least those.
    pub(crate) fn has_its_slots(&self) -> bool {
        let finished = self.last_sequence.0.checked_sub(self.slots.len() as u64);
        let slowest = self.slowest_reported().0;
        finished
            .is_some_and(|finished| finished == slowest || self.has_work_left && finished < slowest)
    }

    /// The last finished message whose payload has been kept for long enough.
    pub(crate) fn bodies_over_through(&self, now: ClusterTime) -> Sequence {
        match self.config.keep_payload_hours {
            0 => self.bodies_forgotten_through,
            hours => {
                let last = self.finished_through();
                let through = self.hours.over_through(hours.into(), now, last);
                through.max(self.bodies_forgotten_through)
            }
        }
    }

    /// Number of messages that some destination is not done with, and of orders that are not messages yet.
    pub(crate) fn undelivered(&self) -> u64 {
        (self.slots.len() + self.orders.len()) as u64
    }

    /// Number of unreleased sequences.
    #[must_use]
    pub fn window(&self) -> u64 {
        self.last_sequence.0.saturating_sub(self.watermark.0)
    }

    /// Number of released sequences that the slowest destination has not acknowledged.
    #[must_use]
    pub fn backlog(&self) -> u64 {
        self.watermark.0.saturating_sub(self.finished_through().0)
    }

    /// The invariant for which the interface is quarantined, or about to be. Nothing is assigned, sent or accepted
    /// then.
    #[must_use]
    pub fn quarantined(&self) -> Option<&str> {
        let quarantine = self.quarantine.as_deref();
        quarantine.map_or(self.suspect, |quarantine| Some(&quarantine.invariant))
    }

    /// What the interface's clock shows, in milliseconds: it stands still while the interface is paused.
    #[must_use]
    pub const fn time_ms(&self, now: ClusterTime) -> u64 {
        self.clock.at(now.0)
    }

    /// What a stage's clock shows, in milliseconds: it stands still while the interface is paused or the stage
    /// suspended.
    #[must_use]
    pub fn stage_time_ms(&self, stage: StageNumber, now: ClusterTime) -> u64 {
        let time_ms = self.time_ms(now);
        let stage = self.stages.get(&stage);
        stage.map_or(time_ms, |stage| stage.clock.at(time_ms))
    }

    /// The outage that a stage waits for, while it is suspended.
    #[must_use]
    pub fn outage(&self, stage: StageNumber) -> Option<&Outage> {
        self.stages.get(&stage)?.outage.as_ref()
    }

    /// True if a chain may go on to a stage: it is chained, and not suspended.
    #[must_use]
    pub fn chains_to(&self, stage: StageNumber) -> bool {
        let config = self.config.stage(stage);
        config.is_some_and(|config| config.chained) && self.outage(stage).is_none()
    }

    /// The message with which a suspended stage is tried now.
    #[must_use]
    pub fn probe(&self, stage: StageNumber) -> Option<Sequence> {
        self.outage(stage)?.probe.map(|(sequence, _)| sequence)
    }

    /// The message that may be the cause of a stage's outages, as long as it waits in that stage.
    #[must_use]
    pub fn suspect_message(&self, stage: StageNumber) -> Option<&SuspectMessage> {
        let suspect = self.stages.get(&stage)?.suspect.as_ref()?;
        let slot = self.slot(suspect.sequence)?;
        (slot.status == Status::Pending && slot.stage == stage).then_some(suspect)
    }

    /// The number of a stage's outages that have ended or go on.
    #[must_use]
    pub fn outages(&self, stage: StageNumber) -> u32 {
        let stage = self.stages.get(&stage);
        stage.map_or(0, |stage| stage.outages + u32::from(stage.outage.is_some()))
    }

    /// The number of a stage's outages that have ended.
    pub(crate) fn outages_over(&self, stage: StageNumber) -> u32 {
        self.stages.get(&stage).map_or(0, |stage| stage.outages)
    }

    /// Name of a stage.
    #[must_use]
    pub fn stage_name(&self, stage: StageNumber) -> &str {
        self.config.stage_name(stage)
    }

    /// Name of a destination.
    #[must_use]
    pub fn destination_name(&self, destination: DestinationNumber) -> &str {
        self.config
            .destinations
            .get(usize::from(destination.0))
            .map_or("", |destination| destination.name.as_str())
    }

    /// Adds the effects for everything that this interface has to do.
    pub(crate) fn resume(&self, effects: &mut Vec<Effect>) {
        let interface = self.id;
        let pending = self
            .unreleased()
            .filter(|(_, slot)| !slot.status.is_final());
        effects.extend(pending.map(|(sequence, _)| Effect::Work {
            interface,
            sequence,
        }));
        effects.extend(
            self.stages
                .keys()
                .map(|&stage| Effect::Stage { interface, stage }),
        );
        for number in 0..self.destinations.len() {
            let destination = destination_number(number);
            effects.push(Effect::Destination {
                interface,
                destination,
            });
        }
    }

    /// Applies a configuration. Destinations keep their state by name; new ones begin at the watermark.
    ///
    /// Receivers fence by epoch, so a destination that is removed and comes back under the same name must not see lower
    /// epochs. New destinations therefore begin at the highest epoch there is. When one is removed, its placeholder keeps
    /// that epoch. Without one, the remaining destinations take it over; they have nothing undelivered then.
    pub(crate) fn configure(&mut self, config: InterfaceConfig, level: FeatureLevel) {
        let epochs = self
            .destinations
            .iter()
            .map(|destination| destination.epoch);
        let highest = epochs.max().unwrap_or_default();
        let turns = self.destinations.iter().map(|destination| destination.turn);
        let highest_turn = turns.max().unwrap_or_default();
        let one_goes = !config
            .destinations
            .iter()
            .any(DestinationConfig::is_removed)
            && self
                .config
                .destinations
                .iter()
                .any(|destination| config.destination_number(&destination.name).is_none());
        // Otherwise renaming the destination of a held interface would start its deliveries.
        let existing = || {
            self.numbered_destinations()
                .map(|(_, destination)| destination)
        };
        let are_all_held = existing().all(|destination| destination.operator_hold().is_some());
        let held = if are_all_held {
            existing().last()
        } else {
            None
        };
        let shared_holds =
            held.map_or(&[][..], |destination| &destination.extension.operator_holds);
        let state_of = |index: usize, name: &str| match self.config.destination_number(name) {
            Some(number) => {
                let mut kept = self.destinations[usize::from(number.0)].clone();
                if one_goes {
                    kept.epoch = highest;
                    kept.turn = highest_turn;
                }
                if config.destination_number(name) != Some(number) {
                    if level >= FeatureLevel::V3 {
                        kept.remember_number(number, self.watermark, self.unkept_through());
                    }
                    kept.change_details(|details| details.since = self.watermark);
                }
                kept
            }
            None => {
                let mut new = Destination {
                    checkpoint: self.watermark,
                    epoch: highest,
                    turn: highest_turn,
                    ..Destination::default()
                };
                if name.is_empty() {
                    return new.into_placeholder(&self.destinations[index]);
                }
                new.change_details(|details| {
                    details.since = self.watermark;
                    details.extension.operator_holds = shared_holds.to_vec();
                    details.extension.repair_hold =
                        held.and_then(|other| other.extension.repair_hold.clone());
                });
                new
            }
        };
        self.destinations = config
            .destinations
            .iter()
            .enumerate()
            .map(|(index, destination)| state_of(index, &destination.name))
            .collect();
        let names = config
            .destinations
            .iter()
            .map(|destination| &destination.name);
        if !names.eq(self
            .config
            .destinations
            .iter()
            .map(|destination| &destination.name))
        {
            self.block = BlockAbsence::default();
        }
        self.config = Arc::new(config);
        self.config_version += 1;
        self.touch_config();
    }
}

/// Reads several parts of a slot, which is longer than a cache line.
fn read_slot(slot: &Slot) -> u64 {
    u64::from(slot.attempts) ^ slot.accepted_at.0 ^ u64::from(slot.stage.0)
}
