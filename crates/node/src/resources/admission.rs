//! Admission control: decides whether there is capacity for a message before it is proposed (guarantee 13).
//!
//! The leader loops update the counters behind the decision after every apply batch. Apply itself never refuses a
//! message for capacity, because later messages could then overtake the refused one. A message counts as in flight
//! until its reply is handed on, so the counts may briefly be too strict, but never too generous.

mod dead_letter_cap;
mod refusals;

use crate::fixed_map::FixedMap;
use crate::resources::disk_space::WriteAllowance;
use crate::resources::id_claims::{IdClaim, IdClaims};
use dead_letter_cap::DeadLetterCap;
use ordo_core::{Interface, InterfaceConfig, InterfaceId, State};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use parking_lot::{Mutex, RwLock};
use refusals::RefusalRecords;
use std::collections::HashMap;
use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

/// Maximum number of subscriptions of all consumers together, which take about 250 MB of memory. One stream may have
/// half of them, enough for five destinations on each of 25,000 interfaces.
const SUBSCRIPTIONS_MAX: usize = 250_000;
/// Disk space that a message's rows take in addition to its body, in bytes.
const MESSAGE_DISK_BYTES: u64 = 256;

/// The leader's admission control for ingest: a view of each interface, and the limits of the node as a whole.
pub struct Admission {
    views: RwLock<InterfaceViews>,
    /// Bytes of ingest that have been admitted and not yet applied.
    bytes: AtomicU64,
    bytes_max: u64,
    /// The reason to refuse all ingest while memory or disk space is short; `None` otherwise.
    full_reason: Mutex<Option<String>>,
    /// Ingest is refused for an interface that holds more messages than this. The value is unlimited until memory or
    /// disk nears its limit, and then falls below what the fullest interface holds.
    held_max: AtomicU64,
    /// The reason to refuse ingest temporarily while the state store's disk is not keeping up; `None` otherwise.
    disk_behind_reason: Mutex<Option<String>>,
    /// Bytes of ingest that the disk can take until it is measured again.
    disk: WriteAllowance,
    pub(crate) dead_letter_cap: DeadLetterCap,
    pub(crate) id_claims: Arc<IdClaims>,
    subscriptions: AtomicUsize,
    /// When a subscription was last refused at the limit.
    subscription_refused_at: Mutex<Option<tokio::time::Instant>>,
}

#[derive(Default)]
struct InterfaceViews {
    /// The views by interface name. Clients choose the names, so the hasher is randomly seeded to prevent hash
    /// flooding.
    by_name: HashMap<Arc<str>, Arc<InterfaceView>>,
    by_id: FixedMap<InterfaceId, Arc<InterfaceView>>,
}

/// A copy of the data needed to admit or refuse a message for one interface, without querying the state machine.
pub struct InterfaceView {
    /// The interface's id.
    pub id: InterfaceId,
    /// The interface's name.
    pub name: Arc<str>,
    config: RwLock<Arc<InterfaceConfig>>,
    /// The reason to refuse all messages while the interface is quarantined; `None` otherwise.
    quarantined: RwLock<Option<Arc<str>>>,
    /// True from a restore until an operator releases the hold on the interface's ingest.
    is_ingest_held: AtomicBool,
    /// True while the interface is switched back to another system.
    is_forwarding: AtomicBool,
    /// True while the interface waits for an operator to set its first sequence.
    is_pending: AtomicBool,
    last: AtomicU64,
    watermark: AtomicU64,
    finished: AtomicU64,
    dead_letters: AtomicU64,
    /// Number of messages that have been admitted and whose proposals have no result yet.
    in_flight: AtomicU64,
    in_flight_bytes: AtomicU64,
    refusals: Mutex<RefusalRecords>,
}

/// Transient refusal: the same message may be accepted later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransientRefusal {
    /// The machine-readable reason for the refusal.
    pub reason: Reason,
    /// Human-readable explanation.
    pub text: String,
    /// Suggested backoff before the next attempt, in milliseconds.
    pub retry_after_ms: u64,
}

