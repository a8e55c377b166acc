//! Reads and validates the TLS tables of a configuration.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use ordo_tls::{Fingerprint, LoadError, Mode, Serial, Settings};
use ordo_wire::token::Secret;

use super::{InvalidSetting, Table, render};

const CERTIFICATE: &str = "a PEM file with a valid certificate";
const KEY: &str = "a PEM file with the certificate's unencrypted private key";
const CA: &str = "a PEM file with the CA certificates that are trusted";
/// Maximum number of fingerprints or serial numbers in one list. Every handshake searches the list linearly.
const LIST_MAX: usize = 10_000;

/// A configuration key that only some TLS tables support. Every TLS table supports `certificate`, `key` and `ca`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsKey {
    /// The key `mode`: whether TLS is off, optional or required.
    Mode,
    /// The key `fingerprints`: the pinned certificates of the other end.
    Fingerprints,
    /// The key `denied_serials`: the serial numbers of certificates to refuse.
    DeniedSerials,
    /// The key `client_certificate`: whether a listener asks clients for a certificate.
    ClientCertificate,
}

/// The values of a TLS table, before defaults are applied and before any of the named files is read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsTable {
    mode: Option<Mode>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    ca: Option<PathBuf>,
    fingerprints: Vec<Fingerprint>,
    denied_serials: Vec<Serial>,
    client_certificate: Option<Mode>,
}

impl TlsTable {
    /// Reads `certificate`, `key`, `ca` and the additional `keys` from `table`. The caller must read any further keys
    /// and call `finish` on the table.
    pub fn read(table: &mut Table<'_>, keys: &[TlsKey]) -> Self {
        let mut read = Self::default();
        if keys.contains(&TlsKey::Mode) {
            read.mode = table.parsed("mode", Mode::ALLOWED);
        }
        read.certificate = table.path("certificate", CERTIFICATE);
        read.key = table.path("key", KEY);
        read.ca = table.path("ca", CA);
        if keys.contains(&TlsKey::Fingerprints) {
            read.fingerprints = list(table, "fingerprints", Fingerprint::ALLOWED);
        }
        if keys.contains(&TlsKey::DeniedSerials) {
            read.denied_serials = list(table, "denied_serials", Serial::ALLOWED);
        }
        if keys.contains(&TlsKey::ClientCertificate) {
            read.client_certificate = table.parsed("client_certificate", Mode::ALLOWED);
        }
        if table.has("ca") && !read.fingerprints.is_empty() {
            let allowed = "either ca or fingerprints";
            table.invalid("fingerprints", "given together with ca", allowed);
        }
        read
    }

    /// Builds the TLS settings of a listener, and records invalid combinations as problems in `table`.
    ///
    /// A mode or file that the table lacks is taken from `inherited`. The mode defaults to required if there is a
    /// certificate or the table has any TLS key. `client_certificate` defaults to `verified_default` if there is a CA
    /// or a fingerprint.
    #[must_use]
    pub fn listener(self, table: &Table<'_>, inherited: &Self, verified_default: Mode) -> Settings {
        // A table with some TLS keys but no certificate is a mistake, and must not silently fall back to plaintext.
        let is_meant = self != Self::default() || inherited.certificate.is_some();
        let default = if is_meant { Mode::Required } else { Mode::Off };
        let mut settings = Settings {
            mode: self.mode.or(inherited.mode).unwrap_or(default),
            certificate: self.certificate.or_else(|| inherited.certificate.clone()),
            key: self.key.or_else(|| inherited.key.clone()),
            ca: self.ca.or_else(|| inherited.ca.clone()),
            fingerprints: self.fingerprints,
            denied_serials: self.denied_serials,
            ..Settings::default()
        };
        let can_verify = settings.ca.is_some() || !settings.fingerprints.is_empty();
        let default = can_verify.then_some(verified_default);
        settings.client_certificate = self.client_certificate.or(default).unwrap_or(Mode::Off);
        if settings.mode == Mode::Off {
            return settings;
        }
        require(table, "certificate", &settings.certificate, CERTIFICATE);
        require(table, "key", &settings.key, KEY);
        if settings.client_certificate != Mode::Off {
            if !can_verify {
                require(table, "ca", &None, CA);
            }
        } else if !settings.denied_serials.is_empty() || !settings.fingerprints.is_empty() {
            let allowed = "\"optional\" or \"required\" where certificates are denied or pinned";
            table.invalid("client_certificate", "\"off\"", allowed);
        }
        settings
    }

    /// Builds the TLS settings for outgoing connections, and records invalid combinations as problems in `table`.
    #[must_use]
    pub fn outgoing(self, table: &Table<'_>) -> Settings {
        if !table.has("fingerprints") {
            require(table, "ca", &self.ca, CA);
        }
        if self.certificate.is_some() || self.key.is_some() {
            require(table, "certificate", &self.certificate, CERTIFICATE);
            require(table, "key", &self.key, KEY);
        }
        Settings {
            mode: Mode::Required,
            certificate: self.certificate,
            key: self.key,
            ca: self.ca,
            fingerprints: self.fingerprints,
            denied_serials: self.denied_serials,
            ..Settings::default()
        }
    }

    /// Returns true if the table sets some key but neither a mode nor a certificate, so that it does not turn TLS on.
    #[must_use]
    pub fn lacks_certificate(&self) -> bool {
        self.mode.is_none() && self.certificate.is_none() && *self != Self::default()
    }
}

