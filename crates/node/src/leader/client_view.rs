//! Answers queries about connected workers and consumers, for status pages and the search for problems.
//!
//! Connections are not replicated, so the answers come from the dispatcher and the releaser. A node that does not lead
//! has neither, and reports no clients.

use super::leader_view::LeaderView;
use super::workers::Worker;
use crate::ids::{DestinationKey, MessageRef, SessionId};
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

    /// The subscriptions to a destination.
    pub(crate) fn subscriptions(
        &self,
        key: DestinationKey,
    ) -> impl Iterator<Item = SubscriptionState<'_>> {
        let queue = self.loops.and_then(|(_, releaser)| releaser.queue_of(key));
        queue.into_iter().flat_map(|queue| {
            let granted = queue.active.as_ref().map(|active| active.subscription);
            queue
                .subscribers
                .iter()
                .map(move |subscriber| SubscriptionState {
                    session: subscriber.key.session,
                    name: &subscriber.name,
                    in_flight: (granted == Some(subscriber.key)).then(|| queue.in_flight()),
                })
        })
    }
}
