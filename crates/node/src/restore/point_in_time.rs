//! Finds where a restore to a time stops if the times in the log are out of order.
//!
//! Each entry has the time of its leader's clock. Normally a restore stops before the first entry with a later time. If
//! a clock was ahead for a while, that entry may be hours before the wanted point, and the restore goes on to the last
//! entry that is not later. Only segments that a step of the clock has touched are read for this.

use super::error::RestoreError;
use ordo_backup::{
    CLOCK_SKEW_MS_MAX, Entry, Error, Inventory, Reader, RestorePlan, Segment, Until, time_text,
};

/// Where to stop, and a warning if a step of a clock has made that uncertain.
pub(super) type Point = (Until, Option<String>);

/// Replaces a time by an index where the first later entry is the wrong place to stop.
pub(super) async fn resolve(
    reader: &Reader,
    inventory: &Inventory,
    backup: Option<&str>,
    until: Until,
    now_ms: u64,
) -> Result<Point, RestoreError> {
    let Until::Time(until_ms) = until else {
        return Ok((until, None));
    };
    let mut segments = inventory.segments.iter();
    let last = segments.rfind(|segment| (1..=until_ms).contains(&segment.earliest_ms));
    let resolved = match (inventory.plan(backup, until), last) {
        (Ok(plan), Some(last)) => past_step(reader, inventory, &plan, *last, until_ms).await?,
        (Err(Error::NotFound(_)), last) => {
            // Once a clock was ahead, every backup has that time as the latest of its entries.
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
                    let warning = passed(start.snapshot.wall_time_ms, index, until_ms);
                    Some((Until::Index(index), Some(warning)))
                }
                None => None,
            }
        }
        _ => None,
    };
    Ok(resolved.unwrap_or((until, None)))
}

/// Looks beyond the entry at which `plan` stops. `last` is the last segment with an entry that is not too late.
async fn past_step(
    reader: &Reader,
    inventory: &Inventory,
    plan: &RestorePlan,
    last: Segment,
    until_ms: u64,
) -> Result<Option<Point>, RestoreError> {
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
    // The restore itself reports a damaged segment, with the point before it.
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
    // An entry that is much earlier than what is kept comes from a clock that was behind.
    let is_candidate = |entry: &Entry| {
        entry.index > late.index && entry.wall_time_ms.saturating_add(CLOCK_SKEW_MS_MAX) >= kept_ms
    };
    Ok(found.filter(is_candidate).map(|found| {
        let stop = late.index - 1;
        if late.wall_time_ms > far_ms && found.wall_time_ms >= kept_ms {
            let warning = passed(late.wall_time_ms, found.index, until_ms);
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

/// The last entry of a segment whose time is not after `until_ms`.
async fn last_entry(
    reader: &Reader,
    segment: Option<Segment>,
    until_ms: u64,
) -> Result<Option<Entry>, RestoreError> {
    let Some(segment) = segment else {
        return Ok(None);
    };
    let mut entries = reader.entries(segment).await?.into_iter();
    Ok(entries.rfind(|entry| (1..=until_ms).contains(&entry.wall_time_ms)))
}

fn passed(ahead_ms: u64, index: u64, until_ms: u64) -> String {
    format!(
        "a leader's clock was ahead for a while, at {}; this restore includes the entries of that period, and ends at \
         log entry {index}, the last that is not after {}",
        time_text(ahead_ms),
        time_text(until_ms)
    )
}
