//! A history split by interface and indexed for the checks. Interfaces are independent, so each is checked separately.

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

/// The part of a history that concerns one interface. Fields named `at`, here and in the element types, are *event
/// indexes*: positions in the whole history's list of events.
#[derive(Debug)]
pub struct InterfaceHistory<'h> {
    /// Configuration of the interface.
    pub shape: &'h InterfaceShape,
    /// All events of the history, including those of other interfaces.
    events: &'h [Event],
    /// The interface's calls, responses, assignments, grants and deliveries in history order. Each step refers to an
    /// element of one of the lists below.
    pub steps: Vec<InterfaceStep>,
    /// The producers' send calls.
    pub sends: Vec<SendCall<'h>>,
    /// The send calls for each message id, as indexes into `sends`.
    pub sends_of: BTreeMap<Uuid, Vec<usize>>,
    /// The assignments that workers received.
    pub assignments: Vec<ObservedAssignment<'h>>,
    /// The reports that workers sent.
    pub reports: Vec<ReportCall<'h>>,
    /// The grants that consumers received.
    pub grants: Vec<ObservedGrant<'h>>,
    /// The messages and skip markers that consumers received.
    pub deliveries: Vec<ObservedDelivery<'h>>,
    /// The answers that consumers sent.
    pub answers: Vec<AnswerCall<'h>>,
    /// The reads of the interface's state that got a response, in the order of the responses.
    pub reads: Vec<CompletedRead<'h>>,
    /// The operators' calls. For each bulk redrive, the list also has one synthesized single redrive per dead letter.
    pub operator_calls: Vec<OperatorCall<'h>>,
    /// Each observation of a message's origin, key and resend source.
    pub observed_traits: Vec<ObservedTraits<'h>>,
    /// The sequences whose key a worker may have changed.
    pub rekeyed_sequences: BTreeSet<u64>,
    /// The defer states that workers received with assignments.
    pub defer_states: Vec<ObservedDeferState>,
    /// The multipart orders, keyed by id: (digest of the expected payload, event index at which the order was begun).
    pub orders: BTreeMap<Uuid, (Digest, usize)>,
    /// The event index and content of the interface's final state, if that was read.
    pub final_status: Option<(usize, &'h InterfaceStatus)>,
    /// The cluster's record of each message at the end of the run.
    pub messages: Vec<FinalMessage<'h>>,
    /// The dead letters that exist at the end of the run.
    pub dead_letters: Vec<FinalDeadLetter<'h>>,
    /// The watch events that the reconnecting watcher actor received, each with its event index.
    pub watched: Vec<(usize, &'h WatchEvent)>,
    /// The events of the final watch, which ran at the end of the run and started from the first event; `None` if there
    /// was no such watch.
    pub final_watch: Option<&'h [WatchEvent]>,
    /// The cluster's final count of outcomes for each destination; `None` if it was not read.
    pub account: Option<FinalAccount<'h>>,
    /// The audit rows for this interface; `None` if the audit trail was not read.
    pub audit: Option<InterfaceAudit<'h>>,
    /// The reported late rejections, keyed by (destination, sequence): whether the cluster confirmed any report.
    pub rejected_late: BTreeMap<(&'h Name, u64), bool>,
    /// The violations that actors detected themselves, as (event index, guarantee number, description).
    pub unlawful: Vec<(usize, u8, &'h str)>,
    /// Every observed pairing of a sequence with a message id, in history order.
    pub observations: Vec<SequenceObservation>,
    /// The first message id that was observed for each sequence.
    pub ids: BTreeMap<u64, Uuid>,
    /// The derived ids that copies, such as redrives at the tail, may have. Each maps to the sequence from which the
    /// copy was made.
    pub redrives: BTreeMap<Uuid, u64>,
    /// The new sequences of messages that were redriven to the tail, as reported in the responses to the redrives.
    tails: BTreeSet<u64>,
    /// For each sequence, the destination lists of the `complete` reports that may have routed the message.
    routes: BTreeMap<u64, Vec<&'h [Name]>>,
    /// The latest observed origin, key and resend source of each sequence. Messages that have no key and are not copies
    /// have no entry.
    traits: BTreeMap<u64, &'h Traits>,
}

/// One event of an interface, as an index into the `InterfaceHistory` list for its kind. `Reading` holds an event index
/// instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InterfaceStep {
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

/// A producer's send and its response; see `EventBody::Send` for the fields.
#[derive(Debug)]
pub struct SendCall<'h> {
    pub at: usize,
    pub actor: &'h Name,
    pub message_id: Uuid,
    /// The id that the producer used. Differs from `message_id` only if the send was a correction, which other actors
    /// see under a derived id.
    pub sent_as: Uuid,
    pub digest: Digest,
    pub order: Option<u64>,
    pub numbered: Option<&'h Numbered>,
    /// The event index and result of the response; `None` if no response was recorded.
    pub sent: Option<(usize, &'h SendResult)>,
}

#[derive(Debug)]
pub struct ObservedAssignment<'h> {
    pub at: usize,
    pub sequence: u64,
    pub message_id: Uuid,
    /// Index of the stage in the interface's configuration; `None` if the interface has no such stage.
    pub stage: Option<usize>,
    pub stage_name: &'h Name,
    pub turn: u32,
    pub attempts: u32,
    pub digest: Digest,
}

#[derive(Debug)]
pub struct ReportCall<'h> {
    pub at: usize,
    pub sequence: u64,
    /// Index of the stage in the interface's configuration; `None` if the interface has no such stage.
    pub stage: Option<usize>,
    pub turn: u32,
    pub kind: &'h ReportKind,
    /// The event index and verdict of the response; `None` if no response was recorded.
    pub reported: Option<(usize, &'h Verdict)>,
}

#[derive(Debug)]
pub struct ObservedGrant<'h> {
    pub at: usize,
    pub actor: &'h Name,
    pub destination: &'h Name,
    pub epoch: u64,
    pub checkpoint: u64,
    pub raw: bool,
}

#[derive(Debug)]
pub struct ObservedDelivery<'h> {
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
pub struct AnswerCall<'h> {
    pub at: usize,
    pub actor: &'h Name,
    pub destination: &'h Name,
    pub epoch: u64,
    pub sequence: u64,
    pub kind: AnswerKind,
    /// The response, as (event index, verdict, checkpoint after the answer); `None` if no response was recorded.
    pub answered: Option<(usize, &'h Verdict, Option<u64>)>,
}

#[derive(Debug)]
pub struct CompletedRead<'h> {
    /// Event index of the request.
    pub began: usize,
    /// Event index of the response.
    pub at: usize,
    pub status: &'h InterfaceStatus,
}

