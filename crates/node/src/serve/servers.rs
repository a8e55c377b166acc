//! A node's three servers: gRPC for clients, gRPC for peers, and HTTP for health checks and metrics.

use super::health::Readiness;
use super::{Seams, descriptors, http};
use crate::config::{Config, Port};
use crate::context::Context;
use crate::error::ServeError;
use crate::limits::{PEER_MESSAGE_BYTES_MAX, PROGRESS_BYTES};
use crate::raft::{HandOver, PeerService, WINDOW_BYTES};
use crate::services;
use crate::transport::keep_alive::{PING_AFTER, PING_TIMEOUT};
use crate::transport::net::{ConnectionSource, ConnectionTracker, LimitedConnection};
use crate::transport::request_limiter::{self, RequestLimiter};
use futures_util::{FutureExt, TryStreamExt};
use ordo_storage::log::Log;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic_health::pb::health_server::HealthServer;

/// Maximum number of connections on the peer port. Each peer needs only a few; the rest is for dead connections that
/// are not detected yet, and for nodes that are about to join.
const PEER_CONNECTIONS: u32 = 256;
const HTTP_CONNECTIONS: u32 = 64;
const OTHER_CONNECTIONS: u32 = PEER_CONNECTIONS + HTTP_CONNECTIONS;
/// Bytes that a new connection must send promptly or be closed: the HTTP/2 preface, or for HTTP/1 a single byte, since
/// that server has its own limit for the request head.
const HTTP2_HELLO_BYTES: usize = 24;
const HTTP1_HELLO_BYTES: usize = 1;
/// The node-wide limit on concurrent client calls and streams is this number times the connection limit. Ordo's own
/// clients open one stream per connection; the rest is for clients that share a connection.
const CALLS_PER_CONNECTION: usize = 2;
/// Maximum number of concurrent calls from peers: in total and, below, per connection. A leader needs one stream and a
/// few calls.
const PEER_CALLS: usize = 512;
const PEER_CALLS_PER_CONNECTION: u32 = 64;
/// Incomplete client frames may use the node's memory limit divided by this number. The budget for peers, below, is
/// enough for two leaders at once, one of which has not yet learned that it was deposed.
const PARTIAL_SHARE: u64 = 8;
const PEER_PARTIAL_BYTES: usize = 3 * PEER_MESSAGE_BYTES_MAX;
/// Maximum size of one call's metadata (HTTP/2 headers), in bytes.
const HEADER_BYTES_MAX: u32 = ordo_wire::token::REQUEST_HEAD_BYTES_MAX as u32;
/// HTTP/2 size limits for clients: the maximum frame size and, below, the stream and connection windows. The connection
/// window bounds the unread data that one connection can buffer.
const HTTP2_FRAME_BYTES_MAX: u32 = 64 * 1024;
const STREAM_WINDOW_BYTES: u32 = PROGRESS_BYTES as u32;
const CONNECTION_WINDOW_BYTES: u32 = 2 * STREAM_WINDOW_BYTES;
/// Limits that close a connection during a flood of stream resets (CVE-2023-44487). The first counts streams that the
/// client reset before they were handled; the second, streams that this node reset for the client's protocol errors. h2
/// remembers only 50 refused streams, for a second, and frames that arrive for a stream that it has forgotten count as
/// errors too.
const RESETS_MAX: usize = 64;
const RESETS_OWN_MAX: usize = 256;
/// Idle time after which a client gets an HTTP/2 ping, and also the timeout for the response.
const CLIENT_KEEP_ALIVE: Duration = Duration::from_secs(10);
const OWN_DESCRIPTORS: &str = "the descriptors were made by our own build";

/// The public gRPC services, as listed by server reflection and accepted by the health service.
pub(super) const SERVICES: [&str; 11] = [
    "ordo.v1.IngestService",
    "ordo.v1.OutcomeService",
    "ordo.v1.WorkService",
    "ordo.v1.DeliveryService",
    "ordo.v1.OrderService",
    "ordo.v1.AdminService",
    "ordo.v1.SearchService",
    "ordo.v1.StatusService",
    "ordo.v1.WatchService",
    "ordo.v1.AccessService",
    "ordo.v1.BackupService",
];

