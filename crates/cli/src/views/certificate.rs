//! The output format of `ordo cert`.

use std::path::Path;

use ordo_format::Card;
use ordo_tls::Certificate;
use serde::Serialize;

use super::time;
use crate::escape::one_line;

/// The details of one certificate, as `ordo cert` prints them.
#[derive(Debug, Serialize)]
pub struct CertificateCard {
    file: String,
    key_file: Option<String>,
    name: String,
    hosts: Vec<String>,
    is_ca: bool,
    issuer: String,
    serial: String,
    fingerprint: String,
    not_before_ms: u64,
    expires_at_ms: u64,
    state: &'static str,
    warnings: Vec<String>,
}

impl CertificateCard {
    /// Describes a certificate. `now_ms` determines whether it is shown as valid, expired or not yet valid.
    pub fn new(
        certificate: Certificate,
        file: &Path,
        key_file: Option<&Path>,
        now_ms: u64,
    ) -> Self {
        Self {
            file: file.display().to_string(),
            key_file: key_file.map(|path| path.display().to_string()),
            name: certificate.common_name,
            hosts: certificate.names,
            is_ca: certificate.is_ca,
            issuer: certificate.issuer,
            serial: certificate.serial.to_string(),
            fingerprint: certificate.fingerprint.to_string(),
            not_before_ms: certificate.not_before_ms,
            expires_at_ms: certificate.not_after_ms,
            state: match now_ms {
                now if now < certificate.not_before_ms => "not_yet_valid",
                now if now > certificate.not_after_ms => "expired",
                _ => "valid",
            },
            warnings: Vec::new(),
        }
    }

    /// Attaches warnings about why a TLS handshake may refuse the certificate.
    pub fn with_warnings(self, warnings: Vec<String>) -> Self {
        Self { warnings, ..self }
    }
}

impl Card for CertificateCard {
    fn properties(&self) -> Vec<(&'static str, String)> {
        let kind = if self.is_ca { ", CA" } else { "" };
        let properties = [
            ("file", self.file.clone()),
            ("key file", self.key_file.clone().unwrap_or_default()),
            ("name", self.name.clone()),
            ("hosts", self.hosts.join(", ")),
            ("issuer", self.issuer.clone()),
            ("serial", self.serial.clone()),
            ("fingerprint", self.fingerprint.clone()),
            ("valid from", time(self.not_before_ms)),
            ("expires", time(self.expires_at_ms)),
            ("state", self.state.replace('_', " ") + kind),
        ];
        let warnings = self.warnings.iter().map(|text| ("warning", text.clone()));
        (properties.into_iter().chain(warnings))
            .map(|(name, value)| (name, one_line(&value).into_owned()))
            .collect()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_certificate_shows_its_state_and_cannot_forge_a_line() {
        let certificate = Certificate {
            common_name: "a\nserial  1".to_owned(),
            names: Vec::new(),
            issuer: String::new(),
            serial: "0A:1B".parse().unwrap(),
            fingerprint: "ab".repeat(32).parse().unwrap(),
            not_before_ms: 10,
            not_after_ms: 20,
            is_ca: false,
            intermediate: None,
        };
        let at =
            |now_ms| CertificateCard::new(certificate.clone(), Path::new("a.crt"), None, now_ms);
        let states = [9, 10, 20, 21].map(|now_ms| at(now_ms).state);
        assert_eq!(states, ["not_yet_valid", "valid", "valid", "expired"]);
        let properties = at(10).properties();
        assert!(properties.contains(&("name", r"a\nserial  1".to_owned())));
        assert!(properties.contains(&("serial", "a1b".to_owned())));
        let warned = at(10).with_warnings(vec!["weak".to_owned()]).properties();
        assert_eq!(warned.last(), Some(&("warning", "weak".to_owned())));
    }
}
