//! Calls that list and resolve held messages and keys, and release interfaces after a restore.

use super::Admin;
use super::call::AdminCallKind;
use crate::error::CallError;
use ordo_wire::v1::{
    Held, ListHeldRequest, ListHeldResponse, ReleaseInterfacesRequest, ReleaseInterfacesResponse,
    ResolveKeyRequest, ResolveKeyResponse, ResolveMessageRequest, ResolveMessageResponse,
};

impl Admin {
    /// Returns one page of the items that need an operator's decision: failed messages, destinations whose receiver
    /// refused a message, held keys, and multipart orders that were left open for too long.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_held(&self, request: ListHeldRequest) -> Result<ListHeldResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Returns all items that need an operator's decision, as in `list_held`, on interfaces whose names begin with
    /// `prefix`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn all_held(&self, prefix: &str) -> Result<Vec<Held>, CallError> {
        Ok(self.all_held_with_counts(prefix).await?.held)
    }

    /// Like [`Self::all_held`], but also returns the counts of the holds that are not listed.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn all_held_with_counts(&self, prefix: &str) -> Result<ListHeldResponse, CallError> {
        let mut all = ListHeldResponse::default();
        loop {
            let last = all.held.last();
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
            if all.held.is_empty() {
                all = page;
            } else {
                all.held.extend(page.held);
            }
            all.more = more;
            if !more {
                return Ok(all);
            }
        }
    }

    /// Ends the restore hold on the selected interfaces. Makes as many calls as needed, and returns their counts
    /// summed. Interfaces that are not held are unchanged, so the call is idempotent.
    ///
    /// # Errors
    /// See [`CallError`]. Some of the interfaces may have been released.
    pub async fn release_interfaces(
        &self,
        mut request: ReleaseInterfacesRequest,
    ) -> Result<ReleaseInterfacesResponse, CallError> {
        let mut all = ReleaseInterfacesResponse::default();
        loop {
            let some = self
                .call(AdminCallKind::Repeatable, request.clone())
                .await?;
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

    /// Applies an operator's decision to an unreleased failed message, or to a message that a destination's receiver
    /// refused. If the request carries a turn and another decision has changed that turn, the call is refused
    /// ([`Reason::Stale`](ordo_wire::v1::Reason::Stale)) and nothing changes.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn resolve_message(
        &self,
        request: ResolveMessageRequest,
    ) -> Result<ResolveMessageResponse, CallError> {
        self.call(AdminCallKind::Change, request).await
    }

    /// Ends the hold on a key. The key's messages re-enter the interface at the tail, ordered by origin. The request
    /// carries the hold's generation, and is refused if that is stale, like the turn in [`Admin::resolve_message`].
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn resolve_key(
        &self,
        request: ResolveKeyRequest,
    ) -> Result<ResolveKeyResponse, CallError> {
        self.call(AdminCallKind::Change, request).await
    }
}
