//! The HL7 demo's workers. A worker that crashes is restarted, as it would be by a process supervisor.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use ordo_client::{Assignment, Cluster, Outcome, Uuid, Worker};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::INTERFACES;
use super::follower::DemoEvent;
use super::messages::has_local_code;
use super::outage::{self, RoutingDirectory};
use super::routing::{LABS, is_for};
use crate::stages::{DEMO_STAGES, StageResult, demo_stage, outcome_of};

pub const WORKERS_PER_STAGE: usize = 2;

/// Returns the name of a stage's worker, which is also the name of its token. `number` starts at 1.
pub fn worker_name(stage: &str, number: usize) -> String {
    format!("{stage}-{number}")
}

/// Runs one worker of a stage, and restarts the worker after each crash.
pub struct WorkerSupervisor {
    /// The cluster client, with the worker's credentials.
    pub cluster: Cluster,
    /// The worker's stage, as an index in [`DEMO_STAGES`].
    pub stage: usize,
    /// The worker's name, as shown to operators.
    pub name: String,
    /// Seed for the worker's simulated processing times; `None` for no delay.
    pub pace: Option<u64>,
    /// Id of the poison order, which crashes every worker of the stage `enrich` that processes it.
    pub poison_id: Option<Uuid>,
    /// The service that the stage `route` depends on.
    pub directory: RoutingDirectory,
    /// Channel on which the worker tells the demo's progress tracker (`follower.rs`) about completed stages and
    /// crashes.
    pub events: UnboundedSender<DemoEvent>,
}

impl WorkerSupervisor {
    /// Runs the worker until `stop` is cancelled, and then drains the assignments in flight. Returns an error if the
    /// cluster refuses the worker.
    pub async fn work(self, stop: CancellationToken) -> Result<()> {
        let post = Arc::new(self);
        loop {
            let crash = CancellationToken::new();
            let mut worker = start(&post, &crash)?;
            tokio::select! {
                () = stop.cancelled() => return Ok(worker.drain().await?),
                // Dropping the worker simulates a killed process: the cluster sees the stream end without a report.
                () = crash.cancelled() => drop(worker),
                ended = worker.ended() => return Ok(ended?),
            }
        }
    }

    async fn process(&self, assignment: &Assignment, crash: &CancellationToken) -> Outcome {
        if let Some(seed) = self.pace {
            sleep(processing_time(seed, self.stage, assignment)).await;
        }
        let stage_name = DEMO_STAGES[self.stage];
        let id = assignment.message_id();
        let sequence = assignment.sequence();
        let index = INTERFACES
            .iter()
            .position(|(name, _)| *name == assignment.interface());
        let Some((index, stage)) = index.zip(demo_stage(stage_name)) else {
            return Outcome::reject("the demonstration has no such interface");
        };
        if stage_name == "enrich" && self.poison_id == Some(id) {
            self.send_event(DemoEvent::Crashed {
                index,
                id,
                sequence,
                worker: self.name.clone(),
            });
            crash.cancel();
            return pending().await;
        }
        if stage_name == "route" && !self.directory.call(id).await {
            return Outcome::retry(outage::ERROR);
        }
        let payload = assignment.payload();
        if stage_name == "enrich" && has_local_code(payload) {
            return Outcome::reject("the code table has no entry for the order control in ORC-1");
        }
        let result = stage(payload);
        if matches!(result, StageResult::Complete { .. }) {
            self.send_event(DemoEvent::Worked {
                index,
                id,
                sequence,
                stage: self.stage,
            });
        }
        let outcome = outcome_of(result);
        if stage_name != "route" {
            return outcome;
        }
        let labs = (0..LABS.len()).filter(|lab| is_for(*lab, payload));
        outcome.for_destinations(labs.map(|lab| LABS[lab]))
    }

    fn send_event(&self, event: DemoEvent) {
        // Sending fails only after the demo has ended and dropped the receiver.
        let _ = self.events.send(event);
    }
}

fn start(post: &Arc<WorkerSupervisor>, crash: &CancellationToken) -> Result<Worker> {
    let working = Arc::clone(post);
    let crash = crash.clone();
    let builder = post.cluster.worker().name(&post.name);
    let builder = builder.stage(DEMO_STAGES[post.stage], move |assignment: Assignment| {
        let post = Arc::clone(&working);
        let crash = crash.clone();
        async move { post.process(&assignment, &crash).await }
    });
    builder
        .start()
        .with_context(|| format!("starting worker {}", post.name))
}

/// Returns the simulated processing time of an assignment: usually a few milliseconds, but sometimes up to a second,
/// like a lookup in a busy system. The slow cases let later messages finish before earlier ones.
fn processing_time(seed: u64, stage: usize, assignment: &Assignment) -> Duration {
    let mixed = seed ^ (assignment.message_id().as_u64_pair().0) ^ (stage as u64);
    let mut random = StdRng::seed_from_u64(mixed);
    let is_slow = DEMO_STAGES[stage] == "enrich" && random.random_bool(0.08);
    Duration::from_millis(if is_slow {
        random.random_range(400..1_000)
    } else {
        random.random_range(2..25)
    })
}
