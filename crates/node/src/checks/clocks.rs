//! Compares another node's wall clock with this node's.
//!
//! The other node reads its clock at some point between this node's request and the response. Only the distance from
//! that interval counts as a difference, so a slow round trip can hide a small difference but never causes a false
//! alarm.

use ordo_core::limits::CLOCK_TOLERANCE_MS;

/// The difference between another node's wall clock and this node's.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockOffset {
    /// A lower bound for the difference between the two clocks: the part that the round-trip time cannot explain.
    pub(super) certain_ms: u64,
    /// The best estimate of the difference, which assumes that the other node read its clock halfway through the round
    /// trip.
    likely_ms: u64,
    is_ahead: bool,
}

impl ClockOffset {
    /// Computes the offset from the other node's time and this node's times before and after the poll. Returns `None`
    /// if the other node sent no time.
    pub(super) fn measure(other_ms: u64, [before_ms, after_ms]: [u64; 2]) -> Option<Self> {
        // `after_ms` is less than `before_ms` if this node's clock was set back during the round trip.
        let nearest_ms = other_ms.clamp(before_ms.min(after_ms), before_ms.max(after_ms));
        (other_ms > 0).then(|| Self {
            certain_ms: other_ms.abs_diff(nearest_ms),
            likely_ms: other_ms.abs_diff(before_ms.midpoint(after_ms)),
            is_ahead: other_ms > nearest_ms,
        })
    }

    /// Describes the difference if it exceeds the tolerance. Both nodes use the same wording, so that the cluster
    /// status lists the problem only once.
    pub(super) fn sentence(self, own: u64, other: u64) -> Option<String> {
        let (ahead, behind) = if self.is_ahead {
            (other, own)
        } else {
            (own, other)
        };
        (self.certain_ms > CLOCK_TOLERANCE_MS).then(|| {
            let span = rounded(self.likely_ms);
            format!("the clock of node {ahead} is {span} ahead of that of node {behind}")
        })
    }
}

fn rounded(ms: u64) -> String {
    let (unit_ms, unit) = match ms / 1_000 {
        0..150 => (1_000, "s"),
        150..9_000 => (60_000, "min"),
        9_000..216_000 => (3_600_000, "h"),
        _ => (86_400_000, "d"),
    };
    format!("{} {unit}", ms.saturating_add(unit_ms / 2) / unit_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sentence(other_ms: u64, asked_ms: [u64; 2]) -> Option<String> {
        ClockOffset::measure(other_ms, asked_ms)?.sentence(1, 2)
    }

    #[test]
    fn a_slow_answer_or_a_step_during_the_question_is_no_difference() {
        for other_ms in [8_000, 10_000, 40_000, 70_000, 72_000] {
            assert_eq!(sentence(other_ms, [10_000, 70_000]), None);
            assert_eq!(sentence(other_ms, [70_000, 10_000]), None);
        }
    }

    #[test]
    fn both_nodes_describe_a_difference_in_the_same_words() {
        let text = "the clock of node 2 is 24 h ahead of that of node 1";
        let seen_by_1 = sentence(86_410_003, [10_000, 10_040]);
        assert_eq!(seen_by_1.as_deref(), Some(text));
        let seen_by_2 = ClockOffset::measure(10_030, [86_410_000, 86_410_031]);
        assert_eq!(seen_by_2.and_then(|it| it.sentence(2, 1)), seen_by_1);
        let text = "the clock of node 1 is 3 s ahead of that of node 2";
        assert_eq!(sentence(7_000, [10_000, 10_002]).as_deref(), Some(text));
    }
}
