//! The replicated state of the whole cluster, and read access to it.
//!
//! Only apply changes what replicas must agree on. The leader reads its work from here, so a new leader needs nothing
//! from the previous one. Totals are updated with each change, so that cluster-wide limits need no pass over all
//! interfaces.

use crate::access::Access;
use crate::audit::AuditChain;
use crate::breaker::Breakers;
use crate::command::RunPosition;
use crate::dead_letter_store::{DeadLetterCache, DeadLetterStore};
use crate::effect::Effect;
use crate::hours::HourIndex;
use crate::ids::{ClusterTime, DeadLetterKey, Incarnation, InterfaceId, Sequence, WallTime};
use crate::incarnation::RestorePoint;
use crate::interface::{DeadLetter, GrantHolder, Interface};
use crate::interfaces::Interfaces;
use crate::level::FeatureLevel;
use crate::limits::DEDUP_MESSAGES_TOTAL_MAX;
use crate::mutation::{ClockRow, Mutation};
use crate::prefix::PrefixKey;
use crate::timings::Timings;
use crate::watch::WatchGroup;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The state that all replicas agree on, in memory.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub(crate) clock: ClockRow,
    pub(crate) level: FeatureLevel,
    /// The restores from which the cluster descends, oldest first.
    pub(crate) restores: Vec<RestorePoint>,
    pub(crate) interfaces: Interfaces,
    pub(crate) names: BTreeMap<Arc<str>, InterfaceId>,
    pub(crate) totals: ClusterTotals,
    pub(crate) timings: Timings,
    /// The watch events that the log entry being applied has produced so far. They are stored at the end of the entry.
    pub(crate) pending_watch_events: Vec<WatchGroup>,
    /// The first log index with watch events in each hour, for expiring those events.
    pub(crate) watch_hours: HourIndex,
    pub(crate) audit: AuditChain,
    pub(crate) access: Arc<Access>,
    pub(crate) breakers: Breakers,
    pub(crate) prefix_owners: BTreeMap<PrefixKey, GrantHolder>,
    pub(crate) mutations: Vec<Mutation>,
    /// The interfaces that have unsaved changes to their counters, slots or destinations.
    pub(crate) dirty: VecDeque<InterfaceId>,
    pub(crate) dead_letter_cache: DeadLetterCache,
    /// Large deleted interfaces, kept until the caller takes them to free their memory off the machine thread.
    pub(crate) deleted: Vec<Interface>,
}

/// Sums over all interfaces.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClusterTotals {
    /// The sum of the interfaces' configured `dedup_messages`.
    pub(crate) dedup_messages: u64,
    /// The number of finished messages that are remembered because their producers may not have received the ingest
    /// responses.
    pub(crate) unreceived: u64,
    /// The number of dead letters, including parked messages.
    pub(crate) dead_letters: u64,
    /// The number of those that belong to final rejections.
    pub(crate) untold_rejections: u64,
    /// The number of discarded messages whose ids are retained for deduplication.
    pub(crate) discarded: u64,
    /// The number of final rejections that are listed for an operator.
    pub(crate) listed_rejections: u64,
    pub(crate) held: HeldInterfaces,
}

/// Counts of the interfaces that are under a restore hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldInterfaces {
    /// The number of interfaces whose ingest is held.
    pub ingest: u64,
    /// The number of interfaces whose stages and deliveries are held.
    pub delivery: u64,
    /// The number of interfaces that have a restore hold on ingest, on delivery, or on both.
    pub any: u64,
}

impl HeldInterfaces {
    pub(crate) fn add(&mut self, interface: &Interface) {
        if interface.is_ingest_held() {
            self.ingest += 1;
        }
        if interface.is_delivery_held() {
            self.delivery += 1;
        }
        if interface.is_held() {
            self.any += 1;
        }
    }

    pub(crate) fn remove(&mut self, interface: &Interface) {
        if interface.is_ingest_held() {
            self.ingest -= 1;
        }
        if interface.is_delivery_held() {
            self.delivery -= 1;
        }
        if interface.is_held() {
            self.any -= 1;
        }
    }
}

