//! The console as a client of an OpenID Connect provider, using the authorization code flow with PKCE.
//!
//! ID tokens come directly from the provider's token endpoint. This module does not verify their signatures: the nodes
//! do, and the console asks a node before creating a session.
//!
//! OpenID Connect Core, section 11, lets a provider ignore the scope `offline_access` unless the request has
//! `prompt=consent`. Microsoft Entra ID does not need that parameter, and if it is present, refuses every user who is
//! not allowed to give consent. A login therefore starts without `prompt=consent`, and is repeated with the parameter
//! only if the provider dropped the scope.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ordo_client::Secret;
use ordo_server::config::InvalidSetting;
use ordo_server::oidc::{DiscoveryDocument, ProviderClient};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;
use url::{Url, form_urlencoded};

use super::Tokens;
use crate::config::OidcConfig;
use crate::session::{digest, random_id};

/// Time within which a user must complete a login at the identity provider.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Maximum number of logins in progress. At the limit, the oldest login is evicted.
const PENDING_MAX: usize = 10_000;
/// How long the provider's discovery document is cached.
const METADATA_TTL: Duration = Duration::from_secs(10 * 60);
/// Upper bound on the lifetime assumed for an ID token. No session lasts this long, and a larger duration could
/// overflow an `Instant`.
const VALID_FOR_MAX: Duration = Duration::from_secs(86_400);
/// Maximum number of characters of a provider's error message that are shown to the user.
const ERROR_CHARS_MAX: usize = 300;
/// The OAuth scope that requests a refresh token.
const OFFLINE_ACCESS: &str = "offline_access";

/// An OpenID Connect provider, and the logins that are in progress there. The methods return errors as human-readable
/// messages that contain no secrets.
pub(crate) struct Provider {
    config: OidcConfig,
    client_secret: Option<String>,
    client: ProviderClient,
    metadata: Mutex<Option<(Arc<DiscoveryDocument>, Instant)>>,
    /// The logins in progress, oldest first.
    pending: Mutex<VecDeque<PendingLogin>>,
}

/// A login for which the browser has been redirected to the provider and has not returned yet.
pub(super) struct PendingLogin {
    /// The lookup key: a hash of the OAuth `state` parameter and the id of the browser that started the login.
    key: String,
    nonce: String,
    verifier: String,
    asks_consent: bool,
    began_at: Instant,
    /// The path to which the browser returns after the login.
    pub(super) next: String,
}

/// The result of redeeming a login's authorization code at the provider.
pub(super) enum CodeExchangeResult {
    Tokens(Tokens),
    /// The provider dropped the scope `offline_access` and sent no refresh token, so the login must be repeated with
    /// `prompt=consent`.
    NeedsConsent,
}

