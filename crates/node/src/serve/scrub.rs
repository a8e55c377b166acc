//! Verifies this node's files again and again, throttled, and reports damage as a problem.

use crate::context::Context;
use ordo_storage::Scrub;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const BYTES_PER_SECOND: f64 = (16 << 20) as f64;
/// The pause after a pass is this many times its duration, and at least [`PAUSE_MIN`].
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// Pause before a step that has failed is repeated.
const REPEAT_AFTER: Duration = Duration::from_secs(1);
/// Errors that say nothing about a file. RocksDB passes on only their text.
const NO_DAMAGE: [&str; 2] = ["Too many open files", "Cannot allocate memory"];

/// Runs until `stop` is canceled.
pub(super) async fn run(context: Arc<Context>, stop: CancellationToken) {
    let passes = async {
        let mut pause = PAUSE_MIN;
        loop {
            sleep(pause).await;
            let began = Instant::now();
            let damage = pass(&context).await;
            pause = PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR);
            // Damage goes away with its file, which should be noticed soon.
            if damage.is_some() {
                pause = PAUSE_MIN.max(began.elapsed());
            }
            context.peers.liveness.set_damage(damage);
            context.metrics.liveness.scrubs.inc();
        }
    };
    stop.run_until_cancelled(passes).await;
}

/// Returns the first damage.
async fn pass(context: &Context) -> Option<String> {
    let log = context.cluster.log.clone();
    let store = context.store.clone();
    let mut scrub = Scrub::new(log, context.identity.directory("log"), store);
    let mut suspected = None;
    loop {
        // It fails only while the runtime shuts down.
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
