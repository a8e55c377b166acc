//! The seed's random choices for the outages scenario: the simulated interfaces, their shared dependency, and the
//! incident that affects them.

use super::record::SiteMessageKind;
use crate::bugs::{self, Bug};
use ordo_client::proto::{DestinationConfig, InterfaceConfig, OnReject, StageConfig};
use rand::RngExt;
use rand::rngs::StdRng;
use std::ops::Range;

/// The index of the bystander: the interface with a separate dependency, which never breaks.
pub const BYSTANDER: usize = 0;
/// The index of the interface with `max_attempts = 1`.
pub const ONE_ATTEMPT: usize = 1;
/// The index of the first ordinary interface, which is the busiest and receives the bursts of bad messages.
pub const BUSIEST: usize = 2;
/// The default of `breaker_failures`.
pub const FAILURES: usize = 5;
/// The number of messages behind the head that a look-ahead tries at least.
pub const LOOK_AHEAD_MIN: usize = 4;
/// The number of messages behind the head that a look-ahead tries at most.
pub const LOOK_AHEAD_MAX: usize = 20;
/// The default of `max_attempts`.
pub const ATTEMPTS: u32 = 3;

/// The kind of shared dependency that breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependency {
    Stage,
    /// A stage whose workers subscribe by interface prefix. The bystander interface, which the outage must not affect,
    /// has a stage of the same name under another prefix.
    StageWithPrefix,
    /// A receiver that two consumers identify by name. One of these consumers also serves the bystander interface,
    /// which the outage must not affect.
    NamedReceiver,
    UnnamedReceiver,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SiteTraffic {
    /// Twelve messages a second over many interfaces.
    Busy,
    /// A message every few seconds over several interfaces.
    Quiet,
    /// A message a minute over three interfaces.
    Sparse,
    /// Two messages a second on one interface.
    Single,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// A total outage, in which no message passes the dependency.
    Whole,
    /// A partial outage, in which only the 30% of messages that are `Cached` pass.
    Partial,
    /// The dependency works, and one interface gets this many bad messages at once.
    Burst(usize),
    /// A batch of messages arrives at once, with no traffic after it. Up to a tenth of the batch is bad.
    Batch(Batch),
    /// Some messages are invalid, and their rejections are final. For a while, a faulty software release rejects all
    /// messages, or a receiver refuses them.
    FinalRejections,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    pub messages: usize,
    pub layout: BadMessageLayout,
    /// Whether the batch arrives during an outage, and so becomes a backlog.
    pub is_backlog: bool,
    /// The number of assignments that each worker processes concurrently.
    pub concurrency: u32,
    /// The minimum and maximum processing time of a valid message.
    pub work_ms: (u64, u64),
    /// The processing time of a bad message.
    pub fail_ms: u64,
}

/// The placement of the bad messages within a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadMessageLayout {
    /// Each message is bad with a probability of one in this many.
    Scattered(u32),
    /// The index (0 to 9) of the one tenth of the batch whose messages are all bad. Only used for stages, since a
    /// look-ahead does not reach the messages behind such a block.
    Block(usize),
}

impl Batch {
    fn draw(rng: &mut StdRng, dependency: Dependency) -> Self {
        let (messages, layout) = match rng.random_range(0..4) {
            0 if dependency.is_stage() => (1_000, BadMessageLayout::Block(one_of(rng, &[0, 4, 8]))),
            1 if dependency.is_stage() => {
                (3_000, BadMessageLayout::Scattered(one_of(rng, &[10, 100])))
            }
            _ => (600, BadMessageLayout::Scattered(one_of(rng, &[10, 10, 30]))),
        };
        let concurrency = one_of(rng, &[4, 64, 2_000]);
        let is_scattered = matches!(layout, BadMessageLayout::Scattered(_));
        let (work_ms, fail_ms) = match rng.random_range(0..3) {
            _ if !dependency.is_stage() || concurrency == 4 => ((0, 20), 0),
            // Two timings that resemble an outage: slow failures that arrive after all successes, and quick failures
            // that arrive long before any success.
            0 if is_scattered => ((0, 400), 1_500),
            1 if is_scattered && concurrency > 64 => ((8_000, 12_000), 0),
            _ => ((0, 400), 0),
        };
        Self {
            messages,
            layout,
            is_backlog: is_scattered && rng.random_ratio(1, 3),
            concurrency,
            work_ms,
            fail_ms,
        }
    }
}

