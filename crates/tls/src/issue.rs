//! A small certificate authority, for sites without their own. Keys are ECDSA P-256.

use crate::certificate::{Certificate, TIME_MS_MAX};
use crate::error::LoadError;
use crate::files::{PemFile, certified};
use crate::settings::{NODE_NAME_DEFAULT, is_host, node_name};
use ordo_wire::file::stage;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use time::OffsetDateTime;

/// How far a new certificate's validity is backdated, for machines whose clocks are behind.
const BACKDATED: Duration = Duration::from_secs(3_600);
/// RFC 5280's limit on the length of a common name.
const NAME_CHARS_MAX: usize = 64;

/// The reasons why a certificate cannot be issued.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// A name, a host or the validity period is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The CA's files cannot be used.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// Generating the key or signing the certificate failed.
    #[error("cannot make the certificate: {0}")]
    Sign(#[from] rcgen::Error),
}

/// The subject for which a certificate is issued.
#[derive(Clone, Debug)]
pub struct CertificateSubject {
    /// The subject's common name.
    pub name: String,
    /// The subject's DNS names and IP addresses. If there are any, the certificate is valid for a server as well as for
    /// a client.
    pub hosts: Vec<String>,
}

impl CertificateSubject {
    /// Creates the subject for a client whose identity is `cert:NAME`.
    #[must_use]
    pub fn client(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            hosts: Vec::new(),
        }
    }

    /// Creates the subject for a node that clients reach at `hosts`. The subject also gets the node's default name,
    /// which other nodes check on the peer port.
    #[must_use]
    pub fn node(node_id: u64, hosts: &[impl AsRef<str>]) -> Self {
        let name = node_name(NODE_NAME_DEFAULT, node_id);
        let hosts = hosts.iter().map(|host| host.as_ref().to_owned());
        Self {
            hosts: std::iter::once(name.clone()).chain(hosts).collect(),
            name,
        }
    }
}

/// Returns a validity period that begins shortly before now, and ends `duration` from now.
#[must_use]
pub fn valid_for(duration: Duration) -> Range<SystemTime> {
    let now = SystemTime::now();
    // Cap the duration so that the sum cannot overflow. A period that long is refused later, when the certificate is
    // issued.
    now - BACKDATED..now + duration.min(Duration::from_millis(TIME_MS_MAX))
}

/// A newly issued certificate and its private key.
pub struct IssuedCertificate {
    /// The certificate, in PEM.
    pub certificate_pem: String,
    /// The certificate's private key, in PEM.
    pub key_pem: String,
    /// The parsed fields of the certificate.
    pub certificate: Certificate,
}

impl IssuedCertificate {
    fn new(certificate: &rcgen::Certificate, key: &KeyPair) -> Self {
        Self {
            certificate_pem: certificate.pem(),
            key_pem: key.serialize_pem(),
            certificate: Certificate::parse(certificate.der()).expect("rcgen writes valid DER"),
        }
    }

    /// Makes a self-signed certificate, which the other end has to pin.
    ///
    /// # Errors
    /// A name or a host is invalid.
    pub fn self_signed(
        subject: &CertificateSubject,
        validity: Range<SystemTime>,
    ) -> Result<Self, IssueError> {
        let key = KeyPair::generate()?;
        Ok(Self::new(
            &leaf(subject, validity)?.self_signed(&key)?,
            &key,
        ))
    }

    /// Writes `STEM.crt`, and `STEM.key` with mode 0600, into `directory`. Each file is replaced atomically.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, directory: &Path, stem: &str) -> io::Result<()> {
        let key_name = format!("{stem}.key");
        let certificate_name = format!("{stem}.crt");
        // Write both before renaming either, so that a failed write leaves a matching pair.
        let key = stage(directory, &key_name, self.key_pem.as_bytes(), 0o600)?;
        let certificate = stage(
            directory,
            &certificate_name,
            self.certificate_pem.as_bytes(),
            0o644,
        )?;
        key.persist(directory.join(key_name))?;
        certificate.persist(directory.join(certificate_name))?;
        Ok(())
    }
}

