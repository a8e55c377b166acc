//! Bounded waiting for a condition, so that no test depends on how long something takes.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Time that a test waits for a condition before it fails. It is far longer than anything takes, since machines are
/// shared; nothing is ever measured against it.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// The longest pause after a quick attempt.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// The longest pause after a slow attempt, such as one that starts a process.
const SLOW_PAUSE_MAX: Duration = Duration::from_millis(200);

/// Repeats `attempt` until it succeeds. After `limit`, returns the error of one more attempt.
pub async fn retry<T, E>(
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let deadline = Instant::now() + limit;
    let mut pause = Duration::from_millis(1);
    loop {
        let started = Instant::now();
        match attempt().await {
            // Slow attempts get a fifth of the time, or they would take the CPU from what they wait for.
            Err(_) if started < deadline => {
                sleep(pause.max((started.elapsed() * 4).min(SLOW_PAUSE_MAX))).await
            }
            result => return result,
        }
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Polls `condition` until it returns a value; panics with `what` if it returns none within [`PATIENCE`].
pub async fn eventually<T>(what: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    retry(PATIENCE, async || condition().await.ok_or(()))
        .await
        .unwrap_or_else(|()| panic!("waited {PATIENCE:?} for: {what}"))
}

/// Like [`eventually`], for a condition that needs neither waiting nor a value.
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, async || holds().then_some(())).await;
}
