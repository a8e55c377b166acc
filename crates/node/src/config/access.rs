//! The `[access]` section of a node's configuration.

use super::{InvalidSetting, OidcConfig, TlsConfig};
use ordo_server::config::{Table, is_token};
use ordo_tls::Mode;
use ordo_wire::token::Secret;
use serde::Deserialize;
use std::path::PathBuf;

const TOKEN_FILE: &str = "a file with a token, as `ordo token generate` writes it";
/// Maximum length of a certificate's common name, according to RFC 5280.
const NAME_CHARS_MAX: usize = 64;

/// Whether callers need a role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessMode {
    /// Every call is allowed.
    #[default]
    Off,
    /// Every call is allowed, and those that would be denied are reported.
    Log,
    /// A call is denied unless a role allows it.
    Required,
}

impl AccessMode {
    /// Returns the mode's name in the configuration file.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Log => "log",
            Self::Required => "required",
        }
    }
}

/// Access control on the client port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessConfig {
    /// Whether callers need a role.
    pub mode: AccessMode,
    /// Whether the texts that workers and receivers wrote are hidden from callers without the role `reader`.
    pub hide_reasons: bool,
    /// File with the token of the first admin, `token:admin`.
    pub admin_token_file: Option<PathBuf>,
    /// Common name of the first admin's client certificate.
    pub admin_certificate_name: Option<String>,
    /// Maximum number of concurrent connections per identity on this node.
    pub connections_per_identity: u32,
    /// Maximum number of concurrent streams and calls per identity on this node.
    pub streams_per_identity: u32,
    /// The OpenID Connect provider whose tokens are accepted.
    pub oidc: Option<OidcConfig>,
}

impl Default for AccessConfig {
    fn default() -> Self {
        Self {
            mode: AccessMode::Off,
            hide_reasons: false,
            admin_token_file: None,
            admin_certificate_name: None,
            connections_per_identity: 2_000,
            streams_per_identity: 4_000,
            oidc: None,
        }
    }
}

impl AccessConfig {
    /// Reads `[access]`. A node that `is_exposed` to unknown clients serves all of them only if its file says so.
    pub(super) fn read(mut table: Table<'_>, is_exposed: bool) -> Self {
        let mode = table.get("mode", "\"off\", \"log\" or \"required\"");
        let hide_reasons = table.get("hide_reasons", "true or false");
        let admin_token_file = table.path("admin_token_file", TOKEN_FILE);
        let names = format!(
            "a certificate's common name, without \"cert:\": 1 to {NAME_CHARS_MAX} printable characters"
        );
        let admin_certificate_name =
            table.get_if("admin_certificate_name", &names, |name: &String| {
                is_name(name)
            });
        let connections = table.number("connections_per_identity", 1..=1_000_000);
        let streams = table.number("streams_per_identity", 1..=2_000_000);
        let has_admin = table.has("admin_token_file") || table.has("admin_certificate_name");
        if is_exposed && !has_admin && !table.has("mode") {
            let allowed = "\"required\" with a first admin, or \"off\" if whoever can connect may read and change all \
                           messages";
            table.invalid(
                "mode",
                "missing, although the public port is not on loopback",
                allowed,
            );
        }
        let default_mode = if has_admin {
            AccessMode::Required
        } else {
            AccessMode::Off
        };
        let mode = mode.unwrap_or(default_mode);
        let has_oidc = table.has("oidc");
        let oidc = table.table("oidc");
        table.finish();
        let narrow = |number: u64| u32::try_from(number).expect("at most 2,000,000");
        let default = Self::default();
        Self {
            mode,
            hide_reasons: hide_reasons.unwrap_or(mode == AccessMode::Required),
            admin_token_file,
            admin_certificate_name,
            connections_per_identity: connections.map_or(default.connections_per_identity, narrow),
            streams_per_identity: streams.map_or(default.streams_per_identity, narrow),
            oidc: has_oidc.then_some(oidc).map(OidcConfig::read),
        }
    }

    pub(super) fn check(&self, problems: &mut Vec<InvalidSetting>) {
        let has_admin = self.admin_token_file.is_some() || self.admin_certificate_name.is_some();
        if self.mode != AccessMode::Off && !has_admin {
            let allowed = "\"off\", unless access.admin_token_file or access.admin_certificate_name names the first admin";
            let found = format!("{:?}", self.mode.as_str());
            problems.push(InvalidSetting::new("access.mode", found, allowed));
        }
    }

    /// Reads the first admin's token, if there is one.
    pub(crate) fn admin_token(&self) -> Result<Option<Secret>, InvalidSetting> {
        let Some(path) = &self.admin_token_file else {
            return Ok(None);
        };
        Secret::read(path).map(Some).map_err(|error| {
            let found = if is_token(path) {
                "a token instead of its file's path".to_owned()
            } else {
                format!("unusable: {error}")
            };
            InvalidSetting::new("access.admin_token_file", found, TOKEN_FILE)
        })
    }

    /// Checks that the first admin can authenticate.
    pub(super) fn check_admin(&self, tls: &TlsConfig, problems: &mut Vec<InvalidSetting>) {
        problems.extend(self.admin_token().err());
        let asks = tls.public.mode != Mode::Off && tls.public.client_certificate != Mode::Off;
        if let (Some(name), false) = (&self.admin_certificate_name, asks) {
            problems.push(InvalidSetting::new(
                "access.admin_certificate_name",
                format!("{name:?}, but the public port does not ask for client certificates"),
                "a name together with TLS on that port, a ca, and tls.public.client_certificate other than \"off\"",
            ));
        }
    }
}

fn is_name(name: &str) -> bool {
    (1..=NAME_CHARS_MAX).contains(&name.chars().count())
        && !name.contains(char::is_control)
        && name == name.trim()
        && !name.starts_with(ordo_core::access::CERTIFICATE_PREFIX)
}
