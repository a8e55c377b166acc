//! Opens channels with the client's credentials. Every call and stream gets its channel here.

use crate::connector::{CONNECT_WITHIN, Connect, TCP_KEEPALIVE, endpoint};
use crate::credentials::{Bearer, Credentials, LoadedCredentials, Tls};
use crate::error::{ConnectError, Handshake, Refusal};
use crate::fence::{Fence, Fenced};
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use ordo_tls::{Cause, HANDSHAKE_WITHIN, HandshakeError, Io};
use ordo_wire::v1::Reason;
use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tower::{BoxError, ServiceExt, service_fn};

/// Time limit for a handshake. A frozen node accepts connections, and a call must have time left for another node.
const HANDSHAKE_MAX: Duration = Duration::from_secs(3);

/// A channel that adds the token to every call, and checks the node's incarnation.
pub(crate) type Transport = InterceptedService<Fenced, Bearer>;

pub(crate) struct Dialer {
    /// Replaces TCP and TLS.
    custom: Option<Box<dyn Connect>>,
    credentials: Arc<LoadedCredentials>,
    pub(crate) fence: Fence,
}

/// The address of a channel, and the version of the credentials that it uses.
#[derive(Clone)]
pub(crate) struct Dialed {
    address: Arc<str>,
    version: u64,
    /// The token of that version.
    bearer: Bearer,
    credentials: Arc<LoadedCredentials>,
    fence: Fence,
}

impl Dialer {
    pub(crate) fn new(
        custom: Option<Box<dyn Connect>>,
        credentials: Credentials,
        fence: Fence,
    ) -> Result<Self, ConnectError> {
        let credentials = Arc::new(credentials.load()?);
        if custom.is_some() && credentials.tls.is_some() {
            let text = "cannot be combined with a custom connector, which has to set up TLS itself";
            return Err(ConnectError::setting("ca", text));
        }
        Ok(Self {
            custom,
            credentials,
            fence,
        })
    }

    /// Checks that `address` is valid, and that the credentials may be used with it.
    pub(crate) fn endpoint(&self, address: &str) -> Result<Endpoint, ConnectError> {
        let endpoint = endpoint(address)?;
        if self.custom.is_some() {
            return Ok(endpoint);
        }
        let invalid = |text: &str| ConnectError::Address {
            address: address.to_owned(),
            text: text.to_owned(),
        };
        let scheme = address
            .split_once("://")
            .map(|(scheme, _)| scheme.to_ascii_lowercase());
        match (scheme.as_deref(), self.credentials.tls.is_some()) {
            (Some("https"), true) => Ok(endpoint),
            // Only the `:scheme` of the requests changes.
            (None, true) => {
                let origin = format!("https://{address}").parse::<Uri>();
                Ok(endpoint.origin(origin.map_err(|error| invalid(&error.to_string()))?))
            }
            (Some(_), true) => Err(invalid(
                "a CA is given, which turns TLS on; allowed: HOST:PORT or https://HOST:PORT",
            )),
            (Some("https"), false) => Err(invalid("https needs the CA of the nodes' certificates")),
            _ if self.credentials.has_token => self.check_token(address).map(|()| endpoint),
            _ => Ok(endpoint),
        }
    }

    /// Checks that a token may be sent to `address`.
    pub(crate) fn check_token(&self, address: &str) -> Result<(), ConnectError> {
        let is_encrypted = self.custom.is_some() || self.credentials.tls.is_some();
        match is_encrypted || is_local(address, endpoint(address)?.uri()) {
            true => Ok(()),
            false => Err(ConnectError::PlaintextToken {
                address: address.to_owned(),
            }),
        }
    }

