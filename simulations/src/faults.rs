//! The faults that can be injected into a run, and their random selection.

use crate::points::{NodeCrashKind, NodeCrashPoint, Trap};
use crate::sim_host::DiskFault;
use rand::RngExt;
use rand::rngs::StdRng;

/// Upper bound for the latency of a slow link, in milliseconds.
pub const LATENCY_MS_MAX: u64 = 3_000;

/// The node that a fault targets, resolved at the moment of injection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultTarget {
    /// The leader, or a random node if there is no leader.
    Leader,
    /// A random node other than the leader.
    Follower,
    /// A random member of the cluster.
    Any,
}

/// The direction of a node's traffic that a network fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutDirection {
    /// Traffic to and from the node is lost.
    Both,
    /// Everything that the node sends is lost.
    Out,
    /// Everything that is sent to the node is lost.
    In,
}

/// A fault that can be injected into a run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// A node crashes at once.
    Crash {
        /// The node that crashes.
        who: FaultTarget,
        /// Kind of crash.
        down: NodeCrashKind,
        /// Time until the node starts again, in milliseconds.
        down_ms: u64,
    },
    /// A node crashes when it reaches a chosen crash point.
    Trap {
        /// The node that crashes.
        who: FaultTarget,
        /// The crash point, and the kind of crash.
        trap: Trap,
    },
    /// All nodes lose power together.
    Blackout {
        /// Time until the nodes start again, in milliseconds.
        down_ms: u64,
    },
    /// A node is partitioned from the other nodes.
    Cut {
        /// The node that is partitioned.
        who: FaultTarget,
        /// The direction in which traffic is lost.
        way: CutDirection,
        /// Whether the node is partitioned from clients too.
        clients: bool,
        /// Duration, in milliseconds.
        ms: u64,
    },
    /// Two nodes can't reach each other.
    CutPair {
        /// Duration, in milliseconds.
        ms: u64,
    },
    /// TCP segments are lost. The simulated TCP does not retransmit, so affected connections hang.
    Loss {
        /// The loss rate, in segments per thousand.
        permille: u32,
        /// Duration, in milliseconds.
        ms: u64,
    },
    /// All links to and from a node have high latency.
    Slow {
        /// The node whose links are slow.
        who: FaultTarget,
        /// Latency, in milliseconds.
        latency_ms: u64,
        /// Duration, in milliseconds.
        ms: u64,
    },
    /// A disk is slow.
    DiskBusy {
        /// The node whose disk is slow.
        who: FaultTarget,
        /// The maximum duration of a batch of writes, in milliseconds.
        busy_ms: u64,
        /// Duration, in milliseconds.
        ms: u64,
    },
    /// A disk fails. The node stops by itself, and restarts on a working disk with the same contents.
    Disk {
        /// The node whose disk fails.
        who: FaultTarget,
        /// Kind of failure.
        fault: DiskFault,
    },
    /// A wall clock jumps, and drifts from then on. A forward jump also counts as a suspension of the machine.
    Clock {
        /// The node whose clock changes.
        who: FaultTarget,
        /// Size of the jump, in milliseconds.
        offset_ms: i64,
        /// The clock's drift in parts per thousand. Positive values make the clock run fast.
        drift: i64,
    },
    /// Some of the leader's proposals are refused or delayed.
    Proposals {
        /// Duration, in milliseconds.
        ms: u64,
    },
    /// Leadership is transferred to another node.
    Transfer,
    /// A node takes a snapshot.
    Snapshot {
        /// The node that takes the snapshot.
        who: FaultTarget,
    },
    /// A new node joins and becomes a voter.
    Grow,
    /// A voter is removed from the cluster, and is no longer a target of faults.
    Shrink,
    /// A voter loses its disk, and the operator adds the node again.
    Replace,
    /// A client's process crashes and restarts.
    ClientCrash {
        /// Time until the client restarts, in milliseconds.
        down_ms: u64,
    },
    /// A client is partitioned from all nodes.
    ClientCut {
        /// Duration, in milliseconds.
        ms: u64,
    },
}

impl Fault {
    /// The prefix of all counters of injected faults, which distinguishes them from counters of their consequences.
    pub const LABEL: &str = "fault: ";

