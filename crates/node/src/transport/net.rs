//! Connections: dials, accepts and limits them. Simulations bring their own.

pub use ordo_tls::Io;

use super::insecure_clients::TrackedClient;
use super::keep_alive::{Arrivals, KeptAlive};
use super::security::PortSecurity;
use crate::log_throttle::LogThrottle;
use crate::metrics::OpenStream;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt};
use ordo_tls::Session;
use ordo_tls::resolver::Resolver;
use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::yield_now;
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

/// Time in which a client must send its protocol's first bytes; also the interval between two looks at a connection.
const HELLO_WITHIN: Duration = Duration::from_secs(10);
/// Time that a connection may be open without a call. Clients reconnect when they need to.
const IDLE: Duration = Duration::from_secs(300);
/// The same while all connections are taken, so that idle ones can't keep the others out for ever.
const IDLE_WHEN_FULL: Duration = Duration::from_secs(10);
/// Time that data written to a client may wait in the network: after that the client is gone, or does not mean to read.
const WRITTEN_WITHIN: Duration = Duration::from_secs(30);
/// Pause after `accept` failed. Descriptors are freed as connections end, not by asking again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Bytes read from a connection in a row after which other tasks run. HTTP/2 would read its whole window at once, which
/// takes milliseconds.
const READ_IN_A_ROW_BYTES: usize = 64 * 1024;

/// A connection and the address of its peer, where that is known.
pub type Accepted = (Box<dyn Io>, Option<SocketAddr>);

/// Stream of accepted connections.
pub type Incoming = Pin<Box<dyn Stream<Item = io::Result<Accepted>> + Send>>;

/// Makes connections to other nodes.
pub trait Dial: Send + Sync + 'static {
    /// Connects to `address`, a `host:port`.
    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Io>>>;
}

/// Dials TCP.
#[derive(Debug)]
pub struct TcpDial;

/// A new leader opens new connections, so a failover must not depend on DNS.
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
    let mut resolved =
        resolved.map_err(|error| RESOLVER.trouble(name).map_or(error, io::Error::other))?;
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
pub struct Listening {
    /// The address to announce; with port 0 configured, the one that the system chose.
    pub address: SocketAddr,
    /// The connections.
    pub incoming: Incoming,
}

impl fmt::Debug for Listening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listening")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl Listening {
    /// Listens on `address`.
    ///
    /// # Errors
    /// When the port is taken, or the address is not one of this machine.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::on(TcpListener::bind(address).await?)
    }

    /// Takes over a listener.
    ///
    /// # Errors
    /// When the operating system can't tell its address.
    pub fn on(listener: TcpListener) -> io::Result<Self> {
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

    /// Limits the source to `connections` at once: the next one waits until one is closed. A connection is closed when
    /// its first `hello_bytes` take longer than 10 s, when it has no call for 5 minutes (10 s while all are taken), and
    /// when its client reads nothing of what is written for 30 s; so a silent client can't keep the others out. The
    /// second value returned closes all connections.
    ///
    /// With TLS a connection counts from before its handshake, and is yielded after it.
    pub(crate) fn bounded(
        self,
        connections: u32,
        hello_bytes: usize,
        security: PortSecurity,
    ) -> (
        impl Stream<Item = io::Result<Connection>> + Send + Unpin + 'static,
        ConnectionTracker,
    ) {
        let permits = Arc::new(Semaphore::new(connections as usize));
        let cut = CancellationToken::new();
        let full = Arc::default();
        let open = ConnectionTracker {
            permits: Arc::clone(&permits),
            connections,
            cut: cut.clone(),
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
                .map(|(io, address, permit)| (io, Session::default(), address, permit))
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
            Ok(Connection {
                io,
                remote: Remote::new(id, address, session, &security),
                hello: hello_bytes,
                read_in_a_row: 0,
                look: Box::pin(sleep(HELLO_WITHIN)),
                unwritten_since: None,
                full: Arc::clone(&full),
                cut: Box::pin(cut.clone().cancelled_owned()),
                _counted: OpenStream::new(counted.clone()),
                _permit: permit,
            })
        });
        (connections, open)
    }
}

/// Accepts connections, as many as the limit allows.
struct ConnectionAcceptor {
    address: SocketAddr,
    incoming: Incoming,
    permits: Arc<Semaphore>,
    /// True while all connections are taken.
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
                // Out of file descriptors, or a peer that left at once: neither is a reason to stop listening.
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
    cut: CancellationToken,
}

impl ConnectionTracker {
    /// Closes all connections, and waits until their tasks have let go of them, at most for `limit`. The server must
    /// have stopped accepting new ones.
    pub async fn cut(self, limit: Duration) {
        self.cut.cancel();
        if timeout(limit, self.permits.acquire_many(self.connections))
            .await
            .is_err()
        {
            tracing::debug!("some connections were still in use when the node stopped");
        }
    }
}

