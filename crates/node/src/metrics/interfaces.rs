//! Per-interface gauges for the interfaces that need attention, and totals over all interfaces. Series for each of
//! 25,000 interfaces would be too many for a scrape.
//!
//! The gauges cover the interfaces whose messages have waited longest, and those that are held, suspended or full. To
//! find them, the leader scans all interfaces in batches, since the scan blocks the machine thread.

use super::gauge_of;
use ordo_core::{ClusterTime, Interface, InterfaceId, ReleaseWait, State};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of interfaces that get gauges because their messages have waited longest.
const OLDEST_MAX: usize = 100;
/// Maximum number of interfaces that get gauges because they are held, suspended or full.
const BLOCKED_MAX: usize = 1_000;
/// Number of interfaces scanned in one query on the machine thread. Such a batch takes less than a millisecond.
const SCANNED_AT_ONCE: usize = 1_000;

/// The label set with an interface's name.
type Name = [(&'static str, String); 1];
/// The label set with an interface's name and the cause that blocks the interface.
type NameAndCause = [(&'static str, String); 2];

ordo_server::metrics! {
    /// Gauges about interfaces. Only the leader reports them.
    #[derive(Debug)]
    pub struct InterfaceMetrics {
        #[metric("interface_oldest_seconds",
            "Age of the interface's oldest undelivered message, in seconds. The leader reports the 100 interfaces with the oldest messages and up to 1,000 blocked ones")]
        pub oldest_seconds: Family<Name, Gauge>,
        #[metric("interface_waiting",
            "Number of messages that are not yet released, for the interfaces in ordo_interface_oldest_seconds")]
        pub waiting: Family<Name, Gauge>,
        #[metric("interface_in_work",
            "Number of messages assigned to workers, for the interfaces in ordo_interface_oldest_seconds")]
        pub in_work: Family<Name, Gauge>,
        #[metric("interface_undelivered",
            "Number of messages that are released and not yet delivered, for the interfaces in ordo_interface_oldest_seconds")]
        pub undelivered: Family<Name, Gauge>,
        #[metric("interface_blocked",
            "1 for each cause that blocks an interface: held (any kind of hold, or an expired multipart order), suspended or full. Only the leader reports it")]
        pub blocked: Family<NameAndCause, Gauge>,
        #[metric("blocked_interfaces",
            "Number of blocked interfaces, by cause (held, suspended or full). Only the leader reports it")]
        pub blocked_interfaces: Family<super::Label, Gauge>,
        #[metric("held_keys", "Number of key holds, which an operator must resolve. It is 0 on followers")]
        pub held_keys: Gauge,
        #[metric("parked", "Number of messages that are parked by a key hold. It is 0 on followers")]
        pub parked: Gauge,
        #[metric("dead_letters", "Number of dead letters, including parked messages. It is 0 on followers")]
        pub dead_letters: Gauge,
        #[metric("operator_hold_oldest_seconds",
            "Age of the oldest operator hold on a destination, in seconds. It is 0 if there is none, and on followers")]
        pub operator_hold_oldest_seconds: Gauge,
        #[metric("forwarding_interfaces",
            "Number of interfaces that are switched back to another system. It is 0 on followers")]
        pub forwarding: Gauge,
    }
}

/// The causes that block an interface. All false if the interface is not blocked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct BlockingCauses {
    /// True if an operator must make a decision on a message, destination, key or multipart order, or must release the
    /// interface from a restore hold.
    held: bool,
    /// True if a stage or a destination is suspended.
    suspended: bool,
    /// True if there is no capacity for further messages or dead letters.
    full: bool,
}

/// The gauge values of one interface that is selected for the metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
struct InterfaceSample {
    name: Arc<str>,
    /// When the oldest unfinished message was accepted, in milliseconds since 1970. `None` if no message is waiting.
    oldest_ms: Option<u64>,
    waiting: u64,
    undelivered: u64,
    blocked: BlockingCauses,
}

