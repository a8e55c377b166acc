//! Decides when the messages, stages and destinations that wait for a failing dependency are tried again (guarantee 8).
//!
//! Each dependency has one *wait queue*. The least recently tried waiter comes first, unless it has a long pause of its
//! own. A timer wakes one waiter as a *probe*, and each message that passes wakes three. A broken dependency therefore
//! gets one retry every 15 s however many interfaces wait, while a recovered one is back at full flow after a few round
//! trips: 1, 3, 9, 27 and so on.
//!
//! The state only marks the waiters. The queues exist in the leader's memory, and a new leader rebuilds them.

use super::deadlines::Deadlines;
use ordo_core::limits::{LOSS_REST_MS, PAUSE_MS_DEFAULT};
use ordo_core::{ClusterTime, DependencyId, Excuse, Setback, Trial, Waiter};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::ops::RangeInclusive;

/// Number of waiting messages, stages or destinations that are woken each time a message passes through their
/// dependency.
const WOKEN_BY_PASS: usize = 3;
/// Maximum number of waiting messages, stages and destinations that one round of the leader loop handles.
const WAITERS_AT_ONCE: usize = 1_024;

/// An entry in a dependency's wait queue: a waiter, and the time limits for the next try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WaitQueueEntry {
    pub(super) waiter: Waiter,
    /// The end of the waiting message's, stage's or destination's own pause or backoff. No try is made earlier, even
    /// after a wake-up.
    pub(super) not_before: ClusterTime,
    /// The time before which the waiter is not used as a probe. A message that passes wakes it all the same.
    pub(super) rests_until: ClusterTime,
    /// The longest time between probes, in milliseconds.
    pub(super) probe_ms_max: u64,
}

impl WaitQueueEntry {
    pub(super) const fn new(waiter: Waiter, not_before: ClusterTime, probe_ms_max: u64) -> Self {
        Self {
            waiter,
            not_before,
            rests_until: not_before,
            probe_ms_max,
        }
    }

    /// Spaces the tries of a message that loses workers or consumers. A pass still wakes it if the next try would
    /// decide its fate, which is not so while the breaker is open.
    pub(super) fn resting_after_loss(mut self, trial: Trial) -> Self {
        if trial.last == Setback::Loss && trial.excuse != Excuse::None {
            self = self.resting_for(LOSS_REST_MS);
            if trial.excuse == Excuse::OpenBreaker && trial.has_witness {
                self.not_before = self.rests_until;
            }
        }
        self
    }

    pub(super) fn resting_for(mut self, rest_ms: u64) -> Self {
        self.rests_until = self.rests_until.max(self.waiter.tried_at.after_ms(rest_ms));
        self
    }

    /// Returns the sort key in the wait queue: the time of the last try, or a later time if the waiter's own pause
    /// outlasts the longest probe interval.
    fn sort_key(&self) -> ClusterTime {
        let ready = ClusterTime(self.rests_until.0.saturating_sub(self.probe_ms_max));
        self.waiter.tried_at.max(ready)
    }

    /// Returns the time of the next probe after a try at `tried_at`. The pause equals the wait so far, from 1 s up to
    /// `probe_ms_max`, so a brief outage costs only a second.
    fn probe_after(&self, since: ClusterTime, tried_at: ClusterTime) -> ClusterTime {
        let waited_ms = tried_at.0.saturating_sub(since.0);
        tried_at.after_ms(waited_ms.max(PAUSE_MS_DEFAULT).min(self.probe_ms_max))
    }
}

/// The wait queues of all dependencies. `K` identifies a waiter: a message, a stage or a destination.
#[derive(Debug)]
pub(super) struct Probes<K> {
    /// Every waiter that is in a wait queue or in `woken`. Some may have been canceled or deleted since.
    waiting: BTreeMap<K, WaitQueueEntry>,
    queues: BTreeMap<DependencyId, BTreeSet<(ClusterTime, K)>>,
    /// For each dependency, the earliest start of a wait since its queue was last empty.
    since: BTreeMap<DependencyId, ClusterTime>,
    timers: Deadlines<ClusterTime, DependencyId>,
    /// For each dependency, the number of waiters that are still to be woken.
    wakes: BTreeMap<DependencyId, usize>,
    /// Waiters that have been woken, each due when its own pause ends.
    woken: Deadlines<ClusterTime, K>,
}

impl<K> Default for Probes<K> {
    fn default() -> Self {
        Self {
            waiting: BTreeMap::new(),
            queues: BTreeMap::new(),
            since: BTreeMap::new(),
            timers: Deadlines::default(),
            wakes: BTreeMap::new(),
            woken: Deadlines::default(),
        }
    }
}

