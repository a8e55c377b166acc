//! Decides whether this node's log continues the history that is stored in the backup repository.
//!
//! Within one history a committed entry never changes, so comparing a single entry is enough. The entry's contents are
//! compared too, because terms and indexes repeat after all nodes have been reverted.

use super::BackupError;
use super::archiver::{OPERATION_TIMEOUT, entry_of, gap_to_proto};
use super::uploader::Uploader;
use crate::backup_status::BackupStatus;
use crate::context::Context;
use ordo_backup::{ArchiveSegment, LastEntry, RepositoryWriter, SEGMENT_BYTES_MAX, SnapshotInfo};
use ordo_storage::decode_record;
use ordo_storage::log::Log;
use ordo_wire::v1::ArchiveGap;

/// The result of comparing this node's log with the repository.
#[derive(Debug, PartialEq, Eq)]
enum Continuity {
    Continues,
    /// This node's log has no entry that could be compared.
    Unknown,
    /// The log and the repository have diverged. Holds a human-readable description of the difference.
    Differs(String),
}

/// Finds where the archive ends, in a history that this node's log continues. If the log differs from the repository,
/// starts a new history and returns `None`. Also returns `None` if this node does not know enough of the log yet.
pub(super) async fn find(
    context: &Context,
    status: &BackupStatus,
    uploader: &mut Uploader,
) -> Result<Option<RepositoryEnd>, BackupError> {
    let forked =
        |writer: RepositoryWriter| async move { Ok(writer.directory().last_fork().await?) };
    if let Some(fork) = uploader.run(OPERATION_TIMEOUT, forked).await? {
        status.enter_history(&fork);
    }
    let history = status.history();
    let log = &context.cluster.log;
    let first = context.cluster.log.bounds().first;
    let find = move |writer| find_end(writer, first);
    let end = uploader.run(OPERATION_TIMEOUT, find).await?;
    let continuity = match end.reached.filter(|index| Some(*index) > log.committed()) {
        // The repository is ahead of this node, which is normal if a later leader has archived. Ask the leader for the
        // commit index, which covers everything that was committed before the repository was read.
        Some(reached) => match context.forwarder().forward(Vec::new()).await {
            Ok(committed) if committed < reached => Continuity::Differs(format!(
                "the repository reaches log entry {reached}, but the cluster's log ends at {committed}"
            )),
            _ => return Ok(None),
        },
        None => {
            let log = log.clone();
            let segment = end.segment;
            let backup = end.backup;
            let compare =
                move |writer| async move { compare(&writer, &log, segment, backup).await };
            uploader.run(OPERATION_TIMEOUT, compare).await?
        }
    };
    match continuity {
        Continuity::Differs(reason) => {
            let now_ms = (context.wall)();
            let fork = move |writer: RepositoryWriter| async move {
                // The log archiver and the backup scheduler may both find that the log differs from the repository.
                // Fork from the history that was compared, so that they do not each start a new one.
                let compared = writer.directory().with_history(history);
                Ok(compared.fork(now_ms, reason).await?)
            };
            status.enter_history(&uploader.run(OPERATION_TIMEOUT, fork).await?);
            return Ok(None);
        }
        // The archive cannot be verified, so request a backup. That is unnecessary if the archive ends before this
        // node's log begins: then a node that has the entries compares them, or a gap is recorded and a backup follows.
        Continuity::Unknown if end.next >= first => {
            status.want_backup(log.committed().unwrap_or(0))
        }
        Continuity::Continues | Continuity::Unknown => {}
    }
    Ok(Some(end))
}

/// Where the repository's archive and backups end.
pub(super) struct RepositoryEnd {
    /// The next log index to archive.
    pub(super) next: u64,
    /// The last range of entries before `next` that the archive lacks.
    pub(super) gap: Option<ArchiveGap>,
    /// The highest log index in any segment, recorded gap or backup.
    reached: Option<u64>,
    segment: Option<ArchiveSegment>,
    backup: Option<SnapshotInfo>,
}

