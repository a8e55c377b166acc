//! Handshakes on a listener's connections, with their failures counted and logged.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::ready;
use futures_util::{Stream, StreamExt};
use ordo_tls::{Acceptor, Cause, HANDSHAKE_WITHIN, HandshakeError, Io, Session};
use tokio::time::{Instant, timeout};

/// Least time between two log lines for the same cause on one port.
const LOG_EVERY: Duration = Duration::from_secs(60);
/// Time for the first byte and the handshake together, on a port that also accepts plaintext.
const SECURED_WITHIN: Duration = HANDSHAKE_WITHIN.saturating_mul(2);

/// A port that accepts TLS.
pub struct TlsPort {
    name: String,
    acceptor: Arc<Acceptor>,
    on_failure: Box<dyn Fn(Cause) + Send + Sync>,
    logged_at: Mutex<BTreeMap<Cause, Instant>>,
}

impl TlsPort {
    /// `name` identifies the port in the log. `on_failure` is called for every failed handshake, but not for a
    /// connection that is closed without a byte, as by a load balancer's probe.
    pub fn new(
        name: impl Into<String>,
        acceptor: Arc<Acceptor>,
        on_failure: impl Fn(Cause) + Send + Sync + 'static,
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
    /// The handshake failed, which is already counted and logged.
    pub async fn accept(
        &self,
        io: impl Io,
        address: Option<SocketAddr>,
    ) -> Result<(Box<dyn Io>, Session), HandshakeError> {
        let accepted = self.acceptor.accept(io).await;
        accepted.inspect_err(|error| self.failed(error, address))
    }

    /// Performs the handshakes of all connections concurrently, and yields each as it completes. Connections that fail
    /// or stay silent are closed.
    ///
    /// `incoming` must bound their number: `T` is the permit that it gave a connection, and is held until then.
    pub fn handshakes<C: Io, T: Send + 'static>(
        self: Arc<Self>,
        incoming: impl Stream<Item = (C, Option<SocketAddr>, T)> + Send + 'static,
    ) -> impl Stream<Item = (Box<dyn Io>, Session, Option<SocketAddr>, T)> + Send + 'static {
        let handshake = move |(io, address, permit): (C, _, T)| {
            let port = Arc::clone(&self);
            async move {
                let accepted = timeout(SECURED_WITHIN, port.accept(io, address)).await;
                let (io, session) = accepted.ok()?.ok()?;
                Some((io, session, address, permit))
            }
        };
        let completed = incoming.map(handshake).buffer_unordered(usize::MAX);
        completed.filter_map(ready)
    }

    fn failed(&self, error: &HandshakeError, address: Option<SocketAddr>) {
        if error.cause == Cause::Probe {
            return;
        }
        (self.on_failure)(error.cause);
        let mut logged_at = self
            .logged_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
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
