//! A history, sorted by interface, as the checks read it. Interfaces are independent, so each is judged by itself.

mod corrections;
mod decisions;
mod index;
mod originals;
mod refusals;

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::history::{
    Account, AnswerKind, AuditRow, Content, Event, InterfaceShape, InterfaceStatus, MessageEvent,
    MessageStatus, Numbered, OperateResult, OperatorAction, ReportKind, SendResult, Traits,
    Verdict, WatchEvent,
};
use crate::name::{Digest, Name};

pub(crate) use index::index;

/// The part of a history that concerns one interface. Places (`at`) are indexes into the history's events.
#[derive(Debug)]
pub struct InterfaceHistory<'h> {
    /// Configuration of the interface.
    pub shape: &'h InterfaceShape,
    /// The whole history's events.
    events: &'h [Event],
    /// Event from which on the cluster is certainly at the latest feature level.
    latest_level_from: usize,
    /// Its events in the order of the history; each refers to an element of one of the lists below.
    pub steps: Vec<Step>,
    /// Messages handed over.
    pub sends: Vec<Send<'h>>,
    /// The calls of each id, as indexes into `sends`.
    pub sends_of: BTreeMap<Uuid, Vec<usize>>,
    /// Assignments.
    pub assigned: Vec<Assigned<'h>>,
    /// Reports.
    pub reports: Vec<Report<'h>>,
    /// Grants.
    pub granted: Vec<Granted<'h>>,
    /// Deliveries.
    pub delivered: Vec<Delivered<'h>>,
    /// Consumers' answers.
    pub answers: Vec<Answer<'h>>,
    /// Reads that were answered, in the order of the answers.
    pub reads: Vec<Read<'h>>,
    /// Operators' calls. One that redrove many dead letters is followed by one for each of them.
    pub operates: Vec<Operate<'h>>,
    /// The traits that actors saw of messages.
    pub descriptions: Vec<Description<'h>>,
    /// Sequences of messages to which workers may have given another key.
    pub keyed: BTreeSet<u64>,
    /// What workers got back of messages that were deferred.
    pub resumed: Vec<Resumed>,
    /// Orders that were built from parts: the payload that each must have, by its id, and the event.
    pub orders: BTreeMap<Uuid, (Digest, usize)>,
    /// Final state of the interface, and its event.
    pub last: Option<(usize, &'h InterfaceStatus)>,
    /// Final state of its messages.
    pub messages: Vec<FinalMessage<'h>>,
    /// Final state of its dead letters.
    pub dead_letters: Vec<FinalDeadLetter<'h>>,
    /// What a watcher that was stopped now and then received, with the events.
    pub watched: Vec<(usize, &'h WatchEvent)>,
    /// What a watch from the beginning reported in the end, if there was one.
    pub final_watch: Option<&'h [WatchEvent]>,
    /// What the interface accounts for in the end, if it was asked.
    pub account: Option<FinalAccount<'h>>,
    /// What operators did to it, if that was read.
    pub audit: Option<Audit<'h>>,
    /// Late rejections by destination and sequence: the first event, and whether the cluster has confirmed one.
    pub rejected_late: BTreeMap<(&'h Name, u64), (usize, bool)>,
    /// Broken guarantees that actors saw by themselves.
    pub unlawful: Vec<(usize, u8, &'h str)>,
    /// Every observation of a message under a sequence, in order.
    pub observations: Vec<Observation>,
    /// First id seen under each sequence.
    pub ids: BTreeMap<u64, Uuid>,
    /// Ids that redrives at the tail may have got, with the sequence of the dead letter behind each.
    pub redrives: BTreeMap<Uuid, u64>,
    /// Sequences that redrives at the tail are known to have got.
    tails: BTreeSet<u64>,
    /// Destinations named in reports, by sequence.
    named: BTreeMap<u64, Vec<&'h [Name]>>,
    /// The traits of each sequence, if any were seen.
    traits: BTreeMap<u64, &'h Traits>,
}

/// An event of an interface, as an index into the list of its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Send(usize),
    Sent(usize),
    Assigned(usize),
    Report(usize),
    Reported(usize),
    Granted(usize),
    Delivered(usize),
    Answer(usize),
    Answered(usize),
    Reading(usize),
    Read(usize),
    Operate(usize),
    Operated(usize),
}

/// See [`EventBody::Send`]; the same goes for the types below.
#[derive(Debug)]
pub struct Send<'h> {
    pub at: usize,
    pub actor: &'h Name,
    pub message_id: Uuid,
    /// The same, unless it made a correction: others see that one under an id of its own.
    pub sent_as: Uuid,
    pub digest: Digest,
    pub order: Option<u64>,
    pub numbered: Option<&'h Numbered>,
    /// Event and result of the answer.
    pub sent: Option<(usize, &'h SendResult)>,
}

#[derive(Debug)]
pub struct Assigned<'h> {
    pub at: usize,
    pub sequence: u64,
    pub message_id: Uuid,
    /// Index of the stage in the interface's order; `None` if the interface does not have it.
    pub stage: Option<usize>,
    pub stage_name: &'h Name,
    pub turn: u32,
    pub attempts: u32,
    pub digest: Digest,
}

#[derive(Debug)]
pub struct Report<'h> {
    pub at: usize,
    pub sequence: u64,
    /// See [`Assigned`].
    pub stage: Option<usize>,
    pub turn: u32,
    pub kind: &'h ReportKind,
    /// Event and result of the answer.
    pub reported: Option<(usize, &'h Verdict)>,
}

#[derive(Debug)]
pub struct Granted<'h> {
    pub at: usize,
    pub actor: &'h Name,
    pub destination: &'h Name,
    pub epoch: u64,
    pub checkpoint: u64,
    pub raw: bool,
}

