//! Actors: simulated clients that drive a cluster and record their requests and observations in a history. Well-behaved
//! actors use the client library, as a user's program does. *Rogue* actors misbehave on purpose, and use raw gRPC.
//!
//! Each actor is an async function that runs until its plan is complete or its token is cancelled, and then shuts down
//! cleanly. Aborting the task instead simulates a crash: pending calls remain unanswered in the history. An actor that
//! restarts after a crash needs a new name, because producer order is guaranteed only between crashes.
//!
//! All random choices derive from seeds in the plans. The work on a message depends only on that message, and so is
//! independent of the other actors' timing.

mod access;
mod consumer;
mod decisions;
mod finish;
mod holder;
mod operator;
mod orders;
mod producer;
mod questions;
mod raw;
mod raw_work;
mod reader;
mod rogue_consumer;
mod rogue_producer;
mod rogue_worker;
mod runs;
mod script;
mod stalled_worker;
mod watcher;
mod worker;

use std::time::Duration;

use ordo_client::{CallError, Reason};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::history::Verdict;

pub use access::{AccessActor, PROBED_INTERFACES};
pub use consumer::{ConsumerPlan, consume};
pub use decisions::settle;
pub use finish::{FinishError, declare, finish, with_exact_attempts};
pub use holder::hold_deliveries;
pub use operator::{OperatorPlan, operate};
pub use orders::{OrderPlan, build_orders};
pub use producer::{ProducerPlan, produce};
pub use raw::Raw;
pub use reader::{ReaderPlan, read};
pub use rogue_consumer::{RogueConsumerPlan, rogue_consume};
pub use rogue_producer::{RogueProducerPlan, rogue_produce};
pub use rogue_worker::{RogueWorkerPlan, rogue_work};
pub use script::{
    DestinationScript, MessageScript, ScriptOdds, ScriptedStageEnd, StageScript, WorkOutcome,
};
pub use stalled_worker::{StalledWorkerPlan, stall};
pub use watcher::{Bookmark, WatcherPlan, watch};
pub use worker::{Outages, WorkerPlan, work};

/// Makes an actor disconnect and reconnect periodically. A *life* is the time from connecting to disconnecting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestartSchedule {
    /// Minimum time for which the actor stays connected.
    pub min: Duration,
    /// Maximum time for which the actor stays connected.
    pub max: Duration,
    /// Time from disconnecting to reconnecting.
    pub pause: Duration,
    /// Percentage of disconnects that are abrupt, without a clean shutdown.
    pub abrupt_percent: u8,
}

impl RestartSchedule {
    /// Generates a random schedule: connected for 1 to 10 s, then disconnected for up to 2 s, sometimes abruptly.
    pub fn draw(random: &mut StdRng) -> Self {
        let min = Duration::from_millis(random.random_range(1_000..4_000));
        Self {
            min,
            max: min + Duration::from_millis(random.random_range(0..6_000)),
            pause: Duration::from_millis(random.random_range(0..2_000)),
            abrupt_percent: random.random_range(0..=100),
        }
    }

    /// Generates a schedule with very short connections, so that connects and disconnects coincide with every step of a
    /// message's processing.
    pub fn restless(random: &mut StdRng) -> Self {
        let min = Duration::from_millis(random.random_range(5..100));
        Self {
            min,
            max: min + Duration::from_millis(random.random_range(200..2_000)),
            pause: Duration::from_millis(random.random_range(0..100)),
            abrupt_percent: random.random_range(0..10),
        }
    }

    /// Returns a random time for which the actor stays connected. Without a schedule, that is longer than any run.
    fn length(lives: Option<&Self>, random: &mut StdRng) -> Duration {
        match lives {
            Some(lives) => random_duration_between(random, lives.min, lives.max),
            // A century stands for "never disconnect".
            None => Duration::from_secs(100 * 365 * 24 * 60 * 60),
        }
    }

    fn ends_abruptly(&self, random: &mut StdRng) -> bool {
        random.random_range(0..100) < self.abrupt_percent
    }
}

/// Derives an independent seed from `seed` for the purpose named by `part`.
#[must_use]
pub fn sub_seed(seed: u64, part: &str) -> u64 {
    xxh3_64_with_seed(part.as_bytes(), seed)
}

/// Sleeps for `pause`. Returns false if `stop` was cancelled first.
pub(crate) async fn sleep_unless_stopped(pause: Duration, stop: &CancellationToken) -> bool {
    tokio::select! {
        biased;
        () = stop.cancelled() => false,
        () = tokio::time::sleep(pause) => true,
    }
}

fn random_duration_between(random: &mut StdRng, min: Duration, max: Duration) -> Duration {
    let min = min.as_micros() as u64;
    let max = max.as_micros() as u64;
    Duration::from_micros(random.random_range(min..=max.max(min)))
}

/// Returns a random duration, uniformly distributed between zero and twice `mean`.
pub(crate) fn random_duration_around(random: &mut StdRng, mean: Duration) -> Duration {
    random_duration_between(random, Duration::ZERO, mean * 2)
}

fn reason_name(reason: Reason) -> String {
    reason.as_str_name().to_owned()
}

/// Converts the protocol's result of a report or an answer to the verdict that the history records.
fn verdict(reason: i32, text: &str) -> Verdict {
    match Reason::try_from(reason) {
        Ok(Reason::Unspecified) => Verdict::Recorded,
        Ok(Reason::OutcomeUnknown) | Err(_) => Verdict::Unknown { why: text.into() },
        Ok(reason) => Verdict::Refused {
            reason: reason_name(reason),
        },
    }
}

/// Returns the name of the reason if the failed call certainly changed nothing, or `None` if it may have taken effect.
fn certain_refusal(error: &CallError) -> Option<String> {
    match error {
        CallError::Refused(refusal) => Some(reason_name(refusal.reason)),
        CallError::Unsent(_) => Some("UNSENT".to_owned()),
        _ => None,
    }
}
