//! Dials, accepts and limits network connections. Simulations substitute their own transport for TCP.

pub use ordo_tls::Io;

use super::insecure_clients::TrackedClient;
use super::keep_alive::{KeepAliveIo, ReceivedBytes};
use super::security::PortSecurity;
use crate::log_throttle::LogThrottle;
use crate::metrics::OpenStream;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt};
use ordo_tls::AcceptedSecurity;
use ordo_tls::resolver::Resolver;
use parking_lot::Mutex;
use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::yield_now;
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

/// Timeout for a new client to send the first bytes of its protocol. Also the interval between checks of a connection's
/// other timeouts.
const HELLO_WITHIN: Duration = Duration::from_secs(10);
/// Time without a call after which a connection is closed. Clients reconnect when they need to.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The idle timeout while the connection limit is reached, so that idle connections cannot keep new clients out.
const IDLE_TIMEOUT_WHEN_FULL: Duration = Duration::from_secs(10);
/// Time for which a write to a client may stay blocked. After that, the client is presumed dead or not reading, and the
/// connection is closed.
const WRITTEN_WITHIN: Duration = Duration::from_secs(30);
/// Pause after `accept` fails. An immediate retry would spin, because file descriptors are freed only as connections
/// end.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Number of bytes read from a connection without blocking, after which the task yields. Otherwise HTTP/2 would read a
/// whole window at once, which takes milliseconds.
const READ_IN_A_ROW_BYTES: usize = 64 * 1024;

/// An accepted connection and its remote address, if known.
pub type AcceptedIo = (Box<dyn Io>, Option<SocketAddr>);

/// Stream of accepted connections.
pub type AcceptStream = Pin<Box<dyn Stream<Item = io::Result<AcceptedIo>> + Send>>;

/// Makes connections to other nodes.
pub trait Dial: Send + Sync + 'static {
    /// Connects to `address`, a `host:port`.
    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Io>>>;
}

/// Opens TCP connections.
#[derive(Debug)]
pub struct TcpDial;

/// Resolves a `host:port` address through a caching resolver. A new leader opens new connections, so a failover must
/// not depend on DNS being available.
async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    static RESOLVER: LazyLock<Resolver> = LazyLock::new(Resolver::system);
    if let Ok(numeric) = address.parse() {
        return Ok(vec![numeric]);
    }
    let parts = address
        .rsplit_once(':')
        .and_then(|(name, port)| Some((name, port.parse().ok()?)));
    let (name, port) = parts.ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidInput, "an address must be HOST:PORT")
    })?;
    let resolved = RESOLVER.resolve(name).await;
    let mut resolved = resolved.map_err(|error| {
        RESOLVER
            .describe_problem(name)
            .map_or(error, io::Error::other)
    })?;
    resolved
        .iter_mut()
        .for_each(|address| address.set_port(port));
    Ok(resolved)
}

impl Dial for TcpDial {
    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        let address = address.to_owned();
        Box::pin(async move {
            let stream = TcpStream::connect(&*resolve(&address).await?).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn Io>)
        })
    }
}

/// A source of incoming connections, and the address that was bound.
pub struct ConnectionSource {
    /// The bound address. If port 0 was configured, this has the port that the operating system chose.
    pub address: SocketAddr,
    /// The stream of accepted connections.
    pub incoming: AcceptStream,
}

impl fmt::Debug for ConnectionSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listening")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl ConnectionSource {
    /// Listens on `address`.
    ///
    /// # Errors
    /// If the port is in use, or the address does not belong to this machine.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::from_listener(TcpListener::bind(address).await?)
    }

    /// Wraps a TCP listener that is already bound.
    ///
    /// # Errors
    /// If the listener's local address cannot be determined.
    pub fn from_listener(listener: TcpListener) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let incoming = futures_util::stream::unfold(listener, |listener| async move {
            let accepted = listener.accept().await.and_then(|(stream, remote)| {
                stream.set_nodelay(true)?;
                Ok((Box::new(stream) as Box<dyn Io>, Some(remote)))
            });
            Some((accepted, listener))
        });
        Ok(Self {
            address,
            incoming: Box::pin(incoming),
        })
    }

    /// Returns a stream of at most `connections` concurrent connections, and a tracker that can close them all. At the
    /// limit, a new connection waits until another one closes.
    ///
    /// So that silent clients cannot keep others out, a connection is closed if its first `hello_bytes` bytes take
    /// longer than 10 s, if it has no call for 5 minutes (10 s at the limit), or if the client reads nothing that is
    /// written for 30 s.
    ///
    /// With TLS, a connection counts toward the limit during the handshake, and is yielded afterward.
    pub(crate) fn with_limits(
        self,
        connections: u32,
        hello_bytes: usize,
        security: PortSecurity,
    ) -> (
        impl Stream<Item = io::Result<LimitedConnection>> + Send + Unpin + 'static,
        ConnectionTracker,
    ) {
        let permits = Arc::new(Semaphore::new(connections as usize));
        let cut = CancellationToken::new();
        let full = Arc::default();
        let open = ConnectionTracker {
            permits: Arc::clone(&permits),
            connections,
            closing: cut.clone(),
        };
        let acceptor = ConnectionAcceptor {
            address: self.address,
            incoming: self.incoming,
            permits,
            full: Arc::clone(&full),
            full_throttle: LogThrottle::default(),
            error_throttle: LogThrottle::default(),
        };
        let accepted = futures_util::stream::unfold(acceptor, |mut acceptor| async move {
            Some((acceptor.next().await?, acceptor))
        });
        let accepted = match security.tls.clone() {
            Some(tls) => tls.handshakes(accepted).boxed(),
            None => accepted
                .map(|(io, address, permit)| (io, AcceptedSecurity::default(), address, permit))
                .boxed(),
        };
        let mut id = 0;
        let connections = accepted.map(move |(io, session, address, permit)| {
            id += 1;
            let counted = if session.is_tls {
                &security.open_tls
            } else {
                &security.open_plaintext
            };
            Ok(LimitedConnection {
                io,
                remote: RemoteInfo::new(id, address, session, &security),
                hello_bytes_left: hello_bytes,
                read_in_a_row: 0,
                timeout_check: Box::pin(sleep(HELLO_WITHIN)),
                write_blocked_since: None,
                full: Arc::clone(&full),
                closing: Box::pin(cut.clone().cancelled_owned()),
                _counted: OpenStream::new(counted.clone()),
                _permit: permit,
            })
        });
        (connections, open)
    }
}

