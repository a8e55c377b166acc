//! Opens channels with the client's credentials. Every call and stream gets its channel here.

use crate::connector::{CONNECT_WITHIN, Connect, TCP_KEEPALIVE, endpoint};
use crate::credentials::{Bearer, ClientTls, Credentials, LoadedCredentials};
use crate::error::{ConnectError, CredentialRenewal, HandshakeFailure, Refusal};
use crate::fence::{ClientIncarnationFence, FencedChannel};
use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use ordo_tls::resolver::{RESOLVE_TIMEOUT, Resolver};
use ordo_tls::{HANDSHAKE_TIMEOUT, HandshakeError, HandshakeFailureCause, Io};
use ordo_wire::status::UNREACHABLE_LEADER;
use ordo_wire::v1::Reason;
use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tower::{BoxError, ServiceExt, service_fn};

/// Timeout for a TLS handshake. A frozen node still accepts TCP connections, and a call needs time left to try another
/// node.
const HANDSHAKE_MAX: Duration = Duration::from_secs(3);
/// Number of calls refused for their caller's credentials or rate after which a shared connection is replaced. A node
/// closes a connection on which it has had to reset 256 calls, which would also abort the calls of all other users of
/// that connection.
const REFUSED_MAX: u32 = 64;

/// A channel that adds [`CallMetadata`] to every call, and checks the node's incarnation.
pub(crate) type Transport = InterceptedService<FencedChannel, CallMetadata>;

/// An interceptor that adds two things to each call: the client's token, and the address of the leader if the client
/// cannot reach it.
#[derive(Clone)]
pub(crate) struct CallMetadata {
    bearer: Bearer,
    unreachable_leader: Option<AsciiMetadataValue>,
}

impl Interceptor for CallMetadata {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(leader) = self.unreachable_leader.clone() {
            request.metadata_mut().insert(UNREACHABLE_LEADER, leader);
        }
        self.bearer.call(request)
    }
}

/// Creates channels to nodes, with the client's credentials, DNS cache and incarnation fence.
pub(crate) struct Dialer {
    /// A custom connector that replaces the built-in TCP and TLS, if one is set.
    custom: Option<Box<dyn Connect>>,
    pub(crate) credentials: Arc<LoadedCredentials>,
    pub(crate) fence: ClientIncarnationFence,
    resolver: Arc<Resolver>,
}

/// The context in which a channel was dialed: the node's address and the version of the credentials. Used to interpret
/// the channel's errors, and to tell when it is outdated.
#[derive(Clone)]
pub(crate) struct ChannelContext {
    address: Arc<str>,
    version: u64,
    /// The client's token at the time of dialing.
    bearer: Bearer,
    /// True if calls carry the token of the client's credentials; false if they carry one set by `Cluster::with_token`.
    pub(crate) sends_own_token: bool,
    /// Number of calls on this channel that were refused because of the caller's credentials, a rate limit or an
    /// unavailable identity provider.
    refused: Arc<AtomicU32>,
    credentials: Arc<LoadedCredentials>,
    fence: ClientIncarnationFence,
    resolver: Arc<Resolver>,
}

