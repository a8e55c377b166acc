//! Checks the events of a disaster drill against guarantee 20.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use uuid::Uuid;

use super::event::{DrillEvent, InterfaceEvent};
use super::loss::{InterfaceLoss, Loss};
use crate::name::{Digest, Name};

/// The rules that a disaster drill checks.
///
/// A message is *lost* if its sequence is beyond the last one that a restore kept. A recovery may also keep an
/// uncommitted *tail*: messages beyond the last sequence that both histories certainly share. Those count as lost too,
/// but need not be resent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DrillRule {
    /// A restore keeps every message that was archived.
    ArchiveIsRestored,
    /// A message that was not lost keeps its sequence, and no other message gets that sequence.
    SequencesAreKept,
    /// The receiver stores every message, under the id with which it was sent. That includes messages that were lost
    /// and resent.
    EveryMessageArrives,
    /// The receiver stores a message twice only if the message was lost, and gets no message that the operator marked
    /// as received.
    DeliveredOnce,
    /// Each (message, stage) has one idempotency key, which no other message or stage shares. A lost message gets new
    /// keys, and the old ones are never reused.
    EffectsHappenOnce,
    /// A delivered payload is the stages' output for that same message, and not the result of a stale report from
    /// before the restore.
    PayloadsAreTheirOwn,
    /// The receiver stores each sender's messages in sending order.
    OrderHolds,
    /// A restored interface accepts, assigns and delivers nothing until the operator ends its restore holds.
    NothingWhileHeld,
    /// A destination gets a position hold if and only if its receiver's position is beyond the branch point.
    ReceiversAheadAreHeld,
    /// Each restore raises the incarnation, and the restored cluster's epochs exceed all earlier epochs.
    EpochsRise,
}

/// A violation of one of the drill's rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrillViolation {
    /// The rule that was violated.
    pub rule: DrillRule,
    /// The interface on which the rule was violated.
    pub interface: Name,
    /// A description of what was observed.
    pub text: String,
}

impl fmt::Display for DrillViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} on {}: {}", self.rule, self.interface, self.text)
    }
}

/// The result of checking a drill: the violations, and counts that show which cases the drill covered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DrillFindings {
    /// The violations found; empty if the drill passed.
    pub violations: Vec<DrillViolation>,
    /// Number of distinct messages sent.
    pub messages: u64,
    /// Number of messages that a restore lost.
    pub lost: u64,
    /// Number of messages that a receiver stored a second time, after they were lost or were in a recovery's
    /// uncommitted tail.
    pub repeated: u64,
    /// Number of stage runs that were repeated after a restore with the same idempotency key.
    pub keys_kept: u64,
    /// Number of destinations that were held because the receiver's position was beyond the branch point.
    pub receivers_ahead: u64,
}

/// Checks the events of a finished drill.
#[must_use]
pub fn check(events: &[DrillEvent]) -> DrillFindings {
    let mut findings = DrillFindings::default();
    let mut interfaces: BTreeMap<&Name, DrillInterfaceChecker> = BTreeMap::new();
    for event in events {
        match event {
            DrillEvent::On(name, event) => {
                let interface = interfaces.entry(name).or_default();
                interface.apply(event, &mut findings);
            }
            DrillEvent::Restored(loss) => {
                for (name, interface) in &mut interfaces {
                    interface.restore(loss, loss.of(name), &mut findings);
                }
            }
        }
    }
    for (name, mut interface) in interfaces {
        interface.end();
        let violations = interface
            .broken
            .into_iter()
            .map(|(rule, text)| DrillViolation {
                rule,
                interface: name.clone(),
                text,
            });
        findings.violations.extend(violations);
    }
    findings
}

struct DrillMessageState {
    sender: Name,
    number: u64,
    digest: Digest,
    has_arrived: bool,
    /// The message's sequence in the uncommitted tail of a recovery, if it was there.
    tail_sequence: Option<u64>,
    /// The message's sequence, once observed. This field and those below are reset when a restore loses the message.
    sequence: Option<u64>,
    is_stored: bool,
    /// For each stage name: the idempotency key, and how many restores had happened when the key was last used.
    keys: BTreeMap<Name, (Uuid, u32)>,
}

#[derive(Default)]
struct DrillInterfaceChecker {
    broken: Vec<(DrillRule, String)>,
    messages: BTreeMap<Uuid, DrillMessageState>,
    by_sequence: BTreeMap<u64, Uuid>,
    /// Maps each idempotency key to the (message id, stage) that used it.
    effects: BTreeMap<Uuid, (Uuid, Name)>,
    /// The idempotency keys of lost messages, which must not be used again.
    retired_keys: BTreeSet<Uuid>,
    /// For each sender: (highest message number ever stored, last number stored since the latest restore).
    numbers: BTreeMap<Name, (u64, u64)>,
    /// The receiver's stored position, as (incarnation, sequence).
    position: (u32, u64),
    epoch: u64,
    archived: u64,
    restores: u32,
    last_restore: Option<RestoreConstraints>,
}

