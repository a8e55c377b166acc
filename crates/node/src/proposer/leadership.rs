//! This node's leadership: the proposer task's internal state, the status that the rest of the node sees, and the
//! quorum lease.

use ordo_storage::LeaderId;
use ordo_wire::lease::BootClock;
use parking_lot::Mutex;
use std::fmt;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;

/// Identifies a *run*: a series of entries that one leader numbers consecutively, and that ends when an entry is lost.
/// Every ingest stream belongs to one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunId {
    /// The Raft term.
    pub term: u64,
    /// The number of the run (series of consecutively numbered proposals) within the term.
    pub run: u64,
}

/// Whether this node is the leader, as published to the rest of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeadershipStatus {
    /// Another node is the leader, or there is no leader.
    Following,
    /// This node was elected, but accepts no client streams until the term's first entry is applied.
    Opening,
    /// This node is the leader, and accepts client streams.
    Leading {
        /// The current run (series of consecutively numbered proposals).
        run: RunId,
        /// The first run (series of consecutively numbered proposals) of this period of leadership. A change of this
        /// value means that the node has stopped leading and started again. The leader's loops have then forgotten the
        /// existing client streams, so those streams must end.
        first: RunId,
    },
    /// The node is stopping.
    Stopping,
}

impl LeadershipStatus {
    /// Returns the current run (series of consecutively numbered proposals); `None` unless this node is the leader and
    /// is open to client streams.
    #[must_use]
    pub const fn run(self) -> Option<RunId> {
        match self {
            Self::Leading { run, .. } => Some(run),
            _ => None,
        }
    }

    /// Returns the first run (series of consecutively numbered proposals) since this node opened to clients; `None`
    /// unless this node is the leader and is open to client streams.
    #[must_use]
    pub const fn first_run(self) -> Option<RunId> {
        match self {
            Self::Leading { first, .. } => Some(first),
            _ => None,
        }
    }
}

/// The proposer task's internal leadership state.
#[derive(Clone, Copy, Debug)]
pub(super) enum Leadership {
    /// Another node is the leader, or there is no leader.
    Follower,
    /// This node was elected. The term's first entry is submitted once a quorum acknowledges this leader, or at
    /// `opens_by` at the latest.
    Elected {
        lead: LeaderTenure,
        opens_by: Instant,
    },
    /// The term's first entry is in flight. If that entry is lost, the state returns to `Elected`.
    Opening {
        lead: LeaderTenure,
        opens_by: Instant,
    },
    /// The term's first entry is applied, and client streams are accepted.
    Leading(LeaderTenure),
    /// No quorum has acknowledged this node for too long, so all streams were closed, although openraft still considers
    /// the node the leader. After the next acknowledgement by a quorum, the node resumes with the run of proposals that
    /// follows `last`.
    SteppedDown { leader: LeaderId, last: RunId },
}

/// One uninterrupted period in which this node is the leader, with the position of its latest entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaderTenure {
    pub(super) leader: LeaderId,
    pub(super) run: RunId,
    /// The first run (series of consecutively numbered proposals) of this period of leadership.
    pub(super) first: RunId,
    /// The number of the last entry submitted in the current run of proposals; 0 if there is none yet.
    pub(super) n: u64,
}

impl LeaderTenure {
    /// Returns the status to publish once this leader is open to clients.
    pub(super) const fn status(&self) -> LeadershipStatus {
        LeadershipStatus::Leading {
            run: self.run,
            first: self.first,
        }
    }
}

impl Leadership {
    /// Returns the current period of leadership, whether or not it is open to clients yet. Returns `None` for a
    /// follower, and for a leader that has stepped down.
    pub(super) const fn lead(&self) -> Option<&LeaderTenure> {
        match self {
            Self::Elected { lead, .. } | Self::Opening { lead, .. } | Self::Leading(lead) => {
                Some(lead)
            }
            Self::Follower | Self::SteppedDown { .. } => None,
        }
    }

    /// The mutable version of [`Leadership::lead`], used to number an entry or to begin a new run of proposals.
    pub(super) const fn lead_mut(&mut self) -> Option<&mut LeaderTenure> {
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

/// A callback that returns the time since a quorum last acknowledged this leader; `None` if no quorum has.
pub type QuorumAge = Box<dyn Fn() -> Option<Duration> + Send + Sync>;

/// The period after a quorum's acknowledgement in which this node acts as the leader, because followers normally grant
/// no vote during that time. A restarted follower may vote earlier, so no guarantee depends on this lease; see
/// `raft/confirmations.rs`.
pub struct QuorumLease {
    term: OnceLock<(Duration, QuorumAge)>,
    awake: SuspensionDetector,
}

/// Detects that the machine was suspended. The clock that measures an acknowledgement's age stops during a suspension,
/// while the followers may elect another leader. Acknowledgements from before a suspension must therefore be ignored.
struct SuspensionDetector {
    clock: BootClock,
    seen: Mutex<LastSuspension>,
}

/// The machine's total time in suspension, as of the last suspension that was detected.
struct LastSuspension {
    suspended: Duration,
    /// When the last suspension was detected; `None` if there was none.
    woke_at: Option<Instant>,
}

/// Shortest difference between the monotonic clock and the boot clock that counts as a suspension of the machine, since
/// the clocks cannot be compared more precisely. No quorum lease is this short.
const SUSPENSION_MIN: Duration = Duration::from_millis(10);

impl SuspensionDetector {
    fn new(clock: BootClock) -> Self {
        let suspended = clock.suspended();
        Self {
            clock,
            seen: Mutex::new(LastSuspension {
                suspended,
                woke_at: None,
            }),
        }
    }

    /// Returns the time since the last suspension was detected, or `Duration::MAX` if there was none.
    fn awake_for(&self) -> Duration {
        let suspended = self.clock.suspended();
        let mut seen = self.seen.lock();
        if suspended > seen.suspended + SUSPENSION_MIN {
            seen.suspended = suspended;
            seen.woke_at = Some(Instant::now());
            tracing::warn!("the machine was suspended: a quorum has to confirm the leader");
        }
        seen.woke_at.map_or(Duration::MAX, |at| at.elapsed())
    }
}

impl fmt::Debug for QuorumLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("QuorumLease")
    }
}

impl QuorumLease {
    /// Creates a quorum lease that becomes invalid whenever `clock` shows that the machine was suspended.
    #[must_use]
    pub fn new(clock: BootClock) -> Self {
        Self {
            term: OnceLock::new(),
            awake: SuspensionDetector::new(clock),
        }
    }

    /// Sets the length of the lease, and the callback that returns the age of the quorum's last acknowledgement.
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
        // Read the time since the machine's last suspension before reading the age of the quorum's acknowledgement. In
        // the opposite order, an acknowledgement from before a suspension could appear to have come after it.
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
        let age = move || Some(at.lock().elapsed());
        quorum.connect(Duration::from_secs(1), Box::new(age));
        advance(Duration::from_millis(500)).await;
        assert!(quorum.is_valid());
        suspended_s.store(600, Ordering::Relaxed);
        // No timer ran meanwhile: by the clock of timers half of the lease is left.
        assert!(!quorum.is_valid());
        advance(Duration::from_millis(100)).await;
        assert!(!quorum.is_valid());
        *acked.lock() = Instant::now();
        assert!(quorum.is_valid());
    }
}
