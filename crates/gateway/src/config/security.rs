//! TLS settings and credentials, and which connections they protect.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use ordo_client::Credentials;
use ordo_server::config::{Table, TlsKey, TlsTable, is_token};
use ordo_tls::{Connector, Mode, Settings, is_host};

use super::check::is_loopback;
use super::{GatewayConfig, SendConfig, WebhookUrl};
use crate::metrics::Metrics;
use crate::tls::GatewayTls;

pub(super) const NAME_ALLOWED: &str = "a DNS name or an IP address, without a port";

/// TLS on the connections to a receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SendTls {
    /// The trusted CAs or fingerprints, and the gateway's client certificate. A webhook with neither CAs nor
    /// fingerprints trusts the system's CAs.
    pub settings: Settings,
    /// Name expected in the receiver's certificate; `None` for the host of its address.
    pub server_name: Option<String>,
}

/// The gateway's credentials for the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CredentialsConfig {
    /// PEM file with the CAs of the nodes' certificates; turns TLS on.
    pub ca: Option<PathBuf>,
    /// PEM file with the client certificate.
    pub certificate: Option<PathBuf>,
    /// PEM file with the client certificate's private key.
    pub key: Option<PathBuf>,
    /// Name expected in the nodes' certificates, instead of the host of each address.
    pub server_name: Option<String>,
    /// File with a token.
    pub token_file: Option<PathBuf>,
}

/// How the connections of one address are protected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointSecurity {
    /// The address's key in the configuration: `cluster[0]`, `listen[0]`, `send[0]`, `stage[0]` or `http`.
    pub key: String,
    /// The address, as `host:port`.
    pub address: String,
    /// Whether TLS is used.
    pub tls: Mode,
    /// Whether the other end must present a certificate.
    pub peer_certificate: Mode,
    /// True if the peer's certificate is verified by its fingerprint instead of a CA.
    pub is_pinned: bool,
}

impl CredentialsConfig {
    /// Converts the settings to the client library's credentials, without reading any file.
    #[must_use]
    pub fn credentials(&self) -> Credentials {
        let mut credentials = Credentials::new();
        if let Some(ca) = &self.ca {
            credentials = credentials.ca(ca);
        }
        if let (Some(certificate), Some(key)) = (&self.certificate, &self.key) {
            credentials = credentials.certificate(certificate, key);
        }
        if let Some(name) = &self.server_name {
            credentials = credentials.server_name(name);
        }
        if let Some(path) = &self.token_file {
            credentials = credentials.token_file(path);
        }
        credentials
    }
}

impl SendConfig {
    /// Returns the name that the receiver's certificate must have, unless the certificate is pinned by fingerprint.
    pub(crate) fn server_name(&self) -> &str {
        let given = self.tls.as_ref().and_then(|tls| tls.server_name.as_deref());
        given.unwrap_or_else(|| Connector::host_of(&self.address))
    }
}

impl GatewayConfig {
    /// Lists all addresses with their protection.
    #[must_use]
    pub fn endpoints(&self) -> Vec<EndpointSecurity> {
        let nodes = self.cluster.iter().enumerate().map(|(i, address)| {
            let tls = self.cluster_tls();
            EndpointSecurity::outgoing(format!("cluster[{i}]"), address, tls.as_ref())
        });
        let listen = self.listen.iter().enumerate().map(|(i, listen)| {
            EndpointSecurity::incoming(format!("listen[{i}]"), listen.address, &listen.tls)
        });
        let send = self.send.iter().enumerate().map(|(i, send)| {
            let tls = send.tls.as_ref().map(|tls| &tls.settings);
            EndpointSecurity::outgoing(format!("send[{i}]"), &send.address, tls)
        });
        let stage = self.stage.iter().enumerate().map(|(i, stage)| {
            let tls = stage.tls.as_ref().map(|tls| &tls.settings);
            EndpointSecurity::outgoing(format!("stage[{i}]"), &stage.webhook.url.address(), tls)
        });
        let http = |address| EndpointSecurity::incoming("http".to_owned(), address, &self.http_tls);
        let all = nodes.chain(listen).chain(send).chain(stage);
        all.chain(self.http.map(http)).collect()
    }

    /// Returns warnings about non-loopback addresses on which messages may travel in plaintext, and about
    /// questionable TLS files.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        // The `http` address serves only health checks and metrics, and no messages.
        let is_exposed = |endpoint: &EndpointSecurity| {
            endpoint.key != "http"
                && endpoint.tls != Mode::Required
                && !is_loopback(&endpoint.address)
        };
        let warning = |EndpointSecurity { key, address, .. }| {
            format!(
                "{key}: messages may cross the network in plaintext at {address:?}; configure and require TLS"
            )
        };
        let exposed = self.endpoints().into_iter().filter(is_exposed);
        let tls = GatewayTls::load(self, &Metrics::new());
        let of_files = tls.map(|tls| tls.files.warnings()).unwrap_or_default();
        exposed.map(warning).chain(of_files).collect()
    }

    /// Returns the TLS settings for the connections to the cluster; `None` if they use plaintext.
    pub(crate) fn cluster_tls(&self) -> Option<Settings> {
        let credentials = self
            .credentials
            .as_ref()
            .filter(|credentials| credentials.ca.is_some())?;
        Some(Settings {
            ca: credentials.ca.clone(),
            certificate: credentials.certificate.clone(),
            key: credentials.key.clone(),
            ..Settings::default()
        })
    }
}