/// The result that a worker or consumer gives for a message that does not pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    Retry,
    /// The application's own rejection, which is believed.
    Reject,
    /// A receiver's bare refusal, such as AR, which it also sends in an outage.
    Refuse,
    Unavailable,
    /// The process that has the message ends.
    Crash,
}

#[derive(Debug)]
pub struct Plan {
    pub dependency: Dependency,
    pub traffic: SiteTraffic,
    pub incident: Incident,
    pub outage_symptom: Symptom,
    pub bad_symptom: Symptom,
    /// The pause that workers and consumers ask for during an outage.
    pub after_ms: u64,
    pub relapses: bool,
    /// Whether traffic stops before the incident ends, so that no new message can show that the dependency works again.
    pub is_night: bool,
    /// Whether some tries that begin just before the outage succeed only after the outage has begun.
    pub has_stragglers: bool,
    /// Whether consumers attach the receiver's reply to their answers.
    pub has_replies: bool,
    /// Whether the receiver stores its position with each message, and acknowledges whatever is not beyond it.
    pub stores_positions: bool,
    /// Whether a stage in front of the receiver filters some messages, which puts skip markers between the others.
    pub has_filter: bool,
    /// Whether consumers run a process for each message, whose crash they report.
    pub runs_children: bool,
    pub has_elections: bool,
    pub has_restarts: bool,
}

fn one_of<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    values[rng.random_range(0..values.len())]
}

impl Dependency {
    pub fn is_stage(self) -> bool {
        matches!(self, Self::Stage | Self::StageWithPrefix)
    }
}

impl Plan {
    pub(super) fn draw(rng: &mut StdRng) -> Self {
        use Dependency::{NamedReceiver, Stage, StageWithPrefix, UnnamedReceiver};
        use SiteTraffic::{Busy, Quiet, Single, Sparse};
        use Symptom::{Crash, Refuse, Reject, Retry, Unavailable};
        let dependency = one_of(
            rng,
            &[Stage, StageWithPrefix, NamedReceiver, UnnamedReceiver],
        );
        let is_stage = dependency.is_stage();
        let traffic = one_of(rng, &[Busy, Quiet, Sparse, Single, Single]);
        let (incident, traffic) = match rng.random_range(0..10) {
            0 | 1 => (Incident::Partial, Busy),
            2 if dependency.is_stage() => (Incident::Burst(one_of(rng, &[30, 100, 500])), Busy),
            2 => (Incident::Burst(30), Busy),
            3 => (Incident::Burst(12), Quiet),
            _ => (Incident::Whole, traffic),
        };
        let refusal = if is_stage { Retry } else { Refuse };
        // Programs crash only in a total outage, since each crash stops the other messages for seconds.
        let crash = if incident == Incident::Whole {
            Crash
        } else {
            Retry
        };
        let mut plan = Self {
            dependency,
            traffic,
            incident,
            outage_symptom: one_of(rng, &[Retry, refusal, refusal, Unavailable, crash]),
            bad_symptom: one_of(rng, &[Retry, refusal, refusal, Reject, crash]),
            after_ms: one_of(rng, &[1_000, 1_000, 5_000, 25_000]),
            relapses: rng.random_ratio(1, 3),
            is_night: rng.random_ratio(1, 3),
            has_stragglers: rng.random(),
            has_replies: rng.random(),
            stores_positions: !is_stage && rng.random(),
            has_filter: !is_stage && rng.random_ratio(1, 3),
            runs_children: !is_stage && rng.random(),
            has_elections: rng.random(),
            has_restarts: !is_stage && rng.random(),
        };
        match rng.random_range(0..10) {
            0..3 => {
                let batch = Batch::draw(rng, dependency);
                plan.incident = Incident::Batch(batch);
                if plan.bad_symptom == Crash {
                    plan.bad_symptom = Retry;
                }
                // After a crash, the messages in flight are tried one at a time, which takes too long for a large batch.
                if plan.outage_symptom == Crash
                    && !(batch.is_backlog && batch.messages <= 600 && batch.work_ms.0 == 0)
                {
                    plan.outage_symptom = Retry;
                }
                plan.traffic = one_of(rng, &[Busy, Single]);
                plan.after_ms = 1_000;
                plan.has_stragglers = false;
            }
            3 => {
                plan.incident = Incident::FinalRejections;
                plan.traffic = Busy;
                plan.outage_symptom = if is_stage {
                    Reject
                } else {
                    one_of(rng, &[Reject, Refuse])
                };
                plan.bad_symptom = Retry;
                plan.has_stragglers = false;
            }
            _ => {}
        }
        plan
    }

