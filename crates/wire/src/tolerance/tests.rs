//! Every change in every state of up to five voters and a learner, against plain counts. Node 1 leads.

use super::*;

const PROOF: LivenessProof = LivenessProof {
    index: 100,
    age_ms: 50,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Healthy,
    /// Still stores entries.
    Diverged,
    /// Responds to heartbeats.
    DiskHangs,
    Dead,
    /// Only the proof shows it.
    JustDied,
}
use State::{Dead, DiskHangs, Diverged, Healthy, JustDied};

/// The last of the members is a learner.
fn status(members: &[State]) -> Status {
    let dead = (1..).zip(members).filter(|(_, state)| **state == Dead);
    let dead: Vec<u64> = dead.map(|(node_id, _)| node_id).collect();
    let nodes = (1..).zip(members).map(|(node_id, state)| {
        let role = match node_id {
            1 => NodeRole::Leader,
            _ if node_id == members.len() as u64 => NodeRole::Learner,
            _ => NodeRole::Follower,
        };
        let (matched_index, silent_ms) = match state {
            Healthy | Diverged => (100, 0),
            DiskHangs => (99, 0),
            JustDied => (99, 60),
            Dead => (99, 4_000),
        };
        Node {
            node_id,
            role: role.into(),
            matched_index,
            silent_ms: Some(silent_ms),
            diverged_index: u64::from(*state == Diverged),
            faults: (*state == DiskHangs)
                .then_some(Kind::StorageStalled.into())
                .into_iter()
                .collect(),
            unreached_node_ids: dead.clone(),
            ..Node::default()
        }
    });
    Status {
        node_id: 1,
        nodes: nodes.collect(),
        ..Status::default()
    }
}

fn obstacle_to(change: PlannedMemberChange, status: &Status) -> Option<Obstacle> {
    assess(status, &NodeStatusResults::new(), Some(change), Some(PROOF)).obstacle
}

fn check_all_changes(members: &[State]) {
    let most_are = |voters: &[State], states: &[State]| {
        2 * voters.iter().filter(|it| states.contains(it)).count() > voters.len()
    };
    let commits = |voters: &[State]| most_are(voters, &[Healthy, Diverged]);
    let is_healthy = |voters: &[State]| most_are(voters, &[Healthy]);
    let status = status(members);
    let expect = |change, is_allowed: bool| {
        let found = obstacle_to(change, &status);
        assert_eq!(
            found.is_none(),
            is_allowed,
            "{change:?} in {members:?}: {found:?}"
        );
    };
    let (learner, voters) = members.split_last().expect("there is a learner");
    for (place, state) in voters.iter().enumerate() {
        let node_id = place as u64 + 1;
        let mut after = voters.to_vec();
        after[place] = Dead;
        expect(PlannedMemberChange::Stop(node_id), is_healthy(&after));
        after.remove(place);
        let restores_health = !matches!(state, Healthy | JustDied) && commits(&after);
        expect(
            PlannedMemberChange::Remove(node_id),
            commits(voters) && (is_healthy(&after) || restores_health),
        );
    }
    let node_id = members.len() as u64;
    expect(PlannedMemberChange::Stop(node_id), is_healthy(voters));
    expect(PlannedMemberChange::Remove(node_id), true);
    let is_fit = *learner == Healthy || *learner == Diverged && is_healthy(members);
    expect(
        PlannedMemberChange::Promote(node_id),
        commits(voters) && is_fit,
    );
}

#[test]
fn every_change_is_decided_correctly_in_all_states_of_up_to_five_voters() {
    let mut clusters = vec![vec![Healthy], vec![Diverged], vec![DiskHangs]];
    for _voters in 1..=5 {
        let larger = clusters.iter().flat_map(|members| {
            [Healthy, Diverged, DiskHangs, Dead, JustDied].map(|it| [&members[..], &[it]].concat())
        });
        clusters = larger.collect();
        clusters
            .iter()
            .for_each(|members| check_all_changes(members));
    }
}

#[test]
fn a_refused_removal_names_its_obstacle() {
    for (voters, node_id, expected) in [
        (&[Healthy][..], 1, Some(Obstacle::TooFewVoters)),
        (&[Healthy, Healthy], 2, None),
        (&[Healthy, Dead], 2, Some(Obstacle::NoQuorumNow)),
        (&[Healthy, Healthy, Dead], 2, Some(Obstacle::TooFewHealthy)),
        (&[Healthy, Healthy, Dead], 3, None),
    ] {
        let status = status(&[voters, &[Healthy]].concat());
        assert_eq!(
            obstacle_to(PlannedMemberChange::Remove(node_id), &status),
            expected,
            "{voters:?}"
        );
    }
}

#[test]
fn the_only_voter_that_reaches_both_others_cannot_be_removed() {
    for (from, to, between) in [(2, 3, 1), (1, 3, 2), (3, 1, 2)] {
        let mut status = status(&[Healthy; 4]);
        status.nodes[from - 1].unreached_node_ids.push(to);
        for node_id in [2, 3, between] {
            let found = obstacle_to(PlannedMemberChange::Remove(node_id), &status);
            assert_eq!(
                found.is_some(),
                node_id == between,
                "{node_id} without {from} to {to}"
            );
        }
    }
}