impl EndpointSecurity {
    fn incoming(key: String, address: SocketAddr, tls: &Settings) -> Self {
        let is_on = tls.mode != Mode::Off;
        Self {
            key,
            address: address.to_string(),
            tls: tls.mode,
            peer_certificate: if is_on {
                tls.client_certificate
            } else {
                Mode::Off
            },
            is_pinned: is_on && !tls.fingerprints.is_empty(),
        }
    }

    fn outgoing(key: String, address: &str, tls: Option<&Settings>) -> Self {
        let mode = tls.map_or(Mode::Off, |_| Mode::Required);
        Self {
            key,
            address: address.to_owned(),
            tls: mode,
            peer_certificate: mode,
            is_pinned: tls.is_some_and(|tls| !tls.fingerprints.is_empty()),
        }
    }
}

impl fmt::Display for EndpointSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: ", self.key, self.address.escape_debug())?;
        match self.tls {
            Mode::Off => return f.write_str("plaintext"),
            Mode::Optional => f.write_str("TLS or plaintext")?,
            Mode::Required => f.write_str("TLS")?,
        }
        let by = if self.is_pinned { "fingerprint" } else { "CA" };
        match self.peer_certificate {
            Mode::Off => f.write_str(", no client certificate"),
            Mode::Optional => write!(f, ", optional client certificate verified by {by}"),
            Mode::Required => write!(f, ", peer verified by {by}"),
        }
    }
}

/// Reads `[http_tls]` or `[listen.tls]`. `keys` lists the optional TLS keys that the table accepts. A listener that
/// `takes_remote_messages` accepts unknown senders only if the table says so.
pub(super) fn read_listener(
    mut table: Table<'_>,
    keys: &[TlsKey],
    takes_remote_messages: bool,
) -> Settings {
    let read = TlsTable::read(&mut table, keys);
    let settings = read.listener(&table, &TlsTable::default(), Mode::Required);
    let names_senders = ["ca", "fingerprints", "client_certificate"]
        .iter()
        .any(|key| table.has(key));
    if takes_remote_messages && settings.mode == Mode::Required && !names_senders {
        let allowed = "the CA of the senders' certificates, or fingerprints, or client_certificate = \"off\" if whoever \
                       can connect may send messages";
        table.invalid(
            "ca",
            "missing, although the address is not loopback",
            allowed,
        );
    }
    table.finish();
    settings
}

pub(super) fn read_send(mut table: Table<'_>) -> SendTls {
    let read = TlsTable::read(&mut table, &[TlsKey::Fingerprints, TlsKey::DeniedSerials]);
    let server_name = read_server_name(&mut table);
    let settings = read.outgoing(&table);
    table.finish();
    SendTls {
        settings,
        server_name,
    }
}

/// Reads the `tls` table of a webhook. For an https URL, both the table and the CA in it are optional.
pub(super) fn read_webhook(table: Option<Table<'_>>, url: &WebhookUrl) -> Option<SendTls> {
    let Some(mut table) = table else {
        return url.is_https().then(SendTls::default);
    };
    if table.has("ca") || table.has("fingerprints") {
        return Some(read_send(table));
    }
    // Read the settings directly, because `TlsTable` would report the missing CA. A certificate without its key is
    // reported when the files are read.
    let certificate = table.path("certificate", "a PEM file with a valid certificate");
    let key = table.path(
        "key",
        "a PEM file with the certificate's unencrypted private key",
    );
    for name in ["ca", "fingerprints", "denied_serials"] {
        if table.value(name).is_some() {
            table.invalid(name, "set", "only with ca or fingerprints");
        }
    }
    let server_name = read_server_name(&mut table);
    table.finish();
    let settings = Settings {
        certificate,
        key,
        ..Settings::default()
    };
    Some(SendTls {
        settings,
        server_name,
    })
}

pub(super) fn read_credentials(mut table: Table<'_>) -> CredentialsConfig {
    const TOKEN_FILE: &str = "a file that contains a token";
    let read = TlsTable::read(&mut table, &[]);
    let server_name = read_server_name(&mut table);
    let mut token_file = table.path("token_file", TOKEN_FILE);
    // A token given in place of a path is rejected here, because the later error about a missing file would quote the
    // token.
    if token_file.take_if(|path| is_token(path)).is_some() {
        table.invalid("token_file", "a token instead of its path", TOKEN_FILE);
    }
    let tls_keys = ["ca", "certificate", "key", "server_name"];
    let tls = if tls_keys.iter().any(|key| table.has(key)) {
        read.outgoing(&table)
    } else {
        Settings::default()
    };
    table.finish();
    CredentialsConfig {
        ca: tls.ca,
        certificate: tls.certificate,
        key: tls.key,
        server_name,
        token_file,
    }
}

