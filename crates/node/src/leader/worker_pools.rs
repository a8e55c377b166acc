//! Groups the workers of one stage by the prefix of the interface names that they serve.
//!
//! Each group has its own line of interfaces with ready messages, so a worker never passes over interfaces that it does
//! not serve. An interface finds its groups with one lookup for each prefix length in use, however many workers there
//! are.

use super::round_robin::RoundRobin;
use super::service_order::ServiceOrder;
use crate::ids::SessionId;
use ordo_core::InterfaceId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The workers of one stage, in one group for every interface prefix that a worker has named. The group without a
/// prefix is always there.
#[derive(Debug)]
pub(crate) struct WorkerPools {
    pools: BTreeMap<Arc<str>, WorkerPool>,
    /// Number of groups by the length of their prefix, in bytes.
    lengths: BTreeMap<usize, usize>,
    workers: usize,
    /// The last place in line that an interface got.
    last_place: u64,
}

/// The workers of one stage with one prefix.
#[derive(Debug, Default)]
pub(crate) struct WorkerPool {
    pub(crate) workers: BTreeSet<SessionId>,
    /// Workers that may have capacity, in turn order.
    pub(crate) free: RoundRobin<SessionId>,
    /// The interfaces that it serves and that have something ready.
    line: ServiceOrder,
}

impl Default for WorkerPools {
    fn default() -> Self {
        Self {
            pools: BTreeMap::from([(Arc::from(""), WorkerPool::default())]),
            lengths: BTreeMap::from([(0, 1)]),
            workers: 0,
            last_place: 0,
        }
    }
}

impl WorkerPools {
    /// Adds a worker. Its group is new if it is the first one with this prefix, and begins with the interfaces that
    /// `line_of` returns, with their places in line.
    pub(crate) fn join(
        &mut self,
        prefix: &Arc<str>,
        session: SessionId,
        line_of: impl FnOnce(&str) -> Vec<(u64, InterfaceId)>,
    ) {
        let lengths = &mut self.lengths;
        let pool = self.pools.entry(Arc::clone(prefix)).or_insert_with(|| {
            *lengths.entry(prefix.len()).or_default() += 1;
            WorkerPool {
                line: ServiceOrder::of(line_of(prefix)),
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
        if let Some(count) = self.lengths.get_mut(&prefix.len()) {
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&prefix.len());
            }
        }
    }

    pub(crate) fn get_mut(&mut self, prefix: &str) -> Option<&mut WorkerPool> {
        self.pools.get_mut(prefix)
    }

    /// The interfaces with something ready that the workers with this prefix serve, in line.
    pub(crate) fn line(&self, prefix: &str) -> impl Iterator<Item = InterfaceId> {
        let pool = self.pools.get(prefix).into_iter();
        pool.flat_map(|pool| pool.line.iter())
    }

    /// Puts an interface at the end of the line, for everyone who serves it. Returns its place.
    pub(crate) fn line_up(&mut self, name: &str, id: InterfaceId) -> u64 {
        self.last_place += 1;
        let place = self.last_place;
        self.each_line(name, |line| line.push(place, id));
        place
    }

    /// Takes an interface out of the line.
    pub(crate) fn leave_line(&mut self, name: &str, place: u64) {
        self.each_line(name, |line| line.remove(place));
    }

    fn each_line(&mut self, name: &str, mut change: impl FnMut(&mut ServiceOrder)) {
        for (length, _) in self.lengths.range(..=name.len()) {
            let prefix = name.get(..*length);
            if let Some(pool) = prefix.and_then(|prefix| self.pools.get_mut(prefix)) {
                change(&mut pool.line);
            }
        }
    }

    /// Number of workers in all groups.
    pub(crate) const fn workers(&self) -> usize {
        self.workers
    }

    /// The groups that serve an interface, with their prefixes of its name.
    pub(crate) fn serving<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a WorkerPool)> {
        let lengths = self
            .lengths
            .keys()
            .take_while(|length| **length <= name.len());
        lengths.filter_map(|length| self.pools.get_key_value(name.get(..*length)?))
    }
}
