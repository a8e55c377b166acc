//! The location of a repository.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use crate::error::Error;

/// A directory, or `s3://bucket/prefix`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A directory in the local file system.
    Directory(PathBuf),
    /// A bucket.
    S3 {
        /// The bucket's name.
        bucket: String,
        /// The key prefix in the bucket, without leading or trailing slashes; may be empty.
        prefix: String,
    },
}

impl FromStr for Location {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let invalid = |what: &str| {
            Error::Invalid(format!(
                "the location {what}; expected a directory or s3://bucket/prefix"
            ))
        };
        if text.trim().is_empty() {
            return Err(invalid("is empty"));
        }
        let Some(rest) = text.strip_prefix("s3://") else {
            // A mistyped URL must not become a local directory.
            return match text.split_once(":/") {
                Some((scheme, _)) if !scheme.contains('/') => {
                    Err(invalid(&format!("begins with {:?}", format!("{scheme}:"))))
                }
                _ => Ok(Self::Directory(text.into())),
            };
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if rest.contains('@') {
            return Err(invalid("contains @, but credentials do not belong in it"));
        }
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
        if !bucket.starts_with(|c: char| c.is_ascii_alphanumeric())
            || !bucket.chars().all(is_allowed)
        {
            return Err(invalid(&format!("has the invalid bucket name {bucket:?}")));
        }
        let prefix = object_store::path::Path::parse(prefix)
            .map_err(|_| invalid(&format!("has the invalid prefix {prefix:?}")))?;
        Ok(Self::S3 {
            bucket: bucket.to_owned(),
            prefix: prefix.to_string(),
        })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => write!(f, "{}", path.display()),
            Self::S3 { bucket, prefix } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            Self::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}
