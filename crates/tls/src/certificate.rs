//! Parses the fields of an X.509 certificate that Ordo uses.

use crate::files::now_ms;
use rustls::pki_types::CertificateDer;
use sha2::{Digest as _, Sha256};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::time::ASN1Time;

/// Maximum number of hexadecimal digits in a configured serial number, which is 31 bytes. RFC 5280 allows 20 bytes, but
/// some CAs use more. A value of 32 bytes is refused, because it is probably a fingerprint given by mistake.
const SERIAL_DIGITS_MAX: usize = 62;
/// The end of the year 9999 in Unix milliseconds, which is the last time that RFC 3339 can express.
pub(crate) const TIME_MS_MAX: u64 = 253_402_300_799_000;

/// Maximum number of a certificate's names that an error message lists.
const NAMES_SHOWN: usize = 8;

/// A parsed certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The subject's common name. Empty if the subject has none, or several.
    pub common_name: String,
    /// The DNS names and IP addresses among the certificate's subject alternative names.
    pub names: Vec<String>,
    /// The issuer's distinguished name.
    pub issuer: String,
    /// The certificate's serial number.
    pub serial: Serial,
    /// The SHA-256 hash of the certificate's DER encoding.
    pub fingerprint: Fingerprint,
    /// Start of the validity period, in milliseconds since 1970.
    pub not_before_ms: u64,
    /// End of the validity period, in milliseconds since 1970.
    pub not_after_ms: u64,
    /// True if this is a CA certificate, which may sign other certificates.
    pub is_ca: bool,
    /// The first to expire among the unexpired CA certificates that were presented with this certificate in a
    /// handshake. `None` if there were none, or if the certificate did not come from a handshake.
    pub intermediate: Option<Box<Self>>,
}

impl Certificate {
    /// Parses a DER certificate without checking its signature. Returns `None` if the bytes are not a valid
    /// certificate.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let common_names: Vec<_> = parsed.subject().iter_common_name().collect();
        let common_name = match common_names[..] {
            [only] => only.as_str().unwrap_or_default(),
            _ => "",
        };
        let alternatives = parsed.subject_alternative_name().ok()?;
        let alternatives = alternatives
            .iter()
            .flat_map(|extension| &extension.value.general_names);
        Some(Self {
            common_name: common_name.to_owned(),
            names: alternatives.filter_map(host_of).collect(),
            issuer: parsed.issuer().to_string(),
            serial: Serial::of_digits(&hex::encode(parsed.raw_serial())),
            fingerprint: Fingerprint::of(der),
            not_before_ms: ms(parsed.validity().not_before),
            not_after_ms: ms(parsed.validity().not_after),
            is_ca: parsed.is_ca(),
            intermediate: None,
        })
    }

    /// Parses the peer's certificate from the chain of a successful handshake. Expired CAs in the chain are ignored,
    /// because the verification cannot have depended on them.
    pub(crate) fn presented(chain: Option<&[CertificateDer<'_>]>) -> Option<Self> {
        let (own, others) = chain?.split_first()?;
        let others = others.iter().filter_map(|der| Self::parse(der));
        let current = others.filter(|other| other.is_ca && other.not_after_ms >= now_ms());
        Some(Self {
            intermediate: current.min_by_key(|other| other.not_after_ms).map(Box::new),
            ..Self::parse(own)?
        })
    }

    /// Returns true if `name` is one of the certificate's [`names`](Self::names), ignoring case. Wildcards are not
    /// expanded.
    #[must_use]
    pub fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|own| own.eq_ignore_ascii_case(name))
    }

    /// Returns the first few of the certificate's names, for an error message.
    #[must_use]
    pub fn names_shown(&self) -> &[String] {
        &self.names[..self.names.len().min(NAMES_SHOWN)]
    }
}

pub(crate) fn ms(time: ASN1Time) -> u64 {
    u64::try_from(time.timestamp()).unwrap_or(0) * 1_000
}

fn host_of(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            Some(address.ok()?.to_string())
        }
        _ => None,
    }
}

/// Formats milliseconds since 1970 as an RFC 3339 timestamp.
#[must_use]
pub fn date(ms: u64) -> impl fmt::Display {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms.min(TIME_MS_MAX)))
}

/// Extracts the lowercase hexadecimal digits from a value in a form that tools print: `AB:CD`, `ab cd`, `0xabcd` or
/// `serial=ABCD`.
fn digits_of(text: &str) -> Option<String> {
    let value = text.rsplit('=').next()?.trim().to_ascii_lowercase();
    let value = value.trim_start_matches("sha256:").trim_start_matches("0x");
    let digits = value.replace([':', ' '], "");
    let is_hex = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hex.then_some(digits)
}

/// A certificate's serial number, in lowercase hexadecimal without leading zeros.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(String);

impl Serial {
    /// Describes the accepted syntax of a serial number, for error messages.
    pub const ALLOWED: &str =
        "1 to 62 hexadecimal digits, with or without colons (a serial number, not a fingerprint)";

    fn of_digits(digits: &str) -> Self {
        match digits.trim_start_matches('0') {
            "" => Self("0".to_owned()),
            digits => Self(digits.to_owned()),
        }
    }

    /// Returns the serial number's hexadecimal digits.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Serial {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = digits_of(text).filter(|digits| digits.len() <= SERIAL_DIGITS_MAX);
        digits
            .map(|digits| Self::of_digits(&digits))
            .ok_or(Self::ALLOWED)
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The SHA-256 hash of a certificate, in lowercase hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fingerprint(String);

impl Fingerprint {
    /// Describes the accepted syntax of a fingerprint, for error messages.
    pub const ALLOWED: &str =
        "a SHA-256 fingerprint: 64 hexadecimal digits, with or without colons";

    pub(crate) fn of(der: &[u8]) -> Self {
        Self(hex::encode(Sha256::digest(der)))
    }
}

impl FromStr for Fingerprint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = digits_of(text).filter(|digits| digits.len() == 64);
        digits.map(Self).ok_or(Self::ALLOWED)
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
