//! Tracks the first sequence that an interface finished in each hour, for retention.
//!
//! Messages finish in order, so one entry per hour is enough to tell which messages have expired. Expiry therefore
//! needs neither a timestamp in memory for each message nor a read from the store.

use crate::ids::{ClusterTime, Sequence};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};

const HOUR_MS: u64 = 60 * 60 * 1_000;

static RETENTION_HOUR_MS: AtomicU64 = AtomicU64::new(HOUR_MS);

/// Returns the length of an hour for retention purposes, in milliseconds of cluster time. This is a real hour unless a
/// test has shortened it.
#[must_use]
pub fn retention_hour_ms() -> u64 {
    RETENTION_HOUR_MS.load(Ordering::Relaxed)
}

/// Shortens the hour by which retention is measured in this process, so that data expires within a test. The `ordo`
/// binary never calls this function.
///
/// The length is not recorded in the log, so a test must set the same length in every process that ever opens the
/// cluster's data.
pub fn shorten_retention_hour(ms: NonZeroU64) {
    RETENTION_HOUR_MS.store(ms.get(), Ordering::Relaxed);
}

/// An hour of cluster time in which messages finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedHour {
    /// Hours since cluster time began.
    pub hour: u32,
    /// The first message that finished in this hour.
    pub from: Sequence,
}

/// An index from hours of cluster time to the first sequence of each hour, oldest first, for deciding what has expired.
///
/// `from` and `last` duplicate the values that most commands read, because a list of several hours is on the heap and
/// would cost a cache miss.
#[derive(Clone, Debug, Default)]
pub(crate) struct HourIndex {
    hours: SmallVec<FinishedHour, 1>,
    /// The first sequence that this index of hours covers. Meaningless if `hours` is empty.
    from: Sequence,
    /// The latest hour in `hours`; 0 if the list is empty.
    last: u32,
}

/// Returns the number of the hour that contains `at`, counted from the start of cluster time.
pub(crate) fn hour_of(at: ClusterTime) -> u32 {
    u32::try_from(at.0 / retention_hour_ms()).unwrap_or(u32::MAX)
}

/// Returns true if the data of `hour` has expired, which means that the hour ended at least `kept_hours` ago.
pub(crate) fn has_hour_expired(hour: u32, kept_hours: u64, now: ClusterTime) -> bool {
    u64::from(hour) + kept_hours < now.0 / retention_hour_ms()
}

impl HourIndex {
    pub(crate) fn new(hours: Vec<FinishedHour>) -> Self {
        Self {
            from: hours.first().map_or(Sequence::ZERO, |hour| hour.from),
            last: hours.last().map_or(0, |hour| hour.hour),
            hours: hours.into(),
        }
    }

    pub(crate) fn to_vec(&self) -> Vec<FinishedHour> {
        self.hours.to_vec()
    }

    /// Returns the first sequence that this index of hours covers, or `None` if the index is empty.
    #[must_use]
    pub(crate) fn first_sequence(&self) -> Option<Sequence> {
        (!self.hours.is_empty()).then_some(self.from)
    }

    /// Returns the oldest hour in this index of finished messages.
    pub(crate) fn first(&self) -> Option<u32> {
        self.hours.first().map(|hour| hour.hour)
    }

    /// Returns the latest hour in the index, or 0 if the index is empty.
    pub(crate) fn last(&self) -> u32 {
        self.last
    }

    /// Records that `sequence` finished at `now`. Sequences must be recorded in order. Returns true if this begins a
    /// new hour.
    pub(crate) fn record(&mut self, sequence: Sequence, now: ClusterTime) -> bool {
        self.record_in_span(1, sequence, now)
    }

    /// Records that `sequence` finished at `now`, in an index whose entries each span `together` hours and are labeled
    /// with the first of them. Returns true if this begins a new entry.
    pub(crate) fn record_in_span(
        &mut self,
        together: u32,
        sequence: Sequence,
        now: ClusterTime,
    ) -> bool {
        let hour = hour_of(now);
        let is_first = self.hours.is_empty();
        let begins = is_first || hour.saturating_sub(self.last) >= together;
        if begins {
            self.hours.push(FinishedHour {
                hour,
                from: sequence,
            });
            self.last = hour;
        }
        if is_first {
            self.from = sequence;
        }
        begins
    }