/// Capacity reserved for messages; released on drop.
pub struct AdmissionPermit {
    admission: Arc<Admission>,
    view: Arc<InterfaceView>,
    messages: u64,
    bytes: u64,
    /// The claim on the messages' ids. The claim is stored in the admission permit, because the proposer keeps the
    /// permit until the proposal is applied or lost, even if the caller has stopped waiting.
    pub(crate) claim: Option<IdClaim>,
}

impl Admission {
    /// Creates admission control that allows up to `bytes_max` bytes of ingest in flight, that is, admitted but not yet
    /// applied.
    #[must_use]
    pub fn new(bytes_max: u64) -> Arc<Self> {
        Arc::new(Self {
            views: RwLock::default(),
            bytes: AtomicU64::new(0),
            bytes_max,
            full_reason: Mutex::new(None),
            held_max: AtomicU64::new(u64::MAX),
            disk_behind_reason: Mutex::new(None),
            disk: WriteAllowance::default(),
            dead_letter_cap: DeadLetterCap::default(),
            id_claims: Arc::default(),
            subscriptions: AtomicUsize::new(0),
            subscription_refused_at: Mutex::new(None),
        })
    }

    /// Returns true if a subscription was refused at the limit in the last 10 s. Refused clients retry every 2 s.
    pub(crate) fn refuses_subscriptions(&self) -> bool {
        let refused_at = self.subscription_refused_at.lock();
        refused_at.is_some_and(|at| at.elapsed().as_secs() < 10)
    }

    /// Sets the reason to refuse all ingest because a memory or disk limit is reached. `None` accepts ingest again.
    pub fn set_full(&self, why: Option<String>) {
        *self.full_reason.lock() = why;
    }

    /// Sets how close the node is to its memory or disk limit. `left` is the remaining margin in thousandths, or `None`
    /// if no limit is near. The number of messages that an interface may hold shrinks in proportion, from what the
    /// fullest interface holds down to 0, so the fullest interfaces are refused first (guarantee 13).
    pub(crate) fn set_scarce(&self, left: Option<u64>) {
        let held_max = left.map_or(u64::MAX, |left| {
            let views = self.views.read();
            let most = views.by_id.values().map(|view| view.held_messages()).max();
            most.unwrap_or(0).saturating_mul(left) / 1_000
        });
        self.held_max.store(held_max, Ordering::Relaxed);
    }

    /// Sets the reason to refuse ingest while the state store's disk is not keeping up. `None` accepts ingest again.
    pub(crate) fn set_behind(&self, why: Option<String>) {
        *self.disk_behind_reason.lock() = why;
    }

    /// Sets the bytes of ingest that the disk can take, including those in flight.
    pub(crate) fn set_disk_allowance(&self, bytes: u64) {
        self.disk.set(bytes.saturating_sub(self.bytes()));
    }

