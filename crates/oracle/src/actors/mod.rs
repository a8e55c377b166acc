//! Actors that drive a cluster and record what they see. Well-behaved ones use the client library as a user's program
//! does; rogues speak the bare protocol.
//!
//! Each is an async function that runs until its plan is carried out or its token is cancelled, and then leaves in an
//! orderly way. Aborting its task instead simulates a crash: pending calls stay without an answer, as they should. An
//! actor that comes back after a crash needs another name, since a producer's order only holds for one life.
//!
//! All random choices come from seeds in the plans, and the work on a message depends on that message alone, so that it
//! is independent of other actors' pace.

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
pub use finish::{FinishError, declare, finish};
pub use holder::hold_deliveries;
pub use operator::{OperatorPlan, operate};
pub use orders::{OrderPlan, build_orders};
pub use producer::{ProducerPlan, produce};
pub use raw::Raw;
pub use reader::{ReaderPlan, read};
pub use rogue_consumer::{RogueConsumerPlan, rogue_consume};
pub use rogue_producer::{RogueProducerPlan, rogue_produce};
pub use rogue_worker::{RogueWorkerPlan, rogue_work};
pub use script::{AtDestination, AtStage, End, Script, ScriptOdds, Work};
pub use stalled_worker::{StalledWorkerPlan, stall};
pub use watcher::{Bookmark, WatcherPlan, watch};
pub use worker::{Outages, WorkerPlan, work};

/// Divides an actor's life into pieces: it leaves after a while, and comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lives {
    /// Shortest life.
    pub min: Duration,
    /// Longest life.
    pub max: Duration,
    /// Pause between two lives.
    pub pause: Duration,
    /// Percentage of lives that end abruptly.
    pub abrupt_percent: u8,
}

impl Lives {
    /// Draws lives of 1 to 10 s with pauses of up to 2 s, some of which end abruptly.
    pub fn draw(random: &mut StdRng) -> Self {
        let min = Duration::from_millis(random.random_range(1_000..4_000));
        Self {
            min,
            max: min + Duration::from_millis(random.random_range(0..6_000)),
            pause: Duration::from_millis(random.random_range(0..2_000)),
            abrupt_percent: random.random_range(0..=100),
        }
    }

    /// Draws lives of moments, so that somebody comes or leaves at every step of a message.
    pub fn restless(random: &mut StdRng) -> Self {
        let min = Duration::from_millis(random.random_range(5..100));
        Self {
            min,
            max: min + Duration::from_millis(random.random_range(200..2_000)),
            pause: Duration::from_millis(random.random_range(0..100)),
            abrupt_percent: random.random_range(0..10),
        }
    }

    fn length(lives: Option<&Self>, random: &mut StdRng) -> Duration {
        match lives {
            Some(lives) => between(random, lives.min, lives.max),
            // A century: no run lasts so long.
            None => Duration::from_secs(100 * 365 * 24 * 60 * 60),
        }
    }

    fn ends_abruptly(&self, random: &mut StdRng) -> bool {
        random.random_range(0..100) < self.abrupt_percent
    }
}

/// Derives a seed for one part of the choices that depend on `seed`.
#[must_use]
pub fn sub_seed(seed: u64, part: &str) -> u64 {
    xxh3_64_with_seed(part.as_bytes(), seed)
}

/// Sleeps for `pause`; returns false if `stop` came first.
pub(crate) async fn paused(pause: Duration, stop: &CancellationToken) -> bool {
    tokio::select! {
        biased;
        () = stop.cancelled() => false,
        () = tokio::time::sleep(pause) => true,
    }
}

fn between(random: &mut StdRng, min: Duration, max: Duration) -> Duration {
    let min = min.as_micros() as u64;
    let max = max.as_micros() as u64;
    Duration::from_micros(random.random_range(min..=max.max(min)))
}

/// Draws a pause between zero and twice the `mean`.
pub(crate) fn about(random: &mut StdRng, mean: Duration) -> Duration {
    between(random, Duration::ZERO, mean * 2)
}

fn reason_name(reason: Reason) -> String {
    reason.as_str_name().to_owned()
}

/// Converts the result of a report or an answer.
fn verdict(reason: i32, text: &str) -> Verdict {
    match Reason::try_from(reason) {
        Ok(Reason::Unspecified) => Verdict::Recorded,
        Ok(Reason::OutcomeUnknown) | Err(_) => Verdict::Unknown { why: text.into() },
        Ok(reason) => Verdict::Refused {
            reason: reason_name(reason),
        },
    }
}

/// Reason why an administrative call certainly changed nothing; `None` if that is not certain.
fn certain_refusal(error: &CallError) -> Option<String> {
    match error {
        CallError::Refused(refusal) => Some(reason_name(refusal.reason)),
        CallError::Unsent(_) => Some("UNSENT".to_owned()),
        _ => None,
    }
}
