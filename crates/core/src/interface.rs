//! An interface in memory: its messages, destinations and dead letters.
//!
//! A cluster has tens of thousands of interfaces, most of them idle, and some with millions of messages. The fields
//! that every command needs are therefore packed into a few cache lines, and rarely used fields are boxed
//! (`extras.rs`). Payloads and headers stay in the store.

mod activity;
mod awaited;
mod blockers;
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
mod look_ahead;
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
mod trial;
mod undelivered;
mod wait;

pub use activity::{InterfaceActivity, TimeOrder};
pub use awaited::{
    AwaitedExtension, AwaitedReplies, AwaitedReply, ReplyClock, ReplyHabits, ReplyKey, ReplyPace,
};
pub use blockers::Blocker;
pub use changes::ConfigHistory;
pub use contents::BodyRef;
pub use dead_letter_groups::{
    DeadLetterGroup, DeadLetterGroupId, DeadLetterGroupKey, DeadLetterPlace,
    normalize as normalize_reason,
};
pub use dead_letters::{DeadLetter, DeadLetterSummary, DeadLetters};
pub use dependencies::{DependencyHealth, UncountedFailure, Waiter};
pub use destination::{
    DeliveryTry, Destination, DestinationDetails, DestinationExtension, FormerDestinationNumber,
    GapPhase, GrantHolder, HeadRefusal, OperatorHold, ReceiverGap, TryKind,
};
pub use details::{GiveUpCause, MessageDetails, SenderState};
pub use extras::InterfaceExtras;
pub use final_rejections::{
    FinalRejections, LatestRejection, ListedRejection, RejectionAlarm, RejectionPlace,
};
pub use held_keys::HeldKey;
pub use kept_bodies::KeptBody;
pub use known::SentAs;
pub use lineage::{EditStart, Lineage, OperatorEdit};
pub use look_ahead::{LookAhead, RefusedMessage};
pub use orders::{Order, OrderItem, OrderRow};
pub use rejected::RejectedMessages;
pub use repairs::{
    NEEDLESS_REPEAT, OpenRepairs, PendingRepeats, REPAIR_HOLD_REASON, RepairCheck, RepairHold,
    RepairProgress, RepairVerdict, Repairs, StoredRepair, UNREACHED_REPEAT, UnfinishedRepair,
    WaitingCopy, WaitingPlace,
};
pub use restored::{BranchPoint, ReceiverAhead, ReceiverProgress, RestoreState};
pub use settlement::{
    Attempts, Decider, DestinationReplies, ImpliedSettlement, ReplyKind, Settlement,
    UnmatchedRejections,
};
pub use slot::{FailCause, Slot, Status};
pub use slot_history::Setbacks;
pub use stage::{Outage, StageState, Stopwatch, SuspectMessage};
pub use stage_lists::{StageLists, StageUse};
pub use trial::{Excuse, Setback, Trial};
pub use undelivered::UndeliveredCause;
pub use wait::ReleaseWait;

pub(crate) use destination::destination_number;
pub(crate) use known::IngestMatch;
pub(crate) use slot::header_bytes;
pub(crate) use slot_history::SlotHistory;

use crate::block_queue::BlockQueue;
use crate::command::Command;
use crate::config::{DestinationConfig, InterfaceConfig};
use crate::effect::Effect;
use crate::hours::HourIndex;
use crate::id_index::IdIndex;
use crate::ids::{
    ClusterTime, DestinationNumber, Digest, Incarnation, InterfaceId, MessageId, Sequence,
    StageNumber, WallTime,
};
use crate::level::FeatureLevel;
use crate::remembered::DedupQueue;
use crate::session::Session;
use crate::terms::BlockAbsence;
pub(crate) use dirty::{SlotRowState, UnsavedChanges};
use extras::LazyExtras;
use serde::{Deserialize, Serialize};
use std::mem::offset_of;
use std::sync::Arc;

/// The queue of an interface's unfinished messages, allocated in blocks of 4 KiB.
pub(crate) type Slots = BlockQueue<Slot, 39>;

const _: () = assert!(
    size_of::<Slot>() == 104,
    "there are millions of them, and 39 take 4 KiB"
);
const _: () = assert!(
    offset_of!(Interface, incarnation) <= 168 && offset_of!(Interface, ids) <= 280,
    "what is looked at most takes few cache lines"
);

