//! Finds the problems of one interface. The cost grows with the number of held keys and of messages that failed in
//! outages, but not with the number of other messages or dead letters.

use super::cause::{FindingReason, ProblemId, severity_of};
use super::delays::HeadMessage;
use super::outages::{Casualties, OutagePart};
use super::standstills::Standstills;
use crate::ids::{DestinationKey, MessageRef};
use crate::leader::LeaderView;
use ordo_core::limits::TRIES_MAX;
use ordo_core::{
    Blocker, DeadLetterKey, DeadLetterPlace, DeliveryTry, DependencyId, Destination,
    DestinationNumber, Interface, Sequence, Slot, TryKind,
};
use ordo_wire::v1::{self, ProblemDetail, ProblemKind, Severity};

/// How long a condition that is usually transient must last before it is reported as a problem.
const GRACE_MS: u64 = 5_000;
/// How long a worker or consumer must be missing before that is reported as a problem. This covers a restart, and the
/// 10 s that consumers take to discover an interface.
const CLIENT_GRACE_MS: u64 = 20_000;
/// How long a JMS bridge's lock may be vacant before the bridge is reported as down. A standby takes over within this
/// time.
const LOCK_VACANT_MS: u64 = 15_000;
/// How long a receiver's position store may be unreadable before that is reported. This covers a restart of the
/// receiver's database.
const UNREADABLE_MS: u64 = 20_000;
/// Maximum number of multipart orders that are examined to find the earliest expiry.
const ORDERS_EXAMINED_MAX: usize = 100;
/// The start of the name of a destination that only gets copies, so that no live message waits for it.
pub(super) const SHADOW_PREFIX: &str = "shadow-";

/// A problem as it affects one interface. Findings with the same `id` are merged across interfaces.
#[derive(Clone, Debug)]
pub(super) struct InterfaceFinding {
    /// The id of the problem that this finding belongs to. Set by `SurveyRow::identify`.
    pub(super) id: ProblemId,
    pub(super) kind: ProblemKind,
    pub(super) place: Option<DeadLetterPlace>,
    pub(super) reason: FindingReason,
    /// When the condition began, in milliseconds since 1970; 0 if unknown.
    pub(super) since_ms: u64,
    pub(super) waiting: u64,
    pub(super) count: u64,
    /// An upper bound on when the dead letters that this finding counts failed, in milliseconds since 1970.
    pub(super) last_failed_at_ms: u64,
    /// The sequence of the message that blocks the later messages, and the turn that an operator's decision about that
    /// message must name.
    pub(super) head: (Sequence, u32),
    /// The later message that a look-ahead tries in place of `head`, if any.
    pub(super) tried_ahead: Option<Sequence>,
    /// The messages that caused key holds or are affected by an outage. Sorted once the finding has its id.
    pub(super) members: Vec<AffectedMessage>,
    pub(super) outage: Option<Box<OutagePart>>,
    /// The stage or receiver that hangs, or at which messages wait for evidence. For late messages, the receiver that
    /// delays them, if the consumer has given a receiver name.
    pub(super) dependency: Option<DependencyId>,
    /// Number of the finding's held keys whose hold began with a rejection.
    pub(super) rejected: u64,
    /// The portions of the fields `count` and `waiting` that are due to an outage. Those messages are not listed in the
    /// field `members`.
    pub(super) count_in_outage: u64,
    pub(super) waiting_in_outage: u64,
    /// True if this finding is about a hold on a message that is already counted in the problem reported for a failing
    /// dependency.
    pub(super) is_symptom: bool,
    /// True if the receiver itself replied that it is unavailable, as opposed to not replying.
    pub(super) has_answered: bool,
    pub(super) detail: ProblemDetail,
}

/// A message that a finding counts, and that an operator's command for the problem acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AffectedMessage {
    /// The generation of the key hold that this message has caused; 0 for none.
    pub(crate) generation: u64,
    pub(crate) at: DeadLetterKey,
}

/// The inputs needed to find the problems of one interface.
pub(super) struct InterfaceExamination<'a> {
    pub(super) interface: &'a Interface,
    pub(super) view: &'a LeaderView<'a>,
    pub(super) standstills: &'a Standstills,
    pub(super) casualties: &'a Casualties,
    /// The cluster-wide dead letter cap halts the interface's ingest if it has more dead letters than this.
    pub(super) dead_letters_allowed: u64,
    /// Maximum number of dead letter groups, and of groups of held keys, that are reported separately.
    pub(super) groups_max: usize,
}

