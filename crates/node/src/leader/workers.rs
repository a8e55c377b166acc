//! The dispatcher's records of each worker and of each assignment.
//!
//! They exist only in the leader's memory, so assigning a message or extending a lease needs no log entry. An
//! assignment carries its turn, by which a late report is distinguished from a current one.

use super::frames::{Assignment, RunningStage, WorkPush, WorkerId};
use super::leases::Leases;
use super::now::Now;
use crate::ids::{MessageRef, SessionId};
use ordo_core::{ClusterTime, Interface, Slot, StageConfig, StageNumber, Turn};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

/// A worker's stream, or what is left of it while the worker may come back.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) id: WorkerId,
    /// The authenticated caller that it belongs to.
    pub(crate) identity: Option<Arc<str>>,
    pub(crate) name: Arc<str>,
    /// Numbers of its stages' queues; none once the stream has closed.
    pub(crate) stages: Vec<usize>,
    /// Index of the stage that it is served from first.
    pub(crate) next_stage: usize,
    pub(crate) prefix: Arc<str>,
    pub(crate) credits: u32,
    /// Assignments that it is given at once, where so many are ready, though others are idle.
    pub(crate) batch: usize,
    /// It runs chains.
    pub(crate) chains: bool,
    pub(crate) holds: Leases,
    /// It holds an isolated message.
    pub(crate) isolated: bool,
    /// The last message that it was given was isolated.
    pub(crate) was_isolated: bool,
    /// It gets nothing until it holds nothing, since a message of one of its stages waits to be assigned in isolation.
    pub(crate) reserved: bool,
    /// It was reserved for a whole lease, and still holds something.
    pub(crate) slow: bool,
    /// It is listed, for its stages, among the workers that may have capacity.
    pub(crate) listed: bool,
    pub(crate) draining: bool,
    /// Its access has ended: unless it comes back, its messages are given up without counting a loss.
    pub(crate) excused: bool,
    /// It has reconnected without an assignment, so its losses until this time are put down to the network.
    pub(crate) bad_link_until: ClusterTime,
    /// It lost a lease and has sent nothing since: it may be frozen, and gets nothing. Its stream clears this.
    pub(crate) silent: Arc<AtomicBool>,
    /// Channel into its stream; `None` once that has closed.
    pub(crate) push: Option<UnboundedSender<WorkPush>>,
    /// Assignments gathered for its next frame.
    pub(crate) frame: Vec<Assignment>,
    /// Number of assignments in its last frame: the next one has capacity for as many, so as not to be copied as it
    /// grows.
    pub(crate) frame_before: usize,
    /// Time of the next check of its leases.
    pub(crate) lease_check: Option<ClusterTime>,
}

/// An assignment that a worker holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Held {
    pub(crate) session: SessionId,
    pub(crate) worker: WorkerId,
    pub(crate) stage: StageNumber,
    pub(crate) turn: Turn,
    pub(crate) since: Instant,
    pub(crate) lease_until: ClusterTime,
    /// Its position in the worker's list: not later than the lease's end, as long as that is awaited.
    pub(crate) listed_at: ClusterTime,
    /// Limit beyond which the lease can't be extended.
    pub(crate) work_until: Option<ClusterTime>,
    /// Number of times that the lease was extended.
    pub(crate) extensions: u32,
    /// True while its loss is being proposed.
    pub(crate) losing: bool,
    /// The time until which its loss, which would fail the message, waits for the worker to reconnect.
    pub(crate) loss_waits_until: Option<ClusterTime>,
    /// True if the assignment has a chain.
    pub(crate) chain: bool,
    /// The last stage of the chain that the worker has named as running.
    pub(crate) running: Option<StageNumber>,
}

impl Held {
    /// A message that a worker is given now. Its lease begins with [`Self::renew`].
    pub(crate) fn new(
        session: SessionId,
        worker: WorkerId,
        slot: &Slot,
        stage: &StageConfig,
        now: Now,
    ) -> Self {
        Self {
            session,
            worker,
            stage: slot.stage,
            turn: slot.turn,
            since: now.instant,
            lease_until: now.cluster,
            listed_at: now.cluster,
            work_until: work_until(stage, 0, now.cluster),
            extensions: 0,
            losing: false,
            loss_waits_until: None,
            chain: false,
            running: None,
        }
    }

    /// Begins a lease at `now`.
    pub(crate) fn renew(&mut self, now: ClusterTime, lease_ms: u32) {
        let until = now.after_ms(lease_ms.into());
        self.lease_until = self.work_until.map_or(until, |most| most.min(until));
    }

    /// Begins a lease at `now` for a worker that says that it still has the assignment. In a chain, the limits are
    /// those of the running stage. Only the first word about a stage says when it began, and a chain never goes back, so
    /// that no worker can keep a message beyond the limits.
    pub(crate) fn extend(
        &mut self,
        interface: &Interface,
        slot: &Slot,
        running: Option<&RunningStage>,
        now: ClusterTime,
    ) {
        let config = &interface.config;
        let position = |number| {
            interface
                .stages_left(slot)
                .iter()
                .position(|stage| *stage == number)
        };
        if let Some(running) = running
            && self.chain
            && let Some(number) = config.stage_number(&running.name)
            && position(number) > self.running.and_then(position)
        {
            self.running = Some(number);
            self.work_until =
                work_until(&config.by_number()[usize::from(number.0)], running.ms, now);
        }
        let number = self.running.unwrap_or(self.stage);
        if let Some(stage) = config.stage(number) {
            self.renew(now, stage.lease_ms);
        }
    }
}

/// The end of the time that a stage allows for work that began `running_ms` ago.
fn work_until(stage: &StageConfig, running_ms: u32, now: ClusterTime) -> Option<ClusterTime> {
    let left_ms = stage.work_ms_max.saturating_sub(running_ms);
    (stage.work_ms_max > 0).then(|| now.after_ms(left_ms.into()))
}

impl Worker {
    /// Moves the next look at one of its assignments.
    pub(crate) fn relist(&mut self, message: MessageRef, held: &mut Held, at: ClusterTime) {
        self.holds.remove(held.listed_at);
        held.listed_at = at;
        self.holds.add(at, message);
    }

    /// Number of messages that it can be given now.
    pub(crate) fn capacity(&self) -> usize {
        let idle = self.is_there() && !self.isolated && !self.reserved;
        if idle {
            (self.credits as usize).saturating_sub(self.holds.len())
        } else {
            0
        }
    }

    /// Returns true if it is connected, stays, and is not silent after a lost lease.
    pub(crate) fn is_there(&self) -> bool {
        self.push.is_some() && !self.draining && !self.silent.load(Ordering::Relaxed)
    }
}
