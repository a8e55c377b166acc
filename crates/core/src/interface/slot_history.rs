//! A message's history in its slot: stage times, attempts and losses, and the dead letter that the message redrives.
//!
//! Most messages pass at most three stages without any failure, and that history fits into 16 bytes within the slot.
//! Only the other messages allocate the long form.

use super::{Trial, Waiter};
use crate::ids::{ClusterTime, DeadLetterKey, DestinationSet, Sequence, Turn};
use smallvec::SmallVec;
use std::fmt;

/// The number of stage times that fit into `SlotHistory::Short`.
const SHORT_STAGES_MAX: usize = 3;

const _: () = assert!(
    size_of::<SlotHistory>() == 16,
    "millions of messages have one"
);

/// A message's stage times, attempts and losses so far. Most messages pass a few stages at the first try, and use the
/// inline `Short` form, which needs no allocation.
#[derive(Clone)]
pub(crate) enum SlotHistory {
    /// The inline form, for a message that is not a redrive, has had no failure or delay, and passed each stage in one
    /// turn.
    Short {
        stages: u8,
        outages_before: u16,
        times: [u32; SHORT_STAGES_MAX],
    },
    Long(Box<LongSlotHistory>),
}

/// The heap-allocated form of [`SlotHistory`], which can represent any history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LongSlotHistory {
    pub(crate) redrive_of: Option<DeadLetterKey>,
    pub(crate) stage_times: SmallVec<u32, 8>,
    pub(crate) turn_entered: Turn,
    pub(crate) outages_before: u32,
    pub(crate) setbacks: Setbacks,
    pub(crate) is_unchained: bool,
    pub(crate) waiter: Option<Box<Waiter>>,
    pub(crate) trial: Option<Box<Trial>>,
    pub(crate) repeats_for: Box<[Sequence]>,
}

/// A message's failures and delays. `Deref` exposes these values as fields of [`Slot`](super::Slot).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setbacks {
    /// The earliest time at which the message may be assigned, after a backoff or a deferral.
    pub not_before: ClusterTime,
    /// The number of failed attempts in the current stage that count toward `max_attempts`.
    pub attempts: u16,
    /// The number of workers that were lost with the message in the current stage.
    pub losses: u16,
    /// The destinations that rejected the message.
    pub rejected: DestinationSet,
}

impl Setbacks {
    const NONE: Self = Self {
        not_before: ClusterTime(0),
        attempts: 0,
        losses: 0,
        rejected: DestinationSet::NONE,
    };
}

impl LongSlotHistory {
    /// Records that the message enters a stage in `turn`, and resets the attempts, losses and delays from before.
    pub(crate) fn enter_stage(&mut self, turn: Turn) {
        self.turn_entered = turn;
        self.waiter = None;
        if let Some(trial) = &self.trial {
            self.set_trial(Trial::deferred(trial.deferred_at));
        }
        self.setbacks = Setbacks {
            rejected: self.setbacks.rejected,
            ..Setbacks::NONE
        };
    }

    pub(crate) fn set_trial(&mut self, trial: Trial) {
        self.trial = (trial != Trial::NONE).then(|| Box::new(trial));
    }

    /// Converts this history to the inline form; `None` if that form cannot represent it.
    fn short(&self) -> Option<SlotHistory> {
        let mut times = [0; SHORT_STAGES_MAX];
        let stages = self.stage_times.len();
        times.get_mut(..stages)?.copy_from_slice(&self.stage_times);
        let short = SlotHistory::Short {
            stages: stages as u8,
            outages_before: self.outages_before.try_into().ok()?,
            times,
        };
        let is_plain = self.redrive_of.is_none()
            && self.setbacks == Setbacks::NONE
            && self.waiter.is_none()
            && self.trial.is_none()
            && self.repeats_for.is_empty();
        (is_plain && !self.is_unchained && self.turn_entered == short.turn_entered())
            .then_some(short)
    }
}

impl SlotHistory {
    pub(crate) fn redrive_of(&self) -> Option<&DeadLetterKey> {
        match self {
            Self::Short { .. } => None,
            Self::Long(long) => long.redrive_of.as_ref(),
        }
    }

    pub(crate) fn stage_times(&self) -> &[u32] {
        match self {
            Self::Short { stages, times, .. } => &times[..usize::from(*stages)],
            Self::Long(long) => &long.stage_times,
        }
    }

    /// Returns the turn in which the message entered its stage or was last redriven. A `complete` report is accepted
    /// for this turn and any later one.
    pub(crate) fn turn_entered(&self) -> Turn {
        match self {
            Self::Short { stages, .. } => Turn((*stages).into()).next(),
            Self::Long(long) => long.turn_entered,
        }
    }

    pub(crate) fn outages_before(&self) -> u32 {
        match self {
            Self::Short { outages_before, .. } => (*outages_before).into(),
            Self::Long(long) => long.outages_before,
        }
    }

