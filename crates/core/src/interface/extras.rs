//! The fields that only some interfaces use, such as dead letters, orders and held keys.
//!
//! These fields share one box, which is allocated on the first write, so that a plain interface stays small. Until
//! then, reads see a static empty value, and so need no special case.

use super::held_keys::ParkedByKey;
use super::kept_bodies::KeptBodies;
use super::reentered::CopyIndexEntry;
use super::{
    DeadLetters, FinalRejections, HeldKey, Interface, ListedRejection, Order, Producer, Quarantine,
    RejectedMessages, Repairs, StageLists, StageState, TimeOrder,
};
use crate::ids::{
    DeadLetterKey, DestinationNumber, Incarnation, MessageId, MessageKey, Sequence, StageNumber,
    WallTime,
};
use crate::variants::IdVariants;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::{Deref, DerefMut};

/// The rarely used fields of an interface. They are boxed so that most interfaces need no memory for them, and so that
/// commands touch fewer cache lines. `Deref` exposes them as fields of [`Interface`].
#[derive(Clone, Debug)]
pub struct InterfaceExtras {
    /// The outage and circuit breaker state of each stage that has any.
    pub stages: BTreeMap<StageNumber, StageState>,
    /// The interface's current and former stage lists. Empty until the stages are changed without draining the
    /// interface.
    pub stage_lists: StageLists,
    /// Summaries of the dead letters.
    pub dead_letters: DeadLetters,
    /// The total payload size of the dead letters, in bytes.
    pub dead_letter_bytes: u64,
    /// The multipart orders that are open or expired, by order id.
    pub orders: BTreeMap<MessageId, Order>,
    /// The total size of the multipart orders in `orders`, in bytes.
    pub(crate) order_bytes: u64,
    /// The number of multipart orders that have expired and wait for an operator.
    pub expired_orders: usize,
    /// The producers that give their messages their own numbers, by producer name.
    pub producers: BTreeMap<String, Producer>,
    /// Maps id to sequence for the finished messages that are remembered only because their producer may not have
    /// received the ingest response.
    pub(crate) unreceived_ids: BTreeMap<MessageId, Sequence>,
    /// The messages whose id needs special tracking for deduplication: corrected, discarded and copied messages, and
    /// corrections.
    pub(crate) variants: IdVariants,
    /// The reference count of each origin's stored bodies: the number of unfinished copies of the origin plus the
    /// number of dead letters of copies.
    pub(crate) body_refs: BTreeMap<Sequence, u32>,
    /// The origins whose payloads and headers are retained because a copy was delivered and is still within the
    /// retention period.
    pub(crate) kept_bodies: KeptBodies,
    /// The messages that are kept beyond their retention period because they have open late rejections.
    pub rejected_messages: RejectedMessages,
    /// The counts and alarms of the interface's final rejections.
    pub final_rejections: FinalRejections,
    /// The final rejections that the status lists for an operator because unusually many occurred. Each entry names the
    /// dependency whose alarm it belongs to.
    pub listed_rejections: BTreeMap<DeadLetterKey, ListedRejection>,
    /// An index of the unreleased copies that have a key, used to release each key's messages in order. An entry's
    /// `class` is true if the copy is a second delivery to one destination, such as a resend.
    pub(crate) unreleased_copies: BTreeSet<CopyIndexEntry<bool>>,
    /// An index of the keyed messages that are redrives of one destination's dead letter. An entry is removed when that
    /// destination has passed the message.
    pub(crate) destination_redrives: BTreeSet<CopyIndexEntry<DestinationNumber>>,
    /// Maps each edited origin to its number of edits.
    pub(crate) edits: BTreeMap<Sequence, u16>,
    /// For each origin that was edited after a restore: the first edit number of each later incarnation, oldest first.
    /// Idempotency keys depend on the incarnation of an edit.
    pub(crate) later_edits: BTreeMap<Sequence, Vec<(u16, Incarnation)>>,
    /// The key holds that apply to all destinations, by message key.
    pub held_keys: BTreeMap<MessageKey, HeldKey>,
    /// The key holds that apply to only one destination. A destination without key holds has no entry.
    pub(crate) destination_holds: BTreeMap<DestinationNumber, BTreeMap<MessageKey, HeldKey>>,
    /// The parked messages of each held key, by the hold's scope: one destination, or `None` for all destinations.
    pub(crate) parked: BTreeMap<Option<DestinationNumber>, ParkedByKey>,
    /// True from when a command exhausts its step budget until a [`Continue`](crate::Continue) has done the remaining
    /// work.
    pub has_work_left: bool,
    /// The number of key holds begun so far, from which each new hold gets its generation.
    pub key_holds_begun: u64,
    /// The number of message ids derived so far for copies and corrections. The counter makes each derived id unique.
    pub derived_ids: u64,
    /// The state of the interface's current and recent repairs.
    pub repairs: Repairs,
    /// How far the timestamps of the interface's messages are out of order because a clock was set back.
    pub time_order: TimeOrder,
    /// Set while the interface is quarantined because an invariant is broken. The value is the same on every replica.
    pub quarantine: Option<Box<Quarantine>>,
    /// The name of an invariant that was broken when this replica loaded its state. The leader loops ignore the
    /// interface until a log entry quarantines it. Replicas may disagree on this value, so apply never depends on it.
    pub(crate) broken_at_load: Option<&'static str>,
}