    /// Returns the name of the counter for this kind of fault, which begins with [`Fault::LABEL`].
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Crash {
                down: NodeCrashKind::Killed,
                ..
            } => "fault: process crashes",
            Self::Crash {
                down: NodeCrashKind::PowerLost,
                ..
            } => "fault: power losses",
            Self::Trap { .. } => "fault: traps set",
            Self::Blackout { .. } => "fault: blackouts",
            Self::Cut {
                way: CutDirection::Both,
                ..
            } => "fault: partitions",
            Self::Cut { .. } => "fault: one-way partitions",
            Self::CutPair { .. } => "fault: cut pairs",
            Self::Loss { .. } => "fault: lossy periods",
            Self::Slow { .. } => "fault: slow links",
            Self::DiskBusy { .. } => "fault: slow disks",
            Self::Disk { .. } => "fault: failing disks",
            Self::Clock { .. } => "fault: clock jumps",
            Self::Proposals { .. } => "fault: periods of wrong proposals",
            Self::Transfer => "fault: leadership transfers",
            Self::Snapshot { .. } => "fault: snapshots asked for",
            Self::Grow => "fault: nodes to add",
            Self::Shrink => "fault: nodes to remove",
            Self::Replace => "fault: disks lost for good",
            Self::ClientCrash { .. } => "fault: client crashes",
            Self::ClientCut { .. } => "fault: clients cut off",
        }
    }
}

fn who(rng: &mut StdRng) -> FaultTarget {
    match rng.random_range(0..10) {
        0..=4 => FaultTarget::Leader,
        5..=7 => FaultTarget::Follower,
        _ => FaultTarget::Any,
    }
}

/// Draws a downtime in milliseconds: mostly short, but sometimes so long that the node needs a snapshot to catch up.
fn down_ms(rng: &mut StdRng) -> u64 {
    match rng.random_range(0..10) {
        0..=5 => rng.random_range(50..2_000),
        6..=8 => rng.random_range(2_000..6_000),
        _ => rng.random_range(8_000..15_000),
    }
}

fn trap(rng: &mut StdRng) -> Trap {
    Trap {
        point: NodeCrashPoint::ALL[rng.random_range(0..NodeCrashPoint::ALL.len())],
        passes: match rng.random_range(0..4) {
            0 => 0,
            1 | 2 => rng.random_range(1..10),
            _ => rng.random_range(10..100),
        },
        down: match rng.random_range(0..3) {
            0 => NodeCrashKind::Killed,
            _ => NodeCrashKind::PowerLost,
        },
        down_ms: down_ms(rng),
    }
}

/// The weighted kinds of fault in one run. Each seed draws a different mix, in which some kinds dominate.
#[derive(Clone, Debug)]
pub struct FaultMix {
    weights: Vec<(u32, SimFaultKind)>,
    /// Mean time between two faults, in milliseconds.
    pub every_ms: u64,
}

#[derive(Clone, Copy, Debug)]
enum SimFaultKind {
    Crash,
    Trap,
    Blackout,
    Cut,
    CutPair,
    Loss,
    Slow,
    DiskBusy,
    Disk,
    Clock,
    Proposals,
    Transfer,
    Snapshot,
    Grow,
    Shrink,
    Replace,
    ClientCrash,
    ClientCut,
}

impl FaultMix {
    /// Draws a random mix of faults for one run.
    pub fn draw(rng: &mut StdRng) -> Self {
        use SimFaultKind::*;
        let kinds = [
            (4, Crash),
            (8, Trap),
            (1, Blackout),
            (4, Cut),
            (2, CutPair),
            (1, Loss),
            (2, Slow),
            (2, DiskBusy),
            (1, Disk),
            (1, Clock),
            (2, Proposals),
            (2, Transfer),
            (2, Snapshot),
            (1, Grow),
            (1, Shrink),
            (1, Replace),
            (2, ClientCrash),
            (1, ClientCut),
        ];
        let mut weights: Vec<(u32, SimFaultKind)> = Vec::new();
        for (weight, kind) in kinds {
            // About a third of the fault kinds are left out of each run, so that a few kinds dominate some runs.
            match rng.random_range(0..6) {
                0 | 1 => {}
                5 => weights.push((weight * 4, kind)),
                _ => weights.push((weight, kind)),
            }
        }
        if weights.is_empty() {
            weights.push((1, Trap));
        }
        Self {
            weights,
            every_ms: rng.random_range(300..3_000),
        }
    }