    pub(crate) fn is_unchained(&self) -> bool {
        matches!(self, Self::Long(long) if long.is_unchained)
    }

    #[inline]
    pub(crate) fn setbacks(&self) -> &Setbacks {
        match self {
            Self::Short { .. } => &Setbacks::NONE,
            Self::Long(long) => &long.setbacks,
        }
    }

    #[inline]
    pub(crate) fn waiter(&self) -> Option<Waiter> {
        match self {
            Self::Short { .. } => None,
            Self::Long(long) => long.waiter.as_deref().copied(),
        }
    }

    pub(crate) fn trial(&self) -> Trial {
        match self {
            Self::Short { .. } => Trial::NONE,
            Self::Long(long) => long.trial.as_deref().copied().unwrap_or_default(),
        }
    }

    #[inline]
    pub(crate) fn repeats_for(&self) -> &[Sequence] {
        match self {
            Self::Short { .. } => &[],
            Self::Long(long) => &long.repeats_for,
        }
    }

    pub(crate) fn to_long(&self) -> LongSlotHistory {
        LongSlotHistory {
            redrive_of: self.redrive_of().copied(),
            stage_times: SmallVec::from(self.stage_times()),
            turn_entered: self.turn_entered(),
            outages_before: self.outages_before(),
            setbacks: *self.setbacks(),
            is_unchained: self.is_unchained(),
            waiter: self.waiter().map(Box::new),
            trial: Some(self.trial())
                .filter(|trial| *trial != Trial::NONE)
                .map(Box::new),
            repeats_for: self.repeats_for().into(),
        }
    }

    /// Runs `change` on the long form of the history, and converts the result back to the inline form if possible.
    pub(crate) fn change(&mut self, change: impl FnOnce(&mut LongSlotHistory)) {
        let mut long = self.to_long();
        change(&mut long);
        *self = long.into();
    }

    pub(crate) fn set_outages_before(&mut self, outages: u32) {
        if outages != self.outages_before() {
            self.change(|past| past.outages_before = outages);
        }
    }

    /// Records that a stage completed `after_ms` after the message was accepted, and that the message enters the next
    /// stage in `turn`.
    pub(crate) fn complete_stage(&mut self, after_ms: u32, turn: Turn) {
        if turn == self.turn_entered().next()
            && let Self::Short { stages, times, .. } = self
            && let Some(time) = times.get_mut(usize::from(*stages))
        {
            *time = after_ms;
            *stages += 1;
            return;
        }
        self.change(|past| {
            past.stage_times.push(after_ms);
            past.enter_stage(turn);
        });
    }
}

impl Default for SlotHistory {
    fn default() -> Self {
        Self::Short {
            stages: 0,
            outages_before: 0,
            times: [0; SHORT_STAGES_MAX],
        }
    }
}

impl From<LongSlotHistory> for SlotHistory {
    fn from(long: LongSlotHistory) -> Self {
        long.short().unwrap_or_else(|| Self::Long(Box::new(long)))
    }
}

impl fmt::Debug for SlotHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_long().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Sequence;

    #[test]
    fn it_keeps_what_it_is_given_in_either_form() {
        let changes: [fn(&mut LongSlotHistory); 9] = [
            |past| past.is_unchained = true,
            |past| past.redrive_of = Some(DeadLetterKey::of(Sequence(7))),
            |past| past.turn_entered = Turn(99),
            |past| past.outages_before = u16::MAX.into(),
            |past| past.outages_before = 1 << 16,
            |past| past.setbacks.not_before = ClusterTime(1),
            |past| past.setbacks.attempts = 1,
            |past| past.setbacks.losses = 1,
            |past| past.setbacks.rejected = DestinationSet::ALL,
        ];
        let mut past = SlotHistory::default();
        for stages in 0..12 {
            assert_eq!(past.stage_times(), (0..stages).collect::<Vec<_>>());
            assert_eq!(past.turn_entered(), Turn(stages + 1));
            for change in changes {
                let mut changed = past.clone();
                let mut expected = past.to_long();
                changed.change(change);
                change(&mut expected);
                assert_eq!(changed.to_long(), expected);
            }
            past.complete_stage(stages, Turn(stages + 2));
        }
    }

    #[test]
    fn outages_of_earlier_times_take_no_memory() {
        let mut past = SlotHistory::default();
        for turn in 2..=4 {
            past.set_outages_before(1_000 * turn);
            past.complete_stage(5, Turn(turn));
            assert!(matches!(past, SlotHistory::Short { .. }));
        }
    }

    #[test]
    fn a_stage_may_take_several_turns_without_a_setback() {
        let mut past = SlotHistory::default();
        past.complete_stage(5, Turn(3));
        assert_eq!(past.turn_entered(), Turn(3));
    }
}
