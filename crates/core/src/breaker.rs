//! Circuit breakers, which tell an outage from bad messages by pooling the outcomes of all interfaces at a shared stage
//! or receiver, called a *dependency*.
//!
//! A quiet interface cannot make this distinction alone, because it has no second message to compare with. The pooled
//! outcomes are replicated, so that an election does not close a breaker, and so that each report is judged with all
//! earlier reports counted, even those in the same entry.
//!
//! A breaker is created only when a try fails at the dependency, or when a receiver sends an application reply that it
//! owed. The leader decides when waiting messages are tried again.

mod doubt;
mod evidence;
mod failures;
mod first_tries;
mod passes;
mod rejections;

use crate::ids::{ClusterTime, ConsumerId, DeadLetterKey, InterfaceId};
use crate::interface::{RejectionAlarm, ReplyPace};
use crate::limits::{BREAKER_FAILURES_MAX, BREAKER_KEPT_MS, BREAKERS_MAX};
use doubt::FailureDiagnosis;
pub(crate) use doubt::{BEHIND_MAX, EarlierTries, OvertakeCounts};
use evidence::OutageEvidence;
use failures::PermanentFailures;
use first_tries::FirstTries;
pub(crate) use passes::PassIndexes;
pub use passes::SinceLastPass;
pub(crate) use rejections::InterfaceRejections;
use rejections::RecentRejections;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Number of breakers sampled as candidates for eviction whenever a breaker is added.
const EVICTION_SAMPLE: usize = 8;

/// Identifies a message in a stage or at a destination, by its interface and the key of the dead letter that it would
/// become there.
pub type TriedMessage = (InterfaceId, DeadLetterKey);

/// Identifies a dependency: a stage together with its workers' interface prefix, or a receiver. The value is a hash
/// that is persisted, so the formula must never change.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct DependencyId(pub u64);

impl DependencyId {
    /// Returns the id of a stage as run by the workers that subscribe to the interface prefix `prefix`.
    #[must_use]
    pub fn of_stage(stage: &str, prefix: &str) -> Self {
        Self::hash(1, stage.as_bytes(), prefix)
    }

    /// Returns the id of a receiver for which the consumer has given a name.
    #[must_use]
    pub fn of_receiver(name: &str) -> Self {
        Self::hash(2, &[], name)
    }

    /// Returns the id of an unnamed receiver, which is identified by the consumer's id and the destination's name.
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

/// The circuit breaker of one dependency, with the recent outcomes on which its state and its alarms are based.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Breaker {
    pub(crate) evidence: OutageEvidence,
    pub(crate) failures: PermanentFailures,
    /// The log index of the latest report that was some message's first `unavailable`. Reset to `None` when a try that
    /// began after that report succeeds, which shows that the dependency is up.
    pub(crate) unavailable_index: Option<u64>,
    /// True once any message has waited for this dependency. Until then, the leader need not be notified when messages
    /// pass.
    pub(crate) has_had_waiters: bool,
    /// The receiver's progress, across all its interfaces, in sending the application replies that it owes.
    pub(crate) pace: ReplyPace,
    /// The time of the last failed try, or of the last owed application reply. Used to evict idle breakers, and as the
    /// time of the last failure.
    troubled_at: ClusterTime,
    /// The state added in feature level 9, which is stored separately as the row's extension.
    #[serde(skip)]
    pub extension: BreakerExtension,
    /// The last pass, and what has happened since. Since feature level 10, and stored in a prefix of the row.
    #[serde(skip)]
    pub passes: SinceLastPass,
}

/// The part of a breaker's state that was added in feature level 9, mainly to tell bad messages from an outage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BreakerExtension {
    pub(crate) doubt: FailureDiagnosis,
    pub(crate) first_tries: FirstTries,
    pub(crate) rejections: RecentRejections,
    /// The failed messages that were provisionally listed as casualties of an outage when the breaker opened. They are
    /// tracked here until it is known whether there really was an outage.
    pub(crate) presumed_casualties: Vec<TriedMessage>,
    /// True if a previously excused message has failed again while the breaker was closed, since a message was last
    /// added to `presumed_casualties`. That suggests bad messages rather than an outage.
    pub(crate) has_bad_waiter: bool,
}

impl Breaker {
    /// Returns true if at least ten of the recent messages, and at least a quarter of them, have failed permanently or
    /// got a final rejection, unless that is [one interface's burst](Self::is_confined).
    #[must_use]
    pub fn is_failing(&self, now: ClusterTime) -> bool {
        self.has_many_failures(now) && !self.is_confined()
    }

