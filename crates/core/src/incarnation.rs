//! Incarnations, which number the histories of a cluster. Each restore begins a new one.
//!
//! Clients may still hold epochs, turns and derived ids from the history that was lost. All three are offset by the
//! incarnation, so that they cannot match values of the new history (guarantee 20). The number is based on the time, so
//! two restores of one backup differ even if neither knows of the other.

use crate::ids::{Epoch, Incarnation, WallTime};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// 2025-01-01 00:00 UTC, in seconds since 1970.
const FIRST_SECOND: u64 = 1_735_689_600;
/// 2^32 divided by the golden ratio. Multiplying by this constant gives consecutive incarnations turn offsets that are
/// far apart.
const TURN_MULTIPLIER: u32 = 0x9e37_79b1;
/// The minimum distance between the offsets that two incarnations add to the turns sent to workers.
const TURN_DISTANCE_MIN: u32 = 1 << 16;
/// The maximum number of candidates that `Incarnation::choose` tries.
const TRIED_MAX: usize = 1 << 16;
/// The number of low bits of an epoch that count within one incarnation. The incarnation occupies the higher bits.
const EPOCH_BITS: u32 = 24;

/// One restore in a cluster's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    /// The incarnation that the restore began.
    pub incarnation: Incarnation,
    /// The incarnation whose state was restored.
    pub previous: Incarnation,
    /// The id of the cluster whose state was restored.
    pub previous_cluster: Uuid,
    /// The index of the last log entry that the old and new histories share; 0 if the previous incarnation has forked.
    pub log_index: u64,
    /// The number of the last audit row that the old and new histories share; 0 if the previous incarnation has forked.
    pub audit_number: u64,
    /// The wall-clock time of the last log entry that the restore kept.
    pub restored_to: WallTime,
    /// The time of the restore.
    pub at: WallTime,
}

impl Incarnation {
    /// The incarnation of a cluster that was never restored.
    pub const FIRST: Self = Self(1);

    /// Chooses the incarnation for a restore at `now`, or returns `None` if no number qualifies.
    ///
    /// The result is above all `known` incarnations, is at least the number of seconds since 2025, and has a turn
    /// offset far from those of the known incarnations. Using the time keeps two restores apart that do not know of
    /// each other, provided that neither finishes before the time that [`Self::second_ends`] returns.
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

    /// Returns the time from which [`Self::choose`], which derives incarnations from the clock, picks a higher
    /// incarnation than this one even without knowing of it.
    #[must_use]
    pub const fn second_ends(self) -> WallTime {
        WallTime((FIRST_SECOND + self.0 as u64 + 1) * 1_000)
    }

    /// Returns the offset that a node adds to the turns that it sends to workers, and subtracts from those that it
    /// receives, with wrapping. The offset keeps turns of different incarnations apart, and is 0 in the first
    /// incarnation.
    #[must_use]
    pub const fn turn_offset(self) -> u32 {
        self.0.wrapping_sub(1).wrapping_mul(TURN_MULTIPLIER)
    }

    /// Returns the lowest epoch that a destination can have in this incarnation.
    #[must_use]
    pub const fn first_epoch(self) -> Epoch {
        match self.0 {
            0 | 1 => Epoch(0),
            number => Epoch((number as u64) << EPOCH_BITS),
        }
    }

    /// Returns the offset that is added to the counter from which the ids of copies are derived, so that an id from a
    /// lost history is never reused for other contents. The offset is 0 in the first incarnation.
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
