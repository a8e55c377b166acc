//! What a seed decides about the site and its incident.

use crate::bugs::{self, Bug};
use ordo_client::proto::{DestinationConfig, InterfaceConfig, StageConfig};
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
        Self {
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
        }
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
        let stage = self.dependency.is_stage().then(|| StageConfig {
            name: self.stage(interface).to_owned(),
            max_attempts,
            ..StageConfig::default()
        });
        InterfaceConfig {
            stages: stage.into_iter().collect(),
            destinations: vec![DestinationConfig {
                name: "default".to_owned(),
                max_attempts,
                ..DestinationConfig::default()
            }],
            breaker_failures: (!bugs::has(Bug::BreakerOff)).then_some(FAILURES as u32),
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
