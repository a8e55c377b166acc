//! A read-only view of the state and of the leader's work in flight, at one applied index.
//!
//! Assignments and deliveries are not in the replicated state, but a query needs both to say why a message waits. The
//! view borrows them on the machine thread, so they are consistent with the state and nothing is copied. A query blocks
//! that thread, and must therefore be short.

use super::dispatcher::Dispatcher;
use super::frames::HeldAssignment;
use super::now::Now;
use super::releaser::Releaser;
use crate::ids::{DestinationKey, MessageRef};
use crate::proposer::WallTimes;
use crate::resources::admission::Admission;
use ordo_core::{
    ClusterTime, DeadLetter, DeadLetterKey, DeadLetterStore, Destination, InterfaceId, Sequence,
    State, WallTime,
};
use ordo_wire::v1::HoldConfirmation;
use std::ops::RangeInclusive;

/// A read-only view of the state and of the leader's work in flight, at one applied index.
pub struct LeaderView<'a> {
    /// The replicated state.
    pub state: &'a State,
    /// The last applied log index.
    pub applied_index: u64,
    /// This node's wall clock.
    pub wall_time: WallTime,
    pub(crate) times: WallTimes,
    pub(crate) now: Now,
    pub(crate) store: &'a dyn DeadLetterStore,
    /// The leader loops; `None` if this node is not the leader.
    pub(crate) loops: Option<(&'a Dispatcher, &'a Releaser)>,
    /// Admission control, which records why producers were refused; `None` in tests without a node.
    pub(crate) admission: Option<&'a Admission>,
}

/// The worker that holds a message, and the progress of that assignment.
#[derive(Clone, Debug, Default)]
pub struct Assignee {
    /// The worker's name.
    pub worker: String,
    /// Milliseconds since the message was assigned to the worker.
    pub worked_on_ms: u64,
    /// Number of times that the worker has extended the lease.
    pub lease_extensions: u32,
    /// For a chain, the stage that the worker last reported as running.
    pub running: Option<ordo_core::StageNumber>,
}

#[cfg(test)]
impl<'a> LeaderView<'a> {
    /// Creates the view of a node that is not the leader.
    pub(crate) fn of_follower(state: &'a State, cluster: ClusterTime) -> Self {
        Self {
            state,
            applied_index: 0,
            wall_time: WallTime(cluster.0),
            times: WallTimes::default(),
            store: &ordo_core::NoStore,
            now: Now {
                instant: tokio::time::Instant::now(),
                cluster,
            },
            loops: None,
            admission: None,
        }
    }
}

