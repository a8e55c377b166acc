//! Warns if a rerun of `ordo produce` with files might deliver duplicates, because the interface may have forgotten the
//! message ids.

use std::path::PathBuf;
use std::time::Duration;

use ordo_client::{Admin, proto};
use ordo_operations::settings::{id_hours, stores_ids};

use crate::output;

pub async fn warn_of_old_files(admin: &Admin, interface: &str, files: Vec<PathBuf>) {
    // If the call fails, assume the default id retention, which is also the shortest possible.
    let hours = id_hours(&config_of(admin, interface).await.unwrap_or_default());
    let ages = files
        .iter()
        .filter_map(|file| file.metadata().ok()?.modified().ok()?.elapsed().ok());
    let old = ages
        .filter(|age| *age > Duration::from_hours(hours.into()))
        .count();
    if old > 0 {
        output::note(&format!(
            "warning: {old} of {} files are older than the {hours} hours for which the interface knows ids (--keep-ids), so \
             what was delivered before that time is delivered again; --producer prevents that from the first run on",
            files.len()
        ));
    }
}

/// Warns if the interface does not store message ids on disk, and the input has more messages than its in-memory
/// deduplication window.
pub async fn warn_beyond_window(admin: &Admin, interface: &str, sent: u64) {
    let Some(config) = config_of(admin, interface).await else {
        return;
    };
    let window = config.dedup_messages;
    if sent > u64::from(window) && !stores_ids(&config) {
        output::note(&format!(
            "warning: the input has {sent} messages, but the interface remembers only {window} delivered ones \
             (--dedup-messages), so each rerun can deliver messages again; --producer prevents that from the first run on"
        ));
    }
}

async fn config_of(admin: &Admin, interface: &str) -> Option<proto::InterfaceConfig> {
    admin.get_interface(interface).await.ok()?.config
}
