//! Finds the messages of `--hl7-dir` whose ids are in use, and which the cluster may therefore refuse as conflicts.

use std::collections::HashSet;

use anyhow::Result;
use bytes::Bytes;
use ordo_client::{Admin, Uuid, proto};

/// Where the nodes look for an id.
#[derive(Clone, Copy)]
pub(super) enum IdStore {
    Memory,
    MemoryAndDisk,
}

/// Returns for each id whether `interface` knows it, whatever its contents were.
pub(super) async fn are_known(
    admin: &Admin,
    interface: &str,
    ids: &[Uuid],
    store: IdStore,
) -> Result<Vec<bool>> {
    let query = proto::OwnershipQuery {
        interface: interface.to_owned(),
        message_ids: (ids.iter())
            .map(|id| Bytes::copy_from_slice(id.as_bytes()))
            .collect(),
        digests: match store {
            IdStore::Memory => Vec::new(),
            IdStore::MemoryAndDisk => vec![Bytes::new(); ids.len()],
        },
    };
    let answer = admin.get_ownership(vec![query]).await?;
    let known = answer.interfaces.into_iter();
    Ok(known.flat_map(|ownership| ownership.known).collect())
}

/// The ids that the interface knew at the last lookup, and those that may not have reached it by then.
pub(super) struct UsedIds {
    admin: Admin,
    ids: HashSet<Uuid>,
    /// The ids of the last lookup, whose messages may still be in flight at the next.
    last_batch: Vec<Uuid>,
    was_last_in_use: bool,
}

impl UsedIds {
    pub(super) fn new(admin: Admin) -> Self {
        Self {
            admin,
            ids: HashSet::new(),
            last_batch: Vec::new(),
            was_last_in_use: false,
        }
    }

    pub(super) async fn look_up(&mut self, interface: &str, ids: &[Uuid]) -> Result<()> {
        // A reusable id conflicts only while it is in memory.
        let known = are_known(&self.admin, interface, ids, IdStore::Memory).await?;
        let used = ids.iter().zip(known).filter(|(_, is_known)| *is_known);
        let in_flight = std::mem::replace(&mut self.last_batch, ids.to_vec());
        self.ids = used.map(|(id, _)| *id).chain(in_flight).collect();
        Ok(())
    }

    /// Records the next message's id, and returns true if it is new and follows a used one. That message must wait for
    /// the earlier responses. A series of used ids need not, because it stores only corrections of messages that came earlier.
    pub(super) fn must_wait(&mut self, id: Uuid) -> bool {
        let is_new = self.ids.insert(id);
        std::mem::replace(&mut self.was_last_in_use, !is_new) && is_new
    }
}
