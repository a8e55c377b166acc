//! The dispatcher's records of each worker and of each assignment.
//!
//! They exist only in the leader's memory, so assigning a message or extending a lease needs no log entry. An
//! assignment carries the message's turn, which distinguishes a stale report from a current one.

use super::frames::{Assignment, RunningStage, WorkPush, WorkerId};
use super::leases::Leases;
use super::now::Now;
use crate::ids::{MessageRef, SessionId};
use ordo_core::{ClusterTime, Interface, Slot, StageConfig, StageNumber, Turn};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

/// The dispatcher's record of one worker stream. The record outlives the stream during the reconnect grace period.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) id: WorkerId,
    /// The identity that the worker authenticated as, if any.
    pub(crate) identity: Option<Arc<str>>,
    pub(crate) name: Arc<str>,
    /// The sorted indexes of the ready queues of the worker's stages. Empty once the stream has closed.
    pub(crate) stages: Vec<usize>,
    /// Index in `stages` of the stage to serve first. The index rotates, so that no stage is starved.
    pub(crate) next_stage: usize,
    pub(crate) prefix: Arc<str>,
    pub(crate) credits: u32,
    /// Number of assignments that the worker gets in one batch if that many are ready, even if other workers stay idle.
    pub(crate) batch: usize,
    /// True if the worker can run chained stages.
    pub(crate) chains: bool,
    pub(crate) holds: Leases,
    /// True while the worker holds an isolated message (one that runs alone because it has had a loss), and so gets
    /// nothing else.
    pub(crate) isolated: bool,
    /// True if the worker's latest assignment was an isolated message: one that runs alone because it has had a loss.
    pub(crate) was_isolated: bool,
    /// True while the worker gets no new work, so that it becomes idle and can take a waiting message that must run
    /// alone because it has had a loss.
    pub(crate) reserved: bool,
    /// True if the worker was given no new work for a whole lease, to free it for a message that must run alone, and
    /// has still not become idle.
    pub(crate) slow: bool,
    /// True while the worker is in the free lists of all its stages' pools.
    pub(crate) listed: bool,
    pub(crate) draining: bool,
    /// True if the worker's access has ended. Without a reconnect, the worker's assignments are given up without
    /// counting a loss.
    pub(crate) excused: bool,
    /// Until this time, the worker's losses are blamed on the network, because a reconnect has shown that an assignment
    /// never arrived.
    pub(crate) bad_link_until: ClusterTime,
    /// Set when one of the worker's leases expires. The worker may be hung, and gets no work until its stream clears
    /// the flag on the next frame.
    pub(crate) unresponsive: Arc<AtomicBool>,
    /// The channel to the worker's stream; `None` once the stream has closed.
    pub(crate) push: Option<UnboundedSender<WorkPush>>,
    /// The assignments collected for the worker's next frame.
    pub(crate) frame: Vec<Assignment>,
    /// Number of assignments in the previous frame. The next frame reserves that much capacity, to avoid reallocating.
    pub(crate) last_frame_len: usize,
    /// The time of the next scheduled check of the worker's leases.
    pub(crate) lease_check: Option<ClusterTime>,
}

/// The dispatcher's record of an assignment that a worker holds, including its lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AssignmentRecord {
    pub(crate) session: SessionId,
    pub(crate) worker: WorkerId,
    pub(crate) stage: StageNumber,
    /// The index of the stage's ready queue.
    pub(crate) queue: usize,
    pub(crate) turn: Turn,
    pub(crate) since: Instant,
    pub(crate) lease_until: ClusterTime,
    /// The time of the next lease check, under which the assignment is filed in the worker's `Leases`. Not later than
    /// `lease_until`, unless the lease has already expired.
    pub(crate) listed_at: ClusterTime,
    /// The deadline from the stage's `work_ms_max`, beyond which the lease cannot be extended.
    pub(crate) work_until: Option<ClusterTime>,
    /// Number of times that the lease was extended.
    pub(crate) extensions: u32,
    /// True while the loss of this assignment is being proposed.
    pub(crate) losing: bool,
    /// If losing this assignment would fail the message, the time until which the leader waits for the worker to
    /// reconnect first.
    pub(crate) loss_waits_until: Option<ClusterTime>,
    /// True if the assignment has a chain.
    pub(crate) chain: bool,
    /// The last stage of the chain that the worker has named as running.
    pub(crate) running: Option<StageNumber>,
}

impl AssignmentRecord {
    /// Creates the record of a message that is being assigned now. Call [`Self::renew`] to start the lease.
    pub(crate) fn new(
        session: SessionId,
        worker: WorkerId,
        slot: &Slot,
        stage: &StageConfig,
        queue: usize,
        now: Now,
    ) -> Self {
        Self {
            session,
            worker,
            stage: slot.stage,
            queue,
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

    /// Restarts the lease at `now`. The lease never extends beyond `work_until`.
    pub(crate) fn renew(&mut self, now: ClusterTime, lease_ms: u32) {
        let until = now.after_ms(lease_ms.into());
        self.lease_until = self.work_until.map_or(until, |most| most.min(until));
    }

    /// Restarts the lease at `now`, after the worker has confirmed that it still holds the assignment. In a chain, the
    /// limits of the running stage apply. Only the worker's first mention of a stage sets its start time, and earlier
    /// stages are ignored, so that a worker cannot keep a message beyond the limits.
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
            self.work_until = work_until(
                &config.stages_by_number()[usize::from(number.0)],
                running.ms,
                now,
            );
        }
        let number = self.running.unwrap_or(self.stage);
        if let Some(stage) = config.stage(number) {
            self.renew(now, stage.lease_ms);
        }
    }
}

/// Returns the `work_ms_max` deadline for work that began `running_ms` ago; `None` if the stage has no such limit.
fn work_until(stage: &StageConfig, running_ms: u32, now: ClusterTime) -> Option<ClusterTime> {
    let left_ms = stage.work_ms_max.saturating_sub(running_ms);
    (stage.work_ms_max > 0).then(|| now.after_ms(left_ms.into()))
}

impl Worker {
    /// Reschedules the lease check of one of the worker's assignments to `at`.
    pub(crate) fn relist(
        &mut self,
        message: MessageRef,
        held: &mut AssignmentRecord,
        at: ClusterTime,
    ) {
        self.holds.remove(held.listed_at);
        held.listed_at = at;
        self.holds.add(at, message);
    }

    /// Returns the number of further messages that the worker can be assigned now.
    pub(crate) fn capacity(&self) -> usize {
        let idle = self.is_available() && !self.isolated && !self.reserved;
        if idle {
            (self.credits as usize).saturating_sub(self.holds.len())
        } else {
            0
        }
    }

    /// Returns true if the worker is connected, is not draining, and is not marked unresponsive after an expired lease.
    pub(crate) fn is_available(&self) -> bool {
        self.push.is_some() && !self.draining && !self.unresponsive.load(Ordering::Relaxed)
    }
}