/// The query parameters with which the provider redirects the browser back to the console.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Callback {
    pub(super) state: String,
    code: String,
    iss: Option<String>,
    error: String,
    error_description: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TokenResponse {
    id_token: Option<String>,
    refresh_token: Option<String>,
    /// The granted scopes, separated by spaces. The provider may omit this field if all requested scopes were granted.
    scope: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

impl Provider {
    /// Creates the provider's client, and reads the secret and CA files that `config` names. The provider need not be
    /// reachable yet.
    pub(crate) fn new(config: &OidcConfig) -> Result<Self, InvalidSetting> {
        let unusable = |why: &str| {
            let allowed = "a file that contains the client's secret";
            InvalidSetting::new(
                "oidc.client_secret_file",
                format!("unusable: {why}"),
                allowed,
            )
        };
        // The errors omit the file's path, because the operator may have put the secret itself in that setting.
        let client_secret = match config
            .client_secret_file
            .as_deref()
            .map(ordo_wire::text::read)
        {
            None => None,
            Some(Err(error)) => return Err(unusable(&error.to_string())),
            Some(Ok(text)) if text.trim().is_empty() => return Err(unusable("it is empty")),
            Some(Ok(text)) => Some(text.trim().to_owned()),
        };
        Ok(Self {
            client: ProviderClient::new("oidc", &config.issuer, config.ca.as_deref())?,
            config: config.clone(),
            client_secret,
            metadata: Mutex::default(),
            pending: Mutex::default(),
        })
    }

    /// Registers a pending login, and returns the provider's authorization URL to which the browser must be redirected.
    pub(super) async fn begin(
        &self,
        browser: &str,
        redirect: &Url,
        next: &str,
        asks_consent: bool,
    ) -> Result<Url, String> {
        let metadata = self.metadata().await?;
        let mut url = self.client.endpoint(&metadata.authorization_endpoint)?;
        let state = random_id();
        let nonce = random_id();
        let verifier = random_id();
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.config.client_id),
            ("redirect_uri", redirect.as_str()),
            ("scope", &self.config.scopes.join(" ")),
            ("state", &state),
            ("nonce", &nonce),
            ("code_challenge", &digest(&verifier)),
            ("code_challenge_method", "S256"),
        ]);
        if asks_consent {
            url.query_pairs_mut().append_pair("prompt", "consent");
        }
        let mut pending = self.pending.lock();
        while pending.len() >= PENDING_MAX || pending.front().is_some_and(PendingLogin::has_expired)
        {
            pending.pop_front();
        }
        pending.push_back(PendingLogin {
            key: key(browser, &state),
            nonce,
            verifier,
            asks_consent,
            began_at: Instant::now(),
            next: next.to_owned(),
        });
        Ok(url)
    }

    /// Removes and returns the pending login with this OAuth `state`. Returns `None` if the login is unknown, has
    /// expired, or was started by another browser.
    pub(super) fn take(&self, browser: &str, state: &str) -> Option<PendingLogin> {
        let key = key(browser, state);
        let mut pending = self.pending.lock();
        let at = pending.iter().rposition(|login| login.key == key)?;
        pending.remove(at).filter(|login| !login.has_expired())
    }

    /// Completes a login by exchanging the authorization code in `callback` for tokens.
    pub(super) async fn finish(
        &self,
        login: &PendingLogin,
        callback: &Callback,
        redirect: &Url,
    ) -> Result<CodeExchangeResult, String> {
        if callback
            .iss
            .as_ref()
            .is_some_and(|iss| *iss != self.config.issuer)
        {
            return Err("the response is from another issuer than `oidc.issuer`".to_owned());
        }
        if !callback.error.is_empty() || callback.code.is_empty() {
            return Err(refusal(&callback.error, &callback.error_description));
        }
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", &callback.code),
            ("redirect_uri", redirect.as_str()),
            ("code_verifier", &login.verifier),
        ];
        let response = self.redeem(&grant).await?;
        let lacks_scope =
            |granted: &String| !granted.split(' ').any(|scope| scope == OFFLINE_ACCESS);
        let is_dropped = self
            .config
            .scopes
            .iter()
            .any(|scope| scope == OFFLINE_ACCESS)
            && response.refresh_token.is_none()
            && response.scope.as_ref().is_some_and(lacks_scope);
        if is_dropped && !login.asks_consent {
            Ok(CodeExchangeResult::NeedsConsent)
        } else {
            self.accept(response, Some(&login.nonce))
                .map(CodeExchangeResult::Tokens)
        }
    }

    /// Obtains a new ID token with a refresh token.
    pub(super) async fn renew(&self, refresh_token: &str) -> Result<Tokens, String> {
        let grant = [
            ("grant_type", "refresh_token"),
            ("refresh_token", refresh_token),
        ];
        let mut response = self.redeem(&grant).await?;
        // Keep the old refresh token if the response has none, because not every provider rotates refresh tokens.
        response
            .refresh_token
            .get_or_insert_with(|| refresh_token.to_owned());
        self.accept(response, None)
    }

    async fn redeem(&self, grant: &[(&str, &str)]) -> Result<TokenResponse, String> {
        let metadata = self.metadata().await?;
        let id = self.config.client_id.as_str();
        let methods = &metadata.token_endpoint_auth_methods_supported;
        let supports = |method: &str| methods.iter().any(|supported| supported == method);
        let is_posted = supports("client_secret_post") && !supports("client_secret_basic");
        let mut fields = grant.to_vec();
        let mut basic = None;
        match self.client_secret.as_deref() {
            None => fields.push(("client_id", id)),
            Some(secret) if is_posted => {
                fields.extend([("client_id", id), ("client_secret", secret)])
            }
            // RFC 6749, section 2.3.1, requires the client id and secret to be URL-encoded for HTTP Basic
            // authentication.
            Some(secret) => basic = Some((encode(id), encode(secret))),
        }
        let form = serde_urlencoded::to_string(fields).expect("pairs of strings are a form");
        let (status, body) = self
            .client
            .post(&metadata.token_endpoint, form, basic)
            .await?;
        let response: TokenResponse = serde_json::from_slice(&body).unwrap_or_default();
        match &response.error {
            Some(error) => Err(refusal(
                error,
                response.error_description.as_deref().unwrap_or(""),
            )),
            None if status.is_success() => Ok(response),
            None => Err(format!(
                "the provider's token endpoint responded with {status}"
            )),
        }
    }

    /// Checks that the ID token in `response` was issued for this client and, if `nonce` is given, for that login.
    /// Returns the session's tokens. The signature is left for the nodes to verify.
    fn accept(&self, response: TokenResponse, nonce: Option<&str>) -> Result<Tokens, String> {
        let token = response.id_token.ok_or("the provider sent no ID token")?;
        let bearer = token.parse::<Secret>();
        let bearer = bearer.map_err(|error| format!("the ID token cannot be used: {error}"))?;
        let claims: Value = jsonwebtoken::dangerous::insecure_decode_claims(&token)
            .map_err(|_| "the ID token is not a signed JSON Web Token")?;
        let id = self.config.client_id.as_str();
        let is_ours = |audience: &Value| *audience == id;
        let audiences = claims["aud"].as_array();
        let is_for_us =
            is_ours(&claims["aud"]) || audiences.is_some_and(|all| all.iter().any(is_ours));
        let checks = [
            ("iss", claims["iss"] == self.config.issuer),
            ("aud", is_for_us),
            ("azp", claims.get("azp").is_none_or(is_ours)),
            ("nonce", nonce.is_none_or(|nonce| claims["nonce"] == nonce)),
            ("exp", claims["exp"].is_number()),
        ];
        if let Some((claim, _)) = checks.iter().find(|(_, is_met)| !is_met) {
            return Err(format!(
                "the claim `{claim}` of the ID token does not fit this login"
            ));
        }
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let valid_for = valid_for(&claims, now);
        Ok(Tokens::renewable(bearer, valid_for, response.refresh_token))
    }

    async fn metadata(&self) -> Result<Arc<DiscoveryDocument>, String> {
        let cached = self.metadata.lock().clone();
        if let Some((metadata, _)) = cached.filter(|(_, at)| at.elapsed() < METADATA_TTL) {
            return Ok(metadata);
        }
        let metadata = Arc::new(self.client.discover().await?);
        *self.metadata.lock() = Some((Arc::clone(&metadata), Instant::now()));
        Ok(metadata)
    }
}