#[derive(Debug)]
pub struct Delivered<'h> {
    pub at: usize,
    pub actor: &'h Name,
    pub destination: &'h Name,
    pub epoch: u64,
    pub sequence: u64,
    pub message_id: Uuid,
    pub content: &'h Content,
    pub repeats: Option<u32>,
    pub raw: bool,
}

#[derive(Debug)]
pub struct Answer<'h> {
    pub at: usize,
    pub actor: &'h Name,
    pub destination: &'h Name,
    pub epoch: u64,
    pub sequence: u64,
    pub kind: AnswerKind,
    /// Event and result of the answer, and the checkpoint after it.
    pub answered: Option<(usize, &'h Verdict, Option<u64>)>,
}

#[derive(Debug)]
pub struct Read<'h> {
    /// Event of its beginning.
    pub began: usize,
    /// Event of its answer.
    pub at: usize,
    pub status: &'h InterfaceStatus,
}

#[derive(Debug)]
pub struct Operate<'h> {
    pub at: usize,
    pub sequence: u64,
    pub message_id: Uuid,
    pub destination: Option<&'h Name>,
    pub action: OperatorAction,
    /// Event and result of the answer.
    pub operated: Option<(usize, &'h OperateResult)>,
}

#[derive(Debug)]
pub struct Description<'h> {
    pub at: usize,
    pub sequence: u64,
    pub traits: &'h Traits,
}

#[derive(Debug)]
pub struct Resumed {
    pub at: usize,
    pub sequence: u64,
    /// See [`Assigned`].
    pub stage: Option<usize>,
    pub deferrals: u32,
    pub state: Digest,
}

#[derive(Debug)]
pub struct FinalMessage<'h> {
    pub at: usize,
    pub sequence: u64,
    pub message_id: Uuid,
    pub status: MessageStatus,
    pub redrive_of: u64,
    pub events: &'h [MessageEvent],
}

#[derive(Debug)]
pub struct FinalDeadLetter<'h> {
    pub at: usize,
    pub sequence: u64,
    pub destination: Option<&'h Name>,
    /// See [`Assigned`].
    pub stage: Option<usize>,
    pub message_id: Uuid,
    pub digest: Digest,
}

#[derive(Debug)]
pub struct FinalAccount<'h> {
    pub at: usize,
    pub missing: Option<u64>,
    pub destinations: &'h BTreeMap<Name, Account>,
}

/// The part of [`EventBody::FinalAudit`] that concerns an interface.
#[derive(Debug)]
pub struct Audit<'h> {
    pub at: usize,
    pub rows: Vec<&'h AuditRow>,
    /// Where the rows of all interfaces are no chain; only the first interface tells of it.
    pub first_break: Option<String>,
}

/// Observation of a message under a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observation {
    /// Event that showed it.
    pub at: usize,
    /// The sequence.
    pub sequence: u64,
    /// Identity of the message.
    pub message_id: Uuid,
}

