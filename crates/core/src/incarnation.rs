//! Incarnations: the histories of a cluster that restores separate.
//!
//! Clients may still hold epochs, turns and derived ids of the history that was lost. All three are offset by the
//! incarnation, so that they cannot match those of the new history (guarantee 20). The number is based on the time, so
//! two restores of one backup differ even if neither knows of the other.

use crate::ids::{Epoch, Incarnation, WallTime};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// 2025-01-01 00:00 UTC, in seconds since 1970.
const FIRST_SECOND: u64 = 1_735_689_600;
/// 2^32 divided by the golden ratio: consecutive incarnations get offsets that are far apart.
const TURN_MULTIPLIER: u32 = 0x9e37_79b1;
/// Least distance between the turn offsets of two incarnations.
const TURN_DISTANCE_MIN: u32 = 1 << 16;
/// Incarnations that one choice tries.
const TRIED_MAX: usize = 1 << 16;
/// Bits of an epoch below the incarnation.
const EPOCH_BITS: u32 = 24;

/// One restore in a cluster's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    /// The incarnation that it began.
    pub incarnation: Incarnation,
    /// The incarnation that it continued.
    pub previous: Incarnation,
    /// The id of the cluster that it continued.
    pub previous_cluster: Uuid,
    /// The last log entry that both histories share; 0 if the previous incarnation has forked.
    pub log_index: u64,
    /// The number of the last audit row that both histories share; 0 after a fork too.
    pub audit_number: u64,
    /// The wall time of the last log entry that was kept.
    pub restored_to: WallTime,
    /// The time of the restore.
    pub at: WallTime,
}

impl Incarnation {
    /// That of a cluster that was never restored.
    pub const FIRST: Self = Self(1);

    /// The incarnation for a restore at `now`: above all `known` ones, not below the seconds since 2025, and with a
    /// turn offset that is far from theirs. `None` if there is no such number.
    ///
    /// The time separates restores that do not know of each other, provided that neither finishes before its
    /// [`Self::second_ends`].
    #[must_use]
    pub fn choose(known: impl IntoIterator<Item = Self>, now: WallTime) -> Option<Self> {
        let known: Vec<Self> = known.into_iter().chain([Self::FIRST]).collect();
        let above = known.iter().max()?.0.checked_add(1)?;
        let seconds = u32::try_from((now.0 / 1_000).saturating_sub(FIRST_SECOND)).ok()?;
        let is_distant = |new: &Self| {
            known.iter().all(|old| {
                let distance = new.turn_offset().wrapping_sub(old.turn_offset());
                distance.min(distance.wrapping_neg()) >= TURN_DISTANCE_MIN
            })
        };
        let candidates = (above.max(seconds)..=u32::MAX).take(TRIED_MAX);
        candidates.map(Self).find(is_distant)
    }

    /// The time from which [`Self::choose`] returns a higher incarnation even if it does not know this one.
    #[must_use]
    pub const fn second_ends(self) -> WallTime {
        WallTime((FIRST_SECOND + self.0 as u64 + 1) * 1_000)
    }

    /// What a node adds to the turns that it sends to workers, and subtracts from those that it receives, both
    /// wrapping. It is 0 in the first incarnation.
    #[must_use]
    pub const fn turn_offset(self) -> u32 {
        self.0.wrapping_sub(1).wrapping_mul(TURN_MULTIPLIER)
    }

    /// The lowest epoch of its destinations.
    #[must_use]
    pub const fn first_epoch(self) -> Epoch {
        match self.0 {
            0 | 1 => Epoch(0),
            number => Epoch((number as u64) << EPOCH_BITS),
        }
    }

    /// What is added to the count from which message ids are derived, so that no id of a lost history is given to
    /// other contents. It is 0 in the first incarnation.
    pub(crate) const fn derived_id_offset(self) -> u64 {
        (self.0.saturating_sub(1) as u64) << u32::BITS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> WallTime {
        WallTime((FIRST_SECOND + second) * 1_000 + 999)
    }

    fn choose(known: &[u32], now: WallTime) -> Option<u32> {
        let chosen = Incarnation::choose(known.iter().copied().map(Incarnation), now);
        chosen.map(|chosen| chosen.0)
    }

    #[test]
    fn the_first_incarnation_changes_no_number() {
        let first = Incarnation::FIRST;
        assert_eq!(first.turn_offset(), 0);
        assert_eq!(first.first_epoch(), Epoch(0));
        assert_eq!(first.derived_id_offset(), 0);
    }

    #[test]
    fn a_new_incarnation_is_above_the_known_ones_and_not_behind_the_clock() {
        assert_eq!(choose(&[], WallTime(0)), Some(2));
        assert_eq!(choose(&[7], at(1_000)), Some(1_000));
        assert_eq!(choose(&[5_000, 7], at(1_000)), Some(5_001));
        assert_eq!(choose(&[], Incarnation(1_000).second_ends()), Some(1_001));
        assert_eq!(choose(&[u32::MAX], at(0)), None);
        assert_eq!(choose(&[], WallTime(u64::MAX)), None);
    }

    #[test]
    fn an_incarnation_whose_turns_are_near_those_of_a_known_one_is_skipped() {
        for known in [1, 1_000] {
            let offset = Incarnation(known).turn_offset();
            for sign in [1, u32::MAX] {
                let is_near = |number: &u32| {
                    let distance = Incarnation(*number).turn_offset().wrapping_sub(offset);
                    distance.wrapping_mul(sign) < TURN_DISTANCE_MIN
                };
                let near = (known + 1..).find(is_near).unwrap();
                assert_eq!(choose(&[known], at(near.into())), Some(near + 1));
            }
        }
    }
}
