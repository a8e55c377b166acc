//! The server side of a TLS handshake.

use crate::certificate::Certificate;
use crate::chain::CertificatePurpose;
use crate::connector::FilesOnDisk;
use crate::error::{HandshakeError, HandshakeFailureCause, LoadError};
use crate::files::{TlsMaterial, provider};
use crate::reload::{FileStatus, Reload, ReloadableConfig};
use crate::settings::{Mode, Protocol, Settings};
use crate::verifier::CertificateVerifier;
use crate::{HANDSHAKE_TIMEOUT, Io};
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

/// The first byte of every TLS connection. No HTTP or MLLP connection begins with this byte.
const HANDSHAKE_RECORD: u8 = 0x16;
/// Maximum time for which a refused client's input is drained before its connection is closed. Closing a socket with
/// unread data resets the connection, and the client might then never read why it was refused.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES: u64 = 256 * 1024;
/// The text that is sent to a client that speaks plaintext on a TLS port.
pub const NEEDS_TLS: &str = "this port requires TLS";

/// Accepts TLS on one listener.
pub struct Acceptor(ReloadableConfig<ServerConfig>);

/// The security of an accepted connection: whether the client used TLS, and with which certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptedSecurity {
    /// True if the connection uses TLS, and false for plaintext.
    pub is_tls: bool,
    /// The client's verified certificate, if the client presented one.
    pub certificate: Option<Arc<Certificate>>,
}

impl Acceptor {
    /// Creates an acceptor from the files that `settings` names. A listener whose mode is [`Mode::Off`] needs no
    /// acceptor.
    ///
    /// # Errors
    /// A file is missing or cannot be used.
    pub fn new(settings: Settings, protocol: Protocol) -> Result<Self, LoadError> {
        ReloadableConfig::new(
            settings,
            protocol,
            CertificatePurpose::Server,
            server_config,
        )
        .map(Self)
    }

    /// Returns the settings with which the acceptor was created.
    #[must_use]
    pub const fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// Reloads like [`Reload::reload`], but from file contents that a connector for the same files has already read. An
    /// `Err` keeps the current files in use, and appears in the status.
    pub fn load(&self, files: Result<&FilesOnDisk, &LoadError>) -> bool {
        self.0.load(files.map(|files| &files.contents))
    }

    /// Performs the handshake, within [`HANDSHAKE_TIMEOUT`]. Do not await this in the loop that accepts connections,
    /// where a slow client would block the others.
    ///
    /// In [`Mode::Optional`] the first byte distinguishes TLS from plaintext. There is no timeout for that byte,
    /// because plaintext clients may stay idle, so the caller must limit idle connections.
    ///
    /// # Errors
    /// The handshake failed.
    pub async fn accept(
        &self,
        io: impl Io,
    ) -> Result<(Box<dyn Io>, AcceptedSecurity), HandshakeError> {
        // A one-byte buffer is enough to peek at the first byte, and later reads bypass it once it is empty.
        let mut io = BufReader::with_capacity(1, io);
        if self.settings().mode != Mode::Required && !begins_tls(&mut io).await? {
            return Ok((Box::new(io), AcceptedSecurity::default()));
        }
        let handshake = timeout(HANDSHAKE_TIMEOUT, self.handshake(io)).await;
        handshake.unwrap_or_else(|_| Err(HandshakeError::stalled()))
    }

    async fn handshake(
        &self,
        mut io: BufReader<impl Io>,
    ) -> Result<(Box<dyn Io>, AcceptedSecurity), HandshakeError> {
        if !begins_tls(&mut io).await? {
            close_with(io, &plaintext_refusal(self.0.protocol)).await;
            let text = "the client sent plaintext to a TLS port";
            return Err(HandshakeError::new(HandshakeFailureCause::Plaintext, text));
        }
        let accept = TlsAcceptor::from(self.0.config()).accept(io);
        match accept.into_fallible().await {
            Ok(stream) => {
                let chain = stream.get_ref().1.peer_certificates();
                let certificate = Certificate::presented(chain);
                let session = AcceptedSecurity {
                    is_tls: true,
                    certificate: certificate.map(Arc::new),
                };
                Ok((Box::new(stream), session))
            }
            Err((error, io)) => {
                close_with(io, &[]).await;
                Err(HandshakeError::of_io(&error))
            }
        }
    }
}

impl Reload for Acceptor {
    fn reload(&self) -> bool {
        self.0.reload()
    }

    fn status(&self) -> FileStatus {
        self.0.status()
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Acceptor").field(self.settings()).finish()
    }
}

pub(crate) fn server_config(
    settings: &Settings,
    protocol: Protocol,
    material: &TlsMaterial,
) -> Result<ServerConfig, LoadError> {
    let Some((own, _)) = &material.own else {
        let text = "a TLS listener needs a certificate and its key";
        return Err(LoadError::new("certificate", text));
    };
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions");
    let builder = match settings.client_certificate {
        Mode::Off => builder.with_no_client_auth(),
        _ => builder.with_client_cert_verifier(CertificateVerifier::new(settings, material)?),
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(own))));
    config.alpn_protocols = protocol.alpn();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

async fn begins_tls(io: &mut BufReader<impl Io>) -> Result<bool, HandshakeError> {
    match io.fill_buf().await {
        Ok([first, ..]) => Ok(*first == HANDSHAKE_RECORD),
        _ => {
            let text = "the client closed the connection without sending anything";
            Err(HandshakeError::new(HandshakeFailureCause::Probe, text))
        }
    }
}

/// Returns the bytes that tell a plaintext client, in the client's own protocol, that TLS is required. For MLLP there
/// are none, because any reply could be mistaken for a verdict on the message.
fn plaintext_refusal(protocol: Protocol) -> Vec<u8> {
    match protocol {
        // RFC 9113: an empty SETTINGS frame, then GOAWAY with INADEQUATE_SECURITY and the text as debug data.
        Protocol::Grpc => [
            &[0, 0, 0, 0x4, 0, 0, 0, 0, 0][..],
            &[0, 0, 8 + NEEDS_TLS.len() as u8, 0x7, 0, 0, 0, 0, 0],
            &[0, 0, 0, 0, 0, 0, 0, 0xc],
            NEEDS_TLS.as_bytes(),
        ]
        .concat(),
        Protocol::Http => {
            format!("HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\n{NEEDS_TLS}\n")
                .into_bytes()
        }
        Protocol::Mllp => Vec::new(),
    }
}

async fn close_with(mut io: impl Io, last_bytes: &[u8]) {
    let close = async {
        io.write_all(last_bytes).await?;
        io.shutdown().await?;
        tokio::io::copy(&mut io.take(LINGER_BYTES), &mut tokio::io::sink()).await
    };
    // The connection is closed whether or not the write and the drain succeed.
    let _ = timeout(LINGER, close).await;
}
