//! A read-only view of the state and of the leader's work in flight, at one applied index.
//!
//! Assignments and deliveries are not in the replicated state, but a query needs both to say why a message waits. The
//! view borrows them on the machine thread, so they agree and nothing is copied. That thread does nothing else
//! meanwhile, so a query has to be short.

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
    /// The state.
    pub state: &'a State,
    /// The last applied log index.
    pub applied_index: u64,
    /// This node's wall clock.
    pub wall_time: WallTime,
    pub(crate) times: WallTimes,
    pub(crate) now: Now,
    pub(crate) store: &'a dyn DeadLetterStore,
    /// The leader's loops; `None` where this node does not lead.
    pub(crate) loops: Option<(&'a Dispatcher, &'a Releaser)>,
    /// Knows the refusals of senders; `None` in tests without a node.
    pub(crate) admission: Option<&'a Admission>,
}

/// A worker that holds a message.
#[derive(Clone, Debug, Default)]
pub struct Assignee {
    /// Its name.
    pub worker: String,
    /// Time for which it has had the message, in milliseconds.
    pub worked_on_ms: u64,
    /// Number of times that it has extended its lease.
    pub lease_extensions: u32,
    /// The stage of a chain that it has last named as running.
    pub running: Option<ordo_core::StageNumber>,
}

#[cfg(test)]
impl<'a> LeaderView<'a> {
    /// The view of a node that does not lead.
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

    /// A number that grows with each action of an operator, and with each check of a repair by this leader.
    pub(crate) fn decision_count(&self) -> u64 {
        let checks = self.loops.map_or(0, |(_, releaser)| {
            releaser.continuations.repair_checks_ended
        });
        self.state.audit().last + checks
    }

    /// The cluster's time.
    #[must_use]
    pub const fn cluster_time(&self) -> ClusterTime {
        self.now.cluster
    }

    /// The milliseconds until a destination's pause ends, or 0 if it is not suspended or is held. A destination that waits
    /// in its receiver's line stays suspended after its own pause, at least until that line's next probe.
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

    /// What decides whether a destination's replies are overdue.
    pub(crate) fn reply_clock(
        &self,
        destination: &ordo_core::Destination,
    ) -> ordo_core::ReplyClock {
        self.state
            .breakers()
            .reply_clock(destination, self.cluster_time())
    }

    /// A recorded time by this node's wall clock, which may have stepped since, in milliseconds since 1970.
    pub(crate) fn time_ms(&self, at: WallTime) -> u64 {
        self.times.translate(at)
    }

    /// The age of a recorded time.
    pub(crate) fn age_ms(&self, at: WallTime) -> u64 {
        self.wall_time.0.saturating_sub(self.time_ms(at))
    }

    /// The whole of a dead letter. It may be read from the disk while the machine thread waits, so this is for a few.
    #[must_use]
    pub fn dead_letter(&self, interface: InterfaceId, key: DeadLetterKey) -> Option<DeadLetter> {
        self.state.dead_letter(self.store, interface, key)
    }

    /// The worker that holds a message now.
    #[must_use]
    pub fn holder_of(&self, message: MessageRef) -> Option<Assignee> {
        let (dispatcher, _) = self.loops?;
        let held = dispatcher.held.get(&message)?;
        let worker = dispatcher.workers.get(&held.session)?;
        let worked_on = self.now.instant.saturating_duration_since(held.since);
        Some(Assignee {
            worker: worker.name.to_string(),
            worked_on_ms: u64::try_from(worked_on.as_millis()).unwrap_or(u64::MAX),
            lease_extensions: held.extensions,
            running: held.running,
        })
    }

    /// See [`Dispatcher::is_held_by_another`].
    pub(crate) fn is_held_by_another(
        &self,
        claim: &HeldAssignment,
        identity: Option<&str>,
    ) -> bool {
        self.loops.is_some_and(|(dispatcher, _)| {
            dispatcher.is_held_by_another(self.state, claim, identity)
        })
    }

    /// Number of workers that are connected for a stage and serve an interface, without those that lost a lease and
    /// have sent nothing since.
    #[must_use]
    pub fn workers_for(&self, stage: &str, interface: &str) -> usize {
        self.available_workers(stage, interface).count()
    }

    /// The interface of each message that a worker holds. Counting them takes longer, and is for another thread.
    #[must_use]
    pub fn in_work(&self) -> Vec<InterfaceId> {
        let held = self.loops.map(|(dispatcher, _)| dispatcher.held.keys());
        let held = held.into_iter().flatten();
        held.map(|message| message.interface).collect()
    }

    /// Returns true on the node that leads.
    #[must_use]
    pub const fn leads(&self) -> bool {
        self.loops.is_some()
    }

    /// Returns true if a released message that was just cancelled for a destination may have been sent there before.
    /// Only the leader can say that it was not; what earlier leaders may have sent it takes for sent.
    #[must_use]
    pub fn may_have_been_sent(&self, key: DestinationKey, sequence: Sequence) -> bool {
        self.loops
            .is_none_or(|(_, releaser)| releaser.may_have_been_sent(key, sequence))
    }

    /// Returns true if a sequence is a destination's head, and a relay has it and has not answered.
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

    /// The last sequence that may have been sent to a destination, also by an earlier leader.
    pub(crate) fn sent_through(&self, key: DestinationKey) -> Sequence {
        self.loops.map_or(Sequence(u64::MAX), |(_, releaser)| {
            releaser.sent_through(key)
        })
    }

    /// Whether a destination's holder has confirmed its operator hold. An idle one under a prefix needs no word.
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
            .get(queue.at(queue.active.as_ref()?.subscription)?)?
            .receiver;
        (!receiver.is_empty()).then_some(receiver)
    }

    /// Why a relay's delivery takes too long, if it says so.
    pub(crate) fn delay_of(&self, key: DestinationKey) -> Option<&str> {
        let (_, releaser) = self.loops?;
        let delay = &releaser.queue_of(key)?.report()?.delay;
        (!delay.is_empty()).then_some(delay)
    }

    /// The messages that await such a reply, and some that did.
    pub(crate) fn awaiting(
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
