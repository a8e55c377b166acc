//! Circuit breakers: what the outcomes of all interfaces say about a stage or a receiver that they share.
//!
//! A quiet interface cannot tell a bad message from an outage, because it has no second message to compare with. So the
//! outcomes are pooled for each *dependency*. The pool is replicated, so that an election does not close a breaker, and
//! so that each report is judged with all earlier ones counted, even those in the same entry.
//!
//! A dependency has no breaker until something fails there, or it sends a reply that it owes.
//! The leader decides when waiting messages are tried again.

mod evidence;
mod failures;

use crate::ids::{ClusterTime, ConsumerId, DeadLetterKey, InterfaceId};
use crate::interface::Pace;
use crate::limits::{BREAKER_KEPT_MS, BREAKERS_MAX};
use evidence::Evidence;
use failures::Failures;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Breakers that are examined for expiry whenever one is added.
const EXAMINED: usize = 8;

/// A message in a stage or at a destination, named by the dead letter that it would become there.
pub type TriedMessage = (InterfaceId, DeadLetterKey);

/// Identifies a stage with its workers' prefix, or a receiver. The hash is stored, so its formula is permanent.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct DependencyId(pub u64);

impl DependencyId {
    /// A stage, as the workers with this prefix run it.
    #[must_use]
    pub fn of_stage(stage: &str, prefix: &str) -> Self {
        Self::hash(1, stage.as_bytes(), prefix)
    }

    /// A receiver that its consumers have named.
    #[must_use]
    pub fn of_receiver(name: &str) -> Self {
        Self::hash(2, &[], name)
    }

    /// The receiver of a consumer that has named none.
    #[must_use]
    pub fn of_consumer(consumer: ConsumerId, destination: &str) -> Self {
        Self::hash(3, consumer.0.as_bytes(), destination)
    }

    fn hash(kind: u64, first: &[u8], second: &str) -> Self {
        Self(xxh3_64_with_seed(
            second.as_bytes(),
            xxh3_64_with_seed(first, kind),
        ))
    }
}

/// The recent outcomes at one dependency.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Breaker {
    pub(crate) evidence: Evidence,
    pub(crate) failures: Failures,
    /// The log index of the last report that was a message's first `unavailable`, until a later try has been accepted.
    pub(crate) unavailable_index: Option<u64>,
    /// True once a message has waited for it. Until then the leader need not hear of messages that pass.
    pub(crate) has_had_waiters: bool,
    /// How far a receiver has got with the replies that it owes.
    pub(crate) pace: Pace,
    /// The time of the last try that failed, or of the last such reply.
    troubled_at: ClusterTime,
}

impl Breaker {
    /// True if at least ten of the recent messages, and a quarter of them, have failed for good.
    #[must_use]
    pub fn is_failing(&self, now: ClusterTime) -> bool {
        self.failures.are_many(now)
    }

    /// The last 40 messages that failed for good, newest first.
    pub fn recent_failures(&self) -> impl Iterator<Item = TriedMessage> {
        self.failures.recent()
    }

    /// The messages that failed for good in its outages. An operator may have resolved some of them since.
    pub fn casualties(&self) -> impl Iterator<Item = TriedMessage> {
        self.failures.casualties.iter().copied()
    }

    /// Lists the failures that have led up to this moment as casualties of an outage.
    pub(crate) fn note_outage(&mut self, reason_hash: u64) {
        self.failures
            .list_casualties(reason_hash, |message| self.evidence.has(message));
    }
}

/// The breakers of all dependencies at which something has failed.
#[derive(Clone, Debug, Default)]
pub struct Breakers {
    pub(crate) all: BTreeMap<DependencyId, Breaker>,
    /// Those that have changed since their rows were taken.
    pub(crate) dirty: BTreeSet<DependencyId>,
    /// A breaker whose resolved casualties are dropped at the end of the entry, when other interfaces can be read.
    pub(crate) to_tidy: Option<DependencyId>,
}

impl Breakers {
    /// The breaker of a dependency.
    #[must_use]
    pub fn get(&self, dependency: DependencyId) -> Option<&Breaker> {
        self.all.get(&dependency)
    }

    /// All breakers.
    pub fn iter(&self) -> impl Iterator<Item = (DependencyId, &Breaker)> {
        self.all.iter().map(|(id, breaker)| (*id, breaker))
    }

    pub(crate) fn get_mut(&mut self, dependency: DependencyId) -> Option<&mut Breaker> {
        let breaker = self.all.get_mut(&dependency)?;
        self.dirty.insert(dependency);
        Some(breaker)
    }

    /// The breaker of a dependency at which a try has just failed. It is created if there is none.
    pub(crate) fn troubled(&mut self, dependency: DependencyId, now: ClusterTime) -> &mut Breaker {
        self.dirty.insert(dependency);
        let breaker = self.all.entry(dependency).or_default();
        breaker.troubled_at = now;
        breaker
    }

    /// Before a breaker is added for `new`, removes one that has expired, or a quiet one if there are too many. Ids are
    /// hashes, so the neighbors of `new` are a random sample, and the same on every replica.
    pub(crate) fn make_room(
        &mut self,
        new: DependencyId,
        now: ClusterTime,
    ) -> Option<DependencyId> {
        if self.all.contains_key(&new) {
            return None;
        }
        let sample = self
            .all
            .range(new..)
            .chain(self.all.range(..new))
            .take(EXAMINED);
        let (troubled_at, quietest) = sample
            .map(|(id, breaker)| (breaker.troubled_at, *id))
            .min()?;
        if self.all.len() < BREAKERS_MAX && now < troubled_at.after_ms(BREAKER_KEPT_MS) {
            return None;
        }
        self.all.remove(&quietest);
        self.dirty.remove(&quietest);
        Some(quietest)
    }

    /// Takes a failed message that an operator has skipped out of its outage, so that sending the casualties does not
    /// undo that decision.
    pub(crate) fn forget_failure(&mut self, message: TriedMessage) {
        for (id, breaker) in &mut self.all {
            if breaker.failures.forget(message) {
                self.dirty.insert(*id);
            }
        }
    }

    /// Drops some casualties of the breaker [`Self::to_tidy`] that have been resolved.
    pub(crate) fn tidy(&mut self, is_unresolved: impl Fn(TriedMessage) -> bool) {
        if let Some(breaker) = self.to_tidy.take().and_then(|id| self.get_mut(id)) {
            breaker.failures.tidy(is_unresolved);
        }
    }
}