/// The facts about an interface's latest restore against which later events are checked.
struct RestoreConstraints {
    old_incarnation: u32,
    incarnation: u32,
    branch_point: u64,
    last_sequence: u64,
    /// The highest epoch observed before the restore.
    old_epoch: u64,
    ingest_held: bool,
    delivery_held: bool,
    received_through: u64,
}

impl DrillInterfaceChecker {
    fn require(&mut self, holds: bool, rule: DrillRule, text: fmt::Arguments<'_>) {
        if !holds {
            self.broken.push((rule, text.to_string()));
        }
    }

    fn apply(&mut self, event: &InterfaceEvent, findings: &mut DrillFindings) {
        self.check_against_restore(event, findings);
        match *event {
            InterfaceEvent::Sent {
                message_id,
                ref sender,
                number,
                digest,
            } => {
                findings.messages += 1;
                let message = DrillMessageState {
                    sender: sender.clone(),
                    number,
                    digest,
                    has_arrived: false,
                    tail_sequence: None,
                    sequence: None,
                    is_stored: false,
                    keys: BTreeMap::new(),
                };
                self.messages.insert(message_id, message);
            }
            InterfaceEvent::Accepted {
                message_id,
                sequence,
                ..
            } => self.record_sequence(message_id, sequence),
            InterfaceEvent::Worked {
                message_id,
                sequence,
                ref stage,
                key,
            } => {
                self.record_sequence(message_id, sequence);
                self.record_effect(message_id, stage, key, findings);
            }
            InterfaceEvent::Delivered {
                message_id,
                incarnation,
                sequence,
                epoch,
                digest,
                stored,
            } => {
                self.record_sequence(message_id, sequence);
                self.epoch = self.epoch.max(epoch);
                if stored {
                    self.position = (incarnation, sequence);
                    self.store(message_id, digest, findings);
                }
            }
            InterfaceEvent::Archived { sequence } => self.archived = self.archived.max(sequence),
            _ => {}
        }
    }

    /// Checks an event against the rules that apply only after a restore. Does nothing before the first restore.
    fn check_against_restore(&mut self, event: &InterfaceEvent, findings: &mut DrillFindings) {
        let Some(mut restore) = self.last_restore.take() else {
            return;
        };
        let position = self.position;
        let mut require = |holds, rule| self.require(holds, rule, format_args!("{event:?}"));
        match *event {
            InterfaceEvent::Accepted { duplicate, .. } => {
                require(
                    duplicate || !restore.ingest_held,
                    DrillRule::NothingWhileHeld,
                );
            }
            InterfaceEvent::Worked { .. } => {
                require(!restore.delivery_held, DrillRule::NothingWhileHeld)
            }
            InterfaceEvent::Delivered {
                incarnation,
                sequence,
                epoch,
                ..
            } => {
                require(!restore.delivery_held, DrillRule::NothingWhileHeld);
                require(
                    sequence > restore.received_through,
                    DrillRule::DeliveredOnce,
                );
                let is_new = incarnation == restore.incarnation && epoch > restore.old_epoch;
                require(is_new, DrillRule::EpochsRise);
            }
            InterfaceEvent::Inspected {
                last_sequence,
                held,
                ahead,
            } => {
                let is_unchanged = last_sequence == restore.last_sequence;
                require(held && is_unchanged, DrillRule::NothingWhileHeld);
                // Whether a position hold is expected is known only if the receiver stored a position in the old
                // incarnation. Otherwise the receiver may have presented any of that incarnation's checkpoints.
                if position.0 == restore.old_incarnation {
                    let expected = (position.1 > restore.branch_point).then_some(position.1);
                    require(ahead == expected, DrillRule::ReceiversAheadAreHeld);
                }
                if ahead.is_some() {
                    findings.receivers_ahead += 1;
                }
            }
            InterfaceEvent::ReleasingIngest => restore.ingest_held = false,
            InterfaceEvent::ReleasingDelivery => restore.delivery_held = false,
            InterfaceEvent::MarkedReceived { sequence } => restore.received_through = sequence,
            InterfaceEvent::Sent { .. } | InterfaceEvent::Archived { .. } => {}
        }
        self.last_restore = Some(restore);
    }

    /// Records that a message was observed with this sequence, and checks that neither was paired differently before.
    fn record_sequence(&mut self, message_id: Uuid, sequence: u64) {
        let Some(message) = self.messages.get_mut(&message_id) else {
            let text = format!("{message_id} at {sequence} was never sent");
            return self.broken.push((DrillRule::EveryMessageArrives, text));
        };
        let first = *message.sequence.get_or_insert(sequence);
        let owner = *self.by_sequence.entry(sequence).or_insert(message_id);
        self.require(
            first == sequence && owner == message_id,
            DrillRule::SequencesAreKept,
            format_args!(
                "{message_id}, first seen at {first}, is at {sequence}, which was {owner}"
            ),
        );
    }