impl Send<'_> {
    /// Event of the answer, and the sequence in it, if the message was accepted.
    #[must_use]
    pub fn accepted(&self) -> Option<(usize, u64)> {
        match self.sent {
            Some((at, SendResult::Accepted { sequence, .. })) => Some((at, *sequence)),
            _ => None,
        }
    }

    /// Returns true if the call certainly changed nothing.
    #[must_use]
    pub fn refused(&self) -> bool {
        matches!(self.sent, Some((_, SendResult::Refused { .. })))
    }

    /// True if nobody learned what became of it.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        matches!(self.sent, None | Some((_, SendResult::Unknown { .. })))
    }
}

impl Report<'_> {
    /// Returns true if the report may have taken effect.
    #[must_use]
    pub fn may_count(&self) -> bool {
        !matches!(self.reported, Some((_, Verdict::Refused { .. })))
    }
}

impl Answer<'_> {
    /// Returns true if the answer may have taken effect.
    #[must_use]
    pub fn may_count(&self) -> bool {
        !matches!(self.answered, Some((_, Verdict::Refused { .. }, _)))
    }
}

impl Operate<'_> {
    /// Returns true if the call may have taken effect.
    #[must_use]
    pub fn may_count(&self) -> bool {
        !matches!(self.operated, Some((_, OperateResult::Refused { .. })))
    }

    /// Event of the answer, if the call certainly took effect.
    #[must_use]
    pub fn counted(&self) -> Option<usize> {
        match self.operated {
            None | Some((_, OperateResult::Refused { .. } | OperateResult::Unknown { .. })) => None,
            Some((at, _)) => Some(at),
        }
    }

    fn may_add_a_sequence(&self) -> bool {
        let redrive = matches!(
            self.action,
            OperatorAction::Redrive {
                in_place_only: false,
                ..
            }
        );
        let in_place = matches!(
            self.operated,
            Some((_, OperateResult::Redriven { in_place: true, .. }))
        );
        redrive && !in_place && self.may_count()
    }
}

impl InterfaceHistory<'_> {
    /// Returns true if the cluster was certainly at the latest feature level at that event.
    #[must_use]
    pub fn is_at_latest_level(&self, at: usize) -> bool {
        at >= self.latest_level_from
    }

    /// Returns true if a worker may have run this stage in a chain: then the cluster may never have reached it.
    #[must_use]
    pub fn may_be_chained(&self, assigned: &Assigned<'_>) -> bool {
        assigned
            .stage
            .is_some_and(|at| self.shape.stages[at].chained)
    }

    /// Returns true if `destination` may not get `sequence`: it may be for others only, or lost with its consumers.
    #[must_use]
    pub fn may_pass(&self, destination: &Name, sequence: u64) -> bool {
        let named_others = self
            .named
            .get(&sequence)
            .is_some_and(|reports| reports.iter().any(|names| !names.contains(destination)));
        named_others || self.may_be_tail(sequence) || self.may_be_lost(destination, sequence)
    }

    /// First sequence between `after` and `before`, both excluded, that `destination` must get.
    #[must_use]
    pub fn first_due(&self, destination: &Name, after: u64, before: u64) -> Option<u64> {
        (after + 1..before).find(|sequence| !self.may_pass(destination, *sequence))
    }

    /// Returns true if `sequence` may be a redrive at the tail.
    #[must_use]
    pub fn may_be_tail(&self, sequence: u64) -> bool {
        self.tails.contains(&sequence)
            || self.is_made(sequence)
            || match self.ids.get(&sequence) {
                Some(id) => self.redrives.contains_key(id) || self.may_be_of_a_block(id),
                None => {
                    let redrive = |operate: &Operate<'_>| {
                        operate.may_add_a_sequence() && operate.tail().is_none()
                    };
                    self.block_messages() > 0 || self.operates.iter().any(redrive)
                }
            }
    }

    /// Milliseconds between two events.
    #[must_use]
    pub fn ms_between(&self, first: usize, second: usize) -> u64 {
        let us = |at: usize| self.events.get(at).map_or(0, |event| event.at_us);
        us(second).saturating_sub(us(first)) / 1_000
    }

    /// Redrives that may have added a sequence.
    pub fn tail_redrives(&self) -> impl Iterator<Item = &Operate<'_>> {
        self.operates
            .iter()
            .filter(|operate| operate.may_add_a_sequence())
    }

    /// Returns true if two sequences of one id are so far apart that the first may have been forgotten before the
    /// second.
    #[must_use]
    pub fn may_be_forgotten(&self, first: u64, second: u64) -> bool {
        second.abs_diff(first) > u64::from(self.shape.dedup_messages)
    }
}