    /// Returns the cached admission data of the interface called `name`, if there is any yet.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<Arc<InterfaceView>> {
        self.views.read().by_name.get(name).cloned()
    }

    /// Returns the cached admission data of an interface, if there is any yet.
    #[must_use]
    pub fn of(&self, id: InterfaceId) -> Option<Arc<InterfaceView>> {
        self.views.read().by_id.get(&id).cloned()
    }

    /// Prefetches these interfaces' views (their admission data) into the CPU cache, before a stream uses them one by
    /// one. With thousands of views most are not cached, and the locking in [`Self::of`] would keep the cache misses
    /// from overlapping.
    pub(crate) fn prefetch(&self, ids: impl Iterator<Item = InterfaceId>) {
        let views = self.views.read();
        let known = ids.filter_map(|id| views.by_id.get(&id));
        black_box(known.fold(0, |read, view| {
            read ^ Arc::strong_count(view) ^ view.name.len() ^ usize::from(view.config.is_locked())
        }));
    }

    /// Returns the cached admission data (the view) of an interface, creating it if needed. Must run on the machine
    /// thread, so that no later change is missed.
    pub fn register(&self, interface: &Interface) -> Arc<InterfaceView> {
        let mut views = self.views.write();
        if let Some(view) = views.by_id.get(&interface.id) {
            return Arc::clone(view);
        }
        let view = Arc::new(InterfaceView {
            id: interface.id,
            name: Arc::clone(&interface.name),
            config: RwLock::new(Arc::clone(&interface.config)),
            quarantined: RwLock::new(interface.quarantine_text().map(Arc::from)),
            is_ingest_held: AtomicBool::new(interface.is_ingest_held()),
            is_forwarding: AtomicBool::new(interface.forwarding),
            is_pending: AtomicBool::new(interface.first_sequence_pending),
            last: AtomicU64::new(interface.last_sequence.0),
            watermark: AtomicU64::new(interface.watermark.0),
            finished: AtomicU64::new(interface.finished_through().0),
            dead_letters: AtomicU64::new(interface.dead_letters.capped_len() as u64),
            in_flight: AtomicU64::new(0),
            in_flight_bytes: AtomicU64::new(0),
            refusals: Mutex::default(),
        });
        views
            .by_name
            .insert(Arc::clone(&view.name), Arc::clone(&view));
        views.by_id.insert(view.id, Arc::clone(&view));
        view
    }

    /// Updates the cached admission data of an interface that was created, reconfigured, quarantined or deleted. Runs
    /// on the machine thread in log order, because a new interface may reuse the name of a deleted one.
    pub(crate) fn sync_interface(&self, state: &State, id: InterfaceId) {
        match state.interface(id) {
            Some(interface) => self.register(interface).configure(interface),
            None => self.forget(id),
        }
    }

    /// Updates the message counts in the cached admission data of the `changed` interfaces. Runs on the machine thread.
    pub(crate) fn update_counts(&self, state: &State, changed: &[InterfaceId]) {
        self.dead_letter_cap.update(state);
        let views = self.views.read();
        let known = changed.iter().filter_map(|id| {
            let view: &InterfaceView = views.by_id.get(id)?;
            Some((view, state.interface(*id)?))
        });
        let known: Vec<_> = known.collect();
        // Prefetch the interfaces' admission data, so that the cache misses overlap.
        let last = known
            .iter()
            .map(|(view, _)| view.last.load(Ordering::Relaxed));
        black_box(last.fold(0, |read, last| read ^ last));
        for (view, interface) in known {
            view.update_counts(interface);
        }
    }

    /// Removes the cached admission data (the view) of a deleted interface, whose name may soon be reused. Outstanding
    /// permits still release their capacity as usual.
    fn forget(&self, id: InterfaceId) {
        let mut views = self.views.write();
        if let Some(view) = views.by_id.remove(&id) {
            views.by_name.remove(&view.name);
        }
    }

    /// Removes the cached admission data (the views) of all interfaces. Called when the state was replaced, or
    /// leadership has changed.
    pub(crate) fn clear(&self) {
        *self.views.write() = InterfaceViews::default();
    }

    /// Reserves capacity for as many messages as fit, in order; `bytes` holds their sizes. Returns the reservation, the
    /// number of messages that it covers, and the refusal for the rest, if any.
    pub fn acquire(
        self: &Arc<Self>,
        view: &Arc<InterfaceView>,
        config: &InterfaceConfig,
        bytes: &[u64],
    ) -> (AdmissionPermit, usize, Option<TransientRefusal>) {
        let mut permit = AdmissionPermit {
            admission: Arc::clone(self),
            view: Arc::clone(view),
            messages: 0,
            bytes: 0,
            claim: None,
        };
        let wanted = bytes.len() as u64;
        let refusal = self.refusal(view, config);
        if refusal.is_some() {
            return (permit, 0, refusal);
        }
        let before = view.in_flight.fetch_add(wanted, Ordering::AcqRel);
        let (fits, mut refusal) = view.fits(wanted, config, before);
        view.in_flight.fetch_sub(wanted - fits, Ordering::AcqRel);
        permit.messages = fits;
        let mut taken = usize::try_from(fits).unwrap_or(usize::MAX);
        let sum: u64 = bytes.iter().take(taken).sum();
        permit.bytes = sum;
        let used = self.bytes.fetch_add(sum, Ordering::AcqRel);
        let held = view.in_flight_bytes.fetch_add(sum, Ordering::AcqRel);
        // An interface may have no more bytes in flight than the node's limit still leaves free, so that near the limit
        // the heaviest users are refused first. A single large frame is admitted if nothing else is in flight.
        let full = if used > 0 && held + sum > self.bytes_max.saturating_sub(used) {
            Some(format!(
                "{used} of {} bytes of ingest are in flight",
                self.bytes_max
            ))
        } else if fits > 0 && !self.disk.take(sum + fits * MESSAGE_DISK_BYTES) {
            Some("the leader's disk is nearly full".to_owned())
        } else {
            None
        };
        if let Some(why) = full {
            refusal = Some(node_full(why));
            taken = 0;
            drop(std::mem::replace(
                &mut permit,
                AdmissionPermit {
                    admission: Arc::clone(self),
                    view: Arc::clone(view),
                    messages: 0,
                    bytes: 0,
                    claim: None,
                },
            ));
        }
        (permit, taken, refusal)
    }

    /// Returns true if an interface would accept one more message now. No capacity is reserved.
    pub(crate) fn accepts(&self, id: InterfaceId) -> bool {
        self.of(id).is_some_and(|view| {
            let config = view.config();
            let in_flight = view.in_flight.load(Ordering::Acquire);
            view.quarantined().is_none()
                && self.refusal(&view, &config).is_none()
                && view.fits(1, &config, in_flight).1.is_none()
        })
    }

    /// Returns the refusal that applies to every new message of an interface, regardless of number and size, if there
    /// is one.
    fn refusal(&self, view: &InterfaceView, config: &InterfaceConfig) -> Option<TransientRefusal> {
        let refusal = if view.is_ingest_held.load(Ordering::Relaxed) {
            Some(view.paused(
                "held after a restore: it accepts no new messages until an operator runs `ordo interface release` \
                 with --ingest",
            ))
        } else if view.is_forwarding.load(Ordering::Relaxed) {
            Some(view.paused(
                "switched back: its new messages belong to another system until an operator runs `ordo interface \
                 switch-over`",
            ))
        } else if view.is_pending.load(Ordering::Relaxed) {
            Some(view.paused(
                "waiting for its first sequence: it accepts nothing until an operator runs `ordo interface update` with \
                 --first-sequence",
            ))
        } else if config.paused {
            Some(view.paused("paused"))
        } else if config.draining {
            Some(view.paused("draining: it accepts no new messages and finishes those it has"))
        } else {
            let full = self.full_reason.lock();
            let full = full.as_ref().map(|why| node_full(why.clone()));
            let dead_letters = view.dead_letters.load(Ordering::Relaxed);
            let halted = self.dead_letter_cap.refusal(&view.name, dead_letters);
            halted.or(full).or_else(|| self.scarcity_refusal(view))
        };
        refusal.or_else(|| {
            let behind = self.disk_behind_reason.lock();
            behind.as_ref().map(|why| node_full(why.clone()))
        })
    }

    /// Returns a refusal if the node is near its memory or disk limit and the interface holds more than `held_max`
    /// messages.
    fn scarcity_refusal(&self, view: &InterfaceView) -> Option<TransientRefusal> {
        let held = view.held_messages();
        let held_max = self.held_max.load(Ordering::Relaxed);
        (held > held_max).then(|| {
            node_full(format!(
                "interface {:?} has {held} undelivered messages; while the node is near its memory or disk limit, \
                 interfaces with more than {held_max} are refused first",
                view.name
            ))
        })
    }

    /// Returns the bytes of ingest that have been admitted and not yet applied.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl InterfaceView {
    /// Copies the interface's message counts into this view. No lock is taken, because each lock would stall until the
    /// cache line arrives from the core that last read it, and thousands of views are updated in turn.
    fn update_counts(&self, interface: &Interface) {
        self.last
            .store(interface.last_sequence.0, Ordering::Release);
        self.watermark
            .store(interface.watermark.0, Ordering::Release);
        self.finished
            .store(interface.finished_through().0, Ordering::Release);
        self.dead_letters.store(
            interface.dead_letters.capped_len() as u64,
            Ordering::Relaxed,
        );
    }

    /// Updates this view with the interface's configuration and with its quarantine, hold and switch-back status.
    fn configure(&self, interface: &Interface) {
        let is_forwarding = interface.forwarding;
        let was_forwarding = self.is_forwarding.swap(is_forwarding, Ordering::Relaxed);
        let is_pending = interface.first_sequence_pending;
        self.is_pending.store(is_pending, Ordering::Relaxed);
        let is_closed =
            interface.config.paused || interface.config.draining || is_forwarding || is_pending;
        // Forget the recorded refusals once the interface accepts messages again. Also forget them at a switch back,
        // when a sender that waited during the drain moves to the other system.
        if !is_closed || is_forwarding != was_forwarding {
            self.end_refusals();
        }
        self.is_ingest_held
            .store(interface.is_ingest_held(), Ordering::Relaxed);
        *self.quarantined.write() = interface.quarantine_text().map(Arc::from);
        *self.config.write() = Arc::clone(&interface.config);
    }

    /// Returns the interface's current configuration.
    #[must_use]
    pub fn config(&self) -> Arc<InterfaceConfig> {
        Arc::clone(&self.config.read())
    }

    /// Returns the number of messages that the interface holds: those that some destination has not finished, those in
    /// flight to the log, and dead letters.
    fn held_messages(&self) -> u64 {
        let last = &self.last;
        let finished = &self.finished;
        let undelivered = last.load(Ordering::Acquire);
        let undelivered = undelivered.saturating_sub(finished.load(Ordering::Acquire));
        undelivered
            + self.in_flight.load(Ordering::Acquire)
            + self.dead_letters.load(Ordering::Relaxed)
    }

    /// Returns the refusal for a quarantined interface; `None` if the interface is not quarantined.
    pub(crate) fn quarantined(&self) -> Option<TransientRefusal> {
        let quarantined = self.quarantined.read();
        let text = quarantined.clone()?;
        Some(TransientRefusal {
            reason: Reason::Quarantined,
            text: text.to_string(),
            retry_after_ms: 5_000,
        })
    }

    fn paused(&self, how: &str) -> TransientRefusal {
        let text = format!("interface {:?} is {how}", self.name);
        TransientRefusal {
            reason: Reason::Paused,
            text,
            retry_after_ms: 1_000,
        }
    }

    /// Returns how many of the `wanted` messages fit within the window and backlog limits, and the refusal for the
    /// rest.
    fn fits(
        &self,
        wanted: u64,
        config: &InterfaceConfig,
        in_flight: u64,
    ) -> (u64, Option<TransientRefusal>) {
        let last = self.last.load(Ordering::Acquire);
        let watermark = self.watermark.load(Ordering::Acquire);
        let finished = self.finished.load(Ordering::Acquire);
        let unreleased = last.saturating_sub(watermark) + in_flight;
        let window = u64::from(config.window).saturating_sub(unreleased);
        let released = watermark.saturating_sub(finished);
        if released >= config.backlog && wanted > 0 {
            let text = format!(
                "the slowest destination of interface {:?} has {released} released messages waiting; the backlog \
                 limit is {}",
                self.name, config.backlog
            );
            let refusal = TransientRefusal {
                reason: Reason::BacklogFull,
                text,
                retry_after_ms: 500,
            };
            return (0, Some(refusal));
        }
        if wanted <= window {
            return (wanted, None);
        }
        let text = format!(
            "interface {:?} has {unreleased} unreleased messages; its window is {}",
            self.name, config.window
        );
        let refusal = TransientRefusal {
            reason: Reason::WindowFull,
            text,
            retry_after_ms: 50,
        };
        (window, Some(refusal))
    }
}

