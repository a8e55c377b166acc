//! A worker actor that accepts assignments and never reports, so other workers get those messages only after the leases
//! expire.

use std::time::Duration;

use ordo_client::proto::{WorkRequest, WorkResponse};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::raw::{Raw, RawStream};
use super::raw_work;
use crate::name::Name;
use crate::recorder::EventLog;

const HEARTBEAT: Duration = Duration::from_secs(2);

/// Parameters of a worker actor that never reports.
#[derive(Clone, Debug)]
pub struct StalledWorkerPlan {
    /// Seed for the worker's random choices.
    pub seed: u64,
    /// The stages to subscribe to.
    pub stages: Vec<Name>,
    /// Maximum number of concurrent assignments.
    pub credits: u32,
}

impl StalledWorkerPlan {
    /// Generates a random plan for these stages.
    pub fn draw(random: &mut StdRng, stages: &[Name]) -> Self {
        Self {
            seed: random.random(),
            stages: stages.to_vec(),
            credits: random.random_range(1..4),
        }
    }
}

/// Accepts assignments without ever reporting, until `stop` is cancelled.
pub async fn stall(
    raw: Raw,
    event_log: EventLog,
    plan: StalledWorkerPlan,
    stop: CancellationToken,
) {
    let mut random = StdRng::seed_from_u64(plan.seed);
    let stalling = async {
        loop {
            let hello = raw_work::hello(&mut random, &event_log, &plan.stages, "", plan.credits);
            serve_stream(raw_work::open(&raw, hello).await, &event_log).await;
        }
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = stalling => {}
    }
}

/// Records assignments and sends heartbeats until the stream ends.
async fn serve_stream(mut frames: RawStream<WorkRequest, WorkResponse>, event_log: &EventLog) {
    let mut heartbeats = interval(HEARTBEAT);
    heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            response = frames.responses.message() => {
                let Ok(Some(response)) = response else { return };
                for assignment in &response.assignments {
                    raw_work::record_assignment(event_log, assignment);
                }
            }
            _ = heartbeats.tick() => {
                let heartbeat = WorkRequest {
                    heartbeat: 1,
                    ..WorkRequest::default()
                };
                if frames.requests.send(heartbeat).await.is_err() {
                    return;
                }
            }
        }
    }
}