impl LeaderView<'_> {
    /// The interfaces whose repairs this node has to check.
    pub(crate) fn repair_checks(&self) -> Vec<InterfaceId> {
        self.loops
            .iter()
            .flat_map(|(_, releaser)| &releaser.continuations.repair_checks)
            .copied()
            .collect()
    }

    /// Returns a counter that grows with each operator action, and with each repair check that ends under this leader.
    /// A change invalidates the cached status survey of all interfaces.
    pub(crate) fn decision_count(&self) -> u64 {
        let checks = self.loops.map_or(0, |(_, releaser)| {
            releaser.continuations.repair_checks_ended
        });
        self.state.audit().last + checks
    }

    /// Returns the current cluster time.
    #[must_use]
    pub const fn cluster_time(&self) -> ClusterTime {
        self.now.cluster
    }

    /// Returns the milliseconds until a destination's suspension ends, or 0 if the destination is held or not
    /// suspended. A destination in its receiver's wait queue stays suspended beyond its own pause, at least until the
    /// queue's next probe.
    pub(crate) fn suspended_ms(&self, key: DestinationKey, destination: &Destination) -> u64 {
        let left_ms = |until: ClusterTime| until.0.saturating_sub(self.now.cluster.0);
        if destination.is_held() {
            return 0;
        }
        self.loops
            .and_then(|(_, releaser)| releaser.probes.earliest_try(key))
            .map_or_else(
                || left_ms(destination.suspended_until),
                |at| left_ms(at).max(1),
            )
    }

    /// Returns the current time and the receiver's progress in sending the replies that it owes, which together decide
    /// whether a destination's replies are overdue.
    pub(crate) fn reply_clock(
        &self,
        destination: &ordo_core::Destination,
    ) -> ordo_core::ReplyClock {
        self.state
            .breakers()
            .reply_clock(destination, self.cluster_time())
    }

    /// Translates a recorded time to this node's current wall clock, correcting for clock steps since. The result is in
    /// milliseconds since 1970.
    pub(crate) fn time_ms(&self, at: WallTime) -> u64 {
        self.times.translate(at)
    }

    /// Returns the milliseconds that have passed since a recorded time.
    pub(crate) fn age_ms(&self, at: WallTime) -> u64 {
        self.wall_time.0.saturating_sub(self.time_ms(at))
    }

    /// Returns a complete dead letter. This may read from disk and block the machine thread, so read only a few dead
    /// letters this way.
    #[must_use]
    pub fn dead_letter(&self, interface: InterfaceId, key: DeadLetterKey) -> Option<DeadLetter> {
        self.state.dead_letter(self.store, interface, key)
    }

    /// Returns the worker to which a message is currently assigned.
    #[must_use]
    pub fn holder_of(&self, message: MessageRef) -> Option<Assignee> {
        let (dispatcher, _) = self.loops?;
        let held = dispatcher.assignments.get(&message)?;
        let worker = dispatcher.workers.get(&held.session)?;
        let worked_on = self.now.instant.saturating_duration_since(held.since);
        Some(Assignee {
            worker: worker.name.to_string(),
            worked_on_ms: u64::try_from(worked_on.as_millis()).unwrap_or(u64::MAX),
            lease_extensions: held.extensions,
            running: held.running,
        })
    }

    /// Returns true if a worker of another identity holds the claimed assignment. See
    /// [`Dispatcher::is_held_by_another`].
    pub(crate) fn is_held_by_another(
        &self,
        claim: &HeldAssignment,
        identity: Option<&str>,
    ) -> bool {
        self.loops.is_some_and(|(dispatcher, _)| {
            dispatcher.is_held_by_another(self.state, claim, identity)
        })
    }

    /// Returns the number of connected workers that serve this stage of the interface. Workers that are draining, or
    /// have sent nothing since a lease expired, do not count.
    #[must_use]
    pub fn workers_for(&self, stage: &str, interface: &str) -> usize {
        self.available_workers(stage, interface).count()
    }

    /// Returns the interface id of every assigned message, with duplicates. Counting them by interface takes longer,
    /// and is left to another thread.
    #[must_use]
    pub fn assigned_interfaces(&self) -> Vec<InterfaceId> {
        let held = self
            .loops
            .map(|(dispatcher, _)| dispatcher.assignments.keys());
        let held = held.into_iter().flatten();
        held.map(|message| message.interface).collect()
    }

    /// Returns true if this node is the leader.
    #[must_use]
    pub const fn leads(&self) -> bool {
        self.loops.is_some()
    }

    /// Returns true if a released message that was just canceled for a destination may already have been sent there.
    /// Only the leader can rule that out. Earlier leaders are assumed to have sent everything they could have.
    #[must_use]
    pub fn may_have_been_sent(&self, key: DestinationKey, sequence: Sequence) -> bool {
        self.loops
            .is_none_or(|(_, releaser)| releaser.may_have_been_sent(key, sequence))
    }

    /// Returns true if `sequence` is the destination's head, and may be in flight to a relay that has not answered yet.
    pub(crate) fn is_with_relay(&self, key: DestinationKey, sequence: Sequence) -> bool {
        let unanswered = self
            .loops
            .and_then(|(_, releaser)| releaser.queue_of(key)?.unanswered);
        let destinations = self
            .state
            .interface(key.interface)
            .map(|interface| &interface.destinations);
        let destination = destinations.and_then(|all| all.get(usize::from(key.destination.0)));
        let head = destination.map(super::delivery_queue::head_of);
        head.is_some_and(|head| head.0 == sequence && unanswered == Some(head))
    }

    /// Returns the last sequence that this leader or an earlier one may have sent to a destination. On other nodes,
    /// returns the maximum sequence.
    pub(crate) fn sent_through(&self, key: DestinationKey) -> Sequence {
        self.loops.map_or(Sequence(u64::MAX), |(_, releaser)| {
            releaser.sent_through(key)
        })
    }

    /// Returns whether a destination's consumer has confirmed stopping for an operator hold. An idle destination under
    /// an owned prefix counts as stopped without a confirmation.
    pub(crate) fn hold_confirmation(
        &self,
        key: DestinationKey,
        destination: &Destination,
    ) -> HoldConfirmation {
        if destination.holder.is_none() && destination.operator_hold().is_some() {
            let interface = self.state.interface(key.interface);
            if interface
                .is_some_and(|interface| self.consumer_of(interface, key.destination).is_some())
            {
                return HoldConfirmation::Stopped;
            }
        }
        let queue = self.loops.and_then(|(_, releaser)| releaser.queue_of(key));
        queue
            .map(|queue| queue.hold_confirmation(destination))
            .unwrap_or_default()
    }

    /// The name that a destination's active consumer gives its receiver.
    #[must_use]
    pub fn receiver_of(&self, key: DestinationKey) -> Option<&str> {
        let queue = self.loops?.1.queue_of(key)?;
        let receiver = &queue
            .subscribers
            .get(queue.index_of(queue.active.as_ref()?.subscription)?)?
            .receiver;
        (!receiver.is_empty()).then_some(receiver)
    }

    /// Returns the cause and the explanation that a relay has reported, if any, for a delivery that is taking too long.
    pub(crate) fn delay_of(
        &self,
        key: DestinationKey,
    ) -> Option<(ordo_wire::v1::DelayCause, &str)> {
        let (_, releaser) = self.loops?;
        let report = releaser.queue_of(key)?.report()?;
        (!report.delay.is_empty()).then_some((report.delay_cause(), &report.delay))
    }

    /// Returns the messages that await a reply with this id hash and addressing, and whose sender hash is in `senders`.
    /// The result may include messages that no longer await a reply.
    pub(crate) fn messages_awaiting_reply(
        &self,
        id_hash: u64,
        is_addressed: bool,
        senders: RangeInclusive<u32>,
    ) -> impl Iterator<Item = (DestinationKey, Sequence)> {
        let found = self
            .loops
            .map(|(_, releaser)| releaser.replies.find(id_hash, is_addressed, senders));
        found.into_iter().flatten()
    }

    /// Number of deliveries to an (interface, destination) that are not acknowledged.
    #[must_use]
    pub fn in_flight(&self, key: DestinationKey) -> usize {
        self.loops
            .map_or(0, |(_, releaser)| releaser.in_flight(key))
    }
}
