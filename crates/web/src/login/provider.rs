//! The console as a client of an OpenID Connect provider: the authorization code flow with PKCE.
//!
//! ID tokens come straight from the provider's token endpoint. Their signatures are checked by the nodes, which are
//! asked before a session begins.
//!
//! OpenID Connect Core, section 11, lets a provider ignore the scope `offline_access` unless the request has
//! `prompt=consent`. Microsoft Entra ID does not need that, and with it refuses every user who may not give consent. So a
//! login begins without it, and is repeated with it only if the provider has dropped the scope.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ordo_client::Secret;
use ordo_server::config::Problem;
use ordo_server::oidc::{Metadata, ProviderClient};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;
use url::{Url, form_urlencoded};

use super::Tokens;
use crate::config::OidcConfig;
use crate::session::{digest, lock, random_id};

/// Time that a user has at the provider.
const PENDING_FOR: Duration = Duration::from_secs(10 * 60);
/// Logins in progress. The oldest is evicted.
const PENDING_MAX: usize = 10_000;
/// Time for which the discovery document is used.
const METADATA_FOR: Duration = Duration::from_secs(10 * 60);
/// No session lasts as long, and a larger time could overflow.
const VALID_FOR_MAX: Duration = Duration::from_secs(86_400);
/// Characters of a provider's error that are shown.
const ERROR_CHARS_MAX: usize = 300;
/// The scope that asks for a refresh token.
const OFFLINE_ACCESS: &str = "offline_access";

/// An identity provider, and the logins that are in progress at it. Errors are sentences without secrets.
pub(crate) struct Provider {
    config: OidcConfig,
    client_secret: Option<String>,
    client: ProviderClient,
    metadata: Mutex<Option<(Arc<Metadata>, Instant)>>,
    /// The oldest first.
    pending: Mutex<VecDeque<Pending>>,
}

/// A login that has been sent to the provider.
pub(super) struct Pending {
    /// The digest of its `state` together with the id of the browser that began it.
    key: String,
    nonce: String,
    verifier: String,
    asks_consent: bool,
    began_at: Instant,
    /// The page to return to.
    pub(super) next: String,
}

/// What came of a login at the provider.
pub(super) enum Finished {
    Tokens(Tokens),
    /// The provider gives a refresh token only if the login asks for consent.
    NeedsConsent,
}

/// The query with which the provider sends a browser back.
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
    /// The scopes that were granted. It may be absent if all were.
    scope: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

impl Provider {
    /// Reads the files of the configuration. The provider need not be running.
    pub(crate) fn new(config: &OidcConfig) -> Result<Self, Problem> {
        let unusable = |why: &str| {
            let allowed = "a file that contains the client's secret";
            Problem::new(
                "oidc.client_secret_file",
                format!("unusable: {why}"),
                allowed,
            )
        };
        // The path is not shown, because it may be the secret itself.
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

    /// Begins a login, and returns the provider's page for it.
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
        let mut pending = lock(&self.pending);
        while pending.len() >= PENDING_MAX || pending.front().is_some_and(Pending::has_expired) {
            pending.pop_front();
        }
        pending.push_back(Pending {
            key: key(browser, &state),
            nonce,
            verifier,
            asks_consent,
            began_at: Instant::now(),
            next: next.to_owned(),
        });
        Ok(url)
    }

    /// Takes the login with this `state`, if this browser began it.
    pub(super) fn take(&self, browser: &str, state: &str) -> Option<Pending> {
        let key = key(browser, state);
        let mut pending = lock(&self.pending);
        let at = pending.iter().rposition(|login| login.key == key)?;
        pending.remove(at).filter(|login| !login.has_expired())
    }

    /// Redeems the code of a login.
    pub(super) async fn finish(
        &self,
        login: &Pending,
        callback: &Callback,
        redirect: &Url,
    ) -> Result<Finished, String> {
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
            Ok(Finished::NeedsConsent)
        } else {
            self.accept(response, Some(&login.nonce))
                .map(Finished::Tokens)
        }
    }

    /// Gets a new ID token.
    pub(super) async fn renew(&self, refresh_token: &str) -> Result<Tokens, String> {
        let grant = [
            ("grant_type", "refresh_token"),
            ("refresh_token", refresh_token),
        ];
        let mut response = self.redeem(&grant).await?;
        // Not every provider replaces it.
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
            // RFC 6749, section 2.3.1, wants both encoded.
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

    /// Checks that an ID token was issued for this client, and for the login with `nonce`.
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

    async fn metadata(&self) -> Result<Arc<Metadata>, String> {
        let cached = lock(&self.metadata).clone();
        if let Some((metadata, _)) = cached.filter(|(_, at)| at.elapsed() < METADATA_FOR) {
            return Ok(metadata);
        }
        let metadata = Arc::new(self.client.discover().await?);
        *lock(&self.metadata) = Some((Arc::clone(&metadata), Instant::now()));
        Ok(metadata)
    }
}

impl Pending {
    fn has_expired(&self) -> bool {
        self.began_at.elapsed() >= PENDING_FOR
    }
}

/// The time left for a token that has just been received. A clock that is outside the token's lifetime is wrong, and
/// would have it renewed for every request, or too late.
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

/// Escapes a space as `%20`, which also suits providers that do not take `+` for one.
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