    /// Reads the credential files again, and creates a channel that connects on first use.
    pub(crate) fn dial(&self, address: &str) -> Result<(Fenced, Dialed), ConnectError> {
        let (version, bearer) = self.credentials.reload();
        let channel = match (&self.custom, &self.credentials.tls) {
            (Some(custom), _) => custom.channel(address)?,
            (None, Some(tls)) => tls_channel(self.endpoint(address)?, Arc::clone(tls)),
            (None, None) => self.endpoint(address)?.connect_lazy(),
        };
        let dialed = Dialed {
            address: address.into(),
            version,
            bearer,
            credentials: Arc::clone(&self.credentials),
            fence: self.fence.clone(),
        };
        let channel = self.fence.around(channel, Arc::clone(&dialed.address));
        Ok((channel, dialed))
    }
}

impl Dialed {
    /// Makes the calls on `channel` carry `token`, or else that of the credentials.
    pub(crate) fn transport(&self, channel: Fenced, token: Option<&Bearer>) -> Transport {
        InterceptedService::new(channel, token.unwrap_or(&self.bearer).clone())
    }

    /// Returns true if no newer credentials have been read.
    pub(crate) fn is_current(&self) -> bool {
        self.version == self.credentials.version()
    }

    /// Fails if the client has seen a higher incarnation than this one, which a stream on this channel began with.
    pub(crate) fn check_incarnation(&self, incarnation: u32) -> Result<(), Refusal> {
        let checked = self.fence.check(&self.address, incarnation);
        checked.map_err(|old| old.to_status().into())
    }

    /// Converts the failure of a call or stream on this channel. If other credentials might help, it checks for them.
    pub(crate) fn refusal(&self, status: Status) -> Refusal {
        let is_from_transport = status.source().is_some();
        let mut refusal = Refusal::from(status);
        if is_from_transport {
            refusal.text = format!("{}: {}", self.address, refusal.text);
        }
        // Repeated failures to authenticate are answered with a rate limit.
        if refusal.is_about_credentials() || refusal.reason == Reason::RateLimited {
            refusal.has_new_credentials = self.credentials.reload().0 != self.version;
        }
        refusal
    }
}

impl ConnectError {
    /// The refusal that stands for an address that cannot be dialed. `code` applies if the address is invalid.
    pub(crate) fn into_refusal(self, code: Code) -> Refusal {
        match self {
            // Another node may be on loopback.
            Self::PlaintextToken { .. } => {
                Refusal::of_handshake(Handshake::Refused, self.to_string())
            }
            _ => Refusal::local(code, self.to_string()),
        }
    }
}

fn host(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

fn is_local(address: &str, uri: &Uri) -> bool {
    let is_loopback = |ip: IpAddr| ip.to_canonical().is_loopback();
    address.starts_with("unix://")
        || host(uri).eq_ignore_ascii_case("localhost")
        || host(uri).parse().is_ok_and(is_loopback)
}

fn tls_channel(endpoint: Endpoint, tls: Arc<Tls>) -> Channel {
    // The endpoint's limit would cover both steps, which have their own.
    let endpoint = endpoint.connect_timeout(CONNECT_WITHIN + HANDSHAKE_WITHIN);
    let connect = move |uri| connect_tls(Arc::clone(&tls), uri);
    endpoint.connect_with_connector_lazy(service_fn(connect))
}

async fn connect_tls(tls: Arc<Tls>, uri: Uri) -> Result<TokioIo<Box<dyn Io>>, BoxError> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(TCP_KEEPALIVE));
    tcp.set_connect_timeout(Some(CONNECT_WITHIN));
    let stream = tcp.oneshot(uri.clone()).await?.into_inner();
    let stalled = |_| HandshakeError {
        cause: Cause::Timeout,
        text: format!("the other end did not complete it within {HANDSHAKE_MAX:?}"),
    };
    let name = tls.server_name.as_deref().unwrap_or(host(&uri));
    let connected = timeout(HANDSHAKE_MAX, tls.connector.connect(stream, name)).await;
    let (stream, _) = connected.map_err(stalled)??;
    Ok(TokioIo::new(stream))
}
