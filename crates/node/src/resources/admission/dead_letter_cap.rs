//! The cap on the dead letters of all interfaces together, which halts ingest for the largest holders first.
//!
//! A dead letter takes less memory than the message that it was, so refusing ingest is enough to bound that memory.

use super::Transient;
use ordo_core::State;
use ordo_wire::v1::Reason;
use std::sync::atomic::{AtomicU64, Ordering};

/// An interface may have so many times what is left below the cap: the largest is halted at about 90% of it at the earliest.
const TIMES_LEFT: u64 = 10;

/// The cap, and what follows from it for one interface.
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

    /// Follows the numbers of dead letters and interfaces. Runs on the machine thread.
    pub(crate) fn follow(&self, state: &State) {
        self.count(state.dead_letters(), state.interface_count() as u64);
    }

    /// Half of an equal share is always allowed, so that no interface is halted for what others hold.
    fn count(&self, total: u64, interfaces: u64) {
        let cap = self.cap.load(Ordering::Relaxed);
        let by_what_is_left = cap.saturating_sub(total).saturating_mul(TIMES_LEFT);
        let allowed = by_what_is_left.max(cap / interfaces.max(1) / 2);
        self.total.store(total, Ordering::Relaxed);
        self.allowed.store(allowed, Ordering::Relaxed);
    }

    /// Dead letters that an interface may have now without being halted.
    pub(crate) fn allowed(&self) -> u64 {
        self.allowed.load(Ordering::Relaxed)
    }

    /// The refusal for an interface that has so many dead letters, if it is halted.
    pub(crate) fn refusal(&self, interface: &str, dead_letters: u64) -> Option<Transient> {
        let allowed = self.allowed();
        (dead_letters > allowed).then(|| Transient {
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
            cap.count(total, 25_000);
            [5_000_000, 100_000, 400, 240].map(|held| cap.refusal("lab", held).is_some())
        };
        assert_eq!(halted(10_000_000), [false; 4]);
        assert_eq!(halted(11_600_000), [true, false, false, false]);
        assert_eq!(halted(11_999_000), [true, true, false, false]);
        assert_eq!(halted(13_000_000), [true, true, true, false]);
    }
}
