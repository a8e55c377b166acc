//! Output formats of the `ordo backup` commands.

use ordo_backup::{
    BackupResult, Gap, IncarnationClaim, Inventory, Manifest, PruneSummary, Span, SupersededMark,
};
use ordo_client::Uuid;
use ordo_format::Row;
use ordo_node::restore::Verification;
use ordo_wire::units::counted;
use serde::Serialize;

use super::{bytes, time};
use crate::escape;

/// One backup, as shown by `ordo backup list` and `ordo backup create`.
#[derive(Serialize)]
struct BackupRow {
    id: String,
    index: u64,
    term: u64,
    taken_at_ms: u64,
    incarnation: u64,
    feature_level: u32,
    node_id: u64,
    files: usize,
    bytes: u64,
    /// Fingerprints of the keys for which the backup is encrypted. Empty if it is not encrypted.
    keys: Vec<String>,
}

/// The output of `ordo backup create`.
#[derive(Serialize)]
pub struct CreatedBackup {
    location: String,
    cluster_id: String,
    #[serde(flatten)]
    backup: BackupRow,
    uploaded_files: u64,
    uploaded_bytes: u64,
    reused_files: u64,
    reused_bytes: u64,
}

/// The output of `ordo backup list`: one cluster's backups, archived log and restores in a repository.
#[derive(Serialize)]
pub struct BackupList {
    cluster_id: String,
    backups: Vec<BackupRow>,
    unreadable: Vec<UnreadableBackup>,
    archive: Vec<Range>,
    archive_segments: usize,
    archive_bytes: u64,
    gaps: Vec<GapRange>,
    restorable: Vec<Range>,
    /// The cluster from which the listed cluster was restored or recovered.
    restored_from: Option<Restore>,
    /// The clusters that were restored or recovered from the listed cluster, including restore drills.
    restored_as: Vec<Restore>,
    /// The cluster's superseded mark, or `None` (JSON null) if it has none.
    superseded: Option<Superseded>,
}

#[derive(Serialize)]
struct Superseded {
    /// The id of the successor cluster, or `None` (JSON null) if the mark is unreadable.
    cluster_id: Option<Uuid>,
    marked_at_ms: u64,
    #[serde(skip)]
    text: String,
}

/// A restore or recovery that links the listed cluster with another. `cluster_id` identifies the other cluster.
#[derive(Serialize)]
struct Restore {
    cluster_id: String,
    /// The incarnation that the restore started.
    incarnation: u64,
    restored_at_ms: u64,
}

#[derive(Serialize)]
struct UnreadableBackup {
    id: String,
    error: String,
}

#[derive(Serialize)]
struct Range {
    first_index: u64,
    last_index: u64,
    first_time_ms: u64,
    last_time_ms: u64,
}

#[derive(Serialize)]
struct GapRange {
    first_index: u64,
    last_index: u64,
    /// When the cluster recorded this gap in the archive. `None` (JSON null) if it never did, which suggests that
    /// segments were deleted.
    recorded_at_ms: Option<u64>,
}

/// The output of `ordo backup prune`.
#[derive(Serialize)]
pub struct PrunedBackups {
    cluster_id: String,
    dry_run: bool,
    kept_backups: Vec<String>,
    deleted_backups: Vec<String>,
    deleted_files: u64,
    deleted_segments: u64,
    deleted_bytes: u64,
    obsolete: Vec<ObsoleteBackups>,
}

/// The backups of a superseded cluster or of an earlier history, which an ordinary prune does not delete.
#[derive(Serialize)]
pub struct ObsoleteBackups {
    pub cluster_id: Uuid,
    pub history: u64,
    /// The command line that deletes these backups.
    pub command: String,
}

