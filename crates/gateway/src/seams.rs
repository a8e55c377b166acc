//! What a gateway takes from its machine. Simulations bring their own. Random numbers come from the cluster's client, which
//! can be seeded.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, unfold};
pub use ordo_tls::Io;
use rustix::process::{Resource, getrlimit};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::time::{Instant, timeout_at};

use crate::{connection, tcp};

/// Accepted connections, each with its peer's address.
pub type Incoming = BoxStream<'static, io::Result<(Box<dyn Io>, SocketAddr)>>;

/// An outbound connection.
pub struct Dialed {
    /// The bytes in both directions.
    pub stream: Box<dyn Io>,
    /// The TCP connection below the stream.
    pub control: Box<dyn TcpControl>,
}

/// The TCP layer of an outbound connection.
pub trait TcpControl: Send + Sync {
    /// Sets whether closing the socket resets the connection and discards unsent bytes, also if the process is killed.
    fn discard_on_close(&self, discards: bool);
    /// The state of the bytes that were written.
    fn transmission(&self) -> Transmission;
    /// Returns true if the peer has reset the connection.
    fn is_reset(&self) -> bool;
}

/// The state of the bytes that were written to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transmission {
    /// The peer's TCP has acknowledged all bytes.
    Acknowledged,
    /// Some bytes are unacknowledged, but the peer answers. For example, its window is full.
    Pending,
    /// The last segment has no answer yet, and the peer has acknowledged nothing for at most this long.
    Unanswered(Duration),
}

/// The sockets for MLLP.
pub trait Sockets: Send + Sync + 'static {
    /// Connects to a `host:port` within `limit`. An error is a reason for people.
    fn dial<'a>(
        &'a self,
        address: &'a str,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Dialed, String>>;
    /// Listens, and returns the address that was bound.
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<(Incoming, SocketAddr)>>;
    /// The limit of file descriptors.
    fn descriptors_max(&self) -> usize;
}

/// Those of the operating system.
pub(crate) struct SystemSockets;

impl Sockets for SystemSockets {
    fn dial<'a>(
        &'a self,
        address: &'a str,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Dialed, String>> {
        Box::pin(async move {
            let deadline = Instant::now() + limit;
            let resolved: Vec<SocketAddr> = match timeout_at(deadline, lookup_host(address)).await {
                Ok(Ok(resolved)) => resolved.collect(),
                Ok(Err(error)) => return Err(format!("no connection to {address}: DNS: {error}")),
                Err(_) => return Err(format!("no connection to {address}: DNS does not answer")),
            };
            match timeout_at(deadline, TcpStream::connect(&resolved[..])).await {
                Ok(Ok(stream)) => Ok(tcp::split(prepared(stream))),
                Ok(Err(error)) => Err(format!("no connection to {address}: {error}")),
                Err(_) => Err(format!("no connection to {address} within {limit:?}")),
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
    if let Err(error) = connection::prepare(&stream) {
        tracing::debug!(%error, "the options of a connection could not be set");
    }
    stream
}
