//! Traits for the gateway's use of the operating system's sockets, so that simulations can substitute their own. Random
//! numbers need no trait here, because they come from the cluster client, which can be seeded.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, unfold};
pub use ordo_tls::Io;
use ordo_wire::phrases::gateway::{DNS, DNS_SILENT, NO_CONNECTION_TO, WITHIN};
use rustix::process::{Resource, getrlimit};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::time::{Instant, timeout_at};

use crate::{connection, tcp};

/// A stream of accepted connections, each with the peer's address.
pub type Incoming = BoxStream<'static, io::Result<(Box<dyn Io>, SocketAddr)>>;

/// An established outbound connection.
pub struct DialedConnection {
    /// The connection's byte stream, for reading and writing.
    pub stream: Box<dyn Io>,
    /// Access to the TCP socket under `stream`, which remains usable after TLS has taken ownership of the stream.
    pub control: Box<dyn TcpControl>,
}

/// Socket-level control and status of an outbound TCP connection.
pub trait TcpControl: Send + Sync {
    /// Sets whether closing the socket resets the connection and discards unsent bytes. This applies even if the
    /// process is killed.
    fn discard_on_close(&self, discards: bool);
    /// Returns whether the peer's TCP has acknowledged the bytes written so far.
    fn transmission(&self) -> Transmission;
    /// Returns true if the peer has reset the connection.
    fn is_reset(&self) -> bool;
}

/// Whether the peer's TCP has acknowledged the bytes that were written to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transmission {
    /// The peer's TCP has acknowledged all bytes.
    Acknowledged,
    /// Some bytes are unacknowledged, but the peer is responsive. For example, its receive window is full.
    Pending,
    /// The peer has not responded to the last TCP segment. The duration is an upper bound on how long the peer has
    /// acknowledged nothing.
    Unanswered(Duration),
}

/// Opens the gateway's MLLP sockets. Simulations implement this trait with a simulated network.
pub trait Sockets: Send + Sync + 'static {
    /// Connects to `address`, given as `host:port`, within `limit`. The error is a human-readable reason.
    fn dial<'a>(
        &'a self,
        address: &'a str,
        limit: Duration,
    ) -> BoxFuture<'a, Result<DialedConnection, String>>;
    /// Listens on `address`. Returns the stream of accepted connections, and the address that was actually bound.
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<(Incoming, SocketAddr)>>;
    /// Returns the process's limit on open file descriptors.
    fn descriptors_max(&self) -> usize;
}

/// The real sockets of the operating system.
pub(crate) struct SystemSockets;

impl Sockets for SystemSockets {
    fn dial<'a>(
        &'a self,
        address: &'a str,
        limit: Duration,
    ) -> BoxFuture<'a, Result<DialedConnection, String>> {
        Box::pin(async move {
            let deadline = Instant::now() + limit;
            let resolved: Vec<SocketAddr> = match timeout_at(deadline, lookup_host(address)).await {
                Ok(Ok(resolved)) => resolved.collect(),
                Ok(Err(error)) => {
                    return Err(format!("{NO_CONNECTION_TO}{address}: {DNS}: {error}"));
                }
                Err(_) => return Err(format!("{NO_CONNECTION_TO}{address}: {DNS_SILENT}")),
            };
            match timeout_at(deadline, TcpStream::connect(&resolved[..])).await {
                Ok(Ok(stream)) => Ok(tcp::split(prepared(stream))),
                Ok(Err(error)) => Err(format!("{NO_CONNECTION_TO}{address}: {error}")),
                Err(_) => Err(format!("{NO_CONNECTION_TO}{address}{WITHIN}{limit:?}")),
            }
        })
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<(Incoming, SocketAddr)>> {
        Box::pin(async move {
            let listener = TcpListener::bind(address).await?;
            let address = listener.local_addr()?;
            let incoming = unfold(listener, |listener| async {
                let accepted = listener
                    .accept()
                    .await
                    .map(|(stream, peer)| (Box::new(prepared(stream)) as Box<dyn Io>, peer));
                Some((accepted, listener))
            });
            Ok((incoming.boxed(), address))
        })
    }

    fn descriptors_max(&self) -> usize {
        getrlimit(Resource::Nofile)
            .current
            .unwrap_or(u64::MAX)
            .min(1 << 24) as usize
    }
}

fn prepared(stream: TcpStream) -> TcpStream {
    if let Err(error) = connection::set_socket_options(&stream) {
        tracing::debug!(%error, "the options of a connection could not be set");
    }
    stream
}
