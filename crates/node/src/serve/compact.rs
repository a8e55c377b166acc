//! Keeps the Raft log below its size limit in bytes, because openraft only counts entries, which can be large. Also
//! purges the log when disk space is needed or the node is nearly idle.
//!
//! Entries that are retained for the backup archive are not purged, and do not count toward the limit.

use crate::backup_status::RetainedLog;
use crate::context::Context;
use crate::raft::PURGE_ENTRIES_MIN;
use openraft::async_runtime::WatchReceiver;
use ordo_storage::log::Log;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Interval between checks of the log's size.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Factor by which the log may exceed `raft.log_bytes` while a snapshot is being sent.
const LONGER_WHILE_SENDING: u64 = 2;
/// Factor by which the log may exceed `raft.log_bytes` while a follower is still reading the entries to be purged.
/// Larger than `LONGER_WHILE_SENDING`, so that a follower that has just received a snapshot can catch up on the entries
/// written meanwhile.
const LONGER_WHILE_READ: u64 = 3;
/// Maximum number of purge attempts that a slow follower may block while disk space is short.
const BLOCKED_PURGES_MAX: u32 = 20;

/// Takes a snapshot and purges the log up to that snapshot whenever the log is too large. Runs until `stop` is
/// canceled.
///
/// A leader does not purge entries that a follower is still reading. A follower that is slower than the load would
/// block the purge forever, so that follower eventually gets a snapshot instead of the entries.
pub(super) async fn watch(context: Arc<Context>, log: Log, stop: CancellationToken) {
    let raft = &context.raft;
    let peers = &context.peers;
    let store = &context.store;
    let log_bytes = context.config.raft.log_bytes;
    let mut asked_at = None;
    let mut held_up = 0;
    let mut routine_upto = None;
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = context.tick(CHECK_EVERY) => {}
        }
        let retained = retained(&context, &log);
        let retained_bytes = retained.map_or(0, |retained| retained.bytes);
        let bytes = log.bytes_on_disk().saturating_sub(retained_bytes);
        let is_beyond = |times| bytes > log_bytes.saturating_mul(times);
        // Refresh the log's reclaimable size, because the last disk measurement is stale if the log was just purged.
        let space = context
            .resources
            .disk
            .latest()
            .map(|(mut space, is_quiet)| {
                space.log_reclaimable = log.reclaimable_bytes().saturating_sub(retained_bytes);
                (space, is_quiet)
            });
        let is_wanted = space.is_some_and(|(space, is_quiet)| space.wants_log_truncated(is_quiet));
        let is_needed = is_wanted && space.is_some_and(|(space, _)| space.is_short());
        if is_wanted {
            log.remove_spares();
        }
        store.set_log_is_long(is_needed || is_beyond(LONGER_WHILE_SENDING));
        let (snapshot, applied, purged) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            (
                metrics.snapshot.map(|id| id.index),
                metrics.last_applied.map(|id| id.index),
                metrics.purged.map(|id| id.index),
            )
        };
        if context.backups.is_some() {
            let keep = context.config.raft.keep_entries;
            let upto = routine_purge(snapshot, keep, purge_limit(retained), purged);
            if let Some(upto) = upto.filter(|upto| Some(*upto) > routine_upto) {
                routine_upto = Some(upto);
                if raft.trigger().purge_log(upto).await.is_err() {
                    return;
                }
            }
        }
        if store.is_snapshot_deferred() || !(is_wanted || is_beyond(1)) {
            (asked_at, held_up) = (None, 0);
            continue;
        }
        let is_urgent =
            is_beyond(LONGER_WHILE_READ) || (is_needed && held_up >= BLOCKED_PURGES_MAX);
        let can_flush = space.is_none_or(|(space, _)| space.free >= space.flush_needs());
        if purged >= snapshot {
            held_up = 0;
        }
        let done = match next_step(snapshot, applied, purged, asked_at, is_urgent) {
            LogCompactionStep::Wait => Ok(()),
            // Skip the snapshot if the disk has no room for the flush, because a failed flush would stop the node.
            LogCompactionStep::Snapshot if !can_flush => Ok(()),
            LogCompactionStep::Snapshot => {
                asked_at = snapshot.or(Some(0));
                raft.trigger().snapshot().await
            }
            LogCompactionStep::Purge(upto) => {
                let Some(limit) = purge_limit(retained) else {
                    continue;
                };
                held_up += 1;
                if is_urgent {
                    peers.replication_cutoff.cut_off_through(upto.min(limit));
                } else {
                    asked_at = None;
                }
                // Pass `limit`, which openraft caps at the newest snapshot. openraft would ignore an index that was
                // already requested, even if a follower blocked that purge.
                raft.trigger().purge_log(limit).await
            }
        };
        // Raft has stopped, which `watch_raft` reports.
        if done.is_err() {
            return;
        }
    }
}

