//! Opens connections to other nodes, and verifies that each node's certificate has the expected member's name.

use super::net::{Dial, Io};
use crate::config::TlsConfig;
use crate::metrics::ConnectionMetrics;
use ordo_tls::{Connector, HandshakeError, HandshakeFailureCause, Mode};
use ordo_wire::v1::{ClusterProblem, ClusterProblemKind};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

/// Time for which a connection failure stays in the status. A failing member is dialed about once a second, which
/// renews or clears the failure.
const REPORTED_FOR: Duration = Duration::from_secs(30);

/// Timeout for each step of a test handshake. No real traffic waits for such a test.
const TRIAL_STEP_WITHIN: Duration = Duration::from_secs(2);

/// Dials the peer ports of other nodes.
pub(crate) struct PeerDialer {
    /// Opens the underlying connections, without TLS.
    pub(crate) plain: Arc<dyn Dial>,
    pub(crate) tls: TlsConfig,
    pub(crate) connector: Option<Arc<Connector>>,
    /// The metrics for failed handshakes; `None` for a dialer that neither logs nor reports failures.
    metrics: Option<ConnectionMetrics>,
    /// The last connection failure for each node id. An entry is cleared by a later dial that has no handshake failure,
    /// or after `REPORTED_FOR`.
    failures: Mutex<BTreeMap<u64, DialFailure>>,
}

/// Why a new connection to a node could not be made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("no new connection can be opened: {0}")]
    Unreachable(io::ErrorKind),
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
}

impl DialError {
    /// Returns true if either end rejected the TLS handshake. Other failures, such as timeouts, also occur while a node
    /// is stopping or overloaded.
    pub(crate) fn is_refusal(&self) -> bool {
        !matches!(
            self.cause(),
            None | Some(HandshakeFailureCause::Timeout | HandshakeFailureCause::Closed)
        )
    }

    const fn cause(&self) -> Option<HandshakeFailureCause> {
        match self {
            Self::Unreachable(_) => None,
            Self::Handshake(error) => Some(error.cause),
        }
    }
}

struct DialFailure {
    address: String,
    error: DialError,
    at: Instant,
}