#[derive(Debug)]
pub struct OperatorCall<'h> {
    pub at: usize,
    pub sequence: u64,
    pub message_id: Uuid,
    pub destination: Option<&'h Name>,
    pub action: OperatorAction,
    /// The event index and result of the response; `None` if no response was recorded.
    pub operated: Option<(usize, &'h OperateResult)>,
}

#[derive(Debug)]
pub struct ObservedTraits<'h> {
    pub at: usize,
    pub sequence: u64,
    pub traits: &'h Traits,
}

#[derive(Debug)]
pub struct ObservedDeferState {
    pub at: usize,
    pub sequence: u64,
    /// Index of the stage in the interface's configuration; `None` if the interface has no such stage.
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
    /// Index of the stage in which the message failed; `None` if a destination rejected it or the stage is unknown.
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

/// The rows of `EventBody::FinalAudit` that concern one interface.
#[derive(Debug)]
pub struct InterfaceAudit<'h> {
    pub at: usize,
    pub rows: Vec<&'h AuditRow>,
    /// A description of the first break in the whole trail's hash chain. Set only for the first interface, so that the
    /// break is reported once.
    pub first_break: Option<String>,
}

/// Evidence from one event that a sequence belongs to a message id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SequenceObservation {
    /// Index of the event that showed that the sequence belongs to the message id.
    pub at: usize,
    /// The sequence that was observed for the message id.
    pub sequence: u64,
    /// The message id that was observed for the sequence.
    pub message_id: Uuid,
}

