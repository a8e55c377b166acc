//! Decides whether this node's log continues what the repository has.
//!
//! Within one history a committed entry never changes, so one entry is enough to compare. After all nodes were reverted,
//! terms and indexes repeat, which is why its contents are compared too.

use super::BackupError;
use super::archiver::{OPERATION_WITHIN, entry_of, gap_to_proto};
use super::uploader::Uploader;
use crate::backup_status::BackupStatus;
use crate::context::Context;
use ordo_backup::{LastEntry, SEGMENT_BYTES_MAX, Segment, SnapshotInfo, Writer};
use ordo_storage::decode_record;
use ordo_storage::log::Log;
use ordo_wire::v1::ArchiveGap;

/// The result of a comparison.
#[derive(Debug, PartialEq, Eq)]
enum Continuity {
    Continues,
    /// This node has nothing that it could compare.
    Unknown,
    /// With the difference, as a sentence.
    Differs(String),
}

/// Finds where the archive ends, in a history that this node's log continues. `None` if this node does not know enough
/// of the log yet, or has just begun another history.
pub(super) async fn find(
    context: &Context,
    status: &BackupStatus,
    uploader: &mut Uploader,
) -> Result<Option<End>, BackupError> {
    let forked = |writer: Writer| async move { Ok(writer.directory().last_fork().await?) };
    if let Some(fork) = uploader.run(OPERATION_WITHIN, forked).await? {
        status.enter_history(&fork);
    }
    let history = status.history();
    let log = &context.cluster.log;
    let first = context.cluster.log.bounds().first;
    let find = move |writer| find_end(writer, first);
    let end = uploader.run(OPERATION_WITHIN, find).await?;
    let continuity = match end.reached.filter(|index| Some(*index) > log.committed()) {
        // A later leader may have written it. This index includes all that was committed before it was found.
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
            uploader.run(OPERATION_WITHIN, compare).await?
        }
    };
    match continuity {
        Continuity::Differs(reason) => {
            let now_ms = (context.wall)();
            let fork = move |writer: Writer| async move {
                // The archiver and the scheduler may find the same difference, and must not each begin a history.
                let compared = writer.directory().with_history(history);
                Ok(compared.fork(now_ms, reason).await?)
            };
            status.enter_history(&uploader.run(OPERATION_WITHIN, fork).await?);
            return Ok(None);
        }
        // Otherwise a node that has the entries compares them, or a gap and a backup follow.
        Continuity::Unknown if end.next >= first => {
            status.want_backup(log.committed().unwrap_or(0))
        }
        Continuity::Continues | Continuity::Unknown => {}
    }
    Ok(Some(end))
}

/// Where the repository ends.
pub(super) struct End {
    /// The next index to archive, and the last range that the archive lacks before it.
    pub(super) next: u64,
    pub(super) gap: Option<ArchiveGap>,
    /// The last index in a segment, a recorded gap or a backup.
    reached: Option<u64>,
    segment: Option<Segment>,
    backup: Option<SnapshotInfo>,
}

/// The node's log begins at `first`.
async fn find_end(writer: Writer, first: u64) -> Result<End, BackupError> {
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
    // A new archive begins with the node's log, which is a gap only if the newest backup ends before that.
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
    Ok(End {
        next,
        gap,
        reached: recorded.max(backup.map(|snapshot| snapshot.index)),
        // A backup follows a gap.
        segment: segment.filter(|segment| Some(segment.last) == recorded),
        backup,
    })
}

/// Compares the log with the archive's last segment and the newest backup. Their entries must be committed here.
async fn compare(
    writer: &Writer,
    log: &Log,
    segment: Option<Segment>,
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
        (Some(archived), Some(own)) => Some(archived.is(&entry_of(own)?)),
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

/// The term of an entry in the log, or of the last one that was purged.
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

/// Compares the times in a segment's name with those of the same entries in the log, as far as it has them.
fn has_times_of(log: &Log, segment: &Segment) -> Result<Option<bool>, BackupError> {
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
