//! Answers queries about connected workers and consumers, for the status pages and for problem detection.
//!
//! Connections are not replicated, so the answers come from the dispatcher and the releaser. Only the leader has those,
//! so other nodes report no clients.

use super::leader_view::LeaderView;
use super::offers::has_deliveries;
use super::pace::Pace;
use super::workers::Worker;
use crate::fixed_map::FixedMap;
use crate::ids::{DestinationKey, MessageRef, SessionId};
use crate::resources::admission::Admission;
use ordo_core::{DependencyId, DestinationNumber, GrantHolder, Interface};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Maximum number of assignments that are examined for the load of the worker pools. The map of assignments is
/// unordered, so the first ones are a random sample.
const ASSIGNMENTS_EXAMINED_MAX: usize = 20_000;

/// The work of the connected workers that serve one stage with one interface prefix.
pub(crate) struct PoolLoad {
    pub(crate) stage: Arc<str>,
    pub(crate) dependency: DependencyId,
    pub(crate) pace: Pace,
    pub(crate) assigned: Vec<MessageRef>,
    /// True if further messages are ready for these workers.
    pub(crate) has_queue: bool,
}

/// A snapshot of a connected worker, for status queries.
pub(crate) struct WorkerState {
    pub(crate) session: SessionId,
    pub(crate) name: Arc<str>,
    pub(crate) stages: Vec<Arc<str>>,
    pub(crate) prefix: Arc<str>,
    pub(crate) credits: u32,
    pub(crate) in_flight: usize,
    pub(crate) is_unresponsive: bool,
    pub(crate) is_draining: bool,
}

/// A consumer's subscription to one destination.
pub(crate) struct SubscriptionState<'a> {
    pub(crate) session: SessionId,
    pub(crate) name: &'a str,
    /// Number of unacknowledged deliveries; `None` unless this subscription holds the grant.
    pub(crate) in_flight: Option<usize>,
}

