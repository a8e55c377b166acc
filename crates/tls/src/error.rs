//! The errors from loading TLS files and from handshakes, with human-readable causes.

use crate::certificate::date;
use ordo_wire::phrases::gateway::HANDSHAKE_FAILED;
use rustls::{AlertDescription, CertificateError, Error};
use std::io;
use std::sync::Arc;

/// A certificate, key or CA file cannot be used. The text never contains key material.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {text}")]
pub struct LoadError {
    /// The setting that names the file: `certificate`, `key` or `ca`.
    pub setting: &'static str,
    /// The file's path, and a description of what is wrong with the file.
    pub text: String,
}

impl LoadError {
    pub(crate) fn new(setting: &'static str, text: impl Into<String>) -> Self {
        Self {
            setting,
            text: text.into(),
        }
    }
}

/// Why a handshake failed. A cause that concerns a certificate may refer to the certificate of either end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum HandshakeFailureCause {
    /// A certificate has expired.
    Expired,
    /// A certificate is not valid yet.
    NotYetValid,
    /// The server's certificate is for another host, or a client on the peer port has no node's name in its
    /// certificate.
    WrongName,
    /// A certificate is self-signed, or signed by a CA that is not trusted.
    UnknownCa,
    /// A certificate matches none of the pinned fingerprints.
    NotPinned,
    /// A certificate's serial number is on the deny list.
    Denied,
    /// A certificate is unusable for another reason.
    BadCertificate,
    /// The server requires a client certificate, and the client has none.
    NoCertificate,
    /// The two ends have no TLS version, cipher or application protocol in common.
    NoCommonCipher,
    /// The other end does not speak TLS.
    Plaintext,
    /// The handshake did not complete within the timeout.
    Timeout,
    /// The other end closed the connection.
    Closed,
    /// The client closed the connection without sending anything, as a health check of the port does.
    Probe,
    /// Any other violation of the protocol.
    Other,
}

impl HandshakeFailureCause {
    /// All causes, so that the metrics can start each cause's counter at 0.
    pub const ALL: &[Self] = &[
        Self::Expired,
        Self::NotYetValid,
        Self::WrongName,
        Self::UnknownCa,
        Self::NotPinned,
        Self::Denied,
        Self::BadCertificate,
        Self::NoCertificate,
        Self::NoCommonCipher,
        Self::Plaintext,
        Self::Timeout,
        Self::Closed,
        Self::Probe,
        Self::Other,
    ];

    /// Returns the cause's label value in the metrics.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::NotYetValid => "not_yet_valid",
            Self::WrongName => "wrong_name",
            Self::UnknownCa => "unknown_ca",
            Self::NotPinned => "not_pinned",
            Self::Denied => "denied",
            Self::BadCertificate => "bad_certificate",
            Self::NoCertificate => "no_certificate",
            Self::NoCommonCipher => "no_common_cipher",
            Self::Plaintext => "plaintext",
            Self::Timeout => "timeout",
            Self::Closed => "closed",
            Self::Probe => "probe",
            Self::Other => "other",
        }
    }
}

/// A TLS handshake failed. Any text taken from the other end's certificate is quoted and escaped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{HANDSHAKE_FAILED}: {text}")]
pub struct HandshakeError {
    /// The category of the failure.
    pub cause: HandshakeFailureCause,
    /// A human-readable description of the failure.
    pub text: String,
}

impl HandshakeError {
    pub(crate) fn new(cause: HandshakeFailureCause, text: impl Into<String>) -> Self {
        Self {
            cause,
            text: text.into(),
        }
    }

    /// Extracts a TLS failure that an I/O error wraps, if any. This is useful after the handshake too, because in TLS
    /// 1.3 a client learns only on its first read that its certificate was refused.
    #[must_use]
    pub fn find_in(error: &io::Error) -> Option<Self> {
        let inner = error.get_ref()?;
        let own = inner.downcast_ref::<Self>().cloned();
        own.or_else(|| inner.downcast_ref().map(of_rustls))
    }

    pub(crate) fn of_io(error: &io::Error) -> Self {
        Self::find_in(error).unwrap_or_else(|| {
            let text = format!("the other end closed the connection, or does not use TLS: {error}");
            Self::new(HandshakeFailureCause::Closed, text)
        })
    }

    pub(crate) fn stalled() -> Self {
        let seconds = crate::HANDSHAKE_TIMEOUT.as_secs();
        let text = format!("the other end did not complete it within {seconds} s");
        Self::new(HandshakeFailureCause::Timeout, text)
    }

    /// Wraps the error so that a certificate verifier can return it through rustls, after which `of_rustls` recovers
    /// it.
    pub(crate) fn into_rustls(self) -> Error {
        CertificateError::Other(rustls::OtherError(Arc::new(self))).into()
    }
}

