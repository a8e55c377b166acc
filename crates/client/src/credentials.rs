//! A client's credentials: the CAs that it trusts, and the certificate or token with which it authenticates.

use crate::error::{ConnectError, Refusal};
use ordo_tls::{Connector, Protocol, Reload, Settings};
use ordo_wire::token::{FIRST_METADATA, METADATA, SCHEME, Secret, SecretError, is_jwt};
use ordo_wire::v1::Reason;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// The CAs that a client trusts, and its certificate or token. The default is plaintext without an identity.
///
/// The files are read again for every new connection and whenever a node refuses the credentials, so they can be
/// replaced while the program runs. If a new file cannot be used, the error is logged and the previous contents stay in
/// use. A stream or call whose credentials are refused is retried if the files have changed since it began, and fails
/// otherwise.
///
/// Once a token file has worked, a client whose token has expired or is unknown waits for a new one in the file, just
/// as it would wait for a leader. The client does not wait if the token was revoked. With a new token in the file, the
/// client remains the same worker, consumer and producer session.
/// [`Cluster::follow_token_file`](crate::Cluster::follow_token_file) moves open streams to the new token.
///
/// ```no_run
/// # use ordo_client::{Cluster, Credentials};
/// let credentials = Credentials::new().ca("ca.crt").token_file("lab.token");
/// let cluster = Cluster::builder().addresses(["ordo-1:7400"]).credentials(credentials).build()?;
/// # Ok::<(), ordo_client::ConnectError>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Credentials {
    ca: Option<PathBuf>,
    certificate: Option<(PathBuf, PathBuf)>,
    server_name: Option<String>,
    token: Option<ClientTokenSource>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ClientTokenSource {
    File(PathBuf),
    Value(Secret),
}

impl Credentials {
    /// Creates credentials without TLS and without an identity.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Turns TLS on, and trusts the CAs in this PEM file.
    #[must_use]
    pub fn ca(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca = Some(path.into());
        self
    }

    /// Presents the client certificate in this PEM file, with its unencrypted key. Needs a [CA](Self::ca).
    #[must_use]
    pub fn certificate(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.certificate = Some((certificate.into(), key.into()));
        self
    }

    /// Expects this name in the certificate of every node, instead of the host in the node's address. Needs a
    /// [CA](Self::ca).
    #[must_use]
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Sends the token in this file, instead of any token set before. Without TLS the token is sent only to loopback
    /// addresses.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token = Some(ClientTokenSource::File(path.into()));
        self
    }

    /// Sends this token, instead of any token set before. Without TLS the token is sent only to loopback addresses.
    #[must_use]
    pub fn token(mut self, secret: Secret) -> Self {
        self.token = Some(ClientTokenSource::Value(secret));
        self
    }

    /// Reads and validates the credential files.
    pub(crate) fn load(self) -> Result<LoadedCredentials, ConnectError> {
        let tls = self.tls()?;
        let (secret, token_file) = match self.token {
            None => (None, None),
            Some(ClientTokenSource::Value(secret)) => (Some(secret), None),
            Some(ClientTokenSource::File(path)) => {
                let secret = Secret::read(&path);
                let secret = secret.map_err(|error| ConnectError::setting("token_file", error))?;
                // Keep the path for reloading only if it is a regular file, because a pipe can be read only once.
                (Some(secret), path.is_file().then_some(path))
            }
        };
        Ok(LoadedCredentials {
            tls,
            token_file,
            renewals: watch::Sender::new(0),
            has_token: secret.is_some(),
            has_worked: AtomicBool::new(false),
            is_followed: AtomicBool::new(false),
            current: Mutex::new(CredentialsInUse {
                version: 0,
                bearer: secret.as_ref().map(Bearer::of).unwrap_or_default(),
                token_error: None,
                refused_version: None,
            }),
        })
    }

    fn tls(&self) -> Result<Option<Arc<ClientTls>>, ConnectError> {
        const NEEDS_CA: &str = "is used only with TLS; also give the CA of the nodes' certificates";
        if self.ca.is_none() {
            return match (&self.certificate, &self.server_name) {
                (Some(_), _) => Err(ConnectError::setting("certificate", NEEDS_CA)),
                (_, Some(_)) => Err(ConnectError::setting("server_name", NEEDS_CA)),
                (None, None) => Ok(None),
            };
        }
        if let Some(name) = self.server_name.as_ref().filter(|name| !is_host(name)) {
            let text = format!(
                "{name:?} is invalid; allowed: a DNS name or an IP address, without a port"
            );
            return Err(ConnectError::setting("server_name", text));
        }
        let (certificate, key) = self.certificate.clone().unzip();
        let settings = Settings {
            ca: self.ca.clone(),
            certificate,
            key,
            ..Settings::default()
        };
        let connector = Connector::new(settings, Protocol::Grpc)
            .map_err(|error| ConnectError::setting(error.setting, error.text))?;
        Ok(Some(Arc::new(ClientTls {
            connector,
            server_name: self.server_name.clone(),
        })))
    }
}

fn is_host(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    name.parse::<std::net::IpAddr>().is_ok() || !name.is_empty() && name.bytes().all(is_allowed)
}

