//! The addresses of removed members. A removed node that is reverted to a time before the current members joined cannot
//! find them, so the members keep polling its old address.

use ordo_storage::Membership;
use serde::{Deserialize, Serialize};

const FORMER_MEMBERS_MAX: usize = 16;
/// Time for which a former member's address is polled: 30 days. The address may later be given to another service.
const KEPT_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FormerMember {
    node_id: u64,
    peer: String,
    left_at_ms: u64,
}

/// The recently removed members, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FormerMembers(Vec<FormerMember>);

impl FormerMembers {
    /// Adds the members of `before` whose peer addresses are not in `current`, and drops records that have expired or
    /// whose address is in use again.
    pub(super) fn update(&mut self, before: &Membership, current: &Membership, now_ms: u64) {
        let is_vacant = |peer: &str| current.nodes().all(|(_, member)| member.peer != peer);
        self.0
            .retain(|former| is_vacant(&former.peer) && now_ms < former.left_at_ms + KEPT_MS);
        for (node_id, member) in before.nodes().filter(|(_, member)| is_vacant(&member.peer)) {
            self.0.insert(
                0,
                FormerMember {
                    node_id: *node_id,
                    peer: member.peer.clone(),
                    left_at_ms: now_ms,
                },
            );
        }
        self.0.truncate(FORMER_MEMBERS_MAX);
    }

    pub(super) fn addresses(&self) -> Vec<(u64, String)> {
        self.0
            .iter()
            .map(|former| (former.node_id, former.peer.clone()))
            .collect()
    }
}
