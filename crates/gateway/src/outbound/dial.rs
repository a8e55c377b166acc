//! Opens connections to a receiver.

use std::sync::Arc;
use std::time::Duration;

use ordo_tls::{HandshakeError, Io};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout_at};

use crate::connection;
use crate::tls::TlsClient;

/// Opens connections to the receiver.
pub(crate) trait Dial {
    /// A connection.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send;
    /// Connects; fails with a reason for people.
    fn dial(&self) -> impl Future<Output = Result<Self::Stream, String>> + Send;
    /// Records a failed handshake, and returns the reason for people.
    fn handshake_failed(&self, error: &HandshakeError) -> String {
        error.to_string()
    }
}

/// A receiver's address.
pub(crate) struct Tcp {
    pub(crate) address: String,
    /// Time limit for DNS and TCP. A handshake has its own.
    pub(crate) limit: Duration,
    pub(crate) tls: Option<Arc<TlsClient>>,
}

impl Dial for Tcp {
    type Stream = Box<dyn Io>;

    async fn dial(&self) -> Result<Self::Stream, String> {
        let (address, limit) = (&self.address, self.limit);
        let deadline = Instant::now() + limit;
        let resolved = match timeout_at(deadline, lookup_host(address)).await {
            Ok(Ok(resolved)) => Vec::from_iter(resolved),
            Ok(Err(error)) => return Err(format!("no connection to {address}: DNS: {error}")),
            Err(_) => return Err(format!("no connection to {address}: DNS does not answer")),
        };
        let stream = match timeout_at(deadline, TcpStream::connect(&resolved[..])).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(format!("no connection to {address}: {error}")),
            Err(_) => return Err(format!("no connection to {address} within {limit:?}")),
        };
        if let Err(error) = connection::prepare(&stream) {
            tracing::debug!(address, %error, "the options of a connection could not be set");
        }
        match &self.tls {
            None => Ok(Box::new(stream)),
            Some(tls) => tls
                .connect(stream)
                .await
                .map_err(|error| self.handshake_failed(&error)),
        }
    }

    fn handshake_failed(&self, error: &HandshakeError) -> String {
        if let Some(tls) = &self.tls {
            tls.count_failure(error);
        }
        format!("no connection to {}: {error}", self.address)
    }
}
