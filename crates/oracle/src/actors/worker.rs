//! The worker actor, which handles each message as the script in its payload says.

use std::sync::Arc;
use std::time::Duration;

use ordo_client::{Assignment, Cluster, ConfigError, Outcome, WorkError};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use super::script::{MessageScript, WorkOutcome};
use super::{
    RestartSchedule, random_duration_around, raw_work, runs, sleep_unless_stopped, sub_seed,
};
use crate::history::{EventBody, Traits};
use crate::name::{Digest, Name};
use crate::recorder::EventLog;

/// Mean delay that the worker requests in an `unavailable` report.
const PAUSE: Duration = Duration::from_millis(200);

/// Parameters of a worker actor.
#[derive(Clone, Debug)]
pub struct WorkerPlan {
    /// Seed for the worker's random choices.
    pub seed: u64,
    /// The stages to subscribe to.
    pub stages: Vec<Name>,
    /// Name prefix of the interfaces to work on.
    pub interface_prefix: String,
    /// Maximum number of concurrent assignments.
    pub concurrency: u32,
    /// Mean processing time of an assignment.
    pub pace: Duration,
    /// Processing time of a message whose script says `slow`. May exceed the lease.
    pub slow: Duration,
    /// True if the client library extends leases automatically. Otherwise some leases expire during slow work.
    pub extends: bool,
    /// When the worker disconnects and reconnects; `None` to stay connected.
    pub restarts: Option<RestartSchedule>,
    /// The periods in which the worker reports `unavailable`; `None` for no outages.
    pub outages: Option<Outages>,
    /// How long a clean shutdown waits for the last reports to reach a leader.
    pub drain_max: Duration,
    /// True if each completion sets a header that identifies that execution of the stage. Consumers use these headers
    /// to detect a message that mixes the results of different executions.
    pub marks_runs: bool,
}

/// A schedule of periodic outages, during which workers report `unavailable`. Each stage has its own phase, which is
/// the same for all workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outages {
    /// Time from the start of one outage to the start of the next.
    pub every: Duration,
    /// Duration of each outage.
    pub length: Duration,
    /// Time since the start of the run after which there are no more outages.
    pub until: Duration,
}

impl Outages {
    fn is_on(&self, stage: &Name, now: Duration) -> bool {
        let every = self.every.as_millis().max(1);
        let offset = u128::from(sub_seed(0, stage)) % every;
        now < self.until && (now.as_millis() + offset) % every < self.length.as_millis()
    }
}

impl WorkerPlan {
    /// Generates a random plan for these stages. `lease` is the stages' lease duration.
    pub fn draw(random: &mut StdRng, stages: &[Name], lease: Duration) -> Self {
        Self {
            seed: random.random(),
            stages: stages.to_vec(),
            interface_prefix: String::new(),
            concurrency: 1 << random.random_range(0..8),
            pace: Duration::from_millis(random.random_range(0..30)),
            slow: lease.mul_f64(random.random_range(0.5..2.0)),
            restarts: random
                .random_bool(0.5)
                .then(|| RestartSchedule::draw(random)),
            outages: None,
            drain_max: Duration::from_secs(30),
            extends: random.random_bool(0.5),
            marks_runs: false,
        }
    }
}

/// Runs a worker actor until `stop` is cancelled, and then drains it. If the cluster refuses the worker, the actor
/// reconnects.
///
/// # Errors
/// The client library rejects the plan's settings.
pub async fn work(
    cluster: Cluster,
    event_log: EventLog,
    plan: WorkerPlan,
    stop: CancellationToken,
) -> Result<(), ConfigError> {
    let mut random = StdRng::seed_from_u64(plan.seed);
    let shared = Arc::new(plan);
    let plan = &*shared;
    while !stop.is_cancelled() {
        let mut builder = cluster
            .worker()
            .name(&**event_log.actor())
            .interface_prefix(&plan.interface_prefix)
            .concurrency(plan.concurrency)
            .drain_max(plan.drain_max)
            .extend_max(if plan.extends {
                Duration::MAX
            } else {
                Duration::ZERO
            });
        for stage in &plan.stages {
            let shared = Arc::clone(&shared);
            let event_log = event_log.clone();
            builder = builder.stage(&**stage, move |assignment| {
                handle(Arc::clone(&shared), event_log.clone(), assignment)
            });
        }
        let mut worker = builder.start()?;
        let life = RestartSchedule::length(plan.restarts.as_ref(), &mut random);
        let ended = tokio::select! {
            biased;
            () = stop.cancelled() => false,
            ended = worker.ended() => {
                if let Err(WorkError::Config(error)) = ended {
                    return Err(error);
                }
                true
            }
            () = tokio::time::sleep(life) => {
                plan.restarts.is_some_and(|lives| lives.ends_abruptly(&mut random))
            }
        };
        if !ended {
            // Ignore a failed drain: the cluster reassigns the messages that were not reported.
            let _ = worker.drain().await;
        }
        let pause = plan
            .restarts
            .map_or(Duration::from_millis(100), |lives| lives.pause);
        sleep_unless_stopped(pause, &stop).await;
    }
    Ok(())
}