/// Interfaces, ordered by the time at which their oldest unfinished message was accepted, and then by id.
type ByAge = BTreeMap<(u64, InterfaceId), InterfaceSample>;

/// The results that a scan of all interfaces accumulates for the gauges.
#[derive(Debug, Default)]
pub(crate) struct MetricsSurvey {
    oldest: ByAge,
    blocked: ByAge,
    /// The numbers of held, suspended and full interfaces, in that order.
    counts: [u64; 3],
    held_keys: u64,
    parked: u64,
    dead_letters: u64,
    /// When the oldest operator hold began, in milliseconds since 1970.
    oldest_hold_ms: Option<u64>,
    forwarding: u64,
    /// The number of dead letters above which the cluster-wide cap halts an interface.
    dead_letters_allowed: Option<u64>,
    /// The interface id of each message that is assigned to a worker, so one id may occur many times.
    in_work: Vec<InterfaceId>,
}

impl BlockingCauses {
    fn causes(self) -> [(&'static str, bool); 3] {
        [
            ("held", self.held),
            ("suspended", self.suspended),
            ("full", self.full),
        ]
    }

    fn of(interface: &Interface, now: ClusterTime) -> Self {
        let head = interface.slot(interface.watermark.next());
        let wait = head.and_then(|head| interface.wait_of(head));
        let mut destinations = interface.destinations.iter();
        let config = &interface.config;
        Self {
            held: matches!(wait, Some(ReleaseWait::Operator | ReleaseWait::Until(_)))
                || interface.held_key_count() > 0
                || interface.expired_orders > 0
                || interface.is_held()
                || destinations
                    .clone()
                    .any(|destination| destination.is_held()),
            suspended: interface.suspended_stages().next().is_some()
                || destinations
                    .any(|destination| destination.suspended_until > now && !destination.is_held()),
            full: wait == Some(ReleaseWait::DeadLetters)
                || interface.dead_letters_full()
                || interface.window() >= config.window.into()
                || interface.backlog() >= config.backlog,
        }
    }
}

impl MetricsSurvey {
    /// Starts an empty survey of the interfaces for the metrics. The cluster-wide cap halts interfaces with more than
    /// `dead_letters_allowed` dead letters.
    pub(crate) fn new(dead_letters_allowed: u64) -> Self {
        Self {
            dead_letters_allowed: Some(dead_letters_allowed),
            ..Self::default()
        }
    }

    /// Completes the metrics survey by storing `in_work`, which has the interface id of each message that is assigned
    /// to a worker.
    pub(crate) fn finish(self, in_work: Vec<InterfaceId>) -> Self {
        Self { in_work, ..self }
    }

    /// Scans the next batch of interfaces, whose names sort after `after`. Returns the name to continue after, or
    /// `None` if the scan is complete.
    pub(crate) fn scan_batch(
        &mut self,
        state: &State,
        now: ClusterTime,
        after: &str,
    ) -> Option<Arc<str>> {
        let mut looked_at = 0;
        for interface in state.interfaces_by_name(after) {
            self.add_interface(interface, now);
            looked_at += 1;
            if looked_at == SCANNED_AT_ONCE {
                return Some(Arc::clone(&interface.name));
            }
        }
        None
    }