impl Dialer {
    pub(crate) fn new(
        custom: Option<Box<dyn Connect>>,
        credentials: Credentials,
        fence: ClientIncarnationFence,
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
            resolver: Arc::new(Resolver::system()),
        })
    }

    /// Returns the endpoint for `address`, after checking that the address is valid and compatible with the
    /// credentials.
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
            // Setting the origin only changes the `:scheme` of the requests to `https`.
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

    /// Checks that a token may be sent to `address`, which requires an encrypted or local connection.
    pub(crate) fn check_token(&self, address: &str) -> Result<(), ConnectError> {
        let is_encrypted = self.custom.is_some() || self.credentials.tls.is_some();
        if is_encrypted || is_local(address, endpoint(address)?.uri()) {
            Ok(())
        } else {
            Err(ConnectError::PlaintextToken {
                address: address.to_owned(),
            })
        }
    }

    /// Resolves and caches a node's DNS name now, because DNS may be down by the time that node becomes the leader.
    pub(crate) fn prefetch(&self, address: &str) {
        if let Some(name) = name_in(address)
            && self.custom.is_none()
        {
            self.resolver.prefetch(&name);
        }
    }

    /// Reads the credential files again, and creates a channel that connects on first use.
    pub(crate) fn dial(
        &self,
        address: &str,
    ) -> Result<(FencedChannel, ChannelContext), ConnectError> {
        let (version, bearer) = self.credentials.reload(false);
        let channel = match (&self.custom, &self.credentials.tls) {
            (Some(custom), _) => custom.channel(address)?,
            (None, None) if is_unix(address) => self.endpoint(address)?.connect_lazy(),
            (None, tls) => tcp_channel(
                self.endpoint(address)?,
                Arc::clone(&self.resolver),
                tls.clone(),
            ),
        };
        let dialed = ChannelContext {
            address: address.into(),
            version,
            bearer,
            sends_own_token: true,
            refused: Arc::default(),
            credentials: Arc::clone(&self.credentials),
            fence: self.fence.clone(),
            resolver: Arc::clone(&self.resolver),
        };
        let channel = self.fence.wrap_channel(
            channel,
            Arc::clone(&dialed.address),
            Arc::clone(&self.credentials),
        );
        Ok((channel, dialed))
    }
}

impl ChannelContext {
    /// Wraps `channel` so that its calls carry `token`, or the credentials' own token for `None`.
    pub(crate) fn transport(
        &self,
        channel: FencedChannel,
        token: Option<&Bearer>,
        unreachable_leader: Option<String>,
    ) -> Transport {
        let metadata = CallMetadata {
            bearer: token.unwrap_or(&self.bearer).clone(),
            unreachable_leader: unreachable_leader.and_then(|leader| leader.try_into().ok()),
        };
        InterceptedService::new(channel, metadata)
    }

    /// Appends the current DNS failure for this node's name, if there is one, to the text of a connection error.
    pub(crate) fn explain(&self, text: String) -> String {
        match name_in(&self.address).and_then(|name| self.resolver.describe_problem(&name)) {
            Some(trouble) => format!("{text}; {trouble}"),
            None => text,
        }
    }

    /// Returns true if the channel may be reused: no newer credentials have been loaded, and the node has not refused
    /// too many calls on it.
    pub(crate) fn is_current(&self) -> bool {
        self.version == self.credentials.version()
            && self.refused.load(Ordering::Relaxed) < REFUSED_MAX
    }

    /// Waits until the client moves its streams to a newer token, and returns the refusal with which to end a stream on
    /// this channel.
    pub(crate) async fn token_replaced(&self) -> Refusal {
        if self.credentials.token_file.is_none() || !self.sends_own_token {
            return std::future::pending().await;
        }
        let mut renewals = self.credentials.renewals.subscribe();
        // This cannot fail, because `self.credentials` owns the sender.
        let _ = renewals.wait_for(|version| *version > self.version).await;
        Refusal {
            renewal: Some(CredentialRenewal::Done),
            ..Refusal::local(Code::Unavailable, "the token file has a new token")
        }
    }

    /// Fails if the client has seen a higher incarnation than `incarnation`, the one with which a stream on this
    /// channel began.
    pub(crate) fn check_incarnation(&self, incarnation: u32) -> Result<(), Refusal> {
        let checked = self.fence.check(&self.address, incarnation);
        checked.map_err(|old| old.to_status().into())
    }

