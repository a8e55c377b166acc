//! Errors of a restore, a recovery and a verification.

use crate::config::ConfigErrors;
use crate::identity::IdentityError;
use std::fmt::Display;

/// The reason why a restore, a recovery or a verification did not finish.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The node's configuration cannot be used.
    #[error("invalid configuration:\n{0}")]
    Config(ConfigErrors),
    /// An argument exceeds its limit.
    #[error("{0}")]
    Invalid(String),
    /// The data directory, or the requested point in time, does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The data directory or the old cluster is in a state that forbids the operation.
    #[error("{0}")]
    Conflict(String),
    /// The repository cannot be read, or lacks what is needed.
    #[error("cannot read the backup")]
    Repository(#[from] ordo_backup::Error),
    /// The data directory cannot be read or written.
    #[error(transparent)]
    Directory(#[from] IdentityError),
    /// The log or the state is damaged or cannot be written, or the disk is too small.
    #[error("{0}")]
    Storage(String),
    /// The operation was canceled with [`RestoreMonitor::stop`](super::RestoreMonitor::stop).
    #[error("interrupted; nothing was changed")]
    Stopped,
}

impl RestoreError {
    pub(super) fn storage(error: impl Display) -> Self {
        Self::Storage(error.to_string())
    }
}
