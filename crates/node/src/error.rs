//! Errors of a node.

use crate::config::ConfigErrors;
use crate::identity::IdentityError;
use crate::raft::Exclusion;
use std::io;
use std::net::SocketAddr;

/// Error that keeps a node from starting, or that stopped it. The process ends with [`ServeError::exit_status`].
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// A file that the configuration names can't be used.
    #[error("invalid configuration:\n{0}")]
    Config(ConfigErrors),
    /// The data directory can't be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// An address can't be listened on.
    #[error("cannot listen on {address} (`{key}` in the configuration): {error}")]
    Listen {
        /// The configuration key of the address.
        key: &'static str,
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        error: io::Error,
    },
    /// The log or the state can't be opened, or failed while the node ran. Never retried: after a failed write the
    /// contents of the disk are unknown.
    #[error("{0}")]
    Storage(String),
    /// The state ends before the log begins: the entries between them are lost.
    #[error(
        "the state in {directory} ends at index {applied}, but the log begins after {purged}: the entries in between are \
         lost. Move this node's data directory aside and add the node again with `ordo cluster add --replace`"
    )]
    StateBehindLog {
        /// The state's directory.
        directory: String,
        /// The last index applied.
        applied: u64,
        /// The last index that is gone from the log.
        purged: u64,
    },
    /// The node may not take part with its data directory, because that or another one was reverted.
    #[error("{directory} {reason}")]
    Excluded {
        /// The data directory.
        directory: String,
        /// What was found.
        reason: Exclusion,
    },
    /// Consensus has stopped.
    #[error("consensus stopped: {0}")]
    Raft(String),
    /// A server has stopped.
    #[error("the {server} server stopped: {error}")]
    Server {
        /// The server's name.
        server: &'static str,
        /// The cause.
        error: String,
    },
}

impl ServeError {
    /// The exit status of the process: 2 for an invalid configuration, 1 for what else an operator can fix in it or its
    /// surroundings, 10 when the storage failed or is damaged, 11 when the node stopped for another reason.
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
