use super::Divergence;
use crate::config::Config;
use crate::identity::NodeIdentity;
use ordo_storage::{Member, Membership, StateHash};
use std::sync::Arc;
use tempfile::TempDir;
use uuid::Uuid;

/// Members numbered from 1, each with its number as its storage id.
struct Replicas {
    nodes: Vec<Divergence>,
    membership: Membership,
    _directory: TempDir,
}

fn membership(voters: u64, storage_ids: impl Iterator<Item = u128>) -> Membership {
    let member = |storage_id| Member {
        peer: String::new(),
        public: String::new(),
        storage_id: Uuid::from_u128(storage_id),
    };
    let members: std::collections::BTreeMap<u64, Member> =
        (1..).zip(storage_ids.map(member)).collect();
    Membership::new(vec![(1..=voters).collect()], members).unwrap()
}

impl Replicas {
    fn new(voters: u64, members: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let node = |node_id: u64| {
            let config = Config::local(node_id, directory.path().join(node_id.to_string()));
            let identity = NodeIdentity::open(&config, || Uuid::from_u128(node_id.into())).unwrap();
            identity.adopt(Uuid::max()).unwrap();
            Divergence::new(Arc::new(identity))
        };
        Self {
            nodes: (1..=members).map(node).collect(),
            membership: membership(voters, 1..=members.into()),
            _directory: directory,
        }
    }

    /// Gives each node its hash at `index`, or none for 0, and lets all learn the results.
    fn hash(&self, index: u64, hashes: &[u128]) {
        for (node, hash) in self.nodes.iter().zip(hashes).filter(|(_, hash)| **hash > 0) {
            // In the high half, which has a field of its own in reports.
            let hash = hash << 64;
            node.record_own_hash(StateHash { index, hash });
        }
        for _round in 0..2 {
            for node in &self.nodes {
                for other in self.nodes.iter().filter(|it| !std::ptr::eq(*it, node)) {
                    let identity = &other.identity;
                    node.record_peer_report(
                        identity.node_id(),
                        identity.storage_id(),
                        other.report(),
                    );
                }
                node.compare(&self.membership);
            }
        }
    }

    fn diverged(&self) -> Vec<u64> {
        let nodes = self.nodes.iter().filter(|node| node.is_diverged());
        nodes.map(|node| node.identity.node_id()).collect()
    }

    fn alarms(&self) -> usize {
        let nodes = self.nodes.iter();
        nodes.filter(|node| !node.problems().is_empty()).count()
    }
}

#[test]
fn only_an_agreeing_majority_of_voters_makes_a_node_diverged() {
    let check = |voters, hashes: &[u128], diverged: &[u64], alarms| {
        let replicas = Replicas::new(voters, hashes.len() as u64);
        replicas.hash(10, hashes);
        assert_eq!(replicas.diverged(), diverged, "{hashes:?}");
        assert_eq!(replicas.alarms(), alarms, "{hashes:?}");
    };
    check(3, &[1, 1, 1], &[], 0);
    check(3, &[1, 2, 1], &[2], 3);
    check(3, &[1, 2, 3], &[], 3);
    check(3, &[1, 2, 0], &[], 2);
    check(2, &[1, 2], &[], 2);
    check(1, &[1, 2], &[], 2);
    check(3, &[1, 1, 1, 2], &[4], 4);
    check(3, &[1, 2, 0, 1, 1], &[], 4);
    check(5, &[1, 2, 1, 2, 1], &[2, 4], 5);
}

#[test]
fn a_diverged_node_stays_so_and_outvotes_nobody() {
    let replicas = Replicas::new(3, 3);
    replicas.hash(10, &[1, 1, 2]);
    replicas.hash(20, &[3, 3, 3]);
    assert_eq!(replicas.diverged(), [3]);
    replicas.hash(30, &[4, 5, 5]);
    assert_eq!(replicas.diverged(), [3]);
    assert_eq!(replicas.nodes[0].agreement().unwrap().index, 20);

    replicas.nodes[2].store().unwrap();
    let restarted = Divergence::new(Arc::clone(&replicas.nodes[2].identity));
    restarted.load().unwrap();
    assert_eq!(restarted.diverged_index(3), Some(10));
}

#[test]
fn an_alarm_lasts_until_the_nodes_agree_or_one_is_replaced() {
    let replicas = Replicas::new(2, 2);
    replicas.hash(1, &[1, 2]);
    for index in 2..10 {
        replicas.hash(index, &[1, 0]);
    }
    assert_eq!(replicas.alarms(), 2);
    assert_eq!(replicas.nodes[0].problems(), replicas.nodes[1].problems());
    replicas.hash(10, &[1, 1]);
    assert_eq!(replicas.alarms(), 0);
    replicas.hash(11, &[1, 2]);
    assert!(replicas.nodes[0].differs(2));
    replicas.nodes[0].compare(&membership(2, [1, 7].into_iter()));
    assert!(replicas.nodes[0].problems().is_empty());
}
