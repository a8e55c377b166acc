//! Errors of this crate.

use std::net::SocketAddr;

use ordo_server::config::ConfigErrors;

/// The reasons why the server can fail to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration, or a file that it names, is invalid.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// The server cannot bind to the configured address.
    #[error("cannot listen on {address}")]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// The operating system's error.
        source: std::io::Error,
    },
}
