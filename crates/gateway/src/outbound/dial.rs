//! Opens connections to a receiver.

use std::sync::Arc;
use std::time::Duration;

use ordo_tls::{HandshakeError, Io};

use crate::seams::Sockets;
use crate::tls::TlsClient;

/// A receiver's address.
pub(crate) struct Tcp {
    pub(crate) sockets: Arc<dyn Sockets>,
    pub(crate) address: String,
    /// Time limit for DNS and TCP. A handshake has its own.
    pub(crate) limit: Duration,
    pub(crate) tls: Option<Arc<TlsClient>>,
}

impl Tcp {
    /// Connects; fails with a reason for people.
    pub(crate) async fn dial(&self) -> Result<Box<dyn Io>, String> {
        let stream = self.sockets.dial(&self.address, self.limit).await?;
        match &self.tls {
            None => Ok(stream),
            Some(tls) => tls
                .connect(stream)
                .await
                .map_err(|error| self.handshake_failed(&error)),
        }
    }

    /// Records a failed handshake, and returns the reason for people.
    pub(crate) fn handshake_failed(&self, error: &HandshakeError) -> String {
        if let Some(tls) = &self.tls {
            tls.count_failure(error);
        }
        format!("no connection to {}: {error}", self.address)
    }
}
