//! The secret of a bearer token, as clients and nodes hold it.

use ordo_core::access::TokenHash;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

/// The metadata that carries it, after [`SCHEME`].
pub const METADATA: &str = "authorization";
/// The metadata with the token that a client has replaced, in the same form. It grants nothing, and only keeps the client's
/// worker, consumer and session ids in the namespace of that token's identity.
pub const FIRST_METADATA: &str = "ordo-first-authorization";
/// The authentication scheme, with its separator.
pub const SCHEME: &str = "Bearer ";
/// Lengths of a secret. Those that Ordo makes have 69 characters; the first admin's may come from another tool.
const LENGTHS: std::ops::RangeInclusive<usize> = 32..=256;
/// Longest JSON Web Token. Microsoft Entra ID lists up to 200 groups, which leaves over 100 bytes for each name.
pub const JWT_BYTES_MAX: usize = 32 * 1024;
/// Limit on the headers of a request that may carry a token. One that is somewhat too long still gets a clear error.
pub const REQUEST_HEAD_BYTES_MAX: usize = JWT_BYTES_MAX + 16 * 1024;
/// What the secrets that Ordo makes begin with, before 64 hexadecimal digits.
const PREFIX: &str = "ordo_";
/// More than the longest secret takes in any encoding.
const FILE_BYTES_MAX: u64 = 5 * JWT_BYTES_MAX as u64;

/// A token's secret. It has no `Display`, and its `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

/// A secret is malformed or cannot be read. The text never contains it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretError(String);

impl Secret {
    /// Makes a secret from random bytes. Its prefix lets secret scanners find it.
    #[must_use]
    pub fn from_random(bytes: [u8; 32]) -> Self {
        let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        Self(format!("{PREFIX}{digits}"))
    }

    /// Reads a file that holds nothing but the secret and white space.
    ///
    /// # Errors
    /// The file cannot be read, or holds something else.
    pub fn read(path: &Path) -> Result<Self, SecretError> {
        use std::io::Read as _;
        let failed = |text: &dyn fmt::Display| SecretError(format!("{path:?}: {text}"));
        let mut bytes = Vec::new();
        let file = std::fs::File::open(path);
        let read = file.and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(|error| failed(&error))?;
        let text = crate::text::decode(&bytes).map_err(|_| failed(&"the file is not text"))?;
        text.parse().map_err(|error| failed(&error))
    }

    /// The secret itself.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// What the cluster stores of it.
    #[must_use]
    pub fn hash(&self) -> TokenHash {
        TokenHash::of(self.0.as_bytes())
    }
}

/// Returns true if a token has the form of a signed JSON Web Token: three parts, of which the first encodes an object.
#[must_use]
pub fn is_jwt(token: &[u8]) -> bool {
    token.starts_with(b"ey") && token.split(|byte| *byte == b'.').count() == 3
}

/// Returns true if a text contains a secret of the form that Ordo makes.
pub(crate) fn contains_secret(text: &str) -> bool {
    let digits = |rest: &str| rest.bytes().take_while(u8::is_ascii_hexdigit).count();
    text.split(PREFIX).skip(1).any(|rest| digits(rest) >= 64)
}

impl FromStr for Secret {
    type Err = SecretError;

    fn from_str(text: &str) -> Result<Self, SecretError> {
        let text = text.trim();
        let (min, max) = if is_jwt(text.as_bytes()) {
            (*LENGTHS.start(), JWT_BYTES_MAX)
        } else {
            LENGTHS.into_inner()
        };
        let problem = if !(min..=max).contains(&text.len()) {
            format!("the token has {} characters", text.len())
        } else if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            "the token contains white space or special characters".to_owned()
        } else {
            return Ok(Self(text.to_owned()));
        };
        Err(SecretError(format!(
            "{problem}; allowed: one line of {min} to {max} printable ASCII characters"
        )))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl fmt::Display for SecretError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for SecretError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_json_web_token_may_be_long() {
        let jwt = |length: usize| format!("eyJ.{}.c", "b".repeat(length - 6));
        assert!(jwt(JWT_BYTES_MAX).parse::<Secret>().is_ok());
        let error = jwt(JWT_BYTES_MAX + 1).parse::<Secret>().expect_err("long");
        assert!(error.to_string().contains("32 to 32768"), "{error}");
        assert!("b".repeat(257).parse::<Secret>().is_err());
    }

    #[test]
    fn a_secret_is_trimmed_and_never_shown() {
        let secret = Secret::from_random([0xab; 32]);
        assert_eq!(
            format!(" {}\r\n", secret.expose()).parse(),
            Ok(secret.clone())
        );
        assert_eq!(format!("{secret:?}"), "Secret(..)");
        for text in ["abab", &format!("{0} {0}", secret.expose())] {
            let error = text.parse::<Secret>().expect_err("it is malformed");
            assert!(!error.to_string().contains("abab"), "{error}");
        }
    }
}
