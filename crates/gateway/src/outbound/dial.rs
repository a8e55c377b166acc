//! Opens connections to a receiver.

use std::sync::Arc;
use std::time::Duration;

use ordo_tls::HandshakeError;
use ordo_wire::phrases::gateway::NO_CONNECTION_TO;

use crate::seams::{DialedConnection, Sockets};
use crate::tls::TlsClient;

/// Opens TCP connections, with TLS if configured, to one receiver.
pub(crate) struct ReceiverDialer {
    pub(crate) sockets: Arc<dyn Sockets>,
    pub(crate) address: String,
    /// Timeout for the DNS lookup and the TCP connect. The TLS handshake has a separate timeout.
    pub(crate) timeout: Duration,
    pub(crate) tls: Option<Arc<TlsClient>>,
}

impl ReceiverDialer {
    /// Connects to the receiver. The error is a human-readable reason.
    pub(crate) async fn dial(&self) -> Result<DialedConnection, String> {
        let mut dialed = self.sockets.dial(&self.address, self.timeout).await?;
        if let Some(tls) = &self.tls {
            let secured = tls.connect(dialed.stream).await;
            dialed.stream = secured.map_err(|error| self.handshake_failed(&error))?;
        }
        Ok(dialed)
    }

    /// Counts a failed TLS handshake in the metrics, and returns a human-readable reason.
    pub(crate) fn handshake_failed(&self, error: &HandshakeError) -> String {
        if let Some(tls) = &self.tls {
            tls.count_failure(error);
        }
        format!("{NO_CONNECTION_TO}{}: {error}", self.address)
    }
}
