//! The token that a session presents to the nodes, and its renewal.

use std::sync::Arc;
use std::time::Duration;

use ordo_client::Secret;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::app::App;

/// Time before its expiry from which an ID token is renewed, unless that is more than half of its lifetime.
const RENEW_BEFORE: Duration = Duration::from_secs(60);
/// Pause after a renewal that failed.
const RETRY_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct Tokens {
    pub(super) bearer: Secret,
    /// The provider's refresh token, and the time from which to use it.
    refresh: Option<(String, Instant)>,
}

impl Tokens {
    /// A token that is used for as long as it is valid.
    pub(crate) const fn fixed(bearer: Secret) -> Self {
        Self {
            bearer,
            refresh: None,
        }
    }

    /// An ID token that expires after `valid_for`.
    pub(super) fn renewable(bearer: Secret, valid_for: Duration, refresh: Option<String>) -> Self {
        let due_at = Instant::now() + valid_for - RENEW_BEFORE.min(valid_for / 2);
        Self {
            bearer,
            refresh: refresh.map(|token| (token, due_at)),
        }
    }
}

/// A session's token, renewed if that is due. If the provider does not renew it, the session ends when it expires.
pub(crate) async fn current_token(app: &App, tokens: &Arc<Mutex<Tokens>>) -> Option<Secret> {
    let mut tokens = Arc::clone(tokens).lock_owned().await;
    let (provider, refresh) = match (&app.provider, &tokens.refresh) {
        (Some(provider), Some((refresh, due_at))) if *due_at <= Instant::now() => {
            (Arc::clone(provider), refresh.clone())
        }
        _ => return Some(tokens.bearer.clone()),
    };
    // In a task, so that the next refresh token is not lost if the browser goes away.
    let renewal = tokio::spawn(async move {
        match provider.renew(&refresh).await {
            Ok(renewed) => *tokens = renewed,
            Err(error) => {
                tracing::warn!(error, "cannot renew the ID token of a session");
                tokens.refresh = Some((refresh, Instant::now() + RETRY_AFTER));
            }
        }
        tokens.bearer.clone()
    });
    renewal.await.ok()
}
