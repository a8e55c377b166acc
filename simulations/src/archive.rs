//! Reads a cluster's log archive from the simulated bucket, to compare it with the committed log and to find restore
//! points.

use crate::checker::ClusterChecker;
use crate::run::Notes;
use ordo_backup::{
    ArchiveSegment, CLOCK_SKEW_MS_MAX, ClusterDirectory, Identities, Inventory, Manifest,
    RestorePlan, SnapshotInfo, Until,
};
use ordo_storage::{Entry, EntryPayload, decode_record};
use std::collections::BTreeMap;

/// A snapshot of one cluster's directory in the bucket.
pub struct Archive {
    /// The backups, segments and recorded gaps.
    pub inventory: Inventory,
    /// The entries of all segments. Segments may overlap, so an entry can appear twice.
    entries: Vec<Entry>,
}

/// A restore target, and the last log index that a restore to this target must apply.
pub type Target = (Until, u64);

/// Lists the backups, segments and gaps in a cluster's directory from
/// [`Bucket::contents`](crate::bucket::Bucket::contents).
///
/// # Panics
/// Never, because requests to the bucket's contents neither wait nor fail.
pub fn inventory(directory: &ClusterDirectory) -> Inventory {
    block_on(directory.inventory()).expect("a bucket in memory can be listed")
}

impl Archive {
    /// Reads all log segments in a directory from `Bucket::contents`.
    ///
    /// # Errors
    /// If a segment or an entry cannot be decoded.
    pub fn read(directory: &ClusterDirectory) -> anyhow::Result<Self> {
        let inventory = inventory(directory);
        let mut entries = Vec::new();
        for segment in &inventory.segments {
            entries.extend(block_on(read_segment(directory, *segment))?);
        }
        Ok(Self { inventory, entries })
    }

    /// Returns the last archived log index, or 0 if there are no segments.
    fn end(&self) -> u64 {
        self.inventory.segments.last().map_or(0, |it| it.last)
    }

    /// Checks that every archived entry was committed, and that no entry is missing outside a recorded gap. If
    /// `is_pruned`, entries up to the newest backup may be missing too.
    pub fn check(&self, watch: &ClusterChecker, is_pruned: bool, notes: &Notes) {
        if let Some(entry) = self.entries.iter().find(|it| !watch.is_committed(it)) {
            notes.violation(
                "archive_is_the_log",
                format_args!("the archived entry {} was not committed", entry.log_id),
            );
        }
        let Inventory { backups, gaps, .. } = &self.inventory;
        if let Some(backup) = backups.unreadable.first() {
            notes.violation("archive_is_readable", &backup.error);
        }
        let newest = if is_pruned {
            backups.readable.last()
        } else {
            None
        };
        let pruned = newest.map_or(0, |it| it.snapshot.index);
        let is_excused = |index: u64| {
            index <= pruned || gaps.iter().any(|it| (it.first..=it.last).contains(&index))
        };
        let spans = self.inventory.archived();
        let mut holes = spans.windows(2).flat_map(|it| it[0].last + 1..it[1].first);
        if let Some(index) = holes.find(|index| !is_excused(*index)) {
            notes.violation(
                "archive_is_complete",
                format_args!("{index} is in no segment and no recorded gap: {spans:?}, {gaps:?}"),
            );
        }
    }

    /// Returns the latest restorable point. That point is before the archive's end if the archive has a gap with no
    /// later backup.
    pub fn latest(&self) -> Option<Target> {
        let last = self.inventory.restorable().last()?.last;
        Some(if last >= self.end() {
            (Until::End, last)
        } else {
            (Until::Index(last), last)
        })
    }

    /// Returns a restore target for every restorable log index.
    pub fn indexes(&self) -> Vec<Target> {
        let spans = self.inventory.restorable().into_iter();
        let indexes = spans.flat_map(|span| span.first..=span.last);
        indexes.map(|index| (Until::Index(index), index)).collect()
    }

    /// Returns restore targets by wall time: the first and the last millisecond between each two consecutive entries,
    /// if a backup covers them.
    pub fn times(&self) -> Vec<Target> {
        let entries = self.entries.iter();
        let times: BTreeMap<u64, u64> = entries.map(|it| (it.log_id.index, wall_ms(it))).collect();
        let mut latest_ms = 0;
        let mut targets = Vec::new();
        for (index, ms) in &times {
            latest_ms = latest_ms.max(*ms);
            if let Some(next_ms) = times.get(&(index + 1)).filter(|next| **next > latest_ms) {
                targets.extend([latest_ms, next_ms - 1].map(|ms| (Until::Time(ms), *index)));
            }
        }
        // Drop a restore target if the next entry's timestamp is far ahead and later entries return to earlier times,
        // because a restore does not stop at such an entry.
        targets.retain(|(until, index)| {
            let mut later = times.range(index + 1..).map(|(_, ms)| *ms);
            let next_ms = later.next().unwrap_or(0);
            matches!(until, Until::Time(ms) if next_ms <= ms + CLOCK_SKEW_MS_MAX || later.all(|it| it == 0 || it > *ms))
        });
        targets.retain(|(until, _)| self.inventory.plan(None, *until).is_ok());
        targets
    }
}

fn wall_ms(entry: &Entry) -> u64 {
    let EntryPayload::Normal(data) = &entry.payload else {
        return 0;
    };
    let decoded = ordo_storage::entry::decode(data.0.clone());
    decoded.expect("it equals a committed entry").wall_time.0
}

/// Reads a segment's entries through a made-up restore plan whose backup ends just before the segment. This omits index
/// 0, which no restore reads.
async fn read_segment(
    directory: &ClusterDirectory,
    segment: ArchiveSegment,
) -> anyhow::Result<Vec<Entry>> {
    let manifest = Manifest {
        id: String::new(),
        cluster_id: directory.id(),
        created_ms: 0,
        number: 0,
        archive: None,
        snapshot: SnapshotInfo {
            index: segment.first.saturating_sub(1),
            ..SnapshotInfo::default()
        },
        recipients: Vec::new(),
        files: Vec::new(),
    };
    let plan = RestorePlan {
        manifest,
        segments: vec![segment],
        until: Until::End,
    };
    let mut log = directory.reader(Identities::default()).log(&plan);
    let mut entries = Vec::new();
    while let Some(batch) = log.next().await? {
        for entry in batch {
            entries.push(decode_record(entry.index, entry.data)?);
        }
    }
    Ok(entries)
}

/// Runs a future to completion on a temporary runtime, between two steps of the simulation.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("a runtime without drivers needs no resources");
    runtime.block_on(future)
}