fn read_server_name(table: &mut Table<'_>) -> Option<String> {
    table.get_if("server_name", NAME_ALLOWED, |name: &String| is_host(name))
}

#[cfg(test)]
mod tests {

    use super::*;

    const CLUSTER: &str = "cluster = ['127.0.0.1:7400']\n";
    const LISTEN: &str = "[[listen]]\naddress = '0.0.0.0:2575'\ninterface = 'RAD'\n";
    const SEND: &str = "[[send]]\naddress = 'lab.example:2576'\ninterface = 'RAD'\n";
    const FILES: &str = "certificate = 'a.crt'\nkey = 'a.key'\n";

    #[test]
    fn required_tls_needs_no_allow_plaintext_and_is_shown() {
        let pin = "ab".repeat(32);
        let text = format!(
            "{CLUSTER}http = '0.0.0.0:9120'\n[http_tls]\n{FILES}[credentials]\nca = 'ca.crt'\ntoken_file = 't'\n\
             {LISTEN}[listen.tls]\n{FILES}ca = 'ca.crt'\n{SEND}[send.tls]\nfingerprints = ['{pin}']"
        );
        let config = GatewayConfig::parse(&text).unwrap();
        let shown: Vec<_> = config
            .endpoints()
            .iter()
            .map(EndpointSecurity::to_string)
            .collect();
        let expected = [
            "cluster[0] 127.0.0.1:7400: TLS, peer verified by CA",
            "listen[0] 0.0.0.0:2575: TLS, peer verified by CA",
            "send[0] lab.example:2576: TLS, peer verified by fingerprint",
            "http 0.0.0.0:9120: TLS, no client certificate",
        ];
        assert_eq!(shown, expected);
        assert!(config.warnings().is_empty());
        let unusable = config.check_files().unwrap_err().0;
        let keys: Vec<_> = unusable.iter().map(|problem| &problem.key[..]).collect();
        let expected = [
            "listen[0].tls.certificate",
            "http_tls.certificate",
            "credentials.ca",
        ];
        assert_eq!(keys, expected);
        let expected = Credentials::new().ca("ca.crt").token_file("t");
        assert_eq!(config.credentials.unwrap().credentials(), expected);
    }

    #[test]
    fn allowed_plaintext_is_a_warning_only_beyond_loopback() {
        let text = format!(
            "{CLUSTER}allow_plaintext = true\n{LISTEN}[listen.tls]\n{FILES}mode = 'optional'\n{SEND}"
        );
        let warnings = GatewayConfig::parse(&text).unwrap().warnings();
        let keys: Vec<_> = warnings
            .iter()
            .filter_map(|it| it.split(':').next())
            .collect();
        assert_eq!(keys, ["listen[0]", "send[0]"]);
    }

    #[test]
    fn invalid_settings_are_reported_under_their_keys() {
        let unverified = format!("{LISTEN}[listen.tls]\n{FILES}");
        let listen = format!("{unverified}client_certificate = 'off'\n");
        let token = ordo_client::Secret::from_random([7; 32]);
        let token = token.expose();
        for (text, key) in [
            (unverified.clone(), "listen[0].tls.ca"),
            (
                format!("{unverified}mode = 'optional'"),
                "listen[0].address",
            ),
            (
                format!("{unverified}client_certificate = 'required'"),
                "listen[0].tls.ca",
            ),
            (
                format!("{unverified}fingerprints = ['ab']"),
                "listen[0].tls.fingerprints[0]",
            ),
            (format!("{SEND}[send.tls]"), "send[0].tls.ca"),
            (
                format!("{SEND}[send.tls]\nca = 'c'\nmode = 'off'"),
                "send[0].tls.mode",
            ),
            (
                format!("{SEND}[send.tls]\nca = 'c'\nserver_name = 'a:1'"),
                "send[0].tls.server_name",
            ),
            (
                format!("{}[send.tls]\nca = 'c'", SEND.replace("lab", "l*b")),
                "send[0].address",
            ),
            (format!("{listen}[http_tls]\n{FILES}"), "http"),
            (format!("{listen}[credentials]\n{FILES}"), "credentials.ca"),
            (
                format!("{listen}[credentials]\ntoken = '{token}'"),
                "credentials.token",
            ),
            (
                format!("{listen}[credentials]\ntoken_file = '{token}'"),
                "credentials.token_file",
            ),
        ] {
            let errors = GatewayConfig::parse(&format!("{CLUSTER}{text}")).unwrap_err();
            let keys: Vec<_> = errors.0.iter().map(|problem| &problem.key[..]).collect();
            assert_eq!(keys, [key], "{text}");
            assert!(!errors.to_string().contains(token));
        }
    }
}
