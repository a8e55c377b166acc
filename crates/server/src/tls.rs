//! Performs the TLS handshakes on a listener's connections, and counts and logs the failures.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::ready;
use futures_util::{Stream, StreamExt};
use ordo_tls::{
    AcceptedSecurity, Acceptor, HANDSHAKE_TIMEOUT, HandshakeError, HandshakeFailureCause, Io,
};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// Minimum time between two log lines about handshake failures with the same cause on one port.
const LOG_EVERY: Duration = Duration::from_secs(60);
/// Timeout for a connection's first byte and its handshake together. On a port that also accepts plaintext, the
/// acceptor itself would wait for the first byte indefinitely.
const ACCEPT_TIMEOUT: Duration = HANDSHAKE_TIMEOUT.saturating_mul(2);

/// The TLS acceptor of one port, with logging and counting of failed handshakes.
pub struct TlsPort {
    name: String,
    acceptor: Arc<Acceptor>,
    on_failure: Box<dyn Fn(HandshakeFailureCause) + Send + Sync>,
    logged_at: Mutex<BTreeMap<HandshakeFailureCause, Instant>>,
}

impl TlsPort {
    /// Creates a port that appears in the log as `name`. `on_failure` is called for every failed handshake, except when
    /// the client closes without sending a byte, as a load balancer's probe does.
    pub fn new(
        name: impl Into<String>,
        acceptor: Arc<Acceptor>,
        on_failure: impl Fn(HandshakeFailureCause) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            name: name.into(),
            acceptor,
            on_failure: Box::new(on_failure),
            logged_at: Mutex::default(),
        })
    }

    /// Performs one handshake, as [`Acceptor::accept`] does.
    ///
    /// # Errors
    /// The handshake failed. The failure has already been counted and logged.
    pub async fn accept(
        &self,
        io: impl Io,
        address: Option<SocketAddr>,
    ) -> Result<(Box<dyn Io>, AcceptedSecurity), HandshakeError> {
        let accepted = self.acceptor.accept(io).await;
        accepted.inspect_err(|error| self.failed(error, address))
    }

    /// Performs the handshakes of all connections concurrently, and yields each connection as its handshake completes.
    /// Connections that fail or stay silent are closed.
    ///
    /// `incoming` must limit the number of connections. `T` is a connection's permit under that limit, which is held
    /// during the handshake and passed on with the result.
    pub fn handshakes<C: Io, T: Send + 'static>(
        self: Arc<Self>,
        incoming: impl Stream<Item = (C, Option<SocketAddr>, T)> + Send + 'static,
    ) -> impl Stream<Item = (Box<dyn Io>, AcceptedSecurity, Option<SocketAddr>, T)> + Send + 'static
    {
        let handshake = move |(io, address, permit): (C, _, T)| {
            let port = Arc::clone(&self);
            async move {
                let accepted = timeout(ACCEPT_TIMEOUT, port.accept(io, address)).await;
                let (io, session) = accepted.ok()?.ok()?;
                Some((io, session, address, permit))
            }
        };
        let completed = incoming.map(handshake).buffer_unordered(usize::MAX);
        completed.filter_map(ready)
    }

    fn failed(&self, error: &HandshakeError, address: Option<SocketAddr>) {
        if error.cause == HandshakeFailureCause::Probe {
            return;
        }
        (self.on_failure)(error.cause);
        let mut logged_at = self.logged_at.lock();
        let last = logged_at.get(&error.cause);
        if last.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            logged_at.insert(error.cause, Instant::now());
            let remote = address.map(tracing::field::display);
            let cause = error.cause.label();
            tracing::warn!(port = self.name, remote, cause, "{error}");
        }
    }
}

impl fmt::Debug for TlsPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TlsPort").field(&self.name).finish()
    }
}
