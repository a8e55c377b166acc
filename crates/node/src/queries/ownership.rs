//! Tells a producer which interfaces Ordo currently owns, as opposed to another system during a migration, and which of
//! the producer's messages they have accepted.

use super::StateReader;
use crate::access::Caller;
use crate::calls::ids::bytes_of;
use crate::calls::leadership::stopped;
use crate::leader::LeaderView;
use ordo_core::{InterfaceId, MessageId, StoredId};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::migration::{OwnershipQuery, ownership_queries_of};
use ordo_wire::status::Failure;
use ordo_wire::v1;

impl StateReader {
    pub(crate) async fn ownership(
        &self,
        caller: &Caller,
        request: v1::GetOwnershipRequest,
    ) -> Result<v1::GetOwnershipResponse, Failure> {
        let queries = ownership_queries_of(request)?;
        for query in &queries {
            caller.check(&query.interface)?;
        }
        let mut queries = queries.into_iter();
        let look = |view: LeaderView<'_>| view.state.incarnation();
        let incarnation = self.read(false, look).await?;
        let context = &self.context;
        let interfaces = context.in_slices(Vec::new(), move |done, view, slice| {
            for query in queries.by_ref() {
                let ownership = ownership_of(&query, view);
                // The queried digests need no lookup in the store while the interface accepts messages, because ingest
                // then recognizes the duplicates when they are sent.
                let asks_store =
                    query.any_contents || !ownership.accepting && !query.digests.is_empty();
                let interface = view.state.interface_named(&query.interface);
                let interface =
                    interface.filter(|interface| asks_store && interface.config.stores_ids());
                done.push((ownership, interface.map(|interface| (interface.id, query))));
                if slice.is_over() {
                    return false;
                }
            }
            true
        });
        let answers = interfaces.await.ok_or_else(|| stopped(context))?;
        let (mut interfaces, wanted): (Vec<_>, Vec<_>) = answers.into_iter().unzip();
        if wanted.iter().any(Option::is_some) {
            let add_stored = move |store: &StateStore| {
                for (ownership, wanted) in interfaces.iter_mut().zip(wanted) {
                    if let Some((interface, query)) = wanted {
                        mark_stored(store, interface, &query, &mut ownership.known)?;
                    }
                }
                Ok(interfaces)
            };
            interfaces = self.read_store(add_stored).await?;
        }
        Ok(v1::GetOwnershipResponse {
            interfaces,
            incarnation: incarnation.0,
        })
    }
}

fn mark_stored(
    store: &StateStore,
    interface: InterfaceId,
    query: &OwnershipQuery,
    known: &mut [bool],
) -> Result<(), StoreError> {
    for (place, id) in query.message_ids.iter().copied().enumerate() {
        if known[place] {
            continue;
        }
        known[place] = match query.digests.get(place) {
            Some(digest) => {
                let uses = store.id_uses(&[(interface, StoredId::new(id, *digest))])?;
                uses.iter().any(|uses| uses.same.is_some())
            }
            None => !store.uses_of_id(interface, id)?.is_empty(),
        };
    }
    Ok(())
}

fn ownership_of(query: &OwnershipQuery, view: &LeaderView<'_>) -> v1::Ownership {
    let Some(interface) = view.state.interface_named(&query.interface) else {
        return v1::Ownership::default();
    };
    let is_known = |id: &MessageId| interface.newest_of(*id).is_some();
    v1::Ownership {
        interface_id: bytes_of(interface.id.0),
        config_version: interface.config_version,
        forwarding: interface.forwarding,
        accepting: view
            .admission
            .is_some_and(|admission| admission.accepts(interface.id)),
        dedup_messages: view.state.dedup_messages(interface),
        known: query.message_ids.iter().map(is_known).collect(),
    }
}
