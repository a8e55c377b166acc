//! Errors of the Raft log, and of the state store with its snapshots.
//!
//! A failed write or sync is never retried, because the contents of the disk are then unknown. The first failure is
//! instead reported to every waiting and later caller, so both error types are cheap to clone.

use std::io;
use std::path::Path;
use std::sync::Arc;

/// An error of the Raft log. Cheap to clone, because a failed sync is reported to every caller that was waiting for it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    /// Data that is known to have been synced is corrupt. The log refuses to open, or stops if already open.
    #[error("log file {file} is damaged at offset {offset}: {what}")]
    Damage {
        /// The file's name in the log directory.
        file: String,
        /// The file offset of the batch, meta slot or header that failed verification.
        offset: u64,
        /// Description of the damage.
        what: String,
    },
    /// A required file does not exist.
    #[error("log file {file} is missing: {what}")]
    Missing {
        /// The file's name in the log directory.
        file: String,
        /// The reason why the file must exist.
        what: &'static str,
    },
    /// A file operation failed.
    #[error("cannot {action} log file {file}: {error}")]
    Io {
        /// The operation that failed, as a verb for the error message.
        action: &'static str,
        /// The file's name in the log directory.
        file: String,
        /// The operating system's error.
        error: Arc<io::Error>,
    },
    /// An index given to an append or a purge would leave a gap or an overlap in the log.
    #[error("log index {index} is out of order: expected {expected}")]
    OutOfOrder {
        /// The index that the caller passed.
        index: u64,
        /// The expected index.
        expected: u64,
    },
    /// A record exceeds the maximum record length.
    #[error("log record {index} has {bytes} bytes, more than the limit of {limit}")]
    TooLarge {
        /// The record's index.
        index: u64,
        /// The record's length in bytes.
        bytes: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// A record passed the checksum test, but this version of Ordo can't decode the record.
    #[error("log record {index} cannot be read: {what}")]
    Unreadable {
        /// The record's index.
        index: u64,
        /// Description of the problem.
        what: String,
    },
    /// An earlier write or sync failed. The log refuses all further writes even if the disk recovers, because the file
    /// contents are unknown after a failed sync.
    #[error("the log accepts no more writes after an earlier failure: {0}")]
    Failed(Arc<LogError>),
    /// The log's writer thread panicked, which is a bug. The panic message has already been printed.
    #[error("the log's writer panicked")]
    Panicked,
    /// The log was closed.
    #[error("the log is closed")]
    Closed,
}

impl LogError {
    pub(crate) fn io(action: &'static str, file: &str) -> impl FnOnce(io::Error) -> Self {
        let file = file.to_owned();
        move |error| Self::Io {
            action,
            file,
            error: Arc::new(error),
        }
    }

    pub(crate) fn damage(file: &str, offset: u64, what: impl Into<String>) -> Self {
        Self::Damage {
            file: file.to_owned(),
            offset,
            what: what.into(),
        }
    }

    /// Returns the error to report to every operation that follows this failure.
    pub(crate) fn sticky(&self) -> Self {
        match self {
            Self::Failed(_) | Self::Closed => self.clone(),
            other => Self::Failed(Arc::new(other.clone())),
        }
    }
}

impl From<LogError> for io::Error {
    fn from(error: LogError) -> Self {
        let kind = match &error {
            LogError::Damage { .. } | LogError::Unreadable { .. } => io::ErrorKind::InvalidData,
            LogError::Missing { .. } => io::ErrorKind::NotFound,
            LogError::Io { error, .. } => error.kind(),
            LogError::OutOfOrder { .. } | LogError::TooLarge { .. } => io::ErrorKind::InvalidInput,
            LogError::Panicked => io::ErrorKind::Other,
            LogError::Failed(_) | LogError::Closed => io::ErrorKind::BrokenPipe,
        };
        io::Error::new(kind, error)
    }
}

