//! Calls that list and resolve held messages and keys.

use super::Admin;
use super::call::Kind;
use crate::error::CallError;
use ordo_wire::v1::{
    Held, ListHeldRequest, ListHeldResponse, ResolveKeyRequest, ResolveKeyResponse,
    ResolveMessageRequest, ResolveMessageResponse,
};

impl Admin {
    /// Returns one page of what waits for a person: failed messages, destinations whose receiver refused something,
    /// keys, and orders that were left open for too long.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_held(&self, request: ListHeldRequest) -> Result<ListHeldResponse, CallError> {
        self.call(Kind::Read, request, async |mut c, r| c.list_held(r).await)
            .await
    }

    /// Returns everything that waits for a person on interfaces whose names begin with `prefix`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn all_held(&self, prefix: &str) -> Result<Vec<Held>, CallError> {
        let mut all: Vec<Held> = Vec::new();
        loop {
            let last = all.last();
            let request = ListHeldRequest {
                prefix: prefix.to_owned(),
                limit: 0,
                after: last.map(|held| held.interface.clone()).unwrap_or_default(),
                after_key: last.map(|held| held.key.clone()).unwrap_or_default(),
                after_destination: last
                    .filter(|held| !held.key.is_empty())
                    .map(|held| held.destination.clone())
                    .unwrap_or_default(),
                after_generation: last.map_or(0, |held| held.generation),
            };
            let page = self.list_held(request).await?;
            let more = page.more && !page.held.is_empty();
            all.extend(page.held);
            if !more {
                return Ok(all);
            }
        }
    }

    /// Decides about a failed message that is not released, or about what a destination's receiver refused. Where the
    /// request names a turn and another decision came first it is refused
    /// ([`Reason::Stale`](ordo_wire::v1::Reason::Stale)) and nothing changes.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn resolve_message(
        &self,
        request: ResolveMessageRequest,
    ) -> Result<ResolveMessageResponse, CallError> {
        self.call(Kind::Change, request, async |mut c, r| {
            c.resolve_message(r).await
        })
        .await
    }

    /// Ends the hold of a key: its messages enter again at the tail, in order of their origins. The request names the
    /// hold's generation, and is refused like [`Admin::resolve_message`].
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn resolve_key(
        &self,
        request: ResolveKeyRequest,
    ) -> Result<ResolveKeyResponse, CallError> {
        if !request.destination.is_empty() {
            self.check_level("resolving a key for a destination")
                .await?;
        }
        self.call(Kind::Change, request, async |mut c, r| {
            c.resolve_key(r).await
        })
        .await
    }
}
