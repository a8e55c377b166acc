//! Refuses ingest while the state store's disk falls behind, before unflushed changes take too much memory. Only ingest
//! is refused, because producers retry, and reports and acknowledgments need little memory.

use crate::context::Context;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Interval between checks of whether the disk keeps up. Short enough that less than one write buffer fills between two
/// checks.
const EVERY: Duration = Duration::from_millis(100);

/// Tells admission control when the disk falls behind, and keeps compactions within the free disk space, until `stop`
/// is canceled.
pub(super) async fn watch(context: Arc<Context>, stop: CancellationToken) {
    let mut was_behind = false;
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = context.tick(EVERY) => {}
        }
        // RocksDB blocks these calls while installing a new table file, so they must not run on an async thread.
        let asked = context.store.clone();
        let behind = tokio::task::spawn_blocking(move || {
            asked.regulate_compaction();
            (asked.backpressure_reason(), asked.flush_progress())
        })
        .await;
        let Ok((behind, (flushed_bytes, has_work))) = behind else {
            // The runtime is shutting down.
            return;
        };
        context
            .peers
            .liveness
            .record_flush_progress(flushed_bytes, has_work);
        if behind.is_some() != was_behind {
            was_behind = behind.is_some();
            match &behind {
                Some(why) => tracing::warn!("ingest is refused: {why}"),
                None => tracing::info!("the disk keeps up again"),
            }
        }
        context.admission.set_behind(behind);
    }
}