impl<K: Ord + Copy + Hash> Probes<K> {
    /// Adds or updates a waiter's entry in the dependency's queue, or removes the entry if `waiting` is `None`. Returns
    /// true if the waiter is waiting.
    pub(super) fn track(&mut self, key: K, waiting: Option<WaitQueueEntry>) -> bool {
        if self.waiting.get(&key) == waiting.as_ref() {
            return waiting.is_some();
        }
        if let Some(earlier) = self.waiting.remove(&key) {
            self.leave_queue(key, &earlier);
            self.woken.clear(key);
        }
        let Some(waiting) = waiting else {
            return false;
        };
        let dependency = waiting.waiter.dependency;
        let since = self.since.entry(dependency).or_insert(waiting.waiter.since);
        *since = waiting.waiter.since.min(*since);
        if !self.queues.contains_key(&dependency) {
            self.timers.set(
                dependency,
                waiting.probe_after(*since, waiting.waiter.tried_at),
            );
        }
        self.queues
            .entry(dependency)
            .or_default()
            .insert((waiting.sort_key(), key));
        self.waiting.insert(key, waiting);
        true
    }

    fn leave_queue(&mut self, key: K, waiting: &WaitQueueEntry) {
        let dependency = waiting.waiter.dependency;
        if let Some(line) = self.queues.get_mut(&dependency)
            && line.remove(&(waiting.sort_key(), key))
            && line.is_empty()
        {
            self.queues.remove(&dependency);
            self.since.remove(&dependency);
            self.timers.clear(dependency);
            self.wakes.remove(&dependency);
        }
    }

    /// Records that a message has passed through a dependency, which wakes `WOKEN_BY_PASS` of the dependency's waiters.
    pub(super) fn note_pass(&mut self, dependency: DependencyId) {
        if self.queues.contains_key(&dependency) {
            *self.wakes.entry(dependency).or_default() += WOKEN_BY_PASS;
        }
    }

    fn first_of(&self, dependency: DependencyId) -> Option<(K, WaitQueueEntry)> {
        let (_, key) = self.queues.get(&dependency)?.first()?;
        Some((*key, *self.waiting.get(key)?))
    }

    /// Removes and returns the waiters that may be tried now. A waiter for which `can_be_tried` is false, such as one
    /// under a hold, is also returned when it reaches the front, but does not use up a wakeup.
    pub(super) fn take_woken(
        &mut self,
        now: ClusterTime,
        can_be_tried: impl Fn(K) -> bool,
    ) -> Vec<K> {
        for _ in 0..WAITERS_AT_ONCE {
            if let Some(dependency) = self.timers.pop_due(now)
                && let Some((_, first)) = self.first_of(dependency)
            {
                let next = first.probe_after(self.since[&dependency], now);
                if first.rests_until > now {
                    self.timers.set(dependency, next.min(first.rests_until));
                    continue;
                }
                self.timers.set(dependency, next);
                self.wakes.entry(dependency).or_insert(1);
            }
            let Some((dependency, wakes)) = self.wakes.pop_first() else {
                break;
            };
            if let Some((key, first)) = self.first_of(dependency) {
                let left = if can_be_tried(key) { wakes - 1 } else { wakes };
                if left > 0 {
                    self.wakes.insert(dependency, left);
                }
                self.leave_queue(key, &first);
                self.woken.set(key, first.not_before);
            }
        }
        let woken: Vec<K> = std::iter::from_fn(|| self.woken.pop_due(now))
            .take(WAITERS_AT_ONCE)
            .collect();
        for key in &woken {
            self.waiting.remove(key);
        }
        woken
    }

    /// Returns the earliest time at which a timer can allow another try of the message, stage or destination `key`;
    /// `None` if it is not waiting.
    pub(super) fn earliest_try(&self, key: K) -> Option<ClusterTime> {
        let waiting = self.waiting.get(&key)?;
        let probe = self.timers.get(&waiting.waiter.dependency);
        self.woken
            .get(&key)
            .or(probe.map(|at| at.max(waiting.rests_until)))
    }

    /// Returns the keys in this range whose messages, stages or destinations are waiting for a dependency.
    pub(super) fn within(&self, keys: RangeInclusive<K>) -> Vec<K> {
        self.waiting.range(keys).map(|(key, _)| *key).collect()
    }

    /// Returns the next time at which [`Self::take_woken`] has work to do; `None` if nothing waits.
    pub(super) fn next(&self) -> Option<ClusterTime> {
        let at_once = (!self.wakes.is_empty()).then_some(ClusterTime(0));
        [at_once, self.timers.next(), self.woken.next()]
            .into_iter()
            .flatten()
            .min()
    }
}
