//! Opens connections to a receiver.

use std::sync::Arc;
use std::time::Duration;

use ordo_tls::HandshakeError;

use crate::seams::{Dialed, Sockets};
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
    pub(crate) async fn dial(&self) -> Result<Dialed, String> {
        let mut dialed = self.sockets.dial(&self.address, self.limit).await?;
        if let Some(tls) = &self.tls {
            let secured = tls.connect(dialed.stream).await;
            dialed.stream = secured.map_err(|error| self.handshake_failed(&error))?;
        }
        Ok(dialed)
    }

    /// Records a failed handshake, and returns the reason for people.
    pub(crate) fn handshake_failed(&self, error: &HandshakeError) -> String {
        if let Some(tls) = &self.tls {
            tls.count_failure(error);
        }
        format!("no connection to {}: {error}", self.address)
    }
}