/// An accepted connection that counts against the limit until it is closed.
pub struct Connection {
    io: Box<dyn Io>,
    remote: Remote,
    /// Bytes that must still arrive before the client counts as speaking.
    hello: usize,
    /// Bytes read since a read last had to wait.
    read_in_a_row: usize,
    /// Time of the next look at the connection.
    look: Pin<Box<Sleep>>,
    /// Time since which the client has read nothing of what is written.
    unwritten_since: Option<Instant>,
    full: Arc<AtomicBool>,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
    _counted: OpenStream,
    _permit: OwnedSemaphorePermit,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("remote", &self.remote.address)
            .finish_non_exhaustive()
    }
}

/// The peer of a call's connection.
#[derive(Clone, Debug)]
pub struct Remote {
    /// The connection's number, unique on its port while the node runs.
    pub id: u64,
    /// Whether it uses TLS, and its verified certificate.
    pub session: Session,
    /// Its address, where that is known.
    pub address: Option<SocketAddr>,
    /// The calls on the connection.
    pub activity: Arc<Activity>,
    /// Counted only on the peer port.
    pub(crate) arrivals: Arrivals,
    tracked: Option<Arc<TrackedClient>>,
}

impl Remote {
    /// Notes a call other than a health check, and who made it, for the status's list of insecure clients.
    pub fn saw_call(&self, identity: Option<&Arc<str>>) {
        if let Some(tracked) = &self.tracked {
            tracked.saw_call(identity);
        }
    }

    pub(crate) fn new(
        id: u64,
        address: Option<SocketAddr>,
        session: Session,
        port: &PortSecurity,
    ) -> Self {
        let ip = address.map(|address| address.ip());
        let clients = port.clients.as_ref();
        Self {
            id,
            tracked: clients.map(|clients| Arc::new(clients.track(ip, !session.is_tls))),
            session,
            address,
            arrivals: Arrivals::default(),
            activity: Arc::new(Activity(Mutex::new(Calls {
                open: 0,
                idle_since: Instant::now(),
            }))),
        }
    }
}

/// Tracks the calls on one connection: one that stays without any is closed.
#[derive(Debug)]
pub struct Activity(Mutex<Calls>);

#[derive(Debug)]
struct Calls {
    open: usize,
    idle_since: Instant,
}

impl Activity {
    fn calls(&self) -> std::sync::MutexGuard<'_, Calls> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A call begins.
    pub fn begin(&self) {
        self.calls().open += 1;
    }

    /// A call has ended.
    pub fn end(&self) {
        let mut calls = self.calls();
        calls.open -= 1;
        calls.idle_since = Instant::now();
    }

    fn is_idle(&self, limit: Duration) -> bool {
        let calls = self.calls();
        calls.open == 0 && calls.idle_since.elapsed() >= limit
    }
}

impl Connected for Connection {
    type ConnectInfo = Remote;

    fn connect_info(&self) -> Remote {
        self.remote.clone()
    }
}

impl Connection {
    /// Makes it a connection from another node, which is never silent.
    pub(crate) fn kept_alive(mut self) -> Self {
        self.io = Box::new(KeptAlive::new(self.io, self.remote.arrivals.clone()));
        self
    }

    /// The connection's peer.
    #[must_use]
    pub const fn remote(&self) -> &Remote {
        &self.remote
    }

    /// Resolves to an error once the connection has to be closed.
    fn overdue(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            ready!(self.look.as_mut().poll(cx));
            let idle = if self.full.load(Ordering::Relaxed) {
                IDLE_WHEN_FULL
            } else {
                IDLE
            };
            let why = if self.hello > 0 {
                "the client connected and sent nothing"
            } else if self.remote.activity.is_idle(idle) {
                "no call was made on the connection"
            } else if self
                .unwritten_since
                .is_some_and(|since| since.elapsed() >= WRITTEN_WITHIN)
            {
                "the client did not read what was sent to it"
            } else {
                self.look.as_mut().reset(Instant::now() + HELLO_WITHIN);
                continue;
            };
            return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, why));
        }
    }

    /// Takes note of a write's result; a write that stays pending for too long becomes an error.
    fn wrote<T>(
        &mut self,
        cx: &mut Context<'_>,
        wrote: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if wrote.is_pending() {
            self.unwritten_since.get_or_insert_with(Instant::now);
            return self.overdue(cx).map(Err);
        }
        self.unwritten_since = None;
        wrote
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.cut.as_mut().poll(cx).is_ready() {
            let what = "the node closed the connection";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, what)));
        }
        if self.read_in_a_row >= READ_IN_A_ROW_BYTES {
            self.read_in_a_row = 0;
            // Unlike a task that wakes itself, one that yields goes on only after the other sockets were looked at.
            ready!(pin!(yield_now()).poll(cx));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.io).poll_read(cx, buffer);
        if read.is_pending() {
            self.read_in_a_row = 0;
            return self.overdue(cx).map(Err);
        }
        let bytes = buffer.filled().len() - before;
        self.read_in_a_row += bytes;
        self.hello = self.hello.saturating_sub(bytes);
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let wrote = Pin::new(&mut self.io).poll_write(cx, data);
        self.wrote(cx, wrote)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        self.wrote(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS writes a last record.
        let closed = Pin::new(&mut self.io).poll_shutdown(cx);
        self.wrote(cx, closed)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let wrote = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.wrote(cx, wrote)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

#[cfg(test)]
mod tests;
