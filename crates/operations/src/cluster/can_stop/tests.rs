use ordo_client::proto::{ClusterProblem, Node, NodeRoom, NodeSecurity};

use super::StopVerdict::{Hidden, NotMember, NotNow, Safe, TooFewVoters};
use super::*;

const PROOF: LivenessProof = LivenessProof {
    index: 100,
    age_ms: 200,
};

/// The answers of a healthy cluster that node 1 leads.
struct Nodes(StatusResponses);

impl Nodes {
    fn new(voters: u64, learners: u64) -> Self {
        let ids = || 1..=voters + learners;
        let node = |node_id: u64, teller: u64| Node {
            node_id,
            public_address: format!("n{node_id}"),
            storage_id: vec![node_id as u8; 16].into(),
            role: i32::from(match node_id {
                1 => NodeRole::Leader,
                _ if node_id <= voters => NodeRole::Follower,
                _ => NodeRole::Learner,
            }),
            matched_index: PROOF.index,
            room: Some(NodeRoom::default()),
            silent_ms: (teller != node_id).then_some(50),
            ..Node::default()
        };
        let answer = |node_id: u64| GetClusterStatusResponse {
            cluster_id: vec![7; 16].into(),
            node_id,
            storage_id: vec![node_id as u8; 16].into(),
            leader_id: 1,
            leader_confirmed: node_id == 1,
            applied_index: PROOF.index,
            nodes: ids().map(|id| node(id, node_id)).collect(),
            feature_level_max: 4,
            security: Some(NodeSecurity::default()),
            ..GetClusterStatusResponse::default()
        };
        Self(ids().map(|id| (format!("n{id}"), Ok(answer(id)))).collect())
    }

    fn with(mut self, node_id: u64, change: impl FnOnce(&mut GetClusterStatusResponse)) -> Self {
        let answer = self.0.get_mut(&format!("n{node_id}"));
        change(answer.and_then(|it| it.as_mut().ok()).expect("it answers"));
        self
    }

    fn without(mut self, node_id: u64) -> Self {
        self.0
            .insert(format!("n{node_id}"), Err("refused".to_owned()));
        self
    }

    fn stop(&self, node_id: u64) -> CanStop {
        let named: Vec<String> = self.0.keys().cloned().collect();
        let status = Status::new(&named, self.0.clone());
        judge(&status, &self.0, node_id, PROOF)
    }

    /// The failures that `ordo status` says are tolerated, and the kinds of its problems.
    fn shown(&self) -> (Option<usize>, String) {
        let shown = crate::attention::Attention::new(Status::new(&[], self.0.clone()), None, "");
        let problems = shown
            .problems
            .iter()
            .filter(|it| it.kind != "feature_level");
        let kinds = problems
            .map(|it| it.kind.as_str())
            .collect::<Vec<_>>()
            .join(" ");
        (shown.cluster.tolerance.map(|it| it.failures), kinds)
    }

    fn verdicts<const N: usize>(&self, ids: [u64; N]) -> [StopVerdict; N] {
        ids.map(|node_id| self.stop(node_id).verdict)
    }
}

fn cannot_connect(to: u64) -> ClusterProblem {
    ClusterProblem {
        unreachable_node_id: to,
        ..Kind::PeerConnection.problem("the handshake fails")
    }
}

#[test]
fn only_voters_other_than_the_node_form_the_quorum() {
    let healthy = Nodes::new(3, 1);
    assert_eq!(healthy.verdicts([1, 2, 3, 4]), [Safe; 4]);
    assert_eq!(healthy.stop(1).healthy_voters, [2, 3]);
    assert_eq!(healthy.stop(9).verdict, NotMember);
    let one_down = healthy.without(3);
    assert_eq!(
        one_down.verdicts([1, 2, 3, 4]),
        [NotNow, NotNow, Safe, Safe]
    );
    assert_eq!(Nodes::new(1, 1).verdicts([1, 2]), [TooFewVoters, Safe]);
    assert_eq!(Nodes::new(2, 0).verdicts([1, 2]), [TooFewVoters; 2]);
    assert_eq!(Nodes::new(4, 0).without(4).stop(1).verdict, NotNow);
    let five = Nodes::new(5, 0).without(5);
    assert_eq!(five.stop(1).verdict, Safe);
    assert_eq!(five.stop(1).problems, ["node 5 is unreachable: refused"]);
    assert_eq!(five.without(4).stop(1).verdict, NotNow);
}

