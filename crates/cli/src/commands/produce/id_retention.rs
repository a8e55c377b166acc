//! Keeps a rerun of `ordo produce` with files from delivering duplicates because the interface has forgotten the
//! message ids.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use ordo_client::Admin;
use ordo_operations::settings::{id_hours, stores_ids};

use super::item::InputItem;
use super::used_ids::{IdStore, are_known};
use super::{Args, source};
use crate::output;

/// Fails if some of `files` are so old that the interface may have delivered their messages and forgotten the ids.
pub async fn check_ages(admin: &Admin, args: &Args, files: Vec<PathBuf>) -> Result<()> {
    let interface = admin.get_interface(&args.interface).await?;
    let hours = id_hours(&interface.config.unwrap_or_default());
    let is_old = |file: &&PathBuf| {
        let age = file
            .metadata()
            .ok()
            .and_then(|file| file.modified().ok()?.elapsed().ok());
        age > Some(Duration::from_hours(hours.into()))
    };
    let mut old = files.iter().filter(is_old);
    let Some(first) = old.next() else {
        return Ok(());
    };
    let old = 1 + old.count();
    // If the first of them is still known, it was sent recently, and so were any after it.
    let ids: Vec<_> = source::hl7(first, args.raw)?
        .iter()
        .filter_map(InputItem::id)
        .take(1)
        .collect();
    ensure!(
        interface.last_sequence == 0
            || are_known(admin, &args.interface, &ids, IdStore::MemoryAndDisk).await? == [true],
        "nothing was sent: {old} of {} files are older than the {hours} hours for which the interface knows ids \
         (--keep-ids), so they could be delivered twice; remove those that were sent before, and add --producer NAME to \
         send the others",
        files.len()
    );
    Ok(())
}

/// Warns if the interface does not store message ids on disk, and the input has more messages than its in-memory
/// deduplication window.
pub async fn warn_beyond_window(admin: &Admin, interface: &str, sent: u64) {
    let interface = admin.get_interface(interface).await.ok();
    let Some(config) = interface.and_then(|interface| interface.config) else {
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