impl LeaderView<'_> {
    /// Returns the connected workers whose session ids are above `after`, in session order.
    pub(crate) fn workers_after(&self, after: SessionId) -> impl Iterator<Item = WorkerState> {
        self.loops.into_iter().flat_map(move |(dispatcher, _)| {
            let workers = dispatcher.workers.range((Excluded(after), Unbounded));
            let connected = workers.filter(|(_, worker)| worker.push.is_some());
            connected.map(move |(session, worker)| {
                let name_of = |stage: &usize| Arc::clone(&dispatcher.queues[*stage].name);
                WorkerState {
                    session: *session,
                    name: Arc::clone(&worker.name),
                    stages: worker.stages.iter().map(name_of).collect(),
                    prefix: Arc::clone(&worker.prefix),
                    credits: worker.credits,
                    in_flight: worker.holds.len(),
                    is_unresponsive: worker.unresponsive.load(Ordering::Relaxed),
                    is_draining: worker.draining,
                }
            })
        })
    }

    /// Returns the load of each worker pool that has workers.
    pub(crate) fn pool_loads(&self) -> Vec<PoolLoad> {
        let Some((dispatcher, _)) = self.loops else {
            return Vec::new();
        };
        let mut assigned = FixedMap::<_, Vec<MessageRef>>::default();
        for (message, held) in dispatcher.assignments.iter().take(ASSIGNMENTS_EXAMINED_MAX) {
            if let Some(worker) = dispatcher.workers.get(&held.session) {
                let pool = (held.queue, &*worker.prefix);
                assigned.entry(pool).or_default().push(*message);
            }
        }
        let mut loads = Vec::new();
        for (index, queue) in dispatcher.queues.iter().enumerate() {
            let pools = queue.pools.iter();
            for (prefix, pool) in pools.filter(|(_, pool)| !pool.workers.is_empty()) {
                loads.push(PoolLoad {
                    stage: Arc::clone(&queue.name),
                    dependency: DependencyId::of_stage(&queue.name, prefix),
                    pace: pool.pace,
                    assigned: assigned.remove(&(index, &**prefix)).unwrap_or_default(),
                    has_queue: queue.pools.service_order(prefix).next().is_some()
                        || queue.has_isolated(prefix),
                });
            }
        }
        loads
    }

    /// Returns the dependency and the pace of each worker pool that has workers for this stage of the interface.
    pub(crate) fn pools_serving<'a>(
        &'a self,
        stage: &'a str,
        interface: &'a str,
    ) -> impl Iterator<Item = (DependencyId, Pace)> {
        let queue = self
            .loops
            .and_then(|(dispatcher, _)| Some(&dispatcher.queues[*dispatcher.stages.get(stage)?]));
        queue
            .into_iter()
            .flat_map(move |queue| queue.pools.serving(interface))
            .filter(|(_, pool)| !pool.workers.is_empty())
            .map(move |(prefix, pool)| (DependencyId::of_stage(stage, prefix), pool.pace))
    }

    /// Returns the workers that can be assigned an interface's messages in a stage. [`Self::workers_for`] counts them.
    pub(super) fn available_workers<'a>(
        &'a self,
        stage: &str,
        interface: &'a str,
    ) -> impl Iterator<Item = &'a Worker> {
        let dispatcher = self.loops.map(|(dispatcher, _)| dispatcher);
        let found =
            dispatcher.and_then(|dispatcher| Some((dispatcher, *dispatcher.stages.get(stage)?)));
        found.into_iter().flat_map(move |(dispatcher, queue)| {
            let pools = dispatcher.queues[queue].pools.serving(interface);
            let sessions = pools.flat_map(|(_, pool)| &pool.workers);
            let workers = sessions.filter_map(move |session| dispatcher.workers.get(session));
            workers.filter(|worker| worker.is_available())
        })
    }

    /// Returns true if no available worker serves this stage of the interface. Returns false during a new leader's
    /// grace period, while workers are still reconnecting.
    pub(crate) fn lacks_workers(&self, stage: &str, interface: &str) -> bool {
        let opens_at = self.loops.map(|(dispatcher, _)| dispatcher.opens_at);
        opens_at.is_none_or(|at| at <= self.now.instant)
            && self.available_workers(stage, interface).next().is_none()
    }

    /// Returns true if the message is currently assigned to a worker.
    pub(crate) fn is_assigned(&self, message: MessageRef) -> bool {
        self.loops
            .is_some_and(|(dispatcher, _)| dispatcher.assignments.contains_key(&message))
    }

    /// Returns the subscriptions to a destination, including the subscriptions to a prefix of the interface's name.
    pub(crate) fn subscriptions(
        &self,
        interface: &Interface,
        number: DestinationNumber,
    ) -> Vec<SubscriptionState<'_>> {
        let Some((_, releaser)) = self.loops else {
            return Vec::new();
        };
        let mut all = Vec::new();
        if let Some(queue) = releaser.queue_of(DestinationKey {
            interface: interface.id,
            destination: number,
        }) {
            let granted = queue.active.as_ref().map(|active| active.subscription);
            all.extend(
                queue
                    .subscribers
                    .iter()
                    .map(|subscriber| SubscriptionState {
                        session: subscriber.key.session,
                        name: &subscriber.name,
                        in_flight: (granted == Some(subscriber.key)).then(|| queue.in_flight()),
                    }),
            );
        }
        let Some(line) = releaser.prefixes.queue_for(interface, number) else {
            return all;
        };
        let is_vacant = interface
            .destination(number)
            .is_some_and(|destination| destination.holder.is_none());
        for claim in &line.claims {
            if all.iter().all(|named| named.session != claim.session) {
                all.push(SubscriptionState {
                    session: claim.session,
                    name: &releaser.prefixes.claims[claim].subscriber.name,
                    in_flight: (is_vacant && line.serving == Some(*claim)).then_some(0),
                });
            }
        }
        all
    }

    /// Returns the holder of a destination's grant. For a destination with no holder and nothing to deliver, returns
    /// the prefix's owner instead.
    pub(crate) fn consumer_of<'a>(
        &'a self,
        interface: &'a Interface,
        number: DestinationNumber,
    ) -> Option<&'a GrantHolder> {
        let destination = interface.destination(number)?;
        if destination.holder.is_some() || has_deliveries(interface, destination) {
            return destination.holder.as_ref();
        }
        self.loops?.1.prefixes.owner_of(interface, number)
    }

    /// Returns for how many milliseconds a destination's consumer has been unable to read the receiver's position, or
    /// `None` if no read is failing.
    pub(crate) fn position_unreadable_ms(&self, key: DestinationKey) -> Option<u64> {
        let (_, since) = self.loops?.1.positions.unreadable.get(&key)?;
        Some(self.cluster_time().0.saturating_sub(since.0))
    }

    /// Returns true if a destination's receiver has reported a position that is too low, which the holder of the grant
    /// has yet to confirm or refute.
    pub(crate) fn is_position_doubted(&self, key: DestinationKey) -> bool {
        // A position is also read after each look-ahead, without a suspicion.
        let interface = self.state.interface(key.interface);
        self.loops
            .is_some_and(|loops| loops.1.offers.doubted.contains(&key))
            && !interface.is_some_and(|interface| interface.has_gone_back(key.destination))
    }

    /// Returns a human-readable warning if two prefixes cover a destination and their owners name different receivers.
    pub(crate) fn receiver_conflict(
        &self,
        interface: &Interface,
        number: DestinationNumber,
    ) -> Option<&str> {
        self.loops?.1.prefixes.conflict_at(interface, number)
    }

    /// Returns a human-readable reason, if one is known, why a destination has no holder even though a consumer may be
    /// connected.
    pub(crate) fn why_unserved(
        &self,
        interface: &Interface,
        number: DestinationNumber,
    ) -> Option<&'static str> {
        if self.admission.is_some_and(Admission::refuses_subscriptions) {
            return Some(
                "the leader refuses subscriptions at its limit; subscribe to a prefix instead of each interface",
            );
        }
        let line = self.loops?.1.prefixes.queue_for(interface, number)?;
        if line.blocker.is_some() {
            Some(
                "its gateway stands by until an earlier gateway's grants under its prefix have ended",
            )
        } else {
            line.serving.and(Some(
                "the owner of its prefix has not subscribed to it; see that consumer's log",
            ))
        }
    }
}
