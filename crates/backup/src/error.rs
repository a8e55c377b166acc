//! The errors of repository operations.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use crate::limits::FORMAT;

/// The result of an operation on a repository.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of a [`SnapshotSource`](crate::SnapshotSource).
pub type SourceError = Box<dyn std::error::Error + Send + Sync>;

/// A failed repository operation. `object` is a path or an `s3://` URL. No message contains a secret or the contents of
/// a backup.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "each variant's text shows its fields")]
pub enum Error {
    /// An argument or a setting is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The location, cluster, backup or point in time does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The bucket or the file system denies access.
    #[error("cannot {action} {object}: {cause}; check the credentials and permissions")]
    Denied {
        action: &'static str,
        object: String,
        cause: String,
    },
    /// A transient failure: the operation may succeed if retried.
    #[error("cannot {action} {object}: {cause}")]
    Unavailable {
        action: &'static str,
        object: String,
        cause: String,
    },
    /// The disk or the bucket is full.
    #[error("cannot write {object}: {cause}; free some space there and try again")]
    Full { object: String, cause: String },
    /// Any other failure of the bucket or the file system.
    #[error("cannot {action} {object}: {cause}")]
    Io {
        action: &'static str,
        object: String,
        cause: String,
    },
    /// An object that a backup or the archive needs does not exist.
    #[error("{object} is missing; {REPLACE}")]
    Missing { object: String },
    /// An object is shorter than when it was written.
    #[error("{object} is truncated after {bytes} bytes; {REPLACE}")]
    Truncated { object: String, bytes: u64 },
    /// An object's contents differ from what was written under that name.
    #[error("{object} is damaged: {what}; {REPLACE}")]
    Damaged { object: String, what: String },
    /// An object is in an archive storage class of the bucket, and cannot be read until it is restored from there.
    #[error(
        "{object} is in an archive storage class and cannot be read; exclude the repository from the bucket's \
         lifecycle transitions"
    )]
    Archived { object: String },
    /// A later version of Ordo wrote the object, in a format that this version cannot read.
    #[error(
        "{object} has format {format}, but this version of Ordo reads only format {FORMAT}; use a newer version"
    )]
    NewerFormat { object: String, format: u64 },
    /// The object is encrypted, and no private key was given.
    #[error("{object} is encrypted; pass its private key with --identity-file")]
    NoKey { object: String },
    /// The object is encrypted, and none of the given private keys matches.
    #[error(
        "wrong key: {object} is encrypted for {needed}, but the identity file has {given}; pass the matching file with \
         --identity-file"
    )]
    WrongKey {
        object: String,
        needed: String,
        given: String,
    },
    /// The archive lacks the log entries `first` through `last`, which the restore needs.
    #[error(
        "the archive in {object} has a gap: log entries {first} to {last} are missing; use --until {} to stop before \
         the gap, or a backup that was taken after it",
        first.saturating_sub(1)
    )]
    Gap {
        object: String,
        first: u64,
        last: u64,
    },
    /// A segment of the archive is missing, truncated or damaged. The entries through `until` were read.
    #[error("{cause}: use --until {until} to stop before this segment")]
    Segment { cause: Box<Error>, until: u64 },
    /// A file of the snapshot being backed up could not be read, or differs from its declared length or checksum.
    #[error("cannot read {file} of the snapshot")]
    Source {
        file: String,
        #[source]
        cause: SourceError,
    },
}

const REPLACE: &str =
    "replace it from a copy, or choose a backup or a point in time that does not need it";

impl Error {
    /// Classifies an error of the file system.
    pub(crate) fn io(action: &'static str, object: impl Display, error: &io::Error) -> Self {
        let object = object.to_string();
        let cause = error.to_string();
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Self::Full { object, cause },
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Self::Denied {
                action,
                object,
                cause,
            },
            _ => Self::Io {
                action,
                object,
                cause,
            },
        }
    }

    pub(crate) fn damaged(object: &str, what: impl Into<String>) -> Self {
        Self::Damaged {
            object: object.to_owned(),
            what: what.into(),
        }
    }

    pub(crate) fn truncated(object: &str, bytes: u64) -> Self {
        Self::Truncated {
            object: object.to_owned(),
            bytes,
        }
    }

    /// Wraps the error of a missing, truncated or damaged segment with `until`, the last index that a restore can reach
    /// without that segment. Other errors are returned unchanged.
    pub(crate) fn in_segment_after(self, until: u64) -> Self {
        match self {
            Self::Missing { .. } | Self::Truncated { .. } | Self::Damaged { .. } => Self::Segment {
                cause: Box::new(self),
                until,
            },
            other => other,
        }
    }

    /// Turns an error about an object's state into a description of the damage, without the advice meant for a restore.
    /// Any other error, such as a network failure, is returned as `Err`.
    pub(crate) fn into_damage(self) -> Result<String> {
        match self {
            Self::Missing { .. }
            | Self::Truncated { .. }
            | Self::Damaged { .. }
            | Self::Archived { .. }
            | Self::NewerFormat { .. } => Ok(self.to_string().replace(&format!("; {REPLACE}"), "")),
            other => Err(other),
        }
    }

    pub(crate) fn of_source(file: &str, cause: impl Into<SourceError>) -> Self {
        Self::Source {
            file: file.to_owned(),
            cause: cause.into(),
        }
    }
}

/// Fails unless an object has the length with which it was written.
pub(crate) fn check_length(object: &str, bytes: u64, expected: u64) -> Result<()> {
    match bytes.cmp(&expected) {
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Less => Err(Error::truncated(object, bytes)),
        std::cmp::Ordering::Greater => Err(Error::damaged(
            object,
            format!("it has {bytes} bytes instead of {expected}"),
        )),
    }
}

/// Fails unless this version of Ordo can read objects of the given format version.
pub(crate) fn check_format(object: &str, format: u64) -> Result<()> {
    match format {
        0 => Err(Error::damaged(object, "it has no format version")),
        format if format > u64::from(FORMAT) => Err(Error::NewerFormat {
            object: object.to_owned(),
            format,
        }),
        _ => Ok(()),
    }
}
