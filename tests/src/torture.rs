//! Breaks real processes under load: [`kill`] crashes nodes, and [`operate`] runs the whole product as operators do,
//! while its surroundings change. [`day()`] takes a whole site through outages of what it depends on.

mod actions;
mod browser;
mod certificates;
mod day;
mod harms;
mod hl7;
mod kill;
mod operate;
mod proofs;
mod repository;
mod site;
mod status;

pub use actions::Action;
pub use day::{DayPlan, day};
pub use harms::Harm;
pub use kill::{Killed, kill};
pub use operate::{TorturePlan, operate};

use crate::PATIENCE;
use anyhow::{Context, Result};
use ordo_test_support::waiting::retry;
use std::time::Duration;
use tokio::time::sleep;

/// Pause between two looks at a condition. Most of them start a process.
const POLL: Duration = Duration::from_millis(700);

/// Repeats `attempt` until it succeeds. After [`PATIENCE`], returns its last error.
async fn until<T>(what: &str, attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    until_within(PATIENCE, what, attempt).await
}

async fn until_within<T>(
    patience: Duration,
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let paced = async || {
        let result = attempt().await;
        if result.is_err() {
            sleep(POLL).await;
        }
        result
    };
    let result = retry(patience, paced).await;
    result.with_context(|| format!("waited {patience:?} for {what}"))
}
