//! Verifies the other end's certificate, either against the CAs with webpki or against pinned fingerprints.

use crate::certificate::Certificate;
use crate::chain::{
    CertificateChain, CertificateFinding, CertificateFlaw, CertificatePurpose, ONLY_COMMON_NAME,
    REVERSED, joined,
};
use crate::error::{
    HandshakeError, HandshakeFailureCause, LoadError, OTHER_CERTIFICATE, of_rustls,
};
use crate::files::{TlsMaterial, provider};
use crate::settings::{Mode, Settings, is_node_name};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::public_key_to_spki;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved,
    ProtocolVersion, RootCertStore, SignatureScheme,
};
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};

/// Maximum number of the other end's intermediate CAs that are examined to explain a failed verification.
const EXPLAINED_MAX: usize = 16;

tokio::task_local! {
    static PRESENTED: Cell<Option<Certificate>>;
}

/// Runs a server's handshake, and also returns the certificate that the client presented, even an invalid one. rustls
/// itself exposes a certificate only after a successful verification.
pub async fn with_presented_certificate<T>(
    handshake: impl Future<Output = T>,
) -> (T, Option<Certificate>) {
    let run = async { (handshake.await, PRESENTED.with(Cell::take)) };
    PRESENTED.scope(Cell::new(None), run).await
}

/// A rustls verifier for both server and client certificates.
#[derive(Debug)]
pub(crate) struct CertificateVerifier {
    settings: Settings,
    /// The trusted CAs, and webpki's verifier for client certificates signed by them. `None` if certificates are pinned
    /// instead.
    cas: Option<(Arc<RootCertStore>, Arc<dyn ClientCertVerifier>)>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl CertificateVerifier {
    pub(crate) fn new(settings: &Settings, material: &TlsMaterial) -> Result<Arc<Self>, LoadError> {
        let cas = match (&material.roots, settings.fingerprints.is_empty()) {
            (_, false) => None,
            (Some(roots), true) => {
                let clients =
                    WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider());
                let clients = clients.build();
                let clients = clients.map_err(|error| LoadError::new("ca", error.to_string()))?;
                Some((Arc::clone(roots), clients))
            }
            (None, true) => {
                let text = "a CA file is needed to verify the other end's certificate";
                return Err(LoadError::new("ca", text));
            }
        };
        Ok(Arc::new(Self {
            settings: settings.clone(),
            cas,
            algorithms: provider().signature_verification_algorithms,
        }))
    }

    /// Parses the other end's certificate and checks it against the denied serial numbers. If certificates are pinned,
    /// also checks the fingerprint and the validity period. Otherwise the caller must still verify the chain.
    fn check(&self, der: &CertificateDer<'_>, now: UnixTime) -> Result<Certificate, Error> {
        let certificate = Certificate::parse(der).ok_or(CertificateError::BadEncoding)?;
        if self.settings.denied_serials.contains(&certificate.serial) {
            return Err(CertificateError::Revoked.into());
        }
        if self.cas.is_some() {
            // `openssl req -x509` makes a self-signed certificate that is marked as a CA. Report that as an unknown
            // issuer, because webpki's own error is obscure.
            return if certificate.is_ca {
                Err(CertificateError::UnknownIssuer.into())
            } else {
                Ok(certificate)
            };
        }
        if !self
            .settings
            .fingerprints
            .contains(&certificate.fingerprint)
        {
            let text = format!(
                "the other end's certificate has the fingerprint {}, which is not pinned",
                certificate.fingerprint
            );
            return Err(HandshakeError::new(HandshakeFailureCause::NotPinned, text).into_rustls());
        }
        let at = |ms| UnixTime::since_unix_epoch(Duration::from_millis(ms));
        let not_before = at(certificate.not_before_ms);
        let not_after = at(certificate.not_after_ms);
        match now {
            time if time > not_after => {
                Err(CertificateError::ExpiredContext { time, not_after }.into())
            }
            time if time < not_before => {
                Err(CertificateError::NotValidYetContext { time, not_before }.into())
            }
            _ => Ok(certificate),
        }
    }

    fn check_server(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = self.check(end_entity, now)?;
        let Some((roots, _)) = &self.cas else {
            return Ok(());
        };
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let all = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
        verify_server_name(&parsed, name).map_err(|_| {
            let name = name.to_str();
            let text = match certificate.names_shown() {
                [] => format!("{ONLY_COMMON_NAME}; it needs the SAN {name:?}"),
                names => format!("is for {names:?}, not for {name:?}"),
            };
            let text = format!("wrong name: {OTHER_CERTIFICATE} {text}");
            HandshakeError::new(HandshakeFailureCause::WrongName, text).into_rustls()
        })
    }