/// An error of the state store. Cheap to clone, because the first failure is reported to all later callers.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// Stored data is missing or corrupt. The node must stop rather than guess at the state.
    #[error("the state store in {directory} is damaged: {what}")]
    Damage {
        /// The directory of the table files.
        directory: String,
        /// A description of the damage, including the affected file's name if known.
        what: String,
    },
    /// A snapshot's files do not match the snapshot's manifest, or the manifest is unreadable.
    #[error("snapshot {directory} is damaged: {what}")]
    SnapshotDamage {
        /// The snapshot's directory.
        directory: String,
        /// A description of the damage, including the affected file's name if known.
        what: String,
    },
    /// An incoming snapshot was rejected, for example because the data does not match the manifest or does not fit on
    /// this node. Only the transfer fails; the node keeps running.
    #[error("the snapshot received is not usable: {0}")]
    Transfer(String),
    /// A snapshot that a backup was reading was removed to free disk space. Only that backup fails.
    #[error(
        "its snapshot was removed because the node needs the disk space; free some, or enlarge the disk"
    )]
    Released,
    /// A file operation failed.
    #[error("cannot {action} {path}: {error}")]
    Io {
        /// The operation that failed, as a verb for the error message.
        action: &'static str,
        /// The file or directory.
        path: String,
        /// The operating system's error.
        error: Arc<io::Error>,
    },
    /// RocksDB failed for a reason other than corruption, such as a full disk, an I/O error, or a directory that
    /// another process has open.
    #[error("the state store in {directory} cannot {action}: {what}")]
    Engine {
        /// The directory of the table files.
        directory: String,
        /// The operation that failed, as a verb for the error message.
        action: &'static str,
        /// RocksDB's error message.
        what: String,
    },
    /// A committed log entry can't be applied, because the entry is corrupt, out of order, or from a later version of
    /// Ordo.
    #[error("log entry {index} cannot be applied: {what}")]
    Entry {
        /// The entry's index.
        index: u64,
        /// Description of the problem.
        what: String,
    },
    /// An invariant of the state does not hold: a bug, or damage that no checksum detected.
    #[error("after log entry {index}: {what}")]
    Invariant {
        /// The last applied index.
        index: u64,
        /// A description of the violated invariant and the affected interface.
        what: String,
    },
    /// The log has been purged beyond the stored state's last applied entry, so the entries in between are lost.
    #[error(
        "the state is at log index {applied}, but the log is purged through {purged}: the state directory does not belong to this log"
    )]
    Behind {
        /// The last applied index.
        applied: u64,
        /// The last purged index.
        purged: u64,
    },
    /// An earlier operation failed, so the store refuses all further writes.
    #[error("the state accepts no more changes after an earlier failure: {0}")]
    Failed(Arc<StoreError>),
    /// The machine thread panicked, which is a bug. The panic message has already been printed.
    #[error("the state machine panicked")]
    Panicked,
    /// The machine thread has exited and accepts no more jobs.
    #[error("the state machine has stopped")]
    Stopped,
}

impl StoreError {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.display().to_string();
        move |error| Self::Io {
            action,
            path,
            error: Arc::new(error),
        }
    }

    pub(crate) fn snapshot(directory: &Path, what: impl Into<String>) -> Self {
        Self::SnapshotDamage {
            directory: directory.display().to_string(),
            what: what.into(),
        }
    }

    /// Returns the error to report to every operation that follows this failure.
    pub(crate) fn sticky(&self) -> Self {
        match self {
            Self::Failed(_) | Self::Stopped => self.clone(),
            other => Self::Failed(Arc::new(other.clone())),
        }
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        let kind = match &error {
            StoreError::Damage { .. }
            | StoreError::SnapshotDamage { .. }
            | StoreError::Transfer(_)
            | StoreError::Entry { .. }
            | StoreError::Invariant { .. }
            | StoreError::Behind { .. } => io::ErrorKind::InvalidData,
            StoreError::Io { error, .. } => error.kind(),
            StoreError::Released => io::ErrorKind::NotFound,
            StoreError::Engine { .. } | StoreError::Panicked => io::ErrorKind::Other,
            StoreError::Failed(_) | StoreError::Stopped => io::ErrorKind::BrokenPipe,
        };
        io::Error::new(kind, error)
    }
}