/// Returns the part of the log that is retained until it is in the backup archive. Returns `None` without an archive,
/// or if that part has outgrown its limit.
pub(super) fn retained(context: &Context, log: &Log) -> Option<RetainedLog> {
    let space = context.resources.disk.latest().map(|(space, _)| space);
    context.backups.as_ref()?.retained(log, space.as_ref())
}

/// Returns the last log index that may be purged without losing entries retained for the archive, or `None` if nothing
/// may be purged.
pub(super) fn purge_limit(retained: Option<RetainedLog>) -> Option<u64> {
    retained.map_or(Some(u64::MAX), |retained| {
        retained.first_index.checked_sub(1)
    })
}

/// Returns the index through which openraft's automatic purge would go after a snapshot, capped at `limit`. Returns
/// `None` if fewer than `PURGE_ENTRIES_MIN` entries would be purged.
fn routine_purge(
    snapshot: Option<u64>,
    keep_entries: u64,
    limit: Option<u64>,
    purged: Option<u64>,
) -> Option<u64> {
    let upto = snapshot?.checked_sub(keep_entries)?.min(limit?);
    let first = purged.map_or(0, |purged| purged + 1);
    (upto + 1 >= first + PURGE_ENTRIES_MIN).then_some(upto)
}

#[derive(Debug, PartialEq, Eq)]
enum LogCompactionStep {
    Wait,
    Snapshot,
    Purge(u64),
}

/// Chooses the next step to shorten an oversized log. `asked_at` is the index that the newest snapshot had when a new
/// one was requested. If `is_urgent`, the log is purged up to a fresh snapshot, even if a follower is still reading
/// those entries.
fn next_step(
    snapshot: Option<u64>,
    applied: Option<u64>,
    purged: Option<u64>,
    asked_at: Option<u64>,
    is_urgent: bool,
) -> LogCompactionStep {
    let is_new = applied <= snapshot || asked_at.is_some_and(|asked_at| snapshot > Some(asked_at));
    match snapshot {
        // Purge up to the existing snapshot. A newer snapshot would only move the purge point further ahead of a
        // follower that is catching up.
        Some(snapshot) if Some(snapshot) > purged && (is_new || !is_urgent) => {
            LogCompactionStep::Purge(snapshot)
        }
        // Request a snapshot even if one may be in progress. openraft ignores the request then, but may have ignored
        // the first request for the same reason.
        _ if applied > snapshot => LogCompactionStep::Snapshot,
        _ => LogCompactionStep::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::{LogCompactionStep, next_step, routine_purge};

    #[test]
    fn a_routine_purge_ends_before_the_kept_and_the_unarchived_entries() {
        let purge = |limit, purged| routine_purge(Some(1_000), 100, limit, purged);
        assert_eq!(purge(Some(u64::MAX), None), Some(900));
        assert_eq!(purge(Some(500), None), Some(500));
        assert_eq!(purge(Some(500), Some(400)), None, "too few entries");
        assert_eq!(purge(None, None), None, "nothing is archived");
        assert_eq!(routine_purge(Some(99), 100, Some(u64::MAX), None), None);
    }

    #[test]
    fn a_long_log_is_cut_at_a_new_snapshot() {
        let next = |snapshot, applied, purged, asked_at| {
            next_step(snapshot, applied, purged, asked_at, false)
        };
        assert_eq!(next(None, None, None, None), LogCompactionStep::Wait);
        assert_eq!(
            next(Some(5), Some(5), Some(5), None),
            LogCompactionStep::Wait,
            "there is nothing newer to take one of"
        );
        assert_eq!(next(None, Some(9), None, None), LogCompactionStep::Snapshot);
        assert_eq!(
            next(None, Some(9), None, Some(0)),
            LogCompactionStep::Snapshot,
            "it is requested until it is there"
        );
        assert_eq!(
            next(Some(9), Some(12), None, Some(0)),
            LogCompactionStep::Purge(9)
        );
        assert_eq!(
            next(Some(9), Some(12), Some(9), None),
            LogCompactionStep::Snapshot
        );
        assert_eq!(
            next(Some(9), Some(12), Some(9), Some(0)),
            LogCompactionStep::Snapshot,
            "consensus has cut it there already"
        );
    }

    #[test]
    fn a_follower_that_holds_up_the_cut_is_waited_for_until_the_log_is_far_too_long() {
        assert_eq!(
            next_step(Some(9), Some(99), Some(4), None, false),
            LogCompactionStep::Purge(9),
            "another snapshot would only move the cut"
        );
        assert_eq!(
            next_step(Some(9), Some(99), Some(4), None, true),
            LogCompactionStep::Snapshot,
            "the follower gets a new one"
        );
        assert_eq!(
            next_step(Some(9), Some(99), Some(4), Some(9), true),
            LogCompactionStep::Snapshot,
            "it is requested until it is there"
        );
        assert_eq!(
            next_step(Some(98), Some(99), Some(4), Some(9), true),
            LogCompactionStep::Purge(98)
        );
    }
}
