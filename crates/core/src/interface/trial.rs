//! The evidence that a message's failures are its own fault, and not an outage (guarantee 8).
//!
//! A message fails only if another has passed in the same stage or at the same receiver in a try that began after
//! the message's first failure, and the message has failed again in a try that began after that pass. A slow try from
//! before an outage therefore proves nothing.
//!
//! For example, 7 fails at log index 100, and is tried again from index 110 on. The service recovers, and 8 passes at
//! index 120. The failure of 7 at index 130 proves nothing, because that try began during the outage. Its next failure
//! does.

use super::{Destination, Interface, Slot, Status};
use crate::breaker::PassIndexes;
use crate::config::{OnFailure, OnReject};
use crate::ids::{DestinationNumber, Sequence, WallTime};
use crate::limits::{BAD_RUN_MAX, LOOK_AHEAD_MAX, OVERTAKERS_EXAMINED};
use serde::{Deserialize, Serialize};

/// What is known about the failures of a message in its stage, or of a destination's head. Since feature level 10.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The log index of the first failure; 0 if there has been none.
    pub(crate) failed_index: u64,
    /// True if another message had passed, after the first failure, by the time of the last one. Every further try
    /// begins after that pass.
    pub has_witness: bool,
    /// How the last try failed.
    pub last: Setback,
    /// Why the last failure did not count.
    pub excuse: Excuse,
    /// The time of the message's last deferral in any stage; 0 for none.
    pub(crate) deferred_at: WallTime,
}

/// The ways in which a try fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Setback {
    /// The worker or consumer asked for a retry.
    #[default]
    Retry,
    /// The receiver refused the message.
    Rejection,
    /// The worker or consumer was lost with the message.
    Loss,
}

/// The reason why a failure did not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Excuse {
    /// The failure counted.
    #[default]
    None,
    /// The circuit breaker was open.
    OpenBreaker,
    /// The message would have failed, but nothing shows that its stage or receiver works.
    NoEvidence,
}

impl Excuse {
    pub(crate) fn is_excused(self) -> bool {
        self != Self::None
    }
}

impl Trial {
    pub(crate) const NONE: Self = Self {
        failed_index: 0,
        has_witness: false,
        last: Setback::Retry,
        excuse: Excuse::None,
        deferred_at: WallTime(0),
    };

    /// Returns the state of a message that has not failed since it was deferred at `at`.
    pub(crate) const fn deferred(at: WallTime) -> Self {
        Self {
            deferred_at: at,
            ..Self::NONE
        }
    }

    /// Returns true if a try has failed.
    #[must_use]
    pub const fn has_failed(&self) -> bool {
        self.failed_index > 0
    }

    /// Returns true if evidence was lacking only because the last try began before the pass. The message is then tried
    /// again without waiting for another one.
    pub(crate) fn is_next_try_decisive(&self) -> bool {
        self.excuse == Excuse::NoEvidence && self.has_witness
    }

    /// Records a failed try that began at the log index `began_index` (0 if unknown) and is reported at `index`.
    /// `passes` are those at the dependency. Returns true if the failure proves the message bad.
    pub(crate) const fn note_failure(
        &mut self,
        setback: Setback,
        (began_index, index): (u64, u64),
        passes: PassIndexes,
    ) -> bool {
        if !self.has_failed() {
            // Passes that have cleared the breaker earlier in this entry came before the failure.
            self.failed_index = if passes.began < index {
                index
            } else {
                index + 1
            };
        }
        let has_passed = passes.began >= self.failed_index;
        let is_proven = self.has_witness || has_passed && passes.reported <= began_index;
        self.has_witness |= has_passed;
        self.last = setback;
        self.excuse = Excuse::None;
        is_proven
    }
}

impl Slot {
    /// Returns what is known about the message's failures in its stage.
    #[must_use]
    pub fn trial(&self) -> Trial {
        self.past.trial()
    }

    /// Returns the wall time at which this message passed the stage that `other` is in, in milliseconds.
    pub(crate) fn passed_stage_of(&self, other: &Self) -> Option<u64> {
        let after_ms = self.stage_times().get(other.stage_times().len())?;
        Some(self.accepted_at.0 + u64::from(*after_ms))
    }

    /// Stores what [`Self::trial`] returns.
    pub fn set_trial(&mut self, trial: Trial) {
        self.past.change(|past| past.set_trial(trial));
    }
}

impl Interface {
    /// Returns true if a message fails in its stage only with evidence. That is so if later messages would go on without
    /// it.
    pub(crate) fn needs_evidence_in_stage(&self, slot: &Slot) -> bool {
        self.config.on_failure == OnFailure::Skip || self.config.hold_key && slot.key().is_some()
    }

    /// Like [`Self::needs_evidence_in_stage`], for a destination's head.
    pub(crate) fn needs_evidence_at(&self, number: DestinationNumber, setback: Setback) -> bool {
        let config = &self.config.destinations[usize::from(number.0)];
        let is_final = setback == Setback::Rejection && config.on_reject == OnReject::Final;
        is_final || self.goes_on_after_failure(number)
    }

    /// Returns true if a destination's head waits for no evidence, because the interface is draining and gets no further
    /// message. That applies only near the end of the queue, so that an outage does not fail a whole backlog.
    pub(crate) fn is_nearly_drained(&self, destination: &Destination) -> bool {
        let behind = self
            .last_sequence
            .0
            .saturating_sub(destination.checkpoint.next().0);
        self.config.draining && behind <= LOOK_AHEAD_MAX as u64
    }

    /// Returns true if a failed message was overtaken without a pass since, and is one of at most `BAD_RUN_MAX` messages
    /// of the interface in its stage. An outage in the middle of a large batch leaves more.
    pub(crate) fn is_of_short_run(&self, sequence: Sequence) -> bool {
        let Some(failed) = self.slot(sequence) else {
            return false;
        };
        let trial = failed.trial();
        let unreleased =
            (self.watermark.0 + 1..).map_while(|sequence| self.slot(Sequence(sequence)));
        let in_stage = unreleased
            .take(OVERTAKERS_EXAMINED)
            .filter(|slot| slot.status == Status::Pending && slot.stage == failed.stage);
        trial.has_failed()
            && !trial.has_witness
            && self.needs_evidence_in_stage(failed)
            && in_stage.take(BAD_RUN_MAX + 1).count() <= BAD_RUN_MAX
            && self.is_overtaken(sequence, failed)
    }

    /// Returns true if a later message has passed the stage that the message `sequence` is in, after that message's
    /// last deferral.
    pub(crate) fn is_overtaken(&self, sequence: Sequence, failed: &Slot) -> bool {
        // A copy brings the stage times of its origin along, which may be older than the failed message.
        let listed_at = failed.listed_at(sequence).unwrap_or(failed.accepted_at);
        let since_ms = listed_at.0.max(failed.trial().deferred_at.0 + 1);
        let later = (sequence.0 + 1..).map_while(|later| self.slot(Sequence(later)));
        later
            .take(OVERTAKERS_EXAMINED)
            .any(|slot| slot.passed_stage_of(failed) >= Some(since_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_before_the_first_failure_is_no_evidence_even_in_the_same_entry() {
        let passes = PassIndexes {
            began: 7,
            reported: 7,
        };
        let mut trial = Trial::NONE;
        for indexes in [(6, 7), (7, 8), (8, 9)] {
            assert!(!trial.note_failure(Setback::Retry, indexes, passes));
        }
    }
}
