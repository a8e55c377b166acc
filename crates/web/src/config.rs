//! The settings of `ordo web`.

mod read;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ordo_client::{Cluster, ConnectError, Credentials, Secret};
pub use ordo_server::config::ConfigErrors;
use ordo_server::config::{InvalidSetting, Layer};
use ordo_server::oidc::is_loopback;
use ordo_tls::{Mode, Settings};
pub use url::Url;

/// The default address on which the web server listens.
pub const LISTEN_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7480);

const URL_ALLOWED: &str =
    "an http or https URL without a path, such as \"https://ordo.example.org\"";

/// The settings of the web server. They include no token for the nodes, because the server calls the cluster only on behalf of its
/// callers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The addresses at which the nodes accept clients.
    pub cluster: Vec<String>,
    /// TLS for the connections to the nodes.
    pub credentials: NodeTls,
    /// The server refuses to use a node whose incarnation is lower than this.
    pub min_incarnation: u32,
    /// Timeout for each call to the cluster.
    pub timeout: Duration,
    /// The address to listen on.
    pub listen: SocketAddr,
    /// The URL at which browsers reach the server, if that differs from `listen`, for example behind a proxy.
    pub public_url: Option<Url>,
    /// Additional host names that the `Host` header may have. The host of `public_url`, `localhost` and IP addresses
    /// are always allowed.
    pub allowed_hosts: Vec<String>,
    /// Whether plain HTTP is allowed on addresses other than loopback.
    pub allow_plaintext: bool,
    /// Whether every call is passed to the nodes, also without a token or with one that they do not know.
    pub anonymous: bool,
    /// The file in which the program that starts the server keeps `login_token`.
    pub login_token_file: Option<PathBuf>,
    /// The server's own token, with which users log in if the nodes require no roles. It has no role at the nodes.
    pub login_token: Option<Secret>,
    /// A console session expires after being idle for this long.
    pub session_idle: Duration,
    /// TLS settings of the server's own listener.
    pub tls: Settings,
    /// Settings for logging in through an OpenID Connect provider; `None` allows only logins with a token.
    pub oidc: Option<OidcConfig>,
}

/// TLS for the connections to the nodes. The default is plaintext.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeTls {
    /// PEM file with the CAs that sign the nodes' certificates. Setting this field turns TLS on.
    pub ca: Option<PathBuf>,
    /// PEM file with a client certificate, for nodes that require mutual TLS. Callers get no role from this
    /// certificate.
    pub certificate: Option<PathBuf>,
    /// PEM file with the private key of the client certificate.
    pub key: Option<PathBuf>,
    /// Name expected in the nodes' certificates.
    pub server_name: Option<String>,
}

/// The settings of the console as a client of an OpenID Connect provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcConfig {
    /// The provider's issuer identifier, exactly as in the `iss` claim of ID tokens.
    pub issuer: String,
    /// The console's client id, which the nodes expect as the audience of ID tokens.
    pub client_id: String,
    /// File with the client's secret; `None` for a public client.
    pub client_secret_file: Option<PathBuf>,
    /// The OAuth scopes to request. The list always includes `openid`.
    pub scopes: Vec<String>,
    /// PEM file with the CAs that sign the provider's certificate; `None` uses the system's trust store.
    pub ca: Option<PathBuf>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            cluster: Vec::new(),
            credentials: NodeTls::default(),
            min_incarnation: ordo_wire::incarnation::FIRST,
            timeout: Duration::from_secs(10),
            listen: LISTEN_DEFAULT,
            public_url: None,
            allowed_hosts: Vec::new(),
            allow_plaintext: false,
            anonymous: false,
            login_token_file: None,
            login_token: None,
            session_idle: Duration::from_secs(30 * 60),
            tls: Settings::default(),
            oidc: None,
        }
    }
}

