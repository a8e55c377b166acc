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

use crate::connection;

/// Accepted connections, each with its peer's address.
pub type Incoming = BoxStream<'static, io::Result<(Box<dyn Io>, SocketAddr)>>;

/// The sockets for MLLP.
pub trait Sockets: Send + Sync + 'static {
    /// Connects to a `host:port` within `limit`. An error is a reason for people.
    fn dial<'a>(
        &'a self,
        address: &'a str,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Box<dyn Io>, String>>;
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
    ) -> BoxFuture<'a, Result<Box<dyn Io>, String>> {
        Box::pin(async move {
            let deadline = Instant::now() + limit;
            let resolved: Vec<SocketAddr> = match timeout_at(deadline, lookup_host(address)).await {
                Ok(Ok(resolved)) => resolved.collect(),
                Ok(Err(error)) => return Err(format!("no connection to {address}: DNS: {error}")),
                Err(_) => return Err(format!("no connection to {address}: DNS does not answer")),
            };
            match timeout_at(deadline, TcpStream::connect(&resolved[..])).await {
                Ok(Ok(stream)) => Ok(prepared(stream)),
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
                    .map(|(stream, peer)| (prepared(stream), peer));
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

fn prepared(stream: TcpStream) -> Box<dyn Io> {
    if let Err(error) = connection::prepare(&stream) {
        tracing::debug!(%error, "the options of a connection could not be set");
    }
    Box::new(stream)
}
