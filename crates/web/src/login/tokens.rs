//! The token with which a console session authenticates to the nodes, and the token's renewal.

use std::sync::Arc;
use std::time::Duration;

use ordo_client::Secret;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::app::App;

/// An ID token is renewed this long before it expires, or halfway through its lifetime if that is later.
const RENEW_BEFORE: Duration = Duration::from_secs(60);
/// Delay before a failed token renewal is retried.
const RETRY_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct Tokens {
    pub(super) bearer: Secret,
    /// The provider's refresh token, and the time at which renewal is due; `None` if the bearer token cannot be
    /// renewed.
    refresh: Option<(String, Instant)>,
}

impl Tokens {
    /// Wraps a token that is never renewed, such as one that the user pasted into the login form.
    pub(crate) const fn fixed(bearer: Secret) -> Self {
        Self {
            bearer,
            refresh: None,
        }
    }

    /// Wraps an ID token that expires after `valid_for`. With a `refresh` token, the ID token is renewed shortly before
    /// then.
    pub(super) fn renewable(bearer: Secret, valid_for: Duration, refresh: Option<String>) -> Self {
        let due_at = Instant::now() + valid_for - RENEW_BEFORE.min(valid_for / 2);
        Self {
            bearer,
            refresh: refresh.map(|token| (token, due_at)),
        }
    }
}

/// Returns a session's bearer token, after renewing it if renewal is due. If the renewal fails, the old token stays in
/// use, and the session ends when that token expires unless a retry succeeds first.
pub(crate) async fn current_token(app: &App, tokens: &Arc<Mutex<Tokens>>) -> Option<Secret> {
    let mut tokens = Arc::clone(tokens).lock_owned().await;
    let (provider, refresh) = match (&app.provider, &tokens.refresh) {
        (Some(provider), Some((refresh, due_at))) if *due_at <= Instant::now() => {
            (Arc::clone(provider), refresh.clone())
        }
        _ => return Some(tokens.bearer.clone()),
    };
    // Renew in a separate task, so that a rotated refresh token is not lost if the browser disconnects.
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