/// A certificate authority with its private key, which can issue certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA's own certificate.
    pub certificate: Certificate,
}

impl Authority {
    /// Creates a CA, and returns it with its certificate and key. The CA's name gets a random suffix, because OpenSSL
    /// confuses CAs of the same name in one bundle.
    ///
    /// # Errors
    /// The name is invalid.
    pub fn create(
        name: &str,
        validity: Range<SystemTime>,
    ) -> Result<(Self, IssuedCertificate), IssueError> {
        let key = KeyPair::generate()?;
        let mut params = params(name, Vec::new(), validity)?;
        let suffix = hex::encode(&params.key_identifier(&key)[..4]);
        let names = &mut params.distinguished_name;
        names.push(DnType::OrganizationalUnitName, suffix);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let issued = IssuedCertificate::new(&params.self_signed(&key)?, &key);
        let authority = Self {
            issuer: Issuer::new(params, key),
            certificate: issued.certificate.clone(),
        };
        Ok((authority, issued))
    }

    /// Loads a CA from the first certificate in the file `certificate` and the PKCS #8 key in the file `key`.
    ///
    /// # Errors
    /// A file cannot be used, or the certificate has expired or is not that of a CA.
    pub fn open(certificate: &Path, key: &Path) -> Result<Self, IssueError> {
        let file = PemFile::read("ca", certificate)?;
        let key = PemFile::read("key", key)?;
        let (chain, certificate) = certified(&file, &key)?;
        if !certificate.is_ca {
            return Err(file.error("is not the certificate of a CA").into());
        }
        let pair = KeyPair::from_pem(&key.text);
        let pair =
            pair.map_err(|_| key.error("is not a PKCS #8 key; convert it with `openssl pkey`"))?;
        Ok(Self {
            issuer: Issuer::from_ca_cert_der(&chain.cert[0], pair)?,
            certificate,
        })
    }

    /// Generates a key for `subject`, and issues a certificate for that key.
    ///
    /// # Errors
    /// A name or a host is invalid.
    pub fn issue(
        &self,
        subject: &CertificateSubject,
        validity: Range<SystemTime>,
    ) -> Result<IssuedCertificate, IssueError> {
        let key = KeyPair::generate()?;
        let mut params = leaf(subject, validity)?;
        params.use_authority_key_identifier_extension = true;
        Ok(IssuedCertificate::new(
            &params.signed_by(&key, &self.issuer)?,
            &key,
        ))
    }
}

fn leaf(
    subject: &CertificateSubject,
    validity: Range<SystemTime>,
) -> Result<CertificateParams, IssueError> {
    if let Some(host) = subject.hosts.iter().find(|host| !is_host(host)) {
        return Err(IssueError::Invalid(format!(
            "the host {host:?} is invalid; allowed: a DNS name or an IP address, without a port"
        )));
    }
    let mut params = params(&subject.name, subject.hosts.clone(), validity)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if !subject.hosts.is_empty() {
        params.insert_extended_key_usage(ExtendedKeyUsagePurpose::ServerAuth);
    }
    Ok(params)
}

fn params(
    name: &str,
    hosts: Vec<String>,
    validity: Range<SystemTime>,
) -> Result<CertificateParams, IssueError> {
    if !(1..=NAME_CHARS_MAX).contains(&name.chars().count()) || name.contains(char::is_control) {
        return Err(IssueError::Invalid(format!(
            "the name {name:?} is invalid; allowed: 1 to {NAME_CHARS_MAX} printable characters"
        )));
    }
    let possible = UNIX_EPOCH..=UNIX_EPOCH + Duration::from_millis(TIME_MS_MAX);
    if validity.is_empty()
        || !possible.contains(&validity.start)
        || !possible.contains(&validity.end)
    {
        let text =
            "the validity period is invalid; allowed: a period between the years 1970 and 9999";
        return Err(IssueError::Invalid(text.to_owned()));
    }
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = OffsetDateTime::from(validity.start);
    params.not_after = OffsetDateTime::from(validity.end);
    Ok(params)
}