    pub fn has_crashes(&self) -> bool {
        [self.outage_symptom, self.bad_symptom].contains(&Symptom::Crash)
    }

    pub fn has_stage(&self) -> bool {
        self.dependency.is_stage() || self.has_filter
    }

    /// Returns the symptom of an interface's bad messages. The bystander's programs never crash.
    pub(super) fn bad_symptom_on(&self, interface: usize) -> Symptom {
        match self.bad_symptom {
            Symptom::Crash if interface == BYSTANDER => Symptom::Retry,
            symptom => symptom,
        }
    }

    /// Returns how long a failing try of a message takes.
    pub(super) fn failing_ms(&self, kind: SiteMessageKind) -> u64 {
        match self.incident {
            Incident::Batch(batch) if kind == SiteMessageKind::Bad => batch.fail_ms,
            _ => 0,
        }
    }

    /// Returns the indexes of the ordinary interfaces, which exclude `BYSTANDER` and `ONE_ATTEMPT`.
    pub fn interfaces(&self) -> Range<usize> {
        let count = match self.traffic {
            SiteTraffic::Busy => 60,
            SiteTraffic::Quiet => 12,
            SiteTraffic::Sparse => 3,
            SiteTraffic::Single => 1,
        };
        BUSIEST..BUSIEST + count
    }

    /// Returns the mean time between two messages of the background traffic.
    pub fn interval_ms(&self) -> u64 {
        match self.traffic {
            SiteTraffic::Busy => 83,
            SiteTraffic::Quiet => 2_500,
            SiteTraffic::Sparse => 60_000,
            SiteTraffic::Single => 500,
        }
    }

    pub(super) fn stage(&self, interface: usize) -> &'static str {
        if interface == BYSTANDER && self.dependency == Dependency::Stage {
            "check"
        } else {
            "enrich"
        }
    }

    /// Returns an interface's configuration, which leaves everything to the defaults that the incident is not about.
    pub(super) fn config(&self, interface: usize) -> InterfaceConfig {
        let max_attempts = u32::from(interface == ONE_ATTEMPT);
        let has_rejections = self.incident == Incident::FinalRejections;
        let on_reject = (has_rejections && !bugs::has(Bug::FinalRejectionsOff))
            .then_some(OnReject::Final.into());
        let stage = self.has_stage().then(|| StageConfig {
            on_reject,
            name: self.stage(interface).to_owned(),
            max_attempts,
            ..StageConfig::default()
        });
        InterfaceConfig {
            stages: stage.into_iter().collect(),
            destinations: vec![DestinationConfig {
                name: "default".to_owned(),
                max_attempts,
                on_reject,
                ..DestinationConfig::default()
            }],
            breaker_failures: bugs::has(Bug::BreakerOff).then_some(0),
            hold_key: has_rejections,
            ..InterfaceConfig::default()
        }
    }
}

pub(super) fn prefix_of(interface: usize) -> &'static str {
    if interface == BYSTANDER {
        "south/"
    } else {
        "north/"
    }
}

pub(super) fn name_of(interface: usize) -> String {
    format!("{}{interface}", prefix_of(interface))
}

pub(super) fn number_of(name: &str) -> usize {
    let number = name.split_once('/').and_then(|(_, it)| it.parse().ok());
    number.expect("every interface's name ends with its number")
}