impl InterfaceFinding {
    pub(super) fn new(kind: ProblemKind, since_ms: u64, waiting: u64) -> Self {
        Self {
            id: ProblemId::default(),
            kind,
            place: None,
            reason: FindingReason::None,
            since_ms,
            waiting,
            count: 0,
            last_failed_at_ms: 0,
            head: (Sequence::ZERO, 0),
            tried_ahead: None,
            members: Vec::new(),
            outage: None,
            dependency: None,
            rejected: 0,
            count_in_outage: 0,
            waiting_in_outage: 0,
            is_symptom: false,
            has_answered: false,
            detail: ProblemDetail::Unspecified,
        }
    }

    pub(super) const fn severity(&self) -> Severity {
        // The sender's other messages are still accepted.
        if matches!(self.detail, ProblemDetail::Oversized) {
            Severity::Warning
        } else {
            severity_of(self.kind)
        }
    }

    fn because(self, reason: &str) -> Self {
        let reason = FindingReason::Text(reason.into());
        Self { reason, ..self }
    }

    pub(super) fn detailed(self, detail: ProblemDetail) -> Self {
        Self { detail, ..self }
    }

    pub(super) fn counting(self, count: u64) -> Self {
        Self { count, ..self }
    }
}

/// Describes which sequences a receiver that is behind has lost, and which of their payloads are no longer kept.
/// Returns `None` if the receiver is not behind.
pub(crate) fn missing_text(interface: &Interface, destination: &Destination) -> Option<String> {
    let (first, last) = destination.missing()?.into_inner();
    let forgotten = interface.bodies_forgotten_through.0;
    let not_kept = if forgotten >= last {
        ", whose payloads are not kept".to_owned()
    } else if forgotten >= first {
        format!(", and the payloads through {forgotten} are not kept")
    } else {
        String::new()
    };
    Some(format!(
        "the receiver lacks sequences {first} to {last}{not_kept}"
    ))
}