impl SendCall<'_> {
    /// Returns the event index of the response and the assigned sequence, if the message was accepted.
    #[must_use]
    pub fn accepted(&self) -> Option<(usize, u64)> {
        match self.sent {
            Some((at, SendResult::Accepted { sequence, .. })) => Some((at, *sequence)),
            _ => None,
        }
    }

    /// Returns true if the send was refused, and so certainly changed nothing.
    #[must_use]
    pub fn refused(&self) -> bool {
        matches!(self.sent, Some((_, SendResult::Refused { .. })))
    }

    /// Returns true if the send has no response, or a response with an unknown outcome.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        matches!(self.sent, None | Some((_, SendResult::Unknown { .. })))
    }
}

impl ReportCall<'_> {
    /// Returns true if the report may have taken effect, that is, unless it is known to have been refused.
    #[must_use]
    pub fn may_have_effect(&self) -> bool {
        !matches!(self.reported, Some((_, Verdict::Refused { .. })))
    }
}

impl AnswerCall<'_> {
    /// Returns true if the answer may have taken effect, that is, unless it is known to have been refused.
    #[must_use]
    pub fn may_have_effect(&self) -> bool {
        !matches!(self.answered, Some((_, Verdict::Refused { .. }, _)))
    }
}

impl OperatorCall<'_> {
    /// Returns true if the call may have taken effect, that is, unless it is known to have been refused.
    #[must_use]
    pub fn may_have_effect(&self) -> bool {
        !matches!(self.operated, Some((_, OperateResult::Refused { .. })))
    }

    /// Returns the event index of the response if the call certainly took effect.
    #[must_use]
    pub fn confirmed_at(&self) -> Option<usize> {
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
        redrive && !in_place && self.may_have_effect()
    }
}

impl InterfaceHistory<'_> {
    /// Returns true if the assignment is for a chained stage. The worker may then have run the stage although the
    /// replicated state never reached it.
    #[must_use]
    pub fn may_be_chained(&self, assigned: &ObservedAssignment<'_>) -> bool {
        assigned
            .stage
            .is_some_and(|at| self.shape.stages[at].chained)
    }

    /// Returns true if `destination` may legitimately never receive `sequence`: the message may be routed only to other
    /// destinations, or its delivery may have been abandoned after too many lost consumers.
    #[must_use]
    pub fn may_be_omitted(&self, destination: &Name, sequence: u64) -> bool {
        let named_others = self
            .routes
            .get(&sequence)
            .is_some_and(|reports| reports.iter().any(|names| !names.contains(destination)));
        named_others || self.may_be_copy(sequence) || self.may_be_lost(destination, sequence)
    }

    /// Returns the first sequence strictly between `after` and `before` that `destination` must receive.
    #[must_use]
    pub fn first_required_sequence(
        &self,
        destination: &Name,
        after: u64,
        before: u64,
    ) -> Option<u64> {
        (after + 1..before).find(|sequence| !self.may_be_omitted(destination, *sequence))
    }

    /// Returns true if `sequence` may be a copy that was appended at the tail, as by a redrive.
    #[must_use]
    pub fn may_be_copy(&self, sequence: u64) -> bool {
        self.tails.contains(&sequence)
            || self.is_copy(sequence)
            || match self.ids.get(&sequence) {
                Some(id) => self.redrives.contains_key(id) || self.may_be_bulk_copy(id),
                None => {
                    let redrive = |operate: &OperatorCall<'_>| {
                        operate.may_add_a_sequence() && operate.tail().is_none()
                    };
                    self.bulk_copies_max() > 0 || self.operator_calls.iter().any(redrive)
                }
            }
    }

    /// Returns the milliseconds elapsed between the events at two indexes.
    #[must_use]
    pub fn ms_between(&self, first: usize, second: usize) -> u64 {
        let us = |at: usize| self.events.get(at).map_or(0, |event| event.at_us);
        us(second).saturating_sub(us(first)) / 1_000
    }

    /// Returns the single redrives that may have appended a copy at the tail.
    pub fn tail_redrives(&self) -> impl Iterator<Item = &OperatorCall<'_>> {
        self.operator_calls
            .iter()
            .filter(|operate| operate.may_add_a_sequence())
    }

    /// Returns true if two sequences of the same message id are more than `dedup_messages` apart, so that the cluster
    /// may have forgotten the id in between.
    #[must_use]
    pub fn may_be_forgotten(&self, first: u64, second: u64) -> bool {
        second.abs_diff(first) > u64::from(self.shape.dedup_messages)
    }
}

