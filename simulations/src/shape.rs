//! Random choice of a run's interfaces and clients.

use ordo_client::proto::{
    DestinationConfig, FailureAction, FailurePolicy, InterfaceConfig, StageConfig,
};
use ordo_oracle::actors::{Outages, sub_seed};
use rand::RngExt;
use rand::rngs::StdRng;
use std::time::Duration;

/// Time after which everything that workers need is available.
const OUTAGES_UNTIL: Duration = Duration::from_secs(40);

/// The interfaces and clients of a run.
#[derive(Debug)]
pub struct Shape {
    /// Names and configurations of the interfaces.
    pub interfaces: Vec<(String, InterfaceConfig)>,
    /// The cluster begins at feature level 2, and an operator raises the level from this time on.
    pub level_raised_after: Option<Duration>,
    /// Steps of long work that an entry and a command may take, if far fewer than in production.
    pub steps: Option<(u64, u64)>,
    /// Lease of all stages.
    pub lease: Duration,
    /// Producers send as fast as they can, into small windows.
    pub rush: bool,
    /// Messages in one producer's life.
    pub messages: u64,
    /// Number of producers.
    pub producers: u32,
    /// Number of workers.
    pub workers: u32,
    /// Number of consumers: the second waits in line.
    pub consumers: u32,
    /// Prefix of the interfaces that one additional worker serves; there may be none.
    pub narrow: Option<String>,
    /// One worker takes assignments and never reports.
    pub stalled: bool,
    /// When something that workers need is unavailable.
    pub outages: Option<Outages>,
    /// One worker and one consumer, which may be the only ones, come and go at every step.
    pub restless: bool,
    /// One interface is created and deleted again and again.
    pub short_lived: bool,
    /// One producer builds orders from parts.
    pub orders: bool,
    /// Presence of a rogue producer, a rogue worker and a rogue consumer.
    pub rogues: [bool; 3],
    /// Stages are chained, and their results differ between runs.
    pub chains: bool,
    /// One client sends and receives all the time, which shows whether the cluster delivers.
    pub canary: bool,
    /// That client also processes its messages in a stage.
    pub canary_has_stage: bool,
}

impl Shape {
    /// Draws a run's shape, with `interfaces` interfaces if given.
    pub fn draw(rng: &mut StdRng, interfaces: Option<u32>) -> Self {
        let lease = Duration::from_millis(rng.random_range(800..4_000));
        let rush = rng.random_range(0..5) == 0;
        let drawn = match rng.random_range(0..10) {
            0 => rng.random_range(20..=60),
            _ => rng.random_range(1..=4),
        };
        let level_raised_after = rng
            .random_bool(0.2)
            .then(|| Duration::from_millis(rng.random_range(2_000..45_000)));
        let is_latest = level_raised_after.is_none();
        let interfaces = (0..interfaces.unwrap_or(drawn))
            .map(|at| (format!("lane/{at}"), interface(rng, lease, rush, is_latest)))
            .collect();
        Self {
            interfaces,
            level_raised_after,
            steps: rng
                .random_bool(0.3)
                .then(|| (rng.random_range(4..40), rng.random_range(1..4))),
            lease,
            rush,
            messages: if rush {
                rng.random_range(500..2_000)
            } else {
                rng.random_range(50..700)
            },
            producers: rng.random_range(1..=2),
            workers: rng.random_range(1..=3),
            consumers: rng.random_range(1..=2),
            narrow: match rng.random_range(0..6) {
                0 => Some("lane/1".to_owned()),
                1 => Some("nobody/".to_owned()),
                _ => None,
            },
            stalled: rng.random_range(0..4) == 0,
            outages: rng.random_bool(0.4).then(|| Outages {
                every: Duration::from_millis(rng.random_range(4_000..15_000)),
                length: Duration::from_millis(rng.random_range(200..3_000)),
                until: OUTAGES_UNTIL,
            }),
            restless: rng.random_bool(0.3),
            short_lived: rng.random_bool(0.2),
            orders: rng.random_bool(0.5),
            rogues: [
                rng.random_bool(0.4),
                rng.random_bool(0.4),
                rng.random_bool(0.4),
            ],
            chains: false,
            canary: false,
            canary_has_stage: false,
        }
    }

