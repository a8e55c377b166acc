//! The reader actor, which makes linearizable reads of the interfaces' state.

use std::time::Duration;

use ordo_client::Cluster;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use super::{random_duration_around, sleep_unless_stopped};
use crate::history::{EventBody, InterfaceStatus};
use crate::name::Name;
use crate::recorder::EventLog;

/// Parameters of a reader actor.
#[derive(Clone, Debug)]
pub struct ReaderPlan {
    /// Seed for the reader's random choices.
    pub seed: u64,
    /// Interfaces to read.
    pub interfaces: Vec<Name>,
    /// Mean pause between two reads.
    pub pace: Duration,
    /// Timeout for each read.
    pub timeout: Duration,
}

impl ReaderPlan {
    /// Generates a random plan for these interfaces.
    pub fn draw(random: &mut StdRng, interfaces: &[Name]) -> Self {
        Self {
            seed: random.random(),
            interfaces: interfaces.to_vec(),
            pace: Duration::from_millis(random.random_range(20..1_000)),
            timeout: Duration::from_secs(10),
        }
    }
}

/// Reads the state of random interfaces and records the results, until `stop` is cancelled.
pub async fn read(
    cluster: Cluster,
    event_log: EventLog,
    plan: ReaderPlan,
    stop: CancellationToken,
) {
    let admin = cluster.admin().timeout(plan.timeout);
    let mut random = StdRng::seed_from_u64(plan.seed);
    loop {
        let pause = random_duration_around(&mut random, plan.pace);
        if plan.interfaces.is_empty() || !sleep_unless_stopped(pause, &stop).await {
            return;
        }
        let interface = &plan.interfaces[random.random_range(0..plan.interfaces.len())];
        let call = event_log.next_call();
        event_log.record(EventBody::Reading {
            call,
            interface: interface.clone(),
        });
        let answer = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            answer = admin.get_interface(interface) => answer,
        };
        // A failed read carries no information, so no response is recorded.
        if let Ok(answer) = answer {
            let status = InterfaceStatus::of(&answer);
            event_log.record(EventBody::Read { call, status });
        }
    }
}
