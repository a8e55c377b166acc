//! The fields that only some interfaces use, such as dead letters, orders and held keys.
//!
//! They share one box, which is allocated at the first change, so that a plain interface stays small. Until then, reads
//! see a static empty value, and so need no special case.

use super::held_keys::ParkedByKey;
use super::kept_bodies::KeptBodies;
use super::reentered::Reentered;
use super::{
    DeadLetters, FinalRejections, HeldKey, Interface, ListedRejection, Order, Producer, Quarantine,
    RejectedMessages, Repairs, StageLists, StageState, TimeOrder,
};
use crate::ids::{
    DeadLetterKey, DestinationNumber, Incarnation, MessageId, MessageKey, Sequence, StageNumber,
    WallTime,
};
use crate::variants::Variants;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::{Deref, DerefMut};

/// Parts of an interface that most have not, kept apart so that the others need no memory for them, and commands need
/// not look at one after the other. They are read as if they were the interface's own fields.
#[derive(Clone, Debug)]
pub struct InterfaceExtras {
    /// Stages that had an outage.
    pub stages: BTreeMap<StageNumber, StageState>,
    /// Its lists of stages, after a live change.
    pub stage_lists: StageLists,
    /// Summaries of the dead letters.
    pub dead_letters: DeadLetters,
    /// Bytes of the dead letters' payloads.
    pub dead_letter_bytes: u64,
    /// Orders that have no sequence yet.
    pub orders: BTreeMap<MessageId, Order>,
    /// Sum of their sizes, in bytes.
    pub(crate) order_bytes: u64,
    /// Number of those that were left open for too long: they wait for an operator.
    pub expired_orders: usize,
    /// Numbered producers by name.
    pub producers: BTreeMap<String, Producer>,
    /// Ids of finished messages whose answers may not have been received.
    pub(crate) known: BTreeMap<MessageId, Sequence>,
    /// Messages that came under one id with different payloads.
    pub(crate) variants: Variants,
    /// Number of unfinished messages made from an origin, and of dead letters of such messages, that need its bodies.
    pub(crate) bodies: BTreeMap<Sequence, u32>,
    /// Origins whose bodies are kept because a message made from them was delivered.
    pub(crate) kept_bodies: KeptBodies,
    /// Messages that are kept for open late rejections.
    pub rejected_messages: RejectedMessages,
    /// The counts of its final rejections.
    pub final_rejections: FinalRejections,
    /// The final rejections that are listed for an operator, each with the dependency whose alarm it belongs to.
    pub listed_rejections: BTreeMap<DeadLetterKey, ListedRejection>,
    /// Unreleased messages with a key that were made from others, by whether they are a second delivery.
    pub(crate) made: BTreeSet<Reentered<bool>>,
    /// Messages with a key that redrive a destination's dead letter, until that destination is past them.
    pub(crate) redelivered: BTreeSet<Reentered<DestinationNumber>>,
    /// Number of edits of each origin that has any.
    pub(crate) edits: BTreeMap<Sequence, u16>,
    /// For origins that were edited in later incarnations than their own: the first edit of each, oldest first.
    pub(crate) later_edits: BTreeMap<Sequence, Vec<(u16, Incarnation)>>,
    /// Keys whose messages are parked.
    pub held_keys: BTreeMap<MessageKey, HeldKey>,
    /// Keys whose messages are parked for one destination. Destinations without any are not here.
    pub(crate) destination_holds: BTreeMap<DestinationNumber, BTreeMap<MessageKey, HeldKey>>,
    /// Messages parked for each held key, for all destinations or for one.
    pub(crate) parked: BTreeMap<Option<DestinationNumber>, ParkedByKey>,
    /// True from when a command ran out of steps until a [`Continue`](crate::Continue) has done the rest.
    pub has_work_left: bool,
    /// Number of holds of keys so far.
    pub key_holds: u64,
    /// Number of ids derived so far for messages that the system made.
    pub redrives: u64,
    /// Its repairs.
    pub repairs: Repairs,
    /// How far the times of its messages are out of order.
    pub time_order: TimeOrder,
    /// Set while the interface is quarantined, on every replica alike, because an invariant does not hold.
    pub quarantine: Option<Box<Quarantine>>,
    /// An invariant that did not hold when this replica loaded its state: the leader's loops leave the interface alone
    /// until the log quarantines it. Replicas need not agree on this, and apply does not look at it.
    pub(crate) suspect: Option<&'static str>,
}

/// Those of an interface that has none.
static NONE: InterfaceExtras = InterfaceExtras {
    stages: BTreeMap::new(),
    stage_lists: StageLists::NONE,
    dead_letters: DeadLetters::new(),
    dead_letter_bytes: 0,
    orders: BTreeMap::new(),
    order_bytes: 0,
    expired_orders: 0,
    producers: BTreeMap::new(),
    known: BTreeMap::new(),
    variants: Variants::new(),
    bodies: BTreeMap::new(),
    made: BTreeSet::new(),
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
    redelivered: BTreeSet::new(),
    key_holds: 0,
    redrives: 0,
    repairs: Repairs::NONE,
    time_order: TimeOrder {
        fallen_ms: 0,
        fell_at: Sequence::ZERO,
        copied_at: WallTime(0),
    },
    quarantine: None,
    suspect: None,
};

/// An interface's [`InterfaceExtras`] parts. Whoever changes one allocates all of them, so nothing that happens to
/// every message may do so.
#[derive(Clone, Default)]
pub(crate) struct ExtrasParts(Option<Box<InterfaceExtras>>);

impl Deref for ExtrasParts {
    type Target = InterfaceExtras;

    fn deref(&self) -> &InterfaceExtras {
        self.0.as_deref().unwrap_or(&NONE)
    }
}

impl DerefMut for ExtrasParts {
    fn deref_mut(&mut self) -> &mut InterfaceExtras {
        self.0.get_or_insert_with(|| Box::new(NONE.clone()))
    }
}

impl fmt::Debug for ExtrasParts {
    // Equal replicas may have allocated them or not.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rare: &InterfaceExtras = self;
        rare.fmt(f)
    }
}

impl Deref for Interface {
    type Target = InterfaceExtras;

    fn deref(&self) -> &InterfaceExtras {
        &self.rare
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
        assert!(there.rare.0.is_none());
    }
}
