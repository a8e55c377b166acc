//! Periodically verifies this node's files at a limited rate, and reports damage as a status problem.

use crate::context::Context;
use ordo_storage::Scrub;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const BYTES_PER_SECOND: f64 = (16 << 20) as f64;
/// The pause after a scrub pass is this many times the duration of the pass, and at least [`PAUSE_MIN`].
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// Pause before a failed scrub step is retried. Only an error that repeats counts as damage.
const REPEAT_AFTER: Duration = Duration::from_secs(1);
/// Texts of errors that come from exhausted resources and do not indicate a damaged file. They are matched as text
/// because RocksDB passes on no error code.
const NO_DAMAGE: [&str; 2] = ["Too many open files", "Cannot allocate memory"];

/// Runs scrub passes until `stop` is canceled.
pub(super) async fn run(context: Arc<Context>, stop: CancellationToken) {
    let passes = async {
        let mut pause = PAUSE_MIN;
        loop {
            sleep(pause).await;
            let began = Instant::now();
            let damage = scrub_once(&context).await;
            pause = PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR);
            // Scrub again sooner after finding damage, so that the problem clears soon after the damaged file is
            // deleted or replaced.
            if damage.is_some() {
                pause = PAUSE_MIN.max(began.elapsed());
            }
            context.peers.liveness.set_damage(damage);
            context.metrics.liveness.scrubs.inc();
        }
    };
    stop.run_until_cancelled(passes).await;
}

/// Verifies all log and state files once. Returns a description of the first damage found, if any.
async fn scrub_once(context: &Context) -> Option<String> {
    let log = context.cluster.log.clone();
    let store = context.store.clone();
    let mut scrub = Scrub::new(log, context.identity.directory("log"), store);
    let mut suspected = None;
    loop {
        // `spawn_blocking` fails only while the runtime shuts down.
        let (step, returned) = spawn_blocking(move || (scrub.step(), scrub)).await.ok()?;
        scrub = returned;
        match step.map_err(|error| error.to_string()) {
            Ok(bytes) => {
                suspected = None;
                sleep(Duration::from_secs_f64(bytes? as f64 / BYTES_PER_SECOND)).await;
            }
            Err(text) if NO_DAMAGE.iter().any(|phrase| text.contains(phrase)) => {
                sleep(PAUSE_MIN).await
            }
            Err(text) if suspected.as_ref() == Some(&text) => return Some(text),
            Err(text) => {
                suspected = Some(text);
                sleep(REPEAT_AFTER).await;
            }
        }
    }
}
