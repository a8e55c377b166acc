//! The settings and credentials for an S3 bucket, and the client built from them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredential, Checksum};
use object_store::{
    BackoffConfig, Certificate, ClientOptions, RetryConfig, StaticCredentialProvider,
};

use crate::error::{Error, Result};
use crate::keys::{lines, read_settings};
use crate::location::Location;

const REGION_DEFAULT: &str = "us-east-1";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the response to a request, and for each further chunk of a download.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(2),
        base: 3.0,
    },
    max_retries: 4,
    retry_timeout: Duration::from_secs(90),
};
/// The more patient retry policy of CLI commands. Nothing reruns a failed command, and a restore could otherwise lose
/// hours of work to a few seconds of throttling.
pub(crate) const RETRY_IN_COMMANDS: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_secs(1),
        ..RETRY.backoff
    },
    max_retries: 10,
    ..RETRY
};

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";

/// The settings for connecting to an S3 bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct S3Settings {
    /// The server's URL. Default: Amazon S3 in the region.
    pub endpoint: Option<String>,
    /// The bucket's region. Default: `us-east-1`.
    pub region: Option<String>,
    /// A file with `NAME=VALUE` lines for `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and optionally
    /// `AWS_SESSION_TOKEN`. Default: the environment variables of those names. No other source is tried.
    pub credentials_file: Option<PathBuf>,
    /// A PEM file with the CAs to trust instead of the system's.
    pub ca: Option<PathBuf>,
    /// Whether an `http://` endpoint is allowed on a host other than loopback.
    pub allow_http: bool,
}

/// The properties of an S3 endpoint's URL that decide the TLS and proxy settings.
#[derive(Clone, Copy)]
struct S3Endpoint {
    is_http: bool,
    is_loopback: bool,
}

impl S3Settings {
    /// Checks the settings for a location, without reading files.
    pub fn check(&self, location: &Location) -> Result<()> {
        let invalid = |text| Err(Error::Invalid(text));
        if matches!(location, Location::Directory(_)) && *self != Self::default() {
            return invalid(format!(
                "there are S3 settings, but the location {location} is a directory; a bucket is written s3://bucket/prefix"
            ));
        }
        let region = self.region.as_deref().unwrap_or(REGION_DEFAULT);
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
        if region.is_empty() || !region.chars().all(is_allowed) {
            return invalid(format!(
                "the S3 region {region:?} is invalid; expected a name such as eu-central-1"
            ));
        }
        let Some(url) = &self.endpoint else {
            return Ok(());
        };
        let endpoint = S3Endpoint::parse(url)?;
        if endpoint.is_http && !endpoint.is_loopback && !self.allow_http {
            return invalid(format!(
                "the S3 endpoint {url} is not encrypted; use https://, or allow it with --s3-allow-http (allow_http in a \
                 node's configuration)"
            ));
        }
        if endpoint.is_http && self.ca.is_some() {
            return invalid(format!(
                "there is an S3 CA, but the endpoint {url} does not use TLS; use https://"
            ));
        }
        Ok(())
    }

    /// Builds a client from settings that have passed `check`. Also returns the secrets, so that they can be redacted
    /// from errors.
    pub(crate) fn connect(
        &self,
        bucket: &str,
        retry: RetryConfig,
    ) -> Result<(AmazonS3, Vec<String>)> {
        let credential = match &self.credentials_file {
            Some(path) => credential_in(path)?,
            None => credential("the environment", |name| std::env::var(name).ok())?,
        };
        let mut secrets = vec![credential.secret_key.clone()];
        secrets.extend(credential.token.clone());
        // With an explicit credential provider, the client never asks an instance metadata service for credentials.
        let mut builder = AmazonS3Builder::new()
            .with_credentials(Arc::new(StaticCredentialProvider::new(credential)))
            .with_bucket_name(bucket)
            .with_region(self.region.as_deref().unwrap_or(REGION_DEFAULT))
            // S3 Object Lock requires a checksum. The request signature already needs the SHA-256, so this choice costs
            // no extra hashing.
            .with_checksum_algorithm(Checksum::SHA256)
            .with_retry(retry)
            .with_client_options(self.client_options()?);
        if let Some(url) = &self.endpoint {
            builder = builder.with_endpoint(url);
        }
        let client = builder.build().map_err(|error| {
            let cause = crate::store::root_cause(&error);
            Error::Invalid(format!("cannot set up the S3 client: {cause}"))
        })?;
        Ok((client, secrets))
    }

    fn client_options(&self) -> Result<ClientOptions> {
        let mut options = ClientOptions::new()
            .with_connect_timeout(CONNECT_TIMEOUT)
            .with_read_timeout(READ_TIMEOUT)
            .with_timeout_disabled();
        if let Some(url) = &self.endpoint {
            let endpoint = S3Endpoint::parse(url)?;
            options = options
                .with_allow_http(endpoint.is_http)
                .with_no_system_certificates(endpoint.is_http);
            if endpoint.is_loopback {
                // The only way to disable the proxies from the environment is to configure a proxy that is never used.
                options = options
                    .with_proxy_url(url)
                    .with_proxy_excludes("localhost,127.0.0.0/8,::1");
            }
        }
        if let Some(path) = &self.ca {
            let pem = read_settings("S3 CA file", path)?;
            let certificates = Certificate::from_pem_bundle(pem.as_bytes()).unwrap_or_default();
            if certificates.is_empty() {
                return Err(Error::Invalid(format!(
                    "the S3 CA file {path:?} has no valid PEM certificate"
                )));
            }
            options = (certificates.into_iter())
                .fold(options, ClientOptions::with_root_certificate)
                .with_no_system_certificates(true);
        }
        Ok(options)
    }
}

