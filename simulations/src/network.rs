//! Connections over the simulated network.

use crate::sim_host::SimHost;
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use ordo_client::{BootClock, Cluster, Connect, ConnectError, Credentials, Secret, endpoint};
use ordo_node::transport::net::{AcceptedIo, ConnectionSource, Dial, Io};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use turmoil::net::{TcpListener, TcpStream};

/// Port for clients.
pub const PUBLIC: u16 = 7400;
/// Port for other nodes.
pub const PEER: u16 = 7401;
/// Port for health and metrics.
pub const HTTP: u16 = 7402;
/// The size of the largest write that still gets through a link that loses large packets.
const SMALL_PACKET_BYTES: usize = 1_400;
const RETRANSMIT: Duration = Duration::from_millis(500);
/// The maximum number of bytes that one connection sends over a bandwidth-limited link before other connections get a
/// turn.
const BURST_BYTES: usize = 8 << 10;

/// A node's end of a connection, with injected link faults. Once the simulation has injected a crash into the node,
/// nothing more is sent, although the node's tasks keep running until the end of the tick.
struct NodeStream {
    stream: TcpStream,
    host: Arc<SimHost>,
    boot: u64,
    /// Name of the host at the other end.
    remote: String,
    /// The timer until a lost packet is retransmitted. All later data waits behind that packet.
    retransmit: Option<Pin<Box<Sleep>>>,
    /// The timer until the next burst of bytes has crossed a bandwidth-limited link.
    transmit: Option<Pin<Box<Sleep>>>,
}

impl NodeStream {
    fn open(stream: TcpStream, host: Arc<SimHost>, boot: u64) -> Box<dyn Io> {
        let remote = stream.peer_addr().ok();
        let remote = remote.and_then(|it| turmoil::reverse_lookup(it.ip()));
        Box::new(Self {
            stream,
            host,
            boot,
            remote: remote.unwrap_or_default(),
            retransmit: None,
            transmit: None,
        })
    }
}

impl AsyncRead for NodeStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for NodeStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut data: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.host.is_dead(self.boot) {
            return Poll::Pending;
        }
        while data.len() > SMALL_PACKET_BYTES && self.host.loses_large_to(&self.remote) {
            let pause = self
                .retransmit
                .get_or_insert_with(|| Box::pin(sleep(RETRANSMIT)));
            ready!(pause.as_mut().poll(cx));
            self.retransmit = None;
        }
        let burst = data.len().min(BURST_BYTES);
        if self.transmit.is_none() {
            self.transmit = self
                .host
                .transmit(&self.remote, burst)
                .map(|it| Box::pin(sleep(it)));
        }
        if let Some(pause) = &mut self.transmit {
            ready!(pause.as_mut().poll(cx));
            self.transmit = None;
            data = &data[..burst];
        }
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Opens connections from `host` to other nodes.
pub struct SimDial {
    /// The machine that opens the connections.
    pub host: Arc<SimHost>,
    /// The number of the node's current boot.
    pub boot: u64,
}

impl Dial for SimDial {
    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        let address = address.to_owned();
        let host = Arc::clone(&self.host);
        let boot = self.boot;
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            Ok(NodeStream::open(stream, host, boot))
        })
    }
}

/// Listens on a port of the current host.
///
/// # Errors
/// When the port is taken.
pub async fn listen(host: Arc<SimHost>, boot: u64, port: u16) -> io::Result<ConnectionSource> {
    let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
    let listener = TcpListener::bind(address).await?;
    let incoming = futures_util::stream::unfold((listener, host), move |state| async move {
        let (listener, host) = state;
        let accepted = listener.accept().await.map(|(stream, remote)| {
            let accepted: AcceptedIo = (
                NodeStream::open(stream, Arc::clone(&host), boot),
                Some(remote),
            );
            accepted
        });
        Some((accepted, (listener, host)))
    });
    Ok(ConnectionSource {
        address,
        incoming: Box::pin(incoming),
    })
}

/// Returns a connector that opens client connections from the current simulated host.
pub fn connector() -> impl Connect {
    connector_of(None)
}

/// Returns a connector with an HTTP/2 stream window of `bytes`, so that any further unread data stays queued at the
/// node.
pub fn narrow_connector(bytes: u32) -> impl Connect {
    connector_of(Some(bytes))
}

fn connector_of(window: Option<u32>) -> impl Connect {
    move |address: &str| -> Result<_, ConnectError> {
        let address = address.to_owned();
        let mut endpoint = endpoint(&address)?;
        if let Some(bytes) = window {
            endpoint = endpoint.initial_stream_window_size(bytes);
        }
        Ok(
            endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
                let address = address.clone();
                async move { TcpStream::connect(address).await.map(TokioIo::new) }
            })),
        )
    }
}

/// Creates a client of the cluster for the current host.
///
/// # Panics
/// If `nodes` is empty.
#[must_use]
pub fn cluster(nodes: &[String], seed: u64, token: Option<Secret>) -> Cluster {
    let credentials = token.map(|token| Credentials::new().token(token));
    let cluster = Cluster::builder()
        .addresses(nodes.iter().cloned())
        .connector(connector())
        .credentials(credentials.unwrap_or_default())
        // Client machines are never suspended in simulations, and a real clock would break determinism.
        .clock(BootClock::new(|| Duration::ZERO))
        .seed(seed);
    cluster.build().expect("there is at least one address")
}
