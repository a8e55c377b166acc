//! The contents of one cluster's directory in a backup repository, and the choice of the backup and segments that a
//! restore needs.

use crate::directory::{BackupListing, Gap};
use crate::error::{Error, Result};
use crate::limits::CLOCK_SKEW_MS_MAX;
use crate::manifest::{Manifest, SnapshotInfo, time_text};
use crate::segment::ArchiveSegment;

/// The contents of one cluster's directory in a backup repository.
#[derive(Debug)]
pub struct Inventory {
    /// The directory's path or URL.
    pub directory: String,
    /// The finished backups.
    pub backups: BackupListing,
    /// The log archive's segments, ordered by their last index. They may overlap.
    pub segments: Vec<ArchiveSegment>,
    /// The gaps in the log archive that the cluster has recorded.
    pub gaps: Vec<Gap>,
}

/// Where a restore stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// The restore stops at the end of the log archive.
    End,
    /// The restore stops after the log entry with this index.
    Index(u64),
    /// The restore stops before the first log entry whose wall time is later than this time, in milliseconds since
    /// 1970.
    Time(u64),
}

/// The backup and the log segments that a restore reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestorePlan {
    /// The backup to start from.
    pub manifest: Manifest,
    /// The segments that follow the backup without a gap, in log order.
    pub segments: Vec<ArchiveSegment>,
    /// Where the restore stops.
    pub until: Until,
}

/// A range of consecutive log indexes, with the wall times that it covers. Times are in milliseconds since 1970, or 0
/// if unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// The first log index in the range.
    pub first: u64,
    /// The last log index in the range.
    pub last: u64,
    /// The earliest wall time in the range.
    pub earliest_ms: u64,
    /// The latest wall time in the range.
    pub latest_ms: u64,
}

impl Inventory {
    /// Returns the ranges of the log that the archive has, in ascending order. Consecutive ranges are separated by a
    /// gap.
    pub fn archived(&self) -> Vec<Span> {
        let spans = self.segments.iter().map(|segment| Span {
            first: segment.first,
            last: segment.last,
            earliest_ms: segment.earliest_ms,
            latest_ms: segment.latest_ms,
        });
        merge(spans.collect())
    }

    /// Returns the ranges of the log to which a restore is possible, in ascending order. Each range begins with a
    /// backup.
    pub fn restorable(&self) -> Vec<Span> {
        let archived = self.archived();
        let spans = self.backups.readable.iter().map(|backup| {
            let index = backup.snapshot.index;
            let time_ms = backup.time_ms();
            let log =
                (archived.iter()).find(|range| range.last > index && range.first <= index + 1);
            Span {
                first: index,
                last: log.map_or(index, |log| log.last),
                earliest_ms: time_ms,
                latest_ms: log.map_or(0, |log| log.latest_ms).max(time_ms),
            }
        });
        merge(spans.collect())
    }

    /// Chooses the given backup, or else the newest that is not after `until`, and the segments that follow it.
    ///
    /// # Errors
    /// If there is no such backup, if a later manifest is unreadable, if the archive has a gap before `until`, or if
    /// `until` is an index beyond the end of the archive. A time after the end of the archive is not an error, since an
    /// idle cluster writes no entries.
    pub fn plan(&self, backup: Option<&str>, until: Until) -> Result<RestorePlan> {
        let manifest = match backup {
            Some(id) => self.backup_by_id(id, until)?,
            None => self.newest_backup_until(until)?,
        };
        let mut index = manifest.snapshot.index;
        let mut time_ms = manifest.snapshot.wall_time_ms;
        let mut later: Vec<&ArchiveSegment> = self.segments.iter().collect();
        later.sort_by_key(|segment| (segment.first, std::cmp::Reverse(segment.last)));
        let mut segments = Vec::new();
        let mut is_complete = until == Until::Index(index);
        for segment in later {
            if is_complete {
                break;
            }
            if segment.last <= index {
                continue;
            }
            if segment.first > index + 1 {
                if until == Until::Time(time_ms) {
                    break;
                }
                return Err(Error::Gap {
                    object: self.directory.clone(),
                    first: index + 1,
                    last: segment.first - 1,
                });
            }
            segments.push(*segment);
            (index, time_ms) = (segment.last, segment.latest_ms.max(time_ms));
            is_complete = until.is_before(index.saturating_add(1), time_ms);
        }
        if matches!(until, Until::Index(_)) && !is_complete {
            let what = format!(
                "the log after the backup {} ends at index {index}",
                manifest.id
            );
            return Err(self.out_of_range(until, &what));
        }
        Ok(RestorePlan {
            manifest: manifest.clone(),
            segments,
            until,
        })
    }

