use super::{NodeResources, VoterSets, VoterStatus, judge_capacity};
use ordo_wire::v1::ClusterProblemKind as Kind;
use std::collections::BTreeSet;

fn voters(own: u64, leads: bool, sets: &[&[u64]]) -> VoterSets {
    VoterSets {
        own,
        leads,
        sets: sets
            .iter()
            .map(|set| set.iter().copied().collect::<BTreeSet<u64>>())
            .collect(),
    }
}

fn full() -> VoterStatus {
    VoterStatus::Lacks(Kind::Disk.problem("its disk has 1 bytes left"))
}

fn refusal(voters: &VoterSets, of: [VoterStatus; 3]) -> Option<String> {
    judge_capacity(voters, |node_id| of[node_id as usize - 1].clone()).refusal
}

#[test]
fn ingest_is_refused_while_a_quorums_capacity_is_gone() {
    use VoterStatus::{Sufficient, Unreachable};
    let three = voters(1, true, &[&[1, 2, 3]]);
    assert_eq!(refusal(&three, [Sufficient, Sufficient, Sufficient]), None);
    assert_eq!(refusal(&three, [Sufficient, full(), Sufficient]), None);
    let why = refusal(&three, [Sufficient, full(), full()]).unwrap();
    assert!(why.contains("node 2") && why.contains("node 3"), "{why}");
    // With one node away, the quorum depends on the other follower's capacity.
    let why = refusal(&three, [Sufficient, full(), Unreachable]).unwrap();
    assert!(why.contains("node 2") && why.contains("node 3"), "{why}");
    // A node that is away lacks nothing that is known.
    assert_eq!(refusal(&three, [Sufficient, Sufficient, Unreachable]), None);
    assert_eq!(
        refusal(&three, [Sufficient, Unreachable, Unreachable]),
        None
    );
    // The leader's own capacity is needed in any case; a follower's lack is its own.
    let why = refusal(&three, [full(), Sufficient, Sufficient]).unwrap();
    assert!(why.contains("the leader, node 1"), "{why}");
    assert_eq!(
        refusal(
            &voters(2, false, &[&[1, 2, 3]]),
            [full(), Sufficient, Sufficient]
        ),
        None
    );
}

#[test]
fn while_the_voters_change_both_quorums_need_capacity() {
    use VoterStatus::Sufficient;
    let joint = voters(1, true, &[&[1, 2, 3], &[1, 2]]);
    assert_eq!(refusal(&joint, [Sufficient, Sufficient, full()]), None);
    assert!(refusal(&joint, [Sufficient, full(), Sufficient]).is_some());
}

#[test]
fn what_lacks_is_said_with_value_and_limit() {
    let resources = NodeResources {
        memory: Some(100),
        memory_max: 100,
        disk_free: Some(80),
        disk_free_min: 80,
        disk_live: Some(1),
        disk_reclaimable: Some(2),
        disk_log: Some(3),
    };
    assert_eq!(resources.shortage(), None);
    assert!(!resources.is_ample());
    let full = NodeResources {
        disk_free: Some(79),
        ..resources
    };
    let why = full.shortage().unwrap().text;
    assert!(
        why.contains("79") && why.contains("must keep 80 (limits.disk_free_bytes"),
        "{why}"
    );
    let full = NodeResources {
        memory: Some(101),
        ..resources
    };
    let why = full.shortage().unwrap().text;
    assert!(
        why.contains("101") && why.contains("limits.memory_bytes is 100"),
        "{why}"
    );
    let unknown = NodeResources {
        memory: None,
        disk_free: None,
        ..resources
    };
    assert!(unknown.shortage().is_none() && unknown.is_ample());
    assert_eq!(NodeResources::from_proto(&full.to_proto()), full);
}
