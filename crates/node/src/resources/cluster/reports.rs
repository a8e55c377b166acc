//! Records what the other nodes report about their memory and disk, and whether they can reach this node.

use super::{AddressMismatch, ClusterResources, NodeResources, PeerReport};
use ordo_storage::Member;
use ordo_wire::internal::v1::GetRoomResponse;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Time without an incoming call after which this node considers itself unreachable or out of touch.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

impl ClusterResources {
    /// Records the result of polling a node. `answer` is `None` if the node did not respond.
    pub(crate) fn report(&self, node_id: u64, answer: Option<&GetRoomResponse>) {
        let now = Instant::now();
        let mut state = self.lock();
        let report = state.others.entry(node_id).or_insert(PeerReport {
            at: now,
            resources: None,
        });
        if let Some(answer) = answer {
            report.at = now;
            let resources = answer.room.as_ref().map(NodeResources::from_proto);
            report.resources = resources.map(|resources| (resources, now));
        }
    }

    pub(crate) fn forget_all_but(&self, members: &BTreeMap<u64, Member>) {
        self.lock()
            .others
            .retain(|node_id, _| members.contains_key(node_id));
    }

    /// Checks that the other members can reach this node at its address in the membership, and returns a diagnosis if
    /// not. Every member polls every other one, so a node that reaches others (`reached`) but is never called has moved
    /// or has been removed.
    pub(crate) fn check_reachability(
        &self,
        member: &Member,
        reached: bool,
    ) -> Option<AddressMismatch> {
        let since = self.lock().last_called_at.elapsed();
        if !reached || since < CALL_TIMEOUT {
            return None;
        }
        let text = format!(
            "no other node reaches this one, although it reaches them; its address in the membership is {}: if it was \
             moved, run `ordo cluster move {} --peer ADDR --public ADDR`; if it was removed, stop it",
            member.peer, self.own
        );
        Some(AddressMismatch {
            text,
            cut_off: true,
        })
    }

    pub(crate) fn set_misplaced(&self, misplaced: Option<AddressMismatch>) {
        let mut state = self.lock();
        if state.misplaced.is_some() != misplaced.is_some() {
            match &misplaced {
                Some(misplaced) => tracing::error!("{}", misplaced.text),
                None => {
                    tracing::info!("this node is reachable at its address in the membership again")
                }
            }
        }
        state.misplaced = misplaced;
    }
}