impl S3Endpoint {
    /// Parses a URL strictly, because the S3 client panics on a URL that it cannot sign.
    fn parse(url: &str) -> Result<Self> {
        if url.contains(['@', '?']) {
            return Err(Error::Invalid(
                "the S3 endpoint contains @ or ?; credentials and parameters do not belong in it"
                    .to_owned(),
            ));
        }
        Self::parse_parts(url).ok_or_else(|| {
            Error::Invalid(format!(
                "the S3 endpoint {url:?} is invalid; expected a URL such as https://s3.example.org:9000"
            ))
        })
    }

    fn parse_parts(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let host = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => {
                let is_port = !port.starts_with('+') && port.parse::<u16>().is_ok();
                is_port.then_some(host)?
            }
            _ => authority,
        };
        let is_name = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
        let last_label = host.trim_end_matches('.').rsplit('.').next()?;
        let address: Option<IpAddr> = match host.strip_prefix('[') {
            Some(rest) => Some(rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?.into()),
            None if last_label.chars().all(|c| c.is_ascii_digit()) => {
                Some(host.parse::<Ipv4Addr>().ok()?.into())
            }
            None => host.chars().all(is_name).then_some(None)?,
        };
        let is_path = path.chars().all(|c| is_name(c) || c == '/');
        (is_path && matches!(scheme, "http" | "https")).then(|| Self {
            is_http: scheme == "http",
            is_loopback: host == "localhost"
                || address.is_some_and(|address| address.is_loopback()),
        })
    }
}

/// Reads credentials from an environment file, or from an AWS `credentials` file with a single profile.
fn credential_in(path: &Path) -> Result<AwsCredential> {
    let text = read_settings("S3 credentials file", path)?;
    let origin = format!("the S3 credentials file {path:?}");
    let mut values = std::collections::BTreeMap::new();
    for (number, line) in lines(&text).filter(|(_, line)| !line.starts_with(['[', ';'])) {
        let invalid = |what| Error::Invalid(format!("line {number} of {origin} {what}"));
        let (name, value) = (line.strip_prefix("export ").unwrap_or(line))
            .split_once('=')
            .ok_or_else(|| invalid("is not NAME=VALUE"))?;
        let value = value.trim().trim_matches(['"', '\'']);
        if values.insert(name.trim().to_uppercase(), value).is_some() {
            return Err(invalid("repeats a name; the file must have one profile"));
        }
    }
    credential(&origin, |name| {
        values.get(name).map(|value| (*value).to_owned())
    })
}

fn credential(origin: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<AwsCredential> {
    let optional = |name| match lookup(name).filter(|value| !value.is_empty()) {
        Some(value) if !value.chars().all(|c| c.is_ascii_graphic()) => {
            Err(Error::Invalid(format!(
                "{name} in {origin} contains a space or a character that is not printable ASCII"
            )))
        }
        value => Ok(value),
    };
    let required = |name| {
        optional(name)?.ok_or_else(|| {
            Error::Invalid(format!(
                "{origin} has no {name}; S3 needs {KEY_ID} and {SECRET_KEY}, in the environment or in a file given with \
                 --s3-credentials-file (credentials_file in a node's configuration)"
            ))
        })
    };
    Ok(AwsCredential {
        key_id: required(KEY_ID)?,
        secret_key: required(SECRET_KEY)?,
        token: optional(TOKEN)?,
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_environment_without_credentials_is_an_error() {
        let error = credential("the environment", |_| None).unwrap_err();
        assert!(error.to_string().contains("has no AWS_ACCESS_KEY_ID"));
        let only_id = |name: &str| Some(if name == KEY_ID { "id" } else { "" }.to_owned());
        let error = credential("the environment", only_id).unwrap_err();
        assert!(error.to_string().contains("has no AWS_SECRET_ACCESS_KEY"));
    }

    #[test]
    fn a_credentials_file_has_either_form_and_is_never_quoted() {
        let directory = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            let path = directory.path().join("credentials");
            std::fs::write(&path, text).unwrap();
            credential_in(&path)
        };
        for text in [
            "[default]\r\naws_access_key_id = id\r\naws_secret_access_key = hunter2=\r\n",
            "# comment\nexport AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=\"hunter2=\"",
        ] {
            let found = read(text).unwrap();
            assert_eq!((&*found.key_id, &*found.secret_key), ("id", "hunter2="));
        }
        for text in [
            "",
            "hunter2",
            "hunter2=\nhunter2=",
            "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hunter2\u{7}",
        ] {
            let error = read(text).unwrap_err().to_string().to_lowercase();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
