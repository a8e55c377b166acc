//! Decides whose token the server accepts.
//!
//! Nodes that require no roles serve every call, whatever its token, so the server cannot leave that decision to them.
//! Nor does a loopback address protect it, because a proxy on the same machine cannot be told from a user.

use std::collections::HashMap;
use std::time::Duration;

use ordo_client::proto::GetCallerResponse;
use ordo_client::{CallError, Secret};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::Config;
use crate::session::digest;

/// How long the API accepts a token without asking a node about it again. Nodes that require roles check every call anyway.
const ADMITTED_FOR: Duration = Duration::from_secs(5);
/// Maximum number of remembered tokens. For each call with a further one, a node is asked.
const ADMITTED_MAX: usize = 1_024;

pub(crate) fn is_own_token(config: &Config, token: &Secret) -> bool {
    let own = config.login_token.as_ref();
    own.is_some_and(|own| own.hash() == token.hash())
}

/// Checks a token against what a node says about it in `caller`. The error is the reason for the user.
///
/// Where roles are not required, a token that has one is accepted too, so that users can change to their own
/// identities before `access.mode` does.
pub(crate) fn check(
    config: &Config,
    token: &Secret,
    caller: &GetCallerResponse,
) -> Result<(), String> {
    let is_known = !caller.identity.is_empty();
    let is_left_to_nodes = caller.access_mode == "required" || config.anonymous;
    if is_own_token(config, token) || (is_known && is_left_to_nodes) || !caller.grants.is_empty() {
        Ok(())
    } else if is_left_to_nodes {
        Err(caller.authentication_error.clone())
    } else if is_known {
        Err(with_advice(
            config,
            &format!("{} has no role", caller.identity),
        ))
    } else {
        Err(with_advice(config, &caller.authentication_error))
    }
}

/// Returns the reason for the user if a token was not sent because the nodes have no TLS. It is then probably a mistyped
/// or outdated token of this server, and a retry would not help.
pub(crate) fn explain_unsent(config: &Config, error: &CallError) -> Option<String> {
    let is_withheld = config.credentials.ca.is_none()
        && matches!(error, CallError::Unsent(last) if last.is_about_credentials());
    is_withheld.then(|| with_advice(config, &error.refusal().text))
}

fn with_advice(config: &Config, why: &str) -> String {
    let advice = match config.login_token {
        Some(_) => "use the token in the file that `ordo web` named at its start",
        None => "`ordo web` needs a token of its own: set `login_token_file` in its configuration",
    };
    format!("{why}; if the nodes require no roles, {advice}")
}

/// The digests of the tokens that have recently passed [`check`], so that a call to the API need not cost two to the nodes.
#[derive(Default)]
pub(crate) struct AdmittedTokens(Mutex<HashMap<String, Instant>>);

impl AdmittedTokens {
    pub(crate) fn contains(&self, token: &Secret) -> bool {
        let key = digest(token.expose());
        let at = self.0.lock().get(&key).copied();
        at.is_some_and(|at| at.elapsed() < ADMITTED_FOR)
    }

    pub(crate) fn insert(&self, token: &Secret) {
        let key = digest(token.expose());
        let mut all = self.0.lock();
        all.retain(|_, at| at.elapsed() < ADMITTED_FOR);
        if all.len() < ADMITTED_MAX {
            all.insert(key, Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_so_many_tokens_are_remembered_and_only_briefly() {
        let admitted = AdmittedTokens::default();
        let token = |number: usize| format!("{number:032}").parse().unwrap();
        (0..=ADMITTED_MAX).for_each(|number| admitted.insert(&token(number)));
        assert!(admitted.contains(&token(0)) && !admitted.contains(&token(ADMITTED_MAX)));
        tokio::time::advance(ADMITTED_FOR).await;
        assert!(!admitted.contains(&token(0)));
        admitted.insert(&token(ADMITTED_MAX));
        assert!(admitted.contains(&token(ADMITTED_MAX)));
    }
}
