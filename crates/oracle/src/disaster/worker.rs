//! The disaster drill's worker, which records a simulated side effect for each assignment. Each stage's output contains
//! its input, so the receiver can detect a report that was applied to the wrong message.

use std::time::Duration;

use bytes::Bytes;
use ordo_client::{Assignment, Cluster, ConfigError, Outcome, Worker};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch;

use super::event::{DrillJournal, InterfaceEvent};
use super::{DrillPlan, STAGES};
use crate::actors::{random_duration_around, sub_seed};

/// Maximum number of concurrent assignments. High enough that one interface's withheld reports cannot use up the
/// worker's capacity for the other interfaces.
const CONCURRENCY: u32 = 10_000;

/// Starts a worker for all stages of the disaster drill. The worker withholds its reports while `held` is true.
pub(super) fn start(
    cluster: &Cluster,
    journal: &DrillJournal,
    plan: &DrillPlan,
    held: &watch::Sender<bool>,
) -> Result<Worker, ConfigError> {
    let builder = cluster.worker().name("drill").interface_prefix("drill/");
    let mut builder = builder.concurrency(CONCURRENCY);
    for stage in STAGES {
        let journal = journal.clone();
        let held = held.subscribe();
        let seed = sub_seed(plan.seed, stage);
        let pace = plan.pace;
        builder = builder.stage(stage, move |assignment| {
            let seed = seed ^ assignment.message_id().as_u64_pair().0;
            let time = random_duration_around(&mut StdRng::seed_from_u64(seed), pace);
            work(assignment, journal.clone(), time, held.clone())
        });
    }
    builder.start()
}

/// Returns the payload that `stage` produces from `input`.
pub(super) fn output(input: &[u8], stage: &str) -> Bytes {
    [input, b" ", stage.as_bytes()].concat().into()
}

async fn work(
    assignment: Assignment,
    journal: DrillJournal,
    time: Duration,
    mut held: watch::Receiver<bool>,
) -> Outcome {
    let effect = InterfaceEvent::Worked {
        message_id: assignment.message_id(),
        sequence: assignment.sequence(),
        stage: assignment.stage().into(),
        key: assignment.idempotency_key(),
    };
    journal.record(&assignment.interface().into(), effect);
    tokio::time::sleep(time).await;
    // The wait fails only if the disaster drill has been dropped.
    let _ = held.wait_for(|held| !held).await;
    Outcome::complete_with(output(assignment.payload(), assignment.stage()))
}