    /// Draws the mix for a run with disasters, which always includes crashes and leader changes. The mix has no
    /// membership changes, which the scenario controls; no client crashes, because the clients must survive; and no
    /// clock faults, because the check of `--until` needs clocks that agree.
    pub fn draw_for_disaster(rng: &mut StdRng) -> Self {
        use SimFaultKind::*;
        let mut mix = Self::draw(rng);
        mix.weights
            .retain(|(_, kind)| !matches!(kind, Grow | Shrink | Replace | ClientCrash | Clock));
        mix.weights.extend([(2, Crash), (4, Transfer)]);
        mix.every_ms = mix.every_ms.min(1_500);
        mix
    }

    /// Draws the next fault.
    pub fn next(&self, rng: &mut StdRng) -> Fault {
        let total: u32 = self.weights.iter().map(|(weight, _)| weight).sum();
        let mut at = rng.random_range(0..total);
        let kind = self.weights.iter().find_map(|(weight, kind)| {
            let found = at < *weight;
            at = at.saturating_sub(*weight);
            found.then_some(*kind)
        });
        fault(kind.unwrap_or(SimFaultKind::Trap), rng)
    }
}

fn fault(kind: SimFaultKind, rng: &mut StdRng) -> Fault {
    match kind {
        SimFaultKind::Crash => Fault::Crash {
            who: who(rng),
            down: if rng.random() {
                NodeCrashKind::Killed
            } else {
                NodeCrashKind::PowerLost
            },
            down_ms: down_ms(rng),
        },
        SimFaultKind::Trap => Fault::Trap {
            who: who(rng),
            trap: trap(rng),
        },
        SimFaultKind::Blackout => Fault::Blackout {
            down_ms: rng.random_range(100..4_000),
        },
        SimFaultKind::Cut => Fault::Cut {
            who: who(rng),
            way: match rng.random_range(0..4) {
                0 => CutDirection::In,
                1 => CutDirection::Out,
                _ => CutDirection::Both,
            },
            clients: rng.random_range(0..3) == 0,
            ms: rng.random_range(200..9_000),
        },
        SimFaultKind::CutPair => Fault::CutPair {
            ms: rng.random_range(200..9_000),
        },
        SimFaultKind::Loss => Fault::Loss {
            permille: rng.random_range(1..30),
            ms: rng.random_range(200..4_000),
        },
        SimFaultKind::Slow => Fault::Slow {
            who: who(rng),
            latency_ms: rng.random_range(50..LATENCY_MS_MAX),
            ms: rng.random_range(500..8_000),
        },
        SimFaultKind::DiskBusy => Fault::DiskBusy {
            who: who(rng),
            busy_ms: rng.random_range(20..1_500),
            ms: rng.random_range(500..8_000),
        },
        SimFaultKind::Disk => Fault::Disk {
            who: who(rng),
            fault: if rng.random() {
                DiskFault::SyncFails
            } else {
                DiskFault::Full
            },
        },
        SimFaultKind::Clock => Fault::Clock {
            who: who(rng),
            offset_ms: rng.random_range(-3_600_000..3_600_000),
            drift: rng.random_range(-200..200),
        },
        SimFaultKind::Proposals => Fault::Proposals {
            ms: rng.random_range(200..4_000),
        },
        SimFaultKind::Transfer => Fault::Transfer,
        SimFaultKind::Snapshot => Fault::Snapshot { who: who(rng) },
        SimFaultKind::Grow => Fault::Grow,
        SimFaultKind::Shrink => Fault::Shrink,
        SimFaultKind::Replace => Fault::Replace,
        SimFaultKind::ClientCrash => Fault::ClientCrash {
            down_ms: rng.random_range(50..4_000),
        },
        SimFaultKind::ClientCut => Fault::ClientCut {
            ms: rng.random_range(200..9_000),
        },
    }
}
