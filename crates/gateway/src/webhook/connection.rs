//! One HTTP/1.1 connection to an endpoint.
//!
//! Unlike the connections of a pooling client, this one has no background task. Dropping a request therefore closes the
//! socket at once, as is required when the grant expires, and no request is repeated without the cluster counting it.

use std::error::Error;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use ordo_tls::{HandshakeError, HandshakeFailureCause, Io};
use tokio::time::{Instant, timeout};

use crate::seams::{DialedConnection, TcpControl};

/// A connection that has been idle for longer than this is not reused, because a firewall may have dropped it silently.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Maximum size of a response's status line and headers, in bytes.
const HEAD_BYTES_MAX: usize = 128 << 10;
/// Maximum size of a response body that is not needed. Such a body is read only to store it as the reply and to reuse
/// the connection.
const DISCARD_BYTES_MAX: usize = 64 << 10;
/// Timeout for reading a response body that is not needed.
const DISCARD_WITHIN: Duration = Duration::from_millis(100);

type HttpDriver = http1::Connection<TokioIo<Box<dyn Io>>, Full<Bytes>>;

pub(super) struct WebhookConnection {
    sender: http1::SendRequest<Full<Bytes>>,
    /// The hyper future that performs the connection's I/O while it is polled; `None` once the connection has ended.
    driver: Option<Box<HttpDriver>>,
    control: Box<dyn TcpControl>,
    used_at: Instant,
}

/// A response whose body has not been read.
pub(super) struct ResponseHead {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Incoming,
}

impl WebhookConnection {
    pub(super) async fn new(
        DialedConnection { stream, control }: DialedConnection,
    ) -> hyper::Result<Self> {
        let mut builder = http1::Builder::new();
        builder.max_buf_size(HEAD_BYTES_MAX);
        let (sender, driver) = builder.handshake(TokioIo::new(stream)).await?;
        Ok(Self {
            sender,
            driver: Some(Box::new(driver)),
            control,
            used_at: Instant::now(),
        })
    }

    /// Returns true if an idle connection can take another request.
    pub(super) fn is_usable(&mut self) -> bool {
        // Polling the driver once detects whether the endpoint has closed the connection.
        self.driver
            .take_if(|driver| driver.now_or_never().is_some());
        self.driver.is_some() && self.sender.is_ready() && self.used_at.elapsed() < IDLE_MAX
    }

    pub(super) async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> hyper::Result<ResponseHead> {
        // Until the response arrives, a close discards unacknowledged bytes. The kernel would otherwise keep
        // retransmitting an abandoned request, which could arrive after later ones.
        self.control.discard_on_close(true);
        let response = self.sender.send_request(request);
        let (head, body) = self.drive(response).await?.into_parts();
        self.control.discard_on_close(false);
        self.used_at = Instant::now();
        Ok(ResponseHead {
            status: head.status,
            headers: head.headers,
            body,
        })
    }

    /// Reads a response body; `None` if the body is larger than `bytes_max`.
    pub(super) async fn read(
        &mut self,
        mut body: Incoming,
        bytes_max: usize,
    ) -> hyper::Result<Option<Bytes>> {
        let mut bytes = BytesMut::new();
        while let Some(frame) = self.drive(body.frame()).await {
            let data = frame?.into_data().unwrap_or_default();
            if bytes.len() + data.len() > bytes_max {
                return Ok(None);
            }
            bytes.extend_from_slice(&data);
        }
        Ok(Some(bytes.freeze()))
    }

    /// Reads and returns a response body that is not needed, so that the connection can be reused. Returns `None` if
    /// the body is too large, too slow or broken; the connection must then be closed.
    pub(super) async fn discard(&mut self, body: Incoming) -> Option<Bytes> {
        let read = timeout(DISCARD_WITHIN, self.read(body, DISCARD_BYTES_MAX));
        read.await.ok()?.ok()?
    }

    async fn drive<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        if let Some(driver) = &mut self.driver {
            tokio::select! {
                biased;
                result = &mut work => return result,
                // The driver's result can be ignored, because a connection error also fails `work`.
                _ = driver => self.driver = None,
            }
        }
        work.await
    }
}

/// Returns the TLS error if a request failed because the endpoint refused the gateway's certificate, which TLS 1.3
/// reports only at the first read.
pub(super) fn refusal_in(error: &hyper::Error) -> Option<HandshakeError> {
    let refusal = HandshakeError::find_in(error.source()?.downcast_ref()?)?;
    // `Other` and `Plaintext` are excluded, because they can also occur after the endpoint has read a request.
    (!matches!(
        refusal.cause,
        HandshakeFailureCause::Other | HandshakeFailureCause::Plaintext
    ))
    .then_some(refusal)
}

/// Describes an error and the underlying cause. The text quotes no request or response, and so is safe to log.
pub(super) fn describe(error: &hyper::Error) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}