    /// Chains three in four of the stages that can be, in two runs of five. The choice draws nothing from the run's
    /// generator, so the other runs do not depend on it.
    pub fn chain_stages(&mut self, seed: u64) {
        self.chains = matches!(seed % 5, 0 | 4) && self.level_raised_after.is_none();
        if !self.chains {
            return;
        }
        for (name, config) in &mut self.interfaces {
            for stage in config.stages.iter_mut().skip(1) {
                let choice = sub_seed(seed, &format!("{name} {}", stage.name));
                stage.chained = Some(!choice.is_multiple_of(4));
            }
        }
    }
}

/// Draws an interface; with the settings of the latest feature level only if the cluster begins there.
fn interface(rng: &mut StdRng, lease: Duration, rush: bool, is_latest: bool) -> InterfaceConfig {
    let lease_ms = u32::try_from(lease.as_millis()).expect("a few seconds");
    let stages = (0..rng.random_range(0..=3)).map(|at| StageConfig {
        on_reject: None,
        name: format!("stage{at}"),
        max_attempts: rng.random_range(1..=4),
        max_losses: rng.random_range(2..=4),
        lease_ms,
        backoff_ms: rng.random_range(10..200),
        backoff_ms_max: 1_000,
        // Longer than any deliberately slow work.
        work_ms_max: match lease_ms % 4 {
            0 => 3 * lease_ms,
            _ => 0,
        },
        // Longer than one deferral, and shorter than three with what is between them.
        deadline_ms: match rng.random_range(0..4) {
            0 => rng.random_range(1_000..4_000),
            _ => 0,
        },
        pause_ms_max: rng.random_range(200..3_000),
        chained: None,
    });
    let stages = stages.collect();
    let destinations = (0..rng.random_range(1..=2)).map(|at| destination(rng, at, is_latest));
    let destinations = destinations.collect();
    let hold_key = rng.random_range(0..3) == 0;
    InterfaceConfig {
        stages,
        destinations,
        // Small windows are full at times; 0 is the default.
        window: match rng.random_range(0..3) {
            0 => rng.random_range(4..60),
            _ if rush => rng.random_range(4..30),
            _ => 0,
        },
        // All messages of a held key come again at once, and must fit.
        backlog: match rng.random_range(0..4) {
            0 if !hold_key => rng.random_range(20..200),
            _ => 0,
        },
        dedup_messages: match rng.random_range(0..3) {
            0 => rng.random_range(1_000..2_000),
            _ => 0,
        },
        on_failure: policy(rng, 3),
        halt_after_failures: match rng.random_range(0..6) {
            0 => rng.random_range(2..6),
            _ => 0,
        },
        hold_key,
        keep_payload_hours: match rng.random_range(0..2) {
            0 => 24,
            _ => 0,
        },
        keep_original: is_latest.then_some(true),
        ..InterfaceConfig::default()
    }
}

fn destination(rng: &mut StdRng, at: u32, is_latest: bool) -> DestinationConfig {
    let mut sometimes = |one_in| is_latest && rng.random_ratio(1, one_in);
    let holds_keys = sometimes(3);
    let counts_losses = sometimes(4);
    let halts = sometimes(5);
    DestinationConfig {
        on_reject: None,
        name: format!("out{at}"),
        max_attempts: rng.random_range(1..=4),
        max_in_flight: rng.random_range(1..200),
        on_failure: if holds_keys {
            Some(FailurePolicy {
                action: FailureAction::HoldKey.into(),
                hold_ms: 0,
            })
        } else {
            policy(rng, 5)
        },
        max_losses: counts_losses.then(|| rng.random_range(1..=3)),
        halt_after_failures: halts.then(|| rng.random_range(1..=3)),
    }
}

/// Draws what a failure does to those behind it: in one of `one_in` cases they wait.
fn policy(rng: &mut StdRng, one_in: u32) -> Option<FailurePolicy> {
    let action = match rng.random_range(0..one_in * 4) {
        0 | 1 => FailureAction::Hold,
        2 => FailureAction::HoldThenHalt,
        3 => FailureAction::Halt,
        _ => return None,
    };
    let holds = matches!(action, FailureAction::Hold | FailureAction::HoldThenHalt);
    Some(FailurePolicy {
        action: action.into(),
        hold_ms: if holds {
            rng.random_range(4_000..12_000)
        } else {
            0
        },
    })
}
