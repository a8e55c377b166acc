//! This node's leadership: as the proposer's task keeps it, and as the rest of the node sees it.

use ordo_storage::LeaderId;
use ordo_wire::lease::BootClock;
use std::fmt;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// One run of one leader; every ingest stream belongs to one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunId {
    /// The Raft term.
    pub term: u64,
    /// The run within it.
    pub run: u64,
}

/// This node's part in leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeadershipStatus {
    /// Another node leads, or none.
    Following,
    /// Elected; the term's first entry is not applied yet, so nothing opens.
    Opening,
    /// This node leads.
    Leading {
        /// The current run.
        run: RunId,
        /// The first run of this period of leadership. If it changes, the node has stopped leading and started again.
        /// The leader's loops have then forgotten the existing client streams, so those streams must end.
        first: RunId,
    },
    /// The node is stopping.
    Stopping,
}

impl LeadershipStatus {
    /// The run, while streams may be open.
    #[must_use]
    pub const fn run(self) -> Option<RunId> {
        match self {
            Self::Leading { run, .. } => Some(run),
            _ => None,
        }
    }

    /// The first run since this node opened to clients, while streams may be open.
    #[must_use]
    pub const fn first_run(self) -> Option<RunId> {
        match self {
            Self::Leading { first, .. } => Some(first),
            _ => None,
        }
    }
}

/// This node's part in leadership as the proposer's task keeps it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Leadership {
    /// Another node leads, or none.
    Follower,
    /// Elected: the term's first entry waits for a quorum to acknowledge this leader, but not longer than `opens_by`.
    Elected { lead: Lead, opens_by: Instant },
    /// The first entry is on its way. Should it be lost, the next one waits as the first did.
    Opening { lead: Lead, opens_by: Instant },
    /// The first entry is applied: streams may be open.
    Leading(Lead),
    /// No quorum has acknowledged this node for long, so that all streams were ended, though consensus still considers
    /// this node the leader. It leads again, in a later run than the last one, once a quorum does.
    SteppedDown { leader: LeaderId, last: RunId },
}

/// A leader and its numbering of entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lead {
    pub(super) leader: LeaderId,
    pub(super) run: RunId,
    /// The first run of this lead.
    pub(super) first: RunId,
    /// The last entry's number in the run.
    pub(super) n: u64,
}

impl Lead {
    /// What the rest of the node sees of it once it is open.
    pub(super) const fn status(&self) -> LeadershipStatus {
        LeadershipStatus::Leading {
            run: self.run,
            first: self.first,
        }
    }
}

impl Leadership {
    /// The lead, whether or not it has opened; `None` for a follower and for a leader that has stepped down.
    pub(super) const fn lead(&self) -> Option<&Lead> {
        match self {
            Self::Elected { lead, .. } | Self::Opening { lead, .. } | Self::Leading(lead) => {
                Some(lead)
            }
            Self::Follower | Self::SteppedDown { .. } => None,
        }
    }

    /// As [`Leadership::lead`], to number an entry or to begin a run.
    pub(super) const fn lead_mut(&mut self) -> Option<&mut Lead> {
        match self {
            Self::Elected { lead, .. } | Self::Opening { lead, .. } | Self::Leading(lead) => {
                Some(lead)
            }
            Self::Follower | Self::SteppedDown { .. } => None,
        }
    }

    /// Returns true once the term's first entry is applied.
    pub(super) const fn is_open(&self) -> bool {
        matches!(self, Self::Leading(_))
    }
}

/// Returns the age of a quorum's last acknowledgement; `None` if there was none.
pub type QuorumAge = Box<dyn Fn() -> Option<Duration> + Send + Sync>;

/// Time in which this node acts as the leader after a quorum's acknowledgement: followers normally grant no vote for
/// that long. A restarted follower does, so no guarantee rests on it; see `raft/confirmations.rs`.
pub struct QuorumLease {
    term: OnceLock<(Duration, QuorumAge)>,
    awake: Awake,
}