pub(super) struct Listeners {
    pub(super) public: ConnectionSource,
    pub(super) peer: ConnectionSource,
    pub(super) http: ConnectionSource,
}

impl Listeners {
    /// Returns the bound addresses of the public, peer and HTTP ports, in that order.
    pub(super) fn addresses(&self) -> (SocketAddr, SocketAddr, SocketAddr) {
        (self.public.address, self.peer.address, self.http.address)
    }
}

pub(super) async fn listen(config: &Config, seams: &mut Seams) -> Result<Listeners, ServeError> {
    Ok(Listeners {
        public: bind_unless_given("public", config.public, seams.public.take()).await?,
        peer: bind_unless_given("peer", config.peer, seams.peer.take()).await?,
        http: bind_unless_given("http", config.http, seams.http.take()).await?,
    })
}

async fn bind_unless_given(
    key: &'static str,
    address: SocketAddr,
    given: Option<ConnectionSource>,
) -> Result<ConnectionSource, ServeError> {
    match given {
        Some(listening) => Ok(listening),
        None => ConnectionSource::bind(address)
            .await
            .map_err(|error| ServeError::Listen {
                key,
                address,
                error,
            }),
    }
}

/// Tasks that run until the node stops.
#[derive(Default)]
pub(super) struct Tasks(pub(super) JoinSet<Result<(), ServeError>>);

impl Tasks {
    /// Spawns `task`. The future is boxed, so that tokio's task code is instantiated once rather than for each type of
    /// future.
    pub(super) fn spawn(
        &mut self,
        task: impl Future<Output = Result<(), ServeError>> + Send + 'static,
    ) {
        self.0.spawn(task.boxed());
    }
}

/// The tasks, cancellation tokens and connection trackers needed to stop the node's servers.
pub(super) struct Servers {
    /// The public and HTTP servers, and the background tasks. The peer server is kept apart in `peer_task`, because
    /// Raft needs that server until later in the shutdown.
    pub(super) tasks: Tasks,
    pub(super) peer_task: Tasks,
    /// Stops `tasks`. Canceled after [`Context::stop`], which ends the clients' streams.
    pub(super) closing: CancellationToken,
    pub(super) peers_closing: CancellationToken,
    pub(super) open: [ConnectionTracker; 3],
}

/// Starts the three servers. Each stops once its token is canceled and its calls have finished.
pub(super) fn spawn(context: &Arc<Context>, listeners: Listeners, log: &Log) -> Servers {
    let mut tasks = Tasks::default();
    let mut peer_task = Tasks::default();
    let closing = CancellationToken::new();
    let peers_closing = CancellationToken::new();
    let Listeners { public, peer, http } = listeners;
    let readiness = Readiness {
        context: Arc::clone(context),
    };
    let public = serve_clients(readiness.clone(), public, &closing, &mut tasks);
    let peer = serve_peers(context, peer, &peers_closing, &mut peer_task);
    let http = serve_pages(readiness, log, http, &closing, &mut tasks);
    Servers {
        tasks,
        peer_task,
        closing,
        peers_closing,
        open: [public, peer, http],
    }
}

