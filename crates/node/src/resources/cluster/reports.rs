//! Records what the other nodes report, and whether they can reach this one.

use super::{ClusterResources, Misplaced, NodeResources, PeerReport};
use ordo_storage::Member;
use ordo_wire::internal::v1::GetRoomResponse;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Time without a call from another node after which a node that reaches others counts as misplaced.
pub(super) const UNCALLED: Duration = Duration::from_secs(10);

impl ClusterResources {
    /// Notes a node's answer: `None` if there was none.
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

    /// Checks that the other members find this node at its address in the membership. Every member asks every other one
    /// about its capacity: a node that reaches others and is never called is elsewhere, or no member any more.
    pub(crate) fn cut_off(&self, member: &Member, reached: bool) -> Option<Misplaced> {
        let since = self.lock().called.elapsed();
        if !reached || since < UNCALLED {
            return None;
        }
        let text = format!(
            "no other node reaches this one, although it reaches them; its address in the membership is {}: if it was \
             moved, run `ordo cluster move {} --peer ADDR --public ADDR`; if it was removed, stop it",
            member.peer, self.own
        );
        Some(Misplaced {
            text,
            cut_off: true,
        })
    }

    pub(crate) fn set_misplaced(&self, misplaced: Option<Misplaced>) {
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