impl From<&Manifest> for BackupRow {
    fn from(manifest: &Manifest) -> Self {
        let snapshot = manifest.snapshot;
        Self {
            id: manifest.id.clone(),
            index: snapshot.index,
            term: snapshot.term,
            taken_at_ms: manifest.time_ms(),
            incarnation: snapshot.incarnation,
            feature_level: snapshot.level,
            node_id: snapshot.node_id,
            files: manifest.files.len(),
            bytes: manifest.bytes(),
            keys: manifest.recipients.clone(),
        }
    }
}

impl Row for BackupRow {
    const HEADINGS: &'static [&'static str] = &[
        "backup", "taken", ">index", ">node", ">files", ">size", "key",
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            time(self.taken_at_ms),
            self.index.to_string(),
            self.node_id.to_string(),
            self.files.to_string(),
            bytes(self.bytes),
            self.keys_text(),
        ]
    }
}

impl BackupRow {
    fn keys_text(&self) -> String {
        if self.keys.is_empty() {
            "not encrypted".to_owned()
        } else {
            self.keys.join(", ")
        }
    }
}

impl CreatedBackup {
    pub fn new(location: String, created: &BackupResult) -> Self {
        Self {
            location,
            cluster_id: created.manifest.cluster_id.to_string(),
            backup: BackupRow::from(&created.manifest),
            uploaded_files: created.uploaded_files,
            uploaded_bytes: created.uploaded_bytes,
            reused_files: created.reused_files,
            reused_bytes: created.reused_bytes,
        }
    }

    pub fn text(&self) -> String {
        let backup = &self.backup;
        let amount = |files, size| format!("{}, {}", counted(files, "file"), bytes(size));
        let state = format!(
            "index {} of node {}, at {}",
            backup.index,
            backup.node_id,
            time(backup.taken_at_ms)
        );
        ordo_format::properties(&[
            ("backup", backup.id.clone()),
            ("location", self.location.clone()),
            ("cluster", self.cluster_id.clone()),
            ("state", state),
            ("key", backup.keys_text()),
            ("uploaded", amount(self.uploaded_files, self.uploaded_bytes)),
            ("reused", amount(self.reused_files, self.reused_bytes)),
        ])
    }
}

impl BackupList {
    pub fn new(cluster_id: Uuid, inventory: &Inventory, restores: &[IncarnationClaim]) -> Self {
        let origin = restores
            .iter()
            .find(|restore| restore.new_cluster_id == cluster_id);
        let successors = restores
            .iter()
            .filter(|restore| restore.old_cluster_id == cluster_id);
        let archived = inventory.archived();
        Self {
            cluster_id: cluster_id.to_string(),
            backups: inventory.backups.readable.iter().map(Into::into).collect(),
            unreadable: Vec::new(),
            archive: archived.iter().map(Into::into).collect(),
            archive_segments: inventory.segments.len(),
            archive_bytes: inventory
                .segments
                .iter()
                .map(|segment| segment.stored_bytes)
                .sum(),
            gaps: gaps(&inventory.gaps, &archived),
            restorable: Vec::new(),
            superseded: None,
            restored_from: origin.map(|claim| Restore::new(claim.old_cluster_id, claim)),
            restored_as: successors
                .map(|claim| Restore::new(claim.new_cluster_id, claim))
                .collect(),
        }
    }

    /// Records the cluster's superseded mark, unless the mark has been removed.
    pub fn set_mark(&mut self, mark: Option<SupersededMark>) {
        self.superseded = mark.filter(|mark| !mark.is_removed).map(|mark| Superseded {
            cluster_id: mark.successor_id,
            marked_at_ms: mark.written_ms,
            text: mark.describe(),
        });
    }

    /// Records the unreadable backups and the restorable ranges. Unreadable objects must already be excluded from the
    /// inventory's readable backups and segments.
    pub fn set_readable(&mut self, inventory: &Inventory) {
        let unreadable = inventory.backups.unreadable.iter();
        let unreadable = unreadable.map(|backup| UnreadableBackup {
            id: backup.id.clone(),
            error: backup.error.to_string(),
        });
        self.unreadable = unreadable.collect();
        self.restorable = inventory.restorable().iter().map(Into::into).collect();
    }