/// Starts the server for clients.
fn serve_clients(
    readiness: Readiness,
    mut listening: ConnectionSource,
    closing: &CancellationToken,
    tasks: &mut Tasks,
) -> ConnectionTracker {
    let context = Arc::clone(&readiness.context);
    let limits = &context.config.limits;
    let connections = descriptors::connections(limits.connections, OTHER_CONNECTIONS);
    let partial = usize::try_from(limits.memory_bytes / PARTIAL_SHARE).unwrap_or(usize::MAX);
    let calls = connections as usize * CALLS_PER_CONNECTION;
    let limiter = RequestLimiter::new(calls, partial, request_limiter::public_limits);
    let server = Server::builder()
        .max_concurrent_streams(limits.streams_per_connection)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(HTTP2_FRAME_BYTES_MAX)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .http2_max_pending_accept_reset_streams(Some(RESETS_MAX))
        .http2_max_local_error_reset_streams(Some(RESETS_OWN_MAX))
        .http2_keepalive_interval(Some(CLIENT_KEEP_ALIVE))
        .http2_keepalive_timeout(Some(CLIENT_KEEP_ALIVE))
        .layer(services::IncarnationFence::new(Arc::clone(&context.gate)))
        .layer(limiter)
        .layer(services::Authorize::new(Arc::clone(&context)))
        .add_routes(services::router(Arc::clone(&context)))
        .add_service(HealthServer::new(readiness))
        .add_service(reflection().build_v1().expect(OWN_DESCRIPTORS))
        .add_service(reflection().build_v1alpha().expect(OWN_DESCRIPTORS));
    let security = context.security.port(Port::Public);
    let accepted = Arc::clone(&context.peers.public_connections);
    listening.incoming = Box::pin(listening.incoming.inspect_ok(move |_| {
        accepted.fetch_add(1, Ordering::Relaxed);
    }));
    let (incoming, open) = listening.with_limits(connections, HTTP2_HELLO_BYTES, security);
    let closed = closing.clone().cancelled_owned();
    tasks.spawn(async move {
        server_result(
            "public",
            server.serve_with_incoming_shutdown(incoming, closed).await,
        )
    });
    open
}

/// Returns a builder for gRPC server reflection of the public services. The caller builds both v1 and v1alpha, because
/// many tools support only the latter.
fn reflection() -> tonic_reflection::server::Builder<'static> {
    let mut reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(ordo_wire::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
    // List the services explicitly, because the descriptors also contain the peer service, which this port does not
    // serve.
    for service in SERVICES.into_iter().chain(["grpc.health.v1.Health"]) {
        reflection = reflection.with_service_name(service);
    }
    reflection
}

/// Starts the server for the other nodes.
fn serve_peers(
    context: &Context,
    listening: ConnectionSource,
    closing: &CancellationToken,
    tasks: &mut Tasks,
) -> ConnectionTracker {
    let cluster = Arc::clone(&context.cluster);
    let hand_over: HandOver = Box::new(move |node_id| {
        let cluster = Arc::clone(&cluster);
        Box::pin(async move { cluster.transfer(node_id).await })
    });
    let service = PeerService::server(
        context.forwarder(),
        Arc::clone(&context.identity),
        context.store.clone(),
        context.config.public_address(),
        context.backups.clone(),
        Arc::clone(&context.resources),
        hand_over,
    );
    let server = Server::builder()
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_concurrent_streams(PEER_CALLS_PER_CONNECTION)
        .max_frame_size(HTTP2_FRAME_BYTES_MAX)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .http2_max_pending_accept_reset_streams(Some(RESETS_MAX))
        .http2_max_local_error_reset_streams(Some(RESETS_OWN_MAX))
        .http2_keepalive_interval(Some(PING_AFTER))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .layer(RequestLimiter::new(
            PEER_CALLS,
            PEER_PARTIAL_BYTES,
            request_limiter::peer_limits,
        ))
        .add_service(service);
    let security = context.security.port(Port::Peer);
    let (incoming, open) = listening.with_limits(PEER_CONNECTIONS, HTTP2_HELLO_BYTES, security);
    let incoming = incoming.map_ok(LimitedConnection::with_keep_alive);
    let closed = closing.clone().cancelled_owned();
    tasks.spawn(async move {
        server_result(
            "peer",
            server.serve_with_incoming_shutdown(incoming, closed).await,
        )
    });
    open
}

/// Starts the HTTP server for health checks and metrics.
fn serve_pages(
    readiness: Readiness,
    log: &Log,
    listening: ConnectionSource,
    closing: &CancellationToken,
    tasks: &mut Tasks,
) -> ConnectionTracker {
    let security = readiness.context.security.port(Port::Http);
    let router = http::router(readiness, log.clone());
    let (incoming, open) = listening.with_limits(HTTP_CONNECTIONS, HTTP1_HELLO_BYTES, security);
    let closed = closing.clone().cancelled_owned();
    tasks.spawn(async move {
        http::serve(incoming, router, closed).await;
        Ok(())
    });
    open
}

fn server_result(
    server: &'static str,
    result: Result<(), impl std::error::Error>,
) -> Result<(), ServeError> {
    result.map_err(|error| ServeError::Server {
        server,
        error: error.to_string(),
    })
}
