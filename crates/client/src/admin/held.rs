//! Calls that list and resolve held messages and keys, and release interfaces after a restore.

use super::Admin;
use super::call::Kind;
use crate::error::CallError;
use ordo_wire::v1::{
    Held, ListHeldRequest, ListHeldResponse, ReleaseInterfacesRequest, ReleaseInterfacesResponse,
    ResolveKeyRequest, ResolveKeyResponse, ResolveMessageRequest, ResolveMessageResponse,
};

impl Admin {
    /// Returns one page of what waits for an operator: failed messages, destinations whose receiver refused something,
    /// keys, and orders that were left open for too long.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_held(&self, request: ListHeldRequest) -> Result<ListHeldResponse, CallError> {
        self.call(Kind::Read, request).await
    }

    /// Returns everything that waits for an operator on interfaces whose names begin with `prefix`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn all_held(&self, prefix: &str) -> Result<Vec<Held>, CallError> {
        let mut all: Vec<Held> = Vec::new();
        loop {
            let last = all.last();
            let request = ListHeldRequest {
                prefix: prefix.to_owned(),
                after: last.map(|held| held.interface.clone()).unwrap_or_default(),
                after_key: last.map(|held| held.key.clone()).unwrap_or_default(),
                after_destination: last
                    .filter(|held| !held.key.is_empty())
                    .map(|held| held.destination.clone())
                    .unwrap_or_default(),
                after_generation: last.map_or(0, |held| held.generation),
                ..ListHeldRequest::default()
            };
            let page = self.list_held(request).await?;
            let more = page.more && !page.held.is_empty();
            all.extend(page.held);
            if !more {
                return Ok(all);
            }
        }
    }

    /// Ends the hold that a restore has put on interfaces, with as many calls as that takes, and returns the sums of
    /// their counts. What is not held stays as it is, so it can be repeated.
    ///
    /// # Errors
    /// See [`CallError`]. Some of the interfaces may have been released.
    pub async fn release_interfaces(
        &self,
        mut request: ReleaseInterfacesRequest,
    ) -> Result<ReleaseInterfacesResponse, CallError> {
        let mut all = ReleaseInterfacesResponse::default();
        loop {
            let some = self.call(Kind::Repeatable, request.clone()).await?;
            all.interfaces += some.interfaces;
            all.ingest_released += some.ingest_released;
            all.delivery_released += some.delivery_released;
            all.ingest_held += some.ingest_held;
            all.delivery_held += some.delivery_held;
            all.receivers_ahead += some.receivers_ahead;
            if some.next_after.is_empty() {
                return Ok(all);
            }
            request.after = some.next_after;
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
        self.check_edit(request.edit.as_ref()).await?;
        self.call(Kind::Change, request).await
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
        self.check_edit(request.edit.as_ref()).await?;
        if !request.destination.is_empty() {
            self.check_level("resolving a key for a destination")
                .await?;
        }
        self.call(Kind::Change, request).await
    }
}