    fn backup_by_id(&self, id: &str, until: Until) -> Result<&Manifest> {
        if let Some(unreadable) = self
            .backups
            .unreadable
            .iter()
            .find(|backup| backup.id == id)
        {
            return Err(copy_of(&unreadable.error));
        }
        match self.backups.readable.iter().find(|backup| backup.id == id) {
            Some(backup) if until.precedes(&backup.snapshot) => {
                Err(self.out_of_range(until, &format!("the backup {id} is later")))
            }
            Some(backup) => Ok(backup),
            None => Err(Error::NotFound(format!(
                "{} has no backup {id:?}; `ordo backup list` shows those that it has",
                self.directory
            ))),
        }
    }

    fn newest_backup_until(&self, until: Until) -> Result<&Manifest> {
        let BackupListing {
            readable,
            unreadable,
        } = &self.backups;
        let chosen = readable
            .iter()
            .rfind(|backup| !until.precedes(&backup.snapshot));
        // Silently falling back from an unreadable backup to an older one could lose data. An unreadable backup is
        // ignored only if an earlier, readable backup is already past `until`.
        let newer = (unreadable.iter()).rfind(|unreadable| {
            let is_too_late =
                |backup: &Manifest| backup.id < unreadable.id && until.precedes(&backup.snapshot);
            chosen.is_none_or(|backup| backup.id < unreadable.id)
                && !readable.iter().any(is_too_late)
        });
        match (chosen, newer) {
            (_, Some(unreadable)) => Err(copy_of(&unreadable.error)),
            (Some(backup), None) => Ok(backup),
            (None, None) if readable.is_empty() => Err(Error::NotFound(format!(
                "{} has no finished backup",
                self.directory
            ))),
            (None, None) => Err(self.out_of_range(until, "every backup is later")),
        }
    }

    fn out_of_range(&self, until: Until, what: &str) -> Error {
        let ranges = self.restorable().into_iter().map(|span| {
            let from = time_text(span.earliest_ms);
            let to = time_text(span.latest_ms);
            format!("\n  index {} to {}, {from} to {to}", span.first, span.last)
        });
        Error::NotFound(format!(
            "cannot restore until {until}: {what}; {} can restore:{}",
            self.directory,
            ranges.collect::<String>()
        ))
    }
}

impl Until {
    /// Returns true if a restore stops before an entry with this index and wall time.
    pub(crate) fn is_before(self, index: u64, wall_time_ms: u64) -> bool {
        match self {
            Self::End => false,
            Self::Index(last) => last < index,
            Self::Time(last_ms) => last_ms < wall_time_ms,
        }
    }

    fn precedes(self, snapshot: &SnapshotInfo) -> bool {
        self.is_before(snapshot.index, snapshot.wall_time_ms)
    }
}

impl std::fmt::Display for Until {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::End => f.write_str("the end of the archive"),
            Self::Index(index) => write!(f, "index {index}"),
            Self::Time(ms) => f.write_str(&time_text(*ms)),
        }
    }
}

/// Joins spans that overlap or touch.
fn merge(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_by_key(|span| span.first);
    spans.dedup_by(|next, span| {
        let touches = next.first <= span.last.saturating_add(1);
        if touches {
            // If the next log range ends at a far earlier time than this one, this range's end time came from a clock
            // that was ahead. Replace it.
            let was_ahead = next.last >= span.last
                && (1..span.latest_ms.saturating_sub(CLOCK_SKEW_MS_MAX)).contains(&next.latest_ms);
            if was_ahead || next.latest_ms > span.latest_ms {
                span.latest_ms = next.latest_ms;
            }
            span.last = span.last.max(next.last);
            if span.earliest_ms == 0 {
                span.earliest_ms = next.earliest_ms;
            }
        }
        touches
    });
    spans
}

/// Clones the error of an unreadable manifest, since `Error` does not implement `Clone`.
fn copy_of(error: &Error) -> Error {
    match error {
        Error::Truncated { object, bytes } => Error::truncated(object, *bytes),
        Error::Damaged { object, what } => Error::damaged(object, what),
        Error::Archived { object } => Error::Archived {
            object: object.clone(),
        },
        Error::NewerFormat { object, format } => Error::NewerFormat {
            object: object.clone(),
            format: *format,
        },
        other => Error::Invalid(other.to_string()),
    }
}
