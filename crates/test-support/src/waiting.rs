//! Bounded waiting for a condition, so that no test depends on how long something takes.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// How long a test waits for a condition before failing. The limit is very generous because machines are shared, and is
/// never used to check performance.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// The maximum pause between quick attempts.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// The maximum pause after a slow attempt, such as one that starts a process.
const SLOW_PAUSE_MAX: Duration = Duration::from_millis(200);

/// Repeats `attempt` with exponential backoff until it succeeds. Once `limit` has passed, returns the result of one
/// last attempt.
pub async fn retry<T, E>(
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let deadline = Instant::now() + limit;
    let mut pause = Duration::from_millis(1);
    loop {
        let started = Instant::now();
        match attempt().await {
            // Pause four times as long as a slow attempt took, so that polling does not starve the awaited work of CPU.
            Err(_) if started < deadline => {
                sleep(pause.max((started.elapsed() * 4).min(SLOW_PAUSE_MAX))).await
            }
            result => return result,
        }
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Polls `condition` until it returns `Some`, and returns the value. Panics with the description `what` if that does
/// not happen within [`PATIENCE`].
pub async fn eventually<T>(what: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    retry(PATIENCE, async || condition().await.ok_or(()))
        .await
        .unwrap_or_else(|()| panic!("waited {PATIENCE:?} for: {what}"))
}

/// Like [`eventually`], but for a synchronous condition that returns a `bool`.
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, async || holds().then_some(())).await;
}