    pub fn text(&self) -> String {
        let ranges = |ranges: &[Range], nothing: &str| match ranges {
            [] => nothing.to_owned(),
            ranges => lines(ranges.iter().map(Range::text)),
        };
        let size = match self.archive_segments as u64 {
            0 => String::new(),
            count => format!(
                "{} in {}",
                bytes(self.archive_bytes),
                counted(count, "segment")
            ),
        };
        let properties = ordo_format::properties(&[
            ("cluster", self.cluster_id.clone()),
            (
                "restored from",
                lines(self.restored_from.iter().map(Restore::text)),
            ),
            (
                "restored as",
                lines(self.restored_as.iter().map(Restore::text)),
            ),
            (
                "superseded",
                lines(self.superseded.iter().map(|mark| mark.text.clone())),
            ),
            ("archive", ranges(&self.archive, "none")),
            ("archive size", size),
            ("gaps", lines(self.gaps.iter().map(GapRange::text))),
            (
                "unreadable",
                lines(self.unreadable.iter().map(|backup| backup.id.clone())),
            ),
            ("restorable", ranges(&self.restorable, "nothing")),
        ]);
        if self.backups.is_empty() {
            format!("no backups\n\n{properties}")
        } else {
            format!("{}\n\n{properties}", ordo_format::table(&self.backups))
        }
    }
}

/// Lists the gaps in the log archive: recorded gaps that no segment has since filled, and holes between archived ranges
/// that no recorded gap covers.
fn gaps(recorded: &[Gap], archived: &[Span]) -> Vec<GapRange> {
    let is_filled = |gap: &Gap| {
        (archived.iter()).any(|range| range.first <= gap.first && gap.last <= range.last)
    };
    let open = recorded.iter().filter(|gap| !is_filled(gap));
    let mut gaps: Vec<GapRange> = open
        .map(|gap| GapRange {
            first_index: gap.first,
            last_index: gap.last,
            recorded_at_ms: Some(gap.recorded_ms),
        })
        .collect();
    for pair in archived.windows(2) {
        let first_index = pair[0].last + 1;
        let last_index = pair[1].first - 1;
        let explained = (recorded.iter()).fold(first_index, |next, gap| {
            if gap.first <= next {
                next.max(gap.last.saturating_add(1))
            } else {
                next
            }
        });
        if explained <= last_index {
            gaps.push(GapRange {
                first_index,
                last_index,
                recorded_at_ms: None,
            });
        }
    }
    gaps.sort_by_key(|gap| gap.first_index);
    gaps
}

impl From<&Span> for Range {
    fn from(span: &Span) -> Self {
        Self {
            first_index: span.first,
            last_index: span.last,
            first_time_ms: span.earliest_ms,
            last_time_ms: span.latest_ms,
        }
    }
}

impl Range {
    fn text(&self) -> String {
        let from = time(self.first_time_ms);
        let to = time(self.last_time_ms);
        match (self.first_index, self.last_index) {
            (first, last) if to.is_empty() => format!("index {first} to {last}"),
            (first, last) if first == last => format!("{to} (index {last})"),
            (first, last) => format!("{from} to {to} (index {first} to {last})"),
        }
    }
}

impl Restore {
    fn new(cluster_id: Uuid, claim: &IncarnationClaim) -> Self {
        Self {
            cluster_id: cluster_id.to_string(),
            incarnation: claim.incarnation,
            restored_at_ms: claim.claimed_ms,
        }
    }

    fn text(&self) -> String {
        let at = time(self.restored_at_ms);
        format!(
            "{} at {at} (incarnation {})",
            self.cluster_id, self.incarnation
        )
    }
}

impl GapRange {
    fn text(&self) -> String {
        let why = match self.recorded_at_ms {
            Some(ms) => format!("dropped by the cluster, recorded at {}", time(ms)),
            None => "segments are missing".to_owned(),
        };
        format!("index {} to {}: {why}", self.first_index, self.last_index)
    }
}

