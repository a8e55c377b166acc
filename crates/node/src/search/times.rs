//! Translates between times and the sequences of one interface, by bisection.
//!
//! Two things complicate this: a clock that was set back leaves times out of order, and a copy made below feature level
//! 5 has no timestamp. The bisection therefore clamps each time that it reads between the times that led to it, and
//! gives such a copy the time of the preceding message. In this module, an *original* is any message that has its own
//! timestamp.
//!
//! The sequences that the bisection probes do not depend on the value searched for, and hardly on the ends of the
//! range. All queries on an interface therefore agree on one order in which times never decrease.
//!
//! A filter by time is still exact: it widens its range by [`Interface::time_disorder_ms`], and checks the actual time
//! of each message in the wider range.

use ordo_core::{Interface, Sequence};
use std::ops::Range;

/// The result of a bisection: a point between two consecutive messages that have their own timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BisectionBorder {
    /// The time of the last timestamped message before the point that the bisection found, or 0 if there is none.
    pub(super) time_before_ms: u64,
    /// `copies_from..copies_end` are the sequences between the timestamped messages on either side of the point that
    /// the bisection found, or the ends of the searched range. All of them are copies without a timestamp.
    pub(super) copies_from: u64,
    pub(super) copies_end: u64,
}

/// Finds, by bisection, the point just before the first timestamped message in `sequences` for whose sequence and time
/// `is_later` returns true. Times are capped at `latest_ms`. `first_original` returns the first timestamped message in
/// a range, as its sequence and time.
pub(super) fn bisect<E>(
    sequences: Range<u64>,
    mut latest_ms: u64,
    mut first_original: impl FnMut(Range<u64>) -> Result<Option<(u64, u64)>, E>,
    is_later: impl Fn(u64, u64) -> bool,
) -> Result<BisectionBorder, E> {
    let mut low = sequences.start.max(1);
    let mut high = sequences.end;
    let mut earliest_ms = 0;
    let mut copies_end = high.max(low);
    while low < high {
        // Probe the sequence in `low..high` with the most trailing zeros, so that the probes hardly depend on the ends
        // of the range.
        let zeros = ((low - 1) ^ (high - 1)).ilog2();
        let middle = (high - 1) >> zeros << zeros;
        let Some((at, time_ms)) = first_original(middle..high)? else {
            high = middle;
            continue;
        };
        let time_ms = time_ms.clamp(earliest_ms, latest_ms);
        if is_later(at, time_ms) {
            (high, latest_ms, copies_end) = (middle, time_ms, at);
        } else {
            (low, earliest_ms) = (at + 1, time_ms);
        }
    }
    Ok(BisectionBorder {
        time_before_ms: earliest_ms,
        copies_from: low,
        copies_end,
    })
}

/// Returns the timestamp of an unfinished message, or `None` for a copy that has none or a sequence without a slot.
pub(super) fn time_of_slot(interface: &Interface, sequence: u64) -> Option<u64> {
    let slot = interface.slot(Sequence(sequence))?;
    slot.listed_at(Sequence(sequence)).map(|at| at.0)
}

#[cfg(test)]
mod tests {

    use super::*;

    /// The time of each sequence. Checks that a search for any time ends before the first sequence of that time.
    fn times_of(accepted: &[Option<u64>], latest_ms: u64) -> Vec<u64> {
        let all = 1..accepted.len() as u64 + 1;
        let first = |mut range: Range<u64>| {
            Ok::<_, ()>(range.find_map(|at| Some((at, accepted[at as usize - 1]?))))
        };
        let time_of = |sequence| bisect(all.clone(), latest_ms, first, |at, _| at > sequence);
        let times: Vec<_> = all
            .clone()
            .map(|it| time_of(it).unwrap().time_before_ms)
            .collect();
        assert!(times.is_sorted(), "{times:?}");
        for wanted in 1..=latest_ms + 1 {
            let border = bisect(all.clone(), latest_ms, first, |_, time| time >= wanted);
            let before = times.partition_point(|time| *time < wanted) as u64;
            assert_eq!(border.unwrap().copies_end, before + 1, "{wanted}");
            let original = accepted[..before as usize]
                .iter()
                .rposition(Option::is_some);
            let copies_from = original.map_or(1, |at| at as u64 + 2);
            assert_eq!(border.unwrap().copies_from, copies_from, "{wanted}");
        }
        times
    }

    #[test]
    fn a_copy_has_the_time_of_the_message_before_it() {
        let accepted = [None, Some(3), None, None, Some(3), None, Some(8), None];
        assert_eq!(times_of(&accepted, 8), [0, 3, 3, 3, 3, 3, 8, 8]);
    }

    #[test]
    fn times_never_fall_whatever_the_clock_did() {
        for digits in 0..5u64.pow(5) {
            let time = |place| Some(digits / 5u64.pow(place) % 5).filter(|time| *time > 0);
            times_of(&(0..5).map(time).collect::<Vec<_>>(), 3);
        }
    }
}
