//! The client's side of a handshake.

use crate::certificate::Certificate;
use crate::chain::Purpose;
use crate::error::{Cause, HandshakeError, LoadError};
use crate::files::{Contents, Material, provider};
use crate::reload::{FileStatus, Reload, Reloading};
use crate::settings::{Protocol, Settings};
use crate::verifier::Verifier;
use crate::{HANDSHAKE_WITHIN, Io};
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

/// Time for which a gRPC client waits for the server's first frame. Nodes send it at once; some proxies wait for the
/// client's.
const FIRST_FRAME_WITHIN: Duration = Duration::from_millis(300);

/// Starts TLS on outgoing connections.
pub struct Connector(Reloading<ClientConfig>);

/// The files of a [`Connector`], read but not yet in use, so that they can be tried first.
pub struct FilesOnDisk {
    pub(crate) contents: Contents,
    /// A connector that uses them, unless they are the ones in use.
    pub renewed: Option<Connector>,
}

impl Connector {
    /// Reads the files.
    ///
    /// # Errors
    /// A file is missing or cannot be used, or there is neither a CA nor a fingerprint.
    pub fn new(settings: Settings, protocol: Protocol) -> Result<Self, LoadError> {
        Reloading::new(settings, protocol, Purpose::Client, client_config).map(Self)
    }

    /// Reads and checks the files again, without using them. It blocks.
    ///
    /// # Errors
    /// A file is missing or cannot be used.
    pub fn read_files(&self) -> Result<FilesOnDisk, LoadError> {
        let contents = Contents::read(&self.0.settings)?;
        let renewed = self.0.renewed(&contents)?.map(Self);
        Ok(FilesOnDisk { contents, renewed })
    }

    /// Like [`Reload::reload`], with the result of [`read_files`](Self::read_files), or the reason not to use that.
    pub fn load(&self, files: Result<&FilesOnDisk, &LoadError>) -> bool {
        self.0.load(files.map(|files| &files.contents))
    }

    /// The host of `address`, which is `host:port`: the name that its certificate normally has.
    #[must_use]
    pub fn host_of(address: &str) -> &str {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        host.trim_matches(['[', ']'])
    }

    /// Performs the handshake, within [`HANDSHAKE_WITHIN`], and returns the server's certificate with the stream.
    /// Unless it is pinned, that must be valid for `name`, a DNS name or an IP address.
    ///
    /// # Errors
    /// The handshake failed, with its cause. Nothing of the caller's was sent.
    pub async fn connect(
        &self,
        io: impl Io,
        name: &str,
    ) -> Result<(Box<dyn Io>, Certificate), HandshakeError> {
        let server = ServerName::try_from(name.to_owned()).map_err(|_| {
            let text = format!("{name:?} is neither a DNS name nor an IP address");
            HandshakeError::new(Cause::WrongName, text)
        })?;
        let connect = TlsConnector::from(self.0.config()).connect(server, io);
        let connected = timeout(HANDSHAKE_WITHIN, connect).await;
        let connected = connected.map_err(|_| HandshakeError::stalled())?;
        let mut stream = connected.map_err(|error| self.failure(&error))?;
        // In TLS 1.3 the refusal of our certificate arrives after the handshake, in place of the first data.
        if self.0.protocol == Protocol::Grpc
            && let Ok(Err(error)) = timeout(FIRST_FRAME_WITHIN, stream.fill_buf()).await
        {
            return Err(self.failure(&error));
        }
        let chain = stream.get_ref().1.peer_certificates();
        let certificate = Certificate::presented(chain);
        let certificate = certificate.expect("the verifier has parsed it");
        Ok((Box::new(stream), certificate))
    }

    /// An alert does not say what is wrong with our certificate, so its known flaws are added.
    fn failure(&self, error: &std::io::Error) -> HandshakeError {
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
    material: &Material,
) -> Result<ClientConfig, LoadError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Verifier::new(settings, material)?);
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
