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
use crate::hours::Hours;
use crate::ids::{ClusterTime, DeadLetterKey, Incarnation, InterfaceId, Sequence, WallTime};
use crate::incarnation::RestorePoint;
use crate::interface::{DeadLetter, Holder, Interface};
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
    /// Oldest first.
    pub(crate) restores: Vec<RestorePoint>,
    pub(crate) interfaces: Interfaces,
    pub(crate) names: BTreeMap<Arc<str>, InterfaceId>,
    pub(crate) totals: Totals,
    pub(crate) timings: Timings,
    /// What the current entry decided about messages.
    pub(crate) watched: Vec<WatchGroup>,
    /// The hours of the log entries that decided something.
    pub(crate) watch_hours: Hours,
    pub(crate) audit: AuditChain,
    pub(crate) access: Arc<Access>,
    pub(crate) breakers: Breakers,
    pub(crate) prefix_owners: BTreeMap<PrefixKey, Holder>,
    pub(crate) mutations: Vec<Mutation>,
    /// Interfaces whose counters, slots or destinations changed since their mutations were taken.
    pub(crate) dirty: VecDeque<InterfaceId>,
    pub(crate) dead_letter_cache: DeadLetterCache,
    /// Large interfaces that were deleted, until the caller takes them.
    pub(crate) deleted: Vec<Interface>,
}

/// Sums over all interfaces.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// Sum of their `dedup_messages`.
    pub(crate) dedup_messages: u64,
    /// Finished messages that are remembered because their answers may not have been received.
    pub(crate) unreceived: u64,
    /// Dead letters, parked messages included.
    pub(crate) dead_letters: u64,
    /// Messages that are known because they were discarded.
    pub(crate) discarded: u64,
    /// Final rejections that are listed for an operator.
    pub(crate) listed_rejections: u64,
    pub(crate) held: HeldInterfaces,
}

/// Numbers of interfaces that are held since a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldInterfaces {
    /// Those whose ingest is held.
    pub ingest: u64,
    /// Those whose delivery is held.
    pub delivery: u64,
    /// Those with either hold.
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

impl Totals {
    /// Most finished messages that one of `interfaces` may remember, whatever its own `dedup_messages` says.
    pub(crate) fn share(self, interfaces: usize) -> u64 {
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

    /// The restore that ended an incarnation; `None` if that is not an ancestor of the current one.
    #[must_use]
    pub fn restore_after(&self, incarnation: Incarnation) -> Option<&RestorePoint> {
        let mut restores = self.restores.iter();
        restores.find(|restore| restore.previous == incarnation)
    }

    /// Numbers of interfaces that are held since a restore.
    #[must_use]
    pub const fn held_interfaces(&self) -> HeldInterfaces {
        self.totals.held
    }

    /// Number of dead letters of all interfaces, parked messages included.
    #[must_use]
    pub const fn dead_letters(&self) -> u64 {
        self.totals.dead_letters
    }

    /// An interface's effective `dedup_messages`: less than it has configured if all together exceed the cluster's cap.
    #[must_use]
    pub fn dedup_messages(&self, interface: &Interface) -> u32 {
        let share = u32::try_from(self.totals.share(self.interfaces.len()));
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

    /// The whole of a dead letter, from memory or else from the store.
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

    /// Keeps only the summaries of dead letters in memory. All mutations must have been taken and written to the store
    /// that is given to [`State::apply_with`] from now on.
    pub fn evict_dead_letters(&mut self) {
        self.dead_letter_cache.0.clear();
    }

    /// Takes the large interfaces that were deleted, to be dropped where nobody waits for their memory to be freed.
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

    /// The latest wall clock of any leader, for people.
    #[must_use]
    pub const fn wall_time(&self) -> WallTime {
        self.clock.wall_time
    }

    /// The last proposal whose ingests were executed; n = 0 if the first of its run was lost.
    #[must_use]
    pub const fn position(&self) -> RunPosition {
        self.clock.position
    }

    /// Where the chain of operators' actions stands.
    #[must_use]
    pub const fn audit(&self) -> &AuditChain {
        &self.audit
    }

    /// Tokens, grants and denied certificates. While a clone is kept, the pointer changes if and only if they are changed
    /// or the state is replaced.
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
    pub const fn prefix_owners(&self) -> &BTreeMap<PrefixKey, Holder> {
        &self.prefix_owners
    }

    /// An interface.
    #[must_use]
    pub fn interface(&self, id: InterfaceId) -> Option<&Interface> {
        self.interfaces.get(&id)
    }

    /// Reads a little of each of these messages and their interfaces, which one is about to look at in turn: with
    /// thousands of them hardly any is in the processor's caches, and it waits for many at once in the time of one.
    /// Where there is no such message it is the interface's newest one.
    pub fn read_ahead(&self, messages: impl Iterator<Item = (InterfaceId, Sequence)>) {
        self.interfaces.read_ahead(messages);
    }

    /// The interface called `name`.
    #[must_use]
    pub fn interface_named(&self, name: &str) -> Option<&Interface> {
        self.interfaces.get(self.names.get(name)?)
    }

    /// Every interface, by id.
    pub fn interfaces(&self) -> impl Iterator<Item = &Interface> {
        self.interfaces.values()
    }

    /// Interfaces by name, from the first one after `after`.
    pub fn interfaces_by_name(&self, after: &str) -> impl Iterator<Item = &Interface> {
        use std::ops::Bound::{Excluded, Unbounded};
        let names = self.names.range::<str, _>((Excluded(after), Unbounded));
        names.filter_map(|(_, id)| self.interfaces.get(id))
    }

    /// The interfaces in the order of their names, from this name on.
    pub fn interfaces_from(&self, first: &str) -> impl Iterator<Item = &Interface> {
        self.interface_named(first)
            .into_iter()
            .chain(self.interfaces_by_name(first))
    }

    /// The sequence that a [`ForgetFinished`](crate::ForgetFinished) of an interface should name at this time, if there
    /// is anything to forget. Read from memory alone.
    #[must_use]
    pub fn forgettable(&self, interface: &Interface, now: ClusterTime) -> Option<Sequence> {
        if interface.is_held() {
            return None;
        }
        let last = interface.finished_through();
        let mut through =
            interface
                .hours
                .over_through(interface.config.keep_record_hours.into(), now, last);
        if interface.awaits_resends(now).is_some() {
            // Known messages keep their records, however old they are.
            through = through.min(Sequence(interface.known_from().0.saturating_sub(1)));
            if interface.config.stores_ids(self.level) {
                through = through.min(interface.forgotten_through);
            }
        }
        let share = self.totals.share(self.interfaces.len());
        if interface.keeps_messages(self.level) {
            return interface
                .knows_too_much(share, now)
                .then_some(interface.forgotten_through);
        }
        let forgets = through > interface.forgotten_through
            || interface.bodies_over_through(now) > interface.bodies_forgotten_through
            || interface.knows_too_much(share, now);
        forgets.then_some(through)
    }

    /// Every effect that a new leader has to act on.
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

    /// Interfaces with a broken invariant that this replica found when it loaded its state, and that the log has not
    /// quarantined yet, with the invariant's name.
    pub fn suspects(&self) -> impl Iterator<Item = (&Interface, &'static str)> {
        let interfaces = self.interfaces.values();
        interfaces.filter_map(|interface| Some((interface, interface.suspect?)))
    }
}
