//! The OpenID Connect provider's public keys, and the loop that fetches them.

use crate::checks::NodeHealthChecks;
use crate::config::{InvalidSetting, KeySet, OidcConfig};
use crate::log_throttle::LogThrottle;
use ordo_server::oidc::ProviderClient;
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

/// Minimum interval between two fetches of the keys, which limits the fetches that unauthenticated callers can trigger.
const PAUSE_MIN: Duration = Duration::from_secs(3);
/// Interval before the next fetch after a failed one.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Interval between two fetches while they succeed and no call requests one.
const FETCH_EVERY: Duration = Duration::from_secs(60);
/// How long a call whose token has an unknown key waits for the next fetch. After that the call fails, and the client
/// retries.
const FETCH_WAIT_TIMEOUT: Duration = Duration::from_secs(1);

static RELOAD: Notify = Notify::const_new();

/// Makes every node in this process fetch the identity provider's keys again.
pub fn reload_provider_keys() {
    RELOAD.notify_waiters();
}

/// The provider's signing keys from the last successful fetch. They stay in use while the provider is unreachable.
pub(super) struct ProviderKeys {
    source: ProviderKeySource,
    fetch_requested: Notify,
    fetched: watch::Sender<KeyFetchState>,
}

enum ProviderKeySource {
    File(PathBuf),
    Provider(ProviderClient),
}

#[derive(Default)]
struct KeyFetchState {
    keys: Arc<KeySet>,
    /// The error from the last fetch; `None` after a successful fetch.
    error: Option<String>,
}

impl ProviderKeys {
    pub(super) fn new(config: &OidcConfig) -> Result<Self, InvalidSetting> {
        let mut fetched = KeyFetchState::default();
        let source = match &config.jwks_file {
            Some(path) => {
                fetched.keys = Arc::new(OidcConfig::read_keys(path)?);
                ProviderKeySource::File(path.clone())
            }
            None => ProviderKeySource::Provider(config.provider()?),
        };
        Ok(Self {
            source,
            fetch_requested: Notify::new(),
            fetched: watch::Sender::new(fetched),
        })
    }

    pub(super) fn current(&self) -> Arc<KeySet> {
        Arc::clone(&self.fetched.borrow().keys)
    }

    /// Requests another fetch of the keys, and waits briefly for the result. If no fetch succeeds in time, the token
    /// can be neither accepted nor rejected, so the failure tells the client to retry.
    pub(super) async fn fetch_again(&self) -> Result<Arc<KeySet>, Failure> {
        let mut fetches = self.fetched.subscribe();
        self.fetch_requested.notify_one();
        let is_new = timeout(FETCH_WAIT_TIMEOUT, fetches.changed()).await.is_ok();
        let fetched = fetches.borrow();
        let why = match &fetched.error {
            None if is_new => return Ok(Arc::clone(&fetched.keys)),
            None => "has not fetched the provider's keys again yet",
            Some(_) => "cannot fetch the provider's keys; its log says why",
        };
        let text =
            format!("this node does not know the key of the OpenID Connect token, and {why}");
        Err(Failure::new(Reason::IdentityProviderUnavailable, text).retry_after(FETCH_WAIT_TIMEOUT))
    }

    /// Fetches the keys periodically, and earlier when a call or a reload requests it. Never returns.
    pub(super) async fn refresh_forever(&self, checks: &NodeHealthChecks) {
        let mut throttle = LogThrottle::default();
        loop {
            let reload = RELOAD.notified();
            let keys = self.fetch().await;
            let mut pause = FETCH_EVERY;
            if let Err(error) = &keys {
                pause = RETRY_AFTER;
                if throttle.may_log() {
                    tracing::warn!(
                        error,
                        "cannot fetch the keys of the OpenID Connect provider"
                    );
                }
            }
            self.fetched.send_modify(|fetched| fetched.update(keys));
            checks.set_provider_error(self.fetched.borrow().problem());
            sleep(PAUSE_MIN).await;
            tokio::select! {
                biased;
                _ = timeout(pause - PAUSE_MIN, self.fetch_requested.notified()) => {}
                () = reload => {}
            }
        }
    }

    async fn fetch(&self) -> Result<KeySet, String> {
        match &self.source {
            ProviderKeySource::File(path) => {
                let path = path.clone();
                let read = tokio::task::spawn_blocking(move || KeySet::read(&path));
                read.await.map_err(|error| error.to_string())?
            }
            ProviderKeySource::Provider(client) => {
                let url = client.discover().await?.jwks_uri;
                KeySet::parse(&client.get(&url).await?).map_err(|why| format!("{url:?}: {why}"))
            }
        }
    }
}

impl KeyFetchState {
    /// Describes why the last fetch failed and how that affects this node; `None` if the fetch succeeded.
    fn problem(&self) -> Option<String> {
        let effect = match self.keys.jwks().next() {
            Some(_) => {
                "it uses the keys that it has, but would accept none of the provider's tokens after a restart"
            }
            None => "it has no key, so it accepts none of the provider's tokens",
        };
        Some(format!("{}; {effect}", self.error.as_ref()?))
    }

    fn update(&mut self, keys: Result<KeySet, String>) {
        let had_failed = self.error.take().is_some();
        match keys {
            Ok(keys) if !had_failed && keys.jwks().eq(self.keys.jwks()) => {}
            Ok(keys) => {
                tracing::info!(
                    keys = keys.jwks().count(),
                    "fetched the keys of the OpenID Connect provider"
                );
                self.keys = Arc::new(keys);
            }
            Err(error) => self.error = Some(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_keys_for_signatures_are_used_and_a_failed_fetch_keeps_them() {
        let unusable = r#"{"kty":"oct","k":"AQAB"}, {"kty":"RSA","use":"enc","n":"AQAB","e":"AQAB"}, {"kty":"new"}, 1"#;
        let parse = |keys: &str| KeySet::parse(format!(r#"{{"keys":[{keys}]}}"#).as_bytes());
        let mut fetched = KeyFetchState::default();
        fetched.update(parse(&format!(
            r#"{unusable}, {{"kty":"RSA","n":"AQAB","e":"AQAB"}}"#
        )));
        assert_eq!(
            (fetched.keys.jwks().count(), fetched.error.is_some()),
            (1, false)
        );
        fetched.update(parse(unusable));
        assert_eq!(
            (fetched.keys.jwks().count(), fetched.error.is_some()),
            (1, true)
        );
    }
}