/// The empty extras, which `Deref` returns for an interface that has allocated none.
static NONE: InterfaceExtras = InterfaceExtras {
    stages: BTreeMap::new(),
    stage_lists: StageLists::NONE,
    dead_letters: DeadLetters::new(),
    dead_letter_bytes: 0,
    orders: BTreeMap::new(),
    order_bytes: 0,
    expired_orders: 0,
    producers: BTreeMap::new(),
    unreceived_ids: BTreeMap::new(),
    variants: IdVariants::new(),
    body_refs: BTreeMap::new(),
    unreleased_copies: BTreeSet::new(),
    edits: BTreeMap::new(),
    later_edits: BTreeMap::new(),
    held_keys: BTreeMap::new(),
    parked: BTreeMap::new(),
    destination_holds: BTreeMap::new(),
    has_work_left: false,
    kept_bodies: KeptBodies::new(),
    rejected_messages: RejectedMessages::new(),
    final_rejections: FinalRejections::NONE,
    listed_rejections: BTreeMap::new(),
    destination_redrives: BTreeSet::new(),
    key_holds_begun: 0,
    derived_ids: 0,
    repairs: Repairs::NONE,
    time_order: TimeOrder {
        fallen_ms: 0,
        fell_at: Sequence::ZERO,
        copied_at: WallTime(0),
    },
    quarantine: None,
    broken_at_load: None,
};

/// A lazily allocated [`InterfaceExtras`]. Any mutable access allocates the whole box, so code that runs for every
/// message must not write to it.
#[derive(Clone, Default)]
pub(crate) struct LazyExtras(Option<Box<InterfaceExtras>>);

impl Deref for LazyExtras {
    type Target = InterfaceExtras;

    fn deref(&self) -> &InterfaceExtras {
        self.0.as_deref().unwrap_or(&NONE)
    }
}

impl DerefMut for LazyExtras {
    fn deref_mut(&mut self) -> &mut InterfaceExtras {
        self.0.get_or_insert_with(|| Box::new(NONE.clone()))
    }
}

impl fmt::Debug for LazyExtras {
    // Prints the contents whether or not the box is allocated, because replicas with equal states may differ in that.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let extras: &InterfaceExtras = self;
        extras.fmt(f)
    }
}

impl Deref for Interface {
    type Target = InterfaceExtras;

    fn deref(&self) -> &InterfaceExtras {
        &self.extras
    }
}

#[cfg(test)]
mod tests {
    use crate::command::{
        Answer, AnswerKind, Command, CreateInterface, Entry, Grant, Ingest, Outcome, Report,
        RunPosition,
    };
    use crate::config::{InterfaceConfig, StageConfig};
    use crate::ids::{
        ClusterTime, ConsumerId, DestinationNumber, Digest, Epoch, InterfaceId, MessageId,
        MessageKey, ProducerSession, Sequence, StageNumber, Turn, WallTime,
    };
    use crate::rules::Production;
    use crate::state::State;
    use bytes::Bytes;
    use std::num::NonZeroU64;
    use uuid::Uuid;

    #[test]
    fn a_message_that_is_delivered_needs_none_of_them() {
        let interface = InterfaceId(Uuid::from_u128(1));
        let sequence = Sequence(1);
        let destination = DestinationNumber(0);
        let commands = vec![
            Command::CreateInterface(Box::new(CreateInterface {
                interface,
                name: "lab".to_owned(),
                start: Default::default(),
                config: InterfaceConfig {
                    stages: vec![StageConfig::named("check")],
                    ..InterfaceConfig::default()
                },
            })),
            Command::Grant(Grant {
                interface,
                destination,
                consumer: ConsumerId(Uuid::nil()),
                name: String::new(),
                position: None,
                receiver: String::new(),
                stores_positions: false,
            }),
            Command::Ingest(Ingest {
                interface,
                message_id: MessageId(Uuid::from_u128(2)),
                digest: Digest([0; 16]),
                payload: Bytes::new(),
                headers: Vec::new(),
                numbered: None,
                session: Some((ProducerSession(NonZeroU64::MIN), Sequence::ZERO)),
                key: MessageKey::new(b"patient"),
                lookup: crate::Lookup::Skipped,
                awaits_verdict: false,
            }),
            Command::Report(Report {
                interface,
                sequence,
                stage: StageNumber(0),
                turn: Turn(1),
                outcome: Outcome::Complete {
                    payload: None,
                    headers: Vec::new(),
                    destinations: Vec::new(),
                    key: None,
                },
                chain: Vec::new(),
                source: Default::default(),
            }),
            Command::Answer(Answer {
                interface,
                destination,
                epoch: Epoch(1),
                sequence,
                kind: AnswerKind::Ack,
                reply: None,
                began_index: 0,
            }),
        ];
        let entry = Entry {
            cluster_time: ClusterTime(0),
            wall_time: WallTime(0),
            position: RunPosition {
                term: 1,
                run: 1,
                n: 1,
            },
            commands,
            level: crate::FeatureLevel::BASE,
        };
        let mut state = State {
            level: crate::FeatureLevel::LATEST,
            ..State::default()
        };
        state.apply(&Production, 1, entry, &mut Vec::new());
        let there = state.interface(interface).unwrap();
        assert_eq!(there.finished_through(), sequence);
        assert!(there.extras.0.is_none());
    }
}
