//! Opens gRPC channels to nodes. Simulations implement [`Connect`] to substitute their own network.

use crate::error::ConnectError;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

/// Timeout for opening a TCP connection.
pub(crate) const CONNECT_WITHIN: Duration = Duration::from_secs(1);
pub(crate) const TCP_KEEPALIVE: Duration = Duration::from_secs(10);

/// Opens channels to nodes. Implemented for every `Fn(&str) -> Result<Channel, ConnectError>`.
pub trait Connect: Send + Sync + 'static {
    /// Opens a channel to the node at `address` ("host:port", or a URI). The channel may connect lazily, on first use.
    /// Every call must return a separate connection.
    ///
    /// # Errors
    /// The address is invalid.
    fn channel(&self, address: &str) -> Result<Channel, ConnectError>;
}

impl<F> Connect for F
where
    F: Fn(&str) -> Result<Channel, ConnectError> + Send + Sync + 'static,
{
    fn channel(&self, address: &str) -> Result<Channel, ConnectError> {
        self(address)
    }
}

/// The default [`Connect`] implementation, which connects over TCP.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpConnector;

impl Connect for TcpConnector {
    fn channel(&self, address: &str) -> Result<Channel, ConnectError> {
        Ok(endpoint(address)?.connect_lazy())
    }
}

/// Returns an endpoint with the settings that every connection to a node uses: large HTTP/2 windows, no Nagle delay,
/// and keep-alives that detect a node that has silently disappeared. A [`Connect`] with a custom transport can call
/// `endpoint(address)?.connect_with_connector_lazy(..)`.
///
/// # Errors
/// `address` is neither "host:port" nor a URI.
pub fn endpoint(address: &str) -> Result<Endpoint, ConnectError> {
    let has_port = |address: &str| {
        let port = address
            .rsplit_once(':')
            .map(|(_, port)| port.parse::<u16>());
        matches!(port, Some(Ok(1..)))
    };
    let uri = if address.contains("://") {
        address.to_owned()
    } else if has_port(address) {
        format!("http://{address}")
    } else {
        return Err(ConnectError::Address {
            address: address.to_owned(),
            text: "allowed: HOST:PORT".to_owned(),
        });
    };
    let endpoint = Endpoint::from_shared(uri).map_err(|error| ConnectError::Address {
        address: address.to_owned(),
        text: error.to_string(),
    })?;
    Ok(endpoint
        .connect_timeout(CONNECT_WITHIN)
        .tcp_nodelay(true)
        .tcp_keepalive(Some(TCP_KEEPALIVE))
        .http2_keep_alive_interval(Duration::from_secs(3))
        .keep_alive_timeout(Duration::from_secs(5))
        .keep_alive_while_idle(true)
        .initial_stream_window_size(16 << 20)
        .initial_connection_window_size(16 << 20))
}