/// Reads where the repository ends. `first` is the first index in this node's log.
async fn find_end(writer: RepositoryWriter, first: u64) -> Result<RepositoryEnd, BackupError> {
    let directory = writer.directory();
    let segment = directory.last_segment(first.saturating_sub(1)).await?;
    let gap = directory.gaps().await?.last().map(gap_to_proto);
    let backup = directory
        .backups()
        .await?
        .readable
        .pop()
        .map(|backup| backup.snapshot);
    let recorded = segment
        .map(|segment| segment.last)
        .max(gap.map(|gap| gap.last_index));
    // An empty archive starts at the beginning of this node's log. That leaves a gap only if no backup covers the
    // earlier entries.
    let (next, gap) = match (recorded, backup) {
        (Some(last), _) => (last + 1, gap),
        (None, Some(newest)) => (first.min(newest.index + 1), None),
        (None, None) => {
            let before = first.checked_sub(1).map(|last_index| ArchiveGap {
                first_index: 0,
                last_index,
            });
            (first, before)
        }
    };
    Ok(RepositoryEnd {
        next,
        gap,
        reached: recorded.max(backup.map(|snapshot| snapshot.index)),
        // A segment that is followed by a gap need not be compared, because a gap triggers a full backup.
        segment: segment.filter(|segment| Some(segment.last) == recorded),
        backup,
    })
}

/// Compares the log with the archive's last segment and with the newest backup. The caller ensures that their entries
/// are committed on this node.
async fn compare(
    writer: &RepositoryWriter,
    log: &Log,
    segment: Option<ArchiveSegment>,
    backup: Option<SnapshotInfo>,
) -> Result<Continuity, BackupError> {
    let differs =
        |index, what| Continuity::Differs(format!("log entry {index} differs from that in {what}"));
    if let Some(backup) = backup
        && term_at(log, backup.index)?.is_some_and(|term| term != backup.term)
    {
        return Ok(differs(backup.index, "the newest backup"));
    }
    let Some(segment) = segment else {
        return Ok(Continuity::Continues);
    };
    let archived = writer.directory().last_entry(&segment).await?;
    let own = log.read(segment.last, segment.last + 1, usize::MAX)?.pop();
    let is_same = match (archived, own) {
        (None, _) => has_times_of(log, &segment)?,
        (Some(archived), Some(own)) => Some(archived.matches(&entry_of(own)?)),
        (Some(archived), None) => {
            let term = match archived {
                LastEntry::Plain(entry) => {
                    decode_record(entry.index, entry.data)?
                        .log_id
                        .leader_id
                        .term
                }
                LastEntry::Encrypted { term, .. } => term,
            };
            term_at(log, segment.last)?.map(|own| own == term)
        }
    };
    Ok(match is_same {
        Some(true) => Continuity::Continues,
        Some(false) => differs(segment.last, "the archive"),
        None => Continuity::Unknown,
    })
}

/// Returns the term of the entry at `index`, if that entry is in the log or is the last purged one.
fn term_at(log: &Log, index: u64) -> Result<Option<u64>, BackupError> {
    Ok(match log.read(index, index + 1, usize::MAX)?.pop() {
        Some(record) => Some(
            decode_record(index, record.into_payload())?
                .log_id
                .leader_id
                .term,
        ),
        None => (log.bounds().purge)
            .filter(|purged| purged.index == index)
            .map(|purged| purged.term),
    })
}

/// Compares the earliest and latest wall times in a segment's name with those of the same entries in the log. Returns
/// `None` if the entries that remain in the log do not settle whether they match.
fn has_times_of(log: &Log, segment: &ArchiveSegment) -> Result<Option<bool>, BackupError> {
    let records = log.read(segment.first, segment.last + 1, SEGMENT_BYTES_MAX)?;
    let is_whole = records.len() as u64 == segment.last - segment.first + 1;
    let mut times = Vec::new();
    for record in records {
        times.extend(Some(entry_of(record)?.wall_time_ms).filter(|ms| *ms > 0));
    }
    let (Some(earliest), Some(latest)) = (times.iter().min(), times.iter().max()) else {
        return Ok((is_whole && segment.latest_ms > 0).then_some(false));
    };
    Ok(if is_whole {
        Some((*earliest, *latest) == (segment.earliest_ms, segment.latest_ms))
    } else if *earliest < segment.earliest_ms || *latest > segment.latest_ms {
        Some(false)
    } else {
        (*latest == segment.latest_ms).then_some(true)
    })
}