#[test]
fn a_voter_that_answers_counts_only_if_it_is_healthy() {
    type Change = fn(&mut GetClusterStatusResponse);
    let cases: [(u64, Change, &str); 13] = [
        (1, |it| it.nodes[2].matched_index = 99, "stored 99 of 100"),
        (3, |it| it.log_sync_age_ms = Some(201), "write to its disk"),
        (
            3,
            |it| it.nodes[2].push_faults(Kind::StorageDamaged),
            "damaged",
        ),
        (3, |it| it.applied_index = 99, "applied 99 of 100"),
        (3, |it| it.not_ready = "it stops".into(), "it stops"),
        (3, |it| it.leader_id = 0, "does not follow node 1"),
        (3, |it| it.storage_id = vec![9; 16].into(), "replaced"),
        (3, |it| it.nodes[2].diverged_index = 7, "diverged"),
        (1, |it| it.nodes[2].silent_ms = Some(201), "to the leader"),
        (1, |it| it.nodes[2].silent_ms = None, "to the leader"),
        (
            3,
            |it| it.typed_problems = vec![Kind::PeerConnection.problem("node 3 knows no leader")],
            "knows no leader",
        ),
        (
            3,
            |it| it.typed_problems = vec![Kind::CertificateExpired.problem("expired")],
            "expired",
        ),
        (
            3,
            |it| {
                it.nodes[2].room = Some(NodeRoom {
                    disk_free_bytes: Some(1),
                    disk_free_bytes_min: 2,
                    ..NodeRoom::default()
                });
            },
            "low on disk space",
        ),
    ];
    for (teller, change, expected) in cases {
        let nodes = Nodes::new(3, 0).with(teller, change);
        assert_eq!(
            nodes.verdicts([1, 2, 3]),
            [NotNow, NotNow, Safe],
            "{expected}"
        );
        let problems = nodes.stop(2).problems.join("\n");
        assert!(problems.contains(expected), "{problems}");
    }
}

#[test]
fn the_remaining_voters_must_reach_each_other_in_both_directions() {
    for nodes in [
        Nodes::new(3, 0).with(2, |it| it.nodes[2].room = None),
        Nodes::new(3, 0).with(2, |it| it.nodes[2].silent_ms = Some(201)),
        Nodes::new(3, 0).with(3, |it| it.nodes[1].silent_ms = None),
        Nodes::new(3, 0).with(3, |it| it.typed_problems = vec![cannot_connect(2)]),
    ] {
        assert_eq!(nodes.verdicts([1, 2, 3]), [NotNow, Safe, Safe]);
    }
    let cut_off = Nodes::new(5, 0).with(2, |it| {
        it.typed_problems = [3, 4, 5].map(cannot_connect).into();
    });
    assert_eq!(cut_off.stop(1).healthy_voters, [3, 4, 5]);
}

#[test]
fn the_status_counts_the_same_voters() {
    type Change = fn(&mut GetClusterStatusResponse);
    let cases: [(u64, Change, u64, &str); 4] = [
        (
            1,
            |it| (it.nodes[2].matched_index, it.due_index) = (5, 90),
            3,
            "node_lagging",
        ),
        (
            1,
            |it| it.nodes[0].push_faults(Kind::StorageStalled),
            1,
            "storage_stalled",
        ),
        (
            2,
            |it| it.nodes[1].unreached_node_ids = vec![3],
            3,
            "peer_connection",
        ),
        (
            1,
            |it| it.nodes[2].silent_ms = Some(10_001),
            3,
            "peer_connection",
        ),
    ];
    for (teller, change, flawed, kind) in cases {
        let nodes = Nodes::new(3, 0).with(teller, change);
        assert_eq!(nodes.shown(), (Some(0), kind.to_owned()));
        assert_eq!(nodes.stop(flawed).verdict, Safe, "{kind}");
        assert_eq!(nodes.stop(flawed % 3 + 1).verdict, NotNow, "{kind}");
    }
    let shrunk = Nodes::new(1, 0).with(1, |it| it.configured_voters = 3);
    for (nodes, tolerated, kinds) in [
        (Nodes::new(1, 0), Some(0), ""),
        (Nodes::new(3, 2), Some(1), ""),
        (Nodes::new(5, 0), Some(2), ""),
        (shrunk, Some(0), "too_few_voters"),
        (Nodes::new(2, 0), Some(0), "too_few_voters"),
        (Nodes::new(4, 1), Some(1), "too_few_voters"),
        // The other nodes still have responses from these.
        (Nodes::new(3, 0).without(3), Some(1), "node_unreachable"),
        (Nodes::new(3, 0).without(1), None, "leader_unreachable"),
    ] {
        assert_eq!(nodes.shown(), (tolerated, kinds.to_owned()));
    }
}

#[test]
fn nothing_is_safe_without_a_leader_a_settled_membership_and_the_nodes_problems() {
    let three = || Nodes::new(3, 0);
    let unconfirmed = three().with(1, |it| it.leader_confirmed = false);
    assert_eq!(unconfirmed.verdicts([1, 2, 9]), [NotNow; 3]);
    let joint = three().with(1, |it| it.membership_changing = true);
    assert_eq!(joint.stop(3).verdict, NotNow);
    let scoped = three().with(2, |it| it.security = None);
    assert_eq!(scoped.stop(3).verdict, Hidden);
    let new = (1..=3).fold(three(), |nodes, id| {
        nodes.with(id, |it| *it = GetClusterStatusResponse::default())
    });
    assert_eq!(new.stop(1).verdict, NotMember);
    assert_eq!(new.without(3).stop(1).verdict, NotNow);
}

#[test]
fn what_may_keep_the_node_from_starting_is_a_warning() {
    let nodes = Nodes::new(3, 0).with(2, |it| {
        it.typed_problems = vec![
            Kind::ConfigurationFile.problem("a bad key"),
            Kind::IdentityProvider.problem("an outage"),
        ];
    });
    assert_eq!(nodes.verdicts([1, 2]), [Safe; 2]);
    assert_eq!(nodes.stop(2).warnings, ["a bad key", "an outage"]);
    assert!(nodes.stop(1).warnings.is_empty());
}
