//! Clusters with TLS and roles, and TLS connections to single ports.
//!
//! The files are in the nodes' directory, under the names that `ordo cert init` gives them. The first admin is `cert:admin`.

use crate::{Node, Nodes, PATIENCE, get_over};
use anyhow::Result;
use ordo_client::Credentials;
use ordo_tls::issue::{Authority, CertificateSubject, valid_for};
use ordo_tls::{Certificate, Connector, HandshakeError, Io, Protocol, Settings};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// One day.
pub const DAY: Duration = Duration::from_secs(86_400);

impl Node {
    /// Appends tables to its configuration.
    ///
    /// # Errors
    /// When the file can't be written.
    pub fn configure_more(&self, toml: &str) -> Result<()> {
        let mut file = std::fs::File::options().append(true).open(&self.config)?;
        Ok(file.write_all(toml.as_bytes())?)
    }
}

impl Nodes {
    /// Starts a cluster of `count` nodes that requires TLS and roles.
    ///
    /// # Errors
    /// When the nodes can't be started or do not form a cluster.
    pub async fn secure(count: usize) -> Result<Self> {
        let mut nodes = Self::configure(count, "")?;
        nodes.create_certificates()?;
        nodes.start_secure().await?;
        Ok(nodes)
    }

    /// Like [`Nodes::secure`], for configured nodes whose certificates exist.
    ///
    /// # Errors
    /// See [`Nodes::secure`].
    pub async fn start_secure(&mut self) -> Result<()> {
        self.configure_security()?;
        self.use_admin_certificate();
        self.form().await
    }

    /// Creates a CA that is valid for 400 days, and the certificates of the nodes and the admin.
    ///
    /// # Errors
    /// When a file can't be written.
    pub fn create_certificates(&self) -> Result<()> {
        let (authority, ca) = Authority::create("Test CA", valid_for(400 * DAY))?;
        ca.write(self.directory(), "ca")?;
        self.issue_certificates(&authority, self.directory())
            .map(drop)
    }

    /// Writes new certificates for the nodes and the admin into `directory`, and returns those of the nodes.
    ///
    /// # Errors
    /// When a file can't be written.
    pub fn issue_certificates(
        &self,
        authority: &Authority,
        directory: &Path,
    ) -> Result<Vec<Certificate>> {
        let issue = |subject: CertificateSubject, stem: &str| -> Result<Certificate> {
            let issued = authority.issue(&subject, valid_for(100 * DAY))?;
            issued.write(directory, stem)?;
            Ok(issued.certificate)
        };
        issue(CertificateSubject::client("admin"), "admin")?;
        let of_node = |node: &Node| {
            issue(
                CertificateSubject::node(node.id, &["127.0.0.1", "localhost"]),
                &format!("node-{}", node.id),
            )
        };
        self.nodes.iter().map(of_node).collect()
    }

    /// Reads the CA.
    ///
    /// # Errors
    /// When its files are unusable.
    pub fn authority(&self) -> Result<Authority> {
        let file = |name| self.directory().join(name);
        Ok(Authority::open(&file("ca.crt"), &file("ca.key"))?)
    }

    /// Makes the nodes require TLS and roles from their next start on.
    ///
    /// # Errors
    /// When a configuration can't be written.
    pub fn configure_security(&self) -> Result<()> {
        for node in &self.nodes {
            let own = self.directory().join(format!("node-{}", node.id));
            node.configure_more(&format!(
                "[tls]\ncertificate = {:?}\nkey = {:?}\nca = {:?}\n\
                 [access]\nmode = \"required\"\nadmin_certificate_name = \"admin\"\n",
                own.with_extension("crt"),
                own.with_extension("key"),
                self.directory().join("ca.crt"),
            ))?;
        }
        Ok(())
    }

    /// Makes the test's clients and commands use TLS and the admin's certificate.
    pub fn use_admin_certificate(&mut self) {
        let [ca, certificate, key] =
            ["ca.crt", "admin.crt", "admin.key"].map(|name| self.directory().join(name));
        self.credentials = Credentials::new().ca(&ca).certificate(&certificate, &key);
        self.credential_variables = vec![
            ("ORDO_CA", ca),
            ("ORDO_CERT", certificate),
            ("ORDO_KEY_FILE", key),
        ];
    }

    /// Credentials with the token in the file `NAME.token`.
    #[must_use]
    pub fn token(&self, name: &str) -> Credentials {
        let credentials = Credentials::new().ca(self.directory().join("ca.crt"));
        credentials.token_file(self.directory().join(format!("{name}.token")))
    }

    /// Fetches a page over TLS from a port whose certificate the CA has signed.
    ///
    /// # Errors
    /// When nobody answers, or the handshake fails.
    pub async fn get(&self, address: SocketAddr, path: &str) -> Result<String> {
        let settings = Settings {
            ca: Some(self.directory().join("ca.crt")),
            ..Settings::default()
        };
        get_over(connect(address, settings, Protocol::Http).await?, path).await
    }

    /// Sums the samples of a node's metric that have all of `labels`, such as `port="peer"`.
    ///
    /// # Panics
    /// When the node does not serve its metrics.
    pub async fn metric(&self, place: usize, name: &str, labels: &[&str]) -> f64 {
        let page = self.get(self.nodes[place].http, "/metrics").await;
        let page = page.expect("the node serves its metrics");
        let samples = page
            .lines()
            .filter_map(|line| line.strip_prefix(name)?.rsplit_once(' '));
        samples
            .filter(|(has, _)| {
                has.starts_with('{') && labels.iter().all(|label| has.contains(label))
            })
            .map(|(_, value)| value.parse::<f64>().expect("a sample is a number"))
            .sum()
    }
}

async fn connect(
    address: SocketAddr,
    settings: Settings,
    protocol: Protocol,
) -> Result<Box<dyn Io>> {
    let connector = Connector::new(settings, protocol)?;
    let stream = TcpStream::connect(address).await?;
    Ok(connector
        .connect(stream, &address.ip().to_string())
        .await?
        .0)
}

/// Connects to a gRPC port with the certificate `STEM.crt`, and waits for the node's first byte: in TLS 1.3 a refusal of
/// the certificate arrives only then.
///
/// # Errors
/// A [`HandshakeError`] when either end refuses the other.
pub async fn handshake(address: SocketAddr, ca: &Path, stem: &Path) -> Result<()> {
    let settings = Settings {
        ca: Some(ca.to_owned()),
        certificate: Some(stem.with_extension("crt")),
        key: Some(stem.with_extension("key")),
        ..Settings::default()
    };
    let mut stream = connect(address, settings, Protocol::Grpc).await?;
    match tokio::time::timeout(PATIENCE, stream.read_u8()).await? {
        Ok(_) => Ok(()),
        Err(error) => Err(HandshakeError::find_in(&error).map_or_else(|| error.into(), Into::into)),
    }
}