/// Detects that the machine was suspended. An acknowledgement's age is counted by a clock that stands still then, while
/// followers elect another leader: older acknowledgements are worth nothing afterwards.
struct Awake {
    clock: BootClock,
    seen: Mutex<Seen>,
}

struct Seen {
    suspended: Duration,
    /// Time at which the last suspension was noticed.
    woken: Option<Instant>,
}

/// Shortest time that counts as a suspension: the clocks can't be read more exactly. No lease is this short.
const SUSPENSION_MIN: Duration = Duration::from_millis(10);

impl Awake {
    fn new(clock: BootClock) -> Self {
        let suspended = clock.suspended();
        Self {
            clock,
            seen: Mutex::new(Seen {
                suspended,
                woken: None,
            }),
        }
    }

    /// Time for which the machine has been awake, as far as was noticed.
    fn awake_for(&self) -> Duration {
        let suspended = self.clock.suspended();
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if suspended > seen.suspended + SUSPENSION_MIN {
            seen.suspended = suspended;
            seen.woken = Some(Instant::now());
            tracing::warn!("the machine was suspended: a quorum has to confirm the leader");
        }
        seen.woken.map_or(Duration::MAX, |at| at.elapsed())
    }
}

impl fmt::Debug for QuorumLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("QuorumLease")
    }
}

impl QuorumLease {
    /// Creates a lease that a suspension of the machine, as `clock` shows it, ends.
    #[must_use]
    pub fn new(clock: BootClock) -> Self {
        Self {
            term: OnceLock::new(),
            awake: Awake::new(clock),
        }
    }

    /// Sets how long an acknowledgement is good for, and the source of the last one's age.
    pub fn connect(&self, lease: Duration, age: QuorumAge) {
        // A node has only one proposer task, so this is called once. A second call would be ignored.
        let _ = self.term.set((lease, age));
    }

    /// Returns true if a quorum's last acknowledgement is younger than the lease, and came after the last suspension.
    ///
    /// For example, the lease is 1 s, and the machine is suspended for 10 minutes, 500 ms after an acknowledgement. On
    /// waking, the acknowledgement still looks 500 ms old, but the machine has been awake for 0 ms, so the lease is
    /// invalid.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        // Read the time awake before the acknowledgement's age. In the opposite order, an acknowledgement from before a
        // suspension could appear to have come after it.
        let awake_for = self.awake.awake_for();
        self.term
            .get()
            .is_some_and(|(lease, age)| age().is_some_and(|age| age < *lease && age < awake_for))
    }

    /// Returns true if no quorum has acknowledged this leader for `leases` lease periods.
    #[must_use]
    pub fn is_lapsed_for(&self, leases: u32) -> bool {
        self.term
            .get()
            .is_some_and(|(lease, age)| age().is_none_or(|age| age >= *lease * leases))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn what_was_acknowledged_before_the_machine_was_suspended_is_worth_nothing_after() {
        let suspended_s = Arc::new(AtomicU64::new(7));
        let acked = Arc::new(Mutex::new(Instant::now()));
        let reported = Arc::clone(&suspended_s);
        let at = Arc::clone(&acked);
        let clock = BootClock::new(move || Duration::from_secs(reported.load(Ordering::Relaxed)));
        let quorum = QuorumLease::new(clock);
        let age = move || Some(at.lock().unwrap_or_else(PoisonError::into_inner).elapsed());
        quorum.connect(Duration::from_secs(1), Box::new(age));
        advance(Duration::from_millis(500)).await;
        assert!(quorum.is_valid());
        suspended_s.store(600, Ordering::Relaxed);
        // No timer ran meanwhile: by the clock of timers half of the lease is left.
        assert!(!quorum.is_valid());
        advance(Duration::from_millis(100)).await;
        assert!(!quorum.is_valid());
        *acked.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        assert!(quorum.is_valid());
    }
}
