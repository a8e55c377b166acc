//! The cap on the dead letters of all interfaces together. Near the cap, ingest is halted for the interfaces with the
//! most dead letters first.
//!
//! A dead letter takes less memory than the message did before it failed, so refusing ingest is enough to bound that
//! memory.

use super::TransientRefusal;
use ordo_core::State;
use ordo_wire::v1::Reason;
use std::sync::atomic::{AtomicU64, Ordering};

/// An interface may have this many times as many dead letters as still fit under the cluster-wide cap. No interface is
/// therefore halted before the total reaches about 90% of the cap.
const TIMES_LEFT: u64 = 10;

/// The cluster-wide cap on dead letters, and the resulting limit for each interface.
pub(crate) struct DeadLetterCap {
    cap: AtomicU64,
    total: AtomicU64,
    allowed: AtomicU64,
}

impl Default for DeadLetterCap {
    fn default() -> Self {
        Self {
            cap: u64::MAX.into(),
            total: 0.into(),
            allowed: u64::MAX.into(),
        }
    }
}

impl DeadLetterCap {
    /// Sets the cap, which is `limits.dead_letters`.
    pub(crate) fn set(&self, cap: u64) {
        self.cap.store(cap, Ordering::Relaxed);
    }

    /// Recomputes the limit for each interface from the state's numbers of dead letters and interfaces. Runs on the
    /// machine thread.
    pub(crate) fn update(&self, state: &State) {
        self.recompute(state.capped_dead_letters(), state.interface_count() as u64);
    }

    /// Recomputes the limit for each interface. Half of an equal share of the cap is always allowed, so that no
    /// interface is halted only because of the dead letters of others.
    fn recompute(&self, total: u64, interfaces: u64) {
        let cap = self.cap.load(Ordering::Relaxed);
        let by_what_is_left = cap.saturating_sub(total).saturating_mul(TIMES_LEFT);
        let allowed = by_what_is_left.max(cap / interfaces.max(1) / 2);
        self.total.store(total, Ordering::Relaxed);
        self.allowed.store(allowed, Ordering::Relaxed);
    }

    /// Returns the number of dead letters that an interface may currently have without its ingest being halted.
    pub(crate) fn allowed(&self) -> u64 {
        self.allowed.load(Ordering::Relaxed)
    }

    /// Returns the refusal for an interface with this many dead letters, or `None` if that is within the limit.
    pub(crate) fn refusal(&self, interface: &str, dead_letters: u64) -> Option<TransientRefusal> {
        let allowed = self.allowed();
        (dead_letters > allowed).then(|| TransientRefusal {
            reason: Reason::NodeFull,
            text: format!(
                "the cluster has {} dead letters and limits.dead_letters is {}, so interfaces with more than {allowed} are \
                 halted, and {interface:?} has {dead_letters}: redrive or discard some with `ordo dlq`",
                self.total.load(Ordering::Relaxed),
                self.cap.load(Ordering::Relaxed),
            ),
            retry_after_ms: 1_000,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_holders_are_halted_first_and_those_with_few_never() {
        let cap = DeadLetterCap::default();
        cap.set(12_000_000);
        let halted = |total| {
            cap.recompute(total, 25_000);
            [5_000_000, 100_000, 400, 240].map(|held| cap.refusal("lab", held).is_some())
        };
        assert_eq!(halted(10_000_000), [false; 4]);
        assert_eq!(halted(11_600_000), [true, false, false, false]);
        assert_eq!(halted(11_999_000), [true, true, false, false]);
        assert_eq!(halted(13_000_000), [true, true, true, false]);
    }
}
