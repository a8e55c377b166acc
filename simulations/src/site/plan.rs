//! What a seed decides about the site and its incident.

use crate::bugs::{self, Bug};
use ordo_client::proto::{DestinationConfig, InterfaceConfig, OnReject, StageConfig};
use rand::RngExt;
use rand::rngs::StdRng;
use std::ops::Range;

/// The interface that has a dependency of its own, which never breaks.
pub const BYSTANDER: usize = 0;
/// The interface with `max_attempts = 1`.
pub const ONE_ATTEMPT: usize = 1;
/// The first of the ordinary interfaces. It is the busiest, and gets the bursts.
pub const BUSIEST: usize = 2;
/// The setting `breaker_failures`.
pub const FAILURES: usize = 5;
pub const ATTEMPTS: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependency {
    Stage,
    /// The bystander has a stage of the same name, whose workers have another prefix.
    StageWithPrefix,
    /// Two consumers name it, and one of them also serves the bystander.
    NamedReceiver,
    UnnamedReceiver,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// Twelve messages a second over many interfaces.
    Busy,
    /// A message every few seconds over several interfaces.
    Quiet,
    /// Two messages a second on one interface.
    Single,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// Nothing passes.
    Whole,
    /// The 30% of the messages that are cached pass.
    Partial,
    /// The dependency works, and one interface gets this many bad messages at once.
    Burst(usize),
    /// A batch arrives at once, and nothing after it. Up to a tenth of its messages are bad.
    Batch(Batch),
    /// Some messages are invalid, and their rejections are final. For a time, a faulty release rejects all messages.
    FinalRejections,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    pub messages: usize,
    pub layout: Layout,
    /// The batch arrives during an outage, and so becomes a backlog.
    pub is_backlog: bool,
    /// The assignments that a worker takes at once.
    pub concurrency: u32,
    /// The shortest and the longest time that a valid message takes.
    pub work_ms: (u64, u64),
    /// The time that a bad one takes.
    pub fail_ms: u64,
}

/// Where the bad messages of a batch are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// One in this many is bad, at random.
    Scattered(u32),
    /// A tenth of the batch is bad, beginning with this tenth. Only a stage can try the messages behind such a block.
    Block(usize),
}

impl Batch {
    fn draw(rng: &mut StdRng, dependency: Dependency) -> Self {
        let (messages, layout) = match rng.random_range(0..4) {
            0 if dependency.is_stage() => (1_000, Layout::Block(one_of(rng, &[0, 4, 8]))),
            1 if dependency.is_stage() => (3_000, Layout::Scattered(one_of(rng, &[10, 100]))),
            _ => (600, Layout::Scattered(one_of(rng, &[10, 10, 30]))),
        };
        let concurrency = one_of(rng, &[4, 64, 2_000]);
        let is_scattered = matches!(layout, Layout::Scattered(_));
        let (work_ms, fail_ms) = match rng.random_range(0..3) {
            _ if !dependency.is_stage() || concurrency == 4 => ((0, 20), 0),
            // Nothing passes after slow failures, and nothing passes for a while after quick ones.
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

/// What a program says about a message that does not pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    Retry,
    Reject,
    Unavailable,
}

#[derive(Debug)]
pub struct Plan {
    pub dependency: Dependency,
    pub traffic: Traffic,
    pub incident: Incident,
    pub outage_symptom: Symptom,
    pub bad_symptom: Symptom,
    /// The pause that programs ask for in an outage.
    pub after_ms: u64,
    pub relapses: bool,
    /// Traffic stops before the incident ends, so that no new message shows that the dependency works.
    pub is_night: bool,
    /// Some tries that begin just before the outage succeed after it has begun.
    pub has_stragglers: bool,
    /// Consumers pass on the receiver's replies.
    pub has_replies: bool,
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
        use Symptom::{Reject, Retry, Unavailable};
        let dependency = one_of(
            rng,
            &[Stage, StageWithPrefix, NamedReceiver, UnnamedReceiver],
        );
        let traffic = one_of(rng, &[Traffic::Busy, Traffic::Quiet, Traffic::Single]);
        let (incident, traffic) = match rng.random_range(0..10) {
            0 | 1 => (Incident::Partial, Traffic::Busy),
            2 if dependency.is_stage() => {
                (Incident::Burst(one_of(rng, &[30, 100, 500])), Traffic::Busy)
            }
            2 => (Incident::Burst(30), Traffic::Busy),
            3 => (Incident::Burst(12), Traffic::Quiet),
            _ => (Incident::Whole, traffic),
        };
        let mut plan = Self {
            dependency,
            traffic,
            incident,
            outage_symptom: one_of(rng, &[Retry, Retry, Reject, Reject, Unavailable]),
            bad_symptom: one_of(rng, &[Retry, Reject]),
            after_ms: one_of(rng, &[1_000, 1_000, 5_000, 25_000]),
            relapses: rng.random_ratio(1, 3),
            is_night: rng.random_ratio(1, 3),
            has_stragglers: rng.random(),
            has_replies: rng.random(),
            has_elections: rng.random(),
            has_restarts: !dependency.is_stage() && rng.random(),
        };
        match rng.random_range(0..10) {
            0..3 => {
                plan.incident = Incident::Batch(Batch::draw(rng, dependency));
                plan.traffic = one_of(rng, &[Traffic::Busy, Traffic::Single]);
                plan.after_ms = 1_000;
                plan.has_stragglers = false;
            }
            3 => {
                plan.incident = Incident::FinalRejections;
                plan.traffic = Traffic::Busy;
                plan.outage_symptom = Symptom::Reject;
                plan.bad_symptom = Symptom::Retry;
                plan.has_stragglers = false;
            }
            _ => {}
        }
        plan
    }

    /// The ordinary interfaces.
    pub fn interfaces(&self) -> Range<usize> {
        let count = match self.traffic {
            Traffic::Busy => 60,
            Traffic::Quiet => 12,
            Traffic::Single => 1,
        };
        BUSIEST..BUSIEST + count
    }

    /// Mean time between two messages.
    pub fn interval_ms(&self) -> u64 {
        match self.traffic {
            Traffic::Busy => 83,
            Traffic::Quiet => 2_500,
            Traffic::Single => 500,
        }
    }

    pub(super) fn stage(&self, interface: usize) -> &'static str {
        if interface == BYSTANDER && self.dependency == Dependency::Stage {
            "check"
        } else {
            "enrich"
        }
    }

    pub(super) fn config(&self, interface: usize) -> InterfaceConfig {
        let max_attempts = if interface == ONE_ATTEMPT {
            1
        } else {
            ATTEMPTS
        };
        let has_rejections = self.incident == Incident::FinalRejections;
        let on_reject = (has_rejections && !bugs::has(Bug::FinalRejectionsOff))
            .then_some(OnReject::Final.into());
        let stage = self.dependency.is_stage().then(|| StageConfig {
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
            breaker_failures: (!bugs::has(Bug::BreakerOff)).then_some(FAILURES as u32),
            keep_payload_hours: u32::from(has_rejections),
            keep_original: has_rejections.then_some(true),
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
