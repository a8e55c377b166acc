//! Groups the workers of one stage into pools, by the prefix of the interface names that they serve.
//!
//! Each pool has its own queue of interfaces with ready messages, so a worker never has to skip interfaces that it does
//! not serve. Finding an interface's pools takes one lookup for each prefix length in use, however many workers there
//! are.

use super::pace::Pace;
use super::round_robin::RoundRobin;
use super::service_order::ServiceOrder;
use crate::ids::SessionId;
use ordo_core::InterfaceId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The workers of one stage, in one pool for each interface prefix that a worker has named. The pool with the empty
/// prefix always exists.
#[derive(Debug)]
pub(crate) struct WorkerPools {
    pools: BTreeMap<Arc<str>, WorkerPool>,
    /// The distinct lengths of the pools' prefixes, in bytes and in ascending order.
    lengths: Vec<usize>,
    workers: usize,
    /// The position most recently given to an interface in the queue of interfaces that wait for workers. Positions
    /// only increase.
    last_position: u64,
}

/// The workers of one stage with one prefix.
#[derive(Debug, Default)]
pub(crate) struct WorkerPool {
    pub(crate) workers: BTreeSet<SessionId>,
    /// Workers that may have capacity, in round-robin order.
    pub(crate) free: RoundRobin<SessionId>,
    /// The interfaces under this pool's prefix that have ready messages, in the order in which they are served.
    service_order: ServiceOrder,
    /// The reports of these workers, of any outcome.
    pub(crate) pace: Pace,
}

impl Default for WorkerPools {
    fn default() -> Self {
        Self {
            pools: BTreeMap::from([(Arc::from(""), WorkerPool::default())]),
            lengths: vec![0],
            workers: 0,
            last_position: 0,
        }
    }
}

impl WorkerPools {
    /// Adds a worker to the pool for its prefix. A new pool's service order is built from the (position, interface)
    /// pairs that `line_of` returns.
    pub(crate) fn join(
        &mut self,
        prefix: &Arc<str>,
        session: SessionId,
        line_of: impl FnOnce(&str) -> Vec<(u64, InterfaceId)>,
    ) {
        let lengths = &mut self.lengths;
        let pool = self.pools.entry(Arc::clone(prefix)).or_insert_with(|| {
            if let Err(at) = lengths.binary_search(&prefix.len()) {
                lengths.insert(at, prefix.len());
            }
            WorkerPool {
                service_order: ServiceOrder::of(line_of(prefix)),
                ..WorkerPool::default()
            }
        });
        if pool.workers.insert(session) {
            self.workers += 1;
        }
    }

    pub(crate) fn leave(&mut self, prefix: &Arc<str>, session: SessionId) {
        let Some(pool) = self.pools.get_mut(prefix) else {
            return;
        };
        if pool.workers.remove(&session) {
            self.workers -= 1;
        }
        pool.free.remove(&session);
        if !pool.workers.is_empty() || prefix.is_empty() {
            return;
        }
        self.pools.remove(prefix);
        if self.pools.keys().all(|other| other.len() != prefix.len()) {
            self.lengths.retain(|length| *length != prefix.len());
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &WorkerPool)> {
        self.pools.iter()
    }

    pub(crate) fn get_mut(&mut self, prefix: &str) -> Option<&mut WorkerPool> {
        self.pools.get_mut(prefix)
    }

    /// Returns the interfaces under this pool's prefix that have ready messages, in service order.
    pub(crate) fn service_order(&self, prefix: &str) -> impl Iterator<Item = InterfaceId> {
        let pool = self.pools.get(prefix).into_iter();
        pool.flat_map(|pool| pool.service_order.iter())
    }

    /// Adds an interface to the back of the queue of waiting interfaces of every pool that serves it. Returns the
    /// interface's position.
    pub(crate) fn enqueue_interface(&mut self, name: &str, id: InterfaceId) -> u64 {
        self.last_position += 1;
        let place = self.last_position;
        self.each_service_order(name, |line| line.push(place, id));
        place
    }

    /// Removes an interface from the queue of waiting interfaces of every pool that serves it.
    pub(crate) fn dequeue_interface(&mut self, name: &str, place: u64) {
        self.each_service_order(name, |line| line.remove(place));
    }

    fn each_service_order(&mut self, name: &str, mut change: impl FnMut(&mut ServiceOrder)) {
        for length in &self.lengths {
            let prefix = name.get(..*length);
            if let Some(pool) = prefix.and_then(|prefix| self.pools.get_mut(prefix)) {
                change(&mut pool.service_order);
            }
        }
    }

    /// Number of workers in all pools.
    pub(crate) const fn workers(&self) -> usize {
        self.workers
    }

    /// Returns the pools that serve the named interface, each with its prefix.
    pub(crate) fn serving<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a WorkerPool)> {
        let lengths = self.lengths.iter();
        lengths.filter_map(|length| self.pools.get_key_value(name.get(..*length)?))
    }
}
