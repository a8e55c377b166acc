//! Watches a client's token file, and moves the open streams to a new token once that token is known to work.

use super::Cluster;
use crate::error::CallError;
use ordo_wire::access::grant_of;
use ordo_wire::token::Secret;
use ordo_wire::v1::{GetCallerResponse, RoleGrant};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval at which the token file is read. A new token is checked at the same interval until it works.
const READ_EVERY: Duration = Duration::from_secs(1);
/// Interval at which an unchanged reason for not using a new token is logged again.
const LOG_EVERY: Duration = Duration::from_secs(30);

impl Cluster {
    /// Reads the token file every second, and moves all open streams to a new token, so that revoking the old one
    /// interrupts nothing. The streams keep their grants and assignments. While the old token is valid, the client
    /// keeps using it until the new one has all of its roles. This function never returns, and does nothing without a
    /// token file.
    pub async fn follow_token_file(&self) {
        let credentials = &self.shared.dialer.credentials;
        let Some(path) = &credentials.token_file else {
            return std::future::pending().await;
        };
        credentials.is_followed.store(true, Ordering::Relaxed);
        let mut logged: Option<(String, Instant)> = None;
        loop {
            sleep(READ_EVERY).await;
            let obstacle = match Secret::read(path) {
                Ok(secret) if credentials.uses(&secret) => continue,
                Ok(secret) => match self.check_new_token(secret).await {
                    Ok(obstacle) => obstacle,
                    Err(error) => Some(error.to_string()),
                },
                Err(error) => Some(error.to_string()),
            };
            match obstacle {
                None => {
                    credentials
                        .renewals
                        .send_replace(credentials.reload(true).0);
                    logged = None;
                }
                Some(why)
                    if logged
                        .as_ref()
                        .is_none_or(|(last, at)| *last != why || at.elapsed() >= LOG_EVERY) =>
                {
                    tracing::error!(
                        "the token file has changed, but the previous token stays in use: {why}"
                    );
                    logged = Some((why, Instant::now()));
                }
                Some(_) => {}
            }
        }
    }

    /// Checks whether the token `secret` can replace the one in use. Returns `None` if so, and otherwise the reason:
    /// the token is invalid or lacks a role.
    async fn check_new_token(&self, secret: Secret) -> Result<Option<String>, CallError> {
        let new = self.with_token(secret).admin().caller().await?;
        if new.access_mode != "required" {
            return Ok(None);
        }
        if !new.authentication_error.is_empty() {
            return Ok(Some(new.authentication_error));
        }
        let old = self.admin().caller().await?;
        Ok(missing_role(&old, &new))
    }
}

/// Describes the first role grant of the caller `old` that the caller `new` lacks; `None` if `new` has them all.
fn missing_role(old: &GetCallerResponse, new: &GetCallerResponse) -> Option<String> {
    let grants = |caller: &GetCallerResponse| -> Vec<_> {
        let converted = |grant: &RoleGrant| Some(grant_of(grant.clone()).ok()?.1);
        caller.grants.iter().filter_map(converted).collect()
    };
    let granted = grants(new);
    let missing = grants(old).into_iter().find(|needed| {
        !granted
            .iter()
            .any(|grant| grant.allows(needed.role, &needed.prefix, &needed.part))
    })?;
    Some(format!("{} lacks the role {missing}", new.identity))
}
