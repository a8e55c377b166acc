//! The TLS settings of one end of a connection: which certificate it presents, and whom it trusts.

use crate::certificate::{Fingerprint, Serial};
use rustls::pki_types::ServerName;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// The default pattern for the DNS name that a node's certificate must have on the peer port.
pub const NODE_NAME_DEFAULT: &str = "ordo-node-{id}";

/// Returns a node's certificate name: `pattern` with `{id}` replaced by the node id.
#[must_use]
pub fn node_name(pattern: &str, node_id: u64) -> String {
    pattern.replace("{id}", &node_id.to_string())
}

/// Returns true if `name` is a DNS name or an IP address, without a port or a wildcard.
#[must_use]
pub fn is_host(name: &str) -> bool {
    ServerName::try_from(name).is_ok()
}

/// Returns true if `name` matches `pattern`, with some node id in place of `{id}`.
pub(crate) fn is_node_name(pattern: &str, name: &str) -> bool {
    let Some(rest) = pattern.find("{id}").and_then(|at| name.get(at..)) else {
        return pattern.eq_ignore_ascii_case(name);
    };
    // The pattern may have a digit right after `{id}`, so every length of the id is tried. A `u64` has at most 20
    // digits.
    let mut ids = (1..=20).filter_map(|digits| rest.get(..digits)?.parse().ok());
    ids.any(|node_id| node_name(pattern, node_id).eq_ignore_ascii_case(name))
}

/// Whether a feature, either TLS itself or the client certificate, is off, optional or required.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    /// The feature (TLS, or a client certificate) is never used.
    #[default]
    Off,
    /// The feature (TLS, or a client certificate) is used if the other end offers it.
    Optional,
    /// A connection that lacks the feature (TLS, or a client certificate) is refused.
    Required,
}

impl Mode {
    /// Describes the valid values of a mode, for configuration errors.
    pub const ALLOWED: &str = "\"off\", \"optional\" or \"required\"";

    /// Returns the mode as it is spelled in a configuration file.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Optional => "optional",
            Self::Required => "required",
        }
    }
}

impl FromStr for Mode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let modes = [Self::Off, Self::Optional, Self::Required];
        let found = modes.into_iter().find(|mode| mode.as_str() == text);
        found.ok_or(Self::ALLOWED)
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The application protocol that runs over TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC, which is HTTP/2.
    Grpc,
    /// HTTP/1.1.
    Http,
    /// HL7's Minimal Lower Layer Protocol.
    Mllp,
}

impl Protocol {
    pub(crate) fn alpn(self) -> Vec<Vec<u8>> {
        match self {
            Self::Grpc => vec![b"h2".to_vec()],
            Self::Http => vec![b"http/1.1".to_vec()],
            Self::Mllp => Vec::new(),
        }
    }
}

/// The TLS settings of one listener, or of outgoing connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Whether a listener requires TLS or also accepts plaintext. A [`Connector`](crate::Connector) always uses TLS.
    pub mode: Mode,
    /// PEM file with this end's certificate, followed by any intermediate CAs. Required for a listener.
    pub certificate: Option<PathBuf>,
    /// PEM file with the certificate's unencrypted private key.
    pub key: Option<PathBuf>,
    /// PEM file with the CAs that may sign the other end's certificate.
    pub ca: Option<PathBuf>,
    /// The fingerprints of pinned certificates. If there are any, the other end's certificate must match one of them,
    /// and its CA and host names are not checked.
    pub fingerprints: Vec<Fingerprint>,
    /// The serial numbers of certificates that are refused when the other end presents them.
    pub denied_serials: Vec<Serial>,
    /// Whether a listener asks clients for a certificate, and whether it requires one.
    pub client_certificate: Mode,
    /// Name patterns, one of which a client's certificate must match on the peer port. `{id}` stands for any node id.
    /// Empty on other ports.
    pub node_names: Vec<String>,
    /// On the peer port, the name that this node's own certificate must have, at startup and after a reload. If this is
    /// set, the files must also pass an in-memory handshake against themselves.
    pub own_name: Option<String>,
    /// True if this is the peer port and no other node is configured. A failure of the in-memory handshake that tests
    /// this node's own certificate is then only a warning.
    pub is_alone: bool,
    /// The host name that a listener advertises to clients. A renewed certificate must stay valid for this host.
    pub own_host: Option<String>,
}