impl PendingLogin {
    fn has_expired(&self) -> bool {
        self.began_at.elapsed() >= LOGIN_TIMEOUT
    }
}

/// Returns the remaining lifetime of an ID token that has just been received.
///
/// If `now` is outside the range from `iat` to `exp`, the local clock must be wrong, so the token's full lifetime is
/// used. Trusting the clock would renew the token on every request, or too late.
fn valid_for(claims: &Value, now: Duration) -> Duration {
    let time = |claim: &str| Some(Duration::from_secs(claims[claim].as_f64()? as u64));
    let expires = time("exp").unwrap_or_default();
    let issued = time("iat").filter(|issued| !(*issued..expires).contains(&now));
    let left = expires.saturating_sub(issued.unwrap_or(now));
    left.min(VALID_FOR_MAX)
}

fn key(browser: &str, state: &str) -> String {
    digest(&format!("{browser} {state}"))
}

/// URL-encodes `text`, with `%20` for a space, because some providers do not decode `+` as a space.
fn encode(text: &str) -> String {
    let encoded: String = form_urlencoded::byte_serialize(text.as_bytes()).collect();
    encoded.replace('+', "%20")
}

fn refusal(error: &str, description: &str) -> String {
    let text = match (error, description) {
        ("", _) => "it sent no code".to_owned(),
        (error, "") => error.to_owned(),
        (error, description) => format!("{error} ({description})"),
    };
    let shown = text
        .chars()
        .filter(|character| !character.is_control())
        .take(ERROR_CHARS_MAX);
    format!("the provider refused: {}", shown.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_does_not_change_when_a_token_is_renewed() {
        let claims = serde_json::json!({ "iat": 100_000, "exp": 100_300 });
        let left = |now| valid_for(&claims, Duration::from_secs(now)).as_secs();
        assert_eq!([100_100, 186_400, 13_600].map(left), [200, 300, 300]);
    }
}
