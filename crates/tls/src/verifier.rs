//! Checks the other end's certificate: against the CAs with webpki, or against pinned fingerprints.

use crate::certificate::Certificate;
use crate::error::{Cause, HandshakeError, LoadError};
use crate::files::{Material, provider};
use crate::settings::{Mode, Settings, is_node_name};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use std::sync::Arc;
use std::time::Duration;

/// Verifies servers and clients.
#[derive(Debug)]
pub(crate) struct Verifier {
    settings: Settings,
    /// `None` if certificates are pinned.
    cas: Option<(Arc<RootCertStore>, Arc<dyn ClientCertVerifier>)>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(crate) fn new(settings: &Settings, material: &Material) -> Result<Arc<Self>, LoadError> {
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

    /// Checks the serial number, and with pins everything else that is checked at all.
    fn check(&self, der: &CertificateDer<'_>, now: UnixTime) -> Result<Certificate, Error> {
        let certificate = Certificate::parse(der).ok_or(CertificateError::BadEncoding)?;
        if self.settings.denied_serials.contains(&certificate.serial) {
            return Err(CertificateError::Revoked.into());
        }
        if self.cas.is_some() {
            // webpki has an obscure error for what `openssl req -x509` makes.
            return match certificate.is_ca {
                true => Err(CertificateError::UnknownIssuer.into()),
                false => Ok(certificate),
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
            return Err(HandshakeError::new(Cause::NotPinned, text).into_rustls());
        }
        let at = |ms| UnixTime::since_unix_epoch(Duration::from_millis(ms));
        let (not_before, not_after) = (at(certificate.not_before_ms), at(certificate.not_after_ms));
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
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = self.check(end_entity, now)?;
        if let Some((roots, _)) = &self.cas {
            let (parsed, all) = (
                ParsedCertificate::try_from(end_entity)?,
                self.algorithms.all,
            );
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
            verify_server_name(&parsed, name).map_err(|_| {
                let names = certificate.names_shown();
                let text = format!(
                    "wrong name: the other end's certificate is for {names:?}, not for {:?}",
                    name.to_str()
                );
                HandshakeError::new(Cause::WrongName, text).into_rustls()
            })?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Verifier {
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
        let certificate = self.check(end_entity, now)?;
        if let Some((_, clients)) = &self.cas {
            clients.verify_client_cert(end_entity, intermediates, now)?;
        }
        let patterns = &self.settings.node_names;
        let is_node = |name: &String| patterns.iter().any(|it| is_node_name(it, name));
        match patterns.is_empty() || certificate.names.iter().any(is_node) {
            true => Ok(ClientCertVerified::assertion()),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