    /// Returns the hour in which `sequence` finished; `None` if the sequence is before the first hour in the index.
    pub(crate) fn of(&self, sequence: Sequence) -> Option<u32> {
        self.hour_with(sequence).map(|hour| hour.hour)
    }

    /// Returns the first sequence of the hour in which `sequence` finished.
    pub(crate) fn first_in_hour_of(&self, sequence: Sequence) -> Option<Sequence> {
        self.hour_with(sequence).map(|hour| hour.from)
    }

    fn hour_with(&self, sequence: Sequence) -> Option<&FinishedHour> {
        let after = self.hours.partition_point(|hour| hour.from <= sequence);
        self.hours.get(after.checked_sub(1)?)
    }

    /// Returns the last sequence that has expired under a retention of `kept_hours`. `last` is the last finished
    /// sequence, which is the result if all hours have expired.
    pub(crate) fn expired_through(
        &self,
        kept_hours: u64,
        now: ClusterTime,
        last: Sequence,
    ) -> Sequence {
        let young = |hour: &&FinishedHour| !has_hour_expired(hour.hour, kept_hours, now);
        let first = self.hours.iter().find(young).map(|hour| hour.from);
        first.map_or(last, |first| Sequence(first.0 - 1))
    }

    /// Removes the sequences up to `through` from the index. `last` is the last finished sequence. Returns true if the
    /// index changed.
    pub(crate) fn forget(&mut self, through: Sequence, last: Sequence) -> bool {
        if through >= last {
            let has_hours = !self.hours.is_empty();
            *self = Self::default();
            return has_hours;
        }
        let after = self.hours.partition_point(|hour| hour.from <= through);
        let Some(began) = after.checked_sub(1) else {
            return false;
        };
        self.from = through.next();
        self.hours.drain(..began);
        self.hours[0].from = self.from;
        // If `through` was the last message of its hour, that hour is now empty and is removed too.
        if self.hours.get(1).is_some_and(|next| next.from == self.from) {
            self.hours.remove(0);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(hour: u64) -> ClusterTime {
        ClusterTime(hour * HOUR_MS + 5)
    }

    #[test]
    fn an_hour_is_over_when_its_last_message_is_old_enough() {
        assert!(!has_hour_expired(3, 24, ClusterTime(28 * HOUR_MS - 1)));
        assert!(has_hour_expired(3, 24, ClusterTime(28 * HOUR_MS)));
    }

    #[test]
    fn hours_together_are_noted_as_the_first_of_them() {
        let mut hours = HourIndex::default();
        let begins = [3, 3, 6, 7, 12].map(|hour| hours.record_in_span(4, Sequence(hour), at(hour)));
        assert_eq!(begins, [true, false, false, true, true]);
        assert_eq!((hours.first(), hours.last()), (Some(3), 12));
        assert_eq!(hours.of(Sequence(6)), Some(3));
    }

    #[test]
    fn hours_are_found_by_sequence_and_go_with_what_is_forgotten() {
        let mut hours = HourIndex::default();
        let begins =
            |hours: &mut HourIndex, sequence, hour| hours.record(Sequence(sequence), at(hour));
        assert!(begins(&mut hours, 11, 2));
        assert!(!begins(&mut hours, 12, 2));
        assert!(begins(&mut hours, 13, 5));
        assert!(begins(&mut hours, 14, 9));
        let of = |hours: &HourIndex, sequence| hours.of(Sequence(sequence));
        assert_eq!(of(&hours, 10), None);
        assert_eq!(
            (of(&hours, 11), of(&hours, 12), of(&hours, 13)),
            (Some(2), Some(2), Some(5))
        );
        let over = |hours: &HourIndex, now| hours.expired_through(24, at(now), Sequence(14)).0;
        assert_eq!(
            (
                over(&hours, 26),
                over(&hours, 27),
                over(&hours, 30),
                over(&hours, 99)
            ),
            (10, 12, 13, 14)
        );
        hours.forget(Sequence(11), Sequence(14));
        assert_eq!(
            hours.to_vec()[0],
            FinishedHour {
                hour: 2,
                from: Sequence(12)
            }
        );
        hours.forget(Sequence(12), Sequence(14));
        assert_eq!(
            hours.to_vec()[0],
            FinishedHour {
                hour: 5,
                from: Sequence(13)
            }
        );
        hours.forget(Sequence(14), Sequence(14));
        assert_eq!(hours.to_vec(), []);
        assert!(!hours.forget(Sequence(14), Sequence(14)));
    }
}
