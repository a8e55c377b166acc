//! Measures how long the head message of each stage pipeline and destination has not moved, whatever the cause, and how
//! long each stage and receiver has had old messages.
//!
//! Every node samples its own state, so neither an election nor a client's reconnect resets these timers. A head is
//! *due* unless it waits on purpose, as under a hold, and such a wait only pauses its timer. A node without an earlier
//! sample, as after its start, begins from the last progress that the state records.
//!
//! Lateness is timed for each stage or receiver, not for each interface. If a receiver of 25,000 quiet interfaces is
//! five and a half minutes behind, each message is late for only 30 s, but the receiver always has late messages.

use super::delays::{
    HeadDelay, HeadMessage, SampledTimes, dependency_at, heads, waits_for_deferral,
};
use super::hangs::{SilenceSampler, Silences};
use crate::config::StatusConfig;
use crate::fixed_map::FixedMap;
use crate::leader::LeaderView;
use ordo_core::{DependencyId, Interface, InterfaceId, Sequence};
use std::sync::Arc;

/// Lateness is reported once a stage or receiver has had messages older than `late_after_ms` for `late_after_ms`
/// divided by this number: by default, for a minute.
const FURTHER_DIVISOR: u64 = 5;
/// How long a stage or receiver counts as making progress after it has finished a head message.
const MOVING_MS: u64 = 60_000;

/// One sample of how long head messages have waited, from which stuck and late messages are detected.
pub(crate) struct Standstills {
    late_after_ms: u64,
    /// The time of this sample of head messages on a monotonic clock, in milliseconds. `late_since`, `moved_at` and
    /// `moved_slowly_at` use the same clock.
    at_ms: u64,
    /// For each stage or receiver, the time since which every sample has found a head message that is older than
    /// `late_after_ms` and is not waiting on purpose.
    late_since: FixedMap<DependencyId, u64>,
    /// When each stage or receiver last finished a head message.
    moved_at: FixedMap<DependencyId, u64>,
    /// When each stage or receiver last finished a head message that had waited for at least half of `late_after_ms`.
    moved_slowly_at: FixedMap<DependencyId, u64>,
    /// The interfaces with waiting messages. `None` until an interface has been sampled.
    interfaces: Option<FixedMap<InterfaceId, SampledHeads>>,
    pub(super) silences: Silences,
}

/// The sampled head messages of one interface.
struct SampledHeads {
    heads: Vec<TimedHead>,
    watermark: Sequence,
    since_deferral_ms: u64,
}

struct TimedHead {
    head: HeadMessage,
    /// Milliseconds for which this message has been at the head, not counting intended waits such as a pause, a hold or
    /// a deferral.
    still_ms: u64,
    released_ms: u64,
    /// The message's age in milliseconds, and the stage or receiver that has delayed it most; `None` during an intended
    /// wait, such as a pause, a hold or a deferral.
    delay: Option<(u64, DependencyId)>,
}

/// Builds the next sample of the head messages' waiting times from the previous one, one interface at a time.
pub(crate) struct StandstillSampler {
    earlier: Arc<Standstills>,
    /// Milliseconds since the previous sample.
    elapsed_ms: u64,
    /// True if this node was caught up at the previous sample, so that any message that has moved did so since then.
    has_watched: bool,
    silences: SilenceSampler,
    sample: Standstills,
}

impl Default for Standstills {
    fn default() -> Self {
        Self::new(&StatusConfig::default())
    }
}

impl Standstills {
    pub(crate) fn new(config: &StatusConfig) -> Self {
        Self {
            late_after_ms: config.late_after_ms,
            at_ms: 0,
            late_since: FixedMap::default(),
            moved_at: FixedMap::default(),
            moved_slowly_at: FixedMap::default(),
            interfaces: None,
            silences: Silences::default(),
        }
    }

    /// Returns the head messages that are not waiting on purpose and have not moved for `late_after_ms`, each with that
    /// time in milliseconds. A head is left out if its stage or receiver is finishing other messages after long waits,
    /// which shows that the head is only queued.
    pub(super) fn stuck_heads(
        &self,
        interface: &Interface,
        view: &LeaderView<'_>,
    ) -> impl Iterator<Item = (HeadMessage, u64)> {
        heads(interface).filter_map(|(head, is_due)| {
            let still_ms = match self.interfaces {
                Some(_) => self.still_ms(interface.id, head)?,
                None => recorded_still_ms(head, interface, view),
            };
            let dependency = dependency_at(interface, head.place);
            let is_queued = self.moved_slowly_at.contains_key(&dependency);
            (is_due && still_ms >= self.late_after_ms && !is_queued).then_some((head, still_ms))
        })
    }

    /// Returns the head messages that are not waiting on purpose and are older than `late_after_ms`, if the stage or
    /// receiver that delayed them has had such old heads for long enough.
    pub(super) fn late_heads(
        &self,
        interface: &Interface,
        view: &LeaderView<'_>,
    ) -> impl Iterator<Item = (HeadMessage, HeadDelay)> {
        let due = heads(interface).filter(|(_, is_due)| *is_due);
        due.filter_map(|(head, _)| {
            let delay = head.delay(interface, view, self.sampled_times(interface, head, 0))?;
            let since_ms = self
                .late_since
                .get(&dependency_at(interface, delay.place))?;
            let has_lasted = self.at_ms - since_ms >= self.late_after_ms / FURTHER_DIVISOR;
            (delay.age_ms >= self.late_after_ms && has_lasted).then_some((head, delay))
        })
    }