impl Drop for AdmissionPermit {
    fn drop(&mut self) {
        self.view
            .in_flight
            .fetch_sub(self.messages, Ordering::AcqRel);
        self.view
            .in_flight_bytes
            .fetch_sub(self.bytes, Ordering::AcqRel);
        self.admission.bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

/// One stream's share of the subscriptions that the node has capacity for; released on drop.
pub(crate) struct SubscriptionPermits {
    admission: Arc<Admission>,
    taken: usize,
}

impl SubscriptionPermits {
    pub(crate) fn new(admission: &Arc<Admission>) -> Self {
        Self {
            admission: Arc::clone(admission),
            taken: 0,
        }
    }

    /// Reserves one more subscription. A stream may hold no more subscriptions than the node still has free, so that
    /// some are always left for other streams.
    pub(crate) fn take(&mut self) -> Result<(), Failure> {
        let before = self.admission.subscriptions.fetch_add(1, Ordering::AcqRel);
        if self.taken < SUBSCRIPTIONS_MAX.saturating_sub(before) {
            self.taken += 1;
            return Ok(());
        }
        self.admission.subscriptions.fetch_sub(1, Ordering::AcqRel);
        let text = format!(
            "the node has {before} of {SUBSCRIPTIONS_MAX} subscriptions, {} of them on this stream",
            self.taken
        );
        if !self.admission.refuses_subscriptions() {
            tracing::warn!("refusing subscriptions: {text}");
        }
        *self.admission.subscription_refused_at.lock() = Some(tokio::time::Instant::now());
        Err(Failure::new(Reason::NodeFull, text))
    }

    /// Releases one subscription.
    pub(crate) fn give_back(&mut self) {
        self.taken -= 1;
        self.admission.subscriptions.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Drop for SubscriptionPermits {
    fn drop(&mut self) {
        self.admission
            .subscriptions
            .fetch_sub(self.taken, Ordering::AcqRel);
    }
}

fn node_full(text: String) -> TransientRefusal {
    TransientRefusal {
        reason: Reason::NodeFull,
        text,
        retry_after_ms: 200,
    }
}

#[cfg(test)]
pub(crate) mod tests {

    use super::*;
    use ordo_core::{ClusterTime, Command, CreateInterface, Entry, RunPosition, State, WallTime};
    use uuid::Uuid;

    /// Capacity for one message of `bytes`.
    pub(crate) fn permit(admission: &Arc<Admission>, bytes: u64) -> AdmissionPermit {
        let (state, id) = state_with(InterfaceConfig::default());
        let view = admission.register(state.interface(id).unwrap());
        let (permit, taken, _) = admission.acquire(&view, &view.config(), &[bytes]);
        assert_eq!(taken, 1);
        permit
    }

    fn state_with(config: InterfaceConfig) -> (State, InterfaceId) {
        let mut state = State::default();
        let interface = InterfaceId(Uuid::from_u128(1));
        let create = CreateInterface {
            interface,
            name: "a".into(),
            config,
            start: Default::default(),
        };
        let entry = Entry {
            cluster_time: ClusterTime(0),
            wall_time: WallTime(0),
            position: RunPosition {
                term: 1,
                run: 1,
                n: 1,
            },
            commands: vec![Command::CreateInterface(Box::new(create))],
            level: ordo_core::FeatureLevel::BASE,
        };
        state.apply(&ordo_core::Production, 1, entry, &mut Vec::new());
        (state, interface)
    }

    #[test]
    fn an_interface_is_halted_by_the_cap_of_all_dead_letters_until_some_are_discarded() {
        use crate::test_state::{TestState, id, one_stage};
        let mut test = TestState::default();
        for name in ["failing", "healthy"] {
            test.create(name, one_stage());
        }
        let admission = Admission::new(1_000);
        admission.dead_letter_cap.set(4);
        let views = ["failing", "healthy"]
            .map(|name| admission.register(test.state.interface(id(name)).unwrap()));
        let taken = |state: &State| {
            admission.update_counts(state, &[id("failing")]);
            views
                .each_ref()
                .map(|view| admission.acquire(view, &view.config(), &[1]).1)
        };
        for sequence in 1..=4 {
            assert_eq!(taken(&test.state), [1, 1]);
            test.ingest("failing", "");
            test.reject("failing", sequence, "no");
        }
        assert_eq!(taken(&test.state), [0, 1]);
        test.apply_ok(Command::DiscardDeadLetter(ordo_core::DiscardDeadLetter {
            interface: id("failing"),
            key: ordo_core::DeadLetterKey::of(ordo_core::Sequence(1)),
            turn: None,
        }));
        assert_eq!(taken(&test.state), [1, 1]);
    }

    #[test]
    fn a_window_is_never_exceeded_by_what_is_on_its_way() {
        let (state, id) = state_with(InterfaceConfig {
            window: 3,
            ..InterfaceConfig::default()
        });
        let admission = Admission::new(1_000);
        let view = admission.register(state.interface(id).unwrap());
        let config = view.config();
        let (first, taken, refusal) = admission.acquire(&view, &config, &[10, 10]);
        assert_eq!((taken, refusal), (2, None));
        let (_second, taken, refusal) = admission.acquire(&view, &config, &[10, 10]);
        assert_eq!((taken, refusal.unwrap().reason), (1, Reason::WindowFull));
        drop(first);
        let (_third, taken, _) = admission.acquire(&view, &config, &[10, 10]);
        assert_eq!(taken, 2);
    }

    #[test]
    fn near_the_nodes_limit_the_interface_that_holds_most_is_refused_first() {
        let (state, id) = state_with(InterfaceConfig::default());
        let admission = Admission::new(1_000);
        let loud = admission.register(state.interface(id).unwrap());
        let mut other = state.interface(id).unwrap().clone();
        other.id = InterfaceId(Uuid::from_u128(2));
        other.name = "b".into();
        let quiet = admission.register(&other);
        let config = loud.config();
        let (_permit, taken, _) = admission.acquire(&loud, &config, &[600]);
        assert_eq!(taken, 1);
        let (_none, taken, refusal) = admission.acquire(&loud, &config, &[100]);
        assert_eq!((taken, refusal.unwrap().reason), (0, Reason::NodeFull));
        let (_permit, taken, refusal) = admission.acquire(&quiet, &config, &[100]);
        assert_eq!((taken, refusal), (1, None));
    }

    #[test]
    fn near_memory_or_disk_limit_the_interfaces_that_hold_most_are_refused_first() {
        let (state, id) = state_with(InterfaceConfig::default());
        let admission = Admission::new(1_000_000);
        let views: Vec<_> = (1..=3)
            .map(|n| {
                let mut interface = state.interface(id).unwrap().clone();
                interface.id = InterfaceId(Uuid::from_u128(n));
                interface.name = n.to_string().into();
                admission.register(&interface)
            })
            .collect();
        let take = |n: usize, messages: usize| {
            let sizes = vec![1; messages];
            let (permit, taken, refusal) = admission.acquire(&views[n], &views[n].config(), &sizes);
            (permit, taken, refusal.map(|refusal| refusal.reason))
        };
        let _held = (take(0, 100), take(1, 40));
        let takes = |n| take(n, 1).1 == 1;
        admission.set_scarce(None);
        assert!(takes(0) && takes(1) && takes(2));
        admission.set_scarce(Some(900));
        assert!(!takes(0) && takes(1) && takes(2));
        admission.set_scarce(Some(300));
        assert!(!takes(0) && !takes(1) && takes(2));
        assert_eq!(take(1, 1).2, Some(Reason::NodeFull));
        // An interface that holds nothing is refused last of all.
        admission.set_scarce(Some(0));
        assert!(!takes(0) && !takes(1) && takes(2));
        admission.set_scarce(None);
        assert!(takes(0) && takes(1) && takes(2));
    }

    #[test]
    fn ingest_ends_with_the_allowance_of_the_disk() {
        let (state, id) = state_with(InterfaceConfig::default());
        let admission = Admission::new(1_000_000);
        let view = admission.register(state.interface(id).unwrap());
        let taken = || admission.acquire(&view, &view.config(), &[10_000]).1;
        admission.set_disk_allowance(15_000);
        assert_eq!([taken(), taken(), taken()], [1, 1, 0]);
        assert_eq!(admission.bytes(), 0);
        admission.set_disk_allowance(1);
        assert_eq!([taken(), taken()], [1, 0]);
    }

    #[test]
    fn capacity_is_given_back() {
        let (state, id) = state_with(InterfaceConfig::default());
        let admission = Admission::new(1_000);
        let view = admission.register(state.interface(id).unwrap());
        let (permit, ..) = admission.acquire(&view, &view.config(), &[100, 200]);
        assert_eq!(admission.bytes(), 300);
        drop(permit);
        assert_eq!(admission.bytes(), 0);
        assert_eq!(view.in_flight.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn one_stream_cannot_take_all_subscriptions() {
        let admission = Admission::new(1_000);
        let mut loud = SubscriptionPermits::new(&admission);
        while loud.take().is_ok() {}
        assert_eq!(loud.taken, SUBSCRIPTIONS_MAX / 2);
        let mut quiet = SubscriptionPermits::new(&admission);
        quiet.take().unwrap();
        assert_eq!(
            loud.take().map_err(|failure| failure.reason),
            Err(Reason::NodeFull)
        );
        quiet.give_back();
        drop((loud, quiet));
        assert_eq!(admission.subscriptions.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_paused_or_draining_interface_takes_nothing_and_says_which() {
        for (paused, draining, word) in [(true, false, "paused"), (false, true, "draining")] {
            let (state, id) = state_with(InterfaceConfig {
                paused,
                draining,
                ..InterfaceConfig::default()
            });
            let admission = Admission::new(1_000);
            let view = admission.register(state.interface(id).unwrap());
            let (_permit, taken, refusal) = admission.acquire(&view, &view.config(), &[1]);
            let refusal = refusal.unwrap();
            assert_eq!((taken, refusal.reason), (0, Reason::Paused));
            assert!(refusal.text.contains(word), "{}", refusal.text);
        }
    }

    #[test]
    fn a_restored_interface_accepts_nothing_until_its_ingest_is_released() {
        use crate::test_state::{TestState, id};
        let mut test = TestState::default();
        test.create("a", InterfaceConfig::default());
        let level = ordo_core::FeatureLevel::V3;
        test.apply_ok(Command::RaiseLevel(ordo_core::RaiseLevel { level }));
        test.apply_ok(Command::Restore(ordo_core::Restore {
            incarnation: ordo_core::Incarnation(2),
            previous_cluster: Uuid::nil(),
            log_index: 1,
            restored_to: WallTime(0),
            shared: None,
            forked: Vec::new(),
            actor: String::new(),
            why: String::new(),
        }));
        let admission = Admission::new(1_000);
        let view = admission.register(test.state.interface(id("a")).unwrap());
        for (ingest, delivery) in [(false, true), (true, false)] {
            let (_, taken, refusal) = admission.acquire(&view, &view.config(), &[1]);
            let refusal = refusal.unwrap();
            assert_eq!((taken, refusal.reason), (0, Reason::Paused));
            assert!(refusal.text.contains("ordo interface release"));
            test.apply_ok(Command::ReleaseInterfaces(ordo_core::ReleaseInterfaces {
                interfaces: vec![id("a")],
                ingest,
                delivery,
            }));
            admission.sync_interface(&test.state, id("a"));
        }
        assert_eq!(admission.acquire(&view, &view.config(), &[1]).1, 1);
    }

    #[test]
    fn a_deleted_interface_leaves_its_name_and_gives_its_capacity_back() {
        let (state, id) = state_with(InterfaceConfig::default());
        let admission = Admission::new(1_000);
        let old = state.interface(id).unwrap();
        let view = admission.register(old);
        let (permit, taken, _) = admission.acquire(&view, &view.config(), &[600]);
        assert_eq!(taken, 1);
        admission.sync_interface(&State::default(), id);
        assert!(admission.named("a").is_none() && admission.of(id).is_none());
        let mut new = old.clone();
        new.id = InterfaceId(Uuid::from_u128(2));
        admission.register(&new);
        assert_eq!(admission.named("a").unwrap().id, new.id);
        // One batch deletes it, and gives its name to another.
        admission.sync_interface(&state, new.id);
        admission.sync_interface(&state, id);
        assert!(admission.of(new.id).is_none());
        assert_eq!(admission.named("a").unwrap().id, id);
        drop(permit);
        assert_eq!(admission.bytes(), 0);
    }
}