/// Accepts connections up to the connection limit.
struct ConnectionAcceptor {
    address: SocketAddr,
    incoming: AcceptStream,
    permits: Arc<Semaphore>,
    /// True while the connection limit is reached.
    full: Arc<AtomicBool>,
    full_throttle: LogThrottle,
    error_throttle: LogThrottle,
}

impl ConnectionAcceptor {
    async fn permit(&mut self) -> OwnedSemaphorePermit {
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            return permit;
        }
        if self.full_throttle.may_log() {
            tracing::warn!(address = %self.address, "the connection limit is reached: new connections have to wait");
        }
        self.full.store(true, Ordering::Relaxed);
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        self.full.store(false, Ordering::Relaxed);
        permit.expect("nobody closes this semaphore")
    }

    async fn next(&mut self) -> Option<(Box<dyn Io>, Option<SocketAddr>, OwnedSemaphorePermit)> {
        let permit = self.permit().await;
        loop {
            match self.incoming.next().await? {
                Ok((io, address)) => return Some((io, address, permit)),
                // The process is out of file descriptors, or the client disconnected immediately. Neither is a reason
                // to stop listening.
                Err(error) => {
                    if self.error_throttle.may_log() {
                        tracing::warn!(address = %self.address, %error, "cannot accept a connection");
                    }
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

/// Tracks the open connections of one listener.
#[derive(Debug)]
pub struct ConnectionTracker {
    permits: Arc<Semaphore>,
    connections: u32,
    closing: CancellationToken,
}

impl ConnectionTracker {
    /// Closes all connections, and waits up to `limit` until their tasks have dropped them. The server must have
    /// stopped accepting connections.
    pub async fn close_all(self, limit: Duration) {
        self.closing.cancel();
        if timeout(limit, self.permits.acquire_many(self.connections))
            .await
            .is_err()
        {
            tracing::debug!("some connections were still in use when the node stopped");
        }
    }
}

/// An accepted connection, which enforces the timeouts and counts toward the connection limit until dropped.
pub struct LimitedConnection {
    io: Box<dyn Io>,
    remote: RemoteInfo,
    /// Number of the protocol's initial bytes that the client has yet to send. The connection is closed if they do not
    /// arrive in time.
    hello_bytes_left: usize,
    /// Bytes read since the last time that a read was pending or the task yielded.
    read_in_a_row: usize,
    /// Timer for the next check of this connection's timeouts.
    timeout_check: Pin<Box<Sleep>>,
    /// When the current write became blocked because the client is not reading; `None` if no write is blocked.
    write_blocked_since: Option<Instant>,
    full: Arc<AtomicBool>,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    _counted: OpenStream,
    _permit: OwnedSemaphorePermit,
}

impl fmt::Debug for LimitedConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("remote", &self.remote.address)
            .finish_non_exhaustive()
    }
}

/// Information about a connection and its remote end, which is attached to every call on the connection.
#[derive(Clone, Debug)]
pub struct RemoteInfo {
    /// The connection's number, unique on its port while the node runs.
    pub id: u64,
    /// Whether the connection uses TLS, and the remote end's verified certificate.
    pub session: AcceptedSecurity,
    /// The remote address, if known.
    pub address: Option<SocketAddr>,
    /// Tracks the calls in progress on the connection, for the idle timeout.
    pub activity: Arc<CallTracker>,
    /// The number of bytes received on the connection. Counted only on the peer port.
    pub(crate) arrivals: ReceivedBytes,
    tracked: Option<Arc<TrackedClient>>,
}

impl RemoteInfo {
    /// Records a call and the caller's identity, for the list of insecure clients in the status. Not used for health
    /// checks.
    pub fn record_call(&self, identity: Option<&Arc<str>>) {
        if let Some(tracked) = &self.tracked {
            tracked.record_call(identity);
        }
    }

    pub(crate) fn new(
        id: u64,
        address: Option<SocketAddr>,
        session: AcceptedSecurity,
        port: &PortSecurity,
    ) -> Self {
        let ip = address.map(|address| address.ip());
        let clients = port.clients.as_ref();
        Self {
            id,
            tracked: clients.map(|clients| Arc::new(clients.track(ip, !session.is_tls))),
            session,
            address,
            arrivals: ReceivedBytes::default(),
            activity: Arc::new(CallTracker(Mutex::new(CallTrackerState {
                open: 0,
                idle_since: Instant::now(),
            }))),
        }
    }
}

/// Tracks the calls in progress on one connection, so that an idle connection can be closed.
#[derive(Debug)]
pub struct CallTracker(Mutex<CallTrackerState>);

#[derive(Debug)]
struct CallTrackerState {
    open: usize,
    idle_since: Instant,
}

impl CallTracker {
    /// Records the start of a call.
    pub fn begin(&self) {
        self.0.lock().open += 1;
    }

    /// Records the end of a call, and restarts the idle timer.
    pub fn end(&self) {
        let mut calls = self.0.lock();
        calls.open -= 1;
        calls.idle_since = Instant::now();
    }

    fn is_idle(&self, limit: Duration) -> bool {
        let calls = self.0.lock();
        calls.open == 0 && calls.idle_since.elapsed() >= limit
    }
}

impl Connected for LimitedConnection {
    type ConnectInfo = RemoteInfo;

    fn connect_info(&self) -> RemoteInfo {
        self.remote.clone()
    }
}

impl LimitedConnection {
    /// Adds dead-connection detection (`keep_alive.rs`). Only for connections from other nodes, whose pings keep a
    /// healthy connection from ever being silent.
    pub(crate) fn with_keep_alive(mut self) -> Self {
        self.io = Box::new(KeepAliveIo::new(self.io, self.remote.arrivals.clone()));
        self
    }

    /// Returns information about the connection's remote end.
    #[must_use]
    pub const fn remote(&self) -> &RemoteInfo {
        &self.remote
    }

    /// Polls the connection's timeouts, and returns an error once one has expired.
    fn poll_timeouts(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            ready!(self.timeout_check.as_mut().poll(cx));
            let idle = if self.full.load(Ordering::Relaxed) {
                IDLE_TIMEOUT_WHEN_FULL
            } else {
                IDLE_TIMEOUT
            };
            let why = if self.hello_bytes_left > 0 {
                "the client connected and sent nothing"
            } else if self.remote.activity.is_idle(idle) {
                "no call was made on the connection"
            } else if self
                .write_blocked_since
                .is_some_and(|since| since.elapsed() >= WRITTEN_WITHIN)
            {
                "the client did not read what was sent to it"
            } else {
                self.timeout_check
                    .as_mut()
                    .reset(Instant::now() + HELLO_WITHIN);
                continue;
            };
            return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, why));
        }
    }

    /// Passes on the result of a write, and tracks how long writes have been blocked. A write that stays pending for
    /// too long becomes an error.
    fn track_write<T>(
        &mut self,
        cx: &mut Context<'_>,
        wrote: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if wrote.is_pending() {
            self.write_blocked_since.get_or_insert_with(Instant::now);
            return self.poll_timeouts(cx).map(Err);
        }
        self.write_blocked_since = None;
        wrote
    }
}

impl AsyncRead for LimitedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.closing.as_mut().poll(cx).is_ready() {
            let what = "the node closed the connection";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, what)));
        }
        if self.read_in_a_row >= READ_IN_A_ROW_BYTES {
            self.read_in_a_row = 0;
            // Use `yield_now` rather than a self-wake, because the runtime then polls the other sockets before resuming
            // this task.
            ready!(pin!(yield_now()).poll(cx));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.io).poll_read(cx, buffer);
        if read.is_pending() {
            self.read_in_a_row = 0;
            return self.poll_timeouts(cx).map(Err);
        }
        let bytes = buffer.filled().len() - before;
        self.read_in_a_row += bytes;
        self.hello_bytes_left = self.hello_bytes_left.saturating_sub(bytes);
        read
    }
}

impl AsyncWrite for LimitedConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let wrote = Pin::new(&mut self.io).poll_write(cx, data);
        self.track_write(cx, wrote)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        self.track_write(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A shutdown can block like any write, because TLS sends a final record.
        let closed = Pin::new(&mut self.io).poll_shutdown(cx);
        self.track_write(cx, closed)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let wrote = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.track_write(cx, wrote)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

#[cfg(test)]
mod tests;