impl Config {
    /// Reads the configuration from a TOML file. Combinations of values are validated only when the server starts,
    /// after command-line flags have been applied.
    ///
    /// # Errors
    /// All invalid values and unknown keys.
    pub fn load(path: &Path) -> Result<Self, ConfigErrors> {
        read::read(Layer::file(path)?.without_place())
    }

    /// Validates the rules that involve several settings, such as no plaintext on a public address.
    pub(crate) fn check(&self) -> Result<(), ConfigErrors> {
        let mut problems = Vec::new();
        let is_proxied = self
            .public_url
            .as_ref()
            .is_some_and(|url| url.scheme() == "https");
        let is_encrypted = self.tls.mode == Mode::Required || is_proxied;
        if !(self.listen.ip().is_loopback() || is_encrypted || self.allow_plaintext) {
            let allowed = "a loopback address, unless there is [tls], an https public_url (a proxy), or \
                           allow_plaintext = true, which sends tokens and messages unencrypted";
            problems.push(InvalidSetting::new(
                "listen",
                format!("\"{}\"", self.listen),
                allowed,
            ));
        }
        if let Some(url) = &self.public_url {
            if !is_origin(url) {
                problems.push(InvalidSetting::new(
                    "public_url",
                    "not such a URL",
                    URL_ALLOWED,
                ));
            } else if !(is_proxied || is_loopback(url) || self.allow_plaintext) {
                let allowed = "an https URL, unless allow_plaintext = true";
                problems.push(InvalidSetting::new(
                    "public_url",
                    format!("\"{url}\""),
                    allowed,
                ));
            }
        } else if self.oidc.is_some() && !self.listen.ip().is_loopback() {
            let allowed = "the console's URL, to which the provider of [oidc] redirects";
            problems.push(InvalidSetting::new("public_url", "missing", allowed));
        }
        if self.anonymous && self.credentials.certificate.is_some() {
            let allowed = "false with a client certificate, whose roles every visitor would get";
            problems.push(InvalidSetting::new("anonymous", "true", allowed));
        }
        if problems.is_empty() {
            Ok(())
        } else {
            Err(ConfigErrors(problems))
        }
    }

    /// Reads the TLS files and creates the cluster client, which connects on first use.
    pub(crate) fn connect(&self) -> Result<Cluster, ConfigErrors> {
        let tls = &self.credentials;
        let mut credentials = Credentials::new();
        if let Some(ca) = &tls.ca {
            credentials = credentials.ca(ca);
        }
        if let (Some(certificate), Some(key)) = (&tls.certificate, &tls.key) {
            credentials = credentials.certificate(certificate, key);
        }
        if let Some(name) = &tls.server_name {
            credentials = credentials.server_name(name);
        }
        let builder = Cluster::builder().addresses(&self.cluster);
        let builder = builder.min_incarnation(self.min_incarnation);
        builder.credentials(credentials).build().map_err(|error| {
            ConfigErrors(vec![match error {
                ConnectError::Credentials { setting, text } => InvalidSetting::new(
                    format!("credentials.{setting}"),
                    format!("unusable: {text}"),
                    "the CA of the nodes, and optionally a client certificate with its key",
                ),
                error => InvalidSetting::new(
                    "cluster",
                    format!("unusable: {error}"),
                    "a list of \"host:port\"",
                ),
            }])
        })
    }

    /// Returns the URL at which browsers reach the server: `public_url`, or else a URL built from the bound `address`.
    pub(crate) fn url(&self, address: SocketAddr) -> Url {
        self.public_url.clone().unwrap_or_else(|| {
            let scheme = if self.tls.mode == Mode::Off {
                "http"
            } else {
                "https"
            };
            let ip = match address.ip() {
                ip if ip.is_unspecified() => LISTEN_DEFAULT.ip(),
                ip => ip,
            };
            let url = format!("{scheme}://{}/", SocketAddr::new(ip, address.port()));
            url.parse()
                .expect("an address without a scope is a valid host")
        })
    }
}

fn is_origin(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
        && url.as_str() == format!("{}/", url.origin().ascii_serialization())
}
