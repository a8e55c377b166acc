//! The TLS and access sections of the output of `ordo config check`. They contain file paths, but never file contents.

use std::path::PathBuf;

use ordo_node::config::{AccessConfig, OidcConfig, TlsConfig};
use ordo_tls::{Mode, Settings};
use serde::Serialize;

use crate::views::path;

#[derive(Serialize)]
pub struct TlsSettings {
    public: PortSettings,
    peer: PortSettings,
    http: PortSettings,
    /// The name that this node's peer certificate must have.
    node_name: String,
}

#[derive(Serialize)]
struct PortSettings {
    mode: &'static str,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    ca: Option<PathBuf>,
    client_certificate: &'static str,
    denied_serials: Vec<String>,
}

#[derive(Serialize)]
pub struct AccessSettings {
    mode: &'static str,
    hide_reasons: bool,
    admin_token_file: Option<PathBuf>,
    admin_certificate_name: Option<String>,
    connections_per_identity: u32,
    streams_per_identity: u32,
    oidc: Option<OidcSettings>,
}

#[derive(Serialize)]
struct OidcSettings {
    issuer: String,
    audience: Vec<String>,
    algorithms: Vec<String>,
    groups_claim: String,
    ca: Option<PathBuf>,
    jwks_file: Option<PathBuf>,
}

impl TlsSettings {
    pub fn new(config: TlsConfig, node_id: u64) -> Self {
        Self {
            node_name: config.name_of(node_id),
            public: config.public.into(),
            peer: config.peer.into(),
            http: config.http.into(),
        }
    }

    pub fn properties(&self) -> [(&'static str, String); 3] {
        [
            ("tls.public", self.public.text("")),
            ("tls.peer", self.peer.text(&self.node_name)),
            ("tls.http", self.http.text("")),
        ]
    }
}

impl From<Settings> for PortSettings {
    fn from(settings: Settings) -> Self {
        Self {
            mode: settings.mode.as_str(),
            certificate: settings.certificate,
            key: settings.key,
            ca: settings.ca,
            client_certificate: settings.client_certificate.as_str(),
            denied_serials: settings
                .denied_serials
                .iter()
                .map(ToString::to_string)
                .collect(),
        }
    }
}

impl PortSettings {
    fn text(&self, node_name: &str) -> String {
        if self.mode == Mode::Off.as_str() {
            return self.mode.to_owned();
        }
        let values = [
            ("certificate", path(&self.certificate)),
            ("key", path(&self.key)),
            ("ca", path(&self.ca)),
            ("client_certificate", self.client_certificate.to_owned()),
            ("name", node_name.to_owned()),
            ("denied_serials", self.denied_serials.join(" ")),
        ];
        format_settings(self.mode, &values)
    }
}

impl From<AccessConfig> for AccessSettings {
    fn from(config: AccessConfig) -> Self {
        Self {
            mode: config.mode.as_str(),
            hide_reasons: config.hide_reasons,
            admin_token_file: config.admin_token_file,
            admin_certificate_name: config.admin_certificate_name,
            connections_per_identity: config.connections_per_identity,
            streams_per_identity: config.streams_per_identity,
            oidc: config.oidc.map(OidcSettings::from),
        }
    }
}

impl From<OidcConfig> for OidcSettings {
    fn from(config: OidcConfig) -> Self {
        let algorithms = config.algorithms.iter();
        Self {
            issuer: config.issuer,
            audience: config.audience,
            algorithms: algorithms
                .map(|algorithm| format!("{algorithm:?}"))
                .collect(),
            groups_claim: config.groups_claim,
            ca: config.ca,
            jwks_file: config.jwks_file,
        }
    }
}

impl OidcSettings {
    fn text(&self) -> String {
        let values = [
            ("oidc.audience", self.audience.join(" ")),
            ("oidc.algorithms", self.algorithms.join(" ")),
            ("oidc.groups_claim", self.groups_claim.clone()),
            ("oidc.ca", path(&self.ca)),
            ("oidc.jwks_file", path(&self.jwks_file)),
        ];
        format_settings(&self.issuer, &values)
    }
}

impl AccessSettings {
    pub fn text(&self) -> String {
        let values = [
            ("hide_reasons", self.hide_reasons.to_string()),
            ("admin_token_file", path(&self.admin_token_file)),
            (
                "admin_certificate_name",
                self.admin_certificate_name.clone().unwrap_or_default(),
            ),
            (
                "connections_per_identity",
                self.connections_per_identity.to_string(),
            ),
            (
                "streams_per_identity",
                self.streams_per_identity.to_string(),
            ),
            (
                "oidc.issuer",
                self.oidc
                    .as_ref()
                    .map(OidcSettings::text)
                    .unwrap_or_default(),
            ),
        ];
        format_settings(self.mode, &values)
    }
}

/// Formats `mode`, followed by `, NAME VALUE` for each value that is not empty.
fn format_settings(mode: &str, values: &[(&str, String)]) -> String {
    let set = values.iter().filter(|(_, value)| !value.is_empty());
    set.fold(mode.to_owned(), |text, (name, value)| {
        format!("{text}, {name} {value}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_port_shows_its_mode_and_the_files_in_use() {
        let mut config = TlsConfig::default();
        config.peer.mode = Mode::Optional;
        config.peer.client_certificate = Mode::Required;
        config.peer.ca = Some("ca.crt".into());
        let texts = TlsSettings::new(config, 2)
            .properties()
            .map(|(_, text)| text);
        let peer = "optional, ca ca.crt, client_certificate required, name ordo-node-2";
        assert_eq!(texts, ["off", peer, "off"]);
    }
}