impl From<HandshakeError> for io::Error {
    fn from(error: HandshakeError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

pub(crate) const OTHER_CERTIFICATE: &str = "the other end's certificate";
const NOTHING_IN_COMMON: &str = "no common cipher or protocol version; Ordo supports TLS 1.3, and TLS 1.2 with ECDHE \
                                 and AES-GCM or ChaCha20";

pub(crate) fn of_rustls(error: &Error) -> HandshakeError {
    let (cause, text) = match error {
        Error::InvalidCertificate(error) => return of_certificate(error),
        Error::AlertReceived(alert) => return of_alert(*alert),
        Error::NoCertificatesPresented => (
            HandshakeFailureCause::NoCertificate,
            "the client presented no certificate, and this port requires one".to_owned(),
        ),
        Error::PeerIncompatible(detail) => (
            HandshakeFailureCause::NoCommonCipher,
            format!("{NOTHING_IN_COMMON} ({detail:?})"),
        ),
        Error::NoApplicationProtocol => (
            HandshakeFailureCause::NoCommonCipher,
            "no common application protocol (ALPN); check the port".to_owned(),
        ),
        Error::InvalidMessage(
            rustls::InvalidMessage::InvalidContentType
            | rustls::InvalidMessage::UnknownProtocolVersion,
        ) => (
            HandshakeFailureCause::Plaintext,
            "the other end responded in plaintext; TLS is not enabled on its port".to_owned(),
        ),
        error => (HandshakeFailureCause::Other, error.to_string()),
    };
    HandshakeError::new(cause, text)
}

fn of_certificate(error: &CertificateError) -> HandshakeError {
    let (cause, text) = match error {
        CertificateError::ExpiredContext { not_after, .. } => (
            HandshakeFailureCause::Expired,
            format!("expired at {}", date(not_after.as_secs() * 1_000)),
        ),
        CertificateError::Expired => (HandshakeFailureCause::Expired, "has expired".to_owned()),
        CertificateError::NotValidYetContext { not_before, .. } => (
            HandshakeFailureCause::NotYetValid,
            format!(
                "is not valid before {}; check both clocks",
                date(not_before.as_secs() * 1_000)
            ),
        ),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => (
            HandshakeFailureCause::UnknownCa,
            "is self-signed or signed by an unknown CA".to_owned(),
        ),
        CertificateError::Revoked => (HandshakeFailureCause::Denied, "is denied by its serial number".to_owned()),
        CertificateError::ApplicationVerificationFailure => (
            HandshakeFailureCause::WrongName,
            "has no node's name; only nodes may connect to the peer port".to_owned(),
        ),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => (
            HandshakeFailureCause::BadCertificate,
            format!("has the wrong extended key usage: {error}"),
        ),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. } => (
            HandshakeFailureCause::BadCertificate,
            "has an unsupported signature algorithm; allowed: RSA or ECDSA with SHA-256, SHA-384 or SHA-512, or Ed25519"
                .to_owned(),
        ),
        CertificateError::Other(other) => match other.0.downcast_ref::<HandshakeError>() {
            Some(own) => return own.clone(),
            None => (HandshakeFailureCause::BadCertificate, format!("is invalid: {other}")),
        },
        error => (HandshakeFailureCause::BadCertificate, format!("is invalid: {error}")),
    };
    HandshakeError::new(cause, format!("{OTHER_CERTIFICATE} {text}"))
}

fn of_alert(alert: AlertDescription) -> HandshakeError {
    let (cause, text) = match alert {
        AlertDescription::CertificateExpired => (
            HandshakeFailureCause::Expired,
            "says that our certificate has expired or is not valid yet",
        ),
        AlertDescription::UnknownCA => (
            HandshakeFailureCause::UnknownCa,
            "says that our certificate is signed by an unknown CA",
        ),
        AlertDescription::CertificateRevoked => {
            (HandshakeFailureCause::Denied, "has denied our certificate")
        }
        AlertDescription::CertificateRequired => (
            HandshakeFailureCause::NoCertificate,
            "requires a client certificate",
        ),
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError => (
            HandshakeFailureCause::BadCertificate,
            "does not accept our certificate; its log has the reason",
        ),
        AlertDescription::AccessDenied => (
            HandshakeFailureCause::BadCertificate,
            "does not accept our certificate on this port; a node's peer port is only for other nodes",
        ),
        AlertDescription::HandshakeFailure => (
            HandshakeFailureCause::NoCommonCipher,
            "has no common cipher with us, or requires a client certificate",
        ),
        AlertDescription::ProtocolVersion | AlertDescription::InsufficientSecurity => (
            HandshakeFailureCause::NoCommonCipher,
            "has no common cipher or protocol version with us",
        ),
        AlertDescription::NoApplicationProtocol => (
            HandshakeFailureCause::NoCommonCipher,
            "speaks another application protocol; check the port",
        ),
        _ => (HandshakeFailureCause::Other, "ended it"),
    };
    HandshakeError::new(cause, format!("the other end {text} (alert {alert:?})"))
}
