//! Circuit breakers: what the outcomes of all interfaces say about a stage or a receiver that they share.
//!
//! A quiet interface cannot tell a bad message from an outage, because it has no second message to compare with. So the
//! outcomes are pooled for each *dependency*. The pool is replicated, so that an election does not close a breaker, and
//! so that each report is judged with all earlier ones counted, even those in the same entry.
//!
//! A dependency has no breaker until something fails there, or it sends a reply that it owes.
//! The leader decides when waiting messages are tried again.

mod doubt;
mod evidence;
mod failures;
mod first_tries;
mod rejections;

use crate::ids::{ClusterTime, ConsumerId, DeadLetterKey, InterfaceId};
use crate::interface::{Pace, RejectionAlarm};
use crate::limits::{BREAKER_FAILURES_MAX, BREAKER_KEPT_MS, BREAKERS_MAX};
use doubt::Doubt;
pub(crate) use doubt::{BEHIND_MAX, EarlierTries, Overtaking};
use evidence::Evidence;
use failures::Failures;
use first_tries::FirstTries;
pub(crate) use rejections::InterfaceRejections;
use rejections::RecentRejections;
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
    /// Since feature level 9, and stored as the row's extension.
    #[serde(skip)]
    pub extension: BreakerExtension,
}

/// What a breaker keeps to tell bad messages from an outage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BreakerExtension {
    pub(crate) doubt: Doubt,
    pub(crate) first_tries: FirstTries,
    pub(crate) rejections: RecentRejections,
    /// The casualties that were listed because the breaker opened, until it is known whether there was an outage.
    pub(crate) presumed_casualties: Vec<TriedMessage>,
    /// True if an excused message has failed again with the breaker closed, since the last of those was listed.
    pub(crate) has_bad_waiter: bool,
}

impl Breaker {
    /// True if at least ten of the recent messages, and a quarter of them, have failed for good or were finally
    /// rejected, unless that is [one interface's burst](Self::is_confined).
    #[must_use]
    pub fn is_failing(&self, now: ClusterTime) -> bool {
        self.fails_many(now) && !self.is_confined()
    }

    pub(crate) fn fails_many(&self, now: ClusterTime) -> bool {
        self.failures.are_many(now) && !self.extension.first_tries.mostly_pass(now)
    }

    /// True if the recent failures come from one interface, and another interface has had a message pass since, or at
    /// most 15 s before the last failure.
    #[must_use]
    pub fn is_confined(&self) -> bool {
        self.extension.first_tries.are_confined(self.troubled_at)
    }

    /// True if passes have cleared every excused failure, so that its waiters only wait for their next try.
    #[must_use]
    pub const fn is_cleared(&self) -> bool {
        self.extension.doubt.is_cleared()
    }

    /// True if the breaker has evidence of an outage, or final rejections that an alarm would list.
    pub(crate) fn has_failures_on_record(&self) -> bool {
        !self.evidence.is_empty() || self.extension.rejections.has_run()
    }

    /// The last 40 messages that failed for good, newest first.
    pub fn recent_failures(&self) -> impl Iterator<Item = TriedMessage> {
        self.failures.recent()
    }

    /// The messages that failed for good in its outages. An operator may have resolved some of them since.
    pub fn casualties(&self) -> impl Iterator<Item = TriedMessage> {
        self.failures.casualties.iter().copied()
    }

    /// Lists the failures that have led up to this moment as casualties of an outage, and returns them.
    pub(crate) fn note_outage(&mut self, reason_hash: u64) -> Vec<TriedMessage> {
        self.failures
            .list_casualties(reason_hash, |message| self.evidence.has(message))
    }

    /// Notes that a failure is excused, which may mean that the last messages have failed in an outage.
    pub(crate) fn presume_outage(&mut self, reason_hash: u64) {
        self.extension.doubt.note_excuse();
        if self.is_confined() {
            return;
        }
        let listed = self.note_outage(reason_hash);
        let extension = &mut self.extension;
        extension.has_bad_waiter &= listed.is_empty();
        let room = BREAKER_FAILURES_MAX as usize - extension.presumed_casualties.len();
        extension
            .presumed_casualties
            .extend(listed.into_iter().take(room));
    }

    /// Drops the evidence, because its failures have been cleared.
    pub(crate) fn close(&mut self) {
        self.evidence = Evidence::default();
        self.review_casualties();
    }

    /// Takes the presumed casualties off the list if the messages that opened the breaker were bad: other messages have
    /// cleared their failures, none of them has passed, and one has failed again.
    pub(crate) fn review_casualties(&mut self) {
        let extension = &mut self.extension;
        if extension.has_bad_waiter
            && extension.doubt.is_cleared()
            && !extension.presumed_casualties.is_empty()
        {
            let bad = std::mem::take(&mut extension.presumed_casualties);
            self.failures
                .casualties
                .retain(|message| !bad.contains(message));
        }
    }

    /// Notes that an excused message has passed, so that the failures before it were an outage's, on whichever interfaces.
    pub(crate) fn confirm_outage(&mut self) {
        self.extension.presumed_casualties.clear();
        if let Some(reason_hash) = self.failures.last_reason() {
            self.note_outage(reason_hash);
        }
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
    /// Changes to the final rejections that interfaces list. They are made at the end of the entry, for the same reason.
    pub(crate) listings: Vec<Listing>,
}

/// A change to the final rejections that are listed for an operator.
#[derive(Clone, Debug)]
pub(crate) enum Listing {
    /// The rejections belong to an alarm of a dependency.
    Add(DependencyId, RejectionAlarm, Vec<TriedMessage>),
    /// The rejections were ordinary after all.
    Remove(Vec<TriedMessage>),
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