impl PeerDialer {
    /// Creates a dialer. Without a `connector`, all connections are plaintext.
    pub(crate) fn new(
        plain: Arc<dyn Dial>,
        tls: TlsConfig,
        connector: Option<Arc<Connector>>,
        metrics: ConnectionMetrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            plain,
            tls,
            connector,
            metrics: Some(metrics),
            failures: Mutex::default(),
        })
    }

    /// Returns a copy of this dialer that reports no failures, for addresses at which there may be no node.
    pub(crate) fn without_reporting(&self) -> Arc<Self> {
        Arc::new(Self {
            plain: Arc::clone(&self.plain),
            tls: self.tls.clone(),
            connector: self.connector.clone(),
            metrics: None,
            failures: Mutex::default(),
        })
    }

    /// Connects to the node `node_id` at `address`. In TLS mode `optional`, falls back to plaintext if the other node
    /// does not speak TLS, but never after a certificate was refused.
    pub(crate) async fn dial(
        &self,
        node_id: u64,
        address: &str,
        handshake_within: Duration,
    ) -> io::Result<Box<dyn Io>> {
        let dialed = self.plain.dial(address).await;
        let Some(connector) = &self.connector else {
            return dialed;
        };
        let may_use_plaintext = self.tls.peer.mode == Mode::Optional;
        let dialed = match dialed {
            Ok(io) => {
                match handshake(connector, io, &self.tls.name_of(node_id), handshake_within).await {
                    Ok(io) => Ok(io),
                    Err(HandshakeError {
                        cause: HandshakeFailureCause::Plaintext | HandshakeFailureCause::Closed,
                        ..
                    }) if may_use_plaintext => self.plain.dial(address).await,
                    Err(error) => {
                        self.record_failure(node_id, address, error.clone().into());
                        return Err(error.into());
                    }
                }
            }
            unreachable => unreachable,
        };
        self.forget(node_id);
        dialed
    }

    /// Tests on a temporary connection whether `connector` and the node accept each other's certificates. Failures are
    /// not recorded. In TLS mode `optional`, a node that does not speak TLS passes.
    pub(crate) async fn try_handshake(
        &self,
        connector: &Connector,
        node_id: u64,
        address: &str,
    ) -> Result<(), DialError> {
        let dialed = timeout(TRIAL_STEP_WITHIN, self.plain.dial(address)).await;
        let dialed = dialed.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let io = dialed.map_err(|error| DialError::Unreachable(error.kind()))?;
        let tried =
            match handshake(connector, io, &self.tls.name_of(node_id), TRIAL_STEP_WITHIN).await {
                Ok(io) => confirm_acceptance(io).await,
                Err(error) => Err(error),
            };
        match tried {
            Err(HandshakeError {
                cause: HandshakeFailureCause::Plaintext | HandshakeFailureCause::Closed,
                ..
            }) if self.tls.peer.mode == Mode::Optional => Ok(()),
            tried => Ok(tried?),
        }
    }

    /// Clears the recorded connection failure for `node_id`.
    pub(crate) fn forget(&self, node_id: u64) {
        self.failures().remove(&node_id);
    }

    /// Returns a status problem for each node to which new connections fail.
    pub(crate) fn problems(&self, own_id: u64) -> Vec<ClusterProblem> {
        let sentence = |(node_id, DialFailure { address, error, .. }): (&u64, &DialFailure)| {
            let text =
                format!("node {own_id} cannot connect to node {node_id} at {address}: {error}");
            ClusterProblem {
                unreachable_node_id: *node_id,
                ..ClusterProblemKind::PeerConnection.problem(text)
            }
        };
        self.failures().iter().map(sentence).collect()
    }

    /// Records a failed connection to `node_id`, and logs the failure if its cause is new. The status shows the failure
    /// until a later dial clears it or `REPORTED_FOR` passes.
    pub(crate) fn record_failure(&self, node_id: u64, address: &str, error: DialError) {
        let Some(metrics) = &self.metrics else {
            return;
        };
        let cause = error.cause();
        if let Some(cause) = cause {
            metrics.handshake_failed("peer_outgoing", cause);
        }
        let mut failures = self.failures();
        if failures
            .get(&node_id)
            .is_none_or(|before| before.error.cause() != cause)
        {
            let cause = cause.map(HandshakeFailureCause::label);
            tracing::warn!(node_id, address, cause, "cannot connect to a node: {error}");
        }
        let failure = DialFailure {
            address: address.to_owned(),
            error,
            at: Instant::now(),
        };
        failures.insert(node_id, failure);
    }

    fn failures(&self) -> MutexGuard<'_, BTreeMap<u64, DialFailure>> {
        let mut failures = self.failures.lock();
        failures.retain(|_, failure| failure.at.elapsed() < REPORTED_FOR);
        failures
    }
}

async fn handshake(
    connector: &Connector,
    io: Box<dyn Io>,
    name: &str,
    within: Duration,
) -> Result<Box<dyn Io>, HandshakeError> {
    let connected = timeout(within, connector.connect(io, name)).await;
    let (io, certificate) = connected.map_err(|_| HandshakeError {
        cause: HandshakeFailureCause::Timeout,
        text: format!(
            "the other end did not complete it within {} ms",
            within.as_millis()
        ),
    })??;
    if certificate.has_name(name) {
        Ok(io)
    } else {
        Err(HandshakeError {
            cause: HandshakeFailureCause::WrongName,
            text: format!(
                "wrong name: the other end's certificate matches {name:?} only by a wildcard"
            ),
        })
    }
}

/// Confirms that the peer accepted this node's certificate, by waiting for the peer's first byte, and closes the
/// connection. In TLS 1.3, a client learns of a rejected certificate only on its first read.
async fn confirm_acceptance(mut io: Box<dyn Io>) -> Result<(), HandshakeError> {
    let first_byte = async {
        io.read_u8().await?;
        // The peer has accepted the certificate, so an error on closing does not matter.
        let _ = io.shutdown().await;
        Ok::<_, io::Error>(())
    };
    let failed = |cause, text: &str| HandshakeError {
        cause,
        text: text.to_owned(),
    };
    match timeout(TRIAL_STEP_WITHIN, first_byte).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(HandshakeError::find_in(&error).unwrap_or_else(|| {
            failed(
                HandshakeFailureCause::Closed,
                "the other end closed the connection",
            )
        })),
        Err(_) => Err(failed(
            HandshakeFailureCause::Timeout,
            "the other end did not confirm it",
        )),
    }
}