impl PrunedBackups {
    pub fn new(
        cluster_id: Uuid,
        pruned: PruneSummary,
        dry_run: bool,
        obsolete: Vec<ObsoleteBackups>,
    ) -> Self {
        Self {
            cluster_id: cluster_id.to_string(),
            dry_run,
            kept_backups: pruned.kept,
            deleted_backups: pruned.backups,
            deleted_files: pruned.files,
            deleted_segments: pruned.segments,
            deleted_bytes: pruned.bytes,
            obsolete,
        }
    }

    pub fn text(&self) -> String {
        let (deleted, kept) = if self.dry_run {
            ("would delete", "would keep")
        } else {
            ("deleted", "kept")
        };
        let each = (self.deleted_backups.iter()).map(|id| format!("{deleted} backup {id}"));
        let total = format!(
            "{deleted} {}, {} and {} ({}); {kept} {}",
            counted(self.deleted_backups.len() as u64, "backup"),
            counted(self.deleted_files, "file"),
            counted(self.deleted_segments, "log segment"),
            bytes(self.deleted_bytes),
            counted(self.kept_backups.len() as u64, "backup"),
        );
        let obsolete = self.obsolete.iter().map(|other| {
            let id = other.cluster_id;
            let owner = if id.to_string() == self.cluster_id {
                format!("history {} of this cluster", other.history)
            } else {
                format!("the superseded cluster {id}")
            };
            format!(
                "nothing prunes the backups of {owner}, which keep erased messages; once you need no restore from them, run:\n  {}",
                escape::one_line(&other.command)
            )
        });
        lines(each.chain([total]).chain(obsolete))
    }
}

/// Formats the result of `ordo backup verify` as text.
pub fn verification(found: &Verification) -> String {
    let replayed = format!(
        "to index {}, at {}",
        found.last_index,
        time(found.last_time_ms)
    );
    let problems = found
        .problems
        .iter()
        .map(|problem| escape::one_line(problem).into_owned());
    let problems = if found.problems.is_empty() {
        "none".to_owned()
    } else {
        lines(problems)
    };
    ordo_format::properties(&[
        (
            "backup",
            format!("{} (index {})", found.backup, found.backup_index),
        ),
        ("cluster", found.cluster_id.to_string()),
        ("replayed", replayed),
        ("incarnation", found.incarnation.to_string()),
        ("feature level", found.feature_level.to_string()),
        ("interfaces", found.interfaces.to_string()),
        ("pending messages", found.pending_messages.to_string()),
        ("dead letters", found.dead_letters.to_string()),
        ("problems", problems),
    ])
}

fn lines(lines: impl Iterator<Item = String>) -> String {
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use ordo_backup::{ArchiveSegment, BackupListing};

    use super::*;

    #[test]
    fn a_list_tells_recorded_gaps_from_missing_segments() {
        let segment = |first, last| ArchiveSegment {
            first,
            last,
            earliest_ms: first * 1_000,
            latest_ms: last * 1_000,
            stored_bytes: 100,
        };
        let gap = |first, last| Gap {
            first,
            last,
            recorded_ms: 1_000,
        };
        let inventory = Inventory {
            directory: String::new(),
            backups: BackupListing::default(),
            segments: vec![segment(1, 9), segment(20, 29), segment(40, 49)],
            gaps: vec![gap(10, 19), gap(41, 42)],
        };
        let mut list = BackupList::new(Uuid::nil(), &inventory, &[]);
        list.set_readable(&inventory);
        let text = list.text();
        for part in [
            "no backups",
            "1970-01-01 00:00:20.000 UTC to 1970-01-01 00:00:29.000 UTC (index 20 to 29)",
            "300 B in 3 segments",
            "index 10 to 19: dropped by the cluster",
            "index 30 to 39: segments are missing",
            "restorable    nothing",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(
            !text.contains("41") && !text.contains("19: segments"),
            "{text}"
        );
    }
}
