//! The console's sessions. Sessions are stored in the server's memory, and the browser holds only a random id.
//!
//! A session has no privileges of its own: it stores the token of the user who logged in, and the nodes authorize every
//! call.

pub(crate) mod cookies;
mod posted;
mod table;
mod visitor;

use std::any::Any;
use std::collections::VecDeque;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ordo_client::proto::GetCallerResponse;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::login::Tokens;
pub(crate) use posted::{PostedForm, read_form};
pub(crate) use table::Sessions;
pub(crate) use visitor::{REFRESH, Visitor, ask_caller};

/// Maximum number of values, such as previews, drafts and searches, that one session stores. The least recently used
/// value is evicted.
const VALUES_MAX: usize = 32;

/// The server-side state of one browser's console session.
pub(crate) struct Session {
    /// The identity of the logged-in user; empty for an anonymous session, and for the server's own token.
    pub(crate) identity: String,
    pub(crate) csrf: String,
    /// The user's tokens; `None` for an anonymous session. The lock is held during a renewal, because a refresh token
    /// may be valid only once.
    tokens: Option<Arc<tokio::sync::Mutex<Tokens>>>,
    /// The user's identity and roles as a node last reported them. Pages use this cached copy while no node responds.
    caller: Mutex<Arc<GetCallerResponse>>,
    /// The values that pages have stored in the session, as (id, value), with the most recently used last.
    values: Mutex<VecDeque<(String, Arc<dyn Any + Send + Sync>)>>,
}

impl Session {
    pub(crate) fn new(caller: GetCallerResponse, tokens: Option<Tokens>) -> Arc<Self> {
        Arc::new(Self {
            identity: caller.identity.clone(),
            csrf: random_id(),
            tokens: tokens.map(|tokens| Arc::new(tokens.into())),
            caller: Mutex::new(Arc::new(caller)),
            values: Mutex::default(),
        })
    }

    fn is_logged_in(&self) -> bool {
        self.tokens.is_some()
    }

    fn store<T: Any + Send + Sync>(&self, value: T) -> String {
        let id = random_id();
        let mut values = self.values.lock();
        if values.len() == VALUES_MAX {
            values.pop_front();
        }
        values.push_back((id.clone(), Arc::new(value)));
        id
    }

    fn limit_stored<T: Any>(&self, most: usize, counts: impl Fn(&T) -> bool) {
        let mut values = self.values.lock();
        let mut counted = 0;
        for at in (0..values.len()).rev() {
            if values[at].1.downcast_ref().is_some_and(&counts) {
                counted += 1;
                if counted > most {
                    values.remove(at);
                }
            }
        }
    }

    fn get_stored<T: Any + Send + Sync>(&self, id: &str) -> Option<Arc<T>> {
        let mut values = self.values.lock();
        let at = values.iter().position(|(kept, _)| kept == id)?;
        let (id, value) = values.remove(at)?;
        values.push_back((id, Arc::clone(&value)));
        value.downcast().ok()
    }
}

/// Returns 256 random bits, encoded as 43 characters that need no escaping in URLs and cookies.
pub(crate) fn random_id() -> String {
    URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

/// Returns the SHA-256 hash of a secret, in URL-safe base64. Secrets are compared and looked up by their hashes, so
/// that timing reveals nothing about them.
pub(crate) fn digest(secret: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(secret))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_keeps_its_most_recently_used_values_for_itself() {
        let [session, other] = [(); 2].map(|()| Session::new(GetCallerResponse::default(), None));
        let ids: Vec<_> = (0..VALUES_MAX).map(|value| session.store(value)).collect();
        assert_eq!(session.get_stored::<usize>(&ids[0]), Some(Arc::new(0)));
        session.store("one more");
        assert_eq!(session.get_stored::<usize>(&ids[1]), None);
        assert_eq!(session.get_stored::<usize>(&ids[0]), Some(Arc::new(0)));
        assert_eq!(session.get_stored::<String>(&ids[0]), None);
        assert_eq!(other.get_stored::<usize>(&ids[0]), None);
    }

    #[test]
    fn a_limit_drops_only_the_oldest_values_of_its_kind() {
        let session = Session::new(GetCallerResponse::default(), None);
        let text = session.store("text");
        let ids = [1, 2, 3, 5].map(|value: usize| session.store(value));
        session.limit_stored(2, |value: &usize| *value != 2);
        let left = ids.map(|id| session.get_stored::<usize>(&id).is_some());
        assert_eq!(left, [false, true, true, true]);
        assert!(session.get_stored::<&str>(&text).is_some());
    }
}
