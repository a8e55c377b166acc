//! Random choice of a run's interfaces and clients.

use ordo_client::proto::{
    DestinationConfig, FailureAction, FailurePolicy, InterfaceConfig, StageConfig,
};
use ordo_oracle::actors::{Outages, sub_seed};
use rand::RngExt;
use rand::rngs::StdRng;
use std::time::Duration;

/// The simulated time at which the outages of the workers' dependencies end.
const OUTAGES_UNTIL: Duration = Duration::from_secs(40);

/// The interfaces and clients of a run.
#[derive(Debug)]
pub struct Shape {
    /// Names and configurations of the interfaces.
    pub interfaces: Vec<(String, InterfaceConfig)>,
    /// If set, the cluster begins at feature level 2, and its first leader raises it to the floor. An operator raises it
    /// to the latest level after this time.
    pub level_raised_after: Option<Duration>,
    /// Reduced work budgets, as (steps per entry, steps per command), or `None` for the production budgets.
    pub steps: Option<(u64, u64)>,
    /// The lease duration of all stages.
    pub lease: Duration,
    /// Whether producers send as fast as they can, into small windows.
    pub rush: bool,
    /// The number of messages that a producer sends per process lifetime.
    pub messages: u64,
    /// Number of producers.
    pub producers: u32,
    /// Number of workers.
    pub workers: u32,
    /// The number of consumers. A second consumer is a standby.
    pub consumers: u32,
    /// If set, one additional worker serves only the interfaces with this name prefix, which may match none.
    pub narrow: Option<String>,
    /// Whether one worker takes assignments and never reports.
    pub stalled: bool,
    /// The periods in which a dependency of the workers is unavailable, if any.
    pub outages: Option<Outages>,
    /// Whether one worker and one consumer, possibly the only ones, constantly disconnect and reconnect.
    pub restless: bool,
    /// Whether one interface is repeatedly created and deleted.
    pub short_lived: bool,
    /// Whether one producer builds multipart orders.
    pub orders: bool,
    /// Whether the run has a misbehaving producer, worker and consumer, in that order.
    pub rogues: [bool; 3],
    /// Whether some stages are chained. Workers then mark each execution, so that consumers can tell repeated
    /// executions apart.
    pub chains: bool,
    /// Whether the canary runs: a client that sends and receives continuously, to show whether the cluster delivers.
    pub canary: bool,
    /// Whether the interface of the canary (the client whose steady traffic shows whether the cluster works) has
    /// stages. The canary is then also their worker.
    pub canary_has_stage: bool,
}

impl Shape {
    /// Draws a run's interfaces and clients. `interfaces` overrides the number of interfaces.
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
        let interfaces = (0..interfaces.unwrap_or(drawn))
            .map(|at| {
                let mut config = interface(rng, lease, rush);
                if level_raised_after.is_some() {
                    config.destinations.iter_mut().for_each(prevent_look_ahead);
                }
                (format!("lane/{at}"), config)
            })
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

    /// In two seeds out of five, chains about three quarters of the stages that can be chained. This draws nothing from
    /// the run's random generator, so the runs of the other seeds are unaffected.
    pub fn chain_stages(&mut self, seed: u64) {
        self.chains = matches!(seed % 5, 0 | 4);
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

/// Draws an interface's configuration.
fn interface(rng: &mut StdRng, lease: Duration, rush: bool) -> InterfaceConfig {
    let lease_ms = u32::try_from(lease.as_millis()).expect("a few seconds");
    let stages = (0..rng.random_range(0..=3)).map(|at| StageConfig {
        on_reject: None,
        name: format!("stage{at}"),
        max_attempts: rng.random_range(1..=4),
        max_losses: rng.random_range(2..=4),
        lease_ms,
        backoff_ms: rng.random_range(10..200),
        backoff_ms_max: 1_000,
        // The limit is longer than any deliberately slow work takes.
        work_ms_max: match lease_ms % 4 {
            0 => 3 * lease_ms,
            _ => 0,
        },
        // The deadline allows one deferral, but not three with the time between them.
        deadline_ms: match rng.random_range(0..4) {
            0 => rng.random_range(1_000..4_000),
            _ => 0,
        },
        pause_ms_max: rng.random_range(200..3_000),
        chained: None,
    });
    let stages = stages.collect();
    let destinations = (0..rng.random_range(1..=2)).map(|at| destination(rng, at));
    let destinations = destinations.collect();
    let hold_key = rng.random_range(0..3) == 0;
    InterfaceConfig {
        stages,
        destinations,
        // A small window fills up at times. 0 selects the default.
        window: match rng.random_range(0..3) {
            0 => rng.random_range(4..60),
            _ if rush => rng.random_range(4..30),
            _ => 0,
        },
        // Keep the default backlog if keys are held, because all messages of a held key re-enter at once and must fit.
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
        keep_original: Some(true),
        ..InterfaceConfig::default()
    }
}

fn destination(rng: &mut StdRng, at: u32) -> DestinationConfig {
    let mut sometimes = |one_in| rng.random_ratio(1, one_in);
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

/// Keeps a destination from stepping over its head between the raise of the feature level, which turns on the circuit
/// breaker and the limit on losses, and the update that turns the breaker off again.
fn prevent_look_ahead(destination: &mut DestinationConfig) {
    destination.max_attempts = 1;
    destination.max_losses.get_or_insert(100);
}

/// Draws a failure policy. In one of `one_in` cases the policy makes later messages wait behind a failure. Otherwise
/// returns `None` for the default.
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
