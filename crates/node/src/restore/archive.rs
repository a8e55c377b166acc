//! Loads a backup, and replays the archived log after it.

use super::error::RestoreError;
use super::replica::OfflineReplica;
use super::watch::{RestoreMonitor, RestorePhase};
use crate::identity::{self, IdentityError};
use ordo_backup::{Inventory, RepositoryReader, RestorePlan, TransferProgress, Until, time_text};
use ordo_storage::{SnapshotFile, decode_record};
use std::path::Path;

const FETCH_ARCHIVE: &str = "everything after the backup is lost without it, so look for the directory `log` before you \
                             release the interfaces, and restore again with it";

/// Chooses the backup to load and the archive segments to replay.
///
/// A time after the end of the archive is refused, because entries up to that time may have existed without being
/// archived.
pub(super) fn plan(
    inventory: &Inventory,
    backup: Option<&str>,
    until: Until,
) -> Result<RestorePlan, RestoreError> {
    let plan = inventory.plan(backup, until)?;
    let last = last_index(&plan);
    // A backup with no entries beyond the archive shows that the cluster was idle until that backup's time.
    let snapshots = inventory
        .backups
        .readable
        .iter()
        .map(|backup| backup.snapshot);
    let backups = snapshots.filter(|snapshot| snapshot.index <= last);
    let segments = plan.segments.iter().map(|segment| segment.latest_ms);
    let end_ms = backups
        .map(|snapshot| snapshot.wall_time_ms)
        .chain(segments)
        .max();
    match (until, end_ms) {
        (Until::Time(until_ms), Some(end_ms)) if until_ms > end_ms => {
            Err(RestoreError::NotFound(format!(
                "cannot restore until {until}: the archive in {} ends at {}, with log entry {last}. Use --until \
                 {last} to restore everything through that entry",
                inventory.directory,
                time_text(end_ms)
            )))
        }
        _ => Ok(plan),
    }
}

/// Returns the last log index in the plan's backup and segments.
pub(super) fn last_index(plan: &RestorePlan) -> u64 {
    let last = plan.segments.last();
    last.map_or(plan.manifest.snapshot.index, |segment| segment.last)
}

/// Returns warnings if the repository shows that entries existed after the plan's end. Returns none unless the caller
/// asked to restore everything.
pub(super) fn warnings(inventory: &Inventory, plan: &RestorePlan) -> Vec<String> {
    let last = last_index(plan);
    if plan.until != Until::End {
        return Vec::new();
    }
    let newest = inventory.backups.readable.last();
    let newer = newest.filter(|backup| backup.snapshot.index > last).map(|backup| {
        format!(
            "the backup {} has log entries through {}, but this restore ends at {last}; to use it, empty the data \
             directory and restore again without --backup",
            backup.id, backup.snapshot.index
        )
    });
    let gap = inventory.gaps.last().filter(|gap| gap.last > last).map(|gap| {
        format!(
            "the old cluster could not archive log entries {} to {}, so more than the last few seconds may be lost",
            gap.first.max(last + 1),
            gap.last
        )
    });
    let lost = is_archive_lost(inventory, plan).then(|| {
        let found = match archive_end(inventory) {
            Some(end) => format!("ends at log entry {end}, before where it was at the time of"),
            None => "is missing, although the cluster wrote one beside".to_owned(),
        };
        format!(
            "the log archive in {} {found} the backup {}; {FETCH_ARCHIVE}",
            inventory.directory, plan.manifest.id
        )
    });
    newer.into_iter().chain(gap).chain(lost).collect()
}

/// Returns a warning if the repository has no log archive although the cluster may have had one, in cases where that
/// does not prove damage. `is_configured` is true if the restored node has a `[backup]` section.
pub(super) fn missing_archive_warning(
    inventory: &Inventory,
    plan: &RestorePlan,
    is_configured: bool,
) -> Option<String> {
    if plan.until != Until::End
        || !inventory.segments.is_empty()
        || is_archive_lost(inventory, plan)
    {
        return None;
    }
    let why = match &plan.manifest.archive {
        Some(archive) => format!("the cluster archived its log in {:?}", archive.location),
        None if is_configured => "the configuration has a [backup] section".to_owned(),
        // Backups made before version 0.3 do not record whether there was an archive.
        None if plan.manifest.number == 0 => {
            "the cluster had one if it had a [backup] section".to_owned()
        }
        None => return None,
    };
    Some(format!(
        "{} has no log archive, but {why}; {FETCH_ARCHIVE}",
        inventory.directory
    ))
}

/// Returns true if the archive ends earlier now than it did when the plan's backup was taken.
fn is_archive_lost(inventory: &Inventory, plan: &RestorePlan) -> bool {
    let archive = plan.manifest.archive.as_ref();
    archive_end(inventory) < archive.and_then(|archive| archive.index)
}

/// Returns the last log index covered by a segment or a recorded gap.
fn archive_end(inventory: &Inventory) -> Option<u64> {
    let gap = inventory.gaps.last().map(|gap| gap.last);
    gap.max(inventory.segments.last().map(|segment| segment.last))
}

/// Installs the plan's backup into an empty replica in `directory`, and replays the archived log to the plan's end.
pub(super) async fn load(
    replica: &mut OfflineReplica,
    reader: &RepositoryReader,
    plan: &RestorePlan,
    directory: &Path,
    watch: &RestoreMonitor,
) -> Result<(), RestoreError> {
    install_backup(replica, reader, plan, directory, watch).await?;
    let mut log = reader.log(plan);
    let last = last_index(plan);
    while let Some(archived) = watch.until_stopped(log.next()).await?? {
        let index = archived.last().map_or(0, |entry| entry.index);
        let entries = archived.into_iter();
        let entries = entries.map(|entry| decode_record(entry.index, entry.data));
        let entries = entries.collect::<Result<_, _>>();
        replica
            .apply(entries.map_err(RestoreError::storage)?)
            .await?;
        watch.enter(RestorePhase::Replaying { index, last })?;
    }
    Ok(())
}

async fn install_backup(
    replica: &mut OfflineReplica,
    reader: &RepositoryReader,
    plan: &RestorePlan,
    directory: &Path,
    watch: &RestoreMonitor,
) -> Result<(), RestoreError> {
    let manifest = &plan.manifest;
    let progress = TransferProgress::default();
    let source = directory.join("download");
    watch.enter(RestorePhase::Downloading(progress.clone()))?;
    std::fs::create_dir(&source).map_err(IdentityError::io("create", &source))?;
    let download = reader.download(manifest, &source, &progress);
    watch.until_stopped(download).await??;

    watch.enter(RestorePhase::Loading)?;
    let verified = manifest.files.iter().map(|file| SnapshotFile {
        name: file.name.clone(),
        bytes: file.bytes,
        crc32c: file.crc32c,
    });
    replica.install(&source, verified.collect()).await?;
    identity::remove(&source)?;
    let index = replica.applied().map_or(0, |applied| applied.index);
    if index != manifest.snapshot.index {
        return Err(RestoreError::Storage(format!(
            "the backup {} is damaged: its manifest says log index {}, but its state is at {index}; choose another \
             one with --backup",
            manifest.id, manifest.snapshot.index
        )));
    }
    Ok(())
}
