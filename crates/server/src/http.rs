//! The HTTP/1 server behind `/healthz`, `/readyz` and `/metrics`.
//!
//! `axum::serve` is not used because it has no timeout for reading request headers and no limit on connections. The
//! server is generic over the connection, because the simulations run it on simulated streams.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use ordo_tls::Io;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::tls::TlsPort;

/// The content type of responses from `/metrics`.
pub const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Timeout for receiving a request's headers, counted from the start of the connection or from the previous response.
/// This is therefore also the idle timeout.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size in bytes of a request's head, that is, the request line and the headers.
const HEAD_BYTES_MAX: usize = ordo_wire::token::REQUEST_HEAD_BYTES_MAX;
const HEADERS_MAX: usize = 64;
/// Pause after a failed `accept`, which usually means that the process has no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// An accepted connection that is ready to be served over HTTP.
pub struct AcceptedHttpConnection<C> {
    stream: C,
    on_request: Arc<dyn Fn() + Send + Sync>,
    /// The connection's slot under the connection limit of [`accept`], held until the connection ends. `None` if the
    /// caller accepted the connection itself.
    permit: Option<OwnedSemaphorePermit>,
}

impl<C> AcceptedHttpConnection<C> {
    /// Wraps a connection that the caller has accepted. `on_request` is called for each request on the connection.
    pub fn new(stream: C, on_request: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            stream,
            on_request: Arc::new(on_request),
            permit: None,
        }
    }
}

/// What happens to requests in flight when the server stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpShutdown {
    /// Requests in flight are completed before their connections close.
    Graceful,
    /// Connections are closed immediately, aborting the requests in flight.
    Immediate,
}

/// Accepts at most `connections_max` concurrent connections. Further connections wait in the listener's backlog. A
/// failed `accept` is logged and retried, so the stream neither fails nor ends. With `tls`, each connection is yielded
/// after its handshake.
pub fn accept(
    listener: TcpListener,
    connections_max: usize,
    tls: Option<Arc<TlsPort>>,
) -> impl Stream<Item = io::Result<AcceptedHttpConnection<Box<dyn Io>>>> + Unpin {
    let state = (listener, Arc::new(Semaphore::new(connections_max)));
    let incoming = stream::unfold(state, |(listener, permits)| async move {
        let permit = Arc::clone(&permits).acquire_owned().await.ok()?;
        let (stream, address) = loop {
            match listener.accept().await {
                Ok(accepted) => break accepted,
                Err(error) => {
                    tracing::warn!(%error, "an HTTP connection could not be accepted");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        };
        Some(((stream, Some(address), permit), (listener, permits)))
    });
    let accepted = |stream: Box<dyn Io>, permit| {
        let mut accepted = AcceptedHttpConnection::new(stream, || {});
        accepted.permit = Some(permit);
        Ok(accepted)
    };
    match tls {
        None => incoming
            .map(move |(stream, _, permit)| accepted(Box::new(stream), permit))
            .boxed(),
        Some(tls) => tls
            .handshakes(incoming)
            .map(move |(stream, _, _, permit)| accepted(stream, permit))
            .boxed(),
    }
}

/// Serves `router` until `closing` resolves or `incoming` ends or fails. Returns once all connections are closed.
pub async fn serve<C>(
    incoming: impl Stream<Item = io::Result<AcceptedHttpConnection<C>>> + Unpin,
    router: Router,
    closing: impl Future<Output = ()>,
    shutdown: HttpShutdown,
) where
    C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = Builder::new(TokioExecutor::new()).http1_only();
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX);
    let graceful = GracefulShutdown::new();
    let abort = CancellationToken::new();
    let closing = pin!(closing);
    let mut incoming = incoming.take_until(closing);
    while let Some(Ok(accepted)) = incoming.next().await {
        let AcceptedHttpConnection {
            stream,
            on_request,
            permit,
        } = accepted;
        let router = router.clone().map_request(move |request| {
            on_request();
            request
        });
        let served =
            builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
        let served = graceful.watch(served.into_owned()).map(|served| {
            if let Err(error) = served {
                tracing::debug!(%error, "an HTTP connection broke");
            }
        });
        // Boxed, because the compiler can't prove the connection's future `Send` inside an async block.
        let served = served.boxed();
        let abort = abort.clone();
        tokio::spawn(async move {
            abort.run_until_cancelled(served).await;
            drop(permit);
        });
    }
    drop(incoming);
    if shutdown == HttpShutdown::Immediate {
        abort.cancel();
    }
    graceful.shutdown().await;
}