    fn record_effect(
        &mut self,
        message_id: Uuid,
        stage: &Name,
        key: Uuid,
        findings: &mut DrillFindings,
    ) {
        let Some(message) = self.messages.get_mut(&message_id) else {
            return;
        };
        let earlier = message.keys.insert(stage.clone(), (key, self.restores));
        let (earlier_key, restores) = earlier.unwrap_or((key, self.restores));
        if earlier_key == key && restores < self.restores {
            findings.keys_kept += 1;
        }
        self.require(
            earlier_key == key,
            DrillRule::EffectsHappenOnce,
            format_args!("{stage} of {message_id} had the key {earlier_key}, and then {key}"),
        );
        let effect = (message_id, stage.clone());
        let owner = self.effects.entry(key).or_insert(effect.clone()).clone();
        self.require(
            owner == effect,
            DrillRule::EffectsHappenOnce,
            format_args!("{effect:?} got the key of {owner:?}"),
        );
        self.require(
            !self.retired_keys.contains(&key),
            DrillRule::EffectsHappenOnce,
            format_args!("{effect:?} got a key from beyond the shared history"),
        );
    }

    fn store(&mut self, message_id: Uuid, digest: Digest, findings: &mut DrillFindings) {
        let Some(message) = self.messages.get_mut(&message_id) else {
            return;
        };
        let expected = message.digest;
        let number = message.number;
        let was_stored = std::mem::replace(&mut message.is_stored, true);
        let had_arrived = std::mem::replace(&mut message.has_arrived, true);
        if had_arrived && !was_stored {
            findings.repeated += 1;
        }
        let numbers = self.numbers.entry(message.sender.clone()).or_default();
        let (highest, last) = std::mem::replace(numbers, (numbers.0.max(number), number));
        self.require(
            digest == expected,
            DrillRule::PayloadsAreTheirOwn,
            format_args!("{message_id} arrived as {digest} instead of {expected}"),
        );
        self.require(
            !was_stored,
            DrillRule::DeliveredOnce,
            format_args!("{message_id} was stored twice"),
        );
        self.require(
            was_stored || (last < number && number <= highest + 1),
            DrillRule::OrderHolds,
            format_args!("number {number} followed {last}; the highest before was {highest}"),
        );
    }

    fn restore(&mut self, loss: &Loss, kept: Option<&InterfaceLoss>, findings: &mut DrillFindings) {
        let Some(kept) = kept else {
            let text = "the interface was not restored".to_owned();
            return self.broken.push((DrillRule::ArchiveIsRestored, text));
        };
        let archived = std::mem::take(&mut self.archived);
        let last_sequence = kept.last_sequence;
        self.require(
            archived <= last_sequence,
            DrillRule::ArchiveIsRestored,
            format_args!("{archived} messages were archived, and {last_sequence} restored"),
        );
        let previous = self.last_restore.as_ref().map_or(0, |it| it.incarnation);
        let previous = previous.max(loss.old_incarnation);
        self.require(
            loss.incarnation > previous,
            DrillRule::EpochsRise,
            format_args!("incarnation {} followed {previous}", loss.incarnation),
        );
        for (sequence, message_id) in self.by_sequence.split_off(&(kept.shared_sequence + 1)) {
            if let Some(message) = self.messages.get_mut(&message_id) {
                (message.sequence, message.is_stored) = (None, false);
                let keys = std::mem::take(&mut message.keys).into_values();
                self.retired_keys.extend(keys.map(|(key, _)| key));
                message.tail_sequence = (sequence <= last_sequence).then_some(sequence);
                if sequence > last_sequence {
                    findings.lost += 1;
                }
            }
        }
        for (_, last) in self.numbers.values_mut() {
            *last = 0;
        }
        self.restores += 1;
        self.last_restore = Some(RestoreConstraints {
            old_incarnation: loss.old_incarnation,
            incarnation: loss.incarnation,
            branch_point: kept.branch_point,
            last_sequence,
            old_epoch: self.epoch,
            ingest_held: true,
            delivery_held: true,
            received_through: 0,
        });
    }

    fn end(&mut self) {
        for (message_id, message) in &self.messages {
            // A message in a recovery's uncommitted tail (beyond the last sequence that both histories certainly share)
            // keeps its sequence without being observed again, unless another message turns out to have that sequence.
            let in_tail = message
                .tail_sequence
                .filter(|it| !self.by_sequence.contains_key(it));
            let text = match (message.has_arrived, message.sequence.or(in_tail)) {
                (true, Some(_)) => continue,
                (true, None) => format!("{message_id} was lost and not accepted again"),
                (false, sequence) => format!("{message_id} at {sequence:?} never arrived"),
            };
            self.broken.push((DrillRule::EveryMessageArrives, text));
        }
    }
}
