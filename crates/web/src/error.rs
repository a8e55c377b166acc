//! Errors of this crate.

use std::net::SocketAddr;

use ordo_server::config::ConfigErrors;

/// Reasons why the server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration, or a file that it names, is invalid.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// The address cannot be used.
    #[error("cannot listen on {address}")]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// The operating system's error.
        source: std::io::Error,
    },
}