impl Operate<'_> {
    /// Sequence that a redrive at the tail got, if that is known.
    #[must_use]
    pub fn tail(&self) -> Option<u64> {
        match self.operated {
            Some((
                _,
                OperateResult::Redriven {
                    in_place: false,
                    sequence,
                    ..
                },
            )) => Some(*sequence),
            _ => None,
        }
    }
}

impl<'h> InterfaceHistory<'h> {
    fn new(shape: &'h InterfaceShape, events: &'h [Event]) -> Self {
        Self {
            shape,
            events,
            latest_level_from: 0,
            steps: Vec::new(),
            sends: Vec::new(),
            sends_of: BTreeMap::new(),
            assigned: Vec::new(),
            reports: Vec::new(),
            granted: Vec::new(),
            delivered: Vec::new(),
            answers: Vec::new(),
            reads: Vec::new(),
            operates: Vec::new(),
            descriptions: Vec::new(),
            keyed: BTreeSet::new(),
            resumed: Vec::new(),
            orders: BTreeMap::new(),
            last: None,
            messages: Vec::new(),
            dead_letters: Vec::new(),
            watched: Vec::new(),
            final_watch: None,
            account: None,
            audit: None,
            rejected_late: BTreeMap::new(),
            unlawful: Vec::new(),
            observations: Vec::new(),
            ids: BTreeMap::new(),
            redrives: BTreeMap::new(),
            tails: BTreeSet::new(),
            named: BTreeMap::new(),
            traits: BTreeMap::new(),
        }
    }

    fn stage(&self, name: &Name) -> Option<usize> {
        self.shape
            .stages
            .iter()
            .position(|stage| stage.name == *name)
    }

    /// Fills in everything that depends on all events of the interface.
    fn derive(&mut self) {
        for seen in &self.descriptions {
            // The key that it has in the end counts.
            self.traits.insert(seen.sequence, seen.traits);
        }
        let derived_max = self.derived_max();
        self.name_corrections(derived_max);
        self.observations = self.all_observations();
        for observation in &self.observations {
            self.ids
                .entry(observation.sequence)
                .or_insert(observation.message_id);
        }
        for report in &self.reports {
            if let ReportKind::Complete { destinations, .. } = report.kind
                && !destinations.is_empty()
                && report.may_count()
            {
                self.named
                    .entry(report.sequence)
                    .or_default()
                    .push(destinations);
            }
        }
        self.tails = self.operates.iter().filter_map(Operate::tail).collect();
        self.redrives = self.possible_redrives(derived_max);
        self.redrives.extend(self.made_of_others(derived_max));
    }

    fn all_observations(&self) -> Vec<Observation> {
        let observation = |at, sequence, message_id| Observation {
            at,
            sequence,
            message_id,
        };
        let sends = self.sends.iter().filter_map(|send| {
            let (at, sequence) = send.accepted()?;
            Some(observation(at, sequence, send.message_id))
        });
        let assigned = self.assigned.iter();
        let assigned = assigned.map(|a| observation(a.at, a.sequence, a.message_id));
        let delivered = self.delivered.iter();
        let delivered = delivered.map(|d| observation(d.at, d.sequence, d.message_id));
        let operates = self.operates.iter().filter(|o| !o.message_id.is_nil());
        let operates = operates.map(|o| observation(o.at, o.sequence, o.message_id));
        let messages = self.messages.iter();
        let messages = messages.map(|m| observation(m.at, m.sequence, m.message_id));
        let dead_letters = self.dead_letters.iter();
        let dead_letters = dead_letters.map(|l| observation(l.at, l.sequence, l.message_id));
        let mut observations: Vec<_> = sends
            .chain(assigned)
            .chain(delivered)
            .chain(operates)
            .chain(messages)
            .chain(dead_letters)
            .collect();
        observations.sort_by_key(|observation| observation.at);
        observations
    }

    /// Computes the ids that redrives may have got: an id is made of the dead letter's and a count of the ids that the
    /// interface made so.
    fn possible_redrives(&self, derived_max: u64) -> BTreeMap<Uuid, u64> {
        let mut redrives = BTreeMap::new();
        for operate in self.tail_redrives() {
            if let Some(id) = self.ids.get(&operate.sequence) {
                for number in 1..=derived_max {
                    let id = Uuid::new_v5(id, &number.to_be_bytes());
                    redrives.insert(id, operate.sequence);
                }
            }
        }
        redrives
    }
}
