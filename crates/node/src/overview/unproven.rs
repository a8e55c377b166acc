//! Finds the messages that keep failing, and wait because nothing shows that their stage or receiver works.
//!
//! Such a message is a warning, and critical if it blocks others. If a dependency has as many as would open its circuit
//! breaker, they belong to the problem of its outage instead; see [`super::outages::conclude`].

use super::cause::FindingReason;
use super::findings::{AffectedMessage, InterfaceExamination, InterfaceFinding};
use ordo_core::{
    DeadLetterKey, DeadLetterPlace, DestinationNumber, Excuse, Sequence, Slot, StageNumber, Status,
    UncountedFailure,
};
use ordo_wire::v1::ProblemKind;

/// How long a message must wait for evidence, or behind such a message, before that is reported. On a busy site the
/// next message passes sooner.
const WAIT_MS_MIN: u64 = 15_000;
/// Maximum number of sequences that are examined, from the first waiting message on.
const SEQUENCES_EXAMINED_MAX: usize = 1_000;

/// The messages at one stage or destination of an interface that wait for evidence, and those that they block.
#[derive(Default)]
struct UnprovenFailures {
    /// The failing messages about which an operator can decide.
    members: Vec<AffectedMessage>,
    failing: u64,
    blocked: u64,
}

/// Returns true for the kinds of problem about messages that wait for evidence.
pub(super) const fn is_unproven(kind: ProblemKind) -> bool {
    matches!(
        kind,
        ProblemKind::MessageKeepsFailing | ProblemKind::MessageBlocksOthers
    )
}

impl UnprovenFailures {
    fn add_member(&mut self, sequence: Sequence, destination: Option<DestinationNumber>) {
        self.failing += 1;
        self.members.push(AffectedMessage {
            generation: 0,
            at: DeadLetterKey {
                sequence,
                destination,
            },
        });
    }
}

impl InterfaceExamination<'_> {
    /// Returns true if the excused message `first` waits for evidence, and not for an open circuit breaker.
    pub(super) fn lacks_evidence(&self, place: DeadLetterPlace, first: Sequence) -> bool {
        let trial = match place {
            DeadLetterPlace::Stage(_) => self.interface.slot(first).map(Slot::trial),
            DeadLetterPlace::Destination(number) => self
                .interface
                .destination(number)
                .map(|destination| destination.extension.trial),
        };
        trial.is_some_and(|trial| trial.excuse == Excuse::NoEvidence)
    }

    /// Returns a finding for each stage and destination at which messages have waited for evidence for long enough.
    pub(super) fn unproven_failures(&self) -> impl Iterator<Item = InterfaceFinding> {
        self.excused()
            .filter(|(place, (first, trouble))| {
                self.lacks_evidence(*place, *first)
                    && self.view.age_ms(trouble.since) >= WAIT_MS_MIN
            })
            .map(|(place, (first, trouble))| self.unproven_finding(place, first, trouble))
    }

    fn unproven_finding(
        &self,
        place: DeadLetterPlace,
        first: Sequence,
        trouble: &UncountedFailure,
    ) -> InterfaceFinding {
        let found = match place {
            DeadLetterPlace::Stage(stage) => self.unproven_in(stage, first),
            DeadLetterPlace::Destination(number) => self.unproven_at(number, first),
        };
        let kind = if found.blocked > 0 {
            ProblemKind::MessageBlocksOthers
        } else {
            ProblemKind::MessageKeepsFailing
        };
        let since_ms = self.view.time_ms(trouble.since);
        InterfaceFinding {
            place: Some(place),
            dependency: Some(trouble.dependency),
            reason: FindingReason::Text(trouble.reason.as_str().into()),
            head: (
                found
                    .members
                    .first()
                    .map_or(first, |member| member.at.sequence),
                0,
            ),
            members: found.members,
            ..InterfaceFinding::new(kind, since_ms, found.blocked).counting(found.failing)
        }
    }

    /// In a stage, later messages are still tried, so only those that have passed it are blocked.
    fn unproven_in(&self, stage: StageNumber, first: Sequence) -> UnprovenFailures {
        let mut found = UnprovenFailures::default();
        let mut stages_passed = None;
        let watermark = self.interface.watermark;
        // Start with the first unreleased message, unless the known waiting one would then be out of reach.
        let is_near = first.0 - watermark.0 <= SEQUENCES_EXAMINED_MAX as u64;
        let after = if is_near { watermark.0 } else { first.0 - 1 };
        for (sequence, slot) in self.slots_after(Sequence(after)) {
            if slot.stage == stage && self.interface.message_waiter(sequence, slot).is_some() {
                found.add_member(sequence, None);
                stages_passed.get_or_insert(slot.stages_passed());
            } else if let Some(stages_passed) = stages_passed
                && (slot.status == Status::Ready
                    || slot.status == Status::Pending && slot.stages_passed() > stages_passed)
                && self.has_waited(slot)
            {
                found.blocked += 1;
            }
        }
        found
    }

    /// At a destination, every later message is blocked unless the receiver has refused it too.
    fn unproven_at(&self, number: DestinationNumber, head: Sequence) -> UnprovenFailures {
        let interface = self.interface;
        let look_ahead = &interface.destinations[usize::from(number.0)]
            .extension
            .look_ahead;
        let mut found = UnprovenFailures::default();
        found.add_member(head, Some(number));
        for (sequence, slot) in self.slots_after(head) {
            if sequence > interface.watermark || !slot.is_message_for(number) {
                continue;
            }
            let mut refused = look_ahead.iter().flat_map(|look_ahead| &look_ahead.refused);
            if refused.any(|refused| refused.sequence == sequence) {
                found.failing += 1;
            } else if found.blocked > 0 || self.has_waited(slot) {
                found.blocked += 1;
            }
        }
        if found.blocked > 0 {
            found.blocked +=
                (interface.watermark.0 - head.0).saturating_sub(SEQUENCES_EXAMINED_MAX as u64);
        }
        found
    }

    fn slots_after(&self, after: Sequence) -> impl Iterator<Item = (Sequence, &Slot)> {
        let later = (after.0 + 1..).map(Sequence).take(SEQUENCES_EXAMINED_MAX);
        later.map_while(|sequence| Some((sequence, self.interface.slot(sequence)?)))
    }

    fn has_waited(&self, slot: &Slot) -> bool {
        self.view.age_ms(slot.last_progress()) >= WAIT_MS_MIN
    }
}
