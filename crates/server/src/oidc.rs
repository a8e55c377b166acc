//! An HTTP client for an OpenID Connect provider. The nodes fetch the provider's signing keys, and the web server
//! redeems authorization codes.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, RequestBuilder, StatusCode};
use serde::Deserialize;
use url::{Host, Url};

use crate::config::InvalidSetting;

/// Describes the values that [`is_issuer`] accepts, for configuration errors.
pub const ISSUER_ALLOWED: &str =
    "an https URL, or an http URL on loopback, without a query, exactly as in the claim `iss`";
/// Describes the valid values of the configuration key `ca`, for configuration errors.
pub const CA_ALLOWED: &str = "a PEM file with the CA certificates that are trusted";

/// Timeout for a request to the provider, including the whole response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

/// An HTTP client for one OpenID Connect provider. The client follows no redirects, and its errors are human-readable
/// texts without secrets.
pub struct ProviderClient {
    issuer: String,
    http: Client,
}

/// The fields of an OpenID Connect discovery document that Ordo uses.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct DiscoveryDocument {
    issuer: String,
    /// The URL of the provider's public signing keys.
    pub jwks_uri: String,
    /// The URL to which a browser is sent to log in.
    pub authorization_endpoint: String,
    /// The URL at which authorization codes and refresh tokens are redeemed.
    pub token_endpoint: String,
    /// The methods by which clients may authenticate at the token endpoint.
    pub token_endpoint_auth_methods_supported: Vec<String>,
}

/// Returns true if `text` is acceptable as an issuer URL: https, or http on loopback, without credentials, query or
/// fragment.
#[must_use]
pub fn is_issuer(text: &str) -> bool {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic()) && !text.contains(['?', '#']);
    is_plain && text.parse().is_ok_and(|url| is_secure(&url))
}

fn is_secure(url: &Url) -> bool {
    let has_user = !url.username().is_empty() || url.password().is_some();
    !has_user && (url.scheme() == "https" || (url.scheme() == "http" && is_loopback(url)))
}

/// Returns true if the URL's host is `localhost` or a loopback address.
#[must_use]
pub fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(ip)) => ip.is_loopback(),
        Some(Host::Ipv6(ip)) => ip.is_loopback(),
        None => false,
    }
}

impl ProviderClient {
    /// Creates a client, without connecting. The client trusts the CAs in the file `ca`, or the system's CAs if `ca` is
    /// `None`.
    ///
    /// # Errors
    /// The CAs cannot be read. The problem is reported for the key `ca` in the configuration table `table`.
    pub fn new(table: &str, issuer: &str, ca: Option<&Path>) -> Result<Self, InvalidSetting> {
        let unusable = |why: String| {
            InvalidSetting::new(
                format!("{table}.ca"),
                format!("unusable: {why}"),
                CA_ALLOWED,
            )
        };
        let mut http = Client::builder()
            .user_agent(concat!("ordo/", env!("CARGO_PKG_VERSION")))
            .redirect(Policy::none())
            .timeout(REQUEST_TIMEOUT);
        if issuer.parse().is_ok_and(|url| is_loopback(&url)) {
            http = http.no_proxy();
        }
        if let Some(path) = ca {
            let pem =
                std::fs::read(path).map_err(|error| unusable(format!("{path:?}: {error}")))?;
            let certificates = Certificate::from_pem_bundle(&pem).unwrap_or_default();
            if certificates.is_empty() {
                return Err(unusable(format!("{path:?} contains no certificate")));
            }
            http = http.tls_certs_only(certificates);
        } else if issuer.starts_with("http://") {
            // A plain HTTP provider needs no CAs. Skip loading the system's, because that fails on a system without
            // any.
            http = http.tls_certs_only([]);
        }
        Ok(Self {
            issuer: issuer.to_owned(),
            http: http
                .build()
                .map_err(|error| unusable(describe_with_causes(error)))?,
        })
    }