/// An interface: a FIFO queue of messages, with its configuration, destinations and dead letters.
///
/// Unfinished messages are in the queue `slots`, where a sequence's position is found by subtraction. The queue
/// `remembered` holds the finished messages just before them, for deduplication.
///
/// An interface takes about nine cache lines, and with thousands of interfaces most are not in the CPU cache. The field
/// order is therefore fixed: first the fields that every reader needs, in three cache lines, and then the fields that
/// every command needs, in one or two more.
#[derive(Clone, Debug)]
#[repr(C)]
pub struct Interface {
    /// The interface's id.
    pub id: InterfaceId,
    /// The interface's name.
    pub name: Arc<str>,
    /// The configuration.
    pub config: Arc<InterfaceConfig>,
    /// Rarely used fields, boxed to keep `Interface` small. Read them through `Deref`, and write them through this
    /// field.
    pub(crate) extras: LazyExtras,
    /// The last sequence assigned.
    pub last_sequence: Sequence,
    /// The release watermark.
    pub watermark: Sequence,
    /// Destinations by number.
    pub destinations: Vec<Destination>,
    /// The unfinished messages, which have the sequences `finished_through + 1 ..= last_sequence`.
    pub(crate) slots: Slots,
    /// The branch points and restore holds; `None` until the first restore. This field is not part of the boxed, rarely
    /// used fields in `extras`, because a restore would then allocate that box for every interface.
    pub(crate) restored: Option<Box<RestoreState>>,

    /// The current incarnation, which each restore raises.
    pub incarnation: Incarnation,
    /// The number of consecutive sequences released as FAILED, with no operator decision in between.
    pub failures_in_a_row: u32,
    /// The sequence up to which the records of finished messages have expired.
    pub forgotten_through: Sequence,
    /// The hours in which the messages that still have a record finished, for expiring records and payloads.
    pub(crate) hours: HourIndex,
    /// The parts of the interface that have changed since its rows were last saved.
    pub(crate) dirty: UnsavedChanges,

    /// The index by message id over `slots` and `remembered`.
    pub(crate) ids: IdIndex,
    /// The sequence up to which the payloads of finished messages have expired.
    pub bodies_forgotten_through: Sequence,
    /// Version of the configuration, from 1.
    pub config_version: u64,
    /// When the interface last accepted and last delivered a message.
    pub activity: InterfaceActivity,
    /// True while the interface is switched back, so that its new messages belong to another system.
    pub forwarding: bool,
    /// True while the interface refuses messages because its first sequence is not set yet.
    pub first_sequence_pending: bool,
    /// The destinations that have had no message so far in the current block of 256 finished sequences. The search
    /// index records them, so that queries can skip the block.
    pub(crate) block: BlockAbsence,
    /// Producers' sessions, the most recently active last.
    pub(crate) sessions: Vec<Session>,
    /// The most recently finished messages, which are remembered for deduplication.
    pub(crate) remembered: DedupQueue,
    /// The interface's clock, by which failure holds and deadlines are measured. The clock stops while the interface is
    /// paused or a restore holds its delivery.
    pub clock: Stopwatch,
    /// The number of sequences released as FAILED so far.
    pub failed: u64,
    /// The number of sequences released as FILTERED so far.
    pub filtered: u64,
    /// The time partitions of the search index that have rows for this interface.
    pub(crate) term_hours: HourIndex,
    /// The sequence of the interface's first message.
    pub first_sequence: Sequence,
    /// The last sequence that was accepted with a separately stored original payload (`keep_original`).
    pub originals_through: Sequence,
    /// Facts about earlier configurations that queries need to interpret old records.
    pub config_history: ConfigHistory,
}

/// Records why an interface is quarantined. A quarantined interface accepts only reads and `ordo interface repair`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quarantine {
    /// The name of the invariant that does not hold.
    pub invariant: String,
    /// The log entry whose command broke the invariant, or reported it broken.
    pub log_index: u64,
    /// The wall-clock time at which the quarantine began, for display.
    pub at: WallTime,
}

/// The state of a producer that gives its messages its own consecutive numbers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Producer {
    /// The last number that the producer has used.
    pub last: u64,
    /// The id of the message that had the producer's last number.
    pub message_id: MessageId,
    /// The sequence of the producer's last message; `None` if that message was permanently refused.
    pub sequence: Option<Sequence>,
    /// The digest of the producer's last message. Recorded since feature level 7, in the extension of the stored row.
    #[serde(skip)]
    pub digest: Option<Digest>,
}

impl Interface {
    /// Prefetches the interface's most frequently read cache lines by reading one field of each. The return value is
    /// meaningless.
    pub(crate) fn prefetch(&self) -> u64 {
        let lengths = self.destinations.len() ^ self.slots.len();
        lengths as u64 ^ self.watermark.0 ^ self.id.0.as_u64_pair().0
    }

