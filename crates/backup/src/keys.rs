//! The keys that encrypt a repository: age's hybrid post-quantum recipients and identities.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use age::pq;
use age::secrecy::ExposeSecret;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::{Error, Result};
use crate::limits::{RECIPIENTS_MAX, SETTINGS_FILE_BYTES_MAX};

const RECIPIENT_PREFIX: &str = "age1pq1";
const IDENTITY_PREFIX: &str = "AGE-SECRET-KEY-";

/// The public keys for which backup files and the archived log are encrypted, each with its fingerprint. The default is
/// empty, and encrypts nothing.
#[derive(Clone, Default)]
pub struct Recipients(Arc<Vec<(String, pq::Recipient)>>);

/// The private keys that decrypt backup files and the archived log, each with its fingerprint. The default is empty.
#[derive(Clone, Default)]
pub struct Identities(Arc<Vec<(String, pq::Identity)>>);

/// A new pair of keys.
pub struct GeneratedKey {
    /// The private key, as a line of an identity file.
    pub identity: String,
    /// The public key.
    pub recipient: String,
    /// The short identifier of the key pair, as shown in manifests and error messages.
    pub fingerprint: String,
}

/// Generates a pair of keys.
pub fn generate_key() -> GeneratedKey {
    let identity = pq::Identity::generate();
    let recipient = identity.to_public();
    GeneratedKey {
        identity: identity.to_string().expose_secret().to_owned(),
        recipient: recipient.to_string(),
        fingerprint: fingerprint(&recipient),
    }
}

impl Recipients {
    /// Parses public keys. Order and duplicates are ignored.
    pub fn parse(keys: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self> {
        let mut parsed = Vec::new();
        for (place, key) in keys.into_iter().enumerate() {
            // Never quote the text in the error: it may be a private key given by mistake.
            let key = recipient(key.as_ref().trim())
                .map_err(|what| Error::Invalid(format!("recipient {} {what}", place + 1)))?;
            parsed.push((fingerprint(&key), key));
        }
        parsed.sort_by(|a, b| a.0.cmp(&b.0));
        parsed.dedup_by(|a, b| a.0 == b.0);
        if parsed.len() > RECIPIENTS_MAX {
            return Err(Error::Invalid(format!(
                "there are {} recipients; the limit is {RECIPIENTS_MAX}",
                parsed.len()
            )));
        }
        Ok(Self(Arc::new(parsed)))
    }

    /// Reads a file of public keys, one per line. The file must have at least one key. Lines that begin with `#` are
    /// comments.
    pub fn read(path: &Path) -> Result<Self> {
        let text = read_settings("recipients file", path)?;
        let invalid = |what| Error::Invalid(format!("the recipients file {path:?}: {what}"));
        match Self::parse(lines(&text).map(|(_, line)| line)) {
            Ok(recipients) if recipients.is_empty() => Err(invalid("it has no key".to_owned())),
            parsed => parsed.map_err(|error| invalid(error.to_string())),
        }
    }

    /// Returns true if there are no keys, so that nothing is encrypted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys' fingerprints, in ascending order.
    pub fn fingerprints(&self) -> Vec<String> {
        self.0.iter().map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &dyn age::Recipient> {
        self.0.iter().map(|(_, key)| key as &dyn age::Recipient)
    }
}

impl Identities {
    /// Parses the text of an identity file, which has one private key per line and at least one key. Lines that begin
    /// with `#` are comments.
    pub fn parse(text: &str) -> Result<Self> {
        let mut parsed = Vec::new();
        for (number, line) in lines(text) {
            let key: pq::Identity = line.parse().map_err(|_| {
                let what = if line.starts_with("age1") {
"is a public key, but reading needs the private key"
} else {
"is not a valid private key"
};
                Error::Invalid(format!(
                    "line {number} {what} ({IDENTITY_PREFIX}PQ-1...); use the file that `ordo backup keygen` wrote"
                ))
            })?;
            parsed.push((fingerprint(&key.to_public()), key));
        }
        if parsed.is_empty() {
            Err(Error::Invalid("it has no key".to_owned()))
        } else {
            Ok(Self(Arc::new(parsed)))
        }
    }

    /// Reads an identity file.
    pub fn read(path: &Path) -> Result<Self> {
        Self::parse(&read_settings("identity file", path)?)
            .map_err(|error| Error::Invalid(format!("the identity file {path:?}: {error}")))
    }

    /// Checks that one of the private keys can decrypt `object`, which is encrypted for the fingerprints in `needed`.
    /// An empty `needed` means that the object is not encrypted.
    pub(crate) fn check(&self, object: &str, needed: &[String]) -> Result<()> {
        if needed.is_empty() || self.0.iter().any(|(name, _)| needed.contains(name)) {
            return Ok(());
        }
        let object = object.to_owned();
        if self.0.is_empty() {
            return Err(Error::NoKey { object });
        }
        let given: Vec<&str> = self.0.iter().map(|(name, _)| name.as_str()).collect();
        Err(Error::WrongKey {
            object,
            needed: needed.join(" or "),
            given: given.join(" and "),
        })
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &dyn age::Identity> {
        self.0.iter().map(|(_, key)| key as &dyn age::Identity)
    }
}

impl fmt::Debug for Recipients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.fingerprints()).finish()
    }
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fingerprints = self.0.iter().map(|(name, _)| name);
        f.debug_list().entries(fingerprints).finish()
    }
}

/// Length of a fingerprint in hexadecimal digits.
pub(crate) const FINGERPRINT_BYTES: usize = 16;

/// Returns a short identifier for a public key. No security depends on it, so the hash need not be cryptographic.
fn fingerprint(key: &pq::Recipient) -> String {
    format!("{:016x}", xxh3_64(key.to_string().as_bytes()))
}

fn recipient(text: &str) -> Result<pq::Recipient, String> {
    text.parse().map_err(|_| match text {
        "" => "is empty".to_owned(),
        _ if text.starts_with(IDENTITY_PREFIX) => format!(
            "is a private key; use the public key ({RECIPIENT_PREFIX}...) that `ordo backup keygen` printed"
        ),
        _ if text.starts_with(RECIPIENT_PREFIX) => format!(
            "is incomplete or mistyped: it has {} characters, and a public key has 1,959",
            text.chars().count()
        ),
        _ => format!(
            "is not a post-quantum age public key ({RECIPIENT_PREFIX}...); create one with `ordo backup keygen`"
        ),
    })
}

/// Returns the lines that are neither empty nor comments, each with its 1-based line number.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Reads a small text file named by a setting, such as a key file. `kind` names the file in error messages.
pub(crate) fn read_settings(kind: &str, path: &Path) -> Result<String> {
    if path.to_string_lossy().starts_with(IDENTITY_PREFIX) {
        return Err(Error::Invalid(format!(
            "the name of the {kind} is a private key; pass the path of a file"
        )));
    }
    let read = || {
        let mut bytes = Vec::new();
        let mut file = File::open(path)?.take(SETTINGS_FILE_BYTES_MAX + 1);
        if file.read_to_end(&mut bytes)? as u64 > SETTINGS_FILE_BYTES_MAX {
            let what = format!("it is longer than {SETTINGS_FILE_BYTES_MAX} bytes");
            return Err(std::io::Error::other(what));
        }
        ordo_wire::text::decode(&bytes)
    };
    read().map_err(|error| Error::Invalid(format!("cannot read the {kind} {path:?}: {error}")))
}