/// Credentials whose files have been read.
pub(crate) struct LoadedCredentials {
    pub(crate) tls: Option<Arc<ClientTls>>,
    pub(crate) has_token: bool,
    has_worked: AtomicBool,
    /// True once `follow_token_file` is running, which checks each new token in the file before the client uses it.
    pub(crate) is_followed: AtomicBool,
    pub(crate) token_file: Option<PathBuf>,
    /// The minimum credentials version for open streams. A stream that began with a lower version is closed and
    /// reopened.
    pub(crate) renewals: watch::Sender<u64>,
    current: Mutex<CredentialsInUse>,
}

pub(crate) struct ClientTls {
    pub(crate) connector: Connector,
    pub(crate) server_name: Option<String>,
}

/// The reloadable part of the credentials: the token in use, and the version of the files.
struct CredentialsInUse {
    /// Number of times that a reload has found changed credential files.
    version: u64,
    bearer: Bearer,
    /// The last logged error from reading the token file, so that the same error is not logged again.
    token_error: Option<SecretError>,
    /// The credentials version whose refusal was last logged, so that a refusal is logged once per version.
    refused_version: Option<u64>,
}

impl LoadedCredentials {
    /// Returns the version of the credentials in use, which rises whenever changed files are loaded.
    pub(crate) fn version(&self) -> u64 {
        self.current.lock().version
    }

    /// Rereads the credential files with blocking I/O, and returns the resulting version and token. While
    /// `follow_token_file` is running, the file's token may not have been checked yet, so the token file is reread only
    /// if `must_go` is true, meaning that the current token has to be replaced.
    pub(crate) fn reload(&self, must_go: bool) -> (u64, Bearer) {
        // Hold the lock throughout, so that no caller sees the new files with the old version.
        let mut current = self.current.lock();
        if self.tls.as_ref().is_some_and(|tls| tls.connector.reload()) {
            current.version += 1;
        }
        if let Some(path) = &self.token_file
            && (must_go || !self.is_followed.load(Ordering::Relaxed))
        {
            current.take_token(Secret::read(path), self.has_worked.load(Ordering::Relaxed));
        }
        (current.version, current.bearer.clone())
    }

    /// Returns true if `secret` is the token that new calls carry.
    pub(crate) fn uses(&self, secret: &Secret) -> bool {
        self.current.lock().bearer.current == Some(authorization(secret))
    }

    /// Records that a node has accepted a call with these credentials.
    pub(crate) fn mark_accepted(&self) {
        self.has_worked.store(true, Ordering::Relaxed);
    }

    /// Returns true if, after `refusal`, the client should wait for a new token in the token file: the file has worked
    /// before, and the token is now expired or unknown. Logs an error once per token.
    pub(crate) fn awaits_renewal(&self, refusal: &Refusal) -> bool {
        let is_renewable = matches!(
            refusal.reason,
            Reason::CredentialsExpired | Reason::Unauthenticated
        );
        if !is_renewable || self.token_file.is_none() || !self.has_worked.load(Ordering::Relaxed) {
            return false;
        }
        let mut current = self.current.lock();
        if current.refused_version != Some(current.version) {
            current.refused_version = Some(current.version);
            tracing::error!("waiting for a new token in the token file: {refusal}");
        }
        true
    }
}

impl CredentialsInUse {
    /// Switches to the token just read from the file if it has changed, or logs why the file could not be read. If
    /// `has_worked`, the client may hold grants or assignments under the old token's identity, so that token is kept in
    /// `bearer.first`.
    fn take_token(&mut self, read: Result<Secret, SecretError>, has_worked: bool) {
        match &read {
            Ok(secret) => {
                let current = Some(authorization(secret));
                if current != self.bearer.current {
                    tracing::info!("reloaded the token file");
                    let replaced = std::mem::replace(&mut self.bearer.current, current);
                    // Do not keep a replaced JWT. The renewed one has the same identity, and two JWTs may exceed the
                    // size limit for a request's headers.
                    let replaced = replaced
                        .filter(|value| has_worked && !is_jwt(&value.as_bytes()[SCHEME.len()..]));
                    self.bearer.first = self.bearer.first.take().or(replaced);
                    self.version += 1;
                }
            }
            Err(error) if self.token_error.as_ref() == Some(error) => {}
            Err(error) => {
                tracing::error!(%error, "the new token file cannot be used; the previous token stays in use");
            }
        }
        self.token_error = read.err();
    }
}

/// An interceptor that adds the bearer token, if there is one, to each call.
#[derive(Clone, Default)]
pub(crate) struct Bearer {
    current: Option<AsciiMetadataValue>,
    /// The first working token from the token file, once that token has been replaced. Sent only so that the client's
    /// worker, consumer and session ids stay in the namespace of the old token's identity; it grants nothing.
    first: Option<AsciiMetadataValue>,
}

impl Bearer {
    pub(crate) fn of(secret: &Secret) -> Self {
        Self {
            current: Some(authorization(secret)),
            first: None,
        }
    }
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        for (name, value) in [(METADATA, &self.current), (FIRST_METADATA, &self.first)] {
            if let Some(value) = value {
                request.metadata_mut().insert(name, value.clone());
            }
        }
        Ok(request)
    }
}

fn authorization(secret: &Secret) -> AsciiMetadataValue {
    let value = AsciiMetadataValue::try_from(format!("{SCHEME}{}", secret.expose()));
    let mut value = value.expect("a secret is printable ASCII");
    // Keeps the token out of debug output and out of HTTP/2's header compression tables.
    value.set_sensitive(true);
    value
}