    /// Prefetches the heap data that the interface points to, including the slot of `sequence`. If `sequence` is 0,
    /// prefetches the newest slot and the first destination instead. The return value is meaningless.
    pub(crate) fn prefetch_heap_data(&self, sequence: Sequence) -> u64 {
        let newest = || self.slots.get(self.slots.len().wrapping_sub(1));
        let slot = self.slot(sequence).or_else(newest).map_or(0, prefetch_slot);
        let is_named = sequence != Sequence::ZERO;
        let destination = if is_named {
            None
        } else {
            self.destinations.first()
        };
        let checkpoint = destination.map_or(0, |destination| destination.checkpoint.0);
        let lengths = self.config.stages.len() ^ self.dead_letters.len();
        let is_quarantined = self.quarantine.is_some();
        // The leader's queues and assignments clone the name's `Arc`, so its reference count is prefetched too.
        let name = if is_named { self.prefetch_name() } else { 0 };
        slot ^ checkpoint ^ name ^ lengths as u64 ^ u64::from(is_quarantined)
    }

    /// Prefetches the reference count of the interface's name, which cloning the name modifies.
    fn prefetch_name(&self) -> u64 {
        Arc::strong_count(&self.name) as u64
    }

    /// Prefetches the additional data that applying `command` will read, such as a slot or an id bucket. The return
    /// value is meaningless.
    pub(crate) fn prefetch_for(&self, command: &Command) -> u64 {
        let slot = |sequence| self.slot(sequence).map_or(0, prefetch_slot);
        let ids = |id| self.ids.prefetch(id) ^ self.ids.len() as u64;
        let session = || self.sessions.last().map_or(0, |session| session.received.0);
        let changes = u64::from(self.hours.last()) ^ u64::from(self.dirty.listed);
        let messages = match command {
            Command::Ingest(command) => ids(command.message_id) ^ session(),
            Command::Report(command) => slot(command.sequence),
            Command::Answer(command) => {
                // If the deduplication queue is full, finishing this message evicts the oldest entry, so that entry's
                // id bucket is prefetched too.
                let is_full = self.remembered.len() >= self.config.dedup_messages as usize;
                let oldest = if is_full {
                    self.remembered.iter().next()
                } else {
                    None
                };
                let oldest = oldest.map_or(0, |(_, finished)| ids(finished.message_id));
                slot(command.sequence) ^ oldest ^ session() ^ self.prefetch_name()
            }
            _ => 0,
        };
        changes ^ messages
    }

    /// Creates an empty interface in the first incarnation.
    pub(crate) fn new(id: InterfaceId, name: String, config: InterfaceConfig) -> Self {
        let destinations = vec![Destination::default(); config.destinations.len()];
        Self {
            id,
            name: name.into(),
            incarnation: Incarnation::FIRST,
            restored: None,
            config_version: 1,
            activity: InterfaceActivity::default(),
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
            remembered: DedupQueue::default(),
            ids: IdIndex::default(),
            sessions: Vec::new(),
            hours: HourIndex::default(),
            term_hours: HourIndex::default(),
            bodies_forgotten_through: Sequence::ZERO,
            extras: LazyExtras::default(),
            dirty: UnsavedChanges::default(),
        }
    }

    /// Returns the first hour of each time partition of the search index that has rows for this interface.
    #[must_use]
    pub fn index_hours(&self) -> Vec<u32> {
        self.term_hours
            .to_vec()
            .iter()
            .map(|entry| entry.hour)
            .collect()
    }

    /// Returns the last sequence that every destination has finished.
    #[must_use]
    pub fn finished_through(&self) -> Sequence {
        Sequence(self.last_sequence.0.saturating_sub(self.slots.len() as u64))
    }

    /// Returns the in-memory state of an unfinished message; `None` if every destination has finished the message, or
    /// the sequence is not assigned yet.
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

    /// Iterates over the unreleased messages with their sequences, in order.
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

    /// Returns the last sequence whose outcome has been counted and reported to watches for every destination. Messages
    /// up to this sequence can be finished.
    pub(crate) fn slowest_reported(&self) -> Sequence {
        if !self.has_work_left {
            return self.slowest_checkpoint();
        }
        let reported = self.destinations.iter().map(Destination::reported_through);
        reported.min().unwrap_or(self.watermark)
    }