    /// Converts the error of a call or stream on this channel into a `Refusal`. If the credentials may be the cause,
    /// rereads their files, and marks the refusal as retryable if new ones were found or are expected.
    pub(crate) fn refusal(&self, status: Status) -> Refusal {
        let is_from_transport = status.source().is_some();
        let mut refusal = Refusal::from(status);
        if is_from_transport {
            refusal.text = self.explain(format!("{}: {}", self.address, refusal.text));
        }
        // A rate limit may also mean bad credentials, because nodes respond with one to repeated authentication
        // failures.
        if refusal.is_about_credentials() || refusal.reason == Reason::RateLimited {
            let is_invalid = self.sends_own_token && refusal.reason != Reason::PermissionDenied;
            if self.credentials.reload(is_invalid).0 != self.version {
                refusal.renewal = Some(CredentialRenewal::Done);
            } else if self.sends_own_token && self.credentials.awaits_renewal(&refusal) {
                refusal.renewal = Some(CredentialRenewal::Awaited);
            }
        }
        let is_about_caller = matches!(
            refusal.reason,
            Reason::RateLimited | Reason::IdentityProviderUnavailable
        );
        if is_about_caller || refusal.is_about_credentials() {
            self.refused.fetch_add(1, Ordering::Relaxed);
        }
        refusal
    }
}

impl ConnectError {
    /// Converts the error for an address that cannot be dialed into a `Refusal`, with the status `code` if the address
    /// is invalid.
    pub(crate) fn into_refusal(self, code: Code) -> Refusal {
        match self {
            // Treat this like a refused handshake, so that other nodes are tried. One of them may have a loopback
            // address.
            Self::PlaintextToken { .. } => {
                Refusal::of_handshake(HandshakeFailure::Refused, self.to_string())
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
    is_unix(address)
        || host(uri).eq_ignore_ascii_case("localhost")
        || host(uri).parse().is_ok_and(is_loopback)
}

/// Returns the DNS name in `address`; `None` for an IP address or a Unix socket.
fn name_in(address: &str) -> Option<String> {
    if is_unix(address) {
        return None;
    }
    let endpoint = endpoint(address).ok()?;
    let host = host(endpoint.uri());
    host.parse::<IpAddr>().is_err().then(|| host.to_owned())
}

fn is_unix(address: &str) -> bool {
    address.starts_with("unix://")
}

fn tcp_channel(
    endpoint: Endpoint,
    resolver: Arc<Resolver>,
    tls: Option<Arc<ClientTls>>,
) -> Channel {
    // The endpoint's timeout covers DNS, TCP and TLS together. Each step has its own timeout, so allow their sum.
    let endpoint = endpoint.connect_timeout(RESOLVE_TIMEOUT + CONNECT_WITHIN + HANDSHAKE_TIMEOUT);
    let connect = move |uri| connect(Arc::clone(&resolver), tls.clone(), uri);
    endpoint.connect_with_connector_lazy(service_fn(connect))
}

fn connect_tcp(
    resolver: Arc<Resolver>,
    uri: Uri,
) -> BoxFuture<'static, Result<TokioIo<TcpStream>, BoxError>> {
    let mut tcp = HttpConnector::new_with_resolver(service_fn(move |name: Name| {
        let resolver = Arc::clone(&resolver);
        async move { resolver.resolve(name.as_str()).await.map(Vec::into_iter) }
    }));
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(TCP_KEEPALIVE));
    tcp.set_connect_timeout(Some(CONNECT_WITHIN));
    Box::pin(tcp.map_err(BoxError::from).oneshot(uri))
}

async fn connect(
    resolver: Arc<Resolver>,
    tls: Option<Arc<ClientTls>>,
    uri: Uri,
) -> Result<TokioIo<Box<dyn Io>>, BoxError> {
    let stream = connect_tcp(resolver, uri.clone()).await?.into_inner();
    let Some(tls) = tls else {
        return Ok(TokioIo::new(Box::new(stream)));
    };
    let stalled = |_| HandshakeError {
        cause: HandshakeFailureCause::Timeout,
        text: format!("the other end did not complete it within {HANDSHAKE_MAX:?}"),
    };
    let name = tls.server_name.as_deref().unwrap_or(host(&uri));
    let connected = timeout(HANDSHAKE_MAX, tls.connector.connect(stream, name)).await;
    let (stream, _) = connected.map_err(stalled)??;
    Ok(TokioIo::new(stream))
}