    /// Returns true if the dependency [is failing](Self::is_failing), and ten of its failures have come after the last
    /// five messages that passed in a row.
    #[must_use]
    pub fn keeps_failing(&self, now: ClusterTime) -> bool {
        self.is_failing(now) && self.failures.are_ongoing(failures::DENSE_DISTANCE_MAX)
    }

    /// Returns true if fewer than ten failures have come after the last twenty messages that passed in a row.
    #[must_use]
    pub fn has_stopped_failing(&self) -> bool {
        !self.failures.are_ongoing(failures::GAP_MAX - 1)
    }

    pub(crate) fn has_many_failures(&self, now: ClusterTime) -> bool {
        self.failures.are_many(now) && !self.extension.first_tries.mostly_pass(now)
    }

    /// Returns true if the recent failures are confined to one interface. This also requires that a message of another
    /// interface has passed since the last failure, or at most 15 s before it.
    #[must_use]
    pub fn is_confined(&self) -> bool {
        self.extension.first_tries.are_confined(self.troubled_at)
    }

    /// Returns true if enough other messages have passed to show that the excused failures were no outage. The excused
    /// messages are then only waiting for their next try.
    #[must_use]
    pub const fn is_cleared(&self) -> bool {
        self.extension.doubt.is_cleared()
    }

    /// Returns true if the breaker has evidence of an outage, or recent final rejections that an alarm would list.
    pub(crate) fn has_failures_on_record(&self) -> bool {
        !self.evidence.is_empty() || self.passes.has_losses() || self.extension.rejections.has_run()
    }

    /// Returns the last 40 messages that failed permanently, newest first.
    pub fn recent_failures(&self) -> impl Iterator<Item = TriedMessage> {
        self.failures.recent()
    }

    /// Returns the *casualties*, the messages that failed permanently during an outage of this dependency. An operator
    /// may have resolved some of them since.
    pub fn casualties(&self) -> impl Iterator<Item = TriedMessage> {
        self.failures.casualties.iter().copied()
    }

    /// Attributes the current run of closely spaced permanent failures to an outage with the given reason. Returns the
    /// messages that are newly listed as casualties of an outage. Without a reason, only failures that no pass has
    /// disproved are attributed.
    pub(crate) fn note_outage(&mut self, reason_hash: Option<u64>) -> Vec<TriedMessage> {
        self.failures
            .list_casualties(reason_hash, |message| self.evidence.has(message))
    }

    /// Records that a failure has been excused, and provisionally attributes the recent permanent failures to an
    /// outage, unless they are confined to one interface.
    pub(crate) fn presume_outage(&mut self, reason_hash: Option<u64>) {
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

    /// Closes the breaker by dropping the evidence of an outage, after enough messages have passed to show that the
    /// failures are not an ongoing outage. With a log `index`, that counts as a new pass there: all tries of a batch
    /// begin before its first failure, but so many passes are no stragglers.
    pub(crate) fn close(&mut self, index: Option<u64>) {
        if let Some(index) = index {
            self.passes.note_pass(index, index);
        }
        self.evidence = OutageEvidence::default();
        self.review_casualties();
    }

    /// Withdraws the provisional attribution of failed messages to an outage if the messages that opened the breaker
    /// turn out to be bad. That is the case if enough other messages have passed, while none of the excused messages
    /// has passed and one has failed again.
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

    /// Records that a message with an excused failure has since passed, which proves that there was an outage. The
    /// permanent failures before it are attributed to that outage, whichever interfaces they are on.
    pub(crate) fn confirm_outage(&mut self, by_reason: bool) {
        self.extension.presumed_casualties.clear();
        if let Some(reason_hash) = self.failures.last_reason() {
            self.note_outage(by_reason.then_some(reason_hash));
        }
    }
}

/// The circuit breakers of all dependencies. A dependency without a failure or an owed reply has no breaker.
#[derive(Clone, Debug, Default)]
pub struct Breakers {
    all: BTreeMap<DependencyId, TrackedBreaker>,
    /// The dependency whose list of outage casualties is to be pruned of resolved messages. This is deferred to the end
    /// of the log entry, when all interfaces can be read.
    pub(crate) to_tidy: Option<DependencyId>,
    /// Pending changes to the interfaces' lists of final rejections. They are applied at the end of the log entry,
    /// because a command can change only its own interface.
    pub(crate) listings: Vec<ListingChange>,
}

#[derive(Clone, Debug, Default)]
struct TrackedBreaker {
    breaker: Breaker,
    /// True if the breaker has changed since it was last saved. Every passing message changes a breaker, so this is a
    /// flag instead of a set of ids.
    is_dirty: bool,
}

impl TrackedBreaker {
    const fn change(&mut self) -> &mut Breaker {
        self.is_dirty = true;
        &mut self.breaker
    }
}

/// A pending change to the final rejections that are listed for an operator.
#[derive(Clone, Debug)]
pub(crate) enum ListingChange {
    /// List these rejected messages under the given alarm of the given dependency.
    Add(DependencyId, RejectionAlarm, Vec<TriedMessage>),
    /// Unlist these rejected messages, because the alarm turned out to be false.
    Remove(Vec<TriedMessage>),
}

impl Breakers {
    /// Returns the breaker of a dependency, if it has one.
    #[must_use]
    pub fn get(&self, dependency: DependencyId) -> Option<&Breaker> {
        Some(&self.all.get(&dependency)?.breaker)
    }