    /// Returns true if exactly the sequences after the slowest checkpoint have a slot. While work is left for a
    /// `Continue` command, earlier sequences may still have slots too.
    pub(crate) fn has_expected_slots(&self) -> bool {
        let finished = self.last_sequence.0.checked_sub(self.slots.len() as u64);
        let slowest = self.slowest_reported().0;
        finished
            .is_some_and(|finished| finished == slowest || self.has_work_left && finished < slowest)
    }

    /// Returns the last finished sequence whose payload is past the retention period.
    pub(crate) fn bodies_expired_through(&self, now: ClusterTime) -> Sequence {
        match self.config.keep_payload_hours {
            0 => self.bodies_forgotten_through,
            hours => {
                let last = self.finished_through();
                let through = self.hours.expired_through(hours.into(), now, last);
                through.max(self.bodies_forgotten_through)
            }
        }
    }

    /// Returns the number of unfinished messages plus the number of open multipart orders.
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

    /// Returns the name of the broken invariant if the interface is quarantined or about to be. Nothing is assigned,
    /// sent or accepted in that state.
    #[must_use]
    pub fn quarantined(&self) -> Option<&str> {
        let quarantine = self.quarantine.as_deref();
        quarantine.map_or(self.broken_at_load, |quarantine| {
            Some(&quarantine.invariant)
        })
    }

    /// Returns the time on the interface's clock, in milliseconds. That clock stops while the interface is paused.
    #[must_use]
    pub const fn time_ms(&self, now: ClusterTime) -> u64 {
        self.clock.at(now.0)
    }

    /// Returns the time on a stage's clock, in milliseconds. That clock stops while the interface is paused or the
    /// stage is suspended.
    #[must_use]
    pub fn stage_time_ms(&self, stage: StageNumber, now: ClusterTime) -> u64 {
        let time_ms = self.time_ms(now);
        let stage = self.stages.get(&stage);
        stage.map_or(time_ms, |stage| stage.clock.at(time_ms))
    }

    /// Returns a stage's current outage; `None` unless the stage is suspended.
    #[must_use]
    pub fn outage(&self, stage: StageNumber) -> Option<&Outage> {
        self.stages.get(&stage)?.outage.as_ref()
    }

    /// Returns true if a worker's chain may continue into `stage`, which must be configured as chained and not be
    /// suspended.
    #[must_use]
    pub fn chains_to(&self, stage: StageNumber) -> bool {
        let config = self.config.stage(stage);
        config.is_some_and(|config| config.chained) && self.outage(stage).is_none()
    }

    /// Returns the message that is currently probing a suspended stage.
    #[must_use]
    pub fn probe(&self, stage: StageNumber) -> Option<Sequence> {
        self.outage(stage)?.probe.map(|(sequence, _)| sequence)
    }

    /// Returns the message that is suspected of causing a stage's outages, if that message is still pending in the
    /// stage.
    #[must_use]
    pub fn suspect_message(&self, stage: StageNumber) -> Option<&SuspectMessage> {
        let suspect = self.stages.get(&stage)?.suspect.as_ref()?;
        let slot = self.slot(suspect.sequence)?;
        (slot.status == Status::Pending && slot.stage == stage).then_some(suspect)
    }

    /// Returns the number of outages that a stage has had, including an ongoing one.
    #[must_use]
    pub fn outages(&self, stage: StageNumber) -> u32 {
        let stage = self.stages.get(&stage);
        stage.map_or(0, |stage| stage.outages + u32::from(stage.outage.is_some()))
    }

    /// The number of a stage's outages that have ended.
    pub(crate) fn ended_outages(&self, stage: StageNumber) -> u32 {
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

    /// Appends an `Effect` for each piece of outstanding work of this interface, so that a new leader can pick up that
    /// work.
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

    /// Installs a new configuration. Existing destinations are matched by name and keep their state. New destinations
    /// start at the watermark.
    ///
    /// Receivers fence by epoch, so a destination that is removed and later added again under the same name must not
    /// get a lower epoch. New destinations therefore start at the interface's highest epoch. A removed destination's
    /// placeholder preserves that epoch. If the update leaves no placeholder, the remaining destinations adopt the
    /// highest epoch, which is safe because they have nothing undelivered then.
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
        // If all existing destinations have an operator hold, new destinations inherit the holds. Otherwise renaming
        // the destination of a held interface would start its deliveries.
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
                    if level >= FeatureLevel::DESTINATION_REMOVAL {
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

/// Prefetches a slot by reading several of its fields, because a slot spans more than one cache line.
fn prefetch_slot(slot: &Slot) -> u64 {
    u64::from(slot.attempts) ^ slot.accepted_at.0 ^ u64::from(slot.stage.0)
}
