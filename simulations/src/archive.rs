//! A cluster's archive as it is in the bucket: compared with the committed log, and searched for points to restore.

use crate::checker::Watch;
use crate::run::Notes;
use ordo_backup::{
    CLOCK_SKEW_MS_MAX, ClusterDirectory, Identities, Inventory, Manifest, RestorePlan, Segment,
    SnapshotInfo, Until,
};
use ordo_storage::{Entry, EntryPayload, decode_record};
use std::collections::BTreeMap;

/// Everything in a cluster's directory at one moment.
pub struct Archive {
    /// The backups, segments and recorded gaps.
    pub inventory: Inventory,
    /// The entries of all segments, so some of them twice.
    entries: Vec<Entry>,
}

/// Where a restore is asked to stop, and the last index that it must then apply.
pub type Target = (Until, u64);

/// Lists a directory of [`Bucket::contents`](crate::bucket::Bucket::contents).
///
/// # Panics
/// Never: those requests neither wait nor fail.
pub fn inventory(directory: &ClusterDirectory) -> Inventory {
    block_on(directory.inventory()).expect("a bucket in memory can be listed")
}

impl Archive {
    /// Reads all segments of such a directory.
    ///
    /// # Errors
    /// A segment or an entry that cannot be decoded.
    pub fn read(directory: &ClusterDirectory) -> anyhow::Result<Self> {
        let inventory = inventory(directory);
        let mut entries = Vec::new();
        for segment in &inventory.segments {
            entries.extend(block_on(read_segment(directory, *segment))?);
        }
        Ok(Self { inventory, entries })
    }

    /// The last index in a segment.
    fn end(&self) -> u64 {
        self.inventory.segments.last().map_or(0, |it| it.last)
    }

    /// Checks that every archived entry is the committed one, and that none is missing outside a recorded gap. A prune
    /// may remove any entries before the newest backup.
    pub fn check(&self, watch: &Watch, is_pruned: bool, notes: &Notes) {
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

    /// The latest point that can be restored. It is before the archive's end if no backup has followed a gap yet.
    pub fn latest(&self) -> Option<Target> {
        let last = self.inventory.restorable().last()?.last;
        Some(if last >= self.end() {
            (Until::End, last)
        } else {
            (Until::Index(last), last)
        })
    }

    /// All indexes that can be restored.
    pub fn indexes(&self) -> Vec<Target> {
        let spans = self.inventory.restorable().into_iter();
        let indexes = spans.flat_map(|span| span.first..=span.last);
        indexes.map(|index| (Until::Index(index), index)).collect()
    }

    /// The first and the last millisecond between any two entries, where a backup reaches.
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
        // A restore passes the entries of a clock that was far ahead.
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
    let decoded = ordo_wire::entry::decode(data.0.clone());
    decoded.expect("it equals a committed entry").wall_time.0
}

/// Reads a segment as if it followed a backup. That leaves out index 0, which no restore reads.
async fn read_segment(
    directory: &ClusterDirectory,
    segment: Segment,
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

/// Runs a future between two steps of the simulation.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("a runtime without drivers needs no resources");
    runtime.block_on(future)
}