    /// Returns all breakers with their dependencies.
    pub fn iter(&self) -> impl Iterator<Item = (DependencyId, &Breaker)> {
        self.all.iter().map(|(id, tracked)| (*id, &tracked.breaker))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Adds a breaker that was read from the store.
    pub(crate) fn load(&mut self, dependency: DependencyId, breaker: Breaker) {
        self.all.entry(dependency).or_default().breaker = breaker;
    }

    /// Returns the breakers that have changed since the last call.
    pub(crate) fn take_dirty(&mut self) -> impl Iterator<Item = (DependencyId, &Breaker)> {
        self.all.iter_mut().filter_map(|(id, tracked)| {
            std::mem::take(&mut tracked.is_dirty).then_some((*id, &tracked.breaker))
        })
    }

    pub(crate) fn get_mut(&mut self, dependency: DependencyId) -> Option<&mut Breaker> {
        self.all.get_mut(&dependency).map(TrackedBreaker::change)
    }

    /// Like [`Self::get_mut`], and also returns [`Self::listings`].
    pub(crate) fn get_mut_with_listings(
        &mut self,
        dependency: DependencyId,
    ) -> Option<(&mut Breaker, &mut Vec<ListingChange>)> {
        Some((self.all.get_mut(&dependency)?.change(), &mut self.listings))
    }

    /// Returns the breaker of a dependency for updating, and creates it if necessary. Marks the breaker as dirty and
    /// sets its last-activity time to `now`.
    pub(crate) fn touch(&mut self, dependency: DependencyId, now: ClusterTime) -> &mut Breaker {
        let breaker = self.all.entry(dependency).or_default().change();
        breaker.troubled_at = now;
        breaker
    }

    /// Evicts one breaker before a breaker is added for `new`, and returns the evicted dependency.
    ///
    /// The candidate is the longest-idle breaker in a small sample, and is evicted only if it has expired or
    /// `BREAKERS_MAX` is reached. Ids are hashes, so the ids that follow `new` are a random sample that is the same on
    /// every replica.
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
            .take(EVICTION_SAMPLE);
        let (troubled_at, quietest) = sample
            .map(|(id, tracked)| (tracked.breaker.troubled_at, *id))
            .min()?;
        if self.all.len() < BREAKERS_MAX && now < troubled_at.after_ms(BREAKER_KEPT_MS) {
            return None;
        }
        self.all.remove(&quietest);
        Some(quietest)
    }

    /// Removes a failed message that an operator has skipped from every breaker's lists, so that retrying all
    /// casualties of an outage does not undo the operator's decision.
    pub(crate) fn forget_failure(&mut self, message: TriedMessage) {
        for tracked in self.all.values_mut() {
            tracked.is_dirty |= tracked.breaker.failures.forget(message);
        }
    }

    /// Removes resolved messages from the outage casualties of the breaker [`Self::to_tidy`]. Each call examines a
    /// bounded number of casualties.
    pub(crate) fn tidy(&mut self, is_unresolved: impl Fn(TriedMessage) -> bool) {
        if let Some(breaker) = self.to_tidy.take().and_then(|id| self.get_mut(id)) {
            breaker.failures.tidy(is_unresolved);
        }
    }
}
