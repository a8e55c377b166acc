//! Answers queries about connected workers and consumers, for status pages and the search for problems.
//!
//! Connections are not replicated, so the answers come from the dispatcher and the releaser. A node that does not lead
//! has neither, and reports no clients.

use super::leader_view::LeaderView;
use super::offers::has_deliveries;
use super::workers::Worker;
use crate::ids::{DestinationKey, MessageRef, SessionId};
use crate::resources::admission::Admission;
use ordo_core::{DestinationNumber, Holder, Interface};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A connected worker.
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
    /// Deliveries that it has not acknowledged; `None` unless it holds the grant.
    pub(crate) in_flight: Option<usize>,
}

impl LeaderView<'_> {
    /// The connected workers with sessions after this one, in order.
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
                    is_unresponsive: worker.silent.load(Ordering::Relaxed),
                    is_draining: worker.draining,
                }
            })
        })
    }

    /// The workers that [`Self::workers_for`] counts.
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
            workers.filter(|worker| worker.is_there())
        })
    }

    /// Returns true if no worker serves a stage of an interface, although workers have had time to find this leader.
    pub(crate) fn lacks_workers(&self, stage: &str, interface: &str) -> bool {
        let opens_at = self.loops.map(|(dispatcher, _)| dispatcher.opens_at);
        opens_at.is_none_or(|at| at <= self.now.instant)
            && self.available_workers(stage, interface).next().is_none()
    }

    /// Returns true if a worker holds the message.
    pub(crate) fn is_assigned(&self, message: MessageRef) -> bool {
        self.loops
            .is_some_and(|(dispatcher, _)| dispatcher.held.contains_key(&message))
    }

    /// The subscriptions to a destination. One to a prefix counts as one to each of its destinations.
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
        let Some(line) = releaser.prefixes.line_for(interface, number) else {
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

    /// The holder of a destination's grant or, while it has nothing to deliver, the owner of its prefix.
    pub(crate) fn consumer_of<'a>(
        &'a self,
        interface: &'a Interface,
        number: DestinationNumber,
    ) -> Option<&'a Holder> {
        let destination = interface.destination(number)?;
        if destination.holder.is_some() || has_deliveries(interface, destination) {
            return destination.holder.as_ref();
        }
        self.loops?.1.prefixes.owner_of(interface, number)
    }

    /// For how many milliseconds the consumer of a destination has been unable to read its position.
    pub(crate) fn position_unreadable_ms(&self, key: DestinationKey) -> Option<u64> {
        let (_, since) = self.loops?.1.positions.unreadable.get(&key)?;
        Some(self.cluster_time().0.saturating_sub(since.0))
    }

    /// True while a low position of a destination awaits its confirmation.
    pub(crate) fn is_position_doubted(&self, key: DestinationKey) -> bool {
        self.loops
            .is_some_and(|loops| loops.1.offers.doubted.contains(&key))
    }

    /// Names two prefixes that cover a destination, if their owners name different receivers.
    pub(crate) fn receiver_conflict(
        &self,
        interface: &Interface,
        number: DestinationNumber,
    ) -> Option<&str> {
        self.loops?.1.prefixes.conflict_at(interface, number)
    }

    /// What may keep a connected consumer from a destination that has no holder.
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
        let line = self.loops?.1.prefixes.line_for(interface, number)?;
        if line.blocker.is_some() {
            Some(
                "its gateway stands by until the gateways from before version 0.7 under its prefix are stopped",
            )
        } else {
            line.serving.and(Some(
                "the owner of its prefix has not subscribed to it; see that consumer's log",
            ))
        }
    }
}