/// Returns true if the configured path of a token file looks like a token itself. An error message must not quote such
/// a value.
#[must_use]
pub fn is_token(path: &Path) -> bool {
    let text = path.to_string_lossy();
    !text.contains(['/', '.']) && text.parse::<Secret>().is_ok()
}

/// Converts a file's load error into a configuration problem under `table`, such as `tls.peer` or `listen[0].tls`.
#[must_use]
pub fn file_problem(table: &str, error: &LoadError) -> InvalidSetting {
    let allowed = match error.setting {
        "certificate" => CERTIFICATE,
        "key" => KEY,
        _ => CA,
    };
    let key = format!("{table}.{}", error.setting);
    InvalidSetting::new(key, format!("unusable: {}", error.text), allowed)
}

/// Records a problem if the key `name` of a required file is missing. A key that is present but invalid was already
/// recorded when it was read.
fn require(table: &Table<'_>, name: &str, file: &Option<PathBuf>, allowed: &str) {
    if file.is_none() && !table.has(name) {
        table.invalid(name, "missing", allowed);
    }
}

fn list<T: FromStr>(table: &mut Table<'_>, name: &'static str, allowed: &str) -> Vec<T> {
    let Some(value) = table.value(name) else {
        return Vec::new();
    };
    // An empty list of fingerprints is refused, because it would turn pinning off.
    let min = usize::from(name == "fingerprints");
    let lists = format!("a list of {min} to {LIST_MAX} strings, each {allowed}");
    let items = match value.as_array() {
        Some(items) if (min..=LIST_MAX).contains(&items.len()) => items,
        Some(items) => {
            table.invalid(name, format!("a list of {}", items.len()), &lists);
            &[]
        }
        None => {
            table.invalid(name, render(&value), &lists);
            &[]
        }
    };
    let mut parsed = Vec::new();
    for (i, item) in items.iter().enumerate() {
        match item.as_str().and_then(|text| text.parse().ok()) {
            Some(item) => parsed.push(item),
            None => table.invalid_item(name, i, render(item), &format!("a string: {allowed}")),
        }
    }
    parsed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Layer, Reader};

    const ALL: [TlsKey; 4] = [
        TlsKey::Mode,
        TlsKey::Fingerprints,
        TlsKey::DeniedSerials,
        TlsKey::ClientCertificate,
    ];
    const FILES: &str = "certificate = 'a.crt'\nkey = 'a.key'\n";

    /// Reads `text` as one table. Returns the settings and the keys of the problems.
    fn read(
        text: &str,
        settings: impl FnOnce(TlsTable, &Table<'_>) -> Settings,
    ) -> (Settings, Vec<String>) {
        let reader = Reader::new([Layer::text(text).expect("it is TOML")]);
        let mut table = reader.root();
        let settings = settings(TlsTable::read(&mut table, &ALL), &table);
        table.finish();
        let problems = reader.into_problems().into_iter();
        (settings, problems.map(|problem| problem.key).collect())
    }

    fn listener(text: &str) -> (Settings, Vec<String>) {
        read(text, |tls, table| {
            tls.listener(table, &TlsTable::default(), Mode::Required)
        })
    }

    #[test]
    fn a_certificate_turns_tls_on_and_a_fingerprint_asks_for_client_certificates() {
        assert_eq!(listener(""), (Settings::default(), Vec::new()));
        let modes = |text: &str| {
            let (settings, problems) = listener(text);
            assert!(problems.is_empty(), "{problems:?}");
            (settings.mode, settings.client_certificate)
        };
        assert_eq!(modes(FILES), (Mode::Required, Mode::Off));
        let pinned = format!("{FILES}fingerprints = ['{}']", "ab".repeat(32));
        assert_eq!(modes(&pinned), (Mode::Required, Mode::Required));
        assert_eq!(modes("mode = 'off'\nkey = 'a.key'").0, Mode::Off);
    }

    #[test]
    fn a_listener_that_would_check_less_than_it_says_is_refused() {
        assert_eq!(listener("ca = 'ca.crt'").1, ["certificate", "key"]);
        assert_eq!(listener("mode = 'optional'").1, ["certificate", "key"]);
        let pin = "ab".repeat(32);
        for (more, key) in [
            ("mode = 'on'", "mode"),
            ("ca = ''", "ca"),
            ("client_certificate = 'required'", "ca"),
            ("denied_serials = ['01']", "client_certificate"),
            ("denied_serials = '01'", "denied_serials"),
            ("denied_serials = [10]", "denied_serials[0]"),
            ("fingerprints = []", "fingerprints"),
            ("fingerprints = ['ab']", "fingerprints[0]"),
            (
                &format!("ca = 'c'\nfingerprints = ['{pin}']"),
                "fingerprints",
            ),
        ] {
            assert_eq!(listener(&format!("{FILES}{more}")).1, [key], "{more}");
        }
    }

    #[test]
    fn outgoing_connections_need_something_to_trust_and_a_key_with_a_certificate() {
        let problems = |text| read(text, TlsTable::outgoing).1;
        assert_eq!(problems(""), ["ca"]);
        assert_eq!(problems("ca = 'c'\ncertificate = 'a.crt'"), ["key"]);
        assert!(problems("ca = 'c'").is_empty());
    }
}