impl OperatorCall<'_> {
    /// Returns the sequence of the copy, if the response says that this call redrove a message at the tail.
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
            steps: Vec::new(),
            sends: Vec::new(),
            sends_of: BTreeMap::new(),
            assignments: Vec::new(),
            reports: Vec::new(),
            grants: Vec::new(),
            deliveries: Vec::new(),
            answers: Vec::new(),
            reads: Vec::new(),
            operator_calls: Vec::new(),
            observed_traits: Vec::new(),
            rekeyed_sequences: BTreeSet::new(),
            defer_states: Vec::new(),
            orders: BTreeMap::new(),
            final_status: None,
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
            routes: BTreeMap::new(),
            traits: BTreeMap::new(),
        }
    }

    fn stage(&self, name: &Name) -> Option<usize> {
        self.shape
            .stages
            .iter()
            .position(|stage| stage.name == *name)
    }

    /// Computes the fields that can be derived only after all of the interface's events are indexed.
    fn derive(&mut self) {
        for seen in &self.observed_traits {
            // A worker may change the key, so the latest observation wins.
            self.traits.insert(seen.sequence, seen.traits);
        }
        let derived_max = self.derived_max();
        self.assign_correction_ids(derived_max);
        self.observations = self.all_observations();
        for observation in &self.observations {
            self.ids
                .entry(observation.sequence)
                .or_insert(observation.message_id);
        }
        for report in &self.reports {
            if let ReportKind::Complete { destinations, .. } = report.kind
                && !destinations.is_empty()
                && report.may_have_effect()
            {
                self.routes
                    .entry(report.sequence)
                    .or_default()
                    .push(destinations);
            }
        }
        self.tails = self
            .operator_calls
            .iter()
            .filter_map(OperatorCall::tail)
            .collect();
        self.redrives = self.possible_redrives(derived_max);
        self.redrives.extend(self.copy_parents(derived_max));
    }

    fn all_observations(&self) -> Vec<SequenceObservation> {
        let observation = |at, sequence, message_id| SequenceObservation {
            at,
            sequence,
            message_id,
        };
        let sends = self.sends.iter().filter_map(|send| {
            let (at, sequence) = send.accepted()?;
            Some(observation(at, sequence, send.message_id))
        });
        let assigned = self.assignments.iter();
        let assigned = assigned.map(|a| observation(a.at, a.sequence, a.message_id));
        let delivered = self.deliveries.iter();
        let delivered = delivered.map(|d| observation(d.at, d.sequence, d.message_id));
        let operates = self
            .operator_calls
            .iter()
            .filter(|o| !o.message_id.is_nil());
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

    /// Computes every id that a redrive at the tail may have received, mapped to the dead letter's sequence. Such an id
    /// is the UUIDv5 of the dead letter's id and the interface's counter of derived ids, which is at most
    /// `derived_max`.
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
