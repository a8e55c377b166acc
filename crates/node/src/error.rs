//! Errors that stop a node or prevent it from starting.

use crate::config::ConfigErrors;
use crate::identity::IdentityError;
use crate::raft::Exclusion;
use std::io;
use std::net::SocketAddr;

/// An error that prevents a node from starting, or stops a running node. The process exits with
/// [`ServeError::exit_status`].
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// A file that the configuration names cannot be used.
    #[error("invalid configuration:\n{0}")]
    Config(ConfigErrors),
    /// The data directory cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The node cannot listen on a configured address.
    #[error("cannot listen on {address} (`{key}` in the configuration): {error}")]
    Listen {
        /// The configuration key that sets the address.
        key: &'static str,
        /// The address that could not be bound.
        address: SocketAddr,
        /// The operating system's error.
        error: io::Error,
    },
    /// The log or the state cannot be opened, or failed while the node was running. Never retried, because the contents
    /// of the disk are unknown after a failed write.
    #[error("{0}")]
    Storage(String),
    /// The applied state ends before the log begins, so the entries in between are lost.
    #[error(
        "the state in {directory} ends at index {applied}, but the log begins after {purged}: the entries in between are \
         lost. Move this node's data directory aside and add the node again with `ordo cluster add --replace`"
    )]
    StateBehindLog {
        /// The directory of the state store.
        directory: String,
        /// The last log index applied to the state.
        applied: u64,
        /// The last index purged from the log.
        purged: u64,
    },
    /// The node must not participate in the cluster with this data directory, because this or another node's directory
    /// was reverted to an earlier state.
    #[error("{directory} {reason}")]
    Excluded {
        /// The data directory.
        directory: String,
        /// The evidence that a data directory was reverted.
        reason: Exclusion,
    },
    /// Raft has stopped. Holds the cause.
    #[error("consensus stopped: {0}")]
    Raft(String),
    /// One of the node's servers or background services has stopped.
    #[error("the {server} server stopped: {error}")]
    Server {
        /// The server's name.
        server: &'static str,
        /// Why the server stopped.
        error: String,
    },
}

impl ServeError {
    /// Returns the exit status of the process:
    ///
    /// - 1: a problem in the configuration or environment that an operator can fix, such as an address in use.
    /// - 2: the configuration is invalid.
    /// - 10: the storage failed or is damaged.
    /// - 11: the node stopped for another reason.
    #[must_use]
    pub fn exit_status(&self) -> u8 {
        match self {
            Self::Identity(
                IdentityError::Damaged { .. }
                | IdentityError::Missing { .. }
                | IdentityError::Unfinished { .. },
            )
            | Self::Storage(_)
            | Self::StateBehindLog { .. }
            | Self::Excluded { .. } => 10,
            Self::Config(_) => 2,
            Self::Identity(_) | Self::Listen { .. } => 1,
            Self::Raft(_) | Self::Server { .. } => 11,
        }
    }
}
