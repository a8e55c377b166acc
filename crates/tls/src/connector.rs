//! The client side of a TLS handshake.

use crate::certificate::Certificate;
use crate::chain::CertificatePurpose;
use crate::error::{HandshakeError, HandshakeFailureCause, LoadError};
use crate::files::{PemContents, TlsMaterial, provider};
use crate::reload::{FileStatus, Reload, ReloadableConfig};
use crate::settings::{Protocol, Settings};
use crate::verifier::CertificateVerifier;
use crate::{HANDSHAKE_TIMEOUT, Io};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncBufReadExt;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// How long a gRPC client waits after the handshake for the server's first frame, to detect a refused client
/// certificate. Nodes send that frame immediately, but some proxies wait for the client to send first.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_millis(300);

/// Starts TLS on outgoing connections.
pub struct Connector(ReloadableConfig<ClientConfig>);

/// The files of a [`Connector`], freshly read but not yet in use, so that the caller can try them before switching.
pub struct FilesOnDisk {
    pub(crate) contents: PemContents,
    /// A trial connector that uses the new files. `None` if the files are unchanged.
    pub renewed: Option<Connector>,
}

impl Connector {
    /// Creates a connector from the files that `settings` names.
    ///
    /// # Errors
    /// A file is missing or cannot be used, or there is neither a CA nor a fingerprint.
    pub fn new(settings: Settings, protocol: Protocol) -> Result<Self, LoadError> {
        ReloadableConfig::new(
            settings,
            protocol,
            CertificatePurpose::Client,
            client_config,
        )
        .map(Self)
    }

    /// Rereads and validates the files, without switching to them. This does blocking I/O.
    ///
    /// # Errors
    /// A file is missing or cannot be used.
    pub fn read_files(&self) -> Result<FilesOnDisk, LoadError> {
        let contents = PemContents::read(&self.0.settings)?;
        let renewed = self.0.renewed(&contents)?.map(Self);
        Ok(FilesOnDisk { contents, renewed })
    }

    /// Reloads like [`Reload::reload`], but from the result of [`read_files`](Self::read_files). An `Err` keeps the
    /// current files in use, and appears in the status.
    pub fn load(&self, files: Result<&FilesOnDisk, &LoadError>) -> bool {
        self.0.load(files.map(|files| &files.contents))
    }

    /// Returns the host part of a `host:port` address, which is the name that the server's certificate normally has.
    #[must_use]
    pub fn host_of(address: &str) -> &str {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        host.trim_matches(['[', ']'])
    }

    /// Performs the handshake, within [`HANDSHAKE_TIMEOUT`], and returns the stream and the server's certificate.
    /// Unless the certificate is pinned, it must be valid for `name`, a DNS name or an IP address.
    ///
    /// # Errors
    /// The handshake failed. No application data was sent.
    pub async fn connect(
        &self,
        io: impl Io,
        name: &str,
    ) -> Result<(Box<dyn Io>, Certificate), HandshakeError> {
        let server = ServerName::try_from(name.to_owned()).map_err(|_| {
            let text = format!("{name:?} is neither a DNS name nor an IP address");
            HandshakeError::new(HandshakeFailureCause::WrongName, text)
        })?;
        let connect = TlsConnector::from(self.0.config()).connect(server, io);
        let connected = timeout(HANDSHAKE_TIMEOUT, connect).await;
        let connected = connected.map_err(|_| HandshakeError::stalled())?;
        let mut stream = connected.map_err(|error| self.explain_failure(&error))?;
        // In TLS 1.3, the server's refusal of the client certificate arrives after the handshake, in place of the first
        // data.
        if self.0.protocol == Protocol::Grpc
            && let Ok(Err(error)) = timeout(FIRST_FRAME_TIMEOUT, stream.fill_buf()).await
        {
            return Err(self.explain_failure(&error));
        }
        let chain = stream.get_ref().1.peer_certificates();
        let certificate = Certificate::presented(chain);
        let certificate = certificate.expect("the verifier has parsed it");
        Ok((Box::new(stream), certificate))
    }

    /// Converts an I/O error into a handshake error. A TLS alert from the server does not say what is wrong with the
    /// client certificate, so that certificate's known flaws are appended.
    fn explain_failure(&self, error: &std::io::Error) -> HandshakeError {
        let mut failure = HandshakeError::of_io(error);
        let inner = error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<rustls::Error>());
        if matches!(inner, Some(rustls::Error::AlertReceived(_))) {
            let mut texts = self.0.status().warnings;
            texts.insert(0, failure.text);
            failure.text = texts.join("; ");
        }
        failure
    }
}

impl Reload for Connector {
    fn reload(&self) -> bool {
        self.0.reload()
    }

    fn status(&self) -> FileStatus {
        self.0.status()
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Connector").field(&self.0.settings).finish()
    }
}

pub(crate) fn client_config(
    settings: &Settings,
    protocol: Protocol,
    material: &TlsMaterial,
) -> Result<ClientConfig, LoadError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(CertificateVerifier::new(settings, material)?);
    let mut config = match &material.own {
        Some((own, _)) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(own))))
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocol.alpn();
    config.resumption = Resumption::disabled();
    Ok(config)
}