    fn check_client(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = self.check(end_entity, now)?;
        if let Some((_, clients)) = &self.cas {
            clients.verify_client_cert(end_entity, intermediates, now)?;
        }
        let patterns = &self.settings.node_names;
        let is_node = |name: &String| patterns.iter().any(|pattern| is_node_name(pattern, name));
        if patterns.is_empty() || certificate.names.iter().any(is_node) {
            Ok(())
        } else {
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
    }

    /// Replaces a vague verification error with one that names the flaw in the other end's chain, if such a flaw is
    /// found.
    fn explain(
        &self,
        error: Error,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: CertificatePurpose,
        now: UnixTime,
    ) -> Error {
        let intermediates = intermediates.iter().take(EXPLAINED_MAX).map(|der| &**der);
        let chain = CertificateChain::parse(std::iter::once(&**end_entity).chain(intermediates));
        let cause = of_rustls(&error).cause;
        let is_cause = |finding: &&CertificateFinding| match finding.flaw {
            CertificateFlaw::Expired => {
                cause == HandshakeFailureCause::Expired && finding.depth > 0
            }
            CertificateFlaw::NotYetValid => {
                cause == HandshakeFailureCause::NotYetValid && finding.depth > 0
            }
            CertificateFlaw::MayNotSign => false,
            _ => cause == HandshakeFailureCause::BadCertificate,
        };
        let roots = self.cas.as_ref().map(|(roots, _)| &**roots);
        let findings = chain.findings(&[purpose], roots, now.as_secs() * 1_000);
        let (cause, text) = match joined(findings.iter().filter(is_cause)) {
            _ if chain.is_reversed() => {
                (HandshakeFailureCause::BadCertificate, REVERSED.to_owned())
            }
            Some(text) => (cause, text),
            None => return error,
        };
        HandshakeError::new(cause, format!("{OTHER_CERTIFICATE} {text}")).into_rustls()
    }

    /// Verifies the handshake signature, which proves that the other end holds its certificate's private key. For a
    /// pinned certificate only the public key is extracted, because webpki cannot parse X.509 v1.
    fn check_signature(
        &self,
        version: ProtocolVersion,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.algorithms;
        let is_tls13 = version == ProtocolVersion::TLSv1_3;
        let checked = match (&self.cas, is_tls13) {
            (Some(_), true) => verify_tls13_signature(message, der, signed, algorithms),
            (Some(_), false) => verify_tls12_signature(message, der, signed, algorithms),
            (None, _) => {
                let (_, parsed) =
                    X509Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
                let key = parsed.public_key();
                if is_tls13 {
                    verify_tls13_signature_with_raw_key(
                        message,
                        &key.raw.into(),
                        signed,
                        algorithms,
                    )
                } else {
                    self.check_tls12_with_raw_key(message, key, signed)
                }
            }
        };
        checked.map_err(|error| {
            let findings = CertificateChain::parse([&**der]).findings(&[], None, 0);
            let text = match joined(
                findings
                    .iter()
                    .filter(|finding| finding.flaw == CertificateFlaw::ShortKey),
            ) {
                Some(text) => text,
                None if error == CertificateError::BadSignature.into() => {
                    "does not match the key that signed the handshake".to_owned()
                }
                None => return error,
            };
            HandshakeError::new(
                HandshakeFailureCause::BadCertificate,
                format!("{OTHER_CERTIFICATE} {text}"),
            )
            .into_rustls()
        })
    }

    /// Verifies a TLS 1.2 handshake signature against a raw public key, which rustls offers only for TLS 1.3. A TLS 1.2
    /// signature scheme does not name the curve, so the algorithm is chosen to match the key.
    fn check_tls12_with_raw_key(
        &self,
        message: &[u8],
        key: &SubjectPublicKeyInfo<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let bits = &*key.subject_public_key.data;
        let schemes = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signed.scheme);
        let algorithm = schemes
            .flat_map(|(_, algorithms)| *algorithms)
            .find(|algorithm| *public_key_to_spki(&algorithm.public_key_alg_id(), bits) == *key.raw)
            .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        match algorithm.verify_signature(bits, message, signed.signature()) {
            Ok(()) => Ok(HandshakeSignatureValid::assertion()),
            Err(_) => Err(CertificateError::BadSignature.into()),
        }
    }
}

impl ServerCertVerifier for CertificateVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.check_server(end_entity, intermediates, name, now) {
            Ok(()) => Ok(ServerCertVerified::assertion()),
            Err(error) => Err(self.explain(
                error,
                end_entity,
                intermediates,
                CertificatePurpose::Server,
                now,
            )),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(ProtocolVersion::TLSv1_2, message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(ProtocolVersion::TLSv1_3, message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for CertificateVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.settings.client_certificate == Mode::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        let cas = self.cas.as_ref();
        cas.map_or(&[], |(_, clients)| clients.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        // This fails harmlessly if the handshake is not running inside `with_presented_certificate`.
        let _ = PRESENTED.try_with(|presented| presented.set(Certificate::parse(end_entity)));
        match self.check_client(end_entity, intermediates, now) {
            Ok(()) => Ok(ClientCertVerified::assertion()),
            Err(error) => Err(self.explain(
                error,
                end_entity,
                intermediates,
                CertificatePurpose::Client,
                now,
            )),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(ProtocolVersion::TLSv1_2, message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(ProtocolVersion::TLSv1_3, message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