    /// Fetches the provider's discovery document.
    ///
    /// # Errors
    /// The document cannot be fetched or parsed, or names another issuer.
    pub async fn discover(&self) -> Result<DiscoveryDocument, String> {
        let base = self.issuer.trim_end_matches('/');
        let url = format!("{base}/.well-known/openid-configuration");
        let metadata: DiscoveryDocument = serde_json::from_slice(&self.get(&url).await?)
            .map_err(|error| format!("{url} is not a discovery document: {error}"))?;
        if metadata.issuer != self.issuer {
            let found: String = metadata.issuer.chars().take(255).collect();
            return Err(format!(
                "the provider's issuer is {found:?}, but the configured one is {:?}",
                self.issuer
            ));
        }
        Ok(metadata)
    }

    /// Parses and checks an endpoint URL from the provider's discovery document.
    ///
    /// # Errors
    /// The URL does not use https. Plain http on loopback is allowed only if the issuer itself uses http.
    pub fn endpoint(&self, url: &str) -> Result<Url, String> {
        let is_allowed = |url: &Url| {
            is_secure(url) && (url.scheme() == "https" || self.issuer.starts_with("http://"))
        };
        url.parse().ok().filter(is_allowed).ok_or_else(|| {
            let found: String = url.chars().take(255).collect();
            format!("the provider names the endpoint {found:?}; allowed: an https URL")
        })
    }

    /// Fetches a JSON document.
    ///
    /// # Errors
    /// The request fails, or its status is not 200.
    pub async fn get(&self, url: &str) -> Result<Vec<u8>, String> {
        let url = self.endpoint(url)?;
        match send(&url, self.http.get(url.clone())).await? {
            (StatusCode::OK, body) => Ok(body),
            (status, _) => Err(format!("{url} responded with {status}")),
        }
    }

    /// Posts an encoded form, with HTTP basic authentication if `basic` has a user and a password. Returns the status
    /// and the body.
    ///
    /// # Errors
    /// No complete response was received.
    pub async fn post(
        &self,
        url: &str,
        form: String,
        basic: Option<(String, String)>,
    ) -> Result<(StatusCode, Vec<u8>), String> {
        let url = self.endpoint(url)?;
        let mut request = self.http.post(url.clone()).body(form);
        request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some((user, password)) = basic {
            request = request.basic_auth(user, Some(password));
        }
        send(&url, request).await
    }
}

async fn send(url: &Url, request: RequestBuilder) -> Result<(StatusCode, Vec<u8>), String> {
    let failed = |error| format!("{url}: {}", describe_with_causes(error));
    let request = request.header(ACCEPT, "application/json");
    let mut response = request.send().await.map_err(failed)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(format!(
                "{url} responded with more than {RESPONSE_BYTES_MAX} bytes"
            ));
        }
        body.extend_from_slice(&chunk);
    }
    Ok((response.status(), body))
}

/// Formats an error with its whole chain of causes, because only the innermost cause says what went wrong.
fn describe_with_causes(error: reqwest::Error) -> String {
    let error = error.without_url();
    let chain = std::iter::successors(Some(&error as &dyn Error), |&error| error.source());
    let texts: Vec<_> = chain.map(ToString::to_string).collect();
    texts.join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_issuer_uses_https_unless_it_is_on_loopback() {
        for issuer in [
            "https://id.example/realms/a/",
            "http://localhost:1",
            "http://[::1]",
        ] {
            assert!(is_issuer(issuer), "{issuer}");
        }
        for issuer in [
            "",
            "id.example",
            "http://id.example",
            "http://localhost.example",
            "https://id.example#a",
            "https://id.example?a",
            "https://a:b@id.example",
            " https://id.example",
        ] {
            assert!(!is_issuer(issuer), "{issuer}");
        }
    }

    #[test]
    fn a_provider_with_https_cannot_name_an_endpoint_without() {
        let mut client = ProviderClient::new("oidc", "http://localhost:1", None).expect("no file");
        assert!(client.endpoint("http://localhost:1/keys").is_ok());
        assert!(client.endpoint("http://id.example/keys").is_err());
        client.issuer = "https://id.example".to_owned();
        assert!(client.endpoint("https://keys.example/?tenant=a").is_ok());
        assert!(client.endpoint("http://localhost:1/keys").is_err());
    }
}