    /// True if a stage or receiver has recently finished a head message.
    pub(super) fn is_moving(&self, dependency: DependencyId) -> bool {
        self.moved_at.contains_key(&dependency)
    }

    fn sampled_heads(&self, interface: InterfaceId) -> Option<&SampledHeads> {
        self.interfaces.as_ref()?.get(&interface)
    }

    fn still_ms(&self, interface: InterfaceId, head: HeadMessage) -> Option<u64> {
        let mut heads = self.sampled_heads(interface)?.heads.iter();
        Some(heads.find(|timed| timed.head == head)?.still_ms)
    }

    /// Returns the times that this sample has recorded for a head message, as of `elapsed_ms` after the sample was
    /// taken.
    fn sampled_times(
        &self,
        interface: &Interface,
        head: HeadMessage,
        elapsed_ms: u64,
    ) -> SampledTimes {
        let watched = self.sampled_heads(interface.id);
        let released = watched.filter(|watched| head.sequence <= watched.watermark);
        let mut earlier_heads = released.into_iter().flat_map(|watched| &watched.heads);
        let earlier = earlier_heads.find(|timed| timed.head.place == head.place);
        let since_deferral_ms = if waits_for_deferral(interface) {
            0
        } else {
            watched.map_or(u64::MAX, |watched| {
                watched.since_deferral_ms.saturating_add(elapsed_ms)
            })
        };
        let released_ms = earlier.map_or(0, |timed| timed.released_ms);
        SampledTimes {
            released_ms: released_ms.saturating_add(elapsed_ms),
            since_deferral_ms,
        }
    }
}

impl StandstillSampler {
    pub(crate) fn new(earlier: Arc<Standstills>, elapsed_ms: u64, has_watched: bool) -> Self {
        let at_ms = earlier.at_ms + elapsed_ms;
        let within = |times: &FixedMap<DependencyId, u64>, kept_ms: u64| {
            let mut times = times.clone();
            times.retain(|_, then_ms| at_ms - *then_ms < kept_ms);
            times
        };
        let sample = Standstills {
            late_after_ms: earlier.late_after_ms,
            at_ms,
            late_since: FixedMap::default(),
            moved_at: within(&earlier.moved_at, MOVING_MS),
            moved_slowly_at: within(&earlier.moved_slowly_at, earlier.late_after_ms),
            interfaces: None,
            silences: Silences::default(),
        };
        Self {
            silences: SilenceSampler::new(&earlier.silences, has_watched.then_some(elapsed_ms)),
            earlier,
            elapsed_ms,
            has_watched,
            sample,
        }
    }

    pub(crate) fn add(&mut self, interface: &Interface, view: &LeaderView<'_>) {
        self.silences.add(&self.earlier.silences, interface, view);
        let mut watched = SampledHeads {
            heads: Vec::new(),
            watermark: interface.watermark,
            since_deferral_ms: u64::MAX,
        };
        for (head, is_due) in heads(interface) {
            let mut observed = self.earlier.sampled_times(interface, head, self.elapsed_ms);
            if !self.has_watched {
                observed.released_ms = u64::MAX;
            }
            watched.since_deferral_ms = observed.since_deferral_ms;
            let still_ms = match self.earlier.still_ms(interface.id, head) {
                Some(ms) if is_due => ms + self.elapsed_ms,
                Some(ms) => ms,
                None if self.has_watched || !is_due => 0,
                None => recorded_still_ms(head, interface, view),
            };
            let delay = if is_due {
                head.delay(interface, view, observed)
            } else {
                None
            };
            watched.heads.push(TimedHead {
                head,
                still_ms,
                released_ms: observed.released_ms,
                delay: delay.map(|delay| (delay.age_ms, dependency_at(interface, delay.place))),
            });
        }
        self.time_dependencies(interface.id, &watched.heads);
        let interfaces = self.sample.interfaces.get_or_insert_default();
        if !watched.heads.is_empty() {
            interfaces.insert(interface.id, watched);
        }
    }

    /// Completes the sample, after all interfaces have been added.
    pub(crate) fn finish(self, view: &LeaderView<'_>) -> Standstills {
        let earlier = &self.earlier;
        Standstills {
            silences: self
                .silences
                .finish(&earlier.silences, earlier.late_after_ms, view),
            ..self.sample
        }
    }

    fn time_dependencies(&mut self, interface: InterfaceId, heads: &[TimedHead]) {
        let sample = &mut self.sample;
        for (age_ms, dependency) in heads.iter().filter_map(|timed| timed.delay) {
            if age_ms >= sample.late_after_ms {
                let since_ms = self.earlier.late_since.get(&dependency).copied();
                let since_ms = since_ms.unwrap_or(sample.at_ms);
                sample.late_since.insert(dependency, since_ms);
            }
        }
        let earlier = self.earlier.sampled_heads(interface).into_iter();
        let moved = earlier
            .flat_map(|watched| &watched.heads)
            .filter(|earlier| heads.iter().all(|timed| timed.head != earlier.head));
        for (age_ms, dependency) in moved.filter_map(|timed| timed.delay) {
            sample.moved_at.insert(dependency, sample.at_ms);
            if 2 * age_ms >= sample.late_after_ms {
                sample.moved_slowly_at.insert(dependency, sample.at_ms);
            }
        }
    }
}

fn recorded_still_ms(head: HeadMessage, interface: &Interface, view: &LeaderView<'_>) -> u64 {
    head.due_ms(interface, view)
        .map_or(0, |due_ms| view.wall_time.0.saturating_sub(due_ms))
}
