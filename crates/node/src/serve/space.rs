//! Keeps a node from opening its storage on a full disk. The first write would fail, and a failed write ends the
//! process with an exit status that tells the service manager not to restart the node.

use crate::config::Config;
use crate::identity;
use crate::log_throttle::LogThrottle;
use ordo_storage::{StateStore, disk_free_bytes};
use std::path::Path;
use std::time::Duration;

/// Minimum free disk space to start a node, in bytes: enough for the files written when the storage is opened, and for
/// a vote.
const START_BYTES_MIN: u64 = 1 << 20;
const MEASURE_EVERY: Duration = Duration::from_millis(500);

/// Waits until the data directory's disk has enough free space to start a node, and logs errors while waiting.
pub async fn wait_for_space(config: &Config) {
    let mut throttle = LogThrottle::default();
    if let Ok(..START_BYTES_MIN) = disk_free_bytes(&config.data_dir) {
        remove_leftovers(&config.data_dir);
    }
    // If the free space cannot be measured, stop waiting. Starting the node will report the problem with the directory.
    while let Ok(free_bytes @ ..START_BYTES_MIN) = disk_free_bytes(&config.data_dir) {
        if throttle.may_log() {
            tracing::error!(
                free_bytes,
                "the disk of {:?} is full; this node starts once {START_BYTES_MIN} bytes are free. Never delete files \
                 from a data directory",
                config.data_dir
            );
        }
        tokio::time::sleep(MEASURE_EVERY).await;
    }
}

/// Deletes files left behind by crashes. Does nothing if `data_dir` is not a node's data directory or is locked by
/// another process.
fn remove_leftovers(data_dir: &Path) {
    if let Ok(Some(_)) = identity::read(data_dir)
        && let Ok(_lock) = identity::lock(data_dir)
        && let Err(error) = StateStore::remove_leftovers(data_dir)
    {
        tracing::warn!(%error, "the leftovers of a crash could not be removed");
    }
}
