//! Handshakes over in-memory streams, and the files that they are configured from.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod files;
mod foreign;
mod handshakes;

use ordo_tls::issue::{Authority, CertificateSubject, IssuedCertificate, valid_for};
use ordo_tls::{
    AcceptedSecurity, Acceptor, Certificate, Connector, HandshakeError, Io, Mode, Protocol,
    Settings,
};
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

const DAY: Duration = Duration::from_secs(24 * 3_600);
const HOST: &str = "lab.example";

type Ended<T> = Result<(Box<dyn Io>, T), HandshakeError>;

/// A CA, with its files in a directory.
struct Site {
    directory: TempDir,
    authority: Authority,
    ca: IssuedCertificate,
}

impl Site {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (authority, ca) = Authority::create("Test CA", valid_for(10 * DAY)).unwrap();
        ca.write(directory.path(), "ca").unwrap();
        Self {
            directory,
            authority,
            ca,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A certificate of node 1 at [`HOST`], for either end.
    fn issue(&self, validity: Range<SystemTime>) -> IssuedCertificate {
        self.authority.issue(&subject(), validity).unwrap()
    }

    /// Writes `issued`, and returns settings that present it and trust this CA.
    fn presenting(&self, stem: &str, issued: &IssuedCertificate) -> Settings {
        issued.write(self.directory.path(), stem).unwrap();
        Settings {
            mode: Mode::Required,
            certificate: Some(self.path(&format!("{stem}.crt"))),
            key: Some(self.path(&format!("{stem}.key"))),
            ca: Some(self.path("ca.crt")),
            client_certificate: Mode::Required,
            ..Settings::default()
        }
    }

    fn settings(&self, stem: &str) -> Settings {
        self.presenting(stem, &self.issue(valid_for(DAY)))
    }
}

fn subject() -> CertificateSubject {
    CertificateSubject::node(1, &[HOST, "::1"])
}

fn past() -> Range<SystemTime> {
    SystemTime::now() - 2 * DAY..SystemTime::now() - DAY
}

fn future() -> Range<SystemTime> {
    SystemTime::now() + DAY..SystemTime::now() + 2 * DAY
}

fn acceptor(settings: Settings) -> Acceptor {
    Acceptor::new(settings, Protocol::Grpc).unwrap()
}

fn connector(settings: Settings) -> Connector {
    Connector::new(settings, Protocol::Grpc).unwrap()
}

fn pipe() -> (DuplexStream, DuplexStream) {
    duplex(64 * 1024)
}

async fn handshake(
    server: &Acceptor,
    client: &Connector,
    name: &str,
) -> (Ended<AcceptedSecurity>, Ended<Certificate>) {
    let (near, far) = pipe();
    tokio::join!(server.accept(near), client.connect(far, name))
}

fn failure<T>(ended: Ended<T>) -> HandshakeError {
    ended.map(drop).unwrap_err()
}

async fn assert_carries(from: &mut impl Io, to: &mut impl Io) {
    from.write_all(b"ping").await.unwrap();
    from.flush().await.unwrap();
    let mut read = [0; 4];
    to.read_exact(&mut read).await.unwrap();
    assert_eq!(&read, b"ping");
}
