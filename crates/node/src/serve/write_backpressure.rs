//! Watches whether the state's disk keeps up, so that ingest is refused before changes that wait for it take too much
//! memory: a refused message comes again, and reports and acknowledgements need little.

use crate::context::Context;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Interval between two looks at the disk. Less than a table of changes is written in that time.
const EVERY: Duration = Duration::from_millis(100);

/// Tells admission control when the disk does not keep up, and keeps compactions within its free space, until `stop` is
/// cancelled.
pub(super) async fn watch(context: Arc<Context>, stop: CancellationToken) {
    let mut was_behind = false;
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = context.tick(EVERY) => {}
        }
        // While RocksDB takes a new table file it answers nobody, and an async thread must not wait for that.
        let asked = context.store.clone();
        let behind = tokio::task::spawn_blocking(move || {
            asked.regulate_compaction();
            (asked.behind(), asked.flush_progress())
        })
        .await;
        let Ok((behind, (flushed_bytes, has_work))) = behind else {
            // The runtime is ending.
            return;
        };
        context.peers.liveness.flushed(flushed_bytes, has_work);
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