async fn handle(plan: Arc<WorkerPlan>, event_log: EventLog, assignment: Assignment) -> Outcome {
    let interface = Name::from(assignment.interface());
    let stage = Name::from(assignment.stage());
    let sequence = assignment.sequence();
    let turn = assignment.turn();
    event_log.record(EventBody::Assigned {
        interface: interface.clone(),
        sequence,
        message_id: assignment.message_id(),
        stage: stage.clone(),
        turn,
        attempts: assignment.attempts(),
        digest: Digest::of(assignment.payload()),
    });
    let traits = Traits::of(sequence, assignment.origin(), 0, assignment.key());
    let headers = assignment.headers().iter();
    let marks = runs::marks(sequence, headers.map(|it| (&*it.name, &*it.value)));
    // Record the origin and key only if no earlier stage has added its `run-` header to the message. Otherwise that
    // stage's worker has recorded them, and in a chain this assignment's key may never be committed.
    if marks.is_empty() {
        event_log.record_traits(&interface, sequence, traits);
    }
    let deferrals = assignment.deferrals();
    let state = assignment.defer_state();
    raw_work::record_defer_state(&event_log, &interface, sequence, &stage, deferrals, state);
    let orders = MessageScript::of(assignment.payload())
        .stages
        .remove(&stage);
    let slow = orders.is_some_and(|at| at.slow);
    let seed = sub_seed(plan.seed, &format!("{interface} {sequence} {stage} {turn}"));
    let mut random = StdRng::seed_from_u64(seed);
    let outages = plan.outages.as_ref();
    let is_down = outages.is_some_and(|outages| outages.is_on(&stage, event_log.now()));
    let time = if slow {
        plan.slow
    } else {
        random_duration_around(&mut random, plan.pace)
    };
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
    // `is_down` was sampled before the sleep. Work that began before an outage can thus complete during it, and an
    // `unavailable` report can arrive after the outage has ended.
    let work = if is_down {
        WorkOutcome::Unavailable {
            after: random_duration_around(&mut random, PAUSE),
        }
    } else {
        MessageScript::work(
            assignment.payload(),
            &stage,
            assignment.attempts(),
            deferrals,
        )
    };
    let kind = work.kind();
    raw_work::record_key_change(&event_log, &interface, sequence, &work);
    let call = event_log.next_call();
    let mark = plan
        .marks_runs
        .then(|| runs::header(sequence, &stage, &marks, call));
    event_log.record(EventBody::Report {
        call,
        interface,
        sequence,
        stage,
        turn,
        kind,
    });
    match mark {
        Some((name, value)) => outcome(work).with_header(name, value),
        None => outcome(work),
    }
}

fn outcome(work: WorkOutcome) -> Outcome {
    let reason = "as the script says";
    match work {
        WorkOutcome::Complete {
            payload,
            destinations,
            key,
        } => payload
            .map_or_else(Outcome::complete, Outcome::complete_with)
            .with_key(key)
            .for_destinations(destinations.iter().map(|name| &**name)),
        WorkOutcome::Retry => Outcome::retry(reason),
        WorkOutcome::Reject => Outcome::reject(reason),
        WorkOutcome::Filter => Outcome::filter(reason),
        WorkOutcome::Defer { after, state } => Outcome::defer(after, state),
        WorkOutcome::Unavailable { after } => Outcome::unavailable(after, reason),
    }
}
