//! TLS 1.2 and 1.3 for every port of Ordo, built on rustls.
//!
//! An [`Acceptor`] is the server side, and a [`Connector`] the client side. Both reread their PEM files on
//! [`Reload::reload`], which does not affect open connections. Sessions are never resumed, so every new connection is
//! checked against the current files and the current time.

mod acceptor;
mod certificate;
mod chain;
mod connector;
mod error;
mod files;
#[cfg(feature = "issue")]
pub mod issue;
mod own;
mod reload;
pub mod resolver;
mod settings;
mod verifier;

pub use acceptor::{AcceptedSecurity, Acceptor, NEEDS_TLS};
pub use certificate::{Certificate, Fingerprint, Serial, date};
pub use connector::{Connector, FilesOnDisk};
pub use error::{HandshakeError, HandshakeFailureCause, LoadError};
pub use reload::{FileStatus, RELOAD_EVERY, Reload, watch};
pub use settings::{Mode, NODE_NAME_DEFAULT, Protocol, Settings, is_host, node_name};
pub use verifier::with_presented_certificate;

use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// Timeout for a TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A bidirectional byte stream. Callers must flush, because a TLS stream may buffer written bytes until then.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}
