//! Reads and validates the PEM files of one end of a connection: certificate, private key and CAs.

use crate::certificate::{Certificate, date};
use crate::chain::{CertificateChain, REVERSED};
use crate::error::LoadError;
use crate::settings::Settings;
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum size of a PEM file, which is more than a bundle of all public CAs needs.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The unparsed contents of the certificate, key and CA files, which are compared to detect changes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PemContents {
    certificate: Option<PemFile>,
    key: Option<PemFile>,
    ca: Option<PemFile>,
}

/// The parsed and validated contents of the certificate, key and CA files.
pub(crate) struct TlsMaterial {
    /// This end's chain and private key in the form for rustls, and its parsed leaf certificate. `None` if this end has
    /// no certificate.
    pub(crate) own: Option<(Arc<CertifiedKey>, Certificate)>,
    pub(crate) roots: Option<Arc<RootCertStore>>,
    pub(crate) ca_expires_at_ms: Option<u64>,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PemFile {
    setting: &'static str,
    path: PathBuf,
    pub(crate) text: String,
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

pub(crate) fn now_ms() -> u64 {
    UnixTime::now().as_secs() * 1_000
}

impl Certificate {
    /// Reads all certificates of a PEM file. The result is never empty.
    ///
    /// # Errors
    /// The file cannot be read, or has no valid certificate.
    pub fn read(path: &Path) -> Result<Vec<Self>, LoadError> {
        let found = PemFile::read("certificate", path)?.certificates()?;
        Ok(found.into_iter().map(|(_, parsed)| parsed).collect())
    }

    /// Reads a file as [`read`](Self::read) does, and pairs each certificate with the reasons why a verifier may refuse
    /// it.
    ///
    /// # Errors
    /// The file cannot be read, or has no valid certificate.
    pub fn inspect(path: &Path) -> Result<Vec<(Self, Vec<String>)>, LoadError> {
        let found = PemFile::read("certificate", path)?.certificates()?;
        let warnings = CertificateChain::parse(found.iter().map(|(der, _)| &**der)).warnings();
        Ok(found
            .into_iter()
            .map(|(_, parsed)| parsed)
            .zip(warnings)
            .collect())
    }
}

impl PemContents {
    pub(crate) fn read(settings: &Settings) -> Result<Self, LoadError> {
        let read = |setting, path: &Option<PathBuf>| {
            let path = path.as_deref();
            path.map(|path| PemFile::read(setting, path)).transpose()
        };
        Ok(Self {
            certificate: read("certificate", &settings.certificate)?,
            key: read("key", &settings.key)?,
            ca: read("ca", &settings.ca)?,
        })
    }

    pub(crate) fn parse(&self) -> Result<TlsMaterial, LoadError> {
        let own = match (&self.certificate, &self.key) {
            (Some(certificate), Some(key)) => Some(certified(certificate, key)?),
            (Some(_), None) => return Err(LoadError::new("key", "a certificate needs its key")),
            (None, Some(_)) => {
                return Err(LoadError::new("certificate", "a key needs its certificate"));
            }
            (None, None) => None,
        };
        let (roots, ca_expires_at_ms) = self.ca.as_ref().map(roots).transpose()?.unzip();
        Ok(TlsMaterial {
            own,
            roots,
            ca_expires_at_ms,
        })
    }
}

impl PemFile {
    pub(crate) fn read(setting: &'static str, path: &Path) -> Result<Self, LoadError> {
        let mut file = Self {
            setting,
            path: path.to_owned(),
            text: String::new(),
        };
        let unreadable = |error| file.error(&format!("cannot be read: {error}"));
        let metadata = std::fs::metadata(path).map_err(unreadable)?;
        // Refuse pipes and devices, which could block forever and cannot be reread for a reload.
        if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
            return Err(file.error("is not a regular file of at most 4 MiB"));
        }
        let bytes = std::fs::read(path).map_err(unreadable)?;
        let binary = "is not PEM text; convert DER or PKCS #12 to PEM with openssl, or save the file as UTF-8";
        let text = ordo_wire::text::decode(&bytes).map_err(|_| file.error(binary))?;
        // Put each section on a new line. In concatenated files, a section may follow a byte order mark or an
        // unterminated line, and the parser would skip it.
        file.text = text.replace("-----BEGIN ", "\n-----BEGIN ");
        Ok(file)
    }

    pub(crate) fn error(&self, text: &str) -> LoadError {
        LoadError::new(self.setting, format!("{:?} {text}", self.path))
    }

    fn certificates(&self) -> Result<Vec<(CertificateDer<'static>, Certificate)>, LoadError> {
        let parse = |der: Result<CertificateDer<'static>, _>| {
            let der = der.map_err(|_| self.error("has a damaged or incomplete PEM section"))?;
            let parsed = Certificate::parse(&der);
            let parsed = parsed.ok_or_else(|| self.error("has an invalid X.509 certificate"))?;
            Ok((der, parsed))
        };
        let found = CertificateDer::pem_slice_iter(self.text.as_bytes()).map(parse);
        match found.collect::<Result<Vec<_>, LoadError>>()? {
            found if found.is_empty() => Err(self.error("contains no PEM certificate")),
            found => Ok(found),
        }
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, LoadError> {
        if self.text.contains("ENCRYPTED PRIVATE KEY") || self.text.contains("4,ENCRYPTED") {
            return Err(self.error("is encrypted; decrypt it with `openssl pkey`"));
        }
        // Discard the parser's error, which might quote the private key.
        let key = PrivateKeyDer::from_pem_slice(self.text.as_bytes());
        key.map_err(|_| self.error("contains no complete PEM private key"))
    }
}

pub(crate) fn certified(
    certificate: &PemFile,
    key: &PemFile,
) -> Result<(Arc<CertifiedKey>, Certificate), LoadError> {
    let (chain, mut parsed): (Vec<_>, Vec<_>) = certificate.certificates()?.into_iter().unzip();
    let signer = provider().key_provider.load_private_key(key.key()?);
    let supported = "is not a supported key: RSA of 2,048 to 8,192 bits, ECDSA P-256, P-384 or P-521, or Ed25519";
    let signer = signer.map_err(|_| key.error(supported))?;
    // Match the key to the certificate here, because `CertifiedKey::keys_match` cannot parse X.509 v1.
    let found = CertificateChain::parse(chain.iter().map(|der| &**der));
    let position = signer.public_key().and_then(|key| found.position_of(&key));
    if position.is_some_and(|position| position > 0) {
        return Err(certificate.error(REVERSED));
    }
    let own = parsed.swap_remove(0);
    let now = now_ms();
    if now > own.not_after_ms {
        return Err(certificate.error(&format!("expired at {}", date(own.not_after_ms))));
    }
    if now < own.not_before_ms {
        let from = date(own.not_before_ms);
        return Err(certificate.error(&format!("is not valid before {from}; check the clock")));
    }
    if position.is_none() {
        return Err(key.error(&format!(
            "does not match the first certificate in {:?}",
            certificate.path
        )));
    }
    Ok((Arc::new(CertifiedKey::new(chain, signer)), own))
}

/// Parses a CA file. Returns the trusted CAs, and the Unix time in milliseconds at which the first of them expires. CAs
/// that have already expired are left out.
fn roots(file: &PemFile) -> Result<(Arc<RootCertStore>, u64), LoadError> {
    let mut roots = RootCertStore::empty();
    let mut expires_at_ms = u64::MAX;
    let now = now_ms();
    for (der, parsed) in file.certificates()? {
        if parsed.not_after_ms >= now {
            expires_at_ms = expires_at_ms.min(parsed.not_after_ms);
            let added = roots.add(der);
            added.map_err(|error| file.error(&format!("has an unusable certificate: {error}")))?;
        }
    }
    if roots.is_empty() {
        Err(file.error("contains only expired certificates"))
    } else {
        Ok((Arc::new(roots), expires_at_ms))
    }
}