    fn add_interface(&mut self, interface: &Interface, now: ClusterTime) {
        self.dead_letters += interface.dead_letters.len() as u64;
        if interface.forwarding {
            self.forwarding += 1;
        }
        let destinations = interface.destinations.iter();
        let holds =
            destinations.filter_map(|destination| Some(destination.operator_hold()?.since.0));
        self.oldest_hold_ms = holds.chain(self.oldest_hold_ms).min();
        let first = interface.slot(interface.finished_through().next());
        let mut blocked = BlockingCauses::of(interface, now);
        let dead_letters = interface.dead_letters.len() as u64;
        blocked.full |= self
            .dead_letters_allowed
            .is_some_and(|allowed| dead_letters > allowed);
        let is_blocked = blocked != BlockingCauses::default();
        if first.is_none() && !is_blocked {
            return;
        }
        for (count, (_, is_so)) in self.counts.iter_mut().zip(blocked.causes()) {
            if is_so {
                *count += 1;
            }
        }
        self.held_keys += interface.held_key_count() as u64;
        self.parked += interface.parked_total() as u64;
        let oldest_ms = first.map(|slot| slot.accepted_at.0);
        // Interfaces without a waiting message sort last.
        let at = (oldest_ms.unwrap_or(u64::MAX), interface.id);
        let shown = || InterfaceSample {
            name: Arc::clone(&interface.name),
            oldest_ms,
            waiting: interface.window(),
            undelivered: interface.backlog(),
            blocked,
        };
        if is_blocked {
            keep_if_oldest(&mut self.blocked, BLOCKED_MAX, at, shown);
        }
        if first.is_some() {
            keep_if_oldest(&mut self.oldest, OLDEST_MAX, at, shown);
        }
    }
}

/// Inserts an interface under the key `at`, keeping only the `count_max` oldest entries.
fn keep_if_oldest(
    oldest: &mut ByAge,
    count_max: usize,
    at: (u64, InterfaceId),
    shown: impl FnOnce() -> InterfaceSample,
) {
    if oldest.len() == count_max {
        if oldest.last_key_value().is_some_and(|(last, _)| *last < at) {
            return;
        }
        oldest.pop_last();
    }
    oldest.insert(at, shown());
}

impl InterfaceMetrics {
    /// Sets the gauges from `survey`, or clears them if there is none because this node is not the leader. `age_ms`
    /// converts a recorded wall time to an age.
    pub(crate) fn show(&self, survey: Option<&MetricsSurvey>, age_ms: impl Fn(u64) -> u64) {
        for family in [
            &self.oldest_seconds,
            &self.waiting,
            &self.in_work,
            &self.undelivered,
        ] {
            family.clear();
        }
        self.blocked.clear();
        self.blocked_interfaces.clear();
        let held_ms = survey
            .and_then(|survey| survey.oldest_hold_ms)
            .map_or(0, &age_ms);
        self.operator_hold_oldest_seconds
            .set(gauge_of(held_ms / 1_000));
        self.forwarding
            .set(gauge_of(survey.map_or(0, |survey| survey.forwarding)));
        let Some(survey) = survey else {
            self.held_keys.set(0);
            self.parked.set(0);
            self.dead_letters.set(0);
            return;
        };
        let all = || survey.oldest.iter().chain(&survey.blocked);
        let mut in_work: BTreeMap<_, u64> = all().map(|((_, id), _)| (*id, 0)).collect();
        for id in &survey.in_work {
            if let Some(count) = in_work.get_mut(id) {
                *count += 1;
            }
        }
        for ((_, id), shown) in all() {
            let name = [("interface", shown.name.to_string())];
            let set = |family: &Family<Name, Gauge>, number| {
                family.get_or_create(&name).set(gauge_of(number));
            };
            let oldest_ms = shown.oldest_ms.map_or(0, &age_ms);
            set(&self.oldest_seconds, oldest_ms / 1_000);
            set(&self.waiting, shown.waiting);
            set(&self.in_work, in_work[id]);
            set(&self.undelivered, shown.undelivered);
            for (cause, _) in shown
                .blocked
                .causes()
                .into_iter()
                .filter(|(_, is_so)| *is_so)
            {
                let [name] = name.clone();
                let labels = [name, ("cause", cause.to_owned())];
                self.blocked.get_or_create(&labels).set(1);
            }
        }
        for (count, (cause, _)) in survey.counts.iter().zip(BlockingCauses::default().causes()) {
            let label = [("cause", cause)];
            let count = gauge_of(*count);
            self.blocked_interfaces.get_or_create(&label).set(count);
        }
        self.held_keys.set(gauge_of(survey.held_keys));
        self.parked.set(gauge_of(survey.parked));
        self.dead_letters.set(gauge_of(survey.dead_letters));
    }
}

#[cfg(test)]
mod tests;