impl ClusterTotals {
    /// Returns the per-interface limit on remembered messages that the cluster-wide deduplication cap imposes, given
    /// the number of `interfaces`. The result is `u64::MAX` while the configured total is within the cap.
    pub(crate) fn dedup_share(self, interfaces: usize) -> u64 {
        if self.dedup_messages <= DEDUP_MESSAGES_TOTAL_MAX {
            u64::MAX
        } else {
            (DEDUP_MESSAGES_TOTAL_MAX / (interfaces as u64).max(1)).max(1)
        }
    }
}

impl State {
    /// The cluster's feature level.
    #[must_use]
    pub const fn level(&self) -> FeatureLevel {
        self.level
    }

    /// The cluster's incarnation, which all of its interfaces share.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        let last = self.restores.last();
        last.map_or(Incarnation::FIRST, |restore| restore.incarnation)
    }

    /// The restores from which the cluster descends, oldest first.
    #[must_use]
    pub fn restores(&self) -> &[RestorePoint] {
        &self.restores
    }

    /// Returns the restore that ended `incarnation`; `None` if that incarnation is not an ancestor of the current one.
    #[must_use]
    pub fn restore_after(&self, incarnation: Incarnation) -> Option<&RestorePoint> {
        let mut restores = self.restores.iter();
        restores.find(|restore| restore.previous == incarnation)
    }

    /// Returns the counts of the interfaces that are under a restore hold.
    #[must_use]
    pub const fn held_interfaces(&self) -> HeldInterfaces {
        self.totals.held
    }

    /// Number of dead letters of all interfaces, parked messages included.
    #[must_use]
    pub const fn dead_letters(&self) -> u64 {
        self.totals.dead_letters
    }

    /// Number of dead letters that count toward the cluster-wide cap, which those of final rejections do not.
    #[must_use]
    pub const fn capped_dead_letters(&self) -> u64 {
        self.totals.dead_letters - self.totals.untold_rejections
    }

    /// Returns an interface's effective `dedup_messages`. This is less than the configured value if all interfaces
    /// together exceed the cluster-wide cap.
    #[must_use]
    pub fn dedup_messages(&self, interface: &Interface) -> u32 {
        let share = u32::try_from(self.totals.dedup_share(self.interfaces.len()));
        interface
            .config
            .dedup_messages
            .min(share.unwrap_or(u32::MAX))
    }

    /// Counts and durations of the messages that were applied since this state was loaded.
    #[must_use]
    pub const fn timings(&self) -> &Timings {
        &self.timings
    }

    /// Returns the full row of a dead letter, from the cache or else from the store.
    #[must_use]
    pub fn dead_letter(
        &self,
        store: &dyn DeadLetterStore,
        interface: InterfaceId,
        key: DeadLetterKey,
    ) -> Option<DeadLetter> {
        self.interface(interface)?.dead_letters.get(key)?;
        let cached = self.dead_letter_cache.0.get(&(interface, key)).cloned();
        cached.or_else(|| store.dead_letter(interface, key))
    }

    /// Evicts the full rows of dead letters from memory, leaving only the summaries. Before calling this, take all
    /// mutations and write them to the store that later calls of [`State::apply_with`] will read.
    pub fn evict_dead_letters(&mut self) {
        self.dead_letter_cache.0.clear();
    }

    /// Takes the large interfaces that were deleted, so that the caller can drop them on a thread where freeing the
    /// memory delays nothing.
    pub fn take_deleted(&mut self) -> Vec<Interface> {
        std::mem::take(&mut self.deleted)
    }

    /// Number of interfaces.
    #[must_use]
    pub fn interface_count(&self) -> usize {
        self.interfaces.len()
    }

    /// The current cluster time.
    #[must_use]
    pub const fn cluster_time(&self) -> ClusterTime {
        self.clock.cluster_time
    }

    /// Returns the latest wall-clock time that any leader has put into the log, for display.
    #[must_use]
    pub const fn wall_time(&self) -> WallTime {
        self.clock.wall_time
    }

    /// Returns the position of the last proposal whose ingests were executed. `n` is 0 if the first proposal of the
    /// current run (a leader's series of consecutive proposals) was lost.
    #[must_use]
    pub const fn position(&self) -> RunPosition {
        self.clock.position
    }

    /// Returns the state of the audit trail's hash chain.
    #[must_use]
    pub const fn audit(&self) -> &AuditChain {
        &self.audit
    }

    /// Returns the tokens, role grants and denied certificates. A caller that keeps a clone of the `Arc` can detect
    /// changes by comparing pointers: the pointer changes if and only if this data is changed or the state is replaced.
    #[must_use]
    pub const fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// The circuit breakers.
    #[must_use]
    pub const fn breakers(&self) -> &Breakers {
        &self.breakers
    }

    /// The consumers that own prefixes.
    #[must_use]
    pub const fn prefix_owners(&self) -> &BTreeMap<PrefixKey, GrantHolder> {
        &self.prefix_owners
    }

    /// Returns the interface with this id, if it exists.
    #[must_use]
    pub fn interface(&self, id: InterfaceId) -> Option<&Interface> {
        self.interfaces.get(&id)
    }

    /// Prefetches these messages and their interfaces into the CPU cache, before the caller processes them one by one.
    ///
    /// With thousands of interfaces, few are cached, and prefetching overlaps the cache misses. If a sequence has no
    /// slot, the interface's newest message is prefetched instead.
    pub fn prefetch(&self, messages: impl Iterator<Item = (InterfaceId, Sequence)>) {
        self.interfaces.prefetch(messages);
    }

    /// The interface called `name`.
    #[must_use]
    pub fn interface_named(&self, name: &str) -> Option<&Interface> {
        self.interfaces.get(self.names.get(name)?)
    }

    /// Iterates over all interfaces, sorted by id.
    pub fn interfaces(&self) -> impl Iterator<Item = &Interface> {
        self.interfaces.values()
    }

    /// Iterates over the interfaces in name order, starting after the name `after`.
    pub fn interfaces_by_name(&self, after: &str) -> impl Iterator<Item = &Interface> {
        use std::ops::Bound::{Excluded, Unbounded};
        let names = self.names.range::<str, _>((Excluded(after), Unbounded));
        names.filter_map(|(_, id)| self.interfaces.get(id))
    }

    /// Iterates over the interfaces in name order, starting at the name `first`, inclusive.
    pub fn interfaces_from(&self, first: &str) -> impl Iterator<Item = &Interface> {
        self.interface_named(first)
            .into_iter()
            .chain(self.interfaces_by_name(first))
    }

    /// Returns the sequence for a [`ForgetFinished`](crate::ForgetFinished) command if the interface has expired
    /// records, payloads or deduplication entries at `now`, and otherwise `None`. This function does not read the
    /// store.
    #[must_use]
    pub fn forgettable(&self, interface: &Interface, now: ClusterTime) -> Option<Sequence> {
        if interface.is_held() {
            return None;
        }
        let last = interface.finished_through();
        let mut through =
            interface
                .hours
                .expired_through(interface.config.keep_record_hours.into(), now, last);
        if interface.awaits_resends(now).is_some() {
            // While senders may resend after a restore, the messages that deduplication knows keep their records
            // regardless of age.
            through = through.min(Sequence(interface.known_from().0.saturating_sub(1)));
            if self.level >= FeatureLevel::STORED_IDS && interface.config.stores_ids() {
                through = through.min(interface.forgotten_through);
            }
        }
        let share = self.totals.dedup_share(self.interfaces.len());
        if interface.is_expiry_suspended(self.level) {
            return interface
                .needs_dedup_eviction(share, now)
                .then_some(interface.forgotten_through);
        }
        let forgets = through > interface.forgotten_through
            || interface.bodies_expired_through(now) > interface.bodies_forgotten_through
            || interface.needs_dedup_eviction(share, now);
        forgets.then_some(through)
    }

    /// Returns effects for all outstanding work, from which a new leader rebuilds its queues.
    #[must_use]
    pub fn resume(&self) -> Vec<Effect> {
        let mut effects = Vec::new();
        for interface in self.interfaces.values() {
            effects.push(Effect::Interface {
                interface: interface.id,
            });
            if interface.quarantined().is_none() {
                interface.resume(&mut effects);
            }
        }
        effects
    }

    /// Iterates over the interfaces that had a broken invariant when this replica loaded its state and that no log
    /// entry has quarantined yet, each with the invariant's name.
    pub fn broken_at_load(&self) -> impl Iterator<Item = (&Interface, &'static str)> {
        let interfaces = self.interfaces.values();
        interfaces.filter_map(|interface| Some((interface, interface.broken_at_load?)))
    }
}