impl InterfaceExamination<'_> {
    /// Returns all findings for the interface, with causes listed before their symptoms.
    pub(super) fn findings(&self) -> Vec<InterfaceFinding> {
        let interface = self.interface;
        if let Some(invariant) = interface.quarantined() {
            let quarantine = interface.quarantine.as_deref();
            let since_ms = quarantine.map_or(0, |quarantine| self.view.time_ms(quarantine.at));
            let finding =
                InterfaceFinding::new(ProblemKind::Quarantined, since_ms, self.undelivered());
            return vec![finding.because(invariant)];
        }
        let mut found = Vec::new();
        found.extend(self.restore_hold());
        found.extend(self.vacant_lock());
        found.extend(self.outages());
        found.extend(self.unproven_failures());
        found.extend(self.blocked_head());
        self.add_repairs(&mut found);
        found.extend(self.suspect_messages());
        found.extend(self.suspended_stages());
        for (number, destination) in interface.numbered_destinations() {
            found.extend(self.operator_holds(number, destination));
            found.extend(self.destination_finding(number, destination));
            found.extend(self.late_rejections(number, destination));
            found.extend(self.unmatched_rejections(number, destination));
            found.extend(self.overdue_replies(number, destination));
            found.extend(self.two_receivers(number));
        }
        self.add_hangs(&mut found);
        self.add_delays(&mut found);
        for finding in found.iter_mut().filter(|finding| finding.waiting > 0) {
            if let Some(DeadLetterPlace::Destination(number)) = finding.place {
                finding.tried_ahead = interface.look_ahead_try(number);
                // Sequences for other destinations decide whether this one is stuck, but no message waits in them.
                let checkpoint = interface.destinations[usize::from(number.0)].checkpoint;
                if checkpoint.0 + finding.waiting == interface.watermark.0 {
                    finding.waiting = interface.waiting_for(number);
                }
            }
        }
        found.extend(self.dead_letter_cap());
        found.extend(self.full_window_or_backlog());
        found.extend(self.refused_sender());
        self.add_dead_letters(&mut found);
        found.extend(self.expired_orders());
        found.extend(self.silence());
        if interface.config.paused && interface.window() > 0 {
            found.push(InterfaceFinding::new(
                ProblemKind::Paused,
                0,
                interface.window(),
            ));
        }
        found
    }

    fn undelivered(&self) -> u64 {
        self.interface.window() + self.interface.backlog()
    }

    fn ms_since(&self, at_ms: u64) -> u64 {
        self.view.wall_time.0.saturating_sub(at_ms)
    }

    pub(super) fn has_lasted(&self, finding: &InterfaceFinding) -> bool {
        let grace_ms = match (finding.kind, finding.detail) {
            (ProblemKind::NoConsumer, _) => CLIENT_GRACE_MS,
            // No grace period applies, because the relay has already timed the shortage of connections. Each individual
            // message may wait only briefly during such a shortage.
            (_, ProblemDetail::ConnectionLimit) => 0,
            _ => GRACE_MS,
        };
        self.ms_since(finding.since_ms) >= grace_ms
    }

    fn restore_hold(&self) -> Option<InterfaceFinding> {
        let interface = self.interface;
        let held = |waiting| InterfaceFinding::new(ProblemKind::RestoreHold, 0, waiting);
        match (interface.is_ingest_held(), interface.is_delivery_held()) {
            (false, false) => None,
            (true, false) => Some(held(0).because("ingest")),
            (true, true) => Some(held(self.undelivered()).because("ingest and delivery")),
            (false, true) => Some(
                held(self.undelivered())
                    .because("delivery")
                    .detailed(ProblemDetail::OnlyDelivery),
            ),
        }
    }

    fn add_repairs(&self, found: &mut Vec<InterfaceFinding>) {
        let interface = self.interface;
        let repairs = &interface.repairs;
        let held_back = |destination: &Destination| {
            interface.repair_hold(destination).map_or(0, |_| {
                interface
                    .last_sequence
                    .0
                    .saturating_sub(destination.checkpoint.0)
            })
        };
        let waiting = || {
            interface
                .destinations
                .iter()
                .map(held_back)
                .max()
                .unwrap_or(0)
        };
        if let Some((id, _)) = repairs.current() {
            let holds = interface
                .destinations
                .iter()
                .filter_map(|destination| interface.repair_hold(destination));
            let since = repairs
                .open
                .stored
                .as_ref()
                .map(|stored| stored.since)
                .or(holds.map(|hold| hold.since).max());
            let since_ms = since.map_or(0, |at| self.view.time_ms(at));
            found.push(
                InterfaceFinding::new(ProblemKind::RepairUnfinished, since_ms, waiting())
                    .because(id),
            );
        } else if let Some(check) = &repairs.open.check {
            let since_ms = self.view.time_ms(check.since);
            if !check.is_current {
                return found.push(InterfaceFinding::new(
                    ProblemKind::RepairUnchecked,
                    since_ms,
                    waiting(),
                ));
            }
            for (name, count) in &check.verdict.counts {
                let number = interface.config.destination_number(name);
                let waiting = number
                    .and_then(|number| interface.destination(number))
                    .map_or(0, held_back);
                found.push(InterfaceFinding {
                    place: number.map(DeadLetterPlace::Destination),
                    ..InterfaceFinding::new(ProblemKind::RepairDiffers, since_ms, waiting)
                        .counting(*count)
                });
            }
        }
    }

    /// Reports a first unreleased message that is blocked by a stage without workers, or by a failure hold.
    fn blocked_head(&self) -> Option<InterfaceFinding> {
        let interface = self.interface;
        let sequence = interface.watermark.next();
        let slot = interface.slot(sequence)?;
        let finding = match interface.blockers(self.view.cluster_time()).next() {
            Some(Blocker::FailureHold { .. }) => self.held_head(sequence, slot),
            None | Some(Blocker::Excused) if !slot.status.is_final() => {
                self.head_in_stage(sequence, slot)?
            }
            _ => return None,
        };
        Some(InterfaceFinding {
            place: Some(DeadLetterPlace::Stage(slot.stage)),
            head: (sequence, slot.turn.0),
            ..finding
        })
    }

    fn head_in_stage(&self, sequence: Sequence, slot: &Slot) -> Option<InterfaceFinding> {
        let interface = self.interface;
        let view = self.view;
        let since_ms = view.time_ms(slot.last_progress());
        if self.ms_since(since_ms) < CLIENT_GRACE_MS {
            return None;
        }
        let message = MessageRef {
            interface: interface.id,
            sequence,
        };
        let stage = interface.stage_name(slot.stage);
        (!view.is_assigned(message) && view.lacks_workers(stage, &interface.name))
            .then(|| InterfaceFinding::new(ProblemKind::NoWorkers, since_ms, interface.window()))
    }

    fn held_head(&self, sequence: Sequence, slot: &Slot) -> InterfaceFinding {
        let interface = self.interface;
        let now_ms = interface.time_ms(self.view.cluster_time());
        let since_ms = slot.details.as_deref().map_or(0, |details| {
            let held_ms = now_ms.saturating_sub(details.failed_at_ms);
            self.view.wall_time.0.saturating_sub(held_ms)
        });
        let key = DeadLetterKey::of(sequence);
        let dead_letter = interface.dead_letters.get(key);
        let group = dead_letter.map(|dead_letter| dead_letter.group().id(&interface.config));
        InterfaceFinding {
            reason: group.map_or(FindingReason::None, |group| {
                FindingReason::DeadLetter(key, group)
            }),
            ..InterfaceFinding::new(ProblemKind::HeadHeld, since_ms, interface.window())
        }
    }

    fn suspect_messages(&self) -> impl Iterator<Item = InterfaceFinding> {
        let interface = self.interface;
        interface.stages.keys().filter_map(move |stage| {
            let suspect = interface.suspect_message(*stage)?;
            let across_interfaces = interface
                .suspect_in(*stage)
                .map(|(_, trouble)| &trouble.reason);
            let since_ms = self.view.time_ms(suspect.since);
            let waiting = interface.last_sequence.0 - suspect.sequence.0 + 1;
            let finding =
                InterfaceFinding::new(ProblemKind::MessageSuspendsStage, since_ms, waiting);
            self.has_lasted(&finding).then_some(InterfaceFinding {
                place: Some(DeadLetterPlace::Stage(*stage)),
                head: (suspect.sequence, interface.slot(suspect.sequence)?.turn.0),
                ..finding.because(suspect.reason.as_ref().or(across_interfaces)?)
            })
        })
    }

    fn suspended_stages(&self) -> impl Iterator<Item = InterfaceFinding> {
        let interface = self.interface;
        let waiting = self.interface.window();
        let is_blocking = waiting > 0 && !interface.is_work_stopped();
        let outages = interface.suspended_stages().filter_map(move |number| {
            if !is_blocking || interface.suspect_in(number).is_some() {
                return None;
            }
            let outage = interface.outage(number)?;
            let since_ms = self.view.time_ms(outage.since);
            let finding = InterfaceFinding::new(ProblemKind::StageSuspended, since_ms, waiting);
            Some(InterfaceFinding {
                place: Some(DeadLetterPlace::Stage(number)),
                ..finding.because(&outage.reason)
            })
        });
        outages.filter(move |finding| self.has_lasted(finding))
    }

    /// Reports each operator hold of a destination, even if no message waits, so that no hold is forgotten.
    fn operator_holds(
        &self,
        number: DestinationNumber,
        destination: &Destination,
    ) -> impl Iterator<Item = InterfaceFinding> {
        let watermark = self.interface.watermark;
        let checkpoint = destination.checkpoint;
        let waiting = watermark.0.saturating_sub(checkpoint.0);
        self.interface
            .holds_of_operators(destination)
            .map(move |hold| {
                let since_ms = self.view.time_ms(hold.since);
                InterfaceFinding {
                    place: Some(DeadLetterPlace::Destination(number)),
                    head: (checkpoint.next(), destination.turn.0),
                    ..InterfaceFinding::new(ProblemKind::OperatorHold, since_ms, waiting)
                        .because(&hold.reason)
                }
            })
    }

    /// Reports a JMS bridge as down if its lock has had no holder for `LOCK_VACANT_MS`. If the vacancy began below
    /// feature level 5 or with a restore, its start is unknown, so the bridge is reported at once.
    fn vacant_lock(&self) -> Option<InterfaceFinding> {
        let interface = self.interface;
        let lock = interface
            .destinations
            .first()
            .filter(|destination| destination.holder.is_none() && interface.is_bridge_lock())?;
        let has_had_holder =
            lock.epoch > interface.incarnation.first_epoch() || !interface.branches().is_empty();
        let since = Some(lock.extension.vacant_since).filter(|at| at.0 > 0);
        let since_ms = since.map_or(0, |at| self.view.time_ms(at));
        (has_had_holder && self.ms_since(since_ms) >= LOCK_VACANT_MS)
            .then(|| InterfaceFinding::new(ProblemKind::BridgeDown, since_ms, 0))
    }

    fn destination_finding(
        &self,
        number: DestinationNumber,
        destination: &Destination,
    ) -> Option<InterfaceFinding> {
        let interface = self.interface;
        let waiting = interface.watermark.0;
        let waiting = waiting.saturating_sub(destination.checkpoint.0);
        let last_try_ms = destination
            .tries
            .last()
            .map_or(0, |tried| self.view.time_ms(tried.at));
        let held = || {
            InterfaceFinding::new(ProblemKind::DestinationHeld, last_try_ms, waiting)
                .because(&destination.reason)
        };
        let finding = match interface
            .blockers_at(number, self.view.cluster_time())
            .next()
        {
            Some(Blocker::ReceiverAhead) => {
                InterfaceFinding::new(ProblemKind::ReceiverAhead, 0, waiting)
            }
            Some(Blocker::ReceiverBehind) => {
                InterfaceFinding::new(ProblemKind::ReceiverBehind, last_try_ms, waiting)
                    .because(&missing_text(interface, destination)?)
            }
            Some(Blocker::FailureHold { .. }) => held(),
            Some(Blocker::ConsumerHold) => held().detailed(ProblemDetail::ConsumerHold),
            _ if waiting == 0 => self.unknown_position(number)?,
            // These belong to the problem of the hold, the repair or the receiver.
            Some(
                Blocker::RestoreHold | Blocker::Repair | Blocker::OperatorHold | Blocker::Excused,
            ) => return None,
            blocker => self
                .delayed_destination(number, destination, blocker, waiting)
                .filter(|finding| self.has_lasted(finding))?,
        };
        Some(InterfaceFinding {
            place: Some(DeadLetterPlace::Destination(number)),
            head: (destination.checkpoint.next(), destination.turn.0),
            ..finding
        })
    }

    /// Reports a destination with nothing to deliver whose receiver may have lost messages: its position looks too low,
    /// or cannot be read.
    fn unknown_position(&self, number: DestinationNumber) -> Option<InterfaceFinding> {
        let key = DestinationKey {
            interface: self.interface.id,
            destination: number,
        };
        if self.view.is_position_doubted(key) {
            return Some(InterfaceFinding::new(ProblemKind::DeliveryStuck, 0, 0).because(
                "its receiver seems to have lost messages, and its position is being read again",
            ));
        }
        let lasted_ms = self
            .view
            .position_unreadable_ms(key)
            .filter(|ms| *ms >= UNREADABLE_MS)?;
        let since_ms = self.view.wall_time.0.saturating_sub(lasted_ms);
        Some(InterfaceFinding::new(ProblemKind::DeliveryStuck, since_ms, 0).because("its position store cannot be read, so lost messages would go unnoticed; check the receiver's database"))
    }

    fn two_receivers(&self, number: DestinationNumber) -> Option<InterfaceFinding> {
        let conflict = self.view.receiver_conflict(self.interface, number)?;
        Some(InterfaceFinding {
            place: Some(DeadLetterPlace::Destination(number)),
            ..InterfaceFinding::new(ProblemKind::ReceiversDiffer, 0, 0).because(conflict)
        })
    }

    fn late_rejections(
        &self,
        number: DestinationNumber,
        destination: &Destination,
    ) -> Option<InterfaceFinding> {
        let replies = &destination.extension.replies;
        let count = Some(replies.late_rejections()).filter(|count| *count > 0)?;
        let oldest = replies.late.first();
        let since_ms = oldest.map_or(0, |(_, at)| self.view.time_ms(*at));
        let finding = InterfaceFinding::new(ProblemKind::RejectedLate, since_ms, 0).counting(count);
        Some(InterfaceFinding {
            place: Some(DeadLetterPlace::Destination(number)),
            head: (oldest.map_or(Sequence::ZERO, |(sequence, _)| *sequence), 0),
            ..finding.because(&replies.late_reason)
        })
    }

    fn unmatched_rejections(
        &self,
        number: DestinationNumber,
        destination: &Destination,
    ) -> Option<InterfaceFinding> {
        let open = destination.extension.replies.unmatched.as_ref()?;
        let finding = InterfaceFinding::new(
            ProblemKind::RejectionUnmatched,
            self.view.time_ms(open.since),
            0,
        );
        Some(InterfaceFinding {
            place: Some(DeadLetterPlace::Destination(number)),
            ..finding.counting(open.count).because(&open.reason)
        })
    }

    fn overdue_replies(
        &self,
        number: DestinationNumber,
        destination: &Destination,
    ) -> Option<InterfaceFinding> {
        let awaited = destination.awaited()?;
        let clock = self.view.reply_clock(destination);
        let count = awaited.overdue(clock);
        let oldest = awaited.listed_overdue(clock).next();
        let mut finding = InterfaceFinding::new(ProblemKind::ReplyOverdue, 0, 0).counting(count);
        if let Some(first) = awaited.extension.missing.first() {
            finding = finding.because(&format!(
                "the first is #{first}; it was asked for a reply or has answered such messages before (see send.answers), or has reset their connection"
            ));
        }
        (count > 0).then(|| InterfaceFinding {
            place: Some(DeadLetterPlace::Destination(number)),
            head: (oldest.unwrap_or_default(), 0),
            ..finding
        })
    }

    /// Reports why a destination that is not held makes no progress.
    fn delayed_destination(
        &self,
        number: DestinationNumber,
        destination: &Destination,
        blocker: Option<Blocker>,
        waiting: u64,
    ) -> Option<InterfaceFinding> {
        let interface = self.interface;
        let view = self.view;
        let head = destination.checkpoint.next();
        let place = DeadLetterPlace::Destination(number);
        let due_ms = HeadMessage {
            place,
            sequence: head,
        }
        .due_ms(interface, view)?;
        if blocker == Some(Blocker::DeadLetterLimit) {
            return Some(InterfaceFinding::new(
                ProblemKind::DeadLetterCap,
                due_ms,
                waiting,
            ));
        }
        if blocker == Some(Blocker::NoConsumer) {
            let kind = if interface
                .destination_name(number)
                .starts_with(SHADOW_PREFIX)
            {
                ProblemKind::ShadowUnread
            } else {
                ProblemKind::NoConsumer
            };
            let finding = InterfaceFinding::new(kind, due_ms, waiting);
            return Some(match view.why_unserved(interface, number) {
                Some(why) => finding.because(why),
                None => finding,
            });
        }
        if blocker == Some(Blocker::Suspect) {
            let (_, trouble) = interface.suspect_at(number)?;
            let kind = ProblemKind::MessageSuspendsDestination;
            return Some(
                InterfaceFinding::new(kind, view.time_ms(trouble.since), waiting)
                    .because(&trouble.reason),
            );
        }
        // An excused failure is recorded like `unavailable`, and stays the last try while the next one is under way.
        let standing = &destination.extension.standing;
        let is_excused = standing.excused.is_some() && standing.unavailable.is_none();
        if let Some((kind, since_ms)) = failing_since(&destination.tries, due_ms, view)
            && !(is_excused && kind == ProblemKind::DestinationUnreachable)
        {
            return Some(InterfaceFinding {
                has_answered: standing.has_answered,
                ..InterfaceFinding::new(kind, since_ms, waiting).because(&destination.reason)
            });
        }
        let (detail, delay) = self.reported_delay(number)?;
        Some(
            InterfaceFinding::new(ProblemKind::DeliveryStuck, due_ms, waiting)
                .because(delay)
                .detailed(detail),
        )
    }

    fn dead_letter_cap(&self) -> Option<InterfaceFinding> {
        let interface = self.interface;
        let is_blocked =
            interface.blockers(self.view.cluster_time()).next() == Some(Blocker::DeadLetterLimit);
        let is_halted = interface.dead_letters.capped_len() as u64 > self.dead_letters_allowed;
        let waiting = if is_blocked { interface.window() } else { 0 };
        (is_blocked || is_halted || interface.dead_letters_full())
            .then(|| InterfaceFinding::new(ProblemKind::DeadLetterCap, 0, waiting))
    }

    /// Reports a full window or backlog. The condition is timed from the last accepted message, so back-pressure that
    /// still lets messages through is not reported.
    fn full_window_or_backlog(&self) -> Option<InterfaceFinding> {
        let interface = self.interface;
        let config = &self.interface.config;
        let (kind, waiting) = if interface.backlog() >= config.backlog {
            (ProblemKind::BacklogFull, interface.backlog())
        } else if interface.window() >= u64::from(config.window) {
            (ProblemKind::WindowFull, interface.window())
        } else {
            return None;
        };
        let newest = interface.slot(interface.last_sequence)?;
        let since_ms = self.view.time_ms(newest.accepted_at);
        Some(InterfaceFinding::new(kind, since_ms, waiting))
            .filter(|finding| self.has_lasted(finding))
    }

    /// Reports a sender whose messages are being refused, for a reason that no other kind of problem covers.
    fn refused_sender(&self) -> Option<InterfaceFinding> {
        let interface = self.interface;
        let config = &self.interface.config;
        let admitted = self.view.admission?.of(interface.id)?;
        let (reason, lasting) = admitted.ongoing_refusal()?;
        let is_halted = interface.dead_letters.capped_len() as u64 > self.dead_letters_allowed;
        let (detail, state) = match reason {
            v1::Reason::Paused if interface.forwarding => {
                (ProblemDetail::NotSwitchedOver, "switched back")
            }
            v1::Reason::Paused if interface.first_sequence_pending => (
                ProblemDetail::NotSwitchedOver,
                "waiting for its first sequence",
            ),
            v1::Reason::Paused if config.paused => (ProblemDetail::Closed, "paused"),
            v1::Reason::Paused if config.draining => (ProblemDetail::Closed, "draining"),
            v1::Reason::NodeFull if !is_halted => (ProblemDetail::Unspecified, "short of capacity"),
            v1::Reason::TooLarge => (
                ProblemDetail::Oversized,
                &*format!(
                    "limited to {} bytes by the gateway's inbound.payload_bytes and to {} by --payload-max,",
                    admitted.gateway_bytes_max(),
                    config.payload_bytes_max
                ),
            ),
            _ => return None,
        };
        let lasting_ms = u64::try_from(lasting.as_millis()).ok()?;
        let since_ms = self.view.wall_time.0.saturating_sub(lasting_ms);
        Some(
            InterfaceFinding::new(ProblemKind::SenderRefused, since_ms, 0)
                .because(state)
                .detailed(detail),
        )
    }

    fn expired_orders(&self) -> Option<InterfaceFinding> {
        let count = self.interface.expired_orders as u64;
        (count > 0).then(|| {
            let orders = self.interface.orders.values().take(ORDERS_EXAMINED_MAX);
            let since = orders.filter_map(|order| order.row.expired_at).min();
            let since_ms = since.map_or(0, |at| self.view.time_ms(at));
            InterfaceFinding::new(ProblemKind::OrdersExpired, since_ms, 0).counting(count)
        })
    }

    fn silence(&self) -> Option<InterfaceFinding> {
        let silent_for = self.interface.silent_for(|at| self.view.age_ms(at))?;
        let silent_ms = u64::try_from(silent_for.as_millis()).ok()?;
        let since_ms = self.view.wall_time.0.saturating_sub(silent_ms);
        Some(InterfaceFinding::new(ProblemKind::Silent, since_ms, 0))
    }
}

/// Returns the kind of problem that a head's failed delivery tries amount to, and when they began. If the first try may
/// have been dropped from the bounded list `tries`, `due_ms`, the time at which the message became due, stands in for
/// it.
fn failing_since(
    tries: &[DeliveryTry],
    due_ms: u64,
    view: &LeaderView<'_>,
) -> Option<(ProblemKind, u64)> {
    let kind = match tries.last()?.kind {
        TryKind::Retry => ProblemKind::DestinationRetrying,
        TryKind::Unavailable | TryKind::Sent => ProblemKind::DestinationUnreachable,
        TryKind::Rejected | TryKind::Lost => return None,
    };
    let first_ms = view.time_ms(tries.first()?.at);
    if tries.len() < TRIES_MAX {
        Some((kind, first_ms))
    } else {
        Some((kind, first_ms.min(due_ms)))
    }
}
