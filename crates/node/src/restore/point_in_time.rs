//! Finds where a point-in-time restore stops if the timestamps in the log are out of order.
//!
//! Each entry is stamped with its leader's clock. Normally a restore stops before the first entry that is later than
//! the requested time. If a clock was ahead for a while, that entry may have been written hours before the requested
//! point, so the restore instead continues to the last entry that is not later. Only the segments affected by a clock
//! jump are read for this.

use super::error::RestoreError;
use ordo_backup::{
    ArchiveEntry, ArchiveSegment, CLOCK_SKEW_MS_MAX, Error, Inventory, RepositoryReader,
    RestorePlan, Until, time_text,
};

/// Where the restore stops, and a warning if a clock jump has made that point uncertain.
pub(super) type StopPoint = (Until, Option<String>);

/// Returns where the restore stops. That is `until` unchanged, unless a clock jump makes the first entry after the
/// requested time the wrong place to stop. In that case the time is replaced by a log index.
pub(super) async fn resolve(
    reader: &RepositoryReader,
    inventory: &Inventory,
    backup: Option<&str>,
    until: Until,
    now_ms: u64,
) -> Result<StopPoint, RestoreError> {
    let Until::Time(until_ms) = until else {
        return Ok((until, None));
    };
    let mut segments = inventory.segments.iter();
    let last = segments.rfind(|segment| (1..=until_ms).contains(&segment.earliest_ms));
    let resolved = match (inventory.plan(backup, until), last) {
        (Ok(plan), Some(last)) => {
            resolve_clock_jump(reader, inventory, &plan, *last, until_ms).await?
        }
        (Err(Error::NotFound(_)), last) => {
            // No backup seems early enough. Once a leader's clock has run ahead, every backup records that future time
            // as the time of its latest entry, so choose by the time at which each backup was taken.
            let backups = inventory.backups.readable.iter();
            let mut backups = backups.filter(|manifest| backup.is_none_or(|id| id == manifest.id));
            let start = backups.rfind(|manifest| {
                manifest.snapshot.wall_time_ms > now_ms.saturating_add(CLOCK_SKEW_MS_MAX)
                    && manifest.time_ms() <= until_ms
            });
            match start {
                Some(start) => {
                    let entry = last_entry(reader, last.copied(), until_ms).await?;
                    let index = entry
                        .map_or(0, |entry| entry.index)
                        .max(start.snapshot.index);
                    let warning = clock_ahead_warning(start.snapshot.wall_time_ms, index, until_ms);
                    Some((Until::Index(index), Some(warning)))
                }
                None => None,
            }
        }
        _ => None,
    };
    Ok(resolved.unwrap_or((until, None)))
}

/// Handles a clock jump after the entry at which `plan` stops. `last` is the last segment with an entry at or before
/// `until_ms`. Returns `None` if the plan needs neither a correction nor a warning.
async fn resolve_clock_jump(
    reader: &RepositoryReader,
    inventory: &Inventory,
    plan: &RestorePlan,
    last: ArchiveSegment,
    until_ms: u64,
) -> Result<Option<StopPoint>, RestoreError> {
    let far_ms = until_ms.saturating_add(CLOCK_SKEW_MS_MAX);
    let Some((first, before)) = plan.segments.split_last() else {
        return Ok(None);
    };
    let mut between = inventory.segments.iter();
    if !between.any(|segment| {
        (first.last..=last.last).contains(&segment.last) && segment.latest_ms > far_ms
    }) {
        return Ok(None);
    }
    // Ignore a damaged segment here. The restore itself reports the damage, along with the last restorable point.
    let Ok(mut entries) = reader.entries(*first).await else {
        return Ok(None);
    };
    entries.retain(|entry| entry.index > plan.manifest.snapshot.index);
    let Some(place) = entries
        .iter()
        .position(|entry| entry.wall_time_ms > until_ms)
    else {
        return Ok(None);
    };
    let kept = &entries[..place];
    let late = &entries[place];
    let kept_ms = kept.iter().map(|entry| entry.wall_time_ms);
    let kept_ms = kept_ms.chain(before.iter().map(|segment| segment.latest_ms));
    let kept_ms = kept_ms.fold(plan.manifest.snapshot.wall_time_ms, u64::max);
    let found = last_entry(reader, Some(last), until_ms).await?;
    // An entry whose time is much earlier than that of the entries before the stop point comes from a clock that was
    // behind.
    let is_candidate = |entry: &ArchiveEntry| {
        entry.index > late.index && entry.wall_time_ms.saturating_add(CLOCK_SKEW_MS_MAX) >= kept_ms
    };
    Ok(found.filter(is_candidate).map(|found| {
        let stop = late.index - 1;
        if late.wall_time_ms > far_ms && found.wall_time_ms >= kept_ms {
            let warning = clock_ahead_warning(late.wall_time_ms, found.index, until_ms);
            let warning = format!("{warning}; to stop before the later times, restore again with --until {stop}");
            return (Until::Index(found.index), Some(warning));
        }
        let warning = format!(
            "a leader's clock was set back, so the log reaches {} twice; this restore ends at the first, log entry \
             {stop}; for the second, restore again with --until {}",
            time_text(until_ms),
            found.index
        );
        (plan.until, Some(warning))
    }))
}

/// Returns the last entry in `segment` whose time is not after `until_ms`.
async fn last_entry(
    reader: &RepositoryReader,
    segment: Option<ArchiveSegment>,
    until_ms: u64,
) -> Result<Option<ArchiveEntry>, RestoreError> {
    let Some(segment) = segment else {
        return Ok(None);
    };
    let mut entries = reader.entries(segment).await?.into_iter();
    Ok(entries.rfind(|entry| (1..=until_ms).contains(&entry.wall_time_ms)))
}

fn clock_ahead_warning(ahead_ms: u64, index: u64, until_ms: u64) -> String {
    format!(
        "a leader's clock was ahead for a while, at {}; this restore includes the entries of that period, and ends at \
         log entry {index}, the last that is not after {}",
        time_text(ahead_ms),
        time_text(until_ms)
    )
}
