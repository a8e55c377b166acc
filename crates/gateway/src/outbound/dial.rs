//! Opens connections to a receiver.

use std::sync::Arc;
use std::time::Duration;

use ordo_tls::{HandshakeError, Io};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::seams::Sockets;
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
    pub(crate) sockets: Arc<dyn Sockets>,
    pub(crate) address: String,
    /// Time limit for DNS and TCP. A handshake has its own.
    pub(crate) limit: Duration,
    pub(crate) tls: Option<Arc<TlsClient>>,
}

impl Dial for Tcp {
    type Stream = Box<dyn Io>;

    async fn dial(&self) -> Result<Self::Stream, String> {
        let stream = self.sockets.dial(&self.address, self.limit).await?;
        match &self.tls {
            None => Ok(stream),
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
